//! Joins the groups that are the same fault again.

use api::ArbiterLoss;

use crate::{
    cause::Cause,
    group::Group,
    symptom::{Detail, Symptom},
    time::{Delta, End, RECONNECT, Time},
    timeline::Timeline,
};

/// A fault that returns within this time is the same incident.
pub(crate) const REPEATED: Delta = Delta::seconds(120);

/// A group that may still grow. Its times are kept, because a crash loop has thousands of symptoms.
struct Series<'a> {
    group: Group<'a>,
    start: Time,
    end: End,
    /// The index of the last group that it has taken in.
    last: usize,
}

/// The larger place of two groups is kept.
pub(crate) fn join<'a>(timeline: &Timeline<'_>, groups: Vec<Group<'a>>) -> Vec<Group<'a>> {
    let pacemaker = timeline.facts.pacemaker.iter();
    let fencings = pacemaker.flat_map(|it| &it.fencings);
    let fenced =
        Vec::from_iter(fencings.map(|it| timeline.corrected(timeline.local.node, it.time_ms)));
    // A fencing follows or causes each sudden end of a daemon, even if Pacemaker has lost its record,
    // which is only in the memory of the other nodes.
    let fences = timeline.facts.pacemaker.iter().any(|it| it.fences);
    let symptoms = groups.iter().flat_map(|it| it.symptoms.iter().copied());
    let sudden_ends = Symptom::index(
        symptoms.filter(|it| fences && matches!(it.cause, Cause::Crashed | Cause::Rebooted)),
    );
    // For each group, the earliest start among it and those that follow.
    let mut earliest = Vec::from_iter(groups.iter().map(Group::start));
    for next in (1..earliest.len()).rev() {
        earliest[next - 1] = earliest[next - 1].min(earliest[next]);
    }
    let mut recent: Vec<Series<'_>> = Vec::new();
    let mut all = Vec::new();
    let mut last_joint_stop = None;
    for (index, group) in groups.into_iter().enumerate() {
        all.extend(recent.extract_if(.., |it| it.end + REPEATED < End::At(earliest[index])));
        let start = group.start();
        if is_joint_stop(&group) {
            last_joint_stop = Some(start);
        }
        // A fencing ends a story, and a joint stop ends a series of restarts.
        let is_open = |it: &Series<'_>| {
            if it.group.cause() == Cause::Stopped && Some(it.start) <= last_joint_stop {
                return false;
            }
            let since = it.start..start;
            let is_within =
                |end: &&Symptom<'_>| it.group.involves(end.from) && since.contains(&end.start);
            let ends = sudden_ends.during(it.start, End::At(start));
            !fenced.iter().any(|at| since.contains(at)) && !ends.iter().any(is_within)
        };
        let mut series = Series {
            start,
            end: group.end(),
            last: index,
            group,
        };
        while let Some(known) = recent
            .iter()
            .rposition(|it| it.is_repeated_by(&series, start) && is_open(it))
        {
            series.take_in(recent.remove(known));
        }
        recent.push(series);
    }
    all.append(&mut recent);
    all.sort_by_key(|series| series.last);
    all.into_iter().map(|series| series.group).collect()
}

/// Whether several nodes were stopped together. That is an event of its own, and no step of the
/// restarts around it.
fn is_joint_stop(group: &Group<'_>) -> bool {
    let is_joined = |first: &&Symptom<'_>| {
        let soon = End::At(first.start)..first.end.min(End::At(first.start + RECONNECT));
        let mut others = group.symptoms.iter().filter(|it| it.from != first.from);
        others.any(|it| soon.contains(&End::At(it.start)))
    };
    group.cause() == Cause::Stopped && group.symptoms.iter().any(is_joined)
}

impl Series<'_> {
    fn take_in(&mut self, earlier: Self) {
        self.start = self.start.min(earlier.start);
        self.end = self.end.max(earlier.end);
        let mut other = earlier.group;
        if other.paths().len() >= self.group.paths().len() {
            std::mem::swap(&mut other, &mut self.group);
        }
        if self.group.cause() == Cause::Stopped {
            self.group.nodes.append(&mut other.nodes);
        }
        self.group.symptoms.append(&mut other.symptoms);
    }

    /// Whether a later group, which begins at `start`, is the same fault again. A brief one is not
    /// seen on all of its paths.
    fn is_repeated_by(&self, later: &Self, start: Time) -> bool {
        let own = &self.group;
        let other = &later.group;
        if !own.symptoms[0].is_like(other.symptoms[0]) || self.end + REPEATED < End::At(start) {
            return false;
        }
        // Each wait for current nodes is about other changes, unless only a restart has interrupted it.
        if matches!(own.detail(), Detail::Arbiter(_, ArbiterLoss::Outdated))
            && !own.may_have_lasted()
        {
            return false;
        }
        // A rolling restart is one piece of work.
        if own.cause() == Cause::Stopped && !self.end.is_open() && !later.end.is_open() {
            return true;
        }
        // A node that is cut off is not a part of a fault among all nodes.
        let is_same_shape = (own.nodes == own.peers) == (other.nodes == other.peers);
        let may_be_part = match own.cause() {
            Cause::Paused => true,
            Cause::Silent | Cause::PortClosed => false,
            _ => is_same_shape && !own.peers.is_empty(),
        };
        let own = own.paths();
        let other = other.paths();
        own == other || may_be_part && (own.is_subset(&other) || own.is_superset(&other))
    }
}
