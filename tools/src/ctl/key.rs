//! `corosyncctl key`: replaces the cluster key on all nodes, and shows which key each node uses.

use std::{
    collections::BTreeMap,
    fmt::Write,
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant, SystemTime},
};

use clap::Subcommand;
use config::keyfile;
use corosync_client::{CsError, Error, cmap};
use serde_json::{Value, json};

use super::{
    Exit, await_quorum, print,
    snapshot::{self, Snapshot},
    tell_failure,
};
use crate::{Failure, local_daemon::Daemon, node_list::text, say};

#[derive(Debug, Subcommand)]
pub(crate) enum Key {
    /// Rotate the cluster key on all nodes, atomically and without downtime.
    ///
    /// The new key is generated on this node and sent through the cluster. Each node writes it to its key file, and rejects
    /// the former key from then on.
    ///
    /// A machine that only records the traffic does not learn the new key, even if it has the current one. But a listed node
    /// may, even if it is absent, and a member can refuse any change. So disconnect a hostile machine and remove it first. If
    /// totem.crypto_cipher is none, copy a new key file to all nodes over ssh instead, and run `corosyncctl reload`.
    Rotate {
        /// Rotate even if some nodes are down. They cannot rejoin until you copy the key file to them. Without quorum, this
        /// also declares them powered off, and gives quorum to the present nodes.
        #[arg(long)]
        force: bool,
    },
    /// Show the fingerprint of the key that each node uses, the nodes that still use a former key, and the age of this node's key file.
    Status,
}

/// The directory of relative names of key files.
const DIRECTORY: &str = "/etc/corosync";

pub(super) fn run(key: &Key, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    match key {
        Key::Rotate { force } => rotate(daemon, *force, as_json),
        Key::Status => {
            let status = Status::take(daemon)?;
            print(as_json, &status.json(), &status.text())?;
            Ok(if status.problems().is_empty() { Exit::Done } else { Exit::Config })
        }
    }
}

fn rotate(daemon: &Daemon, force: bool, as_json: bool) -> Result<Exit, Failure> {
    // A script may come here while the removal of a node is still being settled.
    let (cfg, until) = (daemon.cfg()?, Instant::now() + daemon.timeout());
    let rotated = loop {
        match cfg.rotate_key(force) {
            Err(Error::Service(CsError::Busy)) if Instant::now() < until => {
                thread::sleep(Duration::from_millis(50));
            }
            result => break result,
        }
    };
    match rotated {
        Ok(()) => {
            if force {
                await_quorum(daemon)?;
            }
            if text(&daemon.cmap()?, "totem.crypto_cipher")?.is_some_and(|cipher| cipher == "none") {
                say(
                    "totem.crypto_cipher is none: anyone who has the former key and has recorded the traffic also has the new \
                     key. To shut such a machine out, copy a new key file to all nodes over ssh, and run `corosyncctl reload`.",
                );
            }
            let text = "all nodes of the ring use the new cluster key";
            print(as_json, &json!({ "rotated": true, "message": text }), &format!("{text}\n"))?;
            Ok(Exit::Done)
        }
        Err(Error::Service(CsError::NotSupported)) => Err(Failure::new(
            "the cluster has no key: create one with corosync-keygen, and copy it to all nodes",
        )),
        Err(error) => {
            let refused = "the cluster key was not rotated: nothing has changed on any node";
            let unknown = "when the nodes are connected again, they settle on one key by themselves, so do not copy key \
                           files: `corosyncctl key status` shows the keys";
            tell_failure(daemon, &error, as_json, "rotated", (refused, unknown))
        }
    }
}

/// The keys of the nodes, as this node knows them.
#[derive(Debug)]
struct Status {
    snapshot: Snapshot,
    /// Fingerprints of the keys in use.
    keys: BTreeMap<u32, String>,
    file: File,
}

/// This node's key file.
#[derive(Debug)]
struct File {
    path: PathBuf,
    /// The fingerprint of its key, or why it cannot be read.
    key: Result<String, String>,
    /// Time since it was changed.
    age: Option<Duration>,
}

impl Status {
    fn take(daemon: &Daemon) -> Result<Self, Failure> {
        const PREFIX: &str = "runtime.totem.key.";
        let mut snapshot = Snapshot::take(daemon)?;
        snapshot::add_links(daemon, &mut snapshot)?;
        let map = daemon.cmap()?;
        let entries = map.entries(PREFIX)?;
        let key = |(name, value): &(cmap::Key, cmap::Value)| {
            let node: u32 = name.as_str().strip_prefix(PREFIX)?.parse().ok()?;
            Some((node, value.as_str()?.to_owned())).filter(|(node, _)| snapshot.is_here(*node))
        };
        let keys = entries.iter().filter_map(key).collect();
        let path = text(&map, "totem.keyfile")?.unwrap_or_else(|| keyfile::NAME.to_owned());
        let name = snapshot.cluster_name.clone().unwrap_or_default();
        let file = File::read(Path::new(DIRECTORY).join(path), &name);
        Ok(Self { snapshot, keys, file })
    }

