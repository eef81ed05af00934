//! One client's connection: requests in, replies and events out.

use std::{
    collections::{BTreeMap, VecDeque, btree_map::Entry},
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    net::{SendFlags, send},
};

use super::{
    GoneCause, Input, Limits,
    pace::{Backpressure, Pace},
    peer::LocalPeer,
    pending::Admitted,
    quota::QuotaOwner,
    stream::{Descriptors, Received, receive},
    transport::{BufferPool, ClientChannel, Sent},
    unfinished::{Cancelled, Unfinished},
};
use crate::{
    message::{
        ClientId, ClientStats, CsError, Encode, Event, Incoming, MESSAGE_BYTES_MAX, ProcessName,
        Reply, Request, Service, Sink,
        cpg::{self, ZeroCopy},
    },
    socket::server::Read,
};

/// An authorised client.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) id: ClientId,
    pub(super) peer: LocalPeer,
    pub(super) channel: ClientChannel,
    pub(super) state: State,
    pub(super) intake: RequestIntake,
    /// Whether it is in the server's list of clients with doorbells to ring.
    pub(super) is_dirty: bool,
    /// Whether the zero-copy thread may hold buffers of this client.
    pub(super) has_buffers: bool,
    /// While this is [`Doorbells::Owed`], the socket is polled for writability.
    pub(super) doorbells: Doorbells,
    /// Doorbells that are due: one byte for each event that was sent but not announced.
    owed: usize,
    queue: VecDeque<Queued>,
    queue_bytes: usize,
    /// How many events have left the queue, which is the position of its first one.
    queue_start: u64,
    unfinished: Unfinished,
    /// When to try again to send the queued events. `None` if there are none.
    retry: Option<Retry>,
    pace: Pace,
    /// Whether it has sent a multicast that has no reply.
    has_streamed: bool,
    /// The flow-control value for all clients, see
    /// [`Server::set_flow_control`](super::Server::set_flow_control).
    flow_control: u32,
    /// The value for this client alone.
    flow_control_own: u32,
    figures: ClientStats,
}

/// Whether the server reads a client's requests. The client is in the server's list of turns in the
/// states `Ready` and `Held`, and only then.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum RequestIntake {
    /// There were no requests, and the socket has had no event since.
    Idle,
    /// There may be requests.
    Ready,
    /// The last turn ended with [`TurnEnd::Held`].
    Held,
    /// The zero-copy thread has a request of this client. Later ones must not overtake it.
    AwaitingBuffer,
}

/// An event that waits for room.
#[derive(Debug)]
enum Queued {
    /// Most events wait in encoded form. The event itself may hold a slice of a large buffer, which
    /// would then stay allocated.
    Encoded(Box<[u8]>),
    /// A large cmap value or a large message. It has its own allocation, shared by all clients that
    /// wait for it. A message in pieces can pin up to twice its length, which the limits do not
    /// count.
    Shared(Box<Event>),
}

/// The events that a client has not read when its connection ends. The clients of one user can
/// leave millions in total. Freeing them all at once takes longer than the loop may block.
#[derive(Debug)]
pub(super) struct Unread(VecDeque<Queued>);

impl Unread {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Frees the last events, at most `max`. Returns their number.
    pub(super) fn free(&mut self, max: usize) -> usize {
        let count = self.0.len().min(max);
        self.0.truncate(self.0.len() - count);
        count
    }
}

/// The state of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum State {
    /// The client is connected.
    Open,
    /// The client is gone. Requests that it sent before are still read, up to this limit.
    HungUp {
        /// Bytes of requests that may still be read.
        bytes_left: usize,
    },
    /// The server has ended the connection and waits until the client closes it. The client can
    /// thus read its last reply.
    Closing,
}

/// When to try again, and the delay before the next attempt after that.
#[derive(Clone, Copy, Debug)]
pub(super) struct Retry {
    pub(super) at: Instant,
    after: Duration,
    /// The unread events in the client's own buffer at the last attempt.
    buffered_events: u32,
}

/// How many requests may still be taken, in number and in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) requests: usize,
    pub(super) bytes: usize,
}

