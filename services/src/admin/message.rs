//! The commands that daemons send to each other: the messages of [`Topic::Admin`].
//!
//! Integers are big-endian. Texts are UTF-8 and extend to the end of the message.
//!
//! | bytes  | field    | note                                                       |
//! |--------|----------|------------------------------------------------------------|
//! | 0      | topic    | [`Topic::Admin`]                                           |
//! | 1      | kind     | 1 kill, 2 reload, 3 good, 4 bad, 5 no quorum, 6 absent,    |
//! |        |          | 7 state,                                                   |
//! |        |          | 10 expected pause, 12 restart, 13 answer to a restart,     |
//! |        |          | 14 admit                                                   |
//! |        |          | *kill*                                                     |
//! | 2..6   | node     | the node whose daemon must exit                            |
//! | 6..14  | boot     | its incarnation                                            |
//! | 14..   | reason   | a text for the log                                         |
//! |        |          | *expected pause*                                           |
//! | 2..6   | node     | the node that will be paused                               |
//! | 6..14  | boot     | its incarnation                                            |
//! | 14..18 | seconds  | how long the others wait at most; 0: they no longer do     |
//! |        |          | *restart*                                                  |
//! | 2..6   | node     | the node that must restart                                 |
//! | 6..14  | boot     | its incarnation                                            |
//! |        |          | *answer*, of the node that must restart                    |
//! | 2      | result   | 0 agreed, 1 not the first, 2 needed for quorum, 3 refused  |
//! | 3..    | reason   | of a refusal: a text                                       |
//! |        |          | *admit*                                                    |
//! | 2..6   | node     | the node whose flap damping ends                           |
//! |        |          | *reload*                                                   |
//! | 2..10  | number   | the sender's counter of reload requests                    |
//! | 10     | proposal | only with a proposal: 0 a new cluster key, 2 a new         |
//! |        |          | configuration file; 1 and 3: the same with force           |
//! | 11..35 | base     | only with a file: [`FileProposal::base`], 8 bytes each     |
//! | ..     | content  | [`KeyProposal::wrapped`], or the text of the file          |
//! |        |          | *good*, *bad*, *no quorum* and *absent*: a result         |
//! | 2..10  | seq      | ring id: sequence of the ring that delivered the request   |
//! | 10..14 | rep      | ring id: representative                                    |
//! | 14..18 | nonce    | ring id: nonce                                             |
//! | 18..22 | by       | the node that sent the request                             |
//! | 22..30 | number   | the number of the request                                  |
//! | 30..32 | count    | in *good*: number of listed nodes; in *absent*: of those   |
//! | 32..   | nodes    | 4 bytes each                                               |
//! | ..     | values   | the common settings, one line `name = value` for each      |
//! | 30..   | lines    | in *bad*: a text of at most [`LINES_BYTES_MAX`]            |
//! | 30..   | reason   | in *no quorum*: a text                                     |
//! |        |          | *state*; the part of the sync has the same fields          |
//! | 2..26  | settings | the digest of the settings in use, 8 bytes each            |
//! | 26..34 | key      | the fingerprint of the key in use                          |
//! | 34..42 | stored   | the fingerprint of the key in the key file                 |
//! | 42..50 | version  | of the configuration file                                  |
//! | 50..58 | digest   | of its text                                                |
//! | 58..66 | votes    | the number of the decided voter set on its disk            |
//! | 66     | agreed   | 1 if the next field is valid, else 0                       |
//! | 67..87 | ring     | the fields of the [`Agreement`]                            |
//! | 87..89 | count    | number of nodes in its node list                           |
//! | 89..   | nodes    | 4 bytes each                                               |

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use ipc::message::cfg::REASON_BYTES_MAX;
use protocol::{
    BootId, Member, NodeId, RingId, RingSeq,
    crypto::Fingerprint,
    ring::{Class, Guarantee},
};

use crate::{
    node::{
        effect::{FileProposal, KeyProposal, Proposal},
        installed_file::{Agreement, InstalledFile},
        outbox::{OrderedMessage, Topic},
        settings::{CommonSettings, Digest, SEPARATOR},
    },
    text::cut,
};

/// Maximum size in bytes of the lines in one result. The last line then gives the number of lines that were left out.
pub(crate) const LINES_BYTES_MAX: usize = 32 * 1024;

