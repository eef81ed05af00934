//! Operational: the ring is installed. The token circulates, and messages are sequenced, repaired
//! and delivered.

mod hold_cancel;
mod merge_detection;

use std::time::Duration;

use bytes::Bytes;

use self::{hold_cancel::Requests, merge_detection::Merge};
use crate::{
    identity::Member,
    mutant,
    ring::{
        cause::{GatherCause, Step},
        common::{Common, FRAME_BYTES_USUAL},
        flow::{
            congestion::{Conditions, Congestion},
            pacing::{LastFrame, Pacer, Situation},
            relaying::Relaying,
            window::{Flow, FlowLimits, URGENT_MAX},
        },
        order::sort_queue::{SPAN_MAX, Slot},
        output::Output,
        retransmit::{
            nack, request_list,
            token_retransmitter::{Pace, TokenRetransmitter},
        },
        rules,
        timers::Timer,
        trace::TraceEvent,
    },
    time::Instant,
    wire::{FrameKind, Join, MergeDetect, Regular, Seq, Token},
};

/// After a loss, a late token may mean a failed link and not a queue, until so many visits have
/// shown no other loss.
const LOSSLESS_VISITS: u32 = 16;

/// An installed ring (Amir et al. 1995, section 3).
#[derive(Debug)]
pub(crate) struct Operational {
    pub(crate) retransmitter: TokenRetransmitter,
    /// Nodes outside the ring.
    pub(crate) merge: Merge,
    pub(crate) pacer: Pacer,
    requests: Requests,
    flow: Flow,
    congestion: Congestion,
    relaying: Relaying,
    /// Frames that were sequenced and are not sent yet; they are sent once the token has been
    /// processed.
    batch: Vec<Bytes>,
    /// `token.aru` as it was forwarded at the previous visit.
    aru_prev: Seq,
    /// `token.seq` as it was forwarded at the previous visit.
    seq_prev: Seq,
    /// What was stable here when the token was forwarded. When it comes back, all members know
    /// that.
    stable_prev: Seq,
    /// At the last visit, this node requested its missing frames up to this sequence number.
    missed_to: Seq,
    /// Visits in a row in which no member lacked a frame.
    lossless_visits: u32,
    /// Visits in a row in which the whole ring was idle.
    idle_visits: u32,
    /// When this node forwarded the token. `None` before the first time: other members may still
    /// have to install the ring.
    passed_at: Option<Instant>,
    /// The token has been round the installed ring, so it passes every hop.
    pub(super) has_rotated: bool,
    /// The token was forwarded, and this node had sent last. So it comes back without being held,
    /// unless another member sends.
    comes_back: bool,
    /// When the token was forwarded, a member had more to send than flow control allowed. So the
    /// token is not held.
    pub(crate) is_saturated: bool,
    /// The token, while it is held here.
    held: Option<Token>,
}

impl Operational {
    pub(crate) fn new(common: &mut Common, retransmitter: TokenRetransmitter) -> Self {
        common.timers.clear();
        let now = common.now;
        let installed = &common.installed;
        // A member that has installed the ring earlier may have sent frames already.
        let newest = installed.queue.get(installed.high_seen);
        let last = LastFrame {
            seq: newest.map_or(Seq(0), |slot| slot.head.seq),
            sender: newest.map_or(installed.ring.rep, |slot| slot.head.sender),
        };
        let members = installed.members.len();
        Self {
            pacer: Pacer::new(now, common.me.node, last),
            requests: Requests::default(),
            flow: Flow::default(),
            congestion: Congestion::new(now, members, retransmitter.rotation_min()),
            relaying: Relaying::new(members),
            retransmitter,
            merge: Merge::new(common),
            batch: Vec::new(),
            aru_prev: Seq(0),
            seq_prev: Seq(0),
            stable_prev: Seq(0),
            missed_to: Seq(0),
            lossless_visits: LOSSLESS_VISITS,
            idle_visits: 0,
            passed_at: None,
            has_rotated: false,
            comes_back: false,
            is_saturated: false,
            held: None,
        }
    }

