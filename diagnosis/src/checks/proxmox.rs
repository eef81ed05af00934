//! Checks a cluster of Proxmox VE: its file system, its configuration file, and its watchdog.

use api::HungClient;

/// The file that pmxcfs copies to `/etc/corosync` on each node.
pub const CLUSTER_FILE: &str = "/etc/pve/corosync.conf";
/// That copy.
pub const NODE_FILE: &str = "/etc/corosync/corosync.conf";

/// Whether a client is Proxmox' cluster file system. Any user can give a process that name.
pub fn is_pmxcfs(client: &HungClient) -> bool {
    client.program == "pmxcfs" && client.uid == 0
}
