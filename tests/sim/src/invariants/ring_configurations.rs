//! Configurations of the ring (Moser et al. 1994, section 3, delivery of configuration changes: C1
//! to C6):
//!
//! - A node is a member of each ring that it installs.
//! - One name means the same members on all nodes.
//! - The nodes that go from one ring to the next together are exactly the transitional
//!   configuration, and all of them install the same one.
//! - After convergence, all members of a ring are in it.

use std::collections::BTreeMap;

use protocol::{Member, RingId};

use super::spans::{Span, spans};
use crate::history::History;

/// Checks a run; `Err` describes the first violation.
pub fn check(history: &History) -> Result<(), String> {
    let spans = spans(&history.rings)?;
    let mut names: BTreeMap<RingId, &Span<'_>> = BTreeMap::new();
    for span in &spans {
        if !span
            .members
            .iter()
            .any(|member| member.node.get() == span.life.id)
        {
            return Err(format!("{} is no member of it", span.name()));
        }
        let first = names.entry(span.ring).or_insert(span);
        if first.members != span.members {
            return Err(format!(
                "{} has {:?}, {} has {:?}",
                span.name(),
                span.members,
                first.name(),
                first.members
            ));
        }
    }
    for span in &spans {
        if let (Some(survivors), Some(next)) = (span.survivors, span.next) {
            passage(&spans, span, survivors, next)?;
        }
        let last = span.next.is_none() && !span.life.ended;
        if history.settled && last {
            let gone = spans.iter().find(|other| {
                let member = span
                    .members
                    .iter()
                    .any(|member| member.node.get() == other.life.id);
                member && other.next.is_none() && !other.life.ended && other.ring != span.ring
            });
            if let Some(gone) = gone {
                return Err(format!(
                    "at rest {} is a member of ring {}",
                    gone.name(),
                    span.ring
                ));
            }
        }
    }
    Ok(())
}

/// The survivors must be exactly the nodes that installed `next` and came from the same ring.
fn passage(
    spans: &[Span<'_>],
    span: &Span<'_>,
    survivors: &[Member],
    next: RingId,
) -> Result<(), String> {
    if let Some(outsider) = survivors
        .iter()
        .find(|member| !span.members.contains(member))
    {
        return Err(format!(
            "{}: {outsider:?} survives without having been a member",
            span.name()
        ));
    }
    // The last span of an incarnation may have ended between the two configurations.
    for other in spans.iter().filter(|other| other.next == Some(next)) {
        let survives = survivors
            .iter()
            .any(|member| member.node.get() == other.life.id);
        let together = other.ring == span.ring;
        if survives != together {
            let (one, other) = (span.name(), other.name());
            return Err(format!(
                "{one} and {other} go to ring {next}; survivors are {survivors:?}"
            ));
        }
        if together && other.survivors != Some(survivors) {
            let (one, other) = (span.name(), other.name());
            return Err(format!(
                "{one} and {other} go to ring {next} with different survivors"
            ));
        }
    }
    Ok(())
}
