//! The times in which a node had no connection to a peer, and what they show.
//!
//! The loss of a peer is a timeout, and proves little: its daemon, its machine or the network may
//! have failed. So there are only three cases:
//!
//! 1. It began and ended with faults that were observed directly. Then it adds nothing.
//! 2. It began with such a fault, and has outlasted all of them. Then no cause is named.
//! 3. It began without one. Then it is reported as the daemon saw it. The network is named only if
//!    the peer has recorded such a loss, too, and so was running.

use std::collections::BTreeSet;

use api::{Event, EventKind, PeerLoss};

use crate::{
    cause::Cause,
    periods::Periods,
    symptom::Symptom,
    time::{Delta, End, RECONNECT, SLACK, Time},
    timeline::{Row, Span, Timeline, heard, is_refused},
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
    /// The node's daemon has ended meanwhile, so the fault may have lasted beyond `end`.
    pub(crate) is_cut_short: bool,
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
            is_cut_short: false,
            cause: None,
            event: None,
        }
    }

    /// Whether the times bear out the direction that the daemon has named. It judges by the last
    /// link that fails, and by the moment of the timeout.
    fn shows_direction(&self, timeline: &Timeline<'_>) -> bool {
        match self.cause {
            // Packets may have arrived on another link until the end.
            Some(PeerLoss::Silent) if self.start < self.seen => {
                self.seen - self.start >= timeline.timeout / 4
            }
            // After a cut of both directions, the peer's packets arrive before its first answer.
            Some(PeerLoss::OneWay) => self.end > End::At(self.seen + SLACK),
            _ => true,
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
    let mut losses: Vec<Loss<'a>> = Vec::new();
    let mut ends = BTreeSet::new();
    for span in timeline.spans(EventKind::PeerDown) {
        let Span { row, about, .. } = span;
        // A new cause for a peer that is already lost may have begun at any time since then.
        let is_continued = ends.contains(&(row.node, about, End::At(row.at)));
        ends.insert((row.node, about, span.end));
        losses.push(Loss {
            start: if is_continued { row.at } else { row.began() },
            is_cut_short: span.is_cut_short,
            cause: cause_of(timeline, &span),
            event: Some(row.event),
            ..Loss::new(row.node, about, row.at, span.end)
        });
    }
    losses.retain(|loss| loss.end.is_open() || loss.cause != Some(PeerLoss::Reconfigured));
    for run in timeline.logs.keys().flat_map(|node| timeline.runs(*node)) {
        // The first count of the votes tells whom a new daemon has missed. A node that was not
        // listed then is not among them.
        let Some((count, why)) = run
            .rows
            .iter()
            .find_map(|row| Some((row, row.what.quorum()?)))
        else {
            continue;
        };
        let was_listed = |peer: &&u32| {
            timeline.peer(count.node, **peer).is_some()
                || run.rows.iter().any(|row| row.removes(**peer))
        };
        for &peer in why.absent.iter().filter(was_listed) {
            let is_change = |row: &&Row<'_>| {
                row.is(EventKind::PeerUp, peer)
                    || row.is(EventKind::PeerDown, peer)
                    || row.removes(peer)
            };
            let change = run.rows.iter().find(is_change);
            let end = change.map_or(run.end, |row| End::At(row.at));
            if peer != count.node && End::At(count.at) < end {
                losses.push(Loss {
                    is_cut_short: change.is_none() && !end.is_open(),
                    ..Loss::new(count.node, peer, count.at, end)
                });
            }
        }
    }
    losses
}

/// A daemon first sees a timeout, and may then find that small packets still pass. If it finds that
/// only much later, the timeout may have had another cause.
fn cause_of(timeline: &Timeline<'_>, span: &Span<'_>) -> Option<PeerLoss> {
    let narrow = Some(PeerLoss::BaseSizeLost);
    let explains = |later: &Row<'_>| {
        later.is(EventKind::PeerDown, span.about)
            && later.peer_loss() == narrow
            && later.at - span.row.at <= timeline.settling()
    };
    match span.row.peer_loss() {
        Some(PeerLoss::OneWay) if timeline.rows_during(span).any(explains) => narrow,
        cause => cause,
    }
}

/// What the losses show beyond the `known` faults.
pub(crate) fn symptoms<'a>(
    timeline: &Timeline<'a>,
    losses: &[Loss<'a>],
    known: &[Symptom<'a>],
) -> Vec<Symptom<'a>> {
    let mut symptoms = Vec::new();
    let mut unexplained = Vec::new();
    let known = Symptom::index(known);
    for loss in losses {
        let faults = faults_during(timeline, loss, &known);
        let came_first = |fault: &&Symptom<'_>| match fault.cause {
            // A node that is fenced after a cut ends later than its last packet.
            Cause::Crashed | Cause::LogEnds | Cause::Rebooted | Cause::Restarted => {
                fault.start <= loss.start + SLACK
            }
            // A fault of the host, or a rejected packet, may be noticed after the loss.
            _ => fault.start <= loss.seen + RECONNECT,
        };
        if faults.iter().any(came_first) {
            symptoms.extend(outlasting(timeline, loss, &faults));
        } else {
            unexplained.push(*loss);
        }
    }
    let index = Periods::new(&unexplained, |loss| (loss.start, loss.end));
    for loss in &unexplained {
        let meanwhile = index.during(loss.start, loss.end);
        symptoms.extend(as_observed(timeline, loss, &meanwhile));
    }
    // After a start or another fault, the nodes need some time to connect.
    symptoms
        .retain(|it| it.event.is_some() || timeline.lasted(it.start, it.end) > timeline.settling());
    symptoms
}

