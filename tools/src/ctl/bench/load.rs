//! Sends messages to a private group, and times their delivery.
//!
//! The node that holds the token delivers its own agreed messages before any peer has them, so
//! their delivery says nothing about the network. Every measurement therefore ends with a safe
//! message, which is delivered only when all nodes have it.

use std::time::{Duration, Instant};

use corosync_client::{
    Error, Guarantee,
    cpg::{self, Event, GroupName},
};

use super::guard::Guard;
use crate::{Failure, local_daemon::Daemon};

/// The only member of the benchmark's group.
pub(super) struct Load {
    client: cpg::Client,
    /// Maximum bytes in flight.
    in_flight_max: usize,
    /// Messages that were sent and delivered so far.
    sent: u64,
    received: u64,
}

/// The result of sending as fast as allowed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Streamed {
    pub(super) messages: u64,
    pub(super) time: Duration,
    /// How often sending had to wait for the limit of bytes in flight, and how often for the
    /// daemon.
    pub(super) held_by_share: u64,
    pub(super) held_by_daemon: u64,
}

impl Streamed {
    pub(super) fn messages_per_second(&self) -> f64 {
        if self.time.is_zero() {
            0.0
        } else {
            self.messages as f64 / self.time.as_secs_f64()
        }
    }
}

/// Delivery timeout; the measurement is aborted if it expires.
const DELIVERY_MAX: Duration = Duration::from_secs(2);

/// How long to wait for events while nothing may be sent.
const WAIT: Duration = Duration::from_millis(5);

impl Load {
    /// Joins the group.
    ///
    /// # Errors
    /// [`CsError::Access`](corosync_client::CsError::Access): this user may not send.
    pub(super) fn start(daemon: &Daemon, in_flight_max: usize) -> Result<Self, Error> {
        let client = daemon.cpg()?;
        client.join(GroupName::new(b"corosyncctl-bench").expect("at most 128 bytes"))?;
        Ok(Self {
            client,
            in_flight_max,
            sent: 0,
            received: 0,
        })
    }

    /// Sends safe messages one after the other. Returns the times until their delivery, ascending.
    pub(super) fn round_trips(
        &mut self,
        bytes: usize,
        until: Instant,
        guard: &Guard,
    ) -> Result<Vec<Duration>, Failure> {
        let message = vec![0; bytes];
        let mut times = Vec::new();
        while Instant::now() < until {
            guard.check()?;
            let start = Instant::now();
            self.confirm(&message, guard)?;
            times.push(start.elapsed());
        }
        times.sort_unstable();
        Ok(times)
    }

    /// Sends messages as fast as the ring accepts them, with a limit on the bytes in flight.
    pub(super) fn stream(
        &mut self,
        bytes: usize,
        until: Instant,
        guard: &Guard,
    ) -> Result<Streamed, Failure> {
        let message = vec![0; bytes];
        let in_flight_max = u64::try_from(self.in_flight_max / bytes)
            .unwrap_or(u64::MAX)
            .max(1);
        let start = Instant::now();
        let before = self.received;
        let mut streamed = Streamed::default();
        while Instant::now() < until {
            guard.check()?;
            while self.sent - self.received < in_flight_max {
                match guard.count(|| self.client.try_multicast(Guarantee::Agreed, &message)) {
                    Ok(()) => self.sent += 1,
                    Err(Error::WouldBlock) => break,
                    Err(error) => return Err(error.into()),
                }
            }
            if self.sent - self.received < in_flight_max {
                streamed.held_by_daemon += 1;
            } else {
                streamed.held_by_share += 1;
            }
            let mut wait = WAIT;
            while self.receive(wait)? {
                wait = Duration::ZERO;
            }
        }
        self.confirm(&message, guard)?;
        streamed.messages = self.received - before;
        streamed.time = start.elapsed();
        Ok(streamed)
    }

    /// Sends a safe message and waits for its delivery. Then all nodes have it, and all earlier
    /// messages.
    fn confirm(&mut self, message: &[u8], guard: &Guard) -> Result<(), Failure> {
        guard.count(|| self.client.multicast(Guarantee::Safe, message))?;
        self.sent += 1;
        while self.received < self.sent {
            if !self.receive(DELIVERY_MAX)? {
                return Err(Failure::new(
                    "stopped: the ring delivers no messages; see `corosyncctl doctor`",
                ));
            }
        }
        Ok(())
    }

    /// Reads an event. `false`: none came within the timeout.
    fn receive(&mut self, timeout: Duration) -> Result<bool, Failure> {
        let event = self.client.dispatch(Some(timeout))?;
        match &event {
            Some(Event::Deliver { .. }) => self.received += 1,
            Some(Event::ConfigurationChange { members, .. }) if members.len() > 1 => {
                return Err(Failure::new(
                    "stopped: another `corosyncctl bench` runs in this cluster",
                ));
            }
            _ => {}
        }
        Ok(event.is_some())
    }
}
