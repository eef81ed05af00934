//! The way of events to the clients: one outlet for each.
//!
//! Every event passes through the outlet of its client, usually at once. Only the outlet holds
//! events back, and only it knows how far the client has read. Rules say what to [`Hold`] and when
//! to [`Release`] it. Behind the outlet, the IPC server queues what the client has no room for. It
//! counts the held events, too, so one limit bounds them all.
//!
//! Invariant: the events that a client was sent, followed by those that are held, are the events
//! that the services have given it, in that order. The first held event waits for a hold or a
//! verdict. The only event that is ever dropped is a replaced one under [`Hold::Quorum`].
//!
//! # The last messages of a ring
//!
//! A client takes the delivery of its own message for an acknowledgement. While a ring runs, that
//! delivery waits until all members have the message. When the ring ends, it delivers the rest
//! without such a proof: if gamma was cut off, alpha and beta may never get gamma's last message.
//! So these events [await the verdict](Outlets::await_verdict) on the next ring, and gamma's clients
//! hear "not quorate" before they get the message back.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use ipc::message::{ClientId, Encode as _, Event, cpg, evs, quorum};
use protocol::Instant;

/// The outlets of all connected clients.
#[derive(Debug, Default)]
pub(crate) struct Outlets {
    outlets: BTreeMap<ClientId, Outlet>,
    /// The outlets with a hold, or with held events. All others need no look at a release.
    closed: BTreeSet<ClientId>,
    /// A ring has ended, and clients do not know yet whether they still have quorum.
    awaits_verdict: bool,
    /// An event of a group was sent since the last [`poll_probe`](Self::poll_probe).
    has_sent: bool,
    /// `None` while nobody cares how far a client has read, so that an idle daemon sleeps.
    probe_at: Option<Instant>,
    probed_at: Option<Instant>,
}

/// The events of one client. They are numbered from 0, in their order.
#[derive(Debug, Default)]
pub(crate) struct Outlet {
    hold: Option<Hold>,
    held: VecDeque<HeldEvent>,
    held_bytes: usize,
    /// The number of events that were sent, and of those that the last probe has shown as read.
    sent: u64,
    read: u64,
    /// What `sent` was after the last event of a group.
    sent_of_groups: u64,
    /// For how long `read` has been the same. `None` if no event of a group is unread.
    stuck_for: Option<Duration>,
}

/// An event that has not been sent yet.
#[derive(Debug)]
pub(crate) struct HeldEvent {
    pub(crate) event: Event,
    /// A note for the rule that [holds all](Hold::All): the client must not read it with quorum.
    pub(crate) lacks_quorum: bool,
    awaits_verdict: bool,
}

/// What an outlet holds back for a rule. Later events wait behind a held one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Hold {
    /// Every event, until it is released by [`Release::Next`].
    All,
    /// Messages, but no changes of membership.
    Messages,
    /// The events of the quorum service. A newer verdict replaces a held one, so the client never
    /// hears of a loss of quorum that has ended meanwhile.
    Quorum,
}

/// Which events may leave.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Release {
    /// The last messages of a ring: clients have kept quorum, or have been told of its loss.
    Verdict,
    /// This hold ends for all clients.
    Hold(Hold),
    /// The hold of this client ends.
    Client(ClientId),
    /// The first event of this client.
    Next(ClientId),
}

/// The question how far the clients have read.
#[derive(Clone, Debug)]
pub struct ReadProbe(Vec<(ClientId, u64)>);

/// The answer: for each client, the number of events that it has read.
#[derive(Clone, Debug)]
pub struct ReadPositions(Vec<(ClientId, u64)>);

impl ReadProbe {
    /// `unread` counts the events for a client that it has not read, wherever they wait. Call this
    /// before carrying out the next effect, because later events must not count.
    pub fn answer(self, unread: impl Fn(ClientId) -> u64) -> ReadPositions {
        let position = |(client, sent): (_, u64)| (client, sent.saturating_sub(unread(client)));
        ReadPositions(self.0.into_iter().map(position).collect())
    }
}

/// Holding and releasing.
impl Outlets {
    pub(crate) fn connect(&mut self, client: ClientId) {
        self.outlets.insert(client, Outlet::default());
    }

