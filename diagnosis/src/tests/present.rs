//! Findings about the present state.

use api::{Check, Damping, Device, Disk, Files, LocalLink, NetworkFault, Rejection, Socket, Wait};

use super::*;
use crate::{
    NoDaemon, Pacemaker, PacemakerNode,
    Severity::{Critical, Note, Warning},
};

fn files(state: &mut NodeState) -> &mut Files {
    state.host.files.as_mut().unwrap()
}

fn disk(state: &mut NodeState) -> &mut Disk {
    state.host.disk.get_or_insert_default()
}

fn quorum(state: &mut NodeState) -> &mut Quorum {
    state.quorum.as_mut().unwrap()
}

#[test]
fn a_fault_of_one_node_is_found_with_its_node() {
    type Case = (fn(&mut NodeState), Cause, Severity);
    let cases: [Case; 17] = [
        (
            |it| it.host.state_error = Some("No space".to_owned()),
            Cause::StateDir,
            Critical,
        ),
        (
            |it| it.host.late = vec![Check::Disk],
            Cause::StateDirSlow,
            Critical,
        ),
        (
            |it| disk(it).free_bytes = Some(65_536),
            Cause::StateDirSpace,
            Warning,
        ),
        (
            |it| disk(it).write_us = Some(350_000),
            Cause::StateDirSlow,
            Warning,
        ),
        (
            |it| it.host.is_real_time = Some(false),
            Cause::NoRealTime,
            Warning,
        ),
        (|it| it.host.is_real_time = None, Cause::NoRealTime, Note),
        (
            |it| it.host.is_memory_locked = Some(false),
            Cause::NotLocked,
            Warning,
        ),
        (|it| it.host.time_ms += 4_300, Cause::Clocks, Warning),
        (
            |it| it.version = "1.9.0".to_owned(),
            Cause::OldVersion,
            Warning,
        ),
        (
            |it| files(it).errors = vec!["f:3:1: unknown key".to_owned()],
            Cause::BadFile,
            Critical,
        ),
        (
            |it| files(it).next_file = Some("corosync.toml".to_owned()),
            Cause::NextFile,
            Warning,
        ),
        (
            |it| it.host.late = vec![Check::Files],
            Cause::FileUnchecked,
            Warning,
        ),
        (
            |it| files(it).restart_changes = vec!["totem.window_size".to_owned()],
            Cause::RestartNeeded,
            Note,
        ),
        (
            |it| files(it).has_other_key = true,
            Cause::KeyFileDiffers,
            Warning,
        ),
        (
            |it| it.host.config.key = Some("0000".to_owned()),
            Cause::KeyDiffers,
            Critical,
        ),
        (
            |it| it.host.config.digest[1] = 7,
            Cause::ConfigDiffers,
            Warning,
        ),
        (
            |it| it.host.sockets = vec![Socket::default()],
            Cause::NoSocket,
            Warning,
        ),
    ];
    for (fault, cause, severity) in cases {
        let mut cluster = Cluster::new(3);
        fault(cluster.on(2));
        assert_eq!(cluster.findings(), [(cause, severity, vec![2])]);
        let problem = cluster.diagnose().findings.remove(0).problem;
        assert!(problem.text.starts_with("node 2: "), "{problem:?}");
    }
}

#[test]
fn a_damaged_file_with_votes_is_named_and_is_a_warning_until_the_vote_is_back() {
    let mut cluster = Cluster::new(3);
    let host = &mut cluster.on(2).host;
    host.state_dir = "/var/lib/corosync".to_owned();
    host.votes_error = Some("its content is damaged".to_owned());
    assert_eq!(cluster.findings(), [(Cause::VotesDamaged, Note, vec![2])]);
    quorum(cluster.on(2)).without_vote = vec![2];
    assert_eq!(
        cluster.findings(),
        [(Cause::VotesDamaged, Warning, vec![2])]
    );
    let text = cluster.diagnose().findings.remove(0).problem.text;
    assert!(text.contains("/var/lib/corosync/votes"), "{text}");
}

#[test]
fn a_directory_with_a_space_is_one_word_in_the_advice() {
    let mut cluster = Cluster::new(3);
    cluster.on(2).host.state_dir = "/srv/my state".to_owned();
    disk(cluster.on(2)).free_bytes = Some(1);
    assert!(remedies(&cluster.facts(1)).contains("`df -h '/srv/my state'`"));
}

