//! The text, the evidence and the remedy for a group of symptoms.

mod nodes;
mod paths;

use api::NetworkFaultKind;

use crate::{
    cause::{Cause, Class},
    group::Group,
    problem::Problem,
    symptom::Detail,
    timeline::Timeline,
};

/// More evidence repeats itself.
const EVIDENCE_MAX: usize = 2;

/// What a group is called, and what to do about it.
pub(crate) fn describe(timeline: &Timeline<'_>, group: &Group<'_>) -> Problem {
    let measures = group.symptoms.iter().filter_map(|symptom| symptom.measure);
    let mut problem = Problem {
        peers: group.peers.clone(),
        is_one_way: group.is_one_way,
        link: group.symptoms[0].link,
        // The worst of them.
        measure: match group.cause() {
            Cause::PathMtu => measures.min(),
            _ => measures.max(),
        },
        ..Problem::new(group.cause(), group.nodes.clone(), "")
    };
    let names = &timeline.names;
    for symptom in &group.symptoms {
        let line = match (symptom.event, &symptom.remark) {
            (Some(event), _) => {
                names.label(event.node) + " reported: " + &names.complete(&event.text)
            }
            (None, Some(remark)) => names.complete(remark),
            (None, None) => continue,
        };
        if problem.evidence.len() < EVIDENCE_MAX && !problem.evidence.contains(&line) {
            problem.evidence.push(line);
        }
    }
    if group.peers.is_empty() || group.cause().class() == Class::HostNetwork {
        nodes::describe(timeline, group, &mut problem);
    } else {
        paths::describe(timeline, group, &mut problem);
    }
    if !group.end().is_open() && needs_no_remedy_afterwards(group) {
        problem.remedy = None;
    }
    problem
}

/// The remedies of these end the fault. The others find its reason, or keep it from coming back.
fn needs_no_remedy_afterwards(group: &Group<'_>) -> bool {
    match group.cause() {
        // A bad cable is still bad when the carrier is back.
        Cause::Interface => group.detail() != Detail::Network(NetworkFaultKind::NoCarrier),
        Cause::Stopped | Cause::StateDir | Cause::Rejected | Cause::PortClosed | Cause::Silent => {
            true
        }
        cause => matches!(cause.class(), Class::HostNetwork | Class::Device),
    }
}
