//! Stalls, faults of many paths, planned work, and what Pacemaker has done.

use api::{PeerLink, StopCause};

use super::*;
use crate::{Fencing, Pacemaker, ResourceStart};

impl Cluster {
    /// These nodes have had no token from `at` on, and no answers from those.
    fn stall(&mut self, at: f64, lasts: f64, nodes: &[u32], silent: &[u32]) {
        for &node in nodes {
            self.on(node).ring.peer_timeout_ms = 10_000;
            let stall = NodeEvent::DeliveryStalled {
                lasted: Duration::from_secs_f64(lasts),
                limit: Duration::from_secs(10),
                silent: silent.to_vec(),
                has_ring_changed: false,
            };
            self.add(node, at + lasts, stall);
        }
    }

    /// Node 2 has fenced node 3 at this time, and has promoted a resource a second later.
    fn fenced(&mut self, at: f64) -> Facts {
        let fencing = Fencing {
            target: 3,
            by: Some(2),
            client: "pacemaker-controld".to_owned(),
            failure: None,
            time_ms: EPOCH_MS + ms(at),
        };
        let start = |node, at| ResourceStart {
            resource: "db".to_owned(),
            node,
            is_promotion: node == 2,
            began_ms: EPOCH_MS + ms(at),
            lasted_ms: 0,
        };
        let pacemaker = Pacemaker {
            has_dc: true,
            has_quorum: true,
            fences: true,
            fencings: vec![fencing],
            starts: vec![start(1, 2.0), start(2, at + 1.0), start(3, 80.0)],
            ..Pacemaker::default()
        };
        Facts {
            pacemaker: Some(pacemaker),
            ..self.facts(1)
        }
    }
}

/// The texts of the only incident.
fn only_story(facts: &Facts) -> Vec<String> {
    let incidents = diagnose(facts).incidents;
    let [incident] = &incidents[..] else {
        panic!("{incidents:#?}")
    };
    let effects = incident.effects.iter().map(|effect| effect.text.clone());
    [incident.problem.text.clone()]
        .into_iter()
        .chain(effects)
        .collect()
}

#[test]
fn a_stall_that_the_ring_survives_is_an_incident_with_its_margin() {
    let mut cluster = Cluster::new(3);
    cluster.stall(10.0, 7.0, &[1, 2], &[3]);
    cluster.stall(10.0, 7.0, &[3], &[1, 2]);
    assert_eq!(
        only_story(&cluster.facts(1)),
        [
            "no messages were delivered for 7.0 s, while node 3 did not answer nodes 1 and 2",
            "a near miss: 70 % of the 10 s after which a silent node is evicted"
        ]
    );
    assert_eq!(
        cluster.findings(),
        [(Cause::Stall, Severity::Warning, vec![3])]
    );
    assert!(!remedies(&cluster.facts(1)).contains("totem.peer_timeout"));
    cluster.stall(40.0, 6.0, &[1, 2], &[3]);
    assert!(only_story(&cluster.facts(1))[0].starts_with("delivery stalled 2 times"));
    assert!(remedies(&cluster.facts(1)).ends_with("totem.peer_timeout 14000`"));
}

#[test]
fn an_outage_comes_before_a_near_miss_for_a_day() {
    let after = |hours: u64| {
        let mut cluster = Cluster::new(3);
        cluster.cut(10.0, &[3], &[1, 2]);
        cluster.heal(30.0);
        cluster.pause(2, 500.0, 7.0);
        cluster.stall(500.0, 7.0, &[1, 3], &[2]);
        for state in &mut cluster.0 {
            state.monotonic_ms += hours * super::HOUR_MS;
            state.host.time_ms += hours * super::HOUR_MS;
        }
        cluster.diagnose().findings
    };
    let [outage, near_miss] = &after(2)[..] else {
        panic!("{:#?}", after(2));
    };
    assert_eq!(
        [outage.severity, near_miss.severity],
        [Severity::Warning; 2]
    );
    assert!(
        outage.problem.text.contains("a loss of membership"),
        "{outage:?}"
    );
    assert_eq!(after(25), []);
}

