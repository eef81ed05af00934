//! A run with random faults. The seed determines nodes, network, clients and faults before the run
//! starts.

use std::{collections::BTreeMap, ops::AddAssign, time::Duration};

use protocol::{
    Instant, RingSeq,
    crypto::{ClusterKey, Protection},
    links::{LinkId, LinkMode, LinkSettings},
};

use crate::{
    administration::{self, Tally},
    case::Case,
    history::What,
    invariants::{self, Violation},
    liveness::Failed,
    network::{NetworkCounts, Quality},
    pacemaker::Stacks,
    points::Points,
    rng::Rng,
    schedule::{self, Action, DEGRADATIONS, Degradation, Scope, Timed, Trouble},
    selective::SelectiveLoss,
    workload::{Sizes, Workload},
    world::{Options, QueueLimits, Seed, Timing, World},
};

mod after;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// All violated properties.
    pub violations: Vec<Violation>,
    /// The run's fingerprint. Two runs of one seed must have the same.
    pub digest: u64,
    /// Totals of the run.
    pub counts: Counts,
    /// The rare situations that the run has reached.
    pub points: Points,
    /// What the administrator has done.
    pub tally: Tally,
}

/// Totals of one or several runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Virtual time.
    pub time: Duration,
    /// Events of the simulator.
    pub events: u64,
    /// Messages delivered to clients.
    pub deliveries: u64,
    /// Configurations installed, counted once for each node.
    pub memberships: u64,
    /// The most rings that any node installed after all faults had ended. For several runs, the
    /// maximum.
    pub rings_to_rest: u64,
    /// Actions of the schedule.
    pub actions: u64,
    /// Totals of the network.
    pub network: NetworkCounts,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.time += other.time;
        self.events += other.events;
        self.deliveries += other.deliveries;
        self.memberships += other.memberships;
        self.rings_to_rest = self.rings_to_rest.max(other.rings_to_rest);
        self.actions += other.actions;
        self.network += other.network;
    }
}

/// Everything that a seed determines before the run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The options of the cluster and its clients.
    pub options: Options,
    /// The number of nodes.
    pub nodes: usize,
    /// The faults. A reduced case has only some of them.
    pub schedule: Vec<Timed>,
    /// This node, or its link to the next one, has a long-lasting fault.
    degraded: Option<usize>,
    /// How long that fault lasts after all others have ended.
    degraded_for: Duration,
    /// After the run has settled, clients send again for a while.
    works_on: bool,
    /// For each node, whether it starts only with the first `Heal`. The others start at once.
    late: Vec<bool>,
    /// The ring sequence on all disks at the start.
    ring_seq: u64,
    /// Directions that stay cut for a while after the other faults, if the case includes asymmetry.
    deaf: Vec<(usize, usize)>,
    /// A machine with another cluster key is in the network, too.
    foreign: bool,
}

