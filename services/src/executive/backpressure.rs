//! Back-pressure: limits what clients may queue for the ring.
//!
//! Clients must hold their multicasts as soon as the queue has no room for another message of the
//! largest size. Multicasts that were sent before the clients could know this fill the rest of the
//! queue. Those that do not fit wait here, in order: a multicast has no reply, so it cannot be
//! refused. Messages of the sync do not pass here, because the ring always takes them.
//!
//! Control messages do not wait here either. The exception is a join or leave of a process that has
//! messages waiting: it must not overtake them, so it takes its position among client messages.
//!
//! A client that sends endlessly is throttled individually, before the queue is full. So there is
//! always room for others. Its limit is a multiple of the room that is left (dynamic thresholds,
//! Choudhury and Hahne 1998): one client gets two thirds of the queue, and several get equal
//! shares.

use std::collections::{BTreeMap, VecDeque};

use ipc::message::ClientId;
use protocol::{
    mutant,
    ring::{Class, RingSettings},
};

use crate::node::{
    effect::{DisconnectCause, FlowControl},
    outbox::OrderedMessage,
};

/// The ring's send queue, as far as back-pressure needs it.
pub(crate) trait Queue {
    /// Bytes that wait for the token.
    fn queued_bytes(&self) -> usize;
    /// Bytes of client messages that wait for the token and come from this
    /// [sender](OrderedMessage::sender_id).
    fn queued_by(&self, sender_id: u64) -> usize;
    /// Queues a message. The caller has checked that there is room.
    fn push(&mut self, message: OrderedMessage);
}

/// A client's multicast was dropped. The client must be disconnected: a multicast has no reply, so
/// the client could not learn of the loss in any other way.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Overflow {
    pub(crate) client: ClientId,
    pub(crate) cause: DisconnectCause,
}

/// The limits, and the messages that wait because of them.
#[derive(Debug)]
pub(crate) struct Backpressure {
    /// Largest message in bytes.
    message_bytes_max: usize,
    /// Capacity of the ring's queue in bytes.
    queue_bytes_max: usize,
    /// If more bytes than this are in the queue, clients are held.
    hold_above: usize,
    /// They are held until no more bytes than this are left.
    open_at: usize,
    flow: FlowControl,
    /// Clients that are throttled individually, with their [sender ids](OrderedMessage::sender_id).
    held: BTreeMap<ClientId, u64>,
    /// The client whose message last went straight to the ring, with its sender id. Its share has
    /// just grown, so it is the one that `assess_client` compares with the limit.
    latest: Option<(ClientId, u64)>,
    waiting: VecDeque<OrderedMessage>,
    waiting_bytes: usize,
}

/// Maximum bytes of client multicasts that wait here. This is several times what the server reads
/// of their requests at once, and nothing more comes after clients were held.
const WAITING_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A client with fewer bytes in the queue than this is never throttled individually, so few clients
/// are.
const SHARE_BYTES_MIN: usize = 256 * 1024;

impl Backpressure {
    /// Back-pressure for a ring with these settings. At first, clients are not held.
    pub(crate) fn new(settings: &RingSettings) -> Self {
        let queue_bytes_max = settings.send_queue_bytes_max;
        let message_bytes_max = settings.message_bytes_max.min(queue_bytes_max);
        let hold_above = queue_bytes_max - message_bytes_max;
        Self {
            message_bytes_max,
            queue_bytes_max,
            hold_above,
            open_at: hold_above / 2,
            flow: FlowControl::Open,
            held: BTreeMap::new(),
            latest: None,
            waiting: VecDeque::new(),
            waiting_bytes: 0,
        }
    }

    /// What this client may send at present.
    pub(crate) fn flow_of(&self, client: ClientId) -> FlowControl {
        if self.held.contains_key(&client) {
            FlowControl::MulticastsHeld
        } else {
            self.flow
        }
    }

