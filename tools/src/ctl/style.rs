//! Text for people: colours, aligned tables and wrapped lines.
//!
//! [`Text`] prints with escape sequences. [`super::print`] removes them unless the output is a
//! terminal that wants colour.

use std::{
    fmt::{self, Display},
    io::{self, IsTerminal as _},
};

use anstyle::{AnsiColor, Style};
use ratatui::crossterm::terminal;

/// What a piece of text means, and so how it looks. The words must carry the meaning without it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Tone {
    Plain,
    Strong,
    Faint,
    Good,
    Warning,
    Bad,
}

/// A piece of a line.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Span {
    pub(super) text: String,
    pub(super) tone: Tone,
}

/// Lines of text.
#[derive(Clone, Debug, Default)]
pub(super) struct Text(pub(super) Vec<Vec<Span>>);

impl Tone {
    /// Control characters become spaces: text from other nodes and from clients must not inject
    /// terminal escapes.
    pub(super) fn of(self, text: impl Display) -> Span {
        Span {
            text: text.to_string().replace(api::is_unprintable, " "),
            tone: self,
        }
    }

    fn style(self) -> Style {
        match self {
            Self::Plain => Style::new(),
            Self::Strong => Style::new().bold(),
            Self::Faint => Style::new().dimmed(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default().bold(),
        }
    }
}

/// Text without a colour.
pub(super) fn plain(text: impl Display) -> Span {
    Tone::Plain.of(text)
}

/// The first row of a table.
pub(super) fn heading(names: &[&str]) -> Vec<Span> {
    names.iter().map(|name| Tone::Strong.of(name)).collect()
}

impl Text {
    /// Adds a line.
    pub(super) fn line(&mut self, spans: impl IntoIterator<Item = Span>) {
        self.0.push(spans.into_iter().collect());
    }

    /// Adds an empty line, unless the text is empty.
    pub(super) fn gap(&mut self) {
        if self.0.last().is_some_and(|line| !line.is_empty()) {
            self.line([]);
        }
    }

    /// Adds rows with aligned columns. The last cell of a row does not widen its column.
    pub(super) fn table(&mut self, rows: impl IntoIterator<Item = Vec<Span>>) {
        let mut rows: Vec<Vec<Span>> = rows.into_iter().collect();
        for row in &mut rows {
            while row.pop_if(|cell| cell.text.is_empty()).is_some() {}
        }
        for column in 0..rows.iter().map(Vec::len).max().unwrap_or(0) {
            let inner = rows.iter_mut().filter(|row| column + 1 < row.len());
            let cells: Vec<&mut Span> = inner.filter_map(|row| row.get_mut(column)).collect();
            let width = cells
                .iter()
                .map(|cell| cell.text.chars().count())
                .max()
                .unwrap_or(0);
            for cell in cells {
                cell.text = format!("{:<width$}  ", cell.text);
            }
        }
        self.0.append(&mut rows);
    }

    /// Ends each longer line with an ellipsis, if its last span has room for one.
    pub(super) fn clipped(mut self, width: usize) -> Self {
        for line in self.0.iter_mut().filter(|line| length(line) > width) {
            let Some((last, before)) = line.split_last_mut() else {
                continue;
            };
            if let Some(room) = width.checked_sub(length(before) + 3) {
                last.text = last.text.chars().take(room).chain("...".chars()).collect();
            }
        }
        self
    }

    /// Replaces the end of a longer text by a line that says how much is missing.
    pub(super) fn at_most(mut self, lines: usize) -> Self {
        if self.0.len() > lines.max(2) {
            let rest = self.0.split_off(lines.max(2) - 1).len();
            self.line([Tone::Faint.of(format_args!("... and {rest} more"))]);
        }
        self
    }

    /// Continues the lines with those of `right`, which start in this column.
    pub(super) fn put_beside(&mut self, column: usize, right: Self) {
        self.0.resize(self.0.len().max(right.0.len()), Vec::new());
        for (line, rest) in self.0.iter_mut().zip(right.0) {
            line.push(plain(" ".repeat(column.saturating_sub(length(line)))));
            line.extend(rest);
        }
    }

    /// The length of the longest line.
    pub(super) fn width(&self) -> usize {
        self.0.iter().map(|line| length(line)).max().unwrap_or(0)
    }

    /// Breaks the last span of each long line between words, and continues below its start.
    pub(super) fn wrapped(&self, width: usize) -> Self {
        let mut text = Self::default();
        for line in &self.0 {
            let Some((last, before)) = line
                .split_last()
                .filter(|(_, before)| length(before) <= width / 2)
            else {
                text.line(line.clone());
                continue;
            };
            let indent = length(before);
            let mut start = before.to_vec();
            let mut words = Vec::new();
            let mut used = indent;
            for word in last.text.split(' ') {
                if used + word.chars().count() > width && !words.is_empty() {
                    text.line(start.into_iter().chain([last.tone.of(words.join(" "))]));
                    start = vec![plain(" ".repeat(indent))];
                    words = Vec::new();
                    used = indent;
                }
                used += word.chars().count() + 1;
                words.push(word);
            }
            text.line(start.into_iter().chain([last.tone.of(words.join(" "))]));
        }
        text
    }
}

impl Display for Text {
    /// Lines are wrapped for a terminal only, so that `grep` finds whole sentences.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let size = io::stdout()
            .is_terminal()
            .then(terminal::size)
            .and_then(Result::ok);
        let width = size
            .map(|(columns, _)| usize::from(columns))
            .filter(|&columns| columns > 0);
        for line in self.wrapped(width.unwrap_or(usize::MAX)).0 {
            for Span { text, tone } in line {
                write!(f, "{0}{text}{0:#}", tone.style())?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

fn length(spans: &[Span]) -> usize {
    spans.iter().map(|span| span.text.chars().count()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &Text) -> Vec<String> {
        text.0
            .iter()
            .map(|line| line.iter().map(|span| span.text.as_str()).collect())
            .collect()
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell_and_lines_end_without_spaces() {
        let mut text = Text::default();
        let row = |cells: &[&str]| cells.iter().map(plain).collect();
        text.table([
            heading(&["A", "LONG", "C"]),
            row(&["one", "1", ""]),
            row(&["b", "a long remark"]),
        ]);
        assert_eq!(
            lines(&text),
            ["A    LONG  C", "one  1", "b    a long remark"]
        );
    }

    #[test]
    fn a_long_line_continues_below_its_last_column() {
        let mut text = Text::default();
        text.line([plain("Why: "), plain("one two three four")]);
        assert_eq!(
            lines(&text.wrapped(15)),
            ["Why: one two", "     three four"]
        );
    }

    #[test]
    fn text_cannot_bring_escapes_of_its_own() {
        let mut text = Text::default();
        text.line([Tone::Good.of("a\x1b[2J\nb")]);
        assert_eq!(text.to_string(), "\x1b[32ma [2J b\x1b[0m\n");
    }
}
