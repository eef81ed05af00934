//! The outputs of a ring: messages, configurations, and requests to its user.

use bytes::Bytes;

pub use crate::guarantee::{Assurance, Guarantee};
use crate::{
    groups::Assembled,
    identity::{Member, NodeId},
    links::{Destination, Routing},
    ring_id::{RingId, RingSeq},
    wire::{Bypass, Seq},
};

/// One whole message, in its position in the total order.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The node that sent it.
    pub sender: NodeId,
    /// The guarantee that its sender has chosen.
    pub guarantee: Guarantee,
    /// Head and body together, or the first piece of them.
    pub message: Bytes,
    /// The other pieces of a long message, see [`Assembled`]. Usually there are none.
    pub rest: Vec<Bytes>,
}

impl Delivery {
    /// The same message in one piece. It is copied if it has several.
    #[must_use]
    pub fn joined(self) -> Self {
        let message = Assembled {
            first: self.message,
            rest: self.rest,
        }
        .joined();
        Self {
            message,
            rest: Vec::new(),
            ..self
        }
    }
}

/// The set of members that deliver what follows.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Configuration {
    /// Members of the next regular configuration that come from the same previous one.
    Transitional {
        /// The regular configuration that ends.
        old: RingId,
        /// The regular configuration that follows.
        new: RingId,
        /// Ascending by node.
        members: Vec<Member>,
    },
    /// A ring.
    Regular {
        /// Its id.
        ring: RingId,
        /// Ascending by node; always includes this node.
        members: Vec<Member>,
    },
}

/// What the caller must do for the ring, in this order.
#[derive(Clone, Debug)]
#[must_use]
pub enum Output {
    /// Put the sequence number on stable storage, then call
    /// [`Ring::handle_stored`](super::Ring::handle_stored). This may take any time, or never
    /// complete: a ring waits only briefly. There is one request at a time.
    StoreRingSeq(RingSeq),
    /// Seal the plain frame and send it.
    Send {
        /// The receiver.
        to: Destination,
        /// The links to send it over.
        routing: Routing,
        /// The plain frame.
        frame: Bytes,
    },
    /// Compare the links to this member: a frame that it had sent was lost on its way here.
    CompareLinks(NodeId),
    /// Report that frames from or to this node arrive only in a certain way, which is used from now
    /// on.
    BypassFound(Bypass),
    /// Report that a frame has not reached a member in any way. The ring ends.
    Stalled {
        /// The frame; `None` for a token.
        seq: Option<Seq>,
        /// The members that lack it, ascending.
        lacking: Vec<NodeId>,
        /// The members that hold it, ascending.
        holders: Vec<NodeId>,
    },
    /// The ring has ended. The messages from here to the next regular configuration may not have
    /// reached the members that were lost, even if they are this node's own.
    Ended,
    /// Deliver a message.
    Deliver(Delivery),
    /// Deliver a configuration; it has its position among the messages.
    Configure(Configuration),
    /// The node has left the ring after [`Ring::leave`](super::Ring::leave); it may stop.
    Left,
}
