//! Checks a cluster of Proxmox VE: its file system, its configuration file, and its watchdog.

use std::time::Duration;

use api::{HungClient, NodeState, Remedy};

use super::found::Found;
use crate::{
    cause::Cause,
    facts::{ClusterFile, Proxmox},
    problem::Severity::*,
    timeline::Timeline,
    words::guide,
};

/// The file that pmxcfs copies to `/etc/corosync` on each node.
pub const CLUSTER_FILE: &str = "/etc/pve/corosync.conf";
/// That copy.
pub const NODE_FILE: &str = "/etc/corosync/corosync.conf";

/// Whether a client is Proxmox' cluster file system. Any user can give a process that name.
pub fn is_pmxcfs(client: &HungClient) -> bool {
    client.program == "pmxcfs" && client.uid == 0
}

/// A node can go 45 s without a write to `/etc/pve` before its watchdog is at risk. The rest of
/// that time is for the synchronisation of pmxcfs, and for a second failure.
const FAILOVER_MAX: Duration = Duration::from_secs(30);

/// A failover that would come near Proxmox' watchdog, and the settings that avoid that.
#[derive(Clone, Copy, Debug)]
pub struct SlowFailover {
    time: Duration,
    nodes: usize,
}

impl SlowFailover {
    /// `time`: how long the loss of one of these nodes stalls the others. `None` if that is safe.
    pub fn of(time: Duration, nodes: usize) -> Option<Self> {
        (time > FAILOVER_MAX).then_some(Self { time, nodes })
    }

    /// What can happen.
    pub fn risk(self) -> String {
        format!(
            "after the loss of a node, /etc/pve blocks on all others for about {} s, and Proxmox' \
             watchdog can reset the nodes with HA resources from 45 s on",
            self.time.as_secs()
        )
    }

    /// What to do. Both daemons know these keys, so the advice also holds for a takeover and its
    /// rollback.
    pub const fn remedy(self) -> Remedy {
        let coefficient_ms = self.safe_coefficient_ms();
        Remedy::ShortenProxmoxFailover { coefficient_ms }
    }

    /// Proxmox gives new clusters 125.
    const fn safe_coefficient_ms(self) -> u64 {
        if self.nodes <= 64 { 125 } else { 50 }
    }
}

/// Adds the findings about Proxmox.
pub(super) fn check(timeline: &Timeline<'_>, found: &mut Found) {
    read_only(timeline.local, found);
    let Some(proxmox) = &timeline.facts.proxmox else {
        return;
    };
    absent_members(timeline, proxmox, found);
    cluster_file(timeline, proxmox, found);
    watchdog(timeline, proxmox, found);
    qdevice(timeline, found);
}

/// Neither corosync-qnetd nor the original corosync knows which half has written last.
fn qdevice(timeline: &Timeline<'_>, found: &mut Found) {
    let has_qdevice = timeline.local.device().is_some_and(|it| it.votes > 0);
    if has_qdevice && timeline.facts.original.is_some() {
        let text = "with a QDevice, the original corosync lets the halves of the cluster have quorum in \
                    turn, and the writes of one to /etc/pve are then lost";
        found
            .add(Note, Cause::QuorumInTurn, [], text)
            .check(guide("Use a QDevice", "proxmox"));
    }
}

/// The finding for a pmxcfs that does not read its messages.
pub(super) fn hung(node: u32, client: &HungClient, found: &mut Found) {
    let text = format!(
        "{client}: once any pmxcfs joins or leaves, /etc/pve blocks on all nodes; the daemon \
         ends that after 15 s only if the others have quorum without this node"
    );
    found
        .add(Critical, Cause::ClientHung, [node], text)
        .check_there("")
        .propose(Remedy::KillPmxcfs)
        .propose(Remedy::IsolatePmxcfs);
}

/// Whether this is a Proxmox host that is in no cluster.
pub(super) fn is_standalone(timeline: &Timeline<'_>) -> bool {
    let proxmox = timeline.facts.proxmox.as_ref();
    proxmox.is_some_and(|it| it.cluster_file == Some(ClusterFile::NoCluster))
}

fn read_only(state: &NodeState, found: &mut Found) {
    let awaited = &state.pmxcfs_waits_for;
    if awaited.is_empty() {
        return;
    }
    let text = "pmxcfs is not connected, so /etc/pve is read-only on all nodes, and those with HA \
                guests are reset after a minute; that ends when pve-cluster.service runs on enough \
                nodes for quorum";
    let problem = found.add(Critical, Cause::PmxcfsDown, awaited.clone(), text);
    problem.check_there(SEE_UNIT).propose(Remedy::StartPmxcfs);
    let others = state.view.members.iter().filter(|it| !awaited.contains(it));
    let votes = others
        .filter_map(|node| Some(state.nodes.get(node)?.votes))
        .sum();
    if votes > 0 {
        problem.propose(Remedy::DoWithoutPmxcfs { votes });
    }
}

