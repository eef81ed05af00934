//! Frames with false content.

use bytes::BytesMut;
use protocol::{
    BootId, Member, NodeId, RingId, RingSeq,
    ring::Guarantee,
    wire::{
        CommitEntry, CommitReport, CommitToken, FlapRecord, FlapTable, FlapWait, Frame, Held,
        HoldCancel, InstalledRing, Join, Leave, Marks, MergeDetect, Part, REGULAR_HEAD_BYTES,
        ReachRow, ReachTable, Regular, RegularHead, RetransmitRange, RollCall, Seq, Stake, Terms,
        Token, TokenAck,
    },
};

use super::cluster::node;
use crate::{input::Input, wire::encode};

/// Values from earlier frames that a hostile node can use.
#[derive(Debug, Default)]
pub(super) struct Known {
    rings: Vec<RingId>,
    members: Vec<Member>,
    seqs: Vec<u64>,
}

impl Known {
    const MAX: usize = 8;

    /// Records the values of a frame.
    pub(super) fn learn(&mut self, frame: &[u8]) {
        match Frame::decode(frame) {
            Ok(Frame::Token(token)) => {
                self.ring(token.ring);
                for seq in [token.token_seq, token.seq.0, token.aru.0] {
                    note(&mut self.seqs, seq);
                }
            }
            Ok(Frame::Regular(regular)) => {
                self.ring(regular.head.ring);
                note(&mut self.seqs, regular.head.seq.0);
            }
            Ok(Frame::Join(join)) => {
                note(&mut self.seqs, join.ring_seq.0);
                join.reach
                    .members
                    .into_iter()
                    .for_each(|member| note(&mut self.members, member));
            }
            Ok(Frame::CommitToken(token)) => {
                self.ring(token.ring);
                token
                    .members()
                    .for_each(|member| note(&mut self.members, member));
            }
            Ok(Frame::MergeDetect(notice)) => {
                self.ring(notice.ring);
                notice
                    .reach
                    .members
                    .into_iter()
                    .for_each(|member| note(&mut self.members, member));
            }
            _ => {}
        }
    }

    fn ring(&mut self, ring: RingId) {
        note(&mut self.rings, ring);
    }

    fn some_ring(&self, input: &mut Input<'_>) -> RingId {
        let what = input.u8();
        match self.rings.get(usize::from(what & 7)) {
            Some(&ring) if what < 0xc0 => ring,
            _ => RingId {
                seq: RingSeq(self.some_seq(input)),
                rep: node(what % 4),
                nonce: u32::from(input.u8()),
            },
        }
    }

    fn some_member(&self, input: &mut Input<'_>) -> Member {
        let what = input.u8();
        match self.members.get(usize::from(what & 7)) {
            Some(&member) if what < 0xc0 => member,
            _ => Member {
                node: node(what % 5),
                boot: BootId(u64::from(input.u8())),
            },
        }
    }

    /// A recorded number, a number near it, or an arbitrary one.
    fn some_seq(&self, input: &mut Input<'_>) -> u64 {
        let what = input.u8();
        match self.seqs.get(usize::from(what & 7)) {
            Some(&seq) if what < 0xc0 => near(seq, input),
            _ => input.number(),
        }
    }
}

/// Inserts the item at the front, so that the latest one is first.
fn note<T: PartialEq>(list: &mut Vec<T>, item: T) {
    if !list.contains(&item) {
        list.truncate(Known::MAX - 1);
        list.insert(0, item);
    }
}

fn near(value: u64, input: &mut Input<'_>) -> u64 {
    value.wrapping_add_signed(i64::from(input.u8().cast_signed()) / 8)
}

