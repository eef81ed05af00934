//! What both protocols know about their process group and their daemon.

use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use ipc::message::cpg::GroupStatus;
use serde::{Deserialize, Serialize};

use crate::{
    Guarantee,
    cpg::{self, Address, MEMBERS_MAX, Reason, RingId},
    replicated::{Error, Wait},
};

/// Node id and process id.
pub(super) type Process = (u32, u32);

/// The members, the daemon's latest status, and the messages to send. It lasts for one connection.
#[derive(Debug, Default)]
pub struct Group {
    pub(super) me: Option<Process>,
    pub(super) members: BTreeSet<Process>,
    pub(super) ring: Option<RingId>,
    /// The first ring of this connection.
    pub(super) joined: u64,
    /// The latest status, and when it was requested.
    pub(super) answer: Option<(Duration, GroupStatus)>,
    /// How much of a replica's log this ring has delivered, and how much of that in its regular configuration.
    pub(super) delivered: u64,
    pub(super) committed: u64,
    /// The next request does not wait for the interval.
    pub(super) is_urgent: bool,
    /// When the open request for the status was made, and `delivered` at that time. `None` if its answer is not wanted any more.
    request: Option<(Duration, Option<u64>)>,
    interval: Duration,
    outbox: VecDeque<(Guarantee, Vec<u8>)>,
}

/// An event, after the group has recorded it.
pub(super) enum GroupEvent {
    Ring,
    Members {
        joined: Vec<Process>,
        left: Vec<(Process, Reason)>,
    },
    Message(Process, Bytes),
}

impl Group {
    /// The next message for the group. Messages must be sent in this order.
    pub fn poll_message(&mut self) -> Option<(Guarantee, Vec<u8>)> {
        self.outbox.pop_front()
    }

    /// Whether to request the group's status now. The request must not be made before `now`.
    pub fn poll_request(&mut self, now: Duration) -> bool {
        let is_due = self.request_due() <= now;
        if is_due {
            (self.request, self.is_urgent) = (Some((now, Some(self.delivered))), false);
        }
        is_due
    }

    /// The daemon has answered the request, and the member's connection was alive after that.
    pub fn handle_status(&mut self, status: GroupStatus) {
        if let Some((asked, Some(delivered))) = self.request.take() {
            self.answer = Some((asked, status));
            if Some(status.ring) == self.ring && status.stable_ms > 0 {
                self.committed = delivered;
            }
        }
    }

    pub(super) fn request_due(&self) -> Duration {
        if self.request.is_some() || self.ring.is_none() {
            return Duration::MAX;
        }
        self.answer
            .filter(|_| !self.is_urgent)
            .map_or(Duration::ZERO, |(asked, _)| asked + self.interval)
    }

    pub(super) fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Discards the status. The next one is requested after this moment.
    pub(super) fn refresh(&mut self) {
        self.answer = None;
        self.request = self.request.map(|(asked, _)| (asked, None));
    }

    /// The status, if it is about the ring that the events have reached.
    pub(super) fn status(&self) -> Option<GroupStatus> {
        self.answer
            .map(|(_, status)| status)
            .filter(|status| Some(status.ring) == self.ring)
    }

    /// What keeps every protocol from going on.
    pub(super) fn waits_for(&self) -> Option<Wait> {
        if self.ring.is_none() {
            return Some(Wait::Daemon);
        }
        self.answer
            .and_then(|(_, status)| status.quorate_since.is_none().then_some(Wait::Quorum))
    }

    /// The wait for members that have not answered. If this one is among them, the others may not be to blame.
    pub(super) fn awaited<'a>(
        &self,
        silent: impl IntoIterator<Item = &'a Process>,
    ) -> Option<Wait> {
        let &(node, pid) = silent
            .into_iter()
            .min_by_key(|member| Some(**member) != self.me)?;
        Some(if self.me == Some((node, pid)) {
            Wait::Ring
        } else {
            Wait::Member { node, pid }
        })
    }

    /// Whether `members` are all of them: an event lists only so many.
    pub(super) fn is_listed(&self) -> bool {
        self.members.len() < MEMBERS_MAX
    }

    pub(super) fn send(&mut self, guarantee: Guarantee, message: &impl Serialize) {
        let bytes =
            postcard::to_io(message, vec![FORMAT]).expect("the protocols' types can be encoded");
        self.outbox.push_back((guarantee, bytes));
    }

    pub(super) fn handle(&mut self, event: cpg::Event) -> Result<GroupEvent, Error> {
        let process = |address: &Address| (address.nodeid, address.pid);
        Ok(match event {
            cpg::Event::Deliver {
                nodeid,
                pid,
                message,
                ..
            } => GroupEvent::Message((nodeid, pid), message),
            // All connections get it. Before the own join, the members are not known, and the ring comes again after that.
            cpg::Event::TotemConfigurationChange { .. } if self.me.is_none() => {
                GroupEvent::Members {
                    joined: Vec::new(),
                    left: Vec::new(),
                }
            }
            cpg::Event::TotemConfigurationChange { ring, .. } => {
                if self.ring.replace(ring).is_none() {
                    self.joined = ring.seq;
                }
                (self.delivered, self.committed) = (0, 0);
                self.refresh();
                GroupEvent::Ring
            }
            cpg::Event::ConfigurationChange {
                members,
                joined,
                left,
                ..
            } => {
                // The first event is the own join.
                self.me = self.me.or(joined.first().map(process));
                self.members = members.iter().map(process).collect();
                // A newcomer makes room itself. After a merge, the last members do.
                let is_excess = |new: &Address| match new.reason {
                    Reason::Join => Some(process(new)) == self.me,
                    _ => self.me >= self.members.last().copied(),
                };
                if !self.is_listed() && joined.iter().any(is_excess) {
                    return Err(Error::Failed(format!(
                        "more than {} processes have opened this name",
                        MEMBERS_MAX - 1
                    )));
                }
                let left = left
                    .iter()
                    .map(|address| (process(address), address.reason))
                    .collect();
                GroupEvent::Members {
                    joined: joined.iter().map(process).collect(),
                    left,
                }
            }
        })
    }
}

pub(super) fn decode<'a, T: Deserialize<'a>>(
    (node, pid): Process,
    message: &'a [u8],
) -> Result<T, Error> {
    let decoded = message
        .strip_prefix(&[FORMAT])
        .and_then(|rest| postcard::from_bytes(rest).ok());
    decoded.ok_or_else(|| {
        Error::Failed(format!(
            "process {pid} on node {node} uses another message format"
        ))
    })
}

/// The first byte of each message.
const FORMAT: u8 = 1;

/// Checks one protocol's messages against the samples of earlier releases; see [`samples::check_bytes`].
#[cfg(test)]
pub(super) fn check_samples<T: Serialize + serde::de::DeserializeOwned>(
    name: &str,
    kinds_at: &[usize],
    examples: &[T],
) {
    let encode = |message: &T| {
        let mut group = Group::default();
        group.send(Guarantee::Agreed, message);
        group.poll_message().expect("it was sent").1
    };
    samples::check_bytes(name, kinds_at, examples.iter().map(encode), |bytes| {
        Some(encode(&decode((1, 2), bytes).ok()?))
    });
}
