//! Test machines with a real systemd, for tests that install packages or manage services.
//!
//! Each node is a `systemd-nspawn` container with a minimal Debian system (see `image.rs`) that has
//! Debian's corosync and pacemaker. Its files survive a power failure. `/opt/ours.deb` is this
//! project's package, and `/shared` is one directory for all machines.

pub(crate) mod disk;
pub(crate) mod image;

use std::{
    env,
    fmt::Write as _,
    fs::{self, File},
    os::unix::fs::{MetadataExt as _, symlink},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};

use rustix::{
    fs::{Access, access},
    process::{Pid, Signal, kill_process},
};

use self::disk::StateDisk;
use crate::{
    Flavour, LinkNumber, Network, NodeNumber, eventually,
    network::slow_names::SlowNames,
    sandbox::{self, run},
};

/// Nodes with the names `node1`, `node2` and so on. Dropping the value kills all their processes.
#[derive(Debug)]
pub struct Containers {
    /// `None` for a node without power.
    machines: Vec<Option<Machine>>,
    /// One for each machine, or none at all.
    disks: Vec<Vec<StateDisk>>,
    name_servers: Vec<SlowNames>,
    network: Network,
    /// Further options of `systemd-nspawn`.
    options: String,
    /// Its name is unique on the host, because the nodes' control groups are named after it.
    directory: PathBuf,
}

/// A running container.
#[derive(Debug)]
struct Machine {
    nspawn: Child,
    /// Its process 1, as seen from here; `None` before it responds.
    systemd: Option<Pid>,
}

impl Containers {
    /// Boots nodes 1 to `count` with `links` networks between them. No cluster is configured. They
    /// have `packages` in addition to the base system; the test declares the same list with
    /// [`Need::Machines`](sandbox::Need::Machines).
    #[must_use]
    pub fn boot(count: NodeNumber, links: LinkNumber, packages: &[&str]) -> Self {
        let mut containers = Self::create(count, links, packages);
        containers.power_on(&containers.numbers());
        containers
    }

    /// Boots nodes 1 to `count` as one cluster of Debian's corosync and pacemaker, with this CIB.
    /// Root can log in from each node to the others, and the service `work` is a resource for
    /// pacemaker. It needs [`CLUSTER_PACKAGES`].
    #[must_use]
    pub fn boot_cluster(count: NodeNumber, cib: &str) -> Self {
        let mut containers = Self::create_cluster(count, 0, cib, CLUSTER_PACKAGES);
        containers.power_on(&containers.numbers());
        containers
    }

    /// Like [`boot_cluster`](Self::boot_cluster), but all machines are still off, and `others` more
    /// have the cluster's files without being in its node list. `packages` must include
    /// [`CLUSTER_PACKAGES`].
    #[must_use]
    pub fn create_cluster(
        count: NodeNumber,
        others: NodeNumber,
        cib: &str,
        packages: &[&str],
    ) -> Self {
        let containers = Self::create(count + others, 1, packages);
        let mut nodes = String::new();
        for number in 1..=count {
            let address = Network::address(number);
            let _ = writeln!(
                nodes,
                "node {{\nring0_addr: {address}\nname: node{number}\nnodeid: {number}\n}}"
            );
        }
        let configuration = format!("{TOTEM}nodelist {{\n{nodes}}}\n");
        containers.configure_cluster(&configuration, cib);
        for number in containers.numbers() {
            containers.prepare(
                number,
                "systemctl --quiet --root=/ enable corosync pacemaker",
            );
        }
        containers
    }

    /// Gives all machines this `corosync.conf` and this CIB, one cluster key, and root's login to
    /// each other.
    pub(crate) fn configure_cluster(&self, configuration: &str, cib: &str) {
        run(shell(CONFIGURE_CLUSTER, &self.directory).args([configuration, cib]));
    }

    /// Gives all machines a file or device of the host, from their next boot on.
    pub(crate) fn bind(&mut self, outside: &str, inside: &str) {
        let _ = write!(self.options, " --bind={outside}:{inside}");
    }

