//! Real daemons in network namespaces: the harness of the system and interop tests, and of the
//! benchmarks.
//!
//! Each test runs in namespaces of its own ([`sandbox`]). So all processes that it starts, its
//! mounts and its files in `/dev/shm` end with it, however it ends. Inside, a [`Cluster`] is a
//! bridge with one network namespace for each node. Each node has a directory with its files and
//! one real daemon: ours, or Debian's corosync for comparison. Clients are started inside their
//! node's namespace, because abstract sockets belong to a network namespace.
//!
//! No test sleeps to let something happen. It waits for an event: readiness, a membership, a
//! delivery, the end of a process. The limits of those waits only prevent a test from hanging; they
//! are not measurements.

mod checks;
mod clients;
mod cluster;
pub mod containers;
pub mod faults;
mod measurements;
mod network;
pub mod production;
pub mod proxmox;
pub mod rounds;
pub mod runner;
pub mod sandbox;
mod stack;

use std::{
    fmt::Debug,
    thread,
    time::{Duration, Instant},
};

use rustix::{
    fs::{Gid, Uid},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};

pub use checks::{compare, differential, order, runbooks};
pub use clients::client::{Client, ClientOptions, Departure, Event, Members, Report, settle};
pub use clients::dialogue::{compile, compile_file};
pub use clients::echo::Echo;
pub use clients::evs::{EvsClient, EvsLibrary, EvsReport};
pub use clients::program::Program;
pub use clients::watch::{Info, Watch, Watched};
pub use cluster::files::{Crypto, Flavour, Spec};
pub use cluster::host::Host;
pub use cluster::process::{Ended, Process};
pub use cluster::{Cluster, Node, NodeNumber, StateFault};
pub use measurements::{degraded_node, joins, link_trials, quorum_trials, trials};
pub use network::attack::{Datagram, Injector, PORT, Sniffer, record};
pub use network::nat::Nat;
pub use network::{LinkNumber, Namespace, Network, SentPackets};
pub use stack::{arbiter, dlm, pacemaker, podman, qdevice};

/// The limit of a wait for an event that must happen. It is long enough for a machine that is busy
/// with other work.
pub const HANG: Duration = Duration::from_secs(60);

/// `CLOCK_MONOTONIC` in nanoseconds: the one clock that all processes of a test share.
#[must_use]
pub fn now_ns() -> u64 {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    u64::try_from(now.tv_sec).expect("the monotonic clock starts at zero") * 1_000_000_000
        + u64::try_from(now.tv_nsec).expect("a second has nanoseconds")
}

/// Lets this thread continue as another user, whose only group has the same number.
///
/// # Panics
/// If this is not the real root user.
pub fn become_user(number: u32) {
    let (uid, gid) = (Uid::from_raw(number), Gid::from_raw(number));
    set_thread_groups(&[]).expect("the tests run as root");
    set_thread_res_gid(gid, gid, gid).expect("the tests run as root");
    set_thread_res_uid(uid, uid, uid).expect("the tests run as root");
}

/// Polls until `look` returns a value; `None` after `limit`. For sources without events: external
/// programs that can only be queried, and files of `/proc`.
pub fn eventually<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + limit;
    loop {
        let found = look();
        if found.is_some() || Instant::now() >= deadline {
            return found;
        }
        thread::sleep(LOOK_PERIOD);
    }
}

/// Asserts that nothing happens in a trial. The trial returns what has happened, and
/// [`Cluster::longest_pause`].
///
/// If a daemon did not run for longer than `pause`, which the trial itself may cause, the machine
/// was paused or was too busy. Then what has happened proves nothing, and the trial is repeated. So
/// a trial returns only what a pause may rightly cause, such as a new ring. It asserts safety
/// itself.
///
/// # Panics
/// If something happens although all daemons run, or in each of [`ATTEMPTS`] trials.
pub fn assert_stable<T: Debug>(pause: Duration, mut trial: impl FnMut() -> (Vec<T>, Duration)) {
    for attempt in 1..=ATTEMPTS {
        let (happened, longest) = trial();
        if happened.is_empty() {
            return;
        }
        assert!(
            longest > pause && attempt < ATTEMPTS,
            "a daemon paused for {longest:?}: {happened:#?}"
        );
        println!(
            "a daemon did not run for {longest:?}: the trial is repeated, because of {happened:?}"
        );
    }
}

/// The median of some times; of an even number, the upper one. A busy machine can delay any single
/// trial, but not most.
///
/// # Panics
/// If there are none.
#[must_use]
pub fn median(times: &[Duration]) -> Duration {
    let mut sorted = times.to_vec();
    sorted.sort_unstable();
    sorted[sorted.len() / 2]
}

/// The most trials that one assertion takes.
pub const ATTEMPTS: usize = 3;

/// The polling interval.
const LOOK_PERIOD: Duration = Duration::from_millis(100);
