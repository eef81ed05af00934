//! Limits what the clients of one unprivileged user together have in the ring's queue.
//!
//! With a share for each process, a user with many could fill the queue, and all clients would be
//! held. And messages that are queued are delivered even if their readers [cannot keep
//! up](crate::overrun), so there must be few.

use std::collections::{BTreeMap, VecDeque};

use super::backpressure::Queue;
use crate::{node::outbox::OrderedMessage, overrun::EVENT_OVERHEAD_BYTES};

/// The unprivileged users that have messages in the queue, by user id. A user's entry outlives its
/// connections.
#[derive(Debug, Default)]
pub(super) struct UserWindows(BTreeMap<u32, UserWindow>);

#[derive(Debug, Default)]
struct UserWindow {
    /// By [sender id](OrderedMessage::sender_id).
    senders: BTreeMap<u64, Unsent>,
    is_full: bool,
}

/// The lengths of one sender's latest messages, oldest first, and their sum. The queue knows only
/// bytes, and small messages take more memory as events.
#[derive(Debug, Default)]
struct Unsent {
    lengths: VecDeque<usize>,
    bytes: usize,
}

impl UserWindows {
    /// Counts a message of this user.
    pub(super) fn add(&mut self, uid: u32, message: &OrderedMessage) {
        let unsent = self
            .0
            .entry(uid)
            .or_default()
            .senders
            .entry(message.sender_id())
            .or_default();
        unsent.lengths.push_back(message.len());
        unsent.bytes += message.len();
    }

    /// Forgets the messages that have left the queue, and decides which windows are full.
    pub(super) fn assess(&mut self, queue: &impl Queue) {
        self.0.retain(|_, window| {
            let mut cost = 0;
            window.senders.retain(|&sender_id, unsent| {
                let queued = queue.queued_by(sender_id);
                while let Some(&oldest) = unsent.lengths.front()
                    && unsent.bytes - oldest >= queued
                {
                    unsent.lengths.pop_front();
                    unsent.bytes -= oldest;
                }
                cost += queued + unsent.lengths.len() * EVENT_OVERHEAD_BYTES;
                queued > 0
            });
            window.is_full = cost
                > if window.is_full {
                    WINDOW_BYTES / 2
                } else {
                    WINDOW_BYTES
                };
            !window.senders.is_empty()
        });
    }

    /// The users whose clients must hold their multicasts.
    pub(super) fn full(&self) -> impl Iterator<Item = u32> {
        self.0
            .iter()
            .filter(|(_, window)| window.is_full)
            .map(|(uid, _)| *uid)
    }
}

/// A window is full above this size, until half of it is free. It has room for two messages of the
/// largest size.
const WINDOW_BYTES: usize = 2 << 20;
