//! `/etc/pve/corosync.conf`, the original of the configuration on Proxmox VE.
//!
//! Whenever it is written, each pmxcfs replaces its node's `/etc/corosync/corosync.conf` with it,
//! unless that copy has a higher `config_version`. So a change to the copies does not last, and the
//! tools change the original, under the lock that pvecm takes.

use std::{
    collections::BTreeSet,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use config::edit::ConfigText;
use corosync_client::admin::{ClientError, Command, Error, ErrorKind};
use diagnosis::{ClusterFile, proxmox::NODE_FILE};

use super::{
    OWNS_NODES,
    pmxcfs::{self, AccessError},
    pvecm,
};
use crate::{Failure, local_daemon::Daemon, say};

pub(crate) const PATH: &str = diagnosis::proxmox::CLUSTER_FILE;
/// Not `corosync.conf.new`: Proxmox' manual tells administrators to keep their drafts there.
const DRAFT: &str = "/etc/pve/corosync.conf.corosyncctl";
const LOCKS: &str = "/etc/pve/priv/lock";
const LOCK: &str = "/etc/pve/priv/lock/file-corosync_conf";

/// As long as pvecm waits for the lock.
const LOCK_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long the file may take to reach all members.
const ROLLOUT_MAX: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) fn read() -> Result<String, Failure> {
    pmxcfs::read(PATH)?.ok_or_else(|| {
        Failure::new(format_args!(
            "there is no {PATH}: see `systemctl status pve-cluster`"
        ))
    })
}

/// Compares the file with this node's copy.
pub(super) fn compare() -> ClusterFile {
    let original = match pmxcfs::read(PATH) {
        Ok(Some(text)) => text,
        Ok(None) if Path::new(NODE_FILE).exists() => return ClusterFile::Missing,
        Ok(None) => return ClusterFile::NoCluster,
        Err(AccessError::Failed(error)) => return ClusterFile::Unreadable(error),
        Err(AccessError::Hung(_)) => return ClusterFile::Hung,
    };
    let copy = config::text_of(Path::new(NODE_FILE)).ok();
    if copy.as_ref() == Some(&original) {
        return ClusterFile::Copied;
    }
    let version = |text: &str| Some(ConfigText::new(text, Path::new(PATH)).ok()?.version());
    ClusterFile::Differs {
        original: version(&original),
        copy: copy.as_deref().and_then(version),
    }
}

/// Why Proxmox could not work with this change.
pub(crate) fn objection(before: &ConfigText, after: &ConfigText) -> Option<String> {
    let identities = |text: &ConfigText| -> BTreeSet<_> {
        text.nodes()
            .into_iter()
            .map(|node| (node.nodeid, node.name))
            .collect()
    };
    if identities(before) != identities(after) {
        return Some(OWNS_NODES.to_owned());
    }
    // An objection that the file has already must not block other changes. `doctor` shows it.
    let known = pvecm::objections(before);
    let mut objections = pvecm::objections(after).into_iter();
    let new = objections.find(|objection| !known.contains(objection))?;
    Some(format!(
        "nothing has changed, because {new}; see \"Change the configuration\" in \
         /usr/share/doc/corosync-rs/proxmox.md"
    ))
}

/// Why pvecm rejects the present file.
pub(super) fn present_objection() -> Option<String> {
    let text = ConfigText::new(&pmxcfs::read(PATH).ok()??, Path::new(PATH)).ok()?;
    pvecm::objections(&text).into_iter().next()
}

