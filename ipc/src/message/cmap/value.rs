//! cmap values, with corosync's twelve types.

use std::fmt;

use bytes::Bytes;

use crate::message::Sink;

/// A value. Two values are equal if their types and bytes are equal. A floating-point NaN is
/// therefore equal to itself.
#[derive(Clone, Debug)]
pub enum Value {
    /// An 8-bit signed integer.
    I8(i8),
    /// An 8-bit unsigned integer. Boolean keys also use it: 1 for yes, 0 for no.
    U8(u8),
    /// A 16-bit signed integer.
    I16(i16),
    /// A 16-bit unsigned integer.
    U16(u16),
    /// A 32-bit signed integer.
    I32(i32),
    /// A 32-bit unsigned integer.
    U32(u32),
    /// A 64-bit signed integer.
    I64(i64),
    /// A 64-bit unsigned integer.
    U64(u64),
    /// A 32-bit floating-point number.
    Float(f32),
    /// A 64-bit floating-point number.
    Double(f64),
    /// A string without zero bytes.
    String(Text),
    /// Arbitrary bytes.
    Binary(Bytes),
}

/// The type of a value. The numbers are those in corosync's messages.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum Kind {
    /// [`Value::I8`].
    I8 = 1,
    /// [`Value::U8`].
    U8 = 2,
    /// [`Value::I16`].
    I16 = 3,
    /// [`Value::U16`].
    U16 = 4,
    /// [`Value::I32`].
    I32 = 5,
    /// [`Value::U32`].
    U32 = 6,
    /// [`Value::I64`].
    I64 = 7,
    /// [`Value::U64`].
    U64 = 8,
    /// [`Value::Float`].
    Float = 9,
    /// [`Value::Double`].
    Double = 10,
    /// [`Value::String`].
    String = 11,
    /// [`Value::Binary`].
    Binary = 12,
}

/// Why bytes are not a valid value.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ValueError {
    /// No type has this number.
    #[error("{number} is not a valid type of value")]
    Kind {
        /// The unknown type number.
        number: u8,
    },
    /// The length does not match the type. For a string, there are bytes after the first zero.
    #[error("a value of type {kind} cannot have {bytes} bytes")]
    Length {
        /// The requested type.
        kind: Kind,
        /// The number of bytes found.
        bytes: usize,
    },
    /// The value exceeds [`Value::BYTES_MAX`].
    #[error("a value has at most {max} bytes, not {bytes}", max = Value::BYTES_MAX)]
    TooBig {
        /// The number of bytes found.
        bytes: usize,
    },
}

impl Value {
    /// Size of the largest value in bytes. For a string, the terminating zero does not count.
    pub const BYTES_MAX: usize = 16_384;

    /// Decodes these bytes as a value of the type with this number. For a string, the terminating
    /// zero is optional.
    ///
    /// # Errors
    /// The bytes are not a valid value of this type.
    pub fn decode(kind: u8, data: &[u8]) -> Result<Self, ValueError> {
        let kind = Kind::from_number(kind).ok_or(ValueError::Kind { number: kind })?;
        let bytes = data.len();
        if bytes > Self::BYTES_MAX {
            return Err(ValueError::TooBig { bytes });
        }
        Self::of(kind, data).ok_or(ValueError::Length { kind, bytes })
    }

    /// Decodes bytes that [`Self::put`] has written. A string has a terminating zero, which does
    /// not count against the limit.
    pub(super) fn decode_put(kind: u8, bytes: &[u8]) -> Result<Self, ValueError> {
        match bytes.split_last() {
            Some((0, text)) if kind == Kind::String as u8 => Self::decode(kind, text),
            _ => Self::decode(kind, bytes),
        }
    }

