//! What happened to the ring and to quorum, and during which incident.

use std::collections::BTreeMap;

use api::EventKind as Kind;

use crate::{
    Action, Cause, Effect, EffectKind, Incident, Nodes, Problem, duration,
    incidents::Group,
    symptom::{RECONNECT_MS, SLACK_MS},
    timeline::{OPEN, Span, Timeline, ms},
};

/// A daemon marks this often that it runs.
const ALIVE_MS: i64 = 5_000;

/// Adds the effects to the incidents of the groups, and an incident for those that have no known cause.
pub(crate) fn add(timeline: &Timeline<'_>, groups: &[Group<'_>], incidents: &mut Vec<Incident>) {
    let mut spans = timeline.spans(Kind::Ring, |span, event| {
        event.kind == Kind::Ring && event.members.contains(&span.about)
    });
    spans.retain(|span| span.about != span.row.node);
    for mut span in timeline.spans(Kind::QuorumLost, |_, event| {
        event.kind == Kind::QuorumGained
    }) {
        // A paused node records the loss when it resumes, but its lease has expired long before.
        let pauses = groups
            .iter()
            .flat_map(|group| &group.symptoms)
            .filter(|symptom| symptom.cause == Cause::Paused);
        let mut own = pauses.filter(|pause| pause.from == span.about);
        if let Some(pause) = own.find(|pause| (span.row.at - pause.end).abs() < SLACK_MS) {
            span.row.at = span.row.at.min(pause.start + timeline.timeout);
        }
        spans.push(span);
    }
    spans.sort_by_key(|span| span.row.at);
    let mut caused = BTreeMap::<usize, Vec<Span<'_>>>::new();
    for span in spans {
        let index = cause(timeline, groups, &span).unwrap_or_else(|| unexplained(&span, incidents));
        caused.entry(index).or_default().push(span);
    }
    for (index, spans) in caused {
        let incident = &mut incidents[index];
        // The node that has kept the largest ring tells who was missing. The others have seen the same from outside.
        let rings = || spans.iter().filter(|span| span.row.kind == Kind::Ring);
        let smallest = |node| {
            rings()
                .filter(|span| span.row.node == node)
                .map(|span| span.row.members.len())
                .min()
        };
        let witnesses: Nodes = rings().map(|span| span.row.node).collect();
        let is_fit = |node: &u32| {
            !incident.problem.peers.is_empty() || !incident.problem.nodes.contains(node)
        };
        let witness = witnesses
            .into_iter()
            .filter(is_fit)
            .rev()
            .max_by_key(|node| smallest(*node));
        for span in &spans {
            let kind = match span.row.kind {
                Kind::QuorumLost => EffectKind::NoQuorum,
                _ if Some(span.row.node) == witness => EffectKind::OutOfRing(span.row.node),
                _ => continue,
            };
            let effect = Effect::new(
                kind,
                span.about,
                span.row.at,
                span.end.min(timeline.now) - span.row.at,
            );
            match incident
                .effects
                .iter_mut()
                .find(|known| known.kind == kind && known.nodes == effect.nodes)
            {
                Some(known) => {
                    (known.lasted_ms, known.is_ongoing) =
                        (known.lasted_ms + effect.lasted_ms, span.end == OPEN);
                }
                None => incident.effects.push(Effect {
                    is_ongoing: span.end == OPEN,
                    ..effect
                }),
            }
        }
    }
    for row in timeline.rows(Kind::Damped) {
        let node = row.nodes.first().copied().unwrap_or(row.node);
        let is_cause = |incident: &&mut Incident| {
            let is_out =
                |effect: &Effect| effect.kind != EffectKind::Damped && effect.nodes.contains(&node);
            incident.start_ms <= row.at && incident.effects.iter().any(is_out)
        };
        let Some(incident) = incidents
            .iter_mut()
            .filter(is_cause)
            .max_by_key(|incident| incident.start_ms)
        else {
            continue;
        };
        let effect = Effect::new(
            EffectKind::Damped,
            node,
            row.at,
            row.lasted_ms.map_or(0, ms),
        );
        match incident
            .effects
            .iter_mut()
            .find(|known| known.kind == effect.kind && known.nodes == effect.nodes)
        {
            Some(known) => known.lasted_ms = known.lasted_ms.max(effect.lasted_ms),
            None => incident.effects.push(effect),
        }
    }
    for (group, incident) in groups.iter().zip(incidents.iter_mut()) {
        incident.effects.extend(outage(timeline, group));
    }
    incidents
        .iter_mut()
        .for_each(|incident| finish(timeline, incident));
}

