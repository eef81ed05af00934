//! Histories with very many restarts. With a search of all events for each of them, these tests
//! would take many minutes.

use api::{QuorumReason, StopCause};

use super::*;
use crate::NoDaemon;

const RESTARTS: u32 = 30_000;

/// Node 2 of a pair ends and starts again at this interval, in seconds.
fn restarts(interval: f64, previous: PreviousRun) -> Cluster {
    let mut cluster = Cluster::new(2);
    let without = |node| QuorumReason {
        absent: vec![node],
        ..QuorumReason::default()
    };
    for round in 1..=RESTARTS {
        let at = f64::from(round) * interval;
        if previous == PreviousRun::Stopped {
            let (cause, status) = (StopCause::Asked, 0);
            cluster.add(2, at, NodeEvent::Stopped { cause, status });
        }
        cluster.lose(at, &[1], &[2], PeerLoss::Crashed);
        cluster.add(1, at, NodeEvent::QuorumLost(without(2)));
        cluster.start(2, at + 2.0, previous, Some(at - 1.0));
        cluster.add(2, at + 2.0, NodeEvent::QuorumMissing(without(1)));
        cluster.heal(at + 3.0);
        for node in [1, 2] {
            cluster.add(node, at + 3.0, NodeEvent::QuorumGained(Default::default()));
        }
    }
    let now = ms(f64::from(RESTARTS + 1) * interval);
    for state in &mut cluster.0 {
        state.monotonic_ms = now;
        state.host.time_ms = EPOCH_MS + now;
    }
    cluster
}

/// How many incidents have this cause, and how often they have occurred in total.
fn counted(facts: &Facts, cause: Cause) -> (u32, u32) {
    let incidents = diagnose(facts).incidents.into_iter();
    let alike = incidents.filter(|it| it.problem.cause == cause);
    alike.fold((0, 0), |(number, sum), it| (number + 1, sum + it.count))
}

fn without_daemon(cluster: &mut Cluster, node: u32) -> Facts {
    let mut facts = cluster.facts(node);
    facts.members.others.clear();
    facts.no_daemon = Some(NoDaemon::default());
    facts
}

#[test]
fn a_long_crash_loop_is_one_incident() {
    let mut cluster = restarts(10.0, PreviousRun::Crashed);
    assert_eq!(counted(&cluster.facts(1), Cause::Crashed), (1, RESTARTS));
    for node in [1, 2] {
        let facts = without_daemon(&mut cluster, node);
        assert_eq!(counted(&facts, Cause::Crashed), (1, RESTARTS));
    }
}

#[test]
fn each_of_very_many_stops_is_an_incident() {
    let mut cluster = restarts(600.0, PreviousRun::Stopped);
    for facts in [cluster.facts(1), without_daemon(&mut cluster, 2)] {
        assert_eq!(counted(&facts, Cause::Stopped), (RESTARTS, RESTARTS));
    }
}
