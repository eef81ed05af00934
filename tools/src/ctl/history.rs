//! `corosyncctl history`: incidents and events, merged from the event logs of all nodes.
//!
//! The local daemon collects the logs. If it is not running, only this node's log is read, from the state directory.

mod degradations;
mod explain;
mod fetch;
mod incidents;
mod merge_logs;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    io::{self, Write as _},
    path::PathBuf,
    thread,
    time::Duration,
};

use clap::Args;
use jiff::{Span, Timestamp, ZonedDateTime, civil, tz::TimeZone};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Exit, print};
use crate::{Failure, local_daemon::Daemon, node_list, say};

#[derive(Args, Debug)]
pub(super) struct History {
    #[command(flatten)]
    pub(super) period: Period,

    /// Show events up to this time, in the same forms as --since.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,

    /// Then print new events as they happen, until interrupted. With --json, print only these, one object on each line.
    #[arg(long, short, conflicts_with = "until")]
    follow: bool,
}

/// Which part of the history is shown, and from where.
#[derive(Args, Debug)]
pub(super) struct Period {
    /// Show events since this time: `today`, `yesterday`, `30m`, `7d`, `1 hour ago`, or a local time such as `05:40`
    /// or `2026-11-20 02:00`.
    #[arg(long, value_name = "TIME", default_value = "yesterday", value_parser = time)]
    since: Timestamp,

    /// The state directory to read if the daemon is not running.
    #[arg(long, value_name = "DIRECTORY", default_value = "/var/lib/corosync")]
    state_dir: PathBuf,
}

/// One event, as a daemon has written it. Daemons of other versions may add fields.
#[derive(Clone, Debug, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(default)]
pub(super) struct Row {
    /// Milliseconds since 1970.
    pub(super) time: i64,
    /// The node that recorded it.
    pub(super) on: u32,
    /// The ring that was installed last, for example `1.4c`.
    pub(super) ring: Option<String>,
    /// The number of messages delivered in this ring before the event.
    pub(super) message: u64,
    /// The kind of event.
    pub(super) kind: String,
    /// Whether an administrator should act.
    pub(super) warning: bool,
    /// The nodes that the event concerns. For a ring: the members of the previous ring that it lacks.
    pub(super) nodes: Vec<u32>,
    pub(super) link: Option<u8>,
    /// The cause in one word.
    pub(super) cause: Option<String>,
    /// For a ring: its members.
    pub(super) members: Vec<u32>,
    /// For a pause: its duration.
    pub(super) lasted_ms: Option<i64>,
    /// For a wall-clock step: how far the clock moved forward, in milliseconds.
    pub(super) clock_moved_ms: Option<i64>,
    /// The event as a sentence without its subject.
    pub(super) text: String,
}

impl Row {
    pub(super) fn cause(&self) -> &str {
        self.cause.as_deref().unwrap_or_default()
    }

    /// The event as these nodes have seen it.
    fn line(&self, names: &Names, nodes: &[u32]) -> String {
        format!("{}  {}: {}", shown(self.time, "%H:%M:%S%.3f"), names.list(nodes), printable(&self.text))
    }
}

/// A failure with its cause and effects.
#[derive(Clone, Debug, Eq, PartialEq, Serialize)]
pub(super) struct Incident {
    /// When it began, in milliseconds since 1970.
    pub(super) time: i64,
    /// The nodes where it started.
    pub(super) nodes: Vec<u32>,
    /// The cause in one word.
    pub(super) cause: String,
    /// The cause in a sentence.
    pub(super) text: String,
    /// Its consequences, as sentences.
    pub(super) effects: Vec<String>,
}

/// The names of nodes, as far as they are known.
#[derive(Clone, Debug, Default)]
pub(super) struct Names(BTreeMap<u32, String>);

impl Names {
    /// `node 3 (gamma)`.
    pub(super) fn label(&self, node: u32) -> String {
        format!("node {}", self.short(node))
    }

    /// `node 3 (gamma)`, `nodes 1 (alpha) and 2 (beta)`.
    pub(super) fn list<'a>(&self, nodes: impl IntoIterator<Item = &'a u32>) -> String {
        let nodes: Vec<String> = nodes.into_iter().map(|&node| self.short(node)).collect();
        match nodes.as_slice() {
            [] => "no node".to_owned(),
            [node] => format!("node {node}"),
            [others @ .., last] => format!("nodes {} and {last}", others.join(", ")),
        }
    }

    /// Adds node names to a sentence from another node that mentions nodes by id.
    pub(super) fn complete(&self, text: &str) -> String {
        let text = printable(text);
        let (mut out, mut rest) = (String::new(), text.as_str());
        while let Some(offset) = rest.find(NODE) {
            let (before, after) = rest.split_at(offset + NODE.len());
            let digits = after.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(after.len());
            let (number, later) = after.split_at(digits);
            out += before;
            out += &number.parse().map_or_else(|_| number.to_owned(), |node| self.short(node));
            rest = later;
        }
        out + rest
    }

    fn short(&self, node: u32) -> String {
        self.0.get(&node).map_or_else(|| node.to_string(), |name| format!("{node} ({name})"))
    }
}

