//! Compares two configurations: what a reload changes, what waits for a restart of the node, and what it refuses.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::Duration};

use protocol::{
    NodeId,
    crypto::Protection,
    links::{LinkId, LinkMode},
};
use services::executive::Right;

use crate::{
    cmap_entries,
    keys::{self, Reloadable, STOP_THIS},
    settings::{Config, DeviceSettings, KeyChange, LogLevel, NodeSettings, QuorumSettings},
};

/// The changes made by a reload.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Delta {
    applied: Vec<KeyChange>,
    /// Changes that take effect at a restart, excluding those from earlier reloads.
    at_restart: Vec<KeyChange>,
}

/// A change that no reload can make: nodes with the old and the new value would not form one cluster, or the node's clients
/// could not connect.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{change}, but a reload cannot change it: {remedy}")]
pub struct Refusal {
    change: KeyChange,
    /// What to do instead.
    remedy: &'static str,
}

impl Refusal {
    /// Full name of the key, for example `totem.cluster_name`.
    pub fn key(&self) -> &'static str {
        self.change.key
    }
}

/// The configuration that the node uses after a reload of `file`, and the changes.
///
/// Some keys change only when the node restarts. They keep their active values, so that the next reload is compared with
/// the running configuration. [`Config::cmap_entries`] lists their names in `config.restart_needed`.
///
/// # Errors
/// All changes that no reload can make. In this case no change may be applied.
pub fn reload(running: &Config, file: Config) -> Result<(Config, Delta), Vec<Refusal>> {
    let (mut applied, mut at_restart, mut refusals) = (Vec::new(), Vec::new(), Vec::new());
    for change in Comparison::between(running, &file).changes {
        // A section has no entry of its own. A reload can change it as a whole.
        match keys::find(change.key).map_or(Reloadable::Always, |key| key.reload) {
            Reloadable::Always => applied.push(change),
            Reloadable::AtRestart => at_restart.push(change),
            // Changes to other nodes are reported under the name of the section.
            Reloadable::ForOthers => refusals.push(Refusal {
                change,
                remedy: STOP_THIS,
            }),
            Reloadable::Never(remedy) => refusals.push(Refusal { change, remedy }),
        }
    }
    if !refusals.is_empty() {
        return Err(refusals);
    }
    let mut next = file;
    next.choice = running.choice;
    next.keep_until_restart(running);
    let keys: Vec<&str> = at_restart.iter().map(|change| change.key).collect();
    next.entries = cmap_entries::after_reload(next.entries, &running.entries, &keys);
    let is_new = |change: &&KeyChange| !running.at_restart.contains(change);
    let delta = Delta {
        applied,
        at_restart: at_restart.iter().filter(is_new).cloned().collect(),
    };
    next.at_restart = at_restart;
    Ok((next, delta))
}

impl Delta {
    /// The changes that the reload applies, one line for each.
    pub fn lines(&self) -> Vec<String> {
        self.applied.iter().map(KeyChange::to_string).collect()
    }

    /// The changes that take effect when the node restarts, one line for each. A change is listed only by the first
    /// reload that finds it.
    pub fn at_restart(&self) -> Vec<String> {
        self.at_restart
            .iter()
            .map(|change| format!("{change} when this node restarts"))
            .collect()
    }
}

/// Collects differences.
struct Comparison {
    changes: Vec<KeyChange>,
}

impl Comparison {
    /// All differences between two configurations of one node.
    fn between(running: &Config, new: &Config) -> Self {
        let mut comparison = Self {
            changes: Vec::new(),
        };
        comparison.all_nodes(running, new);
        comparison.this_node(running, new);
        comparison.log(running, new);
        comparison.times(running, new);
        comparison.nodes(running, new);
        if let (Some(was), Some(is)) = (&running.quorum, &new.quorum) {
            comparison.quorum(was, is);
        }
        comparison.clients(running, new);
        comparison
    }

