//! Checks a cluster of Proxmox VE: its file system, its configuration file, and its watchdog.

use api::HungClient;

/// Whether a client is Proxmox' cluster file system. Any user can give a process that name.
pub fn is_pmxcfs(client: &HungClient) -> bool {
    client.program == "pmxcfs" && client.uid == 0
}
