//! Converts the configuration to cmap keys and values.

use config::{Config, TypedValue};
use ipc::message::cmap::{Key, Value};
use tracing::warn;

/// The key from which tools read the name of the configuration file.
const FILE: Key = Key::constant("runtime.config.file");

/// The configuration's keys and values, and the name of its file. If a name is not a valid cmap
/// key, it is left out with a warning.
pub(crate) fn of(config: &Config) -> Vec<(Key, Value)> {
    let entry = |(name, value): (&str, &TypedValue)| match Key::new(name.to_owned()) {
        Ok(key) => Some((key, typed(value))),
        Err(error) => {
            warn!(
                %error, name,
                "configuration key is not a valid cmap key: clients cannot read it"
            );
            None
        }
    };
    let file: Value = config.file.to_string_lossy().as_ref().into();
    config
        .cmap_entries()
        .filter_map(entry)
        .chain([(FILE, file)])
        .collect()
}

/// The value as cmap has it.
pub(crate) fn typed(value: &TypedValue) -> Value {
    match value {
        TypedValue::U8(value) => (*value).into(),
        TypedValue::U16(value) => (*value).into(),
        TypedValue::I32(value) => (*value).into(),
        TypedValue::U32(value) => (*value).into(),
        TypedValue::U64(value) => (*value).into(),
        TypedValue::String(value) => value.as_str().into(),
    }
}
