//! `corosyncctl quorum force`: the administrator states that the absent nodes are off.

use corosync_client::admin::{Command, NodeState};

use super::{
    Exit,
    command::{self, LEASES_MAX, Outcome, Report},
    findings::labels,
};
use crate::{Failure, local_daemon::Daemon};

pub(super) fn run(daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let before = daemon.admin().node()?;
    let is_complete = before.nodes.keys().all(|node| before.is_member(*node));
    if before.view.is_quorate
        && is_complete
        && before
            .quorum
            .as_ref()
            .is_none_or(|quorum| quorum.obstacle.is_none())
    {
        let text = "all nodes are present and have quorum: nothing has changed";
        return Report::new(Outcome::Unchanged, text).print(as_json);
    }
    command::run(daemon, &Command::ForceQuorum, "")?;
    let forced = |state: &NodeState| state.quorum.as_ref().map(|quorum| quorum.forced);
    let is_forced = |state: &NodeState| forced(state) > forced(&before);
    let is_over = |state: &NodeState| {
        if is_forced(state) {
            state.view.is_quorate
        } else {
            state.view.ring != before.view.ring
        }
    };
    let after = command::wait(daemon, LEASES_MAX, is_over)?;
    if !is_forced(&after) || !after.view.is_quorate {
        return Err(Failure::with_code(
            "the members changed during the command: see `corosyncctl quorum explain`, and repeat \
             it if necessary",
            Exit::NotQuorate as u8,
        ));
    }
    let members = labels(&after, &after.view.members).join(", ");
    let text = format!(
        "quorum is forced for {members}; other nodes get their votes back when they return"
    );
    Report::new(Outcome::Applied, text).print(as_json)
}
