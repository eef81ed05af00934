//! The status line and the watchdog keep-alives for the service manager.

use protocol::Instant;

use crate::systemd::Manager;

/// What was last sent to the service manager, and when the next keep-alive is due.
#[derive(Debug)]
pub(super) struct ServiceStatus {
    pub(super) manager: Manager,
    /// The node's part of the status line.
    pub(super) node_status: String,
    /// The line that was sent last.
    published: String,
    watchdog_due: Option<Instant>,
}

impl ServiceStatus {
    pub(super) fn new(manager: Manager, now: Instant) -> Self {
        let watchdog_due = manager.alive_interval().map(|_| now);
        Self {
            manager,
            node_status: String::new(),
            published: String::new(),
            watchdog_due,
        }
    }

    /// Sends the node's status followed by the daemon's own problems, if that line has changed.
    pub(super) fn publish<'a>(&mut self, problems: impl Iterator<Item = &'a str>) {
        let line = problems.fold(self.node_status.clone(), |line, problem| {
            line + "; " + problem
        });
        if line != self.published {
            self.manager.status(&line);
            self.published = line;
        }
    }

    /// When the next keep-alive is due. `None` without a watchdog.
    pub(super) fn watchdog_due(&self) -> Option<Instant> {
        self.watchdog_due
    }

    /// Sends a keep-alive if one is due.
    pub(super) fn handle_timeout(&mut self, now: Instant) {
        if self.watchdog_due.is_some_and(|at| at <= now) {
            self.manager.alive();
            self.watchdog_due = self.manager.alive_interval().map(|interval| now + interval);
        }
    }
}
