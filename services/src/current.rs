//! Which nodes are current.

pub(crate) mod halves;
pub(crate) mod terms;
