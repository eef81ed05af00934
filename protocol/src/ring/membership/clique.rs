//! Which nodes should form a ring if some links between them are missing or bad.
//!
//! Totem assumes that a node reaches either all members of a ring or none. Where that does not
//! hold, a ring would break and form again endlessly. So a ring is a clique: all its members reach
//! each other. The best clique is found by these in this order:
//!
//! 1. It has quorum, and no link in it is poor.
//! 2. It has quorum.
//! 3. It keeps the most incumbents: members of the ring that has quorum now. So no node outside
//!    displaces a member.
//! 4. It has the most members; then the fewest doubtful links, the most votes, the lowest nodes.
//!
//! Damped nodes are considered only if the others have no quorum without them.
//!
//! Nodes that hold the same links and stakes choose the same cliques. The search is exact for up to
//! 16 nodes, whatever their links, and for any number of nodes if few links are missing. After
//! [`STEPS_MAX`] steps it takes the best clique found so far.

use crate::wire::{Marks, Stake};

/// At most 128 nodes, named by their indices in a list, with their links and votes.
#[derive(Debug, Default)]
pub(crate) struct Graph {
    /// For each node, the nodes that are linked to it, as bits. A link works in both directions.
    pub(crate) links: Vec<u128>,
    /// For each node, the nodes to which its link is poor.
    pub(crate) poor: Vec<u128>,
    /// For each node, the nodes to which its link may be poor.
    pub(crate) doubtful: Vec<u128>,
    pub(crate) stakes: Vec<Stake>,
    /// The members of the ring that has quorum now, as bits.
    pub(crate) incumbents: u128,
    /// The nodes that this ring damps, as bits.
    pub(crate) damped: u128,
}

/// The quality of a ring. A membership change is worth its cost only if it leads to a higher rank.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Rank {
    quorum: QuorumRank,
    incumbents: u32,
    members: u32,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum QuorumRank {
    NoQuorum,
    Quorum,
    /// No link is poor, and the members have quorum without the quorum device: its vote may go to
    /// another partition.
    QuorumOnGoodLinks,
}

impl Graph {
    /// The clique that contains `me`, as bits. The best clique of all nodes comes first, then the
    /// best clique of the remaining nodes, and so on.
    pub(crate) fn group_of(&self, me: usize) -> u128 {
        let mut left = (0..self.links.len()).fold(0, |all, index| all | bit(index));
        loop {
            let group = self.best(left);
            if group == 0 || group & bit(me) != 0 {
                return group | bit(me);
            }
            left &= !group;
        }
    }

    /// The rank of a ring of the nodes in `group`, which are bits.
    pub(crate) fn rank(&self, group: u128) -> Rank {
        let poor = Marks(group)
            .indices()
            .any(|index| row(&self.poor, index) & group != 0);
        let quorum = if !poor && self.has_quorum(group, false) {
            QuorumRank::QuorumOnGoodLinks
        } else if self.has_quorum(group, true) {
            QuorumRank::Quorum
        } else {
            QuorumRank::NoQuorum
        };
        Rank {
            quorum,
            incumbents: (group & self.incumbents).count_ones(),
            members: group.count_ones(),
        }
    }

    /// The best clique of `among`. Damped nodes are left out if the others have quorum by their own
    /// votes. The quorum device does not count for that, because it may vote for another partition.
    fn best(&self, among: u128) -> u128 {
        if among & self.damped != 0 {
            let group = self.best_by_links(among & !self.damped);
            if self.has_quorum(group, false) {
                return group;
            }
        }
        self.best_by_links(among)
    }

    /// The best clique without poor links, if it has quorum by its own votes. Otherwise poor links
    /// and the quorum device count, too: an unreliable ring is better than no quorum.
    fn best_by_links(&self, among: u128) -> u128 {
        let good: Vec<u128> = self
            .links
            .iter()
            .enumerate()
            .map(|(index, links)| links & !row(&self.poor, index))
            .collect();
        let group = Search::new(self, &good, false).run(among);
        if self.has_quorum(group, false) {
            return group;
        }
        Search::new(self, &self.links, true).run(among)
    }

    fn has_quorum(&self, group: u128, with_device: bool) -> bool {
        let stakes = Marks(group)
            .indices()
            .filter_map(|index| self.stakes.get(index).copied());
        has_quorum(stakes, with_device)
    }
}

