//! The connection behind a handle. Several threads may use it.
//!
//! Calls run one at a time; other threads wait. A multicast has no reply. The daemon replies to
//! other calls once it has read the multicasts before them, which it does not while a ring forms or
//! the ring's queue is full. Events have their own lock, which is held only while an event is taken
//! out. It is not held while a thread waits for an event, nor while a callback runs. So a callback
//! may use its own handle, and a thread that waits for events does not block other threads.

use std::{
    os::fd::{AsFd as _, BorrowedFd},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use bytes::Bytes;
use ipc::{
    client::{Connection, Events, Readiness, Replies, Requests, Sent, Urgency},
    message::{
        self, CsError, Encode, Service,
        evs::{CALL_GROUPS_MAX, Event, Group, Multicast, PAYLOAD_BYTES_MAX, Reply, Request},
    },
};
use rustix::net::{Shutdown, shutdown};

use crate::outcome::code_of;

/// A connection to the evs service.
#[derive(Debug)]
pub(crate) struct Instance {
    calls: Mutex<Calls>,
    events: Mutex<Events>,
    readiness: Readiness,
    /// The program's context pointer. This library never dereferences it.
    context: AtomicUsize,
    finalized: AtomicBool,
    /// Whether the daemon has confirmed that this user may send multicasts.
    may_send: AtomicBool,
}

#[derive(Debug)]
struct Calls {
    requests: Requests,
    replies: Replies,
}

/// Whether to wait for an event.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum DispatchMode {
    /// Without limit.
    Blocking,
    /// Return at once.
    NonBlocking,
}

/// Result of [`Instance::membership`].
pub(crate) struct LocalMembership {
    pub(crate) local: u32,
    pub(crate) members: Vec<u32>,
}

/// Result of [`Instance::next_event`].
#[derive(Debug)]
pub(crate) enum Next {
    /// The next event.
    Event(Event),
    /// No event is available.
    Nothing,
    /// The handle was finalised, possibly while this thread waited.
    Finalized,
}

impl Instance {
    /// Connects to the evs service of the local daemon.
    pub(crate) fn connect() -> Result<Self, CsError> {
        let name = std::env::var("COROSYNC_INSTANCE")
            .ok()
            .filter(|name| !name.is_empty());
        let Connection {
            requests,
            replies,
            events,
        } = Connection::open(name.as_deref(), Service::Evs).map_err(|error| code_of(&error))?;
        Ok(Self {
            calls: Mutex::new(Calls { requests, replies }),
            readiness: events.readiness(),
            events: Mutex::new(events),
            context: AtomicUsize::new(0),
            finalized: AtomicBool::new(false),
            may_send: AtomicBool::new(false),
        })
    }

    /// Closes the connection and wakes the threads that wait on it.
    pub(crate) fn finalize(&self) {
        self.finalized.store(true, Ordering::Release);
        // Fails if the daemon has already closed the connection.
        let _ = shutdown(self.readiness.stream(), Shutdown::Both);
    }

    pub(crate) fn is_finalized(&self) -> bool {
        self.finalized.load(Ordering::Acquire)
    }

