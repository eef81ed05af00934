//! One whole node as one value.
//!
//! Datagrams go through the links to the ring. Messages that the ring delivers go to the services. Messages that the
//! services send go through back-pressure to the ring. Everything for the daemon comes out as one ordered stream of
//! effects.

mod backpressure;
mod control_limit;
mod drops;
mod entry;
mod files;
#[cfg(any(test, feature = "fixtures"))]
pub mod fixtures;
mod leave;
mod moves;
mod pause;
mod queue;

use std::{collections::BTreeMap, mem::Discriminant, time::Duration};

pub use ipc::message::ClientId;
use ipc::message::{
    CsError, Reply, Request, ServerStats,
    cmap::{Key, Value},
};
use protocol::{
    Instant, Member, NodeId, RingId,
    crypto::Salt,
    links::{Addresses, CrashNotice, DatagramError, DownCause, LinkAddress, LinkEvent, Links, TransmitBatch},
    mutant,
    ring::{Boot, Configuration, Delivery, Output, PeerChange, Ring, Trace as RingTrace},
    wire::FrameError,
};
use throttle::Throttle;
use tracing::warn;

use self::{
    backpressure::Backpressure, control_limit::ControlLimit, leave::Leaving, moves::Move, queue::RingQueue,
};
use crate::{
    cfg::{
        Cfg,
        config_sync::{self, ConfigSync},
    },
    cmap::{Cmap, NodeStats},
    dispatch::{Services, has_reply},
    event::{NodeEvent, Reporter},
    node::{
        outbox::{ExpectedPause, Outbox},
        settings::Digest,
    },
    votequorum::{RingWatch, Votequorum},
};
pub use crate::{
    cmap::{ConfigureReason, SocketStats},
    node::{
        counters::{DroppedMessages, ExecutiveStats},
        effect::{
            Access, Accounts, CheckId, Checked, ClientChange, ClientProcess, Denial, DisconnectCause, Done,
            Effect, FileProposal, FlowControl, HistoryRequest, HistoryStep, KeyProposal, Proposal, Received,
            RecordId, Right, Verbosity,
        },
        settings::ExecutiveSettings,
    },
};

/// The part of the node for which a timeout is due.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Wake {
    /// The ring, for this timer.
    Ring(protocol::ring::Timer),
    /// The links, and what nodes exchange outside the ring.
    Links,
    /// The services, for example because a quorum lease expires or a quorum device has not polled.
    Services,
    /// The node itself: it is leaving.
    Leave,
}

/// A node as one value.
///
/// After each `handle_*` and [`leave`](Self::leave), and after [`new`](Self::new), call
/// [`poll_effect`](Self::poll_effect) until it returns `None`, carrying out each effect before asking
/// for the next; then sleep until [`poll_timeout`](Self::poll_timeout). `now` never goes backwards.
#[derive(Debug)]
pub struct Executive {
    node: NodeId,
    nodes_configured: usize,
    links: Links,
    /// Where the links open a frame that has come in several datagrams.
    train: Vec<u8>,
    /// The addresses of all nodes, after the last reload.
    addresses: BTreeMap<NodeId, Addresses>,
    next_move: Option<Move>,
    /// Brings the configuration file to nodes that have an older one.
    config_sync: ConfigSync,
    ring: Ring,
    services: Services,
    backpressure: Backpressure,
    control: ControlLimit,
    /// Messages and effects of the services. The executive queues its own effects here, too.
    out: Outbox,
    /// An [`Effect::Transmit`] is among the queued effects.
    transmit_announced: bool,
    /// The ring may number clients' messages in the installed configuration.
    clients_released: bool,
    /// The first sync has completed.
    ready: bool,
    /// The time of the last event.
    latest: Instant,
    /// How long the other members wait for the token.
    token_timeout: Duration,
    /// After a long pause, the configuration has ended without this node, and the next one is not installed yet.
    away: bool,
    /// The announced pause of a member, and until when the others wait for it at most.
    awaited: Option<(ExpectedPause, Instant)>,
    /// What the node waits for before it looks for a ring. `None`: it has begun to look.
    waits_for: Option<String>,
    status: String,
    leaving: Leaving,
    datagram_errors: Throttle<Instant, Discriminant<DatagramError>>,
    frame_errors: Throttle<Instant, Discriminant<FrameError>>,
    reporter: Reporter,
    stats: ExecutiveStats,
    sockets: SocketStats,
}

