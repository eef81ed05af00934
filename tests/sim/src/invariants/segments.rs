//! Divides a client's events by the rings that it was notified of.

use std::ops::Range;

use crate::history::{ClientHistory, Fate, History, RingName, What};
use ipc::message::cpg::Reason;

/// What a client observed in one ring: from the notification of this ring up to the changes that
/// the next one caused.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    /// The ring's name.
    pub(super) ring: RingName,
    /// The next ring. `None` if the client or the run ended in this one.
    pub(super) next: Option<RingName>,
    /// Indices of the events, without the changes that the next ring caused.
    pub(super) events: Range<usize>,
    /// Nodes that were lost or added with the next ring, as this client observed it.
    pub(super) apart: Vec<u32>,
}

/// The segments of a client. Events before the first notification of a ring belong to the first
/// segment, because a client is notified of the ring right after its own join.
pub(super) fn segments(client: &ClientHistory) -> Vec<Segment> {
    let mut rings: Vec<(usize, RingName)> = client
        .seen
        .iter()
        .enumerate()
        .filter_map(|(index, seen)| match &seen.what {
            What::Totem { ring, .. } => Some((index, *ring)),
            _ => None,
        })
        .collect();
    // A client that connected during a ring's synchronisation is notified of the ring again when it
    // joins.
    rings.dedup_by_key(|(_, ring)| *ring);
    let mut segments = Vec::new();
    for (position, &(start, ring)) in rings.iter().enumerate() {
        let start = if position == 0 { 0 } else { start + 1 };
        let next = rings.get(position + 1);
        let end = next.map_or(client.seen.len(), |(index, _)| *index);
        let last = (start..end)
            .rev()
            .find(|&index| !came_with_ring(&client.seen[index].what));
        let last = if next.is_some() {
            last.map_or(start, |index| index + 1)
        } else {
            end
        };
        let apart = client.seen[last..end]
            .iter()
            .flat_map(|seen| apart(&seen.what))
            .collect();
        segments.push(Segment {
            ring,
            next: next.map(|(_, ring)| *ring),
            events: start..last,
            apart,
        });
    }
    segments
}

/// Whether the client observed the end of this ring, or the run converged in it.
pub(super) fn is_closed(history: &History, client: &ClientHistory, segment: &Segment) -> bool {
    segment.next.is_some() || history.settled && client.fate == Fate::Alive
}

/// Whether a new ring caused this event. That includes a process that ended while its node was in
/// another ring. A process that ended in the last moment of the old ring looks the same; it is
/// assigned to the new ring for all clients alike.
fn came_with_ring(what: &What) -> bool {
    match what {
        What::View { joined, left, .. } => {
            let ring_made = |reason: &Reason| matches!(reason, Reason::NodeDown | Reason::NodeUp);
            joined
                .iter()
                .chain(left)
                .any(|(_, reason)| ring_made(reason))
                || joined.is_empty() && left.iter().all(|(_, reason)| *reason == Reason::ProcDown)
        }
        // A client's own requests have no order relative to its notifications.
        What::Submitted(_) | What::LeaveAsked | What::JoinAccepted => true,
        What::Totem { .. } | What::Delivered { .. } => false,
    }
}

fn apart(what: &What) -> Vec<u32> {
    match what {
        What::View { joined, left, .. } => joined
            .iter()
            .chain(left)
            .filter(|(_, reason)| matches!(reason, Reason::NodeDown | Reason::NodeUp))
            .map(|(process, _)| process.node)
            .collect(),
        _ => Vec::new(),
    }
}
