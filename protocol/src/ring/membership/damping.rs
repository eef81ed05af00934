//! Flap damping for nodes that repeatedly join and fail, modelled on route flap damping (RFC 2439).
//!
//! A node whose link goes up and down, or that crashes repeatedly, would cost its ring two
//! membership changes each time. Each loss soon after the node has joined, or while it is about to
//! join, makes it wait longer for its next admission. The wait counts from when the node's link
//! came up, or from the loss if the link stayed up: a link that does not stay up that long causes
//! no further membership changes. A node that has announced its departure was not lost.
//!
//! A node that is lost because frames did not pass soon waits much longer. Its links stay up, so
//! only the next stall of the whole ring can show that the fault is still there. The two sides of a
//! stall also stay apart for a short time if neither has quorum: together they would only have it
//! until the next stall.
//!
//! The counts belong to the ring. One member of the last ring with quorum writes them into the
//! commit token, and all members of the new ring adopt them. So a member that has just restarted
//! knows them, and the node that flapped brings no counts of its own, although for that node it was
//! the others that came and went.

use std::{collections::BTreeMap, time::Duration};

use super::reach::Reach;
use crate::{
    identity::{Member, NodeId},
    mutant,
    time::Instant,
    wire::{FlapRecord, FlapWait, MEMBERS_MAX},
};

/// For each period of this length that a peer stayed in the ring before it was lost, half of its
/// earlier losses are forgiven. Each loss costs the others about a second without messages.
const STAYED: Duration = Duration::from_secs(60);
/// The same for crashes, which cost them less.
const STAYED_CRASHES: Duration = Duration::from_secs(10);
/// Number of losses without a penalty.
const FREE: u8 = 2;
/// Number of crashes without a penalty.
const FREE_CRASHES: u8 = 12;
/// Number of further losses at which the wait reaches its maximum. Later ones are not counted.
const COSTLY_MAX: u8 = 7;
/// A loss by a stall counts as this many. Three of them in a row lead to a wait of [`FORGOTTEN`].
const STALL_LOSSES: u8 = 4;
/// The wait after the first penalised loss; it doubles with each further one.
const WAIT_FIRST: Duration = Duration::from_millis(600);
/// The longest wait without stalls.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A fault this long ago has no effect any more: a node that was lost does not wait.
pub(crate) const FORGOTTEN: Duration = Duration::from_secs(300);
/// A node that has just started may install its first ring this long before all its links are up.
const LINKS_START: Duration = Duration::from_secs(1);

/// A node that is reachable, and that flap damping keeps out of a ring.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DampedNode {
    /// The node. It may be this one.
    pub node: NodeId,
    /// A member of the ring that damps it.
    pub by: NodeId,
    /// When the wait ends, if the node's links stay up.
    pub until: Instant,
}

/// The installed ring's record of lost nodes.
#[derive(Debug, Default)]
pub(crate) struct Damping {
    records: BTreeMap<NodeId, FlapRecord>,
    /// The times in the records count back from here.
    adopted: Instant,
    /// A link that came up later has interrupted the wait of its node.
    linked: Instant,
    /// The ring has ended because a frame or a token did not reach a member.
    pub(crate) has_stalled: bool,
    apart: Option<Separation>,
    /// The waits in the last merge-detect of each peer, if it had any. They are only reported, and
    /// decide nothing.
    announced: BTreeMap<NodeId, Vec<DampedNode>>,
}

/// The members on the other side of the last stall, and until when this node does not merge with
/// them.
#[derive(Debug)]
struct Separation {
    others: Vec<Member>,
    until: Instant,
}

impl Damping {
    /// The records for a ring of `new` that replaces the ring of `old`. `missed`: nodes for which
    /// the old ring was given up, and that are not in the new one.
    pub(crate) fn next_records(
        &self,
        now: Instant,
        old: &[Member],
        new: &[Member],
        missed: impl Iterator<Item = Member>,
        reach: &Reach,
    ) -> Vec<FlapRecord> {
        let mut records = self.records.clone();
        for record in records.values_mut() {
            let up = reach.peers().find(|peer| peer.node == record.member.node);
            let up = up.and_then(|peer| reach.up_since(peer));
            record.waited_ms = up.map_or(0, |up| millis(self.waited(record, up, now)));
            record.age_ms = millis(self.age(record, now));
        }
        for &member in old.iter().filter(|member| !new.contains(member)) {
            lose(
                records.entry(member.node).or_insert(first_record(member)),
                self.has_stalled,
            );
        }
        for member in missed {
            let record = records.entry(member.node).or_insert(first_record(member));
            join(record, member);
            lose(record, self.has_stalled);
        }
        for &member in new.iter().filter(|member| !old.contains(member)) {
            records
                .entry(member.node)
                .and_modify(|record| join(record, member));
        }
        let matters = |record: &FlapRecord| {
            let is_recent = !record.is_lost || duration(record.age_ms) < FORGOTTEN;
            let left = decayed(record, duration(record.age_ms));
            is_recent && (left.losses > 0 || left.crashes > 0)
        };
        records
            .into_values()
            .filter(matters)
            .take(MEMBERS_MAX)
            .collect()
    }

