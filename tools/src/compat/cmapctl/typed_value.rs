//! Parses values from the command line.

use std::io::Read as _;

use bytes::Bytes;
use corosync_client::cmap::{Kind, Text, Value};

use crate::Failure;

/// Parses a value of the type with this short name.
pub(crate) fn parse(kind: &str, text: &str) -> Result<Value, Failure> {
    let Some(known) = Kind::ALL.into_iter().find(|known| known.name() == kind) else {
        return Err(Failure::new(format_args!("Unknown type {kind}")));
    };
    let value = match known {
        Kind::I8 => number(text).map(Value::I8),
        Kind::U8 => number(text).map(Value::U8),
        Kind::I16 => number(text).map(Value::I16),
        Kind::U16 => number(text).map(Value::U16),
        Kind::I32 => number(text).map(Value::I32),
        Kind::U32 => number(text).map(Value::U32),
        Kind::I64 => number(text).map(Value::I64),
        Kind::U64 => number(text).map(Value::U64),
        Kind::Float => text.parse().ok().map(Value::Float),
        Kind::Double => text.parse().ok().map(Value::Double),
        // The limit includes the terminating NUL.
        Kind::String if text.len() >= Value::BYTES_MAX => None,
        Kind::String => Some(Value::String(Text::new(text.to_owned()))),
        Kind::Binary => return Ok(Value::Binary(binary(text)?)),
    };
    value.ok_or_else(|| Failure::new(format_args!("{text} is not valid {kind} type value")))
}

/// Parses a decimal number, or a hexadecimal one with the prefix 0x.
fn number<T: TryFrom<i128>>(text: &str) -> Option<T> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let number: u64 = match digits
        .strip_prefix("0x")
        .or_else(|| digits.strip_prefix("0X"))
    {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => digits.parse(),
    }
    .ok()?;
    T::try_from(i128::from(number) * sign).ok()
}

/// Reads a binary value from a file, or from standard input for `-`.
fn binary(file: &str) -> Result<Bytes, Failure> {
    // One byte more than allowed, so that a value that is too long is detected and not truncated.
    let limit = Value::BYTES_MAX as u64 + 1;
    let mut bytes = Vec::new();
    let result = match file {
        "-" => std::io::stdin().lock().take(limit).read_to_end(&mut bytes),
        path => std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes)),
    };
    match result {
        Ok(_) if bytes.len() <= Value::BYTES_MAX => Ok(bytes.into()),
        Ok(_) => Err(Failure::new(format_args!(
            "{file} has more than {} bytes",
            Value::BYTES_MAX
        ))),
        Err(error) => Err(Failure::new(format_args!("Can't read {file}: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_in_their_ranges_or_refused() {
        let good = [
            ("u8", "255", Value::U8(255)),
            ("i8", "-128", Value::I8(-128)),
            ("u32", "0x10", Value::U32(16)),
            ("u64", "18446744073709551615", Value::U64(u64::MAX)),
            ("i64", "-9223372036854775808", Value::I64(i64::MIN)),
            ("flt", "1.5", Value::Float(1.5)),
            ("dbl", "-2.25", Value::Double(-2.25)),
        ];
        for (kind, text, value) in good {
            assert_eq!(parse(kind, text).expect("valid"), value);
        }
        for (kind, text) in [
            ("u8", "256"),
            ("u8", "-1"),
            ("i8", "128"),
            ("u32", "abc"),
            ("u32", ""),
            ("dbl", "x"),
        ] {
            let failure = parse(kind, text).expect_err("not valid");
            assert_eq!(
                failure.message,
                format!("{text} is not valid {kind} type value")
            );
        }
        assert_eq!(
            parse("u99", "1").expect_err("no type").message,
            "Unknown type u99"
        );
    }
}
