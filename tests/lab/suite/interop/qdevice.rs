//! Debian's unmodified corosync-qdevice and corosync-qnetd: a quorum device that lets one of two
//! nodes continue. They run on our daemon, or with `DEBIAN_COROSYNC=1` in the environment on
//! Debian's corosync, which checks the tests themselves.

use std::time::SystemTime;

use lab::{
    Cluster, Ended, Flavour, HANG, Info, NodeNumber, Spec, Watch, Watched, eventually, now_ns,
    qdevice::{self, DeviceSpec, Qdevice, Qnetd},
    sandbox, system_tests,
};

use crate::system::monitoring::{
    doctor::wait_finding,
    history::{wait_incident, wait_metric},
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{Libquorum, Qdevice};
    system_tests![
        [Qdevice, Libquorum] a_device_keeps_one_of_two_nodes_quorate_when_the_other_dies,
        [Qdevice, Libquorum] a_machine_that_loses_power_takes_no_quorum_from_the_other,
        [Qdevice, Libquorum] a_device_gives_its_vote_to_one_side_of_a_partition,
        [Qdevice, Libquorum] a_lost_device_no_longer_counts_as_a_vote,
        [Qdevice, Libquorum] a_device_behind_tls_keeps_one_of_two_nodes_quorate,
        [Qdevice, Libquorum] a_device_keeps_running_beside_a_single_node,
        [Qdevice, Libquorum] the_last_of_three_nodes_is_quorate_by_the_algorithm_lms,
        [Qdevice, Libquorum] the_half_whose_heuristics_pass_is_quorate_after_a_partition,
    ]
}

fn a_device_keeps_one_of_two_nodes_quorate_when_the_other_dies() {
    let mut cluster = new_cluster();
    let qnetd = Qnetd::start(&cluster);
    let (mut watches, mut devices) = registered(&cluster, &qnetd);
    for victim in [2, 1] {
        let survivor = 3 - victim;
        lose(&mut cluster, &mut watches, &[victim], survivor);
        let info = watches[usize::from(survivor) - 1].info();
        assert_eq!(
            (info.total, info.quorum, info.expected),
            (2, 2, 3),
            "{info:?}"
        );

        cluster.host(victim).clear();
        cluster.start_node(victim);
        cluster.node_mut(victim).wait_ready();
        // A watcher waits until the daemon serves it, but a qdevice does not.
        watches[usize::from(victim) - 1] = cluster.watch(victim, 1, false);
        devices[usize::from(victim) - 1] = Qdevice::start(&cluster, victim);
        wait_both_devices(&cluster, &qnetd, &mut watches);
    }
    assert!(devices.iter_mut().all(Qdevice::is_running));
}

fn a_machine_that_loses_power_takes_no_quorum_from_the_other() {
    let cluster = new_cluster();
    let qnetd = Qnetd::start(&cluster);
    let (mut watches, _devices) = registered(&cluster, &qnetd);
    let mark = watches[0].mark();
    // Nothing answers any more, not even with a reset of the connection to qnetd.
    let cut_at = now_ns();
    cluster.network().set_interface(0, 2, false);
    let told_at = watches[0].wait_quorum(mark, true, &[1]);
    println!(
        "alone and quorate {} ms after the cut",
        (told_at - cut_at) / 1_000_000
    );
    let lost = watches[0].history()[mark..]
        .iter()
        .any(|event| matches!(event, Watched::Quorum { quorate: false, .. }));
    assert!(
        !lost,
        "quorum was lost meanwhile: {:#?}",
        &watches[0].history()[mark..]
    );
}

fn a_device_gives_its_vote_to_one_side_of_a_partition() {
    let cluster = new_cluster();
    let qnetd = Qnetd::start(&cluster);
    let (mut watches, mut devices) = registered(&cluster, &qnetd);
    let marks: Vec<_> = watches.iter_mut().map(Watch::mark).collect();
    cluster.network().cut(&[1], &[2]);
    // ffsplit breaks ties in favour of the lowest node id.
    watches[0].wait_quorum(marks[0], true, &[1]);
    watches[1].wait_quorum(marks[1], false, &[2]);
    assert!(!watches[1].info().quorate);
    let marks: Vec<_> = watches.iter_mut().map(Watch::mark).collect();
    cluster.network().heal();
    for (watch, mark) in watches.iter_mut().zip(marks) {
        watch.wait_quorum(mark, true, &[1, 2]);
    }
    wait_votes(&mut watches, 3);
    assert!(devices.iter_mut().all(Qdevice::is_running));
}

