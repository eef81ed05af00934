//! One turn of a node: the node processes its pending inputs, and the simulation carries out the
//! resulting effects.

use std::{rc::Rc, time::Duration};

use api::NodeEvent;
use ipc::message::{
    ClientId, Request, Service,
    cpg::GroupName,
    quorum::{self, TrackFlags},
    votequorum,
};
use protocol::{Instant, crypto::Salt, links::LinkAddress};
use services::executive::{
    CheckSubject, Checked, ClientChange, ClientProcess, Done, Effect, Executive, ExecutiveSettings,
    FileRequest, FlowControl, InstalledFile, KeyProposal, NodeInput, Received,
};

use super::{Event, World, settings};
use crate::{
    client::Next,
    digest::digest,
    disk::Write,
    history::{End, Fate},
    node::{ClientInput, Identity, LISTENER, OPERATOR, Outgoing, Packet, VOTES_LISTENER},
    schedule::Moment,
};

/// Whether the node still runs after its effects.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Running {
    Yes,
    No(End),
}

impl World {
    /// Processes one batch of each kind of input, and timers last. Otherwise a token that waits in
    /// the socket's buffer would count as lost.
    pub(super) fn turn(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.turn_at = None;
        if !node.is_up() {
            return;
        }
        let Some(mut executive) = node.executive.take() else {
            return;
        };
        let now = node.clock.local(self.now).max(node.latest);
        node.latest = now;
        executive.set_unix_time(node.wall_clock.read(self.now));
        let name = self
            .verbose
            .then(|| self.nodes[index].identity.name.clone());
        let _span = name.map(|name| tracing::info_span!("node", %name, now = %self.now).entered());
        self.nodes[index].busy_until = self.now;
        self.charge(index, self.options.hosts.turn);
        let ended = match self.work(index, &mut executive, now) {
            Running::Yes => None,
            Running::No(end) => Some(end),
        };
        self.take_records(index, &mut executive);
        let timeout = executive.poll_timeout().map(|(at, _)| at);
        let node = &mut self.nodes[index];
        if self.options.crash_notifiers && executive.inspect().wants_crash_notice() {
            let notice = executive.crash_notice(Salt::default());
            let datagram: Rc<[u8]> = notice.datagram.into();
            node.crash_notice = notice
                .to
                .into_iter()
                .map(|to| Outgoing {
                    to,
                    datagram: Rc::clone(&datagram),
                })
                .collect();
        }
        node.executive = Some(executive);

        node.just_resumed = false;
        if let Some(end) = ended {
            // The node could not withdraw its quorum any more, but its clients lose their
            // connections.
            self.stop(index, end);
            self.check_quorum();
            return;
        }
        self.check_quorum();
        let node = &mut self.nodes[index];
        if !node.packets.is_empty() || !node.done.is_empty() || node.has_input() {
            self.wants_turn(index);
        }
        if let Some(timeout) = timeout {
            self.wake(index, timeout);
        }
    }

    /// Makes a node's turn longer.
    fn charge(&mut self, index: usize, cost: Duration) {
        if !self.is_manual {
            self.nodes[index].busy_until += cost;
        }
    }