#[test]
fn a_stall_keeps_its_place_if_the_log_of_a_witness_is_missing() {
    let mut cluster = Cluster::new(3);
    cluster.stall(10.0, 7.0, &[1], &[3]);
    cluster.stall(10.0, 7.0, &[3], &[1, 2]);
    assert_eq!(cluster.incidents(), [(Cause::Stall, vec![3], vec![1])]);
}

#[test]
fn each_crash_has_its_own_story_although_pacemaker_has_forgotten_the_first_fencing() {
    let mut cluster = Cluster::new(3);
    for at in [10.0, 40.0] {
        cluster.lose(at, &[1, 2], &[3], api::PeerLoss::Silent);
        cluster.start(3, at + 15.0, PreviousRun::Crashed, None);
        cluster.heal(at + 15.2);
    }
    assert_eq!(diagnose(&cluster.facts(1)).incidents.len(), 1);
    assert_eq!(diagnose(&cluster.fenced(45.0)).incidents.len(), 2);
}

#[test]
fn a_node_that_others_saw_leave_has_not_crashed_although_its_log_lacks_the_stop() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], api::PeerLoss::Silent);
    for event in cluster.0.iter_mut().flat_map(|state| &mut state.events) {
        if let NodeEvent::Ring { lost, left, .. } = &mut event.what {
            left.clone_from(lost);
        }
    }
    cluster.start(3, 30.0, PreviousRun::Crashed, None);
    cluster.heal(30.2);
    let causes = Vec::from_iter(cluster.incidents().into_iter().map(|it| it.0));
    assert!(causes.contains(&Cause::Stopped) && !causes.contains(&Cause::Crashed));
}

#[test]
fn pauses_without_a_gap_get_no_timeout_that_would_not_have_covered_them() {
    for (second, is_advised) in [(15.0, false), (25.0, true)] {
        let mut cluster = Cluster::new(3);
        cluster.pause(3, 10.0, 5.0);
        cluster.pause(3, second, 5.0);
        let has_advice = remedies(&cluster.facts(1)).contains("totem.peer_timeout");
        assert_eq!(has_advice, is_advised);
    }
}

#[test]
fn a_stall_belongs_to_the_pause_of_its_silent_node_and_not_to_an_old_fault() {
    let mut cluster = Cluster::new(3);
    cluster.pause(3, 10.0, 3.0);
    cluster.stall(10.0, 3.0, &[1, 2, 3], &[3]);
    assert_eq!(
        only_story(&cluster.facts(1)),
        [
            "corosync on node 3 was not scheduled for 3.0 s",
            "no messages were delivered for 3.0 s: 30 % of the 10 s after which a silent node is evicted"
        ]
    );
    link_down(&mut cluster, 100.0, 1, 3);
    cluster.stall(500.0, 3.0, &[1, 2], &[3]);
    assert_eq!(cluster.incidents()[0].0, Cause::Stall);
}

fn link_down(cluster: &mut Cluster, at: f64, node: u32, peer: u32) {
    let link = PeerLink {
        peer,
        link: 1,
        address: None,
    };
    cluster.add(node, at, NodeEvent::LinkDown(link));
}

#[test]
fn paths_that_fail_together_are_one_incident_although_not_all_have_reported() {
    let mut cluster = Cluster::new(16);
    for node in 1..=16 {
        for peer in (1..node).filter(|peer| (node + peer) % 5 != 0) {
            link_down(&mut cluster, 10.0 + f64::from(peer) / 2.0, node, peer);
        }
    }
    assert_eq!(
        only_story(&cluster.facts(1)),
        [
            "link 1 on at least 96 of the 120 paths between all nodes is down; another link carries the traffic"
        ]
    );
    let advice = cluster.diagnose().incidents.remove(0).problem.advice.text;
    assert!(advice.contains("switches") && !advice.contains("cable"));
}

#[test]
fn a_rolling_restart_is_one_planned_incident() {
    let mut cluster = Cluster::new(3);
    for node in 1..=3 {
        let at = 20.0 * f64::from(node);
        let cause = StopCause::Asked;
        cluster.add(node, at, NodeEvent::Stopped { cause, status: 0 });
        cluster.start(node, at + 1.0, PreviousRun::Stopped, None);
        cluster.heal(at + 1.1);
    }
    assert_eq!(
        only_story(&cluster.facts(1)),
        ["corosync on nodes 1, 2 and 3 was stopped, one node at a time"]
    );
    assert!(cluster.diagnose().incidents[0].is_planned);
}

