//! A cluster: a network with one namespace for each node.

pub(crate) mod files;
pub(crate) mod host;
mod log;
mod notify;
pub(crate) mod process;

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{Read as _, Write as _},
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixStream},
    },
    path::{Path, PathBuf},
    process::{Child, Command, Output, Stdio},
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use rustix::process::Signal;

use self::notify::NotifySocket;
use crate::{
    Client, ClientOptions, Ended, EvsClient, Flavour, HANG, Host, Namespace, Network, Process,
    Spec, Watch, eventually, now_ns,
    sandbox::{self, program, run},
};

/// A node's number: its node id, and the last byte of its address. Starts at 1.
pub type NodeNumber = u8;

/// Nodes that share a network. Dropping the value ends all its processes and namespaces.
#[derive(Debug)]
pub struct Cluster {
    spec: Spec,
    network: Network,
    nodes: Vec<Node>,
    /// One for each node; empty if the nodes share the sandbox's files.
    hosts: Vec<Host>,
    directory: PathBuf,
}

impl Cluster {
    /// Creates the nodes of `spec` with their files. No daemon runs yet.
    #[must_use]
    pub fn new(spec: Spec) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let directory = sandbox::root().join(format!("c{count}"));
        let network = Network::with_links(spec.nodes, spec.links);
        let nodes = (1..=spec.nodes)
            .map(|number| Node::new(&spec, &directory, number))
            .collect();
        let own_files = spec.has_own_files();
        let hosts = (1..=spec.nodes)
            .filter(|_| own_files)
            .map(Host::new)
            .collect();
        Self {
            spec,
            network,
            nodes,
            hosts,
            directory,
        }
    }

    /// Creates a cluster and waits until all its daemons are ready. Those of this workspace are one
    /// ring then, which has quorum.
    #[must_use]
    pub fn start(spec: Spec) -> Self {
        let mut cluster = Self::new(spec);
        for number in 1..=cluster.spec.nodes {
            cluster.start_node(number);
        }
        for node in &mut cluster.nodes {
            node.wait_ready();
        }
        if cluster.spec.flavour == Flavour::Ours && cluster.spec.build.is_none() {
            let all: Vec<NodeNumber> = (1..=cluster.spec.nodes).collect();
            cluster.wait_ring(&all);
            cluster.wait_quorum(&all);
        }
        cluster
    }

    /// Waits until our daemons on these nodes are one ring, without others, and [have
    /// decided](Self::has_decided) on quorum. If a daemon starts much later than the others, these
    /// are ready before that.
    ///
    /// # Panics
    /// If that takes longer than [`HANG`].
    pub fn wait_ring(&mut self, numbers: &[NodeNumber]) {
        let mut rings = Vec::new();
        let are_together = eventually(HANG, || {
            rings = numbers
                .iter()
                .map(|&number| self.node_mut(number).ring_of(numbers.len()))
                .collect();
            let is_one = rings[0].is_some() && rings.iter().all(|ring| *ring == rings[0]);
            (is_one && numbers.iter().all(|&number| self.has_decided(number))).then_some(())
        });
        assert!(
            are_together.is_some(),
            "nodes {numbers:?} are not one ring that has decided: {rings:?}"
        );
    }

    /// Waits until none of our daemons on these nodes lacks quorum. Without a quorum provider, none
    /// does.
    ///
    /// # Panics
    /// If that takes longer than [`HANG`].
    pub fn wait_quorum(&self, numbers: &[NodeNumber]) {
        for &number in numbers {
            let has_it = eventually(HANG, || {
                (!self.metrics(number).contains("\ncorosync_quorate 0")).then_some(())
            });
            assert!(
                has_it.is_some(),
                "node {number} has no quorum:\n{}",
                self.node(number).log()
            );
        }
    }

    /// Whether neither a verdict on quorum nor a change of votes is on its way to our daemon on
    /// this node. A ring exists before that: the leases of lost nodes have to expire, and the votes
    /// of new members have to be stored.
    #[must_use]
    pub fn has_decided(&self, number: NodeNumber) -> bool {
        if !self.metrics(number).contains("\ncorosync_quorate ") {
            return true;
        }
        let keys = self
            .run_on(number, program("corosync-cmapctl"), ["runtime.quorum."])
            .stdout;
        let keys = String::from_utf8_lossy(&keys);
        let decided = [
            "runtime.quorum.pending (str) =",
            "runtime.quorum.changing (u8) = 0",
        ];
        decided
            .iter()
            .all(|wanted| keys.lines().any(|line| line.trim_end() == *wanted))
    }

    /// The longest time for which a daemon did not run although it had to. The daemons log only
    /// what is longer than half of their token timeout.
    #[must_use]
    pub fn longest_pause(&self) -> Duration {
        self.nodes
            .iter()
            .map(Node::longest_pause)
            .max()
            .unwrap_or_default()
    }

    /// The specification of the cluster.
    #[must_use]
    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    /// The network between the nodes, for faults.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// The node with this number.
    #[must_use]
    pub fn node(&self, number: NodeNumber) -> &Node {
        &self.nodes[usize::from(number) - 1]
    }

    /// The node with this number, for changes.
    pub fn node_mut(&mut self, number: NodeNumber) -> &mut Node {
        &mut self.nodes[usize::from(number) - 1]
    }

    /// Starts a node's daemon. Returns the time of the start.
    pub fn start_node(&mut self, number: NodeNumber) -> u64 {
        let index = usize::from(number) - 1;
        self.nodes[index].start(self.network.node(number), self.hosts.get(index));
        now_ns()
    }

    /// Starts a libcpg client on a node.
    #[must_use]
    pub fn client(&self, number: NodeNumber, options: &ClientOptions) -> Client {
        Client::start(|program| self.command(number, program), options)
    }

    /// Starts a libevs client on a node.
    #[must_use]
    pub fn evs_client(&self, number: NodeNumber) -> EvsClient {
        EvsClient::start(|program| self.command(number, program))
    }

    /// Starts a process on a node that subscribes to quorum changes; see [`Watch::start`].
    #[must_use]
    pub fn watch(&self, number: NodeNumber, clients: u32, with_cmap: bool) -> Watch {
        Watch::start(|program| self.command(number, program), clients, with_cmap)
    }

    /// Starts a client on each node and waits until every client has all of them in its group.
    #[must_use]
    pub fn clients(&self, options: &ClientOptions) -> Vec<Client> {
        let all: Vec<u32> = (1..=u32::from(self.spec.nodes)).collect();
        let mut clients: Vec<_> = (1..=self.spec.nodes)
            .map(|number| self.client(number, options))
            .collect();
        for client in &mut clients {
            client.wait_ring(0, &all);
            client.wait_members(0, &all);
        }
        clients
    }

    /// The private files of a node; see [`Spec::hosts`].
    ///
    /// # Panics
    /// If the nodes share their files.
    #[must_use]
    pub fn host(&self, number: NodeNumber) -> &Host {
        self.hosts
            .get(usize::from(number) - 1)
            .expect("nodes have files of their own")
    }

    /// The metrics of a node, as a program there gets them. Empty without a daemon of this
    /// workspace.
    ///
    /// # Panics
    /// If a thread cannot enter the node's network.
    #[must_use]
    pub fn metrics(&self, number: NodeNumber) -> String {
        self.network.node(number).enter(|| {
            let address = SocketAddr::from_abstract_name("corosync-admin").expect("a short name");
            let Ok(mut stream) = UnixStream::connect_addr(&address) else {
                return String::new();
            };
            let mut text = String::new();
            // The daemon may end at any moment.
            drop(stream.write_all(b"GET /metrics HTTP/1.1\r\n\r\n"));
            drop(stream.read_to_string(&mut text));
            text
        })
    }

    /// A command that runs on a node. By default, its input is empty and its output is discarded.
    #[must_use]
    pub fn command(&self, number: NodeNumber, program: impl AsRef<OsStr>) -> Command {
        let mut command = host::enter(
            self.network.node(number),
            self.hosts.get(usize::from(number) - 1),
        );
        command.arg(program);
        command
    }

    /// Runs a program on a node until it exits.
    ///
    /// # Panics
    /// If the program cannot be started.
    #[must_use]
    pub fn run_on<A: AsRef<OsStr>>(
        &self,
        number: NodeNumber,
        program: impl AsRef<OsStr>,
        arguments: impl IntoIterator<Item = A>,
    ) -> Output {
        let mut command = self.command(number, program);
        let output = command.args(arguments).stdout(Stdio::piped()).output();
        output.unwrap_or_else(|error| panic!("{command:?}: {error}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if thread::panicking() {
            keep_logs(&self.nodes);
        }
        self.nodes.clear();
        self.hosts.clear();
        drop(fs::remove_dir_all(&self.directory));
    }
}

