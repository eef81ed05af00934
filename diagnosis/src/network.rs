//! What daemons report about the paths to their peers, except the loss of a peer.

use std::collections::BTreeMap;

use api::{EventKind as Kind, Link, LostPercent, NodeEvent, NodeState, Quality, RejectCause};

use crate::{
    cause::Cause,
    problem::Measure,
    symptom::{Detail, Symptom},
    time::{Delta, End, RECONNECT, SLACK},
    timeline::{Span, Timeline},
};

/// Packet loss below this is not held against a direction.
const LOST_PERCENT_MIN: u32 = 3;

/// One interruption can look like this much packet loss, until the daemon has measured for longer.
const GAP_PERCENT_MAX: u32 = 13;

/// Within this time, a daemon has searched again and corrected a path MTU that was too low.
pub(crate) const MTU_RETRIED: Delta = Delta::seconds(api::MTU_RAISE_INTERVAL.as_secs() * 3 / 2);

/// Such a round trip delays every message noticeably, however long the timeouts are.
const ROUND_TRIP_LONG: Delta = Delta::seconds(1);

/// The figures of a link that a daemon finds lossy or poor.
#[derive(Default)]
struct LinkFigures {
    loss: LostPercent,
    /// The loss has lasted for the whole of [`api::LOSS_WINDOW`].
    is_lasting: bool,
    round_trip: Option<Delta>,
}

/// The symptoms of paths in the events.
pub(crate) fn symptoms<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    let mut symptoms = Vec::new();
    let mut add = |kind, rule: fn(&Timeline<'a>, &Span<'a>) -> Option<Symptom<'a>>| {
        let spans = timeline.spans(kind);
        symptoms.extend(spans.iter().filter_map(|span| rule(timeline, span)));
    };
    add(Kind::Rejected, rejected);
    add(Kind::AddressTaken, |_, span| {
        Some(Symptom::during(Cause::AddressTaken, span))
    });
    add(Kind::LinkDown, link_down);
    add(Kind::PathMtu, lower_mtu);
    for kind in [Kind::Losses, Kind::PeerPoor, Kind::SlowToken] {
        for span in timeline.spans(kind) {
            symptoms.extend(poor_link(timeline, &span));
        }
    }
    let selective = |row, from, to| Symptom::at(Cause::SelectiveLoss, row).on_path(from, to);
    for row in timeline.rows() {
        if let NodeEvent::SelectiveLoss { from, to, .. } = row.what {
            symptoms.push(selective(row, from, to));
        } else if let NodeEvent::Stalled {
            holders, lacking, ..
        } = &row.what
        {
            for &from in holders {
                symptoms.extend(lacking.iter().map(|&to| selective(row, from, to)));
            }
        }
    }
    symptoms
}

fn rejected<'a>(timeline: &Timeline<'a>, span: &Span<'a>) -> Option<Symptom<'a>> {
    let NodeEvent::Rejected { peer, cause, .. } = span.row.what else {
        return None;
    };
    // A new node may start before the others have reloaded their files.
    if cause == RejectCause::NotListed && timeline.peer(span.row.node, peer).is_some() {
        return None;
    }
    let mut symptom = Symptom::during(Cause::Rejected, span).on_path(peer, span.row.node);
    // No event tells that the packets have stopped coming, but the present state does.
    let peer = timeline.peer(span.row.node, peer);
    if span.end.is_open() && peer.is_none_or(|peer| peer.rejected.is_none()) {
        symptom.end = End::At(span.row.at);
        symptom.may_have_lasted = true;
    }
    Some(symptom.with(match cause {
        // The node with a former key sees just another one.
        RejectCause::FormerKey => Detail::Rejected(RejectCause::OtherKey),
        _ => Detail::Rejected(cause),
    }))
}

