//! `corosyncctl history`: incidents and events, merged from the event logs of all nodes.
//!
//! The local daemon collects the logs. If it is not running, only this node's log is read, from the
//! state directory.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
    path::PathBuf,
    thread,
    time::Duration,
};

use clap::Args;
use corosync_client::admin::Event;
use diagnosis::{Diagnosis, Facts, Incident, Names, diagnose};
use jiff::{Span, Timestamp, ZonedDateTime, civil};
use serde::Serialize;

use super::{
    Exit,
    facts::{Scope, gather, pacemaker},
    findings::{count, details, event_line, local_time},
    print,
    style::{Text, Tone, plain},
};
use crate::{Failure, local_daemon::Daemon, say};

#[derive(Args, Debug)]
pub(super) struct History {
    #[command(flatten)]
    pub(super) period: Period,

    /// Show events up to this time, in the same forms as --since.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Timestamp>,

    /// Then print new events as they happen, until interrupted. With --json, print only these, one
    /// object on each line.
    #[arg(long, short, conflicts_with = "until")]
    follow: bool,
}

/// Which part of the history is shown, and from where.
#[derive(Args, Debug)]
pub(super) struct Period {
    /// Show events since this time: `today`, `yesterday`, `30m`, `7d`, `1 hour ago`, a local
    /// time such as `05:40` or `2026-11-20 02:00`, or one with an offset such as
    /// `2026-11-20T01:00:00Z`.
    #[arg(long, value_name = "TIME", default_value = "yesterday", value_parser = time)]
    pub(super) since: Timestamp,

    /// The state directory to read if the daemon is not running.
    #[arg(long, value_name = "DIRECTORY", default_value = "/var/lib/corosync")]
    state_dir: PathBuf,
}

impl Period {
    /// The facts, and their diagnosis with the incidents and events of this period.
    pub(super) fn take(&self, daemon: &Daemon) -> Result<(Facts, Diagnosis), Failure> {
        let pacemaker = pacemaker::ask(daemon);
        let mut facts = self.gather(
            daemon,
            self.since.checked_sub(LEAD_IN).unwrap_or(self.since),
        )?;
        facts.pacemaker = pacemaker.wait();
        let mut diagnosis = diagnose(&facts);
        if facts.pacemaker.is_none() && pacemaker::is_expected(daemon) {
            let note =
                "No answer from Pacemaker on this node, so fencing and resources are missing.";
            diagnosis.notes.push(note.to_owned());
        }
        let since = self.since.as_millisecond();
        diagnosis
            .incidents
            .retain(|incident| incident.end_ms.is_none_or(|end| end >= since));
        diagnosis
            .events
            .retain(|event| event.time_ms.cast_signed() >= since);
        Ok((facts, diagnosis))
    }

    fn gather(&self, daemon: &Daemon, since: Timestamp) -> Result<Facts, Failure> {
        gather(
            daemon,
            Scope::History {
                since,
                state_dir: &self.state_dir,
            },
        )
    }
}

/// The part of a diagnosis that is about the past.
#[derive(Serialize)]
struct Timeline {
    since_ms: i64,
    until_ms: Option<i64>,
    names: Names,
    incidents: Vec<Incident>,
    notes: Vec<String>,
    events: Vec<Event>,
    #[serde(skip)]
    is_original: bool,
}

/// Incidents that are shown as text.
const INCIDENTS_SHOWN: usize = 20;

/// Identical events of several nodes within this time are one line.
const SAME_MS: u64 = 100;

/// Events of this time before a period are judged, too, because they may have its causes.
const LEAD_IN: Duration = Duration::from_secs(3_600);

/// How often `--follow` asks for new events. Each time, all members read their event logs.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(2);

/// It also sees the events of a node whose clock is this far behind.
const FOLLOW_MARGIN: Duration = Duration::from_secs(600);

