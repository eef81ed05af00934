//! The cluster of one of the two daemons, with a watching client on each node. Both the steps of
//! runbooks and the faults of [`differential`](crate::differential) are carried out on it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    net::Ipv4Addr,
    path::Path,
    process::{Command, Output},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use super::{
    file::{File, Hosts, letter, second_address},
    rollout::Rings,
    script::{Action, Script, Step, Tool},
    site::Site,
    split::{self, ClientRecord, Overlap},
    status::Status,
    watcher::{Callback, Watcher},
};
use crate::{
    Cluster, Flavour, HANG, LinkNumber, Network, NodeNumber, Spec, eventually, now_ns,
    qdevice::{Qdevice, Qnetd},
    sandbox,
};

pub(crate) struct Testbed {
    watchers: BTreeMap<NodeNumber, Watcher>,
    /// From the watchers of daemons that have ended.
    records: Vec<ClientRecord>,
    devices: BTreeMap<NodeNumber, Qdevice>,
    qnetd: Option<Qnetd>,
    /// Their cables are pulled, because a machine without power sends no last packets.
    powered_off: Hosts,
    /// The hosts that have a second address on link 0.
    moved: Hosts,
    /// While the files of a rollout differ, corosync may form rings without end. It then neither
    /// reports that it is ready nor stops, and the rollout continues as it would under systemd.
    may_hang: bool,
    cluster: Cluster,
}

impl Testbed {
    /// Creates the hosts that the script needs. No daemon runs yet.
    pub(super) fn new(flavour: Flavour, script: &Script) -> Self {
        let last = script.files().flat_map(File::hosts).max();
        let last_link = script.files().flat_map(|file| &file.links).max();
        let cluster = Cluster::new(Spec {
            links: last_link.map_or(1, |link| link + 1),
            flavour,
            nodes: last.expect("a script begins with `setup`"),
            hosts: true,
            ..Spec::default()
        });
        let has_device = script.files().any(File::has_device);
        let this = Self {
            qnetd: has_device.then(|| Qnetd::start(&cluster)),
            moved: script.files().flat_map(|file| file.moved.clone()).collect(),
            ..Self::of(cluster)
        };
        for &host in &this.moved {
            this.add_address(host, 0, second_address(host));
        }
        this
    }

    /// Takes over a cluster in which no daemon runs yet.
    pub(crate) fn of(cluster: Cluster) -> Self {
        Self {
            watchers: BTreeMap::new(),
            records: Vec::new(),
            devices: BTreeMap::new(),
            qnetd: None,
            powered_off: Hosts::new(),
            moved: Hosts::new(),
            may_hang: false,
            cluster,
        }
    }

    /// Carries out a step that `site` has applied. Panics if a daemon does not start or stop.
    pub(super) fn play(&mut self, step: &Step, site: &Site) {
        let all: Hosts = (1..=self.cluster.spec().nodes).collect();
        match step {
            Step::Setup(file) => self.write(file, &file.hosts(), site.keys),
            Step::File(file, hosts) => self.write(file, hosts, site.keys),
            Step::Each(action, hosts) => {
                for &host in hosts {
                    self.act(*action, host, site);
                }
                if *action == Action::Start {
                    hosts
                        .iter()
                        .for_each(|&host| self.start_clients(host, site));
                }
            }
            Step::Cut(hosts) => {
                let [one, other] = [hosts.clone(), &all - hosts].map(Vec::from_iter);
                self.cluster.network().cut(&one, &other);
            }
            Step::Heal => {
                self.cluster.network().heal();
                for host in &all - &self.powered_off {
                    self.cluster.network().set_cable(host, true);
                }
            }
            Step::NoAddress(hosts, link) => {
                for &host in hosts {
                    self.ip(host, &format!("-4 address flush dev eth{link}"));
                }
            }
            Step::Address(hosts, link) => {
                for &host in hosts {
                    self.add_address(host, *link, Network::address_on(*link, host));
                    if *link == 0 && self.moved.contains(&host) {
                        self.add_address(host, 0, second_address(host));
                    }
                }
            }
            Step::LinkDown(link) => self.cluster.network().lose_on(*link, 100),
            Step::QnetdDown => self.qnetd = None,
            Step::QnetdUp => self.qnetd = Some(Qnetd::start(&self.cluster)),
            Step::Wait(time) => thread::sleep(*time),
            Step::Turn => self.may_hang = self.flavour() == Flavour::Debian,
            Step::Timed | Step::Quorate(_) | Step::Blocked(_) => {}
            Step::Run(..) => unreachable!("the trial calls `run`, because it needs the output"),
        }
    }

