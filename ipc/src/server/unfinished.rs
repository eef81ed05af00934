//! Finds the queued fragments of cpg messages that will never be complete.
//!
//! A join cancels a large message, and its sender starts again. If each attempt stayed in the
//! queues, a sender that does not read meanwhile would reach the limit with a single message.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::message::{
    Event,
    cpg::{self, Fragment},
};

/// The messages in one client's queue whose last fragment has not come.
#[derive(Debug, Default)]
pub(super) struct Unfinished {
    /// The positions of the fragments among all events that were ever queued.
    positions: BTreeMap<FragmentSender, Vec<u64>>,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
struct FragmentSender {
    nodeid: u32,
    pid: u32,
}

/// The fragments of a message that its sender has given up.
#[derive(Debug)]
pub(super) struct Cancelled {
    pub(super) positions: Vec<u64>,
    /// An empty fragment, which libraries ignore. It takes the place of each of them, because the
    /// number of unread events tells the daemon how far a client has read.
    pub(super) placeholder: Event,
}

impl Unfinished {
    /// Notes an event that was queued at `position`. A first fragment cancels the sender's
    /// unfinished message, as it does in the client's library.
    pub(super) fn handle_event(&mut self, event: &Event, position: u64) -> Option<Cancelled> {
        let event = match event {
            Event::Cpg(event) => event,
            Event::CpgLong(long) => &long.event,
            _ => return None,
        };
        let &cpg::Event::PartialDeliver {
            group,
            nodeid,
            pid,
            message_bytes,
            kind,
            ..
        } = event
        else {
            return None;
        };
        let sender = FragmentSender { nodeid, pid };
        match kind {
            Fragment::First => Some(Cancelled {
                positions: self.positions.insert(sender, vec![position])?,
                placeholder: Event::Cpg(cpg::Event::PartialDeliver {
                    group,
                    nodeid,
                    pid,
                    message_bytes,
                    kind: Fragment::Continued,
                    fragment: Bytes::new(),
                }),
            }),
            Fragment::Continued => {
                self.positions.entry(sender).or_default().push(position);
                None
            }
            Fragment::Last => {
                self.positions.remove(&sender);
                None
            }
        }
    }
}