    /// Handles a visit of the token. The token is new, and every frame that arrived before it has
    /// been handled.
    pub(crate) fn visit(&mut self, common: &mut Common, mut token: Token) {
        common.arm_after(Timer::TokenLoss, common.settings.absence_max());
        // A node whose memory was rolled back may still hold an older token. It must not sequence
        // frames with that one later, because their numbers are in use.
        self.held = None;
        common.timers.disarm(Timer::TokenHold);
        // Requests left over from recovery: all members have these frames, so no visit would remove
        // the requests.
        token.rtr.retain(|range| range.ring == token.ring);
        let installed = &mut common.installed;
        installed.high_seen = installed.high_seen.max(token.seq);
        installed.known_stable = self.stable_prev;
        installed.receipts.collect(&mut token, common.me.node);
        // Only its owner removes a receipt, and the token is not held while it has one.
        token.receipts.retain(|&node, _| installed.has_node(node));
        self.learn_stable(common, token.aru);

        // Look at the requests before `send` serves and removes them. They show how many of the
        // frames that this node has sent by relay were lost.
        self.relaying.on_requests(token.ring, &token);
        self.requests.on_visit();
        self.pacer.on_visit(common.now, token.seq);
        self.comes_back = false;
        self.measure_congestion(common, &mut token);
        let sent = self.send(common, &mut token);
        // Frames that were sequenced since the previous visit may still be in flight.
        self.missed_to = self.seq_prev;
        if mutant!(AsksForTheYoungest) {
            self.missed_to = token.seq;
        }
        request_list::add(common, &mut token, self.missed_to);
        update_aru(common, &mut token);
        common.note_visit(&token);

        // Idle: this node has sent nothing, no other has since the last visit, and all members have
        // everything. The first visit does not count: others need the token to install the ring.
        let is_idle = sent == 0
            && token.seq == self.seq_prev
            && rules::may_hold(&token, common.installed.stable);
        if is_idle && self.passed_at.is_some() {
            self.idle_visits = self.idle_visits.saturating_add(1);
        } else {
            self.idle_visits = 0;
        }
        self.pass_or_hold(common, token);
        self.deliver_and_free(common);
    }

    /// Counts the frames that this visit is the first to request, and adapts the congestion window.
    fn measure_congestion(&mut self, common: &Common, token: &mut Token) {
        let queue = &common.installed.queue;
        let first = self.missed_to.max(queue.aru());
        let overdue =
            (1..=self.seq_prev.since(first).min(SPAN_MAX)).map(|offset| Seq(first.0 + offset));
        let missed = overdue.filter(|&seq| !queue.has(seq)).count() as u64;
        // In a saturated ring, frames may follow the token, so a low aru is normal. Otherwise they
        // precede it, and a low aru means that one was lost.
        let is_behind = !self.is_saturated && token.aru.min(queue.aru()) < token.seq;
        let is_lossless =
            missed == 0 && !is_behind && token.rtr.is_empty() && token.missing.is_none();
        self.lossless_visits = if is_lossless {
            self.lossless_visits.saturating_add(1)
        } else {
            0
        };
        self.congestion
            .report_loss(token, missed, self.seq_prev.since(self.missed_to));
        let conditions = Conditions {
            token_timeout: common.token_timeout(),
            token_hold: common.settings.token_hold,
            frame_bytes: common.frame_bytes(),
        };
        self.congestion.on_visit(common.now, token, conditions);
    }

    /// Called once the token has been processed: forwards it, or holds it until the timer expires.
    fn pass_or_hold(&mut self, common: &mut Common, token: Token) {
        if alone(common) {
            self.seq_prev = token.seq;
            // There are no other members to send them to.
            self.batch.clear();
            self.held = Some(token);
            return self.send_alone(common);
        }
        let until = self
            .pacer
            .forwards_at(common.now, &self.situation(common, &token));
        if until <= common.now {
            return self.pass(common, token);
        }
        let routing = self.relaying.choose(common.now, &token, self.batch.len());
        self.batch
            .drain(..)
            .for_each(|frame| common.send_fresh(routing, frame));
        common.timers.arm(Timer::TokenHold, until);
        self.held = Some(token);
    }

