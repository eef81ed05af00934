//! Prints keys and values.

use std::io::{self, Write};

use corosync_client::cmap::Value;
use data_encoding::HEXLOWER;
use serde_json::{Map, Value as Json, json};

use crate::compat::escaped;

/// Output options.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Style {
    /// Print the content of binary values.
    pub(crate) bytes: bool,
    /// Print only the value.
    pub(crate) quiet: bool,
    /// Print JSON.
    pub(crate) json: bool,
}

/// Prints a key with its value.
pub(crate) fn entry(out: &mut dyn Write, key: &str, value: &Value, style: Style) -> io::Result<()> {
    if style.json {
        return writeln!(out, "{}", Json::Object(json_entry(key, value)));
    }
    let kind = value.kind().name();
    match value {
        Value::Binary(bytes) if style.bytes && style.quiet => writeln!(out, "{}", escaped(bytes)),
        Value::Binary(bytes) if style.bytes => writeln!(out, "{key} ({kind}) = {}", escaped(bytes)),
        Value::Binary(_) if style.quiet => writeln!(out),
        Value::Binary(_) => writeln!(out, "{key} ({kind})"),
        value if style.quiet => writeln!(out, "{value}"),
        value => writeln!(out, "{key} ({kind}) = {value}"),
    }
}

/// A JSON object for a key: numbers are JSON numbers, binary values are hexadecimal strings.
pub(crate) fn json_entry(key: &str, value: &Value) -> Map<String, Json> {
    let data = match value {
        Value::I8(number) => json!(number),
        Value::U8(number) => json!(number),
        Value::I16(number) => json!(number),
        Value::U16(number) => json!(number),
        Value::I32(number) => json!(number),
        Value::U32(number) => json!(number),
        Value::I64(number) => json!(number),
        Value::U64(number) => json!(number),
        Value::Float(number) => json!(number),
        Value::Double(number) => json!(number),
        Value::String(text) => json!(text.to_string()),
        Value::Binary(bytes) => json!(HEXLOWER.encode(bytes)),
    };
    let mut entry = Map::new();
    entry.insert("key".to_owned(), json!(key));
    entry.insert("type".to_owned(), json!(value.kind().name()));
    entry.insert("value".to_owned(), data);
    entry
}

#[cfg(test)]
mod tests {
    use corosync_client::cmap::Text;

    use super::*;

    fn printed(value: &Value, style: Style) -> String {
        let mut out = Vec::new();
        entry(&mut out, "a.key", value, style).expect("a vector takes everything");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn values_look_as_corosync_prints_them() {
        let plain = Style::default();
        let quiet = Style {
            quiet: true,
            ..plain
        };
        let bytes = Style {
            bytes: true,
            ..plain
        };
        let text = Value::String(Text::new("hello world"));
        let binary = Value::Binary(bytes::Bytes::from_static(b"a\x01\xffb\\\"c"));
        assert_eq!(printed(&Value::U32(7), plain), "a.key (u32) = 7\n");
        assert_eq!(
            printed(&Value::Float(1.5), plain),
            "a.key (flt) = 1.500000\n"
        );
        assert_eq!(printed(&text, plain), "a.key (str) = hello world\n");
        assert_eq!(printed(&text, quiet), "hello world\n");
        let reversing = Value::String(Text::new("a\u{202e}b\n"));
        assert_eq!(printed(&reversing, quiet), "a\\u{202e}b\\n\n");
        assert_eq!(printed(&binary, plain), "a.key (bin)\n");
        assert_eq!(
            printed(&binary, bytes),
            "a.key (bin) = a\\x01\\xFFb\\\\\"c\n"
        );
        assert_eq!(
            printed(
                &binary,
                Style {
                    json: true,
                    ..plain
                }
            ),
            "{\"key\":\"a.key\",\"type\":\"bin\",\"value\":\"6101ff625c2263\"}\n"
        );
    }

    #[test]
    fn a_string_sends_no_commands_to_the_terminal() {
        let printed = printed(
            &Value::from("ä\x1b[2J\n\u{9b}"),
            Style {
                quiet: true,
                ..Style::default()
            },
        );
        assert_eq!(printed, "ä\\u{1b}[2J\\n\\u{9b}\n");
    }
}
