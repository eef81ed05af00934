//! Edits individual keys and nodes in the text of a configuration file. Comments, order and layout
//! are preserved.
//!
//! A change is made at the byte offsets of the affected parts (`edit/outline.rs`). Then the
//! daemon's parser reads the new text. If it finds any other difference, the change is refused. So
//! an unusual layout leads to an error, and never to a wrong file.

mod local;
mod outline;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::IpAddr,
    path::Path,
    time::Instant,
};

use toml::de::DeValue;

use self::outline::Part;
use protocol::crypto::ClusterKey;

use crate::{
    convert::{toml_name, toml_text, toml_value},
    diagnostic::{Diagnostics, Report, quoted},
    host_lookup::{LOOKUPS_MAX, ThisHost},
    keyfile,
    keys::{self, Section, Shape, full_name, section},
    parser::{
        conf_syntax,
        document::{FILE_BYTES_MAX, dialect_of, similar},
        scalar::{free_text, from_text},
        toml_syntax,
        tree::{Content, Dialect, Scalar, Table},
    },
    pasted::is_hidden,
    settings::{Config, NodeSettings},
};

/// The text of a configuration file, in one of the two syntaxes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ConfigText {
    text: String,
    dialect: Dialect,
    file_name: String,
}

/// A node in the text. Values are as written in the file.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ListedNode {
    /// `nodeid`.
    pub nodeid: Option<u32>,
    /// `name`.
    pub name: Option<String>,
    /// `ring0_addr` to `ring7_addr`, by the number of the link.
    pub addresses: BTreeMap<u8, String>,
    /// `quorum_votes`; 1 if the file does not have it.
    pub votes: u32,
}

/// Checks that a key exists, and that its section occurs once.
///
/// # Errors
/// See [`EditError`].
pub fn check_key(key: &str) -> Result<(), EditError> {
    look_up(key).map(drop)
}

/// Checks the name for a new or renamed node. Pacemaker and the shell need it as one word; a file
/// may have any name.
///
/// # Errors
/// See [`EditError`].
pub fn check_node_name(name: &str) -> Result<(), EditError> {
    if name.is_empty() || name.contains(|letter: char| letter == ' ' || is_hidden(letter)) {
        return Err(EditError::Value(format!(
            "{} cannot be a node name: use one word, such as its host name",
            quoted(name)
        )));
    }
    Ok(())
}

/// A temporary file in the directory of a new node.
pub const SCRATCH_FILE: &str = ".new-node";

/// Why a text cannot be changed. It is left unchanged.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum EditError {
    /// The text has syntax errors.
    #[error("{0}")]
    Syntax(Diagnostics),
    /// There is no such key.
    #[error("there is no key {key}{hint}")]
    Unknown {
        /// The name, in quotation marks.
        key: String,
        /// The name that was probably meant, or nothing.
        hint: String,
    },
    /// The section of the key can occur more than once.
    #[error("there can be several sections {0}: edit the right one with `corosyncctl config edit`")]
    Repeated(String),
    /// The key does not accept the value.
    #[error("{0}")]
    Value(String),
    /// The text has a layout that makes the edit ambiguous.
    #[error("the file has {0} in a form that only `corosyncctl config edit` can change")]
    Layout(String),
    /// These local settings of a text from another machine cannot be replaced.
    #[error(
        "the file differs from this machine's in {0}, which only root on each machine can change, \
         and its layout does not allow replacing that: write each key on a line of its own, below \
         the header of its section"
    )]
    Local(String),
}

/// A key with its value.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
struct Statement {
    /// The full name of the key.
    name: String,
    /// The index of its section among those of the same name.
    index: usize,
    value: String,
}

const NODE: &str = "nodelist.node";
const VERSION: &str = "totem.config_version";
const LOCAL_NODEID: &str = "system.local_nodeid";
const EXPECTED_VOTES: &str = "quorum.expected_votes";

