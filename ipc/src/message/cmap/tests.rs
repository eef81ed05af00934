//! Compares the layouts with bytes written by hand from the offsets of corosync's structures.

use bytes::Bytes;

use super::*;
use crate::message::{
    self, Incoming, MessageError, Service,
    fixtures::{Fixture, encoded},
};

impl Fixture {
    fn name(self, offset: usize, name: &str) -> Self {
        let length = u16::try_from(name.len()).expect("short");
        self.bytes(offset, &length.to_le_bytes())
            .bytes(offset + 8, name.as_bytes())
    }
}

fn asked(request: Request) -> Incoming {
    Incoming::Request(message::Request::Cmap(request))
}

fn key(name: &'static str) -> Key {
    Key::new(name).expect("a key")
}

/// Decodes a request that sets `aaa.b` to these bytes, with this number as type.
fn set(kind: u8, bytes: &[u8]) -> Result<Value, ValueError> {
    let length = u32::try_from(bytes.len()).expect("short");
    let fixture = Fixture::request(0, 296 + length)
        .name(16, "aaa.b")
        .u64(280, length.into());
    match fixture
        .bytes(288, &[kind])
        .bytes(296, bytes)
        .decode(Service::Cmap)
    {
        Ok(Incoming::Request(message::Request::Cmap(Request::Set { key, value }))) => {
            assert_eq!(key, Name::from("aaa.b"));
            value
        }
        other => panic!("{other:?}"),
    }
}

fn every_value() -> Vec<(Value, Vec<u8>)> {
    vec![
        (Value::I8(-2), vec![0xfe]),
        (Value::U8(254), vec![0xfe]),
        (Value::I16(-2), vec![0xfe, 0xff]),
        (Value::U16(258), vec![2, 1]),
        (Value::I32(-2), vec![0xfe, 0xff, 0xff, 0xff]),
        (Value::U32(0x0403_0201), vec![1, 2, 3, 4]),
        (
            Value::I64(-2),
            vec![0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff],
        ),
        (Value::U64(1), vec![1, 0, 0, 0, 0, 0, 0, 0]),
        (Value::Float(1.0), vec![0, 0, 0x80, 0x3f]),
        (Value::Double(1.0), vec![0, 0, 0, 0, 0, 0, 0xf0, 0x3f]),
        (Value::from("hello"), b"hello\0".to_vec()),
        (Value::Binary(Bytes::from_static(b"a\0b")), b"a\0b".to_vec()),
    ]
}

#[test]
fn requests_are_read_at_corosyncs_offsets_and_padding_is_ignored() {
    let name = Name::from("totem.token");
    let named = |id, bytes| Fixture::request(id, bytes).name(16, "totem.token");
    let handle = 0x1122_3344_5566_7788;
    let cases = [
        (named(1, 280), Request::Delete { key: name.clone() }),
        (
            named(2, 288).u64(280, 7),
            Request::Get {
                key: name.clone(),
                room: 7,
            },
        ),
        (
            named(3, 288).u32(280, u32::MAX),
            Request::AdjustInt {
                key: name.clone(),
                step: -1,
            },
        ),
        (
            named(4, 280),
            Request::IterInit {
                prefix: name.clone(),
            },
        ),
        (
            Fixture::request(4, 280).name(16, ""),
            Request::IterInit {
                prefix: Name::default(),
            },
        ),
        (
            Fixture::request(5, 24).u64(16, handle),
            Request::IterNext { handle },
        ),
        (
            Fixture::request(6, 24).u64(16, handle),
            Request::IterFinalize { handle },
        ),
        (
            named(7, 296).u32(280, 15).u64(288, handle),
            Request::TrackAdd {
                name,
                track_type: 15,
                instance: handle,
            },
        ),
        (
            Fixture::request(8, 24).u64(16, handle),
            Request::TrackDelete { handle },
        ),
        (
            Fixture::request(9, 24).u32(16, 1),
            Request::SetCurrentMap { map: 1 },
        ),
    ];
    for (fixture, request) in cases {
        assert_eq!(fixture.decode(Service::Cmap), Ok(asked(request.clone())));
        let own = encoded(&request);
        assert_eq!(
            Incoming::decode(Service::Cmap, own.into()),
            Ok(asked(request))
        );
    }
}