impl Cluster {
    /// These nodes are stopped within a tenth of a second, and run again ten seconds later.
    fn restart_together(&mut self, at: f64, nodes: &[u32]) {
        for &node in nodes {
            let cause = StopCause::Asked;
            let stopped = at + f64::from(node) / 50.0;
            self.add(node, stopped, NodeEvent::Stopped { cause, status: 0 });
            self.start(node, at + 10.0, PreviousRun::Stopped, None);
        }
        self.heal(at + 10.1);
    }
}

#[test]
fn a_stop_of_all_nodes_is_no_part_of_the_restarts_around_it() {
    let mut cluster = Cluster::new(2);
    cluster.restart_together(20.0, &[1]);
    cluster.restart_together(40.0, &[2]);
    cluster.restart_together(80.0, &[1, 2]);
    cluster.restart_together(120.0, &[2]);
    let incidents = cluster.diagnose().incidents;
    assert_eq!(
        Vec::from_iter(incidents.iter().map(|it| it.problem.text.as_str())),
        [
            "corosync on node 2 was stopped",
            "corosync on nodes 1 and 2 was stopped",
            "corosync on nodes 1 and 2 was stopped, one node at a time"
        ]
    );
}

#[test]
fn a_fencing_after_a_blackout_is_not_blamed_on_an_earlier_stop() {
    let mut cluster = Cluster::new(3);
    cluster.restart_together(10.0, &[3]);
    for node in [1, 2] {
        cluster.start(node, 70.0, PreviousRun::MachineRestarted, Some(40.0));
    }
    cluster.ring(71.0, &[1, 2], &[]);
    cluster.start(3, 150.0, PreviousRun::MachineRestarted, Some(40.0));
    cluster.heal(151.0);
    // Only the logs of nodes 1 and 2 are known, as long as node 3 is off.
    for has_returned in [true, false] {
        let mut facts = cluster.fenced(90.0);
        if !has_returned {
            for state in [&mut facts.members.local]
                .into_iter()
                .chain(&mut facts.members.others)
            {
                state.events.retain(|it| it.monotonic_ms < ms(150.0));
            }
        }
        let incidents = diagnose(&facts).incidents;
        let stop = incidents
            .iter()
            .find(|it| it.problem.cause == Cause::Stopped);
        assert!(stop.unwrap().is_planned, "{incidents:#?}");
        assert!(format!("{incidents:?}").contains("node 2 fenced node 3"));
    }
}

#[test]
fn a_crash_its_fencing_and_the_recovery_are_one_story() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], PeerLoss::Crashed);
    let fenced = [
        "node 2 fenced node 3 after 5 s",
        "db was promoted on node 2 after 6 s",
    ];
    assert_eq!(only_story(&cluster.fenced(15.0))[2..], fenced);
    cluster.start(3, 70.0, PreviousRun::MachineRestarted, Some(9.0));
    cluster.heal(71.0);
    let story = only_story(&cluster.fenced(15.0));
    assert_eq!(story[0], "corosync on node 3 crashed or was killed");
    assert_eq!(story[2..], fenced);
}

#[test]
fn the_stop_of_a_node_that_hears_of_its_own_fencing_is_not_planned() {
    for (stopped, is_planned) in [(23.0, false), (80.0, true)] {
        let mut cluster = Cluster::new(3);
        cluster.cut(10.0, &[1, 2], &[3]);
        cluster.heal(13.0);
        let cause = StopCause::Asked;
        cluster.add(3, stopped, NodeEvent::Stopped { cause, status: 0 });
        cluster.start(3, 90.0, PreviousRun::Stopped, None);
        cluster.heal(91.0);
        let incidents = diagnose(&cluster.fenced(20.0)).incidents;
        let found = incidents.iter().any(|it| it.is_planned);
        assert_eq!(found, is_planned, "{incidents:#?}");
    }
}

