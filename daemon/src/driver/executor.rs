//! Carries out the node's effects, and passes the results of helper threads back to it.

use std::{
    collections::VecDeque,
    task::{Context, Poll, Waker},
};

use api::{NodeEvent, NodeState, StoredFiles};
use config::{LogLevel, LoggingSettings};
use ipc::server::Input;
use protocol::Instant;
use services::{
    Executive,
    executive::{ConfigureReason, Done, Effect, NodeInput, SessionInput, Verbosity},
};
use tracing::{debug, error, info, warn};

use super::{network::Network, service_status::ServiceStatus, shutdown::Shutdown};
use crate::{
    admin::{Admin, Call, Host},
    arbiter_secrets::ArbiterSecrets,
    background::Launch,
    clients::{self, Clients},
    clock, cluster_key, cmap_keys,
    crash_notifier::CrashNotifier,
    exit::Exit,
    join::{InvitationOutcome, Invitations},
    log::Log,
    observe::Observer,
    reload::{Candidate, Reload},
    state_dir::Store,
    systemd,
    worker::Worker,
};

/// The I/O handles on which effects are carried out.
pub(crate) struct Handles<'a> {
    pub(crate) network: Network,
    pub(crate) clients: Clients,
    pub(crate) store: Store,
    pub(crate) reload: Reload,
    pub(crate) admin: Admin,
    pub(crate) host: Host,
    pub(crate) observer: Observer,
    pub(crate) crash_notifier: CrashNotifier,
    pub(crate) launch: &'a mut Launch,
    pub(crate) log: &'a Log,
}

/// A node together with everything that its effects act on.
///
/// An input to `node` only queues effects. They happen in [`carry_out`](Self::carry_out).
pub(super) struct Executor<'a> {
    pub(super) node: Executive,
    pub(super) io: Handles<'a>,
    pub(super) service: ServiceStatus,
    pub(super) shutdown: Shutdown,
    invitations: Invitations,
    arbiter_secrets: ArbiterSecrets,
    restarts: Worker,
    /// Effects that completed immediately, and that the node has not been told about yet.
    done: VecDeque<Done>,
}

impl<'a> Executor<'a> {
    pub(super) fn new(node: Executive, io: Handles<'a>, service: ServiceStatus) -> Self {
        let invitations = Invitations::new();
        let restarts = Worker::serial("restart");
        Self {
            node,
            io,
            service,
            shutdown: Shutdown::default(),
            invitations,
            arbiter_secrets: ArbiterSecrets::new(),
            restarts,
            done: VecDeque::new(),
        }
    }

    /// Carries out all effects of the node, in their order.
    pub(super) fn carry_out(&mut self, now: Instant) {
        loop {
            // Before the effects, so that an event that was just released does not count twice.
            self.io
                .clients
                .set_held_bytes(self.node.inspect().held_bytes());
            while let Some(effect) = self.node.poll_effect() {
                self.carry_out_one(now, effect);
            }
            let Some(done) = self.done.pop_front().or_else(|| self.io.reload.poll_done()) else {
                return;
            };
            self.node.handle(now, NodeInput::Done(done));
        }
    }

