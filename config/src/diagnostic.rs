//! Errors, warnings and notes about a configuration file, each with its position.

use std::{collections::BTreeSet, fmt, path::Path, sync::Arc};

use crate::pasted::is_hidden;

/// A position in a file. Lines and columns start at one; columns count characters.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Location {
    /// File name as given by the user.
    pub file: Arc<str>,
    /// Line number.
    pub line: usize,
    /// Column number, in characters.
    pub column: usize,
}

impl Location {
    /// The first position of a file, for problems of the whole file.
    pub(crate) fn start_of(file: impl AsRef<Path>) -> Self {
        Self {
            file: file.as_ref().to_string_lossy().into(),
            line: 1,
            column: 1,
        }
    }

    /// The position that follows the text `before` on this line.
    pub(crate) fn after(file: &Arc<str>, line: usize, before: &str) -> Self {
        // If the whole file is one line, counting its characters for each position would take
        // seconds.
        let column = if before.len() > 4096 {
            before.len()
        } else {
            before.chars().count()
        };
        Self {
            file: file.clone(),
            line,
            column: column + 1,
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// Severity of a diagnostic.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Severity {
    /// The configuration cannot be used.
    Error,
    /// The configuration can be used, but an administrator should check this.
    Warning,
    /// A setting has no effect, which is harmless.
    Note,
}

/// One problem at one location. Prints as `file:line:column: message`, one line.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Diagnostic {
    /// Position in the file.
    pub location: Location,
    /// Whether it is an error, a warning or a note.
    pub severity: Severity,
    /// The message, in lower case and without a full stop. Contains no control characters.
    pub message: String,
    /// Why the setting does not do what its author has meant, if that is what this is about.
    pub ignored: Option<Ignored>,
}

/// Why a setting has no effect.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Ignored {
    /// It is misspelt, or in the wrong section. corosync ignores it, too.
    Unknown,
    /// Another setting overrides it or is missing, or this daemon lacks the feature.
    Unused,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.severity {
            Severity::Error => "",
            Severity::Warning => "warning: ",
            Severity::Note => "note: ",
        };
        write!(f, "{}: {kind}{}", self.location, self.message)
    }
}

/// All problems of a configuration that cannot be used, sorted by position: at least one error, and
/// the warnings found with it. Prints one line each.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Diagnostics {
    list: Vec<Diagnostic>,
    left_out: usize,
    may_pass: bool,
}

impl Diagnostics {
    /// The problems, sorted by position, with warnings and notes.
    pub fn iter(&self) -> impl Iterator<Item = &Diagnostic> {
        self.list.iter()
    }

    /// Whether a later attempt may succeed without a change to the file: the name server or an
    /// address of this machine is missing, and there is no other error.
    pub fn may_pass(&self) -> bool {
        self.may_pass
    }

    /// Number of problems beyond those that are listed.
    pub fn left_out(&self) -> usize {
        self.left_out
    }

    /// Puts the probable cause of all other problems before them.
    pub(crate) fn explain(&mut self, cause: Diagnostic) {
        self.list.insert(0, cause);
    }
}

impl fmt::Display for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, diagnostic) in self.list.iter().enumerate() {
            let end_of_line = if index == 0 { "" } else { "\n" };
            write!(f, "{end_of_line}{diagnostic}")?;
        }
        if self.left_out > 0
            && let Some(last) = self.list.last()
        {
            write!(
                f,
                "\n{}: and {} more problems",
                last.location, self.left_out
            )?;
        }
        Ok(())
    }
}

impl std::error::Error for Diagnostics {}

/// Collects problems while a configuration is read and checked.
#[derive(Debug, Default)]
pub(crate) struct Report {
    list: Vec<Diagnostic>,
    broken_lines: BTreeSet<(Arc<str>, usize)>,
    errors: usize,
    /// Number of transient errors.
    passing: usize,
    left_out: usize,
}

impl Report {
    /// Maximum number of problems that are listed. The rest is only counted: an invalid file can
    /// have tens of thousands.
    pub(crate) const LEN_MAX: usize = 100;

    /// Adds an error. Ignored on a line with a syntax error, because it is probably a consequence
    /// of it.
    pub(crate) fn error(&mut self, location: &Location, message: impl Into<String>) {
        self.errors += 1;
        if !self
            .broken_lines
            .contains(&(location.file.clone(), location.line))
        {
            self.push(location, Severity::Error, message.into());
        }
    }

    /// Adds a transient error: it depends on the network of this machine, which may not be up yet.
    pub(crate) fn passing_error(&mut self, location: &Location, message: impl Into<String>) {
        self.passing += 1;
        self.error(location, message);
    }

