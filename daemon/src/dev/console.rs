//! The commands of `corosync dev`, from its prompt, a command line or the script of the demo.

use std::{
    env,
    ffi::OsString,
    io::{self, BufReader, IsTerminal, Write as _},
    os::unix::{net::UnixStream, process::CommandExt},
    path::PathBuf,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use corosync_client::admin::{self, NodeState};

use super::{
    DEFAULT_NAME,
    control::{Action, DaemonState, Node, Snapshot, check_user, socket_address},
    redirect, say, traffic,
};

/// A client of a cluster's supervisor.
#[derive(Debug)]
pub(super) struct Console {
    name: String,
}

/// A line that was typed at the prompt.
#[derive(Debug, Parser)]
#[command(multicall = true, help_template = "{subcommands}")]
struct Line {
    #[command(subcommand)]
    action: Action,
}

impl Console {
    pub(super) fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
        }
    }

    /// Carries out a command. A fault is in effect when this returns, but the nodes may not have
    /// noticed it yet.
    pub(super) fn execute(&self, action: &Action) -> io::Result<()> {
        match action {
            Action::Status => say(describe(&self.request(action)?)),
            Action::Wait => say(describe(&self.wait()?)),
            Action::Send(options) => {
                let kill = |node| self.execute(&Action::Kill { node });
                traffic::run(options, &self.wait()?, kill)?;
            }
            Action::Run { node, command } => {
                let snapshot = self.request(action)?;
                return Err(execute_on(&snapshot, *node, redirect::compile()?, command));
            }
            _ => drop(self.request(action)?),
        }
        Ok(())
    }

    /// Waits for the new cluster, says how to use it, and then reads commands from standard input.
    ///
    /// # Errors
    /// If the cluster does not start.
    pub(super) fn interact(&self) -> io::Result<()> {
        let snapshot = self.wait()?;
        let is_stopped = |node: &Node| node.daemon == DaemonState::Stopped;
        if snapshot.nodes.values().any(is_stopped) {
            return Err(io::Error::other("the cluster did not start"));
        }
        say(self.instructions(&snapshot));
        let input = io::stdin();
        // A background job that reads from its terminal is stopped.
        if rustix::termios::tcgetpgrp(&input).is_ok_and(|group| group != rustix::process::getpgrp())
        {
            return Ok(());
        }
        let mut line = String::new();
        loop {
            if input.is_terminal() {
                let _ = write!(io::stdout(), "{}> ", self.name).and_then(|()| io::stdout().flush());
            }
            line.clear();
            let action = match input.read_line(&mut line) {
                // Ctrl-D. The end of a file or a pipe does not end the cluster, so that a script
                // can start it.
                Ok(0) if input.is_terminal() => Action::Quit,
                Ok(0) | Err(_) => return Ok(()),
                Ok(_) if line.trim().is_empty() => continue,
                Ok(_) => match parse_line(&line) {
                    Ok(action) => action,
                    Err(error) => {
                        say(error.render().to_string().trim_end());
                        continue;
                    }
                },
            };
            match action {
                Action::Quit => return self.execute(&action),
                Action::Run { .. } => say(format_args!(
                    "Use `{} run` in another terminal.",
                    self.command()
                )),
                _ => self
                    .execute(&action)
                    .unwrap_or_else(|error| say(format_args!("error: {error}"))),
            }
        }
    }

    /// Waits until each node that runs has exactly the members that it can reach.
    fn wait(&self) -> io::Result<Snapshot> {
        let start = Instant::now();
        loop {
            match self.request(&Action::Wait) {
                Ok(snapshot) if is_settled(&snapshot) => return Ok(snapshot),
                Ok(snapshot) if start.elapsed() > SETTLE_MAX => {
                    let status = describe(&snapshot);
                    return Err(io::Error::other(format!(
                        "the nodes have not settled after {SETTLE_MAX:?}\n{status}"
                    )));
                }
                // A script may have started the supervisor just now.
                Err(error)
                    if error.kind() != io::ErrorKind::NotFound || start.elapsed() > START_MAX =>
                {
                    return Err(error);
                }
                _ => thread::sleep(Duration::from_millis(25)),
            }
        }
    }

    fn request(&self, action: &Action) -> io::Result<Snapshot> {
        let mut stream = UnixStream::connect_addr(&socket_address(&self.name)?).map_err(|_| {
            let text = format!(
                "no cluster named \"{}\" is running; `{}` starts one",
                self.name,
                self.command()
            );
            io::Error::new(io::ErrorKind::NotFound, text)
        })?;
        check_user(&stream)?;
        stream.write_all((serde_json::to_string(action)? + "\n").as_bytes())?;
        let answer: Result<_, String> = serde_json::from_reader(BufReader::new(stream))
            .map_err(|_| io::Error::other("the cluster has stopped without an answer"))?;
        answer.map_err(io::Error::other)
    }

    fn command(&self) -> String {
        if self.name == DEFAULT_NAME {
            dev_command()
        } else {
            format!("{} --name {}", dev_command(), self.name)
        }
    }

    fn instructions(&self, snapshot: &Snapshot) -> String {
        let name = &self.name;
        let command = self.command();
        let last = snapshot.nodes.len();
        format!(
            "The cluster is running. Its logs and configuration files are in {directory}.

{status}

Connect a client to node {last}:
  COROSYNC_INSTANCE={name}{last} PROGRAM
      for the Rust and Python clients, libevs and corosyncctl
  {command} run {last} PROGRAM
      for those, for curl, and for corosync's own C libraries such as libcpg

Type a command here, or run `{command} COMMAND` in another terminal:
  kill {last}, stop {last}, restart {last}, pause {last}, resume {last}, partition {last}, heal,
  send, wait, status, help, quit

Ctrl-C stops the cluster and removes its files.",
            directory = snapshot.directory.display(),
            status = describe(snapshot),
        )
    }
}

