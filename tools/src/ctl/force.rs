//! `corosyncctl quorum force`: the administrator states that the absent nodes are off.

use std::{
    thread,
    time::{Duration, Instant},
};

use corosync_client::{CsError, Error, cmap};
use serde_json::json;

use super::{Exit, print, snapshot::Snapshot};
use crate::{Failure, local_daemon::Daemon};

/// How long quorum may take. It is announced when the leases of the absent nodes have expired.
const QUORUM_MAX: Duration = Duration::from_secs(120);

pub(super) fn run(daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let forced =
        |snapshot: &Snapshot| snapshot.votes.as_ref()?.voter_sets.first().map(|set| set.version.forced);
    let before = Snapshot::take(daemon)?;
    let is_complete = before.nodes.keys().all(|node| before.is_here(*node));
    if before.quorate && is_complete && before.votes.as_ref().is_none_or(|votes| votes.waiting.is_none()) {
        let text = "all nodes are present and have quorum: nothing has changed";
        print(as_json, &json!({ "forced": false, "message": text }), &format!("{text}\n"))?;
        return Ok(Exit::Done);
    }
    daemon.cmap()?.set("quorum.force", cmap::Value::U8(1)).map_err(|error| match error {
        Error::Service(CsError::NotSupported) => Failure::new("no quorum provider is configured"),
        error => daemon.failure(&error, &error),
    })?;
    let until = Instant::now() + QUORUM_MAX;
    loop {
        let after = Snapshot::take(daemon)?;
        let is_forced = forced(&after) > forced(&before);
        if is_forced && after.quorate {
            let members: Vec<String> = after.members.iter().map(|node| after.label(*node)).collect();
            let text = format!(
                "quorum is forced for {}; other nodes get their votes back when they return",
                members.join(", ")
            );
            print(
                as_json,
                &json!({ "forced": true, "members": after.members, "message": text }),
                &format!("{text}\n"),
            )?;
            return Ok(Exit::Done);
        }
        if !is_forced && after.ring != before.ring || Instant::now() >= until {
            return Err(Failure::with_code(
                "the members changed during the command: see `corosyncctl quorum explain`, and repeat it if necessary",
                Exit::NotQuorate as u8,
            ));
        }
        thread::sleep(Duration::from_millis(20));
    }
}
