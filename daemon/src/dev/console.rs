//! The commands of `corosync dev`, from its prompt or from a command line.

use std::{
    env,
    ffi::OsString,
    io::{self, BufReader, IsTerminal, Write as _},
    os::unix::{net::UnixStream, process::CommandExt},
    process::Command,
    thread,
    time::{Duration, Instant},
};

use clap::Parser;
use corosync_client::admin::{self, NodeState};

use super::{Action, DEFAULT_NAME, Node, REDIRECT, Snapshot, check_user, say, socket_address};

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

    /// Carries out a command. A fault is in effect when this returns, but the nodes may not have noticed it yet.
    pub(super) fn execute(&self, action: &Action) -> io::Result<()> {
        match action {
            Action::Status => say(describe(&self.request(action)?)),
            Action::Wait => say(describe(&self.wait()?)),
            Action::Run { node, command } => {
                return Err(execute_on(&self.request(action)?, *node, command));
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
        if snapshot.nodes.values().any(|node| node.pid.is_none()) {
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
                // Ctrl-D. The end of a file or a pipe does not end the cluster, so that a script can start it.
                Ok(0) if input.is_terminal() => Action::Quit,
                Ok(0) | Err(_) => return Ok(()),
                Ok(_) if line.trim().is_empty() => continue,
                Ok(_) => match Line::try_parse_from(line.split_whitespace()) {
                    Ok(line) => line.action,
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
            "corosync dev".to_owned()
        } else {
            format!("corosync dev --name {}", self.name)
        }
    }

    fn instructions(&self, snapshot: &Snapshot) -> String {
        let (name, command, last) = (&self.name, self.command(), snapshot.nodes.len());
        format!(
            "The cluster is running. Its logs and configuration files are in {directory}.

{status}

Connect a client to node {last}:
  COROSYNC_INSTANCE={name}{last} PROGRAM
      for the Rust and Python clients, libevs and corosyncctl
  {command} run {last} PROGRAM
      for those, and for corosync's own C libraries such as libcpg

Type a command here, or run `{command} COMMAND` in another terminal:
  kill {last}, stop {last}, restart {last}, pause {last}, resume {last}, partition {last}, heal, wait, status, help, quit

Ctrl-C stops the cluster and removes its files.",
            directory = snapshot.directory.display(),
            status = describe(snapshot),
        )
    }
}

/// Replaces this process with a client of the node. Returns only if that fails.
fn execute_on(snapshot: &Snapshot, node: u32, command: &[OsString]) -> io::Error {
    let mut preload = snapshot.directory.join(REDIRECT).into_os_string();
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
    let runs = |node: &Node| node.pid.is_some() && !node.is_paused;
    snapshot
        .nodes
        .values()
        .filter(|node| runs(node))
        .all(|node| {
            let expected = node
                .side
                .iter()
                .filter(|other| runs(&snapshot.nodes[other]));
            state_of(node).is_some_and(
                |NodeState {
                     ring, view, quorum, ..
                 }| {
                    // Quorum follows the view, once the node has a lease.
                    let awaits_quorum = quorum.is_some_and(|votes| {
                        votes.is_changing || votes.total >= votes.needed && !view.is_quorate
                    });
                    ring.waits_for.is_none() && !awaits_quorum && expected.eq(&view.members)
                },
            )
        })
}

/// One line for each node.
fn describe(snapshot: &Snapshot) -> String {
    let list = |nodes: &[u32]| {
        nodes
            .iter()
            .map(u32::to_string)
            .collect::<Vec<_>>()
            .join(",")
    };
    let line = |(id, node): (&u32, &Node)| {
        let state = match node {
            Node { pid: None, .. } => "stopped".to_owned(),
            Node {
                is_paused: true, ..
            } => "paused".to_owned(),
            _ => match state_of(node)
                .map(|state| state.view)
                .filter(|view| !view.members.is_empty())
            {
                Some(view) if view.is_quorate => {
                    format!("members {}, quorate", list(&view.members))
                }
                Some(view) => format!("members {}, no quorum", list(&view.members)),
                None => "starting".to_owned(),
            },
        };
        let cut: Vec<_> = snapshot
            .nodes
            .keys()
            .copied()
            .filter(|other| !node.side.contains(other))
            .collect();
        let cut = if cut.is_empty() {
            String::new()
        } else {
            format!(", cut off from {}", list(&cut))
        };
        format!("node {id}: {state}{cut}")
    };
    snapshot
        .nodes
        .iter()
        .map(line)
        .collect::<Vec<_>>()
        .join("\n")
}

fn state_of(node: &Node) -> Option<NodeState> {
    admin::Client::new(Some(&node.instance), Duration::from_secs(5))
        .node()
        .ok()
}

/// How long `wait` waits for a supervisor to appear, and for the nodes.
const START_MAX: Duration = Duration::from_secs(20);
const SETTLE_MAX: Duration = Duration::from_secs(120);
