//! Closed process groups (cpg): local processes join named groups and multicast to them. All
//! members receive the same messages and membership changes in the same order.
//!
//! All nodes share the [`Groups`]. Only ordered messages and completed syncs change them, so all
//! nodes of a configuration have the same groups at the same position in the order. The connections
//! of clients are local to each node. A request changes its connection and sends an ordered
//! message; the delivery of that message changes the groups on every node.
//!
//! A message that a client sends in fragments belongs to the view in which its last fragment is
//! delivered. If a process joins between the first and the last fragment, it would lack a part. So
//! every node cancels the message at that join. The sender learns this from the reply to its last
//! fragment, which waits until that fragment is delivered.
//!
//! Behaviour towards clients is that of corosync 3.1 (cpg_overview(3) and the pages it names).
//! `docs/reference/differences.md` lists the differences.

mod connection;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod group;
mod iteration;
mod joinlist;
mod message;
mod payload;
mod process;

use bytes::Bytes;
use ipc::message::{
    ClientId, CsError, Reply as AnyReply, RingId,
    cpg::{
        Address, Event, Fragment, GroupName, IterationKind, JOIN_INITIAL_TOTEM_CONF, Reason, Reply,
        Request,
    },
};
use protocol::{
    NodeId, mutant,
    ring::{Assurance, Class, Delivery, Guarantee},
};
use tracing::{debug, info, trace, warn};

use self::{
    connection::{Connection, Connections, JoinState, Membership},
    group::{Group, Groups},
    iteration::{HandleSource, ITERATIONS_MAX, Iteration},
    joinlist::Staging,
    message::{CpgContent, CpgMessage, HeadPool},
    payload::Payload,
    process::{FragmentCheck, FragmentError, ProcessId},
};
use crate::{
    event::client_ring,
    node::{
        effect::DisconnectCause,
        outbox::{OrderedMessage, Outbox, RingNeed},
        rights::{Caller, Priority},
        sync::Completion,
    },
};

/// Largest ordered message in bytes: the largest request with the longest head. The ring's
/// `message_bytes_max` must not be lower.
pub(crate) const MESSAGE_BYTES_MAX: usize = (1 << 20) + message::HEAD_BYTES_MAX;

/// Maximum number of entries in each list of an event: corosync's library copies them into arrays
/// of this size. Further members are left out. If more processes join or leave at once, clients get
/// several events.
const EVENT_LIST_MAX: usize = 128;

/// Maximum number of members in the reply to a membership request.
const MEMBERSHIP_LIST_MAX: usize = 384;

/// The cpg service of one node.
#[derive(Debug)]
pub(crate) struct Cpg {
    node: NodeId,
    groups: Groups,
    staging: Staging,
    connections: Connections,
    ring: SyncedRing,
    heads: HeadPool,
    handles: HandleSource,
}

/// The configuration whose sync completed last, as clients receive it.
#[derive(Clone, Debug, Default)]
struct SyncedRing {
    id: RingId,
    members: Vec<u32>,
}

/// Maximum length of a message in fragments from a client of a user other than root and pacemaker.
const UNPRIVILEGED_MESSAGE_BYTES_MAX: u32 = 64 << 20;

/// A client of a user other than root and pacemaker cannot join a group that has this many members.
/// Events list only [`EVENT_LIST_MAX`], and a client of pacemaker gives up if it is not among them.
const UNPRIVILEGED_GROUP_MAX: usize = EVENT_LIST_MAX / 2;

/// Which part of the ring's queue a request needs. Leaves need no check: there is at most one for
/// each join, and joins are limited.
pub(crate) fn ring_need(request: &Request) -> RingNeed {
    match request {
        Request::Join { .. } => RingNeed::Control,
        Request::Multicast { .. }
        | Request::ZeroCopyExecute { .. }
        | Request::PartialMulticast { .. } => RingNeed::Multicast,
        Request::Leave { .. }
        | Request::Finalize
        | Request::MembershipGet { .. }
        | Request::LocalGet
        | Request::IterationInitialize { .. }
        | Request::IterationNext { .. }
        | Request::IterationFinalize { .. } => RingNeed::Nothing,
    }
}

