//! Compares the service's behaviour with that of corosync, as clients see it.

use ipc::message::{
    ClientStats, ProcessName,
    cmap::{Change, Kind, track},
};

use super::{connection::*, *};
use crate::node::effect::Effect;

/// The service with its outputs.
#[derive(Default)]
struct Desk {
    cmap: Cmap,
    out: Outbox,
}

const A: ClientId = ClientId(1);
const B: ClientId = ClientId(2);

impl Desk {
    fn new() -> Self {
        let mut desk = Self::default();
        desk.cmap.connect(A, None);
        desk.cmap.connect(B, None);
        desk
    }

    fn ask(&mut self, client: ClientId, request: Request) -> Reply {
        self.cmap
            .handle_request(Instant::ZERO, client, request, &mut self.out);
        match self.out.pop_last_effect() {
            Some(Effect::Reply {
                client: to,
                reply: AnyReply::Cmap(reply),
            }) if to == client => reply,
            other => panic!("not answered: {other:?}"),
        }
    }

    fn set(&mut self, client: ClientId, key: &str, value: impl Into<Value>) -> CsError {
        match self.ask(
            client,
            Request::Set {
                key: key.into(),
                value: Ok(value.into()),
            },
        ) {
            Reply::Set(error) => error,
            other => panic!("{other:?}"),
        }
    }

    fn delete(&mut self, client: ClientId, key: &str) -> CsError {
        match self.ask(client, Request::Delete { key: key.into() }) {
            Reply::Delete(error) => error,
            other => panic!("{other:?}"),
        }
    }

