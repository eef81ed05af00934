//! What the daemon does for pmxcfs, the cluster file system of Proxmox VE. Nothing else in the
//! daemon knows that program. Decision 0028 has the reasons and the worst cases.
//!
//! pmxcfs multicasts each write to its process group. It stores a write that is delivered, and
//! acknowledges its own, if the last quorum event that it has read says "quorate".
//!
//! | rule | without it |
//! |---|---|
//! | It has quorum only while the nodes in its group have. | An outdated pmxcfs writes alone, on the vote of a daemon whose pmxcfs is away. |
//! | A group that is one of two halves needs a [current](crate::current) node. | The halves write in turn, and only the writes of one survive. |
//! | Nodes that join the ring do not take that quorum away. | When their return ends a force, the only pmxcfs with the latest writes leaves, and they go on without it. |
//! | A group that has lost quorum waits for its [`leavers`]. | After a restart, the first to return go on without the last write of the others. |
//! | It reads each write with the quorum that the write had: see [`feed`]. | One member acknowledges a write that the others discard. |
//! | It gets its own write back only when all others have delivered it. | The write waits at another member behind one of that member's own, and is discarded there if quorum ends. |
//! | It gets no write that only a minority has. | The database with the most writes wins a merge, so that minority undoes the first writes of the majority. |
//! | It is disconnected if it hangs or is far behind, and the others have quorum without it. | All nodes wait for it, until their watchdogs reset them. |
//!
//! Invariant: any two groups that can write have a member in common, as far as any two partitions
//! with quorum have a Proxmox host in common.

mod feed;
mod leavers;
mod report;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use ipc::message::{ClientId, cpg::Request};
use protocol::{
    Instant, NodeId,
    arbiter::{Permission, Side},
    mutant,
    ring::{Assurance, Class, Guarantee},
};
use tracing::info;
use votes::{Tally, VoteState, lease::QuorumLease};

use self::{
    feed::Feed,
    leavers::Leavers,
    report::{HostReport, HostUpdate},
};
use super::{HostFact, NodeFacts, Step};
use crate::{
    cpg::Cpg,
    current::{Current, Keeper, QuorumSupport},
    node::{
        codec,
        effect::DisconnectCause,
        outbox::{Action, OrderedMessage, Outbox, Topic},
        outlet::Release,
        sync::Completion,
    },
    votequorum::{VoteExchange, VoteOutcome, Votequorum},
};

/// The process group in which the files are replicated. The name includes its terminating zero.
const GROUP: &[u8] = b"pve_dcdb_v1\0";

/// One node's part in these rules.
#[derive(Debug)]
pub(super) struct Pmxcfs {
    node: NodeId,
    /// The members that have Proxmox installed, or have had a process in the group.
    hosts: BTreeSet<u32>,
    /// The members whose pmxcfs hangs, by their reports.
    hung: BTreeSet<u32>,
    /// The nodes in the group at the last count.
    group: Vec<u32>,
    /// The nodes of a group that had quorum until the ring grew. Empty once one of them has left the
    /// group, or the group has enough votes again.
    prior_writers: BTreeSet<u32>,
    /// Whether the group had enough votes at the last count.
    outcome: VoteOutcome,
    leavers: Leavers,
    /// The group may have quorum only with the vote of the quorum device.
    needs_device: bool,
    /// Events wait because of [`Self::lacks_own_vote`].
    is_in_doubt: bool,
    /// Whether the local pmxcfs has the database of its group, and that group has quorum.
    is_caught_up: bool,
    /// Whether this node and another one of the group could be cut off together as a minority.
    has_weak_partner: bool,
    /// The events that cpg gives pmxcfs up to the new view have no quorum.
    denies_last_writes: bool,
    /// Whether this node has quorum: see [`Self::follow_lease`].
    has_lease: bool,
    /// See [`Self::awaited`].
    awaited: Vec<u32>,
    /// The local processes that have joined the group, by process id. Usually that is one.
    feeds: BTreeMap<u32, Feed>,
}

