//! The Debian package, on a copy of this machine with a real systemd. Debian's own corosync runs there, as on a node
//! that changes to this daemon.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU32, Ordering},
};

use lab::{
    HANG,
    containers::{build_package, package},
    eventually,
    machines::missing,
    sandbox::{self, Outcome},
    system_tests,
};
use rustix::process::{Pid, Signal, kill_process};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{DebianCorosync, Pacemaker};
    system_tests![
        [DebianCorosync, Pacemaker] a_running_daemon_outlives_the_installation_of_the_other_one_in_both_directions,
        [DebianCorosync, Pacemaker] an_installation_names_the_faults_of_the_configuration_and_touches_no_daemon,
        [DebianCorosync, Pacemaker] a_purge_leaves_the_key_and_nothing_else,
        [] an_rpm_package_has_the_programs_units_and_manual_pages_of_the_debian_one,
    ]
}

fn a_running_daemon_outlives_the_installation_of_the_other_one_in_both_directions() -> Outcome {
    if let Some(skipped) = missing(&[("/usr/bin/dpkg-repack", "dpkg-repack")]) {
        return skipped;
    }
    on_machine(|machine| {
        machine.run("cd /opt && dpkg-repack corosync");
        let settings = machine.settings();
        let corosync = machine.start_daemon();
        assert!(!corosync.contains(" in Rust "), "{corosync}");

        let report = machine.run("dpkg --install /opt/ours.deb");
        assert!(report.contains("change all nodes together"), "{report}");
        assert!(report.contains("migrating-from-corosync.md in /usr/share/doc/corosync"), "{report}");
        machine
            .run("dpkg --listfiles corosync | grep -qx /usr/share/doc/corosync/migrating-from-corosync.md");
        assert_eq!(machine.daemon(), corosync, "the installation must not touch corosync");
        // The dependencies of all packages, pacemaker's among them.
        machine.run("apt-get check");
        machine.run("systemctl stop corosync");
        let ours = machine.start_daemon();
        assert!(ours.contains(" in Rust "), "{ours}");

        let report = machine.run("dpkg --install /opt/corosync_3*.deb");
        assert!(report.contains("Stop it on all nodes"), "{report}");
        assert_eq!(machine.daemon(), ours, "the way back must not touch our daemon");
        machine.run("systemctl stop corosync && rm /var/lib/corosync/ringid_* /var/lib/corosync/votes_*");
        machine.run("systemctl unmask --runtime corosync");
        let corosync = machine.start_daemon();
        assert!(!corosync.contains(" in Rust "), "{corosync}");
        assert_eq!(machine.settings(), settings);
    })
}

fn an_installation_names_the_faults_of_the_configuration_and_touches_no_daemon() -> Outcome {
    on_machine(|machine| {
        let corosync = machine.start_daemon();
        machine.run("sed -i 's/nodeid: 1/nodeid: one/' /etc/corosync/corosync.conf");
        let report = machine.run("dpkg --install /opt/ours.deb");
        assert!(report.contains("/etc/corosync/corosync.conf:10:"), "{report}");
        assert!(report.contains("Correct it before the daemon is restarted"), "{report}");
        assert_eq!(machine.daemon(), corosync);
    })
}

fn a_purge_leaves_the_key_and_nothing_else() -> Outcome {
    on_machine(|machine| {
        machine.run("dpkg --install /opt/ours.deb");
        machine.start_daemon();
        // A change by a command leaves the last text.
        machine.run(
            "cd /etc/corosync && cp corosync.conf corosync.conf.old && cp corosync.conf corosync.toml.old",
        );
        // Other packages depend on it, and would have to go first.
        machine.run("dpkg --purge --force-depends corosync");
        let left = machine.run(
            "find /etc /lib/systemd /usr/sbin /usr/libexec /var/lib /var/log -xdev -path /var/lib/dpkg -prune -o \
             -path '*corosync*' ! -path '*qdevice*' ! -path '*qnetd*' -print | sort",
        );
        assert_eq!(left, "/etc/corosync\n/etc/corosync/authkey");
    })
}

