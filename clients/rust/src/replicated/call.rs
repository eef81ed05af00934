//! Results that a thread or a task can wait for.

use std::{
    collections::VecDeque,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use super::Error;

/// The result of a call: [`wait`](Self::wait) for it, or `await` it on any runtime.
///
/// The work starts when the call is made, and calls of one handle take effect in that order. A command is carried out even if
/// this value is dropped, unless the handle is dropped too.
#[must_use = "the call can fail"]
pub struct Call<T>(Pin<Box<dyn Future<Output = Result<T, Error>> + Send>>);

impl<T> Call<T> {
    pub(super) fn new(future: impl Future<Output = Result<T, Error>> + Send + 'static) -> Self {
        Self(Box::pin(future))
    }

    /// Blocks this thread until the result is there.
    ///
    /// # Errors
    /// Those of the call.
    pub fn wait(mut self) -> Result<T, Error> {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            match self.0.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(result) => return result,
                Poll::Pending => thread::park(),
            }
        }
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(context)
    }
}

impl<T> std::fmt::Debug for Call<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Call")
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// The sending end of a queue from a handle's thread to the program. Dropping it closes the queue.
pub(super) struct Sender<T>(Receiver<T>);

pub(super) struct Receiver<T>(Arc<Mutex<Mailbox<T>>>);

struct Mailbox<T> {
    items: VecDeque<T>,
    is_closed: bool,
    wakers: Vec<Waker>,
}

pub(super) fn channel<T>() -> (Sender<T>, Receiver<T>) {
    let receiver = Receiver(Arc::new(Mutex::new(Mailbox {
        items: VecDeque::new(),
        is_closed: false,
        wakers: Vec::new(),
    })));
    (Sender(receiver.clone()), receiver)
}

impl<T> Sender<T> {
    pub(super) fn send(&self, item: T) {
        self.change(|mailbox| mailbox.items.push_back(item));
    }

    /// Sends an item in place of those that are not received yet.
    pub(super) fn replace(&self, item: T) {
        self.change(|mailbox| mailbox.items = [item].into());
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.0.0).items.len()
    }

    pub(super) fn has_receiver(&self) -> bool {
        Arc::strong_count(&self.0.0) > 1
    }

    fn change(&self, change: impl FnOnce(&mut Mailbox<T>)) {
        let mut mailbox = lock(&self.0.0);
        change(&mut mailbox);
        let wakers = std::mem::take(&mut mailbox.wakers);
        drop(mailbox);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.change(|mailbox| mailbox.is_closed = true);
    }
}

impl<T> Receiver<T> {
    /// The next item. `None`: the sender is gone.
    pub(super) async fn receive(self) -> Option<T> {
        std::future::poll_fn(|context| {
            let mut mailbox = lock(&self.0);
            if !mailbox.items.is_empty() || mailbox.is_closed {
                return Poll::Ready(mailbox.items.pop_front());
            }
            if !mailbox
                .wakers
                .iter()
                .any(|waker| waker.will_wake(context.waker()))
            {
                // Calls that were dropped leave their wakers. Those that still wait register again.
                let stale = if mailbox.wakers.len() < WAKERS_MAX {
                    Vec::new()
                } else {
                    std::mem::take(&mut mailbox.wakers)
                };
                mailbox.wakers.push(context.waker().clone());
                drop(mailbox);
                stale.into_iter().for_each(Waker::wake);
            }
            Poll::Pending
        })
        .await
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

const WAKERS_MAX: usize = 1 << 16;

/// The data is consistent even if the mutex is poisoned.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
