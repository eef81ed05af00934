//! An example of all that this crate sends, against the samples of earlier releases.

use ::samples::{check_bytes, check_equal, check_refused};
use bytes::BytesMut;

use super::*;
use crate::{
    RingId, RingSeq,
    arbiter::{
        Answer, ArbiterKeyId, ArbiterSecret, Claim, Cookie, Epoch, RecordRequest, RecordState,
        Ruling,
    },
    crypto::{
        Class, ClusterSecret, Opener, Salt, Sealed, SenderKeys,
        noise::{Key, Role},
    },
    links::frame::{Echo, Kind},
    ring::Guarantee,
    wire::{
        Bypass, CommitEntry, CommitReport, CommitToken, Entries, Entry, FlapRecord, FlapTable,
        FlapWait, Fragment, Frame, Held, HoldCancel, InstalledRing, Join, Leave, Marks,
        MergeDetect, MissingFrame, Nack, Part, ReachRow, ReachTable, Regular, RegularHead,
        RetransmitRange, RollCall, Seq, Stake, Terms, Token, TokenAck, Way,
    },
};

fn ring() -> RingId {
    RingId {
        seq: RingSeq(101),
        rep: node(1),
        nonce: 103,
    }
}

fn encode(frame: &Frame<'_>) -> Vec<u8> {
    let mut out = BytesMut::new();
    match frame {
        Frame::Token(frame) => frame.encode(&mut out),
        Frame::Join(frame) => frame.encode(&mut out),
        Frame::CommitToken(frame) => frame.encode(&mut out),
        Frame::MergeDetect(frame) => frame.encode(&mut out),
        Frame::HoldCancel(frame) => frame.encode(&mut out),
        Frame::Leave(frame) => frame.encode(&mut out),
        Frame::TokenAck(frame) => frame.encode(&mut out),
        Frame::Part(frame) => frame.encode(&mut out),
        Frame::RollCall(frame) => frame.encode(&mut out),
        Frame::Nack(frame) => frame.encode(&mut out),
        Frame::Regular(Regular { head, bytes }) => return regular(head, Entries::new(head, bytes)),
    }
    out.to_vec()
}

fn regular<'a>(head: &RegularHead, entries: impl IntoIterator<Item = Entry<'a>>) -> Vec<u8> {
    let mut out = BytesMut::new();
    head.encode(&mut out);
    for Entry { fragment, bytes } in entries {
        Entry::encode_head(&mut out, fragment, bytes.len().try_into().unwrap());
        out.extend_from_slice(bytes);
    }
    out.to_vec()
}

fn tokens() -> [Frame<'static>; 5] {
    [
        Way::Alone,
        Way::AllLinks,
        Way::Small,
        Way::AllHolders,
        Way::Usual,
    ]
    .map(|way| {
        let (ring, holders, lacking) = (ring(), Marks(5), Marks(2));
        Frame::Token(Token {
            ring,
            token_seq: 1,
            seq: Seq(20),
            aru: Seq(3),
            aru_setter: Some(node(4)),
            fcc: 5,
            backlog: 6,
            complete: 7,
            rtr: vec![RetransmitRange {
                ring,
                first: Seq(8),
                count: 9,
            }],
            missing: Some(MissingFrame {
                node: node(10),
                ring,
                seq: Seq(11),
                way,
                tries: 12,
                is_final: true,
                holders,
                lacking,
            }),
            bypass: Some(Bypass {
                sender: node(13),
                receiver: node(14),
                way,
            }),
            congestion: 2,
            shortest: ms(16),
            unloaded: ms(17),
            receipts: [].into(),
        })
    })
}

fn membership() -> [Frame<'static>; 3] {
    let row = ReachRow {
        owner: 0,
        version: 7,
        stake: Stake {
            votes: 1,
            device: 2,
            needed: 3,
        },
        reaches: Marks(6),
        poor: Marks(2),
        doubtful: Marks(4),
        damped: Marks(3),
        ring: Some(InstalledRing {
            seq: RingSeq(8),
            members: Marks(5),
        }),
    };
    let rows = vec![
        row,
        ReachRow {
            owner: 2,
            ring: row.ring,
            ..ReachRow::default()
        },
    ];
    let reach = ReachTable {
        members: vec![member(1, 11), member(2, 12), member(3, 13)],
        rows,
    };
    let mut held = Held::default();
    held.insert(2);
    let report = CommitReport {
        terms: Terms {
            features: 1,
            window: 50,
        },
        old_ring: RingId {
            seq: RingSeq(99),
            ..ring()
        },
        aru: Seq(3),
        delivered: Seq(2),
        stable: Seq(1),
        high_seen: Seq(9),
        obligations: vec![node(7)],
        held,
        more: Vec::new(),
    };
    let entries = vec![
        CommitEntry {
            member: member(1, 11),
            report: Some(report),
        },
        CommitEntry {
            member: member(2, 12),
            report: None,
        },
    ];
    let records = [true, false].map(|is_lost| {
        let member = member(4 - u32::from(is_lost), 13);
        FlapRecord {
            member,
            losses: 4,
            is_lost,
            has_left: !is_lost,
            age_ms: 6,
        }
    });
    let (flaps, chosen) = (
        FlapTable {
            source: RingSeq(9),
            records: records.into(),
        },
        Marks(5),
    );
    let waits = vec![FlapWait {
        node: node(3),
        left_ms: 4,
    }];
    [
        Frame::CommitToken(CommitToken {
            ring: ring(),
            hop: 1,
            entries,
            flaps,
        }),
        Frame::Join(Join {
            ring_seq: RingSeq(8),
            serial: 9,
            reach: reach.clone(),
            fail: Marks(2),
            heard: Marks(7),
            chosen,
        }),
        Frame::MergeDetect(MergeDetect {
            ring: ring(),
            serial: 9,
            reach,
            members: Marks(1),
            chosen,
            waits,
        }),
    ]
}

