//! The daemon's part of a node's state: its machine, its process and its files.

use std::{collections::BTreeMap, path::Path, time::Instant};

use api::{Disk, Files, LocalClient, NodeState, Socket, milliseconds};
use config::Config;
use ipc::message::ServerStats;
use protocol::crypto::Fingerprint;
use rustix::time::ClockId;
use services::{
    executive::{Checked, SocketStats},
    text::cut,
};
use tokio::sync::oneshot;

use crate::{
    clock::{self, unix_ms},
    cmap_keys,
    reload::{self, Reload},
    state_dir::{StateDir, Store},
    sys, systemd,
    worker::Worker,
};

/// What the loop needs for that part.
#[derive(Debug)]
pub(crate) struct Host {
    started_ms: u64,
    is_memory_locked: bool,
    state_dir: StateDir,
    checks: Worker,
}

/// The limits for the lines of a file check: their number in each list, and their length in bytes.
const LINES_MAX: usize = 4;
const LINE_BYTES_MAX: usize = 300;

impl Host {
    pub(crate) fn new(state_dir: StateDir, is_memory_locked: bool) -> Self {
        Self {
            started_ms: unix_ms(),
            is_memory_locked,
            state_dir,
            checks: Worker::overtaking("check"),
        }
    }

    /// Adds what the loop knows without waiting. Call this on its thread.
    pub(crate) fn describe(
        &self,
        state: &mut NodeState,
        running: &Config,
        sockets: &SocketStats,
        server: ServerStats,
    ) {
        let socket = |(link, is_open): (&protocol::links::LinkId, &bool)| Socket {
            link: link.get(),
            address: running.cluster.local.addresses.on(*link),
            is_open: *is_open,
        };
        let clients = server.clients.into_iter().map(|client| LocalClient {
            id: client.client.0,
            name: client.name.to_string(),
            pid: client.pid,
            service: client.service.to_string(),
            requests: client.requests,
            events: client.events,
            unread_events: client.queued_events,
            is_held: client.is_held,
        });
        let key = running.executive.links.cluster_key();
        state.host = api::Host {
            time_ms: unix_ms(),
            started_ms: self.started_ms,
            cpu_ms: milliseconds(clock::read(ClockId::ProcessCPUTime)),
            is_real_time: running.system.sched_rr.then(sys::is_real_time),
            is_memory_locked: running.system.lock_memory.then_some(self.is_memory_locked),
            sockets: sockets.links.iter().map(socket).collect(),
            clients: clients.collect(),
            clients_closed: server.closed,
            state_dir: self.state_dir.path().display().to_string(),
            config: api::Config {
                file: running.file.display().to_string(),
                version: running.version(),
                digest: crate::executive_settings::of(running).common_digest(),
                key: (key != Fingerprint(0)).then(|| key.to_string()),
                restart_needed: running.restart_needed().map(str::to_owned).collect(),
            },
            ..api::Host::default()
        };
        for link in state.nodes.values_mut().flat_map(|node| &mut node.links) {
            let unsent = sockets
                .unsent
                .iter()
                .filter(|(to, _)| Some(to.address) == link.address);
            link.unsent_packets = unsent.map(|(_, count)| count).sum();
        }
        state.ring.window_frames = running.executive.ring.window_size as usize;
        add_names(state, running);
    }

    /// Starts the checks that may block forever.
    pub(crate) fn check(
        &self,
        store: &Store,
        reload: &Reload,
        disk: oneshot::Sender<Disk>,
        files: oneshot::Sender<Files>,
    ) {
        let state_dir = self.state_dir.clone();
        let running = reload.running().clone();
        // That thread may hang without keeping descriptors that the next daemon needs.
        if !disk.is_closed() {
            store.run(move || drop(disk.send(check_disk(&state_dir))));
        }
        self.checks
            .run(move || drop(files.send(check_files(&running))));
    }
}

fn add_names(state: &mut NodeState, running: &Config) {
    state.cluster_name = Some(running.cluster.name.clone()).filter(|name| !name.is_empty());
    state
        .nodes
        .values_mut()
        .for_each(|node| node.is_removed = true);
    for listed in &running.cluster.nodes {
        let node = state.nodes.entry(listed.node.get()).or_default();
        node.addresses = listed
            .addresses
            .iter()
            .map(|(_, address)| address.ip())
            .collect();
        node.is_removed = false;
        node.name = listed.is_named.then(|| listed.name.clone());
    }
    if let Some(device) = state
        .quorum
        .as_mut()
        .and_then(|quorum| quorum.device.as_mut())
    {
        device.model.clone_from(&running.device_model);
    }
}

