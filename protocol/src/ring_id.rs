//! The identifier of one regular configuration.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::identity::NodeId;

/// The counter inside a [`RingId`].
///
/// It grows by [`RingSeq::STEP`] with each new ring and is kept on stable storage. Without that, a
/// node could participate in two rings with the same id.
#[derive(
    Clone, Copy, Debug, Default, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize,
)]
pub struct RingSeq(pub u64);

impl RingSeq {
    /// Distance between a new ring's counter and the highest counter that its members have recorded
    /// (Amir et al. 1995). corosync's tools show the same steps.
    pub const STEP: u64 = 4;

    /// The counter of the ring formed after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(Self::STEP))
    }
}

impl fmt::Display for RingSeq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

/// Representative and ring sequence number: identifies one regular configuration, permanently.
///
/// The nonce is random for each attempt to form a ring. It keeps ids distinct even if a node lost
/// its stored sequence number, for example because its disk was rolled back to a snapshot. Users
/// see only `rep` and `seq`.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize, Deserialize)]
pub struct RingId {
    /// The counter. Ids are ordered by it first.
    pub seq: RingSeq,
    /// The member with the lowest node id, which proposed the ring.
    pub rep: NodeId,
    /// Random bits, drawn for each proposal.
    pub nonce: u32,
}

impl fmt::Display for RingId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The format of corosync's tools: representative, dot, sequence in hexadecimal.
        write!(f, "{}.{}", self.rep, self.seq)
    }
}
