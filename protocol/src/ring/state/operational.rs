//! Operational: the ring is installed. The token circulates, and messages are sequenced, repaired and delivered.

mod hold_cancel;
mod merge_detection;

use std::time::Duration;

use bytes::Bytes;

use self::merge_detection::Merge;
use crate::{
    identity::{Member, NodeId},
    ring::{
        cause::{GatherCause, Step},
        common::{Common, FRAME_BYTES_USUAL, Visits, weight},
        flow::{
            acceleration::Acceleration,
            demand::Demand,
            hold::{CONVERSING, Proof, STREAM_MESSAGES, Situation, Visit, batch_frames, proof_at},
            relaying::Relaying,
            window::{Flow, FlowLimits, URGENT_MAX},
        },
        order::sort_queue::SPAN_MAX,
        output::Output,
        retransmit::{
            request_list,
            token_retransmitter::{LOSSES_REMEMBERED, Pace, TokenRetransmitter},
        },
        rules,
        timers::Timer,
        trace::TraceEvent,
    },
    time::Instant,
    wire::{FrameKind, Join, MergeDetect, Regular, Seq, Token},
};

/// An installed ring (Amir et al. 1995, section 3).
#[derive(Debug)]
pub(crate) struct Operational {
    pub(crate) retransmitter: TokenRetransmitter,
    /// Nodes outside the ring.
    pub(crate) merge: Merge,
    pub(crate) demand: Demand,
    flow: Flow,
    acceleration: Acceleration,
    relaying: Relaying,
    /// Frames that were sequenced and are not sent yet; they are sent once the token has been processed.
    batch: Vec<Bytes>,
    /// `token.aru` as it was forwarded at the previous visit.
    aru_prev: Seq,
    /// `token.seq` as it was forwarded at the previous visit.
    seq_prev: Seq,
    /// What was stable here when the token was forwarded. When it comes back, all members know that.
    stable_prev: Seq,
    /// At the last visit, this node requested its missing frames up to this sequence number.
    missed_to: Seq,
    /// The highest sequence number known to be assigned, and the member that has sequenced it. The token is held there.
    last: (Seq, NodeId),
    /// When a frame of another member last followed one of a third. Then the token is not held: it may wait at either.
    turned_at: Instant,
    /// Visits in a row in which the whole ring was idle.
    idle_visits: u32,
    /// What other members have sent since this node forwarded the token: messages, or datagrams of larger ones.
    heard: u32,
    /// The current visit of the token, or the last one.
    visit: Visit,
    /// When this node last sequenced frames.
    sequenced_at: Instant,
    /// When a token last showed that a member lacked frames.
    missed_at: Option<Instant>,
    /// When this node forwarded the token. `None` before the first time: other members may still have to install the
    /// ring.
    passed_at: Option<Instant>,
    /// The token was forwarded, and this node had sent last. So it comes back without being held, unless another member
    /// sends.
    comes_back: bool,
    /// The token was forwarded with this node's [`Token::haste`]. So no other member keeps it.
    has_hastened: bool,
    /// The highest `token_seq` in the hold-cancels of other members.
    requested: u64,
    /// Hold-cancels that this node has sent since the last visit.
    cancels: u32,
    /// The first one waits until the messages are due.
    defers_cancel: bool,
    /// One of them was sent to all members.
    has_asked_all: bool,
    /// When this node last requested the token because it lacked a frame.
    repair_requested_at: Instant,
    /// The token, while it is held here.
    held: Option<Token>,
}

impl Operational {
    pub(crate) fn new(common: &mut Common, retransmitter: TokenRetransmitter) -> Self {
        common.timers.clear();
        common.measure_paths();
        let now = common.now;
        common.visits = Visits { previous: now, last: now };
        let installed = &common.installed;
        let last = match installed.queue.get(installed.high_seen) {
            Some(slot) => (slot.head.seq, slot.head.sender),
            None => (Seq(0), installed.ring.rep),
        };
        let relaying = Relaying::new(installed.members.len());
        Self {
            retransmitter,
            merge: Merge::new(common),
            demand: Demand::new(now),
            flow: Flow::default(),
            acceleration: Acceleration::new(
                rules::accelerates(common.installed.terms.accelerated(), common.settings.accelerated)
                    && !alone(common),
                common.settings.max_messages,
            ),
            relaying,
            batch: Vec::new(),
            aru_prev: Seq(0),
            seq_prev: Seq(0),
            stable_prev: Seq(0),
            missed_to: Seq(0),
            last,
            turned_at: Instant::ZERO,
            idle_visits: 0,
            heard: 0,
            visit: Visit::at(now),
            sequenced_at: Instant::ZERO,
            missed_at: None,
            passed_at: None,
            comes_back: false,
            has_hastened: false,
            requested: 0,
            cancels: 0,
            defers_cancel: false,
            has_asked_all: false,
            repair_requested_at: Instant::ZERO,
            held: None,
        }
    }

