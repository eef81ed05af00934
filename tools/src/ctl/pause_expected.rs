//! `corosyncctl pause-expected`: announces that a node will be paused, so that the others wait for
//! it.

use std::time::Duration;

use clap::Args;
use corosync_client::admin::{Command, PAUSE_SECONDS_MAX};

use super::{
    Exit,
    command::{self, Outcome, Report},
    what_if,
};
use crate::{Failure, duration, local_daemon::Daemon, watchdog};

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
    let state = daemon.admin().node()?;
    let named = pause
        .node
        .as_deref()
        .map(|name| what_if::find(&state, name))
        .transpose()?;
    let node = named.unwrap_or(state.node);
    let seconds = pause.seconds;
    let label = state.label(node);
    let context = if seconds == 0 {
        "nothing has changed for"
    } else {
        "the others will not wait for"
    };
    if seconds > 0
        && let Some(objection) =
            watchdog::objection_to_pause(daemon, Duration::from_secs(seconds.into()))
    {
        return Err(Failure::new(format_args!("{context} {label}: {objection}")));
    }
    command::run(
        daemon,
        &Command::ExpectPause { node, seconds },
        &format!("{context} {label}: "),
    )?;
    let text = match seconds {
        0 => format!("pause cancelled: the other nodes no longer wait for {label}"),
        _ => format!("ready to pause: the other nodes will wait up to {seconds} s for {label}"),
    };
    Report::new(Outcome::Applied, text).print(as_json)
}

fn seconds(text: &str) -> Result<u32, String> {
    duration::seconds(text, 0..=PAUSE_SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_limited_and_zero_revokes() {
        for (text, expected) in [
            ("0s", Some(0)),
            ("30s", Some(30)),
            ("10m", Some(600)),
            ("601s", None),
            ("30", Some(30)),
        ] {
            assert_eq!(seconds(text).ok(), expected, "{text}");
        }
    }
}
