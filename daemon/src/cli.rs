//! The command line of the daemon.

use std::path::PathBuf;

use clap::{Parser, Subcommand};
use config::FileChoice;

/// Cluster membership, quorum and ordered messaging for high-availability clusters.
///
/// Without -f, the daemon runs in the background: the command exits with status 0 once the daemon
/// has started, or with the daemon's exit status if it fails. A started daemon serves local
/// clients, but may still be waiting for this node's address or for other nodes.
#[derive(Debug, Parser)]
#[command(
    name = "corosync",
    disable_version_flag = true,
    args_conflicts_with_subcommands = true
)]
// The unit file and the administrator may both set an option. As in corosync, the last one wins.
#[command(args_override_self = true)]
#[command(after_help = EXIT_STATUS)]
pub(crate) struct Cli {
    /// Run in the foreground, for example under a service manager.
    #[arg(short = 'f')]
    pub(crate) foreground: bool,

    /// Set on the background process that the daemon spawns.
    #[arg(long = DETACHED, hide = true)]
    pub(crate) detached: bool,

    /// The configuration file.
    ///
    /// Defaults to $COROSYNC_MAIN_CONFIG_FILE if that is set, otherwise to
    /// /etc/corosync/corosync.toml, or to /etc/corosync/corosync.conf if corosync.toml does not
    /// exist.
    ///
    /// If the file name ends in .toml or .conf, it determines the syntax of the file. Otherwise the
    /// first line of the file determines it.
    #[arg(short = 'c', value_name = "FILE")]
    config: Option<PathBuf>,

    /// The PID file. It is written after startup, and removed when the daemon exits.
    ///
    /// Defaults to /run/corosync.pid in the background. In the foreground, no PID file is written
    /// without this option. Several daemons on one machine need a file each.
    #[arg(short = 'l', value_name = "FILE")]
    pub(crate) pid_file: Option<PathBuf>,

    /// Check the configuration file and exit.
    ///
    /// All errors are printed to standard error, each with file, line and column.
    #[arg(short = 't')]
    pub(crate) test: bool,

    /// Print the version.
    #[arg(short = 'v', long = "version")]
    pub(crate) version: bool,

    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

/// Subcommands that do not run the daemon.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a temporary demo cluster on this machine.
    ///
    /// Shows ordered messaging, a node failure and a rejoin. Takes a few seconds, and needs neither
    /// root nor a configuration.
    Demo {
        /// Number of nodes, 2 to 8.
        #[arg(long, value_name = "N", default_value_t = 3)]
        #[arg(value_parser = clap::value_parser!(u8).range(2..=8))]
        nodes: u8,
    },
    /// Run a cluster on this machine to develop clients against, or inject a fault into it.
    ///
    /// Without a command, this starts the cluster and runs until Ctrl-C. It needs neither root nor
    /// a configuration. The commands can be typed at its prompt, or given from another terminal or
    /// a script.
    Dev(crate::dev::Options),
    /// Join this machine to an existing cluster.
    ///
    /// Run `corosyncctl node add` on a cluster node to get an invitation. This command asks for it,
    /// or reads it from standard input. It then downloads the configuration and the cluster key
    /// from that node, and starts the daemon if systemd is running.
    ///
    /// If this machine is the invited node already, it keeps its files, and the command succeeds.
    Join {
        /// Refused, with advice: it is probably an invitation.
        #[arg(hide = true)]
        arguments: Vec<String>,

        /// The directory for the configuration file and the cluster key.
        ///
        /// With a directory other than the default, the daemon is not started. Its state directory
        /// is then `state` in that directory.
        #[arg(long, value_name = "DIRECTORY", default_value = CONFIG_DIR)]
        directory: PathBuf,

        /// Replace an existing configuration, keeping the old file as a backup.
        #[arg(long)]
        force: bool,

        /// Print one JSON object, with the field `outcome`, or with `error` and `code`.
        #[arg(long)]
        json: bool,
    },
}

impl Cli {
    /// The configuration file to use, and how it was chosen.
    #[expect(clippy::disallowed_methods, reason = "runs before the loop")]
    pub(crate) fn config_file(&self) -> (PathBuf, FileChoice) {
        let variable =
            || std::env::var_os("COROSYNC_MAIN_CONFIG_FILE").filter(|name| !name.is_empty());
        match self
            .config
            .clone()
            .or_else(|| variable().map(PathBuf::from))
        {
            Some(named) => (named, FileChoice::Named),
            None => (config::find(CONFIG_DIR.as_ref()), FileChoice::Found),
        }
    }
}

/// The hidden option that marks the background process.
pub(crate) const DETACHED: &str = "detached";

/// Default directory of the configuration file.
pub(crate) const CONFIG_DIR: &str = "/etc/corosync";

const EXIT_STATUS: &str = "\
Exit status:
  0   success, or the node left the cluster
  1   `demo`, `dev` or `join` failed
  2   invalid command line
  8   invalid configuration file; all errors are printed to standard error
  13  the IPC server for local clients cannot start
  15  a required system call failed
  18  this node's address or an IPC socket name is already in use
  30  another live node of the cluster uses this node id
  31  the node was killed (`corosync-cfgtool -k`)
  32  restored from a memory snapshot, or cloned: restart the daemon
  33  the node left the cluster for `corosyncctl restart`: restart the daemon
  34  others may count on a reset by diskless sbd: do not restart the daemon";

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Cli>("corosync.8");
    }
}
