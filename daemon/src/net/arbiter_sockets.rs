//! The sockets for claims to arbiters. They have ephemeral ports, because only the node begins an
//! exchange.
//!
//! Each path has sockets of its own, because datagrams that wait for a hung network card fill the
//! buffer of their socket. And like a TCP client, a node tries again from a new port when it gets no
//! answer: NAT and firewalls keep a dead flow for as long as its claims refresh it.

use std::{
    io,
    mem::MaybeUninit,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    os::fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd},
    time::Duration,
};

use protocol::{
    Instant,
    arbiter::{ArbiterKeyId, DATAGRAM_BYTES_MAX, LEASE},
    links::Addresses,
};
use rustix::{
    event::epoll::{self, CreateFlags, EventData, EventFlags},
    time::Timespec,
};
use tracing::debug;

use super::{bind_udp, filter};

/// The flows to all arbiters, each opened by the first claim that needs it.
#[derive(Debug, Default)]
pub(crate) struct ArbiterSockets {
    /// Oldest first.
    flows: Vec<Flow>,
    /// Has the sockets of all flows, so that their number does not slow down each turn of the loop.
    epoll: Option<OwnedFd>,
}

/// One way to one arbiter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Path {
    key: ArbiterKeyId,
    /// With port 0.
    source: SocketAddr,
    destination: SocketAddr,
}

/// The datagrams on a path from one port.
#[derive(Debug)]
struct Flow {
    path: Path,
    socket: UdpSocket,
    sent_at: Instant,
    /// When the first claim since the last answer was sent.
    unanswered_since: Option<Instant>,
}

impl ArbiterSockets {
    /// Sends a claim from the address that the kernel chooses, and from each of the node's `links`:
    /// routing rules may give them paths of their own. A claim that cannot be sent is lost, and the
    /// node reports the arbiter's silence.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        destination: SocketAddr,
        claim: &[u8],
        links: &Addresses,
    ) {
        let Some(key) = ArbiterKeyId::of(claim) else {
            return;
        };
        // A silent flow stays open while its answers could still give a grant: its path may be slow.
        self.flows.retain(|flow| now.since(flow.sent_at) < LEASE);
        let any = match destination {
            SocketAddr::V4(_) => SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)),
            SocketAddr::V6(_) => SocketAddr::from((Ipv6Addr::UNSPECIFIED, 0)),
        };
        let is_usable = |it: &SocketAddr| it.is_ipv6() == any.is_ipv6() && it.ip() != any.ip();
        let sources = links.iter().map(|(_, address)| address).filter(is_usable);
        for mut source in sources.chain([any]) {
            source.set_port(0);
            let path = Path {
                key,
                source,
                destination,
            };
            let flow = self.flow(now, path);
            if let Err(error) = flow.and_then(|flow| flow.send(now, claim)) {
                debug!(%destination, source = %source.ip(), %error, "claim was not sent");
            }
        }
    }

    /// The descriptor to wait on, for input. There is none before the first claim.
    pub(crate) fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.epoll.as_ref().map(AsFd::as_fd)
    }

    /// Receives a bounded number of datagrams. Never blocks.
    pub(crate) fn receive(&mut self, mut deliver: impl FnMut(&[u8])) {
        let Some(epoll) = &self.epoll else { return };
        let mut space = [MaybeUninit::uninit(); SOCKETS_PER_TURN];
        let Ok((events, _)) = epoll::wait(epoll, &mut space, Some(&Timespec::default())) else {
            return;
        };
        for flow in &mut self.flows {
            if events.iter().any(|event| event.data.u64() == flow.id()) {
                flow.receive(&mut deliver);
            }
        }
    }

    /// The oldest flow on this path that is not silent, or else a new one.
    fn flow(&mut self, now: Instant, path: Path) -> io::Result<&mut Flow> {
        let is_usable = |flow: &Flow| flow.path == path && !flow.is_silent(now);
        let index = match self.flows.iter().position(is_usable) {
            Some(index) => index,
            None => self.open(now, path).or_else(|error| {
                // A daemon that is out of descriptors is better off with the old port than with none.
                let latest = self.flows.iter().rposition(|flow| flow.path == path);
                latest.ok_or(error)
            })?,
        };
        Ok(&mut self.flows[index])
    }

    /// Returns the index of the new flow.
    fn open(&mut self, now: Instant, path: Path) -> io::Result<usize> {
        let epoll = match &mut self.epoll {
            Some(epoll) => epoll,
            none => none.insert(epoll::create(CreateFlags::CLOEXEC)?),
        };
        let flow = Flow::open(now, path)?;
        epoll::add(
            epoll,
            &flow.socket,
            EventData::new_u64(flow.id()),
            EventFlags::IN,
        )?;
        self.flows.push(flow);
        Ok(self.flows.len() - 1)
    }
}

impl Flow {
    fn open(now: Instant, path: Path) -> io::Result<Self> {
        let socket = bind_udp(path.source)?;
        socket.set_nonblocking(true)?;
        if let Err(error) = filter::attach_for_arbiter(&socket, path.key) {
            debug!(%error, "cannot filter the socket for the arbiter");
        }
        Ok(Self {
            path,
            socket,
            sent_at: now,
            unanswered_since: None,
        })
    }

    fn id(&self) -> u64 {
        self.socket.as_raw_fd().cast_unsigned().into()
    }

    fn is_silent(&self, now: Instant) -> bool {
        self.unanswered_since
            .is_some_and(|since| now.since(since) >= SILENCE_MAX)
    }

    fn send(&mut self, now: Instant, claim: &[u8]) -> io::Result<()> {
        self.sent_at = now;
        self.unanswered_since.get_or_insert(now);
        self.socket.send_to(claim, self.path.destination).map(drop)
    }

    fn receive(&mut self, deliver: &mut impl FnMut(&[u8])) {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        for _ in 0..DATAGRAMS_PER_SOCKET {
            let Ok(length) = self.socket.recv(&mut buffer) else {
                break;
            };
            self.unanswered_since = None;
            deliver(&buffer[..length]);
        }
    }
}

/// A flow without an answer for this long gets no more claims. That leaves time to renew the grant
/// from a new port, so that a node that is alone keeps quorum.
const SILENCE_MAX: Duration = Duration::from_millis(1500);

/// The most that one turn of the loop reads.
const SOCKETS_PER_TURN: usize = 16;
const DATAGRAMS_PER_SOCKET: usize = 4;

#[cfg(test)]
mod tests;
