//! Receipts: how a sender learns that all other members have *delivered* a frame. A stable frame
//! can still wait at a member, behind one of that member's own (decision 0031).
//!
//! The sender puts a receipt for all frames so far into the token. Each member lowers it to what it
//! has delivered, and the sender takes it out again after the rotation.
//!
//! Invariant: until the ring ends, a frame that needs a receipt is delivered here last. The first
//! such frame of the ring waits for no other one, so two senders never wait for each other.

use std::collections::VecDeque;

use super::sort_queue::SPAN_MAX;
use crate::{
    identity::NodeId,
    mutant,
    wire::{Seq, Token},
};

/// This node's frames that wait for a receipt.
#[derive(Debug, Default)]
pub(crate) struct Receipts {
    /// Ascending.
    awaited: VecDeque<Seq>,
}

impl Receipts {
    /// This node has sequenced a frame that needs a receipt.
    pub(crate) fn expect(&mut self, seq: Seq) {
        if mutant!(WriteNeedsNoReceipt) {
            return;
        }
        self.awaited.push_back(seq);
    }

    /// Whether a frame up to `seq` waits.
    pub(crate) fn is_awaited(&self, seq: Seq) -> bool {
        self.awaited.front().is_some_and(|&first| first <= seq)
    }

    /// The highest `aru` that this node may report. It keeps all frames behind one that waits, and flow
    /// control stops the others only half a queue beyond the `aru`.
    pub(crate) fn aru_max(&self) -> Seq {
        if mutant!(ReceiptsLagWithoutLimit) {
            return Seq(u64::MAX);
        }
        let first = self.awaited.front();
        Seq(first.map_or(u64::MAX, |first| first.0.saturating_add(SPAN_MAX / 8)))
    }

    /// Takes this node's receipt out of a token that has arrived.
    pub(crate) fn collect(&mut self, token: &mut Token, me: NodeId) {
        if let Some(delivered) = token.receipts.remove(&me) {
            while self.is_awaited(delivered) {
                self.awaited.pop_front();
            }
        }
    }

    /// Signs the other members' receipts in a token that leaves, and adds one for this node if it
    /// waits. `delivered`: how far this node has delivered.
    pub(crate) fn sign(&self, token: &mut Token, me: NodeId, delivered: Seq) {
        for receipt in token.receipts.values_mut() {
            *receipt = delivered.min(*receipt);
        }
        if self.is_awaited(token.seq) {
            token.receipts.insert(me, token.seq);
        }
    }
}
