//! The times in which no message was delivered. Each is the effect of a fault that is known, or else
//! an incident of its own.

use std::collections::{BTreeMap, BTreeSet};

use api::NodeEvent;

use crate::{
    cause::Cause,
    group::Group,
    periods::Periods,
    problem::{Effect, EffectKind, Incident, Measure, Nodes, Problem},
    repetitions::REPEATED,
    symptom::Symptom,
    time::{Delta, End, RECONNECT, SLACK, Time},
    timeline::Timeline,
};

/// One stall, as all nodes have recorded it.
#[derive(Clone, Debug)]
struct Stall {
    start: Time,
    end: Time,
    /// The longest time that one node has measured.
    lasted: Delta,
    /// The silence after which a member is evicted.
    limit: Delta,
    has_ring_changed: bool,
    /// For each node that has recorded it: the members that did not answer.
    silent: BTreeMap<u32, Nodes>,
}

/// Adds the stalls to the incidents, one for each of the groups, and further incidents for those
/// that no fault explains.
pub(crate) fn add(timeline: &Timeline<'_>, groups: &[Group<'_>], incidents: &mut Vec<Incident>) {
    let mut caused = BTreeMap::<usize, Vec<Stall>>::new();
    let mut series: Vec<Vec<Stall>> = Vec::new();
    let symptoms = Group::index(groups);
    for stall in find(timeline) {
        if let Some(index) = cause(groups, &symptoms, &stall) {
            caused.entry(index).or_default().push(stall);
        } else if let Some(earlier) = series.iter_mut().rfind(|it| repeats(it, &stall)) {
            earlier.push(stall);
        } else {
            series.push(vec![stall]);
        }
    }
    for (index, stalls) in caused {
        let incident = &mut incidents[index];
        let mut effect = effect(&stalls);
        // The times of two nodes are not exact, but an effect never precedes its cause.
        effect.start_ms = effect.start_ms.max(incident.start_ms);
        incident.effects.insert(0, effect);
    }
    incidents.extend(series.iter().map(|stalls| incident(timeline, stalls)));
}

/// All stalls, by their start.
fn find(timeline: &Timeline<'_>) -> Vec<Stall> {
    let mut recorded = Vec::new();
    for row in timeline.rows().filter(|row| timeline.is_dated(*row)) {
        // For a node that was not scheduled, its pause says all.
        if let NodeEvent::DeliveryStalled {
            lasted,
            limit,
            ref silent,
            has_ring_changed,
        } = row.what
            && *silent != [row.node]
        {
            recorded.push(Stall {
                start: row.at - Delta::of(lasted),
                end: row.at,
                lasted: Delta::of(lasted),
                limit: Delta::of(limit),
                has_ring_changed,
                silent: [(row.node, silent.iter().copied().collect())].into(),
            });
        }
    }
    recorded.sort_by_key(|stall| stall.start);
    recorded.dedup_by(|next, first| {
        let is_same = next.start + SLACK < first.end;
        if is_same {
            first.end = first.end.max(next.end);
            first.lasted = first.lasted.max(next.lasted);
            first.has_ring_changed |= next.has_ring_changed;
            first.silent.append(&mut next.silent);
        }
        is_same
    });
    recorded
}

