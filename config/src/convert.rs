//! Converts `corosync.conf` to `corosync.toml`, and lists everything that is not copied unchanged.
//! [`to_conf()`] goes the other way.
//!
//! The result has the same settings; tests compare the two. Comments are not copied. Keys without
//! an effect become comments.

mod to_conf;

use std::{collections::BTreeMap, fmt, fmt::Write, path::Path};

pub use self::to_conf::to_conf;
use crate::{
    detection::FailureDetection,
    diagnostic::{Diagnostics, Location, Report, quoted},
    keys::{self, Key, Kind, Section, Shape, Support},
    parser::{
        conf_syntax,
        document::{Document, dialect_of},
        scalar::{Account, Value},
        setting::{Entry, Found},
        tree::{Content, Dialect, Scalar, Table},
    },
};

/// The one key whose default depends on the syntax of the file.
const DETECTION: &str = "failure_detection";

/// The result of a conversion.
#[derive(Clone, Debug)]
pub struct Conversion {
    /// The text of the new file.
    pub text: String,
    /// The differences: first all changed or dropped keys in the order of the old file, then all
    /// unset keys whose default differs.
    pub changes: Vec<Change>,
}

/// One difference between the old file and the new one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Change {
    /// Position in the old file; its first line for a key that it does not have.
    pub location: Location,
    /// Full name of the key, for example `totem.token`.
    pub key: String,
    /// The value in the old file, or corosync's default if the file does not have the key.
    pub before: String,
    /// How the key was converted.
    pub fate: Fate,
}

/// How a key is converted.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fate {
    /// The same value, spelt differently.
    Respelt(String),
    /// The key has a different name in the new file.
    Renamed {
        /// Full name in the new file.
        key: String,
        /// The value in the new file.
        value: String,
    },
    /// The key has no effect, for this reason. The new file contains it as a comment, or not at
    /// all.
    Dropped(&'static str),
    /// The old file does not have the key, and this daemon has a different default, given here.
    OtherDefault(String),
    /// The old file does not have the key. The new one has its former default, because the default
    /// differs there.
    Added,
}

/// Prints one line, for example `corosync.conf:3:5: changed: logging.to_stderr: "no" becomes
/// false`.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            location,
            key,
            before,
            fate,
        } = self;
        write!(f, "{location}: ")?;
        match fate {
            Fate::Respelt(value) => write!(f, "changed: {key}: {before} becomes {value}"),
            Fate::Renamed { key: new, value } => {
                write!(f, "changed: {key}: {before} becomes {new} = {value}")
            }
            Fate::Dropped(reason) => {
                write!(f, "dropped: {key}: {before} has no effect here: {reason}")
            }
            Fate::Added => write!(f, "added: {key} = {before}: the default of the old file"),
            Fate::OtherDefault(value) => write!(
                f,
                "default: {key} is not set: corosync's default is {before}, here it is {value}"
            ),
        }
    }
}

/// Whether a file is in TOML: by its name if that ends in `.toml` or `.conf`, otherwise by its text.
pub fn is_toml(path: &Path, text: &str) -> bool {
    dialect_of(path, text) == Dialect::Toml
}

/// Converts the text of a `corosync.conf`. `file_name` is used in messages.
///
/// # Errors
/// All errors in syntax, names, types and ranges. Rules that involve several keys or this machine
/// are not checked.
pub fn convert(text: &str, file_name: &str) -> Result<Conversion, Diagnostics> {
    let mut report = Report::default();
    let document = Document::read(text, Dialect::Conf, file_name, &keys::ROOT, &mut report);
    if report.has_errors() {
        return Err(Diagnostics::from(report));
    }
    let parsed = conf_syntax::parse(text, file_name, &mut report);
    let mut old = OldFile::default();
    old.table(&parsed.tree, Some(&keys::ROOT), "", None);
    let mut changes = old.changes;
    let mut totem = document.once("totem");
    if let Some(added) = totem
        .section
        .key(DETECTION)
        .filter(|key| !totem.has(key.name))
    {
        // Otherwise the conversion would change when the cluster evicts a node.
        let location = document.start.clone();
        let text = FailureDetection::Compatible.name().to_owned();
        changes.push(Change {
            location: location.clone(),
            key: format!("totem.{DETECTION}"),
            before: quoted_toml(&text),
            fate: Fate::Added,
        });
        totem.insert(
            added,
            Entry::Valid {
                location,
                value: Value::Text(text),
            },
        );
    }
    for OtherDefault { key, theirs, ours } in other_defaults(&document) {
        changes.push(Change {
            location: document.start.clone(),
            key,
            before: theirs.to_owned(),
            fate: Fate::OtherDefault(ours.to_owned()),
        });
    }
    Ok(Conversion {
        text: written(&document, &totem, file_name),
        changes,
    })
}

