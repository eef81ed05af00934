//! Migrations and rollbacks in which a node loses power. A seed gives the node, the step, and the time
//! of its return. `FROM` is the first seed, and `TAKEOVER_ROUNDS` the number for each kind of fencing.

use std::{
    fs,
    time::{Duration, Instant},
};

use lab::{
    Flavour, NodeNumber,
    faults::FaultKind,
    production::{Fencing, Setup, Testbed, Topology, Tuning, Violation},
    rounds::{log, setting, time_of_day},
    sandbox::Test,
    system_tests,
};

use super::{MACHINES, on_testbed};

pub(super) fn tests() -> Vec<Test> {
    if setting("TAKEOVER_ROUNDS").is_none() {
        return Vec::new();
    }
    system_tests![
        [MACHINES] all_nodes_end_with_one_daemon_under_power_fencing,
        [MACHINES] all_nodes_end_with_one_daemon_under_diskless_sbd,
        [MACHINES] all_nodes_end_with_one_daemon_under_sbd_with_a_disk,
    ]
}

fn all_nodes_end_with_one_daemon_under_power_fencing() {
    search(Fencing::Power);
}

fn all_nodes_end_with_one_daemon_under_diskless_sbd() {
    search(Fencing::DisklessSbd);
}

fn all_nodes_end_with_one_daemon_under_sbd_with_a_disk() {
    search(Fencing::SbdWithDisk);
}

fn search(fencing: Fencing) {
    let setup = Setup {
        flavour: Flavour::Debian,
        tuning: Tuning::Guide,
        ..Setup::new(fencing, Topology::ThreeNodes)
    };
    let from = setting("FROM").unwrap_or(0);
    on_testbed(setup, |testbed| {
        for seed in from..from + setting("TAKEOVER_ROUNDS").unwrap_or(1) {
            let loss = PowerLoss::draw(seed ^ ((fencing as u64) << 56));
            let before = common_daemon(testbed);
            let case = format!("{} {fencing:?} seed {seed}, {loss:.1?}", time_of_day());
            println!("{case}");
            let time = loss.play(testbed, &before)?;
            let after = common_daemon(testbed);
            log(
                "takeover",
                &format!("{case}: {before} to {after}, {time:.0?} after the boot"),
            );
        }
        Ok(())
    });
}

/// Node 1 runs the command.
#[derive(Debug)]
struct PowerLoss {
    node: NodeNumber,
    /// What the command has printed last, and how long ago.
    step: &'static str,
    delay: Duration,
    length: Duration,
}

impl PowerLoss {
    fn draw(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        // The last covers all timeouts of the command and of the nodes.
        let length_max = [5_000, 30_000, 60_000][rng.usize(..3)];
        let delay_max = [300, 4_000][rng.usize(..2)];
        Self {
            node: rng.u8(1..=3),
            step: STEPS[rng.usize(..STEPS.len())],
            delay: Duration::from_millis(rng.u64(..delay_max)),
            length: Duration::from_millis(rng.u64(..length_max)),
        }
    }

    /// Returns the time from the node's first boot until the cluster is healthy.
    fn play(&self, testbed: &mut Testbed, daemon: &str) -> Result<Duration, Violation> {
        let writer = testbed.writer();
        let report = testbed.machines.shared().join("report");
        fs::write(&report, "").expect("write a file");
        let option = if daemon == "corosync" { "" } else { "--back" };
        let command = format!("corosyncctl takeover {option} 2>&1 | tee /shared/report | logger");
        testbed
            .machines
            .run(1, &format!("({command}) >/dev/null 2>&1 &"));
        testbed.wait(self.step, |_| {
            fs::read_to_string(&report).is_ok_and(|text| text.contains(self.step))
        })?;
        watch(testbed, self.delay)?;
        testbed.inject(self.node, &[FaultKind::PowerLoss]);
        watch(testbed, self.length)?;

        let booted = Instant::now();
        while !testbed
            .nodes
            .iter()
            .all(|node| has_finished(testbed, *node))
        {
            if booted.elapsed() > RECOVERY_MAX {
                return Err(Violation::NoRecovery("the takeover has ended".to_owned()));
            }
            if testbed.is_down(self.node) {
                testbed.boot_suspect(self.node);
            }
            watch(testbed, Duration::from_secs(2))?;
        }
        testbed.recover()?;
        if writer.node != self.node && testbed.writer().first_write != writer.first_write {
            return Err(Violation::ResourceStopped);
        }
        Ok(booted.elapsed())
    }
}

/// Lets time pass, while the test bed fences nodes and checks its invariants.
fn watch(testbed: &mut Testbed, time: Duration) -> Result<(), Violation> {
    let end = Instant::now() + time;
    testbed.wait("the time has passed", |_| Instant::now() >= end)
}

fn has_finished(testbed: &Testbed, node: NodeNumber) -> bool {
    let run = || testbed.machines.command(node, HAS_FINISHED).output();
    !testbed.is_down(node) && run().is_ok_and(|output| output.status.success())
}

fn common_daemon(testbed: &Testbed) -> String {
    let script = "(corosync-select && corosync-select --running) | uniq";
    let mut daemons = testbed.machines.run_on(&testbed.nodes, script);
    daemons.dedup();
    assert!(
        daemons == ["corosync"] || daemons == ["corosync-rs"],
        "{daemons:?}"
    );
    daemons.remove(0)
}

/// Only keeps a test from hanging.
const RECOVERY_MAX: Duration = Duration::from_secs(240);

/// The steps around the switch come twice, because they are the short ones.
const STEPS: [&str; 8] = [
    "prepared",
    "maintenance mode",
    "is saved",
    "ready to switch",
    "ready to switch",
    "has been stopped",
    "has been stopped",
    "manages the resources again",
];

/// The takeover and its maintenance are over, and no fencing is left to do.
const HAS_FINISHED: &str = r#"
    ! test -e /var/lib/corosync-agent/takeover.json && ! pgrep -x corosyncctl &&
    status=$(timeout 5 crm_mon --one-shot --output-as=xml) &&
    ! echo "$status" | grep -e 'maintenance-mode="true"' -e 'online="false"' -e 'unclean="true"' -e 'status="pending"'
"#;
