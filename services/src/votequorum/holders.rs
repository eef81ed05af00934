//! The lease holders: lost members that may still have a valid quorum lease.
//!
//! When a member drops out of the ring, its clients may rely on the old view until its lease has expired. No new view
//! is announced before that. Nodes learn of such leases from each other in the sync.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::{BootId, Instant, Member, NodeId};

use super::{
    lease::{QuorumLease, without_margin},
    message::SyncPart,
};

/// Stands for any earlier incarnation of a node.
const ASSUMED: BootId = BootId(0);

#[derive(Debug, Default)]
pub(super) struct LeaseHolders {
    /// The members of the installed configuration, with the lengths of their leases. They are recorded even if the
    /// configuration has no quorum here, or if its sync is not complete here: other members may be further along.
    members: Vec<(Member, Duration)>,
    /// A reload that this node has agreed to may give the members leases of this length.
    expected: Duration,
    /// Members of former configurations, and when their leases expire.
    former: BTreeMap<Member, Instant>,
    /// Members that were lost since the last view, without proof of their end. A node that has restarted meanwhile may have
    /// promised them a longer lease than this one knows of.
    lost: BTreeSet<Member>,
    /// The last incarnation of each node that is known to have left or ended. It holds no lease.
    ended: BTreeMap<NodeId, BootId>,
}

impl LeaseHolders {
    /// After a restart this node does not know the members of its previous incarnation's last ring. So any of these nodes
    /// may still hold a lease until then.
    pub(super) fn assume(&mut self, nodes: impl Iterator<Item = NodeId>, until: Instant) {
        self.former.extend(nodes.map(|node| {
            (
                Member {
                    node,
                    boot: ASSUMED,
                },
                until,
            )
        }));
    }

    /// The configuration is replaced by one of `members`. Returns all possible lease holders with their remaining lease
    /// times, for the other members; this node only if its own lease is valid.
    pub(super) fn retire(
        &mut self,
        now: Instant,
        this: NodeId,
        (lease, promised): (&QuorumLease, &BTreeMap<NodeId, Instant>),
        members: &[Member],
    ) -> Vec<(Member, Duration)> {
        self.end_expectation();
        // Until the members have sent their leases, the longest known one is assumed for all.
        let known = self.members.iter().map(|(_, length)| *length);
        let longest = known.fold(lease.length(), Duration::max);
        let members = members.iter().map(|member| (*member, longest)).collect();
        let mut own = None;
        for (member, length) in std::mem::replace(&mut self.members, members) {
            let rest = lease.remaining(now, length, promised.get(&member.node).copied());
            if member.node == this {
                own = lease.is_valid(now).then_some((member, rest));
            } else if self.ended.get(&member.node) != Some(&member.boot) {
                let until = self.former.entry(member).or_insert(now);
                *until = (*until).max(now + rest);
            }
        }
        self.lost
            .extend(self.former.keys().filter(|member| member.boot != ASSUMED));
        self.lost.retain(|lost| {
            own.is_some()
                && self
                    .members
                    .iter()
                    .all(|(member, _)| member.node != lost.node)
        });
        self.former.retain(|_, until| *until > now);
        // Listed without time, they keep the assumptions of restarted members in force.
        let lapsed = self
            .lost
            .iter()
            .filter(|lost| !self.former.contains_key(lost))
            .map(|lost| (*lost, Duration::ZERO));
        self.former
            .iter()
            .map(|(member, until)| (*member, until.since(now)))
            .chain(lapsed)
            .chain(own)
            .collect()
    }

    /// A view is announced, so no earlier lease is left.
    pub(super) fn begin_view(&mut self) {
        self.lost.clear();
    }

    /// A member has sent the length of its lease.
    pub(super) fn set_length(&mut self, node: NodeId, length: Duration) {
        if let Some((_, known)) = self
            .members
            .iter_mut()
            .find(|(member, _)| member.node == node)
        {
            *known = length.max(self.expected);
        }
    }

