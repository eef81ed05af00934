//! The times in which a node had no connection to a peer, and what they show.
//!
//! The loss of a peer proves little: its daemon, its machine or the network may have failed. So the
//! times are taken out in which something else explains it. The rest is a fault of the network only
//! if the peer is known to have been running.

use std::collections::{BTreeMap, BTreeSet};

use api::{Event, EventKind, PeerLoss};

use crate::{
    cause::{Cause, Class},
    symptom::Symptom,
    time::{Delta, End, RECONNECT, SLACK, Time},
    timeline::{Row, Timeline, heard, is_refused},
};

/// A time in which a node had no connection to a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss<'a> {
    pub(crate) node: u32,
    pub(crate) peer: u32,
    /// When the fault began at the latest, and when the node noticed it.
    pub(crate) start: Time,
    pub(crate) seen: Time,
    pub(crate) end: End,
    /// `None`: there was no connection before.
    pub(crate) cause: Option<PeerLoss>,
    pub(crate) event: Option<&'a Event>,
}

impl Loss<'_> {
    const fn new(node: u32, peer: u32, seen: Time, end: End) -> Self {
        Self {
            node,
            peer,
            start: seen,
            seen,
            end,
            cause: None,
            event: None,
        }
    }
}

/// The fault of a path on which some packets still arrive.
pub(crate) const fn partial(cause: Option<PeerLoss>) -> Option<Cause> {
    match cause {
        Some(PeerLoss::OneWay) => Some(Cause::OneWay),
        Some(PeerLoss::BaseSizeLost) => Some(Cause::PathMtu),
        _ => None,
    }
}

/// All times without a connection, including those from the start of a run.
pub(crate) fn find<'a>(timeline: &Timeline<'a>) -> Vec<Loss<'a>> {
    let mut losses = recorded(timeline);
    for state in timeline.states() {
        for (&id, peer) in state.nodes.iter().filter(|(_, it)| !it.links.is_empty()) {
            losses.extend(unrecorded(timeline, state.node, id, peer));
        }
    }
    // A node that was removed from the configuration is not missed.
    losses.retain(|loss| match loss.end {
        End::At(_) => loss.cause != Some(PeerLoss::Reconfigured),
        End::Open => timeline.peer(loss.node, loss.peer).is_some(),
    });
    losses
}

fn recorded<'a>(timeline: &Timeline<'a>) -> Vec<Loss<'a>> {
    let mut losses = Vec::new();
    let mut starts = BTreeMap::new();
    for span in timeline.spans(EventKind::PeerDown) {
        let loss = Loss {
            start: span.row.began(),
            cause: span.row.peer_loss(),
            event: Some(span.row.event),
            ..Loss::new(span.row.node, span.about, span.row.at, span.end)
        };
        starts.insert((loss.node, loss.peer, End::At(loss.seen)), loss.start);
        losses.push(loss);
    }
    // Some packets have arrived only until the next loss began, which is before it was noticed.
    for loss in losses.iter_mut().filter(|it| partial(it.cause).is_some()) {
        if let Some(&next) = starts.get(&(loss.node, loss.peer, loss.end)) {
            loss.end = End::At(loss.seen.max(next));
        }
    }
    losses
}

/// The times before the first connection of each run, and a present loss whose event is missing.
fn unrecorded<'a>(timeline: &Timeline<'a>, node: u32, id: u32, peer: &api::Node) -> Vec<Loss<'a>> {
    let is_change =
        |row: &&Row<'_>| row.is(EventKind::PeerUp, id) || row.is(EventKind::PeerDown, id);
    let mut losses = Vec::new();
    let mut is_present_known = false;
    for run in timeline.runs(node) {
        let first = run.rows.iter().find(is_change);
        let connected = match first {
            Some(row) if row.kind() == EventKind::PeerUp => Some(End::At(row.at)),
            None if !run.is_truncated => Some(run.end),
            _ => None,
        };
        losses.extend(connected.map(|end| Loss::new(node, id, run.start, end)));
        is_present_known = run.end.is_open() && (first.is_some() || !run.is_truncated);
    }
    if peer.run.is_none() && !is_present_known {
        let link_changed = peer.links.iter().map(|link| link.changed_ms_ago).min();
        let ago = Delta::millis(peer.changed_ms_ago.or(link_changed).unwrap_or(0));
        losses.push(Loss {
            cause: peer.down,
            ..Loss::new(node, id, timeline.now - ago, End::Open)
        });
    }
    losses
}

