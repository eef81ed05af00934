//! `corosyncctl`: inspects and manages the cluster. Every command can print text or JSON.
//!
//! It complements corosync's own tools, which are in [`crate::compat`].

mod addresses;
mod admit;
mod arbiter;
mod claims;
mod command;
mod config;
mod convert;
mod doctor;
mod facts;
mod findings;
mod force;
mod help;
mod history;
mod html_report;
mod init;
mod key;
mod lock;
mod node;
mod quorum;
mod restart;
mod status;
mod style;
mod takeover;
mod top;
mod what_if;

use std::{
    io::{self, Write},
    process::ExitCode,
};

use api::ClaimKind;
use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use serde_json::json;

use self::{
    arbiter::Arbiter,
    config::Config,
    convert::Convert,
    history::History,
    html_report::Report,
    init::Init,
    key::Key,
    lock::{GuardedJob, Lock},
    node::Node,
    restart::Restart,
    takeover::Takeover,
    top::Top,
    what_if::WhatIf,
};
use crate::{ErrorCode, Failure, local_daemon::Daemon, say};

/// Inspect and manage the cluster.
#[derive(Debug, Parser)]
#[command(name = "corosyncctl", version)]
struct Options {
    #[command(subcommand)]
    command: Command,

    /// Print JSON.
    ///
    /// It is one object, whose field `format_version` is 1. Later releases with this number may add
    /// fields, but do not remove, rename or retype any. An error has the fields `error`, a text, and
    /// `code`, a stable name for its kind.
    #[arg(long, global = true)]
    json: bool,

    #[command(flatten)]
    daemon: Daemon,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show membership, quorum and link status.
    ///
    /// Works with the original corosync, too.
    Status(status::Options),
    /// Check cluster health and suggest fixes.
    ///
    /// Changes nothing, and works with the original corosync, too.
    Doctor,
    /// Monitor nodes, links, traffic and clients in real time.
    Top(Top),
    /// Explain quorum, simulate node failures, or force quorum.
    #[command(subcommand)]
    Quorum(Quorum),
    /// Show incidents with their causes, and the events of all nodes.
    History(History),
    /// Export the history as an HTML page with a timeline.
    Report(Report),
    /// Generate shell completions.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Reload the configuration files on all nodes, atomically.
    Reload,
    /// Restart the daemons one at a time, for a rolling upgrade.
    Restart(Restart),
    /// Run a command on one node at a time.
    ///
    /// Waits for a cluster-wide lock, without limit unless --timeout is given. The command gets a
    /// fencing token in COROSYNC_LOCK_TOKEN, and is killed if the lock is lost. Exits with the
    /// command's status, 73 if another process has the lock, or 75 after a loss.
    Lock(Lock),
    /// Run a command as the leader of an election.
    ///
    /// Like `lock`. Other programs can ask for the leader and its value, or watch them. A lock and
    /// an election with the same name do not exclude each other.
    Elect(Lock),
    /// Run a command while it is in the service registry.
    ///
    /// The command keeps running while the daemon restarts, and is then registered again.
    Register(GuardedJob),
    /// Print the value of an election's leader.
    ///
    /// Prints its process and node if it has no value. Exits with status 69 if there is no leader.
    Leader(claims::Leader),
    /// List your locks, leaders and registry entries, and who waits.
    Claims(claims::Options),
    /// Create a new cluster with this machine as its first node.
    ///
    /// Writes the key and the configuration, and starts the daemon.
    Init(Init),
    /// List, add, remove, readdress, rename or admit nodes.
    #[command(subcommand)]
    Node(Node),
    /// List, add or remove arbiters, the third vote for two nodes.
    #[command(subcommand)]
    Arbiter(Arbiter),
    /// Show the configuration, or change it on all nodes at once.
    #[command(subcommand)]
    Config(Config),
    /// Rotate the cluster key, or show which key each node uses.
    #[command(subcommand)]
    Key(Key),
    /// Convert corosync.conf to corosync.toml, or back.
    Convert(Convert),
    /// Migrate a running cluster from corosync, or roll back.
    ///
    /// Resources keep running. Requires ssh access as root to all nodes.
    Takeover(Takeover),
}

#[derive(Debug, Subcommand)]
enum Quorum {
    /// Explain why this partition is quorate or not, which votes are present and missing, and which
    /// node would restore quorum.
    Explain,
    /// Simulate the loss or return of nodes or the quorum device.
    ///
    /// Shows quorum for the remaining nodes, and for the lost nodes in case they are only
    /// partitioned (split brain).
    WhatIf(WhatIf),
    /// Continue without the absent nodes. Only safe if they are certainly powered off.
    ///
    /// The members have quorum at once, as with `corosync-quorumtool -e`. Nodes that return get
    /// their votes back. Force ends when all are back, with a reload, or when all members have
    /// restarted. If the absent nodes run or start out of reach of the members, both sides can have
    /// quorum (split brain).
    Force(force::Options),
}

