//! Encoding of cfg messages.

use std::net::IpAddr;

use super::{
    ADDRESS_BYTES, Event, INTERFACES_MAX, Interface, LinkStatus, NodeStatus, Reply, Request,
    beginning, family, id, kill_node, ring_status,
};
use crate::message::{
    CsError, Encode, RESPONSE_HEADER_BYTES, Sink, bare,
    layout::{Fixed, length},
};

impl Encode for Request {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::RingStatusGet
            | Self::RingReenable
            | Self::LocalGet
            | Self::ReloadConfig
            | Self::ReopenLogFiles
            | Self::TrackStop => 16,
            Self::TryShutdown { .. }
            | Self::ReplyToShutdown { .. }
            | Self::GetNodeAddrs { .. }
            | Self::TrackStart { .. } => 24,
            Self::NodeStatusGet { .. } => 32,
            Self::KillNode { .. } => kill_node::BYTES,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::RingStatusGet => put_bare(id::RING_STATUS_GET, sink),
            Self::RingReenable => put_bare(id::RING_REENABLE, sink),
            Self::KillNode { nodeid, reason } => put_kill_node(*nodeid, reason, sink),
            Self::TryShutdown { flags } => put_number(id::TRY_SHUTDOWN, *flags, sink),
            Self::ReplyToShutdown { agrees } => {
                put_number(id::REPLY_TO_SHUTDOWN, u32::from(*agrees), sink);
            }
            Self::GetNodeAddrs { nodeid } => put_number(id::GET_NODE_ADDRS, *nodeid, sink),
            Self::LocalGet => put_bare(id::LOCAL_GET, sink),
            Self::ReloadConfig => put_bare(id::RELOAD_CONFIG, sink),
            Self::ReopenLogFiles => put_bare(id::REOPEN_LOG_FILES, sink),
            Self::NodeStatusGet { nodeid, version } => {
                Fixed::<32>::request(id::NODE_STATUS_GET, 32)
                    .u32(16, *nodeid)
                    .u32(24, *version)
                    .put(sink);
            }
            Self::TrackStart { flags } => put_number(id::TRACK_START, (*flags).into(), sink),
            Self::TrackStop => put_bare(id::TRACK_STOP, sink),
        }
    }
}

/// A request that consists only of its header.
fn put_bare(id: i32, sink: &mut impl Sink) {
    Fixed::<16>::request(id, 16).put(sink);
}

/// A request with one number after its header.
fn put_number(id: i32, number: u32, sink: &mut impl Sink) {
    Fixed::<24>::request(id, 24).u32(16, number).put(sink);
}

fn put_kill_node(nodeid: u32, reason: &str, sink: &mut impl Sink) {
    use kill_node::{BYTES, NODEID, REASON, REASON_BYTES, REASON_LENGTH};
    let reason = text(reason, REASON_BYTES);
    // The length counts the terminating zero.
    let length = u16::try_from(reason.len() + 1).unwrap_or(0);
    Fixed::<BYTES>::request(id::KILL_NODE, BYTES)
        .u32(NODEID, nodeid)
        .bytes(REASON_LENGTH, &length.to_ne_bytes())
        .bytes(REASON, reason)
        .put(sink);
}

impl Encode for Event {
    fn encoded_bytes(&self) -> usize {
        32
    }

    fn encode(&self, sink: &mut impl Sink) {
        let Self::ShutdownTest { flags } = self;
        Fixed::<32>::response(id::EVENT_SHUTDOWN_TEST, 32, CsError::Ok)
            .u32(24, *flags)
            .put(sink);
    }
}

