//! Per-user connection limits. Root and the server's own user are subject only to the total limit.

use std::{
    collections::BTreeMap,
    os::fd::{AsRawFd, OwnedFd},
    time::{Duration, Instant},
};

use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

use super::{AccessRules, Credentials, Limits, settings::is_privileged};

/// Whose connections are counted together.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum QuotaOwner {
    /// User 0, or the server's own user.
    Privileged,
    /// Another user who may connect.
    User(u32),
    /// All users who may not connect, counted together, because one person can have thousands of
    /// user ids in a container.
    Unauthorised,
}

impl QuotaOwner {
    /// The owner of this client's connections.
    pub(super) fn of(client: Credentials, rules: &AccessRules) -> Self {
        if is_privileged(client.uid) {
            Self::Privileged
        } else if rules.permit(client) {
            Self::User(client.uid)
        } else {
            Self::Unauthorised
        }
    }
}

/// Counts the connections of each owner, and rate-limits new ones.
#[derive(Debug, Default)]
pub(super) struct ConnectionQuota {
    /// All owners but the privileged one.
    owners: BTreeMap<QuotaOwner, Usage>,
    connections: usize,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    connections: usize,
    /// When the owner's connections would end if each took [`Limits::connect_interval`], one after
    /// the other.
    busy_until: Instant,
}

impl ConnectionQuota {
    /// Counts a new connection. Returns when it may be served, or the reason for refusing it.
    pub(super) fn enter(
        &mut self,
        now: Instant,
        owner: QuotaOwner,
        socket: &OwnedFd,
        limits: &Limits,
    ) -> Result<Instant, &'static str> {
        if self.connections >= limits.connections_max {
            return Err("too many connections");
        }
        if owner == QuotaOwner::Privileged {
            self.connections += 1;
            return Ok(now);
        }
        self.check(owner, socket.as_raw_fd(), limits)?;
        if self.owners.len() >= OWNERS_MAX {
            self.owners
                .retain(|_, usage| usage.connections > 0 || usage.busy_until > now);
        }
        let usage = self.owners.entry(owner).or_insert(Usage {
            connections: 0,
            busy_until: now,
        });
        usage.connections += 1;
        self.connections += 1;
        let before = usage.busy_until.max(now);
        usage.busy_until = before + limits.connect_interval;
        Ok(now
            + before
                .duration_since(now)
                .saturating_sub(BURST * limits.connect_interval))
    }

    fn check(
        &self,
        owner: QuotaOwner,
        descriptor: i32,
        limits: &Limits,
    ) -> Result<(), &'static str> {
        let connections = self.owners.get(&owner).map_or(0, |usage| usage.connections);
        if owner == QuotaOwner::Unauthorised && connections >= limits.unauthorised_max {
            Err("too many connections from unauthorised users")
        } else if connections >= limits.connections_per_user_max {
            Err("too many connections from one user")
        } else if is_reserved(descriptor, limits) {
            Err("the remaining descriptors are reserved")
        } else if self.connections + PRIVILEGED_RESERVE >= limits.connections_max {
            Err("the remaining connections are reserved")
        } else {
            Ok(())
        }
    }

    /// Charges the CPU time spent on creating a connection's files. If it was high, the owner's
    /// next connections are delayed, so that they use 1/[`PART`] of a CPU at most.
    pub(super) fn charge(&mut self, owner: QuotaOwner, used: Duration, limits: &Limits) {
        if let Some(usage) = self.owners.get_mut(&owner) {
            usage.busy_until += (used * PART).saturating_sub(limits.connect_interval);
        }
    }

    /// A connection of this owner is closed.
    pub(super) fn left(&mut self, now: Instant, owner: QuotaOwner) {
        self.connections = self.connections.saturating_sub(1);
        let Some(usage) = self.owners.get_mut(&owner) else {
            return;
        };
        usage.connections = usage.connections.saturating_sub(1);
        if usage.connections == 0 && usage.busy_until <= now {
            self.owners.remove(&owner);
        }
    }
}

/// The CPU time that this thread has used.
pub(super) fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime)
        .try_into()
        .unwrap_or_default()
}

/// Whether only reserved descriptors are left. The kernel assigns the lowest free descriptor, so
/// its number shows how many are in use.
fn is_reserved(descriptor: i32, limits: &Limits) -> bool {
    let reserve_from = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    u64::try_from(descriptor)
        .unwrap_or(0)
        .saturating_add(limits.descriptors_reserved)
        >= reserve_from
}