impl Budget {
    pub(super) fn is_spent(&self) -> bool {
        self.requests == 0 || self.bytes == 0
    }

    pub(super) fn spend(&mut self, bytes: usize) {
        self.requests = self.requests.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

/// The server's resources that all connections use.
#[derive(Debug)]
pub(super) struct SharedResources {
    pub(super) memory: BufferPool,
    pub(super) limits: Limits,
    /// Bytes of queued events that may still be copied before the next poll.
    pub(super) copy_budget: usize,
    pub(super) queued_bytes: QueuedBytes,
}

impl SharedResources {
    /// Whether this many more bytes of events stay within the limit for all clients.
    pub(super) fn has_room_for(&self, more: usize) -> Result<(), GoneCause> {
        let max = self.limits.unread_bytes_max;
        if self.queued_bytes.total() + more > max {
            return Err(GoneCause::UnreadLimit { max });
        }
        Ok(())
    }
}

/// Bytes of queued events.
#[derive(Debug, Default)]
pub(super) struct QueuedBytes {
    /// Of all clients.
    all: usize,
    /// Those that the [owner holds](super::Server::set_held_bytes), besides `all`.
    pub(super) held: BTreeMap<ClientId, usize>,
    /// Of each [watcher](Connection::watcher) that has any.
    watchers: BTreeMap<QuotaOwner, usize>,
}

impl QueuedBytes {
    pub(super) fn total(&self) -> usize {
        self.all + self.held.values().sum::<usize>()
    }

    pub(super) fn remove(&mut self, watcher: Option<QuotaOwner>, bytes: usize) {
        self.all -= bytes;
        if let Some(Entry::Occupied(mut own)) = watcher.map(|watcher| self.watchers.entry(watcher))
        {
            *own.get_mut() -= bytes;
            if *own.get() == 0 {
                own.remove();
            }
        }
    }
}

/// Why a client's turn ended.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum TurnEnd {
    /// No requests are left.
    Drained,
    /// The budget is spent. There may be more requests.
    MoreToCome,
    /// Multicasts are held back, and the client's next request is one.
    Held,
    /// The zero-copy thread must handle this request.
    Buffer(ZeroCopy),
}

impl Connection {
    pub(super) fn new(id: ClientId, admitted: Admitted) -> Self {
        let figures = ClientStats {
            client: id,
            service: admitted.peer.service,
            pid: admitted.peer.credentials.pid,
            name: admitted.name,
            requests: 0,
            replies: 0,
            events: 0,
            send_retries: 0,
            invalid_requests: 0,
            overloads: 0,
            is_held: false,
            holds: 0,
            queued_events: 0,
            queued_bytes: 0,
        };
        Self {
            id,
            peer: admitted.peer,
            channel: admitted.channel,
            state: State::Open,
            intake: RequestIntake::Idle,
            is_dirty: false,
            has_buffers: false,
            doorbells: Doorbells::Rung,
            owed: 0,
            queue: VecDeque::new(),
            queue_bytes: 0,
            queue_start: 0,
            unfinished: Unfinished::default(),
            retry: None,
            pace: Pace::default(),
            has_streamed: false,
            flow_control: 0,
            flow_control_own: 0,
            figures,
        }
    }

    /// Removes the events that the client has not read, when the connection ends.
    pub(super) fn take_unread(&mut self) -> Unread {
        Unread(std::mem::take(&mut self.queue))
    }

    /// The name of its process.
    pub(super) fn name(&self) -> &ProcessName {
        &self.figures.name
    }

    /// The statistics of this client.
    pub(super) fn stats(&self) -> ClientStats {
        let queued_events = u32::try_from(self.queue.len()).unwrap_or(u32::MAX);
        ClientStats {
            queued_events,
            queued_bytes: self.queue_bytes as u64,
            ..self.figures.clone()
        }
    }

    /// Sets the flow-control value that applies to all clients. Unread events of this client can
    /// limit it further.
    pub(super) fn set_flow_control(&mut self, value: u32) {
        self.flow_control = value;
        self.show_flow_control();
    }

