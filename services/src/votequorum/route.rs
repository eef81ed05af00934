//! How the messages of votequorum reach the members.

use protocol::{
    RingId,
    ring::{Class, Guarantee},
};
use votes::Change;

use super::message::VoteMessage;
use crate::node::outbox::{OrderedMessage, Outbox};

/// The installed ring, and how far it has come.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Route {
    /// There was no ring yet.
    NoRing,
    /// Its sync is not complete, or it is ending.
    Syncing(RingId),
    /// Its votes are known, but its view is not announced. It sequences only sync messages.
    Deciding(RingId),
    /// Its view is announced.
    Open(RingId),
}

impl Route {
    pub(super) fn ring(self) -> Option<RingId> {
        match self {
            Self::NoRing => None,
            Self::Syncing(ring) | Self::Deciding(ring) | Self::Open(ring) => Some(ring),
        }
    }

    /// Whether the votes that this node knows are those of the installed ring.
    pub(super) fn is_current(self) -> bool {
        matches!(self, Self::Deciding(_) | Self::Open(_))
    }

    /// Sends a message in the total order. It names the ring, so a later one ignores it.
    pub(super) fn multicast(self, message: &VoteMessage, out: &mut Outbox) {
        let Some(ring) = self.ring() else {
            return;
        };
        let guarantee = match message {
            VoteMessage::Register(_)
            | VoteMessage::Rename(_)
            | VoteMessage::LeaseLength(_)
            | VoteMessage::Addresses(_)
            | VoteMessage::SecretRequest(_)
            | VoteMessage::Secret(_)
            | VoteMessage::Change(Change::Device(_) | Change::Leaving | Change::Stored(_)) => {
                Guarantee::Agreed
            }
            // No member may apply an administrator's change before all have it. And a member that
            // has missed the end of the leases may be renewing one, in a ring with the lost node.
            VoteMessage::Change(_) | VoteMessage::LeasesOver => Guarantee::Safe,
        };
        let is_awaited =
            guarantee == Guarantee::Agreed || matches!(message, VoteMessage::LeasesOver);
        let class = match self {
            // The view may be waiting for this very message. Administrators' changes can wait.
            Self::Deciding(_) if is_awaited => Class::Sync,
            _ => Class::Control,
        };
        out.send(OrderedMessage::own(class, guarantee, message.encode(&ring)));
    }

    /// Sends a change of votes.
    pub(super) fn change(self, change: Change, out: &mut Outbox) {
        self.multicast(&VoteMessage::Change(change), out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::outbox::Action;

    /// The model of the lease relies on this.
    #[test]
    fn leases_are_over_only_when_all_members_have_the_message() {
        let ring = RingId {
            seq: protocol::RingSeq(4),
            rep: protocol::NodeId::new(1).unwrap(),
            nonce: 0,
        };
        let mut out = Outbox::default();
        Route::Deciding(ring).multicast(&VoteMessage::LeasesOver, &mut out);
        let Some(Action::Multicast(sent)) = out.pop() else {
            panic!("no message")
        };
        assert_eq!(
            (sent.class, sent.assurance.guarantee),
            (Class::Sync, Guarantee::Safe)
        );
    }
}
