//! The end of a run: all faults end, the administrator finishes what is unfinished, and the cluster
//! must come to rest.
//!
//! The administrator repairs nothing. These things are unfinished work, and nothing else is done:
//!
//! - Machines that were switched off for force are switched on, one at a time. One that could have
//!   quorum alone, or has a key that the forced nodes never got, is replaced.
//! - A listed machine without files joins. So does one whose file lists none of the members: it
//!   cannot reach them. A join that was interrupted is repeated if the machine has a key from before
//!   its removal.
//! - If a file that was written by hand is not on all nodes yet, or was not reloaded, one file is
//!   copied to all and reloaded. A file without a version counts as such: no peer replaces it.
//!   Daemons that this file lacks are stopped, because their files would block the reload. Machines
//!   that it lists again get the present key, and so do those that were set up from them. A file is
//!   also copied if a machine has joined, and has missed a forced change with the version of its file.
//! - A removed machine that has returned is stopped, if it keeps a node outside that no longer
//!   knows it.
//! - If lost disks had half of the votes, quorum is forced. That includes the votes of a removal
//!   that was not complete, whose file is then reloaded. It is also forced if all members have just started, and the machines
//!   that can run are no majority of their file. A force that was interrupted is repeated. If
//!   force is refused because the members have no vote, an edit gives them one.

use std::{collections::BTreeSet, time::Duration};

use protocol::crypto::ClusterKey;
use votes::{Version, VoterSet};

use super::{
    Change, Command, ForceBy,
    administrator::{Administrator, Report},
    checks::WRITES_END,
};
use crate::files::{ConfigFile, Files, MACHINES};

impl Administrator {
    pub(super) fn recover(&mut self) {
        self.world.tell(|| "all faults end".to_owned());
        self.world.cancel_cuts();
        self.world.heal();
        self.world.fix_disks();
        self.world.end_faults();
        self.world.machines.last_fault = self.world.now();
        self.world
            .machines
            .all
            .iter_mut()
            .for_each(|machine| machine.files.is_full = false);
        let end = self.world.now() + self.scaled(RECOVERY_MAX);
        loop {
            (0..MACHINES).for_each(|machine| self.world.boot(machine));
            if self.rests_within(self.scaled(ROUND)) {
                break;
            }
            if self.world.now() >= end {
                let (property, why) = self
                    .unrest()
                    .unwrap_or(("one ring", "it does not stay".to_owned()));
                return self.fail(property, format!("{why}{}", self.describe()));
            }
            self.finish_work();
        }
        self.check_reports();
        self.check_next_change();
    }

    /// The cluster takes another change, and comes back from a power cut.
    fn check_next_change(&mut self) {
        let Some((on, file)) = self.leader() else {
            return;
        };
        self.run(
            on,
            Command::Change(Change::Token(file.token_tenths.max(9) + 1)),
        );
        self.require_rest("after one more change");
        if self
            .issued
            .last()
            .is_none_or(|last| last.report != Some(Report::Applied))
        {
            return self.fail("the next change works", self.describe());
        }
        (0..MACHINES).for_each(|machine| self.world.power_off(machine));
        (0..MACHINES).for_each(|machine| self.world.boot(machine));
        self.require_rest("after a power cut");
    }

    pub(super) fn require_rest(&mut self, when: &str) {
        if !self.rests_within(RECOVERY_MAX)
            && let Some((property, why)) = self.unrest()
        {
            self.fail(property, format!("{when}: {why}{}", self.describe()));
        }
    }

    fn rests_within(&mut self, bound: Duration) -> bool {
        let end = self.world.now() + bound;
        while self.wait_for(end.since(self.world.now()), |this| this.unrest().is_none()) {
            if !self.wait_for(REST, |this| this.unrest().is_some()) {
                return true;
            }
        }
        false
    }

    /// A node with quorum, and the file that it uses.
    pub(super) fn leader(&self) -> Option<(usize, ConfigFile)> {
        let quorate = (0..MACHINES).filter(|machine| self.world.quorate_in(*machine).is_some());
        quorate
            .filter_map(|machine| Some((machine, self.running(machine)?)))
            .max_by_key(|(_, file)| file.version)
    }