    /// Bytes that wait here.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.waiting_bytes
    }

    /// Whether nothing waits here.
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Accepts a message of [`Class::Client`] or [`Class::Control`]. A client message goes to the
    /// ring at once or in a later [`Self::flush`], and never overtakes another one on the way.
    ///
    /// Messages of the node itself about joins and leaves are never dropped. Their number is
    /// bounded by the number of clients.
    pub(crate) fn submit(
        &mut self,
        mut message: OrderedMessage,
        queue: &mut impl Queue,
    ) -> Result<(), Overflow> {
        if mutant!(LeaveOvertakesMessages) && message.class == Class::Control {
            queue.push(message);
            return Ok(());
        }
        // A control message overtakes client messages, but a process must not leave ahead of its
        // own.
        if message.class == Class::Control && !self.follows(&message, queue) {
            queue.push(message);
            return Ok(());
        }
        message.class = Class::Client;
        let mut is_next = self.waiting.is_empty();
        if mutant!(FullQueueOvertaken) {
            is_next = true;
        }
        if is_next && self.fits(&message, queue) {
            self.latest = message.origin.map(|client| (client, message.sender_id()));
            queue.push(message);
            return Ok(());
        }
        if let Some(client) = message.origin {
            if message.len() > self.message_bytes_max {
                return Err(Overflow {
                    client,
                    cause: DisconnectCause::MessageTooBig,
                });
            }
            if self.waiting_bytes + message.len() > WAITING_BYTES_MAX {
                return Err(Overflow {
                    client,
                    cause: DisconnectCause::IgnoresFlowControl,
                });
            }
        }
        self.waiting_bytes += message.len();
        self.waiting.push_back(message);
        Ok(())
    }

    /// Submits waiting messages to the ring, as far as there is room. Returns whether it has
    /// submitted any.
    pub(crate) fn flush(&mut self, queue: &mut impl Queue) -> bool {
        let before = self.waiting.len();
        while self
            .waiting
            .front()
            .is_some_and(|message| self.fits(message, queue))
        {
            let Some(message) = self.waiting.pop_front() else {
                break;
            };
            self.waiting_bytes -= message.len();
            queue.push(message);
        }
        self.waiting.len() < before
    }

    /// Decides again whether clients are held. Returns the new state if it has changed.
    pub(crate) fn assess(&mut self, queue: &impl Queue, synchronised: bool) -> Option<FlowControl> {
        // Hysteresis: with one threshold, a nearly full queue would switch with every message.
        let mark = match self.flow {
            FlowControl::Open => self.hold_above,
            FlowControl::MulticastsHeld => self.open_at,
        };
        // During a sync, or behind messages that wait here, more multicasts would only pile up.
        let open = synchronised && self.waiting.is_empty() && queue.queued_bytes() <= mark;
        let flow = if open {
            FlowControl::Open
        } else {
            FlowControl::MulticastsHeld
        };
        (std::mem::replace(&mut self.flow, flow) != flow).then_some(flow)
    }

    /// Decides whether a client is throttled individually. Returns the next client whose state
    /// changes, and that state.
    pub(crate) fn assess_client(&mut self, queue: &impl Queue) -> Option<(ClientId, FlowControl)> {
        let free = self.hold_above.saturating_sub(queue.queued_bytes());
        // A single sender reaches twice the free room at two thirds of the queue. It is released at
        // half of its limit, so that it does not switch with every message.
        if let Some((client, sender_id)) = self.latest.take()
            && queue.queued_by(sender_id) > (2 * free).max(SHARE_BYTES_MIN)
            && self.held.insert(client, sender_id).is_none()
        {
            return Some((client, FlowControl::MulticastsHeld));
        }
        let open_at = free.max(SHARE_BYTES_MIN / 2);
        let mut held = self.held.iter();
        let (&client, _) = held.find(|&(_, &sender_id)| queue.queued_by(sender_id) <= open_at)?;
        self.held.remove(&client);
        Some((client, FlowControl::Open))
    }

    fn fits(&self, message: &OrderedMessage, queue: &impl Queue) -> bool {
        message.len() <= self.message_bytes_max
            && queue.queued_bytes() + message.len() <= self.queue_bytes_max
    }

    /// Whether the process that sends this message has others that are not sequenced yet.
    fn follows(&self, message: &OrderedMessage, queue: &impl Queue) -> bool {
        message.process.is_some()
            && (queue.queued_by(message.sender_id()) > 0
                || self
                    .waiting
                    .iter()
                    .any(|earlier| earlier.process == message.process))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;
    use protocol::{
        NodeId,
        ring::{Class, Guarantee},
    };

    use super::*;

    /// A queue that only the test empties.
    #[derive(Default)]
    struct Waiting(VecDeque<OrderedMessage>);

    impl Queue for Waiting {
        fn queued_bytes(&self) -> usize {
            self.0.iter().map(OrderedMessage::len).sum()
        }

        fn queued_by(&self, sender_id: u64) -> usize {
            let own =
                |one: &&OrderedMessage| one.class == Class::Client && one.sender_id() == sender_id;
            self.0.iter().filter(own).map(OrderedMessage::len).sum()
        }

        fn push(&mut self, message: OrderedMessage) {
            self.0.push_back(message);
        }
    }

    fn admission() -> Backpressure {
        let wait = Duration::from_millis(1);
        Backpressure::new(&RingSettings {
            node: NodeId::new(1).expect("not zero"),
            token_timeout: wait,
            stall_timeout: Duration::ZERO,
            token_retransmit: wait,
            token_hold: wait,
            join: wait,
            consensus: wait,
            merge: wait,
            listen: wait,
            window_size: 1,
            max_messages: 1,
            adapts_to_long_paths: false,
            accelerated: true,
            seqno_unchanged_const: 1,
            frame_bytes_max: 1_400,
            message_bytes_max: 1_000,
            send_queue_bytes_max: 3_000,
            peers: 0,
        })
    }

    fn message(origin: Option<u64>, len: usize) -> OrderedMessage {
        OrderedMessage {
            class: Class::Client,
            assurance: Guarantee::Agreed.into(),
            origin: origin.map(ClientId),
            process: None,
            head: Bytes::new(),
            body: vec![0; len].into(),
        }
    }

    #[test]
    fn clients_are_held_before_the_last_message_has_no_room() {
        let (mut admission, mut queue) = (admission(), Waiting::default());
        assert_eq!(
            admission.submit(message(Some(1), 1_000), &mut queue),
            Ok(())
        );
        assert_eq!(
            admission.submit(message(Some(1), 1_000), &mut queue),
            Ok(())
        );
        assert_eq!(admission.assess(&queue, true), None, "one more fits");
        assert_eq!(admission.submit(message(Some(1), 1), &mut queue), Ok(()));
        assert_eq!(
            admission.assess(&queue, true),
            Some(FlowControl::MulticastsHeld)
        );

        queue.0.pop_front();
        assert_eq!(
            admission.assess(&queue, true),
            None,
            "clients are held until half is free"
        );
        queue.0.pop_front();
        assert_eq!(admission.assess(&queue, true), Some(FlowControl::Open));
    }

    #[test]
    fn a_client_that_fills_the_queue_is_held_alone_and_leaves_room_for_others() {
        const MIB: usize = 1 << 20;
        let mut admission = admission();
        // As with the daemon's settings.
        (
            admission.queue_bytes_max,
            admission.hold_above,
            admission.open_at,
        ) = (8 * MIB, 7 * MIB, 7 * MIB / 2);
        admission.message_bytes_max = MIB;
        let mut queue = Waiting::default();
        let mut sent = 0;
        while admission.flow_of(ClientId(1)) == FlowControl::Open {
            admission.submit(message(Some(1), MIB), &mut queue).unwrap();
            sent += 1;
            assert_eq!(admission.assess(&queue, true), None);
            let held = admission.assess_client(&queue);
            assert!(held.is_none_or(|held| held == (ClientId(1), FlowControl::MulticastsHeld)));
        }
        assert_eq!(sent, 5);
        admission.submit(message(Some(2), 100), &mut queue).unwrap();
        assert_eq!(
            (
                admission.assess(&queue, true),
                admission.assess_client(&queue)
            ),
            (None, None)
        );
        assert_eq!(admission.flow_of(ClientId(2)), FlowControl::Open);

        queue.0.pop_front();
        assert_eq!(
            admission.assess_client(&queue),
            None,
            "it waits until about half is free"
        );
        queue.0.pop_front();
        assert_eq!(
            admission.assess_client(&queue),
            Some((ClientId(1), FlowControl::Open))
        );
        assert_eq!(admission.assess_client(&queue), None);
    }

    #[test]
    fn clients_are_held_during_a_sync() {
        let (mut admission, queue) = (admission(), Waiting::default());
        assert_eq!(
            admission.assess(&queue, false),
            Some(FlowControl::MulticastsHeld)
        );
        assert_eq!(admission.assess(&queue, true), Some(FlowControl::Open));
    }

    #[test]
    fn what_finds_no_room_waits_and_nothing_overtakes_it() {
        let (mut admission, mut queue) = (admission(), Waiting::default());
        for len in [1_000, 1_000, 900, 500, 1] {
            assert_eq!(admission.submit(message(Some(1), len), &mut queue), Ok(()));
        }
        assert_eq!(
            queue.queued_bytes(),
            2_900,
            "the last one has room but waits behind another"
        );
        assert_eq!(
            admission.assess(&queue, true),
            Some(FlowControl::MulticastsHeld)
        );
        queue.0.clear();
        assert!(admission.flush(&mut queue));
        assert_eq!(
            queue.0.iter().map(OrderedMessage::len).collect::<Vec<_>>(),
            [500, 1]
        );
        assert!(admission.is_empty());
    }

    #[test]
    fn a_client_that_goes_on_for_ever_is_named_and_word_of_processes_is_still_kept() {
        let (mut admission, mut queue) = (admission(), Waiting::default());
        let mut sent = 0;
        let overflow = loop {
            match admission.submit(message(Some(7), 1_000), &mut queue) {
                Ok(()) => sent += 1_000,
                Err(overflow) => break overflow,
            }
        };
        let expected = Overflow {
            client: ClientId(7),
            cause: DisconnectCause::IgnoresFlowControl,
        };
        assert_eq!(overflow, expected);
        assert!(sent <= WAITING_BYTES_MAX + 3_000);
        assert_eq!(admission.submit(message(None, 100), &mut queue), Ok(()));
    }

    /// A message of process `pid`, or its join or leave. The tests recognise it by `len`.
    fn of_process(pid: u32, class: Class, len: usize) -> OrderedMessage {
        OrderedMessage {
            class,
            process: Some(pid),
            ..message(None, len)
        }
    }

    #[test]
    fn control_messages_overtake_all_but_the_messages_of_its_own_process() {
        let (mut admission, mut queue) = (admission(), Waiting::default());
        let mut submit = |queue: &mut Waiting, message| admission.submit(message, queue).unwrap();
        // The last message does not fit.
        for len in [1_000, 1_000, 900, 500] {
            submit(&mut queue, of_process(7, Class::Client, len));
        }
        submit(&mut queue, of_process(8, Class::Control, 11));
        submit(&mut queue, of_process(7, Class::Control, 12));
        let classes = |queue: &Waiting| {
            queue
                .0
                .iter()
                .map(|one| (one.class, one.len()))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            classes(&queue)[3..],
            [(Class::Control, 11)],
            "the leave of process 7 waits"
        );

        queue.0.clear();
        assert!(admission.flush(&mut queue));
        assert_eq!(
            classes(&queue),
            [(Class::Client, 500), (Class::Client, 12)],
            "in their order"
        );
        // A process with the same pid joins while that leave is still waiting.
        admission
            .submit(of_process(7, Class::Control, 13), &mut queue)
            .unwrap();
        assert_eq!(classes(&queue)[2..], [(Class::Client, 13)]);
        queue.0.clear();
        admission
            .submit(of_process(7, Class::Control, 14), &mut queue)
            .unwrap();
        assert_eq!(classes(&queue), [(Class::Control, 14)]);
    }

    #[test]
    fn a_message_above_the_rings_limit_is_refused_at_once() {
        let (mut admission, mut queue) = (admission(), Waiting::default());
        let overflow = Overflow {
            client: ClientId(7),
            cause: DisconnectCause::MessageTooBig,
        };
        assert_eq!(
            admission.submit(message(Some(7), 1_001), &mut queue),
            Err(overflow)
        );
        assert_eq!(
            admission.submit(message(Some(7), 1_000), &mut queue),
            Ok(())
        );
    }
}
