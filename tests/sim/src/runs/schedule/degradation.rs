//! A node or a link that is faulty for minutes but does not fail completely.

use std::{ops::Range, time::Duration};

use super::{Action, Timed, Trouble};
use crate::rng::Rng;

/// The kind of long-lasting fault.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Degradation {
    /// The node loses datagrams, per 1,000.
    Loses {
        /// Of the datagrams that it sends.
        sent: u32,
        /// Of the datagrams sent to it.
        received: u32,
    },
    /// Datagrams are delayed in both directions. The delay changes every second.
    Late(Range<Duration>),
    /// The node's process pauses for 0.3 to 3 s, every 2 to 15 s.
    Pauses,
    /// The node's machine pauses in the same way, and its clock does not count the time.
    Stalls,
    /// The node's process crashes after this time and is started again one second later.
    CrashLoop(Duration),
    /// The link between the node and the next one loses datagrams, per 1,000.
    Link(u32),
    /// Each write of the node takes this long.
    SlowDisk(Range<Duration>),
    /// No write of the node completes.
    DeadDisk,
}

/// All faults of a node or a link, with their names in reports.
pub const DEGRADATIONS: [(&str, Degradation); 20] = [
    (
        "loses 20 %",
        Degradation::Loses {
            sent: 200,
            received: 200,
        },
    ),
    (
        "loses 40 %",
        Degradation::Loses {
            sent: 400,
            received: 400,
        },
    ),
    (
        "loses 60 %",
        Degradation::Loses {
            sent: 600,
            received: 600,
        },
    ),
    (
        "loses 70 %",
        Degradation::Loses {
            sent: 700,
            received: 700,
        },
    ),
    (
        "loses 80 %",
        Degradation::Loses {
            sent: 800,
            received: 800,
        },
    ),
    (
        "loses 95 %",
        Degradation::Loses {
            sent: 950,
            received: 950,
        },
    ),
    (
        "loses 90 % of what it sends",
        Degradation::Loses {
            sent: 900,
            received: 0,
        },
    ),
    (
        "loses 90 % of what it receives",
        Degradation::Loses {
            sent: 0,
            received: 900,
        },
    ),
    (
        "late by 300 to 450 ms each way",
        Degradation::Late(ms(300)..ms(450)),
    ),
    (
        "late by 600 to 900 ms each way",
        Degradation::Late(ms(600)..ms(900)),
    ),
    (
        "late by 0.1 to 2 s each way",
        Degradation::Late(ms(100)..ms(2000)),
    ),
    ("is paused now and then", Degradation::Pauses),
    ("is paused, and so does its clock", Degradation::Stalls),
    ("crash loop, lives 1 s", Degradation::CrashLoop(ms(1000))),
    ("crash loop, lives 5 s", Degradation::CrashLoop(ms(5000))),
    ("crash loop, lives 15 s", Degradation::CrashLoop(ms(15_000))),
    ("one link loses 80 %", Degradation::Link(800)),
    (
        "writes take 0.2 to 2 s",
        Degradation::SlowDisk(ms(200)..ms(2000)),
    ),
    (
        "writes take 5 to 20 s",
        Degradation::SlowDisk(ms(5000)..ms(20_000)),
    ),
    ("writes never end", Degradation::DeadDisk),
];

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

impl Degradation {
    /// Whether the fault affects only disk writes. It then shows only when rings are formed.
    pub fn is_of_the_disk(&self) -> bool {
        matches!(self, Self::SlowDisk(_) | Self::DeadDisk)
    }

    /// The actions that apply this fault to `node` of `nodes` for `duration`.
    pub fn draw(&self, rng: &mut Rng, node: usize, nodes: usize, duration: Duration) -> Vec<Timed> {
        let once = |action| {
            vec![Timed {
                at: Duration::ZERO,
                action,
            }]
        };
        let lossy = |loss| Trouble {
            loss,
            ..Trouble::default()
        };
        match self {
            Self::Loses { sent, received } => once(Action::Degraded {
                node,
                sends: lossy(*sent),
                receives: lossy(*received),
            }),
            Self::Late(range) => again_and_again(duration, || {
                let late = Trouble {
                    delay: rng.duration(range.clone()),
                    ..Trouble::default()
                };
                (
                    ms(1000),
                    vec![(
                        Duration::ZERO,
                        Action::Degraded {
                            node,
                            sends: late,
                            receives: late,
                        },
                    )],
                )
            }),
            Self::Pauses | Self::Stalls => again_and_again(duration, || {
                let calm = rng.duration(ms(2000)..ms(15_000));
                let duration = rng.duration(ms(300)..ms(3000));
                let action = match self {
                    Self::Stalls => Action::Stall { node, duration },
                    _ => Action::Pause { node, duration },
                };
                (calm + duration, vec![(calm, action)])
            }),
            Self::CrashLoop(lives) => again_and_again(duration, || {
                let down = ms(1000);
                (
                    *lives + down,
                    vec![
                        (*lives, Action::Crash { node }),
                        (*lives + down, Action::Start { node }),
                    ],
                )
            }),
            Self::Link(loss) => once(Action::DegradedPair {
                one: node,
                other: (node + 1) % nodes,
                trouble: lossy(*loss),
            }),
            Self::SlowDisk(range) => once(Action::DiskTakes {
                node,
                least: range.start,
                most: range.end,
            }),
            Self::DeadDisk => once(Action::DiskTakes {
                node,
                least: duration * 2,
                most: duration * 3,
            }),
        }
    }
}

/// Repeats what `round` draws until `duration` is over. `round` also returns its own length.
fn again_and_again(
    duration: Duration,
    mut round: impl FnMut() -> (Duration, Vec<(Duration, Action)>),
) -> Vec<Timed> {
    let (mut all, mut start) = (Vec::new(), Duration::ZERO);
    while start < duration {
        let (length, actions) = round();
        all.extend(actions.into_iter().map(|(after, action)| Timed {
            at: start + after,
            action,
        }));
        start += length;
    }
    all
}
