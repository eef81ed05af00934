//! Converts a single value of the file to the type that the table of keys requires, and checks its
//! range.

use std::path::{Path, PathBuf};

use toml::de::{DeInteger, DeValue};

use super::tree::Scalar;
use crate::{
    address,
    diagnostic::quoted,
    keys::{Key, Kind, MapType, Unit},
    pasted,
};

/// A valid value of the file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Value {
    /// An integer in the range of its key.
    Integer(u64),
    /// A boolean.
    Boolean(bool),
    /// A text, path or choice. Also a list of nodeids with spaces in between, and values that this
    /// daemon does not interpret.
    Text(String),
    /// A user or group.
    Account(Account),
}

impl Value {
    /// The value as corosync expects it in corosync.conf, and as its clients expect it in cmap.
    pub(crate) fn to_conf(&self, key: &Key) -> String {
        match self {
            Self::Integer(number) => number.to_string(),
            Self::Boolean(truth) => {
                let words = match key.map_type {
                    MapType::OnOff => ["off", "on"],
                    MapType::Text => ["no", "yes"],
                    _ => ["0", "1"],
                };
                words[usize::from(*truth)].to_owned()
            }
            Self::Text(text) | Self::Account(Account::Name(text)) => text.clone(),
            Self::Account(Account::Number(number)) => number.to_string(),
        }
    }
}

/// A user or group, as written in the file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Account {
    /// A numeric user or group id.
    Number(u32),
    /// A name, not resolved yet.
    Name(String),
}

/// What a value of the file means.
#[derive(Debug)]
pub(crate) struct Meaning {
    /// The value. `None`: the key counts as missing.
    pub(crate) value: Option<Value>,
    /// A note for the user about what was corrected.
    pub(crate) correction: Option<String>,
}

impl Meaning {
    fn missing(correction: String) -> Self {
        Self {
            value: None,
            correction: Some(correction),
        }
    }
}

impl From<Value> for Meaning {
    fn from(value: Value) -> Self {
        Self {
            value: Some(value),
            correction: None,
        }
    }
}

/// Converts a value to the type of its key. The error is the message for the user.
pub(crate) fn convert(key: &Key, scalar: Scalar<'_>) -> Result<Meaning, String> {
    let mut meaning = match scalar {
        Scalar::Typed(value) => typed(key, value).map(Meaning::from),
        Scalar::Text(text) => lenient(key, text).map_err(|problem| match is_quoted(text) {
            true => format!("write the value of {} without quotes", key.name),
            false => problem,
        }),
    }?;
    // Only a note, because a cluster that runs with such a name must keep it.
    if let Some(Value::Text(text) | Value::Account(Account::Name(text))) = &meaning.value
        && matches!(key.kind, Kind::Text { .. } | Kind::Path | Kind::Account)
        && let Some(stray) = stray_part(text)
    {
        let note = format!("{}: {stray} part of the value", key.name);
        meaning.correction.get_or_insert(note);
    }
    Ok(meaning)
}

fn is_quoted(text: &str) -> bool {
    text.starts_with(['"', '\''])
}

/// What is probably not meant to be in a name or a path, as the subject of a sentence.
fn stray_part(text: &str) -> Option<String> {
    if is_quoted(text) {
        Some("the quotes are".to_owned())
    } else if let Some(last @ (';' | ',' | ' ')) = text.chars().next_back() {
        Some(format!("the last character, \"{last}\", is"))
    } else {
        pasted::find(text).map(|character| format!("{character} is"))
    }
}

/// The message for a value without quotes that is not valid TOML: how to write it, or why that
/// would not help.
pub(super) fn explain_bare(key: &Key, text: &str) -> String {
    let name = key.name;
    match from_text(key, text) {
        Ok(Value::Boolean(truth)) => {
            format!("{name} must be true or false: write `{name} = {truth}`")
        }
        Ok(Value::Integer(number)) => format!("write the number alone: `{name} = {number}`"),
        Ok(Value::Text(text) | Value::Account(Account::Name(text))) => {
            format!("put the value in quotes: `{name} = {}`", quoted(&text))
        }
        Err(problem) if !matches!(key.kind, Kind::Boolean) => problem,
        _ => unexpected(key, &quoted(text)),
    }
}

