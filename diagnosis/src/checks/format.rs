//! Finds programs on this node that cannot use the cluster's configuration file.

use api::Remedy;

use super::found::Found;
use crate::{cause::Cause, facts::Facts, problem::Severity::*, words::guide};

pub(super) fn check(facts: &Facts, found: &mut Found) {
    let local = &facts.members.local;
    let files = local.host.files.as_ref();
    let is_converted = files.is_some_and(|it| it.next_file.is_some());
    if facts.has_conf_manager
        && local.host.config.file == "/etc/corosync/corosync.toml"
        && !is_converted
    {
        let text = "pcs or crmsh is installed, and reads only corosync.conf, but the cluster has a \
                    corosync.toml: their commands for nodes, quorum and backups fail";
        found
            .add(Warning, Cause::FileFormat, [local.node], text)
            .check(guide("Change the file format", "operations"))
            .propose(Remedy::ConvertToConf);
    }
    if let Some(ignored) = facts.original.as_ref().and_then(|it| it.ignores) {
        let text = format!(
            "the original corosync runs here and ignores {ignored}: this machine has the files of \
             a corosync-rs cluster"
        );
        found
            .add(Warning, Cause::OtherDaemon, [local.node], text)
            .check(guide("Back up and restore", "operations"));
    }
}
