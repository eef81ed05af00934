//! The states of the ring.

pub(super) mod commit;
pub(super) mod gather;
pub(super) mod operational;
pub(super) mod recovery;
