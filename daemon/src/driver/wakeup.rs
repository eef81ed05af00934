//! Lets other threads wake the loop.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::Arc,
    task::{Wake, Waker},
};

use rustix::{
    event::{EventfdFlags, eventfd},
    io::{read, write},
};

/// Wakes the loop when a channel that the loop has polled has a message: it is the waker of the
/// loop's only task.
#[derive(Debug)]
pub(crate) struct Wakeup(OwnedFd);

impl Wakeup {
    /// Creates an eventfd that is already readable, so that the first turn polls all channels.
    ///
    /// A thread with its own descriptor table cannot use an eventfd that is younger than that
    /// table, see [`sys::separate_descriptors`](crate::sys::separate_descriptors).
    ///
    /// # Errors
    ///
    /// If the process is out of file descriptors.
    pub(crate) fn new() -> io::Result<Arc<Self>> {
        Ok(Arc::new(Self(eventfd(
            1,
            EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK,
        )?)))
    }

    /// Makes the descriptor unreadable until the next wake-up, and returns the waker for polling
    /// the channels. A message that arrives after its channel was polled thus wakes the loop again.
    pub(super) fn reset(self: &Arc<Self>) -> Waker {
        // This fails only if there was no wake-up.
        let _ = read(&self.0, &mut [0; 8]);
        Waker::from(Arc::clone(self))
    }
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let written = write(&self.0, &1_u64.to_ne_bytes());
        // Without the descriptor, the loop would find the message only when something else wakes
        // it.
        debug_assert!(
            written.is_ok(),
            "the eventfd is newer than this thread's descriptor table: {written:?}"
        );
    }
}

impl AsFd for Wakeup {
    /// Readable after a wake-up.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::{
        task::{Context, Poll, Waker},
        thread,
    };

    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use tokio::sync::mpsc;

    use super::*;
    use crate::sys;

    #[test]
    fn a_message_from_another_thread_wakes_the_loop_once_for_each_time_the_channel_was_polled() {
        let is_readable = |wakeup: &Wakeup, seconds| {
            let limit = Timespec {
                tv_sec: seconds,
                tv_nsec: 0,
            };
            poll(&mut [PollFd::new(wakeup, PollFlags::IN)], Some(&limit)).expect("polled") == 1
        };
        let wakeup = Wakeup::new().expect("a descriptor");
        let (sender, mut messages) = mpsc::channel(4);
        let waker = Waker::from(Arc::clone(&wakeup));
        let cx = &mut Context::from_waker(&waker);
        assert!(is_readable(&wakeup, 0), "the first turn polls all channels");
        for round in 0..3 {
            wakeup.reset();
            assert!(!is_readable(&wakeup, 0));
            assert!(messages.poll_recv(cx).is_pending());
            let sender = sender.clone();
            let thread = thread::spawn(move || {
                // As the threads that write to disks do.
                sys::separate_descriptors();
                sender.blocking_send(round)
            });
            assert!(is_readable(&wakeup, 10), "round {round}");
            thread
                .join()
                .expect("no panic")
                .expect("the receiver exists");
            assert_eq!(messages.poll_recv(cx), Poll::Ready(Some(round)));
        }
    }
}
