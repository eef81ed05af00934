//! Encoding of cmap messages.

use super::{
    Entry, Event, Found, GET_REPLY_BYTES, NAME_FIELD_BYTES, NOTIFY_BYTES, Name, Reply, Request,
    SET_BYTES, Value, id,
};
use crate::message::{CsError, Encode, RESPONSE_HEADER_BYTES, Sink, bare, layout::Fixed};

impl Encode for Request {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Set { value, .. } => SET_BYTES + value.as_ref().map_or(0, Value::bytes),
            Self::Delete { .. } | Self::IterInit { .. } => 16 + NAME_FIELD_BYTES,
            Self::Get { .. } | Self::AdjustInt { .. } => 16 + NAME_FIELD_BYTES + 8,
            Self::TrackAdd { .. } => 16 + NAME_FIELD_BYTES + 16,
            Self::IterNext { .. }
            | Self::IterFinalize { .. }
            | Self::TrackDelete { .. }
            | Self::SetCurrentMap { .. } => 24,
        }
    }

    /// An invalid value is encoded with type 0 and no bytes, which is invalid too.
    fn encode(&self, sink: &mut impl Sink) {
        let bytes = self.encoded_bytes();
        let handle = |id, handle| Fixed::<24>::request(id, bytes).u64(16, handle);
        match self {
            Self::Set { key, value } => {
                let kind = value.as_ref().map_or(0, |value| value.kind() as u8);
                Fixed::<SET_BYTES>::request(id::SET, bytes)
                    .map_name(16, key.as_bytes())
                    .u64(280, (bytes - SET_BYTES) as u64)
                    .bytes(288, &[kind])
                    .put(sink);
                if let Ok(value) = value {
                    value.put(sink);
                }
            }
            Self::Delete { key } => {
                Fixed::<280>::request(id::DELETE, bytes)
                    .map_name(16, key.as_bytes())
                    .put(sink);
            }
            Self::Get { key, room } => {
                Fixed::<288>::request(id::GET, bytes)
                    .map_name(16, key.as_bytes())
                    .u64(280, *room)
                    .put(sink);
            }
            Self::AdjustInt { key, step } => {
                Fixed::<288>::request(id::ADJUST_INT, bytes)
                    .map_name(16, key.as_bytes())
                    .i32(280, *step)
                    .put(sink);
            }
            Self::IterInit { prefix } => {
                Fixed::<280>::request(id::ITER_INIT, bytes)
                    .map_name(16, prefix.as_bytes())
                    .put(sink);
            }
            Self::IterNext { handle: number } => handle(id::ITER_NEXT, *number).put(sink),
            Self::IterFinalize { handle: number } => handle(id::ITER_FINALIZE, *number).put(sink),
            Self::TrackAdd {
                name,
                track_type,
                instance,
            } => Fixed::<296>::request(id::TRACK_ADD, bytes)
                .map_name(16, name.as_bytes())
                .i32(280, *track_type)
                .u64(288, *instance)
                .put(sink),
            Self::TrackDelete { handle: number } => handle(id::TRACK_DELETE, *number).put(sink),
            Self::SetCurrentMap { map } => {
                Fixed::<24>::request(id::SET_CURRENT_MAP, bytes)
                    .i32(16, *map)
                    .put(sink);
            }
        }
    }
}

impl Encode for Reply {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Set(_)
            | Self::Delete(_)
            | Self::AdjustInt(_)
            | Self::IterFinalize(_)
            | Self::SetCurrentMap(_) => RESPONSE_HEADER_BYTES,
            Self::Get(Ok(Found::Value(value))) => GET_REPLY_BYTES + value.bytes(),
            Self::Get(_) => GET_REPLY_BYTES,
            Self::IterInit(_) | Self::TrackAdd(_) | Self::TrackDelete(_) => 32,
            Self::IterNext(_) => 304,
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        let handle = |id, result: &Result<u64, CsError>| {
            let (error, handle) =
                result.map_or_else(|error| (error, 0), |handle| (CsError::Ok, handle));
            Fixed::<32>::response(id, 32, error).u64(24, handle)
        };
        match self {
            Self::Set(error) => bare(id::SET, *error).put(sink),
            Self::Delete(error) => bare(id::DELETE, *error).put(sink),
            Self::Get(result) => put_found(self.encoded_bytes(), result, sink),
            Self::AdjustInt(error) => bare(id::ADJUST_INT, *error).put(sink),
            Self::IterInit(result) => handle(id::ITER_INIT, result).put(sink),
            Self::IterNext(result) => put_entry(result, sink),
            Self::IterFinalize(error) => bare(id::ITER_FINALIZE, *error).put(sink),
            Self::TrackAdd(result) => handle(id::TRACK_ADD, result).put(sink),
            Self::TrackDelete(result) => handle(id::TRACK_DELETE, result).put(sink),
            Self::SetCurrentMap(error) => bare(id::REPLY_SET_CURRENT_MAP, *error).put(sink),
        }
    }
}

fn put_found(bytes: usize, result: &Result<Found, CsError>, sink: &mut impl Sink) {
    let fixed = |error| Fixed::<GET_REPLY_BYTES>::response(id::GET, bytes, error);
    match result {
        Ok(Found::Size { kind, bytes }) => {
            fixed(CsError::Ok)
                .u64(24, *bytes)
                .bytes(32, &[*kind as u8])
                .put(sink);
        }
        Ok(Found::Value(value)) => {
            fixed(CsError::Ok)
                .u64(24, value.bytes() as u64)
                .bytes(32, &[value.kind() as u8])
                .put(sink);
            value.put(sink);
        }
        Err(error) => fixed(*error).put(sink),
    }
}

fn put_entry(result: &Result<Entry, CsError>, sink: &mut impl Sink) {
    let fixed = |error| Fixed::<304>::response(id::ITER_NEXT, 304, error);
    match result {
        Ok(Entry { key, kind, bytes }) => fixed(CsError::Ok)
            .map_name(24, Name::from(key).as_bytes())
            .u64(288, *bytes)
            .bytes(296, &[*kind as u8])
            .put(sink),
        Err(error) => fixed(*error).put(sink),
    }
}

impl Encode for Event {
    fn encoded_bytes(&self) -> usize {
        let bytes = |value: Option<&Value>| value.map_or(0, Value::bytes);
        NOTIFY_BYTES + bytes(self.change.new_value()) + bytes(self.change.old_value())
    }

    fn encode(&self, sink: &mut impl Sink) {
        let Self {
            instance,
            key,
            change,
        } = self;
        let kind = |value: Option<&Value>| value.map_or(0, |value| value.kind() as u8);
        let bytes = |value: Option<&Value>| value.map_or(0, Value::bytes) as u64;
        Fixed::<NOTIFY_BYTES>::response(id::EVENT_NOTIFY, self.encoded_bytes(), CsError::Ok)
            .u64(24, *instance)
            .map_name(32, Name::from(key).as_bytes())
            .i32(296, change.bit())
            .bytes(304, &[kind(change.new_value())])
            .bytes(312, &[kind(change.old_value())])
            .u64(320, bytes(change.new_value()))
            .u64(328, bytes(change.old_value()))
            .put(sink);
        for value in [change.new_value(), change.old_value()]
            .into_iter()
            .flatten()
        {
            value.put(sink);
        }
    }
}