    fn work(&mut self, index: usize, executive: &mut Executive, now: Instant) -> Running {
        // A node that has just started may have effects before its first input.
        if let ended @ Running::No(_) = self.carry_out(index, executive) {
            return ended;
        }
        if let ended @ Running::No(_) = self.datagrams(index, executive, now) {
            return ended;
        }
        for refusal in std::mem::take(&mut self.nodes[index].refusals) {
            executive.handle(
                now,
                NodeInput::Unreachable {
                    address: refusal.source,
                    quoted: &refusal.datagram,
                },
            );
            if let ended @ Running::No(_) = self.carry_out(index, executive) {
                return ended;
            }
        }
        for datagram in std::mem::take(&mut self.nodes[index].arbiter_answers) {
            executive.handle(now, NodeInput::ArbiterDatagram(&datagram));
            if let ended @ Running::No(_) = self.carry_out(index, executive) {
                return ended;
            }
        }
        while let Some(done) = self.nodes[index]
            .done
            .pop_front()
            .or_else(|| self.poll_files(index))
        {
            executive.handle(now, NodeInput::Done(done));
            if let ended @ Running::No(_) = self.carry_out(index, executive) {
                return ended;
            }
        }
        if let ended @ Running::No(_) = self.inputs(index, executive, now) {
            return ended;
        }
        if std::mem::take(&mut self.nodes[index].leave_asked) {
            executive.handle(now, NodeInput::Leave);
            if let ended @ Running::No(_) = self.carry_out(index, executive) {
                return ended;
            }
        }
        if executive.poll_timeout().is_some_and(|(at, _)| at <= now) {
            executive.handle(now, NodeInput::Timeout);
            if let ended @ Running::No(_) = self.carry_out(index, executive) {
                return ended;
            }
            self.check_timeout(index, executive, now);
        } else {
            self.nodes[index].spins = 0;
        }
        Running::Yes
    }

    fn datagrams(&mut self, index: usize, executive: &mut Executive, now: Instant) -> Running {
        let node = &mut self.nodes[index];
        let count = node.packets.len().min(if self.is_manual {
            usize::MAX
        } else {
            BATCH_MAX
        });
        if count == 0 {
            return Running::Yes;
        }
        let mut sources = Vec::with_capacity(count);
        self.buffers
            .resize_with(self.buffers.len().max(count), Vec::new);
        for (packet, buffer) in node.packets.drain(..count).zip(&mut self.buffers) {
            node.packet_bytes -= packet.datagram.len();
            sources.push(packet.source);
            if let Some(came) = &mut node.came {
                node.came_again += u64::from(!came.insert(digest(&packet.datagram)));
            }
            buffer.clear();
            buffer.extend_from_slice(&packet.datagram);
        }
        let mut batch: Vec<Received<'_>> = sources
            .iter()
            .zip(&mut self.buffers)
            .map(|(source, buffer)| Received {
                source: *source,
                datagram: buffer.as_mut_slice(),
            })
            .collect();
        if self.options.trace_datagrams {
            batch
                .iter()
                .for_each(|received| self.history.trace().bytes(received.datagram));
        } else {
            self.history.trace().number(count as u64);
        }
        executive.handle(now, NodeInput::Datagrams(&mut batch));
        let bytes: usize = batch.iter().map(|received| received.datagram.len()).sum();
        let hosts = self.options.hosts;
        self.charge(
            index,
            hosts.input * count as u32 + hosts.byte * bytes as u32,
        );
        self.carry_out(index, executive)
    }

