//! The events that clients receive, by model and by tracking flags.

use ipc::message::{Event as AnyEvent, RingId as ClientRingId, quorum::TrackFlags};
use protocol::{BootId, Member, NodeId, RingId, RingSeq};

use super::*;
use crate::node::effect::Effect;

const CLIENT: ClientId = ClientId(1);

fn member(node: u32, boot: u64) -> Member {
    Member {
        node: NodeId::new(node).expect("not zero"),
        boot: BootId(boot),
    }
}

fn completion(members: &[Member], survivors: &[Member]) -> Completion {
    let ring = RingId {
        seq: RingSeq(0xd),
        rep: members[0].node,
        nonce: 7,
    };
    Completion {
        ring,
        members: members.into(),
        survivors: survivors.into(),
        void: Vec::new(),
    }
}

fn announcement(is_quorate: bool) -> QuorumView {
    let view = View::of(&completion(&[member(1, 1), member(2, 1)], &[]));
    QuorumView { view, is_quorate }
}

/// A service with one client that tracks in this model and with these flags. Also returns the
/// events and the reply that the client got.
fn listening(provided: bool, model: u32, flags: u32) -> (Quorum, Vec<Event>, CsError) {
    let mut quorum = Quorum::new(provided);
    quorum.connect(CLIENT);
    ask(&mut quorum, Request::ModelGetType { model });
    let (events, reply) = ask(
        &mut quorum,
        Request::TrackStart {
            flags: TrackFlags(flags),
        },
    );
    let Reply::TrackStart(error) = reply else {
        panic!("another answer: {reply:?}")
    };
    (quorum, events, error)
}

fn ask(quorum: &mut Quorum, request: Request) -> (Vec<Event>, Reply) {
    let mut out = Outbox::default();
    quorum.handle_request(CLIENT, request, &announcement(true), &mut out);
    let Some(Effect::Reply {
        reply: AnyReply::Quorum(reply),
        ..
    }) = out.pop_last_effect()
    else {
        panic!("no answer");
    };
    (events(out), reply)
}

fn events(out: Outbox) -> Vec<Event> {
    let event = |effect| match effect {
        Effect::Notify {
            client: CLIENT,
            event: AnyEvent::Quorum(event),
        } => event,
        other => panic!("{other:?}"),
    };
    out.effects().into_iter().map(event).collect()
}

fn ids(events: &[Event]) -> Vec<u32> {
    let id = |event: &Event| match event {
        Event::Notification { .. } => 3,
        Event::QuorumNotification { .. } => 6,
        Event::NodeListNotification { .. } => 7,
    };
    events.iter().map(id).collect()
}

#[test]
fn a_client_hears_at_once_how_things_are_if_it_asks_for_that() {
    for (model, flags, expected) in [
        (0, 0, &[][..]),
        (0, 1, &[3]),
        (0, 3, &[3]),
        (0, 4, &[]),
        (1, 0, &[]),
        (1, 1, &[7, 6]),
        (1, 2, &[7, 6]),
        (1, 4, &[]),
    ] {
        let (_, events, error) = listening(true, model, flags);
        assert_eq!(
            (ids(&events).as_slice(), error),
            (expected, CsError::Ok),
            "model {model}, flags {flags}"
        );
    }
}

#[test]
fn a_change_is_told_to_clients_that_track_changes_and_in_their_model() {
    for (model, flags, expected) in [
        (0, 1, &[][..]),
        (0, 2, &[3]),
        (0, 4, &[3]),
        (1, 1, &[]),
        (1, 2, &[7, 6]),
        (1, 4, &[7, 6]),
    ] {
        let (mut quorum, ..) = listening(true, model, flags);
        let mut out = Outbox::default();
        quorum.activate(&completion(&[member(1, 1), member(2, 1)], &[]), &mut out);
        quorum.announce(&announcement(false), &mut out);
        assert_eq!(ids(&events(out)), expected, "model {model}, flags {flags}");
    }
}

#[test]
fn joined_and_left_go_by_lives() {
    let (mut quorum, ..) = listening(true, 1, 4);
    let (one, two, three) = (member(1, 1), member(2, 1), member(3, 1));
    quorum.activate(&completion(&[one, two, three], &[]), &mut Outbox::default());
    let mut out = Outbox::default();
    let again = member(2, 2);
    quorum.activate(&completion(&[one, again], &[one]), &mut out);
    let expected = Event::NodeListNotification {
        ring: ClientRingId {
            nodeid: 1,
            seq: 0xd,
        },
        members: [1, 2].into(),
        joined: [2].into(),
        left: [2, 3].into(),
    };
    assert_eq!(events(out), [expected]);
}

#[test]
fn listening_twice_is_told_and_stopping_always_works() {
    let (mut quorum, ..) = listening(true, 0, 2);
    let request = Request::TrackStart {
        flags: TrackFlags(1),
    };
    let (events, reply) = ask(&mut quorum, request);
    assert_eq!(
        (ids(&events).as_slice(), reply),
        (&[3][..], Reply::TrackStart(CsError::Exist))
    );
    for _ in 0..2 {
        assert_eq!(
            ask(&mut quorum, Request::TrackStop).1,
            Reply::TrackStop(CsError::Ok)
        );
    }
    let mut out = Outbox::default();
    quorum.announce(&announcement(true), &mut out);
    assert!(out.effects().is_empty());
}

#[test]
fn the_type_is_asked_for_in_two_ways_and_a_model_that_there_is_not_is_refused() {
    let (mut quorum, ..) = listening(true, 0, 0);
    assert_eq!(
        ask(&mut quorum, Request::GetType).1,
        Reply::GetType(QuorumType::Set)
    );
    let reply = ask(&mut quorum, Request::ModelGetType { model: 2 }).1;
    assert_eq!(reply, Reply::ModelGetType(Err(CsError::InvalidParam)));
    assert_eq!(
        ask(&mut quorum, Request::GetQuorate).1,
        Reply::GetQuorate { quorate: true }
    );
}

#[test]
fn without_a_provider_every_partition_is_quorate_and_is_told_its_members() {
    let (mut quorum, ..) = listening(false, 1, 4);
    assert_eq!(
        ask(&mut quorum, Request::GetType).1,
        Reply::GetType(QuorumType::Free)
    );
    assert!(
        !quorum.free().is_quorate && quorum.free().view.members.is_empty(),
        "it is in no part yet"
    );
    let mut out = Outbox::default();
    quorum.activate(&completion(&[member(1, 1)], &[]), &mut out);
    assert_eq!(ids(&events(out)), [7, 6]);
    let QuorumView { view, is_quorate } = quorum.free();
    assert!(is_quorate);
    assert_eq!(
        view.client_ring(),
        ClientRingId {
            nodeid: 1,
            seq: 0xd
        }
    );
    assert_eq!(*view.members, [1]);
}
