//! Reads a file for `-p`, and parses its lines.

use std::io::{self, Read};

use config::FILE_BYTES_MAX;
use corosync_client::cmap::Value;

use super::typed_value;
use crate::Failure;

/// A parsed line.
#[derive(Debug, PartialEq)]
pub(crate) enum Line<'a> {
    /// An empty line or a comment.
    Nothing,
    /// `KEY TYPE VALUE`. The value is a single word, as in corosync's tool; further words are
    /// ignored.
    Set { key: &'a str, value: Value },
    /// `^KEY`: deletes the key.
    Delete { key: &'a str },
    /// `^^PREFIX`: deletes all keys with this prefix.
    DeletePrefix { prefix: &'a str },
}

/// The text of the file, which may be a pipe.
pub(crate) fn read(file: impl Read) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "it has more than {FILE_BYTES_MAX} bytes"
        )));
    }
    String::from_utf8(bytes).map_err(io::Error::other)
}

/// Parses a line.
pub(crate) fn parse(line: &str) -> Result<Line<'_>, Failure> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(Line::Nothing);
    }
    let (key, rest) = split(line);
    if let Some(prefix) = key.strip_prefix("^^") {
        return Ok(Line::DeletePrefix { prefix });
    }
    if let Some(key) = key.strip_prefix('^') {
        return Ok(Line::Delete { key });
    }
    let (kind, rest) = split(rest);
    match (kind, split(rest).0) {
        ("", _) | (_, "") => Err(Failure::new(format_args!(
            "Both type and value for key {key} are required"
        ))),
        (kind, text) => Ok(Line::Set {
            key,
            value: typed_value::parse(kind, text)?,
        }),
    }
}

/// Splits a line into its first word and the rest.
fn split(line: &str) -> (&str, &str) {
    line.split_once(char::is_whitespace)
        .map_or((line, ""), |(word, rest)| (word, rest.trim_start()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_set_delete_or_say_nothing() {
        assert_eq!(parse("  ").expect("empty"), Line::Nothing);
        assert_eq!(parse("# a b c").expect("a comment"), Line::Nothing);
        assert_eq!(
            parse("^a.b u32 5").expect("a line"),
            Line::Delete { key: "a.b" }
        );
        assert_eq!(
            parse("^^a.").expect("a line"),
            Line::DeletePrefix { prefix: "a." }
        );
        assert_eq!(
            parse("a.b\tu8  3").expect("a line"),
            Line::Set {
                key: "a.b",
                value: Value::U8(3)
            }
        );
        let first = |line| match parse(line).expect("a line") {
            Line::Set { value, .. } => value.as_str().map(str::to_owned),
            other => panic!("{other:?}"),
        };
        assert_eq!(
            first("a.b str hello world").as_deref(),
            Some("hello"),
            "as corosync's tool"
        );
        assert_eq!(
            first("a.b str \"two words\"").as_deref(),
            Some("\"two"),
            "quotes mean nothing"
        );
        for wrong in ["a.b", "a.b u32"] {
            let failure = parse(wrong).expect_err("half a line");
            assert_eq!(
                failure.message,
                "Both type and value for key a.b are required"
            );
        }
    }
}
