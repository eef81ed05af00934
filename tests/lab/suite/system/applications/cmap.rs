//! cmap on real daemons, with Debian's libcmap and corosync-cmapctl.

use std::{
    fs::{self, File},
    process::{Command, Output, Stdio},
};

use lab::{Cluster, Flavour, HANG, NodeNumber, Process, Spec, eventually, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Libquorum};
    system_tests![
        [Libquorum] every_call_of_libcmap_gives_what_corosync_gives,
        [DebianCorosync] every_key_of_corosync_has_its_type,
        [DebianCorosync] a_user_is_let_in_while_the_node_runs,
        [DebianCorosync] the_ring_is_formed_anew_on_request,
        [DebianCorosync] a_key_that_only_a_reload_can_change_is_refused,
        [DebianCorosync] a_client_that_connects_for_a_moment_is_reported_at_once,
    ]
}

fn every_call_of_libcmap_gives_what_corosync_gives() {
    let cluster = Cluster::start(ours());
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/c/cmap_calls.c");
    let program = sandbox::root().join("cmap_calls");
    let mut compiler = Command::new("gcc");
    compiler
        .args(["-std=gnu11", "-O2", "-Wall", "-Wextra", "-Werror", "-o"])
        .arg(&program);
    let output = compiler
        .args([source, "-lcmap"])
        .output()
        .expect("a compiler");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let Output { status, stdout, .. } = cluster.run_on::<&str>(1, &program, []);
    assert!(
        status.success(),
        "{status}:\n{}",
        String::from_utf8_lossy(&stdout)
    );
}

fn every_key_of_corosync_has_its_type() {
    let cluster = Cluster::start(ours());
    let (_, dump) = cmapctl(&cluster, &[]);
    for line in [
        "internal_configuration.service.0.name (str) = corosync_cmap",
        "nodelist.local_node_pos (u32) = 0",
        "nodelist.node.0.nodeid (u32) = 1",
        "nodelist.node.2.nodeid (u32) = 3",
        "runtime.force_gather (str) = no",
        "runtime.members.3.config_version (u64) = 0",
        "runtime.members.3.join_count (u32) = 1",
        "runtime.members.3.status (str) = joined",
        "runtime.services.cmap.service_id (u16) = 0",
        "totem.transport (str) = knet",
        "totem.version (u32) = 2",
    ] {
        assert!(
            dump.lines().any(|found| found == line),
            "{line} is not in\n{dump}"
        );
    }
    for key in [
        "runtime.config.totem.token (u32)",
        "runtime.services.cpg.service_id (u16)",
        "system.state_dir (str)",
    ] {
        assert!(
            dump.lines().any(|found| found.starts_with(key)),
            "{key} is not in\n{dump}"
        );
    }
    let (_, stats) = cmapctl(&cluster, &["-m", "stats"]);
    for line in [
        "stats.knet.node2.link0.connected (u8) = 1",
        "stats.srp.continuous_gather (u32) = 0",
    ] {
        assert!(
            stats.lines().any(|found| found == line),
            "{line} is not in\n{stats}"
        );
    }
}

fn a_user_is_let_in_while_the_node_runs() {
    let cluster = Cluster::start(ours());
    let as_outsider = || {
        let arguments = [
            "--reuid",
            "4711",
            "--regid",
            "4711",
            "--clear-groups",
            CMAPCTL,
            "-g",
            "totem.version",
        ];
        cluster.run_on(1, "setpriv", arguments).status.success()
    };
    assert!(!as_outsider());
    assert_eq!(
        cmapctl(&cluster, &["-s", "uidgid.gid.4711", "u32", "1"]).0,
        Some(1),
        "another type"
    );
    assert!(!as_outsider());
    assert_eq!(
        cmapctl(&cluster, &["-s", "uidgid.gid.4711", "u8", "1"]).0,
        Some(0)
    );
    assert!(as_outsider());
    assert_eq!(cmapctl(&cluster, &["-d", "uidgid.gid.4711"]).0, Some(0));
    assert!(!as_outsider());
}

