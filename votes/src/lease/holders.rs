//! The lease holders: lost members that may still have a valid quorum lease.
//!
//! When a member drops out of the ring, its clients may rely on the old view until its lease has
//! expired. No new view is announced before that. Nodes learn of such leases from each other in the
//! sync.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use protocol::{BootId, Instant, Member, NodeId, mutant};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{QuorumLease, without_margin};
use crate::{Tally, VoteReport};

/// What a member tells the others of votes and leases, in the sync of a new configuration.
#[derive(Clone, Debug, Eq, Hash, PartialEq, Deserialize, Serialize)]
pub struct MemberReport {
    /// Its votes.
    pub votes: VoteReport,
    /// The length of its lease in the new configuration.
    #[serde(with = "Milliseconds")]
    pub lease: Duration,
    /// Lost members that may still hold a lease, and the sender if its own lease is valid.
    pub holders: Vec<LeaseHolder>,
}

/// A node that may hold a lease.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq, Deserialize, Serialize)]
pub struct LeaseHolder {
    /// Its incarnation.
    pub member: Member,
    /// How much longer the lease may be valid. Clocks differ, so nodes exchange no points in time.
    #[serde(with = "Milliseconds")]
    pub remaining: Duration,
}

/// A report that the ring has delivered.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub struct ReceivedReport {
    /// Its content.
    pub report: MemberReport,
    /// When it arrived. Counting the remaining times from then errs on the safe side.
    pub at: Instant,
}

impl MemberReport {
    /// Whether the sender's own lease is valid. Then it knows all lease holders, and a node that it
    /// does not list cannot hold a lease.
    pub fn has_lease(&self) -> bool {
        self.lists(self.votes.node)
    }

    fn lists(&self, node: u32) -> bool {
        self.holders
            .iter()
            .any(|holder| holder.member.node.get() == node)
    }
}

/// For `#[serde(with)]`: a lease time in 32 bits, so that no peer can make a sum overflow.
pub struct Milliseconds;

impl Milliseconds {
    /// Rounds up, so that a lease never looks shorter than it is.
    pub fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
        let milliseconds = time.as_nanos().div_ceil(1_000_000);
        to.serialize_u32(u32::try_from(milliseconds).unwrap_or(u32::MAX))
    }

    /// Reads what [`Self::serialize`] has written.
    pub fn deserialize<'a, D: Deserializer<'a>>(from: D) -> Result<Duration, D::Error> {
        Ok(Duration::from_millis(u32::deserialize(from)?.into()))
    }
}

/// Stands for any earlier incarnation of a node.
const ASSUMED: BootId = BootId(0);

/// What one node knows of the leases of the others.
#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
pub struct LeaseHolders {
    /// The members of the installed configuration, with the lengths of their leases. They are
    /// recorded even if the configuration has no quorum here, or if its sync is not complete here:
    /// other members may be further along.
    members: BTreeMap<Member, Duration>,
    /// A reload that this node has agreed to may give the members leases of this length.
    expected: Duration,
    /// Members of former configurations, and when their leases expire.
    former: BTreeMap<Member, Instant>,
    /// Members that were lost since the last view, without proof of their end. A node that has
    /// restarted meanwhile may have promised them a longer lease than this one knows of.
    lost: BTreeSet<Member>,
    /// The last incarnation of each node that is known to have left or ended. It holds no lease.
    ended: BTreeMap<NodeId, BootId>,
}

impl LeaseHolders {
    /// After a restart this node does not know the members of its previous incarnation's last ring.
    /// So any of these nodes may still hold a lease until then.
    pub fn assume(&mut self, nodes: impl Iterator<Item = NodeId>, until: Instant) {
        if mutant!(RestartAssumesNoHolders) {
            return;
        }
        for node in nodes {
            let boot = ASSUMED;
            self.former.insert(Member { node, boot }, until);
        }
    }

