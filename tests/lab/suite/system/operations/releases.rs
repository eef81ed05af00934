//! Daemons of the last release and of this workspace in one cluster.
//!
//! `OTHER_DAEMON` names the daemon with which a ring starts, and its arbiter is beside it.
//! `tests/run upgrade` builds those of the last release.

mod load;
mod package;
mod pair;
mod pmxcfs;
mod qdevice;
mod rolling;

use std::env;

use lab::{
    Cluster, Ended, Flavour, NodeNumber, Spec,
    sandbox::{Need, Outcome, Test},
    system_tests,
};

use self::load::Load;

pub(super) fn tests() -> Vec<Test> {
    let ring = system_tests![
        [Need::Libquorum] each_node_of_a_loaded_ring_is_upgraded_and_no_message_is_lost,
    ];
    [
        package::tests(),
        pair::tests(),
        pmxcfs::tests(),
        qdevice::tests(),
        rolling::tests(),
        ring,
    ]
    .concat()
}

fn each_node_of_a_loaded_ring_is_upgraded_and_no_message_is_lost() -> Outcome {
    with_last_release(|spec| {
        let mut load = Load::start(Cluster::start(Spec {
            nodes: NODES,
            hosts: true,
            ..spec
        }));
        for node in 1..=NODES {
            load.upgrade(node);
        }
        load.finish(NODES.into());
    })
}

/// Runs a test with the specification of a cluster of the last release.
fn with_last_release(test: impl FnOnce(Spec)) -> Outcome {
    let Some(daemon) = env::var_os("OTHER_DAEMON") else {
        return Outcome::Skipped("it needs a second build: see tests/run upgrade".to_owned());
    };
    // The token timeout is long, so that the load does not break the ring. Nodes that leave do not
    // need it.
    test(Spec {
        flavour: Flavour::Ours,
        token_ms: Some(5000),
        build: Some(daemon.into()),
        ..Spec::with_quorum()
    });
    Outcome::Holds
}

fn stop(cluster: &mut Cluster, node: NodeNumber) {
    cluster.node_mut(node).terminate();
    assert_eq!(cluster.node_mut(node).wait_end(), Ended::Exit(0));
}

const NODES: NodeNumber = 5;
