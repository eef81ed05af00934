//! What all tools have in common as programs.

use std::{
    io,
    os::unix::fs::symlink,
    process::{Command, Output},
};

use crate::daemon::outcome;

#[test]
fn a_reader_that_closes_the_pipe_early_is_no_failure() {
    let calls: [(&str, &[&str]); 7] = [
        (env!("CARGO_BIN_EXE_corosyncctl"), &["completions", "bash"]),
        (env!("CARGO_BIN_EXE_corosyncctl"), &["--help"]),
        (env!("CARGO_BIN_EXE_corosync-quorumtool"), &["-V"]),
        (env!("CARGO_BIN_EXE_corosync-cfgtool"), &[]),
        (env!("CARGO_BIN_EXE_corosync-cmapctl"), &["--help"]),
        (env!("CARGO_BIN_EXE_corosync-cpgtool"), &["--version"]),
        (env!("CARGO_BIN_EXE_corosync-keygen"), &["--help"]),
    ];
    for (program, arguments) in calls {
        let (reader, writer) = io::pipe().expect("a pipe");
        drop(reader);
        let output = Command::new(program)
            .args(arguments)
            .stdout(writer)
            .output()
            .expect("run a tool");
        let Output { status, stderr, .. } = output;
        let said = String::from_utf8_lossy(&stderr);
        assert_eq!(
            (status.code(), said.as_ref()),
            (Some(0), ""),
            "{program} {arguments:?}"
        );
    }
}

#[test]
fn corosyncctl_acts_as_the_tool_whose_name_it_is_called_by() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for name in [
        "corosync-cfgtool",
        "corosync-cmapctl",
        "corosync-cpgtool",
        "corosync-keygen",
        "corosync-quorumtool",
    ] {
        let link = directory.path().join(name);
        symlink(env!("CARGO_BIN_EXE_corosyncctl"), &link).expect("the directory is ours");
        let (code, text, _) = outcome(
            &Command::new(link)
                .arg("--help")
                .output()
                .expect("run a tool"),
        );
        assert!(
            code == 0 && text.contains(&format!("Usage: {name} ")),
            "{text}"
        );
    }
}
