//! Local users who attack a real daemon: with locks of files, with names, and with messages.

use std::{
    fs,
    net::UdpSocket,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    CsError, Error, Guarantee,
    cpg::{Client, Event, GroupName},
};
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
        [DebianCorosync] a_user_who_joins_floods_and_leaves_gets_no_slow_reader_of_root_disconnected,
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

/// Waits until a thread of the daemon waits for a lock in the kernel.
fn wait_blocked(daemon: u32) {
    let is_blocked = || {
        let mut threads = fs::read_dir(format!("/proc/{daemon}/task"))
            .expect("it runs")
            .flatten();
        threads.find(|thread| {
            fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| stat.contains(") D "))
        })
    };
    assert!(
        eventually(HANG, is_blocked).is_some(),
        "the attack blocks no thread"
    );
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
    wait_blocked(cluster.node_mut(1).daemon().pid());
    assert!(is_served(&cluster, 0) && is_served(&cluster, BYSTANDER));
    assert_frees_its_sockets(&mut cluster);
}

fn a_user_who_locks_the_base_directory_does_not_keep_root_out() {
    let mut cluster = cluster(1);
    assert!(is_served(&cluster, BYSTANDER));
    let Some(_attacker) = attack(&cluster, "directory") else {
        return;
    };
    wait_blocked(cluster.node_mut(1).daemon().pid());
    assert!(is_served(&cluster, 0) && is_served(&cluster, BYSTANDER));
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
    wait_blocked(daemon);
    assert!(is_served(&cluster, 0) && is_served(&cluster, BYSTANDER));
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

fn a_user_who_joins_floods_and_leaves_gets_no_slow_reader_of_root_disconnected() {
    /// Far more than the daemon queues for one client.
    const FLOOD_BYTES: usize = 128 << 20;
    static MESSAGE: [u8; 1 << 16] = [0; 1 << 16];
    let cluster = cluster(3);
    let group = GroupName::new(b"flooded").expect("short");
    let member = || {
        let client = Client::connect_within(None, HANG).expect("connected");
        // All clients have the same process id, and the daemon may not have noticed yet that the
        // last one is gone.
        let join = || {
            Some(client.join(group))
                .filter(|joined| !matches!(joined, Err(Error::Service(CsError::Exist))))
        };
        eventually(HANG, join).expect("in time").expect("joined");
        client
    };
    let reader = cluster.network().node(1).enter(member);
    let (sent, is_over) = (AtomicUsize::new(0), AtomicBool::new(false));
    let flood = || {
        become_user(ATTACKER);
        while !is_over.load(Ordering::Relaxed) {
            let client = member();
            for _ in 0..32 {
                while client
                    .try_multicast(Guarantee::Agreed, &MESSAGE)
                    .is_err_and(|error| matches!(error, Error::WouldBlock))
                {
                    drop(client.dispatch(Some(Duration::from_millis(1))));
                }
                sent.fetch_add(MESSAGE.len(), Ordering::Relaxed);
            }
        }
    };
    thread::scope(|scope| {
        let attackers = [2, 3].map(|node| {
            let namespace = cluster.network().node(node);
            scope.spawn(move || namespace.enter(flood))
        });
        // The reader is slow until the flood is through, or has made no progress for a while.
        let (mut progress, mut is_connected) = ((0, Instant::now()), true);
        while progress.0 < FLOOD_BYTES && progress.1.elapsed() < Duration::from_secs(3) {
            is_connected &= reader.dispatch(Some(Duration::ZERO)).is_ok();
            thread::sleep(Duration::from_millis(200));
            let sent = sent.load(Ordering::Relaxed);
            if sent > progress.0 {
                progress = (sent, Instant::now());
            }
        }
        is_over.store(true, Ordering::Relaxed);
        println!("the attacker has sent {} MiB", progress.0 >> 20);
        while !attackers.iter().all(thread::ScopedJoinHandle::is_finished) {
            is_connected &= reader.dispatch(Some(Duration::from_millis(10))).is_ok();
        }
        assert!(is_connected, "the reader was disconnected");
    });
    while matches!(
        reader.try_multicast(Guarantee::Agreed, b"end"),
        Err(Error::WouldBlock)
    ) {
        reader
            .dispatch(Some(Duration::from_millis(10)))
            .expect("connected");
    }
    let next = || {
        reader
            .dispatch(Some(HANG))
            .expect("connected")
            .expect("an event")
    };
    while !matches!(next(), Event::Deliver { message, .. } if message[..] == *b"end") {}
}
