//! Sealed datagrams waiting to be sent.

use std::ops::Range;

use super::LinkAddress;
use crate::crypto::SealBuffer;

/// The recipients of a datagram.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Recipients {
    /// All of [`TransmitBatch::peers`].
    All,
    /// All of [`TransmitBatch::spares`].
    Spares,
    /// Only this address.
    One(LinkAddress),
}

/// One datagram of a batch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Transmit {
    /// The recipients.
    pub to: Recipients,
    /// Offset of its first byte in [`TransmitBatch::bytes`].
    pub start: usize,
    /// Its length in bytes.
    pub len: usize,
    /// The datagram must not be sent together with others as one message.
    pub alone: bool,
    /// The datagram probes the path MTU, so an error that says it is too large is expected. It is
    /// also `alone`.
    pub probe: bool,
}

/// A recipient of the datagrams for all peers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Recipient {
    /// The destination address.
    pub to: LinkAddress,
    /// The largest datagram known to reach this address, in bytes. A larger one need not be sent.
    pub datagram_bytes: usize,
}

/// Datagrams in the order in which they must be sent, in one buffer.
///
/// Consecutive datagrams are adjacent in the buffer. So a run of equal length to the same
/// recipients can be sent in one system call with UDP segmentation offload. The exception is a
/// datagram that is queued several times, for several recipients: its transmits share one range of
/// the buffer.
#[derive(Debug, Default)]
pub struct TransmitBatch {
    bytes: SealBuffer,
    transmits: Vec<Transmit>,
    pub(super) peers: Vec<Recipient>,
    pub(super) spares: Vec<Recipient>,
}

impl TransmitBatch {
    /// The bytes of all datagrams. [`Transmit::start`] and [`Transmit::len`] select one. They must
    /// be sealed.
    pub fn bytes(&self) -> &[u8] {
        self.bytes.bytes()
    }

    /// The datagrams, in the order in which they must be sent.
    pub fn transmits(&self) -> &[Transmit] {
        &self.transmits
    }

    /// The links in use to the peers with proven sessions. In a ring, its next member is the last
    /// one.
    pub fn peers(&self) -> &[Recipient] {
        &self.peers
    }

    /// The other connected links to the same peers. A datagram goes there, too, if an earlier copy
    /// may be lost.
    pub fn spares(&self) -> &[Recipient] {
        &self.spares
    }

    /// The addresses that these recipients stand for.
    pub fn addresses(&self, to: Recipients) -> impl Iterator<Item = LinkAddress> {
        let (list, one) = match to {
            Recipients::All => (self.peers(), None),
            Recipients::Spares => (self.spares(), None),
            Recipients::One(address) => (&[][..], Some(address)),
        };
        list.iter().map(|recipient| recipient.to).chain(one)
    }

    /// Whether no datagram waits.
    pub fn is_empty(&self) -> bool {
        self.transmits.is_empty()
    }

    /// Removes all datagrams and keeps the allocated memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.transmits.clear();
    }

    /// The buffer, to lay out datagrams and to seal them.
    pub(super) fn buffer(&mut self) -> &mut SealBuffer {
        &mut self.bytes
    }

    /// Queues the datagram at `range`.
    pub(super) fn push(&mut self, to: Recipients, range: Range<usize>) {
        self.transmits.push(Transmit {
            to,
            start: range.start,
            len: range.len(),
            alone: false,
            probe: false,
        });
    }

    /// Excludes the datagrams from index `first` on from segmentation offload.
    pub(super) fn mark_alone(&mut self, first: usize) {
        self.transmits
            .iter_mut()
            .skip(first)
            .for_each(|transmit| transmit.alone = true);
    }

    /// Marks the last datagram as a probe of the path MTU.
    pub(super) fn mark_probe(&mut self) {
        if let Some(last) = self.transmits.last_mut() {
            last.probe = true;
        }
    }
}
