//! Faults that several nodes witness, that outlast their witness, or that occur beside another one.

use api::{
    Device, DeviceLoss, LocalLink, NetworkFault, PeerLink, PreviousRun::MachineRestarted,
    QuorumReason, StopCause, Workaround,
};

use super::*;
use crate::Severity::Critical;

impl Cluster {
    /// The kernel of a node reports on its end of link 0.
    fn network(&mut self, node: u32, at: f64, fault: Option<NetworkFault>) {
        let own = LocalLink {
            detour: None,
            link: 0,
            address: [10, 0, 0, 1].into(),
            interface: None,
            fault,
        };
        self.on(node).host.network = vec![own.clone()];
        self.add(node, at, NodeEvent::Network(own));
    }

    fn lose_device_vote(&mut self, node: u32, at: f64) {
        let cause = DeviceLoss::NoVote;
        self.add(node, at, NodeEvent::DeviceLost { cause });
    }

    /// Each of three nodes is alone from now on.
    fn separate_all(&mut self, at: f64) {
        for (node, others) in [(1, [2, 3]), (2, [1, 3]), (3, [1, 2])] {
            self.lose(at, &[node], &others, PeerLoss::Silent);
            self.add(node, at, NodeEvent::QuorumLost(QuorumReason::default()));
        }
    }

    fn finding_texts(&mut self) -> Vec<String> {
        let findings = self.diagnose().findings.into_iter();
        findings.map(|it| it.problem.text).collect()
    }
}

#[test]
fn a_device_without_a_vote_is_named_while_a_node_is_off() {
    for is_stopped in [true, false] {
        let mut cluster = Cluster::new(2);
        cluster.lose(100.0, &[1], &[2], PeerLoss::Silent);
        if is_stopped && let NodeEvent::Ring { left, .. } = &mut cluster.on(1).events[2].what {
            left.push(2);
        }
        cluster.lose_device_vote(1, 200.0);
        cluster.add(1, 200.0, NodeEvent::QuorumLost(QuorumReason::default()));
        cluster.on(1).view.is_quorate = false;
        cluster.on(1).quorum.as_mut().unwrap().device = Some(Device {
            name: Some("Qdevice".to_owned()),
            votes: 1,
            is_alive: true,
            ..Device::default()
        });
        let findings = cluster.findings();
        let expected = (Cause::DeviceNoVote, Critical, vec![1]);
        assert!(findings.contains(&expected), "{findings:?}");
        assert_eq!(
            cluster.story(),
            [
                "the quorum device does not vote for node 1: corosync-qdevice is registered, but \
                 casts no vote",
                "node 1 had no quorum for 13 min 20 s so far"
            ]
        );
    }
}

#[test]
fn a_missing_vote_belongs_to_a_partition_only_if_the_other_side_has_got_it() {
    for lacks_device in [false, true] {
        let mut cluster = Cluster::new(2);
        cluster.cut(100.0, &[1], &[2]);
        let count = QuorumReason {
            absent: vec![2],
            lacks_device,
            ..QuorumReason::default()
        };
        cluster.add(1, 101.0, NodeEvent::QuorumKept(count));
        cluster.lose_device_vote(2, 101.0);
        cluster.heal(130.0);
        cluster.add(2, 130.5, NodeEvent::DeviceVotes);
        let mut expected = vec![(Cause::Disconnected, vec![2], vec![1])];
        if lacks_device {
            expected.insert(0, (Cause::DeviceNoVote, vec![2], vec![]));
        }
        assert_eq!(cluster.incidents(), expected);
    }
}

#[test]
fn a_node_that_is_off_hides_no_lost_frames_between_the_others() {
    let mut cluster = Cluster::new(3);
    cluster.lose(100.0, &[1, 2], &[3], PeerLoss::Silent);
    let loss = NodeEvent::SelectiveLoss {
        from: 1,
        to: 2,
        way: Workaround::NoOffload,
    };
    cluster.add(1, 500.0, loss);
    assert_eq!(
        cluster.incidents(),
        [
            (Cause::SelectiveLoss, vec![1], vec![2]),
            (Cause::Silent, vec![3], vec![1, 2])
        ]
    );
}

#[test]
fn a_switch_that_loses_power_is_one_incident() {
    let mut cluster = Cluster::new(3);
    for (node, at) in [(1, 100.0), (2, 100.4), (3, 100.9)] {
        cluster.network(node, at, Some(NetworkFault::NoCarrier));
    }
    cluster.separate_all(101.5);
    (1..=3).for_each(|node| cluster.network(node, 130.0, None));
    cluster.heal(131.0);
    for node in 1..=3 {
        cluster.add(node, 131.0, NodeEvent::QuorumGained(Default::default()));
    }
    assert_eq!(
        cluster.incidents(),
        [(Cause::Interface, vec![1, 2, 3], vec![])]
    );
    assert_eq!(
        cluster.story(),
        [
            "link 0 of nodes 1, 2 and 3 was down: their interfaces had no carrier",
            "the ring of node 1 was without nodes 2 and 3 for 29 s",
            "nodes 1, 2 and 3 had no quorum for 29 s"
        ]
    );
    assert_eq!(
        remedies(&cluster.facts(1)),
        "on nodes 1, 2 and 3: see `ip -br link`; check first the switch or the cable that they share"
    );
}

