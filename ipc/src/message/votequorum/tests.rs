//! Compares the layouts with bytes written by hand from the offsets of corosync's structures.

use super::*;
use crate::message::{self, Incoming, MessageError, Service, fixtures::encoded};

/// A message of `bytes` bytes, with 32-bit fields at these offsets and `filler` in all other bytes.
fn fixture(filler: u8, id: u32, bytes: u32, fields: &[(usize, u32)]) -> Vec<u8> {
    let mut data = vec![filler; bytes as usize];
    for &(offset, value) in [(0, id), (8, bytes)].iter().chain(fields) {
        data[offset..offset + 4].copy_from_slice(&value.to_ne_bytes());
    }
    data
}

fn request(id: u32, bytes: u32, fields: &[(usize, u32)]) -> Vec<u8> {
    fixture(0xA5, id, bytes, fields)
}

fn response(id: u32, bytes: u32, error: u32, fields: &[(usize, u32)]) -> Vec<u8> {
    fixture(0, id, bytes, &[&[(16, error)], fields].concat())
}

/// Writes a text with its terminating zero at this offset.
fn text(mut bytes: Vec<u8>, offset: usize, text: &str) -> Vec<u8> {
    bytes[offset..offset + text.len()].copy_from_slice(text.as_bytes());
    bytes[offset + text.len()] = 0;
    bytes
}

fn decoded(bytes: Vec<u8>) -> Result<Incoming, MessageError> {
    Incoming::decode(Service::Votequorum, bytes.into())
}

fn name(name: &str) -> Option<DeviceName> {
    let name = DeviceName::new(name.as_bytes());
    assert!(name.is_some());
    name
}

#[test]
fn requests_are_read_at_corosyncs_offsets_and_padding_is_ignored() {
    let ring = RingId {
        nodeid: 1,
        seq: 0x2_0000_000d,
    };
    let flags = TrackFlags::CHANGES;
    let cases = [
        (request(0, 24, &[(16, 7)]), Request::GetInfo { nodeid: 7 }),
        (
            request(1, 24, &[(16, 5)]),
            Request::SetExpected { expected_votes: 5 },
        ),
        (
            request(2, 24, &[(16, 3), (20, 2)]),
            Request::SetVotes {
                nodeid: 2,
                votes: 3,
            },
        ),
        (
            request(3, 32, &[(16, 9), (20, 1), (24, 2)]),
            Request::TrackStart {
                context: 0x1_0000_0009,
                flags,
            },
        ),
        (request(4, 16, &[]), Request::TrackStop),
        (
            text(request(5, 272, &[]), 16, "Qdevice"),
            Request::QdeviceRegister {
                name: name("Qdevice"),
            },
        ),
        (
            text(request(6, 272, &[]), 16, "Qdevice"),
            Request::QdeviceUnregister {
                name: name("Qdevice"),
            },
        ),
        (
            text(text(request(7, 528, &[]), 16, "old"), 271, "new"),
            Request::QdeviceUpdate {
                old: name("old"),
                new: name("new"),
            },
        ),
        (
            text(
                request(8, 296, &[(272, 1), (280, 1), (288, 0xd), (292, 2)]),
                16,
                "Q",
            ),
            Request::QdevicePoll {
                name: name("Q"),
                cast_vote: true,
                ring,
            },
        ),
        (
            text(request(9, 280, &[(272, 1)]), 16, "Q"),
            Request::QdeviceMasterWins {
                name: name("Q"),
                allow: true,
            },
        ),
    ];
    for (bytes, request) in cases {
        let asked = Ok(Incoming::Request(message::Request::Votequorum(
            request.clone(),
        )));
        assert_eq!(decoded(bytes), asked);
        assert_eq!(decoded(encoded(&request)), asked);
    }
}

#[test]
fn names_that_are_empty_or_do_not_end_are_none() {
    for bytes in [text(request(5, 272, &[]), 16, ""), request(5, 272, &[])] {
        let request = Request::QdeviceRegister { name: None };
        assert_eq!(
            decoded(bytes),
            Ok(Incoming::Request(message::Request::Votequorum(request)))
        );
    }
    let longest = "q".repeat(254);
    let bytes = text(request(5, 272, &[]), 16, &longest);
    let request = Request::QdeviceRegister {
        name: name(&longest),
    };
    assert_eq!(
        decoded(bytes),
        Ok(Incoming::Request(message::Request::Votequorum(request)))
    );
    assert_eq!(DeviceName::new(&[b'q'; 255]), None);
    assert_eq!(DeviceName::new(b"a\0b"), None);
    assert_eq!(DeviceName::new(b"a\x1b[2J"), None);
}

