//! The membership of the ring, and how soon it changes.

use std::{cell::RefCell, rc::Rc};

use bytes::{Bytes, BytesMut};
use protocol::{
    links::Quality,
    ring::{Guarantee, PeerChange},
    wire::Frame,
};
use sim::{
    rings::{Case, Fate, Rings},
    seed,
    world::{Options, Timing, World},
};

use super::ms;

/// The links detect the loss of a member before the token timeout. The ring must not wait for that
/// member's consent.
pub(crate) fn a_member_known_to_be_down_is_not_waited_for() {
    let mut rings =
        Rings::formed(&Case::of(3).tweak(|_, settings| settings.token_timeout = ms(1500)));
    rings.crash(3);
    let took = rings
        .run_while(ms(6000), |rings| rings.monitor.members(1) != [1, 2])
        .expect("1 and 2 go on");
    assert!(took < ms(1800), "it took {took:?}");
    rings.finish();
}

/// A member that announces its leave must be replaced without a timeout.
pub(crate) fn a_member_that_leaves_is_replaced_at_once() {
    let mut world = World::new(seed!(), ["a", "b", "c"]);
    world.run_until_operational();
    world.run_for(ms(1000));
    world.leave("c");
    world.run_for(ms(40));
    let took = world.run_until_operational();
    assert!(took < ms(150), "it took {took:?}");
    world.finish();
}

