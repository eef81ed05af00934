//! Our client with our server, over both transports.

use std::time::Duration;

use corosync_client::{
    Error, Guarantee,
    cpg::{Client, Event},
    quorum,
};
use ipc::{
    message::{
        CsError, Service,
        cpg::{ATOMIC_MESSAGE_BYTES_MAX, GroupName, IterationKind, Reason},
    },
    server::Transport,
};

use crate::daemon::{Daemon, instance, settings};

const SOON: Option<Duration> = Some(Duration::from_secs(60));
const BOTH: [Transport; 2] = [Transport::SharedMemory, Transport::Socket];

fn name(bytes: &[u8]) -> GroupName {
    GroupName::new(bytes).expect("short")
}

/// A daemon and connected clients in group "g". The events of the joins are already read.
fn group<const N: usize>(test: &str, transport: Transport) -> (Daemon, String, [Client; N]) {
    let instance = instance(test);
    let daemon = Daemon::start(settings(&instance, transport));
    let mut clients = [(); N].map(|()| Client::connect(Some(&instance)).expect("it listens"));
    for place in 0..N {
        clients[place]
            .join(name(b"g"))
            .expect("a fresh client joins");
        for client in &mut clients[..=place] {
            let event = client.dispatch(SOON).expect("alive").expect("an event");
            assert!(
                matches!(event, Event::ConfigurationChange { .. }),
                "{event:?}"
            );
        }
    }
    (daemon, instance, clients)
}

fn message(client: &Client) -> Vec<u8> {
    match client.dispatch(SOON).expect("alive").expect("an event") {
        Event::Deliver { message, .. } => message.to_vec(),
        other => panic!("{other:?}"),
    }
}

fn pattern(bytes: usize) -> Vec<u8> {
    (0..bytes)
        .map(|place| (place * 31 + place / 251 + bytes) as u8)
        .collect()
}

#[test]
fn a_client_joins_sends_receives_and_leaves() {
    for transport in BOTH {
        let (_daemon, _, [one, two]) = group("life", transport);
        assert_eq!(one.local_get().expect("an answer"), 1);
        assert!(matches!(
            one.join(name(b"h")),
            Err(Error::Service(CsError::Exist))
        ));
        assert_eq!(one.membership_get(name(b"g")).expect("an answer").len(), 2);
        assert_eq!(one.membership_get(name(b"none")).expect("an answer"), []);
        let names = one
            .iterate(IterationKind::NameOnly, None)
            .expect("an answer");
        assert_eq!(
            names.iter().map(|(group, _)| *group).collect::<Vec<_>>(),
            [name(b"g")]
        );
        assert_eq!(
            two.iterate(IterationKind::All, None)
                .expect("an answer")
                .len(),
            2
        );

        one.multicast(Guarantee::Agreed, b"hello").expect("sent");
        assert_eq!(message(&one), b"hello");
        assert_eq!(message(&two), b"hello");
        assert_eq!(two.dispatch(Some(Duration::ZERO)).expect("alive"), None);

        two.leave(name(b"g")).expect("left");
        for client in [&one, &two] {
            match client.dispatch(SOON).expect("alive").expect("an event") {
                Event::ConfigurationChange { members, left, .. } => {
                    assert_eq!((members.len(), left[0].reason), (1, Reason::Leave));
                }
                other => panic!("{other:?}"),
            }
        }
        two.finalize().expect("an answer");
        one.finalize().expect("an answer");
    }
}

#[test]
fn messages_of_every_size_arrive_whole_and_in_order() {
    let sizes = [
        0,
        1,
        3,
        4,
        5,
        100,
        4096,
        65_536,
        100_000,
        500_000,
        ATOMIC_MESSAGE_BYTES_MAX - 1,
        ATOMIC_MESSAGE_BYTES_MAX,
    ];
    let (_daemon, _, [one, two]) = group("sizes", Transport::SharedMemory);
    for round in 0..3 {
        for size in sizes {
            one.multicast(Guarantee::Agreed, &pattern(size + round))
                .expect("sent");
        }
        for size in sizes {
            assert!(
                message(&one) == pattern(size + round),
                "{size} bytes at the sender"
            );
            assert!(
                message(&two) == pattern(size + round),
                "{size} bytes at the other"
            );
        }
    }
}

#[test]
fn a_message_larger_than_a_request_goes_in_fragments() {
    send_in_fragments("fragments", Transport::SharedMemory);
}

#[test]
#[ignore = "needs root, for large datagrams"]
fn a_message_larger_than_a_request_goes_in_fragments_over_sockets() {
    send_in_fragments("socket-fragments", Transport::Socket);
}

