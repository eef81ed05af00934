//! Failure atomicity: nodes that go from one ring to the next together deliver the same frames in
//! the regular configuration, and the same frames in the transitional one (Moser et al. 1994,
//! section 3, failure atomicity: FA).

use std::collections::BTreeMap;

use super::spans::{Frame, spans};
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let spans = spans(&history.rings)?;
    let mut first = BTreeMap::new();
    for span in &spans {
        let Some(next) = span.next else { continue };
        // An incarnation that ended during the change has not delivered everything.
        if !span.owes(history) {
            continue;
        }
        let other: &mut &_ = first.entry((span.ring, next)).or_insert(span);
        for (part, ours, theirs) in [
            ("regular", &span.regular, &other.regular),
            ("transitional", &span.transitional, &other.transitional),
        ] {
            if !places(ours).eq(places(theirs)) {
                let (one, other) = (span.name(), other.name());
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
