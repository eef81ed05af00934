//! Measures what faults cost under Pacemaker and Proxmox VE, beside Debian's corosync. Run it
//! through `tests/bench/faults`.
//!
//! It uses the lab's runner, which gives each measurement a sandbox and runs several at a time.

mod everyday;
mod lengths;
mod outages;
mod proxmox;
mod short_faults;

use std::process::ExitCode;

use lab::{
    production::PACKAGES,
    runner::{self, Plan},
    sandbox::Need,
};

fn main() -> ExitCode {
    let measurements = [
        everyday::measurements(),
        lengths::measurements(),
        short_faults::measurements(),
        outages::measurements(),
        proxmox::measurements(),
    ];
    let plan = Plan {
        smoke: &[],
        exclusive: &["proxmox::blocked_by_"],
        after_each: |_| {},
    };
    runner::run(measurements.concat(), plan)
}

const MACHINES: Need = Need::Machines(PACKAGES);