/// Exit status of a command that has printed its result.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Exit {
    Done = 0,
    Failed = 1,
    NotQuorate = 3,
    Unfinished = 4,
    Unknown = 5,
    Config = 8,
    Warned = 10,
    Critical = 11,
}

/// Runs the tool with the arguments of this process.
pub fn main() -> ExitCode {
    if let Some(result) = lock::watchdog::run_if_asked() {
        return conclude(result, false);
    }
    let parsed = help::grouped(Options::command())
        .try_get_matches()
        .and_then(|matches| Options::from_arg_matches(&matches));
    let options = parsed.unwrap_or_else(|error| {
        // Parsing has failed, so look for the option by hand. A script expects JSON for this error,
        // too.
        if error.use_stderr() && std::env::args_os().any(|argument| argument == "--json") {
            let text = error.to_string();
            print_error(
                ErrorCode::Usage,
                text.lines()
                    .next()
                    .unwrap_or_default()
                    .trim_start_matches("error: "),
            );
        }
        error.exit()
    });
    conclude(run(&options).map(|exit| exit as u8), options.json)
}

fn conclude(result: Result<u8, Failure>, as_json: bool) -> ExitCode {
    match result {
        Ok(code) => ExitCode::from(code),
        Err(Failure {
            message,
            code,
            kind,
        }) => {
            if !message.is_empty() {
                complain(as_json, kind, &message);
            }
            ExitCode::from(code)
        }
    }
}

fn complain(as_json: bool, code: ErrorCode, message: &str) {
    if as_json {
        print_error(code, message);
    }
    // The message may quote an argument or another node, and must not control the terminal.
    let message = message.replace(
        |letter: char| api::is_unprintable(letter) && letter != '\n' && letter != '\t',
        " ",
    );
    say(&format!("corosyncctl: {message}"));
}

fn print_error(code: ErrorCode, message: &str) {
    // A failed write cannot be reported anywhere.
    let _ = print_json(&json!({ "error": message, "code": code }));
}

fn run(options: &Options) -> Result<Exit, Failure> {
    let daemon = &options.daemon;
    match &options.command {
        Command::Convert(convert) => convert::run(convert, options.json),
        Command::Takeover(takeover) => takeover::run(takeover, options.json),
        Command::Completions { shell } => {
            let mut command = Options::command();
            // Generate into memory, because clap_complete panics if it cannot write, as to a closed
            // pipe.
            let mut text = Vec::new();
            clap_complete::generate(*shell, &mut command, "corosyncctl", &mut text);
            io::stdout().write_all(&text)?;
            Ok(Exit::Done)
        }
        Command::History(history) => history::run(history, daemon, options.json),
        Command::Report(report) => html_report::run(report, daemon, options.json),
        Command::Doctor => doctor::run(daemon, options.json),
        Command::Top(top) => top::run(top, daemon, options.json),
        Command::Reload => command::reload(daemon, options.json),
        Command::Restart(restart) => restart::run(restart, daemon, options.json),
        Command::Lock(lock) => lock::run(lock, ClaimKind::Lock, daemon),
        Command::Elect(lock) => lock::run(lock, ClaimKind::Election, daemon),
        Command::Register(job) => lock::register(job, daemon),
        Command::Leader(leader) => claims::leader(leader, daemon, options.json),
        Command::Claims(claims) => claims::run(claims, daemon, options.json),
        Command::Init(init) => init::run(init, daemon, options.json),
        Command::Node(node) => node::run(node, daemon, options.json),
        Command::Arbiter(arbiter) => arbiter::run(arbiter, daemon, options.json),
        Command::Config(config) => config::run(config, daemon, options.json),
        Command::Key(key) => key::run(key, daemon, options.json),
        Command::Status(status) => status::run(status, daemon, options.json),
        Command::Quorum(Quorum::Force(force)) => force::run(force, daemon, options.json),
        Command::Quorum(Quorum::Explain) => quorum::explain(daemon, options.json),
        Command::Quorum(Quorum::WhatIf(what_if)) => quorum::what_if(what_if, daemon, options.json),
    }
}

fn exit(quorate: bool) -> Exit {
    if quorate {
        Exit::Done
    } else {
        Exit::NotQuorate
    }
}

fn print(as_json: bool, json: &impl serde::Serialize, text: &str) -> io::Result<()> {
    if as_json {
        print_json(json)
    } else {
        write!(anstream::stdout(), "{text}")
    }
}

/// Prints the fields of a struct or a map, after the version of the format. That changes only if a
/// field is removed, renamed or retyped: see `docs/reference/stability.md`.
fn print_json(fields: &impl serde::Serialize) -> io::Result<()> {
    #[derive(serde::Serialize)]
    struct Document<T> {
        format_version: u32,
        #[serde(flatten)]
        fields: T,
    }
    writeln!(
        io::stdout(),
        "{}",
        serde_json::to_string_pretty(&Document {
            format_version: 1,
            fields
        })?
    )
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_manual_page_is_up_to_date() {
        manual::check::<super::Options>("corosyncctl.8");
    }
}
