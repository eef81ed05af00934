//! `corosyncctl claims` and `leader`: who holds and waits for what.

use std::{
    io,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use clap::Args;
use corosync_client::session::{
    Call, ClaimKind, ClaimQuery, Claims, ErrorKind, Session, SessionError, SessionOptions, Watched,
};

use super::{
    Exit, complain,
    lock::failure,
    print,
    style::{Text, heading, plain},
};
use crate::{
    Failure,
    local_daemon::{ANSWER_MIN, Daemon},
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Only locks, elections or registry entries.
    #[arg(long, value_parser = ["lock", "election", "entry"])]
    kind: Option<String>,

    /// The names of this user instead of your own, or `*` for those of all users.
    #[arg(long, value_name = "USER")]
    owner: Option<String>,

    /// Print the list again whenever it changes, and an error whenever this node cannot tell.
    #[arg(long)]
    watch: bool,

    /// Only names that begin like this.
    #[arg(long, conflicts_with = "name")]
    prefix: Option<String>,

    /// Only this name.
    name: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Leader {
    /// The election of this user instead of your own.
    #[arg(long, value_name = "USER")]
    owner: Option<String>,

    /// The name of the election.
    name: String,
}

/// `EX_UNAVAILABLE` of sysexits.h.
const NO_LEADER: u8 = 69;

pub(super) fn leader(options: &Leader, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let session = open(daemon, options.owner.clone())?;
    let Some(leader) = ask(daemon, || session.leader(&options.name))? else {
        let text = format!("the election {:?} has no leader", options.name);
        return Err(Failure::with_code(text, NO_LEADER));
    };
    let line = if leader.value.is_empty() {
        format!("process {} on node {}\n", leader.pid, leader.node)
    } else {
        // Another user's value must not control the terminal, or pass for several lines.
        leader.value.replace(api::is_unprintable, " ") + "\n"
    };
    print(as_json, &leader, &line)?;
    Ok(Exit::Done)
}

pub(super) fn run(options: &Options, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let session = open(daemon, options.owner.clone())?;
    let is_chosen = |kind: &ClaimKind| options.kind.as_deref() == Some(kind.name());
    let query = ClaimQuery {
        name: options.name.clone(),
        kind: ClaimKind::ALL.iter().copied().find(is_chosen),
        prefix: options.prefix.clone().unwrap_or_default(),
        ..ClaimQuery::default()
    };
    let show = |list: Claims| print(as_json, &list, &page(&list).to_string());
    if options.watch {
        for list in session.watch_claims(query) {
            match list.map_err(failure)? {
                Watched::Known(list) => show(list)?,
                Watched::Unknown(reason) => {
                    complain(as_json, crate::ErrorCode::OutcomeUnknown, &reason);
                }
            }
        }
    } else {
        show(ask(daemon, || session.claims(query.clone()))?)?;
    }
    Ok(Exit::Done)
}

fn open(daemon: &Daemon, owner: Option<String>) -> io::Result<Session> {
    Session::with(SessionOptions {
        owner,
        instance: daemon.instance().map(str::to_owned),
        ..SessionOptions::default()
    })
}

/// Repeats a call while the daemon is busy, until the timeout.
fn ask<T: Send + 'static>(daemon: &Daemon, call: impl Fn() -> Call<T>) -> Result<T, Failure> {
    let start = Instant::now();
    loop {
        let (sender, receiver) = mpsc::channel();
        let attempt = call();
        thread::spawn(move || drop(sender.send(attempt.wait())));
        let answer = receiver.recv_timeout(daemon.timeout().max(ANSWER_MIN));
        match answer.unwrap_or(Err(SessionError::NoAnswer)) {
            Err(SessionError::Refused(error))
                if error.kind == ErrorKind::Busy && start.elapsed() < daemon.timeout() =>
            {
                thread::sleep(Duration::from_millis(100));
            }
            answer => return answer.map_err(failure),
        }
    }
}

fn page(list: &Claims) -> Text {
    let names = [
        "KIND", "OWNER", "NAME", "STATE", "NODE", "PID", "TOKEN", "VALUE",
    ];
    let rows = list.claims.iter().map(|claim| {
        vec![
            plain(claim.kind),
            plain(&claim.owner),
            plain(&claim.name),
            plain(claim.state),
            plain(claim.node),
            plain(claim.pid),
            claim.token.map_or_else(|| plain("-"), plain),
            plain(claim.value.escape_debug()),
        ]
    });
    let mut page = Text::default();
    page.table(std::iter::once(heading(&names)).chain(rows));
    if let Some(obstacle) = &list.obstacle {
        page.gap();
        page.line([plain(format_args!("No lock is granted here: {obstacle}"))]);
    }
    page
}