impl Executive {
    /// A node that has just started. Without peers it forms a ring of one at once.
    ///
    /// `settings.ring.message_bytes_max` should be at least [`MESSAGE_BYTES_MAX`](crate::MESSAGE_BYTES_MAX), and
    /// `settings.ring.send_queue_bytes_max` several times that. A client that sends a message above either limit is
    /// disconnected.
    pub fn new(settings: ExecutiveSettings, boot: Boot, now: Instant) -> Self {
        let ring = Ring::new(settings.ring.clone(), boot, now);
        Self::with(settings, ring, boot, now)
    }

    fn with(settings: ExecutiveSettings, ring: Ring, boot: Boot, now: Instant) -> Self {
        let node = settings.ring.node;
        let addresses = settings.addresses_by_node();
        let cmap = Cmap::new(addresses.clone());
        let links = settings.usable_links();
        let cfg = Cfg::new(&settings.addresses, &settings.links, Digest::of(&settings));
        let token_timeout = settings.ring.token_timeout;
        let votequorum = settings.quorum.map(|quorum| Votequorum::new(quorum, node, token_timeout));
        let mut executive = Self {
            node,
            nodes_configured: settings.links.peers.len() + 1,
            links: Links::new(links, boot.id, boot.seed, now),
            train: Vec::new(),
            addresses,
            next_move: None,
            config_sync: ConfigSync::default(),
            backpressure: Backpressure::new(&settings.ring),
            control: ControlLimit::default(),
            token_timeout: settings.ring.token_timeout,
            latest: now,
            away: false,
            awaited: None,
            waits_for: None,
            ring,
            services: Services::new(node, boot.seed, cfg, cmap, votequorum).with_accounts(settings.accounts),
            out: Outbox::default(),
            transmit_announced: false,
            clients_released: false,
            ready: false,
            status: String::new(),
            leaving: Leaving::No,
            datagram_errors: Throttle::default(),
            frame_errors: Throttle::default(),
            reporter: Reporter::default(),
            stats: ExecutiveStats::default(),
            sockets: SocketStats::default(),
        };
        executive.update_status();
        executive.settle(now);
        executive
    }