    fn of(kind: Kind, bytes: &[u8]) -> Option<Self> {
        Some(match kind {
            Kind::I8 => Self::I8(i8::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::U8 => Self::U8(u8::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::I16 => Self::I16(i16::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::U16 => Self::U16(u16::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::I32 => Self::I32(i32::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::U32 => Self::U32(u32::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::I64 => Self::I64(i64::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::U64 => Self::U64(u64::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::Float => Self::Float(f32::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::Double => Self::Double(f64::from_ne_bytes(bytes.try_into().ok()?)),
            Kind::String => Self::String(Text::of(bytes)?),
            Kind::Binary => Self::Binary(Bytes::copy_from_slice(bytes)),
        })
    }

    /// The type of the value.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::I8(_) => Kind::I8,
            Self::U8(_) => Kind::U8,
            Self::I16(_) => Kind::I16,
            Self::U16(_) => Kind::U16,
            Self::I32(_) => Kind::I32,
            Self::U32(_) => Kind::U32,
            Self::I64(_) => Kind::I64,
            Self::U64(_) => Kind::U64,
            Self::Float(_) => Kind::Float,
            Self::Double(_) => Kind::Double,
            Self::String(_) => Kind::String,
            Self::Binary(_) => Kind::Binary,
        }
    }

    /// The value's length in bytes, as clients count it: a string includes its terminating zero.
    pub fn bytes(&self) -> usize {
        match self {
            Self::I8(_) | Self::U8(_) => 1,
            Self::I16(_) | Self::U16(_) => 2,
            Self::I32(_) | Self::U32(_) | Self::Float(_) => 4,
            Self::I64(_) | Self::U64(_) | Self::Double(_) => 8,
            Self::String(text) => text.as_bytes().len() + 1,
            Self::Binary(bytes) => bytes.len(),
        }
    }

    /// Writes the value, which takes [`Self::bytes`] bytes.
    pub(super) fn put(&self, sink: &mut impl Sink) {
        match self {
            Self::I8(value) => sink.put(&value.to_ne_bytes()),
            Self::U8(value) => sink.put(&value.to_ne_bytes()),
            Self::I16(value) => sink.put(&value.to_ne_bytes()),
            Self::U16(value) => sink.put(&value.to_ne_bytes()),
            Self::I32(value) => sink.put(&value.to_ne_bytes()),
            Self::U32(value) => sink.put(&value.to_ne_bytes()),
            Self::I64(value) => sink.put(&value.to_ne_bytes()),
            Self::U64(value) => sink.put(&value.to_ne_bytes()),
            Self::Float(value) => sink.put(&value.to_ne_bytes()),
            Self::Double(value) => sink.put(&value.to_ne_bytes()),
            Self::String(text) => {
                sink.put(text.as_bytes());
                sink.put(&[0]);
            }
            Self::Binary(bytes) => sink.put(bytes),
        }
    }

    /// The value plus `step`. Integers wrap around on overflow. `None` if the value is not an
    /// integer.
    #[must_use]
    pub fn adjusted(&self, step: i32) -> Option<Self> {
        /// Truncates the sum to the type. In two's complement the lower bytes are correct without
        /// the upper ones.
        macro_rules! wrap {
            ($value:expr, $number:ty) => {{
                let sum = i64::from(*$value)
                    .wrapping_add(i64::from(step))
                    .to_le_bytes();
                <$number>::from_le_bytes(*sum.first_chunk()?)
            }};
        }
        Some(match self {
            Self::I8(value) => Self::I8(wrap!(value, i8)),
            Self::U8(value) => Self::U8(wrap!(value, u8)),
            Self::I16(value) => Self::I16(wrap!(value, i16)),
            Self::U16(value) => Self::U16(wrap!(value, u16)),
            Self::I32(value) => Self::I32(wrap!(value, i32)),
            Self::U32(value) => Self::U32(wrap!(value, u32)),
            Self::I64(value) => Self::I64(value.wrapping_add(i64::from(step))),
            Self::U64(value) => Self::U64(value.wrapping_add_signed(i64::from(step))),
            Self::Float(_) | Self::Double(_) | Self::String(_) | Self::Binary(_) => return None,
        })
    }

    /// The text of a string value. `None` for another type, or if the text is not UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => std::str::from_utf8(text.as_bytes()).ok(),
            _ => None,
        }
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::I8(one), Self::I8(other)) => one == other,
            (Self::U8(one), Self::U8(other)) => one == other,
            (Self::I16(one), Self::I16(other)) => one == other,
            (Self::U16(one), Self::U16(other)) => one == other,
            (Self::I32(one), Self::I32(other)) => one == other,
            (Self::U32(one), Self::U32(other)) => one == other,
            (Self::I64(one), Self::I64(other)) => one == other,
            (Self::U64(one), Self::U64(other)) => one == other,
            (Self::Float(one), Self::Float(other)) => one.to_bits() == other.to_bits(),
            (Self::Double(one), Self::Double(other)) => one.to_bits() == other.to_bits(),
            (Self::String(one), Self::String(other)) => one == other,
            (Self::Binary(one), Self::Binary(other)) => one == other,
            _ => false,
        }
    }
}

impl Eq for Value {}

/// The same format as in `corosync-cmapctl`. Binary values, and control characters in strings, are
/// escaped.
impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::I8(value) => write!(f, "{value}"),
            Self::U8(value) => write!(f, "{value}"),
            Self::I16(value) => write!(f, "{value}"),
            Self::U16(value) => write!(f, "{value}"),
            Self::I32(value) => write!(f, "{value}"),
            Self::U32(value) => write!(f, "{value}"),
            Self::I64(value) => write!(f, "{value}"),
            Self::U64(value) => write!(f, "{value}"),
            Self::Float(value) => write!(f, "{value:.6}"),
            Self::Double(value) => write!(f, "{value:.6}"),
            Self::String(text) => f.write_str(&api::escape(&text.to_string(), api::is_unprintable)),
            Self::Binary(bytes) => write!(f, "{}", bytes.escape_ascii()),
        }
    }
}