/// The text that precedes a node id in a sentence.
const NODE: &str = "node ";

/// The merged history of the cluster.
#[derive(Debug)]
pub(super) struct Timeline {
    pub(super) since: Timestamp,
    until: Option<Timestamp>,
    pub(super) names: Names,
    /// Newest first.
    pub(super) incidents: Vec<Incident>,
    /// In order.
    pub(super) rows: Vec<Row>,
    /// Why event logs are missing, in sentences.
    pub(super) notes: Vec<String>,
}

impl Timeline {
    /// Fetches and merges the event logs of all nodes.
    pub(super) fn take(period: &Period, daemon: &Daemon) -> Result<Self, Failure> {
        let logs = fetch::logs(period.since.as_millisecond(), &period.state_dir, daemon.instance())?;
        // Without a daemon, only node ids are known.
        let nodes = daemon.cmap().ok().and_then(|map| node_list::nodes(&map).ok()).unwrap_or_default();
        let named = nodes.into_iter().filter_map(|(node, settings)| Some((node, settings.name?)));
        let names = Names(named.collect());
        let mut notes = logs.notes(&names);
        let (rows, clocks) = merge_logs::merge(logs.rows);
        notes.extend(clocks.into_iter().map(|(node, ahead)| {
            let (by, way) = (duration(ahead.abs()), if ahead > 0 { "ahead" } else { "behind" });
            format!("The clock of {} was {by} {way}. Its times are corrected here.", names.label(node))
        }));
        Ok(Self {
            since: period.since,
            until: None,
            incidents: incidents::incidents(&rows, &names),
            names,
            rows,
            notes,
        })
    }

    fn text(&self) -> String {
        let mut out = String::new();
        let minute = |time: Timestamp| shown(time.as_millisecond(), "%Y-%m-%d %H:%M");
        let since = minute(self.since)
            + &self.until.map(|until| format!(" until {}", minute(until))).unwrap_or_default();
        // Writing to a string cannot fail.
        let _ = match self.incidents.len() {
            0 => writeln!(out, "No incidents since {since}."),
            1 => writeln!(out, "One incident since {since}:"),
            count => writeln!(out, "{count} incidents since {since}, newest first:"),
        };
        for incident in self.incidents.iter().take(INCIDENTS_SHOWN) {
            let _ = writeln!(out, "\n{}  {}", shown(incident.time, "%Y-%m-%d %H:%M:%S"), incident.text);
            for effect in &incident.effects {
                let _ = writeln!(out, "                     {effect}");
            }
        }
        if let Some(more) = self.incidents.len().checked_sub(INCIDENTS_SHOWN).filter(|more| *more > 0) {
            let _ = writeln!(out, "\n... and {more} older ones; use --json to see all.");
        }
        let notes: String = self.notes.iter().map(|note| format!("\n{note}")).collect();
        if !notes.is_empty() {
            let _ = writeln!(out, "{notes}");
        }
        out + &self.listing()
    }

    /// All events in order. An event that several nodes saw at the same time is shown as one line.
    fn listing(&self) -> String {
        let (mut out, mut day) = (String::new(), String::new());
        let mut rows = self.rows.iter().peekable();
        while let Some(row) = rows.next() {
            let mut nodes = vec![row.on];
            while let Some(next) = rows.next_if(|next| is_same(row, next) && !nodes.contains(&next.on)) {
                nodes.push(next.on);
            }
            let today = shown(row.time, "%A, %Y-%m-%d");
            if today != day {
                let _ = writeln!(out, "\n{today}");
                day = today;
            }
            let _ = writeln!(out, "{}", row.line(&self.names, &nodes));
        }
        out
    }

    fn json(&self) -> Value {
        json!({
            "since": self.since.to_string(),
            "incidents": self.incidents,
            "notes": self.notes,
            "events": self.rows,
        })
    }
}

/// Incidents that are shown as text.
const INCIDENTS_SHOWN: usize = 20;

/// Identical rows from several nodes within this time are merged into one line.
const SAME_MS: i64 = 2_000;

/// How often `--follow` asks for new events. Each time, all members read their event logs.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);

/// It also sees the events of a node whose clock is this many milliseconds behind.
const FOLLOW_MARGIN_MS: i64 = 600_000;

pub(super) fn run(history: &History, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let since = Timestamp::now().as_millisecond() - FOLLOW_MARGIN_MS;
    let recent = || fetch::logs(since, &history.period.state_dir, daemon.instance()).map(|logs| logs.rows);
    // An event between the two queries is shown twice rather than never.
    let known = history.follow.then(recent).transpose()?;
    let mut timeline = Timeline::take(&history.period, daemon)?;
    if let Some(until) = history.until.map(Timestamp::as_millisecond) {
        // An incident keeps its later effects.
        timeline.incidents.retain(|incident| incident.time <= until);
        timeline.rows.retain(|row| row.time <= until);
    }
    timeline.until = history.until;
    if !(as_json && history.follow) {
        print(as_json, &timeline.json(), &timeline.text())?;
    }
    known.map_or(Ok(Exit::Done), |known| follow(known, recent, &timeline.names, as_json))
}

