//! All that the daemon does for particular programs: Pacemaker, sbd, the DLM and pmxcfs.

pub(crate) mod dlm;
pub(crate) mod fencing;
pub(crate) mod pmxcfs;
