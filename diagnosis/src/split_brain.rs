//! Finds the times in which two partitions both had quorum.

use api::{EventKind, QuorumCause};

use crate::{
    cause::Cause,
    problem::{Incident, Measure, Nodes, Problem},
    time::{End, SLACK, Time},
    timeline::{Row, Span, Timeline},
};

/// A time in which the nodes of each side had quorum without those of the other one.
struct Overlap {
    start: Time,
    end: Time,
    /// The log of one side ends then, but its daemon may have run for longer.
    may_have_lasted: bool,
    sides: [Nodes; 2],
}

pub(crate) fn incidents(timeline: &Timeline<'_>) -> Vec<Incident> {
    let kinds = [EventKind::QuorumGained, EventKind::QuorumKept];
    let mut spans = kinds.map(|kind| timeline.spans(kind)).concat();
    spans.sort_by_key(|span| span.row.at);
    let mut overlaps: Vec<Overlap> = Vec::new();
    let mut earlier: Vec<&Span<'_>> = Vec::new();
    for later in &spans {
        earlier.retain(|span| End::At(later.row.at) < span.end + SLACK);
        overlaps.extend(
            earlier
                .iter()
                .filter_map(|span| overlap(timeline, span, later)),
        );
        earlier.push(later);
    }
    // Each pair of nodes from the two sides shows the same split.
    overlaps.dedup_by(|next, first| {
        let is_same = next.start <= first.end;
        if is_same && first.end < next.end {
            first.end = next.end;
            first.may_have_lasted = next.may_have_lasted;
        }
        is_same
    });
    overlaps.iter().map(|it| incident(timeline, it)).collect()
}

fn overlap(timeline: &Timeline<'_>, earlier: &Span<'_>, later: &Span<'_>) -> Option<Overlap> {
    let one = earlier.row.what.quorum()?;
    let other = later.row.what.quorum()?;
    if !one.absent.contains(&later.about) || !other.absent.contains(&earlier.about) {
        return None;
    }
    let start = later.row.at;
    let end = end_without(timeline, earlier, later.about).min(end_without(
        timeline,
        later,
        earlier.about,
    ));
    // The log of a node that was fenced ends with its last event, so the overlap may seem empty.
    // With other rules than two_node, so short a time can be an error of the clocks.
    let is_pair = one.cause == QuorumCause::TwoNode && start < end + SLACK;
    let side = |absent: &[u32]| {
        let nodes = timeline.logs.keys().copied();
        nodes.filter(|node| !absent.contains(node)).collect()
    };
    (start + SLACK < end || is_pair).then(|| Overlap {
        start,
        end: end.max(start),
        may_have_lasted: [earlier, later]
            .iter()
            .any(|it| it.is_cut_short && it.end == End::At(end)),
        sides: [side(&one.absent), side(&other.absent)],
    })
}

/// Until when the node of a span has certainly had quorum without `peer`.
fn end_without(timeline: &Timeline<'_>, span: &Span<'_>, peer: u32) -> Time {
    // The lease of a paused node expires, but the node records that only when it resumes.
    let is_long_pause =
        |row: &Row<'_>| row.kind() == EventKind::Paused && row.at - row.began() > timeline.timeout;
    let ends_it = |row: &&Row<'_>| row.what.members().contains(&peer) || is_long_pause(row);
    let end = timeline.rows_during(span).find(ends_it).map(Row::began);
    end.unwrap_or(span.end.at_most(timeline.now))
}

fn incident(timeline: &Timeline<'_>, overlap: &Overlap) -> Incident {
    let Overlap {
        start, end, sides, ..
    } = overlap;
    let [one, other] = sides.each_ref().map(|side| timeline.names.list(side));
    let lasted = *end - *start;
    let mut text = format!("two partitions had quorum at the same time: {one}, and {other}");
    if lasted > SLACK {
        text += &format!(", for at least {lasted}");
    }
    let mut problem = Problem::new(Cause::SplitBrain, &sides[0] | &sides[1], text);
    problem.measure = Some(Measure::time(lasted));
    problem.check("unless one side was fenced first, check whether both have changed shared data");
    Incident {
        may_have_lasted: overlap.may_have_lasted,
        ..Incident::new(problem, *start, End::At(*end))
    }
}
