//! Parser for the syntax of `corosync.conf`: `section {`, `key: value` and `}`, one per line, and
//! comment lines that begin with `#`. See corosync.conf(5).
//!
//! The parser reads all lines in one pass, without recursion, and reports every invalid line.
//! Alternative names that corosync accepts are replaced by the canonical ones ([`ALIASES`]).

use std::{borrow::Cow, sync::Arc};

use super::tree::{Content, Item, Scalar, Table, excess};
use crate::{
    diagnostic::{Location, Report, quoted},
    keys::full_name,
    pasted,
};

/// Alternative names that corosync accepts: a key, or one value of a key, that has another name in
/// the table of keys.
const ALIASES: &[Alias] = &[
    Alias {
        section: "totem.interface",
        name: "ringnumber",
        value: None,
        new_name: "linknumber",
    },
    Alias {
        section: "logging",
        name: "to_file",
        value: None,
        new_name: "to_logfile",
    },
    Alias {
        section: "logging",
        name: "syslog_level",
        value: None,
        new_name: "syslog_priority",
    },
    Alias {
        section: "logging",
        name: "debug",
        value: Some("trace"),
        new_name: "level",
    },
    Alias {
        section: "logging.logger_subsys",
        name: "debug",
        value: Some("trace"),
        new_name: "level",
    },
];

/// An entry of [`ALIASES`].
struct Alias {
    section: &'static str,
    name: &'static str,
    /// The alias applies only to this value; `None` for all values.
    value: Option<&'static str>,
    new_name: &'static str,
}

/// A parsed file.
#[derive(Debug)]
pub(crate) struct Parsed<'t> {
    /// The sections and keys.
    pub(crate) tree: Table<'t>,
    /// Whether the whole file was valid: no invalid line, and every section is closed.
    pub(crate) complete: bool,
}

/// Parses `text` and reports syntax errors.
pub(crate) fn parse<'t>(text: &'t str, file: &str, report: &mut Report) -> Parsed<'t> {
    let start = Location::start_of(file);
    let file = start.file.clone();
    let mut reader = Reader {
        open: vec![Open {
            name: "",
            path: String::new(),
            table: Table {
                location: start,
                items: Vec::new(),
            },
        }],
        too_deep: 0,
        complete: true,
        report,
    };
    for (index, line) in text
        .strip_prefix('\u{feff}')
        .unwrap_or(text)
        .split('\n')
        .enumerate()
    {
        reader.line(&Line {
            file: &file,
            number: index + 1,
            text: line,
        });
    }
    reader.end()
}

/// Whether a line has this syntax and not that of TOML: `totem {`, `}` or `key: value`.
pub(crate) fn looks_like_it(line: &str) -> bool {
    let line = line.trim();
    line == "}"
        || line
            .strip_suffix('{')
            .is_some_and(|name| is_word(name.trim()))
        || line
            .split_once(':')
            .is_some_and(|(name, _)| is_word(name.trim()))
}

/// Whether the first line that is neither empty nor a comment has this syntax.
pub(crate) fn is_text_of_it(text: &str) -> bool {
    first_statement(text).is_some_and(looks_like_it)
}

/// The name in the table of keys for a key that may have an alternative name in the file.
pub(crate) fn usual_name<'n>(section: &str, name: &'n str, value: &str) -> &'n str {
    alias(section, name, value).map_or(name, |alias| alias.new_name)
}

fn alias(section: &str, name: &str, value: &str) -> Option<&'static Alias> {
    ALIASES.iter().find(|alias| {
        alias.section == section
            && alias.name == name
            && alias.value.is_none_or(|wanted| wanted == value)
    })
}

/// The first line that is neither empty nor a comment, in either syntax.
pub(crate) fn first_statement(text: &str) -> Option<&str> {
    text.lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !line.starts_with('#'))
}

/// Whether a text has only comments and empty lines.
pub(crate) fn is_only_comments(text: &str) -> bool {
    first_statement(text).is_none()
}

/// The message for a line that belongs to neither syntax, but to another language.
pub(super) fn foreign_line(line: &str) -> Option<&'static str> {
    if line.starts_with("```") {
        return Some("this line is Markdown, and was copied with the example: delete it");
    }
    let is_comment = line.starts_with(';') || line.starts_with("//") || line.starts_with("/*");
    is_comment.then_some("a comment must begin with `#`")
}

/// The message for a line that is neither a key nor the beginning or the end of a section.
fn not_a_statement(line: &str) -> String {
    if let Some(message) = foreign_line(line) {
        message.to_owned()
    } else if line.starts_with('[') || line.contains('=') {
        "this is the syntax of corosync.toml; corosync.conf uses `section {` and `key: value`"
            .to_owned()
    } else if let Some(character) = pasted::find(line) {
        format!("this line has {character}: type it again")
    } else {
        "expected `section {`, `key: value` or `}`".to_owned()
    }
}

fn is_word(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_-".contains(letter))
}

/// A line of the file with its position.
struct Line<'a, 't> {
    file: &'a Arc<str>,
    number: usize,
    text: &'t str,
}

