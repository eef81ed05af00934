//! The node's sockets, one for each link.
//!
//! An address may appear after the node has started, or be in use by mistake. The node continues
//! with the links that work, and retries the others.

use std::{collections::BTreeMap, io, net::SocketAddr, sync::mpsc, time::Duration};

use api::{NodeEvent, SocketFault};
use protocol::{
    Instant,
    links::{Addresses, LinkAddress, LinkId},
};
use rustix::process::geteuid;
use tracing::{info, warn};

use super::port;
use crate::{
    log::log_event,
    net::{Endpoint, Socket},
    start_error::StartError,
};

/// The addresses that the node binds, and the sockets that are still missing.
#[derive(Debug)]
pub(super) struct Sockets {
    /// The address to bind for each link.
    wanted: Addresses,
    /// The links without a socket.
    lacking: BTreeMap<LinkId, Unbound>,
    /// The next attempt to bind. `None`: no socket is missing.
    open_at: Option<Instant>,
}

/// A link without a socket.
#[derive(Debug)]
struct Unbound {
    address: SocketAddr,
    failure: BindFailure,
    /// Time of the last log line about it.
    logged_at: Option<Instant>,
    /// Whether it was reported as an event.
    is_reported: bool,
}

/// Why the node currently cannot bind to an address.
#[derive(Debug)]
enum BindFailure {
    /// No interface has it.
    Missing,
    /// Some process has the port. Its user is being looked up.
    InUse(mpsc::Receiver<Option<u32>>),
    /// A process of this user has the port. The user is neither root nor this process's user, so it
    /// is not another daemon.
    Taken { uid: u32 },
    /// Any other reason. While no link works, waiting does not help.
    Other(io::Error),
}

impl BindFailure {
    /// `before`: the failure of the last attempt.
    fn of(error: io::Error, address: SocketAddr, before: Option<Self>) -> Self {
        match (error.kind(), before) {
            (io::ErrorKind::AddrNotAvailable, _) => Self::Missing,
            (io::ErrorKind::AddrInUse, None | Some(Self::Missing)) => {
                Self::InUse(port::look_up(address))
            }
            (io::ErrorKind::AddrInUse, Some(Self::InUse(user))) => match user.try_recv() {
                Err(mpsc::TryRecvError::Empty) => Self::InUse(user),
                Ok(Some(uid)) if uid != 0 && uid != geteuid().as_raw() => Self::Taken { uid },
                _ => Self::Other(error),
            },
            (io::ErrorKind::AddrInUse, Some(taken @ Self::Taken { .. })) => taken,
            _ => Self::Other(error),
        }
    }
}

/// The retry interval while no link works, and while one does.
const RETRY: Duration = Duration::from_millis(250);
const RETRY_MORE: Duration = Duration::from_secs(1);

/// An address that is missing for longer is reported as an event.
const ADDRESS_MAX: Duration = Duration::from_secs(10);

/// Interval between log lines about a missing socket while no link works, and while one does.
const REMINDER: Duration = Duration::from_secs(30);
const REMINDER_MORE: Duration = Duration::from_secs(600);

impl Sockets {
    /// The address to bind for each link.
    pub(super) fn wanted(&self) -> &Addresses {
        &self.wanted
    }

    /// No socket is open yet. The first attempt is due at once.
    pub(super) fn new(wanted: Addresses) -> Self {
        Self {
            wanted,
            lacking: BTreeMap::new(),
            open_at: Some(Instant::ZERO),
        }
    }

    /// Binds to these addresses from now on.
    pub(super) fn change(&mut self, now: Instant, wanted: Addresses) {
        if self.wanted != wanted {
            self.wanted = wanted;
            self.open_at = Some(now);
        }
    }

    /// When to call [`Self::open`].
    pub(super) fn due(&self) -> Option<Instant> {
        self.open_at
    }

