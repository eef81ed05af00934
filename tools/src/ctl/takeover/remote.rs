//! A connection to a node, and to the agent that carries out requests there.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{Arc, Mutex, PoisonError, Weak},
    thread,
    time::Duration,
};

use crate::{
    agent::takeover::{Host, Reply, Request},
    say,
};

const AGENT: &str = "/usr/libexec/corosync-rs/corosync-agent";

/// How often each node is told that this command is still running. The agent waits for four
/// seconds.
const HEARTBEAT: Duration = Duration::from_secs(1);

/// No prompts, because all nodes are connected at once; keepalives detect a dead node.
const SSH: [&str; 9] = [
    "-oBatchMode=yes",
    "-oConnectTimeout=5",
    "-oServerAliveInterval=1",
    "-oServerAliveCountMax=3",
    // A connection shared with other programs would use their settings.
    "-oControlPath=none",
    "-T",
    "-l",
    "root",
    "--",
];

/// A node that runs the agent.
#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: u32,
    pub(super) name: String,
    /// Whether the connection has ended.
    pub(super) is_lost: bool,
    child: Child,
    /// `None` when this side has closed the connection.
    input: Option<Arc<Mutex<ChildStdin>>>,
    output: BufReader<ChildStdout>,
}

impl Node {
    /// Starts the agent on another machine, or on this one. It does not wait for the connection.
    pub(super) fn connect(host: Option<&Host>) -> io::Result<Self> {
        let start = format!(
            "test -x {AGENT} || {{ echo the package corosync-rs is not installed; exit 1; }}; \
             exec {AGENT} serve-takeover 2>&1"
        );
        let mut command = Command::new(if host.is_some() { "ssh" } else { "sh" });
        match host {
            None => command.args(["-c", &start]),
            // ssh joins the words, and the remote user's shell, which may be another one, splits
            // them again.
            Some(host) => command.args(&host.ssh_options).args(SSH).args([
                &host.address,
                "sh",
                "-c",
                &format!("'{start}'"),
            ]),
        };
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let input = Arc::new(Mutex::new(child.stdin.take().expect("the input is piped")));
        let output = BufReader::new(child.stdout.take().expect("the output is piped"));
        keep_lease(Arc::downgrade(&input));
        Ok(Self {
            id: host.map_or(0, |host| host.id),
            name: host.map_or("this node", |host| &host.name).to_owned(),
            is_lost: false,
            child,
            input: Some(input),
            output,
        })
    }

    /// Sends a request, and waits for the reply. If the connection ends, the step may still be
    /// running.
    pub(super) fn ask(&mut self, request: Request) -> Reply {
        if let Some(input) = &self.input {
            let line = serde_json::to_string(&request)
                .expect("a request has only numbers and names")
                + "\n";
            // If the connection has ended, so has the output.
            let _ = write(input, line.as_bytes());
        }
        for line in (&mut self.output).split(b'\n').map_while(Result::ok) {
            match serde_json::from_slice(&line) {
                Ok(reply) => return reply,
                // A greeting of the remote shell, a warning of the agent, or the reason why it
                // exits.
                Err(_) => say(&format!(
                    "{}: {}",
                    self.name,
                    String::from_utf8_lossy(&line)
                )),
            }
        }
        self.is_lost = true;
        Reply::Failed("the connection was closed".to_owned())
    }
}

impl Drop for Node {
    /// Waits until the agent has exited, so that it leaves nothing behind.
    fn drop(&mut self) {
        self.input = None;
        // A failure here cannot be handled.
        let _ = self.child.wait();
    }
}

fn write(input: &Mutex<ChildStdin>, bytes: &[u8]) -> io::Result<()> {
    let mut input = input.lock().unwrap_or_else(PoisonError::into_inner);
    input.write_all(bytes)?;
    input.flush()
}

/// Sends empty lines until the connection ends.
fn keep_lease(input: Weak<Mutex<ChildStdin>>) {
    thread::spawn(move || {
        while let Some(input) = input.upgrade() {
            if write(&input, b"\n").is_err() {
                return;
            }
            drop(input);
            thread::sleep(HEARTBEAT);
        }
    });
}