    /// The longest lease that another node may hold from now on, without the margin for clock drift.
    pub(super) fn longest(&self, now: Instant) -> Duration {
        let members = self.members.iter().map(|(_, length)| *length);
        let former = self
            .former
            .values()
            .map(|until| without_margin(until.since(now)));
        members.chain(former).max().unwrap_or_default()
    }

    /// Leases may become as long as this.
    pub(super) fn expect_length(&mut self, length: Duration) {
        self.expected = self.expected.max(length);
        for (_, known) in &mut self.members {
            *known = (*known).max(length);
        }
    }

    /// The reload is applied. Lengths that members send from now on are not older than it.
    pub(super) fn end_expectation(&mut self) {
        self.expected = Duration::ZERO;
    }

    /// A member has announced its departure.
    pub(super) fn depart(&mut self, node: NodeId) {
        let member = self.members.iter().find(|(member, _)| member.node == node);
        self.ended
            .extend(member.map(|(member, _)| (member.node, member.boot)));
    }

    /// The daemon of this incarnation has ended.
    pub(super) fn end(&mut self, member: Member) {
        self.ended.insert(member.node, member.boot);
        self.former.remove(&member);
        self.lost.remove(&member);
    }

    /// No incarnation of these nodes holds a lease.
    pub(super) fn release(&mut self, is_released: impl Fn(NodeId) -> bool) {
        self.former.retain(|member, _| !is_released(member.node));
        self.lost.retain(|member| !is_released(member.node));
    }

    /// The sync is complete: merges what its `members` know of lease holders outside the configuration. `parts`: what they
    /// have sent, and when it arrived.
    pub(super) fn unite(
        &mut self,
        now: Instant,
        members: &[Member],
        parts: &BTreeMap<NodeId, (SyncPart, Instant)>,
    ) {
        let sent = parts.values().flat_map(|(part, came)| {
            part.lease_holders
                .iter()
                .map(|(member, rest)| (*member, *came + *rest))
        });
        for (member, until) in sent {
            let known = self.former.entry(member).or_insert(until);
            *known = (*known).max(until);
        }
        // A member that comes straight from a quorate configuration knows all lease holders. Then the assumptions of
        // nodes that have just started do not count.
        let informed: Vec<&SyncPart> = parts
            .values()
            .map(|(part, _)| part)
            .filter(|part| part.is_informed())
            .collect();
        let is_known = is_known_by_majority(parts);
        self.former.retain(|member, _| {
            let is_listed = |part: &&SyncPart| {
                part.lease_holders
                    .iter()
                    .any(|(listed, _)| listed.node == member.node)
            };
            member.boot != ASSUMED || !is_known && informed.iter().all(is_listed)
        });
        let ended = &self.ended;
        self.former.retain(|member, until| {
            // An incarnation that has ended holds no lease.
            let is_here = members.iter().any(|other| other.node == member.node);
            !is_here && *until > now && ended.get(&member.node) != Some(&member.boot)
        });
    }

    /// The nodes outside the configuration whose leases may be valid.
    pub(super) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.former
            .keys()
            .map(|member| member.node)
            .collect::<BTreeSet<_>>()
            .into_iter()
    }

    /// When the last lease of a node outside the configuration expires; `None` if all have.
    pub(super) fn expire_at(&self, now: Instant) -> Option<Instant> {
        self.former
            .values()
            .copied()
            .max()
            .filter(|until| now < *until)
    }
}

/// Whether the members whose last configuration had quorum have more than half of all votes. Then they know all lease
/// holders together: any other configuration with quorum contained one of them. This does not hold if a quorum device
/// decides alone.
fn is_known_by_majority(parts: &BTreeMap<NodeId, (SyncPart, Instant)>) -> bool {
    let vote_reports: Vec<_> = parts
        .values()
        .map(|(part, _)| part.vote_report.clone())
        .collect();
    votes::Tally::of(&vote_reports)
        .only(|member| member.quorate)
        .is_majority()
}
