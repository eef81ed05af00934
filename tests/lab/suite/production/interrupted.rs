//! Failures in the middle of a command. The service must come back without an administrator.
//!
//! The resource `address` runs with the promoted `db`. `app` runs on another node, and is ordered
//! after it. So each recovery has to restart a resource on a healthy node.

use std::time::{Duration, Instant, SystemTime};

use lab::{
    Flavour, NodeNumber,
    faults::FaultKind,
    production::{
        Fencing::{self, DisklessSbd, Power, SbdWithDisk},
        Origin, Setup, Testbed,
        Topology::ThreeNodes,
        Tuning, Violation,
    },
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};

pub(super) fn tests() -> Vec<Test> {
    let mut tests = system_tests![
        [MACHINES] a_restart_does_not_delay_power_fencing,
        [MACHINES] a_takeover_fences_a_node_that_loses_power,
    ];
    if rounds().is_some() {
        tests.extend(system_tests![
            [MACHINES] a_restart_does_not_delay_diskless_sbd,
            [MACHINES] a_restart_does_not_delay_diskless_sbd_in_a_new_cluster,
            [MACHINES] a_takeover_fences_a_node_that_is_cut_off_through_the_sbd_disk,
            [MACHINES] a_takeover_leaves_an_early_failure_to_diskless_sbd,
            [MACHINES] a_takeover_waits_for_a_node_that_diskless_sbd_does_not_reset,
            [MACHINES] a_takeover_ends_for_a_resource_that_has_died,
        ]);
    }
    tests
}

fn a_restart_does_not_delay_power_fencing() {
    lose_power_during_restarts(Power, Origin::Migrated);
}

fn a_restart_does_not_delay_diskless_sbd() {
    lose_power_during_restarts(DisklessSbd, Origin::Migrated);
}

fn a_restart_does_not_delay_diskless_sbd_in_a_new_cluster() {
    lose_power_during_restarts(DisklessSbd, Origin::Guide);
}

/// The node with `db` runs the command, so another one restarts first.
fn lose_power_during_restarts(fencing: Fencing, origin: Origin) {
    let setup = Setup {
        origin,
        tuning: match origin {
            Origin::Migrated => Tuning::Defaults,
            Origin::Guide => Tuning::Guide,
        },
        ..Setup::new(fencing, ThreeNodes)
    };
    on_testbed(setup, |testbed| {
        add_app(testbed)?;
        let plain = outage(testbed, FaultKind::PowerLoss)?;
        let steps = [
            "in standby",
            "stopping pacemaker",
            "starting pacemaker",
            "restarting corosync",
        ];
        for step in &steps[..if rounds().is_some() { steps.len() } else { 1 }] {
            recover(testbed)?;
            let victim = testbed.writer().node;
            let first = if victim == 1 { 2 } else { 1 };
            let journal = format!(
                "journalctl --output cat --since @{}",
                testbed.machines.run(first, "date +%s.%6N")
            );
            start(testbed, victim, "restart --rolling");
            testbed
                .machines
                .wait(first, &format!("{journal} | grep '^{step}'"));
            let during = outage(testbed, FaultKind::PowerLoss)?;
            println!("{fencing:?}, {step}: {during:.1?}, plain failover {plain:.1?}");
            // If the victim has just won the election of a controller, pacemaker waits for it.
            // An election also stalls if a controller stops in it. That timer starts only when the
            // controller is back, so it adds to the time of the restart.
            let survivors = [victim % 3 + 1, (victim + 1) % 3 + 1];
            let timeouts = testbed.machines.run_on(
                &survivors,
                &format!("{journal} | grep I_DC_TIMEOUT || true"),
            );
            let election = if timeouts.concat().is_empty() {
                Duration::ZERO
            } else {
                DC_DEADTIME
            };
            assert!(during <= plain * 3 / 2 + election);
            // Both survivors run their instance, so neither is in standby.
            testbed.await_health()?;
        }
        Ok(())
    });
}

fn a_takeover_fences_a_node_that_loses_power() {
    fail_during_takeover(
        Power,
        FaultKind::PowerLoss,
        "ready to switch",
        Leader::Survives,
    );
    if rounds().is_some() {
        fail_during_takeover(Power, FaultKind::PowerLoss, "is saved", Leader::Survives);
        fail_during_takeover(
            Power,
            FaultKind::PowerLoss,
            "has been stopped",
            Leader::Fails,
        );
    }
}

/// The node keeps writing, and tries both daemons, until sbd finds the message.
fn a_takeover_fences_a_node_that_is_cut_off_through_the_sbd_disk() {
    fail_during_takeover(
        SbdWithDisk,
        FaultKind::Cut,
        "ready to switch",
        Leader::Survives,
    );
}

fn a_takeover_leaves_an_early_failure_to_diskless_sbd() {
    fail_during_takeover(
        DisklessSbd,
        FaultKind::PowerLoss,
        "prepared",
        Leader::Survives,
    );
}

/// What becomes of the node that runs the command.
#[derive(Clone, Copy, Debug)]
enum Leader {
    Survives,
    Fails,
}

/// The node with `db` fails when the command has reported `step`, and stays away.
fn fail_during_takeover(fencing: Fencing, fault: FaultKind, step: &str, leader: Leader) {
    on_testbed(on_corosync(fencing), |testbed| {
        add_app(testbed)?;
        // The sample saves the time for this, and so has a stricter limit.
        let mut plain = Duration::ZERO;
        if rounds().is_some() {
            plain = outage(testbed, fault)?;
            testbed.await_health()?;
            recover(testbed)?;
        }
        take_over_until(testbed, step, leader);
        let during = outage(testbed, fault)?;
        println!("{fencing:?}, {step}, {leader:?}: {during:.1?}, plain failover {plain:.1?}");
        assert!(during <= plain + TAKEOVER_DELAY_MAX);
        testbed.await_health()?;
        if matches!(step, "ready to switch" | "has been stopped") {
            let daemon = testbed
                .machines
                .run(testbed.writer().node, "corosync-select --running");
            assert_eq!(daemon, "corosync-rs", "the survivors do not roll back");
        }
        if rounds().is_some() {
            recover(testbed)?;
        }
        Ok(())
    });
}

