//! The symptoms of paths between nodes.
//!
//! The loss of a peer proves little: its daemon, its machine or the network may have failed. So the times are taken out in
//! which something else explains it. The rest is a fault of the network only if the peer is known to have been running.

use std::collections::{BTreeMap, BTreeSet};

use api::{Event, EventKind as Kind, NodeState, Quality};

use crate::{
    Cause, Measure,
    symptom::{RECONNECT_MS, SLACK_MS, Symptom},
    timeline::{OPEN, Row, Span, Timeline, is_refused, ms},
};

/// A time in which a node had no connection to a peer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Loss<'a> {
    pub(crate) node: u32,
    pub(crate) peer: u32,
    /// When the fault began at the latest, and when the node noticed it.
    pub(crate) start: i64,
    pub(crate) seen: i64,
    pub(crate) end: i64,
    /// `None`: there was no connection before.
    pub(crate) cause: Option<api::Cause>,
    pub(crate) event: Option<&'a Event>,
}

/// Packet loss below this is not held against a direction.
const LOST_PERCENT_MIN: u32 = 3;

/// One interruption can look like this much packet loss, until the daemon has measured for longer.
const GAP_PERCENT_MAX: u32 = 13;

/// Within this time, a daemon corrects a path MTU that was too low.
const MTU_RETRIED_MS: i64 = 15_000;

/// A daemon measures packet loss for this long before it reports it.
const MEASURED_MS: i64 = 5_000;

/// A path without traffic is probed once in this time for each link of a node to a peer.
const PROBED_MS: i64 = 500;

/// How long a fault can have gone unnoticed, if only a probe shows it. 0: no longer than any other fault.
pub(crate) fn unnoticed(timeline: &Timeline<'_>, cause: Cause) -> i64 {
    let interval = timeline
        .facts
        .members
        .local
        .links()
        .map(|_| PROBED_MS)
        .sum();
    let is_probed = matches!(cause, Cause::OneWay | Cause::LinkDown | Cause::Disconnected);
    if is_probed && interval >= RECONNECT_MS {
        interval
    } else {
        0
    }
}

/// All times without a connection, including those from the start of a run.
pub(crate) fn losses<'a>(timeline: &Timeline<'a>) -> Vec<Loss<'a>> {
    let lost = |node, peer, cause, seen, end| Loss {
        node,
        peer,
        start: seen,
        seen,
        end,
        cause,
        event: None,
    };
    let recorded = |Span { row, about, end }: Span<'a>| Loss {
        start: row.at - row.lasted_ms.map_or(0, ms),
        event: Some(row.event),
        ..lost(row.node, about, row.cause, row.at, end)
    };
    let spans = timeline.spans(Kind::PeerDown, |span, event| {
        span.is_ended_by(&[Kind::PeerUp, Kind::PeerDown], event)
    });
    let mut losses: Vec<Loss<'a>> = spans.into_iter().map(recorded).collect();
    // Some packets have arrived only until the next loss began, which is before it was noticed.
    let starts: BTreeMap<_, _> = losses
        .iter()
        .map(|loss| ((loss.node, loss.peer, loss.seen), loss.start))
        .collect();
    for loss in losses
        .iter_mut()
        .filter(|loss| partial(loss.cause).is_some())
    {
        loss.end = starts
            .get(&(loss.node, loss.peer, loss.end))
            .map_or(loss.end, |next| loss.seen.max(*next));
    }
    for state in timeline.states() {
        for (&peer, known) in state
            .nodes
            .iter()
            .filter(|(_, known)| !known.links.is_empty())
        {
            let mut is_recorded = false;
            for (rows, end) in timeline.runs(state.node) {
                let first = rows.iter().find(|row| {
                    matches!(row.kind, Kind::PeerUp | Kind::PeerDown) && row.nodes == [peer]
                });
                let never = (rows[0].ring.is_none() && first.is_none()).then_some(end);
                let until = first
                    .filter(|first| first.kind == Kind::PeerUp)
                    .map(|up| up.at)
                    .or(never);
                losses.extend(until.map(|until| lost(state.node, peer, None, rows[0].at, until)));
                is_recorded = end == OPEN && (first.is_some() || never.is_some());
            }
            if known.run.is_none() && !is_recorded {
                let ago = known.changed_ms_ago.or(known
                    .links
                    .iter()
                    .map(|link| link.changed_ms_ago)
                    .min());
                losses.push(lost(
                    state.node,
                    peer,
                    known.down,
                    timeline.now - ago.map_or(0, ms),
                    OPEN,
                ));
            }
        }
    }
    // A node that was removed from the configuration is not missed.
    let is_listed = |loss: &Loss<'_>| {
        timeline
            .state(loss.node)
            .is_none_or(|state| state.nodes.contains_key(&loss.peer))
    };
    losses.retain(|loss| loss.cause != Some(api::Cause::Reconfigured) || loss.end == OPEN);
    losses.retain(|loss| loss.end != OPEN || is_listed(loss));
    losses
}

