//! Authorisation of clients: the right that each request needs, and the right that each client has.
//!
//! The IPC server only knows which users may connect. What a connected client may request is
//! decided here, from the user and group that the kernel reports. corosync has no such levels: each
//! client that may connect may stop nodes.

use std::collections::BTreeMap;

pub use api::{Access, Accounts, ClientProcess, Right};
use api::{Command, Error, ErrorKind};
use ipc::message::{ClientId, Request, cfg, cmap, cpg, evs, quorum, votequorum};
use protocol::Instant;
use throttle::Throttle;

use super::key_access::right_to_set;

/// A request was refused, because the client's user lacks the right.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Denial {
    /// The client. `None`: one of the admin API.
    pub client: Option<ClientId>,
    /// Its process.
    pub process: ClientProcess,
    /// The library call that sends such a request.
    pub call: &'static str,
    /// The right that the client has.
    pub has: Right,
    /// The right that the request needs.
    pub needs: Right,
    /// Number of refused requests of this kind since the last one that was reported.
    pub suppressed: u64,
}

/// How far a client is trusted with its process id, and which of two clients wins a conflict.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Priority {
    /// It may use the cluster, or only read its state.
    Unprivileged,
    /// It belongs to pacemaker's group.
    Pacemaker,
    /// It manages the cluster.
    Manager,
}

/// A connected client and what it may do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Caller {
    pub(crate) process: ClientProcess,
    pub(crate) right: Right,
    pub(crate) priority: Priority,
}

/// The rights of all connected clients.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    accounts: Accounts,
    /// The beginnings of the names of those groups that need [`Right::Manage`].
    reserved_groups: &'static [&'static [u8]],
    /// With the entry of pacemaker's group. `None`: the server has no rules yet.
    access: Option<Access>,
    callers: BTreeMap<ClientId, Caller>,

    denials: Throttle<Instant, &'static str>,
}

/// What follows from new rights.
#[derive(Debug)]
pub(crate) struct AccessChange {
    /// The rules for the server.
    pub(crate) access: Access,
    /// The clients that have lost rights. They must be disconnected: they may be in groups that
    /// they could not join now, and a multicast has no reply that could refuse it.
    pub(crate) reduced: Vec<ClientId>,
}

/// Whether a client may send a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Permission {
    /// It may.
    Granted,
    /// It lacks the right. Carries the denial to log, at most once a second for each call.
    Denied(Option<Denial>),
    /// The client has been disconnected.
    Gone,
}

