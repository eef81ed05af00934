//! Debian's unmodified tools with our daemon and with Debian's corosync, on three nodes with the
//! same files. Their output and exit status may differ in values only.
//!
//! Values are masked, and the rest is compared line by line. Lines that may exist on one side only
//! are listed below, with the reason.

use lab::{
    compare::{assert_same_lines, assert_same_sets, run_both},
    sandbox, system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libcpg, Libquorum};
    system_tests![
        [DebianCorosync, Libquorum] quorumtool_prints_what_it_prints_with_corosync,
        [DebianCorosync, Libquorum] cfgtool_prints_what_it_prints_with_corosync,
        [DebianCorosync, Libcpg, Libquorum] cpgtool_prints_what_it_prints_with_corosync,
        [DebianCorosync, Libquorum] cmapctl_gets_sets_and_deletes_as_with_corosync,
        [DebianCorosync, Libquorum] cmapctl_lists_the_keys_that_it_lists_with_corosync,
        [DebianCorosync, Libquorum] cmapctl_lists_the_statistics_that_it_lists_with_corosync,
    ]
}

fn quorumtool_prints_what_it_prints_with_corosync() {
    let commands: &[&[&str]] = &[
        &[],
        &["-s"],
        &["-l"],
        &["-si"],
        &["-li"],
        &["-sp"],
        &["-lp"],
        &["-sH"],
        &["-la"],
        &["-l", "-o", "n"],
        &["-l", "-o", "i"],
        &["-e", "9"],
        &["-n", "1", "-v", "2"],
        &["-s"],
        &["-n", "1", "-v", "1"],
        &["-n", "9", "-v", "1"],
        &["-e", "4"],
        &["-s"],
        &["-e", "2"],
        &["-e", "3"],
        &["-s"],
        &["-f"],
    ];
    let pairs = run_both("/usr/sbin/corosync-quorumtool", commands);
    assert_same_lines(&pairs, |line| mask_after(line, &["Date:", "Ring ID:"]), &[]);
}

fn cfgtool_prints_what_it_prints_with_corosync() {
    let commands: &[&[&str]] = &[
        &["-s"],
        &["-b", "-s"],
        &["-s", "-i", "0"],
        &["-s", "-i", "9"],
        &["-n"],
        &["-a", "1"],
        &["-a", "3"],
        &["-a", "9"],
        &["-L"],
        &["-R"],
        &["-k", "9"],
    ];
    let pairs = run_both("/usr/sbin/corosync-cfgtool", commands);
    assert_same_lines(&pairs, |line| mask_after(line, &["mtu:"]), &[]);
}

fn cpgtool_prints_what_it_prints_with_corosync() {
    let commands: &[&[&str]] = &[&[], &["-n"], &["-d,"], &["-e"]];
    // corosync lists the members of a group in the order in which they joined, our daemon in the
    // order of their nodes.
    let sort = |text: &str| {
        let mut lines: Vec<_> = text.lines().collect();
        lines.sort_unstable();
        lines.join("\n")
    };
    let mut pairs = run_both("/usr/sbin/corosync-cpgtool", commands);
    for pair in &mut pairs {
        pair.ours = sort(&pair.ours);
        pair.theirs = sort(&pair.theirs);
    }
    assert_same_lines(&pairs, str::to_owned, &[]);
}

fn cmapctl_gets_sets_and_deletes_as_with_corosync() {
    let commands: &[&[&str]] = &[
        &["-g", "totem.token"],
        &[
            "-g",
            "totem.token",
            "totem.transport",
            "nodelist.local_node_pos",
        ],
        &["-q", "-g", "nosuch.key"],
        &["-g", "nosuch.key"],
        &["-s", "test.u8", "u8", "7"],
        &["-s", "test.u8", "u8", "300"],
        &["-s", "test.i16", "i16", "-5"],
        &["-s", "test.u64", "u64", "18446744073709551615"],
        &["-s", "test.float", "flt", "1.5"],
        &["-s", "test.double", "dbl", "2.25"],
        &["-s", "test.string", "str", "some words"],
        &["-s", "test.wrong", "nosuchtype", "1"],
        &["-g", "test.u8"],
        &["test."],
        &["-s", "test.u8", "str", "another type"],
        &["-g", "test.u8"],
        &["-d", "test.u8"],
        &["-d", "test.u8"],
        &["-D", "test."],
        &["test."],
        &["-s", "no spaces", "u8", "1"],
        &["-s", "internal_configuration.x", "u32", "7"],
        &["-s", "nodelist.node.0.nodeid", "u32", "7"],
        &["-s", "totem.cluster_name", "str", "other"],
        &["-d", "nodelist.node.0.nodeid"],
        &["-d", "runtime.config.totem.token"],
        &["-m", "stats", "-s", "stats.srp.mcast_tx", "u64", "7"],
        &["-m", "stats", "-g", "nosuch.key"],
        &["-m", "stats", "-d", "stats.srp.mcast_tx"],
        &["-m", "nosuchmap"],
        &["-C", "ipc"],
        &["-C", "totem"],
        &["-C", "knet"],
        &["-C", "schedmiss"],
        &["-C", "all"],
        &["-C", "nosuch"],
        // Standard input is at its end, which ends the tracking.
        &["-t", "totem.token"],
        &["-T", "totem."],
        &["nodelist."],
        &["-b", "nodelist."],
        &["quorum."],
        &["totem."],
        &["runtime.votequorum."],
        &["internal_configuration."],
    ];
    let pairs = run_both("/usr/sbin/corosync-cmapctl", commands);
    assert_same_lines(
        &pairs,
        |line| mask_after(line, &["totem.keyfile"]),
        &OTHER_SERVICES,
    );
}

