//! The daemons that run beside a cluster or on top of it.

pub mod arbiter;
pub mod dlm;
pub mod pacemaker;
pub mod podman;
pub mod qdevice;
