//! Machines with files: their daemons start from them and carry out the effects of a reload on
//! them. Faults can be aimed at the stages of a change.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::Command;
use protocol::{Instant, crypto::Fingerprint};
use services::{
    executive::{CommandId, Done, Effect, Executive, FileRequest, KeyProposal, NodeInput},
    store::{self, FileStore, Job, LoadedConfig},
};
use votes::{DiskId, StoredVotes};

use super::{Event, World};
use crate::{
    files::{self, Files, Loaded, Site},
    history::End,
    node::ClientInput,
    schedule::Action,
};

/// The files of all machines, and what has happened to them. It is empty in a cluster without
/// files.
#[derive(Debug, Default)]
pub struct Machines {
    /// The machines, in the order of the nodes.
    pub all: Vec<Machine>,
    /// The outcomes of [commands](World::command).
    pub outcomes: BTreeMap<CommandId, Result<(), api::Error>>,
    /// For each command that has drawn a key: the key in use at that time, and the new one.
    pub drawn: BTreeMap<CommandId, (Fingerprint, Fingerprint)>,
    /// The serials of all files that a daemon has used or written to its configuration file.
    pub files_used: BTreeSet<u8>,
    /// All keys that a daemon has used.
    pub keys_used: Vec<Fingerprint>,
    /// All keys that a daemon has stored.
    pub keys_stored: Vec<Fingerprint>,
    /// The last time at which a fault began or ended.
    pub last_fault: Instant,
    /// The stages at which cuts have struck.
    pub struck: Vec<Stage>,
    /// Cuts that wait for their stage, each with the time at which it expires.
    cuts: Vec<(Cut, Instant)>,
    jobs: u64,
    commands: u64,
}

/// One machine.
#[derive(Debug)]
pub struct Machine {
    /// Its files.
    pub files: Files,
    /// `None` while its daemon does not run.
    pub daemon: Option<FileStore<Loaded>>,
    /// The jobs that its daemon has begun, by their numbers.
    jobs: BTreeMap<u64, Job>,
    site: Site,
    /// The administrator keeps it switched off.
    pub is_fenced: bool,
}

/// A stage of a change, on one node.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Stage {
    /// The node has a client's request.
    Request,
    /// It begins its check.
    Check,
    /// It has stored the proposal, and sends its verdict.
    Verdict,
    /// It applies the change, or learns that it is removed.
    Apply,
    /// It has written the change to its files.
    Install,
    /// It begins to store votes.
    Store,
    /// It has fetched the newer file of another node.
    Fetch,
}

/// A fault that strikes when a node reaches a stage.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Cut {
    /// The stage.
    pub stage: Stage,
    /// How often nodes pass the stage before.
    pub skips: u8,
    /// The time from the stage to the fault.
    pub after: Duration,
    /// What happens, to the node that has reached the stage.
    pub fault: Fault,
    /// For how long.
    pub lasts: Duration,
}

/// A fault of a machine, or of the cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fault {
    /// The machine reaches no other.
    Isolation,
    /// The machines whose bits are set do not reach the others.
    Partition(u8),
    /// Its daemon is killed.
    Crash,
    /// It loses power.
    PowerCut,
    /// All machines lose power.
    Blackout,
    /// Its daemon is stopped in an orderly way.
    Stop,
    /// It cannot write configuration files and keys.
    FullEtc,
    /// It cannot write to its state directory.
    FullVar,
}

impl World {
    /// Gives each node a machine with these files.
    pub fn set_files(&mut self, files: impl IntoIterator<Item = Files>) {
        let machine = |(index, files)| Machine {
            files,
            daemon: None,
            jobs: BTreeMap::new(),
            site: self.site(index),
            is_fenced: false,
        };
        self.machines.all = files.into_iter().enumerate().map(machine).collect();
    }

