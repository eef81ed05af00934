//! The cluster that people run: the package with its unmodified units under systemd, pacemaker with
//! fencing, and a resource that writes to shared storage.
//!
//! Every wait of a [`Testbed`] checks three invariants, and returns the first [`Violation`]:
//!
//! 1. Never two writers.
//! 2. No healthy node is fenced or reset.
//! 3. The resource runs again in the end.
//!
//! The machines are containers, which have no watchdog device. sbd resets them itself, up to a
//! second later than hardware would. `tests/guests` has a kernel watchdog.

mod disk;
pub mod search;
mod setup;
pub mod site;

use std::{
    collections::BTreeSet,
    fmt, fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant, SystemTime},
};

use self::{disk::SharedDisk, setup::SbdDisk};
pub use self::{
    disk::Writer,
    setup::{CONFINE_SBD, Fencing, Origin, Setup, Topology, Tuning},
};
use crate::{
    NodeNumber,
    containers::Containers,
    faults::{FaultKind, FaultTarget, Injection},
};

/// What the machines need. A test declares it with
/// [`Need::Machines`](crate::sandbox::Need::Machines).
pub const PACKAGES: &[&str] = &[
    "booth",
    "corosync-qdevice",
    "corosync-qnetd",
    "crmsh",
    "openssh-client",
    "openssh-server",
    "pcs",
    "sbd",
];

/// A running cluster. The promotable resource `db` writes on the node where it is promoted.
#[derive(Debug)]
pub struct Testbed {
    /// The nodes, and after them the machine for the arbiter or corosync-qnetd, if there is one.
    pub machines: Containers,
    /// The members of the cluster. A test that adds or removes one changes this.
    pub nodes: Vec<NodeNumber>,
    /// What it was started with.
    pub setup: Setup,
    disk: SharedDisk,
    /// One of these nodes may be fenced or reset, because of the present fault.
    suspects: Vec<NodeNumber>,
    /// The nodes without power.
    down: BTreeSet<NodeNumber>,
    /// After the machines, which must release it first.
    _sbd_disk: Option<SbdDisk>,
}

/// A broken invariant.
#[derive(Debug)]
pub enum Violation {
    /// A process has written after a later one had begun.
    TwoWriters(Writer, Writer),
    /// A node without a fault was fenced or reset.
    HealthyNodeDown(NodeNumber),
    /// The resource has stopped or moved during an operation that must leave it alone.
    ResourceStopped,
    /// The cluster has not reached this state.
    NoRecovery(String),
}

/// The times of one recovery.
#[derive(Clone, Copy, Debug)]
pub struct Failover {
    /// From the fault to the first write of another node.
    pub promotion: Duration,
    /// From the last write of the failed node to that one.
    pub margin: Duration,
}

impl Testbed {
    /// Boots the machines, installs and configures the cluster, and waits until the resource
    /// writes.
    ///
    /// # Panics
    /// If that fails.
    #[must_use]
    pub fn start(setup: Setup) -> Self {
        let mut machines = setup.create_machines();
        let sbd_disk =
            (setup.fencing == Fencing::SbdWithDisk).then(|| SbdDisk::attach(&mut machines));
        setup.install(&mut machines);
        let mut testbed = Self {
            disk: SharedDisk::new(machines.shared().join("disk")),
            machines,
            nodes: setup.nodes(),
            setup,
            suspects: Vec::new(),
            down: BTreeSet::new(),
            _sbd_disk: sbd_disk,
        };
        testbed
            .await_health()
            .expect("a new cluster becomes healthy");
        testbed
    }

    /// The process that has written last.
    ///
    /// # Panics
    /// Never after [`start`](Self::start) has returned.
    #[must_use]
    pub fn writer(&self) -> Writer {
        *self
            .disk
            .writers()
            .last()
            .expect("the resource has written")
    }

    /// Gives the node with the resource lasting faults, waits for the recovery, and brings the fenced
    /// node back.
    /// Returns `None` if that node was not fenced: it came back in time, or its partner has lost.
    ///
    /// # Errors
    /// The first violation.
    pub fn fail_over(&mut self, faults: &[FaultKind]) -> Result<Option<Failover>, Violation> {
        if self.is_symmetric(faults) && self.writer().node == 1 {
            // Node 1 is preferred, and two writers are possible only if the loser has the resource.
            self.move_writer(2)?;
        }
        self.fail(self.writer().node, faults)
    }

