//! Incidents whose events suggest something false. Each test names the faults, the misleading
//! events, and the moment at which all statements of all nodes must be true.

use api::{Event, NetworkFault, NodeEvent, PeerLoss};
use diagnosis::{Cause, Diagnosis, EffectKind};
use sim::{
    incidents::{Fault, FaultKind, Plan, Trial, checked_diagnoses},
    world::Timing,
};

#[test]
fn a_one_way_cut_is_not_dated_from_an_earlier_pause() {
    let faults = vec![
        Fault::new(FaultKind::Pause, [2], 6_000, 18_200),
        on_paths(FaultKind::Cut, &[(1, 2), (1, 3)], 8_350, 17_150),
    ];
    let plan = Plan {
        links: 2,
        is_busy: true,
        ..cluster(3, Timing::shipped, faults)
    };
    holds(&plan, 16_000, |events| {
        let first = loss(events, 1, 2, PeerLoss::Silent);
        let second = loss(events, 1, 3, PeerLoss::OneWay);
        // The second peer has shared the timeout of the first.
        first
            .zip(second)
            .is_some_and(|(first, second)| second.time_ms < first.time_ms + 1_000)
    });
}

#[test]
fn a_wrong_key_is_not_blamed_for_the_ring_before_its_restart() {
    let faults = vec![
        Fault::new(FaultKind::Pause, [1], 6_000, 14_200),
        Fault::new(FaultKind::WrongKey, [2], 13_100, 14_350),
    ];
    let plan = Plan {
        links: 2,
        ..cluster(3, Timing::migrated, faults)
    };
    let diagnoses = holds(&plan, 16_000, |events| {
        // Node 2 has formed a ring without node 1 just before it was restarted.
        loss(events, 2, 1, PeerLoss::Silent).is_some_and(|loss| {
            let next_run = events.iter().find(|it| it.node == 2 && it.run != loss.run);
            let last = events.iter().rfind(|it| it.node == 2 && it.run == loss.run);
            last.is_some_and(|it| it.ring != loss.ring)
                && next_run.is_some_and(|it| it.time_ms.abs_diff(loss.time_ms) < 200)
        })
    });
    let mut blamed = Vec::new();
    for incident in diagnoses.iter().flat_map(|it| &it.incidents) {
        if incident
            .effects
            .iter()
            .any(|it| it.kind == EffectKind::OutOfRing(2))
        {
            blamed.push(incident.problem.cause);
        }
    }
    assert!(!blamed.contains(&Cause::Rejected), "{blamed:?}");
}

#[test]
fn an_evicted_node_blames_no_healthy_one_for_its_stall() {
    let faults = vec![
        Fault::new(FaultKind::Freeze, [2], 6_000, 14_050),
        Fault::new(FaultKind::Pause, [3], 10_400, 14_450),
    ];
    holds(&cluster(3, Timing::migrated, faults), 27_000, |events| {
        has_stalled(events, 2, &[1, 3])
    });
}

#[test]
fn packet_loss_that_has_just_ended_is_not_taken_for_a_low_mtu() {
    let all = (1..=5).flat_map(|from| (1..=5).map(move |to| (from, to)));
    let all = Vec::from_iter(all.filter(|(from, to)| from != to));
    let from_third = [(3, 1), (3, 2), (3, 4), (3, 5)];
    let faults = vec![
        on_paths(FaultKind::Cut, &all, 6_250, 10_350),
        on_paths(FaultKind::Loss(450), &from_third, 6_000, 25_700),
    ];
    let plan = cluster(5, Timing::fast, faults);
    // Random loss seldom misleads the last search. With this seed it does.
    holds_from(93_966_000_487, &plan, 37_000, has_low_mtu);
}

#[test]
fn a_peer_that_resumes_between_the_timeouts_of_its_links_has_no_dead_link() {
    let pause = Fault::new(FaultKind::Pause, [1], 6_000, 1_050);
    let plan = Plan {
        links: 2,
        is_busy: true,
        ..cluster(2, Timing::fast, vec![pause])
    };
    holds(&plan, 7_500, |events| {
        let of_second = || events.iter().filter(|event| event.node == 2);
        of_second().any(|event| matches!(event.what, NodeEvent::LinkDown(_)))
            && !of_second().any(|event| matches!(event.what, NodeEvent::PeerDown { .. }))
    });
}

