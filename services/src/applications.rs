//! All that the daemon does for particular programs. No other module recognises one.
//!
//! | module | programs |
//! |---|---|
//! | [`fencing`] | Pacemaker and sbd |
//! | [`pmxcfs`] | the cluster file system of Proxmox VE |
//! | [`dlm`] | `dlm_controld` |
//!
//! A rule may hold back a client's events, tell it a stricter quorum, refuse a request, send a
//! message as a safe one, disconnect a client that blocks the others, and end the daemon after an
//! eviction. It never changes a message, and never acts on what another program might decide.
//!
//! [`Applications`] is the only way in. The rules read the services through [`NodeFacts`], and act
//! through the [`Outbox`] and its [outlets](crate::node::outlet).

mod dlm;
mod fencing;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod pmxcfs;

use std::time::Duration;

use api::NodeState;
use bytes::Bytes;
use ipc::message::{ClientId, CsError, Request, cfg, votequorum};
use protocol::{Instant, Member, NodeId};
use votes::{VoteState, lease::RingWatch};

use self::{
    fencing::{Fencing, ViewProgress},
    pmxcfs::Pmxcfs,
};
use crate::{
    cfg::Cfg,
    cpg::Cpg,
    node::{
        dependents::Dependents,
        outbox::Outbox,
        rights::Admission,
        sync::{Barrier, Completion, SyncService},
        time_limits::earlier,
        view::QuorumView,
    },
    quorum::Quorum,
    votequorum::{VoteExchange, VoteOutcome, Votequorum},
};

/// The groups whose names begin like this need the right to manage, because their members change
/// what the daemon does. For example, it refuses to stop while `dlm_controld` is in its group.
pub(crate) const RESERVED_GROUPS: &[&[u8]] = &[b"sbd:", b"dlm:", b"pve_"];

/// The rules of one node.
#[derive(Debug)]
pub(crate) struct Applications {
    fencing: Fencing,
    pmxcfs: Pmxcfs,
}

/// What the daemon has found out about its machine at the start.
#[derive(Clone, Copy, Debug)]
pub enum HostFact {
    /// sbd has a disk. Otherwise an sbd that connects is assumed to have none.
    SbdHasDisk,
    /// The last daemon has ended while Pacemaker was running.
    EndedUnderPacemaker,
    /// Proxmox VE is installed, whether or not its pmxcfs runs.
    ProxmoxInstalled,
}

/// The services, as the rules see them.
pub(crate) struct NodeFacts<'a> {
    pub(crate) now: Instant,
    pub(crate) admission: &'a Admission,
    pub(crate) barrier: &'a Barrier,
    pub(crate) cfg: &'a Cfg,
    pub(crate) cpg: &'a Cpg,
    /// Mutable only for [`Quorum::overrule`].
    pub(crate) quorum: &'a mut Quorum,
    pub(crate) votequorum: Option<&'a Votequorum>,
    /// The ring is synchronised, and has not ended.
    pub(crate) is_regular: bool,
    /// Clients' multicasts wait for a sync, or for a token that has outlasted the lease.
    pub(crate) is_stalled: bool,
}