fn link_down<'a>(timeline: &Timeline<'a>, span: &Span<'a>) -> Option<Symptom<'a>> {
    // When a peer fails, its links go down one after the other. That is no fault of the first one.
    let is_peer_lost = |end| {
        let mut then = timeline.between(span.row.node, end, span.end).iter();
        then.any(|row| row.kind() == Kind::PeerDown)
    };
    let peer = timeline.peer(span.row.node, span.about);
    let lasted = timeline.lasted(span.row.at, span.end);
    let may_be_the_peer = match span.end {
        End::Open => !peer.is_some_and(|peer| peer.links.iter().any(works)),
        // An idle link is noticed up to a third of its timeout later. A paused peer may be back by then.
        End::At(end) => lasted <= timeline.link_timeout() / 2 || is_peer_lost(end),
    };
    if may_be_the_peer && lasted <= timeline.link_timeout() {
        return None;
    }
    Some(Symptom::during(Cause::LinkDown, span).since(span.row.at - timeline.link_timeout()))
}

/// Whether the peer answers over this link. A few missed heartbeats make a link doubtful.
fn works(link: &Link) -> bool {
    link.is_up && link.quality == Quality::Good
}

fn lower_mtu<'a>(timeline: &Timeline<'a>, span: &Span<'a>) -> Option<Symptom<'a>> {
    let Span {
        row, about, end, ..
    } = *span;
    let NodeEvent::PathMtu { mtu, before, .. } = row.what else {
        return None;
    };
    if mtu >= before {
        return None;
    }
    let is_clean_now = timeline.peer(row.node, about).is_some_and(|peer| {
        let mut links = peer.links.iter();
        links.any(|it| Some(it.link) == row.what.link() && is_clean(timeline, row.node, about, it))
    });
    let has_stood = timeline.lasted(row.at, end) > MTU_RETRIED && !was_lossy(timeline, span);
    let is_confirmed = has_stood || end.is_open() && is_clean_now;
    is_confirmed.then(|| Symptom {
        measure: Some(Measure::Bytes(mtu)),
        ..Symptom::during(Cause::PathMtu, span)
    })
}

/// Whether the link of a span was losing packets at its start. A daemon does not repeat that report
/// when it connects again.
fn was_lossy(timeline: &Timeline<'_>, span: &Span<'_>) -> bool {
    let Span { row, about, .. } = *span;
    let report = timeline
        .log(row.node)
        .iter()
        .filter(|it| it.run == row.run && it.at <= row.at && it.what.link() == row.what.link())
        .rfind(|it| it.is(Kind::Losses, about) || it.is(Kind::LossesOver, about));
    report.is_some_and(|report| report.kind() == Kind::Losses)
}

/// Whether a link loses no packets, and has not since the last search for its MTU, which would have
/// ended too low.
fn is_clean(timeline: &Timeline<'_>, node: u32, peer: u32, link: &Link) -> bool {
    let rows = timeline.log(node).iter().rev();
    let mut recent = rows.take_while(|row| timeline.now - row.at < MTU_RETRIED);
    // On a new connection, no loss has been measured yet.
    link.is_up
        && Delta::millis(link.changed_ms_ago) > RECONNECT
        && link.lost_from_percent.max(link.lost_to_percent) == 0
        && link.quality == Quality::Good
        && !link.is_lossy
        && !recent.any(|row| row.is(Kind::LossesOver, peer) || row.is(Kind::LinkUp, peer))
}

fn poor_link<'a>(timeline: &Timeline<'a>, span: &Span<'a>) -> Vec<Symptom<'a>> {
    let Span {
        row, about, end, ..
    } = *span;
    let mut symptom = Symptom::at(Cause::Latency, row)
        .on_path(row.node, about)
        .since(row.at - timeline.timeout);
    let mut figures = LinkFigures::default();
    match row.what {
        NodeEvent::Losses { loss, .. } => {
            symptom.start = row.at - Delta::of(api::LOSS_WINDOW);
            symptom.end = end;
            figures.loss = loss;
            figures.is_lasting = true;
        }
        NodeEvent::PeerPoor { loss, rtt, .. } => {
            figures.loss = loss;
            figures.round_trip = Some(Delta::of(rtt));
            // Packet loss has events of its own for its end.
            if !loss.is_high() {
                symptom.end = end;
            }
        }
        // A slow rotation points at a path only if the daemon has found a member that explains it.
        NodeEvent::SlowToken { rotation, .. } if about != row.node => {
            figures.round_trip = Some(Delta::of(rotation));
        }
        _ => {}
    }
    // Without redundant links, a report about the peer is one about its link.
    if let Some([only]) = timeline.peer(row.node, about).map(|peer| &peer.links[..]) {
        symptom.link = Some(only.link);
    }
    figures.symptoms(timeline, symptom)
}

