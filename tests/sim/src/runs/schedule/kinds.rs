//! Kinds of faults, and the actions that each consists of.

use std::time::Duration;

use protocol::ring::Phase;

use super::{Action, Moment, Scope, Trouble};
use crate::rng::Rng;

/// A kind of fault.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(missing_docs, reason = "each is described where it is drawn")]
pub enum Kind {
    Partition,
    OneWay,
    NonTransitive,
    Isolate,
    Flap,
    Nested,
    NestedTrap,
    NestedHole,
    Swizzle,
    Loss,
    PathLoss,
    Duplicates,
    Delay,
    Reorder,
    Damage,
    MtuCut,
    Choke,
    Crash,
    CrashInTurn,
    CrashAtStore,
    QuickRestart,
    LongPause,
    ShortPause,
    Freeze,
    ClockGap,
    ClockRate,
    Leave,
    Replay,
    Clients,
    Flood,
    SlowDisk,
    DiskFails,
    Heal,
}

/// All kinds except `Heal`, which is always enabled.
pub const KINDS: [Kind; 32] = [
    Kind::Partition,
    Kind::OneWay,
    Kind::NonTransitive,
    Kind::Isolate,
    Kind::Flap,
    Kind::Nested,
    Kind::NestedTrap,
    Kind::NestedHole,
    Kind::Swizzle,
    Kind::Loss,
    Kind::PathLoss,
    Kind::Duplicates,
    Kind::Delay,
    Kind::Reorder,
    Kind::Damage,
    Kind::MtuCut,
    Kind::Choke,
    Kind::Crash,
    Kind::CrashInTurn,
    Kind::CrashAtStore,
    Kind::QuickRestart,
    Kind::LongPause,
    Kind::ShortPause,
    Kind::Freeze,
    Kind::ClockGap,
    Kind::ClockRate,
    Kind::Leave,
    Kind::Replay,
    Kind::Clients,
    Kind::Flood,
    Kind::SlowDisk,
    Kind::DiskFails,
];

/// Actions with their delays after the first one.
type Script = Vec<(Duration, Action)>;

