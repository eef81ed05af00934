//! The probe of locks, elections, the registry and plain requests, for any [`Store`].

use std::{
    sync::mpsc::{RecvTimeoutError, channel},
    thread,
    time::Duration,
};

use clap::Subcommand;

use super::{
    dialogue::{Result, paced, serve},
    http::Http,
    store::{Kind, Query, Store},
};

#[derive(Debug, Subcommand)]
pub(crate) enum Operation {
    /// Keep this node's share of the entries `e0`, `e1` and so on. Node 1 also leads `boss`.
    Background { entries: usize, node: usize },
    /// Send a GET request.
    Get { path: String },
    /// Ask for the state of this node.
    Status,
    /// Ask who leads `boss`.
    Leader,
    /// Ask for one entry.
    Find,
    /// Ask for all entries.
    List { entries: usize },
    /// Open a session, take a lock if asked to, and close it.
    Session {
        #[arg(long)]
        lock: bool,
    },
    /// Claim a name, and release it.
    Claim { kind: Kind },
    /// Let each of these sessions take and release the same lock.
    Contend { sessions: usize },
    /// Add an entry, and wait until each watcher of this prefix has heard of it.
    Watch { prefix: String, watchers: usize },
    /// Add and remove an entry, beside watchers of other names.
    Unwatched { watchers: usize },
}

pub(super) fn run<S: Store>(operation: &Operation) -> Result {
    match *operation {
        Operation::Background { entries, node } => keep_entries::<S>(entries, node),
        Operation::Get { ref path } => {
            let mut http = Http::new(S::SERVER)?;
            serve(|| paced(|| http.fetch(path, None)))
        }
        Operation::Status => ask::<S>(Query::Status, 0),
        Operation::Leader => ask::<S>(Query::Leader("boss"), 1),
        Operation::Find => ask::<S>(Query::Entry("e5"), 1),
        Operation::List { entries } => ask::<S>(Query::Entries("e"), entries),
        Operation::Session { lock } => serve(|| paced(|| open_and_close::<S>(lock))),
        Operation::Claim { kind } => claim::<S>(kind),
        Operation::Contend { sessions } => contend::<S>(sessions),
        Operation::Watch {
            ref prefix,
            watchers,
        } => notify::<S>(prefix, watchers),
        Operation::Unwatched { watchers } => {
            let _watchers = (0..watchers)
                .map(|number| watch::<S>(&format!("other{number}-")))
                .collect::<Result<Vec<_>>>()?;
            claim::<S>(Kind::Entry)
        }
    }
}

fn keep_entries<S: Store>(entries: usize, node: usize) -> Result {
    // One node's limit is too small for 10,000 entries.
    let share = (node - 1..entries).step_by(3);
    let names: Vec<_> = share.map(|number| format!("e{number}")).collect();
    let mut session = S::open()?;
    session.register(&names)?;
    if node == 1 {
        session.claim(Kind::Election, "boss")?;
    }
    let (end, ended) = channel();
    thread::spawn(move || end.send(serve(|| Err("a load has no samples".into()))));
    while let Err(RecvTimeoutError::Timeout) = ended.recv_timeout(RENEWAL_INTERVAL) {
        session.renew()?;
    }
    session.close()
}

/// The answer must have at least so many claims.
fn ask<S: Store>(query: Query<'_>, claims: usize) -> Result {
    let (path, body) = S::request(query);
    let mut http = Http::new(S::SERVER)?;
    let answer = http.fetch(&path, body.as_ref())?;
    let found = memchr::memmem::find_iter(&answer, "\"value\":").count();
    if found < claims {
        return Err(format!("{path}: {found} of {claims} claims").into());
    }
    serve(|| paced(|| http.fetch(&path, body.as_ref())))
}

fn open_and_close<S: Store>(takes_lock: bool) -> Result {
    let mut session = S::open()?;
    if takes_lock {
        session.claim(Kind::Lock, "job")?;
    }
    session.close()
}

fn claim_and_release(session: &mut impl Store, kind: Kind) -> Result {
    session.claim(kind, "job")?;
    session.release()
}

fn claim<S: Store>(kind: Kind) -> Result {
    let mut session = S::open()?;
    serve(|| paced(|| claim_and_release(&mut session, kind)))?;
    session.close()
}

fn contend<S: Store>(count: usize) -> Result {
    let mut sessions = (0..count).map(|_| S::open()).collect::<Result<Vec<_>>>()?;
    let mut take_turns = || {
        thread::scope(|scope| {
            let turns: Vec<_> = sessions
                .iter_mut()
                .map(|session| scope.spawn(|| claim_and_release(session, Kind::Lock)))
                .collect();
            turns
                .into_iter()
                .try_for_each(|turn| turn.join().expect("errors are returned"))
        })
    };
    serve(|| paced(&mut take_turns))?;
    sessions.into_iter().try_for_each(S::close)
}

fn watch<S: Store>(prefix: &str) -> Result<Http> {
    let (path, body) = S::request(Query::Watch(prefix));
    let mut watcher = Http::new(S::SERVER)?;
    watcher.begin(&path, body.as_ref())?;
    watcher.line()?;
    Ok(watcher)
}

fn notify<S: Store>(prefix: &str, count: usize) -> Result {
    let name = format!("{prefix}-new");
    let mut session = S::open()?;
    let mut watchers = (0..count)
        .map(|_| watch::<S>(prefix))
        .collect::<Result<Vec<_>>>()?;
    let mut hear = || -> Result {
        for watcher in &mut watchers {
            let line = watcher.line()?;
            if line.trim_ascii_start().starts_with(b"{\"error\"") {
                return Err(String::from_utf8(line)?.into());
            }
        }
        Ok(())
    };
    serve(|| {
        let took = paced(|| session.claim(Kind::Entry, &name).and_then(|()| hear()))?;
        session.release()?;
        hear()?;
        Ok(took)
    })?;
    session.close()
}

const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);
