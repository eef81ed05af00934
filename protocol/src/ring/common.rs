//! What all states of the ring share.

use std::{collections::VecDeque, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use tracing::trace;

use super::{
    flow::{frame_size::Paths, progress::Progress},
    membership::{
        damping::{DampedNode, Damping},
        reach::Reach,
        ring_seq_storage::{ANSWER_MAX, Storage},
    },
    order::{installed::Installed, parts::digest, sort_queue::Slot},
    output::{Configuration, Delivery, Guarantee, Output},
    rules,
    settings::{Boot, RingSettings},
    stats::RingStats,
    timers::{Timer, Timers},
    trace::{Trace, TraceEvent},
};
use crate::{
    groups::{Assembled, Assembler, Packer},
    identity::{Member, NodeId},
    links::{Destination, OVERDUE_MIN, Routing},
    mutant, random,
    ring_id::{RingId, RingSeq},
    time::Instant,
    wire::{
        CommitToken, Entries, FlapTable, PART_HEAD_BYTES, Part, REGULAR_HEAD_BYTES, Regular,
        RegularHead, Seq, Stake, Token, Way,
    },
};

/// Frames are cut from chunks of this size, so that not every frame needs an allocation.
const CHUNK_BYTES: usize = 64 * 1024;

/// Size of a standard Ethernet packet in bytes.
pub(crate) const FRAME_BYTES_USUAL: usize = 1_500;

/// At most this many bytes of padding. Any larger gap is filled with the beginning of the next
/// message.
const PADDING_MAX: usize = 272;

/// Bytes of a frame that fits, sealed, into the smallest packet that every link carries: 576 bytes.
pub(crate) const FRAME_BYTES_LEAST: usize = 496;

/// Maximum number of fragments per frame.
const PARTS_MAX: usize = 255;

/// Shared by all states.
#[derive(Debug)]
pub(crate) struct Common {
    pub(crate) settings: RingSettings,
    pub(crate) me: Member,
    pub(crate) now: Instant,
    pub(crate) outputs: VecDeque<Output>,
    /// Frames from this node to itself: the tokens of a ring of one.
    pub(crate) loopback: VecDeque<Bytes>,
    pub(crate) timers: Timers,
    pub(crate) packer: Packer,
    pub(crate) assembler: Assembler,
    pub(crate) installed: Installed,
    /// Whether `installed` was formed with the protocol; otherwise it is the ring of one that a
    /// node starts with.
    pub(crate) formed: bool,
    /// The highest ring sequence number known, of this node and of all others.
    pub(crate) ring_seq: RingSeq,
    /// The ring sequence number on this node's disk.
    pub(crate) storage: Storage,
    /// Which nodes reach each other.
    pub(crate) reach: Reach,
    pub(crate) damping: Damping,
    /// How large a frame each path carries.
    paths: Paths,
    /// The token's last visits in the installed ring.
    pub(crate) visits: Visits,
    /// The visit before these two. Until there are three, the missing ones equal the first.
    third_last_visit: Instant,
    /// Frames that did not arrive, and what helped.
    pub(crate) progress: Progress,
    /// When this node last resent a large frame that kept being lost.
    pub(crate) repeated_at: Instant,
    /// The nodes with which this node wanted to merge when it abandoned the installed ring.
    pub(crate) tried: Vec<Member>,
    /// The successor that has not taken the token of the last rings that ended or failed, and the
    /// number of these rings. It is forgotten when the token of an installed ring has come back.
    pub(crate) stuck: Option<StuckHop>,
    pub(crate) trace: Trace,
    pub(crate) stats: RingStats,
    serial: u32,
    pool: BytesMut,
    random: u64,
}

impl Common {
    pub(crate) fn new(settings: RingSettings, boot: Boot, now: Instant) -> Self {
        let me = Member {
            node: settings.node,
            boot: boot.id,
        };
        let mut random = boot.seed ^ boot.id.0;
        // The configuration of this node alone, before any ring. It is never delivered. Its id is
        // unique to this incarnation, so no other node can claim to come from it.
        let seq = rules::first_ring_seq(boot.ring_seq);
        let ring = RingId {
            seq,
            rep: me.node,
            nonce: next_random(&mut random),
        };
        Self {
            packer: Packer::new(settings.send_queue_bytes_max, settings.message_bytes_max),
            assembler: Assembler::new(settings.message_bytes_max),
            installed: Installed::new(ring, vec![me], settings.terms()),
            me,
            now,
            outputs: VecDeque::new(),
            loopback: VecDeque::new(),
            timers: Timers::default(),
            formed: false,
            ring_seq: seq,
            storage: Storage::new(boot.ring_seq),
            reach: Reach::new(me, Stake::equal(settings.peers + 1)),
            damping: Damping::default(),
            paths: Paths::new(),
            visits: Visits {
                previous: now,
                last: now,
            },
            third_last_visit: now,
            progress: Progress::default(),
            repeated_at: Instant::ZERO,
            tried: Vec::new(),
            stuck: None,
            trace: Trace::default(),
            stats: RingStats::default(),
            serial: 0,
            pool: BytesMut::new(),
            random,
            settings,
        }
    }

    /// Continues above the highest ring sequence number on stable storage.
    pub(crate) fn resume(&mut self, stored: RingSeq) {
        debug_assert!(!self.formed, "only the initial ring may change its id");
        let seq = rules::first_ring_seq(stored);
        self.installed.ring.seq = seq;
        self.ring_seq = seq;
        self.storage = Storage::new(stored);
    }
    /// Arms a timer to expire after this wait.
    pub(crate) fn arm_after(&mut self, timer: Timer, wait: Duration) {
        self.timers.arm(timer, self.now + wait);
    }

    pub(crate) fn random(&mut self) -> u32 {
        next_random(&mut self.random)
    }

    /// How long the installed ring, or the one that is being formed, waits for its token.
    pub(crate) fn token_timeout(&self) -> Duration {
        self.settings.token_timeout
    }

    /// Choosing the members takes time quadratic in their number, so a large cluster does it once
    /// for a burst of joins. Returns whether the choice is left to [`Timer::Choice`].
    pub(crate) fn defers_choice(&mut self) -> bool {
        let pacing = self.settings.pacing();
        // While many different links are missing, the search is slow and soon outdated.
        let wait = if self.reach.is_fragmented() {
            pacing.routine()
        } else {
            pacing.slack()
        };
        if !wait.is_zero() {
            self.timers.arm_earlier(Timer::Choice, self.now + wait);
        }
        !wait.is_zero()
    }

    /// How long a large cluster waits for further links after one has changed. If all peers are up,
    /// there are none to wait for.
    pub(crate) fn wait_for_links(&self) -> Duration {
        if self.reach.peers().count() >= self.settings.peers {
            return Duration::ZERO;
        }
        self.settings.pacing().quiet()
    }

    /// Requests that this ring sequence number is put on stable storage, if it is not there yet. It
    /// is asked for as soon as it may be needed, so that a ring rarely waits for the disk.
    pub(crate) fn store(&mut self, seq: RingSeq) {
        let due = self.now + ANSWER_MAX.min(self.settings.token_timeout / 4);
        if let Some(seq) = self.storage.want(seq, due) {
            self.outputs.push_back(Output::StoreRingSeq(seq));
        }
    }

    /// For the next join or merge-detect.
    pub(crate) fn next_serial(&mut self) -> u32 {
        self.serial = self.serial.saturating_add(1);
        self.serial
    }

    /// Updates this node's reachability row with the installed ring, and with the peers that flap
    /// damping keeps out.
    pub(crate) fn refresh_ring_report(&mut self) {
        let waits = |&peer: &Member| {
            self.damping
                .until(peer)
                .is_some_and(|until| until > self.now)
                && !self.installed.has_member(peer)
                // A ring without quorum keeps nobody out: a node that flaps is better than none.
                && self.reach.rows.has_own_quorum(&self.installed.members)
        };
        let damped = self.reach.peers().filter(waits).collect();
        self.reach.set_ring_report(self.installed.ring.seq, damped);
    }

    /// The peers that this node's row names as damped.
    pub(crate) fn damped(&self) -> impl Iterator<Item = DampedNode> {
        self.reach
            .rows
            .damped_by(self.me)
            .iter()
            .filter_map(|&peer| {
                let until = self.damping.until(peer)?;
                Some(DampedNode {
                    node: peer.node,
                    by: self.me.node,
                    until,
                })
            })
    }

    /// Writes the new ring's flap table into the commit token, if this node comes from the latest
    /// ring with quorum. A ring without quorum gets an empty table: there, a node that flaps is
    /// better than none.
    pub(crate) fn hand_over_flaps(&self, token: &mut CommitToken) {
        let source = self.installed.ring.seq;
        let old = &self.installed.members;
        let new = Vec::from_iter(token.members());
        let has_quorum = |members| self.reach.rows.has_own_quorum(members);
        // The initial ring has no records, and must not replace those of a real ring. Of several
        // members from the same ring, the first one writes the table.
        if self.formed && source > token.flaps.source && has_quorum(old) && has_quorum(&new) {
            let missed = self
                .tried
                .iter()
                .copied()
                .filter(|tried| !new.contains(tried));
            let records = self.damping.next_records(self.now, old, &new, missed);
            token.flaps = FlapTable { source, records };
        }
    }

    /// Frames of up to this size reach a peer. `None`: it is down.
    pub(crate) fn on_path(&mut self, node: NodeId, frame_bytes: Option<usize>) {
        if frame_bytes.is_none() {
            self.progress.forget(node);
        }
        self.paths.set(node, frame_bytes);
        self.measure_paths();
    }

    /// Recomputes the path sizes after a change of membership or of a path.
    pub(crate) fn measure_paths(&mut self) {
        self.paths.measure(&self.installed.members);
    }

    /// The largest frame that reaches all members of the installed ring.
    pub(crate) fn frame_bytes(&self) -> usize {
        self.paths
            .ring()
            .min(self.settings.frame_bytes_max)
            .min(frame_bytes_in(self.way()))
    }

    /// The way of sending that the members of the installed ring need.
    fn way(&self) -> Way {
        self.progress
            .way(self.now, self.me.node, |node| self.installed.has_node(node))
    }

    /// Builds a frame in pooled memory.
    pub(crate) fn build(&mut self, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        self.reserve(FRAME_BYTES_USUAL);
        write(&mut self.pool);
        self.pool.split().freeze()
    }

    /// Copies a received frame into pooled memory, or a large one into memory of its own.
    pub(crate) fn keep(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() >= Assembler::LARGE_FRAME_BYTES {
            return Bytes::copy_from_slice(bytes);
        }
        self.reserve(bytes.len());
        self.pool.extend_from_slice(bytes);
        self.pool.split().freeze()
    }

    /// Packs waiting messages into the frame for sequence number `seq` of the installed ring.
    /// `None` if nothing may be sent. `before`: the length of the previous frame, if both are sent
    /// together, or 0.
    pub(crate) fn next_frame(&mut self, seq: Seq, before: usize) -> Option<Slot> {
        let frame_bytes = self.frame_bytes();
        // A delivered message may keep a large frame allocated. If that were cut from the pool, it
        // would keep a whole chunk, beyond the assembler's memory bound.
        let is_large = frame_bytes.min(self.packer.queued_bytes()) >= Assembler::LARGE_FRAME_BYTES;
        let mut own = BytesMut::with_capacity(if is_large { frame_bytes } else { 0 });
        if !is_large {
            self.reserve(frame_bytes);
        }
        let out = if is_large { &mut own } else { &mut self.pool };
        let mut head = RegularHead {
            guarantee: Guarantee::Agreed,
            count: 0,
            sender: self.me.node,
            ring: self.installed.ring,
            seq,
        };
        head.encode(out);
        let Some(packed) = self.packer.fill(out, frame_bytes - REGULAR_HEAD_BYTES) else {
            out.clear();
            return None;
        };
        head.guarantee = packed.guarantee;
        head.count = packed.count;
        head.rewrite(out);
        if packed.needs_receipt {
            self.installed.expect_receipt(seq);
        }
        if self.packer.has_sendable() {
            out.put_bytes(0, padding(out.len(), before.min(frame_bytes)));
        }
        let frame = out.split().freeze();
        Some(Slot { head, frame })
    }

    fn reserve(&mut self, bytes: usize) {
        if self.pool.capacity() < bytes {
            self.pool.reserve(CHUNK_BYTES.max(bytes));
        }
    }

    /// Sends a frame that fits a datagram.
    pub(crate) fn send(&mut self, to: Destination, frame: Bytes) {
        self.send_over(Routing::Usual, to, frame);
    }

    /// Sends a frame that is not larger than the paths carry.
    pub(crate) fn send_over(&mut self, routing: Routing, to: Destination, frame: Bytes) {
        self.output(routing_in(self.way(), routing), to, frame);
    }

    fn output(&mut self, routing: Routing, to: Destination, frame: Bytes) {
        if to == Destination::Node(self.me.node) {
            self.loopback.push_back(frame);
        } else {
            self.stats.sent.count_sent(&frame);
            self.outputs.push_back(Output::Send { to, routing, frame });
        }
    }

    /// Sends a frame that was just sequenced to all.
    pub(crate) fn send_fresh(&mut self, routing: Routing, frame: Bytes) {
        self.send_over(routing, Destination::All, frame);
    }

    /// Sends a frame of any size, in fragments if it is larger than the path carries.
    pub(crate) fn send_large(&mut self, routing: Routing, to: Destination, frame: Bytes) {
        let way = self.way();
        self.send_within(
            routing_in(way, routing),
            to,
            frame,
            self.paths.to(to).min(frame_bytes_in(way)),
        );
    }

    /// Retransmits a control frame that did not arrive, perhaps because of its size: it goes in
    /// fragments that every path carries. From the fifth copy on, every second one has still
    /// smaller fragments, in case a path loses just that size.
    pub(crate) fn send_again(&mut self, to: Destination, frame: Bytes, copy: u32) {
        let divisor = if copy >= 5 && copy % 2 == 1 { 3 } else { 1 };
        self.send_within(
            Routing::Retransmitted,
            to,
            frame,
            FRAME_BYTES_LEAST / divisor,
        );
    }

    /// Retransmits a sequenced frame. It may be larger than the paths carry now: they have changed,
    /// or a node with other paths has sequenced it. Then it goes in fragments, because those of
    /// several attempts add up. Returns its weight.
    ///
    /// It uses exactly the requested `way`, even if this node sends new frames in a more careful
    /// one. The receiver concludes which way works from the request that was answered.
    pub(crate) fn send_ordered_again(&mut self, way: Way, frame: Bytes) -> u32 {
        if mutant!(LargeFrameNotResent) {
            self.send(Destination::All, frame);
            return 1;
        }
        // Split even a small frame, in case the path loses datagrams of just its size.
        let half = if way >= Way::Small {
            frame.len().div_ceil(2) + PART_HEAD_BYTES
        } else {
            usize::MAX
        };
        let frame_bytes = self.paths.ring().min(frame_bytes_in(way)).min(half);
        let weight = weight(&frame);
        weight.max(self.send_within(
            routing_in(way, Routing::Usual),
            Destination::All,
            frame,
            frame_bytes,
        ))
    }

    /// Sends a frame in datagrams of at most this size. Returns their number.
    fn send_within(
        &mut self,
        routing: Routing,
        to: Destination,
        frame: Bytes,
        frame_bytes: usize,
    ) -> u32 {
        let frame_bytes = frame_bytes.min(self.settings.frame_bytes_max);
        if to == Destination::Node(self.me.node) || frame.len() <= frame_bytes {
            self.output(routing, to, frame);
            return 1;
        }
        self.stats.sent.count_sent(&frame);
        // With 128 members and long bit maps, a commit token takes more than 255 of the smallest
        // datagrams.
        let room = (frame_bytes - PART_HEAD_BYTES).max(frame.len().div_ceil(PARTS_MAX));
        let count = frame.len().div_ceil(room);
        let id = digest(&frame);
        let total = u8::try_from(count).unwrap_or(u8::MAX);
        if room + PART_HEAD_BYTES > self.settings.frame_bytes_max {
            trace!(
                bytes = frame.len(),
                "a control frame is too large to be sent"
            );
            return 0;
        }
        for (index, bytes) in (0..total).zip(frame.chunks(room)) {
            let part = self.build(|out| {
                Part {
                    id,
                    index,
                    count: total,
                    bytes,
                }
                .encode(out);
            });
            self.output(routing, to, part);
        }
        u32::from(total)
    }

    /// Stores a frame of the installed ring if a member has sent it, if it is new, and if its
    /// sequence number is within the queue.
    pub(crate) fn take_regular(&mut self, regular: &Regular<'_>) {
        if !self.installed.has_node(regular.head.sender)
            || !self.installed.queue.wants(regular.head.seq)
        {
            return;
        }
        self.installed.high_seen = self.installed.high_seen.max(regular.head.seq);
        let ring = regular.head.ring;
        let seq = regular.head.seq;
        self.trace.note(|| TraceEvent::Held { ring, seq });
        let frame = self.keep(regular.bytes);
        self.installed.foreign_max = self.installed.foreign_max.max(seq);
        self.installed.insert(regular.head, frame);
    }

    /// Delivers the next frames in the order, as far as their guarantees allow.
    pub(crate) fn deliver_ready(&mut self) {
        loop {
            let seq = self.installed.delivered.next();
            let Some(slot) = self.installed.queue.get(seq) else {
                return;
            };
            let Installed {
                stable,
                known_stable,
                ..
            } = self.installed;
            let guarantee = slot.head.guarantee;
            if !rules::may_be_delivered(guarantee, seq, stable) {
                return;
            }
            let is_own = slot.head.sender == self.me.node;
            if is_own && !rules::may_return_to_sender(guarantee, seq, stable, known_stable) {
                return;
            }
            if self.installed.receipts.is_awaited(seq) {
                return;
            }
            self.deliver(seq);
        }
    }

    /// Delivers the messages of the frame at `seq`, if it has been received.
    pub(crate) fn deliver(&mut self, seq: Seq) {
        let Some(slot) = self.installed.queue.get(seq) else {
            return;
        };
        let sender = slot.head.sender;
        let guarantee = slot.head.guarantee;
        self.trace.note(|| TraceEvent::Delivered {
            ring: slot.head.ring,
            seq,
            sender,
            guarantee,
        });
        for entry in Entries::new(&slot.head, &slot.frame) {
            let message = match entry.fragment {
                None => Some(Assembled {
                    first: slot.frame.slice_ref(entry.bytes),
                    rest: Vec::new(),
                }),
                Some(fragment) => self
                    .assembler
                    .push(sender, fragment, &slot.frame, entry.bytes),
            };
            if let Some(message) = message {
                self.outputs.push_back(Output::Deliver(Delivery {
                    sender,
                    guarantee,
                    message: message.first,
                    rest: message.rest,
                }));
            }
        }
        self.installed.delivered = seq;
    }

    /// Whether the frame at `seq` has been received and contains safe messages.
    pub(crate) fn is_safe(&self, seq: Seq) -> bool {
        self.installed
            .queue
            .get(seq)
            .is_some_and(|slot| slot.head.guarantee == Guarantee::Safe)
    }

    /// Records a visit of the regular token.
    pub(crate) fn note_visit(&mut self, token: &Token) {
        self.trace.note(|| TraceEvent::TokenVisited {
            ring: token.ring,
            seq: token.seq,
            aru: token.aru,
            own_aru: self.installed.queue.aru(),
            stable: self.installed.stable,
        });
        self.third_last_visit = self.visits.previous;
        self.visits.previous = std::mem::replace(&mut self.visits.last, self.now);
    }

    /// See [`Ring::lease_visits`](super::Ring::lease_visits).
    pub(crate) fn lease_visits(&self) -> Visits {
        let Visits { previous, last } = self.visits;
        // The first visit to another member has none before it, so it counts in full. It may be as
        // late as the second one here.
        if self.third_last_visit == previous {
            return self.visits;
        }
        Visits {
            previous: previous.min(self.third_last_visit + OVERDUE_MIN),
            last: last.min(previous + OVERDUE_MIN),
        }
    }

    pub(crate) fn configure(&mut self, configuration: Configuration) {
        self.trace
            .note(|| TraceEvent::Configured(configuration.clone()));
        self.outputs.push_back(Output::Configure(configuration));
    }
}

/// A hop at which the token has got stuck in several rings in a row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StuckHop {
    pub(crate) successor: NodeId,
    pub(crate) rings: u8,
}

