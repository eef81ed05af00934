//! The server: the sockets of all services and all clients behind one epoll descriptor.
//!
//! The server is synchronous and never blocks. Its owner waits until the descriptor is readable and
//! calls [`Server::poll`]. It then processes the inputs and calls [`Server::flush`]. Clients are
//! untrusted: a faulty client can harm only its own connection.
//!
//! All work whose duration an untrusted process can influence runs on normal-priority threads, in
//! the modules `acceptor` and `user_threads`.

mod acceptor;
mod alarm;
mod connection;
mod files;
mod listener;
mod mailbox;
mod names;
mod pace;
mod peer;
mod pending;
mod priority;
mod process_names;
mod quota;
mod settings;
mod slots;
mod stream;
#[cfg(test)]
mod tests;
mod transport;
mod turns;
mod unfinished;
mod user_threads;
mod zero_copy;

use std::{
    collections::{BTreeMap, VecDeque},
    io,
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    time::{Duration, Instant},
};

use rustix::{
    event::epoll::{self, CreateFlags, EventData, EventFlags},
    time::Timespec,
};
use tracing::{debug, warn};

pub use crate::{
    setup::Transport,
    shm::{Credentials, RingError, server::leave_descriptors},
};
pub use listener::{BindError, holder_of_admin_socket};
pub use settings::{AccessRules, GoneCause, Input, Limits, ServerSettings};
pub use stream::{close_untrusted, read_untrusted};

use crate::message::{
    ClientId, CsError, Encode, Event, ProcessName, Reply, Request, ServerStats, StatsOf,
    cpg::{self, ZeroCopy},
};
use acceptor::{Acceptor, AcceptorCommand, AcceptorHandle};
use alarm::Alarm;
use connection::{
    Budget, Connection, Doorbells, QueuedBytes, RequestIntake, SharedResources, State, Stream,
    TurnEnd, Unread,
};
use pending::Admitted;
use slots::Slots;
use throttle::Throttle;
use transport::BufferPool;
use turns::Turns;
use user_threads::UserThreads;
use zero_copy::{UserBuffers, ZeroCopyDone, ZeroCopyJob, ZeroCopyOutcome};

/// The IPC server for all local clients.
#[derive(Debug)]
pub struct Server {
    epoll: OwnedFd,
    alarm: Alarm,
    acceptor: AcceptorHandle,
    rules: AccessRules,
    buffers: UserThreads<UserBuffers>,
    shared: SharedResources,
    flow_control: u32,
    slots: Slots<Box<Connection>>,
    /// Inputs that [`Self::poll`] has not returned yet.
    inputs: Vec<Input>,
    /// Clients with requests.
    ready: Turns,
    /// Clients with doorbells to ring. A doorbell is one byte on the client's socket, which tells
    /// libqb that one event is in shared memory.
    dirty: Vec<ClientId>,
    /// Clients with queued events.
    stalled: Vec<ClientId>,
    /// Deadlines of closing connections, oldest first.
    closing: VecDeque<CloseDeadline>,
    /// Deferred events: earlier ones have used up [`Self::event_budget`].
    deferred: VecDeque<DeferredEvent>,
    /// Bytes of events that may still be sent before the next [`Self::catch_up`].
    event_budget: usize,
    /// Events of connections that have ended. Each [`Self::poll`] frees some.
    unread: Vec<Unread>,
    /// Number of connections that have ended.
    closed: u64,
    cut_log: Throttle<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct CloseDeadline {
    at: Instant,
    client: ClientId,
}

#[derive(Debug)]
struct DeferredEvent {
    client: ClientId,
    event: Event,
}

impl Server {
    /// Listens on the sockets of all services, and removes the files of dead daemons. Clients are
    /// refused until [`Self::set_accepting`] is called.
    ///
    /// If another user has taken the name of a socket, the server starts without it and retries
    /// until the name is free. The log names the user and the process.
    ///
    /// # Errors
    /// A socket is in use by another daemon, or cannot be created.
    pub fn bind(settings: ServerSettings) -> Result<Self, BindError> {
        let limits = settings.limits.clone();
        let rules = settings.rules.clone();
        let epoll = epoll::create(CreateFlags::CLOEXEC).map_err(io::Error::from)?;
        let alarm = Alarm::new()?;
        let buffers = UserThreads::new()?;
        let acceptor = Acceptor::start(settings)?;
        let add = |descriptor: BorrowedFd<'_>, key| {
            epoll::add(&epoll, descriptor, EventData::new_u64(key), EventFlags::IN)
                .map_err(io::Error::from)
        };
        add(alarm.as_fd(), ALARM_KEY)?;
        add(acceptor.as_fd(), ACCEPTOR_KEY)?;
        add(buffers.as_fd(), BUFFERS_KEY)?;
        Ok(Self {
            epoll,
            alarm,
            acceptor,
            rules,
            buffers,
            shared: SharedResources {
                memory: BufferPool::default(),
                limits,
                copy_budget: COPY_BYTES_MAX,
                queued_bytes: QueuedBytes::default(),
            },
            flow_control: 0,
            slots: Slots::default(),
            inputs: Vec::new(),
            ready: Turns::default(),
            dirty: Vec::new(),
            stalled: Vec::new(),
            closing: VecDeque::new(),
            deferred: VecDeque::new(),
            event_budget: COPY_BYTES_MAX,
            unread: Vec::new(),
            closed: 0,
            cut_log: Throttle::default(),
        })
    }