    /// Processes clients' requests as far as back-pressure permits.
    fn inputs(&mut self, index: usize, executive: &mut Executive, now: Instant) -> Running {
        let read_on = self.options.reads_on && self.nodes[index].is_open();
        for _ in 0..INPUTS_MAX {
            let Some(input) = self.nodes[index].next_input(read_on) else {
                break;
            };
            self.charge(index, self.options.hosts.input);
            match input {
                ClientInput::Joined(client) => {
                    let cpg = Service::Cpg;
                    executive.handle(
                        now,
                        NodeInput::Client(client, ClientChange::Joined(cpg, ClientProcess::ROOT)),
                    );
                }
                ClientInput::Program(client, service, process) => {
                    let joined = ClientChange::Joined(service, process);
                    executive.handle(now, NodeInput::Client(client, joined));
                }
                ClientInput::Operator(request) => {
                    executive.handle(
                        now,
                        NodeInput::Client(
                            OPERATOR,
                            ClientChange::Joined(service_of(&request), ClientProcess::ROOT),
                        ),
                    );
                    executive.handle(now, NodeInput::Request(OPERATOR, request));
                    executive.handle(now, NodeInput::Client(OPERATOR, ClientChange::Gone));
                }
                ClientInput::Command(id, command) => {
                    executive.handle(now, NodeInput::Command(id, ClientProcess::ROOT, command));
                }
                ClientInput::Session(id, input) => {
                    executive.handle(now, NodeInput::Session(id, input));
                }
                ClientInput::Listener => {
                    executive.handle(
                        now,
                        NodeInput::Client(
                            LISTENER,
                            ClientChange::Joined(Service::Quorum, ClientProcess::ROOT),
                        ),
                    );
                    let flags = TrackFlags::CHANGES;
                    for request in [
                        quorum::Request::ModelGetType { model: 1 },
                        quorum::Request::TrackStart { flags },
                    ] {
                        executive
                            .handle(now, NodeInput::Request(LISTENER, Request::Quorum(request)));
                    }
                    if self.options.quorum.is_some() {
                        let joined = ClientChange::Joined(Service::Votequorum, ClientProcess::ROOT);
                        executive.handle(now, NodeInput::Client(VOTES_LISTENER, joined));
                        let track = votequorum::Request::TrackStart { context: 0, flags };
                        executive.handle(
                            now,
                            NodeInput::Request(VOTES_LISTENER, Request::Votequorum(track)),
                        );
                    }
                }
                ClientInput::Gone(client) => {
                    self.nodes[index].views.forget(client);
                    executive.handle(now, NodeInput::Client(client, ClientChange::Gone));
                }
                ClientInput::Request(id, request, message) => {
                    if let Some(client) = self.clients.get_mut(&id) {
                        client.taken(&request);
                        // The request has left the connection's buffer, so there is space for the
                        // next one.
                        if client.backlog() > 0 {
                            self.schedule(self.now, Event::Act { client: id });
                        }
                    }
                    if let Some(number) = message {
                        self.log(index, || format!("c{} submits #{number}", id.0));
                        self.history.submitted(id, number);
                    }
                    executive.handle(now, NodeInput::Request(id, request));
                }
            }
            if let ended @ Running::No(_) = self.carry_out(index, executive) {
                return ended;
            }
        }
        Running::Yes
    }

