//! What a connection takes from the daemon, and how it is given back.
//!
//! A connection counts for its owner's quota until its files are freed and its socket is closed.
//! Otherwise a user whose thread is blocked could pile up files by connecting again and again.

use std::{
    collections::BTreeMap,
    io,
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
    sync::{Arc, mpsc},
    time::{Duration, Instant},
};

use crate::{
    server::{
        AccessRules, Limits, ServerSettings,
        files::{FileJob, FileOutcome, Files, ForConnection},
        peer::LocalPeer,
        quota::{ConnectionQuota, QuotaOwner},
        slots::SLOTS,
        stream::{Closer, Descriptors},
        transport::{ChannelKind, ClientChannel},
        user_threads::UserThreads,
    },
    setup::Transport,
    shm::server::SharedMemory,
};

/// The quotas and the files of all connections, and their teardown.
#[derive(Debug)]
pub(super) struct Resources {
    limits: Limits,
    quota: ConnectionQuota,
    shared: Arc<SharedMemory>,
    transport: Transport,
    files: UserThreads<Files>,
    /// Connections whose files are being freed, by number.
    closing: BTreeMap<u64, LocalPeer>,
    closer: Closer,
    /// The server waits until this and its clones are dropped. It is the last field, so that the
    /// sockets are closed first.
    running: mpsc::Sender<()>,
}

/// A connection exceeds a limit, for this reason.
pub(super) struct OverQuota(pub(super) &'static str);

impl Resources {
    pub(super) fn new(
        settings: &ServerSettings,
        shared: Arc<SharedMemory>,
        descriptors: Descriptors,
        running: mpsc::Sender<()>,
    ) -> io::Result<Self> {
        let mut limits = settings.limits.clone();
        limits.connections_max = limits.connections_max.min(SLOTS);
        Ok(Self {
            limits,
            quota: ConnectionQuota::default(),
            shared,
            transport: settings.transport,
            files: UserThreads::new()?,
            closing: BTreeMap::new(),
            closer: Closer::new(descriptors),
            running,
        })
    }

    /// Counts a new connection. Returns when it may be served.
    pub(super) fn count(&mut self, now: Instant, peer: &LocalPeer) -> Result<Instant, OverQuota> {
        let turn = self
            .quota
            .enter(now, peer.owner, &peer.socket, &self.limits);
        turn.map_err(OverQuota)
    }

    /// Counts a connection for another owner. Returns `false` if that one has no room.
    pub(super) fn transfer(&mut self, now: Instant, peer: &mut LocalPeer, to: QuotaOwner) -> bool {
        let turn = self.quota.enter(now, to, &peer.socket, &self.limits);
        if turn.is_ok() {
            self.quota.left(now, peer.owner);
            peer.owner = to;
        }
        turn.is_ok()
    }

    /// Charges the CPU time that creating a connection's files took.
    pub(super) fn charge(&mut self, peer: &LocalPeer, used: Duration) {
        self.quota.charge(peer.owner, used, &self.limits);
    }

    /// Has the owner's thread create the files. Returns `false` if it cannot take the job.
    pub(super) fn create_files(&mut self, peer: &LocalPeer, rules: &AccessRules) -> bool {
        let kind = match self.transport {
            _ if !rules.trusts(peer.credentials) => ChannelKind::UnmappedSockets,
            Transport::SharedMemory => ChannelKind::Rings,
            Transport::Socket => ChannelKind::Sockets,
        };
        let create = FileJob::Create {
            kind,
            service: peer.service,
            client: peer.credentials,
            descriptor: peer.socket.as_raw_fd(),
        };
        let new = || Files::new(self.shared.clone(), self.running.clone());
        self.files.begin(peer.owner, job(peer, create), new)
    }

    pub(super) fn unlink_files(&mut self, peer: &LocalPeer) {
        self.files.follow_up(peer.owner, job(peer, FileJob::Unlink));
    }

    /// The next job that a user's thread has finished. If it freed files, their connection is
    /// closed.
    pub(super) fn poll_files(&mut self) -> Option<ForConnection<FileOutcome>> {
        let done = self.files.next_outcome()?;
        if matches!(done.step, FileOutcome::Freed) {
            if let Some(peer) = self.closing.remove(&done.number) {
                self.close(peer);
            }
        }
        Some(done)
    }

    /// Closes a connection as soon as its files are freed.
    pub(super) fn tear_down(&mut self, peer: LocalPeer, channel: Option<ClientChannel>) {
        // This also drops the channel's mapping, so that the user's thread holds the last one:
        // unmapping can block.
        if let Some(sockets) = channel.and_then(ClientChannel::into_sockets) {
            self.closer.close_datagrams(sockets);
        }
        if self.files.follow_up(peer.owner, job(&peer, FileJob::Free)) {
            self.closing.insert(peer.number, peer);
        } else {
            self.close(peer);
        }
    }

    /// Closes a connection that has no files.
    pub(super) fn close(&mut self, peer: LocalPeer) {
        self.closer.close(peer.socket);
        self.quota.left(Instant::now(), peer.owner);
    }

    /// Closes a socket that was never counted.
    pub(super) fn discard(&mut self, socket: OwnedFd) {
        self.closer.close(socket);
    }

    /// See [`Closer::finish`].
    pub(super) fn close_delayed(&mut self) {
        self.closer.finish();
    }
}

impl AsFd for Resources {
    /// Readable when [`Self::poll_files`] has something.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.files.as_fd()
    }
}

fn job(peer: &LocalPeer, step: FileJob) -> ForConnection<FileJob> {
    let number = peer.number;
    ForConnection { number, step }
}
