//! Limits how many control messages clients may send.
//!
//! Control messages are sequenced before the messages of clients
//! ([`Class::Control`](protocol::ring::Class::Control)). Without a bound, a client could flood the
//! ring with them and block all other messages.

use std::collections::BTreeMap;

use ipc::message::ClientId;
use protocol::ring::Visits;

/// Bounds the control messages that clients send.
#[derive(Debug, Default)]
pub(crate) struct ControlLimit {
    /// How many requests of each client were admitted since the last of `visits`.
    sent: BTreeMap<ClientId, u32>,
    visits: Option<Visits>,
}

impl ControlLimit {
    /// Whether a client may send one more, which then counts. `waiting_bytes`: control messages
    /// that wait for the token.
    pub(crate) fn admit(
        &mut self,
        client: ClientId,
        visits: Option<Visits>,
        waiting_bytes: usize,
    ) -> bool {
        // The limit is for each token visit. A node that is alone has no visits, so an empty queue
        // resets it, too.
        if waiting_bytes == 0 || visits != self.visits {
            self.sent.clear();
            self.visits = visits;
        }
        let sent = self.sent.entry(client).or_default();
        let admitted = *sent < CLIENT_MAX && waiting_bytes < WAITING_BYTES_MAX;
        *sent += u32::from(admitted);
        admitted
    }

    /// A client has disconnected.
    pub(crate) fn forget(&mut self, client: ClientId) {
        self.sent.remove(&client);
    }
}

/// Requests of one client between two visits of the token. With changes of votes they fill about
/// one frame.
const CLIENT_MAX: u32 = 16;

/// Bytes of control messages that may wait when another one is admitted. It is enough for the joins
/// of all processes that a node can have in groups.
const WAITING_BYTES_MAX: usize = 1024 * 1024;

#[cfg(test)]
mod tests {
    use protocol::Instant;

    use super::*;

    const ONE: ClientId = ClientId(1);
    const OTHER: ClientId = ClientId(2);

    fn visit(nanos: u64) -> Option<Visits> {
        Some(Visits {
            previous: Instant::ZERO,
            last: Instant::from_nanos(nanos),
        })
    }

    #[test]
    fn a_client_that_asks_without_end_is_refused_until_the_token_comes_and_others_are_not() {
        let mut limit = ControlLimit::default();
        let admitted = (0..100).filter(|_| limit.admit(ONE, visit(1), 500)).count();
        assert_eq!(admitted, 16);
        assert!(limit.admit(OTHER, visit(1), 500));
        assert!(limit.admit(ONE, visit(2), 500));
    }

    #[test]
    fn all_clients_together_are_bounded() {
        let mut limit = ControlLimit::default();
        assert!(limit.admit(ONE, visit(1), WAITING_BYTES_MAX - 1));
        assert!(!limit.admit(OTHER, visit(1), WAITING_BYTES_MAX));
    }

    #[test]
    fn a_node_without_others_refuses_nothing_that_it_can_order_at_once() {
        let mut limit = ControlLimit::default();
        assert!((0..100).all(|_| limit.admit(ONE, None, 0)));
    }
}
