//! `corosyncctl init` in a directory of its own.

use std::{fs, path::Path};

use serde_json::Value;

use crate::{daemon::outcome, running::start};

/// The exit status and the standard output.
fn init(directory: &Path, line: &str) -> (i32, String) {
    let directory = directory.to_str().expect("it is text");
    let mut arguments = vec!["init", "--directory", directory];
    arguments.extend(line.split(' '));
    let tool = start(env!("CARGO_BIN_EXE_corosyncctl"), &arguments);
    let (status, text, _) = outcome(&tool.wait_with_output().expect("our child"));
    (status, text)
}

#[test]
fn a_second_init_changes_nothing_and_fails_only_if_something_differs() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let json = |line: &str| {
        let (status, text) = init(directory.path(), &format!("{line} --json"));
        (status, serde_json::from_str::<Value>(&text).expect("JSON"))
    };
    let files = || ["corosync.toml", "authkey"].map(|it| fs::read(directory.path().join(it)).ok());
    let first = "shop 127.0.0.1 127.0.0.2 --node-name alpha";
    assert_eq!(json(first).1["outcome"], "applied");
    let before = files();

    for same in [first, "shop 127.0.0.1", "shop"] {
        let (status, value) = json(same);
        assert_eq!((status, &value["outcome"]), (0, &"unchanged".into()));
    }
    for (other, difference) in [
        ("mail", r#"is "shop", not "mail""#),
        ("shop --node-name beta", r#"is "alpha", not "beta""#),
        (
            "shop 127.0.0.2 127.0.0.1",
            "at 127.0.0.1 and 127.0.0.2, not",
        ),
        ("shop 127.0.0.1 127.0.0.2 127.0.0.3", "and 127.0.0.3"),
    ] {
        let (status, value) = json(other);
        assert_eq!((status, &value["code"]), (8, &"conflict".into()));
        let error = value["error"].as_str().expect("a text");
        assert!(error.contains(difference), "{error}");
    }
    assert_eq!(files(), before);

    fs::remove_file(directory.path().join("authkey")).expect("the directory is ours");
    assert_eq!(json(first).1["code"], "conflict");
    // A run that was interrupted has written at most the key.
    fs::rename(
        directory.path().join("corosync.toml"),
        directory.path().join("authkey"),
    )
    .expect("the directory is ours");
    assert_eq!(json(first).1["outcome"], "applied");
}

#[test]
fn the_command_to_paste_quotes_its_path() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let odd = directory.path().join("a b; $c");
    let (_, text) = init(&odd, "shop 127.0.0.1");
    let command = format!("`corosync -c '{}/corosync.toml'`", odd.display());
    assert!(text.contains(&command), "{text}");
}