/// Adds the symptoms of paths to those of single nodes, and removes those that others explain.
pub(crate) fn add_symptoms<'a>(
    timeline: &Timeline<'a>,
    losses: &[Loss<'a>],
    present: &[Symptom<'a>],
    symptoms: &mut Vec<Symptom<'a>>,
) {
    symptoms.append(&mut reports(timeline));
    // A fault whose end is noticed after a pause is known only until that pause.
    let pauses: Vec<_> = symptoms
        .iter()
        .filter(|symptom| symptom.cause == Cause::Paused)
        .cloned()
        .collect();
    for symptom in symptoms.iter_mut().filter(|symptom| !symptom.is_outage()) {
        let seen = symptom.start
            + if symptom.cause == Cause::LinkDown {
                timeline.timeout
            } else {
                0
            };
        let hides = |pause: &&Symptom<'_>| {
            let is_observer = pause.from == symptom.from
                || pause.from == symptom.to && symptom.cause > Cause::NoSocket;
            is_observer && pause.start > seen && pause.covers(symptom.end, RECONNECT_MS)
        };
        symptom.end = symptom
            .end
            .min(pauses.iter().find(hides).map_or(OPEN, |pause| pause.start));
    }
    let mut lost = Vec::new();
    for loss in losses {
        let is_explained_now = !obstacles(timeline, loss, present).is_empty();
        for part in unexplained(loss, &obstacles(timeline, loss, symptoms)) {
            if part.end != OPEN || !is_explained_now {
                lost.extend(classify(timeline, part, losses, symptoms));
            }
        }
    }
    symptoms.append(&mut lost);
    let all = symptoms.clone();
    symptoms.retain(|symptom| !all.iter().any(|other| explains(timeline, other, symptom)));
}

