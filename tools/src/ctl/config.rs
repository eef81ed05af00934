//! `corosyncctl config`: shows the configuration, and changes the files of all nodes at once.

mod editor;
mod file;

use std::fmt::Display;

use clap::{Args, Subcommand};
use config::edit::{ConfigText, EditError};
use serde_json::json;

pub(super) use self::file::{File, NodeEntry};
use super::{Exit, command, print};
use crate::{ErrorCode, Failure, local_daemon::Daemon};

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Print the configuration file of this node's daemon.
    Show,
    /// Print the value of a key that this node uses, also if it is a default.
    Get {
        /// The key with its section, as in corosync.toml(5).
        key: String,
    },
    /// Set a key on all nodes, and apply it. Example: `corosyncctl config set totem.token 8000`.
    Set {
        /// The key with its section, as in corosync.toml(5).
        key: String,
        /// The value, without TOML quoting.
        value: String,
        #[command(flatten)]
        force: Force,
    },
    /// Remove a key on all nodes, restoring its default.
    Unset {
        /// The key with its section.
        key: String,
        #[command(flatten)]
        force: Force,
    },
    /// Edit the configuration file in $EDITOR, then distribute and apply it.
    Edit {
        #[command(flatten)]
        force: Force,
    },
}

/// The `--force` option of commands that need quorum.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Force {
    /// Declare that the absent nodes are powered off. The change then needs no quorum, and the
    /// present nodes get it. If an absent node still runs, this can cause split brain.
    #[arg(id = "force", long = "force")]
    pub(crate) is_set: bool,
}

pub(super) fn run(config: &Config, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    match config {
        Config::Show => show(daemon, as_json),
        Config::Get { key } => get(daemon, key, as_json),
        Config::Set { key, value, force } => {
            change(daemon, *force, as_json, |text| text.set(key, value))
        }
        Config::Unset { key, force } => change(daemon, *force, as_json, |text| text.unset(key)),
        Config::Edit { force } => editor::edit(daemon, *force, as_json),
    }
}

fn show(daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let File { path, text, .. } = File::read_only(daemon)?;
    let text = text.as_str();
    print(as_json, &json!({ "file": path, "text": text }), text)?;
    Ok(Exit::Done)
}

fn change(
    daemon: &Daemon,
    force: Force,
    as_json: bool,
    edit: impl FnOnce(&mut ConfigText) -> Result<(), EditError>,
) -> Result<Exit, Failure> {
    let mut file = File::read(daemon)?;
    edit(&mut file.text).map_err(refused)?;
    if let Some(exit) = file.refuse_local(as_json) {
        return Ok(exit);
    }
    match file.distribute(daemon, force, as_json)? {
        Some(exit) => Ok(exit),
        None => report(daemon, as_json, file.who_uses_it()),
    }
}

/// Prints the value in use.
fn get(daemon: &Daemon, key: &str, as_json: bool) -> Result<Exit, Failure> {
    config::edit::check_key(key).map_err(refused)?;
    let unset = || {
        Failure::new(format_args!(
            "{key} is not set; corosync.toml(5) describes what applies then"
        ))
    };
    let value = daemon.admin().setting(key)?.ok_or_else(unset)?;
    let setting = json!({ "key": key, "value": value });
    print(as_json, &setting, &format!("{value}\n"))?;
    Ok(Exit::Done)
}

/// An invalid change or a failed precondition. Nothing has changed.
pub(super) fn refused(error: impl Display) -> Failure {
    Failure::with_code(error, Exit::Config as u8)
}

/// What the command should create exists, but differs. Nothing has changed.
pub(super) fn conflict(difference: impl Display) -> Failure {
    refused(difference).of_kind(ErrorCode::Conflict)
}

/// Prints that a change was made, and what of it is not in effect yet.
pub(super) fn report(daemon: &Daemon, as_json: bool, text: &str) -> Result<Exit, Failure> {
    command::tell_applied(daemon, text, "each node", as_json)
}
