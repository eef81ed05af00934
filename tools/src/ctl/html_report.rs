//! `corosyncctl report`: the history as an HTML page, with a timeline that has one row per node.
//!
//! The page is self-contained. It has the texts of `corosyncctl history`, and no keys.

mod lanes;

use std::{fs, ops::Range, path::PathBuf};

use clap::Args;
use diagnosis::{Diagnosis, Facts, Incident, printable};
use jiff::{Timestamp, tz::TimeZone};
use maud::{DOCTYPE, Markup, PreEscaped, html};
use serde::Serialize;

use self::lanes::{Bar, State};
use super::{
    Exit,
    findings::{count, time_in},
    history::{Period, merged, sentence},
    print,
};
use crate::{Failure, local_daemon::Daemon};

#[derive(Args, Debug)]
pub(super) struct Report {
    /// The HTML file to write. An existing file is replaced.
    file: PathBuf,

    #[command(flatten)]
    period: Period,
}

#[derive(Serialize)]
struct Written<'a> {
    file: String,
    incidents: &'a [Incident],
}

/// What the page is made of.
struct Page<'a> {
    facts: &'a Facts,
    diagnosis: &'a Diagnosis,
    since_ms: i64,
    /// The present offset from UTC. All times have it, because the script knows no rules for
    /// daylight saving time.
    offset: jiff::tz::Offset,
}

/// The height of a node's row in the chart, in pixels.
const LANE: usize = 64;

/// The largest number of time labels below the chart.
const TICKS: usize = 8;

pub(super) fn run(report: &Report, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let (facts, diagnosis) = report.period.take(daemon)?;
    let file = report.file.display().to_string();
    let offset = TimeZone::system().to_offset(Timestamp::now());
    let page = Page {
        facts: &facts,
        diagnosis: &diagnosis,
        since_ms: report.period.since.as_millisecond(),
        offset,
    };
    fs::write(&report.file, page.html().into_string())
        .map_err(|error| Failure::new(format_args!("cannot write {file}: {error}")))?;
    let text = format!(
        "wrote {file} with {}\n",
        count(diagnosis.incidents.len(), "incident")
    );
    print(
        as_json,
        &Written {
            file,
            incidents: &diagnosis.incidents,
        },
        &text,
    )?;
    Ok(Exit::Done)
}