/// Changes, truncates or extends the bytes of a frame.
pub(super) fn damage(frame: &[u8], input: &mut Input<'_>) -> Vec<u8> {
    let mut damaged = frame.to_vec();
    let what = input.u8();
    match what % 4 {
        0 => damaged.truncate(usize::from(input.u8()) * damaged.len() / 256),
        1 => damaged.extend_from_slice(input.chunk()),
        _ => {
            for _ in 0..=what >> 6 {
                let (from_end, at) = (what & 0x20 != 0, usize::from(input.u8()));
                let at = if from_end {
                    damaged.len().wrapping_sub(at + 1)
                } else {
                    at
                };
                if let Some(byte) = damaged.get_mut(at) {
                    *byte = byte.wrapping_add(input.u8());
                }
            }
        }
    }
    damaged
}

/// Changes one or more fields of a frame. The result is well formed. `None` if the input is not a
/// valid frame.
pub(super) fn twist(frame: &[u8], known: &Known, input: &mut Input<'_>) -> Option<Vec<u8>> {
    let mut frame = Frame::decode(frame).ok()?;
    let times = input.u8() % 3;
    for _ in 0..=times {
        twist_once(&mut frame, known, input);
    }
    encode(&frame).map(|bytes| bytes.to_vec())
}

fn twist_once(frame: &mut Frame<'_>, known: &Known, input: &mut Input<'_>) {
    match frame {
        Frame::Token(token) => twist_token(token, known, input),
        Frame::Regular(regular) => twist_head(&mut regular.head, known, input),
        Frame::Join(join) => twist_join(join, known, input),
        Frame::CommitToken(token) => twist_commit(token, known, input),
        Frame::MergeDetect(notice) => match input.u8() % 5 {
            0 => notice.ring = known.some_ring(input),
            1 => notice.serial = near(notice.serial.into(), input) as u32,
            2 => notice.members = some_marks(&notice.reach, input),
            3 => notice.chosen = some_marks(&notice.reach, input),
            _ => twist_reach(&mut notice.reach, known, input),
        },
        Frame::HoldCancel(notice) => match input.u8() % 2 {
            0 => notice.ring = known.some_ring(input),
            _ => notice.token_seq = known.some_seq(input),
        },
        Frame::Nack(nack) => match input.u8() % 3 {
            0 => nack.ring = known.some_ring(input),
            1 => nack.first = Seq(known.some_seq(input)),
            _ => nack.count = u16::from(input.u8()) << (input.u8() % 9),
        },
        Frame::Leave(notice) => notice.ring = known.some_ring(input),
        Frame::TokenAck(notice) => match input.u8() % 2 {
            0 => notice.ring = known.some_ring(input),
            _ => notice.token_seq = known.some_seq(input),
        },
        Frame::Part(part) => match input.u8() % 3 {
            0 => part.id = part.id.wrapping_add(1),
            1 => part.index = input.u8(),
            _ => part.count = input.u8(),
        },
        Frame::RollCall(call) => match input.u8() % 4 {
            0 => call.ring = known.some_ring(input),
            1 => call.called_at = near(call.called_at, input),
            2 => call.is_answer = !call.is_answer,
            _ => call.is_promise = !call.is_promise,
        },
    }
}

fn twist_token(token: &mut Token, known: &Known, input: &mut Input<'_>) {
    match input.u8() % 11 {
        0 => token.ring = known.some_ring(input),
        1 => token.token_seq = near(token.token_seq, input),
        2 => token.seq = Seq(near(token.seq.0, input)),
        3 => token.seq = Seq(known.some_seq(input)),
        4 => token.aru = Seq(near(token.aru.0, input)),
        5 => token.aru_setter = NodeId::new(u32::from(input.u8() % 5)),
        6 => (token.fcc, token.backlog) = (input.number() as u32, input.number() as u32),
        7 => token.complete = input.number() as u16,
        8 => token.rtr.clear(),
        9 => {
            let sender = node(input.u8() % 4);
            token.receipts.insert(sender, Seq(known.some_seq(input)));
        }
        _ => {
            for _ in 0..input.u8() % 49 {
                let (ring, first) = (known.some_ring(input), Seq(known.some_seq(input)));
                token.rtr.push(RetransmitRange {
                    ring,
                    first,
                    count: input.number() as u16,
                });
            }
        }
    }
}