/// A decoded message.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum AdminMessage {
    /// The daemon of this incarnation must exit immediately. A later incarnation of the node is not affected.
    Kill {
        /// Node and incarnation.
        target: Member,
        /// Text for the log.
        reason: String,
    },
    /// This member will be paused, and the others wait for it.
    ExpectPause {
        /// Node and incarnation.
        target: Member,
        /// The maximum wait. Zero revokes the announcement.
        seconds: u32,
    },
    /// This member must leave the ring and start again.
    Restart(Member),
    /// Whether the sender, which was requested to restart, does so.
    RestartAnswer(RestartAnswer),
    /// All members must end flap damping for this node.
    Admit(NodeId),
    /// All nodes must check their configuration files.
    Reload {
        /// The sender's counter of reload requests.
        number: u64,
        /// What the nodes are to use instead of their key files or configuration files.
        proposal: Option<Proposal>,
    },
    /// Result of the sender's own check.
    CheckResult {
        /// The reload to which the result belongs.
        round: RoundId,
        /// Whether the sender can apply its configuration.
        result: CheckResult,
    },
    /// The sender's state has changed.
    State(MemberState),
}

/// Whether a member restarts.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum RestartAnswer {
    Agreed,
    /// Another member is restarting.
    Second,
    /// The others need it for quorum.
    Needed,
    /// The text gives the reason and the way out.
    Refused(String),
}

/// What a member uses, and what it has on its disk.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct MemberState {
    pub(crate) settings: Digest,
    /// The cluster key in use; 0 without one.
    pub(crate) key: Fingerprint,
    /// The last key that was written to the key file.
    pub(crate) stored_key: Fingerprint,
    pub(crate) file: InstalledFile,
    /// The number of the decided voter set on its disk; 0 without one.
    pub(crate) stored_votes: u64,
}

/// Identifies a reload. It is unique: ring ids never repeat, and within a ring each incarnation counts its requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct RoundId {
    /// The ring that delivered the request.
    pub(crate) ring: RingId,
    /// The node that sent the request.
    pub(crate) by: NodeId,
    /// That node's counter of requests.
    pub(crate) number: u64,
}

/// The result of a node's check of its own configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum CheckResult {
    /// The configuration can be applied, if these settings are the same on all nodes.
    Good(CommonSettings),
    /// The configuration cannot be applied. The lines give the reasons.
    Bad(Vec<String>),
    /// The ring has no quorum, or cannot change its votes as proposed. The text gives the reason and the way out.
    NoQuorum(String),
    /// These listed nodes would miss a new cluster key.
    Absent(Vec<NodeId>),
    /// The proposed file lacks this node, and none of its clients objects.
    AgreesToLeave,
}

/// Why a message was dropped.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum AdminMessageError {
    #[error("message is truncated")]
    Truncated,
    #[error("unknown message kind {0}")]
    UnknownKind(u8),
    #[error("message contains node id 0")]
    NoNode,
}

impl From<TryGetError> for AdminMessageError {
    fn from(_: TryGetError) -> Self {
        Self::Truncated
    }
}

const KIND_KILL: u8 = 1;
const KIND_PAUSE: u8 = 10;
const KIND_RESTART: u8 = 12;
const KIND_RESTART_ANSWER: u8 = 13;
const KIND_ADMIT: u8 = 14;
const KIND_RELOAD: u8 = 2;
const KIND_GOOD: u8 = 3;
const KIND_BAD: u8 = 4;
const KIND_NO_QUORUM: u8 = 5;
const KIND_ABSENT: u8 = 6;
const KIND_STATE: u8 = 7;

const PROPOSAL_KEY: u8 = 0;
const PROPOSAL_KEY_FORCED: u8 = 1;
const PROPOSAL_FILE: u8 = 2;
const PROPOSAL_FILE_FORCED: u8 = 3;

impl AdminMessage {
    /// Wraps the message for the ring. A result is sent as a safe message: a node that acts on the last result then
    /// knows that all members hold it. The same holds for a pause: it may begin as soon as its announcement is delivered.
    pub(crate) fn send(&self) -> OrderedMessage {
        let guarantee = match self {
            Self::CheckResult { .. } | Self::ExpectPause { .. } => Guarantee::Safe,
            _ => Guarantee::Agreed,
        };
        OrderedMessage {
            class: Class::Control,
            guarantee,
            origin: None,
            process: None,
            head: self.encode(),
            body: Bytes::new(),
        }
    }

    fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_u8(Topic::Admin as u8);
        match self {
            Self::Kill { target, reason } => {
                bytes.put_u8(KIND_KILL);
                bytes.put_u32(target.node.get());
                bytes.put_u64(target.boot.0);
                bytes.put_slice(cut(reason, REASON_BYTES_MAX).as_bytes());
            }
            Self::ExpectPause { target, seconds } => {
                bytes.put_u8(KIND_PAUSE);
                bytes.put_u32(target.node.get());
                bytes.put_u64(target.boot.0);
                bytes.put_u32(*seconds);
            }
            Self::Restart(target) => {
                bytes.put_u8(KIND_RESTART);
                bytes.put_u32(target.node.get());
                bytes.put_u64(target.boot.0);
            }
            Self::RestartAnswer(answer) => {
                bytes.put_u8(KIND_RESTART_ANSWER);
                let (result, reason) = match answer {
                    RestartAnswer::Agreed => (0, ""),
                    RestartAnswer::Second => (1, ""),
                    RestartAnswer::Needed => (2, ""),
                    RestartAnswer::Refused(reason) => (3, cut(reason, LINES_BYTES_MAX)),
                };
                bytes.put_u8(result);
                bytes.put_slice(reason.as_bytes());
            }
            Self::Admit(node) => {
                bytes.put_u8(KIND_ADMIT);
                bytes.put_u32(node.get());
            }
            Self::Reload { number, proposal } => {
                bytes.put_u8(KIND_RELOAD);
                bytes.put_u64(*number);
                let (kind, content) = match proposal {
                    None => return bytes.freeze(),
                    Some(Proposal::Unknown(kind)) => (*kind, &Bytes::new()),
                    Some(Proposal::Key(KeyProposal {
                        wrapped,
                        force: false,
                    })) => (PROPOSAL_KEY, wrapped),
                    Some(Proposal::Key(KeyProposal { wrapped, .. })) => {
                        (PROPOSAL_KEY_FORCED, wrapped)
                    }
                    Some(Proposal::File(FileProposal { text, base, force })) => {
                        bytes.put_u8(if *force {
                            PROPOSAL_FILE_FORCED
                        } else {
                            PROPOSAL_FILE
                        });
                        base.iter().for_each(|hash| bytes.put_u64(*hash));
                        bytes.put_slice(text);
                        return bytes.freeze();
                    }
                };
                bytes.put_u8(kind);
                bytes.put_slice(content);
            }
            Self::State(state) => {
                bytes.put_u8(KIND_STATE);
                bytes.put_slice(&state.encode());
            }
            Self::CheckResult { round, result } => {
                bytes.put_u8(match result {
                    CheckResult::Good(_) | CheckResult::AgreesToLeave => KIND_GOOD,
                    CheckResult::Bad(_) => KIND_BAD,
                    CheckResult::NoQuorum(_) => KIND_NO_QUORUM,
                    CheckResult::Absent(_) => KIND_ABSENT,
                });
                bytes.put_u64(round.ring.seq.0);
                bytes.put_u32(round.ring.rep.get());
                bytes.put_u32(round.ring.nonce);
                bytes.put_u32(round.by.get());
                bytes.put_u64(round.number);
                match result {
                    CheckResult::Good(common) => {
                        put_nodes(&common.nodes, &mut bytes);
                        let line = |(name, value)| format!("{name}{SEPARATOR}{value}");
                        bytes.put_slice(
                            text(&common.values.iter().map(line).collect::<Vec<_>>()).as_bytes(),
                        );
                    }
                    CheckResult::Bad(lines) => bytes.put_slice(text(lines).as_bytes()),
                    CheckResult::NoQuorum(reason) => {
                        bytes.put_slice(cut(reason, LINES_BYTES_MAX).as_bytes());
                    }
                    CheckResult::AgreesToLeave => put_nodes(&[], &mut bytes),
                    CheckResult::Absent(nodes) => put_nodes(nodes, &mut bytes),
                }
            }
        }
        bytes.freeze()
    }

    /// Decodes a message of [`Topic::Admin`].
    pub(crate) fn decode(message: &Bytes) -> Result<Self, AdminMessageError> {
        let mut rest: &[u8] = message;
        rest.try_get_u8()?; // The topic: the caller has dispatched on it.
        let kind = rest.try_get_u8()?;
        Ok(match kind {
            KIND_KILL => {
                let target = Member {
                    node: node(rest.try_get_u32()?)?,
                    boot: BootId(rest.try_get_u64()?),
                };
                let reason = String::from_utf8_lossy(rest);
                Self::Kill {
                    target,
                    reason: cut(&reason, REASON_BYTES_MAX).to_owned(),
                }
            }
            KIND_PAUSE => {
                let target = Member {
                    node: node(rest.try_get_u32()?)?,
                    boot: BootId(rest.try_get_u64()?),
                };
                Self::ExpectPause {
                    target,
                    seconds: rest.try_get_u32()?,
                }
            }
            KIND_RESTART => Self::Restart(Member {
                node: node(rest.try_get_u32()?)?,
                boot: BootId(rest.try_get_u64()?),
            }),
            KIND_RESTART_ANSWER => Self::RestartAnswer(match rest.try_get_u8()? {
                0 => RestartAnswer::Agreed,
                1 => RestartAnswer::Second,
                2 => RestartAnswer::Needed,
                _ => RestartAnswer::Refused(
                    cut(&String::from_utf8_lossy(rest), LINES_BYTES_MAX).to_owned(),
                ),
            }),
            KIND_ADMIT => Self::Admit(node(rest.try_get_u32()?)?),
            KIND_RELOAD => {
                let number = rest.try_get_u64()?;
                let proposal = match rest.split_first() {
                    None => None,
                    Some((&kind @ (PROPOSAL_FILE | PROPOSAL_FILE_FORCED), mut text)) => {
                        let base = [
                            text.try_get_u64()?,
                            text.try_get_u64()?,
                            text.try_get_u64()?,
                        ];
                        let force = kind == PROPOSAL_FILE_FORCED;
                        Some(Proposal::File(FileProposal {
                            text: message.slice_ref(text),
                            base,
                            force,
                        }))
                    }
                    Some((&kind @ (PROPOSAL_KEY | PROPOSAL_KEY_FORCED), wrapped)) => {
                        Some(Proposal::Key(KeyProposal {
                            wrapped: message.slice_ref(wrapped),
                            force: kind == PROPOSAL_KEY_FORCED,
                        }))
                    }
                    Some((&kind, _)) => Some(Proposal::Unknown(kind)),
                };
                Self::Reload { number, proposal }
            }
            KIND_STATE => Self::State(MemberState::decode(rest)?),
            KIND_GOOD | KIND_BAD | KIND_NO_QUORUM | KIND_ABSENT => {
                let seq = RingSeq(rest.try_get_u64()?);
                let rep = node(rest.try_get_u32()?)?;
                let ring = RingId {
                    seq,
                    rep,
                    nonce: rest.try_get_u32()?,
                };
                let by = node(rest.try_get_u32()?)?;
                let round = RoundId {
                    ring,
                    by,
                    number: rest.try_get_u64()?,
                };
                let has_nodes = matches!(kind, KIND_GOOD | KIND_ABSENT);
                let nodes = if has_nodes {
                    take_nodes(&mut rest)?
                } else {
                    Vec::new()
                };
                let text = String::from_utf8_lossy(rest);
                let text = cut(&text, LINES_BYTES_MAX);
                let lines = text.split_terminator('\n');
                let pair = |line: &str| {
                    let (name, value) = line.split_once(SEPARATOR).unwrap_or((line, ""));
                    (name.to_owned(), value.to_owned())
                };
                let result = match kind {
                    KIND_GOOD if nodes.is_empty() => CheckResult::AgreesToLeave,
                    KIND_GOOD => CheckResult::Good(CommonSettings {
                        nodes,
                        values: lines.map(pair).collect(),
                    }),
                    KIND_NO_QUORUM => CheckResult::NoQuorum(text.to_owned()),
                    KIND_ABSENT => CheckResult::Absent(nodes),
                    _ => CheckResult::Bad(lines.map(str::to_owned).collect()),
                };
                Self::CheckResult { round, result }
            }
            kind => return Err(AdminMessageError::UnknownKind(kind)),
        })
    }
}

