//! Links that get other addresses by a reload.

use protocol::links::{Addresses, LinkId};

use services::executive::FileRequest;

use super::*;

/// The links with the last bytes of their addresses.
fn links(net: &Net) -> Vec<(u8, u8)> {
    let links = net.executive(1).inspect().links().links();
    let last = |address: SocketAddr| match address {
        SocketAddr::V4(address) => address.ip().octets()[3],
        SocketAddr::V6(_) => 0,
    };
    links
        .map(|link| (link.link.get(), last(link.address)))
        .collect()
}

/// Addresses with these last bytes, from link 0 on.
fn addresses(last: &[u32]) -> Addresses {
    LinkId::all()
        .zip(last.iter().map(|last| address(*last)))
        .collect()
}

/// Node 1 reloads, and each node finds the default settings after `edit`. Returns whether node 1 has
/// applied them.
fn reload(net: &mut Net, edit: impl Fn(u32, &mut ExecutiveSettings)) -> bool {
    net.with(1, |node, now| node.handle(now, NodeInput::Reload));
    net.run_for(Duration::from_millis(200));
    for node in net.running() {
        let mut next = Box::new(settings(node, 2));
        edit(node, &mut next);
        let check = net.take(node).into_iter().find_map(|effect| match effect {
            Effect::File(FileRequest::Check(check, _)) => Some(check),
            _ => None,
        });
        let done = Done::Checked(check.expect("a check"), Checked::Good(next));
        net.with(node, |node, now| node.handle(now, NodeInput::Done(done)));
    }
    net.run_for(Duration::from_millis(200));
    let mut effects = net.take(1).into_iter();
    effects.any(|effect| matches!(effect, Effect::File(FileRequest::Apply(_))))
}

/// Gives nodes 1 and 2 these addresses.
fn listing(all: [Addresses; 2]) -> impl Fn(u32, &mut ExecutiveSettings) {
    move |node, next| {
        next.addresses = all[index(node)].clone();
        next.bound = next.addresses.clone();
        next.links.peers[0].addresses = all[index(3 - node)].clone();
    }
}

#[test]
fn a_reload_that_leaves_a_connected_peer_no_working_link_is_refused() {
    let mut net = Net::new(2);
    net.run_for(Duration::from_secs(2));
    let on = |link, address| Addresses::from_iter([(LinkId::new(link).expect("a link"), address)]);
    for (what, all) in [
        ("one address", [addresses(&[1]), addresses(&[12])]),
        ("all addresses", [addresses(&[11]), addresses(&[12])]),
        (
            "the port",
            [1, 2].map(|it| on(0, SocketAddr::new(address(it).ip(), 9))),
        ),
        (
            "another link instead",
            [1, 2].map(|it| on(1, address(it + 20))),
        ),
        (
            "with a new link",
            [addresses(&[1, 21]), addresses(&[12, 22])],
        ),
    ] {
        assert!(!reload(&mut net, listing(all)), "{what}");
        assert_eq!(links(&net), [(0, 2)], "{what}");
    }
    let binds_elsewhere = |node, next: &mut ExecutiveSettings| {
        if node == 2 {
            next.bound = addresses(&[12]);
        }
    };
    assert!(!reload(&mut net, binds_elsewhere));

    // Nothing passes on the second link, so it does not count.
    assert!(reload(
        &mut net,
        listing([addresses(&[1, 21]), addresses(&[2, 22])])
    ));
    assert!(!reload(
        &mut net,
        listing([addresses(&[1, 21]), addresses(&[12, 22])])
    ));
    assert!(reload(
        &mut net,
        listing([addresses(&[1, 21]), addresses(&[2, 32])])
    ));
    assert_eq!(links(&net), [(0, 2), (1, 32)]);
}

#[test]
fn a_link_is_not_connected_until_its_new_address_has_answered() {
    // Otherwise a second reload could take the last working link away.
    let mut net = Net::new(2);
    net.run_for(Duration::from_secs(2));
    let mut next = settings(1, 2);
    next.links.peers[0].addresses = addresses(&[12]);
    net.with(1, |node, now| fixtures::reconfigure(node, now, &next));
    let mut links = net.executive(1).inspect().links().links();
    assert!(links.all(|link| !link.is_connected));
}
