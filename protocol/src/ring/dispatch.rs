//! Hands each event to the present state. The handlers are in the files of the states.

use super::{
    GatherCause, Ring, State,
    cause::Step,
    retransmit::token_retransmitter::{self, TokenKeeper},
    rules,
    state::gather,
    timers::Timer,
};
use crate::{
    links::Destination,
    node::{Member, NodeId},
    wire::{CommitToken, Frame, FrameError, Join, MergeDetect, Regular, Token, TokenAck},
};

impl Ring {
    pub(super) fn dispatch(&mut self, from: Member, frame: Frame<'_>) -> Result<(), FrameError> {
        if from != self.common.me {
            self.common.stats.received.count_received(&frame);
        }
        match frame {
            Frame::Regular(regular) => self.on_regular(&regular),
            Frame::Token(token) => self.on_token(from, token),
            Frame::CommitToken(token) => self.on_commit_token(from, token),
            Frame::Join(join) => self.on_join(from, &join),
            Frame::MergeDetect(notice) => self.on_merge_detect(from, &notice),
            Frame::Leave(_) => self.on_leave(from),
            Frame::HoldCancel(notice) => {
                if let State::Operational(operational) = &mut self.state {
                    operational.on_hold_cancel(&mut self.common, from, notice);
                }
            }
            Frame::TokenAck(ack) => self.on_token_ack(from, ack),
            Frame::RollCall(call) => {
                if let State::Operational(operational) = &mut self.state {
                    operational.on_roll_call(&mut self.common, from, call);
                }
            }
            Frame::Part(part) => {
                if let Some(whole) = self.parts.take(from, &part) {
                    match Frame::decode(&whole)? {
                        Frame::Part(_) => {}
                        frame => return self.dispatch(from, frame),
                    }
                }
            }
        }
        Ok(())
    }

    fn on_regular(&mut self, regular: &Regular<'_>) {
        let common = &mut self.common;
        let is_installed = rules::belongs_to(regular.head.ring, common.installed.ring);
        match &mut self.state {
            State::Recovery(recovery) => recovery.on_regular(common, regular),
            State::Operational(operational) if is_installed => operational.on_regular(common, regular),
            State::Gather(gather) if is_installed => gather.on_regular(common, regular),
            State::Commit(commit) if is_installed => commit.on_regular(common, regular),
            // A late frame of an older ring, or one of a ring that will announce itself by merge-detects.
            _ => {}
        }
    }

    fn on_token(&mut self, from: Member, token: Token) {
        let Some(keeper) = self.state.regular_token() else { return };
        if token.ring != keeper.ring() || !rules::may_pass_token(from.node, keeper.predecessor()) {
            return;
        }
        // Both copies of a token may have come while this node stood still.
        let waits = self.pending.as_ref().is_some_and(|pending| pending.token_seq >= token.token_seq);
        let is_new = token.token_seq > keeper.accepted() && !waits;
        if is_new {
            self.pending = Some(token);
            return;
        }
        // A repeated token is no visit. Only the mutation `DuplicateTokenCounts` gets past this condition.
        if rules::is_visit(is_new)
            && let State::Operational(operational) = &mut self.state
        {
            operational.learn_stable(&mut self.common, token.aru);
        }
        let ack = TokenAck { ring: token.ring, token_seq: token.token_seq };
        let frame = self.common.build(|out| ack.encode(out));
        self.common.send(Destination::Node(from.node), frame);
        // The predecessor may wait for the token, which may be lost behind this node. But if the ring is idle, it only asks
        // whether its own token has arrived.
        let is_idle = matches!(self.state, State::Operational(_))
            && self.common.installed.stable >= self.common.installed.high_seen
            && !self.common.packer.has_sendable();
        if let Some(keeper) = self.state.regular_token().filter(|_| !is_idle && !waits) {
            keeper.on_missed(&mut self.common);
        }
    }

    fn on_token_ack(&mut self, from: Member, ack: TokenAck) {
        let Some(keeper) = self.state.any_token() else { return };
        if ack.ring == keeper.ring() && rules::may_acknowledge_token(from.node, keeper.successor()) {
            keeper.on_acknowledged(&mut self.common, ack.token_seq);
        }
    }

    /// Handles the token that came with the last batch.
    pub(super) fn visit_pending(&mut self) {
        let Some(token) = self.pending.take() else { return };
        let common = &mut self.common;
        let is_new = self
            .state
            .regular_token()
            .is_some_and(|keeper| keeper.ring() == token.ring && keeper.accept(common, token.token_seq));
        let step = match &mut self.state {
            State::Operational(operational) if is_new => {
                operational.visit(common, token);
                Step::Stay
            }
            State::Recovery(recovery) if is_new => recovery.visit(common, token),
            _ => Step::Stay,
        };
        self.step(step);
    }

    fn on_commit_token(&mut self, from: Member, token: CommitToken) {
        let members: Vec<_> = token.members().collect();
        if !rules::may_pass_commit_token(from, token_retransmitter::predecessor(&members, self.common.me)) {
            return;
        }
        let common = &mut self.common;
        let step = match &mut self.state {
            State::Gather(gather) => gather.on_commit_token(common, token),
            State::Commit(commit) => commit.on_commit_token(common, token),
            State::Recovery(recovery) => recovery.on_commit_token(common, &token),
            State::Listen | State::Operational(_) | State::Left => Step::Stay,
        };
        self.step(step);
    }

