//! Decoding and encoding of quorum messages.
//!
//! The lists of nodes start inside the padding at the end of corosync's structures. They start at offsets 44, 52
//! and 60 of structures with 48, 56 and 64 bytes. The size of a message is nevertheless the sum of structure and
//! list.

use std::sync::Arc;

use bytes::Bytes;

use super::{Event, QuorumType, Reply, Request, TrackFlags, id};
use crate::message::{
    CsError, Encode, Incoming, MessageError, RESPONSE_HEADER_BYTES, Sink, bare,
    fields::Fields,
    layout::{Fixed, length},
};

/// The offset of the node list in each event.
const LIST_V0: usize = 44;
const LIST_V1: usize = 52;
const LISTS_NODE_LIST: usize = 60;

/// Bytes after the last list, up to the size of the message.
const TAIL: [u8; 4] = [0; 4];

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let request = match fields.id {
        id::GET_QUORATE => Request::GetQuorate,
        id::TRACK_START => Request::TrackStart {
            flags: TrackFlags(fields.need(24)?.u32(16)),
        },
        id::TRACK_STOP => Request::TrackStop,
        id::GET_TYPE => Request::GetType,
        id::MODEL_GET_TYPE => Request::ModelGetType {
            model: fields.need(24)?.u32(16),
        },
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Quorum(request)))
}

/// Decodes the reply to `request`. The caller has checked the size.
pub(in crate::message) fn decode_reply(
    request: &Request,
    message: &Bytes,
) -> Result<Reply, MessageError> {
    let fields = Fields::new(message).need(RESPONSE_HEADER_BYTES)?;
    let error = fields.error()?;
    Ok(match request {
        Request::GetQuorate => Reply::GetQuorate {
            quorate: fields.need(32)?.u32(24) != 0,
        },
        Request::TrackStart { .. } => Reply::TrackStart(error),
        Request::TrackStop => Reply::TrackStop(error),
        Request::GetType => Reply::GetType(quorum_type(fields)?),
        Request::ModelGetType { .. } => Reply::ModelGetType(match error {
            CsError::Ok => Ok(quorum_type(fields)?),
            error => Err(error),
        }),
    })
}

fn quorum_type(fields: Fields<'_>) -> Result<QuorumType, MessageError> {
    match fields.need(32)?.u32(24) {
        0 => Ok(QuorumType::Free),
        1 => Ok(QuorumType::Set),
        value => Err(MessageError::Value {
            id: fields.id,
            field: "quorum type",
            value,
        }),
    }
}

/// Decodes an event. The caller has checked the size.
pub(in crate::message) fn decode_event(message: &Bytes) -> Result<Event, MessageError> {
    let fields = Fields::new(message);
    let list = |offset, count| fields.u32s(offset, count).map(Arc::from);
    match fields.id {
        id::EVENT_NOTIFICATION => {
            fields.need(LIST_V0)?;
            Ok(Event::Notification {
                quorate: fields.i32(24) != 0,
                ring_seq: fields.u64(32),
                members: list(LIST_V0, fields.u32(40))?,
            })
        }
        id::EVENT_QUORUM => {
            fields.need(LIST_V1)?;
            Ok(Event::QuorumNotification {
                quorate: fields.i32(24) != 0,
                ring: fields.ring(32),
                members: list(LIST_V1, fields.u32(48))?,
            })
        }
        id::EVENT_NODE_LIST => {
            fields.need(LISTS_NODE_LIST)?;
            let members: Arc<[u32]> = list(LISTS_NODE_LIST, fields.u32(40))?;
            let offset = LISTS_NODE_LIST + 4 * members.len();
            let joined: Arc<[u32]> = list(offset, fields.u32(48))?;
            let left = list(offset + 4 * joined.len(), fields.u32(56))?;
            Ok(Event::NodeListNotification {
                ring: fields.ring(24),
                members,
                joined,
                left,
            })
        }
        id => Err(MessageError::UnknownId { id }),
    }
}

