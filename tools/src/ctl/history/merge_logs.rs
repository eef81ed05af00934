//! Merges the event logs of several nodes.
//!
//! Clocks can disagree. But all members of a ring deliver the same messages in the same order, so an event at one position
//! in that order happens on all of them at about the same time. Such anchors show a node's clock offset, and its timestamps
//! are corrected accordingly.

use std::collections::BTreeMap;

use super::Row;

/// A position in the total order at which the same thing happens to all members.
type Position = (String, u64, String);

/// Differences below this come from the ring itself: its members reach a position at slightly different times.
const TRUST_MS: i64 = 1_000;

/// The kinds of events that have such a position.
const COMMON: [&str; 3] = ["ring", "reloaded", "reload_refused"];

/// Orders the rows of all nodes. Each node's rows must be in its own order. Also returns the clocks that were off, with the
/// milliseconds by which they were ahead at the end.
pub(super) fn merge(rows: Vec<Row>) -> (Vec<Row>, Vec<(u32, i64)>) {
    let mut logs: BTreeMap<u32, Vec<Row>> = BTreeMap::new();
    for row in rows {
        logs.entry(row.on).or_default().push(row);
    }
    let mut anchors: BTreeMap<Position, i64> = BTreeMap::new();
    let (mut merged, mut off) = (Vec::new(), Vec::new());
    let mut next = reference(&logs);
    while let Some((node, mut log)) = next.and_then(|node| logs.remove_entry(&node)) {
        let ahead = correct(&mut log, &anchors);
        off.extend((ahead != 0).then_some((node, ahead)));
        for row in &log {
            if let Some(position) = position(row) {
                anchors.entry(position).or_insert(row.time);
            }
        }
        merged.extend(log);
        // The next event log needs a position in common with a log that is already corrected. If none has one, only the
        // clocks can be used.
        let is_linked = |log: &[Row]| log.iter().filter_map(position).any(|at| anchors.contains_key(&at));
        let linked = logs.iter().find(|(_, log)| is_linked(log));
        next = linked.or_else(|| logs.first_key_value()).map(|(node, _)| *node);
    }
    // The sort is stable, so rows of one node with the same time keep their order.
    merged.sort_by_key(|row| row.time);
    off.sort_unstable();
    (merged, off)
}

/// The node whose clock agrees with most of the others.
fn reference(logs: &BTreeMap<u32, Vec<Row>>) -> Option<u32> {
    let positions: BTreeMap<u32, BTreeMap<Position, i64>> = logs
        .iter()
        .map(|(node, log)| (*node, log.iter().filter_map(|row| Some((position(row)?, row.time))).collect()))
        .collect();
    let agrees = |own: &BTreeMap<Position, i64>, other: &BTreeMap<Position, i64>| {
        let common = own.iter().rev().find_map(|(position, time)| Some(other.get(position)? - time));
        common.is_some_and(|difference| difference.abs() < TRUST_MS)
    };
    let friends =
        |own: &BTreeMap<Position, i64>| positions.values().filter(|other| agrees(own, other)).count();
    // In a tie, the lowest node id wins.
    positions.iter().rev().max_by_key(|(_, own)| friends(own)).map(|(node, _)| *node)
}

/// Corrects the times of an event log where they disagree with the anchors. Returns how far ahead the last timestamps
/// were.
fn correct(log: &mut [Row], anchors: &BTreeMap<Position, i64>) -> i64 {
    let difference = |row: &Row| Some(row.time - anchors.get(&position(row)?)?);
    let differences: Vec<Option<i64>> = log.iter().map(difference).collect();
    // Before the first common position, its offset is the best estimate, excluding clock steps up to that point.
    let until = differences.iter().position(Option::is_some).unwrap_or(log.len());
    let moved: i64 = log.iter().take(until).filter_map(|row| row.clock_moved_ms).sum();
    let mut ahead = differences.get(until).copied().flatten().unwrap_or_default() - moved;
    let mut latest = i64::MIN;
    for (row, difference) in log.iter_mut().zip(differences) {
        ahead = difference.unwrap_or(ahead + row.clock_moved_ms.unwrap_or_default());
        if ahead.abs() >= TRUST_MS {
            row.time -= ahead;
        }
        // A node's own order is certain.
        row.time = row.time.max(latest);
        latest = row.time;
    }
    if ahead.abs() >= TRUST_MS { ahead } else { 0 }
}