    fn on_join(&mut self, from: Member, join: &Join) {
        let common = &mut self.common;
        let is_new = common.reach.is_news(from, join.serial);
        let is_member = common.installed.has_member(from);
        let is_current = rules::is_join_current(is_new, is_member, join.ring_seq, common.installed.ring.seq);
        if from.node == common.me.node || !is_current {
            return;
        }
        let step = match &mut self.state {
            State::Listen => Step::gather(GatherCause::Join(from.node)),
            State::Operational(operational) => operational.on_join(common, from, join),
            State::Commit(commit) => commit.on_join(from, join),
            State::Recovery(recovery) => recovery.on_join(from, join),
            State::Gather(_) | State::Left => Step::Stay,
        };
        self.step(step);
        // Also the join that has just ended another state.
        if let State::Gather(gather) = &mut self.state {
            let step = gather.on_join(&mut self.common, from, join);
            self.step(step);
        }
    }

    fn on_merge_detect(&mut self, from: Member, notice: &MergeDetect) {
        let common = &mut self.common;
        if from.node == common.me.node || !common.reach.is_news(from, notice.serial) {
            return;
        }
        if !common.formed {
            // The stored sequence may be out of date, and this node's first ring may have no other member. There may be
            // a node that this one receives from, and that does not receive from this one yet. That node must never see
            // an old ring id again.
            gather::learn_ring_seq(common, notice.ring.seq);
        }
        let step = match &mut self.state {
            State::Operational(operational) => operational.on_merge_detect(common, from, notice),
            State::Gather(gather) => gather.on_merge_detect(common, from, notice),
            State::Commit(commit) => commit.on_merge_detect(from, notice),
            State::Recovery(recovery) => recovery.on_merge_detect(from, notice),
            State::Listen | State::Left => Step::Stay,
        };
        self.step(step);
    }

    fn on_leave(&mut self, from: Member) {
        if !rules::is_leave_believed() {
            return;
        }
        self.common.damping.on_left(from.node);
        let step = self.on_member_over(from, GatherCause::Left(from.node));
        self.step(step);
    }

    pub(super) fn on_peer_up(&mut self, member: Member) -> Step {
        let common = &mut self.common;
        common.reach.up(member, common.now);
        match &mut self.state {
            State::Listen if common.reach.peers().count() >= common.settings.peers => {
                Step::gather(GatherCause::Started)
            }
            State::Operational(operational) => operational.on_peer_up(common, member),
            State::Gather(gather) => gather.on_peer(common, member),
            _ => Step::Stay,
        }
    }

    /// This node does not reach a peer any more: the two cannot be in one ring.
    pub(super) fn on_peer_down(&mut self, member: Member) -> Step {
        let common = &mut self.common;
        common.reach.down(member);
        let step = Step::gather(GatherCause::Unreachable(member.node));
        match &mut self.state {
            State::Operational(operational) => operational.on_peer_gone(common, member, step),
            State::Commit(commit) if commit.has(member) => step,
            State::Recovery(recovery) if recovery.has(member) => step,
            State::Gather(gather) => gather.on_peer(common, member),
            _ => Step::Stay,
        }
    }

    /// An incarnation of a node has ended: it left, or another one has taken its place.
    pub(super) fn on_member_over(&mut self, member: Member, cause: GatherCause) -> Step {
        let common = &mut self.common;
        common.reach.down(member);
        let step = Step::Gather { cause, without: Some(member) };
        match &mut self.state {
            State::Operational(operational) => operational.on_peer_gone(common, member, step),
            State::Commit(commit) if commit.has(member) => step,
            State::Recovery(recovery) if recovery.has(member) => step,
            State::Gather(gather) => gather.on_gone(common, member),
            _ => Step::Stay,
        }
    }

    /// What this node reports about itself and its links has changed. `spoils`: the ring that is being formed with
    /// `node` would not last.
    pub(super) fn on_own_row(&mut self, spoils: bool, node: NodeId) {
        let step = match &mut self.state {
            State::Operational(operational) => operational.merge.on_peer(&mut self.common),
            State::Gather(gather) => gather.update(&mut self.common),
            _ if spoils => Step::gather(GatherCause::PoorLink(node)),
            _ => Step::Stay,
        };
        self.step(step);
        self.pump();
    }

    pub(super) fn on_timeout(&mut self, timer: Timer) {
        let common = &mut self.common;
        let step = match &mut self.state {
            State::Listen if timer == Timer::Listen => Step::gather(GatherCause::Started),
            State::Gather(gather) => gather.on_timeout(common, timer),
            State::Commit(commit) => commit.on_timeout(common, timer),
            State::Recovery(recovery) => recovery.on_timeout(common, timer),
            State::Operational(operational) => operational.on_timeout(common, timer),
            State::Listen | State::Left => Step::Stay,
        };
        self.step(step);
    }
}

impl State {
    /// The regular token's keeper, in states in which that token goes round.
    fn regular_token(&mut self) -> Option<&mut TokenKeeper> {
        match self {
            Self::Operational(operational) => Some(&mut operational.keeper),
            Self::Recovery(recovery) => Some(&mut recovery.keeper),
            _ => None,
        }
    }

    /// The keeper of the token that goes round, be it the regular or the commit token.
    fn any_token(&mut self) -> Option<&mut TokenKeeper> {
        match self {
            Self::Commit(commit) => Some(&mut commit.keeper),
            state => state.regular_token(),
        }
    }

    /// Whether a ring with this member is being formed.
    pub(super) fn is_forming_with(&self, member: Member) -> bool {
        match self {
            Self::Commit(commit) => commit.has(member),
            Self::Recovery(recovery) => recovery.has(member),
            _ => false,
        }
    }
}
