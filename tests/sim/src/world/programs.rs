//! IPC connections that a test drives by itself, for models of real programs.
//!
//! Events wait in the connection until the model reads them, so it can be slow, hang, or read its
//! connections in another order than the daemon has written them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ipc::message::{ClientId, Event, Reply, Request, Service};
use protocol::Instant;
use services::executive::{ClientProcess, Done, Effect, Executive, HostFact, NodeInput, ReadProbe};

use super::World;
use crate::node::ClientInput;

/// The open connections of all such programs.
#[derive(Debug, Default)]
pub(super) struct Programs {
    connections: BTreeMap<ClientId, Connection>,
    /// See [`World::set_reading`].
    asleep: BTreeSet<ClientId>,
    /// Something has come since the last [`World::run_until_news`].
    has_news: bool,
}

#[derive(Debug)]
struct Connection {
    node: usize,
    life: u64,
    replies: VecDeque<Reply>,
    events: VecDeque<Event>,
}

impl World {
    /// Connects a process of root to a service, if the daemon runs.
    pub fn open(&mut self, node: usize, service: Service, pid: u32) -> Option<ClientId> {
        self.nodes[node].executive.as_ref()?;
        self.clients_made += 1;
        let client = ClientId(FIRST_ID + self.clients_made);
        let connection = Connection {
            node,
            life: self.nodes[node].life,
            replies: VecDeque::new(),
            events: VecDeque::new(),
        };
        self.programs.connections.insert(client, connection);
        let process = ClientProcess {
            pid,
            ..ClientProcess::ROOT
        };
        self.pass_input(client, ClientInput::Program(client, service, process));
        Some(client)
    }

    /// Whether neither side has closed a connection, and its daemon still runs.
    pub fn is_open(&self, client: ClientId) -> bool {
        let connection = self.programs.connections.get(&client);
        connection.is_some_and(|it| self.nodes[it.node].life == it.life)
    }

    /// Sends a request. On a closed connection, it is lost.
    pub fn request(&mut self, client: ClientId, request: Request) {
        self.pass_input(client, ClientInput::Request(client, request, None));
    }

    /// Closes a connection.
    pub fn close(&mut self, client: ClientId) {
        self.pass_input(client, ClientInput::Gone(client));
        self.programs.connections.remove(&client);
    }

    /// Reads the next reply of a connection.
    pub fn read_reply(&mut self, client: ClientId) -> Option<Reply> {
        self.programs
            .connections
            .get_mut(&client)?
            .replies
            .pop_front()
    }

    /// Reads the next event of a connection.
    pub fn read_event(&mut self, client: ClientId) -> Option<Event> {
        self.programs
            .connections
            .get_mut(&client)?
            .events
            .pop_front()
    }

    /// Runs the simulation until `end`, or until something has come for one of the connections.
    pub fn run_until_news(&mut self, end: Instant) {
        self.programs.has_news = false;
        while !self.programs.has_news && self.now < end {
            self.run_until(self.queue.peek().map_or(end, |next| next.at.min(end)));
        }
    }

    /// Starts a daemon whose predecessor has ended while Pacemaker was running.
    pub fn restart_under_pacemaker(&mut self, index: usize) {
        self.start(index);
        let node = &mut self.nodes[index];
        if let Some(executive) = &mut node.executive {
            executive.handle(
                node.clock.local(self.now),
                NodeInput::Host(HostFact::EndedUnderPacemaker),
            );
        }
    }

    /// In a manual world, makes this client of each node stop reading its events, or catch up.
    pub fn set_reading(&mut self, client: ClientId, is_reading: bool) {
        if is_reading {
            self.programs.asleep.remove(&client);
        } else {
            self.programs.asleep.insert(client);
        }
    }

    /// Tells a node how far its clients have read. All but these programs read at once.
    pub(super) fn answer_probe(&self, probe: ReadProbe, executive: &mut Executive, now: Instant) {
        let positions = probe.answer(|client| match self.programs.connections.get(&client) {
            Some(connection) => connection.events.len() as u64,
            None if self.programs.asleep.contains(&client) => u64::MAX,
            None => 0,
        });
        executive.handle(now, NodeInput::Done(Done::Probed(positions)));
    }

    fn pass_input(&mut self, client: ClientId, input: ClientInput) {
        if self.is_open(client) {
            let node = self.programs.connections[&client].node;
            self.nodes[node].inputs.push_back(input);
            self.wants_turn(node);
        }
    }

    /// Carries out an effect for these connections. Returns any other.
    pub(super) fn on_programs(&mut self, effect: Effect) -> Option<Effect> {
        let connections = &mut self.programs.connections;
        match effect {
            Effect::Reply { client, reply } if is_program(client) => {
                connections.get_mut(&client)?.replies.push_back(reply);
            }
            Effect::Notify { client, event } if is_program(client) => {
                connections.get_mut(&client)?.events.push_back(event);
            }
            Effect::Disconnect { client, .. } if is_program(client) => {
                connections.remove(&client);
            }
            effect => return Some(effect),
        }
        self.programs.has_news = true;
        None
    }
}

fn is_program(client: ClientId) -> bool {
    (FIRST_ID..2 * FIRST_ID).contains(&client.0)
}

/// The simulator's own clients have lower ids, or the highest ones.
const FIRST_ID: u64 = 1 << 40;
