//! The cfg service: addresses and links of the nodes, and commands to the daemons.
//!
//! Requests for information are answered immediately from local data. Before a shutdown, tracking clients are asked
//! ([`shutdown`]). Killing a node and reloading the configuration are ordered messages; a reload takes two rounds
//! ([`reload`]), and its effects on the disks are confirmed ([`settlement`]). Members report facts about themselves when a client requests that ([`inspection`]), and restart one at a
//! time ([`restart`]). They wait for a member whose pause was announced ([`announced_pause`]).

mod announced_pause;
pub(crate) mod config_sync;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod inspection;
mod message;
mod published;
pub(crate) mod query;
mod reload;
mod restart;
mod settlement;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    cfg::{Command, Event, PAUSE_SECONDS_MAX, Reply, Request, Shutdown},
};
use protocol::{
    Instant, Member, NodeId, RingId,
    links::{Addresses, LinkId, LinkSettings},
};
use tracing::{info, trace, warn};

pub(crate) use self::settlement::VoteFacts;
use self::{
    announced_pause::PauseAnnouncements,
    inspection::Inspection,
    message::{CfgMessage, MemberState},
    reload::{Delivered, Finished, Reload, ReloadOutcome},
    restart::Restarts,
    settlement::Settlement,
};
use crate::{
    cfg::{
        node_table::NodeTable,
        shutdown::{self, ShutdownDecision, ShutdownPoll},
    },
    cmap::Map,
    dlm::DlmUse,
    event::NodeEvent,
    node::{
        effect::{CheckId, Checked, DisconnectCause, Effect, FileProposal, KeyProposal, Proposal},
        installed_file::InstalledFile,
        outbox::{ExpectedPause, Outbox, RingNeed},
        settings::{Digest, ExecutiveSettings},
        sync::{Completion, Effectiveness},
    },
};

/// The cfg service of one node.
#[derive(Debug)]
pub(crate) struct Cfg {
    nodes: NodeTable,
    clients: BTreeMap<ClientId, ShutdownTracking>,
    shutdown: Option<ShutdownPoll>,
    shutdown_timeout: Duration,
    dlm: DlmUse,
    reload: Reload,
    inspection: Inspection,
    restarts: Restarts,
    pauses: PauseAnnouncements,
    /// The configuration whose sync completed last.
    ring: Option<Completion>,
    settlement: Settlement,
    /// The text of this node's configuration file.
    text: Bytes,
    /// This node was removed from the cluster, and is leaving.
    is_retired: bool,
}

/// Whether a client is asked before the node stops.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ShutdownTracking {
    Off,
    On,
}

/// Why a node cannot be removed now.
const OBJECTION: &str = "clients on this node, such as pacemaker, must approve a shutdown: stop them first (`systemctl \
 stop pacemaker`), or stop the whole node";

/// Which part of the ring's queue a request needs.
pub(crate) fn ring_need(request: &Request) -> RingNeed {
    match request {
        Request::KillNode { .. }
        | Request::ReloadConfig
        | Request::ExpectPause { .. }
        | Request::RestartNode { .. }
        | Request::AdmitNode { .. }
        | Request::RotateKey { .. }
        | Request::ReplaceConfig { .. } => RingNeed::Configuration,
        _ => RingNeed::Nothing,
    }
}

impl Cfg {
    /// A service without clients. Other nodes reach this node at `addresses`; all links count as disconnected.
    pub(crate) fn new(addresses: &Addresses, links: &LinkSettings, digest: Digest) -> Self {
        let key = links.cluster_key();
        let own = MemberState {
            settings: digest,
            key,
            stored_key: key,
            file: InstalledFile::default(),
            stored_votes: 0,
        };
        Self {
            nodes: NodeTable::new(addresses, links),
            clients: BTreeMap::new(),
            shutdown: None,
            shutdown_timeout: shutdown::TIMEOUT,
            dlm: DlmUse::default(),
            reload: Reload::default(),
            inspection: Inspection::default(),
            restarts: Restarts::default(),
            pauses: PauseAnnouncements::default(),
            ring: None,
            settlement: Settlement::new(links.node, own),
            text: Bytes::new(),
            is_retired: false,
        }
    }

