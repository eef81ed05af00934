//! An arbiter's port, against strangers and against a cluster that has a key of its own. A second
//! cluster must get the same answers as from an arbiter that it has to itself.

use std::time::Duration;

use ::arbiter::{Arbiter, Invitation, ReturnPath};
use protocol::{
    BootId, Instant, Member, NodeId,
    arbiter::{Answer, ArbiterKey, Claim, Cookie, Epoch, RecordRequest},
};
use zeroize::Zeroizing;

use crate::input::Input;

pub fn run(bytes: &[u8]) {
    if let Ok(invitation) = Invitation::from_text(&String::from_utf8_lossy(bytes)) {
        assert_eq!(Invitation::from_text(&invitation.to_text()), Ok(invitation));
    }
    let clusters =
        [1, 2].map(|byte| Invitation::new("shop", ArbiterKey::new(Zeroizing::new([byte; 32]))));
    let (mut input, mut now, from) = (
        Input(bytes),
        Instant::from_nanos(0),
        ReturnPath {
            peer: ([192, 0, 2, 1], 1).into(),
            local: None,
        },
    );
    let (mut shared, mut private) = (Arbiter::default(), Arbiter::default());
    shared.serve(now, 1, &clusters, [].into());
    private.serve(now, 1, &clusters[..1], [].into());
    let mut cookies = [Cookie::default(); 2];
    while !input.is_empty() {
        now = now + Duration::from_millis(u64::from(input.u8()) * 20);
        let (kind, which) = (input.u8() % 4, usize::from(input.u8() % 2));
        let key = &clusters[which].key;
        let mut datagram = claim(&mut input, cookies[which]).seal(key);
        match kind {
            0 => datagram = input.chunk().to_vec(),
            1 => {
                let at = usize::from(input.u16()) % datagram.len();
                datagram[at] ^= input.u8().max(1);
            }
            _ => {}
        }
        let answer = shared.handle_datagram(now, from, &datagram);
        if kind < 2 {
            assert_eq!((answer, Answer::open(key, &datagram)), (None, None));
            continue;
        }
        if which == 0 {
            assert_eq!(answer, private.handle_datagram(now, from, &datagram));
        }
        if let Some(answer) = answer {
            assert!(answer.len() <= datagram.len());
            cookies[which] = Answer::open(key, &answer)
                .expect("sealed with the same key")
                .cookie;
            assert_eq!(
                shared.handle_datagram(now, from, &answer),
                None,
                "two arbiters could keep each other busy"
            );
        }
    }
}

fn claim(input: &mut Input<'_>, mut cookie: Cookie) -> Claim {
    let node = |byte: u8| NodeId::new(u32::from(byte) + 1).unwrap();
    let flags = input.u8();
    if flags & 2 != 0 {
        cookie.issued_at = Instant::from_nanos(input.number());
    }
    Claim {
        from: Member {
            node: node(input.u8()),
            boot: BootId(input.number()),
        },
        sent_at: Instant::from_nanos(input.number()),
        cookie,
        side: input
            .take(usize::from(flags >> 5))
            .iter()
            .copied()
            .map(node)
            .collect(),
        is_renewal: flags & 1 != 0,
        request: RecordRequest {
            caught_up: (flags & 4 != 0).then(|| Epoch(u64::from(input.u8() % 8))),
            workers: input
                .take(usize::from(flags >> 3 & 3))
                .iter()
                .copied()
                .map(node)
                .collect(),
        },
    }
}
