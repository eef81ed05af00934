//! Shutdown veto: before the node stops, tracking clients may object.
//!
//! ```text
//!   client             service               tracking clients
//!     | try shutdown      |                        |
//!     | ----------------> | shutdown test          |
//!     |                   | ---------------------> |
//!     |                   | <--------- yes or no   |     a client that disconnects or stops tracking agrees
//!     | <---- OK or BUSY  |                        |     a client that does not answer in time objects
//! ```

use std::{collections::BTreeSet, time::Duration};

use ipc::message::{ClientId, cfg::Shutdown};
use protocol::Instant;

/// Default time for the answers of tracking clients: corosync's default of `cfg.shutdown_timeout`.
pub(super) const TIMEOUT: Duration = Duration::from_millis(5_000);

/// A shutdown request that waits for answers.
#[derive(Debug)]
pub(super) struct ShutdownPoll {
    asker: ClientId,
    /// The node stops even if clients object. It only gives them time to answer.
    regardless: bool,
    /// Clients that have not answered yet.
    waiting: BTreeSet<ClientId>,
    objections: usize,
    until: Instant,
}

/// The result of a shutdown request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct ShutdownDecision {
    /// The client that requested the shutdown.
    pub(super) asker: ClientId,
    /// Whether the node stops.
    pub(super) stops: bool,
    /// Number of clients that objected or did not answer in time.
    pub(super) objections: usize,
}

impl ShutdownPoll {
    /// A request of `asker`. `others` are the tracking clients; the asker itself is not asked.
    pub(super) fn new(
        asker: ClientId,
        kind: Shutdown,
        others: impl IntoIterator<Item = ClientId>,
        until: Instant,
    ) -> Self {
        let waiting = others.into_iter().filter(|&other| other != asker).collect();
        Self {
            asker,
            regardless: kind != Shutdown::Request,
            waiting,
            objections: 0,
            until,
        }
    }

    /// Clients that have not answered yet.
    pub(super) fn waiting(&self) -> &BTreeSet<ClientId> {
        &self.waiting
    }

    /// The client that requested the shutdown.
    pub(super) fn asker(&self) -> ClientId {
        self.asker
    }

    /// Records an answer. `false`: the client was not asked, or has already answered.
    pub(super) fn answer(&mut self, client: ClientId, agrees: bool) -> bool {
        let asked = self.waiting.remove(&client);
        self.objections += usize::from(asked && !agrees);
        asked
    }

    /// The result, if all clients have answered or the timeout has expired.
    pub(super) fn decision(&self, now: Instant) -> Option<ShutdownDecision> {
        if !self.waiting.is_empty() && now < self.until {
            return None;
        }
        let objections = self.objections + self.waiting.len();
        Some(ShutdownDecision {
            asker: self.asker,
            stops: self.regardless || objections == 0,
            objections,
        })
    }

    /// When missing answers become objections.
    pub(super) fn until(&self) -> Instant {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ASKER: ClientId = ClientId(1);
    const A: ClientId = ClientId(2);
    const B: ClientId = ClientId(3);

    fn at(ms: u64) -> Instant {
        Instant::ZERO + Duration::from_millis(ms)
    }

    fn conversation(kind: Shutdown) -> ShutdownPoll {
        ShutdownPoll::new(ASKER, kind, [ASKER, A, B], at(100))
    }

    fn stops(conversation: &ShutdownPoll, ms: u64) -> Option<bool> {
        conversation.decision(at(ms)).map(|decision| decision.stops)
    }

    #[test]
    fn it_ends_when_the_last_one_has_spoken_and_not_before() {
        let mut all_agree = conversation(Shutdown::Request);
        assert!(all_agree.answer(A, true));
        assert_eq!(stops(&all_agree, 0), None);
        assert!(all_agree.answer(B, true));
        assert_eq!(stops(&all_agree, 0), Some(true));

        let mut one_objects = conversation(Shutdown::Request);
        one_objects.answer(A, false);
        assert_eq!(stops(&one_objects, 0), None, "the other one has not spoken");
        one_objects.answer(B, true);
        let decision = ShutdownDecision {
            asker: ASKER,
            stops: false,
            objections: 1,
        };
        assert_eq!(one_objects.decision(at(0)), Some(decision));
    }

    #[test]
    fn only_clients_that_were_asked_can_answer_and_only_once() {
        let mut conversation = conversation(Shutdown::Request);
        assert!(!conversation.answer(ClientId(9), false));
        assert!(!conversation.answer(ASKER, false));
        assert!(conversation.answer(A, true));
        assert!(!conversation.answer(A, false));
        conversation.answer(B, true);
        assert_eq!(stops(&conversation, 0), Some(true));
    }

    #[test]
    fn silence_is_a_no_that_counts_only_if_answers_do() {
        for (kind, expected) in [(Shutdown::Request, false), (Shutdown::Regardless, true)] {
            let mut conversation = conversation(kind);
            conversation.answer(A, true);
            assert_eq!(stops(&conversation, 99), None);
            assert_eq!(stops(&conversation, 100), Some(expected), "{kind:?}");
        }
    }

    #[test]
    fn without_clients_to_ask_it_ends_at_once() {
        let alone = ShutdownPoll::new(ASKER, Shutdown::Request, [ASKER], at(100));
        assert_eq!(stops(&alone, 0), Some(true));
    }
}
