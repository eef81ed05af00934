//! One node's state in a Totem single ring.
//!
//! The protocol is that of Amir, Moser, Melliar-Smith, Agarwal and Ciarfella, "The Totem
//! Single-Ring Ordering and Membership Protocol" (1995), with the delivery rules of "Extended
//! Virtual Synchrony" (Moser et al. 1994). Departures are listed in `docs/internals/deviations.md`.
//!
//! Only this file changes states. Each module uses only those below it in the table.
//!
//! | module | content |
//! |---|---|
//! | `state` | Gather, Commit, Recovery and Operational |
//! | `roll_call` | proofs of presence while the token is overdue |
//! | `retransmit` | retransmission of the token and of requested frames |
//! | `common` | the data that outlives a state |
//! | `flow` | flow control, congestion control, pacing and progress |
//! | `membership` | reachability, cliques, flap damping |
//! | `order` | the frames of the installed ring, and the recovery plan |
//! | `rules` | the protocol's rules, one function each |

mod cause;
mod common;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
mod flow;
mod membership;
mod order;
mod output;
mod retransmit;
mod roll_call;
mod rules;
mod settings;
mod state;
mod stats;
mod timers;
mod trace;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use tracing::debug;

use self::{
    cause::Step,
    common::Common,
    order::parts::Parts,
    retransmit::{nack, request_list},
    roll_call::RollCall,
    state::{Commit, Gather, Operational, Recovery, State},
    timers::Timers,
};
pub use self::{
    cause::{GatherCause, PeerChange},
    common::Visits,
    flow::pacing::BATCH_INTERVAL,
    membership::damping::DampedNode,
    output::{Assurance, Configuration, Delivery, Guarantee, Output},
    roll_call::RollCallPromise,
    settings::{Boot, RingSettings},
    stats::{FrameCounts, RingStats},
    timers::Timer,
    trace::{Phase, Point, Trace, TraceEvent},
};
pub use crate::groups::{Class, QueueFull};
use crate::{
    identity::{Member, NodeId},
    links::{Destination, Quality, Routing, Stall, TokenVisit},
    mutant,
    ring_id::RingSeq,
    time::Instant,
    wire::{Frame, FrameError, Join, Leave, Stake, Terms, Token, TokenAck},
};

/// Copies of a leave notice. It is not acknowledged, and a lost one costs the others a token
/// timeout.
const LEAVE_COPIES: u32 = 3;

/// One node's state in a Totem single ring.
///
/// After each `handle_*`, `multicast`, `release_clients` or `leave`, call
/// [`poll_output`](Self::poll_output) until it returns `None`, carrying out each output before
/// asking for the next: a [`Configuration`] has a position among the deliveries, and a token goes
/// out before the deliveries it allows, but after those for which it has receipts. Then sleep until
/// [`poll_timeout`](Self::poll_timeout). `now` never goes backwards. A call that returns an error has
/// changed nothing.
#[derive(Debug)]
pub struct Ring {
    common: Common,
    state: State,
    /// The newest token of the current batch of frames. It is handled after the batch, so that this
    /// node does not request frames that have just arrived.
    pending: Option<Token>,
    /// The last Recovery, if this node has left it so late that other members may have completed it:
    /// see [`Self::install_late`].
    abandoned: Option<Recovery>,
    parts: Parts,
    roll_call: RollCall,
    /// The last incarnation of each node that has announced its departure.
    departed: BTreeMap<NodeId, Member>,
}

impl Ring {
    /// A node that has just started. It listens for the configured peers before it proposes a ring.
    pub fn new(settings: RingSettings, boot: Boot, now: Instant) -> Self {
        let mut ring = Self::outside(settings, boot, now);
        ring.listen();
        ring
    }

    /// A node that cannot participate in a ring yet, because its address or its stored state is
    /// missing. It stays outside until [`start`](Self::start). Submit no frames and no peers before
    /// that.
    pub fn outside(settings: RingSettings, boot: Boot, now: Instant) -> Self {
        let common = Common::new(settings.paced(), boot, now);
        Self {
            common,
            state: State::Listen,
            pending: None,
            abandoned: None,
            parts: Parts::default(),
            roll_call: RollCall::default(),
            departed: BTreeMap::new(),
        }
    }

