//! A write that pmxcfs has acknowledged is stored by the other members, even if they are cut off
//! while they repair a loss (decision 0031).

use std::{collections::BTreeSet, time::Duration};

use lab::{Cluster, Spec, now_ns, sandbox::Test, system_tests};

use super::pmxcfs_group::Group;

pub(super) fn tests() -> Vec<Test> {
    system_tests![[] a_member_that_is_cut_off_under_loss_has_each_acknowledged_write]
}

/// Node 3 is down, so both others lose quorum in each cut. With the delay, both write in each visit of
/// the token.
fn a_member_that_is_cut_off_under_loss_has_each_acknowledged_write() {
    let mut cluster = Cluster::start(Spec::with_quorum());
    cluster.node_mut(3).terminate();
    cluster.wait_ring(&[1, 2]);
    let mut group = Group::writing_every(1);
    group.start(&cluster, 1);
    group.start(&cluster, 2);
    group.await_writes();

    let start_ns = now_ns();
    for _ in 0..CUTS {
        cluster.network().delay(2, Duration::from_millis(2));
        cluster.network().lose(20);
        group.await_writes();
        cluster.network().cut(&[1], &[2]);
        cluster.wait_ring(&[1]);
        cluster.wait_ring(&[2]);
        cluster.network().heal();
        cluster.wait_ring(&[1, 2]);
        group.await_writes();
    }
    let end_ns = now_ns();
    group.await_writes();

    let mut stored = group.deliveries();
    stored.retain(|write| write.has_quorum && (start_ns..end_ns).contains(&write.sent_ns));
    let writes = |is_own| -> BTreeSet<_> {
        let chosen = stored
            .iter()
            .filter(|it| (it.reader == it.sender) == is_own);
        chosen.map(|it| (it.sender, it.sent_ns)).collect()
    };
    let acknowledged = writes(true);
    assert!(acknowledged.len() >= CUTS, "{acknowledged:?}");
    let lost = &acknowledged - &writes(false);
    assert!(lost.is_empty(), "only their senders have stored {lost:?}");
}

/// Without receipts, about one cut in ten loses writes.
const CUTS: usize = 30;
