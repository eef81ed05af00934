//! One round in progress. Nothing helps the cluster, except that machines boot again.

use std::{
    fs,
    process::Stdio,
    thread,
    time::{Duration, Instant, SystemTime},
};

use super::{
    Overlap, PacemakerStall, PlacedRound, RoundOutcome, journal::RoundJournal, node_of,
    outcome::AllowedLoss,
};
use crate::{
    NodeNumber,
    faults::{FaultKind, Injection, Round, TimedFault},
    production::{
        FENCES_NOBODY, Fencing, GETS_ANSWER, HAS_ALL_VOTES, IS_HEALTHY, POLL_INTERVAL,
        RECOVERY_MAX, SLOW_STOP, Testbed, Violation, disk::GAP_MAX,
    },
};

pub(super) struct Play<'a> {
    testbed: &'a mut Testbed,
    outcome: &'a mut RoundOutcome,
    /// When the faults ended, or a machine went down after that.
    last_fault: Instant,
}

impl<'a> Play<'a> {
    pub(super) fn new(testbed: &'a mut Testbed, outcome: &'a mut RoundOutcome) -> Self {
        outcome.controller = testbed.controller();
        Self {
            testbed,
            outcome,
            last_fault: Instant::now(),
        }
    }

    /// Fails with the reason if the cluster does not recover.
    pub(super) fn run(mut self, round: &PlacedRound) -> Result<(), String> {
        let writer = self.machine_of(round.writer);
        if self.testbed.writer().node != writer {
            let moved = self.testbed.move_writer(writer);
            moved.map_err(|violation| format!("before the round: {violation}"))?;
        }
        let earlier_writers = self.testbed.disk.writers().len() - 1;
        let earlier_downtime = self.testbed.disk.downtime();
        let earlier_views = self.views();
        let actions = self.testbed.machines.shared().join("actions");
        fs::write(&actions, "").expect("write a file");

        self.testbed.set_stop_time(SLOW_STOP);
        let start = SystemTime::now();
        self.inject(&round.faults);
        let result = self.settle(&round.faults, &earlier_views);
        self.testbed.set_stop_time(Duration::ZERO);

        self.outcome.downtime = self.testbed.disk.downtime() - earlier_downtime;
        self.outcome.has_resource_action = !fs::read(actions).expect("read a file").is_empty()
            || self.testbed.disk.writers().len() > earlier_writers + 1;
        for fault in &round.faults.0 {
            if fault.kind == FaultKind::PowerLoss {
                self.outcome.lost.remove(&fault.node);
                self.outcome.lost_at.remove(&fault.node);
            }
        }
        if let [old, new, ..] = self.testbed.disk.writers()[earlier_writers..] {
            self.outcome.margin = new.first_write.duration_since(old.last_write).ok();
        }
        if result.is_err() || self.outcome.overlap.is_some() || !self.outcome.lost.is_empty() {
            self.outcome.journal = self.read_journal(start);
        }
        result
    }

    /// Waits until the cluster is healthy, and no reset can follow.
    fn settle(&mut self, faults: &Round, earlier_views: &[String]) -> Result<(), String> {
        let setup = self.testbed.setup;
        let allowed = AllowedLoss::of(setup, faults);
        self.recover(&allowed)?;
        self.outcome.has_new_view = self.views() != earlier_views;
        let may_count_down = self.outcome.has_new_view && setup.fencing != Fencing::Power;
        if may_count_down && self.outcome.lost.is_empty() {
            // Only time shows that no countdown of sbd is running.
            self.watch(setup.reset_max());
            self.recover(&allowed)?;
        }
        Ok(())
    }

    /// A text for each node, which changes with its ring and whenever it loses quorum.
    fn views(&self) -> Vec<String> {
        let script = "corosync-quorumtool -si | grep 'Ring ID'; \
                      journalctl --boot --unit corosync | grep -c 'quorum lost: '";
        let view = |&node: &NodeNumber| {
            let output = self.testbed.machines.command(node, script).output();
            String::from_utf8_lossy(&output.expect("run nsenter").stdout).into_owned()
        };
        self.testbed.nodes.iter().map(view).collect()
    }

