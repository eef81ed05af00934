//! Parser for the syntax of `corosync.toml`: TOML, with all syntax errors reported at once.

use std::{borrow::Cow, ops::Range};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};
use toml_parser::{
    Source,
    parser::{Event, EventKind, RecursionGuard, parse_document},
};

use super::{
    conf_syntax,
    lines::Lines,
    toml_mistakes,
    tree::{Content, DEPTH_MAX, Item, Scalar, Table, excess},
};
use crate::{
    diagnostic::Report,
    keys::{ROOT, Shape},
};

/// A parsed file.
pub(crate) struct Parsed<'t> {
    lines: Lines<'t>,
    table: Spanned<DeTable<'t>>,
    /// Whether the whole file was valid TOML.
    pub(crate) complete: bool,
}

impl<'t> Parsed<'t> {
    /// Parses `text` and reports syntax errors.
    pub(crate) fn new(text: &'t str, file: &str, report: &mut Report) -> Self {
        let lines = Lines::new(text, file);
        if let Some(message) = first_excess(text) {
            report.error(&lines.location(message.span().start), message.into_inner());
            return Self {
                lines,
                table: Spanned::new(0..0, DeTable::default()),
                complete: false,
            };
        }
        let (table, problems) = DeTable::parse_recoverable(text);
        report_syntax(&lines, &problems, report);
        Self {
            lines,
            table,
            complete: problems.is_empty(),
        }
    }

    /// The sections and keys.
    pub(crate) fn tree(&self) -> Table<'_> {
        self.section(self.table.get_ref(), 0..0)
    }

    fn section<'s>(&'s self, table: &'s DeTable<'t>, header: Range<usize>) -> Table<'s> {
        let items = table.iter().map(|(name, value)| Item {
            name: Cow::Borrowed(name.get_ref().as_ref()),
            alias: None,
            location: self.lines.location(name.span().start),
            content: self.content(value),
        });
        Table {
            location: self.lines.location(header.start),
            items: items.collect(),
        }
    }

    fn content<'s>(&'s self, value: &'s Spanned<DeValue<'t>>) -> Content<'s> {
        let location = self.lines.location(value.span().start);
        match value.get_ref() {
            DeValue::Table(table) => Content::Table(self.section(table, value.span())),
            DeValue::Array(list) => {
                let elements = list.iter().map(|element| match element.get_ref() {
                    DeValue::Table(table) => Ok(self.section(table, element.span())),
                    _ => Err(self.lines.location(element.span().start)),
                });
                Content::List(Scalar::Typed(value.get_ref()), location, elements.collect())
            }
            // The parser's placeholder for a value with a syntax error.
            _ if value.span().is_empty() => Content::Broken,
            scalar => Content::Scalar(Scalar::Typed(scalar), location),
        }
    }
}

/// The size of the full name of a key or a section.
#[derive(Clone, Copy, Default)]
struct NameSize {
    depth: usize,
    bytes: usize,
}

/// Where the tree of this text would exceed its limits, and which. `toml` limits brackets and
/// dotted keys, but not their product.
fn first_excess(text: &str) -> Option<Spanned<String>> {
    let mut events: Vec<Event> = Vec::new();
    let mut guard = RecursionGuard::new(&mut events, DEPTH_MAX as u32 + 1);
    parse_document(&Source::new(text).lex().into_vec(), &mut guard, &mut ());
    // The names of the last header, of each open bracket, and of the present key.
    let mut header = NameSize::default();
    let mut open = Vec::new();
    let mut here = header;
    let mut is_header = false;
    for event in events {
        match event.kind() {
            EventKind::StdTableOpen | EventKind::ArrayTableOpen => {
                here = NameSize { depth: 1, bytes: 0 };
                is_header = true;
            }
            EventKind::SimpleKey => here.bytes += event.span().len(),
            EventKind::KeySep => here.depth += 1,
            EventKind::InlineTableOpen | EventKind::ArrayOpen => {
                here.depth += 1;
                open.push(here);
            }
            EventKind::InlineTableClose | EventKind::ArrayClose => {
                here = open.pop().unwrap_or(header);
            }
            EventKind::ValueSep => here = open.last().copied().unwrap_or(header),
            // A header counts even if its bracket is not closed.
            EventKind::Newline if std::mem::take(&mut is_header) => header = here,
            EventKind::Newline if open.is_empty() => here = header,
            _ => {}
        }
        if let Some(message) = excess(here.depth, here.bytes) {
            let span = event.span();
            return Some(Spanned::new(span.start()..span.end(), message));
        }
    }
    None
}

/// Whether the first line that is neither empty nor a comment has this syntax: `[section]` or
/// `key = value`.
pub(crate) fn is_text_of_it(text: &str) -> bool {
    conf_syntax::first_statement(text).is_some_and(|line| {
        let is_key = |(name, _): (&str, &str)| !name.is_empty() && !name.contains([':', '{']);
        line.starts_with('[') || line.split_once('=').is_some_and(is_key)
    })
}

/// Whether a line is `[section]` for a section that needs `[[section]]`.
fn is_one_of_several(line: &str) -> bool {
    ROOT.all()
        .iter()
        .any(|section| section.shape == Shape::Repeated && section.header() == format!("[{line}]"))
}

/// Converts syntax errors to diagnostics.
fn report_syntax(lines: &Lines<'_>, problems: &[toml::de::Error], report: &mut Report) {
    let is_header = |number: usize| lines.line(number).trim_start().starts_with('[');
    // `header` is the last section header before the current problem; `repeated` is the last header
    // that was reported as a duplicate.
    let mut looked = 0;
    let mut header = 0;
    let mut repeated = None;
    for problem in problems {
        let span = problem.span().unwrap_or(0..0);
        let start = lines.location(span.start);
        while looked < start.line {
            looked += 1;
            header = if is_header(looked) { looked } else { header };
        }
        let is_double = problem.message() == "duplicate key";
        if is_double && header == start.line {
            repeated = Some(header);
        } else if is_double && repeated == Some(header) {
            // A consequence of the duplicate section header.
            continue;
        }
        report.syntax_error(&start, || {
            let line = lines.line(start.line);
            let section = if header == 0 { "" } else { lines.line(header) };
            if let Some(cause) = toml_mistakes::explain(section, line, &start) {
                return cause;
            }
            let line = line.trim();
            let excerpt = lines
                .text
                .get(span.clone())
                .map(str::trim)
                .filter(|text| !text.is_empty());
            match (excerpt, problem.message()) {
                (Some(_), "duplicate key") if is_one_of_several(line) => {
                    format!(
                        "this section can occur more than once: write each header as `[{line}]`, \
                         with two brackets"
                    )
                }
                (Some(key), "duplicate key") => format!("`{key}` is already defined above"),
                (_, message) => message.to_owned(),
            }
        });
    }
}
