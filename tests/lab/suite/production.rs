//! Faults and administration on the [production test bed](lab::production): fencing on, and the
//! units as they ship.
//!
//! Without `FENCING_ROUNDS`, this is a short sample. With it, every set-up meets every fault that
//! often, and Debian's corosync meets them once.

use std::env;

use lab::{
    production::{PACKAGES, Setup, Testbed, Violation},
    sandbox::{Need, Test},
};

pub(crate) mod changes;
mod delays;
mod differences;
pub(crate) mod doctor;
mod faults;
mod history;
mod interrupted;
mod maintenance;
mod search;
mod soak;
mod takeover;

pub(crate) fn tests() -> Vec<Test> {
    [
        search::tests(),
        takeover::tests(),
        faults::tests(),
        delays::tests(),
        maintenance::tests(),
        interrupted::tests(),
        changes::tests(),
        differences::tests(),
        doctor::tests(),
        history::tests(),
        soak::tests(),
    ]
    .concat()
}

pub(crate) const MACHINES: Need = Need::Machines(PACKAGES);

/// `None` for the short sample.
fn rounds() -> Option<usize> {
    env::var("FENCING_ROUNDS")
        .ok()
        .map(|text| text.parse().expect("FENCING_ROUNDS is a number"))
}

/// Runs a test on a new cluster. It panics while the machines exist, so that their logs are kept.
fn on_testbed<T>(setup: Setup, test: impl FnOnce(&mut Testbed) -> Result<T, Violation>) -> T {
    let mut testbed = Testbed::start(setup);
    test(&mut testbed).unwrap_or_else(|violation| panic!("{setup}: {violation}"))
}
