//! A simulated process with a replica of the map or a contender for the lock. It stands in for the library's thread.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use corosync_client::{
    Guarantee, Snapshot, StateMachine, cpg,
    replicated::{
        ByteBuf, Error, Wait,
        core::{Contender, LockEvent, MapCommand, MapState, Participant, Replica},
    },
};
use histories::{KeyCall, KeyResult, Operation, Tenure};
use ipc::message::{
    CsError, Reply,
    cpg::{self as wire, GroupName, JOIN_INITIAL_TOTEM_CONF, Request},
};
use sim::world::{Incoming, RawConnection, World};

use super::{Planted, Records};

/// The map, and the ids of all commands, so that none is applied twice. Its snapshot has several chunks.
#[derive(Default)]
pub(super) struct Audited {
    map: MapState,
    applied: Vec<u64>,
}

const PADDING: usize = 70_000;

impl StateMachine for Audited {
    type Command = (u64, MapCommand);
    type Output = bool;

    fn apply(&mut self, (id, command): Self::Command) -> bool {
        assert!(!self.applied.contains(&id), "command {id} is applied twice");
        self.applied.push(id);
        self.map.apply(command)
    }

    fn snapshot(&self) -> Snapshot {
        let mut head = serde_json::to_vec(&self.applied).expect("numbers");
        head.resize(PADDING, 0);
        Snapshot::from_parts(std::iter::once(head).chain(self.map.snapshot()))
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        self.applied =
            serde_json::from_slice(snapshot.split(|byte| *byte == 0).next().unwrap_or_default())?;
        self.map.restore(&snapshot[PADDING..])
    }
}

pub(super) enum Role {
    Map {
        replica: Box<Replica<Audited>>,
        open: BTreeMap<u64, Operation>,
    },
    Lock {
        contender: Box<Contender>,
        open: Option<LockCall>,
    },
}

pub(super) struct LockCall {
    id: u64,
    /// The tenure, when the lease ends, and when the process releases the lock.
    held: Option<(Tenure, Duration, Duration)>,
}

pub(super) struct Process {
    pub(super) node: usize,
    pub(super) role: Role,
    /// The number of calls that have succeeded.
    pub(super) successes: u64,
    pub(super) was_disconnected: bool,
    /// Since its last successful call, it has been out of the group for a second while its daemon ran.
    pub(super) was_away: bool,
    /// When it was last known to be a member, or its daemon to be down.
    excused_at: Duration,
    /// It does not run until then.
    pub(super) stopped_until: Duration,
    pub(super) wakes_at: Duration,
    pid: u32,
    /// The member's connection, and the one for the status.
    link: Option<[RawConnection; 2]>,
    inbox: VecDeque<Incoming>,
    held: Option<(Guarantee, Vec<u8>)>,
}

const CALL_TIMEOUT: Duration = Duration::from_millis(2500);
const AWAY: Duration = Duration::from_secs(1);

impl Process {
    pub(super) fn new(node: usize, is_map: bool, records: &mut Records) -> Self {
        let id = records.number();
        let role = if is_map {
            Role::Map {
                replica: Box::new(Replica::new(id, Audited::default())),
                open: BTreeMap::new(),
            }
        } else {
            Role::Lock {
                contender: Box::default(),
                open: None,
            }
        };
        let (pid, stopped_until, wakes_at) = (
            u32::try_from(id).expect("few"),
            Duration::ZERO,
            Duration::ZERO,
        );
        Self {
            node,
            role,
            successes: 0,
            was_disconnected: false,
            was_away: false,
            excused_at: Duration::ZERO,
            stopped_until,
            wakes_at,
            pid,
            link: None,
            inbox: VecDeque::new(),
            held: None,
        }
    }

    pub(super) fn participant(&mut self) -> &mut dyn Participant {
        match &mut self.role {
            Role::Map { replica, .. } => &mut **replica,
            Role::Lock { contender, .. } => &mut **contender,
        }
    }

    pub(super) fn owns(&self, client: ipc::message::ClientId) -> bool {
        self.link
            .iter()
            .flatten()
            .any(|connection| connection.id == client)
    }

    pub(super) fn receive(&mut self, incoming: Incoming) {
        self.inbox.push_back(incoming);
        self.wakes_at = Duration::ZERO;
    }