    fn carry_out_one(&mut self, now: Instant, effect: Effect) {
        match effect {
            Effect::Transmit => {
                let batch = self.node.transmits(cluster_key::salt());
                self.io.network.endpoint.send_batch(batch);
                batch.clear();
            }
            Effect::Claim { to, datagram } => {
                self.io.network.arbiters.send(
                    now,
                    to,
                    &datagram,
                    &self.io.reload.running().cluster.local.bound,
                );
            }
            Effect::StoreRingSeq(seq) => {
                if self.io.store.request(seq) {
                    self.done.push_back(Done::RingSeqStored(seq));
                }
            }
            Effect::StoreVotes { record, votes } => self.io.store.remember(record, votes),
            Effect::StoreArbiterSecret(id, secret) => {
                self.arbiter_secrets
                    .store(self.io.reload.running(), id, secret);
            }
            Effect::Reply { client, reply } => self.io.clients.reply(client, &reply),
            Effect::Outcome(command, outcome) => self.io.admin.conclude(command, outcome),
            Effect::Session(session, event) => self.io.admin.tell(session, event),
            Effect::ClaimsChanged => self.io.admin.outdate_claims(),
            Effect::Notify { client, event } => self.io.clients.notify(client, &event),
            Effect::Probe(probe) => {
                let server = self.io.clients.server();
                let positions = probe.answer(|client| server.unread_events(client));
                self.done.push_front(Done::Probed(positions));
            }
            Effect::Hung(clients) => {
                for client in self.io.clients.set_hung(clients) {
                    self.io
                        .observer
                        .note_own(&api::NodeEvent::ClientHung(client));
                }
            }
            Effect::Disconnect { client, cause } => {
                debug!(client = client.0, %cause, "disconnecting client");
                if cause.is_fault()
                    && let Some((credentials, name)) = self.io.clients.server().process(client)
                {
                    self.io.observer.note_cut_off(credentials, name, &cause);
                }
                self.io.clients.disconnect(client);
            }
            Effect::FlowControl(flow_control) => self.io.clients.set_flow_control(flow_control),
            Effect::ClientFlowControl { client, flow } => {
                self.io.clients.set_client_flow_control(client, flow);
            }
            Effect::Authorise(access) => {
                self.io.admin.authorise(&access);
                self.io.clients.authorise(access);
            }
            Effect::Denied(denial) => clients::log_denial(denial, &self.io.clients),
            Effect::LogLevel(verbosity) => {
                let mut settings = self.io.reload.running().logging.clone();
                settings.level = match verbosity {
                    Verbosity::Normal => settings.level.min(LogLevel::Info),
                    Verbosity::Debug => LogLevel::Debug,
                    Verbosity::Trace => LogLevel::Trace,
                };
                self.change_log(settings);
            }
            Effect::Ready => {
                info!("initial synchronisation complete: the node is ready");
                self.service.manager.ready();
            }
            Effect::Status(line) => {
                self.service.node_status = line;
                self.publish_status();
            }
            Effect::Event(position, event) => self.io.observer.note(position, &event),
            Effect::Asked(asked) => self.io.admin.answer(asked, self.state(now)),
            Effect::Answers(answers) => {
                drop(self.io.admin.asker.take().map(|asker| asker.send(answers)));
            }
            Effect::File(request) => {
                if let Some(applied) = self.io.reload.handle_request(request) {
                    self.apply(now, applied);
                }
            }
            Effect::Invite(command, invitation) => {
                if let Err(error) =
                    self.invitations
                        .ask(command, invitation, self.io.reload.running())
                {
                    self.io.admin.conclude(command, Err(error));
                }
            }
            Effect::DrawKey { command, force } => {
                let key = cluster_key::draw(self.io.reload.running(), force);
                self.done.push_back(Done::KeyDrawn(command, key));
            }
            Effect::ReopenLogs => {
                info!("reopening the log");
                self.io.log.reopen();
            }
            Effect::Leaving => {
                self.service.manager.stopping();
                self.io.clients.accept(false);
                self.shutdown.on_leaving(now);
            }
            Effect::Restart => {
                info!("leaving the ring to restart, as requested by corosyncctl restart");
                self.shutdown.exit_after_leaving(Exit::Restart);
            }
            Effect::Evicted => self.shutdown.exit_after_leaving(Exit::Evicted),
            Effect::RestartByAgent => {
                info!(
                    "asking corosync-restart.service to restart this daemon, as requested by \
                     corosyncctl restart"
                );
                self.restarts.run(systemd::request_restart);
            }
            Effect::Killed { by, reason } => {
                error!("Killed by node {by} : {reason}");
                self.shutdown.exit_now(Exit::Killed);
            }
            Effect::Cloned => {
                // The original instance may still be running.
                self.io.crash_notifier.withdraw();
                self.shutdown.exit_now(Exit::Cloned);
            }
            Effect::Left => {
                info!("the node has left the ring");
                self.io.crash_notifier.withdraw();
                self.shutdown.on_left();
            }
            Effect::Refused => self.shutdown.exit_now(Exit::DuplicateNode),
        }
    }

    /// Applies a new configuration to the daemon itself: the log, and the cmap keys.
    fn apply(&mut self, now: Instant, applied: Candidate) {
        let Candidate { config, delta, .. } = applied;
        self.change_log(config.logging.clone());
        self.io.log.name_nodes(&config);
        self.io.network.configure(&config);
        self.io.observer.configure(&config);
        self.io.clients.configure(&config.ipc);
        self.io
            .network
            .sockets
            .change(now, config.cluster.local.bound.clone());
        // Clients that track these keys are notified. The access rules of the IPC server are
        // derived from them too.
        self.node.handle(
            now,
            NodeInput::Configure(ConfigureReason::Reload, cmap_keys::of(&config)),
        );
        // The notes were logged at the start, and a reload has not made them more urgent.
        for warning in &config.warnings {
            if warning.severity != config::Severity::Note {
                warn!("{warning}");
            }
        }
        for line in delta.lines() {
            info!("configuration changed: {line}");
        }
        for line in delta.at_restart() {
            warn!("{line}");
        }
    }

    fn change_log(&self, settings: LoggingSettings) {
        self.io.log.change(&self.io.launch.log_settings(settings));
    }

    /// Updates the line for `systemctl status`, and reports a change in the health of the state
    /// directory.
    pub(super) fn publish_status(&mut self) {
        let disk = self.io.store.trouble();
        self.io.observer.note_disk(StoredFiles::State, disk);
        let sockets = self.io.network.sockets.trouble();
        self.service
            .publish(disk.into_iter().chain(sockets.as_deref()));
    }

    /// Passes the wall-clock time and the IPC statistics to the node, if a client has requested
    /// them.
    pub(super) fn submit_host_stats(&mut self, now: Instant, next: Option<&Input>) {
        let request = match next {
            Some(Input::Request { client, request }) => Some((*client, request)),
            _ => None,
        };
        if let Some(wanted) = self.node.inspect().wanted_host_stats(now, request) {
            self.node.set_host_stats(
                now,
                clock::unix_time(),
                self.io.clients.server().stats_of(wanted),
                self.io.network.figures(),
            );
        }
    }