fn cmapctl_lists_the_keys_that_it_lists_with_corosync() {
    let extra = [
        "internal_configuration.service.8.",
        "runtime.services.evs.",
        // The counters of the messages by which nodes report what they have stored.
        "runtime.services.cfg.12.",
        "runtime.services.votequorum.9.",
        "runtime.quorum.",
        "runtime.config.file",
        "logging.debug",
    ];
    assert_same_sets(
        &run_both("/usr/sbin/corosync-cmapctl", &[&[]]),
        mask_value,
        &ABSENT_KEYS,
        &extra,
    );
}

fn cmapctl_lists_the_statistics_that_it_lists_with_corosync() {
    // Either daemon has `schedmiss` only if the machine has kept it waiting.
    let extra = [
        ".quality",
        "_lost_percent",
        ".in_use",
        ".state_seconds",
        "stats.schedmiss.",
    ];
    let pairs = run_both("/usr/sbin/corosync-cmapctl", &[&["-m", "stats"]]);
    assert_same_sets(&pairs, mask_client, &ABSENT_STATISTICS, &extra);
}

/// Masks everything after one of these words.
fn mask_after(line: &str, words: &[&str]) -> String {
    match words
        .iter()
        .find_map(|word| line.find(word).map(|at| at + word.len()))
    {
        Some(end) => format!("{} (value)", &line[..end]),
        None => line.to_owned(),
    }
}

/// Removes the value from `key (type) = value`.
fn mask_value(line: &str) -> String {
    line.split_once(" = ")
        .map_or_else(|| line.to_owned(), |(key, _)| key.to_owned())
}

/// Like `mask_value`, and also masks the pid and the address in the keys of a client.
fn mask_client(line: &str) -> String {
    let key = mask_value(line);
    let mut parts: Vec<_> = key.split('.').collect();
    if parts.len() > 5 && parts[1] == "ipcs" && parts[2].starts_with("service") {
        (parts[2], parts[3], parts[4]) = ("service", "pid", "address");
    }
    parts.join(".")
}

/// Services that only one of the two daemons has: a load generator, a monitor and a watchdog in
/// corosync, evs in ours.
const OTHER_SERVICES: [&str; 4] = ["service.4.", "service.6.", "service.7.", "service.8."];

/// Parts of keys that our daemon does not have, because it lacks the feature.
const ABSENT_KEYS: [&str; 22] = [
    // Services that our daemon does not have.
    "internal_configuration.service.4.",
    "internal_configuration.service.6.",
    "internal_configuration.service.7.",
    "runtime.services.pload.",
    "runtime.services.mon.",
    "runtime.services.wd.",
    "resources.",
    // Our daemon does not keep its log in a black box.
    "runtime.blackbox.",
    // corosync counts the messages between its services. Our services have other messages.
    ".rx (u64)",
    ".tx (u64)",
    // Settings of corosync's ring and links that ours do not have.
    "runtime.config.totem.cancel_token_hold_on_retransmit",
    "runtime.config.totem.downcheck",
    "runtime.config.totem.fail_recv_const",
    "runtime.config.totem.heartbeat_failures_allowed",
    "runtime.config.totem.interface.0.knet_",
    "runtime.config.totem.knet_compression_",
    "runtime.config.totem.knet_mtu",
    "runtime.config.totem.knet_pmtud_interval",
    "runtime.config.totem.max_network_delay",
    "runtime.config.totem.miss_count_const",
    "runtime.config.totem.send_join",
    "runtime.config.totem.token_warning",
];

/// Parts of statistics that our daemon does not have.
const ABSENT_STATISTICS: [&str; 4] = [
    // Our daemon does not compress packets, and does not measure the time of each encryption.
    "x_compress",
    "x_crypt_time_",
    // Our daemon passes each packet to the kernel only once.
    "stats.srp.continuous_sendmsg_failures",
    "stats.schedmiss.",
];
