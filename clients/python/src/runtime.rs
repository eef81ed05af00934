//! The tokio runtime of the process. One of its threads watches the descriptors and timers of all
//! connections.

use std::{io, mem, sync::Mutex};

use pyo3::Python;
use tokio::runtime::{Builder, Handle};

use crate::wakers::lock;

/// The runtime. The first call starts it, and it runs until the process exits.
///
/// A forked child has none of its parent's threads, so it gets a runtime of its own. The mutex is
/// locked only by threads that hold the interpreter, as the one that forks does. So it is never
/// locked in a new child.
pub(crate) fn handle(_py: Python<'_>) -> io::Result<Handle> {
    static RUNTIME: Mutex<Option<Started>> = Mutex::new(None);
    let process = std::process::id();
    let mut known = lock(&RUNTIME);
    if let Some(own) = known.as_ref().filter(|one| one.process == process) {
        return Ok(own.handle.clone());
    }
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("corosync")
        .enable_all()
        .build()?;
    let handle = runtime.handle().clone();
    // Dropping it would wait for calls that still run when the process exits.
    mem::forget(runtime);
    *known = Some(Started {
        process,
        handle: handle.clone(),
    });
    Ok(handle)
}

/// A runtime, and the process that has its threads.
struct Started {
    process: u32,
    handle: Handle,
}
