//! The directories that hold the files of connections.
//!
//! The name of a connection's directory follows libqb: `qb-<server>-<client>-<descriptor>-<six random characters>`. The
//! directory belongs to the server. Its client can look up the files, but cannot list, create or delete any. As soon as
//! the client has mapped the files, their names are removed.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{
        Arc,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use rustix::{
    fs::{self, Access, AtFlags, FlockOperation, Gid, IFlags, Mode, OFlags, Uid},
    io::Errno,
    process::{Pid, geteuid, test_kill_process},
};

use super::{Credentials, access_list, descriptors::leave_descriptors};
use crate::message::Service;

/// The base directory for the directories of all connections.
///
/// No other user can list it. A user who lists a directory can hold its lock for as long as they want. Nothing can then
/// be created or deleted there, and a thread that tries blocks uninterruptibly in the kernel.
#[derive(Clone, Debug)]
pub(crate) struct Location {
    directory: Arc<OwnedFd>,
    path: Arc<str>,
}

impl Location {
    fn open(path: &str) -> Result<Self, Errno> {
        Ok(Self { directory: Arc::new(directory_at(path)?), path: path.into() })
    }

    /// Whether clients still find the directory at its path. An administrator may have emptied or replaced the file
    /// system.
    fn is_reachable(&self) -> bool {
        // The link count comes first: looking up a name that is gone can wait for the lock of its directory.
        let Some(own) = fs::fstat(&self.directory).ok().filter(|own| own.st_nlink > 0) else { return false };
        fs::stat(&*self.path).is_ok_and(|found| (found.st_dev, found.st_ino) == (own.st_dev, own.st_ino))
    }
}

/// Finds the [`Location`].
#[derive(Debug)]
pub(crate) struct SharedMemory {
    location: Option<Location>,
    /// Where the thread that looks for a base directory in [`PUBLIC`] sends its path.
    search: Option<mpsc::Receiver<Result<String, Errno>>>,
}

impl SharedMemory {
    /// Uses [`PRIVATE`] if it is a dedicated tmpfs that other users can neither list nor fill. Otherwise, [`Self::find`]
    /// looks for a base directory in [`PUBLIC`].
    pub(crate) fn open() -> io::Result<Self> {
        let location =
            Location::open(PRIVATE).ok().filter(|location| is_private(&location.directory).unwrap_or(false));
        if location.is_none() {
            directory_at(PUBLIC)?;
        }
        Ok(Self { location, search: None })
    }

    /// Whether other users can fill the base directory.
    pub(crate) fn is_public(&self) -> bool {
        self.location.as_ref().is_none_or(|location| *location.path != *PRIVATE)
    }

    /// Returns the base directory. If there is none, or it is gone, starts a search and waits at most this long for it.
    /// Later calls do not wait for the same search again.
    ///
    /// Others can hold the lock of [`PUBLIC`], so a thread without descriptors looks for the base directory. If it waits
    /// forever, it keeps no socket open that the next daemon needs.
    ///
    /// # Errors
    /// `AGAIN`: it has not been found yet, or it cannot be created; the next call retries.
    pub(crate) fn find(&mut self, patience: Duration) -> Result<Location, Errno> {
        self.location.take_if(|location| !location.is_reachable());
        if let Some(location) = &self.location {
            return Ok(location.clone());
        }
        let (search, patience) = match self.search.take() {
            Some(search) => (search, Duration::ZERO),
            None => {
                (search().map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::NOMEM))?, patience)
            }
        };
        match search.recv_timeout(patience) {
            Ok(found) => Ok(self.location.insert(Location::open(&found?)?).clone()),
            Err(RecvTimeoutError::Timeout) => {
                self.search = Some(search);
                Err(Errno::AGAIN)
            }
            Err(RecvTimeoutError::Disconnected) => Err(Errno::AGAIN),
        }
    }
}