    /// Denies real-time priority to Debian's corosync, from the next boot on. With it, corosync
    /// can take all CPUs of the host.
    pub(crate) fn deny_real_time(&mut self) {
        self.options += " --drop-capability=CAP_SYS_NICE";
    }

    /// Gives each machine a disk for each of these directories, which are empty then. The first is
    /// the daemon's state directory. All machines must be off.
    pub(crate) fn add_state_disks(&mut self, directories: &[&str]) {
        for number in self.numbers() {
            let root = self.directory.join(format!("node{number}"));
            let create = |(index, directory): (usize, &&str)| {
                let image = format!("{}.{number}.{index}.disk", self.directory.display());
                StateDisk::create(image.as_ref(), &root, directory)
            };
            let disks = directories.iter().enumerate().map(create).collect();
            self.disks.push(disks);
        }
    }

    /// Blocks all writes to a machine's state disks, or lets them continue. A power loss ends it.
    ///
    /// # Panics
    /// If the machines have no such disks.
    pub fn set_disk_hung(&mut self, number: NodeNumber, is_hung: bool) {
        self.set_disks_hung(number, is_hung, is_hung);
    }

    /// Does that for the daemon's state directory, and separately for the application's.
    pub(crate) fn set_disks_hung(&mut self, number: NodeNumber, of_daemon: bool, of_others: bool) {
        let disks = self.disks.get_mut(usize::from(number) - 1);
        let disks = disks.expect("the setup has state disks");
        for (index, disk) in disks.iter_mut().enumerate() {
            disk.set_frozen(if index == 0 { of_daemon } else { of_others });
        }
    }

    /// Runs a script of the host in a machine's `/var/log`, also if that machine is off. Returns its output.
    pub(crate) fn read_logs(&self, number: NodeNumber, script: &str) -> String {
        let script = format!("cd \"$1/node{number}/var/log\"\n{script}");
        let output = shell(&script, &self.directory).output();
        String::from_utf8_lossy(&output.expect("run a shell").stdout).into_owned()
    }

    /// The directory that the machines have as `/shared`.
    #[must_use]
    pub fn shared(&self) -> PathBuf {
        self.directory.join("shared")
    }

    /// The network between the machines.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Whether a machine has power, and has not reset itself. After a reset it stays off.
    pub fn is_running(&mut self, number: NodeNumber) -> bool {
        let machine = self.machines[usize::from(number) - 1].as_mut();
        machine.is_some_and(|machine| machine.is_running() && !machine.is_resetting())
    }

