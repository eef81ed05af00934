//! The value of a key, with its origin: the file, a default, or a computation.

use std::{collections::BTreeMap, fmt, time::Duration};

use super::scalar::{Account, Value};
use crate::{
    detection::FailureDetection,
    diagnostic::{Location, Report},
    keys::{Fallback, Key, Kind, Section, Unit},
};

/// One occurrence of a section in a file.
#[derive(Clone, Debug)]
pub(crate) struct Found {
    /// Position of its header; the start of the file for a missing section.
    pub(crate) location: Location,
    /// Its entry in the table of keys.
    pub(crate) section: &'static Section,
    entries: BTreeMap<&'static str, Entry>,
    /// Keys for other programs that are not in the table of keys.
    pub(crate) others: Vec<Other>,
}

/// A key for other programs that is not in the table of keys.
#[derive(Clone, Debug)]
pub(crate) struct Other {
    pub(crate) name: String,
    pub(crate) location: Location,
    pub(crate) text: String,
}

/// What the file contains for one key.
#[derive(Clone, Debug)]
pub(crate) enum Entry {
    /// A valid value with its position.
    Valid { location: Location, value: Value },
    /// An invalid value. The error was reported.
    Invalid,
}

/// Origin of a value.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Source {
    /// The file contains it at this position.
    File(Location),
    /// The default in the table of keys.
    Default,
    /// Computed from other settings: a description, and the position of the first of them that the
    /// file contains.
    Derived(String, Option<Location>),
    /// The value in the file is invalid and was reported. Further rules ignore this setting.
    Invalid,
}

/// A value of a key that is always set, with its origin.
#[derive(Clone, Debug)]
pub(crate) struct Setting<T> {
    pub(crate) name: &'static str,
    pub(crate) value: T,
    pub(crate) source: Source,
    unit: Unit,
}

impl<T> Setting<T> {
    /// The position of the key in the file, or of the key from which it was computed.
    pub(crate) fn location(&self) -> Option<&Location> {
        match &self.source {
            Source::File(location) => Some(location),
            Source::Derived(_, location) => location.as_ref(),
            Source::Default | Source::Invalid => None,
        }
    }

    /// Adds a note at the key. Does nothing if the file lacks it: a default needs no comment.
    pub(crate) fn note(&self, report: &mut Report, message: impl Into<String>) {
        if let Some(location) = self.location() {
            report.note(location, message);
        }
    }

    /// The same with a warning that the setting has no effect.
    pub(crate) fn unused(&self, report: &mut Report, message: impl Into<String>) {
        if let Some(location) = self.location() {
            report.unused(location, message);
        }
    }

    /// The same with any other warning.
    pub(crate) fn warn(&self, report: &mut Report, message: impl Into<String>) {
        if let Some(location) = self.location() {
            report.warning(location, message);
        }
    }

    /// Whether the file contains a valid value.
    pub(crate) fn is_given(&self) -> bool {
        matches!(self.source, Source::File(_))
    }

    /// Whether the value in the file is invalid; the error was reported.
    pub(crate) fn is_invalid(&self) -> bool {
        self.source == Source::Invalid
    }
}

impl Setting<u64> {
    /// The value in the type of its field. The range in the table of keys must fit into that.
    pub(crate) fn narrow<N: TryFrom<u64>>(&self) -> N {
        N::try_from(self.value)
            .unwrap_or_else(|_| panic!("the range of {} fits its field", self.name))
    }

    /// The value of a key in milliseconds.
    pub(crate) fn duration(&self) -> Duration {
        Duration::from_millis(self.value)
    }

    /// The value, if the file has it.
    pub(crate) fn given<N: TryFrom<u64>>(&self) -> Option<N> {
        self.is_given().then(|| self.narrow())
    }

    /// The same setting with a value computed from `inputs`.
    pub(crate) fn derived(&self, value: u64, how: &str, inputs: &[&Self]) -> Self {
        let invalid = inputs.iter().any(|input| input.is_invalid());
        let location = inputs.iter().find_map(|input| input.location().cloned());
        let source = if invalid {
            Source::Invalid
        } else {
            Source::Derived(how.to_owned(), location)
        };
        Self {
            value,
            source,
            ..self.clone()
        }
    }

    /// The setting itself if the file has it, otherwise [`Self::derived`].
    pub(crate) fn or_derived(self, value: u64, how: &str, inputs: &[&Self]) -> Self {
        if self.is_given() || self.is_invalid() {
            self
        } else {
            self.derived(value, how, inputs)
        }
    }

    /// The value as a statement, for example `consensus is 40 ms`.
    pub(crate) fn statement(&self) -> String {
        let origin = match &self.source {
            Source::File(_) | Source::Invalid => String::new(),
            Source::Default => " by default".to_owned(),
            Source::Derived(how, _) => format!(" ({how})"),
        };
        format!(
            "{} is {}{}{origin}",
            self.name,
            self.value,
            self.unit.suffix()
        )
    }
}

