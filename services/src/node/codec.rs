//! Encodes the messages of the services with serde and [postcard](https://postcard.jamesmunns.com).
//!
//! The declaration of a message is its format: variants are numbered in their order, and fields
//! follow each other without names. So a later version may only append. An earlier one drops a
//! message of an unknown variant, and ignores what follows the last field that it knows.
//!
//! A count in a message is not trusted: postcard allocates only for as many bytes as are left.

use bytes::{Bytes, TryGetError};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::DeserializeOwned};

use crate::text::cut;

/// Why a message was dropped.
pub(crate) type DecodeError = postcard::Error;

/// The message behind its first byte, which is a topic or the kind of a frame.
pub(crate) fn encode(first: u8, message: &impl Serialize) -> Bytes {
    let bytes = postcard::to_extend(message, vec![first]);
    bytes.expect("all lengths in a message are known").into()
}

/// Skips the first byte, on which the caller has dispatched.
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    postcard::from_bytes(bytes.get(1..).unwrap_or_default())
}

/// For `#[serde(deserialize_with)]`: a last field that the sender may leave out.
#[expect(clippy::unnecessary_wraps, reason = "serde needs this signature")]
pub(crate) fn if_present<'a, D: Deserializer<'a>, T: Deserialize<'a>>(
    from: D,
) -> Result<Option<T>, D::Error> {
    Ok(Option::deserialize(from).unwrap_or_default())
}

/// Takes `len` bytes from the front of `rest`, for the messages that are decoded by hand.
pub(crate) fn take<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8], TryGetError> {
    let error = TryGetError {
        requested: len,
        available: rest.len(),
    };
    rest.split_off(..len).ok_or(error)
}

/// For `#[serde(with)]`: [`Bytes`] as a length and the content.
pub(crate) struct ByteString;

impl ByteString {
    pub(crate) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Bytes, D::Error> {
        <&[u8]>::deserialize(from).map(Bytes::copy_from_slice)
    }
}

/// For `#[serde(with)]`: a text that both sides cut to so many bytes.
pub(crate) struct CutText<const BYTES_MAX: usize>;

impl<const BYTES_MAX: usize> CutText<BYTES_MAX> {
    pub(crate) fn serialize<S: Serializer>(text: &str, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(cut(text, BYTES_MAX))
    }

    pub(crate) fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<String, D::Error> {
        <&str>::deserialize(from).map(|text| cut(text, BYTES_MAX).to_owned())
    }
}

/// The most bytes of reasons in one refusal.
pub(crate) const REFUSAL_BYTES_MAX: usize = 32 * 1024;
