//! The one way to ask all members something.
//!
//! The question is an ordered message, so all members take their states at the same position in the
//! total order. Each sends its answer in parts, the next one when the last was delivered, so that
//! long answers starve no other messages. This service does not interpret them.
//!
//! Whatever a member sends, a node holds at most one question of it, one answer for it, and
//! [`ANSWER_BYTES_MAX`] from it.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use protocol::{
    Instant, Member, NodeId,
    ring::{Class, Guarantee},
};
use serde::{Deserialize, Serialize};

use crate::node::{
    codec::{self, ByteString},
    effect::Effect,
    outbox::{OrderedMessage, Outbox, Topic},
    question::{Answers, Asked, Question},
    time_limits::for_members,
};

/// The longest answer that another node accepts, in bytes.
pub const ANSWER_BYTES_MAX: usize = 32 * PART_BYTES;

/// Bytes of an answer in one message.
const PART_BYTES: usize = 32 * 1024;

/// How long a node waits for the next part, in a small ring.
const PART_MAX: Duration = Duration::from_secs(2);

/// The states count as simultaneous, but the asker takes its own only when the question comes back.
/// If the ring has stalled in between for this long, `doctor` could report that as a wrong clock.
const SIMULTANEOUS: Duration = Duration::from_millis(500);

/// Both roles of one node: its own query, and its answers.
#[derive(Debug)]
pub(crate) struct Queries {
    this: NodeId,
    /// The members of the ring.
    members: BTreeSet<NodeId>,
    /// The number of this node's latest question. Answers with another one are ignored.
    number: u64,
    query: Option<Query>,
    /// The nodes for which the daemon prepares an answer, each with its latest question if that is
    /// another one.
    preparing: BTreeMap<NodeId, Option<Asked>>,

    uploads: VecDeque<Upload>,
    /// A part of this node waits for the token.
    is_sending: bool,
}

/// What is left to send of an answer.
#[derive(Debug)]
struct Upload {
    asked: Asked,
    rest: Bytes,
}

/// The query of this node.
#[derive(Debug)]
struct Query {
    /// The members whose answers are not whole yet, with the parts so far.
    waiting: BTreeMap<NodeId, Vec<Bytes>>,
    result: Answers,
    until: Instant,
    /// If the question comes back after this time, it is asked once more.
    repeat_after: Instant,
}

impl Queries {
    pub(crate) fn new(this: NodeId) -> Self {
        Self {
            this,
            members: BTreeSet::new(),
            number: 0,
            query: None,
            preparing: BTreeMap::new(),
            uploads: VecDeque::new(),
            is_sending: false,
        }
    }

    /// Asks all members. The answers to an earlier query are dropped.
    pub(crate) fn ask(&mut self, now: Instant, question: Question, out: &mut Outbox) {
        self.start(now, question, now + SIMULTANEOUS, out);
    }

    /// Sends the question under a new number, so that late answers to an earlier one are ignored. A
    /// node that is alone asks nobody, and its query ends at once.
    fn start(&mut self, now: Instant, question: Question, repeat_after: Instant, out: &mut Outbox) {
        self.number += 1;
        let mut waiting = BTreeMap::new();
        if self.members.len() > 1 {
            waiting.extend(self.members.iter().map(|node| (*node, Vec::new())));
            out.send(
                QueryMessage::Question {
                    number: self.number,
                    question,
                }
                .send(),
            );
        }
        self.query = Some(Query {
            waiting,
            result: Answers::default(),
            until: now + self.part_max(),
            repeat_after,
        });
        // Gives up on no member, but ends the query if there is none to wait for.
        self.give_up(|_| false, out);
    }

    /// A ring of these members starts. What is in transit from members that stay comes in the new
    /// ring.
    pub(crate) fn enter(&mut self, members: &[Member], out: &mut Outbox) {
        self.members = members.iter().map(|member| member.node).collect();
        self.uploads
            .retain(|upload| self.members.contains(&upload.asked.by));
        // They are not missing, because they are no members any more.
        self.query
            .iter_mut()
            .for_each(|query| query.waiting.retain(|node, _| self.members.contains(node)));
        self.give_up(|_| false, out);
    }

