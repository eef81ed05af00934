//! The commands that daemons send to each other: the messages of [`Topic::Admin`], in [`codec`].

use ipc::message::cfg::REASON_BYTES_MAX;
use protocol::{
    Member, NodeId,
    ring::{Class, Guarantee},
};
use serde::{Deserialize, Serialize};

use crate::node::{
    codec::{self, CutText, REFUSAL_BYTES_MAX},
    outbox::{OrderedMessage, Topic},
};

/// A decoded message.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum AdminMessage {
    /// The daemon of this incarnation must exit immediately. A later incarnation of the node is not
    /// affected.
    Kill {
        /// Node and incarnation.
        target: Member,
        /// Text for the log.
        #[serde(with = "CutText::<REASON_BYTES_MAX>")]
        reason: String,
    },
    /// This member must leave the ring and start again.
    Restart(Member),
    /// Whether the sender, which was requested to restart, does so.
    RestartAnswer(RestartAnswer),
    /// All members must end flap damping for this node.
    Admit(NodeId),
}

/// Whether a member restarts.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum RestartAnswer {
    Agreed,
    /// Another member is restarting.
    Second,
    /// The others need it for quorum.
    Needed,
    /// The text gives the reason and the way out.
    Refused(#[serde(with = "CutText::<REFUSAL_BYTES_MAX>")] String),
    /// It has agreed earlier, but its agent has given up.
    Cancelled,
    /// A refusal of a later version.
    #[serde(other)]
    Unknown,
}

impl AdminMessage {
    /// Wraps the message for the ring.
    pub(super) fn send(&self) -> OrderedMessage {
        let head = codec::encode(Topic::Admin as u8, self);
        OrderedMessage::own(Class::Control, Guarantee::Agreed, head)
    }
}

#[cfg(test)]
mod tests {
    use protocol::BootId;

    use super::*;
    use crate::cfg::tests::node;

    fn received(bytes: &[u8]) -> Option<AdminMessage> {
        codec::decode(bytes).ok()
    }

    fn target() -> Member {
        Member {
            node: node(300),
            boot: BootId(7),
        }
    }

    fn examples() -> Vec<(AdminMessage, &'static [u8])> {
        let target = target();
        let reason = || "why".to_owned();
        let answer = AdminMessage::RestartAnswer;
        vec![
            (
                AdminMessage::Kill {
                    target,
                    reason: reason(),
                },
                b"\x04\x00\xac\x02\x07\x03why",
            ),
            (AdminMessage::Restart(target), b"\x04\x01\xac\x02\x07"),
            (AdminMessage::Admit(node(5)), b"\x04\x03\x05"),
            (answer(RestartAnswer::Agreed), b"\x04\x02\x00"),
            (answer(RestartAnswer::Second), b"\x04\x02\x01"),
            (answer(RestartAnswer::Needed), b"\x04\x02\x02"),
            (
                answer(RestartAnswer::Refused(reason())),
                b"\x04\x02\x03\x03why",
            ),
            (answer(RestartAnswer::Cancelled), b"\x04\x02\x04"),
        ]
    }

    #[test]
    fn a_message_has_these_bytes_and_may_grow_but_not_shrink() {
        for (message, bytes) in examples() {
            assert_eq!(message.send().head, bytes);
            assert!((0..bytes.len()).all(|len| received(&bytes[..len]).is_none()));
            assert_eq!(received(&[bytes, b"more"].concat()), Some(message));
        }
    }

    #[test]
    fn an_unknown_kind_and_node_zero_are_dropped_and_an_unknown_answer_is_not() {
        assert_eq!(received(b"\x04\x0f"), None);
        assert_eq!(received(b"\x04\x03\x00"), None);
        let unknown = AdminMessage::RestartAnswer(RestartAnswer::Unknown);
        assert_eq!(received(b"\x04\x02\x20what"), Some(unknown));
    }

    #[test]
    fn a_long_reason_is_cut_by_its_receiver() {
        let long = codec::encode(4, &(0_u8, target(), "x".repeat(100_000)));
        let Some(AdminMessage::Kill { reason, .. }) = received(&long) else {
            panic!("a kill")
        };
        assert_eq!(reason.len(), REASON_BYTES_MAX);
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let examples = examples()
            .into_iter()
            .map(|(message, _)| message.send().head);
        samples::check_bytes("wire/admin", &[1], examples, |bytes| {
            Some(received(bytes)?.send().head.into())
        });
    }
}
