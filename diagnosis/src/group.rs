//! Joins the symptoms that belong together, and finds the place that they have in common.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    cause::{Cause, Class},
    periods::Periods,
    problem::{Measure, Nodes},
    symptom::{Detail, Symptom},
    time::{Delta, End, RECONNECT, SLACK, Time},
    timeline::Timeline,
};

/// Symptoms of one kind at one place.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group<'a> {
    /// Never empty.
    pub(crate) symptoms: Vec<&'a Symptom<'a>>,
    pub(crate) nodes: Nodes,
    pub(crate) peers: Nodes,
    pub(crate) is_one_way: bool,
    /// If not all paths between `nodes` and `peers` have a symptom: how many do.
    pub(crate) path_count: Option<usize>,
}

/// Which symptoms of one kind make a group.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Together {
    /// Those that began together.
    AtStart,
    /// All, because they all continue.
    AtPresent,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Path {
    from: u32,
    to: u32,
}

/// Faults that take a measurement are noticed late, and not by all nodes at once.
const NOTICED_BY_ALL: Delta = Delta::seconds(10);

/// Each corosync-qdevice loses its server by a timeout of its own.
const DEVICE_NOTICED_BY_ALL: Delta = Delta::seconds(30);

/// Divides symptoms into groups.
pub(crate) fn form<'a>(
    timeline: &Timeline<'_>,
    mut symptoms: Vec<&'a Symptom<'a>>,
    together: Together,
) -> Vec<Group<'a>> {
    let is_present = together == Together::AtPresent;
    let belongs = |first: &Symptom<'_>, next: &Symptom<'_>| {
        let start = End::At(next.start);
        let gap = next.start - first.start;
        // One report of a node can name several peers.
        if first.from == next.from && (is_present || gap == Delta::ZERO) {
            return true;
        }
        match next.cause {
            Cause::Paused => gap < timeline.timeout && start < first.end,
            // Without a witness, the time of a crash is known less exactly.
            Cause::Crashed | Cause::Rebooted => gap < RECONNECT * 2 && start <= first.end,
            Cause::PacketLoss | Cause::PathMtu | Cause::Latency | Cause::Rejected => {
                is_present || start < first.end + NOTICED_BY_ALL
            }
            Cause::SlowMachine => gap < NOTICED_BY_ALL,
            // Idle paths are probed one after the other.
            Cause::LinkDown => is_present || gap < timeline.timeout * 2 + timeline.probe_interval(),
            // A second node that fails later has its own time, although the ring waits for both.
            Cause::Silent if first.from != next.from => {
                is_present || gap < (timeline.timeout * 2).min(RECONNECT)
            }
            // A switch without power takes the carrier from all of its ports.
            Cause::Interface if next.from == next.to => is_present || gap < RECONNECT,
            Cause::DeviceNoVote => {
                is_present || gap < RECONNECT || gap < DEVICE_NOTICED_BY_ALL && start < first.end
            }
            // The nodes share a time server, or a host that was suspended.
            Cause::ClockSet => gap < NOTICED_BY_ALL && is_same_step(first, next),
            // Each node has its own reason for these.
            Cause::Exited | Cause::Duplicate => false,
            cause => match cause.class() {
                Class::HostNetwork | Class::Other => false,
                Class::Device => is_present || gap < RECONNECT,
                _ => is_present || gap < timeline.timeout * 2,
            },
        }
    };
    symptoms.sort_by_key(|symptom| symptom.start);
    let mut sets: Vec<Vec<&Symptom<'_>>> = Vec::new();
    // The indexes of the sets that are recent enough for any of the rules above.
    let mut open: Vec<usize> = Vec::new();
    let reach = DEVICE_NOTICED_BY_ALL + timeline.timeout * 2 + timeline.probe_interval();
    for symptom in symptoms {
        open.retain(|set| is_present || End::At(symptom.start) <= sets[*set][0].end + reach);
        let mut alike = open.iter().filter(|set| sets[**set][0].is_like(symptom));
        if let Some(&set) = alike.rfind(|set| belongs(sets[**set][0], symptom)) {
            sets[set].push(symptom);
        } else {
            open.push(sets.len());
            sets.push(vec![symptom]);
        }
    }
    sets.into_iter().flat_map(locate).collect()
}