    /// Datagrams from the network, in the order in which they came.
    pub fn handle_datagrams(&mut self, now: Instant, datagrams: &mut [Received<'_>]) {
        self.notice_pause(now);
        if mutant!(TimersBeforeInputs) {
            self.handle_timeout(now);
        }
        let mut train = std::mem::take(&mut self.train);
        for received in datagrams {
            let opened = self.links.handle_datagram(now, received.source, received.datagram, &mut train);
            // A datagram that completes a peer's session may be followed by frames of that peer. The ring must learn of
            // the peer first.
            while let Some(event) = self.links.poll_event() {
                self.on_link_event(now, event);
            }
            match opened {
                Ok(Some(opened)) if opened.frame.first() == Some(&config_sync::KIND) => {
                    self.on_note(now, opened.from.node, opened.frame);
                }
                Ok(Some(opened)) => {
                    if let Err(error) = self.ring.handle_frame(now, opened.from, opened.frame) {
                        self.on_frame_error(now, opened.from.node, error);
                    }
                }
                Ok(None) => {}
                Err(error) => self.on_datagram_error(now, received.source, error),
            }
        }
        self.train = train;
        self.ring.handle_drained(now);
        self.settle(now);
    }

    /// The network reports that `address` is unreachable; `quoted` is the beginning of the datagram that it returned.
    /// Such a report can be forged. So it is only a hint: it shortens a wait and decides nothing.
    pub fn handle_unreachable(&mut self, now: Instant, address: LinkAddress, quoted: &[u8]) {
        self.notice_pause(now);
        self.links.handle_unreachable(now, address, quoted);
        self.settle(now);
    }

    /// This node's interface sends no IP packet above `mtu` bytes to `address`.
    pub fn handle_interface_mtu(&mut self, now: Instant, address: LinkAddress, mtu: usize) {
        self.notice_pause(now);
        self.links.handle_interface_mtu(now, address, mtu);
        self.settle(now);
    }

    /// A router drops IP packets above `mtu` bytes that go to `address`; `quoted` is the beginning of the datagram
    /// that it returned.
    pub fn handle_packet_too_big(&mut self, now: Instant, address: LinkAddress, mtu: usize, quoted: &[u8]) {
        self.notice_pause(now);
        self.links.handle_packet_too_big(now, address, mtu, quoted);
        self.settle(now);
    }

    /// Replaces the keys that come from the configuration file. Call this before clients are served, and when a reload
    /// is applied.
    pub fn configure(&mut self, now: Instant, reason: ConfigureReason, entries: Vec<(Key, Value)>) {
        self.services.configure(reason, entries, &mut self.out);
        self.settle(now);
    }

    /// Handles a client's request.
    pub fn handle_request(&mut self, now: Instant, client: ClientId, request: Request) {
        self.notice_pause(now);
        self.watch(now);
        if !self.services.permits(now, client, &request, &mut self.out) {
            // It is refused, whatever the ring could take.
        } else if has_reply(&request) && !self.admits(client, &request) {
            self.out.reply(client, Reply::Refused(CsError::TryAgain));
        } else {
            if self.services.wants_stats(now, client, &request) {
                self.refresh_stats(now);
            }
            // A multicast has no reply, so it cannot be refused. The client may have sent it before it could know that
            // multicasts are held. Back-pressure finds a place for it.
            self.services.handle_request(now, client, request, &mut self.out);
        }
        self.settle(now);
    }

    /// A client has connected or disconnected.
    pub fn handle_client(&mut self, now: Instant, client: ClientId, change: ClientChange) {
        self.notice_pause(now);
        if matches!(change, ClientChange::Joined(..)) && self.leaving != Leaving::No {
            self.out.disconnect(client, DisconnectCause::Leaving);
            return;
        }
        if change == ClientChange::Gone {
            self.control.forget(client);
        }
        self.services.handle_client(now, client, change, &mut self.out);
        self.settle(now);
    }

    /// An effect that takes time has finished.
    pub fn handle_done(&mut self, now: Instant, done: Done) {
        self.notice_pause(now);
        match done {
            Done::RingSeqStored(seq) => self.ring.handle_stored(now, seq),
            Done::VotesStored(record) => self.services.handle_votes_stored(record, &mut self.out),
            Done::Checked(check, checked) => {
                if let Checked::Good(settings) = &checked {
                    // Other nodes may apply the reload, and use its key, before this one does. They do so only after
                    // this node's verdict, which follows now.
                    self.links.accept_key(now, &settings.links);
                    self.services.expect_token_timeout(self.ring.token_timeout_with(&settings.ring));
                }
                self.services.handle_checked(check, checked, &mut self.out);
            }
            Done::KeyDrawn(client, key) => self.services.handle_key(now, client, key, &mut self.out),
            Done::HistoryRead(request, rows) => self.services.handle_history(request, rows, &mut self.out),
            Done::Inspected(facts) => self.services.handle_inspected(now, facts, &mut self.out),
        }
        self.settle(now);
    }

    /// Another node has distributed the cluster key of `settings`, and it is stored here. From now on this node accepts it,
    /// and changes to it when a reload is applied or a peer uses it ([`Effect::KeyAdopted`]).
    pub fn offer_key(&mut self, now: Instant, settings: &ExecutiveSettings) {
        self.links.propose_key(now, &settings.links);
    }

    /// These settings are in force after [`Effect::KeyAdopted`]. They differ from the former ones only in the cluster key.
    pub fn adopt_key(&mut self, settings: &ExecutiveSettings) {
        self.services.adopt_key(settings);
    }

    /// Collects the histories of the other members, from this time on: milliseconds since 1970. They come as
    /// [`Effect::History`].
    pub fn collect_histories(&mut self, now: Instant, since: u64) {
        self.notice_pause(now);
        self.services.collect_histories(now, since, &mut self.out);
        self.settle(now);
    }

    /// Time has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.notice_pause(now);
        self.move_links(now);
        self.config_sync.handle_timeout(now);
        self.links.handle_timeout(now);
        self.ring.handle_timeout(now);
        if self.services.handle_timeout(now, &mut self.out) {
            self.refresh_stats(now);
        }
        self.settle(now);
    }

    /// Makes all nodes reload their configuration, as if a client had requested it. The result is logged.
    pub fn reload(&mut self, now: Instant) {
        self.notice_pause(now);
        if self.leaving == Leaving::No {
            self.services.reload(now, &mut self.out);
        }
        self.settle(now);
    }

