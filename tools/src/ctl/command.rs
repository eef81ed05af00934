//! Sends commands to the daemon, and prints their outcomes.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use corosync_client::admin::{ClientError, Command, Error, ErrorKind, NodeState, list_rejections};
use serde::Serialize;

use super::{Exit, findings, print};
use crate::{
    ErrorCode, Failure,
    local_daemon::{BUSY, Daemon},
};

/// What has become of a command, for `--json`.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) outcome: Outcome,
    /// Present if the command has failed, as in every error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) code: Option<ErrorCode>,
    pub(super) message: String,
    /// Why nodes have rejected the change.
    pub(super) rejections: BTreeMap<u32, Vec<String>>,
    /// Removed nodes that still run.
    pub(super) waits_for: Vec<u32>,
    /// Keys that take effect at the next start.
    pub(super) restart_needed: Vec<String>,
    /// Why the votes of the file are not in effect yet.
    pub(super) votes_wait_for: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    #[default]
    Applied,
    /// There was nothing to do.
    Unchanged,
    Rejected,
    Unknown,
}

impl Report {
    pub(super) fn new(outcome: Outcome, message: impl Into<String>) -> Self {
        Self {
            outcome,
            code: match outcome {
                Outcome::Applied | Outcome::Unchanged => None,
                Outcome::Rejected => Some(ErrorCode::Refused),
                Outcome::Unknown => Some(ErrorCode::OutcomeUnknown),
            },
            message: message.into(),
            ..Self::default()
        }
    }

    pub(super) fn print(&self, as_json: bool) -> Result<Exit, Failure> {
        print(
            as_json,
            self,
            &format!("{}{}\n", list_rejections(&self.rejections), self.message),
        )?;
        Ok(match self.outcome {
            Outcome::Applied | Outcome::Unchanged => Exit::Done,
            Outcome::Rejected => Exit::Config,
            Outcome::Unknown => Exit::Unknown,
        })
    }
}

/// Runs a command that either succeeds or is refused. `context` comes before the reason of a
/// refusal.
pub(super) fn run(daemon: &Daemon, command: &Command, context: &str) -> Result<(), Failure> {
    daemon
        .admin()
        .run(command)
        .map_err(|error| failure(daemon, error, context))
}

/// A command's error, with the exit status for its kind.
pub(super) fn failure(daemon: &Daemon, error: ClientError, context: &str) -> Failure {
    let ClientError::Daemon(Error { kind, message, .. }) = error else {
        return error.into();
    };
    match kind {
        ErrorKind::Busy => {
            let wait = daemon
                .admin()
                .node()
                .ok()
                .and_then(|state| state.ring.waits_for);
            let seconds = daemon.timeout().as_secs();
            let reason = wait.map_or(message, |wait| wait.to_string());
            Failure::with_code(
                format_args!("the daemon is still busy after {seconds} s: {reason}"),
                BUSY,
            )
        }
        ErrorKind::NoQuorum => {
            Failure::with_code(format_args!("{context}{message}"), Exit::NotQuorate as u8)
        }
        _ => Failure::new(format_args!("{context}{message}")).of_kind(match kind {
            ErrorKind::Forbidden => ErrorCode::Forbidden,
            ErrorKind::Refused | ErrorKind::Rejected => ErrorCode::Refused,
            ErrorKind::InProgress => ErrorCode::Busy,
            ErrorKind::OutcomeUnknown => ErrorCode::OutcomeUnknown,
            _ => ErrorCode::Failed,
        }),
    }
}

/// Prints why a cluster-wide change has not succeeded. `rejected` says what the nodes have
/// rejected, and `unknown` what to do if the outcome is unknown.
pub(super) fn tell_failure(
    daemon: &Daemon,
    error: ClientError,
    rejected: &str,
    unknown: &str,
    as_json: bool,
) -> Result<Exit, Failure> {
    let cause = match error {
        ClientError::Daemon(error) if error.kind == ErrorKind::Rejected => {
            let report = Report {
                rejections: error.rejections,
                ..Report::new(Outcome::Rejected, format!("{rejected}: {}", error.message))
            };
            return report.print(as_json);
        }
        ClientError::Daemon(error) if error.kind == ErrorKind::OutcomeUnknown => error.message,
        ClientError::Connection(_) => "the daemon has ended the connection".to_owned(),
        ClientError::Timeout(_) => "the daemon has not answered".to_owned(),
        error => return Err(failure(daemon, error, "")),
    };
    Report::new(
        Outcome::Unknown,
        format!("the outcome is unknown, because {cause}; {unknown}"),
    )
    .print(as_json)
}

/// Prints that a configuration was applied, and what of it is not in effect yet. `who` needs the
/// restart.
pub(super) fn tell_applied(
    daemon: &Daemon,
    done: &str,
    who: &str,
    as_json: bool,
) -> Result<Exit, Failure> {
    tell(daemon, Outcome::Applied, done, who, as_json)
}

