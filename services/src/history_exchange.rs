//! Collects the event histories of all members for a local client.
//!
//! The requesting node sends an ordered message. Each other member then reads its history and sends it in parts. Each part
//! is sent after the previous one was delivered, so even long histories do not starve other messages. Members that do not
//! answer, for example because their version has no history, are named at the end.
//!
//! A message, with big-endian integers:
//!
//! | bytes  | field  | note                                                    |
//! |--------|--------|---------------------------------------------------------|
//! | 0      | topic  | [`Topic::History`]                                      |
//! | 1      | kind   | 1 ask, 2 part, 3 last part                              |
//! | 2..10  | number | the asking node's counter                               |
//! | 10..18 | since  | of an ask: the time of the oldest row, in ms since 1970 |
//! | 10..14 | to     | of a part: the node that has asked                      |
//! | 14..   | rows   | of a part                                               |

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use protocol::{
    Instant, Member, NodeId,
    ring::{Class, Guarantee},
};

use crate::node::{
    effect::{Effect, HistoryRequest, HistoryStep},
    outbox::{OrderedMessage, Outbox, Topic},
};

/// Both roles of one node: its own request, and its answers to others.
#[derive(Debug)]
pub(crate) struct HistoryExchange {
    this: NodeId,
    /// The members of the ring.
    members: Vec<NodeId>,
    requests: u64,
    pending: Option<PendingQuery>,
    /// At most one for each node.
    answers: VecDeque<Upload>,
    /// A part of this node waits for the token.
    is_sending: bool,
}

/// A request of this node.
#[derive(Debug)]
struct PendingQuery {
    number: u64,
    /// The members that have not sent everything yet. `None`: the request is not delivered.
    waiting: Option<BTreeSet<NodeId>>,
    until: Instant,
}

/// What is left to send to a node.
#[derive(Debug)]
struct Upload {
    to: NodeId,
    number: u64,
    rows: Bytes,
}

/// How long a node waits for the next part.
const PART_MAX: Duration = Duration::from_secs(3);

/// Bytes of rows in one message.
const PART_BYTES: usize = 32 * 1024;

impl HistoryExchange {
    pub(crate) fn new(this: NodeId) -> Self {
        let (members, answers) = (Vec::new(), VecDeque::new());
        Self { this, members, requests: 0, pending: None, answers, is_sending: false }
    }

    /// Requests the histories of the other members. The answers to an earlier request are dropped.
    pub(crate) fn ask(&mut self, now: Instant, since: u64, out: &mut Outbox) {
        self.requests += 1;
        self.pending = Some(PendingQuery { number: self.requests, waiting: None, until: now + PART_MAX });
        if self.members.len() > 1 {
            out.messages.push_back(HistoryMessage::Ask { number: self.requests, since }.send());
        } else {
            self.complete(BTreeSet::new(), out);
        }
    }

    /// A ring of these members starts. What is in transit from members that stay comes in the new ring.
    pub(crate) fn enter(&mut self, members: &[Member], out: &mut Outbox) {
        self.members = members.iter().map(|member| member.node).collect();
        self.answers.retain(|answer| self.members.contains(&answer.to));
        if let Some(waiting) = self.pending.as_mut().and_then(|pending| pending.waiting.as_mut()) {
            waiting.retain(|node| self.members.contains(node));
        }
        self.complete_if_all_have_answered(out);
    }

