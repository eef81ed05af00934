//! Wire formats of the frames that sealed datagrams carry.
//!
//! Every frame starts with its kind and the version of the format. Decoding gives a valid value, or
//! an error that names the fault. So later code need not check lengths again.
//!
//! | bytes  | field   | note                                   |
//! |--------|---------|----------------------------------------|
//! | 0      | kind    | [`FrameKind`]                          |
//! | 1      | version | [`VERSION`]                            |
//! | 2..    | body    | by kind, see the modules               |
//!
//! A later version may append fields to a frame. A node that does not know them ignores them.

mod commit_token;
mod cursor;
mod flaps;
mod join_frame;
mod merge_detect;
mod notice;
mod part;
mod reach_table;
mod regular;
mod repair;
mod token;

use std::fmt;

pub(crate) use self::cursor::{Reader, Writer};
pub use self::{
    commit_token::{CommitEntry, CommitReport, CommitToken, Held, Terms},
    flaps::{FlapRecord, FlapTable, FlapWait},
    join_frame::Join,
    merge_detect::MergeDetect,
    notice::{HoldCancel, Leave, Nack, RollCall, TokenAck},
    part::{PART_HEAD_BYTES, Part},
    reach_table::{InstalledRing, Marks, ReachRow, ReachTable, Stake},
    regular::{
        Entries, Entry, FRAGMENT_HEAD_BYTES, Fragment, Lane, REGULAR_HEAD_BYTES, Regular,
        RegularHead, WHOLE_HEAD_BYTES,
    },
    repair::{Bypass, MissingFrame, Way},
    token::{RTR_MAX, RetransmitRange, Token},
};

/// Version of the frame formats. A node drops frames of any other version. So a frame whose fields
/// get another meaning becomes a new [`FrameKind`] instead, and the old kind is sent as long as
/// there are nodes that need it.
pub const VERSION: u8 = 1;

/// Maximum number of members in a ring, a join or a commit token.
pub const MEMBERS_MAX: usize = 128;

/// A sequence number in one ring's total order, counted from 1. 0 is the sequence number before the
/// first frame.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Seq(pub u64);

impl Seq {
    /// The sequence number after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The number of sequence numbers after `earlier`, up to and including this one; zero if there
    /// are none.
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The kind of a frame; the value is its first byte.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub enum FrameKind {
    /// [`Token`]: the right to send.
    Token = 0,
    /// [`Regular`]: ordered messages.
    Regular = 1,
    /// [`Join`]: a proposal of members.
    Join = 2,
    /// [`CommitToken`]: forms a ring.
    CommitToken = 3,
    /// [`MergeDetect`]: announces an installed ring.
    MergeDetect = 4,
    /// [`HoldCancel`]: requests a held token.
    HoldCancel = 5,
    /// [`Leave`]: the sender leaves the ring.
    Leave = 6,
    /// [`TokenAck`]: acknowledges a duplicate token.
    TokenAck = 7,
    /// [`Part`]: a fragment of a large frame.
    Part = 8,
    /// [`RollCall`]: shows that members are in the ring while the token is away.
    RollCall = 9,
    /// [`Nack`]: requests frames from their sender.
    Nack = 10,
}

impl FrameKind {
    /// The kind with this number, if there is one.
    pub(crate) fn from_number(number: u8) -> Option<Self> {
        Self::ALL.get(usize::from(number)).copied()
    }

    const ALL: [Self; 11] = [
        Self::Token,
        Self::Regular,
        Self::Join,
        Self::CommitToken,
        Self::MergeDetect,
        Self::HoldCancel,
        Self::Leave,
        Self::TokenAck,
        Self::Part,
        Self::RollCall,
        Self::Nack,
    ];
}

impl fmt::Display for FrameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token => "token",
            Self::Regular => "regular frame",
            Self::Join => "join",
            Self::CommitToken => "commit token",
            Self::MergeDetect => "merge detect",
            Self::HoldCancel => "hold cancel",
            Self::Leave => "leave",
            Self::TokenAck => "token acknowledgement",
            Self::Part => "part",
            Self::RollCall => "roll call",
            Self::Nack => "negative acknowledgement",
        })
    }
}

