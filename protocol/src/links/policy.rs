//! The part of link selection that all peers share.

use super::{LinkId, LinkMode, LinkSettings};

/// How the links to all peers are chosen.
#[derive(Debug)]
pub(super) struct Policy {
    pub(super) mode: LinkMode,
    pub(super) priorities: [u8; LinkId::COUNT],
    /// With [`LinkMode::RoundRobin`]: the number of the current batch.
    pub(super) turn: usize,
}

impl Policy {
    pub(super) const fn new(settings: &LinkSettings) -> Self {
        Self {
            mode: settings.mode,
            priorities: settings.priorities,
            turn: 0,
        }
    }

    /// A batch begins. Returns whether it takes other links than the last one.
    pub(super) fn take_turn(&mut self) -> bool {
        self.turn = self.turn.wrapping_add(1);
        self.mode == LinkMode::RoundRobin
    }
}
