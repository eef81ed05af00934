//! The preflight checks of a takeover on this node. They change nothing.

use std::{collections::BTreeSet, fs, path::Path, time::Duration};

use config::{edit::ConfigText, unit::UnitFile};
use corosync_client::votequorum::InfoFlags;
use diagnosis::proxmox::SlowFailover;
use sha2::{Digest as _, Sha256};

use super::{Finding, Implementation, State, plan::Plan, ring};
use crate::{
    Failure,
    agent::unit::{COROSYNC, PACEMAKER},
    local_daemon::{Daemon, eviction_time},
    node_list, pacemaker,
    program::{self, poll},
    proxmox::{self, HaManager, pmxcfs},
    watchdog,
};

const CONF: &str = "/etc/corosync/corosync.conf";
/// Where this file exists, corosync-rs does not read the other one.
const TOML: &str = "/etc/corosync/corosync.toml";
const KEY: &str = "/etc/corosync/authkey";

#[derive(Debug)]
struct Checks {
    target: Implementation,
    findings: Vec<Finding>,
}

/// Whether this node can change to `target`, in a cluster of so many nodes.
pub(super) fn run(target: Implementation, nodes: usize) -> Result<Vec<Finding>, Failure> {
    let mut checks = Checks {
        target,
        findings: Vec::new(),
    };
    match ring::state()? {
        State::Stopped | State::Failed => return Err(Failure::new("corosync is not running")),
        State::Quorate { members, .. } if members.len() == nodes => checks.pacemaker(nodes)?,
        _ => checks.fault(NOT_WHOLE),
    }
    checks.quorum()?;
    checks.machine()?;
    checks.files()?;
    checks.proxmox()?;
    if target == Implementation::Corosync {
        checks.rights();
    }
    checks.configuration();
    Ok(checks.findings)
}

const PRICE_OF_QDEVICE: &str = "with a QDevice, a node that may lack changes to /etc/pve will wait for \
    the others: if all nodes fail together and only half of them return, those need forced quorum; see \
    \"Use a QDevice\" in /usr/share/doc/corosync-rs/proxmox.md";

const NOT_WHOLE: &str = "not all nodes are members of a quorate cluster; see corosync-quorumtool";

/// What would keep this node from changing to corosync-rs, as far as that shows without the package.
/// `is_whole`: all nodes are members of a quorate cluster.
pub(crate) fn preview(is_whole: bool) -> Vec<String> {
    let mut checks = Checks {
        target: Implementation::CorosyncRs,
        findings: Vec::new(),
    };
    if !is_whole {
        checks.fault(NOT_WHOLE);
    }
    if let Ok(cib) = pacemaker::Cib::read() {
        let objection = cib.objection_to_maintenance();
        checks.findings.extend(objection.map(Finding::Fault));
    }
    for check in [
        Checks::quorum,
        Checks::files,
        Checks::machine,
        Checks::proxmox,
    ] {
        if let Err(failure) = check(&mut checks) {
            checks.fault(failure.message);
        }
    }
    if let Err(problems) = config::load(&config::find(Path::new("/etc/corosync"))) {
        let errors = problems.iter();
        let errors = errors.filter(|problem| problem.severity == config::Severity::Error);
        errors.for_each(|error| checks.fault(error.to_string()));
    }
    let faults = checks.findings.into_iter().filter_map(|it| match it {
        Finding::Fault(text) => Some(text),
        _ => None,
    });
    faults.collect()
}

impl Checks {
    fn pacemaker(&mut self, nodes: usize) -> Result<(), Failure> {
        if PACEMAKER.is_inactive()? {
            return Ok(());
        }
        let cib = match poll(Duration::from_secs(10), pacemaker::idle_cib) {
            Ok(cib) => cib,
            Err(failure) => {
                self.fault(failure.message);
                return Ok(());
            }
        };
        if cib.online.len() < nodes {
            self.fault("pacemaker does not run on all nodes; see crm_mon");
        }
        if cib.has_maintenance {
            self.fault(format!(
                "an earlier takeover has left pacemaker in maintenance mode. {}",
                pacemaker::HOW_TO_END
            ));
        }
        self.findings
            .extend(cib.objection_to_maintenance().map(Finding::Fault));
        Ok(())
    }

