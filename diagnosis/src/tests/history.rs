//! Incidents, their effects, and the clocks.

use api::{
    EventKind as Kind,
    PeerLoss::{Crashed, Silent, Unreachable},
    PreviousRun::MachineRestarted,
};
use serde_json::{Value, json};

use super::*;
use crate::NoDaemon;

/// An event with these fields, and with harmless values in those that a test does not care about.
fn event(kind: Kind, fields: Value) -> NodeEvent {
    let mut all = json!({ "kind": kind });
    let mut set = |names: &str, value: Value| {
        for name in names.split(' ') {
            all[name] = value.clone();
        }
    };
    set("by by_ms count link percent pid status uid", json!(0));
    set("mtu_bytes since_ms waited_ms", json!(0));
    set("cause directory error files fingerprint name", json!(""));
    set("program reason rule time version way", json!(""));
    set("absent joined silent", json!([]));
    set(
        "awaits_join has_ring_changed has_other_links is_adopted",
        json!(false),
    );
    set("address arbiter source", json!("192.0.2.1:5405"));
    set("first second", json!("192.0.2.1"));
    if kind == Kind::Network {
        set("address", json!("192.0.2.1"));
    }
    for (name, value) in fields.as_object().unwrap() {
        set(name, value.clone());
    }
    serde_json::from_value(all).unwrap()
}

fn at(cause: Cause, nodes: &[u32], peers: &[u32]) -> (Cause, Vec<u32>, Vec<u32>) {
    (cause, nodes.to_vec(), peers.to_vec())
}

#[test]
fn a_quiet_time_has_no_incidents_and_all_nodes_have_answered() {
    let mut cluster = Cluster::new(3);
    cluster.0.iter_mut().for_each(|state| state.events.clear());
    let diagnosis = cluster.diagnose();
    assert_eq!((diagnosis.findings, diagnosis.incidents), (vec![], vec![]));
    assert_eq!(diagnosis.notes, ["Event logs from nodes 1, 2 and 3."]);
}

#[test]
fn a_silence_has_no_cause_until_the_node_is_back_and_tells_it() {
    let silent = || {
        let mut cluster = Cluster::new(3);
        cluster.lose(10.0, &[1, 2], &[3], Silent);
        assert_eq!(cluster.incidents(), [at(Cause::Silent, &[3], &[1, 2])]);
        assert_eq!(
            cluster.findings(),
            [(Cause::Silent, Severity::Warning, vec![3])]
        );
        cluster
    };
    for (previous, cause) in [
        (PreviousRun::Crashed, Cause::Crashed),
        (MachineRestarted, Cause::Rebooted),
    ] {
        let mut cluster = silent();
        cluster.start(3, 300.0, previous, None);
        cluster.heal(301.0);
        assert_eq!(cluster.incidents(), [at(cause, &[3], &[])]);
    }
    let mut cut = silent();
    cut.lose(10.0, &[3], &[1, 2], Silent);
    cut.heal(40.0);
    let text = "the network between node 3 and nodes 1 and 2 was down, although corosync was running on both sides";
    assert_eq!(
        cut.story(),
        [text, "the ring of node 1 was without node 3 for 30 s"]
    );
}

#[test]
fn a_paused_node_has_had_no_quorum_since_its_lease_expired() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], Silent);
    cluster.pause(3, 9.0, 14.0);
    cluster.add(3, 23.0, event(Kind::QuorumLost, json!({})));
    cluster.lose(23.0, &[3], &[1, 2], Silent);
    cluster.heal(23.03);
    cluster.add(3, 23.04, event(Kind::QuorumGained, json!({})));
    assert_eq!(cluster.incidents(), [at(Cause::Paused, &[3], &[])]);
    assert_eq!(cluster.story()[2], "node 3 had no quorum for 13 s");
}