    /// A ring with these records is installed. `is_first`: it is the first one of this incarnation.
    pub(crate) fn adopt(&mut self, now: Instant, records: &[FlapRecord], is_first: bool) {
        self.records = records
            .iter()
            .map(|record| (record.member.node, *record))
            .collect();
        self.adopted = now;
        self.has_stalled = false;
        self.linked = if is_first { now + LINKS_START } else { now };
    }

    /// Records that `member` has announced its departure.
    pub(crate) fn on_left(&mut self, member: Member) {
        self.records
            .entry(member.node)
            .or_insert(first_record(member))
            .has_left = true;
    }

    /// Records that the ring ends because a frame did not pass between `others` and this node's
    /// side.
    pub(crate) fn on_stalled(&mut self, now: Instant, others: Vec<Member>) {
        let until = match &self.apart {
            // More members may turn out to be on the other side of the same stall.
            Some(last) if self.has_stalled => last.until,
            Some(last) if now.since(last.until) < FORGOTTEN => now + WAIT_MAX,
            _ => now + WAIT_MAX / 4,
        };
        self.apart = Some(Separation { others, until });
        self.has_stalled = true;
    }

    /// Whether `peer` was on the other side of a recent stall.
    pub(crate) fn stays_apart(&self, peer: Member, now: Instant) -> bool {
        self.apart
            .as_ref()
            .is_some_and(|apart| now < apart.until && apart.others.contains(&peer))
    }

    /// One side of the last stall has quorum. Its records decide when the other one returns, and an
    /// administrator can end that wait.
    pub(crate) fn on_quorate_side(&mut self) {
        // Until the next ring is installed, the quorum is that of both sides together.
        if !self.has_stalled {
            self.apart = None;
        }
    }

    /// Forgets all losses of `node`.
    pub(crate) fn forgive(&mut self, node: NodeId) {
        self.records.remove(&node);
    }

    /// When the wait of `peer` ends. `None` if it has none, or is not up.
    ///
    /// The incarnation that was lost waits for its losses. A new one waits only for the crashes: a
    /// machine that was fenced or repaired returns at once.
    pub(crate) fn until(&self, peer: Member, reach: &Reach) -> Option<Instant> {
        let record = self
            .records
            .get(&peer.node)
            .filter(|record| !record.has_left)?;
        if mutant!(FlappingNotDamped) {
            return None;
        }
        let up = reach.up_since(peer)?;
        let age = self.age(record, up);
        if record.is_lost && age >= FORGOTTEN {
            return None;
        }
        let left = decayed(record, age);
        let costly = match record.member == peer {
            true => left.losses.checked_sub(FREE + 1)?,
            false => left.crashes.checked_sub(FREE_CRASHES + 1)?,
        };
        // Only stalls raise the count so high.
        let wait = if costly >= COSTLY_MAX {
            FORGOTTEN
        } else {
            (WAIT_FIRST * (1 << costly)).min(WAIT_MAX)
        };
        let from = up.max(self.adopted);
        Some(from + wait.saturating_sub(self.waited(record, up, from)))
    }

    /// Records the waits that a peer has announced.
    pub(crate) fn on_announced(&mut self, now: Instant, by: NodeId, waits: &[FlapWait]) {
        let damped = |wait: &FlapWait| DampedNode {
            node: wait.node,
            by,
            until: now + duration(wait.left_ms).min(FORGOTTEN),
        };
        self.announced
            .retain(|&peer, waits| peer != by && waits.iter().any(|wait| wait.until > now));
        if !waits.is_empty() {
            self.announced
                .insert(by, waits.iter().map(damped).collect());
        }
    }

