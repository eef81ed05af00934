//! What the daemons tell each other about sessions, in the format of [`codec`].

use std::sync::Arc;

use api::{ClaimState, SESSION_TIMEOUTS_MS, TOKEN_MAX};
use bytes::Bytes;
use protocol::{
    RingId, mutant,
    ring::{Class, Guarantee},
};
use serde::{Deserialize, Serialize};

use super::claim::{ClaimId, ClaimTerms, OrderedClaim};
use crate::node::{
    codec,
    outbox::{OrderedMessage, Outbox, Topic},
};

/// An ordered message. The first two stay valid if they are delivered in a later ring.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub(super) enum SessionMessage {
    /// A client of the sender claims a name.
    Claim {
        number: u64,
        terms: Arc<ClaimTerms>,
        /// Otherwise it is refused if the name has a claim.
        may_queue: bool,
        /// The sender's wall clock at the request.
        unix_us: u64,
    },
    /// That claim has ended.
    Release { number: u64 },
    /// The sender asks for the reservation that follows the one that ends at `after`. `floor` is
    /// its wall clock, in microseconds.
    Reserve {
        ring: RingId,
        after: u64,
        floor: u64,
    },
    /// The sender has stored the reservation that ends here.
    Stored { ring: RingId, end: u64 },
    /// The deadline of this absent holder has passed.
    Expire { ring: RingId, holder: AbsentHolder },
}

/// Who may hold a lock outside the ring.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub(super) enum AbsentHolder {
    /// Any number of holders of any name, which the members have forgotten.
    Unknown,
    Known(ClaimId),
}

/// The rest of the wait for an absent holder. A longer one is greater.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Deserialize, Serialize)]
pub(super) enum RemainingWait {
    Milliseconds(u16),
    /// Its node may still have quorum, and confirm its renewals.
    NotStarted,
}

/// A member's part of the sync.
#[derive(Clone, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub(super) struct SessionReport {
    pub(super) tokens: TokenReport,
    /// The highest ticket that it has seen.
    pub(super) last_ticket: u64,
    /// The claims of its clients.
    pub(super) own: Vec<OrderedClaim>,
    /// The holders that it knows on nodes outside the ring.
    pub(super) absent: Vec<(OrderedClaim, RemainingWait)>,
    /// Its wait for [`AbsentHolder::Unknown`].
    pub(super) unknown: RemainingWait,
}

/// What a member knows of earlier reservations: see [`votes::TokenRecord`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, Deserialize, Serialize)]
pub(super) struct TokenReport {
    pub(super) end: u64,
    pub(super) timeout_ms: u32,
    /// All nodes that shared its last reservation are in the ring.
    pub(super) has_all_peers: bool,
    /// No ring has granted anything without it since its last reservation.
    pub(super) is_serving: bool,
}

impl SessionMessage {
    /// `None`: it is malformed, or exceeds a limit.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        match codec::decode(bytes).ok()? {
            Self::Claim { terms, .. } if terms.check().is_err() => None,
            message => Some(message),
        }
    }

    pub(super) fn encode(&self) -> Bytes {
        codec::encode(Topic::Sessions as u8, self)
    }

    pub(super) fn send(&self, out: &mut Outbox) {
        // A client is told of a grant when the message that causes it is delivered. The other
        // members must know the holder even if its node fails in that moment.
        let mut guarantee = Guarantee::Safe;
        if mutant!(GrantWhenAgreed) {
            guarantee = Guarantee::Agreed;
        }
        out.send(OrderedMessage {
            // All sessions together take turns with the senders of cpg, like one more process.
            process: Some(u32::MAX),
            ..OrderedMessage::own(Class::Client, guarantee, self.encode())
        });
    }
}

impl SessionReport {
    /// `None`: it is malformed, or exceeds a limit.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let report: Self = codec::decode(bytes).ok()?;
        let is_valid = |claim: &OrderedClaim| {
            // The table sorts by the token but grants by the state, so the two must agree.
            let is_waiter = claim.terms.is_exclusive() && claim.token.is_none();
            claim.terms.check().is_ok() && is_waiter == (claim.state == ClaimState::Waiting)
        };
        let fits = report.tokens.end <= TOKEN_MAX
            && report.tokens.timeout_ms <= *SESSION_TIMEOUTS_MS.end()
            && report.own.iter().all(is_valid)
            && report.absent.iter().all(|(claim, _)| is_valid(claim));
        fits.then_some(report)
    }

    pub(super) fn encode(&self) -> Bytes {
        codec::encode(Topic::Sessions as u8, self)
    }
}
