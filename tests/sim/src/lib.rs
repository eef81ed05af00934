//! The deterministic simulator and its invariants.
//!
//! [`world::World`] runs a whole cluster in one process: nodes as values, a network, disks, clients and virtual time,
//! all from one seed. A [`history::History`] records what nodes and clients observe, and the [`invariants`] check it.

pub mod administration;
pub mod admission;
pub mod arbitration;
pub mod availability;
pub mod case;
pub mod client;
pub mod digest;
pub mod disk;
pub mod effort;
pub mod files;
pub mod history;
pub mod incidents;
pub mod invariants;
pub mod liveness;
pub mod network;
pub mod node;
pub mod payload;
pub mod points;
pub mod randomised;
pub mod ring_history;
pub mod rings;
pub mod rng;
pub mod schedule;
pub mod selective;
pub mod shrink;
pub mod workload;
pub mod world;
