//! Commands to all daemons, from the admin API and from libcfg. Each is an ordered message.
//!
//! A reload takes two rounds ([`reload`]), and its effects on the disks are confirmed ([`settlement`]). Members restart one at
//! a time ([`restart`]), and wait for a member whose pause was announced ([`announced_pause`]). A command does not depend on its
//! client: each gets exactly one outcome, unless the node stops.

mod announced_pause;
#[cfg(fuzzing)]
pub(crate) mod fuzzing;
mod message;
pub(crate) mod query;
mod reload;
mod restart;
mod settlement;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use api::{Command, Error, ErrorKind, Invitation, NodeEvent, PAUSE_SECONDS_MAX};
use bytes::Bytes;
use ipc::message::{ClientId, CsError, Reply, cfg};
use protocol::{
    Instant, Member, NodeId, RingId,
    links::{Addresses, LinkSettings},
    mutant,
};
use tracing::{info, trace, warn};

pub use self::restart::Supervisor;
use self::{
    announced_pause::PauseAnnouncements,
    message::{AdminMessage, MemberState},
    reload::{Delivered, Finished, Reload, ReloadOutcome},
    restart::Restarts,
    settlement::Settlement,
};
pub(crate) use self::{restart::Dependents, settlement::VoteFacts};
use crate::{
    change::published,
    cmap::Map,
    node::{
        effect::{CheckId, Checked, CommandId, Effect, FileProposal, KeyProposal, Proposal},
        installed_file::InstalledFile,
        outbox::{Action, ExpectedPause, Outbox, Requester, RingNeed, cs_error},
        settings::{Digest, ExecutiveSettings},
        sync::{Completion, Effectiveness},
    },
};

/// The admin service of one node.
#[derive(Debug)]
pub(crate) struct Admin {
    node: NodeId,
    addresses: Addresses,
    /// The other nodes of the node list.
    peers: Vec<NodeId>,
    dependents: Dependents,
    reload: Reload,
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

/// The largest configuration file that fits into an ordered message.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// Which part of the ring's queue a command needs.
pub(crate) fn ring_need(command: &Command) -> RingNeed {
    match command {
        Command::Invite(_) | Command::Revoke { .. } => RingNeed::Nothing,
        _ => RingNeed::Configuration,
    }
}

impl Admin {
    /// The service of a node that other nodes reach at `addresses`.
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
            node: links.node,
            addresses: addresses.clone(),
            peers: links.peers.iter().map(|peer| peer.node).collect(),
            dependents: Dependents::default(),
            reload: Reload::default(),
            restarts: Restarts::default(),
            pauses: PauseAnnouncements::default(),
            ring: None,
            settlement: Settlement::new(links.node, own),
            text: Bytes::new(),
            is_retired: false,
        }
    }

    /// Declares what starts this daemon again.
    pub(crate) fn set_supervisor(&mut self, supervisor: Supervisor) {
        self.restarts.supervisor = supervisor;
    }

    /// Asks whether the other members would lose quorum without this node. Call it before each delivered message.
    pub(crate) fn set_needed_for_quorum(&mut self, is_needed: impl FnOnce(NodeId) -> bool) {
        self.restarts.is_needed = is_needed(self.node);
    }

    /// Sets what depends on this daemon. Call it before anything that could stop the node or change its addresses.
    pub(crate) fn set_dependents(&mut self, dependents: Dependents) {
        self.dependents = dependents;
    }

    /// Removes a client of libcfg whose connection is gone. Its reload continues.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.reload.forget(Requester::Cfg(client));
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
        self.settlement
            .members
            .extend(MemberState::decode(part).ok().map(|state| (sender, state)));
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
            let differences = self.settlement.own.settings.differences(state.settings);
            if !differences.is_empty() {
                let sections = differences.join(", ");
                warn!(%node, sections, "node runs with a different configuration: reload it on all nodes");
            }
        }
        self.ring = Some(completion.clone());
        self.restarts.on_ring(&completion.members, out);
        self.pauses.on_ring(out);
        let survivors: Vec<NodeId> = completion
            .survivors
            .iter()
            .map(|member| member.node)
            .collect();
        let finished = self.reload.resume(now, &survivors, self.node, out);
        self.on_finished(now, finished, map, out);
    }

    /// Takes the steps that are due. Call this in a synchronised ring, after anything that concerns reloads or votes. Returns
    /// whether quorum must be forced now.
    #[must_use]
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        votes: &VoteFacts<'_>,
        out: &mut Outbox,
    ) -> bool {
        let Some(ring) = self.ring_id() else {
            return false;
        };
        let (me, members) = (self.node, self.members());
        let ring = (ring, members.as_slice());
        if let Some(agreement) = self.settlement.agreement(ring, votes) {
            self.settlement.own.file.agreement = Some(agreement);
            out.push(Action::Agree(InstalledFile {
                text: self.text.clone(),
                ..self.settlement.own.file.clone()
            }));
        }
        self.settlement.own.stored_votes = votes.stored;
        self.settlement.report(out);
        let forces = self.settlement.confirm(ring, votes, out);
        if !self.is_retired
            && self.settlement.is_removed(&members, votes)
            && self.dependents.objection_to_stop().is_none()
        {
            warn!("this node is removed from the cluster: leaving");
            out.effect(Effect::Retire);
            self.is_retired = true;
            out.push(Action::Leave);
        }
        self.reload.apply_postponed(now, &members, votes, (me, out));
        let objection = |by, proposal: &Proposal| self.settlement.objection(by, proposal);
        let others = self
            .peers
            .iter()
            .filter(|node| !votes.voters.contains(node));
        let is_listed = |node: &&NodeId| !mutant!(KeyWithoutVoters) || self.peers.contains(node);
        let listed: Vec<NodeId> = others
            .chain(votes.voters)
            .filter(is_listed)
            .copied()
            .collect();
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
    pub(crate) fn adopt(&mut self, settings: &ExecutiveSettings) {
        let own = &mut self.settlement.own;
        (own.settings, own.key) = (Digest::of(settings), settings.links.cluster_key());
    }

    /// Replaces the list of nodes after a reload.
    pub(crate) fn reconfigure(&mut self, settings: &ExecutiveSettings) {
        self.addresses.clone_from(&settings.addresses);
        self.peers = settings.links.peers.iter().map(|peer| peer.node).collect();
    }

    /// Handles expired timers.
    pub(crate) fn handle_timeout(&mut self, now: Instant, map: &mut Map, out: &mut Outbox) {
        let finished = self.reload.handle_timeout(now, self.node, out);
        self.on_finished(now, finished, map, out);
        self.settlement.handle_timeout(now, out);
        self.restarts.handle_timeout(now, out);
        self.pauses.handle_timeout(now, out);
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let others = [
            self.reload.poll_timeout(),
            self.restarts.poll_timeout(),
            self.pauses.poll_timeout(),
        ];
        others
            .into_iter()
            .chain([self.settlement.poll_timeout()])
            .flatten()
            .min()
    }
}

