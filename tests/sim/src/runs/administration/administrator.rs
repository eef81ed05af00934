//! Carries out the steps of a plan as the tools do (`tools/src/ctl`, `daemon/src/join`), and
//! records what they report.

use std::time::Duration;

use api::ErrorKind;
use protocol::{Instant, RingId, crypto::Fingerprint};
use services::executive::CommandId;

use super::{Change, Command, ForceBy, HandEdit, Plan, Step, Tally, Then, checks::QuorumWatch};
use crate::{
    files::{self, ConfigFile, Files, MACHINES},
    invariants::Violation,
    network::Quality,
    world::{Fault, Options, Seed, World},
};

/// The administrator of one cluster.
pub(super) struct Administrator {
    pub(super) world: World,
    pub(super) tally: Tally,
    pub(super) violations: Vec<Violation>,
    /// Every file that was made, by its serial.
    pub(super) made: Vec<Made>,
    /// Every command that has reached a daemon.
    pub(super) issued: Vec<Issued>,
    /// For each use of force: the number of commands before it.
    pub(super) forces: Vec<usize>,
    /// The machines that have lost a disk.
    pub(super) lost: Vec<usize>,
    /// The machines that may join if they are listed and blank. One that has removed its own file
    /// may not.
    may_join: [bool; MACHINES],
    /// Force may have to be repeated: a disk was full, so that a restart may undo it, or the members
    /// changed during the command.
    pub(super) is_force_unstored: bool,
    /// Files were written by hand, and no reload or restart may have followed.
    pub(super) owes_reload: bool,
    /// The machines that were left out by force before they had been in a ring with quorum. The file
    /// of a join has no rank until then, so a forced change with the same version does not replace it.
    pub(super) unranked: Vec<usize>,
    /// The machines that got their key by hand from one that may have missed a rotation.
    pub(super) doubtful_keys: Vec<usize>,
    pub(super) watch: QuorumWatch,
    /// The files that were written by hand on one machine only.
    pub(super) lone_edits: Vec<(usize, ConfigFile)>,
    /// The files whose last copy or descendant the administrator has overwritten by hand.
    pub(super) overwritten: Vec<u8>,
    /// The files that the last edit has replaced.
    replaced: Vec<(usize, ConfigFile)>,
    /// The time from which the plan counts.
    start: Instant,
}

/// A file, and where it came from.
#[derive(Clone, Copy, Debug)]
pub(super) struct Made {
    pub(super) file: ConfigFile,
    /// The serial of the file that was changed.
    pub(super) parent: Option<u8>,
    pub(super) is_by_hand: bool,
}

/// A command that has reached a daemon.
#[derive(Clone, Copy, Debug)]
pub(super) struct Issued {
    pub(super) name: &'static str,
    pub(super) id: CommandId,
    /// The file that it proposes.
    pub(super) file: Option<ConfigFile>,
    /// `None` while it waits.
    pub(super) report: Option<Report>,
    /// The ring that has carried it out from start to end, if that lacked listed nodes.
    pub(super) incomplete: Option<RingId>,
    /// The ring in which it began, if that lacked the quorum that it needs.
    inquorate: Option<RingId>,
    on: usize,
    life: u64,
    /// The machine that waits for its files.
    joiner: Option<usize>,
    /// The number of cuts that had struck before it.
    cuts: usize,
}

/// What a command tells the administrator.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Report {
    Applied,
    /// "Nothing has changed".
    Refused,
    Unknown,
}