    /// Runs a shell script in the file system of a machine that is off.
    pub fn prepare(&self, number: NodeNumber, script: &str) {
        run(shell(r#"chroot "$1/node$2" sh -euc "$3""#, &self.directory)
            .args([&number.to_string(), script]));
    }

    pub(crate) fn create(count: NodeNumber, links: LinkNumber, packages: &[&str]) -> Self {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        let sandbox = fs::metadata("/proc/self/ns/pid")
            .expect("procfs is mounted")
            .ino();
        let name = format!(
            "cluster-test.{sandbox}.{}",
            CLUSTERS.fetch_add(1, Ordering::Relaxed)
        );
        let directory = sandbox::root().join(name);
        run(&mut shell(
            r#"mkdir "$1"; mount -t tmpfs tmpfs "$1"; mkdir "$1/shared""#,
            &directory,
        ));
        image::create(
            &directory.join("image"),
            &[BASE_PACKAGES, packages].concat(),
        );
        fs::copy(package(), directory.join("image/opt/ours.deb")).expect("copy the package");
        let name = package().file_name().unwrap_or_default().to_string_lossy();
        let arbiter =
            package().with_file_name(name.replacen("corosync-rs_", "corosync-arbiter_", 1));
        // `COROSYNC_DEB` may name a package without the others. Only the arbiter's tests fail then.
        drop(fs::copy(arbiter, directory.join("image/opt/arbiter.deb")));
        let mut hosts = String::from("127.0.0.1 localhost\n");
        for number in 1..=count {
            let _ = writeln!(hosts, "{} node{number}", Network::address(number));
        }
        fs::write(directory.join("image/etc/hosts"), hosts).expect("write a file");
        run(shell(MOUNT, &directory).args((1..=count).map(|number| number.to_string())));
        let machines = (1..=count).map(|_| None).collect();
        Self {
            machines,
            disks: Vec::new(),
            name_servers: Vec::new(),
            network: Network::with_links(count, links),
            options: String::new(),
            directory,
        }
    }

    /// Boots nodes that have no power, and waits until they are up.
    ///
    /// # Panics
    /// If a node does not boot.
    pub fn power_on(&mut self, numbers: &[NodeNumber]) {
        self.network.heal();
        self.start(numbers);
    }

    /// Like [`power_on`](Self::power_on), but the faults of the network remain.
    pub(crate) fn start(&mut self, numbers: &[NodeNumber]) {
        for &number in numbers {
            let log = File::create(self.log(number)).expect("create a log file");
            let errors = log.try_clone().expect("use the log file twice");
            let mut command = shell(BOOT, &self.directory);
            command
                .args([&number.to_string(), &self.network.node(number).path()])
                .args(CGROUP_ROOTS);
            command.env("OPTIONS", &self.options);
            let nspawn = command.stdout(log).stderr(errors).spawn().expect("run sh");
            self.machines[usize::from(number) - 1] = Some(Machine {
                nspawn,
                systemd: None,
            });
        }
        for &number in numbers {
            let log = self.log(number);
            let machine = self.machines[usize::from(number) - 1]
                .as_mut()
                .expect("it has just been started");
            let booted = eventually(PATIENCE, || match machine.nspawn.try_wait() {
                Ok(None) => systemd_of(machine.nspawn.id()).map(Some),
                _ => Some(None),
            });
            machine.systemd = booted.flatten();
            let log = fs::read_to_string(log).unwrap_or_default();
            assert!(
                machine.systemd.is_some(),
                "node{number} does not boot: {log}"
            );
            self.wait(number, "systemctl is-active basic.target");
        }
    }

    /// Installs this project's package on all nodes and selects it for the next start, unless
    /// Debian's corosync is [under test](Flavour::under_test).
    pub fn install_daemon(&self) {
        if Flavour::under_test() == Flavour::Ours {
            self.run_on(
                &self.numbers(),
                "dpkg --install /opt/ours.deb && corosync-select --force corosync-rs",
            );
        }
    }

    /// Makes every host name lookup take this long, as with a distant name server.
    pub fn delay_names(&mut self, delay: Duration) {
        self.run_on(&self.numbers(), USE_NAME_SERVER);
        let start = |number| SlowNames::start(self.network.node(number), delay);
        self.name_servers = self.numbers().into_iter().map(start).collect();
    }

    /// Kills a node. The others notice only its silence.
    pub fn cut_power(&mut self, number: NodeNumber) {
        let others: Vec<NodeNumber> = self
            .numbers()
            .into_iter()
            .filter(|&other| other != number)
            .collect();
        self.network.cut(&[number], &others);
        let index = usize::from(number) - 1;
        // A process that waits for the disk cannot be killed.
        for disk in self.disks.get_mut(index).into_iter().flatten() {
            disk.set_frozen(false);
        }
        self.machines[index] = None;
    }

    /// Gives a machine that is off the files that it had before its first boot.
    pub fn reinstall(&self, number: NodeNumber) {
        let wipe = r#"cd "$1"; umount --recursive "node$2"; rm -r "layers/node$2""#;
        for script in [wipe, MOUNT] {
            run(shell(script, &self.directory).arg(number.to_string()));
        }
    }

    /// A command that runs a shell script on a node, without the host's environment. Its errors are
    /// part of its output. A script that hangs is killed.
    #[must_use]
    pub fn command(&self, number: NodeNumber, script: &str) -> Command {
        self.command_within(2 * PATIENCE, number, script)
    }

    /// Like [`command`](Self::command), for a script that runs as long as the node.
    #[must_use]
    pub fn background(&self, number: NodeNumber, script: &str) -> Command {
        self.command_within(Duration::ZERO, number, script)
    }

    /// A `limit` of zero is no limit.
    fn command_within(&self, limit: Duration, number: NodeNumber, script: &str) -> Command {
        let machine = self.machines[usize::from(number) - 1]
            .as_ref()
            .expect("the node has power");
        let systemd = machine
            .systemd
            .expect("the node has booted")
            .as_raw_pid()
            .to_string();
        let mut command = Command::new("nsenter");
        command.args([
            "--target", &systemd, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup",
        ]);
        command.args(["timeout", "--kill-after=5", &limit.as_secs().to_string()]);
        command
            .args(["sh", "-c", &format!("exec 2>&1; {script}")])
            .stdin(Stdio::null())
            .env_clear();
        command.envs([
            ("PATH", PATH),
            ("HOME", "/root"),
            ("LANG", "C.UTF-8"),
            ("TERM", "dumb"),
        ]);
        command
    }

    /// Runs a shell script on a node. Returns its output, trimmed.
    ///
    /// # Panics
    /// If the script fails.
    pub fn run(&self, number: NodeNumber, script: &str) -> String {
        self.run_on(&[number], script).remove(0)
    }

    /// Runs a shell script on several nodes at the same time. Returns the output of each, trimmed.
    ///
    /// # Panics
    /// If the script fails on any of them.
    pub fn run_on(&self, numbers: &[NodeNumber], script: &str) -> Vec<String> {
        let start = Instant::now();
        let spawn = |&number: &NodeNumber| {
            let mut command = self.command(number, script);
            command
                .stdout(Stdio::piped())
                .spawn()
                .expect("run nsenter, a part of util-linux")
        };
        // All must run before the first is waited for.
        let children: Vec<_> = numbers.iter().map(spawn).collect();
        let wait = |(child, number): (Child, &NodeNumber)| {
            let output = child.wait_with_output().expect("wait for a command");
            let text = String::from_utf8_lossy(&output.stdout);
            assert!(
                output.status.success(),
                "node{number}: {script}: {}: {text}",
                output.status
            );
            text.trim().to_owned()
        };
        let texts = children.into_iter().zip(numbers).map(wait).collect();
        if start.elapsed() > Duration::from_secs(1) {
            let line = script.trim().lines().next().unwrap_or_default();
            println!(
                "{:5.1} s for `{line}` on {numbers:?}",
                start.elapsed().as_secs_f64()
            );
        }
        texts
    }

    /// Waits until a shell script succeeds on a node.
    ///
    /// # Panics
    /// If that takes longer than three minutes.
    pub fn wait(&self, number: NodeNumber, condition: &str) {
        let mut last = String::new();
        let succeeded = eventually(PATIENCE, || {
            let output = self
                .command(number, condition)
                .output()
                .expect("run nsenter, a part of util-linux");
            last = String::from_utf8_lossy(&output.stdout).into_owned();
            output.status.success().then_some(())
        });
        assert!(
            succeeded.is_some(),
            "node{number}: {condition}: still fails after {PATIENCE:?}: {last}"
        );
    }

    /// Waits until exactly these nodes form one quorate ring. Returns the ring id.
    ///
    /// # Panics
    /// If that takes longer than three minutes.
    pub fn wait_ring(&self, numbers: &[NodeNumber]) -> String {
        let mut last = Vec::new();
        let ring = eventually(PATIENCE, || {
            last = self.run_on(numbers, "corosync-quorumtool -s || true");
            let id = field(&last[0], "Ring ID:")?;
            let is_complete = |text: &String| {
                let has = |name, value: &str| field(text, name) == Some(value);
                has("Quorate:", "Yes")
                    && has("Nodes:", &numbers.len().to_string())
                    && has("Ring ID:", id)
            };
            last.iter().all(is_complete).then(|| id.to_owned())
        });
        ring.unwrap_or_else(|| {
            panic!(
                "{numbers:?} do not form a quorate ring: {}",
                last.join("\n")
            )
        })
    }

    /// The value of a cmap key.
    ///
    /// # Panics
    /// If the key does not exist.
    #[must_use]
    pub fn key(&self, number: NodeNumber, key: &str) -> String {
        let line = self.run(number, &format!("corosync-cmapctl -g {key}"));
        let value = line.split_once(" = ").map(|(_, value)| value.to_owned());
        value.unwrap_or_else(|| panic!("node{number} has no {key}: {line}"))
    }

    /// Copies a file of the host to a node.
    pub fn copy(&self, file: &Path, number: NodeNumber, path: &str) {
        let file = File::open(file).expect("open a file");
        let status = self
            .command(number, &format!("cat >{path}"))
            .stdin(file)
            .status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "cannot write {path} on node{number}"
        );
    }