/// Prints that there was nothing to do, and what of an earlier change is not in effect yet.
pub(super) fn tell_unchanged(daemon: &Daemon, found: &str, as_json: bool) -> Result<Exit, Failure> {
    let mut text = format!("{found}: nothing has changed");
    if !daemon.admin().node()?.view.is_quorate {
        text += "; this partition has no quorum, so its configuration may be outdated";
    }
    tell(daemon, Outcome::Unchanged, &text, "each node", as_json)
}

fn tell(
    daemon: &Daemon,
    outcome: Outcome,
    done: &str,
    who: &str,
    as_json: bool,
) -> Result<Exit, Failure> {
    const CHANGE_MAX: Duration = Duration::from_secs(10);
    let is_changing = |state: &NodeState| {
        state
            .quorum
            .as_ref()
            .is_some_and(|quorum| quorum.is_changing)
    };
    let state = wait_for_ring(daemon, CHANGE_MAX, |state| !is_changing(state))?;
    let unstored = "the nodes have not stored the new votes yet: see `corosyncctl quorum explain`";
    let votes_wait_for = if is_changing(&state) {
        Some(unstored.to_owned())
    } else {
        state.quorum.and_then(|quorum| quorum.obstacle)
    };
    let waits_for = state.removal_waits_for;
    let restart_needed = state.host.config.restart_needed;
    let mut message = done.to_owned();
    if !waits_for.is_empty() {
        message = format!("{message}; {}", findings::waits_for(&waits_for));
    }
    if !restart_needed.is_empty() {
        message = format!(
            "{message}; {who} needs a restart for {}",
            restart_needed.join(", ")
        );
    }
    if let Some(obstacle) = &votes_wait_for {
        message = format!("{message}\nthe votes of the file are not in effect yet: {obstacle}");
    }
    Report {
        waits_for,
        restart_needed,
        votes_wait_for,
        ..Report::new(outcome, message)
    }
    .print(as_json)
}

/// Reloads the configuration on all nodes and waits for the result.
pub(super) fn reload(daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    // A daemon that does not answer at all gets no command, whose outcome would be unknown.
    daemon.admin().node()?;
    if let Err(error) = daemon.admin().run(&Command::Reload) {
        let unknown = "some nodes may have applied their configuration: see `corosyncctl doctor`";
        let rejected = "a node rejected its configuration";
        return tell_failure(daemon, error, rejected, unknown, as_json);
    }
    let done = if daemon.admin().node()?.removal_waits_for.is_empty() {
        "applied"
    } else {
        "accepted"
    };
    tell_applied(
        daemon,
        &format!("all members of the ring have {done} their configuration"),
        "this node",
        as_json,
    )
}

/// The node's state as soon as it `is_reached`, or else after the time `limit`. Without quorum,
/// the node may be waiting for leases, so their length is added.
pub(super) fn wait(
    daemon: &Daemon,
    limit: Duration,
    is_reached: impl Fn(&NodeState) -> bool,
) -> Result<NodeState, Failure> {
    let until = Instant::now() + limit;
    loop {
        let state = daemon.admin().node()?;
        let leases = if state.view.is_quorate {
            Duration::ZERO
        } else {
            Duration::from_millis(state.ring.token_timeout_ms)
        };
        if is_reached(&state) || Instant::now() >= until + leases {
            return Ok(state);
        }
        thread::sleep(Duration::from_millis(50));
    }
}

/// The same for a state that only messages of the ring can bring about.
pub(super) fn wait_for_ring(
    daemon: &Daemon,
    limit: Duration,
    is_reached: impl Fn(&NodeState) -> bool,
) -> Result<NodeState, Failure> {
    let state = daemon.admin().node()?;
    if is_reached(&state) {
        return Ok(state);
    }
    wait(daemon, limit + stall_max(&state), is_reached)
}

/// How long silent members can stall the ring: one peer timeout to evict the first, and one for
/// another that fails while the next ring forms.
pub(super) fn stall_max(state: &NodeState) -> Duration {
    2 * Duration::from_millis(state.ring.peer_timeout_ms)
}

/// How long quorum may take. It is announced when the leases of lost nodes have expired.
pub(super) const LEASES_MAX: Duration = Duration::from_secs(120);

/// Waits until clients are told that this partition has quorum.
pub(super) fn await_quorum(daemon: &Daemon) -> Result<(), Failure> {
    if wait_for_ring(daemon, LEASES_MAX, |state| state.view.is_quorate)?
        .view
        .is_quorate
    {
        return Ok(());
    }
    let text = "the change was made, but this partition still has no quorum: see `corosyncctl \
                quorum explain`";
    Err(Failure::with_code(text, Exit::NotQuorate as u8))
}