    /// Carries out all pending effects, in order.
    fn carry_out(&mut self, index: usize, executive: &mut Executive) -> Running {
        if self.is_manual {
            self.keep_effects(index, executive);
            return Running::Yes;
        }
        while let Some(effect) = executive.poll_effect() {
            // What a node reports changes nothing, so it does not count as an effect between two
            // crashes.
            if let Effect::Event(position, event) = &effect {
                if let Some(events) = &mut self.node_events {
                    events.push((index, self.now, *position, (**event).clone()));
                }
                self.log(index, || event.to_string());
                if matches!(
                    **event,
                    NodeEvent::SelectiveLoss { .. } | NodeEvent::Stalled { .. }
                ) {
                    self.repairs.push((index, (**event).clone()));
                }
                continue;
            }

            // Neither does a probe, nor what follows from it for the status.
            let effect = match effect {
                Effect::Probe(probe) => {
                    self.answer_probe(probe, executive, self.nodes[index].latest);
                    continue;
                }
                Effect::Hung(_) => continue,
                effect => effect,
            };
            let Some(effect) = self.on_programs(effect) else {
                continue;
            };
            match &effect {
                Effect::Notify { client, event } => {
                    self.check_views(index, executive, *client, event);
                }
                Effect::Disconnect { client, .. } => self.nodes[index].views.forget(*client),
                _ => {}
            }
            if let Effect::Notify {
                client: VOTES_LISTENER,
                ..
            }
            | Effect::Reply {
                client: VOTES_LISTENER,
                ..
            }
            | Effect::Disconnect {
                client: VOTES_LISTENER,
                ..
            } = effect
            {
                continue;
            }
            if let Some(left) = &mut self.nodes[index].crash_after {
                let Some(less) = left.checked_sub(1) else {
                    return Running::No(End::Crashed);
                };
                *left = less;
            }
            let Some(effect) = self.on_files(index, effect) else {
                continue;
            };
            match effect {
                Effect::Transmit => self.transmit(index, executive),
                Effect::Session(session, event) => self.sessions.events.push((session, event)),
                Effect::Probe(_) | Effect::Hung(_) => unreachable!("handled above"),
                Effect::ClaimsChanged => {}
                Effect::StoreArbiterSecret(..) => unreachable!("all nodes have the secrets"),
                Effect::Claim { to, datagram } => self.send_claim(index, to, &datagram),
                Effect::StoreRingSeq(_)
                    if self.nodes[index].crash_at_store == Some(Moment::BeforeStore) =>
                {
                    return Running::No(End::Crashed);
                }
                Effect::StoreRingSeq(seq) => {
                    self.log(index, || format!("stores ring sequence {seq}"));
                    self.history.store_asked(index, seq);
                    self.store(index, Write::RingSeq(seq));
                }
                Effect::StoreVotes { record, votes } => {
                    self.log(index, || format!("stores {votes:?}"));
                    self.store(index, Write::Votes(record, votes));
                }
                Effect::Outcome(command, outcome) => {
                    self.log(index, || format!("answers a command: {outcome:?}"));
                    assert!(
                        self.machines.outcomes.insert(command, outcome).is_none(),
                        "a second outcome"
                    );
                }
                Effect::Reply {
                    client: LISTENER, ..
                } => {}
                Effect::Notify {
                    client: LISTENER,
                    event,
                } => self.nodes[index].hear(&event),
                Effect::Disconnect {
                    client: LISTENER, ..
                } => self.nodes[index].quorate_view = None,
                Effect::Reply { client, reply } => {
                    self.log(index, || format!("c{} is answered {reply:?}", client.0));
                    if client == OPERATOR {
                        self.operators_answer = Some(reply);
                        continue;
                    }
                    let next = self.clients.get_mut(&client);
                    let next = next.map(|client| client.handle_reply(&reply, &mut self.history));
                    self.follow(client, next);
                }
                Effect::Notify { client, event } => {
                    let next = self.clients.get_mut(&client);
                    let next = next.map(|client| client.handle_event(event, &mut self.history));
                    if self.verbose
                        && let Some(seen) = self
                            .history
                            .clients
                            .get(&client)
                            .and_then(|c| c.seen.last())
                    {
                        self.log(index, || format!("c{} {}", client.0, seen.what));
                    }
                    self.follow(client, next);
                }
                Effect::Disconnect { client, cause } => {
                    self.log(index, || format!("c{} is disconnected: {cause}", client.0));
                    self.end_client(client, Fate::Died);
                }
                Effect::FlowControl(flow) => self.flow(index, flow),
                Effect::ClientFlowControl { client, flow } => self.client_flow(index, client, flow),
                // All simulated clients are root's, and their unread events have no limit.
                Effect::Authorise(_) | Effect::Denied(_) | Effect::LogLevel(_) => {}
                Effect::Ready => self.ready(index),
                Effect::Status(line) => self.log(index, || line),
                // Configuration files are always valid, and equal except for the key files.
                Effect::File(FileRequest::Check(check, CheckSubject::OwnFiles)) => {
                    let identities: Vec<_> = self.nodes.iter().map(|node| &node.identity).collect();
                    let settings = Box::new(settings(&self.options, &identities, index));
                    self.nodes[index]
                        .done
                        .push_back(Done::Checked(check, Checked::Good(settings)));
                    self.nodes[index].changes_key = false;
                }
                // A simulated key is a single number, see `Identity::key`.
                Effect::DrawKey { command, force } => {
                    let next = self.nodes[index].identity.key.wrapping_add(1);
                    let offer = KeyProposal {
                        wrapped: vec![next].into(),
                        force,
                    };
                    self.nodes[index]
                        .done
                        .push_back(Done::KeyDrawn(command, Some(offer)));
                }
                Effect::File(FileRequest::Check(check, CheckSubject::Key(offer))) => {
                    let key = offer.wrapped.first().copied();
                    self.nodes[index].offered_key = key;
                    self.nodes[index].changes_key = true;
                    self.propose_key(index, executive);
                    let settings = Box::new(self.settings_with(index, key.unwrap_or_default()));
                    self.nodes[index]
                        .done
                        .push_back(Done::Checked(check, Checked::Good(settings)));
                }
                Effect::File(FileRequest::AdoptKey) => {
                    self.install_key(index);
                    let key = self.nodes[index].identity.key;
                    let adopted = Done::KeyAdopted(Box::new(self.settings_with(index, key)));
                    executive.handle(self.nodes[index].latest, NodeInput::Done(adopted));
                    executive.handle(
                        self.nodes[index].latest,
                        NodeInput::Done(Done::Installed(InstalledFile::default())),
                    );
                }
                Effect::File(FileRequest::Apply(_)) => {
                    self.nodes[index].reloads += 1;
                    self.nodes[index].addresses = self.nodes[index].identity.addresses.clone();
                    if std::mem::take(&mut self.nodes[index].changes_key) {
                        self.install_key(index);
                    }
                    executive.handle(
                        self.nodes[index].latest,
                        NodeInput::Done(Done::Installed(InstalledFile::default())),
                    );
                }
                // These nodes have no configuration files.
                Effect::File(FileRequest::Check(check, CheckSubject::File(..))) => {
                    let checked = Checked::Bad(vec!["there are no files".to_owned()]);
                    self.nodes[index]
                        .done
                        .push_back(Done::Checked(check, checked));
                }
                Effect::File(FileRequest::Install(_))
                | Effect::File(FileRequest::Retire)
                | Effect::File(FileRequest::TakeFile(..))
                | Effect::File(FileRequest::RecordAgreement(_))
                | Effect::Invite(..) => {}
                // No simulated test stops a node by a command.
                Effect::File(FileRequest::DropCheck(_))
                | Effect::ReopenLogs
                | Effect::Restart
                | Effect::RestartByAgent => {}
                // No simulated client collects histories, and events were handled above.
                Effect::Asked(_) | Effect::Answers(_) | Effect::Event(..) => {}
                Effect::Evicted => {
                    self.evicted.insert(index);
                }
                Effect::Leaving => {}
                // No simulated machine is copied.
                Effect::Killed { .. } | Effect::Cloned => return Running::No(End::Crashed),
                Effect::Left => return Running::No(End::Left),
                Effect::Refused => return Running::No(End::Refused),
            }
        }
        Running::Yes
    }

