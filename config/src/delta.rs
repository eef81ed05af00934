//! Compares two configurations: what a reload changes, what waits for a restart of the node, and
//! what it refuses.

use std::collections::{BTreeMap, BTreeSet};

use api::SettingValue;

use crate::{
    cmap_entries,
    keys::{self, Common, IDENTIFIES_NODE, InUse, Reloadable},
    settings::{Config, ExecutiveConfig, KeyChange},
};

/// The changes made by a reload.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Delta {
    applied: Vec<KeyChange>,
    /// Changes that take effect at a restart, excluding those from earlier reloads.
    at_restart: Vec<KeyChange>,
}

/// A change that no reload can make: nodes with the old and the new value would not form one
/// cluster, or the node's clients could not connect.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "{change}, but a reload cannot change it: {reason}; see \"Change a setting that cannot be \
     reloaded\" in /usr/share/doc/corosync-rs/operations.md"
)]
pub struct Refusal {
    change: KeyChange,
    reason: &'static str,
}

/// The configuration that the node uses after a reload of `file`, and the changes.
///
/// Some keys change only when the node restarts. They keep their active values, so that the next
/// reload is compared with the running configuration. [`Config::cmap_entries`] lists their names in
/// `config.restart_needed`.
///
/// # Errors
/// All changes that no reload can make. In this case no change may be applied.
pub fn reload(running: &Config, file: Config) -> Result<(Config, Delta), Vec<Refusal>> {
    let mut applied = Vec::new();
    let mut at_restart = Vec::new();
    let mut refusals = Vec::new();
    for (name, key) in keys::all() {
        for change in changes(&name, key.in_use, running, &file) {
            match key.reload {
                Reloadable::Always => applied.push(change),
                Reloadable::AtRestart => at_restart.push(change),
                // The row has this node's own value. Its section has those of the other nodes.
                Reloadable::ForOthers => refusals.push(Refusal {
                    change,
                    reason: IDENTIFIES_NODE,
                }),
                Reloadable::Never(reason) => refusals.push(Refusal { change, reason }),
            }
        }
    }
    if !refusals.is_empty() {
        return Err(refusals);
    }
    for section in keys::ROOT.all() {
        applied.extend(changes(section.path, section.in_use, running, &file));
    }

    let mut next = file;
    next.choice = running.choice;
    next.at_restart.clone_from(&at_restart);
    keep_until_restart(running, &mut next);
    cmap_entries::update_runtime(&mut next);
    at_restart.retain(|change| !running.at_restart.contains(change));
    Ok((
        next,
        Delta {
            applied,
            at_restart,
        },
    ))
}

impl Refusal {
    /// The change, without advice.
    pub fn change(&self) -> String {
        self.change.to_string()
    }
}

impl Delta {
    /// Like [`lines`](Self::lines), but without a change of the cluster key.
    pub fn settings(&self) -> Vec<String> {
        let is_setting = |it: &&KeyChange| !matches!(it.to, Some(SettingValue::KeyFingerprint(_)));
        self.applied
            .iter()
            .filter(is_setting)
            .map(KeyChange::to_string)
            .collect()
    }

    /// The changes that the reload applies, one line for each.
    pub fn lines(&self) -> Vec<String> {
        self.applied.iter().map(KeyChange::to_string).collect()
    }

    /// The changes that take effect when the node restarts, one line for each. A change is listed
    /// only by the first reload that finds it.
    pub fn at_restart(&self) -> Vec<String> {
        self.at_restart
            .iter()
            .map(|change| format!("{change} when this node restarts"))
            .collect()
    }
}

/// The values that must be equal on all nodes, by the full names of their keys. The services add
/// the node list and the cluster key.
pub fn common_values(config: &ExecutiveConfig) -> BTreeMap<String, SettingValue> {
    let mut values = BTreeMap::new();
    for (name, key) in keys::all() {
        if let Common::Value(get) = key.common
            && let Some(value) = get(config)
        {
            values.insert(name, value);
        }
    }
    values
}

/// The differences between two configurations in one row of the table.
fn changes(name: &str, in_use: InUse, running: &Config, file: &Config) -> Vec<KeyChange> {
    let change = |from, to| KeyChange {
        key: name.to_owned(),
        from,
        to,
    };
    let mut changes = Vec::new();
    if let InUse::Each(values) = in_use {
        let mut old = values(running);
        let mut new = values(file);
        let numbers: BTreeSet<u32> = old.keys().chain(new.keys()).copied().collect();
        for number in numbers {
            changes.push(change(old.remove(&number), new.remove(&number)));
        }
    } else {
        changes.push(change(in_use.value(running), in_use.value(file)));
    }
    changes.retain(|change| change.from != change.to);
    changes
}

