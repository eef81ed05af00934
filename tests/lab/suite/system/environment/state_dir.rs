//! The state directory of real daemons: full, read-only, damaged, lost, and with an interrupted
//! write.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use lab::{
    Client, ClientOptions, Cluster, Event, NodeNumber, Spec, StateFault, compile, median, sandbox,
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libcpg;
    system_tests![
        [Libcpg] membership_changes_are_quick_while_a_state_directory_is_full,
        [Libcpg] membership_changes_are_quick_while_a_state_directory_is_read_only,
        [Libcpg] membership_changes_are_quick_while_a_state_directory_hangs,
        [Libcpg] a_daemon_starts_into_its_cluster_although_its_state_directory_takes_no_write,
        [] a_disk_that_is_slow_at_boot_costs_no_vote,
        [] a_slow_disk_gives_no_quorum_to_a_node_that_lists_only_itself,
        [Libcpg] a_daemon_killed_at_any_moment_finds_a_good_record_and_repeats_no_ring,
        [Libcpg] a_daemon_that_finds_no_good_record_says_so_and_repeats_no_ring,
    ]
}

/// The longest time from the end or start of a daemon to the new membership.
const CHANGE_MAX: Duration = Duration::from_secs(2);

/// The number of membership changes during each fault.
const CHANGES: usize = 10;

fn membership_changes_are_quick_while_a_state_directory_is_full() {
    changes_are_quick_during(StateFault::Full, "No space left on device");
}

fn membership_changes_are_quick_while_a_state_directory_is_read_only() {
    changes_are_quick_during(StateFault::ReadOnly, "Read-only file system");
}

fn membership_changes_are_quick_while_a_state_directory_hangs() {
    changes_are_quick_during(StateFault::Hanging, "has not answered for");
}

fn changes_are_quick_during(fault: StateFault, reason: &str) {
    let runs = [(); 3].map(|()| time_changes(fault, reason));
    println!("{fault:?}: changes took {runs:?}");
    // Each change has its own median, because a daemon might wait for its disk only in the first
    // one.
    for change in 0..CHANGES {
        let took = runs.each_ref().map(|run| run[change]);
        assert!(
            median(&took) < CHANGE_MAX,
            "{fault:?}: change {change} took {took:?}"
        );
    }
}

/// Node 2 ends and starts repeatedly while node 3 cannot store anything. All nodes must keep
/// running, including node 3. Returns the time of each change.
fn time_changes(fault: StateFault, reason: &str) -> Vec<Duration> {
    let mut cluster = Cluster::new(Spec {
        ..Spec::default().shipped()
    });
    cluster.node_mut(3).put_state_on_tmpfs();
    for number in 1..=3 {
        cluster.start_node(number);
    }
    let mut clients = [1, 3].map(|number| cluster.client(number, &ClientOptions::default()));
    clients
        .iter_mut()
        .for_each(|client| client.wait_for_last_ring(&[1, 2, 3]));
    cluster.node_mut(3).break_state(fault);

    let mut took = Vec::new();
    for round in 0..CHANGES {
        let marks = clients.each_mut().map(Client::mark);
        let (since, members): (_, &[u32]) = match round % 2 {
            0 => (cluster.node_mut(2).kill(), &[1, 3]),
            _ => (cluster.start_node(2), &[1, 2, 3]),
        };
        let told = clients
            .iter_mut()
            .zip(marks)
            .map(|(client, mark)| client.wait_ring(mark, members));
        let told = told.max().expect("two clients");
        took.push(Duration::from_nanos(told.saturating_sub(since)));
    }
    cluster.node(3).wait_log(reason);
    let log = cluster.node(3).log();
    let lines: Vec<_> = log
        .lines()
        .filter(|line| line.contains("state directory") && line.contains(reason))
        .collect();
    assert_eq!(lines.len(), 1, "{lines:#?}");
    assert!(
        lines[0].contains("/state") && lines[0].contains("a restart is not needed"),
        "{}",
        lines[0]
    );

    cluster.node_mut(3).fix_state(fault);
    cluster
        .node(3)
        .wait_log("the state directory can be written again");
    clients.iter().for_each(assert_no_ring_twice);
    took
}

fn a_daemon_starts_into_its_cluster_although_its_state_directory_takes_no_write() {
    for fault in [StateFault::Full, StateFault::ReadOnly] {
        let mut cluster = Cluster::new(Spec::default());
        cluster.node_mut(3).put_state_on_tmpfs();
        cluster.node_mut(3).break_state(fault);
        for number in 1..=3 {
            cluster.start_node(number);
        }
        let mut client = cluster.client(1, &ClientOptions::default());
        client.wait_for_last_ring(&[1, 2, 3]);
        cluster.node_mut(3).wait_ready();
        cluster.node(3).wait_log("a restart is not needed");
        cluster.node_mut(3).fix_state(fault);
        cluster
            .node(3)
            .wait_log("the state directory can be written again");
        assert_no_ring_twice(&client);
    }
}

fn a_disk_that_is_slow_at_boot_costs_no_vote() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    cluster.wait_quorum(&[1, 2, 3]);
    for number in 1..=3 {
        cluster.node_mut(number).terminate();
        cluster.node_mut(number).wait_end();
    }
    cluster.start_node(1);
    start_on_slow_disk(&mut cluster, 2);
    cluster.wait_quorum(&[1, 2]);
}

