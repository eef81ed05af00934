//! The faults of one incident. Times are milliseconds since the start of the cluster, and nodes are
//! ids.

use std::collections::BTreeSet;

use api::NetworkFault;
use diagnosis::Nodes;

use crate::{rng::Rng, world::Timing};

/// When the first fault begins.
pub(super) const START: i64 = 6_000;

/// Faults begin and end at multiples of this.
pub(super) const TICK: i64 = 50;

/// Directed paths.
pub(super) type Paths = BTreeSet<(u32, u32)>;

/// A cluster, and what goes wrong in it.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The kind of incident.
    pub name: &'static str,
    /// The number of nodes.
    pub nodes: u32,
    /// The number of links.
    pub links: u8,
    /// The timeouts.
    pub timing: Timing,
    /// The cluster has a quorum device.
    pub has_device: bool,
    /// Crashes are announced by crash notices.
    pub has_notifiers: bool,
    /// Clients send messages.
    pub is_busy: bool,
    /// By how much the clock of each node is wrong at first.
    pub clock_errors: Vec<i64>,
    /// The faults. One that repeats has an entry for each time.
    pub faults: Vec<Fault>,
}

/// Something that is wrong for some time.
#[derive(Clone, Debug)]
pub struct Fault {
    /// What.
    pub kind: FaultKind,
    /// The nodes, unless it is a fault of paths only.
    pub nodes: Nodes,
    /// The paths that it affects.
    pub paths: Paths,
    /// Their link. `None`: all.
    pub link: Option<u8>,
    /// When it begins.
    pub start: i64,
    /// When it ends.
    pub end: i64,
}

/// The kinds of faults.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum FaultKind {
    /// The daemon is killed.
    Crash,
    /// The daemon is stopped.
    Stop,
    /// The machine is off.
    PowerLoss,
    /// The daemon is not scheduled.
    Pause,
    /// The machine is stopped, and its clocks with it.
    Freeze,
    /// The daemon is not scheduled for most of the time.
    Slow,
    /// The daemon is restarted with another key, and later with the right one.
    WrongKey,
    /// All packets are lost.
    Cut,
    /// So many of 1,000 packets are lost.
    Loss(u32),
    /// Larger IP packets are lost.
    Mtu(usize),
    /// All packets are lost, and the kernel of the node knows why.
    Local(NetworkFault),
    /// A client is disconnected.
    ClientDropped,
    /// corosync-qdevice is stopped.
    DeviceStopped,
    /// corosync-qdevice hangs.
    DeviceHung,
    /// corosync-qnetd is off.
    DeviceServerOff,
    /// The system clock is stepped by this much.
    ClockStep(i64),
}

impl Fault {
    /// A fault of these nodes.
    pub fn new(
        kind: FaultKind,
        nodes: impl IntoIterator<Item = u32>,
        start: i64,
        lasts: i64,
    ) -> Self {
        Self {
            kind,
            nodes: nodes.into_iter().collect(),
            paths: Paths::new(),
            link: None,
            start,
            end: start + lasts,
        }
    }

    pub(super) fn involves(&self, node: u32) -> bool {
        self.nodes.contains(&node)
            || self
                .paths
                .iter()
                .any(|(from, to)| *from == node || *to == node)
    }

    pub(super) fn is_on(&self, path: (u32, u32), link: u8) -> bool {
        self.paths.contains(&path) && self.link.is_none_or(|own| own == link)
    }

    /// Whether the daemon does not run, or is not scheduled.
    pub(super) const fn halts(&self) -> bool {
        use FaultKind::{Crash, Freeze, Pause, PowerLoss, Stop};
        matches!(self.kind, Crash | Stop | PowerLoss | Pause | Freeze)
    }

    /// Whether no packet passes on its paths.
    pub(super) const fn cuts(&self) -> bool {
        matches!(self.kind, FaultKind::Cut | FaultKind::Local(_))
    }
}

