//! Flap damping for nodes that stall their ring, modelled on route flap damping (RFC 2439).
//!
//! If frames do not pass to a node although its links are up, delivery stops on all members until
//! the ring drops that node. Only the next stall can show whether the fault is still there. So the
//! node waits before it is admitted again, and longer if that happens repeatedly. The two sides of
//! a stall also stay apart if neither has quorum: together they would only have it until the next
//! stall.
//!
//! Exclusion has a price, because a watchdog resets a node that stays without quorum. So a wait
//! counts from the loss, nothing prolongs it, and it never exceeds [`WAIT_MAX`]. A node whose link
//! merely fails and returns does not wait, and neither does a new incarnation.
//!
//! The counts belong to the ring. One member of the last ring with quorum writes them into the
//! commit token, and all members of the new ring adopt them. So a member that has just restarted
//! knows them, and the node that flapped brings no counts of its own, although for that node it was
//! the others that came and went.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    identity::{Member, NodeId},
    mutant,
    time::Instant,
    wire::{FlapRecord, FlapWait, MEMBERS_MAX},
};

/// For each period of this length that a peer stayed in the ring before it was lost, half of its
/// earlier losses are forgiven. Each loss costs the others about a second without messages.
const STAYED: Duration = Duration::from_secs(60);
/// Number of losses without a penalty.
const FREE: u8 = 2;
/// A loss by a stall counts as this many. Here, a stall is only one that ends the ring because a
/// frame or token never reaches a member, not any pause in delivery.
const STALL_LOSSES: u8 = 4;
/// Further losses are not counted.
const LOSSES_MAX: u8 = 9;
/// The wait after the first penalised loss; it doubles with each further one.
const WAIT_FIRST: Duration = Duration::from_millis(600);
/// With the stall before it and the merge after it, a repaired node is back within 30 s.
const WAIT_MAX: Duration = Duration::from_secs(20);
/// A fault this long ago has no effect any more.
pub(crate) const FORGOTTEN: Duration = Duration::from_secs(300);

/// A node that is reachable, and that flap damping keeps out of a ring.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DampedNode {
    /// The node. It may be this one.
    pub node: NodeId,
    /// A member of the ring that damps it.
    pub by: NodeId,
    /// When the wait ends.
    pub until: Instant,
}

