//! The thread of a session, and results that a thread or a task can wait for.

use std::{
    io,
    pin::Pin,
    process,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
    task::JoinHandle,
};

use super::error::SessionError;

/// A runtime on a thread of its own, so that a busy program does not miss its renewals. It ends with
/// the last clone of this value.
#[derive(Clone, Debug)]
pub(super) struct Background {
    runtime: Handle,
    process: u32,
    _running: Arc<oneshot::Sender<()>>,
}

impl Background {
    pub(super) fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (running, ended) = oneshot::channel();
        let background = Self {
            runtime: runtime.handle().clone(),
            process: process::id(),
            _running: Arc::new(running),
        };
        let thread = thread::Builder::new().name("corosync-session".to_owned());
        thread.spawn(move || runtime.block_on(ended))?;
        Ok(background)
    }

    /// A child process has no such thread, and the mutexes that it had may stay locked.
    pub(super) fn is_forked(&self) -> bool {
        self.process != process::id()
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, SessionError>> + Send + 'static,
    ) -> Call<T> {
        let task = if self.is_forked() {
            None
        } else {
            Some(self.runtime.spawn(work))
        };
        Call {
            task,
            background: self.clone(),
        }
    }
}

/// The result of a call: [`wait`](Self::wait) for it, or `await` it on any runtime. Dropping it
/// cancels the call.
#[derive(Debug)]
#[must_use = "dropping a call cancels it"]
pub struct Call<T> {
    /// `None` after a fork.
    task: Option<JoinHandle<Result<T, SessionError>>>,
    background: Background,
}

impl<T> Call<T> {
    /// Blocks this thread until the result is there.
    ///
    /// # Errors
    /// Those of the call.
    pub fn wait(self) -> Result<T, SessionError> {
        block_on(self)
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T, SessionError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.task {
            Some(task) => Pin::new(task)
                .poll(cx)
                .map(|ended| ended.map_err(io::Error::from)?),
            None => Poll::Ready(Err(SessionError::Forked)),
        }
    }
}

impl<T> Drop for Call<T> {
    fn drop(&mut self) {
        if self.background.is_forked() {
            return;
        }
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Unlike tokio's, this does not panic inside of a runtime.
pub(super) fn block_on<T>(future: impl Future<Output = T>) -> T {
    // Inside of a task, tokio would otherwise wait for that task to yield.
    let mut future = std::pin::pin!(tokio::task::unconstrained(future));
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => thread::park(),
        }
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