impl Cpg {
    /// A service without clients and groups. `seed` makes the iteration handles hard to guess.
    pub(crate) fn new(node: NodeId, seed: u64) -> Self {
        Self {
            node,
            groups: Groups::default(),
            staging: Staging::default(),
            connections: Connections::new(),
            ring: SyncedRing::default(),
            heads: HeadPool::default(),
            handles: HandleSource::new(seed),
        }
    }

    /// Number of group memberships of this node's processes.
    pub(crate) fn processes_local(&self) -> usize {
        self.groups.memberships(self.node)
    }

    pub(crate) fn node(&self) -> NodeId {
        self.node
    }

    /// The group and the node of each member of the groups whose names begin with `prefix`.
    pub(crate) fn members_of_groups<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], NodeId)> {
        self.groups.starting_with(prefix).flat_map(|group| {
            let name = group.name().as_bytes();
            group.members().map(move |member| (name, member.node))
        })
    }

    /// The node of each member of a group.
    pub(crate) fn nodes_in(&self, name: &[u8]) -> impl Iterator<Item = NodeId> {
        let group = self.groups.group(name).into_iter();
        group.flat_map(|group| group.members().map(|member| member.node))
    }

    /// The local clients that get the events of a group.
    pub(crate) fn listeners_of(&self, name: &[u8]) -> Vec<ClientId> {
        let group = self.groups.group(name).into_iter();
        group.flat_map(|group| group.listeners()).copied().collect()
    }

    /// Whether a client's join of this group was accepted, and it has not asked to leave.
    pub(crate) fn has_joined(&self, client: ClientId, name: &[u8]) -> bool {
        let membership = self
            .connections
            .get(&client)
            .and_then(|it| it.state.sender());
        membership.is_some_and(|membership| membership.group.as_bytes() == name)
    }

    /// Adds a client that has connected.
    pub(crate) fn connect(&mut self, client: ClientId, caller: Caller) {
        self.connections.insert(client, Connection::new(caller));
    }

    /// Removes a client whose connection is gone. If the client was in a group, all nodes are
    /// informed that the process exited. A client that was already leaving is skipped, so that each
    /// membership ends with one reason only.
    pub(crate) fn disconnect(&mut self, client: ClientId, out: &mut Outbox) {
        let Some(connection) = self.connections.remove(&client) else {
            return;
        };
        let Some(membership) = connection.state.membership() else {
            return;
        };
        if let Some(group) = self.groups.group_mut(membership.group.as_bytes()) {
            group.unlisten(client);
        }
        if connection.state.sender().is_some() {
            self.send_control(membership, CpgContent::Down(client), out);
        }
    }

    /// Disconnects all clients, because the node stops.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        let clients: Vec<ClientId> = self.connections.keys().copied().collect();
        for client in clients {
            self.disconnect(client, out);
            out.disconnect(client, DisconnectCause::Leaving);
        }
    }

    /// Handles a client's request. A request of a client that is not connected to cpg is dropped
    /// without a reply. A message gets the `least` assurance, or more if the client asks for that.
    pub(crate) fn handle_request(
        &mut self,
        client: ClientId,
        request: Request,
        least: Assurance,
        out: &mut Outbox,
    ) {
        if !self.connections.contains_key(&client) {
            trace!(
                client = client.0,
                "request dropped: the client is not connected to cpg"
            );
            return;
        }
        let assurance = |guarantee| least.at_least(guarantee_of(guarantee));
        let reply = match request {
            Request::Join { group, pid, flags } => {
                Reply::Join(self.join(client, group, pid, flags, out))
            }
            Request::Leave { .. } => Reply::Leave(self.leave(client, out)),
            Request::Multicast { guarantee, message } => {
                // This request has no reply. A message of a client without a group is dropped.
                let _ = self.multicast(client, assurance(guarantee), message, out);
                return;
            }
            Request::ZeroCopyExecute { guarantee, message } => {
                Reply::ZeroCopyExecute(self.multicast(client, assurance(guarantee), message, out))
            }
            Request::PartialMulticast {
                guarantee,
                message_bytes,
                kind,
                fragment,
            } => {
                let assurance = assurance(guarantee);
                match self.partial(client, assurance, message_bytes, kind, fragment, out) {
                    // `on_fragment` replies, when it is known whether the members get the message.
                    CsError::Ok if kind == Some(Fragment::Last) => return,
                    result => Reply::PartialMulticast(result),
                }
            }
            Request::MembershipGet { group } => Reply::MembershipGet(self.membership(group)),
            Request::LocalGet => Reply::LocalGet {
                nodeid: self.node.get(),
            },
            Request::IterationInitialize { group, kind } => {
                Reply::IterationInitialize(self.iteration_initialize(client, group, kind))
            }
            Request::IterationNext { handle } => {
                Reply::IterationNext(self.iteration_next(client, handle))
            }
            Request::IterationFinalize { handle } => {
                Reply::IterationFinalize(self.iteration_finalize(client, handle))
            }
            Request::Finalize => {
                self.disconnect(client, out);
                out.reply(client, AnyReply::Cpg(Reply::Finalize(CsError::Ok)));
                out.disconnect(client, DisconnectCause::Finalized);
                return;
            }
        };
        out.reply(client, AnyReply::Cpg(reply));
    }

    /// Handles a cpg message that the ring has delivered. `false`: the message was dropped.
    pub(crate) fn handle_message(&mut self, delivery: Delivery, out: &mut Outbox) -> bool {
        // A long message comes in pieces, which saves a copy. The first has the header, and `rest`
        // continues the payload.
        let Delivery {
            sender,
            message,
            rest,
            ..
        } = delivery;
        let Ok(CpgMessage {
            pid,
            group,
            content,
        }) = message::decode(&message)
            .inspect_err(|error| trace!(node = %sender, %error, "dropped"))
        else {
            return false;
        };
        let process = ProcessId { node: sender, pid };
        match content {
            CpgContent::Message(payload) => {
                self.on_message(process, group, &Payload::new(payload, rest), out)
            }
            CpgContent::Fragment {
                kind,
                message_bytes,
                payload,
            } => self.on_fragment(
                process,
                group,
                kind,
                message_bytes,
                &Payload::new(payload, rest),
                out,
            ),
            CpgContent::Join(client) => self.on_join(process, group, client, out),
            CpgContent::Leave(client) => self.on_leave(process, group, client, Reason::Leave, out),
            CpgContent::Down(client) => {
                self.on_leave(process, group, client, Reason::ProcDown, out)
            }
        }
    }
}

