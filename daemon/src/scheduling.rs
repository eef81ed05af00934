//! Real-time scheduling and locked memory.
//!
//! If the daemon waits too long for a CPU or for a page from swap, the other nodes declare it lost.
//! Locked memory also keeps the cluster key out of the swap space. Both settings are optional: if
//! the kernel refuses one, that is logged and the daemon continues.

use std::io;

use config::SystemSettings;
use rustix::process::{
    Resource, Rlimit, getpriority_process, getrlimit, setpriority_process, setrlimit,
};
use tracing::{info, warn};

use crate::sys;

/// Why the memory of the process is not locked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unlocked {
    #[error("RLIMIT_MEMLOCK is not unlimited")]
    Limit,
    #[error("mlockall failed: {0}")]
    Refused(#[from] io::Error),
}

/// Gives this thread the configured priority, or the nearest one that the kernel grants. Ends the
/// memory lock if it is not wanted: it began before the settings and the key were read.
pub(crate) fn apply(system: &SystemSettings) {
    if !system.lock_memory {
        // This cannot fail on Linux.
        let _ = rustix::mm::munlockall();
    }
    if !system.sched_rr {
        if system.nice != 0 && set_nice(system.nice) != system.nice {
            let wanted = system.nice;
            warn!(
                wanted,
                nice = nice(),
                "cannot set system.priority: it needs CAP_SYS_NICE or LimitNICE= in the unit"
            );
        }
        return;
    }
    let wanted = system.sched_rr_priority;
    let Err(error) = sys::schedule_real_time(wanted) else {
        return;
    };
    // Without CAP_SYS_NICE, a resource limit decides how high the priority may be.
    let priority = limit(Resource::Rtprio).min(wanted);
    if sys::schedule_real_time(priority).is_ok() {
        info!(
            wanted,
            priority, "real-time priority is limited by RLIMIT_RTPRIO (LimitRTPRIO= in the unit)"
        );
    } else {
        let nice = set_nice(NICE_MIN);
        info!(%error, nice, "cannot set SCHED_RR: running with normal scheduling");
    }
}

/// Sets this thread's nice value, or the nearest one that it may have. Returns the value that it
/// has then.
fn set_nice(wanted: i32) -> i32 {
    if setpriority_process(None, wanted).is_err() {
        // A limit of n allows 20 - n: see getrlimit(2).
        let allowed = 20 - limit(Resource::Nice);
        let _ = setpriority_process(None, allowed.max(wanted).min(nice()));
    }
    nice()
}

fn nice() -> i32 {
    getpriority_process(None).unwrap_or(0)
}

fn limit(resource: Resource) -> i32 {
    getrlimit(resource)
        .current
        .and_then(|limit| i32::try_from(limit).ok())
        .unwrap_or(i32::MAX)
}

/// The nice value with the highest priority.
const NICE_MIN: i32 = -20;

/// Locks all current and future memory of the process.
///
/// # Errors
///
/// If the process may not lock all of its memory.
pub(crate) fn lock_memory() -> Result<(), Unlocked> {
    // Under any limit, an allocation above it would fail instead of being swapped.
    let unlimited = Rlimit {
        current: None,
        maximum: None,
    };
    let _ = setrlimit(Resource::Memlock, unlimited);
    if getrlimit(Resource::Memlock).current.is_some() {
        return Err(Unlocked::Limit);
    }
    Ok(sys::lock_memory()?)
}