    /// Declares that a service manager restarts this daemon after [`Effect::Restart`].
    pub(crate) fn allow_restarts(&mut self) {
        self.restarts.allow();
    }

    /// Asks whether the other members would lose quorum without this node. Call it before each delivered message.
    pub(crate) fn set_needed_for_quorum(&mut self, is_needed: impl FnOnce(NodeId) -> bool) {
        self.restarts.is_needed = is_needed(self.nodes.node());
    }

    /// Sets what the DLM needs of this node. Call it before anything that could stop the node or change its addresses.
    pub(crate) fn set_dlm_use(&mut self, dlm: DlmUse) {
        self.dlm = dlm;
    }

    /// Sets how long tracking clients may take to object to a shutdown. `None`: the default. A shutdown that is already
    /// pending keeps its deadline.
    pub(crate) fn set_shutdown_timeout(&mut self, timeout: Option<Duration>) {
        self.shutdown_timeout = timeout.unwrap_or(shutdown::TIMEOUT);
    }

    /// Adds a client that has connected.
    pub(crate) fn connect(&mut self, client: ClientId) {
        self.clients.insert(client, ShutdownTracking::Off);
    }

    /// Removes a client whose connection is gone. A missing answer to a shutdown test then counts as agreement. A
    /// shutdown that the client requested is cancelled; a reload continues.
    pub(crate) fn disconnect(&mut self, now: Instant, client: ClientId, out: &mut Outbox) {
        if self.clients.remove(&client).is_none() {
            return;
        }
        self.reload.forget(client);
        self.settlement.forget(client);
        self.inspection.forget(client);
        self.restarts.forget(client);
        self.pauses.forget(client);
        if self.shutdown.take_if(|conversation| conversation.asker() == client).is_some() {
            info!("shutdown cancelled: the client that requested it has disconnected");
        }
        self.on_answer(now, client, true, out);
    }