/// What the losses show that neither the `past` nor the `present` symptoms explain.
pub(crate) fn symptoms<'a>(
    timeline: &Timeline<'a>,
    losses: &[Loss<'a>],
    past: &[Symptom<'a>],
    present: &[Symptom<'a>],
) -> Vec<Symptom<'a>> {
    let mut symptoms = Vec::new();
    for loss in losses {
        let is_explained_now = !explanations(timeline, loss, present).is_empty();
        for part in unexplained(*loss, &explanations(timeline, loss, past)) {
            if !(part.end.is_open() && is_explained_now) {
                symptoms.extend(classify(timeline, part, losses, past));
            }
        }
    }
    symptoms
}

/// The symptoms that rule out a connection during a loss, by their start.
fn explanations<'a>(
    timeline: &Timeline<'_>,
    loss: &Loss<'_>,
    symptoms: &'a [Symptom<'a>],
) -> Vec<&'a Symptom<'a>> {
    let is_then = |it: &&Symptom<'_>| {
        // A session that a pause has broken, or that a new run replaces, ends a little later.
        let is_late = it.cause.class() == Class::Pause || loss.cause == Some(PeerLoss::Restarted);
        let delay = if is_late { RECONNECT } else { SLACK };
        End::At(it.start - SLACK) <= loss.end && End::At(loss.start) <= it.end + delay
    };
    let mut found: Vec<_> = symptoms
        .iter()
        .filter(|symptom| symptom.separates() && symptom.is_between(loss.node, loss.peer))
        .filter(is_then)
        // Packets that were rejected while the peer was reachable came from another machine.
        .filter(|symptom| symptom.cause != Cause::Rejected || symptom.start >= loss.start - SLACK)
        .collect();
    // A fault of one link explains the loss only together with faults of all others.
    let peer = timeline.peer(loss.node, loss.peer);
    let links = peer.map_or(1, |peer| peer.links.len());
    let faulty: BTreeSet<u8> = found.iter().filter_map(|symptom| symptom.link).collect();
    if faulty.len() < links {
        found.retain(|symptom| symptom.link.is_none());
    } else if links > 1 {
        let of_links = found.iter().filter(|symptom| symptom.link.is_some());
        let last = of_links.map(|symptom| symptom.start).max();
        found.retain(|symptom| symptom.link.is_none() || Some(symptom.start) == last);
    }
    found.sort_by_key(|symptom| (symptom.start, symptom.end, symptom.cause));
    found
}

