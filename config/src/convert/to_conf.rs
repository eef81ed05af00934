//! Converts `corosync.toml` to `corosync.conf`, key by key and in the order of the file.

use std::fmt::Write as _;

use super::{Change, Conversion, Fate};
use crate::{
    diagnostic::{Diagnostics, Location, Report, quoted},
    keys::{self, Section},
    parser::{
        document::Document,
        scalar,
        toml_syntax::Parsed,
        tree::{Content, Dialect, Item, Scalar, Table},
    },
};

/// Keys of `totem` whose defaults are written out. Without the first, the new file would have
/// corosync's timeouts. Without the others, corosync and the tools that know its defaults would take
/// it for an invalid file, or for one without encryption.
const EXPLICIT: [&str; 4] = [
    "failure_detection",
    "version",
    "crypto_cipher",
    "crypto_hash",
];

/// Converts the text of a `corosync.toml`. `file_name` is used in messages.
///
/// # Errors
/// As for [`convert`](super::convert), and values that the other syntax cannot hold.
pub fn to_conf(text: &str, file_name: &str) -> Result<Conversion, Diagnostics> {
    let mut report = Report::default();
    let document = Document::read(text, Dialect::Toml, file_name, &keys::ROOT, &mut report);
    if report.has_errors() {
        return Err(Diagnostics::from(report));
    }
    let parsed = Parsed::new(text, file_name, &mut report);
    let mut tree = parsed.tree();
    let mut changes = Vec::new();
    let totem = document.once("totem");
    let mut added = Vec::new();
    for name in EXPLICIT.into_iter().filter(|name| !totem.has(name)) {
        let key = totem.section.key(name).expect("a key of the table");
        let value = key.example().trim_matches('"');
        let location = document.start.clone();
        added.push(item(
            name,
            &location,
            Content::Scalar(Scalar::Text(value), location.clone()),
        ));
        changes.push(Change {
            location,
            key: keys::full_name("totem", name),
            before: key.example().to_owned(),
            fate: Fate::Added,
        });
    }
    add_to_totem(&mut tree, added);
    let name = file_name.replace(char::is_control, "");
    let mut writer = Writer {
        text: format!(
            "# Converted from {}. See corosync.toml(5) for the keys.\n",
            quoted(&name)
        ),
        report,
    };
    writer.table(&tree, Some(&keys::ROOT), "");
    if writer.report.has_errors() {
        return Err(Diagnostics::from(writer.report));
    }
    Ok(Conversion {
        text: writer.text,
        changes,
    })
}

fn item<'t>(name: &'t str, location: &Location, content: Content<'t>) -> Item<'t> {
    Item {
        name: name.into(),
        alias: None,
        location: location.clone(),
        content,
    }
}

fn add_to_totem<'t>(tree: &mut Table<'t>, items: Vec<Item<'t>>) {
    let totem = tree.items.iter_mut().find(|item| item.name == "totem");
    if let Some(Content::Table(totem)) = totem.map(|item| &mut item.content) {
        return totem.items.extend(items);
    }
    let location = tree.location.clone();
    let totem = Content::Table(Table { location, items });
    tree.items.insert(0, item("totem", &tree.location, totem));
}

struct Writer {
    text: String,
    report: Report,
}

impl Writer {
    /// `section`: `None` if the table of keys does not describe it.
    fn table(&mut self, table: &Table<'_>, section: Option<&Section>, indent: &str) {
        let mut items: Vec<&Item<'_>> = table.items.iter().collect();
        items.sort_by_key(|item| (item.content.is_section(), &item.location));
        for item in items {
            let name = &item.name;
            let inner = section.and_then(|section| section.section(name));
            for table in item.content.sections() {
                self.check(&item.location, name, name);
                let gap = if indent.is_empty() { "\n" } else { "" };
                // Writing to a string cannot fail.
                let _ = writeln!(self.text, "{gap}{indent}{name} {{");
                self.table(table, inner, &format!("{indent}    "));
                let _ = writeln!(self.text, "{indent}}}");
            }
            // An empty list of sections has no lines.
            if let Content::Scalar(value, at) | Content::List(value, at, _) = &item.content
                && !item.content.is_section()
                && inner.is_none()
            {
                match written(section, name, *value) {
                    Ok(value) => {
                        self.check(at, name, &value);
                        let _ = writeln!(self.text, "{indent}{name}: {value}");
                    }
                    Err(problem) => self.report.error(at, problem),
                }
            }
        }
    }

    /// corosync.conf has no quotation marks, and corosync and pcs take any brace for one of a section.
    fn check(&mut self, location: &Location, name: &str, value: &str) {
        let is_word = |text: &str| {
            let is_special = |letter: char| letter.is_control() || "{}".contains(letter);
            !text.is_empty() && text.trim() == text && !text.contains(is_special)
        };
        if !is_word(value) || !is_word(name) || name.contains([':', '#']) {
            let message = format!(
                "{} cannot be written to corosync.conf: there, a value cannot be empty, have \
                 braces, or begin or end with a space, and a name cannot have a colon",
                quoted(name)
            );
            self.report.error(location, message);
        }
    }
}

/// A value as corosync.conf spells it.
fn written(section: Option<&Section>, name: &str, value: Scalar<'_>) -> Result<String, String> {
    let Some(key) = section.and_then(|section| section.key(name)) else {
        return scalar::free_text(name, value);
    };
    let value = scalar::convert(key, value)?.value;
    Ok(value.map(|value| value.to_conf(key)).unwrap_or_default())
}
