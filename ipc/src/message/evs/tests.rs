//! Compares the layouts with bytes written by hand from the offsets of corosync's structures.

use super::*;
use crate::message::{
    self, Encode, Incoming, MessageError, Service,
    fixtures::{Fixture, encoded},
};

impl Fixture {
    fn event(self) -> Result<message::Event, MessageError> {
        message::Event::decode(Service::Evs, self.0.into())
    }
}

fn asked(request: Request) -> Result<Incoming, MessageError> {
    Ok(Incoming::Request(message::Request::Evs(request)))
}

fn group(name: &str) -> Group {
    Group::new(name.as_bytes()).expect("short enough")
}

fn payload() -> Bytes {
    Bytes::from_static(b"abc")
}

#[test]
fn requests_are_read_at_corosyncs_offsets_and_padding_is_ignored() {
    let (a, b) = (group("a"), Group([0xFF; 32]));
    let cases = [
        (
            Fixture::request(0, 96)
                .u64(24, 2)
                .bytes(32, &a.0)
                .bytes(64, &b.0),
            Request::Join { groups: vec![a, b] },
        ),
        (
            Fixture::request(1, 32).u64(24, 0),
            Request::Leave { groups: Vec::new() },
        ),
        (
            Fixture::request(2, 43)
                .u32(24, 3)
                .u64(32, 3)
                .bytes(40, b"abc"),
            Request::MulticastJoined {
                guarantee: 3,
                message: payload(),
            },
        ),
        (Fixture::request(5, 16), Request::StreamCheck),
        (
            Fixture::request(6, 43)
                .u32(24, 3)
                .u64(32, 3)
                .bytes(40, b"abc"),
            Request::StreamJoined {
                guarantee: 3,
                message: payload(),
            },
        ),
        (
            Fixture::request(7, 83)
                .u32(24, 2)
                .u64(32, 3)
                .u64(40, 1)
                .bytes(48, &b.0)
                .bytes(80, b"abc"),
            Request::StreamGroups {
                guarantee: 2,
                groups: vec![b],
                message: payload(),
            },
        ),
        (
            Fixture::request(3, 83)
                .u32(24, 2)
                .u64(32, 3)
                .u64(40, 1)
                .bytes(48, &b.0)
                .bytes(80, b"abc"),
            Request::MulticastGroups {
                guarantee: 2,
                groups: vec![b],
                message: payload(),
            },
        ),
        (Fixture::request(4, 16), Request::MembershipGet),
    ];
    for (fixture, request) in cases {
        assert_eq!(fixture.decode(Service::Evs), asked(request.clone()));
        assert_eq!(
            Incoming::decode(Service::Evs, encoded(&request).into()),
            asked(request)
        );
    }
}

#[test]
fn requests_are_written_at_corosyncs_offsets() {
    let a = group("a");
    let expected = Fixture(vec![0; 83])
        .u32(0, 3)
        .u32(8, 83)
        .u32(24, 2)
        .u64(32, 3)
        .u64(40, 1)
        .bytes(48, &a.0);
    let groups = Request::MulticastGroups {
        guarantee: 2,
        groups: vec![a],
        message: payload(),
    };
    assert_eq!(encoded(&groups), expected.bytes(80, b"abc").0);
    let expected = Fixture(vec![0; 64])
        .u32(0, 1)
        .u32(8, 64)
        .u64(24, 1)
        .bytes(32, &a.0);
    assert_eq!(encoded(&Request::Leave { groups: vec![a] }), expected.0);
}

#[test]
fn a_message_in_pieces_is_the_message() {
    let pieces = [&b"a"[..], b"", b"bc"];
    let whole = Request::MulticastJoined {
        guarantee: 1,
        message: payload(),
    };
    assert_eq!(encoded(&Multicast::joined(1, &pieces)), encoded(&whole));
    let groups = vec![group("x"), group("y")];
    let whole = Request::MulticastGroups {
        guarantee: 3,
        groups: groups.clone(),
        message: payload(),
    };
    assert_eq!(
        encoded(&Multicast::to(3, &groups, &pieces)),
        encoded(&whole)
    );
}

#[test]
fn a_count_or_length_beyond_the_message_is_refused() {
    for fixture in [
        Fixture::request(0, 64).u64(24, 2),
        Fixture::request(0, 64).u64(24, u64::MAX),
        Fixture::request(1, 64).u64(24, 1 << 59),
        Fixture::request(2, 40).u64(32, 1),
        Fixture::request(2, 40).u64(32, u64::MAX),
        Fixture::request(3, 80).u64(32, 0).u64(40, u64::MAX / 32),
        Fixture::request(3, 80).u64(32, u64::MAX).u64(40, 1),
        Fixture::request(3, 80).u64(32, 1).u64(40, 1),
    ] {
        let refused = fixture.decode(Service::Evs);
        assert!(
            matches!(refused, Err(MessageError::Truncated { .. })),
            "{refused:?}"
        );
    }
    for (id, bytes) in [(0, 24), (1, 31), (2, 39), (3, 47)] {
        let refused = Fixture::request(id, bytes).decode(Service::Evs);
        assert!(
            matches!(refused, Err(MessageError::Truncated { .. })),
            "{refused:?}"
        );
    }
}

#[test]
fn an_id_that_the_service_does_not_have_is_unknown() {
    for id in [8, 99, u32::MAX] {
        assert_eq!(
            Fixture::request(id, 24).decode(Service::Evs),
            Ok(Incoming::Request(message::Request::Unknown))
        );
    }
}

