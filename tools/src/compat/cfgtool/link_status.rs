//! Prints links, by link and by node.

use std::io::{self, Write};

use corosync_client::cfg::{LinkStatus, NodeStatus};
use serde_json::{Value as Json, json};

/// A node with the state of its links, as seen from this node.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) status: NodeStatus,
    /// Whether it is this node.
    pub(crate) is_local: bool,
}

impl Node {
    fn link(&self, number: usize) -> Option<&LinkStatus> {
        self.status.links.get(number)?.as_ref()
    }

    /// The state of a link in words. A node without the link counts as disconnected, as in
    /// corosync's tool.
    fn state(&self, link: usize) -> &'static str {
        match self.link(link) {
            _ if self.is_local => "localhost",
            Some(LinkStatus {
                connected: true, ..
            }) => "connected",
            _ => "disconnected",
        }
    }

    /// The same as a character: the sum of 1 (the node has the link) and 2 (it is connected).
    fn digit(&self, link: usize) -> char {
        match self.link(link) {
            _ if self.is_local => 'n',
            Some(LinkStatus {
                connected: true, ..
            }) => '3',
            Some(_) => '1',
            None => '0',
        }
    }
}

/// Selects links: all, or those with this number or address.
#[derive(Clone, Debug)]
pub(crate) struct LinkFilter(Option<String>);

impl LinkFilter {
    pub(crate) fn new(interface: Option<&str>) -> Self {
        Self(interface.map(str::to_owned))
    }

    fn shows(&self, number: &str, address: &str) -> bool {
        self.0
            .as_ref()
            .is_none_or(|wanted| wanted == number || wanted == address)
    }
}

/// A link of this node, with the state of all nodes on it.
struct Link<'a> {
    number: usize,
    address: String,
    nodes: &'a [Node],
}

impl Link<'_> {
    /// One character for each node.
    fn digits(&self) -> String {
        self.nodes.iter().map(|it| it.digit(self.number)).collect()
    }
}

/// The selected links of this node, ascending.
fn by_link<'a>(nodes: &'a [Node], filter: &LinkFilter) -> Vec<Link<'a>> {
    let links = nodes
        .iter()
        .map(|node| node.status.links.len())
        .max()
        .unwrap_or(0);
    let link = |number: usize| {
        let status = nodes.iter().find_map(|node| node.link(number))?;
        let address = status.source.to_string();
        filter.shows(&number.to_string(), &address).then_some(Link {
            number,
            address,
            nodes,
        })
    };
    (0..links).filter_map(link).collect()
}

/// Prints each link with the state of each node.
pub(crate) fn links(out: &mut dyn Write, nodes: &[Node], filter: &LinkFilter) -> io::Result<()> {
    for link in by_link(nodes, filter) {
        writeln!(
            out,
            "LINK ID {} {PROTOCOL}\n\taddr\t= {}\n\tstatus:",
            link.number, link.address
        )?;
        for node in link.nodes {
            writeln!(
                out,
                "\t\tnodeid: {:>10}:\t{}",
                node.status.nodeid,
                node.state(link.number)
            )?;
        }
    }
    Ok(())
}

/// The same data as JSON.
pub(crate) fn json_links(nodes: &[Node], filter: &LinkFilter) -> Json {
    let link = |link: Link<'_>| {
        let ends = link.nodes.iter().map(|node| {
            let nodeid = node.status.nodeid;
            let address = node.link(link.number).map(|status| status.destination);
            json!({"nodeid": nodeid, "address": address, "status": node.state(link.number)})
        });
        let nodes: Vec<Json> = ends.collect();
        json!({"link": link.number, "address": link.address, "nodes": nodes})
    };
    by_link(nodes, filter).into_iter().map(link).collect()
}

/// Prints each link with one character for each node.
pub(crate) fn brief(out: &mut dyn Write, nodes: &[Node], filter: &LinkFilter) -> io::Result<()> {
    for link in by_link(nodes, filter) {
        let Link {
            number, address, ..
        } = &link;
        let digits = link.digits();
        writeln!(
            out,
            "LINK ID {number} {PROTOCOL}\n\taddr\t= {address}\n\tstatus\t= {digits}"
        )?;
    }
    Ok(())
}

/// The same data as JSON.
pub(crate) fn json_brief(nodes: &[Node], filter: &LinkFilter) -> Json {
    let link = |link: Link<'_>| {
        let status = link.digits();
        json!({"link": link.number, "address": link.address, "status": status})
    };
    by_link(nodes, filter).into_iter().map(link).collect()
}

