//! Compares the layouts with bytes written by hand from the offsets of corosync's structures.

use super::*;
use crate::message::{
    self, Encode, Incoming, MessageError, Service,
    fixtures::{Fixture, encoded},
};

fn asked(request: Request) -> Incoming {
    Incoming::Request(message::Request::Cfg(request))
}

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

#[test]
fn requests_are_read_at_corosyncs_offsets_and_padding_is_ignored() {
    let reason = Fixture::request(2, 288)
        .u32(16, 3)
        .bytes(24, &[7, 0])
        .bytes(26, b"broken\0");
    let cases = [
        (Fixture::request(0, 16), Request::RingStatusGet),
        (Fixture::request(1, 16), Request::RingReenable),
        (
            reason,
            Request::KillNode {
                nodeid: 3,
                reason: "broken".into(),
            },
        ),
        (
            Fixture::request(3, 24).u32(16, 0),
            Request::TryShutdown { flags: 0 },
        ),
        (
            Fixture::request(3, 24).u32(16, 1),
            Request::TryShutdown { flags: 1 },
        ),
        (
            Fixture::request(3, 24).u32(16, 2),
            Request::TryShutdown { flags: 2 },
        ),
        (
            Fixture::request(4, 24).u32(16, 1),
            Request::ReplyToShutdown { agrees: true },
        ),
        (
            Fixture::request(4, 24).u32(16, 0),
            Request::ReplyToShutdown { agrees: false },
        ),
        (
            Fixture::request(5, 24).u32(16, 7),
            Request::GetNodeAddrs { nodeid: 7 },
        ),
        (Fixture::request(6, 16), Request::LocalGet),
        (Fixture::request(7, 16), Request::ReloadConfig),
        (Fixture::request(8, 16), Request::ReopenLogFiles),
        (
            Fixture::request(9, 32).u32(16, 3).u32(24, 1),
            Request::NodeStatusGet {
                nodeid: 3,
                version: 1,
            },
        ),
        (
            Fixture::request(10, 24).bytes(16, &[9]),
            Request::TrackStart { flags: 9 },
        ),
        (Fixture::request(11, 16), Request::TrackStop),
    ];
    for (fixture, request) in cases {
        assert_eq!(fixture.decode(Service::Cfg), Ok(asked(request.clone())));
        let own = encoded(&request);
        assert_eq!(
            Incoming::decode(Service::Cfg, own.into()),
            Ok(asked(request))
        );
    }
}

