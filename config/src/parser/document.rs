//! Converts the parsed tree of a file to typed values, and checks names, types and ranges with the
//! table of keys.
//!
//! Used for both `corosync.toml` ([`toml_syntax`]) and `corosync.conf` ([`conf_syntax`]). Rules
//! that involve several keys or this machine are in [`crate::check`].

use std::{collections::BTreeMap, path::Path};

use super::{
    conf_syntax,
    scalar::{Meaning, convert, free_text},
    setting::{Entry, Found, Other},
    toml_syntax,
    tree::{Content, Dialect, Item, Scalar, Table},
};
use crate::{
    detection::FailureDetection,
    diagnostic::{Ignored, Location, Report, quoted},
    keys::{self, Fallback, Key, Section, Shape, Support},
};

/// Maximum file size in bytes. A list of 128 nodes needs about ten thousand. The worst invalid file
/// of this size is rejected in about 90 ms.
pub const FILE_BYTES_MAX: usize = 1 << 18;

/// Determines the syntax of a file: by its name if that ends in `.toml` or `.conf`, otherwise by
/// its text.
pub(crate) fn dialect_of(path: &Path, text: &str) -> Dialect {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("toml") => Dialect::Toml,
        Some("conf") => Dialect::Conf,
        _ if conf_syntax::is_text_of_it(text) => Dialect::Conf,
        _ => Dialect::Toml,
    }
}

/// The error message for a file that uses the other syntax, or other line endings.
fn other_syntax(dialect: Dialect, text: &str) -> Option<&'static str> {
    match dialect {
        _ if text.trim_end().contains('\r') && !text.contains('\n') => {
            Some("the lines of this file end with CR alone: save it with LF or CRLF")
        }
        Dialect::Toml if conf_syntax::is_text_of_it(text) => Some(
            "this file has the syntax of corosync.conf: rename it to end in .conf, or convert it \
             with `corosyncctl convert`",
        ),
        Dialect::Conf if toml_syntax::is_text_of_it(text) => {
            Some("this file has the syntax of corosync.toml: rename it to end in .toml")
        }
        _ => None,
    }
}

/// The values of a file, each with the correct type and in its range.
#[derive(Debug)]
pub(crate) struct Document {
    /// The first position of the file, for errors without a better one.
    pub(crate) start: Location,
    /// The syntax of the file.
    pub(crate) dialect: Dialect,
    sections: BTreeMap<&'static str, Vec<Found>>,
    /// Whether the whole file had valid syntax. If not, a missing key may be in an invalid line.
    pub(crate) complete: bool,
}

impl Document {
    /// Parses `text` with the sections of `root`.
    pub(crate) fn read(
        text: &str,
        dialect: Dialect,
        file: &str,
        root: &'static Section,
        report: &mut Report,
    ) -> Self {
        if let Some(message) = other_syntax(dialect, text) {
            // All other errors would be consequences of this one.
            let location = Location::start_of(file);
            report.error(&location, message);
            let empty = Table {
                location,
                items: Vec::new(),
            };
            return Self::of(&empty, false, dialect, root, report);
        }
        match dialect {
            Dialect::Toml => {
                let parsed = toml_syntax::Parsed::new(text, file, report);
                Self::of(&parsed.tree(), parsed.complete, dialect, root, report)
            }
            Dialect::Conf => {
                let parsed = conf_syntax::parse(text, file, report);
                Self::of(&parsed.tree, parsed.complete, dialect, root, report)
            }
        }
    }

    fn of(
        tree: &Table<'_>,
        complete: bool,
        dialect: Dialect,
        root: &'static Section,
        report: &mut Report,
    ) -> Self {
        let mut document = Self {
            start: tree.location.clone(),
            dialect,
            sections: BTreeMap::new(),
            complete,
        };
        Reader {
            dialect,
            document: &mut document,
            report,
        }
        .section(tree, root);
        document.remove_idle(report);
        document
    }

