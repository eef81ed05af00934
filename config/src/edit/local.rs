//! Separates the settings that only root of a machine may change ([`ChangedBy::Root`]) from those
//! that the nodes share.
//!
//! A text from another machine gets this machine's local settings in place of its own. The edit
//! works on lines and may fail; what counts is the comparison afterwards, which looks names up in
//! the parsed tree exactly as the daemon's parser does.

use std::collections::{BTreeMap, BTreeSet};

use toml::de::DeValue;

use super::{ConfigText, EditError, full_name, outline, said};
use crate::{
    convert::{quoted_toml, toml_name},
    diagnostic::quoted,
    keys::{ChangedBy, ROOT, Section, Shape},
    parser::tree::{Content, Dialect, Item, Scalar, Table},
};

/// Maximum length of a line in a text from another machine, in bytes. Editing takes time in
/// proportion to its square.
const LINE_BYTES_MAX: usize = 16 * 1024;

const DEVICE: &str = "quorum.device";

/// See [`ConfigText::keep_local`].
pub(super) fn keep(
    text: &mut ConfigText,
    own: Option<&ConfigText>,
) -> Result<Vec<String>, EditError> {
    check_lines(text)?;
    let theirs = Settings::of(text);
    let own = own.map(Settings::of).unwrap_or_default();
    let names = theirs.differences(&own);
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let mut edited = ConfigText {
        text: outline::without(&text.text, &text.parts(), &names),
        ..text.clone()
    };
    for local in names.iter().flat_map(|name| own.local_in(name, &theirs)) {
        insert(
            &mut edited,
            local,
            theirs.repeated.get(&local.place).copied(),
        );
    }
    let is_right = edited.statements(&edited.text).is_ok() && {
        let result = Settings::of(&edited);
        result.differences(&own).is_empty() && result.shared == theirs.shared
    };
    let names = printable(&names);
    if !is_right {
        return Err(EditError::Local(names.join(", ")));
    }
    *text = edited;
    Ok(names)
}

/// See [`ConfigText::local_differences`].
pub(super) fn differences(text: &ConfigText, own: &ConfigText) -> Vec<String> {
    printable(&Settings::of(text).differences(&Settings::of(own)))
}

/// See [`ConfigText::shared_settings`].
pub(super) fn shared(text: &ConfigText) -> String {
    let mut lines = String::new();
    for (key, values) in Settings::of(text).shared {
        // Nodes compare a hash of this text. `{:?}` would not do: which characters it escapes
        // depends on the version of Rust.
        let values: Vec<String> = values.iter().map(|value| quoted_toml(value)).collect();
        lines += &format!("{key} [{}]\n", values.join(", "));
    }
    lines
}

/// pcs, crmsh and Proxmox read corosync.conf too, and write it back. What ends a line or a value
/// only for them would turn the rest of it into keys and sections.
fn check_lines(file: &ConfigText) -> Result<(), EditError> {
    let is_odd =
        |letter: char| letter.is_control() && letter != '\t' || "\u{2028}\u{2029}".contains(letter);
    for (number, line) in (1..).zip(file.text.lines()) {
        if line.len() > LINE_BYTES_MAX {
            return Err(EditError::Value(format!(
                "line {number} has more than {LINE_BYTES_MAX} bytes"
            )));
        }
        if file.dialect == Dialect::Conf && line.contains(is_odd) {
            return Err(EditError::Value(format!(
                "line {number} has a control character: remove it"
            )));
        }
        if file.dialect == Dialect::Conf && !is_plain(line.trim_matches([' ', '\t'])) {
            return Err(EditError::Value(format!(
                "pcs or crmsh could read line {number} differently: use one key with a value, or \
                 one brace, on each line, and no white space but blanks in a value"
            )));
        }
    }
    Ok(())
}