#[test]
fn values_of_every_type_are_set_as_their_bytes() {
    for (value, bytes) in every_value() {
        assert_eq!(set(value.kind() as u8, &bytes), Ok(value.clone()));
        let request = Request::Set {
            key: Name::from("aaa.b"),
            value: Ok(value),
        };
        let own = encoded(&request);
        assert_eq!(own[296..], bytes);
        assert_eq!(
            Incoming::decode(Service::Cmap, own.into()),
            Ok(asked(request))
        );
    }
}

#[test]
fn texts_may_come_with_their_zero_or_without_but_not_with_more() {
    assert_eq!(set(11, b"hello"), Ok(Value::from("hello")));
    assert_eq!(set(11, b"hello\0"), Ok(Value::from("hello")));
    assert_eq!(set(11, b""), Ok(Value::from("")));
    assert_eq!(set(11, b"\0"), Ok(Value::from("")));
    let kind = Kind::String;
    assert_eq!(
        set(11, b"hello\0\0"),
        Err(ValueError::Length { kind, bytes: 7 })
    );
    assert_eq!(Value::from("hello").bytes(), 6);
    assert_eq!(Value::from("").bytes(), 1);
}

#[test]
fn what_is_no_value_is_named_and_does_not_cost_the_connection() {
    assert_eq!(set(0, b""), Err(ValueError::Kind { number: 0 }));
    assert_eq!(set(13, b""), Err(ValueError::Kind { number: 13 }));
    assert_eq!(
        set(6, &[1, 2, 3]),
        Err(ValueError::Length {
            kind: Kind::U32,
            bytes: 3
        })
    );
    assert_eq!(
        set(2, &[]),
        Err(ValueError::Length {
            kind: Kind::U8,
            bytes: 0
        })
    );
    assert_eq!(
        set(12, &[7; 16_385]),
        Err(ValueError::TooBig { bytes: 16_385 })
    );
    assert!(set(12, &[7; 16_384]).is_ok());
    assert!(set(11, &[b'x'; 16_384]).is_ok());
}

#[test]
fn a_value_longer_than_its_message_ends_the_connection() {
    for length in [9, u64::from(u32::MAX), u64::MAX] {
        let fixture = Fixture::request(0, 304)
            .name(16, "aaa.b")
            .u64(280, length)
            .bytes(288, &[12]);
        assert!(
            matches!(
                fixture.decode(Service::Cmap),
                Err(MessageError::Truncated { .. })
            ),
            "{length}"
        );
    }
}

#[test]
fn requests_shorter_than_their_structure_are_refused() {
    for (id, bytes) in [
        (0, 288),
        (1, 272),
        (2, 280),
        (3, 280),
        (4, 272),
        (5, 16),
        (6, 16),
        (7, 288),
        (8, 16),
        (9, 16),
    ] {
        let error = Fixture::request(id, bytes)
            .decode(Service::Cmap)
            .expect_err("too short");
        assert!(
            matches!(error, MessageError::Truncated { .. }),
            "{id}: {error}"
        );
    }
    assert_eq!(
        Fixture::request(10, 16).decode(Service::Cmap),
        Ok(Incoming::Request(message::Request::Unknown))
    );
}

#[test]
fn a_name_that_says_it_is_longer_than_its_field_is_no_key() {
    let fixture = Fixture::request(1, 280)
        .bytes(16, &[0xff; 2])
        .bytes(24, &[b'a'; 256]);
    let Ok(Incoming::Request(message::Request::Cmap(Request::Delete { key }))) =
        fixture.decode(Service::Cmap)
    else {
        panic!("it is a request to delete");
    };
    assert_eq!(key.key(), Err(KeyError::Length { bytes: 256 }));
}

#[test]
fn keys_have_three_to_255_bytes_of_few_kinds() {
    assert_eq!(Name::from("ab").key(), Err(KeyError::Length { bytes: 2 }));
    assert!(Name::from("a.b").key().is_ok());
    assert!(Name::new(&[b'z'; 255]).key().is_ok());
    assert_eq!(
        Name::new(&[b'z'; 256]).key(),
        Err(KeyError::Length { bytes: 256 })
    );
    assert!(Name::from("aZ09._-/:").key().is_ok());
    for (name, byte) in [
        ("aa ", b' '),
        ("aa*", b'*'),
        ("aa\0", 0),
        ("aa\u{e9}", 0xc3),
    ] {
        assert_eq!(
            Name::from(name).key(),
            Err(KeyError::Byte { byte, position: 2 })
        );
    }
}

