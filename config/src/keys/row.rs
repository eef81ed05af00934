//! What a row of the table says about a key or a section.

use std::collections::BTreeMap;

use api::SettingValue;

use super::in_use::{Common, ConfigField, Getter, InUse};
use crate::{
    detection::FailureDetection,
    settings::{Config, ExecutiveConfig},
};

/// A section of the file.
#[derive(Debug)]
pub struct Section {
    /// Full name, for example `totem.interface`.
    pub path: &'static str,
    /// Whether it can occur more than once.
    pub shape: Shape,
    /// Description for the manual page, in full sentences.
    pub doc: &'static str,
    /// The keys of the table, in the order of the manual page.
    pub keys: &'static [Key],
    /// The sections inside it.
    pub sections: &'static [&'static Section],
    /// Keys that only other programs read: unknown keys with this prefix are accepted and passed on unchanged.
    pub others: Option<&'static str>,
    /// Whether it has an effect.
    pub support: Support,
    /// With [`ChangedBy::Root`], all that it contains is local. Otherwise, each key says so itself.
    pub changed_by: ChangedBy,
    /// For a section that a reload compares and changes as a whole, not key by key.
    pub(crate) in_use: InUse,
}

impl Section {
    /// The last part of the path.
    pub fn name(&self) -> &'static str {
        self.path.rsplit('.').next().unwrap_or(self.path)
    }

    /// The header in `corosync.toml`, for example `[totem]`.
    pub fn header(&self) -> String {
        match self.shape {
            Shape::Once => format!("[{}]", self.path),
            Shape::Repeated => format!("[[{}]]", self.path),
        }
    }

    /// An empty section that can occur once.
    pub(super) const fn once(path: &'static str) -> Self {
        Self {
            path,
            shape: Shape::Once,
            doc: "",
            keys: &[],
            sections: &[],
            others: None,
            support: Support::Now,
            changed_by: ChangedBy::Member,
            in_use: InUse::Indirect,
        }
    }

    /// An empty section that can occur more than once.
    pub(super) const fn repeated(path: &'static str) -> Self {
        Self {
            shape: Shape::Repeated,
            ..Self::once(path)
        }
    }

    /// Finds a key of this section by name.
    pub fn key(&self, name: &str) -> Option<&'static Key> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// Whether a name that the table lacks is a key for another program.
    pub(crate) fn passes_on(&self, name: &str) -> bool {
        self.others.is_some_and(|prefix| name.starts_with(prefix))
    }

    /// Finds a subsection by the last part of its path.
    pub fn section(&self, name: &str) -> Option<&'static Section> {
        self.sections
            .iter()
            .copied()
            .find(|section| section.name() == name)
    }

    /// This section and all subsections, in the order of the table.
    pub fn all(&'static self) -> Vec<&'static Section> {
        let mut list = vec![self];
        for section in self.sections {
            list.extend(section.all());
        }
        list
    }
}

/// How often a section can occur.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Shape {
    /// At most once: `[section]`.
    Once,
    /// Any number of times: `[[section]]`.
    Repeated,
}

/// A key of a section.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Name within the section.
    pub name: &'static str,
    /// The values that the key accepts.
    pub kind: Kind,
    /// What applies if the key is missing.
    pub fallback: Fallback,
    /// Where the name comes from.
    pub origin: Origin,
    /// Description for the manual page, in full sentences.
    pub doc: &'static str,
    /// Type of the cmap entry.
    pub map_type: MapType,
    /// corosync's default, if it differs from the default here. Written as in `corosync.conf`.
    pub elsewhere: Option<&'static str>,
    /// The default if `totem.failure_detection` is `fast`, where that is another one.
    pub(super) when_fast: Option<&'static str>,
    /// Whether it has an effect.
    pub support: Support,
    /// Whether a reload can change it.
    pub reload: Reloadable,
    /// Who may change it.
    pub changed_by: ChangedBy,
    /// Whether all nodes must have the same value.
    pub(crate) common: Common,
    /// Whether corosync accepts any number: 0 then stands for the default, and a number above the maximum is reduced.
    /// This applies only to the syntax of `corosync.conf`.
    pub any_number: bool,
    /// Where the value in use is.
    pub(crate) in_use: InUse,
    /// Whether cmap also has the value in use, below `runtime.config`.
    pub(crate) in_runtime_map: bool,
}

