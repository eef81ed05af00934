//! Finds out what is wrong with a cluster, and what was: one pure function from [`Facts`] to a
//! [`Diagnosis`].
//!
//! `timeline` puts the events of all nodes on one clock. `machines`, `network` and `losses` turn
//! them into symptoms, and `rules` drops those that another one explains. `group` and `repetitions`
//! join the symptoms that belong together, `describe` words them, and `effects`, `stalls` and
//! `recovery` add what followed. The findings are the symptoms that continue, and the results of the
//! `checks` of the present state. `docs/internals/diagnosis.md` has the rules.

#![forbid(unsafe_code)]

mod cause;
mod checks;
mod describe;
mod effects;
mod facts;
mod group;
mod incidents;
mod losses;
mod machines;
mod network;
mod periods;
mod problem;
mod recovery;
mod repetitions;
mod rules;
mod split_brain;
mod stalls;
mod symptom;
#[cfg(test)]
mod tests;
mod time;
mod timeline;
mod words;

use std::cmp::Reverse;

use api::Event;
use serde::Serialize;

pub use crate::{
    cause::Cause,
    checks::proxmox,
    facts::{
        ClusterFile, Facts, Fencing, Hazard, NoDaemon, Original, Pacemaker, PacemakerNode, Proxmox,
        ResourceStart,
    },
    problem::{Advice, Effect, EffectKind, Finding, Incident, Measure, Nodes, Problem, Severity},
    words::{Names, printable},
};
use crate::{cause::Class, symptom::Symptom, time::DAY, timeline::Timeline};

/// The result of [`diagnose`]. All times are on one clock, that of most nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Diagnosis {
    /// When the facts were collected, in milliseconds since 1970. Without a daemon: the time of the
    /// last event.
    pub now_ms: i64,
    /// The names of the nodes.
    pub names: Names,
    /// What needs attention now: the most severe first, and causes before their effects.
    pub findings: Vec<Finding>,
    /// What went wrong, newest first.
    pub incidents: Vec<Incident>,
    /// The events of all nodes in one order, with corrected times.
    pub events: Vec<Event>,
    /// Earlier times may rest on one node's clock: no daemon was running for a while, and no
    /// majority of clocks agrees on how long.
    pub unconfirmed_before_ms: Option<i64>,
    /// Sentences about event logs that are missing, and clocks that were corrected.
    pub notes: Vec<String>,
}

/// Judges the facts.
pub fn diagnose(facts: &Facts) -> Diagnosis {
    let timeline = Timeline::new(facts);
    let losses = losses::find(&timeline);
    let mut past = machines::symptoms(&timeline, &losses);
    past.extend(network::symptoms(&timeline));
    let present = present_symptoms(&timeline, &past);
    // The event for the end of packet loss comes some seconds after the states show it.
    if !present.iter().any(|it| it.cause == Cause::PacketLoss) {
        for loss in past.iter_mut().filter(|it| it.cause == Cause::PacketLoss) {
            loss.end = loss.end.min(time::End::At(timeline.now));
        }
    }
    past.extend(losses::symptoms(&timeline, &losses, &past));
    let past = rules::without_consequences(&timeline, &past);
    let mut incidents = incidents::incidents(&timeline, &past);
    incidents.sort_by_key(|incident| (Reverse(incident.start_ms), incident.problem.cause));

    let mut findings = if let Some(daemon) = &facts.no_daemon {
        checks::no_daemon(&timeline, daemon, &incidents)
    } else {
        let mut findings = incidents::findings(&timeline, &present, &incidents);
        findings.extend(checks::all(&timeline, &incidents, &findings));
        findings.sort_by_key(|finding| rank(finding, timeline.local.node));
        findings
    };
    let problems = findings.iter_mut().map(|finding| &mut finding.problem);
    for problem in problems.chain(incidents.iter_mut().map(|it| &mut it.problem)) {
        finish_texts(&timeline, problem);
    }
    for effect in incidents.iter_mut().flat_map(|it| &mut it.effects) {
        effect.text = printable(&effect.text);
    }
    Diagnosis {
        now_ms: timeline.now.0,
        findings,
        incidents,
        events: timeline.events(),
        unconfirmed_before_ms: timeline.unconfirmed_before.map(|time| time.0),
        notes: timeline.notes(),
        names: timeline.names,
    }
}

/// The symptoms that continue. `recorded`: the faults in the events.
fn present_symptoms<'a>(timeline: &Timeline<'a>, recorded: &[Symptom<'a>]) -> Vec<Symptom<'a>> {
    let mut symptoms = machines::present(timeline);
    symptoms.extend(network::present(timeline));
    symptoms.extend(losses::present(timeline, &[recorded, &symptoms].concat()));
    // The states know everything else better than the events.
    let is_unknown_to_states = |it: &&Symptom<'_>| {
        let is_absence = it.is_outage() || it.cause == Cause::AddressTaken;
        it.end.is_open()
            && (is_absence || it.cause == Cause::PathMtu && timeline.now - it.start < DAY)
    };
    symptoms.extend(recorded.iter().filter(is_unknown_to_states).cloned());
    // After packet loss, the search for the path MTU needs some seconds to correct itself.
    let mut recent_loss = recorded.to_vec();
    recent_loss.retain(|it| {
        it.cause == Cause::PacketLoss && it.covers(timeline.now, network::MTU_RETRIED)
    });
    let recent_loss = Symptom::index(&recent_loss);
    symptoms.retain(|it| {
        it.cause != Cause::PathMtu || !rules::is_explained(timeline, it, &recent_loss)
    });
    rules::without_consequences(timeline, &symptoms)
}

/// The place of a finding in the list that node `own` shows.
fn rank(finding: &Finding, own: u32) -> impl Ord + use<> {
    let Problem { cause, nodes, .. } = &finding.problem;
    let isolates = matches!(cause.class(), Class::NotStarted | Class::HostNetwork);
    (
        Reverse(finding.severity),
        // What has always been so comes after what has just happened.
        cause.class() == Class::Setup,
        finding.end_ms.is_some(),
        Reverse(finding.was_outage),
        // What isolates this node may explain all the rest.
        Reverse(isolates && nodes.contains(&own)),
        *cause,
    )
}

/// Completes the advice with its place and its remedies, and makes the texts safe to print.
fn finish_texts(timeline: &Timeline<'_>, problem: &mut Problem) {
    for text in problem.evidence.iter_mut().chain([&mut problem.text]) {
        *text = printable(text);
    }
    let Advice { on, remedies, text } = &mut problem.advice;
    if timeline.facts.original.is_some() {
        remedies.retain(|remedy| remedy.kind().works_on_corosync());
    }
    let mut steps = vec![text.clone()];
    steps.extend(remedies.iter().map(ToString::to_string));
    steps.retain(|step| !step.is_empty());
    *text = printable(&steps.join("; "));
    if !text.is_empty() && on.iter().any(|node| *node != timeline.local.node) {
        *text = format!("on {}: {text}", timeline.names.list(&*on));
    }
}
