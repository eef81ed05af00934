//! Joining, leaving and disconnecting.

use ipc::message::Service;

use super::*;
use crate::{bus::Client, node::effect::ClientProcess};

#[test]
fn a_join_is_answered_at_once_and_takes_place_in_the_order() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.connect(2));
    bus.forget();
    assert_eq!(bus.join(b, "g", 20), CsError::Ok);
    assert_eq!(bus.members(b, "g"), [(1, 10)], "nothing was ordered yet");
    bus.settle();
    assert_eq!(bus.told(a), ["g 1.10 2.20 +2.20 join"]);
    assert_eq!(bus.told(b), ["g 1.10 2.20 +2.20 join"]);
    assert_eq!(bus.members(b, "g"), [(1, 10), (2, 20)]);
}

#[test]
fn a_leave_is_told_to_the_leaver_too_and_to_each_other_member_once() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.member(1, "g", 10), bus.member(2, "g", 20));
    bus.forget();
    assert_eq!(bus.leave(b), CsError::Ok);
    bus.gone(b);
    bus.settle();
    assert_eq!(bus.told(a), ["g 1.10 -2.20 leave"]);
    assert_eq!(bus.leave(a), CsError::Ok);
    bus.settle();
    assert_eq!(bus.told(a), ["g -1.10 leave"]);
    assert_eq!(bus.members(a, "g"), []);
}

#[test]
fn a_process_that_ends_without_leaving_is_down_once() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b, c) = (
        bus.member(1, "g", 10),
        bus.member(2, "g", 20),
        bus.member(2, "g", 21),
    );
    bus.forget();
    bus.gone(b);
    assert_eq!(bus.call(c, Request::Finalize), Reply::Finalize(CsError::Ok));
    assert!(bus.is_disconnected(c));
    bus.gone(c);
    bus.settle();
    assert_eq!(
        bus.told(a),
        ["g 1.10 2.21 -2.20 procdown", "g 1.10 -2.21 procdown"]
    );
}

#[test]
fn a_connection_cannot_join_again_after_its_leave() {
    let mut bus = Bus::ring_of(&[1]);
    let a = bus.member(1, "g", 10);
    assert_eq!(bus.leave(a), CsError::Ok);
    assert_eq!(bus.join(a, "h", 10), CsError::Busy);
    bus.settle();
    assert_eq!(bus.join(a, "g", 10), CsError::Exist);
    assert_eq!(bus.join(a, "h", 10), CsError::Exist);
    let other = bus.connect(1);
    assert_eq!(bus.join(other, "g", 10), CsError::Exist);
    bus.gone(a);
    let again = bus.member(1, "g", 10);
    assert_eq!(bus.members(again, "g"), [(1, 10)]);
}

#[test]
fn a_leave_that_comes_before_the_join_is_delivered_follows_it() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let (a, b) = (bus.connect(1), bus.member(2, "g", 21));
    assert_eq!(bus.join(a, "g", 10), CsError::Ok);
    assert_eq!(bus.leave(a), CsError::Ok);
    bus.settle();
    assert_eq!(
        bus.told(a),
        ["g 1.10 2.21 +1.10 join", "g 2.21 -1.10 leave"]
    );
    assert_eq!(
        bus.told(b)[1..],
        ["g 1.10 2.21 +1.10 join", "g 2.21 -1.10 leave"]
    );
    assert_eq!(bus.join(a, "g", 10), CsError::Exist);
}

#[test]
fn a_client_that_waits_for_the_first_ring_is_not_made_to_repeat_at_once() {
    let mut bus = Bus::ring_of(&[1]);
    bus.start(2);
    let a = bus.connect(2);
    assert_eq!(bus.join(a, "g", 10), CsError::Ok);
    assert_eq!(bus.leave(a), CsError::Ok);
    assert_eq!(bus.join(a, "h", 10), CsError::TryAgain);
}

#[test]
fn every_state_answers_as_it_should() {
    let mut bus = Bus::ring_of(&[1]);
    let a = bus.connect(1);
    let zero_copy = || Request::ZeroCopyExecute {
        guarantee: 2,
        message: Bytes::from_static(b"z"),
    };

    assert_eq!(bus.leave(a), CsError::NotExist);
    assert_eq!(
        bus.call(a, zero_copy()),
        Reply::ZeroCopyExecute(CsError::NotExist)
    );
    assert_eq!(
        bus.call(a, fragment(Fragment::First, 1, "z")),
        Reply::PartialMulticast(CsError::NotExist)
    );
    bus.multicast(a, "to no group");
    assert!(bus.nodes[&1].client.is_empty());
    assert_eq!(
        bus.call(
            a,
            Request::Join {
                group: None,
                pid: 10,
                flags: 0
            }
        ),
        Reply::Join(CsError::NameTooLong)
    );

    assert_eq!(bus.join(a, "g", 10), CsError::Ok);
    assert_eq!(bus.join(a, "h", 10), CsError::Exist);
    assert_eq!(
        bus.call(a, zero_copy()),
        Reply::ZeroCopyExecute(CsError::Ok)
    );
    bus.settle();

    assert_eq!(bus.join(a, "h", 10), CsError::Exist);
    let twin = bus.connect(1);
    assert_eq!(
        bus.join(twin, "g", 10),
        CsError::Exist,
        "another connection is that process"
    );
    assert_eq!(
        bus.join(twin, "h", 10),
        CsError::Ok,
        "but in another group it may be it too"
    );
    bus.settle();

    assert_eq!(bus.leave(a), CsError::Ok);
    assert_eq!(bus.join(a, "g", 10), CsError::Exist);
    assert_eq!(bus.join(a, "h", 99), CsError::Busy);
    assert_eq!(bus.leave(a), CsError::NotExist);
    assert_eq!(
        bus.call(a, zero_copy()),
        Reply::ZeroCopyExecute(CsError::NotExist)
    );
    bus.gone(a);
    let next = bus.connect(1);
    assert_eq!(
        bus.join(next, "g", 10),
        CsError::TryAgain,
        "the end of its predecessor is on its way"
    );
    bus.settle();
    assert_eq!(bus.join(next, "g", 10), CsError::Ok);
}