#[test]
fn cables_that_are_pulled_one_after_the_other_are_not_blamed_on_the_switch() {
    let mut cluster = Cluster::new(3);
    for (node, at) in [(1, 100.0), (2, 120.0)] {
        cluster.network(node, at, Some(NetworkFault::NoCarrier));
    }
    let cable = |node| (Cause::Interface, vec![node], vec![]);
    assert_eq!(cluster.incidents(), [cable(2), cable(1)]);
}

#[test]
fn what_all_nodes_notice_within_seconds_is_one_incident() {
    let mut cluster = Cluster::new(2);
    cluster.lose_device_vote(1, 100.0);
    cluster.lose_device_vote(2, 107.0);
    cluster.add(1, 200.0, NodeEvent::ClockSet { by_ms: 60_000 });
    cluster.add(2, 204.0, NodeEvent::ClockSet { by_ms: 60_020 });
    cluster.add(1, 500.0, NodeEvent::ClockSet { by_ms: 60_000 });
    cluster.add(2, 501.0, NodeEvent::ClockSet { by_ms: -5_000 });
    assert_eq!(
        cluster.incidents(),
        [
            (Cause::ClockSet, vec![2], vec![]),
            (Cause::ClockSet, vec![1], vec![]),
            (Cause::ClockSet, vec![1, 2], vec![]),
            (Cause::DeviceNoVote, vec![1, 2], vec![])
        ]
    );
}

#[test]
fn a_fault_that_a_restarted_daemon_reports_again_has_occurred_once() {
    let mut cluster = Cluster::new(1);
    cluster.network(1, 100.0, Some(NetworkFault::NoCarrier));
    let (cause, status) = (StopCause::Asked, 0);
    cluster.add(1, 110.0, NodeEvent::Stopped { cause, status });
    cluster.start(1, 111.0, PreviousRun::Stopped, None);
    cluster.network(1, 111.0, Some(NetworkFault::NoCarrier));
    let incident = cluster.diagnose().incidents.pop().unwrap();
    assert_eq!(
        (incident.problem.cause, incident.count),
        (Cause::Interface, 1)
    );
}

#[test]
fn an_outage_has_not_ended_because_all_nodes_were_reset() {
    let mut cluster = Cluster::new(3);
    cluster.separate_all(900.0);
    (1..=3).for_each(|node| cluster.start(node, 960.0, MachineRestarted, Some(935.0)));
    cluster.heal(961.0);
    let text = "the network between all nodes was down, although corosync was running on both sides; \
                there was a loss of membership and quorum; that was last reported 100 s ago, and \
                may have lasted until the nodes were in one ring again, 39 s ago";
    let texts = cluster.finding_texts();
    assert!(texts.iter().any(|it| it == text), "{texts:#?}");
}

#[test]
fn a_silence_has_not_ended_because_its_witness_has_rebooted() {
    let mut cluster = Cluster::new(2);
    cluster.lose(500.0, &[1], &[2], PeerLoss::Silent);
    cluster.start(1, 990.0, MachineRestarted, Some(980.0));
    cluster.ring(990.0, &[1], &[]);
    let texts = cluster.finding_texts();
    let text = "nothing arrived from node 2 at node 1; there was a loss of membership; that was last \
                reported 8 min 20 s ago, and its end was not recorded";
    assert!(texts.iter().any(|it| it == text), "{texts:#?}");

    cluster.heal(995.0);
    let texts = cluster.finding_texts();
    let end =
        "8 min 20 s ago, and may have lasted until the nodes were in one ring again, 5.0 s ago";
    assert!(texts.iter().any(|it| it.ends_with(end)), "{texts:#?}");
}

#[test]
fn a_dead_link_has_not_recovered_because_its_peer_was_lost() {
    for is_repaired in [true, false] {
        let mut cluster = Cluster::new(2);
        let link = PeerLink {
            peer: 2,
            link: 1,
            address: None,
        };
        cluster.add(1, 100.0, NodeEvent::LinkDown(link));
        if is_repaired {
            cluster.add(1, 400.0, NodeEvent::LinkUp(link));
        }
        cluster.lose(500.0, &[1], &[2], PeerLoss::Crashed);
        let incident = cluster.diagnose().incidents.pop().unwrap();
        assert_eq!(incident.problem.cause, Cause::LinkDown);
        let json = serde_json::to_value(incident).unwrap();
        assert_eq!(json["may_have_lasted"], !is_repaired);
    }
}

#[test]
fn an_alarm_is_not_said_to_have_ended() {
    let mut cluster = Cluster::new(2);
    cluster.add(1, 990.0, NodeEvent::UnrequestedKeys { peer: 2 });
    assert_eq!(
        cluster.finding_texts(),
        ["node 1: what; that was reported 10 s ago"]
    );
}
