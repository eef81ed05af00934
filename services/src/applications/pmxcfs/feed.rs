//! One order for the events of pmxcfs, although they come on two connections.
//!
//! pmxcfs always reads its quorum connection first. If it is behind, a quorum event overtakes the
//! writes before it. After a loss of quorum, it would discard writes that another member has
//! acknowledged. After a loss and a return, it would acknowledge a write that nobody else has.
//!
//! So an event is sent on one connection only when pmxcfs has read all that was sent on the other.

use std::{collections::VecDeque, time::Duration};

use ipc::message::{ClientId, Encode as _, Event, cpg};
use protocol::{Instant, NodeId, mutant};

use crate::{
    node::{
        effect::{DisconnectCause, Effect, UnreadQuery},
        outbox::{Action, Outbox},
    },
    quorum::Quorum,
};

/// The events for one pmxcfs, from its join on.
#[derive(Debug)]
pub(super) struct Feed {
    pid: u32,
    /// The connection that has joined the group.
    member: ClientId,
    /// All open connections of the process.
    connections: Vec<ClientId>,
    /// Events of the group that wait until pmxcfs has read the earlier ones.
    ready: VecDeque<GroupEvent>,
    /// Later ones, of which it is still open whether they have quorum.
    undecided: Vec<GroupEvent>,
    /// The memory that both take, in bytes.
    bytes: usize,
    /// What the last quorum event has said.
    was_told_quorate: bool,
    /// Where the last event was sent.
    channel: Channel,
    /// The number of events that were sent, and of those that pmxcfs is known to have read.
    sent: u64,
    read: u64,
    /// The members that have sent nothing since the group last changed. Each answers a change with
    /// its state, so the synchronisation lasts at least as long as there is one.
    silent: Vec<u32>,
    /// The number of the last change of the group among the sent events. `u64::MAX` while that
    /// change still waits here.
    last_change: u64,
    /// For how long it has made no progress with that change, while it had events and the ring was
    /// delivering. `None` if it has read the change and all answers.
    change_unread_for: Option<Duration>,
    /// When to ask next how far it has read, and the time between the last question and that one.
    query_at: Option<Instant>,
    query_interval: Duration,
    /// That time while an event waits for the answer. It doubles with each question.
    backoff: Duration,
}

#[derive(Debug)]
struct GroupEvent {
    event: Event,
    /// What pmxcfs must believe when it reads the event.
    is_quorate: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Channel {
    Quorum,
    Group,
}

impl Feed {
    /// Its first event is "not quorate", which replaces what pmxcfs was told as an ordinary client.
    pub(super) fn new(pid: u32, member: ClientId) -> Self {
        Self {
            pid,
            member,
            connections: Vec::new(),
            ready: VecDeque::new(),
            undecided: Vec::new(),
            bytes: 0,
            was_told_quorate: false,
            channel: Channel::Quorum,
            sent: 1,
            read: 0,
            silent: Vec::new(),
            last_change: 0,
            change_unread_for: None,
            query_at: None,
            query_interval: Duration::ZERO,
            backoff: QUERY_FAST,
        }
    }

    pub(super) fn is_for(&self, client: ClientId) -> bool {
        client == self.member
    }

    pub(super) fn was_told_quorate(&self) -> bool {
        self.was_told_quorate
    }

    /// For how long a change of its group has been unread, or pmxcfs has read nothing of the answers.
    pub(super) fn hung_for(&self) -> Duration {
        self.change_unread_for.unwrap_or_default()
    }

    pub(super) fn connections(&self) -> &[ClientId] {
        &self.connections
    }

    pub(super) fn set_connections(&mut self, connections: Vec<ClientId>) {
        // The group's connection is closed, so its queued events and counters are void.
        if !connections.contains(&self.member) {
            *self = Self::new(self.pid, self.member);
        }
        self.connections = connections;
    }

    /// Takes the next event of the group. It waits for [`decide`](Self::decide), which can still
    /// take its quorum away.
    pub(super) fn push(&mut self, event: Event, is_quorate: bool, this: NodeId) {
        match &event {
            Event::Cpg(event) => self.follow_sync(event, this),
            Event::CpgLong(long) => self.follow_sync(&long.event, this),
            _ => {}
        }
        self.bytes += bytes_of(&event);
        self.undecided.push(GroupEvent { event, is_quorate });
    }

