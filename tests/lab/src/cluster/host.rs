//! Makes a node look like a machine of its own to programs with fixed paths. Each node has a
//! private `/run`, `/dev/shm`, `/etc/corosync` and `/var/lib`, and a host name, in mount and UTS
//! namespaces beside its network namespace.
//!
//! All processes of a sandbox share one pid namespace. A daemon identifies its clients by pid, and
//! the test waits for and signals processes on every node.

use std::{
    env,
    fs::{self, File},
    io::{BufRead as _, BufReader},
    os::fd::{AsRawFd as _, OwnedFd},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    io::Errno,
    process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal},
};

use crate::{Namespace, NodeNumber, cluster::process::quiet, sandbox::run};

/// A node's private files and host name. Dropping the value kills every process in it.
#[derive(Debug)]
pub struct Host {
    mounts: OwnedFd,
    names: OwnedFd,
    /// The target of `/proc/PID/ns/mnt` for the processes of this host.
    identity: PathBuf,
}

impl Host {
    /// Creates a host with empty directories and the name `nodeN`.
    #[must_use]
    pub(crate) fn new(number: NodeNumber) -> Self {
        let mut shell = quiet("unshare");
        shell.args([
            "--mount",
            "--uts",
            "sh",
            "-euc",
            SET_UP,
            "sh",
            &format!("node{number}"),
        ]);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut shell = shell.spawn().expect("run unshare, a part of util-linux");
        let mut line = String::new();
        let mut output = BufReader::new(shell.stdout.take().expect("stdout is a pipe"));
        output
            .read_line(&mut line)
            .expect("read the shell's output");
        assert_eq!(line, "ready\n", "private directories for node {number}");
        let namespaces = PathBuf::from(format!("/proc/{}/ns", shell.id()));
        let open = |kind| {
            File::open(namespaces.join(kind))
                .expect("open a namespace of a child")
                .into()
        };
        let host = Self {
            mounts: open("mnt"),
            names: open("uts"),
            identity: fs::read_link(namespaces.join("mnt")).expect("read the name of a namespace"),
        };
        drop(shell.stdin.take());
        assert!(shell.wait().expect("wait for a child").success());
        host
    }

    /// The pids of the host's running processes.
    #[must_use]
    pub fn processes(&self) -> Vec<u32> {
        let entries = fs::read_dir("/proc").expect("list processes").flatten();
        let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        // A process that has exited but was not waited for has no namespaces any more.
        numbers.filter(|pid| is_in(*pid, &self.identity)).collect()
    }

    /// Empties the directories that a machine loses when it restarts.
    pub fn clear(&self) {
        let mut command = quiet("nsenter");
        command.args(self.arguments()).args([
            "--",
            "find",
            "/run",
            "/dev/shm",
            "-mindepth",
            "1",
            "-delete",
        ]);
        run(command.stdout(Stdio::piped()));
    }

    /// The path of a file of this host as seen from outside. `None` while no process runs in the
    /// host.
    #[must_use]
    pub fn file(&self, path: impl AsRef<Path>) -> Option<PathBuf> {
        let inside = path
            .as_ref()
            .strip_prefix("/")
            .expect("a path from the root")
            .to_path_buf();
        let pid = self.processes().into_iter().next()?;
        Some(PathBuf::from(format!("/proc/{pid}/root")).join(inside))
    }

    /// The arguments with which `nsenter` enters this host.
    pub(crate) fn arguments(&self) -> [String; 2] {
        let path =
            |handle: &OwnedFd| format!("/proc/{}/fd/{}", std::process::id(), handle.as_raw_fd());
        [
            format!("--mount={}", path(&self.mounts)),
            format!("--uts={}", path(&self.names)),
        ]
    }

    /// Kills every process of the host, like a power failure.
    pub fn kill_all(&self) {
        self.kill_all_but(0);
    }

    /// The same, except for one process.
    pub fn kill_all_but(&self, spared: u32) {
        loop {
            let mut victims = self.processes();
            victims.retain(|&pid| pid != spared);
            if victims.is_empty() {
                return;
            }
            victims
                .into_iter()
                .filter_map(|pid| Pid::from_raw(pid.cast_signed()))
                .for_each(kill);
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// A command that enters a node with `nsenter`; append the program and its arguments. `nsenter`
/// becomes the program, so the command's pid is the program's.
///
/// It inherits only [`INHERITED`]: variables such as `PCMK_*`, `COROSYNC_*`, the locale or a proxy
/// would change results.
pub(crate) fn enter(network: &Namespace, host: Option<&Host>) -> Command {
    let mut command = quiet("nsenter");
    command.env_clear().env("LANG", "C.UTF-8");
    command.envs(
        INHERITED
            .iter()
            .filter_map(|name| Some((name, env::var_os(name)?))),
    );
    command.arg(format!("--net={}", network.path()));
    command
        .args(host.map(Host::arguments).into_iter().flatten())
        .arg("--");
    command
}

fn is_in(pid: u32, identity: &Path) -> bool {
    fs::read_link(format!("/proc/{pid}/ns/mnt")).is_ok_and(|name| name == identity)
}

/// Kills a process and waits until it has exited, but does not reap it. The process that started it
/// may still do that.
fn kill(pid: Pid) {
    let Ok(handle) = pidfd_open(pid, PidfdFlags::empty()) else {
        return;
    };
    match pidfd_send_signal(&handle, Signal::KILL) {
        Ok(()) => {}
        Err(Errno::SRCH) => return,
        Err(error) => panic!("kill a process of a node: {error}"),
    }
    let limit = Timespec::try_from(crate::HANG).expect("a limit of seconds");
    let ended =
        poll(&mut [PollFd::new(&handle, PollFlags::IN)], Some(&limit)).expect("poll a process");
    assert_ne!(ended, 0, "a killed process does not exit");
}

/// The environment variables that processes on a node inherit.
const INHERITED: [&str; 5] = [
    "PATH",
    "HOME",
    "TMPDIR",
    "RUST_BACKTRACE",
    "LLVM_PROFILE_FILE",
];

/// Creates the private directories, then waits for the end of its input, so that the test can open
/// the namespaces.
///
/// `/proc/sysrq-trigger` is hidden: pacemaker restarts the machine through it when it panics.
const SET_UP: &str = r#"
hostname "$1"
[ ! -e /proc/sysrq-trigger ] || mount --bind /dev/null /proc/sysrq-trigger
for directory in /run /dev/shm /etc/corosync /var/lib/corosync /var/lib/pacemaker /var/log/pacemaker; do
    [ ! -d "$directory" ] || mount -t tmpfs -o mode=755 tmpfs "$directory"
done
chmod 1777 /dev/shm
mkdir -p /run/lock
if id hacluster >/dev/null 2>&1; then
    install -d -o hacluster -g haclient -m 750 /var/lib/pacemaker/blackbox /var/lib/pacemaker/cib \
        /var/lib/pacemaker/cores /var/lib/pacemaker/pengine
    chown hacluster:haclient /var/log/pacemaker
    chmod 770 /var/log/pacemaker
fi
echo ready
read -r _ || true
"#;
