//! The thread that accepts and closes connections.
//!
//! Untrusted processes control how long this work takes, through how often they connect, what they
//! send, and what they do with the files. So the event loop, which must never block, receives only
//! admitted clients whose files exist. It hands their connections back for closing. All users share
//! this thread, so it touches no file: see [`super::user_threads`].
//!
//! [`Listeners`] accepts connections, [`Handshakes`] sets them up, and [`Resources`] counts them
//! and tears them down.
//!
//! ```text
//! connect -> quota, turn -> hello -> access rules -> Create -> answer -> client maps -> Unlink -> Admitted -> loop
//!                                                    close the socket <- Free <- AcceptorCommand::Close <- loop
//! ```

mod handshakes;
mod listeners;
mod resources;

use std::{
    io,
    mem::MaybeUninit,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use rustix::{
    event::epoll::{self, CreateFlags, EventData, EventFlags},
    time::Timespec,
};

use super::{
    AccessRules, ServerSettings,
    listener::BindError,
    mailbox::{Receiver, Sender, mailbox},
    peer::LocalPeer,
    pending::Admitted,
    priority::AdmissionPriority,
    stream::Descriptors,
    transport::ClientChannel,
};
use crate::shm::server::SharedMemory;
use handshakes::{AdmissionPolicy, Handshakes, NUMBER_MIN};
use listeners::Listeners;
use resources::Resources;

/// The loop's ends of the queues to and from the thread. The thread exits when this value is
/// dropped.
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
    Close(LocalPeer, Box<ClientChannel>),
    /// The server is shutting down.
    End,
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
    epoll: Arc<OwnedFd>,
    commands: Receiver<AcceptorCommand>,
    policy: AdmissionPolicy,
    is_ending: bool,
    listeners: Listeners,
    handshakes: Handshakes,
    /// The last field: when it is dropped, [`AcceptorHandle`] takes all sockets to be closed.
    resources: Resources,
}

impl Acceptor {
    /// Binds the sockets of all services and starts the thread.
    ///
    /// If other users have taken some of the names, the thread tries again until these are free.
    ///
    /// # Errors
    /// Another daemon is running, or a system call failed.
    pub(super) fn start(settings: ServerSettings) -> Result<AcceptorHandle, BindError> {
        let shared = Arc::new(SharedMemory::open().map_err(BindError::SharedMemory)?);
        Arc::clone(&shared).prepare(settings.services.clone())?;
        let epoll = Arc::new(epoll::create(CreateFlags::CLOEXEC).map_err(io::Error::from)?);
        let instance = settings.instance.as_deref();
        let listeners = Listeners::bind(Arc::clone(&epoll), instance, &settings.services)?;
        let descriptors = listeners.descriptors();
        let (commands, from_loop) = mailbox()?;
        let (to_loop, admitted) = mailbox()?;
        let (running, ended) = mpsc::channel();
        let handshakes = Handshakes::new(&settings, Arc::clone(&epoll), descriptors, to_loop)?;
        let resources = Resources::new(&settings, shared, descriptors, running)?;
        for queue in [from_loop.as_fd(), resources.as_fd()] {
            let key = EventData::new_u64(QUEUES_KEY);
            epoll::add(&epoll, queue, key, EventFlags::IN).map_err(io::Error::from)?;
        }
        let mut acceptor = Self {
            epoll,
            commands: from_loop,
            policy: AdmissionPolicy {
                rules: settings.rules,
                is_accepting: false,
            },
            is_ending: false,
            listeners,
            handshakes,
            resources,
        };
        thread::Builder::new()
            .name("acceptor".to_owned())
            .spawn(move || acceptor.run())?;
        Ok(AcceptorHandle {
            commands,
            admitted,
            descriptors,
            ended,
        })
    }

    fn run(&mut self) {
        let mut priority = AdmissionPriority::new(Instant::now());
        while !self.is_ending {
            priority.update(Instant::now());
            self.wait_for_sockets(priority.poll_timeout());
            self.take_commands();
            while let Some(done) = self.resources.poll_files() {
                self.handshakes
                    .handle_files(Instant::now(), done, &mut self.resources);
            }
            let now = Instant::now();
            let rules = &self.policy.rules;
            self.listeners.accept_waiting(now, |socket, service| {
                self.handshakes
                    .enter(now, socket, service, rules, &mut self.resources);
            });
            let now = Instant::now();
            for number in self.handshakes.due(now) {
                self.advance(now, number, EventFlags::empty());
            }
            self.listeners.handle_timeout(now);
            self.resources.close_delayed();
        }
    }

    /// Sleeps until there is work, or at most until `latest`, and handles the events on sockets.
    fn wait_for_sockets(&mut self, latest: Option<Instant>) {
        let deadlines = [
            self.handshakes.poll_timeout(),
            self.listeners.poll_timeout(),
            latest,
        ];
        let due = deadlines.into_iter().flatten().min();
        let wait = due.map(|due| due.saturating_duration_since(Instant::now()));
        let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
        let mut space = [MaybeUninit::uninit(); 64];
        // An error means that a signal interrupted the wait.
        let Ok((events, _)) = epoll::wait(&self.epoll, &mut space, wait.as_ref()) else {
            return;
        };
        for event in events.iter() {
            match event.data.u64() {
                QUEUES_KEY => {}
                key @ ..NUMBER_MIN => self.listeners.handle_readable(key),
                number => self.advance(Instant::now(), number, event.flags),
            }
        }
    }

    fn advance(&mut self, now: Instant, number: u64, flags: EventFlags) {
        let resources = &mut self.resources;
        if let Some(client) = self.handshakes.advance(now, number, flags, resources) {
            // A program may add a rule for a user, and then connect as that user at once. The new
            // rules may still be in the queue.
            self.take_commands();
            self.handshakes
                .authorise(now, client, &self.policy, &mut self.resources);
        }
    }

    fn take_commands(&mut self) {
        while let Some(command) = self.commands.take() {
            match command {
                AcceptorCommand::SetAccepting(accepting) => self.policy.is_accepting = accepting,
                AcceptorCommand::SetRules(rules) => self.policy.rules = rules,
                AcceptorCommand::Close(peer, channel) => {
                    self.resources.tear_down(peer, Some(*channel));
                }
                AcceptorCommand::End => self.is_ending = true,
            }
        }
    }
}

/// The epoll key of the queues from the loop and from the users' threads.
const QUEUES_KEY: u64 = u64::MAX;
/// How long the server waits for the thread to exit.
const END_MAX: Duration = Duration::from_secs(1);