/// What daemons have reported about paths, except the loss of a peer.
fn reports<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let until =
        |kind, ends: &[Kind]| timeline.spans(kind, |span, event| span.is_ended_by(ends, event));
    let outward = |cause, span: &Span<'a>| {
        Symptom::of(cause, [span.row.node, span.about], span.row, span.end)
    };
    let mut symptoms = Vec::new();
    for span in until(Kind::Rejected, &[Kind::PeerUp, Kind::Rejected]) {
        let peer = timeline
            .state(span.row.node)
            .and_then(|state| state.nodes.get(&span.about));
        let end = if span.end == OPEN && peer.is_none_or(|peer| peer.rejected.is_none()) {
            span.row.at
        } else {
            span.end
        };
        let symptom = Symptom::of(Cause::Rejected, [span.about, span.row.node], span.row, end);
        // The node with a former key sees just another one.
        let detail = span.row.cause.map(|it| {
            if it == api::Cause::FormerKey {
                api::Cause::OtherKey
            } else {
                it
            }
        });
        symptoms.push(Symptom { detail, ..symptom });
    }
    for span in until(Kind::AddressTaken, &[Kind::PeerUp]) {
        // The report can come before the loss of the peer, or shortly after it.
        let is_its_loss = |row: &Row<'_>| {
            let is_recent = (span.row.at - 2 * timeline.timeout..=span.row.at).contains(&row.at);
            is_recent && row.node == span.row.node && row.nodes == [span.about]
        };
        let lost = timeline
            .rows(Kind::PeerDown)
            .filter(is_its_loss)
            .map(|row| row.at - row.lasted_ms.map_or(0, ms));
        symptoms.push(Symptom {
            start: lost.max().unwrap_or(span.row.at),
            ..outward(Cause::AddressTaken, &span)
        });
    }
    for span in until(Kind::LinkDown, &[Kind::LinkUp, Kind::PeerDown]) {
        // The other links may be about to follow.
        if span.end.min(timeline.now) - span.row.at > timeline.timeout
            || !is_lost_soon(timeline, &span)
        {
            symptoms.push(Symptom {
                start: span.row.at - timeline.timeout,
                ..outward(Cause::LinkDown, &span)
            });
        }
    }
    for span in until(Kind::PathMtu, &[Kind::PathMtu]) {
        let lower = span
            .row
            .mtu_bytes
            .filter(|[before, after]| after < before)
            .map(|[_, after]| Measure::Bytes(after));
        let symptom = Symptom {
            measure: lower,
            ..outward(Cause::PathMtu, &span)
        };
        let links = timeline
            .state(span.row.node)
            .into_iter()
            .flat_map(NodeState::links);
        let mut links =
            links.filter(|(peer, link)| *peer == span.about && Some(link.link) == span.row.link);
        let is_confirmed = span.end.min(timeline.now) - span.row.at > MTU_RETRIED_MS
            || symptom.is_open()
                && links.any(|(peer, link)| is_clean(timeline, [span.row.node, peer], link));
        symptoms.extend((lower.is_some() && is_confirmed).then_some(symptom));
    }
    let instants = |kind| {
        timeline
            .spans(kind, |_, _| true)
            .into_iter()
            .map(|span| Span {
                end: span.row.at,
                ..span
            })
    };
    let lossy = until(Kind::Losses, &[Kind::LossesOver, Kind::PeerDown]).into_iter();
    for span in lossy
        .chain(instants(Kind::PeerPoor))
        .chain(instants(Kind::SlowToken))
    {
        // Without redundant links, a report about the peer is one about its link.
        let links = timeline
            .state(span.row.node)
            .and_then(|state| state.nodes.get(&span.about))
            .map(|peer| &peer.links[..]);
        let link = if let Some([only]) = links {
            Some(only.link)
        } else {
            span.row.link
        };
        let measured = if span.row.kind == Kind::Losses {
            MEASURED_MS
        } else {
            timeline.timeout
        };
        let symptom = Symptom {
            start: span.row.at - measured,
            link,
            ..outward(Cause::Latency, &span)
        };
        let rtt = span
            .row
            .lasted_ms
            .map(ms)
            .filter(|_| span.about != span.row.node);
        symptoms.extend(degraded(
            timeline,
            symptom,
            span.row.lost_percent.unwrap_or_default(),
            span.row.kind == Kind::Losses,
            rtt,
        ));
    }
    for row in timeline.rows(Kind::SelectiveLoss) {
        let &[sender, receiver] = &row.nodes[..] else {
            continue;
        };
        symptoms.push(Symptom::of(
            Cause::SelectiveLoss,
            [sender, receiver],
            row,
            row.at,
        ));
    }
    for row in timeline.rows(Kind::Stalled) {
        let paths = row
            .members
            .iter()
            .flat_map(|holder| row.event.nodes.iter().map(|lacking| [*holder, *lacking]));
        symptoms.extend(paths.map(|path| Symptom::of(Cause::SelectiveLoss, path, row, row.at)));
    }
    symptoms
}

