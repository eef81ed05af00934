//! What the connections to all services have in common.

use std::{
    future::{Future, poll_fn},
    mem,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
};

use corosync_client::{CsError, Error, reconnect::Backoff};
use futures_core::Stream;
use pyo3::{PyClass, prelude::*};
use tokio::{select, sync::Semaphore, task::yield_now};

use crate::{
    call::Call,
    conversions::{ToPython, duration},
    error::Fault,
    wakers::lock,
};

/// The client of a service in `corosync-client`.
pub(crate) trait Client: Clone + Send + Sync + 'static {
    type Event: ToPython;
    type Events: Stream<Item = Result<Self::Event, Error>> + Send + Unpin + 'static;

    fn open(
        instance: Option<String>,
    ) -> impl Future<Output = Result<(Self, Self::Events), Error>> + Send;

    fn try_next(events: &mut Self::Events) -> Result<Option<Self::Event>, Error>;
}

/// Implements [`Client`] for these modules of `corosync-client`.
macro_rules! clients {
    ($($service:ident),*) => {
        $(impl Client for corosync_client::$service::AsyncClient {
            type Event = corosync_client::$service::Event;
            type Events = corosync_client::$service::Events;

            async fn open(instance: Option<String>) -> Result<(Self, Self::Events), Error> {
                Self::connect(instance.as_deref()).await
            }

            fn try_next(events: &mut Self::Events) -> Result<Option<Self::Event>, Error> {
                events.try_next()
            }
        })*
    };
}

clients!(cmap, cpg, evs, quorum);

/// Base class of the service classes: a connection that can be opened and closed repeatedly.
#[pyclass(frozen, subclass, module = "corosync._native")]
pub(crate) struct Connection(Arc<dyn Lifecycle>);

#[pymethods]
impl Connection {
    fn open(&self) -> Call {
        Arc::clone(&self.0).open()
    }

    /// Closes the connection, and ends all calls and loops that use it.
    fn close(&self) {
        self.0.close();
    }

    /// The next event.
    fn next(&self) -> Call {
        self.0.next()
    }

    /// The same, if the daemon has already sent one.
    fn try_next(&self) -> Call {
        self.0.try_next()
    }
}

/// Makes an instance of a service's class. `within`: how long opening waits for a daemon that is
/// not ready, in seconds.
pub(crate) fn create<C: Client, S: PyClass<BaseType = Connection>>(
    instance: Option<String>,
    within: f64,
    class: fn(Calls<C>) -> S,
) -> PyResult<PyClassInitializer<S>> {
    let backoff = duration(within)?.map_or_else(Backoff::default, Backoff::within);
    let shared = Arc::new(Shared {
        instance,
        backoff,
        state: Mutex::new(State::New),
    });
    let connection = Connection(shared.clone());
    Ok(PyClassInitializer::from(connection).add_subclass(class(Calls(shared))))
}

/// The part of a connection that does not depend on its service.
trait Lifecycle: Send + Sync {
    fn open(self: Arc<Self>) -> Call;
    fn close(&self);
    fn next(&self) -> Call;
    fn try_next(&self) -> Call;
}

/// Makes the calls of one service.
pub(crate) struct Calls<C: Client>(Arc<Shared<C>>);

/// What the [`Connection`] and the [`Calls`] of an object share.
struct Shared<C: Client> {
    instance: Option<String>,
    backoff: Backoff,
    state: Mutex<State<C>>,
}

enum State<C: Client> {
    New,
    Open(Arc<Session<C>>),
    Closed,
}

/// An open connection. All its calls share it.
struct Session<C: Client> {
    process: u32,
    client: C,
    /// `None` only while the session is dropped.
    events: tokio::sync::Mutex<Option<C::Events>>,
    /// Has no permits, so acquiring one waits until the semaphore is closed with the session.
    end: Semaphore,
    /// The number of calls and events so far.
    turns: AtomicU32,
}

impl<C: Client> Calls<C> {
    /// A call with the client of the open connection.
    pub(crate) fn call<T, F>(&self, act: impl FnOnce(C) -> F) -> Call
    where
        T: ToPython,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let session = self.0.session();
        let started = session.map(|session| (act(session.client.clone()), session));
        Call::new(async move {
            let (answer, session) = started.ok_or(Fault::Closed)?;
            session.take_turn().await;
            select! {
                biased;
                () = session.ended() => Err(Fault::Closed),
                answer = answer => Ok(answer?),
            }
        })
    }
}

impl<C: Client> Lifecycle for Shared<C> {
    fn open(self: Arc<Self>) -> Call {
        Call::new(async move {
            let (client, events) = self
                .backoff
                .run_async(|| C::open(self.instance.clone()))
                .await?;
            self.change(State::Open(Arc::new(Session::new(client, events))));
            Ok(())
        })
    }

    fn close(&self) {
        self.change(State::Closed);
    }

    fn next(&self) -> Call {
        let session = match &*lock(&self.state) {
            State::Open(session) => Ok(Arc::clone(session)),
            State::New => Err(Fault::Closed),
            State::Closed => Err(Fault::End),
        };
        Call::new(async move {
            let session = session?;
            session.take_turn().await;
            select! {
                biased;
                () = session.ended() => Err(Fault::End),
                event = session.next() => Ok(event?),
            }
        })
    }

    fn try_next(&self) -> Call {
        let session = self.session();
        Call::new(async move { Ok(session.ok_or(Fault::Closed)?.try_next()?) })
    }
}

impl<C: Client> Shared<C> {
    fn session(&self) -> Option<Arc<Session<C>>> {
        match &*lock(&self.state) {
            State::Open(session) => Some(Arc::clone(session)),
            State::New | State::Closed => None,
        }
    }

    fn change(&self, state: State<C>) {
        let previous = mem::replace(&mut *lock(&self.state), state);
        if let State::Open(session) = previous {
            session.end.close();
        }
    }
}

impl<C: Client> Session<C> {
    fn new(client: C, events: C::Events) -> Self {
        Self {
            process: std::process::id(),
            client,
            events: tokio::sync::Mutex::new(Some(events)),
            end: Semaphore::new(0),
            turns: AtomicU32::new(0),
        }
    }

    /// If several readers wait, each of them gets one event.
    async fn next(&self) -> Result<C::Event, Error> {
        let mut events = self.events.lock().await;
        let Some(events) = events.as_mut() else {
            return Err(Error::Disconnected);
        };
        let next = poll_fn(|context| Pin::new(&mut *events).poll_next(context)).await;
        next.unwrap_or(Err(Error::Disconnected))
    }

    /// A reader that waits could take an event unseen, so that is an error.
    fn try_next(&self) -> Result<Option<C::Event>, Error> {
        let busy = |_| Error::Service(CsError::Busy);
        let mut events = self.events.try_lock().map_err(busy)?;
        C::try_next(events.as_mut().ok_or(Error::Disconnected)?)
    }

    async fn ended(&self) {
        drop(self.end.acquire().await);
    }

    /// Yields to other tasks periodically. Otherwise a task that always finds an event would starve
    /// them.
    async fn take_turn(&self) {
        if self.turns.fetch_add(1, Ordering::Relaxed) % TURNS_IN_A_ROW == TURNS_IN_A_ROW - 1 {
            yield_now().await;
        }
    }
}

impl<C: Client> Drop for Session<C> {
    fn drop(&mut self) {
        // A forked child shares the set of watched descriptors with its parent. If it dropped the
        // events, the parent would not be woken any more.
        if self.process != std::process::id() {
            mem::forget(self.events.get_mut().take());
        }
    }
}

const TURNS_IN_A_ROW: u32 = 64;
