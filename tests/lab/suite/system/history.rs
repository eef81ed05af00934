//! The history, the metrics and the page of real daemons. `system_faults` shows what they say of faults.

use std::{collections::BTreeSet, fs, path::Path};

use lab::{Cluster, Flavour, HANG, NodeNumber, Spec, eventually, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    system_tests![
        [] quorum_that_is_lost_is_one_warning_with_its_reason_on_each_node,
        [] a_history_is_there_without_its_daemon_and_a_page_shows_it,
        [] dashboard_and_alert_rules_use_metrics_of_a_real_daemon,
    ]
}

/// What a busy machine can add to the history at any moment.
const BUSY: [&str; 6] = [
    "corosync was delayed for",
    "was not scheduled for",
    "oken rotation takes",
    "was paused for",
    "has high latency, which slows the token",
    "is degraded, so the ring avoids it",
];

/// The history without the incidents that a busy machine has added.
pub(crate) fn without_busy(history: &str) -> String {
    let is_busy = |first: &str| BUSY.iter().any(|word| first.contains(word));
    let parts = history.split("\n\n").filter(|part| !part.lines().next().is_some_and(is_busy));
    parts.collect::<Vec<_>>().join("\n\n")
}

/// Three nodes with quorum.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(Spec { flavour: Flavour::Ours, ..Spec::default() });
    for number in 1..=3 {
        let section = "\n[quorum]\nprovider = \"corosync_votequorum\"\n";
        cluster.node(number).edit_config(|text| text + section);
        cluster.start_node(number);
    }
    (1..=3).for_each(|number| cluster.node_mut(number).wait_ready());
    wait_whole(&cluster);
    cluster
}

fn history(cluster: &Cluster, number: NodeNumber) -> String {
    let output = cluster.run_on(number, sandbox::program("corosyncctl"), ["history", "--since", "1h"]);
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Waits until the metrics of a node have this line, or one that begins with it and has a number above zero.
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

fn wait_whole(cluster: &Cluster) {
    (1..=3).for_each(|number| wait_metric(cluster, number, "corosync_ring_members 3"));
}

/// Waits until the first lines of the history on node 1 have all these words.
pub(crate) fn wait_told(cluster: &Cluster, words: &[&str]) {
    if let Err(text) = is_told(cluster, words) {
        panic!("the first lines never have {words:?}:\n{text}");
    }
}

/// Waits until the latest incident in the history on node 1 has all these words in its first line. Returns that line, or if it
/// never comes the whole history.
pub(crate) fn is_told(cluster: &Cluster, words: &[&str]) -> Result<String, String> {
    let mut text = String::new();
    let found = eventually(HANG, || {
        text = history(cluster, 1);
        // Incidents follow the first line. What has followed from one is indented.
        let incidents = text.lines().skip(1).take_while(|line| !line.starts_with("Event logs from"));
        let mut firsts = incidents.filter(|line| !line.is_empty() && !line.starts_with(' '));
        let is_meant = |line: &str| words.iter().all(|word| line.contains(word));
        let is_other = |line: &str| !BUSY.iter().any(|word| line.contains(word));
        let latest = firsts.find(|line| is_meant(line) || is_other(line));
        latest.filter(|line| is_meant(line)).map(str::to_owned)
    });
    found.ok_or(text)
}

fn quorum_that_is_lost_is_one_warning_with_its_reason_on_each_node() {
    let mut cluster = cluster();
    cluster.network().cut(&[1], &[2, 3]);
    cluster.network().cut(&[2], &[3]);
    for number in 1..=3 {
        cluster.node(number).wait_log("quorum lost: ");
        wait_metric(&cluster, number, "corosync_quorate 0");
    }
    // The log is complete only after the daemon has ended.
    for number in 1..=3 {
        cluster.node_mut(number).terminate();
        cluster.node_mut(number).wait_end();
        let log = cluster.node(number).log();
        let lines: Vec<_> = log.lines().filter(|line| line.contains("quorum lost: ")).collect();
        assert_eq!(lines.len(), 1, "{lines:#?}");
        assert!(lines[0].contains(" WARN "), "{}", lines[0]);
    }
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
    assert!(text.contains("<svg id=\"picture\"") && text.contains("node 3 (node3)"), "{text}");
    assert!(!text.contains("src=") && !text.contains("href="), "it needs no other file");
    let key = fs::read(cluster.node(1).directory().join("authkey")).expect("read a key");
    let key: String = key[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    let secret = invitation.strip_prefix("corosync join ").expect("an invitation");
    assert!(!text.contains(&key) && !text.contains(secret), "it has no secrets");

    cluster.node_mut(1).kill();
    let state = cluster.node(1).directory().join("state");
    let output = cluster.run_on(1, &tool, [Path::new("history"), Path::new("--state-dir"), &state]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("Corosync is not running here") && text.contains("new ring of nodes 1, 2 and 3"),
        "{text}"
    );
}

fn dashboard_and_alert_rules_use_metrics_of_a_real_daemon() {
    let cluster = cluster();
    let names = |text: &str| -> BTreeSet<String> {
        let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        words.filter(|word| word.starts_with("corosync_")).map(str::to_owned).collect()
    };
    let text = cluster.metrics(1);
    let samples: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    let there = names(&samples.join("\n"));
    for file in ["grafana/corosync.json", "alerts/corosync.yml"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging").join(file);
        let used = names(&fs::read_to_string(path).expect("text"));
        let missing: Vec<_> = used.difference(&there).collect();
        // There are no clients here, and no quorum device.
        let absent = ["corosync_clients", "corosync_quorum_device_votes"];
        assert!(missing.iter().all(|name| absent.contains(&name.as_str())), "{file} uses {missing:?}");
    }
}