    /// Starts a daemon whose node id is its host's number, and its client. Waits for neither.
    pub(crate) fn start(&mut self, host: NodeNumber) {
        self.cluster.start_node(host);
        self.watchers
            .insert(host, Watcher::start(&self.cluster, host, host.into()));
    }

    /// Begins or ends a disruption.
    pub(crate) fn disrupt(&mut self, victim: NodeNumber, disruption: Disruption, is_on: bool) {
        let others: Vec<_> = (1..=self.cluster.spec().nodes)
            .filter(|&it| it != victim)
            .collect();
        match (disruption, is_on) {
            (Disruption::Outage, true) => self.cluster.network().lose_of(victim, 100),
            (Disruption::Loss, true) => self.cluster.network().lose_of(victim, 50),
            (Disruption::Deaf, true) => self.cluster.network().cut_one_way(&others, &[victim]),
            (Disruption::Mute, true) => self.cluster.network().cut_one_way(&[victim], &others),
            (Disruption::Pause, true) => self.cluster.node_mut(victim).pause(),
            (Disruption::Pause, false) => self.cluster.node_mut(victim).resume(),
            (Disruption::Reject, _) => self.cluster.network().set_rejecting(victim, is_on),
            (_, false) => self.cluster.network().heal(),
        }
    }

    /// A power loss whose time is measured. Returns when the host fell silent: a signal has an exact
    /// time, and a pulled cable or a packet filter has none.
    pub(crate) fn silence(&mut self, host: NodeNumber) -> u64 {
        let silent_ns = now_ns();
        self.disrupt(host, Disruption::Pause, true);
        self.disrupt(host, Disruption::Outage, true);
        self.kill(host);
        if self.cluster.spec().has_own_files() {
            self.cluster.host(host).kill_all();
        }
        silent_ns
    }

    /// Boots a host after [`silence`](Self::silence).
    pub(crate) fn reboot(&mut self, host: NodeNumber) {
        self.cluster.host(host).clear();
        self.disrupt(host, Disruption::Outage, false);
        self.start(host);
    }

    /// The clients of the daemons that run.
    pub(crate) fn watchers(&mut self) -> impl Iterator<Item = (NodeNumber, &mut Watcher)> {
        self.watchers.iter_mut().map(|(&host, it)| (host, it))
    }

    pub(crate) fn flavour(&self) -> Flavour {
        self.cluster.spec().flavour
    }

    /// Runs the tool that this daemon's package installs.
    pub(super) fn run(&self, host: NodeNumber, tool: Tool) -> Output {
        let line = tool.to_string();
        let (name, options) = line.split_once(' ').expect("each call has an option");
        let program = match self.flavour() {
            Flavour::Ours => sandbox::program(name),
            Flavour::Debian => Path::new("/usr/sbin").join(name),
        };
        let mut arguments = vec![HANG.as_secs().to_string(), program.display().to_string()];
        arguments.extend(options.split(' ').map(str::to_owned));
        self.cluster.run_on(host, "timeout", arguments)
    }

    /// What the tool shows on the first of the members. `None` if that is another membership.
    pub(super) fn status(&self, members: &Hosts) -> Option<Status> {
        let output = self.run(*members.first()?, Tool::Status);
        let status = Status::parse(&String::from_utf8_lossy(&output.stdout))?;
        (status.members.len() == members.len()).then_some(status)
    }

    /// Fails if a daemon has ended by itself.
    pub(super) fn check_alive(&mut self, site: &Site) -> Result<(), String> {
        for &host in &site.running {
            if !self.cluster.node_mut(host).runs() {
                return Err(format!("the daemon of {} has ended", letter(host)));
            }
        }
        Ok(())
    }

    /// If each partition is one ring, whose members agree about quorum: the time of the latest
    /// change. Otherwise, what is amiss.
    pub(super) fn settled_at(&mut self, site: &Site) -> Result<u64, String> {
        for host in site.active() {
            self.supervise_device(host, site);
            self.watcher(host).read();
        }
        let mut latest_ns = 0;
        for members in site.partitions() {
            let ids: BTreeSet<_> = members.iter().map(|&host| site.id(host)).collect();
            let mut verdicts = BTreeSet::new();
            for host in members {
                let last = self.view(host);
                let Some(view) = last.filter(|view| view.member_ids() == ids) else {
                    return Err(format!("{} should see {ids:?}: {last:?}", letter(host)));
                };
                verdicts.insert((view.ring, view.quorate));
                latest_ns = latest_ns.max(view.t_ns);
            }
            // corosync's members can disagree for good, for example about `wait_for_all`.
            if verdicts.len() > 1 && self.flavour() == Flavour::Ours {
                return Err(format!("nodes {ids:?} disagree: {verdicts:?}"));
            }
        }
        Ok(latest_ns)
    }

