//! The wait between a verdict of quorum and its announcement, while lost nodes may hold leases.
//!
//! It ends for all members at the same position in the total order: when the first of them says that the leases are over.

use std::time::Duration;

use protocol::{Instant, RingId};

use super::{holders::LeaseHolders, inquiry, message::SyncPart};
use crate::node::outbox::{Action, Outbox};

/// The wait for the leases of lost nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum LeaseWait {
    /// No node outside the configuration holds a lease.
    Over,
    /// Some may. While the members have quorum, this node checks and asks again at that time.
    Open(Option<Instant>),
    /// This node has told the members that the leases are over.
    Told,
}

impl LeaseWait {
    /// The wait of a configuration whose members have sent these parts in the sync.
    pub(super) fn after_sync<'a>(
        members: &[u32],
        parts: impl Iterator<Item = &'a SyncPart>,
    ) -> Self {
        let mut holders = parts.flat_map(|part| &part.lease_holders);
        let is_open =
            holders.any(|(holder, rest)| !rest.is_zero() && !members.contains(&holder.node.get()));
        if is_open {
            Self::Open(None)
        } else {
            Self::Over
        }
    }

    /// Asks the holders whether they still have their leases. Returns `true` once, when this node must tell the members that the
    /// leases are over. `is_delayed`: the members have quorum, which waits. `holders` is `None` if leases are turned off.
    pub(super) fn check(
        &mut self,
        now: Instant,
        ring: &RingId,
        is_delayed: bool,
        holders: Option<&LeaseHolders>,
        out: &mut Outbox,
    ) -> bool {
        if !matches!(self, Self::Open(_)) {
            return false;
        }
        *self = match holders.and_then(|holders| Some((holders, holders.expire_at(now)?))) {
            _ if !is_delayed => Self::Open(None),
            Some((holders, until)) => {
                for to in holders.nodes() {
                    let frame = inquiry::question(ring);
                    out.push(Action::Send { to, frame });
                }
                Self::Open(Some(until.min(now + INQUIRY_INTERVAL)))
            }
            None => Self::Told,
        };
        *self == Self::Told
    }

    /// When to call [`Self::check`] next.
    pub(super) fn poll_timeout(self) -> Option<Instant> {
        if let Self::Open(at) = self { at } else { None }
    }
}

/// How often lost nodes are asked whether they still hold a lease.
const INQUIRY_INTERVAL: Duration = Duration::from_millis(100);