const KINDS: [&str; 25] = [
    "none",
    "crash",
    "crash loop",
    "stop",
    "power loss",
    "power loss of all",
    "pause",
    "pauses of all",
    "live migration",
    "slow machine",
    "wrong key",
    "cable",
    "cut of a pair",
    "partition",
    "one-way cut",
    "flapping",
    "packet loss",
    "link of two",
    "MTU",
    "local network",
    "dropped client",
    "quorum device",
    "fencing",
    "brief",
    "two faults",
];

impl Plan {
    /// A healthy cluster.
    pub fn healthy(nodes: u32) -> Self {
        Self {
            name: "none",
            nodes,
            links: 1,
            timing: Timing::fast(nodes as usize),
            has_device: false,
            has_notifiers: true,
            is_busy: false,
            clock_errors: vec![0; nodes as usize],
            faults: Vec::new(),
        }
    }

    /// Draws a cluster and an incident. A fifth of them have two faults, and a third have clocks
    /// that are wrong or jump.
    pub fn draw(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let name = if rng.chance(170) {
            "two faults"
        } else {
            *rng.pick(&KINDS)
        };
        let mut plan = Self {
            name,
            links: if rng.chance(200) { 2 } else { 1 },
            has_notifiers: rng.chance(850),
            is_busy: rng.chance(250),
            ..Self::healthy(*rng.pick(&[2, 2, 3, 3, 3, 3, 4, 5]))
        };
        plan.timing = Timing::shipped_for(seed, plan.nodes as usize).unwrap_or(plan.timing);
        if name == "two faults" {
            let kinds = &KINDS[1..KINDS.len() - 3];
            let (first, second) = (
                plan.faults_of(rng, kinds, START),
                time(rng, START, START + 8_000),
            );
            let second = plan.faults_of(rng, kinds, second);
            // A daemon cannot end, or be paused, twice at once.
            let restarts = |fault: &Fault| {
                fault.halts() || matches!(fault.kind, FaultKind::WrongKey | FaultKind::Slow)
            };
            let is_taken = |node: &u32| {
                first
                    .iter()
                    .any(|fault| restarts(fault) && fault.nodes.contains(node))
            };
            let is_free = |fault: &Fault| !restarts(fault) || !fault.nodes.iter().any(is_taken);
            plan.faults = second
                .into_iter()
                .filter(is_free)
                .chain(first.iter().cloned())
                .collect();
            // A freeze shows only in the clock of another daemon that runs through it.
            let is_lost = |node| {
                plan.faults
                    .iter()
                    .any(|fault| restarts(fault) && fault.nodes.contains(&node))
            };
            if (1..=plan.nodes).all(is_lost) {
                plan.faults
                    .iter_mut()
                    .filter(|fault| fault.kind == FaultKind::Freeze)
                    .for_each(|fault| fault.kind = FaultKind::Pause);
            }
        } else {
            plan.faults = plan.faults_of(rng, &[name], START);
        }
        if rng.chance(333) {
            let error = |rng: &mut Rng| {
                *rng.pick(&[-1, 1]) * *rng.pick(&[3_000, 40_000, 3_600_000, 90_000_000])
            };
            plan.clock_errors
                .iter_mut()
                .for_each(|own| *own = if rng.chance(300) { error(rng) } else { 0 });
            for _ in 0..rng.below(3) {
                let (node, at) = (
                    plan.node(rng),
                    time(rng, 2_000, plan.end().max(START + TICK)),
                );
                let is_paused = |fault: &Fault| {
                    matches!(fault.kind, FaultKind::Pause | FaultKind::Freeze)
                        && fault.nodes.contains(&node)
                        && (fault.start..=fault.end).contains(&at)
                };
                let step = Fault::new(FaultKind::ClockStep(error(rng)), [node], at, 0);
                plan.faults
                    .extend((!plan.faults.iter().any(is_paused)).then_some(step));
            }
        }
        plan
    }

