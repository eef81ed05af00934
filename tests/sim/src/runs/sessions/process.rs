//! A client that takes a lock again and again, and has an entry in the registry.
//!
//! It uses all that the protocol allows: it works until its deadline, even if it is frozen, and even
//! if its daemon has ended.

use std::{collections::VecDeque, time::Duration};

use api::{
    ClaimKind, ClaimRequest, ClientProcess, Error, SessionEvent, SessionQuery, SessionRequest,
};
use histories::{QueuedClaim, Tenure};
use protocol::Instant;
use services::executive::{SessionId, SessionInput, SessionOpening};

use crate::world::{SessionConnection, World};

/// One client. Its times are those of the simulator.
#[derive(Debug)]
pub struct Process {
    /// The index of its node.
    pub node: usize,
    /// The lock that it wants.
    pub name: &'static str,
    /// The timeout of its session.
    pub timeout_ms: u32,
    /// How long it keeps the lock each time.
    pub work: Duration,
    /// How long it lets a claim wait.
    pub wait_ms: Option<u64>,
    /// It does nothing until then.
    pub frozen_until: Instant,
    /// Each time that it has had the lock. The last one ends at its deadline while it lasts.
    pub tenures: Vec<Tenure>,
    /// How many of them it has not ended itself.
    pub losses: usize,
    /// The last refusal.
    pub refusal: Option<Error>,
    connection: Option<SessionConnection>,
    events: VecDeque<SessionEvent>,
    validity: Duration,
    /// When it has sent the claim, or the last renewal that is confirmed.
    confirmed: Instant,
    renew_at: Instant,
    id: u64,
    state: State,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Idle { until: Instant },
    Waiting,
    Working { until: Instant },
}

const ENTRY: u64 = 0;

impl Process {
    /// A client that connects as soon as it runs.
    pub fn new(node: usize, name: &'static str, timeout_ms: u32, work: Duration) -> Self {
        Self {
            node,
            name,
            timeout_ms,
            work,
            wait_ms: None,
            frozen_until: Instant::ZERO,
            tenures: Vec::new(),
            losses: 0,
            refusal: None,
            connection: None,
            events: VecDeque::new(),
            validity: Duration::ZERO,
            confirmed: Instant::ZERO,
            renew_at: Instant::ZERO,
            id: ENTRY,
            state: State::Idle {
                until: Instant::ZERO,
            },
        }
    }

    /// Whether it believes that it has the lock.
    pub fn holds(&self, now: Instant) -> bool {
        self.tenures
            .last()
            .is_some_and(|tenure| now.as_nanos() < tenure.end)
    }

    pub(super) fn receive(&mut self, session: SessionId, event: &SessionEvent) {
        if self
            .connection
            .is_some_and(|connection| connection.id == session)
        {
            self.events.push_back(event.clone());
        }
    }

    pub(super) fn wakes_at(&self) -> Instant {
        let due = match self.state {
            _ if !self.events.is_empty() => Instant::ZERO,
            State::Idle { until } | State::Working { until } => until.min(self.renew_at),
            State::Waiting => self.renew_at,
        };
        due.max(self.frozen_until)
    }

    pub(super) fn run(&mut self, world: &mut World) {
        let now = world.now();
        while let Some(event) = self.events.pop_front() {
            self.on_event(world, event);
        }
        if !self
            .connection
            .is_some_and(|connection| world.is_alive(connection))
        {
            self.connect(world);
        }
        if self.renew_at <= now {
            self.renew_at = now + Duration::from_millis((self.timeout_ms / 8).into());
            self.send(
                world,
                SessionRequest::Renew {
                    stamp: now.as_nanos(),
                },
            );
        }
        match self.state {
            State::Idle { until } if until <= now => {
                self.id += 1;
                self.confirmed = now;
                self.state = State::Waiting;
                self.claim(world, self.id, ClaimKind::Lock, self.wait_ms);
            }
            State::Working { until } if until <= now => {
                self.stop_working(now);
                self.send(world, SessionRequest::Release { id: self.id });
            }
            _ => {}
        }
    }

