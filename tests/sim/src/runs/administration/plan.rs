//! What an administrator does in one run, and which faults strike meanwhile.
//!
//! Steps name machines by index. If that machine does not fit the step when its time comes, the
//! next one that does is taken. So a plan stays meaningful when steps are left out.

use std::time::Duration;

use crate::{
    case::Case,
    files::{ConfigFile, MACHINES, Tie},
    rng::Rng,
    world::Timing,
    world::{Cut, Fault, Stage},
};

/// Everything that a seed determines before the run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The file with which the cluster is set up.
    pub file: ConfigFile,
    /// The longest time of a disk write.
    pub disk_max: Duration,
    /// Lost datagrams per thousand.
    pub loss: u32,
    /// The steps, each with its time from the moment at which the new cluster has quorum.
    pub steps: Vec<(Duration, Step)>,
    /// The time at which all faults end.
    pub end: Duration,
}

/// One step.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Step {
    /// The administrator runs a command on a machine, and goes on without waiting for it.
    Run(usize, Command),
    /// The administrator edits the file of a machine, and copies it to others.
    Edit(usize, HandEdit),
    /// The administrator restores the files that the last edit has replaced.
    TakeBack(Then),
    /// The administrator switches off all machines outside the ring of this one, and forces quorum
    /// there.
    Force(usize, ForceBy),
    /// A machine is lost with its disk.
    Lose(usize),
    /// A fault strikes a machine now, and lasts for this long.
    Fault(usize, Fault, Duration),
    /// A fault waits for a stage of the next change.
    Cut(Cut),
}

/// A command of `corosyncctl`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Command {
    /// `config set`, `node remove`, or `node add` followed by `corosync join` on the new machine.
    Change(Change),
    /// The same, with a `config_version` that skips some, as from a template.
    Skip(Change),
    /// `node add` and `corosync join` for a machine that was lost.
    Replace,
    /// `key rotate`.
    RotateKey,
    /// `reload`.
    Reload,
}

/// How quorum is forced.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ForceBy {
    /// `quorum force`.
    Command,
    /// `node remove --force`, for an absent node.
    Removal,
}

/// A change of the configuration file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Change {
    /// Lists this machine.
    Add(usize),
    /// Lists the machines whose bits are set. Only an edit can add several at once.
    Grow(u8),
    /// Removes this machine, whether it runs or not.
    Remove(usize),
    /// Removes the machines whose bits are not set.
    Keep(u8),
    /// Sets the votes of a machine.
    Votes(usize, u8),
    /// Sets the token timeout, in tenths of a second.
    Token(u8),
    /// Sets the tie-breaker.
    Tie(Tie),
    /// Switches last man standing on or off.
    LastManStanding,
}

/// An edit without `corosyncctl`, as by pcs or Ansible.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HandEdit {
    /// What changes.
    pub change: Change,
    /// Whether `config_version` is raised.
    pub raises_version: bool,
    /// The machines whose bits are set get the file, if it lists them.
    pub copies: u8,
    /// What follows.
    pub then: Then,
}

/// What follows an edit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Then {
    /// Nothing: the next reload or restart finds the files.
    Nothing,
    /// A reload.
    Reload,
    /// The daemons with changed files restart, one after the other.
    Restart,
}

impl Plan {
    /// A cluster of so many nodes with one vote each, and these steps, each with its time in
    /// milliseconds.
    pub fn of(nodes: usize, steps: &[(u64, Step)]) -> Self {
        let steps: Vec<_> = steps
            .iter()
            .map(|(at, step)| (Duration::from_millis(*at), *step))
            .collect();
        Self {
            file: ConfigFile {
                serial: 0,
                version: 1,
                token_tenths: 10,
                tie: Tie::Nobody,
                last_man_standing: false,
                votes: std::array::from_fn(|machine| (machine < nodes).then_some(1)),
            },
            disk_max: Duration::from_millis(3),
            loss: 0,
            end: steps.last().map_or(Duration::ZERO, |(at, _)| *at) + Duration::from_secs(4),
            steps,
        }
    }