impl Kind {
    /// Draws one fault of this kind.
    pub fn draw(self, rng: &mut Rng, scope: &Scope) -> Script {
        let node = rng.index(scope.nodes);
        let other = other(rng, scope, node);
        let token = scope.token;
        let now = |action| vec![(Duration::ZERO, action)];
        match self {
            Self::Partition => now(divide(rng)),
            Self::OneWay => now(Action::Cut {
                from: node,
                to: other,
            }),
            Self::NonTransitive => now(Action::CutPair { one: node, other }),
            Self::Isolate => now(Action::Isolate { node }),
            Self::Flap => flap(rng, node, token),
            Self::Nested => nested(rng, scope),
            Self::NestedTrap => nested_trap(rng, scope),
            Self::NestedHole => nested_hole(rng, scope),
            Self::Swizzle => swizzle(rng, scope),
            Self::Loss => {
                let loss = *rng.pick(&[10, 100, 300, 400]);
                now(Action::Everywhere {
                    trouble: Trouble {
                        loss,
                        ..Trouble::default()
                    },
                })
            }
            Self::PathLoss => paths(rng, scope, |rng| Trouble {
                loss: rate(rng, 400),
                ..Trouble::default()
            }),
            Self::Duplicates => paths(rng, scope, |rng| Trouble {
                duplicate: rate(rng, 300),
                ..Trouble::default()
            }),
            Self::Delay => {
                let delay = rng.duration(Duration::ZERO..2 * token);
                now(Action::Path {
                    from: node,
                    to: other,
                    trouble: Trouble {
                        delay,
                        ..Trouble::default()
                    },
                })
            }
            Self::Reorder => paths(rng, scope, |rng| Trouble {
                reorder: rate(rng, 300),
                ..Trouble::default()
            }),
            Self::Damage if scope.sealed => paths(rng, scope, |rng| Trouble {
                flip: rate(rng, 200),
                truncate: rate(rng, 200),
                ..Trouble::default()
            }),
            Self::Damage => Vec::new(),
            Self::MtuCut => {
                let size_max = Some(100 + rng.index(usize::from(scope.netmtu)));
                now(Action::Path {
                    from: node,
                    to: other,
                    trouble: Trouble {
                        size_max,
                        ..Trouble::default()
                    },
                })
            }
            Self::Choke => {
                let trouble = Trouble {
                    loss: 200 + rate(rng, 600),
                    ..Trouble::default()
                };
                let end = rng.duration(Duration::from_millis(10)..token);
                let calm = Action::From {
                    node,
                    trouble: Trouble::default(),
                };
                vec![
                    (Duration::ZERO, Action::From { node, trouble }),
                    (end, calm),
                ]
            }
            Self::Crash => now(Action::Crash { node }),
            Self::CrashInTurn => now(Action::CrashAfter {
                node,
                effects: few(rng, 200),
            }),
            Self::CrashAtStore => {
                let moment = *rng.pick(&[Moment::BeforeStore, Moment::AfterStore]);
                let restart = rng.duration(Duration::ZERO..2 * token);
                vec![
                    (Duration::ZERO, Action::CrashAtStore { node, moment }),
                    // A change of membership makes the node write its ring sequence.
                    (Duration::from_millis(1), Action::Isolate { node: other }),
                    (3 * token, Action::Rejoin { node: other }),
                    (3 * token + restart, Action::Start { node }),
                ]
            }
            Self::QuickRestart => vec![
                (Duration::ZERO, Action::Crash { node }),
                (rng.duration(Duration::ZERO..token), Action::Start { node }),
            ],
            Self::LongPause => {
                let most = if rng.chance(100) {
                    Duration::from_secs(60)
                } else {
                    10 * token
                };
                now(Action::Pause {
                    node,
                    duration: rng.duration(token..most),
                })
            }
            Self::ShortPause => now(Action::Pause {
                node,
                duration: rng.duration(Duration::from_millis(20)..token),
            }),
            Self::Freeze => {
                let duration = rng.duration(Duration::from_millis(100)..4 * token);
                (0..scope.nodes)
                    .map(|node| (Duration::ZERO, Action::Pause { node, duration }))
                    .collect()
            }
            Self::ClockGap => now(Action::ClockGap {
                node,
                by: rng.duration(Duration::ZERO..3 * token),
            }),
            Self::ClockRate => {
                let ppm = i32::try_from(rng.below(1001)).unwrap_or_default() - 500;
                now(Action::ClockRate { node, ppm })
            }
            Self::Leave => now(Action::Leave { node }),
            Self::Replay => now(Action::Replay { count: 50 }),
            Self::Clients => vec![
                (Duration::ZERO, Action::KillClient { node }),
                (
                    rng.duration(Duration::ZERO..token),
                    Action::Connect { node: other },
                ),
            ],
            Self::Flood => now(Action::Flood {
                node,
                messages: 20 + rng.index(80),
            }),
            Self::SlowDisk => now(Action::SlowDisk { max: token }),
            Self::DiskFails => {
                let duration = rng.duration(Duration::from_millis(10)..3 * token);
                now(Action::DiskFails {
                    node,
                    duration: if duration > token {
                        Duration::MAX
                    } else {
                        duration
                    },
                })
            }
            Self::Heal => now(Action::Heal),
        }
    }
}

fn other(rng: &mut Rng, scope: &Scope, node: usize) -> usize {
    (node + 1 + rng.index(scope.nodes - 1)) % scope.nodes
}

fn few(rng: &mut Rng, end: u64) -> u32 {
    u32::try_from(rng.below(end)).unwrap_or_default()
}

fn rate(rng: &mut Rng, most: u64) -> u32 {
    few(rng, most + 1)
}

fn divide(rng: &mut Rng) -> Action {
    Action::Divide { sides: rng.next() }
}

/// A node is cut off and rejoins several times.
fn flap(rng: &mut Rng, node: usize, token: Duration) -> Script {
    let (mut script, mut at) = (Script::new(), Duration::ZERO);
    for _ in 0..5 {
        script.push((at, Action::Isolate { node }));
        at += rng.duration(Duration::ZERO..token);
        script.push((at, Action::Rejoin { node }));
        at += rng.duration(Duration::ZERO..token);
    }
    script
}

