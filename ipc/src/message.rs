//! Requests, replies and events as values, and their byte layouts.
//!
//! This module does no I/O. [`Incoming::decode`] and the `decode` functions of the client's side
//! accept any bytes: invalid input results in a [`MessageError`]. The layouts are those of corosync
//! 3.1 on 64-bit Linux.
//!
//! Each service has a private module `codec`. It declares each C structure once, with its size, and
//! says which message uses it. Encoding and decoding both follow from that.

pub mod cfg;
pub mod cmap;
pub mod cpg;
pub mod error;
pub mod evs;
pub(crate) mod fields;
#[cfg(test)]
mod fixtures;
pub(crate) mod layout;
pub mod quorum;
mod reader;
mod server_stats;
mod table;
pub mod votequorum;

pub use api::RingId;
use bytes::Bytes;
use zerocopy::{Immutable, IntoBytes, TryFromBytes};

pub use error::CsError;
use layout::{RequestHeader, ResponseHeader, put_status};
use reader::MessageReader;
pub use server_stats::{ClientStats, ProcessName, ServerStats, StatsOf};

/// The id of a client connection. It is never reused.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct ClientId(pub u64);

/// Size of the largest request, reply or event in bytes. The buffers of the client libraries have
/// this size. A larger event would block their ring forever.
pub const MESSAGE_BYTES_MAX: usize = 1_048_576;

/// The destination of an encoded message, written from front to back: a shared-memory ring, a
/// datagram or a vector.
pub trait Sink {
    /// Appends these bytes.
    fn put(&mut self, bytes: &[u8]);
}

impl Sink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

/// A sink that only measures.
struct ByteCount(usize);

impl Sink for ByteCount {
    fn put(&mut self, bytes: &[u8]) {
        self.0 = self.0.saturating_add(bytes.len());
    }
}

/// A value that can be sent as one message.
pub trait Encode {
    /// Size of the whole message in bytes, including its header.
    fn encoded_bytes(&self) -> usize {
        let mut count = ByteCount(0);
        self.encode(&mut count);
        count.0
    }

    /// Writes exactly [`Self::encoded_bytes`] bytes. A payload is written directly, without an
    /// intermediate copy.
    fn encode(&self, sink: &mut impl Sink);
}

/// A message that is already encoded.
impl Encode for [u8] {
    fn encode(&self, sink: &mut impl Sink) {
        sink.put(self);
    }
}

/// Why bytes are not a valid message. The sender violates the protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum MessageError {
    /// The message is shorter than its fixed part, or shorter than a length that it contains.
    #[error("message {id} needs {need} bytes, {have} received")]
    Truncated {
        /// The message's id.
        id: i32,
        /// The number of bytes needed.
        need: usize,
        /// The number of bytes received.
        have: usize,
    },
    /// The size in the header does not match the message.
    #[error("the header states {size} bytes, {have} received")]
    Size {
        /// The size in the header.
        size: i32,
        /// The number of bytes received.
        have: usize,
    },
    /// The message is larger than any client can receive.
    #[error("message of {bytes} bytes, the limit is {max}")]
    TooBig {
        /// The message's size in bytes.
        bytes: usize,
        /// The limit in bytes.
        max: usize,
    },
    /// A field has an invalid value.
    #[error("message {id}: {value} is not a valid {field}")]
    Value {
        /// The message's id.
        id: i32,
        /// The name of the field.
        field: &'static str,
        /// The invalid value.
        value: u32,
    },
    /// The service has no reply or event with this id.
    #[error("no message has the id {id}")]
    UnknownId {
        /// The unknown id.
        id: i32,
    },
    /// The client disconnects: libqb's request with id -3.
    #[error("the client disconnected")]
    Goodbye,
}

/// The services that a client can connect to. The numbers are those of corosync. corosync 3 has no
/// evs service.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum Service {
    /// The key-value store: configuration, state and statistics.
    Cmap = 0,
    /// Addresses and links of the nodes, and commands to the daemons.
    Cfg = 1,
    /// Closed process groups.
    Cpg = 2,
    /// Whether this partition of the cluster is quorate.
    Quorum = 3,
    /// Votes, expected votes and the quorum device.
    Votequorum = 5,
    /// Extended virtual synchrony.
    Evs = 8,
}