#[test]
fn a_name_cannot_reverse_the_rest_of_a_line() {
    assert_eq!(crate::printable("a\u{202e}b\u{2066}ü"), "a b ü");
}

#[test]
fn a_fault_that_several_nodes_have_is_listed_once() {
    let mut cluster = Cluster::new(3);
    [1, 3]
        .into_iter()
        .for_each(|node| cluster.on(node).host.is_memory_locked = Some(false));
    assert_eq!(
        cluster.findings(),
        [(Cause::NotLocked, Warning, vec![1, 3])]
    );
    assert!(remedies(&cluster.facts(1)).starts_with("on nodes 1 and 3: see `systemctl show"));
    let mut two = Cluster::new(2);
    two.on(2).host.time_ms -= 2_000;
    assert_eq!(
        two.findings(),
        [(Cause::Clocks, Warning, vec![1, 2])],
        "neither clock is known to be right"
    );
}

#[test]
fn keys_for_a_pair_beside_an_absent_third_node_suggest_its_removal() {
    for (key, value) in [("quorum.expected_votes", "2"), ("quorum.two_node", "1")] {
        let mut cluster = Cluster::new(3);
        let finding = (Cause::StillListed, Warning, vec![3]);
        cluster.on(1).nodes.values_mut().for_each(|it| it.votes = 1);
        files(cluster.on(1)).loaded.insert(key.into(), value.into());
        assert!(!cluster.findings().contains(&finding));
        cluster.on(1).view.members = vec![1, 2];
        assert!(cluster.findings().contains(&finding));
    }
}

#[test]
fn a_file_that_one_node_has_alone_differs_and_one_that_all_have_is_not_applied() {
    let mut cluster = Cluster::new(3);
    let changed = Files {
        digest: Some([0, 7, 0]),
        version: 7,
        changes: vec!["totem.token changes".to_owned()],
        written: [("totem.token".to_owned(), "4000".to_owned())].into(),
        ..Files::default()
    };
    *files(cluster.on(3)) = changed.clone();
    assert_eq!(cluster.findings(), [(Cause::FileDiffers, Warning, vec![3])]);
    assert_eq!(
        remedies(&cluster.facts(1)),
        api::Remedy::DistributeFile { version: 8 }.to_string()
    );
    (1..=2).for_each(|node| *files(cluster.on(node)) = changed.clone());
    assert_eq!(
        cluster.findings(),
        [(Cause::NotApplied, Warning, vec![1, 2, 3])]
    );

    let mut in_use = Cluster::new(3);
    in_use.on(2).host.config.digest = [0, 7, 0];
    assert_eq!(
        remedies(&in_use.facts(1)),
        api::Remedy::ApplyFile.to_string()
    );
    files(in_use.on(2)).digest = Some([0, 7, 0]);
    assert!(remedies(&in_use.facts(1)).contains("totem.config_version 2`"));
    files(in_use.on(1)).loaded = [("totem.token".to_owned(), "2000".to_owned())].into();
    assert_eq!(
        in_use.diagnose().findings[0].problem.evidence,
        ["totem.token is not set on node 2, and 2000 on node 1"]
    );
}

#[test]
fn files_without_a_version_get_no_advice_that_their_tool_would_undo() {
    let mut cluster = Cluster::new(3);
    files(cluster.on(2)).version = 0;
    files(cluster.on(2)).digest = Some([0, 7, 0]);
    cluster.on(2).host.config.digest = [0, 7, 0];
    assert!(!remedies(&cluster.facts(1)).contains("config set"));
    files(cluster.on(3)).has_other_key = true;
    assert!(!remedies(&cluster.facts(1)).contains("key rotate"));
}

#[test]
fn a_setting_that_is_equal_in_all_files_is_not_blamed() {
    let mut cluster = Cluster::new(2);
    for node in [1, 2] {
        let files = files(cluster.on(node));
        files.digest = Some([node.into(), 7, 0]);
        files.changes = vec!["totem.token changes".to_owned()];
        files.written.insert("totem.token".into(), "4000".into());
    }
    let problem = cluster.diagnose().findings.remove(0).problem;
    assert_eq!(problem.cause, Cause::FileDiffers);
    assert!(
        problem.text.ends_with("nodes in the node list"),
        "{}",
        problem.text
    );
}

