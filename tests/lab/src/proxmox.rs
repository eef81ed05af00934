//! A Proxmox VE cluster: the package with its unmodified units, the cluster file system pmxcfs on
//! `/etc/pve`, and a process on each node that keeps writing to it.
//!
//! Every wait and every command of a [`Testbed`] checks three invariants, and panics if one breaks:
//!
//! 1. No healthy node goes [`GAP_MAX`] without a successful write, and none is reset.
//! 2. No write that any node has acknowledged is lost.
//! 3. No guest runs twice.
//!
//! A node is healthy unless the test has [marked it as faulty](Testbed::mark_faulty).
//!
//! Proxmox' programs come from the directory that `PROXMOX_DIR` names. Without it, the scripts in
//! `proxmox/stand_in` take their place. See `tests/lab/README.md`.

pub mod search;
mod setup;
pub mod trials;
mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    panic::{self, AssertUnwindSafe},
    path::PathBuf,
    process::Child,
    thread,
    time::{Duration, Instant},
};

pub use self::setup::{PACKAGES, Setup};
use self::writes::WriteLog;
use crate::{
    Flavour, Network, NodeNumber,
    containers::Containers,
    faults::{FaultSpan, FaultTarget, Injection, Round},
    now_ns,
};

/// The longest time without a write that is safe under HA. A node renews its lock every 10 s,
/// retries every 5 s, and is reset if it has not succeeded for 60 s.
pub const GAP_MAX: Duration = Duration::from_secs(45);

/// A running cluster. Dropping it prints the [gaps](Self::gaps).
#[derive(Debug)]
pub struct Testbed {
    /// The nodes, and after them the spare machines. Their own methods check no invariants.
    pub machines: Containers,
    /// The limit of each wait and command. It only keeps a test from hanging.
    pub patience: Duration,
    members: BTreeMap<NodeNumber, WriteLog>,
    /// The machines without power.
    down: BTreeSet<NodeNumber>,
    /// Whether the first invariant is suspended.
    tolerates_outages: bool,
    /// Whether the second one is.
    tolerates_losses: bool,
}

/// A shell script that runs on a node. See [`Testbed::spawn`].
#[derive(Debug)]
pub struct Job {
    description: String,
    child: Child,
    output: PathBuf,
}

impl Testbed {
    /// Boots and installs the machines, and waits until all nodes write and their guests run.
    #[must_use]
    pub fn start(setup: Setup) -> Self {
        let mut testbed = Self {
            machines: setup.boot(),
            patience: PATIENCE,
            members: BTreeMap::new(),
            down: BTreeSet::new(),
            tolerates_outages: false,
            tolerates_losses: false,
        };
        testbed.start_services(setup);
        let nodes: Vec<NodeNumber> = (1..=setup.nodes).collect();
        if !nodes.is_empty() {
            testbed.admit(&nodes);
        }
        if setup.has_guests {
            testbed.start_guests();
        }
        testbed
    }