    /// Gives the crash notifier a new notice if the current one is outdated.
    pub(super) fn refresh_crash_notice(&mut self) {
        if !self.node.inspect().allows_crash_notice() {
            self.io.crash_notifier.suspend();
        } else if self.node.inspect().wants_crash_notice() || self.io.crash_notifier.wants_notice()
        {
            let notice = self.node.crash_notice(cluster_key::salt());
            let bound = self.io.network.sockets.wanted();
            self.io.crash_notifier.keep(&notice, bound);
        }
    }

    /// Handles one message from each helper thread that has any.
    pub(super) fn take_results(&mut self, now: Instant, waker: &Waker) {
        let cx = &mut Context::from_waker(waker);
        let found = [
            self.take_stored(now, cx),
            self.take_file_job(now, cx),
            self.take_arbiter_secret(now, cx),
            self.take_call(now, cx),
            self.take_history_news(now, cx),
            self.take_invitation(cx),
            self.take_network(cx),
            self.io.crash_notifier.poll_started(cx),
        ];
        if found.contains(&true) {
            // A channel wakes the loop only if it was empty when it was polled. There may be more
            // messages.
            waker.wake_by_ref();
        }
    }

    fn take_history_news(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let has_news = self.io.observer.take_news(cx);
        if let Some(until_ms) = self.io.observer.take_up_to_date() {
            self.node.handle(now, NodeInput::WasUpToDate { until_ms });
        }
        has_news
    }

    /// A write to the state directory has completed or failed.
    fn take_stored(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(done) = self.io.store.poll_done(cx) else {
            return false;
        };
        if let Some(done) = done {
            self.node.handle(now, NodeInput::Done(done));
            self.carry_out(now);
        }
        self.publish_status();
        true
    }

    /// The configuration file or the key file was read or written.
    fn take_file_job(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let has_ended = self.io.reload.take_result(now, cx);
        self.carry_out(now);
        has_ended
    }

    /// The secret of an arbiter was written, or that has failed.
    fn take_arbiter_secret(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(stored) = self.arbiter_secrets.poll_stored(now, cx) else {
            return false;
        };
        if let Some(secret) = stored {
            self.node
                .handle(now, NodeInput::Done(Done::ArbiterSecretStored(secret)));
            self.carry_out(now);
        }
        true
    }

    /// Handles a request of the admin API.
    fn take_call(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(call) = self.io.admin.poll_call(cx) else {
            return false;
        };
        match call {
            Call::State(reply) => drop(reply.send((self.state(now), self.io.observer.counts()))),
            Call::Check(disk, files) => {
                self.io
                    .host
                    .check(&self.io.store, &self.io.reload, disk, files);
            }
            Call::Ask(question, reply) => {
                self.io.admin.asker = Some(reply);
                self.node.handle(now, NodeInput::AskMembers(question));
            }
            Call::Votes(reply) => drop(reply.send(self.node.inspect().quorum_predictor())),
            Call::Setting(key, reply) => drop(reply.send(self.node.setting(&key))),
            Call::Command(process, command, outcome) => {
                if let Some(id) = self.io.admin.begin(outcome) {
                    self.node
                        .handle(now, NodeInput::Command(id, process, command));
                }
            }
            Call::OpenSession(opening, events, reply) => {
                let session = self.io.admin.open_session(events);
                self.node.handle(
                    now,
                    NodeInput::Session(session, SessionInput::Open(opening)),
                );
                let _ = reply.send(session);
            }
            Call::Session(session, input) => {
                self.node.handle(now, NodeInput::Session(session, input));
            }
            Call::Claims(reply) => drop(reply.send(self.node.claim_changes())),
            Call::Answer(asked, answer) => {
                self.node
                    .handle(now, NodeInput::Done(Done::Answered(asked, answer)));
            }
        }
        self.carry_out(now);
        true
    }

    /// All that the loop knows of this node.
    fn state(&self, now: Instant) -> NodeState {
        let mut state = self.node.inspect().state(now);
        let io = &self.io;
        io.host.describe(
            &mut state,
            io.reload.running(),
            &io.network.figures(),
            io.clients.server().stats(),
        );
        io.observer.describe(&mut state);
        io.network.describe(now, &mut state);
        state.host.hung_clients = io.clients.hung().to_vec();
        state.host.log_error = io.log.error();
        state.host.votes_error = io.store.votes_error();
        state
    }

    /// The kernel says something new about this node's links.
    fn take_network(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(changed) = self.io.network.monitor.poll_changes(cx) else {
            return false;
        };
        changed
            .into_iter()
            .for_each(|link| self.io.observer.note_own(&NodeEvent::Network(link)));
        true
    }

    /// The reply to a client's invitation request is ready, or an invitation was used twice.
    fn take_invitation(&mut self, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(Some(outcome)) = self.invitations.poll_outcome(cx) else {
            return false;
        };
        match outcome {
            InvitationOutcome::Reply(command, outcome) => self.io.admin.conclude(command, outcome),
            InvitationOutcome::Alarm(event) => self.io.observer.note_own(&event),
        }
        true
    }
}
