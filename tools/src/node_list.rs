//! Reads the node list of the configuration from cmap.

use std::collections::BTreeMap;

use corosync_client::{
    Error,
    cmap::{Client, Value},
};

/// A node of the configuration.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Node {
    /// `name`, if it is set.
    pub(crate) name: Option<String>,
    /// `ringN_addr`, by link number.
    pub(crate) addresses: BTreeMap<u32, String>,
}

impl Node {
    /// The address on the lowest link. It can be a host name.
    pub(crate) fn first_address(&self) -> Option<&str> {
        self.addresses.values().next().map(String::as_str)
    }
}

/// Nodes by nodeid.
pub(crate) type Nodes = BTreeMap<u32, Node>;

/// Reads the nodes from `nodelist.node.*`.
///
/// # Errors
/// The errors of [`Client::entries`].
pub(crate) fn nodes(cmap: &Client) -> Result<Nodes, Error> {
    Ok(collect(
        cmap.entries(PREFIX)?
            .iter()
            .map(|(key, value)| (key.as_str(), value)),
    ))
}

/// The value of a text key. `None` if the key does not exist or has another type.
///
/// # Errors
/// The errors of [`Client::get`]. A missing key is not an error.
pub(crate) fn text(cmap: &Client, key: &str) -> Result<Option<String>, Error> {
    match cmap.get(key) {
        Ok(value) => Ok(value.as_str().map(str::to_owned)),
        Err(Error::Service(corosync_client::CsError::NotExist)) => Ok(None),
        Err(error) => Err(error),
    }
}

fn collect<'a>(entries: impl Iterator<Item = (&'a str, &'a Value)>) -> Nodes {
    // Nodes by position in the list. A node without a nodeid is ignored.
    let mut positions: BTreeMap<&str, Node> = BTreeMap::new();
    let mut nodeids = BTreeMap::new();
    for (key, value) in entries {
        let Some((position, field)) = key
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split_once('.'))
        else {
            continue;
        };
        let node = positions.entry(position).or_default();
        match (field, value) {
            ("nodeid", Value::U32(nodeid)) => {
                nodeids.insert(position, *nodeid);
            }
            ("name", value) => node.name = value.as_str().map(str::to_owned),
            (field, value) => {
                let link = field
                    .strip_prefix("ring")
                    .and_then(|rest| rest.strip_suffix("_addr"));
                if let (Some(link), Some(address)) =
                    (link.and_then(|link| link.parse().ok()), value.as_str())
                {
                    node.addresses.insert(link, address.to_owned());
                }
            }
        }
    }
    positions
        .into_iter()
        .filter_map(|(position, node)| Some((*nodeids.get(position)?, node)))
        .collect()
}

const PREFIX: &str = "nodelist.node.";

#[cfg(test)]
mod tests {
    use corosync_client::cmap::Text;

    use super::*;

    fn string(text: &str) -> Value {
        Value::String(Text::new(text.to_owned()))
    }

    #[test]
    fn a_node_is_what_stands_at_its_place() {
        let entries = [
            ("nodelist.local_node_pos", Value::U32(0)),
            ("nodelist.node.0.name", string("alpha")),
            ("nodelist.node.0.nodeid", Value::U32(7)),
            ("nodelist.node.0.ring0_addr", string("10.0.0.7")),
            ("nodelist.node.0.ring1_addr", string("10.1.0.7")),
            ("nodelist.node.1.ring0_addr", string("10.0.0.9")),
            ("nodelist.node.10.nodeid", Value::U32(3)),
        ];
        let nodes = collect(entries.iter().map(|(key, value)| (*key, value)));
        let addresses = BTreeMap::from([(0, "10.0.0.7".to_owned()), (1, "10.1.0.7".to_owned())]);
        let alpha = Node {
            name: Some("alpha".to_owned()),
            addresses,
        };
        assert_eq!(nodes, Nodes::from([(3, Node::default()), (7, alpha)]));
    }
}
