//! Encoding of evs messages.

use super::{
    Configuration, Event, Group, MEMBERS_MAX, Reply, Request, configuration, id, membership,
};
use crate::message::{
    CsError, Encode, RESPONSE_HEADER_BYTES, Sink, bare,
    layout::{Fixed, length},
};

impl Encode for Reply {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Join(_)
            | Self::Leave(_)
            | Self::MulticastJoined(_)
            | Self::MulticastGroups(_) => RESPONSE_HEADER_BYTES,
            Self::MembershipGet { .. } => membership::BYTES,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Join(error) => bare(id::REPLY_JOIN, *error).put(sink),
            Self::Leave(error) => bare(id::REPLY_LEAVE, *error).put(sink),
            Self::MulticastJoined(error) => bare(id::REPLY_MULTICAST_JOINED, *error).put(sink),
            Self::MulticastGroups(error) => bare(id::REPLY_MULTICAST_GROUPS, *error).put(sink),
            Self::MembershipGet { local, members } => {
                const BYTES: usize = membership::BYTES;
                with_nodes(
                    Fixed::<BYTES>::response(id::REPLY_MEMBERSHIP_GET, BYTES, CsError::Ok)
                        .u32(membership::LOCAL, *local),
                    membership::MEMBERS,
                    membership::COUNT,
                    members,
                )
                .put(sink);
            }
        }
    }
}

impl Encode for Event {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Deliver { message, .. } => 40 + message.len(),
            Self::Configuration(_) => configuration::BYTES,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Deliver { nodeid, message } => {
                Fixed::<40>::response(id::EVENT_DELIVER, self.encoded_bytes(), CsError::Ok)
                    .u32(24, *nodeid)
                    .u64(32, message.len() as u64)
                    .put(sink);
                sink.put(message);
            }
            Self::Configuration(Configuration {
                kind,
                ring,
                members,
                left,
                joined,
            }) => {
                const BYTES: usize = configuration::BYTES;
                let mut fixed =
                    Fixed::<BYTES>::response(id::EVENT_CONFIGURATION, BYTES, CsError::Ok)
                        .u32(configuration::KIND, *kind as u32);
                for (list, nodes) in [members, left, joined].into_iter().enumerate() {
                    fixed = with_nodes(
                        fixed,
                        configuration::LISTS[list],
                        configuration::COUNTS[list],
                        nodes,
                    );
                }
                fixed
                    .u32(configuration::RING, ring.nodeid)
                    .u64(configuration::RING + 8, ring.seq)
                    .put(sink);
            }
        }
    }
}

/// Adds a list of nodes with its length. It is truncated to [`MEMBERS_MAX`], which no ring reaches.
fn with_nodes<const N: usize>(
    mut fixed: Fixed<N>,
    offset: usize,
    count_offset: usize,
    nodes: &[u32],
) -> Fixed<N> {
    let nodes = nodes.get(..MEMBERS_MAX).unwrap_or(nodes);
    for (index, node) in nodes.iter().enumerate() {
        fixed = fixed.u32(offset + 4 * index, *node);
    }
    fixed.u64(count_offset, nodes.len() as u64)
}

impl Encode for Request {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Join { groups } | Self::Leave { groups } => groups_bytes(groups),
            Self::MulticastJoined { message, .. } => {
                Multicast::joined(0, &[message]).encoded_bytes()
            }
            Self::MulticastGroups {
                groups, message, ..
            } => Multicast::to(0, groups, &[message]).encoded_bytes(),
            Self::MembershipGet => 16,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Join { groups } => put_groups(id::JOIN, groups, sink),
            Self::Leave { groups } => put_groups(id::LEAVE, groups, sink),
            Self::MulticastJoined { guarantee, message } => {
                Multicast::joined(*guarantee, &[message]).encode(sink);
            }
            Self::MulticastGroups {
                guarantee,
                groups,
                message,
            } => {
                Multicast::to(*guarantee, groups, &[message]).encode(sink);
            }
            Self::MembershipGet => Fixed::<16>::request(id::MEMBERSHIP_GET, 16).put(sink),
        }
    }
}

/// A multicast with borrowed payload. It is encoded as a [`Request::MulticastJoined`] or
/// [`Request::MulticastGroups`], without a copy of the payload.
#[derive(Clone, Copy, Debug)]
pub struct Multicast<'a> {
    guarantee: u32,
    groups: Option<&'a [Group]>,
    pieces: &'a [&'a [u8]],
}

impl<'a> Multicast<'a> {
    /// Sends to all groups that the connection has joined. The message is the concatenation of all pieces.
    pub fn joined(guarantee: u32, pieces: &'a [&'a [u8]]) -> Self {
        Self {
            guarantee,
            groups: None,
            pieces,
        }
    }

    /// Sends to these groups. The message is the concatenation of all pieces.
    pub fn to(guarantee: u32, groups: &'a [Group], pieces: &'a [&'a [u8]]) -> Self {
        Self {
            guarantee,
            groups: Some(groups),
            pieces,
        }
    }

    /// Length of the payload in bytes.
    pub fn payload_bytes(&self) -> usize {
        self.pieces
            .iter()
            .fold(0, |sum: usize, piece| sum.saturating_add(piece.len()))
    }
}

impl Encode for Multicast<'_> {
    fn encoded_bytes(&self) -> usize {
        let head = self
            .groups
            .map_or(40, |groups| 48 + groups.len() * Group::BYTES);
        self.payload_bytes().saturating_add(head)
    }

    fn encode(&self, sink: &mut impl Sink) {
        let (bytes, payload) = (self.encoded_bytes(), self.payload_bytes() as u64);
        match self.groups {
            None => head::<40>(id::MULTICAST_JOINED, bytes, self.guarantee)
                .u64(32, payload)
                .put(sink),
            Some(groups) => {
                head::<48>(id::MULTICAST_GROUPS, bytes, self.guarantee)
                    .u64(32, payload)
                    .u64(40, groups.len() as u64)
                    .put(sink);
                groups.iter().for_each(|group| sink.put(&group.0));
            }
        }
        self.pieces.iter().for_each(|piece| sink.put(piece));
    }
}

fn head<const N: usize>(id: i32, bytes: usize, guarantee: u32) -> Fixed<N> {
    Fixed::<N>::request(id, bytes).u32(24, guarantee)
}

fn groups_bytes(groups: &[Group]) -> usize {
    32 + groups.len() * Group::BYTES
}

fn put_groups(id: i32, groups: &[Group], sink: &mut impl Sink) {
    Fixed::<32>::request(id, groups_bytes(groups))
        .u64(24, u64::from(length(groups.len())))
        .put(sink);
    groups.iter().for_each(|group| sink.put(&group.0));
}
