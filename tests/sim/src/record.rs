//! What is recorded of a run.

pub mod digest;
pub mod history;
pub mod points;
pub mod ring_history;