    /// Appends the new requests, connections and disconnections to `inputs`, within the limits of
    /// one call. Also sends events that were queued. Never blocks.
    ///
    /// Returns true if there may be more: call it again before waiting. With edge-triggered
    /// notification (`EPOLLET`, as in tokio's `AsyncFd`), the owner may wait only after this
    /// returned false. If work is left, the descriptor stays readable in both cases.
    #[must_use = "true asks for another call"]
    pub fn poll(&mut self, inputs: &mut Vec<Input>) -> bool {
        let now = Instant::now();
        self.catch_up();
        self.shared.copy_budget = COPY_BYTES_MAX;
        self.free_unread();
        // The queues of the two threads are read only if they are not empty, because each read is a
        // system call.
        let mut has_admitted = self.acceptor.has_more();
        let mut has_results = self.buffers.has_more();
        let mut space = [MaybeUninit::uninit(); EVENTS_MAX];
        let may_find_more = match epoll::wait(&self.epoll, &mut space, Some(&NOT_AT_ALL)) {
            Ok((events, _)) => {
                for event in events.iter() {
                    match event.data.u64() {
                        ALARM_KEY => {}
                        ACCEPTOR_KEY => has_admitted = true,
                        BUFFERS_KEY => has_results = true,
                        client => self.on_connection(ClientId(client), event.flags),
                    }
                }
                events.len() == EVENTS_MAX
            }
            // The call was interrupted. The next one returns the events.
            Err(_) => true,
        };
        if has_admitted {
            self.take_admitted();
        }
        // A result can be a multicast. While events are deferred, it waits, and the descriptor
        // stays readable.
        if has_results && !self.is_behind() {
            self.take_buffer_results();
        }
        self.take_requests();
        self.on_time(now);
        inputs.append(&mut self.inputs);
        self.flush();
        may_find_more || self.has_work()
    }

    /// Sends the reply to a client's request. Does nothing if the client is gone.
    pub fn reply(&mut self, client: ClientId, reply: &Reply) {
        if let Some(connection) = self.slots.get_mut(client) {
            // A client may look for the events of its request as soon as it has the reply.
            if connection.is_dirty {
                ring_doorbells(&self.epoll, connection);
            }
            let result = connection.reply(reply, &mut self.shared.memory);
            self.cut_off_if(client, result);
        }
    }

    /// Sends an event to the client, or queues it until the client has read the earlier ones. Its
    /// doorbell rings at the next reply or [`Self::flush`]. Does nothing if the client is gone. If
    /// more events are queued than [`Limits`] allow, the client that is furthest behind is
    /// disconnected.
    ///
    /// Delivering a message to many clients is slow, because each gets a copy. So each call to
    /// [`Self::poll`] or [`Self::catch_up`] allows only a limited volume of events. The rest are
    /// deferred to the next call, in order: see [`Self::is_behind`].
    pub fn notify(&mut self, client: ClientId, event: &Event) {
        if self.is_behind() || self.event_budget == 0 {
            let event = event.clone();
            self.deferred.push_back(DeferredEvent { client, event });
        } else {
            self.send_event(client, event);
        }
    }

