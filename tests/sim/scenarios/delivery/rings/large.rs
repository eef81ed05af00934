//! Messages of many frames, and members that crash while they send.

use protocol::ring::Guarantee;
use sim::{
    effort::sample,
    rings::{Rings, cases, matrix_from},
};

use super::{each_sends, ms};

#[test]
fn small_messages_wait_for_no_more_than_a_window_of_a_large_one() {
    for like in cases([2, 3, 5, 8, 17]) {
        let (nodes, case) = (like.nodes, like);
        let mut rings = Rings::formed(&case);
        rings.send(1, 1 << 20, Guarantee::Agreed);
        rings.send(1, 1 << 20, Guarantee::Agreed);
        let mut small = Vec::new();
        for _ in 0..20 {
            rings.run_for(ms(1));
            let before = rings.monitor.visits.last().map_or(0, |visit| visit.seq);
            small
                .extend((2..=nodes).map(|node| (before, rings.send(node, 100, Guarantee::Agreed))));
        }
        rings.run_until_delivered(ms(20_000));
        for (before, id) in small {
            let (_, place) = rings
                .monitor
                .sent_message(id)
                .and_then(|sent| sent.sequenced)
                .expect("it was sent");
            let waited = place.0 - before;
            assert!(
                waited <= 50 + u64::from(nodes),
                "{case:?}: {waited} frames came before a small message"
            );
        }
        rings.finish();
    }
}

#[test]
fn a_small_message_waits_for_a_frame_of_each_other_program_on_its_node() {
    for case in cases([2, 3, 5, 8, 17]) {
        let mut rings = Rings::formed(&case);
        for program in [1, 2, 1] {
            rings.send_by(program, 1, 1 << 20, Guarantee::Agreed);
        }
        let mut small = Vec::new();
        for _ in 0..20 {
            rings.run_for(ms(1));
            let before = rings.monitor.counts.data;
            small.push((before, rings.send_by(3, 1, 100, Guarantee::Agreed)));
        }
        rings.run_until_delivered(ms(20_000));
        for (before, id) in small {
            let (_, place) = rings
                .monitor
                .sent_message(id)
                .and_then(|sent| sent.sequenced)
                .expect("it was sent");
            let waited = place.0 - before - 1;
            assert!(
                waited <= 2,
                "{case:?}: {waited} frames came before a small message"
            );
        }
        rings.finish();
    }
}

#[test]
fn a_change_in_the_middle_of_a_large_message_delivers_it_whole_and_once() {
    matrix_from(3, |case| {
        let mut rings = Rings::formed(&case);
        rings.send(1, 200_000, Guarantee::Agreed);
        rings.send(2, 200_000, Guarantee::Safe);
        each_sends(&mut rings, 3, Guarantee::Agreed);
        let frames = usize::try_from(case.seed * 13).expect("small");
        rings.crash_after_frames(case.nodes, frames);
        rings.run_for(ms(5000));
        rings.finish();
        for node in [1, 2] {
            assert!(
                (1..=2).all(|id| rings.monitor.delivered_at(node, id).is_some()),
                "{case:?}"
            );
        }
    });
}

#[test]
fn a_member_that_joins_in_the_middle_of_a_large_message_gets_all_of_it_or_nothing() {
    matrix_from(3, |case| {
        let mut rings = Rings::formed(&case);
        rings.crash(case.nodes);
        rings.run_for(ms(5000));
        let ids = [1, 2].map(|node| rings.send(node, 300_000, Guarantee::Agreed));
        rings.run_for(ms(case.seed));
        rings.start(case.nodes);
        rings.finish();
        for id in ids {
            // All members of the configuration of the last fragment have the whole message: see
            // `Monitor::all_delivered`.
            assert!(
                (1..case.nodes).all(|node| rings.monitor.delivered_at(node, id).is_some()),
                "{case:?}"
            );
        }
    });
}

#[test]
fn half_a_large_message_of_a_crashed_sender_is_not_delivered() {
    matrix_from(2, |case| {
        let mut rings = Rings::formed(&case);
        each_sends(&mut rings, 3, Guarantee::Agreed);
        let id = rings.send(case.nodes, 400_000, Guarantee::Agreed);
        // The whole message has about 300 frames.
        rings.crash_after_frames(case.nodes, 120);
        rings.run_for(ms(5000));
        assert_eq!(
            rings.running().len() as u32,
            case.nodes - 1,
            "{case:?}: it died in the middle"
        );
        each_sends(&mut rings, 3, Guarantee::Safe);
        rings.finish();
        for node in rings.running() {
            assert_eq!(rings.monitor.delivered_at(node, id), None, "{case:?}");
        }
    });
}

#[test]
fn a_sender_that_dies_anywhere_in_a_visit_leaves_the_survivors_in_agreement() {
    // The sender crashes after each possible number of frames: before, between and after its
    // sequenced frames and its token.
    for like in cases([2, 3, 5, 8]) {
        let nodes = like.nodes;
        for frames in sample(0..40) {
            for loss in [0, 100] {
                let case = like.clone().loss(loss).seed(frames);
                let mut rings = Rings::formed(&case);
                for _ in 0..60 {
                    for node in rings.running() {
                        rings.send(
                            node,
                            1200,
                            if node % 2 == 0 {
                                Guarantee::Safe
                            } else {
                                Guarantee::Agreed
                            },
                        );
                    }
                }
                rings.crash_after_frames(2, usize::try_from(frames).expect("small"));
                rings.run_for(ms(5000));
                assert_eq!(rings.monitor.members(1).len() as u32, nodes - 1, "{case:?}");
                rings.finish();
            }
        }
    }
}

#[test]
fn three_senders_in_a_row_that_die_in_their_visits_leave_the_survivors_in_agreement() {
    for like in cases([5, 8]) {
        let nodes = like.nodes;
        for frames in sample(0..20) {
            for gap in [0, 7, 23] {
                let case = like.clone().loss(10).seed(frames + gap);
                let mut rings = Rings::formed(&case);
                for _ in 0..60 {
                    for node in rings.running() {
                        rings.send(
                            node,
                            1200,
                            if node % 2 == 0 {
                                Guarantee::Safe
                            } else {
                                Guarantee::Agreed
                            },
                        );
                    }
                }
                for (node, late) in [(2, 0), (3, 1), (4, 2)] {
                    rings.crash_after_frames(
                        node,
                        usize::try_from(frames + gap * late).expect("small"),
                    );
                }
                rings.run_for(ms(6000));
                assert_eq!(rings.monitor.members(1).len() as u32, nodes - 3, "{case:?}");
                rings.finish();
            }
        }
    }
}