#[test]
fn an_effect_belongs_to_what_came_before_it() {
    let mut cluster = Cluster::new(2);
    cluster.add(2, 10.0, event(Kind::Stopped, json!({ "cause": "asked" })));
    cluster.lose(10.0, &[1], &[2], Unreachable);
    cluster.add(1, 10.0, event(Kind::QuorumLost, json!({})));
    cluster.add(1, 11.0, event(Kind::ClientCutOff, json!({})));
    cluster.start(2, 12.5, PreviousRun::Stopped, None);
    cluster.heal(12.6);
    cluster.add(1, 12.6, event(Kind::QuorumGained, json!({})));
    cluster.add(1, 14.0, event(Kind::Stopped, json!({ "cause": "restart" })));
    cluster.start(1, 14.2, PreviousRun::Stopped, None);
    cluster.heal(14.3);
    let incidents = cluster.diagnose().incidents;
    let told: Vec<_> = incidents
        .iter()
        .map(|it| {
            (
                it.problem.text.as_str(),
                it.effects.last().map(|effect| effect.text.as_str()),
            )
        })
        .collect();
    let restarted = ("corosync on node 1 was restarted on request", None);
    assert_eq!(
        told,
        [
            restarted,
            ("node 1: what", None),
            (
                "corosync on node 2 was stopped",
                Some("node 1 had no quorum for 2.6 s")
            )
        ]
    );
}

#[test]
fn a_one_way_cut_names_only_its_own_path() {
    let mut cluster = Cluster::new(3);
    cluster.add(
        3,
        10.0,
        event(Kind::PeerDown, json!({ "peer": 1, "cause": "silent" })),
    );
    cluster.add(
        1,
        11.0,
        event(Kind::PeerDown, json!({ "peer": 3, "cause": "one_way" })),
    );
    cluster.ring(10.1, &[2], &[]);
    (cluster.peer(1, 3).run, cluster.peer(3, 1).run) = (None, None);
    cluster.peer(1, 3).down = Some(PeerLoss::OneWay);
    cluster.peer(1, 3).links[0].heard_ms_ago = Some(100);
    assert_eq!(
        cluster.findings(),
        [(Cause::OneWay, Severity::Warning, vec![1])]
    );
    cluster.heal(30.0);
    assert_eq!(
        cluster.story(),
        [
            "packets from node 1 to node 3 got no answer in time, while packets in the other direction arrived"
        ]
    );
}

#[test]
fn a_node_that_another_one_still_reaches_is_silent_with_that_remark() {
    let mut cluster = Cluster::new(3);
    cluster.add(
        1,
        10.0,
        event(Kind::PeerDown, json!({ "peer": 3, "cause": "silent" })),
    );
    (cluster.peer(1, 3).run, cluster.on(1).view.members) = (None, vec![1, 2]);
    assert_eq!(cluster.incidents(), [at(Cause::Silent, &[3], &[1])]);
    cluster.peer(1, 3).links[0].address = "192.0.2.3:5405".parse().ok();
    let evidence = cluster.diagnose().findings.remove(0).problem.evidence;
    assert!(
        evidence[0].ends_with("node 2 has not lost it"),
        "{evidence:?}"
    );
}

#[test]
fn a_node_that_was_fenced_after_a_cut_has_two_incidents_and_the_cut_has_the_effects() {
    let mut cluster = Cluster::new(3);
    cluster.cut(10.0, &[3], &[1, 2]);
    cluster.start(3, 70.0, MachineRestarted, Some(10.0));
    cluster.heal(71.0);
    assert_eq!(
        cluster.incidents(),
        [
            at(Cause::Rebooted, &[3], &[]),
            at(Cause::Disconnected, &[3], &[1, 2])
        ]
    );
    assert_eq!(cluster.story(), ["node 3 rebooted or lost power"]);
}

#[test]
fn packets_of_another_machine_do_not_explain_the_loss_of_a_node() {
    let mut cluster = Cluster::new(2);
    cluster.add(
        1,
        8.0,
        event(
            Kind::Rejected,
            json!({ "peer": 2, "cause": "other_address" }),
        ),
    );
    cluster.cut(10.0, &[1], &[2]);
    cluster.heal(20.0);
    assert_eq!(cluster.incidents()[0].0, Cause::Disconnected);
}

