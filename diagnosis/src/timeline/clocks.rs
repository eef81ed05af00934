//! Puts the events of all nodes on one clock, whatever their system clocks have done.
//!
//! Within one run of a daemon, its monotonic clock is right. The runs are tied together by the
//! moments that they share: the present, and the installation of each ring. Only a time in which no
//! daemon ran is taken from the system clocks.

use std::collections::{BTreeMap, BTreeSet};

use api::{Event, EventKind, NodeState, RingId};

use crate::time::{Delta, End, Time};

/// The corrected times of all events.
#[derive(Debug, Default)]
pub(super) struct Corrected {
    /// By node, in the order of its events.
    pub(super) times: BTreeMap<u32, Vec<Time>>,
    pub(super) freezes: Vec<Freeze>,
    pub(super) unconfirmed_before: Option<Time>,
}

/// Between two rings, a node's monotonic clock has counted less time than those of others: its
/// virtual machine was stopped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Freeze {
    pub(super) node: u32,
    pub(super) after: Time,
    pub(super) before: End,
    pub(super) lasted: Delta,
}

/// The monotonic clock of one run of a daemon.
#[derive(Default)]
struct RunClock<'a> {
    node: u32,
    events: &'a [Event],
    /// When it showed zero, counted back from the end of the run. `None`: that follows from its
    /// rings.
    origin: Option<Time>,
    /// Empty until the run is tied to the others.
    times: Vec<Time>,
    freezes: Vec<Freeze>,
}

/// Where the system clock of its node puts a run.
struct Estimate {
    /// The index of the run.
    run: usize,
    origin: Time,
    /// The start of the node's next run.
    restart: Option<Time>,
}

/// The members of a ring install it within this time, even if its token has to be resent.
const SKEW: Delta = Delta::seconds(1);

/// System clocks agree if they differ by less.
const AGREE: Delta = Delta::millis(1_500);

/// A ring that is installed this soon after a pause may have been formed during it.
const RESUMED: Delta = Delta::millis(20);

/// Rounds without a newly placed run only refine times. They are limited, because events may
/// contradict each other.
const REFINEMENTS_MAX: u32 = 16;

/// `now`: the present, to which the monotonic times in the states belong. `None`: no daemon has
/// answered.
pub(super) fn correct<'a>(
    states: impl Iterator<Item = &'a NodeState>,
    now: Option<Time>,
) -> Corrected {
    // The latest run of each node comes first.
    let mut runs = Vec::new();
    for state in states {
        for events in state.events.chunk_by(|one, next| one.run == next.run).rev() {
            let mut run = RunClock {
                node: state.node,
                events,
                ..RunClock::default()
            };
            if events[0].run == state.run {
                run.origin = now.map(|now| now - Delta::millis(state.monotonic_ms));
            }
            runs.push(run);
        }
    }
    let mut corrected = Corrected::default();
    place_all(&mut runs, &mut corrected.unconfirmed_before);
    for run in runs.into_iter().rev() {
        let times = corrected.times.entry(run.node).or_default();
        times.extend(run.times);
        corrected.freezes.extend(run.freezes);
    }
    // A node's own order is certain.
    for times in corrected.times.values_mut() {
        for next in (1..times.len()).rev() {
            times[next - 1] = times[next - 1].min(times[next]);
        }
    }
    corrected
}

