//! Self-delivery on the ring: a node delivers every frame that it sequenced, in the same ring,
//! unless the node fails first (Moser et al. 1994, section 3, self-delivery: SD).

use super::spans::spans;
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let rings = &history.rings;
    for span in spans(rings)?.iter().filter(|span| span.owes(history)) {
        let story = rings.rings.iter().find(|story| story.id == span.ring);
        let own = story
            .into_iter()
            .flat_map(|story| &story.numbered)
            .filter(|(_, n)| n.by == span.who);
        for (seq, _) in own {
            if !span.delivers(*seq) {
                return Err(format!(
                    "{} never delivers its own frame {seq}",
                    span.name()
                ));
            }
        }
    }
    Ok(())
}
