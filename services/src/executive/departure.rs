//! Graceful shutdown: the node announces the exit of its client processes, and then leaves the
//! ring.

use std::time::Duration;

use protocol::{Instant, ring::Ring};

/// The progress of a graceful shutdown.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Departure {
    /// The node is not leaving.
    Staying,
    /// A client or a command has asked for it. Clients still get what the ring has delivered so
    /// far.
    Requested,
    /// The exits of its processes are being sent through the ring. The node waits for them until
    /// this deadline.
    AnnouncingUntil(Instant),
    /// They are announced. The node leaves at this time, together with others that are leaving.
    LeavingAt(Instant),
    /// The node has left the ring.
    Left,
}

impl Departure {
    /// A shutdown that starts now.
    pub(super) fn start(now: Instant) -> Self {
        Self::AnnouncingUntil(now + ANNOUNCE_MAX)
    }

    pub(super) fn has_started(self) -> bool {
        !matches!(self, Self::Staying | Self::Requested)
    }

    pub(super) fn poll_timeout(self) -> Option<Instant> {
        match self {
            Self::AnnouncingUntil(at) | Self::LeavingAt(at) => Some(at),
            Self::Staying | Self::Requested | Self::Left => None,
        }
    }

    /// Returns `true` once, when the node must leave the ring. `is_announcing`: whether messages or
    /// processes of this node are left.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        ring: &Ring,
        is_announcing: impl FnOnce() -> bool,
    ) -> bool {
        if let Self::AnnouncingUntil(until) = *self {
            if is_announcing() && now < until {
                return false;
            }
            // A ring of one has no other node to leave together with.
            let alone = ring.visits().is_none();
            *self = Self::LeavingAt(if alone {
                now
            } else {
                (now + TOGETHER).min(until)
            });
        }
        let is_due = matches!(*self, Self::LeavingAt(at) if at <= now);
        if is_due {
            *self = Self::Left;
        }
        is_due
    }
}

/// How long a leaving node waits until the exits of its processes are announced. Otherwise the
/// others would learn of them only when the node is lost.
const ANNOUNCE_MAX: Duration = Duration::from_millis(200);

/// Delay between announcing the exits of the processes and leaving the ring. Nodes that shut down
/// together then cause one membership change instead of one each. It is enough for a rotation of
/// the token that was delayed, which shows whether the other nodes have the last frames.
const TOGETHER: Duration = Duration::from_millis(40);