    fn read_journal(&self, since: SystemTime) -> RoundJournal {
        let script = RoundJournal::script(since);
        let read = |&machine: &NodeNumber| self.testbed.machines.read_logs(machine, &script);
        let text: String = self.testbed.nodes.iter().map(read).collect();
        RoundJournal::parse(&text, since, |machine| self.node_of(machine))
    }

    /// Returns when all faults have ended.
    fn inject(&mut self, round: &Round) {
        let setup = self.testbed.setup;
        let mut faults = Vec::new();
        for &fault in &round.0 {
            let node = self.machine_of(fault.node);
            faults.push(TimedFault { node, ..fault });
            // A frozen sbd relies on a watchdog device, which a container lacks. This stands in for
            // a slow one, so that shorter freezes show what the software does.
            let freezes_sbd = fault.kind == FaultKind::Freeze && setup.fencing != Fencing::Power;
            if freezes_sbd && fault.length > setup.reset_max() {
                faults.push(TimedFault {
                    kind: FaultKind::PowerLoss,
                    node,
                    length: Duration::ZERO,
                    start: fault.start + setup.reset_max(),
                });
            }
        }
        let mut injection = Injection::new(&Round(faults), self.testbed.fault_target());
        while let Some(time) = injection.time_to_step() {
            self.watch(time);
            injection.step(&mut self.testbed.machines);
        }
        self.last_fault = Instant::now();
    }

    /// The survivors must take over before the other machines boot, unless the faults may have
    /// cost them their quorum.
    fn recover(&mut self, allowed: &AllowedLoss) -> Result<(), String> {
        let mut boots = 0;
        loop {
            self.watch(CHECK_INTERVAL);
            let health = self.check_health();
            if self.testbed.down.is_empty() {
                if health.is_ok() {
                    return Ok(());
                }
            } else if health.is_ok() || self.needs_boot(allowed) {
                if boots == BOOTS_MAX {
                    return Err("nodes keep going down".to_owned());
                }
                boots += 1;
                let down = Vec::from_iter(std::mem::take(&mut self.testbed.down));
                self.testbed.machines.power_on(&down);
                continue;
            }
            if self.last_fault.elapsed() > self.testbed.setup.start_delay_max() + RECOVERY_MAX {
                return health.inspect_err(|_| self.outcome.stall = self.find_stall());
            }
        }
    }

    /// Only a node whose daemon answers counts, because Pacemaker rightly waits for any other.
    fn find_stall(&mut self) -> Option<(NodeNumber, PacemakerStall)> {
        for node in self.testbed.live_nodes() {
            for (script, stall) in STALLS {
                let script = format!("{} && {script}", HAS_ALL_VOTES.trim_end());
                if self.check(node, &script, "no stall").is_ok() {
                    return Some((self.node_of(node), stall));
                }
            }
        }
        None
    }

    /// Whether to stop waiting for the survivors. A machine takes longer to boot than to be fenced.
    /// If it does not, sbd needs `SBD_DELAY_START`.
    fn needs_boot(&self, allowed: &AllowedLoss) -> bool {
        let setup = self.testbed.setup;
        let boot_time = match setup.fencing {
            Fencing::Power => FENCING_START_MAX,
            Fencing::DisklessSbd | Fencing::SbdWithDisk => FENCING_START_MAX + setup.reset_wait(),
        };
        let live = self.testbed.live_nodes().len();
        let may_lack_quorum =
            *allowed == AllowedLoss::WithoutMajority || live < self.testbed.down.len();
        live == 0 || (may_lack_quorum && self.last_fault.elapsed() > boot_time)
    }

    /// Whether the nodes that have power are healthy. The cheapest checks come first.
    fn check_health(&mut self) -> Result<(), String> {
        let live = self.testbed.live_nodes();
        self.check_writer()?;
        let is_healthy = format!("nodes={}; {IS_HEALTHY}", live.len());
        let writer = self.testbed.writer().node;
        self.check(writer, &is_healthy, "Pacemaker has not settled")?;
        // So far, a node may look healthy only because it has not noticed the fault yet.
        let is_member = format!("{HAS_NO_JOBS} && {GETS_ANSWER} && {HAS_ALL_VOTES}");
        for &node in &live {
            self.check(node, &is_member, "it is not a member with all votes")?;
            self.check(node, FENCES_NOBODY, "it is still fencing a node")?;
        }
        // A reset that sbd is about to carry out belongs to this round.
        self.watch(CHECK_INTERVAL);
        self.check(writer, &is_healthy, "Pacemaker has not settled")?;
        if self.testbed.live_nodes() != live {
            return Err("a node has just gone down".to_owned());
        }
        self.check_writer()
    }

