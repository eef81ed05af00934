//! Carries out a [`Round`] on test machines.

use std::{collections::VecDeque, time::Duration};

use super::{FaultKind, Round, TimedFault};
use crate::{NodeNumber, containers::Containers, now_ns};

/// A round in progress. The test bed waits for [`time_to_step`](Self::time_to_step), and can check
/// its invariants meanwhile.
///
/// It replaces all other faults of the network. A machine that is off gets no further fault. If two
/// faults stop the same program, it continues when the first one ends.
#[derive(Debug)]
pub struct Injection {
    target: FaultTarget,
    start_ns: u64,
    steps: VecDeque<FaultStep>,
    /// These have no end yet.
    active: Vec<FaultSpan>,
    ended: Vec<FaultSpan>,
}

/// The cluster that gets the faults.
#[derive(Clone, Copy, Debug)]
pub struct FaultTarget {
    /// The nodes are the machines from 1 to this number.
    pub nodes: NodeNumber,
    /// The name of the service that is the daemon's client.
    pub application: &'static str,
    /// The name of the service that keeps the application busy, if there is one.
    pub workload: Option<&'static str>,
    /// Whether a machine boots at the end of its power loss. Otherwise all machines that go down
    /// stay off and silent, until the test bed boots them.
    pub restores_power: bool,
}

/// When a fault really happened, as in [`now_ns`]. A busy host delays it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FaultSpan {
    /// The fault as it was planned.
    pub fault: TimedFault,
    /// Just after it was caused.
    pub start_ns: u64,
    /// Just after it was repaired.
    pub end_ns: u64,
}

#[derive(Clone, Copy, Debug)]
enum FaultStep {
    Begin(TimedFault),
    End(TimedFault),
    /// At this time, a slow state directory completes the writes that wait.
    Flush(NodeNumber, Duration),
}

impl Injection {
    /// Starts the round's clock.
    ///
    /// # Panics
    /// If a fault names a node that the target lacks.
    #[must_use]
    pub fn new(round: &Round, target: FaultTarget) -> Self {
        let mut steps = Vec::new();
        for &fault in &round.0 {
            assert!(
                (1..=target.nodes).contains(&fault.node),
                "{fault}: no such node"
            );
            steps.extend([FaultStep::Begin(fault), FaultStep::End(fault)]);
            if fault.kind == FaultKind::SlowState {
                let delays = (1..).map(|count| SLOW_WRITE * count);
                let delays = delays.take_while(|delay| *delay < fault.length);
                steps.extend(delays.map(|it| FaultStep::Flush(fault.node, fault.start + it)));
            }
        }
        steps.sort_by_key(|step| step.time());
        Self {
            target,
            start_ns: now_ns(),
            steps: steps.into(),
            active: Vec::new(),
            ended: Vec::new(),
        }
    }

    /// Begins these faults of one node, in this order. They last until its machine boots again.
    pub fn begin_lasting(
        machines: &mut Containers,
        target: FaultTarget,
        node: NodeNumber,
        kinds: &[FaultKind],
    ) {
        let lasting = |&kind| TimedFault {
            kind,
            node,
            length: Duration::MAX,
            start: Duration::ZERO,
        };
        let mut injection = Self::new(&Round(kinds.iter().map(lasting).collect()), target);
        for _ in kinds {
            injection.step(machines);
        }
    }

    /// How long to wait before the next [`step`](Self::step); `None` when all faults have ended.
    #[must_use]
    pub fn time_to_step(&self) -> Option<Duration> {
        let elapsed = Duration::from_nanos(now_ns() - self.start_ns);
        Some(self.steps.front()?.time().saturating_sub(elapsed))
    }

    /// Begins or ends the next fault.
    pub fn step(&mut self, machines: &mut Containers) {
        match self.steps.pop_front() {
            Some(FaultStep::Begin(fault)) => {
                self.begin(machines, fault);
                self.active.push(FaultSpan {
                    fault,
                    start_ns: now_ns(),
                    end_ns: u64::MAX,
                });
            }
            Some(FaultStep::End(fault)) => {
                let index = self.active.iter().position(|span| span.fault == fault);
                let mut span = self.active.remove(index.expect("it has begun"));
                self.end(machines, fault);
                span.end_ns = now_ns();
                self.ended.push(span);
            }
            Some(FaultStep::Flush(node, _)) => {
                self.update_disks(machines, node, None, &[FaultKind::HungState]);
                self.update_disks(machines, node, None, &STATE_FAULTS);
            }
            None => {}
        }
    }

    /// The faults that have ended.
    #[must_use]
    pub fn into_spans(self) -> Vec<FaultSpan> {
        self.ended
    }