    /// The same for any node.
    ///
    /// # Errors
    /// The first violation.
    pub fn fail(
        &mut self,
        victim: NodeNumber,
        faults: &[FaultKind],
    ) -> Result<Option<Failover>, Violation> {
        let earlier_writers = self.disk.writers().len();
        // systemd restarts corosync-qdevice, and with it the daemon. Only sbd delays that.
        let may_return = self.setup.fencing == Fencing::Power
            && self.setup.topology == Topology::Qdevice
            && matches!(faults[0], FaultKind::Kill | FaultKind::Terminate);
        let is_back = may_return.then(|| {
            let show_pid = "systemctl show -P MainPID corosync";
            let pid = self.machines.run(victim, show_pid);
            format!(
                "[ $({show_pid}) != {} ] && corosync-quorumtool -s | grep 'Nodes: *2$'",
                pid.trim()
            )
        });
        let began = SystemTime::now();
        self.inject(victim, faults);
        self.wait("a node is fenced or reset", |testbed| {
            let succeeds = |script| {
                testbed
                    .machines
                    .command(victim, script)
                    .output()
                    .is_ok_and(|it| it.status.success())
            };
            !testbed.down.is_empty() || is_back.as_deref().is_some_and(succeeds)
        })?;
        self.wait("a survivor writes", |testbed| {
            !testbed.down.contains(&testbed.writer().node)
        })?;
        // A machine takes longer to boot than to be fenced. If it does not, sbd needs
        // SBD_DELAY_START.
        self.await_health()?;
        let was_fenced = !self.down.is_empty();
        self.recover()?;
        Ok(match self.disk.writers()[earlier_writers - 1..] {
            [old, new, ..] if was_fenced => Some(Failover {
                promotion: new.first_write.duration_since(began).unwrap_or_default(),
                margin: new
                    .first_write
                    .duration_since(old.last_write)
                    .unwrap_or_default(),
            }),
            _ => None,
        })
    }

    /// Begins lasting faults, for which that node may be fenced, and waits for nothing.
    pub fn inject(&mut self, victim: NodeNumber, faults: &[FaultKind]) {
        self.suspects = if self.is_symmetric(faults) {
            self.nodes.clone()
        } else {
            vec![victim]
        };
        let target = self.fault_target();
        Injection::begin_lasting(&mut self.machines, target, victim, faults);
    }

    /// Ends all faults of the network, boots the nodes that are down, and waits until the cluster
    /// is healthy.
    ///
    /// # Errors
    /// The first violation.
    pub fn recover(&mut self) -> Result<(), Violation> {
        self.poll()?;
        self.suspects.clear();
        let down: Vec<NodeNumber> = std::mem::take(&mut self.down).into_iter().collect();
        self.machines.power_on(&down);
        self.await_health()
    }

    /// Whether a node has lost power, or was fenced or reset.
    #[must_use]
    pub fn is_down(&self, node: NodeNumber) -> bool {
        self.down.contains(&node)
    }

    /// Boots a node that is down, whose fencing may still be under way.
    pub fn boot_suspect(&mut self, node: NodeNumber) {
        self.down.remove(&node);
        self.suspects = vec![node];
        self.machines.power_on(&[node]);
    }

    /// Runs a command of an administrator, which must succeed and leave the resource running.
    /// Returns its output.
    ///
    /// # Errors
    /// The first violation.
    pub fn operate(&mut self, node: NodeNumber, command: &str) -> Result<String, Violation> {
        let writers = self.disk.writers().len();
        let output = self.machines.run(node, command);
        self.await_health()?;
        if self.disk.writers().len() > writers {
            return Err(Violation::ResourceStopped);
        }
        Ok(output)
    }

    /// Watches the cluster for as long as a countdown of sbd takes. Nothing else shows that none is
    /// running.
    ///
    /// # Errors
    /// The first violation.
    pub fn outlast_watchdog(&mut self) -> Result<(), Violation> {
        if self.setup.fencing == Fencing::Power {
            return Ok(());
        }
        let end = Instant::now() + self.setup.reset_max();
        self.wait("the watchdog's time has passed", |_| Instant::now() >= end)
    }

    /// Waits until pacemaker manages the resource on all nodes that have power, has nothing to do,
    /// and the resource writes.
    ///
    /// # Errors
    /// The first violation.
    pub fn await_health(&mut self) -> Result<(), Violation> {
        let live = self.live_nodes();
        for &node in &live {
            self.await_condition(node, HAS_ALL_VOTES)?;
        }
        self.await_condition(live[0], &format!("nodes={}; {IS_HEALTHY}", live.len()))?;
        for &node in &live {
            self.await_condition(node, FENCES_NOBODY)?;
        }
        let now = SystemTime::now();
        self.wait("the resource writes", |testbed| {
            testbed
                .disk
                .writers()
                .last()
                .is_some_and(|writer| writer.last_write > now)
        })
    }

    /// Waits until a shell script succeeds on a node.
    ///
    /// # Errors
    /// The first violation.
    pub fn await_condition(&mut self, node: NodeNumber, script: &str) -> Result<(), Violation> {
        let mut next = Instant::now();
        self.wait(&format!("on node{node}: {script}"), |testbed| {
            if Instant::now() < next || testbed.down.contains(&node) {
                return false;
            }
            let output = testbed.machines.command(node, script).output();
            next = Instant::now() + SCRIPT_INTERVAL;
            output.is_ok_and(|output| output.status.success())
        })
    }

