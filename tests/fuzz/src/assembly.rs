//! Packing messages into frames, reassembling them, and frames that are sent in parts.

use std::{collections::VecDeque, time::Duration};

use bytes::{Bytes, BytesMut};
use protocol::{
    BootId, Instant, Member, NodeId, RingId, RingSeq,
    groups::{Assembled, Assembler, Packer},
    ring::{Boot, Class, Guarantee, Ring, RingSettings},
    wire::{
        Entries, Fragment, Frame, HoldCancel, Join, Marks, Part, REGULAR_HEAD_BYTES, ReachTable,
        RegularHead, Seq,
    },
};

use crate::{input::Input, memory};

/// The first byte selects the test.
pub fn run(bytes: &[u8]) {
    let mut input = Input(bytes);
    match input.u8() % 3 {
        0 => messages_come_back(&mut input),
        1 => pieces_of_any_sender(&mut input),
        _ => parts_of_any_peer(&mut input),
    }
}

const MESSAGE_BYTES_MAX: usize = 1 << 16;
const QUEUE_BYTES_MAX: usize = 1 << 18;

/// Where the order of messages holds: the sync, the node itself, and three programs.
const SENDERS: [(Class, u64); 5] = [
    (Class::Sync, 0),
    (Class::Control, 0),
    (Class::Client, 0),
    (Class::Client, 1),
    (Class::Client, 2),
];

/// An honest sender packs messages, and a receiver reassembles them. For each of [`SENDERS`], the
/// same messages must arrive in the same order, for all sizes. The frames pass the same checks as
/// those from the network. A message's first byte is the index of its sender.
fn messages_come_back(input: &mut Input<'_>) {
    let room = 272 + usize::from(input.u16() % 1200);
    let mut packer = Packer::new(QUEUE_BYTES_MAX, MESSAGE_BYTES_MAX);
    let mut assembler = Assembler::new(MESSAGE_BYTES_MAX);
    let mut sent = SENDERS.map(|_| VecDeque::new());
    let mut place = 0;
    let check = |sent: &mut [VecDeque<Vec<u8>>; 5], message: Bytes| {
        let first = sent[usize::from(message[0])].pop_front();
        assert_eq!(Some(&message[..]), first.as_deref());
    };
    while !input.is_empty() {
        let (what, fill) = (input.u8(), input.u8());
        match what % 4 {
            0 => {
                let sender = usize::from(fill % 5);
                let (class, program) = SENDERS[sender];
                let head = [vec![fill % 5], vec![fill; usize::from(what / 4)]].concat();
                let body = vec![!fill; usize::from(input.u16()) >> (what / 8 % 8)];
                let whole = [&head[..], &body].concat();
                if packer
                    .push(class, program, Guarantee::Agreed, head.into(), body.into())
                    .is_ok()
                {
                    sent[sender].push_back(whole);
                } else {
                    let full = class == Class::Client
                        && packer.queued_bytes() + whole.len() > QUEUE_BYTES_MAX;
                    assert!(
                        full || whole.len() > MESSAGE_BYTES_MAX,
                        "a message within the limits is taken"
                    );
                }
            }
            1 if fill == 0 => {
                // A configuration ends: all partly sent messages start again, at the sender and at
                // the receiver.
                packer.hold();
                assembler.clear();
            }
            1 if fill == 1 => packer.release(),
            _ => {
                place += 1;
                for message in frame(&mut packer, room, place, &mut assembler) {
                    check(&mut sent, message);
                }
            }
        }
        if sent.iter().map(VecDeque::len).sum::<usize>() > 64 {
            return;
        }
    }
    packer.release();
    while packer.has_sendable() {
        place += 1;
        for message in frame(&mut packer, room, place, &mut assembler) {
            check(&mut sent, message);
        }
    }
    assert!(
        sent.iter().all(VecDeque::is_empty) && packer.queued_bytes() == 0,
        "all messages have arrived"
    );
}