    fn finish_work(&mut self) {
        let leader = self.leader();
        let ready = (0..MACHINES).filter(|machine| self.is_ready(*machine));
        let ready = ready.filter_map(|machine| Some((machine, self.running(machine)?)));
        let newest = ready.max_by_key(|(machine, file)| (self.number(*machine), file.version));
        let fenced = (0..MACHINES).filter(|machine| self.world.machines.all[*machine].is_fenced);
        let Some((on, file)) = leader.or(newest) else {
            // All nodes that were forced are lost, and so is what they have decided.
            self.forces.push(self.issued.len());
            // Those that an earlier force has left out stay off, because they may not reach the rest.
            let forces = |machine| self.number(machine).map_or(0, |number| number.forced);
            let last = fenced.clone().map(forces).max();
            for machine in Vec::from_iter(fenced.filter(|it| Some(forces(*it)) == last)) {
                self.world.machines.all[machine].is_fenced = false;
            }
            return;
        };
        let is_back =
            |machine: usize| self.running(machine).is_none() || self.members(on).contains(&machine);
        let returning = fenced
            .clone()
            .find(|machine| file.lists(*machine) && file.listed().all(is_back));
        let is_stranger = |machine: &usize| {
            let members = self.members(on);
            let lacks_all = |own: ConfigFile| members.iter().all(|member| !own.lists(*member));
            !members.contains(machine) && self.running(*machine).is_some_and(lacks_all)
        };
        let is_locked_out = |machine: &usize| {
            self.has_unfinished_join(*machine)
                && !self.is_blank(*machine)
                && self.has_unknown_key(*machine, on)
        };
        let obstructing = self.obstructing(on).filter(|_| leader.is_some());
        let needs_force = if leader.is_some() {
            self.has_lost_half(on)
        } else {
            self.lacks_disks(file) || self.waits_after_start(on)
        };
        let result = if matches!(self.unrest(), Some((WRITES_END, _))) {
            "a wait for a failed write"
        } else if self.has_unfinished_edit(on, file) && (leader.is_some() || !needs_force) {
            self.finish_edit(on, file);
            "an edit"
        } else if needs_force {
            if self.force(on, ForceBy::Command) == "refused" && file.votes[on] == Some(0) {
                let mut file = file;
                file.votes[on] = Some(1);
                self.finish_edit(on, file);
                "a vote for a node to be forced"
            } else if let Some(machine) = self.with_unused_file(on).filter(|_| leader.is_some()) {
                self.run(machine, Command::Reload);
                "force, and the reload of a removal"
            } else {
                "force, because machines were lost"
            }
        } else if let Some(machine) = returning.filter(|_| leader.is_some()) {
            self.world.machines.all[machine].is_fenced = false;
            if self.has_half(machine, &[machine]) || self.has_unknown_key(machine, on) {
                self.wipe(machine);
            }
            "a machine switched on after force"
        } else if let Some(machine) = file.listed().find(is_stranger).filter(|_| leader.is_some()) {
            self.wipe(machine);
            "a machine replaced that knew no member"
        } else if let Some(machine) = file
            .listed()
            .find(is_locked_out)
            .filter(|_| leader.is_some())
        {
            self.wipe(machine);
            "an interrupted join repeated"
        } else if let Some(machine) = obstructing.or_else(|| self.beside_outsider(on, file)) {
            self.stop_for_good(machine);
            "a removed machine stopped"
        } else if leader.is_some() && self.run(on, Command::Replace).is_some() {
            "a join"
        } else {
            return;
        };
        self.tally.count("finished at the end", result);
    }

    /// Whether a listed node has or uses a file that was written by hand, while not all have and
    /// use it.
    fn has_unfinished_edit(&self, on: usize, file: ConfigFile) -> bool {
        let mut concerned: Vec<usize> = file
            .listed()
            .chain(self.members(on))
            .chain(self.voters(on))
            .collect();
        concerned.retain(|machine| !self.world.machines.all[*machine].is_fenced);
        let files = concerned
            .iter()
            .flat_map(|machine| [self.file(*machine), self.running(*machine)])
            .flatten();
        let is_by_hand =
            |file: ConfigFile| file.version == 0 || self.made[usize::from(file.serial)].is_by_hand;
        // An edit that lists a machine again must bring it the key that it has missed.
        let lacks_key = |it: &usize| {
            self.is_ready(*it) && self.may_have_former_key(*it) && self.has_unknown_key(*it, on)
        };
        let has_missed_force = |it: &usize| {
            let differs = |own: ConfigFile| {
                let mut others = files.clone();
                others.any(|other| other.version == own.version && other != own)
            };
            self.unranked.contains(it) && self.file(*it).is_some_and(differs)
        };
        self.owes_reload
            || concerned.iter().any(has_missed_force)
            || is_by_hand(file) && concerned.iter().any(lacks_key)
            || files.clone().any(is_by_hand) && files.clone().any(|other| other != file)
    }