    /// The client is gone, and its held events with it.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.outlets.remove(&client);
        self.closed.remove(&client);
    }

    pub(crate) fn get(&self, client: ClientId) -> Option<&Outlet> {
        self.outlets.get(&client)
    }

    /// The held events of a client, from the one with this number on.
    pub(crate) fn held_from(
        &mut self,
        client: ClientId,
        number: u64,
    ) -> impl Iterator<Item = &mut HeldEvent> {
        let outlet = self.outlets.get_mut(&client).into_iter();
        outlet.flat_map(move |it| {
            let skipped = number.saturating_sub(it.sent);
            it.held.iter_mut().skip(skipped as usize)
        })
    }

    /// The memory that the held events take, for each client that has any.
    pub(crate) fn held_bytes(&self) -> impl Iterator<Item = (ClientId, usize)> {
        let bytes = |client: &ClientId| (*client, self.outlets[client].held_bytes);
        self.closed.iter().map(bytes).filter(|it| it.1 > 0)
    }

    /// Does nothing if the client is gone.
    pub(crate) fn hold(&mut self, client: ClientId, hold: Hold) {
        if let Some(outlet) = self.outlets.get_mut(&client) {
            outlet.hold = Some(hold);
            self.closed.insert(client);
        }
    }

    /// A ring has ended, and clients were last told "quorate". The events of cpg and evs now wait
    /// for [`Release::Verdict`]. They are bounded by the ring's window, because the next ring takes
    /// no client's message before its sync has ended.
    pub(crate) fn await_verdict(&mut self) {
        self.awaits_verdict = true;
    }

    /// Whether any event waits for the verdict.
    pub(crate) fn has_last_messages(&self) -> bool {
        let outlets = self.closed.iter().map(|client| &self.outlets[client]);
        outlets.flat_map(|it| &it.held).any(|it| it.awaits_verdict)
    }

    /// Takes the next event of a client. Returns it, unless it has to wait.
    pub(super) fn push(&mut self, client: ClientId, event: Event) -> Option<Event> {
        // The IPC server drops an event for a client that is gone.
        let Some(outlet) = self.outlets.get_mut(&client) else {
            return Some(event);
        };
        // A rule that holds all events gives its own verdicts.
        let has_own_verdicts = outlet.hold == Some(Hold::All);
        let event = HeldEvent {
            awaits_verdict: self.awaits_verdict && !has_own_verdicts && needs_verdict(&event),
            lacks_quorum: false,
            event,
        };
        if outlet.held.is_empty() && !outlet.stops(&event) {
            self.has_sent |= is_from_group(&event.event);
            return Some(outlet.count_sent(event.event));
        }
        outlet.keep(event);
        self.closed.insert(client);
        None
    }

    /// Passes the events that may leave now to `send`.
    pub(super) fn release(&mut self, release: Release, mut send: impl FnMut(ClientId, Event)) {
        if matches!(release, Release::Verdict) && !std::mem::take(&mut self.awaits_verdict) {
            return;
        }
        self.closed.retain(|&client| {
            let outlet = self.outlets.get_mut(&client).expect("it is connected");
            let mut is_next = false;
            match release {
                Release::Verdict => outlet.forget_verdict(),
                Release::Hold(hold) if outlet.hold == Some(hold) => outlet.hold = None,
                Release::Client(chosen) if chosen == client => outlet.hold = None,
                Release::Next(chosen) => is_next = chosen == client,
                Release::Hold(_) | Release::Client(_) => {}
            }
            while let Some(event) = outlet.pop(std::mem::take(&mut is_next)) {
                self.has_sent |= is_from_group(&event);
                send(client, event);
            }
            outlet.hold.is_some() || !outlet.held.is_empty()
        });
    }

    /// Checks what must hold between two inputs.
    pub(crate) fn check_invariants(&self) {
        for outlet in self.closed.iter().map(|client| &self.outlets[client]) {
            assert_eq!(outlet.held.is_empty(), outlet.held_bytes == 0);
            assert!(
                outlet.held.front().is_none_or(|first| outlet.stops(first)),
                "an event is held without a reason"
            );
            assert!(
                self.awaits_verdict || outlet.held.back().is_none_or(|it| !it.awaits_verdict),
                "an event awaits a verdict that has been given"
            );
        }
    }
}

/// How far the clients have read.
impl Outlets {
    /// Whether the client has read all that it was sent, as far as the probes have shown.
    pub(crate) fn has_read_all(&self, client: ClientId) -> bool {
        self.get(client).is_none_or(|it| it.read == it.sent)
    }

    /// Asks for a probe at this time, or earlier.
    pub(crate) fn probe_by(&mut self, at: Instant) {
        self.probe_at = Some(self.probe_at.map_or(at, |due| due.min(at)));
    }

    /// Returns a probe if one is due. That is once a second while a client has unread events of a
    /// group, because the other members may be waiting for it.
    pub(crate) fn poll_probe(&mut self, now: Instant) -> Option<ReadProbe> {
        if std::mem::take(&mut self.has_sent) {
            self.probe_by(now + PROBE_INTERVAL);
        }
        self.probe_at.take_if(|at| *at <= now)?;
        let behind = self.outlets.iter().filter(|(_, it)| it.read < it.sent);
        Some(ReadProbe(
            behind.map(|(client, it)| (*client, it.sent)).collect(),
        ))
    }