pub(super) fn run(history: &History, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    if history
        .until
        .is_some_and(|until| until < history.period.since)
    {
        return Err(Failure::with_code(
            "--until is earlier than --since, which is yesterday by default",
            2,
        ));
    }
    let since = Timestamp::now() - FOLLOW_MARGIN;
    let recent = || {
        Ok(history
            .period
            .gather(daemon, since)?
            .members
            .states()
            .flat_map(|state| state.events.clone())
            .collect())
    };
    // An event between the two queries is shown twice rather than never.
    let known = history.follow.then(recent).transpose()?;
    let (facts, diagnosis) = history.period.take(daemon)?;
    let Diagnosis {
        names,
        mut incidents,
        notes,
        mut events,
        ..
    } = diagnosis;
    let until_ms = history.until.map(Timestamp::as_millisecond);
    if let Some(until) = until_ms {
        // An incident keeps its later effects.
        incidents.retain(|incident| incident.start_ms <= until);
        events.retain(|event| event.time_ms.cast_signed() <= until);
    }
    let timeline = Timeline {
        since_ms: history.period.since.as_millisecond(),
        until_ms,
        names,
        incidents,
        notes,
        events,
        is_original: facts.original.is_some(),
    };
    if !(as_json && history.follow) {
        print(as_json, &timeline, &timeline.text().to_string())?;
    }
    known.map_or(Ok(Exit::Done), |known: Vec<Event>| {
        follow(&known, recent, &timeline.names, as_json)
    })
}

impl Timeline {
    fn text(&self) -> Text {
        let mut text = Text::default();
        let minute = |time| local_time(time, "%Y-%m-%d %H:%M");
        let until = self
            .until_ms
            .map(|until| format!(" until {}", minute(until)));
        let since = minute(self.since_ms) + &until.unwrap_or_default();
        text.line([match self.incidents.len() {
            0 if self.is_original => {
                plain("Incidents are not known: the original corosync records none. `corosyncctl doctor` shows its counters.")
            }
            0 => Tone::Good.of(format_args!("No incidents since {since}.")),
            number => plain(format_args!(
                "{} since {since}, newest first:",
                count(number, "incident")
            )),
        }]);
        for Incident {
            start_ms,
            is_planned,
            problem,
            effects,
            ..
        } in self.incidents.iter().take(INCIDENTS_SHOWN)
        {
            let tone = if *is_planned { Tone::Strong } else { Tone::Bad };
            let time = local_time(*start_ms, "%Y-%m-%d %H:%M:%S  ");
            text.gap();
            text.line([plain(&time), tone.of(sentence(&problem.text))]);
            details(
                &mut text,
                time.len(),
                problem,
                effects.iter().map(|effect| effect.text.as_str()),
            );
        }
        text.gap();
        if let Some(more @ 1..) = self.incidents.len().checked_sub(INCIDENTS_SHOWN) {
            text.line([plain(format_args!(
                "... and {more} older ones; use --json to see all."
            ))]);
        }
        self.notes.iter().for_each(|note| text.line([plain(note)]));
        self.list_events(&mut text);
        text.0.pop_if(|line| line.is_empty());
        text
    }

    /// Adds all events in order. An event that several nodes saw at the same time is one line.
    fn list_events(&self, text: &mut Text) {
        let mut day = String::new();
        for (event, nodes) in merged(&self.events) {
            let today = local_time(event.time_ms.cast_signed(), "%A, %Y-%m-%d");
            if today != day {
                text.gap();
                text.line([Tone::Strong.of(&today)]);
                day = today;
            }
            text.line(event_line(event, &self.names, &nodes));
        }
    }
}

/// The events, each with the nodes that have recorded it at about the same time.
pub(super) fn merged(events: &[Event]) -> Vec<(&Event, Vec<u32>)> {
    let mut lines: Vec<(&Event, Vec<u32>)> = Vec::new();
    let mut latest = BTreeMap::<&str, usize>::new();
    let mut last_line_of = BTreeMap::<u32, usize>::new();
    for event in events {
        // The lines must keep the order in which each node has recorded its events.
        let can_join = |&line: &usize| {
            event.time_ms.abs_diff(lines[line].0.time_ms) <= SAME_MS
                && last_line_of.get(&event.node) < Some(&line)
        };
        let same = latest.get(event.text.as_str()).copied().filter(can_join);
        let line = same.unwrap_or_else(|| {
            lines.push((event, Vec::new()));
            lines.len() - 1
        });
        lines[line].1.push(event.node);
        latest.insert(&event.text, line);
        last_line_of.insert(event.node, line);
    }
    lines
}

