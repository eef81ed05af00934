//! Replacements for corosync's five command line tools, with the same options and the same output.

pub mod cfgtool;
pub mod cmapctl;
pub mod cpgtool;
pub mod keygen;
mod last_reload;
pub mod quorumtool;
