//! Which symptom explains or hides which.

use api::RejectCause;

use crate::{
    cause::{Cause, Class},
    symptom::{Detail, Symptom},
    time::{Delta, End, RECONNECT},
    timeline::Timeline,
};

/// A fault whose end is noticed after a pause is known only until that pause.
pub(crate) fn end_at_pauses(timeline: &Timeline<'_>, symptoms: &mut [Symptom<'_>]) {
    let mut pauses = symptoms.to_vec();
    pauses.retain(|symptom| symptom.cause == Cause::Paused);
    for symptom in symptoms.iter_mut().filter(|symptom| !symptom.is_outage()) {
        let End::At(end) = symptom.end else { continue };
        let seen = match symptom.cause {
            Cause::LinkDown => symptom.start + timeline.link_timeout(),
            _ => symptom.start,
        };
        // A host sees the repair of its own interface whether or not the peer runs.
        let needs_peer = symptom.cause.class() != Class::HostNetwork;
        let hides = |pause: &&Symptom<'_>| {
            let is_observer = pause.from == symptom.from || needs_peer && pause.from == symptom.to;
            is_observer && pause.start > seen && pause.covers(end, RECONNECT)
        };
        if let Some(pause) = pauses.iter().find(hides) {
            symptom.end = End::At(end.min(pause.start));
        }
    }
}

/// Whether `symptom` is a mere consequence of one of the `others`.
pub(crate) fn is_explained(
    timeline: &Timeline<'_>,
    symptom: &Symptom<'_>,
    others: &[Symptom<'_>],
) -> bool {
    others.iter().any(|it| explains(timeline, it, symptom))
}

fn explains(timeline: &Timeline<'_>, other: &Symptom<'_>, symptom: &Symptom<'_>) -> bool {
    use Cause::*;
    let near = RECONNECT + timeline.timeout * 2;
    let measured = Delta::of(api::LOSS_WINDOW);
    if symptom.end + measured + near < End::At(other.start)
        || other.end + near < End::At(symptom.start)
    {
        return false;
    }
    let is_same_link = other.link.is_none() || symptom.link.is_none() || other.link == symptom.link;
    let is_on_path = is_same_link && other.is_between(symptom.from, symptom.to);
    let cuts_path = is_on_path && other.separates();
    let is_short = timeline.lasted(symptom.start, symptom.end) < near;
    let overlaps = End::At(other.start) < symptom.end && End::At(symptom.start) < other.end;
    let lasts_as_long = symptom.end <= other.end + near;
    // The consequence, its cause, and the condition. The first row that matches decides.
    match (symptom.cause, other.cause) {
        (Rejected, Duplicate) => {
            other.from == symptom.from
                && symptom.detail == Detail::Rejected(RejectCause::OtherAddress)
        }
        (OneWay, PathMtu) | (Disconnected | Silent, OneWay | PathMtu) => {
            cuts_path && overlaps && (other.end.is_open() || !symptom.end.is_open())
        }
        // Not every rejection is recorded, so a node that is rejected by some may be by the others
        // that it has never reached.
        (Disconnected, Rejected) => {
            symptom.event.is_none() && other.involves(symptom.to) && overlaps
        }
        (AddressTaken, PacketFilter) => is_on_path && overlaps,
        (Silent, PortClosed) => other.from == symptom.from && overlaps && lasts_as_long,
        // The probes that measure packet loss are that large, too.
        (PacketLoss | Latency | LinkDown | PathMtu, PathMtu) => cuts_path && !symptom.separates(),
        // A peer is poor because its links are.
        (PacketLoss, PacketLoss) => is_on_path && symptom.link.is_none() && other.link.is_some(),
        (OneWay | Disconnected | Silent | LinkDown, PacketLoss) => is_on_path && is_short,
        (LinkDown, _) => cuts_path && overlaps && (is_short || other.link.is_some()),
        // A round trip that spans an interruption measures that.
        (Latency, _) if other.start < symptom.start => {
            cuts_path && other.covers(symptom.start, RECONNECT)
        }
        // Only a fault of a node counts here, because heavy packet loss itself looks like a cut.
        (PacketLoss | Latency, cause) if cause.class() != Class::Cut => {
            cuts_path && overlaps && other.start <= symptom.start + measured
        }
        (PathMtu, PacketLoss) => is_on_path && !symptom.separates(),
        (PathMtu, LinkDown) => is_on_path && !symptom.separates() && is_short,
        (PathMtu, _) => cuts_path && !symptom.separates() && is_short,
        (SelectiveLoss, cause) if cause != SelectiveLoss => {
            cause.can_break_ring() && (other.involves(symptom.from) || other.involves(symptom.to))
        }
        // The device votes for one partition only.
        (DeviceNoVote, _) => {
            other.separates() && other.covers(symptom.start, near) && lasts_as_long
        }
        _ => false,
    }
}