    fn begin(&self, machines: &mut Containers, fault: TimedFault) {
        let units = self.units(fault.kind);
        let script = match fault.kind {
            FaultKind::Cut
            | FaultKind::Mute
            | FaultKind::Deaf
            | FaultKind::Loss(_)
            | FaultKind::Link(_)
            | FaultKind::Split
            | FaultKind::DeadSwitch => return self.update_network(machines, Some(fault)),
            FaultKind::Solo => return self.signal_other_workloads(machines, fault.node, "STOP"),
            FaultKind::DcCrash => return self.run_on_all(machines, START_DC_CRASHES),
            _ if !machines.is_running(fault.node) => return,
            FaultKind::ChildCrash(name) => {
                let kill = format!("kill -s KILL $(pidof {name}) || true");
                if fault.length.is_zero() {
                    kill
                } else {
                    format!("{}; {kill}", signal("STOP", &units))
                }
            }
            FaultKind::PowerLoss => return machines.cut_power(fault.node),
            FaultKind::HungDisk | FaultKind::HungState | FaultKind::SlowState => {
                return self.update_disks(machines, fault.node, Some(fault), &STATE_FAULTS);
            }
            FaultKind::Freeze => return machines.set_frozen(fault.node, true),
            FaultKind::Stall | FaultKind::ApplicationStall | FaultKind::Pause => {
                self.signal_programs("STOP", fault.kind)
            }
            FaultKind::Crash | FaultKind::ApplicationCrash => {
                let kill = self.signal_programs("KILL", fault.kind);
                format!("unit={units}; {HOLD}{kill}; {STOP}")
            }
            FaultKind::Restart | FaultKind::ApplicationRestart => {
                format!("unit={units}; {HOLD}{STOP}")
            }
            FaultKind::Kill => signal("KILL", &units),
            FaultKind::Terminate => signal("TERM", &units),
            FaultKind::Stop => format!("unit={units}; {STOP}"),
            FaultKind::BadFile => BREAK_FILE.to_owned(),
        };
        run_unless_off(machines, fault.node, &script);
    }

    fn end(&self, machines: &mut Containers, fault: TimedFault) {
        let units = self.units(fault.kind);
        match fault.kind {
            FaultKind::Cut
            | FaultKind::Mute
            | FaultKind::Deaf
            | FaultKind::Loss(_)
            | FaultKind::Link(_)
            | FaultKind::Split
            | FaultKind::DeadSwitch => self.update_network(machines, None),
            FaultKind::Solo => self.signal_other_workloads(machines, fault.node, "CONT"),
            FaultKind::PowerLoss => {
                self.update_network(machines, None);
                if self.target.restores_power && !machines.is_running(fault.node) {
                    machines.start(&[fault.node]);
                }
            }
            FaultKind::DcCrash => self.run_on_all(machines, "rm -f /run/dc-crashes"),
            FaultKind::ChildCrash(_) => {
                run_unless_off(machines, fault.node, &signal("CONT", &units));
            }
            FaultKind::HungDisk | FaultKind::HungState | FaultKind::SlowState => {
                self.update_disks(machines, fault.node, None, &STATE_FAULTS);
            }
            FaultKind::Freeze => machines.set_frozen(fault.node, false),
            FaultKind::Stall | FaultKind::ApplicationStall | FaultKind::Pause => {
                let script = self.signal_programs("CONT", fault.kind);
                run_unless_off(machines, fault.node, &script);
            }
            FaultKind::Kill => {
                let restart = "systemctl --no-block restart corosync";
                run_unless_off(machines, fault.node, restart);
            }
            FaultKind::BadFile => {
                run_unless_off(machines, fault.node, "umount /etc/corosync/corosync.conf");
            }
            FaultKind::Crash
            | FaultKind::Terminate
            | FaultKind::Stop
            | FaultKind::ApplicationCrash
            | FaultKind::Restart
            | FaultKind::ApplicationRestart => {
                run_unless_off(machines, fault.node, &format!("unit={units}; {RELEASE}"));
            }
        }
    }

    fn run_on_all(&self, machines: &mut Containers, script: &str) {
        for node in 1..=self.target.nodes {
            run_unless_off(machines, node, script);
        }
    }

    fn signal_other_workloads(&self, machines: &mut Containers, node: NodeNumber, name: &str) {
        let workload = self.target.workload.expect("`solo` needs a workload");
        for other in (1..=self.target.nodes).filter(|&other| other != node) {
            run_unless_off(machines, other, &signal(name, workload));
        }
    }

    /// The application's children get the signal, too, because they do all of Pacemaker's work. The
    /// daemon's child does not: it has to outlive a crash to report it.
    fn signal_programs(&self, name: &str, kind: FaultKind) -> String {
        let to_main = signal(name, &self.units(kind));
        if matches!(kind, FaultKind::Stall | FaultKind::Crash) {
            return to_main;
        }
        format!(
            "main=$(systemctl show -P MainPID {}); children=$(cat /proc/$main/task/$main/children); \
             {to_main}; kill -s {name} $children || true",
            self.target.application
        )
    }

    fn units(&self, kind: FaultKind) -> String {
        match kind {
            FaultKind::Stall
            | FaultKind::Crash
            | FaultKind::Restart
            | FaultKind::Kill
            | FaultKind::Terminate
            | FaultKind::Stop => "corosync".to_owned(),
            FaultKind::Pause => format!("corosync {}", self.target.application),
            _ => self.target.application.to_owned(),
        }
    }

