//! The IPC server: passes clients' requests to the node, and the node's replies and events to
//! clients.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use api::{HungClient, milliseconds};
use config::{IpcSettings, IpcTransport};
use ipc::{
    message::{ClientId, Event, Reply, Service},
    server::{
        AccessRules, BindError, Credentials, Input, Limits, Server, ServerSettings, Transport,
    },
};
use services::{
    Executive,
    executive::{Access, ClientChange, ClientProcess, Denial, FlowControl, NodeInput, Right},
};
use tracing::warn;

use crate::net::Pending;

/// The IPC server as the driver's loop uses it.
#[derive(Debug)]
pub(crate) struct Clients {
    server: Server,
    /// Replies or events were queued since the last [`flush`](Self::flush).
    unflushed: bool,
    turn: Turn,
    /// The processes that do not read their messages, at most [`HungClient::LISTED_MAX`].
    hung: Vec<HungClient>,
}

/// The cost of the requests in the current turn.
#[derive(Debug)]
struct Turn {
    began: Instant,
    requests: u32,
    events: usize,
    /// Events of these requests are deferred to later turns.
    leaves_events: bool,
}

/// The maximum number of events that the requests of one turn should cause. Sending them takes
/// about a millisecond.
const TURN_EVENTS_MAX: usize = 4096;

/// The time budget for the requests of one turn. The network is not served meanwhile.
const TURN_TIME_MAX: Duration = Duration::from_millis(5);

/// The clock is read once per this many requests, because most requests are cheaper than reading
/// it.
const REQUESTS_TIMED: u32 = 8;

impl Turn {
    fn new(began: Instant) -> Self {
        Self {
            began,
            requests: 0,
            events: 0,
            leaves_events: false,
        }
    }

    /// Counts a request. Returns whether it should be the last one.
    fn is_full(&mut self, now: impl FnOnce() -> Instant) -> bool {
        self.requests += 1;
        let is_timed = self.requests.is_multiple_of(REQUESTS_TIMED);
        self.events >= TURN_EVENTS_MAX || is_timed && now() >= self.began + TURN_TIME_MAX
    }
}

impl Clients {
    /// Binds the IPC sockets. Until [`accept`](Self::accept), clients that connect get
    /// `CS_ERR_TRY_AGAIN`. [`authorise`](Self::authorise) sets which users may connect. As in
    /// corosync, the votequorum service exists only if a quorum provider is configured.
    ///
    /// # Errors
    ///
    /// If another daemon uses the socket names, for example a running corosync, or a socket cannot
    /// be created. If another user's process has taken a name, the server waits for it and serves
    /// the other services.
    pub(crate) fn bind(settings: &IpcSettings, votequorum: bool) -> Result<Self, BindError> {
        let mut services = vec![
            Service::Cfg,
            Service::Cmap,
            Service::Cpg,
            Service::Evs,
            Service::Quorum,
        ];
        services.extend(votequorum.then_some(Service::Votequorum));
        let server = Server::bind(ServerSettings {
            services,
            instance: settings.instance.clone(),
            transport: match settings.transport {
                IpcTransport::SharedMemory => Transport::SharedMemory,
                IpcTransport::Socket => Transport::Socket,
            },
            rules: AccessRules::default(),
            limits: Limits {
                unread_bytes_max: unread_limit(settings),
                ..Limits::default()
            },
        })?;
        Ok(Self {
            server,
            unflushed: false,
            turn: Turn::new(Instant::now()),
            hung: Vec::new(),
        })
    }

    /// The server, for queries. Whatever sends goes through this type, which knows when to flush.
    pub(crate) fn server(&self) -> &Server {
        &self.server
    }

    /// Accepts new connections, or refuses them with `CS_ERR_TRY_AGAIN`.
    pub(crate) fn accept(&mut self, accepting: bool) {
        self.server.set_accepting(accepting);
    }

    /// Sets which users and groups may connect in addition to root. Applies to new connections.
    pub(crate) fn authorise(&mut self, Access { uids, gids }: Access) {
        let split =
            |rights: BTreeMap<u32, Right>| rights.keys().partition(|id| rights[id] >= Right::Use);
        let (uids, reader_uids) = split(uids);
        let (gids, reader_gids) = split(gids);
        self.server.set_rules(AccessRules {
            uids,
            gids,
            reader_uids,
            reader_gids,
        });
    }

    /// Appends pending client requests to `inputs`, at most a fixed number per call.
    pub(crate) fn poll(&mut self, inputs: &mut Vec<Input>) -> Pending {
        if self.server.poll(inputs) {
            Pending::More
        } else {
            Pending::Drained
        }
    }

    /// Sends events left over from earlier turns. Returns whether some still remain; if so, this
    /// turn should not read anything that causes many more.
    pub(crate) fn catch_up(&mut self) -> bool {
        self.unflushed |= self.server.is_behind();
        self.server.catch_up();
        self.server.is_behind()
    }

    /// Whether requests caused these events. If so, further requests must wait, or the backlog
    /// could grow without bound.
    pub(crate) fn is_behind_with_requests(&self) -> bool {
        self.turn.leaves_events && self.server.is_behind()
    }

    /// Resets the budget for [`is_turn_full`](Self::is_turn_full).
    pub(crate) fn begin_turn(&mut self) {
        self.turn = Turn::new(Instant::now());
    }

