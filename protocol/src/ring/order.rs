//! The total order: received frames by sequence number, and which of them recovery delivers in
//! which configuration.

pub(super) mod installed;
pub(super) mod parts;
pub(super) mod receipts;
pub(super) mod recovery_plan;
pub(super) mod sort_queue;
