//! The key-value store: the value of each key, and a journal of changes.
//!
//! Access rules are in `node::key_access`, notification of clients in [`super::connection`].

use std::{collections::BTreeMap, ops::Bound};

use ipc::message::cmap::{Change, Key, Value};

/// Keys and their values, ascending by the bytes of the keys.
///
/// All parts of the node write through [`set`](Self::set) and [`delete`](Self::delete). Clients are
/// notified when the node has finished its current input.
#[derive(Debug, Default)]
pub(crate) struct Map {
    entries: BTreeMap<Key, Slot>,
    /// Changes that clients were not notified of yet, in order.
    journal: Vec<JournalEntry>,
    /// Space that clients' values use.
    usage: ClientUsage,
}

#[derive(Debug)]
struct Slot {
    value: Value,
    author: Author,
}

/// The origin of a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Author {
    /// The node itself.
    Node,
    /// The configuration file.
    Configuration,
    /// A client.
    Client,
}

/// A change and its origin.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct JournalEntry {
    pub(crate) key: Key,
    pub(crate) change: Change,
    pub(crate) author: Author,
}

/// Keys and bytes whose last author is a client.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct ClientUsage {
    keys: usize,
    /// Bytes of keys and values.
    bytes: usize,
}

/// A client's value does not fit into the limits. The map is unchanged.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
#[error("clients may write {keys} keys with {bytes} bytes in total", keys = Map::CLIENT_KEYS_MAX, bytes = Map::CLIENT_BYTES_MAX)]
pub(crate) struct Full;

impl Map {
    /// Maximum number of keys that clients may write, all clients together. There is a limit,
    /// because keys outlive the connections that created them.
    pub(crate) const CLIENT_KEYS_MAX: usize = 16_384;

    /// Maximum total size in bytes of these keys and their values.
    pub(crate) const CLIENT_BYTES_MAX: usize = 16 * 1024 * 1024;

    /// The value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// Sets the value of a key. Clients are notified only if the value changes.
    pub(crate) fn set(&mut self, key: Key, value: impl Into<Value>) {
        self.write(key, value.into(), Author::Node);
    }

    /// Deletes a key. `false`: there is no such key.
    pub(crate) fn delete(&mut self, key: &str) -> bool {
        self.erase(key, Author::Node)
    }

    /// The keys with this prefix and their values, ascending.
    pub(crate) fn iter<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Key, &'a Value)> {
        let range = self
            .entries
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        range
            .take_while(move |(key, _)| key.as_str().starts_with(prefix))
            .map(|(key, entry)| (key, &entry.value))
    }

    /// The first key after `after` that has this prefix.
    pub(super) fn next(&self, prefix: &str, after: Option<&Key>) -> Option<(&Key, &Value)> {
        let start = match after {
            Some(key) => Bound::Excluded(key.as_str()),
            None => Bound::Included(prefix),
        };
        let (key, entry) = self
            .entries
            .range::<str, _>((start, Bound::Unbounded))
            .next()?;
        key.as_str()
            .starts_with(prefix)
            .then_some((key, &entry.value))
    }

    /// Replaces the keys of the configuration. Keys that are missing in `entries` are deleted
    /// first. Keys that clients have added under the prefixes of [`CONFIGURED`] are deleted too, so
    /// that the result is the same as after a restart.
    pub(crate) fn configure(&mut self, entries: impl IntoIterator<Item = (Key, Value)>) {
        let new: BTreeMap<Key, Value> = entries.into_iter().collect();
        let is_stale = |(key, entry): (&Key, &Slot)| {
            let configured = match entry.author {
                Author::Configuration => true,
                Author::Client => CONFIGURED
                    .iter()
                    .any(|prefix| key.as_str().starts_with(prefix)),
                Author::Node => false,
            };
            (configured && !new.contains_key(key)).then(|| key.clone())
        };
        let stale: Vec<Key> = self.entries.iter().filter_map(is_stale).collect();
        for key in stale {
            self.erase(key.as_str(), Author::Configuration);
        }
        for (key, value) in new {
            self.write(key, value, Author::Configuration);
        }
    }

    /// As [`set`](Self::set), for a client.
    ///
    /// # Errors
    /// The limits for clients are exceeded.
    pub(super) fn set_by_client(&mut self, key: Key, value: Value) -> Result<(), Full> {
        let mut usage = self.usage;
        if let Some(entry) = self.entries.get(&key) {
            usage.remove(&key, entry);
        }
        usage.keys += 1;
        usage.bytes += cost(&key, &value);
        if usage.keys > Self::CLIENT_KEYS_MAX || usage.bytes > Self::CLIENT_BYTES_MAX {
            return Err(Full);
        }
        self.write(key, value, Author::Client);
        Ok(())
    }

    /// As [`delete`](Self::delete), for a client.
    pub(super) fn delete_by_client(&mut self, key: &str) -> bool {
        self.erase(key, Author::Client)
    }

    /// The changes since the last call, in order.
    pub(super) fn take_journal(&mut self) -> Vec<JournalEntry> {
        std::mem::take(&mut self.journal)
    }

    fn write(&mut self, key: Key, value: Value, author: Author) {
        let old = self.entries.get(&key);
        let same = old.is_some_and(|entry| entry.value == value);
        // A client that writes the existing value does not become its author, so the key does not
        // count for the limits.
        if same && author == Author::Client {
            return;
        }
        if let Some(entry) = old {
            self.usage.remove(&key, entry);
        }
        if author == Author::Client {
            self.usage.keys += 1;
            self.usage.bytes += cost(&key, &value);
        }
        let old = self.entries.insert(
            key.clone(),
            Slot {
                value: value.clone(),
                author,
            },
        );
        if !same {
            let change = match old {
                None => Change::Added(value),
                Some(Slot { value: old, .. }) => Change::Modified { old, new: value },
            };
            self.journal.push(JournalEntry {
                key,
                change,
                author,
            });
        }
    }

    fn erase(&mut self, key: &str, author: Author) -> bool {
        let Some((key, entry)) = self.entries.remove_entry(key) else {
            return false;
        };
        self.usage.remove(&key, &entry);
        self.journal.push(JournalEntry {
            key,
            change: Change::Deleted(entry.value),
            author,
        });
        true
    }
}

