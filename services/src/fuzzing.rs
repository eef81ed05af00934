//! Entry points for the fuzz targets to the crate's private decoders.

use bytes::Bytes;

pub use crate::{
    admin::{fuzzing::cfg_message, query::query_message},
    applications::fuzzing::application_reports,
    change::fuzzing::change_message,
    cpg::fuzzing::Joinlists,
    evs::fuzzing::evs_message,
    node::sync::fuzzing::sync_message,
    sessions::fuzzing::sessions,
};

/// Decodes `vote_report` and `change`, and applies the change to the vote report.
pub fn votes(vote_report: &[u8], change: &[u8]) {
    crate::votequorum::fuzzing::lease_inquiry(change);
    crate::votequorum::fuzzing::change(crate::votequorum::fuzzing::part(vote_report), change);
}

/// Decodes an ordered message of the cpg service. If that succeeds, encoding it again must give the
/// same bytes.
pub fn cpg_message(message: &Bytes) {
    crate::cpg::fuzzing::message(message);
}
