//! What happened to the ring and to quorum, and during which incident.

use std::collections::BTreeMap;

use api::{EventKind as Kind, NodeEvent};

use crate::{
    cause::{Cause, Class},
    group::Group,
    periods::Periods,
    problem::{Effect, EffectKind, Incident, Nodes, Problem},
    symptom::Symptom,
    time::{Delta, End, SLACK, Time},
    timeline::{Row, Span, Timeline},
};

/// An [`Effect`] while its parts are added up.
struct Impact {
    kind: EffectKind,
    nodes: Nodes,
    start: Time,
    lasted: Delta,
    is_ongoing: bool,
    /// The log of its witness ends before it does.
    is_cut_short: bool,
    /// The votes that were missing at some time during a loss of quorum.
    absent: Nodes,
    lacks_device: bool,
}

impl Impact {
    const fn new(kind: EffectKind, nodes: Nodes, start: Time) -> Self {
        Self {
            kind,
            nodes,
            start,
            lasted: Delta::ZERO,
            is_ongoing: false,
            is_cut_short: false,
            absent: Nodes::new(),
            lacks_device: false,
        }
    }
}

/// Effects without a known cause are one incident if they follow each other within this time.
const UNEXPLAINED_GAP: Delta = Delta::seconds(30);

/// Adds the effects to the incidents, one for each of the groups, and further incidents for those
/// that have no known cause.
pub(crate) fn add(timeline: &Timeline<'_>, groups: &[Group<'_>], incidents: &mut Vec<Incident>) {
    let mut caused = BTreeMap::<usize, Vec<Span<'_>>>::new();
    let symptoms = Group::index(groups);
    for span in interruptions(timeline, &symptoms) {
        let index = cause(timeline, &symptoms, &span)
            .unwrap_or_else(|| unexplained(timeline, &span, incidents));
        caused.entry(index).or_default().push(span);
    }
    let mut impacts = Vec::new();
    for (index, incident) in incidents.iter().enumerate() {
        let spans = caused.remove(&index).unwrap_or_default();
        impacts.push(add_up(timeline, &incident.problem, &spans));
    }
    add_damping(timeline, incidents, &mut impacts);
    for (group, impacts) in groups.iter().zip(&mut impacts) {
        impacts.extend(outage(timeline, group));
    }
    for (incident, impacts) in incidents.iter_mut().zip(impacts) {
        for impact in join_nodes(impacts) {
            incident.effects.push(word(timeline, incident, impact));
        }
    }
}

/// The times in which a ring lacked a member, or a node had no quorum, by their start.
fn interruptions<'a>(
    timeline: &Timeline<'a>,
    symptoms: &Periods<(usize, &Symptom<'_>)>,
) -> Vec<Span<'a>> {
    let mut spans = timeline.spans(Kind::Ring);
    spans.retain(|span| span.about != span.row.node);
    for mut span in timeline.spans(Kind::QuorumLost) {
        // A paused node records the loss when it resumes, but its lease has expired long before.
        let is_then = |end: Time| (span.row.at - end).abs() < SLACK;
        let then = symptoms.during(span.row.at - SLACK, End::At(span.row.at + SLACK));
        let pause = then.iter().map(|(_, it)| it).find(|it| {
            it.cause == Cause::Paused && it.from == span.about && it.end.time().is_some_and(is_then)
        });
        // If it has had quorum again since, this is another loss.
        let is_gain = |row: &Row<'_>| row.kind() == Kind::QuorumGained && row.at < span.row.at;
        if let Some(pause) = pause
            && let expiry = pause.start + timeline.timeout
            && let since = timeline.between(span.about, expiry, End::At(span.row.at))
            && !since.iter().any(is_gain)
        {
            span.row.at = span.row.at.min(expiry);
        }
        spans.push(span);
    }
    spans.sort_by_key(|span| span.row.at);
    spans
}

