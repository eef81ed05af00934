//! Encodes and decodes every frame against bytes written by hand, and decodes random bytes.

use bytes::BytesMut;
use proptest::prelude::*;

use super::*;
use crate::{
    identity::{BootId, Member, NodeId},
    ring::Guarantee,
    ring_id::{RingId, RingSeq},
};

fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

fn member(id: u32) -> Member {
    Member {
        node: node(id),
        boot: BootId(u64::from(id) << 56 | 0xb007),
    }
}

fn ring() -> RingId {
    RingId {
        seq: RingSeq(0x0102),
        rep: node(1),
        nonce: 0xaabb_ccdd,
    }
}

const RING: [u8; 16] = [0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 1, 0xaa, 0xbb, 0xcc, 0xdd];

fn bytes(parts: &[&[u8]]) -> Vec<u8> {
    parts.concat()
}

fn check(frame: &Frame<'_>, encoded: &[u8], by_hand: &[u8]) {
    check_extended(frame, encoded, by_hand, by_hand.len());
}

/// For a frame that older nodes send with only `least` bytes.
fn check_extended(frame: &Frame<'_>, encoded: &[u8], by_hand: &[u8], least: usize) {
    assert_eq!(encoded, by_hand);
    assert_eq!(Frame::decode(by_hand).as_ref(), Ok(frame));
    for end in 0..least {
        assert!(
            Frame::decode(&by_hand[..end]).is_err(),
            "cut to {end} bytes"
        );
    }
    // The bytes of a regular frame are kept as they came, and a part ends with the frame.
    if !matches!(frame, Frame::Part(_) | Frame::Regular(_)) {
        let later = bytes(&[by_hand, b"fields of a later version"]);
        assert_eq!(Frame::decode(&later).as_ref(), Ok(frame));
    }
}

fn encode(write: impl FnOnce(&mut BytesMut)) -> BytesMut {
    let mut out = BytesMut::new();
    write(&mut out);
    out
}

#[test]
fn token() {
    let token = Token {
        ring: ring(),
        token_seq: 7,
        seq: Seq(0x10),
        aru: Seq(0x0f),
        aru_setter: Some(node(2)),
        fcc: 3,
        backlog: 4,
        complete: 5,
        rtr: vec![RetransmitRange {
            ring: ring(),
            first: Seq(0x10),
            count: 1,
        }],
        missing: None,
        bypass: None,
        congestion: 2,
        shortest: std::time::Duration::from_micros(6),
        unloaded: std::time::Duration::from_micros(8),
        receipts: [].into(),
    };
    let numbers = [
        0, 0, 0, 0, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0x10, 0, 0, 0, 0, 0, 0, 0, 0x0f, 0, 0, 0, 2,
        0, 0, 0, 3, 0, 0, 0, 4, 0, 5, 0, 1,
    ];
    let range = [0, 0, 0, 0, 0, 0, 0, 0x10, 0, 1];
    let by_hand = bytes(&[
        &[0, 1],
        &RING,
        &numbers,
        &RING,
        &range,
        &[0, 2, 0, 0, 0, 6, 0, 0, 0, 8],
    ]);
    check(
        &Frame::Token(token.clone()),
        &encode(|out| token.encode(out)),
        &by_hand,
    );
}

#[test]
fn nack() {
    let nack = Nack {
        ring: ring(),
        first: Seq(9),
        count: 2,
    };
    let by_hand = bytes(&[&[10, 1], &RING, &[0, 0, 0, 0, 0, 0, 0, 9, 0, 2]]);
    check(
        &Frame::Nack(nack),
        &encode(|out| nack.encode(out)),
        &by_hand,
    );
}

#[test]
fn token_with_a_missing_frame_and_a_bypass() {
    let (way, holders, lacking) = (Way::AllHolders, Marks(1 << 127 | 5), Marks(2));
    let missing = MissingFrame {
        node: node(2),
        ring: ring(),
        seq: Seq(9),
        way,
        tries: 16,
        is_final: true,
        holders,
        lacking,
    };
    let bypass = Bypass {
        sender: node(1),
        receiver: node(3),
        way: Way::Alone,
    };
    let token = Token {
        missing: Some(missing),
        bypass: Some(bypass),
        ..Token::first(ring())
    };
    let encoded = encode(|out| token.encode(out));
    let missing = bytes(&[
        &[0, 0, 0, 2],
        &RING,
        &[0, 0, 0, 0, 0, 0, 0, 9, 4, 16, 1, 0x80],
        &[0; 14],
        &[5],
    ]);
    let by_hand = bytes(&[&[3], &missing, &[0; 15], &[2], &[0, 0, 0, 1, 0, 0, 0, 3, 1]]);
    assert!(
        encoded.windows(by_hand.len()).any(|part| part == by_hand),
        "{encoded:?}"
    );
    assert_eq!(Frame::decode(&encoded), Ok(Frame::Token(token)));
}