fn is_same_step(one: &Symptom<'_>, other: &Symptom<'_>) -> bool {
    let (Some(Measure::Milliseconds(one)), Some(Measure::Milliseconds(other))) =
        (one.measure, other.measure)
    else {
        return false;
    };
    Delta::millis(one.abs_diff(other)) < SLACK
}

/// Divides symptoms into few places, each with all paths between two sets of nodes.
fn locate<'a>(mut symptoms: Vec<&'a Symptom<'a>>) -> Vec<Group<'a>> {
    if symptoms[0].from == symptoms[0].to {
        return vec![Group {
            nodes: symptoms.iter().map(|symptom| symptom.from).collect(),
            symptoms,
            ..Group::default()
        }];
    }
    let is_one_way = match symptoms[0].cause {
        Cause::PacketLoss | Cause::Rejected => {
            let paths: BTreeSet<_> = symptoms.iter().map(|it| (it.from, it.to)).collect();
            !symptoms.iter().any(|it| paths.contains(&(it.to, it.from)))
        }
        Cause::Disconnected
        | Cause::NotConnected
        | Cause::LinkDown
        | Cause::PathMtu
        | Cause::Latency => false,
        _ => true,
    };
    let places_max = match symptoms[0].cause {
        Cause::LinkDown => 1,
        // Two nodes may each have such a fault, but more rarely do by chance.
        Cause::Disconnected | Cause::PacketLoss | Cause::Latency | Cause::PathMtu => 2,
        _ => usize::MAX,
    };
    let mut groups = Vec::new();
    while !symptoms.is_empty() {
        let mut group = largest_place(&symptoms, is_one_way);
        let paths = group.paths();
        let is_here = |&mut &Symptom { from, to, .. }: &mut _| paths.contains(&Path { from, to });
        group.symptoms = symptoms.extract_if(.., is_here).collect();
        groups.push(group);
    }
    if groups.len() > places_max {
        return vec![scattered(groups)];
    }
    groups
}

/// One group for paths that have failed together, but have no exact place. That the other paths
/// have no symptom may only mean that their nodes have not noticed it yet, or were not asked.
fn scattered(groups: Vec<Group<'_>>) -> Group<'_> {
    let mut symptoms: Vec<_> = groups.into_iter().flat_map(|it| it.symptoms).collect();
    symptoms.sort_by_key(|symptom| symptom.start);
    let pair = |it: &&Symptom<'_>| [it.from.min(it.to), it.from.max(it.to)];
    let pairs: BTreeSet<[u32; 2]> = symptoms.iter().map(pair).collect();
    let peers: Nodes = pairs.iter().flatten().copied().collect();
    // A few nodes may have lost all their paths, as with a switch of their own.
    let has_all = |node: &&u32| {
        let paths = pairs.iter().filter(|pair| pair.contains(node));
        paths.count() + 1 == peers.len()
    };
    let mut nodes: Nodes = peers.iter().filter(has_all).copied().collect();
    let is_at_nodes = |pair: &[u32; 2]| pair.iter().any(|node| nodes.contains(node));
    let path_count = (!pairs.iter().all(is_at_nodes)).then_some(pairs.len());
    if path_count.is_some() {
        nodes.clone_from(&peers);
    }
    Group {
        symptoms,
        nodes,
        peers,
        is_one_way: false,
        path_count,
    }
}

/// The two sets of nodes with the most paths between them that all have a symptom. The group has no
/// symptoms yet.
fn largest_place<'a>(symptoms: &[&Symptom<'_>], is_one_way: bool) -> Group<'a> {
    let mut targets = BTreeMap::<u32, Nodes>::new();
    for symptom in symptoms {
        targets.entry(symptom.from).or_default().insert(symptom.to);
        if !is_one_way {
            targets.entry(symptom.to).or_default().insert(symptom.from);
        }
    }
    let place = |nodes, peers| Group {
        symptoms: Vec::new(),
        nodes,
        peers,
        is_one_way,
        path_count: None,
    };
    let all: Nodes = targets.keys().copied().collect();
    let is_mesh = targets.values().all(|peers| peers.len() + 1 == all.len());
    if is_mesh && !is_one_way && all.len() > 2 {
        return place(all.clone(), all);
    }
    let places = targets.values().map(|peers| {
        let sources = all.iter().filter(|node| targets[node].is_superset(peers));
        place(sources.copied().collect(), peers.clone())
    });
    places
        .max_by_key(|it| (it.nodes.len() * it.peers.len(), it.peers.len()))
        .unwrap_or_default()
}

