//! The reservation of fencing tokens, without which a ring grants nothing.
//!
//! A ring reserves a block of tokens above all earlier ones, and stores its end with the votes. It
//! may do so only if it knows the latest reservation. Any one of these proves that:
//!
//! | proof | typical case |
//! |---|---|
//! | Each partition with quorum has one of its members, or arbiters know one to be current. | a majority; a half with an arbiter |
//! | A member has been serving since that reservation. | the survivor of a pair with corosync-qdevice |
//! | No member's last reservation includes an absent node. | that survivor after a restart |
//!
//! After force or the loss of disks, nobody knows the latest reservation. So a block also starts no
//! lower than the members' wall clocks, in microseconds, and tokens are used more slowly than that.

use std::{collections::BTreeSet, ops::Range};

use api::TOKEN_MAX;
use protocol::{Member, NodeId, RingId, mutant};
use votes::TokenRecord;

use super::message::{SessionMessage, TokenReport};

#[derive(Debug, Default)]
pub(super) struct Reservation {
    /// What this node keeps on its disk. After a sync, only the peers differ between members.
    record: TokenRecord,
    phase: ReservationPhase,
    /// The tokens of the block that are left.
    tokens: Range<u64>,
    /// This node has sent its message of the present phase.
    has_sent: bool,
    /// It has had quorum without a gap since a reservation was open. So no ring has granted
    /// anything without it, and it may confirm renewals.
    is_serving: bool,
}

#[derive(Debug, Default, Eq, PartialEq)]
enum ReservationPhase {
    /// The ring has none, and absent nodes may have a later one than its members.
    #[default]
    Unproven,
    /// The ring has none, but may make one.
    Proven,
    /// These members have asked for one. `floor` is the highest of their clocks.
    Asking {
        senders: BTreeSet<NodeId>,
        floor: u64,
    },
    /// These members have stored it.
    Storing(BTreeSet<NodeId>),
    /// Enough members have stored it, so its tokens may be used.
    Open,
}

/// The tokens of one reservation. The next one costs a write on each member. A new ring skips the
/// rest of the block, so the clocks must pass it before the ring changes again: that takes 16 ms.
const BLOCK: u64 = 1 << 14;

/// A clock that is far ahead must leave enough tokens for the life of the cluster.
const FLOOR_MAX: u64 = TOKEN_MAX / 2;

impl Reservation {
    pub(super) fn restore(&mut self, record: TokenRecord) {
        self.record = record;
    }

    pub(super) fn record(&self) -> &TokenRecord {
        &self.record
    }

    pub(super) fn report(&self, members: &[Member]) -> TokenReport {
        let TokenRecord {
            end,
            timeout_ms,
            ref peers,
        } = self.record;
        let is_member = |peer: &u32| members.iter().any(|member| member.node.get() == *peer);
        TokenReport {
            end,
            timeout_ms,
            // Without peers, it has no reservation or an outdated one, which proves nothing.
            has_all_peers: !peers.is_empty() && peers.iter().all(is_member),
            is_serving: self.is_serving,
        }
    }

    /// A ring has completed its sync.
    pub(super) fn merge(&mut self, reports: &[TokenReport]) {
        for report in reports {
            if report.end > self.record.end {
                // This node has missed a reservation, so its own proves nothing any more.
                self.record.end = report.end;
                self.record.peers.clear();
            }
            self.record.timeout_ms = self.record.timeout_ms.max(report.timeout_ms);
        }
        // Absent nodes may have used any token of the last block.
        self.tokens = self.record.end..self.record.end;
        self.enter(ReservationPhase::Unproven);
        // The third proof of the file header. `on_quorum` checks the other two.
        if reports.iter().all(|report| report.has_all_peers) {
            self.phase = ReservationPhase::Proven;
        }
    }

    fn enter(&mut self, phase: ReservationPhase) {
        self.phase = phase;
        self.has_sent = false;
    }

    /// This node has quorum in the ring. `is_blocking`: the first proof of the file header holds.
    /// Serving is the second.
    pub(super) fn on_quorum(&mut self, mut is_blocking: bool) {
        if mutant!(StaleSideGrants) {
            is_blocking = true;
        }
        match self.phase {
            ReservationPhase::Unproven if is_blocking || self.is_serving => {
                self.phase = ReservationPhase::Proven;
            }
            ReservationPhase::Open => self.is_serving = true,
            _ => {}
        }
    }

    /// Another partition may have quorum without this node.
    pub(super) fn stop_serving(&mut self) {
        self.is_serving = false;
    }

    pub(super) fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Whether the ring knows the latest reservation.
    pub(super) fn is_proven(&self) -> bool {
        self.phase != ReservationPhase::Unproven
    }

