//! The lock: one queue that all members derive from the order of messages, and a lease for its head.
//!
//! Each message lists all requests of its sender. So a process knows the queue as soon as it has one message of this ring from
//! each member, and nothing has to outlive the members. It adds its own requests only then.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    Participant,
    group::{Group, GroupEvent, Process, decode},
};
use crate::{
    Guarantee,
    cpg::{self, Reason, RingId},
    replicated::{Error, Wait},
};

/// How long a holder may rely on a request for the status that the daemon has answered with quorum.
pub const LEASE: Duration = Duration::from_secs(2);
/// The time between the end of a lease and the next holder: to stop the work, and for clock drift.
pub const GRACE: Duration = Duration::from_secs(1);
const HANDOVER: Duration = LEASE.saturating_add(GRACE);
const RENEWAL: Duration = Duration::from_millis(100);
const IDLE: Duration = Duration::from_secs(1);

/// One process's requests for one lock.
#[derive(Debug, Default)]
pub struct Contender {
    group: Group,
    requests: BTreeMap<u64, Request>,
    /// The requests of all members, in the order in which they are served.
    queue: Vec<(Ticket, Process, u64)>,
    /// Members that have not sent a message in this ring since this process has joined.
    unheard: BTreeSet<Process>,
    /// The own request that is first in the queue, and since when.
    head: Option<(u64, Duration)>,
    /// A holder has released the lock, and no member has died since. So no lease of an earlier holder is left.
    is_released: bool,
    /// The same as news for the next message.
    has_released: bool,
    must_send: bool,
    in_flight: usize,
    events: VecDeque<LockEvent>,
}

/// What has become of a request.
#[derive(Debug)]
pub enum LockEvent {
    /// It holds the lock.
    Acquired {
        /// The request.
        id: u64,
        /// The fencing token.
        token: u128,
        /// The end of the lease.
        until: Duration,
    },
    /// Its lease lasts until then.
    Renewed(u64, Duration),
    /// Its lease has ended.
    Lost(u64),
    /// It has not got the lock, and is removed.
    Failed(u64, Error),
}

/// Orders the requests when a new ring forms: the sequence number of a ring, and a logical clock. A holder has zeros.
type Ticket = (u64, u64);

#[derive(Debug)]
struct Request {
    /// `None` until it is sent.
    ticket: Option<Ticket>,
    phase: Phase,
    /// When the phase ends.
    until: Duration,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Waiting,
    /// It does not wait behind another request.
    Trying,
    Holding,
    /// It keeps its position while the program stops its work.
    Lost,
}

#[derive(Deserialize, Serialize)]
struct Message {
    ring: RingId,
    requests: Vec<(Ticket, u64)>,
    has_released: bool,
}

impl Contender {
    /// Requests the lock. Ids must grow. With `is_try`, the request fails if another one is ahead.
    pub fn request(&mut self, id: u64, deadline: Duration, is_try: bool) {
        let phase = if is_try {
            Phase::Trying
        } else {
            Phase::Waiting
        };
        self.requests.insert(
            id,
            Request {
                ticket: None,
                phase,
                until: deadline,
            },
        );
    }

    /// Releases the lock, or leaves the queue.
    pub fn release(&mut self, id: u64) {
        if let Some(request) = self.requests.remove(&id) {
            self.must_send |= request.ticket.is_some();
            self.has_released |= request.phase == Phase::Holding;
        }
    }

    /// The program has seen the lease of this request end.
    pub fn give_up(&mut self, now: Duration, id: u64) {
        self.lose(now, |other, _| other == id);
    }

    /// The next event.
    pub fn poll_event(&mut self) -> Option<LockEvent> {
        self.events.pop_front()
    }

    fn knows_queue(&self) -> bool {
        self.group.ring.is_some() && self.unheard.is_empty() && self.group.is_listed()
    }

    fn position(&self, id: u64) -> Option<usize> {
        self.queue
            .iter()
            .position(|&(_, process, other)| Some(process) == self.group.me && other == id)
    }

