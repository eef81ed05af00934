//! Replies to clients.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use ipc::message::cfg::{Interface, LinkStatus, NodeStatus};
use protocol::{crypto::Protection, links::PeerSettings};

use super::*;

mod shutdown;

pub(crate) const CLIENT: ClientId = ClientId(7);

pub(crate) fn node(number: u32) -> NodeId {
    NodeId::new(number).expect("not zero")
}

pub(crate) fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

pub(crate) fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

pub(crate) fn links(own: u32, peers: &[(u32, &str)]) -> LinkSettings {
    let peer = |&(number, address): &(u32, &str)| PeerSettings {
        node: node(number),
        addresses: SocketAddr::new(ip(address), 5405).into(),
    };
    let peers = peers.iter().map(peer).collect();
    LinkSettings::new(node(own), Protection::Cleartext, String::new(), peers)
}

/// The addresses of node 2.
pub(crate) fn own() -> Addresses {
    SocketAddr::new(ip("10.0.0.2"), 5405).into()
}

/// The service of node 2, in a cluster of nodes 1, 2, 3 and 10, with one client.
fn service() -> Cfg {
    let peers = [(3, "10.0.0.3"), (10, "10.0.0.10"), (1, "10.0.0.1")];
    let mut cfg = Cfg::new(&own(), &links(2, &peers));
    cfg.connect(CLIENT);
    cfg
}

/// Sends a request of this client and returns what the service put out.
fn ask(cfg: &mut Cfg, client: ClientId, request: Request) -> Outbox {
    let mut out = Outbox::default();
    cfg.handle_request(
        Instant::ZERO,
        client,
        request,
        &Dependents::default(),
        &mut out,
    );
    out
}

fn answer(cfg: &mut Cfg, request: Request) -> Reply {
    match ask(cfg, CLIENT, request).effects().make_contiguous() {
        [
            Effect::Reply {
                client: CLIENT,
                reply: AnyReply::Cfg(reply),
            },
        ] => reply.clone(),
        other => panic!("{other:?}"),
    }
}

/// Client and error code of each reply to a command.
pub(crate) fn errors(out: &Outbox) -> Vec<(u64, CsError)> {
    let error = |effect: &Effect| match effect {
        Effect::Reply {
            client,
            reply: AnyReply::Cfg(Reply::Command(_, error)),
        } => Some((client.0, *error)),
        _ => None,
    };
    out.effects().iter().filter_map(error).collect()
}