    /// The rings whose members all report them, and the time of the latest change of any view.
    pub(super) fn rings(&mut self, site: &Site) -> (Rings, u64) {
        let mut reporters = BTreeMap::<_, Vec<_>>::new();
        let mut latest_ns = 0;
        for host in site.active() {
            self.supervise_device(host, site);
            self.watcher(host).read();
            if let Some(view) = self.view(host) {
                let ring = reporters.entry((view.ring, view.member_ids()));
                ring.or_default().push((host, view.quorate == Some(true)));
                latest_ns = latest_ns.max(view.t_ns);
            }
        }
        reporters.retain(|(_, ids), reports| reports.len() == ids.len());
        let rings = reporters.values().map(|reports| {
            let members = reports.iter().map(|(host, _)| *host).collect();
            (members, reports.iter().any(|(_, is_quorate)| *is_quorate))
        });
        (rings.collect(), latest_ns)
    }

    /// Whether a daemon has a member that its file does not list.
    pub(super) fn has_removed_member(&self, site: &Site) -> bool {
        site.active().into_iter().any(|host| {
            let listed: BTreeSet<u32> = site.file(host).ids.values().copied().collect();
            self.view(host)
                .is_some_and(|view| !view.member_ids().is_subset(&listed))
        })
    }

    /// Each time so far at which clients had quorum on two sides.
    pub(super) fn overlaps(&mut self) -> Vec<Overlap> {
        let mut records = self.records.clone();
        records.extend(self.watchers.values_mut().map(Watcher::record));
        split::overlaps(&records)
    }

    /// Whether a client was told since then that there is no quorum.
    pub(super) fn has_lost_quorum(&self, host: NodeNumber, since_ns: u64) -> bool {
        let mut views = self.watchers[&host].views();
        views.any(|it| it.t_ns > since_ns && it.quorate == Some(false))
    }

    /// The number of rings that have quorum.
    pub(super) fn quorate_rings(&self, site: &Site) -> usize {
        let views = site.active().into_iter().filter_map(|host| self.view(host));
        let quorate = views.filter(|view| view.quorate == Some(true));
        BTreeSet::from_iter(quorate.map(|view| (view.ring, &view.members))).len()
    }

    fn view(&self, host: NodeNumber) -> Option<&Callback> {
        self.watchers[&host].views().next_back()
    }

    pub(crate) fn watcher(&mut self, host: NodeNumber) -> &mut Watcher {
        self.watchers.get_mut(&host).expect("the host runs")
    }

    /// Whether corosync-qnetd has ended without a step that says so.
    pub(super) fn has_qnetd_crashed(&mut self) -> bool {
        self.qnetd.as_mut().is_some_and(|it| !it.is_running())
    }

    /// Whether the last answer of corosync-qnetd, with `lms`, was that another partition has its vote.
    pub(super) fn has_qnetd_chosen_others(&self) -> bool {
        let log = fs::read_to_string(self.cluster.node(1).directory().join("qnetd.log"));
        let log = log.unwrap_or_default();
        let mut answers = log.rsplit("Algorithm result vote is").skip(1);
        let reasons = answers.next().unwrap_or_default();
        reasons.contains("another active partition exists")
    }

    pub(crate) fn logs(&self) -> String {
        let spec = self.cluster.spec();
        let mut logs = String::new();
        for host in 1..=spec.nodes {
            for name in ["daemon.log", "qdevice.log", "qnetd.log"] {
                if let Ok(log) = fs::read_to_string(self.cluster.node(host).directory().join(name))
                {
                    logs += &format!("-- {}, host {}, {name}\n{log}", spec.flavour, letter(host));
                }
            }
        }
        logs
    }

    fn add_address(&self, host: NodeNumber, link: LinkNumber, address: Ipv4Addr) {
        self.ip(host, &format!("address add {address}/24 dev eth{link}"));
    }

    fn ip(&self, host: NodeNumber, arguments: &str) {
        let namespace = self.cluster.network().node(host);
        namespace.enter(|| sandbox::run(Command::new("ip").args(arguments.split(' '))));
    }

    fn write(&self, file: &File, hosts: &Hosts, key_number: u8) {
        let mut key = [0; 256];
        fastrand::Rng::with_seed(key_number.into()).fill(&mut key);
        for &host in hosts {
            let node = self.cluster.node(host);
            node.edit_config(|_| file.text(node.directory()));
            node.set_key(&key);
        }
    }