    /// Hands a node the cluster key that is stored beside its key file, if there is one.
    pub(super) fn propose_key(&self, index: usize, executive: &mut Executive) {
        if let Some(key) = self.nodes[index].offered_key {
            let stored = Done::KeyStored(Box::new(self.settings_with(index, key)));
            executive.handle(self.nodes[index].latest, NodeInput::Done(stored));
        }
    }

    /// Replaces a node's key file by the key that is stored beside it.
    fn install_key(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Some(key) = node.offered_key.take() {
            node.identity.key = key;
        }
    }

    /// The settings of a node with this cluster key.
    fn settings_with(&self, index: usize, key: u8) -> ExecutiveSettings {
        let own = Identity {
            key,
            ..self.nodes[index].identity.clone()
        };
        let mut identities: Vec<&Identity> = self.nodes.iter().map(|node| &node.identity).collect();
        identities[index] = &own;
        settings(&self.options, &identities, index)
    }

    pub(super) fn transmit(&mut self, index: usize, executive: &mut Executive) {
        let mut outgoing = std::mem::take(&mut self.outgoing);
        // All packet numbers differ, so the salt may be the same. It must not make two runs differ.
        let batch = executive.transmits(Salt::default());
        let mut alone = Vec::new();
        for transmit in batch.transmits() {
            let datagram: Rc<[u8]> =
                batch.bytes()[transmit.start..transmit.start + transmit.len].into();
            let copies = batch.addresses(transmit.to);
            outgoing.extend(copies.map(|to| Outgoing {
                to,
                datagram: Rc::clone(&datagram),
            }));
            alone.resize(outgoing.len(), transmit.alone);
        }
        batch.clear();
        for (
            at,
            Outgoing {
                to: LinkAddress { link, address },
                datagram,
            },
        ) in outgoing.iter().enumerate()
        {
            let (link, address) = (*link, *address);
            // Datagrams to an unused address are lost, and so are those over a link that the node
            // does not have.
            let Some(&to) = self.by_address.get(&(link, address)) else {
                continue;
            };
            let Some(own) = self.nodes[index].addresses.on(link) else {
                continue;
            };
            let selective = self.networks[usize::from(link.get())]
                .quality(index, to)
                .selective;
            if !selective
                .is_some_and(|loss| loss.hits(datagram, || is_offloaded(&outgoing, &alone, at)))
            {
                self.carry(index, LinkAddress { link, address: own }, to, datagram);
            }
        }
        self.charge(index, self.options.hosts.send * outgoing.len() as u32);
        outgoing.clear();
        self.outgoing = outgoing;
    }

