//! Failures in the middle of a command. The service must come back without an administrator.
//!
//! The resource `address` runs with the promoted `db`. `app` runs on another node, and is ordered
//! after it. So each recovery has to restart a resource on a healthy node.

use std::time::{Duration, Instant, SystemTime};

use lab::{
    NodeNumber,
    production::{
        Fault,
        Fencing::{self, DisklessSbd, Power},
        Setup, Testbed,
        Topology::ThreeNodes,
        Violation,
    },
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed, rounds};

pub(super) fn tests() -> Vec<Test> {
    let mut tests = system_tests![
        [MACHINES] a_restart_does_not_delay_power_fencing,
    ];
    if rounds().is_some() {
        tests.extend(system_tests![
            [MACHINES] a_restart_does_not_delay_diskless_sbd,
        ]);
    }
    tests
}

fn a_restart_does_not_delay_power_fencing() {
    lose_power_during_restarts(Power);
}

fn a_restart_does_not_delay_diskless_sbd() {
    lose_power_during_restarts(DisklessSbd);
}

/// The node with `db` runs the command, so another one restarts first.
fn lose_power_during_restarts(fencing: Fencing) {
    on_testbed(Setup::new(fencing, ThreeNodes), |testbed| {
        add_app(testbed)?;
        let plain = outage(testbed, Fault::PowerLoss)?;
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
            let during = outage(testbed, Fault::PowerLoss)?;
            println!("{fencing:?}, {step}: {during:.1?}, plain failover {plain:.1?}");
            // If the victim has just won the election of a controller, pacemaker waits for it.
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
            assert!(during <= (plain * 3 / 2).max(plain + election));
            // Both survivors run their instance, so neither is in standby.
            testbed.await_health()?;
        }
        Ok(())
    });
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
fn outage(testbed: &mut Testbed, fault: Fault) -> Result<Duration, Violation> {
    let victim = testbed.writer().node;
    let began = Instant::now();
    testbed.inject(victim, fault);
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
