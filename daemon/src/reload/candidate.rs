//! Reads a configuration that may replace the one in use, and checks it. All of this may block, on
//! the disk and on DNS.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "runs on a worker"
)]

use std::{fmt::Display, fs::File, io, path::Path, sync::Arc};

use bytes::Bytes;
use config::{
    Config, Delta, Diagnostics, Severity,
    convert::is_toml,
    edit::{ConfigText, EditError},
    sbd::Sbd,
};
use protocol::{NodeId, crypto::ClusterKey};
use services::{
    executive::{Checked, ExecutiveSettings, InstalledFile},
    store::{FileKind, LoadedConfig, ParsedText},
};
use tracing::info;

use super::disk;
use crate::executive_settings;

/// The result of a check: a valid configuration, or what is wrong.
type Found = Result<Candidate, Checked>;

/// A valid configuration.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    /// Keys that need a restart have the values in use.
    pub(crate) config: Arc<Config>,
    /// The differences from the configuration before it, without a proposed cluster key.
    pub(crate) delta: Delta,
    file: InstalledFile,
    settings: ExecutiveSettings,
}

impl Candidate {
    pub(super) fn at_start(config: Config) -> Self {
        Self {
            file: file_of(&config),
            settings: executive_settings::of(&config),
            config: Arc::new(config),
            delta: Delta::default(),
        }
    }
}

impl LoadedConfig for Candidate {
    fn settings(&self) -> &ExecutiveSettings {
        &self.settings
    }

    fn file(&self) -> &InstalledFile {
        &self.file
    }

    fn path(&self, kind: FileKind) -> &Path {
        match kind {
            FileKind::Key => &self.config.key_file,
            FileKind::Config | FileKind::Agreements => &self.config.file,
        }
    }

    fn set_key(&mut self, key: ClusterKey) {
        Arc::make_mut(&mut self.config).set_key(key);
        self.settings = executive_settings::of(&self.config);
    }
}

/// Reads this node's files again.
pub(super) fn read(running: &Config) -> Result<Config, Checked> {
    config::load_for_reload(&running.file, running.choice).map_err(|found| {
        if file_without_this_node(running).is_some() {
            Checked::Unlisted
        } else {
            problems(found)
        }
    })
}

/// This node's file as another node would read it, if it is valid and removes this node.
fn file_without_this_node(running: &Config) -> Option<Config> {
    let path = &running.file;
    let mut text = ConfigText::new(&config::text_of(path).ok()?, path).ok()?;
    if text.lists(&running.cluster.local) {
        return None;
    }
    let other = text.nodes().iter().find_map(|listed| listed.nodeid)?;
    text.check_as(other, path.parent()?).ok()
}

/// A dry run. It checks the file that the next start would read.
pub(crate) fn preview(running: &Config) -> Found {
    validate(running, next_config(running)?, None)
}

/// The changes in that file which no reload can make. A start would accept them.
pub(crate) fn refused_changes(running: &Config) -> Vec<String> {
    match next_config(running).map(|config| config::reload(running, config)) {
        Ok(Err(refusals)) => refusals.iter().map(|it| it.change()).collect(),
        _ => Vec::new(),
    }
}

fn next_config(running: &Config) -> Result<Config, Checked> {
    match config::next_file(&running.file, running.choice) {
        Some(next) => config::load(&next).map_err(problems),
        None => config::load_for_reload(&running.file, running.choice).map_err(problems),
    }
}

const OTHER_FORMAT: &str = "the new configuration has the other format, and all nodes need the \
    same one; see \"Change the file format\" in /usr/share/doc/corosync-rs/operations.md";

/// Reads the text of another node, and this node's file.
pub(super) fn parse(
    running: &Config,
    text: &[u8],
    key: Option<ClusterKey>,
) -> Result<ParsedText<Candidate>, Checked> {
    let path = &running.file;
    let own_stamp = disk::stamp(path);
    // A missing or damaged file can be replaced. One that cannot be opened would get no backup, and
    // that would show only after the other nodes have applied the change.
    durable::allow_missing(File::open(path).map(drop)).map_err(|error| {
        let advice = "check its owner and mode; the daemon is user 0 without capabilities";
        refusal(path, [format!("cannot read the file: {error}; {advice}")])
    })?;
    let own = config::text_of(path).ok();
    let own = own.and_then(|own| ConfigText::new(&own, path).ok());
    let text = std::str::from_utf8(text)
        .map_err(|_| refusal(path, ["the new configuration is not UTF-8"]))?;
    let mut text = ConfigText::new(text, path).map_err(|error| match error {
        EditError::Syntax(_) if is_toml(Path::new(""), text) != is_toml(path, text) => {
            refusal(path, [OTHER_FORMAT])
        }
        EditError::Syntax(found) => problems(found),
        error => refusal(path, [error]),
    })?;
    let config = adapt(running, own.clone(), &mut text);
    Ok(ParsedText {
        file: describe(&text, Vec::new()),
        config: config.and_then(|config| validate(running, config, key)),
        own: own.map(|own| describe(&own, Vec::new())),
        own_stamp,
    })
}

