//! The table of differences in `differences.md`, as a judge.

use std::fs;

use super::sequence::Call;

pub(super) struct AcceptedDifferences(Vec<Row>);

/// The code spans of a row's first and last cell.
struct Row {
    /// Empty for a row that is about any call.
    functions: Vec<String>,
    /// Lines with one of these texts may differ.
    lines: Vec<String>,
    /// If they do, later calls may differ as well.
    has_lasting_effect: bool,
}

pub(super) enum Judgement {
    Same,
    Accepted,
    /// The rest of the sequence cannot be compared.
    Diverged,
    Unlisted,
}

impl AcceptedDifferences {
    pub(super) fn read() -> Self {
        let page = fs::read_to_string(PAGE).expect("read the page");
        let table = page
            .lines()
            .skip_while(|line| !line.starts_with("| call |"));
        let rows = table.skip(2).take_while(|line| line.starts_with('|'));
        Self(rows.map(Row::parse).collect())
    }

    pub(super) fn judge(&self, call: &Call, theirs: &[String], ours: &[String]) -> Judgement {
        if theirs == ours {
            return Judgement::Same;
        }
        let mut theirs = theirs.to_vec();
        let mut ours = ours.to_vec();
        for row in self.0.iter().filter(|row| row.applies_to(call)) {
            let is_listed = |line: &mut String| {
                let line = format!("{}: {line}", call.text);
                row.lines.iter().any(|text| line.contains(text))
            };
            let listed_theirs: Vec<_> = theirs.extract_if(.., is_listed).collect();
            let listed_ours: Vec<_> = ours.extract_if(.., is_listed).collect();
            if row.has_lasting_effect && listed_theirs != listed_ours {
                return Judgement::Diverged;
            }
        }
        if theirs == ours {
            Judgement::Accepted
        } else {
            Judgement::Unlisted
        }
    }
}

impl Row {
    fn parse(line: &str) -> Self {
        let cells: Vec<&str> = line.trim_matches('|').split('|').collect();
        let last = cells[cells.len() - 1];
        let spans = |cell: &str| {
            cell.split('`')
                .skip(1)
                .step_by(2)
                .map(str::to_owned)
                .collect()
        };
        Self {
            functions: spans(cells[0]),
            lines: spans(last),
            has_lasting_effect: last.contains("later calls"),
        }
    }

    fn applies_to(&self, call: &Call) -> bool {
        let mut names = self.functions.iter();
        self.functions.is_empty()
            || names.any(|name| name.trim_start_matches("corosync_") == call.function())
    }
}

const PAGE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/differences.md"
);