    /// What the settings of a machine depend on besides its files.
    pub fn site(&self, machine: usize) -> Site {
        Site {
            options: self.options.clone(),
            identities: self
                .nodes
                .iter()
                .map(|node| node.identity.clone())
                .collect(),
            machine,
        }
    }

    /// Starts a machine's daemon, unless it runs, is fenced, or cannot use its files.
    pub fn boot(&mut self, index: usize) {
        let machine = &mut self.machines.all[index];
        if machine.daemon.is_some() || machine.is_fenced {
            return;
        }
        machine.daemon = machine.files.start(&machine.site);
        let Some(store) = &mut machine.daemon else {
            return;
        };
        let settings = store.running().settings().clone();
        let recovered: Vec<Done> = std::iter::from_fn(|| store.poll_done()).collect();
        self.set_powered(index, true);
        self.start_with(index, |boot, now| {
            let mut executive = Executive::new(settings, boot, now);
            for done in recovered {
                executive.handle(now, NodeInput::Done(done));
            }
            executive
        });
        self.note_use(index);
    }

    /// Switches a machine off.
    pub fn power_off(&mut self, index: usize) {
        self.machines.last_fault = self.now;
        self.set_powered(index, false);
        self.stop(index, End::Crashed);
        if let Some(machine) = self.machines.all.get_mut(index) {
            machine.files.directory.lose_power(self.rng.next());
        }
    }

    /// Replaces a machine by a new one that is switched off. Only the ring sequence stays: a node
    /// that starts without one and reaches nobody repeats a ring id, which the invariants would
    /// report.
    pub fn wipe(&mut self, index: usize) {
        self.power_off(index);
        self.nodes[index].disk.lose_votes();
        self.nodes[index].disk_free = self.now;
        self.machines.all[index].is_fenced = false;
        self.machines.all[index].files = Files::new(None, files::draw_key(&mut self.rng));
    }

    /// Sets a blank machine up with these files as `corosync join` does, and starts it.
    pub fn join(&mut self, index: usize, files: Files) {
        let store = files
            .start(&self.machines.all[index].site)
            .expect("the file lists the new node");
        let record = StoredVotes::blank(
            store.running().settings().cluster_id(),
            DiskId(self.rng.next()),
        );
        self.nodes[index].disk.set_votes(record);
        self.machines.all[index].files = files;
        self.boot(index);
    }

    /// Root sends a command to a running node. Its outcome appears in [`Machines::outcomes`].
    pub fn command(&mut self, index: usize, command: Command) -> CommandId {
        self.machines.commands += 1;
        let id = CommandId(self.machines.commands);
        // It does not wait behind the requests of a busy client.
        let inputs = &mut self.nodes[index].inputs;
        let earlier = inputs
            .iter()
            .take_while(|input| matches!(input, ClientInput::Command(..)))
            .count();
        inputs.insert(earlier, ClientInput::Command(id, command));
        self.wants_turn(index);
        self.pass(index, Stage::Request);
        id
    }

    /// Lets a fault strike at a stage, if a node reaches that soon.
    pub fn aim(&mut self, cut: Cut) {
        self.machines.cuts.push((cut, self.now + CUT_WAITS));
    }

    /// Takes back the cuts that have not struck.
    pub fn cancel_cuts(&mut self) {
        self.machines.cuts.clear();
    }

    /// Lets a fault strike a machine after some time.
    pub fn inflict(&mut self, after: Duration, node: usize, fault: Fault, lasts: Duration) {
        self.schedule(self.now + after, Event::Fault { node, fault, lasts });
    }

    /// Holds back all faults that are due until `end`, and their ends.
    pub fn hold_faults(&mut self, end: Instant) {
        self.faults_held = end;
    }

