//! Checks that all nodes have the same configuration, key and version, in use and in their files.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use api::{Files, LocalLink, NodeState, Remedy};

use super::{found::Found, proxmox::CLUSTER_FILE};
use crate::{
    cause::Cause,
    problem::{Problem, Severity::*},
    timeline::Timeline,
    words::guide,
};

/// Values by key, as they are written.
type Values = BTreeMap<String, String>;

/// A node whose files were checked.
#[derive(Clone, Copy)]
struct NodeFiles<'a> {
    state: &'a NodeState,
    files: &'a Files,
}

pub(super) fn check(timeline: &Timeline<'_>, found: &mut Found) {
    let mut all = Vec::new();
    for state in timeline.states() {
        if let Some(files) = &state.host.files {
            all.push(NodeFiles { state, files });
        }
    }
    let remedy = remedy_for_files(timeline, &all);
    running(timeline, &all, remedy.as_ref(), found);
    for &node in &all {
        next_start(timeline, node, found);
        edits(timeline, node, &all, remedy.as_ref(), found);
        if let Some(path) = &node.files.exposed_key {
            let text = format!("all users can read the cluster key in {path}");
            found
                .add(Warning, Cause::KeyExposed, [node.state.node], text)
                .check_there("that file should have mode 0400");
        }
        for setting in &node.files.ignored {
            found.add(Warning, Cause::IgnoredSetting, [node.state.node], setting);
        }
    }
    keys(timeline, &all, found);
    versions(timeline, found);
}

