//! Decoding of cmap messages.

use bytes::Bytes;

use super::{
    Change, Entry, Event, Found, GET_REPLY_BYTES, Key, Kind, NAME_FIELD_BYTES, NOTIFY_BYTES, Name, Reply,
    Request, SET_BYTES, Value, id, track,
};
use crate::message::{CsError, Incoming, MessageError, fields::Fields};

/// Decodes a request. The caller has checked the header and the size.
pub(in crate::message) fn decode(message: &Bytes) -> Result<Incoming, MessageError> {
    let fields = Fields::new(message);
    let request = match fields.id {
        id::SET => fields.set()?,
        id::DELETE => Request::Delete { key: fields.need(280)?.map_name(16) },
        id::GET => {
            let fields = fields.need(288)?;
            Request::Get { key: fields.map_name(16), room: fields.u64(280) }
        }
        id::ADJUST_INT => {
            let fields = fields.need(288)?;
            Request::AdjustInt { key: fields.map_name(16), step: fields.i32(280) }
        }
        id::ITER_INIT => Request::IterInit { prefix: fields.need(280)?.map_name(16) },
        id::ITER_NEXT => Request::IterNext { handle: fields.need(24)?.u64(16) },
        id::ITER_FINALIZE => Request::IterFinalize { handle: fields.need(24)?.u64(16) },
        id::TRACK_ADD => {
            let fields = fields.need(296)?;
            Request::TrackAdd {
                name: fields.map_name(16),
                track_type: fields.i32(280),
                instance: fields.u64(288),
            }
        }
        id::TRACK_DELETE => Request::TrackDelete { handle: fields.need(24)?.u64(16) },
        id::SET_CURRENT_MAP => Request::SetCurrentMap { map: fields.need(24)?.i32(16) },
        _ => return Ok(Incoming::Request(crate::message::Request::Unknown)),
    };
    Ok(Incoming::Request(crate::message::Request::Cmap(request)))
}

impl Reply {
    /// Decodes the reply to `request`. The caller has checked the size.
    pub(in crate::message) fn decode(request: &Request, message: &Bytes) -> Result<Self, MessageError> {
        let fields = Fields::new(message).need(24)?;
        let error = fields.error()?;
        let handle = || match error {
            CsError::Ok => Ok(Ok(fields.need(32)?.u64(24))),
            error => Ok(Err(error)),
        };
        Ok(match request {
            Request::Set { .. } => Self::Set(error),
            Request::Delete { .. } => Self::Delete(error),
            Request::Get { room, .. } => Self::Get(match error {
                CsError::Ok => Ok(fields.found(*room)?),
                error => Err(error),
            }),
            Request::AdjustInt { .. } => Self::AdjustInt(error),
            Request::IterInit { .. } => Self::IterInit(handle()?),
            Request::IterNext { .. } => Self::IterNext(match error {
                CsError::Ok => Ok(fields.entry()?),
                error => Err(error),
            }),
            Request::IterFinalize { .. } => Self::IterFinalize(error),
            Request::TrackAdd { .. } => Self::TrackAdd(handle()?),
            Request::TrackDelete { .. } => Self::TrackDelete(handle()?),
            Request::SetCurrentMap { .. } => Self::SetCurrentMap(error),
        })
    }
}

impl Event {
    /// Decodes an event. The caller has checked the size.
    pub(in crate::message) fn decode(message: &Bytes) -> Result<Self, MessageError> {
        let fields = Fields::new(message);
        match fields.id {
            id::EVENT_NOTIFY => fields.notification(),
            id => Err(MessageError::UnknownId { id }),
        }
    }
}

impl Fields<'_> {
    /// A `mar_name_t`. If its length exceeds the field, the name has the full length of the field, and is then too
    /// long for a key.
    fn map_name(self, offset: usize) -> Name {
        let bytes = usize::from(self.u16(offset)).min(NAME_FIELD_BYTES - 8);
        Name::new(self.bytes(offset + 8, bytes))
    }

    /// A `mar_name_t` that the server wrote. It must be a valid key.
    fn key(self, offset: usize) -> Result<Key, MessageError> {
        let invalid = |_| self.invalid("key", u32::from(self.u16(offset)));
        self.map_name(offset).key().map_err(invalid)
    }

    fn set(self) -> Result<Request, MessageError> {
        let fields = self.need(SET_BYTES)?;
        let bytes = usize::try_from(fields.u64(280)).unwrap_or(usize::MAX);
        let data = fields.slice(SET_BYTES, bytes)?;
        Ok(Request::Set { key: fields.map_name(16), value: Value::decode(fields.u8(288), &data) })
    }

    fn found(self, room: u64) -> Result<Found, MessageError> {
        let fields = self.need(GET_REPLY_BYTES)?;
        let (bytes, kind) = (fields.u64(24), fields.u8(32));
        if room == 0 {
            return Ok(Found::Size { kind: fields.kind(kind)?, bytes });
        }
        fields.value(kind, GET_REPLY_BYTES, bytes).map(Found::Value)
    }

    fn entry(self) -> Result<Entry, MessageError> {
        let fields = self.need(304)?;
        Ok(Entry { key: fields.key(24)?, bytes: fields.u64(288), kind: fields.kind(fields.u8(296))? })
    }

    fn notification(self) -> Result<Event, MessageError> {
        let fields = self.need(NOTIFY_BYTES)?;
        let (new_bytes, old_bytes) = (fields.u64(320), fields.u64(328));
        let new = || fields.value(fields.u8(304), NOTIFY_BYTES, new_bytes);
        let old = || {
            let offset = usize::try_from(new_bytes).unwrap_or(usize::MAX).saturating_add(NOTIFY_BYTES);
            fields.value(fields.u8(312), offset, old_bytes)
        };
        let change = match fields.i32(296) {
            track::ADD => Change::Added(new()?),
            track::MODIFY => Change::Modified { old: old()?, new: new()? },
            track::DELETE => Change::Deleted(old()?),
            _ => return Err(fields.invalid("event", fields.u32(296))),
        };
        Ok(Event { instance: fields.u64(24), key: fields.key(32)?, change })
    }

    fn value(self, kind: u8, offset: usize, bytes: u64) -> Result<Value, MessageError> {
        let data = self.slice(offset, usize::try_from(bytes).unwrap_or(usize::MAX))?;
        Value::decode_put(kind, &data).map_err(|_| self.invalid("type of values", u32::from(kind)))
    }

    fn kind(self, number: u8) -> Result<Kind, MessageError> {
        Kind::from_number(number).ok_or(self.invalid("type of values", u32::from(number)))
    }

    fn invalid(self, field: &'static str, value: u32) -> MessageError {
        MessageError::Value { id: self.id, field, value }
    }
}
