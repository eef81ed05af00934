//! Machines with the package under systemd, and an administrator who does what `doctor` says.

use std::ops::Deref;

use corosync_client::admin::Remedy;
use lab::{
    Flavour, HANG, NodeNumber,
    containers::Containers,
    eventually,
    production::site::{self, CONF},
};

pub(super) struct Site {
    pub(super) machines: Containers,
    daemon: Flavour,
}

impl Site {
    /// A running cluster of three nodes.
    pub(super) fn start(daemon: Flavour) -> Self {
        let machines = site::running(daemon, 3);
        if daemon == Flavour::Debian {
            machines.run_on(&machines.numbers(), "dpkg --install /opt/ours.deb");
        }
        Self { machines, daemon }
    }

    /// Waits until `doctor` says this on a node. Returns all that it says.
    pub(super) fn await_doctor(&self, node: NodeNumber, words: &str) -> String {
        let mut text = String::new();
        let is_said = eventually(HANG, || {
            text = self.run(node, "corosyncctl doctor || true");
            text.contains(words).then_some(())
        });
        assert!(
            is_said.is_some(),
            "node{node} does not say {words:?}:\n{text}"
        );
        text
    }

    /// Waits until `doctor` proposes a remedy on one node, runs its command on another one, and
    /// waits until the proposal is gone.
    pub(super) fn follow(&self, asked: NodeNumber, remedy: &Remedy, on: NodeNumber) {
        let printed = self.await_doctor(asked, &remedy.to_string());
        super::follow(self.daemon, &printed, remedy, |command| {
            self.run(on, command)
        });
        self.wait(
            asked,
            &format!("! corosyncctl doctor --json | grep '\"{}\"'", remedy.kind()),
        );
    }

    /// Waits until these nodes have quorum together, and could start again with their files.
    pub(super) fn assert_sound(&self, nodes: &[NodeNumber]) {
        self.wait_ring(nodes);
        self.run_on(nodes, "corosync -t");
        let mut keys = self.run_on(nodes, "sha256sum /etc/corosync/authkey");
        keys.dedup();
        assert_eq!(keys.len(), 1, "the key files differ");
        for &node in nodes {
            self.wait(
                node,
                "! corosyncctl doctor --json | grep -E 'critical|_differs|not_applied'",
            );
        }
    }

    /// Changes the files of these nodes with sed.
    pub(super) fn edit(&self, nodes: &[NodeNumber], script: &str) {
        self.run_on(nodes, &format!("sed -i '{script}' {CONF}"));
    }
}

impl Deref for Site {
    type Target = Containers;

    fn deref(&self) -> &Containers {
        &self.machines
    }
}
