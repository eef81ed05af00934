//! Records the frames and deliveries of rings, and checks the properties that must hold at every
//! step.
//!
//! The names are those of the published properties: Amir et al. 1995, section 3, for the token and
//! its aru; Moser et al. 1994, section 3, for agreed and safe delivery and failure atomicity.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use protocol::{
    Instant, Member, RingId,
    ring::{Assurance, Configuration, Delivery, Guarantee},
    wire::{Entries, Frame, Seq, Token},
};

use super::Case;

/// A message that a test has sent.
#[derive(Clone, Copy, Debug)]
pub struct SentMessage {
    /// The incarnation that sent it.
    pub by: Member,
    /// The time at which the ring accepted it.
    pub at: Instant,
    /// The requested guarantee.
    pub guarantee: Guarantee,
    /// Its sender must deliver it last.
    pub needs_receipt: bool,
    /// The message's length in bytes.
    pub len: usize,
    /// The sequence number of the frame with the message's last byte; `None` until that frame is
    /// sequenced.
    pub sequenced: Option<(RingId, Seq)>,
}

/// A visit of the token: one entry for each token that was sent for the first time.
#[derive(Clone, Copy, Debug)]
pub struct Visit {
    /// The time at which the node passed the token on.
    pub at: Instant,
    /// The node that passed the token on.
    pub node: u32,
    /// The token's ring.
    pub ring: RingId,
    /// The token's counter, which grows with each hop.
    pub token_seq: u64,
    /// The highest sequence number assigned so far.
    pub seq: u64,
    /// Frames sequenced in this visit.
    pub fresh: u64,
    /// Frames of this ring retransmitted in this visit.
    pub resent: u64,
    /// The token's aru: all members are said to hold everything up to this sequence number.
    pub aru: u64,
    /// The token's flow-control count: frames sent in the last rotation.
    pub fcc: u32,
    /// Sequence numbers requested for retransmission.
    pub requests: u64,
    /// The highest requested sequence number of this ring.
    pub requests_upto: u64,
}

/// The sequence numbers of one ring whose frames a node has sent or received.
#[derive(Debug, Default)]
struct Held {
    upto: u64,
    above: BTreeSet<u64>,
}

impl Held {
    fn insert(&mut self, seq: u64) {
        if seq > self.upto {
            self.above.insert(seq);
            while self.above.remove(&(self.upto + 1)) {
                self.upto += 1;
            }
        }
    }

    fn has(&self, seq: u64) -> bool {
        seq <= self.upto || self.above.contains(&seq)
    }
}

/// One event that a ring reported, in the order of one incarnation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum RingEvent {
    /// The message with this number was delivered.
    Message(u64),
    /// A transitional configuration, with the id of the ring that follows it.
    Transitional(RingId, Vec<Member>),
    /// A regular configuration.
    Regular(RingId, Vec<Member>),
}

#[derive(Debug, Default)]
struct Life {
    seen: Vec<RingEvent>,
    got: BTreeMap<u64, Instant>,
    ring: Option<RingId>,
    /// The members that deliver what follows, and whether theirs is the regular configuration.
    members: Vec<Member>,
    regular: bool,
    /// The sequence number of the last delivery in `ring`.
    delivered: u64,
    held: BTreeMap<RingId, Held>,
    compared: Vec<u32>,
}

/// Numbers of frames sent.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct FrameTotals {
    /// Tokens sent for the first time.
    pub tokens: u64,
    /// Tokens retransmitted.
    pub tokens_again: u64,
    /// Frames sequenced.
    pub data: u64,
    /// Of `data`, the frames sent after a token that already included their sequence numbers.
    pub data_after_token: u64,
    /// Sequenced frames retransmitted.
    pub data_again: u64,
    /// All other frames.
    pub other: u64,
}

