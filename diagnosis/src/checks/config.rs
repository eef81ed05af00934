//! Checks that all nodes have the same configuration, key and version, in use and in their files.

use std::collections::{BTreeMap, BTreeSet};

use api::{Files, NodeState};

use crate::{
    Action::{Configure, RestartDaemon},
    Cause, Finding, Problem,
    Severity::{Critical, Note, Warning},
    duration,
    incidents::DAY_MS,
    printable,
    timeline::{Timeline, ms},
};

const RELOAD: &str = "corosyncctl reload";
const ROTATE: &str = "corosyncctl key rotate";

/// Refuses to end quorum, unlike a restart by the service manager.
pub(super) const RESTART: &str = "corosyncctl restart NODE";

/// The nodes whose files were checked.
fn checked<'a>(timeline: &Timeline<'a>) -> impl Iterator<Item = (&'a NodeState, &'a Files)> {
    timeline
        .states()
        .filter_map(|state| Some((state, state.host.files.as_ref()?)))
}

/// Checks the active settings and the files.
pub(super) fn files(timeline: &Timeline<'_>) -> Vec<Finding> {
    let differ = checked(timeline)
        .filter_map(|(_, files)| files.digest)
        .collect::<BTreeSet<_>>()
        .len()
        > 1;
    let mut findings = Vec::new();
    for (index, section) in ["nodelist", "totem", "quorum"].into_iter().enumerate() {
        let odd = outliers(timeline, |state| state.host.config.digest[index]);
        let text =
            format!("the running configuration differs from the other nodes in section {section}");
        // No reload would accept files that differ. Changes are refused until then, because each could undo an edit.
        let version = timeline
            .states()
            .map(|state| state.host.config.version)
            .max()
            .unwrap_or(0)
            .saturating_add(1);
        let choose = format!(
            "corosyncctl config set totem.config_version {version}, on a node with the correct file: it is copied to all nodes"
        );
        let [odd_one, usual] = [true, false]
            .map(|is_odd| checked(timeline).find(|(state, _)| odd.contains(&state.node) == is_odd));
        let evidence = odd_one
            .zip(usual)
            .and_then(|((odd_one, there), (usual, elsewhere))| {
                let (key, [there, elsewhere]) =
                    difference(section, &there.loaded, &elsewhere.loaded)?;
                let [odd_one, usual] =
                    [odd_one, usual].map(|state| timeline.names.label(state.node));
                Some(printable(&format!(
                    "{key} is {} on {odd_one}, and {} on {usual}",
                    shown(there),
                    shown(elsewhere)
                )))
            });
        let problem = Problem {
            evidence: evidence.into_iter().collect(),
            ..Problem::new(Cause::ConfigDiffers, odd, text)
        }
        .remedy(Configure, if differ { &choose } else { RELOAD });
        findings.extend((!problem.nodes.is_empty()).then(|| problem.is(Warning)));
    }
    let next = || {
        checked(timeline).filter(|(_, files)| files.errors.is_empty() && files.next_file.is_some())
    };
    if let Some(file) = next().find_map(|(_, files)| files.next_file.as_ref()) {
        let text = format!(
            "{file} takes effect at the next restart; configuration changes are refused until then"
        );
        let ids: Vec<String> = next().map(|(state, _)| state.node.to_string()).collect();
        let problem = Problem::new(Cause::NextFile, next().map(|(state, _)| state.node), text);
        findings.push(
            problem
                .remedy(
                    RestartDaemon,
                    format!("corosyncctl restart {}", ids.join(" ")),
                )
                .is(Warning),
        );
    }
    for (state, files) in checked(timeline) {
        let new = |cause, text: String| Problem::new(cause, [state.node], text);
        // A node finds itself in the node list by its address, so without that any file has an error.
        let lacks_address = !state.host.network.is_empty()
            && state.host.network.iter().all(|own| {
                own.fault
                    .as_ref()
                    .is_some_and(|fault| fault.nodes().is_empty())
            });
        if let Some(error) = files.errors.first().filter(|_| !lacks_address) {
            let problem = new(
                Cause::BadFile,
                format!("its configuration file cannot be used: {error}"),
            );
            findings.push(
                problem
                    .remedy_there(
                        Configure,
                        "corosync -t shows the line: fix it, then: corosyncctl reload",
                    )
                    .is(Critical),
            );
        }
        if let Some(keys) = files.restart_changes.first().or(state
            .host
            .config
            .restart_needed
            .first())
        {
            let problem = new(
                Cause::RestartNeeded,
                format!("changes in its configuration file take effect when it restarts: {keys}"),
            );
            findings.push(problem.remedy(RestartDaemon, RESTART).is(Note));
        }
        let mut changes = files.changes.iter().filter(|_| files.next_file.is_none());
        let Some(change) = changes.find(|change| !change.starts_with("totem.keyfile ")) else {
            continue;
        };
        let edit = difference("", &files.written, &files.loaded);
        let change = edit.map_or_else(
            || change.clone(),
            |(key, [written, loaded])| {
                format!(
                    "{key} is {} in the file, and {} in use",
                    shown(written),
                    shown(loaded)
                )
            },
        );
        let problem = if differ && files.digest != Some(state.host.config.digest) {
            // The command copies the file of its own node to all, if it changes that file.
            let remedy = edit.map_or_else(
                || "make the files identical on all nodes, then: corosyncctl reload".to_owned(),
                |(key, values)| {
                    let [apply, undo] = values.map(|value| match value {
                        Some(value) => format!("corosyncctl config set {key} {value}"),
                        None => format!("corosyncctl config unset {key}"),
                    });
                    format!("to undo the edit, there: {undo}; to apply it, on a node without it: {apply}")
                },
            );
            new(
                Cause::FileDiffers,
                format!("its configuration file differs from those of other nodes: {change}"),
            )
            .remedy(Configure, remedy)
        } else {
            new(
                Cause::NotApplied,
                format!("changes in the configuration file have not been applied: {change}"),
            )
            .remedy(Configure, RELOAD)
        };
        findings.push(problem.is(Warning));
    }
    findings
}

