//! The votequorum service: whether the configuration has quorum, and how clients learn of it.
//!
//! The crate [`votes`] computes quorum. This service exchanges vote reports in the sync and changes of votes in the total
//! order, and answers and notifies clients. [`lease`] says how long a verdict is valid, [`holders`] when a new one may be
//! announced.

mod arbiters;
mod arbitration;
mod device;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod holders;
pub(crate) mod inquiry;
mod lease;
mod lease_wait;
mod message;
mod published;
mod roster;
mod rotation_monitor;
mod stake;
#[cfg(test)]
mod tests;
mod trackers;
mod vote_store;
mod wait_report;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use ipc::message::{
    ClientId, CsError, Reply as AnyReply, RingId as ClientRingId,
    votequorum::{DeviceName, Event, Reply, Request},
};
use protocol::{
    Instant, Member, NodeId, RingId,
    links::Addresses,
    mutant,
    ring::{Class, Guarantee},
    wire::Stake,
};
use tracing::{debug, info, warn};
use votes::{
    Change, ClusterId, DeviceSettings, DiskId, NodeVotes, Obstacle, Reason, Refusal, Settings,
    VoteHistory, VoteReport, VoteState, VoterSet,
};

pub(crate) use self::lease::RingWatch;
use self::{
    arbiters::Arbiters,
    arbitration::{Arbitration, Situation},
    device::LocalDevice,
    holders::LeaseHolders,
    lease::{Notification, QuorumLease},
    lease_wait::LeaseWait,
    message::{SyncPart, VoteMessage},
    published::QuorumKeys,
    roster::Roster,
    rotation_monitor::RotationMonitor,
    trackers::Trackers,
    vote_store::VoteStore,
    wait_report::WaitReport,
};
pub(crate) use crate::event::client_ring;
use crate::{
    cmap::Map,
    event::NodeEvent,
    node::{
        effect::RecordId,
        outbox::{Action, OrderedMessage, Outbox, RingNeed},
        settings::ArbiterList,
        sync::{Completion, Effectiveness},
    },
};

/// The service of one node.
#[derive(Debug)]
pub(crate) struct Votequorum {
    this: NodeId,
    node: NodeVotes,
    store: VoteStore,
    lease: QuorumLease,
    rotations: RotationMonitor,
    device: LocalDevice,
    arbitration: Arbitration,
    configuration: Configuration,
    /// What the members have sent in this sync so far, and when it arrived.
    staged: BTreeMap<NodeId, (SyncPart, Instant)>,
    holders: LeaseHolders,
    /// The members that had quorum when this node joined them without, and that have stayed with it since.
    incumbents: BTreeSet<NodeId>,
    roster: Roster,
    clients: Trackers,
    /// When `last_man_standing` lowers the expected votes, unless the configuration changes before.
    window: Option<Instant>,
    wait: WaitReport,
    /// The last verdict, whether announced or not.
    quorate: Option<bool>,
    /// The last configuration that was announced as quorate.
    view: Option<View>,
    /// Whether the members wait for the leases of lost nodes before they announce quorum. All members agree on this.
    leases: LeaseWait,
    /// When this incarnation first ran. The one before has renewed no lease since.
    started: Option<Instant>,
    /// How long the ring waits for its token: in all, and after a visit.
    patience: (Duration, Duration),
    /// The expected votes that were announced last.
    expected: u32,
    /// For the quorum service.
    announcement: Option<Announcement>,
    /// The last event about quorum: whether there is quorum, and why, if there is a verdict.
    reported: Option<(bool, Option<Reason>)>,
}

/// The current configuration.
#[derive(Debug)]
struct Configuration {
    /// The last ring that was installed.
    installed: Option<RingId>,
    /// The last ring that clients were told of, in all services.
    ring: Option<RingId>,
    members: Arc<[u32]>,
    /// The members of the installed ring, from the end of its sync until clients may be told of it.
    next: Option<Arc<[u32]>>,
    /// Clients of votequorum were told of the installed ring before the others, for corosync-qdevice.
    is_named_early: bool,
    /// Clients of some member have quorum in an earlier view.
    has_view: bool,
    /// The last sync was that of the installed ring, and no ring is being formed.
    current: bool,
}

/// A configuration that was announced as quorate.
#[derive(Clone, Debug)]
struct View {
    ring: RingId,
    members: Arc<[u32]>,
}

/// The content of a quorum notification: a configuration, and whether it has quorum.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Announcement {
    pub(crate) quorate: bool,
    pub(crate) ring: ClientRingId,
    pub(crate) members: Arc<[u32]>,
}

/// Events from the ring and from other nodes.
impl Votequorum {
    /// The service of a node that is in no configuration yet, without clients.
    pub(crate) fn new(
        settings: Settings,
        member: Member,
        cluster: ClusterId,
        patience: (Duration, Duration),
    ) -> Self {
        let this = member.node;
        let device = LocalDevice::new(settings.device.as_ref());
        let lease = QuorumLease::new(lease::length_for(patience.1, &settings));
        Self {
            this,
            // The incarnation is random, so it can identify the record that it may have to begin.
            node: NodeVotes::new(settings, VoteHistory::FirstStart, DiskId(member.boot.0)),
            store: VoteStore::new(cluster, lease.length()),
            lease,
            rotations: RotationMonitor::default(),
            device,
            arbitration: Arbitration::new(member),
            configuration: Configuration {
                installed: None,
                ring: None,
                members: [].into(),
                next: None,
                is_named_early: false,
                has_view: false,
                current: false,
            },
            staged: BTreeMap::new(),
            incumbents: BTreeSet::new(),
            holders: LeaseHolders::default(),
            roster: Roster::new(this),
            clients: Trackers::default(),
            window: None,
            wait: WaitReport::default(),
            quorate: None,
            view: None,
            leases: LeaseWait::Over,
            started: None,
            patience,
            expected: 0,
            announcement: None,
            reported: None,
        }
    }

