//! The statistics as tracking clients know them, from which their notifications follow.

use std::{collections::BTreeMap, time::Duration};

use ipc::message::cmap::{Change, Value};
use protocol::Instant;

use super::{
    super::{
        map::{Author, JournalEntry},
        well_known,
    },
    Stats, is_stale,
};

/// Interval of notifications while a client tracks the statistics.
pub(in crate::cmap) const TRACK_INTERVAL: Duration = Duration::from_millis(1_500);

/// The values of all objects at the last comparison.
#[derive(Debug, Default)]
pub(in crate::cmap) struct Tracked {
    objects: BTreeMap<String, Vec<(&'static str, Value)>>,
    compared: Option<Instant>,
}

/// Which changes a comparison finds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::cmap) enum Scope {
    /// Objects that have appeared or disappeared. The values of the others stay as they are.
    Objects,
    /// All changes up to this time.
    Values(Instant),
}

impl Tracked {
    /// When tracking clients need the next comparison.
    pub(in crate::cmap) fn due(&self) -> Instant {
        self.compared
            .map_or(Instant::ZERO, |at| at + TRACK_INTERVAL)
    }

    /// Whether the values are too old for a new tracking to start from.
    pub(in crate::cmap) fn is_stale(&self, now: Instant) -> bool {
        is_stale(self.compared, now)
    }

    /// Takes over the present statistics. Returns the changes of the objects whose prefixes are
    /// `wanted`, by key.
    pub(in crate::cmap) fn compare(
        &mut self,
        stats: &Stats,
        scope: Scope,
        wanted: impl Fn(&str) -> bool,
    ) -> Vec<JournalEntry> {
        let mut changes = Vec::new();
        let mut note = |prefix: &str, name: &str, change| {
            changes.push(JournalEntry {
                key: well_known::built(format!("{prefix}{name}")),
                change,
                author: Author::Node,
            });
        };
        if let Scope::Values(now) = scope {
            self.compared = Some(now);
        }
        let mut before = std::mem::take(&mut self.objects);
        for prefix in stats.prefixes() {
            let old = match before.remove(&prefix) {
                Some(old) if scope == Scope::Objects => {
                    self.objects.insert(prefix, old);
                    continue;
                }
                old => old.unwrap_or_default(),
            };
            let values = stats.values(&prefix);
            if wanted(&prefix) {
                // An object always has the same names, in the same order.
                let mut old = old.into_iter();
                for (name, new) in values.iter().cloned() {
                    match old.next() {
                        None => note(&prefix, name, Change::Added(new)),
                        Some((_, old)) if old == new => {}
                        Some((_, old)) => note(&prefix, name, Change::Modified { old, new }),
                    }
                }
            }
            self.objects.insert(prefix, values);
        }
        for (prefix, values) in before.into_iter().filter(|(prefix, _)| wanted(prefix)) {
            for (name, value) in values {
                note(&prefix, name, Change::Deleted(value));
            }
        }
        changes.sort_by(|one, other| one.key.cmp(&other.key));
        changes
    }
}
