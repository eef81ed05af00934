//! Tells administrators why the votes of this node's file are not in force.

use api::NodeEvent;
use protocol::Instant;
use votes::Obstacle;

use crate::node::time_limits::INSTALL_MAX;

/// The present obstacle.
#[derive(Debug, Default)]
pub(crate) struct WaitReport {
    obstacle: Option<Obstacle>,
    /// When it is reported, if it has not been yet.
    due: Option<Instant>,
}

impl WaitReport {
    /// Records the present obstacle. Returns the event for one that is new and will not pass by
    /// itself.
    pub(super) fn update(&mut self, now: Instant, obstacle: Option<Obstacle>) -> Option<NodeEvent> {
        if obstacle != self.obstacle {
            // Every change passes through differing files and unfinished writes.
            let may_pass = matches!(
                obstacle,
                Some(Obstacle::NotStored(_) | Obstacle::FilesDiffer(_))
            );
            self.due = obstacle
                .as_ref()
                .map(|_| if may_pass { now + INSTALL_MAX } else { now });
            self.obstacle = obstacle;
        }
        self.handle_timeout(now)
    }

    /// Returns the event for an obstacle that has lasted.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<NodeEvent> {
        self.due
            .take_if(|due| *due <= now)
            .and(self.obstacle.clone())
            .map(|obstacle| NodeEvent::VotesWait {
                reason: obstacle.to_string(),
                awaits_join: matches!(obstacle, Obstacle::NotJoined(_)),
            })
    }

    /// When to call [`Self::handle_timeout`]. `Some` while a change is on its way.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.due
    }

    /// The obstacle that was reported.
    pub(crate) fn reported(&self) -> Option<&Obstacle> {
        match self.due {
            Some(_) => None,
            None => self.obstacle.as_ref(),
        }
    }
}
