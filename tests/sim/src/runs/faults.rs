//! Up to four faults that end by themselves, and hung or slow state directories beside them, for the
//! runs that an application judges.
//!
//! The text form of a fault is `kind:node:seconds:start`. For example, `cut:2:7.5:3` cuts node 2
//! off for 7.5 s, from the third second of the round on.

use std::{fmt, str::FromStr, time::Duration};

use crate::{arbitration, network::Quality, rng::Rng, world::World};

/// What goes wrong.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FaultKind {
    /// The node reaches no other, but still its arbiter.
    Cut,
    /// It reaches neither.
    Isolate,
    /// What it sends is lost.
    Mute,
    /// What is sent to it is lost.
    Deaf,
    /// A quarter of its packets is lost, in both directions.
    Loss,
    /// It and the next node reach only each other. A pair is split between its nodes.
    Split,
    /// No node reaches any other.
    Switch,
    /// Its daemon is paused.
    Stall,
    /// Its application is paused.
    Hang,
    /// Both are.
    Freeze,
    /// Its daemon is killed.
    Crash,
    /// Its daemon is stopped in an orderly way.
    Restart,
    /// Its application is killed.
    Kill,
    /// It loses power.
    Power,
    /// Its disk hangs, and with it the application.
    Disk,
    /// Only the daemon's state directory hangs.
    State,
    /// Each write to that directory takes about so many milliseconds. Its name is such as `slow300`.
    Slow(u64),
    /// Pacemaker's controller crashes, and is respawned at the end. It also exits when its scheduler,
    /// executor or CIB crashes. Only the search under Pacemaker draws this and the next two.
    Controller,
    /// The same happens to Pacemaker's fencer.
    Fencer,
    /// The controller that is the DC crashes and is respawned at once, and then the next DC.
    Dc,
    /// An administrator forces quorum on it. This is never drawn.
    Force,
    /// corosync-qnetd is down. This is never drawn, and its node means nothing.
    Qnetd,
}

impl FaultKind {
    const ALL: [Self; 15] = [
        Self::Cut,
        Self::Isolate,
        Self::Mute,
        Self::Deaf,
        Self::Loss,
        Self::Split,
        Self::Switch,
        Self::Stall,
        Self::Hang,
        Self::Freeze,
        Self::Crash,
        Self::Restart,
        Self::Kill,
        Self::Power,
        Self::Disk,
    ];

    /// The crashes of Pacemaker's daemons.
    pub const INSIDE_PACEMAKER: [Self; 3] = [Self::Controller, Self::Fencer, Self::Dc];

    /// Whether it leaves all processes alone.
    pub fn is_of_network(self) -> bool {
        use FaultKind::{Cut, Deaf, Isolate, Loss, Mute, Qnetd, Split, Switch};
        matches!(
            self,
            Cut | Isolate | Mute | Deaf | Loss | Split | Switch | Qnetd
        )
    }

    /// Whether it only delays the daemon's writes, which must cost no node and no write.
    pub fn is_of_state_dir(self) -> bool {
        matches!(self, Self::State | Self::Slow(_))
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase().replace(['(', ')'], "")
    }
}

/// One fault of a round.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TimedFault {
    /// What goes wrong.
    pub kind: FaultKind,
    /// The index of its node.
    pub node: usize,
    /// Its length.
    pub lasts: Duration,
    /// Its start, from that of the round.
    pub start: Duration,
}

impl TimedFault {
    /// Draws one fault, or two that overlap. Most lengths are near one of the `timeouts`.
    pub fn draw(dice: &mut Rng, nodes: usize, timeouts: &[Duration]) -> Vec<Self> {
        let first = Self::draw_one(dice, nodes, timeouts, Duration::ZERO);
        if dice.chance(250) {
            return vec![first];
        }
        let start = Duration::from_millis(dice.below(api::milliseconds(first.lasts)));
        vec![first, Self::draw_one(dice, nodes, timeouts, start)]
    }

    /// Adds up to two more to a drawn pair of faults. Each begins by the end of the previous one.
    pub fn draw_further(
        faults: &mut Vec<Self>,
        dice: &mut Rng,
        nodes: usize,
        timeouts: &[Duration],
    ) {
        if faults.len() != 2 {
            return;
        }
        if dice.chance(100) {
            // One fault goes back and forth, as with a flapping switch, and the nodes never meet.
            let [one, other] = [faults[0], faults[1]];
            let kind = *dice.pick(&[one.kind, FaultKind::Isolate]);
            *faults = vec![Self { kind, ..one }];
            for node in [other.node, one.node, other.node] {
                let start = faults[faults.len() - 1].end();
                let drawn = Self::draw_one(dice, nodes, timeouts, start);
                faults.push(Self {
                    kind,
                    node,
                    lasts: drawn.lasts + one.lasts,
                    start,
                });
            }
            return;
        }
        for _ in 0..dice.below(3) {
            let previous = faults[faults.len() - 1];
            let delay = Duration::from_millis(dice.below(api::milliseconds(previous.lasts)));
            faults.push(Self::draw_one(
                dice,
                nodes,
                timeouts,
                previous.start + delay,
            ));
        }
    }