/// Places all runs. A history can have thousands, so each round looks only at those for which
/// something has changed.
fn place_all(runs: &mut [RunClock<'_>], unconfirmed_before: &mut Option<Time>) {
    let mut witnesses = BTreeMap::<RingId, Vec<usize>>::new();
    for (index, run) in runs.iter().enumerate() {
        for ring in run.rings().filter_map(|event| event.ring) {
            witnesses.entry(ring).or_default().push(index);
        }
    }
    let mut outdated: BTreeSet<_> = (0..runs.len()).collect();
    // The runs that are not placed, but the next one of their node is, or there is none.
    let is_latest = |run: &usize| *run == 0 || runs[run - 1].node != runs[*run].node;
    let mut bridgeable: BTreeSet<_> = (0..runs.len()).filter(is_latest).collect();
    let mut rings = BTreeMap::new();
    let mut refinements = 0;
    loop {
        refinements += 1;
        let mut from = 0;
        while let Some(&index) = outdated.range(from..).next() {
            outdated.remove(&index);
            from = index + 1;
            let was_placed = runs[index].is_placed();
            for ring in runs[index].place(&mut rings) {
                outdated.extend(&witnesses[&ring]);
            }
            if runs[index].is_placed() && !was_placed {
                refinements = 0;
                bridgeable.remove(&index);
                if runs.get(index + 1).is_some_and(|it| !it.is_placed()) {
                    bridgeable.insert(index + 1);
                }
            }
        }
        if outdated.is_empty() || refinements > REFINEMENTS_MAX {
            let Some(bridged) = bridge(runs, &bridgeable, unconfirmed_before) else {
                return;
            };
            outdated.insert(bridged);
        }
    }
}

/// Ties one more run to the next one of its node, by its system clock. Of several, it takes one
/// that most others agree with. Returns its index, if there was one.
fn bridge(
    runs: &mut [RunClock<'_>],
    candidates: &BTreeSet<usize>,
    unconfirmed_before: &mut Option<Time>,
) -> Option<usize> {
    let estimates = candidates.iter().filter_map(|run| estimate(runs, *run));
    let estimates: Vec<_> = estimates.collect();
    // A run that has outlived another one also knows when that one's last ring was formed.
    let mut formed = BTreeMap::<Option<RingId>, Vec<Time>>::new();
    for estimate in &estimates {
        for event in runs[estimate.run].rings() {
            let time = estimate.origin + uptime(event);
            formed.entry(event.ring).or_default().push(time);
        }
    }
    let support = |estimate: &Estimate| {
        let last = runs[estimate.run].rings().next_back()?;
        let time = estimate.origin + uptime(last);
        let all = &formed[&last.ring];
        let clocks = all.iter().filter(|&&it| (it - time).abs() < AGREE).count();
        Some(Support {
            clocks,
            time,
            is_majority: clocks >= 2 && clocks * 2 > all.len(),
        })
    };
    let rank = |it: &&Estimate| (support(it).map(|ring| (ring.clocks, ring.time)), it.origin);
    let best = estimates.iter().max_by_key(rank)?;
    if !support(best).is_some_and(|support| support.is_majority) {
        // The other runs take their times from this one, and their nodes may have restarted later.
        let last_restart = estimates.iter().filter_map(|it| it.restart).max();
        *unconfirmed_before = last_restart.max(*unconfirmed_before);
    }
    runs[best.run].origin = Some(best.origin);
    Some(best.run)
}

/// How many system clocks agree on the time of a run's last ring, including its own.
struct Support {
    clocks: usize,
    time: Time,
    is_majority: bool,
}

/// `None`: the next run of its node has to be placed first.
fn estimate(runs: &[RunClock<'_>], run: usize) -> Option<Estimate> {
    let last = runs[run].events.last()?;
    let mut end = Time::unix(last.time_ms);
    let mut restart = None;
    if let Some(next) = runs[..run].last().filter(|it| it.node == runs[run].node) {
        restart = next.times.first().copied();
        let downtime = Time::unix(next.events[0].time_ms) - end;
        end = restart? - downtime.max(Delta::ZERO);
    }
    Some(Estimate {
        run,
        origin: end - uptime(last),
        restart,
    })
}

fn uptime(event: &Event) -> Delta {
    Delta::millis(event.monotonic_ms)
}

impl RunClock<'_> {
    fn is_placed(&self) -> bool {
        !self.times.is_empty()
    }

    /// The ring that an event has installed, if the other members did so at the same moment.
    fn ring_at(&self, index: usize) -> Option<RingId> {
        let event = &self.events[index];
        let earlier = self.events[..index].iter().rev();
        let mut recent = earlier.take_while(|other| uptime(event) - uptime(other) < RESUMED);
        if event.kind() != EventKind::Ring || recent.any(|it| it.kind() == EventKind::Paused) {
            return None;
        }
        event.ring
    }

    /// The events of those rings.
    fn rings(&self) -> impl DoubleEndedIterator<Item = &Event> {
        (0..self.events.len())
            .filter(|index| self.ring_at(*index).is_some())
            .map(|index| &self.events[index])
    }

    /// Computes the times of the events from the end backwards. A monotonic clock can miss time but
    /// not invent it, so the earliest time for a ring is right. Returns the rings whose times have
    /// changed.
    fn place(&mut self, known: &mut BTreeMap<RingId, Time>) -> Vec<RingId> {
        let by_ring = |event: &Event| Some(*known.get(&event.ring?)? - uptime(event));
        let Some(mut origin) = self.origin.or_else(|| self.rings().rev().find_map(by_ring)) else {
            return Vec::new();
        };
        self.times.clear();
        self.freezes.clear();
        let mut changed = Vec::new();
        let mut before = End::Open;
        for (index, event) in self.events.iter().enumerate().rev() {
            if let Some(ring) = self.ring_at(index) {
                let own = origin + uptime(event);
                if known.get(&ring).is_none_or(|&formed| own + SKEW < formed) {
                    known.insert(ring, own);
                    changed.push(ring);
                }
                let formed = known[&ring];
                let missed = own - formed;
                if missed > SKEW {
                    origin = origin - missed;
                    self.freezes.push(Freeze {
                        node: self.node,
                        after: formed,
                        before,
                        lasted: missed,
                    });
                }
                // No other clock has dated a ring of one node, so it may be from before the freeze.
                if event.what.members().len() > 1 {
                    before = End::At(formed);
                }
            }
            self.times.push(origin + uptime(event));
        }
        self.times.reverse();
        changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_of_very_many_runs_is_placed_by_the_next() {
        // With a look at all runs for each of them, this would take minutes.
        let event = |run| Event {
            node: 1,
            run,
            time_ms: 10_000 * run,
            monotonic_ms: 5,
            ..Event::default()
        };
        let state = NodeState {
            node: 1,
            events: (1..=50_000).map(event).collect(),
            ..NodeState::default()
        };
        let times = &correct([&state].into_iter(), None).times[&1];
        let expected = state.events.iter().map(|it| Time::unix(it.time_ms));
        assert!(times.iter().copied().eq(expected));
    }
}