/// The quorum of the group.
impl Pmxcfs {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            hosts: BTreeSet::new(),
            hung: BTreeSet::new(),
            group: Vec::new(),
            prior_writers: BTreeSet::new(),
            outcome: VoteOutcome::TooFew,
            leavers: Leavers::default(),
            needs_device: false,
            is_in_doubt: false,
            is_caught_up: false,
            has_weak_partner: false,
            denies_last_writes: false,
            has_lease: false,
            awaited: Vec::new(),
            feeds: BTreeMap::new(),
        }
    }

    pub(super) fn follow(&mut self, step: Step<'_>, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        match step {
            // This node's vote now counts only while its pmxcfs is in the group. That may have left
            // with the last incarnation.
            Step::Host(HostFact::ProxmoxInstalled) => {
                self.hosts.insert(self.node.get());
                self.leavers.add_writer(self.node.get());
            }
            Step::Connection => self.follow_connections(node, out),
            Step::Join(client) => self.on_join(client, node, out),
            Step::Delivery => {
                self.observe(node, out);
                if !self.feeds.is_empty() {
                    self.advance(node, out);
                }
            }
            Step::Message(sender, message) => {
                self.handle_message(sender, message, node.current);
                self.follow(Step::Votes, node, out);
            }
            Step::Votes => {
                self.observe(node, out);
                self.count(node);
                self.advance(node, out);
            }
            Step::Probe => self.on_probe(node, out),
            Step::Watch(_) => self.advance(node, out),
            _ => {}
        }
    }

    /// The members whose pmxcfs is not in the group, if only that keeps it from having quorum.
    pub(super) fn awaited(&self) -> &[u32] {
        &self.awaited
    }

    /// Whether the local database has all writes so far, if there is one.
    pub(super) fn is_caught_up(&self) -> bool {
        !self.is_host() || self.is_caught_up && !self.feeds.is_empty()
    }

    fn is_host(&self) -> bool {
        self.hosts.contains(&self.node.get())
    }

    /// Starts a sync. Returns this node's report, if it is a Proxmox host. `is_intact`: all members
    /// of the last view have stayed together.
    pub(super) fn begin_sync(
        &mut self,
        is_intact: bool,
        current: &mut Current,
        support: QuorumSupport<'_>,
    ) -> Option<Bytes> {
        let this = self.node.get();
        // The other members report again in this sync.
        self.hosts.retain(|node| *node == this);
        self.hung.retain(|node| *node == this);
        self.prior_writers.clear();
        let had_votes = self.outcome != VoteOutcome::TooFew;
        let leavers = self.leavers.begin_sync(this, &self.group, had_votes);
        let is_waiting = self.is_in_doubt || current.halves.is_waiting();
        let is_prior_writer = is_intact && self.has_lease && self.may_have_votes() && !is_waiting;
        if !is_prior_writer {
            current.halves.end_group();
        }
        self.is_caught_up = false;
        let report = HostReport {
            hangs: self.hung.contains(&this),
            is_prior_writer,
            leavers,
            group: current.report(support),
        };
        let encode = || {
            postcard::to_stdvec(&report)
                .expect("its lengths are known")
                .into()
        };
        self.is_host().then(encode)
    }

    /// Takes a member's part of the sync. Even a malformed one shows that it has Proxmox.
    pub(super) fn stage(&mut self, sender: NodeId, data: &[u8], current: &mut Current) {
        let report: HostReport = postcard::from_bytes(data).unwrap_or_default();
        if report.is_prior_writer {
            self.prior_writers.insert(sender.get());
        }
        self.leavers.handle_report(sender.get(), report.leavers);
        self.note_host(sender, report.hangs);
        current.handle_report(sender, report.group);
    }

    /// Takes an ordered message of a member.
    pub(super) fn handle_message(&mut self, sender: NodeId, message: &[u8], current: &mut Current) {
        let Ok(update) = codec::decode::<HostUpdate>(message) else {
            return;
        };
        if update.gives_up {
            self.leavers.handle_given_up(sender.get());
        }
        self.note_host(sender, update.hangs);
        current.handle_report(sender, update.group);
    }

    fn note_host(&mut self, sender: NodeId, hangs: bool) {
        // This node's own report may be outdated when it comes back.
        if sender != self.node {
            self.hosts.insert(sender.get());
            self.set_hung(sender, hangs);
        }
    }

    /// Whether the group has changed since the last [`count`](Self::count).
    fn has_group_changed(&self, cpg: &Cpg) -> bool {
        let nodes = cpg.nodes_in(GROUP).map(NodeId::get);
        !nodes.eq(self.group.iter().copied())
    }

    /// Counts the votes of the group. All members do so at the same position in the total order.
    fn count(&mut self, node: &mut NodeFacts<'_>) {
        node.current.follow_group(node.cpg.nodes_in(GROUP));
        // During a sync, the votes are those of the new ring, and the groups those of the old one.
        if !node.barrier.admits_clients() {
            return;
        }
        let Some(votes) = node.vote_state() else {
            return;
        };
        self.group = node.cpg.nodes_in(GROUP).map(NodeId::get).collect();
        self.hosts.extend(&self.group);
        // No member has Proxmox.
        if self.hosts.is_empty() {
            self.awaited.clear();
            return;
        }
        self.leavers.follow(&self.group);
        let tally = self.tally(votes, |_| true);
        self.needs_device = !tally.is_decisive();
        self.outcome = if self.leavers.are_awaited() {
            VoteOutcome::TooFew
        } else {
            VoteOutcome::of_some(votes, &tally)
        };
        // Hosts that have joined the ring ahead of their pmxcfs do not end the prior writers' quorum.
        if self.outcome == VoteOutcome::TooFew
            && self.has_prior_writers(votes, |node| self.group.contains(&node))
        {
            self.outcome = VoteOutcome::Enough;
        } else {
            self.prior_writers.clear();
        }
        let has_votes = self.outcome != VoteOutcome::TooFew;
        self.leavers.handle_count(&self.group, has_votes);
        if self.may_have_votes() {
            let (workers, is_half) = self.workers(votes, |_| true);
            node.current.halves.follow(workers, is_half);
        } else {
            node.current.halves.end_group();
        }
        let this = self.node.get();
        let pair = |other| {
            votes
                .tally()
                .only(move |it| [this, other].contains(&it.node))
        };
        let mut others = self.group.iter().filter(|node| **node != this);
        self.has_weak_partner = others.any(|other| !pair(*other).is_decisive());

        let mut awaited = Vec::new();
        if self.outcome == VoteOutcome::TooFew && votes.verdict().is_quorate() {
            awaited.extend(self.hosts.iter().filter(|it| !self.group.contains(it)));
        }
        if awaited != self.awaited && !awaited.is_empty() {
            // No warning, because this is usual for some seconds after a start.
            info!(
                "/etc/pve is read-only until pmxcfs has connected on more nodes: it is missing on \
                 {}; if that lasts for over 15 s, see `systemctl status pve-cluster` there, and \
                 `corosyncctl doctor`",
                api::list_ids(&awaited)
            );
        } else if awaited != self.awaited && self.outcome == VoteOutcome::Enough {
            // The list also empties when the ring loses quorum, hence the check for `Enough`.
            info!("pmxcfs is connected on enough nodes to write to /etc/pve");
        }
        self.awaited = awaited;
    }

    /// Whether the prior writers keep their quorum. They had it together, so `is_chosen` must hold for
    /// all of them, and it never outlasts the quorum of the ring.
    fn has_prior_writers(&self, votes: &VoteState, is_chosen: impl Fn(u32) -> bool) -> bool {
        if mutant!(JoinEndsGroupQuorum) {
            return false;
        }
        !self.prior_writers.is_empty()
            && self.prior_writers.iter().copied().all(is_chosen)
            && votes.verdict().is_quorate()
    }

    /// Those of the chosen members that count for pmxcfs: the nodes in its group, and those without
    /// Proxmox, which vote like a quorum device.
    fn tally<'a>(&self, votes: &'a VoteState, is_chosen: impl Fn(u32) -> bool) -> Tally<'a> {
        votes
            .tally()
            .only(|member| self.counts(member.node) && is_chosen(member.node))
    }

    fn counts(&self, node: u32) -> bool {
        if mutant!(AbsentPmxcfsVotes) {
            return true;
        }
        self.group.contains(&node) || !self.hosts.contains(&node)
    }

    /// The nodes of that tally, and whether they are a half of their ring that needs the arbiters.
    fn workers(&self, votes: &VoteState, is_chosen: impl Fn(u32) -> bool) -> (Side, bool) {
        let members = votes.members().iter().map(|member| member.node);
        let chosen = members.filter(|node| self.counts(*node) && is_chosen(*node));
        let workers: Side = chosen.filter_map(NodeId::new).collect();
        if mutant!(GroupNeedsNoRecord) {
            return (workers, false);
        }
        let is_half =
            workers.len() < votes.members().len() && self.tally(votes, is_chosen).needs_arbiters();
        (workers, is_half)
    }

    /// Decides on the writes that were left when the last ring ended, while the group is still the
    /// old one. The decision includes the changes of the group that follow, because a pmxcfs that is
    /// left alone at once stores the writes that it has queued.
    pub(super) fn judge_last_writes(&mut self, completion: &Completion, node: &mut NodeFacts<'_>) {
        let votes = node.votes();
        self.denies_last_writes = !votes.is_some_and(|votes| self.survives(completion, votes));
        let has_kept_quorum = |node| {
            !completion.has_stayed(node) && votes.is_some_and(|it| it.had_quorum_at_merge(node))
        };
        if completion
            .members
            .iter()
            .map(|it| it.node.get())
            .any(has_kept_quorum)
        {
            node.current.yield_to_other_half();
        }
        // If the halves have merged again at once, the group that follows does not show this one.
        if !self.denies_last_writes
            && self.may_have_votes()
            && let Some(votes) = votes.and_then(|it| it.node().vote_state())
            && let (workers, true) = self.workers(votes, |node| completion.has_stayed(node))
        {
            node.current.halves.keep_last_writes(&workers);
        }
    }

    /// Whether the writes that were left when the last ring ended may be stored. Only the members
    /// that have stayed together have them, so these must be the side that goes on.
    fn survives(&self, completion: &Completion, exchange: &VoteExchange) -> bool {
        let Some(votes) = exchange.node().vote_state() else {
            return false;
        };
        let side = self.tally(votes, |node| completion.has_stayed(node));
        if VoteOutcome::of_some(votes, &side) == VoteOutcome::TooFew {
            return self.has_prior_writers(votes, |node| completion.has_stayed(node));
        }
        // With the vote of a quorum device, either half of a merged ring has enough votes. The old
        // lease (see `follow_lease`) shows that this half has had that vote all along, unless a
        // node that has joined had quorum when this one had none. If none has joined, there is no
        // other half.
        let members = votes.members().iter().map(|member| member.node);
        let mut joined = members.filter(|node| !completion.has_stayed(*node));
        side.is_decisive()
            || joined.all(|node| self.has_lease && !exchange.had_quorum_at_merge(node))
    }

    /// A lease that expires while the token is late is no loss of quorum for pmxcfs. It cannot
    /// write then anyway. And if the token returns, the members renew their leases one after the
    /// other: the first would acknowledge a write that the others have discarded.
    fn follow_lease(&mut self, now: Instant, lease: &QuorumLease) {
        if mutant!(PmxcfsHearsLeaseGap) {
            self.has_lease = lease.is_valid(now);
        }
        if !lease.awaits_token() {
            self.has_lease = lease.is_valid(now);
        }
    }

    /// Whether the group includes this node, and has enough votes or may get them from the device.
    fn may_have_votes(&self) -> bool {
        self.outcome != VoteOutcome::TooFew && self.group.contains(&self.node.get())
    }
}

