//! Quorum: never on two sides, and never lost without need.

mod arbiter;
mod availability;
mod hung_disk;
mod leases;
mod quorum;
mod record;
