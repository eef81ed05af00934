//! `corosyncctl restart`: a rolling restart, one node at a time, so that the cluster keeps running.
//!
//! Before each step, all nodes must be in one ring, and the others must have quorum without the next one. After it, all must be
//! in one ring again, with quorum and synchronised. Otherwise the command stops and says what to do. The nodes themselves
//! make sure that no two of them restart at once.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use corosync_client::{CsError, Error, cfg, cmap};
use serde_json::{Value, json};

use super::{
    Exit, doctor, print,
    snapshot::{self, Snapshot},
    what_if::{self, Change},
};
use crate::{Failure, local_daemon::Daemon};

#[derive(Args, Debug)]
pub(crate) struct Restart {
    /// Restart all members, this node last.
    #[arg(long, conflicts_with = "nodes")]
    rolling: bool,

    /// The nodes to restart, by name or nodeid.
    #[arg(value_name = "NODE", required_unless_present = "rolling")]
    nodes: Vec<String>,
}

/// How long a node may take to rejoin.
const BACK_MAX: Duration = Duration::from_secs(60);

/// How long a node may take to report that it can restart.
const REPORT_MAX: Duration = Duration::from_secs(5);

/// How often to poll for a node or its report.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long to wait for an answer while this node's own daemon may be restarting, in seconds.
const ANSWER_SECONDS: u32 = 2;

/// A node that restarts.
struct Target {
    node: u32,
    label: String,
    /// How often it has joined a ring, as this node has counted. `None` for this node itself.
    joins: Option<u32>,
}

pub(super) fn run(restart: &Restart, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let snapshot = Snapshot::take(daemon)?;
    let order = order(&snapshot, &restart.nodes)?;
    let mut restarted: Vec<Value> = Vec::new();
    for (index, &node) in order.iter().enumerate() {
        let began = Instant::now();
        let target =
            begin(daemon, &snapshot.members, node).map_err(|failure| with_rest(failure, &order[index..]))?;
        let version = wait(daemon, &snapshot.members, &target)
            .map_err(|failure| with_rest(failure, &order[index + 1..]))?;
        let seconds = began.elapsed().as_secs_f64();
        if !as_json {
            writeln!(io::stdout(), "{} is back after {seconds:.1} s, with version {version}", target.label)?;
        }
        restarted.push(json!({ "nodeid": node, "seconds": seconds, "version": version }));
    }
    let text = format!("{} of {} nodes have restarted\n", order.len(), snapshot.members.len());
    print(as_json, &json!({ "restarted": restarted }), &text)?;
    Ok(Exit::Done)
}

/// The nodes to restart, this one last. Without names, these are all members.
fn order(snapshot: &Snapshot, names: &[String]) -> Result<Vec<u32>, Failure> {
    let mut order = if names.is_empty() {
        snapshot.members.clone()
    } else {
        names.iter().map(|name| what_if::find(snapshot, name)).collect::<Result<_, _>>()?
    };
    if let Some(absent) = order.iter().find(|node| !snapshot.is_here(**node)) {
        return Err(Failure::new(format_args!("{} is not in the ring", snapshot.label(*absent))));
    }
    order.sort_by_key(|node| *node == snapshot.node);
    Ok(order)
}

