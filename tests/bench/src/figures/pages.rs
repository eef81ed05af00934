//! Writes the generated part of `measurements.md`. Text outside the markers is not changed.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// The results of one part of the benchmark.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(super) struct Section {
    /// The text for `measurements.md`.
    pub(super) markdown: String,
    /// File names and SVG texts.
    pub(super) charts: Vec<(String, String)>,
}

/// Each heading, with its results if it has any.
type Sections<'a> = [(&'a str, Option<&'a Section>)];

pub(super) struct Pages {
    root: PathBuf,
}

/// The root of the repository.
pub(super) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

impl Pages {
    /// # Panics
    /// If the page lacks its markers. That is better found before anything is measured.
    pub(super) fn open() -> Self {
        let pages = Self { root: ROOT.into() };
        pages.with(MEASUREMENTS, "");
        pages
    }

    pub(super) fn write(&self, provenance: &str, sections: &Sections) {
        let page = self.with(MEASUREMENTS, &results(provenance, sections));
        fs::write(self.root.join(MEASUREMENTS.0), page).expect("write the page");
        // Charts of earlier runs must not outlive their figures.
        let charts = self.root.join(Path::new(MEASUREMENTS.0).with_extension(""));
        drop(fs::remove_dir_all(&charts));
        fs::create_dir_all(&charts).expect("create the directory of the charts");
        for (name, svg) in sections
            .iter()
            .filter_map(|&(_, section)| section)
            .flat_map(|section| &section.charts)
        {
            fs::write(charts.join(name), svg).expect("write a chart");
        }
    }

    /// The page with this text between its markers.
    fn with(&self, (file, begin): (&str, &str), text: &str) -> String {
        let page = fs::read_to_string(self.root.join(file))
            .unwrap_or_else(|error| panic!("{file}: {error}"));
        replaced(&page, begin, text)
            .unwrap_or_else(|| panic!("{file} lacks the lines {begin} and {END}"))
    }
}

fn results(provenance: &str, sections: &Sections) -> String {
    let mut text = format!("{provenance}\n");
    for (heading, section) in sections {
        text += &format!(
            "\n### {heading}\n\n{}",
            section.map_or("Not measured.\n", |section| &section.markdown)
        );
    }
    text
}

/// The page with this text after the marker `begin`. `None` if it does not have both markers.
fn replaced(page: &str, begin: &str, text: &str) -> Option<String> {
    let start = page.find(begin)? + begin.len();
    let end = start + page[start..].find(END)?;
    Some(format!("{}\n\n{text}\n{}", &page[..start], &page[end..]))
}

/// The page, and the marker before its figures.
const MEASUREMENTS: (&str, &str) = (
    "docs/reference/measurements.md",
    "<!-- figures: results -->",
);
const END: &str = "<!-- /figures -->";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_text_between_the_markers_is_replaced() {
        let page = format!("before\n<!-- a -->\nold\n{END}\nafter\n");
        let expected = format!("before\n<!-- a -->\n\nnew\n\n{END}\nafter\n");
        assert_eq!(replaced(&page, "<!-- a -->", "new\n"), Some(expected));
        assert_eq!(replaced(&page, "<!-- b -->", "new\n"), None);
    }

    #[test]
    fn a_failed_part_is_shown_as_missing_and_the_others_stay() {
        let section = Section {
            markdown: "A table.\n".into(),
            ..Section::default()
        };
        let sections = [("Latency", None), ("Resources", Some(&section))];
        assert_eq!(
            results("Here.", &sections),
            "Here.\n\n### Latency\n\nNot measured.\n\n### Resources\n\nA table.\n"
        );
    }

    #[test]
    fn the_benchmarks_have_only_generated_figures() {
        assert_eq!(
            figures_in("in 7 ms, or (1.5 s); 3 nodes\n```\nping 2 ms\n```\n"),
            ["7 ms", "1.5 s"]
        );
        let text = Pages::open().with(MEASUREMENTS, "");
        // The sections above this heading have the results of the lab's tests.
        let start = text.find("\n## Benchmarks\n").expect("the heading");
        let figures = figures_in(&text[start..]);
        assert!(
            figures.is_empty(),
            "only tests/bench/figures may write these figures: {figures:?}"
        );
    }

    /// Numbers with the unit of a measurement, outside of code blocks.
    fn figures_in(page: &str) -> Vec<String> {
        const UNITS: [&str; 8] = ["us", "µs", "ms", "s", "%", "MiB", "MB/s", "msg/s"];
        let words = page.split("```").step_by(2).flat_map(str::split_whitespace);
        let words: Vec<_> = words
            .map(|word| word.trim_matches(['(', ')', '.', ',', ';', ':', '*']))
            .collect();
        let is_figure = |pair: &&[&str]| {
            pair[0].starts_with(|first: char| first.is_ascii_digit()) && UNITS.contains(&pair[1])
        };
        words
            .windows(2)
            .filter(is_figure)
            .map(|pair| pair.join(" "))
            .collect()
    }
}
