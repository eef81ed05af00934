//! `corosyncctl node admit`: ends flap damping for a node.

use std::{
    thread,
    time::{Duration, Instant},
};

use serde_json::json;

use super::{
    Exit, print,
    snapshot::{self, Snapshot},
    what_if,
};
use crate::{Failure, local_daemon::Daemon};

/// How long the node may take to join.
const JOIN_MAX: Duration = Duration::from_secs(15);
/// The request is repeated at this interval while the node is damped, because a membership change drops it.
const REPEAT: Duration = Duration::from_secs(2);

pub(super) fn run(name: &str, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let look = || {
        let mut snapshot = Snapshot::take(daemon)?;
        snapshot::add_links(daemon, &mut snapshot).map(|()| snapshot)
    };
    let mut snapshot = look()?;
    let nodeid = what_if::find(&snapshot, name)?;
    let label = snapshot.label(nodeid);
    let wait_of = |snapshot: &Snapshot, node: u32| snapshot.nodes.get(&node).and_then(|node| node.damped);
    let report = |is_admitted: bool, text: String| {
        print(
            as_json,
            &json!({ "nodeid": nodeid, "admitted": is_admitted, "message": text }),
            &format!("{text}\n"),
        )?;
        Ok(Exit::Done)
    };
    if let Some(wait) = wait_of(&snapshot, snapshot.node) {
        return Err(Failure::new(format_args!(
            "nothing has changed: this node itself waits for admission; run `corosyncctl node admit {}` on {}",
            snapshot.node,
            snapshot.label(wait.by)
        )));
    }
    if snapshot.is_here(nodeid) {
        return report(false, format!("{label} is in this node's ring already: nothing has changed"));
    }
    let (start, mut asked) = (Instant::now(), None::<Instant>);
    while !snapshot.is_here(nodeid) {
        let is_damped = wait_of(&snapshot, nodeid).is_some();
        if asked.is_none_or(|asked| is_damped && asked.elapsed() >= REPEAT) {
            daemon.cfg()?.admit_node(nodeid).map_err(|error| daemon.failure(&error, &error))?;
            asked = Some(Instant::now());
        }
        let links = snapshot.nodes.get(&nodeid).map_or(&[][..], |node| &node.links);
        if !links.iter().any(|link| link.is_connected) {
            let text =
                format!("{label} is unreachable; the members were asked to admit it as soon as it is back");
            return report(false, text);
        }
        if start.elapsed() >= JOIN_MAX {
            let state = if is_damped { "is still damped" } else { "is not damped, but has not joined" };
            let seconds = JOIN_MAX.as_secs();
            return Err(Failure::new(format_args!(
                "{label} {state} after {seconds} s: run `corosyncctl doctor`"
            )));
        }
        thread::sleep(Duration::from_millis(50));
        snapshot = look()?;
    }
    report(true, format!("{label} has joined the ring"))
}