/// What has happened in the node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Step<'a> {
    /// See [`HostFact`].
    Host(HostFact),
    /// The daemon did not run for this `length`. The other nodes wait for `timeout`.
    Pause { length: Duration, timeout: Duration },
    /// A client has connected or disconnected.
    Connection,
    /// cpg has handled this client's request to join a group.
    Join(ClientId),
    /// cpg has handled an ordered message.
    Delivery,
    /// This ordered message of a member's rules has been delivered.
    Message(NodeId, &'a [u8]),
    /// Clients are about to be told this view.
    Quorum(&'a QuorumView),
    /// The votes may have changed, and with a new view also the groups.
    Votes,
    /// The outlets have learnt how far the clients have read.
    Probe,
    /// An input has been handled, or a request is next. The ring is in this state.
    Watch(RingWatch),
}

/// Whether a node may go on with a new view.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[must_use]
pub(crate) enum ViewDecision {
    Announce,
    /// It must exit as an evicted node, before its clients get the view.
    Exit,
}

/// The entries for the dispatcher.
impl Applications {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            fencing: Fencing::new(node),
            pmxcfs: Pmxcfs::new(node),
        }
    }

    /// Looks at a request before its service does, and may raise its delivery guarantee.
    ///
    /// # Errors
    /// The client gets this reply instead.
    pub(crate) fn screen(
        &self,
        client: ClientId,
        request: &mut Request,
        node: &NodeFacts<'_>,
    ) -> Result<(), CsError> {
        match request {
            Request::Cpg(request) => self.pmxcfs.strengthen(client, request),
            // sbd would take an answer to this query for a sign of life.
            Request::Votequorum(votequorum::Request::GetInfo { .. })
                if self.fencing.must_not_reassure_sbd(node.now) =>
            {
                return Err(CsError::TryAgain);
            }
            Request::Cfg(cfg::Request::KillNode { nodeid, reason }) => {
                dlm::check_kill(node.cpg, node.votes(), *nodeid, reason)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Lets the rules act on a step, at its position among the events of the clients.
    pub(crate) fn follow(&mut self, step: Step<'_>, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        match step {
            Step::Host(HostFact::SbdHasDisk) => self.fencing.set_sbd_has_disk(),
            Step::Host(HostFact::EndedUnderPacemaker) => self.fencing.handle_restart(node.now),
            Step::Host(HostFact::ProxmoxInstalled) => self.pmxcfs.set_installed(),
            Step::Pause { length, timeout } => self.fencing.handle_pause(node.now, length, timeout),
            Step::Connection => self.follow_connections(node, out),
            Step::Join(client) => self.on_join(client, node, out),
            Step::Delivery => {
                self.observe_group(node, out);
                if self.pmxcfs.is_connected() {
                    self.advance_pmxcfs(node, out);
                }
            }
            Step::Message(sender, message) => {
                self.pmxcfs.handle_message(sender, message);
                self.on_votes(node, out);
            }
            Step::Quorum(view) => self.on_quorum(view, node, out),
            Step::Votes => self.on_votes(node, out),
            Step::Probe => self.on_probe(node, out),
            Step::Watch(ring) => self.on_watch(ring, node, out),
        }
    }

    /// Starts a sync, and returns this node's parts of it.
    pub(crate) fn begin_sync(&mut self, node: &NodeFacts<'_>) -> Vec<(SyncService, Bytes)> {
        // Without a quorum provider, there is no quorum to apply the rules to.
        let Some(votequorum) = node.votequorum else {
            return Vec::new();
        };
        self.fencing.watch_clients(node.cpg, node.cfg);
        let side = node.barrier.survivors();
        let is_quorate = votequorum.is_quorate_with(node.now, side);
        let standing = self.fencing.begin_sync(is_quorate.then_some(side));
        // Counts are enough, because the survivors are a subset of the last view.
        let is_intact = side.len() == votequorum.view(node.now).view.members.len();
        let host = self.pmxcfs.begin_sync(is_intact);
        let mut parts = Vec::from_iter(standing.map(|part| (SyncService::SelfFencing, part)));
        parts.extend(host.map(|part| (SyncService::Pmxcfs, part)));
        parts
    }

    /// Takes a member's part of the sync. Returns the members that it shows to be evicted. They must
    /// exit, and the sync must not complete with them.
    pub(crate) fn stage(&mut self, kind: SyncService, sender: NodeId, data: &[u8]) -> Vec<NodeId> {
        if kind == SyncService::SelfFencing {
            return self.fencing.stage(sender, data);
        }
        self.pmxcfs.stage(sender, data);
        Vec::new()
    }

    /// How long a ring of these members waits for the missing nodes, before it regains quorum. All
    /// members get the same result.
    pub(crate) fn return_delay(&self, members: &[Member]) -> Option<Duration> {
        self.fencing.straggler_wait(members)
    }

    /// The sync is over, and clients are about to get its view. [`Step::Votes`] follows.
    pub(crate) fn begin_view(
        &mut self,
        completion: &Completion,
        node: &NodeFacts<'_>,
        out: &mut Outbox,
    ) -> ViewDecision {
        self.pmxcfs.judge_last_writes(completion, node.votes());
        self.fencing.watch_clients(node.cpg, node.cfg);
        // This node is in a minority, and has found out late. The others may be waiting for its
        // reset. The new view would be a sign of life for sbd.
        let is_minority = node.votes().map(VoteExchange::outcome) == Some(VoteOutcome::TooFew);
        let must_exit = is_minority && self.fencing.must_not_reassure_sbd(node.now);
        self.fencing
            .activate(node.now, &completion.members, node.cpg, &mut out.outlets);
        if must_exit {
            ViewDecision::Exit
        } else {
            ViewDecision::Announce
        }
    }

    /// The local programs that a command must not harm.
    pub(crate) fn dependents(cfg: &Cfg, cpg: &Cpg) -> Dependents {
        Dependents {
            trackers: cfg.trackers(),
            application: Box::new(dlm::use_of(cpg)),
        }
    }

    /// Adds the rules' part to the state of this node.
    pub(crate) fn describe(&self, cpg: &Cpg, state: &mut NodeState) {
        state.dlm = dlm::use_of(cpg).into();
        state.pmxcfs_waits_for = self.pmxcfs.awaited().to_vec();
        state.fencing = self.fencing.mode();
    }

    /// When the rules need a [`Step::Watch`].
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        earlier(self.fencing.poll_timeout(), self.pmxcfs.poll_timeout())
    }
}