/// Whether a ring of members with these stakes has quorum.
///
/// All members report the same quorum device, so its votes count once. The lowest `needed` counts;
/// a member whose row is unknown has the maximum, and so no effect on it.
pub(crate) fn has_quorum(stakes: impl Iterator<Item = Stake>, with_device: bool) -> bool {
    let mut votes = 0_u32;
    let mut device = 0;
    let mut needed = u32::MAX;
    for stake in stakes {
        votes = votes.saturating_add(stake.votes.into());
        device = device.max(u32::from(stake.device));
        needed = needed.min(stake.needed.into());
    }
    votes.saturating_add(if with_device { device } else { 0 }) >= needed
}

/// Enumerates all maximal cliques (Bron and Kerbosch 1973, with a pivot).
struct Search<'a> {
    graph: &'a Graph,
    links: &'a [u128],
    with_device: bool,
    best: Option<Score>,
    steps_left: u32,
}

/// The fields are compared in this order, and the highest score wins.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
struct Score {
    has_quorum: bool,
    incumbents: u32,
    members: u32,
    doubtful_links: std::cmp::Reverse<u32>,
    votes: u32,
    /// The group with its bits reversed, so that the lowest nodes win a tie.
    reversed: u128,
}

/// The bound for a search. One step takes some hundred nanoseconds.
const STEPS_MAX: u32 = 10_000;

impl<'a> Search<'a> {
    fn new(graph: &'a Graph, links: &'a [u128], with_device: bool) -> Self {
        Self {
            graph,
            links,
            with_device,
            best: None,
            steps_left: STEPS_MAX,
        }
    }

    fn run(mut self, among: u128) -> u128 {
        // Nodes that are linked to all others are in every maximal clique.
        let in_all = |index: &usize| row(self.links, *index) & among == among & !bit(*index);
        let core = Marks(among)
            .indices()
            .filter(in_all)
            .fold(0, |core, index| core | bit(index));
        // Two greedy results first, in case the search runs out of steps: one of all nodes, and one
        // that keeps the current members together.
        self.consider(core | self.without_the_weakest(among & !core));
        let incumbents = among & self.graph.incumbents & !core;
        self.consider(core | self.without_the_weakest(incumbents));
        self.extend(core, among & !core, 0);
        self.best.map_or(0, |best| best.reversed.reverse_bits())
    }

    /// `group` is a clique. The nodes in `open` and in `done` are linked to all of it. The cliques
    /// that contain a node of `done` have been considered before.
    fn extend(&mut self, group: u128, mut open: u128, mut done: u128) {
        if open == 0 {
            if done == 0 {
                self.consider(group);
            }
            return;
        }
        // Each maximal clique contains the pivot or a node that is not linked to it, so only those
        // are tried. The pivot with the most links leaves the fewest.
        let links_into = |index: &usize| (row(self.links, *index) & open).count_ones();
        let pivot = Marks(open | done)
            .indices()
            .max_by_key(links_into)
            .unwrap_or_default();
        for index in Marks(open & !row(self.links, pivot)).indices() {
            let Some(steps_left) = self.steps_left.checked_sub(1) else {
                return;
            };
            self.steps_left = steps_left;
            let links = row(self.links, index);
            self.extend(group | bit(index), open & links, done & links);
            open &= !bit(index);
            done |= bit(index);
        }
    }

    /// Keeps the clique `group` if it scores higher than the best one so far.
    fn consider(&mut self, group: u128) {
        let graph = self.graph;
        let doubts = Marks(group)
            .indices()
            .map(|index| (row(&graph.doubtful, index) & group).count_ones())
            .sum();
        let votes = Marks(group)
            .indices()
            .filter_map(|index| graph.stakes.get(index));
        let votes = votes.fold(0_u32, |sum, stake| sum.saturating_add(stake.votes.into()));
        let score = Score {
            has_quorum: graph.has_quorum(group, self.with_device),
            incumbents: (group & graph.incumbents).count_ones(),
            members: group.count_ones(),
            doubtful_links: std::cmp::Reverse(doubts),
            votes,
            reversed: group.reverse_bits(),
        };
        if group != 0 {
            self.best = self.best.max(Some(score));
        }
    }

    /// Removes the node with the fewest links until all remaining nodes are linked to each other.
    /// Of equal nodes, the last one goes first. This finds a good clique at once, in case the
    /// search runs out of steps.
    fn without_the_weakest(&self, among: u128) -> u128 {
        let mut group = among;
        let links_in = |index: usize, group: u128| (row(self.links, index) & group).count_ones();
        while let Some((links, std::cmp::Reverse(index))) = Marks(group)
            .indices()
            .map(|index| (links_in(index, group), std::cmp::Reverse(index)))
            .min()
        {
            if links + 1 >= group.count_ones() {
                break;
            }
            group &= !bit(index);
        }
        group
    }
}