/// Prints each row once that is not `known`, with the time of its own node. Ends only if it cannot write.
fn follow(
    known: Vec<Row>,
    recent: impl Fn() -> Result<Vec<Row>, Failure>,
    names: &Names,
    as_json: bool,
) -> Result<Exit, Failure> {
    let (mut known, mut has_failed) = (BTreeSet::from_iter(known), false);
    loop {
        thread::sleep(FOLLOW_INTERVAL);
        // The daemon may be restarting.
        let mut rows = recent().inspect(|_| has_failed = false).unwrap_or_else(|failure| {
            if !std::mem::replace(&mut has_failed, true) {
                say(&format!("corosyncctl: {}; trying again", failure.message));
            }
            Vec::new()
        });
        rows.retain(|row| known.insert(row.clone()));
        rows.sort_by_key(|row| row.time);
        for row in rows {
            let line = if as_json { json!(row).to_string() } else { row.line(names, &[row.on]) };
            writeln!(io::stdout(), "{line}")?;
        }
    }
}

fn is_same(row: &Row, next: &Row) -> bool {
    next.text == row.text && next.time - row.time <= SAME_MS
}

/// A local time. An out-of-range time is shown as a number.
pub(super) fn shown(milliseconds: i64, format: &str) -> String {
    match Timestamp::from_millisecond(milliseconds) {
        Ok(time) => time.to_zoned_datetime(TimeZone::system()).strftime(format).to_string(),
        Err(_) => milliseconds.to_string(),
    }
}

/// A time span in the two largest units that matter.
pub(super) fn duration(milliseconds: i64) -> String {
    let seconds = milliseconds / 1_000;
    match seconds {
        0..10 => format!("{}.{} s", seconds, milliseconds % 1_000 / 100),
        10..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min {} s", seconds / 60, seconds % 60),
        7_200..172_800 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Removes control characters: the text comes from other nodes and must not inject terminal escapes.
pub(super) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Capitalises the first letter.
fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Parses the options `--since` and `--until`.
fn time(text: &str) -> Result<Timestamp, &'static str> {
    time_at(text, &ZonedDateTime::now())
        .ok_or("expected today, yesterday, a span such as 30m, 7d or \"1 hour ago\", or a time such as 05:40 or 2026-11-20 02:00")
}

fn time_at(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let local = |time: civil::DateTime| time.to_zoned_datetime(now.time_zone().clone()).ok();
    let clock = civil::Time::strptime("%H:%M", text).or(civil::Time::strptime("%H:%M:%S", text));
    let time = match (text, text.parse(), clock) {
        ("today", ..) => now.start_of_day().ok()?,
        ("yesterday", ..) => now.yesterday().ok()?.start_of_day().ok()?,
        (_, Ok(time), _) => local(time)?,
        (.., Ok(time)) if time <= now.time() => local(now.date().to_datetime(time))?,
        (.., Ok(time)) => local(now.date().yesterday().ok()?.to_datetime(time))?,
        _ => now.checked_sub(text.parse::<Span>().ok()?.abs()).ok()?,
    };
    Some(time.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_is_a_day_a_span_or_a_time() {
        let now: civil::DateTime = "2026-11-20T08:30".parse().expect("a time");
        let now = now.to_zoned_datetime(TimeZone::UTC).expect("it exists");
        let since = |text| time_at(text, &now).map(|time| time.to_string());
        assert_eq!(since("yesterday").as_deref(), Some("2026-11-19T00:00:00Z"));
        assert_eq!(since("today").as_deref(), Some("2026-11-20T00:00:00Z"));
        assert_eq!(since("90m").as_deref(), Some("2026-11-20T07:00:00Z"));
        assert_eq!(since("2d").as_deref(), Some("2026-11-18T08:30:00Z"));
        assert_eq!(since("2026-11-19 23:15").as_deref(), Some("2026-11-19T23:15:00Z"));
        assert_eq!(since("1 hour ago").as_deref(), Some("2026-11-20T07:30:00Z"));
        assert_eq!(since("05:40").as_deref(), Some("2026-11-20T05:40:00Z"));
        assert_eq!(since("23:10:05").as_deref(), Some("2026-11-19T23:10:05Z"));
        assert_eq!(["last week", "5x", "", "2000000000d"].map(since), [None, None, None, None]);
    }

    #[test]
    fn nodes_in_a_sentence_get_their_names() {
        let names = Names([(3, "gamma".to_owned())].into());
        assert_eq!(names.complete("node 3 and node 4, this node"), "node 3 (gamma) and node 4, this node");
        assert_eq!(names.complete("the node 3"), "the node 3 (gamma)");
    }

    #[test]
    fn durations_have_units_that_fit() {
        let shown = [700, 12_345, 303_000, 7_800_000, 400_000_000].map(duration);
        assert_eq!(shown, ["0.7 s", "12 s", "5 min 3 s", "2 h 10 min", "4 days"]);
    }
}