    /// Gives one or two nodes a hung or slow state directory until the last fault ends. That happens
    /// in every other round of an even cluster, whose halves depend on a further vote, and in every
    /// fourth of the rest. Half of those rounds also begin with a restart.
    pub fn draw_state_dirs(faults: &mut Vec<Self>, dice: &mut Rng, nodes: usize) {
        use FaultKind::{Slow, State};
        if !dice.chance(if nodes.is_multiple_of(2) { 500 } else { 250 }) {
            return;
        }
        if dice.chance(500) {
            // A node stops waiting for its disk only after a ring has formed without the write.
            let restart = Self {
                kind: FaultKind::Restart,
                node: faults[0].node,
                lasts: Duration::from_secs(1),
                start: Duration::ZERO,
            };
            faults.iter_mut().for_each(|it| it.start += AFTER_RESTART);
            faults.insert(0, restart);
        }
        let end = faults.iter().map(|it| it.end()).max().unwrap_or_default();
        let first = dice.index(nodes);
        for offset in 0..=usize::from(dice.chance(250)) {
            let start = if dice.chance(250) {
                Duration::from_millis(dice.below(api::milliseconds(end)))
            } else {
                Duration::ZERO
            };
            faults.push(Self {
                // A node waits 100 ms for the write of a ring's sequence.
                kind: *dice.pick(&[State, State, State, Slow(100), Slow(300), Slow(2_000)]),
                node: (first + offset) % nodes,
                lasts: end - start,
                start,
            });
        }
    }

    fn draw_one(dice: &mut Rng, nodes: usize, timeouts: &[Duration], start: Duration) -> Self {
        let per_mille = if dice.chance(700) {
            900..1_100
        } else {
            50..1_700
        };
        let timeout_ms = api::milliseconds(*dice.pick(timeouts));
        Self {
            kind: *dice.pick(&FaultKind::ALL),
            node: dice.index(nodes),
            lasts: Duration::from_millis(timeout_ms * dice.range(per_mille) / 1_000),
            start,
        }
    }

    /// Reads the faults of a cluster of so many nodes.
    ///
    /// # Panics
    /// If the text is malformed, or names another node.
    pub fn parse_all(text: &str, nodes: usize) -> Vec<Self> {
        let parse = |word: &str| {
            let fault: Self = word.parse().unwrap_or_else(|error| panic!("{error}"));
            assert!(fault.node < nodes, "`{word}`: this seed has {nodes} nodes");
            fault
        };
        text.split_whitespace().map(parse).collect()
    }

    /// Its end, from the start of the round.
    pub fn end(self) -> Duration {
        self.start + self.lasts
    }

    /// Whether it is active at this time of the round.
    pub fn is_active(self, time: Duration) -> bool {
        (self.start..self.end()).contains(&time)
    }

    /// Applies a fault of the network to a healed one. Other kinds do nothing here.
    pub fn disturb(self, world: &mut World) {
        let nodes = world.nodes().len();
        let is_apart = |node| node == self.node || nodes > 2 && node == (self.node + 1) % nodes;
        let lossy = Quality {
            loss: 250,
            ..world.options.quality
        };
        let paths = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
        for (from, to) in paths.filter(|(from, to)| from != to) {
            let is_own = from == self.node || to == self.node;
            match self.kind {
                FaultKind::Cut | FaultKind::Isolate if is_own => world.cut_path(from, to),
                FaultKind::Mute if from == self.node => world.cut_path(from, to),
                FaultKind::Deaf if to == self.node => world.cut_path(from, to),
                FaultKind::Split if is_apart(from) != is_apart(to) => world.cut_path(from, to),
                FaultKind::Switch => world.cut_path(from, to),
                FaultKind::Loss if is_own => world.network().set_path(from, to, lossy),
                _ => {}
            }
        }
        if self.kind == FaultKind::Isolate {
            for arbiter in world.options.arbiters.clone() {
                arbitration::cut_arbiter(world, self.node, arbiter);
            }
        }
    }

    /// Gives all disks the condition that the `active` faults leave them.
    pub fn set_disks(active: &[Self], world: &mut World) {
        let hangs = |it: &&Self| matches!(it.kind, FaultKind::Disk | FaultKind::State);
        let hung: Vec<usize> = active.iter().filter(hangs).map(|it| it.node).collect();
        world.fix_disks_except(&hung);
        for node in 0..world.nodes().len() {
            let slow = active.iter().find_map(|it| match it.kind {
                FaultKind::Slow(ms) if it.node == node => Some(Duration::from_millis(ms)),
                _ => None,
            });
            world.set_disk_time(node, slow.map(|time| time / 2..time * 3 / 2));
            if hung.contains(&node) {
                let name = world.nodes()[node].identity.name.clone();
                world.hang_disk(&name);
            }
        }
    }

    /// Ends all faults of the network.
    pub fn heal(world: &mut World) {
        world.heal();
        world.arbiters.network.heal(world.options.quality);
    }
}

/// Enough for a restarted node and its application to be back.
const AFTER_RESTART: Duration = Duration::from_secs(10);

impl fmt::Display for TimedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lasts = self.lasts.as_secs_f64();
        let start = self.start.as_secs_f64();
        write!(
            f,
            "{}:{}:{lasts:.3}:{start:.3}",
            self.kind.name(),
            self.node + 1
        )
    }
}

impl FromStr for TimedFault {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let seconds = |word: &str| Duration::try_from_secs_f64(word.parse().ok()?).ok();
        let parse = || {
            let [kind, node, lasts, start] = text.split(':').collect::<Vec<_>>()[..] else {
                return None;
            };
            let slow = kind.strip_prefix("slow").and_then(|ms| ms.parse().ok());
            Some(Self {
                kind: FaultKind::ALL
                    .into_iter()
                    .chain(FaultKind::INSIDE_PACEMAKER)
                    .chain([FaultKind::State, FaultKind::Force, FaultKind::Qnetd])
                    .chain(slow.map(FaultKind::Slow))
                    .find(|it| it.name() == kind)?,
                node: node.parse::<usize>().ok()?.checked_sub(1)?,
                lasts: seconds(lasts)?,
                start: seconds(start)?,
            })
        };
        parse().ok_or_else(|| format!("`{text}` is not kind:node:seconds:start"))
    }
}
