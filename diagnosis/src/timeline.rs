//! The facts in the form that the rules need: the events of each node on one clock, and the spans between them.

mod clocks;

use std::{collections::BTreeMap, ops::Deref};

use api::{Cause, Event, EventKind, Node, NodeState};

use self::clocks::Freeze;
use crate::{Facts, Names, Nodes, duration, symptom::SLACK_MS};

/// The end of what continues.
pub(crate) const OPEN: i64 = 1 << 60;

/// The peer timeout if no daemon tells it.
const TIMEOUT_DEFAULT_MS: i64 = 1_000;

/// Smaller errors of a clock make logs no harder to compare.
pub(crate) const CLOCK_ERROR_MS: i64 = 1_000;

/// All facts on one clock.
#[derive(Debug)]
pub(crate) struct Timeline<'a> {
    pub(crate) facts: &'a Facts,
    pub(crate) names: Names,
    pub(crate) now: i64,
    /// The silence after which a peer is down.
    pub(crate) timeout: i64,
    pub(crate) logs: BTreeMap<u32, Vec<Row<'a>>>,
    /// The pauses that a node's clocks have missed: the node, the start and the length.
    pub(crate) freezes: Vec<(u32, i64, i64)>,
    /// Those whose start is not known.
    undated: Vec<Freeze>,
    pub(crate) unconfirmed_before: Option<i64>,
}

/// An event with its corrected time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Row<'a> {
    pub(crate) at: i64,
    pub(crate) event: &'a Event,
}

/// The time from an event until another one, or else until the end of its run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span<'a> {
    pub(crate) row: Row<'a>,
    /// One of the nodes that the event concerns, or else its own.
    pub(crate) about: u32,
    pub(crate) end: i64,
}

impl<'a> Timeline<'a> {
    pub(crate) fn new(facts: &'a Facts) -> Self {
        let (local, is_live) = (&facts.members.local, facts.no_daemon.is_none());
        let states: BTreeMap<u32, &NodeState> = facts
            .members
            .states()
            .map(|state| (state.node, state))
            .collect();
        let clocks: Vec<i64> = facts
            .members
            .states()
            .map(|state| ms(state.host.time_ms))
            .collect();
        let friends = |own: &i64| {
            clocks
                .iter()
                .filter(|other| (*other - own).abs() <= CLOCK_ERROR_MS)
                .count()
        };
        // In a tie, this node's clock wins.
        let now = clocks
            .iter()
            .copied()
            .rev()
            .max_by_key(friends)
            .filter(|_| is_live);
        let mut corrected = clocks::correct(states.values().copied(), now);
        let log = |(node, state): (u32, &'a NodeState)| {
            let rows = corrected
                .times
                .remove(&node)
                .unwrap_or_default()
                .into_iter()
                .zip(&state.events);
            (node, rows.map(|(at, event)| Row { at, event }).collect())
        };
        let mut logs: BTreeMap<u32, Vec<Row<'a>>> = states.into_iter().map(log).collect();
        let (mut freezes, mut undated) = (Vec::new(), Vec::new());
        for freeze in corrected.freezes {
            match locate(&freeze, &mut logs) {
                Some(located) => freezes.push(located),
                None => undated.extend((freeze.lasted > TIMEOUT_DEFAULT_MS).then_some(freeze)),
            }
        }
        // A log that begins with a start knows the time before it from the system clock only.
        let restarts = logs
            .values()
            .filter_map(|log| log.first())
            .filter(|row| row.last_seen_ms.is_some());
        let unconfirmed_before = restarts
            .map(|row| row.at)
            .max()
            .max(corrected.unconfirmed_before);
        let names = local
            .nodes
            .iter()
            .filter_map(|(id, node)| Some((*id, node.name.clone()?)));
        Self {
            facts,
            names: Names(names.collect()),
            now: now
                .or_else(|| logs.values().flatten().map(|row| row.at).max())
                .unwrap_or_default(),
            timeout: Some(ms(local.ring.peer_timeout_ms))
                .filter(|ms| *ms > 0)
                .unwrap_or(TIMEOUT_DEFAULT_MS),
            logs,
            freezes,
            undated,
            unconfirmed_before,
        }
    }

