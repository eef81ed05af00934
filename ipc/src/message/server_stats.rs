//! The server's statistics of its clients. They are plain values, so that a service can publish them.

use super::{ClientId, Service};

/// The statistics of one connected client.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ClientStats {
    /// The connection id.
    pub client: ClientId,
    /// The service that the client is connected to.
    pub service: Service,
    /// The client's process id.
    pub pid: u32,
    /// The process's name, at most 15 bytes. Empty if it is not known.
    pub name: String,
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

/// The statistics of all clients of a server.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ServerStats {
    /// The connected clients, in ascending order of their ids.
    pub clients: Vec<ClientStats>,
    /// Number of connections that have ended since the start.
    pub closed: u64,
}
