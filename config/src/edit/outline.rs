//! The byte offsets of sections, keys and values in a text. The parser has accepted the text, so
//! its depth is limited.

use std::{collections::BTreeSet, ops::Range};

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::{
    keys::full_name,
    parser::{conf_syntax, tree::Dialect},
};

/// One occurrence of a section.
#[derive(Debug)]
pub(super) struct Part {
    /// Full name, such as `nodelist.node`.
    pub(super) path: String,
    /// Its lines, starting at its header. In corosync.toml, subsections are not included.
    pub(super) lines: Range<usize>,
    /// Where a new key goes: the start of a line. `None` if the section has no lines of its own, as
    /// in `totem.token=1` at the start of a TOML file.
    pub(super) end: Option<usize>,
    /// Where a new section inside it goes. Only in corosync.conf.
    close: usize,
    /// The spaces before its keys, and before its header.
    pub(super) indent: String,
    header_indent: String,
    entries: Vec<Entry>,
}

/// A key with its value.
#[derive(Debug)]
pub(super) struct Entry {
    name: String,
    pub(super) value: Range<usize>,
    /// Its lines, with the line break.
    pub(super) lines: Range<usize>,
}

impl Part {
    fn new(path: &str, lines: Range<usize>, text: &str) -> Self {
        let header_indent = indent(text, &lines);
        Self {
            path: path.to_owned(),
            end: Some(lines.end),
            close: lines.end,
            lines,
            indent: header_indent.clone(),
            header_indent,
            entries: Vec::new(),
        }
    }

    /// The key with this name. If there are several, the last one wins.
    pub(super) fn entry(&self, name: &str) -> Option<&Entry> {
        self.entries.iter().rfind(|entry| entry.name == name)
    }

    /// Another section of the same kind, with these lines.
    pub(super) fn like(&self, dialect: Dialect, name: &str, lines: &[String]) -> String {
        let Self {
            path,
            indent,
            header_indent,
            ..
        } = self;
        let lines: String = lines
            .iter()
            .map(|line| format!("{indent}{line}\n"))
            .collect();
        match dialect {
            Dialect::Toml => format!("\n{header_indent}[[{path}]]\n{lines}"),
            Dialect::Conf => format!("{header_indent}{name} {{\n{lines}{header_indent}}}\n"),
        }
    }

    /// Inserts these lines at the end of the section.
    pub(super) fn append(&self, text: &mut String, dialect: Dialect, lines: &str) {
        let (at, prefix) = match (dialect, self.end, self.entries.last()) {
            (Dialect::Conf, ..) => (self.close, self.indent.as_str()),
            (Dialect::Toml, Some(end), _) => (end, self.indent.as_str()),
            // Only dotted keys create the section: write another one like the last.
            (Dialect::Toml, None, last) => {
                let Some(last) = last else { return };
                let name = &text[last.lines.start..last.value.start];
                (
                    last.lines.end,
                    name.rfind('.').map_or("", |dot| &name[..=dot]),
                )
            }
        };
        let lines = indented(lines, prefix);
        text.insert_str(at, &lines);
    }

    /// Adds a key. Later ones follow it.
    fn add(&mut self, text: &str, name: &str, value: Range<usize>) {
        let lines = lines_of(text, &value);
        if self.entries.is_empty() {
            self.indent = indent(text, &lines);
        }
        if self.end.is_some() {
            self.end = Some(lines.end);
            self.lines.end = self.lines.end.max(lines.end);
        }
        self.entries.push(Entry {
            name: name.to_owned(),
            value,
            lines,
        });
    }
}

/// The sections of a `corosync.toml`, in the order of the text.
pub(super) fn of_toml(text: &str) -> Vec<Part> {
    let mut parts = Vec::new();
    if let Ok(root) = DeTable::parse(text) {
        toml_part(text, root.get_ref(), "", &(0..0), &mut parts);
    }
    parts.sort_by_key(|part| part.lines.start);
    parts
}

fn toml_part(
    text: &str,
    table: &DeTable<'_>,
    path: &str,
    header: &Range<usize>,
    parts: &mut Vec<Part>,
) {
    let mut part = Part::new(path, lines_of(text, header), text);
    // An inline table, or one that only dotted keys create, has no header.
    if !text[header.clone()].starts_with('[') {
        part.end = None;
    }
    let mut entries: Vec<(&str, Range<usize>)> = Vec::new();
    for (name, value) in table {
        let name: &str = name.get_ref();
        let inner = full_name(path, name);
        match value.get_ref() {
            DeValue::Table(table) => toml_part(text, table, &inner, &value.span(), parts),
            DeValue::Array(list) if list.iter().any(is_table) => {
                for element in list.iter() {
                    if let DeValue::Table(table) = element.get_ref() {
                        toml_part(text, table, &inner, &element.span(), parts);
                    }
                }
            }
            _ => entries.push((name, value.span())),
        }
    }
    // The parser sorts them by name.
    entries.sort_by_key(|(_, value)| value.start);
    entries
        .into_iter()
        .for_each(|(name, value)| part.add(text, name, value));
    if part.end.is_some() || !part.entries.is_empty() {
        parts.push(part);
    }
}

