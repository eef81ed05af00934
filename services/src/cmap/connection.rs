//! Open iterations and trackings of a connection to cmap.

use std::collections::BTreeMap;

use ipc::message::{
    CsError,
    cmap::{Entry, Key, MapId, Name, track},
};

use super::map::JournalEntry;

/// A client's connection. Its iterations and trackings end with it.
#[derive(Debug, Default)]
pub(super) struct Connection {
    /// The map that the client's requests use.
    pub(super) map: MapId,
    /// Its user, if the limits for one user apply.
    pub(super) user: Option<u32>,
    iterations: BTreeMap<u64, KeyIteration>,
    trackings: BTreeMap<u64, Tracking>,
}

/// Maximum number of iterations that one connection may have open.
pub(super) const ITERATIONS_MAX: usize = 64;

/// Maximum number of trackings that one connection may have open.
pub(super) const TRACKINGS_MAX: usize = 128;

/// An iteration over the keys. It sees changes that are made while it is open.
#[derive(Debug)]
struct KeyIteration {
    /// `None`: the iteration has reached its end, or no key can have its prefix.
    prefix: Option<String>,
    /// The key that the last step returned.
    index: Option<Key>,
}

/// A client's request to receive changes of a key or a prefix.
#[derive(Clone, Debug)]
pub(super) struct Tracking {
    name: Name,
    track_type: i32,
    /// The client's own number for this tracking; events carry it.
    instance: u64,
}

impl Connection {
    pub(super) fn new(user: Option<u32>) -> Self {
        Self {
            user,
            ..Self::default()
        }
    }

    /// The number of trackings.
    pub(super) fn trackings(&self) -> usize {
        self.trackings.len()
    }

    /// Selects another map.
    ///
    /// # Errors
    /// `NotExist`: there is no such map. `Busy`: an iteration or a tracking is open.
    pub(super) fn set_map(&mut self, number: i32) -> Result<(), CsError> {
        let map = MapId::from_number(number).ok_or(CsError::NotExist)?;
        if !self.iterations.is_empty() || !self.trackings.is_empty() {
            return Err(CsError::Busy);
        }
        self.map = map;
        Ok(())
    }

    /// Starts an iteration under `handle`.
    ///
    /// # Errors
    /// The connection already has [`ITERATIONS_MAX`].
    pub(super) fn start_iteration(&mut self, handle: u64, prefix: &Name) -> Result<u64, CsError> {
        if self.iterations.len() >= ITERATIONS_MAX {
            return Err(CsError::NoResources);
        }
        self.iterations.insert(
            handle,
            KeyIteration {
                prefix: prefix.as_str().map(str::to_owned),
                index: None,
            },
        );
        Ok(handle)
    }

    /// The next key of an iteration. `find` returns the first one with a prefix after a key.
    ///
    /// # Errors
    /// `BadHandle`: there is no such iteration. `NoSections`: the iteration is at its end.
    pub(super) fn step(
        &mut self,
        handle: u64,
        find: impl FnOnce(&str, Option<&Key>) -> Option<Entry>,
    ) -> Result<Entry, CsError> {
        let iteration = self.iterations.get_mut(&handle).ok_or(CsError::BadHandle)?;
        let next = iteration
            .prefix
            .as_deref()
            .and_then(|prefix| find(prefix, iteration.index.as_ref()));
        let Some(entry) = next else {
            iteration.prefix = None;
            return Err(CsError::NoSections);
        };
        iteration.index = Some(entry.key.clone());
        Ok(entry)
    }

    /// Ends an iteration.
    ///
    /// # Errors
    /// There is no such iteration.
    pub(super) fn end_iteration(&mut self, handle: u64) -> Result<(), CsError> {
        self.iterations
            .remove(&handle)
            .map(|_| ())
            .ok_or(CsError::BadHandle)
    }

    /// Starts to send changes to the client, under `handle`.
    ///
    /// # Errors
    /// `track_type` is not valid, or the connection already has [`TRACKINGS_MAX`].
    pub(super) fn track(
        &mut self,
        handle: u64,
        name: Name,
        track_type: i32,
        instance: u64,
    ) -> Result<u64, CsError> {
        if self.map == MapId::Icmap && track_type & !track::ALL != 0 {
            return Err(CsError::InvalidParam);
        }
        // Keys of statistics appear and disappear with their objects, so a prefix must be tracked
        // for both.
        let both = track::ADD | track::DELETE;
        if self.map == MapId::Stats && track_type & track::PREFIX != 0 && track_type & both != both
        {
            return Err(CsError::NotSupported);
        }
        let tracking = Tracking {
            name,
            track_type,
            instance,
        };
        if self.trackings.len() >= TRACKINGS_MAX {
            return Err(CsError::NoResources);
        }
        self.trackings.insert(handle, tracking);
        Ok(handle)
    }

    /// Ends a tracking and returns the client's own number for it.
    ///
    /// # Errors
    /// There is no such tracking.
    pub(super) fn untrack(&mut self, handle: u64) -> Result<u64, CsError> {
        self.trackings
            .remove(&handle)
            .map(|tracking| tracking.instance)
            .ok_or(CsError::BadHandle)
    }

    /// Whether the client tracks anything.
    pub(super) fn is_tracking(&self) -> bool {
        !self.trackings.is_empty()
    }

    /// Whether a tracking could match keys with this prefix.
    pub(super) fn tracks(&self, prefix: &str) -> bool {
        let overlaps = |tracking: &Tracking| {
            let name = tracking.name.as_bytes();
            let prefix = prefix.as_bytes();
            // The tracked name is under the prefix, or it is shorter and covers all keys under it.
            name.starts_with(prefix)
                || (prefix.starts_with(name)
                    && (name.is_empty() || tracking.track_type & track::PREFIX != 0))
        };
        self.trackings.values().any(overlaps)
    }

    /// The client's ids of the trackings that match this change, oldest first.
    pub(super) fn interested<'a>(
        &'a self,
        record: &'a JournalEntry,
    ) -> impl Iterator<Item = u64> + 'a {
        let wants = move |tracking: &&Tracking| tracking.wants(record);
        self.trackings
            .values()
            .filter(wants)
            .map(|tracking| tracking.instance)
    }
}

impl Tracking {
    fn wants(&self, record: &JournalEntry) -> bool {
        self.covers(record.key.as_str().as_bytes()) && self.track_type & record.change.bit() != 0
    }

    /// Whether the tracking matches this key.
    fn covers(&self, key: &[u8]) -> bool {
        let name = self.name.as_bytes();
        // An empty name matches all keys, with or without the prefix flag.
        name.is_empty()
            || if self.track_type & track::PREFIX != 0 {
                key.starts_with(name)
            } else {
                key == name
            }
    }
}
