//! The quorum device: corosync-qdevice as a local client, or the arbiters.
//!
//! Its vote counts only when the ring has delivered it, so that all members reach the same verdict.

mod arbiters;
mod arbitration;
mod local;
pub(crate) mod relay;
mod secrets;

use std::{collections::BTreeMap, time::Duration};

use api::DeviceLoss;
use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    votequorum::{DeviceName, Reply, Request},
};
use protocol::{
    Instant, Member, NodeId,
    arbiter::{ArbiterKeyId, ArbiterSecret, Standing},
};
use tracing::info;
use votes::{
    Change, Device, DeviceSettings, KeptVote, NodeVotes, Settings, VoteState, lease::QuorumLease,
};

pub(super) use self::arbitration::Situation;
use self::{
    arbiters::Arbiters,
    arbitration::{ArbiterVote, Arbitration},
    local::LocalDevice,
    secrets::Credential,
};
use super::{message::VoteMessage, route::Route};
use crate::{
    event::client_ring,
    node::{effect::Effect, outbox::Outbox, settings::ArbiterList, time_limits::earlier},
};

/// This node's quorum device, and the names of the members' devices.
#[derive(Debug)]
pub(super) struct QuorumDevice {
    this: Member,
    local: LocalDevice,
    /// The arbiters of the configuration file.
    listed: ArbiterList,
    /// The arbiters of the voter set, which differ from those of the file while a change waits.
    /// `None`: the device is a client, if there is one.
    arbitration: Option<Arbitration>,
    /// The devices that the members have registered.
    names: BTreeMap<NodeId, DeviceName>,
}

impl QuorumDevice {
    pub(super) fn new(this: Member, settings: &Settings, listed: &ArbiterList) -> Self {
        Self {
            this,
            local: LocalDevice::new(settings.device.as_ref()),
            listed: listed.clone(),
            arbitration: None,
            names: BTreeMap::new(),
        }
    }

    /// The state of this node's device. The members may not know it yet.
    pub(super) fn state(&self) -> Device {
        self.local.state()
    }

    /// The name of this node's device.
    pub(super) fn name(&self) -> Option<&DeviceName> {
        self.local.name()
    }

    /// The name under which any member has registered its device. There is only one.
    pub(super) fn shared_name(&self) -> Option<&DeviceName> {
        self.name().or(self.names.values().next())
    }

    pub(super) fn reconfigure(
        &mut self,
        settings: &Settings,
        listed: &ArbiterList,
        route: Route,
        out: &mut Outbox,
    ) {
        self.listed = listed.clone();
        // An administrator may have copied a missing file.
        for secret in listed.arbiters.iter().filter_map(|it| it.secret.as_ref()) {
            self.use_secret(secret);
        }
        // Or deleted one, which would show only when this node has to start alone.
        for missing in listed.arbiters.iter().filter(|it| it.secret.is_none()) {
            let credential = self.credentials().find(|it| it.id() == missing.id);
            if let Some(secret) = credential.and_then(|it| it.secret()) {
                out.effect(Effect::StoreArbiterSecret(missing.id, secret.clone()));
            }
        }
        if self.local.configure(settings.device.as_ref()) {
            self.announce(route, out);
        }
    }

    /// A ring is installed. Returns the state for this node's report: the device has not voted for
    /// it.
    pub(super) fn begin_sync(&mut self) -> Device {
        self.local.ask_again();
        self.state()
    }

    /// The members have reported these devices in the sync.
    pub(super) fn set_names(&mut self, names: BTreeMap<NodeId, DeviceName>) {
        self.names = names;
    }

    /// The sync is complete: sends what has happened during it, and waits for the device's vote.
    pub(super) fn complete_sync(
        &mut self,
        now: Instant,
        node: &NodeVotes,
        route: Route,
        out: &mut Outbox,
    ) {
        self.local.await_poll(now + sync_timeout(node.settings()));
        if let Some(name) = self.local.registering() {
            route.multicast(&VoteMessage::Register(name.clone()), out);
        }
        // The device has changed since this node's report, and `announce` sends nothing in a sync.
        if node.own().device != self.state() {
            self.announce(route, out);
        }
    }