#[test]
fn frames_of_earlier_releases_are_read() {
    let ring = ring();
    let notices = [
        Frame::HoldCancel(HoldCancel { ring, token_seq: 1 }),
        Frame::TokenAck(TokenAck { ring, token_seq: 1 }),
        Frame::Leave(Leave { ring }),
        Frame::Nack(Nack {
            ring,
            first: Seq(1),
            count: 2,
        }),
        Frame::Part(Part {
            id: 1,
            index: 2,
            count: 3,
            bytes: b"part",
        }),
    ];
    let calls = [0, 1, 3, 4].map(|flags| {
        let [is_answer, is_promise, reports_queue] = [1, 2, 4].map(|bit| flags & bit != 0);
        Frame::RollCall(RollCall {
            ring,
            called_at: flags,
            generation: 2,
            backdated_ms: 3,
            is_answer,
            is_promise,
            reports_queue,
        })
    });
    let regulars = [(Guarantee::Agreed, 8), (Guarantee::Safe, 9)].map(|(guarantee, seq)| {
        let fragment = Some(Fragment {
            message: 1,
            offset: 2,
            total: 30,
        });
        let entries = [
            Entry {
                fragment: None,
                bytes: b"whole",
            },
            Entry {
                fragment,
                bytes: b"fragment",
            },
        ];
        regular(
            &RegularHead {
                guarantee,
                count: 2,
                sender: node(3),
                ring,
                seq: Seq(seq),
            },
            entries,
        )
    });
    let frames = tokens()
        .into_iter()
        .chain(membership())
        .chain(notices)
        .chain(calls);
    let examples = frames.map(|frame| encode(&frame)).chain(regulars);
    check_bytes("wire/frames", &[0], examples, |bytes| {
        Some(encode(&Frame::decode(bytes).ok()?))
    });
}

#[test]
fn link_frames_of_earlier_releases_are_read() {
    let echo = Echo {
        session: BootId(1),
        challenge: Challenge(2),
    };
    let kinds = [Kind::Ping, Kind::Pong, Kind::Probe, Kind::Refused].map(|kind| kind(echo));
    let grant = Kind::KeyGrant(frame::RequestId {
        session: BootId(1),
        ephemeral: 2,
    });
    let examples = [Kind::Hello, Kind::Crashed, Kind::KeyRequest, grant]
        .into_iter()
        .chain(kinds)
        .map(|kind| {
            let (versions, tally) = (
                Versions {
                    oldest: 3,
                    newest: 4,
                },
                Tally {
                    sent: 5,
                    seen: 6,
                    received: 7,
                },
            );
            LinkFrame {
                kind,
                avoided: 8,
                versions,
                challenge: Challenge(9),
                tally,
                sender_key: 10,
            }
            .encode()
        });
    check_bytes("wire/link-frames", &[0], examples, |bytes| {
        Some(LinkFrame::decode(bytes).ok()?.encode().into())
    });
}

#[test]
fn receipts_of_earlier_releases_are_read() {
    let token = Frame::Token(Token {
        seq: Seq(20),
        receipts: [(node(1), Seq(18)), (node(3), Seq(19))].into(),
        ..Token::first(ring())
    });
    check_bytes("wire/v3/receipts", &[], [encode(&token)], |bytes| {
        Some(encode(&Frame::decode(bytes).ok()?))
    });
}

#[test]
fn the_protocol_version_meets_that_of_the_last_of_earlier_releases() {
    let Versions { oldest, newest } = Versions::OURS;
    let (_, last) = ::samples::files(
        "wire/versions.txt",
        format!("{oldest} {newest}\n").as_bytes(),
    )
    .pop()
    .unwrap();
    let numbers: Vec<u8> = String::from_utf8(last)
        .unwrap()
        .split_whitespace()
        .map(|it| it.parse().unwrap())
        .collect();
    assert!(Versions::OURS.meet(Versions {
        oldest: numbers[0],
        newest: numbers[1]
    }));
}

