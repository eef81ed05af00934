//! One thing that was observed to be wrong, on one node or on one path.

use std::net::SocketAddr;

use api::{ArbiterLoss, DeviceLoss, Event, NetworkFaultKind, RejectCause, StopCause};

use crate::{
    cause::{Cause, Class},
    periods::Periods,
    problem::Measure,
    time::{Delta, End, SLACK, Time},
    timeline::{Row, Span},
};

/// A fault of a node, if `from` and `to` are the same, or else of the path between them.
#[derive(Clone, Debug)]
pub(crate) struct Symptom<'a> {
    pub(crate) cause: Cause,
    pub(crate) detail: Detail,
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) link: Option<u8>,
    pub(crate) start: Time,
    pub(crate) end: End,
    /// It may have begun some seconds after `start`.
    pub(crate) is_vague: bool,
    /// Its witness could not observe it after `end`.
    pub(crate) may_have_lasted: bool,
    pub(crate) measure: Option<Measure>,
    /// The event that shows its start. `None`: it was seen in a state, or it continues an earlier
    /// symptom.
    pub(crate) event: Option<&'a Event>,
    /// What a state says about it.
    pub(crate) remark: Option<String>,
}

/// What the daemon has said about a cause, where that changes the text.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Detail {
    None,
    Stop(StopCause),
    Network(NetworkFaultKind),
    Rejected(RejectCause),
    Device(DeviceLoss),
    Arbiter(Option<SocketAddr>, ArbiterLoss),
    /// The others have seen only silence, so the daemon may have hung before it ended.
    FellSilent,
}

impl<'a> Symptom<'a> {
    /// A fault of one node.
    pub(crate) const fn new(cause: Cause, node: u32, start: Time, end: End) -> Self {
        Self {
            cause,
            detail: Detail::None,
            from: node,
            to: node,
            link: None,
            start,
            end,
            is_vague: false,
            may_have_lasted: false,
            measure: None,
            event: None,
            remark: None,
        }
    }

    /// A fault of the node that has recorded an event, at that moment.
    pub(crate) fn at(cause: Cause, row: Row<'a>) -> Self {
        Self {
            link: row.what.link(),
            event: Some(row.event),
            ..Self::new(cause, row.node, row.at, End::At(row.at))
        }
    }

    /// A fault on the path from the node that has recorded a span to the one that it is about.
    pub(crate) fn during(cause: Cause, span: &Span<'a>) -> Self {
        Self {
            to: span.about,
            end: span.end,
            may_have_lasted: span.is_cut_short,
            ..Self::at(cause, span.row)
        }
    }

    pub(crate) fn index<'s>(symptoms: impl IntoIterator<Item = &'s Self>) -> Periods<&'s Self> {
        Periods::new(symptoms, |it| (it.start, it.end))
    }

    pub(crate) fn on_path(self, from: u32, to: u32) -> Self {
        Self { from, to, ..self }
    }

    pub(crate) fn since(self, start: Time) -> Self {
        Self { start, ..self }
    }

    pub(crate) fn with(self, detail: Detail) -> Self {
        Self { detail, ..self }
    }

    /// Symptoms that are alike get the same text.
    pub(crate) fn is_like(&self, other: &Symptom<'_>) -> bool {
        self.cause == other.cause
            && self.detail == other.detail
            && self.link == other.link
            && (self.from == self.to) == (other.from == other.to)
    }

    pub(crate) const fn involves(&self, node: u32) -> bool {
        self.from == node || self.to == node
    }

    /// Whether it is a fault of one of these nodes, or of the path between them.
    pub(crate) const fn is_between(&self, one: u32, other: u32) -> bool {
        (self.from == one || self.from == other) && (self.to == one || self.to == other)
    }

    /// Whether it was there at this time, or at most `after` before.
    pub(crate) fn covers(&self, time: Time, after: Delta) -> bool {
        self.start - SLACK <= time && End::At(time) <= self.end + after
    }

    /// Whether a daemon was not running, or not scheduled.
    pub(crate) const fn is_outage(&self) -> bool {
        matches!(self.cause.class(), Class::Exit | Class::Pause)
    }

    /// Whether no connection is possible meanwhile, at least on its link.
    pub(crate) fn separates(&self) -> bool {
        match self.cause.class() {
            Class::HostNetwork | Class::Exit | Class::Pause => true,
            Class::Cut => self.link.is_none(),
            // If not even packets of the base size pass, there is no MTU to report.
            _ => self.cause == Cause::PathMtu && self.measure.is_none(),
        }
    }
}
