//! What Pacemaker did about an incident: whom it has fenced, and where it has started resources.
//!
//! Pacemaker does not keep its reasons, so these are only put in the order of time.

use api::EventKind;

use crate::{
    cause::{Cause, Class},
    facts::{Fencing, ResourceStart},
    problem::{Effect, EffectKind, Incident, Problem},
    time::{Delta, End, SLACK, Time},
    timeline::Timeline,
};

/// Fence agents, their delays and the start of resources take at most this long.
const REACTION_MAX: Delta = Delta::seconds(120);

/// A Pacemaker that hears of its own fencing has exited after this time.
const EXIT_MAX: Delta = Delta::seconds(10);

/// Pacemaker's times are rounded down to seconds.
const ROUNDING: Delta = Delta::seconds(1);

/// Further resources of one incident are only counted.
const STARTS_SHOWN: usize = 4;

const WHY_FENCED: &str =
    "`journalctl -u pacemaker | grep -i fenc` on the other nodes shows pacemaker's reason";

pub(crate) fn add(timeline: &Timeline<'_>, incidents: &mut Vec<Incident>) {
    let Some(pacemaker) = &timeline.facts.pacemaker else {
        return;
    };
    let mut fencings = Vec::from_iter(&pacemaker.fencings);
    fencings.sort_by_key(|fencing| fencing.time_ms);
    for fencing in fencings {
        add_fencing(timeline, fencing, incidents);
        mark_fatal_exit(timeline, fencing, incidents);
    }
    let mut starts = vec![Vec::new(); incidents.len()];
    for start in &pacemaker.starts {
        let at = timeline.corrected(start.node, start.began_ms) + Delta::millis(start.lasted_ms);
        let is_before = |it: &usize| {
            incidents[*it].start() <= at + ROUNDING && losses(&incidents[*it]).next().is_some()
        };
        let earlier = (0..incidents.len()).filter(is_before);
        if let Some(index) = earlier.max_by_key(|index| incidents[*index].start())
            && is_recovery(&incidents[index], start, at)
        {
            starts[index].push((at, start));
        }
    }
    for (incident, starts) in incidents.iter_mut().zip(starts) {
        add_starts(timeline, starts, incident);
    }
}

fn add_fencing(timeline: &Timeline<'_>, fencing: &Fencing, incidents: &mut Vec<Incident>) {
    let at = timeline.corrected(timeline.local.node, fencing.time_ms);
    let target = timeline.names.label(fencing.target);
    let by = fencing.by.map(|node| timeline.names.label(node));
    let by = by.as_deref().unwrap_or("pacemaker");
    let deed = match &fencing.failure {
        None => format!("{by} fenced {target}"),
        Some(failure) => format!("fencing of {target} failed ({failure})"),
    };
    // A Pacemaker does not know of a fault that was over before its node's daemon started.
    let starts = timeline.rows_of(
        fencing.by.unwrap_or(timeline.local.node),
        EventKind::Started,
    );
    let started = starts.map(|row| row.at).filter(|start| *start <= at).max();
    let precedes = |index: &usize| {
        let incident = &incidents[*index];
        let problem = &incident.problem;
        let has_lost_it = incident.effects.iter().any(|effect| {
            matches!(effect.kind, EffectKind::OutOfRing(_))
                && (effect.nodes.contains(&fencing.target) || problem.involves(fencing.target))
        });
        let has_ended = problem.cause.class() == Class::Exit && problem.involves(fencing.target);
        (has_lost_it || has_ended)
            && incident.start() <= at + ROUNDING
            && End::At(at) <= incident.end() + REACTION_MAX
            && started.is_none_or(|start| End::At(start) <= incident.end() + SLACK)
    };
    let candidates = || (0..incidents.len()).filter(precedes);
    let Some(mut index) = candidates().max_by_key(|index| incidents[*index].start()) else {
        let text = format!("{deed}, at the request of {}", fencing.client);
        let mut problem = Problem::new(Cause::Fenced, [fencing.target], text);
        problem.check(WHY_FENCED);
        return incidents.push(Incident::new(problem, at, End::At(at)));
    };
    // Fencing itself ends a daemon, so a fault that was there before comes first.
    if is_sudden_end(&incidents[index]) {
        let ended = End::At(incidents[index].start() - Delta::of(api::ALIVE_INTERVAL));
        let is_earlier = |it: &usize| {
            incidents[*it].problem.cause.class() != Class::Exit && ended <= incidents[*it].end()
        };
        index = candidates().rfind(is_earlier).unwrap_or(index);
    }
    let incident = &mut incidents[index];
    let mut text = deed + &delay(incident, at);
    if !fencing.client.starts_with("pacemaker-controld") {
        text += &format!(", at the request of {}", fencing.client);
    }
    let kind = match fencing.failure {
        None => EffectKind::Fenced,
        Some(_) => EffectKind::FencingFailed,
    };
    let effect = effect(incident, kind, fencing.target, at, text);
    incident.effects.push(effect);
    // A stop that gets the node fenced was not planned that way.
    incident.is_planned = false;
    if kind == EffectKind::Fenced {
        join_reboot(timeline, fencing.target, at, index, incidents);
    }
}

