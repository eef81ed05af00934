//! The effects that the daemon has not polled yet. They keep their order, with the exception
//! in [`EffectQueue::push`].

use std::collections::VecDeque;

use crate::node::effect::Effect;

/// The output of one node.
#[derive(Debug, Default)]
pub(super) struct EffectQueue {
    effects: VecDeque<Effect>,
}

impl EffectQueue {
    /// Appends an effect. New access rules go first instead.
    pub(super) fn push(&mut self, effect: Effect) {
        if let Effect::Authorise(_) = effect {
            // A client that has granted a right, by cmap or by a reload, relies on it as soon as it
            // has the reply. So new rules replace older ones, and overtake the replies.
            self.effects
                .retain(|older| !matches!(older, Effect::Authorise(_)));
            self.effects.push_front(effect);
        } else {
            self.effects.push_back(effect);
        }
    }

    pub(super) fn pop(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }
}
