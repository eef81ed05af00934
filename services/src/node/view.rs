//! The view that all services report to their clients.

use std::sync::Arc;

use ipc::message::RingId as ClientRingId;
use protocol::RingId;

use super::sync::Completion;
use crate::event::client_ring;

/// A configuration as clients see it. The default stands for the time before the first one.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct View {
    pub(crate) ring: Option<RingId>,
    /// Ascending.
    pub(crate) members: Arc<[u32]>,
}

/// A view, and whether it has quorum. libquorum, libvotequorum, cpg, cmap and the admin API all
/// answer from this value. It is computed for each answer, because a lease can expire at any time.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct QuorumView {
    pub(crate) view: View,
    pub(crate) is_quorate: bool,
}

impl View {
    pub(crate) fn of(completion: &Completion) -> Self {
        let members = completion.members.iter();
        Self {
            ring: Some(completion.ring),
            members: members.map(|member| member.node.get()).collect(),
        }
    }

    /// The ring's id in the client libraries; zero before the first ring.
    pub(crate) fn client_ring(&self) -> ClientRingId {
        self.ring.as_ref().map(client_ring).unwrap_or_default()
    }
}

impl QuorumView {
    /// The ring of the view, if it has quorum.
    pub(crate) fn quorate_ring(&self) -> Option<RingId> {
        if self.is_quorate {
            self.view.ring
        } else {
            None
        }
    }
}

/// Why the votes of a new file cannot take effect in this ring.
#[derive(Debug)]
pub(crate) struct VotesObjection {
    /// The reason and the remedy.
    pub(crate) text: String,
    /// The rest of the file can apply without harm to quorum.
    pub(crate) can_wait: bool,
}