    fn proxmox(&mut self) -> Result<(), Failure> {
        if !proxmox::is_installed() {
            return Ok(());
        }
        let daemon = Daemon::default();
        let local = daemon.cfg()?.local_get()?;
        pmxcfs::check_joined(&daemon, [local])?;
        let has_resources = HaManager::has_resources()?;
        let cmap = daemon.cmap()?;
        let nodes = node_list::nodes(&cmap)?.len();
        let has_qdevice = node_list::text(&cmap, "quorum.device.model")?.is_some();
        if has_qdevice && self.target == Implementation::CorosyncRs {
            self.findings
                .push(Finding::Note(PRICE_OF_QDEVICE.to_owned()));
        }
        let Some(slow) = SlowFailover::of(eviction_time(&cmap), nodes) else {
            return Ok(());
        };
        let text = format!("{}: {}", slow.risk(), slow.remedy());
        // corosync needs about as long to form its first ring, and any takeover may roll back.
        if has_resources && !HaManager::of_this_machine().can_be_disarmed()? {
            self.fault(text);
        } else {
            self.findings.push(Finding::Note(text));
        }
        Ok(())
    }

    /// Finds the settings with which both daemons could have quorum.
    fn quorum(&mut self) -> Result<(), Failure> {
        let cmap = ring::daemon().cmap()?;
        if node_list::text(&cmap, "quorum.provider")?.is_none() {
            return Ok(());
        }
        let flags = ring::daemon().votequorum()?.info(0)?.flags;
        if flags.contains(InfoFlags::ALLOW_DOWNSCALE) {
            self.fault("quorum.allow_downscale must be off during the migration");
        }
        if flags.contains(InfoFlags::TWO_NODE) && !flags.contains(InfoFlags::WAIT_FOR_ALL) {
            self.fault(
                "quorum.wait_for_all must be on during the migration, because there are two nodes",
            );
        }
        if node_list::text(&cmap, "quorum.arbiters")?.is_some() {
            self.fault(
                "corosync cannot use arbiters; see \"Roll back\" in \
                 /usr/share/doc/corosync-rs/migrating-from-corosync.md",
            );
        }
        Ok(())
    }