/// The index of the group under which a span is listed. Of overlapping faults, that is the last one
/// before it that could cost its nodes a connection or a vote.
fn cause(
    timeline: &Timeline<'_>,
    symptoms: &Periods<(usize, &Symptom<'_>)>,
    span: &Span<'_>,
) -> Option<usize> {
    let Span { row, about, .. } = *span;
    let is_ring = row.kind() == Kind::Ring;
    let mut candidates = Vec::new();
    for (index, it) in symptoms.during(row.at - timeline.settling(), End::At(row.at + SLACK)) {
        let is_device_vote = !is_ring && it.cause.class() == Class::Device;
        if !it.cause.can_break_ring() && !is_device_vote {
            continue;
        }
        // What the next daemon has met is no cause of what the last one had recorded.
        if span.is_cut_short && span.end < End::At(it.start) && it.cause.class() != Class::Exit {
            continue;
        }
        // The end of a daemon that nobody has seen may have come after the span began.
        if !it.is_vague {
            let is_there = !is_ring || it.involves(about) || it.involves(row.node);
            candidates.push((is_there, it.separates() || is_device_vote, it.start, index));
        }
    }
    candidates.into_iter().max().map(|(.., index)| index)
}

/// The index of the incident for a span that no fault explains.
fn unexplained(timeline: &Timeline<'_>, span: &Span<'_>, incidents: &mut Vec<Incident>) -> usize {
    let at = span.row.at;
    let text = "the ring or quorum was lost, and no fault is known that came before it";
    let mut problem = Problem::new(Cause::Unexplained, [], text);
    // Such as a reload, which ends forced quorum.
    let then = timeline.between(span.row.node, at - SLACK, End::At(at + SLACK));
    let events = then.iter().take(4);
    problem.evidence = events.map(|row| timeline.names.quote(row)).collect();
    match incidents.last_mut() {
        Some(last)
            if last.problem.cause == problem.cause
                && End::At(at) <= last.end() + UNEXPLAINED_GAP =>
        {
            last.end_ms = Some(at.0);
        }
        _ => incidents.push(Incident::new(problem, at, End::At(at))),
    }
    incidents.len() - 1
}

/// The total of the spans that a problem has caused, for each node.
fn add_up(timeline: &Timeline<'_>, problem: &Problem, spans: &[Span<'_>]) -> Vec<Impact> {
    // The node that has kept the largest ring tells who was missing. The others have seen the same
    // from outside.
    let mut smallest_ring = BTreeMap::new();
    // If a switch has failed, there may be no other witnesses than the nodes on it.
    let is_shared = problem.cause == Cause::Interface && problem.nodes.len() > 1;
    for Span { row, .. } in spans {
        let is_at_fault =
            problem.peers.is_empty() && problem.nodes.contains(&row.node) && !is_shared;
        if row.kind() == Kind::Ring && !is_at_fault {
            let size = smallest_ring.entry(row.node).or_insert(usize::MAX);
            *size = row.what.members().len().min(*size);
        }
    }
    // Of two halves, one may have been fenced.
    let has_survived = |node: u32| {
        !spans
            .iter()
            .any(|it| it.row.node == node && it.is_cut_short)
    };
    let witnesses = smallest_ring.keys().rev();
    let witness = witnesses.max_by_key(|node| (smallest_ring[node], has_survived(**node)));
    let mut impacts = Vec::new();
    for span in spans {
        let kind = match span.row.kind() {
            Kind::QuorumLost => EffectKind::NoQuorum,
            _ if Some(&span.row.node) == witness => EffectKind::OutOfRing(span.row.node),
            _ => continue,
        };
        let impact = entry(&mut impacts, kind, span.about, span.row.at);
        impact.lasted = impact.lasted + timeline.lasted(span.row.at, span.end);
        impact.is_ongoing = span.end.is_open();
        impact.is_cut_short |= span.is_cut_short;
        for row in timeline.rows_during(span) {
            if let NodeEvent::QuorumLost(why) | NodeEvent::QuorumMissing(why) = &row.what {
                impact.absent.extend(&why.absent);
                impact.lacks_device |= why.lacks_device;
            }
        }
    }
    impacts
}