/// Starts the thread that looks for a base directory in [`PUBLIC`].
fn search() -> io::Result<mpsc::Receiver<Result<String, Errno>>> {
    let (sender, found) = mpsc::channel();
    let run = move || {
        leave_descriptors(&[]);
        let usual = usual_location();
        let path = claim(&usual).map(|()| usual.clone()).or_else(|_| {
            // It fails if another user has taken the name.
            let other = format!("{usual}-{}", random_name().map_err(|_| Errno::IO)?);
            claim(&other).map(|()| other)
        });
        // The server may have shut down in the meantime.
        let _ = sender.send(path);
    };
    thread::Builder::new().name("place".to_owned()).spawn(run)?;
    Ok(found)
}

/// The directory in [`PUBLIC`] that all servers of this user share. It is kept when they exit, so that the next server
/// finds it even if another user holds the lock of [`PUBLIC`].
fn usual_location() -> String {
    format!("{PUBLIC}/corosync-{}", geteuid().as_raw())
}

/// Creates this directory if it does not exist, and lets clients open files in it.
///
/// # Errors
/// `ACCESS`: others can list it or write to it, or it belongs to another user.
fn claim(path: &str) -> Result<(), Errno> {
    let found = match directory_at(path) {
        Err(Errno::NOENT) => match fs::mkdir(path, Mode::RWXU) {
            // Another server may have created it at the same time.
            Ok(()) | Err(Errno::EXIST) => directory_at(path),
            Err(error) => Err(error),
        },
        found => found,
    };
    let directory = found?;
    if !is_closed(&fs::fstat(&directory)?) {
        return Err(Errno::ACCESS);
    }
    fs::fchmod(&directory, Mode::RWXU | Mode::XGRP | Mode::XOTH)
}

/// Whether this directory belongs to this process's user, and no other user can list it or write to it.
fn is_closed(directory: &fs::Stat) -> bool {
    directory.st_mode & 0o066 == 0 && directory.st_uid == geteuid().as_raw()
}

fn directory_at(path: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    fs::open(path, flags, Mode::empty())
}

/// Whether this is the root of a tmpfs, and only this process's user can list it and write to it. A plain directory in
/// `/run` does not count, because clients could fill `/run`.
fn is_private(location: &OwnedFd) -> Result<bool, Errno> {
    let (own, parent) = (fs::fstat(location)?, fs::statat(location, "..", AtFlags::empty())?);
    // Fails for a file system that is read-only here.
    fs::accessat(location, ".", Access::WRITE_OK, AtFlags::empty())?;
    Ok(is_closed(&own) && own.st_dev != parent.st_dev && fs::fstatfs(location)?.f_type == TMPFS_MAGIC)
}

/// Removes the files that dead daemons have left behind for these services, on a separate thread. Another user who lists
/// `/dev/shm` can make that thread wait forever.
///
/// # Errors
/// The thread cannot be started.
pub(crate) fn remove_leftovers(services: Vec<Service>) -> io::Result<()> {
    let run = move || {
        leave_descriptors(&[]);
        let usual = usual_location();
        [PRIVATE, PUBLIC, usual.as_str()]
            .iter()
            .for_each(|location| remove_leftovers_in(location, &services));
    };
    thread::Builder::new().name("leftovers".to_owned()).spawn(run).map(drop)
}

/// A directory is removed only if it holds nothing but files of these services. An error in one directory does not stop
/// the removal of the others.
fn remove_leftovers_in(location: &str, services: &[Service]) {
    let Ok(location) = directory_at(location) else { return };
    let Ok(entries) = fs::Dir::read_from(&location) else { return };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if server_of(&name).is_some_and(is_dead) {
            let _ = remove_leftover(&location, &name, services);
        }
    }
}

fn remove_leftover(location: &OwnedFd, name: &str, services: &[Service]) -> Result<(), Errno> {
    let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let directory = fs::openat(location, name, flags, Mode::empty())?;
    // The lock fails if the server is alive. A process id alone does not prove this: the server may be in another PID
    // namespace.
    fs::flock(&directory, FlockOperation::NonBlockingLockExclusive)?;
    let known: Vec<String> = services.iter().flat_map(|service| all_files(*service)).collect();
    let mut found = Vec::new();
    for entry in fs::Dir::read_from(&directory)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        match name.as_str() {
            "." | ".." => {}
            _ if known.contains(&name) => found.push(name),
            _ => return Err(Errno::NOTEMPTY),
        }
    }
    for file in found {
        fs::unlinkat(&directory, file, AtFlags::empty())?;
    }
    fs::unlinkat(location, name, AtFlags::REMOVEDIR)
}

