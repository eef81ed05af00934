//! `corosyncctl restart`: a rolling restart, one node at a time, so that the cluster keeps running.
//!
//! Before each step, all nodes must be in one ring. After it, they must be in one ring again,
//! synchronised, with quorum and with the votes that they had, and the node's clients must be back
//! in their process groups. Otherwise the command stops and says what to do. The nodes themselves
//! make sure that no two of them restart at once, and that the others keep quorum. Each also takes
//! care of pacemaker and pmxcfs for its own restart, so this command can be killed at any time.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    thread,
    time::{Duration, Instant},
};

use api::{Device, DlmUse};
use clap::Args;
use corosync_client::admin::{ClientError, Command, Error, ErrorKind, Files, Members, NodeState};
use diagnosis::printable;
use serde::Serialize;

use super::{Exit, command, print, what_if};
use crate::{Failure, join, local_daemon::Daemon};

#[derive(Args, Debug)]
pub(crate) struct Restart {
    /// Restart all members, this node last.
    #[arg(long, conflicts_with = "nodes")]
    rolling: bool,

    /// The nodes to restart, by name or nodeid.
    #[arg(value_name = "NODE", required_unless_present = "rolling")]
    nodes: Vec<String>,

    /// Do not wait for this process group, because its program does not reconnect.
    #[arg(long, value_name = "GROUP")]
    ignore_group: Vec<String>,
}

/// How long a node may take to rejoin. The time in which it reports a step of its agent does not
/// count: resources can take many minutes to move, and the agent has limits of its own.
const BACK_MAX: Duration = Duration::from_secs(60);

/// How long a node may take to report that it can restart.
const REPORT_MAX: Duration = Duration::from_secs(5);

/// How long to wait for a node's registry entries, so that the servers of two nodes are not missing
/// at once. It is no error if they stay away: their programs may have ended.
const ENTRIES_MAX: Duration = Duration::from_secs(5);

/// How often to ask the members.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long to wait for an answer while this node's own daemon may be restarting, in seconds.
const ANSWER_SECONDS: u32 = 5;

#[derive(Default, Serialize)]
struct Report {
    restarted: Vec<Restarted>,
}

#[derive(Serialize)]
struct Restarted {
    nodeid: u32,
    seconds: f64,
    version: String,
}

/// A node that restarts.
struct Target {
    label: String,
    /// Its state before.
    before: NodeState,
    /// The state of this node before.
    local: NodeState,
    /// The process groups that its clients have to rejoin.
    groups: BTreeSet<String>,
}

pub(super) fn run(restart: &Restart, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let all = daemon.admin().members(None)?;
    let order = order(&all.local, &restart.nodes)?;
    let members = &all.local.view.members;
    // Check all nodes first. A node with the DLM in use refuses by itself, but by then the rolling
    // restart would be half done.
    for state in order.iter().filter_map(|node| state_of(&all, *node)) {
        if let Some(objection) = DlmUse::from(state).objection_to_stop() {
            return Err(Failure::new(format_args!(
                "cannot restart {}: {objection}",
                all.local.label(state.node)
            )));
        }
    }
    let mut report = Report::default();
    for (index, &nodeid) in order.iter().enumerate() {
        let began = Instant::now();
        let target = begin(daemon, members, nodeid, &restart.ignore_group)
            .map_err(|failure| with_rest(failure, &order[index..]))?;
        let version = wait(daemon, &target, &order[index..], as_json)?;
        let seconds = began.elapsed().as_secs_f64();
        if !as_json {
            writeln!(
                io::stdout(),
                "{} is back after {seconds:.1} s, with version {version}",
                target.label
            )?;
        }
        report.restarted.push(Restarted {
            nodeid,
            seconds,
            version,
        });
    }
    print(
        as_json,
        &report,
        &format!(
            "{} of {} nodes have restarted\n",
            order.len(),
            members.len()
        ),
    )?;
    Ok(Exit::Done)
}

