//! Local users who attack a real daemon: with locks of files, and with names.

use std::{collections::BTreeSet, fs, net::UdpSocket, path::PathBuf, thread};

use corosync_client::{Error, cpg::Client};
use lab::{
    Cluster, Flavour, HANG, Network, PORT, Program, Spec, become_user, eventually, sandbox,
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::DebianCorosync;
    system_tests![
        [DebianCorosync] a_user_who_locks_a_file_of_its_connection_delays_nobody_else,
        [DebianCorosync] a_user_who_locks_the_base_directory_does_not_keep_root_out,
        [DebianCorosync] a_user_who_locks_proc_keeps_nobody_out,
        [DebianCorosync] corosyncs_cmapctl_prints_no_control_character_of_a_process_name,
    ]
}

/// Users without accounts, who may use the cluster.
const ATTACKER: u32 = 4711;
const BYSTANDER: u32 = 4712;

fn cluster(nodes: u8) -> Cluster {
    let cluster = Cluster::start(Spec {
        flavour: Flavour::Ours,
        nodes,
        token_ms: Some(5000),
        ..Spec::default()
    });
    for (node, uid) in (1..=nodes).flat_map(|node| [(node, ATTACKER), (node, BYSTANDER)]) {
        let key = format!("uidgid.uid.{uid}");
        let granted = cluster.run_on(
            node,
            "/usr/sbin/corosync-cmapctl",
            ["-s", &key, "str", "use"],
        );
        assert!(granted.status.success(), "{granted:?}");
    }
    cluster
}

/// Starts `lock_holder.py`, and waits until it has done its part. `None`: the kernel does not allow
/// it.
fn attack(cluster: &Cluster, what: &str) -> Option<Program> {
    let mut command = cluster.command(1, "/usr/bin/python3");
    let mut attacker = Program::start(command.args(["-c", include_str!("lock_holder.py"), what]));
    let outcome = attacker.wait_word("outcome");
    println!("{outcome}");
    (outcome == "done").then_some(attacker)
}

/// Whether a new client of this user gets a reply. It runs on a thread that is not waited for,
/// because it could hang.
fn is_served(cluster: &Cluster, uid: u32) -> bool {
    let client = cluster.network().node(1).enter(|| {
        thread::spawn(move || {
            if uid != 0 {
                become_user(uid);
            }
            Client::connect(None)
                .and_then(|client| client.local_get())
                .is_ok()
        })
    });
    eventually(HANG, || client.is_finished().then_some(())).is_some()
        && client.join().expect("no panic")
}

/// Checks that others are served while one thread of the daemon waits for a lock in the kernel.
fn assert_serves_while_blocked(cluster: &Cluster, daemon: u32) {
    // Any thread can be in that state for a moment, so the same one must stay in it.
    let stays_blocked = || {
        let before = blocked_threads(daemon);
        before.first()?;
        assert!(is_served(cluster, 0) && is_served(cluster, BYSTANDER));
        (!before.is_disjoint(&blocked_threads(daemon))).then_some(())
    };
    assert!(
        eventually(HANG, stays_blocked).is_some(),
        "the attack blocks no thread"
    );
}

/// The threads in uninterruptible sleep, each with its counts of context switches.
fn blocked_threads(process: u32) -> BTreeSet<(PathBuf, String)> {
    let describe = |thread: PathBuf| {
        let status = fs::read_to_string(thread.join("status")).ok()?;
        let switches = status.lines().filter(|it| it.contains("ctxt_switches"));
        let is_blocked = status.contains("State:\tD");
        is_blocked.then(|| (thread, switches.collect()))
    };
    let threads = fs::read_dir(format!("/proc/{process}/task")).expect("it runs");
    let threads = threads.flatten().map(|thread| thread.path());
    threads.filter_map(describe).collect()
}

/// The daemon exits, so that the next one can start, although one of its threads is blocked.
fn assert_frees_its_sockets(cluster: &mut Cluster) {
    cluster.node_mut(1).terminate();
    let is_free = || {
        UdpSocket::bind((Network::address(1), PORT)).is_ok()
            && matches!(Client::connect(None), Err(Error::NotRunning(_)))
    };
    assert!(
        cluster
            .network()
            .node(1)
            .enter(|| eventually(HANG, || is_free().then_some(())))
            .is_some()
    );
}

fn a_user_who_locks_a_file_of_its_connection_delays_nobody_else() {
    let mut cluster = cluster(1);
    let Some(_attacker) = attack(&cluster, "file") else {
        return;
    };
    let daemon = cluster.node_mut(1).daemon().pid();
    assert_serves_while_blocked(&cluster, daemon);
    assert_frees_its_sockets(&mut cluster);
}

fn a_user_who_locks_the_base_directory_does_not_keep_root_out() {
    let mut cluster = cluster(1);
    assert!(is_served(&cluster, BYSTANDER));
    let Some(_attacker) = attack(&cluster, "directory") else {
        return;
    };
    let daemon = cluster.node_mut(1).daemon().pid();
    assert_serves_while_blocked(&cluster, daemon);
    assert_frees_its_sockets(&mut cluster);
}

fn a_user_who_locks_proc_keeps_nobody_out() {
    let mut cluster = cluster(1);
    // This process can still use the entries of `/proc` that it has looked up before.
    let daemon = cluster.node_mut(1).daemon().pid();
    fs::metadata(format!("/proc/{daemon}/task")).expect("it runs");
    let Some(_attacker) = attack(&cluster, "proc") else {
        return;
    };
    assert_serves_while_blocked(&cluster, daemon);
    cluster.node(1).wait_log("was disconnected");
    assert_frees_its_sockets(&mut cluster);
}

fn corosyncs_cmapctl_prints_no_control_character_of_a_process_name() {
    let cluster = cluster(1);
    // On a very busy machine, the daemon does not wait for the name.
    let shows_name = || {
        let _attacker = attack(&cluster, "name");
        let stats = cluster
            .run_on(
                1,
                "/usr/sbin/corosync-cmapctl",
                ["-m", "stats", "stats.ipcs."],
            )
            .stdout;
        assert!(
            stats.iter().all(|byte| matches!(byte, b'\n' | b' '..=b'~')),
            "{}",
            stats.escape_ascii()
        );
        String::from_utf8_lossy(&stats)
            .contains(r"procname (str) = \x1b[2J\nx\x9b")
            .then_some(())
    };
    assert!(eventually(HANG, shows_name).is_some());
}
