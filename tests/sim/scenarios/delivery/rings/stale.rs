//! Outdated frames: from older rings, from failed attempts to form a ring, and joins from before
//! the installation.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use protocol::{ring::Guarantee, wire::Frame};
use sim::{
    effort::sample,
    network::Quality,
    rings::{Case, Fate, Passing, Rings, matrix_from},
};

use super::{each_sends, ms};

/// All nodes except the last.
fn survivors(case: &Case) -> Vec<u32> {
    (1..case.nodes).collect()
}

/// The last node crashes while all nodes send. Each frame that `late` selects arrives at once, and
/// again after 3 and 6 seconds. The copies must not change the survivors' ring.
fn late_frames(case: &Case, late: fn(&Passing<'_>) -> bool) {
    let mut rings = Rings::formed(case);
    let repeated = Rc::new(RefCell::new(0));
    let count = Rc::clone(&repeated);
    rings.fault(move |passing| {
        if late(passing) {
            *count.borrow_mut() += 1;
            Fate::Repeat(vec![ms(3000), ms(6000)])
        } else {
            Fate::Pass
        }
    });
    each_sends(&mut rings, 30, Guarantee::Agreed);
    rings.run_for(ms(2));
    rings.crash(case.nodes);
    let rest = survivors(case);
    let formed = rings.run_while(ms(10_000), |rings| {
        rest.iter().any(|&node| rings.monitor.members(node) != rest)
    });
    assert!(formed.is_some(), "{case:?}: the survivors form no ring");
    each_sends(&mut rings, 10, Guarantee::Safe);
    rings.run_until_delivered(ms(10_000));
    let before = rings.monitor.rings_most();
    rings.fault(|_| Fate::Pass);
    rings.run_for(ms(10_000));
    each_sends(&mut rings, 10, Guarantee::Agreed);
    if case.tolerates_loss() {
        assert_eq!(rings.monitor.rings_most(), before, "{case:?}");
        assert!(*repeated.borrow() > 0, "{case:?}: nothing came late");
    }
    rings.finish();
}

#[test]
fn late_data_of_an_older_ring_changes_nothing() {
    matrix_from(3, |case| late_frames(&case, |passing| passing.is_data()));
}

#[test]
fn late_joins_from_before_the_installation_change_nothing() {
    matrix_from(3, |case| {
        late_frames(&case, |passing| matches!(passing.frame, Frame::Join(_)));
    });
}

#[test]
fn late_commit_tokens_change_nothing() {
    matrix_from(3, |case| {
        late_frames(&case, |passing| {
            matches!(passing.frame, Frame::CommitToken(_))
        });
    });
}

#[test]
fn everything_of_an_older_ring_may_come_late() {
    matrix_from(3, |case| late_frames(&case, |_| true));
}

/// Attempts to form a ring fail, because each attempt's commit token is lost on some hop. Commit
/// tokens are also duplicated and reordered.
#[test]
fn commit_tokens_of_failed_attempts_come_again_and_again() {
    matrix_from(3, |case| {
        for lost_from in 1..case.nodes.min(5) {
            let mut rings = Rings::formed(&case);
            let mut rng = rings.rng().fork();
            let start = rings.now();
            rings.fault(move |passing| {
                if !matches!(passing.frame, Frame::CommitToken(_)) {
                    return Fate::Pass;
                }
                // For four seconds, most commit tokens of this node are lost. The others are
                // duplicated with delays.
                if passing.from == lost_from
                    && passing.now.since(start) < ms(4000)
                    && rng.chance(900)
                {
                    return Fate::Lose;
                }
                Fate::Repeat(
                    (0..rng.below(4))
                        .map(|_| rng.duration(Duration::ZERO..ms(2000)))
                        .collect(),
                )
            });
            each_sends(&mut rings, 10, Guarantee::Safe);
            rings.run_for(ms(2));
            rings.crash(case.nodes);
            rings.run_for(ms(8000));
            rings.finish();
        }
    });
}

#[test]
fn joins_lost_at_a_third_delay_a_common_start_but_do_not_prevent_it() {
    for seed in sample(1..=3) {
        let case = Case::of(30).seed(seed);
        let mut rings = Rings::new(&case);
        let mut rng = rings.rng().fork();
        rings.fault(move |passing| {
            // A join must fit into one datagram, whichever members it names.
            assert!(passing.len <= 1472, "{} bytes", passing.len);
            let join = matches!(passing.frame, Frame::Join(_));
            if join && rng.chance(300) {
                Fate::Lose
            } else {
                Fate::Pass
            }
        });
        let all: Vec<u32> = (1..=30).collect();
        let took = rings.run_while(ms(20_000), |rings| {
            all.iter().any(|&node| rings.monitor.members(node) != all)
        });
        assert!(took.is_some(), "{case:?}");
        rings.finish();
    }
}

#[test]
fn the_only_holder_of_a_message_dies_while_the_ring_recovers() {
    // Only the second-to-last node receives what the last node sends. Then the last node crashes,
    // and during the recovery the second-to-last one crashes, too.
    matrix_from(4, |case| {
        for frames in sample(0..12) {
            let mut rings = Rings::formed(&case);
            let (sender, holder) = (case.nodes, case.nodes - 1);
            let committed = Rc::new(Cell::new(false));
            let commits = Rc::clone(&committed);
            rings.fault(move |passing| match passing.frame {
                Frame::Regular(regular)
                    if regular.head.sender.get() == sender && passing.to != holder =>
                {
                    Fate::Lose
                }
                Frame::CommitToken(_) if passing.from == holder => {
                    commits.set(true);
                    Fate::Pass
                }
                _ => Fate::Pass,
            });
            for _ in 0..5 {
                rings.send(sender, 100, Guarantee::Agreed);
            }
            each_sends(&mut rings, 3, Guarantee::Safe);
            rings.run_for(ms(1));
            rings.crash(sender);
            let recovers = rings.run_while(ms(5000), |_| !committed.get());
            assert!(recovers.is_some() || !case.tolerates_loss(), "{case:?}");
            rings.crash_after_frames(holder, frames);
            rings.run_for(ms(5000));
            each_sends(&mut rings, 3, Guarantee::Agreed);
            rings.finish();
        }
    });
}

#[test]
fn whatever_is_on_its_way_may_come_up_to_three_seconds_late_over_many_changes() {
    matrix_from(3, |case| {
        let mut rings = Rings::formed(&case);
        let mut rng = rings.rng().fork();
        rings.fault(move |_| {
            if rng.chance(100) {
                Fate::Late(rng.duration(ms(1)..ms(3000)))
            } else {
                Fate::Pass
            }
        });
        let quality = Quality {
            duplicate: 50,
            ..rings.network().base()
        };
        rings.network().set_base(quality);
        for round in 0..4 {
            each_sends(&mut rings, 5, Guarantee::Agreed);
            rings.run_for(ms(300));
            let node = 1 + round % case.nodes;
            rings.crash(node);
            rings.run_for(ms(3000));
            rings.start(node);
            rings.run_for(ms(1000));
        }
        rings.finish();
    });
}