    /// The plan of a seed, with all its steps.
    pub fn draw(seed: u64, case: &Case) -> Self {
        let mut rng = Rng::new(seed ^ 0x6164_6d69_6e00);
        let drawn = *rng.pick(&[1, 2, 2, 3, 3, 3, 3, 4, 4, 4, 5, 5]);
        let mut plan = Self::of(case.nodes.unwrap_or(drawn).min(MACHINES), &[]);
        plan.file.version = rng.chance(500).into();
        plan.file.tie = *rng.pick(&[Tie::Nobody, Tie::Nobody, Tie::Lowest]);
        plan.file.last_man_standing = rng.chance(100);
        plan.disk_max = Duration::from_millis(*rng.pick(&[1, 3, 30]));
        plan.loss = *rng.pick(&[0, 0, 0, 10]);
        if Timing::shipped_for(seed, drawn).is_some() {
            plan.file.token_tenths = 0;
        }
        // Each run has only some kinds of steps, so that these meet more often (Groce et al. 2012,
        // "Swarm Testing").
        let kinds = some(&mut rng, &KINDS);
        let faults = some(&mut rng, &FAULTS);
        let mut draw = Draw {
            rng,
            faults,
            timing: plan.file.timing(),
            at: Duration::ZERO,
            steps: Vec::new(),
        };
        for _ in 0..draw.rng.range(3..9) {
            draw.wait();
            if draw.rng.chance(350) {
                let (machine, fault, lasts) = (draw.machine(), draw.fault(), draw.lasts());
                draw.push(Step::Fault(machine, fault, lasts));
                draw.wait();
            }
            while draw.rng.chance(400) {
                draw.cut();
            }
            let kind = *draw.rng.pick(&kinds);
            if draw.rng.chance(200) {
                draw.split_decision(plan.file.listed().count(), kind);
            }
            draw.action(kind);
        }
        draw.wait();
        Self {
            steps: draw.steps,
            end: draw.at,
            ..plan
        }
    }

    /// Only the steps that a reduced case keeps.
    pub fn reduced(mut self, case: &Case) -> Self {
        if let Some(kept) = &case.keep {
            self.steps = kept
                .0
                .iter()
                .filter_map(|number| self.steps.get(*number).copied())
                .collect();
        }
        if case.smooth {
            self.loss = 0;
        }
        self
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Add,
    Remove,
    RemoveDead,
    Replace,
    Set,
    RotateKey,
    Reload,
    Edit,
    Force,
}

/// A plan while it is drawn.
struct Draw {
    rng: Rng,
    faults: Vec<Fault>,
    timing: Timing,
    at: Duration,
    steps: Vec<(Duration, Step)>,
}

impl Draw {
    fn action(&mut self, kind: Kind) {
        let (on, other) = (self.machine(), self.machine());
        let step = match kind {
            Kind::Add => Step::Run(on, Command::Change(Change::Add(other))),
            Kind::Remove => Step::Run(on, Command::Change(Change::Remove(other))),
            Kind::Set => Step::Run(on, Command::Change(self.setting())),
            Kind::RotateKey => Step::Run(on, Command::RotateKey),
            Kind::Reload => Step::Run(on, Command::Reload),
            Kind::RemoveDead => {
                let lasts = self.lasts() + Duration::from_secs(3);
                self.push(Step::Fault(other, Fault::PowerCut, lasts));
                self.at += self.timing.scale(Duration::from_secs(2));
                Step::Run(on, Command::Change(Change::Remove(other)))
            }
            Kind::Replace => {
                self.push(Step::Lose(other));
                self.wait();
                Step::Run(on, Command::Replace)
            }
            Kind::Force => {
                let (sides, lasts) = (self.bits(), self.lasts());
                self.push(Step::Fault(on, Fault::Partition(sides), lasts));
                self.at += Duration::from_millis(1);
                Step::Force(
                    on,
                    *self
                        .rng
                        .pick(&[ForceBy::Command, ForceBy::Command, ForceBy::Removal]),
                )
            }
            Kind::Edit => {
                let bits = self.bits();
                let changes = [
                    if bits & 1 == 0 {
                        Change::Add(other)
                    } else {
                        Change::Grow(bits)
                    },
                    Change::Remove(other),
                    Change::Keep(bits),
                    self.setting(),
                ];
                let edit = HandEdit {
                    change: *self.rng.pick(&changes),
                    raises_version: self.rng.chance(500),
                    copies: if self.rng.chance(600) {
                        u8::MAX
                    } else {
                        self.bits()
                    },
                    then: self.then(),
                };
                if !self.rng.chance(300) {
                    return self.push(Step::Edit(on, edit));
                }
                self.push(Step::Edit(on, edit));
                self.wait();
                Step::TakeBack(self.then())
            }
        };
        self.push(step);
    }