impl MemberState {
    pub(crate) fn encode(&self) -> Bytes {
        let (mut bytes, file) = (BytesMut::new(), &self.file);
        let others = [
            self.key.0,
            self.stored_key.0,
            file.version,
            file.digest,
            self.stored_votes,
        ];
        self.settings
            .parts()
            .into_iter()
            .chain(others)
            .for_each(|number| bytes.put_u64(number));
        bytes.put_u8(file.agreement.is_some().into());
        file.agreement.unwrap_or_default().encode(&mut bytes);
        put_nodes(&file.nodes, &mut bytes);
        bytes.freeze()
    }

    /// Ignores what a later version has appended.
    pub(crate) fn decode(mut rest: &[u8]) -> Result<Self, AdminMessageError> {
        let mut number = || rest.try_get_u64();
        let settings = Digest::from_parts([number()?, number()?, number()?]);
        let (key, stored_key) = (Fingerprint(number()?), Fingerprint(number()?));
        let (version, digest, stored_votes) = (number()?, number()?, number()?);
        let agreement = (rest.try_get_u8()? == 1).then_some(Agreement::decode(&mut rest)?);
        let file = InstalledFile {
            text: Bytes::new(),
            digest,
            version,
            nodes: take_nodes(&mut rest)?,
            agreement,
        };
        Ok(Self {
            settings,
            key,
            stored_key,
            file,
            stored_votes,
        })
    }
}