impl Admission {
    pub(crate) fn new(accounts: Accounts, reserved_groups: &'static [&'static [u8]]) -> Self {
        Self {
            accounts,
            reserved_groups,
            ..Self::default()
        }
    }

    /// Applies the users and groups of a new configuration. A known pacemaker group is kept: a name
    /// service that does not answer during a reload must not cost the node its resources.
    pub(crate) fn reconfigure(&mut self, accounts: Accounts) {
        let pacemaker_gid = self.accounts.pacemaker_gid.or(accounts.pacemaker_gid);
        self.accounts = Accounts {
            pacemaker_gid,
            ..accounts
        };
    }

    /// Applies new rights to all clients, also to connected ones. `None`: nothing has changed.
    pub(crate) fn set_access(&mut self, mut access: Access) -> Option<AccessChange> {
        if let Some(gid) = self.accounts.pacemaker_gid {
            raise(&mut access.gids, gid, Right::Use);
        }
        if self.access.as_ref() == Some(&access) {
            return None;
        }
        self.access = Some(access.clone());
        let mut reduced = Vec::new();
        let mut callers = std::mem::take(&mut self.callers);
        for (&client, caller) in &mut callers {
            match self.right_of(caller.process) {
                Some(right) if right >= caller.right => {
                    *caller = self.caller(caller.process, right);
                }
                _ => reduced.push(client),
            }
        }
        self.callers = callers;
        Some(AccessChange { access, reduced })
    }

    /// Adds a client that has connected. `None`: it has lost its right since the server admitted
    /// it.
    pub(crate) fn connect(&mut self, client: ClientId, process: ClientProcess) -> Option<Caller> {
        let caller = self.caller(process, self.right_of(process)?);
        self.callers.insert(client, caller);
        Some(caller)
    }

    /// Removes a client whose connection is gone.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.callers.remove(&client);
    }

    /// Whether a client may do more than read, and is so trusted with the node's availability.
    pub(crate) fn may_use(&self, client: ClientId) -> bool {
        let caller = self.callers.get(&client);
        caller.is_some_and(|caller| caller.right >= Right::Use)
    }

    /// The id of a client's process, unless that is in a PID namespace which the daemon cannot see.
    pub(crate) fn pid_of(&self, client: ClientId) -> Option<u32> {
        Some(self.callers.get(&client)?.process.pid).filter(|&pid| pid != 0)
    }

    /// All connections of a process.
    pub(crate) fn of_process(&self, pid: u32) -> impl Iterator<Item = ClientId> {
        self.callers
            .iter()
            .filter(move |(_, caller)| caller.process.pid == pid)
            .map(|(&client, _)| client)
    }

    /// Decides whether a client may send a request.
    pub(crate) fn check(
        &mut self,
        now: Instant,
        client: ClientId,
        request: &Request,
    ) -> Permission {
        let Some(&Caller {
            process,
            right: has,
            ..
        }) = self.callers.get(&client)
        else {
            return Permission::Gone;
        };
        let is_reserved = |name: &[u8]| self.reserved_groups.iter().any(|it| name.starts_with(it));
        let (needs, call) = match request {
            Request::Cpg(cpg::Request::Join {
                group: Some(group), ..
            }) if is_reserved(group.as_bytes()) => (Right::Manage, "cpg_join of a reserved group"),
            _ => rule(request),
        };
        if has >= needs {
            return Permission::Granted;
        }
        let denial = |suppressed| Denial {
            client: Some(client),
            process,
            call,
            has,
            needs,
            suppressed,
        };
        Permission::Denied(self.denials.admit(now, call).map(denial))
    }

    /// Decides whether a process may send a command of the admin API.
    ///
    /// # Errors
    /// What the process is told, and the denial to log, at most once a second for each command.
    pub(crate) fn check_command(
        &mut self,
        now: Instant,
        process: ClientProcess,
        command: &Command,
    ) -> Result<(), (Error, Option<Denial>)> {
        let (needs, call) = match command {
            Command::Reload => (Right::Manage, "corosyncctl reload"),
            Command::RotateKey { .. } => (Right::Manage, "corosyncctl key rotate"),
            Command::Restart { .. } => (Right::Manage, "corosyncctl restart"),
            Command::CancelRestart => (Right::Own, "corosync-agent restart"),
            Command::Admit { .. } => (Right::Manage, "corosyncctl node admit"),
            Command::ForceQuorum { .. } | Command::UndoForce => {
                (Right::Manage, "corosyncctl quorum force")
            }
            Command::ReplaceConfig { .. } => (Right::Own, "corosyncctl config"),
            Command::Invite(_) | Command::Revoke { .. } => (Right::Own, "corosyncctl node add"),
        };
        // `Read` stands in for no right at all, because every command needs more.
        let has = self.right_of(process).unwrap_or(Right::Read);
        let message = match command {
            _ if has >= needs => return Ok(()),
            Command::ReplaceConfig { .. } => "only root may change the configuration",
            Command::Invite(_) | Command::Revoke { .. } => "only root may add nodes",
            _ if needs == Right::Own => "only root may do that",
            _ => "this user may not do that: it is not root, and lacks may = \"manage\" in uidgid",
        };
        let denial = |suppressed| Denial {
            client: None,
            process,
            call,
            has,
            needs,
            suppressed,
        };
        Err((
            Error::new(ErrorKind::Forbidden, message),
            self.denials.admit(now, call).map(denial),
        ))
    }

    fn caller(&self, process: ClientProcess, right: Right) -> Caller {
        let priority = match right {
            Right::Manage | Right::Own => Priority::Manager,
            _ if self.accounts.pacemaker_gid == Some(process.gid) => Priority::Pacemaker,
            _ => Priority::Unprivileged,
        };
        Caller {
            process,
            right,
            priority,
        }
    }

    /// The highest right that the client's user or group has. `None`: it may not connect.
    pub(crate) fn right_of(&self, process: ClientProcess) -> Option<Right> {
        self.access
            .as_ref()
            .unwrap_or(&Access::default())
            .right_of(process, self.accounts.own_uid)
    }
}

/// Grants a user or group this right, unless it has a higher one.
pub(crate) fn raise(rights: &mut BTreeMap<u32, Right>, id: u32, right: Right) {
    let held = rights.entry(id).or_insert(right);
    *held = right.max(*held);
}