#[test]
fn a_flapping_cable_is_one_incident_and_other_cables_are_others() {
    let mut cluster = Cluster::new(3);
    for start in [10.0, 16.0, 22.0, 28.0] {
        cluster.cut(start, &[3], &[1, 2]);
        cluster.heal(start + 2.0);
    }
    cluster.add(
        1,
        30.0,
        NodeEvent::Damped {
            target: 3,
            by: None,
            wait: Duration::from_secs(19),
        },
    );
    let story = cluster.story();
    assert!(story[0].ends_with("(4 times in 21 s)"), "{story:?}");
    assert_eq!(
        story[1],
        "the ring of node 1 was without node 3 for 8.0 s in total"
    );
    assert!(
        story[2].starts_with("flap damping set a wait of up to 19 s for node 3"),
        "{story:?}"
    );
    cluster.cut(34.0, &[2], &[1, 3]);
    cluster.heal(36.0);
    assert_eq!(
        cluster.incidents(),
        [
            at(Cause::Disconnected, &[2], &[1, 3]),
            at(Cause::Disconnected, &[3], &[1, 2])
        ]
    );
}

#[test]
fn pauses_of_all_nodes_at_once_point_at_their_host_and_the_timeout_fits_those_that_recur() {
    let mut cluster = Cluster::new(3);
    for (start, lasts) in [(10.0, 5.0), (40.0, 14.0), (90.0, 6.0)] {
        (1..=3).for_each(|node| cluster.pause(node, start, lasts));
    }
    assert_eq!(
        cluster.story(),
        ["all nodes were paused at the same moment, for up to 14 s (3 times in 86 s)"]
    );
    let remedy = remedies(&cluster.facts(1));
    assert!(
        remedy.contains("their host") && remedy.ends_with("totem.peer_timeout 12000`"),
        "{remedy}"
    );
    let mut once = Cluster::new(3);
    (1..=3).for_each(|node| once.pause(node, 10.0, 14.0));
    assert!(remedies(&once.facts(1)).ends_with("or a backup job"));
}

#[test]
fn pauses_of_one_node_are_not_counted_as_pauses_of_several() {
    let mut cluster = Cluster::new(3);
    for start in [10.0, 16.0, 22.0, 28.0] {
        cluster.pause(3, start, 2.0);
    }
    cluster.pause(2, 28.0, 2.0);
    assert_eq!(
        cluster.story(),
        ["nodes 2 and 3 were paused, not always together, for up to 2.0 s (4 times in 20 s)"]
    );
}

#[test]
fn a_loss_of_power_of_all_is_one_outage_with_its_length_although_a_clock_jumps() {
    let mut cluster = Cluster::new(3);
    cluster.on(1).host.time_ms += HOUR_MS;
    for (node, at) in [(1, 700.0), (2, 702.0), (3, 701.0)] {
        cluster.start(node, at, MachineRestarted, Some(100.0));
    }
    cluster.heal(702.5);
    assert_eq!(
        cluster.story(),
        [
            "nodes 1, 2 and 3 rebooted or lost power",
            "no node was running for about 10 min 0 s"
        ]
    );
    assert_eq!(
        (
            cluster.incidents().len(),
            cluster.diagnose().unconfirmed_before_ms
        ),
        (1, None)
    );
}

