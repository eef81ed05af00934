//! The configuration file of a running cluster, as the commands that change it share it: read it,
//! check the changed text, and distribute that.

use std::{
    net::{IpAddr, ToSocketAddrs as _},
    path::{Path, PathBuf},
    time::Duration,
};

use api::{QuorumForce, Remedy};
use config::edit::{ConfigText, ListedNode};
use corosync_client::admin::{Command, Node, NodeState};

use super::{Force, refused, report};
use crate::{
    ErrorCode, Failure,
    ctl::{
        Exit,
        command::{self, Outcome, Report},
        complain,
    },
    local_daemon::Daemon,
    proxmox::{self, cluster_file},
    say, watchdog,
};

/// How long a removed node may take to leave.
const LEAVE_MAX: Duration = Duration::from_secs(3);

/// The configuration file of this node's daemon, with changes that have not been distributed yet.
#[derive(Debug)]
pub(in crate::ctl) struct File {
    pub(in crate::ctl) path: PathBuf,
    pub(in crate::ctl) text: ConfigText,
    /// The text without the changes.
    pub(super) before: ConfigText,
    /// The daemon's state when the file was read.
    pub(in crate::ctl) state: NodeState,
    /// The node that the change removes.
    pub(in crate::ctl) removed: Option<u32>,
    /// The listed nodes that may have missed the change. Empty until it is distributed.
    absent: Vec<u32>,
    owner: FileOwner,
}

/// Who takes a changed file to the other nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum FileOwner {
    Daemon,
    /// The text is that of [`cluster_file`], and the daemon's file is only a copy of it.
    Proxmox,
}

/// A node in the list of a [`File`].
#[derive(Clone, Copy, Debug)]
pub(in crate::ctl) struct NodeEntry {
    pub(in crate::ctl) index: usize,
    /// `None` if the file omits it, and the daemon knows no such node.
    pub(in crate::ctl) nodeid: Option<u32>,
}

impl File {
    /// Reads the file in order to change it.
    pub(in crate::ctl) fn read(daemon: &Daemon) -> Result<Self, Failure> {
        let file = Self::read_only(daemon)?;
        // The daemon would refuse, too. But the checks before that fail on the key file, and would
        // blame the configuration.
        if rustix::fs::access(&file.path, rustix::fs::Access::WRITE_OK)
            == Err(rustix::io::Errno::ACCESS)
        {
            return Err(Failure::new("only root may change the configuration")
                .of_kind(ErrorCode::Forbidden));
        }
        if proxmox::uses(daemon) {
            return file.into_original();
        }
        Ok(file)
    }

    /// Replaces the text of this node's copy by Proxmox' original.
    fn into_original(self) -> Result<Self, Failure> {
        if !self.state.view.is_quorate {
            let text = format!(
                "this partition has no quorum, so /etc/pve is read-only; {}",
                Remedy::ForcePermanently
            );
            return Err(Failure::with_code(text, Exit::NotQuorate as u8));
        }
        let force = self.state.quorum.as_ref().and_then(|quorum| quorum.force);
        if force == Some(QuorumForce::Temporary) {
            return Err(refused(format!(
                "quorum is forced only until the next reload, so this change could end it and get \
                 the node reset; {}",
                Remedy::ForcePermanently
            )));
        }
        let path = cluster_file::PATH;
        let text = ConfigText::new(&cluster_file::read()?, Path::new(path)).map_err(refused)?;
        let is_copy = self.path == Path::new(diagnosis::proxmox::NODE_FILE);
        if !is_copy || text.version() < self.text.version().max(self.state.host.config.version) {
            // Whichever of the two were changed, the settings of the other one would be lost.
            return Err(refused(format_args!(
                "{} is no longer a copy of {path}, so nothing has changed: see `corosyncctl doctor`",
                self.path.display()
            )));
        }
        Ok(Self {
            before: text.clone(),
            text,
            owner: FileOwner::Proxmox,
            ..self
        })
    }

