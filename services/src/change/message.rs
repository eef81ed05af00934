//! The messages of [`Topic::Change`], in [`codec`].

use std::sync::Arc;

use protocol::{
    NodeId, RingId,
    crypto::Fingerprint,
    ring::{Class, Guarantee},
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{
    node::{
        codec::{self, CutText, REFUSAL_BYTES_MAX},
        effect::Proposal,
        installed_file::InstalledFile,
        outbox::{OrderedMessage, Topic},
        settings::{CommonSettings, Digest},
    },
    text::cut,
};

/// A decoded message.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum ChangeMessage {
    /// All nodes must check their configuration files.
    Reload {
        /// The sender's counter of reload requests.
        number: u64,
        /// What the nodes are to use instead of their key files or configuration files.
        proposal: Option<Proposal>,
        /// Whether a client is told of success even if the files differ, so that the members
        /// [retry](super::retry). Not sent otherwise.
        #[serde(
            deserialize_with = "codec::if_present",
            skip_serializing_if = "Option::is_none"
        )]
        may_defer: Option<bool>,
    },
    /// Result of the sender's own check.
    CheckResult {
        /// The reload to which the result belongs.
        round: RoundId,
        /// Whether the sender can apply its configuration.
        result: CheckResult,
        /// The `config_version` of that configuration; 0 if it is not valid.
        version: u64,
    },
    /// The sender's state has changed.
    State(MemberState),
    /// A reload that applies only if all files have this `config_version`, and only in this ring.
    Retry {
        version: u64,
        ring: protocol::RingSeq,
    },
}

/// What a member uses, and what it has on its disk.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct MemberState {
    pub(super) settings: Digest,
    /// The cluster key in use; 0 without one.
    pub(super) key: Fingerprint,
    /// The last key that was written to the key file.
    pub(super) stored_key: Fingerprint,
    pub(super) file: InstalledFile,
    /// The number of the decided voter set on its disk; 0 without one.
    pub(super) stored_votes: u64,
}

/// Identifies a reload. It is unique: ring ids never repeat, and within a ring each incarnation
/// counts its requests.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct RoundId {
    /// The ring that delivered the request.
    pub(super) ring: RingId,
    /// The node that sent the request.
    pub(super) by: NodeId,
    /// That node's counter of requests. All retries have 0, which is enough because a round ends
    /// only when no result is left in transit.
    pub(super) number: u64,
}

/// The result of a node's check of its own configuration.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum CheckResult {
    /// The configuration can be applied, if these settings are the same on all nodes.
    Good(Arc<CommonSettings>),
    /// The configuration cannot be applied. The lines give the reasons. There are none if the
    /// sender of a retry withdraws it.
    Bad(#[serde(with = "CutLines")] Vec<String>),
    /// The ring has no quorum, or cannot change its votes as proposed. The text gives the reason
    /// and the remedy.
    NoQuorum(#[serde(with = "CutText::<REFUSAL_BYTES_MAX>")] String),
    /// These listed nodes would miss a new cluster key.
    Absent(Vec<NodeId>),
    /// The file lacks this node. If it is proposed, none of the node's clients objects.
    AgreesToLeave,
    /// The same as the result that was delivered first in this round.
    SameAsFirst,
}

impl ChangeMessage {
    /// Wraps the message for the ring.
    pub(super) fn send(&self) -> OrderedMessage {
        let guarantee = match self {
            // A node that acts on the last result must know that all members hold it.
            Self::CheckResult { .. } => Guarantee::Safe,
            _ => Guarantee::Agreed,
        };
        let head = codec::encode(Topic::Change as u8, self);
        OrderedMessage::own(Class::Control, guarantee, head)
    }

    /// `None` if the message is malformed, too long, or of an unknown kind.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        // Byte 1 is the variant. Only the first one, `Reload`, brings a file and may be longer.
        if bytes.len() > REPORT_BYTES_MAX && bytes[1] != 0 {
            return None;
        }
        codec::decode(bytes).ok()
    }
}

/// For `#[serde(with)]`: lines as one text. If they do not fit, the last one counts the rest.
struct CutLines;

impl CutLines {
    fn serialize<S: Serializer>(lines: &[String], to: S) -> Result<S::Ok, S::Error> {
        // The 64 bytes are for the line that counts the rest.
        const ROOM: usize = REFUSAL_BYTES_MAX - 64;
        let mut text = String::new();
        for (index, line) in lines.iter().enumerate() {
            let line = cut(line, ROOM - 1);
            if text.len() + line.len() + 1 > ROOM {
                text += &format!("and {} more lines", lines.len() - index);
                break;
            }
            text += &line.replace('\n', " ");
            text.push('\n');
        }
        to.serialize_str(&text)
    }

    fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Vec<String>, D::Error> {
        let text = CutText::<REFUSAL_BYTES_MAX>::deserialize(from)?;
        Ok(text.split_terminator('\n').map(str::to_owned).collect())
    }
}