#[test]
fn token_with_receipts() {
    let token = Token {
        receipts: [(node(2), Seq(9)), (node(3), Seq(7))].into(),
        ..Token::first(ring())
    };
    let plain = encode(|out| Token::first(ring()).encode(out));
    let (fixed, last) = (&plain[..plain.len() - 10], &plain[plain.len() - 9..]);
    let with = |receipts: &[&[u8]]| bytes(&[fixed, &[4], last, &receipts.concat()]);
    let second = [0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 9];
    let third = [0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 7];
    check(
        &Frame::Token(token.clone()),
        &encode(|out| token.encode(out)),
        &with(&[&[0, 2], &second, &third]),
    );
    for wrong in [
        with(&[&[0, 0]]),
        with(&[&[0, 2], &third, &second]),
        with(&[&[0, 2], &second, &second]),
        with(&[&[0, 129], &[1; 129 * 12]]),
    ] {
        assert!(Frame::decode(&wrong).is_err(), "{wrong:?}");
    }
}

#[test]
fn regular() {
    let head = RegularHead {
        guarantee: Guarantee::Safe,
        count: 2,
        sender: node(3),
        ring: ring(),
        seq: Seq(9),
    };
    let fragment = Fragment {
        message: 1,
        offset: 2,
        total: 5,
    };
    let encoded = encode(|out| {
        head.encode(out);
        Entry::encode_head(out, None, 2);
        out.extend_from_slice(b"hi");
        Entry::encode_head(out, Some(fragment), 3);
        out.extend_from_slice(b"abc");
    });
    let by_hand = bytes(&[
        &[1, 1, 1, 0, 0, 2, 0, 0, 0, 3],
        &RING,
        &[0, 0, 0, 0, 0, 0, 0, 9],
        &[0, 0, 0, 2],
        b"hi",
        &[1, 0, 0, 3, 0, 0, 0, 1, 0, 0, 0, 2, 0, 0, 0, 5],
        b"abc",
    ]);
    check(
        &Frame::Regular(Regular {
            head,
            bytes: &by_hand,
        }),
        &encoded,
        &by_hand,
    );
    let entries: Vec<_> = Entries::new(&head, &by_hand).collect();
    let whole = Entry {
        fragment: None,
        bytes: b"hi",
    };
    assert_eq!(
        entries,
        [
            whole,
            Entry {
                fragment: Some(fragment),
                bytes: b"abc"
            }
        ]
    );
}

fn reach() -> ReachTable {
    let stake = Stake {
        votes: 2,
        device: 0x102,
        needed: 4,
    };
    let row = |owner, reaches| ReachRow {
        owner,
        version: 7,
        stake,
        reaches: Marks(reaches),
        ..ReachRow::default()
    };
    let judges = ReachRow {
        poor: Marks(0b010),
        doubtful: Marks(0b100),
        ..row(0, 0b110)
    };
    ReachTable {
        members: vec![member(1), member(2), member(3)],
        rows: vec![judges, row(2, 0b001)],
    }
}

fn reach_by_hand() -> Vec<u8> {
    let one = |id| [0, 0, 0, id, id, 0, 0, 0, 0, 0, 0xb0, 0x07];
    let rows = [
        0, 2, // count
        0, 0, 0, 0, 7, 0, 2, 1, 2, 0, 4, 3, 0b110, 0b010,
        0b100, // owner, version, stake, flags, marks
        2, 0, 0, 0, 7, 0, 2, 1, 2, 0, 4, 0, 0b001,
    ];
    bytes(&[&[0, 3], &one(1), &one(2), &one(3), &rows])
}

#[test]
fn join() {
    let (fail, heard, chosen) = (Marks(0b010), Marks(0b111), Marks(0b101));
    let join = Join {
        ring_seq: RingSeq(8),
        serial: 9,
        reach: reach(),
        fail,
        heard,
        chosen,
    };
    let head = [2, 1, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 9];
    let by_hand = bytes(&[&head, &reach_by_hand(), &[0b010, 0b111, 0b101]]);
    check(
        &Frame::Join(join.clone()),
        &encode(|out| join.encode(out)),
        &by_hand,
    );
    let mut beyond = by_hand.clone();
    *beyond.last_mut().unwrap() = 0b1000;
    assert!(Frame::decode(&beyond).is_err(), "a fourth of three members");
    let one = |id| [0, 0, 0, id, id, 0, 0, 0, 0, 0, 0xb0, 0x07];
    let unsorted = bytes(&[&head, &[0, 2], &one(2), &one(1), &[0, 0, 0, 0, 0]]);
    assert_eq!(
        Frame::decode(&unsorted),
        Err(FrameError::Unsorted {
            kind: FrameKind::Join
        })
    );
    for owners in [[2, 0], [0, 0], [0, 3]] {
        let row = |owner| [owner, 0, 0, 0, 7, 0, 2, 0, 0, 0, 4, 0, 0];
        let table = bytes(&[
            &reach_by_hand()[..38],
            &[0, 2],
            &row(owners[0]),
            &row(owners[1]),
        ]);
        let rows = Frame::decode(&bytes(&[&head, &table, &[0, 0, 0]])).err();
        assert_eq!(
            rows,
            Some(FrameError::Unsorted {
                kind: FrameKind::Join
            }),
            "rows of {owners:?}"
        );
    }
}