    /// Reads the file that the daemon reads.
    pub(in crate::ctl) fn read_only(daemon: &Daemon) -> Result<Self, Failure> {
        let state = daemon.admin().node()?;
        let path = PathBuf::from(&state.host.config.file);
        let version = state.host.config.version;
        let text = config::text_of(&path).map_err(|error| {
            Failure::new(format_args!("cannot read {}: {error}", path.display()))
        })?;
        let text = ConfigText::new(&text, &path).map_err(refused)?;
        // On Proxmox, the advice below would be wrong, and the next change replaces the copy.
        if text.version() < version && !proxmox::uses(daemon) {
            // Editing this text would revert later changes on all nodes, and remove the nodes that
            // it lacks.
            return Err(refused(format_args!(
                "{} has config_version {}, but the cluster uses version {version}: the file is \
                 outdated, and nothing has changed. Another change may be in progress; otherwise, \
                 {}",
                path.display(),
                text.version(),
                Remedy::DistributeFile {
                    version: version.saturating_add(1)
                }
            )));
        }
        Ok(Self {
            path,
            before: text.clone(),
            text,
            state,
            removed: None,
            absent: Vec::new(),
            owner: FileOwner::Daemon,
        })
    }

    /// The index and id of a node in the list, looked up by name or id.
    pub(in crate::ctl) fn find(&self, name: &str) -> Result<NodeEntry, Failure> {
        let nodes = self.text.nodes();
        let number = |node: &ListedNode| self.number(node);
        let by_name = nodes
            .iter()
            .position(|node| node.name.as_deref() == Some(name));
        let by_number = || {
            nodes
                .iter()
                .position(|node| number(node).is_some_and(|nodeid| nodeid.to_string() == name))
        };
        let index = by_name.or_else(by_number).ok_or_else(|| {
            Failure::new(format_args!(
                "there is no node {name:?} in the configuration"
            ))
            .of_kind(ErrorCode::NotFound)
        })?;
        let nodeid = number(&nodes[index]);
        Ok(NodeEntry { index, nodeid })
    }

    /// The index of a node whose name or address is being changed. If the file omits its id, the id
    /// is added; otherwise the node would not recognise itself in the new list.
    pub(in crate::ctl) fn numbered(&mut self, name: &str) -> Result<usize, Failure> {
        let NodeEntry { index, nodeid } = self.find(name)?;
        if let Some(nodeid) = nodeid
            && self.text.nodes()[index].nodeid.is_none()
        {
            self.text
                .change_node(index, "nodeid", Some(&nodeid.to_string()))
                .map_err(refused)?;
        }
        Ok(index)
    }

    /// The id of a node. If the file omits it, the daemon has computed it from the address.
    fn number(&self, listed: &ListedNode) -> Option<u32> {
        let computed = || {
            let resolved = listed
                .addresses
                .values()
                .flat_map(|address| (address.as_str(), 0).to_socket_addrs());
            let addresses: Vec<IpAddr> = resolved.flatten().map(|address| address.ip()).collect();
            let is_same = |node: &Node| {
                listed.name.is_some() && listed.name == node.name
                    || node.addresses.iter().any(|it| addresses.contains(it))
            };
            self.state
                .nodes
                .iter()
                .find(|(_, node)| is_same(node))
                .map(|(nodeid, _)| *nodeid)
        };
        listed.nodeid.or_else(computed)
    }

    /// Why the text would remove a member that the administrator has not named. A node that was
    /// removed just now may still be leaving.
    fn lacking_member(&self, daemon: &Daemon) -> Result<Option<String>, Failure> {
        let listed: Vec<Option<u32>> = self
            .text
            .nodes()
            .iter()
            .map(|node| self.number(node))
            .chain([self.removed])
            .collect();
        let mut lacking = Vec::new();
        for (&id, node) in &self.state.nodes {
            if !node.is_removed && !listed.contains(&Some(id)) {
                lacking.push(id);
            }
        }
        let member =
            |state: &NodeState| lacking.iter().copied().find(|node| state.is_member(*node));
        let state = command::wait(daemon, LEAVE_MAX, |state| member(state).is_none())?;
        Ok(member(&state).map(|nodeid| {
            format!(
                "the new file does not list {}, which is running: nothing has changed. A nodeid \
                 cannot change while the node runs; for a removal, see \"Remove a node\" in \
                 /usr/share/doc/corosync-rs/operations.md",
                state.label(nodeid)
            )
        }))
    }

