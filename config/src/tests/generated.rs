//! Checks that the files generated from the table of keys are up to date, and that the example is valid.

use std::{collections::BTreeMap, fs, path::PathBuf};

use super::{good, parse};
use crate::{LogLevel, LoggingSettings, example::example, keys, manual::manual};

/// Compares a file of the repository with the generated text; `UPDATE=1` writes it.
fn compare(file: &str, wanted: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("..")
        .join(file);
    if std::env::var_os("UPDATE").is_some() {
        fs::create_dir_all(path.parent().expect("it has a directory"))
            .expect("the repository can be written");
        fs::write(&path, wanted).expect("the repository can be written");
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == wanted,
        "{file} is out of date; run: UPDATE=1 cargo test -p config generated"
    );
}

#[test]
fn the_example_file_is_up_to_date() {
    compare("corosync.toml.example", &example());
}

#[test]
fn the_manual_page_is_up_to_date() {
    compare("packaging/man/corosync.toml.5", &manual());
}

#[test]
fn the_example_file_comes_to_the_defaults() {
    let config = parse(&example()).unwrap_or_else(|problems| panic!("{problems}"));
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
    for line in example().lines() {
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

#[test]
fn the_example_file_and_the_manual_name_every_key() {
    let (example, manual) = (taken_up(), manual());
    for section in keys::ROOT.all() {
        for key in section.keys {
            if key.support == keys::Support::Now {
                assert!(
                    example.contains(&format!("\n{} = ", key.name)),
                    "{} is not in the example",
                    key.name
                );
            }
            assert!(
                manual.contains(key.name),
                "{} is not in the manual",
                key.name
            );
        }
    }
}

#[test]
fn no_line_of_the_manual_is_taken_for_a_request() {
    for line in manual()
        .lines()
        .filter(|line| line.starts_with(['.', '\'']))
    {
        let request = line.split_whitespace().next().unwrap_or_default();
        let known = [
            ".TH", ".SH", ".I", ".B", ".BR", ".PP", ".TP", ".nf", ".fi", ".\\\"",
        ];
        assert!(known.contains(&request), "{line}");
    }
}