#[test]
fn merge_detect() {
    let (members, chosen) = (Marks(0b001), Marks(0b111));
    let waits = vec![FlapWait {
        node: node(3),
        left_ms: 0x0102,
    }];
    let notice = MergeDetect {
        ring: ring(),
        serial: 9,
        reach: reach(),
        members,
        chosen,
        waits,
    };
    let waits = [0, 1, 0, 0, 0, 3, 0, 0, 1, 2];
    let by_hand = bytes(&[
        &[4, 1],
        &RING,
        &[0, 0, 0, 9],
        &reach_by_hand(),
        &[0b001, 0b111],
        &waits,
    ]);
    check(
        &Frame::MergeDetect(notice.clone()),
        &encode(|out| notice.encode(out)),
        &by_hand,
    );
}

#[test]
fn rows_of_one_ring_give_it_once() {
    let ring = Some(InstalledRing {
        seq: RingSeq(0x0c),
        members: Marks(0b101),
    });
    let mut reach = reach();
    reach
        .rows
        .iter_mut()
        .for_each(|row| (row.ring, row.poor, row.doubtful) = (ring, Marks(0), Marks(0)));
    reach.rows[0].damped = Marks(0b010);
    let none = Marks(0);
    let join = Join {
        ring_seq: RingSeq(8),
        serial: 9,
        reach,
        fail: none,
        heard: none,
        chosen: none,
    };
    let by_hand = bytes(&[
        &[2, 1, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 9],
        &reach_by_hand()[..40],
        &[
            0, 0, 0, 0, 7, 0, 2, 1, 2, 0, 4, 12, 0b110, 0b010, 0, 0, 0, 0, 0, 0, 0, 0x0c, 0b101,
        ],
        &[2, 0, 0, 0, 7, 0, 2, 1, 2, 0, 4, 16, 0b001],
        &[0, 0, 0],
    ]);
    check(
        &Frame::Join(join.clone()),
        &encode(|out| join.encode(out)),
        &by_hand,
    );
}

#[test]
fn marks_are_for_listed_members_only() {
    let mut table = reach();
    table.members.truncate(2);
    let marks = table.marks([member(2), member(3)]);
    assert_eq!(marks, Marks(0b10));
    assert_eq!(table.marked(marks).collect::<Vec<_>>(), [member(2)]);
    let mut none = Marks::default();
    none.insert(MEMBERS_MAX);
    assert!(none == Marks(0) && !Marks(u128::MAX).contains(MEMBERS_MAX));
}

#[test]
fn commit_token() {
    let mut held = Held::default();
    held.insert(1);
    held.insert(9);
    let report = CommitReport {
        terms: Terms {
            features: 1,
            window: 0x0203,
        },
        old_ring: ring(),
        aru: Seq(3),
        delivered: Seq(2),
        stable: Seq(1),
        high_seen: Seq(13),
        obligations: vec![node(7)],
        held,
        more: vec![0xee],
    };
    assert!([1, 2, 3, 5, 13].iter().all(|&seq| report.holds(Seq(seq))));
    assert!(
        [4, 6, 12, 14, u64::MAX]
            .iter()
            .all(|&seq| !report.holds(Seq(seq)))
    );
    let entries = vec![
        CommitEntry {
            member: member(1),
            report: Some(report),
        },
        CommitEntry {
            member: member(2),
            report: None,
        },
    ];
    let (losses, age_ms) = (4, 0x0607);
    let record = FlapRecord {
        member: member(3),
        losses,
        is_lost: true,
        has_left: false,
        age_ms,
    };
    let flaps = FlapTable {
        source: RingSeq(9),
        records: vec![record],
    };
    let token = CommitToken {
        ring: ring(),
        hop: 6,
        entries,
        flaps,
    };
    let by_hand = bytes(&[
        &[3, 1],
        &RING,
        &[0, 0, 0, 6, 0, 2],
        &[0, 0, 0, 1, 1, 0, 0, 0, 0, 0, 0xb0, 0x07, 0, 67],
        &[0, 0, 0, 1, 0, 0, 2, 3],
        &RING,
        &[
            0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0,
            0, 0, 13,
        ],
        &[0, 1, 0, 0, 0, 7, 0, 2, 0b10, 0b10, 0xee],
        &[0, 0, 0, 2, 2, 0, 0, 0, 0, 0, 0xb0, 0x07, 0, 0],
        &[0, 0, 0, 0, 0, 0, 0, 9, 0, 1],
        &[0, 0, 0, 3, 3, 0, 0, 0, 0, 0, 0xb0, 0x07, 4, 1, 0, 0, 6, 7],
    ]);
    check(
        &Frame::CommitToken(token.clone()),
        &encode(|out| token.encode(out)),
        &by_hand,
    );
}