/// Whether a link loses no packets, and has not since the last search for its MTU, which would have ended too low.
fn is_clean(timeline: &Timeline<'_>, [node, peer]: [u32; 2], link: &api::Link) -> bool {
    let mut recent = timeline.logs[&node]
        .iter()
        .rev()
        .take_while(|row| timeline.now - row.at < MTU_RETRIED_MS);
    link.is_up
        && link.lost_from_percent.max(link.lost_to_percent) == 0
        && link.quality == Quality::Good
        && !link.is_lossy
        && !recent
            .any(|row| matches!(row.kind, Kind::LossesOver | Kind::LinkUp) && row.nodes == [peer])
}

/// Whether the peer was lost at the end of the span, or may still be.
fn is_lost_soon(timeline: &Timeline<'_>, span: &Span<'_>) -> bool {
    let is_it = |row: Row<'_>| row.node == span.row.node && row.at == span.end;
    span.end == OPEN || timeline.rows(Kind::PeerDown).any(is_it)
}

/// The packet loss in each direction of the path of `latency`, or else that symptom if the round trip is long.
fn degraded<'a>(
    timeline: &Timeline<'_>,
    latency: Symptom<'a>,
    lost: [u32; 2],
    is_proven: bool,
    rtt: Option<i64>,
) -> Vec<Symptom<'a>> {
    let directions = [(latency.to, latency.from), (latency.from, latency.to)]
        .into_iter()
        .zip(lost);
    let lossy = directions
        .filter(|(_, percent)| {
            *percent
                >= if is_proven {
                    LOST_PERCENT_MIN
                } else {
                    GAP_PERCENT_MAX
                }
        })
        .map(|((from, to), percent)| Symptom {
            cause: Cause::PacketLoss,
            from,
            to,
            measure: Some(Measure::Percent(percent)),
            ..latency.clone()
        });
    let lossy: Vec<_> = lossy.collect();
    if lossy.is_empty() && rtt.is_some_and(|rtt| rtt >= timeline.timeout / 8) {
        vec![latency]
    } else {
        lossy
    }
}

/// The symptoms of paths in the present states.
pub(crate) fn present<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let mut symptoms = Vec::new();
    let links = || {
        timeline
            .states()
            .flat_map(NodeState::links)
            .map(|(_, link)| link)
    };
    let widest: BTreeMap<u8, usize> = links()
        .filter_map(|link| Some((link.link, link.mtu_bytes?)))
        .collect::<BTreeSet<_>>()
        .into_iter()
        .collect();
    for state in timeline.states() {
        for (&id, peer) in &state.nodes {
            let new = |cause, path| Symptom::new(cause, path, timeline.now, OPEN);
            symptoms.extend(peer.rejected.as_ref().map(|rejected| Symptom {
                detail: Some(rejected.cause),
                remark: Some(rejected.text.clone()),
                ..new(Cause::Rejected, [id, state.node])
            }));
            let connected = peer.changed_ms_ago.map_or(OPEN, ms);
            for link in peer.links.iter().filter(|_| peer.run.is_some()) {
                let on_link = |cause| Symptom {
                    link: Some(link.link),
                    ..new(cause, [state.node, id])
                };
                // Links come up one after the other, and the search for their MTU takes time.
                let is_settled = connected.min(ms(link.changed_ms_ago))
                    > RECONNECT_MS.max(timeline.timeout + SLACK_MS);
                if !link.is_up {
                    symptoms.extend(is_settled.then(|| on_link(Cause::LinkDown)));
                } else if link.is_lossy || link.quality == Quality::Poor {
                    let (lost, rtt) = (
                        [link.lost_from_percent, link.lost_to_percent],
                        link.rtt_us.map(|us| ms(us / 1_000)),
                    );
                    symptoms.extend(degraded(
                        timeline,
                        on_link(Cause::Latency),
                        lost,
                        link.is_lossy,
                        rtt,
                    ));
                }
                let is_narrow = link.mtu_bytes < widest.get(&link.link).copied();
                if is_narrow && is_settled && is_clean(timeline, [state.node, id], link) {
                    symptoms.push(Symptom {
                        measure: link.mtu_bytes.map(Measure::Bytes),
                        ..on_link(Cause::PathMtu)
                    });
                }
            }
        }
    }
    symptoms
}