    /// The waits that peers have announced. Some may be over.
    pub(crate) fn announced(&self) -> impl Iterator<Item = DampedNode> {
        self.announced.values().flatten().copied()
    }

    fn age(&self, record: &FlapRecord, at: Instant) -> Duration {
        duration(record.age_ms) + at.since(self.adopted)
    }

    /// How long a node whose link came up at `up` has waited at the time `at`.
    fn waited(&self, record: &FlapRecord, up: Instant, at: Instant) -> Duration {
        if up <= self.linked {
            duration(record.waited_ms) + at.since(self.adopted)
        } else {
            at.since(up)
        }
    }
}

impl DampedNode {
    /// The wait as it is announced at `now`.
    pub(crate) fn announcement(self, now: Instant) -> FlapWait {
        FlapWait {
            node: self.node,
            left_ms: millis(self.until.since(now)),
        }
    }
}

const fn first_record(member: Member) -> FlapRecord {
    FlapRecord {
        member,
        losses: 0,
        crashes: 0,
        is_lost: false,
        has_left: false,
        age_ms: 0,
        waited_ms: 0,
    }
}

/// The record with the losses and crashes that are left at this age. They decay while the node is a
/// member.
fn decayed(record: &FlapRecord, age: Duration) -> FlapRecord {
    let stayed = if record.is_lost { Duration::ZERO } else { age };
    let halved = |count: u8, period: Duration| {
        let times = u32::try_from(stayed.as_secs() / period.as_secs()).ok();
        times
            .and_then(|times| count.checked_shr(times))
            .unwrap_or(0)
    };
    FlapRecord {
        losses: halved(record.losses, STAYED),
        crashes: halved(record.crashes, STAYED_CRASHES),
        ..*record
    }
}

fn lose(record: &mut FlapRecord, by_stall: bool) {
    *record = decayed(record, duration(record.age_ms));
    if !record.has_left {
        let more = if by_stall { STALL_LOSSES } else { 1 };
        record.losses = record.losses.saturating_add(more);
    }
    let most = if by_stall {
        3 * STALL_LOSSES
    } else {
        FREE + COSTLY_MAX
    };
    record.losses = record.losses.min(most);
    record.is_lost = true;
    record.age_ms = 0;
    record.waited_ms = 0;
}