#[test]
fn a_peer_that_is_heard_on_another_link_is_not_called_silent() {
    let cable = [(1, 2), (2, 1), (2, 3), (3, 2)];
    let faults = vec![
        on_paths(FaultKind::Cut, &[(1, 2), (3, 2)], 6_000, 14_250),
        Fault {
            link: Some(1),
            ..on_paths(FaultKind::Cut, &cable, 11_650, 15_200)
        },
    ];
    let plan = Plan {
        links: 2,
        ..cluster(3, Timing::shipped, faults)
    };
    holds(&plan, 16_000, |events| {
        loss(events, 1, 2, PeerLoss::Silent).is_some()
    });
}

#[test]
fn a_cut_that_ends_just_before_the_timeout_is_not_called_one_way() {
    let cable = [(1, 2), (1, 3), (2, 1), (3, 1)];
    let cut = on_paths(FaultKind::Cut, &cable, 6_000, 1_000);
    let plan = Plan {
        is_busy: true,
        ..cluster(3, Timing::fast, vec![cut])
    };
    holds(&plan, 7_500, |events| {
        let is_one_way = |(node, peer)| loss(events, node, peer, PeerLoss::OneWay).is_some();
        cable.into_iter().any(is_one_way)
    });
}

#[test]
fn a_one_way_cut_is_not_dated_from_an_earlier_crash() {
    let from_fourth = [(4, 1), (4, 2), (4, 3), (4, 5)];
    let faults = vec![
        Fault::new(FaultKind::Crash, [1], 6_000, 1_650),
        on_paths(FaultKind::Cut, &from_fourth, 7_600, 20_500),
        Fault::new(FaultKind::Crash, [1], 9_200, 700),
    ];
    holds(&cluster(5, Timing::shipped, faults), 12_000, |events| {
        loss(events, 4, 1, PeerLoss::Crashed).is_some()
            && loss(events, 4, 1, PeerLoss::OneWay).is_some()
    });
}

#[test]
fn a_closed_port_is_not_dated_from_an_earlier_cut() {
    let faults = vec![
        on_paths(
            FaultKind::Cut,
            &[(1, 3), (2, 3), (3, 1), (3, 2)],
            6_000,
            19_250,
        ),
        Fault::new(FaultKind::Crash, [1], 13_250, 20_500),
    ];
    let plan = Plan {
        has_notifiers: false,
        ..cluster(3, Timing::migrated, faults)
    };
    holds(&plan, 23_050, |events| {
        let stalled = loss(events, 2, 3, PeerLoss::Silent);
        let closed = loss(events, 2, 1, PeerLoss::Unreachable);
        // Node 1 has shared the timeout of the stall that node 3 began.
        stalled
            .zip(closed)
            .is_some_and(|(stalled, closed)| closed.time_ms < stalled.time_ms + 6_000)
    });
}

#[test]
fn a_low_mtu_is_not_dated_from_an_earlier_one_way_cut() {
    let faults = vec![
        on_paths(FaultKind::Cut, &[(1, 2)], 6_000, 8_600),
        on_paths(FaultKind::Mtu(400), &[(1, 2), (2, 1)], 8_050, 25_350),
    ];
    holds(&cluster(2, Timing::fast, faults), 20_000, |events| {
        loss(events, 1, 2, PeerLoss::OneWay).is_some()
            && loss(events, 1, 2, PeerLoss::BaseSizeLost).is_some()
    });
}

#[test]
fn an_mtu_is_not_confirmed_before_the_loss_of_its_link_is_measured() {
    let no_address = FaultKind::Local(NetworkFault::NoAddress);
    let faults = vec![
        on_paths(FaultKind::Loss(300), &[(2, 1), (3, 1)], 11_750, 32_150),
        Fault {
            nodes: [1].into(),
            link: Some(0),
            ..on_paths(no_address, &[(1, 2), (1, 3), (2, 1), (3, 1)], 6_000, 17_150)
        },
    ];
    let plan = cluster(3, Timing::migrated, faults);
    // Random loss seldom misleads the first search. With this seed it does.
    holds_from(3_700_000_466, &plan, 23_500, has_low_mtu);
}

