//! Requests of votequorum's clients.

use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    votequorum::{DeviceName, Event, Info, InfoFlags, NodeState, Reply, Request},
};
use protocol::{Instant, NodeId};
use tracing::{debug, info};
use votes::{Change, Device, DeviceSettings, Refusal, Verdict};

use super::{Announcement, Votequorum, client_ring, message::VoteMessage, status};
use crate::node::outbox::{Outbox, RingNeed};

impl Votequorum {
    /// A client has connected.
    pub(crate) fn connect(&mut self, client: ClientId) {
        self.clients.insert(client, None);
    }

    /// A client has disconnected. A device that it has registered stays until it misses a poll.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.clients.remove(&client);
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
        if !self.clients.contains_key(&client) {
            debug!(client = client.0, "request of a client that is not connected to votequorum dropped");
            return;
        }
        let answer = match request {
            Request::GetInfo { nodeid } => {
                let info = self.info(now, nodeid).ok_or(CsError::NotExist);
                return out.reply(client, AnyReply::Votequorum(Reply::GetInfo(info)));
            }
            Request::SetExpected { expected_votes } => self.change(Change::Expected(expected_votes), out),
            Request::SetVotes { nodeid, votes } => {
                let node = if nodeid == 0 { self.this.get() } else { nodeid };
                self.change(Change::Votes { node, votes }, out)
            }
            Request::TrackStart { context, flags } => {
                if flags.wants_current() {
                    self.tell_current(now, client, context, out);
                }
                match self.clients.get_mut(&client) {
                    Some(Some(_)) => CsError::Exist,
                    Some(listening) => {
                        *listening = flags.wants_changes().then_some(context);
                        CsError::Ok
                    }
                    None => CsError::BadHandle,
                }
            }
            Request::TrackStop => match self.clients.get_mut(&client).and_then(Option::take) {
                Some(_) => CsError::Ok,
                None => CsError::NotExist,
            },
            Request::QdeviceRegister { name } => match self.register(client, name, out) {
                Ok(()) => return,
                Err(answer) => answer,
            },
            request => self.on_device_request(now, &request, out).err().unwrap_or(CsError::Ok),
        };
        status(client, answer, out);
    }

    /// Sends a client the present state. The members are those of the last synchronised configuration, which tracking
    /// clients have received, too.
    fn tell_current(&self, now: Instant, client: ClientId, context: u64, out: &mut Outbox) {
        let quorate = self.lease.is_valid(now);
        let Announcement { ring, members, .. } = self.latest(quorate);
        out.notify(client, Event::NodeList { context, ring, members });
        out.notify(client, Event::Quorum { quorate, context, nodes: self.entries() });
    }

    /// Sends a change of votes that an administrator has requested. It is checked here, and again by all members when
    /// it is delivered.
    pub(super) fn change(&mut self, change: Change, out: &mut Outbox) -> CsError {
        match self.check(&change) {
            Ok(()) => {
                self.multicast(&VoteMessage::Change(change), out);
                CsError::Ok
            }
            Err(error) => error,
        }
    }

    /// Checks a change of votes on this node.
    pub(super) fn check(&self, change: &Change) -> Result<(), CsError> {
        if !self.configuration.current {
            return Err(CsError::TryAgain);
        }
        self.node.check(change).map_err(|refusal| {
            info!(%refusal, "change of votes refused");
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
        let name = self.device.register(name.ok_or(CsError::InvalidParam)?, client)?;
        // During a sync the registration is held back; [`Votequorum::activate`] sends it.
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
                self.names.remove(&self.this);
                self.announce_device(out);
            }
            Request::QdeviceUpdate { old, new } => {
                self.device.check(old.as_ref())?;
                let new = new.clone().ok_or(CsError::InvalidParam)?;
                self.device.rename(new.clone());
                self.multicast(&VoteMessage::Register(new), out);
            }
            Request::QdevicePoll { name, cast_vote, ring } => {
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
    /// cannot be combined with a device.
    fn device_allowed(&self) -> Result<(), CsError> {
        let settings = self.node.settings();
        let excluded = settings.voter_set.two_node
            || settings.voter_set.tie_breaker.is_some()
            || settings.last_man_standing.is_some()
            || settings.downscale_floor.is_some();
        if excluded { Err(CsError::Access) } else { Ok(()) }
    }

    fn info(&self, now: Instant, nodeid: u32) -> Option<Info> {
        let nodeid = if nodeid == 0 { self.this.get() } else { nodeid };
        let (state, vote_report) = match self.seen.get(&nodeid) {
            Some((state, vote_report)) => (*state, vote_report),
            // Before its first ring, a node knows its own votes only, and counts none as present.
            None if nodeid == self.this.get() => (NodeState::Dead, self.node.own()),
            None => return None,
        };
        let verdict = match self.node.vote_state() {
            Some(vote_state) => vote_state.verdict(),
            None => Verdict { total: 0, ..votes::evaluate(std::slice::from_ref(vote_report)) },
        };
        let device = match state {
            NodeState::Dead => Device::default(),
            // A program on this node sees the effect of its calls at once, not only when the ring has delivered them.
            _ if nodeid == self.this.get() => {
                Device { votes: vote_report.device.votes, ..self.device.state() }
            }
            _ => vote_report.device,
        };
        let (settings, voter_set) = (self.node.settings(), &self.node.own().voter_set);
        let flags = InfoFlags::default()
            .with(InfoFlags::TWO_NODE, voter_set.two_node)
            .with(InfoFlags::QUORATE, self.lease.is_valid(now))
            .with(InfoFlags::WAIT_FOR_ALL, settings.wait_for_all)
            .with(InfoFlags::LAST_MAN_STANDING, settings.last_man_standing.is_some())
            .with(InfoFlags::AUTO_TIE_BREAKER, voter_set.tie_breaker.is_some())
            .with(InfoFlags::ALLOW_DOWNSCALE, settings.downscale_floor.is_some())
            .with(InfoFlags::QDEVICE_REGISTERED, device.registered)
            .with(InfoFlags::QDEVICE_ALIVE, device.alive)
            .with(InfoFlags::QDEVICE_CAST_VOTE, device.casts)
            .with(InfoFlags::QDEVICE_MASTER_WINS, device.master_wins);
        let votes = vote_report.voter_set.votes(nodeid).unwrap_or(vote_report.votes);
        let name = if nodeid == self.this.get() {
            self.device.name()
        } else {
            NodeId::new(nodeid).and_then(|node| self.names.get(&node))
        };
        Some(Info {
            nodeid,
            state,
            votes,
            expected_votes: vote_report.voter_set.expected,
            highest_expected: verdict.expected,
            total_votes: verdict.total,
            quorum: verdict.quorum,
            flags,
            qdevice_votes: device.votes,
            qdevice_name: name.cloned(),
        })
    }
}

/// What a request needs of the ring. Registrations and device states need no limit: only one message of each is on its
/// way at a time.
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