    /// Sets the flow-control value for this client alone.
    pub(super) fn set_own_flow_control(&mut self, value: u32) {
        self.flow_control_own = value;
        self.show_flow_control();
    }

    /// Whether flow control keeps the server from reading this client's multicasts.
    pub(super) fn is_held(&self) -> bool {
        // Otherwise each of many slowed clients could still add the megabyte that is in its ring.
        // A client of evs that does not stream waits for the reply to its only multicast.
        let may_stream = self.peer.service == Service::Cpg || self.has_streamed;
        let is_slowed = self.is_slowed_by_flow_control() && may_stream;
        self.flow_control != 0 || self.flow_control_own != 0 || is_slowed
    }

    /// Requests may be read again, if they waited for the zero-copy thread.
    pub(super) fn stop_awaiting_buffer(&mut self) {
        if self.intake == RequestIntake::AwaitingBuffer {
            self.intake = RequestIntake::Idle;
        }
    }

    /// When to try again to send the queued events. `None` if there are none.
    pub(super) fn next_retry(&self) -> Option<Retry> {
        self.retry
    }

    /// A client that is gone cannot catch up, and its last multicasts must still be read.
    fn is_slowed(&self) -> bool {
        self.pace.backpressure().is_some() && self.state == State::Open
    }

    fn is_slowed_by_flow_control(&self) -> bool {
        self.pace.backpressure() == Some(Backpressure::FlowControl) && self.state == State::Open
    }

    /// The server has accepted this multicast from the client.
    pub(super) fn count_multicast(&mut self, request: &Request, bytes: usize) {
        self.has_streamed |= !request.has_reply();
        let cost = bytes + EVENT_OVERHEAD_BYTES;
        if !self.queue.is_empty() {
            self.pace.count_multicast(cost);
        }
        let before = self.pace.backpressure();
        match request {
            Request::Cpg(cpg::Request::PartialMulticast { .. }) => self.pace.handle_fragment(),
            _ => self.pace.handle_whole_message(cost),
        }
        if self.pace.backpressure() != before {
            self.show_flow_control();
        }
    }

    fn show_flow_control(&mut self) {
        let slowed = if self.is_slowed_by_flow_control() {
            NO_MULTICASTS
        } else {
            0
        };
        let values = [self.flow_control, self.flow_control_own, slowed];
        let value = values.into_iter().find(|value| *value != 0).unwrap_or(0);
        self.channel.set_flow_control(value);
        let was_held = std::mem::replace(&mut self.figures.is_held, value != 0);
        self.figures.holds += u64::from(self.figures.is_held && !was_held);
    }

    /// The user of this connection, if it is a *watcher*: an unprivileged client of a service other
    /// than cpg and evs. All such connections of one user share one small limit for unread events,
    /// so that a user who may only read cannot take more memory by opening more connections.
    pub(super) fn watcher(&self) -> Option<QuotaOwner> {
        let has_messages = matches!(self.peer.service, Service::Cpg | Service::Evs);
        (!has_messages && self.peer.owner != QuotaOwner::Privileged).then_some(self.peer.owner)
    }

    /// Whether so many events wait that a millisecond makes no difference to the client.
    fn is_far_behind(&self) -> bool {
        self.queue.len() > FAR_BEHIND_EVENTS
    }

    /// How many events the client has not read. It reads none once the connection is closing.
    pub(super) fn unread_events(&self) -> u64 {
        if self.state != State::Open {
            return 0;
        }
        self.queue.len() as u64 + u64::from(self.channel.unread_events())
    }

    /// Bytes of queued events.
    pub(super) fn queue_bytes(&self) -> usize {
        self.queue_bytes
    }

    /// Reads the client's doorbells, as many as one call returns. If bytes are left, the next poll
    /// reports them.
    pub(super) fn drain_doorbells(&self, descriptors: Descriptors) -> Stream {
        match receive(&self.peer.socket, &mut [0; 512], descriptors) {
            Ok(Received::Bytes(0)) => Stream::Closed,
            Ok(Received::Bytes(_)) | Err(Errno::AGAIN | Errno::INTR) => Stream::Open,
            Ok(Received::WithDescriptors) => Stream::WithDescriptors,
            Err(_) => Stream::Closed,
        }
    }