fn send_in_fragments(name: &str, transport: Transport) {
    let (_daemon, _, [one]) = group(name, transport);
    let large = pattern(3_000_000);
    one.multicast(Guarantee::Agreed, &large).expect("sent");
    one.multicast(Guarantee::Agreed, b"after").expect("sent");
    assert!(message(&one) == large);
    assert_eq!(message(&one), b"after");
}

#[test]
fn multicasts_wait_while_flow_control_is_on_and_requests_are_kept() {
    for transport in BOTH {
        let (daemon, _, [one]) = group("flow", transport);
        daemon.with(|server| server.set_flow_control(2));
        assert!(matches!(
            one.try_multicast(Guarantee::Agreed, b"now"),
            Err(Error::WouldBlock)
        ));
        let sender = std::thread::spawn(move || {
            one.multicast(Guarantee::Agreed, b"later")
                .expect("sent in the end");
            one
        });
        daemon.with(|server| server.set_flow_control(0));
        let one = sender.join().expect("it ends");
        assert_eq!(message(&one), b"later");

        // A request that is not a multicast is still answered.
        daemon.with(|server| server.set_flow_control(2));
        assert_eq!(one.local_get().expect("an answer"), 1);
    }
}

#[test]
fn a_client_that_is_held_alone_waits_and_others_do_not() {
    for transport in BOTH {
        let (daemon, _, [one, two]) = group("alone", transport);
        // The server knows it by its requests.
        (0..10).for_each(|_| assert_eq!(one.local_get().expect("an answer"), 1));
        let (one, id) = daemon.with(move |server| {
            one.multicast(Guarantee::Agreed, b"held").expect("sent");
            let clients = server.stats().clients.into_iter();
            let id = clients
                .max_by_key(|client| client.requests)
                .expect("two clients")
                .client;
            server.set_client_flow_control(id, 2);
            (one, id)
        });
        assert!(matches!(
            one.try_multicast(Guarantee::Agreed, b"now"),
            Err(Error::WouldBlock)
        ));
        two.multicast(Guarantee::Agreed, b"other").expect("sent");
        assert_eq!(message(&two), b"other");
        daemon.with(move |server| server.set_client_flow_control(id, 0));
        assert_eq!(message(&two), b"held");
        one.multicast(Guarantee::Agreed, b"open").expect("sent");
        assert_eq!(message(&two), b"open");
    }
}

#[test]
fn a_busy_timeout_ends_the_wait_for_flow_control() {
    for transport in BOTH {
        let (daemon, _, [one]) = group("busy", transport);
        let one = one.with_busy_timeout(Duration::from_millis(10));
        daemon.with(|server| server.set_flow_control(2));
        let large = pattern(ATOMIC_MESSAGE_BYTES_MAX + 1);
        for held in [&b"held"[..], &large[..]] {
            let result = one.multicast(Guarantee::Agreed, held);
            assert!(
                matches!(result, Err(Error::Service(CsError::TryAgain))),
                "{result:?}"
            );
        }
        daemon.with(|server| server.set_flow_control(0));
        one.multicast(Guarantee::Agreed, b"open").expect("sent");
        assert_eq!(message(&one), b"open", "the others were not sent");
    }
}

#[test]
fn what_a_client_asks_behind_a_multicast_that_is_held_waits_and_others_do_not() {
    for transport in BOTH {
        let (daemon, _, [one, two]) = group("behind", transport);
        let one = daemon.with(move |server| {
            one.multicast(Guarantee::Agreed, b"held").expect("sent");
            server.set_flow_control(2);
            one
        });
        let (answered, answer) = std::sync::mpsc::channel();
        let asker = std::thread::spawn(move || {
            answered
                .send(one.local_get().expect("an answer"))
                .expect("the test waits");
            one
        });
        for _ in 0..100 {
            assert_eq!(two.local_get().expect("an answer"), 1);
        }
        assert!(answer.try_recv().is_err(), "it overtook the multicast");
        daemon.with(|server| server.set_flow_control(0));
        let one = asker.join().expect("it ends");
        assert_eq!(message(&one), b"held");
    }
}