    /// The configuration is replaced by one of `members`. Returns the holders for this node's
    /// [`MemberReport`]. `promised`: when this node last answered the roll call of each node.
    pub fn retire(
        &mut self,
        now: Instant,
        this: NodeId,
        lease: &QuorumLease,
        promised: &BTreeMap<NodeId, Instant>,
        members: &[Member],
    ) -> Vec<LeaseHolder> {
        self.end_expectation();
        // Until the members have sent their leases, the longest known one is assumed for all.
        let longest = self.longest_length().max(lease.length());
        let next = members.iter().map(|member| (*member, longest)).collect();
        let mut own = None;
        for (member, length) in std::mem::replace(&mut self.members, next) {
            let remaining = lease.remaining(now, length, promised.get(&member.node).copied());
            if member.node == this {
                own = lease
                    .is_valid(now)
                    .then_some(LeaseHolder { member, remaining });
            } else if !self.has_ended(member) {
                self.hold_until(member, now + remaining);
            }
        }
        // Only the list of a node with a lease is taken to be complete, so only it needs the lost
        // nodes.
        if own.is_some() {
            self.lost
                .extend(self.former.keys().filter(|member| member.boot != ASSUMED));
            self.lost.retain(|lost| !contains(members, lost.node));
        } else {
            self.lost.clear();
        }
        self.former.retain(|_, until| *until > now);

        let mut holders = Vec::new();
        for (&member, until) in &self.former {
            let remaining = until.since(now);
            holders.push(LeaseHolder { member, remaining });
        }
        if mutant!(LostHolderUnlisted) {
            self.lost.clear();
        }
        // Suppose that beta renews gamma's lease in a roll call, and then restarts. beta assumes
        // that gamma holds a lease, but `unite` drops that assumption if a member with a valid
        // lease does not list gamma. This node knows nothing of beta's promise, so it lists gamma
        // even if no time is left by its own count.
        for &member in &self.lost {
            if !self.former.contains_key(&member) {
                let remaining = Duration::ZERO;
                holders.push(LeaseHolder { member, remaining });
            }
        }
        holders.extend(own);
        holders
    }

    /// A view is announced, so no earlier lease is left.
    pub fn begin_view(&mut self) {
        self.lost.clear();
    }

    /// A member has sent the length of its lease.
    pub fn set_length(&mut self, node: NodeId, length: Duration) {
        if let Some((_, known)) = self
            .members
            .iter_mut()
            .find(|(member, _)| member.node == node)
        {
            // The member may have sent this before it applied a reload that lengthens its lease.
            *known = length.max(self.expected);
        }
    }

    /// The length of the longest lease that a member may get.
    pub fn longest_length(&self) -> Duration {
        self.members.values().copied().max().unwrap_or_default()
    }

    /// The longest lease that another node may hold from now on, without the margin for clock
    /// drift.
    pub fn longest(&self, now: Instant) -> Duration {
        let former = self
            .former
            .values()
            .map(|until| without_margin(until.since(now)));
        former.fold(self.longest_length(), Duration::max)
    }

    /// Leases may become as long as this.
    pub fn expect_length(&mut self, length: Duration) {
        self.expected = self.expected.max(length);
        for known in self.members.values_mut() {
            *known = (*known).max(length);
        }
    }

    /// The reload is applied. Lengths that members send from now on are not older than it.
    pub fn end_expectation(&mut self) {
        self.expected = Duration::ZERO;
    }

    /// A member has announced its departure.
    pub fn depart(&mut self, node: NodeId) {
        let member = self.members.iter().find(|(member, _)| member.node == node);
        self.ended
            .extend(member.map(|(member, _)| (member.node, member.boot)));
    }

    /// The daemon of this incarnation has ended.
    pub fn end(&mut self, member: Member) {
        self.ended.insert(member.node, member.boot);
        self.former.remove(&member);
        self.lost.remove(&member);
    }

    /// Whether this incarnation is known to have left or ended.
    pub fn has_ended(&self, member: Member) -> bool {
        self.ended.get(&member.node) == Some(&member.boot)
    }