    /// Takes the answer to a probe. No time counts against a client while the ring is stalled,
    /// because it may then be repeating a send that flow control refuses.
    pub(crate) fn handle_positions(
        &mut self,
        now: Instant,
        ReadPositions(positions): ReadPositions,
        is_ring_stalled: bool,
    ) {
        let before = self.probed_at.replace(now).unwrap_or(now);
        let elapsed = if is_ring_stalled {
            Duration::ZERO
        } else {
            time_between_probes(before, now)
        };
        for (client, position) in positions {
            let Some(outlet) = self.outlets.get_mut(&client) else {
                continue;
            };
            outlet.set_position(position, elapsed);
            if outlet.stuck_for.is_some() {
                self.probe_by(now + PROBE_INTERVAL);
            }
        }
    }

    /// The clients that have stopped reading the messages of their groups, and for how long.
    pub(crate) fn hung(&self) -> Vec<(ClientId, Duration)> {
        let outlets = self.outlets.iter();
        let stuck = outlets.filter_map(|(client, outlet)| Some((*client, outlet.stuck_for?)));
        stuck.filter(|(_, time)| *time >= HUNG_AFTER).collect()
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.probe_at
    }
}

impl Outlet {
    /// The number of events that were sent. That is also the number of the first held one.
    pub(crate) fn sent_count(&self) -> u64 {
        self.sent
    }

    /// The number of events that the client has read, as far as the probes have shown.
    pub(crate) fn consumed_count(&self) -> u64 {
        self.read
    }

    pub(crate) fn first_held(&self) -> Option<&HeldEvent> {
        self.held.front()
    }

    /// Whether this event has to wait even if it is the first.
    fn stops(&self, held: &HeldEvent) -> bool {
        let is_held = match self.hold {
            None => false,
            Some(Hold::Messages) => is_message(&held.event),
            Some(Hold::All | Hold::Quorum) => true,
        };
        is_held || held.awaits_verdict
    }

    fn keep(&mut self, held: HeldEvent) {
        if self.hold == Some(Hold::Quorum) && is_verdict(&held.event) {
            self.held.retain(|older| !is_verdict(&older.event));
            self.held_bytes = self.held.iter().map(HeldEvent::bytes).sum();
        }
        self.held_bytes += held.bytes();
        self.held.push_back(held);
    }

    fn forget_verdict(&mut self) {
        for held in &mut self.held {
            held.awaits_verdict = false;
        }
    }

    /// Removes the first event, if it was released or nothing stops it.
    fn pop(&mut self, is_released: bool) -> Option<Event> {
        if !is_released && self.stops(self.held.front()?) {
            return None;
        }
        let held = self.held.pop_front()?;
        self.held_bytes -= held.bytes();
        Some(self.count_sent(held.event))
    }

    fn count_sent(&mut self, event: Event) -> Event {
        self.sent += 1;
        if is_from_group(&event) {
            self.sent_of_groups = self.sent;
        }
        event
    }

    fn set_position(&mut self, position: u64, elapsed: Duration) {
        let has_moved = position > self.read;
        self.read = self.read.max(position);
        self.stuck_for = match self.stuck_for {
            _ if self.read >= self.sent_of_groups => None,
            Some(time) if !has_moved => Some(time + elapsed),
            _ => Some(Duration::ZERO),
        };
    }
}

impl HeldEvent {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.event.encoded_bytes()
    }
}

/// The time that counts against a client that has not moved. A probe comes late only if the daemon
/// did not run, and all clients would seem hung after a pause of the whole machine.
pub(crate) fn time_between_probes(earlier: Instant, later: Instant) -> Duration {
    later.since(earlier).min(PROBE_INTERVAL)
}

fn is_message(event: &Event) -> bool {
    matches!(
        event,
        Event::Cpg(cpg::Event::Deliver { .. } | cpg::Event::PartialDeliver { .. })
            | Event::CpgLong(_)
            | Event::Evs(evs::Event::Deliver { .. })
    )
}

/// Whether other members may be waiting for the client to read this event. A client that only asks
/// questions gets changes of the ring, too, and need not read them.
fn is_from_group(event: &Event) -> bool {
    is_message(event) || matches!(event, Event::Cpg(cpg::Event::ConfigurationChange { .. }))
}

/// A configuration of evs acknowledges nothing, so it waits only to keep its place in the order.
fn needs_verdict(event: &Event) -> bool {
    is_message(event) || matches!(event, Event::Cpg(_))
}

fn is_verdict(event: &Event) -> bool {
    matches!(
        event,
        Event::Quorum(
            quorum::Event::Notification { .. } | quorum::Event::QuorumNotification { .. }
        )
    )
}

/// The longest time between two probes.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// A healthy client can read nothing for a second or two, for example while it reloads its files.
const HUNG_AFTER: Duration = Duration::from_secs(5);
