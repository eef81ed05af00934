//! Exhaustive search: two partitions of a cluster never have quorum at the same time.
//!
//! For each set of features, the search tries every sequence of events up to a certain depth. Small clusters split and
//! merge, nodes restart, messages are lost at the worst moment, and configuration files change.
//!
//! A partition is a set of nodes that have assembled. A node outside of all partitions is down, paused or between two
//! configurations. The quorum lease of its clients has expired.
//!
//! A message that creates a voter set reaches all members, or the partition ends while it is in flight. Then there
//! are two cases, as extended virtual synchrony guarantees for safe messages:
//!
//! - Some members have it as certain, and all others as pending.
//! - Any of the members have it as pending, and none as certain.
//!
//! No member has a voter set as certain before all have stored it. A restarted node may have lost everything that it
//! received since it last had to store something.
//!
//! If an operator overrides votes, or `two_node` is set, two partitions with quorum are allowed. The search finds them
//! with `two_node`, which shows that it works.

#![expect(clippy::disallowed_types, reason = "a search, not a part of a node: it may hash and take time")]

mod world;

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use votes::{DeviceOptions, Options, TieBreaker, Voter};

use self::world::{Step, World};

/// A cluster: the configuration files that its nodes may have, and the depth of the search.
struct Cluster {
    name: &'static str,
    /// All configuration files, in the order in which an operator would install them. Nodes start with the first one.
    files: Vec<Options>,
    nodes: u32,
    depth: u8,
    /// Whether operators change votes.
    weighs: bool,
    careless: Careless,
}

/// A deliberate fault that the search must detect.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Careless {
    /// No fault.
    No,
    /// Voter sets that are delivered as pending are lost.
    InDoubt,
    /// Votes are never stored.
    Stores,
    /// A voter set takes effect before all members have stored it.
    Waits,
    /// A node that restarts uses a postponed file at once.
    Postpones,
}

/// All ways to distribute `count` nodes over partitions, or over none.
fn groupings(count: u32) -> Vec<Vec<Vec<u32>>> {
    let mut all = vec![Vec::new()];
    for node in 1..=count {
        let mut next: Vec<Vec<Vec<u32>>> = Vec::new();
        for grouping in &all {
            next.push(grouping.clone());
            for place in 0..=grouping.len() {
                let mut grouping = grouping.clone();
                match grouping.get_mut(place) {
                    Some(part) => part.push(node),
                    None => grouping.push(vec![node]),
                }
                next.push(grouping);
            }
        }
        all = next;
    }
    all
}

/// The state of a search: the visited states, and the first violation.
struct Search<'a> {
    cluster: &'a Cluster,
    groupings: Vec<Vec<Vec<u32>>>,
    /// For each visited state, the remaining depth at that time.
    seen: HashMap<u64, u8, BuildHasherDefault<Fast>>,
    cases: u64,
    trace: Vec<Step>,
    violation: Option<String>,
}

impl Search<'_> {
    fn go(&mut self, world: &World, depth: u8) {
        if depth == 0 || self.violation.is_some() {
            return;
        }
        if self.seen.insert(world.hash(), depth).is_some_and(|before| before >= depth) {
            return;
        }
        let mut steps: Vec<Step> = self.groupings.iter().cloned().map(Step::Regroup).collect();
        world.steps(self.cluster, &mut steps);
        for step in steps {
            let mut next = world.clone();
            next.take(self.cluster, &step);
            self.cases += 1;
            self.trace.push(step);
            self.check(&next);
            self.go(&next, depth - 1);
            self.trace.pop();
            if self.violation.is_some() {
                return;
            }
        }
    }

    fn check(&mut self, world: &World) {
        let quorate: Vec<_> = world.parts().filter(|part| part.verdict().is_quorate()).collect();
        if quorate.len() > 1 {
            let parts: Vec<Vec<u32>> = quorate
                .iter()
                .map(|part| part.members().iter().map(|vote_report| vote_report.node).collect())
                .collect();
            let steps: Vec<String> = self.trace.iter().map(|step| format!("  {step:?}")).collect();
            self.violation = Some(format!(
                "{}: {parts:?} have quorum together after\n{}",
                self.cluster.name,
                steps.join("\n")
            ));
        }
        // Quorum requires a majority in each voter set in force, unless a feature gives quorum.
        for part in quorate {
            if part.verdict().reason == votes::Reason::Majority {
                assert!(part.verdict().total >= part.verdict().quorum, "{:?}", part.verdict());
                assert!(part.verdict().total > part.verdict().expected / 2, "{:?}", part.verdict());
            }
            let members = part.members();
            assert!(members.iter().all(|vote_report| vote_report.quorate
                && !vote_report.is_waiting
                && !vote_report.history_lost));
        }
    }
}

