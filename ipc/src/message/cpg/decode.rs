//! Decoding of cpg messages.

use bytes::Bytes;

use super::{
    ATOMIC_MESSAGE_BYTES_MAX, Address, Event, Fragment, GroupName, GroupStatus, IterationKind,
    MEMBERS_MAX, Reason, Reply, Request, ZeroCopy, id,
};
use crate::message::{CsError, Incoming, MessageError, RingId, fields::Fields};

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let request = match fields.id {
        id::JOIN => {
            let fields = fields.need(168)?;
            Request::Join {
                group: name_in(fields, 16),
                pid: fields.u32(152),
                flags: fields.u32(160),
            }
        }
        id::LEAVE => {
            let fields = fields.need(160)?;
            Request::Leave {
                group: name_in(fields, 16),
                pid: fields.u32(152),
            }
        }
        id::MULTICAST => {
            let fields = fields.need(40)?;
            let message = atomic_in(fields, 40, fields.u32(32))?;
            Request::Multicast {
                guarantee: fields.u32(24),
                message,
            }
        }
        id::MEMBERSHIP_GET => Request::MembershipGet {
            group: name_in(fields.need(152)?, 16),
        },
        id::GROUP_STATUS => Request::GroupStatus {
            group: name_in(fields.need(152)?, 16),
        },
        id::LOCAL_GET => Request::LocalGet,
        id::ITERATION_INITIALIZE => {
            let fields = fields.need(160)?;
            Request::IterationInitialize {
                group: name_in(fields, 16),
                kind: IterationKind::from_number(fields.u32(152)),
            }
        }
        id::ITERATION_NEXT => Request::IterationNext {
            handle: fields.need(24)?.u64(16),
        },
        id::ITERATION_FINALIZE => Request::IterationFinalize {
            handle: fields.need(24)?.u64(16),
        },
        id::FINALIZE => Request::Finalize,
        id::PARTIAL_MULTICAST => {
            let fields = fields.need(56)?;
            Request::PartialMulticast {
                guarantee: fields.u32(24),
                message_bytes: fields.u32(32),
                kind: Fragment::from_number(fields.u32(48)),
                fragment: atomic_in(fields, 56, fields.u32(40))?,
            }
        }
        id::ZERO_COPY_ALLOCATE | id::ZERO_COPY_FREE | id::ZERO_COPY_EXECUTE => {
            return zero_copy_in(fields).map(Incoming::ZeroCopy);
        }
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Cpg(request)))
}

/// Decodes the reply to `request`. The caller has checked the size.
pub(in crate::message) fn decode_reply(
    request: &Request,
    message: &Bytes,
) -> Result<Reply, MessageError> {
    let fields = Fields::new(message).need(24)?;
    let error = fields.error()?;
    Ok(match request {
        Request::Join { .. } => Reply::Join(error),
        Request::Leave { .. } => Reply::Leave(error),
        Request::MembershipGet { .. } => {
            let fields = fields.need(32)?;
            let count = fields.u32(24).min(super::MEMBERSHIP_ADDRESSES_MAX as u32);
            Reply::MembershipGet(processes_in(fields, 32, count)?)
        }
        Request::LocalGet => Reply::LocalGet {
            nodeid: fields.need(32)?.u32(24),
        },
        Request::IterationInitialize { .. } => Reply::IterationInitialize(match error {
            CsError::Ok => Ok(fields.need(32)?.u64(24)),
            error => Err(error),
        }),
        Request::IterationNext { .. } => Reply::IterationNext(match error {
            CsError::Ok => Ok(description_in(fields.need(168)?)?),
            error => Err(error),
        }),
        Request::IterationFinalize { .. } => Reply::IterationFinalize(error),
        Request::Finalize => Reply::Finalize(error),
        Request::Multicast { .. } | Request::ZeroCopyExecute { .. } => {
            Reply::ZeroCopyExecute(error)
        }
        Request::PartialMulticast { .. } => Reply::PartialMulticast(error),
        Request::GroupStatus { .. } if error != CsError::Ok => Reply::GroupStatus(Err(error)),
        Request::GroupStatus { .. } => {
            let fields = fields.need(96)?;
            Reply::GroupStatus(Ok(GroupStatus {
                ring: fields.ring(24),
                position: fields.u64(40),
                quorate_since: fields.flag(88).then(|| fields.u64(48)),
                stable_ms: fields.u64(56),
                quiet_ms: fields.u64(64),
                voter_set: fields.u64(72),
                votes: fields.u32(80),
                blocking_votes: fields.u32(84),
                is_complete: fields.flag(89),
                may_be_behind: fields.flag(90),
            }))
        }
    })
}

/// Decodes an event. The caller has checked the header and the size.
pub(in crate::message) fn decode_event(message: &Bytes) -> Result<Event, MessageError> {
    let fields = Fields::new(message);
    match fields.id {
        id::EVENT_DELIVER => {
            let fields = fields.need(184)?;
            Ok(Event::Deliver {
                group: valid_name_in(fields, 24)?,
                nodeid: fields.u32(168),
                pid: fields.u32(176),
                message: payload_in(fields, 184, fields.u32(160))?,
            })
        }
        id::EVENT_PARTIAL_DELIVER => {
            let fields = fields.need(200)?;
            Ok(Event::PartialDeliver {
                group: valid_name_in(fields, 24)?,
                nodeid: fields.u32(176),
                pid: fields.u32(184),
                message_bytes: fields.u32(160),
                kind: valid_in(fields, "fragment type", 192, Fragment::from_number)?,
                fragment: payload_in(fields, 200, fields.u32(168))?,
            })
        }
        id::EVENT_CONFIGURATION_CHANGE => configuration_change_in(fields.need(184)?),
        id::EVENT_TOTEM_CONFIGURATION_CHANGE => {
            let fields = fields.need(44)?;
            Ok(Event::TotemConfigurationChange {
                ring: RingId {
                    nodeid: fields.u32(24),
                    seq: fields.u64(32),
                },
                members: fields.u32s(44, members_in(fields, "count of nodes", 40)?)?,
            })
        }
        id => Err(MessageError::UnknownId { id }),
    }
}