impl Administrator {
    /// Sets up a cluster, and waits until it runs.
    pub(super) fn new(seed: Seed, plan: &Plan) -> Self {
        let options = Options {
            timing: plan.file.timing(),
            quality: Quality {
                loss: plan.loss,
                ..Quality::default()
            },
            disk: Duration::from_micros(100)..plan.disk_max,
            groups: Vec::new(),
            quorum: Some(votes::Options::default()),
            crash_notifiers: seed.value.is_multiple_of(2),
            ..Options::default()
        };
        let mut world = World::with_options(seed, ["n1", "n2", "n3", "n4", "n5", "n6"], options);
        let key = files::draw_key(world.rng());
        let files = |machine| {
            Files::new(
                Some(plan.file).filter(|file| file.lists(machine)),
                key.clone(),
            )
        };
        world.set_files((0..MACHINES).map(files));
        let mut this = Self {
            world,
            tally: Tally::default(),
            violations: Vec::new(),
            made: vec![Made {
                file: plan.file,
                parent: None,
                is_by_hand: false,
            }],
            issued: Vec::new(),
            forces: Vec::new(),
            lost: Vec::new(),
            may_join: std::array::from_fn(|machine| !plan.file.lists(machine)),
            is_force_unstored: false,
            owes_reload: false,
            unranked: Vec::new(),
            doubtful_keys: Vec::new(),
            watch: QuorumWatch::default(),
            lone_edits: Vec::new(),
            overwritten: Vec::new(),
            replaced: Vec::new(),
            start: Instant::ZERO,
        };
        (0..MACHINES).for_each(|machine| this.world.boot(machine));
        this.require_rest("the new cluster");
        this.start = this.world.now();
        this
    }

    /// Waits until this time of the plan.
    pub(super) fn wait_until(&mut self, at: Duration) {
        self.wait((self.start + at).since(self.world.now()));
    }

    pub(super) fn scaled(&self, time: Duration) -> Duration {
        self.world.options.timing.scale(time)
    }

    pub(super) fn wait(&mut self, time: Duration) {
        self.wait_for(time, |_| false);
    }

    /// Waits until `happened`, and returns whether that was in time.
    pub(super) fn wait_for(&mut self, bound: Duration, happened: impl Fn(&Self) -> bool) -> bool {
        let end = self.world.now() + bound;
        while !happened(self) {
            if self.world.now() >= end {
                return false;
            }
            self.world.run_until(end.min(self.world.now() + POLL));
            self.read_replies();
            self.watch_quorum();
            self.watch_edits();
        }
        true
    }

    pub(super) fn take(&mut self, step: Step) {
        self.world.tell(|| format!("{step:?}"));
        match step {
            Step::Run(on, command) => {
                if next(on, |machine| self.is_ready(machine))
                    .and_then(|on| self.run(on, command))
                    .is_none()
                {
                    self.tally.count("any command", "not possible");
                }
            }
            Step::Edit(on, edit) => {
                let result = self
                    .edit(on, edit)
                    .map_or("not possible", |()| edit.then.name());
                self.tally.count("edit", result);
            }
            Step::TakeBack(then) => {
                let replaced = std::mem::take(&mut self.replaced);
                for (machine, file) in &replaced {
                    self.made[usize::from(file.serial)].is_by_hand = true;
                    self.write(*machine, *file);
                }
                self.owes_reload |= !matches!(then, Then::Reload) && !replaced.is_empty();
                self.follow(then, &replaced);
                self.tally.count(
                    "take an edit back",
                    if replaced.is_empty() {
                        "not possible"
                    } else {
                        then.name()
                    },
                );
            }
            Step::Force(on, by) => {
                let result = next(on, |machine| self.is_ready(machine))
                    .map_or("not possible", |on| self.force(on, by));
                self.tally.count("force", result);
            }
            Step::Lose(machine) => {
                let has_files = |machine: usize| self.file(machine).is_some();
                // Somebody must still have the files.
                let may_lose = (0..MACHINES).filter(|machine| has_files(*machine)).count() > 1;
                let is_last = |machine| {
                    self.made
                        .iter()
                        .any(|made| made.file.listed().eq([machine]))
                };
                if let Some(machine) = next(machine, has_files)
                    .filter(|machine| may_lose && !is_last(*machine) && self.lost.len() < 2)
                {
                    self.wipe(machine);
                }
            }
            Step::Fault(machine, fault, lasts) => {
                let machine =
                    next(machine, |machine| self.running(machine).is_some()).unwrap_or(machine);
                self.world.inflict(Duration::ZERO, machine, fault, lasts);
            }
            Step::Cut(cut) => self.world.aim(cut),
        }
    }

