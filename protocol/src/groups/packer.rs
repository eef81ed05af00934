//! The backlog of messages that wait for the token, and how they are packed into frames.
//!
//! Packing happens while this node holds the token, and takes all queued messages. No message is
//! ever delayed to fill a frame. A message that fits a datagram is never split. A larger message
//! may be split over several frames, and counts as sent when its last fragment was sequenced. If
//! the configuration ends before that, the whole message is sent again in the next one. So a
//! message always belongs to exactly one configuration.
//!
//! Sync and control messages take priority over client messages, even before the rest of one that
//! is half sent. So fragments of two messages can alternate. Their numbers contain the [`Lane`] to
//! which they belong.
//!
//! Clients' messages wait in one queue for each client ([`FairQueue`]). So a small message waits
//! for a datagram of each other client, and not for all that these have queued.

mod fair;

use std::collections::VecDeque;

use bytes::{Buf, Bytes, BytesMut};

use self::fair::FairQueue;
use crate::{
    guarantee::{Assurance, Guarantee},
    mutant,
    wire::{Entry, FRAGMENT_HEAD_BYTES, Fragment, Lane, WHOLE_HEAD_BYTES},
};

/// The minimum size in bytes of each fragment but the last. If less room is left, the fragment goes
/// into the next frame.
pub(super) const PIECE_BYTES_MIN: usize = 256;

/// Which messages the next visit of the token sequences first.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Class {
    /// Messages of the sync barrier: sequenced as soon as a configuration is installed.
    Sync,
    /// Changes of votes, joins and leaves of groups, commands to daemons. Held back from a
    /// configuration's installation until
    /// [`Ring::release_clients`](crate::ring::Ring::release_clients), then sequenced before
    /// clients' messages. Each visit of the token has room for them.
    Control,
    /// Messages of clients. Held back like control messages. Each client's messages keep their
    /// order, and clients take turns.
    Client,
}

/// The queue of messages that wait for the token is full. Nothing was queued.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{bytes} bytes do not fit into the send queue: {queued} of {max} are in use")]
pub struct QueueFull {
    /// Bytes of the message.
    pub bytes: usize,
    /// Bytes in the queue.
    pub queued: usize,
    /// The limit.
    pub max: usize,
}

/// The queues of messages, one for each [`Class`].
#[derive(Debug)]
pub struct Packer {
    sync: Queue,
    control: Queue,
    clients: FairQueue,
    /// Whether all but sync messages are held back by the sync barrier.
    held: bool,
    /// Numbers the split messages, so that a receiver does not join fragments of different ones.
    splits: u32,
    queue_bytes_max: usize,
    message_bytes_max: usize,
}

/// Messages that are sequenced in the order in which they were queued.
#[derive(Debug, Default)]
struct Queue {
    messages: VecDeque<Queued>,
    /// Bytes of all queued messages.
    bytes: usize,
    /// Number of bytes of the first message that are already sequenced.
    offset: usize,
    /// The number of the last message that was split.
    split: u32,
}

impl Queue {
    fn push(&mut self, message: Queued) {
        self.bytes += message.len();
        self.messages.push_back(message);
    }

    /// Bytes of the first message that are not sequenced yet.
    fn left(&self) -> usize {
        self.messages.front().map_or(0, Queued::len) - self.offset
    }

    /// The next bytes of the first message were sequenced. Returns whether the message is complete;
    /// then it is removed.
    fn advance(&mut self, bytes: usize) -> bool {
        if bytes < self.left() {
            self.offset += bytes;
            return false;
        }
        self.offset = 0;
        self.bytes -= self.messages.pop_front().map_or(0, |message| message.len());
        true
    }
}

#[derive(Clone, Debug)]
struct Queued {
    head: Bytes,
    body: Bytes,
    assurance: Assurance,
}

impl Queued {
    fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Appends the bytes `offset..offset + len`.
    fn copy(&self, offset: usize, len: usize, out: &mut BytesMut) {
        let mut bytes = self.head.as_ref().chain(self.body.as_ref());
        bytes.advance(offset);
        let mut bytes = bytes.take(len);
        while bytes.has_remaining() {
            let chunk = bytes.chunk();
            out.extend_from_slice(chunk);
            bytes.advance(chunk.len());
        }
    }
}

/// A summary of the entries in one frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Packed {
    /// Number of entries, at least one.
    pub count: u16,
    /// The strongest guarantee among the entries.
    pub guarantee: Guarantee,
    /// One of the entries completes a message that [needs a receipt](Assurance::needs_receipt).
    pub needs_receipt: bool,
}