    /// Opens the missing sockets where possible, and closes obsolete ones. `prepare` is called for
    /// each new one.
    pub(super) fn open(
        &mut self,
        now: Instant,
        endpoint: &mut Endpoint,
        prepare: impl Fn(&mut Socket),
    ) {
        endpoint.retain(|open| self.wanted.on(open.link) == Some(open.address));
        let mut before = std::mem::take(&mut self.lacking);
        for (link, address) in self.wanted.iter() {
            let to = LinkAddress { link, address };
            if endpoint.is_open(to) {
                continue;
            }
            let known = before
                .remove(&link)
                .filter(|unbound| unbound.address == address);
            let logged_at = known.as_ref().and_then(|unbound| unbound.logged_at);
            match Socket::bind(to) {
                Ok(mut socket) => {
                    prepare(&mut socket);
                    endpoint.open(socket);
                    if logged_at.is_some() {
                        info!(%link, %address, "this node's address is now available");
                    }
                }
                Err(error) => {
                    let unbound = Unbound {
                        address,
                        logged_at,
                        is_reported: known.as_ref().is_some_and(|unbound| unbound.is_reported),
                        failure: BindFailure::of(error, address, known.map(|it| it.failure)),
                    };
                    self.lacking.insert(link, unbound);
                }
            }
        }
        let wait = if self.any_open() { RETRY_MORE } else { RETRY };
        self.open_at = (!self.lacking.is_empty()).then(|| now + wait);
    }

    /// Whether any link works.
    fn any_open(&self) -> bool {
        self.lacking.len() < self.wanted.iter().count()
    }

    /// The links of the node, and whether each has a socket.
    pub(super) fn links(&self) -> BTreeMap<LinkId, bool> {
        self.wanted
            .iter()
            .map(|(link, _)| (link, !self.lacking.contains_key(&link)))
            .collect()
    }

    /// Whether no link works, and it is not known yet who has taken a port. It may be another daemon.
    pub(super) fn is_undecided(&self) -> bool {
        let is_unknown = |unbound: &Unbound| matches!(unbound.failure, BindFailure::InUse(_));
        !self.any_open() && self.lacking.values().any(is_unknown)
    }

    /// Why the daemon must exit: no link works, and waiting will not help.
    pub(super) fn failure(&mut self) -> Option<StartError> {
        let is_final = |unbound: &Unbound| matches!(unbound.failure, BindFailure::Other(_));
        if self.any_open() || !self.lacking.values().all(is_final) {
            return None;
        }
        let (_, first) = self.lacking.pop_first()?;
        let BindFailure::Other(error) = first.failure else {
            return None;
        };
        Some(match error.kind() {
            io::ErrorKind::AddrInUse => StartError::Running(first.address),
            _ => StartError::Socket(first.address, error),
        })
    }

    /// The links without a socket, for the status line.
    pub(super) fn trouble(&self) -> Option<String> {
        if self.lacking.is_empty() {
            return None;
        }
        let links = self
            .lacking
            .iter()
            .map(|(link, unbound)| format!("{link} ({})", unbound.address));
        Some(format!(
            "no socket for link {}",
            links.collect::<Vec<_>>().join(", ")
        ))
    }