fn a_lost_device_no_longer_counts_as_a_vote() {
    let mut cluster = new_cluster();
    let mut qnetd = Qnetd::start(&cluster);
    let (mut watches, devices) = registered(&cluster, &qnetd);
    let killed = SystemTime::now();
    qnetd.kill();
    wait_votes(&mut watches, 2);
    if cluster.spec().flavour == Flavour::Ours {
        wait_incident(&cluster, killed, &["the quorum device does not vote for"]);
        wait_metric(&cluster, 1, "corosync_quorum_device_votes 0");
        wait_finding(&cluster, "device_no_vote", 2);
    }
    // Two of three votes are enough, one is not.
    assert!(watches.iter_mut().all(|watch| watch.info().quorate));
    let mark = watches[0].mark();
    cluster.node_mut(2).terminate();
    assert_eq!(cluster.node_mut(2).wait_end(), Ended::Exit(0));
    watches[0].wait_quorum(mark, false, &[1]);
    if cluster.spec().flavour == Flavour::Ours {
        // The absent node must not hide that corosync-qnetd is gone.
        let finding = wait_finding(&cluster, "device_no_vote", 1);
        assert_eq!(finding["severity"], "critical", "{finding:#}");
    }
    let mut devices = devices.into_iter();
    devices.next().expect("a device on node 1").stop();
    let flags = watches[0].info().flags;
    assert_eq!(flags & QDEVICE_FLAGS, 0, "unregistered: {flags}");
}

fn a_device_behind_tls_keeps_one_of_two_nodes_quorate() {
    let mut cluster = cluster_of(
        2,
        &DeviceSpec {
            tls: true,
            ..DeviceSpec::default()
        },
    );
    let qnetd = Qnetd::start_with_tls(&cluster);
    let (mut watches, mut devices) = registered(&cluster, &qnetd);
    lose(&mut cluster, &mut watches, &[2], 1);
    let info = watches[0].info();
    assert_eq!(
        (info.total, info.quorum, info.expected),
        (2, 2, 3),
        "{info:?}"
    );
    assert!(devices[0].is_running());
}

/// Its vote is needed as soon as a second node is added.
fn a_device_keeps_running_beside_a_single_node() {
    let cluster = cluster_of(1, &DeviceSpec::default());
    let _qnetd = Qnetd::start(&cluster);
    let mut watch = cluster.watch(1, 1, false);
    let mut device = Qdevice::start(&cluster, 1);
    let votes = || (watch.info().flags & QDEVICE_FLAGS == QDEVICE_VOTES).then_some(());
    eventually(HANG, votes).expect("the device votes");
    assert!(device.is_running());
}

fn the_last_of_three_nodes_is_quorate_by_the_algorithm_lms() {
    let spec = DeviceSpec {
        algorithm: "lms",
        votes: None,
        ..DeviceSpec::default()
    };
    let mut cluster = cluster_of(3, &spec);
    let qnetd = Qnetd::start(&cluster);
    let mut watches: Vec<_> = [1, 2, 3]
        .map(|number| cluster.watch(number, 1, false))
        .into();
    let mut devices: Vec<_> = [1, 2, 3]
        .map(|number| Qdevice::start(&cluster, number))
        .into();
    // With lms, the device has as many votes as nodes may be lost.
    wait_votes(&mut watches, 5);
    qnetd.wait_clients(&cluster, 3);
    lose(&mut cluster, &mut watches, &[2, 3], 1);
    let info = watches[0].info();
    assert_eq!(
        (info.total, info.quorum, info.expected),
        (3, 3, 5),
        "{info:?}"
    );
    assert!(devices[0].is_running());
}

