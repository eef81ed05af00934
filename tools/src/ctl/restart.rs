//! `corosyncctl restart`: a rolling restart, one node at a time, so that the cluster keeps running.
//!
//! Before each step, all nodes must be in one ring. After it, they must be in one ring again, synchronised, with quorum and
//! with the votes that they had. Otherwise the command stops and says what to do. The nodes themselves make sure that no two of
//! them restart at once, and that the others keep quorum.

use std::{
    io::{self, Write as _},
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use corosync_client::{CsError, Error, cfg, cmap, votequorum::InfoFlags};
use serde_json::{Value, json};

use super::{
    Exit, doctor, print,
    snapshot::{self, Snapshot},
    what_if,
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
    /// The votes before the restart.
    voting: Voting,
}

/// The members whose votes count. This node knows what each of them has reported about its own quorum device.
#[derive(Default)]
struct Voting {
    voters: Vec<u32>,
    /// The members for which the quorum device votes.
    with_device: Vec<u32>,
}

impl Voting {
    fn ask(daemon: &Daemon, snapshot: &Snapshot) -> Result<Self, Failure> {
        let mut voting = Self::default();
        if let Some(votes) = &snapshot.votes {
            let votequorum = daemon.votequorum()?;
            for &member in &snapshot.members {
                let casts = votequorum.info(member)?.flags.contains(InfoFlags::QDEVICE_CAST_VOTE);
                voting.voters.extend((!votes.without_vote.contains(&member)).then_some(member));
                voting.with_device.extend(casts.then_some(member));
            }
        }
        Ok(voting)
    }
}

pub(super) fn run(restart: &Restart, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let snapshot = Snapshot::take(daemon)?;
    let order = order(&snapshot, &restart.nodes)?;
    // Each node refuses by itself, but then others might have restarted already.
    for &node in &order {
        if let Some(objection) = daemon.dlm_use(node)?.objection_to_stop() {
            return Err(Failure::new(format_args!("cannot restart {}: {objection}", snapshot.label(node))));
        }
    }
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

/// Checks that the node would come back, and tells it to restart.
fn begin(daemon: &Daemon, members: &[u32], node: u32) -> Result<Target, Failure> {
    let snapshot = check(daemon, members)?;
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
    let voting = Voting::ask(daemon, &check(daemon, members)?)?;
    let is_own = node == snapshot.node;
    let joins = if is_own { None } else { joins(&map, node)? };
    cfg.restart_node(node).map_err(|error| match error {
        Error::Service(CsError::FailedOperation) => would_end_quorum(&snapshot, &voting, node),
        error => refusal(daemon, (node, &label), &error),
    })?;
    // This node's daemon answers until it leaves.
    while is_own && cfg.local_get().is_ok() {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(Target { node, label, joins, voting })
}

/// Checks that all members are present, with quorum.
fn check(daemon: &Daemon, members: &[u32]) -> Result<Snapshot, Failure> {
    let snapshot = Snapshot::take(daemon)?;
    if let Some(missing) = members.iter().find(|member| !snapshot.is_here(**member)) {
        let missing = snapshot.label(*missing);
        return Err(Failure::new(format_args!("{missing} is no longer in the ring: bring it back first")));
    }
    if !snapshot.quorate {
        let text = "there is no quorum: `corosyncctl quorum explain` shows why";
        return Err(Failure::with_code(text, Exit::NotQuorate as u8));
    }
    Ok(snapshot)
}

/// Explains why the daemons have refused to do without `node`.
fn would_end_quorum(snapshot: &Snapshot, voting: &Voting, node: u32) -> Failure {
    let has_device = snapshot.votes.as_ref().is_some_and(|votes| votes.device_model.is_some());
    let lacks_device = |other: &&u32| has_device && **other != node && !voting.with_device.contains(other);
    let remedy = if let Some(other) = snapshot.members.iter().find(lacks_device) {
        format!(": {}", without_device(&snapshot.label(*other)))
    } else if snapshot.nodes.keys().any(|listed| !snapshot.is_here(*listed)) {
        ": start the missing nodes first".to_owned()
    } else {
        String::new()
    };
    let text = format!(
        "the cluster would have no quorum without {}{remedy}. If downtime is acceptable, run `systemctl restart corosync` \
         on node {node} instead",
        snapshot.label(node)
    );
    Failure::with_code(text, Exit::NotQuorate as u8)
}

fn without_device(label: &str) -> String {
    format!("the quorum device does not vote for {label}; check `systemctl status corosync-qdevice` there")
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

fn refusal(daemon: &Daemon, (node, label): (u32, &str), error: &Error) -> Failure {
    let dlm = daemon.dlm_use(node).ok().and_then(|dlm| dlm.objection_to_stop());
    let why = match error {
        Error::Service(CsError::Busy) => dlm.as_deref().unwrap_or(
            "a client such as pacemaker must approve its shutdown. Move its resources away, and run `systemctl \
             restart corosync` there"
        ),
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
    let mut lack = not_rejoined(target);
    while Instant::now() < until {
        match returned(&daemon, members, target) {
            Ok(Ok(version)) => return Ok(version),
            Ok(Err(found)) => lack = found,
            // The local daemon may be busy or down in the meantime.
            Err(_) => {}
        }
        thread::sleep(POLL_INTERVAL);
    }
    Err(Failure::new(format_args!("after {} s, {lack}", BACK_MAX.as_secs())))
}

/// The version of a node that is back, or what is still missing.
fn returned(daemon: &Daemon, members: &[u32], target: &Target) -> Result<Result<String, String>, Failure> {
    let map = daemon.cmap()?;
    if target.joins.is_some() && joins(&map, target.node)? == target.joins {
        return Ok(Err(not_rejoined(target)));
    }
    let snapshot = Snapshot::take(daemon)?;
    if !snapshot.quorate || !members.iter().all(|member| snapshot.is_here(*member)) {
        return Ok(Err(not_rejoined(target)));
    }
    let (before, now) = (&target.voting, Voting::ask(daemon, &snapshot)?);
    let lost =
        |before: &[u32], now: &[u32]| Some(snapshot.label(*before.iter().find(|node| !now.contains(node))?));
    if let Some(label) = lost(&before.voters, &now.voters) {
        return Ok(Err(format!("{label} has no vote: `corosyncctl quorum explain` there shows why")));
    }
    // corosync-qdevice restarts with the daemon, and has to connect to its server again.
    if let Some(label) = lost(&before.with_device, &now.with_device) {
        return Ok(Err(without_device(&label)));
    }
    // Reports go through the ring, and only when it is synchronised.
    let reports = doctor::reports(&daemon.cfg()?, &map)?;
    let report =
        reports.get(&target.node).filter(|_| members.iter().all(|member| reports.contains_key(member)));
    Ok(report.map(|facts| facts.version.clone().unwrap_or_default()).ok_or_else(|| not_rejoined(target)))
}

fn not_rejoined(target: &Target) -> String {
    format!(
        "{} has not rejoined a quorate ring with all other nodes: run `systemctl start corosync` there, and see \
         `corosyncctl doctor`",
        target.label
    )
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
