//! Replacements for corosync's five command line tools, with the same options and the same output.

pub mod cfgtool;
pub mod cmapctl;
pub mod cpgtool;
pub mod keygen;
mod last_reload;
pub mod quorumtool;

use std::fmt::Display;

use corosync_client::Error;

use crate::Failure;

/// Turns an error into `text` and the error's name, such as `CS_ERR_ACCESS`.
fn with_name(text: impl Display) -> impl Fn(Error) -> Failure {
    move |error| Failure::new(format_args!("{text} {}", error.code()))
}

/// Turns an error into `text` and the error's number. corosync's tools use both forms.
fn with_number(text: impl Display) -> impl Fn(Error) -> Failure {
    move |error| Failure::new(format_args!("{text} {}", error.code() as i32))
}

/// Like [`with_name`], followed by an explanation.
fn with_reason(text: &str) -> impl Fn(Error) -> Failure {
    move |error| Failure::new(format_args!("{text} {}: {error}", error.code()))
}

/// Parses a positive number as corosync's tools do.
fn positive(text: &str) -> Option<u32> {
    text.trim().parse().ok().filter(|&number| number > 0)
}

fn parse_nodeid(text: &str) -> Result<u32, Failure> {
    positive(text).ok_or_else(|| Failure::new("The nodeid was not valid, try a positive number"))
}

/// Escapes bytes outside printable ASCII as `\x` and two digits. A backslash is doubled.
fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for byte in bytes {
        match byte {
            b'\\' => text.push_str("\\\\"),
            b' '..=b'~' => text.push(char::from(*byte)),
            byte => text.push_str(&format!("\\x{byte:02X}")),
        }
    }
    text
}
