//! Recovery: members that come from the same old ring get the same messages; then the new ring is
//! installed.

use tracing::debug;

use super::commit;
use crate::{
    identity::Member,
    mutant,
    ring::{
        cause::{GatherCause, Step},
        common::{Common, Visits},
        order::{installed::Installed, recovery_plan::Plan, sort_queue::SortQueue},
        output::{Configuration, Guarantee, Output},
        retransmit::{request_list, token_retransmitter::TokenRetransmitter},
        rules,
        timers::Timer,
        trace::{Point, TraceEvent},
    },
    wire::{CommitToken, FlapRecord, Frame, Join, Regular, RegularHead, Terms, Token},
};

/// From the second visit of the commit token to the installation (Amir et al. 1995, section 4.4).
///
/// Old frames are retransmitted unchanged, with the id and the sequence numbers of the ring that
/// ordered them. The new ring's token carries the requests for them. So a later attempt can use
/// what this one has recovered, if this one fails.
#[derive(Debug)]
pub(crate) struct Recovery {
    pub(crate) retransmitter: TokenRetransmitter,
    plan: Plan,
    /// Window size and other terms of the new ring.
    terms: Terms,
    /// The new ring's records for flap damping.
    flaps: Vec<FlapRecord>,
    /// Frames of the new ring from members that have installed it already.
    early: SortQueue,
    /// The representative has started the regular token.
    started: bool,
    /// This node has reported in the token that it lacks no frame.
    is_complete: bool,
}

impl Recovery {
    pub(crate) fn new(
        common: &mut Common,
        mut retransmitter: TokenRetransmitter,
        mut token: CommitToken,
    ) -> Self {
        common.timers.disarm(Timer::Join);
        common.timers.disarm(Timer::Consensus);
        common.arm_after(Timer::TokenLoss, common.token_timeout());
        // Requests in the old ring may have failed for the reason that has ended it.
        common.progress.on_lacking(None);
        let plan = Plan::new(&common.installed, &token);
        let terms = token.terms().unwrap_or(common.settings.terms());
        debug!(
            ring = %token.ring,
            old = %common.installed.ring,
            transitional = plan.transitional.len(),
            lacking = plan.needs(&common.installed).count(),
            "entering RECOVERY"
        );
        if plan.needs(&common.installed).next().is_some() {
            common.trace.meet(Point::RecoveryLacks);
        }
        commit::pass(common, &mut retransmitter, &mut token);
        Self {
            retransmitter,
            plan,
            terms,
            flaps: token.flaps.records,
            early: SortQueue::default(),
            started: false,
            is_complete: false,
        }
    }

    /// The commit token has come back to the representative after its second rotation: all members
    /// are in Recovery, and the regular token starts.
    pub(crate) fn on_commit_token(&mut self, common: &mut Common, token: &CommitToken) -> Step {
        let ours = token.ring == self.retransmitter.ring() && token.ring.rep == common.me.node;
        let mut is_new = || self.retransmitter.accept(common, u64::from(token.hop));
        if !ours || !rules::may_start_token(self.started, &mut is_new) {
            return Step::Stay;
        }
        self.started = true;
        let first = Token {
            token_seq: self.retransmitter.accepted(),
            ..Token::first(token.ring)
        };
        self.visit(common, first)
    }

    /// Handles a visit of the new ring's token: retransmits and requests frames of the old ring.
    /// The ring is installed once all members in a row have lacked nothing.
    pub(crate) fn visit(&mut self, common: &mut Common, mut token: Token) -> Step {
        common.arm_after(Timer::TokenLoss, common.token_timeout());
        let old_ring = common.installed.ring;
        request_list::serve(common, &mut token, old_ring, common.settings.max_messages);
        let lacking: Vec<_> = self.plan.needs(&common.installed).collect();
        request_list::request(common, &mut token, &lacking);
        let members = u16::try_from(self.retransmitter.members()).unwrap_or(u16::MAX);
        if lacking.is_empty() {
            // Once this node counts as complete, another member may install the ring, and deliver
            // these nodes' messages beyond a hole. If this attempt then fails here, this node must
            // still deliver them in the next one.
            common.installed.oblige(self.plan.nodes());
            self.is_complete = true;
            token.complete = token.complete.saturating_add(1).min(members);
        } else if token.complete < members {
            // Members count only in a row. Otherwise the others would be counted again in the next
            // rotation, and install the ring while this node still lacks frames.
            let counted = std::mem::take(&mut token.complete);
            if mutant!(CompletionNotReset) {
                token.complete = counted;
            }
        }
        if token.complete >= members {
            return Step::Operational(token);
        }
        token.token_seq = token.token_seq.saturating_add(1);
        let frame = common.build(|out| token.encode(out));
        self.retransmitter.pass(common, token.token_seq, frame);
        Step::Stay
    }