/// Makes a relative file name absolute, relative to `directory`.
pub(crate) fn absolute(directory: &Path, path: &str) -> PathBuf {
    let path = directory.join(path);
    std::path::absolute(&path).unwrap_or(path)
}

/// Converts a typed value of `corosync.toml`.
fn typed(key: &Key, value: &DeValue<'_>) -> Result<Value, String> {
    match (key.kind, value) {
        // The parser lets `0x` pass.
        (_, DeValue::Integer(number)) if number.as_str().is_empty() => {
            Err(unexpected(key, "a prefix without digits"))
        }
        (Kind::Integer { min, max, unit }, DeValue::Integer(number)) => {
            integer(key, whole(number), min, max, unit).map(Value::Integer)
        }
        (Kind::Boolean, DeValue::Boolean(truth)) => Ok(Value::Boolean(*truth)),
        (Kind::Choice(choices), DeValue::String(text)) => {
            choice(key, text, choices).map(Value::Text)
        }
        (
            Kind::Text { .. }
            | Kind::Path
            | Kind::Address
            | Kind::Dscp
            | Kind::Account
            | Kind::TieBreaker,
            DeValue::String(text),
        ) => from_text(key, text),
        (Kind::Dscp, DeValue::Integer(number)) => {
            integer(key, whole(number), 0, DSCP_MAX, Unit::None).map(Value::Integer)
        }
        (Kind::Account, DeValue::Integer(number)) => {
            let id = integer(key, whole(number), 0, ACCOUNT_MAX, Unit::None)?;
            u32::try_from(id)
                .map(|id| Value::Account(Account::Number(id)))
                .map_err(|error| error.to_string())
        }
        (Kind::TieBreaker, DeValue::Integer(number)) => nodeid(key, whole(number)).map(Value::Text),
        (Kind::TieBreaker, DeValue::Array(list)) if !list.is_empty() => {
            let numbers = list.iter().map(|element| match element.get_ref() {
                DeValue::Integer(number) => nodeid(key, whole(number)),
                _ => Err(unexpected(key, &kind(value))),
            });
            Ok(Value::Text(
                numbers.collect::<Result<Vec<String>, String>>()?.join(" "),
            ))
        }
        (Kind::Any, DeValue::Boolean(truth)) => {
            let words = if key.map_type == MapType::OnOff {
                ["off", "on"]
            } else {
                ["no", "yes"]
            };
            Ok(Value::Text(words[usize::from(*truth)].to_owned()))
        }
        (Kind::Any, _) => free_text(key.name, Scalar::Typed(value)).map(Value::Text),
        _ => Err(unexpected(key, &kind(value))),
    }
}

/// Converts a text value of `corosync.conf`. Values that corosync accepts, or whose meaning is
/// clear, are corrected instead of rejected.
fn lenient(key: &Key, text: &str) -> Result<Meaning, String> {
    let Some((value, _)) = text.split_once('#') else {
        return lenient_without_comment(key, text);
    };
    match key.kind {
        Kind::Any => lenient_without_comment(key, text),
        Kind::Text { .. } | Kind::Path => {
            let meaning = lenient_without_comment(key, text)?;
            let correction = format!(
                "{}: only whole lines are comments, so `#` is part of the value",
                key.name
            );
            Ok(Meaning {
                correction: Some(correction),
                ..meaning
            })
        }
        _ => {
            let meaning = lenient_without_comment(key, value.trim_end())?;
            let correction =
                "the comment after the value is ignored; corosync accepts only whole-line comments";
            Ok(Meaning {
                correction: meaning.correction.or(Some(correction.to_owned())),
                ..meaning
            })
        }
    }
}

