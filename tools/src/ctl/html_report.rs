//! `corosyncctl report`: the history as an HTML page, with a timeline that has one row per node.
//!
//! The page is self-contained. It includes node ids and names and the text of
//! `corosyncctl history`, but no keys.

use std::{collections::BTreeSet, fmt::Write, fs, path::PathBuf};

use clap::Args;
use serde_json::json;

use super::{
    Exit,
    history::{Period, Row, Timeline, printable, shown},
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

/// Width of the chart. `page.js` uses the same value.
const WIDTH: f64 = 1000.0;
/// Height of the row of one node, and of what it shows.
const LANE: usize = 54;
const RING_HEIGHT: usize = 16;
const QUORUM_HEIGHT: usize = 5;
/// Number of time labels below the chart.
const TICKS: u32 = 5;

/// A bar in the chart that spans a period of time.
#[derive(Debug, PartialEq)]
struct Bar {
    /// The row of the node, from 0.
    lane: usize,
    from: i64,
    to: i64,
    class: &'static str,
    colour: Option<String>,
    title: String,
}

pub(super) fn run(report: &Report, daemon: &Daemon, as_json: bool) -> Result<Exit, Failure> {
    let timeline = Timeline::take(&report.period, daemon)?;
    let file = report.file.display();
    fs::write(&report.file, page(&timeline))
        .map_err(|error| Failure::new(format_args!("cannot write {file}: {error}")))?;
    let text = format!("wrote {file} with {} incidents\n", timeline.incidents.len());
    print(as_json, &json!({ "file": report.file, "incidents": timeline.incidents }), &text)?;
    Ok(Exit::Done)
}

fn page(timeline: &Timeline) -> String {
    let since = shown(timeline.since.as_millisecond(), "%Y-%m-%d %H:%M");
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><title>Cluster history since {since}</title>\n\
         <style>{}</style></head><body>\n<h1>Cluster history since {since}</h1>\n<main><section>\n",
        include_str!("html_report/page.css")
    );
    picture(timeline, &mut page);
    page += "</section><section>\n<h2>Incidents, newest first</h2>\n";
    // Writing to a string cannot fail.
    for incident in &timeline.incidents {
        let time = shown(incident.time, "%Y-%m-%d %H:%M:%S");
        let _ = writeln!(
            page,
            "<div class=\"incident\"><p>{time} <button data-at=\"{}\">show</button></p><p><b>{}</b></p>",
            incident.time,
            escaped(&incident.text)
        );
        for effect in &incident.effects {
            let _ = writeln!(page, "<p>{}</p>", escaped(effect));
        }
        page += "</div>\n";
    }
    if timeline.incidents.is_empty() {
        page += "<p>None.</p>\n";
    }
    for note in &timeline.notes {
        let _ = writeln!(page, "<p>{}</p>", escaped(note));
    }
    page += "<h2>Event log</h2>\n<div class=\"events\"><table>\n";
    for row in &timeline.rows {
        let (time, node) = (shown(row.time, "%m-%d %H:%M:%S%.3f"), timeline.names.label(row.on));
        let _ = writeln!(
            page,
            "<tr><td>{time}</td><td>{}</td><td>{}</td></tr>",
            escaped(&node),
            escaped(&row.text)
        );
    }
    page += "</table></div>\n</section></main>\n<script>\n";
    page += include_str!("html_report/page.js");
    page += "</script></body></html>\n";
    page
}

