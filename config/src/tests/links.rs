//! Several links: addresses, ports, and which nodes they connect.

use protocol::links::{Addresses, LinkId, LinkMode};

use super::{FakeHost, address, as_conf, assert_same, good, lines, on, parse, warnings};
use crate::{Config, convert::convert};

/// Two nodes with these lines for their addresses; the first one is this node.
fn nodes(first: &str, second: &str) -> String {
    format!(
        "[[nodelist.node]]\nnodeid = 1\nname = \"alpha\"\n{first}\n[[nodelist.node]]\nnodeid = 2\nname = \"beta\"\n{second}\n"
    )
}

fn read(text: &str) -> Config {
    parse(text).unwrap_or_else(|problems| panic!("{problems}"))
}

/// The links and addresses as text, for example `0 192.0.2.1:5405`.
fn listed(addresses: &Addresses) -> Vec<String> {
    addresses
        .iter()
        .map(|(link, address)| format!("{link} {address}"))
        .collect()
}

#[test]
fn each_link_has_its_address_port_and_priority_and_its_ip_version() {
    let text = nodes(
        "ring0_addr = \"192.0.2.1\"\nring1_addr = \"2001:db8::1\"\nring7_addr = \"198.51.100.1\"",
        "ring0_addr = \"192.0.2.2\"\nring1_addr = \"2001:db8::2\"\nring7_addr = \"198.51.100.2\"",
    );
    let more = "[totem]\nlink_mode = \"rr\"\n[[totem.interface]]\nlinknumber = 1\nmcastport = 7000\nknet_link_priority = 20\n";
    let config = read(&format!("{text}{more}"));
    assert_eq!(config.warnings, vec![]);
    let own = [
        "0 192.0.2.1:5405",
        "1 [2001:db8::1]:7000",
        "7 198.51.100.1:5412",
    ];
    assert_eq!(listed(&config.cluster.local.addresses), own);
    assert_eq!(listed(&super::executive(&config).addresses), own);
    let links = &config.executive.links;
    assert_eq!(
        listed(&links.peers[0].addresses),
        [
            "0 192.0.2.2:5405",
            "1 [2001:db8::2]:7000",
            "7 198.51.100.2:5412"
        ]
    );
    assert_eq!(
        (links.mode, links.priorities),
        (LinkMode::RoundRobin, [1, 20, 1, 1, 1, 1, 1, 1])
    );
    assert_eq!(good("").executive.links.mode, LinkMode::Passive);
    let bound = |number| {
        let name = format!("totem.interface.{number}.bindnetaddr");
        config.cmap_entries().any(|(key, _)| key == name)
    };
    assert_eq!([0, 1, 2, 7].map(bound), [true, true, false, true]);
}

#[test]
fn a_link_may_connect_only_some_nodes_and_each_two_need_one() {
    let both = "ring0_addr = \"192.0.2.1\"\nring1_addr = \"198.51.100.1\"";
    let config = read(&nodes(both, "ring0_addr = \"192.0.2.2\""));
    let notes: Vec<String> = config.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(
        notes,
        [
            "c:6:1: warning: only 1 of 2 nodes have a `ring1_addr`: the others are unreachable on link 1"
        ]
    );
    let apart = lines(parse(&nodes(
        "ring0_addr = \"192.0.2.1\"",
        "ring1_addr = \"198.51.100.2\"",
    )));
    let error = "node \"beta\" and node \"alpha\" (line 1) have no link in common: both need an address with the same key, \
                 such as `ring0_addr`";
    assert!(apart.contains(&format!("c:5:1: {error}")), "{apart:?}");
    assert_eq!(
        warnings("[[totem.interface]]\nlinknumber = 1\n"),
        ["c:10:14: warning: link 1 has no effect: no node has a `ring1_addr`"]
    );
}

#[test]
fn a_host_name_that_stands_for_this_machine_alone_is_a_warning() {
    // Debian writes such a line into /etc/hosts.
    let config = read(&nodes(
        "ring0_addr = \"127.0.1.1\"",
        "ring0_addr = \"192.0.2.2\"",
    ));
    let notes: Vec<String> = config.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(notes.len(), 1, "{notes:?}");
    let expected =
        "c:4:14: warning: \"127.0.1.1\" is the loopback address 127.0.1.1, which the other nodes";
    assert!(notes[0].starts_with(expected), "{notes:?}");
    let local = read(&nodes(
        "ring0_addr = \"127.0.1.1\"",
        "ring0_addr = \"127.0.1.2\"",
    ));
    assert_eq!(local.warnings, vec![]);
}