    /// When the diagnosis is scored: shortly before the first fault ends for the last time, and
    /// well after all have ended.
    pub(super) fn moments(&self) -> [i64; 2] {
        let real = || {
            self.faults
                .iter()
                .filter(|fault| !matches!(fault.kind, FaultKind::ClockStep(_)))
        };
        let last = |one: &Fault| {
            real()
                .filter(|other| {
                    (&other.kind, &other.nodes, &other.paths) == (&one.kind, &one.nodes, &one.paths)
                })
                .map(|other| other.end)
                .max()
        };
        let during = real().filter_map(last).min().unwrap_or(START + 10_000);
        let is_measured =
            real().any(|fault| matches!(fault.kind, FaultKind::Loss(_) | FaultKind::Mtu(_)));
        [
            during - 2 * TICK,
            self.end().max(during) + self.extra_ms() + if is_measured { 20_000 } else { 7_000 },
        ]
    }

    /// By how much the peer timeout exceeds the second for which the lengths of faults are given.
    pub(super) fn extra_ms(&self) -> i64 {
        (api::milliseconds(self.timing.peer_timeout).cast_signed() - 1_000) / TICK * TICK
    }

    fn end(&self) -> i64 {
        self.faults
            .iter()
            .map(|fault| fault.end)
            .max()
            .unwrap_or(START)
    }

    fn node(&self, rng: &mut Rng) -> u32 {
        1 + u32::try_from(rng.below(self.nodes.into())).expect("few nodes")
    }

