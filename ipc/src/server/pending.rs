//! A client that has connected and is not admitted yet.

use std::{
    io,
    os::fd::{AsRawFd, OwnedFd},
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    net::{SendFlags, send},
};

use super::{
    Credentials,
    quota::QuotaOwner,
    stream::{Descriptors, Received, receive},
    transport::ClientChannel,
};
use crate::{
    message::{MESSAGE_BYTES_MAX, Service},
    setup::{Hello, HelloReply, Transport},
    shm::{Directory, Location},
};

/// A connection that is not admitted yet.
#[derive(Debug)]
pub(super) struct PendingConnection {
    pub(super) service: Service,
    pub(super) credentials: Credentials,
    pub(super) owner: QuotaOwner,
    pub(super) socket: OwnedFd,
    pub(super) stage: Stage,
    /// When to continue without an event on the socket.
    pub(super) due: Instant,
    /// When to give up.
    pub(super) until: Instant,
}

/// The set-up stage of a pending connection.
#[derive(Debug)]
pub(super) enum Stage {
    /// Delayed, because its user has exceeded the connection rate limit.
    Queued,
    /// It has not sent its complete hello.
    Greeting(Greeting),
    /// It has received the answer and is mapping the files named in it.
    Attaching {
        /// The server's ends.
        channel: Box<ClientChannel>,
        /// The files.
        directory: Directory,
        /// Polling interval; no event signals that the client is ready.
        pause: Duration,
    },
}

/// The bytes of a hello that have arrived.
#[derive(Debug, Default)]
pub(super) struct Greeting {
    bytes: [u8; Hello::BYTES],
    have: usize,
}

/// The state of a hello.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum HelloProgress {
    /// It is not complete.
    Wait,
    /// It is complete and valid.
    Introduced,
    /// The client requests larger messages than a channel can carry. It must be refused.
    TooBig,
    /// The connection has ended, or the client sent an invalid hello.
    Nonsense,
}

impl PendingConnection {
    /// Creates the channel of an authorised client, and tells the client how to reach it.
    ///
    /// # Errors
    /// The client must be refused with this error.
    pub(super) fn create_channel(
        &mut self,
        now: Instant,
        transport: Transport,
        location: &Location,
    ) -> Result<(), Errno> {
        let errno = |error: io::Error| Errno::from_io_error(&error).unwrap_or(Errno::NOMEM);
        let mut directory =
            Directory::new(location, self.credentials.pid, self.socket.as_raw_fd()).map_err(errno)?;
        let (channel, welcome) =
            ClientChannel::create(transport, &mut directory, self.service, self.credentials)
                .map_err(errno)?;
        let is_answered = self.answer(&welcome);
        // Even if the client is gone: others may have sent something to its channel already.
        self.stage = Stage::Attaching { channel: Box::new(channel), directory, pause: LOOK_FIRST };
        (self.due, self.until) = (now + LOOK_FIRST, now + ATTACH_MAX);
        if is_answered { Ok(()) } else { Err(Errno::PIPE) }
    }

    /// Sends the answer in one piece, as the libraries require. Returns `false` if it did not fit. It always fits on a
    /// socket that nothing was sent to before.
    pub(super) fn answer(&self, welcome: &HelloReply) -> bool {
        let bytes = welcome.encode();
        let sent = send(&self.socket, &bytes, SendFlags::NOSIGNAL | SendFlags::DONTWAIT);
        sent == Ok(bytes.len())
    }

    /// Whether the client has mapped its files. If not, the next check is due later.
    pub(super) fn is_attached(&mut self, now: Instant) -> bool {
        let Stage::Attaching { channel, pause, .. } = &mut self.stage else { return false };
        if channel.is_attached() {
            return true;
        }
        *pause = (*pause * 2).min(LOOK_LAST);
        self.due = now + *pause;
        false
    }
}

impl Greeting {
    pub(super) fn receive(&mut self, socket: &OwnedFd, descriptors: Descriptors) -> HelloProgress {
        while self.have < Hello::BYTES {
            match receive(socket, &mut self.bytes[self.have..], descriptors) {
                Ok(Received::Bytes(0) | Received::WithDescriptors) => return HelloProgress::Nonsense,
                Ok(Received::Bytes(some)) => self.have += some,
                Err(Errno::AGAIN) => return HelloProgress::Wait,
                Err(Errno::INTR) => {}
                Err(_) => return HelloProgress::Nonsense,
            }
        }
        match Hello::decode(&self.bytes) {
            Some(hello) if hello.message_bytes_max as usize > MESSAGE_BYTES_MAX => HelloProgress::TooBig,
            Some(_) => HelloProgress::Introduced,
            None => HelloProgress::Nonsense,
        }
    }
}

/// How long a client may take to map its files. A library does it at once, but its process may be stopped.
const ATTACH_MAX: Duration = Duration::from_secs(60);
/// Delay before the server first checks whether the client has mapped its files. Usually the client's first request
/// arrives earlier.
const LOOK_FIRST: Duration = Duration::from_millis(1);
/// Maximum interval between two checks.
const LOOK_LAST: Duration = Duration::from_millis(50);
