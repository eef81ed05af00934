//! The part of a connection that receives events.

use std::{
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    sync::Arc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::Errno,
    net::{self, RecvFlags},
    time::Timespec,
};

use super::{ConnectionError, Stream};
use crate::{shm::Reader, socket::EventSocket};

/// Receives events.
#[derive(Debug)]
pub struct Events {
    stream: Stream,
    channel: Channel,
    pool: BytesMut,
    /// Events that were read, but whose doorbell bytes are still on the stream. The bytes are read
    /// together when the ring is empty, which takes one system call per burst instead of one per
    /// event.
    doorbells_due: usize,
}

#[derive(Debug)]
pub(super) enum Channel {
    Ring(Reader),
    Socket(EventSocket),
}

/// The state of the stream while the ring is empty.
enum Silence {
    /// Bytes of events that were already read are consumed. There may be new events now.
    Over,
    /// The stream holds the byte of an event that was not read.
    Rung,
    Lasts,
    Forever,
}

impl Events {
    pub(super) fn new(stream: Stream, channel: Channel) -> Self {
        Self {
            stream,
            channel,
            pool: BytesMut::new(),
            doorbells_due: 0,
        }
    }

    /// The next event, if there is one.
    ///
    /// # Errors
    /// The connection has ended and all its events are read. The end is detected only when there is
    /// no event to read.
    pub fn try_next(&mut self) -> Result<Option<Bytes>, ConnectionError> {
        loop {
            if let Some(event) = self.try_read()? {
                return Ok(Some(event));
            }
            match self.silence()? {
                Silence::Over if self.doorbells_due > 0 => {}
                // If the connection has ended, the stream is readable, so the caller's next wait
                // returns at once.
                Silence::Over => return self.try_read(),
                // An event is written before its byte, so it must be in the ring now. If it is not,
                // the server sent a doorbell without an event. The byte is then consumed, or it
                // would wake this client repeatedly.
                Silence::Rung => match self.try_read()? {
                    Some(event) => return Ok(Some(event)),
                    None => self.doorbells_due += 1,
                },
                Silence::Lasts => return Ok(None),
                // An event may have been written between the last read and the end of the
                // connection.
                Silence::Forever => {
                    return self
                        .try_read()?
                        .map(Some)
                        .ok_or(ConnectionError::Disconnected);
                }
            }
        }
    }

    /// A handle to wait for the next event.
    pub fn readiness(&self) -> Readiness {
        let socket = match &self.channel {
            Channel::Ring(_) => None,
            Channel::Socket(socket) => Some(socket.socket()),
        };
        Readiness {
            stream: self.stream.clone(),
            socket,
        }
    }

    /// The next event, if there is one. With shared memory, this only reads memory: it saves one
    /// system call compared to [`try_next`](Self::try_next) if the caller waits afterwards. It does
    /// not detect the end of the connection.
    ///
    /// # Errors
    /// The shared memory holds invalid data, or a system call failed.
    pub fn try_read(&mut self) -> Result<Option<Bytes>, ConnectionError> {
        match &mut self.channel {
            Channel::Ring(ring) => {
                let event = ring.read(&mut self.pool)?;
                self.doorbells_due += usize::from(event.is_some());
                Ok(event)
            }
            Channel::Socket(socket) => Ok(socket.read()?),
        }
    }

    /// Consumes the bytes of events that were read, and detects the end of the connection.
    fn silence(&mut self) -> Result<Silence, ConnectionError> {
        let mut bytes = [0; DOORBELLS_AT_ONCE];
        let due = self.doorbells_due.min(bytes.len());
        // Bytes of unread events stay on the stream. Otherwise the descriptor would not be readable
        // for them.
        let (bytes, flags) = match due {
            0 => (&mut bytes[..1], RecvFlags::DONTWAIT | RecvFlags::PEEK),
            due => (&mut bytes[..due], RecvFlags::DONTWAIT),
        };
        match net::recv(self.stream.as_fd(), bytes, flags) {
            Ok((0, _)) | Err(Errno::CONNRESET) => Ok(Silence::Forever),
            Ok(_) if due == 0 => Ok(Silence::Rung),
            Ok((_, taken)) => {
                self.doorbells_due -= taken.min(due);
                Ok(Silence::Over)
            }
            Err(Errno::INTR) => Ok(Silence::Over),
            Err(Errno::AGAIN) => Ok(Silence::Lasts),
            Err(errno) => Err(errno.into()),
        }
    }
}

/// Waits for events without a reference to [`Events`].
#[derive(Clone, Debug)]
pub struct Readiness {
    stream: Stream,
    /// The socket that events arrive on, if it is not the stream.
    socket: Option<Arc<OwnedFd>>,
}

impl Readiness {
    /// Waits until there may be an event or the connection may have ended. Without a timeout there
    /// is no limit. A signal also ends the wait.
    ///
    /// # Errors
    /// A system call failed.
    pub fn wait(&self, timeout: Option<Duration>) -> Result<(), ConnectionError> {
        let timeout = timeout
            .map(Timespec::try_from)
            .transpose()
            .map_err(|_| Errno::INVAL)?;
        let mut polled = [
            PollFd::from_borrowed_fd(self.as_fd(), PollFlags::IN),
            PollFd::from_borrowed_fd(self.stream(), PollFlags::empty()),
        ];
        match poll(&mut polled, timeout.as_ref()) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Sleeps for the given time, even if events arrive.
    ///
    /// # Errors
    /// The connection has ended during the wait.
    pub fn pause(&self, time: Duration) -> Result<(), ConnectionError> {
        self.stream.pause(time)
    }

    /// The stream socket of the connection. It hangs up when the connection ends. [`AsFd`] returns
    /// another descriptor only if the daemon uses the socket transport.
    pub fn stream(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}

impl AsFd for Readiness {
    /// Readable when there is an event. It can also be readable when there is none.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket
            .as_ref()
            .map_or_else(|| self.stream.as_fd(), AsFd::as_fd)
    }
}

const DOORBELLS_AT_ONCE: usize = 256;