impl Service {
    /// All services, in the order of their numbers.
    pub const ALL: [Self; 6] = [
        Self::Cmap,
        Self::Cfg,
        Self::Cpg,
        Self::Quorum,
        Self::Votequorum,
        Self::Evs,
    ];

    /// The service with this number.
    pub fn from_number(number: u8) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|&service| service as u8 == number)
    }

    /// Whether a request with this id is a multicast; see [`Request::is_multicast`].
    pub(crate) fn is_multicast(self, id: i32) -> bool {
        match self {
            Self::Cpg => cpg::codec::is_multicast(id),
            Self::Evs => evs::codec::is_multicast(id),
            _ => false,
        }
    }

    /// The name in the service's socket and files.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cmap => "cmap",
            Self::Cfg => "cfg",
            Self::Cpg => "cpg",
            Self::Quorum => "quorum",
            Self::Votequorum => "votequorum",
            Self::Evs => "evs",
        }
    }
}

impl std::fmt::Display for Service {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name())
    }
}

/// A decoded request of a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request {
    /// A request to the cfg service.
    Cfg(cfg::Request),
    /// A request to the cmap service.
    Cmap(cmap::Request),
    /// A request to the cpg service.
    Cpg(cpg::Request),
    /// A request to the evs service.
    Evs(evs::Request),
    /// A request to the quorum service.
    Quorum(quorum::Request),
    /// A request to the votequorum service.
    Votequorum(votequorum::Request),
    /// The service has no request with this id. The reply is a header with id 0 and
    /// [`CsError::NotSupported`].
    Unknown,
}

impl Request {
    /// Whether the request sends a client's message or a fragment of one. Flow control applies to
    /// these requests.
    pub fn is_multicast(&self) -> bool {
        match self {
            Self::Cpg(request) => request.is_multicast(),
            Self::Evs(request) => request.is_multicast(),
            _ => false,
        }
    }

    /// Whether the client waits for a reply. Only multicasts can be without one.
    pub fn has_reply(&self) -> bool {
        match self {
            Self::Cpg(cpg::Request::Multicast { .. }) => false,
            Self::Evs(request) => request.has_reply(),
            _ => true,
        }
    }
}

/// A message from a client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Incoming {
    /// A request for the client's service.
    Request(Request),
    /// A request that the IPC server handles itself.
    ZeroCopy(cpg::ZeroCopy),
}

impl Incoming {
    /// Decodes a request. Payloads are slices of `message`, not copies.
    ///
    /// # Errors
    /// The message is invalid: a length exceeds the message, or a size exceeds the limit. Close the
    /// connection in this case.
    pub fn decode(service: Service, message: Bytes) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<RequestHeader>(&message)?;
        let request = match service {
            Service::Cfg => cfg::Request::decode(reader).map(Request::Cfg),
            Service::Cmap => cmap::Request::decode(reader).map(Request::Cmap),
            Service::Cpg if cpg::codec::is_zero_copy(reader.id) => {
                return cpg::ZeroCopy::decode(reader).map(Self::ZeroCopy);
            }
            Service::Cpg => cpg::Request::decode(reader).map(Request::Cpg),
            Service::Evs => evs::Request::decode(reader).map(Request::Evs),
            Service::Quorum => quorum::Request::decode(reader).map(Request::Quorum),
            Service::Votequorum => votequorum::Request::decode(reader).map(Request::Votequorum),
        };
        match request {
            Ok(request) => Ok(Self::Request(request)),
            Err(MessageError::UnknownId { .. }) => Ok(Self::Request(Request::Unknown)),
            Err(error) => Err(error),
        }
    }
}

/// The reply to a request. Each request has at most one.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Reply {
    /// A reply from the cfg service.
    Cfg(cfg::Reply),
    /// A reply from the cmap service.
    Cmap(cmap::Reply),
    /// A reply from the cpg service.
    Cpg(cpg::Reply),
    /// A reply from the evs service.
    Evs(evs::Reply),
    /// A reply from the quorum service.
    Quorum(quorum::Reply),
    /// A reply from the votequorum service.
    Votequorum(votequorum::Reply),
    /// A header with id 0: the request is unknown, or it must be repeated later.
    Refused(CsError),
}

