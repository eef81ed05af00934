//! `corosync-rs join`: the new machine's side. It fetches its files from a node, checks them, and
//! starts the daemon.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a command of its own"
)]

mod files;
mod handshake;
mod membership;

use std::{
    fmt::Display,
    io::{self, Write as _},
    net::SocketAddr,
    path::{Path, PathBuf},
};

use api::Remedy;
use config::{
    invitation::{InvitationError, InvitationLine},
    new_node::{NewNode, SetupError, Start},
    replace,
};
use rustix::process::{DumpableBehavior, set_dumpable_behavior};
use serde_json::json;

use self::{
    files::{Installed, install, try_to_write},
    handshake::ask,
    membership::{await_membership, running_cluster},
};
use crate::{
    cli::CONFIG_DIR,
    exit::{self, Exit},
};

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
        "{path} already contains a cluster configuration, {why}\n`corosync-rs join` belongs on the new \
         machine; {remedy}. The old files are kept as backups",
        path = .directory.display(),
        remedy = Remedy::ForceJoin
    )]
    Occupied { directory: PathBuf, why: String },
    #[error(
        "the cluster already has a running member with the invited name, but this machine does \
         not have its files. Choose another name, or stop that member to replace it; {}",
        Remedy::InviteAgain
    )]
    NameTaken,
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
    #[error(transparent)]
    Setup(#[from] SetupError),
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
    #[error(
        "after {seconds} s, this machine {lack}.\nThe daemon keeps trying (see `corosyncctl \
         status`); {}.",
        Remedy::UndoJoin { node: *.node }
    )]
    NoMember {
        seconds: u64,
        lack: String,
        node: u32,
    },
}

impl JoinError {
    /// docs/reference/stability.md promises these names.
    const fn code(&self) -> &'static str {
        match self {
            Self::Argument => "usage",
            Self::Input(_) | Self::Invitation(_) => "invalid_invitation",
            Self::Occupied { .. } | Self::NameTaken => "conflict",
            Self::Setup(error) if error.is_conflict() => "conflict",
            Self::Unreachable(_) => "unreachable",
            Self::Broken(..) => "outcome_unknown",
            Self::Refused(_) => "refused",
            Self::Directory(..) => "failed",
            Self::Setup(_) | Self::Text(_) | Self::NoMember { .. } => "unfinished",
        }
    }
}

/// Makes this machine a node. With `force`, even if it belongs to another cluster.
pub(crate) fn run(arguments: &[String], directory: &Path, force: bool, as_json: bool) -> Exit {
    // As in the daemon: the key must not end up in a core dump.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    let joined = if arguments.is_empty() {
        join(read_invitation, directory, force).and_then(|files| start(&files))
    } else {
        Err(JoinError::Argument)
    };
    let (mut json, exit) = match joined {
        Ok(json) => (json, Exit::Done),
        Err(failed) => {
            tell(format_args!("corosync: {failed}"));
            let json = json!({ "error": failed.to_string(), "code": failed.code() });
            if matches!(failed, JoinError::Text(_)) {
                (json, Exit::Config)
            } else {
                (json, Exit::Failed)
            }
        }
    };
    if as_json {
        json["format_version"] = 1.into();
        // The exit status says what has become of the machine, whether or not someone reads this.
        let _ = writeln!(io::stdout(), "{json:#}");
    }
    exit
}

/// Starts the daemon unless it runs, and waits until its node is a member. Returns the result for
/// `--json`.
fn start(files: &Installed) -> Result<serde_json::Value, JoinError> {
    let Installed {
        node,
        config,
        left_out,
        is_new,
    } = files;
    let cluster = &config.cluster;
    tell(format_args!(
        "This machine is {}node {} {:?} of the cluster {:?}. Its configuration is {}.",
        if *is_new { "" } else { "already " },
        cluster.local.node,
        cluster.local.name,
        cluster.name,
        node.file.display()
    ));
    if !left_out.is_empty() {
        tell(format_args!(
            "These local settings of the other node were not copied, because only root on this \
             machine may set them: {}. If this node needs them, add them to its file.",
            left_out.join(", ")
        ));
    }
    let start = if *is_new {
        node.start()?
    } else {
        node.resume(&cluster.name, running_cluster)?
    };
    if start != Start::Manual {
        await_membership(config)?;
    }
    let has_changed = *is_new || start == Start::Started;
    if !has_changed {
        tell("Nothing has changed.");
    }
    match start {
        Start::Started => tell("It is a member now. `corosyncctl status` shows the cluster."),
        Start::Manual => tell(node.how_to_start()),
        Start::Running => {}
    }
    Ok(json!({
        "outcome": if has_changed { "applied" } else { "unchanged" },
        "cluster": cluster.name,
        "nodeid": cluster.local.node.get(),
        "name": cluster.local.name,
        "file": node.file.to_string_lossy(),
        "started": start == Start::Started,
        "left_out": left_out,
    }))
}

/// Prints a message. Parts of it come from the other side, which must not be able to control the
/// terminal.
fn tell(message: impl Display) {
    exit::tell(printable(&message.to_string()));
}

fn printable(text: &str) -> String {
    api::escape(text, |letter| api::is_unprintable(letter) && letter != '\n').into_owned()
}

/// Reads one line from standard input. A terminal gets a prompt, and does not echo it.
fn read_invitation() -> Result<InvitationLine, JoinError> {
    let line = invitation::read_hidden().map_err(JoinError::Input)?;
    Ok(InvitationLine::from_text(
        str::from_utf8(&line).unwrap_or_default(),
    )?)
}

/// Fetches and writes the files, unless the machine has them.
fn join(
    invitation: impl FnOnce() -> Result<InvitationLine, JoinError>,
    directory: &Path,
    force: bool,
) -> Result<Installed, JoinError> {
    let line = invitation()?;
    let is_confirmation = line.addresses.is_empty();
    // With `force`, a real invitation renews the files, also those of the same node.
    if (is_confirmation || !force) && !replace::is_vacant(directory) {
        match recognise(&line, directory) {
            Ok(files) => return Ok(files),
            Err(why) if !is_confirmation => {
                let directory = directory.to_owned();
                return Err(JoinError::Occupied { directory, why });
            }
            // Force would not help, so it is not advised.
            Err(why) => tell(format_args!(
                "{} has a configuration {why}",
                directory.display()
            )),
        }
    }
    if is_confirmation {
        return Err(JoinError::NameTaken);
    }
    try_to_write(directory).map_err(|error| JoinError::Directory(directory.to_owned(), error))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| JoinError::Unreachable(format!(" {error}")))?;
    install(directory, runtime.block_on(ask(&line))?)
}

/// The files of an earlier run, if they are those of the invited node. Otherwise what they are.
fn recognise(line: &InvitationLine, directory: &Path) -> Result<Installed, String> {
    let file = config::find(directory);
    let config =
        config::load(&file).map_err(|problems| format!("which cannot be used:\n{problems}"))?;
    if !line.is_for(&config) {
        return Err(format!(
            "in which this machine is {:?} of the cluster {:?}. The invitation is for another name \
             or address, or the cluster has another name or key, or has removed this node.",
            config.cluster.local.name, config.cluster.name
        ));
    }
    Ok(Installed {
        node: NewNode {
            file,
            is_the_systems: directory == Path::new(CONFIG_DIR),
        },
        config,
        left_out: Vec::new(),
        is_new: false,
    })
}

#[cfg(test)]
mod tests;
