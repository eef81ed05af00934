//! One lease, with the ring and the verdicts given by hand.

use super::*;

const TOKEN: Duration = Duration::from_millis(1_000);

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

fn up(previous: u64, last: u64) -> RingWatch {
    RingWatch {
        operational: true,
        visits: Some(Visits {
            previous: at(previous),
            last: at(last),
        }),
    }
}

fn down(previous: u64, last: u64) -> RingWatch {
    RingWatch {
        operational: false,
        ..up(previous, last)
    }
}

fn begun() -> QuorumLease {
    let mut lease = QuorumLease::new(TOKEN * 2);
    lease.begin(at(0));
    lease
}

/// Quorum since 0, and a token that was here at 100 and 200.
fn quorate() -> QuorumLease {
    let mut lease = begun();
    assert_eq!(lease.watch(at(0), up(0, 0), None), None);
    assert_eq!(lease.grant(at(0), Renewer::Token), Some(LeaseEvent::Gained));
    assert_eq!(lease.watch(at(200), up(100, 200), None), None);
    lease
}

#[test]
fn a_lease_runs_out_although_the_ring_seems_to_be_up_and_comes_back_with_the_token() {
    // The node was paused for less than the token timeout, and the others continued without it.
    // Then its links were cut before it could learn of that, so its ring counts as installed until
    // the links time out.
    let mut lease = quorate();
    assert_eq!(lease.watch(at(1_100), up(200, 1_100), None), None);
    assert_eq!(lease.poll_timeout(), Some(at(2_200)));
    assert!(lease.is_valid(at(2_199)) && !lease.is_valid(at(2_200)));
    assert_eq!(
        lease.watch(at(2_200), up(200, 1_100), None),
        Some(LeaseEvent::Lost)
    );
    assert_eq!(lease.watch(at(2_300), up(200, 1_100), None), None, "once");
    let back = lease.watch(at(2_400), up(1_100, 2_390), None);
    assert_eq!(back, Some(LeaseEvent::Gained), "it was only slow");
    assert_eq!(lease.watch(at(2_500), up(2_390, 2_500), None), None);
}

#[test]
fn a_token_that_is_late_in_a_ring_that_stays_up_never_ends_the_lease() {
    let mut lease = quorate();
    for rotation in 1..20 {
        let last = 200 + rotation * 999;
        assert_eq!(lease.watch(at(last), up(last - 999, last), None), None);
        assert!(lease.is_valid(at(last + 998)));
    }
}

#[test]
fn the_lease_stays_while_a_quorum_device_may_still_vote() {
    let mut lease = quorate();
    lease.set_length(TOKEN * 15);
    for round in 0..2 {
        // A second ring that breaks without a verdict changes nothing.
        assert_eq!(lease.watch(at(300 + round), down(100, 200), None), None);
        lease.begin(at(300 + round));
        assert_eq!(lease.leave_open(at(1_200 + round)), None);
    }
    assert_eq!(lease.poll_timeout(), Some(at(15_100)));
    assert!(lease.is_valid(at(15_099)));
    let mut other = lease.clone();
    assert_eq!(other.deny(), LeaseEvent::Lost);
    assert_eq!(lease.handle_timeout(at(15_100)), Some(LeaseEvent::Lost));
}

#[test]
fn the_end_of_a_ring_lets_the_lease_expire() {
    let mut lease = quorate();
    assert_eq!(lease.watch(at(300), down(100, 200), None), None);
    assert!(lease.is_valid(at(2_099)));
    assert_eq!(lease.poll_timeout(), Some(at(2_100)));
    assert_eq!(lease.handle_timeout(at(2_100)), Some(LeaseEvent::Lost));
    assert_eq!(lease.poll_timeout(), None);
}

#[test]
fn a_majority_that_stays_together_keeps_its_lease_until_the_new_view_is_announced() {
    let mut lease = quorate();
    assert_eq!(lease.watch(at(300), down(100, 200), None), None);
    assert_eq!(
        lease.remaining(at(300), lease.length(), None),
        Duration::from_micros(1_931_250),
        "a lease and a 64th, from the last visit on"
    );
    lease.begin(at(400));
    assert_eq!(lease.watch(at(400), up(400, 400), None), None);
    assert_eq!(lease.prolong(at(400), Renewer::Token), None);
    for now in (500..2_200).step_by(100) {
        assert_eq!(lease.watch(at(now), up(now - 100, now), None), None);
        assert!(
            lease.is_valid(at(now)),
            "the lease for the old view is renewed by the new ring"
        );
    }
    assert_eq!(
        lease.grant(at(2_232), Renewer::Token),
        Some(LeaseEvent::Kept),
        "for the new view"
    );
    assert!(lease.is_valid(at(2_232)));
}