    /// Settings of the ring and the links that all nodes share.
    fn all_nodes(&mut self, running: &Config, new: &Config) {
        let (was, is) = (&running.executive, &new.executive);
        self.text(
            "totem.cluster_name",
            &running.cluster.name,
            &new.cluster.name,
        );
        let (cipher, key) = (suite(&was.links.protection), suite(&is.links.protection));
        self.value("totem.crypto_cipher", cipher, key);
        if cipher == key && secret(&was.links.protection) != secret(&is.links.protection) {
            self.push(
                "totem.keyfile",
                "the key in use".to_owned(),
                "another key".to_owned(),
            );
        }
        self.value("totem.netmtu", was.links.netmtu, is.links.netmtu);
        self.value(
            "totem.window_size",
            was.ring.window_size,
            is.ring.window_size,
        );
        self.value(
            "totem.max_messages",
            was.ring.max_messages,
            is.ring.max_messages,
        );
        self.value(
            "totem.accelerated_ring",
            was.ring.accelerated,
            is.ring.accelerated,
        );
        self.value(
            "totem.seqno_unchanged_const",
            was.ring.seqno_unchanged_const,
            is.ring.seqno_unchanged_const,
        );
        self.value("totem.ip_dscp", running.ip_dscp, new.ip_dscp);
        self.value("totem.udp_offload", running.udp_offload, new.udp_offload);
        self.text("totem.link_mode", mode(was.links.mode), mode(is.links.mode));
        let priorities = was.links.priorities.iter().zip(&is.links.priorities);
        for (link, (was, is)) in LinkId::all().zip(priorities) {
            let of = |priority: &u8| format!("{priority} on link {link}");
            self.text("totem.interface.knet_link_priority", &of(was), &of(is));
        }
    }

    /// Settings of this node and its daemon process.
    fn this_node(&mut self, running: &Config, new: &Config) {
        self.value(
            "nodelist.node.nodeid",
            running.cluster.local.node,
            new.cluster.local.node,
        );
        let transport = |config: &Config| format!("{:?}", config.ipc.transport);
        self.text("system.qb_ipc_type", &transport(running), &transport(new));
        let instance = |config: &Config| config.ipc.instance.clone().unwrap_or_default();
        self.text("system.ipc_instance", &instance(running), &instance(new));
        let (was, is) = (&running.system, &new.system);
        self.value(
            "system.state_dir",
            was.state_dir.display(),
            is.state_dir.display(),
        );
        self.value("system.sched_rr", was.sched_rr, is.sched_rr);
        self.value(
            "system.sched_rr_priority",
            was.sched_rr_priority,
            is.sched_rr_priority,
        );
        self.value("system.priority", was.nice, is.nice);
        let (was, is) = (&running.observe, &new.observe);
        self.value("system.history_bytes", was.history_bytes, is.history_bytes);
        let address =
            |address: Option<SocketAddr>| address.map_or_else(String::new, |at| at.to_string());
        self.text(
            "system.metrics_address",
            &address(was.metrics_address),
            &address(is.metrics_address),
        );
        let provider =
            |config: &Config| config.quorum.as_ref().map_or("", |_| "corosync_votequorum");
        self.text("quorum.provider", provider(running), provider(new));
    }

    fn log(&mut self, running: &Config, new: &Config) {
        let (was, is) = (&running.logging, &new.logging);
        self.value("logging.to_stderr", was.to_stderr, is.to_stderr);
        self.value("logging.to_syslog", was.to_syslog, is.to_syslog);
        let timestamp = |config: &Config| format!("{:?}", config.logging.timestamp).to_lowercase();
        self.text("logging.timestamp", &timestamp(running), &timestamp(new));
        let logfile = |config: &Config| {
            config
                .logging
                .logfile
                .as_ref()
                .map_or_else(String::new, |path| path.display().to_string())
        };
        self.text("logging.logfile", &logfile(running), &logfile(new));
        self.value("logging.fileline", was.fileline, is.fileline);
        self.value(
            "logging.syslog_facility",
            was.syslog_facility,
            is.syslog_facility,
        );
        let level = |level: LogLevel| format!("{level:?}").to_lowercase();
        self.text(
            "logging.logfile_priority",
            &level(was.logfile_level),
            &level(is.logfile_level),
        );
        self.text(
            "logging.syslog_priority",
            &level(was.syslog_level),
            &level(is.syslog_level),
        );
    }

