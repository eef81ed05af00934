//! `corosyncctl pause-expected`: announces that a node will be paused, so that the others wait for it.

use clap::Args;
use corosync_client::{CsError, Error, cfg::PAUSE_SECONDS_MAX};
use serde_json::json;

use super::{Exit, node, print, snapshot::Snapshot, what_if};
use crate::{Failure, local_daemon::Daemon};

#[derive(Args, Debug)]
pub(crate) struct PauseExpected {
    /// The node that will be paused, by name or nodeid. Default: this node.
    #[arg(long, value_name = "NODE")]
    node: Option<String>,

    /// How long the other nodes wait, for example 30s. At most 10m; 0s cancels the announcement.
    #[arg(long = "for", value_name = "TIME", value_parser = seconds)]
    seconds: u32,
}

pub(super) fn run(pause: &PauseExpected, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let snapshot = Snapshot::take(daemon)?;
    let named = pause.node.as_deref().map(|name| what_if::find(&snapshot, name)).transpose()?;
    let (nodeid, seconds) = (named.unwrap_or(snapshot.node), pause.seconds);
    let label = snapshot.label(nodeid);
    daemon.cfg()?.expect_pause(nodeid, seconds).map_err(|error| refusal(daemon, &label, &error))?;
    let text = match seconds {
        0 => format!("pause cancelled: the other nodes no longer wait for {label}"),
        _ => format!("ready to pause: the other nodes will wait up to {seconds} s for {label}"),
    };
    let json = json!({ "nodeid": nodeid, "seconds": seconds, "message": text });
    print(as_json, &json, &format!("{text}\n"))?;
    Ok(Exit::Done)
}

fn refusal(daemon: &Daemon, label: &str, error: &Error) -> Failure {
    let why = match error {
        Error::Service(CsError::FailedOperation) => {
            let text = format!(
                "the others will not wait for {label}: without it, they have no majority of all votes. A pause will be \
                 treated as a node failure"
            );
            return Failure::with_code(text, Exit::NotQuorate as u8);
        }
        Error::Service(CsError::Busy) => {
            "the cluster is already waiting for another node (see `corosyncctl status`), or another client is announcing a \
             pause"
        }
        Error::Service(CsError::NotExist) => "it is not in the ring, or there is no announcement to revoke",
        Error::Service(CsError::InvalidParam) => "the daemon is too old for this command",
        error => return daemon.failure(error, error),
    };
    Failure::new(format_args!("nothing has changed for {label}: {why}"))
}

/// Parses a time such as `30s` or `2m`, or `0s`.
fn seconds(text: &str) -> Result<u32, String> {
    let seconds = if text == "0s" { 0 } else { node::seconds(text)? };
    if seconds > PAUSE_SECONDS_MAX {
        return Err(format!("the maximum is {} minutes", PAUSE_SECONDS_MAX / 60));
    }
    Ok(seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_limited_and_zero_revokes() {
        for (text, expected) in
            [("0s", Some(0)), ("30s", Some(30)), ("10m", Some(600)), ("601s", None), ("30", None)]
        {
            assert_eq!(seconds(text).ok(), expected, "{text}");
        }
    }
}