/// Why a frame was dropped. The ring is unchanged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum FrameError {
    /// The frame is too short for a kind and a version.
    #[error("a frame of {have} bytes is too short")]
    Empty {
        /// Its length in bytes.
        have: usize,
    },
    /// The kind is unknown.
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    /// The frame has another format version.
    #[error("frame format version is {got}, not {VERSION}")]
    Version {
        /// The version in the frame.
        got: u8,
    },
    /// The frame ends too early.
    #[error("{kind} needs {need} bytes, {have} left")]
    Truncated {
        /// The kind in the frame's head.
        kind: FrameKind,
        /// Bytes that the next field needs.
        need: usize,
        /// Bytes that are left.
        have: usize,
    },
    /// A list has too many entries.
    #[error("{kind} lists {count}, more than {max}")]
    TooMany {
        /// The kind in the frame's head.
        kind: FrameKind,
        /// Number of entries.
        count: usize,
        /// Maximum number of entries.
        max: usize,
    },
    /// The frame contains node id 0, which no node has.
    #[error("{kind} names node 0")]
    NodeZero {
        /// The kind in the frame's head.
        kind: FrameKind,
    },
    /// Members are not in ascending order, or one is listed twice.
    #[error("{kind} lists its members out of order")]
    Unsorted {
        /// The kind in the frame's head.
        kind: FrameKind,
    },
    /// The values of its fields are inconsistent.
    #[error("{kind} is inconsistent: {what}")]
    Contradiction {
        /// The kind in the frame's head.
        kind: FrameKind,
        /// The inconsistency.
        what: &'static str,
    },
}

/// A decoded frame of any kind.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Frame<'a> {
    /// The regular token.
    Token(Token),
    /// An ordered frame. Its bytes are borrowed, not copied.
    Regular(Regular<'a>),
    /// A proposal of members for a new ring.
    Join(Join),
    /// The token that forms a ring.
    CommitToken(CommitToken),
    /// The announcement of an installed ring.
    MergeDetect(MergeDetect),
    /// A request for a held token, because a member has messages to send.
    HoldCancel(HoldCancel),
    /// The sender is leaving the ring.
    Leave(Leave),
    /// The acknowledgement of a duplicate token.
    TokenAck(TokenAck),
    /// A fragment of a frame that is larger than a datagram.
    Part(Part<'a>),
    /// A call to the other members, or an answer to one.
    RollCall(RollCall),
    /// A request for frames, to their sender.
    Nack(Nack),
}

impl<'a> Frame<'a> {
    /// The kind of the frame.
    pub fn kind(&self) -> FrameKind {
        match self {
            Self::Token(_) => FrameKind::Token,
            Self::Regular(_) => FrameKind::Regular,
            Self::Join(_) => FrameKind::Join,
            Self::CommitToken(_) => FrameKind::CommitToken,
            Self::MergeDetect(_) => FrameKind::MergeDetect,
            Self::HoldCancel(_) => FrameKind::HoldCancel,
            Self::Leave(_) => FrameKind::Leave,
            Self::TokenAck(_) => FrameKind::TokenAck,
            Self::Part(_) => FrameKind::Part,
            Self::RollCall(_) => FrameKind::RollCall,
            Self::Nack(_) => FrameKind::Nack,
        }
    }

    /// Decodes one frame.
    ///
    /// # Errors
    /// If it is not a well-formed frame of [`VERSION`].
    pub fn decode(bytes: &'a [u8]) -> Result<Self, FrameError> {
        let kind = frame_kind(bytes)?;
        let body = bytes.get(2..).unwrap_or_default();
        match kind {
            FrameKind::Token => Token::decode(body).map(Self::Token),
            FrameKind::Regular => Regular::decode(bytes).map(Self::Regular),
            FrameKind::Join => Join::decode(body).map(Self::Join),
            FrameKind::CommitToken => CommitToken::decode(body).map(Self::CommitToken),
            FrameKind::MergeDetect => MergeDetect::decode(body).map(Self::MergeDetect),
            FrameKind::HoldCancel => HoldCancel::decode(body).map(Self::HoldCancel),
            FrameKind::Leave => Leave::decode(body).map(Self::Leave),
            FrameKind::TokenAck => TokenAck::decode(body).map(Self::TokenAck),
            FrameKind::Part => Part::decode(body).map(Self::Part),
            FrameKind::RollCall => RollCall::decode(body).map(Self::RollCall),
            FrameKind::Nack => Nack::decode(body).map(Self::Nack),
        }
    }
}

fn frame_kind(bytes: &[u8]) -> Result<FrameKind, FrameError> {
    let &[kind, version, ..] = bytes else {
        return Err(FrameError::Empty { have: bytes.len() });
    };
    if version != VERSION {
        return Err(FrameError::Version { got: version });
    }
    FrameKind::from_number(kind).ok_or(FrameError::UnknownKind(kind))
}

pub(crate) fn put_head(out: &mut bytes::BytesMut, kind: FrameKind) {
    out.extend_from_slice(&[kind as u8, VERSION]);
}

/// Checks that a list is strictly ascending, so that it has no duplicates.
pub(crate) fn check_sorted<T: Ord>(kind: FrameKind, items: &[T]) -> Result<(), FrameError> {
    if items.is_sorted_by(|a, b| a < b) {
        Ok(())
    } else {
        Err(FrameError::Unsorted { kind })
    }
}

#[cfg(test)]
mod tests;
