//! One order for the events of pmxcfs, although they come on two connections.
//!
//! pmxcfs always reads its quorum connection first. If it is behind, a quorum event overtakes the
//! writes before it. After a loss of quorum, it would discard writes that another member has
//! acknowledged. After a loss and a return, it would acknowledge a write that nobody else has.
//!
//! So an event is sent on one connection only when pmxcfs has read all that was sent on the other.
//! The events of the group wait in their outlet, and this rule releases them one by one.

use std::time::Duration;

use ipc::message::{ClientId, Event, cpg};
use protocol::{Instant, NodeId, mutant};

use crate::{
    node::{
        outbox::Outbox,
        outlet::{Hold, Outlet, Outlets, PROBE_INTERVAL, Release, time_between_probes},
    },
    quorum::Quorum,
};

/// The rule for one pmxcfs, from its join on.
#[derive(Debug)]
pub(super) struct Feed {
    /// The connection that has joined the group.
    member: ClientId,
    /// The connections of the process to the quorum service.
    trackers: Vec<ClientId>,
    /// The number of events of `member` that this rule has looked at, and for which it is decided
    /// whether they have quorum.
    seen: u64,
    decided: u64,
    /// What the last quorum event has said.
    was_told_quorate: bool,
    /// The time to the next probe, while an event waits for the reader. It doubles with each one.
    backoff: Duration,
    exchange: Option<StateExchange>,
    update: Update,
}

/// How far the present group has come in giving all members the winning database.
#[derive(Debug)]
enum Update {
    /// These members have sent their states.
    Open(Vec<u32>),
    /// This pmxcfs has that database when it has read the event with this number.
    Complete(u64),
}

/// After each change of their group, the members send their states, and writes wait for that. Only
/// then can a pmxcfs that does not read block the others.
#[derive(Debug)]
struct StateExchange {
    /// The number of the event with the last change.
    change: u64,
    /// The members that have sent nothing since. The exchange lasts as long as there is one.
    silent: Vec<u32>,
    /// For how long this pmxcfs has made no progress with it, while the ring was delivering.
    blocked_for: Duration,
    /// When that was last updated, and how many events pmxcfs had read then.
    checked_at: Instant,
    read: u64,
}

impl Feed {
    /// Its first event is "not quorate", which replaces what pmxcfs was told as an ordinary client.
    pub(super) fn new(member: ClientId, outlets: &mut Outlets) -> Self {
        outlets.hold(member, Hold::All);
        let sent = outlets.get(member).map_or(0, Outlet::sent_count);
        Self {
            member,
            trackers: Vec::new(),
            seen: sent,
            decided: sent,
            was_told_quorate: false,
            backoff: PROBE_FAST,
            exchange: None,
            update: Update::Open(Vec::new()),
        }
    }

    pub(super) fn member(&self) -> ClientId {
        self.member
    }

    pub(super) fn was_told_quorate(&self) -> bool {
        self.was_told_quorate
    }

    /// For how long the other members have been waiting for this one alone.
    pub(super) fn hung_for(&self) -> Duration {
        let exchange = self.exchange.as_ref();
        exchange.map_or(Duration::ZERO, |it| it.blocked_for)
    }

    /// Whether pmxcfs has the database of its present group. If it has only to read that, a probe
    /// follows soon, because the node cannot take over before.
    pub(super) fn has_caught_up(&self, now: Instant, outlets: &mut Outlets) -> bool {
        if mutant!(CurrentBeforeUpdate) {
            return true;
        }
        let (Update::Complete(last), Some(outlet)) = (&self.update, outlets.get(self.member))
        else {
            return false;
        };
        let has_read = outlet.consumed_count() > *last;
        if !has_read {
            outlets.probe_by(now + PROBE_UPDATE);
        }
        has_read
    }

    /// A connection of the process has opened or closed.
    pub(super) fn set_trackers(&mut self, trackers: Vec<ClientId>, outlets: &mut Outlets) {
        if outlets.get(self.member).is_none() {
            *self = Self::new(self.member, outlets);
        }
        self.trackers = trackers;
    }

    /// Looks at the new events of the group. They wait for [`decide`](Self::decide), which can still
    /// take their quorum away.
    pub(super) fn observe(
        &mut self,
        now: Instant,
        this: NodeId,
        is_quorate: bool,
        outlets: &mut Outlets,
    ) {
        for held in outlets.held_from(self.member, self.seen) {
            held.lacks_quorum = !is_quorate;
            match &held.event {
                Event::Cpg(event) => self.follow_exchange(now, this, event),
                Event::CpgLong(long) => self.follow_exchange(now, this, &long.event),
                _ => {}
            }
            self.seen += 1;
        }
    }

