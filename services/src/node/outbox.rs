//! The output of the services: ordered messages for the ring, and effects for the daemon.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use api::{Error, ErrorKind};
use bytes::Bytes;
use ipc::message::{ClientId, CsError, Reply, cfg};
use protocol::{
    Member, NodeId, RingId,
    links::Addresses,
    ring::{Class, Guarantee},
};

use crate::{
    event::NodeEvent,
    node::{
        effect::{CommandId, DisconnectCause, Effect},
        installed_file::InstalledFile,
        settings::ExecutiveSettings,
    },
};

/// The service to which an ordered message belongs: its first byte.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(crate) enum Topic {
    /// The sync barrier.
    Sync = 1,
    /// Closed process groups.
    Cpg = 2,
    /// Votes.
    Votequorum = 3,
    /// Commands to all daemons.
    Admin = 4,
    /// Extended virtual synchrony for clients.
    Evs = 5,
    /// Versions of the nodes' configurations.
    Cmap = 6,
    /// Queries of the admin API.
    Query = 7,
    /// Clients that cannot keep up with their messages.
    Overrun = 8,
}

impl Topic {
    /// The topic of a message, or of its head.
    pub(crate) fn of(message: &[u8]) -> Option<Self> {
        match *message.first()? {
            1 => Some(Self::Sync),
            2 => Some(Self::Cpg),
            3 => Some(Self::Votequorum),
            4 => Some(Self::Admin),
            5 => Some(Self::Evs),
            6 => Some(Self::Cmap),
            7 => Some(Self::Query),
            8 => Some(Self::Overrun),
            _ => None,
        }
    }
}

/// What a request needs of the ring. If it is missing, the client gets the reply "try again".
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum RingNeed {
    /// Nothing. It sends no message, or its messages are bounded by other means.
    Nothing,
    /// A control message. It can wait for the next configuration.
    Control,
    /// A control message in the current configuration.
    Configuration,
    /// A client message.
    Multicast,
}

/// A message for the ring to sequence.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct OrderedMessage {
    /// When it may be sequenced.
    pub(crate) class: Class,
    /// When it may be delivered.
    pub(crate) guarantee: Guarantee,
    /// The client whose payload it carries. `None`: a message of the node itself, which must not be lost.
    pub(crate) origin: Option<ClientId>,
    /// The local process that sends it, joins or leaves. Messages of one process keep their order.
    pub(crate) process: Option<u32>,
    /// The service's header.
    pub(crate) head: Bytes,
    /// The client's payload, untouched.
    pub(crate) body: Bytes,
}

impl OrderedMessage {
    /// Bytes of head and body together.
    pub(crate) fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Identifies the sender in the ring's queue: the process id, or one for each client if the process is
    /// unknown. The node's own messages have 0.
    pub(crate) fn sender_id(&self) -> u64 {
        // Client ids are small, so their complements are never valid process ids.
        let client = self.origin.map_or(0, |client| !client.0);
        self.process.map_or(client, u64::from)
    }
}

/// A delivered announcement that a member will be paused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct ExpectedPause {
    /// The ring that has delivered it.
    pub(crate) ring: RingId,
    /// The node that has sent it.
    pub(crate) by: NodeId,
    /// The member that will be paused.
    pub(crate) member: Member,
    /// The maximum wait. Zero revokes the announcement.
    pub(crate) lasts: Duration,
}

/// Who waits for the outcome of a command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Requester {
    /// A client of the admin API.
    Admin(CommandId),
    /// A client of libcfg. Its command is a reload.
    Cfg(ClientId),
}

impl From<CommandId> for Requester {
    fn from(command: CommandId) -> Self {
        Self::Admin(command)
    }
}

/// The outcome of a reload as libcfg reports it.
pub(crate) fn cs_error(outcome: &Result<(), Error>) -> CsError {
    match outcome.as_ref().map_err(|error| error.kind) {
        Ok(()) => CsError::Ok,
        Err(ErrorKind::Rejected) => CsError::InvalidParam,
        Err(ErrorKind::OutcomeUnknown) => CsError::Interrupt,
        Err(ErrorKind::InProgress) => CsError::Busy,
        Err(ErrorKind::Busy) => CsError::TryAgain,
        Err(ErrorKind::Failed) => CsError::Timeout,
        Err(_) => CsError::FailedOperation,
    }
}

/// Output of the services that is not handled yet.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// For the daemon, in order.
    pub(crate) effects: VecDeque<Effect>,
    /// For the ring, in order.
    pub(crate) messages: VecDeque<OrderedMessage>,
    /// Frames for single nodes, outside the ring.
    pub(crate) frames: Vec<(NodeId, Bytes)>,
    /// What has happened to the node, in order.
    pub(crate) events: Vec<NodeEvent>,
    /// The node is to leave after the effects and messages above.
    pub(crate) leave: bool,
    /// Settings that are in force from now on.
    pub(crate) reconfigure: Option<Box<ExecutiveSettings>>,
    /// The voter set of a configuration file that is applied when some nodes have stopped.
    pub(crate) postponed: Option<votes::Settings>,
    /// This node's file, which a quorate ring has agreed on just now.
    pub(crate) agreed: Option<InstalledFile>,
    /// The voters and members, after a change. They stay peers even if the configuration lacks them.
    pub(crate) needed_peers: Option<BTreeMap<NodeId, Addresses>>,
    /// The wait for a paused member starts or ends.
    pub(crate) pause: Option<ExpectedPause>,
    /// The node whose flap damping an administrator has ended just now.
    pub(crate) admitted: Option<NodeId>,
    /// Clients that were disconnected. The server reports nothing more of them, so the node must forget them itself.
    pub(crate) disconnected: Vec<ClientId>,
}

impl Outbox {
    /// Answers a request.
    pub(crate) fn reply(&mut self, client: ClientId, reply: Reply) {
        self.effects.push_back(Effect::Reply { client, reply });
    }

    /// Reports the outcome of a command.
    pub(crate) fn conclude(&mut self, requester: impl Into<Requester>, outcome: Result<(), Error>) {
        match requester.into() {
            Requester::Admin(command) => self.effects.push_back(Effect::Outcome(command, outcome)),
            Requester::Cfg(client) => {
                self.reply(
                    client,
                    Reply::Cfg(cfg::Reply::Command(
                        cfg::Command::ReloadConfig,
                        cs_error(&outcome),
                    )),
                );
            }
        }
    }

    /// Sends a client an event.
    pub(crate) fn notify(&mut self, client: ClientId, event: impl Into<ipc::message::Event>) {
        self.effects.push_back(Effect::Notify {
            client,
            event: event.into(),
        });
    }

    /// Disconnects a client.
    pub(crate) fn disconnect(&mut self, client: ClientId, cause: DisconnectCause) {
        self.effects.push_back(Effect::Disconnect { client, cause });
        self.disconnected.push(client);
    }
}
