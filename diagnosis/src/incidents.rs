//! Turns groups of symptoms into incidents and findings.

use api::EventKind;

use crate::{
    cause::{Cause, Class},
    describe::describe,
    effects,
    group::{self, Group, Together},
    problem::{Effect, EffectKind, Finding, Incident, Measure, Problem, Severity},
    recovery, repetitions, split_brain, stalls,
    symptom::Symptom,
    time::{DAY, Delta, End, RECONNECT, SLACK, Time},
    timeline::{Row, Timeline},
};

/// Incidents that are over remain findings for this long. Outages, pauses, stalls and a split
/// brain remain for a day.
const RECENT: Delta = Delta::seconds(900);

/// A fault that has occurred this often is likely to return.
const OFTEN: u32 = 3;

/// All incidents, with their effects.
pub(crate) fn incidents(timeline: &Timeline<'_>, symptoms: &[Symptom<'_>]) -> Vec<Incident> {
    let groups = group::form(timeline, symptoms.iter().collect(), Together::AtStart);
    let groups = repetitions::join(timeline, groups);
    let mut incidents = groups.iter().map(|it| incident(timeline, it)).collect();
    effects::add(timeline, &groups, &mut incidents);
    stalls::add(timeline, &groups, &mut incidents);
    recovery::add(timeline, &mut incidents);
    incidents.extend(split_brain::incidents(timeline));
    incidents
}

fn incident(timeline: &Timeline<'_>, group: &Group<'_>) -> Incident {
    let mut incident = Incident::new(describe(timeline, group), group.start(), group.end());
    incident.may_have_lasted = group.may_have_lasted();
    let cause = group.cause();
    let count = group.count();
    if count > 1 {
        let time = group.end().time().unwrap_or(timeline.now) - group.start();
        // These have the text of their last event.
        if cause.class() == Class::Other || matches!(cause, Cause::Exited | Cause::SlowMachine) {
            incident.problem.text += &format!(" (the last of {count} such events in {time})");
        } else {
            incident.problem.text += &format!(" ({count} times in {time})");
        }
        incident.count = count;
    }
    let interval = timeline.probe_interval();
    let is_probed = matches!(cause, Cause::OneWay | Cause::LinkDown | Cause::Disconnected);
    if is_probed && interval >= RECONNECT {
        incident.unnoticed_ms = interval.as_millis();
        incident.problem.evidence.push(format!(
            "it may have begun up to {interval} earlier: idle paths are probed that often"
        ));
    }
    incident
}

