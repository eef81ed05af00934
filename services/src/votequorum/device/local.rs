//! The quorum device of this node: a local client that registers and must then poll regularly, or
//! the arbiters.

use std::time::Duration;

use api::{DeviceLoss, NodeEvent};
use ipc::message::{ClientId, CsError, votequorum::DeviceName};
use protocol::Instant;
use votes::{Device, DeviceSettings, KeptVote, lease::QuorumLease};

/// This node's record of its device. The vote reports contain what the other nodes know of it.
#[derive(Debug, Default)]
pub(super) struct LocalDevice {
    name: Option<DeviceName>,
    registering: Option<Registration>,
    state: Device,
    /// `master_wins` in the settings. The device itself may have set another value since.
    master_wins: bool,
    /// The state that was sent to the others and is not delivered yet. There is only one at a time,
    /// so a device cannot flood the ring.
    announced: Option<Device>,
    /// When the device counts as dead, unless it polls first.
    deadline: Option<Instant>,
    told: Told,
    /// corosync-qdevice has given this node its vote for the installed ring. `state` says whether the
    /// node casts it.
    has_vote: bool,
    kept_vote: KeptVote,
    /// When it began to vote for the installed ring.
    voted_at: Instant,
    /// Why that vote does not count on this node.
    objection: Option<DeviceLoss>,
    /// Until then, polls may have waited out a long pause of this daemon, or pass on an answer of the
    /// server that has.
    outdated_until: Option<Instant>,
}

/// What the last event of [`LocalDevice::news`] has said.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Told {
    #[default]
    NoVote,
    Vote,
    Withheld,
}

/// A registration that is not delivered yet.
#[derive(Debug)]
struct Registration {
    name: DeviceName,
    /// The client that waits for the reply, unless it has disconnected.
    client: Option<ClientId>,
}

impl LocalDevice {
    pub(super) fn new(settings: Option<&DeviceSettings>) -> Self {
        let mut device = Self::default();
        device.configure(settings);
        device
    }

    /// Applies `master_wins` if it has changed in the settings. Returns whether the device's state
    /// has changed.
    pub(super) fn configure(&mut self, settings: Option<&DeviceSettings>) -> bool {
        let before = self.state;
        let master_wins = settings.is_some_and(|settings| settings.master_wins);
        if std::mem::replace(&mut self.master_wins, master_wins) != master_wins {
            self.state.master_wins = master_wins;
        }
        self.state != before
    }

    pub(super) fn name(&self) -> Option<&DeviceName> {
        self.name.as_ref()
    }

