//! The [search for lost writes](lab::proxmox::search), and the rounds that once lost some.
//!
//! `FROM` and `SEEDS` select the random rounds of each cluster. `WRITES` has rounds to repeat, and
//! `WRITES_ROUNDS` says how often. Debian's corosync is only measured.

use std::{env, process::Command, time::Duration};

use lab::{
    Flavour, NodeNumber,
    faults::Round,
    proxmox::{
        Setup, Testbed,
        search::{
            ClusterShape,
            series::{RoundSeries, parse, search},
        },
    },
    rounds::{DISKS, setting},
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, idle_cluster};

pub(super) fn tests() -> Vec<Test> {
    if env::var_os("WRITES").is_some() {
        return system_tests![[MACHINES, DISKS] the_given_rounds_lose_no_write];
    }
    let mut tests = system_tests![
        [MACHINES, DISKS] random_faults_of_three_nodes_lose_no_write,
        [MACHINES, DISKS] random_faults_with_four_nodes_and_a_qdevice_lose_no_write,
        [MACHINES, DISKS] random_faults_of_five_nodes_lose_no_write,
        [MACHINES, DISKS] random_faults_with_a_qdevice_lose_no_write,
        [MACHINES, DISKS] random_faults_with_the_algorithm_lms_lose_no_write,
        [MACHINES, DISKS] an_old_vote_of_a_qdevice_allows_no_write,
        [MACHINES, DISKS] a_merge_before_the_vote_of_a_qdevice_loses_no_write,
        [MACHINES, DISKS] random_faults_with_an_arbiter_lose_no_write,
        [MACHINES, DISKS] random_faults_with_four_nodes_and_an_arbiter_lose_no_write,
        [MACHINES, DISKS] an_outdated_pmxcfs_never_writes_alone,
        [MACHINES, DISKS] a_writer_that_is_cut_off_loses_no_write,
        [MACHINES] a_minority_of_five_nodes_undoes_no_lock,
        [MACHINES] pmxcfs_rejoins_after_a_stall_of_its_daemon,
    ];
    if env::var_os("FULL").is_some() {
        tests.extend(system_tests![
            [MACHINES, DISKS] an_arbiter_lets_no_pair_write_in_turn,
            [MACHINES, DISKS] a_qdevice_lets_no_pair_write_in_turn,
        ]);
    }
    tests
}

fn random_faults_of_three_nodes_lose_no_write() {
    search(Flavour::under_test(), ClusterShape::Three);
}

fn random_faults_with_four_nodes_and_a_qdevice_lose_no_write() {
    search(Flavour::under_test(), ClusterShape::Four);
}

fn random_faults_of_five_nodes_lose_no_write() {
    search(Flavour::under_test(), ClusterShape::Five);
}

fn random_faults_with_a_qdevice_lose_no_write() {
    search(Flavour::under_test(), ClusterShape::Qdevice);
}

fn random_faults_with_the_algorithm_lms_lose_no_write() {
    search(Flavour::under_test(), ClusterShape::Lms);
}

fn random_faults_with_an_arbiter_lose_no_write() {
    search(Flavour::Ours, ClusterShape::Arbiter);
}

fn random_faults_with_four_nodes_and_an_arbiter_lose_no_write() {
    search(Flavour::Ours, ClusterShape::ArbiterFour);
}

/// One node misses writes. When it returns, it has quorum with the vote of a node whose pmxcfs is
/// out of the group.
fn an_outdated_pmxcfs_never_writes_alone() {
    run_known(&[
        "app-crash:3:30:0 restart:2:8:2 restart:1:16:9",
        "app-crash:1:6:0 app-crash:2:10:3 app-crash:3:10:3",
        "crash:2:11.4:0 cut:1:7.3:6.8",
        "restart:3:11.9:0 mute:1:8.2:8",
        "restart:2:12.9:0 cut:3:7.9:6",
        "restart:2:9.6:0 cut:3:12:0.4",
        "restart:1:11:0 cut:2:12:3",
        "restart:3:13:0 cut:1:12:4",
        "restart:2:15:0 cut:3:12:6",
        "restart:1:10.5:0 cut:3:12:2",
    ]);
}