    /// Sets the memory that the owner takes for events that it has not passed on yet. It counts like
    /// queued events, so a client can be disconnected here. Clients that are not listed have none.
    pub fn set_held_bytes(&mut self, held: impl Iterator<Item = (ClientId, usize)>) {
        let connected = held.filter(|(client, _)| self.slots.get(*client).is_some());
        self.shared.queued_bytes.held = connected.collect();
        while let Err(cause) = self.shared.has_room_for(0)
            && let Some(hoarder) = self.hoarder()
        {
            self.cut_off(hoarder, cause);
            self.set_alarm();
        }
    }

    /// How many of the events for a client it has not read, including those that still wait here.
    /// A client can misreport its own number.
    pub fn unread_events(&self, client: ClientId) -> u64 {
        let deferred = self.deferred.iter().filter(|it| it.client == client);
        self.slots.get(client).map_or(0, |connection| {
            connection.unread_events() + deferred.count() as u64
        })
    }

    /// Whether any events are deferred. If so, the owner should not read input that generates many
    /// more, because that queue is unbounded. The server reads no multicasts in this state.
    pub fn is_behind(&self) -> bool {
        !self.deferred.is_empty()
    }

    /// Sends deferred events, up to the per-call budget. [`Self::poll`] does the same. An owner
    /// that does not always poll calls this in each iteration of its loop.
    pub fn catch_up(&mut self) {
        self.event_budget = COPY_BYTES_MAX;
        while self.event_budget > 0 {
            let Some(DeferredEvent { client, event }) = self.deferred.pop_front() else {
                return self.deferred.shrink_to(DEFERRED_KEPT);
            };
            self.send_event(client, &event);
        }
    }

    fn send_event(&mut self, client: ClientId, event: &Event) {
        self.event_budget = self
            .event_budget
            .saturating_sub(event.encoded_bytes() + EVENT_COST_BYTES);
        let mut result = self.try_notify(client, event);
        while let Err(cause @ GoneCause::UnreadLimit { .. }) = result {
            // Evict a client of the user with the most unread events, which may be this client's
            // user.
            let Some(hoarder) = self.hoarder() else { break };
            self.cut_off(hoarder, cause);
            result = self.try_notify(client, event);
        }
        self.cut_off_if(client, result);
    }

    fn try_notify(&mut self, client: ClientId, event: &Event) -> Result<(), GoneCause> {
        let Some(connection) = self.slots.get_mut(client) else {
            return Ok(());
        };
        let was_stalled = connection.next_retry().is_some();
        let result = connection.notify(event, &mut self.shared);
        if connection.next_retry().is_some() != was_stalled {
            self.stalled.push(client);
        }
        if !connection.is_dirty {
            connection.is_dirty = true;
            self.dirty.push(client);
        }
        result
    }

    /// Closes the client's connection after it has had time to read its last reply. No further
    /// input of this client follows, not even [`Input::Gone`]. Events that were not sent yet are
    /// dropped.
    pub fn disconnect(&mut self, client: ClientId) {
        let Some(connection) = self.slots.get_mut(client) else {
            return;
        };
        match connection.state {
            State::Open => {
                connection.state = State::Closing;
                // Multicasts have no reply, so the client must learn from its next doorbell that
                // nobody reads them. From now on, only its hang-up is an event.
                let socket = &connection.peer.socket;
                let key = EventData::new_u64(client.0);
                let _ = epoll::modify(&self.epoll, socket, key, EventFlags::empty());
                let _ = rustix::net::shutdown(socket, rustix::net::Shutdown::Read);
                let at = Instant::now() + CLOSING_TIME;
                self.closing.push_back(CloseDeadline { at, client });
            }
            State::HungUp { .. } => self.remove(client),
            State::Closing => {}
        }
    }

    /// Sets what all clients may send: 0 everything, 1 nothing, 2 no cpg multicasts.
    ///
    /// While the value is not 0, the server reads no multicasts. Multicasts already sent stay in
    /// the client's ring, together with all later requests of that client. All other requests are
    /// still read, so queries and cluster commands do not depend on the load from other clients.
    pub fn set_flow_control(&mut self, value: u32) {
        if self.flow_control == value {
            return;
        }
        self.flow_control = value;
        for connection in self.slots.values_mut() {
            connection.set_flow_control(value);
        }
        self.set_alarm();
    }