    /// Counts a handled request, and returns whether further ones should wait for the next turn. A
    /// client can choose requests that take a thousand times longer than others, or that cause
    /// thousands of events.
    pub(crate) fn is_turn_full(&mut self) -> bool {
        self.turn.leaves_events = self.turn.events > 0 && self.server.is_behind();
        self.turn.leaves_events || self.turn.is_full(Instant::now)
    }

    /// Queues the reply to a request.
    pub(crate) fn reply(&mut self, client: ClientId, reply: &Reply) {
        self.server.reply(client, reply);
        self.unflushed = true;
    }

    /// Queues an event for a client. If this turn has used up its budget, the event is deferred to
    /// the next one.
    pub(crate) fn notify(&mut self, client: ClientId, event: &Event) {
        self.server.notify(client, event);
        self.unflushed = true;
        self.turn.events += 1;
    }

    /// See [`Server::set_held_bytes`].
    pub(crate) fn set_held_bytes(&mut self, held: impl Iterator<Item = (ClientId, usize)>) {
        self.server.set_held_bytes(held);
    }

    pub(crate) fn hung(&self) -> &[HungClient] {
        &self.hung
    }

    /// Takes the clients that do not read their messages. Returns the processes that are new there.
    pub(crate) fn set_hung(&mut self, clients: Vec<(ClientId, Duration)>) -> Vec<HungClient> {
        let mut hung = Vec::new();
        for (client, stuck_for) in clients {
            if let Some((Credentials { pid, uid, .. }, name)) = self.server.process(client) {
                hung.push(HungClient {
                    program: name.to_string(),
                    pid,
                    uid,
                    unread_ms: milliseconds(stuck_for),
                });
            }
        }
        // By user id, so that other users cannot push root's programs out of the list.
        hung.sort_by_key(|client| (client.uid, client.pid, Reverse(client.unread_ms)));
        hung.dedup_by_key(|client| client.pid);
        hung.truncate(HungClient::LISTED_MAX);
        let known = std::mem::replace(&mut self.hung, hung.clone());
        hung.retain(|new| known.iter().all(|old| old.pid != new.pid));
        hung
    }

    /// Closes a connection after the client has had time to read its last reply. Events that were
    /// not sent yet are dropped.
    pub(crate) fn disconnect(&mut self, client: ClientId) {
        self.server.disconnect(client);
        self.unflushed = true;
    }

    /// Sets what clients may currently send (back-pressure).
    pub(crate) fn set_flow_control(&mut self, flow_control: FlowControl) {
        self.server.set_flow_control(flow_control as u32);
        self.unflushed = true;
    }

    /// Sets what one client may send at present, in addition to the global limit.
    pub(crate) fn set_client_flow_control(&mut self, client: ClientId, flow_control: FlowControl) {
        self.server
            .set_client_flow_control(client, flow_control as u32);
        self.unflushed = true;
    }

    /// Applies the settings that a reload can change.
    pub(crate) fn configure(&mut self, settings: &IpcSettings) {
        self.server.set_unread_limit(unread_limit(settings));
    }

    /// Wakes each client that has new replies or events, once per call.
    pub(crate) fn flush(&mut self) {
        if std::mem::take(&mut self.unflushed) {
            self.server.flush();
        }
    }
}

fn unread_limit(settings: &IpcSettings) -> usize {
    usize::try_from(settings.unread_bytes).unwrap_or(usize::MAX)
}

/// Logs a request that the client's user is not permitted to make.
pub(crate) fn log_denial(denial: Denial, clients: &Clients) {
    let Denial {
        client,
        process: ClientProcess { pid, uid, gid },
        call,
        has,
        needs,
        suppressed,
    } = denial;
    let name = client
        .and_then(|client| clients.server.process(client))
        .map_or("", |(_, name)| name.as_str());
    if needs == Right::Own {
        warn!(
            process = ?name, pid, uid, gid, call, suppressed,
            "request refused: only root may do this"
        );
        return;
    }
    let right = needs.name();
    warn!(
        process = ?name,
        pid,
        uid,
        gid,
        call,
        may = has.name(),
        suppressed,
        "request refused: this user has no uidgid section with may = \"{right}\""
    );
}

/// Passes a client's connect, request or disconnect to the node.
pub(crate) fn submit(node: &mut Executive, now: protocol::Instant, input: Input) {
    match input {
        Input::Joined {
            client,
            service,
            credentials,
        } => {
            let Credentials { pid, uid, gid } = credentials;
            node.handle(
                now,
                NodeInput::Client(
                    client,
                    ClientChange::Joined(service, ClientProcess { pid, uid, gid }),
                ),
            );
        }
        Input::Request { client, request } => node.handle(now, NodeInput::Request(client, request)),
        // The server has logged the cause.
        Input::Gone { client, .. } => {
            node.handle(now, NodeInput::Client(client, ClientChange::Gone));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_ends_when_its_requests_have_taken_long_or_caused_many_events() {
        let began = Instant::now();
        let mut turn = Turn::new(began);
        assert!((0..1_000).all(|_| !turn.is_full(|| began + TURN_TIME_MAX / 2)));
        assert!((0..REQUESTS_TIMED).any(|_| turn.is_full(|| began + TURN_TIME_MAX)));
        let mut turn = Turn {
            events: TURN_EVENTS_MAX,
            ..Turn::new(began)
        };
        assert!(turn.is_full(|| began));
    }
}
