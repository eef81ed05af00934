//! Addresses of the nodes and state of the links to them, for requests that are answered from local
//! data.

use std::{collections::BTreeMap, net::IpAddr};

use ipc::message::{
    CsError,
    cfg::{Interface, LinkStatus, NodeStatus},
};
use protocol::{
    NodeId,
    links::{Addresses, LinkId, LinkSettings},
};

/// All configured nodes, as this node sees them.
#[derive(Debug)]
pub(super) struct NodeTable {
    node: NodeId,
    addresses: Addresses,
    peers: BTreeMap<NodeId, PeerLinks>,
}

/// The links to another node of the configuration.
type PeerLinks = BTreeMap<LinkId, LinkState>;

#[derive(Clone, Copy, Debug)]
struct LinkState {
    address: IpAddr,
    /// The largest frame that the link carries, in bytes; `None` while it is not connected.
    frame_bytes: Option<u32>,
}

/// The MTU that knet reports for a node's link to itself.
const LOOPBACK_MTU: u32 = 65_535;

impl NodeTable {
    /// The local node, reached at `addresses`, and its peers. All links start as disconnected.
    pub(super) fn new(addresses: &Addresses, links: &LinkSettings) -> Self {
        let peer = |addresses: &Addresses| {
            let link = |(link, address): (_, std::net::SocketAddr)| {
                (
                    link,
                    LinkState {
                        address: address.ip(),
                        frame_bytes: None,
                    },
                )
            };
            addresses.iter().map(link).collect()
        };
        Self {
            node: links.node,
            addresses: addresses.clone(),
            peers: links
                .peers
                .iter()
                .map(|other| (other.node, peer(&other.addresses)))
                .collect(),
        }
    }

    /// The local node.
    pub(super) fn node(&self) -> NodeId {
        self.node
    }

    /// Replaces the list of nodes. A link keeps its state until the links report another one.
    pub(super) fn reconfigure(&mut self, addresses: &Addresses, links: &LinkSettings) {
        let before = std::mem::replace(self, Self::new(addresses, links));
        for (node, peer) in before.peers {
            let Some(now) = self.peers.get_mut(&node) else {
                continue;
            };
            for (link, state) in peer {
                if let Some(now) = now.get_mut(&link) {
                    now.frame_bytes = state.frame_bytes;
                }
            }
        }
    }

    /// Records the state of a link: the largest frame that it carries, or that it is not connected.
    pub(super) fn handle_link(&mut self, node: NodeId, link: LinkId, frame_bytes: Option<usize>) {
        if let Some(link) = self
            .peers
            .get_mut(&node)
            .and_then(|peer| peer.get_mut(&link))
        {
            link.frame_bytes = frame_bytes.map(|bytes| u32::try_from(bytes).unwrap_or(u32::MAX));
        }
    }

    /// The addresses of a node. 0 stands for the local node.
    pub(super) fn addresses(&self, nodeid: u32) -> Result<Vec<IpAddr>, CsError> {
        match NodeId::new(nodeid).filter(|node| *node != self.node) {
            None => Ok(self
                .addresses
                .iter()
                .map(|(_, address)| address.ip())
                .collect()),
            Some(node) => {
                let peer = self.peers.get(&node).ok_or(CsError::NotExist)?;
                Ok(peer.values().map(|link| link.address).collect())
            }
        }
    }

    /// Status of the links that this node has.
    pub(super) fn interfaces(&self) -> Vec<Interface> {
        let interface = |(link, address): (LinkId, std::net::SocketAddr)| {
            let status = |peer: &PeerLinks| match peer.get(&link) {
                // corosync's digits: bit 0 is "enabled", bit 1 is "connected".
                Some(LinkState {
                    frame_bytes: Some(_),
                    ..
                }) => '3',
                Some(_) => '1',
                // The node does not have this link.
                None => 'd',
            };
            let mut nodes: BTreeMap<NodeId, char> = self
                .peers
                .iter()
                .map(|(&node, peer)| (node, status(peer)))
                .collect();
            nodes.insert(self.node, 'n');
            Interface {
                name: format!("{link} {}", address.ip()),
                status: nodes.into_values().collect(),
            }
        };
        self.addresses.iter().map(interface).collect()
    }

    /// Status of the links to a node. Links that only one of the two nodes has are left out.
    pub(super) fn status(&self, nodeid: u32, version: u32) -> Result<NodeStatus, CsError> {
        if version != NodeStatus::VERSION {
            return Err(CsError::NotSupported);
        }
        let node = NodeId::new(nodeid).ok_or(CsError::FailedOperation)?;
        let own;
        let peer = if node == self.node {
            let link = |(link, address): (_, std::net::SocketAddr)| {
                (
                    link,
                    LinkState {
                        address: address.ip(),
                        frame_bytes: Some(LOOPBACK_MTU),
                    },
                )
            };
            own = self.addresses.iter().map(link).collect();
            &own
        } else {
            self.peers.get(&node).ok_or(CsError::FailedOperation)?
        };
        let status = |link: LinkId| {
            let LinkState {
                address,
                frame_bytes,
            } = *peer.get(&link)?;
            let source = self.addresses.on(link)?.ip();
            // The MTU is unknown before the link is connected.
            let connected = frame_bytes.is_some();
            let mtu = frame_bytes.unwrap_or_default();
            Some(LinkStatus {
                connected,
                mtu,
                source,
                destination: address,
            })
        };
        let last = peer
            .keys()
            .last()
            .map_or(0, |link| usize::from(link.get()) + 1);
        Ok(NodeStatus {
            nodeid,
            reachable: peer.values().any(|link| link.frame_bytes.is_some()),
            links: LinkId::all().take(last).map(status).collect(),
        })
    }
}