/// The parts of a loss before, between and after its explanations.
fn unexplained<'a>(mut rest: Loss<'a>, explanations: &[&Symptom<'_>]) -> Vec<Loss<'a>> {
    let mut parts = Vec::new();
    for fault in explanations {
        let latest_start = match fault.cause {
            Cause::Paused | Cause::Awaited | Cause::Stopped | Cause::Exited => rest.seen + SLACK,
            // A node that was fenced has recorded the cut before its end.
            Cause::Crashed | Cause::Rebooted | Cause::Restarted => rest.start + SLACK,
            // The host's faults and rejected packets are noticed later than the loss that they
            // cause.
            _ => rest.seen + RECONNECT,
        };
        if fault.start > latest_start {
            // A pause in the middle of a cut does not make two cuts of it.
            if fault.cause.class() == Class::Pause && fault.end + RECONNECT < rest.end {
                continue;
            }
            let end = End::At(fault.start);
            parts.push(Loss { end, ..rest });
        }
        let End::At(end) = fault.end else {
            return parts;
        };
        rest.start = rest.start.max(end);
        rest.seen = rest.start;
        rest.event = None;
        // A crash notice or a closed port says nothing about the time after that fault.
        if rest.cause.is_some() && partial(rest.cause).is_none() {
            rest.cause = Some(PeerLoss::Silent);
        }
    }
    if End::At(rest.start) < rest.end {
        parts.push(rest);
    }
    parts
}

/// What an unexplained loss shows.
fn classify<'a>(
    timeline: &Timeline<'a>,
    loss: Loss<'a>,
    losses: &[Loss<'a>],
    known: &[Symptom<'a>],
) -> Option<Symptom<'a>> {
    let mut symptom = Symptom {
        to: loss.node,
        event: loss.event,
        ..Symptom::new(Cause::Silent, loss.peer, loss.start, loss.end)
    };
    let is_port_closed = match timeline.state(loss.node) {
        Some(state) if loss.end.is_open() => is_refused(state, loss.peer),
        _ => loss.cause == Some(PeerLoss::Unreachable),
    };
    if let Some(cause) = partial(loss.cause) {
        symptom = Symptom { cause, ..symptom }.on_path(loss.node, loss.peer);
    } else if let Some(since) = running_since(timeline, &loss, losses, known) {
        symptom.cause = Cause::Disconnected;
        if since > loss.seen {
            symptom.start = since;
            symptom.event = None;
        }
    } else if loss.cause.is_none() && !loss.end.is_open() {
        // The peer may simply have started later than this node.
        return None;
    } else if is_port_closed {
        symptom.cause = Cause::PortClosed;
    } else if loss.end.is_open() && is_heard(timeline, &loss) {
        // The daemon will soon have a connection, or report why it has none.
        return None;
    }
    // After a start or another fault, the nodes need this long to connect.
    let is_brief = timeline.lasted(symptom.start, symptom.end) <= RECONNECT + timeline.timeout;
    (symptom.event.is_some() || !is_brief).then_some(symptom)
}

/// Whether packets of the lost peer are arriving now.
fn is_heard(timeline: &Timeline<'_>, loss: &Loss<'_>) -> bool {
    let state = timeline.state(loss.node);
    let ago = state.and_then(|state| heard(state, loss.peer));
    ago.is_some_and(|ago| ago < timeline.timeout.min(RECONNECT) && timeline.now - ago > loss.start)
}

/// Since when the lost peer was certainly running, until the end of the loss: by its own events, or
/// because another node has kept its connection to it.
fn running_since(
    timeline: &Timeline<'_>,
    loss: &Loss<'_>,
    losses: &[Loss<'_>],
    known: &[Symptom<'_>],
) -> Option<Time> {
    let end = loss.end.at_most(timeline.now);
    // If the two were never connected, only system clocks may say that both were running.
    let earliest = match loss.cause {
        None => timeline.unconfirmed_before.unwrap_or(Time::MIN),
        Some(_) => Time::MIN,
    };
    if timeline.logs.contains_key(&loss.peer) {
        let since = recording_since(timeline, loss.peer, loss)?.max(earliest);
        return (since <= loss.seen || since < end - RECONNECT).then_some(since);
    }
    let connected_since = |&witness: &u32| {
        let mut since = recording_since(timeline, witness, loss)?.max(earliest);
        for other in losses {
            if other.node == witness && other.peer == loss.peer && other.start < end {
                since = since.max(other.end.time()?);
            }
        }
        // A node that is paused, or whose link is poor, notices a silence late.
        for other in known.iter().filter(|it| it.is_between(witness, loss.peer)) {
            if (other.is_outage() || other.cause == Cause::PacketLoss) && other.start < end {
                since = since.max(other.end.time()?);
            }
        }
        let is_poor = timeline.peer(witness, loss.peer)?.is_poor;
        let noticed_within = timeline.timeout * if is_poor { 5 } else { 2 };
        (end - since.max(loss.seen) >= noticed_within).then_some(since)
    };
    let witnesses = timeline.logs.keys().filter(|node| **node != loss.node);
    witnesses.filter_map(connected_since).min()
}

/// Since when a node has run and recorded its events without a gap, until the end of a loss.
fn recording_since(timeline: &Timeline<'_>, node: u32, loss: &Loss<'_>) -> Option<Time> {
    let end = loss.end.at_most(timeline.now);
    if timeline.may_be_frozen(node, loss.start, end) {
        return None;
    }
    // If no events are omitted, a log that begins in the middle of a run was quiet before.
    let was_running = !timeline.state(node)?.events_omitted
        && timeline.runs(node).next().is_none_or(|it| it.is_truncated);
    let runs = timeline.runs(node).enumerate();
    let Some((index, run)) = runs.filter(|(_, run)| run.start < end).last() else {
        return was_running.then_some(Time::MIN);
    };
    // A peer that was fenced after a cut has run at least until the cut was noticed, or until a first
    // connection was due.
    let noticed = match loss.cause {
        Some(_) => loss.seen - SLACK,
        None => loss.seen + RECONNECT,
    };
    let has_seen_the_loss = node == loss.peer && run.end >= End::At(noticed);
    if run.end < End::At(end) && !has_seen_the_loss {
        None
    } else if index == 0 && was_running {
        Some(Time::MIN)
    } else {
        Some(run.start)
    }
}
