//! Messages to a group, whole and in fragments.

use ipc::message::cpg::ATOMIC_MESSAGE_BYTES_MAX;

use super::*;

#[test]
fn messages_and_changes_are_in_one_order_everywhere() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    bus.multicast(a, "one");
    let c = bus.connect(1);
    assert_eq!(bus.join(c, "g", 11), CsError::Ok);
    bus.multicast(c, "two");
    bus.multicast(b, "three");
    bus.settle();
    let seen = bus.told(a);
    assert_eq!(bus.told(b), seen);
    assert_eq!(seen, ["g 1.10: one", "g 2.20: three", "g 1.10 1.11 2.20 +1.11 join", "g 1.11: two"]);
    assert_eq!(bus.told(c), seen[2..]);
}

#[test]
fn messages_of_other_groups_and_of_strangers_are_not_delivered() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "h", 20));
    bus.forget();
    bus.multicast(b, "in h");
    let outsider = CpgContent::Message(Bytes::from_static(b"spoof"));
    let (head, body) = HeadPool::default().encode(10, &group("g").expect("short"), outsider);
    bus.deliver(2, [head, body].concat().into());
    bus.settle();
    assert_eq!(bus.told(a), NONE);
    assert_eq!(bus.told(b), ["h 2.20: in h"]);
}

#[test]
fn a_leaver_still_hears_what_was_ordered_before_its_leave() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    bus.multicast(a, "before");
    assert_eq!(bus.leave(b), CsError::Ok);
    assert!(bus.order(1));
    bus.multicast(a, "after");
    assert!(bus.order(2));
    bus.settle();
    assert_eq!(bus.told(b), ["g 2.20: before".replace("2.20", "1.10"), "g 1.10 -2.20 leave".into()]);
}

#[test]
fn guarantee_three_is_safe_and_everything_else_agreed() {
    let mut bus = Bus::ring_of(&[1]);
    let a = bus.member(1, "g", 10);
    for guarantee in [0, 1, 2, 3, 4, u32::MAX] {
        bus.ask(a, Request::Multicast { guarantee, message: Bytes::new() });
    }
    let guarantees: Vec<Guarantee> = bus.nodes[&1].client.iter().map(|m| m.guarantee).collect();
    let (agreed, safe) = (Guarantee::Agreed, Guarantee::Safe);
    assert_eq!(guarantees, [agreed, agreed, agreed, safe, agreed, agreed]);
}

#[test]
fn the_payload_is_never_copied() {
    let mut bus = Bus::ring_of(&[1]);
    let a = bus.member(1, "g", 10);
    let message = Bytes::from(vec![7; ATOMIC_MESSAGE_BYTES_MAX]);
    bus.ask(a, Request::Multicast { guarantee: 2, message: message.clone() });
    let ordered = bus.nodes[&1].client.back().expect("it was sent");
    assert_eq!(ordered.body.as_ptr(), message.as_ptr());
    assert!(ordered.head.len() <= message::HEAD_BYTES_MAX);
}

#[test]
fn fragments_are_relayed_in_order() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    for (kind, text) in [(Fragment::First, "ab"), (Fragment::Continued, "cd"), (Fragment::Last, "e")] {
        assert_eq!(bus.call(a, fragment(kind, 5, text)), Reply::PartialMulticast(CsError::Ok));
    }
    bus.settle();
    let expected = ["g 1.10: First of 5: ab", "g 1.10: Continued of 5: cd", "g 1.10: Last of 5: e"];
    assert_eq!(bus.told(b), expected);
    assert_eq!(bus.told(a), expected);
}

#[test]
fn a_change_of_the_group_interrupts_a_message_in_fragments() {
    let mut bus = Bus::ring_of(&[1]);
    let a = bus.member(1, "g", 10);
    let send = |bus: &mut Bus, kind, text| match bus.call(a, fragment(kind, 4, text)) {
        Reply::PartialMulticast(error) => error,
        other => panic!("{other:?}"),
    };
    assert_eq!(send(&mut bus, Fragment::First, "ab"), CsError::Ok);
    bus.member(1, "other", 11);
    assert_eq!(send(&mut bus, Fragment::Continued, "c"), CsError::Ok, "another group does not matter");
    bus.member(1, "g", 12);
    assert_eq!(send(&mut bus, Fragment::Last, "d"), CsError::Interrupt);
    assert_eq!(send(&mut bus, Fragment::Last, "d"), CsError::Interrupt, "the message is given up");
    assert_eq!(send(&mut bus, Fragment::First, "ab"), CsError::Ok);
    assert_eq!(send(&mut bus, Fragment::Last, "cd"), CsError::Ok);
}

#[test]
fn a_client_that_joins_during_a_message_in_fragments_gets_none_of_them() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.call(a, fragment(Fragment::First, 4, "ab"));
    bus.settle();
    bus.forget();
    let late = bus.connect(2);
    assert_eq!(bus.join(late, "g", 21), CsError::Ok);
    bus.call(a, fragment(Fragment::Last, 4, "cd"));
    assert!(bus.order(2), "the join comes before the last fragment");
    bus.settle();
    assert_eq!(bus.told(b).len(), 2, "the join, and the end of the message");
    assert_eq!(bus.told(late).len(), 1, "only its join");
    bus.call(a, fragment(Fragment::First, 1, "a"));
    bus.settle();
    assert_eq!(bus.told(late).len(), 1);
}

#[test]
fn fragments_that_do_not_add_up_are_refused_and_never_reach_a_library() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    let invalid = Reply::PartialMulticast(CsError::InvalidParam);
    assert_eq!(bus.call(a, fragment(Fragment::First, 2, "abc")), invalid);
    let unknown = Request::PartialMulticast {
        guarantee: 2,
        message_bytes: 1,
        kind: None,
        fragment: Bytes::from_static(b"a"),
    };
    assert_eq!(bus.call(a, unknown), invalid);

    // A faulty node sends fragments that exceed the announced length.
    for (kind, text) in [(Fragment::First, "ab"), (Fragment::Continued, "cdefgh"), (Fragment::Last, "i")] {
        let content =
            CpgContent::Fragment { kind, message_bytes: 4, payload: Bytes::from_static(text.as_bytes()) };
        let (head, body) = HeadPool::default().encode(10, &group("g").expect("short"), content);
        bus.deliver(1, [head, body].concat().into());
    }
    bus.settle();
    assert_eq!(bus.told(b), ["g 1.10: First of 4: ab"]);
}