fn name_in(fields: Fields<'_>, offset: usize) -> Option<GroupName> {
    let len = usize::try_from(fields.u32(offset)).ok()?;
    // Only the field of the name is used. A length beyond the field must not include the bytes after it.
    fields
        .bytes(offset + 8, GroupName::BYTES_MAX)
        .get(..len)
        .and_then(GroupName::new)
}

fn valid_name_in(fields: Fields<'_>, offset: usize) -> Result<GroupName, MessageError> {
    let value = fields.u32(offset);
    name_in(fields, offset).ok_or(MessageError::Value {
        id: fields.id,
        field: "group name length",
        value,
    })
}

fn valid_in<T>(
    fields: Fields<'_>,
    field: &'static str,
    offset: usize,
    read: impl Fn(u32) -> Option<T>,
) -> Result<T, MessageError> {
    let value = fields.u32(offset);
    read(value).ok_or(MessageError::Value {
        id: fields.id,
        field,
        value,
    })
}

/// `len` bytes from `offset`, as a slice of the message.
fn payload_in(fields: Fields<'_>, offset: usize, len: u32) -> Result<Bytes, MessageError> {
    fields.slice(offset, usize::try_from(len).unwrap_or(usize::MAX))
}

/// A payload that also fits into an event. The header of an event is larger than that of a request.
fn atomic_in(fields: Fields<'_>, offset: usize, len: u32) -> Result<Bytes, MessageError> {
    let payload = payload_in(fields, offset, len)?;
    let (bytes, max) = (payload.len(), ATOMIC_MESSAGE_BYTES_MAX);
    if bytes > max {
        Err(MessageError::TooBig { bytes, max })
    } else {
        Ok(payload)
    }
}

/// The offset after a list of `count` entries of `entry` bytes. An error if the list exceeds the message.
fn end_in(
    fields: Fields<'_>,
    offset: usize,
    count: u32,
    entry: usize,
) -> Result<usize, MessageError> {
    let bytes = usize::try_from(count)
        .unwrap_or(usize::MAX)
        .saturating_mul(entry);
    let end = offset.saturating_add(bytes);
    fields.need(end).map(|_| end)
}

fn process_in(fields: Fields<'_>, offset: usize) -> Result<Address, MessageError> {
    Ok(Address {
        nodeid: fields.u32(offset),
        pid: fields.u32(offset + 8),
        reason: valid_in(fields, "reason", offset + 16, Reason::from_number)?,
    })
}

fn processes_in(
    fields: Fields<'_>,
    offset: usize,
    count: u32,
) -> Result<Vec<Address>, MessageError> {
    let end = end_in(fields, offset, count, Address::BYTES)?;
    (offset..end)
        .step_by(Address::BYTES)
        .map(|offset| process_in(fields, offset))
        .collect()
}

fn description_in(fields: Fields<'_>) -> Result<(GroupName, Address), MessageError> {
    let address = Address {
        nodeid: fields.u32(160),
        pid: fields.u32(164),
        reason: Reason::Undefined,
    };
    Ok((valid_name_in(fields, 24)?, address))
}

/// The length of a list in a configuration change. It is limited to [`MEMBERS_MAX`], the size of the library's
/// arrays.
fn members_in(fields: Fields<'_>, field: &'static str, offset: usize) -> Result<u32, MessageError> {
    valid_in(fields, field, offset, |count| {
        (count as usize <= MEMBERS_MAX).then_some(count)
    })
}

fn configuration_change_in(fields: Fields<'_>) -> Result<Event, MessageError> {
    let members = members_in(fields, "count of members", 160)?;
    let (joined, left) = (
        members_in(fields, "count of joined", 168)?,
        members_in(fields, "count of left", 176)?,
    );
    // The order of the counts is members, joined, left. The order of the lists is members, left, joined.
    let left_at = end_in(fields, 184, members, Address::BYTES)?;
    let joined_at = end_in(fields, left_at, left, Address::BYTES)?;
    Ok(Event::ConfigurationChange {
        group: valid_name_in(fields, 24)?,
        members: processes_in(fields, 184, members)?,
        joined: processes_in(fields, joined_at, joined)?,
        left: processes_in(fields, left_at, left)?,
    })
}

fn zero_copy_in(fields: Fields<'_>) -> Result<ZeroCopy, MessageError> {
    match fields.id {
        id::ZERO_COPY_ALLOCATE => {
            let fields = fields.need(152)?;
            let path = fields.slice(24, 128)?;
            let len = path
                .iter()
                .position(|&byte| byte == 0)
                .unwrap_or(path.len());
            Ok(ZeroCopy::Allocate {
                map_bytes: fields.u64(16),
                path: path.slice(..len),
            })
        }
        id::ZERO_COPY_FREE => Ok(ZeroCopy::Free {
            token: fields.need(32)?.u64(24),
        }),
        _ => Ok(ZeroCopy::Execute {
            token: fields.need(24)?.u64(16),
        }),
    }
}
