//! The cmap service: keys and values that the node and its clients share.
//!
//! The main map holds the configuration, the node's state, and values of clients. It is local: its
//! keys are not replicated to other nodes. A second map holds statistics ([`stats`]).

mod connection;
pub(crate) mod map;
mod members;
mod stats;
#[cfg(test)]
mod tests;
mod traffic;
pub(crate) mod trigger;
pub(crate) mod well_known;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use ipc::message::{
    ClientId, CsError, Reply as AnyReply, ServerStats, Service, StatsOf,
    cmap::{Entry, Event, Found, Key, MapId, Name, Reply, Request, Value, ValueError},
};
use protocol::{
    Instant, Member, NodeId,
    links::Addresses,
    ring::{Class, Guarantee},
};
use throttle::Throttle;
use tracing::{info, trace};

pub(crate) use map::Map;
pub(crate) use stats::NodeStats;
pub use stats::SocketStats;

use self::{
    connection::Connection,
    map::JournalEntry,
    members::Members,
    stats::{Scope, Stats, Tracked},
    traffic::Traffic,
    trigger::Trigger,
};
use crate::node::{
    effect::{ClientChange, DisconnectCause},
    key_access,
    outbox::{OrderedMessage, Outbox, RingNeed},
    rights::Access,
    sync::Completion,
};

/// The cmap service of one node.
#[derive(Debug, Default)]
pub(crate) struct Cmap {
    map: Map,
    stats: Stats,
    tracked_stats: Tracked,
    members: Members,
    traffic: Traffic,
    /// When the message counters were last written to cmap for clients that track them.
    counted: Option<Instant>,
    /// Whether there are such clients. The node asks for its next deadline in each loop iteration,
    /// and there may be a thousand clients.
    counts_are_tracked: bool,
    /// Triggered actions that the node has not executed yet.
    triggers: VecDeque<Trigger>,
    /// Changes that clients were not notified of yet, in order.
    changes: VecDeque<(MapId, JournalEntry)>,
    /// Limits the log lines about refused writes, which a client can cause at any rate.
    refusals: Throttle<Instant>,
    connections: BTreeMap<ClientId, Connection>,
    /// The last handle of an iteration or a tracking. A handle is valid only on its own connection,
    /// so it need not be hard to guess.
    handles: u64,
}

/// Why the configuration's keys are replaced.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ConfigureReason {
    /// The node starts. Clients are not notified of a reload.
    Start,
    /// A reload was accepted. Clients see all changes between the start and the end of the reload.
    Reload,
}

/// Notifications are deferred while this many effects are pending, so that the node can do other
/// work meanwhile.
const EFFECTS_MAX: usize = 4096;

/// Maximum number of trackings of the statistics for a user who does not manage the cluster. Each
/// one can cause hundreds of events per refresh, and its user can cause refreshes.
const USER_STATS_TRACKINGS_MAX: usize = 8;

impl Cmap {
    /// A map with the keys that exist before the configuration is read. `addresses` are those of
    /// the configured nodes.
    pub(crate) fn new(addresses: BTreeMap<NodeId, Addresses>) -> Self {
        let mut cmap = Self {
            members: Members::new(addresses),
            ..Self::default()
        };
        for service in Service::ALL {
            let number = u16::from(service as u8);
            let key =
                |name| well_known::built(format!("internal_configuration.service.{number}.{name}"));
            cmap.map.set(key("name"), format!("corosync_{service}"));
            cmap.map.set(key("ver"), 0u32);
            cmap.map
                .set(well_known::service(service, "service_id"), number);
        }
        cmap.map.set(well_known::FORCE_GATHER, "no");
        cmap
    }

    /// The map of configuration and state, for other parts of the node. It keeps a journal of its
    /// changes.
    pub(crate) fn map(&mut self) -> &mut Map {
        &mut self.map
    }

    /// Replaces the keys of the configuration.
    pub(crate) fn configure(&mut self, reason: ConfigureReason, entries: Vec<(Key, Value)>) {
        if reason == ConfigureReason::Start {
            return self.map.configure(entries);
        }
        self.map.set(well_known::TOTEM_RELOADING, 1u8);
        self.map.set(well_known::RELOADING, 1u8);
        self.map.configure(entries);
        self.map.set(well_known::RELOAD_STATUS, CsError::Ok as i32);
        self.map.set(well_known::TOTEM_RELOADING, 0u8);
        self.map.set(well_known::RELOADING, 0u8);
    }

