//! The binary `corosync`, as its users run it.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "tests have no loop"
)]

mod background;
mod command_line;
mod demo;
mod dev;
mod life;
mod node;
mod samples;
mod systemd_unit;