    /// Makes a call, unless enough are open.
    pub(super) fn call(&mut self, now: Duration, records: &mut Records, key: u64, call: KeyCall) {
        let id = records.number();
        self.wakes_at = Duration::ZERO;
        match &mut self.role {
            Role::Map { replica, open } if open.len() < 2 => {
                let bytes = |number: u64| ByteBuf::from(number.to_le_bytes());
                let command = match call {
                    KeyCall::Get => None,
                    KeyCall::Put(value) => Some(MapCommand::Set(bytes(key), Some(bytes(value)))),
                    KeyCall::Delete => Some(MapCommand::Set(bytes(key), None)),
                    KeyCall::CompareAndSet(old, new) => Some(MapCommand::CompareAndSet(
                        bytes(key),
                        old.map(bytes),
                        new.map(bytes),
                    )),
                };
                let command =
                    command.map(|command| postcard::to_stdvec(&(id, command)).expect("plain data"));
                replica.submit(id, command, now + CALL_TIMEOUT);
                open.insert(
                    id,
                    Operation {
                        key,
                        call,
                        start: nanos(now),
                        end: None,
                    },
                );
            }
            Role::Lock {
                contender,
                open: open @ None,
            } => {
                contender.request(id, Duration::MAX, false);
                *open = Some(LockCall { id, held: None });
            }
            _ => {}
        }
    }

    pub(super) fn run(
        &mut self,
        now: Duration,
        world: &mut World,
        records: &mut Records,
    ) -> Result<(), Error> {
        let is_map = matches!(self.role, Role::Map { .. });
        let group = GroupName::new(if is_map { b"map" } else { b"lock" });
        let mut is_alive = self.link.is_none_or(|[member, _]| world.is_alive(member));
        is_alive &= !self
            .inbox
            .iter()
            .any(|incoming| matches!(incoming, Incoming::Disconnect));
        let is_out = !is_alive || self.participant().waits_for() == Some(Wait::Daemon);
        self.was_away |= is_out && now >= self.excused_at + AWAY;
        // A daemon that dies takes some events with it.
        let count = if is_alive {
            self.inbox.len()
        } else {
            world.rng().index(self.inbox.len() + 1)
        };
        for incoming in std::mem::take(&mut self.inbox).into_iter().take(count) {
            match incoming {
                Incoming::Event(event) => self.participant().handle_event(now, convert(event))?,
                Incoming::Reply(Reply::Cpg(wire::Reply::GroupStatus(Ok(mut status))))
                    if is_alive =>
                {
                    records
                        .planted
                        .inspect(|planted| planted.falsify(&mut status));
                    self.participant().group().handle_status(status);
                }
                Incoming::Reply(
                    Reply::Cpg(wire::Reply::Join(CsError::TryAgain)) | Reply::Refused(_),
                ) => {
                    is_alive = false;
                }
                _ => {}
            }
        }
        let is_member = is_alive && self.participant().waits_for() != Some(Wait::Daemon);
        if !is_alive {
            self.disconnect(world);
            self.participant().handle_disconnect(now);
            self.wakes_at = now
                + world
                    .rng()
                    .duration(Duration::ZERO..Duration::from_millis(300));
            self.finish(now, world, records);
            return Ok(());
        }
        if self.link.is_none() {
            self.link = world
                .open_raw(self.node)
                .zip(world.open_raw(self.node))
                .map(Into::into);
            let join = Request::Join {
                group,
                pid: self.pid,
                flags: JOIN_INITIAL_TOTEM_CONF,
            };
            self.link
                .iter()
                .for_each(|[member, _]| world.request_raw(*member, join.clone()));
        }
        if is_member || self.link.is_none() {
            self.excused_at = now;
        }
        self.finish(now, world, records);
        self.participant().advance(now)?;
        let own = self.finish(now, world, records);
        if let Some([member, status]) = self.link {
            while let Some((guarantee, message)) = self
                .held
                .take()
                .or_else(|| self.participant().group().poll_message())
            {
                if !world.may_multicast(member) {
                    self.held = Some((guarantee, message));
                    break;
                }
                let guarantee = if records.planted == Some(Planted::AgreedForSafe) {
                    Guarantee::Agreed
                } else {
                    guarantee
                };
                world.request_raw(
                    member,
                    Request::Multicast {
                        guarantee: guarantee as u32,
                        message: message.into(),
                    },
                );
            }
            if self.participant().group().poll_request(now) {
                world.request_raw(status, Request::GroupStatus { group });
            }
        }
        let retry = if self.held.is_some() || self.link.is_none() {
            20
        } else {
            500
        };
        self.wakes_at = self
            .participant()
            .poll_timeout()
            .min(own)
            .min(now + Duration::from_millis(retry));
        Ok(())
    }

