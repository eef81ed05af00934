//! Origin: a delivered frame was sequenced before, in the ring that its receiver is in or has just
//! left. Sender and guarantee are those that the receiver reports. Each node delivers a ring's
//! frames in ascending order, so none twice (Moser et al. 1994, section 3, basic delivery and
//! delivery of configuration changes: B1, B2, B3, EV2, AG1 of our list).

use super::spans::spans;
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let rings = &history.rings;
    for span in spans(rings)? {
        let mut before = 0;
        for frame in span.all() {
            let story = &rings.rings[frame.ring];
            let wrong = |what: &str| Err(format!("{}: frame {} {what}", span.name(), frame.seq));
            if story.id != span.ring {
                return wrong(&format!("is of ring {}", story.id));
            }
            if frame.seq <= before {
                return wrong(&format!("comes after frame {before}"));
            }
            before = frame.seq;
            let Some(numbered) = story.numbered.get(&frame.seq) else {
                return wrong("was never sequenced");
            };
            let sender = rings.lives[numbered.by].id;
            if numbered.step > frame.step || sender != frame.sender || numbered.safe != frame.safe {
                return wrong(&format!(
                    "is {frame:?} here and {numbered:?} of node {sender} there"
                ));
            }
            if !span
                .members
                .iter()
                .any(|member| member.node.get() == sender)
            {
                return wrong(&format!("is of node {sender}, which is no member"));
            }
        }
    }
    Ok(())
}
