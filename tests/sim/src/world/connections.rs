//! Connections to cpg that a test drives by itself, request by request.

use std::collections::VecDeque;

use ipc::message::{ClientId, Event, Reply, Request, cpg};
use protocol::Instant;
use services::executive::{Effect, FlowControl};

use super::World;
use crate::node::ClientInput;

/// The identity of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RawConnection {
    /// What the node calls it.
    pub id: ClientId,
    node: usize,
    life: u64,
}

/// What a node has sent on a connection.
#[expect(missing_docs, reason = "the effects of the same names")]
#[derive(Debug)]
pub enum Incoming {
    Reply(Reply),
    Event(cpg::Event),
    Disconnect,
}

/// What has come for the connections.
#[derive(Debug, Default)]
pub(super) struct RawConnections {
    made: u64,
    incoming: VecDeque<(ClientId, Incoming)>,
}

/// The ids of these connections follow this one.
const FIRST: u64 = 1 << 40;

impl RawConnections {
    /// Takes an effect that is for one of the connections.
    pub(super) fn take(&mut self, effect: Effect) -> Option<Effect> {
        let is_own = |client: ClientId| (FIRST..=FIRST + self.made).contains(&client.0);
        self.incoming.push_back(match effect {
            Effect::Reply { client, reply } if is_own(client) => (client, Incoming::Reply(reply)),
            Effect::Notify {
                client,
                event: Event::Cpg(event),
            } if is_own(client) => (client, Incoming::Event(event)),
            Effect::Notify {
                client,
                event: Event::CpgLong(event),
            } if is_own(client) => (client, Incoming::Event(event.joined())),
            Effect::Disconnect { client, .. } if is_own(client) => (client, Incoming::Disconnect),
            effect => return Some(effect),
        });
        None
    }
}

impl World {
    /// Connects to a node, if it accepts clients.
    pub fn open_raw(&mut self, node: usize) -> Option<RawConnection> {
        if !self.nodes[node].is_up() || !self.nodes[node].ready {
            return None;
        }
        self.raw.made += 1;
        let connection = RawConnection {
            id: ClientId(FIRST + self.raw.made),
            node,
            life: self.nodes[node].life,
        };
        self.input(connection, ClientInput::Joined(connection.id));
        Some(connection)
    }

    /// Whether the daemon of a connection still runs.
    pub fn is_alive(&self, RawConnection { node, life, .. }: RawConnection) -> bool {
        self.nodes[node].executive.is_some() && self.nodes[node].life == life
    }

    /// Whether flow control lets a connection multicast.
    pub fn may_multicast(&self, connection: RawConnection) -> bool {
        self.nodes[connection.node].flow_of(connection.id) == FlowControl::Open
    }

    /// Sends a request.
    pub fn request_raw(&mut self, connection: RawConnection, request: cpg::Request) {
        self.input(
            connection,
            ClientInput::Request(connection.id, Request::Cpg(request), None),
        );
    }

    /// Closes a connection. Requests that the node has not read are lost.
    pub fn close_raw(&mut self, connection: RawConnection) {
        let is_request = |input: &ClientInput| matches!(input, ClientInput::Request(id, ..) if *id == connection.id);
        self.nodes[connection.node]
            .inputs
            .retain(|input| !is_request(input));
        self.input(connection, ClientInput::Gone(connection.id));
    }

    /// Runs the simulation until `end`, or until something has come for a connection.
    pub fn receive_raw(&mut self, end: Instant) -> VecDeque<(ClientId, Incoming)> {
        while self.raw.incoming.is_empty() && self.now < end {
            self.run_until(self.queue.peek().map_or(end, |next| next.at.min(end)));
        }
        std::mem::take(&mut self.raw.incoming)
    }

    fn input(&mut self, connection: RawConnection, input: ClientInput) {
        if self.is_alive(connection) {
            self.nodes[connection.node].inputs.push_back(input);
            self.wants_turn(connection.node);
        }
    }
}
