//! The history, the metrics and the page of real daemons. `faults` shows what they say of faults.

use std::{collections::BTreeSet, fs, path::Path, time::SystemTime};

use lab::{Cluster, Flavour, HANG, NodeNumber, Process, Spec, eventually, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] quorum_that_is_lost_is_one_warning_with_its_reason_on_each_node,
        [] a_history_is_there_without_its_daemon_and_a_page_shows_it,
        [] new_events_are_followed_once_each_and_a_period_can_end,
        [] dashboard_and_alert_rules_use_metrics_of_a_real_daemon,
    ]
}

/// Three nodes with quorum.
pub(super) fn cluster() -> Cluster {
    let mut cluster = Cluster::new(Spec {
        flavour: Flavour::Ours,
        ..Spec::default()
    });
    for number in 1..=3 {
        let section = "\n[quorum]\nprovider = \"corosync_votequorum\"\n";
        cluster.node(number).edit_config(|text| text + section);
        cluster.start_node(number);
    }
    cluster.wait_ring(&[1, 2, 3]);
    cluster.wait_quorum(&[1, 2, 3]);
    cluster
}

/// Waits until the metrics of a node have this line, or one that begins with it and has a number
/// above zero.
pub(crate) fn wait_metric(cluster: &Cluster, number: NodeNumber, line: &str) {
    let mut text = String::new();
    let found = eventually(HANG, || {
        text = cluster.metrics(number);
        let is_there = |other: &str| match other.strip_prefix(line) {
            Some("") => true,
            Some(value) => value.trim().parse::<f64>().is_ok_and(|value| value > 0.0),
            None => false,
        };
        text.lines().any(is_there).then_some(())
    });
    assert!(found.is_some(), "node {number} never has {line}:\n{text}");
}

/// Like [`find_incident`], for an incident that must come.
#[track_caller]
pub(crate) fn wait_incident(cluster: &Cluster, since: SystemTime, words: &[&str]) {
    if let Err(error) = find_incident(cluster, since, words) {
        panic!("{error}");
    }
}

/// Waits until the history on node 1 has an incident that was not over at `since`, and whose cause
/// has all these words. Returns that cause. Other incidents may follow it, because a busy machine
/// causes some at any moment.
pub(crate) fn find_incident(
    cluster: &Cluster,
    since: SystemTime,
    words: &[&str],
) -> Result<String, String> {
    let history = |arguments: &[&str]| {
        cluster
            .run_on(1, sandbox::program("corosyncctl"), arguments)
            .stdout
    };
    let since_ms = since
        .duration_since(SystemTime::UNIX_EPOCH)
        .expect("a clock that is set")
        .as_millis();
    let found = eventually(HANG, || {
        let history: serde_json::Value =
            serde_json::from_slice(&history(&["history", "--json"])).ok()?;
        let incidents = history["incidents"].as_array()?.iter();
        let new = incidents.filter(|it| {
            it["end_ms"]
                .as_u64()
                .is_none_or(|ms| u128::from(ms) >= since_ms)
        });
        let mut causes = new.filter_map(|it| it["text"].as_str());
        causes
            .find(|cause| words.iter().all(|word| cause.contains(word)))
            .map(str::to_owned)
    });
    found.ok_or_else(|| {
        let (ago, text) = (since.elapsed().unwrap_or_default(), history(&["history"]));
        format!(
            "no incident of the last {ago:.3?} has {words:?}:\n{}",
            String::from_utf8_lossy(&text)
        )
    })
}

fn quorum_that_is_lost_is_one_warning_with_its_reason_on_each_node() {
    let mut cluster = cluster();
    cluster.network().split(&[&[1], &[2], &[3]]);
    for number in 1..=3 {
        cluster.node(number).wait_log("quorum lost: ");
        wait_metric(&cluster, number, "corosync_quorate 0");
    }
    // The log is complete only after the daemon has ended.
    for number in 1..=3 {
        cluster.node_mut(number).terminate();
        cluster.node_mut(number).wait_end();
        let log = cluster.node(number).log();
        let lines: Vec<_> = log
            .lines()
            .filter(|line| line.contains("quorum lost: "))
            .collect();
        assert_eq!(lines.len(), 1, "{lines:#?}");
        assert!(lines[0].contains(" WARN "), "{}", lines[0]);
    }
}