    /// Runs a command. `None` if it makes no sense on this machine.
    pub(super) fn run(&mut self, on: usize, command: Command) -> Option<()> {
        match command {
            Command::Reload => self.issue("reload", on, api::Command::Reload, None),
            Command::RotateKey => {
                self.issue(
                    "key rotate",
                    on,
                    api::Command::RotateKey { force: false },
                    None,
                );
            }
            Command::Replace => {
                let file = self.file(on)?;
                let joiner = file
                    .listed()
                    .find(|machine| self.is_blank(*machine) && self.may_join[*machine])?;
                self.distribute("replace a machine", on, file, (Some(joiner), false))?;
            }
            Command::Change(change) | Command::Skip(change) => {
                let before = self.file(on)?;
                let mut file = changed(before, change)?;
                // A higher version is how an administrator overrides other changes on purpose.
                let is_latest = self.made.last().is_some_and(|last| last.file == before);
                if matches!(command, Command::Skip(_)) && is_latest {
                    file.version += 4;
                }
                let joiner = file.listed().find(|machine| !before.lists(*machine));
                let removed = before.listed().find(|machine| !file.lists(*machine));
                let members = self.members(on);
                let name = match (joiner, removed) {
                    (Some(_), _) => "node add",
                    (_, Some(removed)) if members == [removed] => return None,
                    (_, Some(removed)) if members.contains(&removed) => "node remove (running)",
                    (_, Some(_)) => "node remove (absent)",
                    _ => "config set",
                };
                // The tool removes no member that the administrator has not named.
                if members
                    .iter()
                    .any(|member| !before.lists(*member) && Some(*member) != joiner)
                {
                    return None;
                }
                self.distribute(name, on, file, (joiner, false))?;
            }
        }
        Some(())
    }

    /// Proposes a changed file to all nodes. `None` if it was made from an outdated one.
    fn distribute(
        &mut self,
        name: &'static str,
        on: usize,
        file: ConfigFile,
        (joiner, force): (Option<usize>, bool),
    ) -> Option<()> {
        self.running(on)
            .filter(|running| running.version <= file.version)?;
        joiner.inspect(|joiner| self.may_join[*joiner] = true);
        if force || self.is_quorate(on) {
            self.overwrite_missed_changes(on, file);
        }
        let file = self.make(
            ConfigFile {
                version: file.version + 1,
                ..file
            },
            false,
        );
        let text = String::from_utf8(file.text().to_vec()).expect("the file is text");
        self.issue(
            name,
            on,
            api::Command::ReplaceConfig { text, force },
            Some((file, joiner)),
        );
        Some(())
    }

    /// A file without a version does not catch up, as the guarantee says. If all members have such a
    /// file, its change to this one undoes those that they have missed, including removals. A majority
    /// of that file cannot have missed a change that has succeeded.
    fn overwrite_missed_changes(&mut self, on: usize, file: ConfigFile) {
        let members = self.members(on);
        let may_be_outdated = |own: ConfigFile| own.version == 0 && !own.is_majority(&members);
        let mut files = members.iter().map(|it| self.file(*it));
        if !files.all(|own| own.is_some_and(may_be_outdated)) {
            return;
        }
        let is_over = |it: &&Issued| matches!(it.report, Some(Report::Applied | Report::Unknown));
        for missed in self.issued.iter().filter(is_over).filter_map(|it| it.file) {
            self.overwritten.push(missed.serial);
            for machine in file.listed().filter(|it| !missed.lists(*it)) {
                self.may_join[machine] = true;
            }
        }
    }

    fn issue(
        &mut self,
        name: &'static str,
        on: usize,
        request: api::Command,
        file: Option<(ConfigFile, Option<usize>)>,
    ) {
        let (life, cuts) = (
            self.world.nodes()[on].life,
            self.world.machines.struck.len(),
        );
        let incomplete = self.incomplete_ring(on);
        let needs_quorum = matches!(
            request,
            api::Command::ReplaceConfig { force: false, .. }
                | api::Command::RotateKey { force: false }
        );
        let inquorate = self
            .world
            .history
            .rings
            .installed_last(on)
            .filter(|_| needs_quorum && self.is_whole(on) && !self.is_quorate(on));
        let id = self.world.command(on, request);
        let (file, joiner) = (
            file.map(|(file, _)| file),
            file.and_then(|(_, joiner)| joiner),
        );
        self.issued.push(Issued {
            name,
            id,
            file,
            report: None,
            incomplete,
            inquorate,
            on,
            life,
            joiner,
            cuts,
        });
    }

