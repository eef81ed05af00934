//! Finds out what is wrong with a cluster, and what was: one pure function from [`Facts`] to a [`Diagnosis`].
//!
//! `timeline` puts the events of all nodes on one clock. `machines` and `network` turn them into symptoms, and drop those that
//! another one explains. `incidents` joins the symptoms that belong together, `describe` words them, and `effects` adds what
//! followed. The findings are the symptoms that continue, and the results of the `checks` of the present state.
//! `docs/internals/diagnosis.md` has the rules.

#![forbid(unsafe_code)]

mod checks;
mod describe;
mod effects;
mod facts;
mod incidents;
mod machines;
mod network;
mod problem;
mod symptom;
#[cfg(test)]
mod tests;
mod timeline;
mod words;

use std::cmp::Reverse;

use api::Event;
use serde::Serialize;

use crate::timeline::Timeline;
pub use crate::{
    facts::{Facts, NoDaemon, Pacemaker, PacemakerNode},
    problem::{
        Action, Cause, Effect, EffectKind, Finding, Incident, Measure, Nodes, Problem, Remedy,
        Severity,
    },
    words::{Names, duration, printable},
};

/// The result of [`diagnose`]. All times are on one clock, that of most nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Diagnosis {
    /// When the facts were collected, in milliseconds since 1970. Without a daemon: the time of the last event.
    pub now_ms: i64,
    /// The names of the nodes.
    pub names: Names,
    /// What needs attention now: the most severe first, and causes before their effects.
    pub findings: Vec<Finding>,
    /// What went wrong, newest first.
    pub incidents: Vec<Incident>,
    /// The events of all nodes in one order, with corrected times.
    pub events: Vec<Event>,
    /// No daemon was running just before this time, and no majority of clocks agrees on how long. Earlier times rest on one
    /// node's clock.
    pub unconfirmed_before_ms: Option<i64>,
    /// Sentences about event logs that are missing, and clocks that were corrected.
    pub notes: Vec<String>,
}

/// Judges the facts.
pub fn diagnose(facts: &Facts) -> Diagnosis {
    let timeline = Timeline::new(facts);
    let losses = network::losses(&timeline);
    let mut symptoms = machines::symptoms(&timeline, &losses);
    let present = machines::present(&timeline)
        .into_iter()
        .chain(network::present(&timeline))
        .collect::<Vec<_>>();
    network::add_symptoms(&timeline, &losses, &present, &mut symptoms);
    let mut incidents = incidents::incidents(&timeline, &symptoms);
    incidents.sort_by_key(|incident| (Reverse(incident.start_ms), incident.problem.cause));

    let mut findings = checks::no_daemon(facts);
    if let Some(local) = timeline.states().next() {
        findings = incidents::findings(&timeline, &symptoms, &present, &incidents);
        checks::add(&timeline, local, &incidents, &mut findings);
    }
    // What is wrong on this node may explain all the rest.
    let own = facts.members.local.node;
    findings.sort_by_key(
        |Finding {
             severity,
             problem,
             end_ms,
             ..
         }| {
            let is_own = problem.cause <= Cause::NoSocket && problem.nodes.contains(&own);
            let is_own = is_own || facts.no_daemon.is_some() && problem.cause != Cause::NoDaemon;
            // What has always been so comes after what has just happened.
            let is_standing = matches!(
                problem.cause,
                Cause::NoRealTime
                    | Cause::NotLocked
                    | Cause::NoKey
                    | Cause::NoProvider
                    | Cause::NoFencing
                    | Cause::OldVersion
            );
            (
                Reverse(*severity),
                is_standing,
                end_ms.is_some(),
                !is_own,
                problem.cause,
            )
        },
    );
    let all = findings.iter_mut().map(|finding| &mut finding.problem);
    all.chain(incidents.iter_mut().map(|incident| &mut incident.problem))
        .for_each(|problem| {
            problem.text = printable(&problem.text);
            let Some(Remedy { on, text, .. }) = &mut problem.remedy else {
                return;
            };
            let is_here = on.iter().all(|node| *node == own);
            *text = printable(&if is_here {
                text.clone()
            } else {
                format!("on {}: {text}", timeline.names.list(&*on))
            });
        });
    Diagnosis {
        now_ms: timeline.now,
        findings,
        incidents,
        events: timeline.events(),
        unconfirmed_before_ms: timeline.unconfirmed_before,
        notes: timeline.notes(),
        names: timeline.names,
    }
}
