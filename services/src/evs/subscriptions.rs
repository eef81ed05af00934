//! The groups that each client has joined.

use std::collections::{BTreeMap, btree_map::Entry};

use ipc::message::{ClientId, CsError, evs::Group};

/// Index of clients and groups in both directions.
#[derive(Debug, Default)]
pub(super) struct Subscriptions {
    clients: BTreeMap<ClientId, Joined>,
    /// The clients by slot. `None`: the slot is free.
    slots: Vec<Option<ClientId>>,
    listeners: BTreeMap<Group, SlotSet>,
}

/// The joins of one client. A group that was joined twice must be left twice.
#[derive(Debug)]
struct Joined {
    slot: usize,
    times: BTreeMap<Group, usize>,
    /// The sum of `times`, which `ENTRIES_MAX` limits.
    entries: usize,
}

/// A set of clients, with one bit for the slot of each. A message can name a thousand groups, and
/// each of them can have many listeners. So finding all listeners must take few steps for each
/// group.
#[derive(Debug, Default)]
struct SlotSet(Vec<u64>);

impl Subscriptions {
    /// Maximum number of joins that one client may have at a time.
    pub(super) const ENTRIES_MAX: usize = 1024;

    /// Adds a client without groups.
    pub(super) fn insert(&mut self, client: ClientId) {
        let Entry::Vacant(entry) = self.clients.entry(client) else {
            return;
        };
        let slot = self
            .slots
            .iter()
            .position(Option::is_none)
            .unwrap_or(self.slots.len());
        match self.slots.get_mut(slot) {
            Some(free) => *free = Some(client),
            None => self.slots.push(Some(client)),
        }
        entry.insert(Joined {
            slot,
            times: BTreeMap::new(),
            entries: 0,
        });
    }

    /// Removes a client and its joins.
    pub(super) fn remove(&mut self, client: ClientId) {
        let Some(joined) = self.clients.remove(&client) else {
            return;
        };
        for group in joined.times.into_keys() {
            self.unlisten(group, joined.slot);
        }
        if let Some(slot) = self.slots.get_mut(joined.slot) {
            *slot = None;
        }
    }

    pub(super) fn contains(&self, client: ClientId) -> bool {
        self.clients.contains_key(&client)
    }

    /// All clients, ascending.
    pub(super) fn clients(&self) -> impl Iterator<Item = ClientId> {
        self.clients.keys().copied()
    }

    /// The groups that a client has joined, ascending, each of them once.
    pub(super) fn groups(&self, client: ClientId) -> Vec<Group> {
        self.clients
            .get(&client)
            .map(|joined| joined.times.keys().copied().collect())
            .unwrap_or_default()
    }

    /// Joins all of the groups. If the client would exceed [`Self::ENTRIES_MAX`], it joins none.
    pub(super) fn join(&mut self, client: ClientId, groups: &[Group]) -> CsError {
        let Some(joined) = self.clients.get_mut(&client) else {
            return CsError::BadHandle;
        };
        if groups.len() > Self::ENTRIES_MAX - joined.entries {
            return CsError::TooManyGroups;
        }
        joined.entries += groups.len();
        for &group in groups {
            *joined.times.entry(group).or_default() += 1;
            self.listeners.entry(group).or_default().insert(joined.slot);
        }
        CsError::Ok
    }

    /// Leaves the groups in order. Stops at the first group that the client has not joined.
    pub(super) fn leave(&mut self, client: ClientId, groups: &[Group]) -> CsError {
        let Some(joined) = self.clients.get_mut(&client) else {
            return CsError::BadHandle;
        };
        let mut ended = Vec::new();
        let mut result = CsError::Ok;
        for &group in groups {
            let Entry::Occupied(mut times) = joined.times.entry(group) else {
                result = CsError::NotExist;
                break;
            };
            joined.entries -= 1;
            *times.get_mut() -= 1;
            if *times.get() == 0 {
                times.remove();
                ended.push(group);
            }
        }
        let slot = joined.slot;
        for group in ended {
            self.unlisten(group, slot);
        }
        result
    }

    /// Calls `tell` once for each client that has joined at least one of the groups, ascending.
    pub(super) fn each_listener(&self, groups: &[[u8; Group::BYTES]], tell: impl FnMut(ClientId)) {
        let mut all = SlotSet::default();
        for listeners in groups
            .iter()
            .filter_map(|key| self.listeners.get(&Group(*key)))
        {
            all.add(listeners);
        }
        let client = |slot: usize| self.slots.get(slot).copied().flatten();
        let mut clients: Vec<ClientId> = all.iter().filter_map(client).collect();
        clients.sort_unstable();
        clients.into_iter().for_each(tell);
    }

    fn unlisten(&mut self, group: Group, slot: usize) {
        if let Entry::Occupied(mut listeners) = self.listeners.entry(group) {
            listeners.get_mut().remove(slot);
            if listeners.get().is_empty() {
                listeners.remove();
            }
        }
    }
}

impl SlotSet {
    fn insert(&mut self, slot: usize) {
        let word = slot / 64;
        let bit = slot % 64;
        if self.0.len() <= word {
            self.0.resize(word + 1, 0);
        }
        if let Some(bits) = self.0.get_mut(word) {
            *bits |= 1 << bit;
        }
    }

    fn remove(&mut self, slot: usize) {
        let word = slot / 64;
        let bit = slot % 64;
        if let Some(bits) = self.0.get_mut(word) {
            *bits &= !(1 << bit);
        }
    }

    fn add(&mut self, others: &Self) {
        if self.0.len() < others.0.len() {
            self.0.resize(others.0.len(), 0);
        }
        for (bits, more) in self.0.iter_mut().zip(&others.0) {
            *bits |= more;
        }
    }

    fn is_empty(&self) -> bool {
        self.0.iter().all(|bits| *bits == 0)
    }

    fn iter(&self) -> impl Iterator<Item = usize> {
        let words = self.0.iter().enumerate();
        words.flat_map(|(word, bits)| {
            (0..64_usize)
                .filter(move |bit| (bits >> bit) & 1 == 1)
                .map(move |bit| word * 64 + bit)
        })
    }
}