fn status(cfg: &mut Cfg, nodeid: u32) -> Result<NodeStatus, CsError> {
    match answer(cfg, Request::NodeStatusGet { nodeid, version: 1 }) {
        Reply::NodeStatusGet(status) => status,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_configured_node_has_an_address_and_others_have_none() {
    let mut cfg = service();
    let known = [
        (0, "10.0.0.2"),
        (1, "10.0.0.1"),
        (2, "10.0.0.2"),
        (3, "10.0.0.3"),
        (10, "10.0.0.10"),
    ];
    for (nodeid, address) in known {
        let expected = Reply::GetNodeAddrs(Ok(vec![ip(address)]));
        assert_eq!(
            answer(&mut cfg, Request::GetNodeAddrs { nodeid }),
            expected,
            "node {nodeid}"
        );
    }
    let unknown = Reply::GetNodeAddrs(Err(CsError::NotExist));
    assert_eq!(
        answer(&mut cfg, Request::GetNodeAddrs { nodeid: 4 }),
        unknown
    );
    assert_eq!(
        answer(&mut cfg, Request::GetNodeAddrs { nodeid: u32::MAX }),
        unknown
    );
}

#[test]
fn the_local_node_is_this_one() {
    assert_eq!(
        answer(&mut service(), Request::LocalGet),
        Reply::LocalGet { nodeid: 2 }
    );
}

#[test]
fn the_ring_status_follows_the_peers_in_the_order_of_their_numbers() {
    let mut cfg = service();
    let ring = |cfg: &mut Cfg| match answer(cfg, Request::RingStatusGet) {
        Reply::RingStatusGet(interfaces) => interfaces,
        other => panic!("{other:?}"),
    };
    let expected = |status: &str| {
        vec![Interface {
            name: "0 10.0.0.2".into(),
            status: status.into(),
        }]
    };
    assert_eq!(ring(&mut cfg), expected("1n11"));
    for peer in [10, 1, 99] {
        cfg.handle_link(node(peer), LinkId::default(), Some(504));
    }
    assert_eq!(ring(&mut cfg), expected("3n13"));
    cfg.handle_link(node(1), LinkId::default(), None);
    assert_eq!(ring(&mut cfg), expected("1n13"));
}

#[test]
fn a_node_is_reachable_while_its_link_answers() {
    let mut cfg = service();
    let link = |connected, mtu, to| {
        Some(LinkStatus {
            connected,
            mtu,
            source: ip("10.0.0.2"),
            destination: ip(to),
        })
    };
    let peer = |reachable, mtu| {
        Ok(NodeStatus {
            nodeid: 3,
            reachable,
            links: vec![link(reachable, mtu, "10.0.0.3")],
        })
    };
    assert_eq!(status(&mut cfg, 3), peer(false, 0));
    cfg.handle_link(node(3), LinkId::default(), Some(504));
    assert_eq!(status(&mut cfg, 3), peer(true, 504));
    cfg.handle_link(node(3), LinkId::default(), Some(1428));
    assert_eq!(status(&mut cfg, 3), peer(true, 1428));
    let own = NodeStatus {
        nodeid: 2,
        reachable: true,
        links: vec![link(true, 65_535, "10.0.0.2")],
    };
    assert_eq!(status(&mut cfg, 2), Ok(own));
}

#[test]
fn the_status_of_an_unknown_node_and_other_versions_are_refused() {
    let mut cfg = service();
    // Here 0 does not stand for the local node, unlike in requests for addresses.
    assert_eq!(status(&mut cfg, 0), Err(CsError::FailedOperation));
    assert_eq!(status(&mut cfg, 4), Err(CsError::FailedOperation));
    for version in [0, 2] {
        let reply = answer(&mut cfg, Request::NodeStatusGet { nodeid: 2, version });
        assert_eq!(reply, Reply::NodeStatusGet(Err(CsError::NotSupported)));
    }
}

#[test]
fn a_list_of_nodes_that_changes_keeps_what_is_known_of_those_that_stay() {
    let mut cfg = service();
    for peer in [1, 3, 10] {
        cfg.handle_link(node(peer), LinkId::default(), Some(504));
    }
    // Node 3 has a new address, node 10 is removed, node 4 is new.
    let now = links(2, &[(1, "10.0.0.1"), (3, "10.0.0.33"), (4, "10.0.0.4")]);
    cfg.nodes.reconfigure(&own(), &now);
    let Reply::RingStatusGet(interfaces) = answer(&mut cfg, Request::RingStatusGet) else {
        panic!("a ring status");
    };
    assert_eq!(interfaces[0].status, "3n31");
    assert_eq!(
        answer(&mut cfg, Request::GetNodeAddrs { nodeid: 3 }),
        Reply::GetNodeAddrs(Ok(vec![ip("10.0.0.33")]))
    );
    assert_eq!(status(&mut cfg, 10), Err(CsError::FailedOperation));
}

#[test]
fn each_link_is_told_of_and_a_node_may_lack_some() {
    let on = |link, address: &str| {
        (
            LinkId::new(link).expect("a link"),
            SocketAddr::new(ip(address), 5405 + u16::from(link)),
        )
    };
    let mut settings = links(2, &[(1, "10.0.0.1"), (3, "10.0.0.3")]);
    settings.peers[0].addresses = [on(0, "10.0.0.1"), on(2, "10.2.0.1")].into_iter().collect();
    settings.peers[1].addresses = [on(0, "10.0.0.3"), on(1, "10.1.0.3")].into_iter().collect();
    let own: Addresses = [on(0, "10.0.0.2"), on(2, "10.2.0.2")].into_iter().collect();
    let mut cfg = Cfg::new(&own, &settings);
    cfg.connect(CLIENT);
    cfg.handle_link(node(1), LinkId::new(2).expect("a link"), Some(1_428));
    let Reply::RingStatusGet(interfaces) = answer(&mut cfg, Request::RingStatusGet) else {
        panic!("a ring status");
    };
    let told: Vec<_> = interfaces
        .iter()
        .map(|link| (link.name.as_str(), link.status.as_str()))
        .collect();
    assert_eq!(told, [("0 10.0.0.2", "1n1"), ("2 10.2.0.2", "3nd")]);
    let connected = |cfg: &mut Cfg, node| {
        let status = status(cfg, node).expect("a configured node");
        let links = status
            .links
            .into_iter()
            .map(|link| link.map(|link| link.connected));
        (status.reachable, links.collect::<Vec<_>>())
    };
    assert_eq!(
        connected(&mut cfg, 1),
        (true, vec![Some(false), None, Some(true)])
    );
    assert_eq!(
        connected(&mut cfg, 3),
        (false, vec![Some(false), None]),
        "this node has no link 1"
    );
    // All addresses of a node, also those that this node cannot use.
    let all = Reply::GetNodeAddrs(Ok(vec![ip("10.0.0.3"), ip("10.1.0.3")]));
    assert_eq!(answer(&mut cfg, Request::GetNodeAddrs { nodeid: 3 }), all);
}

#[test]
fn rings_are_not_reenabled_and_logs_are_reopened() {
    let mut cfg = service();
    let reply = Reply::Command(Command::RingReenable, CsError::NotSupported);
    assert_eq!(answer(&mut cfg, Request::RingReenable), reply);
    let out = ask(&mut cfg, CLIENT, Request::ReopenLogFiles);
    assert!(matches!(out.effects()[0], Effect::ReopenLogs));
    assert_eq!(errors(&out), [(7, CsError::Ok)]);
}

#[test]
fn a_client_that_is_gone_is_not_answered() {
    let mut cfg = service();
    cfg.disconnect(at(0), CLIENT, &mut Outbox::default());
    assert!(
        ask(&mut cfg, CLIENT, Request::LocalGet)
            .effects()
            .is_empty()
    );
}

#[test]
fn a_node_that_stops_cuts_its_clients_off() {
    let mut cfg = service();
    let mut out = Outbox::default();
    cfg.shut_down(&mut out);
    let cause = DisconnectCause::Leaving;
    assert!(
        matches!(out.effects().make_contiguous(), [Effect::Disconnect { client: CLIENT, cause: told }] if *told == cause)
    );
    assert!(
        ask(&mut cfg, CLIENT, Request::LocalGet)
            .effects()
            .is_empty()
    );
}
