//! The interface to the daemon: the effects that a node emits, and the inputs that it takes.

use api::{Invitation, NodeEvent, SessionEvent, SessionQuery, SessionRequest};
use bytes::Bytes;
use ipc::message::{ClientId, Event, Reply, Service};
use protocol::{
    NodeId, RingSeq,
    arbiter::{ArbiterKeyId, ArbiterSecret},
    links::LinkAddress,
};
use serde::{Deserialize, Serialize};

pub use crate::node::rights::{Access, Accounts, ClientProcess, Denial, Right};
use crate::{
    event::EventPosition,
    node::{
        codec::ByteString,
        installed_file::{Agreement, InstalledFile},
        outlet::{ReadPositions, ReadProbe},
        question::{Answers, Asked},
        settings::ExecutiveSettings,
    },
};

/// A datagram from the network. It is decrypted in place.
#[derive(Debug)]
pub struct Received<'a> {
    /// The link over which it arrived, and the sender's address, which may be forged.
    pub source: LinkAddress,
    /// Its bytes.
    pub datagram: &'a mut [u8],
}

/// A change of a client's connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ClientChange {
    /// This client has connected to this service and was authorised.
    Joined(Service, ClientProcess),
    /// The connection has ended: the client closed it or crashed, or the node closed it.
    Gone,
}

/// An asynchronous effect has completed.
#[derive(Clone, Debug)]
pub enum Done {
    /// [`Effect::StoreRingSeq`]: this sequence number is on stable storage.
    RingSeqStored(RingSeq),
    /// [`Effect::StoreVotes`]: this record is on stable storage, and replaces all earlier ones.
    VotesStored(RecordId),
    /// [`Effect::StoreArbiterSecret`]: it is on stable storage.
    ArbiterSecretStored(ArbiterSecret),
    /// [`FileRequest::Check`]: the configuration was checked, and a proposal is on stable storage.
    Checked(CheckId, Checked),
    /// The proposed cluster key of these settings is on stable storage. The node accepts it from
    /// now on, and changes to it when its reload is applied or a peer uses it.
    KeyStored(Box<ExecutiveSettings>),
    /// [`FileRequest::AdoptKey`]: the settings in use, which differ only in the cluster key.
    KeyAdopted(Box<ExecutiveSettings>),
    /// This configuration file and the cluster key in use are on stable storage.
    Installed(InstalledFile),
    /// [`FileRequest::TakeFile`]: the text is in the file. The node requests a reload to apply it.
    FileTaken(InstalledFile),
    /// [`Effect::DrawKey`]: a new cluster key, or `None` if the cluster has no key.
    KeyDrawn(CommandId, Option<KeyProposal>),
    /// [`Effect::Asked`]: this node's answer.
    Answered(Asked, Bytes),
    /// [`Effect::Probe`].
    Probed(ReadPositions),
}

/// What a change needs done with the configuration file and the key file.
#[derive(Clone, Debug)]
pub enum FileRequest {
    /// Check a configuration, and store it if it is a proposal. This replaces any earlier check.
    Check(CheckId, CheckSubject),
    /// The result of this check is not needed any more.
    DropCheck(CheckId),
    /// Put the proposal of this check in place, for a later reload to find.
    Install(CheckId),
    /// The same, and use its configuration from now on. The node itself does so already.
    Apply(CheckId),
    /// The node has changed to the stored key, because a peer uses it: put it in place.
    AdoptKey,
    /// Write this agreed file of another node, if the one on the disk
    /// [yields to](InstalledFile::yields_to) it.
    TakeFile(Bytes, Agreement),
    /// A quorate ring has agreed on this node's file: store the agreement with the digest.
    RecordAgreement(InstalledFile),
    /// This node was removed, and is leaving. It must not start again with its file.
    Retire,
}

/// What a check is about.
#[derive(Clone, Debug)]
pub enum CheckSubject {
    /// The node's configuration file and key file.
    OwnFiles,
    /// Its configuration file with this key.
    Key(KeyProposal),
    /// This text with its key file. If the text is installed, it has this agreement.
    File(FileProposal, Agreement),
}

/// A new cluster key that is proposed to all nodes.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct KeyProposal {
    /// The key, encrypted with the current one: see
    /// [`ClusterSecret::wrap_key`](protocol::crypto::ClusterSecret::wrap_key).
    #[serde(with = "ByteString")]
    pub wrapped: Bytes,
    /// The administrator has declared that the absent nodes are off. They keep the old key.
    pub force: bool,
}

/// A new configuration file that is proposed to all nodes.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct FileProposal {
    /// Its text.
    #[serde(with = "ByteString")]
    pub text: Bytes,
    /// The [`common_digest`](crate::executive::ExecutiveSettings::common_digest) of the proposing
    /// node. The text was made from that node's file.
    pub base: [u64; 3],
    /// The administrator has declared that the absent nodes are off.
    pub force: bool,
}