#[test]
fn notices_and_parts() {
    let ring = ring();
    let leave = Leave { ring };
    check(
        &Frame::Leave(leave),
        &encode(|out| leave.encode(out)),
        &bytes(&[&[6, 1], &RING]),
    );
    let (request, ack) = (
        HoldCancel { ring, token_seq: 5 },
        TokenAck { ring, token_seq: 5 },
    );
    let by_hand = |kind| bytes(&[&[kind, 1], &RING, &[0, 0, 0, 0, 0, 0, 0, 5]]);
    check(
        &Frame::HoldCancel(request),
        &encode(|out| request.encode(out)),
        &by_hand(5),
    );
    check(
        &Frame::TokenAck(ack),
        &encode(|out| ack.encode(out)),
        &by_hand(7),
    );
    for (is_answer, is_promise, reports_queue, flags) in [
        (false, false, false, 0),
        (true, false, false, 1),
        (true, true, false, 3),
        (false, false, true, 4),
    ] {
        let call = RollCall {
            ring,
            called_at: 5,
            generation: 7,
            backdated_ms: 258,
            is_answer,
            is_promise,
            reports_queue,
        };
        let by_hand = bytes(&[&by_hand(9), &[flags, 0, 0, 0, 0, 0, 0, 0, 7], &[0, 0, 1, 2]]);
        check(
            &Frame::RollCall(call),
            &encode(|out| call.encode(out)),
            &by_hand,
        );
    }
    let part = Part {
        id: 1,
        index: 2,
        count: 3,
        bytes: b"x",
    };
    check(
        &Frame::Part(part),
        &encode(|out| part.encode(out)),
        &[8, 1, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3, b'x'],
    );
}

#[test]
fn what_cannot_be_is_refused() {
    assert_eq!(Frame::decode(&[]), Err(FrameError::Empty { have: 0 }));
    assert_eq!(Frame::decode(&[11, 1]), Err(FrameError::UnknownKind(11)));
    assert_eq!(Frame::decode(&[0, 2]), Err(FrameError::Version { got: 2 }));
    // A count that exceeds the frame's length causes no allocation.
    let greedy = bytes(&[&[2, 1, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 9, 0, 128]]);
    assert!(matches!(
        Frame::decode(&greedy),
        Err(FrameError::Truncated { .. })
    ));
    let too_many = bytes(&[&[2, 1, 0, 0, 0, 0, 0, 0, 0, 8, 0, 0, 0, 9, 0xff, 0xff]]);
    assert!(matches!(
        Frame::decode(&too_many),
        Err(FrameError::TooMany {
            count: 65535,
            max: 128,
            ..
        })
    ));
}

proptest! {
    #[test]
    fn rubbish_never_panics_and_what_decodes_survives_its_encoding(kind in 0_u8..12, body: Vec<u8>) {
        let bytes = bytes(&[&[kind, VERSION], &body]);
        let Ok(frame) = Frame::decode(&bytes) else { return Ok(()) };
        let mut again = BytesMut::new();
        match &frame {
            Frame::Nack(nack) => nack.encode(&mut again),
            Frame::Token(token) => token.encode(&mut again),
            Frame::Join(join) => join.encode(&mut again),
            Frame::CommitToken(token) => token.encode(&mut again),
            Frame::MergeDetect(notice) => notice.encode(&mut again),
            Frame::HoldCancel(notice) => notice.encode(&mut again),
            Frame::Leave(notice) => notice.encode(&mut again),
            Frame::TokenAck(ack) => ack.encode(&mut again),
            Frame::Part(part) => part.encode(&mut again),
            Frame::RollCall(call) => call.encode(&mut again),
            Frame::Regular(regular) => {
                let entries = Entries::new(&regular.head, regular.bytes).count();
                prop_assert_eq!(entries, usize::from(regular.head.count));
                return Ok(());
            }
        }
        prop_assert_eq!(Frame::decode(&again), Ok(frame));
    }
}
