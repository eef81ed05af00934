//! Reads client requests and submits them to the node, a bounded number per turn.

use ipc::server::Input;
use protocol::Instant;

use super::executor::Executor;
use crate::{clients, net::Pending, readiness::Readiness};

/// Client requests on their way to the node.
#[derive(Debug, Default)]
pub(super) struct Intake {
    /// When the loop polls for requests.
    pub(super) readiness: Readiness,
    /// Requests that were read but not submitted yet. Usually empty between turns.
    inputs: Vec<Input>,
}

impl Intake {
    /// Submits a bounded number of requests. Returns whether there may be more.
    pub(super) fn take_requests(&mut self, now: Instant, executor: &mut Executor<'_>) -> Pending {
        // The requests that were read earlier may include multicasts. The server reads no new ones
        // meanwhile.
        let may_multicast = !self.inputs.is_empty() && executor.io.clients.server().is_behind();
        if may_multicast || executor.io.clients.is_behind_with_requests() {
            return Pending::More;
        }
        let mut inputs = std::mem::take(&mut self.inputs);
        let mut left = Pending::More;
        if inputs.is_empty() {
            left = executor.io.clients.poll(&mut inputs);
            if !inputs.is_empty() {
                if inputs.iter().all(is_multicast) {
                    let has_several_senders = executor.node.inspect().ring().has_several_senders();
                    self.readiness
                        .found_multicasts(now, inputs.len(), has_several_senders);
                } else {
                    self.readiness.found_query(now);
                }
                detect_stream(now, &inputs, executor);
            }
        }
        executor.io.clients.begin_turn();
        let mut waiting = inputs.drain(..);
        for input in waiting.by_ref() {
            executor.submit_host_stats(now, Some(&input));
            if let Input::Gone {
                credentials,
                name,
                cause,
                ..
            } = &input
                && cause.is_fault()
            {
                executor.io.observer.note_cut_off(*credentials, name, cause);
            }
            clients::submit(&mut executor.node, now, input);
            executor.carry_out(now);
            if executor.io.clients.is_turn_full() {
                break;
            }
        }
        let rest: Vec<Input> = waiting.collect();
        if rest.is_empty() {
            // Keeps the allocation.
            self.inputs = inputs;
        } else {
            self.inputs = rest;
            left = Pending::More;
        }
        self.readiness.polled(left);
        left
    }
}

/// A client that waits for each of its messages usually reads its events before it sends the next
/// one. If it has not, more messages will probably follow: the daemon often runs before the client
/// can send the second one.
fn detect_stream(now: Instant, inputs: &[Input], executor: &mut Executor<'_>) {
    if let [input @ Input::Request { client, .. }] = inputs
        && is_multicast(input)
        && executor.io.clients.server().unread_events(*client) > 0
    {
        executor.node.expect_multicasts(now);
    }
}

/// Whether this request is a multicast. It waits for the token, and the client does not wait for a
/// reply.
fn is_multicast(input: &Input) -> bool {
    matches!(input, Input::Request { request, .. } if !request.has_reply())
}