    /// A section that can occur once. If the file does not have it, an empty one at the start of
    /// the file.
    pub(crate) fn once(&self, path: &str) -> Found {
        self.repeated(path)
            .first()
            .cloned()
            .unwrap_or_else(|| Found::new(self.start.clone(), keys::section(path)))
    }

    /// All occurrences of a section, in the order of the file.
    pub(crate) fn repeated(&self, path: &str) -> &[Found] {
        self.sections.get(path).map_or(&[], Vec::as_slice)
    }

    /// `totem.failure_detection`. A `corosync.conf` means what it means to corosync, unless it says
    /// otherwise.
    pub(crate) fn detection(&self) -> FailureDetection {
        let given = self.once("totem").text("failure_detection");
        if !given.is_given() && self.dialect == Dialect::Conf {
            return FailureDetection::Compatible;
        }
        match given.value.as_str() {
            "fast" => FailureDetection::Fast,
            "compatible" => FailureDetection::Compatible,
            _ => FailureDetection::Patient,
        }
    }

    /// Removes sections that have no effect because a key is missing, and reports them.
    fn remove_idle(&mut self, report: &mut Report) {
        if !self.complete {
            // The key may be in an invalid line.
            return;
        }
        let required = |key: &&Key| matches!(key.fallback, Fallback::Required(_));
        for list in self.sections.values_mut() {
            list.retain(|found| {
                let missing = found
                    .section
                    .keys
                    .iter()
                    .filter(required)
                    .find(|key| !found.has(key.name));
                if let Some(key) = missing {
                    let header = found.section.header();
                    report.unused(
                        &found.location,
                        format!("{header} has no effect without `{}`", key.name),
                    );
                }
                missing.is_none()
            });
        }
    }
}

/// Compares a parsed tree with the table of keys.
struct Reader<'a> {
    dialect: Dialect,
    document: &'a mut Document,
    report: &'a mut Report,
}

