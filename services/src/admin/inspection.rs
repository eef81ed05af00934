//! Inspections: all members report facts about themselves, so that a client on one node can check the whole cluster.
//!
//! ```text
//!    client             its node              all members
//!       | -- request ----> | ------ Inspect -------> | each daemon collects its facts
//!       | <-- reply ------ | <------- Facts -------- |
//! ```
//!
//! Each node writes the facts of all members to its cmap ([`super::published`]). This service does not interpret them. The
//! message has one position in the total order, so all members read their clocks at nearly the same moment.
//!
//! Clients with read-only access can request this. So a node has one inspection at a time, with a pause after each.

use std::{collections::BTreeSet, time::Duration};

use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    cfg::{Command, Reply},
};
use protocol::{Instant, NodeId};

use super::{message::AdminMessage, published};
use crate::{
    cmap::Map,
    node::{effect::Effect, outbox::Outbox},
};

/// The inspection that clients of this node have requested.
#[derive(Debug, Default)]
pub(super) struct Inspection {
    round: Option<InspectionRound>,
    /// When the last round ended.
    ended: Option<Instant>,
}

#[derive(Debug)]
struct InspectionRound {
    /// The clients that wait for the reply.
    clients: BTreeSet<ClientId>,
    /// Members that have not reported.
    missing: BTreeSet<NodeId>,
    /// Nodes that have reported.
    reported: BTreeSet<NodeId>,
    /// When the round ends, even if members are missing.
    until: Instant,
    /// The daemon collects this node's facts although the ring has not delivered the message.
    is_alone: bool,
}

/// How long members may take. A daemon that waits for its disk reports without it after half a second.
const REPORT_MAX: Duration = Duration::from_millis(800);

/// Facts that are more recent than this are not collected again. Each collection writes to the disks of all members.
const FRESH: Duration = Duration::from_millis(300);

impl Inspection {
    /// Starts an inspection for a client, or lets the client share the current one. `members`: those of the ring, empty if
    /// there is none.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        client: ClientId,
        (me, members): (NodeId, &[NodeId]),
        out: &mut Outbox,
    ) {
        if let Some(round) = &mut self.round {
            round.clients.insert(client);
            return;
        }
        if self.ended.is_some_and(|ended| now.since(ended) < FRESH) {
            return answer(client, out);
        }
        let is_alone = members.is_empty();
        if is_alone {
            out.effects.push_back(Effect::Inspect);
        } else {
            out.messages.push_back(AdminMessage::Inspect.send());
        }
        self.round = Some(InspectionRound {
            clients: BTreeSet::from([client]),
            missing: members.iter().copied().chain([me]).collect(),
            reported: BTreeSet::new(),
            until: now + REPORT_MAX,
            is_alone,
        });
    }

    /// Removes a client whose connection is gone. The round continues: its facts are in cmap for the next client.
    pub(super) fn forget(&mut self, client: ClientId) {
        if let Some(round) = &mut self.round {
            round.clients.remove(&client);
        }
    }

    /// Writes the facts of a node to cmap. When all members have reported, the round ends.
    pub(super) fn handle_facts(
        &mut self,
        now: Instant,
        (node, facts): (NodeId, &str),
        map: &mut Map,
        out: &mut Outbox,
    ) {
        published::facts(map, node, facts);
        let Some(round) = &mut self.round else { return };
        round.missing.remove(&node);
        round.reported.insert(node);
        if round.missing.is_empty() {
            self.end(now, map, out);
        }
    }

    /// Ends a round that has timed out. If the ring has not even delivered the message, this node reports alone before that.
    pub(super) fn handle_timeout(&mut self, now: Instant, me: NodeId, map: &mut Map, out: &mut Outbox) {
        let Some(round) = self.round.as_mut().filter(|round| round.until <= now) else { return };
        if round.missing.contains(&me) && !round.is_alone {
            round.is_alone = true;
            round.until = now + REPORT_MAX;
            out.effects.push_back(Effect::Inspect);
            return;
        }
        self.end(now, map, out);
    }

    /// When to call [`Self::handle_timeout`] next.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.round.as_ref().map(|round| round.until)
    }

    fn end(&mut self, now: Instant, map: &mut Map, out: &mut Outbox) {
        let Some(round) = self.round.take() else { return };
        self.ended = Some(now);
        published::forget_facts(map, &round.reported);
        round.clients.into_iter().for_each(|client| answer(client, out));
    }
}

fn answer(client: ClientId, out: &mut Outbox) {
    out.reply(client, AnyReply::Cfg(Reply::Command(Command::Inspect, CsError::Ok)));
}