    /// The same for a single client. Does nothing if the client is gone.
    pub fn set_client_flow_control(&mut self, client: ClientId, value: u32) {
        if let Some(connection) = self.slots.get_mut(client) {
            connection.set_own_flow_control(value);
            self.set_alarm();
        }
    }

    /// Changes [`Limits::unread_bytes_max`].
    pub fn set_unread_limit(&mut self, bytes: usize) {
        self.shared.limits.unread_bytes_max = bytes;
    }

    /// Sets whether new clients are accepted. If not, their connections are refused with `EAGAIN`.
    pub fn set_accepting(&mut self, accepting: bool) {
        self.acceptor
            .command(AcceptorCommand::SetAccepting(accepting));
    }

    /// Changes the access rules. Connected clients stay connected. The rules apply to all clients
    /// that connect after this call.
    pub fn set_rules(&mut self, rules: AccessRules) {
        self.rules = rules.clone();
        self.acceptor.command(AcceptorCommand::SetRules(rules));
    }

    /// The statistics of all clients.
    pub fn stats(&self) -> ServerStats {
        self.stats_of(StatsOf::All)
    }

    /// The statistics of the server and of these clients.
    pub fn stats_of(&self, wanted: StatsOf) -> ServerStats {
        let mut clients = match wanted {
            StatsOf::Server => Vec::new(),
            StatsOf::Client(id) => Vec::from_iter(self.slots.get(id).map(|it| it.stats())),
            StatsOf::All => self.slots.values().map(|it| it.stats()).collect(),
        };
        clients.sort_unstable_by_key(|figures| figures.client);
        ServerStats {
            clients,
            active: self.slots.len(),
            closed: self.closed,
        }
    }

    /// The credentials of a client that is connected, and the name of its process.
    pub fn process(&self, client: ClientId) -> Option<(Credentials, &ProcessName)> {
        self.slots
            .get(client)
            .map(|connection| (connection.peer.credentials, connection.name()))
    }

    /// Rings the doorbells for all events since the last call. Until then, a client that sleeps
    /// does not notice them. One system call thus wakes it for a whole batch.
    pub fn flush(&mut self) {
        let mut dirty = std::mem::take(&mut self.dirty);
        for client in dirty.drain(..) {
            if let Some(connection) = self.slots.get_mut(client) {
                connection.is_dirty = false;
                ring_doorbells(&self.epoll, connection);
            }
        }
        self.dirty = dirty;
        self.set_alarm();
    }

    fn on_connection(&mut self, client: ClientId, flags: EventFlags) {
        let Some(connection) = self.slots.get_mut(client) else {
            return;
        };
        if flags.contains(EventFlags::OUT) {
            ring_doorbells(&self.epoll, connection);
        }
        let stream = connection.drain_doorbells(self.acceptor.descriptors);
        if stream == Stream::WithDescriptors {
            return self.cut_off(client, GoneCause::Descriptors);
        }
        if stream == Stream::Closed || flags.intersects(EventFlags::HUP | EventFlags::ERR) {
            // A hang-up event cannot be masked, so the socket is removed from the epoll set.
            let _ = epoll::delete(&self.epoll, &connection.peer.socket);
            match connection.state {
                State::Open => {
                    // A client may multicast and exit at once, so its last requests are still read.
                    connection.state = State::HungUp {
                        bytes_left: connection.channel.close_requests(),
                    };
                    // Work on its zero-copy buffer can be slow, and must not keep the connection
                    // open.
                    connection.stop_awaiting_buffer();
                }
                State::Closing => return self.remove(client),
                State::HungUp { .. } => {}
            }
        }
        self.make_ready(client);
    }

    /// Gives the client a turn.
    fn make_ready(&mut self, client: ClientId) {
        let Some(connection) = self.slots.get_mut(client) else {
            return;
        };
        if connection.intake == RequestIntake::Idle {
            connection.intake = RequestIntake::Ready;
            self.ready.push(client, connection.peer.owner);
        }
    }

    /// Starts to serve the clients that the acceptor has admitted.
    fn take_admitted(&mut self) {
        for _ in 0..ADMITTED_MAX {
            let Some(admitted) = self.acceptor.next_admitted() else {
                return;
            };
            self.connect(admitted);
        }
    }