    /// Reads requests until none are left or the budget is spent. A server that is behind with its
    /// events reads no multicasts.
    pub(super) fn take_turn(
        &mut self,
        shared: &mut SharedResources,
        is_server_behind: bool,
        poll: &mut Budget,
        inputs: &mut Vec<Input>,
    ) -> Result<TurnEnd, GoneCause> {
        let limits = &shared.limits;
        let mut turn = Budget {
            requests: limits.turn_requests_max,
            bytes: limits.turn_bytes_max,
        };
        while !turn.is_spent() && !poll.is_spent() {
            let is_held = self.is_held() || is_server_behind;
            if is_held {
                match self.channel.next_id() {
                    Some(id) if self.peer.service.is_multicast(id) => return Ok(TurnEnd::Held),
                    Some(_) => {}
                    // A request that arrives after this check may be a multicast.
                    None => return self.drained(),
                }
            }
            let message = match self
                .channel
                .read_request(self.peer.service, &mut shared.memory)?
            {
                Read::Request(message) => message,
                Read::Nothing => return self.drained(),
                Read::Later => return Ok(TurnEnd::MoreToCome),
                Read::WithDescriptors => return Err(GoneCause::Descriptors),
            };
            // The client can write to shared memory at any time, and may have turned the request
            // into a multicast since the check above.
            if is_held
                && message
                    .first_chunk()
                    .is_some_and(|id| self.peer.service.is_multicast(i32::from_ne_bytes(*id)))
            {
                return Err(GoneCause::EvadesFlowControl);
            }
            turn.spend(message.len());
            poll.spend(message.len());
            if self.state == State::Closing {
                continue;
            }
            self.count_last_bytes(message.len())?;
            self.figures.requests += 1;
            let client = self.id;
            let bytes = message.len();
            match Incoming::decode(self.peer.service, message)? {
                Incoming::Request(request) if self.refuses_fragment(&request) => {
                    self.reply(
                        &Reply::Cpg(cpg::Reply::PartialMulticast(CsError::TryAgain)),
                        &mut shared.memory,
                    )?;
                }
                Incoming::Request(Request::Evs(request))
                    if self.is_slowed() && request.is_multicast() && request.has_reply() =>
                {
                    // The client's library may not support flow control for multicasts, but it
                    // waits for this reply.
                    self.reply(&Reply::Refused(CsError::TryAgain), &mut shared.memory)?;
                }
                Incoming::Request(request) => {
                    if request.is_multicast() {
                        self.count_multicast(&request, bytes);
                    }
                    inputs.push(Input::Request { client, request });
                }
                Incoming::ZeroCopy(request) => return Ok(TurnEnd::Buffer(request)),
            }
        }
        Ok(TurnEnd::MoreToCome)
    }

    fn drained(&self) -> Result<TurnEnd, GoneCause> {
        match self.state {
            State::HungUp { .. } => Err(GoneCause::Closed),
            State::Open | State::Closing => Ok(TurnEnd::Drained),
        }
    }

    /// Limits the requests that are read from a client that is gone: see
    /// [`ClientChannel::close_requests`].
    fn count_last_bytes(&mut self, bytes: usize) -> Result<(), GoneCause> {
        if let State::HungUp { bytes_left } = &mut self.state {
            *bytes_left = bytes_left
                .checked_sub(bytes.max(1))
                .ok_or(GoneCause::Closed)?;
        }
        Ok(())
    }

    /// A client that is slowed down may not start another large message. Its library
    /// returns this reply to the application at once, so the client can read its events.
    fn refuses_fragment(&self, request: &Request) -> bool {
        let Request::Cpg(cpg::Request::PartialMulticast { kind, .. }) = request else {
            return false;
        };
        self.is_slowed() && *kind == Some(cpg::Fragment::First)
    }

