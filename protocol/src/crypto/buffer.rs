//! The datagrams of a batch in one buffer. They are laid out one by one, and sealed together.

use std::ops::Range;

use super::{Class, Header, Sealed, SenderKeys, TAG_BYTES};
use crate::identity::NodeId;

/// Datagrams of one batch. [`Sealer::seal`](super::Sealer::seal) seals those that are still in
/// clear.
#[derive(Debug, Default)]
pub struct SealBuffer {
    pub(super) bytes: Vec<u8>,
    pub(super) drafts: Vec<Draft>,
    pub(super) retired: Option<RetiredKeys>,
}

/// Sender keys that were replaced while the batch was laid out.
#[derive(Debug)]
pub(super) struct RetiredKeys {
    pub(super) keys: SenderKeys,
    /// This many drafts were laid out before, and are sealed with these keys.
    pub(super) drafts: usize,
}

/// A datagram that is not sealed yet. Its frame is in clear, and its header and tag are missing.
#[derive(Clone, Copy, Debug)]
pub(super) struct Draft {
    pub(super) start: usize,
    pub(super) len: usize,
    pub(super) class: Class,
    /// Only this node can open it; `None`: all can.
    pub(super) to: Option<NodeId>,
    pub(super) relayed: bool,
}

impl SealBuffer {
    /// Appends a datagram with this frame and returns its range. If there is a recipient, only that
    /// node can open it.
    ///
    /// Allocates only if the buffer is full.
    pub fn lay_out(&mut self, class: Class, to: Option<NodeId>, frame: &[u8]) -> Range<usize> {
        let range = self.append(frame);
        self.drafts.push(Draft {
            start: range.start,
            len: range.len(),
            class,
            to,
            relayed: false,
        });
        range
    }

    /// The same for a frame that each member of the ring forwards to the next one.
    pub fn lay_out_relayed(&mut self, frame: &[u8]) -> Range<usize> {
        let range = self.append(frame);
        self.drafts.push(Draft {
            start: range.start,
            len: range.len(),
            class: Class::Frame,
            to: None,
            relayed: true,
        });
        range
    }

    fn append(&mut self, frame: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; Header::BYTES]);
        self.bytes.extend_from_slice(frame);
        self.bytes.extend_from_slice(&[0; TAG_BYTES]);
        start..self.bytes.len()
    }

    /// The sender keys were replaced. The frames that are laid out already still get the former
    /// ones, which are then wiped.
    pub fn retire(&mut self, former: SenderKeys) {
        if !self.drafts.is_empty() {
            // After a second replacement in one batch, the first keys stay: peers have those.
            self.retired.get_or_insert(RetiredKeys {
                keys: former,
                drafts: self.drafts.len(),
            });
        }
    }

    /// Appends a copy of a datagram that another node has sealed, and returns its range.
    pub fn copy(&mut self, sealed: &Sealed<'_>) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&sealed.head);
        self.bytes.extend_from_slice(sealed.text);
        self.bytes.extend_from_slice(&sealed.tag);
        start..self.bytes.len()
    }

    /// Removes the datagram at `range`, which was appended last.
    pub fn take_back(&mut self, range: &Range<usize>) {
        self.bytes.truncate(range.start);
    }

    /// The sealed datagrams.
    ///
    /// # Panics
    /// If one of them is not sealed: its frame would be sent in clear.
    pub fn bytes(&self) -> &[u8] {
        assert!(
            self.drafts.is_empty(),
            "datagrams are sealed before they are read"
        );
        &self.bytes
    }

    /// Removes all datagrams and keeps the allocated memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.drafts.clear();
        self.retired = None;
    }
}
