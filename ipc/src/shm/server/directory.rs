//! The directories that hold the files of connections.
//!
//! The name of a connection's directory follows libqb:
//! `qb-<server>-<client>-<descriptor>-<six random characters>`. The directory belongs to the
//! server. Its client can look up the files, but cannot list, create or delete any. As soon as the
//! client has mapped the files, their names are removed.
//!
//! ```text
//! /dev/shm / base directory / user id / qb-... / files
//! ```
//!
//! Clients open these files by name, so they must be in `/dev/shm`, as with libqb: hardened units
//! and containers leave that writable, and hide `/run` or make it read-only.
//!
//! A user who can look up names in a directory can hold its lock, with a `rename` to a directory
//! whose lock is already held. So each user has a directory that no other user can enter, and once
//! it exists, the base directory's lock is not needed.
//!
//! All of this can block: it runs on the thread of the client's user.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on the thread of the client's user"
)]

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::{Arc, Mutex, PoisonError},
    thread,
};

use rustix::{
    fs::{self, AtFlags, FlockOperation, Gid, Mode, OFlags, Uid},
    io::Errno,
    process::{Pid, geteuid, test_kill_process},
};

use super::{access_list, descriptors::leave_descriptors};
use crate::{message::Service, shm::Credentials};

/// The directory for the connections of one user, or the base directory above it.
#[derive(Debug)]
pub(crate) struct Location {
    directory: OwnedFd,
    path: String,
}

/// Finds the [`Location`] of each user. Holds no descriptor, so that all threads can use it.
#[derive(Debug)]
pub(crate) struct SharedMemory {
    /// The path of the base directory.
    base: Mutex<String>,
}

impl SharedMemory {
    /// # Errors
    /// [`SHM_DIRECTORY`] cannot be opened.
    pub(crate) fn open() -> io::Result<Self> {
        directory_at(fs::CWD, SHM_DIRECTORY)?;
        Ok(Self {
            base: Mutex::new(usual_location()),
        })
    }

    /// Returns the directory of this user, and creates it if necessary. It is looked up for each
    /// connection, because an administrator may have emptied or replaced the file system.
    pub(crate) fn location_of(&self, uid: u32) -> io::Result<Location> {
        let base = self.base()?;
        let directory = claim(base.directory.as_fd(), &uid.to_string())?;
        if uid != geteuid().as_raw() {
            match access_list::admit(directory.as_fd(), uid, access_list::SEARCH) {
                Err(Errno::NOTSUP) => fs::fchmod(&directory, SEARCHABLE)?,
                result => result?,
            }
        }
        Ok(Location {
            directory,
            path: format!("{}/{uid}", base.path),
        })
    }

    fn base(&self) -> io::Result<Location> {
        let known = || self.base.lock().unwrap_or_else(PoisonError::into_inner);
        let path = known().clone();
        if let Ok(directory) = claim_base(&path) {
            return Ok(Location { directory, path });
        }
        // Another user has taken the name.
        let path = format!("{}-{}", usual_location(), random_name()?);
        let directory = claim_base(&path)?;
        known().clone_from(&path);
        Ok(Location { directory, path })
    }

    /// Starts a thread that creates the directory of the server's own user, and removes the files
    /// that dead daemons have left behind for these services. Another user can make that thread
    /// wait forever.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub(crate) fn prepare(self: Arc<Self>, services: Vec<Service>) -> io::Result<()> {
        let run = move || {
            leave_descriptors(&[]);
            // If this fails, the first client reports it.
            let _ = self.location_of(geteuid().as_raw());
            if let Ok(base) = directory_at(fs::CWD, &usual_location()) {
                for user in names_in(&base)
                    .iter()
                    .filter_map(|user| directory_at(base.as_fd(), user).ok())
                {
                    remove_leftovers_in(&user, &services);
                }
            }
            if let Ok(public) = directory_at(fs::CWD, SHM_DIRECTORY) {
                remove_leftovers_in(&public, &services);
            }
        };
        thread::Builder::new()
            .name("leftovers".to_owned())
            .spawn(run)
            .map(drop)
    }
}

/// The base directory that all servers of this user share. It is kept when they exit, so that the
/// next server finds it even if another user holds the lock of [`SHM_DIRECTORY`].
fn usual_location() -> String {
    format!("{SHM_DIRECTORY}/corosync-{}", geteuid().as_raw())
}