    fn on_message(
        &mut self,
        sender: Process,
        Message {
            ring,
            requests,
            has_released,
        }: Message,
    ) {
        self.in_flight = self
            .in_flight
            .saturating_sub(usize::from(Some(sender) == self.group.me));
        if Some(ring) != self.group.ring {
            return;
        }
        // Requests of one process keep their order, so those that stay come first.
        let mut listed: BTreeMap<u64, Ticket> = requests
            .into_iter()
            .map(|(ticket, id)| (id, ticket))
            .collect();
        self.queue
            .retain(|(_, process, id)| *process != sender || listed.remove(id).is_some());
        self.queue
            .extend(listed.into_iter().map(|(id, ticket)| (ticket, sender, id)));
        self.is_released |= has_released;
        self.hear(sender);
    }

    /// All members of a new ring sort at the same position in the order. A later one has no request in the queue yet.
    fn hear(&mut self, member: Process) {
        if self.unheard.remove(&member) && self.unheard.is_empty() {
            self.queue.sort_unstable();
        }
    }

    fn lose(&mut self, now: Duration, is_lost: impl Fn(u64, &Request) -> bool) {
        for (&id, request) in &mut self.requests {
            if request.phase == Phase::Holding && is_lost(id, request) {
                (request.phase, request.until) = (Phase::Lost, now + GRACE);
                self.events.push_back(LockEvent::Lost(id));
            }
        }
    }

    fn expire(&mut self, now: Duration) {
        let answer = self.group.answer;
        let is_inquorate = answer.is_some_and(|(_, status)| status.quorate_since.is_none());
        self.lose(now, |_, request| request.until <= now || is_inquorate);
        let is_behind =
            |id| self.knows_queue() && self.position(id).is_some_and(|position| position > 0);
        let is_over = |(&id, request): (&u64, &Request)| {
            let is_refused = request.phase == Phase::Trying && (is_inquorate || is_behind(id));
            (request.until <= now || is_refused).then(|| (id, request.phase, is_behind(id)))
        };
        for (id, phase, is_behind) in self.requests.iter().filter_map(is_over).collect::<Vec<_>>() {
            if phase != Phase::Lost {
                let wait = self.waits_for().unwrap_or(Wait::Ring);
                let error = if is_behind && !is_inquorate {
                    Error::Locked
                } else {
                    Error::Unavailable(wait)
                };
                self.events.push_back(LockEvent::Failed(id, error));
            }
            self.release(id);
        }
    }

    /// Takes or renews the lease.
    fn lease(&mut self, now: Duration) {
        let first = self
            .queue
            .first()
            .filter(|(_, process, _)| Some(*process) == self.group.me && self.knows_queue());
        let first = first.map(|&(_, _, id)| id);
        if first != self.head.map(|(id, _)| id) {
            self.head = first.map(|id| (id, now));
            if first.is_some() {
                // The token must be read after the predecessor has gone.
                self.group.refresh();
            }
        }
        let Some((asked, status)) = self.group.answer else {
            return;
        };
        let until = asked + LEASE;
        if status.quorate_since.is_none() || until <= now {
            return;
        }
        for (&id, request) in &mut self.requests {
            if request.phase == Phase::Holding && request.until < until {
                request.until = until;
                self.events.push_back(LockEvent::Renewed(id, until));
            }
        }
        let Some((id, since)) = self.head.filter(|_| self.group.status().is_some()) else {
            return;
        };
        let is_long = |ms| Duration::from_millis(ms) >= HANDOVER;
        let is_free = is_long(status.stable_ms)
            && !status.may_be_behind
            && (self.is_released || is_long(status.quiet_ms) || since + HANDOVER <= now);
        let Some(request) = self.requests.get_mut(&id) else {
            return;
        };
        if is_free && matches!(request.phase, Phase::Waiting | Phase::Trying) {
            *request = Request {
                ticket: Some((0, 0)),
                phase: Phase::Holding,
                until,
            };
            let token = (u128::from(status.ring.seq) << 64) | u128::from(status.position);
            self.events
                .push_back(LockEvent::Acquired { id, token, until });
        }
    }