fn the_half_whose_heuristics_pass_is_quorate_after_a_partition() {
    let heuristics =
        "      mode: on\n      interval: 1000\n      exec_healthy: /usr/bin/test -e /run/healthy\n";
    let cluster = cluster_of(
        2,
        &DeviceSpec {
            heuristics,
            ..DeviceSpec::default()
        },
    );
    // Without heuristics, node 1 would win, because its node id is lower.
    assert!(
        cluster
            .run_on(2, "touch", ["/run/healthy"])
            .status
            .success()
    );
    let qnetd = Qnetd::start(&cluster);
    let (mut watches, mut devices) = registered(&cluster, &qnetd);
    let marks: Vec<_> = watches.iter_mut().map(Watch::mark).collect();
    let cut_at = now_ns();
    cluster.network().cut(&[1], &[2]);
    let told_at = watches[1].wait_quorum(marks[1], true, &[2]);
    watches[0].wait_quorum(marks[0], false, &[1]);
    println!(
        "alone and quorate {} ms after the cut",
        (told_at - cut_at) / 1_000_000
    );
    assert!(!watches[0].info().quorate);
    assert!(devices.iter_mut().all(Qdevice::is_running));
}

/// Kills nodes together with their qdevices, and prints the time until the survivor is quorate.
fn lose(
    cluster: &mut Cluster,
    watches: &mut [Watch],
    victims: &[NodeNumber],
    survivor: NodeNumber,
) {
    let watch = &mut watches[usize::from(survivor) - 1];
    let mark = watch.mark();
    let mut killed_at = 0;
    for &victim in victims {
        killed_at = cluster.node_mut(victim).kill();
        // The qdevice would lose its daemon anyway.
        cluster.host(victim).kill_all();
    }
    let told_at = watch.wait_quorum(mark, true, &[u32::from(survivor)]);
    println!(
        "alone and quorate {} ms after the kill",
        (told_at - killed_at) / 1_000_000
    );
}

fn new_cluster() -> Cluster {
    cluster_of(2, &DeviceSpec::default())
}

fn cluster_of(nodes: NodeNumber, device: &DeviceSpec) -> Cluster {
    Cluster::start(Spec {
        hosts: true,
        nodes,
        quorum: qdevice::settings(device),
        ..Spec::default()
    })
}

/// Starts a watcher and a qdevice on each node. Returns when each node counts three votes.
fn registered(cluster: &Cluster, qnetd: &Qnetd) -> (Vec<Watch>, Vec<Qdevice>) {
    let mut watches: Vec<_> = [1, 2].map(|number| cluster.watch(number, 1, false)).into();
    let devices: Vec<_> = [1, 2].map(|number| Qdevice::start(cluster, number)).into();
    wait_both_devices(cluster, qnetd, &mut watches);
    (watches, devices)
}

/// Waits until the device of each node votes.
fn wait_both_devices(cluster: &Cluster, qnetd: &Qnetd, watches: &mut [Watch]) {
    wait_votes(watches, 3);
    qnetd.wait_clients(cluster, 2);
    for watch in watches {
        // One device's vote counts for both nodes, so the other one may still be registering.
        let votes =
            || Some(watch.info()).filter(|info| info.flags & QDEVICE_FLAGS == QDEVICE_VOTES);
        let info = eventually(HANG, votes).expect("each device votes in the end");
        assert!(
            info.quorate && info.quorum == 2 && info.expected == 3,
            "{info:?}"
        );
    }
}

/// Waits until each node counts `total` votes in the whole cluster.
fn wait_votes(watches: &mut [Watch], total: u32) {
    let mut last: Vec<Info> = Vec::new();
    let counted = eventually(HANG, || {
        last = watches.iter_mut().map(Watch::info).collect();
        last.iter().all(|info| info.total == total).then_some(())
    });
    assert!(counted.is_some(), "no {total} votes: {last:#?}");
}

/// Registered, alive, casts its vote, and master wins.
const QDEVICE_FLAGS: u32 = 64 | 128 | 256 | 512;
/// All flags except master wins.
const QDEVICE_VOTES: u32 = 64 | 128 | 256;