impl Encode for Reply {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::RingStatusGet(_) => ring_status::BYTES,
            Self::GetNodeAddrs(Ok(addresses)) => 32 + one_family(addresses).1.len() * ADDRESS_BYTES,
            Self::GetNodeAddrs(Err(_)) | Self::LocalGet { .. } | Self::NodeStatusGet(Err(_)) => 32,
            Self::NodeStatusGet(Ok(_)) => NodeStatus::BYTES,
            Self::Command(..) => RESPONSE_HEADER_BYTES,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.encoded_bytes();
        match self {
            Self::RingStatusGet(interfaces) => put_ring_status(interfaces, sink),
            Self::GetNodeAddrs(Ok(addresses)) => {
                let (family, addresses) = one_family(addresses);
                Fixed::<32>::response(id::REPLY_GET_NODE_ADDRS, bytes, CsError::Ok)
                    .u32(24, family)
                    .u32(28, length(addresses.len()))
                    .put(sink);
                addresses
                    .iter()
                    .for_each(|address| put_address(*address, sink));
            }
            // The library reads family and count even if there is an error. They must be 0.
            Self::GetNodeAddrs(Err(error)) => {
                Fixed::<32>::response(id::REPLY_GET_NODE_ADDRS, bytes, *error).put(sink);
            }
            Self::LocalGet { nodeid } => {
                Fixed::<32>::response(id::REPLY_LOCAL_GET, bytes, CsError::Ok)
                    .u32(24, *nodeid)
                    .put(sink);
            }
            Self::NodeStatusGet(Ok(status)) => put_node_status(status, sink),
            // If the version differs, the library replaces this error by its own.
            Self::NodeStatusGet(Err(error)) => {
                Fixed::<32>::response(id::REPLY_NODE_STATUS_GET, bytes, *error)
                    .u32(24, NodeStatus::VERSION)
                    .put(sink);
            }
            Self::Command(command, error) => bare(command.reply_id(), *error).put(sink),
        }
    }
}

/// A message has one family for all its addresses: the family of the first. The list ends before the first address
/// of the other family.
fn one_family(addresses: &[IpAddr]) -> (u32, &[IpAddr]) {
    let Some(first) = addresses.first() else {
        return (0, addresses);
    };
    let same = addresses
        .iter()
        .take_while(|address| address.is_ipv4() == first.is_ipv4())
        .count();
    let family = if first.is_ipv4() {
        family::IPV4
    } else {
        family::IPV6
    };
    (family, addresses.get(..same).unwrap_or(addresses))
}

fn put_address(address: IpAddr, sink: &mut impl Sink) {
    let fixed = Fixed::<ADDRESS_BYTES>::new();
    match address {
        IpAddr::V4(address) => fixed.bytes(0, &address.octets()),
        IpAddr::V6(address) => fixed.bytes(0, &address.octets()),
    }
    .put(sink);
}

fn put_ring_status(interfaces: &[Interface], sink: &mut impl Sink) {
    use ring_status::{BYTES, NAME_BYTES, NAMES, STATUS_BYTES, STATUSES};
    let interfaces = interfaces.get(..INTERFACES_MAX).unwrap_or(interfaces);
    let mut fixed = Fixed::<BYTES>::response(id::REPLY_RING_STATUS_GET, BYTES, CsError::Ok)
        .u32(24, length(interfaces.len()));
    for (index, interface) in interfaces.iter().enumerate() {
        fixed = fixed
            .bytes(
                NAMES + index * NAME_BYTES,
                text(&interface.name, NAME_BYTES),
            )
            .bytes(
                STATUSES + index * STATUS_BYTES,
                text(&interface.status, STATUS_BYTES),
            );
    }
    fixed.put(sink);
}

fn put_node_status(status: &NodeStatus, sink: &mut impl Sink) {
    Fixed::<40>::response(id::REPLY_NODE_STATUS_GET, NodeStatus::BYTES, CsError::Ok)
        .u32(24, NodeStatus::VERSION)
        .u32(28, status.nodeid)
        // The next bytes describe knet's routing and protocol version. They stay 0, because this daemon does not
        // use knet.
        .bytes(32, &[status.reachable.into()])
        .put(sink);
    for index in 0..NodeStatus::LINKS_MAX {
        let fixed = Fixed::<{ LinkStatus::BYTES }>::new();
        match status.links.get(index).copied().flatten() {
            Some(link) => fixed
                .bytes(0, &[1, link.connected.into()])
                .u32(4, link.mtu)
                .bytes(8, text(&link.source.to_string(), 256))
                .bytes(264, text(&link.destination.to_string(), 256)),
            None => fixed,
        }
        .put(sink);
    }
}

/// The part of a string that fits together with its terminating zero.
fn text(text: &str, bytes: usize) -> &[u8] {
    beginning(text, bytes - 1).as_bytes()
}