/// Recorded joins and merge-detects of a ring's members, from before its installation, are
/// replayed.
pub(crate) fn what_members_said_before_the_installation_is_old() {
    let mut rings = Rings::new(&Case::of(3));
    let recorded: Rc<RefCell<Vec<(u32, u32, Bytes)>>> = Rc::default();
    let notes = Rc::clone(&recorded);
    let record = move |passing: &sim::rings::Passing<'_>| {
        let mut bytes = BytesMut::new();
        match passing.frame {
            Frame::Join(join) => join.encode(&mut bytes),
            Frame::MergeDetect(notice) => notice.encode(&mut bytes),
            _ => return Fate::Pass,
        }
        notes
            .borrow_mut()
            .push((passing.from, passing.to, bytes.freeze()));
        Fate::Pass
    };
    // Two rings that merge send merge-detects to each other.
    rings.fault(|passing| {
        if (passing.from == 3) != (passing.to == 3) {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    rings.run_for(ms(5000));
    rings.fault(record);
    rings
        .run_while(ms(5000), |rings| {
            (1..=3).any(|node| rings.monitor.members(node) != [1, 2, 3])
        })
        .expect("they merge");
    rings.end_fault();
    rings.run_for(ms(2000));
    let before = rings.monitor.rings_most();
    let said = recorded.borrow().clone();
    assert!(said.len() > 3, "joins and merge-detects were recorded");
    for (from, to, frame) in said {
        rings.inject(rings.member(from), to, &frame);
        rings.run_for(ms(20));
    }
    rings.run_for(ms(3000));
    assert_eq!(
        rings.monitor.rings_most(),
        before,
        "an old frame changed the ring"
    );
    rings.finish();
}

/// One member's token timeout is shorter than the others'. When it gathers, they must follow at
/// once.
pub(crate) fn a_member_that_gathers_is_followed() {
    let impatient = |node: u32, settings: &mut protocol::ring::RingSettings| {
        settings.token_timeout = ms(if node == 1 { 300 } else { 5000 });
    };
    let mut rings = Rings::formed(&Case::of(3).tweak(impatient));
    let lost = rings.now() + ms(350);
    rings.fault(move |passing| {
        if passing.is_token() && passing.now < lost {
            Fate::Lose
        } else {
            Fate::Pass
        }
    });
    rings.send(2, 100, Guarantee::Agreed);
    rings.send(3, 100, Guarantee::Safe);
    let took = rings.run_until_delivered(ms(9000));
    assert!(took < ms(1000), "it took {took:?}");
    rings.finish();
}

/// Nodes gather, and only the lowest one has not received the joins of the others. Then a commit
/// token of an earlier ring with the same members arrives. That ring must not be formed a second
/// time.
pub(crate) fn a_commit_token_of_an_earlier_ring_forms_none() {
    let mut rings = Rings::new(&Case::of(3));
    let recorded: Rc<RefCell<Option<Bytes>>> = Rc::default();
    let note = Rc::clone(&recorded);
    rings.fault(move |passing| {
        if let Frame::CommitToken(token) = passing.frame
            && (passing.from, passing.to) == (3, 1)
        {
            let mut bytes = BytesMut::new();
            token.encode(&mut bytes);
            note.borrow_mut().get_or_insert(bytes.freeze());
        }
        Fate::Pass
    });
    rings.run_for(ms(1000));
    assert_eq!(rings.monitor.members(1), [1, 2, 3]);
    let old = recorded.borrow().clone().expect("a ring was formed");
    rings.fault(|passing| match passing.frame {
        Frame::Token(_) => Fate::Lose,
        Frame::Join(_) if passing.to == 1 => Fate::Lose,
        _ => Fate::Pass,
    });
    rings.run_for(ms(1500));
    rings.inject(rings.member(3), 1, &old);
    rings.fault(|passing| match passing.frame {
        Frame::Join(_) if passing.to == 1 => Fate::Lose,
        _ => Fate::Pass,
    });
    rings.run_for(ms(100));
    rings.end_fault();
    for node in 1..=3 {
        rings.send(node, 100, Guarantee::Agreed);
    }
    rings.finish();
}

/// A node with a shorter token timeout than the others is paused for less than that timeout. The
/// token arrived meanwhile, but the timeout is over when the node continues. It must read the
/// pending datagrams, with the token, before it checks timers.
pub(crate) fn what_came_during_a_pause_is_read_before_the_clock() {
    let options = Options {
        timing: Timing::for_token(ms(2000)),
        ..Options::default()
    };
    let mut world = World::with_options(seed!(), ["a", "b", "c"], options);
    world.start(0);
    let identities: Vec<_> = world.nodes().iter().map(|node| &node.identity).collect();
    let mut settings = sim::world::settings(&world.options, &identities, 1);
    // It does not know how long the token is held at other nodes.
    (settings.ring.token_timeout, settings.ring.token_hold) = (ms(400), ms(10));
    settings.links.peer_timeout = ms(400);
    world.start_with(1, |boot, now| services::Executive::new(settings, boot, now));
    world.start(2);
    world.run_until_operational();
    // From now on, the token is held here.
    world.sends("a", 1, 100, Guarantee::Agreed);
    world.run_for(ms(1000));
    let before = world.rings();
    // The token of an idle ring arrives about five times a second. Each pause starts at another
    // moment between two visits.
    for _ in 0..10 {
        world.pause("b", ms(320));
        world.run_for(ms(1037));
    }
    assert_eq!(world.rings(), before, "a pause changed the ring");
    world.finish();
}

/// Nodes 1 and 2 give up their ring for the one that node 3 has announced. Before node 3 hears of that,
/// its link to node 2 becomes doubtful.
pub(crate) fn a_late_doubt_costs_a_merge_no_further_ring() {
    let mut rings = Rings::new(&Case::of(3));
    rings.fault(|passing| match (passing.from == 3) != (passing.to == 3) {
        true => Fate::Lose,
        false => Fate::Pass,
    });
    let are_apart =
        |rings: &Rings| rings.monitor.members(1) == [1, 2] && rings.monitor.members(3) == [3];
    rings
        .run_while(ms(10_000), |rings| !are_apart(rings))
        .expect("two rings form");
    rings.run_for(ms(300));
    let before = rings.monitor.rings(1);
    // Node 3 never sees that all agree, so it is not the first to gather.
    rings.fault(|passing| match passing.frame {
        Frame::MergeDetect(notice)
            if passing.to == 3 && notice.reach.marked(notice.chosen).count() == 3 =>
        {
            Fate::Lose
        }
        _ => Fate::Pass,
    });
    let is_operational = |rings: &Rings, node| rings.ring(node).is_operational();
    rings
        .run_while(ms(2_000), |rings| {
            is_operational(rings, 1) && is_operational(rings, 2)
        })
        .expect("a merge begins");
    assert!(is_operational(&rings, 3));
    let second = rings.member(2).node;
    rings.with(3, |ring, now| {
        ring.handle_quality(now, second, Quality::Doubtful);
    });
    rings.finish();
    assert_eq!(rings.monitor.rings(1) - before, 1, "changes");
}

/// The link between nodes 3 and 4 breaks, which node 4 notices late. Node 3 cannot hear that node 4 has
/// formed a ring of its own, and refuses node 1's rings for a while. After each refusal, node 1 gathers
/// again, with other doubts.
pub(crate) fn doubts_do_not_prolong_the_wait_for_a_missing_link() {
    let time_to_next_ring = |qualities: [Quality; 2]| {
        let mut rings = Rings::formed(&Case::of(4));
        let (began, second) = (rings.now(), rings.member(2).node);
        rings.fault(|passing| match (passing.from, passing.to) {
            (3, 4) | (4, 3) => Fate::Lose,
            _ => Fate::Pass,
        });
        rings.links_report(3, 4, PeerChange::Down);
        rings.run_for(ms(250));
        rings.links_report(4, 3, PeerChange::Down);
        let is_old = |rings: &Rings| rings.monitor.members(1).len() == 4;
        for quality in qualities.into_iter().cycle().take(100) {
            rings.with(1, |ring, now| ring.handle_quality(now, second, quality));
            if rings.run_while(ms(70), is_old).is_some() {
                break;
            }
        }
        assert_eq!(rings.monitor.members(1), [1, 2, 3]);
        rings.now().since(began)
    };
    let plain = time_to_next_ring([Quality::Good; 2]);
    let doubted = time_to_next_ring([Quality::Doubtful, Quality::Good]);
    assert!(doubted < plain + ms(100), "{doubted:?}, not {plain:?}");
}