/// The first division is detected after the token timeout. The others happen while rings form and
/// recover.
fn nested(rng: &mut Rng, scope: &Scope) -> Script {
    let mut script = vec![(Duration::ZERO, divide(rng))];
    let mut at = scope.token + rng.duration(Duration::ZERO..Duration::from_millis(30));
    for _ in 0..rng.range(1..5) {
        script.push((at, Action::Fix));
        if rng.chance(700) {
            script.push((at, divide(rng)));
        } else {
            let node = rng.index(scope.nodes);
            script.push((
                at,
                Action::CrashAfter {
                    node,
                    effects: few(rng, 30),
                },
            ));
        }
        at += rng.duration(Duration::ZERO..Duration::from_millis(40));
    }
    script
}

/// A fault, followed by more faults at the moment when nodes enter Commit, Recovery or Operational.
fn nested_trap(rng: &mut Rng, scope: &Scope) -> Script {
    let mut script = Script::new();
    for _ in 0..rng.range(1..5) {
        let node = rng.index(scope.nodes);
        let phase = *rng.pick(&[
            Phase::Commit,
            Phase::Recovery,
            Phase::Recovery,
            Phase::Operational,
        ]);
        let after = rng.duration(Duration::ZERO..Duration::from_millis(8));
        let victim = rng.index(scope.nodes);
        let then = match rng.below(6) {
            0 => Action::Crash { node: victim },
            1 => Action::CrashAfter {
                node: victim,
                effects: few(rng, 12),
            },
            2 => Action::Isolate { node: victim },
            3 => Action::Cut {
                from: victim,
                to: other(rng, scope, victim),
            },
            _ => divide(rng),
        };
        script.push((
            Duration::ZERO,
            Action::Trap {
                node,
                phase,
                after,
                then: Box::new(then),
            },
        ));
    }
    script.push((Duration::from_millis(1), divide(rng)));
    script
}

/// A sender's large frames are lost, but its token is not, and then the sender fails. Frames that
/// other nodes sequenced after the lost ones leave a hole at the survivors. Then a survivor is cut
/// off during its recovery.
fn nested_hole(rng: &mut Rng, scope: &Scope) -> Script {
    let node = rng.index(scope.nodes);
    let size_max = Some(150 + rng.index(300));
    let gone = Duration::from_millis(5) + rng.duration(Duration::ZERO..Duration::from_millis(60));
    let mut script = vec![
        (
            Duration::ZERO,
            Action::From {
                node,
                trouble: Trouble {
                    size_max,
                    ..Trouble::default()
                },
            },
        ),
        (Duration::from_millis(1), Action::Burst { messages: 4 }),
        (gone / 2, Action::Burst { messages: 4 }),
        (
            gone,
            if rng.chance(500) {
                Action::Crash { node }
            } else {
                Action::Isolate { node }
            },
        ),
    ];
    for _ in 0..rng.range(1..4) {
        let watched = other(rng, scope, node);
        let after = rng.duration(Duration::ZERO..Duration::from_millis(6));
        let victim = other(rng, scope, node);
        let then = if rng.chance(700) {
            Action::Isolate { node: victim }
        } else {
            divide(rng)
        };
        let phase = *rng.pick(&[Phase::Recovery, Phase::Operational]);
        script.push((
            gone,
            Action::Trap {
                node: watched,
                phase,
                after,
                then: Box::new(then),
            },
        ));
    }
    script
}

/// Nodes are cut off one after the other and rejoin in another order. FoundationDB's simulator
/// calls this swizzle clogging.
fn swizzle(rng: &mut Rng, scope: &Scope) -> Script {
    let chosen: Vec<usize> = (0..scope.nodes).filter(|_| rng.chance(500)).collect();
    let (mut script, mut at) = (Script::new(), Duration::ZERO);
    for &node in &chosen {
        script.push((at, Action::Isolate { node }));
        at += rng.duration(Duration::ZERO..scope.token / 2);
    }
    let mut back = chosen;
    while !back.is_empty() {
        let node = back.swap_remove(rng.index(back.len()));
        script.push((at, Action::Rejoin { node }));
        at += rng.duration(Duration::ZERO..scope.token / 2);
    }
    script
}

/// Some directions get individual faults.
fn paths(rng: &mut Rng, scope: &Scope, mut trouble: impl FnMut(&mut Rng) -> Trouble) -> Script {
    let mut script = Script::new();
    for from in 0..scope.nodes {
        for to in (0..scope.nodes).filter(|to| *to != from) {
            if rng.chance(300) {
                script.push((
                    Duration::ZERO,
                    Action::Path {
                        from,
                        to,
                        trouble: trouble(rng),
                    },
                ));
            }
        }
    }
    script
}
