//! A connection shared by all threads of a process, and blocking waits on it.

use std::{
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use ipc::{
    client::{Connection, Events, Readiness, Replies, Requests, Sent, Urgency},
    message::{CsError, Encode},
};

use crate::{
    Error,
    dialogue::{Dialogue, Protocol, Step},
};

/// A connection to the service of `P`.
#[derive(Debug)]
pub(crate) struct Core<P: Protocol> {
    /// Process id of the process that opened the connection.
    process: u32,
    /// Locked for a whole dialogue: replies come in the order of the requests and carry no request
    /// id.
    replies: Mutex<Replies>,
    /// Locked for one request.
    requests: Mutex<Requests>,
    inbox: Mutex<Inbox<P>>,
    readiness: Readiness,
    /// How long a call waits for a busy service; see [`BusyLimit`]. `None`: without limit.
    busy_timeout: Option<Duration>,
}

/// Events that the program has not read yet.
#[derive(Debug)]
struct Inbox<P: Protocol> {
    events: Events,
    memory: P::DecoderState,
}

/// How to check for events.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Look {
    /// Check only the queue. This needs no system call, but does not detect disconnection.
    #[cfg_attr(
        not(feature = "async"),
        expect(dead_code, reason = "only tasks are told when to look closer")
    )]
    DecoderState,
    /// Also check the descriptor.
    Closer,
}

impl<P: Protocol> Core<P> {
    pub(crate) fn connect(instance: Option<&str>) -> Result<Self, Error> {
        let Connection {
            requests,
            replies,
            events,
        } = Connection::open(crate::instance(instance).as_deref(), P::SERVICE)?;
        Ok(Self {
            process: std::process::id(),
            replies: Mutex::new(replies),
            requests: Mutex::new(requests),
            readiness: events.readiness(),
            inbox: Mutex::new(Inbox {
                events,
                memory: P::DecoderState::default(),
            }),
            busy_timeout: None,
        })
    }

    /// Limits how long a call waits for a busy service.
    pub(crate) fn limit_busy(&mut self, timeout: Duration) {
        self.busy_timeout = Some(timeout);
    }

    /// Returns an error in a process that was forked from the one that connected. Events that both
    /// processes read would be lost for one of them, and a lock may be held by a thread that does
    /// not exist here. So this check comes before any lock.
    pub(crate) fn check_process(&self) -> Result<(), Error> {
        if std::process::id() == self.process {
            Ok(())
        } else {
            Err(Error::Forked)
        }
    }

    /// Runs a dialogue to completion on this thread.
    pub(crate) fn converse<D: Dialogue<P>>(&self, mut dialogue: D) -> Result<D::Output, Error> {
        self.check_process()?;
        let mut replies = lock(&self.replies);
        let mut busy = self.busy_limit();
        loop {
            self.send_within(&mut busy, dialogue.request(), dialogue.urgency())?;
            let reply = loop {
                if let Some(reply) = replies.wait(SLICE)? {
                    break reply;
                }
            };
            let reply = P::decode_reply(dialogue.request(), reply)?;
            match dialogue.handle_reply(reply.unwrap_or(Err(CsError::Library)))? {
                Step::Done(output) => return Ok(output),
                Step::Again => busy = self.busy_limit(),
                Step::Later => {
                    busy.check()?;
                    self.readiness.pause(LATER)?;
                }
            }
        }
    }

    /// Sends a request that has no reply, and waits while flow control blocks it.
    pub(crate) fn send(&self, request: &impl Encode, urgency: Urgency) -> Result<(), Error> {
        self.send_within(&mut self.busy_limit(), request, urgency)
    }

    fn send_within(
        &self,
        busy: &mut BusyLimit,
        request: &impl Encode,
        urgency: Urgency,
    ) -> Result<(), Error> {
        while self.try_send(request, urgency)? == Sent::NotNow {
            busy.check()?;
            self.readiness.pause(PAUSE)?;
        }
        // The request is in the queue, and an error would tell the program to send it again. So
        // this wait has no limit. It is short: the daemon reads its notifications even while flow
        // control holds back requests.
        while !self.try_flush()? {
            self.readiness.pause(PAUSE)?;
        }
        Ok(())
    }

    fn busy_limit(&self) -> BusyLimit {
        BusyLimit {
            timeout: self.busy_timeout,
            busy_since: None,
        }
    }

    /// Sends a request if flow control allows it. Call [`Self::try_flush`] afterwards.
    pub(crate) fn try_send(&self, request: &impl Encode, urgency: Urgency) -> Result<Sent, Error> {
        self.check_process()?;
        Ok(lock(&self.requests).try_send(request, urgency)?)
    }

    /// Notifies the daemon of requests that are in the queue. `false`: the caller must try again.
    pub(crate) fn try_flush(&self) -> Result<bool, Error> {
        Ok(lock(&self.requests).try_flush()?)
    }

    /// Waits for the next event. `None`: no event came within the timeout.
    pub(crate) fn next_event(&self, timeout: Option<Duration>) -> Result<Option<P::Event>, Error> {
        self.check_process()?;
        // A deadline that overflows the clock means no timeout.
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        loop {
            if let Some(event) = lock(&self.inbox).next(Look::Closer)? {
                return Ok(Some(event));
            }
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if left.is_some_and(|left| left.is_zero()) {
                return Ok(None);
            }
            self.readiness.wait(left)?;
        }
    }

    /// The next event, if there is one.
    #[cfg(feature = "async")]
    pub(crate) fn try_event(&self, look: Look) -> Result<Option<P::Event>, Error> {
        lock(&self.inbox).next(look)
    }

    /// Descriptors that become readable when there may be an event.
    pub(crate) fn readiness(&self) -> &Readiness {
        &self.readiness
    }
}

impl<P: Protocol> Inbox<P> {
    fn next(&mut self, look: Look) -> Result<Option<P::Event>, Error> {
        loop {
            let bytes = match look {
                Look::DecoderState => self.events.try_read()?,
                Look::Closer => self.events.try_next()?,
            };
            let Some(bytes) = bytes else {
                return Ok(None);
            };
            if let Some(event) = P::decode_event(&mut self.memory, bytes)? {
                return Ok(Some(event));
            }
        }
    }
}

/// Limits how long a call waits while the service refuses its request or flow control blocks it.
struct BusyLimit {
    timeout: Option<Duration>,
    /// When the service was first found busy since the call last made progress.
    busy_since: Option<Instant>,
}

impl BusyLimit {
    /// Returns `CS_ERR_TRY_AGAIN` if the service has been busy for longer than the timeout.
    fn check(&mut self) -> Result<(), Error> {
        let busy_since = *self.busy_since.get_or_insert_with(Instant::now);
        if self
            .timeout
            .is_some_and(|timeout| busy_since.elapsed() >= timeout)
        {
            return Err(Error::Service(CsError::TryAgain));
        }
        Ok(())
    }
}

/// Locks a mutex, even if it is poisoned: the protected data is consistent between two calls.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Interval for checking whether the queue has room. The daemon does not signal this.
const PAUSE: Duration = Duration::from_micros(500);
/// Pause before a request is repeated, after the service has returned `CS_ERR_TRY_AGAIN`.
const LATER: Duration = Duration::from_millis(1);
/// Interval for checking that the daemon is alive, during the wait for a reply.
const SLICE: Duration = Duration::from_millis(500);
