//! Makes one account of those of several nodes.
//!
//! Clocks can disagree. But all members of a ring deliver the same messages in the same order, so what happens at one place in
//! this order happens to all of them at about the same moment. Such places show how far a clock is off, and its times are
//! corrected by that.

use std::collections::BTreeMap;

use super::Row;

/// A place in the total order at which the same thing happens to all members.
type Place = (String, u64, String);

/// Differences below this come from the ring itself: its members reach a place one after the other.
const TRUST_MS: i64 = 1_000;

/// The kinds of events that have such a place.
const COMMON: [&str; 3] = ["ring", "reloaded", "reload_refused"];

/// Orders the rows of all nodes. Each node's rows must be in its own order. Also returns the clocks that were off, with the
/// milliseconds by which they were ahead at the end.
pub(super) fn merge(rows: Vec<Row>) -> (Vec<Row>, Vec<(u32, i64)>) {
    let mut accounts: BTreeMap<u32, Vec<Row>> = BTreeMap::new();
    for row in rows {
        accounts.entry(row.on).or_default().push(row);
    }
    let mut anchors: BTreeMap<Place, i64> = BTreeMap::new();
    let (mut merged, mut off) = (Vec::new(), Vec::new());
    let mut next = reference(&accounts);
    while let Some((node, mut account)) = next.and_then(|node| accounts.remove_entry(&node)) {
        let ahead = correct(&mut account, &anchors);
        off.extend((ahead != 0).then_some((node, ahead)));
        for row in &account {
            if let Some(place) = place(row) {
                anchors.entry(place).or_insert(row.time);
            }
        }
        merged.extend(account);
        // The next account needs a place in common with one of those that are corrected. If none has one, clocks are all
        // there is.
        let is_linked =
            |account: &[Row]| account.iter().filter_map(place).any(|at| anchors.contains_key(&at));
        let linked = accounts.iter().find(|(_, account)| is_linked(account));
        next = linked.or_else(|| accounts.first_key_value()).map(|(node, _)| *node);
    }
    // The sort is stable, so rows of one node with the same time keep their order.
    merged.sort_by_key(|row| row.time);
    off.sort_unstable();
    (merged, off)
}

/// The node whose clock agrees with most of the others.
fn reference(accounts: &BTreeMap<u32, Vec<Row>>) -> Option<u32> {
    let places: BTreeMap<u32, BTreeMap<Place, i64>> = accounts
        .iter()
        .map(|(node, account)| {
            (*node, account.iter().filter_map(|row| Some((place(row)?, row.time))).collect())
        })
        .collect();
    let agrees = |own: &BTreeMap<Place, i64>, other: &BTreeMap<Place, i64>| {
        let common = own.iter().rev().find_map(|(place, time)| Some(other.get(place)? - time));
        common.is_some_and(|difference| difference.abs() < TRUST_MS)
    };
    let friends = |own: &BTreeMap<Place, i64>| places.values().filter(|other| agrees(own, other)).count();
    // Of equal ones, the lowest number.
    places.iter().rev().max_by_key(|(_, own)| friends(own)).map(|(node, _)| *node)
}

/// Corrects the times of an account where they disagree with the anchors. Returns by how much the last ones were ahead.
fn correct(account: &mut [Row], anchors: &BTreeMap<Place, i64>) -> i64 {
    let difference = |row: &Row| Some(row.time - anchors.get(&place(row)?)?);
    let differences: Vec<Option<i64>> = account.iter().map(difference).collect();
    // Before the first common place, its difference is the best guess, without the changes of the clock until then.
    let until = differences.iter().position(Option::is_some).unwrap_or(account.len());
    let moved: i64 = account.iter().take(until).filter_map(|row| row.clock_moved_ms).sum();
    let mut ahead = differences.get(until).copied().flatten().unwrap_or_default() - moved;
    let mut latest = i64::MIN;
    for (row, difference) in account.iter_mut().zip(differences) {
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

fn place(row: &Row) -> Option<Place> {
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
        let account = |node, ahead| {
            vec![row(node, 1_000 + ahead, "1.4", 0, "ring"), row(node, 9_000 + ahead, "1.8", 0, "ring")]
        };
        let mut rows = account(1, 0);
        rows.extend(account(2, 20));
        let mut third = account(3, HOUR);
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