impl Reader<'_> {
    fn section(&mut self, table: &Table<'_>, section: &'static Section) {
        // In corosync.conf, a section that occurs again continues the first one.
        let earlier = match (self.dialect, section.shape) {
            (Dialect::Conf, Shape::Once) => self.document.sections.remove(section.path),
            _ => None,
        };
        let mut found = earlier
            .and_then(|mut list| list.pop())
            .unwrap_or_else(|| Found::new(table.location.clone(), section));
        for item in &table.items {
            let name = item.name.as_ref();
            if let Some(inner) = section.section(name) {
                self.inner_section(item, inner);
            } else if let Some(key) = section.key(name) {
                if let Some(entry) = self.entry(key, section, item) {
                    self.again(item, &found, &entry);
                    found.insert(key, entry);
                }
            } else if section.passes_on(name) {
                self.other(item, &mut found);
            } else {
                self.unknown(item, section);
                keep_unknown(item, &mut found);
            }
        }
        self.document
            .sections
            .entry(section.path)
            .or_default()
            .push(found);
    }

    /// Reports a key that is defined a second time. The last value wins, as in corosync.
    fn again(&mut self, item: &Item<'_>, found: &Found, entry: &Entry) {
        let name = item.name.as_ref();
        let Some(before) = found.value(name) else {
            return;
        };
        match entry {
            Entry::Valid { value, .. } if value == before => {
                self.report.note(
                    &item.location,
                    format!("`{name}` is already defined above, with the same value"),
                );
            }
            Entry::Valid { .. } => {
                let message = format!(
                    "`{name}` is already defined above, with a different value: this one takes \
                     precedence"
                );
                self.report.unused(&item.location, message);
            }
            Entry::Invalid => {}
        }
    }

    fn inner_section(&mut self, item: &Item<'_>, section: &'static Section) {
        if matches!(section.support, Support::Missing(_)) && is_off(&item.content) {
            return;
        }
        if section.support != Support::Now {
            return self.unsupported(&section.header(), section.support, &item.location);
        }
        match (self.dialect, section.shape, &item.content) {
            (_, Shape::Once, Content::Table(table)) | (Dialect::Conf, _, Content::Table(table)) => {
                self.section(table, section);
            }
            (_, Shape::Repeated, Content::List(_, _, elements)) => {
                for element in elements {
                    match element {
                        Ok(table) => self.section(table, section),
                        Err(location) => self.misshaped(section, location),
                    }
                }
            }
            _ => self.misshaped(section, &item.location),
        }
    }

    /// Reports a key or a section if the daemon does not act on it.
    fn unsupported(&mut self, name: &str, support: Support, at: &Location) {
        let report = &mut *self.report;
        match support {
            Support::Now => {}
            Support::Foreign(reader) => {
                report.note(at, format!("{name} is only passed on to cmap: {reader}"));
            }
            Support::Moot(reason) => {
                report.note(at, format!("{name} has no effect here: {reason}"));
            }
            Support::Missing(reason) => {
                report.unused(at, format!("{name} has no effect here: {reason}"));
            }
        }
    }

    fn misshaped(&mut self, section: &Section, location: &Location) {
        let header = match (self.dialect, section.shape) {
            (Dialect::Conf, _) => format!("{} {{", section.name()),
            (Dialect::Toml, Shape::Once) => format!("{} once", section.header()),
            (Dialect::Toml, Shape::Repeated) => format!("{} for each one", section.header()),
        };
        self.report.error(
            location,
            format!("`{}` is a section: write {header}", section.name()),
        );
    }

    /// Converts a value. `None` if the key counts as missing.
    fn entry(&mut self, key: &'static Key, section: &Section, item: &Item<'_>) -> Option<Entry> {
        let name = format!("`{}`", keys::full_name(section.path, key.name));
        self.unsupported(&name, key.support, &item.location);
        let (scalar, location) = match &item.content {
            Content::Scalar(scalar, location) | Content::List(scalar, location, _) => {
                (*scalar, location.clone())
            }
            Content::Table(_) => {
                self.report
                    .error(&item.location, format!("{name} is a key, not a section"));
                return Some(Entry::Invalid);
            }
            Content::Broken => return Some(Entry::Invalid),
        };
        match convert(key, scalar) {
            Ok(Meaning { value, correction }) => {
                if let Some(correction) = correction {
                    self.report.note(&location, correction);
                }
                value.map(|value| Entry::Valid { location, value })
            }
            Err(problem) => {
                self.report.error(&location, problem);
                Some(Entry::Invalid)
            }
        }
    }

    /// Adds a key that only other programs read.
    fn other(&mut self, item: &Item<'_>, found: &mut Found) {
        let name = item.name.as_ref();
        let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-/:.".contains(&byte);
        if !name.bytes().all(allowed) || name.len() > OTHER_NAME_BYTES_MAX {
            let message = format!(
                "{} is not a valid cmap key: use at most {OTHER_NAME_BYTES_MAX} letters, digits \
                 and any of _-/:.",
                quoted(name)
            );
            return self.report.error(&item.location, message);
        }
        if found.others.len() >= OTHERS_MAX {
            let message = format!(
                "{} has more than {OTHERS_MAX} keys for other programs",
                found.section.header()
            );
            return self.report.error(&item.location, message);
        }
        if let Some(other) = found.others.iter().position(|other| other.name == name) {
            let other = found.others.remove(other);
            let message = format!(
                "`{name}` is already defined on line {}: this value takes precedence",
                other.location.line
            );
            self.report.unused(&item.location, message);
        }
        match &item.content {
            Content::Scalar(scalar, location) => match free_text(name, *scalar) {
                Ok(text) => {
                    found.others.push(Other {
                        name: name.to_owned(),
                        location: location.clone(),
                        text,
                    });
                }
                Err(problem) => self.report.error(location, problem),
            },
            Content::Broken => {}
            Content::Table(_) | Content::List(..) => self.unknown(item, found.section),
        }
    }

    fn unknown(&mut self, item: &Item<'_>, section: &Section) {
        if self.report.is_full() {
            // The problem is only counted, so it needs no message.
            return match self.dialect {
                Dialect::Conf => self.report.warning(&item.location, ""),
                Dialect::Toml => self.report.error(&item.location, ""),
            };
        }
        let name = item.name.as_ref();
        let what = if item.content.is_section() {
            "section"
        } else {
            "key"
        };
        let mut message = format!("unknown {what} `{}`", quoted(name).trim_matches('"'));
        if self.dialect == Dialect::Conf {
            message.push_str(" has no effect");
        }
        let home = |home: &&Section| home.path != section.path && home.key(name).is_some();
        if let Some(similar) = similar(name, section) {
            message.push_str(&format!("; did you mean `{similar}`?"));
        } else if let Some(home) = keys::ROOT.all().into_iter().find(home) {
            message.push_str(&format!("; it belongs to {}", home.header()));
        }
        match self.dialect {
            // corosync ignores it, and an existing cluster must still start.
            Dialect::Conf => self
                .report
                .ignored(Ignored::Unknown, &item.location, message),
            Dialect::Toml => self.report.error(&item.location, message),
        }
    }
}

