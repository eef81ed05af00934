//! Chooses the changes of holders that go into the log and the history.
//!
//! A lock can change hands a thousand times a second, and the history must last for months. So each
//! name and each owner has an allowance. The routine use of locks has allowances of its own, or it
//! would hide the loss of a lock and the change of a leader.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use api::{ClaimEnd, ClaimHolder, ClaimKind, NodeEvent};
use protocol::{Instant, NodeId};

use super::claim::{ClaimKey, ClaimTerms};

/// A process has got a name, or has it no more.
#[derive(Debug)]
pub(super) struct HolderChange {
    pub(super) terms: Arc<ClaimTerms>,
    pub(super) token: u64,
    /// When the process has asked for the name.
    pub(super) claimed: Instant,
    /// `None`: it has got the name.
    pub(super) end: Option<ClaimEnd>,
}

#[derive(Debug, Default)]
pub(super) struct HolderLog {
    routine: BTreeMap<String, OwnerAllowance>,
    notable: BTreeMap<String, OwnerAllowance>,
}

/// Each time is when that allowance will be whole again.
#[derive(Debug)]
struct OwnerAllowance {
    whole_at: Instant,
    /// Only a recorded event adds a name, so [`OWNER_RATE`] bounds their number.
    names: BTreeMap<ClaimKey, Instant>,
    /// The changes that were left out since the last event. The next event reports this number.
    omitted: u64,
}

/// `burst` events at once, and then one in each `interval`.
struct EventRate {
    burst: u32,
    interval: Duration,
}

const NAME_RATE: EventRate = EventRate {
    burst: 16,
    interval: Duration::from_secs(30 * 60),
};
const OWNER_RATE: EventRate = EventRate {
    burst: 64,
    interval: Duration::from_secs(10 * 60),
};

/// A lock that was claimed longer ago guards a service, not a short job.
const ROUTINE_MAX: Duration = Duration::from_secs(10 * 60);

/// Other nodes can name any owner.
const OWNERS_MAX: usize = 256;

impl HolderLog {
    /// The event for a change on `node`, unless there were too many like it.
    pub(super) fn admit(
        &mut self,
        now: Instant,
        node: NodeId,
        change: &HolderChange,
    ) -> Option<NodeEvent> {
        let key = &change.terms.key;
        // Routine is a short job that takes a lock and gives it back by itself.
        let is_routine = key.kind == ClaimKind::Lock
            && change.end.is_none_or(ClaimEnd::is_voluntary)
            && now.since(change.claimed) < ROUTINE_MAX;
        let owners = if is_routine {
            &mut self.routine
        } else {
            &mut self.notable
        };
        if owners.len() >= OWNERS_MAX && !owners.contains_key(&key.owner) {
            // An owner whose allowance is whole again gains nothing from being forgotten.
            owners.retain(|_, owner| now < owner.whole_at);
            if owners.len() >= OWNERS_MAX {
                return None;
            }
        }
        let owner = owners.entry(key.owner.clone()).or_insert(OwnerAllowance {
            whole_at: now,
            names: BTreeMap::new(),
            omitted: 0,
        });
        let omitted = owner.take(now, key)?;
        let holder = ClaimHolder {
            kind: key.kind,
            owner: key.owner.clone(),
            name: key.name.clone(),
            node: node.get(),
            pid: change.terms.pid,
            token: change.token,
        };
        Some(match change.end {
            None => NodeEvent::ClaimGranted { holder, omitted },
            Some(cause) => NodeEvent::ClaimEnded {
                holder,
                cause,
                omitted,
            },
        })
    }
}

impl OwnerAllowance {
    /// `Some`: there is room for an event, and so many were omitted before it.
    fn take(&mut self, now: Instant, key: &ClaimKey) -> Option<u64> {
        let name = NAME_RATE.take(now, self.names.get(key).copied().unwrap_or(now));
        let Some((name, owner)) = name.zip(OWNER_RATE.take(now, self.whole_at)) else {
            self.omitted += 1;
            return None;
        };
        self.whole_at = owner;
        self.names.retain(|_, whole_at| now < *whole_at);
        self.names.insert(key.clone(), name);
        Some(std::mem::take(&mut self.omitted))
    }
}

impl EventRate {
    /// When an allowance will be whole again after one more event. `None`: it is used up.
    fn take(&self, now: Instant, whole_at: Instant) -> Option<Instant> {
        let debt = whole_at.since(now) + self.interval;
        (debt <= self.interval * self.burst).then(|| now + debt)
    }
}