fn lenient_without_comment(key: &Key, text: &str) -> Result<Meaning, String> {
    let name = key.name;
    match key.kind {
        Kind::Text { .. } | Kind::Path | Kind::Address if text.is_empty() => Ok(Meaning::missing(
            format!("{name} has no value and is ignored"),
        )),
        Kind::Integer { min, max, unit } if key.any_number => {
            let Some(number) = without_unit(text, unit).parse::<u32>().ok().map(u64::from) else {
                return from_text(key, text).map(Meaning::from);
            };
            if number == 0 && min > 0 {
                return Ok(Meaning::missing(format!(
                    "{name} is 0, which selects the default"
                )));
            }
            if number > max {
                let correction =
                    format!("{name} is reduced from {number} to {max}{}", unit.suffix());
                return Ok(Meaning {
                    value: Some(Value::Integer(max)),
                    correction: Some(correction),
                });
            }
            from_text(key, text).map(Meaning::from)
        }
        Kind::TieBreaker => Ok(from_text(key, text).map_or_else(
            // corosync starts with such a value, but without a tie breaker.
            |problem| {
                Meaning::missing(format!(
                    "{problem}: the node with the lowest nodeid decides"
                ))
            },
            Meaning::from,
        )),
        _ => from_text(key, text).map(Meaning::from),
    }
}

/// A number of milliseconds may be followed by its unit.
fn without_unit(text: &str, unit: Unit) -> &str {
    match unit {
        Unit::Milliseconds => text.strip_suffix("ms").map_or(text, str::trim_end),
        _ => text,
    }
}

pub(crate) fn from_text(key: &Key, text: &str) -> Result<Value, String> {
    match key.kind {
        Kind::Integer { min, max, unit } => {
            let number = without_unit(text, unit);
            let digits = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
            match number.parse::<i128>() {
                Ok(number) => integer(key, Some(number), min, max, unit).map(Value::Integer),
                Err(_) if digits => integer(key, None, min, max, unit).map(Value::Integer),
                Err(_) => Err(unexpected(key, &quoted(text))),
            }
        }
        Kind::Boolean => match text.to_ascii_lowercase().as_str() {
            "yes" | "on" | "true" => Ok(Value::Boolean(true)),
            "no" | "off" | "false" => Ok(Value::Boolean(false)),
            // corosync reads some of them as numbers: all except 0 are true.
            number => number
                .parse::<u8>()
                .map(|number| Value::Boolean(number != 0))
                .map_err(|_| {
                    format!(
                        "{} must be \"yes\" or \"no\", not {}",
                        key.name,
                        quoted(text)
                    )
                }),
        },
        Kind::Choice(choices) => choice(key, usual(text, choices), choices).map(Value::Text),
        Kind::Text { bytes_max } => plain(key, text, bytes_max).map(Value::Text),
        Kind::Path => plain(key, text, PATH_BYTES_MAX).map(Value::Text),
        Kind::Address => {
            let text = plain(key, text, ADDRESS_BYTES_MAX)?;
            address::check(&text).map_err(|problem| format!("{} {problem}", key.name))?;
            Ok(Value::Text(text))
        }
        Kind::Dscp => dscp(key, text).map(Value::Integer),
        Kind::Account => account(key, text).map(Value::Account),
        Kind::TieBreaker => tie_breaker(key, text).map(Value::Text),
        Kind::Any => free_text(key.name, Scalar::Text(text)).map(Value::Text),
    }
}

