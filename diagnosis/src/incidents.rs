//! Joins the symptoms that belong together, and finds the place that they have in common.

use std::collections::{BTreeMap, BTreeSet};

use api::EventKind;

use crate::{
    Cause, Finding, Incident, Measure, Nodes, Severity,
    describe::describe,
    duration, effects, network,
    symptom::{RECONNECT_MS, Symptom},
    timeline::{OPEN, Timeline},
};

/// Symptoms of one kind at one place.
#[derive(Clone, Debug)]
pub(crate) struct Group<'a> {
    /// Never empty.
    pub(crate) symptoms: Vec<&'a Symptom<'a>>,
    pub(crate) nodes: Nodes,
    pub(crate) peers: Nodes,
    pub(crate) is_one_way: bool,
}

/// A fault that returns within this time is the same incident.
const REPEATED_MS: i64 = 120_000;

/// Incidents that are over remain findings for this long, and pauses for a day.
const RECENT_MS: i64 = 900_000;
pub(crate) const DAY_MS: i64 = 86_400_000;

/// A fault that has occurred this often is likely to return.
const OFTEN: u32 = 3;

/// All incidents, with their effects.
pub(crate) fn incidents(timeline: &Timeline<'_>, symptoms: &[Symptom<'_>]) -> Vec<Incident> {
    let mut groups: Vec<Group<'_>> = Vec::new();
    for mut group in together(timeline, symptoms.iter(), false) {
        let start = group.start();
        while let Some(index) = groups
            .iter()
            .rposition(|known| known.repeats(&group, start))
        {
            let mut known = groups.remove(index);
            if known.paths().len() >= group.paths().len() {
                std::mem::swap(&mut known, &mut group);
            }
            group.symptoms.append(&mut known.symptoms);
        }
        groups.push(group);
    }
    let incident = |group: &Group<'_>| Incident {
        start_ms: group.start(),
        unnoticed_ms: network::unnoticed(timeline, group.symptoms[0].cause),
        end_ms: Some(group.end()).filter(|end| *end != OPEN),
        count: group.count(),
        problem: describe(timeline, group),
        effects: Vec::new(),
    };
    let mut incidents: Vec<Incident> = groups.iter().map(incident).collect();
    effects::add(timeline, &groups, &mut incidents);
    for Incident {
        start_ms,
        end_ms,
        count,
        problem,
        ..
    } in incidents.iter_mut().filter(|incident| incident.count > 1)
    {
        let time = duration(end_ms.unwrap_or(timeline.now) - *start_ms);
        // These have the text of their last event.
        let differ = problem.cause > Cause::DeviceNoVote
            || matches!(problem.cause, Cause::Exited | Cause::SlowMachine);
        problem.text += &if differ {
            format!(" (the last of {count} such events in {time})")
        } else {
            format!(" ({count} times in {time})")
        };
    }
    for Incident {
        unnoticed_ms,
        problem,
        ..
    } in incidents.iter_mut().filter(|it| it.unnoticed_ms > 0)
    {
        let interval = duration(*unnoticed_ms);
        problem.evidence.push(format!(
            "it may have begun up to {interval} earlier: idle paths are probed that often"
        ));
    }
    incidents.retain(|incident| {
        incident.problem.cause != Cause::Awaited || !incident.effects.is_empty()
    });
    incidents
}

