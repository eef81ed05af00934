//! Groups that are only a half of their ring, and so write only when the arbiters have stored that.
//!
//! The arbiters vote for the whole ring. Without this rule, the pmxcfs of a pair could write in turn
//! while both daemons stay together. A ring that is itself a half has no quorum without their record.
//!
//! The members of a larger half need no message to agree. A pmxcfs acknowledges nothing until all
//! others have answered the change of the group, and each reads that change only when its own daemon
//! has permission. A daemon gives up when the votes are too few, which all count at the same position
//! in the total order, or when the records rule the half out, which are the same for all.

use protocol::arbiter::{Permission, Side};

/// The halves that this node's copy is in, or has just been in.
#[derive(Debug, Default)]
pub(crate) struct Halves {
    group: Group,
    /// The nodes for whose permission events wait. They may be of an earlier group: a pmxcfs that was
    /// alone for a moment has still to read that, and then acknowledges the writes that it has queued.
    awaited: Option<Side>,
    request: Request,
}

/// The nodes that count for the present group.
#[derive(Debug, Default, Eq, PartialEq)]
enum Group {
    #[default]
    TooFew,
    /// They need no permission beside that of their ring.
    Enough(Side),
    Half(Side),
}

/// How far the request for [`Halves::half`] has come. Each change of that begins a new one.
///
/// ```text
///   New --- Terms::follow begins its term ---> Asked(Open) ---> Asked(Given) or Asked(Refused)
///                                                 ^   |
///                          the arbiters answer    |   v    they are silent
///                                               Unanswered
/// ```
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Request {
    #[default]
    New,
    Asked(Permission),
    Unanswered,
}

impl Halves {
    /// These nodes count for the group now. Unchanged ones need no new permission when the ring grows,
    /// because no other node can have caught up without them.
    pub(crate) fn follow(&mut self, workers: Side, is_half: bool) {
        if is_half {
            self.keep_last_writes(&workers);
            self.enter(Group::Half(workers));
        } else {
            self.enter(Group::Enough(workers));
        }
    }

    /// The next group needs its own permission, even if it has the same nodes.
    pub(crate) fn end_group(&mut self) {
        self.enter(Group::TooFew);
    }

    fn enter(&mut self, group: Group) {
        if group != self.group {
            self.group = group;
            self.request = Request::New;
        }
    }

    /// Only these nodes, a half, have the last writes.
    pub(crate) fn keep_last_writes(&mut self, workers: &Side) {
        if matches!(&self.group, Group::Enough(known) | Group::Half(known) if known == workers) {
            return;
        }
        // One permission covers all events that wait, so only nodes that have them all stay current.
        self.awaited = Some(self.awaited.as_ref().unwrap_or(workers) & workers);
        self.request = Request::New;
    }

    /// The half that the arbiters' records must be narrowed to.
    pub(super) fn half(&self) -> Option<&Side> {
        self.awaited.as_ref().or(self.present())
    }

    fn present(&self) -> Option<&Side> {
        match &self.group {
            Group::Half(workers) => Some(workers),
            Group::TooFew | Group::Enough(_) => None,
        }
    }

    /// Whether that half needs a term of its own. It is asked for from now on.
    pub(super) fn take_request(&mut self) -> bool {
        std::mem::replace(&mut self.request, Request::Asked(Permission::Open)) == Request::New
    }

    /// Takes the arbiters' answer for that term. `None`: they are silent.
    pub(crate) fn handle_answer(&mut self, permission: Option<Permission>) {
        self.request = permission.map_or(Request::Unanswered, Request::Asked);
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.awaited.is_some()
    }

    /// Whether the events so far have quorum. `has_votes`: they have, if the arbiters permit it.
    pub(crate) fn decide(&mut self, has_votes: bool) -> Permission {
        if self.awaited.is_none() {
            return if has_votes {
                Permission::Given
            } else {
                Permission::Refused
            };
        }
        let is_present = self.awaited.as_ref() == self.present();
        let permission = match self.request {
            _ if !has_votes => Permission::Refused,
            Request::New | Request::Asked(Permission::Open) => return Permission::Open,
            // Another member may still hear them. If none does, the votes will be too few.
            Request::Unanswered if is_present => return Permission::Open,
            Request::Unanswered => Permission::Refused,
            Request::Asked(permission) => permission,
        };
        // The events of earlier groups are settled now. Without permission, the present one goes on
        // asking.
        self.awaited = match permission {
            Permission::Given => None,
            _ => self.present().cloned(),
        };
        if !is_present {
            self.request = Request::New;
        }
        permission
    }
}
