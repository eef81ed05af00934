//! Each kind of fencing with each kind of cluster, under each fault.
//!
//! `two_node` cannot be combined with diskless sbd: the survivor would reset itself, too.

use std::time::Duration;

use lab::{
    Flavour,
    production::{
        Failover, Fault,
        Fencing::{DisklessSbd, Power, SbdWithDisk},
        Setup, Testbed,
        Topology::{Arbiter, Qdevice, ThreeNodes, TwoNode},
        Violation,
    },
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};

pub(super) fn tests() -> Vec<Test> {
    let mut tests = system_tests![
        [MACHINES] diskless_sbd_protects_three_nodes,
        [MACHINES] diskless_sbd_protects_a_pair_with_an_arbiter,
        [MACHINES] diskless_sbd_protects_a_pair_with_qdevice,
        [MACHINES] sbd_with_a_disk_protects_two_node,
        [MACHINES] a_crash_is_not_followed_by_a_token_timeout,
    ];
    if rounds().is_some() {
        tests.extend(system_tests![
            [MACHINES] sbd_with_a_disk_protects_a_pair_with_qdevice,
            [MACHINES] sbd_with_a_disk_protects_three_nodes,
            [MACHINES] power_fencing_protects_a_pair_with_qdevice,
            [MACHINES] power_fencing_protects_three_nodes,
            [MACHINES] power_fencing_protects_two_node,
            [MACHINES] sbd_with_a_disk_protects_a_pair_with_an_arbiter,
            [MACHINES] power_fencing_protects_a_pair_with_an_arbiter,
            [MACHINES] diskless_sbd_protects_three_nodes_with_fast_detection,
            [MACHINES] diskless_sbd_protects_a_pair_with_fast_detection,
            [MACHINES] a_start_after_a_crash_waits_only_for_a_fence_agent,
            [MACHINES] promotion_is_sooner_than_with_corosync_by_default,
            [MACHINES] promotion_is_sooner_than_with_corosync_with_a_long_token,
        ]);
    }
    tests
}

fn diskless_sbd_protects_three_nodes() {
    survive(
        Setup::new(DisklessSbd, ThreeNodes),
        &[Fault::CrashAndStop, Fault::CrashForGood, Fault::Hang],
    );
}

fn diskless_sbd_protects_a_pair_with_an_arbiter() {
    survive(
        Setup::new(DisklessSbd, Arbiter),
        &[Fault::Crash, Fault::Split],
    );
}

fn diskless_sbd_protects_a_pair_with_qdevice() {
    survive(
        Setup::new(DisklessSbd, Qdevice),
        &[Fault::Crash, Fault::CrashAndCut],
    );
}

fn diskless_sbd_protects_three_nodes_with_fast_detection() {
    survive(
        Setup {
            totem: FAST,
            ..Setup::new(DisklessSbd, ThreeNodes)
        },
        &[],
    );
}

fn diskless_sbd_protects_a_pair_with_fast_detection() {
    survive(
        Setup {
            totem: FAST,
            ..Setup::new(DisklessSbd, Arbiter)
        },
        &[],
    );
}

fn sbd_with_a_disk_protects_three_nodes() {
    survive(Setup::new(SbdWithDisk, ThreeNodes), &[]);
}

fn sbd_with_a_disk_protects_two_node() {
    survive(Setup::new(SbdWithDisk, TwoNode), &[Fault::Cut]);
}

fn sbd_with_a_disk_protects_a_pair_with_qdevice() {
    survive(Setup::new(SbdWithDisk, Qdevice), &[]);
}

fn sbd_with_a_disk_protects_a_pair_with_an_arbiter() {
    survive(Setup::new(SbdWithDisk, Arbiter), &[]);
}

fn power_fencing_protects_three_nodes() {
    survive(Setup::new(Power, ThreeNodes), &[]);
}

fn power_fencing_protects_two_node() {
    survive(Setup::new(Power, TwoNode), &[]);
}

fn power_fencing_protects_a_pair_with_qdevice() {
    survive(Setup::new(Power, Qdevice), &[]);
}

fn power_fencing_protects_a_pair_with_an_arbiter() {
    survive(Setup::new(Power, Arbiter), &[]);
}

/// A daemon that came back would be in the ring when its power is switched off, and the ring would
/// wait a minute for it. The unit of corosync-qdevice restarts after a failure, and starts
/// corosync.service with it.
fn a_crash_is_not_followed_by_a_token_timeout() {
    let promotion = promotion_times(
        Setup {
            totem: LONG_TOKEN,
            ..Setup::new(Power, Qdevice)
        },
        1,
    )[0];
    assert!(promotion < Duration::from_secs(50), "{promotion:?}");
}

