//! The output of `bench interfaces`, as Markdown tables.

use std::time::{Duration, Instant};

use super::{cases::Case, rows::Peer};
use crate::units::{ratio, readable, time};

pub(super) struct Report {
    lines: Vec<Line>,
    start: Instant,
}

struct Line {
    case: Case,
    /// The error says why the case has failed.
    outcome: Result<Figures, String>,
}

pub(super) struct Figures {
    /// Ours, and the peer's if there is one.
    pub(super) medians: Vec<Duration>,
    /// The memory of our daemon on the probe's node afterwards.
    pub(super) resident_bytes: u64,
}

impl Report {
    pub(super) fn begin() -> Self {
        println!("{HEADING}");
        Self {
            lines: Vec::new(),
            start: Instant::now(),
        }
    }

    /// Prints the line at once.
    pub(super) fn add(&mut self, case: Case, outcome: Result<Figures, String>) {
        let line = Line { case, outcome };
        println!("{}", line.text());
        self.lines.push(line);
    }

    /// Withdraws the figures of the last lines.
    pub(super) fn fail_last(&mut self, count: usize, reason: &str) {
        for line in self.lines.iter_mut().rev().take(count) {
            line.outcome = Err(reason.to_owned());
        }
    }

    /// Prints the summaries. Returns whether no case has failed.
    pub(super) fn finish(self) -> bool {
        println!("\n## Growth from the small to the large input\n");
        println!(
            "| operation | input | as | input grows by | our time | the peer's time | our daemon's MiB |"
        );
        println!("|---|---|---|--:|--:|--:|--:|");
        for large in &self.lines {
            let small = self.lines.iter().find(|it| large.case.enlarges(&it.case));
            if let Some(text) = small.and_then(|small| large.growth(small)) {
                println!("{text}");
            }
        }
        println!("\n## The ten worst rows\n\n{HEADING}");
        for line in self.worst().iter().take(10) {
            println!("{}", line.text());
        }
        let failed: Vec<_> = self.lines.iter().filter(|it| it.outcome.is_err()).collect();
        if !failed.is_empty() {
            println!("\n## Failed rows\n\n{HEADING}");
            failed.iter().for_each(|line| println!("{}", line.text()));
        }
        println!(
            "\n{} rows in {} s: {} slower than their peer, {} failed.",
            self.lines.len(),
            self.start.elapsed().as_secs(),
            self.lines
                .iter()
                .filter(|it| it.ratio() > Some(1.0))
                .count(),
            failed.len()
        );
        failed.is_empty()
    }

    /// The lines with a ratio, the highest first.
    fn worst(&self) -> Vec<&Line> {
        let mut rated: Vec<_> = self
            .lines
            .iter()
            .filter_map(|line| Some((line.ratio()?, line)))
            .collect();
        rated.sort_by(|one, other| other.0.total_cmp(&one.0));
        rated.into_iter().map(|(_, line)| line).collect()
    }
}

impl Line {
    fn ratio(&self) -> Option<f64> {
        match self.outcome.as_ref().ok()?.medians[..] {
            [ours, theirs] => Some(ours.div_duration_f64(theirs)),
            _ => None,
        }
    }

    fn text(&self) -> String {
        let case = self.case;
        let medians = match &self.outcome {
            Ok(figures) => &figures.medians,
            Err(reason) => return format!("| {case} | FAILED | | | {reason} |"),
        };
        let shown = |side| {
            let median: Option<&Duration> = medians.get(side);
            median.map_or_else(String::new, |it| time(it.as_secs_f64() * 1e6))
        };
        let ratio = self.ratio().map(ratio).unwrap_or_default();
        let peer = match case.peer() {
            Some(Peer::Corosync) => "corosync",
            Some(Peer::Etcd) => "etcd",
            Some(Peer::Libcpg) => "libcpg",
            None => "none",
        };
        format!(
            "| {case} | {} | {} | {ratio} | {peer} |",
            shown(0),
            shown(1)
        )
    }

    fn growth(&self, small: &Self) -> Option<String> {
        let (before, after) = (small.outcome.as_ref().ok()?, self.outcome.as_ref().ok()?);
        let factor = |side: usize| {
            Some(readable(
                after
                    .medians
                    .get(side)?
                    .div_duration_f64(before.medians[side]),
            ))
        };
        let (from, case) = (small.case.size, self.case);
        Some(format!(
            "| {} | {from} to {} {} | {} | {} | {} | {} | {} to {} |",
            case.row.name,
            case.size,
            case.section.unit,
            case.user_name(),
            // A probe that is alone in its group is one member.
            readable(f64::from(case.size) / f64::from(from.max(1))),
            factor(0)?,
            factor(1).unwrap_or_default(),
            before.resident_bytes >> 20,
            after.resident_bytes >> 20
        ))
    }
}

const HEADING: &str =
    "| operation | input | as | ours | the peer's | ratio | peer |\n|---|---|---|--:|--:|--:|---|";

#[cfg(test)]
mod tests {
    use super::{super::cases::chosen, *};

    /// The small and the large case of one row, with these medians in milliseconds.
    fn report(medians: [[u64; 2]; 2]) -> Report {
        let mut report = Report::begin();
        for (case, pair) in chosen(&["tracked".to_owned()]).into_iter().zip(medians) {
            let figures = Figures {
                medians: pair.map(Duration::from_millis).into(),
                resident_bytes: u64::from(case.size) << 20,
            };
            report.add(case, Ok(figures));
        }
        report
    }

    #[test]
    fn the_worst_row_has_the_highest_ratio_and_growth_compares_each_side_with_itself() {
        let report = report([[1, 4], [30, 20]]);
        assert_eq!(
            report.worst()[0].text(),
            "| cmap: set a tracked key | 100 trackers | root only | 30.0 ms | 20.0 ms | 1.50 | corosync |"
        );
        assert_eq!(
            report.lines[1].growth(&report.lines[0]).as_deref(),
            Some(
                "| cmap: set a tracked key | 1 to 100 trackers | root only | 100 | 30.0 | 5.00 | 1 to 100 |"
            )
        );
    }

    #[test]
    fn a_failed_row_fails_the_run_and_a_slow_one_does_not() {
        assert!(report([[9, 1], [9, 1]]).finish());
        let mut failed = report([[1, 9], [1, 9]]);
        failed.fail_last(1, "refused");
        assert!(!failed.finish());
    }
}
