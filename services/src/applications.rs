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
use ipc::message::{ClientId, CsError, Request, cfg, cpg, votequorum};
use protocol::{Instant, Member, NodeId, ring::Assurance};
use votes::{VoteState, lease::RingWatch};

use self::{fencing::Fencing, pmxcfs::Pmxcfs};
use crate::{
    cfg::Cfg,
    cpg::Cpg,
    current::Current,
    node::{
        dependents::Dependents,
        outbox::Outbox,
        rights::Admission,
        sync::{Barrier, Completion, SyncService},
        time_limits::earlier,
        view::QuorumView,
    },
    quorum::Quorum,
    votequorum::{VoteExchange, Votequorum},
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
    pub(crate) current: &'a mut Current,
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

    /// The least assurance for the message in a request, whatever the client has asked for.
    pub(crate) fn assurance(&self, client: ClientId, request: &cpg::Request) -> Assurance {
        self.pmxcfs.assurance(client, request)
    }

    /// Looks at a request before its service does.
    ///
    /// # Errors
    /// The client gets this reply instead.
    pub(crate) fn screen(&self, request: &Request, node: &NodeFacts<'_>) -> Result<(), CsError> {
        match request {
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
        self.fencing.follow(step, node, out);
        self.pmxcfs.follow(step, node, out);
    }

    /// Starts the sync of a ring of these members, and returns this node's parts of it.
    pub(crate) fn begin_sync(
        &mut self,
        members: &[Member],
        node: &mut NodeFacts<'_>,
    ) -> Vec<(SyncService, Bytes)> {
        // Without a quorum provider, there is no quorum to apply the rules to.
        let Some(votequorum) = node.votequorum else {
            return Vec::new();
        };
        let side = node.barrier.survivors();
        let is_quorate = votequorum.is_quorate_with(node.now, side);
        let standing = self.fencing.begin_sync(node, is_quorate.then_some(side));
        // Counts are enough, because the survivors are a subset of the last view.
        let is_intact = side.len() == votequorum.view(node.now).view.members.len();
        let support = votequorum.support(node.now);
        node.current.begin_sync(side.len() < members.len(), support);
        let host = self.pmxcfs.begin_sync(is_intact, node.current, support);
        let mut parts = Vec::from_iter(standing.map(|part| (SyncService::SelfFencing, part)));
        parts.extend(host.map(|part| (SyncService::Pmxcfs, part)));
        parts
    }

    /// Takes a member's part of the sync. Returns the members that it shows to be evicted. They must
    /// exit, and the sync must not complete with them.
    pub(crate) fn stage(
        &mut self,
        kind: SyncService,
        sender: NodeId,
        data: &[u8],
        current: &mut Current,
    ) -> Vec<NodeId> {
        if kind == SyncService::SelfFencing {
            return self.fencing.stage(sender, data);
        }
        self.pmxcfs.stage(sender, data, current);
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
        node: &mut NodeFacts<'_>,
        out: &mut Outbox,
    ) -> ViewDecision {
        self.pmxcfs.judge_last_writes(completion, node);
        self.fencing
            .begin_view(&completion.members, node, &mut out.outlets)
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

    /// Whether the copy of an application's data on this node has all that was stored so far, and takes
    /// part in the work. Without one, the node lacks nothing.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.pmxcfs.is_caught_up()
    }

    /// Whether the other half may be waiting for this node's reset. corosync-qdevice does not know
    /// that, so its vote must not count.
    pub(crate) fn may_be_evicted(&self) -> bool {
        self.fencing.may_be_evicted()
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
        fencing::readers_before_rejoin(node)
    }
}

impl<'a> NodeFacts<'a> {
    fn votes(&self) -> Option<&'a VoteExchange> {
        self.votequorum.map(Votequorum::votes)
    }

    fn vote_state(&self) -> Option<&'a VoteState> {
        self.votes()?.node().vote_state()
    }

    /// The connections of a process to the quorum service.
    fn trackers_of(&self, pid: u32) -> impl Iterator<Item = ClientId> {
        let is_own = move |client: &ClientId| self.admission.pid_of(*client) == Some(pid);
        self.quorum.clients().filter(is_own)
    }
}
