//! Requests that only read, and the limits of event lists and replies.

use super::*;
use crate::bus::Client;

#[test]
fn a_group_of_three_hundred_is_whole_although_events_list_only_128() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let watcher = bus.member(1, "g", 0);
    let many: Vec<Client> = (1..=300).map(|_| bus.connect(2)).collect();
    for (pid, &client) in (1u32..).zip(&many) {
        assert_eq!(bus.join(client, "g", pid), CsError::Ok);
    }
    bus.settle();
    assert_eq!(bus.members(watcher, "g").len(), 301);
    bus.forget();

    bus.form(&[1]);
    bus.form(&[2]);
    bus.settle();
    let lengths: Vec<usize> = bus
        .events(watcher)
        .iter()
        .filter_map(|event| match event {
            Event::ConfigurationChange { left, members, .. } if members.len() == 1 => {
                Some(left.len())
            }
            _ => None,
        })
        .collect();
    assert_eq!(
        lengths,
        [128, 128, 44],
        "all are told, in as many events as it takes"
    );
    assert_eq!(bus.members(watcher, "g"), [(1, 0)]);

    bus.form(&[1, 2]);
    bus.settle();
    assert_eq!(bus.members(watcher, "g").len(), 301);
}

#[test]
fn a_membership_answer_has_at_most_384_entries() {
    let mut bus = Bus::ring_of(&[1]);
    let clients: Vec<Client> = (0..400).map(|_| bus.connect(1)).collect();
    for (pid, &client) in (0u32..).zip(&clients) {
        assert_eq!(bus.join(client, "g", pid), CsError::Ok);
    }
    bus.settle();
    assert_eq!(bus.members(clients[0], "g").len(), 384);
}

#[test]
fn questions_are_answered_from_this_nodes_view() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let a = bus.connect(2);
    assert_eq!(
        bus.call(a, Request::LocalGet),
        Reply::LocalGet { nodeid: 2 }
    );
    assert_eq!(bus.members(a, "empty"), []);
    assert_eq!(
        bus.call(a, Request::MembershipGet { group: None }),
        Reply::MembershipGet(vec![])
    );
}

#[test]
fn iterations_belong_to_their_connection_and_are_bounded() {
    let mut bus = Bus::ring_of(&[1]);
    let (a, b) = (bus.member(1, "g", 10), bus.connect(1));
    let initialize = |kind| Request::IterationInitialize {
        group: group("g"),
        kind,
    };
    let Reply::IterationInitialize(Ok(handle)) = bus.call(a, initialize(Some(IterationKind::All)))
    else {
        panic!("there is room");
    };
    let next = Request::IterationNext { handle };
    assert_eq!(
        bus.call(b, next.clone()),
        Reply::IterationNext(Err(CsError::Library))
    );
    let address = Address {
        nodeid: 1,
        pid: 10,
        reason: Reason::Undefined,
    };
    assert_eq!(
        bus.call(a, next.clone()),
        Reply::IterationNext(Ok((group("g").expect("short"), address)))
    );
    assert_eq!(
        bus.call(a, next.clone()),
        Reply::IterationNext(Err(CsError::NoSections))
    );
    let finalize = Request::IterationFinalize { handle };
    assert_eq!(
        bus.call(a, finalize.clone()),
        Reply::IterationFinalize(CsError::Ok)
    );
    assert_eq!(
        bus.call(a, finalize),
        Reply::IterationFinalize(CsError::Library)
    );
    assert_eq!(
        bus.call(a, next),
        Reply::IterationNext(Err(CsError::Library))
    );
    assert_eq!(
        bus.call(a, initialize(None)),
        Reply::IterationInitialize(Err(CsError::InvalidParam))
    );

    for _ in 0..iteration::ITERATIONS_MAX {
        assert!(matches!(
            bus.call(a, initialize(Some(IterationKind::NameOnly))),
            Reply::IterationInitialize(Ok(_))
        ));
    }
    assert_eq!(
        bus.call(a, initialize(Some(IterationKind::NameOnly))),
        Reply::IterationInitialize(Err(CsError::NoResources))
    );
}

#[test]
fn an_unknown_request_to_any_service_is_not_supported_and_the_client_stays() {
    let mut bus = Bus::ring_of(&[1]);
    for service in ipc::message::Service::ALL {
        let client = bus.connect_to(1, service);
        // A header with id 99, and data that a later library might add.
        let mut bytes = vec![0; 64];
        (bytes[0], bytes[8]) = (99, 64);
        let Ok(ipc::message::Incoming::Request(request)) =
            ipc::message::Incoming::decode(service, bytes.into())
        else {
            panic!("{service} would disconnect the client");
        };
        assert_eq!(
            bus.request(client, request),
            Some(AnyReply::Refused(CsError::NotSupported)),
            "{service}"
        );
        assert!(!bus.is_disconnected(client), "{service}");
    }
}