#[test]
fn a_clock_that_goes_back_and_is_right_after_a_restart_moves_no_event() {
    let mut cluster = Cluster::new(3);
    cluster.on(3).host.time_ms -= HOUR_MS;
    cluster.add(3, 20.0, event(Kind::ClockSet, json!({})));
    cluster.add(3, 30.0, event(Kind::Stopped, json!({ "cause": "asked" })));
    cluster.on(3).host.time_ms += HOUR_MS;
    cluster.start(3, 40.0, PreviousRun::Stopped, None);
    cluster.heal(41.0);
    let diagnosis = cluster.diagnose();
    let times: Vec<u64> = diagnosis
        .events
        .iter()
        .filter(|event| event.node == 3)
        .map(|event| event.time_ms - EPOCH_MS)
        .collect();
    assert_eq!(
        times,
        [1_000, 20_000, 30_000, 40_000, 41_000, 41_000, 41_000]
    );
    assert!(
        diagnosis.notes[1].starts_with("Events of node 3 are shifted by up to 60 min 0 s"),
        "{:?}",
        diagnosis.notes
    );
}

#[test]
fn a_recent_crash_or_dropped_client_is_a_finding_for_a_while() {
    for (at, is_recent) in [(NOW - 60.0, true), (20.0, false)] {
        let mut cluster = Cluster::new(3);
        cluster.add(2, at, event(Kind::ClientCutOff, json!({})));
        cluster.lose(at, &[1, 2], &[3], Crashed);
        cluster.start(3, at + 1.0, PreviousRun::Crashed, None);
        cluster.heal(at + 1.2);
        let expected = [
            (Cause::Crashed, Severity::Warning, vec![3]),
            (Cause::ClientDropped, Severity::Warning, vec![2]),
        ];
        assert_eq!(
            cluster.findings(),
            expected[..if is_recent { 2 } else { 1 }]
        );
        assert!(!remedies(&cluster.facts(1)).contains("systemctl start"));
    }
}

#[test]
fn a_bad_link_is_named_with_the_node_that_its_paths_have_in_common() {
    let cases: [(&[(u32, u32)], &str); 3] = [
        (
            &[(1, 3), (2, 3), (3, 1)],
            "between node 3 and nodes 1 and 2",
        ),
        (&[(1, 3)], "between node 3 and node 1"),
        (&[(1, 3), (2, 3), (2, 1)], "between all nodes"),
    ];
    for (paths, place) in cases {
        let mut cluster = Cluster::new(3);
        paths.iter().for_each(|&(node, peer)| {
            cluster.add(
                node,
                10.0,
                event(Kind::LinkDown, json!({ "peer": peer, "link": 1 })),
            );
        });
        assert_eq!(
            cluster.story(),
            [format!(
                "link 1 {place} is down; another link carries the traffic"
            )]
        );
    }
}

#[test]
fn other_reports_are_named_once_with_their_node() {
    for (kind, fields, cause) in [
        (Kind::ClockSet, json!({}), Cause::ClockSet),
        (Kind::Slow, json!({}), Cause::SlowMachine),
        (Kind::DiskFailed, json!({}), Cause::StateDir),
        (Kind::NoSocket, json!({}), Cause::NoSocket),
        (
            Kind::DeviceLost,
            json!({ "cause": "no_vote" }),
            Cause::DeviceNoVote,
        ),
        (
            Kind::Stopped,
            json!({ "cause": "port_taken" }),
            Cause::Exited,
        ),
        (Kind::InvitationReused, json!({}), Cause::InvitationReused),
        (
            Kind::UnrequestedKeys,
            json!({ "peer": 2 }),
            Cause::UnrequestedKeys,
        ),
        (
            Kind::ReloadRefused,
            json!({ "nodes": [2] }),
            Cause::ReloadRefused,
        ),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.add(2, 10.0, event(kind, fields));
        assert_eq!(cluster.incidents(), [at(cause, &[2], &[])]);
    }
    let mut twins = Cluster::new(3);
    twins.add(
        1,
        10.0,
        event(
            Kind::Rejected,
            json!({ "peer": 3, "cause": "other_address" }),
        ),
    );
    (1..=2).for_each(|node| {
        twins.add(
            node,
            10.3,
            event(Kind::DuplicateNode, json!({ "target": 3 })),
        );
    });
    assert_eq!(twins.incidents(), [at(Cause::Duplicate, &[3], &[])]);
    let mut stall = Cluster::new(3);
    (1..=3).for_each(|node| {
        stall.add(
            node,
            10.0,
            event(Kind::Stalled, json!({ "lacking": [3], "holders": [1] })),
        );
    });
    stall.ring(10.1, &[1, 2], &[3]);
    assert_eq!(stall.incidents(), [at(Cause::SelectiveLoss, &[1], &[3])]);
}

