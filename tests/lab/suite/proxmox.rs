//! Proxmox VE on this daemon. The [test bed](lab::proxmox) checks its invariants throughout each
//! test, so many tests need no assertion of their own.

use lab::{
    proxmox::{Setup, Testbed},
    sandbox::{Need, Test},
};

mod arbiter;
pub(crate) mod commands;
mod database;
mod failover;
pub(crate) mod file;
pub(crate) mod group;
pub(crate) mod hung;
mod large;
mod loss;
mod manual;
pub(crate) mod qdevice;
mod recovery;
mod takeover;
mod unit;
mod writes;

pub(crate) fn tests() -> Vec<Test> {
    [
        failover::tests(),
        commands::tests(),
        manual::tests(),
        file::tests(),
        group::tests(),
        arbiter::tests(),
        qdevice::tests(),
        database::tests(),
        hung::tests(),
        takeover::tests(),
        unit::tests(),
        recovery::tests(),
        writes::tests(),
        loss::tests(),
        large::tests(),
    ]
    .concat()
}

/// A cluster in which only the test writes, also after a reboot.
fn idle_cluster(setup: Setup) -> Testbed {
    let mut bed = Testbed::start(setup);
    for node in bed.nodes() {
        bed.mark_faulty(node);
        bed.run(node, "systemctl disable --now writer");
    }
    bed
}

/// Waits until each healthy node has renewed its HA lock, which restarts its watchdog. Checks that
/// its guest was never restarted.
fn await_lock_renewal(bed: &mut Testbed) {
    let nodes = bed.healthy_nodes();
    let now = bed.run(nodes[0], "date +%s");
    for node in nodes {
        let lock = format!("/etc/pve/priv/lock/ha_agent_node{node}_lock");
        bed.await_condition(node, &format!("[ $(stat -c %Y {lock}) -gt {now} ]"));
        assert_eq!(bed.guest_starts(100 + u32::from(node)), [node]);
    }
}

const MACHINES: Need = Need::Machines(lab::proxmox::PACKAGES);

/// An edit for [`Testbed::edit`](lab::proxmox::Testbed::edit).
const SET_MAX_MESSAGES: &str = r"s/^totem {/&\n  max_messages: 15/";

const FREEZE_PMXCFS: &str = "systemctl kill --signal=STOP pve-cluster";
const THAW_PMXCFS: &str = "systemctl kill --signal=CONT pve-cluster";