/// A Pacemaker that hears of its own fencing exits, and stops the daemon as an administrator would.
fn mark_fatal_exit(timeline: &Timeline<'_>, fencing: &Fencing, incidents: &mut [Incident]) {
    if fencing.failure.is_some() {
        return;
    }
    let at = timeline.corrected(timeline.local.node, fencing.time_ms);
    for incident in incidents {
        if incident.is_planned
            && incident.problem.involves(fencing.target)
            && (at..=at + EXIT_MAX).contains(&incident.start())
        {
            incident.is_planned = false;
            let target = timeline.names.label(fencing.target);
            incident.problem.text += &format!("; pacemaker had just reported {target} as fenced");
        }
    }
}

fn is_sudden_end(incident: &Incident) -> bool {
    matches!(incident.problem.cause, Cause::Rebooted | Cause::Crashed)
}

/// The reboot of a fenced node is no fault of its own.
fn join_reboot(
    timeline: &Timeline<'_>,
    target: u32,
    at: Time,
    story: usize,
    incidents: &mut Vec<Incident>,
) {
    let began = incidents[story].start() - SLACK;
    let is_its_reboot = |it: &Incident| {
        is_sudden_end(it)
            && it.count == 1
            && it.problem.nodes == [target].into()
            && (began..=at + ROUNDING).contains(&it.start())
    };
    let Some(index) = incidents.iter().position(is_its_reboot) else {
        return;
    };
    if index == story {
        let problem = &mut incidents[story].problem;
        if problem.cause != Cause::Rebooted {
            return;
        }
        // It may have hung until it was fenced, so a loss of power is not known.
        let target = timeline.names.label(target);
        problem.text = format!("{target} fell silent, and has rebooted since");
        let check = "`journalctl -b -1 -e` shows the last messages before the reboot";
        problem.check_there(format!("{check}; {WHY_FENCED}"));
        return;
    }
    let reboot = incidents.remove(index);
    let story = &mut incidents[story - usize::from(index < story)];
    story.effects.extend(reboot.effects);
    story.problem.evidence.extend(reboot.problem.evidence);
}

/// The effects that have taken nodes away.
fn losses(incident: &Incident) -> impl Iterator<Item = &Effect> {
    let is_loss = |it: &&Effect| matches!(it.kind, EffectKind::OutOfRing(_) | EffectKind::Fenced);
    incident.effects.iter().filter(is_loss)
}

/// Whether a resource has started on another node soon after an incident took a node away.
fn is_recovery(incident: &Incident, start: &ResourceStart, at: Time) -> bool {
    let is_soon = |loss: &Effect| at <= Time(loss.start_ms) + REACTION_MAX;
    losses(incident).any(is_soon) && !losses(incident).any(|loss| loss.nodes.contains(&start.node))
}

fn add_starts(
    timeline: &Timeline<'_>,
    mut starts: Vec<(Time, &ResourceStart)>,
    incident: &mut Incident,
) {
    starts.sort_by_key(|(at, _)| *at);
    let count = starts.len();
    // The last ones end the outage.
    for (index, (at, start)) in starts.into_iter().enumerate() {
        if index + STARTS_SHOWN < count {
            continue;
        }
        let verb = if start.is_promotion {
            "was promoted"
        } else {
            "ran"
        };
        let node = timeline.names.label(start.node);
        let mut text = format!("{} {verb} on {node}{}", start.resource, delay(incident, at));
        if index + 1 == count && count > STARTS_SHOWN {
            text += &format!(", as the last of {count} resources");
        }
        let effect = effect(incident, EffectKind::Recovered, start.node, at, text);
        incident.effects.push(effect);
    }
}

/// ` after 5 s`. In a series of faults, it is not known which one to count from.
fn delay(incident: &Incident, at: Time) -> String {
    if incident.count > 1 {
        return String::new();
    }
    let delay = (at - incident.start()).max(Delta::ZERO).round_up(1_000);
    format!(" after {} s", delay.as_millis() / 1_000)
}

fn effect(incident: &Incident, kind: EffectKind, node: u32, at: Time, text: String) -> Effect {
    Effect {
        kind,
        nodes: [node].into(),
        start_ms: at.max(incident.start()).0,
        lasted_ms: 0,
        is_ongoing: false,
        text,
    }
}
