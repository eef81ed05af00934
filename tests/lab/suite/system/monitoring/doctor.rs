//! `corosyncctl doctor` and `top` with real daemons: faults are injected, and must be
//! found with their nodes.

use std::{
    fs,
    process::{Command, Output},
    time::Instant,
};

use lab::{
    Cluster, Crypto, Ended, Flavour, HANG, NodeNumber, Spec, StateFault, eventually, sandbox,
    system_tests,
};
use serde_json::Value;

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::DebianCorosync;
    system_tests![
        [] each_fault_is_found_with_its_node,
        [] a_node_without_a_daemon_and_one_without_a_ring_are_diagnosed,
        [DebianCorosync] the_original_corosync_is_not_taken_for_a_daemon_that_is_down,
        [DebianCorosync] unsafe_files_and_force_of_the_original_corosync_are_named,
        [DebianCorosync] the_members_of_the_original_corosync_are_known_without_a_provider,
        [] a_user_who_may_only_read_gets_the_same_diagnosis,
        [] the_members_and_what_they_send_are_shown,
    ]
}

fn ours() -> Spec {
    Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    }
}

fn the_members_of_the_original_corosync_are_known_without_a_provider() {
    let mut cluster = Cluster::new(Spec {
        flavour: Flavour::Debian,
        nodes: 2,
        ..Spec::default().shipped()
    });
    for number in [1, 2] {
        let without = |text: String| text.replace("provider: corosync_votequorum", "");
        cluster.node(number).edit_config(without);
        cluster.start_node(number);
        cluster.node_mut(number).wait_ready();
    }
    drop(cluster.clients(&lab::ClientOptions::default()));
    let output = cluster.run_on(1, sandbox::program("corosyncctl"), ["doctor"]);
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(
        said.contains("no quorum provider") && !said.contains("node2"),
        "{said}"
    );
}

fn each_fault_is_found_with_its_node() {
    let mut cluster = Cluster::new(ours());
    cluster.network().split_batches();
    cluster.node_mut(3).put_state_on_tmpfs();
    for number in 1..=3 {
        cluster.start_node(number);
    }
    wait_whole(&cluster);
    let began = Instant::now();
    let mut diagnosis = doctor(&cluster, 1).1;
    println!("the diagnosis took {} ms", began.elapsed().as_millis());
    let faults = [
        "file_differs",
        "packet_loss",
        "state_dir",
        "no_answer",
        "silent",
        "clocks",
        "config_differs",
    ];
    // A busy node can be silent for a moment.
    let is_healthy = eventually(HANG, || {
        diagnosis = doctor(&cluster, 1).1;
        faults
            .iter()
            .all(|fault| nodes(&diagnosis, fault).is_empty())
            .then_some(())
    });
    assert!(is_healthy.is_some(), "{diagnosis:#}");

    cluster
        .node(2)
        .edit_config(|text| text.replace("token = 1000", "token = 1500"));
    let found = wait_finding(&cluster, "file_differs", 2).to_string();
    assert!(
        found.contains("totem.token is 1500 in the file, and 1000 in use"),
        "{found}"
    );

    cluster.node_mut(3).break_state(StateFault::Full);
    let found = wait_finding(&cluster, "state_dir", 3);
    assert_eq!(found["severity"], "critical", "{found:#}");
    cluster.node_mut(3).fix_state(StateFault::Full);

    // Where the system refuses this priority, the finding is there from the start.
    let daemon = cluster.node_mut(1).daemon().pid().to_string();
    let changed = Command::new("chrt")
        .args(["--other", "--pid", "0", &daemon])
        .status()
        .expect("run chrt");
    assert!(changed.success(), "{changed}");
    wait_finding(&cluster, "no_real_time", 1);

    cluster.network().lose_of(2, 15);
    wait_finding(&cluster, "packet_loss", 2);
}

