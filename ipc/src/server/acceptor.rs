//! The thread that accepts and closes connections.
//!
//! Untrusted processes control how long this work takes, through how often they connect, what they send, and what they do
//! with the files. So the event loop, which must never block, receives only admitted clients whose files exist. It hands
//! their connections back for closing. All users share this thread, so it touches no file: see [`super::user_threads`].
//!
//! The kernel cannot reject a user before the connection is accepted, so accepting has a CPU budget. When the budget is
//! spent, connections wait in the listen backlogs, and the kernel refuses clients when a backlog is full. They can retry.
//!
//! ```text
//! connect -> budget -> quota, turn -> hello -> access rules -> Create -> answer -> client maps -> Seal -> Admitted -> loop
//!                                                            close the socket <- Free <- AcceptorCommand::Close <- loop
//! ```

use std::{
    collections::{BTreeMap, VecDeque},
    mem::MaybeUninit,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use rustix::{
    event::epoll::{self, CreateFlags, EventData, EventFlags},
    io::Errno,
    time::Timespec,
};
use throttle::{Share, Throttle};
use tracing::{debug, info, warn};

use super::{
    AccessRules, Credentials, Limits, ServerSettings,
    files::{FileJob, FileOutcome, Files},
    listener::{BindError, Holder, Listener},
    mailbox::{Receiver, Sender, mailbox},
    pending::{Greeting, HelloProgress, PendingConnection, Stage},
    process_names::{NameLookup, ProcessNames},
    quota::{ConnectionQuota, QuotaOwner, cpu_time},
    slots::SLOTS,
    stream::{Closer, Descriptors},
    transport::ClientChannel,
    user_threads::UserThreads,
};
use crate::{
    message::{ProcessName, Service},
    setup::{HelloReply, Transport, socket_name},
    shm::{Protection, SharedMemory, peer_credentials},
};

/// The loop's ends of the queues to and from the thread. The thread exits when this value is dropped.
#[derive(Debug)]
pub(super) struct AcceptorHandle {
    commands: Sender<AcceptorCommand>,
    admitted: Receiver<Admitted>,
    /// Which descriptors clients can pass over their sockets.
    pub(super) descriptors: Descriptors,
    /// Closed when the thread and those for the users' files have exited.
    ended: mpsc::Receiver<()>,
}

/// A command from the event loop.
#[derive(Debug)]
pub(super) enum AcceptorCommand {
    /// Whether clients are admitted, or asked to connect again later.
    SetAccepting(bool),
    /// These rules apply to all clients that connect from now on.
    SetRules(AccessRules),
    /// A connection has ended.
    Close(Box<Ended>),
    /// The server is shutting down.
    End,
}

/// A client that may be served.
#[derive(Debug)]
pub(super) struct Admitted {
    /// The number that the acceptor has for the connection.
    pub(super) number: u64,
    pub(super) service: Service,
    pub(super) credentials: Credentials,
    pub(super) owner: QuotaOwner,
    pub(super) name: ProcessName,
    pub(super) socket: OwnedFd,
    pub(super) channel: ClientChannel,
}

/// The remaining resources of a closed connection.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) number: u64,
    pub(super) owner: QuotaOwner,
    pub(super) socket: OwnedFd,
    pub(super) channel: ClientChannel,
}

impl AcceptorHandle {
    /// Sends a command to the thread.
    pub(super) fn command(&self, command: AcceptorCommand) {
        self.commands.send(command);
    }

    /// The next client that was admitted.
    pub(super) fn next_admitted(&mut self) -> Option<Admitted> {
        self.admitted.take()
    }

    /// Whether there are admitted clients that the descriptor does not signal.
    pub(super) fn has_more(&self) -> bool {
        self.admitted.has_more()
    }
}

impl AsFd for AcceptorHandle {
    /// Readable when clients were admitted.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.admitted.as_fd()
    }
}

impl Drop for AcceptorHandle {
    fn drop(&mut self) {
        self.commands.send(AcceptorCommand::End);
        // The threads remove the clients' files and free the sockets' names.
        let _ = self.ended.recv_timeout(END_MAX);
    }
}