fn an_arbiter_lets_no_pair_write_in_turn() {
    only_node_1_writes_alone(ClusterShape::Arbiter);
}

fn a_qdevice_lets_no_pair_write_in_turn() {
    only_node_1_writes_alone(ClusterShape::Qdevice);
}

/// In each round, node 1 writes alone and fails, and node 2 returns without those writes.
fn only_node_1_writes_alone(shape: ClusterShape) {
    let by_reboots = "power:2:25:0 power:1:35:18";
    let by_ports = "cut:2:18:0 cut:1:25:17.9";
    let by_pmxcfs_alone = "app-crash:2:12:0 app-crash:1:30:8";
    let merged_but_not_synchronised = "cut:2:12:0 app-crash:2:20:2 power:1:35:20";
    let mut series = RoundSeries::new(Flavour::Ours, shape);
    let mut halves = Vec::new();
    for round in [
        by_reboots,
        by_ports,
        by_pmxcfs_alone,
        merged_but_not_synchronised,
    ] {
        let report = series.run(&parse(round));
        halves.push((round, report.map(|it| it.writing_halves)));
    }
    series.finish();
    assert_eq!(series.excused, 0);
    for (round, halves) in halves {
        assert_eq!(halves, Some([vec![1]].into()), "{round}");
    }
}

/// Node 1 gets the vote while its daemon is stalled, and loses it to node 2 before it runs again.
fn an_old_vote_of_a_qdevice_allows_no_write() {
    let mut series = RoundSeries::new(Flavour::Ours, ClusterShape::Qdevice);
    for _ in 0..4 {
        series.run(&parse("pause:2:19:0 stall:1:18.4:8.7"));
    }
    series.finish();
    assert_eq!(series.excused, 0);
}

/// Each node forms a ring of its own after 6 s, and they merge before node 1 reaches the server again.
fn a_merge_before_the_vote_of_a_qdevice_loses_no_write() {
    let mut series = RoundSeries::new(Flavour::Ours, ClusterShape::Qdevice);
    for _ in 0..8 {
        series.run(&parse("split:2:3.5:0 mute:1:3.3:3.1"));
    }
    series.finish();
    assert_eq!(series.excused, 0);
}

/// The only sender usually holds the token, so it can still send after the cut.
fn a_writer_that_is_cut_off_loses_no_write() {
    let rounds = [
        "solo:1:2:0 cut:1:9:1",
        "solo:2:2:0 cut:2:9:1",
        "solo:3:2:0 cut:3:9:1",
    ];
    run_known(&rounds.repeat(4));
}

/// pmxcfs gets a write without quorum, leaves its group, and joins again. If it then reads an event from
/// before that join, it leaves again. That loop can end by chance, so the test looks for its start.
fn pmxcfs_rejoins_after_a_stall_of_its_daemon() {
    let mut bed = Testbed::start(Setup {
        write_interval: Duration::from_millis(20),
        ..Setup::new(3)
    });
    bed.patience = lab::HANG;
    if Flavour::under_test() == Flavour::Debian {
        bed.tolerate_losses();
    }
    for (writer, node) in [(2, 1), (3, 2), (1, 3), (2, 3)] {
        bed.inject(&parse(&format!("solo:{writer}:12:0 stall:{node}:9:1")));
        bed.recover();
        bed.run(
            node,
            &format!("! journalctl --unit pve-cluster | grep -E '{OLD_EVENT}'"),
        );
    }
}

/// Of node 4's last writes, only node 5 gets any. The majority then makes a single one.
fn a_minority_of_five_nodes_undoes_no_lock() {
    let mut bed = idle_cluster(Setup::new(5));
    for trial in 0..3 {
        lock_after_burst(&mut bed, trial, 4, &[1, 2, 3]);
    }
}