/// Copies the values of all keys that change only when the node restarts.
fn keep_until_restart(running: &Config, next: &mut Config) {
    for (_, key) in keys::all() {
        if let InUse::UntilRestart(field) = key.in_use {
            (field.copy)(running, next);
        }
    }
    // It was computed from the file's netmtu, and larger frames would not fit into the packets.
    next.executive.ring.frame_bytes_max = running.executive.ring.frame_bytes_max;
    next.executive.ring.adapts_to_long_paths = running.executive.ring.adapts_to_long_paths;
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use protocol::crypto::{ClusterKey, Protection};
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

    fn secret(protection: &Protection) -> &[u8] {
        match protection {
            Protection::Aes256Gcm(key) | Protection::HmacSha256(key) => &key.0,
            Protection::Cleartext => &[],
        }
    }

    fn good(text: &str) -> Config {
        parse(text).unwrap_or_else(|problems| panic!("{problems}"))
    }

    /// The changes of a reload, or the keys that it refuses.
    fn reload(change: impl FnOnce(String) -> String) -> Result<Vec<String>, Vec<String>> {
        match super::reload(&good(BASE), good(&change(BASE.to_owned()))) {
            Ok((_, delta)) => {
                assert_eq!(delta.at_restart(), [""; 0]);
                Ok(delta.lines())
            }
            Err(refusals) => Err(refusals.iter().map(|it| it.change.key.clone()).collect()),
        }
    }

    fn totem(line: &str) -> Result<Vec<String>, Vec<String>> {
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
            totem("token = 4000"),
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
        assert_eq!(lines[0], "totem.token changes from 4000 ms to 2000 ms");
        assert_eq!(lines.len(), expected.len());
    }

    #[test]
    fn nodes_come_go_and_move() {
        let third = "[[nodelist.node]]\nnodeid = 3\nring0_addr = \"10.0.0.3\"\n";
        let lines = reload(|text| text + third).expect("a node more");
        // Three nodes have a longer token timeout than two.
        assert!(
            lines.contains(&"totem.token changes from 4000 ms to 4020 ms".to_owned()),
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
        assert_eq!(lines, [user, "logging.level changes from info to debug"]);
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
            "quorum.wait_for_all changes from nothing to true",
        ];
        assert_eq!(delta.lines(), expected);
        let refused =
            super::reload(&good(BASE), running).expect_err("nodes would judge quorum differently");
        assert_eq!(refused[0].change.key, "quorum.provider");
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
        assert_eq!(refused[0].change.key, "totem.crypto_cipher");
    }

    #[test]
    fn what_would_split_the_cluster_is_refused() {
        assert_eq!(
            totem("cluster_name = \"other\""),
            Err(vec!["totem.cluster_name".to_owned()])
        );
        let other = reload(|text| text.replace("local_nodeid = 1", "local_nodeid = 2"));
        assert_eq!(other, Err(vec!["nodelist.node.nodeid".to_owned()]));
        let instance = reload(|text| text.replace("[system]", "[system]\nipc_instance = \"two\""));
        assert_eq!(instance, Err(vec!["system.ipc_instance".to_owned()]));
    }

    #[test]
    fn a_refusal_names_the_key_and_both_values_and_the_reason() {
        let refusals = super::reload(&good(BASE), with_totem("cluster_name = \"two\""))
            .expect_err("another cluster");
        assert_eq!(
            refusals[0].to_string(),
            "totem.cluster_name changes from nothing to two, but a reload cannot change it: nodes \
             with different values cannot form one cluster; see \"Change a setting that cannot be \
             reloaded\" in /usr/share/doc/corosync-rs/operations.md"
        );
    }

    #[test]
    fn what_needs_a_restart_keeps_its_value_and_holds_nothing_else_up() {
        let lines = "token = 2000\nwindow_size = 50\nmax_messages = 17\nnetmtu = 1400";
        let (next, delta) =
            super::reload(&good(BASE), with_totem(lines)).expect("no node is cut off");
        assert_eq!(
            delta.lines()[0],
            "totem.token changes from 4000 ms to 2000 ms"
        );
        assert_eq!(
            delta.at_restart(),
            [
                "totem.window_size changes from 512 to 50 when this node restarts",
                "totem.max_messages changes from 256 to 17 when this node restarts",
                "totem.netmtu changes from 9216 to 1400 when this node restarts",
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
        let names = "totem.window_size, totem.max_messages, totem.netmtu";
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
        let digest = |config: &Config| crate::tests::executive(config).common_digest();
        assert_eq!(digest(&restarted), digest(&waits));
        let [one, other] = [restarted, waits]
            .map(|node| super::reload(&node, with_totem(later)).expect("a time").0);
        assert_eq!(digest(&one), digest(&other));
    }
}