impl ConfigText {
    /// Takes the text of a file. The name of the file determines the syntax, as for
    /// [`load`](crate::load).
    ///
    /// # Errors
    /// The text has syntax errors, or is too long.
    pub fn new(text: &str, file: &Path) -> Result<Self, EditError> {
        let mut text = text.to_owned();
        if text.len() > FILE_BYTES_MAX {
            return Err(EditError::Value(format!(
                "the text has more than {FILE_BYTES_MAX} bytes"
            )));
        }
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        let dialect = dialect_of(file, &text);
        let this = Self {
            text,
            dialect,
            file_name: file.to_string_lossy().into_owned(),
        };
        this.statements(&this.text).map_err(EditError::Syntax)?;
        Ok(this)
    }

    /// The text.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The value of a key whose section occurs once. `None` if the file does not have it.
    pub fn get(&self, key: &str) -> Option<String> {
        let statements = self.statements(&self.text).unwrap_or_default();
        // In corosync.conf, the last one wins.
        let found = statements
            .into_iter()
            .rfind(|it| it.name == key && it.index == 0);
        found.map(|statement| statement.value)
    }

    /// Sets a key. The value is written as in either syntax, without quotation marks.
    ///
    /// # Errors
    /// See [`EditError`]. Rules that involve several keys are not checked.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), EditError> {
        let KeyName { section, name } = look_up(key)?;
        let written = self.written(section, name, value)?;
        self.put(section.path, 0, name, Some(&written))
    }

    /// Removes a key, or a section with all its keys, so that the defaults apply. Does nothing if
    /// the file does not have it.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn unset(&mut self, key: &str) -> Result<(), EditError> {
        if is_section(key) && !is_repeated(key) {
            let text = outline::without(&self.text, &self.parts(), &[key.to_owned()].into());
            let inside = format!("{key}.");
            let mut edited = self.clone();
            edited.accept(text, key, |it| it.name.starts_with(&inside))?;
            if edited.parts().iter().any(|part| part.path == key) {
                return Err(EditError::Layout(key.to_owned()));
            }
            *self = edited;
            return Ok(());
        }
        let KeyName { section, name } = look_up(key)?;
        self.put(section.path, 0, name, None)
    }

    /// `totem.config_version`; 0 without one.
    pub fn version(&self) -> u64 {
        self.get(VERSION)
            .and_then(|version| version.parse().ok())
            .unwrap_or(0)
    }

    /// Raises the version above `last`, and above its present value. All distributed files have
    /// different versions.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn raise_version(&mut self, last: u64) -> Result<(), EditError> {
        let next = self.version().max(last).saturating_add(1);
        self.set(VERSION, &next.to_string())
    }

    /// Replaces the local settings in this text, which comes from another machine, by those of
    /// `own`. Without `own`, removes them. Returns the names of those that differed.
    ///
    /// # Errors
    /// The text must not be used. It is left unchanged.
    pub fn keep_local(&mut self, own: Option<&Self>) -> Result<Vec<String>, EditError> {
        local::keep(self, own)
    }

    /// The names of the local settings in which this text differs from `own`.
    pub fn local_differences(&self, own: &Self) -> Vec<String> {
        local::differences(self, own)
    }

    /// The settings that the nodes share, in a form that does not depend on comments, layout and
    /// local settings.
    pub fn shared_settings(&self) -> String {
        local::shared(self)
    }

    /// Sets `system.local_nodeid`, or removes it.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn set_local_nodeid(&mut self, nodeid: Option<&str>) -> Result<(), EditError> {
        match nodeid {
            Some(nodeid) => self.set(LOCAL_NODEID, nodeid),
            None => self.unset(LOCAL_NODEID),
        }
    }

    /// Checks the text on this machine, which is the node with this id. If neither addresses nor
    /// names identify the node, `system.local_nodeid` is added to the text.
    ///
    /// # Errors
    /// As for [`parse`](crate::parse).
    pub fn check_as(&mut self, nodeid: u32, directory: &Path) -> Result<Config, Diagnostics> {
        let host = ThisHost {
            lookups_until: Some(Instant::now() + LOOKUPS_MAX),
        };
        let parse = |text: &str| crate::loader::parse_on(&host, text, &self.file_name, directory);
        let found = parse(&self.text);
        if found
            .as_ref()
            .is_ok_and(|config| config.cluster.local.node.get() == nodeid)
        {
            return found;
        }
        let mut numbered = self.clone();
        if numbered.set_local_nodeid(Some(&nodeid.to_string())).is_ok()
            && let Ok(config) = parse(&numbered.text)
        {
            *self = numbered;
            return Ok(config);
        }
        found
    }

    /// The same before the key file exists, so that a text that cannot be used replaces no file.
    /// The key is in [`SCRATCH_FILE`] meanwhile.
    ///
    /// # Errors
    /// The outer one if that file cannot be written, the inner one if the text is invalid.
    pub fn check_with_key(
        &mut self,
        nodeid: u32,
        directory: &Path,
        key: Option<&ClusterKey>,
    ) -> io::Result<Result<Config, Diagnostics>> {
        let mut trial = self.clone();
        let scratch = directory.join(SCRATCH_FILE);
        if let Some(key) = key {
            trial
                .set("totem.keyfile", SCRATCH_FILE)
                .map_err(io::Error::other)?;
            keyfile::create(&scratch, key, &[])?;
        }
        let checked = trial.check_as(nodeid, directory);
        let _ = fs::remove_file(&scratch);
        self.set_local_nodeid(trial.get("system.local_nodeid").as_deref())
            .map_err(io::Error::other)?;
        Ok(checked)
    }

    /// Keeps the state and the key beside the file, so that its daemon shares no files with the
    /// system's service.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn use_directory(&mut self, has_key: bool) -> Result<(), EditError> {
        self.set("system.state_dir", "state")?;
        if has_key {
            self.set("totem.keyfile", keyfile::NAME)
        } else {
            Ok(())
        }
    }

    /// The node list, in the order of the file.
    pub fn nodes(&self) -> Vec<ListedNode> {
        let mut nodes = Vec::new();
        for Statement { name, index, value } in self.statements(&self.text).unwrap_or_default() {
            let Some(key) = name
                .strip_prefix(NODE)
                .and_then(|rest| rest.strip_prefix('.'))
            else {
                continue;
            };
            if nodes.len() <= index {
                nodes.resize(
                    index + 1,
                    ListedNode {
                        votes: 1,
                        ..ListedNode::default()
                    },
                );
            }
            let node = &mut nodes[index];
            match key {
                // 0 counts as missing, as in corosync.
                "nodeid" => node.nodeid = value.parse().ok().filter(|nodeid| *nodeid != 0),
                "name" => node.name = Some(value),
                "quorum_votes" => node.votes = value.parse().unwrap_or(1),
                key => {
                    if let Some(link) = link_of(key) {
                        node.addresses.insert(link, value);
                    }
                }
            }
        }
        nodes
    }

    /// Whether the node list has this node.
    pub fn lists(&self, node: &NodeSettings) -> bool {
        let address = |text: &String| {
            let ip = text.parse::<IpAddr>().ok();
            // A node without a name is named after its address, which can be a host name.
            *text == node.name
                || node
                    .addresses
                    .iter()
                    .any(|(_, address)| Some(address.ip()) == ip)
        };
        self.nodes().iter().any(|listed| match listed.nodeid {
            Some(nodeid) => nodeid == node.node.get(),
            // Its id is computed from its address.
            None => {
                listed.name.as_ref() == Some(&node.name) || listed.addresses.values().any(address)
            }
        })
    }

    /// Appends a node, and its votes to `quorum.expected_votes` if the file has that key.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn add_node(&mut self, node: &ListedNode) -> Result<(), EditError> {
        let line = |name: &str, value: &str| {
            self.written(section(NODE), name, value)
                .map(|written| self.line(name, &written))
        };
        let mut lines = Vec::new();
        if let Some(nodeid) = node.nodeid {
            lines.push(line("nodeid", &nodeid.to_string())?);
        }
        if let Some(name) = &node.name {
            lines.push(line("name", name)?);
        }
        for (link, address) in &node.addresses {
            lines.push(line(&address_key(*link), address)?);
        }
        if node.votes != 1 {
            lines.push(line("quorum_votes", &node.votes.to_string())?);
        }
        let parts = self.parts();
        let last = parts
            .iter()
            .rfind(|part| part.path == NODE)
            .filter(|part| part.end.is_some());
        let last = last.ok_or_else(unclear_node_list)?;
        let block = last.like(self.dialect, "node", &lines);
        let at = last.lines.end;
        let index = parts.iter().filter(|part| part.path == NODE).count();
        let mut text = self.text.clone();
        text.insert_str(at, &block);
        self.accept(text, "the node list", |it| {
            it.name.starts_with(NODE) && it.index == index
        })?;
        self.change_expected(i64::from(node.votes))
    }

    /// Removes the node at this index of the list, and its votes from `quorum.expected_votes` if
    /// the file has that key.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn remove_node(&mut self, index: usize) -> Result<(), EditError> {
        let votes = self.nodes().get(index).map_or(0, |node| node.votes);
        let parts = self.parts();
        let part = parts
            .iter()
            .filter(|part| part.path == NODE)
            .nth(index)
            .filter(|part| part.end.is_some());
        let part = part.ok_or_else(unclear_node_list)?;
        // Comments above the first node are often about the whole list.
        let start = if index == 0 {
            part.lines.start
        } else {
            self.comments_above(part.lines.start)
        };
        let mut end = part.lines.end;
        let before = &self.text[..start];
        if (before.is_empty() || before.ends_with("\n\n")) && self.text[end..].starts_with('\n') {
            end += 1;
        }
        let mut text = self.text.clone();
        text.replace_range(start..end, "");
        let mut expected = self.statements(&self.text).unwrap_or_default();
        expected.retain(|it| !(it.name.starts_with(NODE) && it.index == index));
        for statement in &mut expected {
            if statement.name.starts_with(NODE) && statement.index > index {
                statement.index -= 1;
            }
        }
        if self.statements(&text).map_err(EditError::Syntax)? != expected {
            return Err(unclear_node_list());
        }
        self.text = text;
        self.change_expected(-i64::from(votes))
    }

    /// Sets or removes a key of the node at this index.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn change_node(
        &mut self,
        index: usize,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), EditError> {
        let section = section(NODE);
        let written = value
            .map(|value| self.written(section, name, value))
            .transpose()?;
        self.put(NODE, index, name, written.as_deref())
    }

    /// The links for `count` addresses of the node at this index, or of a new node: those that the
    /// node has, then those of the other nodes, then further ones. Links that are in use come
    /// first, each kind ascending.
    pub fn links(&self, index: Option<usize>, count: usize) -> Vec<u8> {
        let nodes = self.nodes();
        let own = index.and_then(|index| nodes.get(index)).into_iter();
        let used: BTreeSet<u8> = nodes
            .iter()
            .flat_map(|node| node.addresses.keys().copied())
            .collect();
        let mut links: Vec<u8> = Vec::new();
        for link in own
            .flat_map(|node| node.addresses.keys().copied())
            .chain(used.iter().copied())
            .chain(0..)
        {
            if links.len() == count {
                break;
            }
            if !links.contains(&link) {
                links.push(link);
            }
        }
        links.sort_by_key(|link| (!used.contains(link), *link));
        links
    }

    /// Changes the addresses of the node at this index of the list, in the order of its links.
    /// Other links are unchanged.
    ///
    /// # Errors
    /// See [`EditError`].
    pub fn move_node(&mut self, index: usize, addresses: &[String]) -> Result<(), EditError> {
        for (link, address) in self
            .links(Some(index), addresses.len())
            .into_iter()
            .zip(addresses)
        {
            self.change_node(index, &address_key(link), Some(address))?;
        }
        Ok(())
    }

    fn change_expected(&mut self, votes: i64) -> Result<(), EditError> {
        let Some(expected) = self
            .get(EXPECTED_VOTES)
            .and_then(|expected| expected.parse::<i64>().ok())
        else {
            return Ok(());
        };
        self.set(
            EXPECTED_VOTES,
            &expected.saturating_add(votes).max(1).to_string(),
        )
    }

    /// Puts `name = written` into the section at this index, or removes the key.
    fn put(
        &mut self,
        path: &str,
        index: usize,
        name: &str,
        written: Option<&str>,
    ) -> Result<(), EditError> {
        let full_name = full_name(path, name);
        let unclear = || EditError::Layout(full_name.clone());
        let parts = self.parts();
        let of_path = || parts.iter().filter(move |part| part.path == path);
        let found = if is_repeated(path) {
            let part = of_path().nth(index).ok_or_else(unclear)?;
            part.entry(name).map(|entry| (part, entry))
        } else {
            of_path()
                .rev()
                .find_map(|part| Some((part, part.entry(name)?)))
        };
        let mut text = self.text.clone();
        match (found, written) {
            (None, None) => return Ok(()),
            (Some((_, entry)), Some(written)) => text.replace_range(entry.value.clone(), written),
            (Some((part, entry)), None) => {
                part.end.ok_or_else(unclear)?;
                text.replace_range(entry.lines.clone(), "");
            }
            (None, Some(written)) => {
                let part = if is_repeated(path) {
                    of_path().nth(index)
                } else {
                    of_path().next()
                };
                let line = self.line(name, written);
                match part {
                    Some(part) => {
                        let at = part.end.ok_or_else(unclear)?;
                        text.insert_str(at, &format!("{}{line}\n", part.indent));
                    }
                    None => outline::add_section(&mut text, self.dialect, &parts, path, &line),
                }
            }
        }
        let is_meant = |it: &Statement| it.name == full_name && it.index == index;
        let is_there = self
            .statements(&text)
            .is_ok_and(|statements| statements.iter().any(is_meant));
        if is_there != written.is_some() {
            return Err(unclear());
        }
        self.accept(text, &full_name, is_meant)
    }

    /// Accepts a new text, if it differs from the old one only in the statements that were meant.
    fn accept(
        &mut self,
        text: String,
        what: &str,
        is_meant: impl Fn(&Statement) -> bool,
    ) -> Result<(), EditError> {
        let mut old = self.statements(&self.text).map_err(EditError::Syntax)?;
        let Ok(mut new) = self.statements(&text) else {
            return Err(EditError::Layout(what.to_owned()));
        };
        for statements in [&mut old, &mut new] {
            statements.retain(|statement| !is_meant(statement));
            // A new section can change the order.
            statements.sort();
        }
        if old != new {
            return Err(EditError::Layout(what.to_owned()));
        }
        self.text = text;
        Ok(())
    }

    /// All statements in a text, in parser order.
    fn statements(&self, text: &str) -> Result<Vec<Statement>, Diagnostics> {
        let mut statements = Vec::new();
        self.with_tree(text, |tree| {
            flatten(tree, "", 0, &mut BTreeMap::new(), &mut statements);
        })?;
        Ok(statements)
    }

    /// Parses a text, and lets `read` look at it.
    fn with_tree(&self, text: &str, read: impl FnOnce(&Table<'_>)) -> Result<(), Diagnostics> {
        let mut report = Report::default();
        match self.dialect {
            Dialect::Toml => {
                read(&toml_syntax::Parsed::new(text, &self.file_name, &mut report).tree());
            }
            Dialect::Conf => read(&conf_syntax::parse(text, &self.file_name, &mut report).tree),
        }
        if report.has_errors() {
            Err(Diagnostics::from(report))
        } else {
            Ok(())
        }
    }

    fn parts(&self) -> Vec<Part> {
        match self.dialect {
            Dialect::Toml => outline::of_toml(&self.text),
            Dialect::Conf => outline::of_conf(&self.text),
        }
    }

    fn line(&self, name: &str, written: &str) -> String {
        match self.dialect {
            Dialect::Toml => format!("{} = {written}", toml_name(name)),
            Dialect::Conf => format!("{name}: {written}"),
        }
    }

    /// A value as written in the file.
    fn written(&self, section: &Section, name: &str, text: &str) -> Result<String, EditError> {
        let text = text.trim();
        let Some(key) = section.key(name) else {
            // Only other programs read it.
            let text = free_text(name, Scalar::Text(text)).map_err(EditError::Value)?;
            return Ok(if self.dialect == Dialect::Toml {
                toml_text(&text)
            } else {
                text
            });
        };
        let value = from_text(key, text).map_err(EditError::Value)?;
        Ok(match self.dialect {
            Dialect::Toml => toml_value(key, &value),
            Dialect::Conf => value.to_conf(key),
        })
    }

    /// The start of the comment lines directly above this line.
    fn comments_above(&self, mut start: usize) -> usize {
        while let Some(above) = self.text[..start].strip_suffix('\n') {
            let line = above.rfind('\n').map_or(0, |end| end + 1);
            if !above[line..].trim_start().starts_with('#') {
                break;
            }
            start = line;
        }
        start
    }
}

