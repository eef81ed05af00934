//! How nodes and times are written.

use std::collections::BTreeMap;

use serde::Serialize;

/// The names of nodes, as far as they are known.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
pub struct Names(pub BTreeMap<u32, String>);

impl Names {
    /// `node 3 (gamma)`.
    pub fn label(&self, node: u32) -> String {
        self.list(&[node])
    }

    /// `node 3 (gamma)`, `nodes 1 (alpha) and 2 (beta)`.
    pub fn list<'a>(&self, nodes: impl IntoIterator<Item = &'a u32>) -> String {
        match nodes
            .into_iter()
            .map(|&node| self.short(node))
            .collect::<Vec<_>>()
            .as_slice()
        {
            [] => "no node".to_owned(),
            [node] => format!("node {node}"),
            [others @ .., last] => format!("nodes {} and {last}", others.join(", ")),
        }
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

/// A time span in the two largest units that matter.
pub fn duration(milliseconds: i64) -> String {
    let seconds = milliseconds / 1_000;
    match seconds {
        ..10 => format!("{seconds}.{} s", milliseconds % 1_000 / 100),
        10..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min {} s", seconds / 60, seconds % 60),
        7_200..172_800 => format!("{} h {} min", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{} days", seconds / 86_400),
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

    #[test]
    fn durations_have_units_that_fit() {
        let shown = [700, 12_345, 303_000, 7_800_000, 400_000_000].map(duration);
        assert_eq!(
            shown,
            ["0.7 s", "12 s", "5 min 3 s", "2 h 10 min", "4 days"]
        );
    }
}