/// The local pmxcfs.
impl Pmxcfs {
    /// pmxcfs is recognised as the process that has joined the group.
    fn on_join(&mut self, client: ClientId, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        let is_new = node.cpg.has_joined(client, GROUP) && !self.is_member(client);
        if is_new
            && node.votequorum.is_some()
            && let Some(pid) = node.admission.pid_of(client)
        {
            if let Some(earlier) = self.feeds.insert(pid, Feed::new(client, &mut out.outlets)) {
                out.release(Release::Client(earlier.member()));
            }
            self.follow_connections(node, out);
            self.advance(node, out);
        }
    }

    fn is_member(&self, client: ClientId) -> bool {
        self.feeds.values().any(|feed| feed.member() == client)
    }

    /// A client has connected or disconnected. pmxcfs reopens each of its connections by itself, so
    /// it is forgotten only with the last one.
    fn follow_connections(&mut self, node: &NodeFacts<'_>, out: &mut Outbox) {
        self.feeds.retain(|&pid, feed| {
            feed.set_trackers(node.trackers_of(pid).collect(), &mut out.outlets);
            node.admission.of_process(pid).next().is_some()
        });
    }

    /// A write of pmxcfs needs a receipt. All its multicasts are safe ones, unless the sender and any
    /// receiver have quorum. That is so with up to three equal nodes, which saves them a rotation of
    /// the token.
    pub(super) fn assurance(&self, client: ClientId, request: &Request) -> Assurance {
        let mut assurance = Assurance::from(Guarantee::Agreed);
        if let Request::Multicast { message, .. } = request
            && self.is_member(client)
        {
            assurance.needs_receipt = feed::is_write(message);
            if mutant!(MinorityStoresWrites) {
                return assurance;
            }
            if self.has_weak_partner {
                assurance.guarantee = Guarantee::Safe;
            }
        }
        assurance
    }