    /// A member's registration was delivered. All members must use the same name.
    pub(super) fn handle_registration(
        &mut self,
        sender: NodeId,
        name: &DeviceName,
        route: Route,
        out: &mut Outbox,
    ) {
        let is_taken = self
            .names
            .iter()
            .any(|(node, known)| *node != sender && known != name);
        if !is_taken {
            self.names.insert(sender, name.clone());
            info!(node = %sender, device = %name, "quorum device registered");
        }
        if sender == self.this.node {
            if let Some(client) = self.local.registered(name, is_taken) {
                let code = if is_taken {
                    CsError::Exist
                } else {
                    CsError::Ok
                };
                out.reply(client, AnyReply::Votequorum(Reply::Status(code)));
            }
            self.announce(route, out);
        }
    }

    /// A member's new name for the device was delivered. It applies to all members.
    pub(super) fn handle_rename(&mut self, name: &DeviceName) {
        for known in self.names.values_mut() {
            known.clone_from(name);
        }
        if self.name().is_some() {
            self.local.rename(name.clone());
        }
    }

    /// The state of a member's device was delivered.
    pub(super) fn handle_state(
        &mut self,
        sender: NodeId,
        state: Device,
        route: Route,
        out: &mut Outbox,
    ) {
        if !state.registered {
            self.names.remove(&sender);
        }
        if sender != self.this.node {
            return;
        }
        if let Some(standing) = self.standing() {
            standing.end_round();
        }
        // A newer state may have waited for this delivery: see `announce`.
        if self.local.announced() {
            self.announce(route, out);
        }
    }

    /// Sends the device's state to the members. If an earlier state is still in transit, this one
    /// follows it. During a sync they would drop it, so it follows the sync then.
    ///
    /// The message also serves as the round of [`Standing`].
    fn announce(&mut self, route: Route, out: &mut Outbox) {
        if route.is_current()
            && let Some(state) = self.local.announce()
        {
            route.change(Change::Device(state), out);
            if let Some(standing) = self.standing() {
                standing.begin_round();
            }
        }
    }

    /// Tells administrators if the device has begun or ceased to vote for this node. `missed`: why its
    /// vote is withheld, if that costs quorum.
    pub(super) fn report_news(&mut self, missed: Option<DeviceLoss>, out: &mut Outbox) {
        out.events(self.local.news(missed));
    }

    pub(super) fn handle_timeout(&mut self, now: Instant, route: Route, out: &mut Outbox) {
        if self.local.handle_timeout(now) {
            self.announce(route, out);
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        earlier(
            self.local.deadline(),
            self.arbiters().map(Arbiters::poll_timeout),
        )
    }

    pub(super) fn check_invariants(&self) {
        let state = self.state();
        assert_eq!(
            state.arbiters,
            self.arbiters_id(),
            "a vote names the arbiters that cast it"
        );
        assert_eq!(state.registered, self.name().is_some());
        assert!(
            !state.casts || state.registered && state.alive && state.polled,
            "a vote is from a live device, for this ring: {state:?}"
        );
    }
}

/// Requests of corosync-qdevice.
impl QuorumDevice {
    /// Its vote does not count on this node for this reason, or with `None` it does again.
    pub(super) fn withhold(&mut self, reason: Option<DeviceLoss>, route: Route, out: &mut Outbox) {
        if self.local.withhold(reason) {
            self.announce(route, out);
        }
    }

    /// Why this node does not cast the vote that it has been given for the installed ring.
    pub(super) fn withheld(&self) -> Option<DeviceLoss> {
        self.local.withheld()
    }

    /// Whether it has answered for the installed ring, and has no vote for this node.
    pub(super) fn is_refused(&self) -> bool {
        self.local.is_refused()
    }

