//! Whether `corosyncctl takeover` still leads this node. The agent that serves it tells the one
//! that would continue alone.

use std::{fs::File, time::Duration};

use crate::{
    Failure,
    agent::{journal, uptime},
    program::poll,
};

const LAST_HEARD: &str = "/run/corosync-takeover.heard";
const LOCK: &str = "/run/corosync-takeover.leader";

/// The leader writes once a second.
const LENGTH: Duration = Duration::from_secs(4);

/// Waits until no other leader has been heard for the length of a lease.
pub(super) fn acquire() -> Result<Lease, Failure> {
    let _turn = lock(LOCK)?;
    poll(2 * LENGTH, || {
        if is_held() {
            Err(Failure::new("another takeover is under way"))
        } else {
            Ok(())
        }
    })?;
    renew();
    Ok(Lease)
}

/// Dropping it ends the lease, so that a takeover can follow its own `--check` at once.
#[derive(Debug)]
pub(super) struct Lease;

impl Drop for Lease {
    fn drop(&mut self) {
        // The connection to a leader that lost its power can end hours later, when the lease is
        // another one's.
        if last_heard().is_some_and(|heard| heard.agent == std::process::id()) {
            drop(journal::remove(LAST_HEARD));
        }
    }
}

#[derive(serde::Deserialize, serde::Serialize)]
struct Heard {
    uptime: Duration,
    /// The process that serves the leader.
    agent: u32,
}

pub(super) fn renew() {
    // If this fails, the node acts as if the leader were gone, which is safe at any step.
    drop(journal::store(
        LAST_HEARD,
        &Heard {
            uptime: uptime(),
            agent: std::process::id(),
        },
    ));
}

pub(super) fn is_held() -> bool {
    last_heard().is_some_and(|heard| uptime() <= heard.uptime + LENGTH)
}

fn last_heard() -> Option<Heard> {
    journal::load(LAST_HEARD).ok()?
}

/// Waits for a lock, which lasts as long as the returned file is open.
pub(super) fn lock(path: &str) -> Result<File, Failure> {
    use std::os::unix::fs::OpenOptionsExt as _;
    // A user who could open it could hold it.
    let file = File::options()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(path);
    file.and_then(|file| file.lock().map(|()| file))
        .map_err(|error| Failure::new(format_args!("cannot lock {path}: {error}")))
}