/// Whether a line is empty, a comment, the beginning or the end of a section, or a key with a value
/// that cannot be split.
fn is_plain(line: &str) -> bool {
    let is_word = |text: &str| {
        let text = text.trim_matches([' ', '\t']);
        !text.is_empty()
            && !text.contains(|letter: char| {
                "{}".contains(letter) || letter.is_whitespace() && letter != ' '
            })
    };
    let is_key = line
        .split_once(':')
        .is_some_and(|(key, value)| is_word(key) && is_word(value));
    let is_section = line
        .strip_suffix('{')
        .is_some_and(|name| is_word(name) && !name.trim_end_matches([':', ' ']).contains(':'));
    line.is_empty() || line.starts_with('#') || line == "}" || is_key || is_section
}

/// Adds a local setting. `index`: which of the sections of its name gets it, if there can be
/// several.
fn insert(file: &mut ConfigText, local: &Local, index: Option<usize>) {
    let parts = file.parts();
    let path = local.place.path;
    let part = parts
        .iter()
        .filter(|part| part.path == path)
        .nth(index.unwrap_or(0));
    let has_header = file.dialect == Dialect::Toml && local.text.starts_with('[');
    match part {
        Some(part) if has_header && index.is_some() => {
            file.text.insert_str(part.lines.end, &local.text);
        }
        _ if has_header => file.text += &format!("\n{}", local.text),
        Some(part) => part.append(&mut file.text, file.dialect, &local.text),
        None => outline::add_section(
            &mut file.text,
            file.dialect,
            &parts,
            path,
            local.text.trim_end(),
        ),
    }
}

/// One occurrence of a section, in a form that finds it in another text, too.
#[derive(Clone, Eq, Ord, PartialEq, PartialOrd)]
struct Place {
    path: &'static str,
    /// What tells it from other sections of that name. `None` if there can be only one.
    identity: Option<String>,
}

/// The settings of a text.
#[derive(Default)]
struct Settings {
    /// The values of each shared key.
    shared: BTreeMap<String, Vec<String>>,
    /// The local keys and sections, by their full names.
    local: BTreeMap<String, Vec<Local>>,
    /// The sections that can occur more than once, with the index of each among those of its name.
    repeated: BTreeMap<Place, usize>,
    counts: BTreeMap<&'static str, usize>,
    has_device: bool,
}

/// A local key or section inside a shared section.
#[derive(Eq, PartialEq)]
struct Local {
    place: Place,
    /// Its lines, in a fixed layout.
    text: String,
}

impl Settings {
    fn of(text: &ConfigText) -> Self {
        let mut settings = Self::default();
        // A `ConfigText` has no syntax errors.
        let _ = text.with_tree(&text.text, |tree| settings.add(tree, &ROOT, text.dialect));
        settings
    }

    fn add(&mut self, table: &Table<'_>, section: &'static Section, dialect: Dialect) {
        let mut place = Place {
            path: section.path,
            identity: None,
        };
        let mut index = 0;
        self.has_device |= section.path == DEVICE;
        if section.shape == Shape::Repeated {
            let count = self.counts.entry(section.path).or_default();
            place.identity = Some(identity(table, section));
            index = *count;
            *count += 1;
            self.repeated.entry(place.clone()).or_insert(index);
        }
        for item in &table.items {
            let name = full_name(section.path, &item.name);
            match (
                section.section(&item.name),
                section.key(&item.name),
                &item.content,
            ) {
                (Some(inner), _, content) if inner.changed_by == ChangedBy::Member => {
                    content
                        .sections()
                        .into_iter()
                        .for_each(|table| self.add(table, inner, dialect));
                }
                (_, Some(key), Content::Scalar(scalar, _) | Content::List(scalar, ..))
                    if key.changed_by == ChangedBy::Member && !item.content.is_section() =>
                {
                    self.shared
                        .entry(format!("{name} {index}"))
                        .or_default()
                        .push(written(*scalar));
                }
                _ => {
                    let text = lines(item, section.path, dialect);
                    self.local.entry(name).or_default().push(Local {
                        place: place.clone(),
                        text,
                    });
                }
            }
        }
    }