#[test]
fn replies_lie_at_corosyncs_offsets() {
    let handle = 0x1122_3344_5566_7788;
    let entry = Entry {
        key: key("totem.token"),
        kind: Kind::U32,
        bytes: 4,
    };
    let hello = || Found::Value(Value::from("hello"));
    let size = Found::Size {
        kind: Kind::String,
        bytes: 6,
    };
    let cases = [
        (Reply::Set(CsError::Access), Fixture::response(0, 24, 11)),
        (
            Reply::Delete(CsError::NotExist),
            Fixture::response(1, 24, 12),
        ),
        (
            Reply::Get(Ok(hello())),
            Fixture::response(2, 46, 1)
                .u64(24, 6)
                .bytes(32, &[11])
                .bytes(40, b"hello\0"),
        ),
        (
            Reply::Get(Ok(size)),
            Fixture::response(2, 40, 1).u64(24, 6).bytes(32, &[11]),
        ),
        (
            Reply::Get(Err(CsError::NotExist)),
            Fixture::response(2, 40, 12),
        ),
        (Reply::AdjustInt(CsError::Ok), Fixture::response(3, 24, 1)),
        (
            Reply::IterInit(Ok(handle)),
            Fixture::response(4, 32, 1).u64(24, handle),
        ),
        (
            Reply::IterNext(Ok(entry)),
            Fixture::response(5, 304, 1)
                .name(24, "totem.token")
                .u64(288, 4)
                .bytes(296, &[6]),
        ),
        (
            Reply::IterNext(Err(CsError::NoSections)),
            Fixture::response(5, 304, 27),
        ),
        (
            Reply::IterFinalize(CsError::BadHandle),
            Fixture::response(6, 24, 9),
        ),
        (
            Reply::TrackAdd(Ok(handle)),
            Fixture::response(7, 32, 1).u64(24, handle),
        ),
        (
            Reply::TrackDelete(Ok(handle)),
            Fixture::response(8, 32, 1).u64(24, handle),
        ),
        (
            Reply::TrackDelete(Err(CsError::BadHandle)),
            Fixture::response(8, 32, 9),
        ),
        (
            Reply::SetCurrentMap(CsError::Busy),
            Fixture::response(10, 24, 10),
        ),
    ];
    for (reply, fixture) in cases {
        assert_eq!(encoded(&reply), fixture.0, "{reply:?}");
        assert_eq!(
            message::Reply::decode_cmap(&request_of(&reply), fixture.0.into()),
            Ok(message::Reply::Cmap(reply))
        );
    }
}

fn request_of(reply: &Reply) -> Request {
    let name = Name::from("totem.token");
    match reply {
        Reply::Set(_) => Request::Set {
            key: name,
            value: Ok(Value::U8(1)),
        },
        Reply::Delete(_) => Request::Delete { key: name },
        Reply::Get(Ok(Found::Size { .. })) => Request::Get { key: name, room: 0 },
        Reply::Get(_) => Request::Get {
            key: name,
            room: 100,
        },
        Reply::AdjustInt(_) => Request::AdjustInt { key: name, step: 1 },
        Reply::IterInit(_) => Request::IterInit { prefix: name },
        Reply::IterNext(_) => Request::IterNext { handle: 1 },
        Reply::IterFinalize(_) => Request::IterFinalize { handle: 1 },
        Reply::TrackAdd(_) => Request::TrackAdd {
            name,
            track_type: 2,
            instance: 1,
        },
        Reply::TrackDelete(_) => Request::TrackDelete { handle: 1 },
        Reply::SetCurrentMap(_) => Request::SetCurrentMap { map: 1 },
    }
}

#[test]
fn a_refusal_is_told_from_the_answer_to_a_set() {
    let bare = || Bytes::from(Fixture::response(0, 24, 6).0);
    let get = request_of(&Reply::Get(Err(CsError::Ok)));
    let set = request_of(&Reply::Set(CsError::Ok));
    assert_eq!(
        message::Reply::decode_cmap(&get, bare()),
        Ok(message::Reply::Refused(CsError::TryAgain))
    );
    let answer = message::Reply::Cmap(Reply::Set(CsError::TryAgain));
    assert_eq!(message::Reply::decode_cmap(&set, bare()), Ok(answer));
}