    fn machine(&mut self) -> Result<(), Failure> {
        if Plan::exists() {
            self.fault(
                "an earlier takeover has not ended yet; see journalctl -u corosync-takeover",
            );
        }
        let lockspaces = names_in("/sys/kernel/dlm").join(" ");
        if !lockspaces.is_empty() {
            self.fault(format!(
                "dlm has active lockspaces, which end with corosync: {lockspaces}; see \"Maintain \
                 a node\" in /usr/share/doc/corosync-rs/dlm.md"
            ));
        } else if is_running("dlm_controld")? {
            self.fault(
                "dlm_controld is running, and would fence the nodes that stop first; see \
                 \"Maintain a node\" in /usr/share/doc/corosync-rs/dlm.md",
            );
        }
        if rustix::fs::statvfs("/var/lib")
            .is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < 1 << 20)
        {
            self.fault("/var/lib is full");
        }
        let unit = "/etc/systemd/system/corosync.service";
        if Path::new(unit).is_file() {
            self.fault(format!(
                "{unit} would hide the unit of {}; see `systemctl cat corosync`",
                self.target
            ));
        }
        for path in COROSYNC.property("DropInPaths")?.split_whitespace() {
            if fs::read_to_string(path)
                .unwrap_or_default()
                .lines()
                .any(|line| line.trim() == "ExecStart=")
            {
                self.fault(format!(
                    "{path} replaces ExecStart=, which selects the daemon and passes it COROSYNC_OPTIONS"
                ));
            }
        }
        for remedy in watchdog::fence_reaction_remedies(&ring::daemon()) {
            self.findings.push(Finding::Note(format!(
                "a node that outlives its fencing by sbd would keep its resources running, so they \
                 could run on two nodes: {remedy}"
            )));
        }
        self.findings.extend(
            watchdog::hazards(&ring::daemon())
                .into_iter()
                .map(|hazard| match hazard.remedy {
                    Some(remedy) => Finding::Fault(format!("{}: {remedy}", hazard.text)),
                    None => Finding::Fault(hazard.text),
                }),
        );
        Ok(())
    }

    fn files(&mut self) -> Result<(), Failure> {
        self.shared("the version of corosync-rs", env!("CARGO_PKG_VERSION"));
        if let Some(text) = read(CONF) {
            self.shared(CONF, cluster_wide_settings(&text));
        }
        // Either direction can end with corosync, which ignores that key.
        let local = config::load(Path::new(CONF)).map(|it| it.cluster.local);
        if local.is_ok_and(|node| node.bound != node.addresses) {
            self.fault("corosync does not know ring0_bind: behind NAT, switch the daemons by hand");
        }
        if let Ok(key) = fs::read(KEY) {
            self.shared(KEY, key);
        }
        if !Path::new(TOML).exists() {
            if !Path::new(CONF).exists() {
                self.fault("the unit needs a configuration in /etc/corosync");
            }
            return Ok(());
        }
        match self.target {
            Implementation::CorosyncRs => {
                self.shared(TOML, "exists");
                self.same_cluster(TOML)
            }
            Implementation::Corosync => {
                let note = format!(
                    "corosync reads corosync.conf: what was changed in {TOML} has to be changed \
                     there, too"
                );
                self.findings.push(Finding::Note(note));
                self.same_cluster(CONF)
            }
        }
    }

    /// With an outdated file, or with the distribution's sample, each node could have quorum alone.
    fn same_cluster(&mut self, path: &str) -> Result<(), Failure> {
        let cmap = ring::daemon().cmap()?;
        let name = node_list::text(&cmap, "totem.cluster_name")?;
        let nodes = node_list::nodes(&cmap)?.into_values();
        let addresses: BTreeSet<String> = nodes
            .flat_map(|node| node.addresses.into_values())
            .collect();
        let is_same = read(path).is_some_and(|text| {
            let listed = text
                .nodes()
                .into_iter()
                .flat_map(|node| node.addresses.into_values());
            text.get("totem.cluster_name") == name && listed.collect::<BTreeSet<_>>() == addresses
        });
        if !is_same {
            self.fault(format!(
                "{} would read {path}, which does not describe this cluster; it needs the name {} \
                 and the addresses {}",
                self.target,
                name.unwrap_or_default(),
                Vec::from_iter(addresses).join(" ")
            ));
        }
        Ok(())
    }

    fn rights(&mut self) {
        for name in names_in("/etc/corosync/uidgid.d") {
            let path = format!("/etc/corosync/uidgid.d/{name}");
            let Ok(text) = config::text_of(Path::new(&path)) else {
                continue;
            };
            let has_may = text
                .lines()
                .any(|line| line.split(':').next().map(str::trim) == Some("may"));
            if has_may || name.ends_with(".toml") {
                self.fault(format!(
                    "corosync cannot read {path}, and gives a user all rights or none; see \"Roll \
                     back\" in /usr/share/doc/corosync-rs/migrating-from-corosync.md"
                ));
            }
        }
    }

    /// Lets the target test its configuration, with the options of the unit.
    fn configuration(&mut self) {
        let daemon = match self.target {
            Implementation::CorosyncRs => Ok("corosync-rs".to_owned()),
            Implementation::Corosync => program::run(&["corosync-select", "--original"]),
        };
        let Ok(daemon) = daemon else {
            return self.fault(
                "the distribution's package corosync is not installed; see \"Beside corosync\" in \
                 installing.md",
            );
        };
        let Some(unit) = UnitFile::of_this_machine() else {
            return self.fault("the unit of corosync-rs is missing: check its package");
        };
        let mut confinement = confinement(&unit);
        // The unit will repair the owners, but a check may not change anything.
        if self.target == Implementation::CorosyncRs && config::unit::has_foreign_files() {
            confinement.retain(|setting| !setting.starts_with("CapabilityBoundingSet="));
            confinement.push("CapabilityBoundingSet=CAP_DAC_READ_SEARCH".to_owned());
        }
        // systemd turns `$$` into `$`.
        let script = format!("{} -t $$COROSYNC_OPTIONS 2>&1; echo $$?", daemon.trim());
        let mut words = vec!["systemd-run", "--quiet", "--wait", "--pipe", "--collect"];
        words.extend(
            confinement
                .iter()
                .flat_map(|setting| ["--property", setting]),
        );
        words.extend(["sh", "-c", &script]);
        let report = match program::run(&words) {
            Ok(report) => report,
            Err(failure) => return self.fault(failure.message),
        };
        let mut lines: Vec<String> = report
            .lines()
            .filter(|line| !line.is_empty())
            .map(str::to_owned)
            .collect();
        if lines.pop().as_deref() != Some("0") {
            self.fault(format!("{} does not accept the configuration", self.target));
            self.findings.extend(lines.into_iter().map(Finding::Fault));
        } else if self.target == Implementation::CorosyncRs {
            // corosync writes nothing of use about a valid file.
            self.findings.extend(lines.into_iter().map(Finding::Note));
        }
    }

    fn fault(&mut self, text: impl Into<String>) {
        self.findings.push(Finding::Fault(text.into()));
    }

    fn shared(&mut self, what: &str, value: impl AsRef<[u8]>) {
        let value = data_encoding::HEXLOWER.encode(&Sha256::digest(value));
        self.findings.push(Finding::Shared {
            what: what.to_owned(),
            value,
        });
    }
}