/// A full name, split into the section and the name within it.
struct KeyName<'k> {
    section: &'static Section,
    name: &'k str,
}

/// Looks up a key that the table of keys has, or that other programs read.
fn look_up(key: &str) -> Result<KeyName<'_>, EditError> {
    if is_section(key) {
        return Err(EditError::Value(format!(
            "{} is a section: name one of its keys",
            quoted(key)
        )));
    }
    let (path, name) = key.rsplit_once('.').unwrap_or(("", key));
    let sections = keys::ROOT.all();
    let unknown = |hint: Option<String>| EditError::Unknown {
        key: quoted(key),
        hint: hint
            .map(|hint| format!("; did you mean {hint}?"))
            .unwrap_or_default(),
    };
    let Some(section) = keys::find_section(path) else {
        return Err(unknown(None));
    };
    let is_for_others = !name.is_empty() && section.passes_on(name);
    if section.key(name).is_none() && !is_for_others {
        let full = |section: &Section, name: &str| full_name(section.path, name);
        let elsewhere = || {
            let home = sections.iter().find(|section| section.key(name).is_some());
            home.map(|section| full(section, name))
        };
        return Err(unknown(
            similar(name, section)
                .map(|name| full(section, name))
                .or_else(elsewhere),
        ));
    }
    if is_repeated(path) {
        return Err(EditError::Repeated(section.header()));
    }
    Ok(KeyName { section, name })
}

