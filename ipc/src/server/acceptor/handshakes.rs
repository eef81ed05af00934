//! The connections that are accepted and not yet admitted.
//!
//! Each one leaves in one of two ways: it is sent to the loop, or given back to [`Resources`].

use std::{
    collections::BTreeMap,
    fmt::Display,
    io,
    os::fd::{AsFd, OwnedFd},
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::{
    event::epoll::{self, EventData, EventFlags},
    io::Errno,
};
use throttle::Throttle;
use tracing::{debug, info, warn};

use super::resources::{OverQuota, Resources};
use crate::{
    message::Service,
    server::{
        AccessRules, Credentials, ServerSettings,
        files::{FileOutcome, ForConnection},
        mailbox::Sender,
        peer::LocalPeer,
        pending::{Admitted, Greeting, HelloProgress, PendingConnection, Stage, errno_of},
        process_names::{NameLookup, ProcessNames},
        quota::QuotaOwner,
        stream::Descriptors,
    },
    setup::HelloReply,
    shm::{peer_credentials, server::SHM_DIRECTORY},
};

/// Takes each new connection through its [`Stage`]s.
#[derive(Debug)]
pub(super) struct Handshakes {
    epoll: Arc<OwnedFd>,
    descriptors: Descriptors,
    hello_timeout: Duration,
    /// By number, which is also the socket's epoll key.
    pending: BTreeMap<u64, PendingConnection>,
    last_number: u64,
    names: ProcessNames,
    admitted: Sender<Admitted>,
    refused_log: Throttle<Instant>,
    left_log: Throttle<Instant>,
}

/// Who is admitted at present.
#[derive(Debug)]
pub(super) struct AdmissionPolicy {
    pub(super) rules: AccessRules,
    /// If not, all clients are asked to connect again later.
    pub(super) is_accepting: bool,
}

/// A connection whose hello is valid. It is the argument of [`Handshakes::authorise`].
pub(super) struct Introduced(PendingConnection);

impl Handshakes {
    pub(super) fn new(
        settings: &ServerSettings,
        epoll: Arc<OwnedFd>,
        descriptors: Descriptors,
        admitted: Sender<Admitted>,
    ) -> io::Result<Self> {
        Ok(Self {
            epoll,
            descriptors,
            hello_timeout: settings.limits.handshake_timeout,
            pending: BTreeMap::new(),
            last_number: NUMBER_MIN,
            names: ProcessNames::start()?,
            admitted,
            refused_log: Throttle::default(),
            left_log: Throttle::default(),
        })
    }

    /// Queues a new connection, or closes it. Any user can cause this, so it must be cheap.
    pub(super) fn enter(
        &mut self,
        now: Instant,
        socket: OwnedFd,
        service: Service,
        rules: &AccessRules,
        resources: &mut Resources,
    ) {
        let Ok(credentials) = peer_credentials(socket.as_fd()) else {
            return resources.discard(socket);
        };
        self.last_number += 1;
        let peer = LocalPeer {
            number: self.last_number,
            service,
            credentials,
            owner: QuotaOwner::of(credentials, rules),
            socket,
        };
        let turn = match resources.count(now, &peer) {
            Ok(turn) => turn,
            Err(OverQuota(reason)) => {
                if let Some(suppressed) = self.refused_log.admit(now, ()) {
                    let Credentials { uid, pid, .. } = credentials;
                    warn!(%service, uid, pid, reason, suppressed, "refused a client connection");
                }
                return resources.discard(peer.socket);
            }
        };
        self.keep(PendingConnection {
            peer,
            stage: Stage::Queued,
            name: NameLookup::default(),
            has_hung_up: false,
            due: turn,
            until: turn + self.hello_timeout,
        });
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.pending.values().map(PendingConnection::deadline).min()
    }

    /// The numbers of the connections whose deadlines have passed.
    pub(super) fn due(&self, now: Instant) -> Vec<u64> {
        let due = self.pending.values().filter(|one| one.deadline() <= now);
        due.map(|one| one.peer.number).collect()
    }

    /// Advances a connection as far as possible without blocking. `flags`: the events on its
    /// socket.
    #[must_use]
    pub(super) fn advance(
        &mut self,
        now: Instant,
        number: u64,
        flags: EventFlags,
        resources: &mut Resources,
    ) -> Option<Introduced> {
        let mut pending = self.pending.remove(&number)?;
        pending.has_hung_up =
            flags.intersects(EventFlags::HUP | EventFlags::RDHUP | EventFlags::ERR);
        match self.receive_hello(now, &mut pending) {
            HelloProgress::Introduced => return Some(Introduced(pending)),
            HelloProgress::Nonsense => self.dismiss(pending, resources),
            HelloProgress::TooBig => self.refuse(pending, Errno::MSGSIZE, resources),
            HelloProgress::Wait => {
                if pending.check_attached(now) {
                    resources.unlink_files(&pending.peer);
                }
                self.wait(now, pending, resources);
            }
        }
        None
    }

    /// Checks that the client may connect, and has the thread of its user create the files.
    pub(super) fn authorise(
        &mut self,
        now: Instant,
        Introduced(mut pending): Introduced,
        policy: &AdmissionPolicy,
        resources: &mut Resources,
    ) {
        if !policy.is_accepting {
            return self.refuse(pending, Errno::AGAIN, resources);
        }
        let owner = QuotaOwner::of(pending.peer.credentials, &policy.rules);
        if owner == QuotaOwner::Unauthorised {
            return self.refuse(pending, Errno::ACCESS, resources);
        }
        // The owner differs if the rules have changed since the client connected.
        if owner != pending.peer.owner && !resources.transfer(now, &mut pending.peer, owner) {
            return self.refuse(pending, Errno::AGAIN, resources);
        }
        if !resources.create_files(&pending.peer, &policy.rules) {
            self.tell_refused(&pending.peer, "no thread can be started for its user");
            return self.refuse(pending, Errno::AGAIN, resources);
        }
        pending.name = self.names.look_up(pending.peer.credentials.pid);
        pending.wait_in(Stage::Creating, now);
        self.wait(now, pending, resources);
    }

    /// The thread of a user has finished a job.
    pub(super) fn handle_files(
        &mut self,
        now: Instant,
        done: ForConnection<FileOutcome>,
        resources: &mut Resources,
    ) {
        let Some(mut pending) = self.pending.remove(&done.number) else {
            return;
        };
        match done.step {
            FileOutcome::Created(Err(error), used) => {
                resources.charge(&pending.peer, used);
                let reason =
                    format_args!("cannot create shared memory in {SHM_DIRECTORY}: {error}");
                self.tell_refused(&pending.peer, reason);
                pending.answer(&HelloReply::Refused(errno_of(&error)));
                self.dismiss(pending, resources);
            }
            FileOutcome::Created(Ok(memory), used) => {
                resources.charge(&pending.peer, used);
                match pending.create_channel(now, memory) {
                    Ok(()) => self.keep(pending),
                    // The client is gone.
                    Err(Errno::PIPE) => self.dismiss(pending, resources),
                    Err(errno) => self.refuse(pending, errno, resources),
                }
            }
            FileOutcome::Unlinked(Ok(())) => self.admit(pending),
            FileOutcome::Unlinked(Err(error)) => {
                self.tell_refused(&pending.peer, error);
                self.dismiss(pending, resources);
            }
            FileOutcome::Freed => unreachable!("files are freed only after the handshake"),
        }
    }

    /// Reads the hello once it is the connection's turn. Before and after, there is nothing to
    /// read.
    fn receive_hello(&self, now: Instant, pending: &mut PendingConnection) -> HelloProgress {
        if matches!(pending.stage, Stage::Queued) && pending.due <= now {
            let key = EventData::new_u64(pending.peer.number);
            if epoll::add(&self.epoll, &pending.peer.socket, key, PENDING_EVENTS).is_err() {
                return HelloProgress::Nonsense;
            }
            pending.stage = Stage::Greeting(Greeting::default());
            pending.due = pending.until;
        }
        match &mut pending.stage {
            Stage::Greeting(greeting) => greeting.receive(&pending.peer.socket, self.descriptors),
            _ => HelloProgress::Wait,
        }
    }

    /// Keeps a connection for its next step, unless the client is gone or the time is up.
    fn wait(&mut self, now: Instant, pending: PendingConnection, resources: &mut Resources) {
        // A client that has mapped its files may have sent requests before it hung up. The loop
        // reads them.
        if pending.has_hung_up && !matches!(pending.stage, Stage::Unlinking(_)) {
            self.tell_left(now, &pending);
            return self.dismiss(pending, resources);
        }
        if now < pending.until {
            return self.keep(pending);
        }
        if matches!(pending.stage, Stage::Creating | Stage::Unlinking(_)) {
            let reason = "the shared-memory files of its user are blocked, probably by a process \
                          that holds their lock";
            self.tell_refused(&pending.peer, reason);
        }
        self.dismiss(pending, resources);
    }

    fn keep(&mut self, pending: PendingConnection) {
        self.pending.insert(pending.peer.number, pending);
    }

    /// Passes a client to the loop.
    fn admit(&mut self, pending: PendingConnection) {
        let Stage::Unlinking(channel) = pending.stage else {
            unreachable!("files are unlinked only in this stage")
        };
        let _ = epoll::delete(&self.epoll, &pending.peer.socket);
        self.admitted.send(Admitted {
            peer: pending.peer,
            name: pending.name.get().cloned().unwrap_or_default(),
            channel: *channel,
        });
    }

    fn refuse(&mut self, pending: PendingConnection, errno: Errno, resources: &mut Resources) {
        let Credentials { uid, gid, pid } = pending.peer.credentials;
        pending.answer(&HelloReply::Refused(errno));
        if errno == Errno::AGAIN {
            debug!(uid, gid, pid, "asked a client to connect again later");
        } else if let Some(suppressed) = self.refused_log.admit(Instant::now(), ()) {
            warn!(uid, gid, pid, cause = %errno, suppressed, "Denied connection attempt");
        }
        self.dismiss(pending, resources);
    }

    /// Ends a connection without an answer.
    fn dismiss(&self, pending: PendingConnection, resources: &mut Resources) {
        let channel = match pending.stage {
            Stage::Queued | Stage::Greeting(_) => return resources.close(pending.peer),
            Stage::Creating => None,
            Stage::Attaching { channel, .. } | Stage::Unlinking(channel) => Some(*channel),
        };
        let _ = epoll::delete(&self.epoll, &pending.peer.socket);
        resources.tear_down(pending.peer, channel);
    }

    /// The C libraries return only a code if they cannot open their files, so the log names the
    /// path. It is no warning: a client that is killed, or that closes at once, looks the same.
    fn tell_left(&mut self, now: Instant, pending: &PendingConnection) {
        let Stage::Attaching { directory, .. } = &pending.stage else {
            return;
        };
        let Credentials { uid, pid, .. } = pending.peer.credentials;
        if let Some(suppressed) = self.left_log.admit(now, ()) {
            info!(
                uid,
                pid,
                path = directory,
                suppressed,
                "a client left before it used its shared memory; if it could not connect, give \
                 its unit or container write access to this machine's {SHM_DIRECTORY}"
            );
        }
    }

    fn tell_refused(&mut self, peer: &LocalPeer, reason: impl Display) {
        let Credentials { uid, pid, .. } = peer.credentials;
        let service = peer.service;
        if let Some(suppressed) = self.refused_log.admit(Instant::now(), ()) {
            warn!(%service, uid, pid, %reason, suppressed, "refused a client connection");
        }
    }
}

/// Smaller epoll keys belong to the listening sockets.
pub(super) const NUMBER_MIN: u64 = 1 << 16;
/// The socket is read until it is empty, so only changes are reported.
const PENDING_EVENTS: EventFlags = EventFlags::IN
    .union(EventFlags::RDHUP)
    .union(EventFlags::ET);