/// The installed ring's record of lost nodes.
#[derive(Debug, Default)]
pub(crate) struct Damping {
    records: BTreeMap<NodeId, FlapRecord>,
    /// The times in the records count back from here.
    adopted: Instant,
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
    ) -> Vec<FlapRecord> {
        // Only a stall is penalised. A member that crashed or lost its link may return at once.
        let penalty = if self.has_stalled { STALL_LOSSES } else { 0 };
        let mut records = self.records.clone();
        for record in records.values_mut() {
            record.age_ms = millis(duration(record.age_ms) + now.since(self.adopted));
        }
        for &member in old.iter().filter(|member| !new.contains(member)) {
            lose(
                records.entry(member.node).or_insert(first_record(member)),
                penalty,
            );
        }
        for member in missed {
            let record = records.entry(member.node).or_insert(first_record(member));
            join(record, member);
            // That attempt has stopped delivery, too, even if only the node itself knows why.
            lose(record, penalty.max(1));
        }
        for &member in new.iter().filter(|member| !old.contains(member)) {
            records
                .entry(member.node)
                .and_modify(|record| join(record, member));
        }
        let matters = |record: &FlapRecord| {
            let is_recent = !record.is_lost || duration(record.age_ms) < FORGOTTEN;
            is_recent && unforgiven_losses(record) > 0
        };
        records
            .into_values()
            .filter(matters)
            .take(MEMBERS_MAX)
            .collect()
    }

    /// A ring with these records is installed.
    pub(crate) fn adopt(&mut self, now: Instant, records: &[FlapRecord]) {
        self.records = records
            .iter()
            .map(|record| (record.member.node, *record))
            .collect();
        self.adopted = now;
    }

    /// The gathering has ended, so a stall is no longer the cause of the next loss.
    pub(crate) fn on_operational(&mut self) {
        self.has_stalled = false;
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
            // A repeated stall gets the longest wait, and a first one 7.5 s.
            Some(last) if now.since(last.until) < FORGOTTEN => now + WAIT_MAX,
            _ => now + WAIT_MAX * 3 / 8,
        };
        self.apart = Some(Separation { others, until });
        self.has_stalled = true;
    }

    /// The token that seemed stuck was only late.
    pub(crate) fn withdraw_stall(&mut self) {
        self.has_stalled = false;
        self.apart = None;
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

    /// When the wait of `peer` ends. `None` if it has none.
    pub(crate) fn until(&self, peer: Member) -> Option<Instant> {
        if mutant!(FlappingNotDamped) {
            return None;
        }
        let record = self.records.get(&peer.node)?;
        // A new incarnation returns at once, because its machine was fenced or repaired. A current
        // member has no wait, and neither has a node that announced its departure.
        if record.member != peer || !record.is_lost || record.has_left {
            return None;
        }
        let doublings = record.losses.min(LOSSES_MAX).checked_sub(FREE + 1)?;
        let wait = (WAIT_FIRST * (1 << doublings)).min(WAIT_MAX);
        Some(self.adopted + wait.saturating_sub(duration(record.age_ms)))
    }

    /// Whether `peer` has stalled the ring repeatedly, and has been a member again for less than
    /// `trial`.
    pub(crate) fn is_on_trial(&self, peer: Member, now: Instant, trial: Duration) -> bool {
        self.records.get(&peer.node).is_some_and(|record| {
            // The record still says "lost" while the ring that readmits the peer is being formed.
            let is_new =
                record.is_lost || duration(record.age_ms) + now.since(self.adopted) < trial;
            record.member == peer && record.losses >= 2 * STALL_LOSSES && is_new
        })
    }

    /// Records the waits that a peer has announced.
    pub(crate) fn on_announced(&mut self, now: Instant, by: NodeId, waits: &[FlapWait]) {
        let damped = |wait: &FlapWait| DampedNode {
            node: wait.node,
            by,
            until: now + duration(wait.left_ms).min(WAIT_MAX),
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
        is_lost: false,
        has_left: false,
        age_ms: 0,
    }
}

/// Losses are forgiven only while the node is a member.
fn unforgiven_losses(record: &FlapRecord) -> u8 {
    if record.is_lost {
        return record.losses;
    }
    let halvings = record.age_ms / millis(STAYED);
    record.losses.checked_shr(halvings).unwrap_or(0)
}

/// A loss without a penalty causes no wait, whatever came before it.
fn lose(record: &mut FlapRecord, penalty: u8) {
    record.losses = if record.has_left || penalty == 0 {
        0
    } else {
        let losses = unforgiven_losses(record).saturating_add(penalty);
        losses.min(LOSSES_MAX)
    };
    record.is_lost = true;
    record.age_ms = 0;
}

/// Records that `member` is in the ring again. A new incarnation starts without losses, because the
/// restart may have fixed the fault.
fn join(record: &mut FlapRecord, member: Member) {
    let losses = if record.member == member {
        record.losses
    } else {
        0
    };
    *record = FlapRecord {
        losses,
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
    use crate::identity::BootId;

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
        ring: Vec<Member>,
    }

    impl Watcher {
        fn new() -> Self {
            Self {
                damping: Damping::default(),
                ring: vec![member(1)],
            }
        }

        fn records(&self, now: u64, new: &[Member], missed: Option<Member>) -> Vec<FlapRecord> {
            self.damping
                .next_records(at(now), &self.ring, new, missed.into_iter())
        }

        fn install(&mut self, now: u64, with: Option<Member>) {
            let new: Vec<_> = [member(1)].into_iter().chain(with).collect();
            self.damping.adopt(at(now), &self.records(now, &new, None));
            self.damping.on_operational();
            self.ring = new;
        }

        /// Node 2 joins and stalls the ring `times` times, staying for `stays` ms. Returns the time of
        /// the last loss.
        fn flap(&mut self, times: u64, stays: u64) -> u64 {
            for start in (0..times).map(|round| round * (stays + 1_000)) {
                self.install(start, Some(member(2)));
                self.damping.on_stalled(at(start + stays), Vec::new());
                self.install(start + stays, None);
            }
            (times * (stays + 1_000)).saturating_sub(1_000)
        }

        /// The rest of the wait of `peer`.
        fn wait(&self, now: u64, peer: Member) -> Duration {
            self.damping
                .until(peer)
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
    fn a_peer_that_stalls_the_ring_soon_waits_for_the_longest_time() {
        let mut one = Watcher::new();
        let waits = [1_000, 2_000, 3_000, 4_000].map(|now| {
            one.install(now - 500, Some(member(2)));
            one.damping.on_stalled(at(now), Vec::new());
            one.install(now, None);
            one.wait(now, member(2))
        });
        assert_eq!(waits, [ms(1_200), ms(19_200), WAIT_MAX, WAIT_MAX]);
    }

    #[test]
    fn a_peer_that_is_lost_while_it_is_about_to_join_waits_longer_too() {
        let mut one = Watcher::new();
        for now in [0, 1_000, 2_000, 3_000] {
            one.damping
                .adopt(at(now), &one.records(now, &[member(1)], Some(member(2))));
        }
        assert_eq!(one.wait(3_000, member(2)), 2 * WAIT_FIRST);
    }

    #[test]
    fn a_flapping_link_causes_no_wait() {
        let mut one = Watcher::new();
        let now = one.flap(100, 2_000);
        one.install(now, Some(member(2)));
        one.install(now, None);
        assert_eq!(one.wait(now, member(2)), Duration::ZERO);
    }

    #[test]
    fn a_new_incarnation_does_not_wait_for_the_losses_of_the_old_one() {
        let mut one = Watcher::new();
        let now = one.flap(100, 2_000);
        assert_eq!(one.wait(now, incarnation(1)), Duration::ZERO);
    }

    #[test]
    fn a_peer_that_stays_for_a_while_is_forgiven() {
        assert_eq!(wait_after(100, 190_000), wait_after(1, 0));
    }

    #[test]
    fn a_loss_is_forgotten_after_five_minutes() {
        let mut one = Watcher::new();
        let now = one.flap(100, 2_000);
        assert_ne!(one.records(now + 290_000, &[member(1)], None), []);
        assert_eq!(one.records(now + 300_000, &[member(1)], None), []);
    }

    #[test]
    fn a_member_that_has_just_started_continues_the_wait() {
        let mut one = Watcher::new();
        let now = one.flap(100, 2_000);
        assert_eq!(one.wait(now, member(2)), WAIT_MAX);
        let records = one.records(now + 15_000, &[member(1), member(3)], None);
        // Its clock has just begun.
        let mut three = Watcher::new();
        three.damping.adopt(at(5), &records);
        assert_eq!(three.wait(105, member(2)), ms(4_900));
    }
}
