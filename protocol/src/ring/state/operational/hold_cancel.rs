//! How a member with messages requests a token that may be held elsewhere.

use std::time::Duration;

use super::Operational;
use crate::{
    identity::{Member, NodeId},
    links::{Destination, Routing},
    mutant,
    ring::{common::Common, rules, timers::Timer},
    wire::HoldCancel,
};

/// The requests for the token since this node's last visit, and those of other members.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The member that this node has asked.
    asked: Option<NodeId>,
    /// How often it has asked all members.
    repeats: u32,
    /// The highest `token_seq` in the requests of other members.
    highest: u64,
}

impl Requests {
    pub(super) fn on_visit(&mut self) {
        self.asked = None;
        self.repeats = 0;
    }
}

impl Operational {
    /// If messages wait here, requests the token from the member that may be holding it, once.
    pub(super) fn want_token(&mut self, common: &mut Common) {
        if self.held.is_some() || !common.packer.has_sendable() {
            return;
        }
        if let Some(holder) = self
            .pacer
            .holder()
            .filter(|&holder| self.requests.asked != Some(holder))
        {
            self.requests.asked = Some(holder);
            self.send_request(common, Routing::Usual, Destination::Node(holder));
        }
        // In a saturated ring, all members retransmit the token promptly, and requests would only
        // add to the load.
        if !self.is_saturated && !common.timers.is_armed(Timer::TokenHold) {
            common.arm_after(Timer::TokenHold, self.request_timeout(common));
        }
    }

    /// The token has not come in the usual time: the request or the token is lost, or a link has
    /// failed. All members are asked.
    pub(super) fn repeat_request(&mut self, common: &mut Common) {
        if !common.packer.has_sendable() {
            return;
        }
        if mutant!(HoldCancelNotRepeated)
            && (self.requests.asked.is_some() || self.requests.repeats > 0)
        {
            return;
        }
        self.requests.repeats = self.requests.repeats.saturating_add(1);
        self.send_request(common, Routing::Redundant, Destination::All);
        self.retransmitter.on_missed(common);
        common.arm_after(Timer::TokenHold, self.request_timeout(common));
    }

    /// How long this node waits for the token before it asks again. The wait grows with each
    /// repetition, up to one token hold. A large cluster adds more, because all members are asked.
    fn request_timeout(&self, common: &Common) -> Duration {
        let usual = self
            .retransmitter
            .request_timeout()
            .max(self.congestion.latest_rotation() * 2);
        let wait = usual.saturating_mul(self.requests.repeats.max(1));
        let pacing = common.settings.pacing();
        let pause = pacing.news().saturating_mul(1 + self.requests.repeats);
        wait.min(common.settings.token_hold) + pause.min(pacing.routine())
    }

    fn send_request(&self, common: &mut Common, routing: Routing, to: Destination) {
        let notice = HoldCancel {
            ring: common.installed.ring,
            token_seq: self.retransmitter.accepted(),
        };
        let frame = common.build(|out| notice.encode(out));
        common.send_over(routing, to, frame);
    }

    /// Another member requests the token. The request is remembered, because it may arrive before
    /// the token, which must then not be held.
    pub(crate) fn on_hold_cancel(&mut self, common: &mut Common, from: Member, notice: HoldCancel) {
        if notice.ring != common.installed.ring
            || !rules::may_cancel_hold(common.installed.has_member(from))
        {
            return;
        }
        // No member can be a whole rotation ahead of this node. Without the cap, one wrong counter
        // would prevent every hold for the rest of the ring.
        let newest = self
            .retransmitter
            .accepted()
            .saturating_add(self.retransmitter.members().saturating_sub(1));
        self.requests.highest = self.requests.highest.max(notice.token_seq.min(newest));
        if self.held.is_none() {
            // It may be in flight, or lost.
            self.retransmitter.on_missed(common);
        } else if self.is_requested() {
            if mutant!(HoldCancelIgnored) {
                return;
            }
            self.end_hold(common);
        }
    }

    /// Whether another member has requested the token, and has not been visited since.
    ///
    /// A request names the hop of its sender's last visit. Its next visit is one rotation later, so
    /// the request is open until the token has passed that hop.
    pub(super) fn is_requested(&self) -> bool {
        self.requests
            .highest
            .saturating_add(self.retransmitter.members())
            > self.retransmitter.accepted()
    }
}