    /// The next thing to do.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        let effect = self.out.effects.pop_front()?;
        if matches!(effect, Effect::Transmit) {
            self.transmit_announced = false;
        }
        Some(effect)
    }

    /// Whether a client needs figures that only the daemon has. If so, call
    /// [`handle_host_stats`](Self::handle_host_stats) before anything else.
    pub fn wants_host_stats(&self, now: Instant) -> bool {
        self.services.wants_host_stats(now)
    }

    /// Hands in the daemon's figures: the time since 1970, and the counters of the server for local programs.
    pub fn handle_host_stats(&mut self, now: Instant, unix_time: Duration, server: ServerStats) {
        self.services.handle_host_stats(now, unix_time, server, &mut self.out);
    }

    /// Hands in figures of the daemon's sockets. Call this before [`handle_host_stats`](Self::handle_host_stats).
    pub fn handle_socket_stats(&mut self, sockets: SocketStats) {
        self.sockets = sockets;
    }

    /// When to call [`handle_timeout`](Self::handle_timeout) next, and what for.
    pub fn poll_timeout(&self) -> Option<(Instant, Wake)> {
        let never = Instant::NEVER;
        let ring = self.ring.poll_timeout();
        let next_move = self.next_move.as_ref().map_or(never, |next| next.at);
        let next_note = self.config_sync.poll_timeout().unwrap_or(never);
        let links = self.links.poll_timeout().unwrap_or(never).min(next_move).min(next_note);
        let services = self.services.poll_timeout().unwrap_or(never);
        let leave = match self.leaving {
            Leaving::AnnouncesUntil(at) | Leaving::GoesAt(at) => at,
            Leaving::No | Leaving::Left => never,
        };
        let at = ring.map_or(never, |(at, _)| at).min(links).min(services).min(leave);
        let wake = match ring {
            _ if at == never => return None,
            Some((due, timer)) if due == at => Wake::Ring(timer),
            _ if links == at => Wake::Links,
            _ if services == at => Wake::Services,
            _ => Wake::Leave,
        };
        Some((at, wake))
    }

    /// Datagrams that wait to be sent, sealed with this salt. The daemon sends and clears them when it carries out
    /// [`Effect::Transmit`].
    ///
    /// Draw the salt from the kernel for each call, after all other calls. Only then is it safe to restore a snapshot of
    /// this machine: see [`protocol::crypto`].
    pub fn transmits(&mut self, salt: Salt) -> &mut TransmitBatch {
        self.links.seal(salt);
        self.links.transmits()
    }

    /// Whether the daemon's crash notifier process needs a new [crash notice](Self::crash_notice).
    pub fn wants_crash_notice(&self) -> bool {
        self.links.wants_crash_notice()
    }

    /// The datagram that tells the other nodes that this daemon has crashed, for the crash notifier process. Draw the salt as for
    /// [`transmits`](Self::transmits).
    pub fn crash_notice(&mut self, salt: Salt) -> CrashNotice {
        self.links.crash_notice(salt)
    }

    /// The node's links, for their figures.
    pub fn links(&self) -> &Links {
        &self.links
    }

    /// The node's ring, for its figures.
    pub fn ring(&self) -> &Ring {
        &self.ring
    }

    /// Bytes of clients' messages that wait for a place in the ring's queue.
    pub fn waiting_bytes(&self) -> usize {
        self.backpressure.waiting_bytes()
    }

    /// The verdict on the votes of the present members. `None`: without a quorum provider, or before the first ring.
    pub fn verdict(&self) -> Option<votes::Verdict> {
        self.services.verdict()
    }

    /// Whether the quorum device votes for this node. `None`: no device is configured.
    pub fn device_votes(&self) -> Option<bool> {
        self.services.device_votes()
    }

    /// The journal of the ring's inner events, for tests.
    pub fn ring_trace(&mut self) -> &mut RingTrace {
        self.ring.trace()
    }

    /// Counters of dropped frames and messages, and of pauses.
    pub fn stats(&self) -> ExecutiveStats {
        ExecutiveStats { messages: self.services.dropped(), ..self.stats }
    }

    /// The configuration for which programs have quorum at this moment. `None` without quorum, and without a quorum
    /// provider.
    pub fn quorate_in(&self, now: Instant) -> Option<RingId> {
        self.services.quorate_in(now)
    }

    /// Whether clients may be served: the installed configuration's sync has completed.
    pub fn is_synchronised(&self) -> bool {
        self.services.synchronised()
    }
}

