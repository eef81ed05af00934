//! Reads and sets how the kernel schedules a thread.

use rustix::process::{getpid, getpriority_process, setpriority_process};

/// How a thread competes for CPUs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Scheduling {
    /// Before all normal threads, with this priority from 1 to 99.
    RealTime(i32),
    /// With this nice value.
    Normal(i32),
}

impl Scheduling {
    /// That of the process's first thread.
    pub(crate) fn of_main_thread() -> Self {
        let main = getpid();
        let mut parameters = libc::sched_param { sched_priority: 0 };
        // SAFETY: the call writes only `parameters`, which lives until it returns.
        unsafe { libc::sched_getparam(main.as_raw_pid(), &raw mut parameters) };
        match parameters.sched_priority {
            0 => Self::Normal(getpriority_process(Some(main)).unwrap_or(0)),
            priority => Self::RealTime(priority),
        }
    }

    /// Gives it to the calling thread, as far as the kernel allows. The threads that this one
    /// starts inherit neither a real-time priority nor a negative nice value.
    pub(crate) fn apply(self) {
        let (policy, sched_priority) = match self {
            Self::RealTime(priority) => (libc::SCHED_RR, priority),
            Self::Normal(_) => (libc::SCHED_OTHER, 0),
        };
        let policy = policy | libc::SCHED_RESET_ON_FORK;
        let parameters = libc::sched_param { sched_priority };
        // SAFETY: the call reads only `parameters`, which lives until it returns.
        let result = unsafe { libc::sched_setscheduler(0, policy, &raw const parameters) };
        if let (0, Self::Normal(nice)) = (result, self) {
            let _ = setpriority_process(None, nice);
        }
    }
}
