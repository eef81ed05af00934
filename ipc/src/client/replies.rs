//! The part of a connection that receives replies.

use std::time::Duration;

use bytes::{Bytes, BytesMut};

use super::{ConnectionError, Stream};
use crate::{shm::Reader, socket::ReplySocket};

/// Receives replies, in the order of their requests.
#[derive(Debug)]
pub struct Replies {
    stream: Stream,
    channel: Channel,
    pool: BytesMut,
}

#[derive(Debug)]
pub(super) enum Channel {
    Ring(Reader),
    Socket(ReplySocket),
}

impl Replies {
    pub(super) fn new(stream: Stream, channel: Channel) -> Self {
        Self {
            stream,
            channel,
            pool: BytesMut::new(),
        }
    }

    /// The next reply, if one arrives within this time.
    ///
    /// # Errors
    /// No reply arrived, and the connection has ended. Use timeouts of a few hundred milliseconds:
    /// if the daemon exits, the call still waits for the whole timeout.
    pub fn wait(&mut self, timeout: Duration) -> Result<Option<Bytes>, ConnectionError> {
        let reply = match &mut self.channel {
            Channel::Ring(ring) => ring.wait(&mut self.pool, timeout)?,
            Channel::Socket(socket) => socket.wait(timeout)?,
        };
        if reply.is_none() {
            self.stream.pause(Duration::ZERO)?;
        }
        Ok(reply)
    }
}
