//! The ring sequence numbers on this node's disk, and how long a ring waits for them.
//!
//! A ring's sequence number is on stable storage before the ring forms, so that no later
//! incarnation of this node forms another ring with the same id (Amir et al. 1995, section 5). But
//! a disk may be full, fail, or never answer, and that must not stop the other nodes: this node
//! forwards the commit token after [`ANSWER_MAX`] at the latest. `state/commit.rs` explains what
//! keeps ids unique then.

use std::time::Duration;

use crate::{mutant, ring_id::RingSeq, time::Instant};

/// How long a ring waits for the disk, counted from the request; at most a quarter of the token
/// timeout. A healthy disk needs a few milliseconds; an overdue write does not delay later rings.
pub(crate) const ANSWER_MAX: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(crate) struct Storage {
    /// Everything up to here is on stable storage.
    durable: RingSeq,
    /// The highest sequence number that was needed so far.
    wanted: RingSeq,
    /// The request that has no answer yet, and when it is overdue. There is one at a time.
    request: Option<PendingWrite>,
}

#[derive(Clone, Copy, Debug)]
struct PendingWrite {
    seq: RingSeq,
    due: Instant,
}

impl Storage {
    pub(crate) fn new(durable: RingSeq) -> Self {
        Self {
            durable,
            wanted: durable,
            request: None,
        }
    }

    /// `seq` is needed. Returns the sequence number that the disk must store now, if any; the
    /// answer is due by `due`.
    #[must_use = "nothing else asks for it"]
    pub(crate) fn want(&mut self, seq: RingSeq, due: Instant) -> Option<RingSeq> {
        self.wanted = self.wanted.max(seq);
        if self.request.is_some() || self.wanted <= self.durable {
            return None;
        }
        self.request = Some(PendingWrite {
            seq: self.wanted,
            due,
        });
        Some(self.wanted)
    }

    /// Everything up to `seq` is on stable storage.
    pub(crate) fn on_stored(&mut self, seq: RingSeq) {
        self.durable = self.durable.max(seq);
        self.request.take_if(|write| write.seq <= seq);
    }

    /// Until when a ring with this sequence number waits. `None` if it need not, because the number
    /// is stored. Without a pending write, there is nothing to wait for, and the time is past.
    pub(crate) fn waits_until(&self, seq: RingSeq) -> Option<Instant> {
        if mutant!(RingSeqNotStored) {
            return None;
        }
        (seq > self.durable).then(|| self.request.map_or(Instant::ZERO, |write| write.due))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::from_nanos(ms * 1_000_000)
    }

    #[test]
    fn one_request_at_a_time_and_the_next_one_asks_for_all_that_is_wanted() {
        let mut storage = Storage::new(RingSeq(4));
        assert_eq!(storage.want(RingSeq(4), at(100)), None, "it is stored");
        assert_eq!(storage.want(RingSeq(8), at(100)), Some(RingSeq(8)));
        assert_eq!(storage.want(RingSeq(12), at(101)), None);
        assert_eq!(storage.want(RingSeq(16), at(102)), None);
        storage.on_stored(RingSeq(8));
        assert_eq!(storage.want(RingSeq(4), at(103)), Some(RingSeq(16)));
    }

    #[test]
    fn a_disk_that_does_not_answer_is_waited_for_once() {
        let mut storage = Storage::new(RingSeq(4));
        assert!(storage.want(RingSeq(8), at(100)).is_some());
        assert_eq!(storage.waits_until(RingSeq(8)), Some(at(100)));
        assert!(storage.want(RingSeq(12), at(5_000)).is_none());
        assert_eq!(
            storage.waits_until(RingSeq(12)),
            Some(at(100)),
            "later rings do not wait"
        );
        storage.on_stored(RingSeq(8));
        assert_eq!(storage.waits_until(RingSeq(8)), None);
    }
}