    /// The listed nodes that were no members when the file was read, or are none now. A node can
    /// fail while the editor is open, and one that has just failed is still a member for a while.
    fn absent_nodes(&self, daemon: &Daemon) -> Vec<u32> {
        // The daemon of a removed node no longer answers.
        let now = daemon.admin().node().ok();
        let is_absent = |node: &u32| {
            let mut states = now.iter().chain([&self.state]);
            states.any(|state| !state.is_member(*node))
        };
        let listed = self.text.nodes();
        let numbers = listed.iter().filter_map(|node| self.number(node));
        numbers.filter(is_absent).collect()
    }

    /// A file without a version is never replaced, so an absent node will not catch up.
    fn warn_of_nodes_left_behind(&self) {
        if self.before.version() > 0 {
            return;
        }
        let was_listed = |node: &&u32| self.state.nodes.contains_key(node);
        for &node in self.absent.iter().filter(was_listed) {
            crate::say(&format!(
                "warning: {} is absent, and gets no changes while its file has no \
                 config_version: copy {} there before it returns",
                self.state.label(node),
                self.path.display()
            ));
        }
    }

    /// What to print after the text has been distributed.
    pub(super) const fn who_uses_it(&self) -> &'static str {
        if self.absent.is_empty() {
            "all nodes use the new configuration"
        } else {
            "all nodes of the ring use the new configuration"
        }
    }

    /// Prints what to do if the changes include local settings. Each node would keep its own.
    pub(super) fn refuse_local(&self, as_json: bool) -> Option<Exit> {
        let local = self.text.local_differences(&self.before);
        // pmxcfs copies the whole file, and root on one of its nodes is root on all.
        if local.is_empty() || self.owner == FileOwner::Proxmox {
            return None;
        }
        let reason = format!(
            "only root on each machine can change {}, so it is not distributed: nothing has \
             changed in {}; see \"Change a setting\" in /usr/share/doc/corosync-rs/operations.md",
            local.join(", "),
            self.path.display()
        );
        complain(as_json, ErrorCode::Refused, &reason);
        Some(Exit::Config)
    }

    /// Distributes the changed text, and prints `done` or why it has failed.
    pub(in crate::ctl) fn apply(
        mut self,
        daemon: &Daemon,
        force: Force,
        as_json: bool,
        done: &str,
    ) -> Result<Exit, Failure> {
        match self.distribute(daemon, force, as_json)? {
            Some(exit) => Ok(exit),
            None => report(daemon, as_json, done),
        }
    }

    /// Checks the changed text here and distributes it to all nodes. `None`: all members have
    /// installed it. Otherwise the outcome is printed.
    pub(in crate::ctl) fn distribute(
        &mut self,
        daemon: &Daemon,
        force: Force,
        as_json: bool,
    ) -> Result<Option<Exit>, Failure> {
        if self.text == self.before {
            let text = "the file already has these settings: nothing has changed. `corosyncctl \
                status` shows whether it is applied";
            return Report::new(Outcome::Unchanged, text)
                .print(as_json)
                .map(Some);
        }
        let objection = match self.owner {
            FileOwner::Daemon => self.lacking_member(daemon)?,
            FileOwner::Proxmox if force.is_set => {
                Some("--force is not available on Proxmox VE, so nothing has changed".to_owned())
            }
            FileOwner::Proxmox => cluster_file::objection(&self.before, &self.text),
        };
        if let Some(reason) = objection {
            complain(as_json, ErrorCode::Refused, &reason);
            return Ok(Some(Exit::Config));
        }
        self.text
            .raise_version(self.state.host.config.version)
            .map_err(refused)?;
        // A text without this node is not valid here. The other nodes check it.
        let stays = self.removed != Some(self.state.node);
        if stays && let Some(exit) = self.check(&self.text, as_json)? {
            return Ok(Some(exit));
        }
        if let Some(exit) = self.refuse_local(as_json) {
            return Ok(Some(exit));
        }
        if let Some(objection) = self.objection_of_sbd(daemon) {
            complain(
                as_json,
                ErrorCode::Refused,
                &format!("nothing has changed, because {objection}"),
            );
            return Ok(Some(Exit::Config));
        }
        let result = match self.owner {
            FileOwner::Daemon => daemon.admin().run(&Command::ReplaceConfig {
                text: self.text.as_str().to_owned(),
                force: force.is_set,
            }),
            FileOwner::Proxmox => cluster_file::replace(daemon, &self.before, &self.text)?,
        };
        if result.is_ok() {
            self.absent = self.absent_nodes(daemon);
            self.warn_of_nodes_left_behind();
        }
        match result {
            // The daemon of a removed node is stopping.
            Ok(()) if force.is_set && stays => command::await_quorum(daemon).map(|()| None),
            Ok(()) => Ok(None),
            Err(error) => {
                let unknown = self.advice_for_unknown_outcome();
                let rejected = "the new configuration was rejected";
                command::tell_failure(daemon, error, rejected, &unknown, as_json).map(Some)
            }
        }
    }

    fn advice_for_unknown_outcome(&self) -> String {
        match self.owner {
            FileOwner::Daemon => format!(
                "when the nodes are connected again, they settle on one file by themselves: then \
                 see whether {} has the change",
                self.path.display()
            ),
            FileOwner::Proxmox => format!(
                "see whether {} has the change, and `corosyncctl doctor` for whether it is in use",
                cluster_file::PATH
            ),
        }
    }

    /// Whether the changes put fast failure detection or `two_node` into effect under diskless sbd.
    /// The daemons accept both, because pcs and crmsh expect that of corosync.
    fn objection_of_sbd(&self, daemon: &Daemon) -> Option<String> {
        let sbd = watchdog::diskless_sbd(daemon)?;
        let too_fast = |text| sbd.objection_to_detection(&self.parse(text).ok()?);
        if let (None, Some(objection)) = (too_fast(&self.before), too_fast(&self.text)) {
            return Some(format!("with this change, {objection}"));
        }
        let has_two_node = |text: &ConfigText| {
            let config = self.parse(text);
            config.is_ok_and(|config| {
                config
                    .executive
                    .quorum
                    .is_some_and(|quorum| quorum.voter_set.rules().two_node)
            })
        };
        (has_two_node(&self.text) && !has_two_node(&self.before))
            .then(|| watchdog::TWO_NODE_RESETS.to_owned())
    }

    /// The configuration in use, as this node reads it.
    pub(in crate::ctl) fn config(&self) -> Result<config::Config, Failure> {
        self.parse(&self.before).map_err(refused)
    }

    fn parse(&self, text: &ConfigText) -> Result<config::Config, config::Diagnostics> {
        let directory = self.path.parent().unwrap_or(Path::new("."));
        text.clone().check_as(self.state.node, directory)
    }

    /// Checks a text as the daemon on this node would. Prints what is wrong, and warnings that the
    /// text in use does not cause.
    pub(in crate::ctl) fn check(
        &self,
        text: &ConfigText,
        as_json: bool,
    ) -> Result<Option<Exit>, Failure> {
        match self.parse(text) {
            Err(problems) => {
                let message = "the new configuration is not valid: nothing has changed";
                if as_json {
                    let reasons = problems.iter().map(ToString::to_string).collect();
                    Report {
                        rejections: [(self.state.node, reasons)].into(),
                        ..Report::new(Outcome::Rejected, message)
                    }
                    .print(true)?;
                }
                say(&format!("{problems}\n{message}"));
                Ok(Some(Exit::Config))
            }
            Ok(config) => {
                let known = self.config().map(|old| old.warnings).unwrap_or_default();
                for warning in &config.warnings {
                    if !known.iter().any(|old| old.message == warning.message) {
                        say(&warning.to_string());
                    }
                }
                Ok(None)
            }
        }
    }
}
