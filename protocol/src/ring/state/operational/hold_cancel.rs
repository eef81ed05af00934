//! How a member with messages, or with a gap in its frames, requests a token that may be held elsewhere: with a
//! hold-cancel, or in advance with `haste`.

use std::time::Duration;

use bytes::Bytes;

use super::Operational;
use crate::{
    identity::{Member, NodeId},
    links::{Destination, Routing},
    ring::{common::Common, rules, timers::Timer},
    wire::{HoldCancel, Token},
};

impl Operational {
    /// A message waits, and the token is elsewhere.
    pub(super) fn want_token(&mut self, common: &mut Common) {
        // It comes back at once if this node sequenced the last frame, or other ones in the last visit.
        if self.last.1 == common.me.node || self.visit.sequenced_at.is_some() {
            self.await_token(common);
        } else {
            self.cancel_hold(common);
        }
    }

    /// A message waits for a token that should be on its way back. If another member may keep it, this node soon requests it.
    pub(super) fn await_token(&self, common: &mut Common) {
        let (is_overtaken, has_sent) = (self.last.1 != common.me.node, self.visit.sequenced_at.is_some());
        // If several nodes stream, a request would only keep the others from collecting messages.
        let is_kept = if self.demand.is_streaming(common.now) {
            is_overtaken && !has_sent
        } else {
            !self.has_hastened && (is_overtaken || self.visit.others_send)
        };
        let wait = match u32::try_from(self.retransmitter.members()) {
            Ok(members) if is_kept && (u64::from(members) <= REQUESTED_MAX || !has_sent) => {
                HOP_USUAL * members
            }
            _ => self.retransmitter.patience(),
        };
        common.timers.arm_earlier(Timer::TokenHold, common.now + wait);
    }

    /// Requests the token from the member where it should be held, once the messages are due. This is repeated until it
    /// arrives.
    pub(super) fn cancel_hold(&mut self, common: &mut Common) {
        let due = self.due(common, self.demand.first_at(), self.batch_max(common));
        self.defers_cancel = due > common.now && self.cancels == 0;
        if self.defers_cancel {
            return common.timers.arm(Timer::TokenHold, due);
        }
        let frame = self.request(common);
        let (seq, node) = self.last;
        let is_known = seq == common.installed.high_seen
            && node != common.me.node
            && (common.now.since(self.turned_at) >= TURN_REMEMBERED
                || self.retransmitter.members() > REQUESTED_MAX);
        let to = if is_known && self.cancels == 0 { Destination::Node(node) } else { Destination::All };
        if self.cancels == 0 {
            common.send(to, frame);
        } else {
            // A link may have failed, or the token is lost.
            common.send_over(Routing::Redundant, to, frame);
            self.retransmitter.on_missed(common);
        }
        self.cancels = self.cancels.saturating_add(1);
        self.has_asked_all |= to == Destination::All;
        let hold = common.settings.token_hold;
        let wait = if common.is_waiting {
            // The token is at a member that is paused, and comes as soon as that one is back.
            hold
        } else {
            self.retransmitter.patience().saturating_mul(self.cancels).min(hold / CANCEL_AGAIN_DIVISOR)
        };
        common.timers.arm(Timer::TokenHold, common.now + wait);
    }

    /// A new frame has arrived, and an earlier one is missing. Only the token can carry a request for it, and the sender may
    /// keep the token while it sends. If this request is lost, a later frame causes another one.
    pub(super) fn request_repair(&mut self, common: &mut Common, sender: NodeId) {
        let waited = common.now.since(self.repair_requested_at.max(common.visits.last));
        if waited >= REPAIR_PATIENCE && self.held.is_none() {
            self.repair_requested_at = common.now;
            let frame = self.request(common);
            common.send(Destination::Node(sender), frame);
        }
    }

    /// A hold-cancel for the next visit.
    fn request(&self, common: &mut Common) -> Bytes {
        let notice = HoldCancel { ring: common.installed.ring, token_seq: self.retransmitter.accepted() };
        common.build(|out| notice.encode(out))
    }

    pub(crate) fn on_hold_cancel(&mut self, common: &mut Common, from: Member, notice: HoldCancel) {
        if notice.ring != common.installed.ring || !rules::may_cancel_hold(common.installed.has_member(from))
        {
            return;
        }
        let newest =
            self.retransmitter.accepted().saturating_add(self.retransmitter.members().saturating_sub(1));
        self.requested = self.requested.max(notice.token_seq.min(newest));
        if self.held.is_none() {
            // It may be in flight, or lost.
            return self.retransmitter.on_missed(common);
        }
        if self.is_requested() {
            self.visit.sequences_from = common.now;
        }
        if common.now >= self.visit.sequences_from && rules::honours_hold_cancel() {
            self.end_hold(common);
        }
    }

    /// Whether another member has requested the token, or has set `haste`, and has not been visited since.
    pub(super) fn is_requested(&self) -> bool {
        self.visit.is_hasty
            || self.requested.saturating_add(self.retransmitter.members()) > self.retransmitter.accepted()
    }

    /// Sets the token's `haste` if a client here is interactive, and counts it down otherwise. Haste must not keep a token
    /// moving that has no other reason to come back.
    pub(super) fn hasten(&mut self, common: &Common, token: &mut Token) {
        // If the token has overtaken frames, the client may still wait for its message from the previous visit.
        let is_between = self.sequenced_at >= common.visits.previous && self.flow.others_wait(token);
        let returns = self.comes_back || self.visit.sequenced_at.is_some() || is_between;
        self.has_hastened = returns && self.demand.is_interactive(common.now);
        let others = u8::try_from(self.retransmitter.members() - 1).unwrap_or(u8::MAX);
        token.haste = if self.has_hastened { others } else { token.haste.min(others).saturating_sub(1) };
    }
}

/// An unanswered hold-cancel is sent again after the hold time divided by this, at the latest.
const CANCEL_AGAIN_DIVISOR: u32 = 8;

/// A member that lacks a frame requests the token only after this time without a visit or a request. In a busy ring, the token
/// comes sooner by itself.
const REPAIR_PATIENCE: Duration = Duration::from_millis(8);

/// While several members send, a request goes to all in a ring of at most this size. In a larger one, a rotation takes about as
/// long as members collect messages.
const REQUESTED_MAX: u64 = 8;

/// The token takes about this long from one member to the next if nothing holds it up.
const HOP_USUAL: Duration = Duration::from_micros(50);

/// While two members take turns, the token may be at either of them. After this time, it is at the one that sent last.
const TURN_REMEMBERED: Duration = Duration::from_millis(5);