/// The canonical name of a syslog priority that has two. corosync accepts both, case-insensitively.
fn usual<'t>(text: &'t str, choices: &[&'static str]) -> &'t str {
    let usual = match text.to_ascii_lowercase().as_str() {
        "panic" => "emerg",
        "error" => "err",
        "warn" => "warning",
        _ => text,
    };
    let known = choices
        .iter()
        .copied()
        .find(|choice| choice.eq_ignore_ascii_case(usual));
    if choices.contains(&text) {
        text
    } else {
        known.unwrap_or(text)
    }
}

/// Converts a code point: a number as in C, or a name.
fn dscp(key: &Key, text: &str) -> Result<u64, String> {
    let class = |digit: u8| u64::from(digit.saturating_sub(b'0'));
    let found = match text.as_bytes() {
        b"ef" => Some(46),
        // Class selectors (RFC 2474) and assured forwarding (RFC 2597).
        [b'c', b's', selector @ b'0'..=b'7'] => Some(8 * class(*selector)),
        [b'a', b'f', queue @ b'1'..=b'4', drop @ b'1'..=b'3'] => {
            Some(8 * class(*queue) + 2 * class(*drop))
        }
        [b'0', b'x' | b'X', digits @ ..] => number(digits, 16),
        [b'0', digits @ ..] if !digits.is_empty() => number(digits, 8),
        digits => number(digits, 10),
    };
    found.filter(|found| *found <= DSCP_MAX).ok_or_else(|| {
        format!(
            "{} must be a number from 0 to {DSCP_MAX} or a name such as \"ef\", not {}",
            key.name,
            quoted(text)
        )
    })
}

fn number(digits: &[u8], radix: u32) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(digits).ok()?, radix).ok()
}

/// Converts a value that this daemon does not interpret to text.
pub(crate) fn free_text(name: &str, scalar: Scalar<'_>) -> Result<String, String> {
    let text = match scalar {
        Scalar::Text(text) => text.to_owned(),
        Scalar::Typed(DeValue::String(text)) => text.to_string(),
        Scalar::Typed(DeValue::Integer(number)) => {
            whole(number).map_or_else(|| number.as_str().to_owned(), |number| number.to_string())
        }
        Scalar::Typed(DeValue::Float(number)) => number.as_str().to_owned(),
        Scalar::Typed(DeValue::Boolean(truth)) => (if *truth { "on" } else { "off" }).to_owned(),
        Scalar::Typed(value) => {
            return Err(format!(
                "{} must be a string, a number or a boolean, not {}",
                quoted(name),
                kind(value)
            ));
        }
    };
    bounded(name, &text, ANY_BYTES_MAX)?;
    Ok(text)
}

/// The number. `None` if it does not fit into 128 bits.
fn whole(number: &DeInteger<'_>) -> Option<i128> {
    i128::from_str_radix(number.as_str(), number.radix()).ok()
}

fn choice(key: &Key, text: &str, choices: &[&str]) -> Result<String, String> {
    if choices.contains(&text) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "{} is {}, but must be {}",
        key.name,
        quoted(text),
        alternatives(choices)
    ))
}

/// Checks `lowest`, `highest`, or a list of nodeids; the result has one space between the ids.
fn tie_breaker(key: &Key, text: &str) -> Result<String, String> {
    if text == "lowest" || text == "highest" {
        return Ok(text.to_owned());
    }
    let words = text.split([' ', '\t', ',']).filter(|word| !word.is_empty());
    let numbers: Option<Vec<i128>> = words.map(|word| word.parse().ok()).collect();
    let Some(numbers) = numbers.filter(|numbers| !numbers.is_empty()) else {
        return Err(unexpected(key, &quoted(text)));
    };
    let numbers = numbers.into_iter().map(|number| nodeid(key, Some(number)));
    Ok(numbers.collect::<Result<Vec<String>, String>>()?.join(" "))
}

fn nodeid(key: &Key, number: Option<i128>) -> Result<String, String> {
    integer(key, number, 1, u64::from(u32::MAX), Unit::None).map(|number| number.to_string())
}

/// Maximum length of a path in bytes (`PATH_MAX` without the NUL).
const PATH_BYTES_MAX: usize = 4095;

/// Maximum length of a host name, in bytes.
const ADDRESS_BYTES_MAX: usize = 255;

/// The highest code point: it has 6 bits.
const DSCP_MAX: u64 = 63;

/// Maximum length of a value that this daemon does not interpret, in bytes.
const ANY_BYTES_MAX: usize = 4095;