    /// The state that the other nodes should have.
    pub(super) fn state(&self) -> Device {
        self.state
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Starts a registration and returns the name to multicast. `Err` is the reply if there is
    /// nothing to send; it may be [`CsError::Ok`].
    pub(super) fn register(
        &mut self,
        name: DeviceName,
        client: ClientId,
    ) -> Result<DeviceName, CsError> {
        match (&self.name, &self.registering) {
            (Some(known), _) if *known == name => Err(CsError::Ok),
            (Some(_), _) => Err(CsError::Exist),
            (None, Some(_)) => Err(CsError::TryAgain),
            (None, None) => {
                self.registering = Some(Registration {
                    name: name.clone(),
                    client: Some(client),
                });
                Ok(name)
            }
        }
    }

    /// The name in a registration that is not delivered yet. A new configuration needs it again.
    pub(super) fn registering(&self) -> Option<&DeviceName> {
        self.registering.as_ref().map(|pending| &pending.name)
    }

    /// The registration was delivered. `taken`: another node has registered another name. Returns
    /// the client that waits for the reply.
    pub(super) fn registered(&mut self, name: &DeviceName, taken: bool) -> Option<ClientId> {
        if !taken {
            self.name = Some(name.clone());
            self.state.registered = true;
        }
        self.registering
            .take_if(|pending| pending.name == *name)?
            .client
    }

    /// A client has disconnected and needs no reply. Its registration stays.
    pub(super) fn forget(&mut self, client: ClientId) {
        if let Some(pending) = &mut self.registering {
            pending.client.take_if(|waiting| *waiting == client);
        }
    }

    /// Checks that the device is registered under this name.
    pub(super) fn check(&self, name: Option<&DeviceName>) -> Result<(), CsError> {
        match &self.name {
            None => Err(CsError::NotExist),
            Some(known) if name != Some(known) => Err(CsError::InvalidParam),
            Some(_) => Ok(()),
        }
    }

    pub(super) fn unregister(&mut self) {
        self.name = None;
        self.deadline = None;
        self.set_vote(false);
        // The next device starts with the settings, as the first one did.
        self.state = Device {
            master_wins: self.master_wins,
            ..Device::default()
        };
    }

    /// The device consists of these arbiters from now on, or of none with 0. Returns whether that
    /// is new.
    pub(super) fn use_arbiters(&mut self, arbiters: u64) -> bool {
        if self.state.arbiters == arbiters {
            return false;
        }
        self.unregister();
        self.told = Told::NoVote;
        if arbiters != 0 {
            // pcs and crmsh recognise the device in the output of corosync-quorumtool by this name.
            self.name = DeviceName::new(b"Qdevice");
            self.state = Device {
                registered: true,
                arbiters,
                ..Device::default()
            };
        }
        true
    }

    /// What the arbiters say in this configuration. `is_final`: the verdict need not wait for their
    /// vote. Returns whether the state has changed.
    pub(super) fn report_arbiters(&mut self, is_alive: bool, casts: bool, is_final: bool) -> bool {
        self.deadline = None;
        let polled = self.state.polled || is_final;
        let next = Device {
            // A grant can outlast the arbiters' answers, and only a live device has a vote.
            alive: is_alive || casts,
            polled,
            casts,
            ..self.state
        };
        std::mem::replace(&mut self.state, next) != next
    }

    pub(super) fn rename(&mut self, name: DeviceName) {
        self.name = Some(name);
    }

    /// The daemon runs again after a pause of this `length`.
    pub(super) fn handle_pause(&mut self, now: Instant, length: Duration, timeout: Duration) {
        // corosync-qdevice sends no heartbeat while it waits for a reply. Its server allows 1.2
        // timeouts after the last one, which may have been 0.8 timeouts old.
        if length >= timeout * 2 / 5 {
            self.outdated_until = Some(now + BACKLOG_MAX);
            self.note_gap();
        }
    }

    /// The device has polled.
    pub(super) fn poll(&mut self, now: Instant, casts: bool, timeout: Duration) {
        // The server may have given that vote to the other side since. So an outdated poll can keep
        // a valid vote or withdraw it, but not give one.
        let is_outdated = self.outdated_until.is_some_and(|until| now < until);
        let has_vote = self.has_vote && self.deadline.is_some_and(|deadline| now < deadline);
        if is_outdated && casts && !has_vote {
            return;
        }
        self.deadline = Some(now + timeout);
        self.state.alive = true;
        self.state.polled = true;
        if casts && !self.has_vote {
            self.voted_at = now;
        }
        self.set_vote(casts);
    }

    fn set_vote(&mut self, has_vote: bool) {
        self.has_vote = has_vote;
        self.state.casts = has_vote && self.objection.is_none();
        if has_vote {
            self.kept_vote.note_vote();
        } else {
            self.note_gap();
        }
    }

    pub(super) fn follow_lease(&mut self, now: Instant, lease: &QuorumLease) {
        if lease.is_renewed_since(now, self.voted_at) {
            self.kept_vote.note_renewal();
        }
    }

    /// The server may have given its vote to the other half.
    pub(super) fn note_gap(&mut self) {
        self.kept_vote = KeptVote::Lost;
    }

    pub(super) fn is_refused(&self) -> bool {
        self.state.polled && !self.has_vote
    }

    pub(super) fn kept_vote(&self) -> KeptVote {
        self.kept_vote
    }

    /// The vote of corosync-qdevice does not count for this reason, or with `None` it does again.
    /// Returns whether the state has changed.
    pub(super) fn withhold(&mut self, reason: Option<DeviceLoss>) -> bool {
        self.objection = reason;
        self.has_vote
            && std::mem::replace(&mut self.state.casts, reason.is_none()) != self.state.casts
    }

    /// That reason, if there is a vote to withhold.
    pub(super) fn withheld(&self) -> Option<DeviceLoss> {
        if self.has_vote { self.objection } else { None }
    }

    /// Whether this node casts the vote, or a state that says so is in transit.
    pub(super) fn is_casting(&self) -> bool {
        self.state.casts || self.announced.is_some_and(|state| state.casts)
    }

    pub(super) fn set_master_wins(&mut self, allow: bool) {
        self.state.master_wins = allow;
    }

    /// The state to send to the others. `None` while an earlier one is in transit.
    pub(super) fn announce(&mut self) -> Option<Device> {
        if self.announced.is_some() {
            return None;
        }
        self.announced = Some(self.state);
        self.announced
    }

    /// The state that was sent is delivered. Returns whether the device's state has changed since.
    pub(super) fn announced(&mut self) -> bool {
        self.announced
            .take()
            .is_some_and(|announced| announced != self.state)
    }

    /// A new configuration starts. The device's last vote, and the state that was in transit,
    /// belong to the old one.
    pub(super) fn ask_again(&mut self) {
        self.announced = None;
        self.state.polled = false;
        self.state.casts = false;
        self.has_vote = false;
        self.kept_vote.begin_ring();
    }

    /// The device must vote in the new configuration. `until`: when it counts as dead if it has not
    /// polled.
    pub(super) fn await_poll(&mut self, until: Instant) {
        // Nobody waits for a dead device, and a poll during the sync has set its own deadline.
        if self.state.alive && !self.state.polled {
            self.deadline = Some(until);
        }
    }

    /// Whether the device votes for this node, if that has changed since the last call. In a new
    /// configuration, it has not changed before the device has polled or is dead. A vote that is
    /// withheld is news only if it is `missed`, because that is usual for some seconds after a start.
    pub(super) fn news(&mut self, missed: Option<DeviceLoss>) -> Option<NodeEvent> {
        let Device {
            registered,
            alive,
            polled,
            arbiters,
            ..
        } = self.state;
        let told = match (self.has_vote, missed) {
            (false, _) => Told::NoVote,
            (true, None) => Told::Vote,
            (true, Some(_)) => Told::Withheld,
        };
        // Each arbiter has events of its own.
        if arbiters != 0 || alive && !polled || std::mem::replace(&mut self.told, told) == told {
            return None;
        }
        let cause = match (registered, alive, self.has_vote, missed) {
            (false, ..) => DeviceLoss::Stopped,
            (true, false, ..) => DeviceLoss::Silent,
            (true, true, false, _) => DeviceLoss::NoVote,
            (true, true, true, Some(cause)) => cause,
            (true, true, true, None) => return Some(NodeEvent::DeviceVotes),
        };
        Some(NodeEvent::DeviceLost { cause })
    }

    /// Marks the device as dead if it has not polled in time. Returns whether it was alive before.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return false;
        }
        self.deadline = None;
        self.set_vote(false);
        std::mem::replace(&mut self.state.alive, false)
    }
}

