//! The quorum device of this node: a local client that registers and must then poll regularly, or
//! the arbiters.

use std::time::Duration;

use api::{DeviceLoss, NodeEvent};
use ipc::message::{ClientId, CsError, votequorum::DeviceName};
use protocol::Instant;
use votes::{Device, DeviceSettings};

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
    /// Whether the last event of `news` has said that the device votes for this node.
    is_told_to_vote: bool,
    /// Until then, polls may have waited out a long pause of this daemon, or pass on an answer of the
    /// server that has.
    outdated_until: Option<Instant>,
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
        self.is_told_to_vote = false;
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
        }
    }

    /// The device has polled.
    pub(super) fn poll(&mut self, now: Instant, casts: bool, timeout: Duration) {
        // The server may have given that vote to the other side since. So an outdated poll can keep
        // a valid vote or withdraw it, but not give one.
        let is_outdated = self.outdated_until.is_some_and(|until| now < until);
        let has_vote = self.state.casts && self.deadline.is_some_and(|deadline| now < deadline);
        if is_outdated && casts && !has_vote {
            return;
        }
        self.deadline = Some(now + timeout);
        self.state.alive = true;
        self.state.polled = true;
        self.state.casts = casts;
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
    /// configuration, it has not changed before the device has polled or is dead.
    pub(super) fn news(&mut self) -> Option<NodeEvent> {
        let Device {
            registered,
            alive,
            polled,
            casts,
            ..
        } = self.state;
        let votes = alive && casts;
        // Each arbiter has events of its own.
        if self.state.arbiters != 0
            || alive && !polled
            || std::mem::replace(&mut self.is_told_to_vote, votes) == votes
        {
            return None;
        }
        let cause = match (registered, alive, casts) {
            (false, ..) => DeviceLoss::Stopped,
            (true, false, _) => DeviceLoss::Silent,
            (true, true, false) => DeviceLoss::NoVote,
            (true, true, true) => return Some(NodeEvent::DeviceVotes),
        };
        Some(NodeEvent::DeviceLost { cause })
    }

    /// Marks the device as dead if it has not polled in time. Returns whether it was alive before.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> bool {
        if self.deadline.is_none_or(|deadline| now < deadline) {
            return false;
        }
        self.deadline = None;
        self.state.casts = false;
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
        assert_eq!(device.news(), None);
        device.registered(&name, false);
        device.poll(now, false, timeout);
        assert_eq!(device.news(), None, "it has not reached its server yet");
        device.poll(now, true, timeout);
        assert_eq!(device.news(), Some(NodeEvent::DeviceVotes));

        device.ask_again();
        assert_eq!(device.news(), None, "a new configuration");
        device.poll(now, true, timeout);
        assert_eq!(device.news(), None);
        device.poll(now, false, timeout);
        assert_eq!(
            device.news(),
            Some(NodeEvent::DeviceLost {
                cause: DeviceLoss::NoVote
            })
        );
        device.poll(now, true, timeout);
        assert_eq!(device.news(), Some(NodeEvent::DeviceVotes));
        assert!(device.handle_timeout(now + timeout));
        assert_eq!(
            device.news(),
            Some(NodeEvent::DeviceLost {
                cause: DeviceLoss::Silent
            })
        );
        device.poll(now, true, timeout);
        device.news();
        device.unregister();
        assert_eq!(
            device.news(),
            Some(NodeEvent::DeviceLost {
                cause: DeviceLoss::Stopped
            })
        );
    }
}