fn node(number: u32) -> Result<NodeId, AdminMessageError> {
    NodeId::new(number).ok_or(AdminMessageError::NoNode)
}

fn put_nodes(nodes: &[NodeId], bytes: &mut BytesMut) {
    let count = u16::try_from(nodes.len()).unwrap_or(u16::MAX);
    bytes.put_u16(count);
    nodes
        .iter()
        .take(count.into())
        .for_each(|node| bytes.put_u32(node.get()));
}

fn take_nodes(rest: &mut &[u8]) -> Result<Vec<NodeId>, AdminMessageError> {
    (0..rest.try_get_u16()?)
        .map(|_| node(rest.try_get_u32()?))
        .collect()
}

/// Joins the lines to one text. If they exceed [`LINES_BYTES_MAX`], the last line gives the number of missing lines.
fn text(lines: &[String]) -> String {
    const ROOM: usize = LINES_BYTES_MAX - 64;
    let mut text = String::new();
    for (index, line) in lines.iter().enumerate() {
        let line = cut(line, ROOM);
        if text.len() + line.len() + 1 > ROOM {
            text += &format!("and {} more lines", lines.len() - index);
            break;
        }
        text += &line.replace('\n', " ");
        text.push('\n');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u32) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn round() -> RoundId {
        let ring = RingId {
            seq: RingSeq(0x0102),
            rep: node(3),
            nonce: 4,
        };
        RoundId {
            ring,
            by: node(5),
            number: 6,
        }
    }

    fn bad(lines: &[String]) -> AdminMessage {
        AdminMessage::CheckResult {
            round: round(),
            result: CheckResult::Bad(lines.to_vec()),
        }
    }

    #[test]
    fn bytes_are_where_the_table_says() {
        let target = Member {
            node: node(0x0a0b),
            boot: BootId(7),
        };
        let kill = AdminMessage::Kill {
            target,
            reason: "why".into(),
        };
        assert_eq!(
            kill.encode()[..],
            *b"\x04\x01\0\0\x0a\x0b\0\0\0\0\0\0\0\x07why"
        );
        let (restart, answer) = (
            AdminMessage::Restart(target),
            AdminMessage::RestartAnswer(RestartAnswer::Refused("why".into())),
        );
        assert_eq!(
            restart.encode()[..],
            *b"\x04\x0c\0\0\x0a\x0b\0\0\0\0\0\0\0\x07"
        );
        assert_eq!(answer.encode()[..], *b"\x04\x0d\x03why");
        assert_eq!(
            AdminMessage::Admit(node(0x0a0b)).encode()[..],
            *b"\x04\x0e\0\0\x0a\x0b"
        );
        let pause = AdminMessage::ExpectPause {
            target,
            seconds: 30,
        };
        assert_eq!(
            pause.encode()[..],
            *b"\x04\x0a\0\0\x0a\x0b\0\0\0\0\0\0\0\x07\0\0\0\x1e"
        );
        assert_eq!(pause.send().guarantee, Guarantee::Safe);
        let reload = AdminMessage::Reload {
            number: 9,
            proposal: None,
        };
        assert_eq!(reload.encode()[..], *b"\x04\x02\0\0\0\0\0\0\0\x09");
        let key = KeyProposal {
            wrapped: Bytes::from_static(b"secret"),
            force: true,
        };
        let rotation = AdminMessage::Reload {
            number: 9,
            proposal: Some(Proposal::Key(key)),
        };
        assert_eq!(
            rotation.encode()[..],
            *b"\x04\x02\0\0\0\0\0\0\0\x09\x01secret"
        );
        let file = Proposal::File(FileProposal {
            text: Bytes::from_static(b"[totem]"),
            base: [1, 2, 3],
            force: true,
        });
        let distribution = AdminMessage::Reload {
            number: 9,
            proposal: Some(file),
        };
        let base = b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03";
        let head = b"\x04\x02\0\0\0\0\0\0\0\x09\x03";
        assert_eq!(
            distribution.encode()[..],
            [&head[..], base, b"[totem]"].concat()
        );

        let head = b"\0\0\0\0\0\0\x01\x02\0\0\0\x03\0\0\0\x04\0\0\0\x05\0\0\0\0\0\0\0\x06";
        let values =
            [("a", "1"), ("b", "2 ms")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        let common = CommonSettings {
            nodes: vec![node(1), node(0x0203)],
            values: values.into(),
        };
        let good = AdminMessage::CheckResult {
            round: round(),
            result: CheckResult::Good(common),
        };
        let common = b"\0\x02\0\0\0\x01\0\0\x02\x03a = 1\nb = 2 ms\n";
        assert_eq!(good.encode()[..], [&b"\x04\x03"[..], head, common].concat());
        assert_eq!(good.send().guarantee, Guarantee::Safe);
        let lines = ["f:1:2: a".to_owned(), "f:3:4: b".to_owned()];
        assert_eq!(
            bad(&lines).encode()[..],
            [&b"\x04\x04"[..], head, b"f:1:2: a\nf:3:4: b\n"].concat()
        );

        let result = |result| AdminMessage::CheckResult {
            round: round(),
            result,
        };
        let no_quorum = result(CheckResult::NoQuorum("why".to_owned()));
        assert_eq!(
            no_quorum.encode()[..],
            [&b"\x04\x05"[..], head, b"why"].concat()
        );
        let absent = result(CheckResult::Absent(vec![node(3)]));
        assert_eq!(
            absent.encode()[..],
            [&b"\x04\x06"[..], head, b"\0\x01\0\0\0\x03"].concat()
        );

        let agreement = Some(Agreement {
            forced: 0,
            seq: 8,
            rep: 9,
            round: 10,
        });
        let state = AdminMessage::State(MemberState {
            settings: Digest::from_parts([1, 2, 3]),
            key: Fingerprint(4),
            stored_key: Fingerprint(5),
            stored_votes: 8,
            file: InstalledFile {
                text: Bytes::new(),
                version: 6,
                digest: 7,
                nodes: vec![node(11)],
                agreement,
            },
        });
        let numbers: Vec<u8> = (1..=8).flat_map(u64::to_be_bytes).collect();
        let rest = b"\x01\0\0\0\0\0\0\0\0\0\0\0\x08\0\0\0\x09\0\0\0\x0a\0\x01\0\0\0\x0b";
        assert_eq!(
            state.encode()[..],
            [&b"\x04\x07"[..], &numbers, rest].concat()
        );

        let others = [
            pause,
            restart,
            answer,
            reload,
            rotation,
            distribution,
            no_quorum,
            absent,
            state,
        ];
        for message in others
            .into_iter()
            .chain([kill, good, bad(&lines), bad(&[])])
        {
            assert_eq!(AdminMessage::decode(&message.encode()), Ok(message));
        }
    }

    #[test]
    fn what_is_too_short_or_unknown_is_named() {
        let common = CommonSettings {
            nodes: vec![node(1)],
            ..CommonSettings::default()
        };
        let bytes = AdminMessage::CheckResult {
            round: round(),
            result: CheckResult::Good(common),
        }
        .encode();
        for len in 1..bytes.len() {
            assert_eq!(
                AdminMessage::decode(&bytes.slice(..len)),
                Err(AdminMessageError::Truncated),
                "{len}"
            );
        }
        let decode = |bytes: &'static [u8]| AdminMessage::decode(&Bytes::from_static(bytes));
        assert_eq!(decode(b"\x04\x0f"), Err(AdminMessageError::UnknownKind(15)));
        let later = b"\x04\x02\0\0\0\0\0\0\0\x09\x04what";
        assert_eq!(
            decode(later),
            Ok(AdminMessage::Reload {
                number: 9,
                proposal: Some(Proposal::Unknown(4))
            })
        );
        assert_eq!(
            decode(&[4, 1, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1, 1, 1]),
            Err(AdminMessageError::NoNode)
        );
    }

    #[test]
    fn a_result_has_a_limit_and_says_what_it_leaves_out() {
        let lines: Vec<String> = (0..10_000).map(|number| format!("line {number}")).collect();
        let message = bad(&lines).encode();
        assert!(message.len() <= 30 + LINES_BYTES_MAX, "{}", message.len());
        let Ok(AdminMessage::CheckResult {
            result: CheckResult::Bad(told),
            ..
        }) = AdminMessage::decode(&message)
        else {
            panic!("a result");
        };
        assert_eq!(told[..told.len() - 1], lines[..told.len() - 1]);
        let left_out = 10_000 - (told.len() - 1);
        assert_eq!(
            told.last().map(String::as_str),
            Some(format!("and {left_out} more lines").as_str())
        );
        assert!(bad(&["x".repeat(100_000)]).encode().len() <= 30 + LINES_BYTES_MAX);
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let (target, text) = (
            Member {
                node: node(1),
                boot: BootId(2),
            },
            || "text".to_owned(),
        );
        let proposals = [false, true].into_iter().flat_map(|force| {
            let file = FileProposal {
                text: Bytes::from_static(b"file"),
                base: [1, 2, 3],
                force,
            };
            [
                Proposal::Key(KeyProposal {
                    wrapped: Bytes::from_static(b"key"),
                    force,
                }),
                Proposal::File(file),
            ]
        });
        let reloads = (1..).zip(proposals.map(Some).chain([None]));
        let common = CommonSettings {
            nodes: vec![node(1)],
            values: [("name".to_owned(), text())].into(),
        };
        let results = [
            CheckResult::Good(common),
            CheckResult::Bad(vec![text()]),
            CheckResult::NoQuorum("reason".to_owned()),
            CheckResult::Absent(vec![node(1)]),
        ];
        let answers = [
            RestartAnswer::Agreed,
            RestartAnswer::Second,
            RestartAnswer::Needed,
            RestartAnswer::Refused(text()),
        ];
        let agreement = Some(Agreement {
            forced: 7,
            seq: 8,
            rep: 9,
            round: 10,
        });
        let state = MemberState {
            settings: Digest::from_parts([1, 2, 3]),
            key: Fingerprint(4),
            stored_key: Fingerprint(5),
            stored_votes: 6,
            file: InstalledFile {
                agreement,
                ..InstalledFile::new(Bytes::from_static(b"file"), 11, vec![node(12)])
            },
        };
        let others = [
            AdminMessage::Kill {
                target,
                reason: text(),
            },
            AdminMessage::ExpectPause { target, seconds: 3 },
            AdminMessage::Restart(target),
            AdminMessage::Admit(node(1)),
            AdminMessage::State(state),
        ];
        let examples = (reloads
            .map(|(number, proposal)| AdminMessage::Reload { number, proposal }))
        .chain(results.map(|result| AdminMessage::CheckResult {
            round: round(),
            result,
        }))
        .chain(answers.map(AdminMessage::RestartAnswer))
        .chain(others);
        samples::check_bytes(
            "wire/admin",
            &[1],
            examples.map(|message| message.encode()),
            |bytes| {
                Some(
                    AdminMessage::decode(&Bytes::copy_from_slice(bytes))
                        .ok()?
                        .encode()
                        .into(),
                )
            },
        );
    }
}