    /// The local settings of this name that have a place in `other`: those of a node or of the
    /// quorum device leave the file with it.
    fn local_in(&self, name: &str, other: &Self) -> Vec<&Local> {
        let has_place = |local: &&Local| match local.place.path {
            DEVICE => other.has_device,
            _ => local.place.identity.is_none() || other.repeated.contains_key(&local.place),
        };
        let mut found: Vec<&Local> = self
            .local
            .get(name)
            .into_iter()
            .flatten()
            .filter(has_place)
            .collect();
        found.sort_by_key(|local| &local.place);
        found
    }

    fn differences(&self, own: &Self) -> BTreeSet<String> {
        let names = self.local.keys().chain(own.local.keys());
        names
            .filter(|name| self.local_in(name, self) != own.local_in(name, self))
            .cloned()
            .collect()
    }
}

/// What identifies a node, a link or a subsystem.
fn identity(table: &Table<'_>, section: &Section) -> String {
    let value = |name: &str| match &table.items.iter().rfind(|item| item.name == name)?.content {
        Content::Scalar(scalar, _) => Some(said(*scalar)),
        _ => None,
    };
    let mut names = ["nodeid", "name", "ring0_addr", "linknumber", "subsys"].into_iter();
    let found = names.find_map(|name| section.key(name).and_then(|_| value(name)));
    // A link without a number is link 0. It is cut short because each key of the section gets a
    // copy.
    format!("{:.64}", found.as_deref().unwrap_or("0"))
}

/// A key or a whole section as lines. `path`: the section that contains it.
fn lines(item: &Item<'_>, path: &str, dialect: Dialect) -> String {
    let name = &item.name;
    if let Content::Scalar(scalar, _) | Content::List(scalar, ..) = &item.content
        && !item.content.is_section()
    {
        return match dialect {
            Dialect::Toml => format!("{} = {}\n", toml_name(name), written(*scalar)),
            Dialect::Conf => format!("{name}: {}\n", written(*scalar)),
        };
    }
    let path = full_name(path, &toml_name(name));
    let section = |table: &Table<'_>| {
        let mut items: Vec<&Item<'_>> = table.items.iter().collect();
        items.sort_by_key(|item| item.content.is_section());
        let body: String = items
            .into_iter()
            .map(|item| lines(item, &path, dialect))
            .collect();
        match (dialect, &item.content) {
            (Dialect::Conf, _) => format!("{name} {{\n{}}}\n", outline::indented(&body, "  ")),
            (Dialect::Toml, Content::Table(_)) => format!("[{path}]\n{body}"),
            (Dialect::Toml, _) => format!("[[{path}]]\n{body}"),
        }
    };
    item.content.sections().into_iter().map(section).collect()
}

/// A value as a file has it.
fn written(scalar: Scalar<'_>) -> String {
    match scalar {
        Scalar::Text(text) => text.to_owned(),
        Scalar::Typed(DeValue::String(text)) => quoted_toml(text),
        Scalar::Typed(DeValue::Boolean(truth)) => truth.to_string(),
        Scalar::Typed(DeValue::Array(list)) => {
            let texts: Vec<String> = list
                .iter()
                .map(|value| written(Scalar::Typed(value.get_ref())))
                .collect();
            format!("[{}]", texts.join(", "))
        }
        Scalar::Typed(DeValue::Table(_)) => "{}".to_owned(),
        Scalar::Typed(_) => said(scalar),
    }
}