    /// Waits for a condition. The power switch works only during such a wait.
    ///
    /// # Errors
    /// The first violation.
    pub fn wait(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&Self) -> bool,
    ) -> Result<(), Violation> {
        let deadline = Instant::now() + RECOVERY_MAX;
        loop {
            self.poll()?;
            if condition(self) {
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(Violation::NoRecovery(what.to_owned()));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Whether both nodes of a pair are equally healthy, so that either may lose.
    fn is_symmetric(&self, faults: &[FaultKind]) -> bool {
        faults == [FaultKind::Split]
            || (faults == [FaultKind::Cut] && self.setup.topology == Topology::TwoNode)
    }

    fn fault_target(&self) -> FaultTarget {
        FaultTarget {
            nodes: self.nodes.iter().copied().max().expect("there are nodes"),
            application: "pacemaker",
            workload: None,
            restores_power: false,
        }
    }

    /// The members that have power.
    fn live_nodes(&self) -> Vec<NodeNumber> {
        let mut live = self.nodes.clone();
        live.retain(|node| !self.down.contains(node));
        live
    }

    /// Pacemaker's designated controller (DC).
    fn controller(&self) -> NodeNumber {
        let answer = self.machines.run(1, "crmadmin --dc_lookup");
        let node = answer.rsplit(' ').next().and_then(disk::node_number);
        node.unwrap_or_else(|| panic!("no controller: {answer}"))
    }

    /// See `slow_stop`.
    fn set_stop_time(&self, time: Duration) {
        let path = self.machines.shared().join("stop-seconds");
        fs::write(path, time.as_secs().to_string()).expect("write a file");
    }

    fn move_writer(&mut self, node: NodeNumber) -> Result<(), Violation> {
        self.machines
            .run(node, "attrd_updater --name master-db --update 1000");
        self.wait("the resource has moved", |it| it.writer().node == node)?;
        self.await_health()
    }

    /// Serves the fence agents, notices resets, and checks the first two invariants.
    fn poll(&mut self) -> Result<(), Violation> {
        for node in self.machines.numbers() {
            let request = self.fence_request(node);
            let requester = fs::read_to_string(&request)
                .ok()
                .and_then(|name| disk::node_number(name.trim()));
            // If two nodes fence each other, a power switch serves one first, and the other request
            // dies with its sender.
            let is_fenced = requester.is_some_and(|requester| !self.down.contains(&requester));
            if (is_fenced || !self.machines.is_running(node)) && self.down.insert(node) {
                self.machines.cut_power(node);
                if !std::mem::take(&mut self.suspects).contains(&node) {
                    return Err(Violation::HealthyNodeDown(node));
                }
            }
            if requester.is_some() {
                fs::remove_file(request).expect("confirm the request");
            }
        }
        self.disk.read()
    }

    /// See `fence_switch`.
    fn fence_request(&self, node: NodeNumber) -> PathBuf {
        self.machines.shared().join(format!("fence-node{node}"))
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TwoWriters(old, new) => {
                write!(f, "two writers: node{} and node{}", old.node, new.node)
            }
            Self::HealthyNodeDown(node) => write!(f, "the healthy node{node} was fenced or reset"),
            Self::ResourceStopped => f.write_str("the resource was stopped"),
            Self::NoRecovery(what) => write!(f, "not reached in {RECOVERY_MAX:?}: {what}"),
        }
    }
}

/// Only keeps a test from hanging. With `token: 30000`, corosync needs more than a minute.
const RECOVERY_MAX: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Pacemaker's tools are expensive, and several clusters share the CPUs.
const SCRIPT_INTERVAL: Duration = Duration::from_millis(700);

/// Longer than the others wait for a reset with Debian's settings, so that only fencing prevents two
/// writers. With the guide's settings, diskless sbd resets a node whose resources still run.
const SLOW_STOP: Duration = Duration::from_secs(15);

/// This changes nothing, but is sent to all nodes first.
const GETS_ANSWER: &str = "timeout 2 cibadmin --modify --xml-text '<status/>'";

/// Whether the node has quorum, and a quorum device, if there is one, votes for all members.
const HAS_ALL_VOTES: &str = r#"
    status=$(timeout 5 corosync-quorumtool -si) && ! echo "$status" | grep -E ' NR |NA,|,NV,|Qdevice \(votes [1-9]'
"#;

/// Whether no fencing is pending that this node has requested. If its fencer has died meanwhile, the
/// other nodes go on listing the request as pending, although nothing will come of it.
const FENCES_NOBODY: &str = r#"
    status=$(timeout 5 crm_mon --one-shot --output-as=xml) &&
    ! echo "$status" | grep "origin=\"$(uname -n)\"" | grep 'status="pending"'
"#;

/// Whether `$nodes` managed instances run, and the controller is idle.
const IS_HEALTHY: &str = r#"
    status=$(timeout 5 crm_mon --one-shot --output-as=xml) &&
    [ $(echo "$status" | grep -c '<resource id="db".* active="true".* managed="true" failed="false"') = $nodes ] &&
    ! echo "$status" | grep -e 'unclean="true"' -e 'pending="true"' &&
    timeout 2 crmadmin --status $(echo "$status" | sed -n 's/.*<current_dc.* name="\([^"]*\)".*/\1/p') | grep S_IDLE
"#;
