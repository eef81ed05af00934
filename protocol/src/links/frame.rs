//! Link frames: the frames that links exchange with each other. Their keys are derived from the
//! cluster key.

use bytes::Buf;

use super::Tally;
use crate::{identity::BootId, time::Instant, version::Versions};

/// A number that its issuer uses only once: its clock in nanoseconds, which also gives the
/// challenge's age.
///
/// It need not be secret. Every echo is authenticated, and no echo can have been recorded before
/// the challenge was issued. The lowest bit is set if the datagram that carried it had at least the
/// base size, so the issuer need not store that.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Challenge(pub u64);

impl Challenge {
    /// Time of issue on the issuer's clock.
    pub const fn issued(self) -> Instant {
        Instant::from_nanos(self.0 & !1)
    }

    /// Whether it was sent in a datagram of at least the base size. If the echo also arrives in
    /// such a datagram, the path carries the base size in both directions.
    pub const fn is_base(self) -> bool {
        self.0 & 1 == 1
    }
}

/// The recipient's session and one of its challenges, sent back to it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Echo {
    /// The incarnation of the recipient.
    pub session: BootId,
    /// The last challenge received from that incarnation.
    pub challenge: Challenge,
}

/// What the echo in a link frame proves. The challenge is the one that it echoes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Proof {
    /// There is no echo, or it is too old. The frame may be a replay.
    Nothing,
    /// The sender is alive. But the challenge or its echo was in a small packet, so the path may
    /// still drop the frames of the ring.
    Alive(Challenge),
    /// The sender is alive, and packets of the base size pass in both directions.
    UsablePath(Challenge),
}

impl Proof {
    /// The echoed challenge, if the sender is alive.
    pub(super) const fn echoed(self) -> Option<Challenge> {
        match self {
            Self::Nothing => None,
            Self::Alive(echoed) | Self::UsablePath(echoed) => Some(echoed),
        }
    }
}

/// The purpose of a link frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// The sender has no session with the recipient. Requires an answer.
    Hello,
    /// A heartbeat. Requires an answer.
    Ping(Echo),
    /// The answer to a hello, a ping or a probe.
    Pong(Echo),
    /// A request to prove that the recipient is alive. It answers a hello whose sender uses the
    /// node id of another proven incarnation. Requires an answer, and does not mean that the sender
    /// was accepted.
    Probe(Echo),
    /// The recipient's node id is in use by another running node. Only the incarnation that the
    /// frame echoes obeys it.
    Refused(Echo),
    /// The sender's daemon has crashed. Its crash notifier sends this; see
    /// [`CrashNotice`](super::CrashNotice). Needs no answer.
    Crashed,
    /// The first message of a Noise handshake, which asks for the recipient's sender keys. It
    /// follows the frame.
    KeyRequest,
    /// The second message, with the sender keys.
    KeyGrant(RequestId),
}

/// Names the key request that a grant answers. Nobody can make another request with the same id and
/// still read its answer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RequestId {
    /// The incarnation that the request has named as its sender.
    pub session: BootId,
    /// The first 8 bytes of its ephemeral public key.
    pub ephemeral: u64,
}

/// A link frame. An answer is as long as its request, up to the base size.
///
/// The padding is not read: a later version may begin it with more fields, such as bits for
/// features. A node that does not speak that version then finds zeros there, or ignores them.
///
/// | bytes  | field          | note                                                      |
/// |--------|----------------|-----------------------------------------------------------|
/// | 0      | kind           | 1 hello, 2 ping, 3 pong, 4 probe, 5 refused, 7 crashed, 8 key request, 9 key grant |
/// | 1      | avoided        | [`avoided`](Self::avoided), one bit for each link         |
/// | 2      | oldest         | the oldest version that the sender speaks, see [`Versions`] |
/// | 3      | newest         | the newest one                                            |
/// | 4..12  | challenge      | the sender's, to be echoed                                |
/// | 12..20 | echo session   | [`Echo::session`]; in a key grant, [`RequestId`] takes both fields |
/// | 20..28 | echo challenge | [`Echo::challenge`]; both are zero in the other kinds |
/// | 28..40 | tally          | [`Tally`]: sent, seen, received                           |
/// | 40..44 | sender key     | the number of the sender's current key                    |
/// | 44..   | padding        | zeros; tests whether a datagram of this size passes       |
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct LinkFrame {
    /// The purpose, in most cases with an echo.
    pub kind: Kind,
    /// Links over which the sender does not reach the recipient, or only unreliably, while another
    /// one works. The lowest bit is link 0. The recipient should avoid them, too.
    pub avoided: u8,
    /// The versions that the sender speaks.
    pub versions: Versions,
    /// The sender's challenge, to be echoed by the recipient.
    pub challenge: Challenge,
    /// Counters of the frames sent and received on this link.
    pub tally: Tally,
    /// The number of the key with which the sender seals the ring's frames.
    pub sender_key: u32,
}