    fn send(&mut self) {
        let Some(ring) = self.group.ring else { return };
        if self.knows_queue() {
            let clock = self
                .queue
                .iter()
                .map(|((_, clock), ..)| *clock)
                .max()
                .unwrap_or_default();
            for request in self
                .requests
                .values_mut()
                .filter(|request| request.ticket.is_none())
            {
                request.ticket = Some((ring.seq, clock.saturating_add(1)));
                self.must_send = true;
            }
        }
        if std::mem::take(&mut self.must_send) {
            let requests = self
                .requests
                .iter()
                .filter_map(|(id, request)| Some((request.ticket?, *id)))
                .collect();
            let has_released = std::mem::take(&mut self.has_released);
            self.group.send(
                Guarantee::Agreed,
                &Message {
                    ring,
                    requests,
                    has_released,
                },
            );
            self.in_flight += 1;
        }
    }
}

impl Participant for Contender {
    fn group(&mut self) -> &mut Group {
        &mut self.group
    }

    fn handle_event(&mut self, _: Duration, event: cpg::Event) -> Result<(), Error> {
        match self.group.handle(event)? {
            GroupEvent::Message(sender, message) => {
                // Of two processes with different formats, the later one ends. It cannot have the lock: it has not heard the other.
                let is_first_ring = self
                    .group
                    .ring
                    .is_some_and(|ring| ring.seq == self.group.joined);
                match decode(sender, &message) {
                    Ok(message) => self.on_message(sender, message),
                    Err(error) if is_first_ring && self.unheard.contains(&sender) => {
                        return Err(error);
                    }
                    Err(_) => {}
                }
            }
            GroupEvent::Ring => {
                self.queue.clear();
                self.unheard.clone_from(&self.group.members);
                (
                    self.head,
                    self.is_released,
                    self.has_released,
                    self.must_send,
                ) = (None, false, false, true);
            }
            GroupEvent::Members { joined, left } => {
                // A message that is on its way reaches the new members, too.
                self.must_send |= !joined.is_empty() && self.in_flight == 0;
                for (member, reason) in left {
                    self.queue.retain(|(_, process, _)| *process != member);
                    self.is_released &= reason == Reason::Leave;
                    self.hear(member);
                }
            }
        }
        Ok(())
    }

    fn handle_disconnect(&mut self, now: Duration) {
        self.lose(now, |_, _| true);
        let mut requests = std::mem::take(&mut self.requests);
        requests.retain(|_, request| request.phase != Phase::Lost);
        // The others have removed them, so they start at the end of the queue.
        requests
            .values_mut()
            .for_each(|request| request.ticket = None);
        *self = Self {
            requests,
            events: std::mem::take(&mut self.events),
            ..Self::default()
        };
    }

    fn advance(&mut self, now: Duration) -> Result<(), Error> {
        self.expire(now);
        self.lease(now);
        self.send();
        let is_urgent = self.head.is_some()
            || self
                .requests
                .values()
                .any(|request| request.phase != Phase::Waiting);
        self.group
            .set_interval(if is_urgent { RENEWAL } else { IDLE });
        Ok(())
    }

    fn poll_timeout(&self) -> Duration {
        self.requests
            .values()
            .map(|request| request.until)
            .fold(self.group.request_due(), Duration::min)
    }

    fn waits_for(&self) -> Option<Wait> {
        let is_waiting = |(id, _)| {
            self.requests
                .get(&id)
                .is_some_and(|request| request.phase != Phase::Holding)
        };
        let members =
            (!self.knows_queue()).then(|| self.group.awaited(&self.unheard).unwrap_or(Wait::Ring));
        let is_behind = self
            .group
            .answer
            .is_some_and(|(_, status)| status.may_be_behind);
        let turn = if is_behind { Wait::Nodes } else { Wait::Lease };
        self.group
            .waits_for()
            .or(members)
            .or(self.head.is_some_and(is_waiting).then_some(turn))
    }
}

#[cfg(test)]
#[test]
fn messages_of_earlier_releases_are_read() {
    let message = Message {
        ring: RingId { nodeid: 1, seq: 2 },
        requests: vec![((3, 4), 5)],
        has_released: true,
    };
    super::group::check_samples("clients/lock", &[0], &[message]);
}
