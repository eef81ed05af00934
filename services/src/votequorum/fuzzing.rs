//! Entry points for the fuzz targets: vote reports and changes of votes.

use votes::VoteState;

use super::{
    inquiry,
    message::{SyncPart, VoteMessage},
};

/// Decodes a part of the sync. If that succeeds, it survives encoding and decoding, and can be
/// evaluated.
pub(crate) fn part(bytes: &[u8]) -> Option<VoteState> {
    let part = SyncPart::decode(bytes).ok()?;
    assert_eq!(SyncPart::decode(&part.clone().encode()).as_ref(), Ok(&part));
    Some(VoteState::new(vec![part.report.votes]))
}

/// Decodes a change. If that succeeds, it survives encoding and decoding, and can be applied.
pub(crate) fn change(vote_state: Option<VoteState>, bytes: &[u8]) {
    let Ok((ring, ordered)) = VoteMessage::decode(bytes) else {
        return;
    };
    assert_eq!(
        VoteMessage::decode(&ordered.encode(&ring)),
        Ok((ring, ordered.clone()))
    );
    if let (Some(mut vote_state), VoteMessage::Change(change)) = (vote_state, ordered) {
        // The change may be refused, but must not panic.
        let _ = vote_state.apply(ring.rep.get(), &change);
    }
}

/// Decodes a frame of the lease inquiry. If that succeeds, it survives encoding and decoding.
pub(crate) fn lease_inquiry(bytes: &[u8]) {
    let Some((question, members)) = inquiry::decode(bytes) else {
        return;
    };
    let again = inquiry::answer(question, &members);
    assert_eq!(inquiry::decode(&again), Some((question, members)));
}
