//! Tells administrators why the votes of this node's file are not active.

use api::NodeEvent;
use protocol::Instant;
use votes::{NodeVotes, Obstacle};

use crate::node::time_limits::INSTALL_MAX;

/// The present obstacle.
#[derive(Debug, Default)]
pub(crate) struct WaitReport {
    /// With the remedy.
    text: Option<String>,
    /// Nodes have yet to join, and nothing else is in the way.
    is_harmless: bool,
    /// When it is reported, if it has not been yet.
    due: Option<Instant>,
    /// See [`NodeVotes::is_reloading`].
    is_reloading: bool,
}

impl WaitReport {
    /// Records the present obstacle. Returns the event for one that is new and will not pass by
    /// itself.
    pub(super) fn update(&mut self, now: Instant, node: &NodeVotes) -> Option<NodeEvent> {
        let obstacle = node.waiting();
        // Every change passes through differing files and unfinished writes. They may last, too.
        let may_pass = matches!(
            obstacle,
            Some(Obstacle::NotStored(_) | Obstacle::FilesDiffer(_))
        );
        // Those two get their timer even in a reload, so that a reload that is stuck is reported.
        if node.is_reloading() && !may_pass {
            // What is true now will not be in a moment, and tools wait for the outcome.
            self.is_reloading = true;
            return None;
        }
        self.is_reloading = false;
        let Some((state, obstacle)) = node.vote_state().zip(obstacle) else {
            *self = Self::default();
            return None;
        };
        let text = votes::explain::with_remedy(state, &obstacle);
        if self.text.as_ref() != Some(&text) {
            *self = Self {
                text: Some(text),
                is_harmless: matches!(
                    obstacle,
                    Obstacle::NotJoined(_) | Obstacle::Bootstrap | Obstacle::JustStarted
                ),
                due: Some(if may_pass { now + INSTALL_MAX } else { now }),
                is_reloading: false,
            };
        }
        self.handle_timeout(now)
    }

    /// Returns the event for an obstacle that has lasted.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<NodeEvent> {
        self.due.take_if(|due| *due <= now)?;
        Some(NodeEvent::VotesWait {
            reason: self.text.clone()?,
            awaits_join: self.is_harmless,
        })
    }

    /// Whether a change is on its way: a reload runs, or an obstacle may still pass by itself.
    pub(crate) fn is_changing(&self) -> bool {
        self.is_reloading || self.due.is_some()
    }

    /// When to call [`Self::handle_timeout`].
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    /// The obstacle that was reported.
    pub(crate) fn reported(&self) -> Option<&str> {
        match self.due {
            Some(_) => None,
            None => self.text.as_deref(),
        }
    }
}

#[cfg(test)]
mod tests {
    use votes::{Change, DiskId, Force, ListedVotes, Machine, Options, VoteHistory};

    use super::*;

    #[test]
    fn a_reload_that_ends_force_names_the_disk_that_holds_it_up() {
        let file = |count| {
            let options = Options {
                node: 1,
                nodes: (1..=count)
                    .map(|node| ListedVotes { node, votes: 1 })
                    .collect(),
                ..Options::default()
            };
            options.check().expect("options that fit").0
        };
        let machine = Machine {
            disk: DiskId(1),
            address: 1,
        };
        let mut node = NodeVotes::new(file(3), VoteHistory::FirstStart, machine);
        node.assemble(vec![node.vote_report()]);
        let force = Change::Force(Force::Temporary);
        node.apply(1, &force).expect("it is taken");
        for change in [
            node.set_desired(&file(2)).expect("a change"),
            Change::Reloaded,
        ] {
            node.apply(1, &change).expect("it is taken");
        }
        assert!(node.is_reloading());

        let mut wait = WaitReport::default();
        wait.update(Instant::ZERO, &node);
        assert!(wait.is_changing());
        wait.handle_timeout(Instant::ZERO + INSTALL_MAX);
        assert!(!wait.is_changing());
        assert!(wait.reported().is_some_and(|it| it.contains("not stored")));
    }
}
