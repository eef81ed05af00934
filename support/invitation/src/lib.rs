//! The text form of an invitation, and the prompt that reads it.
//!
//! An invitation is a secret that an administrator copies to a new node or to an arbiter. Its text
//! is the content and a CRC-16, in base32. The CRC detects typing mistakes, not forgeries. The crates
//! `config` and `arbiter` define the content for a node and for an arbiter.

#![forbid(unsafe_code)]

use std::io::{self, Write as _};

use crc::{CRC_16_IBM_3740, Crc};
use data_encoding::{Encoding, Specification, Translate};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use zeroize::Zeroizing;

/// The limit for the text, with white space around it.
pub const TEXT_BYTES_MAX: usize = 512;

/// The text for this content: lower-case letters and digits.
pub fn encode(content: &[u8]) -> String {
    let bytes = Zeroizing::new([content, &check(content)].concat());
    base32().encode(&bytes)
}

/// The content of a text, which may be in upper case and have white space around it. `None` if the
/// text is incomplete or mistyped.
pub fn decode(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    if text.len() > TEXT_BYTES_MAX {
        return None;
    }
    let base32 = base32();
    let text = text.trim().as_bytes();
    // Our own buffer, so that the part before a mistake is erased, too.
    let mut bytes = Zeroizing::new(vec![0; base32.decode_len(text.len()).ok()?]);
    base32.decode_mut(text, &mut bytes).ok()?;
    let (content, sum) = bytes.split_last_chunk()?;
    (check(content) == *sum).then(|| Zeroizing::new(content.to_vec()))
}

/// Reads one line from standard input. A terminal gets a prompt, and does not echo the line.
///
/// # Errors
/// If reading fails, or the echo cannot be turned off.
pub fn read_hidden() -> io::Result<Zeroizing<Vec<u8>>> {
    let input = rustix::stdio::stdin();
    let terminal = tcgetattr(input).ok();
    if let Some(mut silent) = terminal.clone() {
        silent.local_modes = silent.local_modes.difference(LocalModes::ECHO) | LocalModes::ECHONL;
        tcsetattr(input, OptionalActions::Now, &silent)?;
        let _ = write!(io::stderr(), "Invitation (input is hidden): ");
    }
    // Without the buffer of `io::stdin`, which would keep a copy.
    let mut line = Zeroizing::new(Vec::with_capacity(TEXT_BYTES_MAX));
    let mut byte = [0];
    let end = loop {
        match rustix::io::read(input, &mut byte) {
            Ok(1) if byte != *b"\n" && line.len() < TEXT_BYTES_MAX => line.extend(byte),
            end => break end,
        }
    };
    if let Some(terminal) = terminal {
        let _ = tcsetattr(input, OptionalActions::Flush, &terminal);
    }
    end?;
    Ok(line)
}

/// Base32 without padding, and without the look-alikes l, o, 0 and 1. Decoding also accepts upper
/// case.
fn base32() -> Encoding {
    const SYMBOLS: &str = "abcdefghijkmnpqrstuvwxyz23456789";
    let letters = SYMBOLS.trim_end_matches(|symbol: char| symbol.is_ascii_digit());
    let mut specification = Specification::new();
    specification.symbols.push_str(SYMBOLS);
    specification.translate = Translate {
        from: letters.to_ascii_uppercase(),
        to: letters.to_owned(),
    };
    specification
        .encoding()
        .expect("the alphabet has 32 distinct symbols")
}

/// The CRC-16 that is also known as CCITT-FALSE.
fn check(bytes: &[u8]) -> [u8; 2] {
    Crc::<u16>::new(&CRC_16_IBM_3740)
        .checksum(bytes)
        .to_be_bytes()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_crc_has_its_standard_check_value() {
        assert_eq!(super::check(b"123456789"), 0x29b1_u16.to_be_bytes());
    }
}