    /// Whether a file exists on a node.
    #[must_use]
    pub fn has_file(&self, number: NodeNumber, path: &str) -> bool {
        self.run(number, &format!("[ ! -e {path} ] || echo yes")) == "yes"
    }

    /// All machines, with or without power.
    #[must_use]
    pub fn numbers(&self) -> Vec<NodeNumber> {
        (1..).take(self.machines.len()).collect()
    }

    /// Saves the logs of all machines in the target directory, under the test's name and `suffix`.
    pub fn keep_logs(&self, suffix: &str) {
        let directory = sandbox::target_dir().join("system-logs");
        drop(fs::create_dir_all(&directory));
        let test = sandbox::running_test();
        for number in self.numbers() {
            let logs = shell(LOGS, &self.directory)
                .arg(number.to_string())
                .output();
            let kept = directory.join(format!("{test}{suffix}.node{number}.log"));
            drop(logs.and_then(|logs| fs::write(&kept, logs.stdout)));
            eprintln!("-- node {number}: its log is in {}", kept.display());
        }
    }

    /// Stops all processes of a machine, or lets them continue. Its clocks keep running.
    pub(crate) fn set_frozen(&self, number: NodeNumber, is_frozen: bool) {
        let name = self.directory.file_name().unwrap_or_default().display();
        // Not the whole group: systemd-nspawn has to notice if the machine loses power meanwhile.
        let write = |root: &&str| {
            let path = format!("{root}/{name}.{number}/payload/cgroup.freeze");
            fs::write(path, if is_frozen { "1" } else { "0" }).is_ok()
        };
        let is_done = CGROUP_ROOTS.iter().any(write);
        assert!(is_done || !is_frozen, "cannot freeze node{number}");
    }

