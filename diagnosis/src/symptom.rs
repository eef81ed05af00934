//! One thing that was observed to be wrong, on one node or on one path.

use std::net::SocketAddr;

use api::Event;

use crate::{
    Cause, Measure,
    timeline::{OPEN, Row},
};

/// A fault of a node, if `from` and `to` are the same, or else of the path between them.
#[derive(Clone, Debug)]
pub(crate) struct Symptom<'a> {
    pub(crate) cause: Cause,
    /// The daemon's word for it, where that changes the text.
    pub(crate) detail: Option<api::Cause>,
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) link: Option<u8>,
    pub(crate) arbiter: Option<SocketAddr>,
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// It may have begun some seconds after `start`.
    pub(crate) is_vague: bool,
    pub(crate) measure: Option<Measure>,
    /// The event that shows its start. `None`: it was seen in a state, or it continues an earlier symptom.
    pub(crate) event: Option<&'a Event>,
    /// What a state says about it.
    pub(crate) remark: Option<String>,
}

/// Nodes connect within this time after an obstacle has gone.
pub(crate) const RECONNECT_MS: i64 = 3_000;

/// The corrected times of two nodes may differ by this much.
pub(crate) const SLACK_MS: i64 = 400;

impl<'a> Symptom<'a> {
    pub(crate) const fn new(cause: Cause, [from, to]: [u32; 2], start: i64, end: i64) -> Self {
        Self {
            cause,
            detail: None,
            from,
            to,
            link: None,
            arbiter: None,
            start,
            end,
            is_vague: false,
            measure: None,
            event: None,
            remark: None,
        }
    }

    /// A symptom that begins with this event.
    pub(crate) fn of(cause: Cause, path: [u32; 2], row: Row<'a>, end: i64) -> Self {
        Self {
            link: row.link,
            arbiter: row.arbiter,
            event: Some(row.event),
            ..Self::new(cause, path, row.at, end)
        }
    }

    /// Symptoms of the same kind get the same text.
    pub(crate) const fn kind(
        &self,
    ) -> (
        Cause,
        Option<api::Cause>,
        Option<u8>,
        Option<SocketAddr>,
        bool,
    ) {
        (
            self.cause,
            self.detail,
            self.link,
            self.arbiter,
            self.from == self.to,
        )
    }

    pub(crate) const fn is_open(&self) -> bool {
        self.end == OPEN
    }

    pub(crate) const fn involves(&self, node: u32) -> bool {
        self.from == node || self.to == node
    }

    /// Whether it is a fault of one of these nodes, or of the path between them.
    pub(crate) const fn is_between(&self, [one, other]: [u32; 2]) -> bool {
        (self.from == one || self.from == other) && (self.to == one || self.to == other)
    }

    /// Whether it was there at this time, or at most `after` before.
    pub(crate) const fn covers(&self, time: i64, after: i64) -> bool {
        self.start - SLACK_MS <= time && time <= self.end + after
    }

    /// Whether a daemon was not running, or not scheduled.
    pub(crate) fn is_outage(&self) -> bool {
        (Cause::Stopped..=Cause::Awaited).contains(&self.cause)
    }

    /// Whether no connection is possible meanwhile, at least on its link.
    pub(crate) fn separates(&self) -> bool {
        use Cause::{
            AddressTaken, Disconnected, Interface, OneWay, PathMtu, PortClosed, Rejected, Silent,
        };
        matches!(
            self.cause,
            Rejected | AddressTaken | OneWay | Disconnected | PortClosed | Silent
        ) && self.link.is_none()
            || (Interface..=Cause::Awaited).contains(&self.cause)
            || self.cause == PathMtu && self.measure.is_none()
    }
}
