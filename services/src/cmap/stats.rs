//! The `stats` map: statistics of the ring, the links and the clients.
//!
//! Its keys are not stored, because there are 13 for each connection and 44 for each link. A key is
//! the prefix of an *object*, such as `stats.knet.node2.link0.`, and the name of one of its values.
//! A read looks at that object only.
//!
//! The objects are refreshed when a client reads, at most once in each [`REFRESH_INTERVAL`]. Clients
//! that track them are notified every [`TRACK_INTERVAL`]. Clients cannot set them, but can reset the
//! counters.
//!
//! Connections are not sampled: tracking clients see them appear and disappear immediately.
//! Otherwise they would miss a client that connects for a second.

mod tracked;
mod values;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    time::Duration,
};

use ipc::message::{
    ClientId, ClientStats, CsError, ServerStats, StatsOf,
    cmap::{Key, Request, Value},
};
use protocol::Instant;

pub(super) use tracked::{Scope, TRACK_INTERVAL, Tracked};
pub(crate) use values::NodeStats;
pub use values::SocketStats;
use values::{CONNECTIONS, Object, SERVER, connection_id, connection_prefix};

use super::well_known;
use crate::node::effect::ClientChange;

/// Statistics that are more recent than this are not refreshed for a read.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum number of scheduling misses that are kept.
const MISSES_MAX: usize = 10;

/// The statistics, and the state that is needed to update them.
#[derive(Debug, Default)]
pub(super) struct Stats {
    /// Clients whose connections use this map.
    pub(super) clients: BTreeSet<ClientId>,
    /// All objects but the connections, by prefix.
    objects: BTreeMap<String, Object>,
    /// The objects as they were at the last reset of their counters.
    zeros: BTreeMap<String, Object>,
    refreshed: Option<Instant>,
    world: World,
    /// A connection has begun or ended since the daemon has supplied its values.
    pub(super) connections_changed: bool,
    /// Newest first.
    misses: VecDeque<Miss>,
}

/// Values that only the daemon can supply.
#[derive(Debug, Default)]
struct World {
    at: Option<Instant>,
    server: ServerStats,
    /// The prefixes of the connections. Empty until an iteration needs them.
    order: BTreeSet<String>,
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
    /// Whether the daemon's values are too old, or lack some clients.
    pub(super) fn is_world_stale(&self, now: Instant) -> bool {
        let World { at, server, .. } = &self.world;
        is_stale(*at, now) || server.clients.len() < server.active
    }

    /// Whose statistics a request needs.
    pub(super) fn needed_by(request: &Request) -> StatsOf {
        match request {
            Request::Get { key, .. } => key
                .as_str()
                .and_then(|key| connection_id(split(key).0))
                .map_or(StatsOf::Server, StatsOf::Client),
            Request::IterNext { .. } | Request::TrackAdd { .. } | Request::Set { .. } => {
                StatsOf::All
            }
            _ => StatsOf::Server,
        }
    }

    /// Stores the daemon's values at `now`.
    pub(super) fn handle_host_stats(
        &mut self,
        now: Instant,
        unix_time: Duration,
        server: ServerStats,
    ) {
        self.objects
            .insert(SERVER.to_owned(), Object::server(&server));
        self.world = World {
            at: Some(now),
            server,
            order: BTreeSet::new(),
            unix_time,
        };
        self.connections_changed = false;
    }

    /// Whether a connection has begun or ended between the daemon's last values and these.
    pub(super) fn connections_differ(&self, server: &ServerStats) -> bool {
        let counts = |server: &ServerStats| (server.active, server.closed);
        counts(server) != counts(&self.world.server)
    }

    /// A client of any service has connected or disconnected. If several do at once, the daemon's
    /// values have all these changes, and are needed once.
    pub(super) fn on_connection(&mut self, client: ClientId, change: ClientChange) {
        let is_shown = self.world.client(client).is_some();
        // The map is outdated if it shows a client that is gone, or lacks one that has connected.
        self.connections_changed |= is_shown == (change == ClientChange::Gone);
    }

    /// Whether the statistics are too old for a read at `now`.
    pub(super) fn is_stale(&self, now: Instant) -> bool {
        is_stale(self.refreshed, now)
    }

    /// A client selects this map. If its own connection is not in it yet, the daemon's values are
    /// outdated. Otherwise they expire as usual, because clients can select the map endlessly.
    pub(super) fn select(&mut self, client: ClientId) {
        self.clients.insert(client);
        if self.world.client(client).is_none() {
            self.world.at = None;
        }
    }

    /// Records a scheduling miss that ended at `now`.
    pub(super) fn on_miss(&mut self, now: Instant, delay: Duration) {
        self.misses.truncate(MISSES_MAX - 1);
        self.misses.push_front(Miss { at: now, delay });
    }