    /// Notes the quorum with which the new events of the group were delivered.
    fn observe(&mut self, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        // They get the quorum of the group that they show.
        if self.has_group_changed(node.cpg) {
            self.end_doubt(out);
            self.count(node);
        }
        let may_have_votes = self.may_have_votes();
        let is_denied = std::mem::take(&mut self.denies_last_writes);
        let mut keeps_quorum = false;
        if mutant!(LastWritesKeepQuorum) {
            keeps_quorum = true;
        }
        for feed in self.feeds.values_mut() {
            feed.observe(node.now, self.node, may_have_votes, &mut out.outlets);
            if is_denied {
                feed.decide(keeps_quorum, &mut out.outlets);
            }
        }
    }

    /// Whether the group may be counted with a vote that this outdated node will not cast: the device has
    /// yet to vote, or the members have yet to learn that the vote is withdrawn. The other members need no
    /// such wait, because none writes before this node's pmxcfs has answered the change of the group.
    fn lacks_own_vote(&self, current: &Current, votequorum: &Votequorum) -> bool {
        self.needs_device
            && current.withholds_vote()
            && (votequorum.is_casting() || self.outcome == VoteOutcome::Undecided)
    }

    /// A group that was in doubt has ended. Its events must not get the quorum of the next one: a pmxcfs
    /// that reads that it is alone stores the writes that it has queued.
    fn end_doubt(&mut self, out: &mut Outbox) {
        if mutant!(UndecidedGroupGetsQuorum) {
            return;
        }
        if std::mem::take(&mut self.is_in_doubt) {
            for feed in self.feeds.values_mut() {
                feed.decide(false, &mut out.outlets);
            }
        }
    }

