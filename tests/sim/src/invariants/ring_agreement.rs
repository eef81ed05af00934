//! Agreed delivery: in a regular configuration, a node delivers the ring's frames from the first on without a gap. So
//! of any two nodes, one has delivered a prefix of the other's frames. In the transitional configuration, a frame may
//! be missing only if its sender is not among the survivors (Moser et al. 1994, section 3, agreed delivery: AG2, AG3,
//! AG4).

use super::stays::stays;
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let rings = &history.rings;
    for stay in stays(rings)? {
        for (frame, expected) in stay.regular.iter().zip(1..) {
            if frame.seq != expected {
                return Err(format!("{}: frame {} instead of {expected}", stay.name(), frame.seq));
            }
        }
        let Some(last) = stay.transitional.last() else { continue };
        let story = &rings.rings[last.ring];
        let first = stay.regular.len() as u64 + 1;
        for (seq, numbered) in story.numbered.range(first.min(last.seq)..last.seq) {
            let sender = rings.lives[numbered.by].id;
            let survivor = stay.survivors.into_iter().flatten().any(|member| member.node.get() == sender);
            if survivor && !stay.delivers(*seq) {
                let name = stay.name();
                return Err(format!(
                    "{name}: frame {seq} of survivor {sender} is missing before {}",
                    last.seq
                ));
            }
        }
    }
    Ok(())
}