    /// A partition around the last verdict of a change. Whatever follows meets the changed rings.
    fn split_decision(&mut self, nodes: usize, kind: Kind) {
        let cut = Cut {
            stage: Stage::Verdict,
            skips: u8::try_from(nodes - 1).expect("few nodes"),
            after: Duration::from_micros(self.rng.below(2000 * nodes as u64)),
            fault: Fault::Partition(1 << self.rng.index(nodes) | 1 << self.rng.index(nodes)),
            lasts: self
                .timing
                .scale(Duration::from_millis(self.rng.range(4000..12_000))),
        };
        self.push(Step::Cut(cut));
        self.action(kind);
        if let Some((_, Step::Run(_, command))) = self.steps.last_mut()
            && let Command::Change(change) = *command
            && cut.after.as_micros().is_multiple_of(2)
        {
            *command = Command::Skip(change);
        }
        self.at += self.timing.scale(Duration::from_secs(3));
    }

    fn setting(&mut self) -> Change {
        match self.rng.below(6) {
            0 | 1 => Change::Token(*self.rng.pick(&[6, 10, 15])),
            2 | 3 => Change::Votes(self.machine(), *self.rng.pick(&[0, 1, 2, 2, 3])),
            4 => Change::Tie(*self.rng.pick(&[Tie::Nobody, Tie::Lowest, Tie::Highest])),
            _ => Change::LastManStanding,
        }
    }

    fn cut(&mut self) {
        let cut = Cut {
            stage: *self.rng.pick(&STAGES),
            skips: *self.rng.pick(&[0, 0, 0, 1, 1, 2, 3]),
            after: Duration::from_micros(if self.rng.chance(500) {
                0
            } else {
                self.rng.below(5000)
            }),
            fault: self.fault(),
            lasts: self.lasts(),
        };
        let skips = if matches!(cut.stage, Stage::Request | Stage::Fetch) {
            0
        } else {
            cut.skips
        };
        self.push(Step::Cut(Cut { skips, ..cut }));
    }

    fn fault(&mut self) -> Fault {
        match *self.rng.pick(&self.faults) {
            Fault::Partition(_) => Fault::Partition(self.bits()),
            fault => fault,
        }
    }

    fn then(&mut self) -> Then {
        *self.rng.pick(&[
            Then::Nothing,
            Then::Reload,
            Then::Reload,
            Then::Restart,
            Then::Restart,
        ])
    }

    fn machine(&mut self) -> usize {
        self.rng.index(MACHINES).min(self.rng.index(MACHINES))
    }

    fn bits(&mut self) -> u8 {
        self.rng.next().to_be_bytes()[0] % (1 << MACHINES)
    }

    /// Less than the token timeout, a few changes of the ring, or most of the run.
    fn lasts(&mut self) -> Duration {
        let most = *self.rng.pick(&[500, 5000, 5000, 15_000]);
        self.timing
            .scale(Duration::from_millis(self.rng.range(most / 5..most)))
    }

    /// Into the last step, or past the changes of the ring that it has caused.
    fn wait(&mut self) {
        let most = *self.rng.pick(&[20, 500, 3000, 4000]);
        let time = Duration::from_millis(self.rng.range(most / 4..most));
        self.at += if most > 1_000 {
            self.timing.scale(time)
        } else {
            time
        };
    }

    fn push(&mut self, step: Step) {
        self.steps.push((self.at, step));
    }
}

/// About half of the items, and at least one.
fn some<T: Copy>(rng: &mut Rng, items: &[T]) -> Vec<T> {
    let first = *rng.pick(items);
    items
        .iter()
        .copied()
        .filter(|_| rng.chance(400))
        .chain([first])
        .collect()
}

const KINDS: [Kind; 9] = [
    Kind::Add,
    Kind::Remove,
    Kind::RemoveDead,
    Kind::Replace,
    Kind::Set,
    Kind::RotateKey,
    Kind::Reload,
    Kind::Edit,
    Kind::Force,
];
const FAULTS: [Fault; 10] = [
    Fault::Isolation,
    Fault::Isolation,
    Fault::Partition(0),
    Fault::Partition(0),
    Fault::Crash,
    Fault::PowerCut,
    Fault::Blackout,
    Fault::Stop,
    Fault::FullEtc,
    Fault::FullVar,
];
const STAGES: [Stage; 10] = [
    Stage::Request,
    Stage::Check,
    Stage::Verdict,
    Stage::Verdict,
    Stage::Apply,
    Stage::Apply,
    Stage::Install,
    Stage::Store,
    Stage::Store,
    Stage::Fetch,
];