    fn connect(&mut self, world: &mut World) {
        self.give_up(world.now());
        self.connection = world.connect_session(self.node);
        let Some(connection) = self.connection else {
            return;
        };
        let opening = SessionOpening {
            process: ClientProcess::ROOT,
            user: "root".to_owned(),
            query: SessionQuery {
                timeout_ms: Some(self.timeout_ms),
                owner: None,
            },
        };
        world.submit(connection, SessionInput::Open(opening));
        self.claim(world, ENTRY, ClaimKind::Entry, None);
    }

    fn on_event(&mut self, world: &mut World, event: SessionEvent) {
        let now = world.now();
        world.tell(|| {
            format!(
                "a client of {} on node index {}: {event:?}",
                self.name, self.node
            )
        });
        match event {
            SessionEvent::Opened { valid_ms, .. } => {
                self.validity = Duration::from_millis(valid_ms.into());
            }
            SessionEvent::Granted {
                id,
                token: Some(token),
            } if id == self.id => {
                let start = now.as_nanos();
                let end = self.deadline(world);
                if start < end {
                    self.tenures.push(Tenure { token, start, end });
                    self.state = State::Working {
                        until: now + self.work,
                    };
                } else {
                    self.send(world, SessionRequest::Release { id });
                    self.give_up(now);
                }
            }
            SessionEvent::Renewed { stamp } => {
                self.confirmed = self.confirmed.max(Instant::from_nanos(stamp));
                if matches!(self.state, State::Working { .. }) {
                    self.tenures.last_mut().expect("it works").end = self.deadline(world);
                }
            }
            SessionEvent::Lost { id: ENTRY, .. } => {
                self.claim(world, ENTRY, ClaimKind::Entry, None);
            }
            SessionEvent::Lost { id, .. } if id == self.id => self.give_up(now),
            SessionEvent::Refused { error, .. } => {
                self.refusal = Some(error);
                self.give_up(now);
            }
            SessionEvent::Ended { .. } => {
                world.submit(
                    self.connection.take().expect("it has events"),
                    SessionInput::Closed,
                );
                self.give_up(now);
            }
            _ => {}
        }
    }

    /// The last instant before the deadline, which the clock of its machine measures.
    fn deadline(&self, world: &World) -> u64 {
        let clock = world.nodes()[self.node].clock;
        clock
            .global(clock.local(self.confirmed) + self.validity)
            .as_nanos()
            - 1
    }

    /// Its tenure still lasts until the deadline.
    fn give_up(&mut self, now: Instant) {
        self.losses += usize::from(matches!(self.state, State::Working { .. }));
        self.state = State::Idle {
            until: now + Duration::from_millis(50),
        };
    }

    fn stop_working(&mut self, now: Instant) {
        if matches!(self.state, State::Working { .. }) {
            let tenure = self.tenures.last_mut().expect("it works");
            tenure.end = tenure.end.min(now.as_nanos() - 1).max(tenure.start);
        }
        self.state = State::Idle {
            until: now + Duration::from_millis(20),
        };
    }

    /// It is killed, and starts again.
    pub fn kill(&mut self, world: &mut World) {
        self.stop_working(world.now());
        self.events.clear();
        if let Some(connection) = self.connection.take() {
            world.submit(connection, SessionInput::Closed);
        }
    }

    /// Its machine is off, so it does not even work until the deadline of a lock that it has lost.
    pub(super) fn lose_power(&mut self, world: &mut World) {
        self.kill(world);
        if let Some(tenure) = self.tenures.last_mut() {
            tenure.end = tenure.end.min(world.now().as_nanos());
        }
    }

    fn claim(&self, world: &mut World, id: u64, kind: ClaimKind, wait_ms: Option<u64>) {
        let session = self.connection.map_or(0, |connection| connection.id.0);
        let request = ClaimRequest {
            id,
            kind,
            name: self.name.to_owned(),
            value: QueuedClaim::value(session, world.now().as_nanos()),
            wait_ms,
        };
        self.send(world, SessionRequest::Claim(request));
    }

    fn send(&self, world: &mut World, request: SessionRequest) {
        if let Some(connection) = self.connection {
            world.submit(connection, SessionInput::Request(request));
        }
    }
}
