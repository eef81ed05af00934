//! The C structures of libqb and corosync: how they are declared, and the headers that all
//! messages start with.
//!
//! A message is a header, a *body* of fixed size, and a *tail* of payloads and lists whose lengths
//! are in the body. Integers are in the host's byte order. Padding is written as zeros and ignored
//! when read.

use zerocopy::{
    FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned,
    native_endian::{I32, U32},
};
use zerocopy_derive::*;

use super::{CsError, Sink};

/// A structure for which any bytes, at any address, are a valid value.
pub(crate) trait Layout:
    FromBytes + IntoBytes + Immutable + KnownLayout + Unaligned + 'static
{
}

impl<T: FromBytes + IntoBytes + Immutable + KnownLayout + Unaligned + 'static> Layout for T {}

/// Declares `repr(C)` structures that are a [`Layout`], and checks their sizes at compile time.
///
/// The number is the size in bytes. `168 with RequestHeader` declares a body that has 168 bytes
/// together with that header, which is how C's `sizeof` counts it.
macro_rules! layouts {
    ($(
        $(#[$doc:meta])*
        $vis:vis struct $name:ident: $bytes:literal $(with $header:ty)? {
            $($(#[$field_doc:meta])* $field:ident: $type:ty,)*
        }
    )*) => {$(
        $(#[$doc])*
        #[derive(zerocopy_derive::FromBytes, zerocopy_derive::IntoBytes)]
        #[derive(zerocopy_derive::Immutable, zerocopy_derive::KnownLayout)]
        #[derive(zerocopy_derive::Unaligned)]
        #[repr(C)]
        $vis struct $name {
            $($(#[$field_doc])* $vis $field: $type,)*
        }

        const _: () = assert!(size_of::<$name>() $(+ size_of::<$header>())? == $bytes);
    )*};
}
pub(crate) use layouts;

layouts! {
    /// `qb_ipc_request_header`
    pub(crate) struct RequestHeader: 16 {
        id: Padded<I32>,
        /// Of the whole message, in bytes.
        size: Padded<I32>,
    }

    /// `qb_ipc_response_header`, for replies and events.
    pub(crate) struct ResponseHeader: 24 {
        common: RequestHeader,
        error: I32,
        /// Padding in libqb. An evs configuration change has its kind here.
        spare: U32,
    }
}

/// A field, and the padding after it. corosync aligns most fields to 8 bytes.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Padded<F, const PADDING: usize = 4> {
    pub(crate) value: F,
    padding: [u8; PADDING],
}

/// A header and a body. They are written together, because each write to a ring has a fixed cost.
#[derive(FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Head<H, B> {
    pub(crate) header: H,
    pub(crate) body: B,
}

/// The header of a request or of a response.
pub(crate) trait Header: Layout + Sized {
    /// The header of a message of `bytes` bytes in all. A response reports success.
    fn new(id: i32, bytes: usize) -> Self;
}

impl Header for RequestHeader {
    fn new(id: i32, bytes: usize) -> Self {
        let mut header = Self::new_zeroed();
        header.id.value.set(id);
        // The transports refuse a message long before its size overflows.
        header.size.value.set(bytes as i32);
        header
    }
}

impl Header for ResponseHeader {
    fn new(id: i32, bytes: usize) -> Self {
        Self {
            common: RequestHeader::new(id, bytes),
            error: I32::new(CsError::Ok as i32),
            spare: U32::ZERO,
        }
    }
}

impl<H: Header, B: Layout> Head<H, B> {
    /// The start of a message whose tail has `tail_bytes` bytes.
    pub(crate) fn new(id: i32, body: B, tail_bytes: usize) -> Self {
        let header = H::new(id, size_of::<Self>().saturating_add(tail_bytes));
        Self { header, body }
    }

    pub(crate) fn put(&self, sink: &mut impl Sink) {
        sink.put(self.as_bytes());
    }
}

pub(crate) type RequestHead<B> = Head<RequestHeader, B>;
pub(crate) type ResponseHead<B> = Head<ResponseHeader, B>;

/// Writes a reply with this error code and no tail.
pub(super) fn put_error(id: i32, error: CsError, body: impl Layout, sink: &mut impl Sink) {
    let mut head = ResponseHead::new(id, body, 0);
    head.header.error.set(error as i32);
    head.put(sink);
}

/// Writes a reply that consists only of its header.
pub(super) fn put_status(id: i32, error: CsError, sink: &mut impl Sink) {
    put_error(id, error, (), sink);
}
