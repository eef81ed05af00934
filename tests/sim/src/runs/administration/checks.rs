//! The properties of administration.
//!
//! | property                         | what must hold                                                                  |
//! |----------------------------------|---------------------------------------------------------------------------------|
//! | a change keeps quorum            | a ring that has quorum keeps it, and without a fault the cluster keeps it       |
//! | no change without quorum         | a ring without quorum refuses every file and key, unless it is forced           |
//! | force restores quorum            | in one step                                                                     |
//! | a refusal changes nothing        | no node ever uses a file or a key that was refused, or stores a key in vain     |
//! | one node's edit stays there      | config sync does not spread it                                                  |
//! | success stays                    | the last file and the last key descend from all that were reported as applied   |
//! | every command ends               | it is answered, or its daemon ends                                              |
//! | every write ends                 | after the faults, each node writes the file or key that its disk has refused    |
//! | quorum returns, one ring         | after the faults, exactly the listed nodes form a ring with quorum              |
//! | one file, one key, all votes     | they all use and have the same file and key, and have the votes of that file    |
//! | the next change works            | that cluster applies another change                                             |

use std::{fmt::Write as _, time::Duration};

use protocol::{Instant, RingId, crypto::Fingerprint};

use super::administrator::{Administrator, Issued, Made, Report};
use crate::{
    files::{self, ConfigFile, MACHINES},
    invariants::Violation,
};

/// The quorum that nodes have had.
#[derive(Debug, Default)]
pub(super) struct QuorumWatch {
    /// For each machine, the last ring in which it had quorum.
    rings: [Option<RingId>; MACHINES],
    /// The last time at which any node had quorum.
    last: Instant,
    /// For each machine, the last run of its daemon in which it had quorum.
    lives: [Option<u64>; MACHINES],
}

impl Administrator {
    /// Records the first violation of each property.
    pub(super) fn fail(&mut self, property: &'static str, story: String) {
        if self
            .violations
            .iter()
            .all(|violation| violation.property != property)
        {
            self.violations.push(Violation {
                property,
                story: format!("{} {story}", self.world.now()),
            });
        }
    }

    pub(super) fn watch_quorum(&mut self) {
        let now = self.world.now();
        for machine in 0..MACHINES {
            if let Some(ring) = self.world.quorate_in(machine) {
                (self.watch.rings[machine], self.watch.last) = (Some(ring), now);
                self.watch.lives[machine] = Some(self.world.nodes()[machine].life);
            } else if let Some(ring) = self.watch.rings[machine]
                && !self.is_quorate(machine)
                && self.is_ready(machine)
                && self.world.nodes()[machine]
                    .executive
                    .as_ref()
                    .is_some_and(|node| node.inspect().is_synchronised())
                && self.world.history.rings.installed_last(machine) == Some(ring)
            {
                self.watch.rings[machine] = None;
                self.fail(
                    KEEPS_QUORUM,
                    format!(
                        "n{} has lost quorum in ring {ring}{}",
                        machine + 1,
                        self.describe()
                    ),
                );
            }
        }
        if self.watch.last.since(self.world.machines.last_fault) > self.scaled(NOTICED)
            && now.since(self.watch.last) > self.scaled(NOTICED)
        {
            self.watch.last = Instant::ZERO;
            self.fail(
                KEEPS_QUORUM,
                format!(
                    "the cluster has lost quorum without a fault{}",
                    self.describe()
                ),
            );
        }
    }

    /// Rule 4 of the guarantee: no member of this machine's ring has had quorum since its start, and
    /// none has a file in which the running machines are a majority.
    pub(super) fn waits_after_start(&self, on: usize) -> bool {
        let running = Vec::from_iter((0..MACHINES).filter(|it| self.running(*it).is_some()));
        self.members(on).into_iter().all(|member| {
            self.watch.lives[member] != Some(self.world.nodes()[member].life)
                && self
                    .running(member)
                    .is_some_and(|file| !file.is_majority(&running))
        })
    }

    /// A file that was edited on one machine reaches no other, unless that one has had quorum
    /// alone.
    pub(super) fn watch_edits(&mut self) {
        for (on, file) in self.lone_edits.clone() {
            let is_like = |made: &&Made| {
                ConfigFile {
                    serial: file.serial,
                    ..made.file
                } == file
            };
            // Nodes with the same version and settings agree on it, too.
            if self.is_quorate(on) && self.members(on) == [on]
                || self.made.iter().filter(is_like).count() > 1
            {
                self.lone_edits.retain(|(_, other)| *other != file);
            } else if (0..MACHINES).any(|other| other != on && self.file(other) == Some(file)) {
                self.fail(
                    "one node's edit stays there",
                    format!("{file} has spread{}", self.describe()),
                );
            }
        }
    }