fn twist_head(head: &mut RegularHead, known: &Known, input: &mut Input<'_>) {
    match input.u8() % 5 {
        0 => {
            head.guarantee = if input.u8() & 1 == 0 {
                Guarantee::Agreed
            } else {
                Guarantee::Safe
            }
        }
        1 => head.sender = node(input.u8() % 4),
        2 => head.ring = known.some_ring(input),
        3 => head.seq = Seq(near(head.seq.0, input)),
        _ => head.seq = Seq(known.some_seq(input)),
    }
}

fn twist_join(join: &mut Join, known: &Known, input: &mut Input<'_>) {
    match input.u8() % 8 {
        0 => join.ring_seq = RingSeq(near(join.ring_seq.0, input)),
        1 => join.ring_seq = RingSeq(known.some_seq(input)),
        2 => join.serial = near(join.serial.into(), input) as u32,
        3 => join.fail = some_marks(&join.reach, input),
        4 => join.heard = some_marks(&join.reach, input),
        5 => join.chosen = some_marks(&join.reach, input),
        _ => twist_reach(&mut join.reach, known, input),
    }
}

/// Fields that refer to members by their position may then refer to other members, or to none.
fn twist_reach(reach: &mut ReachTable, known: &Known, input: &mut Input<'_>) {
    let (what, at) = (input.u8(), usize::from(input.u8()));
    match (what % 5, reach.rows.len()) {
        (0, _) => {
            reach.members.push(known.some_member(input));
            reach.members.sort();
            reach.members.dedup();
        }
        (1, _) if at < reach.members.len() => drop(reach.members.remove(at)),
        (2, rows @ 1..) => drop(reach.rows.remove(at % rows)),
        (3, rows @ 1..) => reach.rows[at % rows].version = input.number() as u32,
        (_, rows @ 1..) => reach.rows[at % rows].reaches = some_marks(reach, input),
        _ => {}
    }
}

fn some_marks(reach: &ReachTable, input: &mut Input<'_>) -> Marks {
    let mut marks = Marks::default();
    let bits = input.u16();
    (0..reach.members.len())
        .filter(|place| bits >> (place % 16) & 1 == 1)
        .for_each(|place| marks.insert(place));
    marks
}

fn some_reach(known: &Known, input: &mut Input<'_>) -> ReachTable {
    let mut members: Vec<_> = (0..input.u8() % 6)
        .map(|_| known.some_member(input))
        .collect();
    members.sort();
    members.dedup();
    let mut reach = ReachTable {
        members,
        rows: Vec::new(),
    };
    for owner in 0..reach.members.len() as u8 {
        if input.u8() & 3 != 0 {
            let reaches = some_marks(&reach, input);
            let version = u32::from(input.u8());
            let stake = Stake {
                votes: input.u16(),
                device: input.u16(),
                needed: input.u16(),
            };
            let (poor, doubtful) = (some_marks(&reach, input), some_marks(&reach, input));
            let (seq, members) = (RingSeq(input.u8().into()), some_marks(&reach, input));
            let (ring, damped) = (
                (seq.0 & 1 == 1).then_some(InstalledRing { seq, members }),
                some_marks(&reach, input),
            );
            reach.rows.push(ReachRow {
                owner,
                version,
                stake,
                reaches,
                poor,
                doubtful,
                ring,
                damped,
            });
        }
    }
    reach
}

fn twist_commit(token: &mut CommitToken, known: &Known, input: &mut Input<'_>) {
    let what = input.u8();
    let at = usize::from(what / 16) % token.entries.len().max(1);
    match (what % 8, token.entries.get_mut(at)) {
        (0, _) => token.ring = known.some_ring(input),
        (1, _) => {
            token.hop = token
                .hop
                .wrapping_add_signed(i32::from(input.u8().cast_signed()))
        }
        (2, Some(_)) => drop(token.entries.remove(at)),
        (3, _) => {
            let report = (input.u8() & 1 == 1).then(|| some_report(known, input));
            token.entries.push(CommitEntry {
                member: known.some_member(input),
                report,
            });
            token.entries.sort_by_key(|entry| entry.member);
        }
        (4, Some(entry)) => entry.report = None,
        (5, Some(entry)) => entry.report = Some(some_report(known, input)),
        (6, Some(entry)) => entry.member = known.some_member(input),
        (
            _,
            Some(CommitEntry {
                report: Some(report),
                ..
            }),
        ) => twist_report(report, known, input),
        _ => {}
    }
}