    fn times(&mut self, running: &Config, new: &Config) {
        let (was, is) = (&running.executive.ring, &new.executive.ring);
        self.time("totem.token", was.token_timeout, is.token_timeout);
        self.time(
            "totem.token_retransmit",
            was.token_retransmit,
            is.token_retransmit,
        );
        self.time("totem.hold", was.token_hold, is.token_hold);
        self.time("totem.join", was.join, is.join);
        self.time("totem.consensus", was.consensus, is.consensus);
        self.time("totem.merge", was.merge, is.merge);
        let (was, is) = (&running.executive.links, &new.executive.links);
        self.text(
            "totem.failure_detection",
            was.detection.name(),
            is.detection.name(),
        );
        self.time("totem.heartbeat", was.heartbeat, is.heartbeat);
        self.time("totem.peer_timeout", was.peer_timeout, is.peer_timeout);
    }

    fn nodes(&mut self, running: &Config, new: &Config) {
        let list = |config: &Config| -> BTreeMap<NodeId, NodeSettings> {
            config
                .cluster
                .nodes
                .iter()
                .map(|node| (node.node, node.clone()))
                .collect()
        };
        let (was, is) = (list(running), list(new));
        let describe = |node: Option<&NodeSettings>| match node {
            Some(settings) => {
                let NodeSettings {
                    node, name, votes, ..
                } = settings;
                format!(
                    "node {node} {name:?} at {} with votes {votes}",
                    addresses(settings)
                )
            }
            None => "nothing".to_owned(),
        };
        let mut all: Vec<NodeId> = was.keys().chain(is.keys()).copied().collect();
        all.sort_unstable();
        all.dedup();
        for node in all {
            self.text(
                "nodelist.node",
                &describe(was.get(&node)),
                &describe(is.get(&node)),
            );
        }
    }

