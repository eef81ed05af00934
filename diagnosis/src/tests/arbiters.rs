//! Findings about the arbiters' records, and about a device that has none.

use api::{Arbiter, ArbiterStatus, Device};

use super::*;
use crate::Severity::Warning;

/// A pair whose device has a vote, and consists of these arbiters.
fn pair(arbiters: &[Arbiter]) -> Cluster {
    let mut cluster = Cluster::new(2);
    for node in 1..=2 {
        cluster.on(node).quorum.as_mut().unwrap().device = Some(Device {
            name: Some("Qdevice".to_owned()),
            votes: 1,
            is_alive: true,
            casts_vote: true,
            arbiters: arbiters.to_vec(),
            ..Device::default()
        });
    }
    cluster
}

fn arbiter(current: &[u32]) -> Arbiter {
    Arbiter {
        addresses: vec![([192, 0, 2, 9], 5404).into()],
        status: ArbiterStatus::Votes,
        current: current.to_vec(),
        ..Arbiter::default()
    }
}

#[test]
fn a_member_could_not_take_over_unless_most_arbiters_list_it() {
    let [both, first] = [arbiter(&[1, 2]), arbiter(&[1])];
    assert_eq!(
        pair(&[both.clone(), both.clone(), first.clone()]).findings(),
        []
    );
    assert_eq!(
        pair(&[both, first.clone(), first]).findings(),
        [(Cause::NotCurrent, Warning, vec![2])]
    );
}

#[test]
fn a_lost_record_is_a_warning_for_an_hour() {
    let lost = |minutes: u64| Arbiter {
        record_lost_ms: Some(minutes * 60_000),
        ..arbiter(&[1, 2])
    };
    assert_eq!(
        pair(&[lost(59)]).findings(),
        [(Cause::RecordLost, Warning, vec![])]
    );
    assert_eq!(pair(&[lost(61)]).findings(), []);
}

#[test]
fn a_lost_record_is_reported_if_only_another_node_has_seen_it() {
    let mut cluster = pair(&[arbiter(&[1, 2])]);
    let quorum = cluster.on(2).quorum.as_mut().unwrap();
    quorum.device.as_mut().unwrap().arbiters[0].record_lost_ms = Some(1);
    assert_eq!(cluster.findings(), [(Cause::RecordLost, Warning, vec![])]);
}

#[test]
fn with_a_qdevice_a_member_could_not_take_over_until_all_have_stored_the_record() {
    let mut cluster = pair(&[]);
    for node in 1..=2 {
        let quorum = cluster.on(node).quorum.as_mut().unwrap();
        let device = quorum.device.as_mut().unwrap();
        device.casts_vote = node == 1;
        device.withheld = (node == 2).then_some(api::DeviceLoss::Outdated);
        device.last_group = Some(api::LastGroup {
            nodes: vec![1, 2],
            is_stored: node == 2,
            is_current: node == 1,
        });
    }
    assert_eq!(cluster.findings(), [(Cause::NotCurrent, Warning, vec![2])]);
    assert_eq!(
        cluster.diagnose().findings[0].problem.evidence,
        ["node 1 has yet to write that record to its state directory: check its disk"]
    );
}

#[test]
fn an_arbiter_is_replaced_only_if_it_answers_no_node() {
    let silent = Arbiter {
        status: ArbiterStatus::Silent,
        ..arbiter(&[1, 2])
    };
    let mut cluster = pair(&[silent]);
    let command = "corosyncctl arbiter add 192.0.2.9:5404 --replace 192.0.2.9:5404";
    let advice = remedies(&cluster.facts(1));
    assert!(advice.contains(command), "{advice}");
    let quorum = cluster.on(2).quorum.as_mut().unwrap();
    quorum.device.as_mut().unwrap().arbiters[0].status = ArbiterStatus::Votes;
    let advice = remedies(&cluster.facts(1));
    assert!(!advice.to_lowercase().contains("replace"), "{advice}");
}

#[test]
fn an_outdated_node_says_since_when_as_far_as_it_knows() {
    for (since_ms, changes) in [
        (
            Some(EPOCH_MS),
            "since 2027-01-15 08:00:00 UTC that node 1 lacks",
        ),
        (
            None,
            "that node 1 lacks (its history does not show since when)",
        ),
    ] {
        let mut cluster = pair(&[Arbiter {
            status: ArbiterStatus::Outdated,
            ..arbiter(&[2])
        }]);
        cluster.on(1).view.members = vec![1];
        cluster.on(1).quorum.as_mut().unwrap().behind_since_ms = since_ms;
        assert_eq!(
            cluster.diagnose().findings[0].problem.text,
            format!(
                "the arbiter 192.0.2.9:5404 waits for node 2, which may have made changes \
                 {changes}; forced quorum gives them up"
            )
        );
    }
}

#[test]
fn a_node_that_is_off_could_not_start_alone() {
    let mut cluster = pair(&[arbiter(&[1])]);
    cluster.lose(100.0, &[1], &[2], PeerLoss::Silent);
    let findings = cluster.diagnose().findings.into_iter();
    let mut problems = findings.map(|it| it.problem);
    let problem = problems.find(|it| it.cause == Cause::NotCurrent).unwrap();
    assert_eq!(problem.nodes, [2].into());
    assert!(
        problem.text.contains("could not start alone"),
        "{problem:?}"
    );
}

#[test]
fn two_waits_with_a_recovery_between_them_are_two_incidents() {
    let mut cluster = pair(&[arbiter(&[1, 2])]);
    let address = ([192, 0, 2, 9], 5404).into();
    let wait = |since: f64| NodeEvent::ArbiterLost {
        arbiter: address,
        cause: api::ArbiterLoss::Outdated,
        current: vec![2],
        behind_since_ms: Some(EPOCH_MS + ms(since)),
    };
    cluster.add(1, 100.0, wait(50.0));
    cluster.add(1, 120.0, NodeEvent::ArbiterAnswers { arbiter: address });
    cluster.add(1, 180.0, wait(150.0));
    // A restart does not end a wait.
    cluster.start(1, 190.0, PreviousRun::Stopped, None);
    cluster.add(1, 195.0, wait(150.0));
    cluster.add(1, 200.0, NodeEvent::ArbiterAnswers { arbiter: address });
    let incidents = cluster.diagnose().incidents.into_iter();
    let waits = incidents.filter(|it| it.problem.cause == Cause::ArbiterLost);
    let starts = waits.map(|it| u64::try_from(it.start_ms).unwrap() - EPOCH_MS);
    assert_eq!(Vec::from_iter(starts), [180_000, 100_000]);
}
