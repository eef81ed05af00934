//! A daemon in its own directory, observed through its notifications to the service manager.

use std::{
    fs,
    net::{IpAddr, UdpSocket},
    os::unix::{
        fs::{DirBuilderExt, OpenOptionsExt},
        net::UnixDatagram,
    },
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        atomic::{AtomicU16, AtomicU32, Ordering},
        mpsc::{Receiver, channel},
    },
    thread,
    time::Duration,
};

use corosync_client::cpg::Client;
use rustix::process::{Pid, Signal, kill_process};

/// Nodes with a common key, port and node list.
#[derive(Debug)]
pub(crate) struct Cluster {
    directory: tempfile::TempDir,
    port: u16,
    /// Number and address of each node.
    pub(crate) nodes: Vec<(u32, IpAddr)>,
    serial: u32,
}

/// A running daemon. Dropping this value kills it.
#[derive(Debug)]
pub(crate) struct Daemon {
    child: Child,
    /// What the daemon has told the service manager.
    notifications: Receiver<String>,
    instance: String,
    directory: PathBuf,
}

/// How long a test waits before it fails. The machine may be busy with other work.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

static SERIAL: AtomicU32 = AtomicU32::new(0);

impl Cluster {
    /// A cluster of nodes 1, 2, and so on, with these addresses.
    pub(crate) fn of(addresses: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        write_private(&directory.path().join("authkey"), &[7; 64]);
        let addresses = addresses
            .iter()
            .map(|address| address.parse().expect("an address"));
        let nodes: Vec<_> = (1..).zip(addresses).collect();
        let port = free_port(&nodes);
        Self {
            directory,
            port,
            nodes,
            serial: SERIAL.fetch_add(1, Ordering::Relaxed),
        }
    }

    pub(crate) fn port(&self) -> u16 {
        self.port
    }

    /// Creates a directory with the configuration for a daemon of this node. The token timeout is
    /// long, so that a busy machine does not break the ring.
    pub(crate) fn prepare(&self, node: u32, name: &str) -> PathBuf {
        let directory = self.directory.path().join(name);
        fs::DirBuilder::new()
            .mode(0o700)
            .create(&directory)
            .expect("created");
        let mut text = format!(
            "[totem]\nkeyfile = \"../authkey\"\nmcastport = {}\ntoken = 5000\n[system]\nlocal_nodeid = {node}\n\
             state_dir = \"state\"\nipc_instance = \"{}\"\n",
            self.port,
            self.instance(name)
        );
        for (node, address) in &self.nodes {
            text += &format!("[[nodelist.node]]\nnodeid = {node}\nring0_addr = \"{address}\"\n");
        }
        write_private(&directory.join("corosync.toml"), text.as_bytes());
        directory
    }

    /// Starts a daemon in a prepared directory.
    pub(crate) fn start(&self, name: &str) -> Daemon {
        self.start_from(name, "corosync.toml")
    }

    /// Starts a daemon in a prepared directory, with this configuration file.
    pub(crate) fn start_from(&self, name: &str, file: &str) -> Daemon {
        let directory = self.directory.path().join(name);
        let notify = directory.join("notify");
        let _ = fs::remove_file(&notify);
        let manager = UnixDatagram::bind(&notify).expect("bound");
        let log = fs::OpenOptions::new()
            .append(true)
            .create(true)
            .open(directory.join("log"))
            .expect("opened");
        let child = Command::new(env!("CARGO_BIN_EXE_corosync"))
            .arg("-f")
            .arg("-c")
            .arg(directory.join(file))
            .env("NOTIFY_SOCKET", &notify)
            .env_remove("COROSYNC_LOG")
            .stderr(log)
            .stdin(Stdio::null())
            .spawn()
            .expect("it starts");
        Daemon {
            child,
            notifications: listen(manager),
            instance: self.instance(name),
            directory,
        }
    }

    pub(crate) fn instance(&self, name: &str) -> String {
        format!("t{}_{}_{name}", std::process::id(), self.serial)
    }
}

impl Daemon {
    /// Waits for a notification to the service manager that starts with `beginning`, and returns
    /// it.
    pub(crate) fn told(&self, beginning: &str) -> String {
        loop {
            let text = self
                .notifications
                .recv_timeout(PATIENCE)
                .unwrap_or_else(|error| {
                    panic!("waiting for {beginning}: {error}; the log:\n{}", self.log());
                });
            if let Some(line) = text.lines().find(|line| line.starts_with(beginning)) {
                return line.to_owned();
            }
        }
    }

    /// Connects a client to this daemon.
    pub(crate) fn client(&self) -> Client {
        Client::connect(Some(&self.instance)).expect("the daemon is ready")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.child.id()).expect("a process id");
        kill_process(Pid::from_raw(pid).expect("not 0"), signal).expect("not waited for yet");
    }

    /// The process that would tell the other nodes of a crash of this daemon.
    pub(crate) fn crash_notifier(&self) -> Option<Pid> {
        let line = format!("crash-notifier\0{}\0", self.child.id());
        let mut processes = fs::read_dir("/proc")
            .expect("there are processes")
            .flatten();
        processes.find_map(|process| {
            let number = process.file_name().to_str()?.parse().ok()?;
            let is_it = fs::read_to_string(process.path().join("cmdline")).ok()? == line;
            Pid::from_raw(number).filter(|_| is_it)
        })
    }

    /// Waits until the daemon ends, and returns its exit status.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        self.child.wait().expect("not waited for yet")
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.directory.join("log")).unwrap_or_default()
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Receives all notifications at once, in a thread that ends with the test program. The socket has
/// room for a few only, and a daemon does not wait for more.
fn listen(manager: UnixDatagram) -> Receiver<String> {
    let (sender, notifications) = channel();
    thread::spawn(move || {
        let mut message = [0; 1024];
        while let Ok(len) = manager.recv(&mut message) {
            let text = String::from_utf8_lossy(&message[..len]).into_owned();
            if sender.send(text).is_err() {
                return;
            }
        }
    });
    notifications
}

/// A UDP port that is free on all addresses that this machine has. No other cluster gets it, and
/// the system does not give it to programs that want any port.
fn free_port(nodes: &[(u32, IpAddr)]) -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let ours: Vec<_> = nodes
        .iter()
        .filter(|(_, address)| UdpSocket::bind((*address, 0)).is_ok())
        .collect();
    // Other runs of these tests begin elsewhere.
    let first = 10_000 + (std::process::id() % 200) as u16 * 100;
    loop {
        let port = first + NEXT.fetch_add(1, Ordering::Relaxed);
        if ours
            .iter()
            .all(|(_, address)| UdpSocket::bind((*address, port)).is_ok())
        {
            return port;
        }
    }
}

fn write_private(file: &Path, bytes: &[u8]) {
    let created = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file);
    std::io::Write::write_all(&mut created.expect("created"), bytes).expect("written");
}