    fn quorum(&mut self, was: &QuorumSettings, is: &QuorumSettings) {
        self.value(
            "quorum.expected_votes",
            was.expected_votes,
            is.expected_votes,
        );
        self.value("quorum.two_node", was.two_node, is.two_node);
        self.value("quorum.wait_for_all", was.wait_for_all, is.wait_for_all);
        self.value(
            "quorum.last_man_standing",
            was.last_man_standing,
            is.last_man_standing,
        );
        self.time(
            "quorum.last_man_standing_window",
            was.last_man_standing_window,
            is.last_man_standing_window,
        );
        let breaker = |settings: &QuorumSettings| format!("{:?}", settings.auto_tie_breaker);
        self.text("quorum.auto_tie_breaker", &breaker(was), &breaker(is));
        self.value(
            "quorum.allow_downscale",
            was.allow_downscale,
            is.allow_downscale,
        );
        self.value(
            "quorum.expected_votes_tracking",
            was.expected_votes_tracking,
            is.expected_votes_tracking,
        );
        self.value("quorum.lease", was.settings.lease, is.settings.lease);
        let arbiters = |settings: &QuorumSettings| {
            let listed = settings.device.iter().flat_map(|device| &device.arbiters);
            listed
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        self.text("quorum.arbiters", &arbiters(was), &arbiters(is));
        let preferred = |settings: &QuorumSettings| {
            let node = settings.device.as_ref().and_then(|device| device.prefer);
            node.map(|node| node.to_string()).unwrap_or_default()
        };
        self.text("quorum.preferred_node", &preferred(was), &preferred(is));
        let device = |settings: &QuorumSettings| {
            let Some(device) = settings
                .device
                .as_ref()
                .filter(|device| device.arbiters.is_empty())
            else {
                return String::new();
            };
            let DeviceSettings {
                model,
                votes,
                timeout,
                sync_timeout,
                master_wins,
                ..
            } = device;
            format!(
                "model {model} (votes {votes}, timeout {} ms, sync_timeout {} ms, master_wins {master_wins})",
                timeout.as_millis(),
                sync_timeout.as_millis()
            )
        };
        self.text("quorum.device", &device(was), &device(is));
    }

    fn clients(&mut self, running: &Config, new: &Config) {
        let level = |config: &Config| format!("{:?}", config.logging.level).to_lowercase();
        self.text("logging.level", &level(running), &level(new));
        let parts = |config: &Config| format!("{:?}", config.logging.subsystems);
        self.text("logging.logger_subsys", &parts(running), &parts(new));
        let rights = |rights: &BTreeMap<u32, Right>| {
            let list = rights
                .iter()
                .map(|(id, right)| format!("{id} ({})", right.name()));
            list.collect::<Vec<_>>().join(", ")
        };
        self.text(
            "uidgid.uid",
            &rights(&running.ipc.uids),
            &rights(&new.ipc.uids),
        );
        self.text(
            "uidgid.gid",
            &rights(&running.ipc.gids),
            &rights(&new.ipc.gids),
        );
    }

    fn value(&mut self, key: &'static str, from: impl fmt::Display, to: impl fmt::Display) {
        self.text(key, &from.to_string(), &to.to_string());
    }

    fn time(&mut self, key: &'static str, from: Duration, to: Duration) {
        self.text(
            key,
            &format!("{} ms", from.as_millis()),
            &format!("{} ms", to.as_millis()),
        );
    }

    fn text(&mut self, key: &'static str, from: &str, to: &str) {
        if from != to {
            let named = |text: &str| {
                if text.is_empty() {
                    "nothing".to_owned()
                } else {
                    text.to_owned()
                }
            };
            self.push(key, named(from), named(to));
        }
    }

    fn push(&mut self, key: &'static str, from: String, to: String) {
        let is_section = || keys::ROOT.all().iter().any(|section| section.path == key);
        debug_assert!(
            keys::find(key).is_some() || is_section(),
            "{key} is not in the table of keys"
        );
        self.changes.push(KeyChange { key, from, to });
    }
}

/// The addresses of a node, such as `10.0.0.1:5405 and 10.1.0.1:5406 (link 1)`.
fn addresses(node: &NodeSettings) -> String {
    let home = |(link, address): (LinkId, SocketAddr)| {
        let bound = node.bound.on(link).filter(|bound| *bound != address);
        let bound = bound
            .map(|bound| format!(", bound to {bound}"))
            .unwrap_or_default();
        let link = if link == LinkId::default() {
            String::new()
        } else {
            format!(" (link {link})")
        };
        format!("{address}{link}{bound}")
    };
    node.addresses
        .iter()
        .map(home)
        .collect::<Vec<String>>()
        .join(" and ")
}

/// The name of a mode in the file.
const fn mode(mode: LinkMode) -> &'static str {
    match mode {
        LinkMode::Passive => "passive",
        LinkMode::Active => "active",
        LinkMode::RoundRobin => "rr",
    }
}

/// Name of the protection, without the key.
fn suite(protection: &Protection) -> &'static str {
    match protection {
        Protection::Aes256Gcm(_) => "aes256",
        Protection::HmacSha256(_) => "none (crypto_hash sha256)",
        Protection::Cleartext => "none (cleartext)",
    }
}

fn secret(protection: &Protection) -> &[u8] {
    match protection {
        Protection::Aes256Gcm(key) | Protection::HmacSha256(key) => &key.0,
        Protection::Cleartext => &[],
    }
}

#[cfg(test)]
mod tests {
    use protocol::crypto::ClusterKey;
    use zeroize::Zeroizing;

    use super::*;
    use crate::{TypedValue, tests::parse};

    const BASE: &str = r#"
[totem]
crypto_cipher = "none"
crypto_hash = "none"
insecure_cleartext = true
[system]
local_nodeid = 1
[[nodelist.node]]
nodeid = 1
ring0_addr = "10.0.0.1"
[[nodelist.node]]
nodeid = 2
ring0_addr = "10.0.0.2"
"#;

    fn good(text: &str) -> Config {
        parse(text).unwrap_or_else(|problems| panic!("{problems}"))
    }

