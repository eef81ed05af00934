//! Commit: a ring is proposed, and its members report what they hold of their old rings.
//!
//! **The ring id** must never name two lists of members. A node has the sequence number on stable
//! storage before it forwards the commit token, so its next incarnation starts above this ring. If
//! the disk does not answer in time, the node continues without it: a full disk must not cost the
//! cluster a node. Ids stay unique nevertheless:
//!
//! - The id contains the node that proposes the ring. Within one incarnation a node never reuses a
//!   sequence number.
//! - If the proposer's disk has not answered, the proposer raises the sequence number by a random
//!   step of up to 2^32 before another node sees the id. Its next incarnation, which starts from
//!   what the disk holds, reaches the same number in about one case in 10^9, and even then the two
//!   nonces are equal in only one case in 2^32.
//! - What the other members have stored only lets their own next incarnations start above this
//!   ring.

use tracing::debug;

use crate::{
    identity::Member,
    ring::{
        cause::{GatherCause, Step},
        common::Common,
        retransmit::token_retransmitter::TokenRetransmitter,
        timers::Timer,
    },
    ring_id::RingSeq,
    wire::{CommitToken, Join},
};

/// From the acceptance of a commit token to its second visit (Amir et al. 1995, section 4.3).
#[derive(Debug)]
pub(crate) struct Commit {
    pub(crate) retransmitter: TokenRetransmitter,
    /// The token, until the ring sequence number is on stable storage or the disk is overdue.
    waiting: Option<CommitToken>,
}

impl Commit {
    /// The first visit of the token.
    pub(crate) fn new(common: &mut Common, token: CommitToken) -> Self {
        common.timers.clear();
        let members: Vec<_> = token.members().collect();
        common.arm_after(Timer::TokenLoss, common.token_timeout());
        common.ring_seq = common.ring_seq.max(token.ring.seq);
        common.store(token.ring.seq);
        let mut retransmitter = TokenRetransmitter::new(token.ring, &members, common.me);
        retransmitter.accept(common, u64::from(token.hop));
        let mut commit = Self {
            retransmitter,
            waiting: Some(token),
        };
        commit.on_storage(common);
        commit
    }

    /// The disk has answered, or is overdue: the token moves on if it need not wait any longer.
    pub(crate) fn on_storage(&mut self, common: &mut Common) {
        if self.waiting.is_none() {
            return;
        }
        let seq = self.retransmitter.ring().seq;
        let until = common.storage.waits_until(seq);
        if let Some(until) = until.filter(|&until| until > common.now) {
            common.timers.arm(Timer::Storage, until);
            return;
        }
        let Some(mut token) = self.waiting.take() else {
            return;
        };
        common.timers.disarm(Timer::Storage);
        if until.is_some() {
            debug!(
                ring = %token.ring,
                "disk write timed out: forming the ring without a stored ring sequence number"
            );
            // Only the proposer may change the ring id, because nobody else has seen it yet.
            if token.hop == 0 {
                self.rename(common, &mut token);
            }
        }
        if let Some(entry) = token
            .entries
            .iter_mut()
            .find(|entry| entry.member == common.me)
        {
            entry.report = Some(common.installed.report(common.settings.terms()));
        }
        common.hand_over_flaps(&mut token);
        pass(common, &mut self.retransmitter, &mut token);
    }

    /// This node proposes the ring and cannot store its sequence number, so it picks one that its
    /// next incarnation will not reach. No other node has seen the token yet.
    fn rename(&mut self, common: &mut Common, token: &mut CommitToken) {
        token.ring.seq = RingSeq(token.ring.seq.0.saturating_add(u64::from(common.random())));
        common.ring_seq = token.ring.seq;
        common.store(token.ring.seq);
        self.retransmitter =
            TokenRetransmitter::new(token.ring, self.retransmitter.route(), common.me);
    }

    pub(crate) fn on_commit_token(&mut self, common: &mut Common, token: CommitToken) -> Step {
        let ours = token.ring == self.retransmitter.ring()
            && token
                .members()
                .eq(self.retransmitter.route().iter().copied());
        let complete = token.entries.iter().all(|entry| entry.report.is_some());
        // Recovery plans from the reports of all members, which a duplicate from the first rotation
        // lacks. Before this node's own report has been sent, no genuine token can contain it.
        if !ours || self.waiting.is_some() || !complete {
            return Step::Stay;
        }
        if !self.retransmitter.accept(common, u64::from(token.hop)) {
            return Step::Stay;
        }
        Step::Recovery(token)
    }

    /// Checks what must hold between two inputs.
    pub(super) fn check_invariants(&self, common: &Common) {
        check_proposal(common, &self.retransmitter);
        assert_eq!(
            self.waiting.is_some(),
            common.timers.is_armed(Timer::Storage),
            "the token waits for the disk only for a limited time"
        );
    }

    pub(crate) fn on_timeout(&mut self, common: &mut Common, timer: Timer) -> Step {
        match timer {
            Timer::TokenLoss => return Step::gather(GatherCause::CommitTokenLost),
            Timer::Storage => self.on_storage(common),
            _ => {}
        }
        Step::Stay
    }

    /// A join counts if its sender has chosen other members, or has abandoned this ring.
    pub(crate) fn on_join(&self, from: Member, join: &Join) -> Step {
        // A join with a lower number and the same members is only a late copy from Gather.
        let gave_up = join.ring_seq >= self.retransmitter.ring().seq;
        let dissents = !join.reach.marked(join.chosen).eq(self
            .retransmitter
            .route()
            .iter()
            .copied());
        // A node outside the proposed ring must not keep it from forming. It can merge later.
        match self.retransmitter.route().contains(&from) {
            true if dissents => Step::gather(GatherCause::Join(from.node)),
            true if gave_up => Step::gather(GatherCause::Refused(from.node)),
            _ => Step::Stay,
        }
    }
}

/// Forwards a commit token.
pub(crate) fn pass(
    common: &mut Common,
    retransmitter: &mut TokenRetransmitter,
    token: &mut CommitToken,
) {
    token.hop = token.hop.saturating_add(1);
    let mut frame = bytes::BytesMut::new();
    token.encode(&mut frame);
    retransmitter.pass(common, u64::from(token.hop), frame.freeze());
}

/// Checks what must hold of a proposed ring until it is installed.
pub(super) fn check_proposal(common: &Common, retransmitter: &TokenRetransmitter) {
    assert!(
        retransmitter.route().contains(&common.me),
        "a node accepts only a ring that includes it"
    );
    assert!(
        retransmitter.ring().seq <= common.ring_seq,
        "if this attempt fails, the next one gets another ring id"
    );
    assert!(
        common.timers.is_armed(Timer::TokenLoss),
        "a lost token ends the attempt"
    );
}
