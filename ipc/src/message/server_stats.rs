//! The server's statistics of its clients. They are plain values, so that a service can publish
//! them.

use std::{fmt, sync::Arc};

use super::{ClientId, Service};

/// The name of a client's process. The client chooses it, so it is stored with escapes for all
/// bytes but printable ASCII. It is safe to print anywhere, also for programs that read it from
/// cmap.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ProcessName(Arc<str>);

impl ProcessName {
    /// Escapes the name that the kernel reports.
    pub fn new(name: &[u8]) -> Self {
        Self(name.escape_ascii().to_string().into())
    }

    /// The escaped name. Empty if it is not known.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ProcessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The statistics of one connected client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClientStats {
    /// The connection id.
    pub client: ClientId,
    /// The service that the client is connected to.
    pub service: Service,
    /// The client's process id.
    pub pid: u32,
    /// The process's name.
    pub name: ProcessName,
    /// Number of requests received.
    pub requests: u64,
    /// Number of replies sent.
    pub replies: u64,
    /// Number of events for this client, including queued ones.
    pub events: u64,
    /// Number of attempts to send a queued event for which there was still no room.
    pub send_retries: u64,
    /// Number of requests with an id that the service does not have.
    pub invalid_requests: u64,
    /// Number of requests that the client must repeat later.
    pub overloads: u64,
    /// Whether flow control currently limits what this client may send.
    pub is_held: bool,
    /// Number of times that flow control became active for this client.
    pub holds: u64,
    /// Number of events that are queued until the client reads.
    pub queued_events: u32,
    /// Memory that these events take, in bytes.
    pub queued_bytes: u64,
}

/// The statistics of a server.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ServerStats {
    /// The connected clients that were asked for, in ascending order of their ids.
    pub clients: Vec<ClientStats>,
    /// Number of connected clients.
    pub active: usize,
    /// Number of connections that have ended since the start.
    pub closed: u64,
}

/// Whose statistics are asked for. Collecting those of a thousand clients takes longer than a
/// request does.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum StatsOf {
    /// No client's.
    Server,
    /// This client's.
    Client(ClientId),
    /// All clients'.
    All,
}