/// One node: its files, and its daemon while that runs.
#[derive(Debug)]
pub struct Node {
    number: NodeNumber,
    flavour: Flavour,
    build: Option<PathBuf>,
    /// A command line that the daemon's own is appended to.
    launcher: Vec<String>,
    directory: PathBuf,
    config: PathBuf,
    notify: NotifySocket,
    daemon: Option<Process>,
    state_is_mounted: bool,
    /// The server of a file system that is mounted on the state directory. It answers no request.
    state_hangs: Option<Child>,
}

/// A fault of a state directory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StateFault {
    /// The file system is mounted read-only.
    ReadOnly,
    /// The file system has no free space.
    Full,
    /// Accesses to the directory never return.
    Hanging,
}

impl Node {
    fn new(spec: &Spec, cluster: &Path, number: NodeNumber) -> Self {
        let directory = cluster.join(format!("n{number}"));
        spec.write(&directory);
        let config = directory.join(spec.file_name());
        let notify = NotifySocket::new(&directory);
        Self {
            number,
            flavour: spec.flavour,
            build: spec.build.clone(),
            launcher: Vec::new(),
            directory,
            config,
            notify,
            daemon: None,
            state_is_mounted: false,
            state_hangs: None,
        }
    }

    /// The node's directory: configuration, `authkey`, `state`, `daemon.log`.
    #[must_use]
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The path of the node's configuration file.
    #[must_use]
    pub fn config(&self) -> &Path {
        &self.config
    }

