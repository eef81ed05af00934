//! `corosyncctl quorum force`: the administrator states that the absent nodes are off.

use std::sync::Arc;

use clap::Args;
use corosync_client::admin::{Command, NodeState, QuorumForce};
use votes::VoterSet;

use super::{
    Exit,
    command::{self, LEASES_MAX, Outcome, Report},
};
use crate::{Failure, local_daemon::Daemon};

#[derive(Debug, Args)]
pub(super) struct Options {
    /// Keep the force across reloads and restarts.
    #[arg(long)]
    permanent: bool,

    /// End the force. The members lose quorum, unless they have it by the configuration file.
    #[arg(long, conflicts_with = "permanent")]
    undo: bool,
}

pub(super) fn run(options: &Options, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let before = daemon.admin().node()?;
    let permanent = options.permanent;
    let command = if options.undo {
        Command::UndoForce
    } else {
        Command::ForceQuorum { permanent }
    };
    command::run(daemon, &command, "")?;
    let is_over = |state: &NodeState| options.is_done(state) || state.view.ring != before.view.ring;
    let after = command::wait_for_ring(daemon, LEASES_MAX, is_over)?;
    if !options.is_done(&after) {
        return Err(Failure::with_code(
            "the members changed during the command: see `corosyncctl quorum explain`",
            Exit::NotQuorate as u8,
        ));
    }
    if !options.undo && force(&after).is_none() && !after.pmxcfs_waits_for.is_empty() {
        return Err(Failure::with_code(
            "the members have quorum, but /etc/pve is read-only because pmxcfs is connected on too \
             few of them: see `corosyncctl doctor`",
            Exit::NotQuorate as u8,
        ));
    }
    let text = match force(&after) {
        Some(force) => force.warning(),
        None if after.view.is_quorate => "the members have quorum without force".to_owned(),
        None => "quorum is not forced, and the members have none".to_owned(),
    };
    let outcome = if options.is_done(&before) {
        Outcome::Unchanged
    } else {
        Outcome::Applied
    };
    Report::new(outcome, text).print(as_json)
}

impl Options {
    fn is_done(&self, state: &NodeState) -> bool {
        let force = force(state);
        if self.undo {
            return force.is_none();
        }
        let is_expected = |set: &Arc<VoterSet>| {
            let set = if force.is_some() {
                set.adjusted().into_owned()
            } else {
                set.listed()
            };
            set.voters()
                .iter()
                .any(|voter| voter.votes > 0 && !state.is_member(voter.node))
        };
        let expects_absent = super::what_if::voter_sets(state)
            .last()
            .is_some_and(is_expected);
        // A restart right after the command must find the new voter set decided.
        let is_unfinished = state
            .quorum
            .iter()
            .any(|it| it.is_changing || !it.without_vote.is_empty());
        let is_too_short = self.permanent && force == Some(QuorumForce::Temporary);
        state.view.is_quorate && !expects_absent && !is_unfinished && !is_too_short
    }
}

fn force(state: &NodeState) -> Option<QuorumForce> {
    state.quorum.as_ref()?.force
}