/// The replacement text for the old file after conversion: comments that say which file is in use.
/// `kept` is the name that the old file has now.
pub fn pointer(new: &Path, kept: &Path) -> String {
    let name = |path: &Path| path.to_string_lossy().replace(char::is_control, "");
    format!(
        "# The daemon reads {} instead of this file.\n# The configuration that was here is kept \
         in {}.\n# Changes to corosync.conf have no effect: edit the other file.\n",
        name(new),
        name(kept)
    )
}

/// Collects the changes of the old file.
#[derive(Default)]
struct OldFile {
    changes: Vec<Change>,
}

impl OldFile {
    /// Collects the changes of a section. If the whole section has no effect, `dropped` is the
    /// reason.
    fn table(
        &mut self,
        table: &Table<'_>,
        section: Option<&Section>,
        path: &str,
        dropped: Option<&'static str>,
    ) {
        for item in &table.items {
            let name = item.alias.unwrap_or(&item.name);
            let key = keys::full_name(path, name);
            match &item.content {
                Content::Table(inner) => {
                    let section = section.and_then(|section| section.section(&item.name));
                    let dropped = dropped.or_else(|| reason(section?.support));
                    self.table(inner, section, &key, dropped);
                }
                Content::Scalar(Scalar::Text(before), _) => {
                    let known = section.and_then(|section| section.key(&item.name));
                    let dropped = dropped.or_else(|| reason(known?.support));
                    let fate = match (dropped, known) {
                        (Some(reason), _) => Some(Fate::Dropped(reason)),
                        (None, Some(known)) => changed(known, item.alias.is_some(), path, before),
                        // A key for another program is copied unchanged.
                        (None, None) if section.is_some_and(|it| it.passes_on(&item.name)) => None,
                        (None, None) => Some(Fate::Dropped("the key is unknown")),
                    };
                    self.changes.extend(fate.map(|fate| Change {
                        location: item.location.clone(),
                        key,
                        before: quoted(before),
                        fate,
                    }));
                }
                Content::Scalar(Scalar::Typed(_), _) | Content::List(..) | Content::Broken => {}
            }
        }
    }
}

/// The change of a supported key; `None` if it is copied unchanged.
fn changed(key: &Key, renamed: bool, path: &str, before: &str) -> Option<Fate> {
    let Some(value) = crate::parser::scalar::convert(key, Scalar::Text(before))
        .ok()?
        .value
    else {
        return Some(Fate::Dropped("the value selects the default"));
    };
    let after = toml_value(key, &value);
    if renamed {
        return Some(Fate::Renamed {
            key: format!("{path}.{}", key.name),
            value: after,
        });
    }
    let same = after == before || after == quoted_toml(before);
    (!same).then_some(Fate::Respelt(after))
}

/// The reason why a section or key has no effect, if it has none.
fn reason(support: Support) -> Option<&'static str> {
    match support {
        Support::Now | Support::Foreign(_) => None,
        Support::Moot(reason) | Support::Missing(reason) => Some(reason),
    }
}

/// A key that the file does not have, and whose default differs from corosync's.
struct OtherDefault {
    key: String,
    theirs: &'static str,
    ours: &'static str,
}