/// The record of everything that the nodes did.
#[derive(Debug, Default)]
pub struct Monitor {
    /// Numbers of frames sent.
    pub counts: FrameTotals,
    /// Every token that was passed on, without retransmitted ones.
    pub visits: Vec<Visit>,
    /// Frames dropped because a slow node's inbox was full.
    pub overflowed: u64,
    /// Grows with every event that may complete a delivery.
    pub news: u64,
    /// Set this if all messages are too small to be fragmented and no ring changes. An agreed
    /// message may then wait only behind a safe one.
    pub prompt: bool,
    lives: BTreeMap<Member, Life>,
    running: BTreeMap<u32, Member>,
    messages: BTreeMap<u64, SentMessage>,
    /// The guarantee and the sender of each sequenced frame, by sequence number.
    guarantees: BTreeMap<(RingId, u64), (Guarantee, u32)>,
    /// Fragmented messages in progress: sender and fragment number, and the message's number in the
    /// test.
    pieces: BTreeMap<(Member, u32), u64>,
    tokens: BTreeMap<(RingId, u64), (Member, Bytes)>,
    /// For each ring: the counter and the highest sequence number of the newest token.
    highest: BTreeMap<RingId, (u64, u64)>,
    /// Frames that a node retransmitted since it last passed the token on.
    resent: BTreeMap<Member, u64>,
    /// Nodes in state Gather. They must not number frames.
    gathering: BTreeSet<Member>,
    made: u64,
}

impl Monitor {
    pub(super) fn started(&mut self, member: Member) {
        self.news += 1;
        self.running.insert(member.node.get(), member);
        self.lives.insert(member, Life::default());
    }

    pub(super) fn crashed(&mut self, node: u32) {
        self.news += 1;
        self.running.remove(&node);
    }

    pub(super) fn message(
        &mut self,
        by: Member,
        len: usize,
        assurance: Assurance,
        at: Instant,
    ) -> (u64, Bytes) {
        assert!(len >= 8, "a message begins with its number");
        self.made += 1;
        let id = self.made;
        let mut body = BytesMut::with_capacity(len);
        body.put_u64(id);
        body.resize(len, id.to_le_bytes()[0]);
        self.messages.insert(
            id,
            SentMessage {
                by,
                at,
                guarantee: assurance.guarantee,
                needs_receipt: assurance.needs_receipt,
                len,
                sequenced: None,
            },
        );
        (id, body.freeze())
    }

    /// All running nodes continue as if they had delivered `base` frames.
    pub(super) fn skipped_to(&mut self, base: Seq) {
        for member in self.running.values() {
            let life = self.lives.get_mut(member).expect("it was started");
            let ring = life.ring.expect("it is in a ring");
            life.held.entry(ring).or_default().upto = base.0;
            self.highest.entry(ring).or_default().1 = base.0;
        }
    }

    pub(super) fn compares(&mut self, member: Member, peer: u32) {
        self.lives
            .get_mut(&member)
            .expect("it was started")
            .compared
            .push(peer);
    }

    pub(super) fn refused(&mut self, id: u64) {
        self.messages.remove(&id);
    }

    /// Records that a node received a frame.
    pub(super) fn received(&mut self, member: Member, bytes: &[u8]) {
        if let Ok(Frame::Regular(regular)) = Frame::decode(bytes) {
            self.hold(member, regular.head.ring, regular.head.seq);
        }
    }

    fn hold(&mut self, member: Member, ring: RingId, seq: Seq) {
        if let Some(life) = self.lives.get_mut(&member) {
            life.held.entry(ring).or_default().insert(seq.0);
        }
    }

    /// Records and checks a frame that a node sends. Returns whether the same token or sequence
    /// number was sent before.
    pub(super) fn sent(
        &mut self,
        now: Instant,
        from: Member,
        frame: &Frame<'_>,
        bytes: &Bytes,
        case: &Case,
    ) -> bool {
        match frame {
            Frame::Token(token) => self.token(now, from, token, bytes, case),
            Frame::Regular(regular) => {
                let (ring, seq) = (regular.head.ring, regular.head.seq);
                let again = self
                    .guarantees
                    .insert(
                        (ring, seq.0),
                        (regular.head.guarantee, regular.head.sender.get()),
                    )
                    .is_some();
                if again {
                    self.counts.data_again += 1;
                    *self.resent.entry(from).or_default() += 1;
                    return true;
                }
                assert_eq!(
                    regular.head.sender, from.node,
                    "{case:?}: sequence number {seq} is sent first by another"
                );
                assert!(
                    !self.gathering.contains(&from),
                    "{case:?}: {from:?} numbers {seq} while it gathers"
                );
                self.counts.data += 1;
                let named = self
                    .highest
                    .get(&ring)
                    .is_some_and(|&(_, highest)| seq.0 <= highest);
                self.counts.data_after_token += u64::from(named);
                self.hold(from, ring, seq);
                for entry in Entries::new(&regular.head, regular.bytes) {
                    self.record_seq(from, ring, seq, entry.fragment, entry.bytes);
                }
                false
            }
            _ => {
                if matches!(frame, Frame::Join(_)) {
                    self.gathering.insert(from);
                }
                self.counts.other += 1;
                false
            }
        }
    }