    /// Replaces the addresses of the configured nodes.
    pub(crate) fn reconfigure(&mut self, addresses: BTreeMap<NodeId, Addresses>) {
        self.members.reconfigure(addresses, &mut self.map);
    }

    /// Records the members of a new ring.
    pub(crate) fn handle_ring(&mut self, members: &[Member]) {
        self.members.handle_ring(members, &mut self.map);
    }

    /// This node's part of the sync, if it has one.
    pub(crate) fn begin_sync(&self) -> Option<Bytes> {
        Members::part(&self.map)
    }

    /// Stores the part that a member has sent in the sync.
    pub(crate) fn stage(&mut self, sender: NodeId, part: &[u8]) {
        self.members.stage(sender, part);
    }

    /// Completes a sync.
    pub(crate) fn activate(&mut self, completion: &Completion) {
        self.members.activate(completion, &mut self.map);
    }

    /// The message that informs the other nodes of this node's configuration version after a
    /// reload.
    pub(crate) fn version_message(&self) -> OrderedMessage {
        let head = Members::message(&self.map);
        OrderedMessage::own(Class::Control, Guarantee::Agreed, head)
    }

    /// Handles a cmap message that the ring has delivered. `false`: the message was malformed and
    /// dropped.
    pub(crate) fn handle_message(&mut self, sender: NodeId, message: &[u8]) -> bool {
        self.members.handle_message(sender, message, &mut self.map)
    }

    /// Whether the statistics must be refreshed before this request. That is so if the client uses
    /// the statistics map and the values are too old, or if the client resets counters: counting
    /// then restarts from the current values.
    pub(crate) fn wants_stats(&self, now: Instant, client: ClientId, request: &Request) -> bool {
        let counts_anew = matches!(request, Request::Set { .. });
        self.stats.clients.contains(&client) && (counts_anew || self.stats.is_stale(now))
    }

    /// Whose statistics the daemon must supply with the time, before this request or another input.
    /// `None`: no client needs any, or they are recent.
    pub(crate) fn wanted_host_stats(
        &self,
        now: Instant,
        request: Option<(ClientId, &Request)>,
    ) -> Option<StatsOf> {
        let is_stale = self.stats.is_world_stale(now);
        if self.connections_due().is_some() || is_stale && self.refresh_due().is_some() {
            return Some(StatsOf::All);
        }
        let (client, request) = request?;
        (is_stale && self.stats.clients.contains(&client)).then(|| Stats::needed_by(request))
    }

    /// A client of any service has connected or disconnected.
    pub(crate) fn on_connection(&mut self, client: ClientId, change: ClientChange) {
        self.stats.on_connection(client, change);
    }

    /// Stores the daemon's values: the time since 1970, and the statistics of its clients.
    pub(crate) fn handle_host_stats(
        &mut self,
        now: Instant,
        unix_time: Duration,
        server: ServerStats,
    ) {
        // The daemon's values can show a connection before the node is told of it.
        let has_changed = self.stats.connections_differ(&server);
        self.stats.handle_host_stats(now, unix_time, server);
        if self.stats_trackers().next().is_none() {
            self.tracked_stats = Tracked::default();
        } else if has_changed {
            self.compare_stats(Scope::Objects);
        }
    }

    /// Updates the statistics with the node's values at `now`.
    pub(crate) fn refresh(&mut self, now: Instant, node: &NodeStats<'_>) {
        self.stats.refresh(now, node);
        if self.refresh_due().is_some_and(|at| at <= now) {
            self.compare_stats(Scope::Values(now));
        }
    }

    /// Queues the changes of the statistics that clients track.
    fn compare_stats(&mut self, scope: Scope) {
        let mut tracked = std::mem::take(&mut self.tracked_stats);
        let trackers: Vec<_> = self.stats_trackers().collect();
        let wanted = |prefix: &str| trackers.iter().any(|it| it.tracks(prefix));
        let changes = tracked.compare(&self.stats, scope, wanted);
        self.tracked_stats = tracked;
        self.changes
            .extend(changes.into_iter().map(|change| (MapId::Stats, change)));
    }