    /// Whether a reservation waits for the clocks of members.
    pub(super) fn is_asking(&self) -> bool {
        matches!(self.phase, ReservationPhase::Asking { .. })
    }

    pub(super) fn is_open(&self) -> bool {
        self.phase == ReservationPhase::Open
    }

    /// Whether there are tokens for holders with this timeout.
    pub(super) fn covers(&self, timeout_ms: u32) -> bool {
        self.is_open() && !self.tokens.is_empty() && timeout_ms <= self.record.timeout_ms
    }

    pub(super) fn take_token(&mut self) -> Option<u64> {
        self.tokens.next()
    }

    /// The message that asks for a new reservation. `None`: the ring has no proof or is storing
    /// one, this node has asked already, or all tokens are used up.
    pub(super) fn request(&mut self, ring: RingId, floor: u64) -> Option<SessionMessage> {
        let may_ask = matches!(
            self.phase,
            ReservationPhase::Proven | ReservationPhase::Asking { .. } | ReservationPhase::Open
        );
        let after = self.record.end;
        if !may_ask || self.has_sent || after >= TOKEN_MAX {
            return None;
        }
        self.has_sent = true;
        Some(SessionMessage::Reserve { ring, after, floor })
    }

    /// Handles that message. The block is chosen when all members have sent it, because the clock
    /// of the first one may not be set.
    pub(super) fn on_reserve(
        &mut self,
        sender: NodeId,
        after: u64,
        clock: u64,
        timeout_ms: u32,
        ring: &[Member],
    ) {
        // This is a late request for a block that has been chosen since.
        if after != self.record.end {
            return;
        }
        let (mut senders, mut floor) = match &mut self.phase {
            ReservationPhase::Asking { senders, floor } => (std::mem::take(senders), *floor),
            _ => (BTreeSet::new(), clock),
        };
        senders.insert(sender);
        floor = floor.max(clock);
        if mutant!(FirstClockCounts) {
            senders.extend(ring.iter().map(|member| member.node));
        }
        if senders.len() < ring.len() {
            // Not `enter`: if this node has asked already, that is its message of this phase.
            self.phase = ReservationPhase::Asking { senders, floor };
            return;
        }

        // Within a ring, all members know which tokens are unused. If those were skipped, clients
        // with ever longer timeouts could drive the tokens ahead of the clocks.
        let mut unused = self.tokens.start;
        if mutant!(TokensOutrunClocks) {
            unused = after;
        }
        let start = unused.max(floor.min(FLOOR_MAX)).clamp(1, TOKEN_MAX);
        // The end identifies a reservation, so it must grow.
        self.tokens = start..(start + BLOCK).max(after + 1).min(TOKEN_MAX);
        self.record = TokenRecord {
            end: self.tokens.end,
            // Round up, because a longer timeout needs a new reservation. A client could otherwise
            // cause a disk write on all members for each millisecond that it adds.
            timeout_ms: timeout_ms.next_multiple_of(1_000),
            peers: ring.iter().map(|member| member.node.get()).collect(),
        };
        self.enter(ReservationPhase::Storing(BTreeSet::new()));
    }

    /// The message that this node has stored the reservation, once `stored_end` shows that. It is
    /// sent once, and not at all if the other members have opened the reservation already.
    pub(super) fn confirm(&mut self, ring: RingId, mut stored_end: u64) -> Option<SessionMessage> {
        let end = self.record.end;
        if mutant!(TokensBeforeStored) {
            stored_end = end;
        }
        if self.witnesses().is_none() || self.has_sent || stored_end != end {
            return None;
        }
        self.has_sent = true;
        Some(SessionMessage::Stored { ring, end })
    }

    /// Handles that message. `is_blocking`: whether each partition with quorum has one of these.
    pub(super) fn on_stored(
        &mut self,
        sender: NodeId,
        end: u64,
        is_blocking: impl Fn(&[NodeId]) -> bool,
    ) {
        let ReservationPhase::Storing(witnesses) = &mut self.phase else {
            return;
        };
        if end != self.record.end {
            return;
        }
        witnesses.insert(sender);
        let witnesses: Vec<_> = witnesses.iter().copied().collect();
        // The tokens may be used once every later partition with quorum will know the block. Where
        // the members cannot ensure that, such as the survivor of a pair, all of them must have it.
        if witnesses.len() == self.record.peers.len() || is_blocking(&witnesses) {
            self.enter(ReservationPhase::Open);
        }
    }

    /// The members that have stored a reservation that is not open yet.
    pub(super) fn witnesses(&self) -> Option<&BTreeSet<NodeId>> {
        match &self.phase {
            ReservationPhase::Storing(witnesses) => Some(witnesses),
            _ => None,
        }
    }
}