fn twist_report(report: &mut CommitReport, known: &Known, input: &mut Input<'_>) {
    match input.u8() % 8 {
        0 => report.old_ring = known.some_ring(input),
        1 => report.aru = Seq(near(report.aru.0, input)),
        2 => report.delivered = Seq(near(report.delivered.0, input)),
        3 => report.stable = Seq(near(report.stable.0, input)),
        4 => report.high_seen = Seq(known.some_seq(input)),
        5 => {
            let nodes = input.u8();
            report.obligations = (0..8).filter(|i| nodes >> i & 1 == 1).map(node).collect();
        }
        6 => report.terms = some_terms(input),
        _ => report.held.insert(input.number()),
    }
}

fn some_report(known: &Known, input: &mut Input<'_>) -> CommitReport {
    let old_ring = known.some_ring(input);
    // In ascending order, so that the report passes the checks.
    let mut seqs = [0; 4].map(|_: u64| known.some_seq(input));
    seqs.sort_unstable();
    let [delivered, stable, aru, high_seen] = seqs.map(Seq);
    let mut held = Held::default();
    for _ in 0..input.u8() % 8 {
        held.insert(input.number());
    }
    let terms = some_terms(input);
    let (obligations, more) = (Vec::new(), Vec::new());
    CommitReport {
        terms,
        old_ring,
        aru,
        delivered,
        stable,
        high_seen,
        obligations,
        held,
        more,
    }
}

fn some_terms(input: &mut Input<'_>) -> Terms {
    Terms {
        features: u32::from(input.u8()),
        window: input.number() as u32,
    }
}

/// Creates a new frame.
pub(super) fn make_up(known: &Known, input: &mut Input<'_>) -> Vec<u8> {
    let what = input.u8();
    let ring = known.some_ring(input);
    let mut frame = match what % 10 {
        0 => {
            let mut token = Token::first(ring);
            token.token_seq = known.some_seq(input);
            (token.seq, token.aru) = (Seq(known.some_seq(input)), Seq(known.some_seq(input)));
            Frame::Token(token)
        }
        1 => return made_up_regular(known, ring, input),
        2 => {
            let reach = some_reach(known, input);
            let [fail, heard, chosen] = [0; 3].map(|_: u8| some_marks(&reach, input));
            let (ring_seq, serial) = (RingSeq(known.some_seq(input)), u32::from(input.u8()));
            Frame::Join(Join {
                ring_seq,
                serial,
                reach,
                fail,
                heard,
                chosen,
            })
        }
        3 => {
            let mut entries: Vec<_> = (0..input.u8() % 6)
                .map(|_| {
                    let report = (input.u8() & 1 == 1).then(|| some_report(known, input));
                    CommitEntry {
                        member: known.some_member(input),
                        report,
                    }
                })
                .collect();
            entries.sort_by_key(|entry| entry.member);
            entries.dedup_by_key(|entry| entry.member.node);
            let rep = entries.first().map_or(ring.rep, |entry| entry.member.node);
            let record = |_| {
                let (member, losses, flags) = (known.some_member(input), input.u8(), input.u8());
                let (is_lost, has_left) = (flags & 1 != 0, flags & 2 != 0);
                let age_ms = u32::from(input.u8()) << (flags >> 3);
                FlapRecord {
                    member,
                    losses,
                    is_lost,
                    has_left,
                    age_ms,
                }
            };
            let flaps = FlapTable {
                source: ring.seq,
                records: (0..entries.len() % 3).map(record).collect(),
            };
            Frame::CommitToken(CommitToken {
                ring: RingId { rep, ..ring },
                hop: u32::from(what),
                entries,
                flaps,
            })
        }
        4 => {
            let reach = some_reach(known, input);
            let [members, chosen] = [0; 2].map(|_: u8| some_marks(&reach, input));
            let waits = vec![FlapWait {
                node: known.some_member(input).node,
                left_ms: input.u16().into(),
            }];
            Frame::MergeDetect(MergeDetect {
                ring,
                serial: u32::from(input.u8()),
                reach,
                members,
                chosen,
                waits,
            })
        }
        5 => Frame::HoldCancel(HoldCancel {
            ring,
            token_seq: known.some_seq(input),
        }),
        6 => Frame::Leave(Leave { ring }),
        7 => Frame::TokenAck(TokenAck {
            ring,
            token_seq: known.some_seq(input),
        }),
        8 => {
            let (called_at, flags) = (known.some_seq(input), input.u8());
            let is_answer = flags & 1 != 0;
            Frame::RollCall(RollCall {
                ring,
                called_at,
                generation: known.some_seq(input),
                is_answer,
                is_promise: is_answer,
                backdated_ms: u32::from(flags & 0xf0) << 24,
                reports_queue: flags & 8 != 0,
            })
        }
        _ => {
            let part = Part {
                id: what.into(),
                index: input.u8() % 4,
                count: input.u8(),
                bytes: input.chunk(),
            };
            Frame::Part(part)
        }
    };
    if what & 0x80 != 0 {
        twist_once(&mut frame, known, input);
    }
    encode(&frame).unwrap_or_default().to_vec()
}

