//! The faults of [test machines](crate::containers), for any application.
//!
//! A [`Round`] is drawn from a seed or parsed from text, and an [`Injection`] carries it out. This
//! module judges nothing: each application's test bed does that.

mod injection;

use std::{fmt, str::FromStr, time::Duration};

use fastrand::Rng;

pub use self::injection::{FaultSpan, FaultTarget, Injection};
use crate::{LinkNumber, NodeNumber, containers::Containers};

/// Nodes that resume within this time after a common pause must wait for each other.
pub const STAGGER: Duration = Duration::from_secs(3);

/// Faults that may overlap. In its text form, spaces separate them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Round(pub Vec<TimedFault>);

/// One fault. Its text form is `kind:node:seconds:start`, such as `cut:1:7.3:2`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TimedFault {
    /// What happens.
    pub kind: FaultKind,
    /// To which node.
    pub node: NodeNumber,
    /// For how long.
    pub length: Duration,
    /// When, from the start of the round.
    pub start: Duration,
}

/// What happens during a [`TimedFault`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FaultKind {
    /// The node's switch port forwards nothing.
    Cut,
    /// What the node sends is dropped.
    Mute,
    /// What is sent to the node is dropped.
    Deaf,
    /// This percentage of the node's packets is dropped, in both directions.
    Loss(u8),
    /// This link forwards nothing for any node. It is never drawn, because it needs a second one.
    Link(LinkNumber),
    /// Half of the nodes, rounded down and counted from this one, are cut off from the others. All
    /// still reach an arbiter or corosync-qnetd.
    Split,
    /// No port forwards anything.
    DeadSwitch,
    /// The daemon gets `SIGSTOP`.
    Stall,
    /// The daemon gets `SIGKILL`, and stays down.
    Crash,
    /// The daemon's unit is stopped.
    Restart,
    /// The daemon gets `SIGKILL`, and other units may start it again. At the end, a script restarts
    /// it. This and the next three are never drawn.
    Kill,
    /// The daemon gets `SIGTERM` behind systemd's back. It leaves the ring, and exits with status 0.
    Terminate,
    /// The daemon's unit is stopped, and other units may start it again.
    Stop,
    /// The daemon's file has an error that keeps it from starting. A reboot ends that, too.
    BadFile,
    /// The application gets `SIGSTOP`.
    ApplicationStall,
    /// The application gets `SIGKILL`, and stays down.
    ApplicationCrash,
    /// The application's unit is stopped.
    ApplicationRestart,
    /// The daemon and the application get `SIGSTOP`.
    Pause,
    /// The machine is off. It keeps what it has written, even without `fsync`.
    PowerLoss,
    /// Writes to the machine's state disk block.
    HungDisk,
    /// Only writes to the daemon's state directory block.
    HungState,
    /// Those writes block for up to 0.3 s.
    SlowState,
    /// No process of the machine runs, but its clocks do. Meanwhile, it can get no fault of a
    /// program, so [`Round::draw`] leaves it out.
    Freeze,
    /// This child of Pacemaker gets `SIGKILL`, and is respawned only at the fault's end.
    ChildCrash(&'static str),
    /// Pacemaker's scheduler gets `SIGKILL` every few seconds, on whichever node is the DC.
    DcCrash,
    /// No fault, and never drawn: the workload of all other nodes pauses, so only this one sends.
    Solo,
}

impl FaultKind {
    /// Whether it only delays the daemon's writes, which must cost no node and no write.
    #[must_use]
    pub fn is_of_state_dir(self) -> bool {
        matches!(self, Self::HungState | Self::SlowState)
    }
}