    /// Handles a visit of the token. The token is new, and every frame that arrived before it has been handled.
    pub(crate) fn visit(&mut self, common: &mut Common, mut token: Token) {
        common.timers.arm(Timer::TokenLoss, common.now + common.absence_max());
        common.timers.disarm(Timer::TokenHold);
        // Requests left over from recovery: all members have these frames, so no visit would remove the requests.
        token.rtr.retain(|range| range.ring == token.ring);
        let installed = &mut common.installed;
        installed.high_seen = installed.high_seen.max(token.seq);
        self.learn_stable(common, token.aru);

        if !rules::lacks_nothing(&token) {
            self.missed_at = Some(common.now);
        }
        self.acceleration.on_requests(token.ring, &token);
        self.relaying.on_requests(token.ring, &token);
        (self.cancels, self.defers_cancel, self.has_asked_all, self.comes_back) = (0, false, false, false);
        let (others_send, is_hasty) = (token.seq > self.seq_prev, token.haste > 0);
        if is_hasty {
            self.demand.on_haste(common.now);
        }
        self.visit = Visit { others_send, is_hasty, ..Visit::at(common.now) };
        self.visit.sequences_from = self.sequences_from(common, &token);
        let sent = self.send(common, &mut token);
        self.missed_to = rules::requested_up_to(self.seq_prev, token.seq);
        request_list::add(common, &mut token, self.missed_to);
        update_aru(common, &mut token);
        common.note_visit(&token);

        let is_idle =
            sent == 0 && token.seq == self.seq_prev && rules::may_hold(&token, common.installed.stable);
        if is_idle && self.passed_at.is_some() {
            self.idle_visits = self.idle_visits.saturating_add(1);
        } else {
            self.idle_visits = 0;
        }
        self.pass_or_hold(common, token);
        self.settle(common);
    }

    /// When this node sequences its queued messages. If its clients stream, it batches them while more arrive, for a bounded
    /// time. It does not if another member is known to wait for the token.
    fn sequences_from(&self, common: &Common, token: &Token) -> Instant {
        let lacks = !rules::lacks_nothing(token) || common.installed.queue.aru() < token.seq;
        let is_urgent = lacks
            || self.waits_for_stability(common)
            || self.flow.others_wait(token)
            || self.is_requested()
            || self.visit.has_more;
        let since = if self.visit.others_send { self.passed_at } else { Some(self.sequenced_at) };
        since.filter(|_| !is_urgent).map_or(common.now, |since| self.due(common, since, u32::MAX))
    }

    /// When the messages that wait here are due, if they are collected from `since` on, until they fill `enough` frames.
    fn due(&self, common: &Common, since: Instant, enough: u32) -> Instant {
        if common.packer.has_urgent() {
            return common.now;
        }
        let limits = limits(common);
        self.demand.due(common.now, since, backlog(common, limits), enough.min(limits.max_messages))
    }

    /// Maximum number of frames sequenced at once, in flow control's units.
    fn batch_max(&self, common: &Common) -> u32 {
        if self.demand.has_rivals(common.now) {
            batch_frames(self.retransmitter.rotation_min())
        } else {
            u32::MAX
        }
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
        let until = self.situation(common, &token).passes_at();
        if until <= common.now {
            return self.pass(common, token);
        }
        let routing = self.relaying.choose(token.seq, self.batch.len());
        self.batch.drain(..).for_each(|frame| common.send_fresh(routing, frame));
        common.timers.arm(Timer::TokenHold, until);
        self.held = Some(token);
    }

