//! When the daemon exits, and with which status.

use std::time::Duration;

use protocol::Instant;
use tracing::{info, warn};

use crate::exit::Exit;

/// The progress of a shutdown.
#[derive(Debug, Default)]
pub(super) struct Shutdown {
    /// When the daemon exits even if the node has not left the ring.
    deadline: Option<Instant>,
    /// SIGTERM, SIGINT or SIGQUIT was received.
    was_signalled: bool,
    /// The status after the node has left, unless that was an ordinary stop.
    after_leaving: Option<Exit>,
    exit: Option<Exit>,
}

/// The daemon exits if the node has not left the ring within this time.
const LEAVE_MAX: Duration = Duration::from_secs(2);

impl Shutdown {
    /// The exit status, once the loop must stop.
    pub(super) fn exit(&self) -> Option<Exit> {
        self.exit
    }

    /// When to call [`Self::handle_timeout`].
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Exits at the end of this turn, without leaving the ring.
    pub(super) fn exit_now(&mut self, exit: Exit) {
        self.exit = Some(exit);
    }

    /// A termination signal was received. Returns whether the node must start to leave the ring.
    pub(super) fn on_signal(&mut self) -> bool {
        if std::mem::replace(&mut self.was_signalled, true) {
            info!("second termination signal received: exiting without leaving the ring");
            self.exit_now(Exit::Done);
            false
        } else if self.deadline.is_some() {
            // A client has already requested the shutdown: corosync-cfgtool -H.
            info!("termination signal received: already leaving the ring");
            false
        } else {
            info!("termination signal received: leaving the ring");
            true
        }
    }

    pub(super) fn exit_after_leaving(&mut self, exit: Exit) {
        self.after_leaving = Some(exit);
    }

    /// The node has started to leave the ring.
    pub(super) fn on_leaving(&mut self, now: Instant) {
        self.deadline = Some(now + LEAVE_MAX);
    }

    /// The node has left the ring.
    pub(super) fn on_left(&mut self) {
        self.exit
            .get_or_insert(self.after_leaving.unwrap_or(Exit::Done));
    }

    /// Gives up leaving the ring if that takes too long.
    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.deadline.is_some_and(|at| at <= now) {
            warn!(
                "timeout while leaving the ring: exiting; the other nodes will detect the loss by \
                 token timeout"
            );
            self.on_left();
        }
    }
}
