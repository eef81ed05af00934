//! Tests of the server with real clients: our client, hostile clients, and corosync's library.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests have no loop"
)]

mod clients;
mod daemon;
mod hostile;
mod libcpg;
mod pretend;
