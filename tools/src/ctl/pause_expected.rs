//! `corosyncctl pause-expected`: announces that a node will stand still, so that the others wait for it.

use clap::Args;
use corosync_client::{CsError, Error, cfg::PAUSE_SECONDS_MAX};
use serde_json::json;

use super::{Exit, node, print, snapshot::Snapshot, what_if};
use crate::{Failure, local_daemon::Daemon};

#[derive(Args, Debug)]
pub(crate) struct PauseExpected {
    /// The node that will stand still, by name or nodeid. Default: this node.
    #[arg(long, value_name = "NODE")]
    node: Option<String>,

    /// How long the others wait for it at most, for example 30s; not longer than 10m. With 0s, they no longer wait.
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
        0 => format!("the others no longer wait for {label}"),
        _ => format!("the pause may begin: the others wait for {label} for {seconds} s at most"),
    };
    let json = json!({ "nodeid": nodeid, "seconds": seconds, "message": text });
    print(as_json, &json, &format!("{text}\n"))?;
    Ok(Exit::Done)
}

fn refusal(daemon: &Daemon, label: &str, error: &Error) -> Failure {
    let why = match error {
        Error::Service(CsError::FailedOperation) => {
            let text = format!(
                "the others will not wait for {label}: without it, they have no majority of all votes. A pause costs what \
                 the loss of the node costs"
            );
            return Failure::with_code(text, Exit::NotQuorate as u8);
        }
        Error::Service(CsError::Busy) => {
            "they wait for another node, which `corosyncctl status` shows, or another program announces a pause just now"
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
        return Err(format!("the others wait for {} minutes at most", PAUSE_SECONDS_MAX / 60));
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
