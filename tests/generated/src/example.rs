//! Generates `corosync.toml.example` from the table of keys.

use std::fmt::Write;

use config::keys::{ChangedBy, Fallback, Key, Kind, ROOT, Section, Shape, Support};

/// Line width of comments, in columns.
const WIDTH: usize = 100;

/// The example file: a cluster of three nodes. All other keys are commented out and show their
/// defaults.
pub(crate) fn example() -> String {
    let mut out = String::new();
    comment(
        &mut out,
        "corosync.toml: the configuration of a node. See corosync.toml(5). Keys that are commented out show the \
         default value or, if there is none, an example. The daemon checks the whole file before it uses any of \
         it. `corosync -t` only checks it. Times are in milliseconds.",
    );
    comment(
        &mut out,
        "Generated from config/src/keys; a test compares the two.",
    );
    for section in ROOT.all() {
        if section.support == Support::Now
            && section.keys.iter().any(|key| key.support == Support::Now)
        {
            write_section(&mut out, section);
        }
    }
    out
}

fn write_section(out: &mut String, section: &Section) {
    out.push('\n');
    comment(out, section.doc);
    // The node list is the only section that every file needs.
    let nodes = section.path == "nodelist.node";
    let off = if nodes || (section.shape == Shape::Once && !is_optional(section)) {
        ""
    } else {
        "#"
    };
    line(out, &format!("{off}{}", section.header()));
    for key in section
        .keys
        .iter()
        .filter(|key| key.support == Support::Now)
    {
        out.push('\n');
        comment(out, &format!("{} {}", key.doc, facts(key)));
        // Must be active in the example: without a provider, a network partition would cause split
        // brain.
        let protects = section.path == "quorum" && key.name == "provider";
        let identifies = nodes && matches!(key.name, "nodeid" | "ring0_addr");
        let off = if protects || identifies { "" } else { "#" };
        line(out, &format!("{off}{} = {}", key.name, key.example()));
    }
    if nodes {
        for number in 2..=3 {
            line(out, &format!("\n{}", section.header()));
            line(
                out,
                &format!("nodeid = {number}\nring0_addr = \"192.0.2.{number}\""),
            );
        }
    }
}

fn is_required(key: &Key) -> bool {
    matches!(key.fallback, Fallback::Required(_))
}

/// Whether the section or one that contains it has required keys. Then an empty section causes a
/// warning, and the example must comment out its header too.
fn is_optional(section: &Section) -> bool {
    let around = |outer: &&Section| {
        let inside = section.path.strip_prefix(outer.path);
        outer.shape == Shape::Once
            && inside.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    ROOT.all()
        .into_iter()
        .filter(around)
        .any(|outer| outer.keys.iter().any(is_required))
}

/// Describes the accepted values and the default of a key.
pub(crate) fn facts(key: &Key) -> String {
    let values = match key.kind {
        Kind::Integer { min, max, .. } if min == max => format!("Always {min}."),
        Kind::Integer { min, max, unit } => format!("From {min} to {max}{}.", unit.suffix()),
        Kind::Boolean => "True or false.".to_owned(),
        Kind::Choice(choices) => {
            let list: Vec<String> = choices
                .iter()
                .map(|choice| format!("\"{choice}\""))
                .collect();
            format!("One of {}.", list.join(", "))
        }
        Kind::Text { bytes_max } => format!("A string of at most {bytes_max} bytes."),
        Kind::Path => "A file name; relative names start at the directory of this file.".to_owned(),
        Kind::Address => "An IP address or a host name.".to_owned(),
        Kind::Dscp => "A number from 0 to 63, or a name.".to_owned(),
        Kind::Account => "A name or a number.".to_owned(),
        Kind::TieBreaker => "\"lowest\", \"highest\", or a list of nodeids.".to_owned(),
        Kind::Any => "A string or a number.".to_owned(),
    };
    let fallback = match key.fallback {
        Fallback::Required(_) => "Required: without it, the section has no effect.".to_owned(),
        Fallback::Default(value) => format!("Default: {value}."),
        Fallback::Derived(how, _) => format!("Default: {how}."),
        Fallback::Absent(meaning, _) => format!("If unset: {meaning}."),
    };
    let local = match key.changed_by {
        ChangedBy::Member => "",
        ChangedBy::Root => " Local: only root on this machine can change it.",
    };
    format!("{values} {fallback}{local}")
}

/// Appends `text` as comment lines.
fn comment(out: &mut String, text: &str) {
    let mut column = 0;
    for word in text.split_whitespace() {
        if column > 0 && column + 1 + word.len() > WIDTH {
            out.push('\n');
            column = 0;
        }
        let before = if column == 0 { "# " } else { " " };
        out.push_str(before);
        out.push_str(word);
        column += before.len() + word.len();
    }
    out.push('\n');
}

fn line(out: &mut String, text: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(out, "{text}");
}