    /// Keeps a member's frame of the new ring until the installation. Of the old ring, only frames
    /// in the plan are taken: a late one that no member has reported must be a hole for all.
    pub(crate) fn on_regular(&mut self, common: &mut Common, regular: &Regular<'_>) {
        if regular.head.ring == self.retransmitter.ring() {
            let sender = regular.head.sender;
            let members = self.retransmitter.route();
            if members.iter().any(|member| member.node == sender)
                && self.early.wants(regular.head.seq)
            {
                let ring = regular.head.ring;
                let seq = regular.head.seq;
                common.trace.note(|| TraceEvent::Held { ring, seq });
                common.trace.meet(Point::EarlyFrame);
                let frame = common.keep(regular.bytes);
                self.early.insert(regular.head, frame);
            }
        } else if regular.head.ring == common.installed.ring && self.plan.has(regular.head.seq) {
            common.take_regular(regular);
        }
    }

    /// Checks what must hold between two inputs.
    pub(super) fn check_invariants(&self, common: &Common) {
        commit::check_proposal(common, &self.retransmitter);
        assert!(
            !self.started || self.retransmitter.ring().rep == common.me.node,
            "only the representative creates the token"
        );
    }

    pub(crate) fn on_join(&self, from: Member, join: &Join) -> Step {
        let members = self.retransmitter.route();
        // A join with a lower number was sent before its sender accepted this ring.
        if members.contains(&from) && join.ring_seq >= self.retransmitter.ring().seq {
            Step::gather(GatherCause::Join(from.node))
        } else {
            Step::Stay
        }
    }

    /// Whether another member may install the ring even if this node gives up now. That needs
    /// this node's word that it lacks no frame.
    pub(crate) fn may_succeed_elsewhere(&self) -> bool {
        if mutant!(RingNotInstalledLate) {
            return false;
        }
        self.is_complete
    }

    /// Whether a frame shows that another member has installed the ring.
    pub(crate) fn is_installed_elsewhere(&self, frame: &Frame<'_>) -> bool {
        let ring = self.retransmitter.ring();
        match frame {
            // The number is enough: each member has accepted this ring, and so no other with it.
            Frame::Join(Join { reach, .. }) => reach.rows.iter().any(|row| {
                let owner = reach.members.get(usize::from(row.owner));
                row.ring.is_some_and(|installed| installed.seq == ring.seq)
                    && owner.is_some_and(|owner| self.retransmitter.route().contains(owner))
            }),
            // If all such joins were lost, this is the last chance before the next ring.
            Frame::CommitToken(token) => {
                let mut reports = token.entries.iter().flat_map(|entry| &entry.report);
                reports.any(|report| report.old_ring == ring)
            }
            _ => false,
        }
    }

    /// Ends the old configuration and installs the new one. The plan alone decides what is
    /// delivered in the old regular and what in the transitional configuration (Moser et al. 1994).
    pub(crate) fn install(self, common: &mut Common) -> TokenRetransmitter {
        let plan = self.plan;
        let members = self.retransmitter.route().to_vec();
        let ring = self.retransmitter.ring();
        let old = common.installed.ring;
        if common.formed {
            common.outputs.push_back(Output::Ended);
        }
        let mut seq = common.installed.delivered.next();
        while seq <= plan.high && !plan.ends_regular(seq, common.is_safe(seq)) {
            common.deliver(seq);
            seq = seq.next();
        }
        // The ring of one with which a node starts was never announced, so it has no end to
        // announce.
        if common.formed {
            common.configure(Configuration::Transitional {
                old,
                new: ring,
                members: plan.transitional.clone(),
            });
        }
        let mut hole = false;
        while seq <= plan.high {
            if !plan.has(seq) {
                hole = true;
                common.trace.meet(Point::RecoveryHole);
            } else if let Some(slot) = common.installed.queue.get(seq) {
                common.trace.meet(passage(&plan, &slot.head, hole));
                // After a hole, a lost node's message may depend on the missing one. A survivor's
                // cannot, because its sender did not have that one either.
                if !hole || plan.delivers_beyond_hole(slot.head.sender) {
                    common.deliver(seq);
                }
            }
            seq = seq.next();
        }
        common.damping.adopt(common.now, &self.flaps);
        common.tried.clear();
        common.reach.on_installed(&members);
        // A split message stays within one configuration: new members lack its first fragments, so
        // its sender starts again.
        common.assembler.clear();
        // Clients' messages wait until the services have synchronised in the new ring.
        common.packer.hold();
        common.formed = true;
        common.installed = Installed {
            high_seen: self.early.highest(),
            queue: self.early,
            ..Installed::new(ring, members.clone(), self.terms)
        };
        common.visits = Visits {
            previous: common.now,
            last: common.now,
        };
        common.measure_paths();
        common.refresh_ring_report();
        common.configure(Configuration::Regular { ring, members });
        self.retransmitter
    }
}

/// What becomes of a frame in the transitional configuration, for an observer.
fn passage(plan: &Plan, head: &RegularHead, hole: bool) -> Point {
    let sender = head.sender;
    let survives = plan.transitional.iter().any(|member| member.node == sender);
    match (hole, survives, head.guarantee) {
        (true, _, _) if !plan.delivers_beyond_hole(sender) => Point::BeyondHoleDropped,
        (true, true, _) => Point::BeyondHoleSurvivor,
        (true, false, _) => Point::BeyondHoleObligation,
        (false, _, Guarantee::Safe) => Point::TransitionalSafe,
        (false, _, Guarantee::Agreed) => Point::TransitionalAgreed,
    }
}