/// The longest result or state, of which a node keeps one for each member. It has room for the
/// settings of 128 nodes with eight IPv6 addresses each.
const REPORT_BYTES_MAX: usize = 128 * 1024;

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::RingSeq;

    use super::*;
    use crate::{
        cfg::tests::node,
        node::{
            effect::{FileProposal, KeyProposal},
            installed_file::Agreement,
        },
    };

    fn request(proposal: Option<Proposal>) -> ChangeMessage {
        ChangeMessage::Reload {
            number: 9,
            proposal,
            may_defer: None,
        }
    }

    fn result(result: CheckResult) -> ChangeMessage {
        let ring = RingId {
            seq: RingSeq(2),
            rep: node(3),
            nonce: 4,
        };
        let round = RoundId {
            ring,
            by: node(5),
            number: 6,
        };
        ChangeMessage::CheckResult {
            round,
            result,
            version: 8,
        }
    }

    fn examples() -> Vec<(ChangeMessage, Vec<u8>)> {
        let key = KeyProposal {
            wrapped: Bytes::from_static(b"key"),
            force: true,
        };
        let file = FileProposal {
            text: Bytes::from_static(b"text"),
            base: [1, 2, 3],
            force: false,
        };
        let state = MemberState {
            settings: Digest::from_parts([1, 2, 3]),
            key: Fingerprint(4),
            stored_key: Fingerprint(5),
            file: InstalledFile {
                text: Bytes::new(),
                digest: 6,
                version: 7,
                nodes: vec![node(8)],
                agreement: Some(Agreement {
                    forced: 9,
                    seq: 10,
                    rep: 11,
                    round: 12,
                    skipped_from: None,
                }),
            },
            stored_votes: 13,
        };
        let common = CommonSettings {
            nodes: vec![node(7)],
            values: [("a".to_owned(), api::SettingValue::Boolean(true))].into(),
        };
        let asks = |proposal, rest: &[u8]| (request(proposal), [&[9, 0, 9], rest].concat());
        let says = |it, rest: &[u8]| (result(it), [&[9, 1, 2, 3, 4, 5, 6], rest, &[8]].concat());
        vec![
            asks(None, b"\x00"),
            asks(Some(Proposal::Key(key)), b"\x01\x00\x03key\x01"),
            asks(
                Some(Proposal::File(file)),
                b"\x01\x01\x04text\x01\x02\x03\x00",
            ),
            says(
                CheckResult::Good(common.into()),
                b"\x00\x01\x07\x01\x01a\x00\x01",
            ),
            says(
                CheckResult::Bad(vec!["x".into(), "y".into()]),
                b"\x01\x04x\ny\n",
            ),
            says(CheckResult::Bad(Vec::new()), b"\x01\x00"),
            says(CheckResult::NoQuorum("why".into()), b"\x02\x03why"),
            says(CheckResult::Absent(vec![node(7)]), b"\x03\x01\x07"),
            says(CheckResult::AgreesToLeave, b"\x04"),
            says(CheckResult::SameAsFirst, b"\x05"),
            (
                ChangeMessage::Retry {
                    version: 7,
                    ring: protocol::RingSeq(8),
                },
                vec![9, 3, 7, 8],
            ),
            (
                ChangeMessage::State(state),
                vec![9, 2, 1, 2, 3, 4, 5, 6, 7, 1, 8, 1, 9, 10, 11, 12, 13],
            ),
        ]
    }

    #[test]
    fn a_message_has_these_bytes_and_may_grow_but_not_shrink() {
        for (message, mut bytes) in examples() {
            assert_eq!(message.send().head, bytes);
            let is_result = matches!(message, ChangeMessage::CheckResult { .. });
            assert_eq!(
                message.send().assurance.guarantee == Guarantee::Safe,
                is_result
            );
            assert!((0..bytes.len()).all(|len| ChangeMessage::decode(&bytes[..len]).is_none()));
            bytes.extend(b"more");
            assert_eq!(ChangeMessage::decode(&bytes), Some(message));
        }
    }

    #[test]
    fn a_reload_that_may_be_deferred_says_so_at_its_end() {
        let message = ChangeMessage::Reload {
            number: 9,
            proposal: None,
            may_defer: Some(true),
        };
        let bytes = b"\x09\x00\x09\x00\x01\x01";
        assert_eq!(message.send().head[..], bytes[..]);
        assert_eq!(ChangeMessage::decode(bytes), Some(message));
    }

    #[test]
    fn an_unknown_kind_is_dropped_and_an_unknown_proposal_is_not() {
        assert_eq!(ChangeMessage::decode(b"\x09\x0f"), None);
        let later = ChangeMessage::decode(b"\x09\x00\x09\x01\x07what");
        assert_eq!(later, Some(request(Some(Proposal::Unknown))));
    }

    #[test]
    fn only_a_request_may_be_long() {
        for (message, mut bytes) in examples() {
            bytes.resize(REPORT_BYTES_MAX + 1, 0);
            let is_request = matches!(message, ChangeMessage::Reload { .. });
            assert_eq!(ChangeMessage::decode(&bytes).is_some(), is_request);
        }
    }

    #[test]
    fn a_refusal_has_a_limit_and_says_what_it_leaves_out() {
        let encode = |lines: &[String]| result(CheckResult::Bad(lines.to_vec())).send().head;
        let lines: Vec<String> = (0..10_000).map(|number| format!("line {number}")).collect();
        let message = encode(&lines);
        assert!(message.len() <= REFUSAL_BYTES_MAX, "{}", message.len());
        let Some(ChangeMessage::CheckResult {
            result: CheckResult::Bad(mut told),
            ..
        }) = ChangeMessage::decode(&message)
        else {
            panic!("a refusal");
        };
        let last = told.pop();
        assert_eq!(told, lines[..told.len()]);
        assert_eq!(
            last,
            Some(format!("and {} more lines", 10_000 - told.len()))
        );
        let cut = encode(&["x".repeat(100_000)]).len();
        assert!((REFUSAL_BYTES_MAX / 2..=REFUSAL_BYTES_MAX).contains(&cut));
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let examples = examples()
            .into_iter()
            .map(|(message, _)| message.send().head);
        let recode = |bytes: &[u8]| Some(ChangeMessage::decode(bytes)?.send().head.into());
        samples::check_bytes("wire/change", &[1], examples, recode);
        let deferred = ChangeMessage::Reload {
            number: 9,
            proposal: None,
            may_defer: Some(true),
        };
        samples::check_bytes(
            "wire/v3/deferred-reload",
            &[],
            [deferred.send().head],
            recode,
        );
    }
}
