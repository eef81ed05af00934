//! Looks up the names of clients' processes, on a thread that nobody waits for.
//!
//! Any user can hold the lock of `/proc`, unless the daemon has one of its own. Clients then have
//! no names.

use std::{
    io,
    sync::{Arc, OnceLock, mpsc},
    thread,
};

use crate::{message::ProcessName, shm::server::leave_descriptors};

/// A name that is set when it was found.
pub(super) type NameLookup = Arc<OnceLock<ProcessName>>;

/// The queue to the thread, which exits when this value is dropped.
#[derive(Debug)]
pub(super) struct ProcessNames(mpsc::SyncSender<NameQuery>);

struct NameQuery {
    pid: u32,
    name: NameLookup,
}

impl ProcessNames {
    pub(super) fn start() -> io::Result<Self> {
        let (sender, lookups) = mpsc::sync_channel::<NameQuery>(LOOKUPS_MAX);
        let run = move || {
            leave_descriptors(&[]);
            for NameQuery { pid, name } in lookups {
                name.get_or_init(|| read(pid));
            }
        };
        thread::Builder::new()
            .name("client-names".to_owned())
            .spawn(run)?;
        Ok(Self(sender))
    }

    /// Starts to look up a name. It is empty if the process is not visible.
    pub(super) fn look_up(&self, pid: u32) -> NameLookup {
        let name = NameLookup::default();
        let query = NameQuery {
            pid,
            name: Arc::clone(&name),
        };
        if self.0.try_send(query).is_err() {
            name.get_or_init(ProcessName::default);
        }
        name
    }
}

#[expect(clippy::disallowed_methods, reason = "runs on the thread for names")]
fn read(pid: u32) -> ProcessName {
    let name = std::fs::read(format!("/proc/{pid}/comm")).unwrap_or_default();
    ProcessName::new(name.strip_suffix(b"\n").unwrap_or(&name))
}

/// Maximum number of lookups that wait.
const LOOKUPS_MAX: usize = 1024;