/// Adds each wait of flap damping to the last incident that had cost the node its ring or quorum.
fn add_damping(timeline: &Timeline<'_>, incidents: &[Incident], impacts: &mut [Vec<Impact>]) {
    for row in timeline.rows() {
        let NodeEvent::Damped { target, wait, .. } = row.what else {
            continue;
        };
        let last = (0..incidents.len())
            .filter(|&index| incidents[index].start() <= row.at)
            .filter(|&index| impacts[index].iter().any(|it| it.nodes.contains(&target)))
            .max_by_key(|&index| incidents[index].start());
        if let Some(index) = last {
            let impact = entry(&mut impacts[index], EffectKind::Damped, target, row.at);
            impact.lasted = impact.lasted.max(Delta::of(wait));
        }
    }
}

/// The impact of this kind on a node. If there is none yet, it begins at `start`.
fn entry(impacts: &mut Vec<Impact>, kind: EffectKind, node: u32, start: Time) -> &mut Impact {
    let is_it = |known: &Impact| known.kind == kind && known.nodes.contains(&node);
    let index = impacts.iter().position(is_it).unwrap_or(impacts.len());
    if index == impacts.len() {
        impacts.push(Impact::new(kind, [node].into(), start));
    }
    &mut impacts[index]
}

/// The time in which no node was running, if all have ended.
fn outage(timeline: &Timeline<'_>, group: &Group<'_>) -> Option<Impact> {
    let all: Nodes = timeline.local.nodes.keys().copied().collect();
    let is_total = group.nodes == all && all.len() > 1 && group.symptoms.len() == all.len();
    let start = group.symptoms.iter().map(|it| it.start).max()?;
    let end = group.symptoms.iter().map(|it| it.end).min()?.time()?;
    // Of a restart that only others have noticed, it is not known when the daemon ended.
    let has_ended = group.cause().class() == Class::Exit && group.cause() != Cause::Restarted;
    (is_total && has_ended && start < end).then(|| Impact {
        lasted: end - start,
        ..Impact::new(EffectKind::Outage, all, start)
    })
}

/// Joins the impacts that are the same for several nodes.
fn join_nodes(mut impacts: Vec<Impact>) -> Vec<Impact> {
    impacts.sort_by_key(|impact| (impact.kind, impact.start));
    impacts.dedup_by(|next, first| {
        let is_same = next.kind == first.kind
            && (&next.absent, next.lacks_device) == (&first.absent, first.lacks_device)
            && next.is_ongoing == first.is_ongoing
            && next.is_cut_short == first.is_cut_short
            && (next.start - first.start).abs() < SLACK
            && (next.lasted - first.lasted).abs() < SLACK;
        if is_same {
            first.nodes.append(&mut next.nodes);
        }
        is_same
    });
    impacts
}

fn word(timeline: &Timeline<'_>, incident: &Incident, impact: Impact) -> Effect {
    let Impact { kind, lasted, .. } = impact;
    let nodes = timeline.names.list(&impact.nodes);
    let total = if incident.count > 1 { " in total" } else { "" };
    let so_far = if impact.is_ongoing { " so far" } else { "" };
    let length = if !impact.is_cut_short {
        format!("for {lasted}{total}{so_far}")
    } else if lasted < SLACK {
        "for a time that was not recorded".to_owned()
    } else {
        format!("for at least {lasted}{total}{so_far}")
    };
    let text = match kind {
        EffectKind::Outage => format!("no node was running for about {lasted}"),
        EffectKind::OutOfRing(of) => format!(
            "the ring of {} was without {nodes} {length}",
            timeline.names.label(of)
        ),
        EffectKind::NoQuorum => match timeline
            .names
            .missing_votes(&impact.absent, impact.lacks_device)
        {
            Some(missing) => format!("{nodes} had no quorum {length}; {missing}"),
            None => format!("{nodes} had no quorum {length}"),
        },
        _ => format!(
            "flap damping set a wait of up to {lasted} for {nodes}, after repeated losses or a \
             stall"
        ),
    };
    Effect {
        kind,
        nodes: impact.nodes,
        // The times of two nodes are not exact, but an effect never precedes its cause.
        start_ms: impact.start.max(incident.start()).0,
        lasted_ms: lasted.as_millis(),
        is_ongoing: impact.is_ongoing,
        text,
    }
}