#[test]
fn queries_are_answered_while_multicasts_are_held() {
    for transport in BOTH {
        let instance = instance("held");
        let mut settings = settings(&instance, transport);
        settings.services = vec![Service::Cpg, Service::Quorum];
        let daemon = Daemon::start(settings);
        daemon.with(|server| server.set_flow_control(2));
        let asker = quorum::Client::connect(Some(&instance)).expect("it listens");
        let (answered, answer) = std::sync::mpsc::channel();
        std::thread::spawn(move || answered.send(asker.quorate()));
        // The test service refuses all requests that are not for cpg. That is a reply too.
        let answer = answer
            .recv_timeout(Duration::from_secs(60))
            .expect("an answer");
        assert!(
            matches!(answer, Err(Error::Service(CsError::InvalidParam))),
            "{answer:?}"
        );
    }
}

#[test]
fn unread_events_are_kept_in_order_and_delivered_later() {
    for transport in BOTH {
        let (_daemon, _, [one, two]) = group("unread", transport);
        for number in 0..1500_u32 {
            one.multicast(Guarantee::Agreed, &number.to_le_bytes())
                .expect("sent");
        }
        for number in 0..30_u32 {
            let mut large = pattern(100_000);
            large[..4].copy_from_slice(&number.to_le_bytes());
            one.multicast(Guarantee::Agreed, &large).expect("sent");
        }
        assert_eq!(two.local_get().expect("not stuck"), 1);
        for client in [&two, &one] {
            for number in 0..1500_u32 {
                assert_eq!(message(client), number.to_le_bytes());
            }
            for number in 0..30_u32 {
                let large = message(client);
                assert_eq!(
                    (large.len(), &large[..4]),
                    (100_000, &number.to_le_bytes()[..])
                );
            }
            assert_eq!(client.dispatch(Some(Duration::ZERO)).expect("alive"), None);
        }
    }
}

#[test]
fn a_client_that_sends_without_reading_loses_nothing() {
    for transport in BOTH {
        let instance = instance("eager");
        let _daemon = Daemon::start(settings(&instance, transport));
        let eager = Client::connect(Some(&instance)).expect("connected");
        eager.join(name(b"eager")).expect("joined");
        for number in 0..200_u32 {
            let mut large = pattern(100_000);
            large[..4].copy_from_slice(&number.to_le_bytes());
            eager.multicast(Guarantee::Agreed, &large).expect("sent");
        }
        assert!(matches!(
            eager.dispatch(SOON).expect("alive"),
            Some(Event::ConfigurationChange { .. })
        ));
        for number in 0..200_u32 {
            assert_eq!(message(&eager)[..4], number.to_le_bytes());
        }
    }
}

#[test]
fn a_client_that_sends_large_messages_without_reading_loses_nothing() {
    let instance = instance("eager-large");
    let _daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
    let eager = Client::connect(Some(&instance)).expect("connected");
    eager.join(name(b"eager")).expect("joined");
    let large = pattern(ATOMIC_MESSAGE_BYTES_MAX + 100);
    for _ in 0..30 {
        eager.multicast(Guarantee::Agreed, &large).expect("sent");
    }
    assert!(matches!(
        eager.dispatch(SOON).expect("alive"),
        Some(Event::ConfigurationChange { .. })
    ));
    for _ in 0..30 {
        assert_eq!(message(&eager), large);
    }
}

#[test]
fn a_daemon_that_does_not_run_or_is_not_ready_says_so() {
    let instance = instance("refusals");
    assert!(matches!(
        Client::connect(Some(&instance)),
        Err(Error::NotRunning(_))
    ));
    let daemon = Daemon::start(settings(&instance, Transport::SharedMemory));
    daemon.with(|server| server.set_accepting(false));
    assert!(matches!(
        Client::connect(Some(&instance)),
        Err(Error::NotReady)
    ));
    daemon.with(|server| server.set_accepting(true));
    let client = Client::connect(Some(&instance)).expect("accepted");
    drop(daemon);
    assert!(matches!(client.local_get(), Err(Error::Disconnected)));
    assert!(matches!(client.dispatch(SOON), Err(Error::Disconnected)));
    assert!(matches!(
        client.multicast(Guarantee::Agreed, b"x"),
        Err(Error::Disconnected)
    ));
}

#[test]
fn what_was_accepted_before_a_client_ended_is_delivered() {
    for transport in BOTH {
        let (_daemon, _, [one, two]) = group("last words", transport);
        for number in 0..100_u8 {
            one.multicast(Guarantee::Agreed, &[number]).expect("sent");
        }
        drop(one);
        for number in 0..100_u8 {
            assert_eq!(message(&two), [number]);
        }
        match two.dispatch(SOON).expect("alive").expect("an event") {
            Event::ConfigurationChange { left, .. } => assert_eq!(left[0].reason, Reason::ProcDown),
            other => panic!("{other:?}"),
        }
    }
}