    /// Restores the votes that earlier incarnations of this node have stored. Call this before anything else.
    pub(crate) fn restore_votes(&mut self, history: VoteHistory, out: &mut Outbox) {
        let mut settings = self.node.settings().clone();
        settings.wait_for_all &= !mutant!(RestartForgetsToWait);
        self.node = NodeVotes::new(settings, self.store.restore(history), self.node.own().disk);
        // A new id should be on disk before a ring gives it a seat.
        self.store_votes(out);
    }

    /// The configuration has these addresses and arbiters. Call this at the start, and before [`Self::reconfigure`].
    pub(crate) fn set_addresses(
        &mut self,
        nodes: &BTreeMap<NodeId, Addresses>,
        arbiters: &ArbiterList,
    ) {
        self.store.set_addresses(nodes);
        self.arbitration.list(arbiters.clone());
    }

    /// Handles a datagram that may be the answer of an arbiter. [`Self::watch`] must follow.
    pub(crate) fn handle_arbiter_datagram(
        &mut self,
        now: Instant,
        datagram: &[u8],
        out: &mut Outbox,
    ) {
        self.arbitration.handle_datagram(now, datagram, out);
    }

    /// A record of votes is on stable storage.
    pub(crate) fn handle_stored(&mut self, record: RecordId, out: &mut Outbox) {
        self.store.handle_stored(record);
        self.announce_stored(out);
    }

    /// Renews the lease from the token's visits and the `answers` to the roll call. Called in every loop iteration, and before a
    /// client is answered.
    pub(crate) fn watch(
        &mut self,
        now: Instant,
        ring: RingWatch,
        answers: impl Iterator<Item = (NodeId, Instant)> + Clone,
        out: &mut Outbox,
    ) {
        self.started.get_or_insert(now);
        if self.arbitration.arbiters().is_some() {
            self.watch_arbiters(now, ring, answers.clone(), out);
        }
        // Counting answers is too slow for every turn of a busy ring.
        let is_overdue = ring
            .visits
            .is_some_and(|visits| now.since(visits.previous) > self.patience.1 / 3);
        let confirmed = is_overdue.then(|| self.confirmed(now, answers)).flatten();
        let notification = self.lease.watch(now, ring, confirmed);
        self.notify(notification, out);
        out.events(self.device.news());
        let (visits, (limit, _)) = (ring.visits.filter(|_| ring.operational), self.patience);
        if let Some(rotation) = self.rotations.watch(visits, limit) {
            out.event(NodeEvent::SlowToken {
                rotation,
                limit,
                slowest: None,
            });
        }
    }

    /// Lets the arbiters extend the lease, and reports their vote to the members.
    fn watch_arbiters(
        &mut self,
        now: Instant,
        ring: RingWatch,
        answers: impl Iterator<Item = (NodeId, Instant)>,
        out: &mut Outbox,
    ) {
        if self.lease.is_backed() {
            let visit = ring
                .visits
                .filter(|_| ring.operational)
                .map_or(Instant::ZERO, |visits| visits.previous);
            answers.for_each(|(node, at)| {
                self.arbitration
                    .on_promise(node, at.max(visit), self.lease.length())
            });
        }
        let situation = Situation {
            node: &self.node,
            is_current: self.configuration.current,
            view: &self.configuration.members,
            is_unrivalled: self.holders.expire_at(now).is_none(),
            absence_max: self.patience.1,
        };
        self.arbitration
            .watch(now, &situation, &mut self.lease, out);
        let Some(state) = self
            .node
            .vote_state()
            .filter(|_| self.configuration.current)
        else {
            return;
        };
        let is_alive = self
            .arbitration
            .arbiters()
            .is_some_and(|arbiters| arbiters.is_alive(now));
        let casts = now
            < self
                .arbitration
                .vote_until(now, |node| state.member(node.get()).is_some());
        // Waiting for the vote can only save a lease.
        if self
            .device
            .report_arbiters(is_alive, casts, !self.lease.is_valid(now))
        {
            self.announce_device(out);
        }
    }

    /// The voter sets or the file may name other arbiters now.
    fn select_arbiters(&mut self, out: &mut Outbox) {
        if !self
            .device
            .use_arbiters(self.arbitration.select(&self.node))
        {
            return;
        }
        self.lease.set_backing(Instant::ZERO);
        self.roster.unregister_own_device();
        if let Some(name) = self.device.name().filter(|_| self.configuration.current) {
            self.multicast(&VoteMessage::Register(name.clone()), out);
        }
        self.announce_device(out);
    }

    /// The time of the last roll call that so many members have answered that no other partition can have quorum.
    fn confirmed(
        &self,
        now: Instant,
        answers: impl Iterator<Item = (NodeId, Instant)>,
    ) -> Option<Instant> {
        let tally = self.node.vote_state()?.tally();
        let answers: BTreeMap<u32, Instant> = answers
            .map(|(node, at)| (node.get(), at))
            .chain([(self.this.get(), now)])
            .collect();
        let mut times: Vec<Instant> = answers.values().copied().collect();
        times.sort_unstable();
        let suffices = |since: &Instant| {
            tally
                .only(|member| answers.get(&member.node).is_some_and(|at| at >= since))
                .is_decisive()
        };
        times[..times.partition_point(suffices)].last().copied()
    }

    /// How long the ring that starts waits for its token: in all, and after a visit.
    pub(crate) fn set_patience(&mut self, patience: (Duration, Duration)) {
        self.patience = patience;
        self.lease
            .set_length(lease::length_for(patience.1, self.node.settings()));
    }

    /// The number of the latest voter set that this node knows.
    pub(crate) fn generation(&self) -> u64 {
        let known = &self.node.own().known;
        known
            .pending
            .last()
            .or(known.decided.as_ref())
            .map_or(0, |set| set.version.number)
    }

    /// The daemon of this incarnation has ended, and its lease with it.
    pub(crate) fn handle_ended(&mut self, now: Instant, member: Member, out: &mut Outbox) {
        self.holders.end(member);
        self.check_leases(now, out);
    }