/// The index of the group that explains a stall best. A fault that has been there for long, such as
/// a dead spare link, explains none unless it harms the ring all the time.
fn cause(
    groups: &[Group<'_>],
    symptoms: &Periods<(usize, &Symptom<'_>)>,
    stall: &Stall,
) -> Option<usize> {
    use Cause::{Latency, PacketLoss};
    let then = stall.start - RECONNECT..=stall.end + SLACK;
    let is_then = |it: &Symptom<'_>| {
        let ends_then = it.end.time().is_some_and(|end| then.contains(&end));
        // A cut or a pause that begins as the stall ends is the next one.
        let is_next = it.separates() && !stall.has_ring_changed && it.start > stall.end - SLACK;
        then.contains(&it.start) && !is_next
            || ends_then && stall.has_ring_changed
            || matches!(it.cause, PacketLoss | Latency) && it.covers(stall.start, RECONNECT)
    };
    let (mut silent, mut waiting) = stall.place();
    // A node that was evicted gets no answers, although the fault was its own.
    if stall.has_ring_changed {
        silent.append(&mut waiting);
    }
    let mut fits = Vec::new();
    for (index, symptom) in symptoms.during(*then.start(), End::At(*then.end())) {
        let group = &groups[index];
        let is_there = silent.is_empty() || silent.iter().any(|node| group.involves(*node));
        if group.cause().can_break_ring() && is_there && is_then(symptom) {
            let distance = (symptom.start - stall.start).abs();
            fits.push((!symptom.separates(), distance, index));
        }
    }
    fits.into_iter().min().map(|(.., index)| index)
}

fn repeats(series: &[Stall], next: &Stall) -> bool {
    let last = &series[series.len() - 1];
    next.start - last.end < REPEATED && last.place() == next.place()
}

impl Stall {
    /// The nodes that did not answer, and those that they did not answer.
    fn place(&self) -> (Nodes, Nodes) {
        let all: Nodes = self.silent.keys().copied().collect();
        let hears_nobody =
            |(node, silent): (&u32, &Nodes)| all.iter().all(|it| it == node || silent.contains(it));
        // If logs are missing, a node that has missed fewer than the others shows who was cut off.
        let missed: BTreeSet<usize> = self.silent.values().map(Nodes::len).collect();
        if all.len() > 1 && missed.len() == 1 && self.silent.iter().all(hears_nobody) {
            return (all.clone(), all);
        }
        // The larger side tells who was missing. The smaller one has seen the same from outside.
        let named = self.silent.values().filter(|silent| !silent.is_empty());
        let Some(nodes) = named.min_by_key(|silent| silent.len()) else {
            return Default::default();
        };
        let peers = self.silent.iter().filter(|(_, silent)| *silent == nodes);
        (nodes.clone(), peers.map(|(node, _)| *node).collect())
    }
}

fn longest(stalls: &[Stall]) -> &Stall {
    let longest = stalls.iter().max_by_key(|stall| stall.lasted);
    longest.expect("a series has a stall")
}

/// `no messages were delivered for 3.0 s`.
fn length(stalls: &[Stall]) -> String {
    let lasted = longest(stalls).lasted;
    match stalls.len() {
        1 => format!("no messages were delivered for {lasted}"),
        count => format!("delivery stalled {count} times, for up to {lasted}"),
    }
}

/// How close the ring has come to an eviction, if it has survived.
fn margin(stall: &Stall) -> Option<String> {
    let Stall { lasted, limit, .. } = *stall;
    let has_silence = stall.silent.values().any(|nodes| !nodes.is_empty());
    let is_near_miss = has_silence && !stall.has_ring_changed && lasted < limit;
    is_near_miss.then(|| {
        let percent = lasted.as_millis() * 100 / limit.as_millis().max(1);
        format!("{percent} % of the {limit} after which a silent node is evicted")
    })
}

fn effect(stalls: &[Stall]) -> Effect {
    let stall = longest(stalls);
    let mut text = length(stalls);
    if let Some(margin) = margin(stall) {
        text += &format!(": {margin}");
    }
    Effect {
        kind: if stall.has_ring_changed {
            EffectKind::Stall
        } else {
            EffectKind::NearMiss
        },
        nodes: stall.silent.keys().copied().collect(),
        start_ms: stalls[0].start.0,
        lasted_ms: stall.lasted.as_millis(),
        is_ongoing: false,
        text,
    }
}

fn incident(timeline: &Timeline<'_>, stalls: &[Stall]) -> Incident {
    let stall = longest(stalls);
    // Without another witness, that node may have been evicted by healthy ones.
    let witnesses = stall.silent.values().filter(|silent| !silent.is_empty());
    let (nodes, peers) = if stall.has_ring_changed && witnesses.count() == 1 {
        Default::default()
    } else {
        stall.place()
    };
    let who = timeline.names.list(&nodes);
    let mut problem = Problem::new(Cause::Stall, nodes.clone(), length(stalls));
    problem.measure = Some(Measure::time(stall.lasted));
    // A node that has recorded the stall was running.
    let was_running = nodes.iter().all(|node| stall.silent.contains_key(node));
    if nodes.is_empty() {
        problem.check("check the load of all nodes and of the network at that time");
    } else if nodes == peers {
        problem.text += &format!(", while {who} were running and did not hear each other");
        problem.check("check the switch and the links between them, and firewall reloads");
    } else {
        let whom = timeline.names.others(&peers, &nodes);
        problem.text += &format!(", while {who} did not answer {whom}");
        problem.check(format!("check the network and the journal of {who}"));
        if was_running {
            let line = format!("corosync on {who} was running, and has recorded the stall, too");
            problem.evidence.push(line);
        }
    }
    // A longer timeout slows down every failover, so one stall is no reason for it.
    let close = stalls.iter().filter(|it| it.lasted * 2 > it.limit);
    if close.count() > 1 && !stall.has_ring_changed {
        problem.propose(timeline.longer_timeout(stall.lasted));
    }
    problem.peers = peers;
    let end = End::At(stalls[stalls.len() - 1].end);
    let mut incident = Incident::new(problem, stalls[0].start, end);
    incident.count = u32::try_from(stalls.len()).unwrap_or(u32::MAX);
    if let Some(margin) = margin(stall) {
        incident.effects.push(Effect {
            text: format!("a near miss: {margin}"),
            ..effect(stalls)
        });
    }
    incident
}
