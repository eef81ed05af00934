//! A pair with pmxcfs and corosync-qdevice gets the rule for current nodes, and keeps writing.

use lab::{
    Cluster, HANG, NodeNumber, Spec, eventually,
    qdevice::{self, DeviceSpec, Qdevice, Qnetd},
    sandbox::{self, Need, Outcome, Test},
    system_tests,
};

use super::{stop, with_last_release};
use crate::system::applications::pmxcfs_group::Group;

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [Need::Qdevice] a_pair_with_a_qdevice_is_upgraded_one_node_at_a_time,
        [Need::Qdevice] a_node_that_is_alone_with_a_qdevice_is_upgraded,
    ]
}

fn a_pair_with_a_qdevice_is_upgraded_one_node_at_a_time() -> Outcome {
    with_last_release(|spec| {
        let mut pair = Pair::start(spec);
        for node in [1, 2] {
            pair.stop(node);
            pair.group.await_writes();
            pair.upgrade(node);
            pair.await_current(node);
        }
        pair.stop(1);
        pair.group.await_writes();
    })
}

fn a_node_that_is_alone_with_a_qdevice_is_upgraded() -> Outcome {
    with_last_release(|spec| {
        let mut pair = Pair::start(spec);
        pair.stop(2);
        pair.group.await_writes();
        pair.stop(1);
        pair.upgrade(1);
        pair.await_current(1);
    })
}

struct Pair {
    group: Group,
    devices: [Option<Qdevice>; 2],
    _server: Qnetd,
    cluster: Cluster,
}

impl Pair {
    fn start(spec: Spec) -> Self {
        let cluster = Cluster::start(Spec {
            hosts: true,
            nodes: 2,
            quorum: qdevice::settings(&DeviceSpec::default()),
            ..spec
        });
        let server = Qnetd::start(&cluster);
        let devices = [1, 2].map(|node| Some(Qdevice::start(&cluster, node)));
        server.wait_clients(&cluster, 2);
        let mut group = Group::default();
        for node in [1, 2] {
            group.start(&cluster, node);
        }
        group.await_writes();
        Self {
            group,
            devices,
            _server: server,
            cluster,
        }
    }

    fn stop(&mut self, node: NodeNumber) {
        self.group.stop(node);
        self.devices[usize::from(node) - 1]
            .take()
            .expect("it runs")
            .stop();
        stop(&mut self.cluster, node);
    }

    fn upgrade(&mut self, node: NodeNumber) {
        self.cluster.node_mut(node).install(None);
        self.cluster.start_node(node);
        self.cluster.node_mut(node).wait_ready();
        self.devices[usize::from(node) - 1] = Some(Qdevice::start(&self.cluster, node));
        self.group.start(&self.cluster, node);
        self.group.await_writes();
    }

    fn await_current(&self, node: NodeNumber) {
        let is_current = eventually(HANG, || {
            let ctl = sandbox::program("corosyncctl");
            let output = self.cluster.run_on(node, ctl, ["status", "--json"]);
            let text = String::from_utf8_lossy(&output.stdout).replace(' ', "");
            let has = |field| text.contains(&format!("\"{field}\":true"));
            (has("is_current") && has("casts_vote")).then_some(())
        });
        assert!(is_current.is_some(), "{}", self.cluster.node(node).log());
    }
}