    /// Returns one event for each link that has newly failed to bind, and logs reminders about the
    /// others.
    pub(super) fn report(&mut self, now: Instant) -> Vec<NodeEvent> {
        let mut events = Vec::new();
        let has_other_links = self.any_open();
        let reminder = if has_other_links {
            REMINDER_MORE
        } else {
            REMINDER
        };
        for (&link, unbound) in &mut self.lacking {
            let address = unbound.address;
            let taken = |user: &str| {
                format!("its UDP port is in use by another process{user} (see `ss -ulnp`)")
            };
            let (cause, reason) = match &unbound.failure {
                BindFailure::Missing => (
                    SocketFault::NoAddress,
                    "no interface has its address".to_owned(),
                ),
                BindFailure::InUse(_) => continue,
                BindFailure::Taken { uid } => {
                    (SocketFault::PortTaken, taken(&format!(" of user {uid}")))
                }
                BindFailure::Other(error) if error.kind() == io::ErrorKind::AddrInUse => {
                    (SocketFault::PortTaken, taken(""))
                }
                BindFailure::Other(error) => {
                    (SocketFault::Refused, format!("cannot bind: {error}"))
                }
            };
            let waited = unbound.logged_at.map(|logged_at| now.since(logged_at));
            // An address often appears a few seconds after the daemon starts, which is not worth an
            // event.
            let is_early =
                cause == SocketFault::NoAddress && waited.is_none_or(|waited| waited < ADDRESS_MAX);
            let event = NodeEvent::NoSocket {
                link: link.get(),
                address,
                cause,
                reason,
                has_other_links,
            };
            if is_early && waited.is_none() {
                warn!(%link, %address, "no interface has this node's address yet: retrying");
            } else if !is_early && !unbound.is_reported {
                unbound.is_reported = true;
                events.push(event);
            } else if waited.is_some_and(|waited| waited >= reminder) {
                log_event(&event);
            } else {
                continue;
            }
            unbound.logged_at = Some(now);
        }
        events
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    /// These addresses on the links from 0 on.
    fn addresses(list: &[&str]) -> Addresses {
        LinkId::all()
            .zip(
                list.iter()
                    .map(|address| address.parse().expect("an address")),
            )
            .collect()
    }

    #[test]
    fn a_missing_address_holds_up_no_other_link() {
        let (mut endpoint, now) = (Endpoint::new(), Instant::ZERO);
        let mut sockets = Sockets::new(addresses(&["127.0.0.1:0", "192.0.2.77:0"]));
        sockets.open(now, &mut endpoint, |_| {});
        assert!(sockets.any_open() && sockets.failure().is_none());
        assert_eq!(
            sockets.links().into_values().collect::<Vec<_>>(),
            [true, false]
        );
        assert_eq!(
            sockets.trouble().as_deref(),
            Some("no socket for link 1 (192.0.2.77:0)")
        );
        assert_eq!(sockets.due(), Some(now + RETRY_MORE));
    }

    #[test]
    fn a_missing_address_is_one_event_once_it_is_overdue() {
        let mut sockets = Sockets::new(addresses(&["192.0.2.77:0"]));
        let mut events = |after| {
            sockets.open(Instant::ZERO + after, &mut Endpoint::new(), |_| {});
            sockets.report(Instant::ZERO + after).len()
        };
        assert_eq!(
            [Duration::ZERO, RETRY, ADDRESS_MAX, ADDRESS_MAX + REMINDER].map(&mut events),
            [0, 0, 1, 0]
        );
    }

    #[test]
    fn where_no_address_works_the_node_goes_on_if_one_may_come() {
        let taken = UdpSocket::bind("127.0.0.1:0").expect("loopback is there");
        let taken = (taken.local_addr().expect("bound").to_string(), taken);
        let (mut endpoint, now) = (Endpoint::new(), Instant::ZERO);
        let mut sockets = Sockets::new(addresses(&[&taken.0, "192.0.2.77:0"]));
        sockets.open(now, &mut endpoint, |_| {});
        assert!(!sockets.any_open() && sockets.failure().is_none());
        let mut sockets = Sockets::new(addresses(&[&taken.0]));
        sockets.open(now, &mut endpoint, |_| {});
        while sockets.is_undecided() {
            std::thread::yield_now();
            sockets.open(now, &mut endpoint, |_| {});
        }
        assert!(
            matches!(sockets.failure(), Some(StartError::Running(_))),
            "another daemon of this user"
        );
    }

    #[test]
    fn a_new_address_replaces_the_socket_of_its_link() {
        let (mut endpoint, now) = (Endpoint::new(), Instant::ZERO);
        let (old, new) = (addresses(&["127.0.0.1:0"]), addresses(&["127.0.0.2:0"]));
        let mut sockets = Sockets::new(old.clone());
        sockets.open(now, &mut endpoint, |_| {});
        sockets.change(now, new.clone());
        assert_eq!(sockets.due(), Some(now));
        sockets.open(now, &mut endpoint, |_| {});
        let is_open = |addresses: Addresses| {
            let mut links = addresses.iter();
            links.any(|(link, address)| endpoint.is_open(LinkAddress { link, address }))
        };
        assert_eq!([old, new].map(is_open), [false, true]);
        assert_eq!(sockets.due(), None);
    }
}
