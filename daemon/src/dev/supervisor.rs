//! The process of `corosync dev` that owns the daemons.

use std::{
    collections::BTreeSet,
    fs,
    io::{self, BufRead, BufReader, Read},
    os::unix::net::{UnixListener, UnixStream},
    process::{Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::Signal,
};
use signal_hook::consts::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};

use super::{Action, Console, Node, REDIRECT, Snapshot, check_user, say, socket_address};
use crate::{
    dev::cluster::{LocalCluster, Topology},
    exit::Exit,
};

struct Supervisor {
    cluster: LocalCluster,
    paused: BTreeSet<u32>,
}

/// Runs a cluster until a signal or [`Action::Quit`].
pub(super) fn run(name: &str, nodes: u8) -> io::Result<()> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
    }
    let listener =
        UnixListener::bind_addr(&socket_address(name)?).map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => io::Error::other(format!(
                "a cluster named \"{name}\" is already running; quit it, or choose another --name"
            )),
            _ => error,
        })?;
    listener.set_nonblocking(true)?;
    let cluster = LocalCluster::prepare(name.to_owned(), nodes, Topology::Partitionable)?;
    let mut supervisor = Supervisor {
        cluster,
        paused: BTreeSet::new(),
    };
    for node in supervisor.cluster.nodes() {
        supervisor.cluster.start(node)?;
    }
    let console = Console::new(name);
    let mut console = Some(
        thread::Builder::new()
            .name("console".to_owned())
            .spawn(move || console.interact())?,
    );
    let quitter = loop {
        if interrupted.load(Ordering::Relaxed) {
            break None;
        }
        if let Some(console) = console.take_if(|console| console.is_finished()) {
            console
                .join()
                .unwrap_or_else(|_| Err(io::Error::other("the console has failed")))?;
        }
        supervisor.reap()?;
        match next_request(&listener) {
            Some((Action::Quit, stream)) => break Some(stream),
            Some((action, stream)) => {
                answer(
                    &stream,
                    supervisor.apply(action).map(|()| supervisor.snapshot()),
                );
            }
            None => {}
        }
    };
    // `quit` returns only when the next cluster can start.
    drop((supervisor, listener));
    say("\nAll nodes have stopped, and their files are removed.");
    quitter.inspect(|stream| answer(stream, Ok(Snapshot::default())));
    Ok(())
}

impl Supervisor {
    fn apply(&mut self, action: Action) -> io::Result<()> {
        match action {
            Action::Status | Action::Wait | Action::Quit => {}
            Action::Kill { node } => self.cluster.kill(self.running(node)?),
            Action::Stop { node } => self.cluster.stop(&[self.running(node)?]),
            Action::Restart { node } => {
                self.cluster.stop(&[self.known(node)?]);
                self.paused.remove(&node);
                self.cluster.start(node)?;
            }
            Action::Pause { node } => {
                self.cluster.signal(self.running(node)?, Signal::STOP);
                self.paused.insert(node);
            }
            Action::Resume { node } => {
                self.cluster.signal(self.running(node)?, Signal::CONT);
                self.paused.remove(&node);
            }
            Action::Partition { sides } => {
                let mut named = BTreeSet::new();
                for &node in sides.iter().flatten() {
                    if !named.insert(self.known(node)?) {
                        return Err(io::Error::other(format!("node {node} is named twice")));
                    }
                }
                self.cluster.relay().partition(sides);
            }
            Action::Heal => self.cluster.relay().partition(Vec::new()),
            Action::Run { node, .. } => {
                self.known(node)?;
                self.compile_redirect()?;
            }
        }
        Ok(())
    }

    /// Reports daemons that have exited by themselves. Like the service manager, it restarts those that ask for it.
    fn reap(&mut self) -> io::Result<()> {
        for node in self.cluster.nodes() {
            let Some(status) = self.cluster.ended(node) else {
                continue;
            };
            if status.code() == Some(Exit::Restart as i32) {
                self.cluster.start(node)?;
            } else {
                say(format_args!(
                    "The daemon of node {node} has ended ({status}). Its last log lines:"
                ));
                self.cluster
                    .log(node, 5)
                    .iter()
                    .for_each(|line| say(format_args!("  {line}")));
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Snapshot {
        let (cluster, all) = (&self.cluster, self.cluster.nodes());
        let describe = |node| Node {
            instance: cluster.instance(node),
            pid: cluster.pid(node),
            is_paused: self.paused.contains(&node),
            side: all
                .iter()
                .copied()
                .filter(|&other| cluster.relay().connects(node, other))
                .collect(),
        };
        let nodes = all.iter().map(|&node| (node, describe(node))).collect();
        Snapshot {
            directory: cluster.directory().to_owned(),
            nodes,
        }
    }

    /// It is compiled on first use, so that this binary needs no C compiler to be built, and no other file to be installed.
    fn compile_redirect(&self) -> io::Result<()> {
        let library = self.cluster.directory().join(REDIRECT);
        if library.exists() {
            return Ok(());
        }
        let source = library.with_extension("c");
        fs::write(&source, include_str!("redirect.c"))?;
        let mut compiler = Command::new("cc");
        compiler
            .args(["-shared", "-fPIC", "-o"])
            .args([library, source])
            .arg("-ldl")
            .stdin(Stdio::null());
        let why = match compiler.output() {
            Ok(output) if output.status.success() => return Ok(()),
            Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
            Err(error) => error.to_string(),
        };
        Err(io::Error::other(format!(
            "`run` needs a C compiler, to redirect corosync's own libraries; for other clients, set COROSYNC_INSTANCE\ncc: {why}"
        )))
    }

    fn known(&self, node: u32) -> io::Result<u32> {
        let nodes = self.cluster.nodes();
        let error = || {
            io::Error::other(format!(
                "there is no node {node}; the last one is {}",
                nodes.len()
            ))
        };
        nodes.contains(&node).then_some(node).ok_or_else(error)
    }

    fn running(&self, node: u32) -> io::Result<u32> {
        let error = || {
            io::Error::other(format!(
                "node {node} is not running; `restart {node}` starts it"
            ))
        };
        self.cluster
            .pid(self.known(node)?)
            .map(|_| node)
            .ok_or_else(error)
    }
}

/// A request is one line of JSON. This waits for a tenth of a second at most, or until a signal.
fn next_request(listener: &UnixListener) -> Option<(Action, UnixStream)> {
    const REQUEST_BYTES_MAX: u64 = 4096;
    let timeout = Timespec {
        tv_sec: 0,
        tv_nsec: 100_000_000,
    };
    poll(&mut [PollFd::new(listener, PollFlags::IN)], Some(&timeout)).ok()?;
    let (stream, _) = listener.accept().ok()?;
    check_user(&stream).ok()?;
    stream
        .set_read_timeout(Some(Duration::from_secs(10)))
        .ok()?;
    let mut line = String::new();
    BufReader::new((&stream).take(REQUEST_BYTES_MAX))
        .read_line(&mut line)
        .ok()?;
    Some((serde_json::from_str(&line).ok()?, stream))
}

fn answer(stream: &UnixStream, result: io::Result<Snapshot>) {
    let _ = serde_json::to_writer(stream, &result.map_err(|error| error.to_string()));
}
