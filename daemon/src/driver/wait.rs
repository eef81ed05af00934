//! The one place where the loop sleeps.

use std::{os::fd::AsFd, time::Duration};

use protocol::links::LinkId;
use rustix::{
    event::{PollFd, PollFlags, poll},
    time::Timespec,
};
use smallvec::SmallVec;

use super::Driver;
use crate::net::Pending;

/// Signals, threads, clients, and a socket for each link.
const SOURCES_MAX: usize = 3 + LinkId::COUNT;

/// The sources that have input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Woken {
    pub(super) signals: bool,
    pub(super) threads: bool,
    /// Always false while the loop does not wait for clients, see [`crate::readiness`].
    pub(super) clients: bool,
    /// Datagrams, or errors about those that were sent.
    pub(super) network: bool,
}

impl Driver<'_> {
    /// Sleeps until a source has input or a timer is due. If something is `left` to do, it only looks.
    pub(super) fn wait(&mut self, left: Pending) -> Woken {
        let longest = match left {
            Pending::More => Some(Duration::ZERO),
            Pending::Drained => {
                let now = self.clock.now();
                self.next_due(now).map(|at| at.since(now))
            }
        };
        let longest = longest.and_then(|longest| Timespec::try_from(longest).ok());
        let waits_for_clients = !self.requests.is_paused();
        let own = [self.signals.as_fd(), self.bell.as_fd()];
        let clients = waits_for_clients.then(|| self.clients.as_fd());
        let all = own.into_iter().chain(clients).chain(self.endpoint.descriptors());
        let mut sources: SmallVec<[PollFd<'_>; SOURCES_MAX]> =
            all.map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN)).collect();
        // This fails if a signal arrives meanwhile. Its descriptor is readable in the next turn.
        let _ = poll(&mut sources, longest.as_ref());
        let found: SmallVec<[PollFlags; SOURCES_MAX]> =
            sources.into_iter().map(|source| source.revents()).collect();
        let mut found = found.into_iter();
        let mut has_input = || found.next().is_some_and(|flags| !flags.is_empty());
        Woken {
            signals: has_input(),
            threads: has_input(),
            clients: waits_for_clients && has_input(),
            network: self.endpoint.set_ready(found),
        }
    }
}