/// Why an authentic link frame was rejected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LinkFrameError {
    /// The frame is too short.
    #[error("a link frame has at least {} bytes, not {have}", LinkFrame::BYTES)]
    Length {
        /// Its length in bytes.
        have: usize,
    },
    /// The frame has an unknown kind.
    #[error("link frame kind {kind} is unknown")]
    Kind {
        /// The code in the first byte.
        kind: u8,
    },
    /// A kind without an echo has one.
    #[error("reserved bytes of a link frame are set")]
    Reserved,
}

impl LinkFrame {
    /// Length in bytes without padding.
    pub const BYTES: usize = 44;

    /// The echo, if this kind has one.
    pub const fn echo(&self) -> Option<Echo> {
        match self.kind {
            Kind::Hello | Kind::Crashed | Kind::KeyRequest | Kind::KeyGrant(_) => None,
            Kind::Ping(echo) | Kind::Pong(echo) | Kind::Probe(echo) | Kind::Refused(echo) => {
                Some(echo)
            }
        }
    }

    /// Encodes the frame without padding.
    pub fn encode(&self) -> [u8; Self::BYTES] {
        let echo = match self.kind {
            Kind::KeyGrant(request) => Echo {
                session: request.session,
                challenge: Challenge(request.ephemeral),
            },
            _ => self.echo().unwrap_or(NO_ECHO),
        };
        let mut bytes = [0; Self::BYTES];
        bytes[0] = match self.kind {
            Kind::Hello => 1,
            Kind::Ping(_) => 2,
            Kind::Pong(_) => 3,
            Kind::Probe(_) => 4,
            Kind::Refused(_) => 5,
            Kind::Crashed => 7,
            Kind::KeyRequest => 8,
            Kind::KeyGrant(_) => 9,
        };
        bytes[1] = self.avoided;
        bytes[2..4].copy_from_slice(&[self.versions.oldest, self.versions.newest]);
        bytes[4..12].copy_from_slice(&self.challenge.0.to_be_bytes());
        bytes[12..20].copy_from_slice(&echo.session.0.to_be_bytes());
        bytes[20..28].copy_from_slice(&echo.challenge.0.to_be_bytes());
        bytes[28..32].copy_from_slice(&self.tally.sent.to_be_bytes());
        bytes[32..36].copy_from_slice(&self.tally.seen.to_be_bytes());
        bytes[36..40].copy_from_slice(&self.tally.received.to_be_bytes());
        bytes[40..44].copy_from_slice(&self.sender_key.to_be_bytes());
        bytes
    }

    /// Encodes the frame, padded with zeros to `bytes` bytes if that is longer.
    pub fn encode_padded(&self, bytes: usize) -> Vec<u8> {
        let mut data = self.encode().to_vec();
        data.resize(bytes.max(Self::BYTES), 0);
        data
    }

    /// Decodes a frame with its padding.
    ///
    /// # Errors
    /// If the bytes are not a valid link frame.
    pub fn decode(bytes: &[u8]) -> Result<Self, LinkFrameError> {
        let bytes = bytes
            .first_chunk::<{ Self::BYTES }>()
            .ok_or(LinkFrameError::Length { have: bytes.len() })?;
        let word = |at: usize| (&bytes[at..]).get_u64();
        let echo = Echo {
            session: BootId(word(12)),
            challenge: Challenge(word(20)),
        };
        let kind = match bytes[0] {
            1 if echo == NO_ECHO => Kind::Hello,
            7 if echo == NO_ECHO => Kind::Crashed,
            8 if echo == NO_ECHO => Kind::KeyRequest,
            9 => Kind::KeyGrant(RequestId {
                session: echo.session,
                ephemeral: echo.challenge.0,
            }),
            1 | 7 | 8 => return Err(LinkFrameError::Reserved),
            2 => Kind::Ping(echo),
            3 => Kind::Pong(echo),
            4 => Kind::Probe(echo),
            5 => Kind::Refused(echo),
            kind => return Err(LinkFrameError::Kind { kind }),
        };
        let half = |at: usize| (&bytes[at..]).get_u32();
        let tally = Tally {
            sent: half(28),
            seen: half(32),
            received: half(36),
        };
        let versions = Versions {
            oldest: bytes[2],
            newest: bytes[3],
        };
        Ok(Self {
            kind,
            avoided: bytes[1],
            versions,
            challenge: Challenge(word(4)),
            tally,
            sender_key: half(40),
        })
    }
}