/// Handlers of the sync barrier.
impl Cpg {
    /// Starts a sync and returns this node's report in parts.
    pub(crate) fn begin_sync(&mut self) -> Vec<Bytes> {
        self.abort_sync();
        joinlist::encode(&self.groups, self.node)
    }

    /// Drops the reports of a sync that has ended without a result.
    pub(crate) fn abort_sync(&mut self) {
        if mutant!(StagingKept) {
            return;
        }
        self.staging = Staging::default();
    }

    /// Adds a part of the report of `node`.
    pub(crate) fn stage(&mut self, node: NodeId, part: &[u8]) {
        if let Err(error) = self.staging.add(node, part) {
            warn!(%node, %error, "malformed joinlist; treating the node's report as empty");
        }
    }

    /// Completes a sync: the groups adopt the members that the nodes have reported.
    ///
    /// Clients receive events in this order, at most one of each kind for each group (more if
    /// [`EVENT_LIST_MAX`] is exceeded): processes of lost nodes, processes of new nodes, processes
    /// that their nodes no longer report. Then every client receives the new ring, unless it is the
    /// first one of this node.
    pub(crate) fn activate(&mut self, completion: &Completion, out: &mut Outbox) {
        let mut staging = std::mem::take(&mut self.staging);
        staging.void(&completion.void);

        self.remove_lost_nodes(completion, out);
        self.add_reported(&staging, out);
        self.remove_unreported(&staging, out);

        let nodes = completion.members.iter().map(|member| member.node.get());
        let ring = SyncedRing {
            id: client_ring(&completion.ring),
            members: nodes.take(EVENT_LIST_MAX).collect(),
        };
        let before = std::mem::replace(&mut self.ring, ring);
        if before.members.is_empty() {
            // The node's first ring is not a change: clients get the same events as if they had
            // connected in it.
            return;
        }
        for &client in self.connections.keys() {
            out.notify(client, self.ring.event());
        }
    }

