//! corosync-qnetd and its clients, as corosync-qdevice 3.0 has them, without heuristics.
//!
//! The server stores nothing. A client sends each new ring, drops an answer that is for another one, and
//! withdraws its vote when it finds its connection closed.

use std::collections::VecDeque;

use super::{Nodes, indexes};

/// `quorum.device.net.algorithm`.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub enum Algorithm {
    /// The server chooses a half at each change. It gives that the vote when all other clients have
    /// confirmed its refusal.
    Ffsplit,
    /// The server answers only the client that asks, and its vote lets a single node work.
    Lms,
}

#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(super) struct Ring {
    pub(super) number: u8,
    pub(super) members: Nodes,
}

#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub(super) enum Connection {
    #[default]
    Healthy,
    /// Nothing arrives for now, in either direction.
    Stalled,
    /// The server has closed it, and the client does not know yet.
    Dropped,
}

#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(super) struct Server {
    algorithm: Algorithm,
    clients: Vec<Client>,
    /// The partition that `ffsplit` has chosen last.
    chosen: Nodes,
}

#[derive(Clone, Debug, Default, Eq, Hash, PartialEq)]
struct Client {
    connection: Connection,
    /// The ring of its node, and the one that the server knows.
    ring: Option<Ring>,
    known: Option<Ring>,
    has_polled: bool,
    /// The server's last decision for it. `None`: it waits for one.
    result: Option<bool>,
    /// `lms` has given it an answer that it remembers.
    is_old: bool,
    /// The answers that are on their way. One without a ring stands for the closed connection.
    answers: VecDeque<(Option<Ring>, bool)>,
}

impl Server {
    pub(super) fn new(algorithm: Algorithm, nodes: usize) -> Self {
        Self {
            algorithm,
            clients: vec![Client::default(); nodes],
            chosen: 0,
        }
    }

    pub(super) fn votes(&self) -> usize {
        match self.algorithm {
            Algorithm::Ffsplit => 1,
            Algorithm::Lms => self.clients.len() - 1,
        }
    }

    pub(super) fn connection(&self, node: usize) -> Connection {
        self.clients[node].connection
    }

    /// Whether the device of this node has yet to vote for its ring.
    pub(super) fn is_awaited(&self, node: usize) -> bool {
        !self.clients[node].has_polled
    }

    /// `None`: the node is off, and the server has noticed that.
    pub(super) fn set_ring(&mut self, node: usize, ring: Option<Ring>) {
        if ring.is_none() {
            self.clients[node] = Client::default();
        }
        self.clients[node].ring = ring;
        self.clients[node].has_polled = false;
    }

    pub(super) fn stall(&mut self, node: usize) {
        self.clients[node].connection = Connection::Stalled;
    }

    pub(super) fn resume(&mut self, node: usize) {
        self.clients[node].connection = Connection::Healthy;
    }

    /// What has not arrived is lost, and the server forgets the client.
    pub(super) fn drop_client(&mut self, node: usize) {
        let client = &mut self.clients[node];
        *client = Client {
            connection: match client.connection {
                Connection::Healthy => Connection::Healthy,
                Connection::Stalled | Connection::Dropped => Connection::Dropped,
            },
            ring: client.ring,
            has_polled: client.has_polled,
            answers: client.ring.map(|_| (None, false)).into_iter().collect(),
            ..Client::default()
        };
    }

    pub(super) fn restart(&mut self) {
        (0..self.clients.len()).for_each(|node| self.drop_client(node));
    }

    /// A client asks again for the same ring, which only `lms` answers.
    pub(super) fn ask(&mut self, node: usize) {
        if self.algorithm == Algorithm::Lms {
            self.clients[node].result = None;
        }
    }

