//! Several daemons on this machine, connected by a [`Relay`] that can partition them.
//!
//! They run from this binary on loopback addresses, with a fresh key, and need no privileges. All
//! their files are in one temporary directory. If this process is killed, the kernel kills the
//! daemons, and the next cluster removes the directory.

mod arbiter;
mod relay;

use std::{
    collections::BTreeMap,
    env,
    fs::{self, File},
    io,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    os::unix::{
        fs::{DirBuilderExt, MetadataExt},
        process::CommandExt,
    },
    path::{Path, PathBuf},
    process::{self, Child, Command, ExitStatus, Stdio},
    thread,
    time::{Duration, Instant},
};

use config::arbiters;
use protocol::arbiter::ArbiterSecret;
use rustix::process::{Pid, Signal, geteuid, kill_process};

use self::relay::Relay;
use crate::{net::bind_udp, sys};

/// The nodes 1, 2, and so on. Dropping this value stops their daemons and removes their directory.
#[derive(Debug)]
pub(super) struct LocalCluster {
    name: String,
    size: u32,
    directory: PathBuf,
    /// The lock on the directory, which shows that it is in use.
    lock: File,
    /// The daemons that have not been reaped, so that their process ids are still theirs.
    daemons: BTreeMap<u32, Child>,
    port: u16,
    relay: Relay,
}

/// What decides whether half of the nodes have quorum.
#[derive(Clone, Copy, Debug)]
pub(super) enum TieRule {
    NoQuorum,
    Arbiter,
    TwoNode,
}

impl LocalCluster {
    /// Creates a temporary directory with a key and a configuration for each node. No daemon runs
    /// yet.
    pub(super) fn prepare(name: String, size: u8, tie: TieRule) -> io::Result<Self> {
        let nodes = 1..=u32::from(size);
        let public = nodes.clone().map(relay::public_address);
        let addresses: Vec<_> = public.chain(nodes.map(relay::private_address)).collect();
        let mut sockets = bind_all(&addresses)?;
        let port = sockets[0].local_addr()?.port();
        // The private addresses were bound only to find a port that the daemons can use.
        sockets.truncate(size.into());
        let relay = Relay::start(sockets)?;

        remove_abandoned();
        let directory =
            std::path::absolute(env::temp_dir())?.join(format!("{PREFIX}{}", process::id()));
        fs::DirBuilder::new()
            .mode(0o700)
            .create(&directory)
            .map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("cannot create {}: {error}", directory.display()),
                )
            })?;
        let lock = File::open(&directory)?;
        // From here on, `Drop` removes the directory after any error.
        let cluster = Self {
            name,
            size: size.into(),
            directory,
            lock,
            daemons: BTreeMap::new(),
            port,
            relay,
        };
        cluster.lock.lock()?;
        cluster.write_files(tie)?;
        Ok(cluster)
    }

    /// The node ids.
    pub(super) fn nodes(&self) -> Vec<u32> {
        (1..=self.size).collect()
    }

    /// The temporary directory.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// The configuration file of a node.
    pub(super) fn config_file(&self, node: u32) -> PathBuf {
        self.directory_of(node).join("corosync.toml")
    }

    /// The IPC instance name of a node's daemon, by which clients connect to it.
    pub(super) fn instance(&self, node: u32) -> String {
        format!("{}{node}", self.name)
    }

    /// The process id of a node's daemon, unless it was killed or has [ended](Self::ended).
    pub(super) fn pid(&self, node: u32) -> Option<u32> {
        self.daemons.get(&node).map(Child::id)
    }

    /// Starts the daemon of a node. It is killed when the calling thread exits.
    pub(super) fn start(&mut self, node: u32) -> io::Result<()> {
        self.kill(node);
        let log = fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(self.log_file(node))?;
        // A build may have replaced the file since. The link still works then, but gives the
        // process a meaningless name.
        let binary = env::current_exe().ok().filter(|binary| binary.exists());
        let mut command = Command::new(binary.unwrap_or_else(|| "/proc/self/exe".into()));
        command.arg("-f").arg("-c").arg(self.config_file(node));
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        for inherited in ["NOTIFY_SOCKET", "WATCHDOG_USEC", "JOURNAL_STREAM"] {
            command.env_remove(inherited);
        }
        // A separate process group keeps Ctrl-C from reaching the daemon: this process stops the
        // daemons itself.
        let child = sys::die_with_parent(command.process_group(0)).spawn()?;
        self.daemons.insert(node, child);
        Ok(())
    }

    /// Kills the daemon of a node with SIGKILL.
    pub(super) fn kill(&mut self, node: u32) {
        if let Some(mut child) = self.daemons.remove(&node) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends a signal to the daemon of a node, if it runs.
    pub(super) fn signal(&self, node: u32, signal: Signal) {
        if let Some(child) = self.daemons.get(&node) {
            let _ = kill_process(Pid::from_child(child), signal);
        }
    }

    /// Lets these daemons leave the cluster, and kills those that take longer than [`GRACE`].
    /// Returns the nodes whose daemons have exited with status 0.
    pub(super) fn stop(&mut self, nodes: &[u32]) -> Vec<u32> {
        let deadline = Instant::now() + GRACE;
        for &node in nodes {
            self.signal(node, Signal::TERM);
            self.signal(node, Signal::CONT);
        }
        let mut clean = Vec::new();
        for &node in nodes {
            while self.pid(node).is_some() {
                match self.ended(node) {
                    Some(status) if status.success() => clean.push(node),
                    Some(_) => {}
                    None if Instant::now() >= deadline => self.kill(node),
                    None => thread::sleep(POLL_INTERVAL),
                }
            }
        }
        clean
    }

    /// The exit status of a node's daemon, if it has exited. It is returned only once.
    pub(super) fn ended(&mut self, node: u32) -> Option<ExitStatus> {
        let status = self.daemons.get_mut(&node)?.try_wait().ok()??;
        self.daemons.remove(&node);
        Some(status)
    }

    /// The network between the nodes.
    pub(super) fn relay(&self) -> &Relay {
        &self.relay
    }

    /// The last lines that a node's daemon has logged, indented.
    pub(super) fn log(&self, node: u32, lines: usize) -> String {
        let log = fs::read_to_string(self.log_file(node)).unwrap_or_default();
        log.lines()
            .skip(log.lines().count().saturating_sub(lines))
            .map(|line| format!("  {line}"))
            .collect::<Vec<_>>()
            .join("\n")
    }

    fn write_files(&self, tie: TieRule) -> io::Result<()> {
        let mut key = [0; 256];
        getrandom::fill(&mut key).map_err(io::Error::other)?;
        let mut secret = ArbiterSecret([0; 32]);
        getrandom::fill(&mut secret.0).map_err(io::Error::other)?;
        let arbiter_key = secret.key(&self.name);
        let arbiter_id = arbiter_key.id();
        let quorum = match tie {
            TieRule::NoQuorum => String::new(),
            TieRule::Arbiter => format!("arbiters = \"{}\"\n", arbiter::start(arbiter_key)?),
            TieRule::TwoNode => "two_node = true\n".to_owned(),
        };
        for node in self.nodes() {
            fs::DirBuilder::new()
                .mode(0o700)
                .create(self.directory_of(node))?;
            let key_file = self.directory_of(node).join("authkey");
            durable::create(&key_file, &key, 0o600)?;
            if matches!(tie, TieRule::Arbiter) {
                let file = arbiters::secret_file(&key_file, arbiter_id);
                durable::create(&file, &secret.0, 0o600)?;
            }
            let text = self.configuration(node, &quorum);
            durable::create(&self.config_file(node), text.as_bytes(), 0o600)?;
        }
        Ok(())
    }

    fn configuration(&self, node: u32, quorum: &str) -> String {
        let mut text = format!(
            "[totem]\ncluster_name = \"{}\"\nkeyfile = \"authkey\"\nmcastport = {}\n\
             config_version = 1\nfailure_detection = \"fast\"\n\n\
             [system]\nlocal_nodeid = {node}\nstate_dir = \"state\"\nipc_instance = \"{}\"\n",
            self.name,
            self.port,
            self.instance(node)
        );
        if !rustix::process::geteuid().is_root() {
            // An ordinary user gets neither, and `doctor` would warn of that.
            text += "sched_rr = false\nlock_memory = false\n";
        }
        text += "\n[quorum]\nprovider = \"corosync_votequorum\"\n";
        text += quorum;
        for node in self.nodes() {
            text += &format!(
                "\n[[nodelist.node]]\nnodeid = {node}\nring0_addr = \"{}\"\nring0_bind = \"{}\"\n",
                relay::public_address(node),
                relay::private_address(node)
            );
        }
        text
    }

    fn directory_of(&self, node: u32) -> PathBuf {
        self.directory.join(format!("node{node}"))
    }

    fn log_file(&self, node: u32) -> PathBuf {
        self.directory_of(node).join("log")
    }
}