    /// Updates all objects but the connections.
    pub(super) fn refresh(&mut self, now: Instant, node: &NodeStats<'_>) {
        self.refreshed = Some(now);
        let misses = self.misses.iter().enumerate().map(|(index, miss)| {
            // A miss has a monotonic time, and clients get Unix time. Convert it by its age.
            let ago = self.world.at.map_or(Duration::ZERO, |at| at.since(miss.at));
            let miss = Object::miss(self.world.unix_time.saturating_sub(ago), miss.delay);
            (format!("stats.schedmiss.{index}."), miss)
        });
        let mut objects = values::objects(now, node, &self.world.server);
        objects.extend(misses);
        // A link that is added again counts from zero.
        for prefix in self.objects.keys() {
            if !objects.contains_key(prefix) {
                self.zeros.remove(prefix);
            }
        }
        self.objects = objects;
    }

    /// The value of a key.
    pub(super) fn get(&self, key: &str) -> Option<Value> {
        let (prefix, name) = split(key);
        let mut values = self.values(prefix).into_iter();
        values.find_map(|(other, value)| (other == name).then_some(value))
    }

    /// The first key after `after` that has this prefix.
    pub(super) fn next(&mut self, prefix: &str, after: Option<&Key>) -> Option<(Key, Value)> {
        let start = after.map_or(prefix, Key::as_str);
        let (own, start_name) = split(start);
        let follows = |name: &str| name > start_name || name == start_name && after.is_none();
        let first_of = |object: &str, values: Vec<(&str, Value)>| {
            let (name, value) = values.into_iter().min_by_key(|(name, _)| *name)?;
            Some((well_known::built(format!("{object}{name}")), value))
        };
        let mut rest = self.values(own);
        rest.retain(|(name, _)| follows(name));
        let next = first_of(own, rest).or_else(|| {
            let object = self.object_after(start, prefix)?;
            first_of(&object, self.values(&object))
        });
        next.filter(|(key, _)| key.as_str().starts_with(prefix))
    }

    /// The first object whose prefix sorts after `start`. Connections count only if their keys can
    /// begin with `wanted`.
    fn object_after(&mut self, start: &str, wanted: &str) -> Option<String> {
        let World { server, order, .. } = &mut self.world;
        if order.is_empty() && (wanted.starts_with(CONNECTIONS) || CONNECTIONS.starts_with(wanted))
        {
            *order = server.clients.iter().map(connection_prefix).collect();
        }
        let later = (Bound::Excluded(start), Bound::Unbounded);
        let object = self.objects.range::<str, _>(later).next().map(|it| it.0);
        let connection = order.range::<str, _>(later).next();
        object.into_iter().chain(connection).min().cloned()
    }

    /// The prefixes of all objects.
    fn prefixes(&self) -> impl Iterator<Item = String> {
        let connections = self.world.server.clients.iter().map(connection_prefix);
        self.objects.keys().cloned().chain(connections)
    }

    fn object(&self, prefix: &str) -> Option<Object> {
        let Some(id) = connection_id(prefix) else {
            return self.objects.get(prefix).cloned();
        };
        let client = self.world.client(id)?;
        (connection_prefix(client) == prefix).then(|| Object::connection(client))
    }

    /// What clients see of an object. Empty if there is none with this prefix.
    fn values(&self, prefix: &str) -> Vec<(&'static str, Value)> {
        let object = self.object(prefix).unwrap_or_default();
        object.shown(self.zeros.get(prefix))
    }

    /// Handles a client's write. Keys under `stats.clear.` reset counters; their value is ignored.
    ///
    /// # Errors
    /// `Access`: the key has another prefix. `NotSupported`: there is no such group of counters.
    pub(super) fn clear(&mut self, key: &str) -> Result<(), CsError> {
        let what = key.strip_prefix("stats.clear.").ok_or(CsError::Access)?;
        let groups: &[&str] = match what {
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
        let is_cleared = |prefix: &String| groups.iter().any(|group| prefix.starts_with(group));
        let cleared = self.prefixes().filter(is_cleared);
        let zeros = cleared.filter_map(|prefix| self.object(&prefix).map(|zero| (prefix, zero)));
        let mut zeros = BTreeMap::from_iter(zeros);
        self.zeros.retain(|prefix, _| !is_cleared(prefix));
        self.zeros.append(&mut zeros);
        self.refreshed = None;
        Ok(())
    }
}

impl World {
    fn client(&self, id: ClientId) -> Option<&ClientStats> {
        let clients = &self.server.clients;
        clients.get(clients.binary_search_by_key(&id, |it| it.client).ok()?)
    }
}

fn is_stale(refreshed: Option<Instant>, now: Instant) -> bool {
    refreshed.is_none_or(|at| now.since(at) >= REFRESH_INTERVAL)
}

/// The prefix of a key's object, and the name of its value.
fn split(key: &str) -> (&str, &str) {
    key.split_at(key.rfind('.').map_or(0, |dot| dot + 1))
}