fn files_differ(all: &[NodeFiles<'_>]) -> bool {
    // The digest includes the key, which has a finding of its own.
    let same_key = all.iter().filter(|node| !node.files.has_other_key);
    let digests: BTreeSet<_> = same_key.filter_map(|node| node.files.digest).collect();
    digests.len() > 1
}

/// Configuration management writes no `config_version`. Its next run would undo a change of the file
/// or of the key, on one node after the other.
fn may_belong_to_tool(all: &[NodeFiles<'_>]) -> bool {
    all.iter().any(|node| node.files.version == 0)
}

/// The change after which all nodes use the same file, if that is known to be safe.
fn remedy_for_files(timeline: &Timeline<'_>, all: &[NodeFiles<'_>]) -> Option<Remedy> {
    let is_usable = |it: &&NodeFiles<'_>| it.files.objection_to_restart().is_none();
    let are_all_usable = all.iter().filter(is_usable).count() == timeline.local.nodes.len();
    // On Proxmox, pmxcfs would overwrite the files.
    if !timeline.is_whole() || !are_all_usable || timeline.facts.proxmox.is_some() {
        return None;
    }
    // Other nodes or votes can cost quorum, so the administrator has to judge those.
    let voters = |[nodelist, _, quorum]: api::Digest| [nodelist, quorum];
    let in_use = Some(voters(timeline.local.host.config.digest));
    if all.iter().any(|it| it.files.digest.map(voters) != in_use) {
        return None;
    }
    if !files_differ(all) {
        return Some(Remedy::ApplyFile);
    }
    if may_belong_to_tool(all) {
        return None;
    }
    let highest = |it: &NodeFiles<'_>| it.files.version.max(it.state.host.config.version);
    let version = all.iter().map(highest).max()?.checked_add(1)?;
    Some(Remedy::DistributeFile { version })
}

/// Where to read about a repair of the files. On Proxmox, pmxcfs would overwrite an edit of a copy.
pub(super) fn how_to_edit(timeline: &Timeline<'_>) -> String {
    if timeline.facts.proxmox.is_none() {
        return guide("Edit the configuration by hand", "operations");
    }
    let guide = guide("Change the configuration", "proxmox");
    format!("the original of each node's file is {CLUSTER_FILE}; {guide}")
}

/// What to do about a file that cannot be used. On Proxmox, all copies have the same error.
pub(super) fn how_to_repair(timeline: &Timeline<'_>) -> String {
    if timeline.facts.proxmox.is_some() {
        return how_to_edit(timeline);
    }
    "compare /etc/corosync with that of a node that works".to_owned()
}

/// Gives a problem of the files their remedy, or else says where to read about it.
fn advise(timeline: &Timeline<'_>, problem: &mut Problem, remedy: Option<&Remedy>) {
    match remedy {
        Some(remedy) => problem.propose(remedy.clone()),
        None => problem.check(how_to_edit(timeline)),
    };
}

/// Compares the settings in use.
fn running(
    timeline: &Timeline<'_>,
    all: &[NodeFiles<'_>],
    remedy: Option<&Remedy>,
    found: &mut Found,
) {
    for (index, section) in ["nodelist", "totem", "quorum"].into_iter().enumerate() {
        let odd = outliers(timeline, |state| state.host.config.digest[index]);
        if odd.is_empty() {
            continue;
        }
        let name = ["node list", "totem settings", "votes or quorum settings"][index];
        let text = format!("the running configuration differs from the other nodes in its {name}");
        let problem = found.add(Warning, Cause::ConfigDiffers, odd, text);
        advise(timeline, problem, remedy);
        if let Some(odd) = all.iter().find(|it| problem.involves(it.state.node))
            && let Some(usual) = all.iter().find(|it| !problem.involves(it.state.node))
            && let Some(key) = difference(section, &odd.files.loaded, &usual.files.loaded)
        {
            problem.evidence.push(format!(
                "{key} is {} on {}, and {} on {}",
                shown(&odd.files.loaded, key),
                timeline.names.label(odd.state.node),
                shown(&usual.files.loaded, key),
                timeline.names.label(usual.state.node)
            ));
        }
    }
}

/// What a node's file would do to its next start.
fn next_start(
    timeline: &Timeline<'_>,
    NodeFiles { state, files }: NodeFiles<'_>,
    found: &mut Found,
) {
    let node = [state.node];
    // A node finds itself in the node list by its address, so without that any file has an error.
    let is_down = |own: &LocalLink| own.fault.as_ref().is_some_and(|it| it.nodes().is_empty());
    let lacks_address = !state.host.network.is_empty() && state.host.network.iter().all(is_down);
    let can_restart = timeline.is_whole() && timeline.facts.proxmox.is_none();
    let restart = can_restart.then_some(Remedy::RestartNode { node: state.node });
    let reloaded = &state.host.config.restart_needed;
    if let Some(change) = files.refused_changes.first() {
        let text =
            format!("the daemon does not use its present file, and cannot reload it: {change}");
        // A member of a larger ring could not rejoin that ring with the new file.
        let is_alone =
            state.nodes.len() == 1 || state.view.members.len() == 1 && !state.view.is_quorate;
        let problem = found.add(Critical, Cause::NotReloadable, node, text);
        let guide = guide("Change a setting that cannot be reloaded", "operations");
        problem.check(format!(
            "a new cluster name or cipher needs all nodes stopped at once; {guide}"
        ));
        problem.propose((is_alone && !timeline.facts.has_sbd).then_some(Remedy::RestartLoneDaemon));
    } else if !lacks_address && let Some(error) = files.errors.first() {
        let text = format!("its configuration file cannot be used: {error}");
        // All nodes may have this file, if the error is about the machine or they share it.
        let advice = how_to_edit(timeline);
        found
            .add(Critical, Cause::BadFile, node, text)
            .check_there(format!(
                "correct what the error names, on the machine or in the file; {advice}"
            ));
    } else if let Some(file) = &files.next_file {
        let text = format!(
            "{file} takes effect at the next restart; configuration changes are refused until then"
        );
        let problem = found.add(Warning, Cause::NextFile, node, text);
        advise(timeline, problem, restart.as_ref());
    } else if let Some(keys) = files.restart_changes.first().or(reloaded.first()) {
        let text =
            format!("changes in its configuration file take effect when it restarts: {keys}");
        found
            .add(Note, Cause::RestartNeeded, node, text)
            .propose(restart);
    }
}

/// Changes in a node's file that a reload would apply.
fn edits(
    timeline: &Timeline<'_>,
    node: NodeFiles<'_>,
    all: &[NodeFiles<'_>],
    remedy: Option<&Remedy>,
    found: &mut Found,
) {
    let NodeFiles { state, files } = node;
    let (Some(mut change), None) = (files.changes.first().cloned(), &files.next_file) else {
        return;
    };
    // A change of the nodes comes first, and explains those of the timeouts.
    let has_same_nodes = files
        .digest
        .is_none_or(|[nodes, ..]| nodes == state.host.config.digest[0]);
    if has_same_nodes && let Some(key) = difference("", &files.written, &files.loaded) {
        change = pending_value(files, key);
    }
    let problem = if files_differ(all) && files.digest != Some(state.host.config.digest) {
        // The change may be one that all files have.
        let mut text = "its configuration file differs from those of other nodes".to_owned();
        let node_list = |it: &NodeFiles<'_>| it.files.digest.map(|[nodelist, ..]| nodelist);
        let mut others = all.iter().filter(|other| other.files.digest.is_some());
        if let Some(key) = others.find_map(|it| difference("", &files.written, &it.files.written)) {
            text += &format!(": {}", pending_value(files, key));
        } else if all
            .iter()
            .filter_map(node_list)
            .collect::<BTreeSet<_>>()
            .len()
            > 1
        {
            text += " in the node list";
        }
        found.add(Warning, Cause::FileDiffers, [state.node], text)
    } else {
        let text = format!("a reload would change the running configuration: {change}");
        found.add(Warning, Cause::NotApplied, [state.node], text)
    };
    problem.evidence = vec![format!("changes: {}", files.changes.join("; "))];
    advise(timeline, problem, remedy);
}

fn pending_value(files: &Files, key: &str) -> String {
    let [written, loaded] = [&files.written, &files.loaded].map(|it| shown(it, key));
    format!("{key} is {written} in the file, and {loaded} in use")
}

/// The first key with this prefix whose values differ.
fn difference<'a>(prefix: &str, one: &'a Values, other: &'a Values) -> Option<&'a String> {
    let mut keys = one.keys().chain(other.keys());
    keys.find(|key| key.starts_with(prefix) && one.get(*key) != other.get(*key))
}

fn shown<'a>(values: &'a Values, key: &str) -> &'a str {
    values.get(key).map_or("not set", String::as_str)
}

/// The cluster key: in use and in the files.
fn keys(timeline: &Timeline<'_>, all: &[NodeFiles<'_>], found: &mut Found) {
    // A change of the key is a reload, which would also apply whatever else is in the files.
    let edits = |it: &Files| it.changes.len() + it.refused_changes.len() + it.errors.len();
    let is_unedited = all.iter().all(|node| edits(node.files) == 0);
    let may_rotate = timeline.is_whole() && is_unedited && !may_belong_to_tool(all);
    let odd = outliers(timeline, |state| state.host.config.key.clone());
    if !odd.is_empty() {
        let text =
            "the cluster key differs from the other nodes: they cannot reconnect after a restart";
        found
            .add(Critical, Cause::KeyDiffers, odd, text)
            .check("`corosyncctl key status` shows the keys");
    } else if timeline.local.host.config.key.is_none() {
        let text = "packets between the nodes are neither encrypted nor authenticated";
        let check =
            "crypto_cipher, crypto_hash and keyfile in `man corosync.conf` describe encryption";
        found.add(Warning, Cause::NoKey, [], text).check(check);
    }
    // The file is the odd one only if a quorate ring has the key in use on its disks. Otherwise it
    // may be the repair.
    let confirms_key = |it: &NodeFiles<'_>| it.state.view.is_quorate && !it.files.has_other_key;
    for node in all.iter().filter(|node| node.files.has_other_key) {
        let problem = found.add(Warning, Cause::KeyFileDiffers, [node.state.node], "");
        if all.iter().any(confirms_key) {
            problem.text += "its key file differs from the key that the other nodes have: it \
                             cannot rejoin after a restart";
            if may_rotate {
                problem.propose(Remedy::RotateKey);
            } else {
                problem.check("`corosyncctl key status` shows the keys");
            }
        } else {
            problem.text += "its key file has a key that is not in use yet";
            // A reload would end forced quorum.
            let is_safe = timeline.is_whole() || !timeline.local.view.is_quorate;
            problem.propose((is_safe && is_unedited).then_some(Remedy::ApplyKeyFile));
        }
    }
}

