//! The states of the ring. [`State`] passes each event to the current one, which may request a
//! change with a [`Step`].
//!
//! `gather` finds the members, `commit` collects their reports, `recovery` exchanges missing
//! messages, and `operational` sequences, retransmits and delivers.

mod commit;
mod gather;
mod operational;
mod recovery;
mod stuck_token;

pub(super) use self::{
    commit::Commit, gather::Gather, operational::Operational, recovery::Recovery,
};
use super::{
    cause::{GatherCause, Step},
    common::Common,
    retransmit::token_retransmitter::{self, TokenRetransmitter},
    rules,
    timers::Timer,
};
use crate::{
    identity::{Member, NodeId},
    ring_id::RingId,
    wire::{CommitToken, MergeDetect, Regular, TokenAck},
};

#[derive(Debug)]
pub(super) enum State {
    /// The node has just started and waits for its peers to appear.
    Listen,
    Gather(Gather),
    Commit(Commit),
    Recovery(Recovery),
    Operational(Box<Operational>),
    /// The node has left the ring permanently.
    Left,
}

impl State {
    /// Checks what must hold between two inputs.
    pub(super) fn check_invariants(&self, common: &Common) {
        assert!(
            common.installed.ring.seq <= common.ring_seq,
            "the next ring gets a higher sequence number than the installed one"
        );
        match self {
            Self::Listen => assert!(!common.formed, "a node listens only before its first ring"),
            Self::Gather(gather) => gather.check_invariants(common),
            Self::Commit(commit) => commit.check_invariants(common),
            Self::Recovery(recovery) => recovery.check_invariants(common),
            Self::Operational(operational) => operational.check_invariants(common),
            Self::Left => {}
        }
    }

    pub(super) fn on_regular(&mut self, common: &mut Common, regular: &Regular<'_>) {
        let is_installed = rules::belongs_to(regular.head.ring, common.installed.ring);
        match self {
            Self::Recovery(recovery) => recovery.on_regular(common, regular),
            Self::Operational(operational) if is_installed => {
                operational.on_regular(common, regular);
            }
            // Late frames of the installed ring are still delivered in it.
            Self::Gather(_) if is_installed => {
                common.take_regular(regular);
                common.deliver_ready();
            }
            // This node's report may already have gone without the frame. So it is kept, and the
            // recovery plan decides where it is delivered.
            Self::Commit(_) if is_installed => common.take_regular(regular),
            // A late frame of an older ring, or one of a ring that will announce itself by
            // merge-detects.
            _ => {}
        }
    }

    pub(super) fn on_token_ack(&mut self, common: &mut Common, from: Member, ack: TokenAck) {
        let Some(retransmitter) = self.any_token() else {
            return;
        };
        if ack.ring == retransmitter.ring()
            && rules::may_acknowledge_token(from.node, retransmitter.successor())
        {
            retransmitter.on_acknowledged(common, ack.token_seq);
        }
    }

    pub(super) fn on_commit_token(
        &mut self,
        common: &mut Common,
        from: Member,
        token: CommitToken,
    ) -> Step {
        let members: Vec<_> = token.members().collect();
        if !rules::may_pass_commit_token(
            from,
            token_retransmitter::predecessor(&members, common.me),
        ) {
            return match self {
                Self::Gather(gather) => gather.on_given_up(common, from, &token),
                _ => self.on_given_up(common, from, token.ring, token.hop.into()),
            };
        }
        // A duplicate: the predecessor does not know that the token has arrived. Without an answer,
        // it would take a slow disk further along the ring for a loss on this hop.
        if let Some(retransmitter) = self.any_token()
            && retransmitter.ring() == token.ring
            && retransmitter.accepted() >= token.hop.into()
        {
            stuck_token::acknowledge(common, retransmitter, token.hop.into());
        }
        // A duplicate does no harm below: Commit and Recovery accept each hop only once.
        match self {
            Self::Gather(gather) => gather.on_commit_token(common, token),
            Self::Commit(commit) => commit.on_commit_token(common, token),
            Self::Recovery(recovery) => recovery.on_commit_token(common, &token),
            // Only Gather takes up a new proposal, because it must match the members chosen there.
            Self::Listen | Self::Operational(_) | Self::Left => Step::Stay,
        }
    }

    /// A token with this counter has come from another member than the predecessor: see
    /// [`stuck_token`].
    pub(super) fn on_given_up(
        &mut self,
        common: &mut Common,
        from: Member,
        ring: RingId,
        hop: u64,
    ) -> Step {
        // Blame the sender's successor only if nothing here shows that tokens pass that hop:
        // neither a full rotation of the installed ring, nor a token with a later counter.
        let has_rotated = matches!(self, Self::Operational(operational) if operational.has_rotated);
        if !has_rotated
            && let Some(retransmitter) = self.any_token()
            && ring == retransmitter.ring()
            && hop > retransmitter.accepted()
            && stuck_token::on_given_up(common, from, retransmitter.route())
        {
            return Step::gather(GatherCause::Stalled);
        }
        Step::Stay
    }