    fn connect(&mut self, admitted: Admitted) {
        let service = admitted.peer.service;
        let credentials = admitted.peer.credentials;
        // A client can draw out its handshake until its user has only the right to read. Such a
        // user must not get shared memory, through which it could block the loop in a page fault.
        if admitted.channel.shares_memory() && !self.rules.trusts(credentials) {
            let close = AcceptorCommand::Close(admitted.peer, Box::new(admitted.channel));
            return self.acceptor.command(close);
        }
        let inserted = self
            .slots
            .insert(|id| Box::new(Connection::new(id, admitted)));
        let client = inserted.expect("the acceptor admits fewer clients than there are slots");
        let Some(connection) = self.slots.get_mut(client) else {
            return;
        };
        connection.set_flow_control(self.flow_control);
        let key = EventData::new_u64(client.0);
        let stream = epoll::add(&self.epoll, &connection.peer.socket, key, STREAM_EVENTS);
        let requests = connection
            .channel
            .request_socket()
            .map_or(Ok(()), |socket| {
                epoll::add(&self.epoll, socket, key, EventFlags::IN | EventFlags::ET)
            });
        let Credentials { pid, uid, .. } = credentials;
        debug!(client = client.0, %service, pid, uid, "client connected");
        self.inputs.push(Input::Joined {
            client,
            service,
            credentials,
        });
        match stream.and(requests) {
            // Its first request has usually arrived.
            Ok(()) => self.make_ready(client),
            Err(errno) => self.cut_off(client, GoneCause::Socket(errno)),
        }
    }

    /// Passes a request to the zero-copy thread of the client's user.
    fn ask_buffers(&mut self, client: ClientId, request: ZeroCopy) {
        let Some(connection) = self.slots.get_mut(client) else {
            return;
        };
        let refusal = match request {
            ZeroCopy::Execute { .. } => cpg::Reply::ZeroCopyExecute(CsError::NoResources),
            ZeroCopy::Allocate { .. } | ZeroCopy::Free { .. } => {
                cpg::Reply::ZeroCopyBuffer(CsError::NoResources)
            }
        };
        let job = ZeroCopyJob::Handle(client, connection.peer.credentials, request);
        if self.buffers.begin(connection.peer.owner, job, || {
            UserBuffers::new(self.shared.limits.zero_copy_buffers_max)
        }) {
            connection.intake = RequestIntake::AwaitingBuffer;
            connection.has_buffers = true;
        } else {
            self.reply(client, &Reply::Cpg(refusal));
            self.make_ready(client);
        }
    }

    fn take_buffer_results(&mut self) {
        for _ in 0..BUFFER_RESULTS_MAX {
            let Some(result) = self.buffers.next_outcome() else {
                return;
            };
            let Some(ZeroCopyDone { client, outcome }) = result else {
                continue;
            };
            let Some(connection) = self.slots.get_mut(client) else {
                continue;
            };
            connection.stop_awaiting_buffer();
            match outcome {
                ZeroCopyOutcome::Reply(reply) => self.reply(client, &Reply::Cpg(reply)),
                ZeroCopyOutcome::Request(request) => {
                    let request = Request::Cpg(request);
                    if let Request::Cpg(cpg::Request::ZeroCopyExecute { message, .. }) = &request {
                        connection.count_multicast(&request, message.len());
                    }
                    self.inputs.push(Input::Request { client, request });
                }
            }
            self.make_ready(client);
        }
    }

    /// Reads requests from the clients round-robin, within the limits of one poll.
    fn take_requests(&mut self) {
        let mut poll = Budget {
            requests: self.shared.limits.poll_requests_max,
            bytes: self.shared.limits.poll_bytes_max,
        };
        // Clients with more requests are queued again, but get only one turn in each poll.
        for _ in 0..self.ready.len() {
            if poll.is_spent() {
                return;
            }
            let Some(client) = self.ready.pop() else {
                return;
            };
            let Some(connection) = self.slots.get_mut(client) else {
                continue;
            };
            let is_behind = !self.deferred.is_empty();
            let turn =
                connection.take_turn(&mut self.shared, is_behind, &mut poll, &mut self.inputs);
            connection.intake = RequestIntake::Idle;
            match turn {
                Ok(TurnEnd::Drained) => {}
                Ok(TurnEnd::MoreToCome) => self.make_ready(client),
                Ok(TurnEnd::Held) => {
                    connection.intake = RequestIntake::Held;
                    self.ready.push(client, connection.peer.owner);
                }
                // The client has disconnected and needs no buffer.
                Ok(TurnEnd::Buffer(_)) if matches!(connection.state, State::HungUp { .. }) => {
                    self.make_ready(client);
                }
                Ok(TurnEnd::Buffer(request)) => self.ask_buffers(client, request),
                Err(cause) => self.cut_off(client, cause),
            }
        }
    }