    /// The connections that track statistics.
    fn stats_trackers(&self) -> impl Iterator<Item = &Connection> {
        let clients = self.stats.clients.iter();
        clients
            .filter_map(|client| self.connections.get(client))
            .filter(|connection| connection.is_tracking())
    }

    /// Records that the daemon was not scheduled for `delay`, until `now`.
    pub(crate) fn on_miss(&mut self, now: Instant, delay: Duration) {
        self.stats.on_miss(now, delay);
    }

    /// Handles expired timers. `true`: a client tracks the statistics, so the caller must refresh
    /// them.
    #[must_use = "a client waits for the statistics"]
    pub(crate) fn handle_timeout(&mut self, now: Instant) -> bool {
        // The daemon has supplied its values before this call. Without them, the next refresh shows
        // the connections.
        self.stats.connections_changed = false;
        if self.counts_due().is_some_and(|at| at <= now) {
            self.counted = Some(now);
            self.traffic.write(&mut self.map);
        }
        self.refresh_due().is_some_and(|at| at <= now)
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        let changes_due = (!self.changes.is_empty()).then_some(Instant::ZERO);
        let due = [
            changes_due,
            self.counts_due(),
            self.refresh_due(),
            self.connections_due(),
        ];
        due.into_iter().flatten().min()
    }

    /// Due at once (`Instant::ZERO`) if connections have changed and a client tracks them.
    fn connections_due(&self) -> Option<Instant> {
        let tracks = |connection: &Connection| connection.tracks("stats.ipcs.");
        (self.stats.connections_changed && self.stats_trackers().any(tracks))
            .then_some(Instant::ZERO)
    }

    /// When to copy the message counters to the map next. `None`: no client tracks them.
    fn counts_due(&self) -> Option<Instant> {
        let due = || {
            self.counted
                .map_or(Instant::ZERO, |at| at + stats::TRACK_INTERVAL)
        };
        self.counts_are_tracked.then(due)
    }

    /// A tracking has started or ended.
    fn note_trackings(&mut self) {
        let tracks =
            |open: &Connection| open.map == MapId::Icmap && open.tracks("runtime.services.");
        self.counts_are_tracked = self.connections.values().any(tracks);
    }

    /// When to refresh the statistics next. `None`: no client tracks them, so only reads do that.
    fn refresh_due(&self) -> Option<Instant> {
        let tracker = self.stats_trackers().next();
        tracker.map(|_| self.tracked_stats.due())
    }

    /// The counters of ordered messages.
    pub(crate) fn traffic(&mut self) -> &mut Traffic {
        &mut self.traffic
    }

    /// The next triggered action.
    pub(crate) fn next_trigger(&mut self) -> Option<Trigger> {
        self.triggers.pop_front()
    }

    /// Users and groups that may connect, in addition to root, with their rights.
    pub(crate) fn access(&self) -> Access {
        trigger::access(&self.map)
    }

    /// Adds a client that has connected. `user`: its user, unless that user manages the cluster.
    pub(crate) fn connect(&mut self, client: ClientId, user: Option<u32>) {
        self.connections.insert(client, Connection::new(user));
    }