    /// This state is left for Gather.
    pub(super) fn abandon(&mut self, common: &mut Common) {
        if let Some(retransmitter) = self.any_token() {
            stuck_token::on_ring_end(common, retransmitter);
        }
    }

    pub(super) fn on_merge_detect(
        &mut self,
        common: &mut Common,
        from: Member,
        notice: &MergeDetect,
    ) -> Step {
        if from.node == common.me.node || !common.reach.is_news(from, notice.serial) {
            return Step::Stay;
        }
        common
            .damping
            .on_announced(common.now, from.node, &notice.waits);
        if !common.formed {
            // The stored sequence may be out of date, and this node's first ring may have no other
            // member. There may be a node that this one receives from, and that does not receive
            // from this one yet. That node must never see an old ring id again.
            gather::learn_ring_seq(common, notice.ring.seq);
        }
        match self {
            Self::Operational(operational) => operational.on_merge_detect(common, from, notice),
            Self::Gather(gather) => gather.on_merge_detect(common, from, notice),
            // A member that is in a newer ring, or in another one, will never install this ring.
            Self::Commit(Commit { retransmitter, .. })
            | Self::Recovery(Recovery { retransmitter, .. })
                if retransmitter.route().contains(&from)
                    && retransmitter.is_overtaken_by(notice.ring) =>
            {
                Step::gather(GatherCause::MergeDetected(from.node))
            }
            _ => Step::Stay,
        }
    }

    pub(super) fn on_peer_up(&mut self, common: &mut Common, member: Member) -> Step {
        common.reach.up(member, common.now);
        match self {
            // All configured peers are up, so there is nobody left to wait for.
            Self::Listen if common.reach.peers().count() >= common.settings.peers => {
                Step::gather(GatherCause::Started)
            }
            Self::Operational(operational) => operational.on_peer_up(common, member),
            Self::Gather(gather) => gather.on_peer(common, member),
            _ => Step::Stay,
        }
    }

    /// A peer has become unreachable, so it cannot be in one ring with this node.
    pub(super) fn on_peer_down(&mut self, common: &mut Common, member: Member) -> Step {
        common.reach.down(member);
        let step = Step::gather(GatherCause::Unreachable(member.node));
        match self {
            Self::Operational(operational) => operational.on_peer_gone(common, member, step),
            _ if self.is_forming_with(member) => step,
            Self::Gather(gather) => gather.on_peer(common, member),
            _ => Step::Stay,
        }
    }

    /// An incarnation of a node has ended: it left, or another one has replaced it.
    pub(super) fn on_member_over(
        &mut self,
        common: &mut Common,
        member: Member,
        cause: GatherCause,
    ) -> Step {
        common.reach.down(member);
        let step = Step::Gather {
            cause,
            without: Some(member),
        };
        match self {
            Self::Operational(operational) => operational.on_peer_gone(common, member, step),
            _ if self.is_forming_with(member) => step,
            Self::Gather(gather) => gather.on_gone(common, member),
            _ => Step::Stay,
        }
    }

    /// What this node reports about itself and its links has changed. `spoils`: the ring that is
    /// being formed with `node` would not last.
    pub(super) fn on_own_row(&mut self, common: &mut Common, spoils: bool, node: NodeId) -> Step {
        match self {
            Self::Operational(operational) => operational.merge.on_peer(common),
            Self::Gather(gather) => gather.update_soon(common),
            _ if spoils => Step::gather(GatherCause::PoorLink(node)),
            _ => Step::Stay,
        }
    }

    pub(super) fn on_timeout(&mut self, common: &mut Common, timer: Timer) -> Step {
        if let Some(step) = self
            .any_token()
            .and_then(|token| stuck_token::on_timeout(common, token, timer))
        {
            return step;
        }
        match self {
            Self::Listen if timer == Timer::Listen => Step::gather(GatherCause::Started),
            Self::Gather(gather) => gather.on_timeout(common, timer),
            Self::Commit(commit) => commit.on_timeout(common, timer),
            Self::Recovery(_) if timer == Timer::TokenLoss => {
                Step::gather(GatherCause::RecoveryTokenLost)
            }
            Self::Operational(operational) => operational.on_timeout(common, timer),
            Self::Listen | Self::Recovery(_) | Self::Left => Step::Stay,
        }
    }

    /// The regular token's retransmitter, in states in which that token circulates.
    pub(super) fn regular_token(&mut self) -> Option<&mut TokenRetransmitter> {
        match self {
            Self::Operational(operational) => Some(&mut operational.retransmitter),
            Self::Recovery(recovery) => Some(&mut recovery.retransmitter),
            _ => None,
        }
    }

    /// The retransmitter of the regular or the commit token, whichever circulates.
    fn any_token(&mut self) -> Option<&mut TokenRetransmitter> {
        match self {
            Self::Commit(commit) => Some(&mut commit.retransmitter),
            state => state.regular_token(),
        }
    }

    /// Whether a ring with this member is being formed.
    pub(super) fn is_forming_with(&self, member: Member) -> bool {
        match self {
            Self::Commit(commit) => commit.retransmitter.route().contains(&member),
            Self::Recovery(recovery) => recovery.retransmitter.route().contains(&member),
            _ => false,
        }
    }
}
