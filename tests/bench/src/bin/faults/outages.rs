//! Two differences between the daemons that depend on chance, so that no test can pin them.

use std::time::{Duration, Instant};

use lab::{
    Flavour,
    differential::{self, Case, Configuration, Disruption, Fault},
    eventually,
    production::site,
    sandbox::{
        Need::{DebianCorosync, Libcpg, Libquorum},
        Test,
    },
    system_tests,
};

use crate::MACHINES;

pub(crate) fn measurements() -> Vec<Test> {
    system_tests![
        [MACHINES] a_node_loses_power_while_all_links_are_poor,
        [Libcpg, Libquorum, DebianCorosync] an_outage_ends_between_the_lease_and_the_eviction,
    ]
}

fn a_node_loses_power_while_all_links_are_poor() {
    for percent in [30, 40, 50] {
        lose_power_under_loss(Flavour::Debian, percent);
        lose_power_under_loss(Flavour::Ours, percent);
    }
}

/// The loss ends with the failure, so that it cannot delay the new ring itself.
fn lose_power_under_loss(flavour: Flavour, percent: u8) {
    let mut machines = site::running(flavour, 3);
    machines.network().lose(percent);
    let lacks_quorum = || {
        let script = "timeout 5 corosync-quorumtool -si | grep 'Quorate: *No'";
        let output = machines.command(1, script).output().expect("run nsenter");
        output.status.success().then_some(())
    };
    let has_lost_quorum = eventually(Duration::from_secs(40), lacks_quorum).is_some();
    machines.cut_power(3);
    let began = Instant::now();
    machines.network().heal();
    machines.network().cut(&[3], &[1, 2]);
    machines.wait_ring(&[1, 2]);
    println!(
        "{flavour}, {percent} %: quorum lost before: {has_lost_quorum}; new view after {:.1?}",
        began.elapsed()
    );
}

/// That window is so short that a busy machine can miss it.
fn an_outage_ends_between_the_lease_and_the_eviction() {
    let cases = [6800, 6900, 7000, 7100].map(|ms| {
        let fault = Fault::Transient {
            disruption: Disruption::Outage,
            lasts: Duration::from_millis(ms),
            times: 1,
        };
        Case::new(Configuration::DEFAULT, fault)
    });
    for comparison in differential::run(&cases, 1, Duration::ZERO, |_, _| true) {
        println!("{comparison}");
    }
}