impl Key {
    pub(super) const fn or(mut self, value: &'static str) -> Self {
        self.fallback = Fallback::Default(value);
        self
    }

    pub(super) const fn required(mut self, example: &'static str) -> Self {
        self.fallback = Fallback::Required(example);
        self
    }

    pub(super) const fn derived(mut self, how: &'static str, example: &'static str) -> Self {
        self.fallback = Fallback::Derived(how, example);
        self
    }

    pub(super) const fn absent(mut self, meaning: &'static str, example: &'static str) -> Self {
        self.fallback = Fallback::Absent(meaning, example);
        self
    }

    /// Sets the cmap type, if it differs from the default for the kind.
    pub(super) const fn map(mut self, map_type: MapType) -> Self {
        self.map_type = map_type;
        self
    }

    /// Sets corosync's default, if it differs.
    pub(super) const fn theirs(mut self, elsewhere: &'static str) -> Self {
        self.elsewhere = Some(elsewhere);
        self
    }

    pub(super) const fn if_fast(mut self, default: &'static str) -> Self {
        self.when_fast = Some(default);
        self
    }

    /// The default of a key that has a fixed one, with this `totem.failure_detection`.
    pub(crate) fn default_for(&self, detection: FailureDetection) -> &'static str {
        let other = match detection {
            FailureDetection::Fast => self.when_fast,
            FailureDetection::Compatible if self.when_fast.is_some() => self.elsewhere,
            FailureDetection::Compatible | FailureDetection::Patient => None,
        };
        other.unwrap_or(self.example())
    }

    pub(super) const fn ours(mut self) -> Self {
        self.origin = Origin::New;
        self
    }

    /// Where the daemon keeps the value, so that a reload notices a change.
    pub(super) const fn in_use(mut self, get: Getter<Config>) -> Self {
        self.in_use = InUse::One(get);
        self
    }

    /// The same for a key that has one value for each node or link.
    pub(super) const fn in_use_each(
        mut self,
        get: fn(&Config) -> BTreeMap<u32, SettingValue>,
    ) -> Self {
        self.in_use = InUse::Each(get);
        self
    }

    /// A new value takes effect when the node restarts. Until then, reloads keep this field.
    pub(super) const fn at_restart(mut self, field: ConfigField) -> Self {
        self.reload = Reloadable::AtRestart;
        self.in_use = InUse::UntilRestart(field);
        self
    }

    /// cmap also has the value in use, below `runtime.config`. Only for numbers and times.
    pub(super) const fn in_runtime_map(mut self) -> Self {
        self.in_runtime_map = true;
        self
    }

    /// A reload can change it.
    pub(super) const fn reloads(mut self) -> Self {
        self.reload = Reloadable::Always;
        self
    }

    /// A reload can change it for the other nodes of the list.
    pub(super) const fn reloads_for_others(mut self) -> Self {
        self.reload = Reloadable::ForOthers;
        self
    }

    /// A reload is refused if it would change it.
    pub(super) const fn never_reloads(mut self, reason: &'static str) -> Self {
        self.reload = Reloadable::Never(reason);
        self
    }

    /// All nodes must have the same value. It is also the value in use, unless `in_use` names another.
    pub(super) const fn common(mut self, get: Getter<ExecutiveConfig>) -> Self {
        self.common = Common::Value(get);
        if let InUse::Indirect = self.in_use {
            self.in_use = InUse::Executive(get);
        }
        self
    }

    /// See [`Common::Indirectly`].
    pub(super) const fn common_indirectly(mut self) -> Self {
        self.common = Common::Indirectly;
        self
    }

    /// Only root of a machine may change it there, although its kind is harmless.
    pub(super) const fn local(mut self) -> Self {
        self.changed_by = ChangedBy::Root;
        self
    }

    /// Any member may change it, although it is free text.
    pub(super) const fn shared(mut self) -> Self {
        self.changed_by = ChangedBy::Member;
        self
    }

    /// corosync accepts any number; see [`Key::any_number`].
    pub(super) const fn any_number(mut self) -> Self {
        self.any_number = true;
        self
    }

    pub(super) const fn doc(mut self, doc: &'static str) -> Self {
        self.doc = doc;
        self
    }

    /// Whether all nodes must have the same value.
    pub fn is_common(&self) -> bool {
        !matches!(self.common, Common::No)
    }

    /// An example value.
    pub fn example(&self) -> &'static str {
        match self.fallback {
            Fallback::Default(value)
            | Fallback::Required(value)
            | Fallback::Derived(_, value)
            | Fallback::Absent(_, value) => value,
        }
    }
}