impl Packer {
    /// An empty packer. Clients' messages may use `queue_bytes_max` bytes, and each message
    /// `message_bytes_max`.
    pub fn new(queue_bytes_max: usize, message_bytes_max: usize) -> Self {
        Self {
            sync: Queue::default(),
            control: Queue::default(),
            clients: FairQueue::default(),
            held: false,
            splits: 0,
            queue_bytes_max,
            message_bytes_max,
        }
    }

    /// Queues a message that consists of `head` and `body`. Neither is copied yet. Messages of one
    /// class keep their order, but client messages only per `client`, which is an arbitrary
    /// identifier.
    ///
    /// # Errors
    /// [`QueueFull`] if the message does not fit; then it is not queued. Sync and control messages
    /// fail only above `message_bytes_max`: the sync barrier and their senders limit their number.
    pub fn push(
        &mut self,
        class: Class,
        client: u64,
        assurance: impl Into<Assurance>,
        head: Bytes,
        body: Bytes,
    ) -> Result<(), QueueFull> {
        let message = Queued {
            head,
            body,
            assurance: assurance.into(),
        };
        let bytes = message.len();
        let queued = self.queued_bytes();
        let full = class == Class::Client && queued + bytes > self.queue_bytes_max;
        if full || bytes > self.message_bytes_max {
            return Err(QueueFull {
                bytes,
                queued,
                max: self.queue_bytes_max,
            });
        }
        match class {
            Class::Sync => self.sync.push(message),
            Class::Control => self.control.push(message),
            Class::Client => self.clients.push(client, message),
        }
        Ok(())
    }

    /// Bytes of all waiting messages.
    pub fn queued_bytes(&self) -> usize {
        self.sync.bytes + self.control.bytes + self.clients.bytes()
    }

    /// Bytes queued by one client. A message counts until its last byte is sequenced.
    pub fn queued_by(&self, client: u64) -> usize {
        self.clients.bytes_of(client)
    }

    /// Bytes of the waiting control messages.
    pub fn control_bytes(&self) -> usize {
        self.control.bytes
    }

    /// Whether [`Self::fill`] would add anything to a frame.
    pub fn has_sendable(&self) -> bool {
        self.next_class().is_some()
    }

    /// Whether [`Self::fill`] would start with a message that goes before clients' messages.
    pub fn has_urgent(&self) -> bool {
        self.next_class()
            .is_some_and(|class| class != Class::Client)
    }

    /// Handles the installation of a new configuration. All messages except sync messages are held
    /// back, and partly sent messages start again.
    pub fn hold(&mut self) {
        self.held = true;
        if mutant!(ClientsNotHeld) {
            self.held = false;
        }
        if mutant!(SplitMessageCrosses) {
            return;
        }
        self.sync.offset = 0;
        self.control.offset = 0;
        self.clients.restart();
    }

    /// The sync barrier is passed: messages of all classes may be sent.
    pub fn release(&mut self) {
        self.held = false;
    }

    /// Appends entries of at most `room` bytes to `out`. `None` if no message may be sent.
    ///
    /// `room` must be the room in an empty frame, and enough for a fragment. Only a message that
    /// needs more is ever split.
    pub fn fill(&mut self, out: &mut BytesMut, mut room: usize) -> Option<Packed> {
        let whole_max = room;
        let mut packed: Option<Packed> = None;
        while let Some(class) = self.next_class() {
            let queue = match class {
                Class::Sync => &mut self.sync,
                Class::Control => &mut self.control,
                Class::Client => self.clients.choose(whole_max),
            };
            let message = queue
                .messages
                .front()
                .expect("next_class names a queue that is not empty");
            // A frame with a safe message is delivered only when it is stable. Agreed messages
            // before it must not wait for that.
            if packed.is_some_and(|packed| packed.guarantee < message.assurance.guarantee) {
                break;
            }
            let offset = queue.offset;
            let left = queue.left();
            if offset == 0 && WHOLE_HEAD_BYTES + left <= room {
                Entry::encode_head(out, None, bytes_u16(left));
                message.copy(0, left, out);
                room -= WHOLE_HEAD_BYTES + left;
                Packed::add(&mut packed, message.assurance, true);
                self.advance(class, left);
                continue;
            }
            // The message does not fit the rest of this frame. If it fits an empty one, it waits
            // for that and needs no reassembly.
            let starts_later = offset == 0 && WHOLE_HEAD_BYTES + left <= whole_max;
            if starts_later || room < FRAGMENT_HEAD_BYTES + left.min(PIECE_BYTES_MIN) {
                break;
            }
            if offset == 0 {
                self.splits = self.splits.wrapping_add(1);
                queue.split = self.splits;
            }
            let piece = left.min(room - FRAGMENT_HEAD_BYTES);
            let lane = if class == Class::Client {
                Lane::Client
            } else {
                Lane::Urgent
            };
            let fragment = Fragment {
                message: lane.number(queue.split),
                offset: bytes_u32(offset),
                total: bytes_u32(message.len()),
            };
            Entry::encode_head(out, Some(fragment), bytes_u16(piece));
            message.copy(offset, piece, out);
            room -= FRAGMENT_HEAD_BYTES + piece;
            Packed::add(&mut packed, message.assurance, piece == left);
            self.advance(class, piece);
        }
        packed
    }