/// Handlers of commands.
impl Admin {
    /// Starts a command, other than [`Command::ForceQuorum`]. [`Effect::Outcome`] follows.
    ///
    /// # Errors
    /// It is refused at once.
    pub(crate) fn handle_command(
        &mut self,
        now: Instant,
        id: CommandId,
        command: Command,
        out: &mut Outbox,
    ) -> Result<(), Error> {
        let absent = |node| {
            Error::new(
                ErrorKind::Refused,
                format!("node {node} is not in the ring"),
            )
        };
        let member = |node| self.member(node).ok_or_else(|| absent(node));
        match command {
            Command::Reload => self
                .reload
                .ask(now, Some(Requester::Admin(id)), None, out)?,
            Command::ReplaceConfig { text, .. } if text.len() > TEXT_BYTES_MAX => {
                let message = format!("the file has more than {TEXT_BYTES_MAX} bytes");
                return Err(Error::new(ErrorKind::BadRequest, message));
            }
            Command::ReplaceConfig { text, force } => {
                info!("cluster-wide configuration change requested by a client");
                let file = FileProposal {
                    text: text.into(),
                    base: self.settlement.own.settings.parts(),
                    force,
                };
                self.reload.ask(
                    now,
                    Some(Requester::Admin(id)),
                    Some(Proposal::File(file)),
                    out,
                )?;
            }
            Command::RotateKey { force } => {
                info!("key rotation requested by a client");
                out.effect(Effect::DrawKey { command: id, force });
            }
            Command::Invite(invitation) => out.effect(Effect::Invite(id, invitation)),
            Command::Revoke { name } => {
                out.effect(Effect::Invite(
                    id,
                    Invitation {
                        name,
                        ..Invitation::default()
                    },
                ));
            }
            Command::Restart { node } => {
                let target = member(node)?;
                self.restarts.ask(now, id, target, out)?;
            }
            Command::ExpectPause { node, seconds } => {
                let target = member(node)?;
                self.pauses.ask(now, id, (target, seconds), out)?;
            }
            Command::Admit { node } => {
                let listed = self
                    .peers
                    .iter()
                    .chain([&self.node])
                    .find(|listed| listed.get() == node);
                let unknown = || {
                    Error::new(
                        ErrorKind::Refused,
                        format!("node {node} is not in the node list"),
                    )
                };
                let node = *listed.ok_or_else(unknown)?;
                out.send(AdminMessage::Admit(node).send());
                out.conclude(id, Ok(()));
            }
            Command::ForceQuorum => unreachable!("the quorum provider handles it"),
        }
        Ok(())
    }

