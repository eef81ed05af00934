//! The node's state in one line, for `systemctl status`.

use crate::{
    dispatch::Services,
    node::{effect::Effect, outbox::Outbox},
};

/// Emits the line only when it changes.
#[derive(Debug, Default)]
pub(super) struct StatusLine {
    /// What the node needs before it can start membership. `None`: nothing.
    waits_for: Option<String>,
    emitted: String,
}

impl StatusLine {
    pub(super) fn set_waiting(&mut self, what: Option<&str>) {
        self.waits_for = what.map(str::to_owned);
    }

    pub(super) fn waiting(&self) -> Option<&str> {
        self.waits_for.as_deref()
    }

    /// `total`: the number of configured nodes.
    pub(super) fn update(&mut self, total: usize, services: &Services, out: &mut Outbox) {
        let status = match (&self.waits_for, services.barrier.configuration()) {
            (Some(what), _) => format!("waiting for {what}"),
            (None, None) => format!("0 of {total} nodes, no ring yet"),
            (None, Some((ring, members))) => {
                let state = if services.barrier.is_complete() {
                    "synchronised"
                } else {
                    "synchronising"
                };
                format!("{members} of {total} nodes, ring {ring}, {state}")
            }
        };
        if self.emitted != status {
            self.emitted.clone_from(&status);
            out.effect(Effect::Status(status));
        }
    }
}