    /// The ring of this machine, if each member uses a file that lists an absent node.
    fn incomplete_ring(&self, on: usize) -> Option<RingId> {
        let members = self.members(on);
        let has_absent = |file: ConfigFile| file.listed().any(|node| !members.contains(&node));
        let lacks_nodes = members
            .iter()
            .all(|member| self.running(*member).is_some_and(has_absent));
        let ring = self.world.history.rings.installed_last(on);
        ring.filter(|_| lacks_nodes)
    }

    fn read_replies(&mut self) {
        for index in 0..self.issued.len() {
            let Issued {
                name,
                id,
                file,
                report: None,
                inquorate,
                on,
                life,
                joiner,
                cuts,
                ..
            } = self.issued[index]
            else {
                continue;
            };
            let report = match self.world.machines.outcomes.get(&id) {
                Some(Ok(())) => Report::Applied,
                Some(Err(error)) if error.kind == ErrorKind::OutcomeUnknown => Report::Unknown,
                Some(_) => Report::Refused,
                None if self.world.nodes()[on].life != life => Report::Unknown,
                None => continue,
            };
            self.issued[index].report = Some(report);
            let is_same_ring =
                inquorate.is_some() && inquorate == self.world.history.rings.installed_last(on);
            if is_same_ring && !self.is_quorate(on) && report != Report::Refused {
                self.fail(
                    "no change without quorum",
                    format!("{name} was not refused{}", self.describe()),
                );
            }
            // An earlier change in the same ring may have removed the absent nodes meanwhile.
            let incomplete = self.incomplete_ring(on);
            self.issued[index]
                .incomplete
                .take_if(|ring| Some(*ring) != incomplete);
            self.tally
                .count(name, &format!("{report:?}").to_lowercase());
            if self.world.machines.struck.len() > cuts {
                self.tally.count(name, "of these cut");
            }
            if let (Report::Applied, Some(joiner), Some(file)) = (report, joiner, file) {
                self.join(on, joiner, file);
            }
        }
    }

    /// Whether the last command that has added this machine ended with an unknown outcome. The
    /// machine then got no files, and still has those from before its removal, if any.
    pub(super) fn has_unfinished_join(&self, machine: usize) -> bool {
        let mut joins = self.issued.iter().filter(|it| it.joiner == Some(machine));
        let last = joins.rfind(|it| it.report != Some(Report::Refused));
        last.is_some_and(|it| it.report == Some(Report::Unknown))
    }

    /// `corosync join` on a new machine, which gets this file and the keys of the node `on`.
    fn join(&mut self, on: usize, joiner: usize, file: ConfigFile) {
        if self.file(on).is_none() {
            return;
        }
        if !self.is_blank(joiner) {
            self.wipe(joiner);
        }
        let files = self.world.machines.all[on].files.for_joiner(file);
        self.may_join[joiner] = false;
        self.world.join(joiner, files);
    }

    pub(super) fn wipe(&mut self, machine: usize) {
        self.may_join[machine] = true;
        self.lost.push(machine);
        self.replaced.retain(|(other, _)| *other != machine);
        self.doubtful_keys.retain(|other| *other != machine);
        self.world.wipe(machine);
    }