/// `corosync dev` for a shell. After `cargo run`, the name alone is not on the path, or is the
/// distribution's daemon.
pub(super) fn dev_command() -> String {
    let program = std::env::current_exe().unwrap_or_else(|_| "corosync".into());
    let quoted = program.display().to_string().replace('\'', r"'\''");
    format!("'{quoted}' dev")
}

/// Parses a command as it is typed at the prompt.
pub(super) fn parse_line(line: &str) -> Result<Action, clap::Error> {
    Ok(Line::try_parse_from(line.split_whitespace())?.action)
}

/// Replaces this process with a client of the node. Returns only if that fails.
fn execute_on(snapshot: &Snapshot, node: u32, library: PathBuf, command: &[OsString]) -> io::Error {
    let mut preload = library.into_os_string();
    if let Some(others) = env::var_os("LD_PRELOAD") {
        preload = [others, preload].join(":".as_ref());
    }
    let (program, arguments) = command.split_first().expect("clap requires a program");
    let instance = &snapshot.nodes[&node].instance;
    let error = Command::new(program)
        .args(arguments)
        .env("COROSYNC_INSTANCE", instance)
        .env("LD_PRELOAD", preload)
        .exec();
    io::Error::other(format!("cannot run {}: {error}", program.display()))
}

fn is_settled(snapshot: &Snapshot) -> bool {
    let mut running = snapshot.nodes.values().filter(|node| node.is_running());
    running.all(|node| {
        let Some(state) = state_of(node) else {
            return false;
        };
        let expected = node
            .side
            .iter()
            .filter(|other| snapshot.nodes[other].is_running());
        // Quorum follows the view, once the node has a lease.
        let awaits_quorum = state.quorum.is_some_and(|votes| {
            let has_votes =
                votes.total >= votes.needed && votes.cause != Some(api::QuorumCause::Bootstrap);
            votes.is_changing || has_votes && !state.view.is_quorate
        });
        state.ring.waits_for.is_none() && !awaits_quorum && expected.eq(&state.view.members)
    })
}

/// One line for each node.
fn describe(snapshot: &Snapshot) -> String {
    let mut lines = Vec::new();
    for (id, node) in &snapshot.nodes {
        let mut line = match node.daemon {
            DaemonState::Running => format!("node {id}: {}", describe_view(node)),
            DaemonState::Paused => format!("node {id}: paused"),
            DaemonState::Stopped => format!("node {id}: stopped"),
        };
        let mut cut_off: Vec<u32> = snapshot.nodes.keys().copied().collect();
        cut_off.retain(|other| !node.side.contains(other));
        if !cut_off.is_empty() {
            line += &format!(", cut off from {}", list(&cut_off));
        }
        lines.push(line);
    }
    lines.join("\n")
}

fn describe_view(node: &Node) -> String {
    let view = state_of(node).map(|state| state.view);
    match view.filter(|view| !view.members.is_empty()) {
        Some(view) if view.is_quorate => format!("members {}, quorate", list(&view.members)),
        Some(view) => format!("members {}, no quorum", list(&view.members)),
        None => "starting".to_owned(),
    }
}

fn list(nodes: &[u32]) -> String {
    let nodes: Vec<String> = nodes.iter().map(u32::to_string).collect();
    nodes.join(",")
}

fn state_of(node: &Node) -> Option<NodeState> {
    admin::Client::new(Some(&node.instance), Duration::from_secs(5))
        .node()
        .ok()
}

/// How long `wait` waits for a supervisor to appear, and for the nodes.
const START_MAX: Duration = Duration::from_secs(20);
const SETTLE_MAX: Duration = Duration::from_secs(120);