#[test]
fn a_node_that_is_not_applied_is_named_before_a_setting() {
    let mut cluster = Cluster::new(2);
    for node in [1, 2] {
        let files = files(cluster.on(node));
        files.digest = Some([7, 7, 0]);
        files.changes = vec!["node 3 comes".to_owned(), "and 2 more".to_owned()];
        files.written.insert("totem.token".into(), "4000".into());
    }
    let problem = cluster.diagnose().findings.remove(0).problem;
    assert!(problem.text.ends_with(": node 3 comes"), "{}", problem.text);
    assert_eq!(problem.evidence, ["changes: node 3 comes; and 2 more"]);
}

#[test]
fn an_error_of_one_machine_is_no_reason_to_compare_files() {
    let mut cluster = Cluster::new(3);
    files(cluster.on(3)).errors = vec!["no interface of this node has it".to_owned()];
    let advice = cluster.diagnose().findings.remove(0).problem.advice.text;
    assert!(
        advice.contains("on the machine") && !advice.contains("compare"),
        "{advice}"
    );
}

#[test]
fn an_error_in_the_file_of_proxmox_names_the_original() {
    let mut cluster = Cluster::new(3);
    files(cluster.on(1)).errors = vec!["a typo".to_owned()];
    let mut facts = cluster.facts(1);
    facts.proxmox = Some(crate::Proxmox::default());
    let advice = crate::diagnose(&facts)
        .findings
        .remove(0)
        .problem
        .advice
        .text;
    assert!(advice.contains("/etc/pve/corosync.conf"), "{advice}");
}

#[test]
fn a_key_file_that_may_be_the_repair_is_not_rotated_away() {
    let mut alone = Cluster::new(1);
    files(alone.on(1)).has_other_key = true;
    assert_eq!(
        remedies(&alone.facts(1)),
        api::Remedy::ApplyKeyFile.to_string()
    );
}

#[test]
fn no_key_change_is_proposed_that_would_apply_an_edit() {
    let mut cluster = Cluster::new(3);
    files(cluster.on(3)).has_other_key = true;
    assert!(remedies(&cluster.facts(1)).contains("key rotate"));
    files(cluster.on(1)).changes = vec!["the votes of node 1".to_owned()];
    assert!(!remedies(&cluster.facts(1)).contains("key rotate"));
}

#[test]
fn bad_links_are_found_in_the_states() {
    let with = |paths: &[(u32, u32)], fault: fn(&mut Link)| {
        let mut cluster = Cluster::new(3);
        paths
            .iter()
            .for_each(|&(node, peer)| fault(&mut cluster.peer(node, peer).links[0]));
        cluster
            .diagnose()
            .findings
            .into_iter()
            .map(|finding| finding.problem.text)
            .collect::<Vec<_>>()
    };
    let lossy = |link: &mut Link| (link.is_lossy, link.lost_from_percent) = (true, 30);
    assert_eq!(
        with(&[(1, 2), (3, 2)], lossy),
        ["link 0 from node 2 to nodes 1 and 3 loses packets, measured at 30 %"]
    );
    assert_eq!(
        with(&[(1, 2), (2, 1)], lossy),
        ["link 0 between node 2 and node 1 loses packets, measured at 30 %"]
    );
    assert_eq!(
        with(&[(1, 2)], |link| link.lost_to_percent = 12),
        [""; 0],
        "a single gap is no packet loss"
    );
    let narrow = "link 0 between node 2 and nodes 1 and 3 has a reduced path MTU of 1400 bytes";
    assert_eq!(
        with(&[(1, 2), (3, 2)], |link| link.mtu_bytes = Some(1_400)),
        [narrow]
    );
}

