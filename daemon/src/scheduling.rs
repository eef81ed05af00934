//! Real-time scheduling and locked memory.
//!
//! If the daemon waits too long for a CPU or for a page from swap, the other nodes declare it lost. Locked memory
//! also keeps the cluster key out of the swap space. Both settings are optional: if the kernel refuses one, that is logged
//! and the daemon continues.

use std::io;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::info;

use crate::sys;

/// Why the memory of the process is not locked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unlocked {
    #[error("RLIMIT_MEMLOCK is not unlimited")]
    Limit,
    #[error("mlockall failed: {0}")]
    Refused(#[from] io::Error),
}

/// Sets real-time scheduling for this thread if `real_time` is set.
pub(crate) fn apply(real_time: bool) {
    if real_time && let Err(error) = sys::schedule_real_time() {
        info!(%error, "cannot set SCHED_RR: running with normal scheduling");
    }
}

/// Locks all current and future memory of the process. Call this before the key is read.
///
/// # Errors
///
/// If the process may not lock all of its memory.
pub(crate) fn lock_memory() -> Result<(), Unlocked> {
    // Under any limit, an allocation above it would fail instead of being swapped.
    let unlimited = Rlimit { current: None, maximum: None };
    let _ = setrlimit(Resource::Memlock, unlimited);
    if getrlimit(Resource::Memlock).current.is_some() {
        return Err(Unlocked::Limit);
    }
    Ok(sys::lock_memory()?)
}
