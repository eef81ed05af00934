//! What the kernel's DLM and `dlm_controld` rely on.

pub(crate) use api::DlmUse;
use protocol::links::Addresses;

/// Whether a member of this group sends its whole state without reading. `dlm_controld` does that
/// with the POSIX locks of a lockspace, and repeats a refused message forever.
pub(crate) fn transfers_state(group: &[u8]) -> bool {
    group.starts_with(DlmUse::GROUP_PREFIX)
}

/// Why the node's addresses must not change in this way, and what to do. Other links may come and
/// go, as in corosync: over TCP, the DLM uses only the first address.
pub(crate) fn objection_to_move(dlm: &DlmUse, old: &Addresses, new: &Addresses) -> Option<String> {
    let first = |addresses: &Addresses| addresses.iter().next().map(|(_, address)| address.ip());
    // A new first address counts even if no link is renumbered, as when link 0 is removed.
    let (_, lost) = old.iter().find(|(link, address)| {
        first(old) != first(new) || new.on(*link).is_some_and(|new| new.ip() != address.ip())
    })?;
    dlm.objection_to_losing(lost.ip())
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
        let refuses = |dlm: &DlmUse, old, new| {
            objection_to_move(dlm, &addresses(old), &addresses(new)).is_some()
        };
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
