//! What the daemon and the tests can ask a node without changing it.

use ipc::message::{ClientId, Request, StatsOf};
use protocol::{Instant, RingId, links::Links, ring::Ring};

use super::{Executive, state};
use crate::{
    event::EventPosition, node::counters::ExecutiveStats, votequorum::prediction::QuorumPredictor,
};

/// Read-only access to a node, from [`Executive::inspect`].
#[derive(Clone, Copy, Debug)]
pub struct Inspector<'a>(pub(super) &'a Executive);

impl<'a> Inspector<'a> {
    /// What this node knows now. The daemon adds `host`, `events`, and what only the configuration
    /// file says, such as names.
    pub fn state(self, now: Instant) -> api::NodeState {
        let mut state = state::of(now, self, &self.0.reporter, self.0.status.waiting());
        state.ring.stalled_ms = self.0.stalls.lasted(now).map(api::milliseconds);
        self.0.services.describe(now, &mut state);
        state
    }

    /// The position of an event that happens now.
    pub fn position(self, now: Instant) -> EventPosition {
        self.0.reporter.position(now)
    }

    /// Whether clients multicast several messages at once. If so, the daemon may read their
    /// requests in batches.
    pub fn is_streaming(self) -> bool {
        self.0.ring.is_streaming()
    }

    /// Whose statistics the node needs from [`set_host_stats`](Executive::set_host_stats) before
    /// its next input, which may be this request. `None`: it needs no such call.
    pub fn wanted_host_stats(
        self,
        now: Instant,
        request: Option<(ClientId, &Request)>,
    ) -> Option<StatsOf> {
        let request = match request {
            Some((client, Request::Cmap(request))) => Some((client, request)),
            _ => None,
        };
        self.0.services.cmap.wanted_host_stats(now, request)
    }

    /// Whether the daemon's crash notifier process needs a new [crash notice](Executive::crash_notice).
    pub fn wants_crash_notice(self) -> bool {
        self.0.links.wants_crash_notice()
    }

    /// The memory that the node takes for events that it holds back, for each client that has any.
    /// The node has no limit for that: the daemon counts it with the client's unread events.
    pub fn held_bytes(self) -> impl Iterator<Item = (ClientId, usize)> {
        self.0.out.outlets.held_bytes()
    }

    /// Whether the other nodes may get a [crash notice](Executive::crash_notice) if the daemon dies.
    pub fn allows_crash_notice(self) -> bool {
        self.0.services.applications.allows_crash_notice()
    }

    /// The node's links, for their statistics.
    pub fn links(self) -> &'a Links {
        &self.0.links
    }

    /// The node's ring, for its statistics.
    pub fn ring(self) -> &'a Ring {
        &self.0.ring
    }

    /// Bytes of client messages that wait for room in the ring's queue.
    pub fn waiting_bytes(self) -> usize {
        self.0.send_queue.waiting_bytes()
    }

    /// The verdict on the votes of the current members. `None`: without a quorum provider, or
    /// before the first ring.
    pub fn verdict(self) -> Option<votes::Verdict> {
        self.0.services.votes()?.node().verdict()
    }

    /// The votes, for questions about other members. `None` without a quorum provider.
    pub fn quorum_predictor(self) -> Option<QuorumPredictor> {
        Some(QuorumPredictor(self.0.services.votes()?.node().clone()))
    }

    /// Counters of dropped frames and messages, and of pauses.
    pub fn stats(self) -> ExecutiveStats {
        ExecutiveStats {
            messages: self.0.services.dropped,
            frames_malformed: self.0.drops.frames_malformed(),
            ..self.0.pause_detector.stats()
        }
    }

    /// The configuration for which clients have quorum at this moment. `None` without quorum, and
    /// without a quorum provider.
    pub fn quorate_in(self, now: Instant) -> Option<RingId> {
        self.0
            .services
            .votequorum
            .as_ref()?
            .view(now)
            .quorate_ring()
    }

    /// Whether clients may be served: the installed configuration's sync has completed.
    pub fn is_synchronised(self) -> bool {
        self.0.services.barrier.is_complete()
    }
}
