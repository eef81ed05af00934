//! Health checks: pure functions from the collected facts to findings.

mod config_drift;
mod host_health;
mod link_health;
mod ring_health;
#[cfg(test)]
mod tests;

use super::{cluster_facts::Cluster, finding::Finding};

/// All findings, most severe first.
pub(super) fn findings(cluster: &Cluster) -> Vec<Finding> {
    let checks: [fn(&Cluster) -> Vec<Finding>; 10] = [
        ring_health::check,
        ring_health::check_quorum,
        ring_health::check_pacemaker,
        config_drift::check,
        config_drift::check_keys,
        config_drift::check_versions,
        link_health::check,
        host_health::check,
        host_health::check_clocks,
        host_health::check_timeouts,
    ];
    let mut findings = Vec::<Finding>::new();
    for finding in checks.iter().flat_map(|check| check(cluster)) {
        // Faults that many nodes have in common are listed once.
        let left = findings.iter_mut().try_fold(finding, |finding, known| known.merge(finding));
        findings.extend(left);
    }
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    findings
}

/// A list such as `a, b and c`.
fn list(items: impl IntoIterator<Item = String>) -> String {
    let mut items: Vec<String> = items.into_iter().collect();
    match items.pop() {
        Some(last) if !items.is_empty() => format!("{} and {last}", items.join(", ")),
        last => last.unwrap_or_default(),
    }
}

/// The nodes whose value differs from that of most nodes. In a tie, the value of the lowest node id wins.
fn outliers<'a, T: Eq + 'a>(values: impl IntoIterator<Item = (u32, &'a T)>) -> Vec<u32> {
    let values: Vec<(u32, &T)> = values.into_iter().collect();
    let count = |value: &T| values.iter().filter(|(_, other)| *other == value).count();
    // If there are several maxima, the last one is returned.
    let usual = values.iter().rev().max_by_key(|(_, value)| count(value)).map(|(_, value)| *value);
    values.iter().filter(|(_, value)| Some(*value) != usual).map(|(node, _)| *node).collect()
}
