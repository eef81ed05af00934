//! Machines that run one of the daemons under its unit, without pacemaker.

use std::fmt::Write as _;

use crate::{Flavour, Network, NodeNumber, containers::Containers, production::PACKAGES};

/// The machines' configuration file.
pub const CONF: &str = "/etc/corosync/corosync.conf";

/// Boots machines that have one key, and a file that lists them all. No daemon runs.
pub fn boot(flavour: Flavour, count: NodeNumber) -> Containers {
    let mut machines = Containers::create_cluster(count, 0, "", PACKAGES);
    let all = machines.numbers();
    for &node in &all {
        machines.prepare(
            node,
            "rm /var/lib/pacemaker/cib/* && systemctl --quiet --root=/ disable corosync pacemaker",
        );
    }
    machines.power_on(&all);
    if flavour == Flavour::Ours {
        machines.run_on(
            &all,
            "dpkg --install /opt/ours.deb && corosync-select corosync-rs",
        );
    }
    configure(&machines, &all, "");
    machines
}

/// Boots machines, and starts them as one cluster.
pub fn running(flavour: Flavour, count: NodeNumber) -> Containers {
    let machines = boot(flavour, count);
    start(&machines, &machines.numbers());
    machines
}

/// Gives these nodes a file that lists only them, with a further line in the section `quorum`.
pub fn configure(machines: &Containers, nodes: &[NodeNumber], quorum: &str) {
    let mut list = String::new();
    for &node in nodes {
        let address = Network::address(node);
        let _ = writeln!(
            list,
            "node {{\nname: node{node}\nnodeid: {node}\nring0_addr: {address}\n}}"
        );
    }
    // With real-time priority, corosync can take all CPUs of the host.
    let text = format!(
        "totem {{\nversion: 2\ncluster_name: shop\nconfig_version: 1\ntoken: 3000\n\
         crypto_cipher: aes256\ncrypto_hash: sha256\n}}\n\
         system {{\nsched_rr: no\nallow_knet_handle_fallback: yes\n}}\n\
         nodelist {{\n{list}}}\nquorum {{\nprovider: corosync_votequorum\n{quorum}\n}}"
    );
    machines.run_on(nodes, &format!("echo '{text}' >{CONF}"));
}

/// Starts the daemons, and waits for their quorum.
pub fn start(machines: &Containers, nodes: &[NodeNumber]) {
    machines.run_on(nodes, "systemctl start corosync");
    machines.wait_ring(nodes);
}

/// Restarts the daemon of node 1 with further settings for its unit.
pub fn restart_with(machines: &Containers, settings: &str) {
    machines.run(
        1,
        &format!(
            "cd /etc/systemd/system && mkdir -p corosync.service.d &&
         echo '[Service]\n{settings}' >corosync.service.d/choice.conf &&
         systemctl daemon-reload && systemctl restart corosync"
        ),
    );
}