    pub(super) fn follow_lease(&mut self, now: Instant, lease: &QuorumLease) {
        self.local.follow_lease(now, lease);
    }

    pub(super) fn kept_vote(&self) -> KeptVote {
        self.local.kept_vote()
    }

    /// Whether this node casts the vote, or a message that says so is in transit.
    pub(super) fn is_casting(&self) -> bool {
        self.local.is_casting()
    }

    /// Returns the status for the reply. `None`: the reply follows when a registration is
    /// delivered.
    pub(super) fn handle_request(
        &mut self,
        now: Instant,
        client: ClientId,
        request: Request,
        settings: &Settings,
        route: Route,
        out: &mut Outbox,
    ) -> Option<CsError> {
        // Each of these decides a tie in its own way, so it could choose another side than the
        // device.
        let rules = settings.voter_set.rules();
        if rules.two_node
            || rules.tie_breaker.is_some()
            || settings.last_man_standing.is_some()
            || settings.downscale_floor.is_some()
            || self.arbitration.is_some()
        {
            return Some(CsError::Access);
        }
        let Request::QdeviceRegister { name: Some(name) } = request else {
            let result = self.update(now, request, settings, route, out);
            return Some(result.err().unwrap_or(CsError::Ok));
        };
        match self.local.register(name, client) {
            Ok(name) if route.is_current() => route.multicast(&VoteMessage::Register(name), out),
            // The end of the sync sends it.
            Ok(_) => {}
            Err(status) => return Some(status),
        }
        None
    }

    /// Handles a request for a registered device, and tells the members if its state has changed.
    fn update(
        &mut self,
        now: Instant,
        request: Request,
        settings: &Settings,
        route: Route,
        out: &mut Outbox,
    ) -> Result<(), CsError> {
        let before = self.state();
        match request {
            Request::QdeviceUnregister { name } => {
                self.local.check(name.as_ref())?;
                self.local.unregister();
                self.names.remove(&self.this.node);
            }
            Request::QdeviceUpdate { old, new } => {
                self.local.check(old.as_ref())?;
                let new = new.ok_or(CsError::InvalidParam)?;
                self.local.rename(new.clone());
                route.multicast(&VoteMessage::Rename(new), out);
            }
            Request::QdevicePoll {
                name,
                cast_vote,
                ring,
            } => {
                if self.name().is_none() {
                    return Err(CsError::NotExist);
                }
                if !cast_vote {
                    self.local.note_gap();
                }
                // A vote for an earlier ring says nothing about this one.
                if route.ring().as_ref().map(client_ring) != Some(ring) {
                    return Err(CsError::MessageError);
                }
                self.local.check(name.as_ref())?;
                let timeout = settings
                    .device
                    .map_or(DeviceSettings::TIMEOUT, |device| device.timeout);
                self.local.poll(now, cast_vote, timeout);
            }
            Request::QdeviceMasterWins { name, allow } => {
                self.local.check(name.as_ref())?;
                self.local.set_master_wins(allow);
            }
            _ => return Err(CsError::InvalidParam),
        }
        if self.state() != before {
            self.announce(route, out);
        }
        Ok(())
    }

    /// The daemon runs again after a pause of this `length`.
    pub(super) fn handle_pause(&mut self, now: Instant, length: Duration, settings: &Settings) {
        if let Some(device) = settings.device {
            self.local.handle_pause(now, length, device.timeout);
        }
    }

    /// A client has disconnected. A device that it has registered stays until it misses a poll.
    pub(super) fn disconnect(&mut self, client: ClientId) {
        self.local.forget(client);
    }
}

/// The arbiters as the device.
impl QuorumDevice {
    pub(super) fn arbiters(&self) -> Option<&Arbiters> {
        self.arbitration.as_ref().map(Arbitration::arbiters)
    }

    pub(super) fn arbitration_mut(&mut self) -> Option<&mut Arbitration> {
        self.arbitration.as_mut()
    }