/// The neighbours of a node, as bits, without the node itself.
fn row(rows: &[u128], index: usize) -> u128 {
    rows.get(index).map_or(0, |row| row & !bit(index))
}

fn bit(index: usize) -> u128 {
    u32::try_from(index)
        .ok()
        .and_then(|index| 1_u128.checked_shl(index))
        .unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A graph of nodes with these votes. All links exist except those in `missing`, and those in
    /// `poor` are poor.
    fn graph(votes: &[u16], missing: &[(usize, usize)], poor: &[(usize, usize)]) -> Graph {
        let nodes = votes.len();
        let listed =
            |list: &[(usize, usize)], a, b| list.contains(&(a, b)) || list.contains(&(b, a));
        let rows = |linked: &dyn Fn(usize, usize) -> bool| {
            let row = |a| {
                (0..nodes)
                    .filter(|&b| a != b && linked(a, b))
                    .fold(0, |row, b| row | bit(b))
            };
            (0..nodes).map(row).collect::<Vec<u128>>()
        };
        let needed = votes.iter().sum::<u16>() + 1;
        Graph {
            links: rows(&|a, b| !listed(missing, a, b)),
            poor: rows(&|a, b| listed(poor, a, b)),
            doubtful: vec![0; nodes],
            stakes: votes
                .iter()
                .map(|votes| Stake {
                    votes: votes * 2,
                    device: 0,
                    needed,
                })
                .collect(),
            ..Graph::default()
        }
    }

    fn groups(graph: &Graph) -> Vec<u128> {
        (0..graph.links.len())
            .map(|me| graph.group_of(me))
            .collect()
    }

    #[test]
    fn nodes_that_all_reach_each_other_are_one_group() {
        assert_eq!(graph(&[1; 5], &[], &[]).group_of(0), 0b11111);
        assert_eq!(graph(&[1], &[], &[]).group_of(0), 1);
        assert_eq!(graph(&[1; 128], &[], &[]).group_of(127), u128::MAX);
    }

    #[test]
    fn of_two_that_do_not_reach_each_other_the_last_one_stays_out() {
        assert_eq!(
            groups(&graph(&[1; 3], &[(0, 2)], &[])),
            [0b011, 0b011, 0b100]
        );
    }

    #[test]
    fn the_group_with_quorum_is_found_although_its_nodes_reach_few_others() {
        // Five nodes without the links 1-2, 1-5, 3-4 and 4-5: the only clique with a majority is 2,
        // 3 and 5.
        let graph = graph(&[1; 5], &[(0, 1), (0, 4), (2, 3), (3, 4)], &[]);
        assert_eq!(
            groups(&graph),
            [0b01001, 0b10110, 0b10110, 0b01001, 0b10110]
        );
    }

    #[test]
    fn votes_decide_and_not_nodes() {
        // 2 and 3 do not reach each other; 1 and 3 have three of four votes.
        assert_eq!(
            groups(&graph(&[1, 1, 2], &[(1, 2)], &[])),
            [0b101, 0b010, 0b101]
        );
        let mut with_device = graph(&[1, 1], &[(0, 1)], &[]);
        with_device.stakes[1].device = 2;
        with_device
            .stakes
            .iter_mut()
            .for_each(|stake| stake.needed = 4);
        assert_eq!(groups(&with_device), [0b01, 0b10]);
        assert!(
            with_device.rank(0b10) > with_device.rank(0b01),
            "it has the device's vote"
        );
    }

    #[test]
    fn a_node_with_poor_links_stays_outside_only_if_the_others_have_quorum_without_it() {
        assert_eq!(
            groups(&graph(&[1; 3], &[], &[(0, 1), (0, 2)])),
            [0b001, 0b110, 0b110]
        );
        assert_eq!(groups(&graph(&[1; 2], &[], &[(0, 1)])), [0b11, 0b11]);
        assert_eq!(
            groups(&graph(&[2, 1, 1], &[], &[(0, 1), (0, 2)])),
            [0b111; 3],
            "they need its votes"
        );
        let all_poor = [(0, 1), (0, 2), (1, 2)];
        assert_eq!(
            groups(&graph(&[1; 3], &[], &all_poor)),
            [0b111; 3],
            "none is worse than the others"
        );
    }

    #[test]
    fn of_two_nodes_with_a_poor_link_the_one_with_more_doubtful_links_stays_outside() {
        let mut graph = graph(&[1; 3], &[], &[(0, 1)]);
        assert_eq!(graph.group_of(2), 0b101);
        (graph.doubtful[0], graph.doubtful[2]) = (0b100, 0b001);
        assert_eq!(graph.group_of(2), 0b110);
    }

    #[test]
    fn nodes_outside_displace_a_member_only_for_quorum() {
        // 1 and 2 do not reach 5.
        let mut graph = graph(&[1; 5], &[(0, 4), (1, 4)], &[]);
        assert_eq!(graph.group_of(2), 0b01111);
        graph.incumbents = 0b11100;
        assert_eq!(
            groups(&graph),
            [0b00011, 0b00011, 0b11100, 0b11100, 0b11100]
        );
        assert!(graph.rank(0b11100) > graph.rank(0b01111));
        assert_eq!(
            graph.best(0b10111),
            0b00111,
            "without node 4, nodes 3 and 5 have no quorum"
        );
    }

    #[test]
    fn a_damped_node_is_chosen_only_for_quorum() {
        let graph = Graph {
            incumbents: 0b11110,
            damped: 0b00001,
            ..graph(&[1; 5], &[], &[])
        };
        assert_eq!(
            groups(&graph),
            [0b00001, 0b11110, 0b11110, 0b11110, 0b11110]
        );
        assert_eq!(graph.best(0b01111), 0b01110);
        assert_eq!(graph.best(0b00111), 0b00111);
    }

    #[test]
    fn a_ring_is_given_up_only_for_a_better_one() {
        let graph = graph(&[1; 5], &[], &[(0, 4)]);
        let rank = |group| graph.rank(group);
        assert!(rank(0b01111) > rank(0b11111), "without the poor link");
        assert!(rank(0b11111) > rank(0b00011), "quorum");
        assert!(rank(0b01111) > rank(0b00111), "more members");
        assert_eq!(rank(0b00111), rank(0b01110), "no better than the other");
    }

    /// Random graphs of `nodes` nodes where every third link is missing.
    fn random_graphs(nodes: usize, count: usize) -> impl Iterator<Item = Graph> {
        let mut random = 0x2545_f491_4f6c_dd1d_u64 ^ nodes as u64;
        let mut next = move || {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random
        };
        (0..count).map(move |_| {
            let pairs = (0..nodes).flat_map(|a| (a + 1..nodes).map(move |b| (a, b)));
            let missing: Vec<_> = pairs.filter(|_| next().is_multiple_of(3)).collect();
            let votes: Vec<u16> = (0..nodes).map(|_| 1 + (next() % 3) as u16).collect();
            graph(&votes, &missing, &[])
        })
    }

    fn is_clique(graph: &Graph, group: u128) -> bool {
        Marks(group)
            .indices()
            .all(|index| group & !bit(index) & !graph.links[index] == 0)
    }

    #[test]
    fn groups_are_disjoint_cliques_whatever_the_links() {
        for nodes in 1..12_usize {
            for graph in random_graphs(nodes, 50) {
                let groups = groups(&graph);
                for (me, &group) in groups.iter().enumerate() {
                    assert!(is_clique(&graph, group));
                    for (other, &theirs) in groups.iter().enumerate() {
                        assert_eq!(
                            group & bit(other) != 0,
                            theirs == group,
                            "{me} and {other} do not agree"
                        );
                    }
                }
            }
        }
    }

    #[test]
    fn up_to_sixteen_nodes_no_clique_is_better_than_the_first_group() {
        for nodes in [3, 8, 12, 16] {
            for graph in random_graphs(nodes, 10) {
                let best = graph.rank(graph.best(bit(nodes) - 1));
                let better = (1..bit(nodes))
                    .find(|&group| graph.rank(group) > best && is_clique(&graph, group));
                assert_eq!(better, None, "{graph:?}");
            }
        }
    }

    #[test]
    fn the_search_is_bounded_whatever_the_links() {
        // 64 pairs that do not reach each other: 2^64 maximal cliques.
        let missing: Vec<_> = (0..64).map(|pair| (2 * pair, 2 * pair + 1)).collect();
        let graph = graph(&[1; 128], &missing, &[]);
        assert_eq!(graph.best(u128::MAX).count_ones(), 64);
    }
}
