//! A client that has connected and is not admitted yet.

use std::{
    io,
    os::fd::OwnedFd,
    time::{Duration, Instant},
};

use rustix::{
    io::Errno,
    net::{SendFlags, send},
};

use super::{
    peer::LocalPeer,
    process_names::NameLookup,
    stream::{Descriptors, Received, receive},
    transport::{ChannelMemory, ClientChannel},
};
use crate::{
    message::{MESSAGE_BYTES_MAX, ProcessName},
    setup::{Hello, HelloReply},
};

/// A connection that is not admitted yet.
#[derive(Debug)]
pub(super) struct PendingConnection {
    pub(super) peer: LocalPeer,
    pub(super) stage: Stage,
    /// The name of its process.
    pub(super) name: NameLookup,
    /// Whether the latest event on the socket was a hang-up.
    pub(super) has_hung_up: bool,
    /// When to continue without an event on the socket.
    pub(super) due: Instant,
    /// When to give up.
    pub(super) until: Instant,
}

/// A client that may be served.
#[derive(Debug)]
pub(super) struct Admitted {
    pub(super) peer: LocalPeer,
    pub(super) name: ProcessName,
    pub(super) channel: ClientChannel,
}

/// The set-up stage of a pending connection.
#[derive(Debug)]
pub(super) enum Stage {
    /// Delayed, because its user has exceeded the connection rate limit.
    Queued,
    /// It has not sent its complete hello.
    Greeting(Greeting),
    /// The thread of its user creates the files.
    Creating,
    /// It has received the answer and is mapping the files named in it.
    Attaching {
        /// The server's ends.
        channel: Box<ClientChannel>,
        /// The path of the directory with the files.
        directory: String,
        /// Polling interval; no event signals that the client is ready.
        pause: Duration,
        /// Until then, it also waits for the name of its process.
        named_by: Instant,
    },
    /// The thread of its user unlinks the files.
    Unlinking(Box<ClientChannel>),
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
    pub(super) fn deadline(&self) -> Instant {
        self.due.min(self.until)
    }

    /// Waits for the thread of its user in this stage.
    pub(super) fn wait_in(&mut self, stage: Stage, now: Instant) {
        self.stage = stage;
        self.due = now + ATTACH_MAX;
        self.until = now + ATTACH_MAX;
    }

    /// Creates the channel of an authorised client, and tells the client how to reach it.
    ///
    /// # Errors
    /// The client must be refused with this error.
    pub(super) fn create_channel(
        &mut self,
        now: Instant,
        memory: ChannelMemory,
    ) -> Result<(), Errno> {
        let directory = memory.directory().to_owned();
        let welcome = memory.hello_reply(self.peer.service);
        let channel = ClientChannel::create(memory, self.peer.service, self.peer.credentials)
            .map_err(|error| errno_of(&error))?;
        let is_answered = self.answer(&welcome);
        // Even if the client is gone: others may have sent something to its channel already.
        self.stage = Stage::Attaching {
            channel: Box::new(channel),
            directory,
            pause: LOOK_FIRST,
            named_by: now + NAME_MAX,
        };
        self.due = now + LOOK_FIRST;
        self.until = now + ATTACH_MAX;
        if is_answered {
            Ok(())
        } else {
            Err(Errno::PIPE)
        }
    }

    /// Sends the answer in one piece, as the libraries require. Returns `false` if it did not fit.
    /// It always fits on a socket that nothing was sent to before.
    pub(super) fn answer(&self, welcome: &HelloReply) -> bool {
        let bytes = welcome.encode();
        let sent = send(
            &self.peer.socket,
            &bytes,
            SendFlags::NOSIGNAL | SendFlags::DONTWAIT,
        );
        sent == Ok(bytes.len())
    }

    /// Checks whether the client has mapped its files. If so, it enters [`Stage::Unlinking`]; if not,
    /// the next check is due later.
    pub(super) fn check_attached(&mut self, now: Instant) -> bool {
        let Stage::Attaching {
            channel,
            pause,
            named_by,
            ..
        } = &mut self.stage
        else {
            return false;
        };
        let awaits_name = self.name.get().is_none() && now < *named_by && !self.has_hung_up;
        if awaits_name || !channel.is_attached() {
            *pause = (*pause * 2).min(LOOK_LAST);
            self.due = now + *pause;
            return false;
        }
        if let Stage::Attaching { channel, .. } = std::mem::replace(&mut self.stage, Stage::Queued)
        {
            self.wait_in(Stage::Unlinking(channel), now);
        }
        true
    }
}

impl Greeting {
    pub(super) fn receive(&mut self, socket: &OwnedFd, descriptors: Descriptors) -> HelloProgress {
        while self.have < Hello::BYTES {
            match receive(socket, &mut self.bytes[self.have..], descriptors) {
                Ok(Received::Bytes(0) | Received::WithDescriptors) => {
                    return HelloProgress::Nonsense;
                }
                Ok(Received::Bytes(some)) => self.have += some,
                Err(Errno::AGAIN) => return HelloProgress::Wait,
                Err(Errno::INTR) => {}
                Err(_) => return HelloProgress::Nonsense,
            }
        }
        match Hello::decode(&self.bytes) {
            Some(hello) if hello.message_bytes_max as usize > MESSAGE_BYTES_MAX => {
                HelloProgress::TooBig
            }
            Some(_) => HelloProgress::Introduced,
            None => HelloProgress::Nonsense,
        }
    }
}

/// The number with which a client is refused after this error.
pub(super) fn errno_of(error: &io::Error) -> Errno {
    Errno::from_io_error(error).unwrap_or(Errno::NOMEM)
}

/// How long a client may take to map its files. A library does it at once, but its process may be
/// stopped. The thread of its user has as long for each step.
const ATTACH_MAX: Duration = Duration::from_secs(60);
/// How long a client waits for the lookup of its name, which another user can block.
const NAME_MAX: Duration = Duration::from_millis(500);
/// Delay before the server first checks whether the client has mapped its files. Usually the
/// client's first request arrives earlier.
const LOOK_FIRST: Duration = Duration::from_millis(1);
/// Maximum interval between two checks.
const LOOK_LAST: Duration = Duration::from_millis(50);