    /// What the pacer needs to decide whether the token may be held here.
    fn situation(&self, common: &Common, token: &Token) -> Situation {
        let lacks = !rules::lacks_nothing(token) || common.installed.queue.aru() < token.seq;
        Situation {
            seq: token.seq,
            is_wanted: lacks
                || common.packer.has_sendable()
                || self.waits_for_stability(common)
                || !token.receipts.is_empty()
                || common.installed.receipts.is_awaited(self.seq_prev)
                // Another sender may have yet to learn that its frames are stable.
                || common.installed.foreign_max > self.stable_prev
                || self.flow.others_wait(token)
                || self.is_requested(),
            is_idle: self.idle_visits >= common.settings.seqno_unchanged_const,
            rotation: self.congestion.rotation(),
            members: u32::try_from(self.retransmitter.members()).unwrap_or(u32::MAX),
            hold: common.settings.token_hold,
        }
    }

    /// Whether a safe message waits at some member until that member knows that it is stable.
    fn waits_for_stability(&self, common: &Common) -> bool {
        common.installed.safe_max > self.stable_prev
    }

    /// Updates the stable sequence number from the token's `aru`.
    pub(crate) fn learn_stable(&mut self, common: &mut Common, aru: Seq) {
        let stable = rules::stable_after_rotation(self.aru_prev, aru);
        common.installed.stable = common.installed.stable.max(stable);
    }

    /// Retransmits requested frames and sequences new ones, within the allowance. Returns the
    /// weight of these frames.
    fn send(&mut self, common: &mut Common, token: &mut Token) -> u32 {
        let limits = limits(common, token);
        let backlog = backlog(common, limits);
        common.stats.on_backlog(backlog);
        let allowance = self
            .flow
            .allowance(token, common.installed.stable, backlog, limits);
        let room =
            u32::try_from(self.congestion.room().div_ceil(FRAME_BYTES_USUAL)).unwrap_or(u32::MAX);
        // Allow two frames even if the congestion window is full. They leave as a batch like the
        // originals, so that a network driver that loses batches can be recognised.
        let again_max = Flow::again_max(allowance, backlog, limits).min(room.max(2));
        let again = request_list::serve(common, token, common.installed.ring, again_max);
        self.congestion.on_sent(again as usize * FRAME_BYTES_USUAL);
        let fresh_max = Flow::fresh_max(allowance, again);
        let fresh = self.sequence(common, token, fresh_max, URGENT_MAX);
        self.flow
            .update_token(token, again + fresh, self::backlog(common, limits));
        again + fresh
    }

    /// Sequences messages that were queued while the token was held. The allowance is that of one
    /// visit.
    fn send_more(&mut self, common: &mut Common, token: &mut Token) {
        let limits = limits(common, token);
        let backlog = backlog(common, limits);
        let allowance = self
            .flow
            .allowance(token, common.installed.stable, backlog, limits);
        let sent = self.flow.sent();
        let fresh_max = allowance.saturating_sub(sent);
        let urgent_max = URGENT_MAX.saturating_sub(sent);
        let fresh = self.sequence(common, token, fresh_max, urgent_max);
        self.flow
            .update_token(token, sent + fresh, self::backlog(common, limits));
        if rules::may_set_aru_again(token) {
            update_aru(common, token);
        }
    }

    /// Sequences waiting messages, up to this weight and within the congestion window. Urgent ones
    /// may use the second limit. Returns the weight.
    fn sequence(
        &mut self,
        common: &mut Common,
        token: &mut Token,
        fresh_max: u32,
        urgent_max: u32,
    ) -> u32 {
        let limits = limits(common, token);
        let mut fresh = 0;
        let mut cost = 0;
        // Each visit may send one new frame, even if retransmissions have filled the congestion
        // window. Otherwise a member that requests every frame again would starve our clients.
        let has_room = |this: &Self| {
            this.congestion.room() > 0 || !this.pacer.has_sent() && this.batch.is_empty()
        };
        while (fresh < fresh_max && has_room(self))
            || (fresh < urgent_max && common.packer.has_urgent())
        {
            let before = self.batch.last().map_or(0, Bytes::len);
            let Some(frame) = sequence_next(common, token, before) else {
                break;
            };
            cost += limits.cost(&frame);
            fresh = u32::try_from(cost.div_ceil(FRAME_BYTES_USUAL)).unwrap_or(u32::MAX);
            self.congestion.on_sent(frame.len());
            self.batch.push(frame);
        }
        if fresh > 0 {
            self.pacer.on_sequenced(token.seq);
        }
        fresh
    }

