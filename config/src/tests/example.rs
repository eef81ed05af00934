//! Checks that `corosync.toml.example` and the examples in the table of keys are valid.

use std::collections::BTreeMap;

use super::{EXAMPLE, good, parse};
use crate::{
    LogLevel, LoggingSettings,
    keys::{ROOT, Support},
};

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

#[test]
fn the_keys_that_it_comments_out_can_be_enabled() {
    let mut text = String::new();
    for line in EXAMPLE.lines() {
        let setting = line.strip_prefix('#').filter(|rest| !rest.starts_with(' '));
        text.push_str(setting.unwrap_or(line));
        text.push('\n');
    }
    let config = parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
    assert_eq!(config.warnings, vec![]);
}

/// A file of three nodes that sets each key to its default or, if it has none, to its example.
fn all_keys() -> String {
    let mut text = String::new();
    for section in ROOT.all() {
        let keys = section
            .keys
            .iter()
            .filter(|key| key.support == Support::Now);
        let lines: String = keys
            .map(|key| format!("{} = {}\n", key.name, key.example()))
            .collect();
        if section.support == Support::Now && !lines.is_empty() {
            text += &format!("{}\n{lines}", section.header());
        }
    }
    for node in 2..=3 {
        text += &format!("[[nodelist.node]]\nnodeid = {node}\nring0_addr = \"192.0.2.{node}\"\n");
    }
    text
}

#[test]
fn every_default_in_the_table_is_a_legal_value() {
    // The quorum device has a vote as well.
    let text = all_keys().replace("\nexpected_votes = 3\n", "\nexpected_votes = 4\n");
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
