//! How values are held in layouts, and the fields that several services use.

use std::{convert::identity, marker::PhantomData, ops::Deref};

use bytes::Bytes;
use zerocopy::native_endian::{I32, U32, U64};
use zerocopy_derive::*;

use super::{
    ByteCount, CsError, MessageError, RingId, Sink,
    layout::{Layout, Padded, RequestHeader, ResponseHead, layouts, put_error},
    reader::{MessageReader, check_size},
};

/// A layout that holds a value of type `V`.
///
/// For a value of variable size, it holds only the length. The content is in the message's tail.
pub(crate) trait Field<V>: Layout + Sized {
    /// Stores the value in a field that is all zeros.
    fn store(&mut self, value: &V);

    /// Checks and returns the value. Its part of the tail, if any, is next in `reader`.
    fn load(&self, reader: &mut MessageReader) -> Result<V, MessageError>;

    /// Writes the value's part of the tail.
    fn put_tail(&self, _value: &V, _sink: &mut impl Sink) {}

    /// The field with this value.
    fn of(value: &V) -> Self {
        let mut field = Self::new_zeroed();
        field.store(value);
        field
    }
}

/// A [`Field`] that is the whole body of a reply or event.
pub(super) trait ResponseBody<V>: Field<V> {
    /// Writes the whole message.
    fn put(id: i32, value: &V, sink: &mut impl Sink) {
        let body = Self::of(value);
        let mut tail = ByteCount(0);
        body.put_tail(value, &mut tail);
        let head = ResponseHead::new(id, body, tail.0);
        head.put(sink);
        head.body.put_tail(value, sink);
    }

    /// An error has a body of zeros, because some libraries copy the fields in any case.
    fn put_result(id: i32, result: &Result<V, CsError>, sink: &mut impl Sink) {
        match result {
            Ok(value) => Self::put(id, value, sink),
            Err(error) => put_error(id, *error, Self::new_zeroed(), sink),
        }
    }

    /// Reads the body and the tail.
    fn take(reader: &mut MessageReader) -> Result<V, MessageError> {
        reader.take::<Self>()?.load(reader)
    }

    /// Reads them only if the header reports success.
    fn take_result(reader: &mut MessageReader) -> Result<Result<V, CsError>, MessageError> {
        match reader.error()? {
            CsError::Ok => Self::take(reader).map(Ok),
            error => Ok(Err(error)),
        }
    }
}

impl<V, F: Field<V>> ResponseBody<V> for F {}

/// Implements [`Field`] for a layout and a struct whose fields have the same names and no tail.
macro_rules! struct_field {
    ($value:ident { $($field:ident),* $(,)? } as $layout:ty) => {
        impl Field<$value> for $layout {
            fn store(&mut self, value: &$value) {
                $(self.$field.store(&value.$field);)*
            }

            fn load(&self, reader: &mut MessageReader) -> Result<$value, MessageError> {
                Ok($value { $($field: self.$field.load(reader)?),* })
            }
        }
    };
}
pub(super) use struct_field;

/// Implements [`Field`] for an integer and a value, from a conversion in each direction.
///
/// After `else` comes the field's name in the error, for a conversion that returns an `Option`.
macro_rules! number_field {
    ($value:ty as $layout:ty, $to_number:expr, $from_number:expr $(, else $name:literal)?) => {
        impl Field<$value> for $layout {
            fn store(&mut self, value: &$value) {
                let to_number: fn($value) -> _ = $to_number;
                self.set(to_number(*value));
            }

            fn load(&self, _reader: &mut MessageReader) -> Result<$value, MessageError> {
                let from_number = $from_number;
                let value = from_number(self.get());
                $(let value = value.ok_or(_reader.invalid($name, self.get()))?;)?
                Ok(value)
            }
        }
    };
}
pub(super) use number_field;

number_field!(i32 as I32, identity, identity);
number_field!(u32 as U32, identity, identity);
number_field!(u64 as U64, identity, identity);
number_field!(bool as U32, u32::from, |number| number != 0);
// Lengths. `usize` has 64 bits, and the transports refuse a message long before 32 bits overflow.
number_field!(usize as U32, |len| len as u32, |len| len as usize);
number_field!(usize as U64, |len| len as u64, |len| len as usize);

impl Field<u8> for u8 {
    fn store(&mut self, value: &u8) {
        *self = *value;
    }

    fn load(&self, _: &mut MessageReader) -> Result<u8, MessageError> {
        Ok(*self)
    }
}

