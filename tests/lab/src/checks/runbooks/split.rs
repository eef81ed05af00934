//! Finds two quorate sides in what the clients were told during a whole trial.
//!
//! A node that is cut off keeps quorum in the old view until its lease ends, and the others announce
//! a view without it only after that. So there are two sides while a quorate view leaves out a node
//! whose client has quorum in a view that is not later.

use std::{collections::BTreeSet, fmt, ops::Range, time::Duration};

use super::file::letter;
use crate::NodeNumber;

/// What the client of one daemon was told, from the start of that daemon to its end.
#[derive(Clone, Debug)]
pub(super) struct ClientRecord {
    pub(super) host: NodeNumber,
    pub(super) id: u32,
    pub(super) views: Vec<QuorumView>,
    /// When the host ran. The client of a paused or dead host cannot act on its last view.
    pub(super) awake_ns: Vec<Range<u64>>,
}

/// One callback of libquorum.
#[derive(Clone, Debug)]
pub(super) struct QuorumView {
    pub(super) at_ns: u64,
    pub(super) ring_seq: u64,
    pub(super) members: BTreeSet<u32>,
    pub(super) is_quorate: bool,
}

/// An unbroken time in which two hosts had quorum on different sides.
#[derive(Debug)]
pub(super) struct Overlap {
    pub(super) hosts: [NodeNumber; 2],
    pub(super) time_ns: Range<u64>,
    /// The members of the two views at its beginning.
    sides: [BTreeSet<u32>; 2],
}

/// All overlaps, however short.
pub(super) fn overlaps(records: &[ClientRecord]) -> Vec<Overlap> {
    let claims: Vec<_> = records.iter().flat_map(ClientRecord::claims).collect();
    let mut found = Vec::new();
    for one in &claims {
        for other in claims.iter().filter(|it| one.host < it.host) {
            let time_ns = intersection(&one.time_ns, &other.time_ns);
            if !time_ns.is_empty() && (one.leaves_out(other) || other.leaves_out(one)) {
                found.push(Overlap {
                    hosts: [one.host, other.host],
                    time_ns,
                    sides: [one, other].map(|it| it.view.members.clone()),
                });
            }
        }
    }
    // Otherwise a side whose views change quickly would hide a long split in many short ones.
    found.sort_by_key(|it| (it.hosts, it.time_ns.start));
    found.dedup_by(|next, last| {
        let continues = next.hosts == last.hosts && next.time_ns.start == last.time_ns.end;
        if continues {
            last.time_ns.end = next.time_ns.end;
        }
        continues
    });
    found
}

impl Overlap {
    pub(super) fn duration(&self) -> Duration {
        Duration::from_nanos(self.time_ns.end - self.time_ns.start)
    }

    /// The part that a late callback does not explain. If there is one, this is a split brain.
    pub(super) fn certain_ns(&self) -> Option<Range<u64>> {
        let certain = self.time_ns.start..self.time_ns.end.saturating_sub(LATENCY_NS);
        (!certain.is_empty()).then_some(certain)
    }
}

impl fmt::Display for Overlap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [one, other] = self.hosts.map(letter);
        let [side, other_side] = &self.sides;
        write!(
            f,
            "{one} has quorum in {side:?} and {other} in {other_side:?}, for {:.1?}",
            self.duration()
        )
    }
}

/// A time in which a client could rely on quorum in one view.
struct QuorumClaim<'a> {
    host: NodeNumber,
    id: u32,
    view: &'a QuorumView,
    time_ns: Range<u64>,
}

impl ClientRecord {
    fn claims(&self) -> Vec<QuorumClaim<'_>> {
        let ends = self.views.iter().skip(1).map(|next| next.at_ns);
        let views = self.views.iter().zip(ends.chain([u64::MAX]));
        let mut claims = Vec::new();
        for (view, end_ns) in views.filter(|(view, _)| view.is_quorate) {
            claims.extend(self.awake_ns.iter().map(|awake| QuorumClaim {
                host: self.host,
                id: self.id,
                view,
                time_ns: intersection(awake, &(view.at_ns..end_ns)),
            }));
        }
        claims
    }
}

