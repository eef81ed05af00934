//! A process in a group. All nodes hold the same entry for it.

use ipc::message::cpg::{Address, Fragment, Reason};
use protocol::NodeId;

/// Node id and process id. Member lists are sorted in this order.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct ProcessId {
    pub(super) node: NodeId,
    pub(super) pid: u32,
}

impl ProcessId {
    /// The form that the lists of an event use.
    pub(super) fn address(self, reason: Reason) -> Address {
        Address {
            nodeid: self.node.get(),
            pid: self.pid,
            reason,
        }
    }
}

/// A member of a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Process {
    pub(super) id: ProcessId,
    /// Progress of a fragmented message from this process. `None`: there is none, or a join has
    /// cancelled it.
    pub(super) fragments: Option<FragmentCheck>,
}

impl Process {
    pub(super) fn new(id: ProcessId) -> Self {
        Self {
            id,
            fragments: None,
        }
    }
}

/// Progress of a message that is sent in fragments.
///
/// Client libraries allocate the length that the first fragment announces, and copy all fragments
/// into it. A wrong sum would overflow that buffer. So the sum is checked at the sender, which can
/// return an error to the client, and at every receiver, because a peer may be faulty.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct FragmentCheck {
    message_bytes: u32,
    received: u32,
}

/// Why a fragment was refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum FragmentError {
    /// No first fragment was accepted, or the message was cancelled.
    NotBegun,
    /// The fragments exceed the announced length, or the last fragment does not reach it.
    WrongSize,
}

impl FragmentCheck {
    /// Adds a fragment of `len` bytes. After an error `fragments` is `None`: the sender must start
    /// with a first fragment.
    pub(super) fn add(
        fragments: &mut Option<Self>,
        kind: Fragment,
        message_bytes: u32,
        len: usize,
    ) -> Result<(), FragmentError> {
        let begun = match kind {
            Fragment::First => {
                *fragments = None;
                Self {
                    message_bytes,
                    received: 0,
                }
            }
            Fragment::Continued | Fragment::Last => {
                fragments.take().ok_or(FragmentError::NotBegun)?
            }
        };
        let received = u32::try_from(len)
            .ok()
            .and_then(|len| begun.received.checked_add(len))
            .filter(|&received| {
                received <= begun.message_bytes && message_bytes == begun.message_bytes
            })
            .ok_or(FragmentError::WrongSize)?;
        match kind {
            Fragment::First | Fragment::Continued => *fragments = Some(Self { received, ..begun }),
            Fragment::Last if received < begun.message_bytes => {
                return Err(FragmentError::WrongSize);
            }
            Fragment::Last => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fragments_fit_exactly_or_not_at_all() {
        let mut fragments = None;
        let mut add = |kind, len| FragmentCheck::add(&mut fragments, kind, 10, len);
        assert_eq!(add(Fragment::Continued, 1), Err(FragmentError::NotBegun));
        assert_eq!(add(Fragment::First, 4), Ok(()));
        assert_eq!(add(Fragment::Continued, 4), Ok(()));
        assert_eq!(add(Fragment::Last, 2), Ok(()));
        assert_eq!(
            add(Fragment::Last, 2),
            Err(FragmentError::NotBegun),
            "the message was complete"
        );
    }

    #[test]
    fn a_sum_other_than_announced_ends_the_assembly() {
        let mut fragments = None;
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::First, 10, 11),
            Err(FragmentError::WrongSize)
        );
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::First, 10, 9),
            Ok(())
        );
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::Continued, 10, 2),
            Err(FragmentError::WrongSize)
        );
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::Last, 10, 1),
            Err(FragmentError::NotBegun)
        );
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::First, 10, 8),
            Ok(())
        );
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::Last, 10, 1),
            Err(FragmentError::WrongSize)
        );
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::First, 10, 8),
            Ok(())
        );
        assert_eq!(
            FragmentCheck::add(&mut fragments, Fragment::Last, 11, 3),
            Err(FragmentError::WrongSize)
        );
    }
}
