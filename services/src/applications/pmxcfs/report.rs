//! What the daemon of a Proxmox host tells the others about its pmxcfs, in the format of
//! [`codec`].

use serde::{Deserialize, Serialize};
use votes::GroupReport;

use super::leavers::LeaverReport;
use crate::node::codec;

/// Its part of a sync. Members that send none have no Proxmox.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct HostReport {
    pub(super) hangs: bool,
    /// Its pmxcfs could write until now, and the ring has lost no member.
    pub(super) is_prior_writer: bool,
    pub(super) leavers: LeaverReport,
    /// `None` unless the nodes keep the record of the current ones. 8f6f27df leaves it out.
    #[serde(deserialize_with = "codec::if_present")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<GroupReport>,
}

/// An ordered message, when one of these has changed between two syncs.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct HostUpdate {
    pub(super) hangs: bool,
    /// Nobody should wait for its pmxcfs any longer.
    pub(super) gives_up: bool,
    /// As in [`HostReport`].
    #[serde(deserialize_with = "codec::if_present")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<GroupReport>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::outbox::Topic;

    /// Each example sets another field, so that no two of them can change places.
    #[test]
    fn the_reports_have_the_layout_of_earlier_releases() {
        let report = |field| HostReport {
            hangs: field == 0,
            is_prior_writer: field == 1,
            leavers: LeaverReport {
                is_writer: field == 2,
                had_votes: field == 3,
            },
            group: (field > 3).then(|| GroupReport {
                nodes: [1, 4].into(),
                is_stored: field == 4,
                has_writes: field == 5,
            }),
        };
        let encode = |report: HostReport| postcard::to_stdvec(&report).unwrap();
        let examples = (0..4).map(report).map(encode);
        samples::check_bytes("wire/pmxcfs-sync", &[], examples, |sample| {
            postcard::from_bytes(sample).ok().map(encode)
        });
        let examples = (4..6).map(report).map(encode);
        samples::check_bytes("wire/pmxcfs-sync-group", &[], examples, |sample| {
            postcard::from_bytes(sample).ok().map(encode)
        });

        let update = |hangs| HostUpdate {
            hangs,
            gives_up: !hangs,
            group: None,
        };
        let encode =
            |update: HostUpdate| codec::encode(Topic::Applications as u8, &update).to_vec();
        let examples = [true, false].map(update).map(encode);
        samples::check_bytes("wire/pmxcfs", &[], examples, |sample| {
            codec::decode(sample).ok().map(encode)
        });
        let example = encode(HostUpdate {
            group: report(4).group,
            ..update(true)
        });
        samples::check_bytes("wire/pmxcfs-group", &[], [example], |sample| {
            codec::decode(sample).ok().map(encode)
        });
    }
}