fn position(row: &Row) -> Option<Position> {
    let is_common = COMMON.contains(&row.kind.as_str());
    is_common.then(|| Some((row.ring.clone()?, row.message, row.kind.clone()))).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(on: u32, time: i64, ring: &str, message: u64, kind: &str) -> Row {
        let (ring, kind) = (Some(ring.to_owned()), kind.to_owned());
        Row { time, on, ring, message, kind, ..Row::default() }
    }

    fn order(rows: Vec<Row>) -> Vec<(u32, i64, String)> {
        merge(rows).0.into_iter().map(|row| (row.on, row.time, row.kind)).collect()
    }

    #[test]
    fn a_clock_that_is_an_hour_ahead_is_corrected_by_the_rings() {
        const HOUR: i64 = 3_600_000;
        let log = |node, ahead| {
            vec![row(node, 1_000 + ahead, "1.4", 0, "ring"), row(node, 9_000 + ahead, "1.8", 0, "ring")]
        };
        let mut rows = log(1, 0);
        rows.extend(log(2, 20));
        let mut third = log(3, HOUR);
        third.insert(1, row(3, 5_000 + HOUR, "1.4", 7, "paused"));
        rows.extend(third);
        let (merged, off) = merge(rows);
        assert_eq!(off, [(3, HOUR)]);
        let times: Vec<_> = merged.iter().map(|row| (row.on, row.time)).collect();
        assert_eq!(
            times,
            [(1, 1_000), (3, 1_000), (2, 1_020), (3, 5_000), (1, 9_000), (3, 9_000), (2, 9_020)]
        );
    }

    #[test]
    fn a_clock_that_is_set_is_corrected_from_then_on() {
        const HOUR: i64 = 3_600_000;
        let ring = |node, time, name| row(node, time, name, 0, "ring");
        let set = Row { clock_moved_ms: Some(-HOUR), ..row(2, 6_000, "1.4", 0, "clock_set") };
        let merged = merge(vec![
            ring(1, 1_000, "1.4"),
            ring(1, 9_000, "1.8"),
            row(2, 500 + HOUR, "1.0", 0, "peer_up"),
            ring(2, 1_000 + HOUR, "1.4"),
            row(2, 5_000 + HOUR, "1.4", 0, "paused"),
            set,
            row(2, 7_000, "1.4", 0, "disk_failed"),
            ring(2, 9_000, "1.8"),
        ]);
        let times: Vec<i64> = merged.0.iter().filter(|row| row.on == 2).map(|row| row.time).collect();
        assert_eq!((times, merged.1), (vec![500, 1_000, 5_000, 6_000, 7_000, 9_000], Vec::new()));
    }

    #[test]
    fn clocks_that_agree_are_left_alone_and_a_nodes_own_order_stays() {
        let rows = vec![
            row(1, 1_000, "1.4", 0, "ring"),
            row(1, 900, "1.4", 1, "peer_down"),
            row(2, 1_100, "1.4", 0, "ring"),
        ];
        let told = order(rows);
        let kinds: Vec<_> = told.iter().map(|(on, time, kind)| (*on, *time, kind.as_str())).collect();
        assert_eq!(kinds, [(1, 1_000, "ring"), (1, 1_000, "peer_down"), (2, 1_100, "ring")]);
    }

    #[test]
    fn nodes_that_were_never_in_one_ring_keep_their_clocks() {
        let rows = vec![row(1, 5_000, "1.4", 0, "ring"), row(2, 1_000, "2.4", 0, "ring")];
        assert_eq!(order(rows).iter().map(|(on, ..)| *on).collect::<Vec<_>>(), [2, 1]);
    }
}
