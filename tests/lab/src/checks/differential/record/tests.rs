//! Each symptom is provoked in a record that is written by hand.

use super::{CallbackKind::*, Symptom::*, *};
use crate::differential::{Configuration, Disruption};

#[test]
fn an_eviction_counts_only_if_corosync_keeps_the_node() {
    let evicted = || record(OUTAGE, evicted_and_back(), alone_and_back());
    assert_eq!(
        worse(&evicted(), &record(OUTAGE, vec![], vec![])),
        [VictimEvicted, VictimIsolated, NewRing]
    );
    assert_eq!(worse(&evicted(), &evicted()), []);
    assert_eq!(worse(&record(OUTAGE, vec![], vec![]), &evicted()), []);
}

#[test]
fn a_loss_of_quorum_counts_without_a_new_ring() {
    let gap = || {
        let in_old_ring = view(1, &[1, 2, 3], &[])
            .into_iter()
            .find(|it| it.kind == Quorum)
            .expect("a view");
        vec![
            Callback {
                quorate: Some(false),
                ..in_old_ring.clone()
            },
            in_old_ring,
        ]
    };
    let calm = record(OUTAGE, vec![], vec![]);
    assert_eq!(worse(&record(OUTAGE, gap(), vec![]), &calm), [QuorumGap]);
    assert_eq!(
        worse(&record(OUTAGE, vec![], gap()), &calm),
        [VictimIsolated]
    );
}

#[test]
fn each_flaw_in_the_callbacks_of_the_others_is_found() {
    let good = record(OUTAGE, evicted_and_back(), alone_and_back());
    let found = |change: fn(&mut Vec<Callback>)| {
        let mut told = evicted_and_back();
        change(&mut told);
        worse(&record(OUTAGE, told, alone_and_back()), &good)
    };
    assert_eq!(found(|told| drop(told.remove(QUORUM))), [ViewsOutOfStep]);
    assert_eq!(found(|told| told[QUORUM].t_ns += SECOND), [ViewsOutOfStep]);
    assert_eq!(
        found(|told| told[QUORUM].ring = Some((2, 2))),
        [ViewsOutOfStep]
    );
    assert_eq!(
        found(|told| told[QUORUM + 1].left.clear()),
        [DepartureNotListed]
    );
    assert_eq!(
        found(|told| told.extend(view(4, &[1, 2], &[3]))),
        [VictimEvictedAgain]
    );
    assert_eq!(
        found(|told| told.extend(view(4, &[1, 3], &[2]))),
        [BystanderEvicted]
    );
}

#[test]
fn an_evicted_node_must_hear_that_it_has_no_quorum() {
    let unaware = record(OUTAGE, evicted_and_back(), view(3, &[1, 2, 3], &[1, 2]));
    assert_eq!(
        worse(
            &unaware,
            &record(OUTAGE, evicted_and_back(), alone_and_back())
        ),
        [QuorateWhileEvicted]
    );
}

#[test]
fn one_eviction_decides_unless_the_disruption_was_long_enough_for_it() {
    let lasting = |seconds| Record {
        ended_ns: seconds * SECOND,
        ..record(OUTAGE, vec![], vec![])
    };
    assert!(lasting(4).is_decisive(VictimEvicted));
    assert!(!lasting(8).is_decisive(VictimEvicted));
    assert!(lasting(8).is_decisive(BystanderEvicted));
}

#[test]
fn times_are_compared() {
    let failover = |fault, second| record(fault, view(second, &[1, 2], &[3]), vec![]);
    assert_eq!(
        worse(
            &failover(Fault::PowerLoss, 8),
            &failover(Fault::PowerLoss, 8)
        ),
        []
    );
    assert_eq!(
        worse(
            &failover(Fault::PowerLoss, 9),
            &failover(Fault::PowerLoss, 8)
        ),
        [LateFailover]
    );
    assert_eq!(
        worse(&failover(Fault::Kill, 2), &failover(Fault::Kill, 100)),
        []
    );
    assert_eq!(
        worse(&failover(Fault::Kill, 2), &failover(Fault::Kill, 99)),
        [LateFailover]
    );
    let settled = |settled_ns| Record {
        settled_ns,
        ..record(OUTAGE, vec![], vec![])
    };
    assert_eq!(
        worse(&settled(Some(9 * SECOND)), &settled(Some(SECOND))),
        [LateRecovery]
    );
    assert_eq!(worse(&settled(None), &settled(Some(SECOND))), [NoRecovery]);
}

fn worse(ours: &Record, theirs: &Record) -> Vec<Symptom> {
    ours.worse_than(theirs, Duration::ZERO)
        .into_iter()
        .collect()
}

/// Node 3 is the victim, and node 1 stands for the others.
fn record(fault: Fault, others: Vec<Callback>, victim: Vec<Callback>) -> Record {
    let (case, callbacks) = (
        Case::new(Configuration::DEFAULT, fault),
        [(1, others), (3, victim)].into(),
    );
    Record {
        case,
        old_ring: (1, 1),
        began_ns: 0,
        ended_ns: 0,
        settled_ns: Some(0),
        callbacks,
    }
}

fn evicted_and_back() -> Vec<Callback> {
    [view(2, &[1, 2], &[3]), view(3, &[1, 2, 3], &[])].concat()
}

fn alone_and_back() -> Vec<Callback> {
    [view(2, &[3], &[1, 2]), view(3, &[1, 2, 3], &[])].concat()
}

/// The callbacks of a ring whose sequence is the second in which it is announced.
fn view(second: u64, members: &[NodeNumber], left: &[NodeNumber]) -> Vec<Callback> {
    let callback = |kind| Callback {
        kind,
        t_ns: second * SECOND,
        ring: (kind != CpgGroup).then_some((1, second)),
        quorate: (kind == Quorum).then_some(members.len() > 1),
        members: members.iter().copied().collect(),
        left: left.iter().copied().collect(),
        joined: BTreeSet::new(),
        sent_ns: None,
    };
    [CpgGroup, CpgRing, Quorum, QuorumNodes, VotequorumNodes]
        .map(callback)
        .into()
}

/// The position of the quorum callback in a [`view`].
const QUORUM: usize = 2;
const SECOND: u64 = 1_000_000_000;
const OUTAGE: Fault = Fault::Transient {
    disruption: Disruption::Outage,
    lasts: Duration::ZERO,
    times: 1,
};