impl Plan {
    /// The plan that belongs to a seed.
    pub fn new(seed: u64, case: &Case) -> Self {
        let mut rng = Rng::new(seed ^ 0x7377_6172_6d00);
        let mut options = options(&mut rng);
        let drawn = match rng.below(MANY_NODES_ONE_IN) {
            0 => 9 + rng.index(16),
            _ => 2 + rng.index(7).min(rng.index(7)),
        };
        let nodes = case.nodes.unwrap_or(drawn);
        if nodes > 8 {
            // Large clusters create enough events without additional clients.
            options.groups.truncate(1);
            options.quality.delay = options.quality.delay.max(Duration::from_millis(1));
        }
        let shipped = Timing::shipped_for(seed, nodes);
        if let Some(timing) = shipped {
            let ring = crate::world::default_ring();
            options.timing = timing;
            options.window_size = ring.window_size;
            options.max_messages = ring.max_messages;
            options.idle_rotations = ring.seqno_unchanged_const;
            options.accelerated = ring.accelerated;
        }
        let late = (0..nodes).map(|_| rng.chance(100)).collect();
        let ring_seq = match rng.below(10) {
            0 => (1 << 16) - 40 + rng.below(40),
            1 => (1 << 32) - 40 + rng.below(40),
            _ => 0,
        };
        let sealed = !matches!(options.protection, Protection::Cleartext);
        let foreign = sealed && rng.chance(500);
        let (token, netmtu) = (options.timing.peer_timeout, options.netmtu);
        let scope = Scope {
            nodes,
            token,
            busy: case.busy(),
            sealed,
            netmtu,
        };
        let mut schedule = schedule::draw(&mut rng, &scope);
        let deaf = deaf(&mut rng, nodes);
        options.quorum = quorum(seed);
        options.crash_notifiers = seed.is_multiple_of(3);
        if seed % 7 == 2 && shipped.is_none() {
            let timing = &mut options.timing;
            timing.peer_timeout = timing.peer_timeout.max(timing.token_timeout * 2);
        }
        let (mut degraded, mut degraded_for) = (None, Duration::ZERO);
        if case.degraded && seed % 4 == 1 {
            degraded_for = case.busy() * 3 / 2;
            options.quorum.get_or_insert_default();
            let (node, actions) = ailment(seed, nodes, case.busy(), degraded_for);
            degraded = Some(node);
            schedule.extend(actions);
            schedule.sort_by_key(|timed| timed.at);
        }
        let works_on = case.degraded && seed % 4 == 2;
        if case.degraded && seed % 16 == 2 {
            // The token is never held, so links of small clusters exceed their replay windows.
            options.idle_rotations = 100_000;
        }
        if case.degraded && seed % 8 == 2 {
            // Small queues, which are often full.
            options.queue = QueueLimits {
                message: 10 << 10,
                queue: 12 << 10,
            };
            options.reads_on = true;
            options
                .workload
                .iter_mut()
                .for_each(|workload| workload.sizes = Sizes::Small);
        }
        options.links = case
            .links
            .map_or(if seed % 5 == 4 { 2 } else { 1 }, usize::from);
        if options.links > 1 {
            // The generator is separate, so that the plans of all other seeds do not depend on it.
            let mut rng = Rng::new(seed ^ 0x6c69_6e6b_7300);
            options.link_mode = *rng.pick(&LINK_MODES);
            options.link_priorities = std::array::from_fn(|_| *rng.pick(&[1, 2]));
            schedule::spread(&mut rng, &mut schedule, options.links, case.busy());
        }
        Self {
            options,
            nodes,
            schedule,
            degraded,
            degraded_for,
            works_on,
            late,
            ring_seq,
            deaf,
            foreign,
        }
    }

    /// The part of the plan that a reduced case keeps.
    fn reduced(mut self, case: &Case) -> Self {
        if let Some(kept) = &case.keep {
            let numbered = self.schedule.into_iter().enumerate();
            let kept = numbered.filter(|(number, _)| kept.0.binary_search(number).is_ok());
            self.schedule = kept.map(|(_, timed)| timed).collect();
        }
        self.nodes = case.first_nodes.unwrap_or(self.nodes).min(self.nodes);
        if case.smooth {
            self.options.quality = Quality::default();
        }
        if case.few_clients {
            self.options.groups.truncate(1);
            if let Some(workload) = &mut self.options.workload {
                workload.every = case.busy() * 2..case.busy() * 3;
                (workload.leaves, workload.dies) = (0, 0);
            }
        }
        self
    }
}

