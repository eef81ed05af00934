//! All rows of `bench interfaces`. [`rows`](super::rows) explains the notation.

use super::rows::{Load, Peer, Row, Section};

/// An operation of `c/library_calls.c`.
macro_rules! call {
    ($name:literal, $arguments:literal) => {
        Row::on_both($name, concat!("library_calls ", $arguments))
    };
}

/// Messages of `c/messages.h`, through libcpg.
macro_rules! cpg {
    ($name:literal, $arguments:literal) => {
        Row::on_both($name, concat!("cpg_messages ", $arguments))
    };
}

/// The same through libevs, which corosync does not have.
macro_rules! evs {
    ($name:literal, $mode:literal, $messages:literal) => {
        Row::new($name, concat!("evs_messages ", $mode, " own ", $messages)).beside(
            Peer::Corosync,
            concat!("cpg_messages agreed own ", $messages),
        )
    };
}

/// A probe of the Rust or the Python client.
macro_rules! client {
    ($name:literal, $probe:literal, $messages:literal) => {
        Row::new($name, concat!($probe, " messages ", $messages))
            .beside(Peer::Libcpg, concat!("cpg_messages agreed own ", $messages))
    };
    ($name:literal, $probe:literal) => {
        Row::new($name, concat!($probe, " members"))
            .beside(Peer::Libcpg, "library_calls cpg-membership members")
    };
}

/// Our tool or Debian's with this daemon, beside Debian's with corosync.
macro_rules! tool {
    (ours $line:literal) => {
        Row::new(concat!("our ", $line), concat!("probe run {bin}/", $line))
            .beside(Peer::Corosync, concat!("probe run /usr/sbin/", $line))
    };
    (debian $line:literal) => {
        Row::on_both(
            concat!("Debian's ", $line),
            concat!("probe run /usr/sbin/", $line),
        )
    };
}

macro_rules! ctl {
    ($line:literal) => {
        Row::new(
            concat!("corosyncctl ", $line),
            concat!("probe run {bin}/corosyncctl ", $line),
        )
    };
}

/// An operation of `probe/claims.rs`.
macro_rules! http {
    ($name:literal, $arguments:literal) => {
        Row::new($name, concat!("probe admin ", $arguments))
            .beside(Peer::Etcd, concat!("probe etcd ", $arguments))
    };
}

const STATUS: Row =
    ctl!("status").beside(Peer::Corosync, "probe run /usr/sbin/corosync-quorumtool -s");

/// 10 is the status for warnings, which it has about any lab.
const DOCTOR: Row = Row::new(
    "corosyncctl doctor",
    "probe run --accept 10 {bin}/corosyncctl doctor",
);

