//! Decoding and encoding of votequorum messages.

use std::sync::Arc;

use bytes::Bytes;

use super::{DeviceName, Event, Info, InfoFlags, Node, NodeState, Reply, Request, TrackFlags, id};
use crate::message::{
    CsError, Encode, Incoming, MessageError, RESPONSE_HEADER_BYTES, Sink, bare,
    fields::Fields,
    layout::{Fixed, length},
};

/// Size of the reply to [`Request::GetInfo`] in bytes.
const INFO_BYTES: usize = 320;

/// Bytes of each event before its list.
const QUORUM_BYTES: usize = 48;
const NODE_LIST_BYTES: usize = 56;
const EXPECTED_VOTES_BYTES: usize = 40;

/// The offset of the first name in a request, and of the second name in an update.
const NAME: usize = 16;
const NEW_NAME: usize = NAME + DeviceName::FIELD_BYTES;

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let name = |bytes| Ok(device_in(fields.need(bytes)?, NAME));
    let request = match fields.id {
        id::GET_INFO => Request::GetInfo {
            nodeid: fields.need(24)?.u32(16),
        },
        id::SET_EXPECTED => Request::SetExpected {
            expected_votes: fields.need(24)?.u32(16),
        },
        id::SET_VOTES => {
            let fields = fields.need(24)?;
            Request::SetVotes {
                votes: fields.u32(16),
                nodeid: fields.u32(20),
            }
        }
        id::TRACK_START => {
            let fields = fields.need(32)?;
            Request::TrackStart {
                context: fields.u64(16),
                flags: TrackFlags(fields.u32(24)),
            }
        }
        id::TRACK_STOP => Request::TrackStop,
        id::QDEVICE_REGISTER => Request::QdeviceRegister { name: name(272)? },
        id::QDEVICE_UNREGISTER => Request::QdeviceUnregister { name: name(272)? },
        id::QDEVICE_UPDATE => Request::QdeviceUpdate {
            old: name(528)?,
            new: device_in(fields, NEW_NAME),
        },
        id::QDEVICE_POLL => Request::QdevicePoll {
            name: name(296)?,
            cast_vote: fields.i32(272) != 0,
            ring: fields.ring(280),
        },
        id::QDEVICE_MASTER_WINS => Request::QdeviceMasterWins {
            name: name(280)?,
            allow: fields.u32(272) != 0,
        },
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Votequorum(
        request,
    )))
}

/// A device's name. `None` if it is invalid or not terminated within its field.
fn device_in(fields: Fields<'_>, offset: usize) -> Option<DeviceName> {
    let field = fields.bytes(offset, DeviceName::FIELD_BYTES);
    let end = field.iter().position(|&byte| byte == 0)?;
    DeviceName::new(field.get(..end)?)
}

/// Decodes the reply to `request`. The caller has checked the size.
pub(in crate::message) fn decode_reply(
    request: &Request,
    message: &Bytes,
) -> Result<Reply, MessageError> {
    let fields = Fields::new(message).need(RESPONSE_HEADER_BYTES)?;
    let error = fields.error()?;
    Ok(match (request, error) {
        (Request::GetInfo { .. }, CsError::Ok) => Reply::GetInfo(Ok(info(fields)?)),
        (Request::GetInfo { .. }, error) => Reply::GetInfo(Err(error)),
        (_, error) => Reply::Status(error),
    })
}

fn info(fields: Fields<'_>) -> Result<Info, MessageError> {
    let fields = fields.need(INFO_BYTES)?;
    Ok(Info {
        nodeid: fields.u32(24),
        state: state(fields, 28)?,
        votes: fields.u32(32),
        expected_votes: fields.u32(36),
        highest_expected: fields.u32(40),
        total_votes: fields.u32(44),
        quorum: fields.u32(48),
        flags: InfoFlags(fields.u32(52)),
        qdevice_votes: fields.u32(56),
        qdevice_name: device_in(fields, 60),
    })
}

fn state(fields: Fields<'_>, offset: usize) -> Result<NodeState, MessageError> {
    let value = fields.u32(offset);
    NodeState::from_number(value).ok_or(MessageError::Value {
        id: fields.id,
        field: "node state",
        value,
    })
}

/// Decodes an event. The caller has checked the size.
pub(in crate::message) fn decode_event(message: &Bytes) -> Result<Event, MessageError> {
    let fields = Fields::new(message);
    match fields.id {
        id::EVENT_QUORUM => {
            let fields = fields.need(QUORUM_BYTES)?;
            let count = usize::try_from(fields.u32(40)).unwrap_or(usize::MAX);
            let end = count.saturating_mul(8).saturating_add(QUORUM_BYTES);
            fields.need(end)?;
            let node = |at| {
                Ok(Node {
                    nodeid: fields.u32(at),
                    state: state(fields, at + 4)?,
                })
            };
            let nodes = (QUORUM_BYTES..end)
                .step_by(8)
                .map(node)
                .collect::<Result<Arc<_>, _>>()?;
            Ok(Event::Quorum {
                quorate: fields.u32(24) != 0,
                context: fields.u64(32),
                nodes,
            })
        }
        id::EVENT_EXPECTED_VOTES => {
            let fields = fields.need(EXPECTED_VOTES_BYTES)?;
            Ok(Event::ExpectedVotes {
                context: fields.u64(24),
                expected_votes: fields.u32(32),
            })
        }
        id::EVENT_NODE_LIST => {
            let fields = fields.need(NODE_LIST_BYTES)?;
            let members = fields.u32s(NODE_LIST_BYTES, fields.u32(48))?.into();
            Ok(Event::NodeList {
                context: fields.u64(24),
                ring: fields.ring(32),
                members,
            })
        }
        id => Err(MessageError::UnknownId { id }),
    }
}