    /// Handles a delivered message. `false`: it is malformed.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        sender: NodeId,
        message: &Bytes,
        out: &mut Outbox,
    ) -> bool {
        match decode(message) {
            Some(HistoryMessage::Ask { number, .. }) if sender == self.this => {
                let others = self.others();
                if let Some(pending) = self.pending.as_mut().filter(|pending| pending.number == number) {
                    pending.waiting = Some(others);
                }
                self.complete_if_all_have_answered(out);
            }
            Some(HistoryMessage::Ask { number, since }) => {
                self.answers.retain(|answer| answer.to != sender);
                let request = HistoryRequest { by: sender, number, since };
                out.effects.push_back(Effect::History(HistoryStep::Read(request)));
            }
            Some(HistoryMessage::Part { to, number, is_last, rows }) => {
                if sender == self.this {
                    self.is_sending = false;
                    self.send_next(out);
                }
                self.on_part(now, sender, (to, number, is_last), rows, out);
            }
            None => return false,
        }
        true
    }

    /// This node's history was read for another one.
    pub(crate) fn handle_read(&mut self, request: HistoryRequest, rows: Bytes, out: &mut Outbox) {
        self.answers.retain(|answer| answer.to != request.by);
        if self.members.contains(&request.by) {
            self.answers.push_back(Upload { to: request.by, number: request.number, rows });
            self.send_next(out);
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) {
        if let Some(pending) = self.pending.take_if(|pending| pending.until <= now) {
            let missing = pending.waiting.unwrap_or_else(|| self.others());
            self.complete(missing, out);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.pending.as_ref().map(|pending| pending.until)
    }

    /// The other members.
    fn others(&self) -> BTreeSet<NodeId> {
        self.members.iter().copied().filter(|&node| node != self.this).collect()
    }

    fn on_part(
        &mut self,
        now: Instant,
        sender: NodeId,
        (to, number, is_last): (NodeId, u64, bool),
        rows: Bytes,
        out: &mut Outbox,
    ) {
        let Some(pending) =
            self.pending.as_mut().filter(|pending| to == self.this && pending.number == number)
        else {
            return;
        };
        let Some(waiting) = pending.waiting.as_mut().filter(|waiting| waiting.contains(&sender)) else {
            return;
        };
        pending.until = now + PART_MAX;
        if is_last {
            waiting.remove(&sender);
        }
        out.effects.push_back(Effect::History(HistoryStep::Part { node: sender, rows }));
        self.complete_if_all_have_answered(out);
    }

    fn complete_if_all_have_answered(&mut self, out: &mut Outbox) {
        let is_all = |pending: &PendingQuery| pending.waiting.as_ref().is_some_and(BTreeSet::is_empty);
        if self.pending.as_ref().is_some_and(is_all) {
            self.complete(BTreeSet::new(), out);
        }
    }

    fn complete(&mut self, missing: BTreeSet<NodeId>, out: &mut Outbox) {
        self.pending = None;
        let missing = missing.into_iter().collect();
        out.effects.push_back(Effect::History(HistoryStep::Complete { missing }));
    }

    /// Sends the next part, unless one is in transit.
    fn send_next(&mut self, out: &mut Outbox) {
        if self.is_sending {
            return;
        }
        let Some(answer) = self.answers.front_mut() else { return };
        let rows = answer.rows.split_to(answer.rows.len().min(PART_BYTES));
        let (to, number, is_last) = (answer.to, answer.number, answer.rows.is_empty());
        if is_last {
            self.answers.pop_front();
        }
        self.is_sending = true;
        out.messages.push_back(HistoryMessage::Part { to, number, is_last, rows }.send());
    }
}

/// A message of this topic.
#[derive(Clone, Debug, Eq, PartialEq)]
enum HistoryMessage {
    Ask { number: u64, since: u64 },
    Part { to: NodeId, number: u64, is_last: bool, rows: Bytes },
}

const KIND_ASK: u8 = 1;
const KIND_PART: u8 = 2;
const KIND_LAST: u8 = 3;

impl HistoryMessage {
    /// Wraps the message for the ring. It waits like the messages of clients, and behind control messages.
    fn send(self) -> OrderedMessage {
        let mut head = BytesMut::new();
        head.put_u8(Topic::History as u8);
        let body = match self {
            Self::Ask { number, since } => {
                head.put_u8(KIND_ASK);
                head.put_u64(number);
                head.put_u64(since);
                Bytes::new()
            }
            Self::Part { to, number, is_last, rows } => {
                head.put_u8(if is_last { KIND_LAST } else { KIND_PART });
                head.put_u64(number);
                head.put_u32(to.get());
                rows
            }
        };
        OrderedMessage {
            class: Class::Client,
            guarantee: Guarantee::Agreed,
            origin: None,
            process: None,
            head: head.freeze(),
            body,
        }
    }
}

/// `None` if the message is malformed.
fn decode(message: &Bytes) -> Option<HistoryMessage> {
    let mut rest: &[u8] = message;
    rest.try_get_u8().ok()?; // The topic: the caller has dispatched on it.
    let kind = rest.try_get_u8().ok()?;
    let number = rest.try_get_u64().ok()?;
    match kind {
        KIND_ASK => Some(HistoryMessage::Ask { number, since: rest.try_get_u64().ok()? }),
        KIND_PART | KIND_LAST => {
            let to = NodeId::new(rest.try_get_u32().ok()?)?;
            Some(HistoryMessage::Part {
                to,
                number,
                is_last: kind == KIND_LAST,
                rows: message.slice_ref(rest),
            })
        }
        _ => None,
    }
}

/// For the fuzz targets: decodes a message of this topic.
#[cfg(fuzzing)]
pub fn history_message(message: &Bytes) {
    drop(decode(message));
}

#[cfg(test)]
mod tests {
    use protocol::BootId;

    use super::*;

    /// Exchanges of nodes 1 to 3 in one ring. All messages are delivered in the order in which they are sent.
    struct Members {
        exchanges: Vec<HistoryExchange>,
        steps: Vec<Vec<HistoryStep>>,
        queue: VecDeque<(NodeId, Bytes)>,
    }

    fn node(number: u32) -> NodeId {
        NodeId::new(number).expect("not zero")
    }

    fn ring(nodes: &[u32]) -> Vec<Member> {
        nodes.iter().map(|&number| Member { node: node(number), boot: BootId(number.into()) }).collect()
    }

    impl Members {
        fn new() -> Self {
            let exchanges = (1..=3).map(|number| HistoryExchange::new(node(number))).collect();
            let mut members = Self { exchanges, steps: vec![Vec::new(); 3], queue: VecDeque::new() };
            (0..3).for_each(|at| members.with(at, |exchange, out| exchange.enter(&ring(&[1, 2, 3]), out)));
            members
        }

        fn with(&mut self, at: usize, act: impl FnOnce(&mut HistoryExchange, &mut Outbox)) {
            let mut out = Outbox::default();
            act(&mut self.exchanges[at], &mut out);
            let sender = self.exchanges[at].this;
            for message in out.messages {
                self.queue.push_back((sender, [&message.head[..], &message.body[..]].concat().into()));
            }
            for effect in out.effects {
                let Effect::History(step) = effect else { panic!("{effect:?}") };
                self.steps[at].push(step);
            }
        }

        /// Delivers all messages. Each node in `answering` has a history of `bytes` bytes.
        fn run(&mut self, answering: &[usize], bytes: usize) {
            while let Some((sender, message)) = self.queue.pop_front() {
                for at in 0..3 {
                    self.with(at, |exchange, out| {
                        assert!(exchange.handle_message(Instant::ZERO, sender, &message, out));
                    });
                    if let (Some(HistoryStep::Read(request)), true) = (
                        self.steps[at].pop_if(|step| matches!(step, HistoryStep::Read(_))),
                        answering.contains(&at),
                    ) {
                        let rows = vec![b'0' + at as u8; bytes].into();
                        self.with(at, |exchange, out| exchange.handle_read(request, rows, out));
                    }
                }
                assert!(self.queue.len() <= 2, "each node has one part on its way");
            }
        }
    }

    #[test]
    fn all_members_send_their_histories_part_by_part() {
        let mut members = Members::new();
        members.with(0, |exchange, out| exchange.ask(Instant::ZERO, 7, out));
        members.run(&[1, 2], 3 * PART_BYTES + 5);
        let mut bytes = [0; 2];
        for step in &members.steps[0][..members.steps[0].len() - 1] {
            let HistoryStep::Part { node, rows } = step else { panic!("{step:?}") };
            bytes[node.get() as usize - 2] += rows.len();
        }
        assert_eq!(bytes, [3 * PART_BYTES + 5; 2]);
        assert_eq!(members.steps[0].last(), Some(&HistoryStep::Complete { missing: Vec::new() }));
        assert!(members.steps[1].is_empty() && members.steps[2].is_empty());
    }

    #[test]
    fn a_member_that_does_not_answer_is_named() {
        let mut members = Members::new();
        members.with(0, |exchange, out| exchange.ask(Instant::ZERO, 7, out));
        members.run(&[1], 0);
        let until = members.exchanges[0].poll_timeout().expect("it waits");
        members.with(0, |exchange, out| exchange.handle_timeout(until, out));
        assert_eq!(members.steps[0].last(), Some(&HistoryStep::Complete { missing: vec![node(3)] }));
    }

    #[test]
    fn a_member_that_is_lost_is_not_waited_for() {
        let mut members = Members::new();
        members.with(0, |exchange, out| exchange.ask(Instant::ZERO, 7, out));
        members.run(&[1], 0);
        members.with(0, |exchange, out| exchange.enter(&ring(&[1, 2]), out));
        assert_eq!(members.steps[0].last(), Some(&HistoryStep::Complete { missing: Vec::new() }));
    }

    #[test]
    fn a_node_alone_has_nothing_to_wait_for() {
        let mut members = Members::new();
        members.with(0, |exchange, out| exchange.enter(&ring(&[1]), out));
        members.with(0, |exchange, out| exchange.ask(Instant::ZERO, 7, out));
        assert_eq!(members.steps[0], [HistoryStep::Complete { missing: Vec::new() }]);
    }

    #[test]
    fn bytes_are_where_the_table_says() {
        let bytes = |message: HistoryMessage| {
            let message = message.send();
            [&message.head[..], &message.body[..]].concat()
        };
        let ask = bytes(HistoryMessage::Ask { number: 5, since: 6 });
        assert_eq!(ask, *b"\x07\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x06");
        let rows = Bytes::from_static(b"rows");
        let part = bytes(HistoryMessage::Part { to: node(2), number: 5, is_last: true, rows: rows.clone() });
        assert_eq!(part, *b"\x07\x03\0\0\0\0\0\0\0\x05\0\0\0\x02rows");
        let decoded = decode(&part.clone().into());
        assert_eq!(decoded, Some(HistoryMessage::Part { to: node(2), number: 5, is_last: true, rows }));
        for len in 0..14 {
            assert_eq!(decode(&Bytes::copy_from_slice(&part[..len])), None, "{len}");
        }
    }
}
