//! How the pmxcfs of pve-cluster 9.1.17 uses its connections to the daemon.

use std::time::Duration;

use bytes::Buf as _;
use ipc::message::{
    ClientId, CsError, Event, Reply, Request, Service,
    cpg::{self, GroupName},
    quorum::{self, TrackFlags},
};
use protocol::Instant;

use super::{
    ledger::{Ledger, Write},
    replica::{HEAD_BYTES, Message, Replica},
};
use crate::world::World;

/// pmxcfs tries each connection at most once in this time.
pub(super) const RECONNECT: Duration = Duration::from_secs(6);

/// What the processes share. A multicast carries the head of its message, and its position in
/// `messages`.
pub(super) struct Surroundings {
    pub(super) world: World,
    pub(super) ledger: Ledger,
    pub(super) messages: Vec<Message>,
}

/// The pmxcfs of one node, across its restarts.
#[derive(Debug)]
pub(super) struct Process {
    node: usize,
    pid: u32,
    pub(super) replica: Replica,
    quorum: Option<ClientId>,
    group: Membership,
    /// The earliest next attempts to connect.
    quorum_due: Instant,
    group_due: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Membership {
    Closed,
    /// It waits for the reply to its join.
    Joining(ClientId),
    Joined(ClientId),
    /// It has asked to leave, and reads on until any change of the group.
    Leaving(ClientId),
    /// It no longer reads, and closes the connection before its next join.
    Left(ClientId),
    /// The daemon was busy, so it repeats the join.
    Refused(ClientId),
}

impl Membership {
    fn client(self) -> Option<ClientId> {
        match self {
            Self::Closed => None,
            Self::Joining(it)
            | Self::Joined(it)
            | Self::Leaving(it)
            | Self::Left(it)
            | Self::Refused(it) => Some(it),
        }
    }
}

impl Process {
    pub(super) fn new(node: usize) -> Self {
        Self {
            node,
            pid: 1_000_000,
            replica: Replica::new(node),
            quorum: None,
            group: Membership::Closed,
            quorum_due: Instant::ZERO,
            group_due: Instant::ZERO,
        }
    }

    /// Ends the process. The next [`tick`](Self::tick) is that of a new one.
    pub(super) fn kill(&mut self, world: &mut World) {
        self.close_quorum(world);
        self.close_group(world);
        self.pid += 1;
        self.quorum_due = Instant::ZERO;
        self.group_due = Instant::ZERO;
    }

    /// Its timer, once a second: opens the connections that are missing.
    pub(super) fn tick(&mut self, world: &mut World) {
        let now = world.now();
        if self.quorum.is_none() && self.quorum_due <= now {
            self.quorum_due = now + RECONNECT;
            self.quorum = world.open(self.node, Service::Quorum, self.pid);
            if let Some(client) = self.quorum {
                let flags = TrackFlags::CHANGES;
                world.request(
                    client,
                    Request::Quorum(quorum::Request::TrackStart { flags }),
                );
            }
        }
        match self.group {
            Membership::Refused(client) => self.join(client, world),
            Membership::Closed | Membership::Left(_) if self.group_due <= now => {
                self.group_due = now + RECONNECT;
                self.close_group(world);
                if let Some(client) = world.open(self.node, Service::Cpg, self.pid) {
                    self.join(client, world);
                }
            }
            _ => {}
        }
    }

    fn join(&mut self, client: ClientId, world: &mut World) {
        while world.read_reply(client).is_some() {}
        let join = cpg::Request::Join {
            group: GroupName::new(b"pve_dcdb_v1\0"),
            pid: self.pid,
            flags: 0,
        };
        world.request(client, Request::Cpg(join));
        self.group = Membership::Joining(client);
    }

    /// Each of these `writers` begins a write, unless it still waits for its last one, or fails at once.
    pub(super) fn write(&mut self, writers: usize, around: &mut Surroundings) {
        while let Membership::Joined(client) = self.group
            && self.replica.is_quorate
            && self.replica.pending.len() < writers
        {
            let write = Write {
                node: self.node,
                // The time tells the writes of a node apart.
                sent: around.world.now() + Duration::from_nanos(self.replica.pending.len() as u64),
            };
            self.replica.pending.insert(write);
            multicast(client, Message::Write(write), around);
        }
    }