    fn edit(&mut self, on: usize, edit: HandEdit) -> Option<()> {
        let on = next(on, |machine| self.file(machine).is_some())?;
        let before = self.file(on)?;
        let mut file = changed(before, edit.change)?;
        file.version += u8::from(edit.raises_version);
        // Outside the promise: nodes without state whose file leaves out the running voters.
        if self.starts_new_cluster(file) {
            return None;
        }
        let file = self.make(file, true);
        let gets_it = |machine: &usize| *machine == on || edit.copies >> machine & 1 == 1;
        let replaced = file
            .listed()
            .filter(gets_it)
            .filter_map(|machine| Some((machine, self.file(machine)?)));
        let replaced: Vec<_> = replaced.collect();
        for (machine, _) in &replaced {
            self.write(*machine, file);
            // A machine that is listed again needs the present key.
            self.owes_reload |= self.made.iter().any(|made| !made.file.lists(*machine));
        }
        let mut blank = Vec::from_iter(file.listed().filter(|machine| self.is_blank(*machine)));
        blank.retain(|machine| !before.lists(*machine) || gets_it(machine));
        for &new in &blank {
            let key = self.world.machines.all[on].files.key();
            self.world.machines.all[new].files.set_key(&key);
            if self.may_have_former_key(on) {
                self.doubtful_keys.push(new);
            }
            self.write(new, file);
            self.world.boot(new);
            self.owes_reload = true;
        }
        if let [(only, _)] = replaced[..]
            && blank.is_empty()
            && file.listed().all(|machine| before.lists(machine))
        {
            self.lone_edits.push((only, file));
        }
        self.follow(edit.then, &replaced);
        self.replaced = replaced;
        Some(())
    }

    /// Whether this file lists machines without state, and the others do not make them wait for the
    /// running voters: there are none, or they have left before one of those got its vote.
    fn starts_new_cluster(&self, file: ConfigFile) -> bool {
        let is_empty = |machine: usize| self.voters(machine).is_empty();
        let is_unknown_voter = |voter: usize| {
            let knows = |machine: usize| self.voters(machine).contains(&voter);
            !file.lists(voter) && knows(voter) && !file.listed().any(knows)
        };
        file.listed().all(is_empty)
            || file.listed().any(is_empty) && (0..MACHINES).any(is_unknown_voter)
    }

    fn follow(&mut self, then: Then, edited: &[(usize, ConfigFile)]) {
        let running = edited
            .iter()
            .map(|(machine, _)| *machine)
            .filter(|machine| self.is_ready(*machine));
        let running: Vec<usize> = running.collect();
        match (then, running.first()) {
            (Then::Reload, Some(on)) => drop(self.run(*on, Command::Reload)),
            (Then::Restart, _) => {
                for (turn, machine) in (0..).zip(running) {
                    self.world.inflict(
                        RESTART_EVERY * turn,
                        machine,
                        Fault::Stop,
                        Duration::from_millis(100),
                    );
                }
            }
            _ => {}
        }
    }

    /// Writes a configuration file by hand.
    pub(super) fn write(&mut self, machine: usize, file: ConfigFile) {
        file.listed()
            .for_each(|listed| self.may_join[listed] = true);
        let before = self.file(machine);
        self.world.machines.all[machine].files.set_config(file);
        let lines = (0..MACHINES).filter_map(|it| self.file(it));
        let kept = Vec::from_iter(lines.flat_map(|it| self.line(it.serial)));
        let line = before.into_iter().flat_map(|it| self.line(it.serial));
        let gone = Vec::from_iter(line.filter(|serial| !kept.contains(serial)));
        self.overwritten.extend(gone);
    }

    /// A file's serial, and those of the files that it descends from.
    pub(super) fn line(&self, serial: u8) -> impl Iterator<Item = u8> {
        std::iter::successors(Some(serial), |it| self.made[usize::from(*it)].parent)
    }

    /// The key in a machine's file, and those that it descends from.
    pub(super) fn key_line(&self, machine: usize) -> impl Iterator<Item = Fingerprint> {
        let machines = &self.world.machines;
        let key = files::fingerprint(&machines.all[machine].files.key());
        std::iter::successors(Some(key), |key| {
            let rotation = machines.drawn.values().find(|(_, new)| new == key);
            rotation.map(|(old, _)| *old)
        })
    }

