//! How one node of Proxmox VE logs in to another.
//!
//! Since pve-cluster 8.0.6, each node's host key is in a file of its own, under the node's name.
//! root's own list of known hosts may be empty.

use std::{collections::BTreeMap, net::IpAddr};

use serde::Deserialize;

use super::pmxcfs;
use crate::Failure;

/// The part of `/etc/pve/.members` that is needed here.
#[derive(Debug, Deserialize)]
pub(crate) struct MemberList {
    #[serde(default)]
    nodelist: BTreeMap<String, ListedMember>,
}

#[derive(Debug, Deserialize)]
struct ListedMember {
    /// Missing for a node that has not been seen since pmxcfs started.
    ip: Option<IpAddr>,
}

const MEMBERS: &str = "/etc/pve/.members";

impl MemberList {
    pub(crate) fn read() -> Result<Self, Failure> {
        let text = pmxcfs::read(MEMBERS)?.ok_or_else(|| {
            Failure::new("/etc/pve is not mounted: see `systemctl status pve-cluster`")
        })?;
        serde_json::from_str(&text)
            .map_err(|error| Failure::new(format_args!("{MEMBERS}: {error}")))
    }

    /// A node's address in the management network. A firewall may keep SSH off the ring's network.
    pub(crate) fn address(&self, name: &str) -> Option<IpAddr> {
        self.nodelist.get(name)?.ip
    }
}

/// The options with which `ssh` finds the host key of a node.
pub(crate) fn options(name: &str) -> Result<Vec<String>, Failure> {
    // The name comes from the daemon, and must not lead to a file that the daemon can write.
    if !name
        .chars()
        .all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
    {
        return Err(Failure::new(format_args!(
            "{name:?} is not the name of a Proxmox node"
        )));
    }
    let mut options = vec![format!("-oHostKeyAlias={name}")];
    let known_hosts = format!("/etc/pve/nodes/{name}/ssh_known_hosts");
    if pmxcfs::read(&known_hosts)?.is_some() {
        options.push(format!("-oUserKnownHostsFile={known_hosts}"));
        // It may have the key of an earlier node with this name.
        options.push("-oGlobalKnownHostsFile=none".to_owned());
    }
    Ok(options)
}
