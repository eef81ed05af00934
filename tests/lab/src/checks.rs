//! Checks of what clients saw: against the guarantees, and against Debian's corosync.

pub mod compare;
pub mod differential;
pub mod order;
pub mod runbooks;
