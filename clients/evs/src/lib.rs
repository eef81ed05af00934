//! libevs: extended virtual synchrony for C programs.
//!
//! The library provides the functions of `corosync/evs.h`, as described in the manual pages of this
//! directory. `ffi` is the interface to C and contains all `unsafe` code. `handles` holds the open
//! handles, `instance` is one connection, and `outcome` converts errors to `cs_error_t`.
//!
//! A panic is a bug in this library. The call then returns `CS_ERR_LIBRARY`; the panic never
//! reaches the caller's frames.

#![deny(unsafe_code)]

#[expect(
    unsafe_code,
    reason = "pointers that C programs pass in, and the table that lives as long as the process"
)]
mod ffi;
mod handles;
mod instance;
mod outcome;
