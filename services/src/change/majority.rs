//! The one rule by which changes count nodes.
//!
//! Quorum counts votes, and decides whether a ring may change anything. This rule counts nodes, and
//! keeps the wrong files of a few from overruling the others: a new node list must not remove a
//! majority of the members, and an edited file is handed on only if a majority has it.

/// Whether `part` is more than half of `whole`. An exact half is not, so one of two nodes can be
/// removed, but cannot spread its edit.
pub(super) fn is_majority(part: usize, whole: usize) -> bool {
    2 * part > whole
}