/// Moves messages and events between the parts until none is left.
impl Executive {
    fn settle(&mut self, now: Instant) {
        self.announce_transmits();
        self.publish(now);
        if self.services.take_gather() {
            self.ring.gather(now);
        }
        loop {
            self.carry_out(now);
            if !self.submit(now) {
                break;
            }
        }
        self.watch(now);
        self.ring.set_stake(now, self.services.stake(self.nodes_configured));
        self.publish(now);
        let synchronised = self.services.synchronised() && !self.away;
        let queue = RingQueue { ring: &mut self.ring, now };
        if let Some(flow) = self.backpressure.assess(&queue, synchronised) {
            self.out.effects.push_back(Effect::FlowControl(flow));
        }
        while let Some((client, flow)) = self.backpressure.assess_client(&queue) {
            self.out.effects.push_back(Effect::ClientFlowControl { client, flow });
        }
        if std::mem::take(&mut self.out.leave) {
            self.leave(now);
        }
        self.leave_if_announced(now);
        self.report_services();
    }

    /// Something has happened to the node.
    fn report(&mut self, event: NodeEvent) {
        self.out.effects.push_back(Effect::Event(self.reporter.position(), Box::new(event)));
    }

    /// Hands out the events of the services. Call this before the place in the total order changes.
    fn report_services(&mut self) {
        for event in std::mem::take(&mut self.out.events) {
            self.report(Reporter::complete(event, &self.links));
        }
    }

    /// Notifies clients of changes in the map, carries out what a key requests, and disconnects clients whose rights
    /// were reduced.
    fn publish(&mut self, now: Instant) {
        self.services.publish(&mut self.out);
        for client in self.services.take_reduced() {
            let cause = DisconnectCause::RightsReduced;
            warn!(client = client.0, %cause, "client cut off");
            self.services.handle_client(now, client, ClientChange::Gone, &mut self.out);
            self.out.disconnect(client, cause);
        }
        self.services.forget(self.out.disconnected.drain(..));
    }

    /// Whether clients multicast several messages at once. If so, the daemon may read their requests now and then, instead
    /// of one by one.
    pub fn is_streaming(&self) -> bool {
        self.ring.is_streaming()
    }

    /// Clients are about to multicast several messages, although only one is here yet.
    pub fn expect_multicasts(&mut self, now: Instant) {
        self.ring.expect_messages(now);
    }

    fn watch(&mut self, now: Instant) {
        self.watch_wait(now);
        self.links.handle_rotation(now, self.ring.rotation());
        self.ring.handle_spare_links(self.links.has_spares());
        let ring = RingWatch { operational: self.ring.is_operational(), visits: self.ring.presence() };
        self.services.watch(now, ring, &mut self.out);
    }

    /// Handles the ring's outputs and the links' events, each one before the next one is polled.
    fn carry_out(&mut self, now: Instant) {
        loop {
            if let Some(output) = self.ring.poll_output() {
                self.on_output(now, output);
            } else if let Some(event) = self.links.poll_event() {
                self.on_link_event(now, event);
            } else if let Some(output) = self.config_sync.poll_output() {
                self.on_config_sync(now, output);
            } else {
                return;
            }
        }
    }

    fn on_output(&mut self, now: Instant, output: Output) {
        match output {
            Output::StoreRingSeq(seq) => self.out.effects.push_back(Effect::StoreRingSeq(seq)),
            Output::Send { to, routing, frame } => {
                self.links.send(now, to, routing, &frame);
                self.announce_transmits();
            }
            Output::SendSegmented { frame, path_bytes } => {
                self.links.send_segmented(&frame, path_bytes);
                self.announce_transmits();
            }
            Output::CompareLinks(node) => {
                self.links.compare(now, node);
                self.announce_transmits();
            }
            Output::Deliver(delivery) => self.on_delivery(now, delivery),
            Output::Configure(configuration) => self.on_configuration(now, configuration),
            Output::Left => self.out.effects.push_back(Effect::Left),
        }
    }

    fn on_delivery(&mut self, now: Instant, delivery: Delivery) {
        let before = self.services.synchronised();
        self.report_services();
        self.reporter.count_message();
        self.services.handle_delivery(now, delivery, &mut self.out);
        if let Some(settings) = self.out.reconfigure.take() {
            self.reconfigure(now, &settings);
        }
        self.follow_announcement(now);
        if self.services.synchronised() != before {
            self.update_status();
            if !std::mem::replace(&mut self.ready, true) {
                self.out.effects.push_back(Effect::Ready);
            }
        }
    }

