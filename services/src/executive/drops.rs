//! Datagrams and frames that this node drops, in the log and in the counters.

use std::mem::discriminant;

use protocol::{
    Instant, NodeId,
    crypto::OpenError,
    links::{DatagramError, LinkAddress, LinkFrameError},
    wire::FrameError,
};
use tracing::{debug, trace, warn};

use super::Executive;

impl Executive {
    pub(super) fn on_datagram_error(&mut self, now: Instant, source: LinkAddress, error: DatagramError) {
        let Some(suppressed) = self.datagram_errors.admit(now, discriminant(&error)) else { return };
        let mut nodes = self.addresses.iter();
        let sender = nodes.find(|(_, known)| known.on(source.link) == Some(source.address));
        let event =
            self.reporter.on_datagram_error(now, source.address, sender.map(|(&node, _)| node), error);
        if let Some(event) = event {
            return self.report(event);
        }
        let source = source.address;
        match error {
            // Networks that duplicate datagrams and nodes that restart cause these errors.
            DatagramError::Unproven { .. }
            | DatagramError::Stale { .. }
            | DatagramError::Open { cause: OpenError::Replay(_), .. } => {
                debug!(%source, cause = %error, suppressed, "datagram dropped");
            }
            // A node of another release tries again for ever, and one of the next release may send what is new.
            DatagramError::OtherVersion { .. } => {}
            DatagramError::LinkFrame { cause: LinkFrameError::Kind { .. }, .. } => {
                debug!(%source, cause = %error, suppressed, "datagram dropped");
            }
            _ => warn!(%source, cause = %error, suppressed, "datagram dropped"),
        }
    }

    pub(super) fn on_frame_error(&mut self, now: Instant, node: NodeId, error: FrameError) {
        if let FrameError::UnknownKind(_) = error {
            // A node of the next release may send it.
            return trace!(%node, cause = %error, "frame dropped");
        }
        self.stats.frames_malformed += 1;
        if let Some(suppressed) = self.frame_errors.admit(now, discriminant(&error)) {
            warn!(%node, cause = %error, suppressed, "frame dropped");
        }
    }
}
