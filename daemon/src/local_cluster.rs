//! The daemons of the demo and their temporary directory.

use std::{
    fs,
    io::{self, Write},
    net::{Ipv4Addr, SocketAddr},
    os::unix::{
        fs::{DirBuilderExt, OpenOptionsExt},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{demo::DemoError, sys};

/// Daemons on 127.0.0.1, 127.0.0.2, and so on. Dropping this value stops them and removes their directory.
#[derive(Debug)]
pub(super) struct Daemons {
    directory: PathBuf,
    nodes: Vec<Node>,
    port: u16,
    /// Set when the cluster is shut down: no further daemon may start.
    closed: bool,
}

#[derive(Debug)]
struct Node {
    id: u32,
    child: Option<Child>,
}

/// How long daemons may take to leave after an interrupt. After that they are killed.
const GRACE: Duration = Duration::from_secs(3);

/// Interval between checks whether a daemon has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Number of log lines shown for each node after a failure.
const LOG_LINES: usize = 25;

impl Daemons {
    /// Creates a temporary directory with a key and a configuration for each node.
    pub(super) fn prepare(nodes: u8) -> Result<Self, DemoError> {
        let setup = |error: io::Error| DemoError::Setup(error.to_string());
        let directory = std::env::temp_dir().join(format!("corosync-demo-{}", std::process::id()));
        fs::DirBuilder::new().mode(0o700).create(&directory).map_err(setup)?;
        let nodes: Vec<_> = (1..=u32::from(nodes)).map(|id| Node { id, child: None }).collect();
        // From here on, `Drop` removes the directory after any error.
        let mut cluster = Self { directory, nodes, port: 0, closed: false };
        cluster.port = free_port(&cluster.nodes()).map_err(setup)?;
        cluster.write_files().map_err(setup)?;
        Ok(cluster)
    }

    /// The node ids.
    pub(super) fn nodes(&self) -> Vec<u32> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    /// The UDP port, the same for all nodes.
    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// The configuration file of a node.
    pub(super) fn config_file(&self, node: u32) -> PathBuf {
        self.directory_of(node).join("corosync.toml")
    }

    /// The IPC instance name of a node's daemon, by which clients connect to it.
    pub(super) fn instance(node: u32) -> String {
        format!("demo_{}_{node}", std::process::id())
    }

    /// Starts the daemon of a node, and returns its process id.
    pub(super) fn start(&mut self, node: u32) -> Result<u32, DemoError> {
        if self.closed {
            return Err(DemoError::Interrupted);
        }
        let child = self.spawn(node).map_err(|error| DemoError::Setup(error.to_string()))?;
        let pid = child.id();
        self.child(node).replace(child);
        Ok(pid)
    }

    /// Kills the daemon of a node with SIGKILL.
    pub(super) fn kill(&mut self, node: u32) {
        if let Some(mut child) = self.child(node).take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM to the daemon of a node, which then leaves the ring and exits. Does not wait.
    pub(super) fn terminate(&mut self, node: u32) {
        if let Some(child) = self.child(node) {
            terminate(child);
        }
    }

    /// The exit status of a node's daemon, if it has exited.
    pub(super) fn ended(&mut self, node: u32) -> Option<ExitStatus> {
        let child = self.child(node);
        let status = child.as_mut()?.try_wait().ok()??;
        *child = None;
        Some(status)
    }

    /// The last lines that each daemon has logged.
    pub(super) fn logs(&self) -> Vec<(u32, Vec<String>)> {
        let last = |node: &Node| {
            let log = fs::read_to_string(self.directory_of(node.id).join("log")).unwrap_or_default();
            let lines: Vec<_> = log.lines().map(str::to_owned).collect();
            let skipped = lines.len().saturating_sub(LOG_LINES);
            (node.id, lines.into_iter().skip(skipped).collect())
        };
        self.nodes.iter().map(last).collect()
    }

    /// Stops all daemons and removes all files.
    pub(super) fn close(&mut self) {
        self.closed = true;
        let mut children: Vec<_> = self.nodes.iter_mut().filter_map(|node| node.child.take()).collect();
        children.iter_mut().for_each(terminate);
        let deadline = Instant::now() + GRACE;
        while Instant::now() < deadline
            && children.iter_mut().any(|child| matches!(child.try_wait(), Ok(None)))
        {
            thread::sleep(POLL_INTERVAL);
        }
        for mut child in children {
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }

    fn spawn(&self, node: u32) -> io::Result<Child> {
        let directory = self.directory_of(node);
        let log = fs::OpenOptions::new().append(true).create(true).open(directory.join("log"))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("-f").arg("-c").arg(self.config_file(node));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        for inherited in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "JOURNAL_STREAM"] {
            command.env_remove(inherited);
        }
        // A separate process group keeps Ctrl-C from reaching the daemon: this process stops the daemons itself.
        sys::die_with_parent(command.process_group(0)).spawn()
    }

    fn write_files(&self) -> io::Result<()> {
        let mut key = [0; 256];
        getrandom::fill(&mut key).map_err(io::Error::other)?;
        write_private(&self.directory.join("authkey"), &key)?;
        for node in &self.nodes {
            let directory = self.directory_of(node.id);
            fs::DirBuilder::new().mode(0o700).create(&directory)?;
            write_private(&self.config_file(node.id), self.configuration(node.id).as_bytes())?;
        }
        Ok(())
    }

    fn configuration(&self, node: u32) -> String {
        let mut text = format!(
            "[totem]\ncluster_name = \"demo\"\nkeyfile = \"../authkey\"\nmcastport = {}\n\n\
             [system]\nlocal_nodeid = {node}\nstate_dir = \"state\"\nipc_instance = \"{}\"\n",
            self.port,
            Self::instance(node)
        );
        for node in &self.nodes {
            let address = address(node.id);
            text += &format!("\n[[nodelist.node]]\nnodeid = {}\nring0_addr = \"{address}\"\n", node.id);
        }
        text
    }

    fn directory_of(&self, node: u32) -> PathBuf {
        self.directory.join(format!("node{node}"))
    }

    fn child(&mut self, node: u32) -> &mut Option<Child> {
        let node = self.nodes.iter_mut().find(|candidate| candidate.id == node);
        &mut node.expect("only nodes of the cluster are asked for").child
    }
}

impl Drop for Daemons {
    fn drop(&mut self) {
        if !self.closed {
            self.close();
        }
    }
}

fn terminate(child: &mut Child) {
    // A child that has not been reaped keeps its process id, so the signal cannot reach another process.
    if let Some(pid) = i32::try_from(child.id()).ok().and_then(Pid::from_raw) {
        let _ = kill_process(pid, Signal::TERM);
    }
}

fn address(node: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(Ipv4Addr::new(127, 0, 0, 0).to_bits() | node)
}

/// A UDP port that is free on all addresses. Another process may still take it before the daemons start; they then log an
/// error.
fn free_port(nodes: &[u32]) -> io::Result<u16> {
    let mut last = io::ErrorKind::AddrInUse.into();
    for _ in 0..100 {
        let port = crate::net::bind_udp((Ipv4Addr::LOCALHOST, 0).into())?.local_addr()?.port();
        let bind = |&node: &u32| crate::net::bind_udp(SocketAddr::from((address(node), port)));
        match nodes.iter().map(bind).collect::<io::Result<Vec<_>>>() {
            Ok(_) => return Ok(port),
            Err(error) => last = error,
        }
    }
    Err(last)
}

fn write_private(file: &Path, bytes: &[u8]) -> io::Result<()> {
    fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?.write_all(bytes)
}