/// A change that a reload distributes, so that all nodes have it before any of them uses it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Proposal {
    /// A new cluster key.
    Key(KeyProposal),
    /// A new configuration file, instead of the files that the nodes have.
    File(FileProposal),
    /// A kind of proposal from a later version. This node refuses the reload.
    #[serde(other)]
    Unknown,
}

impl Proposal {
    /// Whether the administrator has declared that the absent nodes are off.
    pub(crate) fn is_forced(&self) -> bool {
        matches!(
            self,
            Self::Key(KeyProposal { force: true, .. })
                | Self::File(FileProposal { force: true, .. })
        )
    }
}

/// Identifies a command of the admin API. The daemon chooses it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct CommandId(pub u64);

/// Identifies a session of the admin API. The daemon chooses it.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct SessionId(pub u64);

/// What happens on the connection of a session.
#[derive(Clone, Debug)]
pub enum SessionInput {
    /// A client asks for a session. It gets `Opened` or `Ended`.
    Open(SessionOpening),
    /// It has sent a line.
    Request(SessionRequest),
    /// The daemon ends the session. Its holders keep their deadlines.
    Abort(api::Error),
    /// The client has closed the connection. All its claims end at once.
    Closed,
}

/// Who asks for a session, and for which.
#[derive(Clone, Debug)]
pub struct SessionOpening {
    /// The client.
    pub process: ClientProcess,
    /// The name of its user.
    pub user: String,
    /// What it asks for.
    pub query: SessionQuery,
}

/// Identifies a check of the configuration. Numbers are unique within one incarnation.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CheckId(pub u64);

/// Identifies a record of votes. Numbers grow, and are unique within one incarnation.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct RecordId(pub u64);

/// The result of a configuration check.
#[derive(Clone, Debug)]
pub enum Checked {
    /// The settings can replace the current ones while the node runs: only timeouts, nodes,
    /// addresses, the cluster key and quorum settings may differ.
    Good(Box<ExecutiveSettings>),
    /// Errors: one line for each, with its position in the file.
    Bad(Vec<String>),
    /// The file is valid, but its node list lacks this node.
    Unlisted,
}

impl Checked {
    /// The votes of a file that can be applied.
    pub(crate) fn votes(&self) -> Option<&votes::Settings> {
        match self {
            Self::Good(settings) => settings.quorum.as_ref(),
            Self::Bad(_) | Self::Unlisted => None,
        }
    }
}

/// The log level, as set by `logging.debug`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verbosity {
    /// "off": the level of the configuration, without its debug settings.
    Normal,
    /// "on": debug messages are logged as well.
    Debug,
    /// "trace": also trace messages.
    Trace,
}

/// What clients may send.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
#[repr(u32)]
pub enum FlowControl {
    /// Everything.
    #[default]
    Open = 0,
    /// No multicasts. The server reads a client's requests up to its next multicast.
    MulticastsHeld = 2,
}

/// Why a client is disconnected.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum DisconnectCause {
    /// The client finalised; the connection closes after the reply.
    #[error("the client finalised its handle")]
    Finalized,
    /// The client kept multicasting while multicasts were held, beyond what is queued for it.
    /// Multicasts have no reply, so the client can learn of a lost one only in this way.
    #[error("the client ignored flow control")]
    IgnoresFlowControl,
    /// The message is larger than the ring's settings allow.
    #[error("the client's message exceeds the maximum message size")]
    MessageTooBig,
    /// Its user or group has lost rights. The client may connect again, with the rights that are
    /// left.
    #[error("the rights of the client's user were reduced")]
    RightsReduced,
    /// Another client with this process id joins the same group, and has a higher priority.
    #[error("the client joined a group with the pid of another process")]
    ProcessIdClaimed,
    /// The other members of its group wait for it, and have quorum without it.
    #[error("the client has not read a change of its group for 15 s, and blocks the other nodes")]
    BlocksGroup,
    /// The node leaves the ring; all clients are disconnected first.
    #[error("the node is leaving")]
    Leaving,
}

impl DisconnectCause {
    /// Whether the client is at fault.
    pub fn is_fault(self) -> bool {
        matches!(
            self,
            Self::IgnoresFlowControl | Self::MessageTooBig | Self::BlocksGroup
        )
    }
}