    /// Removes a client whose connection is gone.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        let ended = self.connections.remove(&client);
        self.stats.clients.remove(&client);
        if ended.is_some_and(|connection| connection.is_tracking()) {
            self.note_trackings();
        }
    }

    /// Disconnects all clients, because the node stops.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        self.stats.clients.clear();
        for client in std::mem::take(&mut self.connections).into_keys() {
            out.disconnect(client, DisconnectCause::Leaving);
        }
        self.note_trackings();
    }

    /// The action that a client's request asks for.
    pub(crate) fn requested(&self, request: &Request) -> Option<Trigger> {
        match request {
            Request::Set {
                key,
                value: Ok(value),
            } => trigger::requested(key.as_str()?, value),
            Request::AdjustInt { key, step } => {
                let key = key.as_str()?;
                trigger::requested(key, &self.map.get(key)?.adjusted(*step)?)
            }
            _ => None,
        }
    }

    /// Handles a client's request. A request of a client that is not connected to cmap is dropped
    /// without a reply.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        client: ClientId,
        request: Request,
        out: &mut Outbox,
    ) {
        if !self.connections.contains_key(&client) {
            trace!(
                client = client.0,
                "request dropped: the client is not connected to cmap"
            );
            return;
        }
        // The message counters are copied to the map before a possible read, not for each message.
        if !matches!(request, Request::Set { .. } | Request::Delete { .. }) {
            self.traffic.write(&mut self.map);
        }
        // A new tracking must not report what has happened before it.
        if matches!(request, Request::TrackAdd { .. })
            && self.stats.clients.contains(&client)
            && self.tracked_stats.is_stale(now)
        {
            self.compare_stats(Scope::Values(now));
            self.publish(out);
        }
        let requested = self.requested(&request);
        let is_about_trackings = matches!(
            request,
            Request::TrackAdd { .. } | Request::TrackDelete { .. }
        );
        let reply = self.answer(now, client, request);
        if is_about_trackings {
            self.note_trackings();
        }
        if matches!(
            reply,
            Reply::Set(CsError::Ok) | Reply::AdjustInt(CsError::Ok)
        ) {
            self.triggers.extend(requested);
        }
        // The notification of a change may come before the reply to the change, as in corosync.
        self.publish(out);
        out.reply(client, AnyReply::Cmap(reply));
    }

    /// Notifies clients of the changes since the last call, and collects the triggered actions. If
    /// that takes more than [`EFFECTS_MAX`] effects, the next call continues.
    pub(crate) fn publish(&mut self, out: &mut Outbox) {
        for record in self.map.take_journal() {
            // A reload may change many `uidgid` keys, and one `Authorise` covers them all.
            if let Some(trigger) =
                trigger::of(&record).filter(|trigger| !self.triggers.contains(trigger))
            {
                self.triggers.push_back(trigger);
            }
            self.changes.push_back((MapId::Icmap, record));
        }
        while out.len() < EFFECTS_MAX
            && let Some((id, record)) = self.changes.pop_front()
        {
            for (&client, connection) in self.connections.iter().filter(|(_, open)| open.map == id)
            {
                for instance in connection.interested(&record) {
                    let key = record.key.clone();
                    let change = record.change.clone();
                    out.notify(
                        client,
                        Event {
                            instance,
                            key,
                            change,
                        },
                    );
                }
            }
        }
    }

    /// Whether this client's user has reached its limit of trackings of the client's map, over all
    /// its connections. Users who manage the cluster have only the limit of each connection.
    fn has_all_trackings(&self, client: ClientId) -> bool {
        let limited = self
            .connections
            .get(&client)
            .filter(|connection| connection.user.is_some());
        limited.is_some_and(|own| {
            let same = self
                .connections
                .values()
                .filter(|other| (other.user, other.map) == (own.user, own.map));
            let max = if own.map == MapId::Stats {
                USER_STATS_TRACKINGS_MAX
            } else {
                connection::TRACKINGS_MAX
            };
            same.map(Connection::trackings).sum::<usize>() >= max
        })
    }

    fn answer(&mut self, now: Instant, client: ClientId, request: Request) -> Reply {
        if matches!(request, Request::TrackAdd { .. }) && self.has_all_trackings(client) {
            return Reply::TrackAdd(Err(CsError::NoResources));
        }
        let Some(connection) = self.connections.get_mut(&client) else {
            // Not reached: `handle_request` has checked the connection.
            return Reply::Set(CsError::BadHandle);
        };
        let id = connection.map;
        let map = &mut self.map;
        match request {
            Request::Set { key, value } => {
                let result = match id {
                    MapId::Icmap => set(map, &key, value),
                    MapId::Stats => clear(&mut self.stats, &key, value),
                };
                // corosync's own tool shows only the error code, without an explanation.
                if result == Err(CsError::Access)
                    && let Some(suppressed) = self.refusals.admit(now, ())
                {
                    let key = key.as_str().unwrap_or_default();
                    info!(
                        client = client.0,
                        key,
                        suppressed,
                        "clients cannot change this key, which comes from the configuration file"
                    );
                }
                Reply::Set(code(result))
            }
            Request::Delete { .. } if id == MapId::Stats => Reply::Delete(CsError::Access),
            Request::Delete { key } => Reply::Delete(code(delete(map, &key))),
            Request::Get { key, room } => {
                let value = key.as_str().and_then(|key| match id {
                    MapId::Icmap => map.get(key).cloned(),
                    MapId::Stats => self.stats.get(key),
                });
                Reply::Get(get(value, room))
            }
            Request::AdjustInt { .. } if id == MapId::Stats => Reply::AdjustInt(CsError::Access),
            Request::AdjustInt { key, step } => Reply::AdjustInt(code(adjust(map, &key, step))),
            Request::IterInit { prefix } => {
                self.handles += 1;
                Reply::IterInit(connection.start_iteration(self.handles, &prefix))
            }
            Request::IterNext { handle } => {
                let entry = |key, value: &Value| Entry {
                    key,
                    kind: value.kind(),
                    bytes: value.bytes() as u64,
                };
                Reply::IterNext(connection.step(handle, |prefix, after| match id {
                    MapId::Icmap => {
                        let (key, value) = map.next(prefix, after)?;
                        Some(entry(key.clone(), value))
                    }
                    MapId::Stats => {
                        let (key, value) = self.stats.next(prefix, after)?;
                        Some(entry(key, &value))
                    }
                }))
            }
            Request::IterFinalize { handle } => {
                Reply::IterFinalize(code(connection.end_iteration(handle)))
            }
            Request::TrackAdd {
                name,
                track_type,
                instance,
            } => {
                self.handles += 1;
                Reply::TrackAdd(connection.track(self.handles, name, track_type, instance))
            }
            Request::TrackDelete { handle } => Reply::TrackDelete(connection.untrack(handle)),
            Request::SetCurrentMap { map } => {
                let result = connection.set_map(map);
                match connection.map {
                    MapId::Icmap => {
                        self.stats.clients.remove(&client);
                    }
                    MapId::Stats => self.stats.select(client),
                }
                Reply::SetCurrentMap(code(result))
            }
        }
    }
}