/// Highest user or group id. System calls use the next one, 2^32 - 1, for "none".
const ACCOUNT_MAX: u64 = u32::MAX as u64 - 1;

/// Checks the range of an integer. `None` stands for a number that does not fit into 128 bits.
fn integer(key: &Key, value: Option<i128>, min: u64, max: u64, unit: Unit) -> Result<u64, String> {
    if let Some(value) = value
        .and_then(|value| u64::try_from(value).ok())
        .filter(|v| (min..=max).contains(v))
    {
        return Ok(value);
    }
    let given = value.map_or_else(|| "too large".to_owned(), |value| value.to_string());
    let unit = unit.suffix();
    if min == max {
        return Err(format!("{} is {given}, but must be {min}", key.name));
    }
    Err(format!(
        "{} is {given}, but must be between {min} and {max}{unit}",
        key.name
    ))
}

/// Checks that a text is not empty, not too long, and without control characters.
fn plain(key: &Key, text: &str, bytes_max: usize) -> Result<String, String> {
    if text.is_empty() {
        return Err(format!("{} must not be empty", key.name));
    }
    bounded(key.name, text, bytes_max)?;
    Ok(text.to_owned())
}

/// Checks the length of a text, and that it has no control characters.
fn bounded(name: &str, text: &str, bytes_max: usize) -> Result<(), String> {
    if text.len() > bytes_max {
        return Err(format!(
            "{name} has {} bytes, but must not have more than {bytes_max}",
            text.len()
        ));
    }
    if text.chars().any(char::is_control) {
        return Err(format!("{name} must not contain control characters"));
    }
    Ok(())
}

/// Converts a user or group. An empty name is an error: if it counted as 0, it would give access to
/// uid 0.
fn account(key: &Key, text: &str) -> Result<Account, String> {
    let name = plain(key, text, 255)?;
    if !name.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(Account::Name(name));
    }
    let number = name
        .parse()
        .ok()
        .filter(|number| u64::from(*number) <= ACCOUNT_MAX);
    number.map(Account::Number).ok_or_else(|| {
        format!(
            "{} is {name}, but must be between 0 and {ACCOUNT_MAX}",
            key.name
        )
    })
}

fn unexpected(key: &Key, found: &str) -> String {
    format!("{} must be {}, not {found}", key.name, wanted(key))
}

fn wanted(key: &Key) -> String {
    match key.kind {
        Kind::Integer {
            unit: Unit::Milliseconds,
            ..
        } => "a whole number of milliseconds".to_owned(),
        Kind::Integer {
            unit: Unit::Bytes, ..
        } => "a whole number of bytes".to_owned(),
        Kind::Integer { .. } => "a whole number".to_owned(),
        Kind::Boolean => "true or false".to_owned(),
        Kind::Choice(choices) => alternatives(choices),
        Kind::Text { .. } | Kind::Path => "a string".to_owned(),
        Kind::Address => "an IP address or a host name".to_owned(),
        Kind::Dscp => format!("a number from 0 to {DSCP_MAX} or a name"),
        Kind::Account => "a name or a number".to_owned(),
        Kind::TieBreaker => "\"lowest\", \"highest\" or nodeids".to_owned(),
        Kind::Any => "a string, a number or a boolean".to_owned(),
    }
}

fn kind(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("the string {}", quoted(text)),
        DeValue::Integer(_) => "a number".to_owned(),
        DeValue::Float(_) => "a floating-point number".to_owned(),
        DeValue::Boolean(truth) => truth.to_string(),
        DeValue::Datetime(_) => "a date".to_owned(),
        DeValue::Array(_) => "a list".to_owned(),
        DeValue::Table(_) => "a section".to_owned(),
    }
}

fn alternatives(choices: &[&str]) -> String {
    let list: Vec<String> = choices
        .iter()
        .map(|choice| format!("\"{choice}\""))
        .collect();
    list.join(" or ")
}