#[test]
fn two_links_over_one_address_are_no_redundancy() {
    let text = nodes(
        "ring0_addr = \"192.0.2.1\"\nring1_addr = \"192.0.2.1\"",
        "ring0_addr = \"192.0.2.2\"\nring1_addr = \"192.0.2.1\"",
    );
    // The ports differ, so the nodes can start.
    let found = lines(parse(&text));
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].contains(
        "is also the ring0_addr of node \"alpha\" (line 4): the two links fail together"
    ));
    assert_eq!(
        found[1],
        "c:10:14: ring1_addr 192.0.2.1 is already used by node \"alpha\" on line 5"
    );
}

#[test]
fn a_node_behind_a_router_binds_to_another_address() {
    let text = nodes(
        "ring0_addr = \"203.0.113.1\"\nring0_bind = \"192.0.2.1\"\nring1_addr = \"203.0.113.9\"\nring1_bind = \"0.0.0.0\"",
        "ring0_addr = \"203.0.113.2\"\nring1_addr = \"203.0.113.10\"",
    );
    let config = read(&text);
    let local = &config.cluster.local;
    assert_eq!(local.node.get(), 1, "found by the address of this machine");
    assert_eq!(listed(&local.bound), ["0 192.0.2.1:5405", "1 0.0.0.0:5406"]);
    assert_eq!(
        super::executive(&config).addresses.on(LinkId::default()),
        Some(([203, 0, 113, 1], 5405).into())
    );
    // What only concerns the node itself is no difference between the files.
    let other = read(&text.replace("ring0_bind = \"192.0.2.1\"", "ring0_bind = \"0.0.0.0\""));
    assert_eq!(
        super::executive(&config).common_digest(),
        super::executive(&other).common_digest()
    );

    let wrong = |bind: &str| {
        lines(parse(&nodes(
            &format!("ring0_addr = \"192.0.2.1\"\n{bind}"),
            "ring0_addr = \"192.0.2.2\"",
        )))
    };
    assert_eq!(
        wrong("ring0_bind = \"::\""),
        ["c:5:14: ring0_bind and ring0_addr must have the same IP version"]
    );
    assert_eq!(
        wrong("ring0_bind = \"224.0.0.1\""),
        ["c:5:14: ring0_bind \"224.0.0.1\" is not a unicast address"]
    );
}

#[test]
fn a_node_finds_itself_by_the_address_of_any_link() {
    let host = FakeHost {
        addresses: vec![address(77)],
        name: "gamma",
        ..FakeHost::default()
    };
    let text = nodes(
        "ring0_addr = \"198.51.100.1\"\nring1_addr = \"192.0.2.66\"",
        "ring0_addr = \"198.51.100.2\"\nring1_addr = \"192.0.2.77\"",
    );
    assert_eq!(
        on(&host, &text)
            .map(|config| config.cluster.local.node.get())
            .ok(),
        Some(2)
    );
}

#[test]
fn a_converted_file_keeps_its_links() {
    // As `pcs cluster link remove 0` leaves it.
    let text = "totem {\n link_mode: active\n interface {\n linknumber: 1\n mcastport: 5500\n knet_link_priority: 7\n }\n}\n\
                nodelist {\n node {\n nodeid: 1\n ring1_addr: 192.0.2.1\n ring2_addr: 198.51.100.1\n }\n node {\n nodeid: 2\n \
                ring1_addr: 192.0.2.2\n ring2_addr: 198.51.100.2\n }\n}\n";
    let config = as_conf(text).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(
        listed(&config.cluster.local.addresses),
        ["1 192.0.2.1:5500", "2 198.51.100.1:5407"]
    );
    let converted = convert(text, "c.conf").expect("it is good").text;
    assert_same(
        &config,
        &parse(&converted).unwrap_or_else(|problems| panic!("{problems}\n{converted}")),
    );
}