    /// Records results, and releases the lock. Returns when it wants to run again.
    fn finish(&mut self, now: Duration, world: &mut World, records: &mut Records) -> Duration {
        match &mut self.role {
            Role::Map { replica, open } => {
                while let Some((id, outcome)) = replica.poll_outcome() {
                    let operation = open.remove(&id).expect("one outcome for each call");
                    match outcome {
                        Ok(output) => {
                            let value = replica.machine.map.get(&operation.key.to_le_bytes());
                            let result = match operation.call {
                                KeyCall::Get => KeyResult::Value(value.map(|value| {
                                    u64::from_le_bytes(value.try_into().expect("a number"))
                                })),
                                KeyCall::Put(_) => KeyResult::Done,
                                _ => KeyResult::Whether(output == [1]),
                            };
                            let generation = replica.generation().expect("it has a state");
                            let end = Some((nanos(now), result));
                            records
                                .operations
                                .entry(generation)
                                .or_default()
                                .push(Operation { end, ..operation });
                            (self.successes, self.was_away) = (self.successes + 1, false);
                        }
                        Err(Error::OutcomeUnknown(_)) => records.unknown.push(operation),
                        Err(_) => records.refused += 1,
                    }
                }
                Duration::MAX
            }
            Role::Lock { contender, open } => {
                while let Some(event) = contender.poll_event() {
                    match (event, &mut *open) {
                        (LockEvent::Acquired { token, until, .. }, Some(call)) => {
                            let hold = if world.rng().chance(150) { 7000 } else { 200 };
                            let release = now
                                + world.rng().duration(
                                    Duration::from_millis(1)..Duration::from_millis(hold),
                                );
                            call.held = Some((
                                Tenure {
                                    token,
                                    start: nanos(now),
                                    end: 0,
                                },
                                until,
                                release,
                            ));
                            self.successes += 1;
                        }
                        (
                            LockEvent::Renewed(_, new),
                            Some(LockCall {
                                held: Some((_, until, _)),
                                ..
                            }),
                        ) => {
                            *until = new;
                        }
                        (
                            LockEvent::Lost(_),
                            Some(LockCall {
                                held: Some((_, until, release)),
                                ..
                            }),
                        ) => {
                            // It takes most of the grace to stop its work.
                            *until = now.min(*until);
                            *release = (*release).min(*until + super::STOPPING);
                            records.losses += 1;
                        }
                        (event, _) => panic!("{event:?}"),
                    }
                }
                let Some(LockCall {
                    id,
                    held: Some((tenure, until, release)),
                }) = open
                else {
                    return Duration::MAX;
                };
                if *release > now {
                    return *release;
                }
                records.tenures.push(Tenure {
                    end: nanos(now.min(*until + super::STOPPING)),
                    ..*tenure
                });
                contender.release(*id);
                *open = None;
                now
            }
        }
    }

    /// The daemon closes the connection, as it does to a client that does not read.
    pub(super) fn overrun(&mut self, world: &mut World) {
        self.disconnect(world);
        self.receive(Incoming::Disconnect);
    }

    fn disconnect(&mut self, world: &mut World) {
        self.link
            .take()
            .into_iter()
            .flatten()
            .for_each(|connection| world.close_raw(connection));
        (self.held, self.was_disconnected) = (None, true);
    }

    pub(super) fn kill(mut self, now: Duration, world: &mut World, records: &mut Records) {
        self.disconnect(world);
        match self.role {
            Role::Map { open, .. } => records.unknown.extend(open.into_values()),
            Role::Lock {
                open:
                    Some(LockCall {
                        held: Some((tenure, until, _)),
                        ..
                    }),
                ..
            } => {
                records.tenures.push(Tenure {
                    end: nanos(now.min(until) + super::STOPPING),
                    ..tenure
                });
            }
            Role::Lock { .. } => {}
        }
    }
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("a short run")
}

fn convert(event: wire::Event) -> cpg::Event {
    match event {
        wire::Event::Deliver {
            group,
            nodeid,
            pid,
            message,
        } => cpg::Event::Deliver {
            group,
            nodeid,
            pid,
            message,
        },
        wire::Event::ConfigurationChange {
            group,
            members,
            joined,
            left,
        } => cpg::Event::ConfigurationChange {
            group,
            members,
            joined,
            left,
        },
        wire::Event::TotemConfigurationChange { ring, members } => {
            cpg::Event::TotemConfigurationChange { ring, members }
        }
        wire::Event::PartialDeliver { .. } => panic!("no message is that long"),
    }
}