/// The settings with which the test sees the files that the service would see.
///
/// The confined daemon can write the configuration, and `corosync -t` appends errors, with text
/// from that file, to whichever `logfile` it names. So it must not write more than that daemon can.
fn confinement(unit: &UnitFile) -> Vec<String> {
    let of_unit = unit.settings(FILE_ACCESS);
    let mut settings: Vec<_> = of_unit
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    // `StateDirectory=` would change the owner of the running daemon's files.
    settings.push("BindReadOnlyPaths=-/var/lib/corosync".to_owned());
    // It stands in for the unit's filters, such as `ProcSubset=`, under which corosync is not known to run.
    settings.push("ReadOnlyPaths=/proc".to_owned());
    // corosync rejects a file whose log it cannot open, so it gets empty directories for that.
    settings.push("TemporaryFileSystem=/var/log".to_owned());
    for name in names_in("/var/log") {
        let is_plain = name
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
        if is_plain && Path::new("/var/log").join(&name).is_dir() {
            settings.push(format!("TemporaryFileSystem=/var/log/{name}"));
        }
    }
    settings
}

/// The settings of a unit that decide which files the daemon reads, and may use.
const FILE_ACCESS: &[&str] = &[
    "Environment",
    "EnvironmentFile",
    "ProtectSystem",
    "ProtectHome",
    "ProtectKernelTunables",
    "PrivateTmp",
    "PrivateDevices",
    "TemporaryFileSystem",
    "BindPaths",
    "BindReadOnlyPaths",
    "ReadWritePaths",
    "ReadOnlyPaths",
    "InaccessiblePaths",
    "Group",
    "SupplementaryGroups",
    "CapabilityBoundingSet",
];

/// Without comments and layout, and without what belongs to one node: its directories, its log, its
/// users, and the address of its network.
fn cluster_wide_settings(text: &ConfigText) -> String {
    let is_own = |line: &str| {
        line.starts_with("logging") || line.starts_with("system") || line.contains("bindnetaddr")
    };
    text.shared_settings()
        .split_inclusive('\n')
        .filter(|line| !is_own(line))
        .collect()
}

/// `None` if it is absent or has syntax errors. The target's own test reports those.
fn read(path: &str) -> Option<ConfigText> {
    ConfigText::new(&config::text_of(Path::new(path)).ok()?, Path::new(path)).ok()
}

/// Only the status 1 of `pidof` means that there is no such process.
fn is_running(name: &str) -> Result<bool, Failure> {
    let pids = program::run(&["sh", "-c", r#"pidof "$0" || [ $? = 1 ]"#, name])?;
    Ok(!pids.trim().is_empty())
}

fn names_in(directory: &str) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.file_name().to_string_lossy().into_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_compared_without_what_belongs_to_one_node() {
        let settings = |totem: &str, rest: &str| {
            let text = format!(
                "totem {{\nversion: 2\n{totem}}}\nnodelist {{\nnode {{\nring0_addr: fe80::1\n}}\n}}\n{rest}"
            );
            cluster_wide_settings(&ConfigText::new(&text, Path::new(CONF)).unwrap())
        };
        let one = settings(
            "interface {\nbindnetaddr: 10.0.0.1\n}\n",
            "system {\nlocal_nodeid: 1\n}\n",
        );
        let other = settings(
            "# Node 2\n\tinterface{\n\tbindnetaddr:10.0.0.2\n}\n",
            "logging {\ndebug: on\n}\n",
        );
        assert_eq!(one, other);
        assert!(one.contains("fe80::1"), "{one}");
        assert_ne!(one, settings("interface {\n}\ntoken: 2000\n", ""));
    }
}
