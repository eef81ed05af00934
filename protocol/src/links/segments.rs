//! Sending and receiving segmented frames. `crypto/segmented.rs` has their format.

use super::{Class, DatagramError, Header, LinkAddress, Links, Opened, Recipients};
use crate::{
    crypto::{
        OVERHEAD_BYTES,
        segmented::{self, Arrival, Segment},
    },
    time::Instant,
};

impl Links {
    /// Adds a frame for all peers to the batch, as a segmented frame over the links in use. Each datagram is as large
    /// as one with a frame of `path_bytes`.
    ///
    /// The frame is dropped and counted if no peer has a proven session, or if it is larger than a segmented frame.
    pub fn send_segmented(&mut self, frame: &[u8], path_bytes: usize) {
        let segments = segmented::segments(frame.len(), path_bytes);
        if path_bytes > self.frame_bytes_max || segments > segmented::segments_max(path_bytes) {
            self.stats.too_large += 1;
            return;
        }
        self.take_turn();
        if self.refused || self.batch.peers().is_empty() {
            return self.stats.unreachable += 1;
        }
        let range = self.lay_out(Class::Frame, None, frame);
        for segment in self.batch.buffer().cut(&range, path_bytes + OVERHEAD_BYTES) {
            self.queue(Recipients::All, &segment);
        }
    }

    /// Adds a segment, and opens the segmented frame in `whole` if it is complete. Memory is used only for a configured
    /// link, and only for the current session of a peer. Segmented frames are never relayed.
    pub(super) fn on_segment<'d>(
        &mut self,
        now: Instant,
        source: LinkAddress,
        segment: &Segment<'_>,
        whole: &'d mut Vec<u8>,
    ) -> Result<Option<Opened<'d>>, DatagramError> {
        let header = Header::decode(&segment.head)?;
        self.filter(&header)?;
        let node = header.sender;
        let index = self.peer_index(node).ok_or(DatagramError::UnknownSender { node })?;
        let sender = &self.peers[index];
        let is_proven =
            sender.session.as_ref().is_some_and(|session| session.member().boot == header.session);
        if !is_proven || header.class != Class::Frame {
            return Err(DatagramError::Unproven { node });
        }
        let at = sender.link_from(source).filter(|_| !header.relayed);
        let at = at.ok_or(DatagramError::UnlistedSource { node, source_address: source.address })?;
        let segments = match self.peers[index].links[at].reassembly.take(segment, whole) {
            Arrival::Complete { segments } => segments,
            Arrival::Taken => return Ok(None),
            // This is a consequence of packet loss, not an error.
            Arrival::Ignored => {
                self.stats.dropped.stray_segment = self.stats.dropped.stray_segment.wrapping_add(1);
                return Ok(None);
            }
        };
        let opened = self.open(now, source, whole)?;
        // The reassembled frame was counted as one datagram.
        self.peers[index].links[at].traffic.received_frames.count(segments - 1, Header::BYTES);
        Ok(opened)
    }
}
