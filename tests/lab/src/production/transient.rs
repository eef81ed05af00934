//! Faults that end by themselves, and what they cost.
//!
//! After a lasting [`Fault`](super::Fault), the right outcome is known in advance. Here it depends
//! on races between the timeouts of the daemon, Pacemaker and sbd. So a trial only measures, and
//! the test judges the [`FaultCost`].

use std::{
    fmt, fs,
    process::Stdio,
    str::FromStr,
    time::{Duration, Instant},
};

use super::{Fencing, GETS_ANSWER, SLOW_STOP, Testbed, Violation};
use crate::NodeNumber;

/// A fault of the node that writes. Its text form is `cut:8.5`, or `cut:8.5:dc`.
#[derive(Clone, Copy, Debug)]
pub struct TransientFault {
    /// What happens.
    pub kind: TransientKind,
    /// For how long.
    pub length: Duration,
    /// Whether that node is Pacemaker's designated controller (DC).
    pub is_on_dc: bool,
}

/// What happens during a [`TransientFault`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TransientKind {
    /// The daemon does not run.
    Stall,
    /// No process of the machine runs.
    Freeze,
    /// The machine's switch port forwards nothing.
    Cut,
    /// No port does.
    DeadSwitch,
    /// Three cuts of that length, one second apart.
    Flap,
    /// The daemon gets `SIGKILL`, and after that time a script restarts its unit.
    Crash,
}

/// The worst that a fault has caused, in ascending order of harm.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum FaultCost {
    /// Nothing but a delay of messages.
    Nothing,
    /// A new ring, or a node without quorum.
    Membership,
    /// A resource was stopped.
    Resource,
    /// The node with the fault was fenced or reset.
    ThatNode,
    /// Another node was.
    HealthyNode,
    /// The cluster needs an administrator. The test bed cannot be used any more.
    NoRecovery,
    /// Two processes wrote at the same time.
    TwoWriters,
}

impl TransientKind {
    /// All kinds.
    pub const ALL: [Self; 6] = [
        Self::Stall,
        Self::Freeze,
        Self::Cut,
        Self::DeadSwitch,
        Self::Flap,
        Self::Crash,
    ];

    /// Its name in the text form of a fault.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Stall => "stall",
            Self::Freeze => "freeze",
            Self::Cut => "cut",
            Self::DeadSwitch => "switch",
            Self::Flap => "flap",
            Self::Crash => "crash",
        }
    }
}

impl TransientFault {
    /// Causes the fault, waits until the cluster has settled, and boots the nodes that are down.
    ///
    /// # Errors
    /// A violation before the fault began.
    pub fn measure(self, testbed: &mut Testbed) -> Result<FaultCost, Violation> {
        self.measure_with_power_loss(testbed, None)
    }

    /// Like [`measure`](Self::measure), but the node can lose power this long after the fault has ended.
    ///
    /// # Errors
    /// A violation before the fault began.
    pub fn measure_with_power_loss(
        self,
        testbed: &mut Testbed,
        delay: Option<Duration>,
    ) -> Result<FaultCost, Violation> {
        let victim = self.place_writer(testbed)?;
        let membership = membership_record(testbed);
        let actions = testbed.machines.shared().join("actions");
        fs::write(&actions, "").expect("write a file");
        let writers = testbed.disk.writers().len();
        testbed.set_stop_time(SLOW_STOP);
        let reset_max = testbed.setup.reset_max();

        let mut trial = Trial {
            testbed,
            victim,
            cost: FaultCost::Nothing,
        };
        trial.inject(self);
        if let Some(delay) = delay {
            trial.watch(delay);
            trial.testbed.machines.cut_power(victim);
            trial.watch(reset_max);
        }
        trial.settle();
        if trial.testbed.down.is_empty() && membership_record(trial.testbed) != membership {
            trial.charge(FaultCost::Membership);
            // Only time shows that no countdown of sbd is running.
            trial.watch(reset_max);
            trial.settle();
        }
        let has_actions = !fs::read(actions).expect("read a file").is_empty();
        if has_actions || trial.testbed.disk.writers().len() > writers {
            trial.charge(FaultCost::Resource);
        }
        trial.testbed.set_stop_time(Duration::ZERO);
        if !trial.testbed.down.is_empty() && trial.cost != FaultCost::NoRecovery {
            trial.persist(Testbed::recover);
        }
        if self.kind == TransientKind::DeadSwitch && trial.cost == FaultCost::ThatNode {
            // The node with the resource is as healthy as the others.
            trial.charge(FaultCost::HealthyNode);
        }
        Ok(trial.cost)
    }

    /// Moves the resource to the DC, or away from it. Returns its node.
    fn place_writer(self, testbed: &mut Testbed) -> Result<NodeNumber, Violation> {
        let controller = testbed.controller();
        let fits = |node: &NodeNumber| (*node == controller) == self.is_on_dc;
        if !fits(&testbed.writer().node) {
            let node = testbed.nodes.iter().copied().find(fits);
            testbed.move_writer(node.expect("one of several nodes is the DC"))?;
        }
        Ok(testbed.writer().node)
    }
}

/// One fault in progress.
struct Trial<'a> {
    testbed: &'a mut Testbed,
    victim: NodeNumber,
    cost: FaultCost,
}

