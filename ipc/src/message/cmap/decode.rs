//! Decoding of cmap messages.

use bytes::Bytes;

use super::{
    Change, Entry, Event, Found, GET_REPLY_BYTES, Key, Kind, NAME_FIELD_BYTES, NOTIFY_BYTES, Name,
    Reply, Request, SET_BYTES, Value, id, track,
};
use crate::message::{CsError, Incoming, MessageError, fields::Fields};

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let request = match fields.id {
        id::SET => set_in(fields)?,
        id::DELETE => Request::Delete {
            key: map_name_in(fields.need(280)?, 16),
        },
        id::GET => {
            let fields = fields.need(288)?;
            Request::Get {
                key: map_name_in(fields, 16),
                room: fields.u64(280),
            }
        }
        id::ADJUST_INT => {
            let fields = fields.need(288)?;
            Request::AdjustInt {
                key: map_name_in(fields, 16),
                step: fields.i32(280),
            }
        }
        id::ITER_INIT => Request::IterInit {
            prefix: map_name_in(fields.need(280)?, 16),
        },
        id::ITER_NEXT => Request::IterNext {
            handle: fields.need(24)?.u64(16),
        },
        id::ITER_FINALIZE => Request::IterFinalize {
            handle: fields.need(24)?.u64(16),
        },
        id::TRACK_ADD => {
            let fields = fields.need(296)?;
            Request::TrackAdd {
                name: map_name_in(fields, 16),
                track_type: fields.i32(280),
                instance: fields.u64(288),
            }
        }
        id::TRACK_DELETE => Request::TrackDelete {
            handle: fields.need(24)?.u64(16),
        },
        id::SET_CURRENT_MAP => Request::SetCurrentMap {
            map: fields.need(24)?.i32(16),
        },
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Cmap(request)))
}

/// Decodes the reply to `request`. The caller has checked the size.
pub(in crate::message) fn decode_reply(
    request: &Request,
    message: &Bytes,
) -> Result<Reply, MessageError> {
    let fields = Fields::new(message).need(24)?;
    let error = fields.error()?;
    let handle = || match error {
        CsError::Ok => Ok(Ok(fields.need(32)?.u64(24))),
        error => Ok(Err(error)),
    };
    Ok(match request {
        Request::Set { .. } => Reply::Set(error),
        Request::Delete { .. } => Reply::Delete(error),
        Request::Get { room, .. } => Reply::Get(match error {
            CsError::Ok => Ok(found_in(fields, *room)?),
            error => Err(error),
        }),
        Request::AdjustInt { .. } => Reply::AdjustInt(error),
        Request::IterInit { .. } => Reply::IterInit(handle()?),
        Request::IterNext { .. } => Reply::IterNext(match error {
            CsError::Ok => Ok(entry_in(fields)?),
            error => Err(error),
        }),
        Request::IterFinalize { .. } => Reply::IterFinalize(error),
        Request::TrackAdd { .. } => Reply::TrackAdd(handle()?),
        Request::TrackDelete { .. } => Reply::TrackDelete(handle()?),
        Request::SetCurrentMap { .. } => Reply::SetCurrentMap(error),
    })
}

/// Decodes an event. The caller has checked the size.
pub(in crate::message) fn decode_event(message: &Bytes) -> Result<Event, MessageError> {
    let fields = Fields::new(message);
    match fields.id {
        id::EVENT_NOTIFY => notification_in(fields),
        id => Err(MessageError::UnknownId { id }),
    }
}

/// A `mar_name_t`. If its length exceeds the field, the name has the full length of the field, and is then too
/// long for a key.
fn map_name_in(fields: Fields<'_>, offset: usize) -> Name {
    let bytes = usize::from(fields.u16(offset)).min(NAME_FIELD_BYTES - 8);
    Name::new(fields.bytes(offset + 8, bytes))
}

/// A `mar_name_t` that the server wrote. It must be a valid key.
fn key_in(fields: Fields<'_>, offset: usize) -> Result<Key, MessageError> {
    let invalid = |_| invalid_in(fields, "key", u32::from(fields.u16(offset)));
    map_name_in(fields, offset).key().map_err(invalid)
}

fn set_in(fields: Fields<'_>) -> Result<Request, MessageError> {
    let fields = fields.need(SET_BYTES)?;
    let bytes = usize::try_from(fields.u64(280)).unwrap_or(usize::MAX);
    let data = fields.slice(SET_BYTES, bytes)?;
    Ok(Request::Set {
        key: map_name_in(fields, 16),
        value: Value::decode(fields.u8(288), &data),
    })
}

fn found_in(fields: Fields<'_>, room: u64) -> Result<Found, MessageError> {
    let fields = fields.need(GET_REPLY_BYTES)?;
    let (bytes, kind) = (fields.u64(24), fields.u8(32));
    if room == 0 {
        return Ok(Found::Size {
            kind: kind_in(fields, kind)?,
            bytes,
        });
    }
    value_in(fields, kind, GET_REPLY_BYTES, bytes).map(Found::Value)
}

fn entry_in(fields: Fields<'_>) -> Result<Entry, MessageError> {
    let fields = fields.need(304)?;
    Ok(Entry {
        key: key_in(fields, 24)?,
        bytes: fields.u64(288),
        kind: kind_in(fields, fields.u8(296))?,
    })
}

fn notification_in(fields: Fields<'_>) -> Result<Event, MessageError> {
    let fields = fields.need(NOTIFY_BYTES)?;
    let (new_bytes, old_bytes) = (fields.u64(320), fields.u64(328));
    let new = || value_in(fields, fields.u8(304), NOTIFY_BYTES, new_bytes);
    let old = || {
        let offset = usize::try_from(new_bytes)
            .unwrap_or(usize::MAX)
            .saturating_add(NOTIFY_BYTES);
        value_in(fields, fields.u8(312), offset, old_bytes)
    };
    let change = match fields.i32(296) {
        track::ADD => Change::Added(new()?),
        track::MODIFY => Change::Modified {
            old: old()?,
            new: new()?,
        },
        track::DELETE => Change::Deleted(old()?),
        _ => return Err(invalid_in(fields, "event", fields.u32(296))),
    };
    Ok(Event {
        instance: fields.u64(24),
        key: key_in(fields, 32)?,
        change,
    })
}

fn value_in(
    fields: Fields<'_>,
    kind: u8,
    offset: usize,
    bytes: u64,
) -> Result<Value, MessageError> {
    let data = fields.slice(offset, usize::try_from(bytes).unwrap_or(usize::MAX))?;
    Value::decode_put(kind, &data)
        .map_err(|_| invalid_in(fields, "type of values", u32::from(kind)))
}

fn kind_in(fields: Fields<'_>, number: u8) -> Result<Kind, MessageError> {
    Kind::from_number(number).ok_or(invalid_in(fields, "type of values", u32::from(number)))
}

fn invalid_in(fields: Fields<'_>, field: &'static str, value: u32) -> MessageError {
    MessageError::Value {
        id: fields.id,
        field,
        value,
    }
}
