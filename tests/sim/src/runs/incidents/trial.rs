//! Plays a plan in the simulator, with the parts of the daemon that the simulator lacks: the system
//! clock, the history on the disk, the kernel's view of the network, and corosync-qdevice.

use std::{fmt::Write as _, time::Duration};

use api::{Event, EventKind, LocalLink, Members, NodeEvent, NodeState, PreviousRun, StopCause};
use diagnosis::{Diagnosis, Facts, Nodes};
use ipc::message::{Request, RingId, votequorum};
use protocol::{
    Instant,
    crypto::{ClusterKey, Protection},
};
use services::event::EventPosition;

use super::plan::{Fault, FaultKind, Plan, TICK};
use crate::{
    history::End,
    schedule::Trouble,
    workload::{Sizes, Workload},
    world::{Options, Seed, World},
};

/// A plan that is being played.
pub struct Trial {
    /// The cluster.
    pub world: World,
    pub(super) plan: Plan,
    pub(super) now: i64,
    pub(super) hosts: Vec<Host>,
}

/// What a machine has beside its daemon.
#[derive(Debug, Default)]
pub(super) struct Host {
    /// By how much its system clock is ahead.
    pub(super) clock_error: i64,
    pub(super) history: Vec<Event>,
    previous: Option<PreviousRun>,
    /// When its daemon has last shown on the disk that it runs, by its clock.
    last_seen_ms: Option<u64>,
    /// Steps of the clock that the daemon has not recorded yet.
    stepped: i64,
    network: Vec<LocalLink>,
    /// The truth at each tick.
    pub(super) samples: Vec<Sample>,
}

/// The true state of a node.
#[derive(Clone, Debug, Default)]
pub(super) struct Sample {
    /// `None`: its daemon does not run.
    pub(super) run: Option<u64>,
    pub(super) is_quorate: bool,
    pub(super) members: Nodes,
    /// Whether corosync-qdevice has registered, and its vote.
    pub(super) device: Option<bool>,
}

/// The Unix time at the start.
const EPOCH_MS: i64 = 1_800_000_000_000;

/// As in the daemon: how often it marks that it runs, and how many events it keeps in memory.
pub(super) const ALIVE_MS: i64 = api::ALIVE_INTERVAL.as_millis() as i64;
const RECENT_EVENTS: usize = 128;

/// After this time without a poll, corosync-qdevice counts as dead.
pub(super) const DEVICE_TIMEOUT_MS: i64 = 2_000;

fn duration(ms: i64) -> Duration {
    Duration::from_millis(ms.cast_unsigned())
}

impl Trial {
    /// Starts the cluster.
    pub fn new(seed: u64, plan: Plan) -> Self {
        let timeout = Some(duration(DEVICE_TIMEOUT_MS));
        let device = votes::DeviceOptions {
            votes: Some(1),
            timeout,
            sync_timeout: timeout,
            ..Default::default()
        };
        let every = Duration::from_millis(100)..Duration::from_millis(600);
        let needs_key = plan
            .faults
            .iter()
            .any(|fault| fault.kind == FaultKind::WrongKey);
        let options = Options {
            timing: plan.timing,
            protection: if needs_key {
                Protection::Aes256Gcm(ClusterKey(vec![42; 128].into()))
            } else {
                Protection::Cleartext
            },
            links: plan.links.into(),
            quorum: Some(votes::Options {
                device: plan.has_device.then_some(device),
                ..votes::Options::default()
            }),
            workload: plan.is_busy.then_some(Workload {
                every,
                sizes: Sizes::Small,
                safe: 100,
                leaves: 0,
                dies: 0,
            }),
            crash_notifiers: plan.has_notifiers,
            ..Options::default()
        };
        let repeat = format!(
            "FROM={seed} SEEDS=1 cargo test --profile gate --workspace --test simulator diagnosis::random"
        );
        let names: Vec<String> = (1..=plan.nodes).map(|node| format!("n{node}")).collect();
        let mut world = World::with_options(
            Seed {
                value: seed,
                repeat,
            },
            names.iter().map(String::as_str),
            options,
        );
        world.node_events = Some(Vec::new());
        let hosts = plan
            .clock_errors
            .iter()
            .map(|&clock_error| Host {
                clock_error,
                ..Host::default()
            })
            .collect();
        let mut trial = Self {
            world,
            plan,
            now: 0,
            hosts,
        };
        (0..trial.hosts.len()).for_each(|index| trial.start(index));
        trial
    }