fn is_section(path: &str) -> bool {
    !path.is_empty() && keys::find_section(path).is_some()
}

fn is_repeated(path: &str) -> bool {
    keys::find_section(path).is_some_and(|section| section.shape == Shape::Repeated)
}

fn unclear_node_list() -> EditError {
    EditError::Layout("the node list".to_owned())
}

fn address_key(link: u8) -> String {
    format!("ring{link}_addr")
}

/// The link to which a key like `ring0_addr` belongs.
fn link_of(key: &str) -> Option<u8> {
    key.strip_prefix("ring")?
        .strip_suffix("_addr")?
        .parse()
        .ok()
}

/// Collects the keys of a section and its subsections. The section has this path, and this index
/// among those of its name. `counts`: how many sections that can occur more than once were found so
/// far.
fn flatten(
    table: &Table<'_>,
    path: &str,
    index: usize,
    counts: &mut BTreeMap<String, usize>,
    statements: &mut Vec<Statement>,
) {
    for item in &table.items {
        let name = full_name(path, &item.name);
        let sections = item.content.sections();
        for inner in &sections {
            let count = counts.entry(name.clone()).or_default();
            let index = if is_repeated(&name) { *count } else { 0 };
            *count += 1;
            flatten(inner, &name, index, counts, statements);
        }
        match &item.content {
            _ if !sections.is_empty() => {}
            Content::Scalar(scalar, _) | Content::List(scalar, ..) => {
                let value = said(*scalar);
                statements.push(Statement { name, index, value });
            }
            Content::Table(_) | Content::Broken => {}
        }
    }
}

/// A value as text, without its layout.
fn said(scalar: Scalar<'_>) -> String {
    match scalar {
        Scalar::Typed(DeValue::Array(list)) => {
            let texts: Vec<String> = list
                .iter()
                .map(|element| said(Scalar::Typed(element.get_ref())))
                .collect();
            texts.join(" ")
        }
        Scalar::Typed(DeValue::Datetime(date)) => date.to_string(),
        scalar => free_text("", scalar).unwrap_or_default(),
    }
}
