//! Entry point for the fuzz targets: a hostile member's reports and messages, beside a local client.

use std::time::Duration;

use api::{Accounts, ClaimKind, ClaimRequest, ClientProcess, SessionRequest};
use protocol::{BootId, Instant, Member, NodeId, RingId, RingSeq};

use super::{QuorumFacts, Sessions};
use crate::node::{
    effect::{SessionId, SessionInput, SessionOpening},
    outbox::{Action, Outbox},
    rights::Admission,
    sync::Completion,
};

/// The first byte of each input chooses what the rest is. The node's own messages come back to it.
pub fn sessions<'a>(inputs: impl Iterator<Item = &'a [u8]>) {
    let members = [1, 2].map(|node| Member {
        node: NodeId::new(node).expect("not zero"),
        boot: BootId(1),
    });
    let [this, peer] = members.map(|member| member.node);
    let ring = RingId {
        seq: RingSeq(0),
        rep: this,
        nonce: 0,
    };
    let completion = Completion {
        ring,
        members: members.into(),
        survivors: Vec::new(),
        void: Vec::new(),
    };
    let admission = Admission::new(Accounts::default(), &[]);
    let mut sessions = Sessions::new(members[0]);
    let mut now = Instant::ZERO;
    let out = &mut Outbox::default();
    let opening = SessionOpening {
        process: ClientProcess::ROOT,
        user: "r".to_owned(),
        query: Default::default(),
    };
    sessions.handle_input(
        now,
        SessionId(0),
        SessionInput::Open(opening),
        &admission,
        out,
    );
    for input in [&[0][..]].into_iter().chain(inputs) {
        let first = input.first().copied().unwrap_or(0);
        let id = u64::from(first / 8);
        let mut request = None;
        match first % 8 {
            0 => {
                let own = sessions.begin_sync(now, &members);
                sessions.stage(this, &own);
                sessions.stage(peer, input);
                sessions.merge_tokens(&completion);
                sessions.complete_sync(now, &completion, None, |_| false, out);
            }
            1 => now += Duration::from_secs(id),
            3 => request = Some(SessionRequest::Renew { stamp: id }),
            4 => request = Some(SessionRequest::Release { id }),
            5 => {
                request = Some(SessionRequest::Claim(ClaimRequest {
                    id,
                    kind: ClaimKind::ALL[input.len() % 3],
                    name: "r".to_owned(),
                    value: String::new(),
                    wait_ms: input.get(1).copied().map(u64::from),
                }))
            }
            _ => drop(sessions.handle_message(now, peer, input, None, out)),
        }
        if let Some(request) = request {
            sessions.handle_input(
                now,
                SessionId(0),
                SessionInput::Request(request),
                &admission,
                out,
            );
        }
        sessions.handle_timeout(now, out);
        let facts = QuorumFacts {
            quorate_ring: Some(ring),
            is_regular: true,
            stored_end: sessions.token_record().end,
        };
        sessions.advance(now, Some(facts), out);
        while let Some(action) = out.pop() {
            if let Action::Multicast(message) = action {
                assert!(sessions.handle_message(now, this, &message.head, None, out));
            }
        }
        sessions.check_invariants();
    }
}
