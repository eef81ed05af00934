use protocol::{
    BootId, Member, NodeId,
    arbiter::{Answer, ArbiterKey, Cookie},
};
use zeroize::Zeroizing;

use super::*;

fn invitation(name: &str, secret: u8) -> Invitation {
    Invitation::new(name, ArbiterKey::new(Zeroizing::new([secret; 32])))
}

fn at(seconds: u64) -> Instant {
    Instant::from_nanos(seconds * 1_000_000_000)
}

/// A node fetches a cookie, and claims the vote for itself alone.
fn claim(arbiter: &mut Arbiter, seconds: u64, cluster: &Invitation, node: u32) -> Option<Ruling> {
    let node = NodeId::new(node).expect("not 0");
    let mut ask = |cookie| {
        let from = Member {
            node,
            boot: BootId(1),
        };
        let claim = Claim {
            from,
            sent_at: at(seconds),
            cookie,
            side: [node].into(),
            is_renewal: false,
        };
        let answer = arbiter.handle_datagram(
            at(seconds),
            ([192, 0, 2, 1], 1).into(),
            &claim.seal(&cluster.key),
        )?;
        Answer::open(&cluster.key, &answer)
    };
    let cookie = ask(Cookie::default())?.cookie;
    ask(cookie).map(|answer| answer.ruling)
}

#[test]
fn clusters_come_and_go_without_an_effect_on_the_others() {
    let (shop, namesake) = (invitation("shop", 1), invitation("shop", 2));
    let mut arbiter = Arbiter::default();
    arbiter.serve(at(0), 1, std::slice::from_ref(&shop));
    assert_eq!(claim(&mut arbiter, 10, &shop, 1), Some(Ruling::Granted));
    assert_eq!(claim(&mut arbiter, 10, &namesake, 2), None);

    arbiter.serve(at(11), 2, &[shop.clone(), namesake.clone(), shop.clone()]);
    assert_eq!(claim(&mut arbiter, 12, &shop, 2), Some(Ruling::Taken));
    assert_eq!(
        claim(&mut arbiter, 12, &namesake, 2),
        Some(Ruling::Starting)
    );
    assert_eq!(claim(&mut arbiter, 17, &shop, 1), Some(Ruling::Granted));
    assert_eq!(claim(&mut arbiter, 17, &namesake, 2), Some(Ruling::Granted));

    arbiter.serve(at(18), 3, std::slice::from_ref(&namesake));
    assert_eq!(claim(&mut arbiter, 18, &shop, 1), None);
    arbiter.serve(at(19), 4, &[shop.clone(), namesake]);
    assert_eq!(
        claim(&mut arbiter, 19, &shop, 2),
        Some(Ruling::Starting),
        "node 1 still has its grant"
    );
}

#[test]
fn an_invitation_comes_back_whole_and_a_mistake_is_found() {
    let invitation = invitation("my shop\n", 7);
    assert_eq!(invitation.cluster(), "my_shop_");
    let text = invitation.to_text();
    assert_eq!(
        Invitation::from_text(&format!(" {}\n", text.to_uppercase())),
        Ok(invitation)
    );
    for place in 0..text.len() {
        let mut wrong = text.to_string();
        wrong.replace_range(
            place..=place,
            if text[place..].starts_with('a') {
                "b"
            } else {
                "a"
            },
        );
        assert_eq!(
            Invitation::from_text(&wrong),
            Err(InvitationError::Damaged),
            "{place}"
        );
        assert_eq!(
            Invitation::from_text(&text[..place]),
            Err(InvitationError::Damaged),
            "{place}"
        );
    }
    let of_node = "afpfwyu4mjpfwyu4mjpfwyu4mjpaabgaaabacfi7aedcaaipzaaaaaaaaaaaaaaaaaaacfi8fv9s";
    assert_eq!(
        Invitation::from_text(of_node),
        Err(InvitationError::ForNode)
    );
}
