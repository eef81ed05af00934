//! Rare situations that a good set of runs must reach, each with a name. A situation that no run
//! reaches is not tested.
//!
//! They are derived from trace events of the rings, notifications of clients, and actions on the
//! cluster.

use std::{collections::BTreeMap, ops::AddAssign};

/// How often each situation occurred.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Points(BTreeMap<&'static str, u64>);

impl Points {
    /// Counts one occurrence. The name must be in [`POINTS`].
    pub fn meet(&mut self, name: &'static str) {
        self.meet_times(name, 1);
    }

    /// Counts `times` occurrences.
    pub fn meet_times(&mut self, name: &'static str, times: u64) {
        debug_assert!(
            POINTS.contains(&name),
            "{name} is missing in the list of points"
        );
        if times > 0 {
            *self.0.entry(name).or_default() += times;
        }
    }

    /// The number of occurrences of one situation.
    pub fn count(&self, name: &str) -> u64 {
        self.0.get(name).copied().unwrap_or_default()
    }

    /// All situations that occurred, by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.0.iter().map(|(name, count)| (*name, *count))
    }

    /// The situations that did not occur.
    pub fn missing(&self) -> impl Iterator<Item = &'static str> {
        POINTS.into_iter().filter(|name| !self.0.contains_key(name))
    }
}

impl AddAssign<&Points> for Points {
    fn add_assign(&mut self, other: &Points) {
        for (name, count) in other.iter() {
            *self.0.entry(name).or_default() += count;
        }
    }
}

/// The names of all situations.
pub const POINTS: [&str; 88] = [
    // Actions on the cluster, and faults of the network.
    "divide",
    "one-way cut",
    "cut of a pair",
    "isolate",
    "rejoin",
    "switch fails",
    "fault of one link",
    "fix",
    "heal",
    "trouble everywhere",
    "trouble on a path",
    "trouble of a sender",
    "crash",
    "crash in the middle of a turn",
    "crash before a write",
    "crash after a write",
    "start",
    "pause",
    "clock gap",
    "clock stopped",
    "clock rate",
    "leave",
    "replay",
    "client dies",
    "client connects",
    "burst",
    "flood",
    "slow disk",
    "disk fails",
    "slow disk of a node",
    "degraded node",
    "degraded link",
    "trap",
    "trap sprung",
    "datagram lost",
    "datagram cut",
    "datagram doubled",
    "datagram overtaken",
    "datagram damaged",
    "datagram too large",
    "foreign node with another key",
    "ring sequence near 2^16",
    "ring sequence near 2^32",
    "sealed with AES-256-GCM",
    "authenticated with HMAC-SHA-256",
    "more than eight nodes",
    // Events in the states of a ring.
    "crash in gather",
    "crash in commit",
    "crash in recovery",
    "crash in operational",
    "restart within the token timeout",
    "token lost in operational",
    "commit token lost in the first rotation",
    "commit token lost in the second rotation",
    "token lost in recovery",
    "join in operational",
    "join in commit",
    "join in recovery",
    "merge in operational",
    "member gone in operational",
    "member gone in commit",
    "member gone in recovery",
    "commit",
    "recovery",
    "installed",
    "ring of one",
    "recovery of frames",
    "recovery with a hole",
    "survivor's frame beyond a hole",
    "obligation beyond the survivors",
    "frame beyond a hole dropped",
    "agreed in transitional",
    "safe before a hole in transitional",
    "safe in transitional",
    "safe in regular",
    "frame before the installation",
    "token resent",
    "recovery given up three times in a row",
    "two rings at once",
    "three rings at once",
    // Events of services and clients.
    "barrier interrupted",
    "clients held back",
    "client left",
    "client's process ended",
    "node left",
    "message of many frames",
    "message across a change of the group",
    "member of a group came back",
];

/// Situations that occur only in runs with long-lasting faults.
pub const OF_DEGRADATION: [&str; 4] = [
    "slow disk of a node",
    "degraded node",
    "degraded link",
    "clock stopped",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_distinct_and_what_is_not_met_is_named() {
        let distinct: std::collections::BTreeSet<&str> = POINTS.into_iter().collect();
        assert_eq!(distinct.len(), POINTS.len());
        let mut points = Points::default();
        points.meet("heal");
        assert_eq!(points.missing().count(), POINTS.len() - 1);
        let mut sum = points.clone();
        sum += &points;
        assert_eq!(sum.count("heal"), 2);
    }
}