    /// Reads all quorum events, and then one event of the group. Returns whether there may be more.
    pub(super) fn read(&mut self, around: &mut Surroundings) -> bool {
        let world = &mut around.world;
        if let Membership::Joining(client) = self.group {
            match world.read_reply(client) {
                None if world.is_open(client) => return false,
                Some(Reply::Cpg(cpg::Reply::Join(CsError::Ok))) => {
                    self.group = Membership::Joined(client);
                }
                Some(Reply::Cpg(cpg::Reply::Join(CsError::TryAgain))) => {
                    self.group = Membership::Refused(client);
                }
                _ => self.close_group(world),
            }
        }
        self.read_quorum(world);
        let (Membership::Joined(client) | Membership::Leaving(client)) = self.group else {
            return false;
        };
        if !world.is_open(client) {
            self.close_group(world);
        }
        let Some(Event::Cpg(event)) = world.read_event(client) else {
            return false;
        };
        if matches!(self.group, Membership::Joined(_)) {
            self.on_event(client, event, around);
        } else if matches!(event, cpg::Event::ConfigurationChange { .. }) {
            self.group = Membership::Left(client);
        }
        true
    }

    fn read_quorum(&mut self, world: &mut World) {
        let Some(client) = self.quorum else { return };
        while let Some(event) = world.read_event(client) {
            if let Event::Quorum(quorum::Event::Notification { quorate, .. }) = event {
                world.tell(|| format!("pmxcfs {} reads quorate = {quorate}", self.node));
                self.replica.is_quorate = quorate;
            }
        }
        if !world.is_open(client) {
            self.close_quorum(world);
        }
    }

    fn on_event(&mut self, client: ClientId, event: cpg::Event, around: &mut Surroundings) {
        let Surroundings {
            world,
            ledger,
            messages,
        } = around;
        let now = world.now();
        match event {
            cpg::Event::ConfigurationChange {
                members, joined, ..
            } => {
                let members: Vec<_> = members.iter().map(|it| it.nodeid as usize - 1).collect();
                world.tell(|| format!("pmxcfs {} reads members {members:?}", self.node));
                ledger.changes.push((self.node, now));
                self.replica
                    .handle_members(now, members, !joined.is_empty(), ledger);
            }
            cpg::Event::Deliver {
                nodeid,
                message: mut head,
                ..
            } => {
                let message = messages[head.split_off(HEAD_BYTES).get_u32() as usize];
                assert_eq!(head, message.head()[..], "unchanged: {message:?}");
                world.tell(|| format!("pmxcfs {} reads {message:?}", self.node));
                if !matches!(message, Message::Write(_)) {
                    ledger.changes.push((self.node, now));
                }
                self.replica
                    .handle_message(now, nodeid as usize - 1, message, ledger);
            }
            cpg::Event::TotemConfigurationChange { .. } => ledger.changes.push((self.node, now)),
            _ => {}
        }
        for message in self.replica.outgoing.drain(..) {
            multicast(client, message, around);
        }
        if self.replica.has_failed() {
            let leave = cpg::Request::Leave {
                group: None,
                pid: self.pid,
            };
            around.world.tell(|| format!("pmxcfs {} leaves", self.node));
            around.world.request(client, Request::Cpg(leave));
            self.group = Membership::Leaving(client);
        }
    }

    fn close_quorum(&mut self, world: &mut World) {
        self.replica.is_quorate = false;
        if let Some(client) = self.quorum.take() {
            world.close(client);
        }
    }

    fn close_group(&mut self, world: &mut World) {
        self.replica.reset();
        if let Some(client) = std::mem::replace(&mut self.group, Membership::Closed).client() {
            world.close(client);
        }
    }
}

fn multicast(client: ClientId, message: Message, around: &mut Surroundings) {
    const AGREED: u32 = 2;
    let position = u32::try_from(around.messages.len()).expect("a run is short");
    around.messages.push(message);
    if let Message::Write(write) = message {
        let step = around.world.history.step();
        around.ledger.multicasts.insert(write, step);
    }
    let request = cpg::Request::Multicast {
        guarantee: AGREED,
        message: [&message.head()[..], &position.to_be_bytes()]
            .concat()
            .into(),
    };
    around.world.request(client, Request::Cpg(request));
}
