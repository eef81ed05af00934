//! The ring watches its own progress.
//!
//! **Invariant.** While the token rotates, a member gets the first frame that it lacks within the
//! token timeout, or the ring ends, and the next ring does not contain both that member and one
//! that holds the frame.
//!
//! Link probes cannot ensure this: a loss may depend on a datagram's size, its content or the way
//! it is sent. So the member that lacks a frame counts its requests, and names a further [`Way`] in
//! the token for each retransmission. It is never judged by speed: each frame that arrives starts
//! the count again, and a token that is slow or absent adds nothing to it. This file decides;
//! `retransmit/request_list.rs` reads and writes the token.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    identity::NodeId,
    ring::membership::damping::FORGOTTEN,
    time::Instant,
    wire::{Bypass, Seq, Way},
};

/// What one node knows about frames that did not arrive.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    wait: Option<Wait>,
    /// For each sender, how its last frames were repaired.
    streaks: BTreeMap<NodeId, Streak>,
    /// By sender and receiver; one of the two is this node.
    bypasses: BTreeMap<(NodeId, NodeId), Kept>,
}

/// The first frame that this node lacks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    pub(crate) seq: Seq,
    /// The way of the last request.
    pub(crate) way: Way,
    pub(crate) tries: u8,
    since: Instant,
    tried_at: Instant,
}

/// What a node that lacks frames does at a visit of the token.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Action {
    Request,
    BackOff,
    GiveUp,
}

/// Repairs in a row that needed the same way.
#[derive(Debug)]
struct Streak {
    way: Way,
    count: u32,
    /// When `count` last grew.
    counted_at: Instant,
    /// The last repair, counted or not.
    repaired_at: Instant,
}

/// A bypass: the way that all frames from one sender to one receiver need for now.
#[derive(Debug)]
struct Kept {
    way: Way,
    /// Then the usual way is tried again, because the fault may have been fixed.
    until: Instant,
    /// The furthest way that was reported.
    reported: Way,
}

impl Progress {
    /// `first` is the first frame that this node lacks now. Returns the wait that has ended by
    /// that.
    pub(crate) fn on_lacking(&mut self, first: Option<Seq>) -> Option<Wait> {
        self.wait.take_if(|wait| Some(wait.seq) != first)
    }

    /// Decides what to do about `seq`, the first frame that `me` lacks. `is_pending`: the token
    /// still carries a request for it. `is_lossy`: a link in the ring loses many packets at random.
    pub(crate) fn decide(
        &mut self,
        now: Instant,
        timeout: Duration,
        me: NodeId,
        seq: Seq,
        is_pending: bool,
        is_lossy: bool,
    ) -> (Action, Wait) {
        // `AllHolders` applies only to retransmissions, so the sender cannot use it for new frames.
        // Instead, the receiver starts its requests with it.
        let needs_all = self
            .kept(now)
            .any(|kept| kept.receiver == me && kept.way == Way::AllHolders);
        let way = if needs_all {
            Way::AllHolders
        } else {
            Way::Usual
        };
        let Some(wait) = &mut self.wait else {
            let first = Wait {
                seq,
                way,
                tries: 1,
                since: now,
                tried_at: now,
            };
            return (Action::Request, *self.wait.insert(first));
        };
        let waited = now.since(wait.since);
        let paused = now.since(wait.tried_at);
        // Both limits must be reached. A fast ring uses up the tries in a short outage, and a slow
        // token uses up the time with hardly any tries.
        if waited >= timeout && wait.tries >= if is_lossy { TRIES_LOSSY } else { TRIES } {
            return (Action::GiveUp, *wait);
        }
        let is_overdue = paused >= timeout / PAUSE_MAX_DIVISOR;
        if !is_overdue && paused < waited / BACKOFF_DIVISOR {
            return (Action::BackOff, *wait);
        }
        // A request that no member has served yet shows nothing about its way.
        // An overdue one counts anyway, or a request that nobody serves would never be given up.
        if is_overdue || !is_pending {
            wait.tries = wait.tries.saturating_add(1);
            wait.tried_at = now;
            wait.way = wait.way.max(match wait.tries {
                2 => Way::Alone,
                // The token may overtake a frame that takes another link, and repeat the request
                // too early.
                3 | 4 => Way::AllLinks,
                5..8 => Way::Small,
                _ => Way::AllHolders,
            });
        }
        (Action::Request, *wait)
    }