/// The right that a request needs, and the library call that sends it.
///
/// Requests that only end what the client itself has started need no more than [`Right::Read`]. The
/// server handles the buffers of `cpg_zcb_alloc` and `cpg_zcb_free` itself: they are the client's
/// own files.
pub(crate) fn rule(request: &Request) -> (Right, &'static str) {
    use Right::{Manage, Read, Use};
    // cmap itself refuses a key that no client can write.
    let to_write = |key: &cmap::Name| key.as_str().and_then(right_to_set).unwrap_or(Manage);
    match request {
        Request::Cfg(request) => match request {
            cfg::Request::RingStatusGet => (Read, "corosync_cfg_ring_status_get"),
            cfg::Request::NodeStatusGet { .. } => (Read, "corosync_cfg_node_status_get"),
            cfg::Request::GetNodeAddrs { .. } => (Read, "corosync_cfg_get_node_addrs"),
            cfg::Request::LocalGet => (Read, "corosync_cfg_local_get"),
            cfg::Request::TrackStop => (Read, "corosync_cfg_trackstop"),
            // A tracking client can object to a shutdown.
            cfg::Request::TrackStart { .. } => (Manage, "corosync_cfg_trackstart"),
            cfg::Request::ReplyToShutdown { .. } => (Manage, "corosync_cfg_replyto_shutdown"),
            cfg::Request::TryShutdown { .. } => (Manage, "corosync_cfg_try_shutdown"),
            cfg::Request::KillNode { .. } => (Manage, "corosync_cfg_kill_node"),
            cfg::Request::RingReenable => (Manage, "corosync_cfg_ring_reenable"),
            cfg::Request::ReloadConfig => (Manage, "corosync_cfg_reload_config"),
            cfg::Request::ReopenLogFiles => (Manage, "corosync_cfg_reopen_log_files"),
        },
        Request::Cmap(request) => match request {
            cmap::Request::Get { .. } => (Read, "cmap_get"),
            cmap::Request::IterInit { .. } => (Read, "cmap_iter_init"),
            cmap::Request::IterNext { .. } => (Read, "cmap_iter_next"),
            cmap::Request::IterFinalize { .. } => (Read, "cmap_iter_finalize"),
            cmap::Request::TrackAdd { .. } => (Read, "cmap_track_add"),
            cmap::Request::TrackDelete { .. } => (Read, "cmap_track_delete"),
            cmap::Request::SetCurrentMap { .. } => (Read, "cmap_initialize_map"),
            cmap::Request::Set { key, .. } => (to_write(key), "cmap_set"),
            cmap::Request::Delete { key, .. } => (to_write(key), "cmap_delete"),
            cmap::Request::AdjustInt { key, .. } => (to_write(key), "cmap_inc"),
        },
        Request::Cpg(request) => match request {
            cpg::Request::MembershipGet { .. } => (Read, "cpg_membership_get"),
            cpg::Request::LocalGet => (Read, "cpg_local_get"),
            cpg::Request::IterationInitialize { .. } => (Read, "cpg_iteration_initialize"),
            cpg::Request::IterationNext { .. } => (Read, "cpg_iteration_next"),
            cpg::Request::IterationFinalize { .. } => (Read, "cpg_iteration_finalize"),
            cpg::Request::Leave { .. } => (Read, "cpg_leave"),
            cpg::Request::Finalize => (Read, "cpg_finalize"),
            cpg::Request::Join { .. } => (Use, "cpg_join"),
            cpg::Request::Multicast { .. } => (Use, "cpg_mcast_joined"),
            cpg::Request::PartialMulticast { .. } => (Use, "cpg_mcast_joined"),
            cpg::Request::ZeroCopyExecute { .. } => (Use, "cpg_zcb_mcast_joined"),
        },
        Request::Evs(request) => match request {
            evs::Request::MembershipGet => (Read, "evs_membership_get"),
            evs::Request::Leave { .. } => (Read, "evs_leave"),
            evs::Request::Join { .. } => (Use, "evs_join"),
            evs::Request::StreamCheck => (Use, "evs_mcast_joined or evs_mcast_groups"),
            evs::Request::MulticastJoined { .. } | evs::Request::StreamJoined { .. } => {
                (Use, "evs_mcast_joined")
            }
            evs::Request::MulticastGroups { .. } | evs::Request::StreamGroups { .. } => {
                (Use, "evs_mcast_groups")
            }
        },
        Request::Quorum(request) => match request {
            quorum::Request::GetQuorate => (Read, "quorum_getquorate"),
            quorum::Request::TrackStart { .. } => (Read, "quorum_trackstart"),
            quorum::Request::TrackStop => (Read, "quorum_trackstop"),
            quorum::Request::GetType | quorum::Request::ModelGetType { .. } => {
                (Read, "quorum_initialize")
            }
        },
        Request::Votequorum(request) => match request {
            votequorum::Request::GetInfo { .. } => (Read, "votequorum_getinfo"),
            votequorum::Request::TrackStart { .. } => (Read, "votequorum_trackstart"),
            votequorum::Request::TrackStop => (Read, "votequorum_trackstop"),
            votequorum::Request::SetExpected { .. } => (Manage, "votequorum_setexpected"),
            votequorum::Request::SetVotes { .. } => (Manage, "votequorum_setvotes"),
            votequorum::Request::QdeviceRegister { .. } => (Manage, "votequorum_qdevice_register"),
            votequorum::Request::QdeviceUnregister { .. } => {
                (Manage, "votequorum_qdevice_unregister")
            }
            votequorum::Request::QdeviceUpdate { .. } => (Manage, "votequorum_qdevice_update"),
            votequorum::Request::QdevicePoll { .. } => (Manage, "votequorum_qdevice_poll"),
            votequorum::Request::QdeviceMasterWins { .. } => {
                (Manage, "votequorum_qdevice_master_wins")
            }
        },
        // It is answered with an error.
        Request::Unknown => (Read, "an unknown request"),
    }
}