/// The symptoms that rule out a connection during a loss, by their start.
fn obstacles(
    timeline: &Timeline<'_>,
    loss: &Loss<'_>,
    symptoms: &[Symptom<'_>],
) -> Vec<(i64, i64, Cause)> {
    let is_then = |symptom: &&Symptom<'_>| {
        // A session that a pause has broken, or that a new run replaces, ends a little later.
        let is_late = matches!(symptom.cause, Cause::Paused | Cause::Awaited)
            || loss.cause == Some(api::Cause::Restarted);
        // Packets that were rejected while the peer was reachable came from another machine.
        (symptom.cause != Cause::Rejected || symptom.start >= loss.start - SLACK_MS)
            && symptom.start - SLACK_MS <= loss.end
            && loss.start <= symptom.end + if is_late { RECONNECT_MS } else { SLACK_MS }
    };
    let near = || {
        symptoms
            .iter()
            .filter(|symptom| symptom.separates() && symptom.is_between([loss.node, loss.peer]))
            .filter(is_then)
    };
    // A fault of one link explains the loss only together with faults of all others.
    let links = timeline
        .state(loss.node)
        .and_then(|state| state.nodes.get(&loss.peer))
        .map_or(1, |peer| peer.links.len());
    let are_all_links = near()
        .filter_map(|symptom| symptom.link)
        .collect::<BTreeSet<_>>()
        .len()
        >= links;
    let mut found: Vec<_> = near()
        .filter(|symptom| symptom.link.is_none() || are_all_links)
        .collect();
    if are_all_links && links > 1 {
        let last = found
            .iter()
            .filter(|symptom| symptom.link.is_some())
            .map(|symptom| symptom.start)
            .max();
        found.retain(|symptom| symptom.link.is_none() || Some(symptom.start) == last);
    }
    let mut found: Vec<_> = found
        .into_iter()
        .map(|symptom| (symptom.start, symptom.end, symptom.cause))
        .collect();
    found.sort_unstable();
    found
}

/// The parts of a loss that the obstacles do not explain.
fn unexplained<'a>(loss: &Loss<'a>, obstacles: &[(i64, i64, Cause)]) -> Vec<Loss<'a>> {
    let (mut parts, mut rest) = (Vec::new(), *loss);
    for &(start, end, cause) in obstacles {
        let is_pause = matches!(cause, Cause::Paused | Cause::Awaited);
        let is_later = match cause {
            Cause::Paused | Cause::Awaited | Cause::Stopped | Cause::Exited => {
                start - SLACK_MS > rest.seen
            }
            // A node that was fenced has recorded the cut before its end.
            Cause::Crashed | Cause::Rebooted | Cause::Restarted => start - SLACK_MS > rest.start,
            // The host's faults and rejected packets are noticed later than the loss that they cause.
            _ => start - RECONNECT_MS > rest.seen,
        };
        if is_later && is_pause && end + RECONNECT_MS < rest.end {
            continue;
        }
        parts.extend(is_later.then_some(Loss { end: start, ..rest }));
        let start = end.max(rest.start);
        rest = Loss {
            start,
            seen: start,
            cause: rest.cause.map(|cause| {
                if partial(Some(cause)).is_some() {
                    cause
                } else {
                    api::Cause::Silent
                }
            }),
            event: None,
            ..rest
        };
    }
    parts.extend((rest.start < rest.end).then_some(rest));
    parts
}