/// Which part of the ring's queue a request needs.
pub(crate) fn ring_need(request: &Request) -> RingNeed {
    match request {
        Request::Set { key, .. } | Request::AdjustInt { key, .. }
            if trigger::is_ordered(key.as_bytes()) =>
        {
            RingNeed::Configuration
        }
        _ => RingNeed::Nothing,
    }
}

fn code(result: Result<(), CsError>) -> CsError {
    result.err().unwrap_or(CsError::Ok)
}

fn set(map: &mut Map, name: &Name, value: Result<Value, ValueError>) -> Result<(), CsError> {
    name.as_str().map_or(Ok(()), key_access::check_set)?;
    let key = name.key().map_err(|_| CsError::NameTooLong)?;
    let value = value
        .ok()
        .filter(|value| trigger::accepts(key.as_str(), value))
        .ok_or(CsError::InvalidParam)?;
    map.set_by_client(key, value).map_err(|_| CsError::NoSpace)
}

/// The statistics map accepts no values. Some keys reset counters; see [`Stats::clear`].
fn clear(stats: &mut Stats, name: &Name, value: Result<Value, ValueError>) -> Result<(), CsError> {
    stats.clear(name.as_str().unwrap_or_default())?;
    value.map(|_| ()).map_err(|_| CsError::InvalidParam)
}

fn delete(map: &mut Map, name: &Name) -> Result<(), CsError> {
    name.as_str().map_or(Ok(()), key_access::check_delete)?;
    let deleted = name.as_str().is_some_and(|key| map.delete_by_client(key));
    if deleted {
        Ok(())
    } else {
        Err(CsError::NotExist)
    }
}

fn find<'a>(map: &'a Map, name: &Name) -> Result<&'a Value, CsError> {
    name.as_str()
        .and_then(|key| map.get(key))
        .ok_or(CsError::NotExist)
}

/// Handles `cmap_get`. `room` is the size of the client's buffer in bytes. With 0, the client asks
/// only for the type and size.
fn get(value: Option<Value>, room: u64) -> Result<Found, CsError> {
    let value = value.ok_or(CsError::NotExist)?;
    match (room, value.bytes() as u64) {
        (0, bytes) => Ok(Found::Size {
            kind: value.kind(),
            bytes,
        }),
        (room, bytes) if room < bytes => Err(CsError::InvalidParam),
        _ => Ok(Found::Value(value)),
    }
}

fn adjust(map: &mut Map, name: &Name, step: i32) -> Result<(), CsError> {
    name.as_str().map_or(Ok(()), key_access::check_set)?;
    let value = find(map, name)?
        .adjusted(step)
        .ok_or(CsError::InvalidParam)?;
    let key = name.key().map_err(|_| CsError::NotExist)?;
    map.set_by_client(key, value).map_err(|_| CsError::NoSpace)
}
