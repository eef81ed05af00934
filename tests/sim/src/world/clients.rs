//! The clients of the simulated nodes: how they connect, send and end.

use std::time::Duration;

use ipc::message::{ClientId, cpg::GroupName};

use super::{Event, World};
use crate::{
    client::{Client, State},
    history::Fate,
    node::ClientInput,
};

impl World {
    /// Connects a new client to a node after a short random delay.
    pub fn connect(&mut self, index: usize, group: &str) {
        let group = GroupName::new(group.as_bytes()).expect("a short name");
        self.connect_later(index, group, false);
    }

    /// Ends a client's process. The node receives the disconnection with its next turn.
    pub fn kill_client(&mut self, id: ClientId) {
        self.history.begin_step(self.now);
        self.end_client(id, Fate::Died);
    }

    pub(super) fn connect_later(&mut self, index: usize, group: GroupName, watcher: bool) {
        let at = self.now
            + self
                .rng
                .duration(Duration::from_micros(50)..Duration::from_millis(2));
        let life = self.nodes[index].life;
        self.schedule(
            at,
            Event::Connect {
                node: index,
                life,
                group: Box::new(group),
                watcher,
            },
        );
    }

    pub(super) fn connected(&mut self, index: usize, group: GroupName, watcher: bool) {
        self.clients_made += 1;
        let id = ClientId(self.clients_made);
        let pid = 1000 + u32::try_from(self.clients_made).expect("few clients");
        let mut client = Client::new(id, index, pid, group, watcher);
        if !watcher {
            client.workload = self.options.workload.clone();
        }
        self.clients.insert(id, client);
        self.history.connected(id, index, pid, group, watcher);
        self.log(index, || format!("c{} connects for group {group}", id.0));
        self.nodes[index].inputs.push_back(ClientInput::Joined(id));
        self.wants_turn(index);
        self.schedule(self.now, Event::Act { client: id });
        self.schedule(self.now, Event::Compose { client: id });
    }

    pub(super) fn end_client(&mut self, id: ClientId, fate: Fate) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        if client.state == State::Gone {
            return;
        }
        client.state = State::Gone;
        let index = client.node;
        self.history.disconnected(id, fate);
        self.log(index, || format!("c{} disconnects: {fate:?}", id.0));
        // Requests that the node had not read are lost with the connection's shared-memory ring.
        let node = &mut self.nodes[index];
        node.inputs
            .retain(|input| input.client() != id || !matches!(input, ClientInput::Request(..)));
        node.inputs.push_back(ClientInput::Gone(id));
        self.wants_turn(index);
    }

    /// Sends a client's pending requests to its node.
    pub(super) fn act(&mut self, id: ClientId) {
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        let node = &mut self.nodes[client.node];
        if node.executive.is_none() {
            return;
        }
        let mut asked = false;
        while let Some(next) = client.poll_request(node.flow_of(id), &mut self.history) {
            node.inputs
                .push_back(ClientInput::Request(id, next.request, next.message));
            asked = true;
        }
        let index = client.node;
        if asked {
            self.wants_turn(index);
        }
    }

    /// Creates the next message of a client with a workload.
    pub(super) fn compose(&mut self, id: ClientId) {
        let frame_bytes = usize::from(self.options.netmtu) - 100;
        let Some(client) = self.clients.get_mut(&id) else {
            return;
        };
        let Some(workload) = client.workload.clone() else {
            return;
        };
        let at = self.now + self.rng.duration(workload.every.clone());
        if client.state == State::Joined && client.backlog() < BACKLOG_MAX {
            client.wants(
                workload.sizes.draw(&mut self.rng, frame_bytes),
                workload.guarantee(&mut self.rng),
            );
            let (index, group) = (client.node, client.group);
            let (leaves, dies) = (
                self.rng.chance(workload.leaves),
                self.rng.chance(workload.dies),
            );
            if leaves {
                client.departs();
            }
            if dies {
                // A dying client may have sent some of its messages already.
                self.act(id);
                self.end_client(id, Fate::Died);
            }
            if leaves || dies {
                self.connect_later(index, group, false);
            }
            self.schedule(self.now, Event::Act { client: id });
        }
        if self
            .clients
            .get(&id)
            .is_some_and(|client| client.state != State::Gone)
        {
            self.schedule(at, Event::Compose { client: id });
        }
    }
}

/// The most messages that a client with a workload accumulates while back-pressure holds it.
pub(super) const BACKLOG_MAX: usize = 8;
