//! Other projects' programs on top of this daemon.

use lab::sandbox::Test;

mod ansible;
mod calls;
mod concurrent_reloads;
mod crmsh;
mod debian;
mod differential;
pub(crate) mod dlm;
pub(crate) mod guide;
mod hardening;
mod lock_recipes;
mod notifyd;
mod pacemaker;
mod package;
mod pcs;
mod puppet;
mod qdevice;
mod respawn;
mod rolling_restart;
mod runbooks;
mod rust_corosync;
mod takeover;
mod timeouts;
mod tools;

pub(crate) fn tests() -> Vec<Test> {
    [
        ansible::tests(),
        calls::tests(),
        concurrent_reloads::tests(),
        crmsh::tests(),
        debian::tests(),
        differential::tests(),
        dlm::tests(),
        guide::tests(),
        hardening::tests(),
        lock_recipes::tests(),
        notifyd::tests(),
        pacemaker::tests(),
        package::tests(),
        pcs::tests(),
        puppet::tests(),
        qdevice::tests(),
        respawn::tests(),
        rolling_restart::tests(),
        runbooks::tests(),
        rust_corosync::tests(),
        takeover::tests(),
        timeouts::tests(),
        tools::tests(),
    ]
    .concat()
}