impl Reply {
    /// Decodes the cpg service's reply to `request`.
    ///
    /// # Errors
    /// The bytes are not a valid reply to this request.
    pub fn decode(request: &cpg::Request, message: Bytes) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<ResponseHeader>(&message)?;
        let error = reader.error()?;
        // Among the service's own replies, only the reply to a join has the id of a refusal.
        if reader.id == REFUSAL && !matches!(request, cpg::Request::Join { .. }) {
            return Ok(Self::Refused(error));
        }
        cpg::codec::decode_reply(request, error, reader).map(Self::Cpg)
    }

    /// Decodes the cfg service's reply to `request`.
    ///
    /// # Errors
    /// The bytes are not a valid reply to this request.
    pub fn decode_cfg(request: &cfg::Request, message: Bytes) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<ResponseHeader>(&message)?;
        let error = reader.error()?;
        // The ring status has the id of a refusal, but it is more than a header.
        if reader.id == REFUSAL && reader.is_at_end() {
            return Ok(Self::Refused(error));
        }
        cfg::codec::decode_reply(request, error, reader).map(Self::Cfg)
    }

    /// Decodes the cmap service's reply to `request`.
    ///
    /// # Errors
    /// The bytes are not a valid reply to this request.
    pub fn decode_cmap(request: &cmap::Request, message: Bytes) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<ResponseHeader>(&message)?;
        let error = reader.error()?;
        // The reply to `Set` has the same bytes as a refusal.
        if reader.id == REFUSAL && !matches!(request, cmap::Request::Set { .. }) {
            return Ok(Self::Refused(error));
        }
        cmap::codec::decode_reply(request, error, reader).map(Self::Cmap)
    }

    /// Decodes the quorum service's reply to `request`.
    ///
    /// # Errors
    /// The bytes are not a valid reply to this request.
    pub fn decode_quorum(request: &quorum::Request, message: Bytes) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<ResponseHeader>(&message)?;
        let error = reader.error()?;
        // The reply to `GetQuorate` has the id of a refusal, but it is more than a header.
        if reader.id == REFUSAL && reader.is_at_end() {
            return Ok(Self::Refused(error));
        }
        quorum::codec::decode_reply(request, error, reader).map(Self::Quorum)
    }

    /// Decodes the votequorum service's reply to `request`. Most of the service's own replies are
    /// also a header with id 0. For these requests, a refusal is returned as
    /// [`votequorum::Reply::Status`].
    ///
    /// # Errors
    /// The bytes are not a valid reply to this request.
    pub fn decode_votequorum(
        request: &votequorum::Request,
        message: Bytes,
    ) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<ResponseHeader>(&message)?;
        let error = reader.error()?;
        if reader.id == REFUSAL && matches!(request, votequorum::Request::GetInfo { .. }) {
            return Ok(Self::Refused(error));
        }
        votequorum::codec::decode_reply(request, error, reader).map(Self::Votequorum)
    }

    /// Decodes the evs service's reply to `request`.
    ///
    /// # Errors
    /// The bytes are not a valid reply to this request.
    pub fn decode_evs(request: &evs::Request, message: Bytes) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<ResponseHeader>(&message)?;
        let error = reader.error()?;
        if reader.id == REFUSAL {
            return Ok(Self::Refused(error));
        }
        evs::codec::decode_reply(request, error, reader).map(Self::Evs)
    }
}

impl Encode for Reply {
    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Cfg(reply) => reply.encode(sink),
            Self::Cmap(reply) => reply.encode(sink),
            Self::Cpg(reply) => reply.encode(sink),
            Self::Evs(reply) => reply.encode(sink),
            Self::Quorum(reply) => reply.encode(sink),
            Self::Votequorum(reply) => reply.encode(sink),
            Self::Refused(error) => put_status(REFUSAL, *error, sink),
        }
    }
}

