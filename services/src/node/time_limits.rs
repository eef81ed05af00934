//! The time limits that several services share.

use std::time::Duration;

use protocol::{Instant, links::LinkSettings};

/// How long a node waits for one step of an exchange with the members: the delivery of its request,
/// their answers, or its own check of a file. A step usually takes milliseconds. The limit also
/// covers host names that resolve slowly. A step that needs the ring has [`stall_max`] more.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(10);

/// How long the members may take to write what they have agreed on. Until then, it is no fault that
/// their files differ.
pub(crate) const INSTALL_MAX: Duration = Duration::from_secs(2);

/// How long the ring may deliver nothing because members are silent: one peer timeout to evict the
/// first, and one for another that fails while the next ring forms.
pub(crate) fn stall_max(links: &LinkSettings) -> Duration {
    2 * links.peer_timeout
}

/// A limit for work that grows with the ring: it counts once for each 16 members.
pub(crate) fn for_members(limit: Duration, members: usize) -> Duration {
    limit * u32::try_from(members.div_ceil(16).max(1)).unwrap_or(u32::MAX)
}

/// The earlier one of two deadlines, either of which may be unset.
pub(crate) fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}
