//! The cfg service, for libcfg: addresses and links of the nodes, and the shutdown of this one.
//!
//! Requests for information are answered immediately from local data. Before a shutdown, tracking
//! clients are asked ([`shutdown`]). Killing a node and reloading the configuration concern all
//! daemons: see [`crate::admin`] and [`crate::change`].

mod node_table;
mod shutdown;
#[cfg(test)]
pub(crate) mod tests;

use std::{collections::BTreeMap, time::Duration};

use ipc::message::{
    ClientId, CsError, Reply as AnyReply,
    cfg::{Command, Event, Reply, Request, Shutdown},
};
use protocol::{
    Instant, NodeId,
    links::{Addresses, LinkId, LinkSettings},
};
use tracing::{info, trace};

use self::{
    node_table::NodeTable,
    shutdown::{ShutdownDecision, ShutdownPoll},
};
use crate::node::{
    dependents::Dependents,
    effect::{DisconnectCause, Effect},
    outbox::{Action, Outbox, RingNeed},
    settings::ExecutiveSettings,
};

/// The cfg service of one node.
#[derive(Debug)]
pub(crate) struct Cfg {
    nodes: NodeTable,
    clients: BTreeMap<ClientId, ShutdownTracking>,
    shutdown: Option<ShutdownPoll>,
    shutdown_timeout: Duration,
}

/// Whether a client is asked before the node stops.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum ShutdownTracking {
    Off,
    On,
}

/// Which part of the ring's queue a request needs.
pub(crate) fn ring_need(request: &Request) -> RingNeed {
    match request {
        Request::KillNode { .. } | Request::ReloadConfig => RingNeed::Configuration,
        _ => RingNeed::Nothing,
    }
}

impl Cfg {
    /// A service without clients. Other nodes reach this node at `addresses`; all links count as
    /// disconnected.
    pub(crate) fn new(addresses: &Addresses, links: &LinkSettings) -> Self {
        Self {
            nodes: NodeTable::new(addresses, links),
            clients: BTreeMap::new(),
            shutdown: None,
            shutdown_timeout: shutdown::TIMEOUT,
        }
    }

    /// The number of clients that want to be asked before the node stops.
    pub(crate) fn trackers(&self) -> usize {
        let is_on = |tracking: &&ShutdownTracking| **tracking == ShutdownTracking::On;
        self.clients.values().filter(is_on).count()
    }

    /// Sets how long tracking clients may take to object to a shutdown. `None`: the default. A
    /// shutdown that is already pending keeps its deadline.
    pub(crate) fn set_shutdown_timeout(&mut self, timeout: Option<Duration>) {
        self.shutdown_timeout = timeout.unwrap_or(shutdown::TIMEOUT);
    }

    /// Adds a client that has connected.
    pub(crate) fn connect(&mut self, client: ClientId) {
        self.clients.insert(client, ShutdownTracking::Off);
    }

    /// Removes a client whose connection is gone. A missing answer to a shutdown test then counts
    /// as agreement. A shutdown that the client requested is cancelled.
    pub(crate) fn disconnect(&mut self, now: Instant, client: ClientId, out: &mut Outbox) {
        if self.clients.remove(&client).is_none() {
            return;
        }
        if self
            .shutdown
            .take_if(|poll| poll.asker() == client)
            .is_some()
        {
            info!("shutdown cancelled: the client that requested it has disconnected");
        }
        self.on_answer(now, client, true, out);
    }

    /// Disconnects all clients, because the node stops.
    pub(crate) fn shut_down(&mut self, out: &mut Outbox) {
        self.shutdown = None;
        for client in std::mem::take(&mut self.clients).into_keys() {
            out.disconnect(client, DisconnectCause::Leaving);
        }
    }

    /// Records the state of a link to another node.
    pub(crate) fn handle_link(&mut self, node: NodeId, link: LinkId, frame_bytes: Option<usize>) {
        self.nodes.handle_link(node, link, frame_bytes);
    }

    /// Replaces the list of nodes after a reload.
    pub(crate) fn reconfigure(&mut self, settings: &ExecutiveSettings) {
        self.nodes.reconfigure(&settings.addresses, &settings.links);
    }