    /// Copies one file to all nodes, reloads it, and stops the daemons that it lacks. If the edit
    /// lacks nodes that are still voters, that part is taken back.
    fn finish_edit(&mut self, on: usize, mut file: ConfigFile) {
        self.owes_reload = false;
        for machine in self.voters(on) {
            file.votes[machine].get_or_insert(1);
        }
        file.version = self
            .made
            .iter()
            .map(|made| made.file.version)
            .max()
            .unwrap_or_default()
            + 1;
        let file = self.make(file, true);
        let key = self.present_key(on);
        for machine in file.listed() {
            if self.file(machine).is_some() {
                self.write(machine, file);
                if self.may_have_former_key(machine) {
                    let files = &mut self.world.machines.all[machine].files;
                    if files.key().0 != key.0 {
                        self.tally
                            .count("finished at the end", "a former key replaced");
                    }
                    files.set_key(&key);
                }
            }
        }
        for machine in file.listed() {
            if self.is_ready(machine) && self.running(machine) != Some(file) {
                self.run(machine, Command::Reload);
                self.wait(Duration::from_millis(500));
            }
        }
        for machine in self
            .members(on)
            .into_iter()
            .filter(|machine| !file.lists(*machine))
        {
            self.stop_for_good(machine);
        }
        // A listed node may be in another ring, with machines that only a former edit has listed.
        // Until some node has quorum, their stored votes may be needed.
        let has_quorum = self.leader().is_some();
        let is_spare = |machine: usize| has_quorum || self.number(machine).is_none();
        let outdated = file.listed().filter(|it| self.running(*it) != Some(file));
        let blocking = BTreeSet::from_iter(
            outdated
                .filter(|it| self.is_ready(*it) && !self.members(on).contains(it))
                .flat_map(|it| self.members(it))
                .filter(|it| !file.lists(*it) && self.is_ready(*it) && is_spare(*it)),
        );
        for machine in blocking {
            self.stop_for_good(machine);
            self.tally.count(
                "finished at the end",
                "a machine stopped that blocked a reload",
            );
        }
    }

    /// While a machine was not listed, the key may have changed without it. The same goes for a
    /// machine that was set up from such a one.
    pub(super) fn may_have_former_key(&self, machine: usize) -> bool {
        self.made.iter().any(|made| !made.file.lists(machine))
            || self.doubtful_keys.contains(&machine)
    }

    /// Of the keys of this machine and of its running voters, the one that most rotations have led
    /// to. Among equals, a voter's wins, and then this machine's.
    fn present_key(&mut self, on: usize) -> ClusterKey {
        let key_of = |machine: usize| self.world.machines.all[machine].files.key();
        let voters = self.voters(on);
        let rank = |it: &usize| (self.key_line(*it).count(), voters.contains(it), *it == on);
        let running = voters.iter().copied().filter(|it| self.is_ready(*it));
        let key = key_of(running.chain([on]).max_by_key(rank).unwrap_or(on));
        if key.0 != key_of(on).0 {
            self.tally
                .count("finished at the end", "the key of a voter copied");
        }
        key
    }

    /// A member that has a file on its disk that it does not use.
    fn with_unused_file(&self, on: usize) -> Option<usize> {
        let mut members = self.members(on).into_iter();
        members.find(|it| self.file(*it) != self.running(*it))
    }

    fn stop_for_good(&mut self, machine: usize) {
        self.world.machines.all[machine].is_fenced = true;
        self.world.machines.last_fault = self.world.now();
        self.world.leave_node(machine);
    }

    /// A member that a file removes, while a node that already uses this file is outside of the
    /// ring.
    fn obstructing(&self, on: usize) -> Option<usize> {
        let members = self.members(on);
        let is_used_outside = |file: &ConfigFile| {
            file.listed()
                .any(|machine| !members.contains(&machine) && self.running(machine) == Some(*file))
        };
        let mut files = members
            .iter()
            .filter_map(|member| self.file(*member))
            .filter(is_used_outside);
        files.find_map(|file| members.iter().copied().find(|member| !file.lists(*member)))
    }

    /// A removed machine in the ring of a node that is outside, although it uses this file. That
    /// node's reload has said that the machine must stop.
    fn beside_outsider(&self, on: usize, file: ConfigFile) -> Option<usize> {
        let members = self.members(on);
        let is_outside = |it: &usize| !members.contains(it) && self.running(*it) == Some(file);
        let mut beside = file
            .listed()
            .filter(is_outside)
            .flat_map(|it| self.members(it));
        beside.find(|it| !file.lists(*it) && self.is_ready(*it))
    }