/// The nodes to restart, this one last. Without names, these are all members.
fn order(local: &NodeState, names: &[String]) -> Result<Vec<u32>, Failure> {
    let mut order = if names.is_empty() {
        local.view.members.clone()
    } else {
        names
            .iter()
            .map(|name| what_if::find(local, name))
            .collect::<Result<_, _>>()?
    };
    if let Some(absent) = order.iter().find(|node| !local.is_member(**node)) {
        return Err(Failure::new(format_args!(
            "{} is not in the ring",
            local.label(*absent)
        )));
    }
    order.sort_by_key(|node| *node == local.node);
    Ok(order)
}

/// Checks that the node would come back, and tells it to restart.
fn begin(
    daemon: &Daemon,
    members: &[u32],
    node: u32,
    ignored: &[String],
) -> Result<Target, Failure> {
    // A busy daemon may not report at once, and a new cluster key may not be in the key file yet.
    let until = Instant::now() + REPORT_MAX;
    let before = loop {
        let all = daemon.admin().members(None)?;
        check(&all.local, members)?;
        let state = state_of(&all, node);
        let why = match state
            .zip(state.and_then(files))
            .map(|(state, files)| (state, files.objection_to_restart()))
        {
            Some((state, None)) => match restarting(&all) {
                None => break state.clone(),
                Some(other) => format!("another restart is under way: wait until {other} is back"),
            },
            Some((_, Some(obstacle))) => format!(
                "it could not rejoin: {}; see \"Upgrade a cluster\" in \
                 /usr/share/doc/corosync-rs/installing.md",
                printable(&obstacle)
            ),
            None => {
                "it has not reported whether it could rejoin: see `corosyncctl doctor`".to_owned()
            }
        };
        if Instant::now() >= until {
            return Err(Failure::new(format_args!(
                "cannot restart {}, because {why}",
                all.local.label(node)
            )));
        }
        thread::sleep(POLL_INTERVAL);
    };
    let mut groups = groups_of(daemon, node)?;
    groups.retain(|group| !ignored.contains(group));
    // The report can take seconds, during which another member may be lost.
    let local = daemon.admin().node()?;
    check(&local, members)?;
    let label = local.label(node);
    daemon
        .admin()
        .run(&Command::Restart { node })
        .map_err(|error| match error {
            ClientError::Daemon(Error {
                kind: ErrorKind::NoQuorum,
                ..
            }) => would_end_quorum(&local, node),
            error => command::failure(daemon, error, &format!("cannot restart {label}: ")),
        })?;
    Ok(Target {
        label,
        before,
        local,
        groups,
    })
}

fn groups_of(daemon: &Daemon, node: u32) -> Result<BTreeSet<String>, Failure> {
    let mut groups = daemon.groups()?;
    groups.retain(|_, nodes| nodes.contains(&node));
    Ok(groups.into_keys().collect())
}

/// A node whose agent is at work. The daemons do not know how long its resources take to move.
fn restarting(all: &Members) -> Option<String> {
    let has_step = |state: &&NodeState| files(state).is_some_and(|it| it.restart_step.is_some());
    Some(all.local.label(all.states().find(has_step)?.node))
}

/// Checks that all members are present, with quorum, and that none is about to be paused.
fn check(local: &NodeState, members: &[u32]) -> Result<(), Failure> {
    if let Some(missing) = members.iter().find(|member| !local.is_member(**member)) {
        let missing = local.label(*missing);
        return Err(Failure::new(format_args!(
            "{missing} is no longer in the ring: see `corosyncctl doctor`"
        )));
    }
    if !local.view.is_quorate {
        let text = "there is no quorum: `corosyncctl quorum explain` shows why";
        return Err(Failure::with_code(text, Exit::NotQuorate as u8));
    }
    Ok(())
}