    /// Gives a node's disks the active faults, and one that is just beginning. Besides a hung disk,
    /// the `blocking` kinds freeze the state directory.
    fn update_disks(
        &self,
        machines: &mut Containers,
        node: NodeNumber,
        new: Option<TimedFault>,
        blocking: &[FaultKind],
    ) {
        let is_running = machines.is_running(node);
        let has = |kinds: &[FaultKind]| {
            let mut faults = self.active.iter().map(|span| span.fault).chain(new);
            is_running && faults.any(|it| it.node == node && kinds.contains(&it.kind))
        };
        let is_hung = has(&[FaultKind::HungDisk]);
        machines.set_disks_hung(node, is_hung || has(blocking), is_hung);
    }

    /// Gives the network the active faults, and one that is just beginning.
    fn update_network(&self, machines: &mut Containers, new: Option<TimedFault>) {
        let all = machines.numbers();
        let mut cuts = Vec::new();
        let mut lossy = Vec::new();
        let mut lossy_links = Vec::new();
        for fault in self.active.iter().map(|span| span.fault).chain(new) {
            for &from in &all {
                let receivers = all.iter().filter(|&&to| self.blocks(fault, from, to));
                cuts.extend(receivers.map(|&to| (from, to)));
            }
            match fault.kind {
                FaultKind::Loss(percent) => lossy.push((fault.node, percent)),
                FaultKind::Link(link) => lossy_links.push((link, 100)),
                _ => {}
            }
        }
        for &machine in &all {
            if !self.target.restores_power && !machines.is_running(machine) {
                // Its network namespace still exists, and would answer with ICMP errors.
                cuts.extend(all.iter().map(|&to| (machine, to)));
            }
        }
        machines.network().replace_faults(cuts, lossy, lossy_links);
    }

    fn blocks(&self, fault: TimedFault, from: NodeNumber, to: NodeNumber) -> bool {
        match fault.kind {
            FaultKind::Cut | FaultKind::PowerLoss => from == fault.node || to == fault.node,
            FaultKind::Mute => from == fault.node,
            FaultKind::Deaf => to == fault.node,
            FaultKind::DeadSwitch => true,
            FaultKind::Split => {
                let side = fault.smaller_side(self.target.nodes);
                from.max(to) <= self.target.nodes && side.contains(&from) != side.contains(&to)
            }
            _ => false,
        }
    }
}

impl FaultStep {
    fn time(self) -> Duration {
        match self {
            Self::Begin(fault) => fault.start,
            Self::End(fault) => fault.start + fault.length,
            Self::Flush(_, time) => time,
        }
    }
}

/// Another fault may have stopped the unit, so that it has no process.
fn signal(name: &str, units: &str) -> String {
    format!("systemctl kill --kill-whom=main --signal={name} {units} || true")
}

fn run_unless_off(machines: &mut Containers, node: NodeNumber, script: &str) {
    if !machines.is_running(node) {
        return;
    }
    let output = machines.command(node, script).output();
    let output = output.expect("run nsenter");
    assert!(
        output.status.success() || !machines.is_running(node),
        "node{node}: {script}: {}",
        String::from_utf8_lossy(&output.stdout)
    );
}

const STATE_FAULTS: [FaultKind; 2] = [FaultKind::HungState, FaultKind::SlowState];
/// Longer than a node waits for the write of a ring's sequence.
const SLOW_WRITE: Duration = Duration::from_millis(300);

/// Keeps `$unit` from being started early, by its own restart or by a unit that wants it.
const HOLD: &str = r"
    directory=/etc/systemd/system/$unit.service.d
    if [ ! -e $directory/held.conf ]; then
        mkdir -p $directory
        printf '[Unit]\nConditionPathExists=!/run/%%N.held\n' >$directory/held.conf
        systemctl daemon-reload
    fi
    : >/run/$unit.held
";
const STOP: &str = "systemctl --no-block stop $unit";
/// corosync-qdevice and Pacemaker stop together with the daemon, but do not start with it.
const RELEASE: &str = "
    rm -f /run/$unit.held
    systemctl reset-failed
    ! systemctl --quiet is-enabled corosync-qdevice || device=corosync-qdevice
    [ ! -L /etc/systemd/system/multi-user.target.wants/pacemaker.service ] || manager=pacemaker
    systemctl --no-block start $unit $device $manager
";

/// It runs until its file is removed. The controller exits with its scheduler, so the DC changes.
const START_DC_CRASHES: &str = r"
    : >/run/dc-crashes
    systemd-run --collect sh -c 'while [ -e /run/dc-crashes ]; do
        crmadmin --dc_lookup --timeout 1000 | grep -qw $(uname -n) && kill -s KILL $(pidof pacemaker-schedulerd)
        sleep 2
    done'
";

/// With a mount, which a reboot undoes.
const BREAK_FILE: &str = "
    file=/etc/corosync/corosync.conf
    { cat $file; echo }; } >/run/bad.conf && mount --bind /run/bad.conf $file
";
