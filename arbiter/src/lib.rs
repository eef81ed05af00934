//! An arbiter that serves many clusters. The rule for one cluster is in [`protocol::arbiter`].
//!
//! This library is pure. The program `corosync-arbiter` adds the socket, the clock and the state
//! directory.

#![forbid(unsafe_code)]

mod invitation;
mod strangers;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use protocol::{
    Instant, Member,
    arbiter::{Answer, ArbiterKeyId, Claim, Grants, Ruling, Side},
};
use throttle::Throttle;
use tracing::{info, warn};

pub use self::invitation::{Confirmation, Invitation, InvitationError};
use self::strangers::Strangers;

/// The clusters of one arbiter. Only an invitation adds one, so datagrams cannot make its memory
/// grow without bound.
#[derive(Debug, Default)]
pub struct Arbiter {
    clusters: BTreeMap<ArbiterKeyId, Cluster>,
    strangers: Strangers,
    /// A write has become due since the last [`Self::take_new_write`].
    has_new_write: bool,
}

/// Where a claim came from, and so where its answer goes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReturnPath {
    /// The sender.
    pub peer: SocketAddr,
    /// The address to which it was sent.
    pub local: Option<IpAddr>,
}

/// A record that must be on the disk before the caller reports success to [`Arbiter::end_write`].
/// An unchanged one is due every few seconds as a check, and need not be written again.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RecordWrite {
    /// The cluster.
    pub key: ArbiterKeyId,
    /// Its current nodes.
    pub current: Side,
}

#[derive(Debug)]
struct Cluster {
    invitation: Invitation,
    grants: Grants,
    /// The side that the log has named last.
    logged: Side,
    log: Throttle<Instant>,
    /// The claimants that get a second answer when the record is stored.
    waiting: BTreeMap<Member, ReturnPath>,
}

impl Arbiter {
    /// Serves exactly these clusters from now on. Those that it serves already keep their grants. A
    /// new one gets its first vote after [`LEASE`](protocol::arbiter::LEASE). `instance` must be a
    /// new random number in each call. `records` has the stored current nodes of the new ones.
    pub fn serve(
        &mut self,
        now: Instant,
        instance: u64,
        invitations: &[Invitation],
        mut records: BTreeMap<ArbiterKeyId, Side>,
    ) {
        let mut former = std::mem::take(&mut self.clusters);
        for invitation in invitations {
            let key = invitation.key.id();
            let start = || {
                let current = records.remove(&key).unwrap_or_default();
                info!(cluster = invitation.cluster(), %key, current = ?ids(&current), "serving a cluster");
                self.has_new_write = true;
                self.strangers.forget(key);
                Cluster {
                    invitation: invitation.clone(),
                    grants: Grants::new(instance, now, current),
                    waiting: BTreeMap::new(),
                    logged: Side::new(),
                    log: Throttle::default(),
                }
            };
            self.clusters
                .entry(key)
                .or_insert_with(|| former.remove(&key).unwrap_or_else(start));
        }
        for (key, cluster) in former {
            info!(cluster = cluster.invitation.cluster(), %key, "no longer serving a cluster");
        }
    }

    /// Whether a write has become due that the last [`begin_write`](Self::begin_write) did not know of.
    pub fn take_new_write(&mut self) -> bool {
        std::mem::take(&mut self.has_new_write)
    }

    /// The next write that is due. A changed record comes before a check.
    ///
    /// # Errors
    /// None is due before this time.
    pub fn begin_write(&mut self, now: Instant) -> Result<RecordWrite, Instant> {
        let writes = self.clusters.iter_mut().filter_map(|(key, cluster)| {
            let due = cluster.grants.record().write_due()?;
            Some((due, *key, &mut cluster.grants))
        });
        let next = writes.min_by_key(|(due, _, grants)| {
            let is_urgent = *due <= now && !grants.record().is_stored();
            (!is_urgent, *due)
        });
        match next {
            Some((due, key, grants)) if due <= now => Ok(RecordWrite {
                key,
                current: grants.begin_write(),
            }),
            Some((due, ..)) => Err(due),
            None => Err(Instant::NEVER),
        }
    }

    /// The write for this cluster has ended. Returns the answers that have waited for it.
    pub fn end_write(
        &mut self,
        now: Instant,
        key: ArbiterKeyId,
        has_succeeded: bool,
    ) -> Vec<(ReturnPath, Vec<u8>)> {
        let Some(cluster) = self.clusters.get_mut(&key) else {
            return Vec::new();
        };
        let answers = cluster.grants.end_write(now, has_succeeded);
        let address = |answer: Answer| {
            let path = cluster.waiting.remove(&answer.to)?;
            Some((path, answer.seal(&cluster.invitation.key)))
        };
        answers.into_iter().filter_map(address).collect()
    }

    /// The answer to a datagram, which is never longer than that. Only an authentic claim gets one,
    /// and it affects only its own cluster. It never waits for the disk.
    pub fn handle_datagram(
        &mut self,
        now: Instant,
        path: ReturnPath,
        datagram: &[u8],
    ) -> Option<Vec<u8>> {
        let from = SocketAddr::new(path.peer.ip().to_canonical(), path.peer.port());
        if let Some((key, version)) = ArbiterKeyId::of_other(datagram) {
            let cluster = self.clusters.get(&key)?.invitation.cluster();
            let suppressed = self.strangers.admit(now, key, Some(version))?;
            warn!(
                %from, cluster, version, suppressed,
                "ignoring another protocol version: upgrade the node or this arbiter, whichever is older"
            );
            return None;
        }
        let key = ArbiterKeyId::of(datagram)?;
        let Some(cluster) = self.clusters.get_mut(&key) else {
            if let Some(suppressed) = self.strangers.admit(now, key, None) {
                warn!(
                    %from, %key, suppressed,
                    "ignoring an unknown cluster: `corosync-arbiter join` takes its invitation; if \
                     that is lost, as after a reinstallation, `corosyncctl arbiter add ADDRESS \
                     --replace ADDRESS` on a node prints a new one"
                );
            }
            return None;
        };
        let claim = Claim::open(&cluster.invitation.key, datagram)?;
        let grants = &mut cluster.grants;
        let answer = grants.decide(now, &claim)?;
        self.has_new_write |= grants.record().write_due().is_some_and(|due| due <= now);
        cluster.waiting.insert(claim.from, path);
        cluster
            .waiting
            .retain(|member, _| grants.owes_answer(*member));
        if answer.ruling == Ruling::Granted
            && claim.side != cluster.logged
            && cluster.log.admit(now, ()).is_some()
        {
            let nodes = ids(&claim.side);
            info!(cluster = cluster.invitation.cluster(), ?nodes, %from, "voting for these nodes");
            cluster.logged = claim.side;
        }
        Some(answer.seal(&cluster.invitation.key))
    }
}

/// For the log.
pub fn ids(nodes: &Side) -> Vec<u32> {
    nodes.iter().map(|node| node.get()).collect()
}