    /// No incarnation of these nodes holds a lease.
    pub fn release(&mut self, is_released: impl Fn(NodeId) -> bool) {
        self.former.retain(|member, _| !is_released(member.node));
        self.lost.retain(|member| !is_released(member.node));
    }

    /// The sync is complete: merges what its `members` know of lease holders outside the
    /// configuration.
    pub fn unite(&mut self, now: Instant, members: &[Member], reports: &[ReceivedReport]) {
        // A node that has just started assumes that all others hold leases. That would delay every
        // rejoin while a third node is down, so it does not count if other members know better.
        let is_known = is_known_by_majority(reports);
        if is_known {
            self.former.retain(|holder, _| holder.boot != ASSUMED);
        }
        for ReceivedReport { report, at } in reports {
            // Keep the assumptions of that majority itself. Its last ring may have had enough
            // votes, but ended while it was still waiting for the assumed leases.
            let may_assume = !is_known || report.votes.quorate;
            for holder in &report.holders {
                if may_assume || holder.member.boot != ASSUMED {
                    self.hold_until(holder.member, *at + holder.remaining);
                }
            }
        }
        // A member with a valid lease knows all holders, so a node that it does not list has no
        // lease.
        let is_refuted = |node: NodeId| {
            let mut reports = reports.iter().map(|received| &received.report);
            reports.any(|report| report.has_lease() && !report.lists(node.get()))
        };
        self.former
            .retain(|holder, _| holder.boot != ASSUMED || !is_refuted(holder.node));
        self.former.retain(|holder, until| {
            let has_ended = self.ended.get(&holder.node) == Some(&holder.boot);
            now < *until && !has_ended && !contains(members, holder.node)
        });
    }

    fn hold_until(&mut self, member: Member, until: Instant) {
        let known = self.former.entry(member).or_insert(until);
        *known = until.max(*known);
    }

    /// The nodes that may still hold a lease if this one leaves now.
    pub fn remaining(&self, now: Instant) -> BTreeSet<u32> {
        let former = self.former.iter().filter(|(_, until)| now < **until);
        let holders = self.members.keys().chain(former.map(|(member, _)| member));
        holders
            .filter(|member| !self.has_ended(**member))
            .map(|member| member.node.get())
            .collect()
    }

    /// Whether a node is a member, or is outside the configuration and its lease may be valid.
    pub fn includes(&self, node: u32) -> bool {
        let mut holders = self.members.keys().chain(self.former.keys());
        holders.any(|member| member.node.get() == node)
    }

    /// The nodes outside the configuration whose leases may be valid.
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.former
            .keys()
            .map(|member| member.node)
            .collect::<BTreeSet<_>>()
            .into_iter()
    }

    /// When the last lease of a node outside the configuration expires; `None` if all have.
    pub fn expire_at(&self, now: Instant) -> Option<Instant> {
        self.former
            .values()
            .copied()
            .max()
            .filter(|until| now < *until)
    }
}

/// The nodes that a starting node must [assume](LeaseHolders::assume) to hold a lease. After an
/// orderly stop, those are the `stored` ones, whether or not its file still lists them. Otherwise it
/// can be any `known` node.
pub fn holders_at_start(known: BTreeSet<u32>, stored: Option<&BTreeSet<u32>>) -> BTreeSet<u32> {
    let Some(stored) = stored else {
        return known;
    };
    if mutant!(UnlistedHolderForgotten) {
        return stored & &known;
    }
    stored.clone()
}

/// Whether the members whose last configuration had quorum have more than half of all votes. Then
/// they know all lease holders together: any other configuration with quorum contained one of them.
/// This does not hold if a quorum device decides alone.
fn is_known_by_majority(reports: &[ReceivedReport]) -> bool {
    let vote_reports: Vec<_> = reports
        .iter()
        .map(|received| received.report.votes.clone())
        .collect();
    Tally::of(&vote_reports)
        .only(|member| member.quorate)
        .is_majority()
}

fn contains(members: &[Member], node: NodeId) -> bool {
    members.iter().any(|member| member.node == node)
}
