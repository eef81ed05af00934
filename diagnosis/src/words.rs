//! How nodes are written.

use std::collections::BTreeMap;

use api::LISTED_MAX;
use serde::Serialize;

use crate::problem::Nodes;

/// The names of nodes, as far as they are known.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Names {
    by_id: BTreeMap<u32, String>,
    /// All nodes of the cluster. Empty if they are not known.
    #[serde(skip)]
    all: Nodes,
}

/// So many nodes are named where a list is abbreviated.
const NAMED_MAX: usize = 3;

impl Names {
    /// These names, by node id.
    pub fn new(by_id: BTreeMap<u32, String>) -> Self {
        Self {
            by_id,
            all: Nodes::new(),
        }
    }

    pub(crate) fn of(state: &api::NodeState) -> Self {
        let named = |&node: &u32| Some((node, state.name(node)?.to_owned()));
        Self {
            by_id: state.nodes.keys().filter_map(named).collect(),
            all: state.nodes.keys().copied().collect(),
        }
    }

    /// `node 3 (gamma)`.
    pub fn label(&self, node: u32) -> String {
        self.list(&[node])
    }

    /// `node 3 (gamma)`, `nodes 1 (alpha) and 2 (beta)`. A long list is abbreviated: `all nodes but
    /// node 3 (gamma)`, `nodes 1-40 and 50-60`.
    pub fn list<'a>(&self, nodes: impl IntoIterator<Item = &'a u32>) -> String {
        let nodes: Nodes = nodes.into_iter().copied().collect();
        if nodes.len() <= LISTED_MAX {
            return api::list_nodes(nodes.iter().map(|&node| self.short(node)));
        }
        let rest = &self.all - &nodes;
        if !nodes.is_subset(&self.all) || rest.len() > NAMED_MAX {
            api::list_ids(&Vec::from_iter(nodes))
        } else if rest.is_empty() {
            "all nodes".to_owned()
        } else {
            format!("all nodes but {}", self.list(&rest))
        }
    }

    /// The list of `nodes`, in a sentence that has just named those of `named`.
    pub(crate) fn others(&self, nodes: &Nodes, named: &Nodes) -> String {
        if nodes.len() > NAMED_MAX && *nodes == &self.all - named {
            "all other nodes".to_owned()
        } else {
            self.list(nodes)
        }
    }

    /// `missing votes: node 2 (beta), and the quorum device`. `None` if no vote is missing.
    pub(crate) fn missing_votes(&self, nodes: &Nodes, lacks_device: bool) -> Option<String> {
        let mut voters = Vec::from_iter((!nodes.is_empty()).then(|| self.list(nodes)));
        voters.extend(lacks_device.then(|| "the quorum device".to_owned()));
        (!voters.is_empty()).then(|| format!("missing votes: {}", voters.join(", and ")))
    }

    /// An event with the node that has recorded it.
    pub(crate) fn quote(&self, event: &api::Event) -> String {
        self.label(event.node) + " reported: " + &self.complete(&event.text)
    }

    /// Like [`Self::add_to`], and safe to print.
    pub fn complete(&self, text: &str) -> String {
        printable(&self.add_to(text))
    }

    /// Adds the names to a sentence of a daemon, which has `node 3`, `node=3` or `nodes 1, 2 and 3`.
    pub fn add_to(&self, mut text: &str) -> String {
        let mut named = String::new();
        while let Some((before, rest)) = text.split_once("node") {
            named += before;
            // In "resets a node 5 s later", the number is no id.
            let is_any_node = named.ends_with(" a ");
            named += "node";
            text = rest;
            if is_any_node {
                continue;
            }
            if self.name_after(&["s "], &mut text, &mut named) {
                while self.name_after(&[", "], &mut text, &mut named) {}
                self.name_after(&[" and "], &mut text, &mut named);
            } else {
                self.name_after(&[" ", "="], &mut text, &mut named);
            }
        }
        named + text
    }

    /// If `text` begins with one of the separators and an id, moves both to `named`, with the name.
    fn name_after(&self, separators: &[&str], text: &mut &str, named: &mut String) -> bool {
        let Some(separator) = separators.iter().find(|it| text.starts_with(**it)) else {
            return false;
        };
        let number = &text[separator.len()..];
        let rest = number.trim_start_matches(|letter: char| letter.is_ascii_digit());
        // A range, an address, or an id that has its name already.
        let is_part = |mark| {
            let after = rest.strip_prefix(mark).unwrap_or_default();
            after.starts_with(|letter: char| letter.is_ascii_digit())
        };
        if is_part('-') || is_part('.') || rest.starts_with(" \"") {
            return false;
        }
        let Ok(node) = number[..number.len() - rest.len()].parse() else {
            return false;
        };
        let short = self.short(node);
        *text = number.strip_prefix(&short).unwrap_or(rest);
        *named += separator;
        *named += &short;
        true
    }

    fn short(&self, node: u32) -> String {
        self.by_id.get(&node).map_or_else(
            || node.to_string(),
            |name| format!("{node} ({})", printable(name)),
        )
    }
}

/// Refers to a section of a page of the guide, as the package installs it.
pub(crate) fn guide(section: &str, page: &str) -> String {
    format!("see \"{section}\" in /usr/share/doc/corosync-rs/{page}.md")
}

/// Removes control characters: texts come from other nodes, and must not inject terminal escapes.
pub fn printable(text: &str) -> String {
    text.replace(api::is_unprintable, " ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_in_a_sentence_get_their_names() {
        let names = Names::new([(3, "gamma".to_owned())].into());
        for (text, named) in [
            (
                "node 3 and 3 % to node 4",
                "node 3 (gamma) and 3 % to node 4",
            ),
            (
                "nodes 1, 3 and 4, 3 times",
                "nodes 1, 3 (gamma) and 4, 3 times",
            ),
            (
                "the node 3\x1b, a node id",
                "the node 3 (gamma) , a node id",
            ),
            ("node=3 node 3 (gamma)", "node=3 (gamma) node 3 (gamma)"),
        ] {
            assert_eq!(names.complete(text), named);
        }
        for text in ["resets a node 3 s later", "nodes 3-20", "node 3.0.0.1"] {
            assert_eq!(names.complete(text), text);
        }
    }

    #[test]
    fn long_lists_are_abbreviated() {
        let names = Names {
            by_id: [(3, "gamma".to_owned())].into(),
            all: (1..=64).collect(),
        };
        let without = |nodes: &[u32]| &names.all - &nodes.iter().copied().collect();
        assert_eq!(names.list(&without(&[])), "all nodes");
        assert_eq!(names.list(&without(&[3])), "all nodes but node 3 (gamma)");
        assert_eq!(names.list(&without(&[2, 3, 4, 5])), "nodes 1 and 6-64");
        assert_eq!(names.others(&without(&[3]), &[3].into()), "all other nodes");
    }
}
