//! The limits of the promise in `docs/reference/guarantees.md`, and the events that prove them.

use std::time::Duration;

use histories::LimitedExcuse;
use protocol::Instant;

use super::ledger::{Acknowledgement, Ledger};

/// Why a write may be lost. None applies to a single fault.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Excuse {
    /// Each member of the next group that was sent the write stopped, crashed or hung before storing it.
    NotStored,
    /// The write was acknowledged in a synchronisation, or with the last messages of a ring. A further
    /// fault struck just then, and cost those members their quorum before they had stored it. Decision
    /// 0031 has an example.
    QuorumLostFirst,
    /// A node has returned with more failed writes than the others had made since.
    FailedWritesWon,
}

impl LimitedExcuse for Excuse {
    fn per_mille_max(self) -> u64 {
        match self {
            Self::NotStored => 10,
            Self::QuorumLostFirst | Self::FailedWritesWon => 4,
        }
    }
}

/// The history has two branches, of which only one is left.
pub(super) struct Fork<'a> {
    /// An acknowledged write of the older branch, and the first one of the newer branch. They are the
    /// same if one branch has none.
    pub(super) older: &'a Acknowledgement,
    pub(super) newer: &'a Acknowledgement,
    pub(super) ledger: &'a Ledger,
}

impl Fork<'_> {
    /// Why no member of the newer group had stored the older write. One that runs is at most `lag`
    /// behind the writer.
    pub(super) fn excuse_of_members(&self, lag: Duration) -> Option<Excuse> {
        let Self { older, ledger, .. } = *self;
        let mut common = older.group.clone();
        common.retain(|node| self.newer.group.contains(node));
        let has_stored = |node: &usize| ledger.stored.contains(&(older.write, *node));
        if common.is_empty() || common.iter().any(has_stored) {
            return None;
        }
        let read = older.at + lag + DELIVERY_MAX;
        common.retain(|&node| {
            let mut own = ledger.outages.iter().filter(|it| it.node == node);
            !own.any(|it| it.since <= read && older.write.sent <= it.until)
        });
        if common.is_empty() {
            return Some(Excuse::NotStored);
        }
        let has_struck = |at: &Instant| at.since(older.at).max(older.at.since(*at)) <= DELIVERY_MAX;
        let has_lost_quorum = |&node: &usize| {
            let mut own = ledger.discarded.iter().filter(|(it, _)| *it == node);
            own.any(|&(_, at)| older.at < at && at <= self.completed())
        };
        // The last messages of a ring precede its event, and queued writes follow theirs at once.
        let is_in_change = ledger.changes.iter().any(|&(node, at)| {
            node == older.write.node && (older.at..=older.at + lag).contains(&at)
        });
        (is_in_change
            && ledger.strikes.iter().skip(1).any(has_struck)
            && common.iter().all(has_lost_quorum))
        .then_some(Excuse::QuorumLostFirst)
    }

    /// When the second branch existed. Nothing that happens later can have caused it.
    fn completed(&self) -> Instant {
        if self.newer.write == self.older.write {
            Instant::NEVER
        } else {
            self.newer.at
        }
    }
}

/// A rotation of the token, with some retransmissions.
const DELIVERY_MAX: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::{
        super::ledger::{Database, Outage, Write},
        *,
    };

    fn at(second: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(second)
    }

    /// Node 0 writes in this group at second 10, and node 1 alone at second 30.
    fn judge<T>(group: &[usize], ledger: &Ledger, question: impl Fn(&Fork<'_>) -> T) -> T {
        let write = |node, second, group: &[usize]| Acknowledgement {
            write: Write {
                node,
                sent: at(second),
            },
            at: at(second),
            database: Database::default(),
            group: group.to_vec(),
        };
        question(&Fork {
            older: &write(0, 10, group),
            newer: &write(1, 30, &[1]),
            ledger,
        })
    }

    #[test]
    fn an_outage_excuses_only_if_it_kept_that_member_from_storing_the_write() {
        let excuse = |outages: &[(usize, u64, u64)]| {
            let mut ledger = Ledger::default();
            for &(node, since, until) in outages {
                let [since, until] = [since, until].map(at);
                ledger.outages.push(Outage { node, since, until });
            }
            judge(&[0, 1], &ledger, |it| it.excuse_of_members(Duration::ZERO))
        };
        assert_eq!(excuse(&[(1, 9, 20)]), Some(Excuse::NotStored));
        assert_eq!(excuse(&[]), None);
        assert_eq!(excuse(&[(0, 9, 20)]), None);
        assert_eq!(excuse(&[(1, 11, 20)]), None);
        assert_eq!(excuse(&[(1, 5, 9)]), None);
    }

    #[test]
    fn a_lost_quorum_excuses_only_if_that_member_discarded_a_write_before_the_newer_one() {
        let excuse = |discarded: &[(usize, u64)]| {
            let mut ledger = Ledger::default();
            ledger.strikes.extend([at(1), at(10)]);
            ledger.changes.push((0, at(10)));
            let discarded = discarded.iter().map(|&(node, second)| (node, at(second)));
            ledger.discarded.extend(discarded);
            judge(&[0, 1], &ledger, |it| it.excuse_of_members(Duration::ZERO))
        };
        assert_eq!(excuse(&[(1, 15)]), Some(Excuse::QuorumLostFirst));
        assert_eq!(excuse(&[]), None);
        assert_eq!(excuse(&[(0, 15)]), None);
        assert_eq!(excuse(&[(1, 31)]), None);
    }

    #[test]
    fn a_lost_quorum_excuses_only_a_write_that_was_acknowledged_in_a_change() {
        let excuse = |node, second| {
            let mut ledger = Ledger::default();
            ledger.strikes.extend([at(1), at(10)]);
            ledger.discarded.push((1, at(15)));
            ledger.changes.push((node, at(second)));
            judge(&[0, 1], &ledger, |it| it.excuse_of_members(Duration::ZERO))
        };
        assert_eq!(excuse(0, 10), Some(Excuse::QuorumLostFirst));
        assert_eq!(excuse(0, 9), None);
        assert_eq!(excuse(0, 15), None);
        assert_eq!(excuse(1, 10), None);
    }
}