#[test]
fn a_planned_restart_stays_planned_after_the_removal_of_its_node() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], PeerLoss::Restarted);
    cluster.heal(10.5);
    cluster.lose(50.0, &[1, 2], &[3], PeerLoss::Reconfigured);
    for event in cluster.0.iter_mut().flat_map(|state| &mut state.events) {
        if let NodeEvent::Ring { lost, left, .. } = &mut event.what {
            left.clone_from(lost);
        }
    }
    for node in [1, 2] {
        cluster.on(node).nodes.remove(&3);
    }
    assert_eq!(cluster.incidents(), [(Cause::Stopped, vec![3], vec![])]);
}

#[test]
fn the_reboot_of_a_fenced_node_is_not_taken_for_the_cause() {
    for (is_cut, cause) in [(true, "the network between"), (false, "node 3 fell silent")] {
        let mut cluster = Cluster::new(3);
        cluster.lose(10.0, &[1, 2], &[3], PeerLoss::Silent);
        if is_cut {
            cluster.lose(10.0, &[3], &[1, 2], PeerLoss::Silent);
        }
        cluster.start(3, 70.0, PreviousRun::MachineRestarted, Some(9.0));
        cluster.heal(71.0);
        let story = only_story(&cluster.fenced(15.0));
        assert!(story[0].starts_with(cause), "{story:?}");
    }
    assert_eq!(
        only_story(&Cluster::new(3).fenced(15.0)),
        ["node 2 fenced node 3, at the request of pacemaker-controld"]
    );
}

#[test]
fn the_advice_after_a_fencing_names_its_node_once() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], PeerLoss::Silent);
    cluster.start(3, 70.0, PreviousRun::MachineRestarted, Some(9.0));
    cluster.heal(71.0);
    let incident = diagnose(&cluster.fenced(15.0)).incidents.remove(0);
    let advice = incident.problem.advice.text;
    assert!(advice.starts_with("on node 3: `journalctl"), "{advice}");
}

#[test]
fn a_crash_explains_a_lost_node_although_its_witness_has_crashed_before_the_restart() {
    let mut cluster = Cluster::new(2);
    cluster.lose(10.0, &[1], &[2], PeerLoss::Crashed);
    cluster.start(2, 25.0, PreviousRun::Crashed, Some(2.0));
    cluster.start(1, 40.0, PreviousRun::Crashed, Some(20.0));
    cluster.heal(41.0);
    let incidents = cluster.diagnose().incidents;
    let causes = Vec::from_iter(incidents.iter().map(|it| it.problem.cause));
    assert_eq!(causes, [Cause::Crashed; 2], "{incidents:#?}");
}

#[test]
fn the_survivor_of_a_split_pair_tells_who_was_missing() {
    for (fenced, survivor) in [(1, 2), (2, 1)] {
        let mut cluster = Cluster::new(2);
        cluster.lose(10.0, &[1], &[2], PeerLoss::Silent);
        cluster.lose(10.0, &[2], &[1], PeerLoss::Silent);
        cluster.start(fenced, 70.0, PreviousRun::Crashed, Some(20.0));
        cluster.heal(71.0);
        let story = format!("{:?}", diagnose(&cluster.facts(survivor)).incidents);
        let loss = format!("the ring of node {survivor} was without node {fenced}");
        assert!(story.contains(&loss), "{story}");
    }
}

#[test]
fn a_fencing_ends_a_story_even_if_its_record_is_lost() {
    for (fences, incidents) in [(true, 2), (false, 1)] {
        let mut cluster = Cluster::new(2);
        for (at, fenced) in [(10.0, 1), (50.0, 2)] {
            cluster.cut(at, &[1], &[2]);
            cluster.start(fenced, at + 20.0, PreviousRun::Crashed, Some(at + 10.0));
            cluster.heal(at + 21.0);
        }
        let pacemaker = Pacemaker {
            fences,
            ..Pacemaker::default()
        };
        let facts = Facts {
            pacemaker: Some(pacemaker),
            ..cluster.facts(1)
        };
        let mut found = diagnose(&facts).incidents;
        found.retain(|it| it.problem.cause == Cause::Disconnected);
        assert_eq!(found.len(), incidents, "{found:#?}");
    }
}