    /// Lets the messages flow, until a client gives its node a vote, or withdraws one.
    pub(super) fn next_poll(&mut self) -> Option<(usize, bool)> {
        loop {
            let all = self.clients.iter_mut().enumerate();
            for (node, client) in all.filter(|(_, it)| it.connection == Connection::Healthy) {
                while let Some((ring, has_vote)) = client.answers.pop_front() {
                    if ring.is_none() || ring == client.ring {
                        client.has_polled = true;
                        return Some((node, has_vote));
                    }
                }
                if client.known != client.ring {
                    client.known = client.ring;
                    client.result = None;
                }
            }
            let (node, has_vote) = match self.algorithm {
                Algorithm::Ffsplit => self.decide_ffsplit(),
                Algorithm::Lms => self.decide_lms(),
            }?;
            let client = &mut self.clients[node];
            client.result = Some(has_vote);
            client.answers.push_back((client.known, has_vote));
        }
    }

    /// The connected clients, with the rings that the server knows.
    fn rings(&self) -> impl Iterator<Item = (usize, Ring)> {
        let clients = self.clients.iter().enumerate();
        clients.filter_map(|(node, client)| Some((node, client.known?)))
    }

    fn clients_in(&self, ring: Ring) -> usize {
        self.rings().filter(|(_, it)| *it == ring).count()
    }

    /// Whether no client of another ring is in this node's, or has it in its own.
    fn is_stable(&self, node: usize, ring: Ring) -> bool {
        self.rings().all(|(other, theirs)| {
            theirs == ring || ring.members & 1 << other == 0 && theirs.members & 1 << node == 0
        })
    }

    /// The next answer to send.
    fn decide_ffsplit(&mut self) -> Option<(usize, bool)> {
        if self.rings().next().is_none() {
            self.chosen = 0;
        }
        if !self.rings().all(|(node, ring)| self.is_stable(node, ring)) {
            return None;
        }
        // The size decides, then the number of clients, the last choice, and the lowest node.
        let size = |ring: Ring| indexes(ring.members).count();
        let rank = |&(node, ring): &(usize, Ring)| {
            let is_active = self.chosen & 1 << node != 0;
            (
                size(ring),
                self.clients_in(ring),
                is_active,
                ring.members & 1,
            )
        };
        let halves = self
            .rings()
            .filter(|(_, ring)| 2 * size(*ring) >= self.clients.len());
        self.chosen = halves.max_by_key(rank).map_or(0, |(_, ring)| ring.members);
        let (winners, losers): (Vec<_>, Vec<_>) = self
            .rings()
            .map(|(node, _)| node)
            .partition(|node| self.chosen & 1 << node != 0);
        let result = |node: &usize| self.clients[*node].result;
        if let Some(&node) = losers.iter().find(|it| result(it) != Some(false)) {
            return Some((node, false));
        }
        let has_confirmed = |node: &usize| self.clients[*node].answers.is_empty();
        let winner = winners.into_iter().find(|it| result(it) != Some(true))?;
        losers.iter().all(has_confirmed).then_some((winner, true))
    }

    fn decide_lms(&mut self) -> Option<(usize, bool)> {
        let asks = |&(node, ring): &(usize, Ring)| {
            self.clients[node].result.is_none() && self.is_stable(node, ring)
        };
        let (node, ring) = self.rings().find(asks)?;
        let has_rival = self
            .rings()
            .any(|(other, theirs)| theirs != ring && self.clients[other].result == Some(true));
        if has_rival && !self.clients[node].is_old {
            return Some((node, false));
        }
        self.clients[node].is_old = true;
        // The largest partition wins. If there are several, that of the lowest client does.
        let most = self.rings().map(|(_, it)| self.clients_in(it)).max()?;
        let mut largest = self.rings().map(|(_, it)| it);
        let first = largest.find(|it| self.clients_in(*it) == most)?;
        let is_tie = largest.any(|it| it != first && self.clients_in(it) == most);
        let winner = if is_tie {
            self.rings().next()?.1
        } else {
            first
        };
        Some((node, winner == ring))
    }
}