    /// Applies checked settings to all parts, at the place of the reload in the total order.
    fn reconfigure(&mut self, now: Instant, settings: &ExecutiveSettings) {
        self.nodes_configured = settings.links.peers.len() + 1;
        self.token_timeout = settings.ring.token_timeout;
        self.reconfigure_links(now, settings);
        self.ring.reconfigure(&settings.ring);
        self.services.reconfigure(settings, self.ring.token_timeout(), &mut self.out);
        self.update_status();
    }

    fn on_configuration(&mut self, now: Instant, configuration: Configuration) {
        self.clients_released = false;
        let regular = matches!(configuration, Configuration::Regular { .. });
        if regular {
            // The length of this node's quorum lease follows from it, and the sync sends that length to the others.
            self.services.set_token_timeout(self.ring.token_timeout());
        }
        if let Configuration::Regular { ring, members } = &configuration {
            self.report_services();
            let event = self.reporter.on_ring(*ring, members, self.ring.stats().given_up);
            self.report(event);
        }
        self.away &= !regular;
        self.services.handle_configuration(now, configuration, &mut self.out);
        if regular {
            self.update_status();
        }
    }

    fn on_link_event(&mut self, now: Instant, event: LinkEvent) {
        if let Some(event) = self.reporter.on_link(&event, &self.links) {
            self.report(event);
        }
        match event {
            LinkEvent::Path { member, frame_bytes } => {
                self.config_sync.handle_path(member.node, frame_bytes);
                self.ring.handle_path(member, frame_bytes);
            }
            LinkEvent::Link { node, link, frame_bytes } => self.services.handle_link(node, link, frame_bytes),
            LinkEvent::PeerUp(member) => self.on_peer(now, member, PeerChange::Up),
            LinkEvent::PeerDown { member, cause: DownCause::Replaced } => {
                self.on_peer(now, member, PeerChange::Replaced);
            }
            LinkEvent::PeerDown { member, .. } => self.on_peer(now, member, PeerChange::Down),
            LinkEvent::QualityChanged { node, quality } => self.ring.handle_quality(now, node, quality),
            LinkEvent::AddressTaken { .. }
            | LinkEvent::DuplicateNode { .. }
            | LinkEvent::Losses { .. }
            | LinkEvent::PathMtu { .. } => {}
            LinkEvent::KeyAdopted => self.out.effects.push_back(Effect::KeyAdopted),
            LinkEvent::Cloned => self.out.effects.push_back(Effect::Cloned),
            LinkEvent::Refused { .. } => self.out.effects.push_back(Effect::Refused),
        }
    }

    fn on_peer(&mut self, now: Instant, member: Member, change: PeerChange) {
        match change {
            PeerChange::Up => self.config_sync.handle_up(now, member.node),
            PeerChange::Down | PeerChange::Replaced => self.config_sync.handle_down(member.node),
        }
        self.ring.handle_peer(now, member, change);
    }

    /// A transmission has its place among the effects: it precedes the effects of its own messages.
    fn announce_transmits(&mut self) {
        if !self.transmit_announced && !self.links.transmits().is_empty() {
            self.transmit_announced = true;
            self.out.effects.push_back(Effect::Transmit);
        }
    }

    fn refresh_stats(&mut self, now: Instant) {
        let figures = NodeStats {
            node: self.node,
            ring: &self.ring,
            links: &self.links,
            sockets: &self.sockets,
            reporter: &self.reporter,
            waiting_bytes: self.backpressure.waiting_bytes(),
            stats: ExecutiveStats { messages: self.services.dropped(), ..self.stats },
        };
        self.services.refresh_stats(now, &figures, &mut self.out);
    }

    fn update_status(&mut self) {
        let total = self.nodes_configured;
        let status = match (&self.waits_for, self.services.configuration()) {
            (Some(what), _) => format!("waiting for {what}"),
            (None, None) => format!("0 of {total} nodes, no ring yet"),
            (None, Some((ring, members))) => {
                let state = if self.services.synchronised() { "synchronised" } else { "synchronising" };
                format!("{members} of {total} nodes, ring {ring}, {state}")
            }
        };
        if self.status != status {
            self.status.clone_from(&status);
            self.out.effects.push_back(Effect::Status(status));
        }
    }
}

#[cfg(test)]
mod tests;
