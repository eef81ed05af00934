//! The configuration files among which the administrator chooses.

use votes::{DeviceOptions, ListedVotes, Options, TieBreaker};

use crate::{Cluster, Daemons};

/// A file with these votes for nodes 1, 2 and so on. A node with 0 is not listed.
fn plain(votes: &[u32]) -> Options {
    let nodes = (1..)
        .zip(votes)
        .filter(|(_, votes)| **votes > 0)
        .map(|(node, &votes)| ListedVotes { node, votes });
    Options {
        nodes: nodes.collect(),
        ..Options::default()
    }
}

fn with_device(votes: &[u32], device_votes: u32, master_wins: bool) -> Options {
    Options {
        device: Some(DeviceOptions {
            votes: Some(device_votes),
            master_wins,
            ..Default::default()
        }),
        ..plain(votes)
    }
}

fn with_tie_breaker(votes: &[u32], node: u32) -> Options {
    Options {
        tie_breaker: Some(TieBreaker::List([node].into())),
        ..plain(votes)
    }
}

impl Cluster {
    /// Three machines. The files have weights, quorum devices, a tie-breaker and a node that does
    /// not exist.
    pub fn of_three(changes: u8) -> Self {
        let files = [
            plain(&[1, 1, 1]),
            plain(&[1]),
            plain(&[1, 1]),
            plain(&[1, 1, 3]),
            with_device(&[1, 1], 1, false),
            with_device(&[1, 1, 1], 2, true),
            with_tie_breaker(&[0, 1, 1], 3),
            plain(&[1, 1, 1, 1]),
        ];
        Self::new(3, &files, changes)
    }

    /// Two nodes with a quorum device, and a third machine.
    pub fn of_pair_with_device(changes: u8) -> Self {
        let files = [
            with_device(&[1, 1], 1, false),
            plain(&[1, 1, 1]),
            plain(&[1, 0, 1]),
            plain(&[1]),
            plain(&[1, 1]),
        ];
        Self::new(3, &files, changes)
    }

    /// Four machines, and the ways to decide an even split.
    pub fn of_four(changes: u8) -> Self {
        let files = [
            plain(&[1, 1, 1, 1]),
            plain(&[1, 1, 1]),
            plain(&[0, 1, 1, 1]),
            with_tie_breaker(&[1, 1, 1, 1], 1),
            with_tie_breaker(&[1, 1, 1, 1], 4),
            with_device(&[1, 1, 1, 1], 1, false),
        ];
        Self::new(4, &files, changes)
    }

    /// Three nodes that grow to five, or move to other machines.
    pub fn of_five(changes: u8) -> Self {
        let files = [
            plain(&[1, 1, 1]),
            plain(&[1, 1, 1, 1, 1]),
            plain(&[1, 0, 1, 1]),
            plain(&[0, 0, 1, 1, 1]),
        ];
        Self::new(5, &files, changes)
    }
}

impl Daemons {
    /// Three nodes that become one, or list nodes that do not exist.
    pub fn of_node_lists() -> Self {
        Self::new(&[plain(&[1, 1, 1]), plain(&[1]), plain(&[1, 1, 1, 1, 1])])
    }

    /// A pair with `two_node` that grows, or gets another partner.
    pub fn of_two_node() -> Self {
        let pair = |votes| Options {
            two_node: true,
            ..plain(votes)
        };
        Self::new(&[pair(&[1, 1]), plain(&[1, 1, 1]), pair(&[0, 1, 1])])
    }

    /// Each value of `wait_for_all`, and nodes that give up their votes when they leave.
    pub fn of_wait_for_all() -> Self {
        let waiting = |wait_for_all| Options {
            wait_for_all,
            allow_downscale: true,
            ..plain(&[1, 1, 1])
        };
        Self::new(&[Some(true), None, Some(false)].map(waiting))
    }

    /// A tie-breaker, weights, and expected votes that no node has.
    pub fn of_weights() -> Self {
        let inflated = Options {
            expected_votes: Some(5),
            ..plain(&[1, 1, 1])
        };
        Self::new(&[with_tie_breaker(&[1, 1], 1), plain(&[1, 1, 3]), inflated])
    }

    /// A quorum device, with and without `master_wins`.
    pub fn of_devices() -> Self {
        Self::new(&[
            with_device(&[1, 1, 1], 1, true),
            with_device(&[1, 1], 1, false),
        ])
    }
}