/// Explains why the daemons have refused to do without `node`.
fn would_end_quorum(local: &NodeState, node: u32) -> Failure {
    let has_device = local.device().is_some();
    let lacks_device =
        |other: &&u32| has_device && **other != node && !has_device_vote(local, **other);
    let cause = if let Some(other) = local.view.members.iter().find(lacks_device) {
        format!(": {}", without_device(local, &local.label(*other)))
    } else if local.nodes.keys().any(|listed| !local.is_member(*listed)) {
        ": other nodes are missing".to_owned()
    } else if local.nodes.len() == 2 && !has_device {
        ": one of two nodes needs a quorum device or quorum.two_node for that".to_owned()
    } else {
        String::new()
    };
    let text = format!(
        "the cluster would have no quorum without {}{cause}; see \"Upgrade a cluster\" in \
         /usr/share/doc/corosync-rs/installing.md",
        local.label(node)
    );
    Failure::with_code(text, Exit::NotQuorate as u8)
}

fn without_device(local: &NodeState, label: &str) -> String {
    let has_vote = |device: &Device| device.casts_vote || device.withheld.is_some();
    if local.last_group().is_some() && local.device().is_some_and(has_vote) {
        return could_not_take_over(label);
    }
    let has_arbiters = !local.arbiters().is_empty();
    let command = if has_arbiters {
        "corosyncctl arbiter list"
    } else {
        "systemctl status corosync-qdevice"
    };
    format!("the quorum device does not vote for {label}; check `{command}` there")
}

fn could_not_take_over(label: &str) -> String {
    format!("{label} could not take over yet: `corosyncctl doctor` shows why")
}

/// Waits until the first node of `rest` has rejoined. Returns its version.
fn wait(daemon: &Daemon, target: &Target, rest: &[u32], as_json: bool) -> Result<String, Failure> {
    let admin = daemon.within(ANSWER_SECONDS).admin();
    let mut start = Instant::now();
    let label = &target.label;
    // The node may still report the failure of an earlier restart. Only a new one counts.
    let earlier = files(&target.before).and_then(|files| files.restart_failure.as_ref());
    let is_under_pacemaker = target.before.is_shutdown_tracked;
    let limit = BACK_MAX + command::stall_max(&target.local);
    let mut lack = not_rejoined(label);
    let mut entries_until = None;
    let mut told = String::new();
    let mut tell = |progress: String| -> io::Result<()> {
        if !as_json && progress != told {
            writeln!(io::stdout(), "{label} {progress}")?;
            told = progress;
        }
        Ok(())
    };
    // Each query makes all nodes send their states, which must not delay the one that rejoins.
    let interval = POLL_INTERVAL * (target.before.nodes.len().div_ceil(12) as u32).pow(2);
    while start.elapsed() < limit {
        thread::sleep(interval);
        // The local daemon may be busy or down in the meantime.
        let Ok(all) = admin.members(None) else {
            continue;
        };
        lack = not_rejoined(label);
        let Some((state, files)) =
            state_of(&all, target.before.node).and_then(|state| Some((state, files(state)?)))
        else {
            continue;
        };
        if let Some(failure) = files
            .restart_failure
            .as_ref()
            .filter(|failure| Some(*failure) != earlier)
        {
            let failure = printable(failure);
            // The same run means that the old daemon is still there, so this node remains to be
            // done.
            return Err(if state.run == target.before.run {
                with_rest(
                    Failure::new(format_args!("cannot restart {label}: {failure}")),
                    rest,
                )
            } else {
                let text = format!("{label} has restarted, but {failure}");
                with_rest(Failure::with_code(text, Exit::Unfinished as u8), &rest[1..])
            });
        } else if let Some(step) = &files.restart_step {
            start = Instant::now();
            if is_under_pacemaker {
                tell(format!("is {}", printable(step)))?;
            }
        } else if state.run != target.before.run {
            let awaits_device = has_device_vote(&target.local, state.node)
                && !has_device_vote(&all.local, state.node);
            if let Some(found) = missing(&all, target) {
                lack = found;
                if awaits_device {
                    tell("has rejoined, and waits for the vote of the quorum device".to_owned())?;
                }
            } else if let Some(groups) = absent_groups(daemon, target) {
                lack = format!(
                    "no client on {label} has rejoined {groups}; see --ignore-group in \
                     `corosyncctl restart --help`"
                );
                tell(format!(
                    "has rejoined, and waits for its clients in {groups}"
                ))?;
            } else {
                let until = *entries_until.get_or_insert_with(|| Instant::now() + ENTRIES_MAX);
                if state.sessions.entries >= target.before.sessions.entries
                    || Instant::now() >= until
                {
                    return Ok(printable(&state.version));
                }
                start = Instant::now();
            }
        }
    }
    if is_under_pacemaker {
        lack += ". `journalctl -u corosync-restart` there shows the progress";
    }
    Err(with_rest(
        Failure::new(format_args!(
            "after {} s, {lack}",
            start.elapsed().as_secs()
        )),
        &rest[1..],
    ))
}

