//! libqb's client protocol, compatible byte for byte: message layouts, connection set-up, and the shared-memory and
//! socket transports. Also the daemon's server and a Rust client.
//!
//! [`message`] and [`admin`] do no I/O. The services crate uses only those modules.

#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "tests have no loop"))]
#![deny(unsafe_code)]

pub mod admin;
pub mod client;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod message;
pub mod server;
mod setup;
#[expect(unsafe_code, reason = "shared memory, and system calls that rustix lacks")]
mod shm;
mod socket;