const SEE_UNIT: &str =
    "see `systemctl status pve-cluster`; after a fault or restart, it needs up to 12 s to connect";

fn absent_members(timeline: &Timeline<'_>, proxmox: &Proxmox, found: &mut Found) {
    let Some(members) = &proxmox.pmxcfs_members else {
        return;
    };
    for &node in &timeline.local.view.members {
        if !members.contains(&node) && !timeline.local.pmxcfs_waits_for.contains(&node) {
            let text = "pmxcfs is not connected to the daemon, so /etc/pve cannot be written there";
            found
                .add(Critical, Cause::PmxcfsDown, [node], text)
                .check_there(SEE_UNIT);
        }
    }
}

fn cluster_file(timeline: &Timeline<'_>, proxmox: &Proxmox, found: &mut Found) {
    let local = timeline.local;
    let node = [local.node];
    let in_use = &local.host.config.file;
    if in_use != NODE_FILE {
        let text =
            format!("the daemon reads {in_use}, so it misses every change that Proxmox makes");
        found
            .add(Warning, Cause::ProxmoxFile, node, text)
            .check(guide("Change the configuration", "proxmox"));
    }
    if let Some(objection) = &proxmox.pvecm_objection {
        let text = format!("no node can be added with the present {CLUSTER_FILE}: {objection}");
        found
            .add(Warning, Cause::ProxmoxFile, [], text)
            .check(guide("Change the configuration", "proxmox"));
    }
    let mut unavailable = |cause, text: &str| {
        let check = "see `systemctl status pve-cluster` and `ps -L -o pid,stat,wchan -C pmxcfs`";
        found.add(Critical, cause, node, text).check(check);
    };
    match &proxmox.cluster_file {
        None | Some(ClusterFile::Copied) => {}
        Some(ClusterFile::Missing | ClusterFile::NoCluster) => {
            unavailable(Cause::ProxmoxFile, &format!("there is no {CLUSTER_FILE}"));
        }
        Some(ClusterFile::Hung) => unavailable(Cause::PmxcfsDown, "/etc/pve does not answer"),
        Some(ClusterFile::Unreadable(error)) => {
            let text = format!("cannot read {CLUSTER_FILE}: {error}");
            unavailable(Cause::PmxcfsDown, &text);
        }
        Some(ClusterFile::Differs { original, copy }) => {
            let text = match (original, copy) {
                (Some(original), Some(copy)) if original < copy => format!(
                    "{NODE_FILE} has config_version {copy}, but its original {CLUSTER_FILE} only \
                     {original}: pmxcfs does not replace the copy, so edits and joins have no effect"
                ),
                _ => format!("{NODE_FILE} differs from its original, {CLUSTER_FILE}"),
            };
            let highest = original.max(copy).unwrap_or(0);
            let version = highest.max(local.host.config.version).saturating_add(1);
            found
                .add(Warning, Cause::ProxmoxFile, node, text)
                .check(format!("see `diff {CLUSTER_FILE} {NODE_FILE}`"))
                .propose(Remedy::RaiseProxmoxVersion { version });
        }
    }
}

fn watchdog(timeline: &Timeline<'_>, proxmox: &Proxmox, found: &mut Found) {
    let ring = &timeline.local.ring;
    let time = Duration::from_millis(ring.peer_timeout_ms.max(ring.token_timeout_ms));
    if let Some(slow) = SlowFailover::of(time, timeline.local.nodes.len()) {
        let severity = if proxmox.has_ha_resources == Some(true) {
            Warning
        } else {
            Note
        };
        found
            .add(severity, Cause::ProxmoxWatchdog, [], slow.risk())
            .propose(slow.remedy());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_proposed_setting_is_safe_for_each_size() {
        for nodes in 2..=128 {
            let slow = SlowFailover::of(Duration::from_secs(50), nodes).unwrap();
            let token_ms = 3_000 + (nodes as u64 - 2) * slow.safe_coefficient_ms();
            let with_consensus = Duration::from_millis(token_ms * 22 / 10);
            assert!(SlowFailover::of(with_consensus, nodes).is_none(), "{nodes}");
        }
    }
}
