//! The admin API: HTTP on a Unix socket, and the metrics also on TCP. See
//! `docs/reference/admin-api.md`.
//!
//! Requests are tasks of a tokio runtime in a normal-priority thread. They send [`Call`]s to the
//! loop, which never waits for them. The tasks touch no file either: the threads that own a file do
//! that for them.

mod answer;
mod claims;
mod exposition;
mod host;
mod members;
mod metrics;
mod request_limit;
mod routes;
mod selections;
mod server;
mod session;
mod streams;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use api::{Command, Disk, Error, ErrorKind, Files, NodeState, SessionEvent};
use bytes::Bytes;
use config::Config;
use services::executive::{
    Access, Answers, Asked, ClaimList, ClientProcess, CommandId, Question, QuorumPredictor, Right,
    SessionId, SessionInput, SessionOpening,
};
use tokio::{
    runtime::{Handle, Runtime},
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

pub(crate) use self::host::Host;
use self::routes::Routes;
use crate::observe::{EventCounts, HistoryWriter};

/// A request of a task to the loop. The reply is dropped if the task has ended.
#[derive(Debug)]
pub(crate) enum Call {
    /// Take this node's state.
    State(oneshot::Sender<(NodeState, EventCounts)>),
    /// Start the checks that may block.
    Check(oneshot::Sender<Disk>, oneshot::Sender<Files>),
    /// Ask all members.
    Ask(Question, oneshot::Sender<Answers>),
    /// Send this node's answer to a member's question.
    Answer(Asked, Bytes),
    /// Look up the value of a configuration key.
    Setting(String, oneshot::Sender<Option<String>>),
    /// Copy the votes, if there is a quorum provider.
    Votes(oneshot::Sender<Option<QuorumPredictor>>),
    /// Run a command of this process.
    Command(ClientProcess, Command, Outcome),
    /// Open a session.
    OpenSession(SessionOpening, SessionEvents, oneshot::Sender<SessionId>),
    /// Pass something on to a session. `Closed` comes last.
    Session(SessionId, SessionInput),
    /// List the claims of all sessions.
    Claims(oneshot::Sender<ClaimList>),
}

/// Takes the events of a session to its client.
type SessionEvents = mpsc::UnboundedSender<SessionEvent>;

/// Takes the outcome of a command to its client.
type Outcome = oneshot::Sender<Result<(), Error>>;

/// A local client that has some right.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) process: ClientProcess,
    pub(crate) right: Right,
}

/// The runtime of the API, before it runs.
///
/// Create it before the threads that have their own descriptor tables. Otherwise they could not
/// wake its tasks: see [`crate::sys::separate_descriptors`].
pub(crate) struct Tasks(Runtime);

impl Tasks {
    pub(crate) fn new() -> io::Result<Self> {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(2)
            .build()
            .map(Self)
    }
}

/// The loop's side of the API.
pub(crate) struct Admin {
    calls: mpsc::Receiver<Call>,
    tasks: Handle,
    routes: Routes,
    access: watch::Sender<Access>,
    /// Waits for the result of the current query.
    pub(crate) asker: Option<oneshot::Sender<Answers>>,
    /// The commands without an outcome. Their clients may be gone.
    commands: BTreeMap<CommandId, Outcome>,
    last_command: CommandId,
    sessions: BTreeMap<SessionId, SessionEvents>,
    last_session: SessionId,
    claim_changes: watch::Sender<()>,
}

/// The limit for those commands. Reloads wait for each other, and a client can disconnect and send
/// another one.
const COMMANDS_MAX: usize = 256;

/// The capacity of the call queue. Tasks wait when it is full.
const CALLS_MAX: usize = 8;

/// The loop answers within microseconds, unless it is stalled.
const LOOP_MAX: Duration = Duration::from_secs(5);