#[test]
fn datagrams_and_handshakes_of_earlier_releases_open() {
    let key = |byte| ClusterKey(Zeroizing::new(vec![byte; 32]));
    let (sender, receiver) = (member(1, 11), member(2, 12));
    for protection in [
        Protection::Aes256Gcm(key(1)),
        Protection::HmacSha256(key(1)),
        Protection::Cleartext,
    ] {
        let cluster = ClusterSecret::new(&protection, "sample");
        let keys = || SenderKeys::new(cluster.suite(), 2, [3, 4].map(|byte| Key::new([byte; 32])));
        let seal = |class, to, frame: &[u8]| {
            let mut sealer = Sealer::new(&cluster, sender, keys());
            sealer.skip_to(5);
            sealer.seal_alone(&cluster, Salt(6), class, to, frame)
        };
        let reseal = |datagram: &[u8]| {
            let mut datagram = datagram.to_vec();
            let sealed = Sealed::parse(&mut datagram).ok()?;
            let (class, to) = (
                sealed.header.class,
                sealed.header.addressed.then_some(receiver.node),
            );
            let frame = match class {
                Class::Link => sealed.open_link(&cluster, receiver.node),
                Class::Frame => Opener::after(sender, 0, Some(keys())).open(sealed, receiver.node),
            };
            Some(seal(class, to, frame.ok()?))
        };
        let examples = [Class::Link, Class::Frame]
            .map(|class| [None, Some(receiver.node)].map(|to| seal(class, to, b"frame")));
        check_bytes(
            &format!("wire/datagrams-{}", cluster.suite()),
            &[],
            examples.concat(),
            reseal,
        );

        if protection.key().is_some() {
            let side = |role, byte| {
                key_exchange::handshake(role, &cluster, [receiver, sender], &Key::new([byte; 32]))
            };
            let (mut initiator, mut responder) =
                (side(Role::Initiator, 7), side(Role::Responder, 8));
            let request = initiator.write(&[0; SenderKeys::BYTES]).unwrap();
            responder.read(&request).unwrap();
            let grant = responder.write(&keys().encode()).unwrap();
            assert_eq!(initiator.read(&grant).unwrap(), keys().encode());
            let wrapped = cluster.wrap_key(&key(9), cluster.fingerprint(), [10; 12]);
            assert_eq!(cluster.unwrap_key(&wrapped).unwrap().0, key(9).0);
            check_equal(
                &format!("wire/keys-{}", cluster.suite()),
                [request, grant, wrapped],
            );
        }
    }
}

#[test]
fn claims_and_answers_of_earlier_releases_are_read() {
    use Ruling::{Granted, Outdated, Released, Renewed, Stale, Starting, Taken};
    let key = ArbiterSecret([7; 32]).key("shop");
    let (from, sent_at) = (member(1, 2), Instant::from_nanos(3));
    let cookie = Cookie {
        instance: 4,
        issued_at: Instant::from_nanos(5),
    };
    let claims = [(false, 6), (true, 7)].map(|(is_renewal, other)| {
        Claim {
            from,
            sent_at,
            cookie,
            side: [node(1), node(other)].into(),
            is_renewal,
            request: RecordRequest {
                caught_up: is_renewal.then_some(Epoch(8)),
                workers: [node(other)].into(),
            },
        }
        .seal(&key)
    });
    let later = [&[3], &claims[0][1..]].concat();
    assert_eq!(
        (ArbiterKeyId::of(&later), ArbiterKeyId::of_other(&later)),
        (None, Some((key.id(), 3)))
    );
    assert_eq!(ArbiterKeyId::of_other(&claims[0]), None);
    check_refused("arbiter/claims", |bytes| Claim::open(&key, bytes).is_some());
    check_refused("arbiter/answers", |bytes| {
        Answer::open(&key, bytes).is_some()
    });
    check_bytes("arbiter/v2/claims", &[], claims, |bytes| {
        Some(Claim::open(&key, bytes)?.seal(&key))
    });
    // The tag covers the kind, so the check cannot try other kinds. A new ruling does not compile
    // here instead.
    let number = |ruling| match ruling {
        Granted => 1,
        Renewed => 2,
        Taken => 3,
        Starting => 4,
        Stale => 5,
        Released => 6,
        Outdated => 7,
    };
    let answers = [Granted, Renewed, Taken, Starting, Stale, Released, Outdated].map(|ruling| {
        Answer {
            to: member(number(ruling), 2),
            sent_at,
            cookie,
            ruling,
            record: RecordState {
                current: [node(6), node(7)].into(),
                epoch: Epoch(8),
                is_narrowed: ruling == Granted,
                cannot_store: ruling == Renewed,
            },
        }
        .seal(&key)
    });
    check_bytes("arbiter/v2/answers", &[], answers, |bytes| {
        Some(Answer::open(&key, bytes)?.seal(&key))
    });
}
