//! The command line and the exit status of the daemon.

use std::{
    fmt::Display,
    io::{self, Write as _},
    path::PathBuf,
    process::ExitCode,
};

use clap::{Parser, Subcommand};
use config::FileChoice;
use services::event::{NodeEvent, StopCause};

/// The cluster daemon: membership, quorum and totally ordered messages for a group of nodes.
///
/// Without -f, the daemon runs in the background. The command ends with status 0 when the daemon has started, or with
/// the exit status of the daemon when it has failed. A daemon that has started answers programs on this machine. It may
/// still wait for the address of this node, or for other nodes.
#[derive(Debug, Parser)]
#[command(name = "corosync", disable_version_flag = true, args_conflicts_with_subcommands = true)]
// The unit file and the administrator may both give an option. As with corosync, the last one counts.
#[command(args_override_self = true)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct Cli {
    /// Stay in the foreground, as a service manager needs it.
    #[arg(short = 'f')]
    pub(crate) foreground: bool,

    /// The process that the daemon starts for the background has this option.
    #[arg(long = DETACHED, hide = true)]
    pub(crate) detached: bool,

    /// The configuration file.
    ///
    /// Default: the file that the environment variable COROSYNC_MAIN_CONFIG_FILE names. If it is not set:
    /// /etc/corosync/corosync.toml, or /etc/corosync/corosync.conf if corosync.toml does not exist.
    #[arg(short = 'c', value_name = "FILE")]
    config: Option<PathBuf>,

    /// The file for the process id of the daemon. The daemon removes it when it ends.
    ///
    /// Default in the background: /run/corosync.pid. In the foreground, a file is written only with this option.
    #[arg(short = 'l', value_name = "FILE")]
    pub(crate) pid_file: Option<PathBuf>,

    /// Check the configuration file and exit.
    #[arg(short = 't')]
    pub(crate) test: bool,

    /// Print the version.
    #[arg(short = 'v', long = "version")]
    pub(crate) version: bool,

    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// What the binary can do instead of running the daemon.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a demonstration cluster on this machine, then remove it.
    ///
    /// Takes a few seconds. Needs no root privileges and no configuration.
    Demo {
        /// Number of nodes, 2 to 8.
        #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=8))]
        nodes: u8,
    },
    /// Make this machine a node of a cluster.
    ///
    /// `corosyncctl node add`, on a node of the cluster, prints the whole command. This machine gets its configuration
    /// and the key of the cluster from that node, and then starts the daemon if systemd runs.
    Join {
        /// The invitation. It works once.
        invitation: String,

        /// The directory for the configuration. The key goes to the path that the configuration names.
        #[arg(long, value_name = "DIRECTORY", default_value = CONFIG_DIR)]
        directory: PathBuf,

        /// Replace the configuration of another cluster. The old file is kept.
        #[arg(long)]
        force: bool,
    },
}

impl Cli {
    /// The configuration file to use, and how it was chosen.
    pub(crate) fn config_file(&self) -> (PathBuf, FileChoice) {
        let variable = || std::env::var_os("COROSYNC_MAIN_CONFIG_FILE").filter(|name| !name.is_empty());
        match self.config.clone().or_else(|| variable().map(PathBuf::from)) {
            Some(named) => (named, FileChoice::Named),
            None => (config::find(CONFIG_DIR.as_ref()), FileChoice::Found),
        }
    }
}

/// The name of the option for the process in the background.
pub(crate) const DETACHED: &str = "detached";

/// Default directory of the configuration file.
pub(crate) const CONFIG_DIR: &str = "/etc/corosync";

const EXIT_STATUS: &str = "\
Exit status:
  0   the node left the cluster, the daemon has started in the background, or the configuration file is valid
  1   `demo` or `join` failed
  2   invalid command line
  8   invalid configuration file; all errors are printed to standard error
  13  the IPC server for local clients cannot start
  15  a system call that the daemon needs has failed
  18  this node's address or an IPC socket name is already in use
  30  another live node of the cluster uses this node id
  31  the node was killed (`corosync-cfgtool -k`)
  32  the memory of this machine was set back to a snapshot, or copied: start the daemon again
  33  the node has left the cluster to restart (`corosyncctl restart`): start the daemon again";

/// Prints a line to standard error. A reader that has closed the pipe is no failure, as in `corosync -t 2>&1 | head`.
pub(crate) fn tell(line: impl Display) {
    let _ = writeln!(io::stderr(), "{line}");
}

/// Exit status of the daemon. Where corosync has the same status, the number is the same.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[repr(u8)]
pub(crate) enum Exit {
    /// The node left the ring, or the check or demonstration succeeded.
    Done = 0,
    /// The demonstration, or an attempt to join a cluster, failed.
    Failed = 1,
    /// The configuration file is invalid.
    Config = 8,
    /// The IPC server cannot start.
    Ipc = 13,
    /// A system call that the daemon needs has failed.
    System = 15,
    /// The node's address or an IPC socket name is in use: a daemon probably runs already.
    Running = 18,
    /// Another running node has this node's number.
    DuplicateNode = 30,
    /// A client killed this node with `corosync-cfgtool -k`.
    Killed = 31,
    /// This incarnation is a copy; another one must start.
    Copied = 32,
    /// The node left the ring, and the service manager must start it again.
    Restart = 33,
}

impl Exit {
    /// The event that reports this exit.
    pub(crate) fn event(self) -> NodeEvent {
        let cause = match self {
            Self::Done => StopCause::Asked,
            Self::Killed => StopCause::Killed,
            Self::DuplicateNode => StopCause::DuplicateNode,
            Self::Copied => StopCause::Copied,
            Self::Restart => StopCause::Restarts,
            Self::Running => StopCause::PortTaken,
            Self::Failed | Self::Config | Self::Ipc | Self::System => StopCause::Failed,
        };
        NodeEvent::Stopped { cause, status: self as u8 }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}