    fn standing(&mut self) -> Option<&mut Standing> {
        Some(&mut self.arbitration.as_mut()?.arbiters_mut().terms.standing)
    }

    /// See [`votes::Rules::arbiters`].
    fn arbiters_id(&self) -> u64 {
        self.arbiters().map_or(0, Arbiters::id)
    }

    /// The voter sets or the file may name other arbiters now. Returns whether others vote from now
    /// on.
    pub(super) fn select_arbiters(
        &mut self,
        node: &NodeVotes,
        route: Route,
        out: &mut Outbox,
    ) -> bool {
        self.arbitration =
            Arbitration::select(self.arbitration.take(), self.this, node, &self.listed);
        if !self.local.use_arbiters(self.arbiters_id()) {
            return false;
        }
        // The old device is unregistered now. During a sync, the members would drop a registration.
        self.names.remove(&self.this.node);
        if route.is_current()
            && let Some(name) = self.name()
        {
            route.multicast(&VoteMessage::Register(name.clone()), out);
        }
        self.announce(route, out);
        true
    }

    /// Tells the members if the arbiters have begun or ceased to vote for their ring.
    pub(super) fn report_arbiters(
        &mut self,
        now: Instant,
        node: &NodeVotes,
        lease: &QuorumLease,
        route: Route,
        out: &mut Outbox,
    ) {
        // Ask the other members, if there are any, for the arbiter secrets that this node lacks.
        if node.members().len() > 1 {
            self.credentials()
                .for_each(|it| it.request(now, route, out));
        }
        if route.is_current()
            && let Some(arbitration) = &mut self.arbitration
            && let Some(votes) = node.vote_state()
        {
            let is_alive = arbitration.arbiters().is_alive(now);
            let ArbiterVote { casts, is_final } = arbitration.vote(now, votes, lease);
            if self.local.report_arbiters(is_alive, casts, is_final) || arbitration.wants_round() {
                self.announce(route, out);
            }
        }
    }

    /// The view of these members is announced. Returns until when arbiters protect its lease.
    pub(super) fn begin_view(&mut self, now: Instant, votes: &VoteState) -> Instant {
        match &mut self.arbitration {
            Some(arbitration) => arbitration.begin_view(now, votes),
            None => Instant::ZERO,
        }
    }
}

/// The secrets of the arbiters: see [`secrets`].
impl QuorumDevice {
    /// A member lacks a secret.
    pub(super) fn share_secret(
        &mut self,
        now: Instant,
        id: ArbiterKeyId,
        route: Route,
        out: &mut Outbox,
    ) {
        if let Some(credential) = self.credentials().find(|it| it.id() == id) {
            credential.share(now, route, out);
        }
    }

    /// A member has sent a secret. The node uses it only when it is on the disk. Otherwise all would
    /// look well until the node has to start alone.
    pub(super) fn handle_secret(&mut self, secret: ArbiterSecret, out: &mut Outbox) {
        let id = secret.key(&self.listed.cluster_name).id();
        if self.credentials().any(|it| it.lacks(id)) {
            out.effect(Effect::StoreArbiterSecret(id, secret));
        }
    }

    /// A secret is on the disk.
    pub(super) fn use_secret(&mut self, secret: &ArbiterSecret) {
        if let Some(arbitration) = &mut self.arbitration {
            arbitration
                .arbiters_mut()
                .use_secret(secret, &self.listed.cluster_name);
        }
    }

    fn credentials(&mut self) -> impl Iterator<Item = &mut Credential> {
        let arbiters = self.arbitration.iter_mut().map(Arbitration::arbiters_mut);
        arbiters.flat_map(Arbiters::credentials)
    }
}

/// How long a quorum device may take to vote for a new configuration.
pub(super) fn sync_timeout(settings: &Settings) -> Duration {
    settings
        .device
        .map_or(DeviceSettings::SYNC_TIMEOUT, |device| device.sync_timeout)
}