impl ClientUsage {
    fn remove(&mut self, key: &Key, entry: &Slot) {
        if entry.author == Author::Client {
            self.keys -= 1;
            self.bytes -= cost(key, &entry.value);
        }
    }
}

fn cost(key: &Key, value: &Value) -> usize {
    key.as_str().len() + value.bytes()
}

/// Prefixes of the configuration's keys.
const CONFIGURED: [&str; 5] = [
    "logging.",
    "nodelist.",
    "quorum.",
    "totem.",
    "uidgid.config.",
];

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(name: &'static str) -> Key {
        Key::new(name).expect("a key")
    }

    fn told(map: &mut Map) -> Vec<(String, Change)> {
        map.take_journal()
            .into_iter()
            .map(|record| (record.key.to_string(), record.change))
            .collect()
    }

    #[test]
    fn what_changes_nothing_is_not_told() {
        let mut map = Map::default();
        map.set(key("a.b"), 1u8);
        map.set(key("a.b"), 1u8);
        assert_eq!(
            told(&mut map),
            [("a.b".to_owned(), Change::Added(Value::U8(1)))]
        );
        map.set(key("a.b"), 1u32);
        let (old, new) = (Value::U8(1), Value::U32(1));
        assert_eq!(
            told(&mut map),
            [("a.b".to_owned(), Change::Modified { old, new })]
        );
        assert!(map.delete("a.b"));
        assert!(!map.delete("a.b"));
        assert_eq!(
            told(&mut map),
            [("a.b".to_owned(), Change::Deleted(Value::U32(1)))]
        );
    }

    #[test]
    fn clients_find_no_room_behind_the_last_key() {
        let mut map = Map::default();
        let name = |number| Key::new(format!("test.{number}")).expect("a key");
        for number in 0..Map::CLIENT_KEYS_MAX {
            assert_eq!(map.set_by_client(name(number), Value::U8(1)), Ok(()));
        }
        assert_eq!(map.set_by_client(key("one.more"), Value::U8(1)), Err(Full));
        assert_eq!(map.get("one.more"), None);
        assert_eq!(
            map.set_by_client(name(0), Value::U8(2)),
            Ok(()),
            "it is there already"
        );
        map.set(key("one.more"), 1u8);
        assert_eq!(
            map.set_by_client(key("one.more"), Value::U8(1)),
            Err(Full),
            "it would become theirs"
        );
        assert!(map.delete_by_client("test.7"));
        assert_eq!(map.set_by_client(key("one.more"), Value::U8(2)), Ok(()));
    }

    #[test]
    fn clients_find_no_room_behind_the_last_byte() {
        let mut map = Map::default();
        let large = || Value::from("x".repeat(Value::BYTES_MAX));
        let fits = Map::CLIENT_BYTES_MAX / (Value::BYTES_MAX + 1 + "test.100".len());
        for number in 0..fits {
            let name = Key::new(format!("test.{}", number + 100)).expect("a key");
            assert_eq!(map.set_by_client(name, large()), Ok(()));
        }
        assert_eq!(map.set_by_client(key("test.last"), large()), Err(Full));
        // A key that the node overwrites no longer counts for the clients' limits.
        map.set(key("test.100"), 1u8);
        assert_eq!(map.set_by_client(key("test.last"), large()), Ok(()));
    }

    #[test]
    fn a_configuration_replaces_the_one_before_and_what_clients_made_of_it() {
        let mut map = Map::default();
        map.set(key("runtime.x"), 7u8);
        map.configure([
            (key("totem.token"), Value::U32(1)),
            (key("logging.debug"), Value::from("on")),
        ]);
        map.set_by_client(key("totem.token"), Value::U32(2))
            .expect("room");
        map.set_by_client(key("quorum.mine"), Value::U32(2))
            .expect("room");
        map.set_by_client(key("my.key"), Value::U32(2))
            .expect("room");
        map.take_journal();
        map.configure([(key("totem.token"), Value::U32(1))]);
        let changes: Vec<_> = told(&mut map)
            .into_iter()
            .map(|(key, change)| (key, change.bit()))
            .collect();
        let expected = [("logging.debug", 1), ("quorum.mine", 1), ("totem.token", 2)];
        assert_eq!(changes, expected.map(|(key, bit)| (key.to_owned(), bit)));
        let left: Vec<_> = map.iter("").map(|(key, _)| key.as_str()).collect();
        assert_eq!(left, ["my.key", "runtime.x", "totem.token"]);
    }

    #[derive(Clone, Debug)]
    enum Operation {
        Set(Author, String, u8),
        Delete(Author, String),
        Configure(Vec<(String, u8)>),
    }

    fn names() -> impl Strategy<Value = String> {
        "(totem\\.|aa|ab)[ab]{1,2}"
    }

    fn steps() -> impl Strategy<Value = Operation> {
        let author = || prop_oneof![Just(Author::Node), Just(Author::Client)];
        prop_oneof![
            6 => (author(), names(), 0u8..3).prop_map(|(author, name, value)| Operation::Set(author, name, value)),
            3 => (author(), names()).prop_map(|(author, name)| Operation::Delete(author, name)),
            1 => prop::collection::vec((names(), 0u8..3), 0..4).prop_map(Operation::Configure),
        ]
    }

    fn apply(map: &mut Map, step: &Operation) {
        let key = |name: &String| Key::new(name.clone()).expect("a key");
        match step {
            Operation::Set(Author::Client, name, value) => {
                map.set_by_client(key(name), Value::U8(*value))
                    .expect("few");
            }
            Operation::Set(_, name, value) => map.set(key(name), *value),
            Operation::Delete(Author::Client, name) => _ = map.delete_by_client(name),
            Operation::Delete(_, name) => _ = map.delete(name),
            Operation::Configure(entries) => {
                map.configure(
                    entries
                        .iter()
                        .map(|(name, value)| (key(name), Value::U8(*value))),
                );
            }
        }
    }

    proptest! {
        /// Applied to an empty model, the journal must produce the map: no change is missing or
        /// repeated, and old values are correct. Iterations and usage must agree with the model.
        #[test]
        fn the_journal_is_the_map(steps in prop::collection::vec(steps(), 0..60), prefix in names()) {
            let mut map = Map::default();
            let mut model: BTreeMap<String, Value> = BTreeMap::new();
            for step in &steps {
                apply(&mut map, step);
                if let Operation::Set(_, name, value) = step {
                    prop_assert_eq!(map.get(name), Some(&Value::U8(*value)));
                }
                for JournalEntry { key, change, .. } in map.take_journal() {
                    let key = key.to_string();
                    let old = model.remove(&key);
                    prop_assert_eq!(old.as_ref(), change.old_value());
                    prop_assert_ne!(change.old_value(), change.new_value());
                    if let Some(new) = change.new_value() {
                        model.insert(key, new.clone());
                    }
                }
            }
            for prefix in ["", &prefix, &prefix[..2]] {
                let walked: Vec<_> = map.iter(prefix).map(|(key, value)| (key.to_string(), value.clone())).collect();
                let expected: Vec<_> = model
                    .iter()
                    .filter(|(key, _)| key.starts_with(prefix))
                    .map(|(key, value)| (key.clone(), value.clone()))
                    .collect();
                prop_assert_eq!(walked, expected);
            }
            let clients = map.entries.iter().filter(|(_, entry)| entry.author == Author::Client);
            let usage = clients.fold(ClientUsage::default(), |usage, (key, entry)| ClientUsage {
                keys: usage.keys + 1,
                bytes: usage.bytes + cost(key, &entry.value),
            });
            prop_assert_eq!(map.usage, usage);
        }
    }
}