    /// Removes the processes of nodes that have not been in every ring since the last sync. If such
    /// a node is back, `add_reported` adds them again, so clients see that they may have missed
    /// messages.
    fn remove_lost_nodes(&mut self, completion: &Completion, out: &mut Outbox) {
        if mutant!(LostNodesStay) {
            return;
        }
        let Self { groups, node, .. } = self;
        // This node's own processes stay, whatever `survivors` contains.
        let stays = |id: ProcessId| id.node == *node || completion.has_stayed(id.node.get());
        groups.remove_all(
            |_, id| !stays(id),
            |group, lost| announce(group, MembershipChange::Left(Reason::NodeDown, lost), out),
        );
    }

    fn add_reported(&mut self, staging: &Staging, out: &mut Outbox) {
        for (name, reported) in staging.iter() {
            let new: Vec<ProcessId> = reported
                .filter(|&id| self.groups.insert(name, id).is_some())
                .collect();
            if !new.is_empty()
                && let Some(group) = self.groups.group_mut(name)
            {
                group.cancel_unfinished();
                announce(group, MembershipChange::Joined(Reason::NodeUp, &new), out);
            }
        }
    }

    fn remove_unreported(&mut self, staging: &Staging, out: &mut Outbox) {
        let Self { groups, node, .. } = self;
        groups.remove_all(
            // A report never removes this node's own processes: only delivered messages do.
            |group, id| id.node != *node && !staging.contains(group.name().as_bytes(), id),
            |group, ended| announce(group, MembershipChange::Left(Reason::ProcDown, ended), out),
        );
    }
}

/// Handlers of client requests.
impl Cpg {
    /// Checks a join request and sends it to the ring. The client is a member once that is
    /// delivered.
    fn join(
        &mut self,
        client: ClientId,
        group: Option<GroupName>,
        requested_pid: u32,
        flags: u32,
        out: &mut Outbox,
    ) -> CsError {
        let Some(connection) = self.connections.get(&client) else {
            return CsError::BadHandle;
        };
        let pid = connection.process_id(requested_pid);
        if pid != requested_pid {
            debug!(
                client = client.0,
                requested_pid,
                pid,
                "using the pid that the kernel reports instead of the requested one"
            );
        }
        let same =
            |membership: &Membership| membership.pid == pid && Some(membership.group) == group;
        // A process must close the connection on which it has left before it joins again (see
        // `JoinState::Left`). Only its user's connections count, or another user could block it.
        let has_left = |other: &Connection| {
            other.caller.process.uid == connection.caller.process.uid
                && matches!(&other.state, JoinState::Left(membership) if same(membership))
        };
        if self.connections.values().any(has_left) {
            return CsError::Exist;
        }
        // Members are identified by node and pid, so only one connection can have this pid in the
        // group. `displaces` keeps an unprivileged user from blocking another user's pid.
        let holder = self
            .connections
            .iter()
            .find(|(_, other)| other.state.membership().is_some_and(same));
        if let Some((&holder, other)) = holder {
            // A connection joins only once, so the holder must not go for one that cannot join.
            if !matches!(connection.state, JoinState::Unjoined) || !connection.displaces(other) {
                return CsError::Exist;
            }
            info!(
                client = holder.0,
                uid = other.caller.process.uid,
                pid,
                "client disconnected: its pid belongs to another process"
            );
            self.disconnect(holder, out);
            out.disconnect(holder, DisconnectCause::ProcessIdClaimed);
            // The process can join when all nodes have removed the other one.
            return CsError::TryAgain;
        }
        let Some(group) = group else {
            return CsError::NameTooLong;
        };
        let process = ProcessId {
            node: self.node,
            pid,
        };
        if self
            .groups
            .group(group.as_bytes())
            .is_some_and(|group| group.contains(process))
        {
            // An earlier connection had this membership. Its leave or down message is not delivered
            // yet.
            return CsError::TryAgain;
        }
        // Connections are counted too, because joins that are not delivered yet also need a slot.
        let joined = self
            .connections
            .values()
            .filter(|other| other.state.membership().is_some())
            .count();
        let Some(connection) = self.connections.get_mut(&client) else {
            return CsError::BadHandle;
        };
        match connection.state {
            JoinState::Unjoined => {}
            // A client that stops reading when it leaves relies on this error, and reconnects. On
            // the old connection, it would take the event of its last leave for a new one.
            JoinState::Left(_) => return CsError::Exist,
            JoinState::JoinStarted(_) | JoinState::Joined(_) => return CsError::Exist,
            // libcpg retries a busy request immediately. Before the first ring, that could take
            // long.
            JoinState::LeaveStarted(_) if self.ring.members.is_empty() => return CsError::TryAgain,
            JoinState::LeaveStarted(_) => return CsError::Busy,
        }
        if joined.max(self.groups.memberships(self.node)) >= Groups::NODE_MEMBERSHIPS_MAX {
            return CsError::NoResources;
        }
        let priority = connection.caller.priority;
        let is_full = |group: &Group| group.len() >= UNPRIVILEGED_GROUP_MAX;
        if priority == Priority::Unprivileged
            && self.groups.group(group.as_bytes()).is_some_and(is_full)
        {
            return CsError::NoResources;
        }
        let membership = Membership { group, pid, flags };
        connection.state = JoinState::JoinStarted(membership);
        connection.upload = None;
        self.send_control(&membership, CpgContent::Join(client), out);
        CsError::Ok
    }

