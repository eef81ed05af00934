//! Puts the events of all nodes on one clock, whatever their system clocks have done.
//!
//! Within one run of a daemon, its monotonic clock is right. The runs are tied together by the moments that they share: the
//! present, and the installation of each ring. Only a time in which no daemon ran is taken from the system clocks.

use std::collections::BTreeMap;

use api::{Event, EventKind, NodeState, RingId};

use super::ms;

/// The corrected times of all events.
#[derive(Debug, Default)]
pub(super) struct Corrected {
    /// By node, in the order of its events.
    pub(super) times: BTreeMap<u32, Vec<i64>>,
    pub(super) freezes: Vec<Freeze>,
    pub(super) unconfirmed_before: Option<i64>,
}

/// Between two rings, a node's monotonic clock has counted less time than those of others: its virtual machine was stopped.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Freeze {
    pub(crate) node: u32,
    pub(crate) after: i64,
    pub(crate) before: i64,
    pub(crate) lasted: i64,
}

/// The events of one run of a daemon.
struct Run<'a> {
    node: u32,
    events: &'a [Event],
    /// The common clock minus its monotonic one at its end, if that does not follow from its rings.
    offset: Option<i64>,
    /// Empty until the run is tied to the others.
    times: Vec<i64>,
    freezes: Vec<Freeze>,
}

/// The members of a ring install it within this time.
const SKEW_MS: i64 = 300;

/// System clocks agree if they differ by less.
const AGREE_MS: i64 = 1_500;

/// `now`: the present, to which the monotonic times in the states belong. `None`: no daemon has answered.
pub(super) fn correct<'a>(
    states: impl Iterator<Item = &'a NodeState>,
    now: Option<i64>,
) -> Corrected {
    let mut runs = Vec::new();
    for state in states {
        for events in state.events.chunk_by(|one, next| one.run == next.run).rev() {
            let offset = now
                .filter(|_| events[0].run == state.run)
                .map(|now| now - ms(state.monotonic_ms));
            runs.push(Run {
                node: state.node,
                events,
                offset,
                times: Vec::new(),
                freezes: Vec::new(),
            });
        }
    }
    let (mut rings, mut corrected, mut placed) = (BTreeMap::new(), Corrected::default(), 0);
    // Rounds without a newly placed run only refine times. They are limited, because events may contradict each other.
    let mut refinements = 0;
    loop {
        let has_changed = runs.iter_mut().fold(false, |has_changed, run| {
            run.place(&mut rings) | has_changed
        });
        let count = runs.iter().filter(|run| !run.times.is_empty()).count();
        refinements = if std::mem::replace(&mut placed, count) == count {
            refinements + 1
        } else {
            0
        };
        if (!has_changed || refinements > 16)
            && !bridge(&mut runs, &mut corrected.unconfirmed_before)
        {
            break;
        }
    }
    for run in runs.into_iter().rev() {
        corrected
            .times
            .entry(run.node)
            .or_default()
            .extend(run.times);
        corrected.freezes.extend(run.freezes);
    }
    // A node's own order is certain.
    for times in corrected.times.values_mut() {
        (1..times.len())
            .rev()
            .for_each(|next| times[next - 1] = times[next - 1].min(times[next]));
    }
    corrected
}

