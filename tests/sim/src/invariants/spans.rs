//! Divides the rings' own records by configuration: one incarnation of a node in one ring.

use protocol::{Member, RingId, ring::Configuration};

use crate::{
    history::History,
    ring_history::{Happened, RingHistory, RingLife},
};

/// A delivered frame.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Frame {
    /// Index of the ring that ordered the frame.
    pub(super) ring: usize,
    /// The frame's sequence number.
    pub(super) seq: u64,
    /// The step in which it was delivered.
    pub(super) step: u64,
    /// The sender's node id, as the receiver recorded it.
    pub(super) sender: u32,
    /// The guarantee, as the receiver recorded it.
    pub(super) safe: bool,
}

/// One incarnation in one ring: the deliveries in the regular configuration and in the transitional
/// one that followed.
#[derive(Clone, Debug)]
pub(super) struct Span<'a> {
    /// Index of the incarnation in [`RingHistory::lives`].
    pub(super) who: usize,
    pub(super) life: &'a RingLife,
    pub(super) ring: RingId,
    pub(super) members: &'a [Member],
    /// Deliveries in the regular configuration.
    pub(super) regular: Vec<Frame>,
    /// The members of the transitional configuration that followed.
    pub(super) survivors: Option<&'a [Member]>,
    /// Deliveries in the transitional configuration.
    pub(super) transitional: Vec<Frame>,
    /// The ring that the transitional configuration led to.
    pub(super) next: Option<RingId>,
    /// The next ring was installed, not only announced by the transitional configuration.
    pub(super) installed_next: bool,
}

impl Span<'_> {
    /// All deliveries, in order.
    pub(super) fn all(&self) -> impl Iterator<Item = &Frame> {
        self.regular.iter().chain(&self.transitional)
    }

    /// Whether the frame at sequence number `seq` was delivered.
    pub(super) fn delivers(&self, seq: u64) -> bool {
        let regular = self
            .regular
            .binary_search_by_key(&seq, |frame| frame.seq)
            .is_ok();
        regular
            || self
                .transitional
                .binary_search_by_key(&seq, |frame| frame.seq)
                .is_ok()
    }

    /// Whether the deliveries of this ring are complete: the node left it for the next ring, or the
    /// run ended converged.
    pub(super) fn is_closed(&self, history: &History) -> bool {
        self.next.is_some() || history.settled && !self.life.ended
    }

    /// Whether this incarnation must have delivered all frames that it owes to the ring. If it
    /// ended on the way to the next ring, perhaps in the middle of the deliveries, it owes nothing.
    pub(super) fn owes(&self, history: &History) -> bool {
        self.is_closed(history) && (self.installed_next || !self.life.ended)
    }

    /// The span's name in reports.
    pub(super) fn name(&self) -> String {
        format!(
            "node {} (life {}) in ring {}",
            self.life.id, self.life.life, self.ring
        )
    }
}

/// All spans of a run. `Err` if an incarnation's configurations do not alternate between regular
/// and transitional, starting with a regular one (Moser et al. 1994, section 3; C1).
pub(super) fn spans(rings: &RingHistory) -> Result<Vec<Span<'_>>, String> {
    let mut spans: Vec<Span<'_>> = Vec::new();
    for (who, life) in rings.lives.iter().enumerate() {
        let mut current: Option<Span<'_>> = None;
        for (step, happened) in &life.events {
            let wrong = |what: &str| Err(format!("{}: {what} at step {step}", rings.name(who)));
            match happened {
                Happened::Configured(Configuration::Regular { ring, members }) => {
                    if let Some(mut span) = current.take() {
                        if span.survivors.is_none() {
                            return wrong(
                                "a regular configuration without a transitional one before it",
                            );
                        }
                        if span.next != Some(*ring) {
                            return wrong(
                                "another ring than the transitional configuration led to",
                            );
                        }
                        span.installed_next = true;
                        spans.push(span);
                    }
                    let (regular, transitional) = (Vec::new(), Vec::new());
                    let (ring, members) = (*ring, members.as_slice());
                    current = Some(Span {
                        who,
                        life,
                        ring,
                        members,
                        regular,
                        survivors: None,
                        transitional,
                        next: None,
                        installed_next: false,
                    });
                }
                Happened::Configured(Configuration::Transitional { old, new, members }) => {
                    let Some(span) = current.as_mut().filter(|span| span.survivors.is_none())
                    else {
                        return wrong(
                            "a transitional configuration without a regular one before it",
                        );
                    };
                    if span.ring != *old {
                        return wrong("a transitional configuration of another ring");
                    }
                    (span.survivors, span.next) = (Some(members.as_slice()), Some(*new));
                }
                Happened::Delivered {
                    ring,
                    seq,
                    sender,
                    safe,
                } => {
                    let Some(span) = current.as_mut() else {
                        return wrong("a delivery before any ring");
                    };
                    let frame = Frame {
                        ring: *ring,
                        seq: *seq,
                        step: *step,
                        sender: sender.get(),
                        safe: *safe,
                    };
                    let part = if span.survivors.is_some() {
                        &mut span.transitional
                    } else {
                        &mut span.regular
                    };
                    part.push(frame);
                }
            }
        }
        spans.extend(current);
    }
    Ok(spans)
}
