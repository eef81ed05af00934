//! Copies of this machine with a real systemd, on one network: for what installs packages and changes services.
//!
//! Each node is a container. Its files are a layer over those of this machine, and they outlive a loss of power. Debian's
//! corosync and pacemaker run on all nodes as one cluster, and root can log in from each node to each other one.

use std::{
    fmt::Write as _,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::{
    LinkNumber, Network, NodeNumber, eventually,
    sandbox::{self, run},
};

/// Nodes with the names `node1`, `node2` and so on. Dropping the value ends all their processes.
#[derive(Debug)]
pub struct Containers {
    /// `None` for a node without power.
    machines: Vec<Option<Machine>>,
    network: Network,
    place: PathBuf,
}

/// A running container.
#[derive(Debug)]
struct Machine {
    nspawn: Child,
    /// Its process 1, as seen from here; `None` before it answers.
    systemd: Option<Pid>,
}

impl Containers {
    /// Boots nodes 1 to `count`. Pacemaker starts with this configuration. `/opt/ours.deb` is this project's package, and
    /// the service `work` a process for pacemaker. An error contains the reason why that is impossible here.
    pub fn boot(count: NodeNumber, cib: &str) -> Result<Self, String> {
        let mut containers = Self::prepare(count, 1, cib)?;
        containers.power_on(&(1..=count).collect::<Vec<_>>())?;
        Ok(containers)
    }

    /// Boots nodes 1 to `count` without a cluster: nothing is configured, and neither corosync nor pacemaker runs. Two
    /// networks connect them, and this project's package is in root's directory. An error is that of [`boot`](Self::boot).
    pub fn boot_machines(count: NodeNumber) -> Result<Self, String> {
        let mut containers = Self::prepare(count, 2, "")?;
        run(&mut shell(FORGET, &containers.place));
        containers.power_on(&(1..=count).collect::<Vec<_>>())?;
        Ok(containers)
    }

    /// Makes the files of the nodes, and this number of networks between them.
    fn prepare(count: NodeNumber, links: LinkNumber, cib: &str) -> Result<Self, String> {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        let package = package()?;
        let place = sandbox::root().join(format!("cluster{}", CLUSTERS.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir(&place).expect("make a directory");
        let (mut hosts, mut nodes) = (String::from("127.0.0.1 localhost\n"), String::new());
        for number in 1..=count {
            let address = Network::address(number);
            let _ = writeln!(hosts, "{address} node{number}");
            let _ =
                writeln!(nodes, "node {{\nring0_addr: {address}\nname: node{number}\nnodeid: {number}\n}}");
        }
        let configuration = format!("{TOTEM}nodelist {{\n{nodes}}}\n");
        for (name, text) in
            [("hosts", hosts.as_str()), ("corosync.conf", configuration.as_str()), ("cib.xml", cib)]
        {
            fs::write(place.join(name), text).expect("write a file");
        }
        fs::copy(package, place.join("ours.deb")).expect("copy the package");
        let numbers: Vec<NodeNumber> = (1..=count).collect();
        run(shell(PREPARE, &place).args(numbers.iter().map(ToString::to_string)));
        let machines = numbers.iter().map(|_| None).collect();
        Ok(Self { machines, network: Network::with_links(count, links), place })
    }

    /// Boots nodes that have no power, and waits until their systemd answers.
    pub fn power_on(&mut self, numbers: &[NodeNumber]) -> Result<(), String> {
        self.network.heal();
        for &number in numbers {
            let log = File::create(self.log(number)).expect("make a log file");
            let errors = log.try_clone().expect("use the log file twice");
            let mut command = shell(BOOT, &self.place);
            command.args([&number.to_string(), &self.network.node(number).path()]);
            let nspawn = command.stdout(log).stderr(errors).spawn().expect("run sh");
            self.machines[usize::from(number) - 1] = Some(Machine { nspawn, systemd: None });
        }
        for &number in numbers {
            let log = self.log(number);
            let machine = self.machines[usize::from(number) - 1].as_mut().expect("it has just been started");
            let booted = eventually(PATIENCE, || match machine.nspawn.try_wait() {
                Ok(None) => systemd_of(machine.nspawn.id()).map(Some),
                _ => Some(None),
            });
            machine.systemd = booted.flatten();
            if machine.systemd.is_none() {
                let log = fs::read_to_string(log).unwrap_or_default();
                return Err(format!("systemd-nspawn boots no containers here: {}", log.trim()));
            }
        }
        Ok(())
    }

    /// Ends a node at once. The others notice nothing but its silence.
    pub fn cut_power(&mut self, number: NodeNumber) {
        let others: Vec<NodeNumber> =
            (1..).take(self.machines.len()).filter(|&other| other != number).collect();
        self.network.cut(&[number], &others);
        self.machines[usize::from(number) - 1] = None;
    }

    /// A command that runs a shell script on a node. Its errors are part of its output.
    #[must_use]
    pub fn command(&self, number: NodeNumber, script: &str) -> Command {
        let machine = self.machines[usize::from(number) - 1].as_ref().expect("the node has power");
        let systemd = machine.systemd.expect("the node has booted").as_raw_pid().to_string();
        let mut command = Command::new("nsenter");
        command.args(["--target", &systemd, "--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup"]);
        command.args(["sh", "-c", &format!("exec 2>&1; {script}")]).stdin(Stdio::null()).env_clear();
        command.envs([("PATH", "/usr/sbin:/usr/bin:/sbin:/bin"), ("HOME", "/root"), ("LANG", "C.UTF-8")]);
        command
    }

    /// Runs a shell script on a node. Returns what it prints.
    ///
    /// # Panics
    /// If the script fails.
    pub fn run(&self, number: NodeNumber, script: &str) -> String {
        let output = self.command(number, script).output().expect("run nsenter, a part of util-linux");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "node{number}: {script}: {}: {text}", output.status);
        text.trim().to_owned()
    }

    /// Waits until a shell script succeeds on a node.
    ///
    /// # Panics
    /// If that takes longer than three minutes.
    pub fn wait(&self, number: NodeNumber, condition: &str) {
        let mut last = String::new();
        let holds = eventually(PATIENCE, || {
            let output = self.command(number, condition).output().expect("run nsenter, a part of util-linux");
            last = String::from_utf8_lossy(&output.stdout).into_owned();
            output.status.success().then_some(())
        });
        assert!(holds.is_some(), "node{number}: {condition}: still not, after {PATIENCE:?}: {last}");
    }

    /// What the container wrote before its systemd ran.
    fn log(&self, number: NodeNumber) -> PathBuf {
        self.place.join(format!("{number}.log"))
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let kept = sandbox::target_dir().join("system-logs");
            drop(fs::create_dir_all(&kept));
            for number in (1..).take(self.machines.len()) {
                let machine = self.machines[usize::from(number) - 1].as_ref();
                if machine.is_some_and(|machine| machine.systemd.is_some()) {
                    let journal = self.command(number, "journalctl --no-pager").output();
                    let kept = kept.join(format!("{}.node{number}.log", sandbox::running_test()));
                    drop(journal.and_then(|journal| fs::write(&kept, journal.stdout)));
                    eprintln!("-- node {number}: its log is in {}", kept.display());
                }
            }
        }
        self.machines.clear();
        drop(shell(REMOVE, &self.place).output());
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // With process 1, everything in the container ends, and then systemd-nspawn.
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
fn shell(script: &str, place: &Path) -> Command {
    let mut command = Command::new("sh");
    command.args(["-euc", script, "sh"]).arg(place).stdin(Stdio::null());
    command
}

/// Process 1 of the container of a `systemd-nspawn`, when it answers.
fn systemd_of(nspawn: u32) -> Option<Pid> {
    let children = fs::read_to_string(format!("/proc/{nspawn}/task/{nspawn}/children")).ok()?;
    let child: i32 = children.split_whitespace().next()?.parse().ok()?;
    // Until then, it is a part of systemd-nspawn.
    let is_systemd = fs::read_to_string(format!("/proc/{child}/comm")).ok()?.trim() == "systemd";
    let answers = Path::new(&format!("/proc/{child}/root/run/systemd/private")).exists();
    (is_systemd && answers).then(|| Pid::from_raw(child)).flatten()
}

/// This project's Debian package, made once from the programs that all tests use. An error names what is not installed.
pub fn package() -> Result<&'static Path, String> {
    static PACKAGE: OnceLock<Result<PathBuf, String>> = OnceLock::new();
    let package = PACKAGE.get_or_init(|| {
        let tools = [("/usr/bin/dh", "debhelper"), ("/usr/bin/systemd-nspawn", "systemd-container")];
        let missing: Vec<_> = tools.iter().filter(|(path, _)| !Path::new(path).exists()).collect();
        if !missing.is_empty() {
            let names: Vec<_> = missing.iter().map(|(_, name)| *name).collect();
            return Err(format!("not installed: {}", names.join(" ")));
        }
        Ok(build_package("deb"))
    });
    package.as_deref().map_err(Clone::clone)
}

/// Makes a package from the programs that all tests use. `kind`: `deb` or `rpm`.
///
/// # Panics
/// If that fails.
#[must_use]
pub fn build_package(kind: &str) -> PathBuf {
    let output = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/build"))
        .arg("--binaries")
        .arg(sandbox::program("corosync").parent().expect("a program is in a directory"))
        .arg("--output")
        .arg(sandbox::root())
        .arg(kind)
        // Debugging symbols take most of the time.
        .env("DEB_BUILD_OPTIONS", "noautodbgsym")
        .output()
        .expect("run packaging/build");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "packaging/build {kind}: {}: {log}", output.status);
    String::from_utf8_lossy(&output.stdout).trim().into()
}

/// The limit of a wait. Pacemaker's own timers take tens of seconds.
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

/// Makes the files of the nodes whose numbers follow.
const PREPARE: &str = r#"
cd "$1"
shift
head -c 256 /dev/urandom >authkey
ssh-keygen -q -t ed25519 -N '' -f id
# The upper layers need a file system of their own, because the lower one is everything.
mkdir nodes
mount -t tmpfs tmpfs nodes
for number; do
    layers=$PWD/nodes/$number files=$PWD/nodes/$number/files
    mkdir -p "$layers/changes" "$layers/work" "$files"
    mount -t overlay -o "lowerdir=/,upperdir=$layers/changes,workdir=$layers/work" overlay "$files"
    # Without the services of this machine, and without the file that keeps packages from starting any.
    rm -rf "$files"/etc/systemd/system/*.wants "$files/usr/sbin/policy-rc.d" "$files/root/.ssh"
    rm -rf "$files"/var/lib/corosync/* "$files"/var/lib/pacemaker/cib/* "$files"/var/log/journal/*
    mkdir -p "$files/var/log/journal"
    echo "node$number" >"$files/etc/hostname"
    : >"$files/etc/machine-id"
    cp hosts "$files/etc/"
    cp ours.deb "$files/opt/"
    cp corosync.conf "$files/etc/corosync/"
    install -m 400 authkey "$files/etc/corosync/authkey"
    install -o hacluster -g haclient -m 600 cib.xml "$files/var/lib/pacemaker/cib/"
    install -d -m 700 "$files/root/.ssh"
    install -m 600 id "$files/root/.ssh/id_ed25519"
    install -m 600 id.pub "$files/root/.ssh/authorized_keys"
    printf 'StrictHostKeyChecking no\nLogLevel ERROR\n' >"$files/root/.ssh/config"
    ssh-keygen -A -f "$files" >/dev/null
    printf '[Service]\nExecStart=sleep infinity\n' >"$files/etc/systemd/system/work.service"
    systemctl --quiet --root="$files" enable ssh corosync pacemaker
done
"#;

/// Makes new machines of the nodes.
const FORGET: &str = r#"
cd "$1/nodes"
for number in *; do
    rm -rf "$number"/files/etc/corosync/*
    systemctl --quiet --root="$PWD/$number/files" disable corosync pacemaker
    cp "$number/files/opt/ours.deb" "$number/files/root/corosync_1_amd64.deb"
done
"#;

/// Boots the node with this number and this network namespace.
const BOOT: &str = r#"
name=$(basename "${1%/*}").$2
# Two systemd cannot share a control group.
for root in /sys/fs/cgroup /sys/fs/cgroup/unified /sys/fs/cgroup/systemd; do
    if [ -e "$root/cgroup.procs" ]; then
        mkdir -p "$root/$name"
        echo $$ >"$root/$name/cgroup.procs"
    fi
done
exec systemd-nspawn --boot --register=no --keep-unit --link-journal=no --console=pipe --machine="node$2" \
    --network-namespace-path="$3" --directory="$1/nodes/$2/files" -- --unit=multi-user.target
"#;

const REMOVE: &str = r#"
umount --recursive --lazy "$1/nodes"
find /sys/fs/cgroup -depth -path "/sys/fs/cgroup/*$(basename "${1%/*}").[0-9]*" -type d -exec rmdir {} \;
"#;