impl Round {
    /// Draws up to four faults for nodes 1 to `nodes`. Each begins before the previous one ends. Most
    /// lengths are near one of the `timeouts`, where the end of a fault races with the reaction to it.
    #[must_use]
    pub fn draw(seed: u64, nodes: NodeNumber, timeouts: &[Duration]) -> Self {
        let mut rng = Rng::with_seed(seed);
        let count = rng.choice([1, 2, 2, 3, 3, 4, 4]).expect("there are counts");
        let mut faults = vec![TimedFault::draw(&mut rng, nodes, timeouts)];
        for index in 1..count {
            let mut next = TimedFault::draw(&mut rng, nodes, timeouts);
            let previous = &mut faults[index - 1];
            // A fault that moves on, as with a flapping switch, leaves the nodes no time to meet.
            let share = if rng.u8(..4) == 0 { 0.99 } else { rng.f64() };
            let delay = in_tenths(previous.length.mul_f64(share));
            next.start = previous.start + delay;
            // Some timers start only with the next fault: a hung application matters from the next
            // membership change on.
            if rng.u8(..4) == 0 {
                previous.length += delay;
            }
            faults.push(next);
        }
        Self(faults)
    }

    /// Turns about a quarter of the faults into crashes of Pacemaker's daemons.
    pub fn draw_pacemaker_crashes(&mut self, seed: u64) {
        let mut rng = Rng::with_seed(seed);
        for fault in &mut self.0 {
            if rng.u8(..4) == 0 {
                (fault.kind, _) = rng.choice(PACEMAKER_KINDS).expect("there are kinds");
                // Unless the machine is overloaded, a child is respawned at once.
                if fault.kind != FaultKind::DcCrash && rng.bool() {
                    fault.length = Duration::ZERO;
                }
            }
        }
    }

    /// In every other round of an even cluster, whose halves depend on a further vote, gives one
    /// node a hung or slow state directory from the start until the last fault ends.
    pub fn draw_state_dir(&mut self, seed: u64, nodes: NodeNumber) {
        let mut rng = Rng::with_seed(seed);
        if !nodes.is_multiple_of(2) || rng.bool() {
            return;
        }
        let ends = self.0.iter().map(|it| it.start + it.length);
        let (kind, _) = rng.choice(STATE_KINDS).expect("there are kinds");
        let fault = TimedFault {
            kind,
            node: rng.u8(1..=nodes),
            length: ends.max().unwrap_or_default(),
            start: Duration::ZERO,
        };
        // Of faults with the same start, the first in the list begins first.
        self.0.insert(0, fault);
    }

    /// The faults that can justify a loss: all except those of state directories.
    #[must_use]
    pub fn harmful(&self) -> Self {
        let faults = self.0.iter().copied();
        Self(faults.filter(|it| !it.kind.is_of_state_dir()).collect())
    }

    /// Draws a pause of all nodes, as when their shared storage stalls. They resume one by one,
    /// mostly within [`STAGGER`].
    #[must_use]
    pub fn draw_common_pause(seed: u64, nodes: NodeNumber, timeouts: &[Duration]) -> Self {
        let mut rng = Rng::with_seed(seed);
        let shortest = draw_length(&mut rng, timeouts);
        let stagger = if rng.u8(..4) == 0 {
            draw_length(&mut rng, timeouts)
        } else {
            STAGGER
        };
        let freeze = |node| TimedFault {
            kind: FaultKind::Freeze,
            node,
            length: in_tenths(shortest + stagger.mul_f64(rng.f64())),
            start: Duration::ZERO,
        };
        Self((1..=nodes).map(freeze).collect())
    }

    /// Draws one everyday fault, of which the node would recover if it were not fenced.
    ///
    /// `docs/reference/measurements.md` publishes this distribution with its results. It does not
    /// depend on any timeout, so that it favours no daemon. A change makes those results void.
    #[must_use]
    pub fn draw_everyday(seed: u64, nodes: NodeNumber) -> Self {
        let mut rng = Rng::with_seed(seed);
        let node = rng.u8(1..=nodes);
        let (kind, length) = match rng.u8(..8) {
            0 => (FaultKind::Stall, draw_seconds(&mut rng, 1.0, 20.0)),
            1 => (FaultKind::Freeze, draw_seconds(&mut rng, 1.0, 20.0)),
            2 => (FaultKind::Cut, draw_seconds(&mut rng, 1.0, 20.0)),
            3 => (FaultKind::DeadSwitch, draw_seconds(&mut rng, 1.0, 20.0)),
            4 | 5 => {
                let kind = FaultKind::Loss(rng.u8(1..=50));
                (kind, draw_seconds(&mut rng, 5.0, 30.0))
            }
            _ => {
                let down = draw_seconds(&mut rng, 0.5, 10.0);
                let up = draw_seconds(&mut rng, 0.5, 5.0);
                return Self::flapping(node, rng.u32(2..=5), down, up);
            }
        };
        Self::single(kind, node, length)
    }