#[derive(Debug)]
pub(super) struct Acceptor {
    epoll: OwnedFd,
    instance: Option<String>,
    listeners: Vec<Listener>,
    /// Indexes of the listeners that have connections waiting.
    waiting: VecDeque<usize>,
    /// The CPU budget for accepting connections.
    share: Share<Instant>,
    /// Services whose socket names other users have taken.
    taken: Vec<Service>,
    /// When to try again to bind these names.
    bind_at: Instant,
    /// No connections are accepted until this time.
    paused_until: Option<Instant>,
    commands: Receiver<AcceptorCommand>,
    admitted: Sender<Admitted>,
    shared: Arc<SharedMemory>,
    files: UserThreads<Files>,
    names: ProcessNames,
    transport: Transport,
    rules: AccessRules,
    accepting: bool,
    limits: Limits,
    quota: ConnectionQuota,
    closer: Closer,
    descriptors: Descriptors,
    pending_connections: BTreeMap<u64, PendingConnection>,
    /// Connections whose files are being freed. They count for their users until then.
    closing: BTreeMap<u64, (QuotaOwner, OwnedFd)>,
    /// The number of the last pending connection.
    last: u64,
    /// Connections that were refused since the last pause.
    refused: usize,
    is_ending: bool,
    has_told_open: bool,
    refused_log: Throttle<Instant>,
    accept_log: Throttle<Instant>,
    taken_log: Throttle<Instant, Service>,
    /// The other end of [`AcceptorHandle::ended`]. It is the last field, so that the sockets are closed first.
    running: mpsc::Sender<()>,
}

/// The next step of a connection's set-up.
enum SetupStep {
    Wait,
    Refuse(Errno),
    /// The connection ends without an answer.
    Close,
}

impl Acceptor {
    /// Binds the sockets of all services and starts the thread.
    ///
    /// If other users have taken some of the names, the thread tries again until these are free.
    ///
    /// # Errors
    /// Another daemon is running, or a system call failed.
    pub(super) fn start(settings: ServerSettings) -> Result<AcceptorHandle, BindError> {
        let ServerSettings {
            services,
            instance,
            transport,
            rules,
            limits,
        } = settings;
        let limits = Limits {
            connections_max: limits.connections_max.min(SLOTS),
            ..limits
        };
        let shared = Arc::new(SharedMemory::open().map_err(BindError::SharedMemory)?);
        Arc::clone(&shared)
            .prepare(services.clone())
            .map_err(BindError::System)?;
        let names = ProcessNames::start().map_err(BindError::System)?;
        if shared.is_public() {
            info!(
                "IPC shared memory is in /dev/shm: if another user fills it, no client can connect; \
                 enable run-corosync-ipc.mount to use a dedicated file system"
            );
        }
        let (listeners, taken) = bind_all(instance.as_deref(), &services)?;
        let descriptors = descriptors_of(&listeners);
        let (commands, from_loop) = mailbox().map_err(BindError::System)?;
        let (to_loop, admitted) = mailbox().map_err(BindError::System)?;
        let epoll =
            epoll::create(CreateFlags::CLOEXEC).map_err(|error| BindError::System(error.into()))?;
        let (running, ended) = mpsc::channel();
        let mut acceptor = Self {
            epoll,
            instance,
            listeners: Vec::new(),
            waiting: VecDeque::new(),
            share: Share::new(Instant::now()),
            taken,
            bind_at: Instant::now(),
            paused_until: None,
            commands: from_loop,
            admitted: to_loop,
            shared,
            files: UserThreads::new().map_err(BindError::System)?,
            names,
            transport,
            rules,
            accepting: false,
            limits,
            quota: ConnectionQuota::default(),
            closer: Closer::new(descriptors),
            descriptors,
            pending_connections: BTreeMap::new(),
            closing: BTreeMap::new(),
            last: PENDING_KEY_FIRST,
            refused: 0,
            is_ending: false,
            has_told_open: false,
            refused_log: Throttle::default(),
            accept_log: Throttle::default(),
            taken_log: Throttle::default(),
            running,
        };
        acceptor
            .watch(&listeners)
            .map_err(|error| BindError::System(error.into()))?;
        acceptor.listeners = listeners;
        let run = move || acceptor.run();
        thread::Builder::new()
            .name("acceptor".to_owned())
            .spawn(run)
            .map_err(BindError::System)?;
        Ok(AcceptorHandle {
            commands,
            admitted,
            descriptors,
            ended,
        })
    }