fn a_start_after_a_crash_waits_only_for_a_fence_agent() {
    const CRASH: &str = "systemctl kill --kill-whom=main --signal=KILL corosync; \
                         while systemctl is-active corosync; do :; done";
    const SAYS_WHY: &str = "systemctl status corosync | grep 'so that this node can be fenced'";
    let setup = Setup {
        agent_seconds: 50,
        ..Setup::new(Power, ThreeNodes)
    };
    for (change, waits) in [
        ("true", true),
        ("crm_attribute --name stonith-enabled --update false", false),
    ] {
        on_testbed(setup, |testbed| {
            testbed.operate(1, change)?;
            testbed.machines.run(1, CRASH);
            if waits {
                testbed
                    .machines
                    .run(1, "systemctl --no-block start corosync");
                return testbed.await_condition(1, SAYS_WHY);
            }
            let start =
                "systemctl start corosync && ! journalctl -u corosync-start-delay | grep waiting";
            testbed.machines.run(1, start);
            Ok(())
        });
    }
}

fn promotion_is_sooner_than_with_corosync_by_default() {
    compare_promotion(Setup::new(Power, TwoNode), 5, 0.55);
}

fn promotion_is_sooner_than_with_corosync_with_a_long_token() {
    compare_promotion(
        Setup {
            totem: LONG_TOKEN,
            ..Setup::new(Power, TwoNode)
        },
        3,
        0.15,
    );
}

fn compare_promotion(setup: Setup, trials: usize, ratio_max: f64) {
    let times = promotion_times(setup, trials);
    let ours = times[trials / 2];
    let theirs = promotion_times(
        Setup {
            flavour: Flavour::Debian,
            ..setup
        },
        trials,
    )[trials / 2];
    let ratio = ours.div_duration_f64(theirs);
    println!("median: {setup}: {ours:.1?}; corosync: {theirs:.1?}; ratio {ratio:.2}");
    assert!(ratio <= ratio_max, "{times:?}");
}

/// From `kill -9` to the first write of the other node, with a fence agent that needs 5 s.
/// Ascending.
fn promotion_times(setup: Setup, trials: usize) -> Vec<Duration> {
    on_testbed(
        Setup {
            agent_seconds: 5,
            ..setup
        },
        |testbed| {
            let mut times = Vec::new();
            for _ in 0..trials {
                times.push(
                    trial(testbed, setup, Fault::Crash)?
                        .expect("the resource has moved")
                        .promotion,
                );
            }
            times.sort();
            Ok(times)
        },
    )
}

/// `sample`: the faults of the short run.
fn survive(setup: Setup, sample: &[Fault]) {
    let faults = rounds().map_or_else(
        || sample.to_vec(),
        |rounds| Fault::all(setup.topology).repeat(rounds),
    );
    on_testbed(setup, |testbed| {
        faults
            .iter()
            .try_for_each(|&fault| trial(testbed, setup, fault).map(drop))
    });
    if rounds().is_some() && setup.topology != Arbiter && setup.totem != FAST {
        observe_corosync(Setup {
            flavour: Flavour::Debian,
            ..setup
        });
    }
}

/// Its violations are printed for comparison, and do not fail the test.
fn observe_corosync(setup: Setup) {
    let mut healthy = None;
    for fault in Fault::all(setup.topology) {
        let mut testbed = healthy.take().unwrap_or_else(|| Testbed::start(setup));
        if trial(&mut testbed, setup, fault).is_ok() {
            healthy = Some(testbed);
        }
    }
}

fn trial(testbed: &mut Testbed, setup: Setup, fault: Fault) -> Result<Option<Failover>, Violation> {
    let result = testbed.fail_over(fault);
    let text = match &result {
        Ok(Some(Failover { promotion, margin })) => {
            format!("promoted after {promotion:.1?}, {margin:.1?} after the last write")
        }
        Ok(None) => "the other node was fenced".to_owned(),
        Err(violation) => format!("VIOLATION: {violation}"),
    };
    println!("trial: {setup}: {fault:?}: {text}");
    if setup.flavour == Flavour::Ours && matches!(result, Ok(Some(_))) {
        check_story(testbed, setup, fault);
    }
    result
}

/// The newest incident has the cause, the fencing and the promotion.
fn check_story(testbed: &Testbed, setup: Setup, fault: Fault) {
    let survivor = testbed.writer().node;
    let history = testbed.machines.run(survivor, "corosyncctl history");
    let story = history
        .split("\n\n")
        .find(|it| it.contains(" fenced node "));
    let story = story.unwrap_or_else(|| panic!("no fencing in:\n{history}"));
    println!("{story}");
    let is_crash = matches!(fault, Fault::Crash | Fault::CrashForGood);
    // No crash notice is sent under diskless sbd, so the others see only silence.
    let is_notified = is_crash && setup.fencing != DisklessSbd;
    assert!(!is_notified || story.contains("crashed"), "{history}");
    let has_waited = story.contains("no messages were delivered for");
    assert!(!is_crash || is_notified || has_waited, "{history}");
    assert!(story.contains("db was promoted on node"), "{history}");
    assert!(!story.contains(" times in "), "{history}");
}

const FAST: &str = "failure_detection: fast";
const LONG_TOKEN: &str = "token: 30000";