    /// Plays until this time, or the next tick.
    pub fn run_until(&mut self, end: i64) {
        while self.now < end {
            self.change_faults();
            (0..self.hosts.len()).for_each(|index| self.run_host(index));
            self.now += TICK;
            self.world.run_until(Instant::ZERO + duration(self.now));
            for (index, at, position, event) in self
                .world
                .node_events
                .replace(Vec::new())
                .unwrap_or_default()
            {
                let at = i64::try_from(at.since(Instant::ZERO).as_millis()).expect("a short run");
                self.record(index, at, position, &event);
            }
        }
    }

    /// Plays until flap damping has ended, too.
    pub(super) fn run_until_whole(&mut self) {
        let (end, all) = (self.now + 300_000, self.hosts.len());
        let is_whole = |host: &Host| {
            host.samples
                .iter()
                .rev()
                .take(20)
                .all(|sample| sample.members.len() == all)
        };
        while self.now < end && !self.hosts.iter().all(is_whole) {
            self.run_until(self.now + 1_000);
        }
    }

    /// The members of the ring that a node has installed.
    pub(super) fn members(&self, index: usize) -> Nodes {
        let executive = self.world.nodes()[index].executive.as_ref();
        let ring = executive.and_then(|it| it.inspect().position(Instant::ZERO).ring);
        let members = ring
            .iter()
            .flat_map(|ring| self.world.history.rings.members(*ring));
        members.copied().collect()
    }

    /// The nodes on which the daemon answers.
    pub(super) fn running(&self) -> Vec<u32> {
        (1..=self.plan.nodes)
            .filter(|node| self.world.nodes()[*node as usize - 1].is_up())
            .collect()
    }

    /// What a query of all members yields on a node. They answer through the ring, so only if that
    /// works.
    pub fn collect(&self, node: u32) -> Facts {
        let local = self.state(node as usize - 1);
        let ids: Vec<u32> = local
            .ring
            .members
            .iter()
            .copied()
            .filter(|member| *member != node)
            .collect();
        let is_up = |id: &u32| self.world.nodes()[*id as usize - 1].is_up();
        let others: Vec<NodeState> = ids
            .iter()
            .copied()
            .filter(is_up)
            .map(|id| self.state(id as usize - 1))
            .collect();
        let reaches = |id: &u32| {
            local
                .ring
                .members
                .iter()
                .all(|other| self.world.reach(*id as usize - 1, *other as usize - 1))
        };
        let works = others.len() == ids.len()
            && ids.iter().all(reaches)
            && others
                .iter()
                .chain([&local])
                .all(|state| state.ring.is_operational && state.ring.id == local.ring.id);
        if works {
            Members {
                local,
                others,
                missing: Vec::new(),
            }
        } else {
            Members {
                local,
                others: Vec::new(),
                missing: ids,
            }
        }
        .into()
    }

    /// What the daemon knows from its memory, as for its metrics.
    pub(super) fn collect_locally(&self, node: u32) -> Facts {
        let mut local = self.state(node as usize - 1);
        local.events.retain(|event| event.run == local.run);
        local.events_omitted = local
            .events
            .drain(..local.events.len().saturating_sub(RECENT_EVENTS))
            .count()
            > 0;
        Members {
            local,
            ..Members::default()
        }
        .into()
    }

