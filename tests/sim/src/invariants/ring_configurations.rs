//! Configurations of the ring (Moser et al. 1994, section 3, delivery of configuration changes: C1 to C6):
//!
//! - A node is a member of each ring that it installs.
//! - One name means the same members on all nodes.
//! - The nodes that go from one ring to the next together are exactly the transitional configuration, and all of them
//!   install the same one.
//! - At rest, all members of a ring are in it.

use std::collections::BTreeMap;

use protocol::{Member, RingId};

use super::stays::{Stay, stays};
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let stays = stays(&history.rings)?;
    let mut names: BTreeMap<RingId, &Stay<'_>> = BTreeMap::new();
    for stay in &stays {
        if !stay.members.iter().any(|member| member.node.get() == stay.life.id) {
            return Err(format!("{} is no member of it", stay.name()));
        }
        let first = names.entry(stay.ring).or_insert(stay);
        if first.members != stay.members {
            return Err(format!(
                "{} has {:?}, {} has {:?}",
                stay.name(),
                stay.members,
                first.name(),
                first.members
            ));
        }
    }
    for stay in &stays {
        if let (Some(survivors), Some(next)) = (stay.survivors, stay.next) {
            passage(&stays, stay, survivors, next)?;
        }
        let last = stay.next.is_none() && !stay.life.ended;
        if history.settled && last {
            let gone = stays.iter().find(|other| {
                let member = stay.members.iter().any(|member| member.node.get() == other.life.id);
                member && other.next.is_none() && !other.life.ended && other.ring != stay.ring
            });
            if let Some(gone) = gone {
                return Err(format!("at rest {} is a member of ring {}", gone.name(), stay.ring));
            }
        }
    }
    Ok(())
}

/// The survivors must be exactly the nodes that installed `next` and came from the same ring.
fn passage(stays: &[Stay<'_>], stay: &Stay<'_>, survivors: &[Member], next: RingId) -> Result<(), String> {
    if let Some(outsider) = survivors.iter().find(|member| !stay.members.contains(member)) {
        return Err(format!("{}: {outsider:?} survives without having been a member", stay.name()));
    }
    // The last stay of an incarnation may have ended between the two configurations.
    for other in stays.iter().filter(|other| other.next == Some(next)) {
        let survives = survivors.iter().any(|member| member.node.get() == other.life.id);
        let together = other.ring == stay.ring;
        if survives != together {
            let (one, other) = (stay.name(), other.name());
            return Err(format!("{one} and {other} go to ring {next}; survivors are {survivors:?}"));
        }
        if together && other.survivors != Some(survivors) {
            let (one, other) = (stay.name(), other.name());
            return Err(format!("{one} and {other} go to ring {next} with different survivors"));
        }
    }
    Ok(())
}
