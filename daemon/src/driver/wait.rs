//! The system call in which the loop sleeps.

use std::{os::fd::BorrowedFd, time::Duration};

use protocol::links::LinkId;
use rustix::{
    event::{PollFd, PollFlags, poll},
    time::Timespec,
};
use smallvec::SmallVec;

use super::network::Network;

/// Signals, threads, clients, arbiters, and one for each link.
const SOURCES_MAX: usize = 4 + LinkId::COUNT;

/// The sources that have input.
#[derive(Clone, Copy, Debug)]
pub(super) struct Woken {
    pub(super) signals: bool,
    pub(super) threads: bool,
    /// Always false while the loop does not wait for clients, see [`crate::readiness`].
    pub(super) clients: bool,
    pub(super) arbiters: bool,
    /// Datagrams, or errors about those that were sent.
    pub(super) network: bool,
}

/// Sleeps until a descriptor is readable or `timeout` has passed. `clients` is `None` while the
/// loop ignores them.
pub(super) fn wait(
    signals: BorrowedFd<'_>,
    threads: BorrowedFd<'_>,
    clients: Option<BorrowedFd<'_>>,
    network: &mut Network,
    timeout: Option<Duration>,
) -> Woken {
    let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
    let arbiters = network.arbiters.descriptor();
    let all = [signals, threads]
        .into_iter()
        .chain(clients)
        .chain(arbiters)
        .chain(network.endpoint.descriptors());
    let mut sources: SmallVec<[PollFd<'_>; SOURCES_MAX]> = all
        .map(|source| PollFd::from_borrowed_fd(source, PollFlags::IN))
        .collect();
    // This fails if a signal arrives meanwhile. Its descriptor is readable in the next turn.
    let _ = poll(&mut sources, timeout.as_ref());
    let found: SmallVec<[PollFlags; SOURCES_MAX]> =
        sources.into_iter().map(|source| source.revents()).collect();
    let mut found = found.into_iter();
    let mut has_input = || found.next().is_some_and(|flags| !flags.is_empty());
    let signals = has_input();
    let threads = has_input();
    let clients = clients.is_some() && has_input();
    let arbiters = arbiters.is_some() && has_input();
    Woken {
        signals,
        threads,
        clients,
        arbiters,
        network: network.endpoint.set_ready(found),
    }
}