impl Drop for LocalCluster {
    fn drop(&mut self) {
        self.stop(&self.nodes());
        let _ = fs::remove_dir_all(&self.directory);
    }
}

/// Binds one UDP port on all these addresses. After a socket is closed, another process may take
/// the port before the daemon does, which then logs an error.
fn bind_all(addresses: &[Ipv4Addr]) -> io::Result<Vec<UdpSocket>> {
    let attempt = || {
        let port = bind_udp((Ipv4Addr::LOCALHOST, 0).into())?
            .local_addr()?
            .port();
        addresses
            .iter()
            .map(|&address| bind_udp(SocketAddr::from((address, port))))
            .collect()
    };
    (0..100).fold(attempt(), |result: io::Result<_>, _| {
        result.or_else(|_| attempt())
    })
}

/// Removes this user's directories of clusters whose process was killed. A directory is locked
/// before it gets its first node.
fn remove_abandoned() {
    for entry in fs::read_dir(env::temp_dir())
        .into_iter()
        .flatten()
        .flatten()
    {
        let is_own = |about: fs::Metadata| about.is_dir() && about.uid() == geteuid().as_raw();
        if entry.file_name().to_string_lossy().starts_with(PREFIX)
            && entry.metadata().is_ok_and(is_own)
            && entry.path().join("node1").exists()
            && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok())
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

/// The name of a cluster's directory, before the process id.
const PREFIX: &str = "corosync-cluster-";

/// How long daemons may take to leave the cluster.
const GRACE: Duration = Duration::from_secs(3);

/// Interval between checks whether a daemon has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
