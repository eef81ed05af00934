//! The configuration file. The result is either settings or a message with the place of the error.

use crate::text;

/// Parses arbitrary text.
pub fn run(bytes: &[u8]) {
    let syntax = text::Syntax {
        file: "corosync.toml",
        nodes: NODES,
        parse: crate::config_host::parse,
    };
    text::run(bytes, syntax, survives);
}

fn survives(text: &str) {
    match crate::config_host::parse(text) {
        Ok(config) => {
            let executive = config.executive;
            assert_eq!(executive.links.check(), Ok(()), "settings that cannot be");
            assert_eq!(executive.ring.node, executive.links.node);
        }
        Err(problems) => {
            assert!(
                problems.iter().next().is_some(),
                "refused without a message"
            );
            assert!(!problems.to_string().is_empty());
        }
    }
}

/// A list of two nodes. The first one is this node.
pub const NODES: &str = "\
[[nodelist.node]]
nodeid = 1
name = \"alpha\"
ring0_addr = \"192.0.2.1\"
[[nodelist.node]]
nodeid = 2
name = \"beta\"
ring0_addr = \"192.0.2.2\"
";
