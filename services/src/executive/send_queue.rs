//! Admission to the ring's send queue, and the flow control that follows from it.

use std::collections::VecDeque;

use ipc::message::ClientId;
use protocol::{
    Instant,
    ring::{Class, Ring, RingSettings},
};

use super::{
    backpressure::{Backpressure, Overflow, Queue},
    control_limit::ControlLimit,
};
use crate::{
    dispatch::Services,
    node::{
        effect::{ClientChange, Effect, FlowControl},
        outbox::{OrderedMessage, Outbox, RingNeed},
    },
};

/// The only path from the services to the ring's send queue.
#[derive(Debug)]
pub(super) struct SendQueue {
    /// Messages that wait until the ring has no output left. It takes no input before that.
    incoming: VecDeque<OrderedMessage>,
    backpressure: Backpressure,
    control: ControlLimit,
    /// The ring may sequence client messages in the installed configuration.
    clients_released: bool,
}

impl SendQueue {
    pub(super) fn new(settings: &RingSettings) -> Self {
        Self {
            incoming: VecDeque::new(),
            backpressure: Backpressure::new(settings),
            control: ControlLimit::default(),
            clients_released: false,
        }
    }

    /// Takes a message of the services.
    pub(super) fn push(&mut self, message: OrderedMessage) {
        self.incoming.push_back(message);
    }

    /// Whether there are messages that were not offered to the ring yet.
    pub(super) fn has_incoming(&self) -> bool {
        !self.incoming.is_empty()
    }

    /// Bytes of client messages that wait for room in the ring's queue.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.backpressure.waiting_bytes()
    }

    /// Whether no message waits for room in the ring's queue.
    pub(super) fn is_empty(&self) -> bool {
        self.backpressure.is_empty()
    }

    /// A client has disconnected.
    pub(super) fn forget(&mut self, client: ClientId) {
        self.control.forget(client);
    }

    /// The ring holds client messages again, until the next sync is complete.
    pub(super) fn on_configuration(&mut self) {
        self.clients_released = false;
    }

    /// Whether the ring can take the messages of a request.
    pub(super) fn admits(
        &mut self,
        client: ClientId,
        need: RingNeed,
        ring: &Ring,
        node: SendState,
    ) -> bool {
        let ready = match need {
            RingNeed::Nothing => return true,
            RingNeed::Multicast => {
                return !node.is_leaving && self.backpressure.flow_of(client) == FlowControl::Open;
            }
            RingNeed::Control => true,
            RingNeed::Configuration => node.admits_clients,
        };
        let visits = ring.visits();
        let waiting_bytes = ring.control_bytes();
        // `admit` comes last, because it counts the request against the client's limit.
        ready && !node.is_leaving && self.control.admit(client, visits, waiting_bytes)
    }

    /// Submits the messages of the services and of waiting clients to the ring. Returns whether
    /// the ring may have new outputs: there were messages, or the sync has released the clients.
    pub(super) fn submit(
        &mut self,
        now: Instant,
        ring: &mut Ring,
        services: &mut Services,
        out: &mut Outbox,
    ) -> bool {
        let mut queue = RingQueue { ring, now };
        let mut moved = self.backpressure.flush(&mut queue);
        while let Some(message) = self.incoming.pop_front() {
            moved = true;
            services.cmap.traffic().sent(&message.head);
            let result = match message.class {
                Class::Sync => {
                    queue.push(message);
                    Ok(())
                }
                Class::Control | Class::Client => self.backpressure.submit(message, &mut queue),
            };
            if let Err(Overflow { client, cause }) = result {
                services.handle_client(now, client, ClientChange::Gone, out);
                out.disconnect(client, cause);
            }
        }
        // All outputs of the ring are handled, so the services are in the ring's present
        // configuration. Before that, a sync could be complete although the next configuration was
        // already waiting.
        if services.barrier.is_complete() && !self.clients_released {
            self.clients_released = true;
            queue.ring.release_clients(now);
            moved = true;
        }
        moved
    }

    /// Emits the changes of flow control, for all clients and for single ones.
    pub(super) fn update_flow_control(
        &mut self,
        now: Instant,
        ring: &mut Ring,
        node: SendState,
        out: &mut Outbox,
    ) {
        let queue = RingQueue { ring, now };
        if let Some(flow) = self.backpressure.assess(&queue, node.admits_clients) {
            out.effect(Effect::FlowControl(flow));
        }
        while let Some((client, flow)) = self.backpressure.assess_client(&queue) {
            out.effect(Effect::ClientFlowControl { client, flow });
        }
    }
}

/// The state of the node, as far as it decides what clients may send.
#[derive(Clone, Copy, Debug)]
pub(super) struct SendState {
    /// The sync is complete, and clients are not held because of a pause.
    pub(super) admits_clients: bool,
    pub(super) is_leaving: bool,
}

/// The ring's send queue, with the current time.
struct RingQueue<'a> {
    ring: &'a mut Ring,
    now: Instant,
}

impl Queue for RingQueue<'_> {
    fn queued_bytes(&self) -> usize {
        self.ring.queued_bytes()
    }

    fn queued_by(&self, sender_id: u64) -> usize {
        self.ring.queued_by(sender_id)
    }

    fn push(&mut self, message: OrderedMessage) {
        let sender_id = message.sender_id();
        let OrderedMessage {
            class,
            assurance,
            head,
            body,
            ..
        } = message;
        let result = self
            .ring
            .multicast(self.now, class, sender_id, assurance, head, body);
        result.expect(
            "the ring always takes sync and control messages, and clients' messages were checked to fit",
        );
    }
}