impl Page<'_> {
    fn html(&self) -> Markup {
        let title = match &self.facts.members.local.cluster_name {
            Some(name) => format!("History of cluster {}", printable(name)),
            None => "Cluster history".to_owned(),
        };
        let Diagnosis {
            incidents, notes, ..
        } = self.diagnosis;
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width";
                    title { (title) }
                    style { (PreEscaped(include_str!("html_report/page.css"))) }
                }
                body {
                    header { h1 { (title) } p.faint { (self.subtitle()) } }
                    figure { (self.chart()) (caption()) }
                    section {
                        h2 { (count(incidents.len(), "incident")) }
                        div {
                            @for incident in incidents { (self.incident(incident)) }
                            @for note in notes { p.faint { (with_code(note)) } }
                        }
                    }
                    section { h2 { "Events of all nodes" } div { (self.events()) } }
                    script { (PreEscaped(include_str!("html_report/page.js"))) }
                }
            }
        }
    }

    fn subtitle(&self) -> String {
        let now_ms = self.diagnosis.now_ms;
        let [since, until] = [self.since_ms, now_ms].map(|time| self.time(time, "%Y-%m-%d %H:%M"));
        let node = self.diagnosis.names.label(self.facts.members.local.node);
        let offset = self.time(now_ms, "UTC%:z");
        let zone = TimeZone::system()
            .iana_name()
            .map(|name| format!(" ({name})"))
            .unwrap_or_default();
        format!("{since} to {until}, collected on {node}. All times are {offset}{zone}.")
    }

    fn incident(&self, incident: &Incident) -> Markup {
        let problem = &incident.problem;
        let class = if incident.is_planned {
            "stopped"
        } else {
            "unplanned"
        };
        let end = incident.end_ms.unwrap_or(self.diagnosis.now_ms);
        html! {
            article class=(class) {
                p {
                    time { (self.time(incident.start_ms, "%Y-%m-%d %H:%M:%S")) } " "
                    button data-at=(incident.start_ms) data-until=(end) { "show" }
                }
                p { b { (with_code(&sentence(&problem.text))) } }
                @for text in &problem.evidence { p.faint { (with_code(&sentence(text))) } }
                @for it in &incident.effects { p.effect { (with_code(&sentence(&it.text))) } }
                @if !problem.advice.text.is_empty() {
                    p.remedy { (with_code(&problem.advice.text)) }
                }
            }
        }
    }

    fn events(&self) -> Markup {
        let names = &self.diagnosis.names;
        html! {
            table {
                @for (event, nodes) in merged(&self.diagnosis.events) {
                    tr class=[event.is_warning.then_some("warning")] {
                        td { (self.time(event.time_ms.cast_signed(), "%m-%d %H:%M:%S%.3f")) }
                        td { (printable(&names.list(&nodes))) }
                        td { (with_code(&names.add_to(&event.text))) }
                    }
                }
            }
        }
    }

    /// The chart spans the events, with a margin on both sides. The script positions the bars and
    /// labels the ticks.
    fn chart(&self) -> Markup {
        let Diagnosis {
            events,
            incidents,
            names,
            now_ms,
            ..
        } = self.diagnosis;
        // A stall that has not ended has no event yet.
        let stalled_until = self.facts.members.local.ring.stalled_ms.map(|_| *now_ms);
        let times = events
            .iter()
            .map(|event| event.time_ms.cast_signed())
            .chain(incidents.iter().map(|it| it.start_ms))
            .chain(stalled_until);
        let (first, last) = times
            .clone()
            .min()
            .zip(times.max())
            .unwrap_or((self.since_ms, *now_ms));
        let margin = last.saturating_sub(first) / 20 + 1_000;
        let begin = first.saturating_sub(margin);
        let end = last.saturating_add(margin);
        let lanes = lanes::lanes(self.facts, self.diagnosis, begin);
        let height = lanes.len() * LANE + 28;
        let offset = i64::from(self.offset.seconds()) * 1_000;
        html! {
            svg #picture height=(height) data-begin=(begin) data-end=(end) data-offset=(offset) {
                @for _ in 0..TICKS {
                    line y2="100%" {}
                    text dx="6" y=(height - 8) data-tick="" {}
                }
                @for (lane, (node, bars)) in lanes.iter().enumerate() {
                    @for bar in bars { (self.bar(bar, lane * LANE, begin..end)) }
                    text.name x="6" y=(lane * LANE + 20) { (names.label(*node)) }
                }
            }
        }
    }

    /// A bar in the row that begins `top` pixels down, in a chart that spans `shown`.
    fn bar(&self, bar: &Bar, top: usize, shown: Range<i64>) -> Markup {
        let percent = |time: i64| {
            time.saturating_sub(shown.start) as f64 * 100.0
                / shown.end.saturating_sub(shown.start) as f64
        };
        let (_, class, words) = State::ALL
            .iter()
            .find(|(state, ..)| *state == bar.state)
            .expect("all states are listed");
        let (y, height) = if bar.state == State::NewRing {
            (54, 7)
        } else {
            (26, 26)
        };
        let x = percent(bar.from);
        let width = (percent(bar.to) - x).max(0.1);
        let [start, stop] = [bar.from, bar.to].map(|time| self.time(time, "%H:%M:%S%.3f"));
        html! {
            rect class=(class) x=(format!("{x:.3}%")) width=(format!("{width:.3}%"))
                y=(top + y) height=(height) data-from=(bar.from) data-to=(bar.to) {
                title { (words) ": " (start) " to " (stop) }
            }
        }
    }

    fn time(&self, unix_ms: i64, format: &str) -> String {
        time_in(TimeZone::fixed(self.offset), unix_ms, format)
    }
}

fn caption() -> Markup {
    html! {
        figcaption {
            p.legend {
                @for (_, class, words) in State::ALL { span class=(class) { i {} (words) } }
            }
            p {
                span.faint { "Scroll to zoom, drag to pan." } " "
                button data-zoom="0.5" { "+" } " "
                button data-zoom="2" { "−" } " "
                button #all { "all" }
            }
        }
    }
}

/// Text from other nodes, with commands between backticks as code.
fn with_code(text: &str) -> Markup {
    html! {
        @for (index, part) in printable(text).split('`').enumerate() {
            @if index % 2 == 0 { (part) } @else { code { (part) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_other_machines_cannot_add_elements() {
        let html = |text| with_code(text).into_string();
        assert_eq!(html("<b a=\"1\">&\n"), "&lt;b a=&quot;1&quot;&gt;&amp; ");
        assert_eq!(html("see `ss <`"), "see <code>ss &lt;</code>");
    }
}