    fn get(&mut self, client: ClientId, key: &str, room: u64) -> Result<Found, CsError> {
        match self.ask(
            client,
            Request::Get {
                key: key.into(),
                room,
            },
        ) {
            Reply::Get(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn adjust(&mut self, client: ClientId, key: &str, step: i32) -> CsError {
        match self.ask(
            client,
            Request::AdjustInt {
                key: key.into(),
                step,
            },
        ) {
            Reply::AdjustInt(error) => error,
            other => panic!("{other:?}"),
        }
    }

    fn iteration(&mut self, client: ClientId, prefix: &str) -> Result<u64, CsError> {
        match self.ask(
            client,
            Request::IterInit {
                prefix: prefix.into(),
            },
        ) {
            Reply::IterInit(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn step(&mut self, client: ClientId, handle: u64) -> Result<String, CsError> {
        match self.ask(client, Request::IterNext { handle }) {
            Reply::IterNext(result) => result.map(|entry| entry.key.to_string()),
            other => panic!("{other:?}"),
        }
    }

    fn track(
        &mut self,
        client: ClientId,
        name: &str,
        track_type: i32,
        instance: u64,
    ) -> Result<u64, CsError> {
        match self.ask(
            client,
            Request::TrackAdd {
                name: name.into(),
                track_type,
                instance,
            },
        ) {
            Reply::TrackAdd(result) => result,
            other => panic!("{other:?}"),
        }
    }

    fn set_map(&mut self, client: ClientId, map: i32) -> CsError {
        match self.ask(client, Request::SetCurrentMap { map }) {
            Reply::SetCurrentMap(error) => error,
            other => panic!("{other:?}"),
        }
    }

    /// Notifications to clients, as `client.instance key old > new`.
    fn told(&mut self) -> Vec<String> {
        let text = |value: Option<&Value>| value.map_or("-".to_owned(), Value::to_string);
        let line = |effect| match effect {
            Effect::Notify {
                client,
                event:
                    ipc::message::Event::Cmap(Event {
                        instance,
                        key,
                        change,
                    }),
            } => {
                let (old, new) = (text(change.old_value()), text(change.new_value()));
                format!("{}.{instance} {key} {old} > {new}", client.0)
            }
            other => panic!("{other:?}"),
        };
        self.out.take_effects().into_iter().map(line).collect()
    }
}

fn key(name: &'static str) -> Key {
    Key::new(name).expect("a key")
}

#[test]
fn what_is_set_is_got_with_its_type() {
    let mut desk = Desk::new();
    assert_eq!(desk.set(A, "test.text", "hello"), CsError::Ok);
    assert_eq!(
        desk.get(B, "test.text", 6),
        Ok(Found::Value(Value::from("hello")))
    );
    assert_eq!(
        desk.get(B, "test.text", 0),
        Ok(Found::Size {
            kind: Kind::String,
            bytes: 6
        })
    );
    assert_eq!(desk.get(B, "test.text", 5), Err(CsError::InvalidParam));
    assert_eq!(desk.get(B, "test.none", 0), Err(CsError::NotExist));
    assert_eq!(
        desk.set(B, "test.text", 7u16),
        CsError::Ok,
        "another type is allowed"
    );
    assert_eq!(desk.get(A, "test.text", 2), Ok(Found::Value(Value::U16(7))));
    assert_eq!(desk.get(A, "no key at all", 2), Err(CsError::NotExist));
}

#[test]
fn what_is_no_key_or_no_value_is_refused_each_with_its_code() {
    let mut desk = Desk::new();
    for name in ["ab", "with space", &"k".repeat(256)] {
        assert_eq!(desk.set(A, name, 1u8), CsError::NameTooLong, "{name}");
    }
    let no_value = Request::Set {
        key: "test.x".into(),
        value: Err(ValueError::Kind { number: 0 }),
    };
    assert_eq!(desk.ask(A, no_value), Reply::Set(CsError::InvalidParam));
    assert_eq!(desk.get(A, "test.x", 0), Err(CsError::NotExist));
}

#[test]
fn a_read_only_key_changes_only_by_the_node() {
    let mut desk = Desk::new();
    desk.cmap.map().set(key("nodelist.local_node_pos"), 0u32);
    assert_eq!(
        desk.set(A, "nodelist.local_node_pos", 1u32),
        CsError::Access
    );
    assert_eq!(desk.set(A, "nodelist.new", 1u32), CsError::Access);
    assert_eq!(desk.set(A, "system.with space", 1u32), CsError::Access);
    assert_eq!(desk.delete(A, "nodelist.local_node_pos"), CsError::Access);
    assert_eq!(
        desk.adjust(A, "nodelist.local_node_pos", 1),
        CsError::Access
    );
    assert_eq!(
        desk.get(A, "nodelist.local_node_pos", 4),
        Ok(Found::Value(Value::U32(0)))
    );
}

#[test]
fn integers_are_adjusted_and_nothing_else_is() {
    let mut desk = Desk::new();
    desk.set(A, "test.n", 255u8);
    assert_eq!(desk.adjust(A, "test.n", 2), CsError::Ok);
    assert_eq!(desk.get(A, "test.n", 1), Ok(Found::Value(Value::U8(1))));
    desk.set(A, "test.text", "1");
    assert_eq!(desk.adjust(A, "test.text", 1), CsError::InvalidParam);
    assert_eq!(desk.adjust(A, "test.none", 1), CsError::NotExist);
    assert_eq!(desk.delete(A, "test.none"), CsError::NotExist);
    assert_eq!(desk.delete(A, "test.n"), CsError::Ok);
}

#[test]
fn an_iteration_sees_the_current_keys() {
    let mut desk = Desk::new();
    for name in ["test.b", "test.d", "test.f", "tesu.a"] {
        desk.set(A, name, 1u8);
    }
    let iteration = desk.iteration(A, "test.").expect("room");
    assert_eq!(desk.step(A, iteration), Ok("test.b".to_owned()));
    desk.set(B, "test.a", 1u8);
    desk.set(B, "test.c", 1u8);
    desk.delete(B, "test.d");
    desk.delete(B, "test.b");
    assert_eq!(desk.step(A, iteration), Ok("test.c".to_owned()));
    assert_eq!(desk.step(A, iteration), Ok("test.f".to_owned()));
    assert_eq!(desk.step(A, iteration), Err(CsError::NoSections));
    assert_eq!(desk.step(A, iteration), Err(CsError::NoSections));
    assert_eq!(
        desk.step(B, iteration),
        Err(CsError::BadHandle),
        "walks are their connection's"
    );
    assert_eq!(
        desk.ask(A, Request::IterFinalize { handle: iteration }),
        Reply::IterFinalize(CsError::Ok)
    );
    assert_eq!(desk.step(A, iteration), Err(CsError::BadHandle));
    let again = Request::IterFinalize { handle: iteration };
    assert_eq!(desk.ask(A, again), Reply::IterFinalize(CsError::BadHandle));
    let nothing = desk.iteration(A, "nothing").expect("room");
    assert_eq!(desk.step(A, nothing), Err(CsError::NoSections));
    let Reply::IterInit(Ok(odd)) = desk.ask(
        A,
        Request::IterInit {
            prefix: Name::new(&[0xff; 9]),
        },
    ) else {
        panic!("a walk begins with any prefix");
    };
    assert_eq!(desk.step(A, odd), Err(CsError::NoSections));
}

#[test]
fn trackings_hear_of_their_keys_and_kinds_of_change_in_order() {
    let mut desk = Desk::new();
    desk.track(A, "test.x", track::MODIFY | track::DELETE, 10)
        .expect("room");
    desk.track(A, "test.", track::ALL, 11).expect("room");
    desk.track(B, "", track::ADD | track::PREFIX, 20)
        .expect("room");
    desk.set(A, "test.x", 1u8);
    desk.set(B, "test.x", 1u8);
    desk.set(B, "test.x", "two");
    desk.set(A, "other", 3u8);
    desk.adjust(A, "test.none", 1);
    desk.delete(B, "test.x");
    assert_eq!(
        desk.told(),
        [
            "1.11 test.x - > 1",
            "2.20 test.x - > 1",
            "1.10 test.x 1 > two",
            "1.11 test.x 1 > two",
            "2.20 other - > 3",
            "1.10 test.x two > -",
            "1.11 test.x two > -",
        ]
    );
}

#[test]
fn a_tracking_that_stands_twice_is_told_twice() {
    let mut desk = Desk::new();
    let first = desk
        .track(A, "test.x", track::ADD, 5)
        .expect("a key that is not there can be tracked");
    desk.track(A, "test.x", track::ADD, 5).expect("room");
    desk.set(B, "test.x", 1u8);
    assert_eq!(desk.told(), ["1.5 test.x - > 1", "1.5 test.x - > 1"]);
    let stop = || Request::TrackDelete { handle: first };
    assert_eq!(
        desk.ask(B, stop()),
        Reply::TrackDelete(Err(CsError::BadHandle))
    );
    assert_eq!(desk.ask(A, stop()), Reply::TrackDelete(Ok(5)));
    assert_eq!(
        desk.ask(A, stop()),
        Reply::TrackDelete(Err(CsError::BadHandle))
    );
    desk.delete(B, "test.x");
    desk.set(B, "test.x", 1u8);
    assert_eq!(desk.told(), ["1.5 test.x - > 1"]);
    assert_eq!(desk.track(A, "test.x", 16, 5), Err(CsError::InvalidParam));
}

#[test]
fn a_change_is_told_before_it_is_answered() {
    let mut desk = Desk::new();
    desk.track(A, "test.x", track::ADD, 5).expect("room");
    let request = Request::Set {
        key: "test.x".into(),
        value: Ok(Value::U8(1)),
    };
    desk.cmap
        .handle_request(Instant::ZERO, A, request, &mut desk.out);
    assert!(matches!(
        desk.out.pop_first_effect(),
        Some(Effect::Notify { .. })
    ));
    assert!(matches!(
        desk.out.pop_first_effect(),
        Some(Effect::Reply { .. })
    ));
}

#[test]
fn what_the_node_changes_is_told_when_it_publishes() {
    let mut desk = Desk::new();
    desk.track(A, "runtime.", track::ALL, 5).expect("room");
    desk.cmap.map().set(key("runtime.votequorum.two_node"), 1u8);
    assert!(desk.told().is_empty());
    desk.cmap.publish(&mut desk.out);
    assert_eq!(desk.told(), ["1.5 runtime.votequorum.two_node - > 1"]);
}

#[test]
fn each_connection_is_about_one_map_and_keeps_it_while_something_is_open() {
    let mut desk = Desk::new();
    desk.set(A, "test.x", 1u8);
    assert_eq!(desk.set_map(A, 2), CsError::NotExist);
    assert_eq!(desk.set_map(A, 1), CsError::Ok);
    assert_eq!(desk.get(A, "test.x", 0), Err(CsError::NotExist));
    assert_eq!(desk.set_map(A, 0), CsError::Ok);
    let iteration = desk.iteration(A, "").expect("room");
    assert_eq!(desk.set_map(A, 1), CsError::Busy);
    desk.ask(A, Request::IterFinalize { handle: iteration });
    let tracking = desk.track(A, "test.x", track::ADD, 5).expect("room");
    assert_eq!(desk.set_map(A, 1), CsError::Busy);
    desk.ask(A, Request::TrackDelete { handle: tracking });
    assert_eq!(desk.set_map(A, 1), CsError::Ok);
}

#[test]
fn a_connection_has_a_bounded_number_of_iterations_and_trackings_and_they_die_with_it() {
    let mut desk = Desk::new();
    for _ in 0..ITERATIONS_MAX {
        desk.iteration(A, "").expect("room");
    }
    assert_eq!(desk.iteration(A, ""), Err(CsError::NoResources));
    for number in 0..TRACKINGS_MAX {
        desk.track(A, &format!("test.{number}."), track::ALL, 5)
            .expect("room");
    }
    assert_eq!(
        desk.track(A, "test.x.", track::ALL, 5),
        Err(CsError::NoResources)
    );
    assert!(desk.iteration(B, "").is_ok(), "others have their own");
    desk.cmap.disconnect(A);
    desk.set(B, "test.x", 1u8);
    assert!(desk.told().is_empty());
    desk.cmap.connect(A, None);
    assert!(desk.iteration(A, "").is_ok());
}

#[test]
fn all_trackings_of_a_connection_may_be_for_one_key() {
    let mut desk = Desk::new();
    let mut track = || desk.track(A, "test.x", track::ALL, 5);
    assert!((0..TRACKINGS_MAX).all(|_| track().is_ok()));
    assert_eq!(track(), Err(CsError::NoResources));
    desk.set(B, "test.x", 1u8);
    assert_eq!(desk.told().len(), TRACKINGS_MAX);
}

/// The trackings of one connection in the next tests.
const TRACKINGS: usize = 8;

#[test]
fn more_connections_give_a_user_no_more_trackings() {
    for (map, max) in [(0, TRACKINGS_MAX), (1, USER_STATS_TRACKINGS_MAX)] {
        let mut desk = Desk::new();
        let mut track = |number, user| {
            let client = ClientId(number);
            desk.cmap.connect(client, user);
            desk.ask(client, Request::SetCurrentMap { map });
            (0..TRACKINGS)
                .filter(|_| desk.track(client, "stats.", track::ALL, 5).is_ok())
                .count()
        };
        assert_eq!(
            (10..70)
                .map(|number| track(number, Some(1000)))
                .sum::<usize>(),
            max
        );
        assert_eq!(
            [track(70, Some(1001)), track(71, None), track(72, None)],
            [TRACKINGS; 3]
        );
    }
}

#[test]
fn notifications_without_end_let_other_work_pass_and_keep_their_order() {
    let mut desk = Desk::new();
    for _ in 0..TRACKINGS {
        desk.track(A, "test.", track::ALL, 5).expect("room");
    }
    const KEYS: usize = 2000;
    let name = |number| Key::new(format!("test.{number:04}")).expect("a key");
    let entries = (0..KEYS)
        .map(|number| (name(number), Value::U8(1)))
        .collect();
    desk.cmap.configure(ConfigureReason::Start, entries);
    desk.cmap.publish(&mut desk.out);
    let mut told = desk.told();
    assert!(
        (1..=EFFECTS_MAX + TRACKINGS).contains(&told.len()),
        "{}",
        told.len()
    );
    assert_eq!(
        desk.cmap.poll_timeout(),
        Some(Instant::ZERO),
        "there is more"
    );
    while told.len() < KEYS * TRACKINGS {
        desk.cmap.publish(&mut desk.out);
        let next = desk.told();
        assert!(!next.is_empty(), "{} of all are told", told.len());
        told.extend(next);
    }
    assert!(told.is_sorted());
    assert_eq!(desk.cmap.poll_timeout(), None);
}

#[test]
fn message_counters_are_due_while_a_client_tracks_them() {
    let mut desk = Desk::new();
    let is_due = |desk: &Desk| desk.cmap.poll_timeout().is_some();
    desk.track(B, "test.", track::ALL, 1).expect("tracked");
    assert!(!is_due(&desk), "other keys");
    let handle = desk
        .track(A, "runtime.services.cpg.", track::ALL, 1)
        .expect("tracked");
    assert!(is_due(&desk));
    assert_eq!(
        desk.ask(A, Request::TrackDelete { handle }),
        Reply::TrackDelete(Ok(1))
    );
    assert!(!is_due(&desk));
    desk.track(A, "", track::ALL, 2).expect("tracked");
    assert!(is_due(&desk), "all keys");
    desk.cmap.disconnect(B);
    assert!(is_due(&desk), "the other client's connection has ended");
    desk.cmap.disconnect(A);
    assert!(!is_due(&desk));
}

#[test]
fn a_client_that_is_not_connected_is_not_answered() {
    let mut desk = Desk::default();
    let request = Request::IterInit {
        prefix: Name::default(),
    };
    desk.cmap
        .handle_request(Instant::ZERO, A, request, &mut desk.out);
    assert!(desk.out.effects().is_empty());
    assert_eq!(Change::Added(Value::U8(1)).bit(), track::ADD);
}

/// The statistics of so many connections.
fn connections(count: u64) -> ServerStats {
    let client = |id: u64| ClientStats {
        client: ClientId(id),
        service: Service::ALL[id as usize % Service::ALL.len()],
        pid: (id * 7 % 120) as u32,
        name: ProcessName::new(b"prog"),
        requests: id,
        replies: 0,
        events: 0,
        send_retries: 0,
        invalid_requests: 0,
        overloads: 0,
        is_held: false,
        holds: 0,
        queued_events: 0,
        queued_bytes: 0,
    };
    ServerStats {
        clients: (1..=count).map(client).collect(),
        active: count as usize,
        closed: 0,
    }
}

/// A desk whose client `A` reads these statistics.
fn desk_with_connections(count: u64) -> Desk {
    let server = connections(count);
    let mut desk = Desk::new();
    assert_eq!(desk.set_map(A, 1), CsError::Ok);
    desk.cmap
        .handle_host_stats(Instant::ZERO, Duration::ZERO, server);
    desk
}

#[test]
fn an_iteration_over_statistics_has_each_key_with_its_prefix_once_and_in_order() {
    let mut desk = desk_with_connections(300);
    let mut keys = |prefix: &str| {
        let handle = desk.iteration(A, prefix).expect("room");
        std::iter::from_fn(|| desk.step(A, handle).ok()).collect::<Vec<_>>()
    };
    let all = keys("");
    assert_eq!(all.len(), 300 * 13 + 2);
    assert!(all.is_sorted_by(|one, next| one < next));
    // Each length of a prefix, up to a whole key.
    let key = &all[2_000];
    for prefix in (15..=key.len())
        .map(|end| &key[..end])
        .chain(["t", "stats.k"])
    {
        let expected = all.iter().filter(|key| key.starts_with(prefix));
        assert!(keys(prefix).iter().eq(expected), "{prefix}");
    }
    assert!(all.iter().all(|key| desk.get(A, key, 64).is_ok()));
}

#[test]
fn a_statistic_of_a_connection_has_one_key_and_counts_from_its_last_reset() {
    let mut desk = desk_with_connections(10);
    let prefix = format!("stats.ipcs.service{}", Service::ALL[4] as u8);
    let get = |desk: &mut Desk, rest: &str| desk.get(A, &format!("{prefix}.{rest}"), 8);
    let requests = |desk: &mut Desk| get(desk, "70.0xa.requests");
    assert_eq!(requests(&mut desk), Ok(Found::Value(Value::U64(10))));
    for rest in [
        "71.0xa.requests",
        "70.0x0a.requests",
        "70.0xa.",
        "70.0xa",
        "",
    ] {
        assert_eq!(get(&mut desk, rest), Err(CsError::NotExist), "{rest}");
    }
    assert_eq!(desk.set(A, "stats.clear.knet", 1u8), CsError::Ok);
    assert_eq!(requests(&mut desk), Ok(Found::Value(Value::U64(10))));
    assert_eq!(desk.set(A, "stats.clear.ipc", 1u8), CsError::Ok);
    assert_eq!(requests(&mut desk), Ok(Found::Value(Value::U64(0))));
}

#[test]
fn a_connection_that_the_statistics_show_before_its_first_input_is_reported() {
    let mut desk = desk_with_connections(2);
    desk.track(A, "stats.ipcs.", track::ALL, 1).expect("room");
    assert!(desk.told().is_empty());
    desk.cmap
        .handle_host_stats(Instant::ZERO, Duration::ZERO, connections(3));
    desk.cmap.publish(&mut desk.out);
    assert_eq!(desk.told().len(), 13);
}

#[test]
fn a_read_needs_the_statistics_of_one_connection_at_most() {
    let mut desk = desk_with_connections(10);
    let later = Instant::ZERO + Duration::from_secs(1);
    let wanted = |desk: &Desk, request| desk.cmap.wanted_host_stats(later, Some((A, &request)));
    let get = |key: &str| Request::Get {
        key: key.into(),
        room: 8,
    };
    assert_eq!(desk.cmap.wanted_host_stats(later, None), None);
    for key in ["stats.srp.mcast_rx", "stats.ipcs.global.active"] {
        assert_eq!(wanted(&desk, get(key)), Some(StatsOf::Server));
    }
    let one = get("stats.ipcs.service2.70.0xa.requests");
    assert_eq!(wanted(&desk, one), Some(StatsOf::Client(ClientId(10))));
    let server = ServerStats {
        active: 10,
        ..ServerStats::default()
    };
    desk.cmap.handle_host_stats(later, Duration::ZERO, server);
    let step = Request::IterNext { handle: 1 };
    assert_eq!(wanted(&desk, step), Some(StatsOf::All));
    desk.track(A, "stats.", track::ALL, 1).expect("room");
    assert_eq!(wanted(&desk, get("stats.srp.mcast_rx")), Some(StatsOf::All));
}