/// The node is cut off while its pacemaker is stopped, so it keeps writing. Later it reboots.
fn a_takeover_waits_for_a_node_that_diskless_sbd_does_not_reset() {
    on_testbed(on_corosync(DisklessSbd), |testbed| {
        add_app(testbed)?;
        let writer = testbed.writer();
        let survivor = writer.node % 3 + 1;
        take_over_until(testbed, "ready to switch", Leader::Survives);
        testbed.inject(writer.node, &[FaultKind::Cut]);
        testbed.await_condition(
            survivor,
            "ssh $(timeout 5 crmadmin -Dq 2>&1) journalctl -u corosync-takeover | grep 'not reset'",
        )?;
        testbed.outlast_watchdog()?;
        let now = SystemTime::now();
        testbed.wait("db writes", |it| it.writer().last_write > now)?;
        assert_eq!(testbed.writer().first_write, writer.first_write);

        let began = Instant::now();
        testbed.inject(writer.node, &[FaultKind::PowerLoss]);
        recover(testbed)?;
        println!("recovered {:.1?} after the reboot", began.elapsed());
        assert!(began.elapsed() <= TAKEOVER_DELAY_MAX);
        Ok(())
    });
}

fn a_takeover_ends_for_a_resource_that_has_died() {
    on_testbed(on_corosync(DisklessSbd), |testbed| {
        add_app(testbed)?;
        let node = testbed.writer().node;
        take_over_until(testbed, "ready to switch", Leader::Survives);
        let began = Instant::now();
        testbed.machines.run(
            node,
            "kill -KILL $(cat /run/writer.pid) && rm /run/Dummy-address.state",
        );
        await_service(testbed, node)?;
        println!("recovered after {:.1?}", began.elapsed());
        assert!(began.elapsed() <= TAKEOVER_DELAY_MAX);
        recover(testbed)
    });
}

fn on_corosync(fencing: Fencing) -> Setup {
    Setup {
        flavour: Flavour::Debian,
        ..Setup::new(fencing, ThreeNodes)
    }
}

fn take_over_until(testbed: &Testbed, step: &str, leader: Leader) {
    let node = match leader {
        Leader::Survives => testbed.writer().node % 3 + 1,
        Leader::Fails => testbed.writer().node,
    };
    start(testbed, node, "takeover");
    testbed
        .machines
        .wait(node, &format!("grep '{step}' /run/report"));
}

fn add_app(testbed: &mut Testbed) -> Result<(), Violation> {
    testbed.operate(1, ADD_APP).map(drop)
}

fn start(testbed: &Testbed, node: NodeNumber, arguments: &str) {
    let command = format!("corosyncctl {arguments} 2>&1 | tee /run/report | logger");
    testbed.machines.run(
        node,
        &format!("rm -f /run/report; ({command}) >/dev/null 2>&1 &"),
    );
}

/// Hits the node with `db`. Returns the time until all resources run again.
fn outage(testbed: &mut Testbed, fault: FaultKind) -> Result<Duration, Violation> {
    let victim = testbed.writer().node;
    let began = Instant::now();
    testbed.inject(victim, &[fault]);
    await_service(testbed, victim % 3 + 1)?;
    Ok(began.elapsed())
}

/// Waits until `db` has a new process, and `app` runs.
fn await_service(testbed: &mut Testbed, survivor: NodeNumber) -> Result<(), Violation> {
    let now = SystemTime::now();
    testbed.wait("db is recovered", |it| it.writer().first_write > now)?;
    testbed.await_condition(survivor, "timeout 5 crm_mon -1 | grep 'app.*Started'")
}

/// Boots the failed node, and waits until nothing of the command is left.
fn recover(testbed: &mut Testbed) -> Result<(), Violation> {
    testbed.recover()?;
    for node in testbed.nodes.clone() {
        let is_done = format!("! ls /var/lib/corosync-agent/*.json && ! ls {STEP}");
        testbed.await_condition(node, &is_done)?;
    }
    Ok(())
}

/// Pacemaker's default.
const DC_DEADTIME: Duration = Duration::from_secs(20);

/// What a takeover may add to a failover.
const TAKEOVER_DELAY_MAX: Duration = Duration::from_secs(90);

const STEP: &str = "/var/lib/corosync-agent/status/step";

const ADD_APP: &str = r#"cibadmin --modify --allow-create --xml-text '<configuration>
  <resources>
    <primitive id="address" class="ocf" provider="pacemaker" type="Dummy"/>
    <primitive id="app" class="ocf" provider="pacemaker" type="Dummy">
      <meta_attributes id="app-meta"><nvpair id="app-stays" name="resource-stickiness" value="1"/></meta_attributes>
    </primitive>
  </resources>
  <constraints>
    <rsc_colocation id="address-with-db" rsc="address" with-rsc="db-clone" with-rsc-role="Promoted" score="INFINITY"/>
    <rsc_order id="address-after-db" first="db-clone" first-action="promote" then="address" then-action="start"/>
    <rsc_order id="app-after-address" first="address" then="app"/>
    <rsc_colocation id="app-apart" rsc="app" with-rsc="db-clone" with-rsc-role="Promoted" score="-5"/>
  </constraints>
</configuration>'"#;
