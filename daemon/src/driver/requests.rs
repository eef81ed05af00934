//! Requests of clients, on their way to the node.

use std::time::Duration;

use ipc::{
    message::{Request, cpg},
    server::Input,
};
use protocol::Instant;

use super::Driver;
use crate::{clients, clock, net::Pending};

/// While programs stream, the loop reads their messages when a datagram comes, and at least this often. In this time a
/// program makes enough messages to fill a frame or two.
const PAUSED_MAX: Duration = Duration::from_micros(250);

impl Driver<'_> {
    /// Hands the node a bounded number of requests. Returns whether there may be more.
    pub(super) fn take_requests(&mut self, now: Instant) -> Pending {
        // There may be multicasts among the requests that were read before. The server reads no new ones meanwhile.
        let may_multicast = !self.inputs.is_empty() && self.clients.is_behind();
        if may_multicast || self.clients.is_behind_with_requests() {
            return Pending::More;
        }
        let mut inputs = std::mem::take(&mut self.inputs);
        let mut left = Pending::More;
        if inputs.is_empty() {
            left = self.clients.poll(&mut inputs);
            if !inputs.is_empty() {
                let wait = if inputs.iter().all(is_multicast) { PAUSED_MAX } else { Duration::ZERO };
                self.requests.may_wait_until(now + wait);
                self.notice_stream(now, &inputs);
            }
        }
        self.clients.begin_turn();
        let mut waiting = inputs.drain(..);
        for input in waiting.by_ref() {
            self.submit_host_stats(now);
            if let Input::Gone { credentials, cause, .. } = &input
                && cause.is_fault()
            {
                self.observer.note_cut_off(credentials.pid, Some(credentials.uid), cause);
            }
            clients::submit(&mut self.node, now, input);
            self.carry_out(now);
            if self.clients.is_turn_full() {
                break;
            }
        }
        let rest: Vec<Input> = waiting.collect();
        if rest.is_empty() {
            // The allocation is kept.
            self.inputs = inputs;
        } else {
            (self.inputs, left) = (rest, Pending::More);
        }
        self.requests.looked(left);
        left
    }

    /// A program that waits for each of its messages has usually read its events before it sends the next one. If a program has
    /// not, more messages will probably follow: this process often runs before that program can send the second one.
    fn notice_stream(&mut self, now: Instant, inputs: &[Input]) {
        if let [input @ Input::Request { client, .. }] = inputs
            && is_multicast(input)
            && self.clients.has_unread_events(*client)
        {
            self.node.expect_multicasts(now);
        }
    }

    /// Passes the wall-clock time and the IPC statistics to the node, if a client has requested them.
    pub(super) fn submit_host_stats(&mut self, now: Instant) {
        if self.node.wants_host_stats(now) {
            self.node.handle_socket_stats(self.socket_figures());
            self.node.handle_host_stats(now, clock::unix_time(), self.clients.figures());
        }
    }
}

/// Whether this request is a multicast. It waits for the token, and the client does not wait for a reply.
fn is_multicast(input: &Input) -> bool {
    matches!(input, Input::Request { request: Request::Cpg(cpg::Request::Multicast { .. }), .. })
}