    /// Handles a frame of the lease inquiry.
    pub(crate) fn handle_inquiry(
        &mut self,
        now: Instant,
        from: NodeId,
        frame: &[u8],
        out: &mut Outbox,
    ) {
        let Some((question, members)) =
            inquiry::decode(frame).filter(|_| self.configuration.current)
        else {
            return;
        };
        let is_own = self
            .configuration
            .installed
            .is_some_and(|ring| inquiry::question(&ring) == question);
        // A node that is in both rings may have renewed the lease since the answer.
        let is_apart = |state: &VoteState| members.iter().all(|node| state.member(*node).is_none());
        if members.is_empty() && self.quorate == Some(false) {
            let frame = inquiry::answer(question, &self.configuration.members);
            out.push(Action::Send { to: from, frame });
        } else if !members.is_empty() && is_own && self.node.vote_state().is_some_and(is_apart) {
            self.holders.release(|node| node == from);
            if self.holders.expire_at(now).is_none() {
                self.check_leases(now, out);
            }
        }
    }

    /// The configuration is ending.
    pub(crate) fn abort_sync(&mut self, now: Instant) {
        self.lease.interrupt(now);
        self.staged.clear();
        (
            self.configuration.current,
            self.configuration.next,
            self.leases,
        ) = (false, None, LeaseWait::Over);
        self.window = None;
    }

    /// A configuration of these members starts. Returns what this node sends them in the sync.
    pub(crate) fn begin_sync(
        &mut self,
        now: Instant,
        ring: &RingId,
        (members, promised): (&[Member], &BTreeMap<NodeId, Instant>),
        out: &mut Outbox,
    ) -> Bytes {
        if self.configuration.installed.replace(*ring).is_none() {
            let voters = [&self.node.settings().voter_set, self.node.voter_set()]
                .into_iter()
                .flat_map(VoterSet::seats);
            let others = voters
                .map(|voter| voter.node)
                .chain(self.store.nodes())
                .filter(|node| *node != self.this.get());
            // Other nodes may hold leases as long as those of the last incarnation.
            let until = self.started.unwrap_or(now)
                + lease::with_margin(self.store.lease().max(self.lease.length()));
            self.holders.assume(others.filter_map(NodeId::new), until);
        }
        let lease_holders = self
            .holders
            .retire(now, self.this, (&self.lease, promised), members);
        self.lease.begin();
        // Store a longer lease now: no member has quorum before the end of the sync.
        if self.lease.length() > self.store.lease() {
            self.store_votes(out);
        }
        self.device.ask_again();
        let vote_report = VoteReport {
            device: self.device.state(),
            ..self.node.vote_report()
        };
        let device = self.device.name().cloned();
        SyncPart {
            vote_report,
            lease: self.lease.length(),
            lease_holders,
            device,
        }
        .encode()
    }

    /// A member's part of the sync has arrived.
    pub(crate) fn stage(&mut self, now: Instant, sender: NodeId, data: &[u8]) {
        match SyncPart::decode(data) {
            Ok(part) if part.vote_report.node == sender.get() => {
                self.holders.set_length(sender, part.lease);
                self.staged.insert(sender, (part, now));
            }
            Ok(part) => {
                warn!(node = %sender, claimed = part.vote_report.node, "vote report dropped: it names another node");
            }
            Err(error) => warn!(node = %sender, %error, "vote report dropped"),
        }
    }

    /// The sync is complete. [`Self::settle`] follows.
    pub(crate) fn activate(&mut self, now: Instant, completion: &Completion, out: &mut Outbox) {
        let mut staged = std::mem::take(&mut self.staged);
        staged.retain(|node, _| !completion.void.contains(node));
        let members: Arc<[u32]> = completion
            .members
            .iter()
            .map(|member| member.node.get())
            .collect();
        self.leases = LeaseWait::after_sync(&members, staged.values().map(|(part, _)| part));
        self.configuration.has_view = staged.values().any(|(part, _)| part.is_informed());
        self.configuration.next = Some(Arc::clone(&members));
        self.configuration.current = true;
        self.holders.unite(now, &completion.members, &staged);
        // A member of the view that clients still have comes from another configuration with quorum.
        let has_missed_views = staged.iter().any(|(node, (part, _))| {
            part.vote_report.quorate
                && self.configuration.members.contains(&node.get())
                && completion
                    .survivors
                    .iter()
                    .all(|member| member.node != *node)
        });
        let was_cut_off = self.was_cut_off(now, &completion.survivors, has_missed_views);
        let has_stayed = |node: &NodeId| {
            completion
                .survivors
                .iter()
                .any(|member| member.node == *node)
        };
        self.incumbents.retain(has_stayed);
        if was_cut_off || !self.node.own().quorate {
            let quorate = staged
                .iter()
                .filter(|(_, (part, _))| part.vote_report.quorate);
            self.incumbents.extend(
                quorate
                    .map(|(node, _)| *node)
                    .filter(|node| !has_stayed(node)),
            );
        }
        self.roster.set_devices(
            staged
                .iter()
                .filter_map(|(node, (part, _))| Some((*node, part.device.clone()?))),
        );
        let before = self.node.own().known.decided.clone();
        self.node.assemble(
            staged
                .into_values()
                .map(|(part, _)| part.vote_report)
                .collect(),
        );
        self.log_decision(before.as_deref());
        self.quorate = None;
        self.store.begin(self.holders.longest(now));
        self.store_votes(out);
        self.roster.record_members(&self.node);

        if was_cut_off
            && self
                .verdict()
                .is_some_and(|verdict| verdict.is_quorate() || verdict.device_decides)
        {
            let notification = self.lease.revoke();
            self.notify(notification, out);
        }
        // corosync-qdevice needs the members before it votes.
        self.configuration.is_named_early = self
            .node
            .settings()
            .device
            .is_some_and(|device| device.arbiters == 0);
        if self.configuration.is_named_early {
            self.announce_members(&completion.ring, &members, out);
        }
        self.device.await_poll(now + self.sync_timeout());
        if let Some(name) = self.device.registering().cloned() {
            self.multicast(&VoteMessage::Register(name), out);
        }
        if self.node.own().device != self.device.state() {
            self.announce_device(out);
        }
        let addresses = self.store.addresses_for_members(&self.node);
        if !addresses.is_empty() {
            self.multicast(&VoteMessage::Addresses(addresses), out);
        }
        self.window = None;
    }