    /// A diagnosis with the truth beside it, for the reader of a failed test.
    pub(super) fn story(&self, node: u32, what: &str, diagnosis: &Diagnosis) -> String {
        let seed = self.world.seed.value;
        let Plan {
            name,
            nodes,
            links,
            has_notifiers,
            clock_errors,
            faults,
            ..
        } = &self.plan;
        let mut out = format!(
            "seed {seed} ({name}), node {node} at {} ms: {what}\n",
            self.now
        );
        let _ = writeln!(
            out,
            "  {nodes} nodes, {links} links, notifiers: {has_notifiers}, clocks: {clock_errors:?}"
        );
        for Fault {
            kind,
            nodes,
            paths,
            link,
            start,
            end,
        } in faults
        {
            let _ = writeln!(
                out,
                "  fault    {start}..{end} {kind:?} {nodes:?} {paths:?} {link:?}"
            );
        }
        let time = |ms: i64| ms - diagnosis.now_ms + self.now;
        for finding in &diagnosis.findings {
            let _ = writeln!(out, "  {:8} {}", finding.severity, finding.problem);
        }
        for incident in &diagnosis.incidents {
            let _ = writeln!(
                out,
                "  incident {}..{:?} {}",
                time(incident.start_ms),
                incident.end_ms.map(time),
                incident.problem
            );
            for effect in &incident.effects {
                let _ = writeln!(
                    out,
                    "             {} {}",
                    time(effect.start_ms),
                    effect.text
                );
            }
        }
        for event in diagnosis
            .events
            .iter()
            .filter(|_| std::env::var_os("EVENTS").is_some())
        {
            let _ = writeln!(
                out,
                "  {:6} {}: {}",
                time(event.time_ms.cast_signed()),
                event.node,
                event.text
            );
        }
        out
    }

    fn local_time(&self, index: usize) -> Instant {
        let node = &self.world.nodes()[index];
        node.clock.local(self.world.now()).max(node.latest)
    }

    fn clock(&self, index: usize, at: i64) -> u64 {
        (EPOCH_MS + at + self.hosts[index].clock_error).cast_unsigned()
    }

    fn state(&self, index: usize) -> NodeState {
        let executive = self.world.nodes()[index]
            .executive
            .as_ref()
            .expect("it runs");
        let mut state = executive.inspect().state(self.local_time(index));
        state.events.clone_from(&self.hosts[index].history);
        state.host.network.clone_from(&self.hosts[index].network);
        (state.host.time_ms, state.host.is_real_time) = (self.clock(index, self.now), Some(true));
        state.host.config.key = Some("key".to_owned());
        state
    }

    fn record(&mut self, index: usize, at: i64, position: EventPosition, event: &NodeEvent) {
        let row = position.row(event, self.clock(index, at));
        self.hosts[index].history.push(row);
    }

    /// Records an event of the daemon itself.
    fn record_now(&mut self, index: usize, event: &NodeEvent) {
        let executive = self.world.nodes()[index]
            .executive
            .as_ref()
            .expect("it runs");
        self.record(
            index,
            self.now,
            executive.inspect().position(self.local_time(index)),
            event,
        );
    }

    fn start(&mut self, index: usize) {
        self.world.set_powered(index, true);
        self.world.start(index);
        let host = &mut self.hosts[index];
        let (previous, last_seen_ms) = (
            host.previous.take().unwrap_or(PreviousRun::None),
            host.last_seen_ms,
        );
        (host.stepped, host.network) = (0, Vec::new());
        self.record_now(
            index,
            &NodeEvent::Started {
                version: "1.0".to_owned(),
                previous,
                last_seen_ms,
            },
        );
        self.hosts[index].last_seen_ms = Some(self.clock(index, self.now));
    }