fn picture(timeline: &Timeline, page: &mut String) {
    let rows = &timeline.rows;
    let (Some(first), Some(last)) = (rows.first(), rows.last()) else {
        // The script needs a chart.
        *page +=
            "<svg id=\"picture\" data-begin=\"0\" data-end=\"1\"></svg><button id=\"all\">all</button>\n";
        return;
    };
    // A margin on both sides, so that the first and the last event can be seen.
    let margin = (last.time - first.time) / 50 + 1_000;
    let (begin, end) = (first.time - margin, last.time + margin);
    let nodes: BTreeSet<u32> =
        rows.iter().flat_map(|row| row.members.iter().chain([&row.on])).copied().collect();
    let height = nodes.len() * LANE + 30;
    let _ = writeln!(
        page,
        "<svg id=\"picture\" viewBox=\"0 0 {WIDTH} {height}\" data-begin=\"{begin}\" data-end=\"{end}\">"
    );
    for (lane, &node) in nodes.iter().enumerate() {
        let y = lane * LANE;
        let _ =
            writeln!(page, "<line class=\"lane\" x1=\"0\" x2=\"{WIDTH}\" y1=\"{0}\" y2=\"{0}\"/>", y + LANE);
        for bar in bars(node, lane, rows, end) {
            draw(&bar, begin, end, page);
        }
        let _ =
            writeln!(page, "<text x=\"4\" y=\"{}\">{}</text>", y + 15, escaped(&timeline.names.label(node)));
    }
    for tick in 0..TICKS {
        let part = f64::from(tick) / f64::from(TICKS);
        let time = begin + (end - begin) * i64::from(tick) / i64::from(TICKS);
        let _ = writeln!(
            page,
            "<text x=\"{}\" y=\"{}\" data-tick=\"{part}\">{}</text>",
            part * WIDTH,
            height - 8,
            shown(time, "%m-%d %H:%M:%S")
        );
    }
    *page += "</svg>\n<p><button data-zoom=\"0.5\">+</button> <button data-zoom=\"2\">&minus;</button> \
              <button id=\"all\">all</button> Scroll to zoom, drag to pan.</p>\n\
              <p class=\"legend\">Each ring has a colour. Below it: <span class=\"quorum\" style=\"background:#2a9d4a\">\
              </span>quorum <span style=\"background:#d62828\"></span>no quorum, or a warning <span \
              style=\"background:#f39c12\"></span>paused <span style=\"background:#1d6fd1\"></span>started</p>\n";
}

fn draw(bar: &Bar, begin: i64, end: i64, page: &mut String) {
    let scale = |time: i64| (time - begin) as f64 * WIDTH / (end - begin) as f64;
    let (below, height, least) = match bar.class {
        "ring" | "seen" => (20, RING_HEIGHT, 1.0),
        "paused" => (20, RING_HEIGHT, 3.0),
        "started" | "warning" => (44, 7, 3.0),
        _ => (38, QUORUM_HEIGHT, 1.0),
    };
    let colour = bar.colour.as_ref().map(|colour| format!(" fill=\"{colour}\"")).unwrap_or_default();
    let _ = writeln!(
        page,
        "<rect class=\"{}\"{colour} x=\"{:.2}\" width=\"{:.2}\" y=\"{}\" height=\"{height}\" data-from=\"{}\" \
         data-to=\"{}\" data-least=\"{least}\"><title>{}</title></rect>",
        bar.class,
        scale(bar.from),
        (scale(bar.to) - scale(bar.from)).max(least),
        bar.lane * LANE + below,
        bar.from,
        bar.to,
        escaped(&bar.title)
    );
}

/// What the row of a node shows.
fn bars(node: u32, lane: usize, rows: &[Row], end: i64) -> Vec<Bar> {
    let own: Vec<&Row> = rows.iter().filter(|row| row.on == node).collect();
    let mut bars = if own.is_empty() { seen_rings(node, lane, rows, end) } else { Vec::new() };
    let is_ring = |row: &Row| row.kind == "ring";
    bars.extend(spans(node, &own, rows, end, is_ring).into_iter().map(|(from, to, row)| Bar {
        lane,
        from,
        to,
        class: "ring",
        colour: Some(colour(row)),
        title: format!("{} {}", row.ring.as_deref().unwrap_or_default(), row.text),
    }));
    let is_quorum = |row: &Row| row.kind.starts_with("quorum_");
    bars.extend(spans(node, &own, rows, end, is_quorum).into_iter().map(|(from, to, row)| Bar {
        lane,
        from,
        to,
        class: if row.kind == "quorum_gained" { "quorum" } else { "no-quorum" },
        colour: None,
        title: row.text.clone(),
    }));
    for row in own {
        let class = match row.kind.as_str() {
            "paused" => "paused",
            "started" => "started",
            _ if row.warning => "warning",
            _ => continue,
        };
        // The wait of a damped node lies ahead, and may be cut short.
        let from = row.time - row.lasted_ms.filter(|_| row.kind != "damped").unwrap_or_default();
        bars.push(Bar { lane, from, to: row.time, class, colour: None, title: row.text.clone() });
    }
    bars
}

