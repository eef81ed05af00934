//! Datagrams: header, link frame, decryption with valid and invalid tags, and the replay window.

use std::{collections::BTreeSet, sync::LazyLock};

use bytes::Bytes;
use protocol::{
    BootId, Member, NodeId,
    crypto::{
        Class, ClusterKey, ClusterSecret, Header, Opener, Protection, Salt, SealBuffer, Sealed,
        Sealer, SenderKeys,
        noise::Key,
        replay::{ReplayError, ReplayWindow},
    },
    links::frame::LinkFrame,
};

use crate::input::Input;

/// The first byte selects the test.
pub fn run(bytes: &[u8]) {
    let mut input = Input(bytes);
    match input.u8() % 4 {
        0 => headers(input.0),
        1 => link_frames(input.0),
        2 => openings(&mut input),
        _ => windows(&mut input),
    }
}

fn headers(bytes: &[u8]) {
    if let Some(head) = bytes.first_chunk()
        && let Ok(header) = Header::decode(head)
    {
        assert_eq!(header.encode(), *head, "nothing in a header is ignored");
    }
    let mut datagram = bytes.to_vec();
    if let Ok(sealed) = Sealed::parse(&mut datagram) {
        let _ = sealed.open_link(&SECRETS[0], ME);
    }
}

fn link_frames(bytes: &[u8]) {
    if let Ok(frame) = LinkFrame::decode(bytes) {
        assert_eq!(LinkFrame::decode(&frame.encode()), Ok(frame));
    }
}

/// A sender seals datagrams. They arrive unchanged, modified, truncated, repeated, late, or at a
/// node that they are not addressed to.
fn openings(input: &mut Input<'_>) {
    let secret = &SECRETS[usize::from(input.u8() % 3)];
    let keys = || SenderKeys::new(secret.suite(), 2, [1, 2].map(|byte| Key::new([byte; 32])));
    let mut sealer = Sealer::new(secret, SENDER, keys());
    let mut opener = Opener::after(SENDER, 0, Some(keys()));
    // Each datagram with its payload and its destination.
    let (mut datagrams, mut opened) = (
        Vec::<(Vec<u8>, &[u8], Option<NodeId>)>::new(),
        BTreeSet::new(),
    );
    // The packet number 0 counts as already seen.
    seal(&mut sealer, secret, Class::Link, None, b"");
    while !input.is_empty() && datagrams.len() < 8 {
        let (flags, which) = (input.u8(), usize::from(input.u8()));
        if flags & 1 == 0 || datagrams.is_empty() {
            let class = if flags & 2 == 0 {
                Class::Frame
            } else {
                Class::Link
            };
            let to = [None, Some(ME), Some(SENDER.node)][usize::from(flags >> 2 & 3) % 3];
            let text = input.chunk();
            datagrams.push((seal(&mut sealer, secret, class, to, text), text, to));
        }
        let which = which % datagrams.len();
        let (genuine, sent, to) = &datagrams[which];
        let mut arrived = genuine.clone();
        match flags >> 4 {
            0 => {
                let (at, bit) = (usize::from(input.u16()) % arrived.len(), input.u8() % 8);
                arrived[at] ^= 1 << bit;
            }
            1 => arrived.truncate(usize::from(input.u16())),
            2 => arrived.extend_from_slice(input.chunk()),
            _ => {}
        }
        let same = arrived == *genuine;
        let Ok(sealed) = Sealed::parse(&mut arrived) else {
            continue;
        };
        let authentic = secret.suite() != Protection::Cleartext.suite();
        let number = sealed.header.number;
        let result = match sealed.header.class {
            Class::Frame => opener.open(sealed, ME),
            Class::Link => sealed
                .open_link(secret, ME)
                .and_then(|text| opener.accept(number).map(|()| text)),
        };
        match result {
            Ok(text) if authentic => {
                assert!(
                    same && to.is_none_or(|to| to == ME),
                    "only what was sealed for this node opens"
                );
                assert_eq!(&*text, *sent);
                assert!(opened.insert(which), "and only once");
            }
            Ok(_) | Err(_) => {}
        }
    }
}

fn seal(
    sealer: &mut Sealer,
    secret: &ClusterSecret,
    class: Class,
    to: Option<NodeId>,
    frame: &[u8],
) -> Vec<u8> {
    let mut batch = SealBuffer::default();
    batch.lay_out(class, to, frame);
    sealer.seal(Salt(5), &mut batch, |_| secret);
    batch.bytes().to_vec()
}

/// Compares the replay window with a set of all numbers.
fn windows(input: &mut Input<'_>) {
    let start = input.number();
    let (mut window, mut seen) = (ReplayWindow::after(start), BTreeSet::new());
    while !input.is_empty() {
        let highest = window.highest();
        let number = match input.u8() % 3 {
            0 => highest.wrapping_add(u64::from(input.u16())),
            1 => highest.wrapping_sub(u64::from(input.u16())),
            _ => input.number(),
        };
        let remembered = number > start && highest.saturating_sub(number) < ReplayWindow::WINDOW;
        match window.check(number) {
            Ok(()) => {
                assert!(
                    remembered && !seen.contains(&number),
                    "{number} is taken twice"
                );
                assert!(number.saturating_sub(highest) <= ReplayWindow::AHEAD_MAX);
                window.mark(number);
                seen.insert(number);
                assert!(
                    window.check(number).is_err(),
                    "{number} could be taken again"
                );
            }
            Err(ReplayError::Seen { .. }) => assert!(seen.contains(&number), "{number} is new"),
            Err(ReplayError::TooOld { .. }) => assert!(!remembered, "{number} is not old"),
            Err(ReplayError::FarAhead { .. }) => {
                assert!(number - highest > ReplayWindow::AHEAD_MAX)
            }
        }
        assert_eq!(
            window.highest(),
            highest.max(seen.last().copied().unwrap_or(highest))
        );
    }
}

const ME: NodeId = NodeId::new(1).expect("not zero");
const SENDER: Member = Member {
    node: NodeId::new(2).expect("not zero"),
    boot: BootId(7),
};

/// One secret for each cipher suite.
static SECRETS: LazyLock<[ClusterSecret; 3]> = LazyLock::new(|| {
    let key = || ClusterKey(Bytes::from_static(&[3; 32]).to_vec().into());
    [
        Protection::Aes256Gcm(key()),
        Protection::HmacSha256(key()),
        Protection::Cleartext,
    ]
    .map(|protection| ClusterSecret::new(&protection, "fuzz"))
});