/// The id of [`Reply::Refused`].
const REFUSAL: i32 = 0;

/// An event: a message from the daemon that is not a reply.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Event {
    /// An event from the cfg service.
    Cfg(cfg::Event),
    /// An event from the cmap service.
    Cmap(cmap::Event),
    /// An event from the cpg service.
    Cpg(cpg::Event),
    /// The same, with the payload in several pieces. Used only by the server; it is decoded as
    /// [`Self::Cpg`].
    CpgLong(Box<cpg::LongEvent>),
    /// An event from the evs service.
    Evs(evs::Event),
    /// An event from the quorum service.
    Quorum(quorum::Event),
    /// An event from the votequorum service.
    Votequorum(votequorum::Event),
}

impl Event {
    /// Decodes an event. Payloads are slices of `message`.
    ///
    /// # Errors
    /// The bytes are not a valid event of this service.
    pub fn decode(service: Service, message: Bytes) -> Result<Self, MessageError> {
        let reader = &mut MessageReader::new::<ResponseHeader>(&message)?;
        match service {
            Service::Cfg => cfg::Event::decode(reader).map(Self::Cfg),
            Service::Cmap => cmap::Event::decode(reader).map(Self::Cmap),
            Service::Cpg => cpg::Event::decode(reader).map(Self::Cpg),
            Service::Evs => evs::Event::decode(reader).map(Self::Evs),
            Service::Quorum => quorum::Event::decode(reader).map(Self::Quorum),
            Service::Votequorum => votequorum::Event::decode(reader).map(Self::Votequorum),
        }
    }
}

impl Encode for Event {
    fn encoded_bytes(&self) -> usize {
        match self {
            // The server needs the size of each delivery several times, so it is not measured.
            Self::Cpg(cpg::Event::Deliver { message, .. }) => {
                cpg::codec::DELIVER_HEAD_BYTES + message.len()
            }
            Self::Evs(evs::Event::Deliver { message, .. }) => {
                evs::codec::DELIVER_HEAD_BYTES + message.len()
            }
            Self::Cfg(event) => event.encoded_bytes(),
            Self::Cmap(event) => event.encoded_bytes(),
            Self::Cpg(event) => event.encoded_bytes(),
            Self::CpgLong(event) => event.encoded_bytes(),
            Self::Evs(event) => event.encoded_bytes(),
            Self::Quorum(event) => event.encoded_bytes(),
            Self::Votequorum(event) => event.encoded_bytes(),
        }
    }

    fn encode(&self, sink: &mut impl Sink) {
        match self {
            Self::Cfg(event) => event.encode(sink),
            Self::Cmap(event) => event.encode(sink),
            Self::Cpg(event) => event.encode(sink),
            Self::CpgLong(event) => event.encode(sink),
            Self::Evs(event) => event.encode(sink),
            Self::Quorum(event) => event.encode(sink),
            Self::Votequorum(event) => event.encode(sink),
        }
    }
}

impl From<cfg::Event> for Event {
    fn from(event: cfg::Event) -> Self {
        Self::Cfg(event)
    }
}

impl From<cmap::Event> for Event {
    fn from(event: cmap::Event) -> Self {
        Self::Cmap(event)
    }
}

impl From<cpg::Event> for Event {
    fn from(event: cpg::Event) -> Self {
        Self::Cpg(event)
    }
}

impl From<evs::Event> for Event {
    fn from(event: evs::Event) -> Self {
        Self::Evs(event)
    }
}

impl From<quorum::Event> for Event {
    fn from(event: quorum::Event) -> Self {
        Self::Quorum(event)
    }
}

impl From<votequorum::Event> for Event {
    fn from(event: votequorum::Event) -> Self {
        Self::Votequorum(event)
    }
}

/// The variant of a C-like enum that has this number, which must be of the enum's `repr`.
fn variant<E: TryFromBytes, N: Immutable + IntoBytes>(number: N) -> Option<E> {
    const { assert!(size_of::<E>() == size_of::<N>()) };
    E::try_read_from_bytes(number.as_bytes()).ok()
}
