//! The `stats` map: statistics of the ring, the links and the clients.
//!
//! They are refreshed when a client reads them, at most once in each [`REFRESH_INTERVAL`]. While a
//! client tracks them, they are refreshed every [`TRACK_INTERVAL`]. Clients cannot set them, but
//! can reset the counters.
//!
//! Connections are not sampled: tracking clients see them appear and disappear immediately.
//! Otherwise they would miss a client that connects for a second.

mod values;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use ipc::message::{ClientId, CsError, ServerStats, cmap::Key};
use protocol::Instant;

pub(crate) use values::NodeStats;
pub use values::SocketStats;
use values::{Stat, StatsSnapshot, connection};

use super::map::Map;
use crate::node::effect::ClientChange;

/// Statistics that are more recent than this are not refreshed for a read.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Interval of refreshes while a client tracks the statistics.
pub(super) const TRACK_INTERVAL: Duration = Duration::from_millis(1_500);

/// Maximum number of scheduling misses that are kept.
const MISSES_MAX: usize = 10;

/// The statistics map and the state that is needed to update it.
#[derive(Debug, Default)]
pub(super) struct Stats {
    /// The map that clients read.
    pub(super) map: Map,
    /// Clients whose connections use this map.
    pub(super) clients: BTreeSet<ClientId>,
    /// The true value of each counter, and its value at the last reset.
    counters: BTreeMap<Key, Counter>,
    refreshed: Option<Instant>,
    world: World,
    /// The connections in the map, with the start of their keys.
    connections: BTreeMap<ClientId, String>,
    /// The map lacks a connection, or has one that is gone.
    pub(super) connections_changed: bool,
    /// Newest first.
    misses: VecDeque<Miss>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    count: u64,
    zero: u64,
}

/// Values that only the daemon can supply.
#[derive(Clone, Debug, Default)]
struct World {
    at: Option<Instant>,
    server: ServerStats,
    /// Time since 1970, at `at`.
    unix_time: Duration,
}

/// A scheduling miss: the daemon was ready to run, but the system did not run it for `delay`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Miss {
    at: Instant,
    delay: Duration,
}

impl Stats {
    /// Whether a client uses this map and the daemon's values are too old.
    pub(super) fn wants_host_stats(&self, now: Instant) -> bool {
        !self.clients.is_empty()
            && self
                .world
                .at
                .is_none_or(|at| now.since(at) >= REFRESH_INTERVAL)
    }

    /// Stores the daemon's values at `now`, and updates the connections in the map.
    pub(super) fn handle_host_stats(
        &mut self,
        now: Instant,
        unix_time: Duration,
        server: ServerStats,
    ) {
        self.world = World {
            at: Some(now),
            server,
            unix_time,
        };
        self.connections_changed = false;
        self.update_connections();
    }

    /// A client of any service has connected or disconnected. If several do at once, the daemon's
    /// values have all these changes, and are needed once.
    pub(super) fn on_connection(&mut self, client: ClientId, change: ClientChange) {
        let is_shown = self.connections.contains_key(&client);
        // The map is outdated if it shows a client that is gone, or lacks one that has connected.
        self.connections_changed |= is_shown == (change == ClientChange::Gone);
    }

    /// Adds the keys of new connections, and deletes those of connections that are gone. All other
    /// values stay as they are until the next refresh.
    fn update_connections(&mut self) {
        let mut gone = std::mem::take(&mut self.connections);
        let mut new = StatsSnapshot::default();
        for client in &self.world.server.clients {
            let prefix = gone.remove(&client.client).unwrap_or_else(|| {
                new.client(client);
                connection(client)
            });
            self.connections.insert(client.client, prefix);
        }
        for prefix in gone.into_values() {
            let keys = self
                .map
                .iter(&format!("{prefix}."))
                .map(|(key, _)| key.clone())
                .collect();
            self.delete(keys);
        }
        self.write(new.take());
    }

    /// Whether the statistics are too old for a read at `now`.
    pub(super) fn is_stale(&self, now: Instant) -> bool {
        self.refreshed
            .is_none_or(|at| now.since(at) >= REFRESH_INTERVAL)
    }