    /// The crash notifier of a crashed node sends its notice, from a port of its own.
    pub(super) fn send_crash_notice(&mut self, index: usize, notice: &[Outgoing]) {
        for Outgoing {
            to: LinkAddress { link, address },
            datagram,
        } in notice
        {
            let Some(&to) = self.by_address.get(&(*link, *address)) else {
                continue;
            };
            let Some(mut own) = self.nodes[index].addresses.on(*link) else {
                continue;
            };
            own.set_port(CRASH_NOTIFIER_PORT);
            for _ in 0..CRASH_NOTIFIER_COPIES {
                self.carry(
                    index,
                    LinkAddress {
                        link: *link,
                        address: own,
                    },
                    to,
                    datagram,
                );
            }
        }
    }

    /// The network carries a datagram from one node to another.
    fn carry(&mut self, index: usize, source: LinkAddress, to: usize, datagram: &Rc<[u8]>) {
        let mut arrivals = std::mem::take(&mut self.arrivals);
        let network = &mut self.networks[usize::from(source.link.get())];
        network.send(self.now, index, to, datagram, &mut arrivals);
        for arrival in arrivals.drain(..) {
            let packet = Packet {
                source,
                datagram: Rc::clone(&arrival.datagram),
            };
            self.schedule(arrival.at, Event::Arrive { to, packet });
        }
        self.arrivals = arrivals;
    }

    fn store(&mut self, index: usize, write: Write) {
        let takes = self.nodes[index]
            .disk_takes
            .as_ref()
            .unwrap_or(&self.options.disk)
            .clone();
        let at = self.now + self.rng.duration(takes);
        let node = &mut self.nodes[index];
        node.disk.store(write);
        // Writes complete in order.
        let at = at.max(node.disk_free);
        node.disk_free = at;
        let life = node.life;
        self.schedule(at, Event::Stored { node: index, life });
    }

    fn follow(&mut self, client: ClientId, next: Option<Next>) {
        match next {
            None | Some(Next::Wait) => {}
            Some(Next::Act) => self.schedule(self.now, Event::Act { client }),
            Some(Next::Retry) => self.schedule(self.now + RETRY, Event::Act { client }),
            Some(Next::Close) => self.end_client(client, Fate::Left),
        }
    }