/// The symptoms that continue, and the incidents that were recent.
pub(crate) fn findings(
    timeline: &Timeline<'_>,
    present: &[Symptom<'_>],
    incidents: &[Incident],
) -> Vec<Finding> {
    group::form(timeline, present.iter().collect(), Together::AtPresent)
        .iter()
        .map(|group| ongoing(timeline, group, incidents))
        .chain(incidents.iter().filter_map(|it| recent(timeline, it)))
        .collect()
}

/// The finding for symptoms that continue, with what the history knows about them.
fn ongoing(timeline: &Timeline<'_>, group: &Group<'_>, incidents: &[Incident]) -> Finding {
    let first = group.symptoms[0];
    let mut finding = describe(timeline, group).is(Severity::Warning);
    let costs_votes = first.separates()
        || first.cause.class() == Class::Device
        || first.cause == Cause::PacketLoss;
    if costs_votes && !timeline.local.view.is_quorate {
        finding.severity = Severity::Critical;
    }
    let is_it = |incident: &&Incident| {
        let mut nodes = group.nodes.union(&group.peers);
        incident.end().is_open()
            && incident.problem.cause == first.cause
            && incident.problem.link == first.link
            && nodes.all(|node| incident.problem.involves(*node))
    };
    if let Some(incident) = incidents.iter().find(is_it) {
        finding.start_ms = Some(incident.start_ms);
        finding.problem.evidence.extend(notable_effects(incident));
        if incident.count > 1 {
            let time = timeline.now - incident.start();
            let line = format!("that has happened {} times in {time}", incident.count);
            finding.problem.evidence.push(line);
        }
    }
    // A state does not tell since when it has a fault, so its symptoms begin now.
    if group.start() < timeline.now {
        finding.start_ms = Some(group.start().0);
    }
    finding
}

/// The finding for an incident that is over, if it still needs attention.
fn recent(timeline: &Timeline<'_>, incident: &Incident) -> Option<Finding> {
    use Cause::*;
    let problem = &incident.problem;
    let ago = timeline.now - incident.end().time()?;
    let is_near_miss = |it: &&Effect| it.kind == EffectKind::NearMiss;
    let near_miss = incident.effects.iter().find(is_near_miss);
    let loss = unplanned_loss(incident);
    let is_grave = loss.is_some() || near_miss.is_some();
    let shown_for = if is_grave || matches!(problem.cause, Paused | SplitBrain) {
        DAY
    } else {
        RECENT
    };
    if ago >= shown_for {
        return None;
    }
    let was_close = near_miss.is_some_and(|it| it.lasted_ms * 2 > timeline.timeout.as_millis());
    let severity = match problem.cause {
        // One of the logs ends with it, as after each fencing in a pair.
        SplitBrain if problem.measure <= Some(Measure::time(SLACK)) => Severity::Warning,
        SplitBrain => Severity::Critical,
        _ if was_close || loss.is_some() => Severity::Warning,
        ReloadRefused if last_reload(timeline) == Some(EventKind::Reloaded) => return None,
        Paused if problem.measure < Some(Measure::time(timeline.timeout)) => Severity::Note,
        Paused | Crashed | Rebooted | Restarted | Exited | ClientDropped | SlowMachine
        | Duplicate | InvitationReused | UnrequestedKeys | ClockSet | ReloadRefused
        | SelectiveLoss | Fenced => Severity::Warning,
        cause if cause.is_planned() || cause.class() == Class::Other => return None,
        _ if incident.count >= OFTEN => Severity::Warning,
        Stall => Severity::Note,
        _ if incident.effects.is_empty() => return None,
        _ => Severity::Note,
    };
    let mut finding = problem.clone().is(severity);
    finding.start_ms = Some(incident.start_ms);
    finding.end_ms = incident.end_ms;
    finding.problem.evidence.extend(notable_effects(incident));
    if let Some(loss) = loss {
        finding.was_outage = true;
        finding.problem.text += &format!("; there was a loss of {loss}");
        let is_loss = |it: &&Effect| {
            matches!(
                it.kind,
                EffectKind::Outage | EffectKind::OutOfRing(_) | EffectKind::NoQuorum
            )
        };
        let losses = incident.effects.iter().filter(is_loss);
        finding
            .problem
            .evidence
            .extend(losses.map(|it| it.text.clone()));
    }
    let ago = ago.max(Delta::ZERO);
    finding.problem.text += &match problem.cause {
        _ if incident.may_have_lasted => match reunion(timeline, incident) {
            Some(at) => format!(
                "; that was last reported {ago} ago, and may have lasted until the nodes were in \
                 one ring again, {} ago",
                (timeline.now - at).max(Delta::ZERO)
            ),
            None => format!("; that was last reported {ago} ago, and its end was not recorded"),
        },
        // A daemon reports these when they begin, and not when they end.
        SlowMachine | Duplicate | SelectiveLoss | InvitationReused | UnrequestedKeys
        | ReloadRefused | Unexplained | Fenced => format!("; that was reported {ago} ago"),
        // The end of a measurement says little about the end of the fault.
        Latency | PacketLoss => format!("; that was last reported {ago} ago"),
        _ => format!("; that ended {ago} ago"),
    };
    Some(finding)
}

/// If an incident has kept nodes apart: when the first ring after it had them all.
fn reunion(timeline: &Timeline<'_>, incident: &Incident) -> Option<Time> {
    use Cause::{Disconnected, NotConnected, OneWay, PortClosed, Silent};
    let Problem {
        cause,
        nodes,
        peers,
        ..
    } = &incident.problem;
    if !matches!(
        cause,
        Disconnected | NotConnected | OneWay | PortClosed | Silent
    ) {
        return None;
    }
    let has_all = |row: &&Row<'_>| {
        row.kind() == EventKind::Ring
            && nodes.union(peers).all(|it| row.what.members().contains(it))
    };
    let later = timeline.all_between(incident.end().time()?, End::Open);
    later
        .filter_map(|log| Some(log.iter().find(has_all)?.at))
        .min()
}

/// What an incident has cost, unless an administrator has asked for that.
fn unplanned_loss(incident: &Incident) -> Option<&'static str> {
    use EffectKind::{Fenced, NoQuorum, OutOfRing, Outage};
    let kinds = || incident.effects.iter().map(|effect| effect.kind);
    if incident.problem.cause.is_planned() && kinds().all(|kind| kind != Fenced) {
        return None;
    }
    let of_member = kinds().any(|kind| matches!(kind, OutOfRing(_) | Fenced));
    let of_quorum = kinds().any(|kind| matches!(kind, NoQuorum | Outage));
    match (of_member, of_quorum) {
        (true, true) => Some("membership and quorum"),
        (true, false) => Some("membership"),
        (false, true) => Some("quorum"),
        (false, false) => None,
    }
}

/// The effects that the present state does not show.
fn notable_effects(incident: &Incident) -> impl Iterator<Item = String> {
    use EffectKind::{Fenced, FencingFailed, NearMiss, Recovered};
    let is_notable =
        |it: &&Effect| matches!(it.kind, NearMiss | Fenced | FencingFailed | Recovered);
    let effects = incident.effects.iter().filter(is_notable);
    effects.map(|effect| effect.text.clone())
}

fn last_reload(timeline: &Timeline<'_>) -> Option<EventKind> {
    let mut kinds = timeline.local.events.iter().map(api::Event::kind);
    kinds.rfind(|kind| matches!(kind, EventKind::Reloaded | EventKind::ReloadRefused))
}