    /// The console output of a container.
    fn log(&self, number: NodeNumber) -> PathBuf {
        self.directory.join(format!("{number}.log"))
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        self.disks.clear();
        if std::thread::panicking() {
            self.keep_logs("");
        }
        self.machines.clear();
        drop(shell(REMOVE, &self.directory).args(CGROUP_ROOTS).output());
    }
}

impl Machine {
    fn is_running(&mut self) -> bool {
        matches!(self.nspawn.try_wait(), Ok(None))
    }

    /// After a reset, `systemd-nspawn` runs until all processes have ended. A hung disk delays that.
    fn is_resetting(&self) -> bool {
        let root = |systemd: Pid| fs::read_link(format!("/proc/{}/root", systemd.as_raw_pid()));
        self.systemd.is_some_and(|systemd| root(systemd).is_err())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // After a reset, its process id may belong to another process.
        if !self.is_running() {
            return;
        }
        // Killing process 1 kills everything in the container, and then systemd-nspawn exits.
        match self.systemd {
            Some(systemd) => {
                let _ = kill_process(systemd, Signal::KILL);
            }
            None => drop(self.nspawn.kill()),
        }
        drop(self.nspawn.wait());
    }
}

/// A command that runs a script with the directory of the cluster as its first argument.
fn shell(script: &str, directory: &Path) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-euc", script, "sh"])
        .arg(directory)
        .stdin(Stdio::null())
        .env_clear()
        .env("PATH", PATH);
    command
}

/// The value after a name at the start of a line.
fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name))
        .map(str::trim)
}

