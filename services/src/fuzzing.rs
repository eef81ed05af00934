//! Entry points for the fuzz targets to the crate's private decoders.

use bytes::Bytes;

pub use crate::{
    admin::{fuzzing::cfg_message, query::query_message},
    applications::pmxcfs::fuzzing::pmxcfs_message,
    change::fuzzing::change_message,
    cpg::fuzzing::Joinlists,
    evs::fuzzing::evs_message,
    node::sync::fuzzing::sync_message,
    sessions::fuzzing::sessions,
};

/// Decodes `vote_report` and `change`, and applies the change to the vote report.
pub fn votes(vote_report: &[u8], change: &[u8]) {
    crate::votequorum::fuzzing::lease_inquiry(change);
    let this = protocol::NodeId::new(1).expect("it is not zero");
    let mut fencing = crate::applications::fencing::Fencing::new(this);
    for (node, standing) in (1..)
        .filter_map(protocol::NodeId::new)
        .zip([vote_report, change])
    {
        fencing.stage(node, standing);
    }
    crate::votequorum::fuzzing::change(crate::votequorum::fuzzing::part(vote_report), change);
}

/// Decodes an ordered message of the cpg service. If that succeeds, encoding it again must give the
/// same bytes.
pub fn cpg_message(message: &Bytes) {
    crate::cpg::fuzzing::message(message);
}
