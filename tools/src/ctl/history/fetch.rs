//! Gets the event logs of the nodes: from the daemon, or from this node's files.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    fs, io,
    path::Path,
    time::Duration,
};

use corosync_client::admin::{Client, ClientError, Event};

use super::{Names, Row, shown};
use crate::Failure;

/// The event logs of some nodes.
#[derive(Debug, Default)]
pub(super) struct EventLogs {
    /// The rows of each node in its own order.
    pub(super) rows: Vec<Row>,
    /// Members that have not answered.
    missing: Vec<u32>,
    /// These are this node's files, because its daemon is not running.
    is_offline: bool,
    /// Nodes whose earlier events are missing, and when their remaining events start.
    begins: BTreeMap<u32, i64>,
}

/// The daemon answers within seconds.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Gets all rows from this time on, in milliseconds since 1970.
pub(super) fn logs(since: i64, state_dir: &Path, instance: Option<&str>) -> Result<EventLogs, Failure> {
    match Client::new(instance, ANSWER_MAX).history(since.max(0).cast_unsigned()) {
        Ok(members) => {
            let cut = members.states().filter(|state| state.events_omitted);
            let begins = cut
                .filter_map(|state| Some((state.node, state.events.first()?.time_ms.cast_signed())))
                .collect();
            let rows = members.states().flat_map(|state| &state.events).map(row).collect();
            Ok(EventLogs { rows, missing: members.missing, is_offline: false, begins })
        }
        Err(ClientError::NotRunning { .. }) => {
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

fn row(event: &Event) -> Row {
    Row {
        time: event.time_ms.cast_signed(),
        on: event.node,
        ring: event.ring.map(|ring| ring.to_string()),
        message: event.message,
        kind: event.kind.to_string(),
        warning: event.is_warning,
        nodes: event.nodes.clone(),
        link: event.link,
        cause: event.cause.map(|cause| cause.to_string()),
        members: event.members.clone(),
        lasted_ms: event.lasted_ms.map(u64::cast_signed),
        clock_moved_ms: event.clock_moved_ms,
        text: event.text.clone(),
    }
}

/// Parses the rows in a text. Anything else is skipped, such as a last line truncated by a crash.
fn rows(text: &str) -> impl Iterator<Item = Row> {
    text.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .map(|event| row(&event))
        .filter(|row| row.on > 0)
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