    /// Disconnects all clients, because the node stops.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        self.shutdown = None;
        for client in std::mem::take(&mut self.clients).into_keys() {
            out.disconnect(client, DisconnectCause::Leaving);
        }
    }

    /// Records the state of a link to another node.
    pub(crate) fn handle_link(&mut self, node: NodeId, link: LinkId, frame_bytes: Option<usize>) {
        self.nodes.handle_link(node, link, frame_bytes);
    }

    /// Ends a reload that is in progress, because the configuration of the ring ends.
    pub(crate) fn interrupt(&mut self, out: &mut Outbox) {
        self.reload.interrupt(out);
    }

    /// Starts a round of the sync and returns this node's part.
    pub(crate) fn begin_sync(&mut self) -> Bytes {
        self.settlement.begin_sync().encode()
    }

    /// Stores the part of `sender`. A malformed one is ignored.
    pub(crate) fn stage(&mut self, sender: NodeId, part: &[u8]) {
        self.settlement.members.extend(MemberState::decode(part).ok().map(|state| (sender, state)));
    }

    /// Completes a sync: continues with reloads, and warns about members whose settings differ from this node's.
    ///
    /// Such nodes have read their files at different times, or were absent during a reload. This is allowed, but an
    /// administrator should correct it.
    pub(crate) fn activate(
        &mut self,
        now: Instant,
        completion: &Completion,
        map: &mut Map,
        out: &mut Outbox,
    ) {
        for (&node, state) in &self.settlement.members {
            published::key(map, node, state.key);
            let differences = self.settlement.own.settings.differences(state.settings);
            if !differences.is_empty() {
                let sections = differences.join(", ");
                warn!(%node, sections, "node runs with a different configuration: reload it on all nodes");
            }
        }
        self.ring = Some(completion.clone());
        self.restarts.on_ring(&completion.members, out);
        self.pauses.on_ring(out);
        let survivors: Vec<NodeId> = completion.survivors.iter().map(|member| member.node).collect();
        let finished = self.reload.resume(now, &survivors, self.nodes.node(), out);
        self.on_finished(now, finished, map, out);
    }

    /// Takes the steps that are due. Call this in a synchronised ring, after anything that concerns reloads or votes. Returns
    /// whether quorum must be forced now.
    #[must_use]
    pub(crate) fn advance(&mut self, now: Instant, votes: &VoteFacts<'_>, out: &mut Outbox) -> bool {
        let Some(ring) = self.ring_id() else { return false };
        let (me, members) = (self.nodes.node(), self.members());
        let ring = (ring, members.as_slice());
        if let Some(agreement) = self.settlement.agreement(ring, votes) {
            self.settlement.own.file.agreement = Some(agreement);
            out.agreed = Some(InstalledFile { text: self.text.clone(), ..self.settlement.own.file.clone() });
        }
        self.settlement.own.stored_votes = votes.stored;
        self.settlement.report(out);
        let forces = self.settlement.confirm(ring, votes, out);
        if !self.is_retired
            && self.settlement.is_removed(&members, votes)
            && self.objection_to_stop().is_none()
        {
            warn!("this node is removed from the cluster: leaving");
            out.effects.push_back(Effect::Retire);
            (self.is_retired, out.leave) = (true, true);
        }
        self.reload.apply_postponed(now, &members, votes, (me, out));
        let objection = |by, proposal: &Proposal| self.settlement.objection(by, proposal);
        let listed = self.nodes.peers_and(votes.voters);
        self.reload.begin(
            now,
            ring,
            (votes.is_quorate(), self.settlement.forced(votes), &listed),
            objection,
            (me, out),
        );
        forces
    }

    /// This file and the cluster key in use are on the disk.
    pub(crate) fn keep_file(&mut self, mut file: InstalledFile) {
        self.text = std::mem::take(&mut file.text);
        let own = &mut self.settlement.own;
        (own.file, own.stored_key) = (file, own.key);
    }

    /// Records the settings and the cluster key that this node uses from now on.
    pub(crate) fn adopt(&mut self, settings: &ExecutiveSettings, map: &mut Map) {
        let own = &mut self.settlement.own;
        (own.settings, own.key) = (Digest::of(settings), settings.links.cluster_key());
        published::key(map, self.nodes.node(), own.key);
    }

    /// Replaces the list of nodes after a reload.
    pub(crate) fn reconfigure(&mut self, settings: &ExecutiveSettings) {
        self.nodes.reconfigure(&settings.addresses, &settings.links);
    }

    /// Handles expired timers: of a pending shutdown, and of a reload.
    pub(crate) fn handle_timeout(&mut self, now: Instant, map: &mut Map, out: &mut Outbox) {
        self.decide_shutdown(now, out);
        let finished = self.reload.handle_timeout(now, self.nodes.node(), out);
        self.on_finished(now, finished, map, out);
        self.inspection.handle_timeout(now, self.nodes.node(), map, out);
        self.settlement.handle_timeout(now, out);
        self.restarts.handle_timeout(now, out);
        self.pauses.handle_timeout(now, out);
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let shutdown = self.shutdown.as_ref().map(ShutdownPoll::until);
        let (reload, inspection) = (self.reload.poll_timeout(), self.inspection.poll_timeout());
        let others = [reload, inspection, self.restarts.poll_timeout(), self.pauses.poll_timeout()];
        others.into_iter().chain([shutdown, self.settlement.poll_timeout()]).flatten().min()
    }
}

