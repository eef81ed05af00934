//! `corosync-rs join`: the new machine's side. It fetches its files from a node, checks them, and
//! starts the daemon.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a command of its own"
)]

mod files;
mod handshake;
mod start;

use std::{
    fmt::Display,
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use api::Remedy;
use config::{
    invitation::{InvitationError, InvitationLine},
    replace,
};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};

use self::{
    files::{Installed, install, try_to_write},
    handshake::ask,
    start::start,
};
use crate::exit::{self, Exit};

/// Why a machine cannot join.
#[derive(Debug, thiserror::Error)]
enum JoinError {
    #[error(
        "join takes no arguments, because all users can read a command line, and shells and sudo \
         record it. It reads the invitation from standard input. If that was an invitation, {}; \
         {}",
        Remedy::RevokeInvitation,
        Remedy::InviteAgain
    )]
    Argument,
    #[error("cannot read the invitation from standard input: {0}")]
    Input(io::Error),
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    #[error(
        "{} already contains a cluster configuration, and `corosync-rs join` belongs on the new \
         machine; {remedy}. The old files are kept as backups",
        .0.display(),
        remedy = Remedy::ForceJoin
    )]
    Occupied(PathBuf),
    #[error(
        "no node answers or accepts this invitation:{0}\nEither it has expired, or was revoked or \
         replaced, or the daemon was restarted, or a firewall blocks the TCP port. Make sure that \
         the node's log has no \"invitation used\" that you do not expect; {remedy}",
        remedy = Remedy::InviteAgain
    )]
    Unreachable(String),
    #[error(
        "the connection to {0} failed: {1}. The invitation may be used up: {remedy}",
        remedy = Remedy::InviteAgain
    )]
    Broken(SocketAddr, io::Error),
    #[error("the cluster refused this machine: {0}")]
    Refused(String),
    #[error("cannot write {path}: {why}", path = .0.display(), why = .1)]
    File(PathBuf, io::Error),
    #[error(
        "cannot write to {path}: {why}. The invitation was not used",
        path = .0.display(),
        why = .1
    )]
    Directory(PathBuf, io::Error),
    #[error(
        "the cluster's configuration cannot be used on this machine:\n{0}\nThis machine is in the \
         node list, but its files are unchanged. The invitation is used up: {remedy}",
        remedy = Remedy::InviteAgain
    )]
    Text(String),
}

/// Makes this machine a node. With `force`, even if it belongs to another cluster.
pub(crate) fn run(arguments: &[String], directory: &Path, force: bool) -> Exit {
    // As in the daemon: the key must not end up in a core dump.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    let joined = if arguments.is_empty() {
        join(read_invitation, directory, force)
    } else {
        Err(JoinError::Argument)
    };
    let Installed {
        file,
        config,
        left_out,
    } = match joined {
        Ok(installed) => installed,
        Err(failed) => {
            tell(format_args!("corosync: {failed}"));
            return if matches!(failed, JoinError::Text(_)) {
                Exit::Config
            } else {
                Exit::Failed
            };
        }
    };
    tell(format_args!(
        "This machine is node {} {:?} of the cluster {:?}. Its configuration is {}.",
        config.cluster.local.node,
        config.cluster.local.name,
        config.cluster.name,
        file.display()
    ));
    if !left_out.is_empty() {
        tell(format_args!(
            "These local settings of the other node were not copied, because only root on this \
             machine may set them: {}. If this node needs them, add them to its file.",
            left_out.join(", ")
        ));
    }
    start(directory, &file, &config)
}

/// Prints a message. Parts of it come from the other side, which must not be able to control the
/// terminal.
fn tell(message: impl Display) {
    exit::tell(printable(&message.to_string()));
}

fn printable(text: &str) -> String {
    let escape = |letter: char| match letter {
        '\n' | '"' | '\'' | '\\' => letter.to_string(),
        _ => letter.escape_debug().to_string(),
    };
    text.chars().map(escape).collect()
}

/// Reads one line from standard input. A terminal gets a prompt, and does not echo it.
fn read_invitation() -> Result<InvitationLine, JoinError> {
    let line = invitation::read_hidden().map_err(JoinError::Input)?;
    Ok(InvitationLine::from_text(
        str::from_utf8(&line).unwrap_or_default(),
    )?)
}

/// Fetches and writes the files.
fn join(
    invitation: impl FnOnce() -> Result<InvitationLine, JoinError>,
    directory: &Path,
    force: bool,
) -> Result<Installed, JoinError> {
    if !force && !replace::is_vacant(directory) {
        return Err(JoinError::Occupied(directory.to_owned()));
    }
    try_to_write(directory).map_err(|error| JoinError::Directory(directory.to_owned(), error))?;
    let line = invitation()?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| JoinError::Unreachable(format!(" {error}")))?;
    install(directory, runtime.block_on(ask(&line))?)
}

#[cfg(test)]
mod tests;