    /// Starts a reload for a client of libcfg, or for a signal.
    pub(crate) fn reload(&mut self, now: Instant, client: Option<ClientId>, out: &mut Outbox) {
        let requester = client.map(Requester::Cfg);
        if let (Err(error), Some(requester)) =
            (self.reload.ask(now, requester, None, out), requester)
        {
            out.conclude(requester, Err(error));
        }
    }

    /// Sends a new cluster key to all nodes. `None`: the cluster has none.
    pub(crate) fn handle_key(
        &mut self,
        now: Instant,
        id: CommandId,
        key: Option<KeyProposal>,
        out: &mut Outbox,
    ) {
        let no_key =
            "the cluster has no key: create one with corosync-keygen, and copy it to all nodes";
        let started = key
            .ok_or(Error::new(ErrorKind::Refused, no_key))
            .and_then(|key| {
                self.reload
                    .ask(now, Some(id.into()), Some(Proposal::Key(key)), out)
            });
        if started.is_err() {
            out.conclude(id, started);
        }
    }

    /// Makes the daemon of a member exit, for a client of libcfg.
    pub(crate) fn kill(&self, client: ClientId, nodeid: u32, reason: String, out: &mut Outbox) {
        let code = self.member(nodeid).map_or(CsError::NotExist, |target| {
            info!(node = nodeid, reason, "node kill requested by a client");
            out.send(AdminMessage::Kill { target, reason }.send());
            CsError::Ok
        });
        out.reply(
            client,
            Reply::Cfg(cfg::Reply::Command(cfg::Command::KillNode, code)),
        );
    }
}

/// Handlers of delivered messages.
impl Admin {
    /// Handles a message that the ring has delivered. `false` is returned if the message was dropped.
    pub(crate) fn handle_message(
        &mut self,
        now: Instant,
        sender: NodeId,
        message: &Bytes,
        effectiveness: Effectiveness,
        (map, out): (&mut Map, &mut Outbox),
    ) -> bool {
        let me = self.node;
        let ordered = match AdminMessage::decode(message) {
            Ok(ordered) => ordered,
            Err(error) => {
                trace!(node = %sender, %error, "dropped");
                return false;
            }
        };
        let finished = match ordered {
            AdminMessage::Kill { target, reason } => {
                return self.on_kill(sender, target, reason, out);
            }
            // Otherwise not all members may have the request, and another one could restart, too.
            AdminMessage::Restart(target)
                if effectiveness == Effectiveness::Certain && self.has_member(target) =>
            {
                info!(node = %target.node, by = %sender, "restart of a node requested");
                self.restarts
                    .on_request(now, target, (me, &self.dependents), out);
                None
            }
            AdminMessage::Restart(_) => None,
            AdminMessage::RestartAnswer(answer) => {
                self.restarts.on_answer(sender, answer, me, out);
                None
            }
            // Otherwise not all members may have the announcement, and the ring ends anyway.
            AdminMessage::ExpectPause { target, seconds } => {
                let ring = self
                    .ring_id()
                    .filter(|_| effectiveness == Effectiveness::Certain);
                if let Some(ring) = ring.filter(|_| self.has_member(target)) {
                    let lasts = Duration::from_secs(seconds.min(PAUSE_SECONDS_MAX).into());
                    self.pauses.deliver(ExpectedPause {
                        ring,
                        by: sender,
                        member: target,
                        lasts,
                    });
                }
                None
            }
            AdminMessage::Admit(node) => {
                out.push(Action::Admit(node));
                out.event(NodeEvent::Admitted {
                    target: node.get(),
                    by: sender.get(),
                });
                None
            }
            AdminMessage::Reload { number, proposal } => {
                let brings = match &proposal {
                    None => "nothing",
                    Some(Proposal::Key(_)) => "a cluster key",
                    Some(Proposal::File(_)) => "a configuration file",
                    Some(Proposal::Unknown(_)) => "something unknown",
                };
                info!(node = %sender, brings, "reload requested: checking the configuration");
                let is_current = effectiveness == Effectiveness::Certain;
                self.reload
                    .on_request((sender, Delivered { number, proposal }), is_current, me);
                None
            }
            AdminMessage::State(state) => {
                self.settlement.members.insert(sender, state);
                self.reload.on_state();
                None
            }
            AdminMessage::CheckVerdict { round, verdict } => {
                self.reload
                    .on_verdict(now, sender, (round, verdict), me, out)
            }
        };
        self.on_finished(now, finished, map, out);
        true
    }