/// Handlers of client requests.
impl Cfg {
    /// Handles a client's request. A request of a client that is not connected to cfg is dropped without a reply.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        client: ClientId,
        request: Request,
        out: &mut Outbox,
    ) {
        if !self.clients.contains_key(&client) {
            trace!(client = client.0, "request dropped: the client is not connected to cfg");
            return;
        }
        let reply = match request {
            Request::RingStatusGet => Reply::RingStatusGet(self.nodes.interfaces()),
            Request::GetNodeAddrs { nodeid } => Reply::GetNodeAddrs(self.nodes.addresses(nodeid)),
            Request::LocalGet => Reply::LocalGet { nodeid: self.nodes.node().get() },
            Request::NodeStatusGet { nodeid, version } => {
                Reply::NodeStatusGet(self.nodes.status(nodeid, version))
            }
            // Current versions of corosync do not support it either.
            Request::RingReenable => Reply::Command(Command::RingReenable, CsError::NotSupported),
            Request::KillNode { nodeid, reason } => {
                Reply::Command(Command::KillNode, self.kill(nodeid, reason, out))
            }
            Request::RestartNode { nodeid } => {
                let target = self.member(nodeid).ok_or(CsError::NotExist);
                match target.and_then(|target| self.restarts.ask(now, client, target, out)) {
                    // The reply follows when the node has answered.
                    Ok(()) => return,
                    Err(error) => Reply::Command(Command::RestartNode, error),
                }
            }
            Request::ExpectPause { nodeid, seconds } => {
                let target = self.member(nodeid).ok_or(CsError::NotExist);
                match target.and_then(|target| self.pauses.ask(now, client, (target, seconds), out)) {
                    // The reply follows when all members have the announcement.
                    Ok(()) => return,
                    Err(error) => Reply::Command(Command::ExpectPause, error),
                }
            }
            Request::AdmitNode { nodeid } => Reply::Command(Command::AdmitNode, admit(nodeid, out)),
            Request::TryShutdown { flags } => return self.try_shutdown(now, client, flags, out),
            Request::ReplyToShutdown { agrees } => {
                let asked = self.shutdown.is_some();
                let error = if asked { CsError::Ok } else { CsError::Access };
                out.reply(client, AnyReply::Cfg(Reply::Command(Command::ReplyToShutdown, error)));
                return self.on_answer(now, client, agrees, out);
            }
            Request::ReloadConfig => {
                // The reply follows when all nodes have sent their verdicts.
                if self.reload.ask(now, Some(client), None, out) {
                    return;
                }
                Reply::Command(Command::ReloadConfig, CsError::Busy)
            }
            Request::Inspect => {
                // The reply follows when the members have reported.
                let members = self.members();
                return self.inspection.ask(now, client, (self.nodes.node(), &members), out);
            }
            Request::RotateKey { force } => {
                info!("key rotation requested by a client");
                return out.effects.push_back(Effect::DrawKey { client, force });
            }
            Request::ReplaceConfig { text, force } => {
                info!("cluster-wide configuration change requested by a client");
                let proposal = FileProposal { text, base: self.settlement.own.settings.parts(), force };
                if self.reload.ask(now, Some(client), Some(Proposal::File(proposal)), out) {
                    return;
                }
                Reply::Command(Command::ReplaceConfig, CsError::Busy)
            }
            Request::Invite(invitation) => {
                return out.effects.push_back(Effect::Invite(client, invitation));
            }
            Request::ReopenLogFiles => {
                out.effects.push_back(Effect::ReopenLogs);
                Reply::Command(Command::ReopenLogFiles, CsError::Ok)
            }
            Request::TrackStart { .. } => {
                self.clients.insert(client, ShutdownTracking::On);
                Reply::Command(Command::TrackStart, CsError::Ok)
            }
            Request::TrackStop => {
                self.clients.insert(client, ShutdownTracking::Off);
                out.reply(client, AnyReply::Cfg(Reply::Command(Command::TrackStop, CsError::Ok)));
                return self.on_answer(now, client, true, out);
            }
        };
        out.reply(client, AnyReply::Cfg(reply));
    }

    /// Starts a reload after a signal, as [`Request::ReloadConfig`] does for a client.
    pub(crate) fn reload(&mut self, now: Instant, out: &mut Outbox) {
        self.reload.ask(now, None, None, out);
    }

    /// Sends a new cluster key to all nodes. `None`: the cluster has none.
    pub(crate) fn handle_key(
        &mut self,
        now: Instant,
        client: ClientId,
        key: Option<KeyProposal>,
        out: &mut Outbox,
    ) {
        // As with a reload, the request takes effect even if its client is gone.
        let client = Some(client).filter(|client| self.clients.contains_key(client));
        let error = if key.is_none() {
            CsError::NotSupported
        } else if self.reload.ask(now, client, key.map(Proposal::Key), out) {
            return;
        } else {
            CsError::Busy
        };
        if let Some(client) = client {
            out.reply(client, AnyReply::Cfg(Reply::Command(Command::RotateKey, error)));
        }
    }

    fn kill(&self, nodeid: u32, reason: String, out: &mut Outbox) -> CsError {
        let Some(target) = self.member(nodeid) else { return CsError::NotExist };
        info!(node = nodeid, reason, "node kill requested by a client");
        out.messages.push_back(CfgMessage::Kill { target, reason }.send());
        CsError::Ok
    }

    fn try_shutdown(&mut self, now: Instant, client: ClientId, flags: u32, out: &mut Outbox) {
        let answer = |error| AnyReply::Cfg(Reply::Command(Command::TryShutdown, error));
        let Some(kind) = Shutdown::from_number(flags) else {
            return out.reply(client, answer(CsError::InvalidParam));
        };
        if kind == Shutdown::Immediate {
            info!("immediate shutdown requested by a client");
            out.reply(client, answer(CsError::Ok));
            out.leave = true;
            return;
        }
        if self.shutdown.is_some() {
            return out.reply(client, answer(CsError::Exist));
        }
        if let Some(reason) = self.dlm.objection_to_stop().filter(|_| kind == Shutdown::Request) {
            info!(reason, "shutdown refused");
            return out.reply(client, answer(CsError::Busy));
        }
        let tracking = self.clients.iter().filter(|(_, tracking)| **tracking == ShutdownTracking::On);
        let others = tracking.map(|(&other, _)| other);
        let conversation = ShutdownPoll::new(client, kind, others, now + self.shutdown_timeout);
        info!(asked = conversation.waiting().len(), ?kind, "shutdown requested by a client");
        for &other in conversation.waiting() {
            out.notify(other, Event::ShutdownTest { flags });
        }
        self.shutdown = Some(conversation);
        self.decide_shutdown(now, out);
    }

    /// Records a client's answer to a shutdown test. Has no effect if the client was not asked.
    fn on_answer(&mut self, now: Instant, client: ClientId, agrees: bool, out: &mut Outbox) {
        if let Some(conversation) = &mut self.shutdown
            && conversation.answer(client, agrees)
        {
            self.decide_shutdown(now, out);
        }
    }

    fn decide_shutdown(&mut self, now: Instant, out: &mut Outbox) {
        let Some(decision) = self.shutdown.as_ref().and_then(|conversation| conversation.decision(now))
        else {
            return;
        };
        self.shutdown = None;
        let ShutdownDecision { asker, stops, objections } = decision;
        info!(stops, objections, "shutdown: decided");
        let error = if stops { CsError::Ok } else { CsError::Busy };
        out.reply(asker, AnyReply::Cfg(Reply::Command(Command::TryShutdown, error)));
        out.leave |= stops;
    }
}