#[test]
fn the_largest_message_to_the_most_groups_fits_into_a_request() {
    let message = vec![0; PAYLOAD_BYTES_MAX];
    let groups = [Group([0; 32]); CALL_GROUPS_MAX];
    assert!(Multicast::to(2, &groups, &[&message]).encoded_bytes() <= message::MESSAGE_BYTES_MAX);
}

#[test]
fn replies_lie_at_corosyncs_offsets() {
    let request = || Request::Join { groups: Vec::new() };
    for (id, reply) in [
        (2, Reply::Join(CsError::TooManyGroups)),
        (3, Reply::Leave(CsError::TooManyGroups)),
        (4, Reply::MulticastJoined(CsError::TooManyGroups)),
        (5, Reply::MulticastGroups(CsError::TooManyGroups)),
    ] {
        assert_eq!(encoded(&reply), Fixture::response(id, 24, 1).u32(16, 30).0);
    }
    let read = message::Reply::decode_evs(&request(), encoded(&Reply::Join(CsError::Ok)).into());
    assert_eq!(read, Ok(message::Reply::Evs(Reply::Join(CsError::Ok))));
    let refused = encoded(&message::Reply::Refused(CsError::TryAgain));
    let read = message::Reply::decode_evs(&request(), refused.into());
    assert_eq!(read, Ok(message::Reply::Refused(CsError::TryAgain)));
}

#[test]
fn the_membership_lies_at_corosyncs_offsets() {
    let reply = Reply::MembershipGet {
        local: 7,
        members: vec![3, 7],
    };
    let fixture = Fixture::response(6, 1576, 1)
        .u32(24, 7)
        .u32(28, 3)
        .u32(32, 7)
        .u64(1568, 2);
    assert_eq!(encoded(&reply), fixture.0);
    let read = message::Reply::decode_evs(&Request::MembershipGet, fixture.clone().0.into());
    assert_eq!(read, Ok(message::Reply::Evs(reply)));
    for wrong in [385, u64::MAX] {
        let fixture = fixture.clone().u64(1568, wrong);
        assert!(message::Reply::decode_evs(&Request::MembershipGet, fixture.0.into()).is_err());
    }
}

#[test]
fn a_delivery_lies_at_corosyncs_offsets() {
    let event = Event::Deliver {
        nodeid: 9,
        message: payload(),
    };
    let fixture = Fixture::response(0, 43, 1)
        .u32(24, 9)
        .u64(32, 3)
        .bytes(40, b"abc");
    assert_eq!(encoded(&event), fixture.0);
    assert_eq!(fixture.clone().event(), Ok(message::Event::Evs(event)));
    assert!(fixture.clone().u64(32, 4).event().is_err());
    assert!(fixture.u64(32, u64::MAX).event().is_err());
}

#[test]
fn a_configuration_lies_at_corosyncs_offsets_and_says_more_where_it_had_zeros() {
    let configuration = Configuration {
        kind: ConfigurationKind::Transitional,
        ring: RingId {
            nodeid: 1,
            seq: 1 << 40,
        },
        members: vec![1, 3],
        left: vec![2],
        joined: vec![4, 5, 6],
    };
    let old = Fixture::response(1, 4656, 1)
        .u64(24, 2)
        .u64(32, 1)
        .u64(40, 3)
        .u32(48, 1)
        .u32(52, 3)
        .u32(1584, 2)
        .u32(3120, 4)
        .u32(3124, 5)
        .u32(3128, 6);
    let new = old.clone().u32(20, 2).u32(4640, 1).u64(4648, 1 << 40);
    let event = Event::Configuration(configuration.clone());
    assert_eq!(encoded(&event), new.0);
    assert_eq!(new.clone().event(), Ok(message::Event::Evs(event)));

    let unnamed = Configuration {
        kind: ConfigurationKind::Unknown,
        ring: RingId::default(),
        ..configuration
    };
    assert_eq!(
        old.event(),
        Ok(message::Event::Evs(Event::Configuration(unnamed)))
    );
    for index in [24, 32, 40] {
        assert!(new.clone().u64(index, 385).event().is_err());
        assert!(new.clone().u64(index, u64::MAX).event().is_err());
    }
}

#[test]
fn the_longest_lists_leave_the_ring_where_it_is() {
    let nodes: Vec<u32> = (1..=400).collect();
    let ring = RingId { nodeid: 8, seq: 9 };
    let (members, left, joined) = (nodes.clone(), nodes.clone(), nodes);
    let kind = ConfigurationKind::Regular;
    let bytes = encoded(&Event::Configuration(Configuration {
        kind,
        ring,
        members,
        left,
        joined,
    }));
    let event = message::Event::decode(Service::Evs, bytes.into());
    let Ok(message::Event::Evs(Event::Configuration(read))) = event else {
        panic!("it is one")
    };
    assert_eq!((read.ring, read.kind), (ring, kind));
    assert_eq!(
        [read.members.len(), read.left.len(), read.joined.len()],
        [MEMBERS_MAX; 3]
    );
}

#[test]
fn a_group_is_its_whole_key() {
    assert_ne!(group("a"), group("a\0b"));
    assert_eq!(Group::new(&[1; 33]), None);
    assert_eq!(group("a\0b").to_string(), "a\\x00b");
}
