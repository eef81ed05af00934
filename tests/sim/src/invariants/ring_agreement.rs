//! Agreed delivery: in a regular configuration, a node delivers the ring's frames from the first on
//! without a gap. So of any two nodes, one has delivered a prefix of the other's frames. In the
//! transitional configuration, a frame may be missing only if its sender is not among the survivors
//! (Moser et al. 1994, section 3, agreed delivery: AG2, AG3, AG4).

use super::spans::spans;
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let rings = &history.rings;
    for span in spans(rings)? {
        for (frame, expected) in span.regular.iter().zip(1..) {
            if frame.seq != expected {
                return Err(format!(
                    "{}: frame {} instead of {expected}",
                    span.name(),
                    frame.seq
                ));
            }
        }
        let Some(last) = span.transitional.last() else {
            continue;
        };
        let story = &rings.rings[last.ring];
        let first = span.regular.len() as u64 + 1;
        for (seq, numbered) in story.numbered.range(first.min(last.seq)..last.seq) {
            let sender = rings.lives[numbered.by].id;
            let survivor = span
                .survivors
                .into_iter()
                .flatten()
                .any(|member| member.node.get() == sender);
            if survivor && !span.delivers(*seq) {
                let name = span.name();
                return Err(format!(
                    "{name}: frame {seq} of survivor {sender} is missing before {}",
                    last.seq
                ));
            }
        }
    }
    Ok(())
}
