//! The deterministic simulator and its invariants.
//!
//! [`world::World`] runs a whole cluster in one process: nodes as values, a network, disks, clients
//! and virtual time, all from one seed. A [`history::History`] records what nodes and clients
//! observe, and the [`invariants`] check it.

pub mod files;
pub mod invariants;
pub mod liveness;
mod parts;
mod record;
pub mod rings;
pub mod rng;
mod runs;
pub mod world;

pub use parts::{client, disk, network, node, payload, selective, workload};
pub use record::{digest, history, points, ring_history};
pub use runs::{
    administration, admission, arbitration, availability, case, effort, faults, incidents,
    pacemaker, proxmox, randomised, schedule, sessions, shrink,
};