    /// When to call [`Self::decide_shutdown`] next.
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.shutdown.as_ref().map(ShutdownPoll::until)
    }

    /// Handles a client's request. A request of a client that is not connected to cfg is dropped
    /// without a reply.
    pub(crate) fn handle_request(
        &mut self,
        now: Instant,
        client: ClientId,
        request: Request,
        dependents: &Dependents,
        out: &mut Outbox,
    ) {
        if !self.clients.contains_key(&client) {
            trace!(
                client = client.0,
                "request dropped: the client is not connected to cfg"
            );
            return;
        }
        let reply = match request {
            Request::RingStatusGet => Reply::RingStatusGet(self.nodes.interfaces()),
            Request::GetNodeAddrs { nodeid } => Reply::GetNodeAddrs(self.nodes.addresses(nodeid)),
            Request::LocalGet => Reply::LocalGet {
                nodeid: self.nodes.node().get(),
            },
            Request::NodeStatusGet { nodeid, version } => {
                Reply::NodeStatusGet(self.nodes.status(nodeid, version))
            }
            // Current versions of corosync do not support it either.
            Request::RingReenable => Reply::Command(Command::RingReenable, CsError::NotSupported),
            Request::TryShutdown { flags } => {
                return self.try_shutdown(now, client, flags, dependents, out);
            }
            Request::ReplyToShutdown { agrees } => {
                let asked = self.shutdown.is_some();
                let error = if asked { CsError::Ok } else { CsError::Access };
                out.reply(
                    client,
                    AnyReply::Cfg(Reply::Command(Command::ReplyToShutdown, error)),
                );
                return self.on_answer(now, client, agrees, out);
            }
            Request::KillNode { .. } | Request::ReloadConfig => {
                unreachable!("the admin service handles {request:?}")
            }
            Request::ReopenLogFiles => {
                out.effect(Effect::ReopenLogs);
                Reply::Command(Command::ReopenLogFiles, CsError::Ok)
            }
            Request::TrackStart { .. } => {
                self.clients.insert(client, ShutdownTracking::On);
                Reply::Command(Command::TrackStart, CsError::Ok)
            }
            Request::TrackStop => {
                self.clients.insert(client, ShutdownTracking::Off);
                out.reply(
                    client,
                    AnyReply::Cfg(Reply::Command(Command::TrackStop, CsError::Ok)),
                );
                return self.on_answer(now, client, true, out);
            }
        };
        out.reply(client, AnyReply::Cfg(reply));
    }

    /// Handles `corosync_cfg_try_shutdown`. An immediate shutdown asks nobody. The other kinds ask
    /// the tracking clients, and `decide_shutdown` replies. Only a plain request can be vetoed.
    fn try_shutdown(
        &mut self,
        now: Instant,
        client: ClientId,
        flags: u32,
        dependents: &Dependents,
        out: &mut Outbox,
    ) {
        let answer = |error| AnyReply::Cfg(Reply::Command(Command::TryShutdown, error));
        let Some(kind) = Shutdown::from_number(flags) else {
            return out.reply(client, answer(CsError::InvalidParam));
        };
        if kind == Shutdown::Immediate {
            info!("immediate shutdown requested by a client");
            out.reply(client, answer(CsError::Ok));
            out.push(Action::Leave);
            return;
        }
        if self.shutdown.is_some() {
            return out.reply(client, answer(CsError::Exist));
        }
        if kind == Shutdown::Request
            && let Some(reason) = dependents.application.to_stop()
        {
            info!(reason, "shutdown refused");
            return out.reply(client, answer(CsError::Busy));
        }
        let tracking = self
            .clients
            .iter()
            .filter(|(_, tracking)| **tracking == ShutdownTracking::On);
        let others = tracking.map(|(&other, _)| other);
        let poll = ShutdownPoll::new(client, kind, others, now + self.shutdown_timeout);
        info!(
            asked = poll.waiting().len(),
            ?kind,
            "shutdown requested by a client"
        );
        for &other in poll.waiting() {
            out.notify(other, Event::ShutdownTest { flags });
        }
        self.shutdown = Some(poll);
        self.decide_shutdown(now, out);
    }

    /// Records a client's answer to a shutdown test. Has no effect if the client was not asked.
    fn on_answer(&mut self, now: Instant, client: ClientId, agrees: bool, out: &mut Outbox) {
        if let Some(poll) = &mut self.shutdown
            && poll.answer(client, agrees)
        {
            self.decide_shutdown(now, out);
        }
    }

    /// Decides about a pending shutdown, if all answers are there or overdue.
    pub(crate) fn decide_shutdown(&mut self, now: Instant, out: &mut Outbox) {
        let Some(decision) = self.shutdown.as_ref().and_then(|poll| poll.decision(now)) else {
            return;
        };
        self.shutdown = None;
        let ShutdownDecision {
            asker,
            stops,
            objections,
        } = decision;
        info!(stops, objections, "shutdown: decided");
        let error = if stops { CsError::Ok } else { CsError::Busy };
        out.reply(
            asker,
            AnyReply::Cfg(Reply::Command(Command::TryShutdown, error)),
        );
        if stops {
            out.push(Action::Leave);
        }
    }
}