    fn leave(&mut self, client: ClientId, out: &mut Outbox) -> CsError {
        let Some(connection) = self.connections.get_mut(&client) else {
            return CsError::BadHandle;
        };
        match connection.state {
            JoinState::Unjoined | JoinState::LeaveStarted(_) | JoinState::Left(_) => {
                CsError::NotExist
            }
            // The leave follows the join. corosync returns "busy" here, and libcpg retries a busy
            // request immediately. The join of a node that waits for its network could take long.
            JoinState::JoinStarted(membership) | JoinState::Joined(membership) => {
                connection.state = JoinState::LeaveStarted(membership);
                connection.upload = None;
                self.send_control(&membership, CpgContent::Leave(client), out);
                CsError::Ok
            }
        }
    }

    fn multicast(
        &mut self,
        client: ClientId,
        assurance: Assurance,
        message: Bytes,
        out: &mut Outbox,
    ) -> CsError {
        let state = self
            .connections
            .get(&client)
            .map(|connection| connection.state);
        let Some(membership) = state.as_ref().and_then(JoinState::sender) else {
            return CsError::NotExist;
        };
        self.send(
            membership,
            assurance,
            Some(client),
            CpgContent::Message(message),
            out,
        );
        CsError::Ok
    }

    /// Sends one fragment of a message of `message_bytes` bytes, if it fits the fragments before
    /// it.
    fn partial(
        &mut self,
        client: ClientId,
        assurance: Assurance,
        message_bytes: u32,
        kind: Option<Fragment>,
        payload: Bytes,
        out: &mut Outbox,
    ) -> CsError {
        let Some(connection) = self.connections.get_mut(&client) else {
            return CsError::BadHandle;
        };
        let state = connection.state;
        let Some(membership) = state.sender() else {
            return CsError::NotExist;
        };
        let Some(kind) = kind else {
            return CsError::InvalidParam;
        };
        // libcpg allocates the whole message in each member, at its first fragment.
        let is_unprivileged = connection.caller.priority == Priority::Unprivileged;
        if is_unprivileged
            && kind == Fragment::First
            && message_bytes > UNPRIVILEGED_MESSAGE_BYTES_MAX
        {
            return CsError::TooBig;
        }
        match FragmentCheck::add(&mut connection.upload, kind, message_bytes, payload.len()) {
            Ok(()) => {}
            Err(FragmentError::NotBegun) => return CsError::Interrupt,
            Err(FragmentError::WrongSize) => return CsError::InvalidParam,
        }
        let content = CpgContent::Fragment {
            kind,
            message_bytes,
            payload,
        };
        self.send(membership, assurance, Some(client), content, out);
        CsError::Ok
    }

    fn membership(&self, group: Option<GroupName>) -> Vec<Address> {
        let group = group.and_then(|name| self.groups.group(name.as_bytes()));
        group
            .map(|group| group.addresses(MEMBERSHIP_LIST_MAX))
            .unwrap_or_default()
    }