    /// Whether the members that have stayed together had no quorum by themselves. Then others may have continued without them,
    /// even if the lease seems valid: a machine's clock may not count a pause. dlm_controld kills the other side of a merge
    /// unless it hears of that. `has_rival`: other members of the old view had quorum until now.
    fn was_cut_off(&self, now: Instant, survivors: &[Member], has_rival: bool) -> bool {
        let has_stayed = |member: &VoteReport| {
            survivors
                .iter()
                .any(|survivor| survivor.node.get() == member.node)
        };
        let tally = self
            .node
            .vote_state()
            .map(|state| state.tally().only(has_stayed));
        let stays = |node: NodeId| survivors.iter().any(|survivor| survivor.node == node);
        let has_lost = has_rival
            && self.arbitration.arbiters().is_some()
            && self.arbitration.vote_until(now, stays) <= now;
        let needs_arbiters = tally.as_ref().is_some_and(votes::Tally::needs_arbiters);
        has_lost && needs_arbiters
            || tally
                .map(|tally| tally.verdict())
                .is_some_and(|verdict| !verdict.is_quorate() && !verdict.device_decides)
    }

    /// Handles a message at its position in the total order. `false`: it is malformed.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        sender: NodeId,
        message: &[u8],
        effectiveness: Effectiveness,
        out: &mut Outbox,
    ) -> bool {
        let (ring, ordered) = match VoteMessage::decode(message) {
            Ok(decoded) => decoded,
            Err(error) => {
                warn!(node = %sender, %error, "vote change dropped");
                return false;
            }
        };
        if self.configuration.installed != Some(ring) {
            debug!(node = %sender, "vote change for another configuration dropped");
            return true;
        }
        match ordered {
            VoteMessage::Register(name) => self.on_register(sender, &name, out),
            VoteMessage::LeasesOver
                if self.leases != LeaseWait::Over && effectiveness == Effectiveness::Certain =>
            {
                self.holders.release(|_| true);
                (self.leases, self.quorate) = (LeaseWait::Over, None);
                self.settle(now, out);
            }
            VoteMessage::LeasesOver => {}
            VoteMessage::LeaseLength(length) => self.holders.set_length(sender, length),
            VoteMessage::Addresses(addresses) => {
                self.store.learn_addresses(&self.node, addresses);
                self.store_votes(out);
            }
            VoteMessage::Change(change) => {
                let own = sender == self.this && matches!(change, Change::Device(_));
                if own && self.device.announced() {
                    self.announce_device(out);
                }
                self.on_change(now, sender, &change, effectiveness, out);
            }
        }
        true
    }

    fn on_register(&mut self, sender: NodeId, name: &DeviceName, out: &mut Outbox) {
        let taken = !self.roster.register_device(sender, name);
        if sender == self.this {
            if let Some(client) = self.device.registered(name, taken) {
                status(
                    client,
                    if taken { CsError::Exist } else { CsError::Ok },
                    out,
                );
            }
            self.announce_device(out);
        }
        if !taken {
            info!(node = %sender, device = %name, "quorum device registered");
        }
    }

    fn on_change(
        &mut self,
        now: Instant,
        sender: NodeId,
        change: &Change,
        effectiveness: Effectiveness,
        out: &mut Outbox,
    ) {
        let (before, was_waiting) = (self.node.voter_set().clone(), self.node.own().is_waiting);
        if let Err(refusal) = self.node.apply(sender.get(), change) {
            info!(node = %sender, %refusal, "change of votes refused");
            return;
        }
        self.log_decision(Some(&before));
        if self.node.voter_set().version.forced > before.version.forced
            || was_waiting && *change == Change::CancelWaitForAll
        {
            let absent = before.seats().iter().filter(|seat| {
                self.node
                    .vote_state()
                    .is_some_and(|state| state.member(seat.node).is_none())
            });
            let absent = absent.filter_map(|seat| NodeId::new(seat.node)).collect();
            out.event(NodeEvent::QuorumForced { by: sender, absent });
        }
        if *change == Change::Leaving {
            self.holders.depart(sender);
        }
        self.store_votes(out);
        self.roster.record_members(&self.node);
        if effectiveness == Effectiveness::Certain {
            self.settle(now, out);
        }
    }

    /// The members may soon wait this long after a visit of the token, so their leases may become longer. A node calls this before it
    /// agrees to a reload, and no node applies the reload before all have agreed. So no lease is ever longer than the
    /// others assume.
    pub(crate) fn expect(&mut self, absence_max: Duration, settings: &Settings) {
        self.holders
            .expect_length(lease::length_for(absence_max, settings));
    }

    fn log_decision(&self, before: Option<&VoterSet>) {
        let after = self.node.voter_set();
        if after.version != before.map(|before| before.version).unwrap_or_default() {
            info!("the voter set is now {after}");
        }
    }

    /// The configuration file on this node has these votes now, although the rest of it applies later.
    pub(crate) fn wish(&mut self, now: Instant, settings: &Settings, out: &mut Outbox) {
        let change = self.node.wish(settings);
        self.multicast(&VoteMessage::Change(change), out);
        out.events(self.wait.update(now, self.node.waiting()));
    }

    /// The configuration file has changed on this node.
    pub(crate) fn reconfigure(
        &mut self,
        now: Instant,
        (settings, cluster): (Settings, ClusterId),
        patience: (Duration, Duration),
        out: &mut Outbox,
    ) {
        self.store.set_cluster(cluster);
        self.wish(now, &settings, out);
        if self.device.configure(settings.device.as_ref()) {
            self.announce_device(out);
        }
        self.node.reconfigure(settings);
        let before = self.lease.length();
        self.set_patience(patience);
        self.holders.end_expectation();
        // The others assume the longer lease until they know that this node has applied the reload.
        if self.lease.length() < before && self.configuration.current {
            self.multicast(&VoteMessage::LeaseLength(self.lease.length()), out);
        }
        self.store_votes(out);
    }

    /// Why the votes of a file with these settings could not take effect in this ring now. `None` also if the present file has
    /// the same votes.
    pub(crate) fn obstacle(&self, settings: &Settings) -> Option<Obstacle> {
        let is_new = settings.voter_set != self.node.settings().voter_set;
        self.node
            .vote_state()
            .filter(|_| is_new)?
            .obstacle(&settings.voter_set)
    }

    /// Whether only force gives the members quorum, or lets the votes of this node's file take effect.
    pub(crate) fn needs_force(&self) -> bool {
        !self.is_quorate()
            || matches!(
                self.node.waiting(),
                Some(
                    Obstacle::OthersCouldWin(_)
                        | Obstacle::LosesQuorum { .. }
                        | Obstacle::TooFewStay
                )
            )
    }

    /// The numbers of the decided voter set, and of the one on this node's disk. 0 if there is none.
    pub(crate) fn decisions(&self) -> (u64, u64) {
        (
            self.node.own().known.decided_number(),
            self.store.decided_number(),
        )
    }

    /// Whether the arbiters report that another partition has their vote.
    pub(crate) fn has_rival(&self, now: Instant) -> bool {
        self.arbitration
            .arbiters()
            .is_some_and(|arbiters| arbiters.have_rival(now))
    }

    /// Whether this member had quorum, and this node had none, when the two last came together.
    pub(crate) fn is_incumbent(&self, node: u32) -> bool {
        NodeId::new(node).is_some_and(|node| self.incumbents.contains(&node))
    }

    /// How often quorum has been forced.
    pub(crate) fn forced(&self) -> u32 {
        self.node.voter_set().version.forced
    }

    /// The nodes that have a seat in a voter set in force.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        let Some(tally) = self.node.vote_state().map(VoteState::tally) else {
            return BTreeSet::new();
        };
        tally
            .sets()
            .iter()
            .flat_map(|set| set.seats())
            .filter_map(|seat| NodeId::new(seat.node))
            .collect()
    }

    /// This node's id, and the members with their votes.
    pub(crate) fn tally(&self) -> Option<(u32, votes::Tally<'_>)> {
        Some((self.this.get(), self.node.vote_state()?.tally()))
    }

    /// Whether the other members have quorum without this one, by their own vote reports.
    pub(crate) fn keeps_quorum_without(&self, node: NodeId) -> bool {
        let others = |state: &VoteState| {
            state
                .tally()
                .only(|member| member.node != node.get())
                .verdict()
        };
        self.node
            .vote_state()
            .is_some_and(|state| others(state).is_quorate())
    }

    /// An administrator states that the absent nodes are off.
    pub(crate) fn force(&mut self, out: &mut Outbox) {
        self.multicast(&VoteMessage::Change(Change::Force), out);
    }

    /// An administrator has cancelled `wait_for_all`.
    pub(crate) fn cancel_wait_for_all(&mut self, out: &mut Outbox) {
        self.multicast(&VoteMessage::Change(Change::CancelWaitForAll), out);
    }

    /// A client has written the number of expected votes to cmap.
    pub(crate) fn set_expected(&mut self, expected_votes: u32, out: &mut Outbox) {
        self.change(Change::Expected(expected_votes), out);
    }

    /// The node is about to leave.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        self.clients.shut_down(out);
        self.multicast(&VoteMessage::Change(Change::Leaving), out);
    }

    /// Handles the timers that have expired. Returns whether the keys in cmap are out of date.
    pub(crate) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) -> bool {
        let notification = self.lease.handle_timeout(now);
        self.notify(notification, out);
        if self.leases.poll_timeout().is_some_and(|at| at <= now) {
            self.check_leases(now, out);
        }
        // Each member has a window, but one message is enough.
        if self.window.take_if(|at| *at <= now).is_some()
            && self
                .node
                .vote_state()
                .and_then(|state| state.members().first())
                .is_some_and(|first| first.node == self.this.get())
        {
            self.multicast(&VoteMessage::Change(Change::Shrink), out);
        }
        if self.device.handle_timeout(now) {
            self.announce_device(out);
        }
        self.wait
            .handle_timeout(now)
            .map(|event| out.event(event))
            .is_some()
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let inquiry = self.leases.poll_timeout();
        let claim = self.arbitration.arbiters().map(Arbiters::poll_timeout);
        [
            self.lease.poll_timeout(),
            inquiry,
            claim,
            self.window,
            self.device.deadline(),
            self.wait.poll_timeout(),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}

/// What follows from a change of votes.
impl Votequorum {
    /// The votes may have changed: notifies clients and administrators.
    pub(crate) fn settle(&mut self, now: Instant, out: &mut Outbox) {
        let Some(vote_state) = self.node.vote_state() else {
            return;
        };
        let (verdict, pending) = (vote_state.verdict(), vote_state.is_pending());
        let quorate = verdict.is_quorate();
        self.lease
            .set_needs_arbiters(vote_state.tally().needs_arbiters());
        if verdict.expected != std::mem::replace(&mut self.expected, verdict.expected) {
            self.clients.notify(out, |context| Event::ExpectedVotes {
                context,
                expected_votes: verdict.expected,
            });
        }
        // Clients that have quorum keep their view, in all services, until the next one can have quorum, too. All members must
        // agree on that, so their own clocks do not count then.
        let has_view = self.holds_view() && self.configuration.has_view;
        let may_wait =
            self.leases != LeaseWait::Over && (has_view || self.holders.expire_at(now).is_some());
        // With `two_node`, both nodes have quorum without the other one anyway.
        let is_delayed =
            quorate && may_wait && verdict.reason != Reason::TwoNode && !mutant!(AnnouncedAtOnce);
        let is_held = pending || is_delayed && has_view;
        let view = self
            .configuration
            .next
            .take_if(|_| !is_held)
            .zip(self.configuration.installed);
        if let Some((members, ring)) = &view {
            (
                self.configuration.ring,
                self.configuration.members,
                self.quorate,
            ) = (Some(*ring), Arc::clone(members), None);
            if !self.configuration.is_named_early {
                self.announce_members(ring, members, out);
            }
        }
        if pending {
            self.quorate = None;
            let notification = self.lease.leave_open(now);
            self.notify(notification, out);
        } else if self.quorate != Some(quorate) {
            self.quorate = Some(quorate);
            let (total, quorum, expected) = (verdict.total, verdict.quorum, verdict.expected);
            info!(quorate, reason = %verdict.reason, total, quorum, expected, "quorum");
            if quorate && !is_delayed {
                self.holders.begin_view();
                self.arbitration
                    .begin_view(now, vote_state, &mut self.lease);
            }
            let notification = self.lease.decide(now, quorate, is_delayed);
            if notification.is_none() && view.is_some() {
                // The lease was for the view that clients have just left.
                self.lease.revoke();
            }
            self.notify(
                notification.or(view.map(|_| Notification { quorate: false })),
                out,
            );
            if let Some(until) = self.holders.expire_at(now).filter(|_| is_delayed) {
                let wait_ms = until.since(now).as_millis();
                info!(
                    wait_ms,
                    nodes = ?self.holders.nodes().map(NodeId::get).collect::<Vec<_>>(),
                    "quorum in the new membership will be announced when the leases of lost nodes have expired"
                );
            }
            self.check_leases(now, out);
        }
        if !pending {
            out.events(self.wait.update(now, self.node.waiting()));
        }
        match self.node.settings().last_man_standing {
            Some(window) if self.node.vote_state().is_some_and(VoteState::can_shrink) => {
                self.window.get_or_insert(now + window);
            }
            _ => self.window = None,
        }
    }

    /// If quorum waits for the leases of lost nodes: tells the members when they are over, and asks those nodes until then.
    fn check_leases(&mut self, now: Instant, out: &mut Outbox) {
        let Some(ring) = self.configuration.installed else {
            return;
        };
        let holders = self.node.settings().lease.then_some(&self.holders);
        if self
            .leases
            .check(now, &ring, self.lease.is_delayed(), holders, out)
        {
            self.multicast(&VoteMessage::LeasesOver, out);
        }
    }

    fn notify(&mut self, notification: Option<Notification>, out: &mut Outbox) {
        let Some(Notification { quorate }) = notification else {
            return;
        };
        let nodes = self.roster.entries(&self.device);
        self.clients.notify(out, |context| Event::Quorum {
            quorate,
            context,
            nodes: Arc::clone(&nodes),
        });
        let members = Arc::clone(&self.configuration.members);
        self.view = self
            .configuration
            .ring
            .filter(|_| quorate)
            .map(|ring| View { ring, members });
        self.announcement = Some(self.latest(quorate));
        self.report(quorate, out);
    }

    /// Reports that clients were told something new about quorum. A lease can expire before there is a verdict on the next
    /// ring. The reason follows with the verdict then.
    fn report(&mut self, quorate: bool, out: &mut Outbox) {
        let reason = self
            .verdict()
            .map(|verdict| verdict.reason)
            .filter(|reason| reason.is_quorate() == quorate);
        let before = self.reported.replace((quorate, reason));
        let was_quorate = before.is_some_and(|(quorate, _)| quorate);
        out.events(match (was_quorate, quorate, reason) {
            (true, false, reason) => Some(NodeEvent::QuorumLost { reason }),
            (false, true, Some(reason)) => Some(NodeEvent::QuorumGained(reason)),
            (false, false, Some(reason)) if before != Some((false, Some(reason))) => {
                Some(NodeEvent::QuorumMissing(reason))
            }
            _ => None,
        });
    }

    /// The verdict on the votes of the current members; `None` before the first ring.
    pub(crate) fn verdict(&self) -> Option<votes::Verdict> {
        self.node.vote_state().map(VoteState::verdict)
    }

    /// Whether clients must not be told of the installed ring yet: the quorum device has to vote, or leases have to expire.
    pub(crate) fn holds_view(&self) -> bool {
        self.configuration.next.is_some()
    }

    /// How long a quorum device may take to vote for a new configuration.
    pub(crate) fn sync_timeout(&self) -> Duration {
        self.node
            .settings()
            .device
            .map_or(DeviceSettings::SYNC_TIMEOUT, |settings| {
                settings.sync_timeout
            })
    }

    /// The members that have reported neither the vote of their quorum device nor its timeout, if that decides.
    pub(crate) fn awaited_devices(&self) -> Vec<NodeId> {
        let members = self
            .node
            .vote_state()
            .filter(|state| state.is_pending())
            .map_or(&[][..], VoteState::members);
        let awaited = members
            .iter()
            .filter(|member| member.device.alive && !member.device.polled);
        awaited
            .filter_map(|member| NodeId::new(member.node))
            .collect()
    }

    /// Does for the awaited members what they should have done after [`Self::sync_timeout`]: reports their devices as dead.
    /// All members call this at the same position in the total order.
    pub(crate) fn give_up_devices(&mut self, now: Instant, out: &mut Outbox) {
        for node in self.awaited_devices() {
            let Some(member) = self
                .node
                .vote_state()
                .and_then(|state| state.member(node.get()))
            else {
                continue;
            };
            let dead = Change::Device(votes::Device {
                alive: false,
                casts: false,
                ..member.device
            });
            warn!(
                %node,
                service = "votequorum",
                "the node did not report the vote of its quorum device: continuing without that vote; restart corosync there"
            );
            self.on_change(now, node, &dead, Effectiveness::Certain, out);
        }
    }

    /// Whether the current members are known to have quorum. The vote of a quorum device may still be missing.
    pub(crate) fn is_quorate(&self) -> bool {
        self.quorate == Some(true)
    }

    /// Whether the other members can wait for this one: they have quorum without it, and nobody else can have it then.
    pub(crate) fn stands_without(&self, node: NodeId) -> bool {
        let vote_state = self.node.vote_state();
        vote_state.is_some_and(|vote_state| vote_state.stands_without(node.get()))
            || mutant!(NeededMemberAwaited)
    }

    fn announce_members(&self, ring: &RingId, members: &Arc<[u32]>, out: &mut Outbox) {
        let ring = client_ring(ring);
        self.clients.notify(out, |context| Event::NodeList {
            context,
            ring,
            members: Arc::clone(members),
        });
    }

    /// The votes that this node contributes to a ring.
    pub(crate) fn stake(&self) -> Stake {
        stake::of(&self.node)
    }

    /// Updates the service's keys in cmap.
    pub(crate) fn write_keys(&self, map: &mut Map) {
        self.published().write(map);
    }

    /// Adds the votes to the state of this node.
    pub(crate) fn describe(&self, now: Instant, state: &mut api::NodeState) {
        self.published().describe(now, state);
    }

    fn published(&self) -> QuorumKeys<'_> {
        QuorumKeys {
            this: self.this,
            node: &self.node,
            device: &self.device,
            arbiters: self.arbitration.arbiters(),
            members: &self.configuration.members,
            is_quorate: self.view.is_some(),
            is_decided: self.quorate.is_some(),
            wait: &self.wait,
            delayed_by: self.lease.is_delayed().then_some(&self.holders),
        }
    }

    /// Stores the votes if they or the leases have changed.
    fn store_votes(&mut self, out: &mut Outbox) {
        let holds = |node| {
            self.configuration.members.contains(&node)
                || self.holders.nodes().any(|holder| holder.get() == node)
        };
        self.store
            .write(&self.node, self.lease.length(), holds, out);
        self.select_arbiters(out);
        self.announce_stored(out);
    }

    fn announce_stored(&mut self, out: &mut Outbox) {
        let Some(proposal) = self.node.vote_state().and_then(VoteState::proposal) else {
            return;
        };
        if self.configuration.current && self.store.take_announcement(proposal.version) {
            self.multicast(
                &VoteMessage::Change(Change::Stored(Arc::clone(proposal))),
                out,
            );
        }
    }

    /// The announcement that the quorum service has to send, once.
    pub(crate) fn take_announcement(&mut self) -> Option<Announcement> {
        self.announcement.take()
    }

    /// The last synchronised configuration.
    fn latest(&self, quorate: bool) -> Announcement {
        let Configuration { ring, members, .. } = &self.configuration;
        let ring = ring.as_ref().map_or(ClientRingId::default(), client_ring);
        Announcement {
            quorate,
            ring,
            members: Arc::clone(members),
        }
    }

    /// The answer for a client that asks or starts to track: the same view that was announced to the others.
    pub(crate) fn current(&self, now: Instant) -> Announcement {
        match self.view.as_ref().filter(|_| self.lease.is_valid(now)) {
            Some(View { ring, members }) => Announcement {
                quorate: true,
                ring: client_ring(ring),
                members: Arc::clone(members),
            },
            None => self.latest(false),
        }
    }

    /// The configuration that was announced as quorate, while its lease is valid.
    pub(crate) fn quorate_in(&self, now: Instant) -> Option<RingId> {
        self.view
            .as_ref()
            .filter(|_| self.lease.is_valid(now))
            .map(|view| view.ring)
    }

    /// Sends a change of votes in the total order. Where no member may apply it before all have it, it is a safe
    /// message.
    fn multicast(&self, ordered: &VoteMessage, out: &mut Outbox) {
        let Some(ring) = self.configuration.installed else {
            return;
        };
        let guarantee = match ordered {
            VoteMessage::Register(_)
            | VoteMessage::LeasesOver
            | VoteMessage::LeaseLength(_)
            | VoteMessage::Addresses(_)
            | VoteMessage::Change(Change::Device(_) | Change::Leaving | Change::Stored(_)) => {
                Guarantee::Agreed
            }
            VoteMessage::Change(_) => Guarantee::Safe,
        };
        // While the end of the sync waits, the changes of administrators are held back.
        let is_awaited = self.holds_view() && guarantee == Guarantee::Agreed;
        out.send(OrderedMessage {
            class: if is_awaited {
                Class::Sync
            } else {
                Class::Control
            },
            guarantee,
            origin: None,
            process: None,
            head: ordered.encode(&ring),
            body: Bytes::new(),
        });
    }

    /// Sends the device's state to the others. If an earlier state is still in transit, this one follows it. During a
    /// sync, the others would drop it: then it follows the sync.
    fn announce_device(&mut self, out: &mut Outbox) {
        if !self.configuration.current {
            return;
        }
        if let Some(state) = self.device.announce() {
            self.multicast(&VoteMessage::Change(Change::Device(state)), out);
        }
    }
}