/// Transfers one frame from the sender to the receiver.
fn frame(packer: &mut Packer, room: usize, place: u64, assembler: &mut Assembler) -> Vec<Bytes> {
    let ring = RingId {
        seq: RingSeq(4),
        rep: node(1),
        nonce: 1,
    };
    let mut entries = BytesMut::new();
    let Some(packed) = packer.fill(&mut entries, room) else {
        return Vec::new();
    };
    assert!(entries.len() <= room);
    let (guarantee, count) = (packed.guarantee, packed.count);
    let head = RegularHead {
        guarantee,
        count,
        sender: node(1),
        ring,
        seq: Seq(place),
    };
    let mut bytes = BytesMut::new();
    head.encode(&mut bytes);
    assert_eq!(bytes.len(), REGULAR_HEAD_BYTES);
    bytes.extend_from_slice(&entries);
    let bytes = bytes.freeze();
    assert!(
        matches!(Frame::decode(&bytes), Ok(Frame::Regular(_))),
        "what is sent is understood"
    );
    let taken = Entries::new(&head, &bytes).filter_map(|entry| match entry.fragment {
        None => Some(Bytes::copy_from_slice(entry.bytes)),
        Some(fragment) => assembler
            .push(node(1), fragment, &bytes, entry.bytes)
            .map(Assembled::joined),
    });
    taken.collect()
}

/// Fragments from arbitrary senders, in well-formed frames.
fn pieces_of_any_sender(input: &mut Input<'_>) {
    let before = memory::live();
    let mut assembler = Assembler::new(MESSAGE_BYTES_MAX);
    while !input.is_empty() {
        let (from, what) = (input.u8(), input.u8());
        let bytes = Bytes::from(vec![what; usize::from(input.u16()) % 30_000]);
        let (offset, total) = (input.number() as u32, input.number() as u32);
        // The decoder of frames makes the same check.
        let end = u64::from(offset) + bytes.len() as u64;
        if bytes.is_empty() || end > u64::from(total) {
            continue;
        }
        let piece = Fragment {
            message: u32::from(what % 4),
            offset,
            total,
        };
        if let Some(whole) = assembler.push(node(u32::from(from % 4) + 1), piece, &bytes, &bytes) {
            let whole = whole.joined();
            assert!(whole.len() == total as usize && whole.len() <= MESSAGE_BYTES_MAX);
        }
        let held = memory::live().saturating_sub(before);
        assert!(
            held <= 9 * (MESSAGE_BYTES_MAX + 4096),
            "{held} bytes are held for four senders"
        );
    }
}

/// Parts of frames from arbitrary peers, sent to a node that only listens.
fn parts_of_any_peer(input: &mut Input<'_>) {
    let boot = Boot {
        id: BootId(1),
        seed: 1,
        entropy: Default::default,
        ring_seq: RingSeq(0),
    };
    let mut ring = Ring::new(settings(), boot, Instant::ZERO);
    let ring_id = RingId {
        seq: RingSeq(8),
        rep: node(2),
        nonce: 5,
    };
    let mut whole = BytesMut::new();
    match input.u8() % 3 {
        0 => HoldCancel {
            ring: ring_id,
            token_seq: 1,
        }
        .encode(&mut whole),
        1 => {
            let members = (0..input.u8() % 129)
                .map(|number| Member {
                    node: node(u32::from(number) + 1),
                    boot: BootId(7),
                })
                .collect();
            let reach = ReachTable {
                members,
                rows: Vec::new(),
            };
            let none = Marks::default();
            let ring_seq = RingSeq(input.number());
            Join {
                ring_seq,
                serial: 1,
                reach,
                fail: none,
                heard: none,
                chosen: none,
            }
            .encode(&mut whole);
        }
        _ => whole.extend_from_slice(input.chunk()),
    }
    let before = memory::live();
    while !input.is_empty() {
        let (from, count) = (input.u8(), input.u8().max(1));
        let (id, index) = (u64::from(input.u8() % 4), input.u8());
        let size = whole.len().div_ceil(usize::from(count)).max(1);
        let bytes = whole.chunks(size).nth(usize::from(index)).unwrap_or(b"x");
        let mut frame = BytesMut::new();
        Part {
            id,
            index,
            count,
            bytes,
        }
        .encode(&mut frame);
        let member = Member {
            node: node(u32::from(from % 4) + 2),
            boot: BootId(u64::from(from / 4)),
        };
        let _ = ring.handle_frame(Instant::ZERO, member, &frame);
        ring.handle_drained(Instant::ZERO);
        while ring.poll_output().is_some() {}
        let held = memory::live().saturating_sub(before);
        assert!(held <= 16 << 20, "{held} bytes are held");
    }
}

fn settings() -> RingSettings {
    thread_local! {
        static SETTINGS: RingSettings =
            crate::config_host::parse(crate::config_text::NODES).expect("they are right").executive.ring;
    }
    let listen = Duration::from_secs(1);
    SETTINGS.with(|settings| RingSettings {
        listen,
        message_bytes_max: services::MESSAGE_BYTES_MAX,
        ..settings.clone()
    })
}

fn node(id: u32) -> NodeId {
    NodeId::new(id).expect("not zero")
}