/// The group that had begun last when the span began. Those that separate its own nodes come first.
fn cause(timeline: &Timeline<'_>, groups: &[Group<'_>], span: &Span<'_>) -> Option<usize> {
    let (at, is_ring) = (span.row.at, span.row.kind == Kind::Ring);
    let candidates = groups.iter().enumerate().flat_map(|(index, group)| {
        let is_device = matches!(
            group.symptoms[0].cause,
            Cause::ArbiterLost | Cause::DeviceClient | Cause::DeviceNoVote
        );
        let can_cause = group.symptoms[0].cause < Cause::Unexplained || is_device && !is_ring;
        let active = group.symptoms.iter().filter(move |symptom| {
            can_cause && symptom.covers(at, RECONNECT_MS + timeline.timeout)
        });
        // What a daemon has recorded came before its own end, and may have come before any end that nobody saw.
        let active = active.filter(move |symptom| {
            let latest = (symptom.start + ALIVE_MS).min(symptom.end - SLACK_MS);
            !symptom.is_vague || symptom.from != span.row.node && at >= latest
        });
        let is_concerned = !is_ring || group.involves(span.about) || group.involves(span.row.node);
        active.map(move |symptom| {
            let is_direct = is_ring && symptom.is_between([span.about, span.row.node]);
            (
                (
                    is_concerned,
                    symptom.separates() || is_device,
                    !symptom.is_vague,
                    is_direct,
                    symptom.start,
                ),
                index,
            )
        })
    });
    candidates.max().map(|(_, index)| index)
}

/// The index of the incident for a span without a known cause.
fn unexplained(span: &Span<'_>, incidents: &mut Vec<Incident>) -> usize {
    let at = span.row.at;
    let is_near = |last: &Incident| {
        last.problem.cause == Cause::Unexplained && last.end_ms >= Some(at - 10 * RECONNECT_MS)
    };
    if !incidents.last().is_some_and(is_near) {
        let text = "the ring or quorum was lost, and the available events do not show why";
        let problem = Problem::new(Cause::Unexplained, [], text).remedy(
            Action::Investigate,
            "journalctl -u corosync on each node; look for packet loss and CPU load at that time",
        );
        incidents.push(Incident {
            start_ms: at,
            unnoticed_ms: 0,
            end_ms: None,
            count: 1,
            problem,
            effects: Vec::new(),
        });
    }
    let index = incidents.len() - 1;
    incidents[index].end_ms = Some(at);
    index
}

/// The time in which no node was running, if all have ended.
fn outage(timeline: &Timeline<'_>, group: &Group<'_>) -> Option<Effect> {
    let all: Nodes = timeline.facts.members.local.nodes.keys().copied().collect();
    let is_total = group.nodes == all && all.len() > 1 && group.symptoms.len() == all.len();
    let start = group.symptoms.iter().map(|symptom| symptom.start).max()?;
    let end = group.symptoms.iter().map(|symptom| symptom.end).min()?;
    let has_ended = (Cause::Stopped..=Cause::Rebooted).contains(&group.symptoms[0].cause);
    (is_total && has_ended && start < end).then(|| Effect {
        nodes: all,
        ..Effect::new(EffectKind::Outage, 0, start, end - start)
    })
}

/// Joins the effects that are the same for several nodes, and words them.
fn finish(timeline: &Timeline<'_>, incident: &mut Incident) {
    incident
        .effects
        .sort_by_key(|effect| (effect.kind, effect.start_ms));
    incident.effects.dedup_by(|next, first| {
        let is_near = (next.start_ms - first.start_ms)
            .abs()
            .max((next.lasted_ms - first.lasted_ms).abs())
            < SLACK_MS;
        let is_same = is_near && (next.kind, next.is_ongoing) == (first.kind, first.is_ongoing);
        if is_same {
            first.nodes.append(&mut next.nodes);
        }
        is_same
    });
    let total = if incident.count > 1 { " in total" } else { "" };
    for effect in &mut incident.effects {
        // The times of two nodes are not exact.
        effect.start_ms = effect.start_ms.max(incident.start_ms);
        let (nodes, lasted) = (
            timeline.names.list(&effect.nodes),
            duration(effect.lasted_ms),
        );
        let time = format!(
            "for {lasted}{total}{}",
            if effect.is_ongoing { " so far" } else { "" }
        );
        effect.text = match effect.kind {
            EffectKind::Outage => format!("no node was running for about {lasted}"),
            EffectKind::OutOfRing(of) => {
                format!(
                    "the ring of {} was without {nodes} {time}",
                    timeline.names.label(of)
                )
            }
            EffectKind::NoQuorum => format!("{nodes} had no quorum {time}"),
            EffectKind::Damped => format!(
                "flap damping set a wait of up to {lasted} for {nodes}, after repeated losses or a stall"
            ),
        };
    }
}