/// Nodes with an older daemon than others.
fn versions(timeline: &Timeline<'_>, found: &mut Found) {
    let numbers = |version: &&String| -> Vec<u64> {
        let parts = version.split(['.', '-', '+']);
        parts.map_while(|part| part.parse().ok()).collect()
    };
    let Some(newest) = timeline.states().map(|it| &it.version).max_by_key(numbers) else {
        return;
    };
    for NodeState { node, version, .. } in timeline.states() {
        if numbers(&version) < numbers(&newest) {
            let text = format!("runs version {version}, while other nodes run {newest}");
            found
                .add(Warning, Cause::OldVersion, [*node], text)
                .check(guide("Perform a rolling upgrade", "operations"));
        }
    }
}

/// The nodes whose value differs from that of most nodes. In a tie, the value of the lowest node id
/// wins.
fn outliers<T: Ord>(timeline: &Timeline<'_>, value: impl Fn(&NodeState) -> T) -> Vec<u32> {
    let mut by_value = BTreeMap::<T, BTreeSet<u32>>::new();
    for state in timeline.states() {
        by_value.entry(value(state)).or_default().insert(state.node);
    }
    let mut sets = Vec::from_iter(by_value.into_values());
    sets.sort_by_key(|nodes| (Reverse(nodes.len()), nodes.first().copied()));
    sets.into_iter().skip(1).flatten().collect()
}
