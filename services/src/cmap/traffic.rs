//! `runtime.services`: counters of sent and received ordered messages, by service and kind.

use ipc::message::Service;

use super::{map::Map, well_known};
use crate::node::{outbox::Topic, sync};

/// Message counters. They wrap at 2^64.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    counts: [[Counts; KINDS]; Service::ALL.len()],
    /// A counter has changed since the last write to cmap.
    changed: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    sent: u64,
    received: u64,
}

/// Maximum number of message kinds per service. Kind 0 is its part of a sync; its own messages are
/// numbered from 1.
const KINDS: usize = 16;

impl Traffic {
    /// Counts a message that is sent to the ring. `head` is its first part.
    pub(crate) fn sent(&mut self, head: &[u8]) {
        if let Some(counts) = self.find(head) {
            counts.sent = counts.sent.wrapping_add(1);
        }
    }

    /// Counts a delivered message. This node's own messages are delivered to it as well.
    pub(crate) fn received(&mut self, message: &[u8]) {
        if let Some(counts) = self.find(message) {
            counts.received = counts.received.wrapping_add(1);
        }
    }

    /// Writes the counters to cmap, except those that are 0 in both directions.
    pub(super) fn write(&mut self, map: &mut Map) {
        if !std::mem::take(&mut self.changed) {
            return;
        }
        for (service, kinds) in Service::ALL.into_iter().zip(&self.counts) {
            for (kind, counts) in kinds.iter().enumerate() {
                if counts.sent != 0 || counts.received != 0 {
                    map.set(
                        well_known::service(service, &format!("{kind}.rx")),
                        counts.received,
                    );
                    map.set(
                        well_known::service(service, &format!("{kind}.tx")),
                        counts.sent,
                    );
                }
            }
        }
    }

    /// The counters for a message. Sets `changed`, because each caller increments one.
    fn find(&mut self, message: &[u8]) -> Option<&mut Counts> {
        let (service, kind) = match Topic::of(message)? {
            Topic::Sync => (sync::part_of(message)?, 0),
            Topic::Cpg => (Service::Cpg, *message.get(1)?),
            // It numbers its kinds from 0, which stands for the sync here.
            Topic::Votequorum => (Service::Votequorum, message.get(1)?.checked_add(1)?),
            // So do these two. They share the counters of cfg, with offsets that keep them apart.
            Topic::Admin => (Service::Cfg, message.get(1)?.checked_add(1)?),
            Topic::Change => (Service::Cfg, message.get(1)?.checked_add(10)?),
            Topic::Evs => (Service::Evs, *message.get(1)?),
            Topic::Cmap => (Service::Cmap, *message.get(1)?),
            // These belong to no service that corosync has.
            Topic::Query | Topic::Sessions | Topic::Applications => return None,
        };
        let index = Service::ALL.iter().position(|&other| other == service)?;
        self.changed = true;
        self.counts.get_mut(index)?.get_mut(usize::from(kind))
    }
}
