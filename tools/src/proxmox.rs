//! What the tools know about Proxmox VE. docs/decisions/0028-proxmox.md has the reasons.
//!
//! Its cluster file system, pmxcfs, is a client of the daemon and serves `/etc/pve`. Any access to
//! that directory can hang for ever, so only [`pmxcfs`] touches it.

pub(crate) mod cluster_file;
mod ha_manager;
pub(crate) mod pmxcfs;
mod pvecm;
pub(crate) mod ssh;

use std::path::Path;

use diagnosis::{ClusterFile, Proxmox};

pub(crate) use self::ha_manager::HaManager;
use crate::local_daemon::Daemon;

/// Whether this machine runs Proxmox VE. That is also true while pmxcfs is stopped or hung.
pub(crate) fn is_installed() -> bool {
    Path::new(config::unit::PMXCFS).exists()
}

/// Whether Proxmox uses this daemon, and not another instance on the machine.
pub(crate) fn uses(daemon: &Daemon) -> bool {
    daemon.is_the_systems() && is_installed()
}

/// What `doctor` needs to know.
pub(crate) fn facts(daemon: &Daemon) -> Proxmox {
    let mut facts = Proxmox {
        // The groups cannot be listed while a ring forms.
        pmxcfs_members: pmxcfs::members(&daemon.within(2)).ok(),
        ..Proxmox::default()
    };
    // Other users cannot read the files, and would report that as a fault.
    if rustix::process::geteuid().is_root() {
        let file = cluster_file::compare();
        if matches!(file, ClusterFile::Copied | ClusterFile::Differs { .. }) {
            facts.has_ha_resources = HaManager::has_resources().ok();
            facts.pvecm_objection = cluster_file::present_objection();
        }
        facts.cluster_file = Some(file);
    }
    facts
}

/// Why the tools do not add, remove or rename a node. pvecm also takes care of its certificate,
/// its SSH keys and its database.
pub(crate) const OWNS_NODES: &str = "Proxmox VE manages the nodes of this cluster with pvecm, so \
    nothing has changed; see \"Create a cluster, or add a node\" in \
    /usr/share/doc/corosync-rs/proxmox.md";