impl<'a> Group<'a> {
    /// All symptoms, each with the index of its group.
    pub(crate) fn index(groups: &[Self]) -> Periods<(usize, &'a Symptom<'a>)> {
        let groups = groups.iter().enumerate();
        let all =
            groups.flat_map(|(index, group)| group.symptoms.iter().map(move |it| (index, *it)));
        Periods::new(all, |(_, it)| (it.start, it.end))
    }

    pub(crate) fn cause(&self) -> Cause {
        self.symptoms[0].cause
    }

    pub(crate) fn detail(&self) -> Detail {
        self.symptoms[0].detail
    }

    /// The form of a verb that says whether it continues.
    pub(crate) fn tense(&self, present: &'static str, past: &'static str) -> &'static str {
        if self.end().is_open() { present } else { past }
    }

    pub(crate) fn start(&self) -> Time {
        let starts = self.symptoms.iter().map(|symptom| symptom.start);
        starts.min().expect("a group has a symptom")
    }

    pub(crate) fn end(&self) -> End {
        let ends = self.symptoms.iter().map(|symptom| symptom.end);
        ends.max().expect("a group has a symptom")
    }

    /// Whether no node has seen its end.
    pub(crate) fn may_have_lasted(&self) -> bool {
        let last = self
            .symptoms
            .iter()
            .max_by_key(|it| (it.end, !it.may_have_lasted));
        last.is_some_and(|it| it.may_have_lasted)
    }

    pub(crate) fn involves(&self, node: u32) -> bool {
        self.nodes.contains(&node) || self.peers.contains(&node)
    }

    /// How often one node has seen it begin.
    pub(crate) fn count(&self) -> u32 {
        use Cause::{Duplicate, Latency, PacketLoss, PathMtu, Rejected, SelectiveLoss, StateDir};
        // These are reported again and again while one fault lasts.
        if let PacketLoss | Latency | Rejected | PathMtu | SelectiveLoss | Duplicate | StateDir =
            self.cause()
        {
            return 1;
        }
        let mut counts = BTreeMap::<_, u32>::new();
        let mut unfinished = BTreeSet::new();
        let mut symptoms = self.symptoms.clone();
        symptoms.sort_by_key(|symptom| symptom.start);
        for symptom in symptoms {
            let Some(event) = symptom.event else { continue };
            let observation = (event.node, symptom.from, symptom.to);
            // A restarted daemon reports a fault again that was there all the time.
            if !unfinished.remove(&observation) {
                *counts.entry(observation).or_default() += 1;
            }
            if symptom.may_have_lasted {
                unfinished.insert(observation);
            }
        }
        counts.into_values().fold(1, u32::max)
    }

    /// The paths of the place. For a fault of a node, that is the path to itself.
    pub(crate) fn paths(&self) -> BTreeSet<Path> {
        let mut paths = BTreeSet::new();
        for &from in &self.nodes {
            if self.peers.is_empty() {
                paths.insert(Path { from, to: from });
            }
            for &to in &self.peers {
                paths.insert(Path { from, to });
                if !self.is_one_way {
                    paths.insert(Path { from: to, to: from });
                }
            }
        }
        paths
    }
}