    /// Changes the node's configuration file.
    pub fn edit_config(&self, edit: impl FnOnce(String) -> String) {
        let text = fs::read_to_string(&self.config).expect("read a configuration");
        fs::write(&self.config, edit(text)).expect("write a configuration");
    }

    /// From its next start on, the node runs this build of our daemon. `None`: the one of this
    /// workspace.
    pub fn install(&mut self, build: Option<PathBuf>) {
        self.build = build;
    }

    /// Starts the daemon through this command from now on, such as `env` or `setpriv` with their
    /// options.
    pub fn start_through<'a>(&mut self, launcher: impl IntoIterator<Item = &'a str>) {
        self.launcher = launcher.into_iter().map(str::to_owned).collect();
    }

    /// Replaces the node's key file.
    pub fn set_key(&self, key: &[u8]) {
        files::write_private(&self.directory.join("authkey"), key);
    }

    /// The node's running daemon.
    ///
    /// # Panics
    /// If the daemon does not run.
    pub fn daemon(&mut self) -> &mut Process {
        self.daemon.as_mut().expect("the daemon runs")
    }

    /// Whether the node's daemon was started and has not exited.
    pub fn runs(&mut self) -> bool {
        self.daemon.as_mut().is_some_and(Process::is_running)
    }

    /// The log of all incarnations of the node's daemon.
    #[must_use]
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// [`Cluster::longest_pause`] of this node alone.
    #[must_use]
    pub fn longest_pause(&self) -> Duration {
        let pause = |line: &str| {
            let (_, rest) = line.split_once("was not scheduled for ")?;
            rest.split(' ').next()?.parse::<u64>().ok()
        };
        Duration::from_millis(
            self.log()
                .lines()
                .filter_map(pause)
                .max()
                .unwrap_or_default(),
        )
    }

    /// Waits until the daemon has logged `text`.
    ///
    /// # Panics
    /// If that takes longer than [`HANG`].
    pub fn wait_log(&self, text: &str) {
        let logged = log::wait_for(&self.log_path(), text, HANG);
        assert!(
            logged,
            "node {} never logs {text:?}:\n{}",
            self.number,
            self.log()
        );
    }

    /// Waits until the daemon reports readiness.
    pub fn wait_ready(&mut self) {
        let ready = self.notify.wait_for("READY=1", HANG);
        assert!(
            ready,
            "node {} does not become ready; it logged:\n{}",
            self.number,
            self.log()
        );
    }

    /// The ring that the daemon reports, if it is synchronised and has this number of members.
    fn ring_of(&mut self, members: usize) -> Option<String> {
        // For example `3 of 3 nodes, ring 1.5, synchronised`.
        let status = self
            .notify
            .status()?
            .strip_prefix(&format!("{members} of "))?;
        let (ring, state) = status.split_once(", ring ")?.1.split_once(", ")?;
        state.starts_with("synchronised").then(|| ring.to_owned())
    }

    /// Whether the daemon reports readiness within `limit`.
    pub fn is_ready_within(&mut self, limit: Duration) -> bool {
        self.notify.wait_for("READY=1", limit)
    }

    /// Kills the daemon with SIGKILL. Returns the time of the signal.
    pub fn kill(&mut self) -> u64 {
        // The other nodes may know before this process runs again.
        let killed_at = now_ns();
        self.daemon().signal(Signal::KILL);
        assert_eq!(self.wait_end(), Ended::Signal(Signal::KILL.as_raw()));
        killed_at
    }

    /// Stops the daemon with SIGSTOP.
    pub fn pause(&mut self) {
        self.daemon().signal(Signal::STOP);
    }

    /// Continues a stopped daemon with SIGCONT.
    pub fn resume(&mut self) {
        self.daemon().signal(Signal::CONT);
    }

    /// Empties the state directory, as on a new machine. The daemon must not run.
    pub fn lose_state(&self) {
        for entry in fs::read_dir(self.state()).expect("a state directory") {
            let path = entry.expect("an entry").path();
            fs::remove_file(&path)
                .or_else(|_| fs::remove_dir_all(&path))
                .expect("remove it");
        }
    }

    /// Mounts a small file system on the state directory. Call this before the daemon's start.
    pub fn put_state_on_tmpfs(&mut self) {
        run(Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=256k", "tmpfs"])
            .arg(self.state()));
        self.state_is_mounted = true;
    }

    /// Makes writes to the state directory fail from now on; see
    /// [`put_state_on_tmpfs`](Self::put_state_on_tmpfs).
    pub fn break_state(&mut self, fault: StateFault) {
        match fault {
            StateFault::ReadOnly => self.remount_state("remount,ro"),
            StateFault::Full => {
                let mut ballast = File::create(self.state().join("ballast")).expect("make a file");
                while ballast.write_all(&[0; 512]).is_ok() {}
            }
            StateFault::Hanging => {
                // A FUSE file system whose server reads no request.
                let mut server = Command::new("sh");
                server
                    .args(["-c", HANG_STATE, "sh"])
                    .arg(self.state())
                    .stdout(Stdio::piped());
                let mut server = server.spawn().expect("run a shell");
                let mut said = [0; 8];
                server
                    .stdout
                    .take()
                    .expect("it is piped")
                    .read_exact(&mut said)
                    .expect("it is mounted");
                self.state_hangs = Some(server);
            }
        }
    }

    /// Ends a fault of the state directory.
    pub fn fix_state(&mut self, fault: StateFault) {
        match fault {
            StateFault::ReadOnly => self.remount_state("remount,rw"),
            StateFault::Full => {
                fs::remove_file(self.state().join("ballast")).expect("remove a file");
            }
            StateFault::Hanging => self.end_hang(),
        }
    }

    /// Asks the daemon to leave, with SIGTERM. Returns the time of the signal.
    pub fn terminate(&mut self) -> u64 {
        self.daemon().signal(Signal::TERM);
        now_ns()
    }

    /// Waits until the daemon has exited.
    pub fn wait_end(&mut self) -> Ended {
        let ended = self.daemon().wait(HANG);
        let ended = ended.unwrap_or_else(|| {
            panic!(
                "node {} does not end; it logged:\n{}",
                self.number,
                self.log()
            )
        });
        self.daemon = None;
        ended
    }

    fn start(&mut self, network: &Namespace, own_files: Option<&Host>) {
        assert!(self.daemon.is_none(), "node {} runs already", self.number);
        self.notify.clear();
        let mut command = host::enter(network, own_files);
        command.args(&self.launcher).arg(match self.flavour {
            Flavour::Ours => self.build.clone().unwrap_or_else(|| program("corosync")),
            Flavour::Debian => "/usr/sbin/corosync".into(),
        });
        command
            .args(["-f", "-c"])
            .arg(&self.config)
            .env("NOTIFY_SOCKET", self.notify.path());
        let log = self.log_path();
        self.daemon = Some(Process::start(&mut command, &log));
    }

    /// Ends the FUSE server. Pending accesses to the state directory then return an error.
    fn end_hang(&mut self) {
        let Some(mut server) = self.state_hangs.take() else {
            return;
        };
        drop(server.kill());
        drop(server.wait());
        // Processes with a pending access may not have returned from it yet, so the mount may still
        // be busy.
        run(Command::new("umount").arg("--lazy").arg(self.state()));
    }

    fn remount_state(&self, options: &str) {
        run(Command::new("mount")
            .args(["-o", options])
            .arg(self.state()));
    }

    fn state(&self) -> PathBuf {
        self.directory.join("state")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.join("daemon.log")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.daemon = None;
        self.end_hang();
        if self.state_is_mounted {
            drop(Command::new("umount").arg(self.state()).status());
        }
    }
}

