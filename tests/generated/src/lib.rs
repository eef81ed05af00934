//! Generates the manual page of `corosync.toml` from the table of keys, and checks that
//! the repository has the result. `UPDATE=1 cargo test -p generated` writes the file.

#![cfg(test)]

mod manual;

use std::{fs, path::PathBuf};

use config::keys;

use self::manual::manual;

/// Compares a file of the repository with the generated text; `UPDATE=1` writes it.
fn compare(file: &str, wanted: &str) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(file);
    if std::env::var_os("UPDATE").is_some() {
        fs::create_dir_all(path.parent().expect("it has a directory"))
            .expect("the repository can be written");
        fs::write(&path, wanted).expect("the repository can be written");
    }
    let found = fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == wanted,
        "{file} is out of date; run: UPDATE=1 cargo test -p generated"
    );
}

#[test]
fn the_manual_page_is_up_to_date() {
    compare("packaging/man/corosync.toml.5", &manual());
}

#[test]
fn the_manual_names_every_key() {
    let manual = manual();
    for section in keys::ROOT.all() {
        for key in section.keys {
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