/// One connection's directory. Removed with its files when dropped.
#[derive(Debug)]
pub(crate) struct Directory {
    parent: Location,
    name: String,
    own: OwnedFd,
    files: Vec<File>,
    is_removed: bool,
}

#[derive(Debug)]
struct File {
    name: String,
    file: OwnedFd,
    /// Its size.
    bytes: u64,
}

/// Whether a client can still change the size of its files, or punch holes in them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Protection {
    /// It cannot. An access to the mapped files never waits for the client.
    Sealed,
    /// It can. An access blocks while the client returns the memory to the system.
    Open,
}

impl Directory {
    /// Creates a directory for the files of one client.
    pub(crate) fn new(parent: &Location, client: u32, descriptor: i32) -> io::Result<Self> {
        let server = std::process::id();
        let name = format!("qb-{server}-{client}-{descriptor}-{}", random_name()?);
        fs::mkdirat(&parent.directory, &name, Mode::RWXU)?;
        let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
        let own = fs::openat(&parent.directory, &name, flags, Mode::empty()).inspect_err(|_| {
            let _ = fs::unlinkat(&parent.directory, &name, AtFlags::REMOVEDIR);
        })?;
        let directory = Self { parent: parent.clone(), name, own, files: Vec::new(), is_removed: false };
        // The lock marks the directory of a running server, see `remove_leftover`.
        fs::flock(&directory.own, FlockOperation::NonBlockingLockExclusive)?;
        fs::fchmod(&directory.own, Mode::RWXU | Mode::XGRP | Mode::XOTH)?;
        Ok(directory)
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.parent.path, self.name)
    }

    /// Creates a file of this size for the client and allocates all its memory. If the file system is full, the
    /// connection is refused. Without the allocation, a later access to the file would kill the process with SIGBUS.
    pub(crate) fn create(&mut self, name: String, bytes: usize, client: Credentials) -> io::Result<()> {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::RDWR | OFlags::CLOEXEC;
        let file = fs::openat(&self.own, &name, flags, Mode::RUSR | Mode::WUSR)?;
        let bytes = bytes as u64;
        self.files.push(File { name, file, bytes });
        let File { file, .. } = &self.files[self.files.len() - 1];
        fs::ftruncate(file, bytes)?;
        fs::fallocate(file, fs::FallocateFlags::empty(), 0, bytes)?;
        give(file.as_fd(), client)
    }

    /// The files in the order of their creation.
    pub(super) fn files(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.files.iter().map(|file| file.file.as_fd())
    }

    /// Removes the directory and the names of its files, and seals the files. The client must have mapped them before:
    /// afterwards, no process can.
    ///
    /// Real seals exist only for files without a name, which libqb's clients cannot open. So the files become immutable
    /// and append-only instead. The kernel then refuses to truncate them and to punch holes. Only writes past the end are
    /// still possible, and these do not affect the mapped part.
    ///
    /// # Errors
    /// The client has already truncated a file or punched a hole in it.
    pub(crate) fn seal(mut self) -> io::Result<Protection> {
        // Immutable files can no longer be deleted.
        self.remove();
        let mut protection = Protection::Sealed;
        for File { file, bytes, .. } in &self.files {
            if fs::ioctl_setflags(file, IFlags::IMMUTABLE | IFlags::APPEND).is_err() {
                protection = Protection::Open;
            }
            let stat = fs::fstat(file)?;
            // A block has 512 bytes.
            let allocated = u64::try_from(stat.st_blocks).unwrap_or(0) * 512;
            if allocated.min(stat.st_size as u64) < *bytes {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "the client truncated its shared memory files",
                ));
            }
        }
        Ok(protection)
    }

    fn remove(&mut self) {
        if std::mem::replace(&mut self.is_removed, true) {
            return;
        }
        for File { name, .. } in &self.files {
            let _ = fs::unlinkat(&self.own, name, AtFlags::empty());
        }
        let _ = fs::unlinkat(&self.parent.directory, &self.name, AtFlags::REMOVEDIR);
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        self.remove();
    }
}