/// How long the daemon and corosync-qdevice may need after a pause to read what has waited.
const BACKLOG_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poll_that_has_waited_out_a_pause_keeps_a_vote_but_gives_none() {
        let timeout = DeviceSettings::TIMEOUT;
        for (seconds, casts) in [(6, true), (18, false)] {
            let mut device = LocalDevice::default();
            device.poll(Instant::ZERO, true, timeout);
            let length = Duration::from_secs(seconds);
            let now = Instant::ZERO + length;
            device.handle_pause(now, length, timeout);
            device.poll(now, true, timeout);
            device.handle_timeout(now);
            device.poll(now, true, timeout);
            assert_eq!(device.state().casts, casts, "after {seconds} s");
            device.poll(now + BACKLOG_MAX, true, timeout);
            assert!(device.state().casts);
        }
    }

    #[test]
    fn a_vote_that_is_withheld_is_kept_and_is_news_only_if_it_is_missed() {
        let outdated = Some(DeviceLoss::Outdated);
        let mut device = LocalDevice::default();
        device.registered(&DeviceName::new(b"Q").unwrap(), false);
        assert!(!device.withhold(outdated) && device.withheld().is_none());
        device.poll(Instant::ZERO, true, DeviceSettings::TIMEOUT);
        assert!(!device.state().casts && !device.kept_vote().is_kept());
        let mut lease = QuorumLease::new(DeviceSettings::TIMEOUT);
        lease.begin(Instant::ZERO);
        lease.grant(Instant::ZERO, votes::lease::Renewer::Token);
        device.follow_lease(Instant::ZERO, &lease);
        assert!(device.kept_vote().is_kept());
        assert_eq!(device.withheld(), outdated);
        assert_eq!(device.news(None), Some(NodeEvent::DeviceVotes));
        let cause = DeviceLoss::Outdated;
        assert_eq!(device.news(outdated), Some(NodeEvent::DeviceLost { cause }));
        assert!(device.withhold(None) && device.state().casts);
        assert_eq!(device.news(None), Some(NodeEvent::DeviceVotes));

        device.ask_again();
        assert!(!device.withhold(None), "it has not voted for this ring");
        assert!(device.kept_vote().is_kept());
        device.poll(Instant::ZERO, true, DeviceSettings::TIMEOUT);
        assert!(device.kept_vote().is_kept());
        device.ask_again();
        assert!(!device.kept_vote().is_kept(), "that ring had no quorum");
    }

    #[test]
    fn a_reload_switches_master_wins_on_and_off_and_otherwise_the_device_decides() {
        let options = |master_wins| {
            let (votes, timeout, sync_timeout) =
                (1, DeviceSettings::TIMEOUT, DeviceSettings::SYNC_TIMEOUT);
            DeviceSettings {
                server: None,
                votes,
                timeout,
                sync_timeout,
                master_wins,
                arbiters: 0,
            }
        };
        let mut device = LocalDevice::new(Some(&options(false)));
        assert!(device.configure(Some(&options(true))) && device.state().master_wins);
        assert!(!device.configure(Some(&options(true))), "the same settings");
        device.unregister();
        assert!(device.state().master_wins, "for the next device");
        assert!(device.configure(Some(&options(false))) && !device.state().master_wins);
        device.set_master_wins(true);
        assert!(!device.configure(Some(&options(false))) && device.state().master_wins);
    }

    #[test]
    fn a_device_that_does_not_vote_any_more_is_reported_with_the_reason() {
        let (now, timeout) = (Instant::ZERO, Duration::from_secs(10));
        let mut device = LocalDevice::default();
        let name = DeviceName::new(b"Q").unwrap();
        assert_eq!(device.news(None), None);
        device.registered(&name, false);
        device.poll(now, false, timeout);
        assert_eq!(device.news(None), None, "it has not reached its server yet");
        device.poll(now, true, timeout);
        assert_eq!(device.news(None), Some(NodeEvent::DeviceVotes));

        device.ask_again();
        assert_eq!(device.news(None), None, "a new configuration");
        device.poll(now, true, timeout);
        assert_eq!(device.news(None), None);
        device.poll(now, false, timeout);
        assert_eq!(
            device.news(None),
            Some(NodeEvent::DeviceLost {
                cause: DeviceLoss::NoVote
            })
        );
        device.poll(now, true, timeout);
        assert_eq!(device.news(None), Some(NodeEvent::DeviceVotes));
        assert!(device.handle_timeout(now + timeout));
        assert_eq!(
            device.news(None),
            Some(NodeEvent::DeviceLost {
                cause: DeviceLoss::Silent
            })
        );
        device.poll(now, true, timeout);
        device.news(None);
        device.unregister();
        assert_eq!(
            device.news(None),
            Some(NodeEvent::DeviceLost {
                cause: DeviceLoss::Stopped
            })
        );
    }
}