    fn watch(&self, listeners: &[Listener]) -> Result<(), Errno> {
        let add = |socket: BorrowedFd<'_>, key| {
            epoll::add(&self.epoll, socket, EventData::new_u64(key), EventFlags::IN)
        };
        add(self.commands.as_fd(), QUEUES_KEY)?;
        add(self.files.as_fd(), QUEUES_KEY)?;
        for (index, listener) in listeners.iter().enumerate() {
            add(listener.socket.as_fd(), index as u64)?;
        }
        Ok(())
    }

    fn run(&mut self) {
        let mut space = [MaybeUninit::uninit(); 64];
        while !self.is_ending {
            let wait = self
                .next_due()
                .map(|due| due.saturating_duration_since(Instant::now()));
            let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
            // An error means that a signal interrupted the wait.
            if let Ok((events, _)) = epoll::wait(&self.epoll, &mut space, wait.as_ref()) {
                for event in events.iter() {
                    self.on_event(event.data.u64(), event.flags);
                }
            }
            self.take_orders();
            while let Some((number, outcome)) = self.files.next_outcome() {
                self.on_files(number, outcome, Instant::now());
            }
            self.accept_waiting(Instant::now());
            self.on_time(Instant::now());
            self.closer.finish();
        }
    }

    fn next_due(&self) -> Option<Instant> {
        let pending_connections = self
            .pending_connections
            .values()
            .map(|pending| pending.due.min(pending.until));
        let bind = (!self.taken.is_empty()).then_some(self.bind_at);
        pending_connections
            .chain(self.paused_until)
            .chain(bind)
            .min()
    }

    fn on_event(&mut self, key: u64, flags: EventFlags) {
        let now = Instant::now();
        if key == QUEUES_KEY {
            return;
        }
        if key < PENDING_KEY_FIRST {
            return self.waiting.push_back(key as usize);
        }
        let has_hung_up = flags.intersects(EventFlags::HUP | EventFlags::RDHUP | EventFlags::ERR);
        self.advance(key, now, has_hung_up);
    }

    fn take_orders(&mut self) {
        while let Some(command) = self.commands.take() {
            match command {
                AcceptorCommand::SetAccepting(accepting) => self.accepting = accepting,
                AcceptorCommand::SetRules(rules) => self.rules = rules,
                AcceptorCommand::Close(ended) => {
                    let Ended {
                        number,
                        owner,
                        socket,
                        channel,
                    } = *ended;
                    self.close_channel(channel);
                    self.free(number, owner, socket);
                }
                AcceptorCommand::End => self.is_ending = true,
            }
        }
    }

    /// Handles all expired deadlines.
    fn on_time(&mut self, now: Instant) {
        let is_due =
            |(_, pending): &(&u64, &PendingConnection)| pending.due.min(pending.until) <= now;
        let due: Vec<u64> = self
            .pending_connections
            .iter()
            .filter(is_due)
            .map(|(id, _)| *id)
            .collect();
        for id in due {
            self.advance(id, now, false);
        }
        if self.paused_until.is_some_and(|until| until <= now) {
            self.paused_until = None;
            self.watch_listeners(EventFlags::IN);
        }
        if !self.taken.is_empty() && self.bind_at <= now {
            self.bind_at = now + BIND_RETRY;
            self.bind_taken(now);
        }
    }

    /// Accepts waiting connections until none is left or the CPU budget is spent. Sockets are served round-robin, so that
    /// a flood on one does not delay clients of the other services.
    fn accept_waiting(&mut self, now: Instant) {
        if self.waiting.is_empty() {
            return;
        }
        let (start, mut used) = (cpu_time(), Duration::ZERO);
        while let Some(index) = self.waiting.pop_front() {
            if self.accept_some(index, now) {
                self.waiting.push_back(index);
            }
            used = cpu_time().saturating_sub(start);
            if used >= SLICE {
                // The next wait reports the other sockets again.
                self.waiting.clear();
            }
        }
        let mut rest = self.share.spend(now, used);
        if self.refused >= FLOOD {
            self.refused = 0;
            rest = rest.max(FLOOD_PAUSE);
        }
        if !rest.is_zero() {
            self.pause(now + rest);
        }
    }

    /// Accepts some connections from one socket. Returns whether more may wait there.
    fn accept_some(&mut self, index: usize, now: Instant) -> bool {
        for _ in 0..ACCEPTS_MAX {
            let Some(listener) = self.listeners.get(index) else {
                return false;
            };
            match listener.accept() {
                Ok(socket) => self.enter(socket, listener.service, now),
                Err(Errno::AGAIN) => return false,
                Err(Errno::INTR | Errno::CONNABORTED) => {}
                Err(error) => {
                    if let Some(suppressed) = self.accept_log.admit(now, ()) {
                        warn!(%error, suppressed, "cannot accept clients; retrying shortly");
                    }
                    self.pause(now + ACCEPT_PAUSE);
                    return false;
                }
            }
        }
        true
    }

    /// Adds a connection to the pending set, where its hello is read, or closes it. Must be as cheap as possible.
    fn enter(&mut self, socket: OwnedFd, service: Service, now: Instant) {
        let Ok(credentials) = peer_credentials(socket.as_fd()) else {
            return self.closer.close(socket);
        };
        let owner = QuotaOwner::of(credentials, &self.rules);
        match self.quota.enter(now, owner, &socket, &self.limits) {
            Ok(turn) => {
                self.last += 1;
                let until = turn + self.limits.handshake_timeout;
                let (stage, name) = (Stage::Queued, NameLookup::default());
                let pending = PendingConnection {
                    service,
                    credentials,
                    owner,
                    socket,
                    stage,
                    name,
                    due: turn,
                    until,
                };
                self.pending_connections.insert(self.last, pending);
            }
            Err(reason) => {
                self.refused += 1;
                if let Some(suppressed) = self.refused_log.admit(now, ()) {
                    let Credentials { uid, pid, .. } = credentials;
                    warn!(%service, uid, pid, reason, suppressed, "refused a client connection");
                }
                self.closer.close(socket);
            }
        }
    }

    /// Advances a pending connection as far as possible without blocking.
    fn advance(&mut self, id: u64, now: Instant, has_hung_up: bool) {
        let Some(mut pending) = self.pending_connections.remove(&id) else {
            return;
        };
        let step = self.next_step(id, &mut pending, now, has_hung_up);
        // A client that has mapped its files may have sent requests before it hung up. The loop reads them.
        let is_gone = has_hung_up && !matches!(pending.stage, Stage::Sealing(_));
        match step {
            SetupStep::Refuse(errno) => self.refuse(id, pending, errno),
            SetupStep::Wait if !is_gone && now < pending.until => {
                self.pending_connections.insert(id, pending);
            }
            SetupStep::Wait
                if !is_gone && matches!(pending.stage, Stage::Creating | Stage::Sealing(_)) =>
            {
                self.tell_refused(
                    &pending,
                    &"the shared-memory files of its user are blocked, probably by a process that holds their lock",
                );
                self.dismiss(id, pending);
            }
            SetupStep::Wait | SetupStep::Close => self.dismiss(id, pending),
        }
    }

    fn next_step(
        &mut self,
        id: u64,
        pending: &mut PendingConnection,
        now: Instant,
        has_hung_up: bool,
    ) -> SetupStep {
        if matches!(pending.stage, Stage::Queued) {
            if now < pending.due {
                return SetupStep::Wait;
            }
            if epoll::add(
                &self.epoll,
                &pending.socket,
                EventData::new_u64(id),
                PENDING_EVENTS,
            )
            .is_err()
            {
                return SetupStep::Close;
            }
            pending.stage = Stage::Greeting(Greeting::default());
            pending.due = pending.until;
        }
        if let Stage::Greeting(greeting) = &mut pending.stage {
            match greeting.receive(&pending.socket, self.descriptors) {
                HelloProgress::Wait => return SetupStep::Wait,
                HelloProgress::Nonsense => return SetupStep::Close,
                HelloProgress::TooBig => return SetupStep::Refuse(Errno::MSGSIZE),
                HelloProgress::Introduced => {}
            }
            if let Err(errno) = self.create_files(id, pending, now) {
                return SetupStep::Refuse(errno);
            }
        }
        if pending.check_attached(now, has_hung_up) {
            self.files.follow_up(pending.owner, (id, FileJob::Seal));
        }
        SetupStep::Wait
    }

    /// Checks that the client may connect, and has the thread of its user create the files.
    fn create_files(
        &mut self,
        id: u64,
        pending: &mut PendingConnection,
        now: Instant,
    ) -> Result<(), Errno> {
        // A client may have changed the rules just before it connected.
        self.take_orders();
        if !self.accepting {
            return Err(Errno::AGAIN);
        }
        let owner = QuotaOwner::of(pending.credentials, &self.rules);
        if owner == QuotaOwner::Unauthorised {
            return Err(Errno::ACCESS);
        }
        if owner != pending.owner {
            // The rules have changed since it connected.
            self.quota
                .enter(now, owner, &pending.socket, &self.limits)
                .map_err(|_| Errno::AGAIN)?;
            self.quota.left(now, pending.owner);
            pending.owner = owner;
        }
        let (service, client, descriptor) = (
            pending.service,
            pending.credentials,
            pending.socket.as_raw_fd(),
        );
        let new = || {
            Files::new(
                Arc::clone(&self.shared),
                self.transport,
                self.running.clone(),
            )
        };
        if !self.files.begin(
            owner,
            (
                id,
                FileJob::Create {
                    service,
                    client,
                    descriptor,
                },
            ),
            new,
        ) {
            self.tell_refused(pending, &"no thread can be started for its user");
            return Err(Errno::AGAIN);
        }
        pending.name = self.names.look_up(client.pid);
        pending.wait_in(Stage::Creating, now);
        Ok(())
    }

    /// The thread of a user has finished a job for this connection.
    fn on_files(&mut self, id: u64, outcome: FileOutcome, now: Instant) {
        if matches!(outcome, FileOutcome::Freed) {
            if let Some((owner, socket)) = self.closing.remove(&id) {
                self.close(owner, socket);
            }
        }
        let Some(mut pending) = self.pending_connections.remove(&id) else {
            return;
        };
        match outcome {
            FileOutcome::Created(memory, used) => {
                self.quota.charge(pending.owner, used, &self.limits);
                match pending.create_channel(now, memory) {
                    Ok(()) => drop(self.pending_connections.insert(id, pending)),
                    // The client is gone.
                    Err(Errno::PIPE) => self.dismiss(id, pending),
                    Err(errno) => self.refuse(id, pending, errno),
                }
            }
            FileOutcome::Sealed(Ok(protection)) => self.admit(id, pending, protection),
            FileOutcome::Sealed(Err(error)) => {
                self.tell_refused(&pending, &error);
                self.dismiss(id, pending);
            }
            FileOutcome::Freed => {
                unreachable!("files are freed only after the connection was dismissed")
            }
        }
    }

    /// Passes a client to the loop.
    fn admit(&mut self, number: u64, pending: PendingConnection, protection: Protection) {
        let PendingConnection {
            service,
            credentials,
            owner,
            socket,
            stage,
            name,
            ..
        } = pending;
        let Stage::Sealing(channel) = stage else {
            unreachable!("files are sealed only in this stage")
        };
        if protection == Protection::Open {
            self.tell_open();
        }
        let _ = epoll::delete(&self.epoll, &socket);
        let name = name.get().cloned().unwrap_or_default();
        self.admitted.send(Admitted {
            number,
            service,
            credentials,
            owner,
            name,
            socket,
            channel: *channel,
        });
    }

    fn tell_refused(&mut self, pending: &PendingConnection, reason: &dyn std::fmt::Display) {
        let Credentials { uid, pid, .. } = pending.credentials;
        if let Some(suppressed) = self.refused_log.admit(Instant::now(), ()) {
            warn!(service = %pending.service, uid, pid, %reason, suppressed, "refused a client connection");
        }
    }

    /// Logs once that files cannot be sealed.
    fn tell_open(&mut self) {
        if !std::mem::replace(&mut self.has_told_open, true) {
            info!(
                "cannot protect shared memory from its clients: a client can stall this node by releasing \
                 mapped memory; protection needs Linux 6.0 and CAP_LINUX_IMMUTABLE"
            );
        }
    }

    fn refuse(&mut self, id: u64, pending: PendingConnection, errno: Errno) {
        let Credentials { uid, gid, pid } = pending.credentials;
        pending.answer(&HelloReply::Refused(errno));
        if errno == Errno::AGAIN {
            debug!(uid, gid, pid, "asked a client to connect again later");
        } else if let Some(suppressed) = self.refused_log.admit(Instant::now(), ()) {
            warn!(uid, gid, pid, cause = %errno, suppressed, "Denied connection attempt");
        }
        self.dismiss(id, pending);
    }

    /// Closes a connection that has not reached the loop.
    fn dismiss(&mut self, id: u64, pending: PendingConnection) {
        let PendingConnection {
            owner,
            socket,
            stage,
            ..
        } = pending;
        match stage {
            Stage::Queued | Stage::Greeting(_) => return self.close(owner, socket),
            Stage::Creating => {}
            Stage::Attaching { channel, .. } | Stage::Sealing(channel) => {
                self.close_channel(*channel)
            }
        }
        let _ = epoll::delete(&self.epoll, &socket);
        self.free(id, owner, socket);
    }

    /// Closes a connection as soon as its files are freed.
    fn free(&mut self, id: u64, owner: QuotaOwner, socket: OwnedFd) {
        if self.files.follow_up(owner, (id, FileJob::Free)) {
            self.closing.insert(id, (owner, socket));
        } else {
            self.close(owner, socket);
        }
    }

    fn close(&mut self, owner: QuotaOwner, socket: OwnedFd) {
        self.closer.close(socket);
        self.quota.left(Instant::now(), owner);
    }

    fn close_channel(&mut self, channel: ClientChannel) {
        if let Some(sockets) = channel.into_sockets() {
            self.closer.close_datagrams(sockets);
        }
    }

    /// Accepts no connections until this time. They wait in the listen backlogs.
    fn pause(&mut self, until: Instant) {
        self.paused_until = self.paused_until.max(Some(until));
        self.watch_listeners(EventFlags::empty());
    }

    fn watch_listeners(&self, flags: EventFlags) {
        for (index, listener) in self.listeners.iter().enumerate() {
            let key = EventData::new_u64(index as u64);
            if let Err(error) = epoll::modify(&self.epoll, &listener.socket, key, flags) {
                warn!(%error, service = %listener.service, "cannot watch a listening socket");
            }
        }
    }

    /// Tries to bind the names that other users have taken.
    fn bind_taken(&mut self, now: Instant) {
        let instance = self.instance.as_deref();
        let mut still_taken = Vec::new();
        for service in std::mem::take(&mut self.taken) {
            let name = socket_name(instance, service);
            let bound = Listener::bind(instance, service).and_then(|listener| {
                let key = EventData::new_u64(self.listeners.len() as u64);
                epoll::add(&self.epoll, &listener.socket, key, EventFlags::IN)?;
                Ok(listener)
            });
            match bound {
                Ok(listener) => {
                    info!(
                        socket = name,
                        "socket name is free: clients can connect to the service"
                    );
                    self.listeners.push(listener);
                }
                Err(_) => {
                    if self.taken_log.admit(now, service).is_some() {
                        tell_taken(&name, Holder::of(instance, service));
                    }
                    still_taken.push(service);
                }
            }
        }
        self.taken = still_taken;
    }
}

