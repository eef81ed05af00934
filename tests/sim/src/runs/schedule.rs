//! The faults of a run and their times: a list of actions, drawn from the seed before the run
//! starts.
//!
//! Nothing is drawn during the run, so single actions can be removed without a change of the
//! others. `shrink` depends on that. A fault that consists of several steps, such as a restart, is
//! several actions.

use std::{fmt, time::Duration};

use protocol::ring::Phase;

use crate::{rng::Rng, selective::SelectiveLoss};

mod degradation;
mod kinds;
mod links;

pub use degradation::{DEGRADATIONS, Degradation};
pub use kinds::{KINDS, Kind};
pub use links::spread;

/// Faults of a path in addition to its normal quality. Rates are per 1,000 datagrams.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Trouble {
    /// Datagrams lost.
    pub loss: u32,
    /// Datagrams delivered twice.
    pub duplicate: u32,
    /// Datagrams delayed so that others overtake them.
    pub reorder: u32,
    /// Datagrams with one bit changed. Applied only if datagrams are authenticated.
    pub flip: u32,
    /// Datagrams truncated. Applied only if datagrams are authenticated.
    pub truncate: u32,
    /// Additional delay of every datagram.
    pub delay: Duration,
    /// The largest datagram in bytes that passes.
    pub size_max: Option<usize>,
    /// Datagrams that are always lost.
    pub selective: Option<SelectiveLoss>,
}

/// The moment of a crash around a write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Moment {
    /// The process ends when it has requested the write.
    BeforeStore,
    /// The process ends when the write is durable, before the node is notified.
    AfterStore,
}

/// One action on a cluster. Nodes are indices. An action on a node that does not exist has no
/// effect.
#[derive(Clone, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "the fields say what they are")]
pub enum Action {
    /// Cuts all paths between nodes whose bits in `sides` differ.
    Divide { sides: u64 },
    /// Cuts one direction between two nodes.
    Cut { from: usize, to: usize },
    /// Cuts both directions between two nodes.
    CutPair { one: usize, other: usize },
    /// Cuts a node off from all others.
    Isolate { node: usize },
    /// Restores all paths of a node.
    Rejoin { node: usize },
    /// Cuts all paths.
    SwitchFails,
    /// Ends all cuts.
    Fix,
    /// Ends all cuts and all other faults of paths and disks, and starts all nodes that are off.
    Heal,
    /// Every path has this trouble.
    Everywhere { trouble: Trouble },
    /// One direction has this trouble.
    Path {
        from: usize,
        to: usize,
        trouble: Trouble,
    },
    /// Everything that a node sends has this trouble.
    From { node: usize, trouble: Trouble },
    /// A node's process ends.
    Crash { node: usize },
    /// A node's process ends after this many more effects, in the middle of its work.
    CrashAfter { node: usize, effects: u32 },
    /// A node's process ends around its next write.
    CrashAtStore { node: usize, moment: Moment },
    /// A node starts if it is off.
    Start { node: usize },
    /// A node's process is paused.
    Pause { node: usize, duration: Duration },
    /// A node's machine is paused, and its clock does not count the time.
    Stall { node: usize, duration: Duration },
    /// A node's clock jumps ahead, as after a suspend.
    ClockGap { node: usize, by: Duration },
    /// A node's clock runs fast by this many parts per million.
    ClockRate { node: usize, ppm: i32 },
    /// A node leaves the cluster gracefully.
    Leave { node: usize },
    /// Copies of earlier datagrams are delivered again.
    Replay { count: usize },
    /// A client's process on the node ends.
    KillClient { node: usize },
    /// A client connects to the node.
    Connect { node: usize },
    /// Each client sends this many messages at once.
    Burst { messages: usize },
    /// The clients of one node send this many messages at once.
    Flood { node: usize, messages: usize },
    /// Writes take up to this long.
    SlowDisk { max: Duration },
    /// A node's writes fail for this time and are repeated; with [`Duration::MAX`], until `Heal`.
    DiskFails { node: usize, duration: Duration },
    /// A node's writes take this long from now on.
    DiskTakes {
        node: usize,
        least: Duration,
        most: Duration,
    },
    /// All paths from and to a node have this trouble. `Heal` does not end it.
    Degraded {
        node: usize,
        sends: Trouble,
        receives: Trouble,
    },
    /// Both directions between two nodes have this trouble. `Heal` does not end it.
    DegradedPair {
        one: usize,
        other: usize,
        trouble: Trouble,
    },
    /// The action has an effect on this link only. It must be one that acts on paths.
    OnLink { link: usize, action: Box<Action> },
    /// When a node enters a phase, `then` follows after a delay. Each trap is triggered once.
    Trap {
        node: usize,
        phase: Phase,
        after: Duration,
        then: Box<Action>,
    },
}