    /// Records the sequence number of a message or fragment.
    fn record_seq(
        &mut self,
        from: Member,
        ring: RingId,
        seq: Seq,
        fragment: Option<protocol::wire::Fragment>,
        bytes: &[u8],
    ) {
        let last = fragment.is_none_or(|f| f.offset as usize + bytes.len() == f.total as usize);
        let id = match fragment {
            Some(fragment) if fragment.offset > 0 => {
                self.pieces.get(&(from, fragment.message)).copied()
            }
            Some(fragment) => id_of(bytes).inspect(|&id| {
                self.pieces.insert((from, fragment.message), id);
            }),
            None => id_of(bytes),
        };
        if last
            && let Some(id) = id
            && let Some(sent) = self.messages.get_mut(&id)
        {
            sent.sequenced = Some((ring, seq));
        }
    }

    /// Checks a token. Each counter belongs to one token of one node, sequence numbers never
    /// decrease, and the aru does not exceed what the sending node holds.
    fn token(
        &mut self,
        now: Instant,
        from: Member,
        token: &Token,
        bytes: &Bytes,
        case: &Case,
    ) -> bool {
        let key = (token.ring, token.token_seq);
        if let Some((earlier, same)) = self.tokens.get(&key) {
            assert_eq!(
                (earlier, same),
                (&from, bytes),
                "{case:?}: two tokens with one counter: {token:?}"
            );
            self.counts.tokens_again += 1;
            return true;
        }
        self.tokens.insert(key, (from, bytes.clone()));
        self.counts.tokens += 1;
        let (counter, seq) = self.highest.get(&token.ring).copied().unwrap_or_default();
        assert!(
            token.token_seq > counter && token.seq.0 >= seq,
            "{case:?}: the token goes back: {token:?}"
        );
        self.highest
            .insert(token.ring, (token.token_seq, token.seq.0));
        let held = self
            .lives
            .get(&from)
            .and_then(|life| life.held.get(&token.ring));
        // Frames sequenced in this visit may be sent after the token.
        let own = token.seq.0 > seq && held.map_or(0, |held| held.upto) >= seq;
        let upto = if own {
            token.seq.0
        } else {
            held.map_or(0, |held| held.upto)
        };
        assert!(
            token.aru.0 <= upto,
            "{case:?}: {from:?} holds {upto}, its aru is {}",
            token.aru
        );
        self.visits.push(Visit {
            at: now,
            node: from.node.get(),
            ring: token.ring,
            token_seq: token.token_seq,
            seq: token.seq.0,
            fresh: token.seq.0 - seq,
            resent: self.resent.remove(&from).unwrap_or_default(),
            aru: token.aru.0,
            fcc: token.fcc,
            requests: token.rtr.iter().map(|range| u64::from(range.count)).sum(),
            requests_upto: highest_request(token),
        });
        false
    }

    pub(super) fn delivered(
        &mut self,
        now: Instant,
        member: Member,
        delivery: &Delivery,
        case: &Case,
    ) {
        let id = id_of(&delivery.message).expect("messages begin with their numbers");
        let sent = self.messages.get(&id).copied();
        let sent = sent
            .unwrap_or_else(|| panic!("{case:?}: {member:?} delivers {id}, which no node sent"));
        let fill = id.to_le_bytes()[0];
        let whole = delivery.message.iter().skip(8).all(|&byte| byte == fill);
        assert!(
            whole && delivery.message.len() == sent.len,
            "{case:?}: message {id} was changed"
        );
        self.news += 1;
        let life = self.lives.get_mut(&member).expect("it was started");
        assert!(
            life.got.insert(id, now).is_none(),
            "{case:?}: {member:?} delivers {id} twice"
        );
        life.seen.push(RingEvent::Message(id));
        // The only member of a ring sends no frames, so its messages have no sequence numbers here.
        let Some((ring, seq)) = sent.sequenced else {
            return;
        };
        assert_eq!(
            Some(ring),
            life.ring,
            "{case:?}: {member:?} delivers {id} in a ring that is not its own"
        );
        assert!(
            seq.0 >= life.delivered,
            "{case:?}: {member:?} delivers sequence number {seq} too late"
        );
        life.delivered = seq.0;
        if delivery.guarantee == Guarantee::Safe || sent.guarantee == Guarantee::Safe {
            let (members, regular) = (life.members.clone(), life.regular);
            for other in members
                .iter()
                .filter(|other| self.running.get(&other.node.get()) == Some(*other))
            {
                let held = self.lives.get(other).and_then(|life| life.held.get(&ring));
                assert!(
                    held.is_some_and(|held| held.has(seq.0)),
                    "{case:?}: {member:?} delivers {id} as safe (regular: {regular}), {other:?} lacks {seq}"
                );
            }
        }
        if sent.needs_receipt && sent.by == member && !self.gathering.contains(&member) {
            for other in &self.lives[&member].members {
                assert!(
                    self.lives[other].got.contains_key(&id),
                    "{case:?}: receipt: {member:?} gets {id} back before {other:?} has delivered it"
                );
            }
        }
    }