impl Encode for Request {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::TrackStop => 16,
            Self::GetInfo { .. } | Self::SetExpected { .. } | Self::SetVotes { .. } => 24,
            Self::TrackStart { .. } => 32,
            Self::QdeviceRegister { .. } | Self::QdeviceUnregister { .. } => 272,
            Self::QdeviceMasterWins { .. } => 280,
            Self::QdevicePoll { .. } => 296,
            Self::QdeviceUpdate { .. } => 528,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::GetInfo { nodeid } => {
                Fixed::<24>::request(id::GET_INFO, 24)
                    .u32(16, *nodeid)
                    .put(sink);
            }
            Self::SetExpected { expected_votes } => {
                Fixed::<24>::request(id::SET_EXPECTED, 24)
                    .u32(16, *expected_votes)
                    .put(sink);
            }
            Self::SetVotes { nodeid, votes } => {
                Fixed::<24>::request(id::SET_VOTES, 24)
                    .u32(16, *votes)
                    .u32(20, *nodeid)
                    .put(sink);
            }
            Self::TrackStart { context, flags } => {
                Fixed::<32>::request(id::TRACK_START, 32)
                    .u64(16, *context)
                    .u32(24, flags.0)
                    .put(sink);
            }
            Self::TrackStop => Fixed::<16>::request(id::TRACK_STOP, 16).put(sink),
            Self::QdeviceRegister { name } => {
                Fixed::<272>::request(id::QDEVICE_REGISTER, 272)
                    .bytes(NAME, bytes(name))
                    .put(sink);
            }
            Self::QdeviceUnregister { name } => {
                Fixed::<272>::request(id::QDEVICE_UNREGISTER, 272)
                    .bytes(NAME, bytes(name))
                    .put(sink);
            }
            Self::QdeviceUpdate { old, new } => Fixed::<528>::request(id::QDEVICE_UPDATE, 528)
                .bytes(NAME, bytes(old))
                .bytes(NEW_NAME, bytes(new))
                .put(sink),
            Self::QdevicePoll {
                name,
                cast_vote,
                ring,
            } => Fixed::<296>::request(id::QDEVICE_POLL, 296)
                .bytes(NAME, bytes(name))
                .u32(272, (*cast_vote).into())
                .u32(280, ring.nodeid)
                .u64(288, ring.seq)
                .put(sink),
            Self::QdeviceMasterWins { name, allow } => {
                Fixed::<280>::request(id::QDEVICE_MASTER_WINS, 280)
                    .bytes(NAME, bytes(name))
                    .u32(272, (*allow).into())
                    .put(sink)
            }
        }
    }
}

/// The bytes of a name. Empty if there is no name.
fn bytes(name: &Option<DeviceName>) -> &[u8] {
    name.as_ref().map_or(&[], DeviceName::as_bytes)
}

impl Encode for Reply {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::GetInfo(_) => INFO_BYTES,
            Self::Status(_) => RESPONSE_HEADER_BYTES,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::GetInfo(Ok(info)) => {
                Fixed::<INFO_BYTES>::response(id::REPLY_GET_INFO, INFO_BYTES, CsError::Ok)
                    .u32(24, info.nodeid)
                    .u32(28, info.state as u32)
                    .u32(32, info.votes)
                    .u32(36, info.expected_votes)
                    .u32(40, info.highest_expected)
                    .u32(44, info.total_votes)
                    .u32(48, info.quorum)
                    .u32(52, info.flags.0)
                    .u32(56, info.qdevice_votes)
                    .bytes(60, bytes(&info.qdevice_name))
                    .put(sink);
            }
            // The library copies the fields even if there is an error. They must be 0.
            Self::GetInfo(Err(error)) => {
                Fixed::<INFO_BYTES>::response(id::REPLY_GET_INFO, INFO_BYTES, *error).put(sink);
            }
            Self::Status(error) => bare(id::REPLY_STATUS, *error).put(sink),
        }
    }
}

impl Encode for Event {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Quorum { nodes, .. } => QUORUM_BYTES + 8 * nodes.len(),
            Self::ExpectedVotes { .. } => EXPECTED_VOTES_BYTES,
            Self::NodeList { members, .. } => NODE_LIST_BYTES + 4 * members.len(),
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.encoded_bytes();
        match self {
            Self::Quorum {
                quorate,
                context,
                nodes,
            } => {
                Fixed::<QUORUM_BYTES>::response(id::EVENT_QUORUM, bytes, CsError::Ok)
                    .u32(24, (*quorate).into())
                    .u64(32, *context)
                    .u32(40, length(nodes.len()))
                    .put(sink);
                for node in nodes.iter() {
                    sink.put(&node.nodeid.to_ne_bytes());
                    sink.put(&(node.state as u32).to_ne_bytes());
                }
            }
            Self::ExpectedVotes {
                context,
                expected_votes,
            } => {
                Fixed::<EXPECTED_VOTES_BYTES>::response(
                    id::EVENT_EXPECTED_VOTES,
                    bytes,
                    CsError::Ok,
                )
                .u64(24, *context)
                .u32(32, *expected_votes)
                .put(sink);
            }
            Self::NodeList {
                context,
                ring,
                members,
            } => {
                Fixed::<NODE_LIST_BYTES>::response(id::EVENT_NODE_LIST, bytes, CsError::Ok)
                    .u64(24, *context)
                    .u32(32, ring.nodeid)
                    .u64(40, ring.seq)
                    .u32(48, length(members.len()))
                    .put(sink);
                members
                    .iter()
                    .for_each(|node| sink.put(&node.to_ne_bytes()));
            }
        }
    }
}