    /// Sends a reply.
    pub(super) fn reply(
        &mut self,
        reply: &Reply,
        memory: &mut BufferPool,
    ) -> Result<(), GoneCause> {
        if self.state != State::Open {
            return Ok(());
        }
        self.figures.replies += 1;
        match reply {
            Reply::Refused(CsError::TryAgain) => self.figures.overloads += 1,
            Reply::Refused(CsError::InvalidParam | CsError::NotSupported) => {
                self.figures.invalid_requests += 1;
            }
            _ => {}
        }
        self.channel.write_reply(reply, memory)
    }

    /// Sends an event now, or queues it until the client has read enough.
    pub(super) fn notify(
        &mut self,
        event: &Event,

        shared: &mut SharedResources,
    ) -> Result<(), GoneCause> {
        if self.state != State::Open {
            return Ok(());
        }
        let bytes = event.encoded_bytes();
        if bytes > MESSAGE_BYTES_MAX {
            return Err(GoneCause::EventTooBig { bytes });
        }
        self.figures.events += 1;
        // An event must not overtake those that are queued, even if there is room for it.
        if self.queue.is_empty()
            && self.channel.write_event(event, &mut shared.memory)? == Sent::Done
        {
            self.owe_doorbell();
            return Ok(());
        }
        self.enqueue(event, bytes, shared)?;
        self.retry.get_or_insert_with(|| Retry {
            at: Instant::now() + RETRY_FIRST,
            after: RETRY_FIRST,
            buffered_events: self.channel.unread_events(),
        });
        Ok(())
    }

    fn enqueue(
        &mut self,
        event: &Event,
        bytes: usize,
        shared: &mut SharedResources,
    ) -> Result<(), GoneCause> {
        let cost = bytes + EVENT_OVERHEAD_BYTES;
        shared.has_room_for(cost)?;
        if let Some(user) = self.watcher() {
            let watchers = &mut shared.queued_bytes.watchers;
            let bytes = watchers.get(&user).unwrap_or(&0) + cost;
            let max = shared.limits.watcher_bytes_max;
            if bytes > max {
                return Err(GoneCause::WatcherLimit { bytes, max });
            }
            watchers.insert(user, bytes);
        }
        // Many clients can track the same large value, or be in the same group.
        let shared_from = if matches!(event, Event::Cmap(_)) {
            VALUE_BYTES_SHARED
        } else {
            MESSAGE_BYTES_SHARED
        };
        let position = self.queue_start + self.queue.len() as u64;
        self.queue.push_back(if bytes >= shared_from {
            Queued::Shared(Box::new(event.clone()))
        } else {
            Queued::encoded(event)
        });
        self.queue_bytes += cost;
        shared.queued_bytes.all += cost;
        if let Some(cancelled) = self.unfinished.handle_event(event, position) {
            self.free_fragments(&cancelled, shared);
        }
        Ok(())
    }

    /// Frees those fragments of a cancelled message that are still in the queue.
    fn free_fragments(&mut self, cancelled: &Cancelled, shared: &mut SharedResources) {
        for position in &cancelled.positions {
            let Some(index) = position.checked_sub(self.queue_start) else {
                continue;
            };
            let placeholder = Queued::encoded(&cancelled.placeholder);
            let fragment = std::mem::replace(&mut self.queue[index as usize], placeholder);
            let freed = fragment.encoded_bytes() - cancelled.placeholder.encoded_bytes();
            self.queue_bytes -= freed;
            shared.queued_bytes.remove(self.watcher(), freed);
        }
    }