/// Name, value and origin, for example `join (50 ms, line 13)`.
impl fmt::Display for Setting<u64> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}{}", self.name, self.value, self.unit.suffix())?;
        match &self.source {
            Source::File(location) => write!(f, ", line {})", location.line),
            Source::Default | Source::Invalid => write!(f, " by default)"),
            Source::Derived(how, _) => write!(f, ": {how})"),
        }
    }
}

impl Found {
    /// An empty section at this position.
    pub(crate) fn new(location: Location, section: &'static Section) -> Self {
        Self {
            location,
            section,
            entries: BTreeMap::new(),
            others: Vec::new(),
        }
    }

    /// Adds a key.
    pub(crate) fn insert(&mut self, key: &'static Key, entry: Entry) {
        self.entries.insert(key.name, entry);
    }

    /// The value of an integer key.
    ///
    /// # Panics
    /// This method and the ones below panic if the table of keys has no such key of this type. The
    /// content of a file cannot cause this: the code requests the same names for every file.
    pub(crate) fn integer(&self, name: &'static str) -> Setting<u64> {
        let (min, unit) = match self.key(name).kind {
            Kind::Integer { min, unit, .. } => (min, unit),
            Kind::Dscp => (0, Unit::None),
            _ => panic!("{name} is an integer in the table of keys"),
        };
        let fallback = |text: &str| text.parse().unwrap_or(min);
        let mut setting = self.setting(name, min, fallback, |value| match value {
            Value::Integer(number) => Some(*number),
            _ => None,
        });
        setting.unit = unit;
        setting
    }

    /// The same for a key whose default depends on `totem.failure_detection`.
    pub(crate) fn integer_for(
        &self,
        name: &'static str,
        detection: FailureDetection,
    ) -> Setting<u64> {
        let mut setting = self.integer(name);
        if !self.has(name) {
            let default = self.key(name).default_for(detection);
            setting.value = default.parse().expect("the default of an integer key");
        }
        setting
    }

    /// The value of a boolean key.
    pub(crate) fn boolean(&self, name: &'static str) -> Setting<bool> {
        self.setting(
            name,
            false,
            |text| text == "true",
            |value| match value {
                Value::Boolean(truth) => Some(*truth),
                _ => None,
            },
        )
    }

    /// The value of a text, path or choice key; empty if it is not set.
    pub(crate) fn text(&self, name: &'static str) -> Setting<String> {
        let fallback = |text: &str| text.trim_matches('"').to_owned();
        self.setting(name, String::new(), fallback, |value| match value {
            Value::Text(text) => Some(text.clone()),
            _ => None,
        })
    }

    /// The value of a user or group key.
    pub(crate) fn account(&self, name: &'static str) -> Setting<Option<Account>> {
        let none = |_: &str| None;
        self.setting(name, None, none, |value| match value {
            Value::Account(account) => Some(Some(account.clone())),
            _ => None,
        })
    }

    /// All keys with valid values, in the order of the table.
    pub(crate) fn given(&self) -> impl Iterator<Item = (&'static Key, &Location, &Value)> {
        self.section
            .keys
            .iter()
            .filter_map(|key| match self.entries.get(key.name) {
                Some(Entry::Valid { location, value }) => Some((key, location, value)),
                Some(Entry::Invalid) | None => None,
            })
    }

    /// Whether a key has an invalid value; the error was reported.
    pub(crate) fn has_invalid(&self) -> bool {
        self.entries
            .values()
            .any(|entry| matches!(entry, Entry::Invalid))
    }

    /// The valid value that the file has for this key.
    pub(crate) fn value(&self, name: &str) -> Option<&Value> {
        match self.entries.get(name) {
            Some(Entry::Valid { value, .. }) => Some(value),
            _ => None,
        }
    }

    /// The position of a key with a valid value.
    pub(crate) fn location_of(&self, name: &str) -> Option<&Location> {
        match self.entries.get(name) {
            Some(Entry::Valid { location, .. }) => Some(location),
            _ => None,
        }
    }

    /// Whether the file contains this key, with a valid or invalid value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    fn key(&self, name: &str) -> &'static Key {
        self.section
            .key(name)
            .expect("the table of keys has every key that is asked for")
    }

    fn setting<T>(
        &self,
        name: &'static str,
        zero: T,
        fallback: impl Fn(&str) -> T,
        take: impl Fn(&Value) -> Option<T>,
    ) -> Setting<T> {
        let key = self.key(name);
        let (value, source) = match self.entries.get(name) {
            Some(Entry::Valid { location, value }) => {
                let value =
                    take(value).expect("a value is of the kind that the table of keys names");
                (value, Source::File(location.clone()))
            }
            Some(Entry::Invalid) => (zero, Source::Invalid),
            None => match key.fallback {
                Fallback::Default(text) => (fallback(text), Source::Default),
                Fallback::Derived(..) | Fallback::Absent(..) => (zero, Source::Default),
                Fallback::Required(_) => (zero, Source::Invalid),
            },
        };
        Setting {
            name,
            value,
            source,
            unit: Unit::None,
        }
    }
}