    /// Forces quorum, with the care that the manual demands: all other machines are switched off
    /// first, and no fault strikes meanwhile. Returns the result for the tally.
    pub(super) fn force(&mut self, on: usize, by: ForceBy) -> &'static str {
        let start = self.world.now();
        self.world.cancel_cuts();
        self.world.hold_faults(start + self.scaled(FORCE_MAX) * 5);
        self.wait_for(self.scaled(FORCE_MAX), |this| this.is_whole(on));
        let members = self.members(on);
        let result = if !self.is_whole(on) {
            "not possible"
        } else if self.is_quorate(on) && !self.has_lost_half(on) {
            "not needed"
        } else {
            let was_fenced: Vec<bool> = self
                .world
                .machines
                .all
                .iter()
                .map(|machine| machine.is_fenced)
                .collect();
            for machine in (0..MACHINES).filter(|machine| !members.contains(machine)) {
                self.world.power_off(machine);
                self.world.machines.all[machine].is_fenced = self.file(machine).is_some();
            }
            self.forces.push(self.issued.len());
            // The members may not know that a node was removed.
            self.may_join = [true; MACHINES];
            let is_full =
                |machine: &usize| self.world.nodes()[*machine].disk_free == Instant::NEVER;
            self.is_force_unstored |= members.iter().any(is_full);
            let without = |file: ConfigFile| {
                changed(
                    file,
                    Change::Remove(file.listed().find(|machine| !members.contains(machine))?),
                )
            };
            let file = self
                .file(on)
                .and_then(without)
                .filter(|_| by == ForceBy::Removal);
            let is_removal = file
                .and_then(|file| self.distribute("node remove --force", on, file, (None, true)))
                .is_some();
            let has_no_rank = |it: &usize| self.file(*it).is_some() && self.voters(*it).is_empty();
            self.unranked
                .extend(Vec::from_iter((0..MACHINES).filter(has_no_rank)));
            let report = |this: &Self| this.issued.last().and_then(|last| last.report);
            self.wait_for(self.scaled(FORCE_MAX) * 2, |this| {
                !is_removal || report(this).is_some()
            });
            let has_votes = members.iter().all(|member| self.has_votes(*member));
            if is_removal && report(self) == Some(Report::Applied) {
                let is_quorate = self.wait_for(self.scaled(FORCE_MAX), |this| {
                    this.world.quorate_in(on).is_some()
                });
                if !is_quorate && has_votes && self.members(on) == members {
                    self.fail("force restores quorum", self.describe());
                }
            }
            // The members may restart before the other machines are switched on.
            self.world
                .command(on, api::Command::ForceQuorum { permanent: true });
            if self.wait_for(self.scaled(FORCE_MAX), |this| {
                this.world.quorate_in(on).is_some()
            }) {
                self.wait(Duration::from_millis(200));
                "applied"
            } else if !has_votes {
                self.world
                    .machines
                    .all
                    .iter_mut()
                    .zip(was_fenced)
                    .for_each(|(machine, was)| machine.is_fenced = was);
                "refused"
            } else if self.members(on) != members {
                // The tool reports that, and the other machines stay off.
                self.is_force_unstored = true;
                "interrupted"
            } else {
                self.fail("force restores quorum", self.describe());
                "refused"
            }
        };
        self.world.hold_faults(self.world.now());
        self.start += self.world.now().since(start);
        result
    }

    /// Whether a machine has votes in its file, and in every voter set that has a seat for it.
    fn has_votes(&self, machine: usize) -> bool {
        let mut sets = self
            .world
            .nodes()
            .iter()
            .flat_map(|node| node.disk.voter_sets());
        self.running(machine)
            .is_some_and(|file| file.votes[machine] != Some(0))
            && sets.all(|set| {
                set.voter(files::nodeid(machine))
                    .is_none_or(|voter| voter.votes > 0)
            })
    }

    /// Whether the members of this machine's ring all run, reach each other and agree on the ring.
    fn is_whole(&self, on: usize) -> bool {
        let members = self.members(on);
        let is_there = |machine: &usize| {
            let node = &self.world.nodes()[*machine];
            let is_in_ring = node.executive.as_ref().is_some_and(|node| {
                node.inspect().is_synchronised() && node.inspect().ring().is_operational()
            });
            is_in_ring
                && !node.leaving
                && self.members(*machine) == members
                && members
                    .iter()
                    .all(|other| self.world.reach(*machine, *other))
        };
        !members.is_empty() && members.iter().all(is_there)
    }

    /// Gives a changed file its serial.
    pub(super) fn make(&mut self, file: ConfigFile, is_by_hand: bool) -> ConfigFile {
        let parent = Some(file.serial);
        let file = ConfigFile {
            serial: u8::try_from(self.made.len()).expect("few files"),
            ..file
        };
        self.world.tell(|| format!("makes {file} of #{parent:?}"));
        self.made.push(Made {
            file,
            parent,
            is_by_hand,
        });
        file
    }

    /// The configuration file of a machine.
    pub(super) fn file(&self, machine: usize) -> Option<ConfigFile> {
        self.world.machines.all[machine].files.config()
    }

    /// The configuration that a machine's daemon uses.
    pub(super) fn running(&self, machine: usize) -> Option<ConfigFile> {
        self.world.machines.all[machine]
            .daemon
            .as_ref()
            .map(|daemon| daemon.running().file)
    }

    /// Whether a machine has no configuration and no daemon.
    pub(super) fn is_blank(&self, machine: usize) -> bool {
        self.file(machine).is_none() && self.running(machine).is_none()
    }

    /// Whether a machine's daemon takes commands.
    pub(super) fn is_ready(&self, machine: usize) -> bool {
        let node = &self.world.nodes()[machine];
        node.ready && !node.leaving
    }

    /// Whether the votes in a machine's ring are enough, whatever the state of its lease.
    pub(super) fn is_quorate(&self, machine: usize) -> bool {
        let executive = self.world.nodes()[machine].executive.as_ref();
        executive
            .and_then(|executive| executive.inspect().verdict())
            .is_some_and(|verdict| verdict.is_quorate())
    }

    /// The machines in the last ring that a machine has installed.
    pub(super) fn members(&self, machine: usize) -> Vec<usize> {
        let rings = &self.world.history.rings;
        let members = rings
            .installed_last(machine)
            .map_or(&[][..], |ring| rings.members(ring));
        members.iter().map(|nodeid| *nodeid as usize - 1).collect()
    }
}