    /// Adds a syntax error, only the first one of each line: the others are mostly consequences.
    /// `message` is called only if the error is listed.
    pub(crate) fn syntax_error(&mut self, location: &Location, message: impl FnOnce() -> String) {
        self.errors += 1;
        if !self
            .broken_lines
            .insert((location.file.clone(), location.line))
        {
            return;
        }
        let message = if self.is_full() {
            String::new()
        } else {
            message()
        };
        self.push(location, Severity::Error, message);
    }

    /// Adds a warning.
    pub(crate) fn warning(&mut self, location: &Location, message: impl Into<String>) {
        self.push(location, Severity::Warning, message.into());
    }

    /// Adds a warning about a setting that has no effect. `corosyncctl doctor` shows these.
    pub(crate) fn ignored(
        &mut self,
        why: Ignored,
        location: &Location,
        message: impl Into<String>,
    ) {
        let index = self.list.len();
        self.warning(location, message);
        // A full report has only counted it.
        if let Some(warning) = self.list.get_mut(index) {
            warning.ignored = Some(why);
        }
    }

    /// The same for a known setting.
    pub(crate) fn unused(&mut self, location: &Location, message: impl Into<String>) {
        self.ignored(Ignored::Unused, location, message);
    }

    /// Adds a note about something that has no effect.
    pub(crate) fn note(&mut self, location: &Location, message: impl Into<String>) {
        self.push(location, Severity::Note, message.into());
    }

    /// Whether further problems are only counted.
    pub(crate) fn is_full(&self) -> bool {
        self.list.len() >= Self::LEN_MAX
    }

    /// Whether an error was added.
    pub(crate) fn has_errors(&self) -> bool {
        self.errors > 0
    }

    /// The warnings and notes, sorted by position. For a report without errors.
    pub(crate) fn warnings(mut self) -> Vec<Diagnostic> {
        self.list.sort();
        self.list
    }

    fn push(&mut self, location: &Location, severity: Severity, message: String) {
        if self.is_full() {
            self.left_out += 1;
            if severity != Severity::Error {
                return;
            }
            // Otherwise a file with many unknown keys would be refused without a visible reason.
            let lesser = self
                .list
                .iter()
                .rposition(|diagnostic| diagnostic.severity != Severity::Error);
            let Some(index) = lesser else {
                return;
            };
            self.list.remove(index);
        }
        self.list.push(Diagnostic {
            location: location.clone(),
            severity,
            message: api::escape(&message, is_hidden).into_owned(),
            ignored: None,
        });
    }
}

impl From<Report> for Diagnostics {
    fn from(mut report: Report) -> Self {
        report.list.sort();
        Self {
            list: report.list,
            left_out: report.left_out,
            may_pass: report.passing == report.errors,
        }
    }
}

/// Quotes a value from the file for a message, and shortens it after 64 characters.
pub(crate) fn quoted(text: &str) -> String {
    const CHARS_MAX: usize = 64;
    let start: String = text.chars().take(CHARS_MAX).collect();
    let shown = api::escape(&start, is_hidden);
    let more = text.chars().nth(CHARS_MAX).map_or("", |_| "…");
    format!("\"{shown}{more}\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(line: usize, column: usize) -> Location {
        Location {
            file: "f".into(),
            line,
            column,
        }
    }

    #[test]
    fn problems_come_out_sorted_by_location_one_a_line() {
        let mut report = Report::default();
        report.error(&location(3, 1), "c");
        report.warning(&location(2, 7), "b");
        report.error(&location(2, 5), "a\n\x1b[31m");
        let printed = Diagnostics::from(report).to_string();
        assert_eq!(
            printed,
            "f:2:5: a\\n\\u{1b}[31m\nf:2:7: warning: b\nf:3:1: c"
        );
    }

    #[test]
    fn a_broken_line_is_reported_once() {
        let mut report = Report::default();
        report.syntax_error(&location(1, 3), || "broken".to_owned());
        report.syntax_error(&location(1, 9), || unreachable!("not asked for"));
        report.error(&location(1, 3), "of the wrong type");
        assert_eq!(Diagnostics::from(report).to_string(), "f:1:3: broken");
    }

    #[test]
    fn warnings_alone_are_no_failure() {
        let mut report = Report::default();
        report.warning(&location(1, 1), "look");
        assert!(!report.has_errors());
        assert_eq!(report.warnings().len(), 1);
    }

    #[test]
    fn more_problems_than_the_limit_are_counted() {
        let mut report = Report::default();
        for line in 0..Report::LEN_MAX + 5 {
            report.error(&location(line, 1), "x");
        }
        let problems = Diagnostics::from(report);
        assert_eq!(problems.iter().count(), Report::LEN_MAX);
        assert_eq!(problems.left_out(), 5);
        assert!(problems.to_string().ends_with("and 5 more problems"));
    }
}