/// Runs the plan of a seed.
pub fn run(seed: Seed, case: &Case) -> Outcome {
    if case.administration {
        let plan = administration::Plan::draw(seed.value, case).reduced(case);
        return administration::run(seed, &plan);
    }
    let plan = Plan::new(seed.value, case).reduced(case);
    let names: Vec<String> = (1..=plan.nodes).map(name).collect();
    let workload = plan.options.workload.clone();
    let mut world = World::with_options(seed, names.iter().map(String::as_str), plan.options);
    if case.degraded {
        world.watch_health(plan.degraded);
    }
    if plan.foreign {
        let id = u32::try_from(plan.nodes + 1).expect("few nodes");
        world.add("foreign", id, false, 1);
        world.history.points.meet("foreign node with another key");
    }
    for index in 0..plan.nodes {
        world.set_disk(index, RingSeq(plan.ring_seq));
        if !plan.late.get(index).is_some_and(|late| *late) {
            world.start(index);
        }
    }
    let actions = plan.schedule.len() as u64;
    world.plan(plan.schedule);
    // Half of the seeds have quorum. The checks of a degraded case expect evicted nodes to return.
    let evictions = if world.options.quorum.is_some() && !case.degraded {
        Stacks::accompany(&mut world, plan.nodes, case.busy())
    } else {
        world.run_for(case.busy() + plan.degraded_for);
        Ok(())
    };
    let lasts = if case.asymmetry {
        lasts_although_deaf(&mut world, &plan.deaf)
    } else {
        Ok(())
    };
    let before = rings_told(&world);
    restore(&mut world);
    let came_to_rest = world.try_finish().and_then(|()| world.try_until_quorate());
    let rings_to_rest = rings_told(&world)
        .iter()
        .zip(&before)
        .map(|(after, before)| after - before)
        .max();
    let came_to_rest = came_to_rest.and_then(|()| match workload.filter(|_| plan.works_on) {
        Some(workload) => after::work_on(&mut world, workload),
        None => Ok(()),
    });
    let came_to_rest = came_to_rest.and_then(|()| after::blackout(&mut world));
    let mut violations = invariants::check(&world.history);
    violations.extend(evictions.err().map(|story| Violation {
        property: "fencing",
        story,
    }));
    violations.extend(lasts.err().map(|story| Violation {
        property: "asymmetry",
        story,
    }));
    if let Err(Failed(story)) = came_to_rest {
        violations.push(Violation {
            property: "liveness",
            story,
        });
    }
    let counts = Counts {
        rings_to_rest: rings_to_rest.unwrap_or_default(),
        actions,
        ..counts(&world)
    };
    if counts.rings_to_rest > RINGS_TO_REST_MAX {
        let story = format!(
            "{} rings at one node after all faults had ended",
            counts.rings_to_rest
        );
        violations.push(Violation {
            property: "liveness",
            story,
        });
    }
    let points = points(&world, plan.nodes, plan.ring_seq);
    Outcome {
        violations,
        digest: world.history.digest(),
        counts,
        points,
        tally: Tally::default(),
    }
}

/// Draws the options of the cluster and its clients.
fn options(rng: &mut Rng) -> Options {
    let token = *rng.pick(&[300, 1000, 1000, 3000]);
    let delay = *rng.pick(&[300, 1000, 2000, 5000]);
    let rate = |rng: &mut Rng, max: u64| match rng.below(2) {
        0 => 0,
        _ => u32::try_from(rng.below(max)).expect("a rate"),
    };
    let key = || ClusterKey(vec![7; 128].into());
    let (protection, sealed) = match rng.below(50) {
        0 => (Protection::Aes256Gcm(key()), true),
        1 | 2 => (Protection::HmacSha256(key()), true),
        _ => (Protection::Cleartext, false),
    };
    let quality = Quality {
        delay: Duration::from_micros(delay),
        jitter: Duration::from_micros(rng.range(1..delay)),
        loss: rate(rng, 20),
        duplicate: rate(rng, 20),
        reorder: rate(rng, 20),
        reorder_delay: Duration::from_micros(rng.range(1..20 * delay)),
        flip: if sealed { rate(rng, 20) } else { 0 },
        truncate: if sealed { rate(rng, 20) } else { 0 },
        size_max: None,
        late_above: None,
        selective: None,
    };
    let pace = *rng.pick(&[200, 1000, 1000, 4000]);
    let workload = Workload {
        every: Duration::from_millis(1)..Duration::from_millis(2 * pace),
        sizes: *rng.pick(&[
            Sizes::Tiny,
            Sizes::Tiny,
            Sizes::Small,
            Sizes::Small,
            Sizes::Small,
            Sizes::Mixed,
            Sizes::Mixed,
            Sizes::Huge,
        ]),
        safe: *rng.pick(&[0, 200, 500, 1000]),
        leaves: rate(rng, 20),
        dies: rate(rng, 20),
    };
    // Huge messages in the smallest frames would take too long.
    let huge = workload.sizes == Sizes::Huge;
    let timing = Timing::for_token(Duration::from_millis(token));
    let heartbeat = timing.peer_timeout / u32::try_from(rng.range(4..8)).expect("few");
    Options {
        proxmox_hosts: 0,
        arbiters: Vec::new(),
        preferred: None,
        timing: Timing {
            heartbeat: heartbeat.min(Duration::from_millis(500)),
            ..timing
        },
        protection,
        quality,
        // `Plan::new` gives some clusters several links.
        links: 1,
        link_mode: LinkMode::default(),
        link_priorities: [LinkSettings::PRIORITY_DEFAULT; LinkId::COUNT],
        disk: Duration::from_micros(100)..Duration::from_millis(*rng.pick(&[1, 10, 100])),
        queue: QueueLimits::default(),
        reads_on: false,
        netmtu: *rng.pick(if huge {
            &[1500, 9000][..]
        } else {
            &[576, 1500, 1500, 9000]
        }),
        window_size: *rng.pick(&[50, 50, 300]),
        max_messages: *rng.pick(if huge { &[17, 17][..] } else { &[5, 17, 17] }),
        idle_rotations: *rng.pick(&[1, 2, 30]),
        drift: *rng.pick(&[0, 100, 500]),
        quorum: None,
        votes: Vec::new(),
        groups: match rng.below(4) {
            0 | 1 => vec!["alpha"],
            2 => vec!["alpha", "beta"],
            _ => vec!["alpha", "alpha", "beta"],
        },
        workload: Some(workload),
        releases: BTreeMap::new(),
        closed_ports: delay != 1000,
        crash_notifiers: false,
        trace_datagrams: false,
        hosts: crate::world::HostCosts::FAST,
        accelerated: rng.chance(800),
    }
}

