//! Self-delivery on the ring: a node delivers every frame that it numbered, in the same ring, unless the node fails
//! first (Moser et al. 1994, section 3, self-delivery: SD).

use super::stays::stays;
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let rings = &history.rings;
    for stay in stays(rings)?.iter().filter(|stay| stay.owes(history)) {
        let story = rings.rings.iter().find(|story| story.id == stay.ring);
        let own = story.into_iter().flat_map(|story| &story.numbered).filter(|(_, n)| n.by == stay.who);
        for (seq, _) in own {
            if !stay.delivers(*seq) {
                return Err(format!("{} never delivers its own frame {seq}", stay.name()));
            }
        }
    }
    Ok(())
}
