//! Repeated trials that the tests and the benchmarks share.

pub mod degraded_node;
pub mod joins;
pub mod link_trials;
pub mod quorum_trials;
pub mod trials;
