//! Debian's unmodified `dlm_controld` on the nodes of a cluster, with a stand-in for the kernel
//! (`c/dlm_kernel.c`).
//!
//! A test sees what `dlm_controld` tells the kernel and the fence agent. The agent only records its
//! victim, which keeps running, as with storage fencing.

use std::{
    collections::BTreeMap,
    fs,
    ops::Range,
    os::unix::{fs::PermissionsExt as _, net::UnixDatagram},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{CWD, FileType, Mode, mknodat},
    process::Signal,
};

use crate::{Cluster, Ended, HANG, NodeNumber, Process, compile, eventually, sandbox};

/// `dlm_controld` on some nodes of a cluster. Each node needs private files; see
/// [`Spec::hosts`](crate::Spec::hosts).
#[derive(Debug)]
pub struct Dlm {
    stand_in: PathBuf,
    /// The directory of the fence agent and of each node's kernel.
    directory: PathBuf,
    settings: String,
    daemons: BTreeMap<NodeNumber, Process>,
}

impl Dlm {
    /// No daemon runs yet. After a node has joined, nobody is fenced for `post_join_seconds`.
    #[must_use]
    pub fn new(post_join_seconds: u32) -> Self {
        let directory = sandbox::root().join("dlm");
        drop(fs::remove_dir_all(&directory));
        let agent = directory.join("agent");
        write(&agent, AGENT);
        fs::set_permissions(&agent, fs::Permissions::from_mode(0o755))
            .expect("change a file's mode");
        let settings = format!(
            "enable_helper=0\nenable_startup_fencing=0\npost_join_delay={post_join_seconds}\nfence_all {}\n",
            agent.display()
        );
        Self {
            stand_in: compile("dlm_kernel", &["-shared", "-fPIC"]),
            directory,
            settings,
            daemons: BTreeMap::new(),
        }
    }

    /// Starts `dlm_controld` on a fresh kernel, and waits until it takes events from it.
    pub fn boot(&mut self, cluster: &Cluster, node: NodeNumber) {
        self.daemons.remove(&node);
        let root = self.root(node);
        drop(fs::remove_dir_all(&root));
        for directory in ["sys/kernel/config/dlm", "sys/kernel/dlm", "dev/misc", "var"] {
            fs::create_dir_all(root.join(directory)).expect("create a directory");
        }
        mknodat(
            CWD,
            root.join("dev/misc/dlm_plock"),
            FileType::Fifo,
            Mode::RWXU,
            0,
        )
        .expect("create a FIFO");
        write(&root.join("proc/misc"), "1 dlm_plock\n");
        write(&root.join("etc/dlm/dlm.conf"), &self.settings);
        let mut command = cluster.command(node, "env");
        command
            .env("DLM_ROOT", &root)
            .arg(format!("LD_PRELOAD={}", self.stand_in.display()));
        command.args(["/usr/sbin/dlm_controld", "-D"]);
        self.daemons.insert(
            node,
            Process::start(
                &mut command,
                &cluster.node(node).directory().join("dlm.log"),
            ),
        );
        self.wait("the start of dlm_controld", || {
            root.join("uevents").exists()
        });
    }

    /// Stops `dlm_controld`, as `systemctl stop dlm` does. It ignores the signal until it has left
    /// its last lockspace.
    pub fn stop(&mut self, node: NodeNumber) {
        let mut daemon = self
            .daemons
            .remove(&node)
            .expect("dlm_controld runs on the node");
        let stops = || {
            daemon.signal(Signal::TERM);
            daemon.wait(HANG / 60)
        };
        assert_eq!(
            eventually(HANG, stops),
            Some(Ended::Exit(0)),
            "dlm_controld stops on node {node}"
        );
    }

    /// Pauses `dlm_controld`.
    pub fn pause(&self, node: NodeNumber) {
        self.daemons[&node].signal(Signal::STOP);
    }

    /// Resumes `dlm_controld`.
    pub fn resume(&self, node: NodeNumber) {
        self.daemons[&node].signal(Signal::CONT);
    }

    /// Makes `dlm_controld` stall for a second before it next reads a process group. It reads the
    /// quorum service first.
    pub fn stall_before_groups(&self, node: NodeNumber) {
        write(&self.root(node).join("stall"), "");
    }

    /// The node's kernel creates a lockspace, as for a mount.
    pub fn join(&self, node: NodeNumber, lockspace: &str) {
        for attribute in ["control", "event_done", "id", "nodir"] {
            write(
                &self
                    .root(node)
                    .join("sys/kernel/dlm")
                    .join(lockspace)
                    .join(attribute),
                "",
            );
        }
        self.uevent(node, "online", lockspace);
    }

    /// The node's kernel releases a lockspace, as for an unmount.
    pub fn leave(&self, node: NodeNumber, lockspace: &str) {
        self.uevent(node, "offline", lockspace);
        let configuration = self.root(node).join(CLUSTER).join("spaces").join(lockspace);
        self.wait("the end of a lockspace", || !configuration.exists());
    }

    /// The node's kernel asks for an exclusive POSIX lock on each of these files, without waiting for
    /// other holders. Returns how many it gets.
    pub fn lock_files(&self, node: NodeNumber, lockspace: &str, inodes: Range<u64>) -> usize {
        let root = self.root(node);
        let id = read(&root.join("sys/kernel/dlm").join(lockspace).join("id"));
        let id = id.trim_end_matches('\0').parse::<i64>().expect("an id") as u32;
        let results = root.join("plock_results");
        fs::write(&results, "").expect("empty a file");
        let requests: Vec<u8> = inodes.flat_map(|inode| plock_request(id, inode)).collect();
        fs::write(root.join("dev/misc/dlm_plock"), &requests).expect("write to a FIFO");
        self.wait("the results of the locks", || {
            fs::metadata(&results).is_ok_and(|it| it.len() == requests.len() as u64)
        });
        let results = fs::read(results).expect("read a file");
        let is_granted = |result: &&[u8]| result[PLOCK_ERROR] == [0; 4];
        results.chunks(PLOCK_BYTES).filter(is_granted).count()
    }