impl Encode for Request {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::GetQuorate | Self::TrackStop | Self::GetType => 16,
            Self::TrackStart { .. } | Self::ModelGetType { .. } => 24,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let plain = |id| Fixed::<16>::request(id, 16);
        let with = |id, value| Fixed::<24>::request(id, 24).u32(16, value);
        match *self {
            Self::GetQuorate => plain(id::GET_QUORATE).put(sink),
            Self::TrackStart { flags } => with(id::TRACK_START, flags.0).put(sink),
            Self::TrackStop => plain(id::TRACK_STOP).put(sink),
            Self::GetType => plain(id::GET_TYPE).put(sink),
            Self::ModelGetType { model } => with(id::MODEL_GET_TYPE, model).put(sink),
        }
    }
}

impl Encode for Reply {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::GetQuorate { .. } | Self::GetType(_) | Self::ModelGetType(_) => 32,
            Self::TrackStart(_) | Self::TrackStop(_) => RESPONSE_HEADER_BYTES,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let with = |id, error, value| Fixed::<32>::response(id, 32, error).u32(24, value);
        match *self {
            Self::GetQuorate { quorate } => {
                with(id::REPLY_GET_QUORATE, CsError::Ok, quorate.into()).put(sink);
            }
            Self::TrackStart(error) => bare(id::REPLY_TRACK_START, error).put(sink),
            Self::TrackStop(error) => bare(id::REPLY_TRACK_STOP, error).put(sink),
            Self::GetType(kind) => with(id::REPLY_GET_TYPE, CsError::Ok, kind as u32).put(sink),
            Self::ModelGetType(Ok(kind)) => {
                with(id::REPLY_MODEL_GET_TYPE, CsError::Ok, kind as u32).put(sink);
            }
            Self::ModelGetType(Err(error)) => with(id::REPLY_MODEL_GET_TYPE, error, 0).put(sink),
        }
    }
}

impl Encode for Event {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Notification { members, .. } => LIST_V0 + TAIL.len() + 4 * members.len(),
            Self::QuorumNotification { members, .. } => LIST_V1 + TAIL.len() + 4 * members.len(),
            Self::NodeListNotification {
                members,
                joined,
                left,
                ..
            } => LISTS_NODE_LIST + TAIL.len() + 4 * (members.len() + joined.len() + left.len()),
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.encoded_bytes();
        match self {
            Self::Notification {
                quorate,
                ring_seq,
                members,
            } => {
                Fixed::<LIST_V0>::response(id::EVENT_NOTIFICATION, bytes, CsError::Ok)
                    .u32(24, (*quorate).into())
                    .u64(32, *ring_seq)
                    .u32(40, length(members.len()))
                    .put(sink);
                put_list(members, sink);
            }
            Self::QuorumNotification {
                quorate,
                ring,
                members,
            } => {
                Fixed::<LIST_V1>::response(id::EVENT_QUORUM, bytes, CsError::Ok)
                    .u32(24, (*quorate).into())
                    .u32(32, ring.nodeid)
                    .u64(40, ring.seq)
                    .u32(48, length(members.len()))
                    .put(sink);
                put_list(members, sink);
            }
            Self::NodeListNotification {
                ring,
                members,
                joined,
                left,
            } => {
                Fixed::<LISTS_NODE_LIST>::response(id::EVENT_NODE_LIST, bytes, CsError::Ok)
                    .u32(24, ring.nodeid)
                    .u64(32, ring.seq)
                    .u32(40, length(members.len()))
                    .u32(48, length(joined.len()))
                    .u32(56, length(left.len()))
                    .put(sink);
                for list in [members, joined, left] {
                    put_list(list, sink);
                }
            }
        }
        sink.put(&TAIL);
    }
}

fn put_list(nodes: &[u32], sink: &mut impl Sink) {
    nodes.iter().for_each(|node| sink.put(&node.to_ne_bytes()));
}
