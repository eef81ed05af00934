//! Machines for programs that manage whole clusters: `pcs` and `crmsh`.
//!
//! Such a program writes configuration files, starts and stops services, and calls itself on other machines. So each
//! machine has private copies of `/etc`, `/var` and `/root`, processes of its own, and a host name that the others can
//! look up. Its `systemctl` is a stand-in (`systemctl.py`), because no systemd runs there. Everything else is real.
//!
//! On these machines, the daemon and the tools of this workspace replace those of Debian, as after an installation.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{BufRead as _, BufReader},
    os::{
        fd::{AsRawFd as _, OwnedFd},
        unix::fs::PermissionsExt as _,
    },
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use crate::{
    Flavour, Network, NodeNumber, Process, eventually,
    process::quiet,
    sandbox::{self, Outcome, program},
    slow_names::SlowNames,
};

/// Machines with the names `node1`, `node2` and so on, on one network. Dropping the value ends all their processes.
#[derive(Debug)]
pub struct Machines {
    names: Vec<SlowNames>,
    machines: Vec<Machine>,
    network: Network,
}

#[derive(Debug)]
struct Machine {
    /// Options of `nsenter` with the machine's namespaces.
    namespaces: Vec<(&'static str, OwnedFd)>,
    /// Process 1 of the machine. All other processes of the machine end with it.
    _init: Process,
}

impl Machines {
    /// Creates machines 1 to `count`. No service runs on them, and no cluster is configured.
    #[must_use]
    pub fn new(count: NodeNumber) -> Self {
        let network = Network::new(count);
        let hosts: String =
            (1..=count).map(|number| format!("{} node{number}\n", Network::address(number))).collect();
        let systemctl = sandbox::root().join("systemctl");
        fs::write(&systemctl, include_str!("systemctl.py")).expect("write a script");
        fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).expect("make a script executable");
        let machines = (1..=count).map(|number| Machine::new(number, &hosts, &systemctl)).collect();
        Self { names: Vec::new(), machines, network }
    }

    /// Makes every look-up of a host name take this long, as with a distant name server.
    pub fn delay_names(&mut self, delay: Duration) {
        let numbers: Vec<NodeNumber> = (1..).take(self.machines.len()).collect();
        self.run_on(&numbers, USE_NAME_SERVER);
        let start = |&number: &NodeNumber| SlowNames::start(self.network.node(number), delay);
        self.names = numbers.iter().map(start).collect();
    }

    /// Runs a command line on a machine. Returns its standard output and standard error.
    ///
    /// # Panics
    /// If the command line fails, or takes longer than [`PATIENCE`].
    pub fn run(&self, number: NodeNumber, line: &str) -> String {
        self.run_on(&[number], line).remove(0)
    }

    /// Runs a command line on some machines at the same time. Returns what each wrote.
    ///
    /// # Panics
    /// If the command line fails on any of them, or takes longer than [`PATIENCE`].
    pub fn run_on(&self, numbers: &[NodeNumber], line: &str) -> Vec<String> {
        let begin = Instant::now();
        let limit = PATIENCE.as_secs().to_string();
        let script = format!("exec 2>&1\n{line}");
        let start = |&number: &NodeNumber| {
            let mut command = self.command(number, "timeout");
            command.args(["--kill-after=5", &limit, "sh", "-c", &script]).stdout(Stdio::piped());
            command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"))
        };
        // All have to run before the first is waited for.
        let children: Vec<_> = numbers.iter().map(start).collect();
        let wait = |(child, number): (Child, &NodeNumber)| {
            let output = child.wait_with_output().expect("wait for a command");
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            assert!(output.status.success(), "node{number}: `{line}`: {}:\n{text}", output.status);
            text
        };
        let texts = children.into_iter().zip(numbers).map(wait).collect();
        if begin.elapsed() > Duration::from_secs(1) {
            println!("{:5.1} s for `{line}` on {numbers:?}", begin.elapsed().as_secs_f64());
        }
        texts
    }

    /// Waits until corosync on these machines is one ring with quorum, without other members. Returns the ring's id.
    ///
    /// # Panics
    /// If that takes longer than [`PATIENCE`].
    pub fn wait_ring(&self, numbers: &[NodeNumber]) -> String {
        let mut last = Vec::new();
        let ring = eventually(PATIENCE, || {
            last = numbers.iter().map(|&number| self.quorum_status(number)).collect();
            let id = field(&last[0], "Ring ID:")?;
            let is_whole = |text: &String| {
                let has = |name, value: &str| field(text, name).as_deref() == Some(value);
                has("Quorate:", "Yes") && has("Nodes:", &numbers.len().to_string()) && has("Ring ID:", &id)
            };
            last.iter().all(is_whole).then_some(id)
        });
        ring.unwrap_or_else(|| panic!("{numbers:?} are no ring with quorum: {}", last.join("\n")))
    }

    /// The value of a key in corosync's map.
    ///
    /// # Panics
    /// If the key does not exist.
    #[must_use]
    pub fn key(&self, number: NodeNumber, key: &str) -> String {
        let line = self.said(number, &["corosync-cmapctl", "-g", key]);
        let value = line.split_once(" = ").map(|(_, value)| value.trim().to_owned());
        value.unwrap_or_else(|| panic!("node{number} has no {key}: {line}"))
    }

    /// Whether a file exists on a machine.
    #[must_use]
    pub fn has_file(&self, number: NodeNumber, path: &str) -> bool {
        let mut command = self.command(number, "test");
        command.args(["-e", path]).status().expect("run test").success()
    }

    fn quorum_status(&self, number: NodeNumber) -> String {
        self.said(number, &["corosync-quorumtool", "-s"])
    }

