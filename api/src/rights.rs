//! The rights of local users and groups.

use std::collections::BTreeMap;

/// What the clients of a user or group may do. Each right includes those before it.
///
/// A section of the configuration can grant all but the last one.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Right {
    /// Read members, links, quorum, cmap and statistics.
    Read,
    /// Also join groups, send and receive messages, and have sessions. Clients that run on a cluster
    /// need no more.
    Use,
    /// Also stop nodes, reload, change votes, vote as a quorum device, write to cmap, and join the
    /// groups of sbd, the DLM and Proxmox VE.
    Manage,
    /// Also write local settings in cmap, replace the configuration files of all nodes, and let
    /// machines join. Only root and the daemon's own user have this right: it is a right on the
    /// machines themselves.
    Own,
}

impl Right {
    /// The rights that a section can grant, the lowest first.
    pub const ALL: [Self; 3] = [Self::Read, Self::Use, Self::Manage];

    /// The name in the configuration file and in cmap.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Use => "use",
            Self::Manage => "manage",
            Self::Own => "own",
        }
    }

    /// The right with this name, if a section can grant it.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|right| right.name() == name)
    }
}

/// The users and groups whose clients may connect, besides root's.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Access {
    /// Rights by user id.
    pub uids: BTreeMap<u32, Right>,
    /// Rights by group id.
    pub gids: BTreeMap<u32, Right>,
}

impl Access {
    /// The highest right that the user or group of a process has. `None`: it may not connect.
    /// `own_uid` runs the daemon.
    pub fn right_of(
        &self,
        ClientProcess { uid, gid, .. }: ClientProcess,
        own_uid: u32,
    ) -> Option<Right> {
        if uid == 0 || uid == own_uid {
            return Some(Right::Own);
        }
        // corosync admits the group root, and pacemakerd relies on it where cmap cannot be written.
        let root = (gid == 0).then_some(&Right::Use);
        [self.uids.get(&uid), self.gids.get(&gid), root]
            .into_iter()
            .flatten()
            .max()
            .copied()
    }
}

/// Local users and groups that need no entry in [`Access`].
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Accounts {
    /// The user that runs the daemon. Like root's, its clients have all rights.
    pub own_uid: u32,
    /// The group of pacemaker's daemons, if this machine has it. Its clients may always
    /// [use](Right::Use) the cluster: pacemakerd admits them through cmap, but when the daemon
    /// restarts under them, they connect before that, and would exit without a retry if they were
    /// refused.
    pub pacemaker_gid: Option<u32>,
}

/// The credentials of a client's process. All ids are the kernel's, at the time of the connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClientProcess {
    /// Process id as the daemon sees it. 0: the process is in a namespace that the daemon cannot
    /// see.
    pub pid: u32,
    /// Effective user id.
    pub uid: u32,
    /// Effective group id.
    pub gid: u32,
}

impl ClientProcess {
    /// A client of root whose process id is not known.
    pub const ROOT: Self = Self {
        pid: 0,
        uid: 0,
        gid: 0,
    };
}