    fn act(&mut self, action: Action, host: NodeNumber, site: &Site) {
        match action {
            Action::Start => {
                if self.powered_off.remove(&host) && !site.unplugged.contains(&host) {
                    self.cluster.network().set_cable(host, true);
                }
                self.cluster.start_node(host);
            }
            Action::Stop => {
                self.stop_device(host);
                self.finish_watcher(host);
                let node = self.cluster.node_mut(host);
                node.terminate();
                if self.may_hang && eventually(STOP_MAX, || (!node.runs()).then_some(())).is_none()
                {
                    node.daemon().signal(Signal::KILL);
                }
                node.wait_end();
            }
            Action::Kill => self.kill(host),
            Action::PowerOff => {
                self.watcher(host).note_pause();
                self.powered_off.insert(host);
                self.cluster.network().set_cable(host, false);
                self.kill(host);
                self.cluster.host(host).kill_all();
                self.cluster.host(host).clear();
            }
            Action::Pause => {
                self.watcher(host).note_pause();
                self.signal_all(host, Signal::STOP);
            }
            Action::Resume => {
                self.signal_all(host, Signal::CONT);
                self.watcher(host).note_resume();
            }
            Action::Snapshot => self.copy_directory(host, "state", "snapshot"),
            Action::Restore => self.copy_directory(host, "snapshot", "state"),
            Action::Reinstall => {
                let state = self.cluster.node(host).directory().join("state");
                fs::remove_dir_all(&state).expect("remove a state directory");
                fs::create_dir(&state).expect("make a state directory");
            }
            Action::Unplug => self.cluster.network().set_cable(host, false),
        }
    }

    fn start_clients(&mut self, host: NodeNumber, site: &Site) {
        if !self.may_hang {
            self.cluster.node_mut(host).wait_ready();
        }
        let watcher = Watcher::start(&self.cluster, host, site.id(host));
        self.watchers.insert(host, watcher);
        self.supervise_device(host, site);
    }

    /// corosync-qdevice runs while the file has a device. Its unit restarts it after a failure.
    fn supervise_device(&mut self, host: NodeNumber, site: &Site) {
        if !site.file(host).has_device() {
            self.stop_device(host);
        } else if !self.devices.get_mut(&host).is_some_and(Qdevice::is_running) {
            self.devices
                .insert(host, Qdevice::start(&self.cluster, host));
        }
    }

    fn stop_device(&mut self, host: NodeNumber) {
        if let Some(mut device) = self.devices.remove(&host)
            && device.is_running()
        {
            // It waits for an answer of corosync, which gives none while it cannot form a ring.
            if self.may_hang {
                device.stop_within(STOP_MAX);
            } else {
                device.stop();
            }
        }
    }

    pub(crate) fn kill(&mut self, host: NodeNumber) {
        // The others may take over before this thread runs again.
        self.watcher(host).note_pause();
        self.cluster.node_mut(host).kill();
        self.devices.remove(&host);
        self.finish_watcher(host);
    }

    fn finish_watcher(&mut self, host: NodeNumber) {
        self.records
            .extend(self.watchers.remove(&host).map(Watcher::finish));
    }

    fn copy_directory(&self, host: NodeNumber, from: &str, to: &str) {
        let [from, to] = [from, to].map(|name| self.cluster.node(host).directory().join(name));
        let _may_not_exist = fs::remove_dir_all(&to);
        sandbox::run(Command::new("cp").arg("-a").args([from, to]));
    }

    fn signal_all(&self, host: NodeNumber, signal: Signal) {
        for pid in self.cluster.host(host).processes() {
            let pid = Pid::from_raw(pid.cast_signed()).expect("no process has the id 0");
            let _may_have_ended = kill_process(pid, signal);
        }
    }
}

/// After this time, a corosync that may hang is killed.
const STOP_MAX: Duration = Duration::from_secs(5);

/// A way to disrupt a healthy node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Disruption {
    /// The network drops all its packets silently.
    Outage,
    /// Its daemon gets SIGSTOP.
    Pause,
    /// Its firewall rejects the cluster's packets in both directions.
    Reject,
    /// The network drops the packets to it.
    Deaf,
    /// The network drops the packets from it.
    Mute,
    /// The network drops half of its packets.
    Loss,
}

impl Disruption {
    /// Those that let nothing pass.
    pub const TOTAL: [Self; 3] = [Self::Outage, Self::Pause, Self::Reject];
    /// The others.
    pub const PARTIAL: [Self; 3] = [Self::Deaf, Self::Mute, Self::Loss];
}
