//! The byte layouts of evs messages.

use zerocopy::{
    FromBytes, FromZeros, IntoBytes,
    native_endian::{U32, U64},
};

use super::{
    Configuration, ConfigurationKind, Event, Group, LIST_SLOTS, MEMBERS_MAX, Multicast, Reply,
    Request,
};
use crate::message::{
    CsError, Encode, MessageError, Sink,
    fields::{Field, ListLength, PayloadLength, ResponseBody, RingField, first},
    layout::{
        Padded, RequestHead, RequestHeader, ResponseHead, ResponseHeader, layouts, put_status,
    },
    reader::MessageReader,
    table::messages,
};

messages! {
    Request with RequestHeader:
    Join { groups } as GroupsRequest = 0;
    Leave { groups } as GroupsRequest = 1;
    MulticastJoined { guarantee, message } as MulticastJoinedRequest = MULTICAST_JOINED;
    MulticastGroups { guarantee, groups, message } as MulticastGroupsRequest = MULTICAST_GROUPS;
    MembershipGet {} as () = 4;
    StreamCheck {} as () = 5;
    StreamJoined { guarantee, message } as MulticastJoinedRequest = STREAM_JOINED;
    StreamGroups { guarantee, groups, message } as MulticastGroupsRequest = STREAM_GROUPS;
}

const MULTICAST_JOINED: i32 = 2;
const MULTICAST_GROUPS: i32 = 3;
const STREAM_JOINED: i32 = 6;
const STREAM_GROUPS: i32 = 7;
const DELIVER: i32 = 0;
const CONFIGURATION: i32 = 1;

layouts! {
    /// `req_lib_evs_join` and `req_lib_evs_leave`
    struct GroupsRequest: 32 with RequestHeader {
        _unused: [u8; 8],
        groups: ListLength<U64, [u8; Group::BYTES]>,
    }

    /// `req_lib_evs_mcast_joined`
    struct MulticastJoinedRequest: 40 with RequestHeader {
        _unused: [u8; 8],
        guarantee: Padded<U32>,
        message: PayloadLength<U64>,
    }

    /// `req_lib_evs_mcast_groups`
    struct MulticastGroupsRequest: 48 with RequestHeader {
        _unused: [u8; 8],
        guarantee: Padded<U32>,
        message: PayloadLength<U64>,
        groups: ListLength<U64, [u8; Group::BYTES]>,
    }

    /// `res_lib_evs_membership_get`
    struct MembershipReply: 1576 with ResponseHeader {
        local: U32,
        members: NodeArray,
        _padding: [u8; 4],
        count: U64,
    }

    /// `res_evs_deliver_callback`
    struct DeliverEvent: 40 with ResponseHeader {
        nodeid: Padded<U32>,
        message: PayloadLength<U64>,
    }

    /// `res_evs_confchg_callback`. The kind is in the header's spare bytes.
    struct ConfigurationEvent: 4656 with ResponseHeader {
        members_count: U64,
        left_count: U64,
        joined_count: U64,
        members: NodeArray,
        left: NodeArray,
        /// The entries from [`MEMBERS_MAX`] on are a [`RingField`], unless the list needs them.
        joined: NodeArray,
    }
}

type NodeArray = [U32; LIST_SLOTS];

/// Bytes of an [`Event::Deliver`] before its payload.
pub(crate) const DELIVER_HEAD_BYTES: usize = size_of::<ResponseHead<DeliverEvent>>();

/// Whether requests with this id are multicasts.
pub(crate) fn is_multicast(id: i32) -> bool {
    matches!(
        id,
        MULTICAST_JOINED | MULTICAST_GROUPS | STREAM_JOINED | STREAM_GROUPS
    )
}

impl Encode for Multicast<'_> {
    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.payload_bytes();
        let id = match (self.groups, self.has_reply) {
            (None, true) => MULTICAST_JOINED,
            (Some(_), true) => MULTICAST_GROUPS,
            (None, false) => STREAM_JOINED,
            (Some(_), false) => STREAM_GROUPS,
        };
        if let Some(groups) = self.groups {
            let mut body = MulticastGroupsRequest::new_zeroed();
            body.guarantee.store(&self.guarantee);
            body.message.bytes.store(&bytes);
            body.groups.entries.store(&groups.len());
            let tail_bytes = bytes.saturating_add(groups.len() * Group::BYTES);
            RequestHead::new(id, body, tail_bytes).put(sink);
            groups.iter().for_each(|group| sink.put(&group.0));
        } else {
            let mut body = MulticastJoinedRequest::new_zeroed();
            body.guarantee.store(&self.guarantee);
            body.message.bytes.store(&bytes);
            RequestHead::new(id, body, bytes).put(sink);
        }
        self.pieces.iter().for_each(|piece| sink.put(piece));
    }
}