/// Requests of clients.
impl Votequorum {
    /// A client has connected.
    pub(crate) fn connect(&mut self, client: ClientId) {
        self.clients.connect(client);
    }

    /// A client has disconnected. A device that it has registered stays until it misses a poll.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.clients.disconnect(client);
        self.device.forget(client);
    }

    /// Handles a client's request. A client that is not connected gets no reply.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        client: ClientId,
        request: Request,
        out: &mut Outbox,
    ) {
        if !self.clients.contains(client) {
            debug!(
                client = client.0,
                "request dropped: the client is not connected to votequorum"
            );
            return;
        }
        let answer = match request {
            Request::GetInfo { nodeid } => {
                let is_quorate = self.lease.is_valid(now);
                let info = self
                    .roster
                    .info(nodeid, &self.node, &self.device, is_quorate)
                    .ok_or(CsError::NotExist);
                return out.reply(client, AnyReply::Votequorum(Reply::GetInfo(info)));
            }
            Request::SetExpected { expected_votes } => {
                self.change(Change::Expected(expected_votes), out)
            }
            Request::SetVotes { nodeid, votes } => {
                let node = if nodeid == 0 { self.this.get() } else { nodeid };
                self.change(Change::Votes { node, votes }, out)
            }
            Request::TrackStart { context, flags } => {
                if flags.wants_current() {
                    self.tell_current(now, client, context, out);
                }
                self.clients
                    .track(client, flags.wants_changes().then_some(context))
            }
            Request::TrackStop => self.clients.untrack(client),
            Request::QdeviceRegister { name } => match self.register(client, name, out) {
                Ok(()) => return,
                Err(answer) => answer,
            },
            request => self
                .on_device_request(now, &request, out)
                .err()
                .unwrap_or(CsError::Ok),
        };
        status(client, answer, out);
    }

    /// Sends a client the current state. The members are those of the last synchronised configuration, which tracking
    /// clients have received, too.
    fn tell_current(&self, now: Instant, client: ClientId, context: u64, out: &mut Outbox) {
        let quorate = self.lease.is_valid(now);
        let Announcement {
            mut ring,
            mut members,
            ..
        } = self.latest(quorate);
        // A quorum device that starts meanwhile has to vote for the installed ring.
        if let (Some(next), Some(installed), true) = (
            &self.configuration.next,
            &self.configuration.installed,
            self.configuration.is_named_early,
        ) {
            (ring, members) = (client_ring(installed), Arc::clone(next));
        }
        out.notify(
            client,
            Event::NodeList {
                context,
                ring,
                members,
            },
        );
        out.notify(
            client,
            Event::Quorum {
                quorate,
                context,
                nodes: self.roster.entries(&self.device),
            },
        );
    }

    /// Sends a change of votes that an administrator has requested. It is checked here, and again by all members when
    /// it is delivered.
    fn change(&mut self, change: Change, out: &mut Outbox) -> CsError {
        match self.check(&change) {
            Ok(()) => {
                self.multicast(&VoteMessage::Change(change), out);
                CsError::Ok
            }
            Err(error) => error,
        }
    }

    /// Checks a change of votes on this node.
    pub(crate) fn check(&self, change: &Change) -> Result<(), CsError> {
        if !self.configuration.current {
            return Err(CsError::TryAgain);
        }
        self.node.check(change).map_err(|refusal| {
            warn!(%refusal, "change of votes refused");
            if matches!(refusal, Refusal::UnknownNode(_)) {
                CsError::NameNotFound
            } else {
                CsError::InvalidParam
            }
        })
    }

    /// Registers a quorum device. `Ok`: the reply follows when the registration is delivered.
    fn register(
        &mut self,
        client: ClientId,
        name: Option<DeviceName>,
        out: &mut Outbox,
    ) -> Result<(), CsError> {
        self.device_allowed()?;
        let name = self
            .device
            .register(name.ok_or(CsError::InvalidParam)?, client)?;
        // During a sync the registration is held back; `activate` sends it.
        if self.configuration.current {
            self.multicast(&VoteMessage::Register(name), out);
        }
        Ok(())
    }

    fn on_device_request(
        &mut self,
        now: Instant,
        request: &Request,
        out: &mut Outbox,
    ) -> Result<(), CsError> {
        self.device_allowed()?;
        match request {
            Request::QdeviceUnregister { name } => {
                self.device.check(name.as_ref())?;
                self.device.unregister();
                self.roster.unregister_own_device();
                self.announce_device(out);
            }
            Request::QdeviceUpdate { old, new } => {
                self.device.check(old.as_ref())?;
                let new = new.clone().ok_or(CsError::InvalidParam)?;
                self.device.rename(new.clone());
                self.multicast(&VoteMessage::Register(new), out);
            }
            Request::QdevicePoll {
                name,
                cast_vote,
                ring,
            } => {
                if self.device.name().is_none() {
                    return Err(CsError::NotExist);
                }
                let installed = self.configuration.installed.as_ref().map(client_ring);
                if installed != Some(*ring) {
                    return Err(CsError::MessageError);
                }
                self.device.check(name.as_ref())?;
                let settings = self.node.settings().device;
                let timeout = settings.map_or(DeviceSettings::TIMEOUT, |settings| settings.timeout);
                if self.device.poll(now, *cast_vote, timeout) {
                    self.announce_device(out);
                }
            }
            Request::QdeviceMasterWins { name, allow } => {
                self.device.check(name.as_ref())?;
                if self.device.set_master_wins(*allow) {
                    self.announce_device(out);
                }
            }
            _ => return Err(CsError::InvalidParam),
        }
        Ok(())
    }

    /// Refuses a quorum device if `two_node`, `auto_tie_breaker`, `last_man_standing` or `allow_downscale` is set: they
    /// cannot be combined with a device. Neither can arbiters.
    fn device_allowed(&self) -> Result<(), CsError> {
        let settings = self.node.settings();
        let excluded = settings.voter_set.rules().two_node
            || settings.voter_set.rules().tie_breaker.is_some()
            || settings.last_man_standing.is_some()
            || settings.downscale_floor.is_some()
            || self.arbitration.arbiters().is_some();
        if excluded {
            Err(CsError::Access)
        } else {
            Ok(())
        }
    }
}

/// What a request needs of the ring. Registrations and device states need no limit: only one message of each is in
/// transit at a time.
pub(crate) fn ring_need(request: &Request) -> RingNeed {
    match request {
        Request::SetExpected { .. } | Request::SetVotes { .. } => RingNeed::Configuration,
        Request::QdeviceUpdate { .. } => RingNeed::Control,
        Request::GetInfo { .. }
        | Request::TrackStart { .. }
        | Request::TrackStop
        | Request::QdeviceRegister { .. }
        | Request::QdeviceUnregister { .. }
        | Request::QdevicePoll { .. }
        | Request::QdeviceMasterWins { .. } => RingNeed::Nothing,
    }
}

fn status(client: ClientId, error: CsError, out: &mut Outbox) {
    out.reply(client, AnyReply::Votequorum(Reply::Status(error)));
}
