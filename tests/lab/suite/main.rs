//! Real daemons in network namespaces, with Debian's programs and libraries.
//!
//! ```text
//! cargo test --profile gate --workspace --test lab [-- NAME [--nocapture]]
//! ```

use std::process::ExitCode;

use lab::runner::{self, Plan};

mod interop;
mod lock_examples;
mod production;
mod proxmox;
mod remedies;
mod system;

fn main() -> ExitCode {
    // The tests with whole machines take longest, so they start first.
    let tests = [
        production::tests(),
        proxmox::tests(),
        remedies::doctor::tests(),
        interop::tests(),
        system::tests(),
    ]
    .concat();
    remedies::assert_tested(&tests);
    runner::run(
        tests,
        Plan {
            smoke: SMOKE,
            exclusive: EXCLUSIVE,
            after_each: remedies::assert_followed,
        },
    )
}

/// The short run. These tests need only the packages that `tests/run` installs for it.
const SMOKE: &[&str] = &[
    "interop::debian::libcpg",
    "interop::debian::our_cpgtool",
    "system::membership::arbiter::either_node_outlives_a_killed",
    "system::operations::changes::a_forced_removal_gives_the_last_of_three",
    "system::operations::changes::a_node_that_could_win_with_the_device",
    "system::applications::clients::a_daemon_that_dies",
    "system::applications::clients::names_and_lists",
    "system::membership::cluster::",
    "system::applications::cmap::every_call_of_libcmap",
    "system::monitoring::doctor::the_members_and_what_they_send",
    "system::applications::evs::c_programs_on_three_nodes",
    "system::applications::evs::survivors",
    "system::applications::examples::the_example_of_each_service",
    "system::membership::failover::a_killed_daemon",
    "system::membership::failover::a_node_that_is_cut_off",
    "system::monitoring::history::",
    "system::security::hostile::a_node_with_the_wrong_key",
    "system::security::hostile::a_recording",
    "system::security::hostile::a_second_node",
    "system::environment::machine::",
    "system::environment::mtu::nodes_on",
    "system::operations::nodes::a_change_is_applied_everywhere",
    "system::operations::nodes::a_new_machine",
    "system::operations::cfg::a_new_cluster_key",
    "system::operations::cfg::a_signal_reloads",
    "system::membership::quorum::a_change_reaches",
    "system::membership::quorum::a_daemon_that_was_left_out",
    "system::applications::sessions::the_examples",
    "system::operations::upgrade::one_command",
];

const EXCLUSIVE: &[&str] = &[
    "interop::differential::",
    "interop::runbooks::",
    "proxmox::large::",
    "proxmox::loss::",
    "system::applications::control::",
    "system::applications::order::",
    "system::applications::sessions::limits",
    "system::applications::sessions::histories",
    "system::security::hostile::packets_without",
    "system::security::hostile::forged",
];