    /// The property that a cluster at rest would have and this one lacks, with the reason.
    pub(super) fn unrest(&self) -> Option<(&'static str, String)> {
        let Some((leader, file)) = self.leader() else {
            return Some(("quorum returns", "no node has quorum".into()));
        };
        let lacks = |property, why: &str, fits: &dyn Fn(usize) -> bool| {
            file.listed()
                .find(|machine| !fits(*machine))
                .map(|machine| (property, format!("n{} {why}", machine + 1)))
        };
        let (ring, machines) = (self.world.quorate_in(leader), &self.world.machines.all);
        let key = &machines[leader].daemon.as_ref()?.running().key;
        let has_all_votes = |machine: usize| {
            let verdict = self.world.nodes()[machine]
                .executive
                .as_ref()
                .and_then(|node| node.inspect().verdict());
            verdict.is_some_and(|verdict| {
                (verdict.total, verdict.expected) == (file.total(), file.total())
            })
        };
        lacks("one ring", "is not in the ring with quorum", &|machine| {
            self.world.quorate_in(machine) == ring
        })
        .or_else(|| {
            lacks(
                "one ring",
                "has other members than the listed nodes",
                &|machine| self.members(machine).into_iter().eq(file.listed()),
            )
        })
        .or_else(|| {
            // Until then, quorum may be that of the last ring, and commands are refused as busy.
            lacks("one ring", "has not announced its ring", &|machine| {
                let executive = self.world.nodes()[machine].executive.as_ref();
                executive.is_some_and(|node| node.inspect().is_synchronised())
            })
        })
        .or_else(|| {
            lacks("one file", "has or uses another file", &|machine| {
                [self.file(machine), self.running(machine)] == [Some(file); 2]
            })
        })
        .or_else(|| {
            lacks("one key", "has or uses another key", &|machine| {
                let machine = &machines[machine];
                machine.files.key().0 == key.0
                    && machine
                        .daemon
                        .as_ref()
                        .is_some_and(|own| own.running().key.0 == key.0)
            })
        })
        .or_else(|| {
            lacks(
                "all votes",
                "counts other votes than the file has",
                &has_all_votes,
            )
        })
        .or_else(|| {
            let waiting = self.issued.iter().find(|issued| issued.report.is_none())?;
            Some((
                "every command ends",
                format!("{} has no answer", waiting.name),
            ))
        })
        .or_else(|| {
            // If only this node knows that a change was decided, all files look alike until then.
            lacks(WRITES_END, "has yet to repeat a failed write", &|machine| {
                let daemon = machines[machine].daemon.as_ref();
                daemon.is_some_and(|it| it.poll_timeout().is_none() && !it.has_vital_writes())
            })
        })
    }

    /// Compares what the commands have reported with the cluster at rest.
    pub(super) fn check_reports(&mut self) {
        let Some((leader, last)) = self.leader() else {
            return;
        };
        let machines = &self.world.machines;
        let keys = Vec::from_iter(self.key_line(leader));
        let mut wrong = Vec::new();
        for (
            number,
            Issued {
                name,
                id,
                file,
                report,
                incomplete,
                ..
            },
        ) in self.issued.iter().enumerate()
        {
            let key = machines.drawn.get(id).map(|(_, new)| new);
            let what = file
                .map(|file| file.to_string())
                .or(key.map(ToString::to_string))
                .unwrap_or_default();
            let was_used = file.is_some_and(|file| machines.files_used.contains(&file.serial))
                || key.is_some_and(|key| machines.keys_used.contains(key));
            let is_lost = file.is_some_and(|file| self.is_lost(file.serial, last.serial))
                || key.is_some_and(|key| !keys.contains(key));
            // Force gives up what only the absent nodes know.
            let is_forced = self.forces.iter().any(|before| number < *before);
            match report {
                Some(Report::Refused) if was_used => {
                    wrong.push((REFUSAL, format!("{name}: {what} was used")));
                }
                Some(Report::Refused)
                    if incomplete.is_some()
                        && key.is_some_and(|key| machines.keys_stored.contains(key)) =>
                {
                    wrong.push((
                        REFUSAL,
                        format!("{name}: {what} was stored while nodes were absent"),
                    ));
                }
                Some(Report::Applied) if is_lost && !is_forced => {
                    wrong.push(("success stays", format!("{name}: {what} is lost")));
                }
                _ => {}
            }
        }
        for (property, story) in wrong {
            self.fail(property, story + &self.describe());
        }
    }

    /// Whether the last file does not descend from a file, although the administrator has not
    /// overwritten that.
    fn is_lost(&self, serial: u8, last: u8) -> bool {
        let is_kept = |other: u8| other == serial || self.made[usize::from(other)].is_by_hand;
        !self.line(last).any(is_kept) && !self.overwritten.contains(&serial)
    }

    /// The state of all machines, for a report.
    pub(super) fn describe(&self) -> String {
        let mut text = String::new();
        for (index, machine) in self
            .world
            .machines
            .all
            .iter()
            .enumerate()
            .filter(|(index, _)| !self.is_blank(*index))
        {
            let node = &self.world.nodes()[index];
            let _ = write!(text, "\n  n{}: ", index + 1);
            let _ = match (&machine.daemon, &node.executive) {
                (Some(daemon), Some(executive)) => write!(
                    text,
                    "in {:?}, {:?}, uses {} and {}",
                    self.members(index)
                        .into_iter()
                        .map(files::nodeid)
                        .collect::<Vec<_>>(),
                    executive.inspect().verdict().map(|verdict| (
                        verdict.reason,
                        verdict.total,
                        verdict.expected
                    )),
                    daemon.running().file,
                    files::fingerprint(&daemon.running().key),
                ),
                _ => write!(text, "{}", if machine.is_fenced { "fenced" } else { "off" }),
            };
            let stored = Fingerprint::of_wrapped(&machine.files.stored_key());
            let _ = write!(
                text,
                "; has #{:?} and {}, stored key {:?}; disk {:x?}: {}",
                machine.files.config().map(|file| file.serial),
                files::fingerprint(&machine.files.key()),
                stored.map(|key| key.to_string()),
                node.disk.id().map(|disk| disk.0),
                node.disk
                    .voter_sets()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(" | "),
            );
        }
        text
    }
}

const KEEPS_QUORUM: &str = "a change keeps quorum";
pub(super) const WRITES_END: &str = "every write ends";
const REFUSAL: &str = "a refusal changes nothing";
/// After this time, the rings have adapted to a fault or to a change.
const NOTICED: Duration = Duration::from_secs(6);