#[test]
fn a_node_begins_with_its_own_network_and_blames_no_other() {
    for (fault, cause, words) in [
        (NetworkFault::NoCarrier, Cause::Interface, "no carrier"),
        (
            NetworkFault::NoAddress,
            Cause::Interface,
            "no interface has its address",
        ),
        (
            NetworkFault::NoRoute { nodes: vec![2, 3] },
            Cause::Interface,
            "no route to nodes 2 and 3",
        ),
        (
            NetworkFault::Filtered { nodes: vec![2, 3] },
            Cause::PacketFilter,
            "packet filter of node 1",
        ),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.cut(10.0, &[1], &[2, 3]);
        cluster.on(1).view.is_quorate = false;
        let own = LocalLink {
            detour: None,
            link: 0,
            address: [10, 0, 0, 1].into(),
            interface: None,
            fault: Some(fault),
        };
        cluster.on(1).host.network = vec![own];
        assert_eq!(
            cluster.findings(),
            [
                (cause, Critical, vec![1]),
                (Cause::NoQuorum, Critical, vec![])
            ]
        );
        assert!(
            cluster.diagnose().findings[0].problem.text.contains(words),
            "{words}"
        );
        let remedies = remedies(&cluster.facts(1));
        assert!(
            !remedies.contains("systemctl") && !remedies.contains("force"),
            "{remedies}"
        );
    }
}

#[test]
fn only_a_daemon_that_is_known_to_be_down_is_to_be_started() {
    for (seen, is_refused, cause, is_started) in [
        (PeerLoss::Silent, false, Cause::Silent, false),
        (PeerLoss::Unreachable, true, Cause::PortClosed, false),
        (PeerLoss::Crashed, false, Cause::Crashed, false),
        (PeerLoss::Crashed, true, Cause::Crashed, true),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.lose(10.0, &[1, 2], &[3], seen);
        cluster.peer(1, 3).links[0].refused_ms_ago = is_refused.then_some(300);
        quorum(cluster.on(1)).decisive = vec![1, 2];
        assert_eq!(
            cluster.findings(),
            [
                (cause, Warning, vec![3]),
                (Cause::FragileQuorum, Warning, vec![])
            ]
        );
        assert_eq!(cluster.incidents()[0].0, cause, "the history says the same");
        assert_eq!(
            remedies(&cluster.facts(1)).contains("systemctl start corosync"),
            is_started
        );
    }
}

#[test]
fn each_reason_for_rejected_packets_has_its_advice() {
    use api::RejectCause::{
        FormerKey, NotListed, OtherAddress, OtherCipher, OtherCluster, OtherKey, OtherVersion,
    };
    for (cause, word) in [
        (OtherKey, "key file"),
        (FormerKey, "key file"),
        (OtherCluster, "cluster_name"),
        (OtherCipher, "crypto_cipher"),
        (OtherVersion, "corosync -v"),
        (api::RejectCause::OtherProtocol, "corosync -v"),
        (OtherAddress, "NAT"),
        (NotListed, "node list"),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.lose(10.0, &[1, 2], &[3], PeerLoss::Silent);
        (1..=2).for_each(|node| {
            cluster.peer(node, 3).rejected = Some(Rejection {
                cause,
                text: String::new(),
            });
        });
        assert_eq!(cluster.findings(), [(Cause::Rejected, Warning, vec![3])]);
        let remedy = remedies(&cluster.facts(1));
        assert!(remedy.contains(word), "{remedy}");
    }
}

#[test]
fn each_bad_state_of_the_quorum_device_is_a_warning_and_none_asks_for_another_device() {
    let configured = Device {
        model: Some("net".to_owned()),
        ..Device::default()
    };
    let good = Device {
        name: Some("Qdevice".to_owned()),
        is_alive: true,
        casts_vote: true,
        ..configured.clone()
    };
    for (device, cause, words) in [
        (
            configured,
            Cause::DeviceClient,
            "systemctl start corosync-qdevice",
        ),
        (
            Device {
                is_alive: false,
                ..good.clone()
            },
            Cause::DeviceClient,
            "journalctl -u corosync-qdevice",
        ),
        (
            Device {
                casts_vote: false,
                ..good.clone()
            },
            Cause::DeviceNoVote,
            "corosync-qnetd",
        ),
    ] {
        let mut cluster = Cluster::new(2);
        (1..=2).for_each(|node| quorum(cluster.on(node)).device = Some(good.clone()));
        assert_eq!(cluster.findings(), []);
        (1..=2).for_each(|node| quorum(cluster.on(node)).device = Some(device.clone()));
        quorum(cluster.on(1)).decisive = vec![1, 2];
        assert_eq!(
            cluster.findings(),
            [
                (cause, Warning, vec![1, 2]),
                (Cause::FragileQuorum, Warning, vec![])
            ]
        );
        let remedies = remedies(&cluster.facts(1));
        assert!(
            remedies.contains(words) && !remedies.contains("add a quorum device"),
            "{remedies}"
        );
    }
    let mut looping = Cluster::new(2);
    for at in [NOW - 30.0, NOW - 20.0, NOW - 10.0] {
        looping.add(
            2,
            at,
            NodeEvent::DeviceLost {
                cause: api::DeviceLoss::Stopped,
            },
        );
        looping.add(2, at + 5.0, NodeEvent::DeviceVotes);
    }
    assert_eq!(
        looping.findings(),
        [(Cause::DeviceClient, Warning, vec![2])],
        "even between two crashes"
    );
}