    /// Sends the frames of this visit and forwards the token. In an accelerated ring the last
    /// frames follow the token. All of this is one list of outputs, and nothing is interleaved.
    fn pass(&mut self, common: &mut Common, mut token: Token) {
        // A receipt covers what this visit has made deliverable, or each sender would cost the next
        // one a rotation.
        if !token.receipts.is_empty() {
            common.deliver_ready();
        }
        let installed = &common.installed;
        installed
            .receipts
            .sign(&mut token, common.me.node, installed.delivered);
        let pace = self.pace(common, &token);
        self.seq_prev = token.seq;
        self.aru_prev = token.aru;
        self.stable_prev = common.installed.stable;
        // The token leaves for the second time, so it has passed every hop.
        if self.passed_at.replace(common.now).is_some() {
            self.has_rotated = true;
            common.stuck = None;
        }
        self.comes_back = self.pacer.sent_last(token.seq);
        self.is_saturated = token.backlog > 0;
        self.pacer.on_forwarded(token.seq);
        self.congestion.on_forwarded(common.now);
        common.timers.disarm(Timer::TokenHold);
        token.token_seq = token.token_seq.saturating_add(1);
        let precede = self.batch.len() - self.following(common, &token);
        let routing = self.relaying.choose(common.now, &token, self.batch.len());
        let mut batch = self.batch.drain(..);
        batch
            .by_ref()
            .take(precede)
            .for_each(|frame| common.send_fresh(routing, frame));
        let frame = common.build(|out| token.encode(out));
        self.retransmitter
            .pass_ordered(common, pace, token.token_seq, token.seq, frame);
        batch.for_each(|frame| common.send_fresh(routing, frame));
        self.want_token(common);
    }

    /// How many frames of the batch follow the token, so that the next member starts while they are
    /// in flight (Babay and Amir 2016).
    fn following(&self, common: &Common, token: &Token) -> usize {
        // Without a backlog, there is no throughput to gain. And the next member lowers the aru for
        // frames that follow the token, so a safe message would wait one rotation longer.
        let is_busy = common.packer.has_sendable() && !common.installed.awaits_stability();
        if !is_busy
            || !rules::accelerates(
                common.installed.terms.accelerated(),
                common.settings.accelerated,
            )
        {
            return 0;
        }
        // The token does not wait behind these frames, so it cannot measure the delay that they
        // cause. Allow only as many bytes as the previous visit has sent.
        let frame_bytes = self.batch.last().map_or(usize::MAX, Bytes::len);
        let bytes_max = limits(common, token).following_bytes_max(token.fcc);
        let bytes = self.congestion.proven().min(bytes_max);
        self.batch.len().min(bytes.div_ceil(frame_bytes))
    }

    /// How soon the token is expected back, which decides when and how it is retransmitted.
    fn pace(&self, common: &Common, token: &Token) -> Pace {
        // Only the last sender holds the token. If that is this node, the token comes straight
        // back, and a delay means a loss. Otherwise it may be held, unless a member needs it.
        let sent_last = self.pacer.sent_last(token.seq);
        let is_wanted = sent_last && (self.pacer.others_sent() || self.is_requested());
        // Nobody holds a token that is needed for a retransmission, a safe delivery, or a receipt
        // that takes a further rotation.
        let lacks = !rules::lacks_nothing(token)
            || self.waits_for_stability(common)
            || common.installed.receipts.is_awaited(self.seq_prev);
        if token.backlog > 0 && self.lossless_visits >= LOSSLESS_VISITS {
            Pace::Saturated
        } else if is_wanted || lacks || token.backlog > 0 {
            Pace::Busy
        } else if sent_last && common.installed.stable < token.seq {
            Pace::Proof
        } else {
            Pace::Idle
        }
    }

    /// A ring of one: every sequenced frame is stable.
    fn send_alone(&mut self, common: &mut Common) {
        let Some(token) = &mut self.held else { return };
        while sequence_next(common, token, 0).is_some() {
            common.installed.stable = common.installed.queue.aru();
            common.installed.known_stable = common.installed.stable;
            self.seq_prev = token.seq;
            self.aru_prev = token.seq;
            common.deliver_ready();
            common.installed.queue.release(common.installed.delivered);
        }
        token.aru = token.seq;
        // The token never leaves, so no visit would restart this timer.
        common.timers.disarm(Timer::TokenLoss);
    }

