//! When the loop polls for client requests.
//!
//! A client that sends at full speed makes the server's descriptor readable with each message. Each
//! wake-up costs a context switch to the daemon and back, although these messages could be sent
//! together. So while a node is streaming, the loop does not wait on that descriptor. It reads the
//! requests when a datagram arrives, which may bring the token, or after a short timeout.
//!
//! Clients that are far behind with their events are read only after the timeout. Otherwise each
//! visit of the token finds one new message and keeps the token circulating, which takes from the
//! clients the CPU time that they need to catch up.

use protocol::Instant;

use crate::net::Pending;

/// Whether the loop waits for requests, and whether it polls for them in its next turn.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    /// There may be requests that the descriptor does not show.
    has_more: bool,
    /// The most recently read requests, and any that follow, can wait until this time.
    can_wait_until: Instant,
    is_paused: bool,
    /// Not even a datagram is a reason to poll before that time.
    is_resting: bool,
}

impl Readiness {
    /// Whether the loop must poll for requests in this turn, even if the descriptor is not
    /// readable.
    pub(crate) fn wants_poll(&self) -> bool {
        self.has_more || self.is_paused && !self.is_resting
    }

    /// The loop has polled for requests; `left` indicates whether there may be more.
    pub(crate) fn polled(&mut self, left: Pending) {
        self.has_more = left == Pending::More;
    }

    /// Requests were found that can wait until this time.
    pub(crate) fn may_wait_until(&mut self, until: Instant) {
        self.can_wait_until = until;
        self.is_resting = false;
    }

    /// Requests were found that should wait until this time, even if the token comes.
    pub(crate) fn rest_until(&mut self, until: Instant) {
        self.can_wait_until = until;
        self.is_resting = true;
    }

    pub(crate) fn is_resting(&self) -> bool {
        self.is_resting
    }

    /// A turn ends. If the node `is_streaming`, requests wait for the next datagram as long as they
    /// can.
    pub(crate) fn end_turn(&mut self, now: Instant, is_streaming: bool) {
        self.is_paused = (is_streaming || self.is_resting) && self.can_wait_until > now;
    }

    /// Whether the loop is currently ignoring the clients' descriptor.
    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused
    }

    /// When the loop polls for requests even if no datagram arrives. `None` while it waits for
    /// them.
    pub(crate) fn paused_until(&self) -> Option<Instant> {
        self.is_paused.then_some(self.can_wait_until)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn requests_of_a_node_that_streams_wait_for_a_datagram_and_not_for_long() {
        let mut requests = Readiness::default();
        let (start, until) = (
            Instant::ZERO + Duration::from_secs(1),
            Instant::ZERO + Duration::from_secs(2),
        );
        requests.end_turn(start, true);
        assert!(
            !requests.is_paused() && !requests.wants_poll(),
            "nothing was read"
        );

        requests.may_wait_until(until);
        requests.end_turn(start, false);
        assert!(!requests.is_paused(), "the token may rest");
        requests.end_turn(start, true);
        assert!(requests.is_paused() && requests.wants_poll());
        assert_eq!(requests.paused_until(), Some(until));

        requests.end_turn(until, true);
        assert!(
            !requests.is_paused() && !requests.wants_poll(),
            "they have waited long enough"
        );
        assert_eq!(requests.paused_until(), None);
    }

    #[test]
    fn requests_that_are_left_are_looked_for_without_a_sign() {
        let mut requests = Readiness::default();
        requests.polled(Pending::More);
        assert!(requests.wants_poll());
        requests.polled(Pending::Drained);
        assert!(!requests.wants_poll());
    }
}
