//! Decoding of evs messages.

use bytes::Bytes;

use super::{
    Configuration, ConfigurationKind, Event, Group, LIST_SLOTS, MEMBERS_MAX, Reply, Request,
    configuration, id, membership,
};
use crate::message::{Incoming, MessageError, fields::Fields};

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let request = match fields.id {
        id::JOIN => {
            let fields = fields.need(32)?;
            Request::Join {
                groups: groups_in(fields, 32, fields.u64(24))?,
            }
        }
        id::LEAVE => {
            let fields = fields.need(32)?;
            Request::Leave {
                groups: groups_in(fields, 32, fields.u64(24))?,
            }
        }
        id::MULTICAST_JOINED => {
            let fields = fields.need(40)?;
            Request::MulticastJoined {
                guarantee: fields.u32(24),
                message: fields.slice(40, count(fields.u64(32)))?,
            }
        }
        id::MULTICAST_GROUPS => {
            let fields = fields.need(48)?;
            let groups = groups_in(fields, 48, fields.u64(40))?;
            let message = fields.slice(48 + groups.len() * Group::BYTES, count(fields.u64(32)))?;
            Request::MulticastGroups {
                guarantee: fields.u32(24),
                groups,
                message,
            }
        }
        id::MEMBERSHIP_GET => Request::MembershipGet,
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Evs(request)))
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
        Request::MulticastJoined { .. } => Reply::MulticastJoined(error),
        Request::MulticastGroups { .. } => Reply::MulticastGroups(error),
        Request::MembershipGet => {
            let fields = fields.need(membership::BYTES)?;
            Reply::MembershipGet {
                local: fields.u32(membership::LOCAL),
                members: nodes_in(fields, membership::MEMBERS, fields.u64(membership::COUNT))?,
            }
        }
    })
}

/// Decodes an event. The caller has checked the size.
pub(in crate::message) fn decode_event(message: &Bytes) -> Result<Event, MessageError> {
    let fields = Fields::new(message);
    match fields.id {
        id::EVENT_DELIVER => {
            let fields = fields.need(40)?;
            let message = fields.slice(40, count(fields.u64(32)))?;
            Ok(Event::Deliver {
                nodeid: fields.u32(24),
                message,
            })
        }
        id::EVENT_CONFIGURATION => {
            configuration_in(fields.need(configuration::BYTES)?).map(Event::Configuration)
        }
        id => Err(MessageError::UnknownId { id }),
    }
}

/// Consecutive keys of groups.
fn groups_in(fields: Fields<'_>, offset: usize, entries: u64) -> Result<Vec<Group>, MessageError> {
    let bytes = fields.slice(offset, count(entries).saturating_mul(Group::BYTES))?;
    let key = |bytes: &[u8]| Some(Group(bytes.try_into().ok()?));
    Ok(bytes.chunks_exact(Group::BYTES).filter_map(key).collect())
}

/// A list of nodes in a field of 384 entries.
fn nodes_in(fields: Fields<'_>, offset: usize, entries: u64) -> Result<Vec<u32>, MessageError> {
    match u32::try_from(entries) {
        Ok(entries) if entries as usize <= LIST_SLOTS => fields.u32s(offset, entries),
        _ => {
            let value = u32::try_from(entries).unwrap_or(u32::MAX);
            Err(MessageError::Value {
                id: fields.id,
                field: "count of nodes",
                value,
            })
        }
    }
}

fn configuration_in(fields: Fields<'_>) -> Result<Configuration, MessageError> {
    let [members, left, joined] = [0, 1, 2].map(|list: usize| {
        nodes_in(
            fields,
            configuration::LISTS[list],
            fields.u64(configuration::COUNTS[list]),
        )
    });
    let joined = joined?;
    // If the list uses the last 4 entries, there is no room for the ring id: this daemon does not send it.
    let (kind, ring) = if joined.len() > MEMBERS_MAX {
        Default::default()
    } else {
        let kind = ConfigurationKind::from_number(fields.u32(configuration::KIND));
        (kind, fields.ring(configuration::RING))
    };
    Ok(Configuration {
        kind,
        ring,
        members: members?,
        left: left?,
        joined,
    })
}

/// A 64-bit length as `usize`. A length that does not fit becomes `usize::MAX`, which no message can have.
fn count(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