/// The symptoms that continue, and the incidents that were recent.
pub(crate) fn findings(
    timeline: &Timeline<'_>,
    past: &[Symptom<'_>],
    present: &[Symptom<'_>],
    incidents: &[Incident],
) -> Vec<Finding> {
    // The states know everything else better than the events.
    let is_absence = |symptom: &&Symptom<'_>| {
        let is_lost =
            symptom.separates() && symptom.link.is_none() && symptom.cause != Cause::Rejected;
        symptom.is_open()
            && (is_lost || symptom.cause == Cause::PathMtu && timeline.now - symptom.start < DAY_MS)
    };
    let open = || past.iter().filter(is_absence).chain(present);
    let open = open().filter(|symptom| {
        !present
            .iter()
            .any(|other| network::explains(timeline, other, symptom))
    });
    let is_quorate = timeline.facts.members.local.view.is_quorate;
    let mut findings = Vec::new();
    for group in together(timeline, open, true) {
        let mut problem = describe(timeline, &group);
        let is_it = |incident: &&Incident| {
            let known = &incident.problem;
            let is_there = problem
                .nodes
                .iter()
                .chain(&problem.peers)
                .all(|node| known.nodes.contains(node) || known.peers.contains(node));
            incident.end_ms.is_none()
                && (known.cause, known.link) == (problem.cause, problem.link)
                && is_there
        };
        let incident = incidents.iter().find(is_it);
        if let Some(Incident {
            count, start_ms, ..
        }) = incident.filter(|incident| incident.count > 1)
        {
            problem.evidence.push(format!(
                "that has happened {count} times in {}",
                duration(timeline.now - start_ms)
            ));
        }
        let start_ms = Some(group.start())
            .filter(|start| *start < timeline.now)
            .or(incident.map(|incident| incident.start_ms));
        let costs_votes = group.symptoms[0].separates()
            || matches!(
                problem.cause,
                Cause::ArbiterLost | Cause::DeviceClient | Cause::PacketLoss
            );
        let severity = if costs_votes && !is_quorate {
            Severity::Critical
        } else {
            Severity::Warning
        };
        findings.push(Finding {
            start_ms,
            ..problem.is(severity)
        });
    }
    findings.extend(
        incidents
            .iter()
            .filter_map(|incident| recent(timeline, incident)),
    );
    findings
}

/// The finding for an incident that is over, if it still needs attention.
fn recent(timeline: &Timeline<'_>, incident: &Incident) -> Option<Finding> {
    use Cause::{
        ClientDropped, Crashed, Duplicate, Exited, InvitationReused, Paused, Rebooted, Restarted,
        SlowMachine,
    };
    let (ago, problem) = (timeline.now - incident.end_ms?, &incident.problem);
    let mut reloads = timeline
        .facts
        .members
        .local
        .events
        .iter()
        .map(|event| event.kind);
    let severity = match problem.cause {
        Cause::ReloadRefused
            if reloads
                .rfind(|kind| matches!(kind, EventKind::Reloaded | EventKind::ReloadRefused))
                == Some(EventKind::Reloaded) =>
        {
            return None;
        }
        Paused if problem.measure < Some(Measure::Milliseconds(timeline.timeout)) => Severity::Note,
        Paused
        | Crashed
        | Rebooted
        | Restarted
        | Exited
        | ClientDropped
        | SlowMachine
        | Duplicate
        | InvitationReused
        | Cause::ClockSet
        | Cause::ReloadRefused
        | Cause::SelectiveLoss => Severity::Warning,
        cause if cause.is_planned() || cause > Cause::DeviceNoVote => return None,
        _ if incident.count >= OFTEN => Severity::Warning,
        _ if incident.effects.is_empty() => return None,
        _ => Severity::Note,
    };
    let mut finding = Finding {
        start_ms: Some(incident.start_ms),
        end_ms: incident.end_ms,
        ..problem.clone().is(severity)
    };
    finding.problem.text += &format!("; that ended {} ago", duration(ago.max(0)));
    (ago < if problem.cause == Paused {
        DAY_MS
    } else {
        RECENT_MS
    })
    .then_some(finding)
}

/// Groups the symptoms of one kind that began together, or with `is_present` all of them.
fn together<'a>(
    timeline: &Timeline<'_>,
    symptoms: impl Iterator<Item = &'a Symptom<'a>>,
    is_present: bool,
) -> Vec<Group<'a>> {
    let mut symptoms: Vec<&Symptom<'_>> = symptoms.collect();
    symptoms.sort_by_key(|symptom| symptom.start);
    let mut sets: Vec<Vec<&Symptom<'_>>> = Vec::new();
    for symptom in symptoms {
        let fits = |set: &&mut Vec<&Symptom<'_>>| {
            let (first, gap) = (set[0], symptom.start - set[0].start);
            let is_together = match symptom.cause {
                Cause::Paused => gap < timeline.timeout && symptom.start < first.end,
                // Without a witness, the time of a crash is known less exactly.
                Cause::Crashed | Cause::Rebooted => {
                    gap < 2 * RECONNECT_MS && symptom.start <= first.end
                }
                Cause::Interface
                | Cause::PacketFilter
                | Cause::NoSocket
                | Cause::Exited
                | Cause::SlowMachine => false,
                Cause::ArbiterLost | Cause::DeviceClient | Cause::DeviceNoVote => {
                    is_present || gap < RECONNECT_MS
                }
                cause if cause > Cause::Unexplained || cause == Cause::Duplicate => false,
                // These are noticed late, and not by all nodes at once.
                Cause::PacketLoss | Cause::PathMtu | Cause::Latency | Cause::Rejected => {
                    is_present || symptom.start < first.end + 10_000
                }
                _ => is_present || gap < 2 * timeline.timeout,
            };
            let is_same_report = first.from == symptom.from && (is_present || gap == 0);
            first.kind() == symptom.kind() && (is_together || is_same_report)
        };
        match sets.iter_mut().rev().find(fits) {
            Some(set) => set.push(symptom),
            None => sets.push(vec![symptom]),
        }
    }
    sets.into_iter().flat_map(locate).collect()
}