/// Prints the other nodes that are reachable, with their links.
pub(crate) fn nodes(out: &mut dyn Write, nodes: &[Node]) -> io::Result<()> {
    for node in others(nodes) {
        writeln!(out, "nodeid: {} reachable", node.status.nodeid)?;
        for (number, link) in numbered(node) {
            let connected = if link.connected { " connected" } else { "" };
            writeln!(
                out,
                "   LINK: {number} {PROTOCOL} ({}->{}) enabled{connected} mtu: {}",
                link.source, link.destination, link.mtu
            )?;
        }
        writeln!(out)?;
    }
    Ok(())
}

/// The same data as JSON.
pub(crate) fn json_nodes(nodes: &[Node]) -> Json {
    let node = |node: &Node| {
        let links: Vec<Json> = numbered(node)
            .map(|(number, link)| {
                json!({
                    "link": number,
                    "source": link.source,
                    "destination": link.destination,
                    "connected": link.connected,
                    "mtu": link.mtu,
                })
            })
            .collect();
        json!({"nodeid": node.status.nodeid, "links": links})
    };
    others(nodes).map(node).collect()
}

fn others(nodes: &[Node]) -> impl Iterator<Item = &Node> {
    nodes
        .iter()
        .filter(|node| !node.is_local && node.status.reachable)
}

fn numbered(node: &Node) -> impl Iterator<Item = (usize, &LinkStatus)> {
    node.status
        .links
        .iter()
        .enumerate()
        .filter_map(|(number, link)| Some((number, link.as_ref()?)))
}

/// The only transport protocol. corosync prints the same.
const PROTOCOL: &str = "udp";

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 with two links. Node 2 is reachable on both, node 3 on neither.
    fn cluster() -> Vec<Node> {
        let node = |nodeid: u32, reachable: bool| {
            let link = |network: u8| {
                let address = |host: u8| [10, network, 0, host].into();
                Some(LinkStatus {
                    connected: reachable,
                    mtu: 1446,
                    source: address(1),
                    destination: address(nodeid as u8),
                })
            };
            let status = NodeStatus {
                nodeid,
                reachable,
                links: vec![link(77), link(78)],
            };
            Node {
                status,
                is_local: nodeid == 1,
            }
        };
        vec![node(1, true), node(2, true), node(3, false)]
    }

    fn printed(print: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> String {
        let mut out = Vec::new();
        print(&mut out).expect("a vector takes everything");
        String::from_utf8(out).expect("text")
    }

    #[test]
    fn links_look_as_corosync_prints_them() {
        let wanted = "LINK ID 0 udp\n\taddr\t= 10.77.0.1\n\tstatus:\n\t\tnodeid:          1:\tlocalhost\n\
                      \t\tnodeid:          2:\tconnected\n\t\tnodeid:          3:\tdisconnected\n\
                      LINK ID 1 udp\n\taddr\t= 10.78.0.1\n\tstatus:\n\t\tnodeid:          1:\tlocalhost\n\
                      \t\tnodeid:          2:\tconnected\n\t\tnodeid:          3:\tdisconnected\n";
        let nodes = cluster();
        assert_eq!(
            printed(|out| links(out, &nodes, &LinkFilter::new(None))),
            wanted
        );
        let second = &wanted[wanted.find("LINK ID 1").expect("two links")..];
        for filter in ["1", "10.78.0.1"] {
            assert_eq!(
                printed(|out| links(out, &nodes, &LinkFilter::new(Some(filter)))),
                second
            );
        }
    }

    #[test]
    fn only_other_nodes_that_are_reached_are_shown() {
        let wanted = "nodeid: 2 reachable\n   LINK: 0 udp (10.77.0.1->10.77.0.2) enabled connected mtu: 1446\n   \
                      LINK: 1 udp (10.78.0.1->10.78.0.2) enabled connected mtu: 1446\n\n";
        assert_eq!(printed(|out| nodes(out, &cluster())), wanted);
        assert_eq!(
            json_nodes(&cluster())[0]["links"][1]["destination"],
            "10.78.0.2"
        );
    }

    #[test]
    fn a_brief_status_is_a_character_for_each_node() {
        let mut nodes = cluster();
        let wanted = "LINK ID 1 udp\n\taddr\t= 10.78.0.1\n\tstatus\t= n31\n";
        assert_eq!(
            printed(|out| brief(out, &nodes, &LinkFilter::new(Some("1")))),
            wanted
        );
        // Node 3 does not have the second link.
        nodes[2].status.links.pop();
        assert_eq!(
            json_brief(&nodes, &LinkFilter::new(None))[1]["status"],
            "n30"
        );
        let text = printed(|out| links(out, &nodes, &LinkFilter::new(Some("1"))));
        assert!(
            text.ends_with("\t\tnodeid:          3:\tdisconnected\n"),
            "{text}"
        );
        assert_eq!(
            json_links(&nodes, &LinkFilter::new(None))[1]["nodes"][2]["address"],
            Json::Null
        );
    }
}
