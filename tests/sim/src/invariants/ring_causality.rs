//! Causal delivery: before a node delivers a frame, it has delivered every frame that the frame's
//! sender had delivered or sequenced before (Moser et al. 1994, section 3, causal delivery: CA).
//!
//! A sender delivers a regular configuration without a gap, so one number describes all that it had
//! delivered. The vector clock of a ring therefore has a single component besides the sender's own.

use std::collections::BTreeMap;

use super::spans::spans;
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let rings = &history.rings;
    for span in spans(rings)? {
        // The frames up to `gapless` were delivered without a gap; `own` holds the last delivered
        // frame of each sender.
        let gapless = span.regular.len() as u64;
        let mut own: BTreeMap<usize, u64> = BTreeMap::new();
        for frame in span.all() {
            let story = &rings.rings[frame.ring];
            let Some(numbered) = story.numbered.get(&frame.seq) else {
                continue;
            };
            if numbered.delivered > gapless {
                let lacking = (gapless + 1..=numbered.delivered)
                    .find(|seq| story.numbered.contains_key(seq) && !span.delivers(*seq));
                if let Some(seq) = lacking {
                    return Err(format!(
                        "{}: frame {} came, and {seq} before it did not",
                        span.name(),
                        frame.seq
                    ));
                }
            }
            own.insert(numbered.by, frame.seq);
        }
        // No frame of a sender may be missing before a later one of the same sender that was
        // delivered.
        for (sender, last) in own {
            let story = rings.rings.iter().find(|story| story.id == span.ring);
            let earlier = story
                .into_iter()
                .flat_map(|story| story.numbered.range((gapless + 1).min(last)..last));
            for (seq, _) in earlier.filter(|(_, numbered)| numbered.by == sender) {
                if !span.delivers(*seq) {
                    return Err(format!(
                        "{}: {seq} is left out, {last} of the same sender is not",
                        span.name()
                    ));
                }
            }
        }
    }
    Ok(())
}