#[test]
fn events_have_the_new_and_then_the_old_value_without_a_gap() {
    let (old, new) = (Value::from("no"), Value::U32(7));
    let fixture = |bytes, event| {
        Fixture::response(9, bytes, 1)
            .u64(24, 5)
            .name(32, "a.key")
            .u32(296, event)
    };
    let cases = [
        (
            Change::Added(new.clone()),
            fixture(340, 4)
                .bytes(304, &[6])
                .u64(320, 4)
                .bytes(336, &[7, 0, 0, 0]),
        ),
        (
            Change::Modified {
                old: old.clone(),
                new,
            },
            fixture(343, 2)
                .bytes(304, &[6])
                .bytes(312, &[11])
                .u64(320, 4)
                .u64(328, 3)
                .bytes(336, &[7, 0, 0, 0])
                .bytes(340, b"no\0"),
        ),
        (
            Change::Deleted(old),
            fixture(339, 1)
                .bytes(312, &[11])
                .u64(328, 3)
                .bytes(336, b"no\0"),
        ),
    ];
    for (change, fixture) in cases {
        let event = Event {
            instance: 5,
            key: key("a.key"),
            change,
        };
        assert_eq!(encoded(&event), fixture.0, "{event:?}");
        assert_eq!(
            message::Event::decode(Service::Cmap, fixture.0.into()),
            Ok(message::Event::Cmap(event))
        );
    }
}

#[test]
fn events_and_answers_that_contradict_themselves_are_refused() {
    let event = || {
        Fixture::response(9, 344, 1)
            .name(32, "a.key")
            .u32(296, 4)
            .bytes(304, &[6])
    };
    let decode = |fixture: Fixture| message::Event::decode(Service::Cmap, fixture.0.into());
    assert!(decode(event().u64(320, 4)).is_ok());
    assert!(decode(event().u64(320, u64::MAX)).is_err());
    assert!(decode(event().u64(320, 3)).is_err());
    assert!(decode(event().u64(320, 4).u32(296, 3)).is_err());
    assert!(decode(event().u64(320, 4).name(32, "**")).is_err());
    let modified = event()
        .u32(296, 2)
        .bytes(312, &[6])
        .u64(328, 4)
        .u64(320, u64::MAX - 330);
    assert!(decode(modified).is_err());
    let get = request_of(&Reply::Get(Err(CsError::Ok)));
    let answer = Fixture::response(2, 48, 1).u64(24, 9).bytes(32, &[12]);
    assert!(message::Reply::decode_cmap(&get, answer.0.into()).is_err());
}

#[test]
fn integers_wrap_around_when_adjusted() {
    assert_eq!(Value::U8(255).adjusted(1), Some(Value::U8(0)));
    assert_eq!(Value::I8(127).adjusted(1), Some(Value::I8(-128)));
    assert_eq!(Value::U16(0).adjusted(-1), Some(Value::U16(65_535)));
    assert_eq!(Value::I16(-32_768).adjusted(-1), Some(Value::I16(32_767)));
    assert_eq!(Value::U32(u32::MAX).adjusted(2), Some(Value::U32(1)));
    assert_eq!(Value::I32(i32::MAX).adjusted(1), Some(Value::I32(i32::MIN)));
    assert_eq!(Value::U64(0).adjusted(-1), Some(Value::U64(u64::MAX)));
    assert_eq!(
        Value::I64(i64::MIN).adjusted(-1),
        Some(Value::I64(i64::MAX))
    );
    for value in [
        Value::Float(1.0),
        Value::Double(1.0),
        Value::from("1"),
        Value::Binary(Bytes::new()),
    ] {
        assert_eq!(value.adjusted(1), None);
    }
}

#[test]
fn a_float_that_is_not_a_number_equals_itself() {
    assert_eq!(Value::Float(f32::NAN), Value::Float(f32::NAN));
    assert_ne!(Value::Double(0.0), Value::Double(-0.0));
    assert_ne!(Value::U8(1), Value::I8(1));
}
