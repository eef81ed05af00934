//! The part of a connection that sends requests.

use std::time::Duration;

use rustix::{
    io::Errno,
    net::{self, SendFlags},
};

use super::{ConnectionError, Stream};
use crate::{
    message::{Encode, MESSAGE_BYTES_MAX},
    shm::{RequestRing, WriteError},
    socket::RequestSocket,
};

/// Sends requests.
#[derive(Debug)]
pub struct Requests {
    stream: Stream,
    channel: Channel,
    /// Requests in the ring that the server was not notified of, because the stream was full.
    doorbells_owed: usize,
}

#[derive(Debug)]
pub(super) enum Channel {
    Ring(RequestRing),
    Socket(RequestSocket),
}

/// How flow control applies to a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Urgency {
    /// Sent only while the flow-control word is 0. cpg multicasts are in this class.
    Multicast,
    /// Sent unless the flow-control word forbids all requests.
    Other,
}

/// The result of a send.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[must_use]
pub enum Sent {
    /// The request was sent. The daemon reads requests in the order in which they were sent.
    Yes,
    /// Nothing was sent: there is no room, or flow control forbids it. Try again later. There is no
    /// notification.
    NotNow,
}

impl Requests {
    pub(super) fn new(stream: Stream, channel: Channel) -> Self {
        Self {
            stream,
            channel,
            doorbells_owed: 0,
        }
    }

    /// Sends a request if this is possible without waiting.
    ///
    /// # Errors
    /// [`ConnectionError::TooBig`] if the request is too large: nothing has changed. Otherwise the
    /// connection has ended.
    pub fn try_send(
        &mut self,
        request: &(impl Encode + ?Sized),
        urgency: Urgency,
    ) -> Result<Sent, ConnectionError> {
        let bytes = request.encoded_bytes();
        let max = MESSAGE_BYTES_MAX;
        if bytes > max {
            return Err(ConnectionError::TooBig { bytes, max });
        }
        if !self.may_send(urgency) || !self.try_flush()? {
            self.check_alive()?;
            return Ok(Sent::NotNow);
        }
        match &mut self.channel {
            Channel::Ring(ring) => match ring.write(request) {
                Ok(()) => {
                    self.doorbells_owed += 1;
                    // If bytes are left, the request still counts as sent: it is in the ring.
                    self.try_flush()?;
                    Ok(Sent::Yes)
                }
                Err(WriteError::Full) => {
                    self.check_alive()?;
                    Ok(Sent::NotNow)
                }
                Err(WriteError::Broken(error)) => Err(error.into()),
            },
            Channel::Socket(socket) => match socket.write(request) {
                Ok(()) => Ok(Sent::Yes),
                Err(Errno::AGAIN | Errno::NOBUFS) => {
                    self.check_alive()?;
                    Ok(Sent::NotNow)
                }
                // The datagram exceeds the system's limit for a send buffer. Only a privileged
                // process may exceed that limit.
                Err(Errno::MSGSIZE) => Err(ConnectionError::TooBig {
                    bytes,
                    max: bytes.saturating_sub(1),
                }),
                Err(errno) => Err(errno.into()),
            },
        }
    }

    /// Notifies the server of requests that it was not notified of. Returns `false` if bytes are
    /// left: try again later. The stream is full only if the server has many requests to read, so a
    /// late notification causes no delay.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn try_flush(&mut self) -> Result<bool, ConnectionError> {
        while self.doorbells_owed > 0 {
            let bytes = &[0; DOORBELLS_AT_ONCE][..self.doorbells_owed.min(DOORBELLS_AT_ONCE)];
            match net::send(
                self.stream.as_fd(),
                bytes,
                SendFlags::NOSIGNAL | SendFlags::DONTWAIT,
            ) {
                Ok(sent) => self.doorbells_owed -= sent.min(self.doorbells_owed),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => return Ok(false),
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(true)
    }

    fn check_alive(&self) -> Result<(), ConnectionError> {
        self.stream.pause(Duration::ZERO)
    }

    /// Whether flow control allows such a request. If so, [`Sent::NotNow`] means a lack of room.
    pub fn may_send(&self, urgency: Urgency) -> bool {
        let flow_control = match &self.channel {
            Channel::Ring(ring) => ring.flow_control(),
            Channel::Socket(socket) => socket.flow_control(),
        };
        match urgency {
            Urgency::Multicast => flow_control == 0,
            Urgency::Other => flow_control != NOTHING_GOES,
        }
    }
}

/// The flow-control value with which libraries send no requests at all.
const NOTHING_GOES: u32 = 1;
const DOORBELLS_AT_ONCE: usize = 64;