/// Handlers of delivered messages.
impl Cfg {
    /// Handles a cfg message that the ring has delivered. `false` is returned if the message was dropped.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        sender: NodeId,
        message: &Bytes,
        effectiveness: Effectiveness,
        (map, out): (&mut Map, &mut Outbox),
    ) -> bool {
        let me = self.nodes.node();
        let ordered = match CfgMessage::decode(message) {
            Ok(ordered) => ordered,
            Err(error) => {
                trace!(node = %sender, %error, "dropped");
                return false;
            }
        };
        let finished = match ordered {
            CfgMessage::Kill { target, reason } => return self.on_kill(sender, target, reason, out),
            // Otherwise not all members may have the request, and another one could restart, too.
            CfgMessage::Restart(target)
                if effectiveness == Effectiveness::Certain && self.has_member(target) =>
            {
                info!(node = %target.node, by = %sender, "restart of a node requested");
                self.restarts.on_request(now, target, (me, self.objection_to_stop().is_some()), out);
                None
            }
            CfgMessage::Restart(_) => None,
            CfgMessage::RestartAnswer(answer) => {
                if self.restarts.on_answer(sender, answer, me, out) {
                    out.effects.push_back(Effect::Restart);
                    out.leave = true;
                }
                None
            }
            // Otherwise not all members may have the announcement, and the ring ends anyway.
            CfgMessage::ExpectPause { target, seconds } => {
                let ring = self.ring_id().filter(|_| effectiveness == Effectiveness::Certain);
                if let Some(ring) = ring.filter(|_| self.has_member(target)) {
                    let lasts = Duration::from_secs(seconds.min(PAUSE_SECONDS_MAX).into());
                    self.pauses.deliver(ExpectedPause { ring, by: sender, member: target, lasts });
                }
                None
            }
            CfgMessage::Admit(node) => {
                out.admitted = Some(node);
                out.events.push(NodeEvent::Admitted { node, by: sender });
                None
            }
            CfgMessage::Inspect => {
                out.effects.push_back(Effect::Inspect);
                None
            }
            CfgMessage::Facts(facts) => {
                self.inspection.handle_facts(now, (sender, &facts), map, out);
                None
            }
            CfgMessage::Reload { number, proposal } => {
                let brings = match &proposal {
                    None => "nothing",
                    Some(Proposal::Key(_)) => "a cluster key",
                    Some(Proposal::File(_)) => "a configuration file",
                    Some(Proposal::Unknown(_)) => "something unknown",
                };
                info!(node = %sender, brings, "reload requested: checking the configuration");
                let is_current = effectiveness == Effectiveness::Certain;
                self.reload.on_request((sender, Delivered { number, proposal }), is_current, me);
                None
            }
            CfgMessage::State(state) => {
                published::key(map, sender, state.key);
                self.settlement.members.insert(sender, state);
                self.reload.on_state();
                None
            }
            CfgMessage::CheckVerdict { round, verdict } => {
                self.reload.on_verdict(now, sender, (round, verdict), me, out)
            }
        };
        self.on_finished(now, finished, map, out);
        true
    }

    /// A message was delivered during the sync, and is dropped. A request for a reload is repeated after the sync.
    pub(crate) fn handle_dropped(&mut self, sender: NodeId, message: &Bytes) {
        if let Ok(CfgMessage::Reload { number, proposal }) = CfgMessage::decode(message) {
            self.reload.on_request((sender, Delivered { number, proposal }), false, self.nodes.node());
        }
    }

    /// The announced pause that was delivered just now. Pass it back to [`settle_pause`](Self::settle_pause).
    pub(crate) fn take_pause(&mut self) -> Option<ExpectedPause> {
        self.pauses.take_delivered()
    }

    /// Decides about an announced pause. `can_wait`: without the member, the others keep quorum, and nobody else can have
    /// it.
    /// Returns whether the announcement takes effect.
    pub(crate) fn settle_pause(
        &mut self,
        pause: &ExpectedPause,
        can_wait: bool,
        map: &mut Map,
        out: &mut Outbox,
    ) -> bool {
        self.pauses.settle(pause, can_wait, self.nodes.node(), (map, out))
    }

    /// Ends the wait for a paused member.
    pub(crate) fn end_pause(&mut self, map: &mut Map) {
        self.pauses.on_over(map);
    }

    /// Sends this node's verdict, after the daemon has checked the configuration file. `obstacle`: why its votes cannot
    /// take effect in this ring.
    pub(crate) fn handle_checked(
        &mut self,
        check: CheckId,
        checked: Checked,
        obstacle: Option<String>,
        out: &mut Outbox,
    ) {
        let objection = match &checked {
            Checked::Unlisted => self.objection_to_stop(),
            Checked::Good(settings) => {
                self.dlm.objection_to_move(self.nodes.own_addresses(), &settings.addresses)
            }
            Checked::Bad(_) => None,
        };
        let checked = objection.map_or(checked, |line| Checked::Bad(vec![line]));
        self.reload.on_checked(check, checked, obstacle, out);
    }

    /// Takes the facts that the daemon has collected about this node, and sends them to the other members. They are used
    /// even if no ring delivers them.
    pub(crate) fn handle_inspected(&mut self, now: Instant, facts: String, map: &mut Map, out: &mut Outbox) {
        self.inspection.handle_facts(now, (self.nodes.node(), &facts), map, out);
        if self.ring.is_some() {
            out.messages.push_back(CfgMessage::Facts(facts).send());
        }
    }

    fn on_kill(&self, by: NodeId, target: Member, reason: String, out: &mut Outbox) -> bool {
        if !self.has_member(target) {
            return false;
        }
        warn!(node = %target.node, %by, reason, "node is killed");
        if target.node == self.nodes.node() {
            out.effects.push_back(Effect::Killed { by, reason });
        }
        true
    }

    fn on_finished(&mut self, now: Instant, finished: Option<Finished>, map: &mut Map, out: &mut Outbox) {
        let Some(Finished { clients, command, by, outcome, unconfirmed }) = finished else { return };
        if let Some(command) = unconfirmed {
            self.settlement.expect(now, command);
        }
        let error = match &outcome {
            ReloadOutcome::Applied(_) | ReloadOutcome::Postponed(_) => CsError::Ok,
            ReloadOutcome::Refused(_) => CsError::InvalidParam,
            ReloadOutcome::NoQuorum(..) => CsError::FailedOperation,
            ReloadOutcome::InDoubt => CsError::Interrupt,
            ReloadOutcome::Interrupted => CsError::TryAgain,
            ReloadOutcome::GivenUp => CsError::Timeout,
        };
        match outcome {
            ReloadOutcome::Applied(settings) => {
                out.events.push(NodeEvent::ReloadApplied { by });
                let key = settings.links.cluster_key();
                out.events.extend(
                    (key != self.settlement.own.key)
                        .then_some(NodeEvent::KeyChanged { fingerprint: key, is_adopted: false }),
                );
                self.adopt(&settings, map);
                for (&node, state) in &mut self.settlement.members {
                    state.key = key;
                    published::key(map, node, key);
                }
                published::forget(map);
                out.reconfigure = Some(settings);
            }
            ReloadOutcome::Postponed(leaving) => {
                let nodes = leaving.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
                warn!(
                    nodes,
                    "reload: nodes that are not in the new node list are still running; the new configuration takes effect \
                     when corosync has stopped on them"
                );
                published::postponed(map, &nodes);
            }
            ReloadOutcome::Refused(reasons) => refuse(by, error, &reasons, (map, out)),
            ReloadOutcome::NoQuorum(node, reason) => {
                refuse(by, error, &BTreeMap::from([(node, vec![reason])]), (map, out));
            }
            ReloadOutcome::InDoubt => {
                warn!(
                    "reload interrupted at its last step: not applied on this node, but other nodes may have applied it"
                );
            }
            ReloadOutcome::Interrupted => {
                warn!("reload refused: the membership kept changing; configuration unchanged");
                published::refused(map, error, &BTreeMap::new());
            }
            ReloadOutcome::GivenUp => {
                warn!("reload timed out: request not delivered; configuration unchanged");
            }
        }
        for client in clients {
            out.reply(client, AnyReply::Cfg(Reply::Command(command, error)));
        }
    }

    fn ring_id(&self) -> Option<RingId> {
        self.ring.as_ref().map(|ring| ring.ring)
    }

    /// The member with this node id.
    fn member(&self, nodeid: u32) -> Option<Member> {
        let mut members = self.ring.iter().flat_map(|ring| &ring.members);
        members.find(|member| member.node.get() == nodeid).copied()
    }

    fn has_member(&self, member: Member) -> bool {
        self.ring.as_ref().is_some_and(|ring| ring.members.contains(&member))
    }

    /// Why a command must not stop this node. Clients that want to be asked object while they have work on it.
    fn objection_to_stop(&self) -> Option<String> {
        let is_tracked = self.clients.values().any(|tracking| *tracking == ShutdownTracking::On);
        is_tracked.then(|| OBJECTION.to_owned()).or_else(|| self.dlm.objection_to_stop())
    }

    fn members(&self) -> Vec<NodeId> {
        self.ring.iter().flat_map(|ring| &ring.members).map(|member| member.node).collect()
    }
}

/// Asks all members to end flap damping for a node.
fn admit(nodeid: u32, out: &mut Outbox) -> CsError {
    let Some(node) = NodeId::new(nodeid) else { return CsError::InvalidParam };
    out.messages.push_back(CfgMessage::Admit(node).send());
    CsError::Ok
}

/// Logs and publishes why a reload was refused.
fn refuse(
    by: NodeId,
    error: CsError,
    reasons: &BTreeMap<NodeId, Vec<String>>,
    (map, out): (&mut Map, &mut Outbox),
) {
    for (node, lines) in reasons {
        lines.iter().for_each(|line| warn!(%node, "reload: {line}"));
    }
    let reason = reasons.values().flatten().next().cloned().unwrap_or_default();
    out.events.push(NodeEvent::ReloadRefused { by, nodes: reasons.keys().copied().collect(), reason });
    published::refused(map, error, reasons);
}