/// The names of the two files of one ring: header and data.
pub(super) fn ring_files(ring: &str, service: Service) -> [String; 2] {
    [format!("qb-{ring}-{service}-header"), format!("qb-{ring}-{service}-data")]
}

/// The name of the socket transport's file.
pub(crate) fn control_file(service: Service) -> String {
    format!("qb-control-{service}")
}

fn all_files(service: Service) -> Vec<String> {
    let rings = super::RINGS.iter().flat_map(|ring| ring_files(ring, service));
    rings.chain([control_file(service)]).collect()
}

/// The process id of the server, taken from the name of a connection's directory.
fn server_of(directory: &str) -> Option<Pid> {
    let mut parts = directory.strip_prefix("qb-")?.split('-');
    let server = parts.next()?.parse().ok().and_then(Pid::from_raw)?;
    (parts.count() == 3).then_some(server)
}

fn is_dead(process: Pid) -> bool {
    test_kill_process(process) == Err(Errno::SRCH)
}

/// Lets the client read and write a file of the server.
fn give(file: BorrowedFd<'_>, client: Credentials) -> io::Result<()> {
    let (uid, gid) = (Uid::from_raw(client.uid), Gid::from_raw(client.gid));
    if uid == rustix::process::geteuid() {
        return Ok(());
    }
    match access_list::admit(file, client.uid) {
        // The kernel has no access control lists for this file system. libqb always changes the owner.
        Err(Errno::NOTSUP) => Ok(fs::fchown(file, Some(uid), Some(gid))?),
        result => Ok(result?),
    }
}

fn random_name() -> io::Result<String> {
    let mut bytes = [0; 6];
    getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
    let letter = |byte: u8| char::from(LETTERS[usize::from(byte) % LETTERS.len()]);
    Ok(bytes.into_iter().map(letter).collect())
}

/// A dedicated tmpfs. The unit `run-corosync-ipc.mount` provides it.
const PRIVATE: &str = "/run/corosync/ipc";
/// Where libqb creates its files. All users can write to it.
const PUBLIC: &str = "/dev/shm";
/// From Linux's `magic.h`.
const TMPFS_MAGIC: fs::FsWord = 0x0102_1994;
const LETTERS: &[u8; 62] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_connections_have_a_server() {
        assert_eq!(server_of("qb-12798-23580-3-7wqNnf"), Pid::from_raw(12798));
        for other in
            ["qb-corosync-1-2-blackbox-header", "qb-1-2-3", "qb-1-2-3-abc-d", "pulse-1-2-3-4", "qb-0-1-2-a"]
        {
            assert_eq!(server_of(other), None, "{other}");
        }
    }

    #[test]
    fn the_base_directory_is_found_again_and_no_other_user_can_list_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| directory.path().join(name).to_str().expect("text").to_owned();
        for _ in 0..2 {
            assert_eq!(claim(&path("own")), Ok(()));
            assert_eq!(fs::stat(path("own")).expect("there").st_mode & 0o777, 0o711);
        }
        fs::mkdir(path("open"), Mode::RWXU).expect("room");
        fs::chmod(path("open"), Mode::RWXU | Mode::RGRP | Mode::XGRP).expect("it is ours");
        assert_eq!(claim(&path("open")), Err(Errno::ACCESS));
        fs::symlink(path("own"), path("link")).expect("room");
        assert!(claim(&path("link")).is_err());
    }

    #[test]
    fn a_base_directory_that_another_user_delays_is_not_waited_for() {
        let (found, search) = mpsc::channel();
        let mut shared = SharedMemory { location: None, search: Some(search) };
        let look = |shared: &mut SharedMemory| shared.find(Duration::ZERO).map(|location| location.path);
        assert_eq!(look(&mut shared), Err(Errno::AGAIN));
        assert_eq!(look(&mut shared), Err(Errno::AGAIN));
        found.send(Ok("/".to_owned())).expect("it still waits");
        assert_eq!(look(&mut shared), Ok("/".into()));
    }
}