/// Writes to the state directory, and measures that.
#[expect(
    clippy::disallowed_methods,
    reason = "runs on the thread of the state directory"
)]
fn check_disk(state_dir: &StateDir) -> Disk {
    let began = Instant::now();
    let written = state_dir
        .probe()
        .map(|()| u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX));
    Disk {
        free_bytes: rustix::fs::statvfs(state_dir.path())
            .ok()
            .map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
        is_volatile: durable::is_volatile(state_dir.path()),
        error: written.as_ref().err().map(ToString::to_string),
        write_us: written.ok(),
    }
}

/// Compares the files with the active configuration. Blocks on the disk and on name resolution.
#[expect(clippy::disallowed_methods, reason = "runs on a worker")]
fn check_files(running: &Config) -> Files {
    let found = reload::preview(running);
    let key = running.executive.links.cluster_key();
    let key_file = match key {
        Fingerprint(0) => None,
        _ => running.key_file.metadata().ok(),
    };
    // The service writes its step before it removes the request, and its failure before it removes
    // the step. Reading them in this order misses nothing.
    let request = systemd::restart_file().filter(|path| path.exists());
    let files = Files {
        restart_step: restart_status("step")
            .or(request.map(|_| "waiting for corosync-restart.path".to_owned())),
        restart_failure: restart_status("failure"),
        loaded: shared_keys(running),
        next_file: config::next_file(&running.file, running.choice)
            .map(|next| next.display().to_string()),
        exposed_key: config::keyfile::path_if_exposed(&running.key_file),
        key_age_s: key_file.and_then(|file| Some(file.modified().ok()?.elapsed().ok()?.as_secs())),
        ..Files::default()
    };
    match found {
        Ok(candidate) => Files {
            digest: Some(crate::executive_settings::of(&candidate.config).common_digest()),
            written: shared_keys(&candidate.config),
            changes: limited(nodes_first(candidate.delta.settings())),
            ignored: limited(ignored_settings(&candidate.config)),
            version: candidate.config.version(),
            restart_changes: limited(candidate.delta.at_restart()),
            has_other_key: candidate.config.executive.links.cluster_key() != key,
            ..files
        },
        Err(Checked::Bad(lines)) => Files {
            errors: limited(lines),
            refused_changes: limited(reload::refused_changes(running)),
            ..files
        },
        // These apply to a file that a reload introduces.
        Err(Checked::Good(_) | Checked::Unlisted) => files,
    }
}

fn ignored_settings(config: &Config) -> Vec<String> {
    let ignored = config.warnings.iter().filter(|it| it.ignored.is_some());
    ignored
        .map(|it| format!("{}: {}", it.location, it.message))
        .collect()
}

/// One line that `corosync-restart.service` has written about this daemon.
#[expect(clippy::disallowed_methods, reason = "runs on a worker")]
fn restart_status(name: &str) -> Option<String> {
    systemd::restart_file()?;
    let text = config::text_of(&Path::new(systemd::RESTART_STATUS).join(name)).ok()?;
    Some(cut(text.trim_end(), LINE_BYTES_MAX).to_owned())
}

/// The plain keys of `totem` and `quorum`, without those about the cluster key and the file itself.
fn shared_keys(config: &Config) -> BTreeMap<String, String> {
    let is_shared = |name: &str| match name.split_once('.') {
        Some(("totem" | "quorum", key)) => {
            !key.contains('.') && !key.starts_with("key") && key != "config_version"
        }
        _ => false,
    };
    let entries = config.cmap_entries().filter(|(name, _)| is_shared(name));
    let entries =
        entries.map(|(name, value)| (name.to_owned(), cmap_keys::typed(value).to_string()));
    entries
        .filter(|(name, value)| name.len() + value.len() <= LINE_BYTES_MAX)
        .take(KEYS_MAX)
        .collect()
}

/// More than these sections have, unless the file has unknown keys.
const KEYS_MAX: usize = 64;

/// Timeouts follow from the number of nodes, and would push the edit itself out of a short list.
fn nodes_first(mut changes: Vec<String>) -> Vec<String> {
    changes.sort_by_key(|change| !change.starts_with("nodelist."));
    changes
}

fn limited(mut lines: Vec<String>) -> Vec<String> {
    if lines.len() > LINES_MAX {
        let rest = lines.split_off(LINES_MAX);
        lines.push(format!("and {} more", rest.len()));
    }
    lines
        .iter_mut()
        .for_each(|line| line.truncate(cut(line, LINE_BYTES_MAX).len()));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_list_of_changes_begins_with_the_nodes_and_counts_the_rest() {
        let keys = [
            "totem.a",
            "totem.b",
            "totem.c",
            "totem.d",
            "quorum.e",
            "nodelist.node",
        ];
        let shown = limited(nodes_first(keys.map(str::to_owned).to_vec()));
        assert_eq!(
            shown,
            [
                "nodelist.node",
                "totem.a",
                "totem.b",
                "totem.c",
                "and 2 more"
            ]
        );
    }
}