#[test]
fn the_original_corosync_is_to_be_taken_over_and_not_restarted() {
    let original = Some(crate::Original {
        is_ready_for_takeover: Some(true),
        ..Default::default()
    });
    let facts = Facts {
        original,
        ..Cluster::new(3).facts(1)
    };
    assert_eq!(brief(&facts), [(Cause::NotTakenOver, Note, vec![])]);
    assert!(
        remedies(&facts).contains("corosyncctl takeover --check")
            && !remedies(&facts).contains("systemctl")
    );
}

#[test]
fn what_the_daemon_waits_for_is_no_fault_of_the_file() {
    for (may_wait, cause) in [(true, Cause::Waits), (false, Cause::BadFile)] {
        let no_daemon = Some(NoDaemon {
            file_errors: vec!["no".to_owned()],
            may_wait,
            ..NoDaemon::default()
        });
        let causes: Vec<Cause> = brief(&Facts {
            no_daemon,
            ..Facts::default()
        })
        .into_iter()
        .map(|it| it.0)
        .collect();
        assert_eq!(causes, [cause, Cause::NoDaemon]);
    }
}

#[test]
fn a_damped_node_is_named_on_both_sides() {
    let mut cluster = Cluster::new(3);
    for (own, members) in [(1, vec![1, 2]), (3, vec![3])] {
        (cluster.on(own).view.members, cluster.on(own).ring.members) = (members.clone(), members);
        cluster.peer(own, 3).damped = Some(Damping {
            wait_ms: 14_000,
            by: 2,
        });
        assert_eq!(
            brief(&cluster.facts(own)),
            [(Cause::Damped, Warning, vec![3])]
        );
        let remedy = remedies(&cluster.facts(own));
        assert!(
            remedy.ends_with("corosyncctl node admit 3`")
                && remedy.contains("on node 2") == (own == 3),
            "{remedy}"
        );
    }
}

#[test]
fn members_that_cannot_answer_while_the_ring_waits_are_not_blamed() {
    let waiting = |wait, change: fn(&mut Node)| {
        let mut cluster = Cluster::new(3);
        cluster.on(1).ring.waits_for = wait;
        change(cluster.peer(1, 3));
        brief(
            &Members {
                local: cluster.on(1).clone(),
                others: Vec::new(),
                missing: vec![2, 3],
            }
            .into(),
        )
    };
    let token = || Some(Wait::Token { nodes: vec![3] });
    assert_eq!(
        waiting(token(), |node| node.links[0].heard_ms_ago = Some(900)),
        [(Cause::RingWaits, Warning, vec![3])]
    );
    assert_eq!(
        waiting(
            Some(Wait::Leases {
                nodes: vec![3],
                wait_ms: 500
            }),
            |_| {}
        ),
        [(Cause::RingWaits, Warning, vec![])]
    );
    assert_eq!(
        waiting(
            Some(Wait::Start {
                what: "an address".to_owned()
            }),
            |_| {}
        ),
        [(Cause::Waits, Critical, vec![1])]
    );
    assert_eq!(
        waiting(None, |_| {}),
        [(Cause::NoAnswer, Warning, vec![2, 3])]
    );
}