    pub(super) fn begin_fault(&mut self, node: usize, fault: Fault, lasts: Duration) {
        if self.now < self.faults_held {
            return self.schedule(self.faults_held, Event::Fault { node, fault, lasts });
        }
        if self.faults_over {
            return;
        }
        self.log(node, || format!("!!! {fault:?} for {lasts:?}"));
        self.machines.last_fault = self.now;
        match fault {
            Fault::Isolation => self.apply(Action::Isolate { node }),
            Fault::Partition(sides) => self.apply(Action::Divide {
                sides: sides.into(),
            }),
            Fault::Crash => self.stop(node, End::Crashed),
            Fault::PowerCut => self.power_off(node),
            Fault::Blackout => (0..self.nodes.len()).for_each(|node| self.power_off(node)),
            Fault::Stop => self.leave_node(node),
            Fault::FullEtc => self.machines.all[node].files.is_full = true,
            Fault::FullVar => self.nodes[node].disk_free = Instant::NEVER,
        }
        self.schedule(self.now + lasts, Event::FaultEnds { node, fault });
    }

    pub(super) fn end_fault(&mut self, node: usize, fault: Fault) {
        if self.now < self.faults_held || self.nodes[node].leaving {
            let at = self.faults_held.max(self.now + Duration::from_millis(100));
            return self.schedule(at, Event::FaultEnds { node, fault });
        }
        if self.faults_over {
            return;
        }
        self.log(node, || format!("!!! {fault:?} ends"));
        self.machines.last_fault = self.now;
        match fault {
            Fault::Isolation | Fault::Partition(_) => self.heal(),
            Fault::Crash | Fault::PowerCut | Fault::Stop => self.boot(node),
            Fault::Blackout => (0..self.nodes.len()).for_each(|node| self.boot(node)),
            Fault::FullEtc => self.machines.all[node].files.is_full = false,
            Fault::FullVar => self.fix_disks(),
        }
    }

    /// A node has reached a stage.
    pub(super) fn pass(&mut self, node: usize, stage: Stage) {
        for (mut cut, until) in std::mem::take(&mut self.machines.cuts) {
            if cut.stage == stage && cut.skips == 0 && self.now < until {
                self.machines.struck.push(stage);
                self.inflict(cut.after, node, cut.fault, cut.lasts);
            } else if self.now < until {
                cut.skips -= u8::from(cut.stage == stage);
                self.machines.cuts.push((cut, until));
            }
        }
    }

    /// A daemon has ended. One that has left in an orderly way completes its writes.
    pub(super) fn end_daemon(&mut self, index: usize, end: End) {
        let Some(machine) = self.machines.all.get_mut(index) else {
            return;
        };
        let mut jobs = std::mem::take(&mut machine.jobs).into_values();
        let (Some(mut store), End::Left) = (machine.daemon.take(), end) else {
            return;
        };
        store.shut_down();
        while store.has_vital_writes() {
            let mut job = jobs
                .next()
                .or_else(|| store.poll_job())
                .expect("a write is due");
            let done = loop {
                if let Some(done) = machine.files.step(&machine.site, &mut job) {
                    break done;
                }
            };
            store.handle_job(self.now, done);
        }
    }

    /// Carries out an effect that concerns files. Returns any other.
    pub(super) fn on_files(&mut self, index: usize, effect: Effect) -> Option<Effect> {
        let Some(Machine {
            daemon: Some(store),
            ..
        }) = self.machines.all.get_mut(index)
        else {
            return Some(effect);
        };
        match effect {
            Effect::File(request) => {
                let stage = match request {
                    FileRequest::Check(..) => Some(Stage::Check),
                    FileRequest::TakeFile(..) => Some(Stage::Fetch),
                    FileRequest::DropCheck(_) | FileRequest::RecordAgreement(_) => None,
                    _ => Some(Stage::Apply),
                };
                store.handle_request(request);
                self.begin_jobs(index);
                stage.into_iter().for_each(|stage| self.pass(index, stage));
            }
            Effect::DrawKey { command, force } => {
                let links = &store.running().settings().links;
                let random = files::draw_key(&mut self.rng);
                let wrapped = store::propose_key(links, random, &Default::default())
                    .expect("the cluster has a key");
                let new = Fingerprint::of_wrapped(&wrapped).expect("it is a key");
                self.machines
                    .drawn
                    .insert(command, (links.cluster_key(), new));
                let drawn = Done::KeyDrawn(command, Some(KeyProposal { wrapped, force }));
                self.nodes[index].done.push_back(drawn);
            }
            Effect::StoreVotes { .. } => {
                self.pass(index, Stage::Store);
                return Some(effect);
            }
            effect => return Some(effect),
        }
        None
    }

