//! Machines with files: their daemons start from them and carry out the effects of a reload on them. Faults can be aimed
//! at the stages of a change.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use api::Command;
use protocol::{Instant, crypto::Fingerprint};
use services::executive::{
    Checked, CommandId, Done, Effect, Executive, ExecutiveSettings, KeyProposal,
};
use votes::{DiskId, StoredVotes};

use super::{Event, World};
use crate::{
    files::{self, Files, Job, Loaded, Reloader, Source},
    history::End,
    node::{ClientInput, Identity},
    schedule::Action,
};

/// The files of all machines, and what has happened to them. It is empty in a cluster without files.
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
    identities: Vec<Identity>,
    commands: u64,
}

/// One machine.
#[derive(Debug)]
pub struct Machine {
    /// Its files.
    pub files: Files,
    /// `None` while its daemon does not run.
    pub daemon: Option<Reloader>,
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
        let machine = |files| Machine {
            files,
            daemon: None,
            is_fenced: false,
        };
        self.machines.all = files.into_iter().map(machine).collect();
        self.machines.identities = self
            .nodes
            .iter()
            .map(|node| node.identity.clone())
            .collect();
    }

    /// Starts a machine's daemon, unless it runs, is fenced, or cannot use its files.
    pub fn boot(&mut self, index: usize) {
        let machine = &mut self.machines.all[index];
        let may_start = machine.daemon.is_none() && !machine.is_fenced;
        let Some(running) = machine.files.load(index).filter(|_| may_start) else {
            return;
        };
        let daemon = Reloader::new(index, running.clone(), &machine.files);
        let file = daemon.file.clone();
        let proposed = daemon.proposed.clone().map(|key| Loaded {
            key,
            ..running.clone()
        });
        machine.daemon = Some(daemon);
        self.set_powered(index, true);
        let settings = self.settings_of(index, &running);
        let proposed = proposed.map(|proposed| self.settings_of(index, &proposed));
        self.start_with(index, |boot, now| {
            let mut executive = Executive::new(settings, boot, now);
            executive.keep_file(now, file);
            proposed.inspect(|settings| executive.propose_key(now, settings));
            executive
        });
        self.note_use(index);
    }

    /// Switches a machine off.
    pub fn power_off(&mut self, index: usize) {
        self.machines.last_fault = self.now;
        self.set_powered(index, false);
        self.stop(index, End::Crashed);
    }

    /// Replaces a machine by a new one that is switched off. Only the ring sequence stays: a node that starts without one
    /// and reaches nobody repeats a ring id, which the invariants would report.
    pub fn wipe(&mut self, index: usize) {
        self.power_off(index);
        self.nodes[index].disk.lose_votes();
        self.nodes[index].disk_free = self.now;
        self.machines.all[index].is_fenced = false;
        self.machines.all[index].files = Files::new(None, files::draw_key(&mut self.rng, None));
    }

    /// Sets a blank machine up with these files as `corosync join` does, and starts it.
    pub fn join(&mut self, index: usize, files: Files) {
        let loaded = files.load(index).expect("the file lists the new node");
        let record = StoredVotes::joining(
            self.settings_of(index, &loaded).cluster_id(),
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
        let Some(mut daemon) = machine.daemon.take().filter(|_| end == End::Left) else {
            return;
        };
        daemon.install(&mut machine.files);
        if daemon.is_retired && !machine.files.is_full {
            machine.files.config = None;
        }
    }

    /// Carries out an effect that concerns files, as `daemon/src/driver/executor.rs` does. Returns any other.
    pub(super) fn on_files(
        &mut self,
        index: usize,
        executive: &mut Executive,
        effect: Effect,
    ) -> Option<Effect> {
        let Some(daemon) = self
            .machines
            .all
            .get_mut(index)
            .and_then(|machine| machine.daemon.as_mut())
        else {
            return Some(effect);
        };
        let (job, stage) = match effect {
            Effect::Check(check) => (Job::Check(check, Source::Files), Stage::Check),
            Effect::CheckKey(check, key) => (Job::Check(check, Source::Key(key)), Stage::Check),
            Effect::CheckFile(check, file, agreement) => (
                Job::Check(check, Source::File(file, agreement)),
                Stage::Check,
            ),
            Effect::TakeFile(text, agreement) => (Job::Take(text, agreement), Stage::Fetch),
            Effect::DropCheck(check) => {
                daemon.wanted.take_if(|wanted| *wanted == check);
                daemon
                    .candidate
                    .take_if(|candidate| candidate.check == check);
                return None;
            }
            Effect::KeepFile(check) => (daemon.keep(check)?, Stage::Apply),
            Effect::Apply(check) => (daemon.apply(check)?, Stage::Apply),
            Effect::RecordAgreement(file) => {
                if file.digest == daemon.file.digest {
                    daemon.file.agreement = file.agreement;
                }
                self.begin_job(index, Job::Record(file));
                return None;
            }
            Effect::Retire => {
                daemon.is_retired = true;
                self.pass(index, Stage::Apply);
                return None;
            }
            Effect::DrawKey { command, force } => {
                let present = &daemon.running.key;
                let key = files::draw_key(&mut self.rng, Some(present));
                let proposal = KeyProposal {
                    wrapped: files::wrap(present, &key).into(),
                    force,
                };
                self.machines.drawn.insert(
                    command,
                    (files::fingerprint(present), files::fingerprint(&key)),
                );
                self.nodes[index]
                    .done
                    .push_back(Done::KeyDrawn(command, Some(proposal)));
                return None;
            }
            Effect::KeyAdopted => {
                let job = daemon.adopt_key()?;
                let running = daemon.running.clone();
                executive.adopt_key(&self.settings_of(index, &running));
                (job, Stage::Apply)
            }
            Effect::StoreVotes { .. } => {
                self.pass(index, Stage::Store);
                return Some(effect);
            }
            effect => return Some(effect),
        };
        self.begin_job(index, job);
        self.note_use(index);
        self.pass(index, stage);
        None
    }

    pub(super) fn begin_job(&mut self, node: usize, job: Job) {
        let daemon = self.machines.all[node]
            .daemon
            .as_mut()
            .expect("the daemon runs");
        if let Job::Check(check, _) = job {
            (daemon.wanted, daemon.candidate) = (Some(check), None);
        }
        daemon.jobs.push_back(job);
        let at = self.now + self.rng.duration(self.options.disk.clone());
        self.schedule(
            at,
            Event::JobDone {
                node,
                life: self.nodes[node].life,
            },
        );
    }

    /// Completes the oldest job of a daemon.
    pub(super) fn finish_job(&mut self, index: usize) {
        let mut daemon = self.machines.all[index]
            .daemon
            .take()
            .expect("the daemon runs");
        let mut executive = self.nodes[index].executive.take().expect("the daemon runs");
        let node = &mut self.nodes[index];
        node.latest = node.clock.local(self.now).max(node.latest);
        let now = node.latest;
        match daemon.jobs.pop_front().expect("each job ends once") {
            Job::Check(check, source) => {
                let base = self.settings_of(index, &daemon.running).common_digest();
                let found =
                    daemon.check(&mut self.machines.all[index].files, (check, source), base);
                self.log(index, || {
                    format!(
                        "has checked: {:?}",
                        found.as_ref().map(|good| good.loaded.file.serial)
                    )
                });
                let stored = self.machines.all[index].files.stored_key.as_deref();
                self.machines
                    .keys_stored
                    .extend(stored.and_then(Fingerprint::of_wrapped));
                if daemon.wanted.take_if(|wanted| *wanted == check).is_some() {
                    let checked = found.map_or_else(std::convert::identity, |candidate| {
                        let settings = self.settings_of(index, &candidate.loaded);
                        if let Source::Key(_) = candidate.source {
                            daemon.proposed = Some(candidate.loaded.key.clone());
                            executive.propose_key(now, &settings);
                        }
                        daemon.candidate = Some(candidate);
                        Checked::Good(Box::new(settings))
                    });
                    self.nodes[index]
                        .done
                        .push_back(Done::Checked(check, checked));
                    self.pass(index, Stage::Verdict);
                }
            }
            Job::Install(changes) => {
                let is_written = daemon.install(&mut self.machines.all[index].files);
                if is_written && changes == daemon.changes {
                    executive.keep_file(now, daemon.file.clone());
                } else if changes == daemon.changes {
                    let (life, job) = (self.nodes[index].life, Box::new(Job::Install(changes)));
                    self.schedule(
                        self.now + INSTALL_RETRY,
                        Event::JobDue {
                            node: index,
                            life,
                            job,
                        },
                    );
                }
                self.pass(index, Stage::Install);
            }
            Job::Take(text, agreement) => {
                if daemon.take(&mut self.machines.all[index].files, &text, agreement) {
                    executive.reload(now);
                }
                self.pass(index, Stage::Install);
            }
            Job::Record(file) => self.machines.all[index].files.record(&file),
        }
        (self.machines.all[index].daemon, self.nodes[index].executive) =
            (Some(daemon), Some(executive));
        self.note_use(index);
        self.wants_turn(index);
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
        let (running, key) = (daemon.running.file, files::fingerprint(&daemon.running.key));
        let on_disk = files.config;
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

    fn settings_of(&self, index: usize, loaded: &Loaded) -> ExecutiveSettings {
        loaded.settings(&self.options, &self.machines.identities, index)
    }
}

/// The time after which a daemon repeats a write that has failed. A real one begins with less, and backs off.
const INSTALL_RETRY: Duration = Duration::from_secs(1);
/// How long a cut waits for its stage.
const CUT_WAITS: Duration = Duration::from_secs(5);
