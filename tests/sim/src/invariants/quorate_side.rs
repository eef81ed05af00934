//! One quorate side: clients on two nodes never rely on quorum in two views at the same time if the
//! later view excludes the node with the earlier one.
//!
//! Clients rely on the last answer or notification, also on nodes that have just been cut off. A
//! majority that stays together keeps quorum in the old view while the new view is formed. So two
//! nodes may be quorate in the same view, and a later view that contains the other node is harmless
//! too. The danger is a view that takes over resources from an excluded node whose clients still
//! have quorum.
//!
//! A paused node gives no answers. Nodes are checked after every turn and every few milliseconds,
//! but not while a lease may be valid during which a clock has jumped.

use crate::history::RingName;

/// A node whose clients have quorum now.
#[derive(Clone, Copy, Debug)]
pub struct Told<'a> {
    /// The node's name in the test.
    pub node: &'a str,
    /// The node's id.
    pub id: u32,
    /// How the clients got this information.
    pub by: Source,
    /// The view in which they have quorum.
    pub ring: RingName,
    /// The node ids of the view's members.
    pub members: &'a [u32],
}

/// How a client learns that there is quorum.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Source {
    /// The client polls: this would be the answer now.
    Answer,
    /// The client is subscribed: this was its last notification.
    Word,
}

/// The property's name in reports.
pub const PROPERTY: &str = "one quorate side";

/// Fails if a view excludes a node whose clients have quorum in another view that is not later.
pub fn check(told: &[Told<'_>]) -> Result<(), String> {
    for later in told {
        let left_out = |earlier: &&Told<'_>| {
            earlier.ring.seq <= later.ring.seq && !later.members.contains(&earlier.id)
        };
        if let Some(earlier) = told.iter().find(left_out) {
            return Err(format!(
                "{} has quorum in ring {} of {:?} ({:?}) while {} has it in ring {} ({:?})",
                later.node,
                later.ring,
                later.members,
                later.by,
                earlier.node,
                earlier.ring,
                earlier.by
            ));
        }
    }
    Ok(())
}

/// The name of the property that arbiters add.
pub const SUCCESSION: &str = "no quorum in turn";

/// Fails if the `next` view with quorum has none of the members of the `last` one.
pub fn check_succession(last: &[u32], next: &Told<'_>) -> Result<(), String> {
    if next.members.iter().any(|member| last.contains(member)) {
        return Ok(());
    }
    Err(format!(
        "{} has quorum with {:?}, after {last:?} had it",
        next.node, next.members
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told<'a>(node: &'a str, id: u32, seq: u64, members: &'a [u32]) -> Told<'a> {
        let ring = RingName {
            seq,
            rep: members[0],
        };
        Told {
            node,
            id,
            by: Source::Answer,
            ring,
            members,
        }
    }

    #[test]
    fn a_view_that_lacks_a_node_with_an_earlier_one_is_noticed() {
        let before = told("c", 3, 4, &[1, 2, 3]);
        assert_eq!(check(&[before, told("a", 1, 4, &[1, 2, 3])]), Ok(()));
        assert_eq!(
            check(&[before, told("a", 1, 8, &[1, 2, 3])]),
            Ok(()),
            "the next view is on its way"
        );
        assert_eq!(
            check(&[told("c", 3, 12, &[1, 2, 3]), told("a", 1, 8, &[1, 2])]),
            Ok(()),
            "here too"
        );
        let story = check(&[before, told("a", 1, 8, &[1, 2])]).expect_err("two sides");
        assert!(
            story.starts_with("a has quorum") && story.contains("while c has it"),
            "{story}"
        );
        assert!(
            check(&[told("c", 3, 8, &[3]), told("a", 1, 8, &[1, 2])]).is_err(),
            "equal sequences"
        );
    }

    #[test]
    fn a_program_that_listens_counts_like_one_that_asks() {
        let word = Told {
            by: Source::Word,
            ..told("c", 3, 4, &[1, 2, 3])
        };
        assert!(check(&[word, told("a", 1, 8, &[1, 2])]).is_err());
    }
}