/// Who may change a key or a section. Names that the table does not have count as [`Root`](Self::Root).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ChangedBy {
    /// Any member of the cluster, by distributing a file: the setting is *shared*.
    Member,
    /// Only root of the machine: the setting is *local*. It names a file or a command, grants access, or is carried out by
    /// another program. Neither a file from another machine nor a user who may `manage` changes it.
    Root,
}

/// Whether a reload can change a key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Reloadable {
    /// A reload changes it.
    Always,
    /// A reload changes it for the other nodes of the list. It is refused if it would change this node's own value.
    ForOthers,
    /// A reload leaves it unchanged and applies everything else. The new value takes effect when the node restarts. Nodes
    /// with different values can still form one cluster.
    AtRestart,
    /// A reload is refused if it would change the key. The field says why.
    Never(&'static str),
}

/// Why a reload cannot change a key of the whole cluster.
pub(crate) const SPLITS_CLUSTER: &str = "nodes with different values cannot form one cluster";

/// Why a reload cannot change a node's own entry in the list.
pub(crate) const IDENTIFIES_NODE: &str = "it identifies the running node";

/// The values that a key accepts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// An integer from `min` to `max`, inclusive.
    Integer {
        /// Smallest value.
        min: u64,
        /// Largest value.
        max: u64,
        /// Unit of the value.
        unit: Unit,
    },
    /// `true` or `false`.
    Boolean,
    /// One of these strings.
    Choice(&'static [&'static str]),
    /// A string of 1 to `bytes_max` bytes without control characters.
    Text {
        /// Maximum length in bytes.
        bytes_max: usize,
    },
    /// A file name. Relative names are resolved against the directory of the configuration file.
    Path,
    /// An IP address or a host name.
    Address,
    /// A differentiated services code point: a number, or a name of RFC 2474, RFC 2597 or RFC 3246.
    Dscp,
    /// A user or a group: a number, or a name that exists on this machine.
    Account,
    /// The half that stays quorate after an even split: `lowest`, `highest`, or a list of nodeids.
    TieBreaker,
    /// Any number, string or boolean. The daemon does not interpret it.
    Any,
}

/// Type of the cmap entry of a key, the same as in corosync.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum MapType {
    /// An 8-bit unsigned integer.
    U8,
    /// A 16-bit unsigned integer.
    U16,
    /// A 32-bit unsigned integer.
    U32,
    /// A 64-bit unsigned integer.
    U64,
    /// A 32-bit signed integer.
    I32,
    /// A string; a boolean becomes `yes` or `no`.
    Text,
    /// A string; a boolean becomes `on` or `off`.
    OnOff,
    /// It is a secret, and has no entry.
    Hidden,
}

/// Unit of an integer key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Unit {
    /// No unit.
    None,
    /// Milliseconds.
    Milliseconds,
    /// Bytes.
    Bytes,
    /// Frames.
    Frames,
}

impl Unit {
    /// The unit as it follows a number in a message, with a leading space.
    pub fn suffix(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Milliseconds => " ms",
            Self::Bytes => " bytes",
            Self::Frames => " frames",
        }
    }
}

/// The meaning of a key that is missing in the file.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fallback {
    /// Without the key, its section has no effect. The value is an example.
    Required(&'static str),
    /// This default, written as in `corosync.toml`.
    Default(&'static str),
    /// A default that is computed from other keys: a description, and an example value.
    Derived(&'static str, &'static str),
    /// No default value: a description of what happens without the key, and an example value.
    Absent(&'static str, &'static str),
}

/// Whether corosync has the key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Origin {
    /// `corosync.conf(5)` has it with the same meaning.
    Corosync,
    /// Only this daemon has it.
    New,
}

/// Whether a section or key has an effect. corosync keys that have no effect here are accepted, reported with the reason,
/// and passed on to cmap. All other unknown names are errors.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Support {
    /// Supported.
    Now,
    /// Only other programs read it, from cmap. The text says which, and for what. Reported as a note.
    Foreign(&'static str),
    /// corosync has it; this daemon does not need it, for this reason. Reported as a note.
    Moot(&'static str),
    /// corosync has it; this daemon lacks the feature, as the reason explains. Reported as a warning.
    Missing(&'static str),
}
