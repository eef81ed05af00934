//! The node's UDP sockets together with the options that each new socket gets.

use config::Config;
use protocol::Instant;
use services::executive::{Received, SocketStats};
use throttle::Throttle;
use tracing::warn;

use super::sockets::Sockets;
use crate::{
    cluster_key,
    net::{ArbiterSockets, Endpoint, Monitor, Pending, SocketOptions},
};

/// The open sockets, and those that are still to be bound.
pub(crate) struct Network {
    pub(super) endpoint: Endpoint,
    pub(super) sockets: Sockets,
    pub(super) arbiters: ArbiterSockets,
    pub(super) monitor: Monitor,
    options: SocketOptions,
    /// The cluster's tag in all packets.
    cluster_tag: u16,
    receive_errors: Throttle<std::time::Instant>,
}

impl Network {
    /// No socket is open yet.
    pub(crate) fn new(config: &Config, monitor: Monitor) -> Self {
        Self {
            endpoint: Endpoint::new(),
            sockets: Sockets::new(config.cluster.local.bound.clone()),
            arbiters: ArbiterSockets::default(),
            monitor,
            options: options(config),
            cluster_tag: cluster_key::cluster_tag(config),
            receive_errors: Throttle::default(),
        }
    }

    /// Binds the missing sockets where possible, and closes obsolete ones.
    pub(super) fn bind(&mut self, now: Instant) {
        self.sockets.open(now, &mut self.endpoint, |socket| {
            socket.configure(self.options);
            socket.filter(self.cluster_tag);
            socket.report_to(&self.monitor.filtered);
        });
    }

    /// Sets the options of current and future sockets.
    pub(super) fn configure(&mut self, config: &Config) {
        self.monitor.configure(config);
        if self.options != options(config) {
            self.options = options(config);
            self.endpoint.configure(self.options);
        }
    }

    /// Receives a batch of datagrams from each socket. Returns whether there may be more.
    pub(super) fn receive(&mut self, deliver: impl FnMut(&mut [Received<'_>])) -> Pending {
        self.endpoint.receive(deliver).unwrap_or_else(|error| {
            if let Some(suppressed) = self.receive_errors.admit(std::time::Instant::now(), ()) {
                warn!(%error, suppressed, "cannot receive datagrams");
            }
            Pending::Drained
        })
    }

    /// Whether each link has a socket, and how many datagrams the kernel has refused to send.
    pub(super) fn figures(&self) -> SocketStats {
        SocketStats {
            links: self.sockets.links(),
            unsent: self.endpoint.unsent(),
        }
    }
}

fn options(config: &Config) -> SocketOptions {
    SocketOptions {
        dscp: config.ip_dscp,
        offload: config.udp_offload,
    }
}
