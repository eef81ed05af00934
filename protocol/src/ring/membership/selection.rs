//! Selects the members of the next ring: turns the [`Rows`] into a [`Graph`], and finds this node's
//! clique in it.

use std::collections::BTreeSet;

use super::{
    clique::Graph,
    rows::{Row, Rows},
};
use crate::{identity::Member, mutant, pacing::SMALL_CLUSTER_MAX, ring::rules, wire::Marks};

/// The ring that one node should form. It depends only on the rows and the candidates.
#[derive(Debug)]
pub(super) struct MemberSelection {
    /// The revision of the rows.
    revision: u64,
    /// Ascending. All bits stand for indices in this list.
    candidates: Vec<Member>,
    graph: Graph,
    group: u128,
    /// Links are missing in many different ways. The search is slow then, and will soon be outdated.
    pub(super) is_fragmented: bool,
}

impl MemberSelection {
    /// Chooses this node's next ring among `candidates`, which are ascending and include `me`. The
    /// members must all reach each other. If several such groups exist, [`Graph`] prefers one by its
    /// votes (`stakes`), the quality of its links, and the members of the last ring with quorum
    /// (`incumbents`). A `poor` link is known to be bad; a `doubtful` one has only shown first signs.
    ///
    /// The cost is cubic in the number of candidates.
    pub(super) fn new(rows: &Rows, me: Member, candidates: &[Member]) -> Self {
        let incumbents = incumbents(rows, candidates);
        // Flap damping keeps a node out for a while. A member reports that only for peers that it
        // reaches, and its links to a flapping node come and go. So one member's report is enough.
        let damped = Marks(incumbents)
            .indices()
            .flat_map(|index| rows.damped_by(candidates[index]));
        let mut graph = Graph {
            links: links(rows, candidates),
            poor: reported(rows, candidates, |row| &row.poor),
            doubtful: reported(rows, candidates, |row| &row.doubtful),
            stakes: rows.stakes(candidates).collect(),
            incumbents,
            damped: Marks::of(candidates, damped).0 & !incumbents,
        };
        if mutant!(MembersDisplaced) {
            graph.incumbents = 0;
        }
        let me = candidates.binary_search(&me).unwrap_or_default();
        let mut group = graph.group_of(me);
        if mutant!(CliqueIgnored) {
            group = graph.links[me] | 1 << me;
        }
        // Count the different sets of neighbours. A clean split has two, and a small cluster never
        // has more than the limit.
        let patterns: BTreeSet<_> = graph
            .links
            .iter()
            .zip(0..)
            .map(|(links, own)| links | 1_u128 << own)
            .collect();
        Self {
            is_fragmented: patterns.len() > SMALL_CLUSTER_MAX,
            revision: rows.revision(),
            candidates: candidates.to_vec(),
            graph,
            group,
        }
    }

    /// Whether it was made from these rows and candidates.
    pub(super) fn is_for(&self, rows: &Rows, candidates: &[Member]) -> bool {
        self.revision == rows.revision() && self.candidates == candidates
    }

    /// The selected members, ascending.
    pub(super) fn members(&self) -> Vec<Member> {
        Marks(self.group)
            .indices()
            .filter_map(|index| self.candidates.get(index).copied())
            .collect()
    }

    pub(super) fn is_better_than(&self, ring: &[Member]) -> bool {
        self.graph.rank(self.group) > self.graph.rank(Marks::of(&self.candidates, ring).0)
    }
}

/// For each of `members`, the members to which it is linked: neither of the two rows denies it.
fn links(rows: &Rows, members: &[Member]) -> Vec<u128> {
    let mut reaches = vec![0; members.len()];
    let mut reached_by = vec![0; members.len()];
    for (from, &owner) in members.iter().enumerate() {
        // A member whose row is not known yet denies nothing.
        let listed = rows.get(owner).map_or(members, |row| &row.reaches);
        // Both lists are ascending, so one pass is enough.
        let mut listed = listed.iter().peekable();
        for (to, member) in members.iter().enumerate() {
            while listed.next_if(|&other| other < member).is_some() {}
            // Two incarnations of one node are never linked.
            if listed.peek() == Some(&member) && member.node != owner.node {
                reaches[from] |= 1 << to;
                reached_by[to] |= 1 << from;
            }
        }
    }
    std::iter::zip(reaches, reached_by)
        .map(|(row, by)| rules::links(row, by))
        .collect()
}

/// For each of `members`, the members to which its link is in this list of either end's row.
fn reported(rows: &Rows, members: &[Member], list: fn(&Row) -> &[Member]) -> Vec<u128> {
    let mut links = vec![0; members.len()];
    for (from, &owner) in members.iter().enumerate() {
        let Some(row) = rows.get(owner) else { continue };
        for to in Marks::of(members, list(row)).indices() {
            links[from] |= 1 << to;
            links[to] |= 1 << from;
        }
    }
    links
}

/// Those of `members` that are in the ring that has quorum now, as bits.
///
/// A node that has installed a later ring has left, and has no precedence over those that stayed.
/// If the later ring has quorum, the earlier one is over, so a node that was away does not bring
/// back its old one. Of rings that exist side by side, each counting on the quorum device, the
/// larger one counts.
pub(super) fn incumbents(rows: &Rows, members: &[Member]) -> u128 {
    let mut rings: Vec<_> = members
        .iter()
        .filter_map(|&owner| rows.ring_of(owner))
        .collect();
    rings.sort_by_key(|ring| std::cmp::Reverse(ring.seq));
    rings.dedup_by(|one, other| one.seq == other.seq && one.members == other.members);
    let mut in_later_ring = 0;
    let mut incumbents = 0_u128;
    for ring in rings {
        let has_stayed =
            |member: &&Member| rows.ring_of(**member).is_none_or(|own| own.seq <= ring.seq);
        let Marks(all) = Marks::of(members, &ring.members);
        let Marks(mut stayed) = Marks::of(members, ring.members.iter().filter(has_stayed));
        if mutant!(LeaverKeepsPrecedence) {
            stayed = all;
        }
        if all & in_later_ring == 0 && stayed.count_ones() > incumbents.count_ones() {
            incumbents = stayed;
        }
        in_later_ring |= all;
    }
    incumbents
}