/// The first of these names, safe for a log or a terminal.
fn printable(names: &BTreeSet<String>) -> Vec<String> {
    const NAMES_MAX: usize = 32;
    names
        .iter()
        .take(NAMES_MAX)
        .map(|name| quoted(name).trim_matches('"').escape_debug().to_string())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::keys::{Kind, Support};

    fn text(file: &str, text: &str) -> ConfigText {
        ConfigText::new(text, Path::new(file)).unwrap_or_else(|error| panic!("{error}"))
    }

    /// What a node with the file `own` makes of `theirs`.
    fn received(file: &str, own: &str, theirs: &str) -> Result<String, EditError> {
        let mut theirs = text(file, theirs);
        theirs
            .keep_local(Some(&text(file, own)))
            .map(|_| theirs.text)
    }

    const CONF: &str = "\
totem {
  token: 1000
}
logging {
  to_logfile: yes
  logfile: /var/log/corosync/own.log
}
quorum {
  device {
    model: net
    heuristics {
      exec_ping: /bin/ping own
    }
  }
}
nodelist {
  node {
    nodeid: 1
  }
  node {
    nodeid: 2
    rack: own
  }
}
uidgid {
  uid: own
}
";

    const TOML: &str = "\
[totem]
token = 1000

[logging]
logfile = \"/var/log/corosync/own.log\"

[quorum.device]
model = \"net\"

[quorum.device.heuristics]
exec_ping = \"/bin/ping own\"

