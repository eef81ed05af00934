//! Faults of single links, for clusters whose nodes have several.

use std::{ops::Range, time::Duration};

use super::{Action, Timed};
use crate::rng::Rng;

/// Restricts faults of paths to single links, and adds failures of whole switches until `busy` is
/// over.
///
/// In half of the schedules, all of them concern the same link. The other links then work all the
/// time, so that these faults must not change any ring.
pub fn spread(rng: &mut Rng, schedule: &mut Vec<Timed>, links: usize, busy: Duration) {
    let only = rng.chance(500).then(|| rng.index(links));
    for timed in &mut *schedule {
        // What ends a fault must reach the link that has it.
        let ends = matches!(timed.action, Action::Rejoin { .. } | Action::Fix);
        let link = only.or_else(|| (!ends && rng.chance(ONE_LINK)).then(|| rng.index(links)));
        if let Some(link) = link {
            timed.action = timed.action.clone().on_link(link);
        }
    }
    let mut at = rng.duration(CALM);
    while at < busy {
        let (link, lasts) = (
            only.unwrap_or_else(|| rng.index(links)),
            rng.duration(OUTAGE),
        );
        schedule.push(Timed {
            at,
            action: Action::SwitchFails.on_link(link),
        });
        schedule.push(Timed {
            at: at + lasts,
            action: Action::Fix.on_link(link),
        });
        at += lasts + rng.duration(CALM);
    }
    schedule.sort_by_key(|timed| timed.at);
}

/// Per 1,000 faults of paths: those that concern one link, if all links have faults.
const ONE_LINK: u32 = 700;
/// The time between two failures of switches.
const CALM: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(10);
/// How long a switch fails.
const OUTAGE: Range<Duration> = Duration::from_millis(50)..Duration::from_secs(6);