impl QuorumClaim<'_> {
    fn leaves_out(&self, other: &Self) -> bool {
        // Two hosts with one node id are never in one ring, although their views may look alike.
        let is_member = self.view.members.contains(&other.id) && self.id != other.id;
        !is_member && other.view.ring_seq <= self.view.ring_seq
    }
}

fn intersection(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// How long a busy machine may take to run a daemon and its client after a lease or a pause has
/// ended. It is half of the token timeout. The simulator checks leases without any tolerance.
const LATENCY_NS: u64 = 500_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_counts_although_it_has_ended_by_itself() {
        let a = record(1, &[(0, 4, &[1], true), (3000, 8, &[1, 2], true)]);
        let b = record(2, &[(2000, 1, &[2], true), (3000, 8, &[1, 2], true)]);
        assert_eq!(splits_ms(&[a, b]), [1000]);
    }

    #[test]
    fn a_lease_must_end_before_the_next_view_but_its_callback_may_be_late() {
        for (told_ms, expected) in [(1000, None), (2300, None), (2800, Some(800))] {
            let c = record(3, &[(0, 4, ALL, true), (told_ms, 4, ALL, false)]);
            assert_eq!(splits_ms(&[survivor(), c]).pop(), expected);
        }
    }

    #[test]
    fn a_node_that_learns_late_of_a_merge_is_no_second_side() {
        let c = record(3, &[(5000, 12, ALL, true)]);
        assert!(splits_ms(&[survivor(), c]).is_empty());
    }

    #[test]
    fn a_daemon_counts_until_it_ends() {
        for (killed_ms, expected) in [(1000, None), (4000, Some(2000))] {
            let mut c = record(3, &[(0, 4, ALL, true)]);
            c.awake_ns[0].end = killed_ms * MS;
            assert_eq!(splits_ms(&[survivor(), c]).pop(), expected);
        }
    }

    #[test]
    fn a_paused_host_counts_again_when_it_resumes() {
        for (told_ms, expected) in [(6100, None), (7000, Some(1000))] {
            let mut c = record(3, &[(0, 4, ALL, true), (told_ms, 4, ALL, false)]);
            c.awake_ns = vec![0..500 * MS, 6000 * MS..END_NS];
            assert_eq!(splits_ms(&[survivor(), c]).pop(), expected);
        }
    }

    #[test]
    fn short_views_add_up() {
        let views = Vec::from_iter((0..8).map(|n| (3000 + 100 * n, n, &[3][..], n < 7)));
        assert_eq!(splits_ms(&[survivor(), record(3, &views)]), [700]);
    }

    #[test]
    fn hosts_with_the_same_node_id_are_two_sides() {
        let a = record(1, &[(0, 4, &[1], true)]);
        let b = ClientRecord {
            host: 2,
            ..a.clone()
        };
        assert_eq!(splits_ms(&[a, b]), [10_000]);
    }

    /// Node 1 continues without node 3 after two seconds.
    fn survivor() -> ClientRecord {
        record(1, &[(0, 4, ALL, true), (2000, 8, &[1, 2], true)])
    }

    /// Each view is its time in milliseconds, its ring, its members, and whether it has quorum.
    fn record(host: NodeNumber, views: &[(u64, u64, &[u32], bool)]) -> ClientRecord {
        let views = views
            .iter()
            .map(|&(at_ms, ring_seq, members, is_quorate)| QuorumView {
                at_ns: at_ms * MS,
                ring_seq,
                members: members.iter().copied().collect(),
                is_quorate,
            });
        ClientRecord {
            host,
            id: host.into(),
            views: views.collect(),
            awake_ns: std::iter::once(0..END_NS).collect(),
        }
    }

    fn splits_ms(records: &[ClientRecord]) -> Vec<u128> {
        let mut found = overlaps(records);
        found.retain(|it| it.certain_ns().is_some());
        found.iter().map(|it| it.duration().as_millis()).collect()
    }

    const ALL: &[u32] = &[1, 2, 3];
    const MS: u64 = 1_000_000;
    const END_NS: u64 = 10_000 * MS;
}
