//! How a row of the table finds its value in a checked configuration.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use api::{Right, SettingValue};
use protocol::{NodeId, crypto::Protection, links::LinkMode};
use votes::TieBreaker;

use crate::settings::{Config, ExecutiveConfig, IpcTransport, LogLevel, Timestamp};

/// Reads the value of a key. `None`: it has none, for example because its feature is off.
pub(crate) type Getter<S> = fn(&S) -> Option<SettingValue>;

/// Where a configuration keeps the value that the daemon uses. A reload compares these values, not
/// the files, because a new node changes the token timeout without a change to `token`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum InUse {
    /// Nowhere: the key only enters the values of other rows, or only cmap has it.
    Indirect,
    /// There is one value.
    One(Getter<Config>),
    /// The same, in the part that the simulator builds without a file.
    Executive(Getter<ExecutiveConfig>),
    /// There is one value for each node or link, by its number.
    Each(fn(&Config) -> BTreeMap<u32, SettingValue>),
    /// In a field that a reload must leave as it is.
    UntilRestart(ConfigField),
}

impl InUse {
    /// The value, if there is exactly one.
    pub(crate) fn value(self, config: &Config) -> Option<SettingValue> {
        match self {
            Self::One(get) => get(config),
            Self::Executive(get) => get(&config.executive),
            Self::UntilRestart(field) => (field.get)(config),
            Self::Indirect | Self::Each(_) => None,
        }
    }
}

/// Whether a key must be equal on all nodes. A reload is refused if it is not.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Common {
    /// Nodes may differ.
    No,
    /// The nodes compare what results from it: the value of another row, or the node list.
    Indirectly,
    /// The nodes compare this value.
    Value(Getter<ExecutiveConfig>),
}

/// A field of [`Config`], as `field!` names it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConfigField {
    pub(crate) get: Getter<Config>,
    pub(crate) copy: fn(from: &Config, to: &mut Config),
}

/// The [`ConfigField`] with this path, for example `field!(system.state_dir)`.
macro_rules! field {
    ($($name:ident).+) => {
        $crate::keys::in_use::ConfigField {
            get: |config| config.$($name).+.to_value(),
            copy: |from, to| to.$($name).+.clone_from(&from.$($name).+),
        }
    };
}
pub(super) use field;

/// The type of a field that a row refers to.
pub(super) trait ToValue {
    fn to_value(&self) -> Option<SettingValue>;
}

/// Implements [`ToValue`] for the types that one variant of [`SettingValue`] holds.
macro_rules! held_by {
    ($variant:ident: $($type:ty),+) => {$(
        impl ToValue for $type {
            fn to_value(&self) -> Option<SettingValue> {
                Some(SettingValue::$variant((*self).into()))
            }
        }
    )+};
}
held_by!(Boolean: bool);
held_by!(Number: u8, u16, u32, u64, i32);
held_by!(Time: Duration);
held_by!(Address: SocketAddr);

impl<T: ToValue> ToValue for Option<T> {
    fn to_value(&self) -> Option<SettingValue> {
        self.as_ref()?.to_value()
    }
}

impl ToValue for str {
    fn to_value(&self) -> Option<SettingValue> {
        (!self.is_empty()).then(|| SettingValue::Text(self.to_owned()))
    }
}

impl ToValue for PathBuf {
    fn to_value(&self) -> Option<SettingValue> {
        self.to_string_lossy().to_value()
    }
}

impl ToValue for NodeId {
    fn to_value(&self) -> Option<SettingValue> {
        self.get().to_value()
    }
}

impl ToValue for TieBreaker {
    fn to_value(&self) -> Option<SettingValue> {
        match self {
            Self::Lowest => "lowest".to_value(),
            Self::Highest => "highest".to_value(),
            Self::List(nodes) => Some(SettingValue::Nodes(nodes.to_vec())),
        }
    }
}

impl ToValue for LinkMode {
    fn to_value(&self) -> Option<SettingValue> {
        match self {
            Self::Passive => "passive".to_value(),
            Self::Active => "active".to_value(),
            Self::RoundRobin => "rr".to_value(),
        }
    }
}

impl ToValue for Protection {
    fn to_value(&self) -> Option<SettingValue> {
        match self {
            Self::Aes256Gcm(_) => "aes256".to_value(),
            Self::HmacSha256(_) => "none (crypto_hash sha256)".to_value(),
            Self::Cleartext => "none (cleartext)".to_value(),
        }
    }
}

impl ToValue for IpcTransport {
    fn to_value(&self) -> Option<SettingValue> {
        match self {
            Self::SharedMemory => "shm".to_value(),
            Self::Socket => "socket".to_value(),
        }
    }
}

impl ToValue for LogLevel {
    fn to_value(&self) -> Option<SettingValue> {
        format!("{self:?}").to_lowercase().to_value()
    }
}

impl ToValue for Timestamp {
    fn to_value(&self) -> Option<SettingValue> {
        format!("{self:?}").to_lowercase().to_value()
    }
}

impl ToValue for BTreeMap<u32, Right> {
    fn to_value(&self) -> Option<SettingValue> {
        let list = self
            .iter()
            .map(|(id, right)| format!("{id} ({})", right.name()));
        list.collect::<Vec<_>>().join(", ").to_value()
    }
}
