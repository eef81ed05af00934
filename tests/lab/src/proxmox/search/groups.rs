//! The members of pmxcfs' process group over time, from each node's journal.

use std::{collections::BTreeSet, time::Duration};

use crate::{NodeNumber, proxmox::writes::AcknowledgedWrite};

/// The changes that the nodes have logged, in the order of each node.
#[derive(Debug, Default)]
pub(super) struct GroupLog {
    changes: Vec<GroupChange>,
}

#[derive(Debug)]
struct GroupChange {
    node: NodeNumber,
    /// As in [`now_ns`](crate::now_ns).
    time_ns: u64,
    members: BTreeSet<NodeNumber>,
}

impl GroupLog {
    /// Prints the lines for [`read`](Self::read), in a machine's `/var/log`.
    pub(super) const SCRIPT: &str =
        "journalctl --directory journal --quiet --output short-monotonic --unit pve-cluster";

    /// Adds the journal of a node's pmxcfs, or of its stand-in, from the group at `since_ns` on.
    pub(super) fn read(&mut self, node: NodeNumber, journal: &str, since_ns: u64) {
        let parse = |line: &str| {
            let (time, message) = line.strip_prefix('[')?.split_once(']')?;
            let time = Duration::try_from_secs_f64(time.trim().parse().ok()?).ok()?;
            let (_, list) = message
                .split_once("[dcdb] notice: members: ")
                .or_else(|| message.split_once("the group is now ["))?;
            // pmxcfs adds each member's process ID.
            let members = list.split(", ").map(|it| it.split(['/', ']']).next());
            Some(GroupChange {
                node,
                time_ns: u64::try_from(time.as_nanos()).ok()?,
                members: members.filter_map(|it| it?.parse().ok()).collect(),
            })
        };
        let changes = Vec::from_iter(journal.lines().filter_map(parse));
        let current = changes.iter().rposition(|it| it.time_ns < since_ns);
        self.changes
            .extend(changes.into_iter().skip(current.unwrap_or(0)));
    }

    /// The groups in which a write may have been acknowledged. The journal and the writer each take
    /// their times up to `margin_ns` late, so there are several near a change.
    pub(super) fn groups_of(
        &self,
        write: &AcknowledgedWrite,
        margin_ns: u64,
    ) -> impl Iterator<Item = &BTreeSet<NodeNumber>> {
        let window = write.end_ns.saturating_sub(margin_ns)..write.end_ns + margin_ns;
        let node = write.node;
        let own = self.changes.iter().filter(move |it| it.node == node);
        let before = own.clone().rfind(|it| it.time_ns < window.start);
        let during = own.filter(move |it| window.contains(&it.time_ns));
        before.into_iter().chain(during).map(|it| &it.members)
    }
}