/// The fault of a path on which some packets still arrive.
pub(crate) const fn partial(cause: Option<api::Cause>) -> Option<Cause> {
    match cause {
        Some(api::Cause::OneWay) => Some(Cause::OneWay),
        Some(api::Cause::BaseSizeLost) => Some(Cause::PathMtu),
        _ => None,
    }
}

/// What an unexplained loss shows.
fn classify<'a>(
    timeline: &Timeline<'a>,
    mut loss: Loss<'a>,
    losses: &[Loss<'a>],
    known: &[Symptom<'a>],
) -> Option<Symptom<'a>> {
    let (outward, inward) = ([loss.node, loss.peer], [loss.peer, loss.node]);
    let symptom = |cause, path, loss: &Loss<'a>| Symptom {
        event: loss.event,
        ..Symptom::new(cause, path, loss.start, loss.end)
    };
    let is_brief = |loss: &Loss<'_>| {
        loss.event.is_none()
            && loss.end.min(timeline.now) - loss.start <= RECONNECT_MS + timeline.timeout
    };
    if let Some(cause) = partial(loss.cause) {
        (!is_brief(&loss)).then(|| symptom(cause, outward, &loss))
    } else if let Some(since) = running_since(timeline, &loss, losses, known) {
        if since > loss.seen {
            (loss.start, loss.event) = (since, None);
        }
        (!is_brief(&loss)).then(|| symptom(Cause::Disconnected, inward, &loss))
    } else {
        let state = timeline.state(loss.node).filter(|_| loss.end == OPEN);
        let was_closed = loss.cause == Some(api::Cause::Unreachable);
        let is_closed = state.map_or(was_closed, |state| is_refused(state, loss.peer));
        let cause = if is_closed {
            Cause::PortClosed
        } else {
            Cause::Silent
        };
        (!is_brief(&loss) && (loss.cause.is_some() || loss.end == OPEN))
            .then(|| symptom(cause, inward, &loss))
    }
}