/// What the cluster still lacks after a restart.
fn missing(all: &Members, target: &Target) -> Option<String> {
    let now = &all.local;
    let before = &target.local;
    let members = &before.view.members;
    // A member's state travels through the ring, so its arrival proves that the sync is complete.
    if !now.view.is_quorate
        || !members
            .iter()
            .all(|node| now.is_member(*node) && state_of(all, *node).is_some())
    {
        return Some(not_rejoined(&target.label));
    }
    let lost = |nodes: &[u32], has: fn(&NodeState, u32) -> bool| {
        let node = nodes
            .iter()
            .find(|node| has(before, **node) && !has(now, **node))?;
        Some(now.label(*node))
    };
    // corosync-qdevice restarts with the daemon, and has to connect to its server again.
    lost(members, has_vote)
        .map(|label| format!("{label} has no vote: `corosyncctl quorum explain` there shows why"))
        .or_else(|| lost(members, has_device_vote).map(|label| without_device(now, &label)))
        .or_else(|| {
            let is_current = |state: &NodeState| state.last_group().is_none_or(|it| it.is_current);
            let state = state_of(all, target.before.node)?;
            (is_current(&target.before) && !is_current(state))
                .then(|| could_not_take_over(&target.label))
        })
}

/// The former groups of the node that it is not known to have rejoined, as a list.
///
/// A replicated service has its state in the members of its group. If the next node restarted now,
/// the last member with that state could be gone before another one has received it.
fn absent_groups(daemon: &Daemon, target: &Target) -> Option<String> {
    let present = groups_of(&daemon.within(ANSWER_SECONDS), target.before.node).unwrap_or_default();
    let absent = target.groups.difference(&present);
    let names: Vec<String> = absent
        .map(|group| format!("the group \"{group}\""))
        .collect();
    (!names.is_empty()).then(|| names.join(" and "))
}

fn not_rejoined(label: &str) -> String {
    format!(
        "{label} has not rejoined a quorate ring with all other nodes: see `corosyncctl doctor` \
         there"
    )
}

fn state_of(all: &Members, node: u32) -> Option<&NodeState> {
    all.states().find(|state| state.node == node)
}

fn files(state: &NodeState) -> Option<&Files> {
    state.host.files.as_ref()
}

fn has_vote(state: &NodeState, node: u32) -> bool {
    state
        .quorum
        .as_ref()
        .is_some_and(|quorum| !quorum.without_vote.contains(&node))
}

fn has_device_vote(state: &NodeState, node: u32) -> bool {
    state
        .nodes
        .get(&node)
        .is_some_and(|node| node.has_device_vote)
}

/// Appends the remaining nodes.
fn with_rest(failure: Failure, rest: &[u32]) -> Failure {
    if rest.is_empty() {
        return failure;
    }
    let remaining = format!("Nodes that have not restarted: {}", join(rest, " "));
    Failure {
        message: format!("{}\n{remaining}", failure.message),
        ..failure
    }
}