    /// A frame of `sender` has arrived after `wait`. Returns whether its frames keep needing that
    /// way.
    pub(crate) fn on_repaired(
        &mut self,
        now: Instant,
        timeout: Duration,
        sender: NodeId,
        wait: Wait,
    ) -> bool {
        if wait.tries == 1 {
            // The first request has worked, which ends the streak, unless this wait began at the
            // last repair: the rest of that repair may only have been overtaken by the token.
            self.streaks
                .retain(|&node, streak| node != sender || streak.repaired_at == wait.since);
            return false;
        }
        let first = || Streak {
            way: wait.way,
            count: 1,
            counted_at: now,
            repaired_at: now,
        };
        let streak = self.streaks.entry(sender).or_insert_with(first);
        streak.repaired_at = now;
        // Count only repairs that are spaced in time, so that one burst of losses does not change
        // how all frames are sent.
        if streak.way != wait.way {
            *streak = first();
        } else if now.since(streak.counted_at) >= timeout / STREAK {
            streak.count += 1;
            streak.counted_at = now;
        }
        streak.count > STREAK && self.streaks.remove(&sender).is_some()
    }

    /// Applies a bypass from now on. Returns whether it is worth a report.
    pub(crate) fn keep(&mut self, now: Instant, bypass: Bypass) -> bool {
        let way = bypass.way;
        let unknown = Kept {
            way,
            until: now,
            reported: Way::Usual,
        };
        let path = (bypass.sender, bypass.receiver);
        let kept = self.bypasses.entry(path).or_insert(unknown);
        // A bypass in force is only escalated. After it has expired, a cheaper one may do.
        kept.way = if now < kept.until {
            kept.way.max(way)
        } else {
            way
        };
        kept.until = now + FORGOTTEN;
        let is_new = way > kept.reported;
        kept.reported = kept.reported.max(way);
        is_new
    }

    /// The way in which `me` sends the frames that it sequences, and the token. A frame is sealed
    /// once for all members, so the furthest way that one of them needs applies to all.
    pub(crate) fn way(&self, now: Instant, me: NodeId, is_member: impl Fn(NodeId) -> bool) -> Way {
        // `AllHolders` is applied by the receiver: see `decide`.
        let applies = |kept: &Bypass| {
            kept.sender == me && kept.way < Way::AllHolders && is_member(kept.receiver)
        };
        self.kept(now)
            .filter(applies)
            .map(|kept| kept.way)
            .max()
            .unwrap_or_default()
    }

    /// The session with a peer has ended. The next one may use another path or driver.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.streaks.remove(&peer);
        self.bypasses
            .retain(|&(sender, receiver), _| sender != peer && receiver != peer);
    }

    fn kept(&self, now: Instant) -> impl Iterator<Item = Bypass> {
        let current = self
            .bypasses
            .iter()
            .filter(move |(_, kept)| now < kept.until);
        current.map(|(&(sender, receiver), kept)| Bypass {
            sender,
            receiver,
            way: kept.way,
        })
    }
}