    fn situation(&self, common: &Common, token: &Token) -> Situation {
        let Visit { came_at, others_send, sequences_from, proof_at, has_more, .. } = self.visit;
        let lacks = !rules::lacks_nothing(token) || self.waits_for_stability(common);
        let is_conversing =
            self.demand.is_interactive(common.now) && common.now.since(self.sequenced_at) < CONVERSING;
        let is_pressing = lacks || common.packer.has_sendable() || self.is_requested();
        Situation {
            now: common.now,
            came_at,
            sequences_from,
            has_more: has_more && common.packer.has_sendable() && !self.is_requested(),
            lingers: is_conversing && self.heard >= STREAM_MESSAGES && !is_pressing && token.backlog == 0,
            is_needed: is_pressing || others_send,
            is_home: self.last == (token.seq, common.me.node),
            proof_at,
            is_idle: self.idle_visits >= common.settings.seqno_unchanged_const,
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

    /// Retransmits requested frames and sequences new ones, within the allowance. Returns the weight of these frames.
    fn send(&mut self, common: &mut Common, token: &mut Token) -> u32 {
        let limits = limits(common);
        let backlog = backlog(common, limits);
        common.stats.on_backlog(backlog);
        let allowance = self.flow.allowance(token, common.installed.stable, backlog, limits);
        let again_max = Flow::again_max(allowance, backlog, limits);
        let again = request_list::serve(common, token, common.installed.ring, again_max);
        let fresh_max = Flow::fresh_max(allowance, again);
        let fresh = self.sequence(common, token, fresh_max, URGENT_MAX);
        self.flow.settle(token, again + fresh, self::backlog(common, limits));
        again + fresh
    }

    /// Sequences messages that were queued while the token was held. The allowance is that of one visit.
    fn send_more(&mut self, common: &mut Common, token: &mut Token) {
        let limits = limits(common);
        let backlog = backlog(common, limits);
        let allowance = self.flow.allowance(token, common.installed.stable, backlog, limits);
        let sent = self.flow.sent();
        let (fresh_max, urgent_max) = (allowance.saturating_sub(sent), URGENT_MAX.saturating_sub(sent));
        let fresh = self.sequence(common, token, fresh_max, urgent_max);
        self.flow.settle(token, sent + fresh, self::backlog(common, limits));
        update_aru(common, token);
    }

    /// Sequences waiting messages, up to this weight. Urgent ones may use the second limit. Returns the weight.
    ///
    /// This may be only a batch, and the token is held for the next one. If another member has more messages than it may
    /// send, all frames are sequenced at once, so that the token can overtake them. An interactive client takes priority
    /// over that.
    fn sequence(&mut self, common: &mut Common, token: &mut Token, fresh_max: u32, urgent_max: u32) -> u32 {
        if common.now < self.visit.sequences_from {
            return 0;
        }
        let is_next_batch = self.visit.has_more;
        let batch_max = if self.flow.others_wait(token) && !self.visit.is_hasty {
            fresh_max
        } else {
            fresh_max.min(self.batch_max(common))
        };
        let mut fresh = 0;
        while fresh < batch_max || (fresh < urgent_max && common.packer.has_urgent()) {
            let before = self.batch.last().map_or(0, Bytes::len);
            let Some(frame) = sequence_next(common, token, before) else { break };
            fresh += weight(&frame);
            self.batch.push(frame);
        }
        self.demand.on_sequenced(common.now, fresh);
        self.visit.has_more = batch_max <= fresh && fresh < fresh_max;
        if fresh > 0 {
            let now = common.now;
            let first = *self.visit.sequenced_at.get_or_insert(now);
            if !is_next_batch {
                let interval = now.since(self.sequenced_at);
                self.visit.proof_at =
                    Some(proof_at(first, now, interval, self.proof(common, fresh < fresh_max)));
            }
            self.sequenced_at = now;
            self.last = (token.seq, common.me.node);
        }
        fresh
    }

    /// What can show that the frames of this visit have arrived. `may_send`: the allowance is not used up.
    fn proof(&self, common: &Common, may_send: bool) -> Proof {
        let loses = self.missed_at.is_some_and(|last| common.now.since(last) < LOSSES_REMEMBERED);
        if loses || self.demand.is_streaming(common.now) {
            Proof::Busy
        } else if common.has_spare_links {
            Proof::Rotation
        } else {
            let hold_end = self.visit.came_at + common.settings.token_hold;
            Proof::NextFrame { until: if may_send { hold_end } else { common.now } }
        }
    }

    /// Sends the frames of this visit and forwards the token. In an accelerated ring the last frames follow the token. All
    /// of this is one list of outputs, and nothing is interleaved.
    fn pass(&mut self, common: &mut Common, mut token: Token) {
        let pace = self.pace(common, &token);
        self.seq_prev = token.seq;
        self.aru_prev = token.aru;
        self.stable_prev = common.installed.stable;
        (self.passed_at, self.heard) = (Some(common.now), 0);
        self.comes_back = self.last == (token.seq, common.me.node);
        common.timers.disarm(Timer::TokenHold);
        token.token_seq = token.token_seq.saturating_add(1);
        self.hasten(common, &mut token);
        // Without a backlog, throughput is not the bottleneck. A safe message would wait one rotation longer.
        let is_busy = common.packer.has_sendable() && !common.installed.awaits_stability();
        let follow = if is_busy { self.acceleration.split(token.seq, self.batch.len()) } else { 0 };
        let precede = self.batch.len() - follow;
        let routing = self.relaying.choose(token.seq, self.batch.len());
        let mut batch = self.batch.drain(..);
        batch.by_ref().take(precede).for_each(|frame| common.send_fresh(routing, frame));
        let frame = common.build(|out| token.encode(out));
        self.retransmitter.pass_ordered(common, pace, token.token_seq, token.seq, frame);
        batch.for_each(|frame| common.send_fresh(routing, frame));
        if common.packer.has_sendable() && self.visit.sequenced_at.is_none() {
            // After a visit without frames, the token may be held at another member.
            common.timers.arm(Timer::TokenHold, common.now + self.retransmitter.patience());
        }
    }

    /// What the token will do now.
    fn pace(&self, common: &Common, token: &Token) -> Pace {
        let is_home = self.last == (token.seq, common.me.node);
        let is_wanted = is_home && (self.visit.others_send || self.is_requested());
        let lacks = !rules::lacks_nothing(token) || self.waits_for_stability(common);
        if is_wanted || lacks || token.backlog > 0 {
            Pace::Busy
        } else if is_home && common.installed.stable < token.seq {
            Pace::Proof
        } else {
            Pace::Idle
        }
    }

    /// A ring of one: every sequenced frame is stable.
    fn send_alone(&mut self, common: &mut Common) {
        // No message waits for a token here, so none has to wait for others.
        self.demand = Demand::new(common.now);
        let Some(token) = &mut self.held else { return };
        while sequence_next(common, token, 0).is_some() {
            common.installed.stable = common.installed.queue.aru();
            self.seq_prev = token.seq;
            self.aru_prev = token.seq;
            common.deliver_ready();
            common.installed.queue.release(common.installed.delivered);
        }
        token.aru = token.seq;
        common.timers.disarm(Timer::TokenLoss);
    }

    /// Handles a message queued by this client, or by the node itself.
    pub(crate) fn on_multicast(&mut self, common: &mut Common, client: Option<u64>) {
        self.demand.on_queued(common.now, client);
        if !common.packer.has_sendable() {
            return;
        }
        if alone(common) {
            return self.send_alone(common);
        }
        if let Some(token) = &self.held {
            // More messages may follow at once. They are sent together once all pending inputs are handled.
            self.visit.sequences_from = self.sequences_from(common, token);
            common.timers.arm(Timer::TokenHold, self.visit.sequences_from);
        } else if self.defers_cancel {
            self.cancel_hold(common);
        } else if !common.timers.is_armed(Timer::TokenHold) {
            self.want_token(common);
        }
    }

    /// The token hold is over, or messages were queued, or another member requests the token.
    fn end_hold(&mut self, common: &mut Common) {
        let Some(mut token) = self.held.take() else { return };
        if common.packer.has_sendable() {
            self.idle_visits = 0;
            self.send_more(common, &mut token);
        }
        self.pass_or_hold(common, token);
        self.settle(common);
    }

    pub(crate) fn on_timeout(&mut self, common: &mut Common, timer: Timer) -> Step {
        match timer {
            Timer::TokenLoss => return Step::gather(GatherCause::TokenLost),
            Timer::MergeDetect => return self.merge.on_timeout(common),
            Timer::TokenRetransmit => self.retransmitter.resend(common),
            Timer::TokenHold if self.held.is_some() => self.end_hold(common),
            // The token did not arrive after the hold-cancel.
            Timer::TokenHold if common.packer.has_sendable() && rules::may_request_token(self.cancels) => {
                self.cancel_hold(common);
            }
            _ => {}
        }
        Step::Stay
    }

    pub(crate) fn on_regular(&mut self, common: &mut Common, regular: &Regular<'_>) {
        let (seq, sender) = (regular.head.seq, regular.head.sender);
        self.retransmitter.settle_by_frame(common, seq);
        let was_missed = seq <= self.missed_to && !common.installed.queue.has(seq);
        common.take_regular(regular);
        if was_missed && common.installed.queue.has(seq) {
            common.outputs.push_back(Output::CompareLinks(sender));
        }
        if seq > self.last.0 && common.installed.queue.has(seq) {
            self.heard = self.heard.saturating_add(regular.head.count.into());
            let before = std::mem::replace(&mut self.last, (seq, sender)).1;
            if before != sender && before != common.me.node {
                self.turned_at = common.now;
            }
            let awaits_token = common.timers.is_armed(Timer::TokenHold) && self.held.is_none();
            if before != sender && awaits_token && !self.has_asked_all {
                // This node has asked another member, or none.
                self.await_token(common);
            }
            if common.installed.queue.aru() < seq {
                self.request_repair(common, sender);
            }
        }
        common.deliver_ready();
    }

    /// A member that gathers ends the ring; another node may become a member.
    pub(crate) fn on_join(&mut self, common: &mut Common, from: Member, join: &Join) -> Step {
        if !common.installed.has_member(from) {
            return self.merge.on_join(common, from, join);
        }
        let reports_me_failed = join.reach.marked(join.fail).any(|failed| failed == common.me);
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
                // The member has continued without this node, so this ring's token will never come again.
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
            Some(earlier) if earlier != common.me => {
                Step::Gather { cause: GatherCause::Restarted(peer.node), without: Some(earlier) }
            }
            _ => self.merge.on_peer(common),
        }
    }

    /// A peer is down, or its incarnation has ended. If it is a member, the ring ends with `step`.
    pub(crate) fn on_peer_gone(&mut self, common: &mut Common, peer: Member, step: Step) -> Step {
        if common.installed.has_member(peer) { step } else { self.merge.on_peer(common) }
    }

    /// How long the token may have been held since its last visit, or may still be held.
    pub(crate) fn hold(&self, common: &Common) -> Duration {
        // A member that has requested the token, or has sent since, may keep it while it sends steadily.
        let is_taken = self.is_requested() || self.last.1 != common.me.node;
        let passed_at = self.passed_at.filter(|_| self.comes_back && !is_taken);
        passed_at.map_or(common.settings.token_hold, |passed_at| passed_at.since(common.visits.last))
    }

    /// Delivers what this visit has made deliverable, and frees frames that no member can request any more.
    fn settle(&self, common: &mut Common) {
        common.deliver_ready();
        let installed = &mut common.installed;
        installed.queue.release(rules::freed_up_to(installed.delivered, installed.stable));
    }
}

/// Assigns the next sequence number to the next frame and keeps the frame; the caller sends it. `None` if nothing may
/// be sent, or if the queue here is full. `before`: see [`Common::next_frame`].
fn sequence_next(common: &mut Common, token: &mut Token, before: usize) -> Option<Bytes> {
    let seq = token.seq.next();
    if seq.since(common.installed.queue.released()) > SPAN_MAX || !common.packer.has_sendable() {
        return None;
    }
    let (head, frame) = common.next_frame(seq, before)?;
    let (ring, guarantee) = (head.ring, head.guarantee);
    common.trace.note(|| TraceEvent::Sequenced { ring, seq, guarantee });
    common.stats.sent.count(FrameKind::Regular);
    token.seq = seq;
    common.installed.high_seen = common.installed.high_seen.max(seq);
    common.installed.insert(head, frame.clone());
    Some(frame)
}

/// Sets the token's `aru` to what is held here, if this node may.
fn update_aru(common: &Common, token: &mut Token) {
    let (me, held) = (common.me.node, common.installed.queue.aru().min(token.seq));
    if rules::may_set_aru(token, me, held) {
        token.aru = held;
        token.aru_setter = Some(me);
    }
    if token.aru == token.seq {
        token.aru_setter = None;
    }
}

fn alone(common: &Common) -> bool {
    common.installed.members.len() == 1
}

fn limits(common: &Common) -> FlowLimits {
    let terms = common.installed.terms;
    FlowLimits::new(terms.window, common.installed.members.len(), common.settings.max_messages)
}

/// The local backlog in frames, capped at what one visit can send. A longer queue must not give this node a larger share
/// than a node with a shorter queue.
fn backlog(common: &Common, limits: FlowLimits) -> u32 {
    let frames = common.packer.queued_bytes().div_ceil(common.frame_bytes().min(FRAME_BYTES_USUAL));
    u32::try_from(frames).unwrap_or(u32::MAX).min(limits.max_messages)
}
