//! All unsafe code of the daemon: a hook between fork and exec, the CPU's time-stamp counter, and
//! system calls for messages, scheduling, memory, signals and descriptor tables.

#[cfg(not(target_env = "gnu"))]
compile_error!(
    "unsupported C library: the corosync-rs daemon needs glibc, because it shares glibc's \
     semaphores with libqb's clients"
);

mod sendmmsg;

use std::{io, os::unix::process::CommandExt, process::Command};

use rustix::process::{Signal, set_parent_process_death_signal};

pub(crate) use self::sendmmsg::{Message, PerMessage, send};

/// The CPU's time-stamp counter. `None` on CPUs other than x86-64.
pub(crate) fn ticks() -> Option<u64> {
    #[cfg(target_arch = "x86_64")]
    {
        // SAFETY: every x86-64 CPU has this instruction. It reads a register and accesses no
        // memory.
        Some(unsafe { std::arch::x86_64::_rdtsc() })
    }
    #[cfg(not(target_arch = "x86_64"))]
    None
}

/// Gives the calling thread its own descriptor table, a copy of the current one. If a disk never
/// responds, not even SIGKILL terminates the thread that waits for it. With its own table, this
/// thread does not keep sockets open that the next daemon needs.
///
/// The copy keeps all present descriptors open, including sockets. The thread may use only
/// descriptors that are open now or that it opens itself: descriptors that other threads open later
/// are not valid in it. If the kernel refuses, nothing changes.
pub(crate) fn separate_descriptors() {
    // SAFETY: the new table has the same entries, so all descriptors that this thread holds remain
    // valid. The documentation above forbids passing it later ones. The call takes no pointers.
    unsafe { libc::unshare(libc::CLONE_FILES) };
}

/// Makes the kernel kill the process that `command` starts as soon as the spawning thread exits,
/// for any reason.
pub(crate) fn die_with_parent(command: &mut Command) -> &mut Command {
    // SAFETY: the closure runs in the child. After a fork of a process with threads, only
    // async-signal-safe functions may be called there. The closure makes one system call, prctl(2),
    // and neither allocates nor takes a lock. Converting an errno to an `io::Error` does not
    // allocate either.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) }
}

/// Makes this process ignore all signals that the daemon handles.
pub(crate) fn ignore_signals() {
    for signal in [
        libc::SIGHUP,
        libc::SIGINT,
        libc::SIGQUIT,
        libc::SIGTERM,
        libc::SIGUSR1,
        libc::SIGUSR2,
    ] {
        // SAFETY: with SIG_IGN, the kernel drops the signal and runs no code of this process.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
}

/// Sets real-time scheduling (SCHED_RR) with this priority for the calling thread: it then runs
/// before all threads with normal scheduling. Threads and processes that it starts later do not
/// inherit this.
///
/// # Errors
///
/// If the process lacks the permission.
pub(crate) fn schedule_real_time(priority: i32) -> io::Result<()> {
    let parameters = libc::sched_param {
        sched_priority: priority,
    };
    // SAFETY: the call reads only `parameters`, which lives until it returns.
    let result = unsafe {
        libc::sched_setscheduler(
            0,
            libc::SCHED_RR | libc::SCHED_RESET_ON_FORK,
            &raw const parameters,
        )
    };
    if result == -1 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// Whether the calling thread has real-time scheduling.
pub(crate) fn is_real_time() -> bool {
    // SAFETY: the call changes nothing, and takes no pointers.
    let policy = unsafe { libc::sched_getscheduler(0) };
    matches!(
        policy & !libc::SCHED_RESET_ON_FORK,
        libc::SCHED_RR | libc::SCHED_FIFO
    )
}

/// Locks pages in memory from their first use until the process exits.
///
/// # Errors
///
/// If the process lacks the permission.
pub(crate) fn lock_memory() -> io::Result<()> {
    // SAFETY: the call does not change the content of pages, and takes no pointers.
    let result =
        unsafe { libc::mlockall(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT) };
    if result == -1 {
        Err(io::Error::last_os_error())
    } else {
        Ok(())
    }
}

/// Makes the allocator keep up to 16 MiB of freed memory for later messages. By default it
/// repeatedly returns memory to the kernel, and each page that it gets back costs a page fault of
/// up to a few microseconds.
pub(crate) fn keep_freed_memory() {
    // Each larger block gets its own mapping. Messages are smaller, and the send queue has 8 MiB.
    const BLOCK_BYTES_MAX: libc::c_int = 2 << 20;
    const KEPT_BYTES_MAX: libc::c_int = 16 << 20;
    // SAFETY: the call changes an allocator parameter, and takes no pointers.
    unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, BLOCK_BYTES_MAX) };
    // SAFETY: as above.
    unsafe { libc::mallopt(libc::M_TRIM_THRESHOLD, KEPT_BYTES_MAX) };
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use procfs_core::{FromRead as _, process::Stat};

    use super::*;

    /// The page faults of this thread that needed no disk (`minflt` in proc_pid_stat(5)).
    fn page_faults() -> usize {
        let stat = Stat::from_file("/proc/thread-self/stat").expect("the kernel has the figures");
        stat.minflt as usize
    }

    #[test]
    fn memory_that_was_freed_is_used_again_without_page_faults() {
        const ROUNDS: usize = 50;
        const BLOCKS: usize = 40;
        const BLOCK_BYTES: usize = 1 << 16;
        keep_freed_memory();
        let before = page_faults();
        for _ in 0..ROUNDS {
            // A queue that fills and empties.
            black_box([(); BLOCKS].map(|()| vec![1_u8; BLOCK_BYTES]));
        }
        let faults = page_faults() - before;
        let pages = BLOCKS * BLOCK_BYTES / rustix::param::page_size();
        assert!(
            faults < ROUNDS / 4 * pages,
            "{faults} page faults for {pages} pages, used {ROUNDS} times"
        );
    }
}
