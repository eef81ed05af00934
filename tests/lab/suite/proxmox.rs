//! Proxmox VE on this daemon. The [test bed](lab::proxmox) checks its invariants throughout each
//! test, so many tests need no assertion of their own.

use lab::sandbox::{Need, Test};

pub(crate) mod commands;
mod failover;
pub(crate) mod file;
pub(crate) mod hung;
mod large;
mod loss;
mod manual;
mod takeover;
mod unit;
mod writes;

pub(crate) fn tests() -> Vec<Test> {
    [
        failover::tests(),
        commands::tests(),
        manual::tests(),
        file::tests(),
        hung::tests(),
        takeover::tests(),
        unit::tests(),
        writes::tests(),
        loss::tests(),
        large::tests(),
    ]
    .concat()
}

const MACHINES: Need = Need::Machines(lab::proxmox::PACKAGES);

/// An edit for [`Testbed::edit`](lab::proxmox::Testbed::edit).
const SET_MAX_MESSAGES: &str = r"s/^totem {/&\n  max_messages: 15/";

const FREEZE_PMXCFS: &str = "systemctl kill --signal=STOP pve-cluster";
const THAW_PMXCFS: &str = "systemctl kill --signal=CONT pve-cluster";