#[test]
fn without_a_daemon_the_own_log_is_judged() {
    let mut cluster = Cluster::new(3);
    cluster.cut(10.0, &[1], &[2, 3]);
    cluster.add(1, 50.0, event(Kind::Stopped, json!({ "cause": "asked" })));
    let local = NodeState {
        node: 1,
        events: cluster.on(1).events.clone(),
        ..NodeState::default()
    };
    let facts = Facts {
        no_daemon: Some(NoDaemon::default()),
        ..Members {
            local,
            ..Members::default()
        }
        .into()
    };
    let causes: Vec<Cause> = diagnose(&facts)
        .incidents
        .iter()
        .map(|incident| incident.problem.cause)
        .collect();
    assert_eq!(causes, [Cause::Stopped, Cause::Silent]);
    assert_eq!(
        brief(&facts),
        [(Cause::NoDaemon, Severity::Critical, vec![])]
    );
}

#[test]
fn a_clock_that_has_missed_a_silence_is_quoted() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], Silent);
    cluster.on(3).monotonic_ms -= ms(5.0);
    cluster.on(1).view.members.push(3);
    let evidence = cluster.diagnose().incidents.remove(0).problem.evidence;
    assert!(
        evidence.concat().contains("node 3 has not counted 5.0 s"),
        "{evidence:?}"
    );
}

#[test]
fn events_that_make_no_sense_cause_no_panic() {
    let mut seed = 1_u64;
    let mut draw = |end: usize| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        usize::try_from(seed >> 40).unwrap() % end
    };
    let mut causes = vec![
        "crash",
        "machine_restart",
        "left",
        "no_vote",
        "filtered",
        "later",
    ];
    causes.extend(PeerLoss::ALL.iter().map(|cause| cause.name()));
    causes.extend(api::StopCause::ALL.iter().map(|cause| cause.name()));
    for _ in 0..200 {
        let mut cluster = Cluster::new(3);
        for _ in 0..60 {
            let kind = Kind::ALL[draw(Kind::ALL.len())];
            let cause = causes[draw(causes.len())];
            let [node, about, other] = [(); 3].map(|()| [1, 2, 3][draw(3)]);
            let [time, lasted, run] = [(); 3].map(|()| [0, 1, 5_000, 900_000, u64::MAX][draw(5)]);
            let nodes = &[about, other][..draw(3)];
            let fields = json!({
                "cause": cause, "previous": cause, "peer": about, "target": about, "by": about,
                "from": about, "to": other, "members": [other], "holders": [other],
                "nodes": nodes, "lost": nodes, "lacking": nodes, "left": nodes, "silent": nodes, "last_seen_ms": time,
                "waited_ms": lasted, "lasted_ms": lasted, "limit_ms": lasted, "rtt_ms": lasted,
                "wait_ms": lasted, "rotation_ms": lasted, "slowest": other,
                "lost_percent": { "from": u32::MAX, "to": 0 }, "before_bytes": usize::MAX,
                "fault": { "kind": cause, "nodes": nodes }, "omitted": lasted,
                "holder": { "kind": "lock", "owner": "", "name": "", "node": about, "pid": 0, "token": time },
            });
            let row = cluster.add(node, 0.0, event(kind, fields));
            row.monotonic_ms = time;
            row.time_ms = lasted;
            row.run = run % 2;
        }
        cluster.diagnose();
    }
}

