//! A stop or restart after a crash, while the reset message for sbd's disk is still to come.
//!
//! Each test waits for minutes, so the short sample has none of them.

use std::time::{Duration, Instant};

use lab::{
    faults::FaultKind::Kill,
    production::{Fencing::SbdWithDisk, Setup, Topology::TwoNode, Tuning},
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};

pub(super) fn tests() -> Vec<Test> {
    if rounds().is_none() {
        return Vec::new();
    }
    system_tests![
        [MACHINES] a_stop_after_a_crash_waits_for_a_delayed_reset,
        [MACHINES] a_restart_after_a_crash_waits_for_a_delayed_reset,
        [MACHINES] a_stop_after_a_crash_ends_in_time_if_nobody_fences,
    ]
}

fn a_stop_after_a_crash_waits_for_a_delayed_reset() {
    is_reset_despite("stop");
}

fn a_restart_after_a_crash_waits_for_a_delayed_reset() {
    is_reset_despite("restart");
}

fn is_reset_despite(verb: &str) {
    for _ in 0..rounds().unwrap_or(1) {
        on_testbed(pair(), |testbed| {
            testbed.operate(1, CRMSH_DELAYS)?;
            let victim = testbed.writer().node;
            // crmsh sets this on virtual machines. No sbd runs for that long after a restart.
            testbed
                .machines
                .run(victim, "echo SBD_DELAY_START=80 >>/etc/default/sbd");
            let crash = Instant::now();
            testbed.inject(victim, &[Kill]);
            let job = format!("{AWAIT_CRASH}; systemctl --no-block {verb} corosync");
            testbed.machines.run(victim, &job);
            testbed.wait("the node is reset", |it| it.is_down(victim))?;
            let reset = crash.elapsed();
            println!("{verb}: reset after {reset:.1?}");
            assert!(
                reset > Duration::from_secs(60),
                "the fencing was not delayed"
            );
            testbed.wait("the partner writes", |it| it.writer().node != victim)
        });
    }
}

/// The worst case of the wait: the eviction, all delays, and five minutes.
fn a_stop_after_a_crash_ends_in_time_if_nobody_fences() {
    const LIMIT: Duration = Duration::from_secs(10 + 90 + 300);
    on_testbed(pair(), |testbed| {
        testbed.operate(1, CRMSH_DELAYS)?;
        testbed
            .machines
            .run(1, "crm_attribute --name maintenance-mode --update true");
        testbed.await_condition(2, "crm_mon -1 | grep 'management is DISABLED'")?;
        testbed.await_condition(1, "grep maintenance-mode /var/lib/pacemaker/cib/cib.xml")?;
        let crash = Instant::now();
        testbed.inject(1, &[Kill]);
        let job = format!("{AWAIT_CRASH}; timeout 500 systemctl stop corosync");
        let output = testbed.machines.background(1, &job).output();
        let waited = crash.elapsed();
        println!("the stop has ended after {waited:.1?}");
        assert!(
            output.as_ref().is_ok_and(|it| it.status.success()),
            "{output:?}"
        );
        testbed.await_condition(1, "! systemctl is-active sbd")?;
        let stopped = crash.elapsed();
        assert!(
            stopped.abs_diff(LIMIT) < Duration::from_secs(15),
            "{stopped:?}"
        );
        Ok(())
    });
}

fn pair() -> Setup {
    Setup {
        totem: "token: 5000",
        tuning: Tuning::Guide,
        ..Setup::new(SbdWithDisk, TwoNode)
    }
}

/// What crmsh configures for a pair. The node with the promoted resource is fenced 60 to 90 s late.
const CRMSH_DELAYS: &str = "
    crm_resource --resource fence --delete-parameter pcmk_delay_base &&
    crm_resource --resource fence --set-parameter pcmk_delay_max --parameter-value 30s &&
    crm_resource --resource db-clone --meta --set-parameter priority --parameter-value 1 &&
    crm_attribute --name stonith-timeout --update 180 &&
    crm_attribute --name priority-fencing-delay --update 60
";

const AWAIT_CRASH: &str = "while systemctl --quiet is-active corosync; do :; done";