    /// The next result of a daemon's store for its node.
    pub(super) fn poll_files(&mut self, index: usize) -> Option<Done> {
        let done = self
            .machines
            .all
            .get_mut(index)?
            .daemon
            .as_mut()?
            .poll_done()?;
        match &done {
            Done::Checked(..) => self.pass(index, Stage::Verdict),
            Done::Installed(_) | Done::FileTaken(_) => self.pass(index, Stage::Install),
            _ => {}
        }
        Some(done)
    }

    /// The steps of a job are spread over its time, so that faults fall between them.
    fn begin_jobs(&mut self, node: usize) {
        let life = self.nodes[node].life;
        while let Some(job) = self.file_store(node).poll_job() {
            let steps = match &job {
                Job::Write(write) => write.steps.len() as u32 + 1,
                Job::Load { .. } | Job::Parse { .. } => 1,
            };
            self.machines.jobs += 1;
            let number = self.machines.jobs;
            self.machines.all[node].jobs.insert(number, job);
            let lasts = self.rng.duration(self.options.disk.clone());
            for step in 1..=steps {
                self.schedule(
                    self.now + lasts * step / steps,
                    Event::JobStep { node, life, number },
                );
            }
        }
        if let Some(at) = self.file_store(node).poll_timeout() {
            self.schedule(at.max(self.now), Event::RetryWrite { node, life });
        }
        self.note_use(node);
        self.wants_turn(node);
    }

    /// Takes the next step of a job, unless an earlier one has failed.
    pub(super) fn step_job(&mut self, index: usize, number: u64) {
        let machine = &mut self.machines.all[index];
        let Some(job) = machine.jobs.get_mut(&number) else {
            return;
        };
        let done = machine.files.step(&machine.site, job);
        let stored = Fingerprint::of_wrapped(&machine.files.stored_key());
        self.machines.keys_stored.extend(stored);
        self.machines
            .files_used
            .extend(machine.files.config().map(|file| file.serial));
        if let Some(done) = done {
            machine.jobs.remove(&number);
            let now = self.now;
            self.file_store(index).handle_job(now, done);
            self.begin_jobs(index);
        }
    }

    pub(super) fn retry_write(&mut self, index: usize) {
        let now = self.now;
        let store = self.file_store(index);
        if store.poll_timeout().is_some_and(|at| at <= now) {
            store.handle_timeout(now);
            self.begin_jobs(index);
        }
    }

    fn file_store(&mut self, index: usize) -> &mut FileStore<Loaded> {
        self.machines.all[index]
            .daemon
            .as_mut()
            .expect("the daemon runs")
    }

    fn note_use(&mut self, index: usize) {
        let Machine {
            files,
            daemon: Some(daemon),
            ..
        } = &self.machines.all[index]
        else {
            return;
        };
        let (running, key) = (
            daemon.running().file,
            files::fingerprint(&daemon.running().key),
        );
        let on_disk = files.config();
        self.log(index, || {
            format!(
                "uses {running} and key {key}; file {:?}",
                on_disk.map(|file| file.serial)
            )
        });
        self.machines
            .files_used
            .extend(on_disk.iter().chain([&running]).map(|file| file.serial));
        if !self.machines.keys_used.contains(&key) {
            self.machines.keys_used.push(key);
        }
    }
}

/// How long a cut waits for its stage.
const CUT_WAITS: Duration = Duration::from_secs(5);