/// What the rules demand of the links and the ring.
impl Applications {
    /// Whether this node must neither send nor receive, also from arbiters.
    pub(crate) fn is_silent(&self) -> bool {
        self.fencing.is_silent()
    }

    /// Whether the other nodes may be told at once if this daemon crashes.
    pub(crate) fn allows_crash_notice(&self) -> bool {
        self.fencing.allows_crash_notice()
    }

    /// The clients that should read their events before this node rejoins the ring that has evicted
    /// it.
    pub(crate) fn readers_before_rejoin(&self, node: &NodeFacts<'_>) -> Vec<ClientId> {
        fencing::readers_before_rejoin(node.cpg, node.quorum, node.admission)
    }
}

/// The steps.
impl Applications {
    fn on_join(&mut self, client: ClientId, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        if node.votequorum.is_some() && node.cpg.has_joined(client, pmxcfs::GROUP) {
            self.pmxcfs.handle_join(client, node.admission, out);
            self.follow_connections(node, out);
            self.advance_pmxcfs(node, out);
        }
    }

    fn follow_connections(&mut self, node: &NodeFacts<'_>, out: &mut Outbox) {
        self.pmxcfs
            .follow_connections(node.admission, node.quorum, &mut out.outlets);
    }

    fn on_quorum(&mut self, view: &QuorumView, node: &NodeFacts<'_>, out: &mut Outbox) {
        if !view.is_quorate && node.is_stalled {
            fencing::hold_quorum_loss(node.cpg, node.quorum, node.admission, &mut out.outlets);
        }
        self.fencing.watch_clients(node.cpg, node.cfg);
        self.fencing.handle_view(view);
    }

    fn on_votes(&mut self, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        self.observe_group(node, out);
        self.count_pmxcfs(node);
        self.advance_pmxcfs(node, out);
    }

    fn on_probe(&mut self, node: &NodeFacts<'_>, out: &mut Outbox) {
        self.pmxcfs
            .handle_probe(node.now, !node.is_stalled, &out.outlets);
        // During a stall, a healthy pmxcfs may be repeating a refused send instead of reading.
        if !node.is_stalled
            && let Some(votes) = node.vote_state()
        {
            self.pmxcfs.disconnect_hung(votes, node.admission, out);
        }
    }

    fn on_watch(&mut self, ring: RingWatch, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        self.fencing.watch_clients(node.cpg, node.cfg);
        self.fencing.end_waits(node.now, node.cpg, out);
        if let Some(votequorum) = node.votequorum {
            let view = if node.barrier.is_complete() {
                ViewProgress::Announced
            } else if votequorum.holds_view() {
                ViewProgress::Held(ring)
            } else {
                ViewProgress::Syncing
            };
            self.fencing
                .follow_lease(node.now, votequorum.lease(), view);
        }
        if node.barrier.is_complete() {
            // Only a rotation of the ring that clients know shows that this node was not evicted.
            self.fencing.watch(ring);
        }
        self.advance_pmxcfs(node, out);
    }

    /// The new events of pmxcfs get the quorum of the group that they show, so the count comes first.
    fn observe_group(&mut self, node: &NodeFacts<'_>, out: &mut Outbox) {
        if self.pmxcfs.has_group_changed(node.cpg) {
            self.count_pmxcfs(node);
        }
        self.pmxcfs.observe(node.now, &mut out.outlets);
    }

    fn count_pmxcfs(&mut self, node: &NodeFacts<'_>) {
        // During a sync, the votes are those of the new ring, and the groups those of the old one.
        if node.barrier.admits_clients()
            && let Some(votes) = node.vote_state()
        {
            self.pmxcfs.count(node.cpg, votes);
        }
    }

    fn advance_pmxcfs(&mut self, node: &mut NodeFacts<'_>, out: &mut Outbox) {
        if let Some(votequorum) = node.votequorum {
            self.pmxcfs.follow_lease(node.now, votequorum.lease());
            self.pmxcfs
                .advance(node.now, node.is_regular, node.quorum, out);
        }
    }
}

impl<'a> NodeFacts<'a> {
    fn votes(&self) -> Option<&'a VoteExchange> {
        self.votequorum.map(Votequorum::votes)
    }

    fn vote_state(&self) -> Option<&'a VoteState> {
        self.votes()?.node().vote_state()
    }
}
