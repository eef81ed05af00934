//! Node 1 reloads a file that other nodes do not have yet.

use super::*;

/// Version 1 lists three nodes, and later ones `nodes`.
fn files(versions: [u64; 3], nodes: u32) -> [Checked; 3] {
    [1, 2, 3].map(|number| {
        let config_version = versions[number as usize - 1];
        let nodes = if config_version == 1 { 3 } else { nodes };
        Checked::Good(Box::new(ExecutiveSettings {
            config_version,
            ..settings(number, nodes, 1_000)
        }))
    })
}

fn lagging(nodes: u32) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.round(files([2, 2, 1], nodes));
    cluster.order();
    assert_eq!(cluster.take(1)[1], "CS_OK");
    cluster.take(3);
    cluster
}

/// Runs the next timer of node 1, if it has one. Returns whether node 3 applies a file.
fn retry(cluster: &mut Cluster, check: u64, found: [Checked; 3]) -> Option<bool> {
    let now = cluster.nodes[&1].0.poll_timeout()?;
    cluster.now = now;
    cluster.with(1, |changes, out| {
        changes.handle_timeout(now, &mut Map::default(), out);
    });
    cluster.order();
    for (number, checked) in (1..).zip(found) {
        cluster.find(number, check, checked);
    }
    cluster.order();
    Some(cluster.take(3).contains(&format!("apply {check}")))
}

#[test]
fn the_file_applies_when_it_arrives_and_force_ends_once() {
    for nodes in [3, 4] {
        let mut cluster = lagging(nodes);
        assert_eq!(retry(&mut cluster, 2, files([2, 2, 1], nodes)), Some(false));
        assert_eq!(cluster.ends_force(1), nodes == 3);
        assert_eq!(retry(&mut cluster, 3, files([2; 3], nodes)), Some(true));
        assert_eq!(cluster.ends_force(1), nodes == 4);
        assert_eq!(cluster.nodes[&1].0.poll_timeout(), None);
    }
}

#[test]
fn retries_become_rare_after_a_minute_and_do_not_end() {
    let mut cluster = lagging(4);
    for check in 2..42 {
        assert_eq!(retry(&mut cluster, check, files([2, 2, 1], 4)), Some(false));
    }
    assert_eq!(cluster.now, at(60_000 + 10 * 30_000));
    assert_eq!(retry(&mut cluster, 42, files([2; 3], 4)), Some(true));
}

#[test]
fn a_retry_applies_no_other_version() {
    for version in [1, 3] {
        let mut cluster = lagging(4);
        assert_eq!(retry(&mut cluster, 2, files([version; 3], 4)), Some(false));
        assert!(!cluster.ends_force(1));
        assert_eq!(cluster.nodes[&1].0.poll_timeout(), None);
    }
}

#[test]
fn a_command_that_has_failed_is_not_retried() {
    let mut cluster = Cluster::new();
    cluster.with(1, |changes, out| {
        changes.reload(at(0), Some(COMMAND.into()), out);
    });
    cluster.order();
    for (number, checked) in (1..).zip(files([2, 2, 1], 4)) {
        cluster.find(number, 1, checked);
    }
    cluster.order();
    assert_eq!(cluster.take(1)[2], "CS_ERR_INVALID_PARAM");
    assert!(
        cluster
            .nodes
            .values()
            .all(|(it, _)| it.poll_timeout().is_none())
    );
}

/// Files without a version, by their token timeouts. The one in use has 1000 ms.
fn unversioned(tokens_ms: [u64; 3]) -> [Checked; 3] {
    [1, 2, 3].map(|number| {
        Checked::Good(Box::new(settings(
            number,
            3,
            tokens_ms[number as usize - 1],
        )))
    })
}

/// Node 1 has reloaded a file without a version, which node 3 lacks.
fn acknowledged() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.round(unversioned([2_000, 2_000, 1_000]));
    cluster.order();
    assert_eq!(cluster.take(1), ["forget 1", "CS_OK"]);
    cluster.take(2);
    cluster.take(3);
    cluster
}

/// The timer of this node is due at once in a new ring. Returns what that node does.
fn retry_in_ring(
    cluster: &mut Cluster,
    by: u32,
    members: &[u32],
    found: [Checked; 3],
) -> Vec<String> {
    cluster.form(members, 2);
    assert_eq!(cluster.nodes[&by].0.poll_timeout(), Some(at(0)));
    cluster.with(by, |changes, out| {
        changes.handle_timeout(at(0), &mut Map::default(), out);
    });
    cluster.order_at(members, Effectiveness::Certain);
    for (number, checked) in (1..).zip(found) {
        cluster.find(number, 2, checked);
    }
    cluster.order_at(members, Effectiveness::Certain);
    cluster.take(by)
}

#[test]
fn the_file_applies_when_the_last_node_restarts_with_it_or_fails() {
    // Node 2 has not asked, and retries because node 1 may have restarted meanwhile.
    for by in [1, 2] {
        for (members, third_ms) in [(&[1, 2, 3][..], 2_000), (&[1, 2], 1_000)] {
            let mut cluster = acknowledged();
            let found = unversioned([2_000, 2_000, third_ms]);
            let done = retry_in_ring(&mut cluster, by, members, found);
            assert_eq!(done, ["check 2", "apply 2", "token 2000"]);
            assert!(
                cluster
                    .nodes
                    .values()
                    .all(|(it, _)| it.poll_timeout().is_none())
            );
        }
    }
}

#[test]
fn a_retry_applies_no_later_edit() {
    let mut cluster = acknowledged();
    let done = retry_in_ring(&mut cluster, 1, &[1, 2, 3], unversioned([3_000; 3]));
    assert_eq!(done, ["check 2", "forget 2"]);
    assert_eq!(cluster.take(3), ["check 2", "forget 2"]);
    assert!(
        cluster
            .nodes
            .values()
            .all(|(it, _)| it.poll_timeout().is_none())
    );
}

#[test]
fn retries_outlast_a_refusal() {
    let mut cluster = acknowledged();
    assert_eq!(
        retry(&mut cluster, 2, [good(1), good(2), bad("no DNS")]),
        Some(false)
    );
    assert_eq!(retry(&mut cluster, 3, unversioned([2_000; 3])), Some(true));
}

#[test]
fn an_older_file_removes_no_member() {
    for (versions, asker, is_removed) in [
        ([1, 5], 1, false),
        ([5, 5], 2, false),
        ([5, 5], 1, true),
        ([5, 1], 2, true),
    ] {
        let mut cluster = Cluster::new();
        cluster.form(&[1, 2], 2);
        cluster.ask(asker);
        cluster.order_at(&[1, 2], Effectiveness::Certain);
        // The file of node 1 lists only node 1.
        for (number, config_version) in (1..).zip(versions) {
            let file = ExecutiveSettings {
                config_version,
                ..settings(number, number, 1_000)
            };
            cluster.find(number, 1, Checked::Good(Box::new(file)));
        }
        cluster.order_at(&[1, 2], Effectiveness::Certain);
        let removed = cluster.nodes[&1].0.removal_waits_for();
        assert_eq!(
            removed == [2],
            is_removed,
            "{versions:?}, node {asker} asks"
        );
    }
}