    fn faults_of(&mut self, rng: &mut Rng, kinds: &[&str], start: i64) -> Vec<Fault> {
        use FaultKind as Kind;
        let extra = self.extra_ms();
        let (node, all) = (self.node(rng), 1..=self.nodes);
        let others: Vec<u32> = all.clone().filter(|other| *other != node).collect();
        let (other, lasts, long) = (
            *rng.pick(&others),
            time(rng, 7_000, 14_000) + extra,
            time(rng, 25_000, 30_000) + extra,
        );
        let from = |one: &[u32], others: &[u32]| -> Paths {
            one.iter()
                .flat_map(|from| others.iter().map(|to| (*from, *to)))
                .collect()
        };
        let both = |one: &[u32], others: &[u32]| &from(one, others) | &from(others, one);
        let on = |kind, paths, lasts| Fault {
            paths,
            ..Fault::new(kind, [], start, lasts)
        };
        let of_node = |kind| Fault::new(kind, [node], start, lasts);
        let (cable, pair) = (both(&[node], &others), both(&[node], &[other]));
        let one_way = [
            from(&[node], &[other]),
            from(&[node], &others),
            from(&others, &[node]),
        ];
        let repeat = |rng: &mut Rng, fault: Fault, least, most| {
            let (mut faults, mut start) = (Vec::new(), start);
            for left in (0..3 + rng.below(3)).rev() {
                let end = start
                    + if left == 0 {
                        6_000 + extra
                    } else {
                        time(rng, least, most)
                    };
                faults.push(Fault {
                    start,
                    end,
                    ..fault.clone()
                });
                start = end + time(rng, 1_500, 5_000);
            }
            faults
        };
        vec![match *rng.pick(kinds) {
            "none" => return Vec::new(),
            "crash" => of_node(Kind::Crash),
            "crash loop" => return repeat(rng, of_node(Kind::Crash), 100, 2_000),
            "stop" => of_node(Kind::Stop),
            "power loss" => of_node(Kind::PowerLoss),
            "power loss of all" => {
                return all
                    .map(|node| {
                        Fault::new(Kind::PowerLoss, [node], start, lasts + time(rng, 0, 6_000))
                    })
                    .collect();
            }
            "pause" => of_node(Kind::Pause),
            "pauses of all" => {
                return repeat(rng, Fault::new(Kind::Pause, all, start, 0), 1_500, 9_000);
            }
            "live migration" => of_node(Kind::Freeze),
            "slow machine" => Fault::new(Kind::Slow, [node], start, 15_000),
            "wrong key" => of_node(Kind::WrongKey),
            "cable" => on(Kind::Cut, cable, lasts),
            "cut of a pair" => on(Kind::Cut, pair, lasts),
            "partition" if rng.chance(400) => on(
                Kind::Cut,
                all.clone()
                    .flat_map(|from| all.clone().map(move |to| (from, to)))
                    .filter(|(from, to)| from != to)
                    .collect(),
                lasts,
            ),
            "partition" => {
                let (left, right) = (
                    all.clone().filter(|id| id % 2 == 0),
                    all.filter(|id| id % 2 == 1),
                );
                on(
                    Kind::Cut,
                    both(&left.collect::<Vec<_>>(), &right.collect::<Vec<_>>()),
                    lasts,
                )
            }
            "one-way cut" => on(Kind::Cut, rng.pick(&one_way).clone(), lasts),
            "flapping" => {
                return repeat(rng, on(Kind::Cut, cable, 0), 1_600 + extra, 5_000 + extra);
            }
            "packet loss" => {
                let paths = rng
                    .pick(&[
                        cable.clone(),
                        cable,
                        pair,
                        one_way[1].clone(),
                        one_way[2].clone(),
                    ])
                    .clone();
                on(
                    Kind::Loss(*rng.pick(&[150, 200, 300, 450, 600])),
                    paths,
                    long,
                )
            }
            "link of two" => {
                self.links = 2;
                Fault {
                    link: Some(rng.chance(500).into()),
                    ..on(Kind::Cut, if rng.chance(700) { cable } else { pair }, lasts)
                }
            }
            "MTU" => on(
                Kind::Mtu(*rng.pick(&[400, 1_000, 1_280, 1_400])),
                if rng.chance(700) { cable } else { pair },
                long,
            ),
            "local network" => {
                let (fault, paths) = match rng.below(5) {
                    0 => (NetworkFault::InterfaceDown, cable),
                    1 => (NetworkFault::NoCarrier, cable),
                    2 => (NetworkFault::NoAddress, cable),
                    3 => (
                        NetworkFault::NoRoute { nodes: vec![other] },
                        one_way[0].clone(),
                    ),
                    _ => (NetworkFault::Filtered { nodes: others }, one_way[1].clone()),
                };
                Fault {
                    paths,
                    link: rng.chance(500).then_some(0),
                    ..of_node(Kind::Local(fault))
                }
            }
            "dropped client" => of_node(Kind::ClientDropped),
            "quorum device" => {
                self.has_device = true;
                rng.pick(&[
                    of_node(Kind::DeviceStopped),
                    of_node(Kind::DeviceHung),
                    Fault::new(Kind::DeviceServerOff, all, start, lasts),
                ])
                .clone()
            }
            "fencing" => {
                let fenced = Fault::new(
                    Kind::PowerLoss,
                    [node],
                    start + time(rng, 3_000, 8_000) + extra,
                    lasts,
                );
                return vec![on(Kind::Cut, cable, lasts), fenced];
            }
            "brief" => {
                let fault = rng
                    .pick(&[
                        of_node(Kind::Pause),
                        of_node(Kind::Crash),
                        of_node(Kind::PowerLoss),
                        on(Kind::Cut, cable, 0),
                        on(Kind::Cut, one_way[0].clone(), 0),
                    ])
                    .clone();
                Fault {
                    end: start + time(rng, 100, 2_500),
                    ..fault
                }
            }
            name => unreachable!("{name} is no single fault"),
        }]
    }
}

fn time(rng: &mut Rng, least: i64, most: i64) -> i64 {
    (least + rng.below((most - least).cast_unsigned()).cast_signed()) / TICK * TICK
}