    /// Messages have become sendable.
    pub(crate) fn on_sendable(&mut self, common: &mut Common) {
        if !common.packer.has_sendable() {
            return;
        }
        if alone(common) {
            return self.send_alone(common);
        }
        self.pacer.on_queued(common.now);
        if self.held.is_some() {
            // More messages may follow at once. They are sent together once all pending inputs are
            // handled.
            common.timers.arm(Timer::TokenHold, common.now);
        }
        self.want_token(common);
    }

    /// The token hold is over, or messages were queued, or another member requests the token.
    fn end_hold(&mut self, common: &mut Common) {
        let Some(mut token) = self.held.take() else {
            return;
        };
        if common.packer.has_sendable() {
            self.idle_visits = 0;
            self.send_more(common, &mut token);
        }
        self.pass_or_hold(common, token);
        self.deliver_and_free(common);
    }

    /// Checks what must hold between two inputs.
    pub(super) fn check_invariants(&self, common: &Common) {
        assert_eq!(
            self.retransmitter.ring(),
            common.installed.ring,
            "the token is that of the installed ring"
        );
        assert!(self.batch.is_empty(), "every sequenced frame has been sent");
        if alone(common) {
            assert!(self.held.is_some(), "a ring of one keeps its token");
            return;
        }
        assert!(
            common.timers.is_armed(Timer::TokenLoss),
            "a lost token ends the ring"
        );
        assert!(
            self.held.is_none() || common.timers.is_armed(Timer::TokenHold),
            "a token is held only for a limited time"
        );
    }

    pub(crate) fn on_timeout(&mut self, common: &mut Common, timer: Timer) -> Step {
        match timer {
            Timer::TokenLoss => return Step::gather(GatherCause::TokenLost),
            Timer::MergeDetect => return self.merge.on_timeout(common),
            Timer::Choice => return self.merge.consider(common),
            // One timer has two uses: the holder ends its hold, and any other member asks again.
            Timer::TokenHold if self.held.is_some() => self.end_hold(common),
            Timer::TokenHold => self.repeat_request(common),
            _ => {}
        }
        Step::Stay
    }

    pub(crate) fn on_regular(&mut self, common: &mut Common, regular: &Regular<'_>) {
        let seq = regular.head.seq;
        let sender = regular.head.sender;
        self.retransmitter.on_frame(common, seq);
        let was_missed = seq <= self.missed_to && !common.installed.queue.has(seq);
        common.take_regular(regular);
        // The original of this frame was lost. The token only tests the links between neighbours,
        // so a failed link to any other sender would go unnoticed until its next ping.
        // Here and below, `has` is false if `take_regular` has rejected the frame.
        if was_missed && common.installed.queue.has(seq) {
            common.outputs.push_back(Output::CompareLinks(sender));
        }
        let before = self.pacer.last();
        if seq > before.seq && common.installed.queue.has(seq) {
            // Ask the sender directly for a gap in its frames, which is quicker than by the token.
            // In a saturated ring, leave it to the token, so that congestion control sees the loss.
            if sender == before.sender && !self.is_saturated {
                nack::request(common, sender, before.seq, seq);
            }
            self.pacer.on_frame(seq, sender);
            self.want_token(common);
        }
        common.deliver_ready();
    }

    /// A member that gathers ends the ring; another node may become a member.
    pub(crate) fn on_join(&mut self, common: &mut Common, from: Member, join: &Join) -> Step {
        if !common.installed.has_member(from) {
            return self.merge.on_join(common, from, join);
        }
        let reports_me_failed = join.reach.is_marked(join.fail, common.me);
        if rules::is_member_followed(reports_me_failed) {
            return Step::gather(GatherCause::Join(from.node));
        }
        Step::Stay
    }

    pub(crate) fn on_merge_detect(
        &mut self,
        common: &mut Common,
        from: Member,
        notice: &MergeDetect,
    ) -> Step {
        let installed = common.installed.ring;
        if common.installed.has_member(from) {
            if notice.ring.seq > installed.seq {
                // The member has continued without this node, so this ring's token will never come
                // again.
                return Step::gather(GatherCause::MergeDetected(from.node));
            }
            if notice.ring != installed {
                // The member does not know yet that this ring has replaced its old one.
                return Step::Stay;
            }
        }
        self.merge.on_merge_detect(common, from, notice)
    }

