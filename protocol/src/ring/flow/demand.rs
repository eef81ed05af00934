//! How the clients of a node send, and when their messages are due.
//!
//! A client *streams* if it sends the next message without waiting for the one before. Its messages can be batched, so that
//! a visit of the token serves many. Any other client is *interactive*: each of its messages is due at once, and streams on
//! all nodes leave in small batches for its sake. `hold.rs` describes what the token does meanwhile.

use std::time::Duration;

use crate::time::Instant;

/// What a node knows about its clients, and about interactive ones on other nodes.
#[derive(Debug)]
pub(crate) struct Demand {
    /// Messages that were queued since frames were sequenced.
    queued: u32,
    /// When the first one of them was queued, and the last one.
    first_at: Instant,
    last_at: Instant,
    /// The client that has queued the last message. `None`: it was the node's own.
    client: Option<u64>,
    /// Consecutive messages that were sent on their own.
    singles: u32,
    bursts: Bursts,
    streams_until: Instant,
    interactive_until: Instant,
    /// Until then, a client on another node may have to wait for the batches of a stream.
    shared_until: Instant,
    /// The same for a client on this node. Its messages are collected with those of the stream.
    neighbour_until: Instant,
}

impl Demand {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            queued: 0,
            first_at: now,
            last_at: now,
            client: None,
            singles: 0,
            bursts: Bursts::default(),
            streams_until: now,
            interactive_until: now,
            shared_until: now,
            neighbour_until: now,
        }
    }

    /// Records a message queued by this client, or by the node itself.
    pub(crate) fn on_queued(&mut self, now: Instant, client: Option<u64>) {
        if self.queued == 0 {
            self.first_at = now;
        } else {
            self.expect_more(now);
        }
        if client.zip(self.client).is_some_and(|(client, before)| client != before) {
            self.neighbour_until = self.last_at + RIVAL_REMEMBERED;
        }
        (self.queued, self.last_at, self.client) = (self.queued.saturating_add(1), now, client);
    }

    /// More messages will follow soon.
    pub(crate) fn expect_more(&mut self, now: Instant) {
        self.streams_until = now + STREAM_REMEMBERED;
        self.singles = 0;
    }

    /// Frames of this weight were sequenced.
    pub(crate) fn on_sequenced(&mut self, now: Instant, frames: u32) {
        let (queued, was_lull) = (std::mem::take(&mut self.queued), now >= self.last_at + LULL);
        match queued {
            0 => {}
            1 if !self.is_streaming(now) => self.on_single(now, frames),
            // The message waited needlessly; the next one should not.
            1 if was_lull => self.streams_until = now,
            _ => self.bursts.count(queued, was_lull),
        }
    }

    /// Records a message that was sent on its own. Streams begin like that, too, so for large messages this must happen
    /// several times.
    fn on_single(&mut self, now: Instant, frames: u32) {
        if self.client.is_none() {
            return;
        }
        self.singles = self.singles.saturating_add(1);
        if frames == 1 || (frames < BULK_FRAMES && self.singles >= SINGLES_MIN) {
            self.interactive_until = now + INTERACTIVE_REMEMBERED;
        }
    }

    /// Records that an interactive client on another node has sent a message.
    pub(crate) fn on_haste(&mut self, now: Instant) {
        self.shared_until = now + RIVAL_REMEMBERED;
    }

    pub(crate) fn is_streaming(&self, now: Instant) -> bool {
        now < self.streams_until
    }

    pub(crate) fn is_interactive(&self, now: Instant) -> bool {
        now < self.interactive_until && !self.is_streaming(now)
    }

    /// Whether other clients may have to wait for the batches of a stream.
    pub(crate) fn has_rivals(&self, now: Instant) -> bool {
        now < self.shared_until.max(self.neighbour_until)
    }

    /// When the oldest message since the last token visit was queued.
    pub(crate) fn first_at(&self) -> Instant {
        self.first_at
    }

    /// When the waiting messages are due, if the node has collected them from `since` on. They fill `backlog` frames,
    /// and `enough` need no others. The time is not in the past.
    pub(crate) fn due(&self, now: Instant, since: Instant, backlog: u32, enough: u32) -> Instant {
        let enough = if now < self.neighbour_until { enough.min(FRAMES_WORTH_IT) } else { enough };
        if !self.is_streaming(now) || backlog >= enough || self.bursts.is_complete(self.queued) {
            return now;
        }
        let patience = if backlog >= BULK_FRAMES { 2 } else { 1 };
        (since + STREAM_INTERVAL * patience).min(self.last_at + LULL * patience).max(now)
    }
}

/// Detects a client that sends a fixed number of messages and then waits for them. It should not wait for a lull each
/// time.
#[derive(Debug, Default)]
struct Bursts {
    /// Messages that were sequenced together last.
    messages: u32,
    /// This many more bursts of this size leave at once. The next one checks whether a lull still follows.
    trusted: u32,
}

impl Bursts {
    /// This many messages were sequenced together, after a lull or without one.
    fn count(&mut self, messages: u32, was_lull: bool) {
        let is_repeated = std::mem::replace(&mut self.messages, messages) == messages;
        self.trusted = match (is_repeated, was_lull) {
            (true, true) => BURSTS_TRUSTED,
            (true, false) => self.trusted.saturating_sub(1),
            (false, _) => 0,
        };
    }

    fn is_complete(&self, queued: u32) -> bool {
        self.trusted > 0 && queued == self.messages
    }
}

/// Bursts between two checks.
const BURSTS_TRUSTED: u32 = 15;

/// After this many messages sent on their own, a client is interactive even if they span several frames.
const SINGLES_MIN: u32 = 3;

/// A node collects the messages of a stream for at most this long.
const STREAM_INTERVAL: Duration = Duration::from_micros(500);

/// This many frames justify a visit: sealing and sending them costs as much as the visit's fixed overhead.
const FRAMES_WORTH_IT: u32 = 8;

/// If no message is queued for this long, the clients are assumed to be waiting for delivery.
const LULL: Duration = Duration::from_micros(125);

/// If this many frames wait, the interval and the lull are twice as long. They take about as long on a network of 1
/// Gb/s.
const BULK_FRAMES: u32 = 32;

/// A stream has ended if no message has had to wait for another one for this long. In a shorter gap, its client may
/// only wait for a CPU.
const STREAM_REMEMBERED: Duration = Duration::from_millis(3);

/// A client counts as interactive for this long after its message. The rotation that follows the message begins
/// earlier.
const INTERACTIVE_REMEMBERED: Duration = Duration::from_millis(30);

/// Batches stay small for this long, so that they also are for a client that sends once a second.
const RIVAL_REMEMBERED: Duration = Duration::from_secs(2);