/// The first key with this prefix whose values differ. `None` is a key that is not set.
fn difference<'a>(
    prefix: &str,
    one: &'a BTreeMap<String, String>,
    other: &'a BTreeMap<String, String>,
) -> Option<(&'a str, [Option<&'a str>; 2])> {
    let key = one
        .keys()
        .chain(other.keys())
        .find(|key| key.starts_with(prefix) && one.get(*key) != other.get(*key))?;
    Some((
        key,
        [one, other].map(|values| values.get(key).map(String::as_str)),
    ))
}

fn shown(value: Option<&str>) -> &str {
    value.unwrap_or("not set")
}

/// The cluster key: in use, in the files, and its age.
pub(super) fn keys(timeline: &Timeline<'_>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let odd = outliers(timeline, |state| state.host.config.key.clone());
    if !odd.is_empty() {
        let text =
            "the cluster key differs from the other nodes: they cannot reconnect after a restart";
        findings.push(
            Problem::new(Cause::KeyDiffers, odd, text)
                .remedy(Configure, ROTATE)
                .is(Critical),
        );
    } else if timeline.facts.members.local.host.config.key.is_none() {
        let text = "packets between the nodes are neither encrypted nor authenticated";
        let remedy = "corosync-keygen; copy the key to all nodes, set totem.crypto_cipher, and restart all nodes";
        findings.push(
            Problem::new(Cause::NoKey, [], text)
                .remedy(Configure, remedy)
                .is(Warning),
        );
    }
    // The file is the odd one only if a quorate ring has the key in use on its disks. Otherwise it may be the repair.
    let is_key_settled =
        checked(timeline).any(|(state, files)| state.view.is_quorate && !files.has_other_key);
    for (state, _) in checked(timeline).filter(|(_, files)| files.has_other_key) {
        let (text, remedy) = if is_key_settled {
            (
                "its key file differs from the key that the other nodes have: it cannot rejoin after a restart",
                ROTATE,
            )
        } else {
            (
                "its key file has a key that is not in use yet",
                "if that is the right key: corosyncctl reload",
            )
        };
        findings.push(
            Problem::new(Cause::KeyFileDiffers, [state.node], text)
                .remedy(Configure, remedy)
                .is(Warning),
        );
    }
    // A file can also be newer than its key, for example after a copy.
    let age = checked(timeline)
        .filter_map(|(_, files)| files.key_age_s)
        .max()
        .map_or(0, ms)
        * 1_000;
    if age > 365 * DAY_MS {
        let text = format!("the cluster key has not been rotated for {}", duration(age));
        findings.push(
            Problem::new(Cause::OldKey, [], text)
                .remedy(Configure, ROTATE)
                .is(Note),
        );
    }
    findings
}

/// Nodes with an older daemon than others.
pub(super) fn versions(timeline: &Timeline<'_>) -> Vec<Finding> {
    let numbers = |state: &&NodeState| -> Vec<u64> {
        state
            .version
            .split(['.', '-', '+'])
            .map_while(|part| part.parse().ok())
            .collect()
    };
    let Some(newest) = timeline.states().max_by_key(numbers) else {
        return Vec::new();
    };
    let finding = |state: &NodeState| {
        let text = format!(
            "runs version {}, while other nodes run {}",
            state.version, newest.version
        );
        // Often the node only needs a restart.
        let remedy = format!(
            "install version {} if it is not there yet; {RESTART}",
            newest.version
        );
        Problem::new(Cause::OldVersion, [state.node], text)
            .remedy_there(RestartDaemon, remedy)
            .is(Warning)
    };
    timeline
        .states()
        .filter(|state| numbers(state) < numbers(&newest))
        .map(finding)
        .collect()
}

/// The nodes whose value differs from that of most nodes. In a tie, the value of the lowest node id wins.
fn outliers<T: Eq>(timeline: &Timeline<'_>, value: impl Fn(&NodeState) -> T) -> Vec<u32> {
    let values: Vec<(u32, T)> = timeline
        .states()
        .map(|state| (state.node, value(state)))
        .collect();
    let count = |value: &T| values.iter().filter(|(_, other)| other == value).count();
    let usual = values
        .iter()
        .max_by_key(|(node, value)| (count(value), std::cmp::Reverse(*node)))
        .map(|(_, value)| value);
    values
        .iter()
        .filter(|(_, value)| Some(value) != usual)
        .map(|(node, _)| *node)
        .collect()
}