/// As [`claim`], for a directory in which all users can look up names.
fn claim_base(path: &str) -> Result<OwnedFd, Errno> {
    let base = claim(fs::CWD, path)?;
    // A change of the mode needs the directory's lock.
    if fs::fstat(&base)?.st_mode & 0o777 != SEARCHABLE.bits() {
        fs::fchmod(&base, SEARCHABLE)?;
    }
    Ok(base)
}

/// Opens this directory, and creates it if it does not exist.
///
/// # Errors
/// `ACCESS`: others can list it or write to it, or it belongs to another user.
fn claim(parent: BorrowedFd<'_>, path: &str) -> Result<OwnedFd, Errno> {
    let directory = match directory_at(parent, path) {
        Err(Errno::NOENT) => match fs::mkdirat(parent, path, Mode::RWXU) {
            // Another thread or server may have created it at the same time.
            Ok(()) | Err(Errno::EXIST) => directory_at(parent, path),
            Err(error) => Err(error),
        },
        found => found,
    }?;
    if is_closed(&fs::fstat(&directory)?) {
        Ok(directory)
    } else {
        Err(Errno::ACCESS)
    }
}

/// Whether this directory belongs to this process's user, and no other user can list it or write to
/// it.
fn is_closed(directory: &fs::Stat) -> bool {
    directory.st_mode & 0o066 == 0 && directory.st_uid == geteuid().as_raw()
}

fn directory_at(parent: BorrowedFd<'_>, path: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    fs::openat(parent, path, flags, Mode::empty())
}

/// The names in a directory, without `.` and `..`. An error ends the list.
fn names_in(directory: &OwnedFd) -> Vec<String> {
    let entries = fs::Dir::read_from(directory)
        .into_iter()
        .flatten()
        .map_while(Result::ok);
    let names = entries.map(|entry| entry.file_name().to_string_lossy().into_owned());
    names.filter(|name| name != "." && name != "..").collect()
}

/// A directory is removed only if it holds nothing but files of these services. An error in one
/// directory does not stop the removal of the others.
fn remove_leftovers_in(location: &OwnedFd, services: &[Service]) {
    for name in names_in(location)
        .iter()
        .filter(|name| server_of(name).is_some_and(is_dead))
    {
        let _ = remove_leftover(location, name, services);
    }
}