#[rustfmt::skip]
pub(super) static SECTIONS: [Section; 14] = [
    Section { unit: "in a row", sizes: [1, 200], user_max: None, load: Load::None, rows: &[
        call!("cmap: connect and close", "cmap-connect {n}"),
    ] },
    Section { unit: "keys", sizes: [100, 10_000], user_max: None, load: Load::Background("keys"), rows: &[
        call!("cmap: get", "cmap-get bench.keys.5"),
        call!("cmap: set", "cmap-set bench.keys.5").only_root(),
        call!("cmap: create and delete", "cmap-create bench.new").only_root(),
        call!("cmap: iterate", "cmap-iterate bench.keys."),
        tool!(ours "corosync-cmapctl"),
        tool!(debian "corosync-cmapctl"),
        tool!(ours "corosync-cmapctl -g totem.cluster_name"),
        tool!(debian "corosync-cmapctl -g totem.cluster_name"),
    ] },
    Section { unit: "trackers", sizes: [1, 100], user_max: None, load: Load::None, rows: &[
        call!("cmap: set a tracked key", "cmap-notify {n}").only_root(),
    ] },
    Section { unit: "bytes", sizes: [64, 1_000_000], user_max: None, load: Load::None, rows: &[
        cpg!("cpg: message", "agreed own {n} 1"),
        cpg!("cpg: safe message", "safe own {n} 1"),
        cpg!("cpg: zero-copy message", "zero-copy own {n} 1"),
        call!("cpg: allocate and free a zero-copy buffer", "cpg-allocate {n}"),
        evs!("libevs: message", "joined", "{n} 1"),
        client!("Rust, blocking: message", "probe blocking", "{n} 1"),
        client!("Rust, async: message", "probe async", "{n} 1"),
        client!("Python, threads: message", "python threads", "{n} 1"),
        client!("Python, asyncio: message", "python asyncio", "{n} 1"),
    ] },
    Section { unit: "bytes", sizes: [2_000_000, 20_000_000], user_max: None, load: Load::None, rows: &[
        cpg!("cpg: large message", "agreed own {n} 1"),
    ] },
    Section { unit: "messages of 64 B", sizes: [500, 5_000], user_max: None, load: Load::None, rows: &[
        cpg!("cpg: stream", "agreed own 64 {n}"),
        cpg!("cpg: safe stream", "safe own 64 {n}"),
        cpg!("cpg: zero-copy stream", "zero-copy own 64 {n}"),
        evs!("libevs: stream", "joined", "64 {n}"),
        evs!("libevs: stream to named groups", "groups", "64 {n}"),
        client!("Rust, blocking: stream", "probe blocking", "64 {n}"),
        client!("Rust, async: stream", "probe async", "64 {n}"),
        client!("Python, threads: stream", "python threads", "64 {n}"),
        client!("Python, asyncio: stream", "python asyncio", "64 {n}"),
    ] },
    Section { unit: "members", sizes: [0, 100], user_max: Some(60), load: Load::Background("members"), rows: &[
        call!("cpg: join", "cpg-join members"),
        call!("cpg: leave", "cpg-leave members"),
        call!("cpg: list members", "cpg-membership members"),
        cpg!("cpg: message", "agreed members 64 1"),
        cpg!("cpg: stream of 500", "agreed members 64 500"),
        client!("Rust, blocking: list members", "probe blocking"),
        client!("Rust, async: list members", "probe async"),
        client!("Python, threads: list members", "python threads"),
        client!("Python, asyncio: list members", "python asyncio"),
    ] },
    Section { unit: "connections", sizes: [10, 1_000], user_max: None, load: Load::Background("connections"), rows: &[
        call!("stats: get", "stats-get stats.srp.orf_token_rx"),
        call!("stats: get after a pause", "stats-get-after-pause stats.srp.orf_token_rx"),
        call!("stats: another client's longest call during that get", "stats-stall stats.srp.orf_token_rx"),
        call!("stats: get stats.ipcs.global.active after a pause", "stats-get-after-pause stats.ipcs.global.active"),
        call!("stats: iterate", "stats-iterate stats."),
        call!("quorum: connect and close", "quorum-connect 1"),
        call!("quorum: is quorate", "quorum-quorate"),
        call!("quorum: current view", "quorum-view"),
        call!("votequorum: connect and close", "votequorum-connect 1"),
        call!("votequorum: get info", "votequorum-info"),
        call!("cfg: connect and close", "cfg-connect 1"),
        call!("cfg: node status", "cfg-status"),
        call!("cfg: addresses", "cfg-addresses"),
        call!("cpg: connect and close", "cpg-connect 1"),
        call!("cpg: local node", "cpg-local"),
        call!("cpg: iterate", "cpg-iterate"),
        call!("cpg: join", "cpg-join own"),
        cpg!("cpg: message", "agreed own 64 1"),
        tool!(ours "corosync-quorumtool -s"),
        tool!(debian "corosync-quorumtool -s"),
        tool!(ours "corosync-cfgtool -s"),
        tool!(debian "corosync-cfgtool -s"),
        tool!(ours "corosync-cfgtool -n"),
        tool!(debian "corosync-cfgtool -n"),
        tool!(ours "corosync-cfgtool -R").only_root(),
        tool!(debian "corosync-cfgtool -R").only_root(),
        tool!(ours "corosync-cpgtool"),
        tool!(debian "corosync-cpgtool"),
        tool!(ours "corosync-cmapctl -m stats"),
        tool!(debian "corosync-cmapctl -m stats"),
        STATUS,
        DOCTOR,
        http!("admin API: state of the node", "status"),
        http!("admin API: health", "get /health"),
        http!("admin API: metrics", "get /metrics"),
        Row::new("admin API: all members", "probe admin get /v1/members"),
    ] },
    Section { unit: "MiB of history", sizes: [16, 160], user_max: None, load: Load::HistoryMib, rows: &[
        STATUS,
        DOCTOR,
        ctl!("history"),
        ctl!("history --since 1h"),
    ] },
    Section { unit: "restarts", sizes: [500, 5_000], user_max: None, load: Load::Restarts, rows: &[
        ctl!("history --since 30d"),
        Row::new(
            "corosyncctl history --since 30d, without a daemon",
            "probe run {bin}/corosyncctl history --since 30d --instance absent --state-dir {state}",
        ).only_root(),
    ] },
    Section { unit: "processes", sizes: [20, 2_000], user_max: None, load: Load::Background("processes"), rows: &[
        ctl!("lock job -- true").beside(Peer::Etcd, "probe run etcdctl lock job -- true"),
    ] },
    Section { unit: "entries", sizes: [10, 10_000], user_max: Some(4_000), load: Load::Entries, rows: &[
        http!("session: open and close", "session"),
        http!("session: open, lock and close", "session --lock"),
        http!("lock: take and release", "claim lock"),
        http!("election: win and resign", "claim election"),
        http!("election: who leads", "leader"),
        http!("registry: add and remove", "claim entry"),
        http!("registry: find one", "find"),
        http!("registry: list", "list {n}"),
        http!("registry: add, to a watcher of all", "watch e 1"),
        http!("registry: add and remove, beside 50 other watches", "unwatched 50"),
    ] },
    Section { unit: "watchers", sizes: [1, 100], user_max: Some(50), load: Load::None, rows: &[
        http!("registry: add, to watchers of one name", "watch one {n}"),
    ] },
    Section { unit: "sessions", sizes: [3, 30], user_max: None, load: Load::None, rows: &[
        http!("lock: each takes it once", "contend {n}"),
    ] },
];
