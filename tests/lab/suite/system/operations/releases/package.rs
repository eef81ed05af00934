//! The package replaces that of the last release under a running daemon, and the other way round.

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use lab::{
    containers::Containers,
    sandbox::{self, Need, Outcome, Test},
    system_tests,
};

pub(super) fn tests() -> Vec<Test> {
    system_tests![
        [Need::Machines(&[])] an_upgrade_and_a_downgrade_disturb_no_client_and_no_command_of_the_unit,
    ]
}

fn an_upgrade_and_a_downgrade_disturb_no_client_and_no_command_of_the_unit() -> Outcome {
    let Some(daemon) = env::var_os("OTHER_DAEMON") else {
        return Outcome::Skipped("it needs a second build: see tests/run upgrade".to_owned());
    };
    let machine = Containers::boot(1, 1, &[]);
    machine.copy(&package_of(daemon.as_ref()), 1, "/opt/last.deb");
    machine.copy(&sandbox::example("quorum"), 1, "/opt/client");
    machine.run(
        1,
        "chmod +x /opt/client && dpkg --install /opt/last.deb && corosync-select corosync-rs &&
         corosyncctl init one 127.0.0.1",
    );
    for (token, package) in [(2000, "ours"), (2001, "last")] {
        // One client of Debian's libraries and one of ours.
        machine.run(
            1,
            &format!(
                "systemd-run --unit ours-{token} /opt/client &&
                 systemd-run --unit libqb-{token} stdbuf -oL corosync-cmapctl.distrib -t runtime.config."
            ),
        );
        machine.wait(1, &format!("journalctl -u ours-{token} | grep ': go'"));
        let daemon = machine.run(1, PID);

        machine.run(1, &format!("dpkg --install /opt/{package}.deb"));
        machine.run(
            1,
            "corosync-quorumtool.distrib -s && systemctl reload corosync",
        );
        machine.run(1, &format!("corosyncctl config set totem.token {token}"));
        machine.wait(1, &format!("journalctl -u libqb-{token} | grep {token}"));
        machine.run(1, &format!("systemctl is-active ours-{token}"));
        assert_eq!(machine.run(1, PID), daemon);

        // The command that stops the old daemon runs in the sandbox of the new unit.
        machine.run(1, "systemctl stop corosync");
        machine.wait(
            1,
            &format!("journalctl _PID={daemon} | grep 'shutdown requested by a client'"),
        );
        machine.run(
            1,
            "systemctl start corosync && corosync-quorumtool.distrib -s",
        );
    }
    Outcome::Holds
}

/// Builds the package around a daemon from `tests/build-revision`, whose directory has the name of
/// its commit. Programs that are not in that directory are the present ones.
fn package_of(daemon: &Path) -> PathBuf {
    const BUILD: &str = r#"
        mkdir source && git -C "$1" archive "$2" | tar --extract --directory source
        DEB_BUILD_OPTIONS=noautodbgsym DPKG_DEB_COMPRESSOR_TYPE=none source/packaging/build --binaries "$PWD" --output "$PWD" deb"#;
    let directory = sandbox::root().join("last-release");
    fs::create_dir(&directory).expect("create a directory");
    for name in ["corosync", "corosyncctl", "corosync-arbiter", "libevs.a"] {
        let older = Some(daemon.with_file_name(name)).filter(|path| path.exists());
        let program = older.unwrap_or_else(|| sandbox::target_dir().join(name));
        symlink(program, directory.join(name)).expect("create a link");
    }
    let commit = daemon.parent().and_then(Path::file_name);
    let mut command = Command::new("sh");
    command
        .args([
            "-ec",
            BUILD,
            "sh",
            concat!(env!("CARGO_MANIFEST_DIR"), "/../.."),
        ])
        .arg(commit.expect("the daemon is in a directory"));
    sandbox::run(command.current_dir(directory)).trim().into()
}

const PID: &str = "systemctl show --property MainPID --value corosync";
