//! The programs and clients without root, under a filter that refuses what Linux 6.1 lacks.
//! `tests/guests/kernels` runs the same script on real kernels.

use std::{
    env,
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt as _, symlink},
    process::Command,
};

use lab::{EvsLibrary, compile, sandbox, system_tests};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::{CCompiler, OtherUsers};
    system_tests![[CCompiler, OtherUsers] the_programs_and_clients_run_without_root]
}

fn the_programs_and_clients_run_without_root() {
    // The user may not be allowed to enter the build directory.
    let directory = sandbox::root().join("bin");
    fs::create_dir(&directory).expect("make a directory");
    for each in [sandbox::root(), &directory] {
        fs::set_permissions(each, Permissions::from_mode(0o755)).expect("it is ours");
    }
    let copy = |from, name| {
        let to = directory.join(name);
        fs::copy(from, &to).expect("copy a program");
        fs::set_permissions(&to, Permissions::from_mode(0o755)).expect("it is ours");
        to
    };
    for name in ["corosync", "corosyncctl", "corosync-arbiter"] {
        copy(sandbox::program(name), name);
    }
    symlink("corosyncctl", directory.join("corosync-quorumtool")).expect("create a link");
    let clients = [
        copy(sandbox::target_dir().join("drop-root-client"), "rust"),
        copy(EvsLibrary::installed().compile_static("evs_drop_root"), "c"),
    ];

    let path = env::var("PATH").expect("it is set");
    let status = Command::new(compile("old_kernel", &[]))
        .arg(SCRIPT)
        .args(clients)
        .env("PATH", format!("{}:{path}", directory.display()))
        .status()
        .expect("run the script");
    assert!(status.success(), "{status}");
}

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../unprivileged/check");
