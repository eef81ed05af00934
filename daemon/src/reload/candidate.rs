//! A configuration that may replace the active one, and the checks that it must pass.

use std::io;

use config::{Config, Delta, Diagnostics, Severity, sbd::Sbd};
use protocol::crypto::ClusterKey;
use services::executive::{Checked, InstalledFile, KeyProposal};

use super::agreement;
use crate::cluster_key;

/// The result of a check: a valid configuration, or what is wrong.
pub(crate) type Found = Result<Box<Candidate>, Checked>;

/// A valid configuration that is not active yet.
#[derive(Debug)]
pub(crate) struct Candidate {
    /// The new configuration. Keys that need a restart keep their active values.
    pub(crate) config: Config,
    /// The differences from the active configuration, without a distributed cluster key.
    pub(crate) delta: Delta,
    /// The cluster key in `config`, if another node has distributed it.
    pub(super) proposed: Option<ClusterKey>,
    /// The file that it comes from.
    pub(super) file: InstalledFile,
    /// Its text was distributed, and is stored beside the configuration file.
    pub(crate) has_new_file: bool,
}

impl Candidate {
    /// Decrypts and stores a cluster key that another node has distributed, and uses it in place of the one in the key file.
    pub(super) fn with_key(mut self: Box<Self>, running: &Config, proposal: &KeyProposal) -> Found {
        let key = cluster_key::receive(running, &proposal.wrapped)
            .map_err(|line| Checked::Bad(vec![line]))?;
        self.config.set_key(key.clone());
        self.proposed = Some(key);
        Ok(self)
    }
}

/// Decides whether a valid configuration can replace the active one.
pub(super) fn validate(running: &Config, config: Config) -> Found {
    let (file, installed) = (config.file.clone(), agreement::file_of(&config));
    let of_file = |problem: String| format!("{}: {problem}", file.display());
    match config::reload(running, config) {
        Ok((config, delta)) => {
            let problems = unavailable(running, &config).chain(trips_watchdog(running, &config));
            let problems: Vec<String> = problems.map(of_file).collect();
            if problems.is_empty() {
                Ok(Box::new(Candidate {
                    config,
                    delta,
                    proposed: None,
                    file: installed,
                    has_new_file: false,
                }))
            } else {
                Err(Checked::Bad(problems))
            }
        }
        Err(refusals) => Err(Checked::Bad(
            refusals
                .iter()
                .map(ToString::to_string)
                .map(of_file)
                .collect(),
        )),
    }
}

/// Why sbd would reset this node after the change. If it objects to the running configuration, too, it is evidently not armed.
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

/// New addresses of this node that it cannot bind. If they were applied, the other nodes would lose contact with this
/// node.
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
                io::ErrorKind::AddrNotAvailable => {
                    "no interface of this node has it: add it to one, or correct the address"
                        .to_owned()
                }
                _ => error.to_string(),
            };
            Some(format!(
                "this node would have the address {address} on link {link}, but {why}"
            ))
        })
}

/// The errors, one per line, without warnings and notes.
pub(super) fn problems(found: &Diagnostics) -> Vec<String> {
    let errors = found
        .iter()
        .filter(|problem| problem.severity == Severity::Error);
    let mut lines: Vec<String> = errors.map(ToString::to_string).collect();
    if found.left_out() > 0 {
        lines.push(format!("and {} more problems", found.left_out()));
    }
    lines
}