    /// Sends queued events, as many as the client has room for.
    pub(super) fn retry(
        &mut self,
        now: Instant,
        shared: &mut SharedResources,
    ) -> Result<(), GoneCause> {
        let Some(retry) = self
            .next_retry()
            .filter(|retry| retry.at <= now && self.state == State::Open)
        else {
            return Ok(());
        };
        // A client may have to read thousands of small events before a large one has room.
        if self.channel.unread_events() < retry.buffered_events {
            self.pace.handle_read(now);
        }
        let mut after = (retry.after * 2).min(RETRY_LAST);
        let mut at = now;
        while let Some(event) = self.queue.front() {
            if shared.copy_budget == 0 {
                break;
            }
            if self.channel.write_event(event, &mut shared.memory)? == Sent::Full {
                self.figures.send_retries += 1;
                at = now + after;
                break;
            }
            let bytes = event.encoded_bytes();
            shared.copy_budget = shared.copy_budget.saturating_sub(bytes);
            let cost = bytes + EVENT_OVERHEAD_BYTES;
            self.queue_bytes -= cost;
            shared.queued_bytes.remove(self.watcher(), cost);
            self.queue.pop_front();
            self.queue_start += 1;
            self.pace.handle_read(now);
            self.owe_doorbell();
            // Refill less often for a client that is far behind. Its buffer lasts until then, and
            // each wake-up of the daemon takes CPU time that the client needs to catch up.
            after = if self.is_far_behind() {
                RETRY_FAR_BEHIND
            } else {
                RETRY_FIRST
            };
        }
        if self.queue.is_empty() {
            // The next fragments bypass the queue.
            self.unfinished = Unfinished::default();
        }
        self.retry = (!self.queue.is_empty()).then(|| Retry {
            at,
            after,
            buffered_events: self.channel.unread_events(),
        });
        let before = self.pace.backpressure();
        self.pace.assess(
            now,
            self.queue_bytes,
            shared.queued_bytes.total(),
            shared.limits.unread_bytes_max,
        );
        if self.pace.backpressure() != before {
            self.show_flow_control();
        }
        Ok(())
    }

    fn owe_doorbell(&mut self) {
        if self.channel.has_doorbells() {
            self.owed += 1;
        }
    }

    /// Rings one doorbell for each event that was sent. With more doorbells, the client would wait
    /// for an event that does not come. With fewer, it would never look for the event.
    pub(super) fn ring_doorbells(&mut self) -> Doorbells {
        while self.owed > 0 {
            let bytes = &[0; 1024][..self.owed.min(1024)];
            match send(
                &self.peer.socket,
                bytes,
                SendFlags::NOSIGNAL | SendFlags::DONTWAIT,
            ) {
                Ok(sent) => self.owed -= sent,
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return Doorbells::Owed,
                // The client is gone. The next poll reports it.
                Err(_) => self.owed = 0,
            }
        }
        Doorbells::Rung
    }
}

impl Queued {
    fn encoded(event: &Event) -> Self {
        let mut encoded = Vec::with_capacity(event.encoded_bytes());
        event.encode(&mut encoded);
        Self::Encoded(encoded.into_boxed_slice())
    }
}

impl Encode for Queued {
    fn encoded_bytes(&self) -> usize {
        match self {
            Self::Encoded(bytes) => bytes.len(),
            Self::Shared(event) => event.encoded_bytes(),
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Encoded(bytes) => sink.put(bytes),
            Self::Shared(event) => event.encode(sink),
        }
    }
}

/// The state of a client's stream socket.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Stream {
    Open,
    Closed,
    /// The client has sent descriptors, which the protocol does not allow.
    WithDescriptors,
}

/// Whether the socket accepted all doorbells.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Doorbells {
    Rung,
    Owed,
}

/// The flow-control value with which libraries still send all requests except cpg multicasts.
const NO_MULTICASTS: u32 = 2;
/// Minimum size at which an event with a cmap value is shared between clients.
const VALUE_BYTES_SHARED: usize = 1024;
/// The same for an event with a message. A smaller one may share a buffer with others.
const MESSAGE_BYTES_SHARED: usize = 64 * 1024;
/// Memory that a queued event needs besides its bytes.
const EVENT_OVERHEAD_BYTES: usize = 64;
/// First delay before queued events are sent again. A client gives no signal when it has read
/// events, so the server must poll.
const RETRY_FIRST: Duration = Duration::from_micros(200);
/// Longest delay before queued events are sent again.
const RETRY_LAST: Duration = Duration::from_millis(20);
/// The first delay for a client that is far behind.
const RETRY_FAR_BEHIND: Duration = Duration::from_millis(2);
/// A client is far behind when more events than these wait beyond its own buffer.
const FAR_BEHIND_EVENTS: usize = 1_000;
