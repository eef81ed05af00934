//! Creates, unlinks and frees the shared-memory files of one user's connections, on [that user's
//! thread](super::user_threads).
//!
//! Allocating a connection's memory takes most of the handshake, which must be
//! [short for `pacemakerd`](super::priority). That connects to cpg as root, so once root has done
//! so, the files of its next such connection are created in advance.

use std::{
    collections::BTreeMap,
    io, mem,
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
    spare: Spare,
    /// The server waits until this is dropped, which is after the directories are removed.
    _running: mpsc::Sender<()>,
}

/// The files of root's next connection to cpg.
#[derive(Debug)]
enum Spare {
    None,
    /// They are created after the present job.
    Wanted,
    Ready(Box<ConnectionFiles>),
}

#[derive(Debug)]
struct ConnectionFiles {
    directory: Directory,
    memory: ChannelMemory,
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
            spare: Spare::None,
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
        let is_like_spare =
            matches!(kind, ChannelKind::Rings) && service == Service::Cpg && client.uid == ROOT.uid;
        let spare = is_like_spare.then(|| mem::replace(&mut self.spare, Spare::Wanted));
        let ConnectionFiles { directory, memory } = match spare {
            // An administrator may have emptied or replaced the file system since.
            Some(Spare::Ready(files)) if files.directory.is_in_place() => *files,
            _ => self.allocate(kind, service, client, descriptor)?,
        };
        self.directories.insert(number, directory);
        self.mapped.insert(number, memory.mapped());
        Ok(memory)
    }

    fn allocate(
        &self,
        kind: ChannelKind,
        service: Service,
        client: Credentials,
        descriptor: i32,
    ) -> io::Result<ConnectionFiles> {
        let mut directory =
            Directory::new(self.shared.location_of(client.uid)?, client.pid, descriptor)?;
        let memory = ChannelMemory::create(kind, &mut directory, service, client)?;
        Ok(ConnectionFiles { directory, memory })
    }
}

impl Worker for Files {
    const NAME: &str = "client-files";
    const IS_ADMISSION: bool = true;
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

    fn work_ahead(&mut self) {
        if matches!(self.spare, Spare::Wanted) {
            // If this fails, the next client tries again, and reports it.
            let files = self.allocate(ChannelKind::Rings, Service::Cpg, ROOT, 0);
            self.spare = files.map_or(Spare::None, |files| Spare::Ready(Box::new(files)));
        }
    }

    fn is_empty(&self) -> bool {
        self.mapped.is_empty()
    }
}

/// The client of the [`Spare`] files, whose process is not known yet.
const ROOT: Credentials = Credentials {
    pid: 0,
    uid: 0,
    gid: 0,
};