/// Binds the sockets of these services. Also returns the services whose names other users have taken.
fn bind_all(
    instance: Option<&str>,
    services: &[Service],
) -> Result<(Vec<Listener>, Vec<Service>), BindError> {
    let (mut listeners, mut taken, mut unknown) = (Vec::new(), Vec::new(), None);
    for &service in services {
        let name = || socket_name(instance, service);
        let socket = |error| BindError::Socket {
            name: name(),
            error,
        };
        match Listener::bind(instance, service) {
            Ok(listener) => listeners.push(listener),
            Err(Errno::ADDRINUSE) => {
                let holder = Holder::of(instance, service).map_err(socket)?;
                let in_use = || BindError::InUse {
                    name: name(),
                    holder: holder.to_string(),
                };
                match holder.is_daemon() {
                    Some(true) => return Err(in_use()),
                    Some(false) => {}
                    None => unknown = Some(in_use()),
                }
                taken.push(service);
            }
            Err(error) => return Err(socket(error)),
        }
    }
    // Another daemon would hold all the names. If one was free, the unknown process is not a daemon.
    match unknown {
        Some(in_use) if listeners.is_empty() => Err(in_use),
        _ => Ok((listeners, taken)),
    }
}

/// Which descriptors clients can pass. If another user has taken all names, there is no socket on which the kernel's support
/// was probed.
fn descriptors_of(listeners: &[Listener]) -> Descriptors {
    let refuse = |listener: &Listener| listener.descriptors == Descriptors::Refused;
    if !listeners.is_empty() && listeners.iter().all(refuse) {
        Descriptors::Refused
    } else {
        Descriptors::Possible
    }
}