#[test]
fn a_lease_for_the_old_view_ends_with_that_of_the_new_ring() {
    // The members of the ring without this node wait only until this time.
    let mut lease = quorate();
    lease.watch(at(300), down(100, 200), None);
    lease.begin(at(400));
    lease.watch(at(400), up(400, 400), None);
    lease.prolong(at(400), Renewer::Token);
    assert_eq!(lease.watch(at(600), up(500, 600), None), None);
    assert_eq!(lease.watch(at(700), down(500, 600), None), None);
    assert_eq!(lease.handle_timeout(at(2_499)), None);
    assert_eq!(lease.handle_timeout(at(2_500)), Some(LeaseEvent::Lost));
}

#[test]
fn a_node_without_a_lease_gets_none_before_the_new_view_is_announced() {
    let mut lease = begun();
    assert_eq!(lease.watch(at(400), up(400, 400), None), None);
    assert_eq!(lease.prolong(at(400), Renewer::Token), None);
    assert_eq!(lease.watch(at(1_000), up(900, 1_000), None), None);
    assert!(!lease.is_valid(at(1_000)));
    assert_eq!(
        lease.grant(at(2_000), Renewer::Token),
        Some(LeaseEvent::Gained)
    );
}

#[test]
fn a_pause_that_outlived_the_lease_is_noticed_by_the_first_answer() {
    let mut lease = quorate();
    // The node was paused for a minute, and its ring has not detected that yet.
    assert!(!lease.is_valid(at(60_000)));
    assert_eq!(
        lease.watch(at(60_000), down(100, 200), None),
        Some(LeaseEvent::Lost)
    );
}

#[test]
fn answers_to_a_roll_call_renew_the_lease_until_the_next_ring_begins() {
    let mut lease = quorate();
    assert_eq!(lease.watch(at(1_000), up(100, 200), Some(at(900))), None);
    assert_eq!(lease.poll_timeout(), Some(at(2_900)));
    assert_eq!(
        lease.watch(at(2_000), down(100, 200), Some(at(1_900))),
        None
    );
    assert_eq!(lease.poll_timeout(), Some(at(3_900)));
    assert_eq!(
        lease.remaining(at(2_000), TOKEN, Some(at(2_000))),
        with_margin(TOKEN),
        "this node has answered, too"
    );
    lease.begin(at(2_100));
    lease.watch(at(2_100), up(2_050, 2_100), None);
    assert_eq!(
        lease.watch(at(3_000), down(2_050, 2_100), Some(at(2_900))),
        None
    );
    assert_eq!(
        lease.poll_timeout(),
        Some(at(3_900)),
        "that ring had no verdict"
    );
}

#[test]
fn a_ring_of_one_needs_no_token() {
    let mut lease = begun();
    let alone = RingWatch {
        operational: true,
        visits: None,
    };
    assert_eq!(lease.watch(at(0), alone, None), None);
    assert_eq!(lease.grant(at(0), Renewer::Token), Some(LeaseEvent::Gained));
    assert!(
        !lease.is_valid(at(1)),
        "only the ring can extend a new lease"
    );
    assert_eq!(lease.watch(at(0), alone, None), None);
    assert!(lease.is_valid(at(1_000_000)));
}

#[test]
fn a_verdict_that_stays_open_lets_the_lease_expire() {
    let mut lease = quorate();
    assert_eq!(lease.watch(at(300), down(100, 200), None), None);
    lease.begin(at(400));
    assert_eq!(lease.watch(at(400), up(400, 400), None), None);
    assert_eq!(lease.leave_open(at(400)), None);
    assert_eq!(lease.handle_timeout(at(2_100)), Some(LeaseEvent::Lost));
    assert_eq!(
        lease.grant(at(2_300), Renewer::Token),
        Some(LeaseEvent::Gained)
    );
}