    fn check_writer(&self) -> Result<(), String> {
        let silence = self.testbed.writer().last_write.elapsed();
        if silence.is_ok_and(|silence| silence > GAP_MAX) {
            return Err("the resource does not write".to_owned());
        }
        Ok(())
    }

    /// Runs a script. The power switch works meanwhile, because a delay could decide a race.
    fn check(&mut self, node: NodeNumber, script: &str, fault: &str) -> Result<(), String> {
        if !self.testbed.machines.is_running(node) {
            return Err(format!("node{node} is down"));
        }
        let mut command = self.testbed.machines.command(node, script);
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let status = thread::spawn(move || command.status().expect("run nsenter"));
        while !status.is_finished() {
            self.watch(POLL_INTERVAL);
        }
        if status.join().is_ok_and(|status| status.success()) {
            Ok(())
        } else {
            Err(format!("node{node}: {fault}"))
        }
    }

    /// Serves the power switch for that time, and records what happens.
    fn watch(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while let Err(violation) = self.testbed.wait("the end", |_| Instant::now() >= end) {
            match violation {
                // The test bed knows of no fault, so it takes each node for healthy.
                Violation::HealthyNodeDown(machine) => {
                    let node = self.node_of(machine);
                    self.outcome.lost.insert(node);
                    self.outcome
                        .lost_at
                        .entry(node)
                        .or_insert_with(SystemTime::now);
                    self.last_fault = Instant::now();
                }
                Violation::TwoWriters(old, new) => {
                    let length = old.last_write.duration_since(new.first_write);
                    let length = length.unwrap_or_default();
                    self.outcome.overlap = Some(Overlap {
                        old: self.node_of(old.node),
                        new: self.node_of(new.node),
                        length,
                        old_since: old.first_write,
                        began: new.first_write,
                    });
                    // It might never stop by itself.
                    if length >= Overlap::LENGTH_MAX {
                        self.testbed.machines.cut_power(old.node);
                    }
                }
                Violation::ResourceStopped | Violation::NoRecovery(_) => {}
            }
        }
    }

    fn machine_of(&self, node: NodeNumber) -> NodeNumber {
        let nodes = self.testbed.setup.node_count();
        assert!((1..=nodes).contains(&node), "there is no node {node}");
        (node + self.outcome.controller - 2) % nodes + 1
    }

    fn node_of(&self, machine: NodeNumber) -> NodeNumber {
        let nodes = self.testbed.setup.node_count();
        node_of(machine, self.outcome.controller, nodes)
    }
}

/// Pacemaker's tools are expensive, and several clusters share the CPUs.
const CHECK_INTERVAL: Duration = Duration::from_millis(1500);
/// Enough for an eviction and the election of a controller.
const FENCING_START_MAX: Duration = Duration::from_secs(20);
/// A node can be fenced again when it returns, if the others lacked the quorum for that before.
const BOOTS_MAX: u32 = 3;

/// Whether systemd has finished all stops and starts.
const HAS_NO_JOBS: &str = "! systemctl list-jobs | grep -e corosync -e pacemaker";

/// Each script succeeds on a node that is in this state. The judge looks for its cause.
const STALLS: [(&str, PacemakerStall); 3] = [
    (
        "pidof pacemakerd && \
         ! { pidof pacemaker-attrd && pidof pacemaker-controld && pidof pacemaker-fenced; }",
        PacemakerStall::NotRespawned,
    ),
    (
        "timeout 5 crmadmin --status $(uname -n) | grep S_PENDING && \
         journalctl --boot --unit pacemaker | grep 'State transition' | tail -n 1 | grep S_RELEASE_DC",
        PacemakerStall::ReleasingDc,
    ),
    (
        "timeout 5 crmadmin --status $(uname -n) | grep S_FINALIZE_JOIN",
        PacemakerStall::FinalizingJoin,
    ),
];