#[test]
fn an_id_that_the_service_does_not_have_is_unknown_and_a_short_request_is_refused() {
    for id in [10, 99, u32::MAX] {
        assert_eq!(
            decoded(fixture(0, id, 16, &[])),
            Ok(Incoming::Request(message::Request::Unknown))
        );
    }
    for (id, need) in [
        (0, 24),
        (1, 24),
        (2, 24),
        (3, 32),
        (5, 272),
        (6, 272),
        (7, 528),
        (8, 296),
        (9, 280),
    ] {
        let error = decoded(fixture(0, id, need - 8, &[])).expect_err("too short");
        assert!(
            matches!(error, MessageError::Truncated { need: n, .. } if n == need as usize),
            "{id}: {error}"
        );
    }
}

#[test]
fn everything_about_a_node_has_320_bytes_whatever_the_error() {
    let flags = InfoFlags::QUORATE
        .with(InfoFlags::QDEVICE_ALIVE, true)
        .with(InfoFlags::TWO_NODE, false);
    let info = Info {
        nodeid: 2,
        state: NodeState::Leaving,
        votes: 1,
        expected_votes: 3,
        highest_expected: 4,
        total_votes: 5,
        quorum: 6,
        flags,
        qdevice_votes: 7,
        qdevice_name: name("Qdevice"),
    };
    let fields = [
        (24, 2),
        (28, 3),
        (32, 1),
        (36, 3),
        (40, 4),
        (44, 5),
        (48, 6),
        (52, 2 + 128),
        (56, 7),
    ];
    let bytes = text(response(1, 320, 1, &fields), 60, "Qdevice");
    let asked = Request::GetInfo { nodeid: 2 };
    for (reply, bytes) in [
        (Reply::GetInfo(Ok(info)), bytes),
        (
            Reply::GetInfo(Err(CsError::NotExist)),
            response(1, 320, 12, &[]),
        ),
    ] {
        assert_eq!(encoded(&reply), bytes);
        let decoded = message::Reply::decode_votequorum(&asked, bytes.into());
        assert_eq!(decoded, Ok(message::Reply::Votequorum(reply)));
    }
}

#[test]
fn every_other_answer_is_a_header_with_id_zero() {
    let reply = Reply::Status(CsError::MessageError);
    let bytes = response(0, 24, 22, &[]);
    assert_eq!(encoded(&reply), bytes);
    let decoded = message::Reply::decode_votequorum(&Request::TrackStop, bytes.into());
    assert_eq!(decoded, Ok(message::Reply::Votequorum(reply)));

    let refused = message::Reply::decode_votequorum(
        &Request::GetInfo { nodeid: 0 },
        response(0, 24, 6, &[]).into(),
    );
    assert_eq!(refused, Ok(message::Reply::Refused(CsError::TryAgain)));
}

#[test]
fn events_have_corosyncs_layouts() {
    let ring = RingId {
        nodeid: 1,
        seq: 0xd,
    };
    let node = |nodeid, state| Node { nodeid, state };
    let nodes = [
        node(1, NodeState::Member),
        node(2, NodeState::Dead),
        node(0, NodeState::Member),
    ];
    let cases = [
        (
            Event::Quorum {
                quorate: true,
                context: 9,
                nodes: nodes.into(),
            },
            response(
                3,
                72,
                1,
                &[
                    (24, 1),
                    (32, 9),
                    (40, 3),
                    (48, 1),
                    (52, 1),
                    (56, 2),
                    (60, 2),
                    (64, 0),
                    (68, 1),
                ],
            ),
        ),
        (
            Event::ExpectedVotes {
                context: 9,
                expected_votes: 5,
            },
            response(4, 40, 1, &[(24, 9), (32, 5)]),
        ),
        (
            Event::NodeList {
                context: 9,
                ring,
                members: [1, 2].into(),
            },
            response(
                5,
                64,
                1,
                &[(24, 9), (32, 1), (40, 0xd), (48, 2), (56, 1), (60, 2)],
            ),
        ),
    ];
    for (event, bytes) in cases {
        assert_eq!(encoded(&event), bytes);
        let decoded = message::Event::decode(Service::Votequorum, bytes.into());
        assert_eq!(decoded, Ok(message::Event::Votequorum(event)));
    }
}

#[test]
fn events_that_contradict_themselves_are_errors() {
    for (id, bytes, count) in [(3, 64, 40), (5, 64, 48)] {
        for many in [4, u32::MAX] {
            let data = response(id, bytes, 1, &[(count, many)]);
            let decoded = message::Event::decode(Service::Votequorum, data.into());
            assert!(
                matches!(decoded, Err(MessageError::Truncated { .. })),
                "{id}: {decoded:?}"
            );
        }
    }
    let strange = response(3, 56, 1, &[(40, 1), (48, 1), (52, 9)]);
    let decoded = message::Event::decode(Service::Votequorum, strange.into());
    assert_eq!(
        decoded,
        Err(MessageError::Value {
            id: 3,
            field: "node state",
            value: 9
        })
    );
}