    /// A peer has come up. If it is a new incarnation of a member, that member has ended.
    pub(crate) fn on_peer_up(&mut self, common: &mut Common, peer: Member) -> Step {
        let mut members = common.installed.members.iter().copied();
        match members.find(|member| member.node == peer.node && *member != peer) {
            Some(earlier) if earlier != common.me => Step::Gather {
                cause: GatherCause::Restarted(peer.node),
                without: Some(earlier),
            },
            _ => self.merge.on_peer(common),
        }
    }

    /// A peer is down, or its incarnation has ended. If it is a member, the ring ends with `step`.
    pub(crate) fn on_peer_gone(&mut self, common: &mut Common, peer: Member, step: Step) -> Step {
        if common.installed.has_member(peer) {
            step
        } else {
            self.merge.on_peer(common)
        }
    }

    /// How long the token may have been held since its last visit, or may still be held.
    pub(crate) fn hold(&self, common: &Common) -> Duration {
        // A member that has requested the token, or has sent since, may keep it while it sends
        // steadily.
        let is_taken = self.is_requested() || self.pacer.last().sender != common.me.node;
        match self.passed_at {
            // No other member holds it, so only its time at this node counts.
            Some(passed_at) if self.comes_back && !is_taken => passed_at.since(common.visits.last),
            _ => common.settings.token_hold,
        }
    }

    /// Delivers what this visit has made deliverable, and frees frames that no member can request
    /// any more.
    fn deliver_and_free(&self, common: &mut Common) {
        common.deliver_ready();
        let installed = &mut common.installed;
        installed
            .queue
            .release(rules::freed_up_to(installed.delivered, installed.stable));
    }
}

/// Assigns the next sequence number to the next frame and keeps the frame; the caller sends it.
/// `None` if nothing may be sent, or if the queue here is full. `before`: see
/// [`Common::next_frame`].
fn sequence_next(common: &mut Common, token: &mut Token, before: usize) -> Option<Bytes> {
    let seq = token.seq.next();
    if seq.since(common.installed.queue.released()) > SPAN_MAX || !common.packer.has_sendable() {
        return None;
    }
    let Slot { head, frame } = common.next_frame(seq, before)?;
    common.trace.note(|| TraceEvent::Sequenced {
        ring: head.ring,
        seq,
        guarantee: head.guarantee,
    });
    common.stats.sent.count(FrameKind::Regular);
    token.seq = seq;
    common.installed.high_seen = common.installed.high_seen.max(seq);
    common.installed.insert(head, frame.clone());
    Some(frame)
}

/// Sets the token's `aru` to this node's own. Any member may lower it, but only that member may
/// raise it again. Otherwise frames that it lacks would count as stable, and be freed.
fn update_aru(common: &Common, token: &mut Token) {
    let me = common.me.node;
    let installed = &common.installed;
    let held = installed
        .queue
        .aru()
        .min(token.seq)
        .min(installed.receipts.aru_max());
    if rules::may_set_aru(token, me, held) {
        token.aru = held;
        token.aru_setter = Some(me);
    }
    // The member that lowered it has caught up, so the next sender may raise it with its frames.
    if token.aru == token.seq {
        token.aru_setter = None;
    }
}

fn alone(common: &Common) -> bool {
    common.installed.members.len() == 1
}

/// The flow-control limits for this visit: the ring's agreed window, and this node's
/// `max_messages`.
fn limits(common: &Common, token: &Token) -> FlowLimits {
    let window = common.installed.terms.window;
    let settings = &common.settings;
    let limits = FlowLimits::new(
        window,
        common.installed.members.len(),
        settings.max_messages,
    );
    // Only the default limits adapt to a long path. If the ring's window is not ours, another member
    // was configured with a smaller one, and that number of frames must hold.
    if settings.adapts_to_long_paths && window == settings.window_size {
        return limits.for_rotation(token.shortest);
    }
    limits
}

/// The local backlog in frames, capped at what one visit can send. A longer queue must not give
/// this node a larger share than a node with a shorter queue.
fn backlog(common: &Common, limits: FlowLimits) -> u32 {
    let frames = common
        .packer
        .queued_bytes()
        .div_ceil(common.frame_bytes().min(FRAME_BYTES_USUAL));
    u32::try_from(frames)
        .unwrap_or(u32::MAX)
        .min(limits.max_messages)
}
