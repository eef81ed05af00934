//! The manual pages against the tools' own help.

use std::{fs, path::Path, process::Command};

/// Each tool's program and its manual page.
const TOOLS: [(&str, &str); 6] = [
    (env!("CARGO_BIN_EXE_corosync-keygen"), "corosync-keygen.8"),
    (env!("CARGO_BIN_EXE_corosync-cpgtool"), "corosync-cpgtool.8"),
    (env!("CARGO_BIN_EXE_corosync-cmapctl"), "corosync-cmapctl.8"),
    (env!("CARGO_BIN_EXE_corosync-cfgtool"), "corosync-cfgtool.8"),
    (
        env!("CARGO_BIN_EXE_corosync-quorumtool"),
        "corosync-quorumtool.8",
    ),
    (env!("CARGO_BIN_EXE_corosyncctl"), "corosyncctl.8"),
];

#[test]
fn every_option_and_command_of_a_tool_is_in_its_manual_page() {
    let mut missing = Vec::new();
    for (program, page) in TOOLS {
        let path = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../packaging/man")
            .join(page);
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{page}: {error}"));
        let text = text.replace('\\', "");
        for name in names(program) {
            if !text.contains(&name) {
                missing.push(format!("{page} lacks {name}"));
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

/// The options and commands at the beginnings of the help's lines.
fn names(program: &str) -> Vec<String> {
    let output = Command::new(program)
        .arg("--help")
        .output()
        .expect("run a tool");
    let text = String::from_utf8_lossy(&output.stdout).into_owned()
        + &String::from_utf8_lossy(&output.stderr);
    let mut names = Vec::new();
    let mut in_commands = false;
    for line in text.lines() {
        if !line.starts_with(' ') {
            in_commands = [
                "Inspect:",
                "Configure:",
                "Maintain:",
                "Install and migrate:",
            ]
            .contains(&line);
        } else if in_commands {
            names.extend(
                line.split_whitespace()
                    .next()
                    .filter(|name| *name != "help")
                    .map(str::to_owned),
            );
        } else if line.trim_start().starts_with('-') {
            let words = line
                .split_whitespace()
                .take_while(|word| word.starts_with('-'));
            names.extend(words.map(|word| word.trim_end_matches(',').to_owned()));
        }
    }
    names.retain(|name| !["-h", "--help", "-V", "--version"].contains(&name.as_str()));
    assert!(!names.is_empty(), "{program} --help: {text}");
    names
}