    /// The members of the cluster, healthy or not.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeNumber> {
        self.members.keys().copied().collect()
    }

    /// The members that are not marked as faulty.
    #[must_use]
    pub fn healthy_nodes(&self) -> Vec<NodeNumber> {
        let mut nodes = self.nodes();
        nodes.retain(|node| self.members[node].is_healthy());
        nodes
    }

    /// Whether a machine was reset by its watchdog or switched off. It stays off until
    /// [`recover`](Self::recover).
    #[must_use]
    pub fn is_down(&self, node: NodeNumber) -> bool {
        self.down.contains(&node)
    }

    /// For each member, the longest time without a successful write while it was healthy. This
    /// includes the [writer's interval](Setup::write_interval).
    #[must_use]
    pub fn gaps(&self) -> BTreeMap<NodeNumber, Duration> {
        self.members
            .iter()
            .map(|(&node, log)| (node, log.longest_gap()))
            .collect()
    }

    /// Returns the longest of the [gaps](Self::gaps), and begins a new measurement.
    pub fn take_longest_gap(&mut self) -> Duration {
        self.poll();
        let gaps = self.members.values_mut().map(WriteLog::take_longest_gap);
        gaps.max().unwrap_or_default()
    }

    /// The nodes on which a guest was started, in order. Node N begins with guest 100 + N.
    #[must_use]
    pub fn guest_starts(&self, guest: u32) -> Vec<NodeNumber> {
        let path = self.machines.shared().join(format!("guest-{guest}.starts"));
        let names = fs::read_to_string(path).unwrap_or_default();
        let number = |name: &str| name.strip_prefix("node")?.parse().ok();
        names.lines().filter_map(number).collect()
    }

    /// From now on, gaps and resets of healthy nodes are only recorded.
    pub fn tolerate_outages(&mut self) {
        self.tolerates_outages = true;
    }

    /// From now on, lost writes are only printed. This is for corosync, and for faults beyond the
    /// guarantee.
    pub fn tolerate_losses(&mut self) {
        self.tolerates_losses = true;
    }

    /// Runs steps on corosync, whose outages and lost writes are only recorded.
    ///
    /// On an overloaded host, it may form no ring for longer than any wait lasts. That is a result,
    /// too: a step that fails in an outage of more than [`GAP_MAX`] only ends the measurement.
    pub fn measure(&mut self, steps: impl FnOnce(&mut Self)) {
        self.tolerate_outages();
        self.tolerate_losses();
        let Err(failure) = panic::catch_unwind(AssertUnwindSafe(|| steps(self))) else {
            return;
        };
        let gaps = self.members.values().map(WriteLog::present_gap);
        match gaps.max() {
            Some(gap) if gap > GAP_MAX => println!("a gap has not ended after {gap:.1?}"),
            _ => panic::resume_unwind(failure),
        }
    }

    /// Allows a node to stop writing and to be reset, until [`recover`](Self::recover).
    pub fn mark_faulty(&mut self, node: NodeNumber) {
        self.poll();
        let log = self.members.get_mut(&node).expect("it is a member");
        log.mark_faulty();
    }

    /// Marks a node as faulty, and switches it off.
    pub fn cut_power(&mut self, node: NodeNumber) {
        self.mark_faulty(node);
        self.switch_off(node);
    }

    /// Boots a member that is down. It stays marked as faulty until [`recover`](Self::recover).
    pub fn power_on(&mut self, node: NodeNumber) {
        self.down.remove(&node);
        self.machines.power_on(&[node]);
    }

    /// Marks the victims of a round as faulty, and returns when its last fault has ended.
    pub fn inject(&mut self, round: &Round) -> Vec<FaultSpan> {
        let nodes = *self.nodes().last().expect("there is a member");
        let target = FaultTarget {
            nodes,
            application: "pve-cluster",
            workload: Some("writer"),
            restores_power: true,
        };
        let mut injection = Injection::new(round, target);
        for victim in round.0.iter().flat_map(|fault| fault.victims(nodes)) {
            self.mark_faulty(victim);
        }
        while let Some(time) = injection.time_to_step() {
            self.observe(time);
            injection.step(&mut self.machines);
            self.down.retain(|&node| !self.machines.is_running(node));
        }
        injection.into_spans()
    }

    /// Ends the faults of the network, boots the members that are down, and waits until all
    /// members are healthy.
    pub fn recover(&mut self) {
        let nodes = self.nodes();
        let mut down = nodes.clone();
        down.retain(|node| self.down.remove(node));
        self.machines.power_on(&down);
        self.await_return(&nodes);
    }

    /// Adds a spare machine to the cluster with `pvecm add`.
    pub fn join(&mut self, node: NodeNumber) {
        let job = self.begin_join(node);
        self.finish_join(node, job);
    }

    /// Waits for the end of [`begin_join`](Self::begin_join), and until the new member is healthy.
    pub fn finish_join(&mut self, node: NodeNumber, job: Job) {
        // The real pvecm exits with status 0 even if the join has failed.
        println!("{}", self.finish(job));
        self.run(node, "systemctl status corosync");
        self.admit(&[node]);
    }

    /// Only starts `pvecm add`, which contacts the first healthy node.
    pub fn begin_join(&self, node: NodeNumber) -> Job {
        let member = self.healthy_nodes()[0];
        let add = format!("pvecm add {} --use_ssh", Network::address(member));
        self.spawn(node, &accepting_host_key(member, &add))
    }

    /// Starts the writers of nodes that have become members, and waits until they are healthy.
    pub fn admit(&mut self, nodes: &[NodeNumber]) {
        // Until all are there, another database may still replace a node's own.
        let all = [&self.healthy_nodes(), nodes].concat();
        self.await_group(&all);
        for &node in nodes {
            self.await_condition(node, "sh -eu /shared/bed/admit.sh");
            let log = WriteLog::open(node, &self.file_of(node, "writes"));
            self.members.insert(node, log);
        }
        self.await_return(&all);
    }

    /// Makes the last machine the arbiter, and waits for its vote.
    pub fn add_arbiter(&mut self) {
        let machine = *self.machines.numbers().last().expect("there is a spare");
        let address = Network::address(machine);
        self.run(machine, "dpkg --install /opt/arbiter.deb");
        let add =
            format!("corosyncctl arbiter add {address} | ssh {address} corosync-arbiter join");
        self.run(1, &accepting_host_key(machine, &add));
        self.await_device_vote();
    }

    /// Runs corosync-qnetd on the last machine, and waits for its vote.
    pub fn add_qdevice(&mut self) {
        let machine = *self.machines.numbers().last().expect("there is a spare");
        self.run(machine, START_QNETD);
        let setup = format!("pvecm qdevice setup {}", Network::address(machine));
        self.run(1, &accepting_host_key(machine, &setup));
        self.await_device_vote();
    }

    /// Changes the algorithm of corosync-qnetd, whose clients must all have the same.
    pub fn use_lms(&mut self) {
        let nodes = self.nodes();
        self.machines
            .run_on(&nodes, "systemctl stop corosync-qdevice");
        self.edit(1, "s/algorithm: ffsplit/algorithm: lms/; /^ *votes: 1/d");
        self.machines
            .run_on(&nodes, "systemctl start corosync-qdevice");
        self.await_device_vote();
    }

    /// Stops watching a node that is no longer a member.
    pub fn dismiss(&mut self, node: NodeNumber) {
        self.members.remove(&node);
    }

    /// [Saves an edit](Self::save_edit), and waits until all healthy nodes have applied it.
    pub fn edit(&mut self, node: NodeNumber, sed_script: &str) {
        self.save_edit(node, sed_script);
        self.await_configuration();
    }

    /// Edits `/etc/pve/corosync.conf` with a script for sed, as Proxmox' manual describes: in a
    /// copy, with a higher version.
    pub fn save_edit(&mut self, node: NodeNumber, sed_script: &str) {
        let edit = format!(
            r#"cd /etc/pve && version=$({CONFIG_VERSION}) &&
               sed -e '{sed_script}' -e "s/config_version:.*/config_version: $((version + 1))/" corosync.conf >corosync.conf.new &&
               mv corosync.conf.new corosync.conf"#
        );
        self.run(node, &edit);
    }

    /// Waits until `/etc/pve/corosync.conf` equals the copy of each healthy node, and its daemon
    /// runs with that version.
    pub fn await_configuration(&mut self) {
        // After a new write, a node has seen all earlier ones.
        self.await_writes(&self.healthy_nodes());
        let is_applied = format!(
            r#"diff /etc/pve/corosync.conf /etc/corosync/corosync.conf &&
               corosync-cmapctl -g totem.config_version | grep "= $({CONFIG_VERSION})$""#
        );
        for node in self.healthy_nodes() {
            self.await_condition(node, &is_applied);
        }
    }

    /// Waits until each healthy node writes again, and checks that it has every acknowledged write.
    pub fn await_health(&mut self) {
        self.poll();
        let logs = self.members.values();
        let writes = logs.flat_map(WriteLog::acknowledged);
        let acknowledged: Vec<String> = writes.map(|write| write.path.clone()).collect();
        self.await_writes(&self.healthy_nodes());
        for node in self.healthy_nodes() {
            let listing = self.run(node, LIST_WRITES);
            let present: BTreeSet<&str> = listing.lines().collect();
            let is_lost = |path: &&String| !present.contains(path.as_str());
            let lost: Vec<&String> = acknowledged.iter().filter(is_lost).collect();
            assert!(
                lost.is_empty() || self.tolerates_losses,
                "node{node} lacks acknowledged writes: {lost:?}"
            );
            if !lost.is_empty() {
                println!("node{node} lacks {} acknowledged writes", lost.len());
            }
        }
    }

    /// Runs a shell script on a machine. Returns its output and errors, trimmed.
    ///
    /// # Panics
    /// If the script fails.
    pub fn run(&mut self, node: NodeNumber, script: &str) -> String {
        let job = self.spawn(node, script);
        self.finish(job)
    }

    /// Starts a shell script on a machine, so that the test can do something else meanwhile.
    #[must_use]
    pub fn spawn(&self, node: NodeNumber, script: &str) -> Job {
        let output = self.file_of(node, &format!("output-{}", now_ns()));
        let mut command = self.machines.background(node, script);
        command.stdout(File::create(&output).expect("create a file"));
        Job {
            description: format!("`{script}` on node{node}"),
            child: command.spawn().expect("run nsenter, a part of util-linux"),
            output,
        }
    }

    /// Waits for the end of a script. Returns its output and errors, trimmed.
    ///
    /// # Panics
    /// If the script fails.
    pub fn finish(&mut self, mut job: Job) -> String {
        let has_succeeded = self.await_exit(&mut job);
        assert!(has_succeeded, "{} fails: {}", job.description, job.text());
        job.text()
    }

    /// Repeats a shell script on a machine until it succeeds. Returns its last output.
    pub fn await_condition(&mut self, node: NodeNumber, script: &str) -> String {
        let start = Instant::now();
        loop {
            let mut job = self.spawn(node, script);
            if self.await_exit(&mut job) {
                return job.text();
            }
            assert!(
                start.elapsed() < self.patience,
                "{} still fails: {}",
                job.description,
                job.text()
            );
            self.observe(SCRIPT_INTERVAL);
        }
    }

    /// Only checks the invariants for some time, such as the duration of a fault.
    pub fn observe(&mut self, duration: Duration) {
        self.poll_until(duration, |_| false);
    }

    /// Waits for a condition, which `what` describes.
    pub fn wait(&mut self, what: &str, condition: impl FnMut(&Self) -> bool) {
        let is_reached = self.poll_until(self.patience, condition);
        assert!(is_reached, "not reached in {:?}: {what}", self.patience);
    }

    /// Waits until the quorum device votes on each node, so that any of them could take over.
    pub fn await_device_vote(&mut self) {
        let votes = self.members.len() + 1;
        let has_votes = format!(
            "corosync-quorumtool -si | grep 'Total votes: *{votes}$' &&
             corosync-quorumtool -si | grep ' A,V,.*(local)'"
        );
        for node in self.nodes() {
            self.await_condition(node, &has_votes);
        }
    }

    fn start_guests(&mut self) {
        let guest_of = |node| 100 + u32::from(node);
        for node in self.nodes() {
            let guest = guest_of(node);
            let config = format!("/etc/pve/nodes/node{node}/qemu-server/{guest}.conf");
            self.run(
                node,
                &format!("echo 'memory: 16' >{config} && ha-manager add vm:{guest}"),
            );
        }
        for node in self.nodes() {
            self.run(node, "systemctl enable --now pve-ha-lrm");
        }
        for node in self.nodes() {
            self.wait("each node runs its guest", |it| {
                it.guest_starts(guest_of(node)) == [node]
            });
        }
    }

    /// Waits until these nodes work together, and marks them as healthy.
    fn await_return(&mut self, nodes: &[NodeNumber]) {
        self.await_group(nodes);
        self.await_writes(nodes);
        for node in nodes {
            let log = self.members.get_mut(node).expect("it is a member");
            log.mark_healthy();
        }
        self.await_health();
    }

    /// Waits until pmxcfs on each of these nodes sees all of them.
    fn await_group(&mut self, nodes: &[NodeNumber]) {
        let script = format!(
            r#"[ $(grep -o '"online": 1' /etc/pve/.members | wc -l) -ge {} ]"#,
            nodes.len()
        );
        for &node in nodes {
            self.await_condition(node, &script);
        }
    }

    /// Waits until each of these nodes has completed a write that it began after this call.
    fn await_writes(&mut self, nodes: &[NodeNumber]) {
        let now = now_ns();
        for node in nodes {
            self.wait(&format!("node{node} writes"), |it| {
                it.members[node].has_written_since(now) || it.is_down(*node)
            });
        }
    }

    /// Starts pmxcfs and the daemon on all machines.
    fn start_services(&mut self, setup: Setup) {
        let all = self.machines.numbers();
        let batch_size = match setup.flavour {
            Flavour::Ours => all.len(),
            Flavour::Debian => COROSYNC_BATCH,
        };
        for batch in all.chunks(batch_size) {
            let started: Vec<NodeNumber> = (1..=setup.nodes).filter(|&n| n < batch[0]).collect();
            self.await_group(&started);
            self.machines
                .run_on(batch, "systemctl start ssh pve-cluster");
        }
    }

    /// Returns whether the script has succeeded.
    fn await_exit(&mut self, job: &mut Job) -> bool {
        let has_ended =
            self.poll_until(self.patience, |_| !matches!(job.child.try_wait(), Ok(None)));
        assert!(has_ended, "{} hangs: {}", job.description, job.text());
        job.child.wait().is_ok_and(|status| status.success())
    }

    /// Returns whether the condition was met within the limit.
    fn poll_until(&mut self, limit: Duration, mut condition: impl FnMut(&Self) -> bool) -> bool {
        let start = Instant::now();
        while start.elapsed() < limit {
            self.poll();
            if condition(self) {
                return true;
            }
            thread::sleep(POLL_INTERVAL);
        }
        false
    }

    /// Acts as the watchdog of each node, and checks the invariants.
    fn poll(&mut self) {
        for node in self.nodes() {
            if !self.is_down(node)
                && (self.has_watchdog_expired(node) || !self.machines.is_running(node))
            {
                self.switch_off(node);
            }
        }
        for (node, log) in &mut self.members {
            log.read();
            assert!(
                log.vanished.is_empty() || self.tolerates_losses,
                "node{node} has lost acknowledged writes: {:?}",
                log.vanished
            );
            let is_down = self.down.contains(node);
            if log.is_healthy() && !self.tolerates_outages {
                assert!(!is_down, "the healthy node{node} was reset");
                let gap = log.longest_gap();
                assert!(
                    gap < GAP_MAX,
                    "the healthy node{node} could not write for {gap:.1?}"
                );
            }
            if is_down {
                log.mark_faulty();
            }
        }
        let twice = fs::read_to_string(self.machines.shared().join("twice")).unwrap_or_default();
        assert!(twice.is_empty(), "a guest runs twice: {twice}");
    }

    /// As with Linux' watchdog devices, each write restarts the timer, and a final `V` stops it.
    fn has_watchdog_expired(&self, node: NodeNumber) -> bool {
        let path = self.file_of(node, "watchdog");
        let Ok(fed) = fs::metadata(&path).and_then(|metadata| metadata.modified()) else {
            return false;
        };
        fed.elapsed().is_ok_and(|age| age > WATCHDOG_TIMEOUT)
            && fs::read(&path).is_ok_and(|bytes| !bytes.ends_with(b"V"))
    }

    fn switch_off(&mut self, node: NodeNumber) {
        self.machines.cut_power(node);
        self.down.insert(node);
        drop(fs::remove_file(self.file_of(node, "watchdog")));
    }

    /// A file in the directory that the machine has as `/var/lib/lab`.
    fn file_of(&self, node: NodeNumber, name: &str) -> PathBuf {
        self.machines.shared().join(format!("node{node}/{name}"))
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        let gaps = self.gaps();
        // Otherwise the test has just taken the figures itself.
        if gaps.values().any(|gap| !gap.is_zero()) {
            println!("longest gap of each node: {gaps:.1?}");
        }
    }
}