    /// The next bytes of this class were sequenced.
    fn advance(&mut self, class: Class, bytes: usize) {
        match class {
            Class::Sync => {
                self.sync.advance(bytes);
            }
            Class::Control => {
                self.control.advance(bytes);
            }
            Class::Client => self.clients.advance(bytes),
        }
    }

    /// The class of the next message: sync, then control, then client. A control message that is
    /// half sent goes first, because it shares a lane with sync messages.
    fn next_class(&self) -> Option<Class> {
        if self.control.offset > 0 {
            Some(Class::Control)
        } else if !self.sync.messages.is_empty() {
            Some(Class::Sync)
        } else if self.held {
            None
        } else if !self.control.messages.is_empty() {
            Some(Class::Control)
        } else if !self.clients.is_empty() {
            Some(Class::Client)
        } else {
            None
        }
    }
}

impl Packed {
    fn add(packed: &mut Option<Self>, assurance: Assurance, is_complete: bool) {
        let packed = packed.get_or_insert(Self {
            count: 0,
            guarantee: Guarantee::Agreed,
            needs_receipt: false,
        });
        packed.count += 1;
        packed.guarantee = packed.guarantee.max(assurance.guarantee);
        packed.needs_receipt |= is_complete && assurance.needs_receipt;
    }
}

fn bytes_u16(len: usize) -> u16 {
    u16::try_from(len).expect("an entry is part of a frame, and frames are below 65,536 bytes")
}