    /// The changes of a reload, or the keys that it refuses.
    fn reload(change: impl FnOnce(String) -> String) -> Result<Vec<String>, Vec<&'static str>> {
        match super::reload(&good(BASE), good(&change(BASE.to_owned()))) {
            Ok((_, delta)) => {
                assert_eq!(delta.at_restart(), [""; 0]);
                Ok(delta.lines())
            }
            Err(refusals) => Err(refusals.iter().map(Refusal::key).collect()),
        }
    }

    fn totem(line: &str) -> Result<Vec<String>, Vec<&'static str>> {
        reload(|text| text.replace("[totem]", &format!("[totem]\n{line}")))
    }

    /// A configuration with these lines in the section `totem`.
    fn with_totem(lines: &str) -> Config {
        good(&BASE.replace("[totem]", &format!("[totem]\n{lines}")))
    }

    fn entry(config: &Config, name: &str) -> Option<TypedValue> {
        config
            .cmap_entries()
            .find(|(key, _)| *key == name)
            .map(|(_, value)| value.clone())
    }

    #[test]
    fn the_same_file_changes_nothing() {
        assert_eq!(reload(|text| text), Ok(vec![]));
        assert_eq!(
            totem("token = 1000"),
            Ok(vec![]),
            "the default, written out"
        );
    }

    #[test]
    fn times_change_and_so_does_what_is_computed_from_them() {
        let lines = totem("token = 2000").expect("a time");
        let expected = ["token", "token_retransmit", "consensus", "peer_timeout"];
        for key in expected {
            assert!(
                lines
                    .iter()
                    .any(|line| line.starts_with(&format!("totem.{key} changes"))),
                "{key}: {lines:?}"
            );
        }
        assert_eq!(lines[0], "totem.token changes from 1000 ms to 2000 ms");
        assert_eq!(lines.len(), expected.len());
    }

    #[test]
    fn nodes_come_go_and_move() {
        let third = "[[nodelist.node]]\nnodeid = 3\nring0_addr = \"10.0.0.3\"\n";
        let lines = reload(|text| text + third).expect("a node more");
        // Three nodes have a longer token timeout than two.
        assert!(
            lines.contains(&"totem.token changes from 1000 ms to 1125 ms".to_owned()),
            "{lines:?}"
        );
        let came = "nodelist.node changes from nothing to node 3 \"10.0.0.3\" at 10.0.0.3:5405 with votes 1";
        assert!(lines.contains(&came.to_owned()), "{lines:?}");

        let moved = reload(|text| text.replace("10.0.0.2", "10.0.0.22")).expect("another address");
        assert_eq!(moved.len(), 1, "{moved:?}");
        let gone = reload(|text| {
            text.split("[[nodelist.node]]\nnodeid = 2")
                .next()
                .expect("a part")
                .to_owned()
        });
        let gone = gone.expect("a node less");
        assert!(
            gone.iter().any(|line| line.ends_with("to nothing")),
            "{gone:?}"
        );
    }

    #[test]
    fn links_come_go_and_move_also_those_of_this_node() {
        let second = |text: String| {
            let text = text.replace("\"10.0.0.1\"", "\"10.0.0.1\"\nring1_addr = \"10.1.0.1\"");
            text.replace("\"10.0.0.2\"", "\"10.0.0.2\"\nring1_addr = \"10.1.0.2\"")
        };
        let lines = reload(second).expect("a link more");
        assert_eq!(
            lines,
            [
                "nodelist.node changes from node 1 \"10.0.0.1\" at 10.0.0.1:5405 with votes 1 to node 1 \"10.0.0.1\" at \
                 10.0.0.1:5405 and 10.1.0.1:5406 (link 1) with votes 1",
                "nodelist.node changes from node 2 \"10.0.0.2\" at 10.0.0.2:5405 with votes 1 to node 2 \"10.0.0.2\" at \
                 10.0.0.2:5405 and 10.1.0.2:5406 (link 1) with votes 1",
            ]
        );
        let (next, _) =
            super::reload(&good(BASE), good(&second(BASE.to_owned()))).expect("a link more");
        let (next, delta) = super::reload(&next, good(BASE)).expect("a link less");
        assert_eq!(
            (delta.lines().len(), next.cluster.local.bound.iter().count()),
            (2, 1)
        );

        let own =
            reload(|text| text.replace("10.0.0.1\"", "10.0.0.11\"")).expect("another address");
        assert!(own[0].contains("10.0.0.11:5405"), "{own:?}");
        let bound =
            reload(|text| text.replace("\"10.0.0.1\"", "\"10.0.0.1\"\nring0_bind = \"0.0.0.0\""));
        let bound = bound.expect("another address of this machine");
        assert!(
            bound[0]
                .contains("to node 1 \"10.0.0.1\" at 10.0.0.1:5405, bound to 0.0.0.0:5405 with"),
            "{bound:?}"
        );
        assert_eq!(
            totem("mcastport = 5407").expect("another port").len(),
            2,
            "of both nodes"
        );
    }

    #[test]
    fn the_choice_of_links_changes() {
        let lines = reload(|text| {
            text.replace("[totem]", "[totem]\nlink_mode = \"active\"")
                + "[[totem.interface]]\nlinknumber = 3\nknet_link_priority = 9\n"
        });
        let expected = [
            "totem.link_mode changes from passive to active",
            "totem.interface.knet_link_priority changes from 1 on link 3 to 9 on link 3",
        ];
        assert_eq!(lines, Ok(expected.map(str::to_owned).to_vec()));
    }

    #[test]
    fn the_log_and_the_users_change() {
        let lines = reload(|text| text + "[logging]\nlevel = \"debug\"\n[[uidgid]]\nuid = 7\n")
            .expect("free");
        let user = "uidgid.uid changes from nothing to 7 (use)";
        assert_eq!(lines, ["logging.level changes from info to debug", user]);
        for (line, change) in [
            (
                "to_syslog = false\nto_stderr = false",
                "to_stderr changes from true to false",
            ),
            ("to_syslog = true", "to_syslog changes from false to true"),
            ("timestamp = \"off\"", "timestamp changes from hires to off"),
            ("fileline = true", "fileline changes from false to true"),
            (
                "to_logfile = true\nlogfile = \"/l\"",
                "logfile changes from nothing to /l",
            ),
            (
                "logfile_priority = \"err\"",
                "logfile_priority changes from info to error",
            ),
            (
                "syslog_priority = \"err\"",
                "syslog_priority changes from info to error",
            ),
            (
                "syslog_facility = \"local0\"",
                "syslog_facility changes from 3 to 16",
            ),
        ] {
            let lines = reload(|text| text + "[logging]\n" + line + "\n");
            assert_eq!(lines, Ok(vec![format!("logging.{change}")]), "{line}");
        }
    }

    #[test]
    fn votes_change_and_the_provider_does_not() {
        let quorum =
            |more: &str| BASE.to_owned() + "[quorum]\nprovider = \"corosync_votequorum\"\n" + more;
        let running = good(&quorum(""));
        let (_, delta) =
            super::reload(&running, good(&quorum("two_node = true\n"))).expect("votes can change");
        let expected = [
            "quorum.two_node changes from false to true",
            "quorum.wait_for_all changes from false to true",
        ];
        assert_eq!(delta.lines(), expected);
        let refused =
            super::reload(&good(BASE), running).expect_err("nodes would judge quorum differently");
        assert_eq!(refused[0].key(), "quorum.provider");
    }

    #[test]
    fn a_new_key_goes_along() {
        let protected = |key: u8| {
            let mut config = good(BASE);
            let key = ClusterKey(Zeroizing::new(vec![key; 32]));
            config.executive.links.protection = Protection::Aes256Gcm(key);
            config
        };
        let (next, delta) = super::reload(&protected(1), protected(2)).expect("the key can change");
        assert_eq!(
            delta.lines(),
            ["totem.keyfile changes from the key in use to another key"]
        );
        assert_eq!(secret(&next.executive.links.protection), [2; 32]);
        let refused = super::reload(&good(BASE), protected(1))
            .expect_err("nodes would not understand each other");
        assert_eq!(refused[0].key(), "totem.crypto_cipher");
    }

    #[test]
    fn what_would_split_the_cluster_is_refused() {
        assert_eq!(
            totem("cluster_name = \"other\""),
            Err(vec!["totem.cluster_name"])
        );
        let other = reload(|text| text.replace("local_nodeid = 1", "local_nodeid = 2"));
        assert_eq!(other, Err(vec!["nodelist.node.nodeid"]));
        let instance = reload(|text| text.replace("[system]", "[system]\nipc_instance = \"two\""));
        assert_eq!(instance, Err(vec!["system.ipc_instance"]));
    }

    #[test]
    fn a_refusal_names_the_key_and_both_values_and_what_to_do() {
        let refusals = super::reload(&good(BASE), with_totem("cluster_name = \"two\""))
            .expect_err("another cluster");
        assert_eq!(
            refusals[0].to_string(),
            "totem.cluster_name changes from nothing to two, but a reload cannot change it: change it on all nodes and \
             restart the whole cluster (stop all nodes, then start them); or keep the old value"
        );
    }

    #[test]
    fn what_needs_a_restart_keeps_its_value_and_holds_nothing_else_up() {
        let lines = "token = 2000\nwindow_size = 50\nmax_messages = 17\nnetmtu = 1400";
        let (next, delta) =
            super::reload(&good(BASE), with_totem(lines)).expect("no node is cut off");
        assert_eq!(
            delta.lines()[0],
            "totem.token changes from 1000 ms to 2000 ms"
        );
        assert_eq!(
            delta.at_restart(),
            [
                "totem.netmtu changes from 9216 to 1400 when this node restarts",
                "totem.window_size changes from 512 to 50 when this node restarts",
                "totem.max_messages changes from 256 to 17 when this node restarts",
            ]
        );
        let (ring, links) = (&next.executive.ring, &next.executive.links);
        assert_eq!(
            (ring.window_size, ring.max_messages, links.netmtu),
            (512, 256, 9_216)
        );
        assert_eq!(ring.token_timeout, Duration::from_secs(2));
        assert_eq!(
            entry(&next, "totem.window_size"),
            Some(TypedValue::U32(50)),
            "the file"
        );
        assert_eq!(
            entry(&next, "runtime.config.totem.window_size"),
            Some(TypedValue::U32(512)),
            "in use"
        );
        let names = "totem.netmtu, totem.window_size, totem.max_messages";
        assert_eq!(
            entry(&next, "config.restart_needed"),
            Some(TypedValue::String(names.to_owned()))
        );
    }

    #[test]
    fn a_restart_that_is_needed_is_told_once_and_until_the_file_has_the_old_value() {
        let (first, _) = super::reload(&good(BASE), with_totem("window_size = 300"))
            .expect("no node is cut off");
        let (second, delta) =
            super::reload(&first, with_totem("window_size = 300\ntoken = 2000")).expect("the same");
        assert_eq!(delta.at_restart(), [""; 0]);
        assert!(entry(&second, "config.restart_needed").is_some());
        let (_, delta) =
            super::reload(&second, with_totem("window_size = 400")).expect("another value");
        assert_eq!(
            delta.at_restart(),
            ["totem.window_size changes from 512 to 400 when this node restarts"]
        );
        let (third, delta) = super::reload(&second, good(BASE)).expect("the old value");
        assert_eq!(delta.at_restart(), [""; 0]);
        assert_eq!(entry(&third, "config.restart_needed"), None);
    }

    #[test]
    fn nodes_that_have_restarted_agree_with_those_that_have_not() {
        let (lines, later) = (
            "window_size = 300\nnetmtu = 1400",
            "window_size = 300\nnetmtu = 1400\ntoken = 2000",
        );
        let restarted = with_totem(lines);
        let (waits, _) = super::reload(&good(BASE), with_totem(lines)).expect("no node is cut off");
        let digest = |config: &Config| config.executive.common_digest();
        assert_eq!(digest(&restarted), digest(&waits));
        let [one, other] = [restarted, waits]
            .map(|node| super::reload(&node, with_totem(later)).expect("a time").0);
        assert_eq!(digest(&one), digest(&other));
    }
}