impl<V, F: Field<V>, const PADDING: usize> Field<V> for Padded<F, PADDING> {
    fn store(&mut self, value: &V) {
        self.value.store(value);
    }

    fn load(&self, reader: &mut MessageReader) -> Result<V, MessageError> {
        self.value.load(reader)
    }

    fn put_tail(&self, value: &V, sink: &mut impl Sink) {
        self.value.put_tail(value, sink);
    }
}

layouts! {
    /// `mar_cpg_ring_id_t`, and the same structure of the other services.
    pub(super) struct RingField: 16 {
        nodeid: Padded<U32>,
        seq: U64,
    }

    /// The requests of cpg and cmap that name an iteration or a tracker.
    pub(super) struct HandleRequest: 24 with RequestHeader {
        handle: U64,
    }
}

/// The body of a reply with a handle.
pub(super) type HandleReply = U64;
/// The body of a reply with one 32-bit number.
pub(super) type NumberReply = Padded<U32>;

struct_field!(RingId { nodeid, seq } as RingField);

/// The length of a payload in the tail, as an `N`. One of more than `MAX` bytes is not accepted.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct PayloadLength<N, const MAX: usize = { usize::MAX }> {
    pub(crate) bytes: N,
}

impl<N: Field<usize>, const MAX: usize> Field<Bytes> for PayloadLength<N, MAX> {
    fn store(&mut self, payload: &Bytes) {
        self.bytes.store(&payload.len());
    }

    fn load(&self, reader: &mut MessageReader) -> Result<Bytes, MessageError> {
        let bytes = self.bytes.load(reader)?;
        let payload = reader.payload(bytes)?;
        check_size(bytes, MAX)?;
        Ok(payload)
    }

    fn put_tail(&self, payload: &Bytes, sink: &mut impl Sink) {
        sink.put(payload);
    }
}

/// The length of a list of `E` in the tail, as an `N`. Only the first `SENT_MAX` entries are sent.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct ListLength<N, E, const SENT_MAX: usize = { usize::MAX }> {
    pub(super) entries: N,
    entry: PhantomData<E>,
}

impl<N, E, T, V, const SENT_MAX: usize> Field<V> for ListLength<N, E, SENT_MAX>
where
    N: Field<usize>,
    E: Field<T>,
    V: Deref<Target = [T]> + FromIterator<T>,
{
    fn store(&mut self, list: &V) {
        self.entries.store(&list.len().min(SENT_MAX));
    }

    fn load(&self, reader: &mut MessageReader) -> Result<V, MessageError> {
        let count = self.entries.load(reader)?;
        let entries = reader.take_array::<E>(count)?;
        entries.iter().map(|entry| entry.load(reader)).collect()
    }

    fn put_tail(&self, list: &V, sink: &mut impl Sink) {
        for entry in list.iter().take(SENT_MAX) {
            sink.put(E::of(entry).as_bytes());
        }
    }
}

/// The length of a list of node ids.
pub(super) type NodeCount = ListLength<U32, U32>;

/// The last field of a C structure whose tail starts in the 4 bytes of padding at its end.
///
/// corosync still sends `sizeof` the structure plus the tail, so the padding follows the tail. Such
/// a layout is 4 bytes shorter than the C structure.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct PaddedAfterTail<F>(pub(super) F);

impl<V, F: Field<V>> Field<V> for PaddedAfterTail<F> {
    fn store(&mut self, value: &V) {
        self.0.store(value);
    }

    fn load(&self, reader: &mut MessageReader) -> Result<V, MessageError> {
        self.0.load(reader)
    }

    fn put_tail(&self, value: &V, sink: &mut impl Sink) {
        self.0.put_tail(value, sink);
        sink.put(&[0; 4]);
    }
}

/// `char[N]`: a text that ends at the first zero, or with the field.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Chars<const N: usize>(pub(crate) [u8; N]);

impl<const N: usize> Chars<N> {
    /// Copies as much of `text` as fits to the start of the field.
    pub(crate) fn fill(&mut self, text: &[u8]) {
        let text = first(text, N);
        self.0[..text.len()].copy_from_slice(text);
    }

    pub(crate) fn text(&self) -> &[u8] {
        self.0.split(|&byte| byte == 0).next().unwrap_or_default()
    }
}

/// At most the first `max` entries.
pub(super) fn first<T>(list: &[T], max: usize) -> &[T] {
    list.get(..max).unwrap_or(list)
}