/// Draws quorum options for some clusters. The generator is separate, so that the rest of a seed's
/// plan does not depend on it.
fn quorum(seed: u64) -> Option<votes::Options> {
    let mut rng = Rng::new(seed ^ 0x766f_7465_7300);
    let plain = votes::Options {
        last_man_standing_window: Some(Duration::from_secs(2)),
        wait_for_all: rng.chance(300).then_some(true),
        ..votes::Options::default()
    };
    let tie_breaker = Some(votes::TieBreaker::Lowest);
    Some(match rng.below(8) {
        0..4 => return None,
        4 => plain,
        5 => votes::Options {
            tie_breaker,
            ..plain
        },
        6 => votes::Options {
            last_man_standing: true,
            tie_breaker,
            ..plain
        },
        _ => votes::Options {
            allow_downscale: true,
            expected_votes: Some(1),
            ..plain
        },
    })
}

/// Draws a long-lasting fault of a node or a link. It continues for a while after all other faults
/// have ended. The generator is separate.
fn ailment(seed: u64, nodes: usize, busy: Duration, alone: Duration) -> (usize, Vec<Timed>) {
    let mut rng = Rng::new(seed ^ 0x7369_636b_0000);
    let (_, degradation): &(&str, Degradation) = rng.pick(&DEGRADATIONS);
    let node = rng.index(nodes);
    let mut actions = match seed % 3 {
        0 => vec![Timed {
            at: rng.duration(Duration::ZERO..busy),
            action: selective_loss(&mut rng, node, nodes),
        }],
        _ => degradation.draw(&mut rng, node, nodes, busy + alone),
    };
    actions.push(Timed {
        at: busy,
        action: Action::Heal,
    });
    (node, actions)
}

/// Draws a loss that always hits the same frames of a node: those that it sends, receives, or
/// exchanges with the next node. The sizes spare most tokens and joins.
fn selective_loss(rng: &mut Rng, node: usize, nodes: usize) -> Action {
    let least = *rng.pick(&[450, 600, 1000]);
    let sized = SelectiveLoss::Sized(least, usize::MAX);
    let loss = *rng.pick(&[
        SelectiveLoss::Offloaded,
        sized,
        sized,
        SelectiveLoss::Content,
    ]);
    let (trouble, none) = (
        Trouble {
            selective: Some(loss),
            ..Trouble::default()
        },
        Trouble::default(),
    );
    match rng.below(3) {
        0 => Action::Degraded {
            node,
            sends: trouble,
            receives: none,
        },
        1 => Action::Degraded {
            node,
            sends: none,
            receives: trouble,
        },
        _ => Action::DegradedPair {
            one: node,
            other: (node + 1) % nodes,
            trouble,
        },
    }
}

/// Draws directions to cut. Between two nodes, one direction or both may be cut.
fn deaf(rng: &mut Rng, nodes: usize) -> Vec<(usize, usize)> {
    let pairs = (0..nodes).flat_map(|a| (a + 1..nodes).map(move |b| (a, b)));
    let mut cuts = Vec::new();
    for (a, b) in pairs {
        match rng.below(8) {
            0 => cuts.push((a, b)),
            1 => cuts.push((b, a)),
            2 => cuts.extend([(a, b), (b, a)]),
            _ => {}
        }
    }
    cuts
}