fn new_events_are_followed_once_each_and_a_period_can_end() {
    let (cluster, tool) = (cluster(), sandbox::program("corosyncctl"));
    let file = cluster.node(1).directory().join("followed");
    let mut command = cluster.command(1, &tool);
    command
        .args(["history", "--follow"])
        .stdout(fs::File::create(&file).expect("create a file"));
    let _follower = Process::start(&mut command, &file.with_extension("log"));
    let printed = |text: &str| {
        Some(fs::read_to_string(&file).expect("read a file")).filter(|all| all.contains(text))
    };
    assert!(
        eventually(HANG, || printed(" since ")).is_some(),
        "the history comes first"
    );
    for number in [2, 3] {
        assert!(cluster.run_on(number, &tool, ["reload"]).status.success());
        assert!(
            eventually(HANG, || printed(&format!(
                "(node1): configuration reloaded, requested by node {number}"
            )))
            .is_some(),
            "{:?}",
            printed("")
        );
    }
    let all = printed("").expect("any text");
    assert_eq!(
        all.matches("node 1 (node1): configuration reloaded, requested by node 2")
            .count(),
        1,
        "{all}"
    );

    let earlier = cluster
        .run_on(1, &tool, ["history", "--until", "1 hour ago"])
        .stdout;
    let earlier = String::from_utf8_lossy(&earlier);
    assert!(
        earlier.starts_with("No incidents since") && !earlier.contains("reloaded"),
        "{earlier}"
    );
}

fn a_history_is_there_without_its_daemon_and_a_page_shows_it() {
    let mut cluster = cluster();
    let page = cluster.node(1).directory().join("report.html");
    let tool = sandbox::program("corosyncctl");
    let invited = cluster.run_on(1, &tool, ["node", "add", "node4"]);
    let invitation = String::from_utf8_lossy(&invited.stdout).trim().to_owned();
    let output = cluster.run_on(1, &tool, [Path::new("report"), &page]);
    assert!(output.status.success(), "{output:?}");
    let text = fs::read_to_string(&page).expect("a page");
    assert!(
        text.contains("<svg id=\"picture\"") && text.contains("node 3 (node3)"),
        "{text}"
    );
    assert!(
        !text.contains("src=") && !text.contains("href="),
        "it needs no other file"
    );
    let key = fs::read(cluster.node(1).directory().join("authkey")).expect("read a key");
    let key: String = key[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(
        !text.contains(&key) && !text.contains(&invitation),
        "it has no secrets"
    );

    cluster.node_mut(1).kill();
    let state = cluster.node(1).directory().join("state");
    let output = cluster.run_on(
        1,
        &tool,
        [Path::new("history"), Path::new("--state-dir"), &state],
    );
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("this node's event log only")
            && text.contains("new ring of nodes 1, 2 and 3"),
        "{text}"
    );
}

fn dashboard_and_alert_rules_use_metrics_of_a_real_daemon() {
    let cluster = cluster();
    let names = |text: &str| -> BTreeSet<String> {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        words
            .filter(|word| word.starts_with("corosync_"))
            .map(str::to_owned)
            .collect()
    };
    let text = cluster.metrics(1);
    let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    let there = names(&samples.join("\n"));
    for file in ["grafana/corosync.json", "alerts/corosync.yml"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../../packaging")
            .join(file);
        let used = names(&fs::read_to_string(path).expect("text"));
        let missing: Vec<_> = used.difference(&there).collect();
        // There are no clients and no arbiters here, and there may be no findings.
        // `system::membership` reads the arbiters' metrics.
        let absent = [
            "corosync_arbiter_node_current",
            "corosync_arbiter_record_fault",
            "corosync_arbiter_up",
            "corosync_clients",
            "corosync_finding",
        ];
        assert!(
            missing.iter().all(|name| absent.contains(&name.as_str())),
            "{file} uses {missing:?}"
        );
    }
}