    fn end(&mut self, index: usize, previous: PreviousRun) {
        self.hosts[index].previous = Some(previous);
        self.world
            .set_powered(index, previous != PreviousRun::MachineRestarted);
        if previous == PreviousRun::Stopped {
            self.world.leave_node(index);
        } else {
            self.world.stop(index, End::Crashed);
        }
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &Fault> + Clone {
        self.plan
            .faults
            .iter()
            .filter(|fault| (fault.start..fault.end).contains(&self.now))
    }

    fn change_faults(&mut self) {
        let now = self.now;
        for fault in self
            .plan
            .faults
            .clone()
            .iter()
            .filter(|fault| (fault.start..=fault.end).contains(&now))
        {
            for index in fault.nodes.iter().map(|node| *node as usize - 1) {
                let (begins, lasts) = (fault.start == now, duration(fault.end - fault.start));
                match fault.kind {
                    FaultKind::Crash if begins => self.end(index, PreviousRun::Crashed),
                    FaultKind::Stop if begins => self.end(index, PreviousRun::Stopped),
                    FaultKind::PowerLoss if begins => {
                        self.end(index, PreviousRun::MachineRestarted);
                    }
                    FaultKind::Pause if begins => self.world.pause_node(index, lasts),
                    FaultKind::Freeze if begins => self.world.stall_node(index, lasts),
                    FaultKind::Slow if now % 200 == 100 => {
                        self.world.pause_node(index, duration(3 * TICK));
                    }
                    FaultKind::WrongKey if begins || fault.end == now => {
                        self.world
                            .set_key(&format!("n{}", index + 1), begins.into());
                        self.end(index, PreviousRun::Stopped);
                    }
                    FaultKind::ClientDropped if begins && self.world.nodes()[index].is_up() => {
                        self.record_now(
                            index,
                            &NodeEvent::ClientCutOff {
                                program: String::new(),
                                pid: 7,
                                uid: 0,
                                rule: "it does not read".to_owned(),
                            },
                        );
                    }
                    FaultKind::ClockStep(by) => {
                        self.hosts[index].clock_error += by;
                        self.hosts[index].stepped += by;
                    }
                    _ => {}
                }
            }
            if !fault.paths.is_empty() && [fault.start, fault.end].contains(&now) {
                self.set_network();
            }
        }
    }

    fn set_network(&mut self) {
        self.world.heal();
        let faults: Vec<Fault> = self.active().cloned().collect();
        for (fault, link) in faults
            .iter()
            .flat_map(|fault| (0..self.plan.links).map(move |link| (fault, link)))
        {
            for &(from, to) in fault.paths.iter().filter(|path| fault.is_on(**path, link)) {
                let (network, from, to) = (
                    self.world.link(link.into()),
                    from as usize - 1,
                    to as usize - 1,
                );
                let trouble = match fault.kind {
                    FaultKind::Loss(loss) => Trouble {
                        loss,
                        ..Trouble::default()
                    },
                    FaultKind::Mtu(mtu) => Trouble {
                        size_max: Some(mtu - 28),
                        ..Trouble::default()
                    },
                    _ => {
                        network.cut(from, to);
                        continue;
                    }
                };
                network.set_path(from, to, network.quality(from, to).troubled(trouble));
            }
        }
    }

    /// One tick of a machine.
    fn run_host(&mut self, index: usize) {
        let id = u32::try_from(index + 1).expect("few nodes");
        let is_halted = self
            .active()
            .any(|fault| fault.halts() && fault.nodes.contains(&id));
        if self.world.nodes()[index].executive.is_none() {
            let host = &mut self.hosts[index];
            let last = host.history.last().cloned().expect("it has started");
            if host.previous == Some(PreviousRun::Stopped) && last.kind() != EventKind::Stopped {
                let at = self.world.nodes()[index].latest;
                let position = EventPosition {
                    node: id,
                    run: last.run,
                    at,
                    ..EventPosition::default()
                };
                let ended = self.world.nodes()[index]
                    .stopped_at
                    .expect("it has ended")
                    .since(Instant::ZERO)
                    .as_millis();
                self.record(
                    index,
                    i64::try_from(ended).expect("a short run"),
                    position,
                    &NodeEvent::Stopped {
                        cause: StopCause::Asked,
                        status: 0,
                    },
                );
            }
            if !is_halted {
                self.start(index);
            }
        }
        let mut sample = Sample::default();
        if let Some(executive) = &self.world.nodes()[index].executive {
            let EventPosition { run, ring, .. } = executive.inspect().position(Instant::ZERO);
            let last = self.hosts[index]
                .samples
                .last()
                .filter(|last| last.run == Some(run));
            let members = self.members(index);
            let is_quorate = self.world.quorate_in(index).is_some();
            sample = Sample {
                run: Some(run),
                is_quorate,
                members,
                device: last.and_then(|last| last.device),
            };
            if self.world.nodes()[index].is_up() {
                self.run_daemon(index, id);
                if let Some(ring) = ring.filter(|_| self.plan.has_device && self.now % 200 == 50) {
                    self.run_device(
                        index,
                        id,
                        RingId {
                            nodeid: ring.rep.get(),
                            seq: ring.seq.0,
                        },
                        &mut sample,
                    );
                }
            }
        }
        self.hosts[index].samples.push(sample);
    }

    fn run_daemon(&mut self, index: usize, id: u32) {
        let by_ms = std::mem::take(&mut self.hosts[index].stepped);
        if by_ms != 0 {
            self.record_now(index, &NodeEvent::ClockSet { by_ms });
        }
        if by_ms != 0 || self.now % ALIVE_MS == 0 {
            self.hosts[index].last_seen_ms = Some(self.clock(index, self.now));
        }
        let own = |link| {
            let mut faults = self.active().filter(|fault| {
                fault.nodes.contains(&id) && fault.link.is_none_or(|own| own == link)
            });
            let fault = faults.find_map(|fault| {
                if let FaultKind::Local(fault) = &fault.kind {
                    Some(fault.clone())
                } else {
                    None
                }
            });
            LocalLink {
                detour: None,
                link,
                address: [10, 0, link, 1].into(),
                interface: None,
                fault,
            }
        };
        let network: Vec<LocalLink> = (0..self.plan.links).map(own).collect();
        let before = std::mem::replace(&mut self.hosts[index].network, network.clone());
        for own in network {
            if own.fault
                != before
                    .get(usize::from(own.link))
                    .and_then(|before| before.fault.clone())
            {
                self.record_now(index, &NodeEvent::Network(own));
            }
        }
    }

    /// corosync-qdevice, with a server that votes for the ring of node 1.
    fn run_device(&mut self, index: usize, id: u32, ring: RingId, sample: &mut Sample) {
        let has = |kind: FaultKind| {
            self.active()
                .any(|fault| fault.kind == kind && fault.nodes.contains(&id))
        };
        let name = votequorum::DeviceName::new(b"device");
        let state = self.world.nodes()[index]
            .executive
            .as_ref()
            .expect("it runs")
            .inspect()
            .state(self.local_time(index));
        let is_registered = state
            .quorum
            .and_then(|quorum| quorum.device?.name)
            .is_some();
        let request = match (has(FaultKind::DeviceStopped), is_registered) {
            (true, _) => {
                sample.device = None;
                votequorum::Request::QdeviceUnregister { name }
            }
            _ if has(FaultKind::DeviceHung) => return,
            (false, false) => votequorum::Request::QdeviceRegister { name },
            (false, true) => {
                let cast_vote = !has(FaultKind::DeviceServerOff) && sample.members.contains(&1);
                sample.device = Some(cast_vote);
                votequorum::Request::QdevicePoll {
                    name,
                    cast_vote,
                    ring,
                }
            }
        };
        self.world
            .operate(&format!("n{id}"), Request::Votequorum(request));
    }
}