    /// The present states, this node's first. None if its daemon has not answered.
    pub(crate) fn states(&self) -> impl Iterator<Item = &'a NodeState> + Clone + use<'a> {
        let facts = self.facts;
        facts.members.states().filter(|_| facts.no_daemon.is_none())
    }

    pub(crate) fn state(&self, node: u32) -> Option<&'a NodeState> {
        self.states().find(|state| state.node == node)
    }

    /// Whether a node may have been frozen in this time. It is then not known to have run, nor when its events happened.
    pub(crate) fn may_be_frozen(&self, node: u32, start: i64, end: i64) -> bool {
        self.undated
            .iter()
            .any(|it| it.node == node && it.after < end && start < it.before - SLACK_MS)
    }

    /// Whether it is known on which side of each freeze of its node an event has happened.
    pub(crate) fn is_dated(&self, row: Row<'_>) -> bool {
        let is_near = |&(node, start, lasted): &(u32, i64, i64)| {
            node == row.node && (start + lasted - row.at).abs() <= SLACK_MS
        };
        !self.may_be_frozen(row.node, row.at, row.at) && !self.freezes.iter().any(is_near)
    }

    /// The events of one kind, node by node.
    pub(crate) fn rows(&self, kind: EventKind) -> impl Iterator<Item = Row<'a>> {
        self.logs
            .values()
            .flatten()
            .copied()
            .filter(move |row| row.kind == kind)
    }

    /// The events of each run, with the time until which the run is known to have lasted.
    pub(crate) fn runs(&self, node: u32) -> impl Iterator<Item = (&[Row<'a>], i64)> {
        let present = self.state(node).map(|state| state.run);
        let runs = self
            .logs
            .get(&node)
            .into_iter()
            .flat_map(|log| log.chunk_by(|one, next| one.run == next.run));
        runs.map(move |rows| {
            (
                rows,
                if Some(rows[0].run) == present {
                    OPEN
                } else {
                    rows[rows.len() - 1].at
                },
            )
        })
    }

    /// A span for each event of this kind and each node that it concerns. `ends` says whether a later event ends it.
    pub(crate) fn spans(
        &self,
        kind: EventKind,
        ends: impl Fn(&Span<'a>, &Event) -> bool,
    ) -> Vec<Span<'a>> {
        let mut spans = Vec::new();
        for (rows, end) in self.logs.keys().flat_map(|node| self.runs(*node)) {
            let mut open: Vec<Span<'a>> = Vec::new();
            for &row in rows {
                spans.extend(
                    open.extract_if(.., |span| ends(span, &row))
                        .map(|span| Span {
                            end: row.at,
                            ..span
                        }),
                );
                if row.kind == kind && !self.may_be_frozen(row.node, row.at, row.at) {
                    let nodes = row
                        .nodes
                        .iter()
                        .copied()
                        .chain(row.nodes.is_empty().then_some(row.node));
                    open.extend(nodes.map(|about| Span { row, about, end }));
                }
            }
            spans.append(&mut open);
        }
        spans
    }

    /// All events in one order.
    pub(crate) fn events(&self) -> Vec<Event> {
        let corrected = |row: &Row<'_>| Event {
            time_ms: row.at.try_into().unwrap_or(0),
            ..row.event.clone()
        };
        let mut events: Vec<Event> = self.logs.values().flatten().map(corrected).collect();
        events.sort_by_key(|event| event.time_ms);
        events
    }

    /// What a reader must know about these events.
    pub(crate) fn notes(&self) -> Vec<String> {
        let (members, names) = (&self.facts.members, &self.names);
        let mut notes = vec![if self.facts.no_daemon.is_some() {
            "Corosync does not answer here: showing this node's event log only.".to_owned()
        } else {
            format!("Event logs from {}.", names.list(self.logs.keys()))
        }];
        let absent: Nodes = members
            .local
            .nodes
            .keys()
            .copied()
            .filter(|node| !self.logs.contains_key(node))
            .collect();
        if !absent.is_empty() {
            notes.push(format!(
                "No event log from {}: showing only what the others observed.",
                names.list(&absent)
            ));
        }
        let cut: Nodes = members
            .states()
            .filter(|state| state.events_omitted)
            .map(|state| state.node)
            .collect();
        if !cut.is_empty() {
            notes.push(format!(
                "Earlier events of {} are omitted because of the size limit. `corosyncctl history` there may go back \
                 further; system.history_bytes limits what it keeps.",
                names.list(&cut)
            ));
        }
        for (&node, log) in &self.logs {
            let error = log
                .iter()
                .map(|row| ms(row.time_ms) - row.at)
                .max_by_key(|error| error.abs());
            if let Some(error) = error.filter(|error| error.abs() > CLOCK_ERROR_MS) {
                let (node, by) = (names.label(node), duration(error.abs()));
                let way = if error > 0 { "later" } else { "earlier" };
                notes.push(format!(
                    "Times are corrected here: those in the log of {node} are up to {by} {way}."
                ));
            }
        }
        notes
    }
}