/// Mounts the file system, prints a line, and keeps the FUSE descriptor open.
const HANG_STATE: &str = "exec 3<>/dev/fuse && \
    mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 none \"$1\" && echo mounted && exec sleep infinity";

/// Called after a failed test: copies the daemons' logs out of the sandbox and prints their last
/// lines.
fn keep_logs(nodes: &[Node]) {
    let place = sandbox::target_dir().join("system-logs");
    drop(fs::create_dir_all(&place));
    let test = sandbox::running_test();
    for node in nodes {
        let log = node.log();
        let kept = place.join(format!("{test}.node{}.log", node.number));
        drop(fs::write(&kept, &log));
        for other in OTHER_LOGS {
            drop(fs::copy(
                node.directory.join(other),
                place.join(format!("{test}.node{}.{other}", node.number)),
            ));
        }
        let lines: Vec<_> = log.lines().collect();
        eprintln!(
            "-- node {}: the last lines of {}",
            node.number,
            kept.display()
        );
        for line in &lines[lines.len().saturating_sub(LINES_SHOWN)..] {
            eprintln!("   {line}");
        }
    }
}

/// The number of lines of each log that a failed test prints.
const LINES_SHOWN: usize = 15;
/// Logs that other programs may have left in a node's directory.
const OTHER_LOGS: [&str; 4] = ["dlm.log", "pacemaker.log", "qdevice.log", "qnetd.log"];
