//! `corosync-arbiter`: the program on the third machine.

#![forbid(unsafe_code)]

mod disk;
mod join;
mod port;
mod record_file;
mod service;
mod store;

use std::{
    env,
    io::{self, Write as _},
    net::SocketAddr,
    path::PathBuf,
    process::ExitCode,
};

use arbiter::Invitation;
use clap::{Parser, Subcommand};

use self::store::Store;

/// Give clusters a tie-breaking vote, so that one of two nodes can keep quorum.
#[derive(Debug, Parser)]
#[command(name = "corosync-arbiter", version)]
#[command(after_help = EXIT_STATUS)]
struct Options {
    #[command(subcommand)]
    command: Command,

    /// The directory for the invitations and the records. It must be writable and persistent.
    ///
    /// For the default directory, the commands need root.
    #[arg(
        long,
        global = true,
        value_name = "DIRECTORY",
        default_value = "/var/lib/corosync-arbiter"
    )]
    state_dir: PathBuf,
}

const EXIT_STATUS: &str = "\
Exit status:
  0  success
  1  failure
  2  invalid command line";

#[derive(Debug, Subcommand)]
enum Command {
    /// Serve one more cluster: read the invitation from `corosyncctl arbiter add`.
    ///
    /// If this machine has that key already, nothing changes, and the command succeeds.
    Join {
        /// Print one JSON object, with the field `outcome`, or with `error` and `code`.
        #[arg(long)]
        json: bool,
    },
    /// List the clusters that were joined, with the ids of their keys.
    List,
    /// Stop serving a cluster, and delete its key and its record.
    Leave {
        /// The name of the cluster, or the id of its key.
        name: String,
    },
    /// Run the service in the foreground. It needs no privileges.
    ///
    /// It also serves the invitations in the environment variable COROSYNC_ARBITER_INVITATIONS.
    Serve {
        /// The address and UDP port. Default: port 5404 of all IPv4 and IPv6 addresses.
        #[arg(long, value_name = "ADDRESS:PORT")]
        listen: Option<SocketAddr>,
    },
}

fn main() -> ExitCode {
    let Options { command, state_dir } = Options::parse();
    // A failed write cannot be reported anywhere.
    match run(command, Store(state_dir)) {
        Ok(text) => io::stdout()
            .write_all(text.as_bytes())
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS),
        Err(error) => {
            let _ = writeln!(io::stderr(), "corosync-arbiter: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns the output.
fn run(command: Command, store: Store) -> Result<String, String> {
    let failed = |error| store.explain(&error);
    let row = |it: &Invitation| format!("{}  {}\n", it.key.id(), it.cluster());
    match command {
        Command::Join { json } => join::run(&store, json),
        Command::List => {
            let mut stored = store.read().map_err(failed)?;
            for key in stored.invitations.iter().map(|it| it.key.id()) {
                if let Err(fault) = store.read_record(key) {
                    let path = store.record_path(key);
                    stored.errors.push(format!("{}: {fault}", path.display()));
                }
            }
            let errors = stored
                .errors
                .iter()
                .map(|error| format!("unusable: {error}\n"));
            Ok(stored.invitations.iter().map(row).chain(errors).collect())
        }
        Command::Leave { name } => {
            let stored = store.read().map_err(failed)?;
            let mut found = stored.invitations;
            found.retain(|it| it.cluster() == name || it.key.id().to_string() == name);
            match &found[..] {
                [] if stored.errors.is_empty() => Ok(format!(
                    "Nothing has changed: this machine is no arbiter of a cluster {name:?}.\n"
                )),
                // One of the unusable files may be the cluster's.
                [] => Err(format!(
                    "there is no usable cluster {name:?}: `corosync-arbiter list` shows all"
                )),
                [one] => {
                    store.remove(one).map_err(failed)?;
                    Ok(format!(
                        "This machine is no longer an arbiter of the cluster \"{}\".\n",
                        one.cluster()
                    ))
                }
                all => Err(format!(
                    "several clusters have that name: give the id of the key, which `corosyncctl \
                     arbiter list` shows on a node\n{}",
                    all.iter().map(row).collect::<String>().trim_end()
                )),
            }
        }
        Command::Serve { listen } => {
            let log = tracing_subscriber::fmt()
                .with_writer(io::stderr)
                .with_ansi(false)
                .with_target(false);
            // The journal has its own time stamps.
            if env::var_os("JOURNAL_STREAM").is_some() {
                log.without_time().init();
            } else {
                log.init();
            }
            match service::run(store, listen)? {}
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Options>("arbiter/corosync-arbiter.8");
    }
}