impl Encode for Reply {
    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Join(error) => put_status(2, *error, sink),
            Self::Leave(error) => put_status(3, *error, sink),
            Self::MulticastJoined(error) => put_status(4, *error, sink),
            Self::MulticastGroups(error) => put_status(5, *error, sink),
            Self::StreamCheck(error) => put_status(7, *error, sink),
            Self::MembershipGet { local, members } => {
                let mut body = MembershipReply::new_zeroed();
                body.local.store(local);
                body.count = store_nodes(&mut body.members, members);
                ResponseHead::new(6, body, 0).put(sink);
            }
        }
    }
}

/// Decodes the reply to `request`, whose header has this error code.
pub(crate) fn decode_reply(
    request: &Request,
    error: CsError,
    reader: &mut MessageReader,
) -> Result<Reply, MessageError> {
    Ok(match request {
        Request::Join { .. } => Reply::Join(error),
        Request::Leave { .. } => Reply::Leave(error),
        Request::StreamCheck => Reply::StreamCheck(error),
        Request::MulticastJoined { .. } | Request::StreamJoined { .. } => {
            Reply::MulticastJoined(error)
        }
        Request::MulticastGroups { .. } | Request::StreamGroups { .. } => {
            Reply::MulticastGroups(error)
        }
        Request::MembershipGet => {
            let body: &MembershipReply = reader.take()?;
            Reply::MembershipGet {
                local: body.local.get(),
                members: load_nodes(&body.members, body.count, reader)?,
            }
        }
    })
}

impl Encode for Event {
    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Deliver { nodeid, message } => {
                let mut body = DeliverEvent::new_zeroed();
                body.nodeid.store(nodeid);
                body.message.store(message);
                ResponseHead::new(DELIVER, body, message.len()).put(sink);
                sink.put(message);
            }
            Self::Configuration(configuration) => {
                let body = ConfigurationEvent::of(configuration);
                let mut head = ResponseHead::new(CONFIGURATION, body, 0);
                head.header.spare.set(configuration.kind as u32);
                head.put(sink);
            }
        }
    }
}

impl Event {
    pub(crate) fn decode(reader: &mut MessageReader) -> Result<Self, MessageError> {
        match reader.id {
            DELIVER => {
                let body: &DeliverEvent = reader.take()?;
                Ok(Self::Deliver {
                    nodeid: body.nodeid.load(reader)?,
                    message: body.message.load(reader)?,
                })
            }
            CONFIGURATION => ConfigurationEvent::take(reader).map(Self::Configuration),
            id => Err(MessageError::UnknownId { id }),
        }
    }
}

impl Field<Configuration> for ConfigurationEvent {
    fn store(&mut self, configuration: &Configuration) {
        self.members_count = store_nodes(&mut self.members, &configuration.members);
        self.left_count = store_nodes(&mut self.left, &configuration.left);
        self.joined_count = store_nodes(&mut self.joined, &configuration.joined);
        let ring = self.joined[MEMBERS_MAX..].as_mut_bytes();
        ring.copy_from_slice(RingField::of(&configuration.ring).as_bytes());
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Configuration, MessageError> {
        let mut configuration = Configuration {
            joined: load_nodes(&self.joined, self.joined_count, reader)?,
            members: load_nodes(&self.members, self.members_count, reader)?,
            left: load_nodes(&self.left, self.left_count, reader)?,
            ..Configuration::default()
        };
        // A longer list comes from corosync, which sends neither the kind nor the ring.
        if configuration.joined.len() <= MEMBERS_MAX {
            let kind = reader.response_header()?.spare.get();
            let ring = RingField::ref_from_bytes(self.joined[MEMBERS_MAX..].as_bytes());
            configuration.kind = ConfigurationKind::from_number(kind);
            configuration.ring = ring.expect("a ring id fills 4 entries").load(reader)?;
        }
        Ok(configuration)
    }
}

impl Field<Group> for [u8; Group::BYTES] {
    fn store(&mut self, group: &Group) {
        *self = group.0;
    }

    fn load(&self, _: &mut MessageReader) -> Result<Group, MessageError> {
        Ok(Group(*self))
    }
}

/// Stores at most [`MEMBERS_MAX`] nodes, which no ring reaches. Returns their number.
fn store_nodes(array: &mut NodeArray, nodes: &[u32]) -> U64 {
    let nodes = first(nodes, MEMBERS_MAX);
    for (entry, node) in array.iter_mut().zip(nodes) {
        entry.store(node);
    }
    U64::of(&nodes.len())
}

fn load_nodes(
    array: &NodeArray,
    count: U64,
    reader: &MessageReader,
) -> Result<Vec<u32>, MessageError> {
    let Some(nodes) = array.get(..count.get() as usize) else {
        let count = u32::try_from(count.get()).unwrap_or(u32::MAX);
        return Err(reader.invalid("count of nodes", count));
    };
    Ok(nodes.iter().map(|node| node.get()).collect())
}