/// Prints each event once that is not `known`, with the time of its own node. Ends only if it
/// cannot write.
fn follow(
    known: &[Event],
    recent: impl Fn() -> Result<Vec<Event>, Failure>,
    names: &Names,
    as_json: bool,
) -> Result<Exit, Failure> {
    let identity = |event: &Event| {
        (
            event.node,
            event.run,
            event.monotonic_ms,
            event.text.clone(),
        )
    };
    let mut known = known.iter().map(identity).collect::<BTreeSet<_>>();
    let mut has_failed = false;
    loop {
        thread::sleep(FOLLOW_INTERVAL);
        // The daemon may be restarting.
        let mut events = recent()
            .inspect(|_| has_failed = false)
            .unwrap_or_else(|failure| {
                if !std::mem::replace(&mut has_failed, true) {
                    say(&format!("corosyncctl: {}; trying again", failure.message));
                }
                Vec::new()
            });
        events.retain(|event| known.insert(identity(event)));
        events.sort_by_key(|event| event.time_ms);
        for event in events {
            let json = || serde_json::to_string(&event).unwrap_or_default() + "\n";
            let line = if as_json {
                json()
            } else {
                Text(vec![event_line(&event, names, &[event.node])]).to_string()
            };
            write!(anstream::stdout(), "{line}")?;
        }
    }
}

/// A text of the diagnosis with a capital letter and a full stop.
pub(super) fn sentence(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(letters)
        .chain(['.'])
        .collect()
}

/// Parses the options `--since` and `--until`.
fn time(text: &str) -> Result<Timestamp, &'static str> {
    time_at(text, &ZonedDateTime::now()).ok_or(
        "expected today, yesterday, a span such as 30m, 7d or \"1 hour ago\", or a time such as \
         05:40, 2026-11-20 02:00 or 2026-11-20T01:00:00Z",
    )
}

fn time_at(text: &str, now: &ZonedDateTime) -> Option<Timestamp> {
    let text = text.trim();
    // First, because the parser of local times ignores an offset.
    if let Ok(time) = text.parse() {
        return Some(time);
    }
    let local = |time: civil::DateTime| time.to_zoned_datetime(now.time_zone().clone()).ok();
    let clock = civil::Time::strptime("%H:%M", text).or(civil::Time::strptime("%H:%M:%S", text));
    let time = match (text, text.parse(), clock) {
        ("now", ..) => now.clone(),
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
    use jiff::tz::TimeZone;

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
        assert_eq!(
            since("2026-11-19 23:15").as_deref(),
            Some("2026-11-19T23:15:00Z")
        );
        assert_eq!(since("1 hour ago").as_deref(), Some("2026-11-20T07:30:00Z"));
        assert_eq!(since("05:40").as_deref(), Some("2026-11-20T05:40:00Z"));
        assert_eq!(since("23:10:05").as_deref(), Some("2026-11-19T23:10:05Z"));
        for text in [
            "2026-11-19T23:15:00Z",
            "2026-11-19T23:15:00.000Z ",
            "2026-11-20T01:15:00+02:00",
            "2026-11-20 01:15:00+0200",
        ] {
            assert_eq!(
                since(text).as_deref(),
                Some("2026-11-19T23:15:00Z"),
                "{text}"
            );
        }
        assert_eq!(since("now").as_deref(), Some("2026-11-20T08:30:00Z"));
        assert_eq!(
            ["last week", "5x", "", "2000000000d"].map(since),
            [None, None, None, None]
        );
    }
}
