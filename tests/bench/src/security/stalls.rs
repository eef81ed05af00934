//! Clients of another user try to overload the daemon's main loop. Meanwhile a client of root
//! measures its response time.

use std::{
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixStream},
    },
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use corosync_client::{Error, Guarantee, cfg, cmap, cpg, evs};

use lab::{ATTEMPTS, Cluster, Flavour, HANG, Spec, become_user, sandbox::run};

use super::Table;

/// What the clients of a user do at the same time.
struct Attack {
    /// What the user does, for the table.
    does: &'static str,
    /// The right of the user. `None`: it may not connect.
    right: Option<&'static str>,
    clients: usize,
    /// What one client does until the end, or until its connection ends. Then it begins again. With
    /// its number.
    act: fn(usize, &AtomicBool) -> Result<(), Error>,
}

const ATTACKS: [Attack; 8] = [
    Attack {
        does: "connects and hangs up",
        right: None,
        clients: 4,
        act: hang_up,
    },
    Attack {
        does: "opens and closes cmap",
        right: Some("read"),
        clients: 8,
        act: open_and_close,
    },
    Attack {
        does: "reads all statistics",
        right: Some("read"),
        clients: 30,
        act: read_statistics,
    },
    Attack {
        does: "joins and leaves groups",
        right: Some("use"),
        clients: 30,
        act: join_and_leave,
    },
    Attack {
        does: "sends 1 MB to 40 clients",
        right: Some("use"),
        clients: 41,
        act: send_to_many,
    },
    Attack {
        does: "leaves floods unread",
        right: Some("use"),
        clients: 41,
        act: leave_unread,
    },
    Attack {
        does: "sets what 40 clients track",
        right: Some("manage"),
        clients: 41,
        act: change_for_many,
    },
    Attack {
        does: "reloads",
        right: Some("manage"),
        clients: 4,
        act: reload,
    },
];

pub(super) fn measure(seconds: usize, table: &mut Table) {
    // As run-corosync-ipc.mount does.
    run(Command::new("sh").args(["-c", MOUNT]));
    let cluster = Cluster::start(Spec {
        flavour: Flavour::Ours,
        token_ms: None,
        ..Spec::default()
    });
    let before = rings(&cluster);
    let time = Duration::from_secs(seconds as u64);
    let mut add = |figure: &str, attack: Option<&Attack>, user| {
        // A busy machine can only make it worse.
        let mut longest = Duration::MAX;
        for _ in 0..ATTEMPTS {
            longest = longest.min(longest_answer(&cluster, attack, user, time));
            if longest <= STALL_MAX {
                break;
            }
        }
        table.add(
            figure,
            longest.as_secs_f64() * 1e3,
            "ms",
            STALL_MAX.as_secs_f64() * 1e3,
        );
    };
    add("longest response time for root", None, USER_FIRST);
    for (attack, user) in ATTACKS.iter().zip(USER_FIRST..) {
        let right = attack
            .right
            .map_or("has no right".to_owned(), |right| format!("may `{right}`"));
        add(
            &format!("the same while a user who {right} {}", attack.does),
            Some(attack),
            user,
        );
    }
    table.add(
        "membership changes meanwhile",
        (rings(&cluster) - before) as f64,
        "",
        0.0,
    );
}

/// The number of rings that node 1 has installed.
fn rings(cluster: &Cluster) -> u64 {
    let count = cluster.network().node(1).enter(|| {
        let map = cmap::Client::connect_within(None, HANG)?;
        map.use_map(cmap::MapId::Stats)?;
        map.get("stats.srp.operational_entered")
    });
    match count {
        Ok(cmap::Value::U64(count)) => count,
        other => panic!("{other:?}"),
    }
}

/// The longest time that node 1 takes to answer a client of root during an attack.
fn longest_answer(
    cluster: &Cluster,
    attack: Option<&Attack>,
    user: u32,
    time: Duration,
) -> Duration {
    let longest = cluster.network().node(1).enter(|| {
        let map = cmap::Client::connect_within(None, HANG)?;
        if let Some(right) = attack.and_then(|attack| attack.right) {
            map.set(&format!("uidgid.uid.{user}"), right.into())?;
        }
        let is_over = AtomicBool::new(false);
        thread::scope(|scope| {
            let clients = attack
                .into_iter()
                .flat_map(|attack| (0..attack.clients).map(move |number| (number, attack.act)));
            for (number, act) in clients {
                let is_over = &is_over;
                scope.spawn(move || {
                    become_user(user);
                    while !is_over.load(Ordering::Relaxed) {
                        if act(number, is_over).is_err() {
                            thread::sleep(PAUSE);
                        }
                    }
                });
            }
            use_real_time_priority();
            let longest = ask(&map, time);
            is_over.store(true, Ordering::Relaxed);
            longest
        })
    });
    longest.unwrap_or_else(|error: Error| panic!("node 1 does not answer root: {error}"))
}

fn ask(map: &cmap::Client, time: Duration) -> Result<Duration, Error> {
    let (begin, mut longest) = (Instant::now(), Duration::ZERO);
    while begin.elapsed() < time {
        let start = Instant::now();
        map.get("totem.version")?;
        longest = longest.max(start.elapsed());
        thread::sleep(PAUSE);
    }
    Ok(longest)
}

