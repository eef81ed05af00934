//! A replicated map of bytes.

use std::{collections::BTreeMap, hash::Hasher as _, ops::Bound, sync::Arc};

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use super::{
    Call, Error, Options, Replicated, Snapshot, StateMachine, Wait,
    call::{Receiver, Sender, channel},
};

/// Keys and values in the memory of all processes that open the same name. It behaves as a [`Replicated`] does.
///
/// A key and its values have at most [`COMMAND_BYTES_MAX`](super::COMMAND_BYTES_MAX) together, less 16.
///
/// ```no_run
#[doc = include_str!("../../examples/map.rs")]
/// ```
#[derive(Clone, Debug)]
pub struct Map(Replicated<MapState>);

/// A change of the keys that a [`Watch`] is for.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Change {
    /// All keys with their values, sorted. It comes first. It also stands for the changes that a state transfer has skipped,
    /// and if the reader is behind by 4,096 changes, or has not caught up during 64 MiB of them.
    Reset(Vec<(Vec<u8>, Vec<u8>)>),
    /// A key was set to a value.
    Put(Vec<u8>, Vec<u8>),
    /// A key was deleted.
    Delete(Vec<u8>),
}

/// The committed changes of some keys, in order. It keeps the map open.
pub struct Watch {
    map: Map,
    changes: Receiver<Change>,
}

impl Map {
    /// Joins the replicas of the map `name`, in the background.
    ///
    /// # Errors
    /// As [`Replicated::open`].
    pub fn open(name: &str) -> Result<Self, Error> {
        Self::open_with(name, &Options::default())
    }

    /// As [`Self::open`], with options.
    ///
    /// # Errors
    /// As [`Replicated::open`].
    pub fn open_with(name: &str, options: &Options) -> Result<Self, Error> {
        Replicated::open_as("map", name, MapState::default(), options).map(Self)
    }

    /// The value of a key.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Call<Option<Vec<u8>>> {
        let key = key.as_ref().to_vec();
        self.0
            .read(move |state| state.get(&key).map(<[u8]>::to_vec))
    }

    /// All keys that begin with `prefix`, sorted, with their values.
    pub fn list(&self, prefix: impl AsRef<[u8]>) -> Call<Vec<(Vec<u8>, Vec<u8>)>> {
        let prefix = prefix.as_ref().to_vec();
        self.0.read(move |state| state.list(&prefix))
    }

    /// Sets a key to a value.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Call<()> {
        let call = self
            .0
            .apply(MapCommand::Set(bytes(key), Some(bytes(value))));
        Call::new(async { call.await.map(drop) })
    }

    /// Deletes a key. Returns whether it has existed.
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Call<bool> {
        self.0.apply(MapCommand::Set(bytes(key), None))
    }

    /// Sets a key to `new` if its value is `expected`, and returns whether it was. `None` stands for an absent key.
    pub fn compare_and_set(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Call<bool> {
        self.0.apply(MapCommand::CompareAndSet(
            bytes(key),
            expected.map(bytes),
            new.map(bytes),
        ))
    }

    /// Watches the keys that begin with `prefix`.
    pub fn watch(&self, prefix: impl AsRef<[u8]>) -> Call<Watch> {
        let (prefix, (sender, changes), map) = (prefix.as_ref().to_vec(), channel(), self.clone());
        let added = self.0.submit(None, false, |state, _| {
            sender.send(Change::Reset(state.list(&prefix)));
            state.watchers.push(Watcher {
                prefix,
                sender,
                bytes: 0,
            });
            Ok(())
        });
        Call::new(async { added.await.map(|()| Watch { map, changes }) })
    }

    /// See [`Replicated::waits_for`].
    pub fn waits_for(&self) -> Option<Wait> {
        self.0.waits_for()
    }

    /// See [`Replicated::force`].
    pub fn force(&self) -> Call<()> {
        self.0.force()
    }
}

impl Watch {
    /// The next change. It has no timeout, and a replica without quorum gets no changes. If the call is dropped, none is lost.
    pub fn next(&self) -> Call<Change> {
        self.map.0.0.receive(self.changes.clone())
    }
}

