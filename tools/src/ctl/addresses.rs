//! Compares the addresses on a command line with those that a node has.

use std::net::{IpAddr, ToSocketAddrs as _};

/// Whether these addresses or host names are those of a node's first links. As for `node move`,
/// further links do not count.
pub(super) fn are_those_of(given: &[String], node: &[IpAddr]) -> bool {
    let is_same = |(text, own): (&String, &IpAddr)| {
        let mut resolved = (text.as_str(), 0).to_socket_addrs().into_iter().flatten();
        resolved.any(|address| address.ip() == *own)
    };
    given.len() <= node.len() && given.iter().zip(node).all(is_same)
}
