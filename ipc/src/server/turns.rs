//! Round-robin scheduling of the clients that have requests.

use std::collections::{BTreeMap, VecDeque};

use super::quota::QuotaOwner;
use crate::message::ClientId;

/// The clients with requests, in the order of their turns.
///
/// Each connection of a privileged user gets its own turn. All connections of any other user share
/// one, so that a user with many connections cannot delay everyone else.
#[derive(Debug, Default)]
pub(super) struct Turns {
    order: VecDeque<Next>,
    /// The clients behind [`Next::OneOf`].
    shared: BTreeMap<QuotaOwner, VecDeque<ClientId>>,
    len: usize,
}

#[derive(Clone, Copy, Debug)]
enum Next {
    Client(ClientId),
    OneOf(QuotaOwner),
}

impl Turns {
    /// The number of clients.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// All clients, in no particular order.
    pub(super) fn clients(&self) -> impl Iterator<Item = &ClientId> {
        let own = self.order.iter().filter_map(|next| match next {
            Next::Client(client) => Some(client),
            Next::OneOf(_) => None,
        });
        own.chain(self.shared.values().flatten())
    }

    /// Adds a client of this owner to the end of the queue.
    pub(super) fn push(&mut self, client: ClientId, owner: QuotaOwner) {
        self.len += 1;
        if owner == QuotaOwner::Privileged {
            return self.order.push_back(Next::Client(client));
        }
        let clients = self.shared.entry(owner).or_default();
        if clients.is_empty() {
            self.order.push_back(Next::OneOf(owner));
        }
        clients.push_back(client);
    }

    /// Removes the client whose turn it is.
    pub(super) fn pop(&mut self) -> Option<ClientId> {
        let client = match self.order.pop_front()? {
            Next::Client(client) => client,
            Next::OneOf(owner) => {
                let clients = self.shared.get_mut(&owner)?;
                let client = clients.pop_front()?;
                if clients.is_empty() {
                    self.shared.remove(&owner);
                } else {
                    self.order.push_back(Next::OneOf(owner));
                }
                client
            }
        };
        self.len -= 1;
        Some(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_with_many_connections_has_as_many_turns_as_one_with_a_single_connection() {
        let mut turns = Turns::default();
        let owner = |client: ClientId| match client.0 {
            1..=30 => QuotaOwner::User(1000),
            31 => QuotaOwner::User(1001),
            _ => QuotaOwner::Privileged,
        };
        (1..=33).for_each(|number| turns.push(ClientId(number), owner(ClientId(number))));
        assert_eq!((turns.len(), turns.clients().count()), (33, 33));
        let mut served = Vec::new();
        for _ in 0..40 {
            let client = turns.pop().expect("all have more requests");
            turns.push(client, owner(client));
            served.push(client.0);
        }
        assert_eq!(served[..8], [1, 31, 32, 33, 2, 31, 32, 33]);
        assert_eq!(served.iter().filter(|client| **client <= 30).count(), 10);
        while turns.pop().is_some() {}
        assert_eq!((turns.len(), turns.clients().count()), (0, 0));
    }
}