fn search(cluster: &Cluster) -> (u64, Option<String>) {
    let mut search = Search {
        cluster,
        groupings: groupings(cluster.nodes),
        seen: HashMap::default(),
        cases: 0,
        trace: Vec::new(),
        violation: None,
    };
    search.go(&World::new(cluster), cluster.depth);
    (search.cases, search.violation)
}

/// A fast hasher without protection against chosen input, which does not occur here.
#[derive(Default)]
struct Fast(u64);

impl Hasher for Fast {
    fn finish(&self) -> u64 {
        self.0 ^ self.0 >> 29
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(value.into());
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(value.into());
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(23) ^ value).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        self.0 ^= self.0 >> 31;
    }
}

fn nodes(count: u32) -> Vec<Voter> {
    (1..=count).map(|node| Voter { node, votes: 1 }).collect()
}

fn weighted(votes: &[u32]) -> Vec<Voter> {
    (1..).zip(votes).map(|(node, &votes)| Voter { node, votes }).collect()
}

fn plain(count: u32) -> Options {
    Options { node: 1, nodes: nodes(count), ..Options::default() }
}

/// The files of nodes with these votes, and then without the first node.
fn without_first(votes: &[u32]) -> Vec<Options> {
    let all = Options { nodes: weighted(votes), ..plain(1) };
    vec![all.clone(), Options { node: 2, nodes: all.nodes[1..].into(), ..all }]
}

fn cluster(name: &'static str, depth: u8, files: Vec<Options>) -> Cluster {
    let nodes = files.iter().map(|file| file.nodes.len() as u32).max().unwrap_or(0);
    Cluster { name, files, nodes, depth, weighs: false, careless: Careless::No }
}

/// Additional depth of the search, which takes minutes instead of seconds.
fn additional_depth() -> u8 {
    u8::from(std::env::var_os("DEEP").is_some())
}

fn clusters() -> Vec<Cluster> {
    let deeper = additional_depth();
    let lowest = Some(TieBreaker::Lowest);
    let list = Some(TieBreaker::List([3, 2].into()));
    let device = |votes| Some(DeviceOptions { votes, ..DeviceOptions::default() });
    let wait_for_all = Some(true);
    let mut clusters = Vec::new();
    for count in [3, 4, 5] {
        let depth = match count {
            3 => 4 + 2 * deeper,
            4 => 3 + deeper,
            _ => 2 + deeper,
        };
        let plain = plain(count);
        let sets = [
            ("majority", plain.clone()),
            ("wait_for_all", Options { wait_for_all, ..plain.clone() }),
            ("tie-breaker lowest", Options { tie_breaker: lowest.clone(), ..plain.clone() }),
            ("tie-breaker list", Options { tie_breaker: list.clone(), ..plain.clone() }),
            ("last man standing", Options { last_man_standing: true, ..plain.clone() }),
            (
                "last man standing, waiting",
                Options { last_man_standing: true, wait_for_all, ..plain.clone() },
            ),
            (
                "last man standing to one",
                Options { last_man_standing: true, tie_breaker: lowest.clone(), ..plain.clone() },
            ),
            ("downscaling", Options { allow_downscale: true, ..plain.clone() }),
            (
                "downscaling to one",
                Options { allow_downscale: true, expected_votes: Some(1), ..plain.clone() },
            ),
        ];
        clusters.extend(sets.map(|(name, options)| cluster(name, depth, vec![options])));
    }
    let weights = Options { nodes: weighted(&[2, 1, 1, 0]), ..plain(4) };
    clusters.push(cluster("weights", 3 + deeper, vec![weights.clone()]));
    clusters.push(cluster("weights, tie", 3 + deeper, vec![Options { tie_breaker: lowest, ..weights }]));
    for (count, votes) in [(2, None), (3, None), (4, Some(1))] {
        let options = Options { device: device(votes), ..plain(count) };
        let depth = deeper + if count == 4 { 3 } else { 4 };
        clusters.push(cluster("device", depth, vec![options.clone()]));
        clusters.push(cluster("device, waiting", depth, vec![Options { wait_for_all, ..options }]));
    }
    let growing = |counts: &[u32]| counts.iter().map(|count| plain(*count)).collect::<Vec<_>>();
    clusters.push(cluster("reload from 2 over 3 to 4", 2 + deeper, growing(&[2, 3, 4])));
    clusters.push(cluster("reload from 4 over 3 to 2", 2 + deeper, growing(&[4, 3, 2])));
    clusters.push(cluster("reload from 3 to 5", 2 + deeper, growing(&[3, 5])));
    clusters.push(cluster("reload from 5 to 3", 2 + deeper, growing(&[5, 3])));
    clusters.push(cluster("without the first of 2", 5 + deeper, without_first(&[1, 1])));
    clusters.push(cluster("without the first of 3", 5 + deeper, without_first(&[1, 1, 1])));
    clusters.push(cluster("without the heaviest", 5 + deeper, without_first(&[3, 1, 1])));
    let tie_breaker = |nodes: &[u32]| Some(TieBreaker::List(nodes.into()));
    let [mut both, mut second] = without_first(&[1, 1]).try_into().expect("two files");
    (both.tie_breaker, second.tie_breaker) = (tie_breaker(&[1, 2]), tie_breaker(&[2]));
    clusters.push(cluster("without the first of 2, which breaks ties", 5 + deeper, vec![both, second]));
    for (count, depth) in [(2, 5), (4, 2)] {
        let ruled = |tie_breaker| Options { tie_breaker: Some(tie_breaker), ..plain(count) };
        let files = vec![ruled(TieBreaker::Lowest), ruled(TieBreaker::Highest)];
        clusters.push(cluster("reload of the tie-breaker", depth + deeper, files));
    }
    let heavier = Options { nodes: weighted(&[1, 1, 3]), ..plain(3) };
    clusters.push(cluster("reload of votes", 3 + deeper, vec![plain(3), heavier]));
    clusters
        .push(Cluster { weighs: true, ..cluster("votes that an operator sets", 4 + deeper, vec![plain(3)]) });
    clusters
}

