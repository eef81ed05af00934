//! One node's services on top of the ring, as pure state machines.
//!
//! [`Executive`] is one whole node as one value: datagrams, client requests and time go in, one ordered
//! stream of effects comes out. The daemon carries the effects out; the simulator keeps dozens of
//! executives in one process.

#![forbid(unsafe_code)]

mod backpressure;
#[cfg(test)]
mod bus;
mod cfg;
mod cmap;
mod control;
mod counters;
mod cpg;
mod effect;
pub mod event;
mod evs;
pub mod executive;
#[cfg(fuzzing)]
pub mod fuzzing;
mod history;
mod outbox;
mod quorum;
mod rights;
mod service;
mod settings;
mod sync;
mod votequorum;

pub use executive::Executive;

/// Largest ordered message of a service in bytes. The ring's `message_bytes_max` must not be below.
pub const MESSAGE_BYTES_MAX: usize = if cpg::MESSAGE_BYTES_MAX > evs::MESSAGE_BYTES_MAX {
    cpg::MESSAGE_BYTES_MAX
} else {
    evs::MESSAGE_BYTES_MAX
};
