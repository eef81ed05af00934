//! The byte layouts of cmap messages.

use zerocopy::native_endian::{I32, U16, U64};

use super::{
    Change, Entry, Event, Found, Key, Kind, Name, Reply, Request, Value, ValueError, track,
};
use crate::message::{
    CsError, Encode, MessageError, Sink,
    fields::{Chars, Field, HandleReply, HandleRequest, ResponseBody, first, struct_field},
    layout::{Padded, RequestHeader, ResponseHeader, layouts, put_status},
    reader::MessageReader,
    table::messages,
};

messages! {
    Request with RequestHeader:
    Set { key, value } as SetRequest = 0;
    Delete { key } as DeleteRequest = 1;
    Get { key, room } as GetRequest = 2;
    AdjustInt { key, step } as AdjustRequest = 3;
    IterInit { prefix } as IterInitRequest = 4;
    IterNext { handle } as HandleRequest = 5;
    IterFinalize { handle } as HandleRequest = 6;
    TrackAdd { name, track_type, instance } as TrackAddRequest = 7;
    TrackDelete { handle } as HandleRequest = 8;
    SetCurrentMap { map } as SetMapRequest = 9;
}

/// The id of the only event.
const NOTIFY: i32 = 9;

layouts! {
    /// `req_lib_cmap_set`
    struct SetRequest: 296 with RequestHeader {
        key: NameField,
        value: ValueField,
    }

    /// `req_lib_cmap_delete`
    struct DeleteRequest: 280 with RequestHeader {
        key: NameField,
    }

    /// `req_lib_cmap_get`
    struct GetRequest: 288 with RequestHeader {
        key: NameField,
        room: U64,
    }

    /// `req_lib_cmap_adjust_int`
    struct AdjustRequest: 288 with RequestHeader {
        key: NameField,
        step: Padded<I32>,
    }

    /// `req_lib_cmap_iter_init`
    struct IterInitRequest: 280 with RequestHeader {
        prefix: NameField,
    }

    /// `req_lib_cmap_track_add`
    struct TrackAddRequest: 296 with RequestHeader {
        name: NameField,
        track_type: Padded<I32>,
        instance: U64,
    }

    /// `req_lib_cmap_set_current_map`
    struct SetMapRequest: 24 with RequestHeader {
        map: Padded<I32>,
    }

    /// `res_lib_cmap_iter_next`
    struct EntryReply: 304 with ResponseHeader {
        key: NameField,
        bytes: U64,
        kind: KindField,
    }

    /// `res_lib_cmap_notify_callback`. The tail has the new value, then the old one.
    struct NotifyEvent: 336 with ResponseHeader {
        instance: U64,
        key: NameField,
        change: Padded<I32>,
        new_kind: KindField,
        old_kind: KindField,
        new_bytes: U64,
        old_bytes: U64,
    }

    /// Describes a value in the tail. It is also the body of `res_lib_cmap_get`.
    struct ValueField: 16 {
        bytes: U64,
        kind: KindField,
    }

    /// `mar_name_t`
    struct NameField: 264 {
        length: Padded<U16, 6>,
        bytes: Chars<{ Name::BYTES_MAX }>,
    }
}

type KindField = Padded<u8, 7>;

impl Encode for Reply {
    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Set(error) => put_status(0, *error, sink),
            Self::Delete(error) => put_status(1, *error, sink),
            Self::Get(found) => ValueField::put_result(2, found, sink),
            Self::AdjustInt(error) => put_status(3, *error, sink),
            Self::IterInit(handle) => HandleReply::put_result(4, handle, sink),
            Self::IterNext(entry) => EntryReply::put_result(5, entry, sink),
            Self::IterFinalize(error) => put_status(6, *error, sink),
            Self::TrackAdd(handle) => HandleReply::put_result(7, handle, sink),
            Self::TrackDelete(instance) => HandleReply::put_result(8, instance, sink),
            Self::SetCurrentMap(error) => put_status(10, *error, sink),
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
        Request::Set { .. } => Reply::Set(error),
        Request::Delete { .. } => Reply::Delete(error),
        // The reply states the value's length, but the value does not follow.
        Request::Get { room: 0, .. } if error == CsError::Ok => {
            let body: &ValueField = reader.take()?;
            Reply::Get(Ok(Found::Size {
                kind: body.kind.load(reader)?,
                bytes: body.bytes.get(),
            }))
        }
        Request::Get { .. } => Reply::Get(ValueField::take_result(reader)?),
        Request::AdjustInt { .. } => Reply::AdjustInt(error),
        Request::IterInit { .. } => Reply::IterInit(HandleReply::take_result(reader)?),
        Request::IterNext { .. } => Reply::IterNext(EntryReply::take_result(reader)?),
        Request::IterFinalize { .. } => Reply::IterFinalize(error),
        Request::TrackAdd { .. } => Reply::TrackAdd(HandleReply::take_result(reader)?),
        Request::TrackDelete { .. } => Reply::TrackDelete(HandleReply::take_result(reader)?),
        Request::SetCurrentMap { .. } => Reply::SetCurrentMap(error),
    })
}

