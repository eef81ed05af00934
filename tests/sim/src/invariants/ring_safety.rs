//! Safe delivery on the ring: if one member of a configuration delivers a frame as safe, every
//! other member delivers it too, unless that member fails first. This holds whichever configuration
//! the members continue to. In a regular configuration, a safe frame is delivered only after all
//! members have installed the configuration (Moser et al. 1994, section 3, safe delivery: SF1, SF2,
//! and EV3 for members that are separated on the way to the next ring, the reason for obligation
//! sets).

use std::collections::BTreeMap;

use protocol::RingId;

use super::spans::{Span, spans};
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let spans = spans(&history.rings)?;
    let mut places: BTreeMap<RingId, Vec<&Span<'_>>> = BTreeMap::new();
    for span in &spans {
        places.entry(span.ring).or_default().push(span);
    }
    for span in &spans {
        let companions = places
            .get(&span.ring)
            .map(Vec::as_slice)
            .unwrap_or_default();
        if span.regular.iter().any(|frame| frame.safe) {
            let installed = |id: u32| companions.iter().any(|other| other.life.id == id);
            if let Some(absent) = span
                .members
                .iter()
                .find(|member| !installed(member.node.get()))
            {
                return Err(format!(
                    "{} delivers safe frames, {absent:?} never installed it",
                    span.name()
                ));
            }
        }
        for other in companions
            .iter()
            .filter(|other| other.who != span.who && other.owes(history))
        {
            owed(span, other)?;
        }
    }
    Ok(())
}

/// Fails unless `other` has delivered every frame that `span` delivered as safe in a configuration
/// with both.
fn owed(span: &Span<'_>, other: &Span<'_>) -> Result<(), String> {
    let survives = span
        .survivors
        .into_iter()
        .flatten()
        .any(|member| member.node.get() == other.life.id);
    let regular = span.regular.iter();
    let transitional = span.transitional.iter().filter(|_| survives);
    for frame in regular.chain(transitional).filter(|frame| frame.safe) {
        if !other.delivers(frame.seq) {
            let (one, other) = (span.name(), other.name());
            return Err(format!(
                "{one} delivers safe frame {}, {other} does not",
                frame.seq
            ));
        }
    }
    Ok(())
}