fn a_node_without_a_daemon_and_one_without_a_ring_are_diagnosed() {
    let totem = "\n[quorum]\nprovider = \"corosync_votequorum\"\n".to_owned();
    let mut cluster = Cluster::start(Spec { totem, ..ours() });
    wait_whole(&cluster);
    cluster.node_mut(2).terminate();
    assert_eq!(cluster.node_mut(2).wait_end(), Ended::Exit(0));
    let (code, there) = doctor(&cluster, 2);
    assert_eq!(code, Some(11), "{there:#}");
    assert!(codes(&there).contains(&"no_daemon"), "{there:#}");
    wait_finding(&cluster, "stopped", 2);
    wait_finding_of_all(&cluster, 1, "fragile_quorum");

    cluster.network().set_interface(0, 2, false);
    cluster.start_node(2);
    // Its interface is down, but has the address. So the node is alone, and without quorum.
    wait_finding_of_all(&cluster, 2, "no_quorum");
}

fn the_original_corosync_is_not_taken_for_a_daemon_that_is_down() {
    let cluster = Cluster::start(Spec {
        flavour: Flavour::Debian,
        nodes: 1,
        ..Spec::default()
    });
    wait_finding_of_all(&cluster, 1, "not_taken_over");
    let advice = doctor(&cluster, 1).1.to_string();
    assert!(
        advice.contains("takeover --check") && !advice.contains("systemctl start"),
        "{advice}"
    );
    let run = |command| cluster.run_on(1, sandbox::program("corosyncctl"), [command]);
    assert!(run("status").status.success());
    let refusal = String::from_utf8_lossy(&run("reload").stderr).into_owned();
    assert!(refusal.contains("the original corosync runs"), "{refusal}");
    let history = String::from_utf8_lossy(&run("history").stdout).into_owned();
    assert!(history.starts_with("Incidents are not known"), "{history}");

    // The user may not reach the directory of the build.
    let tool = sandbox::root().join("corosyncctl");
    fs::copy(sandbox::program("corosyncctl"), &tool).expect("copy a tool");
    let tool = tool.to_string_lossy();
    let as_user = [
        "--reuid=4711",
        "--regid=4711",
        "--clear-groups",
        &tool,
        "doctor",
    ];
    let refusal = cluster.run_on(1, "setpriv", as_user).stderr;
    let refusal = String::from_utf8_lossy(&refusal);
    assert!(refusal.contains("run this as root"), "{refusal}");
}

fn unsafe_files_and_force_of_the_original_corosync_are_named() {
    let mut cluster = Cluster::new(Spec {
        flavour: Flavour::Debian,
        nodes: 2,
        crypto: Crypto::Off,
        ..Spec::default()
    });
    for number in [1, 2] {
        cluster.start_node(number);
    }
    wait_finding_of_all(&cluster, 1, "no_key");
    wait_finding_of_all(&cluster, 1, "too_few_voters");
    cluster.node_mut(2).kill();
    wait_finding_of_all(&cluster, 1, "no_quorum");
    let forced = cluster.run_on(1, sandbox::program("corosync-quorumtool"), ["-e", "1"]);
    assert!(forced.status.success(), "{forced:?}");
    wait_finding_of_all(&cluster, 1, "quorum_forced");
}

fn a_user_who_may_only_read_gets_the_same_diagnosis() {
    let cluster = Cluster::start(ours());
    wait_whole(&cluster);
    let grant = ["-s", "uidgid.uid.4711", "str", "read"];
    let granted = cluster.run_on(1, sandbox::program("corosync-cmapctl"), grant);
    assert!(granted.status.success(), "{granted:?}");
    // The user may not reach the directory of the build.
    let tool = sandbox::root().join("corosyncctl");
    fs::copy(sandbox::program("corosyncctl"), &tool).expect("copy a tool");
    let tool = tool.to_string_lossy().into_owned();
    let as_user = [
        "--reuid",
        "4711",
        "--regid",
        "4711",
        "--clear-groups",
        tool.as_str(),
        "doctor",
        "--json",
    ];
    let mut diagnosis = Value::Null;
    let is_whole = eventually(HANG, || {
        diagnosis = parse(&cluster.run_on(1, "setpriv", as_user)).1;
        (reported(&diagnosis) == 3).then_some(())
    });
    assert!(is_whole.is_some(), "{diagnosis:#}");
    for (command, field) in [("status", "view"), ("history", "events")] {
        let answer =
            parse(&cluster.run_on(1, "setpriv", [&as_user[..6], &[command, "--json"]].concat())).1;
        assert!(!answer[field].is_null(), "{answer:#}");
    }
}