/// Process 1 of the container of a `systemd-nspawn`, once it accepts connections.
fn systemd_of(nspawn: u32) -> Option<Pid> {
    let children = fs::read_to_string(format!("/proc/{nspawn}/task/{nspawn}/children")).ok()?;
    let child: i32 = children.split_whitespace().next()?.parse().ok()?;
    // Until then, it is a part of systemd-nspawn.
    let is_systemd = fs::read_to_string(format!("/proc/{child}/comm"))
        .ok()?
        .trim()
        == "systemd";
    let answers = Path::new(&format!("/proc/{child}/root/run/systemd/private")).exists();
    (is_systemd && answers)
        .then(|| Pid::from_raw(child))
        .flatten()
}

/// What the host lacks to boot machines with these additional packages.
pub(crate) fn missing(packages: &[&'static str]) -> Vec<&'static str> {
    let builder: &[&str] = if env::var_os(PACKAGE_VARIABLE).is_some() {
        &[]
    } else {
        &["debhelper"]
    };
    let mut missing =
        image::missing(&[&["systemd-container"], builder, BASE_PACKAGES, packages].concat());
    let is_writable =
        |root: &&str| access(format!("{root}/cgroup.procs"), Access::WRITE_OK).is_ok();
    if !sandbox::has_all_users() || !CGROUP_ROOTS.iter().any(is_writable) {
        missing.push("(root with writable control groups: it boots containers)");
    }
    missing
}

/// This project's Debian package: the file that `COROSYNC_DEB` names, or else one with the binaries
/// under test.
///
/// # Panics
/// If it does not exist or cannot be built.
#[must_use]
pub fn package() -> &'static Path {
    static PACKAGE: OnceLock<PathBuf> = OnceLock::new();
    PACKAGE.get_or_init(|| match env::var_os(PACKAGE_VARIABLE) {
        Some(path) => {
            fs::canonicalize(path).expect("COROSYNC_DEB is the absolute path of a package")
        }
        None => build_package("deb"),
    })
}

/// Builds a package from the binaries under test, once for all tests of a run. `kind`: `deb` or `rpm`.
///
/// # Panics
/// If that fails.
#[must_use]
pub fn build_package(kind: &str) -> PathBuf {
    let directory = crate::runner::shared_directory();
    let lock = File::create(directory.join(format!("{kind}.lock"))).expect("create a file");
    lock.lock().expect("lock a file");
    let link = directory.join(kind);
    if !link.exists() {
        symlink(build_package_in(&directory, kind), &link).expect("create a link");
    }
    fs::read_link(link).expect("read a link")
}

fn build_package_in(directory: &Path, kind: &str) -> PathBuf {
    let output = Command::new(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../packaging/build"
    ))
    .arg("--binaries")
    .arg(
        sandbox::program("corosync")
            .parent()
            .expect("a program is in a directory"),
    )
    .arg("--output")
    .arg(directory)
    .arg(kind)
    // Debug symbols and compression take most of the time.
    .envs([
        ("DEB_BUILD_OPTIONS", "noautodbgsym"),
        ("DPKG_DEB_COMPRESSOR_TYPE", "none"),
    ])
    .output()
    .expect("run packaging/build");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "packaging/build {kind}: {}: {log}",
        output.status
    );
    String::from_utf8_lossy(&output.stdout).trim().into()
}

/// What [`Containers::boot_cluster`] adds to the base system.
pub const CLUSTER_PACKAGES: &[&str] = &["openssh-server", "openssh-client"];

/// Every machine has these packages, Debian's essential ones, and their dependencies.
const BASE_PACKAGES: &[&str] = &[
    "apt",
    "corosync",
    "dbus",
    "iproute2",
    "mawk",
    "pacemaker",
    "pacemaker-cli-utils",
    "pacemaker-resource-agents",
    "procps",
    "systemd",
];

const PACKAGE_VARIABLE: &str = "COROSYNC_DEB";

const PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";

/// Where the hierarchies that systemd uses may be mounted: cgroup v2 alone, or beside v1.
const CGROUP_ROOTS: [&str; 3] = [
    "/sys/fs/cgroup",
    "/sys/fs/cgroup/unified",
    "/sys/fs/cgroup/systemd",
];