/// Since when the lost peer was certainly running, until the end of the loss: by its own events, or because another node has
/// kept its connection to it.
fn running_since(
    timeline: &Timeline<'_>,
    loss: &Loss<'_>,
    losses: &[Loss<'_>],
    known: &[Symptom<'_>],
) -> Option<i64> {
    let end = loss.end.min(timeline.now);
    let watches_since = |node| {
        let state = timeline
            .state(node)
            .filter(|_| !timeline.may_be_frozen(node, loss.start, end))?;
        let before_first = if state.events_omitted { OPEN } else { -OPEN };
        let run = timeline
            .runs(node)
            .enumerate()
            .filter(|(_, (rows, _))| rows[0].at < end)
            .last();
        let Some((index, (rows, until))) = run else {
            let is_older = timeline
                .runs(node)
                .next()
                .is_none_or(|(rows, _)| rows[0].ring.is_some());
            return is_older
                .then_some(before_first)
                .filter(|since| *since < end);
        };
        let since = if index == 0 && rows[0].ring.is_some() {
            rows[0].at.min(before_first)
        } else {
            rows[0].at
        };
        (until >= end || node == loss.peer && until >= loss.seen - SLACK_MS).then_some(since)
    };
    if timeline.logs.contains_key(&loss.peer) {
        return watches_since(loss.peer)
            .filter(|since| *since <= loss.seen || *since < end - RECONNECT_MS);
    }
    let witness = |node: u32| {
        let lost = losses
            .iter()
            .filter(|other| (other.node, other.peer) == (node, loss.peer) && other.start < end);
        // A node that is paused, or whose link is poor, notices a silence late.
        let doubts = known
            .iter()
            .filter(|other| other.is_between([node, loss.peer]) && other.start < end);
        let doubts = doubts
            .filter(|other| other.is_outage() || other.cause == Cause::PacketLoss)
            .map(|other| other.end);
        let since = lost
            .map(|other| other.end)
            .chain(doubts)
            .fold(watches_since(node)?, i64::max);
        let peer = timeline.state(node)?.nodes.get(&loss.peer)?;
        (end - since.max(loss.seen) >= timeline.timeout * if peer.is_poor { 5 } else { 2 })
            .then_some(since)
    };
    timeline
        .logs
        .keys()
        .copied()
        .filter(|node| *node != loss.node)
        .filter_map(witness)
        .min()
}

/// Whether `symptom` is a mere consequence of `other`.
pub(crate) fn explains(
    timeline: &Timeline<'_>,
    other: &Symptom<'_>,
    symptom: &Symptom<'_>,
) -> bool {
    use Cause::{
        DeviceNoVote, Disconnected, Duplicate, Latency, LinkDown, OneWay, PacketLoss, PathMtu,
        Rejected, SelectiveLoss, Silent,
    };
    let near = RECONNECT_MS + 2 * timeline.timeout;
    if other.start - MEASURED_MS - near > symptom.end || other.end + near < symptom.start {
        return false;
    }
    let is_same_link = other.link.is_none() || symptom.link.is_none() || other.link == symptom.link;
    let is_on_path = is_same_link && other.is_between([symptom.from, symptom.to]);
    let is_short = symptom.end.min(timeline.now) - symptom.start < near;
    let overlaps = other.start < symptom.end && symptom.start < other.end;
    match (symptom.cause, other.cause) {
        (Rejected, Duplicate) => {
            other.from == symptom.from && symptom.detail == Some(api::Cause::OtherAddress)
        }
        (OneWay, PathMtu) | (Disconnected | Silent, OneWay | PathMtu) => {
            is_on_path && other.separates() && overlaps && (other.is_open() || !symptom.is_open())
        }
        // Not every rejection is recorded, so a node that is rejected by some may be by the others that it has never reached.
        (Disconnected, Rejected) => {
            symptom.event.is_none() && other.involves(symptom.to) && overlaps
        }
        (Cause::AddressTaken, Cause::PacketFilter) => is_on_path && overlaps,
        (Silent, Cause::PortClosed) => {
            other.from == symptom.from && overlaps && other.end >= symptom.end - near
        }
        // The probes that measure packet loss are that large, too.
        (PacketLoss | Latency | LinkDown | PathMtu, PathMtu) => {
            is_on_path && other.separates() && !symptom.separates()
        }
        // A peer is poor because its links are.
        (PacketLoss, PacketLoss) => is_on_path && symptom.link.is_none() && other.link.is_some(),
        (OneWay | Disconnected | Silent | LinkDown, PacketLoss) => is_on_path && is_short,
        (LinkDown, _) => {
            is_on_path && other.separates() && overlaps && (is_short || other.link.is_some())
        }
        // A round trip that spans an interruption measures that.
        (Latency, _) if other.separates() && other.start < symptom.start => {
            is_on_path && other.covers(symptom.start, RECONNECT_MS)
        }
        (PacketLoss | Latency, _) => {
            is_on_path
                && other.separates()
                && other.cause < Rejected
                && overlaps
                && other.start <= symptom.start + MEASURED_MS
        }
        (PathMtu, PacketLoss) => is_on_path && !symptom.separates(),
        (PathMtu, _) => {
            is_on_path
                && symptom.measure.is_some()
                && is_short
                && (other.separates() || other.cause == LinkDown)
        }
        (SelectiveLoss, cause) => {
            (other.involves(symptom.from) || other.involves(symptom.to))
                && (Cause::Interface..=Silent).contains(&cause)
                && cause != SelectiveLoss
        }
        // The device votes for one partition only.
        (DeviceNoVote, _) => {
            other.separates()
                && other.covers(symptom.start, near)
                && symptom.end <= other.end + near
        }
        _ => false,
    }
}