    /// Sends pmxcfs what it may read now.
    fn advance(&mut self, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        let Some(votequorum) = node.votequorum else {
            return;
        };
        self.follow_lease(node.now, votequorum.lease());
        let support = votequorum.support(node.now);
        node.current.follow_quorum(support, self.is_host());
        // Between two rings, the votes no longer show why events have waited.
        self.is_in_doubt &= !node.is_regular;
        self.is_in_doubt |= self.lacks_own_vote(node.current, votequorum);
        let mut may_have_quorum = self.has_lease && self.may_have_votes();
        let mut is_decided =
            node.is_regular && self.outcome != VoteOutcome::Undecided && !self.is_in_doubt;
        if is_decided {
            let permission = node.current.halves.decide(may_have_quorum);
            may_have_quorum = permission != Permission::Refused;
            is_decided = permission != Permission::Open;
        }
        let may_catch_up = is_decided && may_have_quorum && node.current.keeper() != Keeper::Nobody;
        self.is_caught_up = false;
        for feed in self.feeds.values_mut() {
            if is_decided {
                feed.decide(may_have_quorum, &mut out.outlets);
            }
            self.is_caught_up |= may_catch_up && feed.has_caught_up(node.now, &mut out.outlets);
            // Until the ring and the votes are settled, pmxcfs can lose quorum, but not gain it.
            let is_quorate = may_have_quorum && (is_decided || feed.was_told_quorate());
            feed.send(node.now, is_quorate, node.quorum, out);
        }
        let hangs = self.feeds.values().any(|it| it.hung_for() >= REPORT_AFTER);
        let gives_up = self.leavers.poll_give_up(node.now, self.node.get());
        let has_news = node.current.follow_copy(self.is_caught_up, support);
        if self.set_hung(self.node, hangs) || gives_up || has_news {
            let update = HostUpdate {
                hangs,
                gives_up,
                group: node.current.report(support),
            };
            let update = codec::encode(Topic::Applications as u8, &update);
            out.send(OrderedMessage::own(
                Class::Control,
                Guarantee::Agreed,
                update,
            ));
        }
    }

