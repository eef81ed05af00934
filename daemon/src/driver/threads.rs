//! What other threads have finished, and what they want from the loop.

use std::{
    sync::Arc,
    task::{Context, Poll, Waker},
};

use ipc::message::{
    Reply,
    cfg::{self, Command},
};
use protocol::Instant;
use services::{
    event::StoredFiles,
    executive::{Checked, Done, SocketStats},
};

use super::Driver;
use crate::observe::{Call, HostFigures};

impl Driver<'_> {
    /// Handles one message of each thread that has some.
    pub(super) fn take_results(&mut self, now: Instant) {
        self.bell.answer();
        let waker = Waker::from(Arc::clone(&self.bell));
        let cx = &mut Context::from_waker(&waker);
        let found = [
            self.take_stored(now, cx),
            self.take_checked(now, cx),
            self.take_call(now, cx),
            self.take_report(now, cx),
            self.take_renewal(now, cx),
            self.take_invitation(cx),
            self.crash_notifier.poll_started(cx),
        ];
        if found.contains(&true) {
            // A channel rings only if it was empty when it was polled. There may be more messages.
            waker.wake_by_ref();
        }
    }

    /// A write to the state directory has completed or failed.
    fn take_stored(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(done) = self.store.poll_done(cx) else { return false };
        if let Some(done) = done {
            self.node.handle_done(now, done);
            self.carry_out(now);
        }
        self.tell_status();
        true
    }

    /// A configuration was checked.
    fn take_checked(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Poll::Ready((check, checked)) = self.reload.poll_checked(cx) else { return false };
        if let (Checked::Good(settings), true) = (&checked, self.reload.has_offer(check)) {
            self.node.propose_key(now, settings);
        }
        self.node.handle_done(now, Done::Checked(check, checked));
        self.carry_out(now);
        true
    }

    /// A thread of the observer needs something. If it has given up meanwhile, nothing is lost.
    fn take_call(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(call) = self.observer.poll_call(cx) else { return false };
        match call {
            Call::Snapshot(tell) => {
                let host = HostFigures { server: self.clients.figures(), sockets: self.socket_figures() };
                let _ = tell.try_send(self.observer.take(now, &self.node, host));
            }
            Call::Collect { since, steps } => {
                self.observer.collect(steps);
                self.node.collect_histories(now, since);
            }
            Call::Read(request, rows) => self.node.handle_done(now, Done::HistoryRead(request, rows)),
            Call::Disk(trouble) => self.observer.note_disk(StoredFiles::History, trouble.as_deref()),
            Call::Kept(event) => drop(self.observer.log_and_count(&event)),
        }
        self.carry_out(now);
        true
    }

    /// A report about this node is complete.
    fn take_report(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Poll::Ready(report) = self.inspector.poll_report(cx) else { return false };
        self.node.handle_done(now, Done::Inspected(report));
        self.carry_out(now);
        true
    }

    /// A newer configuration of another node is in the file.
    fn take_renewal(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let is_renewed = self.reload.poll_renewed(cx);
        if is_renewed {
            self.node.reload(now);
            self.carry_out(now);
        }
        is_renewed
    }

    /// There is an answer for a client that has invited a new machine.
    fn take_invitation(&mut self, cx: &mut Context<'_>) -> bool {
        let Some((client, code)) = self.invitations.poll_answer(cx) else { return false };
        self.clients.reply(client, &Reply::Cfg(cfg::Reply::Command(Command::Invite, code)));
        true
    }

    /// Whether each link has a socket, and how many datagrams the system has refused.
    pub(super) fn socket_figures(&self) -> SocketStats {
        SocketStats { links: self.entry.sockets.links(), unsent: self.endpoint.unsent() }
    }
}
