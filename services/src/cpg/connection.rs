//! Local connections to cpg, and the state of each one's group membership.

use std::collections::BTreeMap;

use ipc::message::{ClientId, cpg::GroupName};

use super::{iteration::Iteration, process::FragmentCheck};
use crate::node::rights::{Caller, Priority};

/// One connection of a local client.
#[derive(Debug)]
pub(super) struct Connection {
    /// The client, as the kernel reports it.
    pub(super) caller: Caller,
    /// Joins and leaves take effect when the ring delivers them, so the state lags behind the
    /// requests.
    pub(super) state: JoinState,
    /// Progress of a message that the client sends in fragments.
    pub(super) upload: Option<FragmentCheck>,
    /// The open iterations, by handle. They end with the connection.
    pub(super) iterations: BTreeMap<u64, Iteration>,
}

/// All connections of local clients, ascending by client number.
pub(super) type Connections = BTreeMap<ClientId, Connection>;

/// Membership state of a connection. A connection can join only once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum JoinState {
    /// The connection has not joined yet.
    #[default]
    Unjoined,
    /// The join was sent and is not delivered yet. The client may send; it receives nothing yet.
    JoinStarted(Membership),
    /// The join was delivered. The client may send and receives the group's messages.
    Joined(Membership),
    /// The leave was sent and is not delivered yet. The client may not send; from the delivery of
    /// its join on, it still receives all messages.
    LeaveStarted(Membership),
    /// The leave was delivered. The process can join that group again when it has closed this
    /// connection.
    Left(Membership),
}

/// The group and the process id that a client gave in its join request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Membership {
    pub(super) group: GroupName,
    /// Process id under which all members see the client; see [`Connection::process_id`].
    pub(super) pid: u32,
    /// Flags from the join request, such as `JOIN_INITIAL_TOTEM_CONF`.
    pub(super) flags: u32,
}

impl Connection {
    /// A connection in no group.
    pub(super) fn new(caller: Caller) -> Self {
        Self {
            caller,
            state: JoinState::Unjoined,
            upload: None,
            iterations: BTreeMap::new(),
        }
    }

    /// The process id for the group's members. `requested`: the id that the client claims.
    ///
    /// The two differ for a client in another PID namespace, such as a container, and for one that
    /// has forked since it connected. A client looks for the requested id in the lists of members.
    /// But an unprivileged client could request another client's id, so an unprivileged client gets
    /// the kernel's. Without one (0), only the requested id is left; [`displaces`](Self::displaces)
    /// limits the harm.
    pub(super) fn process_id(&self, requested: u32) -> u32 {
        match self.caller.process.pid {
            pid if pid != 0 && self.caller.priority == Priority::Unprivileged => pid,
            _ => requested,
        }
    }

    /// Whether this client gets the process id of `holder`, which is in the same group, so that one
    /// user cannot block another's id. A higher priority wins. Otherwise, and always within one
    /// user, the first one keeps it, as in corosync, except for the successor below.
    pub(super) fn displaces(&self, holder: &Self) -> bool {
        let own = self.caller;
        let other = holder.caller;
        // Two unprivileged clients with one id from the kernel: the holder's process has exited,
        // and a child keeps its connection.
        let is_successor = own.priority == Priority::Unprivileged && own.process.pid != 0;
        own.process.uid != other.process.uid
            && (own.priority > other.priority || own.priority == other.priority && is_successor)
    }
}

impl JoinState {
    /// The membership from the join request until the leave is delivered.
    pub(super) fn membership(&self) -> Option<&Membership> {
        match self {
            Self::Unjoined | Self::Left(_) => None,
            Self::JoinStarted(membership)
            | Self::Joined(membership)
            | Self::LeaveStarted(membership) => Some(membership),
        }
    }

    /// The membership, if the client may send in this state.
    pub(super) fn sender(&self) -> Option<&Membership> {
        match self {
            Self::JoinStarted(membership) | Self::Joined(membership) => Some(membership),
            Self::Unjoined | Self::LeaveStarted(_) | Self::Left(_) => None,
        }
    }
}
