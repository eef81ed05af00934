//! Routes inputs to the services of one node. Deliveries, configurations and client requests go in; ordered messages and
//! effects come out.
//!
//! The ring and its queue belong to [`crate::executive`], so the services can be tested with any source of a total order.

use std::{collections::BTreeMap, time::Duration};

use api::{Command, Error, ErrorKind, NodeState, View, Wait};
use ipc::message::{
    ClientId, CsError, Reply, Request, ServerStats, Service,
    cfg::Request as CfgRequest,
    cmap::{Key, Value},
    cpg::{GroupName, GroupStatus},
};
use protocol::{
    Instant, Member, NodeId, RingId,
    links::LinkId,
    ring::{Configuration, Delivery},
    wire::Stake,
};
use tracing::{debug, trace, warn};
use votes::Change;

use crate::{
    admin::{Admin, Dependents, Supervisor, VoteFacts, query::Queries},
    cfg::{self, Cfg},
    cmap::{self, Cmap, ConfigureReason, NodeStats, trigger::Trigger, well_known},
    cpg::{self, Cpg},
    evs::{self, Evs},
    node::{
        counters::DroppedMessages,
        effect::{
            Accounts, CheckId, Checked, ClientChange, ClientProcess, CommandId, Effect,
            KeyProposal, RecordId,
        },
        installed_file::InstalledFile,
        outbox::{Action, Outbox, RingNeed, Topic},
        rights::{Admission, Caller, Permission, Priority},
        settings::ExecutiveSettings,
        sync::{Barrier, Effectiveness, SyncOutput},
    },
    overrun::{Audience, Overruns},
    quorum::Quorum,
    votequorum::{self, RingWatch, Votequorum},
};

/// Barrier and services of one node.
#[derive(Debug)]
pub(crate) struct Services {
    admin: Admin,
    pub(crate) admission: Admission,
    barrier: Barrier,
    cfg: Cfg,
    cmap: Cmap,
    cpg: Cpg,
    evs: Evs,
    pub(crate) queries: Queries,
    overruns: Overruns,
    quorum: Quorum,
    /// The quorum provider, if one is configured.
    votequorum: Option<Votequorum>,
    dropped: DroppedMessages,
}

impl Services {
    /// Services of a node that is in no configuration yet. `seed` makes iteration handles hard to guess.
    pub(crate) fn new(
        node: NodeId,
        seed: u64,
        (admin, cfg): (Admin, Cfg),
        cmap: Cmap,
        votequorum: Option<Votequorum>,
    ) -> Self {
        Self {
            admin,
            admission: Admission::default(),
            barrier: Barrier::new(node),
            cfg,
            cmap,
            cpg: Cpg::new(node, seed),
            evs: Evs::new(node),
            queries: Queries::new(node),
            overruns: Overruns::default(),
            quorum: Quorum::new(votequorum.is_some()),
            votequorum,
            dropped: DroppedMessages::default(),
        }
    }

    /// Sets the local users and groups that need no `uidgid` section.
    pub(crate) fn with_accounts(self, accounts: Accounts) -> Self {
        Self {
            admission: Admission::new(accounts),
            ..self
        }
    }

    /// Declares what starts this daemon again.
    pub(crate) fn set_supervisor(&mut self, supervisor: Supervisor) {
        self.admin.set_supervisor(supervisor);
    }

