//! Output and exit status of the binary when it does not run a node.

use std::{
    fs::{self, File},
    io::{Read as _, Write as _},
    os::{
        fd::{FromRawFd as _, OwnedFd},
        unix::fs::PermissionsExt,
    },
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    ptr,
};

use rustix::termios::{LocalModes, tcgetattr};

fn corosync(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_corosync"));
    command
        .args(arguments)
        .env_remove("COROSYNC_MAIN_CONFIG_FILE")
        .output()
        .expect("it runs")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A configuration of one node on loopback, with `more` at its end.
fn configuration(directory: &Path, more: &str) -> PathBuf {
    let key = directory.join("authkey");
    fs::write(&key, [7; 256]).expect("written");
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).expect("changed");
    let file = directory.join("corosync.toml");
    let text = format!(
        "[totem]\nkeyfile = \"authkey\"\n[[nodelist.node]]\nnodeid = 1\nring0_addr = \"127.0.0.1\"\n{more}"
    );
    fs::write(&file, text).expect("written");
    file
}

#[test]
fn a_good_configuration_passes_the_check_and_gets_its_timeouts_printed() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = configuration(directory.path(), "");
    let output = corosync(&["-t", "-c", &file.to_string_lossy()]);
    assert_eq!(text(&output.stderr), "");
    assert!(
        text(&output.stdout).contains("stays a member for 7.9 s, and failover starts within 8.1 s")
    );
    assert_eq!(output.status.code(), Some(0));
}

#[test]
fn a_broken_configuration_ends_with_8_and_every_fault_with_its_place() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let broken = "[[nodelist.node]]\nnodeid = 1\nring0_addr = \"127.0.0.2\"\n[totm]\nx = 1\n[logging]\nlevel = \"loud\"\n";
    let file = configuration(directory.path(), broken);
    for arguments in [&["-t", "-c"][..], &["-f", "-c"]] {
        let output = corosync(&[arguments, &[&file.to_string_lossy()]].concat());
        let said = text(&output.stderr);
        assert_eq!(output.status.code(), Some(8), "{said}");
        for (line, fault) in [(7, "nodeid"), (9, "totm"), (12, "level")] {
            let place = format!("corosync.toml:{line}:");
            assert!(
                said.lines()
                    .any(|said| said.contains(&place) && said.contains(fault)),
                "{fault}: {said}"
            );
        }
    }
}

#[test]
fn the_environment_names_the_configuration_unless_the_command_line_does() {
    let run = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_corosync"));
        command
            .env("COROSYNC_MAIN_CONFIG_FILE", "/nonexistent/one.toml")
            .args(arguments);
        text(&command.output().expect("it runs").stderr)
    };
    assert!(run(&["-t"]).starts_with("/nonexistent/one.toml:1:1: "));
    assert!(run(&["-t", "-c", "/nonexistent/two.toml"]).starts_with("/nonexistent/two.toml:1:1: "));
}

#[test]
fn an_invitation_on_the_command_line_is_refused_and_not_repeated() {
    let refused = corosync(&["join", "--directory", "/proc/nonexistent", "afpfwyu4"]);
    let said = text(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1));
    assert!(
        said.contains("corosyncctl node revoke") && !said.contains("afpfwyu4"),
        "{said}"
    );
}

#[test]
fn a_terminal_does_not_show_the_invitation() {
    const PROMPT: &[u8] = b"Invitation (input is hidden): ";
    let (mut master, mut slave) = (0, 0);
    // SAFETY: both pointers are valid, and the other three may be null.
    let opened = unsafe {
        libc::openpty(
            &mut master,
            &mut slave,
            ptr::null_mut(),
            ptr::null(),
            ptr::null(),
        )
    };
    assert_eq!(opened, 0);
    // SAFETY: the descriptors are new, and nothing else owns them.
    let (mut keyboard, terminal) =
        unsafe { (File::from_raw_fd(master), OwnedFd::from_raw_fd(slave)) };
    let echoes = || {
        tcgetattr(&terminal)
            .expect("a terminal")
            .local_modes
            .contains(LocalModes::ECHO)
    };

    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = Command::new(env!("CARGO_BIN_EXE_corosync"));
    command
        .args(["join", "--directory"])
        .arg(directory.path())
        .stderr(Stdio::piped());
    let mut join = command
        .stdin(terminal.try_clone().expect("a descriptor"))
        .spawn()
        .expect("it runs");
    let mut prompt = [0; PROMPT.len()];
    join.stderr
        .as_mut()
        .expect("piped")
        .read_exact(&mut prompt)
        .expect("a prompt");
    let echoes_input = echoes();
    keyboard.write_all(b"mistyped\n").expect("typed");
    let said = text(&join.wait_with_output().expect("it ends").stderr);
    assert_eq!((&prompt[..], echoes_input, echoes()), (PROMPT, false, true));
    assert!(
        said.contains("incomplete or has a mistake") && !said.contains("mistyped"),
        "{said}"
    );
}

#[test]
fn the_help_explains_every_option_and_exit_status() {
    let help = corosync(&["--help"]);
    assert_eq!(help.status.code(), Some(0));
    let help = text(&help.stdout);
    let options = ["-f", "-c", "-l", "-t", "-v"];
    let explained = [
        "background",
        "COROSYNC_MAIN_CONFIG_FILE",
        "Exit status:",
        "  8 ",
        "  30 ",
    ];
    for word in options.into_iter().chain(explained) {
        assert!(help.contains(word), "{word}: {help}");
    }
    assert_eq!(corosync(&["--no-such-option"]).status.code(), Some(2));
}

#[test]
fn the_version_is_printed_as_tools_look_for_it() {
    let version = corosync(&["-v"]);
    assert_eq!(version.status.code(), Some(0));
    assert!(text(&version.stdout).starts_with("Corosync Cluster Engine, version '3."));
}
