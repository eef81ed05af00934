//! Root's clients are admitted at real-time priority, and a flood of connections gains nothing by it.

use std::{
    fs,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixStream},
    },
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    Guarantee,
    cpg::{Client, Event, GroupName},
};
use lab::{
    Cluster, Flavour, HANG, Spec, become_user, eventually, median,
    sandbox::{Need, Outcome, Test},
    system_tests,
};

pub(crate) fn tests() -> Vec<Test> {
    system_tests![
        [Need::DebianCorosync] a_flood_of_connections_ends_the_priority_of_admission_and_not_the_ring,
    ]
}

fn a_flood_of_connections_ends_the_priority_of_admission_and_not_the_ring() -> Outcome {
    // This thread times the ring, so it must not wait for a CPU itself.
    let real_time = Command::new("chrt")
        .args(["--rr", "--reset-on-fork", "--pid", "50"])
        .arg(rustix::thread::gettid().as_raw_pid().to_string())
        .output();
    if !real_time.is_ok_and(|output| output.status.success()) {
        return Outcome::Skipped("it needs real-time scheduling".to_owned());
    }
    let mut cluster = Cluster::start(Spec {
        flavour: Flavour::Ours,
        nodes: 2,
        token_ms: Some(5000),
        ..Spec::default()
    });
    let daemon = cluster.node_mut(1).daemon().pid();
    let rings = || cluster.node(1).log().matches("new ring of").count();
    let before = rings();
    let key = format!("uidgid.uid.{USER}");
    let granted = cluster.run_on(1, "/usr/sbin/corosync-cmapctl", ["-s", &key, "str", "use"]);
    assert!(granted.status.success(), "{granted:?}");
    let node = cluster.network().node(1);
    let connect = |uid| {
        node.enter(|| {
            become_user(uid);
            Client::connect(None).expect("connected")
        })
    };
    let await_priorities = |name, expected: &[u32]| {
        let found = eventually(HANG, || {
            (priorities(daemon, name) == expected).then_some(())
        });
        assert!(found.is_some(), "{name}: {:?}", priorities(daemon, name));
    };
    // The user's thread starts after the acceptor has its priority, and must not inherit that.
    let (root, _user) = (connect(0), connect(USER));
    root.join(GroupName::new(b"flood").expect("short"))
        .expect("joined");
    await_priorities("acceptor", &[1]);
    await_priorities("client-files", &[0, 1]);
    println!("without a flood: {}", round_trips(&root));

    let address = SocketAddr::from_abstract_name(format!("{:\0<107}", "cpg")).expect("it fits");
    let dial = || drop(UnixStream::connect_addr(&address).expect("it listens"));
    let open = || drop(Client::connect(None));
    let floods = [
        (STRANGER, &dial as &(dyn Fn() + Sync), "acceptor", &[0][..]),
        (USER, &dial, "acceptor", &[0]),
        (0, &open, "client-files", &[0, 0]),
    ];
    for (uid, connect, name, lowered) in floods {
        let (is_over, end) = (AtomicBool::new(false), Instant::now() + 2 * HANG);
        let flood = || {
            become_user(uid);
            while !is_over.load(Ordering::Relaxed) && Instant::now() < end {
                connect();
            }
        };
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| node.enter(flood));
            }
            await_priorities(name, lowered);
            println!("user {uid} floods: {}", round_trips(&root));
            is_over.store(true, Ordering::Relaxed);
        });
        // No client has to pay for the flood by being the next one.
        await_priorities("acceptor", &[1]);
        await_priorities("client-files", &[0, 1]);
    }
    assert!(before > 0);
    assert_eq!((rings(), cluster.longest_pause()), (before, Duration::ZERO));
    Outcome::Holds
}

/// Sends safe messages, each after the one before has come back. Returns their times as text.
fn round_trips(client: &Client) -> String {
    let round_trip = |_| {
        let start = Instant::now();
        client.multicast(Guarantee::Safe, b"ping").expect("sent");
        loop {
            match client.dispatch(Some(HANG)).expect("connected") {
                Some(Event::Deliver { .. }) => return start.elapsed(),
                Some(_) => {}
                None => panic!("the ring does not deliver"),
            }
        }
    };
    let times: Vec<Duration> = (0..500).map(round_trip).collect();
    format!(
        "median {:?}, longest {:?}",
        median(&times),
        times.iter().max().expect("there are some")
    )
}

/// The real-time priorities of the threads with this name, in ascending order.
fn priorities(process: u32, name: &str) -> Vec<u32> {
    let priority = |thread: fs::DirEntry| {
        let stat = fs::read_to_string(thread.path().join("stat")).ok()?;
        let (_, fields) = stat.split_once(&format!("({name})"))?;
        // Field 40 of proc_pid_stat(5). Those after the name start with the third.
        fields.split_whitespace().nth(40 - 3)?.parse().ok()
    };
    let threads = fs::read_dir(format!("/proc/{process}/task")).expect("it runs");
    let mut found: Vec<u32> = threads.flatten().filter_map(priority).collect();
    found.sort_unstable();
    found
}

/// Users without accounts. Only the first may connect.
const USER: u32 = 4711;
const STRANGER: u32 = 4712;