impl Action {
    /// The name of the action, without its parameters.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Divide { .. } => "divide",
            Self::Cut { .. } => "one-way cut",
            Self::CutPair { .. } => "cut of a pair",
            Self::Isolate { .. } => "isolate",
            Self::Rejoin { .. } => "rejoin",
            Self::SwitchFails => "switch fails",
            Self::Fix => "fix",
            Self::Heal => "heal",
            Self::Everywhere { .. } => "trouble everywhere",
            Self::Path { .. } => "trouble on a path",
            Self::From { .. } => "trouble of a sender",
            Self::Crash { .. } => "crash",
            Self::CrashAfter { .. } => "crash in the middle of a turn",
            Self::CrashAtStore {
                moment: Moment::BeforeStore,
                ..
            } => "crash before a write",
            Self::CrashAtStore {
                moment: Moment::AfterStore,
                ..
            } => "crash after a write",
            Self::Start { .. } => "start",
            Self::Pause { .. } => "pause",
            Self::Stall { .. } => "clock stopped",
            Self::ClockGap { .. } => "clock gap",
            Self::ClockRate { .. } => "clock rate",
            Self::Leave { .. } => "leave",
            Self::Replay { .. } => "replay",
            Self::KillClient { .. } => "client dies",
            Self::Connect { .. } => "client connects",
            Self::Burst { .. } => "burst",
            Self::Flood { .. } => "flood",
            Self::SlowDisk { .. } => "slow disk",
            Self::DiskFails { .. } => "disk fails",
            Self::DiskTakes { .. } => "slow disk of a node",
            Self::Degraded { .. } => "degraded node",
            Self::DegradedPair { .. } => "degraded link",
            Self::OnLink { .. } => "fault of one link",
            Self::Trap { .. } => "trap",
        }
    }

    /// The same action, restricted to one link if it acts on paths.
    #[must_use]
    pub fn on_link(self, link: usize) -> Self {
        match self {
            Self::Divide { .. }
            | Self::Cut { .. }
            | Self::CutPair { .. }
            | Self::Isolate { .. }
            | Self::Rejoin { .. }
            | Self::SwitchFails
            | Self::Fix
            | Self::Everywhere { .. }
            | Self::Path { .. }
            | Self::From { .. }
            | Self::Degraded { .. }
            | Self::DegradedPair { .. } => Self::OnLink {
                link,
                action: Box::new(self),
            },
            Self::Trap {
                node,
                phase,
                after,
                then,
            } => Self::Trap {
                node,
                phase,
                after,
                then: Box::new(then.on_link(link)),
            },
            other => other,
        }
    }
}

/// An action and its time.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Timed {
    /// The time since the start of the run.
    pub at: Duration,
    /// The action to carry out.
    pub action: Action,
}

impl fmt::Display for Timed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:9.4} s {:?}", self.at.as_secs_f64(), self.action)
    }
}

/// The parameters from which a schedule is drawn.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// The number of nodes.
    pub nodes: usize,
    /// The token timeout.
    pub token: Duration,
    /// The time during which faults start.
    pub busy: Duration,
    /// Datagrams are authenticated, so damaged ones may be delivered.
    pub sealed: bool,
    /// The largest IP packet, in bytes.
    pub netmtu: u16,
}

/// Draws a schedule. Only some kinds of faults are enabled in each run, so that rare combinations
/// occur often enough (Groce et al. 2012, "Swarm Testing").
pub fn draw(rng: &mut Rng, scope: &Scope) -> Vec<Timed> {
    let enabled: Vec<Kind> = KINDS.into_iter().filter(|_| rng.chance(500)).collect();
    let mut schedule = Vec::new();
    let mut at = Duration::ZERO;
    loop {
        at += rng.duration(CALM);
        if at >= scope.busy {
            break;
        }
        // Messages that are on their way during a fault may be lost, so send some around it.
        for _ in 0..rng.below(4) {
            let at =
                (at + rng.duration(Duration::ZERO..BURST_LEAD)).saturating_sub(BURST_LEAD * 3 / 4);
            schedule.push(Timed {
                at,
                action: Action::Burst {
                    messages: 1 + rng.index(4),
                },
            });
        }
        let kind = if enabled.is_empty() || rng.chance(250) {
            Kind::Heal
        } else {
            *rng.pick(&enabled)
        };
        for (after, action) in kind.draw(rng, scope) {
            schedule.push(Timed {
                at: at + after,
                action,
            });
        }
    }
    schedule.sort_by_key(|timed| timed.at);
    schedule
}

/// The time between two faults.
const CALM: std::ops::Range<Duration> = Duration::from_millis(200)..Duration::from_millis(4000);
/// The time around a fault in which messages are sent.
const BURST_LEAD: Duration = Duration::from_millis(20);
