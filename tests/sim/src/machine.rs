//! The interface between the simulator and one node: `services::Executive`, or a toy.

use std::rc::Rc;

use ipc::message::{ClientId, Request};
use protocol::{
    Instant, RingId,
    links::LinkAddress,
    ring::{Boot, TraceEvent},
    seal::Salt,
};
use services::executive::{ClientChange, Done, Effect, Executive, ExecutiveSettings, Received, Wake};
use votes::VoteHistory;

/// An outgoing datagram.
#[derive(Clone, Debug)]
pub struct Outgoing {
    /// The receiver's address, and the link over which the datagram goes.
    pub to: LinkAddress,
    /// The content. It is shared, because one sealed frame often goes to all peers.
    pub datagram: Rc<[u8]>,
}

/// How many datagrams a node's links have accepted and dropped.
#[derive(Clone, Copy, Debug)]
pub struct Taken {
    /// Genuine new datagrams of established sessions.
    pub accepted: u64,
    /// Datagrams dropped because their packet number had been received before.
    pub replayed: u64,
}

/// A whole node as one value. The rules are those of `services::Executive`: after each `handle_*` call, `poll_effect`
/// must be called until it returns `None`, and `now` never goes backwards.
pub trait Machine: Sized {
    /// Starts a new incarnation.
    fn start(settings: ExecutiveSettings, boot: Boot, now: Instant) -> Self;
    /// Loads the votes that earlier incarnations stored. Call it before all other methods.
    fn restore_votes(&mut self, _recollection: VoteHistory) {}
    /// Handles a batch of received datagrams, in their order.
    fn handle_datagrams(&mut self, now: Instant, batch: &mut [Received<'_>]);
    /// Handles a "port unreachable" from an address to which the node had sent `_quoted`.
    fn handle_unreachable(&mut self, _now: Instant, _address: LinkAddress, _quoted: &[u8]) {}
    /// Handles a client's request.
    fn handle_request(&mut self, now: Instant, client: ClientId, request: Request);
    /// Handles the connection or disconnection of a client.
    fn handle_client(&mut self, now: Instant, client: ClientId, change: ClientChange);
    /// Handles the completion of an effect.
    fn handle_done(&mut self, now: Instant, done: Done);
    /// Handles the timeout that `poll_timeout` returned.
    fn handle_timeout(&mut self, now: Instant);
    /// Accepts a cluster key that another node has distributed and that the node has stored.
    fn offer_key(&mut self, _now: Instant, _settings: &ExecutiveSettings) {}
    /// Takes over the settings after `Effect::KeyAdopted`.
    fn adopt_key(&mut self, _settings: &ExecutiveSettings) {}
    /// Starts to leave the ring.
    fn leave(&mut self, now: Instant);
    /// The next effect to carry out.
    fn poll_effect(&mut self) -> Option<Effect>;
    /// The time at which `handle_timeout` must be called, and the reason.
    fn poll_timeout(&self) -> Option<(Instant, Wake)>;
    /// Moves the datagrams of an `Effect::Transmit` into `out`.
    fn drain_transmits(&mut self, out: &mut Vec<Outgoing>);
    /// What the node's crash notifier process sends if the node crashes. `None`: the same as before.
    fn renew_crash_notice(&mut self) -> Option<Vec<Outgoing>> {
        None
    }
    /// The ring for which programs would now be answered "quorate". `None` without quorum.
    fn quorate_in(&self, _now: Instant) -> Option<RingId> {
        None
    }
    /// Counters of received datagrams; `None` for machines without links.
    fn taken(&self) -> Option<Taken> {
        None
    }
    /// Moves the trace events of the node's ring into `out`. Machines without a ring have none.
    fn drain_records(&mut self, _out: &mut Vec<TraceEvent>) {}
}

impl Machine for Executive {
    fn start(settings: ExecutiveSettings, boot: Boot, now: Instant) -> Self {
        let mut executive = Self::new(settings, boot, now);
        executive.ring_trace().switch_on();
        executive
    }

    fn restore_votes(&mut self, history: VoteHistory) {
        self.restore_votes(history);
    }

    fn handle_datagrams(&mut self, now: Instant, batch: &mut [Received<'_>]) {
        self.handle_datagrams(now, batch);
    }

    fn handle_unreachable(&mut self, now: Instant, address: LinkAddress, quoted: &[u8]) {
        self.handle_unreachable(now, address, quoted);
    }

    fn handle_request(&mut self, now: Instant, client: ClientId, request: Request) {
        self.handle_request(now, client, request);
    }

    fn handle_client(&mut self, now: Instant, client: ClientId, change: ClientChange) {
        self.handle_client(now, client, change);
    }

    fn handle_done(&mut self, now: Instant, done: Done) {
        self.handle_done(now, done);
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.handle_timeout(now);
    }

    fn offer_key(&mut self, now: Instant, settings: &ExecutiveSettings) {
        self.offer_key(now, settings);
    }

    fn adopt_key(&mut self, settings: &ExecutiveSettings) {
        self.adopt_key(settings);
    }

    fn leave(&mut self, now: Instant) {
        self.leave(now);
    }

    fn poll_effect(&mut self) -> Option<Effect> {
        self.poll_effect()
    }

    fn poll_timeout(&self) -> Option<(Instant, Wake)> {
        self.poll_timeout()
    }

    fn drain_transmits(&mut self, out: &mut Vec<Outgoing>) {
        // All packet numbers differ, so the salt may be the same. It must not make two runs differ.
        let batch = self.transmits(Salt::default());
        for transmit in batch.transmits() {
            let bytes = batch.bytes().get(transmit.start..transmit.start + transmit.len);
            let datagram: Rc<[u8]> = bytes.expect("a place within the batch").into();
            let copies = batch.addresses(transmit.to);
            out.extend(copies.map(|to| Outgoing { to, datagram: Rc::clone(&datagram) }));
        }
        batch.clear();
    }

    fn renew_crash_notice(&mut self) -> Option<Vec<Outgoing>> {
        if !self.wants_crash_notice() {
            return None;
        }
        let notice = self.crash_notice(Salt::default());
        let datagram: Rc<[u8]> = notice.datagram.into();
        Some(notice.to.into_iter().map(|to| Outgoing { to, datagram: Rc::clone(&datagram) }).collect())
    }

    fn quorate_in(&self, now: Instant) -> Option<RingId> {
        self.quorate_in(now)
    }

    fn taken(&self) -> Option<Taken> {
        let accepted = self.links().links().map(|link| link.traffic.received().datagrams).sum();
        Some(Taken { accepted, replayed: self.links().stats().dropped.replayed })
    }

    fn drain_records(&mut self, out: &mut Vec<TraceEvent>) {
        self.ring_trace().drain_into(out);
    }
}
