//! Finds the nodes that faulty connections have in common. Both ends of a connection report a fault, so a single
//! connection does not show which end causes it.

use std::collections::BTreeSet;

/// A connection between two nodes, the lower one first.
pub(super) type Pair = (u32, u32);

/// The connection between two nodes.
pub(super) fn pair(one: u32, other: u32) -> Pair {
    (one.min(other), one.max(other))
}

/// The nodes that probably cause the faults of these connections, each with its connections. A connection that has no end
/// in common with another one counts for both of its nodes.
pub(super) fn ends(mut pairs: BTreeSet<Pair>) -> Vec<(BTreeSet<u32>, BTreeSet<Pair>)> {
    let mut ends = Vec::new();
    while let Some(&(one, other)) = pairs.first() {
        let count = |node: u32| pairs.iter().filter(|pair| pair.0 == node || pair.1 == node).count();
        let all: BTreeSet<u32> = pairs.iter().flat_map(|pair| [pair.0, pair.1]).collect();
        let worst = all.into_iter().max_by_key(|node| count(*node)).filter(|node| count(*node) > 1);
        let nodes = worst.map_or(BTreeSet::from([one, other]), |node| BTreeSet::from([node]));
        let is_covered = |pair: &Pair| match worst {
            Some(node) => pair.0 == node || pair.1 == node,
            None => *pair == (one, other),
        };
        let (covered, rest) = pairs.into_iter().partition(is_covered);
        ends.push((nodes, covered));
        pairs = rest;
    }
    ends
}

/// Whether these are all connections between `nodes` nodes. Then they have no end in common, but perhaps a switch. Two nodes
/// have only one connection, so nothing can be inferred.
pub(super) fn are_all(pairs: usize, nodes: usize) -> bool {
    nodes > 2 && pairs == nodes * (nodes - 1) / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_several_bad_connections_is_named_and_others_are_pairs() {
        let found = ends([(1, 3), (2, 3), (3, 4), (5, 6)].into());
        let nodes: Vec<Vec<u32>> = found.iter().map(|(nodes, _)| nodes.iter().copied().collect()).collect();
        assert_eq!(nodes, [vec![3], vec![5, 6]]);
        assert_eq!(found[0].1.len(), 3);
        assert_eq!([are_all(3, 3), are_all(2, 3), are_all(1, 2)], [true, false, false]);
    }
}