    /// Starts a node that was [`outside`](Self::outside). `stored`: the highest ring sequence
    /// number on stable storage. It replaces that of [`Boot`].
    pub fn start(&mut self, now: Instant, stored: RingSeq) {
        self.common.now = now;
        self.common.resume(stored);
        self.listen();
    }

    fn listen(&mut self) {
        let settings = &self.common.settings;
        if settings.peers == 0 {
            self.step(Step::gather(GatherCause::Started));
            self.pump();
        } else {
            self.common.arm_after(Timer::Listen, settings.listen);
        }
    }

    /// Handles one authenticated frame. A token waits for [`handle_drained`](Self::handle_drained).
    ///
    /// # Errors
    /// The frame is not well formed; it was dropped.
    pub fn handle_frame(
        &mut self,
        now: Instant,
        from: Member,
        frame: &[u8],
    ) -> Result<(), FrameError> {
        self.common.now = now;
        let frame = Frame::decode(frame)?;
        self.dispatch(from, frame)?;
        self.pump();
        Ok(())
    }

    /// Ends a batch of frames, and handles the token that came with it.
    pub fn handle_drained(&mut self, now: Instant) {
        self.common.now = now;
        self.visit_pending();
        self.pump();
    }

    /// Handles the timers that have expired.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.common.now = now;
        while let Some(timer) = self.common.timers.expire(now) {
            match timer {
                Timer::RollCall => {
                    if self.is_operational() {
                        self.roll_call.warn(&self.common);
                    }
                    self.roll_call.call(&mut self.common);
                }
                timer => self.handle(|state, common| state.on_timeout(common, timer)),
            }
            self.pump();
        }
    }

    /// Reports that the sequence number of an [`Output::StoreRingSeq`], or a higher one, is on
    /// stable storage.
    pub fn handle_stored(&mut self, now: Instant, seq: RingSeq) {
        self.common.now = now;
        self.common.storage.on_stored(seq);
        // Only one write is under way at a time. This starts the next, if a higher number was
        // needed in the meantime.
        self.common.store(seq);
        if let State::Commit(commit) = &mut self.state {
            commit.on_storage(&mut self.common);
        }
        self.pump();
    }

    /// Handles a change in a peer's state, as reported by the links.
    pub fn handle_peer(&mut self, now: Instant, member: Member, change: PeerChange) {
        self.common.now = now;
        if change != PeerChange::Up {
            self.common.on_path(member.node, None);
        }
        let common = &mut self.common;
        let step = match change {
            PeerChange::Up => self.state.on_peer_up(common, member),
            PeerChange::Down => self.state.on_peer_down(common, member),
            PeerChange::Replaced => {
                self.state
                    .on_member_over(common, member, GatherCause::Restarted(member.node))
            }
        };
        self.step(step);
        self.pump();
    }

    /// Handles a change in the quality of the path to a node. A ring excludes a member with poor
    /// links if the others have quorum without it. It readmits the member when the links are good.
    pub fn handle_quality(&mut self, now: Instant, node: NodeId, quality: Quality) {
        self.common.now = now;
        let member = self.common.reach.peers().find(|peer| peer.node == node);
        // Commit and Recovery cannot change their members. If one of them turns out to have a poor
        // link, go back to Gather and choose again.
        let spoils = quality == Quality::Poor
            && member.is_some_and(|member| self.state.is_forming_with(member));
        if self.common.reach.set_quality(node, quality) || spoils {
            self.handle(|state, common| state.on_own_row(common, spoils, node));
            self.pump();
        }
    }

    /// Sets the votes that this node contributes to a ring.
    pub fn set_stake(&mut self, now: Instant, stake: Stake) {
        self.common.now = now;
        if self.common.reach.set_stake(stake) {
            self.handle(|state, common| state.on_own_row(common, false, common.me.node));
            self.pump();
        }
    }

    /// Records the largest frame size that is known to reach a peer.
    pub fn handle_path(&mut self, member: Member, frame_bytes: usize) {
        self.common.on_path(member.node, Some(frame_bytes));
    }

    /// Applies the timeouts and the number of peers from `settings`. A new timeout takes effect
    /// when its timer is next armed, but a longer token timeout at once. The other settings stay as
    /// they are, because the members have agreed on them.
    pub fn reconfigure(&mut self, settings: &RingSettings) {
        let RingSettings {
            token_timeout,
            stall_timeout,
            token_retransmit,
            token_hold,
            join,
            consensus,
            merge,
            listen,
            peers,
            // A new field must be named here or above: a reload may say that it applies.
            node: _,
            window_size: _,
            max_messages: _,
            adapts_to_long_paths: _,
            accelerated: _,
            seqno_unchanged_const: _,
            frame_bytes_max: _,
            message_bytes_max: _,
            send_queue_bytes_max: _,
        } = settings.clone().paced();
        let unchanged = self.common.settings.clone();
        self.common.settings = RingSettings {
            token_timeout,
            stall_timeout,
            token_retransmit,
            token_hold,
            join,
            consensus,
            merge,
            listen,
            peers,
            ..unchanged
        };
        if self.is_operational() {
            // The member that holds the token uses the new hold time at once. If that is longer
            // than the old token timeout, the timer that is running here would end a healthy ring.
            let until = self.common.now + self.common.settings.absence_max();
            self.common.timers.postpone(Timer::TokenLoss, until);
        }
    }

    /// Handles a pause of this node that was longer than the token timeout. Meanwhile the other
    /// members have lost the token and continued without this node. So it leaves the old ring, and
    /// ignores a token of that ring that still waits in the socket.
    pub fn handle_pause(&mut self, now: Instant) {
        self.common.now = now;
        // In a ring of one, no other member can have continued without this node.
        let with_others = self.common.installed.members.len() > 1;
        let step = match &self.state {
            State::Operational(_) if !with_others => Step::Stay,
            State::Listen | State::Left => Step::Stay,
            _ => Step::gather(GatherCause::Paused),
        };
        self.step(step);
        self.pump();
    }

    /// Whether the members wait for a queue of the ring's own frames that is ahead of the token.
    pub fn awaits_queue(&self) -> bool {
        self.roll_call.awaits_queue(self.common.now)
    }

    /// The reachable nodes that flap damping keeps out of this node's ring, ascending; or this
    /// node, if another ring keeps it out. A wait ends when it has ended on all members.
    pub fn damped(&self, now: Instant) -> Vec<DampedNode> {
        let Common {
            me,
            installed,
            reach,
            damping,
            ..
        } = &self.common;
        let is_up = |node| reach.peers().any(|peer| peer.node == node);
        // Keep the waits that a member of this ring imposes on an outside node, and those that
        // another ring imposes on this node.
        let concerns_it = |wait: &DampedNode| match installed.has_node(wait.by) {
            true => !installed.has_node(wait.node) && is_up(wait.node),
            false => wait.node == me.node && is_up(wait.by),
        };
        let all = self
            .common
            .damped()
            .chain(damping.announced().filter(concerns_it));
        let mut waits: Vec<_> = all.filter(|wait| wait.until > now).collect();
        waits.sort_by_key(|wait| (wait.node, std::cmp::Reverse(wait.until)));
        waits.dedup_by_key(|wait| wait.node);
        waits
    }

    /// Ends flap damping for `node`, and forgets its losses. All members call this at the same
    /// position in the total order.
    pub fn admit(&mut self, now: Instant, node: NodeId) {
        self.common.now = now;
        self.common.damping.forgive(node);
        self.handle(|state, common| state.on_own_row(common, false, node));
        self.pump();
    }

    /// Forms the ring again, because an administrator or a client has requested it.
    pub fn gather(&mut self, now: Instant) {
        self.common.now = now;
        let step = match &self.state {
            State::Listen | State::Left => Step::Stay,
            _ => Step::gather(GatherCause::Asked),
        };
        self.step(step);
        self.pump();
    }

    /// Queues a message; `head` and `body` are delivered as one. `client` is an arbitrary
    /// identifier of the client that sends a message of [`Class::Client`]; other messages have
    /// none.
    ///
    /// # Errors
    /// [`QueueFull`]; try again when [`queued_bytes`](Self::queued_bytes) has fallen.
    pub fn multicast(
        &mut self,
        now: Instant,
        class: Class,
        client: u64,
        assurance: impl Into<Assurance>,
        head: Bytes,
        body: Bytes,
    ) -> Result<(), QueueFull> {
        self.common.now = now;
        self.common
            .packer
            .push(class, client, assurance, head, body)?;
        self.on_sendable();
        Ok(())
    }

    /// Bytes of messages that wait for the token.
    pub fn queued_bytes(&self) -> usize {
        self.common.packer.queued_bytes()
    }

    /// Bytes of messages of [`Class::Control`] that wait for the token.
    pub fn control_bytes(&self) -> usize {
        self.common.packer.control_bytes()
    }

    /// Bytes of messages of [`Class::Client`] that one client has sent and that wait for the token.
    pub fn queued_by(&self, client: u64) -> usize {
        self.common.packer.queued_by(client)
    }

    /// Reports that the installed configuration is synchronised: messages of all classes may be
    /// sequenced.
    pub fn release_clients(&mut self, now: Instant) {
        self.common.now = now;
        self.common.packer.release();
        self.on_sendable();
    }

    /// Leaves the ring: announces that to all nodes, and stops. Messages that still wait for the
    /// token are lost.
    pub fn leave(&mut self, now: Instant) {
        self.common.now = now;
        let notice = Leave {
            ring: self.common.installed.ring,
        };
        for _ in 0..LEAVE_COPIES {
            let frame = self.common.build(|out| notice.encode(out));
            self.common
                .send_over(Routing::Redundant, Destination::All, frame);
        }
        self.common.timers = Timers::default();
        self.common.trace.note(|| TraceEvent::Entered(Phase::Left));
        self.abandoned = None;
        self.state = State::Left;
        self.common.outputs.push_back(Output::Left);
    }

    /// Returns the next output to carry out.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.common.outputs.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next, and what for.
    pub fn poll_timeout(&self) -> Option<(Instant, Timer)> {
        self.common.timers.next()
    }

    /// Whether a ring is installed and no other one is being formed.
    pub fn is_operational(&self) -> bool {
        matches!(self.state, State::Operational(_))
    }

    /// Whether several messages are queued here at once. Then more will follow soon, and they can
    /// be batched.
    pub fn is_streaming(&self) -> bool {
        match &self.state {
            State::Operational(operational) => operational.pacer.is_streaming(self.common.now),
            _ => false,
        }
    }

    /// Whether several members have been sending, so that the token does not rest at one of them.
    pub fn has_several_senders(&self) -> bool {
        match &self.state {
            State::Operational(operational) => operational.pacer.has_several_senders(),
            _ => false,
        }
    }

    /// Hints that more messages will soon follow the next one, so that they can be batched, as if
    /// several were queued.
    pub fn expect_messages(&mut self, now: Instant) {
        if let State::Operational(operational) = &mut self.state {
            operational.pacer.expect_more(now);
        }
    }

    /// Counters since the node started.
    pub fn stats(&self) -> &RingStats {
        &self.common.stats
    }

    /// The messages that wait in the send queue, in frames.
    pub fn queued_frames(&self) -> usize {
        self.queued_bytes().div_ceil(self.frame_bytes())
    }

    /// The free room in the send queue, in frames.
    pub fn free_frames(&self) -> usize {
        let capacity = self.common.settings.send_queue_bytes_max;
        capacity.saturating_sub(self.queued_bytes()) / self.frame_bytes()
    }

    /// The largest frame that reaches all members of the ring, in bytes.
    pub fn frame_bytes(&self) -> usize {
        self.common.frame_bytes().max(1)
    }

    /// How long the ring waits for its token.
    pub fn token_timeout(&self) -> Duration {
        self.common.token_timeout()
    }

    /// See [`RingSettings::absence_max`]. The length of a quorum lease is derived from it.
    pub fn absence_max(&self) -> Duration {
        self.common.settings.absence_max()
    }

    /// The last visits of the token in the installed ring, even if that ring has ended. `None` in a
    /// ring of one, where the token never leaves.
    pub fn visits(&self) -> Option<Visits> {
        (self.common.installed.members.len() > 1).then_some(self.common.visits)
    }

    /// The [visits](Self::visits) as they count for quorum leases.
    ///
    /// When one silent member returns, the token moves on to the next silent one. The members on
    /// its way must not begin the wait for that one's lease again. So a visit counts
    /// as at most a usual rotation after the one before it. That keeps the bound of
    /// [`Visits`], because it holds for the visits of one rotation earlier, too.
    pub fn lease_visits(&self) -> Option<Visits> {
        self.visits().map(|_| self.common.lease_visits())
    }

    /// The wait that silent nodes share until the next ring is installed. `None`: each has its own.
    pub fn stall(&self) -> Option<Stall> {
        self.roll_call.stall(&self.common)
    }

    /// The other members of the installed ring, even if it has ended, each with its last promise.
    pub fn answers(&self) -> impl Iterator<Item = (NodeId, RollCallPromise)> + Clone {
        self.roll_call.answers()
    }

    /// Whether this incarnation has announced its departure.
    pub fn has_departed(&self, member: Member) -> bool {
        self.departed.get(&member.node) == Some(&member)
    }

    /// While the token is overdue: the members that do not answer the roll call.
    pub fn silent(&self, now: Instant) -> Option<Vec<NodeId>> {
        self.roll_call.silent(now, &self.common)
    }

    /// From when each node may count a quorum lease, by this node's answers to its roll calls in
    /// any ring.
    pub fn promised(&self) -> &BTreeMap<NodeId, Instant> {
        self.roll_call.promises.given()
    }

    /// Whether this node has just parted from a ring with quorum that had evicted it, and reaches
    /// that ring again.
    pub fn is_about_to_rejoin(&self, now: Instant) -> bool {
        match &self.state {
            State::Operational(operational) => {
                operational.merge.is_about_to_rejoin(&self.common, now)
            }
            _ => false,
        }
    }

    /// Delays the [rejoin](Self::is_about_to_rejoin) by a few join intervals. Repeated calls delay
    /// it by about 3 s at most.
    pub fn postpone_rejoin(&mut self, now: Instant) {
        self.common.now = now;
        if self.is_about_to_rejoin(now)
            && let State::Operational(operational) = &mut self.state
        {
            operational.merge.postpone(&mut self.common);
        }
    }

    /// Sets how recent this node's knowledge of the voters is. A caller with a lower generation
    /// would count the answers by outdated votes, so it gets no promise.
    pub fn set_generation(&mut self, generation: u64) {
        self.roll_call.promises.generation = generation;
    }

    /// The last visit of the token, if a ring of several members is installed and no other one is
    /// being formed.
    pub fn rotation(&self) -> Option<TokenVisit<'_>> {
        let State::Operational(operational) = &self.state else {
            return None;
        };
        let installed = &self.common.installed;
        (installed.members.len() > 1).then(|| TokenVisit {
            ring: installed.ring,
            members: &installed.members,
            at: self.common.visits.last,
            hold: operational.hold(&self.common),
            awaits_queue: self.awaits_queue(),
            repeated_at: self.common.repeated_at,
            is_saturated: operational.is_saturated,
        })
    }

    /// How many frames the installed ring has delivered here.
    pub fn delivered_frames(&self) -> u64 {
        self.common.installed.delivered.0
    }

    /// Whether messages wait to be sent, or for a missing frame.
    pub fn has_backlog(&self) -> bool {
        let installed = &self.common.installed;
        installed.delivered < installed.high_seen || self.queued_bytes() > 0
    }

    /// What all members of the installed ring have in common: the window, and the features that all
    /// of them offer.
    pub fn terms(&self) -> Terms {
        self.common.installed.terms
    }

    /// The trace of internal events, for tests.
    pub fn trace(&mut self) -> &mut Trace {
        &mut self.common.trace
    }

    fn dispatch(&mut self, from: Member, frame: Frame<'_>) -> Result<(), FrameError> {
        if from != self.common.me {
            self.common.stats.received.count_received(&frame);
        }
        if let Some(recovery) = self
            .abandoned
            .take_if(|it| it.is_installed_elsewhere(&frame))
        {
            self.install_late(recovery, from.node);
        }
        match frame {
            // It is not delivered yet, because the plan of that Recovery may still decide on that.
            Frame::Regular(regular) if self.abandoned.is_some() => {
                if regular.head.ring == self.common.installed.ring {
                    self.common.take_regular(&regular);
                }
            }
            Frame::Regular(regular) => {
                let head = &regular.head;
                let installed = &self.common.installed;
                // New frames while the token is overdue show that it is queued behind them on a
                // slow path, and not lost. Without this, the ring would evict a node over its own
                // traffic.
                // Duplicates and frames of other rings show no progress of that queue.
                if let Some(drain) = &mut self.roll_call.drain
                    && head.ring == installed.ring
                    && installed.queue.wants(head.seq)
                {
                    drain.on_new_frame(&mut self.common);
                }
                self.state.on_regular(&mut self.common, &regular);
            }
            Frame::Token(token) => self.on_token(from, token),
            Frame::CommitToken(token) => {
                self.handle(|state, common| state.on_commit_token(common, from, token));
            }
            Frame::Join(join) => self.on_join(from, &join),
            Frame::MergeDetect(notice) => {
                self.handle(|state, common| state.on_merge_detect(common, from, &notice));
            }
            Frame::Leave(_) => self.on_leave(from),
            Frame::HoldCancel(notice) => {
                if let State::Operational(operational) = &mut self.state {
                    operational.on_hold_cancel(&mut self.common, from, notice);
                }
            }
            Frame::Nack(nack) => nack::serve(&mut self.common, from, nack),
            Frame::TokenAck(ack) => self.state.on_token_ack(&mut self.common, from, ack),
            Frame::RollCall(_) if matches!(self.state, State::Left) => {}
            Frame::RollCall(call) => self.roll_call.on_frame(&mut self.common, from, call),
            Frame::Part(part) => {
                if let Some(whole) = self.parts.take(from, &part) {
                    match Frame::decode(&whole)? {
                        // No sender splits a fragment again. Dropping it bounds the recursion.
                        Frame::Part(_) => {}
                        frame => return self.dispatch(from, frame),
                    }
                }
            }
        }
        Ok(())
    }

    /// Installs a ring that other members have installed after this node had given it up.
    ///
    /// Otherwise they would come from different rings next time. Clients would see this node leave
    /// and return, although it was never away, and Pacemaker would fence it.
    ///
    /// The gathering goes on, with all that this node has learned since. If it forgot who has stalled
    /// that ring, it would choose the same node again.
    fn install_late(&mut self, recovery: Recovery, informant: NodeId) {
        recovery.install(&mut self.common);
        self.common.stats.operational_entered += 1;
        debug!(ring = %self.common.installed.ring, "installed a ring that has already ended");
        self.roll_call.begin(&mut self.common);
        self.roll_call.drain = None;
        self.common.reach.on_gather();
        // The commit token already says that this node comes from the ring before.
        if matches!(self.state, State::Commit(_)) {
            self.step(Step::gather(GatherCause::Join(informant)));
        }
    }

    fn on_token(&mut self, from: Member, token: Token) {
        let Some(retransmitter) = self.state.regular_token() else {
            return;
        };
        if token.ring != retransmitter.ring() {
            return;
        }
        // Only the predecessor passes the token. Another member sends it here only to say that its
        // own successor does not acknowledge it: see `state/stuck_token.rs`.
        if !rules::may_pass_token(from.node, retransmitter.predecessor()) {
            return self.handle(|state, common| {
                state.on_given_up(common, from, token.ring, token.token_seq)
            });
        }
        // Both copies of a token may have arrived while this node was paused.
        let waits = self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.token_seq >= token.token_seq);
        let is_new = token.token_seq > retransmitter.accepted() && !waits;
        if is_new {
            self.pending = Some(token);
            return;
        }
        // A repeated token is no visit: only a full rotation proves that frames are stable.
        if mutant!(DuplicateTokenCounts)
            && let State::Operational(operational) = &mut self.state
        {
            operational.learn_stable(&mut self.common, token.aru);
        }
        let ack = TokenAck {
            ring: token.ring,
            token_seq: token.token_seq,
        };
        let frame = self.common.build(|out| ack.encode(out));
        self.common.send(Destination::Node(from.node), frame);
        // In a busy ring, the predecessor repeats the token because it has not come round again. It
        // may be lost after this node, so retransmit ours early. In an idle ring, the predecessor
        // only wants the acknowledgement.
        let is_idle = matches!(self.state, State::Operational(_))
            && self.common.installed.stable >= self.common.installed.high_seen
            && !self.common.packer.has_sendable();
        // With `waits`, a newer token than ours is already here, so ours is not lost.
        if !is_idle
            && !waits
            && let Some(retransmitter) = self.state.regular_token()
        {
            retransmitter.on_missed(&mut self.common);
        }
    }

    /// Handles the token that came with the last batch.
    fn visit_pending(&mut self) {
        let Some(mut token) = self.pending.take() else {
            return;
        };
        let common = &mut self.common;
        // Check again, because later frames of the batch may have changed the state.
        let is_new = self.state.regular_token().is_some_and(|retransmitter| {
            retransmitter.ring() == token.ring && retransmitter.accept(common, token.token_seq)
        });
        if is_new && let step @ Step::Gather { .. } = request_list::watch(common, &mut token) {
            return self.step(step);
        }
        let step = match &mut self.state {
            State::Operational(operational) if is_new => {
                self.roll_call.on_visit(common);
                operational.visit(common, token);
                Step::Stay
            }
            State::Recovery(recovery) if is_new => recovery.visit(common, token),
            _ => Step::Stay,
        };
        self.step(step);
    }

    fn on_join(&mut self, from: Member, join: &Join) {
        let common = &mut self.common;
        let is_new = common.reach.is_news(from, join.serial);
        let is_member = common.installed.has_member(from);
        let is_current =
            rules::is_join_current(is_new, is_member, join.ring_seq, common.installed.ring.seq);
        // A delayed join from before the installed ring has an outdated list of failed members,
        // which could split the ring.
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
        // This includes a join that has only just moved this node to Gather.
        if let State::Gather(gather) = &mut self.state {
            let step = gather.on_join(&mut self.common, from, join);
            self.step(step);
        }
    }

    fn on_leave(&mut self, from: Member) {
        if mutant!(LeaveIgnored) {
            return;
        }
        self.common.damping.on_left(from);
        self.departed.insert(from.node, from);
        self.handle(|state, common| {
            state.on_member_over(common, from, GatherCause::Left(from.node))
        });
    }

    /// Passes an event to the current state, and makes the change that it requests.
    fn handle(&mut self, event: impl FnOnce(&mut State, &mut Common) -> Step) {
        let step = event(&mut self.state, &mut self.common);
        self.step(step);
    }

    fn on_sendable(&mut self) {
        if let State::Operational(operational) = &mut self.state {
            operational.on_sendable(&mut self.common);
        }
        self.pump();
    }

    /// Ends an input: handles what this node sent to itself.
    fn pump(&mut self) {
        while let Some(frame) = self.common.loopback.pop_front() {
            let frame = Frame::decode(&frame).expect("what this node encodes, it decodes");
            self.dispatch(self.common.me, frame)
                .expect("only frames that came in parts can be malformed here");
            self.visit_pending();
        }
        if cfg!(debug_assertions) {
            self.common.installed.check_invariants(self.common.me);
            self.state.check_invariants(&self.common);
        }
    }

    /// Changes the state as requested, until the new state requests no further change.
    fn step(&mut self, step: Step) {
        let mut step = step;
        loop {
            step = match step {
                Step::Stay => return,
                step => self.enter(step),
            };
        }
    }

    /// Changes the state. Only [`leave`](Self::leave) does so elsewhere.
    fn enter(&mut self, step: Step) -> Step {
        let common = &mut self.common;
        match (step, std::mem::replace(&mut self.state, State::Left)) {
            (Step::Gather { cause, without }, mut state) => {
                state.abandon(common);
                // Only one member ends a stalled ring, and the others get its join. They should all
                // report the stall as the cause.
                let is_stalled =
                    common.damping.has_stalled && matches!(cause, GatherCause::Join(_));
                let cause = if is_stalled {
                    GatherCause::Stalled
                } else {
                    cause
                };
                // The installed ring stays the old one, however many attempts fail: its messages
                // are recovered under its id (Amir et al. 1995, section 4.4).
                if mutant!(OldRingForgotten)
                    && let State::Recovery(recovery) = &state
                {
                    common.installed.ring = recovery.retransmitter.ring();
                }
                debug!(ring.rep = %common.installed.ring.rep, ring.seq = %common.installed.ring.seq,
                    members = common.installed.members.len(), ?cause, "entering GATHER");
                self.pending = None;
                self.roll_call.drain = None;
                // The outputs stay, so that all frames of the last visit leave before the first
                // join.
                if mutant!(VisitCutShort) {
                    common
                        .outputs
                        .retain(|output| !matches!(output, Output::Send { .. }));
                }
                common.stats.count_gather(cause);
                common.trace.note(|| TraceEvent::Entered(cause.phase()));
                // Flap damping counts a merge that ends without the other node. Otherwise a node
                // that can never take the token would break the ring again at once.
                if let State::Operational(operational) = &state {
                    common.tried = operational.merge.tries(common).collect();
                }
                if let State::Recovery(recovery) = state
                    && recovery.may_succeed_elsewhere()
                {
                    self.abandoned = Some(recovery);
                }
                let mut gather = Gather::new(common, cause, without);
                let next = gather.update(common);
                self.state = State::Gather(gather);
                next
            }
            (Step::Commit(token), _) => {
                debug!(ring = %token.ring, members = token.entries.len(), "entering COMMIT");
                common.stats.commit_entered += 1;
                common.trace.note(|| TraceEvent::Entered(Phase::Commit));
                self.state = State::Commit(Commit::new(common, token));
                Step::Stay
            }
            (Step::Recovery(token), State::Commit(commit)) => {
                // All members have now read that this node comes from the installed ring.
                self.abandoned = None;
                self.roll_call.on_recovery(common, token.ring);
                common.stats.recovery_entered += 1;
                common.trace.note(|| TraceEvent::Entered(Phase::Recovery));
                self.state = State::Recovery(Recovery::new(common, commit.retransmitter, token));
                Step::Stay
            }
            (Step::Operational(token), State::Recovery(recovery)) => {
                common.reach.on_operational(recovery.retransmitter.route());
                common.damping.on_operational();
                let retransmitter = recovery.install(common);
                common.stats.count_operational();
                common
                    .trace
                    .note(|| TraceEvent::Entered(Phase::Operational));
                if common.installed.members.len() == 1 {
                    common.trace.meet(Point::Alone);
                }
                debug!(ring.rep = %common.installed.ring.rep, ring.seq = %common.installed.ring.seq,
                    members = common.installed.members.len(), "entering OPERATIONAL");
                let mut operational = Operational::new(common, retransmitter);
                self.roll_call.begin(common);
                operational.visit(common, token);
                self.state = State::Operational(Box::new(operational));
                Step::Stay
            }
            (step, state) => unreachable!("{step:?} does not come from {state:?}"),
        }
    }
}

#[cfg(test)]
mod tests;
