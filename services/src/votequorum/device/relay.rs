//! The relay: a member without a path to an arbiter reaches it through the other members.
//!
//! Each member needs a grant of its own, so without the relay only a part of the winning side would
//! have quorum. Claims and answers are authenticated end to end and may take any path, so safety
//! does not depend on it.
//!
//! A frame is [`KIND`], followed by the unchanged claim or answer.

use protocol::NodeId;

use crate::node::outbox::{Action, Outbox};

/// The first byte of each frame. The kinds of the ring's frames are below 0x80.
pub(crate) const KIND: u8 = 0x82;

/// How many members are asked to pass one claim on. In a larger side they take turns, because all
/// nodes ask while an arbiter is down.
pub(super) const MEMBERS_MAX: usize = 4;

pub(super) fn send(to: NodeId, datagram: &[u8], out: &mut Outbox) {
    let frame = [&[KIND], datagram].concat().into();
    out.push(Action::Send { to, frame });
}