impl Job {
    fn text(&self) -> String {
        let bytes = fs::read(&self.output).expect("read a file");
        String::from_utf8_lossy(&bytes).trim().to_owned()
    }
}

/// Wraps a script that logs in to another machine, where an administrator would confirm the host
/// key. The key is forgotten afterwards, so that no later command can rely on it.
#[must_use]
pub fn accepting_host_key(machine: NodeNumber, script: &str) -> String {
    let address = Network::address(machine);
    format!(
        "ssh-keyscan -T 60 -t rsa {address} >/root/.ssh/known_hosts && {script} && : >/root/.ssh/known_hosts"
    )
}

/// What the installation of Debian's package does.
const START_QNETD: &str = "
    useradd --system coroqnetd && corosync-qnetd-certutil -i && chown -R coroqnetd /etc/corosync/qnetd &&
    systemctl start corosync-qnetd
";

/// Prints the paths that the writers have created. A pattern without a match prints itself.
const LIST_WRITES: &str = r"cd /etc/pve && printf '%s\n' writes/*/* priv/lock/series-*";

/// Prints the version of the cluster's file.
const CONFIG_VERSION: &str = "sed -n 's/.*config_version: *//p' /etc/pve/corosync.conf";

/// A guest needs up to three minutes to run again, because locks expire only after two.
const PATIENCE: Duration = Duration::from_secs(300);
/// How many machines start corosync at once. If 32 do on two CPU cores, it can lose the token
/// while their pmxcfs synchronise, and then form no ring for minutes.
const COROSYNC_BATCH: usize = 5;
const WATCHDOG_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const SCRIPT_INTERVAL: Duration = Duration::from_millis(500);