    /// The client with the most unread event bytes, among the clients of the user with the most.
    /// Otherwise a user could spread a backlog over many connections, each smaller than another
    /// user's only connection.
    fn hoarder(&self) -> Option<ClientId> {
        let held = &self.shared.queued_bytes.held;
        let backlog = |it: &Connection| it.queue_bytes() + held.get(&it.id).unwrap_or(&0);
        let mut users = BTreeMap::<u32, usize>::new();
        for connection in self.slots.values() {
            *users.entry(connection.peer.credentials.uid).or_default() += backlog(connection);
        }
        let (user, _) = users.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let clients = self
            .slots
            .values()
            .filter(|connection| connection.peer.credentials.uid == user);
        let most = clients.max_by_key(|connection| backlog(connection))?;
        (backlog(most) > 0).then_some(most.id)
    }

    /// Handles all expired deadlines.
    fn on_time(&mut self, now: Instant) {
        while let Some(&first) = self.closing.front().filter(|first| first.at <= now) {
            self.closing.pop_front();
            self.remove(first.client);
        }
        self.retry_stalled(now);
    }

    fn retry_stalled(&mut self, now: Instant) {
        let mut stalled = std::mem::take(&mut self.stalled);
        stalled.retain(|&client| {
            let Some(connection) = self.slots.get_mut(client) else {
                return false;
            };
            let result = connection.retry(now, &mut self.shared);
            ring_doorbells(&self.epoll, connection);
            let waits = connection.next_retry().is_some() && connection.state == State::Open;
            self.cut_off_if(client, result);
            waits
        });
        self.stalled = stalled;
    }

    fn cut_off_if(&mut self, client: ClientId, result: Result<(), GoneCause>) {
        if let Err(cause) = result {
            self.cut_off(client, cause);
        }
    }

    /// Ends a connection, because of a client's fault or because the client has closed it.
    fn cut_off(&mut self, client: ClientId, cause: GoneCause) {
        let Some(connection) = self.slots.get_mut(client) else {
            return;
        };
        let credentials @ Credentials { pid, uid, .. } = connection.peer.credentials;
        let service = connection.peer.service;
        let name = connection.name().clone();
        // The owner has disconnected a closing client itself, and expects no `Input::Gone`.
        let is_reported = connection.state != State::Closing;
        if matches!(
            cause,
            GoneCause::Closed | GoneCause::Message(crate::message::MessageError::Goodbye)
        ) {
            debug!(client = client.0, %service, pid, uid, "client disconnected");
        } else if is_reported && cause.is_fault() {
            // The owner of the server reports this fault when it gets `Input::Gone`.
            debug!(
                client = client.0, %service, pid, uid,
                "closing the connection of a faulty client"
            );
        } else if let Some(suppressed) = self.cut_log.admit(Instant::now(), ()) {
            warn!(client = client.0, %service, pid, uid, %cause, suppressed, "client disconnected");
        }
        self.remove(client);
        if is_reported {
            self.inputs.push(Input::Gone {
                client,
                credentials,
                name,
                cause,
            });
        }
    }

    /// Returns the connection to the acceptor, which closes it.
    fn remove(&mut self, client: ClientId) {
        let Some(mut connection) = self.slots.remove(client) else {
            return;
        };
        self.closed += 1;
        // While flow control is on or the request ring is full, libqb returns "try again" without a
        // look at the socket. That must fail first, or the client could fill the ring again.
        let _ = rustix::net::shutdown(&connection.peer.socket, rustix::net::Shutdown::Read);
        connection.channel.abandon_requests();
        self.shared
            .queued_bytes
            .remove(connection.watcher(), connection.queue_bytes());
        self.shared.queued_bytes.held.remove(&client);
        // The acceptor closes these sockets later. A socket leaves the epoll set by itself only
        // when it is closed.
        let _ = epoll::delete(&self.epoll, &connection.peer.socket);
        if let Some(socket) = connection.channel.request_socket() {
            let _ = epoll::delete(&self.epoll, socket);
        }
        if connection.has_buffers {
            self.buffers
                .follow_up(connection.peer.owner, ZeroCopyJob::Forget(client));
        }
        let unread = connection.take_unread();
        if !unread.is_empty() {
            self.unread.push(unread);
        }
        let close = AcceptorCommand::Close(connection.peer, Box::new(connection.channel));
        self.acceptor.command(close);
    }