    /// A client selects this map. If its own connection is not in it yet, the next read refreshes
    /// all values. Otherwise they expire as usual: a refresh takes milliseconds, and clients can
    /// select the map endlessly.
    pub(super) fn select(&mut self, client: ClientId) {
        self.clients.insert(client);
        if !self.connections.contains_key(&client) {
            self.refreshed = None;
            self.world.at = None;
        }
    }

    /// When tracking clients need the next refresh.
    pub(super) fn tracked_until(&self) -> Instant {
        self.refreshed
            .map_or(Instant::ZERO, |at| at + TRACK_INTERVAL)
    }

    /// Records a scheduling miss that ended at `now`.
    pub(super) fn on_miss(&mut self, now: Instant, delay: Duration) {
        self.misses.truncate(MISSES_MAX - 1);
        self.misses.push_front(Miss { at: now, delay });
    }

    /// Updates the map. Keys of objects that no longer exist are deleted.
    pub(super) fn refresh(&mut self, now: Instant, node: &NodeStats<'_>) {
        self.refreshed = Some(now);
        let snapshot = self.snapshot(now, node);
        let gone = |key: &&Key| !snapshot.contains_key(*key);
        let gone: Vec<Key> = self
            .map
            .iter("")
            .map(|(key, _)| key)
            .filter(gone)
            .cloned()
            .collect();
        self.delete(gone);
        self.write(snapshot);
    }

    fn delete(&mut self, keys: Vec<Key>) {
        for key in keys {
            self.counters.remove(&key);
            self.map.delete(key.as_str());
        }
    }

    fn write(&mut self, snapshot: BTreeMap<Key, Stat>) {
        for (key, stat) in snapshot {
            match stat {
                Stat::Value(value) => self.map.set(key, value),
                Stat::Count(count) => {
                    let shown = self.count(&key, count);
                    self.map.set(key, shown);
                }
                Stat::Count32(count) => {
                    let shown = self.count(&key, u64::from(count));
                    self.map.set(key, u32::try_from(shown).unwrap_or(u32::MAX));
                }
            }
        }
    }

    /// Handles a client's write. Keys under `stats.clear.` reset counters; their value is ignored.
    ///
    /// # Errors
    /// `Access`: the key has another prefix. `NotSupported`: there is no such group of counters.
    pub(super) fn clear(&mut self, key: &str) -> Result<(), CsError> {
        let what = key.strip_prefix("stats.clear.").ok_or(CsError::Access)?;
        let prefixes: &[&str] = match what {
            "knet" => &["stats.knet."],
            "ipc" => &["stats.ipcs."],
            "totem" => &["stats.srp.", "stats.pg."],
            "schedmiss" => &["stats.schedmiss."],
            "all" => &["stats."],
            _ => return Err(CsError::NotSupported),
        };
        if matches!(what, "schedmiss" | "all") {
            self.misses.clear();
        }
        for (key, counter) in &mut self.counters {
            if prefixes
                .iter()
                .any(|prefix| key.as_str().starts_with(prefix))
            {
                counter.zero = counter.count;
            }
        }
        // The next read then returns zeros.
        self.refreshed = None;
        Ok(())
    }

    /// Records a counter's true value for the next reset, and returns its increase since the last.
    fn count(&mut self, key: &Key, count: u64) -> u64 {
        let counter = self.counters.entry(key.clone()).or_default();
        counter.count = count;
        count.wrapping_sub(counter.zero)
    }

    fn snapshot(&self, now: Instant, node: &NodeStats<'_>) -> BTreeMap<Key, Stat> {
        let mut snapshot = StatsSnapshot::default();
        snapshot.ring(now, node);
        snapshot.links(now, node);
        snapshot.clients(&self.world.server);
        for (index, miss) in self.misses.iter().enumerate() {
            // A miss has a monotonic time, and clients get Unix time. Convert it by its age.
            let ago = self.world.at.map_or(Duration::ZERO, |at| at.since(miss.at));
            snapshot.miss(index, self.world.unix_time.saturating_sub(ago), miss.delay);
        }
        snapshot.take()
    }
}
