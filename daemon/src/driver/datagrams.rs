//! Datagrams on their way to the node, and errors about those that the node has sent.

use protocol::Instant;
use tracing::{trace, warn};

use super::Driver;
use crate::net::{Pending, Reason};

impl Driver<'_> {
    /// Hands the node a batch of datagrams from each socket. Returns whether there may be more.
    pub(super) fn take_datagrams(&mut self, now: Instant) -> Pending {
        self.submit_host_stats(now);
        let node = &mut self.node;
        let received = self.endpoint.receive(|batch| node.handle_datagrams(now, batch));
        let left = received.unwrap_or_else(|error| {
            if let Some(suppressed) = self.receive_log.admit(std::time::Instant::now(), ()) {
                warn!(%error, suppressed, "cannot receive datagrams");
            }
            Pending::Drained
        });
        self.carry_out(now);
        left
    }

    /// Reports datagrams that did not reach their peers to the node. All received datagrams are handled first:
    /// otherwise the last datagrams of a peer that has ended would make it look alive again.
    pub(super) fn take_errors(&mut self, now: Instant, left: Pending) {
        self.endpoint.read_errors();
        if left == Pending::More {
            return;
        }
        for report in self.endpoint.take_reports() {
            let peer = report.peer;
            trace!(peer = %peer.address, reason = ?report.reason, "datagram was not delivered");
            match report.reason {
                Reason::PortClosed => self.node.handle_unreachable(now, peer, report.quoted()),
                Reason::PacketTooBig { mtu } => {
                    self.node.handle_packet_too_big(now, peer, mtu, report.quoted());
                }
                Reason::Interface { mtu } => self.node.handle_interface_mtu(now, peer, mtu),
            }
            self.carry_out(now);
        }
    }
}