#[test]
fn a_reason_is_as_long_as_it_says_and_ends_at_its_first_zero() {
    let kill = |length: u16, text: &[u8]| {
        let fixture = Fixture::request(2, 288)
            .u32(16, 1)
            .bytes(24, &length.to_le_bytes())
            .bytes(26, text);
        match fixture.decode(Service::Cfg) {
            Ok(Incoming::Request(message::Request::Cfg(Request::KillNode { reason, .. }))) => {
                Ok(reason)
            }
            Err(error) => Err(error),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(kill(0, b"nothing of it"), Ok(String::new()));
    assert_eq!(kill(4, b"four and more"), Ok("four".into()));
    assert_eq!(kill(9, b"two\0parts"), Ok("two".into()));
    assert_eq!(
        kill(256, &[b'x'; 256]),
        Ok("x".repeat(255)),
        "no room for its zero"
    );
    assert_eq!(
        kill(200, &[0xff; 200]),
        Ok("\u{fffd}".repeat(85)),
        "three bytes for each of those"
    );
    let expected = MessageError::Value {
        id: 2,
        field: "length of a reason",
        value: 257,
    };
    assert_eq!(kill(257, b""), Err(expected));
    assert!(matches!(
        kill(65_535, b""),
        Err(MessageError::Value { value: 65_535, .. })
    ));

    // A longer reason is truncated when it is encoded, and its terminating zero is kept.
    let bytes = encoded(&Request::KillNode {
        nodeid: 1,
        reason: "y".repeat(300),
    });
    assert_eq!(bytes[24..28], [0, 1, b'y', b'y']);
    assert_eq!(bytes[280..284], [b'y', 0, 0, 0]);
}

#[test]
fn a_number_without_a_meaning_is_neither_a_shutdown_nor_a_yes() {
    for number in [3, 4, u32::MAX] {
        assert_eq!(Shutdown::from_number(number), None);
        let expected = Ok(asked(Request::ReplyToShutdown { agrees: false }));
        assert_eq!(
            Fixture::request(4, 24).u32(16, number).decode(Service::Cfg),
            expected
        );
    }
}

#[test]
fn an_id_that_the_service_does_not_have_is_unknown() {
    for id in [12, 99, u32::MAX] {
        assert_eq!(
            Fixture::request(id, 16).decode(Service::Cfg),
            Ok(Incoming::Request(message::Request::Unknown))
        );
    }
}

#[test]
fn requests_shorter_than_their_structure_are_refused() {
    for (id, bytes) in [(2, 280), (3, 16), (4, 16), (5, 16), (9, 24), (10, 16)] {
        let have = bytes as usize;
        let error = Fixture::request(id, bytes)
            .decode(Service::Cfg)
            .expect_err("too short");
        assert!(
            matches!(error, MessageError::Truncated { have: had, .. } if had == have),
            "{id}: {error}"
        );
    }
}

#[test]
fn the_reply_with_addresses_has_sixteen_bytes_for_each() {
    let reply = Reply::GetNodeAddrs(Ok(vec![ip("10.1.2.3"), ip("10.1.2.4")]));
    let fixture = Fixture::response(11, 64, 1).u32(24, 2).u32(28, 2);
    let fixture = fixture.bytes(32, &[10, 1, 2, 3]).bytes(48, &[10, 1, 2, 4]);
    assert_eq!(encoded(&reply), fixture.0);

    let reply = Reply::GetNodeAddrs(Ok(vec![ip("fd00::7")]));
    let fixture = Fixture::response(11, 48, 1)
        .u32(24, 10)
        .u32(28, 1)
        .bytes(32, &[0xfd])
        .bytes(47, &[7]);
    assert_eq!(encoded(&reply), fixture.0);

    let mixed = Reply::GetNodeAddrs(Ok(vec![ip("10.1.2.3"), ip("fd00::7")]));
    assert_eq!(
        encoded(&mixed),
        encoded(&Reply::GetNodeAddrs(Ok(vec![ip("10.1.2.3")])))
    );
}

#[test]
fn an_unknown_node_s_reply_has_neither_family_nor_number() {
    // The library reads both values even if there is an error.
    let reply = Reply::GetNodeAddrs(Err(CsError::NotExist));
    assert_eq!(encoded(&reply), Fixture::response(11, 32, 12).0);
}

#[test]
fn the_local_node_stands_behind_the_header() {
    assert_eq!(
        encoded(&Reply::LocalGet { nodeid: 9 }),
        Fixture::response(12, 32, 1).u32(24, 9).0
    );
}

#[test]
fn the_ring_status_is_texts_at_fixed_offsets() {
    let reply = Reply::RingStatusGet(vec![
        Interface {
            name: "0 10.0.0.1".into(),
            status: "n31".into(),
        },
        Interface {
            name: "1 10.1.0.1".into(),
            status: "n33".into(),
        },
    ]);
    let fixture = Fixture::response(0, 10_272, 1).u32(24, 2);
    let fixture = fixture.bytes(32, b"0 10.0.0.1").bytes(160, b"1 10.1.0.1");
    assert_eq!(
        encoded(&reply),
        fixture.bytes(2080, b"n31").bytes(2592, b"n33").0
    );
}

#[test]
fn texts_and_lists_too_long_for_the_ring_status_are_cut() {
    let interface = Interface {
        name: "a".repeat(200),
        status: "3".repeat(600),
    };
    let bytes = encoded(&Reply::RingStatusGet(vec![interface; 17]));
    assert_eq!(bytes[24..28], 16_u32.to_le_bytes());
    assert_eq!(bytes[32..160], [&[b'a'; 127][..], &[0]].concat());
    assert_eq!(bytes[2080..2592], [&[b'3'; 511][..], &[0]].concat());
    assert_eq!(bytes.len(), 10_272);
}

#[test]
fn a_node_status_has_room_for_eight_links() {
    let link = LinkStatus {
        connected: true,
        mtu: 1428,
        source: ip("10.0.0.1"),
        destination: ip("10.0.0.2"),
    };
    let status = NodeStatus {
        nodeid: 2,
        reachable: true,
        links: vec![Some(link), None, Some(link)],
    };
    let mut fixture = Fixture::response(16, 4200, 1)
        .u32(24, 1)
        .u32(28, 2)
        .bytes(32, &[1]);
    for start in [40, 40 + 2 * 520] {
        fixture = fixture.bytes(start, &[1, 1]).u32(start + 4, 1428);
        fixture = fixture
            .bytes(start + 8, b"10.0.0.1")
            .bytes(start + 264, b"10.0.0.2");
    }
    assert_eq!(encoded(&Reply::NodeStatusGet(Ok(status))), fixture.0);
}

#[test]
fn a_node_status_that_cannot_be_given_is_short_and_has_a_version() {
    let reply = Reply::NodeStatusGet(Err(CsError::FailedOperation));
    assert_eq!(encoded(&reply), Fixture::response(16, 32, 21).u32(24, 1).0);
}

#[test]
fn each_command_s_answer_has_its_own_id() {
    let ids = [1, 8, 9, 13, 14, 15, 2, 3];
    let commands = [
        Command::RingReenable,
        Command::KillNode,
        Command::TryShutdown,
        Command::ReplyToShutdown,
        Command::ReloadConfig,
        Command::ReopenLogFiles,
        Command::TrackStart,
        Command::TrackStop,
    ];
    for (command, id) in commands.into_iter().zip(ids) {
        let reply = Reply::Command(command, CsError::NotSupported);
        assert_eq!(
            encoded(&reply),
            Fixture::response(id, 24, 19).0,
            "{command:?}"
        );
    }
}

#[test]
fn what_is_encoded_is_decoded_to_the_same() {
    let link = LinkStatus {
        connected: false,
        mtu: 9,
        source: ip("fd00::1"),
        destination: ip("fd00::2"),
    };
    let status = NodeStatus {
        nodeid: 2,
        reachable: false,
        links: vec![None, Some(link)],
    };
    let interface = Interface {
        name: "0 10.0.0.1".into(),
        status: "n1".into(),
    };
    let (addresses, nodeid) = (Request::GetNodeAddrs { nodeid: 1 }, 4);
    let node_status = Request::NodeStatusGet {
        nodeid: 1,
        version: 1,
    };
    let stop = Command::TrackStop;
    let cases = [
        (
            Request::RingStatusGet,
            Reply::RingStatusGet(vec![interface]),
        ),
        (
            addresses.clone(),
            Reply::GetNodeAddrs(Ok(vec![ip("10.0.0.1"), ip("10.0.0.2")])),
        ),
        (
            addresses.clone(),
            Reply::GetNodeAddrs(Ok(vec![ip("fd00::1")])),
        ),
        (addresses.clone(), Reply::GetNodeAddrs(Ok(Vec::new()))),
        (addresses, Reply::GetNodeAddrs(Err(CsError::NotExist))),
        (Request::LocalGet, Reply::LocalGet { nodeid }),
        (node_status.clone(), Reply::NodeStatusGet(Ok(status))),
        (
            node_status,
            Reply::NodeStatusGet(Err(CsError::NotSupported)),
        ),
        (Request::TrackStop, Reply::Command(stop, CsError::Ok)),
    ];
    for (request, reply) in cases {
        let bytes = encoded(&reply).into();
        assert_eq!(
            message::Reply::decode_cfg(&request, bytes),
            Ok(message::Reply::Cfg(reply))
        );
    }
}

#[test]
fn a_refusal_is_told_from_every_answer() {
    for request in [
        Request::RingStatusGet,
        Request::LocalGet,
        Request::ReloadConfig,
    ] {
        let bytes = Fixture::response(0, 24, 6).0.into();
        let refused = message::Reply::Refused(CsError::TryAgain);
        assert_eq!(message::Reply::decode_cfg(&request, bytes), Ok(refused));
    }
}

#[test]
fn replies_that_contradict_themselves_are_errors() {
    let addresses = Request::GetNodeAddrs { nodeid: 1 };
    let decode =
        |request: &Request, fixture: Fixture| message::Reply::decode_cfg(request, fixture.0.into());
    let many = Fixture::response(11, 48, 1).u32(24, 2).u32(28, u32::MAX);
    assert!(matches!(
        decode(&addresses, many),
        Err(MessageError::Truncated { .. })
    ));
    let strange = Fixture::response(11, 48, 1).u32(24, 5).u32(28, 1);
    let expected = MessageError::Value {
        id: 11,
        field: "address family",
        value: 5,
    };
    assert_eq!(decode(&addresses, strange), Err(expected));
    let short = Fixture::response(12, 24, 1);
    assert!(matches!(
        decode(&Request::LocalGet, short),
        Err(MessageError::Truncated { .. })
    ));
    let status = Request::NodeStatusGet {
        nodeid: 1,
        version: 1,
    };
    let no_address = Fixture::response(16, 4200, 1)
        .u32(24, 1)
        .bytes(40, &[1])
        .bytes(48, b"here");
    assert!(matches!(
        decode(&status, no_address),
        Err(MessageError::Value {
            field: "address",
            ..
        })
    ));
}

#[test]
fn the_one_event_is_a_question_before_a_shutdown() {
    let bytes = Fixture::response(10, 32, 1).u32(24, 1).0;
    let event = message::Event::Cfg(Event::ShutdownTest { flags: 1 });
    let mut encoded = Vec::new();
    event.encode(&mut encoded);
    assert_eq!(encoded, bytes);
    assert_eq!(
        message::Event::decode(Service::Cfg, bytes.into()),
        Ok(event)
    );
    let other = Fixture::response(11, 32, 1).0;
    let decoded = message::Event::decode(Service::Cfg, other.into());
    assert_eq!(decoded, Err(MessageError::UnknownId { id: 11 }));
}
