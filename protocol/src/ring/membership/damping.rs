//! Flap damping for nodes that repeatedly join and fail, modelled on route flap damping (RFC 2439).
//!
//! A node whose link goes up and down, or that crashes repeatedly, would cost its ring two membership changes each time.
//! Each loss soon after the node has joined, or while it is about to join, makes the next merge with it wait longer. The
//! wait counts from when the node's link came up, or from the loss if the link stayed up: a link that does not stay up that
//! long causes no further membership changes. A node that has announced its departure was not lost.

use std::{collections::BTreeMap, time::Duration};

use super::reach::Reach;
use crate::{
    identity::{BootId, Member, NodeId},
    ring::rules,
    time::Instant,
};

/// For each period of this length that a peer stayed in the ring before it was lost, half of its earlier losses are
/// forgiven. Each loss costs the others about a second without messages.
const STAYED: Duration = Duration::from_secs(60);
/// The same for crashes, which cost them less.
const STAYED_CRASHES: Duration = Duration::from_secs(10);
/// Number of losses without a penalty.
const FREE: u32 = 2;
/// Number of crashes without a penalty.
const FREE_CRASHES: u32 = 12;
/// Number of further losses at which the wait reaches its maximum. Later ones are not counted.
const COSTLY_MAX: u32 = 7;
/// The wait after the first penalised loss; it doubles with each further one.
const WAIT_FIRST: Duration = Duration::from_millis(600);
/// The longest wait.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// A loss this long ago is forgotten.
const FORGOTTEN: Duration = Duration::from_secs(300);

/// How often each node was lost, in all its incarnations.
#[derive(Debug, Default)]
pub(crate) struct Damping {
    nodes: BTreeMap<NodeId, FlapHistory>,
    /// The current upper limit on all waits.
    limit: Option<Duration>,
}

#[derive(Debug, Default)]
struct FlapHistory {
    /// It has announced its departure since it joined.
    left: bool,
    /// How often a new incarnation has replaced the last one.
    crashes: u32,
    joined: Instant,
    lost: Option<Instant>,
    losses: u32,
    boot: Option<BootId>,
}

impl Damping {
    /// The ring of `old` was replaced by the ring of `new`.
    pub(crate) fn on_installed(&mut self, now: Instant, old: &[Member], new: &[Member]) {
        for &member in new {
            if !old.contains(&member) {
                let record = self.nodes.entry(member.node).or_default();
                // A newer incarnation: the one before it was lost, even if no ring was formed without it.
                if old.iter().any(|before| before.node == member.node) {
                    record.end(now);
                }
                if record.boot.replace(member.boot).is_some_and(|boot| boot != member.boot) && !record.left {
                    // The machine is healthy and only its daemon crashes: that is damped later.
                    record.losses = record.losses.saturating_sub(1);
                    record.crashes = (record.crashes + 1).min(FREE_CRASHES + COSTLY_MAX);
                }
                (record.joined, record.lost, record.left) = (now, None, false);
            }
        }
        for member in old {
            let replaced = new.iter().any(|now| now.node == member.node);
            if let Some(record) = self.nodes.get_mut(&member.node).filter(|_| !replaced) {
                record.end(now);
            }
        }
        self.nodes.retain(|_, record| record.lost.is_none_or(|lost| now.since(lost) < FORGOTTEN));
    }

    /// This node gave up its ring to merge with `member`, which was lost before the merge was complete.
    pub(crate) fn on_missed(&mut self, now: Instant, member: Member) {
        self.nodes.entry(member.node).or_default().lose(now);
    }

    /// Records that `node` has announced its departure.
    pub(crate) fn on_left(&mut self, node: NodeId) {
        if let Some(record) = self.nodes.get_mut(&node) {
            record.left = true;
        }
    }

    /// Limits all waits from now on. Where quorum is missing, a node that flaps is better than none.
    pub(crate) fn limit(&mut self, limit: Option<Duration>) {
        self.limit = limit;
    }

    /// The time from which this node would merge with `member`.
    pub(crate) fn until(&self, member: Member, reach: &Reach) -> Instant {
        let known = self.nodes.get(&member.node).filter(|_| rules::damps_flapping());
        let Some(record) = known else { return Instant::ZERO };
        let costly = record.losses.checked_sub(FREE + 1).max(record.crashes.checked_sub(FREE_CRASHES + 1));
        let Some(costly) = costly else { return Instant::ZERO };
        let wait = WAIT_FIRST
            .saturating_mul(1_u32.checked_shl(costly).unwrap_or(u32::MAX))
            .min(WAIT_MAX)
            .min(self.limit.unwrap_or(WAIT_MAX));
        let lost = record.lost.unwrap_or(Instant::ZERO);
        reach.up_since(member).map_or(Instant::NEVER, |up| up.max(lost) + wait)
    }
}

