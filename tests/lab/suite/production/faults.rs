//! Each kind of fencing with each kind of cluster, under each fault.
//!
//! `two_node` cannot be combined with diskless sbd: the survivor would reset itself, too.

use std::time::Duration;

use lab::{
    Flavour,
    faults::FaultKind::{self, BadFile, Cut, Kill, PowerLoss, Split, Stall, Stop, Terminate},
    production::{
        Failover,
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
            [MACHINES] diskless_sbd_protects_a_cluster_that_delays_its_transitions,
            [MACHINES] a_start_after_a_crash_does_not_wait_for_a_fence_agent,
            [MACHINES] promotion_after_a_crash_is_as_soon_as_with_corosync_by_default,
            [MACHINES] promotion_after_a_crash_is_as_soon_as_with_corosync_with_a_long_token,
        ]);
    }
    tests
}

fn diskless_sbd_protects_three_nodes() {
    survive(
        Setup::new(DisklessSbd, ThreeNodes),
        &[&[Kill, Stop], &[BadFile, Kill], &[Stall]],
    );
}

fn diskless_sbd_protects_a_pair_with_an_arbiter() {
    survive(Setup::new(DisklessSbd, Arbiter), &[&[Kill], &[Split]]);
}

fn diskless_sbd_protects_a_pair_with_qdevice() {
    survive(Setup::new(DisklessSbd, Qdevice), &[&[Kill], &[Cut, Kill]]);
}

/// The fencer's head start does not depend on this setting, because sbd's countdown needs no
/// transition.
fn diskless_sbd_protects_a_cluster_that_delays_its_transitions() {
    let setup = Setup::new(DisklessSbd, ThreeNodes);
    on_testbed(setup, |testbed| {
        testbed.operate(1, "crm_attribute --name transition-delay --update 12s")?;
        let failover = trial(testbed, setup, &[Cut])?;
        assert!(failover.is_some(), "the resource has moved");
        Ok(())
    });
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
    survive(Setup::new(SbdWithDisk, TwoNode), &[&[Cut]]);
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

fn a_start_after_a_crash_does_not_wait_for_a_fence_agent() {
    const CRASH: &str = "systemctl kill --kill-whom=main --signal=KILL corosync; \
                         while systemctl is-active corosync; do :; done";
    const START: &str =
        "systemctl start corosync && ! journalctl -u corosync-start-delay | grep waiting";
    on_testbed(Setup::new(Power, ThreeNodes), |testbed| {
        testbed.machines.run(1, CRASH);
        testbed.machines.run(1, START);
        Ok(())
    });
}

fn promotion_after_a_crash_is_as_soon_as_with_corosync_by_default() {
    compare_promotion(Setup::new(Power, TwoNode), 5);
}

fn promotion_after_a_crash_is_as_soon_as_with_corosync_with_a_long_token() {
    let setup = Setup {
        totem: LONG_TOKEN,
        ..Setup::new(Power, TwoNode)
    };
    compare_promotion(setup, 3);
}

fn compare_promotion(setup: Setup, trials: usize) {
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
    // Both times vary by a tenth with the phase of the timers.
    assert!(ratio <= 1.2, "{times:?}");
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
                    trial(testbed, setup, &[Kill])?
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
fn survive(setup: Setup, sample: &[&[FaultKind]]) {
    let faults = rounds().map_or_else(
        || sample.to_vec(),
        |rounds| lasting_faults(setup).repeat(rounds),
    );
    on_testbed(setup, |testbed| {
        let mode = match setup.fencing {
            DisklessSbd => "diskless sbd: if this node is evicted",
            Power | SbdWithDisk => "left to Pacemaker",
        };
        testbed.await_condition(1, &format!("corosyncctl status | grep 'Fencing: *{mode}'"))?;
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

/// Those that differ from each other in such a cluster. Each gets its node fenced.
fn lasting_faults(setup: Setup) -> Vec<&'static [FaultKind]> {
    let mut faults: Vec<&[FaultKind]> = vec![
        &[Kill],
        &[BadFile, Kill],
        &[Cut, Kill],
        &[Kill, Stop],
        &[Terminate],
        &[Stall],
        &[PowerLoss],
        &[Cut],
    ];
    if matches!(setup.topology, Qdevice | Arbiter) {
        faults.push(&[Split]);
    }
    faults
}

/// Its violations are printed for comparison, and do not fail the test.
fn observe_corosync(setup: Setup) {
    let mut healthy = None;
    for fault in lasting_faults(setup) {
        let mut testbed = healthy.take().unwrap_or_else(|| Testbed::start(setup));
        if trial(&mut testbed, setup, fault).is_ok() {
            healthy = Some(testbed);
        }
    }
}

fn trial(
    testbed: &mut Testbed,
    setup: Setup,
    fault: &[FaultKind],
) -> Result<Option<Failover>, Violation> {
    let result = testbed.fail_over(fault);
    let text = match &result {
        Ok(Some(Failover { promotion, margin })) => {
            format!("promoted after {promotion:.1?}, {margin:.1?} after the last write")
        }
        Ok(None) => "this node was not fenced".to_owned(),
        Err(violation) => format!("VIOLATION: {violation}"),
    };
    println!("trial: {setup}: {fault:?}: {text}");
    if setup.flavour == Flavour::Ours && matches!(result, Ok(Some(_))) {
        check_story(testbed, fault);
    }
    result
}

/// The newest incident has the cause, the fencing and the promotion.
fn check_story(testbed: &Testbed, fault: &[FaultKind]) {
    let survivor = testbed.writer().node;
    let history = testbed.machines.run(survivor, "corosyncctl history");
    let story = history
        .split("\n\n")
        .find(|it| it.contains(" fenced node "));
    let story = story.unwrap_or_else(|| panic!("no fencing in:\n{history}"));
    println!("{story}");
    let is_crash = matches!(fault, [Kill] | [BadFile, Kill]);
    // No crash notice is sent under Pacemaker, so the others see only silence.
    let has_waited = story.contains("no messages were delivered for");
    assert!(!is_crash || has_waited, "{history}");
    assert!(story.contains("db was promoted on node"), "{history}");
    assert!(!story.contains(" times in "), "{history}");
}

const FAST: &str = "failure_detection: fast";
const LONG_TOKEN: &str = "token: 30000";
