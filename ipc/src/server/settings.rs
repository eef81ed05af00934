//! Settings of a server, and the inputs that it returns.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    message::{ClientId, MessageError, ProcessName, Request, Service},
    setup::Transport,
    shm::{Credentials, RingError},
};

/// The settings of a server.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// The services that clients can connect to; each has a socket of its own.
    pub services: Vec<Service>,
    /// Prefix of the sockets' names, for several daemons in one network namespace. With `None`, the
    /// sockets have the standard names that client libraries use.
    pub instance: Option<String>,
    /// Shared memory or sockets.
    pub transport: Transport,
    /// The users and groups that may connect.
    pub rules: AccessRules,
    /// Limits on connections, queues and the work of one poll.
    pub limits: Limits,
}

/// The users and groups that may connect, as in corosync's `uidgid`. User 0, group 0 and the
/// server's own user may always connect. Only a client's primary group is checked.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct AccessRules {
    /// User ids.
    pub uids: BTreeSet<u32>,
    /// Group ids.
    pub gids: BTreeSet<u32>,
    /// Further users, who are not trusted with the node's availability. The server maps no file
    /// that they can write: by freeing a large one slowly, they could hold it up in a page fault.
    pub reader_uids: BTreeSet<u32>,
    /// The same for groups.
    pub reader_gids: BTreeSet<u32>,
}

impl AccessRules {
    /// Whether the rules allow this client to connect. Root and the server's own user need no rule.
    pub(super) fn permit(&self, client: Credentials) -> bool {
        self.trusts(client)
            || self.reader_uids.contains(&client.uid)
            || self.reader_gids.contains(&client.gid)
    }

    /// Whether the server may share memory with this client.
    pub(super) fn trusts(&self, client: Credentials) -> bool {
        is_privileged(client.uid)
            || client.gid == 0
            || self.uids.contains(&client.uid)
            || self.gids.contains(&client.gid)
    }
}

/// Whether this is user 0 or the server's own user. The limits for one user do not apply to them.
pub(super) fn is_privileged(uid: u32) -> bool {
    uid == 0 || uid == rustix::process::geteuid().as_raw()
}

/// Limits on the resources that clients can use.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Connections, including those that are not set up yet.
    pub connections_max: usize,
    /// Connections of one user. It does not apply to user 0 and the server's own user.
    pub connections_per_user_max: usize,
    /// Total connections of users who may not connect. They are closed as soon as the client has
    /// sent its hello.
    pub unauthorised_max: usize,
    /// Minimum interval between two connections of one such user. After an idle period, a burst of
    /// 1,000 is served at once; further connections are delayed.
    pub connect_interval: Duration,
    /// Descriptors reserved for the cluster and for privileged users. Other users are refused once
    /// only these are left.
    pub descriptors_reserved: u64,
    /// How long a client may take to send its hello.
    pub handshake_timeout: Duration,
    /// Bytes of events that wait for all clients together, besides those in their rings. At the
    /// limit, the client that is furthest behind is disconnected.
    pub unread_bytes_max: usize,
    /// The same for the connections of one unprivileged user to services other than cpg and evs.
    pub watcher_bytes_max: usize,
    /// Zero-copy buffers of one client.
    pub zero_copy_buffers_max: usize,
    /// Requests read from one client before the next client's turn.
    pub turn_requests_max: usize,
    /// Bytes of requests read from one client before the next client's turn. The last request may
    /// exceed it.
    pub turn_bytes_max: usize,
    /// Requests read in one [`Server::poll`](super::Server::poll).
    pub poll_requests_max: usize,
    /// Bytes of requests read in one [`Server::poll`](super::Server::poll). The last request may
    /// exceed it.
    pub poll_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        const MIB: usize = 1024 * 1024;
        Self {
            // For 1,000 clients with one connection to the quorum service and one to cmap, and a
            // reserve of 200.
            connections_max: 2200,
            // For some twenty clients that use several services.
            connections_per_user_max: 64,
            unauthorised_max: 16,
            // Creating the files for a connection takes about a millisecond. Where it takes longer,
            // the interval grows to match.
            connect_interval: Duration::from_millis(30),
            descriptors_reserved: 64,
            handshake_timeout: Duration::from_secs(2),
            unread_bytes_max: 256 * MIB,
            watcher_bytes_max: 16 * MIB,
            zero_copy_buffers_max: 8,
            turn_requests_max: 64,
            turn_bytes_max: MIB / 4,
            poll_requests_max: 256,
            // The ring's token waits while requests are copied, and all clients of the cluster with
            // it. So only one of the largest messages is copied at a time.
            poll_bytes_max: MIB / 2,
        }
    }
}

/// An event on a client's connection.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Input {
    /// A client has connected and was authorised.
    Joined {
        /// The client's id, which is never reused.
        client: ClientId,
        /// The service that the client connected to.
        service: Service,
        /// The credentials of the client's process.
        credentials: Credentials,
    },
    /// A request. It needs a reply if [`Request::has_reply`] says so.
    Request {
        /// The client that sent it.
        client: ClientId,
        /// The decoded request.
        request: Request,
    },
    /// The client is gone. This is its last input. It is not reported for clients that
    /// [`Server::disconnect`](super::Server::disconnect) has closed.
    Gone {
        /// The client's id.
        client: ClientId,
        /// The credentials of the client's process.
        credentials: Credentials,
        /// The name of that process.
        name: ProcessName,
        /// Why the connection ended.
        cause: GoneCause,
    },
}

/// Why a client's connection ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum GoneCause {
    /// The client closed the connection, or its process exited.
    #[error("the client closed the connection")]
    Closed,
    /// An unprivileged user does not read the changes that it tracks.
    #[error("its user's unread events take {bytes} bytes, the limit is {max}")]
    WatcherLimit {
        /// Bytes that would be queued.
        bytes: usize,
        /// The limit in bytes, [`Limits::watcher_bytes_max`].
        max: usize,
    },
    /// The unread events of all clients exceed the limit. This user has the largest backlog, and
    /// this client the largest among that user's.
    #[error(
        "it is furthest behind, and the unread events of all clients exceed system.unread_bytes ({max})"
    )]
    UnreadLimit {
        /// The limit in bytes, [`Limits::unread_bytes_max`].
        max: usize,
    },
    /// An event does not fit the client's channel. Without the event, the client would have a gap
    /// in its order.
    #[error("an event of {bytes} bytes does not fit the client's channel")]
    EventTooBig {
        /// The event's size in bytes.
        bytes: usize,
    },
    /// The client sends requests but does not read the replies.
    #[error("the client does not read its replies")]
    RepliesUnread,
    /// While multicasts were held, the client turned a request into one after the server had looked
    /// at its id.
    #[error("the client changed a request to evade flow control")]
    EvadesFlowControl,
    /// The client's shared memory holds invalid data.
    #[error("the client's shared memory is corrupt: {0}")]
    Ring(#[from] RingError),
    /// The client's request is invalid.
    #[error("invalid request: {0}")]
    Message(#[from] MessageError),
    /// The client sends descriptors. The protocol has none, and closing them can be slow.
    #[error("the client sent file descriptors")]
    Descriptors,
    /// A system call on the client's socket failed.
    #[error("the client's socket failed: {0}")]
    Socket(rustix::io::Errno),
}

impl GoneCause {
    /// Whether the client is at fault, for example because it does not read its events. Otherwise
    /// it has closed the connection or crashed.
    pub fn is_fault(&self) -> bool {
        !matches!(
            self,
            Self::Closed | Self::Message(MessageError::Goodbye) | Self::Socket(_)
        )
    }
}