    /// One fault, which begins at once.
    #[must_use]
    pub fn single(kind: FaultKind, node: NodeNumber, length: Duration) -> Self {
        Self(vec![TimedFault {
            kind,
            node,
            length,
            start: Duration::ZERO,
        }])
    }

    /// A node's switch port goes `down` and `up` again, `count` times.
    #[must_use]
    pub fn flapping(node: NodeNumber, count: u32, down: Duration, up: Duration) -> Self {
        let cut = |index| TimedFault {
            kind: FaultKind::Cut,
            node,
            length: down,
            start: (down + up) * index,
        };
        Self((0..count).map(cut).collect())
    }
}

impl TimedFault {
    /// Those of nodes 1 to `nodes` that have the fault.
    #[must_use]
    pub fn victims(self, nodes: NodeNumber) -> Vec<NodeNumber> {
        match self.kind {
            FaultKind::Solo | FaultKind::Link(_) | FaultKind::HungState | FaultKind::SlowState => {
                Vec::new()
            }
            FaultKind::DeadSwitch | FaultKind::DcCrash => (1..=nodes).collect(),
            // Either half may lose.
            FaultKind::Split if nodes.is_multiple_of(2) => (1..=nodes).collect(),
            FaultKind::Split => self.smaller_side(nodes),
            _ => vec![self.node],
        }
    }

    fn smaller_side(self, nodes: NodeNumber) -> Vec<NodeNumber> {
        let from_node = (self.node..=nodes).chain(1..);
        from_node.take(usize::from(nodes / 2)).collect()
    }

    fn draw(rng: &mut Rng, nodes: NodeNumber, timeouts: &[Duration]) -> Self {
        let length = draw_length(rng, timeouts);
        let (kind, _) = rng.choice(KINDS).expect("there are kinds");
        Self {
            kind,
            node: rng.u8(1..=nodes),
            length: in_tenths(length),
            start: Duration::ZERO,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let [name, node, length, start] = text.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        let kind = match named_kinds().find(|(_, known)| *known == name) {
            Some((kind, _)) => kind,
            None => FaultKind::Loss(name.strip_prefix("loss")?.parse().ok()?),
        };
        let seconds = |word: &str| Duration::try_from_secs_f64(word.parse().ok()?).ok();
        Some(Self {
            kind,
            node: node.parse().ok()?,
            length: seconds(length)?,
            start: seconds(start)?,
        })
    }
}

/// When the daemon misses the token, when it evicts a node, and a token timeout after that.
pub(crate) fn daemon_timeouts(machines: &Containers) -> [Duration; 3] {
    let [token, consensus] = ["token", "consensus"].map(|name| {
        let value = machines.key(1, &format!("runtime.config.totem.{name}"));
        Duration::from_millis(value.parse().expect("a number"))
    });
    let eviction = token + consensus;
    [token, eviction, eviction + token]
}

fn named_kinds() -> impl Iterator<Item = (FaultKind, &'static str)> {
    KINDS
        .into_iter()
        .chain(PACEMAKER_KINDS)
        .chain(STATE_KINDS)
        .chain(NOT_DRAWN)
}

fn draw_length(rng: &mut Rng, timeouts: &[Duration]) -> Duration {
    if rng.u8(..3) == 0 {
        let longest = timeouts.iter().max().expect("there is a timeout");
        longest.mul_f64(rng.f64()).max(LENGTH_MIN)
    } else {
        let timeout = rng.choice(timeouts).expect("there is a timeout");
        timeout.mul_f64(0.85 + 0.45 * rng.f64())
    }
}

/// Log-uniform: a length is as likely to be between 1 and 2 s as between 10 and 20 s.
fn draw_seconds(rng: &mut Rng, least: f64, most: f64) -> Duration {
    let seconds = least * (most / least).powf(rng.f64());
    in_tenths(Duration::from_secs_f64(seconds))
}

/// Rounds down, so that the text form is short and exact.
fn in_tenths(time: Duration) -> Duration {
    time - Duration::from_nanos(u64::from(time.subsec_nanos() % 100_000_000))
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (named_kinds().find(|(kind, _)| kind == self), self) {
            (Some((_, name)), _) => f.write_str(name),
            (None, Self::Loss(percent)) => write!(f, "loss{percent}"),
            (None, _) => unreachable!("{self:?} has no name"),
        }
    }
}

