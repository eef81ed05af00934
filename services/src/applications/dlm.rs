//! What the kernel's DLM and `dlm_controld` rely on.

use api::DlmUse;
use ipc::message::CsError;
use protocol::links::Addresses;
use tracing::warn;

use crate::{cpg::Cpg, node::dependents::Objections, votequorum::VoteExchange};

/// What the groups show of the DLM.
pub(super) fn use_of(cpg: &Cpg) -> DlmUse {
    let members = cpg.members_of_groups(DlmUse::GROUP_PREFIX);
    DlmUse::of(
        cpg.node().get(),
        members.map(|(group, node)| (group, node.get())),
    )
}

/// Refuses a request to kill a node if it is this mistake of `dlm_controld`:
///
/// gamma resumes from a pause, and merges with alpha and beta, which have kept quorum. Its
/// `dlm_controld` finds events on two connections, quorum and cpg, and may read them in the wrong
/// order. It then believes that gamma had quorum, and kills the healthy side. This daemon knows
/// which side had quorum.
pub(super) fn check_kill(
    cpg: &Cpg,
    votes: Option<&VoteExchange>,
    target: u32,
    reason: &str,
) -> Result<(), CsError> {
    let had_quorum = votes.is_some_and(|votes| votes.had_quorum_at_merge(target));
    if had_quorum && use_of(cpg).is_kill_after_merge(target, reason) {
        warn!(
            node = target,
            "node kill by dlm_controld refused: that node had quorum while this one was away"
        );
        return Err(CsError::Access);
    }
    Ok(())
}

impl Objections for DlmUse {
    fn to_stop(&self) -> Option<String> {
        self.objection_to_stop()
    }

    /// Other links may come and go, as in corosync: over TCP, the DLM uses only the first address.
    fn to_move(&self, old: &Addresses, new: &Addresses) -> Option<String> {
        let first =
            |addresses: &Addresses| addresses.iter().next().map(|(_, address)| address.ip());
        // A new first address counts even if no link is renumbered, as when link 0 is removed.
        let (_, lost) = old.iter().find(|(link, address)| {
            first(old) != first(new) || new.on(*link).is_some_and(|new| new.ip() != address.ip())
        })?;
        self.objection_to_losing(lost.ip())
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use protocol::links::LinkId;

    use super::*;

    /// The last byte of the address on each link; 0 for none.
    fn addresses(hosts: [u8; 2]) -> Addresses {
        let links = LinkId::all().zip(hosts).filter(|(_, host)| *host != 0);
        links
            .map(|(link, host)| (link, SocketAddr::from(([10, 0, 0, host], 5405))))
            .collect()
    }

    #[test]
    fn a_node_keeps_its_addresses_while_dlm_controld_runs_anywhere() {
        let refuses =
            |dlm: &DlmUse, old, new| dlm.to_move(&addresses(old), &addresses(new)).is_some();
        let dlm = DlmUse::of(3, [(b"dlm:controld\0".as_slice(), 1)]);
        for new in [[9, 2], [1, 9], [0, 2]] {
            assert!(refuses(&dlm, [1, 2], new), "{new:?}");
            assert!(!refuses(&DlmUse::default(), [1, 2], new), "{new:?}");
        }
        for (old, new) in [([1, 2], [1, 2]), ([1, 2], [1, 0]), ([1, 0], [1, 2])] {
            assert!(!refuses(&dlm, old, new), "{old:?} to {new:?}");
        }
    }
}
