//! `corosyncctl report`: the history as an HTML page, with a timeline that has one row per node.
//!
//! The page is self-contained. It has the texts of `corosyncctl history`, and no keys.

mod lanes;

use std::{fmt::Write, fs, path::PathBuf};

use clap::Args;
use diagnosis::{Diagnosis, Facts, Incident, printable};
use jiff::{Timestamp, tz::TimeZone};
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
    fs::write(&report.file, page.html())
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

// Writing to a string cannot fail.
impl Page<'_> {
    fn html(&self) -> String {
        let Diagnosis {
            names,
            incidents,
            notes,
            now_ms,
            ..
        } = self.diagnosis;
        let name = self.facts.members.local.cluster_name.as_deref();
        let title = name.map_or_else(
            || "Cluster history".to_owned(),
            |name| format!("History of cluster {}", escaped(name)),
        );
        let [since, until] = [self.since_ms, *now_ms].map(|time| self.time(time, "%Y-%m-%d %H:%M"));
        let zone = TimeZone::system()
            .iana_name()
            .map(|name| format!(" ({})", escaped(name)))
            .unwrap_or_default();
        let legend: String = State::ALL
            .iter()
            .map(|(_, class, words)| format!("<span class=\"{class}\"><i></i>{words}</span>"))
            .collect();
        format!(
            include_str!("html_report/page.html"),
            style = include_str!("html_report/page.css"),
            script = include_str!("html_report/page.js"),
            title = title,
            period = format_args!("{since} to {until}"),
            zone = self.time(*now_ms, "UTC%:z") + &zone,
            node = escaped(&names.label(self.facts.members.local.node)),
            chart = self.chart(),
            legend = legend,
            count = count(incidents.len(), "incident"),
            incidents = incidents
                .iter()
                .map(|incident| self.incident(incident))
                .collect::<String>(),
            notes = notes
                .iter()
                .map(|note| format!("<p class=\"faint\">{}</p>\n", with_code(note)))
                .collect::<String>(),
            events = self.events(),
        )
    }

    fn incident(&self, incident: &Incident) -> String {
        let problem = &incident.problem;
        let start = incident.start_ms;
        let class = if incident.is_planned {
            "stopped"
        } else {
            "unplanned"
        };
        let time = self.time(start, "%Y-%m-%d %H:%M:%S");
        let end = incident.end_ms.unwrap_or(self.diagnosis.now_ms);
        let mut html = format!(
            "<article class=\"{class}\"><p><time>{time}</time> <button data-at=\"{start}\" \
             data-until=\"{end}\">show</button></p><p><b>{}</b></p>",
            with_code(&sentence(&problem.text))
        );
        let evidence = problem
            .evidence
            .iter()
            .map(|text| ("faint", sentence(text)));
        let effects = incident
            .effects
            .iter()
            .map(|effect| ("effect", sentence(&effect.text)));
        for (class, text) in evidence.chain(effects).chain(
            (!problem.advice.text.is_empty()).then(|| ("remedy", problem.advice.text.clone())),
        ) {
            let _ = write!(html, "<p class=\"{class}\">{}</p>", with_code(&text));
        }
        html + "</article>\n"
    }

    fn events(&self) -> String {
        let mut html = String::new();
        let names = &self.diagnosis.names;
        for (event, nodes) in merged(&self.diagnosis.events) {
            let time = self.time(event.time_ms.cast_signed(), "%m-%d %H:%M:%S%.3f");
            let node = escaped(&names.list(&nodes));
            let text = with_code(&names.add_to(&event.text));
            let class = if event.is_warning {
                " class=\"warning\""
            } else {
                ""
            };
            let _ = writeln!(
                html,
                "<tr{class}><td>{time}</td><td>{node}</td><td>{text}</td></tr>"
            );
        }
        html
    }

    /// The chart spans the events, with a margin on both sides. The script positions the bars and
    /// labels the ticks.
    fn chart(&self) -> String {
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
        let mut svg = format!(
            "<svg id=\"picture\" height=\"{height}\" data-begin=\"{begin}\" data-end=\"{end}\" \
             data-offset=\"{offset}\">\n"
        );
        let y = height - 8;
        svg += &format!("<line y2=\"100%\"/><text dx=\"6\" y=\"{y}\" data-tick=\"\"/>\n")
            .repeat(TICKS);
        let percent = |time: i64| {
            time.saturating_sub(begin) as f64 * 100.0 / end.saturating_sub(begin) as f64
        };
        for (lane, (node, bars)) in lanes.iter().enumerate() {
            for &Bar { state, from, to } in bars {
                let Some((_, class, words)) = State::ALL.iter().find(|(other, ..)| *other == state)
                else {
                    continue;
                };
                let (y, height) = if state == State::NewRing {
                    (54, 7)
                } else {
                    (26, 26)
                };
                let x = percent(from);
                let width = percent(to) - percent(from);
                let y = lane * LANE + y;
                let [start, stop] = [from, to].map(|time| self.time(time, "%H:%M:%S%.3f"));
                let _ = writeln!(
                    svg,
                    "<rect class=\"{class}\" x=\"{x:.3}%\" width=\"{:.3}%\" y=\"{y}\" \
                     height=\"{height}\" data-from=\"{from}\" data-to=\"{to}\"><title>{words}: \
                     {start} to {stop}</title></rect>",
                    width.max(0.1)
                );
            }
            let y = lane * LANE + 20;
            let name = escaped(&names.label(*node));
            let _ = writeln!(svg, "<text class=\"name\" x=\"6\" y=\"{y}\">{name}</text>");
        }
        svg + "</svg>"
    }

    fn time(&self, unix_ms: i64, format: &str) -> String {
        time_in(TimeZone::fixed(self.offset), unix_ms, format)
    }
}

/// Escapes text from other nodes for HTML.
fn escaped(text: &str) -> String {
    printable(text)
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

/// The same, with commands between backticks as code.
fn with_code(text: &str) -> String {
    let mut html = String::new();
    for (index, part) in escaped(text).split('`').enumerate() {
        if index % 2 == 0 {
            html += part;
        } else {
            html += &format!("<code>{part}</code>");
        }
    }
    html
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_other_machines_cannot_add_elements() {
        assert_eq!(escaped("<b a=\"1\">&\n"), "&lt;b a=&quot;1&quot;&gt;&amp; ");
        assert_eq!(with_code("see `ss <`"), "see <code>ss &lt;</code>");
    }
}