/// The content of the echo fields in frames without an echo.
const NO_ECHO: Echo = Echo {
    session: BootId(0),
    challenge: Challenge(0),
};

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PING: [u8; 44] = [
        2, 0b10, 6, 7, // kind, avoided links, versions
        0, 0, 0, 0, 0, 0, 0x12, 0x34, // challenge
        0xfe, 0xdc, 0xba, 0x98, 0x76, 0x54, 0x32, 0x10, // echo session
        0, 0, 0, 0, 0x3b, 0x9a, 0xca, 0x00, // echo challenge, one second
        0, 0, 1, 2, 0, 0, 0, 3, 0, 0, 0, 4, // tally
        0, 0, 0, 5, // sender key
    ];

    const VERSIONS: Versions = Versions {
        oldest: 6,
        newest: 7,
    };
    const TALLY: Tally = Tally {
        sent: 0x102,
        seen: 3,
        received: 4,
    };

    #[test]
    fn a_link_frame_is_these_bytes() {
        let echo = Echo {
            session: BootId(0xfedc_ba98_7654_3210),
            challenge: Challenge(1_000_000_000),
        };
        for (code, kind) in [
            (2, Kind::Ping(echo)),
            (3, Kind::Pong(echo)),
            (4, Kind::Probe(echo)),
            (5, Kind::Refused(echo)),
        ] {
            let mut bytes = PING;
            bytes[0] = code;
            let frame = LinkFrame {
                kind,
                avoided: 0b10,
                versions: VERSIONS,
                challenge: Challenge(0x1234),
                tally: TALLY,
                sender_key: 5,
            };
            assert_eq!(frame.encode(), bytes);
            assert_eq!(LinkFrame::decode(&bytes), Ok(frame));
        }
        let mut hello = PING;
        hello[0] = 1;
        hello[12..].fill(0);
        let frame = LinkFrame {
            kind: Kind::Hello,
            avoided: 0b10,
            versions: VERSIONS,
            challenge: Challenge(0x1234),
            tally: Tally::default(),
            sender_key: 0,
        };
        assert_eq!(frame.encode(), hello);
        assert_eq!(LinkFrame::decode(&hello), Ok(frame));
    }

    #[test]
    fn a_crash_notice_has_no_content() {
        let mut bytes = [0; LinkFrame::BYTES];
        bytes[0] = 7;
        let frame = LinkFrame::decode(&bytes).unwrap();
        assert_eq!(
            (frame.kind, frame.echo(), frame.encode()),
            (Kind::Crashed, None, bytes)
        );
        bytes[19] = 1;
        assert_eq!(LinkFrame::decode(&bytes), Err(LinkFrameError::Reserved));
    }

    #[test]
    fn what_is_not_a_link_frame_is_named() {
        for length in 0..PING.len() {
            assert_eq!(
                LinkFrame::decode(&PING[..length]),
                Err(LinkFrameError::Length { have: length })
            );
        }
        let with = |at: usize, byte: u8| {
            let mut bytes = PING;
            bytes[at] = byte;
            LinkFrame::decode(&bytes)
        };
        assert_eq!(with(0, 0), Err(LinkFrameError::Kind { kind: 0 }));
        assert_eq!(with(0, 10), Err(LinkFrameError::Kind { kind: 10 }));
        assert_eq!(with(0, 1), Err(LinkFrameError::Reserved));
        let mut padded = [&PING[..], &[0; 1_400]].concat();
        padded[44] = 1;
        assert_eq!(
            LinkFrame::decode(&padded),
            LinkFrame::decode(&PING),
            "fields of a later version are ignored"
        );
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_fail(bytes in proptest::collection::vec(any::<u8>(), 0..50)) {
            if let Ok(frame) = LinkFrame::decode(&bytes) {
                prop_assert_eq!(&frame.encode()[..], &bytes[..LinkFrame::BYTES]);
            }
        }
    }
}
