//! `corosync dev`: a cluster on this machine to develop clients against, with faults on command.
//!
//! The [`supervisor`] owns the daemons, and serves one request at a time on a socket. The [`console`] is its client, both at the
//! prompt and in `corosync dev COMMAND`. It does all the waiting, so the supervisor is always ready for the next command or signal.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a command of its own"
)]

pub(crate) mod cluster;
mod console;
mod supervisor;

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io::{self, Write as _},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixStream},
    },
    path::PathBuf,
};

use clap::{Args, Subcommand};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use serde::{Deserialize, Serialize};

use self::console::Console;
use crate::exit::{Exit, tell};

/// The arguments of `corosync dev`.
#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Number of nodes, 1 to 9.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: u8,

    /// The name of the cluster, so that several can run at once. Its nodes are the instances NAME1, NAME2, and so on.
    #[arg(long, global = true, default_value = DEFAULT_NAME, value_parser = parse_name)]
    name: String,

    #[command(subcommand)]
    action: Option<Action>,
}

/// A command to a running cluster.
#[derive(Clone, Debug, Deserialize, Serialize, Subcommand)]
enum Action {
    /// Show each node with its membership and quorum.
    Status,
    /// Wait until the nodes have started or noticed the last fault, then show the status.
    Wait,
    /// Crash the daemon of a node (SIGKILL).
    Kill { node: u32 },
    /// Shut down the daemon of a node cleanly.
    Stop { node: u32 },
    /// Start the daemon of a node again. A running daemon is shut down first.
    Restart { node: u32 },
    /// Freeze the daemon of a node (SIGSTOP). Its clients keep running.
    Pause { node: u32 },
    /// Let a paused daemon continue.
    Resume { node: u32 },
    /// Split the network, as in "partition 3" or "partition 1,2 3,4". The other nodes form one more side.
    Partition {
        /// The nodes of one side, separated by commas.
        #[arg(required = true, value_name = "NODES", value_parser = parse_side)]
        sides: Vec<Side>,
    },
    /// End the partition.
    Heal,
    /// Run a program as a client of a node. Not available at the prompt.
    Run {
        node: u32,
        /// The program and its arguments.
        #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
        #[serde(skip)]
        command: Vec<OsString>,
    },
    /// Stop all nodes and remove their files.
    Quit,
}

/// Nodes that can reach each other.
type Side = Vec<u32>;

/// The supervisor's answer to each [`Action`]: the state after it.
#[derive(Debug, Default, Deserialize, Serialize)]
struct Snapshot {
    directory: PathBuf,
    nodes: BTreeMap<u32, Node>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Node {
    instance: String,
    /// `None` if the daemon does not run.
    pid: Option<u32>,
    is_paused: bool,
    /// The nodes that the network lets it reach, including itself.
    side: Side,
}

/// Starts a cluster, or sends a command to one.
pub(crate) fn run(
    Options {
        nodes,
        name,
        action,
    }: Options,
) -> Exit {
    let result = match action {
        None => supervisor::run(&name, nodes),
        Some(action) => Console::new(&name).execute(&action),
    };
    result.map_or_else(
        |error| {
            tell(format_args!("corosync dev: {error}"));
            Exit::Failed
        },
        |()| Exit::Done,
    )
}

/// The supervisor's socket. It is abstract, so that it disappears with the process.
fn socket_address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("corosync-dev-{name}"))
}

/// All users can bind an abstract socket and connect to one, so both ends check the other.
fn check_user(stream: &UnixStream) -> io::Result<()> {
    match getsockopt(stream, PeerCredentials)?.uid() {
        uid if uid == rustix::process::geteuid().as_raw() => Ok(()),
        uid => Err(io::Error::other(format!(
            "the cluster belongs to user {uid}; choose another --name"
        ))),
    }
}

/// Prints a line. A closed pipe does not stop the cluster.
fn say(line: impl std::fmt::Display) {
    let _ = writeln!(io::stdout(), "{line}");
}

fn parse_name(name: &str) -> Result<String, &'static str> {
    let is_plain = name
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || character == '_');
    if is_plain && (1..=30).contains(&name.len()) {
        Ok(name.to_owned())
    } else {
        Err("use 1 to 30 letters, digits and \"_\"")
    }
}

fn parse_side(nodes: &str) -> Result<Side, std::num::ParseIntError> {
    nodes.split(',').map(str::parse).collect()
}

const DEFAULT_NAME: &str = "dev";

/// The library that `corosync dev run` preloads, in the cluster's directory.
const REDIRECT: &str = "redirect.so";