impl Encode for Event {
    fn encode(&self, sink: &mut impl Sink) {
        NotifyEvent::put(NOTIFY, self, sink);
    }
}

impl Event {
    pub(crate) fn decode(reader: &mut MessageReader) -> Result<Self, MessageError> {
        match reader.id {
            NOTIFY => NotifyEvent::take(reader),
            id => Err(MessageError::UnknownId { id }),
        }
    }
}

impl Field<Event> for NotifyEvent {
    fn store(&mut self, event: &Event) {
        self.instance.set(event.instance);
        self.key.store(&event.key);
        self.change.store(&event.change.bit());
        if let Some(new) = event.change.new_value() {
            self.new_kind.store(&new.kind());
            self.new_bytes.store(&new.bytes());
        }
        if let Some(old) = event.change.old_value() {
            self.old_kind.store(&old.kind());
            self.old_bytes.store(&old.bytes());
        }
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Event, MessageError> {
        let change = match self.change.value.get() {
            track::ADD => Change::Added(take_value(&self.new_kind, self.new_bytes, reader)?),
            track::MODIFY => Change::Modified {
                new: take_value(&self.new_kind, self.new_bytes, reader)?,
                old: take_value(&self.old_kind, self.old_bytes, reader)?,
            },
            track::DELETE => {
                let _new = reader.bytes(self.new_bytes.get() as usize)?;
                Change::Deleted(take_value(&self.old_kind, self.old_bytes, reader)?)
            }
            other => return Err(reader.invalid("event", other as u32)),
        };
        Ok(Event {
            instance: self.instance.get(),
            key: self.key.load(reader)?,
            change,
        })
    }

    fn put_tail(&self, event: &Event, sink: &mut impl Sink) {
        let values = [event.change.new_value(), event.change.old_value()];
        for value in values.into_iter().flatten() {
            value.put(sink);
        }
    }
}

/// A value from a client. An invalid one is sent with type 0, which is invalid too.
impl Field<Result<Value, ValueError>> for ValueField {
    fn store(&mut self, value: &Result<Value, ValueError>) {
        if let Ok(value) = value {
            self.bytes.store(&value.bytes());
            self.kind.store(&value.kind());
        }
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Result<Value, ValueError>, MessageError> {
        let data = reader.bytes(self.bytes.get() as usize)?;
        Ok(Value::decode(self.kind.value, data))
    }

    fn put_tail(&self, value: &Result<Value, ValueError>, sink: &mut impl Sink) {
        if let Ok(value) = value {
            value.put(sink);
        }
    }
}

impl Field<Found> for ValueField {
    fn store(&mut self, found: &Found) {
        match found {
            Found::Size { kind, bytes } => {
                self.bytes.store(bytes);
                self.kind.store(kind);
            }
            Found::Value(value) => {
                self.bytes.store(&value.bytes());
                self.kind.store(&value.kind());
            }
        }
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Found, MessageError> {
        take_value(&self.kind, self.bytes, reader).map(Found::Value)
    }

    fn put_tail(&self, found: &Found, sink: &mut impl Sink) {
        if let Found::Value(value) = found {
            value.put(sink);
        }
    }
}

/// A value from the server, which must be valid.
fn take_value(
    kind: &KindField,
    bytes: U64,
    reader: &mut MessageReader,
) -> Result<Value, MessageError> {
    let data = reader.bytes(bytes.get() as usize)?;
    Value::decode_put(kind.value, data)
        .map_err(|_| reader.invalid("type of values", kind.value.into()))
}

struct_field!(Entry { key, bytes, kind } as EntryReply);

impl Field<Kind> for u8 {
    fn store(&mut self, kind: &Kind) {
        *self = *kind as u8;
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Kind, MessageError> {
        Kind::from_number(*self).ok_or(reader.invalid("type of values", u32::from(*self)))
    }
}

impl Field<Name> for NameField {
    fn store(&mut self, name: &Name) {
        self.length.value.set(name.as_bytes().len() as u16);
        self.bytes.fill(name.as_bytes());
    }

    fn load(&self, _: &mut MessageReader) -> Result<Name, MessageError> {
        // If the length exceeds the field, the name fills the field, and is too long for a key.
        Ok(Name::new(first(&self.bytes.0, self.length.value.into())))
    }
}

/// A name from the server, which must be a valid key.
impl Field<Key> for NameField {
    fn store(&mut self, key: &Key) {
        self.length.value.set(key.as_str().len() as u16);
        self.bytes.fill(key.as_str().as_bytes());
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Key, MessageError> {
        let name: Name = self.load(reader)?;
        name.key()
            .map_err(|_| reader.invalid("key", self.length.value.into()))
    }
}
