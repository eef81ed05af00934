//! Ring ids (Amir et al. 1995, section 5: the ring sequence number is kept on stable storage; Moser
//! et al. 1994, section 3: unique configuration identifiers):
//!
//! - One name means one list of members, on all nodes and for all time.
//! - A node has a ring's sequence on its disk before it becomes a member, unless the disk is
//!   overdue.
//! - A node never installs a ring below a sequence that it has stored, not even in a later
//!   incarnation.

use std::{collections::BTreeMap, time::Duration};

use protocol::Instant;

use super::excerpt;
use crate::history::{ClientHistory, History, NodeHistory, RingName, What};

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let mut names: BTreeMap<RingName, (&[u32], &ClientHistory, usize)> = BTreeMap::new();
    // For each node: the highest ring sequence, and the incarnation that reached it.
    let mut highest: BTreeMap<usize, (usize, u64)> = BTreeMap::new();
    let mut clients: Vec<&ClientHistory> = history.clients.values().collect();
    clients.sort_by_key(|client| (client.node, client.life));
    for client in clients {
        let earlier = highest
            .get(&client.node)
            .filter(|(life, _)| *life < client.life)
            .copied();
        for (index, seen) in client.seen.iter().enumerate() {
            let What::Totem { ring, members } = &seen.what else {
                continue;
            };
            let (first, teller, there) = *names.entry(*ring).or_insert((members, client, index));
            if first != members {
                let story = format!("ring {ring} is {first:?} here and {members:?} there");
                return Err(story + &excerpt(teller, there) + &excerpt(client, index));
            }
            if let Some((life, seq)) = earlier.filter(|(_, seq)| *seq >= ring.seq) {
                let story =
                    format!("ring {ring} after sequence {seq:x} was reached in life {life}");
                return Err(story + &excerpt(client, index));
            }
            let node = &history.nodes[client.node];
            let durable = durable(node, client.life, seen.step);
            if durable < ring.seq && !is_overdue(node, client.life, seen.step, seen.at) {
                let story = format!("member of ring {ring} with only {durable:x} on the disk");
                return Err(story + &excerpt(client, index));
            }
            if self::durable(node, client.life, u64::MAX) < ring.seq {
                continue;
            }
            let high = highest
                .entry(client.node)
                .or_insert((client.life, ring.seq));
            *high = if high.0 < client.life {
                (client.life, ring.seq)
            } else {
                (high.0, high.1.max(ring.seq))
            };
        }
    }
    Ok(())
}

/// The ring sequence that was on the disk in `step`.
fn durable(node: &NodeHistory, life: usize, step: u64) -> u64 {
    let Some(life) = node.lives.get(life) else {
        return 0;
    };
    let stored = life
        .stored
        .iter()
        .filter(|(at, _)| *at <= step)
        .map(|(_, seq)| seq.0);
    stored.max().unwrap_or_default().max(life.loaded.0)
}

/// Whether the disk was slow in `step`. The last completed write and the oldest pending one count.
/// Writes complete in order.
fn is_overdue(node: &NodeHistory, life: usize, step: u64, now: Instant) -> bool {
    let Some(life) = node.lives.get(life) else {
        return false;
    };
    let done = life.stored.iter().filter(|(at, _)| *at <= step).count();
    let last = done
        .checked_sub(1)
        .and_then(|last| life.took.get(last).copied());
    let next = life.asked.get(done).map(|(asked, _)| now.since(*asked));
    // To a node whose clock has just jumped ahead, its disk seems slow.
    let jumps = life
        .jumps
        .iter()
        .filter(|(at, _)| *at <= now && now.since(*at) < JUMP_MAX);
    let jumped: Duration = jumps.map(|(_, by)| *by).sum();
    last.max(next)
        .is_some_and(|took| took + jumped >= ANSWER_MIN)
}

/// A write that was under way when the clock jumped is complete after this time, or it is slow in
/// any case.
const JUMP_MAX: Duration = Duration::from_millis(45);

/// The shortest time for which a ring waits for a disk: a quarter of the shortest token timeout, on
/// a clock that may run fast.
const ANSWER_MIN: Duration = Duration::from_millis(45);

#[cfg(test)]
mod tests {
    use protocol::{BootId, RingSeq};

    use super::*;
    use crate::invariants::fixtures::Story;

    #[test]
    fn one_name_for_two_rings_is_noticed() {
        let mut story = Story::new(3);
        story.ring(0, 4, &[0, 1]);
        story.ring(1, 4, &[0, 1]);
        assert_eq!(check(&story.history), Ok(()));
        story.ring(2, 4, &[0, 2]);
        assert!(check(&story.history).unwrap_err().contains("here"));
    }

    #[test]
    fn a_sequence_repeated_after_a_restart_is_noticed() {
        let mut story = Story::new(2);
        story.ring(0, 8, &[0, 1]);
        story.history.node_started(0, BootId(99), RingSeq(8));
        let client = story.connects(0);
        story.ring(client, 8, &[0, 1]);
        assert!(check(&story.history).unwrap_err().contains("life"));
    }

    #[test]
    fn a_ring_that_is_not_on_the_disk_is_noticed() {
        let mut story = Story::new(2);
        story.ring_unstored(0, 8, &[0, 1]);
        assert!(check(&story.history).unwrap_err().contains("disk"));
    }
}