/// The last two visits of the token.
///
/// The token visits each member once in a rotation. So the second-to-last visit to a member that
/// drops out is never later than the last visit to any member that stays. The quorum lease relies
/// on this bound.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Visits {
    /// The visit before the last one.
    pub previous: Instant,
    /// The last one.
    pub last: Instant,
}

/// The routing of a frame that is sent in this way, and otherwise with `routing`.
///
/// A routing that already uses all links stays as it is, because it also avoids segmentation
/// offload.
fn routing_in(way: Way, routing: Routing) -> Routing {
    match (way, routing) {
        (Way::Usual, _) | (_, Routing::Redundant | Routing::Retransmitted) => routing,
        (Way::Alone, _) => Routing::Alone,
        _ => Routing::Redundant,
    }
}

/// The largest frame that is sent in this way.
fn frame_bytes_in(way: Way) -> usize {
    if way >= Way::Small {
        FRAME_BYTES_LEAST
    } else {
        usize::MAX
    }
}

/// The flow-control weight of a frame: the number of standard Ethernet packets that its bytes would
/// fill. So a full window takes the same room in the receivers' buffers, whatever the size of
/// frames.
pub(crate) fn weight(frame: &[u8]) -> u32 {
    u32::try_from(frame.len().div_ceil(FRAME_BYTES_USUAL)).unwrap_or(u32::MAX)
}

/// Bytes of padding for a frame that others follow. UDP segmentation offload needs datagrams of
/// equal length, so a frame that is a little shorter than the one `before` is padded to match.
fn padding(frame_bytes: usize, before: usize) -> usize {
    let missing = before.saturating_sub(frame_bytes);
    if missing <= PADDING_MAX { missing } else { 0 }
}

/// The upper half of the next random number.
fn next_random(state: &mut u64) -> u32 {
    (random::next(state) >> 32) as u32
}
