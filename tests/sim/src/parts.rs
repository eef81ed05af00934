//! What a simulated cluster consists of: machines, disks, networks and clients.

pub mod client;
pub mod disk;
pub mod network;
pub mod node;
pub mod payload;
pub mod selective;
pub mod workload;
