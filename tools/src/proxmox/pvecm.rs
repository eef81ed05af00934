//! What pvecm requires of `corosync.conf`, beyond what the daemons do. It adds no node to a cluster
//! whose file breaks one of these rules.

use std::collections::BTreeSet;

use config::edit::ConfigText;

/// Why pvecm would reject this text, with the most basic reason first.
pub(super) fn objections(text: &ConfigText) -> Vec<String> {
    let interfaces = match interfaces(text.as_str()) {
        Ok(interfaces) => interfaces,
        Err(line) => {
            return vec![format!(
                "pvecm could not read the line {line:?}: it needs a space after each colon and \
                 before each brace, none inside a value, and no repeated section except node and \
                 interface"
            )];
        }
    };
    let nodes = text.nodes();
    let mut objections = Vec::new();
    for link in 0..=7 {
        let has_section = interfaces.contains(link.to_string().as_str());
        let is_used = nodes.iter().any(|node| node.addresses.contains_key(&link));
        if has_section && !is_used {
            objections.push(format!(
                "pvecm rejects the section interface with linknumber {link}, because no node has \
                 a ring{link}_addr"
            ));
        }
        // A file without any such section is accepted.
        if is_used && !has_section && !interfaces.is_empty() {
            objections.push(format!(
                "pvecm needs a section interface with `linknumber: {link}` in totem, because the \
                 nodes have a ring{link}_addr"
            ));
        }
        for node in &nodes {
            if is_used && !node.addresses.contains_key(&link) {
                let name = node.name.as_deref().unwrap_or("one of them");
                objections.push(format!(
                    "pvecm needs a ring{link}_addr on all nodes or on none, but {name} has none"
                ));
            }
        }
    }
    objections
}

/// The link numbers of the sections `interface` as they are written, and "" for a section without
/// one. The error is the first line that pvecm would misread: it splits the file at white space,
/// and keeps sections by name.
fn interfaces(text: &str) -> Result<BTreeSet<&str>, &str> {
    // For each open section, the names of the sections in it.
    let mut open = vec![BTreeSet::new()];
    let mut numbers = Vec::new();
    for line in text.lines().map(str::trim) {
        let statement = line.split('#').next().unwrap_or_default();
        let is_readable = match statement.split_whitespace().collect::<Vec<_>>()[..] {
            [] => true,
            ["}"] => open.pop().is_some(),
            [name, "{"] => {
                let is_new = open.last_mut().is_some_and(|names| names.insert(name));
                open.push(BTreeSet::new());
                numbers.extend((name == "interface").then_some(""));
                is_new || matches!(name, "node" | "interface")
            }
            [key, value] => {
                if let ("linknumber:" | "ringnumber:", Some(last)) = (key, numbers.last_mut()) {
                    *last = value;
                }
                key.ends_with(':')
            }
            _ => false,
        };
        if !is_readable {
            return Err(line);
        }
    }
    Ok(numbers.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn lines_that_pvecm_would_misread_are_found() {
        let good = "# a b c\nnodelist {\nnode {\nname: a # first\n}\n\nnode {\n}\n}\ntotem {\n";
        assert_eq!(interfaces(good).err(), None);
        for line in [
            "name: a b",
            "token:5",
            "token : 5",
            "interface{",
            "name: #1",
        ] {
            assert_eq!(interfaces(&format!("{good}  {line}\n")).err(), Some(line));
        }
        let twice = format!("{good}}}\ntotem {{\n");
        assert_eq!(interfaces(&twice).err(), Some("totem {"));
    }

    #[test]
    fn each_link_needs_all_nodes_and_its_section_unless_no_link_has_one() {
        let first = |a: &[u8], b: &[u8], sections: &[&str]| {
            let node = |name, links: &[u8]| {
                let line = |link| format!("ring{link}_addr: {name}{link}\n");
                let lines: String = links.iter().map(line).collect();
                format!("node {{\nname: {name}\n{lines}}}\n")
            };
            let section = |line| format!("interface {{\n{line}\n}}\n");
            let sections: String = sections.iter().map(section).collect();
            let nodes = node("a", a) + &node("b", b);
            let text = format!("nodelist {{\n{nodes}}}\ntotem {{\n{sections}}}\n");
            let text = ConfigText::new(&text, Path::new("corosync.conf")).unwrap();
            objections(&text).into_iter().next()
        };
        let [zero, one] = ["linknumber: 0", "linknumber: 1"];
        assert_eq!(first(&[0, 1], &[0, 1], &[]), None);
        assert_eq!(first(&[0, 1], &[0, 1], &["ringnumber: 0", one]), None);
        assert_eq!(first(&[1], &[1], &[one]), None);
        for (found, expected) in [
            (first(&[0, 1], &[0, 1], &[zero]), "`linknumber: 1`"),
            (first(&[0], &[0], &["mcastport: 5500"]), "`linknumber: 0`"),
            (first(&[1], &[1], &[zero, one]), "no node has a ring0_addr"),
            (first(&[0, 1], &[0], &[zero, one]), "but b has none"),
            (first(&[0], &[0, 7], &[]), "but a has none"),
        ] {
            let found = found.unwrap_or_default();
            assert!(found.contains(expected), "{expected}: {found}");
        }
    }
}