    /// The standard output of a program that may fail.
    fn said(&self, number: NodeNumber, words: &[&str]) -> String {
        let mut command = self.command(number, words[0]);
        let output = command.args(&words[1..]).stdout(Stdio::piped()).output().expect("run a program");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// A command on a machine. It has no variables of the test's environment, such as the address of a proxy.
    fn command(&self, number: NodeNumber, program: impl AsRef<OsStr>) -> Command {
        let machine = &self.machines[usize::from(number) - 1];
        let mut command = quiet("nsenter");
        command.arg(format!("--net={}", self.network.node(number).path()));
        for (option, namespace) in &machine.namespaces {
            command.arg(format!("--{option}=/proc/{}/fd/{}", std::process::id(), namespace.as_raw_fd()));
        }
        command.arg("--").arg(program);
        command.env_clear().envs([("PATH", PATH), ("HOME", "/root"), ("LANG", "C.UTF-8"), ("TERM", "dumb")]);
        command
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        let place = sandbox::target_dir().join("system-logs");
        drop(fs::create_dir_all(&place));
        for number in (1..).take(self.machines.len()) {
            let kept = place.join(format!("{}.node{number}.log", sandbox::running_test()));
            drop(fs::write(&kept, self.said(number, &["sh", "-c", LOGS])));
            eprintln!("-- node {number}: its logs are in {}", kept.display());
        }
    }
}

impl Machine {
    fn new(number: NodeNumber, hosts: &str, systemctl: &Path) -> Self {
        let mut command = quiet("unshare");
        command.args(["--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"]);
        command.args(["sh", "-euc", FURNISH, "furnish", &format!("node{number}"), hosts]).arg(systemctl);
        if Flavour::under_test() == Flavour::Ours {
            command.args(PROGRAMS.map(program));
        }
        command.stdout(Stdio::piped());
        let mut init = Process::start(&mut command, &sandbox::root().join("machines.log"));
        let mut line = String::new();
        let mut output = BufReader::new(init.stdout().expect("stdout is a pipe"));
        output.read_line(&mut line).expect("read what the shell says");
        assert_eq!(line, "furnished\n", "machine {number}: {}", init.log());

        let places = [("mount", "mnt"), ("uts", "uts"), ("ipc", "ipc"), ("pid", "pid_for_children")];
        let open = |kind: &str| {
            let path = format!("/proc/{}/ns/{kind}", init.pid());
            OwnedFd::from(File::open(path).expect("open a namespace of a child"))
        };
        let namespaces = Vec::from(places.map(|(option, kind)| (option, open(kind))));
        Self { namespaces, _init: init }
    }
}

/// The reason to skip a test, if one of these programs is not installed. Each comes with the name of its package.
#[must_use]
pub fn missing(programs: &[(&str, &str)]) -> Option<Outcome> {
    let missing: Vec<_> =
        programs.iter().filter(|(path, _)| !Path::new(path).exists()).map(|&(_, package)| package).collect();
    (!missing.is_empty()).then(|| Outcome::Skipped(format!("not installed: {}", missing.join(" "))))
}

/// The value behind a name at the beginning of a line.
fn field(text: &str, name: &str) -> Option<String> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(|value| value.trim().to_owned())
}

/// The limit for each step. Pacemaker's own timers take tens of seconds.
pub const PATIENCE: Duration = Duration::from_secs(180);

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The programs of this workspace that replace Debian's in `/usr/sbin`.
const PROGRAMS: [&str; 6] = [
    "corosync",
    "corosync-cfgtool",
    "corosync-cmapctl",
    "corosync-cpgtool",
    "corosync-keygen",
    "corosync-quorumtool",
];

/// Makes the private places of a machine, and stays as its process 1, which waits for processes without a parent.
///
/// It runs with `sh -e`, so it removes files only if all places are private: a mount that fails ends it.
///
/// `/proc/sysrq-trigger` is hidden: pacemaker restarts the machine through it when it panics.
const FURNISH: &str = r#"
name=$1 hosts=$2 systemctl=$3
shift 3
hostname "$name"
[ ! -e /proc/sysrq-trigger ] || mount --bind /dev/null /proc/sysrq-trigger
mount --bind "$systemctl" /usr/bin/systemctl
for program; do mount --bind "$program" "/usr/sbin/${program##*/}"; done
mount -t tmpfs -o mode=755 tmpfs /mnt
for place in /etc /var /root; do
    mkdir -p "/mnt$place/new" "/mnt$place/work"
    mount -t overlay -o "lowerdir=$place,upperdir=/mnt$place/new,workdir=/mnt$place/work" overlay "$place"
done
for place in /run /dev/shm; do mount -t tmpfs -o mode=755 tmpfs "$place"; done
chmod 1777 /dev/shm
mkdir -p /run/lock
rm -rf /root/.ssh /etc/corosync/corosync.conf /etc/corosync/authkey
rm -rf /var/lib/corosync/* /var/lib/pacemaker/cib/* /var/lib/pcsd/*
printf '127.0.0.1 localhost\n%s' "$hosts" >/etc/hosts
echo "$name" >/etc/hostname
echo furnished
exec >/dev/null
sleep infinity &
while :; do wait; done
"#;

/// Looks host names up at the name server on the loopback address only.
const USE_NAME_SERVER: &str = "
printf 'passwd: files\\ngroup: files\\nhosts: dns\\n' >/etc/nsswitch.conf
rm -f /etc/resolv.conf
echo nameserver 127.0.0.1 >/etc/resolv.conf
";

/// Prints the logs of a machine.
const LOGS: &str =
    "cd /var/log; tail -n 400 *.service.log corosync/*.log pcsd/*.log crmsh/*.log pacemaker/*.log 2>&1";
