//! File descriptors that clients pass over their sockets.
//!
//! If a receiver leaves such a descriptor unread, the kernel closes it in the receiver's thread.
//! That can take as long as the sender wants: a TCP connection with `SO_LINGER`, for example, is
//! closed only after its timeout.

use std::{
    mem::{MaybeUninit, size_of},
    os::fd::{AsRawFd, BorrowedFd, OwnedFd},
    ptr,
    sync::mpsc,
    thread,
};

use rustix::thread::{UnshareFlags, unshare_unsafe};

/// Forbids sending descriptors to this socket and to all sockets that it accepts. Returns whether
/// the kernel supports this (Linux 6.16 and later).
pub(crate) fn refuse_descriptors(socket: BorrowedFd<'_>) -> bool {
    let passes: libc::c_int = 0;
    // SAFETY: `passes` has the given size and lives until the call returns. The call only reads it.
    let result = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            libc::SOL_SOCKET,
            SO_PASSRIGHTS,
            (&raw const passes).cast(),
            size_of::<libc::c_int>() as libc::socklen_t,
        )
    };
    result == 0
}

/// Closes sockets whose queues hold descriptors, without waiting for those descriptors to close.
///
/// The kernel does not wait if the thread that closes the last copy is exiting. So a new thread
/// copies the descriptor table, the sockets are closed here, and that thread exits.
pub(crate) fn close_without_waiting(sockets: Vec<OwnedFd>) {
    let (has_copied, copied) = mpsc::channel();
    let (is_closed, closed) = mpsc::channel::<()>();
    let closer = thread::Builder::new()
        .name("closer".to_owned())
        .spawn(move || {
            // SAFETY: the new table has the same entries, so all descriptors stay valid. This
            // thread uses none of them.
            let result = unsafe { unshare_unsafe(UnshareFlags::FILES) };
            let _ = has_copied.send(result);
            // An error means that the other end was dropped, which is the signal.
            let _ = closed.recv();
        });
    if closer.is_ok() {
        let _ = copied.recv();
    }
    drop(sockets);
    drop(is_closed);
}

/// Gives the calling thread a descriptor table of its own, with nothing but standard input, output
/// and error, and these descriptors. If the thread waits in the kernel forever, it keeps no socket
/// open that the next daemon needs.
///
/// The thread may use only these descriptors, and those that it opens afterwards. Linux before 5.9
/// cannot do this, and nothing changes.
///
/// The thread no longer handles the process's control signals. Handlers write to a descriptor, and
/// without it the request would be lost.
pub fn leave_descriptors(kept: &[BorrowedFd<'_>]) {
    leave_signals();
    let number = |kept: &BorrowedFd<'_>| libc::c_uint::try_from(kept.as_raw_fd()).ok();
    let mut kept: Vec<libc::c_uint> = kept.iter().filter_map(number).collect();
    kept.sort_unstable();
    let mut first: libc::c_uint = 3;
    for end in kept.into_iter().chain([libc::c_uint::MAX]) {
        let last = end.saturating_sub(1);
        // SAFETY: the call takes no pointers. It closes descriptors only in the new table of this
        // thread, which uses none of them according to the documentation above. An empty range is
        // an error, and nothing happens.
        unsafe {
            libc::syscall(
                libc::SYS_close_range,
                first,
                last,
                libc::CLOSE_RANGE_UNSHARE,
            )
        };
        first = first.max(end.saturating_add(1));
    }
}

/// Blocks the process's control signals in this thread, so that other threads handle them.
fn leave_signals() {
    let mut requests = MaybeUninit::<libc::sigset_t>::uninit();
    // SAFETY: the call fills the set in.
    unsafe { libc::sigemptyset(requests.as_mut_ptr()) };
    for signal in [
        libc::SIGHUP,
        libc::SIGINT,
        libc::SIGQUIT,
        libc::SIGTERM,
        libc::SIGUSR1,
        libc::SIGUSR2,
    ] {
        // SAFETY: the set was filled in above, and these are valid signals.
        unsafe { libc::sigaddset(requests.as_mut_ptr(), signal) };
    }
    // SAFETY: the call reads the set, which was filled in, and changes only what this thread
    // handles.
    unsafe { libc::pthread_sigmask(libc::SIG_BLOCK, requests.as_ptr(), ptr::null_mut()) };
}

/// From Linux's `asm-generic/socket.h`. The `libc` crate does not have it yet.
const SO_PASSRIGHTS: libc::c_int = 83;

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        os::{fd::AsFd, unix::net::UnixStream},
        time::Duration,
    };

    use super::*;

    #[test]
    fn a_thread_that_waits_for_ever_keeps_no_connection_open_that_it_has_left() {
        const LONG: Duration = Duration::from_secs(10);
        let pair = || UnixStream::pair().expect("sockets");
        let ((mut kept, mut other), (left, mut peer)) = (pair(), pair());
        let (end, is_ended) = mpsc::channel::<()>();
        let thread = thread::spawn(move || {
            leave_descriptors(&[kept.as_fd()]);
            kept.write_all(b"x").expect("it is still open here");
            let _ = is_ended.recv();
        });
        other.read_exact(&mut [0]).expect("a byte");
        drop(left);
        peer.set_read_timeout(Some(LONG)).expect("an option");
        assert_eq!(peer.read(&mut [0]).expect("the other end is closed"), 0);
        drop(end);
        thread.join().expect("no panic");
    }

    #[test]
    fn a_signal_to_end_is_not_handled_by_a_thread_without_the_descriptors_of_the_process() {
        let thread = thread::spawn(|| {
            leave_descriptors(&[]);
            std::fs::read_to_string("/proc/thread-self/status").expect("there are processes")
        });
        let status = thread.join().expect("no panic");
        let blocked = status
            .lines()
            .find_map(|line| line.strip_prefix("SigBlk:"))
            .expect("a line for it");
        let blocked = u64::from_str_radix(blocked.trim(), 16).expect("a number");
        let is_blocked = |signal: i32| (blocked >> (signal - 1)) & 1 == 1;
        assert!(
            is_blocked(libc::SIGTERM) && !is_blocked(libc::SIGBUS),
            "{blocked:x}"
        );
    }
}