/// What the daemon must do for the node, in this order.
#[derive(Clone, Debug)]
#[must_use]
pub enum Effect {
    /// Datagrams wait in [`Executive::transmits`](crate::Executive::transmits): send them and clear
    /// it.
    Transmit,
    /// Send a datagram to an arbiter, over every link. Pass what comes back to
    /// the node as `NodeInput::ArbiterDatagram`.
    Claim {
        /// One of the arbiter's addresses.
        to: std::net::SocketAddr,
        /// The bytes.
        datagram: Vec<u8>,
    },
    /// Put the ring sequence number on stable storage off the event loop, then submit
    /// [`Done::RingSeqStored`]. This and all other asynchronous effects may never complete: the
    /// node and the cluster keep running.
    StoreRingSeq(RingSeq),
    /// Put these votes on stable storage off the event loop, replacing any earlier ones, then
    /// submit [`Done::VotesStored`]. The next incarnation gets them by
    /// [`Executive::restore`](crate::Executive::restore). A later record may overtake this one.
    StoreVotes {
        /// The record's number.
        record: RecordId,
        /// Its content.
        votes: Box<votes::StoredVotes>,
    },
    /// Put the secret of this arbiter on stable storage off the event loop, where the next load of
    /// the configuration finds it. Then submit [`Done::ArbiterSecretStored`].
    StoreArbiterSecret(ArbiterKeyId, ArbiterSecret),
    /// [Answer](ReadProbe::answer) at once how far the clients have read, and submit
    /// [`Done::Probed`] before any other input.
    Probe(ReadProbe),
    /// These clients have stopped reading the messages of their groups, for this long. It replaces
    /// the last list.
    Hung(Vec<(ClientId, std::time::Duration)>),
    /// Answer a client's request.
    Reply {
        /// The client.
        client: ClientId,
        /// The answer.
        reply: Reply,
    },
    /// Report the outcome of a command. Its client may be gone.
    Outcome(CommandId, Result<(), api::Error>),
    /// Send a line in a session. Its client may be gone.
    Session(SessionId, SessionEvent),
    /// The last result of [`Executive::claims`](crate::Executive::claims) is outdated.
    ClaimsChanged,
    /// Send a client an event.
    Notify {
        /// The client.
        client: ClientId,
        /// The event.
        event: Event,
    },
    /// Close a client's connection.
    Disconnect {
        /// The client.
        client: ClientId,
        /// The reason, for the log.
        cause: DisconnectCause,
    },
    /// Limit what clients may send from now on.
    FlowControl(FlowControl),
    /// Limit what this client may send from now on, in addition to [`Effect::FlowControl`]. It may
    /// be gone already.
    ClientFlowControl {
        /// The client.
        client: ClientId,
        /// Its limit.
        flow: FlowControl,
    },
    /// Let the clients of these users and groups connect from now on, besides root's. The node
    /// itself decides what a connected client may request.
    Authorise(Access),
    /// A client's request was refused, because its user lacks the right: log it.
    Denied(Denial),
    /// Log at this level from now on.
    LogLevel(Verbosity),
    /// The first sync is complete: report to systemd.
    Ready,
    /// One line for `systemctl status`.
    Status(String),
    /// An event: log it, store it in the history and count it.
    Event(EventPosition, Box<NodeEvent>),
    /// A member asks a question. Take this node's state now, add the rest off the event loop, and
    /// submit [`Done::Answered`] within 1.5 s. Until then, that member's later questions wait.
    Asked(Asked),
    /// The result of `NodeInput::AskMembers`.
    Answers(Answers),
    /// A request to the node's [`FileStore`](crate::store::FileStore).
    File(FileRequest),
    /// Let a new machine join, or revoke that, and report the outcome of this command. No
    /// [`Effect::Outcome`] follows.
    Invite(CommandId, Invitation),
    /// Generate a new cluster key for this command, and submit [`Done::KeyDrawn`].
    DrawKey {
        /// The command.
        command: CommandId,
        /// To be copied into the [`KeyProposal`].
        force: bool,
    },
    /// Open the log files again: they may have been rotated.
    ReopenLogs,
    /// The node is leaving, because `NodeInput::Leave` was submitted or a
    /// client has requested it. Accept no new clients; [`Effect::Left`] follows.
    Leaving,
    /// The node is leaving, because a client has requested that it restarts. When it has left, exit
    /// so that the service manager starts the daemon again.
    Restart,
    /// The node is leaving, because the others may be waiting for its watchdog to reset it. When it
    /// has left, exit with a failure.
    Evicted,
    /// A client has requested that the node restarts: ask the agent to do that, and keep running.
    RestartByAgent,
    /// Exit immediately, without leaving the ring: a client on another node has requested it.
    Killed {
        /// That node.
        by: NodeId,
        /// The reason, as the client or the sync has given it.
        reason: String,
    },
    /// Exit immediately, so that a new incarnation of this node starts: the memory of this one was
    /// restored from a snapshot, or cloned.
    Cloned,
    /// The node has left; the daemon may exit.
    Left,
    /// Exit: another node uses this node's id.
    Refused,
}