fn an_rpm_package_has_the_programs_units_and_manual_pages_of_the_debian_one() -> Outcome {
    if let Some(skipped) = missing(&[("/usr/bin/rpmbuild", "rpm")]) {
        return skipped;
    }
    let debian = match package() {
        Ok(package) => package,
        Err(reason) => return Outcome::Skipped(reason),
    };
    let names = |list: &str, package: &Path| {
        let script = format!(
            r"{list} | grep -E '/usr/sbin/[a-z]|\.(service|mount|5|8)(\.gz)?$' | sed 's/.*\///; s/\.gz$//' | sort"
        );
        let output = Command::new("sh").args(["-c", &script, "sh"]).arg(package).output().expect("run sh");
        String::from_utf8_lossy(&output.stdout).into_owned()
    };
    let expected = names(r#"dpkg-deb --fsys-tarfile "$1" | tar --list"#, debian);
    assert!(expected.contains("corosync.service\n") && expected.contains("corosync.8\n"), "{expected}");
    assert_eq!(names(r#"rpm --query --package --list "$1""#, &build_package("rpm")), expected);
    Outcome::Holds
}

/// Runs a test on a new machine. It is skipped where none can be booted.
fn on_machine(test: impl FnOnce(&Machine)) -> Outcome {
    match Machine::boot() {
        Ok(machine) => {
            test(&machine);
            Outcome::Holds
        }
        Err(reason) => Outcome::Skipped(reason),
    }
}

/// A container with a copy of this machine's files and systemd as its first process. Nothing in it reaches this machine.
struct Machine {
    place: PathBuf,
    container: Child,
    /// The process id of its systemd, as seen from here; 0 before it runs.
    systemd: i32,
}

impl Machine {
    /// Boots it, with our package in `/opt/ours.deb`. An error contains the reason why that is impossible here.
    fn boot() -> Result<Self, String> {
        static MACHINES: AtomicU32 = AtomicU32::new(0);
        let package = package()?;
        let place = sandbox::root().join(format!("machine{}", MACHINES.fetch_add(1, Ordering::Relaxed)));
        fs::create_dir(&place).expect("make a directory");
        // The upper layer needs a file system of its own, because the lower one is everything.
        mount(&["-t", "tmpfs", "tmpfs"], &place);
        let files = place.join("files");
        for directory in ["changes", "work", "files"] {
            fs::create_dir(place.join(directory)).expect("make a directory");
        }
        let layers = format!("lowerdir=/,upperdir={0}/changes,workdir={0}/work", place.display());
        mount(&["-t", "overlay", "overlay", "-o", &layers], &files);
        fs::copy(package, files.join("opt/ours.deb")).expect("copy the package");
        fs::write(files.join("etc/corosync/corosync.conf"), CONFIGURATION).expect("write a configuration");
        // It would keep packages from restarting services. Machines that run tests often have it.
        drop(fs::remove_file(files.join("usr/sbin/policy-rc.d")));

        let log = place.join("log");
        let output = File::create(&log).expect("make a log file");
        let errors = output.try_clone().expect("use the log file twice");
        let container = Command::new("systemd-nspawn")
            .args(["--boot", "--register=no", "--keep-unit", "--private-network", "--console=pipe"])
            .args(["--link-journal=no", "--machine=node", "--directory"])
            .arg(&files)
            // Without the services of this machine.
            .args(["--", "--unit=basic.target"])
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(errors)
            .spawn()
            .expect("run systemd-nspawn");
        let mut machine = Self { place, container, systemd: 0 };
        let booted = eventually(3 * HANG, || match machine.container.try_wait() {
            Ok(None) => systemd_of(machine.container.id()).map(Ok),
            _ => Some(Err(())),
        });
        let Some(Ok(systemd)) = booted else {
            let log = fs::read_to_string(log).unwrap_or_default();
            return Err(format!("systemd-nspawn boots no container here: {}", log.trim()));
        };
        machine.systemd = systemd;
        machine.run("systemctl is-system-running --wait || true");
        machine.run("head -c 256 /dev/urandom >/etc/corosync/authkey && chmod 400 /etc/corosync/authkey");
        Ok(machine)
    }

    /// Runs a shell script that must succeed. Returns what it prints.
    fn run(&self, script: &str) -> String {
        let output = Command::new("nsenter")
            .args(["--target", &self.systemd.to_string()])
            .args(["--mount", "--uts", "--ipc", "--net", "--pid", "--cgroup"])
            .args(["sh", "-c", &format!("exec 2>&1; {script}")])
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .env("DEBIAN_FRONTEND", "noninteractive")
            .stdin(Stdio::null())
            .output()
            .expect("run nsenter, a part of util-linux");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success(), "{script}: {}: {text}", output.status);
        text.trim().to_owned()
    }

    /// Starts the installed daemon, and returns [`Self::daemon`].
    fn start_daemon(&self) -> String {
        self.run("systemctl start corosync && corosync-quorumtool -s");
        self.daemon()
    }

    /// The process id and the version of the running daemon, whichever is installed.
    fn daemon(&self) -> String {
        self.run(
            "pid=$(systemctl show --property MainPID --value corosync) && echo $pid && /proc/$pid/exe -v",
        )
    }

    /// All files that an administrator may have changed.
    fn settings(&self) -> String {
        self.run(
            "cd /etc && find corosync default/corosync logrotate.d/corosync -type f | sort | xargs sha256sum",
        )
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // With the first process, everything in the container ends, and then systemd-nspawn.
        match Pid::from_raw(self.systemd) {
            Some(systemd) => {
                let _ = kill_process(systemd, Signal::KILL);
            }
            None => drop(self.container.kill()),
        }
        drop(self.container.wait());
        drop(Command::new("umount").args(["--recursive", "--lazy"]).arg(&self.place).status());
    }
}

/// The first process of the container of a `systemd-nspawn`, when it answers.
fn systemd_of(nspawn: u32) -> Option<i32> {
    let children = fs::read_to_string(format!("/proc/{nspawn}/task/{nspawn}/children")).ok()?;
    let child: i32 = children.split_whitespace().next()?.parse().ok()?;
    // Until then, it is a part of systemd-nspawn.
    let is_systemd = fs::read_to_string(format!("/proc/{child}/comm")).ok()?.trim() == "systemd";
    let answers = Path::new(&format!("/proc/{child}/root/run/systemd/private")).exists();
    (is_systemd && answers).then_some(child)
}

fn mount(arguments: &[&str], place: &Path) {
    let status = Command::new("mount").args(arguments).arg(place).status().expect("run mount");
    assert!(status.success(), "mount {arguments:?}: {status}");
}

const CONFIGURATION: &str = "\
totem {
    version: 2
    cluster_name: one
    crypto_cipher: aes256
    crypto_hash: sha256
}
nodelist {
    node {
        ring0_addr: 127.0.0.1
        nodeid: 1
    }
}
quorum {
    provider: corosync_votequorum
}
";