#[test]
fn quorum_that_ends_with_a_reload_is_not_blamed_on_the_network() {
    let mut cluster = Cluster::new(3);
    cluster.add(1, 10.0, event(Kind::Reloaded, json!({})));
    cluster.add(1, 10.1, event(Kind::QuorumLost, json!({})));
    cluster.add(1, 20.0, event(Kind::QuorumGained, json!({})));
    assert_eq!(cluster.incidents(), [at(Cause::Unexplained, &[], &[])]);
    assert_eq!(cluster.diagnose().incidents[0].problem.evidence.len(), 2);
}

#[test]
fn a_loss_that_outlasts_a_reboot_gets_no_cause() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], Silent);
    cluster.start(3, 70.0, MachineRestarted, Some(9.0));
    cluster.heal(200.0);
    assert_eq!(
        cluster.incidents(),
        [
            at(Cause::NotConnected, &[3], &[1, 2]),
            at(Cause::Rebooted, &[3], &[])
        ]
    );
}

#[test]
fn a_node_that_was_killed_for_its_removal_is_no_outage() {
    let mut cluster = Cluster::new(3);
    cluster.lose(NOW - 10.0, &[1, 2], &[3], Unreachable);
    cluster.remove(NOW - 9.0, 3);
    assert_eq!((cluster.incidents(), cluster.findings()), (vec![], vec![]));
}

#[test]
fn the_removal_of_a_node_ends_its_outage_and_does_not_erase_it() {
    for (loss, removal) in [(Silent, 11.0), (Silent, 500.0), (PeerLoss::Crashed, 500.0)] {
        let mut cluster = Cluster::new(3);
        cluster.lose(10.0, &[1, 2], &[3], loss);
        let before = cluster.incidents();
        assert_eq!(before.len(), 1);
        for node in [1, 2] {
            cluster.add(node, 10.5, event(Kind::Reloaded, json!({})));
        }
        cluster.remove(removal, 3);
        assert_eq!(cluster.incidents(), before, "{loss:?}");
        let end_ms = cluster.diagnose().incidents[0].end_ms;
        assert_eq!(end_ms, (EPOCH_MS + ms(removal)).try_into().ok(), "{loss:?}");
    }
}

#[test]
fn a_node_that_starts_before_the_others_list_it_is_no_outage() {
    let mut cluster = Cluster::new(2);
    cluster.start(2, 10.0, PreviousRun::None, None);
    cluster.add(
        2,
        10.1,
        event(Kind::QuorumMissing, json!({ "absent": [1] })),
    );
    cluster.add(
        1,
        10.2,
        event(Kind::Rejected, json!({ "peer": 2, "cause": "not_listed" })),
    );
    cluster.peer(1, 2).run = None;
    cluster.heal(60.0);
    assert_eq!(cluster.incidents(), []);
}

#[test]
fn forced_quorum_is_a_split_brain_only_while_the_other_side_has_quorum() {
    for (lost_at, is_split) in [(19.9, false), (50.0, true)] {
        let mut cluster = Cluster::new(3);
        cluster.cut(10.0, &[1, 2], &[3]);
        for node in [1, 2] {
            cluster.add(
                node,
                10.1,
                event(Kind::QuorumKept, json!({ "absent": [3] })),
            );
            cluster.add(node, lost_at, event(Kind::QuorumLost, json!({})));
        }
        cluster.add(
            3,
            20.0,
            event(Kind::QuorumGained, json!({ "absent": [1, 2] })),
        );
        cluster.heal(60.0);
        let mut found = cluster.diagnose().findings;
        found.retain(|it| it.severity == Severity::Critical);
        assert_eq!(found.len(), usize::from(is_split), "{found:#?}");
        let text = "nodes 1 and 2, and node 3, for at least 30 s";
        assert!(
            found.iter().all(|it| it.problem.text.contains(text)),
            "{found:#?}"
        );
    }
}

#[test]
fn events_under_a_former_node_id_are_not_held_against_its_present_owner() {
    let mut cluster = Cluster::new(3);
    cluster
        .add(3, 10.0, event(Kind::Stopped, json!({ "cause": "failed" })))
        .node = 1;
    assert_eq!(cluster.incidents(), []);
}