    fn iteration_initialize(
        &mut self,
        client: ClientId,
        group: Option<GroupName>,
        kind: Option<IterationKind>,
    ) -> Result<u64, CsError> {
        let kind = kind.ok_or(CsError::InvalidParam)?;
        if kind == IterationKind::OneGroup && group.is_none() {
            return Err(CsError::NameTooLong);
        }
        // Each iteration holds a copy of the groups, so the limit of a connection also applies to
        // an unprivileged user.
        let caller = self
            .connections
            .get(&client)
            .ok_or(CsError::BadHandle)?
            .caller;
        let own = self
            .connections
            .values()
            .filter(|other| other.caller.process.uid == caller.process.uid);
        if caller.priority < Priority::Manager
            && own.map(|own| own.iterations.len()).sum::<usize>() >= ITERATIONS_MAX
        {
            return Err(CsError::NoResources);
        }
        let iteration = Iteration::new(&self.groups, kind, group.as_ref());
        let handle = self.handles.next();
        let connection = self
            .connections
            .get_mut(&client)
            .ok_or(CsError::BadHandle)?;
        if connection.iterations.len() >= ITERATIONS_MAX {
            return Err(CsError::NoResources);
        }
        connection.iterations.insert(handle, iteration);
        Ok(handle)
    }

    fn iteration_next(
        &mut self,
        client: ClientId,
        handle: u64,
    ) -> Result<(GroupName, Address), CsError> {
        let connection = self
            .connections
            .get_mut(&client)
            .ok_or(CsError::BadHandle)?;
        let iteration = connection
            .iterations
            .get_mut(&handle)
            .ok_or(CsError::Library)?;
        iteration.next().ok_or(CsError::NoSections)
    }

    fn iteration_finalize(&mut self, client: ClientId, handle: u64) -> CsError {
        let closed = self
            .connections
            .get_mut(&client)
            .is_some_and(|c| c.iterations.remove(&handle).is_some());
        if closed {
            CsError::Ok
        } else {
            CsError::Library
        }
    }

    fn send(
        &mut self,
        membership: &Membership,
        assurance: Assurance,
        origin: Option<ClientId>,
        content: CpgContent,
        out: &mut Outbox,
    ) {
        let class = match content {
            CpgContent::Join(_) | CpgContent::Leave(_) | CpgContent::Down(_) => Class::Control,
            CpgContent::Message(_) | CpgContent::Fragment { .. } => Class::Client,
        };
        let (head, body) = self
            .heads
            .encode(membership.pid, &membership.group, content);
        let process = Some(membership.pid);
        out.send(OrderedMessage {
            class,
            assurance,
            origin,
            process,
            head,
            body,
        });
    }

    /// Sends a join or a leave.
    fn send_control(&mut self, membership: &Membership, content: CpgContent, out: &mut Outbox) {
        self.send(membership, Guarantee::Agreed.into(), None, content, out);
    }
}

/// Handlers of delivered messages. `false`: the message does not match the current groups and was
/// dropped.
impl Cpg {
    fn on_message(
        &mut self,
        sender: ProcessId,
        group: &[u8],
        payload: &Payload,
        out: &mut Outbox,
    ) -> bool {
        let Some(group) = self.groups.group_mut(group) else {
            return false;
        };
        if !group.contains(sender) {
            return false;
        }
        for &client in group.listeners() {
            let event = Event::Deliver {
                group: *group.name(),
                nodeid: sender.node.get(),
                pid: sender.pid,
                message: payload.first(),
            };
            out.notify(client, payload.complete(event));
        }
        true
    }

    fn on_fragment(
        &mut self,
        sender: ProcessId,
        group: &[u8],
        kind: Fragment,
        message_bytes: u32,
        fragment: &Payload,
        out: &mut Outbox,
    ) -> bool {
        let Some(group) = self.groups.group_mut(group) else {
            return false;
        };
        let Some(process) = group.member_mut(sender) else {
            return false;
        };
        let added = FragmentCheck::add(&mut process.fragments, kind, message_bytes, fragment.len());
        for &client in group.listeners() {
            if added.is_ok() {
                let event = Event::PartialDeliver {
                    group: *group.name(),
                    nodeid: sender.node.get(),
                    pid: sender.pid,
                    message_bytes,
                    kind,
                    fragment: fragment.first(),
                };
                out.notify(client, fragment.complete(event));
            }
            // The messages of a process id keep their order with its joins and leaves. So the
            // listener that has the id now is the connection that sent the fragment.
            let pid = || Some(self.connections.get(&client)?.state.membership()?.pid);
            // It waits for the reply to its last fragment. Process ids are unique only on one node.
            if kind == Fragment::Last && sender.node == self.node && pid() == Some(sender.pid) {
                let result = if added.is_ok() {
                    CsError::Ok
                } else {
                    CsError::Interrupt
                };
                out.reply(client, AnyReply::Cpg(Reply::PartialMulticast(result)));
            }
        }
        // `NotBegun` is no fault of the sender: a join may have cancelled the message.
        added != Err(FragmentError::WrongSize)
    }