    pub(super) fn configured(&mut self, member: Member, configuration: Configuration) {
        self.news += 1;
        let life = self.lives.get_mut(&member).expect("it was started");
        match configuration {
            Configuration::Transitional { new, members, .. } => {
                (life.members, life.regular) = (members.clone(), false);
                life.seen.push(RingEvent::Transitional(new, members));
            }
            Configuration::Regular { ring, members } => {
                (life.members, life.regular) = (members.clone(), true);
                (life.ring, life.delivered) = (Some(ring), 0);
                self.gathering.remove(&member);
                life.seen.push(RingEvent::Regular(ring, members));
            }
        }
    }

    /// Called when a node in a ring has no more outputs. The next sequence number must be missing
    /// here, or wait to be stable because it is safe or the node's own.
    pub(super) fn rested(&self, node: u32, case: &Case) {
        let Some(life) = self
            .running
            .get(&node)
            .and_then(|member| self.lives.get(member))
        else {
            return;
        };
        let (true, Some(ring)) = (self.prompt, life.ring) else {
            return;
        };
        let next = life.delivered + 1;
        if life.held.get(&ring).is_some_and(|held| held.has(next)) {
            let waits = self
                .guarantees
                .get(&(ring, next))
                .is_some_and(|&(guarantee, sender)| guarantee == Guarantee::Safe || sender == node);
            assert!(
                waits,
                "{case:?}: node {node} has sequence number {next}, which is agreed, and does not deliver it"
            );
        }
    }

    fn life(&self, node: u32) -> &Life {
        &self.lives[&self.running[&node]]
    }

    /// Everything that a running node has delivered, in order.
    pub fn seen(&self, node: u32) -> &[RingEvent] {
        &self.life(node).seen
    }

    /// The last ring that a running node installed.
    pub fn ring(&self, node: u32) -> Option<RingId> {
        self.life(node).ring
    }

    /// The sequence number of the last message that a running node delivered in its ring.
    pub fn delivered_up_to(&self, node: u32) -> Seq {
        Seq(self.life(node).delivered)
    }

    /// The peers for which a running node was asked to compare its links.
    pub fn compared(&self, node: u32) -> Vec<u32> {
        self.life(node).compared.clone()
    }

    /// The members of the last regular configuration that a running node installed.
    pub fn members(&self, node: u32) -> Vec<u32> {
        let regular = |seen: &RingEvent| match seen {
            RingEvent::Regular(_, members) => {
                Some(members.iter().map(|member| member.node.get()).collect())
            }
            _ => None,
        };
        let life = self
            .running
            .get(&node)
            .and_then(|member| self.lives.get(member));
        life.and_then(|life| life.seen.iter().rev().find_map(regular))
            .unwrap_or_default()
    }

    /// The number of regular configurations that a running node installed.
    pub fn rings(&self, node: u32) -> usize {
        let life = self
            .running
            .get(&node)
            .and_then(|member| self.lives.get(member));
        life.map_or(0, |life| {
            life.seen
                .iter()
                .filter(|seen| matches!(seen, RingEvent::Regular(..)))
                .count()
        })
    }

    /// The most regular configurations that any running node installed.
    pub fn rings_most(&self) -> usize {
        self.running
            .keys()
            .map(|&node| self.rings(node))
            .max()
            .unwrap_or_default()
    }

    /// The message with this number; `None` if no test sent it or the ring refused it.
    pub fn sent_message(&self, id: u64) -> Option<&SentMessage> {
        self.messages.get(&id)
    }

    /// The time at which a running node delivered a message.
    pub fn delivered_at(&self, node: u32, id: u64) -> Option<Instant> {
        self.running
            .get(&node)
            .and_then(|member| self.lives.get(member)?.got.get(&id).copied())
    }