fn bytes_u32(len: usize) -> u32 {
    u32::try_from(len).expect("messages are bounded by message_bytes_max, far below 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        groups::{Assembled, Assembler},
        identity::NodeId,
        ring_id::{RingId, RingSeq},
        wire::{Entries, REGULAR_HEAD_BYTES, RegularHead, Seq},
    };

    fn message(len: usize) -> Bytes {
        Bytes::from((0..len).map(|i| (i % 251) as u8).collect::<Vec<_>>())
    }

    fn packer() -> Packer {
        Packer::new(1 << 20, 1 << 20)
    }

    #[test]
    fn small_messages_share_a_frame_until_it_is_full() {
        let mut packer = packer();
        for _ in 0..10 {
            packer
                .push(
                    Class::Client,
                    0,
                    Guarantee::Agreed,
                    message(96),
                    Bytes::new(),
                )
                .unwrap();
        }
        let mut out = BytesMut::new();
        let packed = packer.fill(&mut out, 700).unwrap();
        assert_eq!((packed.count, out.len()), (7, 700));
        assert_eq!(packer.queued_bytes(), 3 * 96);
    }

    #[test]
    fn a_message_that_fits_a_frame_is_never_split() {
        let mut packer = packer();
        packer
            .push(
                Class::Client,
                0,
                Guarantee::Agreed,
                message(400),
                Bytes::new(),
            )
            .unwrap();
        packer
            .push(
                Class::Client,
                0,
                Guarantee::Safe,
                message(400),
                Bytes::new(),
            )
            .unwrap();
        let mut out = BytesMut::new();
        assert_eq!(
            packer.fill(&mut out, 700),
            Some(Packed {
                count: 1,
                guarantee: Guarantee::Agreed,
                needs_receipt: false
            })
        );
        assert_eq!(
            packer.fill(&mut out, 700),
            Some(Packed {
                count: 1,
                guarantee: Guarantee::Safe,
                needs_receipt: false
            })
        );
        assert_eq!(packer.fill(&mut out, 700), None);
    }

    #[test]
    fn a_safe_message_does_not_join_a_frame_that_need_not_wait() {
        let mut packer = packer();
        let (agreed, safe) = (Guarantee::Agreed, Guarantee::Safe);
        for guarantee in [agreed, agreed, safe, agreed, safe] {
            packer
                .push(Class::Client, 0, guarantee, message(10), Bytes::new())
                .unwrap();
        }
        let mut out = BytesMut::new();
        assert_eq!(
            packer.fill(&mut out, 700),
            Some(Packed {
                count: 2,
                guarantee: agreed,
                needs_receipt: false
            })
        );
        assert_eq!(
            packer.fill(&mut out, 700),
            Some(Packed {
                count: 3,
                guarantee: safe,
                needs_receipt: false
            }),
            "what follows waits"
        );
    }

    #[test]
    fn only_the_last_fragment_of_a_message_needs_its_receipt() {
        let mut packer = packer();
        let assurance = Assurance {
            guarantee: Guarantee::Agreed,
            needs_receipt: true,
        };
        packer
            .push(Class::Client, 0, assurance, message(1600), Bytes::new())
            .unwrap();
        let frames = std::iter::from_fn(|| packer.fill(&mut BytesMut::new(), 700));
        let needs = Vec::from_iter(frames.map(|packed| packed.needs_receipt));
        assert_eq!(needs, [false, false, true]);
    }

    #[test]
    fn a_split_message_starts_again_after_a_configuration_change() {
        let mut packer = packer();
        packer
            .push(
                Class::Client,
                0,
                Guarantee::Agreed,
                message(10),
                message(1990),
            )
            .unwrap();
        let mut first = BytesMut::new();
        packer.fill(&mut first, 700).unwrap();
        packer.hold();
        assert_eq!(
            packer.fill(&mut first, 700),
            None,
            "clients wait for the barrier"
        );
        packer.release();
        let mut again = BytesMut::new();
        packer.fill(&mut again, 700).unwrap();
        assert_eq!(again[8..], first[8..], "the same piece");
        assert_ne!(again[4..8], first[4..8], "under another number");
        assert_eq!(
            packer.queued_bytes(),
            2000,
            "it counts until its last piece is numbered"
        );
    }

    /// The messages that a receiver gets from the next frame, as first byte and length of each.
    fn received(packer: &mut Packer, assembler: &mut Assembler) -> Vec<(u8, usize)> {
        let mut out = BytesMut::new();
        let Some(Packed {
            count, guarantee, ..
        }) = packer.fill(&mut out, 700)
        else {
            return Vec::new();
        };
        let sender = NodeId::new(1).unwrap();
        let ring = RingId {
            seq: RingSeq(4),
            rep: sender,
            nonce: 0,
        };
        let head = RegularHead {
            guarantee,
            count,
            sender,
            ring,
            seq: Seq(1),
        };
        let frame = Bytes::from([&[0; REGULAR_HEAD_BYTES], &out[..]].concat());
        let messages = Entries::new(&head, &frame).filter_map(|entry| match entry.fragment {
            None => Some(Bytes::copy_from_slice(entry.bytes)),
            Some(fragment) => assembler
                .push(sender, fragment, &frame, entry.bytes)
                .map(Assembled::joined),
        });
        messages
            .map(|message| (message[0], message.len()))
            .collect()
    }

    #[test]
    fn control_messages_go_before_clients_messages_and_before_the_rest_of_one() {
        let (mut packer, mut assembler) = (packer(), Assembler::new(1 << 20));
        let push = |packer: &mut Packer, class, name: u8, len| {
            packer
                .push(
                    class,
                    0,
                    Guarantee::Agreed,
                    vec![name; len].into(),
                    Bytes::new(),
                )
                .unwrap();
        };
        push(&mut packer, Class::Client, b'a', 2000);
        push(&mut packer, Class::Client, b'b', 10);
        assert_eq!(received(&mut packer, &mut assembler), [], "a piece");
        // One control message that is too large for a frame, and a short one.
        push(&mut packer, Class::Control, b'x', 1000);
        push(&mut packer, Class::Control, b'y', 10);
        assert!(packer.has_urgent());
        assert_eq!(received(&mut packer, &mut assembler), []);
        assert_eq!(
            received(&mut packer, &mut assembler),
            [(b'x', 1000), (b'y', 10)]
        );
        assert!(!packer.has_urgent());
        assert_eq!(packer.queued_by(0), 2010);
        let rest = [
            received(&mut packer, &mut assembler),
            received(&mut packer, &mut assembler),
        ]
        .concat();
        assert_eq!(rest, [(b'a', 2000), (b'b', 10)]);
        assert_eq!((packer.queued_by(0), packer.queued_bytes()), (0, 0));
    }

    /// Queues a client's message of one client. The tests recognise it by `name`.
    fn send(packer: &mut Packer, client: u64, name: u8, len: usize) {
        let message = vec![name; len].into();
        packer
            .push(
                Class::Client,
                client,
                Guarantee::Agreed,
                message,
                Bytes::new(),
            )
            .unwrap();
    }

    /// The messages that a receiver gets until nothing waits any more.
    fn received_in_the_end(packer: &mut Packer, assembler: &mut Assembler) -> Vec<(u8, usize)> {
        let mut messages = Vec::new();
        while packer.has_sendable() {
            messages.extend(received(packer, assembler));
        }
        messages
    }

    #[test]
    fn a_small_message_waits_for_one_frame_of_another_client_and_not_for_its_large_message() {
        let (mut packer, mut assembler) = (packer(), Assembler::new(1 << 20));
        send(&mut packer, 1, b'a', 5000);
        send(&mut packer, 1, b'b', 10);
        send(&mut packer, 2, b'x', 5000);
        assert_eq!(
            received(&mut packer, &mut assembler),
            [],
            "a piece of the first message"
        );
        send(&mut packer, 3, b's', 10);
        assert_eq!(received(&mut packer, &mut assembler), [], "another one");
        assert_eq!(received(&mut packer, &mut assembler), [(b's', 10)]);
        // Large messages come one after the other, and each client's messages in their order.
        let rest = received_in_the_end(&mut packer, &mut assembler);
        assert_eq!(rest, [(b'a', 5000), (b'b', 10), (b'x', 5000)]);
        assert_eq!(packer.queued_bytes(), 0);
    }

    #[test]
    fn clients_have_equal_shares_whatever_the_size_of_their_messages() {
        let mut packer = packer();
        for (client, len) in [(1, 300), (2, 60)] {
            (0..60_000 / len).for_each(|_| send(&mut packer, client, b'm', len));
        }
        for _ in 0..40 {
            packer.fill(&mut BytesMut::new(), 700).unwrap();
        }
        let sent = [1, 2].map(|client| 60_000 - packer.queued_by(client));
        assert!(
            sent[0] > 10_000 && sent[0].abs_diff(sent[1]) <= 700,
            "{sent:?}"
        );
    }

    #[test]
    fn clients_take_turns_with_large_messages_and_a_change_loses_none() {
        let (mut packer, mut assembler) = (packer(), Assembler::new(1 << 20));
        for name in [b'a', b'b'] {
            send(&mut packer, 1, name, 2000);
            send(&mut packer, 2, name + 10, 2000);
        }
        assert_eq!(received(&mut packer, &mut assembler), []);
        packer.hold();
        assembler.clear();
        assert_eq!(received(&mut packer, &mut assembler), []);
        packer.release();
        let names = received_in_the_end(&mut packer, &mut assembler)
            .into_iter()
            .map(|(name, _)| name);
        assert_eq!(
            names.collect::<Vec<_>>(),
            [b'a', b'a' + 10, b'b', b'b' + 10]
        );
    }

    #[test]
    fn what_steers_waits_for_the_barrier_and_the_sync_does_not() {
        let (mut packer, mut assembler) = (packer(), Assembler::new(1 << 20));
        for (class, name) in [
            (Class::Client, b'c'),
            (Class::Control, b's'),
            (Class::Sync, b'y'),
        ] {
            packer
                .push(class, 0, Guarantee::Agreed, vec![name].into(), Bytes::new())
                .unwrap();
        }
        packer.hold();
        assert_eq!(received(&mut packer, &mut assembler), [(b'y', 1)]);
        assert!(!packer.has_urgent() && !packer.has_sendable());
        packer.release();
        assert_eq!(
            received(&mut packer, &mut assembler),
            [(b's', 1), (b'c', 1)]
        );
    }

    #[test]
    fn a_full_queue_refuses_and_keeps_what_it_has() {
        let mut packer = Packer::new(1000, 600);
        packer
            .push(
                Class::Client,
                0,
                Guarantee::Agreed,
                message(600),
                Bytes::new(),
            )
            .unwrap();
        let refused = packer.push(
            Class::Client,
            0,
            Guarantee::Agreed,
            message(500),
            Bytes::new(),
        );
        assert_eq!(
            refused,
            Err(QueueFull {
                bytes: 500,
                queued: 600,
                max: 1000
            })
        );
        packer
            .push(
                Class::Sync,
                0,
                Guarantee::Agreed,
                message(500),
                Bytes::new(),
            )
            .unwrap();
        packer
            .push(
                Class::Control,
                0,
                Guarantee::Agreed,
                message(500),
                Bytes::new(),
            )
            .unwrap();
        assert_eq!(packer.queued_bytes(), 1600);
    }
}
