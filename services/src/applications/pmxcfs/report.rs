//! What the daemon of a Proxmox host tells the others about its pmxcfs, in the format of
//! [`codec`](crate::node::codec).

use serde::{Deserialize, Serialize};

use super::leavers::LeaverReport;

/// Its part of a sync. Members that send none have no Proxmox.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
pub(super) struct HostReport {
    pub(super) hangs: bool,
    /// Its pmxcfs could write until now, and the ring has lost no member.
    pub(super) is_prior_writer: bool,
    pub(super) leavers: LeaverReport,
}

/// An ordered message, when one of these has changed between two syncs.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct HostUpdate {
    pub(super) hangs: bool,
    /// Nobody should wait for its pmxcfs any longer.
    pub(super) gives_up: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::{codec, outbox::Topic};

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
        };
        let encode = |report: HostReport| postcard::to_stdvec(&report).unwrap();
        let examples = (0..4).map(report).map(encode);
        samples::check_bytes("wire/pmxcfs-sync", &[], examples, |sample| {
            postcard::from_bytes(sample).ok().map(encode)
        });

        let update = |hangs| HostUpdate {
            hangs,
            gives_up: !hangs,
        };
        let encode =
            |update: HostUpdate| codec::encode(Topic::Applications as u8, &update).to_vec();
        let examples = [true, false].map(update).map(encode);
        samples::check_bytes("wire/pmxcfs", &[], examples, |sample| {
            codec::decode(sample).ok().map(encode)
        });
    }
}