fn the_members_and_what_they_send_are_shown() {
    let cluster = Cluster::start(ours());
    wait_whole(&cluster);
    let output = cluster.run_on(
        1,
        sandbox::program("corosyncctl"),
        ["top", "--once", "--interval", "0.5"],
    );
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    for line in [
        "3 of 3 nodes",
        "Quorate:",
        "1 node1",
        "2 node2",
        "3 node3",
        "CLIENT",
        "new ring of nodes 1, 2 and 3",
    ] {
        assert!(text.contains(line), "{line}: {text}");
    }
    let (code, view) =
        parse(&cluster.run_on(1, sandbox::program("corosyncctl"), ["top", "--json"]));
    assert_eq!(
        (code, &view["view"]["members"]),
        (Some(0), &serde_json::json!([1, 2, 3]))
    );
}

/// The exit status and the diagnosis of a node.
fn doctor(cluster: &Cluster, number: NodeNumber) -> (Option<i32>, Value) {
    parse(&cluster.run_on(
        number,
        sandbox::program("corosyncctl"),
        ["doctor", "--json"],
    ))
}

/// Waits until all three nodes are in one ring, and report.
fn wait_whole(cluster: &Cluster) {
    let is_whole = || (reported(&doctor(cluster, 1).1) == 3).then_some(());
    assert!(
        eventually(HANG, is_whole).is_some(),
        "{:#}",
        doctor(cluster, 1).1
    );
}

/// The number of nodes that have reported.
fn reported(diagnosis: &Value) -> usize {
    diagnosis["reported"].as_array().map_or(0, Vec::len)
}

fn parse(output: &Output) -> (Option<i32>, Value) {
    let value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("{error}: {output:?}"));
    (output.status.code(), value)
}

fn findings(diagnosis: &Value) -> impl Iterator<Item = &Value> {
    diagnosis["findings"].as_array().into_iter().flatten()
}

fn codes(diagnosis: &Value) -> Vec<&str> {
    findings(diagnosis)
        .filter_map(|finding| finding["cause"].as_str())
        .collect()
}

/// The nodes that findings with this code name.
fn nodes(diagnosis: &Value, code: &str) -> Vec<u64> {
    let named = findings(diagnosis).filter(|finding| finding["cause"] == code);
    named
        .flat_map(|finding| finding["nodes"].as_array())
        .flatten()
        .filter_map(Value::as_u64)
        .collect()
}

/// Waits until node 1 finds this fault at a node. Returns the finding.
pub(crate) fn wait_finding(cluster: &Cluster, code: &str, node: u64) -> Value {
    let found = eventually(HANG, || {
        let (_, diagnosis) = doctor(cluster, 1);
        findings(&diagnosis)
            .find(|finding| finding["cause"] == code && names(finding, node))
            .cloned()
    });
    found.unwrap_or_else(|| panic!("no {code} of node {node}: {:#}", doctor(cluster, 1).1))
}

fn names(finding: &Value, node: u64) -> bool {
    finding["nodes"]
        .as_array()
        .is_some_and(|nodes| nodes.iter().any(|other| other.as_u64() == Some(node)))
}

/// Waits until a node has this finding about the whole cluster.
fn wait_finding_of_all(cluster: &Cluster, number: NodeNumber, code: &str) {
    let found = eventually(HANG, || {
        codes(&doctor(cluster, number).1)
            .contains(&code)
            .then_some(())
    });
    assert!(
        found.is_some(),
        "no {code}: {:#}",
        doctor(cluster, number).1
    );
}
