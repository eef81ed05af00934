//! A queue between two threads, with a descriptor to wait on.
//!
//! The loop uses both ends, and never blocks on the other thread. The kernel may preempt a
//! normal-priority thread in the middle of a send. Rust's channel would then make the receiver
//! spin. So the descriptor counts the messages that are complete, and the receiver takes no others.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{Arc, mpsc},
};

use rustix::{
    event::{EventfdFlags, eventfd},
    io::{read, write},
};

/// The sending end. There is only one for each queue, or the count would not show which messages
/// are complete.
#[derive(Debug)]
pub(super) struct Sender<T> {
    queue: mpsc::Sender<T>,
    count: Arc<OwnedFd>,
}

/// The receiving end.
#[derive(Debug)]
pub(super) struct Receiver<T> {
    queue: mpsc::Receiver<T>,
    count: Arc<OwnedFd>,
    /// Messages that are complete, and that the descriptor no longer counts.
    complete: u64,
}

/// Creates a queue.
///
/// # Errors
/// Out of file descriptors.
pub(super) fn mailbox<T>() -> io::Result<(Sender<T>, Receiver<T>)> {
    let count = Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?);
    let (sender, receiver) = mpsc::channel();
    let sender = Sender {
        queue: sender,
        count: Arc::clone(&count),
    };
    Ok((
        sender,
        Receiver {
            queue: receiver,
            count,
            complete: 0,
        },
    ))
}

impl<T> Sender<T> {
    /// The descriptor that a thread needs to send.
    pub(super) fn descriptor(&self) -> Arc<OwnedFd> {
        Arc::clone(&self.count)
    }

    /// Sends a message. Drops it if the receiver is gone.
    pub(super) fn send(&self, message: T) {
        if self.queue.send(message).is_ok() {
            // This fails only if the count would exceed 64 bits.
            let _ = write(&*self.count, &1_u64.to_ne_bytes());
        }
    }
}

impl<T> Receiver<T> {
    /// The next message, if there is one. Never waits.
    pub(super) fn take(&mut self) -> Option<T> {
        if self.complete == 0 {
            let mut count = [0; 8];
            read(&*self.count, &mut count).ok()?;
            self.complete = u64::from_ne_bytes(count);
        }
        self.complete = self.complete.checked_sub(1)?;
        self.queue.try_recv().ok()
    }

    /// Whether there are messages that the descriptor does not signal.
    pub(super) fn has_more(&self) -> bool {
        self.complete > 0
    }
}

impl<T> AsFd for Receiver<T> {
    /// Readable when there are new messages.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.count.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    #[test]
    fn messages_arrive_in_order_and_only_when_they_are_complete() {
        let (sender, mut receiver) = mailbox().expect("a descriptor");
        assert_eq!(receiver.take(), None);
        // The thread was interrupted between the two steps of a send.
        sender.queue.send(1).expect("the receiver lives");
        assert_eq!(receiver.take(), None);
        write(&*sender.count, &1_u64.to_ne_bytes()).expect("counted");
        sender.send(2);
        assert_eq!(receiver.take(), Some(1));
        assert!(receiver.has_more());
        assert_eq!((receiver.take(), receiver.take()), (Some(2), None));
        assert!(!receiver.has_more());
    }

    #[test]
    fn a_receiver_that_waits_gets_what_another_thread_sends() {
        const MESSAGES: u32 = 10_000;
        let (sender, mut receiver) = mailbox().expect("a descriptor");
        let thread =
            std::thread::spawn(move || (0..MESSAGES).for_each(|number| sender.send(number)));
        let mut wait = || loop {
            if let Some(message) = receiver.take() {
                return message;
            }
            let _ = poll(&mut [PollFd::new(&receiver, PollFlags::IN)], None);
        };
        assert!((0..MESSAGES).all(|number| wait() == number));
        thread.join().expect("it ends");
    }
}