#[test]
fn a_successor_is_not_mistaken_for_a_process_that_ended_before_its_join_was_ordered() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let watcher = bus.member(2, "g", 20);
    bus.forget();
    let first = bus.connect(1);
    assert_eq!(bus.join(first, "g", 10), CsError::Ok);
    bus.gone(first);
    let second = bus.connect(1);
    assert_eq!(bus.join(second, "g", 10), CsError::Ok);
    assert!(bus.order(1), "the first join");
    assert_eq!(bus.told(second), NONE);
    bus.settle();
    assert_eq!(bus.told(second), ["g 1.10 2.20 +1.10 join"]);
    assert_eq!(
        bus.told(watcher),
        [
            "g 1.10 2.20 +1.10 join",
            "g 2.20 -1.10 procdown",
            "g 1.10 2.20 +1.10 join"
        ]
    );
}

#[test]
fn the_join_flag_brings_the_ring_right_after_the_join() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let a = bus.connect(1);
    let join = Request::Join {
        group: group("g"),
        pid: 10,
        flags: JOIN_INITIAL_TOTEM_CONF,
    };
    assert_eq!(bus.call(a, join), Reply::Join(CsError::Ok));
    bus.settle();
    assert_eq!(bus.told(a), ["g 1.10 +1.10 join", "ring 1.4 [1, 2]"]);
}

#[test]
fn names_are_bytes_and_may_be_empty() {
    let mut bus = Bus::ring_of(&[1]);
    let (plain, with_nul, empty) = (
        bus.member(1, "crmd", 1),
        bus.member(1, "crmd\0", 2),
        bus.member(1, "", 3),
    );
    assert_eq!(bus.members(plain, "crmd"), [(1, 1)]);
    assert_eq!(bus.members(with_nul, "crmd\0"), [(1, 2)]);
    assert_eq!(bus.members(empty, ""), [(1, 3)]);
}

/// A client in cpg with these ids from the kernel.
fn program(bus: &mut Bus, pid: u32, uid: u32) -> Client {
    bus.connect_as(1, Service::Cpg, ClientProcess { pid, uid, gid: uid })
}

#[test]
fn an_unprivileged_client_is_listed_under_its_own_process_id_whatever_it_requests() {
    let mut bus = Bus::ring_of(&[1, 2]);
    let unprivileged = program(&mut bus, 4711, 1000);
    assert_eq!(bus.join(unprivileged, "g", 10), CsError::Ok);
    bus.settle();
    assert_eq!(bus.members(unprivileged, "g"), [(1, 4711)]);
    let root = program(&mut bus, 10, 0);
    assert_eq!(
        bus.join(root, "g", 10),
        CsError::Ok,
        "its process id is free"
    );
    // Root's clients in a container have another view of their process id, and look for that one.
    let contained = program(&mut bus, 4712, 0);
    assert_eq!(bus.join(contained, "g", 7), CsError::Ok);
    bus.settle();
    assert_eq!(bus.members(unprivileged, "g"), [(1, 7), (1, 10), (1, 4711)]);
}

#[test]
fn a_process_id_that_the_kernel_does_not_confirm_gives_way_to_roots_client() {
    let mut bus = Bus::ring_of(&[1]);
    let hidden = program(&mut bus, 0, 1000);
    assert_eq!(bus.join(hidden, "g", 10), CsError::Ok);
    bus.settle();
    let root = program(&mut bus, 10, 0);
    assert_eq!(
        bus.join(root, "g", 10),
        CsError::TryAgain,
        "the other one is still to be removed"
    );
    assert!(bus.is_disconnected(hidden));
    bus.settle();
    assert_eq!(bus.join(root, "g", 10), CsError::Ok);
    bus.settle();
    assert_eq!(bus.members(root, "g"), [(1, 10)]);
    let hidden = program(&mut bus, 0, 1000);
    assert_eq!(bus.join(hidden, "g", 10), CsError::Exist);
}

#[test]
fn a_process_gets_its_id_although_a_child_of_its_predecessor_holds_a_connection() {
    let mut bus = Bus::ring_of(&[1]);
    let old = program(&mut bus, 10, 1000);
    assert_eq!(bus.join(old, "g", 10), CsError::Ok);
    let same_user = program(&mut bus, 10, 1000);
    assert_eq!(
        bus.join(same_user, "g", 10),
        CsError::Exist,
        "a second connection of one process"
    );
    let new = program(&mut bus, 10, 1001);
    assert_eq!(bus.join(new, "g", 10), CsError::TryAgain);
    bus.settle();
    assert_eq!(bus.join(new, "g", 10), CsError::Ok);
}