fn tell_taken(name: &str, holder: Result<Holder, Errno>) {
    const WHAT: &str = "another process has bound an IPC socket name of this daemon: clients cannot connect to the \
     service until that process exits";
    match holder {
        Ok(Holder {
            pid: Some(pid),
            uid,
            ..
        }) => {
            warn!(socket = name, pid, uid, "{WHAT}");
        }
        Ok(Holder { uid, .. }) => warn!(socket = name, uid, "{WHAT}; `ss -xap` shows its process"),
        Err(_) => warn!(socket = name, "{WHAT}; `ss -xap` shows its process"),
    }
}

/// The socket is read until it is empty, so only changes are reported.
const PENDING_EVENTS: EventFlags = EventFlags::IN
    .union(EventFlags::RDHUP)
    .union(EventFlags::ET);
/// The epoll key of the queues from the loop and from the users' threads.
const QUEUES_KEY: u64 = u64::MAX;
/// The keys of pending connections start after this number. Smaller keys are indexes in the list of listeners.
const PENDING_KEY_FIRST: u64 = 1 << 16;
/// Maximum number of connections accepted from one socket before moving to the next.
const ACCEPTS_MAX: usize = 64;
/// CPU time after which accepting yields to the connections already accepted.
const SLICE: Duration = Duration::from_millis(5);
/// How long accepting pauses after running out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// After this number of refused connections, the thread pauses, even if its CPU budget is not spent.
const FLOOD: usize = 32;
/// How long connections then wait in the listen backlogs. Accepting many at once takes less time than a wake-up for each.
/// The backlogs should not fill up during the pause, because libqb's clients then fail.
pub(super) const FLOOD_PAUSE: Duration = Duration::from_millis(10);
/// Time between two attempts to bind a name that another process has taken.
const BIND_RETRY: Duration = Duration::from_millis(500);
/// How long the server waits for the thread to exit.
const END_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_expected_if_no_socket_could_refuse_them() {
        assert_eq!(descriptors_of(&[]), Descriptors::Possible);
    }
}