/// Ties one more run to the next one of its node, by its system clock. Of several, it takes one that most others agree with.
/// Returns whether there was one.
fn bridge(runs: &mut [Run<'_>], unconfirmed_before: &mut Option<i64>) -> bool {
    let candidate = |(index, run): (usize, &Run<'_>)| {
        let last = run.events.last().filter(|_| run.times.is_empty())?;
        let next = index
            .checked_sub(1)
            .map(|next| &runs[next])
            .filter(|next| next.node == run.node);
        let (restart, end) = match next {
            Some(next) => {
                let start = *next.times.first()?;
                (
                    Some(start),
                    start - (ms(next.events[0].time_ms) - ms(last.time_ms)).max(0),
                )
            }
            None => (None, ms(last.time_ms)),
        };
        let offset = end - ms(last.monotonic_ms);
        let ring = run
            .rings()
            .next_back()
            .map(|(_, ring, monotonic)| (ring, monotonic + offset));
        Some((index, offset, restart, ring))
    };
    let candidates: Vec<_> = runs.iter().enumerate().filter_map(candidate).collect();
    // A run that has outlived another one also knows when that one's last ring was formed.
    let mut times = BTreeMap::<RingId, Vec<i64>>::new();
    for &(index, offset, ..) in &candidates {
        for (_, ring, monotonic) in runs[index].rings() {
            times.entry(ring).or_default().push(monotonic + offset);
        }
    }
    let votes = |ring: Option<(RingId, i64)>| {
        let agree: Vec<bool> = ring
            .into_iter()
            .flat_map(|(ring, own)| {
                times[&ring]
                    .iter()
                    .map(move |other| (other - own).abs() < AGREE_MS)
            })
            .collect();
        (agree.iter().filter(|agrees| **agrees).count(), agree.len())
    };
    let best = candidates
        .iter()
        .max_by_key(|(_, offset, _, ring)| (votes(*ring).0, ring.map(|ring| ring.1), *offset));
    let Some(&(index, offset, restart, ring)) = best else {
        return false;
    };
    let (agree, all) = votes(ring);
    if agree < 2 || agree * 2 <= all {
        *unconfirmed_before = restart.max(*unconfirmed_before);
    }
    runs[index].offset = Some(offset);
    true
}

impl Run<'_> {
    /// The index and the monotonic time of each ring. A node that was paused may have installed its next one late.
    fn rings(&self) -> impl DoubleEndedIterator<Item = (usize, RingId, i64)> {
        self.events.iter().enumerate().filter_map(|(index, event)| {
            let ring = event.ring.filter(|_| event.kind == EventKind::Ring)?;
            let at = ms(event.monotonic_ms);
            let mut earlier = self.events[..index]
                .iter()
                .rev()
                .take_while(|other| at - ms(other.monotonic_ms) < 20);
            (!earlier.any(|other| other.kind == EventKind::Paused)).then_some((index, ring, at))
        })
    }

    /// Computes the times of the events from the end backwards. A monotonic clock can miss time but not invent it, so the
    /// earliest time for a ring is right. Returns whether the time of a ring has changed.
    fn place(&mut self, known: &mut BTreeMap<RingId, i64>) -> bool {
        let by_ring = || {
            self.rings()
                .rev()
                .find_map(|(_, ring, monotonic)| Some(known.get(&ring)? - monotonic))
        };
        let Some(mut offset) = self.offset.or_else(by_ring) else {
            return false;
        };
        let mut times: Vec<i64> = self
            .events
            .iter()
            .map(|event| ms(event.monotonic_ms))
            .collect();
        let (mut has_changed, mut freezes, mut end, mut before) =
            (false, Vec::new(), times.len(), i64::MAX);
        for (index, ring, monotonic) in self.rings().rev() {
            times[index + 1..end]
                .iter_mut()
                .for_each(|time| *time += offset);
            end = index + 1;
            let time = known.entry(ring).or_insert(i64::MAX);
            let lasted = (monotonic + offset).saturating_sub(*time);
            if lasted < -SKEW_MS {
                (*time, has_changed) = (monotonic + offset, true);
            } else if lasted > SKEW_MS {
                offset -= lasted;
                freezes.push(Freeze {
                    node: self.node,
                    after: *time,
                    before,
                    lasted,
                });
            }
            // No other clock has dated a ring of one node, so it may be from before the freeze.
            if self.events[index].members.len() > 1 {
                before = *time;
            }
        }
        times[..end].iter_mut().for_each(|time| *time += offset);
        (self.times, self.freezes) = (times, freezes);
        has_changed
    }
}
