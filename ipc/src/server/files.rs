//! Creates, unlinks and frees the shared-memory files of one user's connections, on [that user's
//! thread](super::user_threads).

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, mpsc},
    time::Duration,
};

use super::{
    Credentials,
    quota::cpu_time,
    transport::{ChannelKind, ChannelMemory},
    user_threads::Worker,
};
use crate::{
    message::Service,
    shm::server::{Directory, Mapped, SharedMemory},
};

/// The files of one user's connections.
#[derive(Debug)]
pub(super) struct Files {
    shared: Arc<SharedMemory>,
    /// The connections whose files still have names.
    directories: BTreeMap<u64, Directory>,
    /// Keeps each connection's memory mapped until [`FileJob::Free`], so that this thread frees it.
    /// The client can have made its files much larger.
    mapped: BTreeMap<u64, Option<Mapped>>,
    /// The server waits until this is dropped, which is after the directories are removed.
    _running: mpsc::Sender<()>,
}

/// A job or its outcome, with the number of the connection.
#[derive(Debug)]
pub(super) struct ForConnection<T> {
    pub(super) number: u64,
    pub(super) step: T,
}

/// A step in the life of a connection's files.
#[derive(Debug)]
pub(super) enum FileJob {
    /// Creates and maps the files. `descriptor`: the number of the connection's socket, for the
    /// directory's name.
    Create {
        kind: ChannelKind,
        service: Service,
        client: Credentials,
        descriptor: i32,
    },
    /// The client has mapped the files.
    Unlink,
    /// The connection has ended.
    Free,
}

/// The result of a [`FileJob`].
#[derive(Debug)]
pub(super) enum FileOutcome {
    /// With the CPU time that it took.
    Created(io::Result<ChannelMemory>, Duration),
    Unlinked(io::Result<()>),
    Freed,
}

impl Files {
    pub(super) fn new(shared: Arc<SharedMemory>, running: mpsc::Sender<()>) -> Self {
        Self {
            shared,
            directories: BTreeMap::new(),
            mapped: BTreeMap::new(),
            _running: running,
        }
    }

    fn create(
        &mut self,
        number: u64,
        kind: ChannelKind,
        service: Service,
        client: Credentials,
        descriptor: i32,
    ) -> io::Result<ChannelMemory> {
        let mut directory =
            Directory::new(self.shared.location_of(client.uid)?, client.pid, descriptor)?;
        let memory = ChannelMemory::create(kind, &mut directory, service, client)?;
        self.directories.insert(number, directory);
        self.mapped.insert(number, memory.mapped());
        Ok(memory)
    }
}

impl Worker for Files {
    const NAME: &str = "client-files";
    type Job = ForConnection<FileJob>;
    type Outcome = ForConnection<FileOutcome>;

    fn work(&mut self, job: Self::Job) -> Self::Outcome {
        let number = job.number;
        let step = match job.step {
            FileJob::Create {
                kind,
                service,
                client,
                descriptor,
            } => {
                let start = cpu_time();
                let memory = self.create(number, kind, service, client, descriptor);
                FileOutcome::Created(memory, cpu_time().saturating_sub(start))
            }
            FileJob::Unlink => {
                let directory = self
                    .directories
                    .remove(&number)
                    .ok_or_else(|| io::ErrorKind::NotFound.into());
                FileOutcome::Unlinked(directory.and_then(Directory::unlink))
            }
            FileJob::Free => {
                self.directories.remove(&number);
                self.mapped.remove(&number);
                FileOutcome::Freed
            }
        };
        ForConnection { number, step }
    }

    fn is_empty(&self) -> bool {
        self.mapped.is_empty()
    }
}
