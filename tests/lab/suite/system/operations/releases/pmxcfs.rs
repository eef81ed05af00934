//! Daemons of two releases agree on the quorum of pmxcfs.
//!
//! Each daemon decides for its own pmxcfs, from what the others report about theirs. If it misreads
//! those reports, it ends the wait for a pmxcfs that has left too early, or never.

use std::time::Duration;

use lab::{
    Cluster, NodeNumber, Spec, now_ns,
    sandbox::{Outcome, Test},
    system_tests,
};

use super::{stop, with_last_release};
use crate::system::applications::pmxcfs_group::Group;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [] both_releases_wait_for_the_pmxcfs_of_an_old_node,
        [] both_releases_wait_for_the_pmxcfs_of_a_new_node,
    ]
}

fn both_releases_wait_for_the_pmxcfs_of_an_old_node() -> Outcome {
    with_last_release(|spec| wait_for_node_3(spec, &[1]))
}

fn both_releases_wait_for_the_pmxcfs_of_a_new_node() -> Outcome {
    with_last_release(|spec| wait_for_node_3(spec, &[2, 3]))
}

/// pmxcfs exits everywhere, and returns only on nodes 1 and 2. Node 3 may have the last write, so
/// they must wait until its daemon gives up. The `upgraded` nodes run the daemon of this workspace.
fn wait_for_node_3(spec: Spec, upgraded: &[NodeNumber]) {
    let mut cluster = Cluster::new(spec);
    for &node in upgraded {
        cluster.node_mut(node).install(None);
    }
    for node in ALL {
        cluster.start_node(node);
    }
    cluster.wait_ring(&ALL);
    cluster.wait_quorum(&ALL);
    let mut group = Group::default();
    for node in ALL {
        group.start(&cluster, node);
    }
    group.await_writes();

    let exit_ns = now_ns();
    for node in ALL {
        group.stop(node);
    }
    // After that, the others know only from its report in the sync that node 3 is awaited.
    stop(&mut cluster, 1);
    cluster.start_node(1);
    cluster.wait_ring(&ALL);
    let return_ns = now_ns();
    group.start(&cluster, 1);
    group.start(&cluster, 2);
    group.await_writes();
    let deliveries = group.agreed_deliveries().into_iter();
    let stored = deliveries.filter(|write| write.has_quorum && write.sent_ns > return_ns);
    let first_ns = stored.map(|write| write.read_ns).min();
    let wait = Duration::from_nanos(first_ns.expect("both have written") - exit_ns);
    assert!(wait >= LEAVER_WAIT, "node 3 was awaited for {wait:.1?}");

    // The group loses quorum again. A daemon that has not understood that node 3 has given up
    // still waits for it.
    group.stop(2);
    group.start(&cluster, 2);
    group.await_writes();
    group.start(&cluster, 3);
    group.await_writes();
    group.agreed_deliveries();
}

const ALL: [NodeNumber; 3] = [1, 2, 3];

/// How long a group without quorum waits for a pmxcfs that has left: see decision 0028.
const LEAVER_WAIT: Duration = Duration::from_secs(15);