    /// Whether a disk knows a voter set in which lost disks, and machines that are off for force,
    /// have half of the votes. After a loss, so do removed machines that are outside of the ring:
    /// they may not know the addresses of its members.
    fn lacks_disks(&self, file: ConfigFile) -> bool {
        let is_fenced = |machine: &usize| self.world.machines.all[*machine].is_fenced;
        let is_removed = |machine: &usize| {
            !file.lists(*machine)
                && self
                    .members(*machine)
                    .iter()
                    .all(|member| !file.lists(*member))
        };
        let gone: Vec<usize> = (0..MACHINES)
            .filter(|machine| is_fenced(machine) || is_removed(machine))
            .chain(self.lost.iter().copied())
            .collect();
        let lacks_half =
            |disk: usize| self.has_half(disk, &gone) || self.has_listed_half(disk, &gone);
        (!self.lost.is_empty() || self.is_force_unstored)
            && (0..MACHINES).any(|disk| !is_fenced(&disk) && lacks_half(disk))
            || (0..MACHINES).all(|disk| is_fenced(&disk) || self.number(disk).is_none())
    }

    /// Whether a member's file removes another member, and lost disks had half of the votes that
    /// would remain.
    pub(super) fn has_lost_half(&self, on: usize) -> bool {
        let members = self.members(on);
        members
            .iter()
            .filter_map(|member| self.file(*member))
            .any(|file| {
                let lost = file
                    .listed()
                    .filter(|machine| self.lost.contains(machine) && !members.contains(machine));
                let votes: u32 = lost
                    .filter_map(|machine| file.votes[machine])
                    .map(u32::from)
                    .sum();
                2 * votes >= file.total() && members.iter().any(|member| !file.lists(*member))
            })
    }

    /// Whether two machines cannot agree on a key, because force has revived a node that was
    /// removed before a rotation.
    fn has_unknown_key(&self, machine: usize, on: usize) -> bool {
        let [one, other] = [machine, on].map(|machine| &self.world.machines.all[machine].files);
        let knows = |files: &Files, other: &Files| {
            files
                .open_stored_key()
                .is_some_and(|key| key.0 == other.key().0)
        };
        one.key().0 != other.key().0 && !knows(one, other) && !knows(other, one)
    }

    /// Whether these machines have half of the votes of a voter set on a machine's disk.
    fn has_half(&self, disk: usize, machines: &[usize]) -> bool {
        let mut sets = self.world.nodes()[disk].disk.voter_sets();
        sets.any(|set| are_half_of(&set.adjusted(), machines))
    }

    /// The same by the listed votes, if that machine expects them again: a restart of all nodes
    /// ends the votes of last man standing, as with corosync.
    fn has_listed_half(&self, disk: usize, machines: &[usize]) -> bool {
        let node = &self.world.nodes()[disk];
        let Some(verdict) = node
            .executive
            .as_ref()
            .and_then(|node| node.inspect().verdict())
        else {
            return false;
        };
        let mut sets = node.disk.voter_sets();
        sets.any(|set| verdict.expected == set.expected() && are_half_of(set, machines))
    }

    /// The machines in the voter sets on a machine's disk.
    pub(super) fn voters(&self, machine: usize) -> Vec<usize> {
        let sets = self.world.nodes()[machine].disk.voter_sets();
        sets.flat_map(|set| set.voters())
            .map(|voter| voter.node as usize - 1)
            .collect()
    }

    /// The number of the latest voter set on a machine's disk.
    fn number(&self, machine: usize) -> Option<Version> {
        self.world.nodes()[machine]
            .disk
            .voter_sets()
            .map(|set| set.version)
            .max()
    }
}

fn are_half_of(set: &VoterSet, machines: &[usize]) -> bool {
    let voters = set
        .voters()
        .iter()
        .filter(|voter| machines.contains(&(voter.node as usize - 1)));
    2 * voters.map(|voter| voter.votes).sum::<u32>() >= set.expected()
}

/// The time in which the cluster must come to rest. Config sync retries a file after a minute.
const RECOVERY_MAX: Duration = Duration::from_secs(150);
/// How long the administrator waits before the next piece of work.
const ROUND: Duration = Duration::from_secs(5);
/// How long the cluster must stay at rest.
const REST: Duration = Duration::from_millis(200);
