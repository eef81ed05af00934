//! Quorum: never on two sides, and never lost without need.

mod arbiter;
mod availability;
mod quorum;