impl Trial<'_> {
    /// Returns when the fault has ended.
    fn inject(&mut self, fault: TransientFault) {
        let TransientFault { length, .. } = fault;
        match fault.kind {
            TransientKind::Stall => self.signal("STOP", length, "kill -CONT $daemon"),
            TransientKind::Crash => {
                self.signal("KILL", length, "systemctl --no-block restart corosync");
            }
            TransientKind::Freeze => self.freeze(length),
            TransientKind::Cut => self.cut(length),
            TransientKind::Flap => {
                for _ in 0..3 {
                    if !self.testbed.down.contains(&self.victim) {
                        self.cut(length);
                        self.watch(Duration::from_secs(1));
                    }
                }
            }
            TransientKind::DeadSwitch => {
                let network = self.testbed.machines.network();
                for link in 0..network.links() {
                    network.lose_on(link, 100);
                }
                self.watch(length);
                self.testbed.machines.network().heal();
            }
        }
    }

    fn signal(&mut self, name: &str, length: Duration, repair: &str) {
        let script = format!(
            "daemon=$(systemctl show -P MainPID corosync); kill -{name} $daemon; sleep {}; {repair}",
            length.as_secs_f64()
        );
        let mut command = self.testbed.machines.command(self.victim, &script);
        let mut child = command.stdout(Stdio::null()).spawn().expect("run nsenter");
        self.watch(length);
        // Its status says nothing, because the machine may have been reset.
        child.wait().expect("wait for a child");
    }

    fn cut(&mut self, length: Duration) {
        let mut others = self.testbed.machines.numbers();
        others.retain(|&other| other != self.victim);
        self.testbed.machines.network().cut(&[self.victim], &others);
        self.watch(length);
        self.testbed.machines.network().heal();
    }

    fn freeze(&mut self, length: Duration) {
        let reset_max = self.testbed.setup.reset_max();
        self.testbed.machines.set_frozen(self.victim, true);
        if self.testbed.setup.fencing != Fencing::Power && length > reset_max {
            // sbd is frozen, too, and relies on a watchdog device that a container lacks. This
            // stands in for a slow one, so that shorter freezes show what the software does.
            self.watch(reset_max);
            self.testbed.machines.cut_power(self.victim);
        } else {
            self.watch(length);
        }
        self.testbed.machines.set_frozen(self.victim, false);
    }

    fn watch(&mut self, time: Duration) {
        let end = Instant::now() + time;
        self.persist(|testbed| testbed.wait("the time has passed", |_| Instant::now() >= end));
    }

    /// Waits until the nodes that have power are healthy, or are too few for that.
    fn settle(&mut self) {
        self.persist(|testbed| match testbed.down.len() {
            0 | 1 => await_delivery(testbed).and_then(|()| testbed.await_health()),
            _ => testbed.outlast_watchdog(),
        });
    }

    /// Records each violation that interrupts a wait, and continues to wait.
    fn persist(&mut self, mut wait: impl FnMut(&mut Testbed) -> Result<(), Violation>) {
        while let Err(violation) = wait(self.testbed) {
            match violation {
                Violation::HealthyNodeDown(node) if node == self.victim => {
                    self.charge(FaultCost::ThatNode);
                }
                Violation::HealthyNodeDown(_) => self.charge(FaultCost::HealthyNode),
                Violation::ResourceStopped => self.charge(FaultCost::Resource),
                Violation::TwoWriters(old, _) => {
                    self.charge(FaultCost::TwoWriters);
                    // Nothing worse can happen, and it might never stop by itself.
                    self.testbed.machines.cut_power(old.node);
                }
                Violation::NoRecovery(_) => return self.charge(FaultCost::NoRecovery),
            }
        }
    }

    fn charge(&mut self, cost: FaultCost) {
        self.cost = self.cost.max(cost);
    }
}

/// Waits until each node's Pacemaker gets an answer through the ring. Before that, a node may look
/// healthy only because it has not noticed the fault yet.
fn await_delivery(testbed: &mut Testbed) -> Result<(), Violation> {
    for node in testbed.live_nodes() {
        testbed.await_condition(node, GETS_ANSWER)?;
    }
    Ok(())
}

/// A text for each node, which changes with its ring and whenever it loses quorum.
fn membership_record(testbed: &Testbed) -> Vec<Vec<u8>> {
    let script = "corosync-quorumtool -si | grep 'Ring ID'; \
                  journalctl --boot --unit corosync | grep -c 'quorum lost: '";
    let record = |&node: &NodeNumber| {
        let output = testbed.machines.command(node, script).output();
        output.expect("run nsenter").stdout
    };
    testbed.nodes.iter().map(record).collect()
}

impl fmt::Display for TransientFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = if self.is_on_dc { ":dc" } else { "" };
        let seconds = self.length.as_secs_f64();
        write!(f, "{}:{seconds}{place}", self.kind.name())
    }
}

impl FromStr for TransientFault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (name, seconds) = text.trim_end_matches(":dc").split_once(':')?;
            let mut kinds = TransientKind::ALL.into_iter();
            Some(Self {
                kind: kinds.find(|kind| kind.name() == name)?,
                length: Duration::try_from_secs_f64(seconds.parse().ok()?).ok()?,
                is_on_dc: text.ends_with(":dc"),
            })
        };
        parse().ok_or_else(|| format!("{text:?} is not a fault such as cut:8.5 or stall:3:dc"))
    }
}
