//! What this node has seen of one other node. Its own row of the reach table follows from these
//! states.

use crate::{identity::Member, links::Quality, mutant, time::Instant};

/// One other node, through all its incarnations.
#[derive(Debug, Default)]
pub(super) struct PeerState {
    /// The incarnation that was up last.
    last: Option<Member>,
    /// The one before it, which has ended. Of any other incarnation this node cannot tell whether
    /// it has ended or has just begun.
    replaced: Option<Member>,
    /// The contact with `last`.
    contact: Contact,
    /// The quality of the link. It outlives restarts of the node.
    pub(super) quality: Quality,
    role: Role,
}

#[derive(Clone, Copy, Debug, Default)]
enum Contact {
    #[default]
    Down,
    /// Frames have flowed both ways since then.
    Up(Instant),
    /// The same, but the peer did not participate when this node gathered. It is left out until a
    /// ring is installed.
    Unresponsive(Instant),
}

/// What the node is to this node's ring.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Role {
    /// It is no member, or the ring has ended.
    #[default]
    Outside,
    Member,
    /// It was a member, and its link was doubtful when this node began to gather: that may be why
    /// the ring broke.
    Doubted,
}

impl PeerState {
    /// Frames flow both ways between `peer` and this node. Any earlier incarnation has ended.
    pub(super) fn on_up(&mut self, peer: Member, now: Instant) {
        if self.last != Some(peer) {
            self.replaced = self.last.replace(peer);
            self.contact = Contact::Down;
        }
        self.contact = match self.contact {
            Contact::Unresponsive(_) => Contact::Unresponsive(now),
            Contact::Down | Contact::Up(_) => Contact::Up(now),
        };
    }

    pub(super) fn on_down(&mut self, peer: Member) {
        if self.last == Some(peer) {
            self.contact = Contact::Down;
        }
    }

    /// Returns whether `peer` was responsive until now.
    pub(super) fn on_unresponsive(&mut self, peer: Member) -> bool {
        if self.last == Some(peer)
            && let Contact::Up(since) = self.contact
        {
            self.contact = Contact::Unresponsive(since);
            return true;
        }
        false
    }

    /// `may_be_blamed`: the node was a member of the ring that has ended, so a bad link to it may
    /// be the cause. Of otherwise equal rings, one without that link is then preferred.
    pub(super) fn on_gather(&mut self, may_be_blamed: bool) {
        self.role = match self.quality {
            Quality::Doubtful | Quality::Suspect if may_be_blamed => Role::Doubted,
            _ => Role::Outside,
        };
    }

    pub(super) fn on_operational(&mut self, is_member: bool) {
        self.role = if is_member {
            Role::Member
        } else {
            Role::Outside
        };
        if mutant!(UnresponsiveForGood) {
            return;
        }
        // Its session may last, and then nothing else would give it another chance.
        self.on_responsive();
    }

    pub(super) fn on_responsive(&mut self) {
        if let Contact::Unresponsive(since) = self.contact {
            self.contact = Contact::Up(since);
        }
    }

    /// The incarnation that is up.
    pub(super) fn member(&self) -> Option<Member> {
        self.last.filter(|&last| self.up_since(last).is_some())
    }

    pub(super) fn up_since(&self, peer: Member) -> Option<Instant> {
        match self.contact {
            Contact::Up(since) | Contact::Unresponsive(since) if self.last == Some(peer) => {
                Some(since)
            }
            _ => None,
        }
    }

    pub(super) fn has_replaced(&self, peer: Member) -> bool {
        self.replaced == Some(peer)
    }

    pub(super) fn is_responsive(&self) -> bool {
        matches!(self.contact, Contact::Up(_))
    }

    /// Whether a ring should not rely on the link. No ring is formed with a suspect link, but an
    /// installed ring is not given up for one.
    pub(super) fn is_poor(&self) -> bool {
        match self.quality {
            Quality::Poor => true,
            Quality::Suspect => self.role != Role::Member,
            Quality::Good | Quality::Doubtful => false,
        }
    }

    pub(super) fn is_doubted(&self) -> bool {
        self.role == Role::Doubted
    }
}