    /// The numbers of the messages that a running node delivered, in order.
    pub fn order(&self, node: u32) -> Vec<u64> {
        let life = self
            .running
            .get(&node)
            .and_then(|member| self.lives.get(member));
        let seen = life.map(|life| life.seen.as_slice()).unwrap_or_default();
        let message = |seen: &RingEvent| {
            if let RingEvent::Message(id) = seen {
                Some(*id)
            } else {
                None
            }
        };
        seen.iter().filter_map(message).collect()
    }

    /// Whether every message of a running incarnation was delivered by its sender and by all nodes
    /// in the same ring.
    pub fn all_delivered(&self) -> bool {
        self.undelivered().next().is_none()
    }

    /// Describes what [`Self::all_delivered`] waits for.
    pub fn not_delivered(&self) -> String {
        let rings: Vec<_> = self
            .running
            .keys()
            .map(|&node| (node, self.members(node)))
            .collect();
        let missing: Vec<_> = self.undelivered().take(5).collect();
        format!("messages missing (message, node) {missing:?}; rings {rings:?}")
    }

    fn undelivered(&self) -> impl Iterator<Item = (u64, u32)> + '_ {
        let lives = self
            .running
            .iter()
            .filter_map(|(&node, member)| Some((node, member, self.lives.get(member)?)));
        let lives: Vec<_> = lives.collect();
        self.messages.iter().rev().flat_map(move |(&id, sent)| {
            let alive = self.running.get(&sent.by.node.get()) == Some(&sent.by);
            let ring = sent.sequenced.map(|(ring, _)| ring);
            let missing = lives.iter().filter(move |(_, member, life)| {
                let concerned = **member == sent.by || (ring.is_some() && life.ring == ring);
                alive && concerned && !life.got.contains_key(&id)
            });
            missing
                .map(move |(node, ..)| (id, *node))
                .collect::<Vec<_>>()
        })
    }

    /// Checks the properties that need the whole run. In one regular configuration, the deliveries
    /// of any two members are equal as far as both go, even if the members are separated later.
    /// Members that continue together have delivered the same.
    pub fn check(&self) {
        let mut parts: BTreeMap<RingId, Vec<(Member, Part)>> = BTreeMap::new();
        for (&member, life) in &self.lives {
            for (ring, part) in split(&life.seen) {
                parts.entry(ring).or_default().push((member, part));
            }
        }
        for (ring, parts) in parts {
            for (index, (one, a)) in parts.iter().enumerate() {
                for (other, b) in parts.iter().skip(index + 1) {
                    let len = a.regular.len().min(b.regular.len());
                    assert_eq!(
                        a.regular.get(..len),
                        b.regular.get(..len),
                        "{ring:?}: {one:?} and {other:?}"
                    );
                    if a.next.is_some() && a.next == b.next {
                        assert_eq!(a, b, "{ring:?}: {one:?} and {other:?} continued together");
                    }
                }
            }
        }
    }
}

/// The deliveries of one incarnation in a regular configuration and in the transitional one that
/// followed.
#[derive(Debug, Default, Eq, PartialEq)]
struct Part {
    regular: Vec<u64>,
    transitional: Vec<u64>,
    next: Option<(RingId, Vec<Member>)>,
}

fn split(seen: &[RingEvent]) -> BTreeMap<RingId, Part> {
    let mut parts: BTreeMap<RingId, Part> = BTreeMap::new();
    let mut current = None;
    for seen in seen {
        match seen {
            RingEvent::Regular(ring, _) => {
                current = Some(*ring);
                parts.entry(*ring).or_default();
            }
            RingEvent::Transitional(new, members) => {
                if let Some(part) = current.and_then(|ring| parts.get_mut(&ring)) {
                    part.next = Some((*new, members.clone()));
                }
            }
            RingEvent::Message(id) => {
                if let Some(part) = current.and_then(|ring| parts.get_mut(&ring)) {
                    let list = if part.next.is_none() {
                        &mut part.regular
                    } else {
                        &mut part.transitional
                    };
                    list.push(*id);
                }
            }
        }
    }
    parts
}

fn highest_request(token: &Token) -> u64 {
    let own = token.rtr.iter().filter(|range| range.ring == token.ring);
    own.map(|range| range.first.0 + u64::from(range.count) - 1)
        .max()
        .unwrap_or_default()
}

fn id_of(bytes: &[u8]) -> Option<u64> {
    bytes.first_chunk().map(|bytes| u64::from_be_bytes(*bytes))
}