/// The rows that `begins` selects, each with the time until the next one, or until the daemon exited.
fn spans<'a>(
    node: u32,
    own: &[&'a Row],
    rows: &[Row],
    end: i64,
    begins: impl Fn(&Row) -> bool,
) -> Vec<(i64, i64, &'a Row)> {
    let mut spans = Vec::new();
    let mut open: Option<&Row> = None;
    // If it crashed, the other nodes recorded when.
    let lost = |since: i64, until: i64| {
        let mut others = rows.iter().filter(|row| row.time > since && row.kind == "ring");
        others.find(|row| row.nodes.contains(&node)).map_or(until, |row| row.time.min(until))
    };
    for &row in own {
        let is_end = row.kind == "stopped" || row.kind == "started";
        if is_end || begins(row) {
            if let Some(before) = open.take() {
                let to = if row.kind == "started" { lost(before.time, row.time) } else { row.time };
                spans.push((before.time, to, before));
            }
            open = begins(row).then_some(row);
        }
    }
    if let Some(row) = open {
        let latest = own.last().map_or(row.time, |last| last.time);
        spans.push((row.time, lost(latest, end), row));
    }
    spans
}

/// The rings that others have formed with a node whose own event log is missing.
fn seen_rings(node: u32, lane: usize, rows: &[Row], end: i64) -> Vec<Bar> {
    let mut bars: Vec<Bar> = Vec::new();
    let mut open: Option<&Row> = None;
    let mut close = |from: &Row, to: i64| {
        let title = format!("as seen by other nodes: {}", from.text);
        bars.push(Bar { lane, from: from.time, to, class: "seen", colour: Some(colour(from)), title });
    };
    for row in rows.iter().filter(|row| row.kind == "ring") {
        let is_in = row.members.contains(&node);
        if is_in && open.is_some_and(|open| open.ring == row.ring) || !is_in && !row.nodes.contains(&node) {
            continue;
        }
        if let Some(before) = open.take() {
            close(before, row.time);
        }
        open = is_in.then_some(row);
    }
    if let Some(row) = open {
        close(row, end);
    }
    bars
}

/// Neighbouring rings get different colours, and all nodes show the same one for a ring.
fn colour(row: &Row) -> String {
    let number = row.ring.as_deref().and_then(|ring| ring.rsplit('.').next());
    let number = number.and_then(|number| u64::from_str_radix(number, 16).ok()).unwrap_or_default();
    format!("hsl({} 55% 60%)", number % 1_000 * 34 % 360)
}

/// Escapes text from other nodes for HTML.
fn escaped(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(on: u32, time: i64, kind: &str, members: &[u32], lost: &[u32]) -> Row {
        let (members, nodes, ring) = (members.to_vec(), lost.to_vec(), Some(format!("1.{time}")));
        Row { time, on, kind: kind.to_owned(), ring, members, nodes, ..Row::default() }
    }

    fn spans_of(bars: &[Bar], class: &str) -> Vec<(i64, i64)> {
        bars.iter().filter(|bar| bar.class == class).map(|bar| (bar.from, bar.to)).collect()
    }

    fn log() -> Vec<Row> {
        vec![
            row(1, 100, "ring", &[1, 2, 3], &[]),
            row(2, 100, "ring", &[1, 2, 3], &[]),
            row(2, 110, "quorum_gained", &[], &[]),
            row(1, 500, "ring", &[1, 3], &[2]),
            row(2, 900, "started", &[], &[]),
            row(2, 950, "ring", &[1, 2, 3], &[]),
        ]
    }

    #[test]
    fn a_ring_lasts_until_the_next_one_or_until_the_node_was_lost() {
        let rows = log();
        let bars = bars(2, 1, &rows, 1_000);
        assert_eq!(spans_of(&bars, "ring"), [(100, 500), (950, 1_000)]);
        assert_eq!(spans_of(&bars, "quorum"), [(110, 500)]);
        assert_eq!(spans_of(&bars, "started"), [(900, 900)]);
    }

    #[test]
    fn a_node_without_an_account_is_drawn_as_the_others_have_seen_it() {
        let rows = log();
        assert_eq!(spans_of(&bars(3, 2, &rows, 1_000), "seen"), [(100, 500), (500, 950), (950, 1_000)]);
    }

    #[test]
    fn texts_of_other_machines_cannot_add_elements() {
        assert_eq!(escaped("<b a=\"1\">&\n"), "&lt;b a=&quot;1&quot;&gt;&amp; ");
    }
}
