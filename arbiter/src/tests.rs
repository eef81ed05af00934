use protocol::{
    BootId, Member, NodeId,
    arbiter::{Answer, ArbiterKey, Cookie, RecordRequest},
};
use zeroize::Zeroizing;

use super::*;

fn invitation(name: &str, secret: u8) -> Invitation {
    Invitation::new(name, ArbiterKey::new(Zeroizing::new([secret; 32])))
}

fn at(seconds: u64) -> Instant {
    Instant::from_nanos(seconds * 1_000_000_000)
}

const PATH: ReturnPath = ReturnPath {
    peer: SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1)), 1),
    local: None,
};

/// The new ones of these clusters have the current nodes 1 and 2.
fn serve(arbiter: &mut Arbiter, seconds: u64, instance: u64, clusters: &[Invitation]) {
    let both: Side = [1, 2].into_iter().filter_map(NodeId::new).collect();
    let records = clusters.iter().map(|it| (it.key.id(), both.clone()));
    arbiter.serve(at(seconds), instance, clusters, records.collect());
}

/// A node fetches a cookie, and claims the vote for itself alone. `narrows`: also the record.
fn exchange(
    arbiter: &mut Arbiter,
    seconds: u64,
    cluster: &Invitation,
    node: u32,
    narrows: bool,
) -> Option<Answer> {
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
            request: RecordRequest {
                caught_up: None,
                workers: narrows.then_some(node).into_iter().collect(),
            },
        };
        let answer = arbiter.handle_datagram(at(seconds), PATH, &claim.seal(&cluster.key))?;
        Answer::open(&cluster.key, &answer)
    };
    let cookie = ask(Cookie::default())?.cookie;
    ask(cookie)
}

fn claim(arbiter: &mut Arbiter, seconds: u64, cluster: &Invitation, node: u32) -> Option<Ruling> {
    exchange(arbiter, seconds, cluster, node, false).map(|answer| answer.ruling)
}

#[test]
fn a_changed_record_is_written_first_and_its_claimant_hears_of_that_at_once() {
    let clusters = [1, 2, 3].map(|secret| invitation("shop", secret));
    let mut arbiter = Arbiter::default();
    serve(&mut arbiter, 0, 1, &clusters);
    while let Ok(write) = arbiter.begin_write(at(0)) {
        assert_eq!(arbiter.end_write(at(0), write.key, true), []);
    }
    assert_eq!(arbiter.begin_write(at(1)), Err(at(10)));

    for cluster in &clusters {
        let first = exchange(&mut arbiter, 11, cluster, 2, true).expect("it does not wait");
        assert_eq!(
            (first.ruling, first.record.is_narrowed),
            (Ruling::Granted, false)
        );
        assert!(arbiter.take_new_write());
        let write = arbiter.begin_write(at(11)).expect("all three are due");
        assert_eq!(
            (write.key, ids(&write.current)),
            (cluster.key.id(), vec![2])
        );
        let [(path, datagram)] = &arbiter.end_write(at(11), write.key, true)[..] else {
            panic!("not one answer");
        };
        let second = Answer::open(&cluster.key, datagram).expect("an answer");
        assert!(*path == PATH && second.sent_at == first.sent_at && second.record.is_narrowed);
    }
}

#[test]
fn clusters_come_and_go_without_an_effect_on_the_others() {
    let (shop, namesake) = (invitation("shop", 1), invitation("shop", 2));
    let mut arbiter = Arbiter::default();
    serve(&mut arbiter, 0, 1, std::slice::from_ref(&shop));
    assert_eq!(claim(&mut arbiter, 10, &shop, 1), Some(Ruling::Granted));
    assert_eq!(claim(&mut arbiter, 10, &namesake, 2), None);

    serve(
        &mut arbiter,
        11,
        2,
        &[shop.clone(), namesake.clone(), shop.clone()],
    );
    assert_eq!(claim(&mut arbiter, 12, &shop, 2), Some(Ruling::Taken));
    assert_eq!(
        claim(&mut arbiter, 12, &namesake, 2),
        Some(Ruling::Starting)
    );
    assert_eq!(claim(&mut arbiter, 17, &shop, 1), Some(Ruling::Granted));
    assert_eq!(claim(&mut arbiter, 17, &namesake, 2), Some(Ruling::Granted));

    serve(&mut arbiter, 18, 3, std::slice::from_ref(&namesake));
    assert_eq!(claim(&mut arbiter, 18, &shop, 1), None);
    serve(&mut arbiter, 19, 4, &[shop.clone(), namesake]);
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
