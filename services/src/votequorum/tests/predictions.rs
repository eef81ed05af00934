//! Each test builds a state, and then compares every prediction of node 1 with what really happens.

use api::{QuorumPrediction, QuorumScenario};

use super::*;
use crate::votequorum::prediction::QuorumPredictor;

fn predict(cluster: &Cluster, node: u32, scenario: &QuorumScenario) -> QuorumPrediction {
    let votes = cluster.nodes[&node].services.votes().unwrap().node();
    QuorumPredictor(votes.clone()).predict(scenario).unwrap()
}

/// The nodes form a ring. If there is a quorum device, it votes for them or not.
fn meet(cluster: &mut Cluster, nodes: &[u32], cast_vote: bool) {
    cluster.form(nodes);
    cluster.settle();
    if cluster.options.device.is_some() {
        for &node in nodes {
            let client = cluster.connect(node, Service::Votequorum);
            let (name, ring) = (DeviceName::new(b"Q"), cluster.ring(node));
            cluster.ask(client, Request::QdeviceRegister { name: name.clone() });
            cluster.ask(
                client,
                Request::QdevicePoll {
                    name,
                    cast_vote,
                    ring,
                },
            );
        }
    }
}

/// All nodes have met, and these are left.
fn reduced(options: Options, nodes: &[u32]) -> Cluster {
    let mut cluster = Cluster::of(options);
    meet(&mut cluster, nodes, true);
    cluster
}

fn check(device: Option<bool>, build: impl Fn() -> Cluster) {
    let now = QuorumScenario::default();
    for subset in 1..1_u32 << build().nodes.len() {
        let mut cluster = build();
        let before = predict(&cluster, 1, &now);
        let mut scenario = QuorumScenario {
            device,
            ..now.clone()
        };
        for &node in cluster.nodes.keys() {
            let is_member = before.rest.members.contains(&node);
            let is_chosen = subset & (1 << (node - 1)) != 0;
            scenario
                .lost
                .extend((is_member && !is_chosen).then_some(node));
            scenario
                .back
                .extend((!is_member && is_chosen).then_some(node));
        }
        // Without any member, all depends on what the absent nodes have stored. Without a change,
        // no new ring forms.
        if scenario.lost.len() == before.rest.members.len() || scenario == now {
            continue;
        }
        let QuorumPrediction { rest, lost, .. } = predict(&cluster, 1, &scenario);
        for &node in &scenario.back {
            cluster.restart(node);
            if scenario.lost.is_empty() && scenario.back.len() == 1 && !before.rest.quorate {
                assert_eq!(before.would_suffice.contains(&node), rest.quorate);
            }
        }
        for (side, casts) in [(Some(rest), device != Some(false)), (lost, false)] {
            let Some(side) = side else { continue };
            meet(&mut cluster, &side.members, casts);
            let real = predict(&cluster, side.members[0], &now).rest;
            assert_eq!(side, real, "{scenario:?}");
        }
    }
}

#[test]
fn the_wait_of_a_new_cluster_is_predicted() {
    check(None, || {
        let mut cluster = Cluster::apart(options(3));
        meet(&mut cluster, &[1, 2], true);
        cluster
    });
}

#[test]
fn each_option_is_predicted_also_just_after_a_start() {
    let all = [
        options(4),
        Options {
            tie_breaker: Some(TieBreaker::Lowest),
            ..options(4)
        },
        Options {
            wait_for_all: Some(true),
            ..options(3)
        },
        Options {
            two_node: true,
            ..options(2)
        },
    ];
    for options in all {
        check(None, || Cluster::of(options.clone()));
        check(None, || reduced(options.clone(), &[1]));
        check(None, || {
            let mut cluster = Cluster::of(options.clone());
            cluster.restart(1);
            meet(&mut cluster, &[1], true);
            cluster
        });
    }
}

#[test]
fn force_is_predicted() {
    check(None, || {
        let mut cluster = reduced(options(5), &[1, 2]);
        let client = cluster.connect(1, Service::Votequorum);
        cluster.ask(client, Request::SetExpected { expected_votes: 2 });
        cluster
    });
}

#[test]
fn a_reinstalled_member_is_predicted() {
    check(None, || {
        let mut cluster = Cluster::of(options(3));
        cluster.start(2);
        meet(&mut cluster, &[1, 2], true);
        cluster
    });
}

#[test]
fn listed_nodes_that_have_never_joined_are_predicted() {
    for members in [&[1, 2][..], &[1, 2, 3]] {
        check(None, || {
            let mut cluster = Cluster::of(options(3));
            cluster.options = options(5);
            (1..=5).for_each(|node| cluster.restart(node));
            meet(&mut cluster, members, true);
            cluster
        });
    }
}

#[test]
fn last_man_standing_is_predicted() {
    check(None, || {
        let options = Options {
            last_man_standing: true,
            ..options(5)
        };
        let mut cluster = reduced(options, &[1, 2, 3]);
        cluster.pass(Duration::from_secs(30));
        cluster
    });
}

#[test]
fn a_quorum_device_is_predicted() {
    let options = Options {
        device: Some(DeviceOptions::default()),
        ..options(2)
    };
    for device in [None, Some(false), Some(true)] {
        check(device, || reduced(options.clone(), &[1, 2]));
        check(device, || reduced(options.clone(), &[1]));
    }
}

#[test]
fn a_lost_node_keeps_the_vote_of_a_device_that_does_not_vote_for_the_rest() {
    let options = Options {
        device: Some(DeviceOptions::default()),
        ..options(2)
    };
    let mut cluster = Cluster::of(options);
    meet(&mut cluster, &[1, 2], false);
    let client = cluster.connect(1, Service::Votequorum);
    let poll = Request::QdevicePoll {
        name: DeviceName::new(b"Q"),
        cast_vote: true,
        ring: cluster.ring(1),
    };
    cluster.ask(client, poll);
    let scenario = QuorumScenario {
        lost: [1].into(),
        ..QuorumScenario::default()
    };
    let QuorumPrediction { rest, lost, .. } = predict(&cluster, 2, &scenario);
    assert!(!rest.quorate && lost.is_some_and(|it| it.quorate));
}