fn remove_leftover(location: &OwnedFd, name: &str, services: &[Service]) -> Result<(), Errno> {
    let directory = directory_at(location.as_fd(), name)?;
    // The lock fails if the server is alive. A process id alone does not prove this: the server may
    // be in another PID namespace.
    fs::flock(&directory, FlockOperation::NonBlockingLockExclusive)?;
    let known: Vec<String> = services
        .iter()
        .flat_map(|service| all_files(*service))
        .collect();
    let found = names_in(&directory);
    if !found.iter().all(|name| known.contains(name)) {
        return Err(Errno::NOTEMPTY);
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

impl Directory {
    /// Creates a directory for the files of one client.
    pub(crate) fn new(parent: Location, client: u32, descriptor: i32) -> io::Result<Self> {
        let server = std::process::id();
        let name = format!("qb-{server}-{client}-{descriptor}-{}", random_name()?);
        fs::mkdirat(&parent.directory, &name, Mode::RWXU)?;
        let own = directory_at(parent.directory.as_fd(), &name).inspect_err(|_| {
            let _ = fs::unlinkat(&parent.directory, &name, AtFlags::REMOVEDIR);
        })?;
        let directory = Self {
            parent,
            name,
            own,
            files: Vec::new(),
            is_removed: false,
        };
        // The lock marks the directory of a running server, see `remove_leftover`.
        fs::flock(&directory.own, FlockOperation::NonBlockingLockExclusive)?;
        fs::fchmod(&directory.own, SEARCHABLE)?;
        Ok(directory)
    }

    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.parent.path, self.name)
    }

    /// Creates a file of this size for the client and allocates all its memory. If the file system
    /// is full, the connection is refused. Without the allocation, a later access to the file would
    /// kill the process with SIGBUS.
    pub(crate) fn create(
        &mut self,
        name: String,
        bytes: usize,
        client: Credentials,
    ) -> io::Result<()> {
        let flags =
            OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::RDWR | OFlags::CLOEXEC;
        let file = fs::openat(&self.own, &name, flags, Mode::RUSR | Mode::WUSR)?;
        let bytes = bytes as u64;
        self.files.push(File { name, file, bytes });
        let File { file, .. } = &self.files[self.files.len() - 1];
        fs::ftruncate(file, bytes)?;
        fs::fallocate(file, fs::FallocateFlags::empty(), 0, bytes)?;
        give(file.as_fd(), client)
    }

    /// Whether a client would still find these files under their names.
    pub(crate) fn is_in_place(&self) -> bool {
        let path = self.path();
        let identity = |stat: fs::Stat| (stat.st_dev, stat.st_ino);
        self.files.iter().all(|File { name, file, .. }| {
            let named = fs::stat(format!("{path}/{name}")).map(identity);
            named.is_ok() && named == fs::fstat(file).map(identity)
        })
    }

    /// The files in the order of their creation.
    pub(super) fn files(&self) -> impl Iterator<Item = BorrowedFd<'_>> {
        self.files.iter().map(|file| file.file.as_fd())
    }

    /// Removes the directory and the names of its files. The client must have mapped them before:
    /// afterwards, no process can.
    ///
    /// # Errors
    /// The client has already truncated a file or punched a hole in it.
    pub(crate) fn unlink(mut self) -> io::Result<()> {
        self.remove();
        for File { file, bytes, .. } in &self.files {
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
        Ok(())
    }

    fn remove(&mut self) {
        if std::mem::replace(&mut self.is_removed, true) {
            return;
        }
        // An unlink holds this directory's lock while it waits for the file's. The client must not
        // queue up behind it with a `rename` that holds the base directory's lock.
        let _ = fs::fchmod(&self.own, Mode::RWXU);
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
    [
        format!("qb-{ring}-{service}-header"),
        format!("qb-{ring}-{service}-data"),
    ]
}

/// The name of the socket transport's file.
pub(crate) fn control_file(service: Service) -> String {
    format!("qb-control-{service}")
}

fn all_files(service: Service) -> Vec<String> {
    let rings = RINGS.iter().flat_map(|ring| ring_files(ring, service));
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
    let uid = Uid::from_raw(client.uid);
    let gid = Gid::from_raw(client.gid);
    if uid == rustix::process::geteuid() {
        return Ok(());
    }
    match access_list::admit(file, client.uid, access_list::READ_WRITE) {
        // The kernel has no access control lists for this file system. libqb always changes the
        // owner.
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

/// The names of the rings, as they appear in file names.
pub(super) const RINGS: [&str; 3] = ["request", "response", "event"];
/// Where libqb creates its files. All users can write to it.
pub(crate) const SHM_DIRECTORY: &str = "/dev/shm";
/// Other users can look up names in such a directory, but cannot list it.
const SEARCHABLE: Mode = Mode::RWXU.union(Mode::XGRP).union(Mode::XOTH);
const LETTERS: &[u8; 62] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_directories_of_connections_have_a_server() {
        assert_eq!(server_of("qb-12798-23580-3-7wqNnf"), Pid::from_raw(12798));
        for other in [
            "qb-corosync-1-2-blackbox-header",
            "qb-1-2-3",
            "qb-1-2-3-abc-d",
            "pulse-1-2-3-4",
            "qb-0-1-2-a",
        ] {
            assert_eq!(server_of(other), None, "{other}");
        }
    }

    #[test]
    fn the_base_directory_is_found_again_and_no_other_user_can_list_it() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name: &str| {
            directory
                .path()
                .join(name)
                .to_str()
                .expect("text")
                .to_owned()
        };
        for _ in 0..2 {
            assert_eq!(claim_base(&path("own")).map(drop), Ok(()));
            assert_eq!(fs::stat(path("own")).expect("there").st_mode & 0o777, 0o711);
        }
        fs::mkdir(path("open"), Mode::RWXU).expect("room");
        fs::chmod(path("open"), Mode::RWXU | Mode::RGRP | Mode::XGRP).expect("it is ours");
        assert_eq!(claim_base(&path("open")).map(drop), Err(Errno::ACCESS));
        fs::symlink(path("own"), path("link")).expect("room");
        assert!(claim_base(&path("link")).is_err());
    }
}