impl FlapHistory {
    /// Records the end of the node's time in the ring.
    fn end(&mut self, now: Instant) {
        let half = |count: u32, stayed: Duration| {
            let times = now.since(self.joined).as_secs() / stayed.as_secs();
            u32::try_from(times).ok().and_then(|times| count.checked_shr(times)).unwrap_or(0)
        };
        (self.losses, self.crashes) = (half(self.losses, STAYED), half(self.crashes, STAYED_CRASHES));
        if self.left {
            self.lost = Some(now);
        } else {
            self.lose(now);
        }
    }

    fn lose(&mut self, now: Instant) {
        self.losses = (self.losses + 1).min(FREE + COSTLY_MAX);
        self.lost = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Stake;

    fn member(node: u32) -> Member {
        Member { node: NodeId::new(node).unwrap(), boot: BootId(node.into()) }
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    /// Node 2 joins and is lost `times` times, staying for `stays` ms. Gives the wait after the last time.
    fn wait_after(times: u64, stays: u64) -> Duration {
        let (mut damping, mut reach) = (Damping::default(), Reach::new(member(1), Stake::default()));
        let (one, two) = ([member(1)], [member(1), member(2)]);
        for round in 0..times {
            let start = round * (stays + 1_000);
            damping.on_installed(at(start), &one, &two);
            damping.on_installed(at(start + stays), &two, &one);
        }
        let up = at(times * (stays + 1_000));
        reach.up(member(2), up);
        damping.until(member(2), &reach).since(up)
    }

    #[test]
    fn a_peer_that_comes_and_goes_waits_longer_each_time() {
        let waits: Vec<_> = (0..=5).map(|times| wait_after(times, 2_000)).collect();
        assert_eq!(waits, [ms(0), ms(0), ms(0), ms(600), ms(1_200), ms(2_400)]);
        assert_eq!(wait_after(100, 2_000), WAIT_MAX);
    }

    #[test]
    fn a_peer_that_is_lost_while_it_is_about_to_join_waits_longer_too() {
        let (mut damping, mut reach) = (Damping::default(), Reach::new(member(1), Stake::default()));
        (0..4).for_each(|round| damping.on_missed(at(round * 1_000), member(2)));
        reach.up(member(2), at(4_000));
        assert_eq!(damping.until(member(2), &reach), at(4_000) + 2 * WAIT_FIRST);
    }

    #[test]
    fn a_node_that_crashes_again_and_again_waits_longer_and_one_that_leaves_does_not() {
        for (leaves, waits) in [(false, ms(1_200)), (true, ms(0))] {
            let (mut damping, mut reach) = (Damping::default(), Reach::new(member(1), Stake::default()));
            let life = |boot| Member { boot: BootId(boot), ..member(2) };
            for boot in 0..15 {
                let before = if boot == 0 { vec![member(1)] } else { vec![member(1), life(boot - 1)] };
                damping.on_installed(at(boot * 1_000), &before, &[member(1), life(boot)]);
                if leaves {
                    damping.on_left(member(2).node);
                }
            }
            reach.up(life(15), at(20_000));
            assert_eq!(damping.until(life(15), &reach).since(at(20_000)), waits);
        }
    }

    #[test]
    fn a_peer_that_stays_for_a_while_is_forgiven() {
        assert_eq!(wait_after(100, 60_000), Duration::ZERO);
    }

    #[test]
    fn a_peer_that_stays_for_long_is_forgiven_all() {
        let (mut damping, mut reach) = (Damping::default(), Reach::new(member(1), Stake::default()));
        let (one, two) = ([member(1)], [member(1), member(2)]);
        for round in 0..500 {
            damping.on_installed(at(round * 10), &one, &two);
            damping.on_installed(at(round * 10 + 5), &two, &one);
        }
        damping.on_installed(at(10_000), &one, &two);
        damping.on_installed(at(200_000), &two, &one);
        reach.up(member(2), at(200_000));
        assert_eq!(damping.until(member(2), &reach), Instant::ZERO, "it need not wait");
    }

    #[test]
    fn a_peer_whose_link_is_down_is_not_waited_for() {
        let (mut damping, reach) = (Damping::default(), Reach::new(member(1), Stake::default()));
        for round in 0..3 {
            damping.on_installed(at(round * 2), &[member(1)], &[member(1), member(2)]);
            damping.on_installed(at(round * 2 + 1), &[member(1), member(2)], &[member(1)]);
        }
        assert_eq!(damping.until(member(2), &reach), Instant::NEVER);
        assert_eq!(damping.until(member(3), &reach), Instant::ZERO, "never lost");
        damping.on_installed(at(400_000), &[member(1)], &[member(1)]);
        assert!(damping.nodes.is_empty(), "forgotten after five minutes");
    }
}
