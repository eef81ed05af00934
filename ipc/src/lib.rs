//! libqb's client protocol, compatible byte for byte: message layouts, connection set-up, and the
//! shared-memory and socket transports. Also a Rust client and, with the feature `server`, the
//! daemon's server.
//!
//! [`message`] does no I/O. The services crate uses only that module.

#![cfg_attr(
    test,
    allow(
        clippy::disallowed_methods,
        clippy::disallowed_types,
        reason = "tests have no loop"
    )
)]
#![cfg_attr(
    not(feature = "server"),
    allow(
        dead_code,
        unreachable_pub,
        reason = "rings and the hello have both of their sides in one type"
    )
)]
#![deny(unsafe_code)]

// Elsewhere the code might compile, and then corrupt messages: libqb rounds the size of its rings
// differently on POWER and MIPS, and glibc's semaphore depends on the word size and the byte order.
#[cfg(not(all(
    target_os = "linux",
    any(target_arch = "x86_64", target_arch = "aarch64"),
    target_pointer_width = "64",
    target_endian = "little"
)))]
compile_error!(
    "unsupported platform: the corosync-rs daemon and its clients need Linux on x86-64 or arm64 \
     (64-bit, little-endian), because they share memory with libqb in the layout of those platforms"
);

pub mod client;
#[cfg(fuzzing)]
pub mod fuzzing;
pub mod message;
#[cfg(feature = "server")]
pub mod server;
mod setup;
#[expect(
    unsafe_code,
    reason = "shared memory, and system calls that rustix lacks"
)]
mod shm;
mod socket;
