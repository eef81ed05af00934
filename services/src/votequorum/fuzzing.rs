//! Entry points for the fuzz targets: vote reports and changes of votes.

use votes::{Assembly, Effectiveness};

use super::message::{Ordered, SyncPart};

/// Decodes a part of the sync. If that succeeds, it survives encoding and decoding, and can be judged.
pub fn part(bytes: &[u8]) -> Option<Assembly> {
    let part = SyncPart::decode(bytes).ok()?;
    assert_eq!(SyncPart::decode(&part.encode()).as_ref(), Ok(&part));
    Some(Assembly::new(vec![part.vote_report]))
}

/// Decodes a change. If that succeeds, it survives encoding and decoding, and can be applied.
pub fn change(assembly: Option<Assembly>, bytes: &[u8]) {
    let Ok((ring, ordered)) = Ordered::decode(bytes) else { return };
    assert_eq!(Ordered::decode(&ordered.encode(&ring)), Ok((ring, ordered.clone())));
    if let (Some(mut assembly), Ordered::Change(change)) = (assembly, ordered) {
        for effectiveness in [Effectiveness::Uncertain, Effectiveness::Certain] {
            // The change may be refused, but must not panic.
            let _ = assembly.apply(ring.rep.get(), &change, effectiveness);
        }
    }
}