    /// Submits the votes that earlier incarnations of this node have stored.
    pub(crate) fn restore_votes(&mut self, history: votes::VoteHistory, out: &mut Outbox) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.restore_votes(history, out);
        }
    }

    /// Publishes what the node waits for before it starts membership. `None`: it has started.
    pub(crate) fn tell_waiting(&mut self, what: Option<&str>) {
        match what {
            Some(what) => self
                .cmap
                .map()
                .set(well_known::QUORUM_PENDING, format!("waiting for {what}")),
            None => {
                self.cmap.map().delete(well_known::QUORUM_PENDING.as_str());
            }
        }
    }

    /// A record of votes is on stable storage.
    pub(crate) fn handle_votes_stored(&mut self, now: Instant, record: RecordId, out: &mut Outbox) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.handle_stored(record, out);
        }
        self.advance_admin(now, out);
    }

    /// Whether the sync of the current configuration is complete, and no other configuration is coming. Otherwise
    /// client messages must not be sequenced.
    pub(crate) fn synchronised(&self) -> bool {
        self.barrier.is_complete()
    }

    /// The ring of the last regular configuration, synchronised or not, and its number of members.
    pub(crate) fn configuration(&self) -> Option<(RingId, usize)> {
        self.barrier.configuration()
    }

    /// Number of local processes that are in a group, or wait for the delivery of a join or leave.
    pub(crate) fn processes_local(&self) -> usize {
        self.cpg.processes_local()
    }

    /// Counters of dropped messages.
    pub(crate) fn dropped(&self) -> DroppedMessages {
        self.dropped
    }

    /// Handles a configuration at its position among the deliveries. `promised`: see
    /// [`Ring::promised`](protocol::ring::Ring::promised).
    pub(crate) fn handle_configuration(
        &mut self,
        now: Instant,
        configuration: Configuration,
        promised: &BTreeMap<NodeId, Instant>,
        out: &mut Outbox,
    ) {
        match configuration {
            Configuration::Transitional { old, members, .. } => {
                self.evs.handle_transitional(old, &members, out);
                self.barrier.interrupt(&members);
                self.admin.interrupt(out);
                self.cpg.abort_sync();
                if let Some(votequorum) = &mut self.votequorum {
                    votequorum.abort_sync(now);
                }
            }
            Configuration::Regular { ring, members } => {
                self.evs.handle_regular(ring, &members, out);
                // This also ends a sync that no transitional configuration has ended.
                self.admin.interrupt(out);
                self.cpg.abort_sync();
                self.cmap.handle_ring(&members);
                self.queries.enter(&members, out);
                let votes = self.votequorum.as_mut().map(|votequorum| {
                    votequorum.abort_sync(now);
                    (
                        Service::Votequorum,
                        votequorum.begin_sync(now, &ring, (&members, promised), out),
                    )
                });
                let cmap = self.cmap.begin_sync().map(|part| (Service::Cmap, part));
                let cpg = self
                    .cpg
                    .begin_sync()
                    .into_iter()
                    .map(|part| (Service::Cpg, part));
                let cfg = (Service::Cfg, self.admin.begin_sync());
                let parts = votes.into_iter().chain([cfg]).chain(cmap).chain(cpg);
                self.barrier.begin(ring, members, parts, out);
                self.barrier.start_deadline(now);
            }
        }
    }

    /// Handles a message at its position in the total order.
    pub(crate) fn handle_delivery(&mut self, now: Instant, delivery: Delivery, out: &mut Outbox) {
        self.cmap.traffic().received(&delivery.message);
        let topic = Topic::of(&delivery.message);
        if matches!(topic, Some(Topic::Cpg | Topic::Evs)) {
            self.overruns.count(&delivery);
        }
        // Only cpg takes a long message in pieces.
        let delivery = if topic == Some(Topic::Cpg) {
            delivery
        } else {
            delivery.joined()
        };
        match topic {
            Some(Topic::Cpg) if self.barrier.admits_clients() => {
                let fits = self.cpg.handle_message(delivery, out);
                self.cpg.progress.date(now);
                self.dropped.unfit += u64::from(!fits);
            }
            Some(Topic::Cpg) => {
                self.dropped.unsynchronised += 1;
                trace!(node = %delivery.sender, "client message dropped: sync is not complete");
            }
            Some(Topic::Sync) => self.on_sync_message(now, &delivery, out),
            // This service has no state to synchronise, so its messages are always delivered immediately.
            Some(Topic::Evs) => {
                let fits = self
                    .evs
                    .handle_message(delivery.sender, &delivery.message, out);
                self.dropped.unfit += u64::from(!fits);
            }
            Some(Topic::Admin) if self.barrier.admits_clients() => {
                let votes = self.votequorum.as_ref();
                self.admin.set_needed_for_quorum(|me| {
                    votes.is_some_and(|votes| !votes.keeps_quorum_without(me))
                });
                self.update_dependents();
                let effectiveness = self.effectiveness();
                let to = (self.cmap.map(), &mut *out);
                let fits = self.admin.handle_message(
                    now,
                    delivery.sender,
                    &delivery.message,
                    effectiveness,
                    to,
                );
                self.dropped.unfit += u64::from(!fits);
                self.settle_pause(out);
                out.push(Action::AdvanceChange);
            }
            Some(Topic::Admin) => {
                self.dropped.unsynchronised += 1;
                self.admin
                    .handle_dropped(delivery.sender, &delivery.message);
            }
            Some(Topic::Cmap) => {
                let fits = self.cmap.handle_message(delivery.sender, &delivery.message);
                self.dropped.unfit += u64::from(!fits);
            }
            Some(Topic::Query) => {
                let fits =
                    self.queries
                        .handle_message(now, delivery.sender, &delivery.message, out);
                self.dropped.unfit += u64::from(!fits);
            }
            Some(Topic::Overrun) => {
                let fits = self.overruns.handle_message(now, &delivery.message);
                self.dropped.unfit += u64::from(!fits);
            }
            Some(Topic::Votequorum) if self.votequorum.is_some() => {
                self.on_votes(now, &delivery, out)
            }
            Some(Topic::Votequorum) | None => {
                self.dropped.unknown += 1;
                trace!(node = %delivery.sender, "message for an unknown service dropped");
            }
        }
    }

    /// If a pause was announced just now, decides whether the members wait.
    fn settle_pause(&mut self, out: &mut Outbox) {
        let Some(pause) = self.admin.take_pause() else {
            return;
        };
        let can_wait = self.stands_without(pause.member.node);
        if self.admin.settle_pause(&pause, can_wait, out) {
            out.push(Action::ExpectPause(pause));
        }
    }

    /// Whether the other members can wait for this one, and nobody else can have quorum meanwhile. Without a quorum
    /// provider, every partition counts as quorate anyway.
    pub(crate) fn stands_without(&self, node: NodeId) -> bool {
        self.votequorum
            .as_ref()
            .is_none_or(|votequorum| votequorum.stands_without(node))
    }

    /// Ends the wait for a paused member.
    pub(crate) fn end_pause(&mut self) {
        self.admin.end_pause();
    }

    /// A client has connected or disconnected.
    pub(crate) fn handle_client(
        &mut self,
        now: Instant,
        client: ClientId,
        change: ClientChange,
        out: &mut Outbox,
    ) {
        match change {
            ClientChange::Joined(service, process) => {
                let Some(caller) = self.admission.connect(client, process) else {
                    out.push(Action::Evict(client));
                    return;
                };
                match service {
                    Service::Cfg => self.cfg.connect(client),
                    Service::Cmap => self.cmap.connect(
                        client,
                        (caller.priority < Priority::Manager).then_some(process.uid),
                    ),
                    Service::Cpg => self.cpg.connect(client, caller),
                    Service::Evs => self.evs.connect(client, out),
                    Service::Quorum => self.quorum.connect(client),
                    Service::Votequorum => {
                        if let Some(votequorum) = &mut self.votequorum {
                            votequorum.connect(client);
                        }
                    }
                }
            }
            ClientChange::Gone => {
                self.admission.disconnect(client);
                self.admin.disconnect(client);
                self.cfg.disconnect(now, client, out);
                self.cmap.disconnect(client);
                self.cpg.disconnect(client, out);
                self.evs.disconnect(client);
                self.quorum.disconnect(client);
                if let Some(votequorum) = &mut self.votequorum {
                    votequorum.disconnect(client);
                }
            }
        }
        self.cmap.on_connection(client, change);
    }

    /// The state of a link to another node has changed. `frame_bytes`: the largest frame that it carries, in bytes;
    /// `None` if it is not connected.
    pub(crate) fn handle_link(&mut self, node: NodeId, link: LinkId, frame_bytes: Option<usize>) {
        self.cfg.handle_link(node, link, frame_bytes);
    }

    /// Whether the client's user has the right to this request. If not, the request is refused. A refused multicast is
    /// dropped, because it has no reply: only a member of a group can send one, and a client without the right is in
    /// none.
    pub(crate) fn permits(
        &mut self,
        now: Instant,
        client: ClientId,
        request: &Request,
        out: &mut Outbox,
    ) -> bool {
        match self.admission.check(now, client, request) {
            Permission::Granted => true,
            Permission::Denied(denial) => {
                if let Some(denial) = denial {
                    out.effect(Effect::Denied(denial));
                }
                if has_reply(request) {
                    out.reply(client, Reply::Refused(CsError::Access));
                }
                false
            }
            Permission::Gone => {
                trace!(
                    client = client.0,
                    "request from a disconnected client dropped"
                );
                false
            }
        }
    }

    /// All connected clients.
    pub(crate) fn callers(&self) -> &BTreeMap<ClientId, Caller> {
        self.admission.callers()
    }

    /// The clients that must hold their multicasts, because a reader of higher priority is behind.
    pub(crate) fn held_for_readers(&self) -> impl Iterator<Item = ClientId> {
        let callers = self
            .overruns
            .has_holds()
            .then(|| self.callers().keys())
            .into_iter()
            .flatten();
        callers.copied().filter(|&client| {
            role(&self.admission, &self.cpg, &self.evs, client)
                .is_some_and(|(priority, audience)| self.overruns.holds(priority, audience))
        })
    }

    /// Applies the rights in cmap.
    fn authorise(&mut self, out: &mut Outbox) {
        if let Some(change) = self.admission.set_access(self.cmap.access()) {
            out.effect(Effect::Authorise(change.access));
            for client in change.reduced {
                out.push(Action::Evict(client));
            }
        }
    }

    /// Handles a client's request. [`Self::permits`] has permitted it.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        client: ClientId,
        request: Request,
        out: &mut Outbox,
    ) {
        match request {
            Request::Cfg(CfgRequest::KillNode { nodeid, reason }) => {
                self.kill(client, nodeid, reason, out)
            }
            Request::Cfg(CfgRequest::ReloadConfig) => self.admin.reload(now, Some(client), out),
            Request::Cfg(request) => {
                self.cfg.set_dlm_use(self.cpg.dlm_use());
                self.cfg.handle_request(now, client, request, out);
            }
            Request::Cmap(request) => match self.objection(&request) {
                Some(code) => out.reply(client, Reply::Refused(code)),
                None => self.cmap.handle_request(now, client, request, out),
            },
            // A join is an event for the members, too.
            Request::Cpg(ipc::message::cpg::Request::Join {
                group: Some(group), ..
            }) if self.callers().get(&client).is_some_and(|caller| {
                self.overruns
                    .holds(caller.priority, Audience::Group(&group))
            }) =>
            {
                out.reply(
                    client,
                    Reply::Cpg(ipc::message::cpg::Reply::Join(CsError::TryAgain)),
                );
            }
            Request::Cpg(ipc::message::cpg::Request::GroupStatus { group: Some(group) })
                if self.votequorum.is_some() =>
            {
                let status = self.group_status(now, &group);
                out.reply(
                    client,
                    Reply::Cpg(ipc::message::cpg::Reply::GroupStatus(Ok(status))),
                );
            }
            Request::Cpg(request) => self.cpg.handle_request(now, client, request, out),
            Request::Evs(request) => self.evs.handle_request(client, request, out),
            Request::Quorum(request) => {
                let votes = self.votequorum.as_ref();
                let announcement =
                    votes.map_or_else(|| self.quorum.free(), |votes| votes.current(now));
                self.quorum
                    .handle_request(client, request, &announcement, out);
            }
            Request::Votequorum(request) => match &mut self.votequorum {
                Some(votequorum) => votequorum.handle_request(now, client, request, out),
                None => out.reply(client, Reply::Refused(CsError::NotSupported)),
            },
            Request::Unknown => out.reply(client, Reply::Refused(CsError::NotSupported)),
        }
    }

    /// After a merge, `dlm_controld` kills the other side if it believes that its own side had quorum. It concludes that from
    /// the times at which it has read two connections, quorum and cpg. After a pause it finds events on both, and may read
    /// them in the wrong order, whenever they were sent. This daemon knows which side had quorum.
    fn kill(&self, client: ClientId, nodeid: u32, reason: String, out: &mut Outbox) {
        if self.is_incumbent(nodeid) && self.cpg.dlm_use().is_kill_after_merge(nodeid, &reason) {
            warn!(
                node = nodeid,
                "node kill by dlm_controld refused: that node had quorum while this one was away"
            );
            out.reply(client, Reply::Refused(CsError::Access));
            return;
        }
        self.admin.kill(client, nodeid, reason, out);
    }

    /// See [`Votequorum::is_incumbent`].
    pub(crate) fn is_incumbent(&self, node: u32) -> bool {
        self.votequorum
            .as_ref()
            .is_some_and(|votes| votes.is_incumbent(node))
    }

    fn group_status(&self, now: Instant, group: &GroupName) -> GroupStatus {
        let votes = self.votequorum.as_ref();
        let is_quorate = votes.is_some_and(|votes| votes.quorate_in(now).is_some());
        let tally = votes.and_then(Votequorum::tally).filter(|_| is_quorate);
        self.cpg
            .progress
            .status(now, group, tally, self.barrier.is_complete())
    }

    /// Whether a process has the right to a command.
    ///
    /// # Errors
    /// It lacks the right.
    pub(crate) fn permits_command(
        &mut self,
        now: Instant,
        process: ClientProcess,
        command: &Command,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        self.admission
            .check_command(now, process, command)
            .map_err(|(error, denial)| {
                if let Some(denial) = denial {
                    out.effect(Effect::Denied(denial));
                }
                error
            })
    }

    /// Starts a command that [`Self::permits_command`] has permitted.
    ///
    /// # Errors
    /// It is refused at once. Otherwise [`Effect::Outcome`] follows.
    pub(crate) fn handle_command(
        &mut self,
        now: Instant,
        id: CommandId,
        command: Command,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        let is_force = matches!(
            command,
            Command::ForceQuorum | Command::ReplaceConfig { force: true, .. }
        );
        if is_force
            && self
                .votequorum
                .as_ref()
                .is_some_and(|votes| votes.has_rival(now))
        {
            let message = "the arbiters vote for another partition, so it is running, and force would cause split brain; \
                           power it off, and this one gets their vote after 5 s";
            return Err(Error::new(ErrorKind::Refused, message));
        }
        if command != Command::ForceQuorum {
            return self.admin.handle_command(now, id, command, out);
        }
        let no_provider = Error::new(ErrorKind::Refused, "no quorum provider is configured");
        let votequorum = self.votequorum.as_mut().ok_or(no_provider)?;
        votequorum
            .check(&Change::Force)
            .map_err(|code| match code {
                CsError::TryAgain => Error::new(ErrorKind::Busy, "the membership is changing"),
                _ => Error::new(
                    ErrorKind::Refused,
                    "quorum cannot be forced: `journalctl -u corosync` shows why",
                ),
            })?;
        votequorum.force(out);
        out.conclude(id, Ok(()));
        Ok(())
    }

    fn update_dependents(&mut self) {
        self.admin.set_dependents(Dependents {
            trackers: self.cfg.trackers(),
            dlm: self.cpg.dlm_use(),
        });
    }

    /// Why an action that a client requests through cmap is impossible.
    fn objection(&self, request: &ipc::message::cmap::Request) -> Option<CsError> {
        match (self.cmap.requested(request)?, &self.votequorum) {
            (Trigger::ExpectedVotes(votes), Some(votequorum)) => {
                votequorum.check(&Change::Expected(votes)).err()
            }
            (Trigger::ExpectedVotes(_) | Trigger::CancelWaitForAll, None) => {
                Some(CsError::NotSupported)
            }
            _ => None,
        }
    }

    /// The node is about to leave: disconnects all clients and announces the exit of their processes.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        self.cfg.shut_down(out);
        self.cmap.shut_down(out);
        self.cpg.shut_down(out);
        self.evs.shut_down(out);
        self.quorum.shut_down(out);
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.shut_down(out);
        }
    }

    /// Notifies clients of changes in cmap, and carries out what a key requests. Call this after an event is handled
    /// completely, so that clients see all its changes together.
    pub(crate) fn publish(&mut self, out: &mut Outbox) {
        self.cmap.publish(out);
        while let Some(trigger) = self.cmap.next_trigger() {
            match trigger {
                Trigger::Authorise => self.authorise(out),
                Trigger::Gather => {
                    out.push(Action::Gather);
                    self.cmap.map().set(well_known::FORCE_GATHER, "no");
                }
                Trigger::LogLevel(verbosity) => out.effect(Effect::LogLevel(verbosity)),
                Trigger::ShutdownTimeout(timeout) => self.cfg.set_shutdown_timeout(timeout),
                Trigger::CancelWaitForAll => {
                    if let Some(votequorum) = &mut self.votequorum {
                        votequorum.cancel_wait_for_all(out);
                    }
                    self.cmap.map().set(well_known::CANCEL_WAIT_FOR_ALL, 0_u8);
                }
                Trigger::ExpectedVotes(votes) => {
                    if let Some(votequorum) = &mut self.votequorum {
                        votequorum.set_expected(votes, out);
                    }
                }
            }
            self.cmap.publish(out);
        }
    }

    /// Whether this request needs statistics that are out of date.
    pub(crate) fn wants_stats(&self, now: Instant, client: ClientId, request: &Request) -> bool {
        matches!(request, Request::Cmap(request) if self.cmap.wants_stats(now, client, request))
    }

    /// Whether a client needs statistics that only the daemon has, or the node must know its clients' read progress.
    pub(crate) fn wants_host_stats(&self, now: Instant) -> bool {
        self.cmap.wants_host_stats(now) || self.overruns.wants_stats(now)
    }

    /// Submits the daemon's statistics: the time since 1970, and the counters of its server.
    pub(crate) fn handle_host_stats(
        &mut self,
        now: Instant,
        unix_time: Duration,
        server: ServerStats,
        out: &mut Outbox,
    ) {
        let reader = |client| role(&self.admission, &self.cpg, &self.evs, client);
        self.overruns.handle_server_stats(now, &server, reader, out);
        if self.cmap.wants_host_stats(now) {
            self.cmap.handle_host_stats(now, unix_time, server);
        }
        self.publish(out);
    }

    /// Updates the statistics of the ring and the links in cmap. Clients are notified immediately: a client that starts to
    /// track with its next request must not be notified of keys that existed before.
    pub(crate) fn refresh_stats(&mut self, now: Instant, node: &NodeStats<'_>, out: &mut Outbox) {
        self.cmap.refresh(now, node);
        self.publish(out);
    }

    /// Records that the node was not scheduled for `delay`, up to now.
    pub(crate) fn on_miss(&mut self, now: Instant, delay: Duration) {
        self.cmap.on_miss(now, delay);
    }

    /// This node's file has these votes now, although the rest of it applies later.
    pub(crate) fn wish(&mut self, now: Instant, settings: &votes::Settings, out: &mut Outbox) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.wish(now, settings, out);
            votequorum.write_keys(self.cmap.map());
        }
    }

    /// Counts a message that goes to the ring. `head`: its header.
    pub(crate) fn count_sent(&mut self, head: &[u8]) {
        self.cmap.traffic().sent(head);
    }

    /// Replaces the keys that come from the configuration file.
    pub(crate) fn configure(
        &mut self,
        reason: ConfigureReason,
        entries: Vec<(Key, Value)>,
        out: &mut Outbox,
    ) {
        self.cmap.configure(reason, entries);
        // Tools read these keys before there is a ring.
        if let Some(votequorum) = &self.votequorum {
            votequorum.write_keys(self.cmap.map());
        }
        // This follows a sync that is in progress: this node's part of that sync may have an older version.
        if reason == ConfigureReason::Reload {
            out.send(self.cmap.version_message());
        }
        self.publish(out);
        // Pacemaker's group may be new, and at the start the server has no rules at all.
        self.authorise(out);
    }

    /// These settings may soon apply, and the ring would wait this long after a visit of its token. Call this before
    /// [`Self::handle_checked`].
    pub(crate) fn expect_settings(&mut self, settings: &ExecutiveSettings, absence_max: Duration) {
        if let (Some(votequorum), Some(quorum)) = (&mut self.votequorum, &settings.quorum) {
            votequorum.expect(absence_max, quorum);
        }
    }

    /// This node's configuration was checked.
    pub(crate) fn handle_checked(&mut self, check: CheckId, checked: Checked, out: &mut Outbox) {
        let obstacle = match (&checked, &self.votequorum) {
            (Checked::Good(settings), Some(votequorum)) => settings
                .quorum
                .as_ref()
                .and_then(|quorum| votequorum.obstacle(quorum))
                .map(|obstacle| obstacle.to_string()),
            _ => None,
        };
        self.update_dependents();
        self.admin.handle_checked(check, checked, obstacle, out);
    }

    /// This file and the cluster key in use are on the disk.
    pub(crate) fn keep_file(&mut self, now: Instant, file: InstalledFile, out: &mut Outbox) {
        self.admin.keep_file(file);
        self.advance_admin(now, out);
    }

    /// Lets the admin service take the steps that depend on the votes.
    pub(crate) fn advance_admin(&mut self, now: Instant, out: &mut Outbox) {
        if !self.barrier.is_complete() {
            return;
        }
        let votes = self.votequorum.as_ref();
        let (decided, stored) = votes.map_or((0, 0), Votequorum::decisions);
        let facts = VoteFacts {
            decided,
            stored,
            quorate: votes.map(Votequorum::is_quorate),
            forced: votes.map_or(0, Votequorum::forced),
            needs_force: votes.is_some_and(Votequorum::needs_force),
            voters: &votes.map(Votequorum::voters).unwrap_or_default(),
        };
        self.update_dependents();
        if self.admin.advance(now, &facts, out)
            && let Some(votequorum) = &mut self.votequorum
        {
            votequorum.force(out);
        }
    }

    /// The daemon has generated a new cluster key for a command. `None`: the cluster has none.
    pub(crate) fn handle_key(
        &mut self,
        now: Instant,
        command: CommandId,
        key: Option<KeyProposal>,
        out: &mut Outbox,
    ) {
        self.admin.handle_key(now, command, key, out);
    }

    /// This node has changed to a cluster key without a reload.
    pub(crate) fn adopt_key(&mut self, settings: &ExecutiveSettings) {
        self.admin.adopt(settings);
    }

    /// The configured value of a key, or else the one in effect. They can differ: `totem.token` grows with the cluster.
    pub(crate) fn setting(&mut self, key: &str) -> Option<String> {
        let map = self.cmap.map();
        map.get(key)
            .or_else(|| map.get(&format!("runtime.config.{key}")))
            .map(Value::to_string)
    }

    /// Adds the services' part to the state of this node.
    pub(crate) fn describe(&self, now: Instant, state: &mut NodeState) {
        let told = self
            .votequorum
            .as_ref()
            .map_or_else(|| self.quorum.free(), |votes| votes.current(now));
        let ring = Some(told.ring).filter(|_| !told.members.is_empty());
        state.view = View {
            is_quorate: told.quorate,
            ring,
            members: told.members.to_vec(),
        };
        if let Some(votequorum) = &self.votequorum {
            votequorum.describe(now, state);
        }
        if !self.synchronised() {
            state.ring.waits_for.get_or_insert(Wait::Sync);
        }
        state.dlm = self.cpg.dlm_use().into();
        state.is_shutdown_tracked = self.cfg.trackers() > 0;
        state.removal_waits_for = self.cmap.removal_waits_for();
    }

    /// The verdict on the votes of the current members. `None`: without a quorum provider, or before the first ring.
    pub(crate) fn verdict(&self) -> Option<votes::Verdict> {
        self.votequorum.as_ref().and_then(Votequorum::verdict)
    }

    /// An administrator has requested a reload by a signal.
    pub(crate) fn reload(&mut self, now: Instant, out: &mut Outbox) {
        self.admin.reload(now, None, out);
    }

    /// Applies new settings, at the position of the reload in the total order. `patience`: see
    /// [`Self::set_patience`].
    pub(crate) fn reconfigure(
        &mut self,
        now: Instant,
        settings: &ExecutiveSettings,
        patience: (Duration, Duration),
        out: &mut Outbox,
    ) {
        self.admission.reconfigure(settings.accounts);
        self.admin.reconfigure(settings);
        self.cfg.reconfigure(settings);
        self.cmap.reconfigure(settings.addresses_by_node());
        // The quorum provider cannot be added or removed while the node runs.
        if let (Some(votequorum), Some(quorum)) = (&mut self.votequorum, &settings.quorum) {
            votequorum.set_addresses(&settings.addresses_by_node(), &settings.arbiters);
            votequorum.reconfigure(now, (quorum.clone(), settings.cluster_id()), patience, out);
            votequorum.write_keys(self.cmap.map());
        }
    }

    /// Handles the timers that have expired.
    ///
    /// Returns whether the node's statistics must be refreshed, because a client tracks them.
    #[must_use = "a client waits for the statistics"]
    pub(crate) fn handle_timeout(&mut self, now: Instant, out: &mut Outbox) -> bool {
        self.cfg.decide_shutdown(now, out);
        self.admin.handle_timeout(now, self.cmap.map(), out);
        self.queries.handle_timeout(now, out);
        self.overruns.handle_timeout(now);
        let devices = self
            .votequorum
            .as_ref()
            .map(Votequorum::awaited_devices)
            .unwrap_or_default();
        self.barrier.handle_timeout(now, &devices, out);
        if let Some(votequorum) = &mut self.votequorum
            && votequorum.handle_timeout(now, out)
        {
            votequorum.write_keys(self.cmap.map());
        }
        self.announce_quorum(now, out);
        self.cmap.handle_timeout(now)
    }

    /// Renews the quorum lease from the token's visits. Call this in every loop iteration, and before a client is answered:
    /// the answer is only as recent as the last check of the ring.
    pub(crate) fn watch(
        &mut self,
        now: Instant,
        ring: RingWatch,
        answers: impl Iterator<Item = (NodeId, Instant)> + Clone,
        out: &mut Outbox,
    ) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.watch(now, ring, answers, out);
        }
        self.announce_quorum(now, out);
    }

    /// The configuration for which clients have quorum. A later ring may be installed already.
    pub(crate) fn quorate_in(&self, now: Instant) -> Option<RingId> {
        self.votequorum
            .as_ref()
            .and_then(|votequorum| votequorum.quorate_in(now))
    }

    /// Sets how long the ring waits for its token: the token timeout, and the time after a visit.
    pub(crate) fn set_patience(&mut self, patience: (Duration, Duration)) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.set_patience(patience);
        }
    }

    /// The number of the latest voter set that this node knows.
    pub(crate) fn generation(&self) -> u64 {
        self.votequorum.as_ref().map_or(0, Votequorum::generation)
    }

    /// The daemon of this incarnation has ended.
    pub(crate) fn handle_ended(&mut self, now: Instant, member: Member, out: &mut Outbox) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.handle_ended(now, member, out);
        }
    }

    /// Handles a datagram that may be the answer of an arbiter.
    pub(crate) fn handle_arbiter_datagram(
        &mut self,
        now: Instant,
        datagram: &[u8],
        out: &mut Outbox,
    ) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.handle_arbiter_datagram(now, datagram, out);
        }
    }

    /// Handles a frame of the lease inquiry.
    pub(crate) fn handle_inquiry(
        &mut self,
        now: Instant,
        from: NodeId,
        frame: &[u8],
        out: &mut Outbox,
    ) {
        if let Some(votequorum) = &mut self.votequorum {
            votequorum.handle_inquiry(now, from, frame, out);
        }
    }

    /// The votes that this node contributes to a ring. Without a quorum provider, each of `nodes` nodes has one vote.
    pub(crate) fn stake(&self, nodes: usize) -> Stake {
        self.votequorum
            .as_ref()
            .map_or_else(|| Stake::equal(nodes), Votequorum::stake)
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let votes = self.votequorum.as_ref().and_then(Votequorum::poll_timeout);
        let others = [
            self.admin.poll_timeout(),
            self.cfg.poll_timeout(),
            self.cmap.poll_timeout(),
            self.queries.poll_timeout(),
        ];
        others
            .into_iter()
            .chain([
                votes,
                self.barrier.poll_timeout(),
                self.overruns.poll_timeout(),
            ])
            .flatten()
            .min()
    }

    /// A message that is delivered while the configuration is ending may not have reached all its members.
    fn effectiveness(&self) -> Effectiveness {
        if self.barrier.is_ending() {
            Effectiveness::Uncertain
        } else {
            Effectiveness::Certain
        }
    }

    fn on_votes(&mut self, now: Instant, delivery: &Delivery, out: &mut Outbox) {
        let effectiveness = self.effectiveness();
        let Some(votequorum) = &mut self.votequorum else {
            return;
        };
        if !self.barrier.admits_votes() {
            self.dropped.unsynchronised += 1;
            return;
        }
        let fits =
            votequorum.handle_message(now, delivery.sender, &delivery.message, effectiveness, out);
        votequorum.write_keys(self.cmap.map());
        self.dropped.unfit += u64::from(!fits);
        self.follow_votes(now, out);
    }

    /// The votes may have changed. Ends the sync, unless a device has to vote or leases have to expire. Meanwhile clients have the old
    /// configuration: otherwise pacemaker would fence the nodes of the other half, on either side. All members reach this
    /// point at the same position in the total order.
    fn follow_votes(&mut self, now: Instant, out: &mut Outbox) {
        let is_open = self.votequorum.as_ref().is_some_and(Votequorum::holds_view);
        let completion = if is_open { None } else { self.barrier.finish() };
        // Clients learn the members first, and then whether they have quorum.
        if let Some(completion) = &completion {
            self.quorum.activate(completion, out);
        }
        self.announce_quorum(now, out);
        if let Some(completion) = &completion {
            self.cmap.activate(completion);
            self.admin.activate(now, completion, self.cmap.map(), out);
            self.cpg.activate(completion, out);
        }
        out.push(Action::AdvanceChange);
    }

    fn announce_quorum(&mut self, now: Instant, out: &mut Outbox) {
        if let Some(announcement) = self
            .votequorum
            .as_mut()
            .and_then(Votequorum::take_announcement)
        {
            self.quorum.announce(&announcement, out);
            let tally = self.votequorum.as_ref().and_then(Votequorum::tally);
            let is_decisive = tally.is_some_and(|(_, tally)| tally.is_decisive());
            self.cpg.progress.handle_quorum(
                now,
                announcement.quorate.then_some(announcement.ring),
                is_decisive,
            );
            if let Some(votequorum) = &self.votequorum {
                votequorum.write_keys(self.cmap.map());
            }
        }
    }

    fn on_sync_message(&mut self, now: Instant, delivery: &Delivery, out: &mut Outbox) {
        match self
            .barrier
            .handle_message(delivery.sender, &delivery.message)
        {
            SyncOutput::Part {
                service: Service::Cfg,
                data,
            } => self.admin.stage(delivery.sender, &data),
            SyncOutput::Part {
                service: Service::Cmap,
                data,
            } => self.cmap.stage(delivery.sender, &data),
            SyncOutput::Part {
                service: Service::Votequorum,
                data,
            } => {
                if let Some(votequorum) = &mut self.votequorum {
                    votequorum.stage(now, delivery.sender, &data);
                }
            }
            SyncOutput::Part {
                service: Service::Cpg,
                data,
            } => self.cpg.stage(delivery.sender, &data),
            // The other services have no state to exchange.
            SyncOutput::Nothing | SyncOutput::Part { .. } => {}
            SyncOutput::Completed(completion) => {
                debug!(
                    ring.rep = %completion.ring.rep,
                    ring.seq = %completion.ring.seq,
                    members = completion.members.len(),
                    "synchronised"
                );
                if let Some(votequorum) = &mut self.votequorum {
                    self.barrier.start_deadline(now + votequorum.sync_timeout());
                    votequorum.activate(now, &completion, out);
                }
                // A node that was cut off says so before it names the new members.
                self.announce_quorum(now, out);
                if let Some(votequorum) = &mut self.votequorum {
                    votequorum.settle(now, out);
                    votequorum.write_keys(self.cmap.map());
                }
                self.follow_votes(now, out);
            }
            SyncOutput::Dropped => {
                let reason =
                    "this node did not finish synchronisation; please report this as a bug"
                        .to_owned();
                out.effect(Effect::Killed {
                    by: delivery.sender,
                    reason,
                });
            }
            SyncOutput::VotesOverdue => {
                if let Some(votequorum) = &mut self.votequorum {
                    votequorum.give_up_devices(now, out);
                    votequorum.write_keys(self.cmap.map());
                }
                self.follow_votes(now, out);
            }
        }
    }
}

/// The priority of a client that sends and receives messages, and whom it exchanges them with.
fn role<'a>(
    admission: &Admission,
    cpg: &'a Cpg,
    evs: &Evs,
    client: ClientId,
) -> Option<(Priority, Audience<'a>)> {
    let audience = if evs.serves(client) {
        Audience::Evs
    } else {
        Audience::Group(cpg.group_of(client)?)
    };
    Some((admission.callers().get(&client)?.priority, audience))
}

/// What a request needs of the ring.
pub(crate) fn ring_need(request: &Request) -> RingNeed {
    match request {
        Request::Cpg(request) => cpg::ring_need(request),
        Request::Evs(request) => evs::ring_need(request),
        Request::Cfg(request) => cfg::ring_need(request),
        Request::Cmap(request) => cmap::ring_need(request),
        Request::Votequorum(request) => votequorum::ring_need(request),
        Request::Quorum(_) | Request::Unknown => RingNeed::Nothing,
    }
}

/// Whether a request has a reply. All have one except multicasts.
pub(crate) fn has_reply(request: &Request) -> bool {
    !matches!(
        request,
        Request::Cpg(ipc::message::cpg::Request::Multicast { .. })
    )
}