fn the_ring_is_formed_anew_on_request() {
    let cluster = Cluster::start(ours());
    let entered = || {
        let (_, line) = cmapctl(
            &cluster,
            &["-m", "stats", "-g", "stats.srp.operational_entered"],
        );
        line.trim()
            .rsplit(' ')
            .next()
            .and_then(|count| count.parse::<u64>().ok())
            .expect("a count")
    };
    let before = entered();
    assert_eq!(
        cmapctl(&cluster, &["-s", "runtime.force_gather", "str", "yes"]).0,
        Some(0)
    );
    let formed = eventually(HANG, || (entered() > before).then_some(()));
    assert!(formed.is_some(), "the ring is never formed anew");
    let (_, dump) = cmapctl(&cluster, &[]);
    assert!(dump.contains("runtime.force_gather (str) = no"), "{dump}");
    assert!(
        dump.contains("runtime.members.2.join_count (u32) = 1"),
        "no node left\n{dump}"
    );
}

fn a_key_that_only_a_reload_can_change_is_refused() {
    let cluster = Cluster::start(ours());
    let (_, before) = cmapctl(&cluster, &["totem."]);
    for change in [
        ["totem.token", "u32", "5000"],
        ["quorum.two_node", "u8", "1"],
        ["logging.to_syslog", "str", "no"],
    ] {
        assert_eq!(
            cmapctl(&cluster, &[&["-s"], change.as_slice()].concat()).0,
            Some(1),
            "{change:?}"
        );
    }
    assert_eq!(cmapctl(&cluster, &["totem."]).1, before);
}

fn a_client_that_connects_for_a_moment_is_reported_at_once() {
    // corosync-notifyd tracks the same keys.
    let cluster = Cluster::start(ours());
    let report = sandbox::root().join("connections");
    let mut command = cluster.command(1, sandbox::program("corosync-cmapctl"));
    command
        .args(["-m", "stats", "-T", "stats.ipcs."])
        .stdin(Stdio::null());
    command.stdout(File::create(&report).expect("make a file"));
    let _tracker = Process::start(&mut command, &sandbox::root().join("tracker.log"));
    // The clients that have come or gone.
    let told = |word: &str| {
        let text = fs::read_to_string(&report).expect("the file is ours");
        let keys = text
            .lines()
            .filter_map(|line| line.strip_prefix(word)?.split(' ').next());
        keys.filter(|key| key.ends_with(".procname"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let is_tracking = || {
        fs::read_to_string(&report)
            .ok()?
            .contains("to finish")
            .then_some(())
    };
    assert!(eventually(HANG, is_tracking).is_some(), "it does not track");

    // Statistics are sampled every 1.5 s. This client takes some milliseconds.
    assert_eq!(cmapctl(&cluster, &["-g", "totem.version"]).0, Some(0));
    let is_told = || {
        let came = told("create> ");
        told("delete> ")
            .iter()
            .any(|key| came.contains(key))
            .then_some(())
    };
    assert!(
        eventually(HANG, is_told).is_some(),
        "{}",
        fs::read_to_string(&report).unwrap_or_default()
    );
}

/// Debian's unmodified tool.
const CMAPCTL: &str = "/usr/sbin/corosync-cmapctl";

fn ours() -> Spec {
    Spec {
        flavour: Flavour::Ours,
        // A busy host must not break the ring, whose changes the keys count.
        token_ms: Some(10_000),
        ..Spec::default()
    }
}

/// Runs Debian's corosync-cmapctl on node 1. Returns its exit status and output.
fn cmapctl(cluster: &Cluster, arguments: &[&str]) -> (Option<i32>, String) {
    const NODE: NodeNumber = 1;
    let Output { status, stdout, .. } = cluster.run_on(NODE, CMAPCTL, arguments);
    (status.code(), String::from_utf8_lossy(&stdout).into_owned())
}