impl fmt::Display for TimedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let length = self.length.as_millis() as f64 / 1000.0;
        let start = self.start.as_millis() as f64 / 1000.0;
        write!(f, "{}:{}:{length}:{start}", self.kind, self.node)
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.pad(&faults.join(" "))
    }
}

impl FromStr for Round {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |word| {
            TimedFault::parse(word)
                .ok_or_else(|| format!("{word:?} is not a fault such as cut:1:7.3:0"))
        };
        let faults: Result<_, _> = text.split_whitespace().map(parse).collect();
        faults.map(Self)
    }
}

const KINDS: [(FaultKind, &str); 15] = [
    (FaultKind::Cut, "cut"),
    (FaultKind::Mute, "mute"),
    (FaultKind::Deaf, "deaf"),
    (FaultKind::Loss(25), "loss"),
    (FaultKind::Split, "split"),
    (FaultKind::DeadSwitch, "switch"),
    (FaultKind::Stall, "stall"),
    (FaultKind::Crash, "crash"),
    (FaultKind::Restart, "restart"),
    (FaultKind::ApplicationStall, "app-stall"),
    (FaultKind::ApplicationCrash, "app-crash"),
    (FaultKind::ApplicationRestart, "app-restart"),
    (FaultKind::Pause, "pause"),
    (FaultKind::PowerLoss, "power"),
    (FaultKind::HungDisk, "disk"),
];
const PACEMAKER_KINDS: [(FaultKind, &str); 7] = [
    (FaultKind::ChildCrash("pacemaker-attrd"), "attrd"),
    (FaultKind::ChildCrash("pacemaker-based"), "based"),
    (FaultKind::ChildCrash("pacemaker-controld"), "controld"),
    (FaultKind::ChildCrash("pacemaker-execd"), "execd"),
    (FaultKind::ChildCrash("pacemaker-fenced"), "fenced"),
    (FaultKind::ChildCrash("pacemaker-schedulerd"), "schedulerd"),
    (FaultKind::DcCrash, "dc"),
];
const STATE_KINDS: [(FaultKind, &str); 2] = [
    (FaultKind::HungState, "state"),
    (FaultKind::SlowState, "slow"),
];
/// Further names in the text form. Another rate of loss is written as `loss10`.
const NOT_DRAWN: [(FaultKind, &str); 9] = [
    (FaultKind::Link(0), "link0"),
    (FaultKind::Link(1), "link1"),
    (FaultKind::Kill, "kill"),
    (FaultKind::Terminate, "term"),
    (FaultKind::Stop, "stop"),
    (FaultKind::BadFile, "bad-file"),
    (FaultKind::Freeze, "freeze"),
    (FaultKind::Solo, "solo"),
    (FaultKind::ApplicationCrash, "nofs"),
];

const LENGTH_MIN: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faults_of_a_round_overlap_and_its_text_repeats_it() {
        let timeouts = [3125, 15_000].map(Duration::from_millis);
        for seed in 0..1000 {
            let mut round = Round::draw(seed, 5, &timeouts);
            for pair in round.0.windows(2) {
                assert!(pair[1].start < pair[0].start + pair[0].length, "{round}");
            }
            round.draw_pacemaker_crashes(seed);
            round.draw_state_dir(seed, 4);
            assert_eq!(round.to_string().parse(), Ok(round));
        }
    }

    #[test]
    fn an_everyday_round_is_repeated_by_its_text() {
        for seed in 0..1000 {
            let round = Round::draw_everyday(seed, 3);
            assert_eq!(round.to_string().parse(), Ok(round));
        }
    }
}