    fn follow_exchange(&mut self, now: Instant, this: NodeId, event: &cpg::Event) {
        match event {
            cpg::Event::ConfigurationChange { members, .. } => {
                let exchange = self.exchange.get_or_insert(StateExchange {
                    change: 0,
                    silent: Vec::new(),
                    blocked_for: Duration::ZERO,
                    checked_at: now,
                    read: 0,
                });
                exchange.change = self.seen;
                exchange.silent.clear();
                // A member that is alone sends no state.
                if members.len() > 1 {
                    exchange.silent.extend(members.iter().map(|it| it.nodeid));
                    self.update = Update::Open(Vec::new());
                } else {
                    self.update = Update::Complete(self.seen);
                }
            }
            cpg::Event::Deliver {
                nodeid, message, ..
            }
            | cpg::Event::PartialDeliver {
                nodeid,
                kind: cpg::Fragment::First,
                fragment: message,
                ..
            } => {
                self.follow_update(*nodeid, message);
                let Some(exchange) = &mut self.exchange else {
                    return;
                };
                exchange.silent.retain(|node| node != nodeid);
                // pmxcfs reads nothing while it sends its database, however long that takes.
                if *nodeid == this.get() && message.starts_with(&KIND_UPDATE.to_ne_bytes()) {
                    exchange.blocked_for = Duration::ZERO;
                }
            }
            cpg::Event::PartialDeliver { .. } | cpg::Event::TotemConfigurationChange { .. } => {}
        }
    }

    fn follow_update(&mut self, sender: u32, message: &[u8]) {
        let Update::Open(answered) = &mut self.update else {
            return;
        };
        let is = |kind: u16| message.starts_with(&kind.to_ne_bytes());
        let has_answered = answered.contains(&sender);
        if is(KIND_STATE) && !has_answered {
            answered.push(sender);
        } else if is(KIND_UPDATE_COMPLETE) && has_answered {
            // Without its sender's state before it, it would end the update of an earlier group.
            self.update = Update::Complete(self.seen);
        }
    }

    /// Decides whether the events so far have quorum.
    pub(super) fn decide(&mut self, is_quorate: bool, outlets: &mut Outlets) {
        for held in outlets.held_from(self.member, self.decided) {
            held.lacks_quorum |= !is_quorate;
        }
        self.decided = self.seen;
    }

    /// Sends the decided events, each after the quorum that it had, and then the present quorum.
    pub(super) fn send(
        &mut self,
        now: Instant,
        is_quorate: bool,
        quorum: &mut Quorum,
        out: &mut Outbox,
    ) {
        loop {
            // This also reaches a quorum connection that pmxcfs has just opened.
            quorum.overrule(&self.trackers, self.was_told_quorate, out);
            let next = self.next_quorum(&out.outlets);
            let needed = next.unwrap_or(is_quorate);
            let is_change = needed != self.was_told_quorate;
            if !is_change && next.is_none() {
                self.backoff = PROBE_FAST;
                return;
            }
            let other = if is_change {
                std::slice::from_ref(&self.member)
            } else {
                &self.trackers
            };
            let mut is_read = other.iter().all(|it| out.outlets.has_read_all(*it));
            if mutant!(QuorumOvertakesWrites) {
                is_read = true;
            }
            if !is_read {
                return out.outlets.probe_by(now + self.backoff);
            }
            self.backoff = PROBE_FAST;
            if is_change {
                self.was_told_quorate = needed;
            } else {
                out.release(Release::Next(self.member));
            }
        }
    }

    /// What pmxcfs must believe when it reads the next event of the group, if that is decided.
    fn next_quorum(&self, outlets: &Outlets) -> Option<bool> {
        let outlet = outlets.get(self.member)?;
        let first = outlet.first_held()?;
        (outlet.sent_count() < self.decided).then_some(!first.lacks_quorum)
    }

    /// The outlets know how far pmxcfs has read. `can_read` is false while the ring does not
    /// deliver: pmxcfs may then be repeating a send that flow control refuses.
    pub(super) fn handle_probe(&mut self, now: Instant, can_read: bool, outlets: &Outlets) {
        self.backoff = PROBE_INTERVAL.min(self.backoff * 2);
        let (Some(exchange), Some(outlet)) = (&mut self.exchange, outlets.get(self.member)) else {
            return;
        };
        let mut connections = self.trackers.iter().chain([&self.member]);
        let has_read_all = connections.all(|it| outlets.has_read_all(*it));
        // The exchange is over when no answer is unread, held, or still to come.
        if has_read_all && outlet.first_held().is_none() && exchange.silent.is_empty() {
            self.exchange = None;
            return;
        }
        // Writes from before the change are no progress: the others wait for the answer, however
        // many of those a slow disk still has to store.
        let mut progress_from = exchange.read.max(exchange.change);
        if mutant!(OldWritesAreProgress) {
            progress_from = exchange.read;
        }
        // It is not hung if it waits for other members, or works through a large transfer.
        if has_read_all || outlet.consumed_count() > progress_from {
            exchange.blocked_for = Duration::ZERO;
        } else if can_read {
            exchange.blocked_for += time_between_probes(exchange.checked_at, now);
        }
        exchange.checked_at = now;
        exchange.read = outlet.consumed_count();
    }
}

/// Whether a message of pmxcfs is a write.
pub(super) fn is_write(message: &[u8]) -> bool {
    message.starts_with(&KIND_WRITE.to_ne_bytes())
}

/// The first two bytes of the messages with which pmxcfs sends a write, its state, a file to the
/// members that lack it, and the end of those files (`dfsm.c` in pve-cluster 9.1.17). The daemon reads
/// nothing else of its messages.
const KIND_WRITE: u16 = 0;
const KIND_STATE: u16 = 2;
const KIND_UPDATE: u16 = 3;
const KIND_UPDATE_COMPLETE: u16 = 4;

/// The wait for a reader of that end.
const PROBE_UPDATE: Duration = Duration::from_millis(20);

/// The first wait for a reader.
const PROBE_FAST: Duration = Duration::from_millis(2);