/// The faults that rule out a connection at some time of a loss, or just before it.
fn faults_during<'a>(
    timeline: &Timeline<'_>,
    loss: &Loss<'_>,
    known: &Periods<&'a Symptom<'a>>,
) -> Vec<&'a Symptom<'a>> {
    let mut faults: Vec<_> = known
        .during(loss.start - RECONNECT, loss.end + SLACK)
        .into_iter()
        .filter(|it| it.separates() && it.is_between(loss.node, loss.peer))
        // Packets that were rejected while the peer was reachable came from another machine.
        .filter(|it| {
            it.cause != Cause::Rejected || loss.event.is_none() || it.start >= loss.start - SLACK
        })
        .collect();
    // A fault of one link explains the loss only if all others had failed by then, too.
    let peer = timeline.peer(loss.node, loss.peer);
    let early = faults.iter().filter(|it| it.start <= loss.seen + RECONNECT);
    let links: BTreeSet<u8> = early.filter_map(|fault| fault.link).collect();
    if links.len() < peer.map_or(1, |peer| peer.links.len()) {
        faults.retain(|fault| fault.link.is_none());
    }
    faults.sort_by_key(|fault| fault.start);
    faults
}

/// The rest of a loss after the last of its faults has ended.
fn outlasting<'a>(
    timeline: &Timeline<'_>,
    loss: &Loss<'a>,
    faults: &[&Symptom<'_>],
) -> Option<Symptom<'a>> {
    let start = faults
        .iter()
        .map(|fault| fault.end)
        .max()?
        .time()?
        .max(loss.start);
    let events = faults.iter().filter_map(|fault| fault.event);
    let reports = Vec::from_iter(events.map(|event| timeline.names.quote(event)));
    Some(Symptom {
        to: loss.node,
        may_have_lasted: loss.is_cut_short,
        remark: (!reports.is_empty()).then(|| reports.join("; then ")),
        ..Symptom::new(Cause::NotConnected, loss.peer, start, loss.end)
    })
}

/// One of the `losses` that no known fault has begun.
fn as_observed<'a>(
    timeline: &Timeline<'a>,
    loss: &Loss<'a>,
    losses: &[&Loss<'a>],
) -> Option<Symptom<'a>> {
    let symptom = timeout(timeline, loss);
    let is_mirror = |other: &&Loss<'_>| {
        (other.node, other.peer) == (loss.peer, loss.node)
            && other.cause.is_some() == loss.cause.is_some()
            && End::At(other.start.max(loss.start)) < other.end.min(loss.end)
    };
    let shows_direction = loss.shows_direction(timeline);
    match losses.iter().copied().find(is_mirror) {
        Some(mirror) if partial(loss.cause).is_none() || !shows_direction => Some(Symptom {
            cause: Cause::Disconnected,
            start: loss.start.max(mirror.start),
            end: loss.end.min(mirror.end),
            may_have_lasted: if mirror.end < loss.end {
                mirror.is_cut_short
            } else {
                loss.is_cut_short
            },
            ..symptom
        }),
        // The peer may simply have started later than this node.
        None if loss.cause.is_none() && !loss.end.is_open() => None,
        None if !shows_direction => Some(Symptom {
            cause: Cause::NotConnected,
            ..symptom.on_path(loss.peer, loss.node)
        }),
        _ => Some(symptom),
    }
}

/// A loss as its node has seen it.
fn timeout<'a>(timeline: &Timeline<'_>, loss: &Loss<'a>) -> Symptom<'a> {
    let is_port_closed = match timeline.state(loss.node) {
        Some(state) if loss.end.is_open() => is_refused(state, loss.peer),
        _ => loss.cause == Some(PeerLoss::Unreachable),
    };
    let (cause, from, to) = match partial(loss.cause) {
        Some(cause) => (cause, loss.node, loss.peer),
        None if is_port_closed => (Cause::PortClosed, loss.peer, loss.node),
        None => (Cause::Silent, loss.peer, loss.node),
    };
    Symptom {
        to,
        event: loss.event,
        may_have_lasted: loss.is_cut_short,
        ..Symptom::new(cause, from, loss.start, loss.end)
    }
}

/// The peers that are lost now, by the present states, unless a `known` fault explains that.
pub(crate) fn present<'a>(timeline: &Timeline<'a>, known: &[Symptom<'a>]) -> Vec<Symptom<'a>> {
    let mut symptoms = Vec::new();
    let known = Symptom::index(known);
    for state in timeline.states() {
        for (&id, peer) in state.nodes.iter().filter(|(_, it)| it.run.is_none()) {
            let loss = Loss {
                cause: peer.down,
                ..Loss::new(state.node, id, timeline.now, End::Open)
            };
            let is_old =
                |link: &api::Link| Delta::millis(link.changed_ms_ago) > timeline.settling();
            let is_due = peer.down.is_some() || peer.links.iter().any(is_old);
            // If packets of a silent peer arrive again, the daemon will soon have a connection, or
            // report why it has none.
            let is_heard =
                heard(state, id).is_some_and(|ago| ago < timeline.timeout.min(RECONNECT));
            let is_returning = is_heard && partial(peer.down).is_none();
            if is_due
                && !is_returning
                && !peer.is_removed
                && faults_during(timeline, &loss, &known).is_empty()
            {
                symptoms.push(timeout(timeline, &loss));
            }
        }
    }
    symptoms
}