/// A regular frame with one whole message, of a service or with any content.
fn made_up_regular(known: &Known, ring: RingId, input: &mut Input<'_>) -> Vec<u8> {
    let (sender, seq) = (node(input.u8() % 4), Seq(known.some_seq(input)));
    let what = input.u8();
    let guarantee = if what & 1 == 0 {
        Guarantee::Agreed
    } else {
        Guarantee::Safe
    };
    let message = if what & 2 == 0 {
        input.chunk().to_vec()
    } else {
        service_message(known, ring, input)
    };
    let mut bytes = BytesMut::zeroed(REGULAR_HEAD_BYTES + 2);
    bytes.extend_from_slice(
        &u16::try_from(message.len())
            .expect("chunks are short")
            .to_be_bytes(),
    );
    bytes.extend_from_slice(&message);
    let head = RegularHead {
        guarantee,
        count: 1,
        sender,
        ring,
        seq,
    };
    let regular = Frame::Regular(Regular {
        head,
        bytes: &bytes,
    });
    encode(&regular).unwrap_or_default().to_vec()
}

/// A message between services. All of them begin with topic and kind. In many, the id of a ring
/// follows, and then the numbers of nodes.
fn service_message(known: &Known, ring: RingId, input: &mut Input<'_>) -> Vec<u8> {
    let (topic, kind, shape) = (1 + input.u8() % 8, input.u8() % 12, input.u8());
    if topic == 4 && kind >= 6 {
        // Commands have fewer kinds. The rest stand for the topic of changes, which has varints.
        let mut message = vec![9, kind % 3];
        if shape & 1 == 0 {
            for mut number in [ring.seq.0, ring.rep.get().into(), ring.nonce.into()] {
                while number >= 0x80 {
                    message.push(number as u8 | 0x80);
                    number >>= 7;
                }
                message.push(number as u8);
            }
        }
        message.extend_from_slice(input.chunk());
        return message;
    }
    let mut message = vec![topic, kind];
    if shape & 1 == 0 {
        let ring = if shape & 2 == 0 {
            ring
        } else {
            known.some_ring(input)
        };
        message.extend_from_slice(&ring.seq.0.to_be_bytes());
        message.extend_from_slice(&ring.rep.get().to_be_bytes());
        message.extend_from_slice(&ring.nonce.to_be_bytes());
    }
    for _ in 0..shape >> 6 {
        message.extend_from_slice(&u32::from(input.u8() % 5).to_be_bytes());
    }
    message.extend_from_slice(input.chunk());
    message
}