#[test]
fn two_parts_never_have_quorum_together() {
    let clusters = clusters();
    let (next, cases) = (AtomicU64::new(0), AtomicU64::new(0));
    let violations: Mutex<Vec<String>> = Mutex::default();
    let started = std::time::Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while let Some(cluster) = clusters.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    let begun = std::time::Instant::now();
                    let (count, violation) = search(cluster);
                    cases.fetch_add(count, Ordering::Relaxed);
                    println!(
                        "{:>10} cases, {:>6.1?}: {} nodes, {}",
                        count,
                        begun.elapsed(),
                        cluster.nodes,
                        cluster.name
                    );
                    violations.lock().expect("no thread panics with the lock held").extend(violation);
                }
            });
        }
    });
    println!("{} cases in {:.1?}", cases.into_inner(), started.elapsed());
    let violations = violations.into_inner().expect("no thread panics with the lock held");
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn two_nodes_that_need_no_majority_are_detected() {
    let options = Options { two_node: true, ..plain(2) };
    let (_, violation) = search(&cluster("two_node", 3, vec![options]));
    assert!(violation.is_some_and(|text| text.contains("[[1], [2]]")));
}

#[test]
fn a_forgotten_pending_voter_set_is_detected() {
    let options = Options { last_man_standing: true, ..plain(5) };
    let careless = Cluster { careless: Careless::InDoubt, ..cluster("careless", 4, vec![options]) };
    let (_, violation) = search(&careless);
    assert!(violation.is_some(), "two parts with quorum");
}

#[test]
fn a_node_that_stores_nothing_is_detected() {
    let forgets =
        Cluster { careless: Careless::Stores, weighs: true, ..cluster("forgets", 6, vec![plain(3)]) };
    let (_, violation) = search(&forgets);
    assert!(violation.is_some(), "two parts with quorum");
}

#[test]
fn a_node_that_starts_with_a_postponed_list_is_detected() {
    let hasty = Cluster { careless: Careless::Postpones, ..cluster("hasty", 5, without_first(&[3, 1, 1])) };
    let (_, violation) = search(&hasty);
    assert!(violation.is_some(), "two parts with quorum");
}

#[test]
fn a_node_that_does_not_wait_until_all_have_stored_is_detected() {
    let hasty = Cluster { careless: Careless::Waits, weighs: true, ..cluster("hasty", 6, vec![plain(3)]) };
    let (_, violation) = search(&hasty);
    assert!(violation.is_some(), "two parts with quorum");
}