    pub(crate) fn fd(&self) -> BorrowedFd<'_> {
        self.readiness.as_fd()
    }

    pub(crate) fn context(&self) -> &AtomicUsize {
        &self.context
    }

    pub(crate) fn join(&self, groups: Vec<Group>) -> CsError {
        self.ask(Request::Join { groups })
    }

    pub(crate) fn leave(&self, groups: Vec<Group>) -> CsError {
        self.ask(Request::Leave { groups })
    }

    /// Sends a message to `groups`, or to the joined groups if `groups` is `None`.
    pub(crate) fn multicast(
        &self,
        guarantee: u32,
        groups: Option<&[Group]>,
        pieces: &[&[u8]],
    ) -> CsError {
        let multicast = match groups {
            Some(groups) if groups.len() > CALL_GROUPS_MAX => return CsError::TooManyGroups,
            Some(groups) => Multicast::to(guarantee, groups, pieces),
            None => Multicast::joined(guarantee, pieces),
        };
        if guarantee > GUARANTEE_MAX {
            return CsError::InvalidParam;
        }
        if multicast.payload_bytes() > PAYLOAD_BYTES_MAX {
            return CsError::TooBig;
        }
        // A multicast gets no reply, so a refusal would go unnoticed.
        if !self.may_send.load(Ordering::Relaxed) {
            match self.ask(Request::StreamCheck) {
                CsError::Ok => self.may_send.store(true, Ordering::Relaxed),
                error => return error,
            }
        }
        let sent = lock(&self.calls).send(&multicast.streamed(), Urgency::Multicast);
        sent.map_or_else(|error| self.cause(error), |()| CsError::Ok)
    }

    /// The id of the local node, and the members of its latest configuration.
    pub(crate) fn membership(&self) -> Result<LocalMembership, CsError> {
        match self.call(&Request::MembershipGet)? {
            Reply::MembershipGet { local, members } => Ok(LocalMembership { local, members }),
            _ => Err(CsError::Library),
        }
    }

    /// The next event. A signal does not interrupt the wait.
    pub(crate) fn next_event(&self, mode: DispatchMode) -> Result<Next, CsError> {
        loop {
            if self.is_finalized() {
                return Ok(Next::Finalized);
            }
            let event = lock(&self.events).try_next();
            let failed = |error: &_| {
                if self.is_finalized() {
                    Ok(Next::Finalized)
                } else {
                    Err(code_of(error))
                }
            };
            match event {
                Ok(Some(bytes)) => match message::Event::decode(Service::Evs, bytes) {
                    Ok(message::Event::Evs(event)) => return Ok(Next::Event(event)),
                    _ => return Err(CsError::Library),
                },
                Ok(None) if mode == DispatchMode::NonBlocking => return Ok(Next::Nothing),
                Ok(None) => {
                    if let Err(error) = self.readiness.wait(None) {
                        return failed(&error);
                    }
                }
                Err(error) => return failed(&error),
            }
        }
    }

    fn ask(&self, request: Request) -> CsError {
        self.call(&request)
            .map_or_else(|error| error, |reply| code(&reply))
    }

    /// Sends a request and waits for the reply.
    fn call(&self, request: &Request) -> Result<Reply, CsError> {
        let mut calls = lock(&self.calls);
        let reply = calls.exchange(request).map_err(|error| self.cause(error))?;
        match message::Reply::decode_evs(request, reply) {
            Ok(message::Reply::Evs(reply)) => Ok(reply),
            Ok(message::Reply::Refused(error)) => Err(error),
            _ => Err(CsError::Library),
        }
    }

    /// The code for a call that has failed on the connection, which another thread may have closed.
    fn cause(&self, error: CsError) -> CsError {
        if self.is_finalized() {
            CsError::BadHandle
        } else {
            error
        }
    }
}

impl Calls {
    /// Waits for room while the daemon reads earlier multicasts. Only flow control is an error.
    fn send(&mut self, request: &impl Encode, urgency: Urgency) -> Result<(), CsError> {
        loop {
            match self.requests.try_send(request, urgency) {
                Ok(Sent::Yes) => return Ok(()),
                Ok(Sent::NotNow) if self.requests.may_send(urgency) => thread::sleep(ROOM_PAUSE),
                Ok(Sent::NotNow) => return Err(CsError::TryAgain),
                Err(error) => return Err(code_of(&error)),
            }
        }
    }

    fn exchange(&mut self, request: &Request) -> Result<Bytes, CsError> {
        self.send(request, Urgency::Other)?;
        let Self { requests, replies } = self;
        loop {
            // A reply ends the wait at once. The timeout on each wait is needed to detect that the
            // daemon has died.
            if let Some(reply) = replies.wait(SLICE).map_err(|error| code_of(&error))? {
                return Ok(reply);
            }
            requests.try_flush().map_err(|error| code_of(&error))?;
        }
    }
}

/// The error code in a reply.
fn code(reply: &Reply) -> CsError {
    match reply {
        Reply::Join(error)
        | Reply::Leave(error)
        | Reply::StreamCheck(error)
        | Reply::MulticastJoined(error)
        | Reply::MulticastGroups(error) => *error,
        Reply::MembershipGet { .. } => CsError::Ok,
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The highest value of `evs_guarantee_t`: `EVS_TYPE_SAFE`.
const GUARANTEE_MAX: u32 = 3;
/// Interval for checking that the daemon is alive, during the wait for a reply.
const SLICE: Duration = Duration::from_millis(200);
/// Interval for checking whether the queue of requests has room. The daemon does not signal this.
const ROOM_PAUSE: Duration = Duration::from_micros(100);