    /// Tracks the state exchange that pmxcfs runs after each change of its group. Only during that
    /// exchange does a pmxcfs that stops reading count as hung.
    fn follow_sync(&mut self, event: &cpg::Event, this: NodeId) {
        match event {
            cpg::Event::ConfigurationChange { members, .. } => {
                self.change_unread_for.get_or_insert_default();
                self.last_change = u64::MAX;
                self.silent.clear();
                if members.len() > 1 {
                    self.silent.extend(members.iter().map(|it| it.nodeid));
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
                self.silent.retain(|node| node != nodeid);
                // pmxcfs reads nothing while it sends its database, however long that takes.
                if *nodeid == this.get()
                    && message.starts_with(&KIND_UPDATE.to_ne_bytes())
                    && let Some(time) = &mut self.change_unread_for
                {
                    *time = Duration::ZERO;
                }
            }
            cpg::Event::PartialDeliver { .. } | cpg::Event::TotemConfigurationChange { .. } => {}
        }
    }

    /// Decides whether the events so far have quorum.
    pub(super) fn decide(&mut self, is_quorate: bool) {
        for mut event in self.undecided.drain(..) {
            event.is_quorate &= is_quorate;
            self.ready.push_back(event);
        }
    }

    /// Sends the decided events, each after the quorum that it had, and then the present quorum.
    pub(super) fn send(
        &mut self,
        now: Instant,
        is_quorate: bool,
        quorum: &mut Quorum,
        out: &mut Outbox,
    ) {
        let is_blocked = loop {
            // This also reaches a quorum connection that pmxcfs has just opened.
            quorum.overrule(&self.connections, self.was_told_quorate, out);
            let needed = self.ready.front().map_or(is_quorate, |it| it.is_quorate);
            let channel = if needed != self.was_told_quorate {
                Channel::Quorum
            } else if self.ready.is_empty() {
                break false;
            } else {
                Channel::Group
            };
            if mutant!(QuorumOvertakesWrites) {
                self.channel = channel;
            }
            // Switch connections only when all is read, or this event could overtake earlier ones.
            if channel != self.channel && self.read < self.sent {
                break true;
            }
            self.channel = channel;
            self.sent += 1;
            self.backoff = QUERY_FAST;
            if channel == Channel::Quorum {
                self.was_told_quorate = needed;
            } else if let Some(GroupEvent { event, .. }) = self.ready.pop_front() {
                self.bytes -= bytes_of(&event);
                if matches!(event, Event::Cpg(cpg::Event::ConfigurationChange { .. })) {
                    self.last_change = self.sent;
                }
                out.notify(self.member, event);
            }
        };
        if self.bytes > BYTES_MAX {
            out.push(Action::Evict(self.member, DisconnectCause::TooFarBehind));
        }
        self.watch_reader(now, is_blocked, quorum, out);
    }

    /// Asks how far pmxcfs has read: often while an event waits for that (`is_blocked`), and
    /// otherwise only during a state exchange, to detect a hang.
    fn watch_reader(&mut self, now: Instant, is_blocked: bool, quorum: &Quorum, out: &mut Outbox) {
        if self.query_at.take_if(|at| *at <= now).is_some() {
            let own = quorum.clients().filter(|it| self.connections.contains(it));
            out.effect(Effect::CountUnread(UnreadQuery {
                clients: own.chain([self.member]).collect(),
                pid: self.pid,
                sent: self.sent,
                interval: self.query_interval,
            }));
            if is_blocked {
                self.backoff = QUERY_SLOW.min(self.backoff * 2);
            }
        }
        let interval = if is_blocked {
            self.backoff
        } else if self.change_unread_for.is_some() {
            QUERY_SLOW
        } else {
            return;
        };
        if self.query_at.is_none_or(|at| now + interval < at) {
            self.query_at = Some(now + interval);
            self.query_interval = interval;
        }
    }

    /// Takes the answer. The time of a hang is the sum of the intervals, and not read from the
    /// clock. Otherwise pmxcfs would seem hung after a pause of the whole machine.
    pub(super) fn handle_unread(&mut self, query: &UnreadQuery, unread: u64, can_read: bool) {
        if !query.clients.contains(&self.member) || query.sent > self.sent {
            // pmxcfs has closed that connection since.
            return;
        }
        let before = self.read;
        self.read = before.max(query.sent.saturating_sub(unread));
        let has_read_all = self.read == self.sent;
        // The exchange is over when no answer is unread, queued here, or still to come.
        if has_read_all && self.bytes == 0 && self.silent.is_empty() {
            self.change_unread_for = None;
        } else if let Some(time) = &mut self.change_unread_for {
            if mutant!(OldWritesAreProgress) {
                self.last_change = 0;
            }
            // It is not hung if it waits for other members, or works through a large transfer.
            // Writes from before the change are no progress: the others wait for its answer, however
            // many of those a slow disk still has to store.
            if has_read_all || (self.read > before && self.read >= self.last_change) {
                *time = Duration::ZERO;
            } else if can_read {
                // A stall does not count: pmxcfs may be repeating a send that flow control refuses.
                *time += query.interval;
            }
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.query_at
    }
}

fn bytes_of(event: &Event) -> usize {
    size_of::<GroupEvent>() + event.encoded_bytes()
}

/// The first two bytes of a message with which pmxcfs sends a file to the members that lack it
/// (`dfsm.c` in pve-cluster 9.1.6). The daemon reads nothing else of its messages.
const KIND_UPDATE: u16 = 3;

/// What the IPC server queues for pmxcfs before it disconnects it. A whole database must fit: if
/// quorum changes while pmxcfs sends one, its own messages wait here until it is done.
const BYTES_MAX: usize = 256 << 20;

/// The shortest and the longest time between two questions.
const QUERY_FAST: Duration = Duration::from_millis(2);
const QUERY_SLOW: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn a_full_database_can_wait_behind_a_change_of_quorum() {
        let (mut quorum, mut out) = (Quorum::new(true), Outbox::default());
        let mut feed = Feed::new(1, ClientId(1));
        let file = Event::Cpg(cpg::Event::Deliver {
            group: cpg::GroupName::new(crate::applications::pmxcfs::GROUP).expect("short"),
            nodeid: 1,
            pid: 1,
            message: Bytes::from(vec![0; 1 << 20]),
        });
        let mut is_evicted_after = |files| {
            (0..files).for_each(|_| feed.push(file.clone(), true, NodeId::new(1).unwrap()));
            feed.decide(true);
            feed.send(Instant::ZERO, true, &mut quorum, &mut out);
            std::iter::from_fn(|| out.pop()).any(|action| matches!(action, Action::Evict(..)))
        };
        assert!(!is_evicted_after(128));
        assert!(is_evicted_after(128));
    }
}