impl LinkFigures {
    fn of(link: &Link) -> Self {
        Self {
            loss: LostPercent {
                from: link.lost_from_percent,
                to: link.lost_to_percent,
            },
            is_lasting: link.is_lossy,
            round_trip: link.rtt_us.map(|us| Delta::millis(us / 1_000)),
        }
    }

    /// The packet loss in each direction of the path of `latency`, or else that symptom if the
    /// round trip is long.
    fn symptoms<'a>(&self, timeline: &Timeline<'_>, latency: Symptom<'a>) -> Vec<Symptom<'a>> {
        let mut symptoms = Vec::new();
        let mut add = |from, to, percent| {
            if percent >= GAP_PERCENT_MAX || self.is_lasting && percent >= LOST_PERCENT_MIN {
                symptoms.push(Symptom {
                    cause: Cause::PacketLoss,
                    measure: Some(Measure::Percent(percent)),
                    ..latency.clone().on_path(from, to)
                });
            }
        };
        add(latency.to, latency.from, self.loss.from);
        add(latency.from, latency.to, self.loss.to);
        if symptoms.is_empty()
            && let Some(round_trip) = self.round_trip
            && round_trip >= ROUND_TRIP_LONG.min(timeline.timeout / 8)
        {
            symptoms.push(Symptom {
                measure: Some(Measure::time(round_trip)),
                ..latency
            });
        }
        symptoms
    }
}

/// The symptoms of paths in the present states.
pub(crate) fn present<'a>(timeline: &Timeline<'a>) -> Vec<Symptom<'a>> {
    // The largest MTU of any path, by link.
    let mut widest = BTreeMap::new();
    for (_, link) in timeline.states().flat_map(NodeState::links) {
        let mtu = widest.entry(link.link).or_default();
        *mtu = link.mtu_bytes.max(*mtu);
    }
    // Links come up one after the other, and the search for their MTU takes time.
    let is_old = |ago_ms| Delta::millis(ago_ms) > RECONNECT.max(timeline.link_timeout() + SLACK);
    let mut symptoms = Vec::new();
    for state in timeline.states() {
        let new = |cause| Symptom::new(cause, state.node, timeline.now, End::Open);
        for (&id, peer) in &state.nodes {
            symptoms.extend(peer.rejected.as_ref().map(|rejected| Symptom {
                detail: Detail::Rejected(rejected.cause),
                remark: Some(rejected.text.clone()),
                ..new(Cause::Rejected).on_path(id, state.node)
            }));
            if peer.run.is_none() {
                continue;
            }
            for link in &peer.links {
                let on_link = |cause| Symptom {
                    link: Some(link.link),
                    ..new(cause).on_path(state.node, id)
                };
                let is_stable =
                    peer.changed_ms_ago.is_none_or(is_old) && is_old(link.changed_ms_ago);
                let has_failed_alone = peer.links.iter().any(works)
                    && peer
                        .changed_ms_ago
                        .is_none_or(|ago| ago > link.changed_ms_ago);
                if !link.is_up && (is_stable || has_failed_alone) {
                    symptoms.push(on_link(Cause::LinkDown));
                }
                let mut figures = LinkFigures::of(link);
                // The first answers of a connection may have waited for the end of a fault.
                if !is_stable {
                    figures.round_trip = None;
                }
                // An average far below the maximum comes from answers that have waited for a pause.
                let is_late = figures.round_trip >= Some(ROUND_TRIP_LONG)
                    && link.rtt_us >= Some(link.rtt_max_us / 2);
                if link.is_up && (link.is_lossy || link.quality == Quality::Poor || is_late) {
                    symptoms.extend(figures.symptoms(timeline, on_link(Cause::Latency)));
                }
                let is_narrow = link.mtu_bytes < widest[&link.link];
                if is_narrow && is_stable && is_clean(timeline, state.node, id, link) {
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