/// One user's connections may use 1/`PART` of a CPU.
const PART: u32 = 32;
/// How many connections of one user are served without a pause, such as those of a script that
/// runs a tool in a loop. They take about a second of CPU time, on threads of normal priority.
const BURST: u32 = 1_000;
/// Connections reserved for user 0 and the server's own user.
const PRIVILEGED_RESERVE: usize = 64;
/// Above this number, owners without connections are forgotten.
const OWNERS_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, os::unix::net::UnixDatagram};

    use super::*;

    /// The tests run as another user.
    const UID: u32 = 4_000_000_000;
    const ONE: QuotaOwner = QuotaOwner::User(UID);

    fn quota(owner: QuotaOwner, connections: usize, total: usize) -> ConnectionQuota {
        let usage = Usage {
            connections,
            busy_until: Instant::now(),
        };
        ConnectionQuota {
            owners: BTreeMap::from([(owner, usage)]),
            connections: total,
        }
    }

    #[test]
    fn one_user_has_a_bound_and_leaves_room_for_others() {
        let limits = Limits::default();
        let check = |quota: ConnectionQuota, owner| quota.check(owner, 10, &limits);
        assert_eq!(check(quota(ONE, 63, 63), ONE), Ok(()));
        assert_eq!(
            check(quota(ONE, 64, 64), ONE),
            Err("too many connections from one user")
        );
        assert_eq!(check(quota(ONE, 64, 64), QuotaOwner::User(1)), Ok(()));
        let crowd = limits.connections_max - PRIVILEGED_RESERVE;
        assert_eq!(
            check(quota(ONE, 0, crowd), ONE),
            Err("the remaining connections are reserved")
        );
    }

    #[test]
    fn however_many_ids_a_person_has_those_who_may_not_connect_share_few_connections() {
        let rules = AccessRules {
            uids: BTreeSet::from([UID]),
            gids: BTreeSet::from([190]),
            ..AccessRules::default()
        };
        let owner = |uid, gid| QuotaOwner::of(Credentials { pid: 1, uid, gid }, &rules);
        assert_eq!((owner(0, 5), owner(UID, 5)), (QuotaOwner::Privileged, ONE));
        assert_eq!(owner(UID + 1, 190), QuotaOwner::User(UID + 1));
        assert_eq!(owner(UID + 1, 0), QuotaOwner::User(UID + 1));
        let (mut quota, limits) = (ConnectionQuota::default(), Limits::default());
        let socket = OwnedFd::from(UnixDatagram::unbound().expect("a socket"));
        let mut enter = |owner| quota.enter(Instant::now(), owner, &socket, &limits).is_ok();
        let entered = (UID + 1..UID + 100)
            .filter(|uid| enter(owner(*uid, *uid)))
            .count();
        assert_eq!(entered, limits.unauthorised_max);
        assert!(enter(ONE) && enter(owner(UID + 1, 190)) && enter(QuotaOwner::Privileged));
    }

    #[test]
    fn the_last_descriptors_are_reserved() {
        let limits = Limits::default();
        let last = getrlimit(Resource::Nofile).current.expect("a limit") as i32;
        let reserve = limits.descriptors_reserved as i32;
        let check = |descriptor| ConnectionQuota::default().check(ONE, descriptor, &limits);
        assert_eq!(check(last - reserve - 1), Ok(()));
        assert_eq!(
            check(last - reserve),
            Err("the remaining descriptors are reserved")
        );
    }

    #[test]
    fn who_connects_without_a_pause_is_served_at_the_limited_rate_and_root_at_once() {
        let (mut quota, limits) = (ConnectionQuota::default(), Limits::default());
        let socket = OwnedFd::from(UnixDatagram::unbound().expect("a socket"));
        let start = Instant::now() + Duration::from_secs(3600);
        let mut enter = |owner, now| {
            let turn = quota
                .enter(now, owner, &socket, &limits)
                .expect("few are open");
            quota.left(now, owner);
            turn - now
        };
        let waits: Vec<_> = (0..1_100).map(|_| enter(ONE, start)).collect();
        assert!(waits[..1_000].iter().all(Duration::is_zero), "{waits:?}");
        assert_eq!(waits[1_099] - waits[1_098], limits.connect_interval);
        assert!((0..100).all(|_| enter(QuotaOwner::Privileged, start).is_zero()));
        assert!(enter(ONE, start + Duration::from_secs(10)).is_zero());
    }

    #[test]
    fn a_user_whose_connections_take_long_has_fewer() {
        let (mut quota, limits) = (ConnectionQuota::default(), Limits::default());
        let socket = OwnedFd::from(UnixDatagram::unbound().expect("a socket"));
        let (start, used) = (Instant::now(), Duration::from_millis(3));
        let mut last = start;
        for _ in 0..1_000 {
            last = quota
                .enter(start, ONE, &socket, &limits)
                .expect("few are open");
            quota.charge(ONE, used, &limits);
            quota.left(start, ONE);
        }
        assert!(last - start > used * PART * 600, "{:?}", last - start);
    }

    #[test]
    fn those_who_leave_are_forgotten() {
        let mut quota = quota(ONE, 2, 2);
        let later = Instant::now() + Duration::from_secs(1);
        quota.left(later, ONE);
        quota.left(later, ONE);
        assert!(quota.owners.is_empty());
        assert_eq!(quota.connections, 0);
    }
}
