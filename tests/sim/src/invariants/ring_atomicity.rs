//! Failure atomicity: nodes that go from one ring to the next together deliver the same frames in the regular
//! configuration, and the same frames in the transitional one (Moser et al. 1994, section 3, failure atomicity: FA).

use std::collections::BTreeMap;

use super::stays::{Frame, stays};
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let stays = stays(&history.rings)?;
    let mut first = BTreeMap::new();
    for stay in &stays {
        let Some(next) = stay.next else { continue };
        // An incarnation that ended during the change has not delivered everything.
        if !stay.owes(history) {
            continue;
        }
        let other: &mut &_ = first.entry((stay.ring, next)).or_insert(stay);
        for (part, ours, theirs) in [
            ("regular", &stay.regular, &other.regular),
            ("transitional", &stay.transitional, &other.transitional),
        ] {
            if !places(ours).eq(places(theirs)) {
                let (one, other) = (stay.name(), other.name());
                return Err(format!(
                    "{one} and {other} go to ring {next} together, but differ in the {part} configuration: {} \
                     frames up to {:?} and {} up to {:?}",
                    ours.len(),
                    ours.last().map(|frame| frame.seq),
                    theirs.len(),
                    theirs.last().map(|frame| frame.seq),
                ));
            }
        }
    }
    Ok(())
}

fn places(frames: &[Frame]) -> impl Iterator<Item = u64> {
    frames.iter().map(|frame| frame.seq)
}