/// A node gives up only after this many requests. If three of ten packets are lost, one frame in
/// 200 million needs more.
const TRIES: u8 = 16;
/// The same if a link in the ring is not good. If eight of ten packets are lost, one frame in a
/// million needs more.
const TRIES_LOSSY: u8 = 64;
/// The pause between two requests is the time since the first one divided by this. So the first
/// eight come in consecutive rotations.
const BACKOFF_DIVISOR: u32 = 8;
/// The longest pause is the token timeout divided by this.
const PAUSE_MAX_DIVISOR: u32 = 32;
/// A way is kept when it was needed for more repairs in a row than this, spread over a token
/// timeout. Random loss rarely needs the same way so often, and the links find a failed link or a
/// smaller path MTU sooner.
const STREAK: u32 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    fn node(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    fn at(micros: u64) -> Instant {
        Instant::from_nanos(micros * 1_000)
    }

    /// The ways of all requests for a frame that never arrives, and the time of giving up in
    /// milliseconds.
    fn requests(rotation_micros: u64, is_lossy: bool) -> (Vec<Way>, u64) {
        let (mut progress, mut ways, mut micros) = (Progress::default(), Vec::new(), 0);
        loop {
            match progress.decide(at(micros), TIMEOUT, node(1), Seq(7), false, is_lossy) {
                (Action::Request, wait) => ways.push(wait.way),
                (Action::BackOff, _) => {}
                (Action::GiveUp, _) => return (ways, micros / 1_000),
            }
            micros += rotation_micros;
        }
    }

    #[test]
    fn requests_try_each_way_and_back_off_until_the_timeout() {
        let (ways, took_ms) = requests(100, false);
        assert_eq!(
            ways[..5],
            [
                Way::Usual,
                Way::Alone,
                Way::AllLinks,
                Way::AllLinks,
                Way::Small
            ]
        );
        assert_eq!(ways[6..8], [Way::Small, Way::AllHolders]);
        assert!(
            ways.len() < 100,
            "{} requests in 10,000 rotations",
            ways.len()
        );
        assert_eq!(took_ms, 1_000);
    }

    #[test]
    fn a_slow_or_lossy_ring_gets_its_tries_however_long_they_take() {
        assert_eq!(requests(500_000, false).1, 8_000);
        assert_eq!(requests(500_000, true).1, 32_000);
    }

    #[test]
    fn a_way_is_kept_only_if_it_is_needed_every_time_for_a_timeout() {
        let is_kept = |every_ms: u64, ways: &[(u8, Way)]| {
            let mut progress = Progress::default();
            (1..50)
                .zip(ways.iter().cycle())
                .any(|(index, &(tries, way))| {
                    let wait = Wait {
                        seq: Seq(1),
                        way,
                        tries,
                        since: Instant::ZERO,
                        tried_at: Instant::ZERO,
                    };
                    progress.on_repaired(at(index * every_ms * 1_000), TIMEOUT, node(2), wait)
                })
        };
        assert!(is_kept(50, &[(2, Way::Alone)]));
        assert!(!is_kept(10, &[(2, Way::Alone)]), "a short fault");
        assert!(!is_kept(
            200,
            &[(2, Way::Alone), (2, Way::Alone), (1, Way::Usual)]
        ));
        assert!(!is_kept(200, &[(2, Way::Alone), (3, Way::AllLinks)]));
    }

    #[test]
    fn a_bypass_is_reported_once_and_ends_with_time_or_with_the_session() {
        let (mut progress, start) = (Progress::default(), Instant::ZERO);
        let bypass = Bypass {
            sender: node(1),
            receiver: node(2),
            way: Way::Alone,
        };
        assert!(progress.keep(start, bypass));
        assert_eq!(progress.way(start, node(1), |_| true), Way::Alone);
        assert_eq!(
            progress.way(start, node(1), |_| false),
            Way::Usual,
            "the receiver is no member"
        );
        assert_eq!(
            progress.way(start + FORGOTTEN, node(1), |_| true),
            Way::Usual
        );
        assert!(!progress.keep(start + FORGOTTEN, bypass));
        progress.forget(node(2));
        assert_eq!(
            progress.way(start + FORGOTTEN, node(1), |_| true),
            Way::Usual
        );
    }
}