    fn on_join(
        &mut self,
        process: ProcessId,
        name: &[u8],
        client: ClientId,
        out: &mut Outbox,
    ) -> bool {
        let Some(group) = self.groups.insert(name, process) else {
            return false;
        };
        group.cancel_unfinished();
        // `client` is a number on the sender's node. Elsewhere it would name another connection.
        let own = (process.node == self.node)
            .then(|| self.connections.get_mut(&client))
            .flatten();
        let mut wants_ring = false;
        // The connection may have closed meanwhile. Then its down message follows.
        if let Some(connection) = own
            && let JoinState::JoinStarted(membership) | JoinState::LeaveStarted(membership) =
                connection.state
        {
            // If the client has left meanwhile, its leave follows.
            if matches!(connection.state, JoinState::JoinStarted(_)) {
                connection.state = JoinState::Joined(membership);
            }
            group.listen(client);
            wants_ring = membership.flags & JOIN_INITIAL_TOTEM_CONF != 0;
        }
        announce(
            group,
            MembershipChange::Joined(Reason::Join, &[process]),
            out,
        );
        if wants_ring {
            out.notify(client, self.ring.event());
        }
        true
    }

    fn on_leave(
        &mut self,
        process: ProcessId,
        name: &[u8],
        client: ClientId,
        reason: Reason,
        out: &mut Outbox,
    ) -> bool {
        let Some(group) = self.groups.remove(name, process) else {
            return false;
        };
        // Before `unlisten`, so that the client that leaves gets the event of its own leave.
        announce(group, MembershipChange::Left(reason, &[process]), out);
        if process.node == self.node {
            group.unlisten(client);
            if let Some(connection) = self.connections.get_mut(&client)
                && let Some(&membership) = connection.state.membership()
            {
                connection.state = JoinState::Left(membership);
                if mutant!(SecondJoinAccepted) {
                    connection.state = JoinState::Unjoined;
                }
            }
        }
        self.groups.prune(name);
        true
    }
}

/// A change of a group's members. The group already contains the change.
enum MembershipChange<'a> {
    Joined(Reason, &'a [ProcessId]),
    Left(Reason, &'a [ProcessId]),
}

/// Sends a membership change to the group's local listeners.
fn announce(group: &Group, change: MembershipChange<'_>, out: &mut Outbox) {
    if group.listeners().is_empty() {
        return;
    }
    let members = group.addresses(EVENT_LIST_MAX);
    let (MembershipChange::Joined(reason, ids) | MembershipChange::Left(reason, ids)) = change;
    for ids in ids.chunks(EVENT_LIST_MAX) {
        let changed: Vec<Address> = ids.iter().map(|id| id.address(reason)).collect();
        let (joined, left) = match change {
            MembershipChange::Joined(..) => (changed, Vec::new()),
            MembershipChange::Left(..) => (Vec::new(), changed),
        };
        let event = Event::ConfigurationChange {
            group: *group.name(),
            members: members.clone(),
            joined,
            left,
        };
        for &client in group.listeners() {
            out.notify(client, event.clone());
        }
    }
}

impl SyncedRing {
    fn event(&self) -> Event {
        Event::TotemConfigurationChange {
            ring: self.id,
            members: self.members.clone(),
        }
    }
}

/// `CPG_TYPE_SAFE`.
const TYPE_SAFE: u32 = 3;

/// Converts corosync's number: 0 unordered, 1 fifo, 2 agreed, 3 safe. Unordered and fifo messages
/// are sent as agreed.
fn guarantee_of(guarantee: u32) -> Guarantee {
    if guarantee == TYPE_SAFE {
        Guarantee::Safe
    } else {
        Guarantee::Agreed
    }
}

#[cfg(test)]
mod tests;
