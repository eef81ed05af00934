//! A trace of a ring's internal events, for tests.
//!
//! With it, the simulator checks extended virtual synchrony frame by frame, and injects faults in
//! states that last microseconds. A ring starts with tracing off; then each event costs one
//! comparison.

use super::output::{Configuration, Guarantee};
use crate::{identity::NodeId, ring_id::RingId, wire::Seq};

/// One event in a ring.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum TraceEvent {
    /// A state was entered.
    Entered(Phase),
    /// This node has assigned a sequence number to a frame of its own.
    Sequenced {
        /// The ring that orders the frame.
        ring: RingId,
        /// The frame's sequence number.
        seq: Seq,
        /// The guarantee that its messages have.
        guarantee: Guarantee,
    },
    /// This node has received a frame and holds it. Its own frames are held from
    /// [`Self::Sequenced`] on.
    Held {
        /// The ring that orders the frame.
        ring: RingId,
        /// The frame's sequence number.
        seq: Seq,
    },
    /// A frame's messages were delivered.
    Delivered {
        /// The ring that orders the frame.
        ring: RingId,
        /// The frame's sequence number.
        seq: Seq,
        /// The node that has sequenced the frame.
        sender: NodeId,
        /// The guarantee that its messages have.
        guarantee: Guarantee,
    },
    /// A configuration was delivered.
    Configured(Configuration),
    /// A token was accepted as new.
    TokenTaken {
        /// The ring of the token.
        ring: RingId,
        /// The token's hop counter.
        hop: u64,
    },
    /// A visit of the regular token has ended; the token is forwarded or held.
    TokenVisited {
        /// The ring of the token.
        ring: RingId,
        /// The highest assigned sequence number, as in the token.
        seq: Seq,
        /// The token's `aru`.
        aru: Seq,
        /// This node's own `aru`: it holds all frames up to this sequence number.
        own_aru: Seq,
        /// The highest sequence number that this node counts as stable.
        stable: Seq,
    },
    /// The code has reached a rare branch.
    Met(Point),
}

/// A state of the ring. Gather has one phase for each important cause.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
#[expect(
    missing_docs,
    reason = "the states and causes are documented where they are"
)]
pub enum Phase {
    GatherStarted,
    GatherTokenLost,
    GatherJoin,
    GatherMerge,
    GatherLeft,
    GatherCommitTokenLost,
    GatherRecoveryTokenLost,
    /// Gather, for any other cause.
    GatherOther,
    Commit,
    Recovery,
    Operational,
    Left,
}

impl Phase {
    /// Whether the state is Gather, for any cause.
    pub fn is_gather(self) -> bool {
        !matches!(
            self,
            Self::Commit | Self::Recovery | Self::Operational | Self::Left
        )
    }
}

/// A rare branch that a thorough test run must reach.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Point {
    /// Recovery began, and this node lacked frames that other members hold.
    RecoveryLacks,
    /// Recovery ended with a hole: a frame that no member holds.
    RecoveryHole,
    /// A frame beyond a hole was delivered because its sender is a survivor.
    BeyondHoleSurvivor,
    /// A frame beyond a hole was delivered for an obligation alone.
    BeyondHoleObligation,
    /// A frame beyond a hole was dropped.
    BeyondHoleDropped,
    /// A frame was delivered in the transitional configuration.
    TransitionalAgreed,
    /// A safe frame was delivered in the transitional configuration.
    TransitionalSafe,
    /// A frame of the new ring arrived before this node had installed that ring.
    EarlyFrame,
    /// The token was retransmitted.
    TokenResent,
    /// A ring of one was installed.
    Alone,
}

/// The trace: off, or a list of events that grows until it is drained.
#[derive(Debug, Default)]
pub struct Trace {
    journal: Option<Vec<TraceEvent>>,
}

impl Trace {
    /// Enables tracing. The trace is unbounded, so the caller must drain it regularly.
    pub fn switch_on(&mut self) {
        self.journal.get_or_insert_default();
    }

    /// Moves the recorded events to the end of `out`.
    pub fn drain_into(&mut self, out: &mut Vec<TraceEvent>) {
        if let Some(journal) = &mut self.journal {
            out.append(journal);
        }
    }

    pub(crate) fn note(&mut self, record: impl FnOnce() -> TraceEvent) {
        if let Some(journal) = &mut self.journal {
            journal.push(record());
        }
    }

    pub(crate) fn meet(&mut self, point: Point) {
        self.note(|| TraceEvent::Met(point));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_kept_until_it_is_switched_on() {
        let (mut trace, mut out) = (Trace::default(), Vec::new());
        trace.meet(Point::Alone);
        trace.switch_on();
        trace.meet(Point::EarlyFrame);
        trace.drain_into(&mut out);
        trace.drain_into(&mut out);
        assert_eq!(out, [TraceEvent::Met(Point::EarlyFrame)]);
    }
}