fn other_defaults(document: &Document) -> Vec<OtherDefault> {
    // Proxmox writes this key, with which corosync has the same cipher and hash as this daemon.
    let has_secauth = document.once("totem").text("secauth").value == "on";
    let mut defaults = Vec::new();
    for section in keys::ROOT.all() {
        for key in section.keys {
            if let Some(theirs) = key.elsewhere
                && section.shape == Shape::Once
                && !(has_secauth && key.name.starts_with("crypto_"))
                && key.default_for(document.detection()) != theirs
                && !document.once(section.path).has(key.name)
            {
                defaults.push(OtherDefault {
                    key: keys::full_name(section.path, key.name),
                    theirs,
                    ours: key.default_for(document.detection()),
                });
            }
        }
    }
    defaults
}

/// One line about all keys that are unset and whose default differs from corosync's. `None` if
/// there are none, or if the file has a key that shows that it was written for this daemon.
pub(crate) fn defaults_note(document: &Document) -> Option<String> {
    if document.once("totem").has("failure_detection") {
        return None;
    }
    let describe = |OtherDefault { key, theirs, ours }| format!("{key} {ours} ({theirs})");
    let listed: Vec<String> = other_defaults(document).into_iter().map(describe).collect();
    (!listed.is_empty()).then(|| {
        format!(
            "the file omits keys whose defaults differ from corosync's (in parentheses): {}",
            listed.join(", ")
        )
    })
}

/// The text of the new file.
fn written(document: &Document, totem: &Found, file_name: &str) -> String {
    let name: String = file_name
        .chars()
        .filter(|character| !character.is_control())
        .collect();
    let mut out = format!(
        "# Converted from {}. See corosync.toml(5).\n",
        quoted(&name)
    );
    for section in keys::ROOT.all() {
        let found = if section.path == "totem" {
            std::slice::from_ref(totem)
        } else {
            document.repeated(section.path)
        };
        found
            .iter()
            .for_each(|found| section_written(found, &mut out));
    }
    out
}

fn section_written(found: &Found, out: &mut String) {
    let section = found.section;
    let mut lines: BTreeMap<&Location, String> = BTreeMap::new();
    for (key, location, value) in found.given() {
        let line = format!("{} = {}", key.name, toml_value(key, value));
        let line = match reason(key.support) {
            Some(reason) => format!("# {line}  # no effect: {reason}"),
            None => line,
        };
        lines.insert(location, line);
    }
    for other in found
        .others
        .iter()
        .filter(|other| section.passes_on(&other.name))
    {
        lines.insert(
            &other.location,
            format!("{} = {}", toml_name(&other.name), toml_text(&other.text)),
        );
    }
    // Top-level keys need no header, nor does a section that contains only other sections.
    let says_something = !lines.is_empty() || section.shape == Shape::Repeated;
    if !section.path.is_empty() && says_something {
        // Writing to a string cannot fail.
        let _ = writeln!(out, "\n{}", section.header());
    }
    for line in lines.values() {
        let _ = writeln!(out, "{line}");
    }
}

/// Formats a value as TOML.
pub(crate) fn toml_value(key: &Key, value: &Value) -> String {
    match (key.kind, value) {
        (_, Value::Integer(number)) => number.to_string(),
        (_, Value::Boolean(truth)) => truth.to_string(),
        (_, Value::Account(Account::Number(number))) => number.to_string(),
        (_, Value::Account(Account::Name(name))) => quoted_toml(name),
        (Kind::TieBreaker, Value::Text(text))
            if text.starts_with(|first: char| first.is_ascii_digit()) =>
        {
            format!("[{}]", text.replace(' ', ", "))
        }
        (Kind::Any, Value::Text(text)) => toml_text(text),
        (_, Value::Text(text)) => quoted_toml(text),
    }
}

/// Formats a text for another program: as a number if this gives the same text, otherwise as a
/// string.
pub(crate) fn toml_text(text: &str) -> String {
    match text.parse::<i64>() {
        Ok(number) if number.to_string() == text => text.to_owned(),
        _ => quoted_toml(text),
    }
}

pub(crate) fn toml_name(name: &str) -> String {
    let bare = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-');
    if bare {
        name.to_owned()
    } else {
        quoted_toml(name)
    }
}

/// A TOML basic string. Values of a configuration contain no control characters, so only two
/// characters need escapes.
pub(crate) fn quoted_toml(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