/// Only its stored votes tell node 1 that the others exist.
fn a_slow_disk_gives_no_quorum_to_a_node_that_lists_only_itself() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    cluster.wait_quorum(&[1, 2, 3]);
    cluster.node_mut(1).terminate();
    cluster.node_mut(1).wait_end();
    cluster.node(1).edit_config(|text| {
        let others = text.find("[[nodelist.node]]\nnodeid = 2");
        text[..others.expect("node 2 is listed")].to_owned()
    });
    start_on_slow_disk(&mut cluster, 1);
    cluster.wait_ring(&[1]);
    cluster.wait_quorum(&[2, 3]);
    assert!(cluster.metrics(1).contains("\ncorosync_quorate 0"));
}

/// Starts a daemon on a disk that completes no `fsync` in the first 6 s.
fn start_on_slow_disk(cluster: &mut Cluster, number: NodeNumber) {
    let hang = sandbox::root().join("hang");
    fs::write(&hang, "").expect("write a file");
    let library = compile("slow_fsync", &["-shared", "-fPIC"]);
    let preload = format!("LD_PRELOAD={}", library.display());
    let switch = format!("FSYNC_WAITS={}", hang.display());
    cluster
        .node_mut(number)
        .start_through(["env", &preload, &switch]);
    cluster.start_node(number);
    let node = cluster.node_mut(number);
    assert!(
        !node.is_ready_within(Duration::from_secs(6)),
        "it has gone on without its votes"
    );
    fs::remove_file(hang).expect("remove a file");
    node.wait_ready();
}

fn a_daemon_killed_at_any_moment_finds_a_good_record_and_repeats_no_ring() {
    let mut cluster = Cluster::start(Spec {
        token_ms: Some(400),
        ..Spec::default()
    });
    let mut client = cluster.client(1, &ClientOptions::default());
    client.wait_ring(0, &[1, 2, 3]);
    let mut highest = mark_of(&cluster);
    for round in 0..KILLS {
        // Most kills happen during the start, when the daemon writes; some after it has joined a
        // ring.
        let wait = if round % 8 == 7 { 600 } else { round * 7 % 40 };
        cluster
            .node_mut(3)
            .is_ready_within(Duration::from_millis(wait));
        cluster.node_mut(3).kill();
        let mark = mark_of(&cluster);
        assert!(mark >= highest, "round {round}: {mark:x} after {highest:x}");
        highest = mark;
        cluster.start_node(3);
    }
    cluster.node_mut(3).wait_ready();
    client.wait_for_last_ring(&[1, 2, 3]);
    assert!(!cluster.node(3).log().contains("cannot use the stored"));
    assert_no_ring_twice(&client);
}

const KILLS: u64 = 48;

fn a_daemon_that_finds_no_good_record_says_so_and_repeats_no_ring() {
    let mut cluster = Cluster::start(Spec {
        token_ms: Some(400),
        ..Spec::default()
    });
    let mut client = cluster.client(1, &ClientOptions::default());
    client.wait_ring(0, &[1, 2, 3]);
    let yesterday = fs::read(record(&cluster)).expect("read a record");
    let damages: [(&str, Damage); 5] = [
        (
            "loaded the ring sequence from the state directory",
            |cluster, yesterday| {
                fs::write(record(cluster), yesterday).expect("write a record");
            },
        ),
        ("this is the first start of this node", |cluster, _| {
            fs::remove_dir_all(cluster.node(3).directory().join("state"))
                .expect("remove a directory");
        }),
        ("bytes long instead of", |cluster, _| {
            fs::write(record(cluster), "").expect("write a file");
        }),
        ("its content is damaged", |cluster, yesterday| {
            fs::write(record(cluster), vec![b'x'; yesterday.len()]).expect("write a file");
        }),
        ("it belongs to node 1", |cluster, _| {
            let foreign = cluster.node(1).directory().join("state/ringid_1");
            fs::copy(foreign, record(cluster)).expect("copy a record");
        }),
    ];
    stop_node_3(&mut cluster, &mut client);
    for (said, damage) in damages {
        damage(&cluster, &yesterday);
        let before = cluster.node(3).log().len();
        let mark = client.mark();
        cluster.start_node(3);
        client.wait_ring(mark, &[1, 2, 3]);
        // The log is complete only after the daemon has ended.
        stop_node_3(&mut cluster, &mut client);
        let log = cluster.node(3).log();
        assert!(log[before..].contains(said), "{said}: {}", &log[before..]);
        assert_no_ring_twice(&client);
    }
}

fn stop_node_3(cluster: &mut Cluster, client: &mut Client) {
    let mark = client.mark();
    cluster.node_mut(3).terminate();
    cluster.node_mut(3).wait_end();
    client.wait_ring(mark, &[1, 2]);
}

/// Damages node 3's record while its daemon does not run.
type Damage = fn(&Cluster, &[u8]);

fn record(cluster: &Cluster) -> PathBuf {
    cluster.node(3).directory().join("state/ringid_3")
}

/// The ring sequence in node 3's record. The record must exist and be complete.
fn mark_of(cluster: &Cluster) -> u64 {
    let text = fs::read_to_string(record(cluster)).expect("read a record");
    let mark = text
        .split(' ')
        .find_map(|word| word.strip_prefix("mark="))
        .expect("it has a mark");
    u64::from_str_radix(mark, 16).expect("a number")
}

/// The representative and the sequence of each ring that the client was notified of.
fn rings(history: &[Event]) -> Vec<(u32, u64)> {
    let ring = |event: &Event| match event {
        Event::Ring { rep, seq, .. } => Some((*rep, *seq)),
        _ => None,
    };
    history.iter().filter_map(ring).collect()
}

fn assert_no_ring_twice(client: &Client) {
    let told = rings(client.history());
    let seqs: BTreeSet<u64> = told.iter().map(|&(_, seq)| seq).collect();
    assert_eq!(seqs.len(), told.len(), "{told:?}");
    assert!(told.is_sorted_by_key(|&(_, seq)| seq), "{told:?}");
}
