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
        request: RecordRequest {
            caught_up: Some(Epoch(8)),
            workers: side(&[3]),
        },
    };
    let datagram = claim.seal(&key);
    let numbers = [7_u64, 4, 5, 6, 8].map(u64::to_be_bytes).concat();
    let expected = [
        &[2][..],
        &key.id().0.to_be_bytes(),
        &[2, 0, 0, 0, 2],
        &numbers,
        &[1],
        &[2_u32, 3, 0, 0, 0, 0, 3].map(u32::to_be_bytes).concat(),
    ]
    .concat();
    assert_eq!((&datagram[..83], datagram.len()), (&expected[..], 99));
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
        record: RecordState {
            current: side(&[3]),
            epoch: Epoch(8),
            is_narrowed: false,
            cannot_store: true,
        },
    };
    assert_eq!(
        (
            answer.seal(&key).len(),
            Answer::open(&key, &answer.seal(&key))
        ),
        (75, Some(answer))
    );
}

#[test]
fn the_whole_cluster_is_in_nobodys_way_and_one_half_excludes_the_other() {
    let (mut grants, [mut one, mut two]) = (
        Grants::new(1, at(0), side(&[1, 2])),
        [1, 2].map(member).map(Claimant::new),
    );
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
    let (mut grants, [mut one, mut two]) = (
        Grants::new(1, at(0), side(&[1, 2])),
        [1, 2].map(member).map(Claimant::new),
    );
    assert_eq!(ask(&mut one, &mut grants, 5_000, &[1]), Ruling::Granted);
    grants = Grants::new(2, at(6_000), side(&[1, 2]));
    assert_eq!(ask(&mut two, &mut grants, 6_000, &[2]), Ruling::Starting);
    assert_eq!(ask(&mut one, &mut grants, 9_000, &[1]), Ruling::Renewed);
    assert!(one.holds(at(13_000)));
    assert_eq!(ask(&mut two, &mut grants, 13_000, &[2]), Ruling::Taken);
}

#[test]
fn a_recorded_claim_does_not_extend_its_grant() {
    let (mut grants, [mut one, mut two]) = (
        Grants::new(1, at(0), side(&[1, 2])),
        [1, 2].map(member).map(Claimant::new),
    );
    ask(&mut one, &mut grants, 5_000, &[1]);
    let recorded = one.claim(at(5_000), &side(&[1]));
    for ms in (5_000..10_000).step_by(500) {
        grants.decide(at(ms), &recorded);
    }
    assert_eq!(ask(&mut two, &mut grants, 10_000, &[2]), Ruling::Granted);
}

#[test]
fn an_arbiter_that_was_restored_from_a_snapshot_waits_when_it_learns_of_that() {
    let (mut grants, [mut one, mut two]) = (
        Grants::new(1, at(0), side(&[1, 2])),
        [1, 2].map(member).map(Claimant::new),
    );
    let mut snapshot = grants.clone();
    ask(&mut one, &mut grants, 60_000, &[1]);
    ask(&mut two, &mut grants, 60_000, &[2]);
    assert_eq!(ask(&mut two, &mut snapshot, 10_000, &[2]), Ruling::Starting);
}

#[test]
fn the_number_of_claimants_is_bounded() {
    let mut grants = Grants::new(1, at(0), side(&[1, 2]));
    let granted = |node: &u32| {
        ask(&mut Claimant::new(member(*node)), &mut grants, 5_000, &[1]) == Ruling::Granted
    };
    assert_eq!((1..1_000).filter(granted).count(), 256);
}

fn node(id: u32) -> NodeId {
    member(id).node
}

fn write(record: &mut Record, ms: u64, has_succeeded: bool) -> Side {
    assert!(record.write_due().is_some_and(|due| due <= at(ms)));
    let written = record.begin_write();
    record.end_write(at(ms), has_succeeded);
    written
}

#[test]
fn only_a_side_with_a_current_node_gets_the_vote() {
    let [mut one, mut two] = [1, 2].map(member).map(Claimant::new);
    let mut grants = Grants::new(1, at(0), side(&[1]));
    assert_eq!(ask(&mut two, &mut grants, 5_000, &[2]), Ruling::Outdated);
    assert_eq!(ask(&mut two, &mut grants, 5_001, &[1, 2]), Ruling::Granted);
    assert_eq!(ask(&mut one, &mut grants, 5_002, &[1]), Ruling::Granted);

    let mut lost = Grants::new(2, at(0), Side::new());
    assert_eq!(ask(&mut one, &mut lost, 5_003, &[1, 2]), Ruling::Outdated);
    assert_eq!(lost.record().write_due(), None, "a damaged file stays");
}

#[test]
fn an_answer_is_no_longer_than_its_claim() {
    let key = ArbiterSecret([7; 32]).key("shop");
    let mut grants = Grants::new(1, at(0), (1..100).map(node).collect());
    for nodes in [&[][..], &[50], &[7, 200, 98]] {
        let claim = Claimant::new(member(50)).claim(at(0), &side(nodes));
        let answer = grants.decide(at(0), &claim).expect("the latest claim");
        assert!(answer.seal(&key).len() <= claim.seal(&key).len());
        assert_eq!(
            answer.record.current.contains(&node(98)),
            nodes.contains(&98)
        );
    }
}

#[test]
fn a_narrowing_is_not_stored_while_a_wider_record_is_on_its_way_to_the_disk() {
    let mut record = Record::new(side(&[1]), Epoch(0), at(0));
    write(&mut record, 0, true);
    record.add(at(1), node(2), Epoch(0));
    assert_eq!(record.begin_write(), side(&[1, 2]));
    assert!(record.narrow(at(2), &side(&[1])) && !record.is_stored());
    record.end_write(at(3), true);
    assert!(!record.is_stored());
    assert_eq!(write(&mut record, 3, true), side(&[1]));
    assert!(record.is_stored());
}

#[test]
fn a_disk_that_fails_or_hangs_shows_without_a_change_of_the_record() {
    let cannot_store = |record: &Record, ms| record.state(at(ms), &Side::new(), false).cannot_store;
    let mut record = Record::new(side(&[1, 2]), Epoch(0), at(0));
    write(&mut record, 0, true);
    write(&mut record, 10_000, false);
    assert!(cannot_store(&record, 10_000));
    write(&mut record, 11_000, true);
    assert!(!cannot_store(&record, 11_000));
    record.begin_write();
    assert!(!cannot_store(&record, 26_000) && cannot_store(&record, 26_001));
}

#[test]
fn two_outdated_records_with_different_workers_give_no_permission() {
    // Node 1 has worked with node 3 by the last two arbiters, and then with node 2 by the first two.
    let mut standing = Standing::new(node(2), 3);
    standing.begin_term(side(&[2, 3]));
    for (arbiter, current) in [&[1, 2][..], &[1], &[1, 3]].into_iter().enumerate() {
        standing.request(arbiter, at(0), true);
        let state = RecordState {
            current: side(current),
            ..RecordState::default()
        };
        standing.handle_answer(arbiter, at(0), &state);
    }
    assert!((0..3).all(|arbiter| !standing.wants_narrowing(arbiter)));
    assert_eq!(standing.permission(), Permission::Refused);
    assert_eq!(
        standing.obstacle(&side(&[2, 3])),
        Some(RecordObstacle::Outdated(side(&[1])))
    );
}