/// Divides symptoms into few places, each with all paths between two sets of nodes.
fn locate<'a>(mut symptoms: Vec<&'a Symptom<'a>>) -> Vec<Group<'a>> {
    let all: Nodes = symptoms
        .iter()
        .flat_map(|symptom| [symptom.from, symptom.to])
        .collect();
    if symptoms[0].from == symptoms[0].to {
        return vec![Group {
            symptoms,
            nodes: all,
            peers: Nodes::new(),
            is_one_way: false,
        }];
    }
    let paths: BTreeSet<(u32, u32)> = symptoms
        .iter()
        .map(|symptom| (symptom.from, symptom.to))
        .collect();
    let is_one_way = match symptoms[0].cause {
        Cause::PacketLoss | Cause::Rejected => paths
            .iter()
            .all(|(from, to)| !paths.contains(&(*to, *from))),
        cause => !matches!(
            cause,
            Cause::Disconnected | Cause::LinkDown | Cause::PathMtu | Cause::Latency
        ),
    };
    let mut groups = Vec::new();
    while !symptoms.is_empty() {
        let mut targets = BTreeMap::<u32, Nodes>::new();
        for symptom in &symptoms {
            targets.entry(symptom.from).or_default().insert(symptom.to);
            if !is_one_way {
                targets.entry(symptom.to).or_default().insert(symptom.from);
            }
        }
        let sources = |peers: &Nodes| {
            targets
                .iter()
                .filter(|(_, own)| own.is_superset(peers))
                .map(|(node, _)| *node)
                .collect::<Nodes>()
        };
        let places = targets
            .values()
            .map(|peers| (sources(peers), peers.clone()));
        let best = places
            .max_by_key(|(nodes, peers)| (nodes.len() * peers.len(), peers.len()))
            .unwrap_or_default();
        let among: Nodes = targets.keys().copied().collect();
        let is_mesh = !is_one_way
            && among.len() > 2
            && targets.values().all(|peers| peers.len() + 1 == among.len());
        let (nodes, peers) = if is_mesh {
            (among.clone(), among)
        } else {
            best
        };
        let has = |from, to| nodes.contains(from) && peers.contains(to);
        let here = symptoms
            .extract_if(.., |one| {
                has(&one.from, &one.to) || !is_one_way && has(&one.to, &one.from)
            })
            .collect();
        groups.push(Group {
            symptoms: here,
            nodes,
            peers,
            is_one_way,
        });
    }
    groups
}

impl Group<'_> {
    pub(crate) fn start(&self) -> i64 {
        self.symptoms
            .iter()
            .map(|symptom| symptom.start)
            .min()
            .unwrap_or_default()
    }

    pub(crate) fn end(&self) -> i64 {
        self.symptoms
            .iter()
            .map(|symptom| symptom.end)
            .max()
            .unwrap_or_default()
    }

    pub(crate) fn involves(&self, node: u32) -> bool {
        self.nodes.contains(&node) || self.peers.contains(&node)
    }

    /// How often one node has seen it begin.
    fn count(&self) -> u32 {
        let mut counts = BTreeMap::<_, u32>::new();
        for symptom in &self.symptoms {
            let Some(event) = symptom.event else { continue };
            let is_lasting = matches!(
                symptom.cause,
                Cause::PacketLoss
                    | Cause::Latency
                    | Cause::Rejected
                    | Cause::PathMtu
                    | Cause::SelectiveLoss
                    | Cause::Duplicate
                    | Cause::StateDir
            );
            *counts
                .entry((event.node, symptom.from, symptom.to))
                .or_default() += u32::from(!is_lasting);
        }
        counts.into_values().fold(1, u32::max)
    }

    /// The nodes or paths of the place.
    fn paths(&self) -> BTreeSet<(u32, u32)> {
        let ends = |node: u32| {
            self.peers
                .iter()
                .copied()
                .chain(self.peers.is_empty().then_some(node))
                .map(move |peer| (node, peer))
        };
        let paths = self.nodes.iter().copied().flat_map(ends);
        paths
            .flat_map(|(from, to)| {
                [
                    (from, to),
                    if self.is_one_way {
                        (from, to)
                    } else {
                        (to, from)
                    },
                ]
            })
            .collect()
    }

    /// Whether a later group, which begins at `start`, is the same fault again. A brief one is not seen on all of its paths.
    fn repeats(&self, later: &Self, start: i64) -> bool {
        let symptom = self.symptoms[0];
        if symptom.kind() != later.symptoms[0].kind() || start - self.end() > REPEATED_MS {
            return false;
        }
        let (own, other) = (self.paths(), later.paths());
        // A node that is cut off is not a part of a fault among all nodes.
        let is_alike = (self.nodes == self.peers) == (later.nodes == later.peers);
        let may_be_part = symptom.cause == Cause::Paused
            || is_alike
                && !self.peers.is_empty()
                && !matches!(symptom.cause, Cause::Silent | Cause::PortClosed);
        own == other || may_be_part && (own.is_subset(&other) || own.is_superset(&other))
    }
}
