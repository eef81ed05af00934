//! How tasks wait: for events on the descriptor, for replies on a thread of the runtime's blocking
//! pool, and for free queue space with a timer.
//!
//! A reply wakes a semaphore in shared memory, not a descriptor, so a thread must wait for it. That
//! thread runs the whole dialogue. If the future of a call is dropped, the dialogue still runs to
//! completion, and the next call can use the connection.

use std::{
    io,
    os::fd::{AsFd as _, AsRawFd as _, BorrowedFd},
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use ipc::{
    client::{Sent, Urgency},
    message::Encode,
};
use tokio::{
    io::Interest,
    net::UnixStream,
    task::{coop, spawn_blocking},
    time::sleep,
};

use crate::{
    Error,
    core::{Core, Look},
    dialogue::{Dialogue, Protocol},
};

/// Connects on a thread of the blocking pool, because a stopped daemon would block the runtime.
pub(crate) async fn connect<P: Protocol>(
    instance: Option<&str>,
) -> Result<(Arc<Core<P>>, EventStream<P>), Error> {
    let instance = instance.map(str::to_owned);
    let core = on_a_thread(move || Core::connect(instance.as_deref())).await?;
    let core = Arc::new(core);
    let events = EventStream::new(Arc::clone(&core))?;
    Ok((core, events))
}

/// Runs a dialogue on a thread of the blocking pool.
pub(crate) async fn converse<P: Protocol, D>(
    core: &Arc<Core<P>>,
    dialogue: D,
) -> Result<D::Output, Error>
where
    D: Dialogue<P> + 'static,
    D::Output: 'static,
{
    // After a fork, the threads of the pool do not exist in the child.
    core.check_process()?;
    let core = Arc::clone(core);
    on_a_thread(move || core.converse(dialogue)).await
}

/// Sends a request that has no reply.
pub(crate) async fn send<P: Protocol>(
    core: &Core<P>,
    request: &impl Encode,
    urgency: Urgency,
) -> Result<(), Error> {
    coop::consume_budget().await;
    while core.try_send(request, urgency)? == Sent::NotNow {
        sleep(PAUSE).await;
    }
    while !core.try_flush()? {
        sleep(PAUSE).await;
    }
    Ok(())
}

async fn on_a_thread<T: Send + 'static>(
    act: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    match spawn_blocking(act).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down.
            Err(error) => Err(Error::System(io::Error::other(error))),
        },
    }
}

/// The events of a connection, as a stream.
#[derive(Debug)]
pub(crate) struct EventStream<P: Protocol> {
    core: Arc<Core<P>>,
    events: Watch,
    /// The socket that signals disconnection, if it differs from the event socket.
    end: Option<Watch>,
    is_over: bool,
}

/// Watches a descriptor of the connection for readiness. The type does not matter, because nothing
/// is read or written.
#[derive(Debug)]
struct Watch(UnixStream);

impl Watch {
    fn new(descriptor: BorrowedFd<'_>) -> io::Result<Self> {
        let socket = std::os::unix::net::UnixStream::from(descriptor.try_clone_to_owned()?);
        // The flag also applies to the connection's own descriptor, which uses non-blocking calls
        // anyway.
        socket.set_nonblocking(true)?;
        Ok(Self(UnixStream::from_std(socket)?))
    }

    fn poll(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_read_ready(context)
    }

    /// Resets the readiness until new data arrives.
    fn clear(&self) {
        let nothing: io::Result<()> = self
            .0
            .try_io(Interest::READABLE, || Err(io::ErrorKind::WouldBlock.into()));
        drop(nothing);
    }
}

impl<P: Protocol> EventStream<P> {
    fn new(core: Arc<Core<P>>) -> Result<Self, Error> {
        let readiness = core.readiness();
        let events = readiness.as_fd();
        let end = readiness.stream();
        let end = if end.as_raw_fd() == events.as_raw_fd() {
            None
        } else {
            Some(Watch::new(end)?)
        };
        Ok(Self {
            events: Watch::new(events)?,
            end,
            core,
            is_over: false,
        })
    }

    /// The next event. An error is the last item.
    pub(crate) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<P::Event, Error>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        if let Err(error) = self.core.check_process() {
            self.is_over = true;
            return Poll::Ready(Some(Err(error)));
        }
        let progress = ready!(coop::poll_proceed(context));
        loop {
            match self.core.try_event(Look::DecoderState) {
                Ok(Some(event)) => {
                    progress.made_progress();
                    return Poll::Ready(Some(Ok(event)));
                }
                Ok(None) => {}
                Err(error) => {
                    self.is_over = true;
                    return Poll::Ready(Some(Err(error)));
                }
            }
            let end = self
                .end
                .as_ref()
                .map_or(Poll::Pending, |end| end.poll(context));
            match (self.events.poll(context), end) {
                (Poll::Ready(ready), _) | (Poll::Pending, Poll::Ready(ready)) => ready?,
                (Poll::Pending, Poll::Pending) => return Poll::Pending,
            }
            // Reset first, then check: data that arrives after this line sets the readiness again.
            self.events.clear();
            if let Some(end) = &self.end {
                end.clear();
            }
            if let Some(event) = self.core.try_event(Look::Closer).transpose() {
                self.is_over = event.is_err();
                progress.made_progress();
                return Poll::Ready(Some(event));
            }
        }
    }

    /// The next event, if there is one now. The stream still ends with its own error.
    pub(crate) fn try_next(&mut self) -> Result<Option<P::Event>, Error> {
        self.core.next_event(Some(Duration::ZERO))
    }

    /// [`Self::poll_next`] as a future.
    pub(crate) async fn next(&mut self) -> Option<Result<P::Event, Error>> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }
}

impl<P: Protocol> Unpin for EventStream<P> {}

/// Interval for checking whether the queue has room. The daemon does not signal this.
const PAUSE: Duration = Duration::from_millis(1);