    /// Returns whether that is news.
    fn set_hung(&mut self, node: NodeId, hangs: bool) -> bool {
        if hangs {
            self.hung.insert(node.get())
        } else {
            self.hung.remove(&node.get())
        }
    }

    fn on_probe(&mut self, node: &NodeFacts<'_>, out: &mut Outbox) {
        for feed in self.feeds.values_mut() {
            feed.handle_probe(node.now, !node.is_stalled, &out.outlets);
        }
        // During a stall, a healthy pmxcfs may be repeating a refused send instead of reading.
        if !node.is_stalled
            && let Some(votes) = node.vote_state()
        {
            self.disconnect_hung(votes, node, out);
        }
    }

    /// Disconnects a pmxcfs that has blocked its group for too long. It loses the writes that it has
    /// not read, so the members that have read them must have quorum.
    fn disconnect_hung(&self, votes: &VoteState, node: &NodeFacts<'_>, out: &mut Outbox) {
        if mutant!(HungPmxcfsStays) {
            return;
        }
        let is_dispensable = || {
            if mutant!(NeededPmxcfsDisconnected) {
                return true;
            }
            let readers = self.tally(votes, |node| !self.hung.contains(&node));
            readers.verdict().is_quorate()
        };
        for (&pid, feed) in &self.feeds {
            if feed.hung_for() >= DISCONNECT_AFTER && is_dispensable() {
                for client in node.admission.of_process(pid) {
                    out.push(Action::Evict(client, DisconnectCause::BlocksGroup));
                }
            }
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.leavers.poll_timeout()
    }
}

/// A reload can keep a healthy pmxcfs busy for several seconds, and Proxmox' watchdog may reset the
/// nodes that have waited for 45 s.
const DISCONNECT_AFTER: Duration = Duration::from_secs(15);

/// All members get a change of the group at the same time. So each one that hangs has said so well
/// before the first is disconnected.
const REPORT_AFTER: Duration = Duration::from_secs(5);
