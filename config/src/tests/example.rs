//! Checks that `corosync.toml.example` is valid, and shows the real defaults.

use std::collections::BTreeMap;

use super::{EXAMPLE, good, parse};
use crate::{LogLevel, LoggingSettings};

#[test]
fn the_example_file_comes_to_the_defaults() {
    let config = parse(EXAMPLE).unwrap_or_else(|problems| panic!("{problems}"));
    let three = "[[nodelist.node]]\nnodeid = 3\nring0_addr = \"192.0.2.3\"";
    let defaults = good(three);
    assert_eq!(config.executive.ring, defaults.executive.ring);
    assert_eq!(config.logging, defaults.logging);
    assert_eq!(config.system, defaults.system);
    assert_eq!(config.ipc, defaults.ipc);
    assert_eq!(config.warnings, vec![]);
}

/// The example file with all keys and headers enabled that are commented out.
fn taken_up() -> String {
    let mut text = String::new();
    for line in EXAMPLE.lines() {
        let setting = line.strip_prefix('#').filter(|rest| !rest.starts_with(' '));
        text.push_str(setting.unwrap_or(line));
        text.push('\n');
    }
    text
}

#[test]
fn every_default_in_the_example_file_is_a_legal_value() {
    // The quorum device, which is commented out in the example, has a vote as well.
    let text = taken_up().replace("\nexpected_votes = 3\n", "\nexpected_votes = 4\n");
    // Arbiters cannot stand beside it, so their example is read alone.
    let arbiters = text
        .lines()
        .find(|line| line.starts_with("arbiters = "))
        .expect("it has the key");
    crate::arbiters::parse(arbiters.split('"').nth(1).expect("a string")).expect("a legal value");
    let text = text.replace(arbiters, "");
    let config = parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
    let defaults = good("[[nodelist.node]]\nnodeid = 3\nring0_addr = \"192.0.2.3\"\n");
    assert_eq!(config.executive.ring, defaults.executive.ring);
    assert_eq!(
        config.executive.links.heartbeat,
        defaults.executive.links.heartbeat
    );
    assert_eq!(
        config.executive.links.peer_timeout,
        defaults.executive.links.peer_timeout
    );
    let parts = config.logging.subsystems.clone();
    assert!(
        parts.into_values().eq([LogLevel::Info]),
        "a section that says what holds anyway"
    );
    assert_eq!(
        LoggingSettings {
            subsystems: BTreeMap::new(),
            ..config.logging
        },
        defaults.logging
    );
    assert_eq!(config.system, defaults.system);
}