#[test]
fn pacemaker_is_compared_with_the_ring() {
    let online = PacemakerNode {
        is_online: true,
        ..PacemakerNode::default()
    };
    let nodes = [(1, online), (2, online), (3, online)].into();
    let good = Pacemaker {
        nodes,
        has_dc: true,
        has_quorum: true,
        fences: true,
        ..Pacemaker::default()
    };
    let checked = |pacemaker: &Pacemaker| {
        brief(&Facts {
            pacemaker: Some(pacemaker.clone()),
            ..Cluster::new(3).facts(1)
        })
    };
    assert_eq!(checked(&good), []);
    let mut bad = Pacemaker {
        has_quorum: false,
        is_in_maintenance: true,
        ..good
    };
    bad.nodes.insert(2, PacemakerNode::default());
    bad.nodes.insert(
        3,
        PacemakerNode {
            is_unclean: true,
            ..online
        },
    );
    let mut expected = vec![
        (Cause::Unclean, Critical, vec![3]),
        (Cause::WithoutPacemaker, Warning, vec![2]),
        (Cause::PacemakerQuorum, Warning, vec![]),
        (Cause::Maintenance, Note, vec![]),
    ];
    assert_eq!(checked(&bad), expected);
    // Without fencing, pacemaker does not wait for it.
    expected.remove(0);
    expected.insert(2, (Cause::NoFencing, Warning, vec![]));
    assert_eq!(
        checked(&Pacemaker {
            fences: false,
            ..bad
        }),
        expected
    );
}

#[test]
fn a_pacemaker_without_a_dc_says_nothing_about_the_nodes() {
    let unclean = PacemakerNode {
        is_unclean: true,
        ..PacemakerNode::default()
    };
    let starting = Pacemaker {
        nodes: [(1, unclean), (2, unclean)].into(),
        fences: true,
        ..Pacemaker::default()
    };
    let new = Pacemaker {
        fences: true,
        lacks_fence_device: true,
        ..Pacemaker::default()
    };
    for pacemaker in [starting, new] {
        let facts = Facts {
            pacemaker: Some(pacemaker),
            ..Cluster::new(2).facts(1)
        };
        assert_eq!(brief(&facts), [(Cause::WithoutPacemaker, Warning, vec![1])]);
    }
}

#[test]
fn a_reload_that_could_cost_quorum_is_not_proposed() {
    for (digest, members, is_proposed) in [
        ([0, 7, 0], vec![1, 2, 3], true),
        ([7, 0, 0], vec![1, 2, 3], false),
        ([0, 0, 7], vec![1, 2, 3], false),
        ([0, 7, 0], vec![1, 2], false),
    ] {
        let mut cluster = Cluster::new(3);
        for state in &mut cluster.0 {
            state.view.members.clone_from(&members);
            files(state).digest = Some(digest);
            files(state).changes = vec!["something changes".to_owned()];
        }
        let advice = remedies(&cluster.facts(1));
        assert_eq!(
            advice.contains("corosyncctl reload"),
            is_proposed,
            "{advice}"
        );
    }
}

#[test]
fn a_failover_is_not_taken_for_a_cluster_that_is_too_small() {
    let mut cluster = Cluster::new(3);
    quorum(cluster.on(1)).decisive = vec![1, 2];
    cluster.on(1).ring.waits_for = Some(Wait::Sync);
    assert_eq!(cluster.findings(), [(Cause::RingWaits, Warning, vec![])]);
}

#[test]
fn a_daemon_that_has_failed_is_not_started_before_its_fencing() {
    let mut cluster = Cluster::new(3);
    cluster.lose(10.0, &[1, 2], &[3], PeerLoss::Crashed);
    cluster.peer(1, 3).links[0].refused_ms_ago = Some(300);
    cluster.on(1).is_shutdown_tracked = true;
    let there = Facts {
        no_daemon: Some(NoDaemon::default()),
        has_sbd: true,
        ..Facts::default()
    };
    for facts in [cluster.facts(1), there] {
        assert!(!remedies(&facts).contains("systemctl start"));
    }
}

#[test]
fn a_diskless_sbd_that_the_daemon_has_not_recognised_is_a_warning() {
    for (mode, is_warning) in [
        (api::FencingMode::None, true),
        (api::FencingMode::Pacemaker, true),
        (api::FencingMode::DisklessSbd, false),
        (api::FencingMode::PacemakerWithDisklessSbd, false),
    ] {
        let mut cluster = Cluster::new(3);
        cluster.on(1).fencing = mode;
        let mut facts = cluster.facts(1);
        facts.runs_diskless_sbd = true;
        let expected = is_warning.then_some((Cause::SbdSettings, Warning, vec![]));
        assert_eq!(brief(&facts), Vec::from_iter(expected), "{mode:?}");
    }
}