/// `writer` begins four writes that do not reach the `deaf` nodes, which are then cut off. The first
/// of those takes a lock. All nodes must have it when the network has healed. In trial 2, all daemons
/// restart before that.
fn lock_after_burst(bed: &mut Testbed, trial: u32, writer: NodeNumber, deaf: &[NodeNumber]) {
    let directories = format!("$(seq -f /etc/pve/priv/{trial}-%g 4)");
    bed.run(writer, &format!("mkdir {directories}"));
    // The token still passes. The ring needs longer than this to find another way for the writes.
    filter(bed, deaf, DROP_LARGE);
    let burst =
        format!("for parent in {directories}; do mkdir $parent/$(printf %0240d 0) & done; wait");
    let burst = bed.spawn(writer, &burst);
    bed.observe(Duration::from_millis(300));
    let mut others = bed.nodes();
    others.retain(|node| !deaf.contains(node));
    bed.machines.network().cut(&others, deaf);
    filter(bed, deaf, "delete table ip narrow");
    let has_split = format!("corosync-quorumtool -s | grep 'Nodes: *{}$'", deaf.len());
    bed.await_condition(deaf[0], &has_split);
    let lock = format!("/etc/pve/priv/lock/trial-{trial}");
    bed.await_condition(deaf[0], &format!("mkdir {lock}"));
    if trial == 2 {
        for node in bed.nodes() {
            bed.run(node, "systemctl restart corosync");
        }
    }

    bed.machines.network().heal();
    bed.machines.wait_ring(&bed.nodes());
    for node in bed.nodes() {
        bed.await_condition(node, "timeout 5 touch /etc/pve/nudges/0");
    }
    for node in bed.nodes() {
        bed.run(node, &format!("ls {lock}"));
    }
    bed.finish(burst);
}

const DROP_LARGE: &str = "table ip narrow { chain input { type filter hook input priority 0; meta length > 250 drop; }; }";

fn filter(bed: &Testbed, nodes: &[NodeNumber], rules: &str) {
    for &node in nodes {
        let namespace = bed.machines.network().node(node);
        let status = namespace.enter(|| Command::new("nft").arg(rules).status());
        assert!(status.expect("run nft").success(), "{rules}");
    }
}

/// The text is `[corosync] [SHAPE] ROUND[; ROUND ...]`.
fn the_given_rounds_lose_no_write() {
    let text = env::var("WRITES").expect("it is set");
    let (flavour, text) = match text.strip_prefix("corosync ") {
        Some(rest) => (Flavour::Debian, rest),
        None => (Flavour::under_test(), text.as_str()),
    };
    let mut shapes = ClusterShape::ALL.into_iter();
    let named = shapes.find_map(|shape| Some((shape, text.strip_prefix(shape.name())?)));
    let (shape, text) = named.unwrap_or((ClusterShape::Three, text));
    let rounds: Vec<Round> = text.split(';').map(parse).collect();

    let mut series = RoundSeries::new(flavour, shape);
    for _ in 0..setting("WRITES_ROUNDS").unwrap_or(1) {
        for round in &rounds {
            series.run(round);
        }
    }
    series.finish();
}

/// Runs the first three rounds, or all with `FULL=1`. None may need an excuse.
fn run_known(rounds: &[&str]) {
    let count = if env::var_os("FULL").is_some() {
        rounds.len()
    } else {
        3
    };
    let mut series = RoundSeries::new(Flavour::under_test(), ClusterShape::Three);
    for round in &rounds[..count] {
        series.run(&parse(round));
    }
    series.finish();
    assert!(series.excused == 0 || series.flavour == Flavour::Debian);
}

/// What pmxcfs or its stand-in logs when it reads an event from before its join.
const OLD_EVENT: &str = "left the process group|unknown mode|is no member|before the join";