fn join(record: &mut FlapRecord, member: Member) {
    let mut losses = record.losses;
    let mut crashes = record.crashes;
    if record.member != member && !record.has_left {
        // The last loss was a crash.
        losses = losses.saturating_sub(1);
        crashes = crashes.saturating_add(1).min(FREE_CRASHES + COSTLY_MAX);
    }
    *record = FlapRecord {
        losses,
        crashes,
        ..first_record(member)
    };
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

fn duration(ms: u32) -> Duration {
    Duration::from_millis(ms.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{identity::BootId, wire::Stake};

    fn member(node: u32) -> Member {
        Member {
            node: NodeId::new(node).unwrap(),
            boot: BootId(node.into()),
        }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    /// Node 1, which watches node 2.
    struct Watcher {
        damping: Damping,
        reach: Reach,
        ring: Vec<Member>,
    }

    impl Watcher {
        fn new() -> Self {
            let reach = Reach::new(member(1), Stake::default());
            Self {
                damping: Damping::default(),
                reach,
                ring: vec![member(1)],
            }
        }

        fn records(&self, now: u64, new: &[Member], missed: Option<Member>) -> Vec<FlapRecord> {
            self.damping
                .next_records(at(now), &self.ring, new, missed.into_iter(), &self.reach)
        }

        fn install(&mut self, now: u64, with: Option<Member>) {
            let new: Vec<_> = [member(1)].into_iter().chain(with).collect();
            self.damping
                .adopt(at(now), &self.records(now, &new, None), false);
            self.ring = new;
        }

        /// Node 2 joins and is lost `times` times, staying for `stays` ms. Returns a time soon
        /// after that.
        fn flap(&mut self, times: u64, stays: u64) -> u64 {
            for start in (0..times).map(|round| round * (stays + 1_000)) {
                self.install(start, Some(member(2)));
                self.install(start + stays, None);
            }
            times * (stays + 1_000)
        }

        /// The wait of `peer` if its link comes up at `now`.
        fn wait(&mut self, now: u64, peer: Member) -> Duration {
            self.reach.up(peer, at(now));
            self.damping
                .until(peer, &self.reach)
                .map_or(Duration::ZERO, |until| until.since(at(now)))
        }
    }

    fn wait_after(times: u64, stays: u64) -> Duration {
        let mut one = Watcher::new();
        let now = one.flap(times, stays);
        one.wait(now, member(2))
    }

    fn incarnation(boot: u64) -> Member {
        Member {
            boot: BootId(100 + boot),
            ..member(2)
        }
    }

    #[test]
    fn a_peer_that_comes_and_goes_waits_longer_each_time() {
        let waits: Vec<_> = (0..=5).map(|times| wait_after(times, 2_000)).collect();
        assert_eq!(waits, [ms(0), ms(0), ms(0), ms(600), ms(1_200), ms(2_400)]);
        assert_eq!(wait_after(100, 2_000), WAIT_MAX);
    }

    #[test]
    fn a_peer_that_stalls_the_ring_soon_waits_for_minutes() {
        let mut one = Watcher::new();
        let waits = [1_000, 2_000, 3_000, 4_000].map(|now| {
            one.install(now - 500, Some(member(2)));
            one.damping.on_stalled(at(now), Vec::new());
            one.install(now, None);
            one.wait(now, member(2))
        });
        assert_eq!(waits, [ms(1_200), ms(19_200), FORGOTTEN, FORGOTTEN]);
    }

    #[test]
    fn a_peer_that_is_lost_while_it_is_about_to_join_waits_longer_too() {
        let mut one = Watcher::new();
        for now in [0, 1_000, 2_000, 3_000] {
            one.damping.adopt(
                at(now),
                &one.records(now, &[member(1)], Some(member(2))),
                false,
            );
        }
        assert_eq!(one.wait(4_000, member(2)), 2 * WAIT_FIRST);
    }

    #[test]
    fn a_node_that_crashes_again_and_again_waits_longer_and_one_that_leaves_does_not() {
        for (leaves, waits) in [(false, ms(1_200)), (true, ms(0))] {
            let mut one = Watcher::new();
            for boot in 0..15 {
                one.install(boot * 1_000, Some(incarnation(boot)));
                if leaves {
                    one.damping.on_left(incarnation(boot));
                }
            }
            assert_eq!(one.wait(20_000, incarnation(15)), waits);
            assert_eq!(
                one.wait(30_000, incarnation(15)),
                ms(0),
                "the last incarnation ran for a while"
            );
        }
    }

    #[test]
    fn a_new_incarnation_does_not_wait_for_the_losses_of_the_old_one() {
        let mut one = Watcher::new();
        let now = one.flap(100, 2_000);
        assert_eq!(one.wait(now, incarnation(1)), Duration::ZERO);
    }

    #[test]
    fn a_peer_that_stays_for_a_while_is_forgiven() {
        assert_eq!(wait_after(100, 60_000), Duration::ZERO);
    }

    #[test]
    fn a_peer_that_stays_for_long_is_forgiven_all() {
        let mut one = Watcher::new();
        let now = one.flap(500, 5);
        one.install(now, Some(member(2)));
        one.install(now + 190_000, None);
        assert_eq!(one.wait(now + 190_000, member(2)), Duration::ZERO);
    }

    #[test]
    fn a_loss_is_forgotten_after_five_minutes() {
        let mut one = Watcher::new();
        let now = one.flap(100, 2_000);
        assert_eq!(
            one.damping.until(member(2), &one.reach),
            None,
            "its link is down"
        );
        assert_eq!(one.wait(now + 290_000, member(2)), WAIT_MAX);
        assert_eq!(one.wait(now + 300_000, member(2)), Duration::ZERO);
        assert_eq!(one.records(now + 300_000, &[member(1)], None), []);
    }

    #[test]
    fn a_member_that_has_just_started_continues_the_wait() {
        let mut one = Watcher::new();
        let now = one.flap(100, 2_000);
        assert_eq!(one.wait(now, member(2)), WAIT_MAX);
        let records = one.records(now + 20_000, &[member(1), member(3)], None);
        // Its clock has just begun, and its link to node 2 comes up after its first ring.
        let mut three = Watcher::new();
        three.damping.adopt(at(5), &records, true);
        assert_eq!(three.wait(105, member(2)), ms(9_900));
        assert_eq!(
            three.wait(5_000, member(2)),
            WAIT_MAX,
            "the link has failed meanwhile"
        );
    }
}
