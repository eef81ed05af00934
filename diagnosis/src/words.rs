//! How nodes are written.

use std::collections::BTreeMap;

use serde::Serialize;

/// The names of nodes, as far as they are known.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Names(pub BTreeMap<u32, String>);

impl Names {
    pub(crate) fn of(state: &api::NodeState) -> Self {
        let named = |&node: &u32| Some((node, state.name(node)?.to_owned()));
        Self(state.nodes.keys().filter_map(named).collect())
    }

    /// `node 3 (gamma)`.
    pub fn label(&self, node: u32) -> String {
        self.list(&[node])
    }

    /// `node 3 (gamma)`, `nodes 1 (alpha) and 2 (beta)`.
    pub fn list<'a>(&self, nodes: impl IntoIterator<Item = &'a u32>) -> String {
        api::list_nodes(nodes.into_iter().map(|&node| self.short(node)))
    }

    /// Adds the names to a sentence of a daemon, which mentions nodes by id.
    pub fn complete(&self, text: &str) -> String {
        let name = |part: &str| {
            let (id, rest) = part.split_at(
                part.find(|letter: char| !letter.is_ascii_digit())
                    .unwrap_or(part.len()),
            );
            id.parse()
                .map_or_else(|_| format!("node {part}"), |node| self.label(node) + rest)
        };
        let mut parts = text.split("node ");
        let first = parts.next().unwrap_or_default().to_owned();
        printable(&(first + &parts.map(name).collect::<String>()))
    }

    fn short(&self, node: u32) -> String {
        self.0.get(&node).map_or_else(
            || node.to_string(),
            |name| format!("{node} ({})", printable(name)),
        )
    }
}

/// Removes control characters: texts come from other nodes, and must not inject terminal escapes.
pub fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_in_a_sentence_get_their_names() {
        let names = Names([(3, "gamma".to_owned())].into());
        assert_eq!(
            names.complete("node 3 and node 4, this node"),
            "node 3 (gamma) and node 4, this node"
        );
        assert_eq!(
            names.complete("the node 3\x1b, a node id"),
            "the node 3 (gamma) , a node id"
        );
    }
}