impl Kind {
    /// All types, in the order of their numbers.
    pub const ALL: [Self; 12] = [
        Self::I8,
        Self::U8,
        Self::I16,
        Self::U16,
        Self::I32,
        Self::U32,
        Self::I64,
        Self::U64,
        Self::Float,
        Self::Double,
        Self::String,
        Self::Binary,
    ];

    /// The type with this number.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|&kind| kind as u8 == number)
    }

    /// The name of the type in `corosync-cmapctl`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::I8 => "i8",
            Self::U8 => "u8",
            Self::I16 => "i16",
            Self::U16 => "u16",
            Self::I32 => "i32",
            Self::U32 => "u32",
            Self::I64 => "i64",
            Self::U64 => "u64",
            Self::Float => "flt",
            Self::Double => "dbl",
            Self::String => "str",
            Self::Binary => "bin",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A string of non-zero bytes. The encoding is unspecified.
#[derive(Clone, Default, Eq, PartialEq)]
pub struct Text(Bytes);

impl Text {
    /// The text up to its first zero, truncated to [`Value::BYTES_MAX`] bytes.
    pub fn new(text: impl Into<Bytes>) -> Self {
        let mut bytes = text.into();
        let end = bytes
            .iter()
            .position(|&byte| byte == 0)
            .unwrap_or(bytes.len());
        bytes.truncate(end.min(Value::BYTES_MAX));
        Self(bytes)
    }

    /// A string with or without its terminating zero. `None` if there are bytes after the zero.
    fn of(bytes: &[u8]) -> Option<Self> {
        let end = bytes
            .iter()
            .position(|&byte| byte == 0)
            .unwrap_or(bytes.len());
        let text = bytes.get(..end)?;
        (bytes.len() <= end + 1).then(|| Self(Bytes::copy_from_slice(text)))
    }

    /// The bytes of the text, without a terminating zero.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

macro_rules! value_from {
    ($($number:ty => $variant:ident),*) => {
        $(impl From<$number> for Value {
            fn from(value: $number) -> Self {
                Self::$variant(value)
            }
        })*
    };
}

value_from!(i8 => I8, u8 => U8, i16 => I16, u16 => U16, i32 => I32, u32 => U32);
value_from!(i64 => I64, u64 => U64, f32 => Float, f64 => Double, Text => String, Bytes => Binary);

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(Text::new(Bytes::copy_from_slice(text.as_bytes())))
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(Text::new(text))
    }
}