/// Checks that the cluster can tolerate losing the node for a few seconds, and tells it to restart.
fn begin(daemon: &Daemon, members: &[u32], node: u32) -> Result<Target, Failure> {
    let snapshot = check(daemon, members, node)?;
    let label = snapshot.label(node);
    let (cfg, map) = (daemon.cfg()?, daemon.cmap()?);
    if let Some(awaited) = snapshot::awaited(&map)? {
        return Err(Failure::new(format_args!(
            "a pause of {} was announced, and a restart would cancel it: wait until it is back. If it will not pause, run \
             `corosyncctl pause-expected --node {awaited} --for 0s`",
            snapshot.label(awaited)
        )));
    }
    if let Some(obstacle) = obstacle(&cfg, &map, node)? {
        return Err(Failure::new(format_args!(
            "cannot restart {label}, because it could not rejoin: {obstacle}. Fix that first. If only the newly installed \
             release accepts the file, run `systemctl restart corosync` there"
        )));
    }
    // The node's report can take seconds, during which another member may be lost.
    check(daemon, members, node)?;
    let is_own = node == snapshot.node;
    let joins = if is_own { None } else { joins(&map, node)? };
    cfg.restart_node(node).map_err(|error| refusal(daemon, &label, &error))?;
    // This node's daemon answers until it leaves.
    while is_own && cfg.local_get().is_ok() {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(Target { node, label, joins })
}

/// Checks that all members are present, and that the others have quorum without this one.
fn check(daemon: &Daemon, members: &[u32], node: u32) -> Result<Snapshot, Failure> {
    let snapshot = Snapshot::take(daemon)?;
    let label = snapshot.label(node);
    let no_quorum = |text: String| Failure::with_code(text, Exit::NotQuorate as u8);
    if let Some(missing) = members.iter().find(|member| !snapshot.is_here(**member)) {
        let missing = snapshot.label(*missing);
        return Err(Failure::new(format_args!("{missing} is no longer in the ring: bring it back first")));
    }
    if !snapshot.quorate {
        return Err(no_quorum("there is no quorum: `corosyncctl quorum explain` shows why".to_owned()));
    }
    let change = Change { lost: BTreeSet::from([node]), ..Change::default() };
    if snapshot.votes.is_some() && !what_if::what_if(&snapshot, &change)?.rest.verdict.is_quorate() {
        return Err(no_quorum(format!(
            "without {label}, the other nodes have no quorum: start the missing nodes first. If downtime is acceptable, run \
             `systemctl restart corosync` there instead"
        )));
    }
    Ok(snapshot)
}

/// Why the node would not rejoin, according to its own daemon. The query is retried for a while, because a busy daemon may
/// not report at once and a new cluster key may not be in the key file yet. A daemon from an older release never reports.
fn obstacle(cfg: &cfg::Client, map: &cmap::Client, node: u32) -> Result<Option<String>, Error> {
    let until = Instant::now() + REPORT_MAX;
    loop {
        let report = doctor::reports(cfg, map)?.remove(&node);
        let found = report.as_ref().and_then(doctor::Facts::obstacle);
        if (report.is_some() && found.is_none()) || Instant::now() >= until {
            return Ok(found);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

fn refusal(daemon: &Daemon, label: &str, error: &Error) -> Failure {
    let why = match error {
        Error::Service(CsError::Busy) => {
            "a client such as pacemaker must approve its shutdown. Move its resources away, and run `systemctl \
             restart corosync` there"
        }
        Error::Service(CsError::NotSupported) => {
            "no service manager would start its daemon again. Restart the daemon there"
        }
        Error::Service(CsError::Exist) => "another node is restarting. Wait until it is back",
        Error::Service(CsError::NotExist) => "it has left the ring",
        Error::Service(CsError::Timeout | CsError::InvalidParam) => {
            "its release may be too old for this command. Run `systemctl restart corosync` there"
        }
        error => return daemon.failure(error, error),
    };
    Failure::new(format_args!("cannot restart {label}: {why}"))
}

/// Waits until the node has rejoined. Returns its version.
fn wait(daemon: &Daemon, members: &[u32], target: &Target) -> Result<String, Failure> {
    let (daemon, until) = (daemon.within(ANSWER_SECONDS), Instant::now() + BACK_MAX);
    loop {
        // The local daemon may be busy or down in the meantime.
        if let Ok(Some(version)) = returned(&daemon, members, target) {
            return Ok(version);
        }
        if Instant::now() >= until {
            return Err(Failure::new(format_args!(
                "after {} s, {} has not rejoined a quorate ring with all other nodes: run `systemctl start corosync` \
                 there, and see \
                 `corosyncctl doctor`",
                BACK_MAX.as_secs(),
                target.label
            )));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// The version of a node that is in one ring with all members again, with quorum and synchronised. `None`: not yet.
fn returned(daemon: &Daemon, members: &[u32], target: &Target) -> Result<Option<String>, Failure> {
    let map = daemon.cmap()?;
    if target.joins.is_some() && joins(&map, target.node)? == target.joins {
        return Ok(None);
    }
    let snapshot = Snapshot::take(daemon)?;
    if !snapshot.quorate || !members.iter().all(|member| snapshot.is_here(*member)) {
        return Ok(None);
    }
    // Reports go through the ring, and only when it is synchronised.
    let reports = doctor::reports(&daemon.cfg()?, &map)?;
    let report =
        reports.get(&target.node).filter(|_| members.iter().all(|member| reports.contains_key(member)));
    Ok(report.map(|facts| facts.version.clone().unwrap_or_default()))
}

fn joins(map: &cmap::Client, node: u32) -> Result<Option<u32>, Error> {
    snapshot::number(map, &format!("runtime.members.{node}.join_count"))
}

/// Appends the command that resumes with the remaining nodes.
fn with_rest(failure: Failure, rest: &[u32]) -> Failure {
    if rest.is_empty() {
        return failure;
    }
    let rest: Vec<String> = rest.iter().map(u32::to_string).collect();
    let resume = format!("Then continue with the remaining nodes: corosyncctl restart {}", rest.join(" "));
    Failure { message: format!("{}.\n{resume}", failure.message), ..failure }
}
