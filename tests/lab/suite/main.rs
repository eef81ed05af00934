//! Real daemons in network namespaces, with Debian's programs and libraries.
//!
//! ```text
//! cargo test --workspace --test lab [-- NAME [--nocapture]]
//! ```

use std::process::ExitCode;

use lab::runner::{self, Plan};

mod interop;
mod production;
mod system;

fn main() -> ExitCode {
    // The tests with whole machines take longest, so they start first.
    runner::run(
        [production::tests(), interop::tests(), system::tests()].concat(),
        Plan {
            smoke: SMOKE,
            exclusive: EXCLUSIVE,
        },
    )
}

/// The short run. These tests need only the packages that `tests/run` installs for it.
const SMOKE: &[&str] = &[
    "interop::debian::libcpg",
    "interop::debian::our_cpgtool",
    "interop::pacemaker::a_resource_fails_over",
    "system::arbiter::either_node_outlives_a_killed",
    "system::changes::a_forced_removal_gives_the_last_of_three",
    "system::changes::a_node_that_could_win_with_the_device",
    "system::clients::a_daemon_that_dies",
    "system::clients::names_and_lists",
    "system::cluster::",
    "system::cmap::every_call_of_libcmap",
    "system::doctor::the_members",
    "system::evs::c_programs_on_three_nodes",
    "system::evs::survivors",
    "system::examples::the_example_of_each_service",
    "system::failover::a_killed_daemon",
    "system::failover::a_node_that_is_cut_off",
    "system::history::",
    "system::hostile::a_node_with_the_wrong_key",
    "system::hostile::a_recording",
    "system::hostile::a_second_node",
    "system::machine::",
    "system::mtu::nodes_on",
    "system::nodes::a_change_is_applied_everywhere",
    "system::nodes::a_new_machine",
    "system::cfg::a_new_cluster_key",
    "system::cfg::a_signal_reloads",
    "system::quorum::a_change_reaches",
    "system::quorum::a_daemon_that_was_left_out",
    "system::replicated::the_examples",
    "system::upgrade::one_command",
];

const EXCLUSIVE: &[&str] = &[
    "interop::differential::",
    "system::control::",
    "system::order::",
    "system::replicated::a_newcomer",
    "system::replicated::histories",
    "system::hostile::packets_without",
    "system::hostile::forged",
];