impl std::fmt::Debug for Watch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Watch")
    }
}

/// The state machine of a [`Map`].
pub struct MapState {
    /// By the hash of the key. A snapshot shares them, and a write copies only its own.
    shards: Vec<Arc<Shard>>,
    watchers: Vec<Watcher>,
}

struct Watcher {
    prefix: Vec<u8>,
    sender: Sender<Change>,
    /// The size of the changes since its queue was last empty or reset.
    bytes: usize,
}

type Shard = BTreeMap<Arc<[u8]>, Arc<[u8]>>;

/// A write. A value of `None` is an absent key.
#[derive(Deserialize, Serialize)]
pub enum MapCommand {
    /// Key and value. The output is whether the key has existed.
    Set(ByteBuf, Option<ByteBuf>),
    /// Key, expected value and new value. The output is whether it was set.
    CompareAndSet(ByteBuf, Option<ByteBuf>, Option<ByteBuf>),
}

impl MapState {
    /// The value of a key.
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.shards[shard(key)].get(key).map(|value| &**value)
    }

    fn list(&self, prefix: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
        let entries = self.shards.iter().flat_map(|shard| {
            let from = shard.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
            from.take_while(|(key, _)| key.starts_with(prefix))
        });
        let mut entries: Vec<_> = entries
            .map(|(key, value)| (key.to_vec(), value.to_vec()))
            .collect();
        entries.sort_unstable();
        entries
    }

    /// Returns whether the key has existed.
    fn set(&mut self, key: &[u8], value: Option<&[u8]>) -> bool {
        let shard = Arc::make_mut(&mut self.shards[shard(key)]);
        let before = match value {
            Some(value) => shard.insert(key.into(), value.into()),
            None => shard.remove(key),
        };
        let mut watchers = std::mem::take(&mut self.watchers);
        watchers.retain(|watcher| watcher.sender.has_receiver());
        for Watcher {
            prefix,
            sender,
            bytes,
        } in watchers.iter_mut().filter(|w| key.starts_with(&w.prefix))
        {
            let unread = sender.len();
            *bytes =
                if unread == 0 { 0 } else { *bytes } + key.len() + value.map_or(0, <[u8]>::len);
            match value {
                None if before.is_none() => {}
                _ if unread >= CHANGES_MAX || *bytes > CHANGE_BYTES_MAX => {
                    *bytes = 0;
                    sender.replace(Change::Reset(self.list(prefix)));
                }
                Some(value) => sender.send(Change::Put(key.to_vec(), value.to_vec())),
                None => sender.send(Change::Delete(key.to_vec())),
            }
        }
        self.watchers = watchers;
        before.is_some()
    }
}

impl Default for MapState {
    fn default() -> Self {
        Self {
            shards: vec![Arc::default(); SHARDS],
            watchers: Vec::new(),
        }
    }
}

impl StateMachine for MapState {
    type Command = MapCommand;
    type Output = bool;

    fn apply(&mut self, command: MapCommand) -> bool {
        fn slice(value: &Option<ByteBuf>) -> Option<&[u8]> {
            value.as_ref().map(|value| value.as_slice())
        }
        match command {
            MapCommand::Set(key, value) => self.set(&key, slice(&value)),
            MapCommand::CompareAndSet(key, expected, new) => {
                let is_expected = self.get(&key) == slice(&expected);
                if is_expected {
                    self.set(&key, slice(&new));
                }
                is_expected
            }
        }
    }

    fn snapshot(&self) -> Snapshot {
        let encode = |part, (key, value): (&Arc<[u8]>, &Arc<[u8]>)| {
            let entry = (serde_bytes::Bytes::new(key), serde_bytes::Bytes::new(value));
            postcard::to_io(&entry, part).expect("a vector takes all bytes")
        };
        Snapshot::from_parts(
            self.shards
                .clone()
                .into_iter()
                .map(move |shard| shard.iter().fold(Vec::new(), encode)),
        )
    }