fn is_table(value: &Spanned<DeValue<'_>>) -> bool {
    matches!(value.get_ref(), DeValue::Table(_))
}

/// The sections of a `corosync.conf`, in the order of the text.
pub(super) fn of_conf(text: &str) -> Vec<Part> {
    let mut open = vec![Part {
        end: None,
        close: text.len(),
        ..Part::new("", 0..0, text)
    }];
    let mut parts = Vec::new();
    let mut start = 0;
    for line in text.split_inclusive('\n') {
        let lines = start..start + line.len();
        start = lines.end;
        let trimmed = line.trim();
        if trimmed.is_empty() || trimmed.starts_with('#') {
            continue;
        }
        let Some(section) = open.last_mut() else {
            return parts;
        };
        if trimmed == "}" {
            section.lines.end = lines.end;
            section.close = lines.start;
            parts.extend(open.pop());
            continue;
        }
        // As in the parser: `section {`, `section: {` or `key: value`.
        let Some(at) = trimmed.find([':', '{']) else {
            continue;
        };
        let name = trimmed[..at].trim_end();
        let rest = trimmed[at + 1..].trim();
        if trimmed[at..].starts_with('{') || rest == "{" {
            let mut inner = Part::new(&full_name(&section.path, name), lines, text);
            inner.indent.push_str("  ");
            open.push(inner);
        } else {
            let end = lines.start + line.trim_end().len();
            let name = conf_syntax::usual_name(&section.path, name, rest);
            section.add(text, name, end - rest.len()..end);
        }
    }
    parts.extend(open);
    parts.sort_by_key(|part| part.lines.start);
    parts
}

/// The text without the keys and sections that have these full names.
pub(super) fn without(text: &str, parts: &[Part], names: &BTreeSet<String>) -> String {
    let mut ranges = Vec::new();
    for part in parts {
        let mut ends = part
            .path
            .match_indices('.')
            .map(|(at, _)| at)
            .chain([part.path.len()]);
        let is_inside = ends.any(|end| names.contains(&part.path[..end]));
        if is_inside && part.end.is_some() {
            // With the empty line above it.
            let start = part.lines.start - usize::from(text[..part.lines.start].ends_with("\n\n"));
            ranges.push(start..part.lines.end);
        }
        let is_named =
            |entry: &&Entry| is_inside || names.contains(&full_name(&part.path, &entry.name));
        ranges.extend(
            part.entries
                .iter()
                .filter(is_named)
                .map(|entry| entry.lines.clone()),
        );
    }
    ranges.sort_by_key(|range| range.start);
    let mut rest = String::new();
    let mut at = 0;
    for range in ranges {
        rest += &text[at..range.start.max(at)];
        at = range.end.max(at);
    }
    rest + &text[at..]
}

/// These lines, each with a prefix.
pub(super) fn indented(lines: &str, prefix: &str) -> String {
    lines
        .lines()
        .map(|line| format!("{prefix}{line}\n"))
        .collect()
}

/// Adds a section that the text does not have, with these lines. In corosync.conf it goes into the
/// section that contains it.
pub(super) fn add_section(
    text: &mut String,
    dialect: Dialect,
    parts: &[Part],
    path: &str,
    lines: &str,
) {
    if dialect == Dialect::Toml {
        text.push_str(&format!("\n[{path}]\n{lines}\n"));
        return;
    }
    let names: Vec<&str> = path.split('.').collect();
    let outer = (1..names.len()).rev().find_map(|depth| {
        let outer = names[..depth].join(".");
        parts
            .iter()
            .find(|part| part.path == outer)
            .map(|part| (depth, part.close))
    });
    let (depth, at) = outer.unwrap_or((0, text.len()));
    let spaces = |depth: usize| "  ".repeat(depth);
    let mut block = String::new();
    for (depth, name) in names.iter().enumerate().skip(depth) {
        block += &format!("{}{name} {{\n", spaces(depth));
    }
    block += &indented(lines, &spaces(names.len()));
    for depth in (depth..names.len()).rev() {
        block += &format!("{}}}\n", spaces(depth));
    }
    text.insert_str(at, &block);
}

/// The whole lines that contain this range, with the last line break.
fn lines_of(text: &str, range: &Range<usize>) -> Range<usize> {
    let start = text[..range.start].rfind('\n').map_or(0, |end| end + 1);
    let end = text[range.end..]
        .find('\n')
        .map_or(text.len(), |end| range.end + end + 1);
    start..end
}

/// The indentation of these lines.
fn indent(text: &str, lines: &Range<usize>) -> String {
    // Each section of a line keeps a copy.
    const BYTES_MAX: usize = 64;
    text[lines.clone()]
        .chars()
        .take(BYTES_MAX)
        .take_while(|letter| [' ', '\t'].contains(letter))
        .collect()
}