/// The timeout of a wait. Pacemaker's own timers take tens of seconds.
const PATIENCE: Duration = Duration::from_secs(180);

const TOTEM: &str = "\
totem {
    version: 2
    cluster_name: containers
    crypto_cipher: aes256
    crypto_hash: sha256
}
quorum {
    provider: corosync_votequorum
}
";

/// Mounts the file systems of the nodes whose numbers follow.
const MOUNT: &str = r#"
cd "$1"
shift
rm -f image/etc/corosync/corosync.conf
layer() {
    mkdir -p "$2" "layers/$2/changes" "layers/$2/work"
    mount -t overlay -o "lowerdir=$1,upperdir=$PWD/layers/$2/changes,workdir=$PWD/layers/$2/work" overlay "$2"
}
for number; do
    layer "$PWD/image" "node$number"
    layer "$PWD/image/usr:/usr" "node$number/usr"
    echo "node$number" >"node$number/etc/hostname"
    ldconfig -X -r "node$number"
done
"#;

/// Gives all nodes this `corosync.conf` and this CIB, one cluster key and one SSH key.
const CONFIGURE_CLUSTER: &str = r#"
cd "$1"
head -c 256 /dev/urandom >authkey
printf %s "$3" >cib.xml
ssh-keygen -q -t ed25519 -N '' -f id
for root in "$PWD"/node*; do
    printf %s "$2" >"$root/etc/corosync/corosync.conf"
    install -m 400 authkey "$root/etc/corosync/authkey"
    install -m 600 cib.xml "$root/var/lib/pacemaker/cib/"
    chroot "$root" chown hacluster:haclient /var/lib/pacemaker/cib/cib.xml
    install -d -m 700 "$root/root/.ssh"
    install -m 600 id "$root/root/.ssh/id_ed25519"
    install -m 600 id.pub "$root/root/.ssh/authorized_keys"
    printf 'StrictHostKeyChecking no\nLogLevel ERROR\n' >"$root/root/.ssh/config"
    ssh-keygen -q -t ed25519 -N '' -f "$root/etc/ssh/ssh_host_ed25519_key"
    printf '[Service]\nExecStart=sleep infinity\n' >"$root/etc/systemd/system/work.service"
    systemctl --quiet --root="$root" enable ssh
done
"#;

/// Boots the node with this number and this network namespace. [`CGROUP_ROOTS`] follow.
const BOOT: &str = r#"
directory=$1 number=$2 network=$3
shift 3
# Two instances of systemd cannot share a control group.
for root; do
    group=$root/${directory##*/}.$number
    if [ -e "$root/cgroup.procs" ]; then
        # Left by the previous boot, or by a test that was killed.
        [ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + || true
        mkdir -p "$group"
        echo $$ >"$group/cgroup.procs"
    fi
done
exec systemd-nspawn --boot --register=no --keep-unit --settings=no --link-journal=no --resolv-conf=off --timezone=off \
    --console=pipe --machine="node$number" --network-namespace-path="$network" --directory="$directory/node$number" \
    --bind="$directory/shared:/shared" $OPTIONS --capability=CAP_NET_ADMIN,CAP_IPC_LOCK -- --unit=multi-user.target
"#;

/// Removes the nodes' files and control groups. [`CGROUP_ROOTS`] follow.
const REMOVE: &str = r#"
directory=$1
shift
umount --recursive --lazy "$directory"
for root; do find "$root/${directory##*/}".* -depth -type d -exec rmdir {} + || true; done
"#;

/// Resolves host names only through the name server on the loopback address.
const USE_NAME_SERVER: &str = r"
printf 'passwd: files\ngroup: files\nhosts: dns\n' >/etc/nsswitch.conf
echo nameserver 127.0.0.1 >/etc/resolv.conf
";

/// Prints the logs of the node with this number, also if it is off.
const LOGS: &str = r#"
cd "$1/node$2/var/log"
journalctl --directory journal --no-pager --output short-precise || true
tail -n 400 corosync/*.log pcsd/*.log crmsh/*.log
"#;
