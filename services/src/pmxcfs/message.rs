//! The little that the daemon reads of the messages of pmxcfs.
//!
//! This is version 1 of its protocol, as pve-cluster 9.1.6 speaks it (`dfsm.c` and `memdb.h`).
//! Integers are in the byte order of the host. Messages of another version are left alone.
//!
//! | bytes  | field    | note                                                    |
//! |--------|----------|---------------------------------------------------------|
//! | 0..2   | kind     | 0 write, 1 start of an exchange, 2 state, 3 update      |
//! | 4..8   | protocol | 1                                                       |
//! | 16..32 | epoch    | in kinds 1 and 2: names the exchange                    |
//! | 32..40 | version  | in kind 2: starts at 1, and grows by one with each write |
//! | 40..64 | details  | in kind 2: the last writer, its time, and some sizes    |
//! | 52..56 | time     | in the details                                          |

use bytes::{Bytes, BytesMut};

/// A multicast to the group.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Message {
    Write,
    /// Each member answers this with its state.
    Start(Epoch),
    State(Epoch, Database),
    /// A file that the winner of an exchange sends to those who lack it.
    Update,
}

pub(super) type Epoch = [u8; 16];

/// How a state describes a database. The one with the highest version replaces the others.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Database {
    pub(super) version: u64,
    pub(super) details: Details,
}

impl Database {
    /// The Unix time of the last write in seconds, by its sender's clock.
    pub(super) fn written_at(&self) -> u32 {
        u32::from_ne_bytes(field(&self.details, 12).expect("the details have 24 bytes"))
    }
}

/// Tells databases of one version apart.
pub(super) type Details = [u8; 24];

/// The version of a [demoted](demote) state. No database has it.
pub(super) const DEMOTED: u64 = 0;

const VERSION_AT: usize = 32;

impl Message {
    /// Reads a message, or its first fragment. Returns `None` for all other kinds.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        if u32::from_ne_bytes(field(bytes, 4)?) != 1 {
            return None;
        }
        match u16::from_ne_bytes(field(bytes, 0)?) {
            0 => Some(Self::Write),
            1 => Some(Self::Start(field(bytes, 16)?)),
            2 => {
                let database = Database {
                    version: u64::from_ne_bytes(field(bytes, VERSION_AT)?),
                    details: field(bytes, 40)?,
                };
                Some(Self::State(field(bytes, 16)?, database))
            }
            3 => Some(Self::Update),
            _ => None,
        }
    }
}

/// Returns a [`Message::State`] with a version that loses against any other. pmxcfs uses the version
/// of a loser for nothing else. But it stops working if the winner's is wrong.
pub(super) fn demote(state: &[u8]) -> Bytes {
    let mut state = BytesMut::from(state);
    state[VERSION_AT..][..size_of::<u64>()].copy_from_slice(&DEMOTED.to_ne_bytes());
    state.freeze()
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}
