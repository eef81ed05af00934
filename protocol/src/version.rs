//! Versions of the protocol between nodes.
//!
//! A version covers everything that nodes send to each other: link frames, frames of the ring, and
//! messages of the services. A release also speaks the newest version of the release before it, so
//! that a cluster can be upgraded node by node.
//! Two nodes that have no version in common do not form a ring.
//!
//! `docs/internals/protocol.md`, section 11, explains when to raise the version, and this crate's
//! README how to extend the protocol without raising it.

use std::fmt;

/// The versions that a node speaks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Versions {
    /// The oldest one.
    pub oldest: u8,
    /// The newest one.
    pub newest: u8,
}

impl Versions {
    /// The versions of this release.
    pub const OURS: Self = Self {
        oldest: 3,
        newest: 3,
    };

    /// Whether both have a version in common. If this holds for every pair of members of a ring,
    /// then all of them have one in common.
    pub const fn meet(self, other: Self) -> bool {
        self.oldest <= other.newest && other.oldest <= self.newest
    }
}

/// For example `version 1`, or `versions 1 to 2`.
impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.oldest == self.newest {
            write!(f, "version {}", self.newest)
        } else {
            write!(f, "versions {} to {}", self.oldest, self.newest)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_meet_and_others_do_not() {
        let release = |newest| Versions {
            oldest: newest - 1,
            newest,
        };
        for (newest, meets) in [
            (4, false),
            (5, false),
            (6, true),
            (7, true),
            (8, true),
            (9, false),
        ] {
            assert_eq!(release(7).meet(release(newest)), meets, "{newest}");
            assert_eq!(release(newest).meet(release(7)), meets, "{newest}");
        }
        assert_eq!(release(7).to_string(), "versions 6 to 7");
    }
}
