//! The format, and what one exchange decides. `tests/model` checks the rule for all orders of
//! events.

use super::*;
use crate::{BootId, Instant, Member};

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

fn side(nodes: &[u32]) -> Side {
    nodes.iter().filter_map(|node| NodeId::new(*node)).collect()
}

fn member(node: u32) -> Member {
    Member {
        node: NodeId::new(node).expect("not zero"),
        boot: BootId(7),
    }
}

/// Fetches a cookie, and then claims the side.
fn ask(claimant: &mut Claimant, grants: &mut Grants, ms: u64, nodes: &[u32]) -> Ruling {
    let mut exchange = || {
        let answer = grants
            .decide(at(ms), &claimant.claim(at(ms), &side(nodes)))
            .expect("the latest claim");
        assert!(claimant.handle_answer(at(ms), &answer));
        answer.ruling
    };
    Some(exchange())
        .filter(|ruling| *ruling != Ruling::Stale)
        .unwrap_or_else(exchange)
}

#[test]
fn a_claim_has_the_documented_bytes_and_any_change_is_refused() {
    let key = ArbiterSecret([7; 32]).key("shop");
    let cookie = Cookie {
        instance: 5,
        issued_at: Instant::from_nanos(6),
    };
    let claim = Claim {
        from: member(2),
        sent_at: Instant::from_nanos(4),
        cookie,
        side: side(&[2, 3]),
        is_renewal: true,
    };
    let datagram = claim.seal(&key);
    let numbers = [7_u64, 4, 5, 6].map(u64::to_be_bytes).concat();
    let expected = [
        &[1][..],
        &key.id().0.to_be_bytes(),
        &[2, 0, 0, 0, 2],
        &numbers,
        &[0, 0, 0, 2, 0, 0, 0, 3],
    ]
    .concat();
    assert_eq!((&datagram[..54], datagram.len()), (&expected[..], 70));
    assert_eq!(Claim::open(&key, &datagram), Some(claim));
    assert_eq!(Answer::open(&key, &datagram), None, "a reflected claim");
    assert_eq!(
        Claim::open(&ArbiterSecret([7; 32]).key("copy"), &datagram),
        None
    );
    for index in 0..datagram.len() {
        let mut changed = datagram.clone();
        changed[index] ^= 1;
        assert_eq!(
            (
                Claim::open(&key, &changed),
                Claim::open(&key, &datagram[..index])
            ),
            (None, None)
        );
    }
    let answer = Answer {
        to: member(2),
        sent_at: at(4),
        cookie,
        ruling: Ruling::Taken,
    };
    assert_eq!(
        (
            answer.seal(&key).len(),
            Answer::open(&key, &answer.seal(&key))
        ),
        (62, Some(answer))
    );
}

#[test]
fn the_whole_cluster_is_in_nobodys_way_and_one_half_excludes_the_other() {
    let (mut grants, [mut one, mut two]) =
        (Grants::new(1, at(0)), [1, 2].map(member).map(Claimant::new));
    assert_eq!(ask(&mut one, &mut grants, 4_999, &[1, 2]), Ruling::Starting);
    assert_eq!(ask(&mut one, &mut grants, 5_000, &[1, 2]), Ruling::Granted);
    assert_eq!(ask(&mut two, &mut grants, 5_000, &[2]), Ruling::Granted);
    assert_eq!(ask(&mut one, &mut grants, 9_999, &[1]), Ruling::Taken);
    assert!(two.holds(at(9_800)) && !two.holds(at(9_900)));
    assert_eq!(ask(&mut one, &mut grants, 10_000, &[1]), Ruling::Granted);
    assert_eq!(ask(&mut one, &mut grants, 10_001, &[1, 2]), Ruling::Granted);
    assert_eq!(
        ask(&mut two, &mut grants, 10_002, &[2]),
        Ruling::Granted,
        "the merge has ended the grant for 1"
    );
}

#[test]
fn a_holder_keeps_its_grant_across_a_restart_of_the_arbiter() {
    let (mut grants, [mut one, mut two]) =
        (Grants::new(1, at(0)), [1, 2].map(member).map(Claimant::new));
    assert_eq!(ask(&mut one, &mut grants, 5_000, &[1]), Ruling::Granted);
    grants = Grants::new(2, at(6_000));
    assert_eq!(ask(&mut two, &mut grants, 6_000, &[2]), Ruling::Starting);
    assert_eq!(ask(&mut one, &mut grants, 9_000, &[1]), Ruling::Renewed);
    assert!(one.holds(at(13_000)));
    assert_eq!(ask(&mut two, &mut grants, 13_000, &[2]), Ruling::Taken);
}

#[test]
fn a_recorded_claim_does_not_extend_its_grant() {
    let (mut grants, [mut one, mut two]) =
        (Grants::new(1, at(0)), [1, 2].map(member).map(Claimant::new));
    ask(&mut one, &mut grants, 5_000, &[1]);
    let recorded = one.claim(at(5_000), &side(&[1]));
    for ms in (5_000..10_000).step_by(500) {
        grants.decide(at(ms), &recorded);
    }
    assert_eq!(ask(&mut two, &mut grants, 10_000, &[2]), Ruling::Granted);
}

#[test]
fn an_arbiter_that_was_restored_from_a_snapshot_waits_when_it_learns_of_that() {
    let (mut grants, [mut one, mut two]) =
        (Grants::new(1, at(0)), [1, 2].map(member).map(Claimant::new));
    let mut snapshot = grants.clone();
    ask(&mut one, &mut grants, 60_000, &[1]);
    ask(&mut two, &mut grants, 60_000, &[2]);
    assert_eq!(ask(&mut two, &mut snapshot, 10_000, &[2]), Ruling::Starting);
}

#[test]
fn the_number_of_claimants_is_bounded() {
    let mut grants = Grants::new(1, at(0));
    let granted = |node: &u32| {
        ask(&mut Claimant::new(member(*node)), &mut grants, 5_000, &[1]) == Ruling::Granted
    };
    assert_eq!((1..1_000).filter(granted).count(), 256);
}
