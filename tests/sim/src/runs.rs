//! The kinds of seeded runs, their faults, and the reduction of a run that has failed.

pub mod administration;
pub mod admission;
pub mod arbitration;
pub mod availability;
pub mod case;
pub mod effort;
pub mod faults;
pub mod incidents;
pub mod pacemaker;
pub mod proxmox;
mod qdevice;
pub mod randomised;
pub mod schedule;
pub mod sessions;
pub mod shrink;