    /// Waits until the kernels of exactly these nodes grant locks in a lockspace together.
    pub fn wait_running(&self, lockspace: &str, nodes: &[NodeNumber]) {
        let what = format!("lockspace {lockspace} on nodes {nodes:?}");
        self.wait(&what, || {
            nodes
                .iter()
                .all(|&node| self.members(node, lockspace).as_deref() == Some(nodes))
        });
    }

    /// The members of a lockspace in a node's kernel. `None` while it is stopped there.
    #[must_use]
    pub fn members(&self, node: NodeNumber, lockspace: &str) -> Option<Vec<NodeNumber>> {
        let root = self.root(node);
        let entries = fs::read_dir(
            root.join(CLUSTER)
                .join("spaces")
                .join(lockspace)
                .join("nodes"),
        )
        .ok()?;
        let mut members: Vec<NodeNumber> = entries
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .collect();
        members.sort_unstable();
        // The members change only while the lockspace is stopped, so this is read last.
        read(&root.join("sys/kernel/dlm").join(lockspace).join("control"))
            .starts_with('1')
            .then_some(members)
    }

    /// The nodes to which a node's kernel has closed its connection, in order.
    #[must_use]
    pub fn closed(&self, node: NodeNumber) -> Vec<NodeNumber> {
        numbers(&self.root(node).join("closed"))
    }

    /// Whether a node's kernel was told to use SCTP.
    #[must_use]
    pub fn uses_sctp(&self, node: NodeNumber) -> bool {
        read(&self.root(node).join(CLUSTER).join("protocol")) == "1"
    }

    /// The nodes for which the fence agent was called, in order.
    #[must_use]
    pub fn fenced(&self) -> Vec<NodeNumber> {
        numbers(&self.directory.join("fenced"))
    }

    /// Waits until the fence agent was called and the lockspace is stopped on these nodes, and lets
    /// the agent succeed.
    ///
    /// A real agent takes seconds. If it were done before `dlm_controld` has seen the failure in a
    /// lockspace, that lockspace would wait for another call forever.
    pub fn confirm_fencing(&self, lockspace: &str, survivors: &[NodeNumber]) {
        let is_stopped = |&node: &NodeNumber| self.members(node, lockspace).is_none();
        self.wait("the fence agent", || {
            !self.fenced().is_empty() && survivors.iter().all(is_stopped)
        });
        write(&self.directory.join("confirmed"), "");
        // Its SIGCHLD would interrupt a connection to the daemon, and `dlm_controld` would give up
        // on a new lockspace.
        self.wait("the end of the fence agent", || {
            survivors
                .iter()
                .any(|&node| self.log(node).contains("fence result"))
        });
    }

    /// The debug log of all incarnations of a node's `dlm_controld`.
    #[must_use]
    pub fn log(&self, node: NodeNumber) -> String {
        self.daemons[&node].log()
    }

    /// Waits until a condition holds.
    ///
    /// # Panics
    /// If that takes longer than [`HANG`].
    pub fn wait(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let held = eventually(HANG, || holds().then_some(()));
        assert!(
            held.is_some(),
            "waited in vain for {what}; fenced: {:?}; see dlm.log of each node",
            self.fenced()
        );
    }

    fn uevent(&self, node: NodeNumber, action: &str, lockspace: &str) {
        // Version 4.2 of dlm_controld reads the first line, and 4.3 the variables.
        let path = format!("/kernel/dlm/{lockspace}");
        let event = format!(
            "{action}@{path}\0ACTION={action}\0DEVPATH={path}\0SUBSYSTEM=dlm\0LOCKSPACE={lockspace}\0"
        );
        let socket = UnixDatagram::unbound().expect("create a socket");
        socket
            .send_to(event.as_bytes(), self.root(node).join("uevents"))
            .expect("dlm_controld runs");
    }

    fn root(&self, node: NodeNumber) -> PathBuf {
        self.directory.join(node.to_string())
    }
}

/// The kernel's `struct dlm_plock_info` for a lock on the first byte of a file.
fn plock_request(lockspace_id: u32, inode: u64) -> [u8; PLOCK_BYTES] {
    let mut request = [0; PLOCK_BYTES];
    // The major and minor version.
    request[0..4].copy_from_slice(&1_u32.to_ne_bytes());
    request[4..8].copy_from_slice(&2_u32.to_ne_bytes());
    // The operation is "lock", and the lock is exclusive.
    request[12..14].fill(1);
    request[28..32].copy_from_slice(&lockspace_id.to_ne_bytes());
    request[32..40].copy_from_slice(&inode.to_ne_bytes());
    request
}

fn write(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().expect("a file has a directory")).expect("create a directory");
    fs::write(path, text).expect("write a file");
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn numbers(path: &Path) -> Vec<NodeNumber> {
    read(path)
        .lines()
        .map(|line| line.parse().expect("a node id"))
        .collect()
}

/// A result has the layout of its request, with an error number in it.
const PLOCK_BYTES: usize = 64;
const PLOCK_ERROR: Range<usize> = 24..28;

const CLUSTER: &str = "sys/kernel/config/dlm/cluster";

/// A fence agent gets its arguments as lines of its input.
const AGENT: &str = r#"#!/bin/sh
cd "${0%/*}" || exit
sed -n 's/^node=//p' >>fenced
until [ -e confirmed ]; do sleep 0.1; done
"#;