#[test]
fn quorum_that_is_delivered_after_the_end_of_its_configuration_is_void() {
    // Found by the randomised simulation, seed 401201. A node that had been isolated got the last
    // messages of its old ring from another member. One of them was the vote that made the old ring
    // quorate. The node counted as quorate in the new ring until its sync.
    let mut lease = begun();
    assert_eq!(lease.watch(at(200), up(100, 200), None), None);
    assert_eq!(lease.watch(at(300), down(100, 200), None), None);
    assert_eq!(
        lease.grant(at(400), Renewer::Token),
        None,
        "as if the old ring were still there"
    );
    lease.interrupt(at(400));
    lease.begin(at(400));
    assert_eq!(lease.watch(at(400), up(400, 400), None), None);
    assert!(!lease.is_valid(at(400)), "the new one has not been judged");
    assert_eq!(
        lease.grant(at(450), Renewer::Token),
        Some(LeaseEvent::Gained)
    );
    assert!(lease.is_valid(at(450)));
}

#[test]
fn a_ring_that_came_and_went_between_two_looks_was_there() {
    let mut lease = quorate();
    assert_eq!(lease.watch(at(300), down(100, 200), None), None);
    lease.begin(at(900));
    lease.interrupt(at(900));
    assert_eq!(
        lease.remaining(at(900), TOKEN, None),
        with_margin(TOKEN),
        "its members may hold leases from here on"
    );
    lease.begin(at(900));
    assert_eq!(lease.watch(at(1_000), down(950, 980), None), None);
    assert_eq!(lease.remaining(at(980), TOKEN, None), with_margin(TOKEN));
}

#[test]
fn a_ring_whose_end_was_not_watched_extends_the_lease_only_as_far_as_is_proven() {
    let mut lease = quorate();
    lease.interrupt(at(1_500));
    assert_eq!(lease.poll_timeout(), Some(at(2_100)), "by the token");

    // The node was paused with the verdict in its socket.
    let mut lease = begun();
    lease.grant(at(1_500), Renewer::Token);
    lease.interrupt(at(1_500));
    assert_eq!(lease.poll_timeout(), Some(at(2_000)), "by the sync");

    let mut lease = begun();
    lease.grant(at(0), Renewer::Token);
    let alone = RingWatch {
        operational: true,
        visits: None,
    };
    lease.watch(at(0), alone, None);
    lease.interrupt(at(1_500));
    assert_eq!(lease.poll_timeout(), Some(at(3_500)), "by being alone");
}

#[test]
fn a_margin_that_was_added_is_taken_away_again() {
    for ms in [1, 999, 2_000, 2_250, 8_000, 71_999] {
        let lease = Duration::from_millis(ms);
        let again = without_margin(with_margin(lease));
        assert!(
            again <= lease && lease - again <= Duration::from_millis(1),
            "{lease:?} {again:?}"
        );
    }
}

#[test]
fn losing_quorum_is_told_at_once() {
    let mut lease = quorate();
    assert_eq!(lease.watch(at(300), down(100, 200), None), None);
    assert_eq!(lease.deny(), LeaseEvent::Lost);
    assert_eq!(lease.poll_timeout(), None);
}

#[test]
fn a_verdict_for_a_ring_that_has_ended_does_not_prolong_the_lease() {
    let mut lease = quorate();
    assert_eq!(lease.watch(at(300), down(100, 200), None), None);
    assert_eq!(lease.prolong(at(400), Renewer::Token), None);
    assert!(lease.is_valid(at(2_099)));
    assert_eq!(lease.handle_timeout(at(2_100)), Some(LeaseEvent::Lost));
}

#[test]
fn a_node_alone_does_not_keep_quorum_for_as_long_as_its_device_is_silent() {
    let mut lease = begun();
    let alone = RingWatch {
        operational: true,
        visits: None,
    };
    assert_eq!(lease.grant(at(0), Renewer::Token), Some(LeaseEvent::Gained));
    assert_eq!(lease.watch(at(0), alone, None), None);
    assert_eq!(lease.poll_timeout(), None);
    assert_eq!(lease.leave_open(at(5_000)), None);
    assert_eq!(lease.handle_timeout(at(7_000)), Some(LeaseEvent::Lost));
}