impl Admin {
    /// Starts to serve. Call this once the IPC sockets are bound: they prove that no other daemon
    /// is running. Clients can connect as soon as it returns.
    ///
    /// # Errors
    /// If a thread cannot be started. A socket that cannot be bound is tried again.
    pub(crate) fn start(tasks: Tasks, config: &Config, history: HistoryWriter) -> io::Result<Self> {
        let (caller, calls) = mpsc::channel(CALLS_MAX);
        let claim_changes = watch::Sender::new(());
        let access = watch::Sender::default();
        let routes = Routes::new(
            Loop(caller),
            history,
            claim_changes.subscribe(),
            access.subscribe(),
        );
        let handle = tasks.0.handle().clone();
        handle.spawn(Arc::clone(&routes.claims.selections).follow());
        server::start_local(
            tasks,
            config.ipc.instance.as_deref(),
            routes.clone(),
            access.subscribe(),
        )?;
        if let Some(address) = config.observe.metrics_address {
            server::start_network(address, routes.clone())?;
        }
        Ok(Self {
            calls,
            tasks: handle,
            routes,
            access,
            asker: None,
            commands: BTreeMap::new(),
            last_command: CommandId(0),
            sessions: BTreeMap::new(),
            last_session: SessionId(0),
            claim_changes,
        })
    }

    /// Sets which users may connect, and ends the watches of the others.
    pub(crate) fn authorise(&self, access: &Access) {
        self.access.send_replace(access.clone());
    }

    /// The next request of a task.
    pub(crate) fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Call> {
        self.calls
            .poll_recv(cx)
            .map(|call| call.expect("the routes have a sender"))
    }

    /// Registers a command. `None`: there are too many, and its client is told so.
    pub(crate) fn begin(&mut self, outcome: Outcome) -> Option<CommandId> {
        if self.commands.len() >= COMMANDS_MAX {
            drop(outcome.send(Err(Error::new(
                ErrorKind::Busy,
                "too many commands are in progress",
            ))));
            return None;
        }
        self.last_command.0 += 1;
        self.commands.insert(self.last_command, outcome);
        Some(self.last_command)
    }

    /// Reports the outcome of a command to its client.
    pub(crate) fn conclude(&mut self, command: CommandId, outcome: Result<(), Error>) {
        drop(
            self.commands
                .remove(&command)
                .map(|client| client.send(outcome)),
        );
    }

    /// Registers a session.
    pub(crate) fn open_session(&mut self, events: SessionEvents) -> SessionId {
        self.sessions.retain(|_, events| !events.is_closed());
        self.last_session.0 += 1;
        self.sessions.insert(self.last_session, events);
        self.last_session
    }

    /// Sends an event to the client of a session, unless it is gone.
    pub(crate) fn tell(&self, session: SessionId, event: SessionEvent) {
        if let Some(events) = self.sessions.get(&session) {
            drop(events.send(event));
        }
    }

    /// Wakes the watchers of claims.
    pub(crate) fn outdate_claims(&self) {
        self.claim_changes.send_replace(());
    }

    /// Waits until the outcomes so far are sent: that of a restart or a removal comes just before
    /// the daemon exits. Call this after the loop.
    pub(crate) fn finish(&self) {
        let (done, is_done) = std::sync::mpsc::channel();
        // The runtime has one thread, and a task that yields runs after those that were woken
        // before.
        self.tasks.spawn(async move {
            tokio::task::yield_now().await;
            done.send(())
        });
        let _ = is_done.recv_timeout(Duration::from_secs(1));
    }

    /// Completes this node's state as a member has asked. [`Call::Answer`] follows.
    pub(crate) fn answer(&self, asked: Asked, state: NodeState) {
        self.tasks
            .spawn(self.routes.members.clone().answer(asked, state));
    }
}

/// The tasks' way to the loop.
#[derive(Clone, Debug)]
struct Loop(mpsc::Sender<Call>);

impl Loop {
    /// Waits for the reply to a call, however long that takes.
    async fn call<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Result<T, Error> {
        let (reply, replied) = oneshot::channel();
        drop(self.0.send(call(reply)).await);
        replied.await.map_err(|_| stopping())
    }

    async fn state(&self) -> Result<(NodeState, EventCounts), Error> {
        timeout(LOOP_MAX, self.call(Call::State))
            .await
            .unwrap_or_else(|_| Err(stalled()))
    }
}

fn stopping() -> Error {
    Error::new(ErrorKind::Busy, "the daemon is stopping")
}

fn stalled() -> Error {
    let text = "the daemon's main loop does not respond; check the load of this machine, and \
                `journalctl -u corosync`";
    Error::new(ErrorKind::Busy, text)
}