/// Replaces the file, and waits until the daemons use it.
///
/// The outer error means that the file was not touched. The inner one is the daemons' answer: if
/// they have rejected the change, the settings of `before` are back in the file.
pub(crate) fn replace(
    daemon: &Daemon,
    before: &ConfigText,
    after: &ConfigText,
) -> Result<Result<(), ClientError>, Failure> {
    // A member that does not get the file keeps all others from applying it.
    pmxcfs::check_joined(daemon, daemon.admin().node()?.view.members)?;
    pmxcfs::check_none_hung(daemon)?;
    let _lock = FileLock::acquire()?;
    if read()?.trim_end() != before.as_str().trim_end() {
        return Err(Failure::new(format_args!(
            "somebody else has changed {PATH} meanwhile, so this change was not made: try again"
        )));
    }
    pmxcfs::write(DRAFT, after.as_str())?;
    let result = activate_draft()
        .map_err(unknown)
        .and_then(|()| await_applied(daemon, after.version()));
    let is_rejected = matches!(
        &result,
        Err(ClientError::Daemon(error)) if error.kind != ErrorKind::OutcomeUnknown
    );
    if is_rejected && let Err(failure) = restore(before, after.version()) {
        return Ok(Err(unknown(format_args!(
            "the nodes have rejected the change, and {PATH} could not be restored: {}",
            failure.message
        ))));
    }
    Ok(result)
}

/// With a rename, because pmxcfs distributes and reloads the file after each single write to it.
/// It returns when the local pmxcfs has asked for that reload.
fn activate_draft() -> Result<(), AccessError> {
    pmxcfs::change(&["mv", "--no-target-directory", DRAFT, PATH])
}

/// pmxcfs discards the result of its reload. If that has not applied the file, another one tells why.
fn await_applied(daemon: &Daemon, version: u64) -> Result<(), ClientError> {
    let admin = daemon.admin();
    let until = Instant::now() + ROLLOUT_MAX;
    while admin.node().map_err(unknown)?.host.config.version < version {
        if Instant::now() >= until {
            return Err(unknown("pmxcfs has not copied the file to all nodes yet"));
        }
        if let Err(ClientError::Daemon(error)) = admin.run(&Command::Reload)
            && matches!(error.kind, ErrorKind::Rejected | ErrorKind::NoQuorum)
            && admin.node().map_err(unknown)?.reload_differs_on.is_empty()
        {
            return Err(ClientError::Daemon(error));
        }
        thread::sleep(RETRY_INTERVAL);
    }
    Ok(())
}

/// The rejected file is on all nodes by now, and might keep a daemon from starting. Only a higher
/// version replaces it there.
fn restore(before: &ConfigText, rejected_version: u64) -> Result<(), Failure> {
    let mut text = before.clone();
    text.raise_version(rejected_version).map_err(Failure::new)?;
    pmxcfs::write(DRAFT, text.as_str())?;
    Ok(activate_draft()?)
}

fn unknown(reason: impl ToString) -> ClientError {
    ClientError::Daemon(Error::new(ErrorKind::OutcomeUnknown, reason.to_string()))
}

/// A lock of pmxcfs is a directory. If its holder dies, it can be taken after two minutes.
struct FileLock;

impl FileLock {
    fn acquire() -> Result<Self, Failure> {
        pmxcfs::change(&["mkdir", "--parents", LOCKS])?;
        let until = Instant::now() + LOCK_WAIT_MAX;
        loop {
            match pmxcfs::change(&["mkdir", LOCK]) {
                Ok(()) => return Ok(Self),
                Err(AccessError::Failed(error)) if error.ends_with("File exists") => {}
                Err(error) => return Err(error.into()),
            }
            if Instant::now() >= until {
                return Err(Failure::new(format_args!(
                    "another command holds the lock on {PATH}, so nothing has changed: try again. \
                     If that command was killed, its lock expires after two minutes"
                )));
            }
            // A time of zero asks pmxcfs to release the lock if it has expired. The call itself
            // always fails.
            drop(pmxcfs::change(&["touch", "--no-create", "--date=@0", LOCK]));
            thread::sleep(RETRY_INTERVAL);
        }
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        if let Err(error) = pmxcfs::change(&["rmdir", LOCK]) {
            say(&format!(
                "warning: {PATH} stays locked for two minutes: {error}"
            ));
        }
    }
}