    /// Frees unread events of closed connections, up to the per-call limit.
    fn free_unread(&mut self) {
        let mut rest = FREED_MAX;
        while let Some(unread) = self.unread.last_mut() {
            rest -= unread.free(rest);
            if !unread.is_empty() {
                return;
            }
            self.unread.pop();
        }
    }

    /// Whether [`Self::poll`] has work that needs no new event on a socket.
    fn has_work(&self) -> bool {
        // A client that flow control holds stays in `ready`. Counting it would make the loop spin.
        let may_ask = |client: &ClientId| {
            self.slots
                .get(*client)
                .is_some_and(|one| one.intake != RequestIntake::Held || !one.is_held())
        };
        !self.inputs.is_empty()
            || !self.unread.is_empty()
            || self.is_behind()
            || self.acceptor.has_more()
            || self.buffers.has_more()
            || self.ready.clients().any(may_ask)
    }

    fn set_alarm(&mut self) {
        let now = Instant::now();
        let retries = self
            .stalled
            .iter()
            .filter_map(|&client| Some(self.slots.get(client)?.next_retry()?.at));
        let closing = self.closing.front().map(|first| first.at);
        let due = if self.has_work() {
            Some(now)
        } else {
            retries.chain(closing).min()
        };
        self.alarm.set(due, now);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let clients: Vec<_> = self
            .slots
            .values()
            .map(|connection| connection.id)
            .collect();
        for client in clients {
            self.remove(client);
        }
    }
}

impl AsFd for Server {
    /// The epoll descriptor. It is readable when [`Server::poll`] has work to do, including expired
    /// timeouts. The caller needs no timer for the server.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.epoll.as_fd()
    }
}

/// Rings the doorbells. If the socket did not accept all of them, it is polled for writability.
fn ring_doorbells(epoll: &OwnedFd, connection: &mut Connection) {
    let doorbells = connection.ring_doorbells();
    if doorbells != connection.doorbells && connection.state == State::Open {
        let flags = match doorbells {
            Doorbells::Owed => STREAM_EVENTS | EventFlags::OUT,
            Doorbells::Rung => STREAM_EVENTS,
        };
        let key = EventData::new_u64(connection.id.0);
        // This fails only for a socket that was removed from the set because its client is gone.
        if epoll::modify(epoll, &connection.peer.socket, key, flags).is_ok() {
            connection.doorbells = doorbells;
        }
    }
}

const STREAM_EVENTS: EventFlags = EventFlags::IN.union(EventFlags::RDHUP);
/// The epoll keys of the timer and of the two threads. Client ids start at 65,536.
const ALARM_KEY: u64 = 0;
const ACCEPTOR_KEY: u64 = 1;
const BUFFERS_KEY: u64 = 2;
/// Maximum number of epoll events handled per poll.
const EVENTS_MAX: usize = 64;
/// Maximum number of clients taken over from the acceptor per poll.
const ADMITTED_MAX: usize = 64;
/// Maximum number of results taken from the zero-copy thread per poll. Each can carry a 1 MiB
/// message.
const BUFFER_RESULTS_MAX: usize = 4;
/// Maximum bytes of events sent to clients between two polls; the same limit applies to queued
/// events. Copying them takes a few milliseconds at most.
const COPY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of unread events of closed connections freed per poll, which takes a millisecond
/// or two. This is more than one loop iteration can queue, so memory stays bounded.
const FREED_MAX: usize = 32 * 1024;
/// Capacity that the list of deferred events retains.
const DEFERRED_KEPT: usize = 1024;
/// Fixed cost of an event, expressed as the number of bytes that could be copied in the same time.
const EVENT_COST_BYTES: usize = 1024;
/// How long a client may take to read its last reply.
const CLOSING_TIME: Duration = Duration::from_secs(1);
const NOT_AT_ALL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 0,
};