    fn flow(&mut self, index: usize, flow: FlowControl) {
        self.log(index, || format!("flow control {flow:?}"));
        self.nodes[index].flow = flow;
        if flow != FlowControl::Open {
            self.history.points.meet("clients held back");
        }
        if flow == FlowControl::Open {
            let waiting = self.clients.values().filter(|client| {
                client.node == index
                    && client.backlog() > 0
                    && client.state != crate::client::State::Gone
            });
            let waiting: Vec<_> = waiting.map(|client| client.id).collect();
            for client in waiting {
                self.schedule(self.now, Event::Act { client });
            }
            self.wants_turn(index);
        }
    }

    fn client_flow(&mut self, index: usize, client: ClientId, flow: FlowControl) {
        self.log(index, || format!("flow control of c{}: {flow:?}", client.0));
        if flow == FlowControl::Open {
            self.nodes[index].held.remove(&client);
            self.schedule(self.now, Event::Act { client });
            self.wants_turn(index);
        } else {
            self.nodes[index].held.insert(client);
            self.history.points.meet("clients held back");
        }
    }

    fn ready(&mut self, index: usize) {
        self.log(index, || "is ready".to_owned());
        if std::mem::replace(&mut self.nodes[index].ready, true) {
            return;
        }
        self.connect_later(index, GroupName::new(b"watch").expect("short"), true);
        if self.options.quorum.is_some() {
            self.nodes[index].inputs.push_back(ClientInput::Listener);
            self.wants_turn(index);
        }
        for group in self.options.groups.clone() {
            self.connect(index, group);
        }
    }

    /// Schedules a wake-up for a node's timer. An early wake-up is cheap, so it is not cancelled
    /// when the timer moves.
    pub(super) fn wake(&mut self, index: usize, timeout: Instant) {
        let node = &mut self.nodes[index];
        // After a clock jump, timers may be overdue.
        let at = node
            .clock
            .global(timeout)
            .max(node.busy_until)
            .max(self.now);
        if at < Instant::NEVER && node.wake_at.is_none_or(|wake| at < wake) {
            node.wake_at = Some(at);
            let life = node.life;
            self.schedule(at, Event::Wake { node: index, life });
        }
    }

    /// Fails the test if a timer expires again at once, many times in a row. A real node would use
    /// a whole core.
    fn check_timeout(&mut self, index: usize, executive: &mut Executive, now: Instant) {
        let node = &mut self.nodes[index];
        match executive.poll_timeout() {
            Some((at, wake)) if at <= now => {
                node.spins += 1;
                assert!(
                    node.spins < SPINS_MAX,
                    "{}: {wake:?} is due again at once",
                    node.identity.name
                );
            }
            _ => node.spins = 0,
        }
    }
}

/// Whether the daemon could send the datagram at `at` in one message with the one before or after
/// it to the same address. It can if the later one is not longer.
fn is_offloaded(outgoing: &[Outgoing], alone: &[bool], at: usize) -> bool {
    let is_same = |other: &usize| outgoing[*other].to == outgoing[at].to;
    let join = |first: usize, second: usize| {
        !alone[first]
            && !alone[second]
            && outgoing[second].datagram.len() <= outgoing[first].datagram.len()
    };
    (0..at)
        .rfind(is_same)
        .is_some_and(|before| join(before, at))
        || (at + 1..outgoing.len())
            .find(is_same)
            .is_some_and(|after| join(at, after))
}

/// The service that an operator's request is for.
fn service_of(request: &Request) -> Service {
    match request {
        Request::Cfg(_) => Service::Cfg,
        Request::Cmap(_) => Service::Cmap,
        _ => Service::Votequorum,
    }
}

/// The port of a crash notifier process, and how often it sends a notice to each address.
const CRASH_NOTIFIER_PORT: u16 = 40_000;
const CRASH_NOTIFIER_COPIES: u32 = 3;
/// Datagrams per turn.
const BATCH_MAX: usize = 64;
/// Clients' inputs per turn.
const INPUTS_MAX: usize = 32;
/// The delay after which a client repeats a request that was answered with "try again".
const RETRY: Duration = Duration::from_millis(10);
/// The most timeouts in a row that may be due at once.
const SPINS_MAX: u32 = 100;