    fn restore(&mut self, mut snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        let mut restored = Self::default();
        while !snapshot.is_empty() {
            let ((key, value), rest) = postcard::take_from_bytes::<(&[u8], &[u8])>(snapshot)?;
            restored.set(key, Some(value));
            snapshot = rest;
        }
        self.shards = restored.shards;
        for Watcher { prefix, sender, .. } in &self.watchers {
            sender.replace(Change::Reset(self.list(prefix)));
        }
        Ok(())
    }
}

fn bytes(bytes: impl AsRef<[u8]>) -> ByteBuf {
    ByteBuf::from(bytes.as_ref())
}

fn shard(key: &[u8]) -> usize {
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(key);
    (hasher.finish() % SHARDS as u64) as usize
}

const SHARDS: usize = 509;
const CHANGES_MAX: usize = 4096;
const CHANGE_BYTES_MAX: usize = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(changes: &Receiver<Change>, count: usize) -> Vec<Change> {
        let next =
            |changes: Receiver<Change>| Call::new(async { Ok(changes.receive().await) }).wait();
        (0..count)
            .filter_map(|_| next(changes.clone()).ok().flatten())
            .collect()
    }

    fn entry(key: &str, value: &str) -> (Vec<u8>, Vec<u8>) {
        (key.into(), value.into())
    }

    #[test]
    fn a_snapshot_has_the_state_of_its_moment_and_resets_the_watchers() {
        let (mut state, mut other, (sender, changes)) =
            (MapState::default(), MapState::default(), channel());
        other.set(b"a/old", Some(b"0"));
        other.watchers.push(Watcher {
            prefix: b"a/".to_vec(),
            sender,
            bytes: 0,
        });
        state.set(b"a/2", Some(b""));
        state.set(b"a/1", Some(b"1"));
        state.set(b"b", Some(b"3"));
        let snapshot = state.snapshot();
        state.set(b"a/1", None);
        other
            .restore(&snapshot.flatten().collect::<Vec<_>>())
            .expect("a whole snapshot");
        assert_eq!(
            drain(&changes, 1),
            [Change::Reset(vec![entry("a/1", "1"), entry("a/2", "")])]
        );
        assert_eq!(other.get(b"b"), Some(&b"3"[..]));
        assert!(other.restore(&[5, 1]).is_err());
    }

    #[test]
    fn a_watcher_that_does_not_read_gets_a_reset_in_place_of_its_changes() {
        let (mut state, (sender, changes)) = (MapState::default(), channel());
        state.watchers.push(Watcher {
            prefix: Vec::new(),
            sender,
            bytes: 0,
        });
        for count in 0..=CHANGES_MAX {
            state.set(b"k", Some(count.to_string().as_bytes()));
        }
        state.set(b"absent", None);
        state.set(b"k", None);
        drop(state);
        assert_eq!(
            drain(&changes, 3),
            [
                Change::Reset(vec![entry("k", "4096")]),
                Change::Delete("k".into())
            ]
        );
    }

    #[test]
    fn commands_and_snapshots_of_earlier_releases_are_read() {
        let encode =
            |command: MapCommand| postcard::to_stdvec(&command).expect("it has only bytes");
        let commands = [
            MapCommand::Set(bytes("key"), Some(bytes("value"))),
            MapCommand::CompareAndSet(bytes("key"), Some(bytes("expected")), None),
        ];
        samples::check_bytes(
            "clients/map-commands",
            &[0],
            commands.map(encode),
            |bytes| postcard::from_bytes(bytes).ok().map(encode),
        );
        let mut state = MapState::default();
        state.set(b"key", Some(b"value"));
        samples::check_bytes(
            "clients/map-snapshot",
            &[],
            [state.snapshot().flatten().collect::<Vec<u8>>()],
            |bytes| {
                let mut state = MapState::default();
                state.restore(bytes).ok()?;
                Some(state.snapshot().flatten().collect())
            },
        );
    }

    #[test]
    fn large_changes_that_are_not_read_are_replaced_earlier() {
        let (mut state, (sender, _changes)) = (MapState::default(), channel());
        state.watchers.push(Watcher {
            prefix: Vec::new(),
            sender,
            bytes: 0,
        });
        for _ in 0..64 {
            state.set(b"k", Some(&vec![0; 1 << 20]));
        }
        assert_eq!(state.watchers[0].sender.len(), 1);
    }
}