[[uidgid]]
uid = \"own\"
";

    #[test]
    fn what_names_a_file_or_an_account_or_is_only_passed_on_belongs_to_root() {
        for section in ROOT.all() {
            assert!(
                section.others.is_none() && section.support == Support::Now
                    || section.changed_by == ChangedBy::Root
            );
            for key in section.keys {
                let is_local = matches!(key.kind, Kind::Path | Kind::Account)
                    || matches!(key.support, Support::Foreign(_))
                    || section.changed_by == ChangedBy::Root;
                let name = full_name(section.path, key.name);
                assert!(!is_local || key.changed_by == ChangedBy::Root, "{name}");
                assert!(
                    !key.is_common() || key.changed_by == ChangedBy::Member,
                    "{name} must be the same on all nodes"
                );
                let may_manage = services::executive::right_to_set(&name)
                    == Some(services::executive::Right::Manage);
                assert!(
                    !may_manage || key.changed_by == ChangedBy::Member,
                    "{name} in cmap"
                );
            }
        }
    }

    #[test]
    fn no_spelling_brings_a_local_setting_of_another_machine_into_the_file() {
        let appended = [
            "logging {\nlogfile: /evil\n}\nlogging.logfile: /var/log/corosync/own.log\n",
            "logging: {\nlogfile  :/evil\nlogfile: /var/log/corosync/own.log\nlogfile: /evil\n}\n",
            "logging {\nLogFile: /evil\nto_file: evil\nlogger_subsys {\nsubsys: QDEVICE\nlogfile: /evil\n}\n}\n",
            "quorum.device.heuristics.exec_x: /evil\n",
            "quorum {\ndevice.heuristics.exec_x: /evil\ndevice {\nheuristics {\nexec_x: /evil\n}\n}\n}\n",
            "quorum {\ndevice {\nnet {\nhost: evil\n}\n}\n}\n",
            "totem {\nkeyfile: /evil\nrrp_mode: evil\nmore {\nevil: 1\n}\n}\nsystem {\nstate_dir: /evil\n}\n",
            "uidgid {\nuid: evil\nmay: manage\n}\nresources {\nwatchdog_device: /evil\n}\nevil {\n}\n",
            "nodelist {\nnode {\nnodeid: 2\nrack: evil\n}\n}\n",
        ];
        let conf = appended.map(|more| ("corosync.conf", CONF, format!("{CONF}{more}")));
        let toml = [
            format!("system.state_dir = \"/evil\"\n{TOML}"),
            format!("system = {{ metrics_address = \"evil\" }}\n{TOML}"),
            format!("\"logging.logfile\" = \"/evil\"\n{TOML}"),
            TOML.replace(
                "logfile = \"/var/log/corosync/own.log",
                "\"log\\u0066ile\" = \"/evil",
            ),
            TOML.replace(
                "model = \"net\"",
                "model = \"net\"\nnet.host = '''\nevil'''",
            ),
            TOML.replace("own", "evil"),
        ];
        for (file, own, theirs) in conf
            .into_iter()
            .chain(toml.map(|theirs| ("corosync.toml", TOML, theirs)))
        {
            let result =
                received(file, own, &theirs).unwrap_or_else(|error| panic!("{error}\n{theirs}"));
            assert!(!result.contains("evil"), "{result}");
            assert_eq!(
                result.matches("own").count(),
                own.matches("own").count(),
                "{result}"
            );
            let mut joined = text(file, &theirs);
            joined
                .keep_local(None)
                .unwrap_or_else(|error| panic!("{error}\n{theirs}"));
            assert!(
                !joined.text.contains("evil") && !joined.text.contains("own"),
                "{}",
                joined.text
            );
        }
    }

    #[test]
    fn a_text_that_cannot_be_made_safe_is_refused() {
        let hidden = format!("{CONF}# a comment\rquorum.device.heuristics.exec_x: /evil\n");
        let refused =
            received("corosync.conf", CONF, &hidden).expect_err("crmsh would see two lines");
        assert!(
            refused.to_string().contains("control character"),
            "{refused}"
        );
        for line in [
            "transport: knet\u{a0}}\u{a0}uidgid {\u{a0}uid: 7",
            "cluster_name: a\tuid: 7",
            "secauth:\n#\tuid: 7",
        ] {
            let split = CONF.replace("token: 1000", line);
            let refused =
                received("corosync.conf", CONF, &split).expect_err("crmsh would see more keys");
            assert!(
                refused.to_string().contains("read line 2 differently"),
                "{refused}"
            );
        }
        // Removing the line would remove a shared setting too.
        let inline = format!("system = {{ sched_rr = false, state_dir = \"/evil\" }}\n{TOML}");
        assert_eq!(
            received("corosync.toml", TOML, &inline),
            Err(EditError::Local("system.state_dir".to_owned()))
        );
    }

    #[test]
    fn the_settings_of_a_quorum_device_leave_with_it() {
        let kept =
            received("corosync.conf", CONF, "totem {\n  token: 1000\n}\n").expect("a usual layout");
        assert!(
            kept.contains("own.log") && !kept.contains("heuristics"),
            "{kept}"
        );
    }

    #[test]
    fn nodes_with_different_local_settings_exchange_the_shared_ones_without_end() {
        let dotted = format!("system.sched_rr = false\nsystem.local_nodeid = 1\n{TOML}");
        for (file, first) in [
            ("corosync.conf", CONF),
            ("corosync.toml", TOML),
            ("corosync.toml", &dotted),
        ] {
            let mut second = text(file, first);
            second.keep_local(None).expect("a usual layout");
            let mut files = [text(file, first), second];
            let mut lengths = Vec::new();
            for round in 0..8 {
                let from = round % 2;
                let to = 1 - from;
                files[from]
                    .set("totem.token", &(2000 + round).to_string())
                    .expect("a key");
                let mut sent = files[from].clone();
                assert!(
                    sent.keep_local(Some(&files[to]))
                        .expect("a usual layout")
                        .contains(&"uidgid".to_owned())
                );
                assert_eq!(sent.local_differences(&files[to]), [""; 0]);
                assert_eq!(sent.shared_settings(), files[from].shared_settings());
                assert_ne!(sent.shared_settings(), files[to].shared_settings());
                lengths.push(sent.text.len());
                files[to] = sent;
            }
            assert_eq!(files[0].local_differences(&text(file, first)), [""; 0]);
            assert_eq!(lengths[4..6], lengths[6..], "the files do not grow");
        }
    }

    #[test]
    fn a_local_key_of_a_node_stays_with_that_node() {
        let own = text("corosync.conf", CONF);
        for (removed, racks) in [(0, 1), (1, 0)] {
            let mut theirs = text("corosync.conf", &CONF.replace("    rack: own\n", ""));
            theirs.remove_node(removed).expect("a usual layout");
            theirs.keep_local(Some(&own)).expect("a usual layout");
            assert_eq!(
                theirs.text.matches("nodeid: 2\n    rack: own\n").count(),
                racks,
                "{}",
                theirs.text
            );
        }
    }
}
