//! A stop or restart after a crash, while the reset message for sbd's disk is still to come.
//!
//! Each test waits for minutes, so the short sample has none of them.

use std::time::{Duration, Instant};

use lab::{
    NodeNumber, eventually,
    faults::FaultKind::Kill,
    production::{Fencing::SbdWithDisk, Setup, Testbed, Topology::TwoNode, Tuning, Violation},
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
        [MACHINES] a_stop_after_a_crash_waits_for_a_reset_that_comes_after_six_minutes,
        [MACHINES] a_shutdown_after_a_crash_ends_in_time_if_nobody_fences,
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

/// The partner does not fence while the cluster is in maintenance mode.
fn a_stop_after_a_crash_waits_for_a_reset_that_comes_after_six_minutes() {
    on_testbed(pair(), |testbed| {
        let victim = testbed.writer().node;
        let crash = crash_in_maintenance(testbed, victim, "systemctl --no-block stop corosync")?;
        for minutes in 1..=6 {
            let time = Duration::from_secs(60 * minutes);
            testbed.wait("a minute has passed", |_| crash.elapsed() > time)?;
        }
        let end = "crm_attribute --name maintenance-mode --delete";
        testbed.machines.run(3 - victim, end);
        testbed.wait("the partner writes", |it| it.writer().node != victim)?;
        assert!(testbed.is_down(victim));
        Ok(())
    });
}

/// The worst case of the wait: the eviction, all delays, and five minutes.
fn a_shutdown_after_a_crash_ends_in_time_if_nobody_fences() {
    const LIMIT: Duration = Duration::from_secs(10 + 90 + 300);
    on_testbed(pair(), |testbed| {
        testbed.operate(1, CRMSH_DELAYS)?;
        let crash = crash_in_maintenance(testbed, 1, "systemctl --no-block poweroff")?;
        let is_off = eventually(LIMIT * 2, || {
            (!testbed.machines.is_running(1)).then_some(())
        });
        let waited = crash.elapsed();
        println!("the shutdown has ended after {waited:.1?}");
        assert!(is_off.is_some() && waited.abs_diff(LIMIT) < Duration::from_secs(15));
        Ok(())
    });
}

/// Kills the daemon of a node that nobody will fence, and then runs a command there.
fn crash_in_maintenance(
    testbed: &mut Testbed,
    node: NodeNumber,
    command: &str,
) -> Result<Instant, Violation> {
    let begin = "crm_attribute --name maintenance-mode --update true";
    testbed.machines.run(node, begin);
    testbed.await_condition(3 - node, "crm_mon -1 | grep 'management is DISABLED'")?;
    testbed.await_condition(node, "grep maintenance-mode /var/lib/pacemaker/cib/cib.xml")?;
    let crash = Instant::now();
    testbed.inject(node, &[Kill]);
    testbed
        .machines
        .run(node, &format!("{AWAIT_CRASH}; {command}"));
    Ok(crash)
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