/// Lets this thread run before those of ordinary priority, as the daemon's loop does. Without root,
/// the attackers' need for the CPU counts, too.
fn use_real_time_priority() {
    let parameters = libc::sched_param { sched_priority: 1 };
    // SAFETY: the call reads only `parameters`, which lives until it returns.
    unsafe { libc::sched_setscheduler(0, libc::SCHED_RR, &raw const parameters) };
}

fn hang_up(_: usize, is_over: &AtomicBool) -> Result<(), Error> {
    // libqb pads the names of sockets with zeros.
    let mut name = [0; 107];
    name[..3].copy_from_slice(b"cpg");
    let address = SocketAddr::from_abstract_name(name)?;
    while !is_over.load(Ordering::Relaxed) {
        drop(UnixStream::connect_addr(&address)?);
    }
    Ok(())
}

fn open_and_close(_: usize, _: &AtomicBool) -> Result<(), Error> {
    cmap::Client::connect(None).map(drop)
}

fn read_statistics(_: usize, is_over: &AtomicBool) -> Result<(), Error> {
    let map = cmap::Client::connect(None)?;
    map.use_map(cmap::MapId::Stats)?;
    while !is_over.load(Ordering::Relaxed) {
        map.entries("")?;
    }
    Ok(())
}

fn join_and_leave(number: usize, is_over: &AtomicBool) -> Result<(), Error> {
    let client = cpg::Client::connect(None)?.with_busy_timeout(BUSY_MAX);
    let group = cpg::GroupName::new(format!("group{number}").as_bytes()).expect("short");
    while !is_over.load(Ordering::Relaxed) {
        client.join(group)?;
        client.leave(group)?;
        while client.dispatch(Some(Duration::ZERO))?.is_some() {}
    }
    Ok(())
}

fn send_to_many(number: usize, is_over: &AtomicBool) -> Result<(), Error> {
    if number == 0 {
        return flood(is_over, 1_000_000);
    }
    let client = evs::Client::connect(None)?;
    client.join(&[GROUP])?;
    while !is_over.load(Ordering::Relaxed) {
        client.dispatch(Some(WAIT))?;
    }
    Ok(())
}

fn leave_unread(number: usize, is_over: &AtomicBool) -> Result<(), Error> {
    if number == 0 {
        return flood(is_over, 8);
    }
    let client = evs::Client::connect(None)?;
    client.join(&[GROUP])?;
    // Until all clients together have left as much as they may. Then they end at the same time.
    let begin = Instant::now();
    while !is_over.load(Ordering::Relaxed) && begin.elapsed() < UNREAD {
        thread::sleep(PAUSE);
    }
    Ok(())
}

fn flood(is_over: &AtomicBool, bytes: usize) -> Result<(), Error> {
    let client = evs::Client::connect(None)?.with_busy_timeout(BUSY_MAX);
    let message = Bytes::from(vec![1; bytes]);
    while !is_over.load(Ordering::Relaxed) {
        client.multicast_to(&[GROUP], Guarantee::Agreed, message.clone())?;
        while client.dispatch(Some(Duration::ZERO))?.is_some() {}
    }
    Ok(())
}

fn change_for_many(number: usize, is_over: &AtomicBool) -> Result<(), Error> {
    const KEY: &str = "attack.value";
    let map = cmap::Client::connect(None)?;
    if number > 0 {
        for instance in 0..TRACKINGS {
            map.track(KEY, cmap::track::ADD | cmap::track::MODIFY, instance)?;
        }
        while !is_over.load(Ordering::Relaxed) {
            map.dispatch(Some(WAIT))?;
        }
        return Ok(());
    }
    for byte in (0..=u8::MAX)
        .cycle()
        .take_while(|_| !is_over.load(Ordering::Relaxed))
    {
        map.set(KEY, Bytes::from(vec![byte; cmap::Value::BYTES_MAX]).into())?;
    }
    Ok(())
}

fn reload(_: usize, is_over: &AtomicBool) -> Result<(), Error> {
    let daemon = cfg::Client::connect(None)?;
    while !is_over.load(Ordering::Relaxed) {
        daemon.reload()?;
    }
    Ok(())
}

const MOUNT: &str =
    "mkdir -p /run/corosync/ipc && mount -t tmpfs -o mode=0711 corosync /run/corosync/ipc";
/// The first of the attacking users. None of them has an account.
const USER_FIRST: u32 = 4711;
const GROUP: evs::Group = evs::Group([7; evs::Group::BYTES]);
/// As many as one connection may have for one key.
const TRACKINGS: u64 = 8;
const PAUSE: Duration = Duration::from_millis(1);
const WAIT: Duration = Duration::from_millis(100);
const BUSY_MAX: Duration = Duration::from_secs(1);
/// For how long clients do not read.
const UNREAD: Duration = Duration::from_secs(3);
/// The longest time in which the loop may be unresponsive.
const STALL_MAX: Duration = Duration::from_millis(50);