/// Passes an unknown key of corosync.conf on to cmap, as corosync does: some program may read it. A
/// name with a dot or at the top level is left out, because it could stand for a key of the daemon.
fn keep_unknown(item: &Item<'_>, found: &mut Found) {
    let name = item.name.as_ref();
    let Content::Scalar(scalar @ Scalar::Text(_), location) = &item.content else {
        return;
    };
    let is_plain = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
    found.others.retain(|other| other.name != name);
    let fits = (1..=OTHER_NAME_BYTES_MAX).contains(&name.len()) && found.others.len() < OTHERS_MAX;
    if is_plain
        && fits
        && !found.section.path.is_empty()
        && let Ok(text) = free_text(name, *scalar)
    {
        found.others.push(Other {
            name: name.to_owned(),
            location: location.clone(),
            text,
        });
    }
}

/// Whether a section only turns its feature off, like `watchdog_device: off`, which crmsh writes.
fn is_off(content: &Content<'_>) -> bool {
    let Content::Table(table) = content else {
        return false;
    };
    let off = |item: &Item<'_>| matches!(item.content, Content::Scalar(Scalar::Text("off"), _));
    !table.items.is_empty() && table.items.iter().all(off)
}

/// Maximum number of keys for other programs in one section.
const OTHERS_MAX: usize = 256;

/// Maximum length of a key name for other programs, in bytes. Full cmap keys can have 255.
const OTHER_NAME_BYTES_MAX: usize = 200;

/// The most similar name in the section, if one is similar enough for a suggestion.
pub(crate) fn similar(name: &str, section: &Section) -> Option<&'static str> {
    const BYTES_MAX: usize = 64;
    if name.len() > BYTES_MAX {
        return None;
    }
    let lower = name.to_ascii_lowercase().replace('-', "_");
    let length = lower.chars().count();
    let distance_max = (length / 3).max(1);
    let keys = section
        .keys
        .iter()
        .filter(|key| key.support == Support::Now)
        .map(|key| key.name);
    let sections = section
        .sections
        .iter()
        .filter(|inner| inner.support == Support::Now);
    keys.chain(sections.map(|inner| inner.name()))
        // A cheap filter: the edit distance is never less than the difference of the lengths.
        .filter(|candidate| candidate.len().abs_diff(length) <= distance_max)
        .map(|candidate| (strsim::osa_distance(&lower, candidate), candidate))
        .filter(|(distance, _)| *distance <= distance_max)
        .min()
        .map(|(_, candidate)| candidate)
}