    fn own(&self) -> Option<&String> {
        self.keys.get(&self.snapshot.node)
    }

    /// The key of packets from a node's address that this node has rejected recently: `former` or `unknown`.
    fn rejected_key(&self, node: u32) -> Option<&'static str> {
        match self.snapshot.nodes.get(&node)?.rejected_cause.as_deref()? {
            "former_key" => Some("former"),
            "other_key" => Some("unknown"),
            _ => None,
        }
    }

    /// What is wrong, each with the remedy.
    fn problems(&self) -> Vec<String> {
        let Some(own) = self.own() else { return Vec::new() };
        let mut problems = Vec::new();
        if self.keys.values().any(|key| key != own) {
            problems.push(
                "The nodes use different keys, and cannot reconnect after a restart: if that lasts, copy one key file to all \
                 nodes and run `corosyncctl reload`."
                    .to_owned(),
            );
        }
        for (node, key) in
            self.snapshot.nodes.keys().filter_map(|&node| Some((node, self.rejected_key(node)?)))
        {
            problems.push(format!(
                "Packets from the address of {} use {} {key} cluster key, and are rejected. If you trust that node, copy the \
                 key file of the quorate nodes to the others and run `corosyncctl reload` there; if not, remove it.",
                self.snapshot.label(node),
                if key == "former" { "a" } else { "an" },
            ));
        }
        if self.file.key.as_ref().is_ok_and(|key| key != own) {
            problems.push(format!(
                "{} differs from the key in use: copy it to all nodes and run `corosyncctl reload`, or copy the \
                 file of another node to this one.",
                self.file.path.display()
            ));
        }
        problems
    }

    fn text(&self) -> String {
        let Some(own) = self.own() else {
            return "The cluster has no key, or this node is not in a ring yet.\n".to_owned();
        };
        let mut out = format!("Key in use: {own}\n");
        let age = self.file.age.map(|age| format!(", changed {} ago", words(age))).unwrap_or_default();
        let error = self.file.key.as_ref().err().map(|error| format!(" ({error})")).unwrap_or_default();
        // Writing to a string cannot fail.
        let _ = writeln!(out, "Key file:   {}{age}{error}\n", self.file.path.display());
        for node in self.snapshot.nodes.keys() {
            let key = self.keys.get(node).map_or("not in the ring", String::as_str);
            let _ = writeln!(out, "  {:<28} {key}", self.snapshot.label(*node));
        }
        for problem in self.problems() {
            let _ = writeln!(out, "\n{problem}");
        }
        out
    }

    fn json(&self) -> Value {
        json!({
            "fingerprint": self.own(),
            "nodes": self.snapshot.nodes.keys().map(|node| json!({
                "nodeid": node,
                "member": self.snapshot.is_here(*node),
                "fingerprint": self.keys.get(node),
                "rejected_key": self.rejected_key(*node),
            })).collect::<Vec<_>>(),
            "file": {
                "path": self.file.path,
                "fingerprint": self.file.key.as_ref().ok(),
                "error": self.file.key.as_ref().err(),
                "age_seconds": self.file.age.map(|age| age.as_secs()),
            },
            "problems": self.problems(),
        })
    }
}

impl File {
    fn read(path: PathBuf, cluster_name: &str) -> Self {
        let key = keyfile::fingerprint(&path, cluster_name);
        let changed = path.metadata().and_then(|metadata| metadata.modified()).ok();
        Self {
            key: key.map(|key| key.to_string()).map_err(|error| error.to_string()),
            age: changed.and_then(|changed| SystemTime::now().duration_since(changed).ok()),
            path,
        }
    }
}

/// A duration in its largest unit, for example `3 days`.
pub(crate) fn words(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [(86_400, "day"), (3_600, "hour"), (60, "minute"), (1, "second")];
    let (count, unit) = units
        .into_iter()
        .map(|(length, unit)| (seconds / length, unit))
        .find(|(count, _)| *count > 0)
        .unwrap_or((0, "second"));
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_has_one_unit() {
        let words = |seconds| words(Duration::from_secs(seconds));
        assert_eq!(
            [0, 1, 59, 60, 7_199, 7_200].map(words),
            ["0 seconds", "1 second", "59 seconds", "1 minute", "1 hour", "2 hours"]
        );
        assert_eq!(words(400 * 86_400), "400 days");
    }
}
