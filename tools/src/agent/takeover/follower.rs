//! `corosync-takeover.service`: brings a takeover to an end if its leader is gone, also after a
//! reboot.
//!
//! It knows one rule: the daemon with which there is quorum is the right one. So a node without
//! quorum tries the other daemon after a while. Both daemons cannot have quorum at the same time,
//! because each node votes with the one that it runs.
//!
//! A node that has not found the quorate ring in that way has failed, and is fenced.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant},
};

use super::{
    Implementation, Reply, State, leader_lease,
    plan::{Plan, resume_pmxcfs},
    ring,
};
use crate::{
    Failure,
    agent::unit::{COROSYNC, PACEMAKER},
    pacemaker::{Cib, HOW_TO_END},
    say,
};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
struct Follower {
    /// Empty without quorum.
    members: BTreeSet<u32>,
    has_switched: bool,
    /// When the leader was last heard, or the daemon or its members last changed.
    since: Instant,
}

/// Returns when the takeover has ended on this node.
pub(crate) fn finish_alone() -> Result<(), Failure> {
    let mut follower = Follower {
        members: BTreeSet::new(),
        has_switched: false,
        since: Instant::now(),
    };
    let mut last_reason = String::new();
    while Plan::exists() {
        if leader_lease::is_held() {
            follower.since = Instant::now();
        } else if let Err(Failure { message, .. }) = Plan::with(|plan| follower.step(plan))
            && message != last_reason
        {
            say(&format!("waiting: {message}"));
            last_reason = message;
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

impl Follower {
    fn step(&mut self, plan: &mut Plan) -> Result<(), Failure> {
        let state = ring::state()?;
        let members = match &state {
            State::Quorate { members, .. } => members.clone(),
            _ => BTreeSet::new(),
        };
        if members != self.members {
            self.members = members;
            self.since = Instant::now();
        }
        match state {
            State::Quorate { daemon, members } => {
                let is_complete = daemon == plan.target && members.len() == plan.nodes;
                self.conclude(plan, is_complete)
            }
            State::Waiting | State::Failed => {
                if let Err(failure) = ring::end_first_wait() {
                    failure.tell();
                }
                self.try_other(plan)
            }
            // That has stopped sbd, too, and the others are about to rely on it.
            State::Stopped if plan.needs_sbd() => {
                self.since = Instant::now();
                COROSYNC.begin_start()
            }
            State::Stopped => {
                self.since = Instant::now();
                Err(Failure::new("corosync is stopped"))
            }
        }
    }

    fn conclude(&self, plan: &mut Plan, is_complete: bool) -> Result<(), Failure> {
        // Other nodes may still be switching on the leader's last request, or may still hear it.
        // Quorum that has lasted so long is not about to end for that reason.
        let is_stable = is_complete || self.since.elapsed() >= 2 * plan.start_time;
        if !is_stable && plan.may_switch() && !self.have_members_resumed()? {
            // Proxmox' watchdog may be armed, and would not wait so long.
            return resume_pmxcfs();
        }
        plan.resume()?;
        plan.restore()?;
        if is_stable && self.members.len() < plan.nodes {
            plan.give_up_absent_nodes()?;
        }
        if let Reply::WouldHarm(harm) = plan.supervise()? {
            return Err(Failure::new(format_args!(
                "pacemaker stays in maintenance mode, because {harm}. {HOW_TO_END}"
            )));
        }
        plan.finish()?;
        say("the takeover has ended on this node");
        Ok(())
    }

    /// Whether pacemaker runs on all members again, so that they will stay with this daemon. Its own
    /// one proves nothing: a boot starts it, perhaps just before the others leave.
    fn have_members_resumed(&self) -> Result<bool, Failure> {
        Ok(PACEMAKER.is_active()?
            && Cib::read().is_ok_and(|cib| {
                cib.members.len() == self.members.len() && cib.members == cib.online
            }))
    }

    fn try_other(&mut self, plan: &Plan) -> Result<(), Failure> {
        let present = ring::selected()?;
        // Nodes that change at different times have to meet, so they stay longer with one of the
        // daemons. The first stay is short, so that a healthy node follows before it is fenced.
        let stay = match present {
            Implementation::Corosync if self.has_switched => 3 * plan.start_time,
            Implementation::Corosync | Implementation::CorosyncRs => plan.start_time,
        };
        if !plan.may_switch() || self.since.elapsed() < stay {
            return Err(Failure::new(format_args!("{present} has no quorum")));
        }
        say(&format!("trying {}", present.other()));
        let result = plan.switch(present.other());
        self.has_switched = true;
        self.since = Instant::now();
        result
    }
}
