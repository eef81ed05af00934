//! The configuration file in corosync's own syntax. The result is either settings or a message with
//! the place of the error. A conversion to TOML must keep all settings.

use config::{Config, convert};

use crate::text;

/// Parses arbitrary text.
pub fn run(bytes: &[u8]) {
    let syntax = text::Syntax {
        file: "corosync.conf",
        nodes: NODES,
        parse: crate::config_host::parse_conf,
    };
    text::run(bytes, syntax, survives);
}

fn survives(text: &str) {
    let converted = convert::convert(text, "corosync.conf");
    match crate::config_host::parse_conf(text) {
        Ok(config) => {
            assert_eq!(
                config.executive.links.check(),
                Ok(()),
                "settings that cannot be"
            );
            let converted = converted.expect("what is good can be converted");
            let again =
                crate::config_host::parse(&converted.text).expect("it is as good as before");
            assert_eq!(
                settings(&config),
                settings(&again),
                "a conversion changes a setting"
            );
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

/// All settings that a node uses.
fn settings(config: &Config) -> String {
    let Config {
        executive,
        cluster,
        device_model,
        ipc,
        logging,
        system,
        ..
    } = config;
    format!("{executive:?} {cluster:?} {device_model:?} {ipc:?} {logging:?} {system:?}")
}

/// A list of two nodes. The first one is this node.
const NODES: &str = "\
nodelist {
  node {
    nodeid: 1
    name: alpha
    ring0_addr: 192.0.2.1
  }
  node {
    nodeid: 2
    name: beta
    ring0_addr: 192.0.2.2
  }
}
";