/// While the reachability does not change, rings must stop changing, and the members of each ring
/// must all reach each other. Amir et al. 1995 assume that reachability is transitive; L6 of our
/// list is the requirement for networks where it is not.
fn lasts_although_deaf(world: &mut World, deaf: &[(usize, usize)]) -> Result<(), String> {
    restore(world);
    deaf.iter().for_each(|&(from, to)| world.cut_path(from, to));
    world.run_for(world.options.timing.settle_max() * 3);
    let before = world.rings();
    world.run_for(world.options.timing.settle_max());
    let after = world.rings();
    if before != after {
        return Err(format!(
            "rings change although the network does not: {before:?}, {after:?}"
        ));
    }
    let index = |id: &u32| {
        world
            .nodes()
            .iter()
            .position(|node| node.identity.id.get() == *id)
    };
    for (ring, members) in after.values().flatten() {
        let members: Vec<usize> = members.iter().filter_map(index).collect();
        let pairs = members
            .iter()
            .flat_map(|a| members.iter().map(move |b| (*a, *b)));
        if let Some((from, to)) = pairs.into_iter().find(|(a, b)| !world.reach(*a, *b)) {
            return Err(format!(
                "in ring {ring} of {members:?}, {from} does not reach {to}"
            ));
        }
    }
    Ok(())
}

/// Ends all faults.
fn restore(world: &mut World) {
    world.options.disk = Duration::from_micros(100)..Duration::from_millis(10);
    // The base quality still includes some loss, which a ring must tolerate.
    world.heal();
    world.fix_disks();
    world.end_faults();
    world.start_all();
}

/// The number of rings that the watching clients of each node were notified of.
fn rings_told(world: &World) -> Vec<u64> {
    let mut told = vec![0; world.nodes().len()];
    for client in world
        .history
        .clients
        .values()
        .filter(|client| client.watcher)
    {
        let rings = client
            .seen
            .iter()
            .filter(|seen| matches!(seen.what, What::Totem { .. }));
        told[client.node] += rings.count() as u64;
    }
    told
}

pub(crate) fn counts(world: &World) -> Counts {
    let seen = world
        .history
        .clients
        .values()
        .flat_map(|client| &client.seen);
    Counts {
        time: world.now().since(Instant::ZERO),
        events: world.events(),
        deliveries: seen
            .filter(|seen| matches!(seen.what, What::Delivered { .. }))
            .count() as u64,
        memberships: world.history.rings.points.count("installed"),
        rings_to_rest: 0,
        actions: 0,
        network: world.network_counts(),
    }
}

fn points(world: &World, nodes: usize, ring_seq: u64) -> Points {
    let mut points = world.history.points.clone();
    points += &world.history.rings.points;
    let network = world.network_counts();
    points.meet_times("datagram lost", network.lost);
    points.meet_times("datagram cut", network.cut);
    points.meet_times("datagram doubled", network.duplicated);
    points.meet_times("datagram overtaken", network.reordered);
    points.meet_times("datagram damaged", network.damaged);
    points.meet_times("datagram too large", network.oversize);
    points.meet_times("more than eight nodes", u64::from(nodes > 8));
    points.meet_times("ring sequence near 2^16", u64::from(ring_seq >> 15 == 1));
    points.meet_times("ring sequence near 2^32", u64::from(ring_seq >> 31 == 1));
    match world.options.protection {
        Protection::Aes256Gcm(_) => points.meet("sealed with AES-256-GCM"),
        Protection::HmacSha256(_) => points.meet("authenticated with HMAC-SHA-256"),
        Protection::Cleartext => {}
    }
    points
}

/// The names are a to h, and numbers from n9 on.
fn name(number: usize) -> String {
    let letter = u8::try_from(number)
        .ok()
        .filter(|number| *number <= 8)
        .map(|number| b'a' + number - 1);
    letter.map_or_else(
        || format!("n{number}"),
        |letter| char::from(letter).to_string(),
    )
}

/// A node's own first ring, the merges, and an allowance for loss. A higher number means that rings
/// do not settle.
const RINGS_TO_REST_MAX: u64 = 12;
/// The modes of clusters with several links. Most clusters have the default one.
const LINK_MODES: [LinkMode; 4] = [
    LinkMode::Passive,
    LinkMode::Passive,
    LinkMode::Active,
    LinkMode::RoundRobin,
];
/// One in this many seeds has more than eight nodes.
const MANY_NODES_ONE_IN: u64 = 50;
