//! The format of a cluster's record: one readable line with a checksum.
//!
//! ```text
//! corosync-arbiter-record 1 key=5f3a09c1d2e4b677 current=1,2 crc=5a0c9e3b
//! ```
//!
//! A failover waits for this file, so it is overwritten in place, which takes one sync. A rename would
//! take two. Blanks fill it up to a sector, which disks write whole. Only a record of very many nodes
//! is longer, and the checksum shows if that was torn.

use std::fmt::Write as _;

use crc::{CRC_32_ISO_HDLC, Crc};
use protocol::{
    NodeId,
    arbiter::{ArbiterKeyId, Side},
};

/// Why the content of a file is no record.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum RecordError {
    #[error(
        "a later release has written it in format {0}, and this release reads format {VERSION}"
    )]
    Later(u32),
    #[error("it is damaged, or belongs to another key")]
    Damaged,
}

/// No record is longer.
pub(crate) const BYTES_MAX: u64 = 4096;

const MAGIC: &str = "corosync-arbiter-record ";
const VERSION: u32 = 1;
const SECTOR_BYTES: usize = 512;
const CRC: Crc<u32> = Crc::<u32>::new(&CRC_32_ISO_HDLC);

pub(crate) fn encode(key: ArbiterKeyId, current: &Side) -> String {
    let nodes: Vec<String> = current.iter().map(ToString::to_string).collect();
    let mut text = format!("{MAGIC}{VERSION} key={key} current={} ", nodes.join(","));
    let _ = writeln!(text, "crc={:08x}", CRC.checksum(text.as_bytes()));
    let width = (text.len() + 1).next_multiple_of(SECTOR_BYTES) - 1;
    format!("{text:width$}\n")
}

/// What follows the first line is left from a longer record, and ignored.
pub(crate) fn decode(key: ArbiterKeyId, bytes: &[u8]) -> Result<Side, RecordError> {
    let (version, fields) = checked(bytes).ok_or(RecordError::Damaged)?;
    if version > VERSION {
        return Err(RecordError::Later(version));
    }
    let nodes = fields.strip_prefix(&format!("key={key} current="));
    let node = |id: &str| NodeId::new(id.parse().ok()?);
    nodes
        .and_then(|nodes| nodes.trim_end().split(',').map(node).collect())
        .ok_or(RecordError::Damaged)
}

/// The version and the fields of an intact line. All versions have the name, the version and the
/// checksum in these places.
fn checked(bytes: &[u8]) -> Option<(u32, &str)> {
    let line = str::from_utf8(bytes.split(|byte| *byte == b'\n').next()?).ok()?;
    let (text, sum) = line.rsplit_once("crc=")?;
    let (version, fields) = text.strip_prefix(MAGIC)?.split_once(' ')?;
    (sum == format!("{:08x}", CRC.checksum(text.as_bytes())))
        .then_some((version.parse().ok()?, fields))
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: ArbiterKeyId = ArbiterKeyId(0x5f3a_09c1_d2e4_b677);

    fn side(nodes: impl IntoIterator<Item = u32>) -> Side {
        nodes.into_iter().filter_map(NodeId::new).collect()
    }

    #[test]
    fn records_of_earlier_releases_are_read() {
        let current = side([1, 20, u32::MAX]);
        let text = encode(KEY, &current);
        assert_eq!(text.len(), SECTOR_BYTES);
        for (_, sample) in samples::files("arbiter/record", text.as_bytes()) {
            assert_eq!(decode(KEY, &sample), Ok(current.clone()));
        }
    }

    #[test]
    fn any_change_of_the_line_is_found() {
        let text = encode(KEY, &side([1, 2])).into_bytes();
        let end = text.iter().position(|byte| *byte == b'\n').expect("a line");
        for place in 0..end {
            let mut changed = text.clone();
            changed[place] ^= 1;
            assert_eq!(decode(KEY, &changed), Err(RecordError::Damaged), "{place}");
            assert_eq!(decode(KEY, &text[..place]), Err(RecordError::Damaged));
        }
        assert_eq!(decode(ArbiterKeyId(1), &text), Err(RecordError::Damaged));
    }

    #[test]
    fn a_short_record_replaces_the_longest_one() {
        let longest = side(u32::MAX - 255..=u32::MAX);
        let mut file = encode(KEY, &longest).into_bytes();
        assert!(file.len() as u64 <= BYTES_MAX);
        assert_eq!(decode(KEY, &file), Ok(longest));
        file[..SECTOR_BYTES].copy_from_slice(encode(KEY, &side([2])).as_bytes());
        assert_eq!(decode(KEY, &file), Ok(side([2])));
    }

    #[test]
    fn a_later_format_is_not_taken_for_damage() {
        let text = format!("{MAGIC}2 anything ");
        let text = format!("{text}crc={:08x}\n", CRC.checksum(text.as_bytes()));
        assert_eq!(decode(KEY, text.as_bytes()), Err(RecordError::Later(2)));
    }
}