/// Finds the start of a freeze in the silence that another node has seen, and moves the events from before it back.
fn locate(freeze: &Freeze, logs: &mut BTreeMap<u32, Vec<Row<'_>>>) -> Option<(u32, i64, i64)> {
    let &Freeze {
        node,
        after,
        before,
        lasted,
    } = freeze;
    let is_silence = |row: &&Row<'_>| {
        row.kind == EventKind::PeerDown && row.cause == Some(Cause::Silent) && row.nodes == [node]
    };
    let start = |row: &Row<'_>| row.at - row.lasted_ms.map_or(0, ms);
    // In a silence that is longer than the freeze, something else has happened too, perhaps first.
    let is_no_longer = |down: &&Row<'_>| {
        let is_back = |row: &&Row<'_>| {
            row.kind == EventKind::PeerUp && row.nodes == [node] && row.at > down.at
        };
        logs[&down.node]
            .iter()
            .find(is_back)
            .is_none_or(|up| up.at < start(down) + lasted + 3 * SLACK_MS)
    };
    let starts = logs
        .values()
        .flatten()
        .filter(is_silence)
        .filter(is_no_longer)
        .map(|row| (start(row), row.at));
    let fits = |(start, seen): &(i64, i64)| {
        after < *seen && *seen < start + lasted + SLACK_MS && start + lasted < before + SLACK_MS
    };
    let (start, _) = starts.filter(fits).max()?;
    let earlier = logs
        .get_mut(&node)?
        .iter_mut()
        .filter(|row| (after + lasted..start + lasted - SLACK_MS).contains(&row.at));
    earlier.for_each(|row| row.at -= lasted);
    Some((node, start, lasted))
}

impl Deref for Row<'_> {
    type Target = Event;

    fn deref(&self) -> &Event {
        self.event
    }
}

impl Span<'_> {
    /// Whether an event of one of these kinds concerns the same node, and no other link.
    pub(crate) fn is_ended_by(&self, kinds: &[EventKind], event: &Event) -> bool {
        let is_same_link = event.link.is_none() || event.link == self.row.link;
        kinds.contains(&event.kind)
            && is_same_link
            && (event.nodes.is_empty() || event.nodes.contains(&self.about))
    }
}

/// Kernels answer "port unreachable" about once a second, so several times in this interval.
const REFUSED_MAX_MS: i64 = 4_000;

/// How long ago the last packet of a peer arrived.
pub(crate) fn heard(state: &NodeState, peer: u32) -> Option<i64> {
    state
        .nodes
        .get(&peer)?
        .links
        .iter()
        .filter_map(|link| link.heard_ms_ago)
        .min()
        .map(ms)
}

/// Whether the machine of a peer answers "port unreachable", and no daemon there has sent anything since.
pub(crate) fn is_refused(state: &NodeState, peer: u32) -> bool {
    // Rejected packets show only after the session has ended, so an earlier answer may be outdated.
    let is_gone = |node: &&Node| node.run.is_none() && node.rejected.is_none();
    let Some(node) = state.nodes.get(&peer).filter(is_gone) else {
        return false;
    };
    let refused = node
        .links
        .iter()
        .filter_map(|link| link.refused_ms_ago)
        .min()
        .map(ms);
    let limit = [
        heard(state, peer),
        node.changed_ms_ago.map(|ago| ms(ago) + 1),
    ]
    .into_iter()
    .flatten();
    refused.is_some_and(|ago| ago < limit.fold(REFUSED_MAX_MS, i64::min))
}

/// A number of another node, limited so that sums of such numbers cannot overflow.
pub(crate) fn ms(number: u64) -> i64 {
    number.min(1 << 44).cast_signed()
}
