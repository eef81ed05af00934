//! This daemon in network namespaces, with Debian's client libraries.

use lab::sandbox::Test;

mod admin;
mod arbiter;
mod cfg;
mod changes;
mod clients;
mod cluster;
mod cmap;
mod congestion;
mod control;
mod damping;
pub(crate) mod doctor;
mod evs;
mod examples;
mod failover;
mod faults;
pub(crate) mod history;
mod hostile;
mod incidents;
mod interrupted;
mod keys;
mod links;
mod local_users;
mod machine;
mod mtu;
mod nodes;
mod order;
mod quorum;
mod replicated;
mod report;
mod rights;
mod soak;
mod start;
mod state_dir;
mod tutorial;
mod upgrade;

pub(crate) fn tests() -> Vec<Test> {
    [
        arbiter::tests(),
        cfg::tests(),
        changes::tests(),
        clients::tests(),
        cluster::tests(),
        cmap::tests(),
        congestion::tests(),
        damping::tests(),
        doctor::tests(),
        evs::tests(),
        examples::tests(),
        failover::tests(),
        faults::tests(),
        admin::tests(),
        history::tests(),
        hostile::tests(),
        incidents::tests(),
        interrupted::tests(),
        keys::tests(),
        links::tests(),
        local_users::tests(),
        machine::tests(),
        mtu::tests(),
        nodes::tests(),
        order::tests(),
        quorum::tests(),
        replicated::tests(),
        report::tests(),
        rights::tests(),
        soak::tests(),
        start::tests(),
        state_dir::tests(),
        control::tests(),
        tutorial::tests(),
        upgrade::tests(),
    ]
    .concat()
}
