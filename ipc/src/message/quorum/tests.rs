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

fn response(id: u32, bytes: u32, error: u32, fields: &[(usize, u32)]) -> Vec<u8> {
    fixture(0, id, bytes, &[&[(16, error)], fields].concat())
}

fn decoded(bytes: Vec<u8>) -> Result<Incoming, MessageError> {
    Incoming::decode(Service::Quorum, bytes.into())
}

const REQUESTS: [Request; 5] = [
    Request::GetQuorate,
    Request::TrackStart {
        flags: TrackFlags(3),
    },
    Request::TrackStop,
    Request::GetType,
    Request::ModelGetType { model: 1 },
];

#[test]
fn requests_are_read_at_corosyncs_offsets_and_padding_is_ignored() {
    let bytes = [
        fixture(0xA5, 0, 16, &[]),
        fixture(0xA5, 1, 24, &[(16, 3)]),
        fixture(0xA5, 2, 16, &[]),
        fixture(0xA5, 3, 16, &[]),
        fixture(0xA5, 4, 24, &[(16, 1)]),
    ];
    for (request, bytes) in REQUESTS.into_iter().zip(bytes) {
        let asked = Ok(Incoming::Request(message::Request::Quorum(request)));
        assert_eq!(decoded(bytes), asked);
        assert_eq!(decoded(encoded(&request)), asked);
    }
}

#[test]
fn an_id_that_the_service_does_not_have_is_unknown_and_a_short_request_is_refused() {
    for id in [5, 99, u32::MAX] {
        assert_eq!(
            decoded(fixture(0, id, 16, &[])),
            Ok(Incoming::Request(message::Request::Unknown))
        );
    }
    for id in [1, 4] {
        assert!(matches!(
            decoded(fixture(0, id, 16, &[])),
            Err(MessageError::Truncated { need: 24, .. })
        ));
    }
}

#[test]
fn replies_have_corosyncs_ids_and_sizes() {
    let cases = [
        (
            Reply::GetQuorate { quorate: true },
            response(0, 32, 1, &[(24, 1)]),
        ),
        (Reply::TrackStart(CsError::Exist), response(1, 24, 14, &[])),
        (Reply::TrackStop(CsError::Ok), response(2, 24, 1, &[])),
        (
            Reply::GetType(QuorumType::Set),
            response(4, 32, 1, &[(24, 1)]),
        ),
        (
            Reply::ModelGetType(Ok(QuorumType::Free)),
            response(5, 32, 1, &[]),
        ),
    ];
    for (request, (reply, bytes)) in REQUESTS.into_iter().zip(cases) {
        assert_eq!(encoded(&reply), bytes);
        let decoded = message::Reply::decode_quorum(&request, bytes.into());
        assert_eq!(decoded, Ok(message::Reply::Quorum(reply)));
    }
    let refused = Reply::ModelGetType(Err(CsError::InvalidParam));
    assert_eq!(encoded(&refused), response(5, 32, 7, &[]));
}

#[test]
fn a_refusal_is_told_from_every_answer() {
    for request in REQUESTS {
        let bytes = response(0, 24, 6, &[]);
        let decoded = message::Reply::decode_quorum(&request, bytes.into());
        assert_eq!(decoded, Ok(message::Reply::Refused(CsError::TryAgain)));
    }
}

#[test]
fn the_lists_of_events_begin_in_the_padding_of_their_structures() {
    let ring = RingId {
        nodeid: 1,
        seq: 0xd,
    };
    let cases = [
        (
            Event::Notification {
                quorate: true,
                ring_seq: 0xd,
                members: [1, 2].into(),
            },
            response(3, 56, 1, &[(24, 1), (32, 0xd), (40, 2), (44, 1), (48, 2)]),
        ),
        (
            Event::QuorumNotification {
                quorate: false,
                ring,
                members: [1].into(),
            },
            response(6, 60, 1, &[(32, 1), (40, 0xd), (48, 1), (52, 1)]),
        ),
        (
            Event::NodeListNotification {
                ring,
                members: [1, 3].into(),
                joined: [3].into(),
                left: [2].into(),
            },
            response(
                7,
                80,
                1,
                &[
                    (24, 1),
                    (32, 0xd),
                    (40, 2),
                    (48, 1),
                    (56, 1),
                    (60, 1),
                    (64, 3),
                    (68, 3),
                    (72, 2),
                ],
            ),
        ),
    ];
    for (event, bytes) in cases {
        assert_eq!(encoded(&event), bytes);
        let decoded = message::Event::decode(Service::Quorum, bytes.into());
        assert_eq!(decoded, Ok(message::Event::Quorum(event)));
    }
}

#[test]
fn events_whose_lists_end_too_early_are_errors() {
    for (id, bytes, count) in [
        (3, 56, 40),
        (6, 64, 48),
        (7, 72, 40),
        (7, 72, 48),
        (7, 72, 56),
    ] {
        for many in [4, u32::MAX] {
            let data = response(id, bytes, 1, &[(count, many)]);
            let decoded = message::Event::decode(Service::Quorum, data.into());
            assert!(
                matches!(decoded, Err(MessageError::Truncated { .. })),
                "{id} {count}: {decoded:?}"
            );
        }
    }
}

#[test]
fn flags_say_what_is_told_when() {
    let cases = [
        (0, false, false),
        (1, true, false),
        (2, true, true),
        (3, true, true),
        (4, false, true),
    ];
    for (flags, current, changes) in cases {
        let flags = TrackFlags(flags);
        assert_eq!(
            (flags.wants_current(), flags.wants_changes()),
            (current, changes),
            "{flags:?}"
        );
    }
}