impl Then {
    fn name(self) -> &'static str {
        match self {
            Self::Nothing => "left alone",
            Self::Reload => "reloaded",
            Self::Restart => "restarted",
        }
    }
}

/// A file with a change. `None` if that changes nothing, or makes the file invalid.
fn changed(before: ConfigFile, change: Change) -> Option<ConfigFile> {
    let mut file = before;
    let listed = |first| from(first).find(|machine| before.lists(*machine));
    match change {
        Change::Add(first) => {
            file.votes[from(first).find(|machine| !before.lists(*machine))?] = Some(1);
        }
        Change::Grow(bits) => {
            for machine in (0..MACHINES).filter(|machine| bits >> machine & 1 == 1) {
                file.votes[machine].get_or_insert(1);
            }
        }
        Change::Remove(first) => file.votes[listed(first)?] = None,
        Change::Keep(bits) => {
            file.votes = std::array::from_fn(|machine| {
                before.votes[machine].filter(|_| bits >> machine & 1 == 1)
            });
        }
        Change::Votes(first, votes) => file.votes[listed(first)?] = Some(votes),
        Change::Token(tenths) => file.token_tenths = tenths,
        Change::Tie(tie) => file.tie = tie,
        Change::LastManStanding => file.last_man_standing ^= true,
    }
    Some(file).filter(|file| *file != before && file.is_valid())
}

/// The first machine from this one on that fits.
fn next(first: usize, fits: impl Fn(usize) -> bool) -> Option<usize> {
    from(first).find(|machine| fits(*machine))
}

/// All machines, beginning with this one.
fn from(first: usize) -> impl Iterator<Item = usize> {
    (first..first + MACHINES).map(|machine| machine % MACHINES)
}

/// The interval at which the administrator looks at the cluster.
const POLL: Duration = Duration::from_millis(20);
/// The time between the restarts of two nodes after an edit.
const RESTART_EVERY: Duration = Duration::from_millis(1200);
/// How long force may take, and how long the administrator waits for a stable ring before.
const FORCE_MAX: Duration = Duration::from_secs(8);
