//! Clients' messages that wait for the token, in one queue for each client.
//!
//! Clients take turns, as in fair queueing (Nagle 1985, RFC 970). A turn is at most the room of one
//! datagram. So a message that fits a datagram waits for one datagram of each other client, however
//! much they have queued.
//!
//! Receivers reassemble one client message per sender at a time ([`Lane`](crate::wire::Lane)). So
//! only one client can be sending fragments. Others with a large message wait until that one is
//! complete, and whole messages go between its fragments.

use std::collections::{BTreeMap, VecDeque};

use super::{Queue, Queued};
use crate::wire::WHOLE_HEAD_BYTES;

/// The queues, and whose turn it is.
#[derive(Debug, Default)]
pub(super) struct FairQueue {
    /// The messages of each client that has any.
    queues: BTreeMap<u64, Queue>,
    /// The clients in the order of their turns. Those that wait in `large` are missing.
    turns: VecDeque<u64>,
    /// Bytes that the first client has sent in its turn.
    turn_bytes: usize,
    /// Clients whose first message is larger than a datagram. The first of them sends it. The
    /// others wait for that.
    large: VecDeque<u64>,
    /// Bytes of all messages.
    bytes: usize,
    /// Empty queues, so that a client that sends occasionally costs no allocation.
    spare: Vec<Queue>,
}

/// Maximum number of spare queues, and the maximum capacity of each in messages.
const SPARE_MAX: usize = 16;
const SPARE_MESSAGES_MAX: usize = 64;

impl FairQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Bytes of all messages.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of one client's messages.
    pub(super) fn bytes_of(&self, client: u64) -> usize {
        self.queues.get(&client).map_or(0, |queue| queue.bytes)
    }

    pub(super) fn push(&mut self, client: u64, message: Queued) {
        self.bytes += message.len();
        let queue = self
            .queues
            .entry(client)
            .or_insert_with(|| self.spare.pop().unwrap_or_default());
        if queue.messages.is_empty() {
            self.turns.push_back(client);
        }
        queue.push(message);
    }

    /// The queue whose first message is sent next. `room`: bytes in an empty frame. There must be a
    /// message.
    pub(super) fn choose(&mut self, room: usize) -> &mut Queue {
        let client = loop {
            let client = *self
                .turns
                .front()
                .expect("the program that may send a large message has turns");
            let entry_bytes = WHOLE_HEAD_BYTES + self.queues.get(&client).map_or(0, Queue::left);
            if self.turn_bytes > 0 && self.turn_bytes + entry_bytes > room {
                // The client has used its turn. The first entry of a turn is exempt, or a message
                // larger than a frame would never be sent.
                self.turns.rotate_left(1);
                self.turn_bytes = 0;
            } else if entry_bytes <= room || self.may_split(client) {
                break client;
            } else {
                // Another client is sending fragments. This one now waits in `large`, and `advance`
                // puts it back.
                self.turns.pop_front();
            }
        };
        self.queues
            .get_mut(&client)
            .expect("a program has turns while it has messages")
    }

    /// Whether this client may send its large message now. If not, it waits behind the others.
    fn may_split(&mut self, client: u64) -> bool {
        // This adds no client twice: one that waits in `large` has no turns.
        if self.large.front() != Some(&client) {
            self.large.push_back(client);
        }
        self.large.front() == Some(&client)
    }

    /// The next bytes of the chosen message were sequenced.
    pub(super) fn advance(&mut self, bytes: usize) {
        self.turn_bytes += WHOLE_HEAD_BYTES + bytes;
        let Some(&client) = self.turns.front() else {
            return;
        };
        let Some(queue) = self.queues.get_mut(&client) else {
            return;
        };
        let before = queue.bytes;
        if !queue.advance(bytes) {
            return;
        }
        self.bytes -= before - queue.bytes;
        let is_empty = queue.messages.is_empty();
        if self.large.front() == Some(&client) {
            self.large.pop_front();
            // The next waiting client rejoins the round robin.
            self.turns.extend(self.large.front());
        }
        if is_empty {
            self.turns.pop_front();
            self.turn_bytes = 0;
            if let Some(queue) = self.queues.remove(&client)
                && self.spare.len() < SPARE_MAX
                && queue.messages.capacity() <= SPARE_MESSAGES_MAX
            {
                self.spare.push(queue);
            }
        }
    }

    /// The configuration has changed: a message that is half sent starts again.
    pub(super) fn restart(&mut self) {
        if let Some(queue) = self
            .large
            .front()
            .and_then(|client| self.queues.get_mut(client))
        {
            queue.offset = 0;
        }
    }
}
