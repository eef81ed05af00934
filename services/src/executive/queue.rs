//! What goes into the ring's send queue: messages of the services and of clients, as far as there is room.

use ipc::message::{ClientId, Request};
use protocol::{
    Instant,
    ring::{Class, Ring},
};

use super::{
    Executive,
    backpressure::{Overflow, Queue},
    leave::Leaving,
};
use crate::{
    dispatch::ring_need,
    node::{
        effect::{ClientChange, FlowControl},
        outbox::{OrderedMessage, RingNeed},
    },
};

impl Executive {
    /// Whether the ring can take what this request needs to send now.
    pub(super) fn admits(&mut self, client: ClientId, request: &Request) -> bool {
        let need = ring_need(request);
        let ready = match need {
            RingNeed::Nothing => return true,
            RingNeed::Multicast => {
                return self.leaving == Leaving::No && self.backpressure.flow_of(client) == FlowControl::Open;
            }
            RingNeed::Control => true,
            RingNeed::Configuration => self.services.synchronised() && !self.away,
        };
        let (visits, waiting_bytes) = (self.ring.visits(), self.ring.control_bytes());
        ready && self.leaving == Leaving::No && self.control.admit(client, visits, waiting_bytes)
    }

    /// Hands the ring the messages of the services and of waiting clients. Returns whether there were any.
    pub(super) fn submit(&mut self, now: Instant) -> bool {
        let mut queue = RingQueue { ring: &mut self.ring, now };
        let mut moved = self.backpressure.flush(&mut queue);
        while let Some(message) = self.out.messages.pop_front() {
            moved = true;
            self.services.count_sent(&message.head);
            let result = match message.class {
                Class::Sync => {
                    queue.push(message);
                    Ok(())
                }
                Class::Control | Class::Client => self.backpressure.submit(message, &mut queue),
            };
            if let Err(Overflow { client, cause }) = result {
                self.services.handle_client(now, client, ClientChange::Gone, &mut self.out);
                self.out.disconnect(client, cause);
            }
        }
        // All outputs of the ring are handled, so the services are in the ring's present configuration. Before that, a
        // sync could be complete although the next configuration was already waiting.
        if self.services.synchronised() && !self.clients_released {
            self.clients_released = true;
            queue.ring.release_clients(now);
            moved = true;
        }
        moved
    }
}

/// The ring's send queue, with the present time.
pub(super) struct RingQueue<'a> {
    pub(super) ring: &'a mut Ring,
    pub(super) now: Instant,
}

impl Queue for RingQueue<'_> {
    fn queued_bytes(&self) -> usize {
        self.ring.queued_bytes()
    }

    fn queued_by(&self, program: u64) -> usize {
        self.ring.queued_by(program)
    }

    fn push(&mut self, message: OrderedMessage) {
        let program = message.program();
        let OrderedMessage { class, guarantee, head, body, .. } = message;
        let result = self.ring.multicast(self.now, class, program, guarantee, head, body);
        result.expect(
            "the ring always takes sync and control messages, and clients' messages were checked to fit",
        );
    }
}