    /// Handles a delivered message. `false`: it is malformed.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        sender: NodeId,
        message: &Bytes,
        out: &mut Outbox,
    ) -> bool {
        let part_max = self.part_max();
        match decode(message) {
            Some(QueryMessage::Question { number, question }) => {
                if let Some(query) = &mut self.query
                    && sender == self.this
                    && number == self.number
                {
                    // The ring has stalled, so the members' states may be far apart in time. Ask
                    // again, but only once, or a slow ring would never yield an answer.
                    if now > query.repeat_after {
                        self.start(now, question, Instant::NEVER, out);
                        return true;
                    }
                    query.until = now + part_max;
                }
                self.prepare(
                    Asked {
                        by: sender,
                        number,
                        question,
                    },
                    out,
                );
            }
            Some(QueryMessage::Part {
                to,
                number,
                is_last,
                part,
            }) => {
                if sender == self.this {
                    self.is_sending = false;
                    self.send_next(out);
                }
                if to == self.this && number == self.number {
                    self.on_part(Some(now), sender, part, is_last, out);
                }
            }
            None => return false,
        }
        true
    }

    /// The daemon has prepared an answer.
    pub(crate) fn handle_answer(&mut self, asked: Asked, answer: Bytes, out: &mut Outbox) {
        // If that node has asked again meanwhile, it would ignore this answer. Otherwise our own
        // answer goes straight into the result, and one for another member into the ring.
        if let Some(Some(later)) = self.preparing.remove(&asked.by) {
            self.prepare(later, out);
        } else if asked.by == self.this && asked.number == self.number {
            self.on_part(None, self.this, answer, true, out);
        } else if asked.by != self.this && self.members.contains(&asked.by) {
            self.uploads.push_back(Upload {
                asked,
                rest: answer,
            });
            self.send_next(out);
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        if self.poll_timeout().is_some_and(|until| until <= now) {
            self.give_up(|_| true, out);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.query.as_ref().map(|query| query.until)
    }

    /// One rotation of the token carries a part of each member.
    fn part_max(&self) -> Duration {
        for_members(PART_MAX, self.members.len())
    }

    /// Has the daemon prepare an answer, and drops the unsent rest of the last one for that node.
    /// If the daemon is still working on one for it, `handle_answer` starts this one afterwards.
    fn prepare(&mut self, asked: Asked, out: &mut Outbox) {
        self.uploads.retain(|earlier| earlier.asked.by != asked.by);
        if self
            .preparing
            .entry(asked.by)
            .and_modify(|later| *later = Some(asked))
            .or_default()
            .is_none()
        {
            out.effect(Effect::Asked(asked));
        }
    }

    /// `delivered`: when the ring has delivered the part, unless it is this node's own.
    fn on_part(
        &mut self,
        delivered: Option<Instant>,
        sender: NodeId,
        part: Bytes,
        is_last: bool,
        out: &mut Outbox,
    ) {
        let part_max = self.part_max();
        let Some(query) = &mut self.query else { return };
        let Some(parts) = query.waiting.get_mut(&sender) else {
            return;
        };
        query.until = delivered.map_or(query.until, |now| now + part_max);
        parts.push(part);
        let is_full = parts.len() * PART_BYTES >= ANSWER_BYTES_MAX;
        if is_last {
            query
                .result
                .answers
                .extend(query.waiting.remove_entry(&sender));
        }
        // A member whose answer has reached the size limit without ending counts as missing.
        self.give_up(|node| node == sender && is_full, out);
    }

    /// Stops waiting for these members, and ends the query if no other is left. `Answers::missing`
    /// lists only other members, never this node.
    fn give_up(&mut self, is_missing: impl Fn(NodeId) -> bool, out: &mut Outbox) {
        if let Some(Query {
            waiting, result, ..
        }) = &mut self.query
        {
            result.missing.extend(
                waiting
                    .keys()
                    .filter(|node| is_missing(**node) && **node != self.this),
            );
            waiting.retain(|node, _| !is_missing(*node));
        }
        let ended = self.query.take_if(|query| query.waiting.is_empty());
        if let Some(query) = ended {
            out.effect(Effect::Answers(query.result));
        }
    }

    /// Sends the next part, unless one is in transit. The askers take turns, so that none waits for
    /// a long answer to another.
    fn send_next(&mut self, out: &mut Outbox) {
        if self.is_sending {
            return;
        }
        let Some(Upload { asked, mut rest }) = self.uploads.pop_front() else {
            return;
        };
        let part = rest.split_to(rest.len().min(PART_BYTES));
        let is_last = rest.is_empty();
        if !is_last {
            self.uploads.push_back(Upload { asked, rest });
        }
        self.is_sending = true;
        out.send(
            QueryMessage::Part {
                to: asked.by,
                number: asked.number,
                is_last,
                part,
            }
            .send(),
        );
    }
}

/// A message of [`Topic::Query`], in [`codec`].
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
enum QueryMessage {
    Question {
        number: u64,
        question: Question,
    },
    Part {
        to: NodeId,
        number: u64,
        is_last: bool,
        /// [`PART_BYTES`], or fewer in the last one.
        #[serde(with = "ByteString")]
        part: Bytes,
    },
}

impl QueryMessage {
    /// Wraps the message for the ring. It waits like the messages of clients, and behind control
    /// messages.
    fn send(self) -> OrderedMessage {
        let head = codec::encode(Topic::Query as u8, &self);
        OrderedMessage::own(Class::Client, Guarantee::Agreed, head)
    }
}

/// `None` if the message is malformed.
fn decode(message: &Bytes) -> Option<QueryMessage> {
    match codec::decode(message).ok()? {
        QueryMessage::Part { part, .. } if part.len() > PART_BYTES => None,
        // Each part extends the wait, so short ones could prolong a query.
        QueryMessage::Part { part, is_last, .. } if part.len() < PART_BYTES && !is_last => None,
        message => Some(message),
    }
}

/// For the fuzz targets: decodes a message of this topic.
#[cfg(fuzzing)]
pub fn query_message(message: &Bytes) {
    drop(decode(message));
}

#[cfg(test)]
mod tests {
    use protocol::BootId;

    use super::*;

    /// Nodes 1 to 3 in one ring. All messages are delivered in the order in which they are sent.
    struct Members {
        queries: Vec<Queries>,
        effects: Vec<Vec<Effect>>,
        queue: VecDeque<(NodeId, Bytes)>,
    }

    fn node(number: u32) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn ring(nodes: &[u32]) -> Vec<Member> {
        nodes
            .iter()
            .map(|&number| Member {
                node: node(number),
                boot: BootId(number.into()),
            })
            .collect()
    }

    fn bytes(message: &OrderedMessage) -> Bytes {
        [&message.head[..], &message.body[..]].concat().into()
    }

    impl Members {
        /// Node 1 has asked.
        fn new() -> Self {
            let queries = (1..=3).map(|number| Queries::new(node(number))).collect();
            let mut members = Self {
                queries,
                effects: vec![Vec::new(); 3],
                queue: VecDeque::new(),
            };
            (0..3).for_each(|at| {
                members.with(at, |queries, out| queries.enter(&ring(&[1, 2, 3]), out));
            });
            members.ask();
            members
        }

        fn ask(&mut self) {
            self.with(0, |queries, out| {
                queries.ask(Instant::ZERO, Question::default(), out);
            });
        }

        fn with(&mut self, at: usize, act: impl FnOnce(&mut Queries, &mut Outbox)) {
            let mut out = Outbox::default();
            act(&mut self.queries[at], &mut out);
            self.queue.extend(
                out.messages()
                    .iter()
                    .map(|message| (self.queries[at].this, bytes(message))),
            );
            self.effects[at].extend(out.effects());
        }

        /// Delivers all messages. Each node answers with so many bytes, or not at all.
        fn run(&mut self, lengths: [Option<usize>; 3]) {
            loop {
                for (at, length) in lengths.into_iter().enumerate() {
                    while let Some(length) = length
                        && let Some(Effect::Asked(asked)) =
                            self.effects[at].pop_if(|it| matches!(it, Effect::Asked(_)))
                    {
                        self.with(at, |queries, out| {
                            queries.handle_answer(asked, vec![0; length].into(), out);
                        });
                    }
                }
                let Some((sender, message)) = self.queue.pop_front() else {
                    return;
                };
                for at in 0..3 {
                    self.with(at, |queries, out| {
                        assert!(queries.handle_message(Instant::ZERO, sender, &message, out));
                    });
                }
            }
        }

        /// The length of each answer, and who is missing.
        fn result(&self) -> (Vec<(u32, usize)>, Vec<u32>) {
            let [Effect::Answers(result)] = &self.effects[0][..] else {
                panic!("{:?}", self.effects[0])
            };
            let length = |(node, parts): (&NodeId, &Vec<Bytes>)| (node.get(), parts.concat().len());
            (
                result.answers.iter().map(length).collect(),
                result.missing.iter().map(|node| node.get()).collect(),
            )
        }
    }

    #[test]
    fn all_members_send_their_answers_part_by_part() {
        let mut members = Members::new();
        members.run([
            Some(2 * ANSWER_BYTES_MAX),
            Some(3 * PART_BYTES + 5),
            Some(ANSWER_BYTES_MAX),
        ]);
        let lengths = vec![
            (1, 2 * ANSWER_BYTES_MAX),
            (2, 3 * PART_BYTES + 5),
            (3, ANSWER_BYTES_MAX),
        ];
        assert_eq!(members.result(), (lengths, vec![]));
    }

    #[test]
    fn a_member_that_does_not_answer_is_named_and_one_that_is_lost_is_not_waited_for() {
        for is_lost in [false, true] {
            let mut members = Members::new();
            members.run([Some(1), Some(0), None]);
            let until = members.queries[0].poll_timeout().expect("it waits");
            members.with(0, |queries, out| match is_lost {
                true => queries.enter(&ring(&[1, 2]), out),
                false => queries.handle_timeout(until, out),
            });
            assert_eq!(
                members.result(),
                (vec![(1, 1), (2, 0)], if is_lost { vec![] } else { vec![3] })
            );
        }
    }

    #[test]
    fn an_endless_answer_costs_only_itself() {
        let mut members = Members::new();
        members.run([Some(1), Some(ANSWER_BYTES_MAX + 1), Some(3)]);
        assert_eq!(members.result(), (vec![(1, 1), (3, 3)], vec![2]));
    }

    #[test]
    fn a_member_that_asks_all_the_time_has_one_answer_prepared_and_gets_the_latest() {
        let mut members = Members::new();
        (0..100).for_each(|_| members.ask());
        members.run([None; 3]);
        assert!(members.effects.iter().all(|effects| effects.len() == 1));
        members.run([Some(1), Some(2), Some(3)]);
        assert_eq!(members.result(), (vec![(1, 1), (2, 2), (3, 3)], vec![]));
    }

    #[test]
    fn a_node_alone_has_nothing_to_wait_for() {
        let mut members = Members::new();
        members.with(0, |queries, out| {
            queries.query = None;
            queries.enter(&ring(&[1]), out);
        });
        members.ask();
        assert_eq!(members.result(), (vec![], vec![]));
    }

    #[test]
    fn a_message_has_these_bytes() {
        let question = Question {
            with_checks: true,
            history_ms: Some(6),
        };
        let part = |is_last| QueryMessage::Part {
            to: node(2),
            number: 5,
            is_last,
            part: Bytes::from_static(b"rows"),
        };
        for (message, expected) in [
            (
                QueryMessage::Question {
                    number: 5,
                    question,
                },
                &b"\x07\x00\x05\x01\x01\x06"[..],
            ),
            (part(true), b"\x07\x01\x02\x05\x01\x04rows"),
        ] {
            let encoded = bytes(&message.clone().send());
            assert_eq!((&encoded[..], decode(&encoded)), (expected, Some(message)));
            assert!((0..encoded.len()).all(|length| decode(&encoded.slice(..length)).is_none()));
        }
        assert_eq!(
            decode(&bytes(&part(false).send())),
            None,
            "short parts could prolong a query"
        );
    }

    #[test]
    fn messages_of_earlier_releases_are_read() {
        let encode = |message: QueryMessage| {
            let OrderedMessage { head, body, .. } = message.send();
            [head, body].concat()
        };
        let examples = [
            QueryMessage::Question {
                number: 1,
                question: Question {
                    with_checks: true,
                    history_ms: None,
                },
            },
            QueryMessage::Question {
                number: 2,
                question: Question {
                    with_checks: false,
                    history_ms: Some(3),
                },
            },
            QueryMessage::Part {
                to: node(1),
                number: 2,
                is_last: false,
                part: vec![0; PART_BYTES].into(),
            },
            QueryMessage::Part {
                to: node(1),
                number: 2,
                is_last: true,
                part: Bytes::from_static(b"{}"),
            },
        ];
        samples::check_bytes("wire/query", &[1], examples.map(encode), |bytes| {
            decode(&Bytes::copy_from_slice(bytes)).map(encode)
        });
    }
}
