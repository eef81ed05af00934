//! Checks that all nodes have the same configuration, key and version, in use and in their files.

use std::{collections::BTreeSet, time::Duration};

use super::{
    super::{
        super::key::words,
        cluster_facts::Cluster,
        facts::{Facts, KEY_CHANGE, SECTIONS},
        finding::{
            Finding,
            Level::{Critical, Note, Warning},
        },
    },
    outliers,
};

const RELOAD: &str = "corosyncctl reload";

/// The remedy if the active files differ: no reload would accept them. Changes are refused until this is fixed, because each
/// could undo what was edited on another node.
const CHOOSE: &str = "corosyncctl config set totem.config_version NUMBER, with a higher number than now, on a node with \
 the correct file: it is copied to all nodes";

/// Key age, in seconds, above which rotation is suggested.
const KEY_AGE_MAX_S: u64 = 365 * 86_400;

/// Checks the active settings and the files.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let files: BTreeSet<&Vec<String>> =
        cluster.facts().filter_map(|(_, facts)| facts.file.as_ref()).collect();
    let mut findings = in_use(cluster, if files.len() > 1 { CHOOSE } else { RELOAD });
    findings.extend(next_files(cluster));
    let mut waiting = Vec::new();
    for (node, facts) in cluster.facts() {
        if let Some(error) = facts.errors.first() {
            let text = format!("its configuration file cannot be used: {error}");
            let remedy = "corosync -t shows the line: fix it, then: corosyncctl reload";
            findings.push(Finding::new(Critical, "bad_file", text, remedy).at(node));
        }
        if let Some(keys) = facts.restart.first() {
            let text = format!("changes in its configuration file take effect when it restarts: {keys}");
            findings.push(Finding::new(Note, "restart_needed", text, "systemctl restart corosync").at(node));
        }
        let mut changes = facts.changes.iter().filter(|_| facts.next_file.is_none());
        let Some(change) = changes.find(|change| !change.starts_with(KEY_CHANGE)) else {
            continue;
        };
        if files.len() > 1 && facts.file != facts.config {
            let text = format!("its configuration file differs from those of other nodes: {change}");
            let remedy = match change
                .split(' ')
                .next()
                .filter(|key| key.contains('.') && !key.starts_with("nodelist"))
            {
                Some(key) => format!(
                    "corosyncctl config set {key} VALUE, on a node whose file has a different value: that file is copied \
                     to all nodes"
                ),
                None => "make the files identical on all nodes, then: corosyncctl reload".to_owned(),
            };
            findings.push(Finding::new(Warning, "file_differs", text, remedy).about([node]));
        } else {
            waiting.push((node, change));
        }
    }
    if let Some((_, change)) = waiting.first() {
        let text = format!("changes in the configuration file have not been applied: {change}");
        let nodes = waiting.iter().map(|(node, _)| *node);
        findings.push(Finding::new(Warning, "not_applied", text, RELOAD).about(nodes));
    }
    findings
}

/// Nodes that still use `corosync.conf`, although a `corosync.toml` now exists.
fn next_files(cluster: &Cluster) -> Option<Finding> {
    let can_start = cluster.facts().filter(|(_, facts)| facts.errors.is_empty());
    let next: Vec<(u32, &str)> =
        can_start.filter_map(|(node, facts)| Some((node, facts.next_file.as_deref()?))).collect();
    let (_, file) = next.first()?;
    let text =
        format!("{file} takes effect at the next restart; configuration changes are refused until then");
    let nodes: Vec<String> = next.iter().map(|(node, _)| node.to_string()).collect();
    let remedy = format!("corosyncctl restart {}", nodes.join(" "));
    Some(Finding::new(Warning, "next_file", text, remedy).about(next.into_iter().map(|(node, _)| node)))
}

fn in_use(cluster: &Cluster, remedy: &str) -> Vec<Finding> {
    let differs = |(index, section): (usize, &str)| {
        let hash = |(node, facts): (u32, &Facts)| {
            (node, facts.config.as_ref().and_then(|all| all.get(index)).cloned())
        };
        let hashes: Vec<(u32, Option<String>)> = cluster.facts().map(hash).collect();
        let known = hashes.iter().filter_map(|(node, hash)| Some((*node, hash.as_ref()?)));
        let odd = outliers(known);
        let text = format!("the running configuration differs from the other nodes in section {section}");
        (!odd.is_empty()).then(|| Finding::new(Warning, "config_differs", text, remedy).about(odd))
    };
    SECTIONS.into_iter().enumerate().filter_map(differs).collect()
}

/// The cluster key: in use, in the files, and its age.
pub(super) fn check_keys(cluster: &Cluster) -> Vec<Finding> {
    const ROTATE: &str = "corosyncctl key rotate";
    let mut findings = Vec::new();
    let keys = || cluster.facts().filter_map(|(node, facts)| Some((node, facts.key.as_ref()?)));
    let odd = outliers(keys());
    if !odd.is_empty() {
        let text = "the cluster key differs from the other nodes: they cannot reconnect after a restart";
        findings.push(Finding::new(Critical, "key_differs", text, ROTATE).about(odd));
    } else if keys().next().is_some_and(|(_, key)| key == "none") {
        let text = "packets between the nodes are neither encrypted nor authenticated";
        let remedy =
            "corosync-keygen; copy the key to all nodes, set totem.crypto_cipher, and restart all nodes";
        findings.push(Finding::new(Warning, "no_key", text, remedy));
    }
    for (node, facts) in cluster.facts() {
        if facts.changes.iter().any(|change| change.starts_with(KEY_CHANGE)) {
            let text = "its key file differs from the key in use: it cannot rejoin after a restart";
            findings.push(Finding::new(Warning, "key_file_differs", text, ROTATE).about([node]));
        }
    }
    // A file can also be newer than its key, for example after a copy.
    let age = cluster.facts().filter_map(|(_, facts)| facts.key_age_s).max();
    if let Some(age) = age.filter(|age| *age > KEY_AGE_MAX_S) {
        let text = format!("the cluster key has not been rotated for {}", words(Duration::from_secs(age)));
        findings.push(Finding::new(Note, "old_key", text, ROTATE));
    }
    findings
}

/// Nodes with an older daemon than others.
pub(super) fn check_versions(cluster: &Cluster) -> Vec<Finding> {
    let numbers = |version: &str| -> Vec<u64> {
        version.split(['.', '-', '+']).map_while(|part| part.parse().ok()).collect()
    };
    let versions = || cluster.facts().filter_map(|(node, facts)| Some((node, facts.version.as_deref()?)));
    let Some((_, newest)) = versions().max_by_key(|(_, version)| numbers(version)) else { return Vec::new() };
    let older = versions().filter(|(_, version)| numbers(version) < numbers(newest));
    let finding = |(node, version): (u32, &str)| {
        let text = format!("runs version {version}, while other nodes run {newest}");
        // Often the node only needs a restart.
        let remedy = format!("install version {newest} if it is not there yet; systemctl restart corosync");
        Finding::new(Warning, "old_version", text, remedy).at(node)
    };
    older.map(finding).collect()
}
