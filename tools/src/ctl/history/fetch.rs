//! Gets the event logs of the nodes: from the daemon, or from this node's files.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs,
    io::{self, Read, Write},
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixStream},
    },
    path::Path,
    time::Duration,
};

use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use rustix::process::geteuid;
use serde::Deserialize;

use super::{Names, Row, shown};
use crate::Failure;

/// The event logs of some nodes.
#[derive(Debug, Default)]
pub(super) struct EventLogs {
    /// The rows of each node in its own order.
    pub(super) rows: Vec<Row>,
    /// Members that have not answered.
    missing: Vec<u32>,
    /// The daemon stopped collecting before it had all event logs.
    is_cut: bool,
    /// These are this node's files, because its daemon is not running.
    is_offline: bool,
    /// Nodes whose earlier events are missing, and when their remaining events start.
    begins: BTreeMap<u32, i64>,
}

/// The kind of the row that precedes an event log without its earlier events.
const CUT: &str = "cut";

/// The last line of an answer.
#[derive(Deserialize)]
struct End {
    is_complete: bool,
    missing: Option<Vec<u32>>,
}

/// The daemon answers within seconds.
const ANSWER_MAX: Duration = Duration::from_secs(20);

/// Maximum response size. Anything larger cannot come from a daemon.
const ANSWER_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Gets all rows from this time on, in milliseconds since 1970.
pub(super) fn logs(since: i64, state_dir: &Path, instance: Option<&str>) -> Result<EventLogs, Failure> {
    match ask(since, instance) {
        Ok(answer) => parse(&answer).map_err(Failure::new),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            let directory = state_dir.join("history");
            let (text, is_whole) = read(&directory).map_err(|error| {
                let directory = directory.display();
                Failure::new(format_args!("corosync is not running, and {directory} cannot be read: {error}"))
            })?;
            let mut rows: Vec<Row> = rows(&text).collect();
            let first = rows.first().filter(|first| !is_whole && first.time > since);
            let begins = first.map(|first| (first.on, first.time)).into_iter().collect();
            rows.retain(|row| row.time >= since);
            Ok(EventLogs { rows, is_offline: true, begins, ..EventLogs::default() })
        }
        Err(error) => Err(Failure::new(format_args!("cannot get the history from the daemon: {error}"))),
    }
}

fn ask(since: i64, instance: Option<&str>) -> io::Result<Vec<u8>> {
    let name = instance.map(|instance| format!("{instance}-")).unwrap_or_default() + "corosync-observe";
    let mut stream = UnixStream::connect_addr(&SocketAddr::from_abstract_name(&name)?)?;
    // Any process can bind the name while the daemon is not running.
    let uid = getsockopt(&stream, PeerCredentials)?.uid();
    if uid != 0 && uid != geteuid().as_raw() {
        return Err(io::Error::other(format!("@{name} is held by a process of user {uid}: stop it")));
    }
    stream.set_read_timeout(Some(ANSWER_MAX))?;
    let sent = write!(stream, "GET /history?since={} HTTP/1.1\r\nHost: localhost\r\n\r\n", since.max(0));
    let mut answer = Vec::new();
    let received = stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer);
    // A daemon that refuses does not read the request, but says why.
    if answer.is_empty() {
        sent?;
        received?;
    }
    Ok(answer)
}

/// The event logs in an answer, or the reason why it has none.
fn parse(answer: &[u8]) -> Result<EventLogs, String> {
    let text = String::from_utf8_lossy(answer);
    let (head, body) = text.split_once("\r\n\r\n").ok_or("the daemon did not respond")?;
    if head.split(' ').nth(1) != Some("200") {
        return Err(format!("the daemon refuses to show the history: {}", super::printable(body.trim_end())));
    }
    let end: Option<End> = body.lines().next_back().and_then(|line| serde_json::from_str(line).ok());
    let is_cut = end.as_ref().is_none_or(|end| !end.is_complete);
    let missing = end.and_then(|end| end.missing).unwrap_or_default();
    let (cuts, rows): (Vec<Row>, Vec<Row>) = rows(body).partition(|row| row.kind == CUT);
    let begins = cuts.iter().map(|row| (row.on, row.time)).collect();
    Ok(EventLogs { rows, missing, is_cut, is_offline: false, begins })
}

/// Parses the rows in a text. Anything else is skipped, such as a last line truncated by a crash.
fn rows(text: &str) -> impl Iterator<Item = Row> {
    let row = |line: &str| serde_json::from_str::<Row>(line).ok().filter(|row| row.on > 0 && row.time > 0);
    text.lines().filter_map(row)
}

/// All segments of this node's history, and whether none was removed to make room.
fn read(directory: &Path) -> io::Result<(String, bool)> {
    let mut paths: Vec<_> = fs::read_dir(directory)?.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "jsonl"));
    paths.sort_unstable();
    let is_whole = paths.first().is_none_or(|first| first.file_stem() == Some(OsStr::new("00000001")));
    let mut text = String::new();
    for path in paths {
        text += &String::from_utf8_lossy(&fs::read(path)?);
        text.push('\n');
    }
    Ok((text, is_whole))
}

impl EventLogs {
    /// Caveats about these logs, for the reader.
    pub(super) fn notes(&self, names: &Names) -> Vec<String> {
        let told: BTreeSet<u32> = self.rows.iter().map(|row| row.on).collect();
        let mut notes = Vec::new();
        if self.is_offline {
            notes.push("Corosync is not running here: showing this node's event log only.".to_owned());
        } else {
            notes.push(format!("Event logs from {}.", names.list(&told)));
        }
        if !self.missing.is_empty() {
            notes.push(format!("No response from {}.", names.list(&self.missing)));
        }
        for (&node, &time) in &self.begins {
            let (node, time) = (names.label(node), shown(time, "%Y-%m-%d %H:%M"));
            notes.push(format!(
                "Events of {node} before {time} are omitted because of the size limit. `corosyncctl history` on that node \
                 may go \
                 back further; system.history_bytes limits what it keeps."
            ));
        }
        if self.is_cut {
            notes.push("Event logs of other nodes may be missing: the response was cut short.".to_owned());
        }
        let known: BTreeSet<u32> = names.0.keys().copied().collect();
        let outside: Vec<u32> =
            known.difference(&told).copied().filter(|node| !self.missing.contains(node)).collect();
        if !self.is_offline && !outside.is_empty() {
            let outside = names.list(&outside);
            notes.push(format!("No event log from {outside}: showing only what the other nodes observed."));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_rows_and_says_who_is_missing() {
        let answer = "HTTP/1.1 200 OK\r\nContent-Type: application/jsonl\r\n\r\n\
            {\"time\":5,\"on\":1,\"kind\":\"ring\",\"text\":\"a\",\"later\":true}\n\
            {\"time\":4,\"on\":2,\"kind\":\"cut\",\"text\":\"too many\"}\n\
            {\"time\":6,\"on\":2,\"ki\n\
            {\"is_complete\":true,\"missing\":[3]}\n";
        let logs = parse(answer.as_bytes()).expect("an answer");
        assert_eq!(logs.rows.len(), 1);
        assert!(
            logs.notes(&Names::default()).iter().any(|note| note.starts_with("Events of node 2 before "))
        );
        assert_eq!((logs.rows[0].on, logs.missing, logs.is_cut), (1, vec![3], false));
    }

    #[test]
    fn a_refusal_is_told_with_its_reason() {
        let answer = b"HTTP/1.1 403 Forbidden\r\n\r\nadd a section\n";
        assert!(parse(answer).is_err_and(|error| error.ends_with("add a section")));
        assert!(parse(b"").is_err());
    }
}
