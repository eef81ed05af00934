//! What the node asks the daemon to do.

use std::time::Duration;

use bytes::Bytes;
use config::{LogLevel, LoggingSettings};
use protocol::Instant;
use services::{
    event::StoredFiles,
    executive::{CheckId, ConfigureReason, Done, Effect, Proposal, Verbosity},
};
use tracing::{debug, error, info, warn};

use super::Driver;
use crate::{cli::Exit, clients, entries, key, log};

/// The daemon exits if the node has not left the ring within this time.
const LEAVE_MAX: Duration = Duration::from_secs(2);

impl Driver<'_> {
    /// Carries out all effects of the node, in their order.
    pub(super) fn carry_out(&mut self, now: Instant) {
        loop {
            while let Some(effect) = self.node.poll_effect() {
                self.carry_out_one(now, effect);
            }
            let Some(done) = self.done.pop_front() else { return };
            self.node.handle_done(now, done);
        }
    }

    fn carry_out_one(&mut self, now: Instant, effect: Effect) {
        match effect {
            Effect::Transmit => {
                let batch = self.node.transmits(key::salt());
                self.endpoint.send_batch(batch);
                batch.clear();
            }
            Effect::StoreRingSeq(seq) => {
                if self.store.request(seq) {
                    self.done.push_back(Done::RingSeqStored(seq));
                }
            }
            Effect::StoreVotes { record, votes } => self.store.remember(record, votes),
            Effect::Reply { client, reply } => self.clients.reply(client, &reply),
            Effect::Notify { client, event } => self.clients.notify(client, &event),
            Effect::Disconnect { client, cause } => {
                debug!(client = client.0, %cause, "disconnecting client");
                if cause.is_fault()
                    && let Some(pid) = self.clients.pid(client)
                {
                    self.observer.note_cut_off(pid, None, &cause);
                }
                self.clients.disconnect(client);
            }
            Effect::FlowControl(flow_control) => self.clients.set_flow_control(flow_control),
            Effect::ClientFlowControl { client, flow } => self.clients.set_client_flow_control(client, flow),
            Effect::Authorise(access) => {
                self.observer.authorise(&access);
                self.clients.authorise(access);
            }
            Effect::Denied(denial) => clients::log_denial(denial),
            Effect::LogLevel(verbosity) => {
                let level = match verbosity {
                    Verbosity::Normal => None,
                    Verbosity::Debug => Some(LogLevel::Debug),
                    Verbosity::Trace => Some(LogLevel::Trace),
                };
                self.change_log(self.reload.logging(level));
            }
            Effect::Ready => {
                info!("first synchronisation is complete: the node is ready");
                self.manager.ready();
            }
            Effect::Status(line) => {
                self.status = line;
                self.tell_status();
            }
            Effect::Event(position, event) => self.observer.note(position, &event),
            Effect::History(step) => self.observer.carry_out(step),
            Effect::Check(check) => self.reload.check(check, None),
            Effect::CheckKey(check, key) => self.reload.check(check, Some(Proposal::Key(key))),
            Effect::CheckFile(check, file) => self.reload.check(check, Some(Proposal::File(file))),
            Effect::KeepFile(check) => self.reload.keep(check),
            Effect::TakeFile(text) => self.reload.take_newer(text),
            Effect::Retire { by } => {
                info!(%by, "this node's configuration file is moved away when it has left the ring");
                self.reload.retire();
            }
            Effect::Invite(client, invitation) => self.invitations.ask(client, invitation),
            Effect::DrawKey { client, allows_absent } => {
                self.done.push_back(Done::KeyDrawn(client, self.reload.draw_key(allows_absent)));
            }
            Effect::KeyAdopted => {
                if let Some(config) = self.reload.adopt_key() {
                    self.node.adopt_key(&config.executive);
                }
            }
            Effect::Apply(check) => self.apply(now, check),
            Effect::DropCheck(check) => self.reload.forget(check),
            Effect::Inspect => self.inspect(now),
            Effect::ReopenLogs => {
                info!("reopening the log");
                self.log.reopen();
            }
            Effect::Leaving => {
                self.manager.stopping();
                self.clients.accept(false);
                self.leave_until = Some(now + LEAVE_MAX);
            }
            Effect::Restart => {
                info!("this node leaves the ring to start again, as corosyncctl restart has requested");
                self.after_leave = Exit::Restart;
            }
            Effect::Killed { by, reason } => {
                error!("Killed by node {by} : {reason}");
                self.ending = Some(Exit::Killed);
            }
            Effect::Cloned => {
                // The original may live.
                self.crash_notifier.withdraw();
                self.ending = Some(Exit::Copied);
            }
            Effect::Left => {
                info!("the node has left the ring");
                self.crash_notifier.withdraw();
                self.ending.get_or_insert(self.after_leave);
            }
            Effect::Refused => self.ending = Some(Exit::DuplicateNode),
        }
    }

    /// Applies a new configuration to the daemon itself: the log, and the keys in the node's map.
    fn apply(&mut self, now: Instant, check: CheckId) {
        let Some((config, delta)) = self.reload.apply(check) else { return };
        self.change_log(config.logging.clone());
        self.mark(config.ip_dscp);
        self.observer.configure(&config);
        self.move_sockets(now, &config);
        // Clients that track these keys are notified. The access rules of the IPC server are derived from them too.
        self.node.configure(now, ConfigureReason::Reload, entries::of(&config));
        self.node.keep_file(now, config.version(), Bytes::copy_from_slice(config.text.as_bytes()));
        config.warnings.iter().for_each(|warning| warn!("{warning}"));
        for line in delta.lines() {
            info!("configuration changed: {line}");
        }
        for line in delta.at_restart() {
            warn!("{line}");
        }
    }

    fn change_log(&self, settings: LoggingSettings) {
        let is_in_background = self.launch.is_in_background();
        self.log.change(&if is_in_background { log::in_background(settings) } else { settings });
    }

    /// Sends the line for `systemctl status`, if it has changed.
    pub(super) fn tell_status(&mut self) {
        let mut line = self.status.clone();
        self.observer.note_disk(StoredFiles::State, self.store.trouble());
        for trouble in [self.store.trouble().map(str::to_owned), self.entry.sockets.trouble()] {
            line.extend(trouble.map(|trouble| format!("; {trouble}")));
        }
        if line != self.status_told {
            self.manager.status(&line);
            self.status_told = line;
        }
    }
}
