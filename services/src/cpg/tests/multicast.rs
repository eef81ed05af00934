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
    assert_eq!(
        seen,
        [
            "g 1.10: one",
            "g 2.20: three",
            "g 1.10 1.11 2.20 +1.11 join",
            "g 1.11: two"
        ]
    );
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
    assert_eq!(
        bus.told(b),
        [
            "g 2.20: before".replace("2.20", "1.10"),
            "g 1.10 -2.20 leave".into()
        ]
    );
}

#[test]
fn guarantee_three_is_safe_and_everything_else_agreed() {
    let mut bus = Bus::ring_of(&[1]);
    let a = bus.member(1, "g", 10);
    for guarantee in [0, 1, 2, 3, 4, u32::MAX] {
        bus.ask(
            a,
            Request::Multicast {
                guarantee,
                message: Bytes::new(),
            },
        );
    }
    let guarantees: Vec<Guarantee> = bus.nodes[&1]
        .client
        .iter()
        .map(|m| m.assurance.guarantee)
        .collect();
    let (agreed, safe) = (Guarantee::Agreed, Guarantee::Safe);
    assert_eq!(guarantees, [agreed, agreed, agreed, safe, agreed, agreed]);
}

#[test]
fn the_payload_is_never_copied() {
    let mut bus = Bus::ring_of(&[1]);
    let a = bus.member(1, "g", 10);
    let message = Bytes::from(vec![7; ATOMIC_MESSAGE_BYTES_MAX]);
    bus.ask(
        a,
        Request::Multicast {
            guarantee: 2,
            message: message.clone(),
        },
    );
    let ordered = bus.nodes[&1].client.back().expect("it was sent");
    assert_eq!(ordered.body.as_ptr(), message.as_ptr());
    assert!(ordered.head.len() <= message::HEAD_BYTES_MAX);
}

#[test]
fn fragments_are_relayed_in_order() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    for (kind, text) in [(Fragment::First, "ab"), (Fragment::Continued, "cd")] {
        assert_eq!(
            bus.call(a, fragment(kind, 5, text)),
            Reply::PartialMulticast(CsError::Ok)
        );
    }
    bus.ask(a, fragment(Fragment::Last, 5, "e"));
    assert_eq!(bus.late_reply(a), None, "the outcome is not known yet");
    assert_eq!(outcome(&mut bus, a), CsError::Ok);
    assert_eq!(bus.late_reply(b), None);
    let expected = [
        "g 1.10: First of 5: ab",
        "g 1.10: Continued of 5: cd",
        "g 1.10: Last of 5: e",
    ];
    assert_eq!(bus.told(b), expected);
    assert_eq!(bus.told(a), expected);
}

/// Orders all messages, and returns the reply to the client's last fragment.
fn outcome(bus: &mut Bus, sender: crate::bus::Client) -> CsError {
    bus.settle();
    match bus.late_reply(sender) {
        Some(AnyReply::Cpg(Reply::PartialMulticast(result))) => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_join_between_the_fragments_cancels_the_message_for_all_and_the_sender_is_told() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.call(a, fragment(Fragment::First, 4, "ab"));
    bus.settle();
    bus.forget();
    let late = bus.connect(2);
    assert_eq!(bus.join(late, "g", 21), CsError::Ok);
    bus.ask(a, fragment(Fragment::Last, 4, "cd"));
    assert!(
        bus.order(2),
        "the join overtakes a last fragment that the node has accepted"
    );
    assert_eq!(outcome(&mut bus, a), CsError::Interrupt);
    for member in [a, b, late] {
        assert_eq!(bus.told(member), ["g 1.10 2.20 2.21 +2.21 join"]);
    }

    bus.call(a, fragment(Fragment::First, 4, "ab"));
    bus.ask(a, fragment(Fragment::Last, 4, "cd"));
    assert_eq!(outcome(&mut bus, a), CsError::Ok);
    for member in [a, b, late] {
        assert_eq!(
            bus.told(member),
            ["g 1.10: First of 4: ab", "g 1.10: Last of 4: cd"]
        );
    }
}

#[test]
fn a_merge_between_the_fragments_cancels_the_message_if_it_brings_members() {
    for (other_group, expected) in [("g", CsError::Interrupt), ("other", CsError::Ok)] {
        let mut bus = Bus::ring_of(&[1, 2]);
        let (a, b) = (bus.member(1, "g", 10), bus.member(2, other_group, 20));
        bus.form(&[1]);
        bus.form(&[2]);
        bus.call(a, fragment(Fragment::First, 4, "ab"));
        bus.settle();
        bus.ask(a, fragment(Fragment::Last, 4, "cd"));
        bus.form(&[1, 2]);
        assert_eq!(outcome(&mut bus, a), expected);
        let has_end = |events: Vec<String>| events.iter().any(|event| event.contains("Last"));
        assert_eq!(
            (has_end(bus.told(a)), has_end(bus.told(b))),
            (expected == CsError::Ok, false)
        );
    }
}

#[test]
fn a_leave_or_a_join_of_another_group_does_not_interrupt_a_message() {
    let mut bus = Bus::ring_of(&[1]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(1, "g", 11));
    bus.call(a, fragment(Fragment::First, 4, "ab"));
    bus.member(1, "other", 12);
    assert_eq!(bus.leave(b), CsError::Ok);
    bus.settle();
    bus.ask(a, fragment(Fragment::Last, 4, "cd"));
    assert_eq!(outcome(&mut bus, a), CsError::Ok);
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
    for (kind, text) in [
        (Fragment::First, "ab"),
        (Fragment::Continued, "cdefgh"),
        (Fragment::Last, "i"),
    ] {
        let content = CpgContent::Fragment {
            kind,
            message_bytes: 4,
            payload: Bytes::from_static(text.as_bytes()),
        };
        let (head, body) = HeadPool::default().encode(10, &group("g").expect("short"), content);
        bus.deliver(1, [head, body].concat().into());
    }
    bus.settle();
    assert_eq!(bus.told(b), ["g 1.10: First of 4: ab"]);
}