impl Line<'_, '_> {
    /// The position of `part`, which must be a slice of the line.
    fn location(&self, part: &str) -> Location {
        let offset = (part.as_ptr() as usize).saturating_sub(self.text.as_ptr() as usize);
        let before = self.text.get(..offset).unwrap_or_default();
        Location::after(self.file, self.number, before)
    }
}

/// A section that is not closed yet.
struct Open<'t> {
    name: &'t str,
    path: String,
    table: Table<'t>,
}

struct Reader<'r, 't> {
    /// The open sections, from the top level of the file to the innermost one.
    open: Vec<Open<'t>>,
    /// Number of open sections beyond the limits of a tree; their content is ignored.
    too_deep: usize,
    complete: bool,
    report: &'r mut Report,
}

impl<'t> Reader<'_, 't> {
    fn line(&mut self, line: &Line<'_, 't>) {
        let text = line.text.trim();
        if text.is_empty() || text.starts_with('#') {
            return;
        }
        if let Some(rest) = text.strip_prefix('}') {
            self.after_brace(line, '}', rest);
            return self.close(line, text);
        }
        // The colon in `ring0_addr = 2001:db8::1` does not end a key.
        let is_name = |at: &usize| !text[..*at].contains('=');
        let Some(at) = text.find([':', '{']).filter(is_name) else {
            return self.broken(&line.location(text), not_a_statement(text));
        };
        let (name, rest) = text.split_at(at);
        if rest.starts_with('{') {
            self.begin(line, name.trim_end(), rest);
        } else if rest[1..].trim() == "{" {
            // corosync accepts `totem: {` for `totem {`.
            self.begin(line, name.trim_end(), "{");
        } else {
            self.key(line, name.trim_end(), rest);
        }
    }

    fn begin(&mut self, line: &Line<'_, 't>, name: &'t str, rest: &str) {
        let location = line.location(name);
        if name.is_empty() {
            let message = "`{` must follow the name of its section, on the same line";
            self.broken(&location, message.to_owned());
        } else if !is_word(name) {
            self.broken(
                &location,
                format!("{} is not a valid section name", quoted(name)),
            );
        } else {
            self.after_brace(line, '{', &rest[1..]);
        }
        let parent = self.open.last().map_or("", |open| open.path.as_str());
        if self.too_deep > 0 {
            self.too_deep += 1;
            return;
        }
        if let Some(message) = excess(self.open.len(), parent.len() + name.len()) {
            self.too_deep = 1;
            return self.broken(&location, message);
        }
        let path = full_name(parent, name);
        self.open.push(Open {
            name,
            path,
            table: Table {
                location,
                items: Vec::new(),
            },
        });
    }

    /// Reports any text that follows a brace.
    fn after_brace(&mut self, line: &Line<'_, 't>, brace: char, rest: &str) {
        let rest = rest.trim();
        let message = match rest.chars().next() {
            None => return,
            Some('#') => "a comment needs its own line".to_owned(),
            Some(_) => format!(
                "unexpected {} after `{brace}`, which must end its line",
                quoted(rest)
            ),
        };
        self.broken(&line.location(rest), message);
    }

    fn close(&mut self, line: &Line<'_, 't>, text: &str) {
        if self.too_deep > 0 {
            self.too_deep -= 1;
        } else if self.open.len() > 1 {
            self.pop();
        } else {
            self.broken(
                &line.location(text),
                "unexpected `}`: no section is open".to_owned(),
            );
        }
    }

    /// Closes the innermost section and adds it to the one that contains it.
    fn pop(&mut self) {
        let Some(inner) = self.open.pop() else { return };
        if let Some(outer) = self.open.last_mut() {
            outer.table.items.push(Item {
                name: Cow::Borrowed(inner.name),
                alias: None,
                location: inner.table.location.clone(),
                content: Content::Table(inner.table),
            });
        }
    }

    fn key(&mut self, line: &Line<'_, 't>, name: &'t str, rest: &'t str) {
        let location = line.location(name);
        if name.is_empty() {
            return self.broken(&location, "missing key name before `:`".to_owned());
        }
        let value = rest.get(1..).unwrap_or_default().trim();
        if self.too_deep > 0 {
            return;
        }
        let Some(open) = self.open.last_mut() else {
            return;
        };
        let alias = alias(&open.path, name, value);
        let name = alias.map_or(name, |alias| alias.new_name);
        let content = Content::Scalar(Scalar::Text(value), line.location(value));
        let alias = alias.map(|alias| alias.name);
        open.table.items.push(Item {
            name: Cow::Borrowed(name),
            alias,
            location,
            content,
        });
    }

    fn broken(&mut self, location: &Location, message: String) {
        self.complete = false;
        self.report.syntax_error(location, || message);
    }

    /// Closes all sections that are still open at the end of the file, and reports an error for
    /// each.
    fn end(mut self) -> Parsed<'t> {
        while self.open.len() > 1 {
            if let Some(open) = self.open.last() {
                let location = open.table.location.clone();
                let name = open.name;
                self.broken(
                    &location,
                    format!("section `{name}` is not closed: missing `}}`"),
                );
            }
            self.pop();
        }
        let tree = self
            .open
            .pop()
            .map(|open| open.table)
            .expect("the file itself is never closed");
        Parsed {
            tree,
            complete: self.complete,
        }
    }
}