/// Gives the text of another node the local settings of this node's file, `own`, and checks it.
fn adapt(
    running: &Config,
    own: Option<ConfigText>,
    text: &mut ConfigText,
) -> Result<Config, Checked> {
    let path = &running.file;
    // Without a file, the configuration in use says what root has set.
    let own = own.or_else(|| ConfigText::new(&running.text, path).ok());
    let kept = text.keep_local(own.as_ref());
    if !text.lists(&running.cluster.local) {
        return Err(Checked::Unlisted);
    }
    if let Some(found) = config::conflicting_file(path, running.choice) {
        return Err(problems(found));
    }
    let mut kept = kept.map_err(|error| refusal(path, [error]))?;
    let directory = path.parent().unwrap_or(Path::new("."));
    let node = running.cluster.local.node.get();
    let config = text.check_as(node, directory).map_err(problems)?;
    kept.retain(|name| name != "system.local_nodeid");
    if !kept.is_empty() {
        info!(
            file = %path.display(), settings = kept.join(", "),
            "the configuration from another node differs in local settings: this node keeps its \
             own"
        );
    }
    Ok(config)
}

/// Decides whether a valid configuration can replace the one in use. `key` overrides its key file.
pub(super) fn validate(running: &Config, mut config: Config, key: Option<ClusterKey>) -> Found {
    if let Some(key) = key {
        config.set_key(key);
    }
    let path = config.file.clone();
    let file = file_of(&config);
    let (config, delta) = match config::reload(running, config) {
        Ok(reloaded) => reloaded,
        Err(reasons) => return Err(Checked::Bad(lines(&path, reasons))),
    };
    let mut reasons: Vec<String> = unavailable(running, &config).collect();
    reasons.extend(trips_watchdog(running, &config));
    if !reasons.is_empty() {
        return Err(Checked::Bad(lines(&path, reasons)));
    }
    Ok(Candidate {
        settings: executive_settings::of(&config),
        config: Arc::new(config),
        delta,
        file,
    })
}

fn file_of(config: &Config) -> InstalledFile {
    let nodes = config.cluster.nodes.iter().map(|listed| listed.node);
    ConfigText::new(&config.text, &config.file)
        .map(|text| describe(&text, nodes.collect()))
        .unwrap_or_default()
}

/// The digest leaves out comments and local settings, in which the files of the nodes may differ.
pub(super) fn describe(text: &ConfigText, nodes: Vec<NodeId>) -> InstalledFile {
    InstalledFile {
        text: Bytes::copy_from_slice(text.as_str().as_bytes()),
        ..InstalledFile::new(text.shared_settings().into(), text.version(), nodes)
    }
}

fn refusal(path: &Path, reasons: impl IntoIterator<Item = impl Display>) -> Checked {
    Checked::Bad(lines(path, reasons))
}

fn lines(path: &Path, reasons: impl IntoIterator<Item = impl Display>) -> Vec<String> {
    let line = |reason| format!("{}: {reason}", path.display());
    reasons.into_iter().map(line).collect()
}

/// Why sbd would reset this node after the change. If it objects to the running configuration, too,
/// it is evidently not armed.
fn trips_watchdog(running: &Config, new: &Config) -> Option<String> {
    // sbd watches only the daemon of corosync.service.
    crate::systemd::restart_file()?;
    let sbd = Sbd::of_this_machine()?;
    if sbd.objection_to(running).is_some() {
        None
    } else {
        sbd.objection_to(new)
    }
}

/// New addresses of this node that it cannot bind. If they were applied, the other nodes would lose
/// contact with this node.
fn unavailable(running: &Config, new: &Config) -> impl Iterator<Item = String> {
    let present = move || {
        running
            .cluster
            .local
            .bound
            .iter()
            .map(|(_, address)| address)
    };
    new.cluster
        .local
        .bound
        .iter()
        .filter_map(move |(link, address)| {
            if present().any(|known| known == address) {
                return None;
            }
            let error = crate::net::bind_udp(address).err()?;
            let why = match error.kind() {
                // This node closes its current sockets when it changes addresses.
                io::ErrorKind::AddrInUse if present().any(|own| own.port() == address.port()) => {
                    return None;
                }
                io::ErrorKind::AddrInUse => {
                    "it is in use by another process (see `ss -ulnp`)".to_owned()
                }
                // Nothing depends on a new link yet. It comes up when the address does.
                io::ErrorKind::AddrNotAvailable
                    if running.cluster.local.bound.on(link).is_none() =>
                {
                    return None;
                }
                io::ErrorKind::AddrNotAvailable => "no interface of this node has it".to_owned(),
                _ => error.to_string(),
            };
            Some(format!(
                "this node would have the address {address} on link {link}, but {why}"
            ))
        })
}

/// The errors, one per line, without warnings and notes.
fn problems(found: Diagnostics) -> Checked {
    let errors = found
        .iter()
        .filter(|problem| problem.severity == Severity::Error);
    let mut lines: Vec<String> = errors.map(ToString::to_string).collect();
    if found.left_out() > 0 {
        lines.push(format!("and {} more problems", found.left_out()));
    }
    Checked::Bad(lines)
}