    /// A message was delivered during the sync, and is dropped. A request for a reload is repeated after the sync.
    pub(crate) fn handle_dropped(&mut self, sender: NodeId, message: &Bytes) {
        if let Ok(AdminMessage::Reload { number, proposal }) = AdminMessage::decode(message) {
            self.reload
                .on_request((sender, Delivered { number, proposal }), false, self.node);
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
        out: &mut Outbox,
    ) -> bool {
        self.pauses.settle(pause, can_wait, self.node, out)
    }

    /// Ends the wait for a paused member.
    pub(crate) fn end_pause(&mut self) {
        self.pauses.on_over();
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
            Checked::Unlisted => self.dependents.objection_to_stop(),
            Checked::Good(settings) => crate::dlm::objection_to_move(
                &self.dependents.dlm,
                &self.addresses,
                &settings.addresses,
            ),
            Checked::Bad(_) => None,
        };
        let checked = objection.map_or(checked, |line| Checked::Bad(vec![line]));
        self.reload.on_checked(check, checked, obstacle, out);
    }

    fn on_kill(&self, by: NodeId, target: Member, reason: String, out: &mut Outbox) -> bool {
        if !self.has_member(target) {
            return false;
        }
        warn!(node = %target.node, %by, reason, "node is killed");
        if target.node == self.node {
            out.effect(Effect::Killed { by, reason });
        }
        true
    }

    fn on_finished(
        &mut self,
        now: Instant,
        finished: Option<Finished>,
        map: &mut Map,
        out: &mut Outbox,
    ) {
        let Some(Finished {
            requesters,
            by,
            outcome,
            unconfirmed,
        }) = finished
        else {
            return;
        };
        if let Some(command) = unconfirmed {
            self.settlement.expect(now, command);
        }
        let result = outcome.result();
        let error = cs_error(&result);
        match outcome {
            ReloadOutcome::Applied(settings) => {
                out.event(NodeEvent::Reloaded { by: by.get() });
                let key = settings.links.cluster_key();
                out.events(
                    (key != self.settlement.own.key).then_some(NodeEvent::KeyChanged {
                        fingerprint: key.to_string(),
                        is_adopted: false,
                    }),
                );
                self.adopt(&settings);
                self.settlement
                    .members
                    .values_mut()
                    .for_each(|state| state.key = key);
                published::forget(map);
                out.push(Action::Reconfigure(settings));
            }
            ReloadOutcome::Postponed(leaving) => {
                let nodes = leaving
                    .iter()
                    .map(ToString::to_string)
                    .collect::<Vec<_>>()
                    .join(", ");
                warn!(
                    nodes,
                    "reload: nodes that are not in the new node list are still running; the new configuration takes effect \
                     when corosync has stopped on them"
                );
                published::postponed(map, &nodes);
            }
            ReloadOutcome::Refused(reasons) => refuse(by, error, &reasons, (map, out)),
            ReloadOutcome::NoQuorum(node, reason) => {
                refuse(
                    by,
                    error,
                    &BTreeMap::from([(node, vec![reason])]),
                    (map, out),
                );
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
        requesters
            .into_iter()
            .for_each(|requester| out.conclude(requester, result.clone()));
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
        self.ring
            .as_ref()
            .is_some_and(|ring| ring.members.contains(&member))
    }

    fn members(&self) -> Vec<NodeId> {
        self.ring
            .iter()
            .flat_map(|ring| &ring.members)
            .map(|member| member.node)
            .collect()
    }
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
    let reason = reasons
        .values()
        .flatten()
        .next()
        .cloned()
        .unwrap_or_default();
    out.event(NodeEvent::ReloadRefused {
        by: by.get(),
        nodes: reasons.keys().map(|node| node.get()).collect(),
        reason,
    });
    published::refused(map, error, reasons);
}