#[test]
fn a_stall_is_not_blamed_on_the_word_of_one_evicted_node() {
    let narrow = on_paths(FaultKind::Mtu(400), &[(1, 2), (2, 1)], 6_000, 33_800);
    holds(
        &cluster(3, Timing::migrated, vec![narrow]),
        40_500,
        |events| {
            has_stalled(events, 2, &[1, 3])
                && has_stalled(events, 1, &[])
                && has_stalled(events, 3, &[])
        },
    );
}

#[test]
fn the_network_is_not_blamed_for_two_pauses_that_overlap() {
    let faults = vec![
        Fault::new(FaultKind::Freeze, [2], 6_000, 9_800),
        Fault::new(FaultKind::Pause, [1], 13_650, 12_300),
    ];
    let plan = Plan {
        links: 2,
        ..cluster(5, Timing::fast, faults)
    };
    holds(&plan, 27_000, |events| {
        let has_lost = |node, lost| {
            let mut own = events.iter().filter(|event| event.node == node);
            own.any(|event| matches!(event.what, NodeEvent::PeerDown { peer, .. } if peer == lost))
        };
        has_lost(1, 2) && has_lost(2, 1)
    });
}

#[track_caller]
fn holds(plan: &Plan, moment: i64, is_misleading: impl Fn(&[Event]) -> bool) -> Vec<Diagnosis> {
    holds_from(0, plan, moment, is_misleading)
}

/// The seed decides the phases of timers, and which packets are lost. Plays the plan with one after
/// the other, until the events are the misleading ones. Returns the diagnoses of the running nodes.
#[track_caller]
fn holds_from(
    first: u64,
    plan: &Plan,
    moment: i64,
    is_misleading: impl Fn(&[Event]) -> bool,
) -> Vec<Diagnosis> {
    let reached = (first..first + SEEDS_MAX).find_map(|seed| {
        let mut trial = Trial::new(seed, plan.clone());
        trial.run_until(moment);
        let diagnoses = checked_diagnoses(&trial).unwrap_or_else(|story| panic!("{story}"));
        let is_reached = diagnoses.iter().any(|it| is_misleading(&it.events));
        is_reached.then_some(diagnoses)
    });
    reached.expect("the plan leads to its situation")
}

fn cluster(nodes: u32, timing: fn(usize) -> Timing, faults: Vec<Fault>) -> Plan {
    Plan {
        name: "planted",
        timing: timing(nodes as usize),
        faults,
        ..Plan::healthy(nodes)
    }
}

fn on_paths(kind: FaultKind, paths: &[(u32, u32)], start: i64, lasts: i64) -> Fault {
    Fault {
        paths: paths.iter().copied().collect(),
        ..Fault::new(kind, [], start, lasts)
    }
}

/// The event in which `node` has lost a peer for this reason.
fn loss(events: &[Event], node: u32, lost: u32, why: PeerLoss) -> Option<&Event> {
    events.iter().filter(|event| event.node == node).find(|event| {
        matches!(event.what, NodeEvent::PeerDown { peer, cause, .. } if (peer, cause) == (lost, why))
    })
}

/// Whether `node` has recorded a stall that has ended its ring, and has named these nodes.
fn has_stalled(events: &[Event], node: u32, named: &[u32]) -> bool {
    events.iter().any(|event| match &event.what {
        NodeEvent::DeliveryStalled {
            silent,
            has_ring_changed,
            ..
        } => event.node == node && *has_ring_changed && silent == named,
        _ => false,
    })
}

/// Whether the last search of node 3 has found a low MTU for the path to node 1.
fn has_low_mtu(events: &[Event]) -> bool {
    let last = events.iter().rev().find_map(|event| match event.what {
        NodeEvent::PathMtu { peer: 1, mtu, .. } if event.node == 3 => Some(mtu),
        _ => None,
    });
    last.is_some_and(|mtu| mtu < 1_500)
}

const SEEDS_MAX: u64 = 200;
