//! Checks whether the arbiters keep their records.

use std::collections::BTreeSet;

use api::{Arbiter, NodeState};

use super::found::Found;
use crate::{cause::Cause, problem::Severity::*, timeline::Timeline};

pub(super) fn check(timeline: &Timeline<'_>, found: &mut Found) {
    let is_restored = |it: &&Arbiter| it.has_just_lost_record() && !it.current.is_empty();
    // The first node that finds a record empty fills it, so the others may never notice.
    let restored: BTreeSet<_> = timeline
        .states()
        .flat_map(NodeState::arbiters)
        .filter(is_restored)
        .filter_map(|it| it.addresses.first())
        .collect();
    for address in restored {
        let text = format!(
            "the arbiter {address} has lost its record within the last hour; the nodes have restored \
             it, but a node that is alone and without quorum cannot"
        );
        found.add(Warning, Cause::RecordLost, [], text).check(
            "give it a persistent state directory; `journalctl -u corosync-arbiter` on its machine \
             shows whether the record was damaged",
        );
    }
}
