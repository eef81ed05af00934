//! The crate `rust-corosync`, an independent client of all five services. The same calls must give the same results
//! with our daemon and with Debian's corosync.

use std::{
    env, fs,
    path::PathBuf,
    process::{Command, ExitCode},
};

use lab::{
    assert_in_some_trial,
    compare::{compare, run_both},
    sandbox::{self, Outcome},
    system_tests,
};

fn main() -> ExitCode {
    use sandbox::Need::{DebianCorosync, Libcpg, Libquorum};
    let program = match env::var_os(PROGRAM) {
        Some(program) => Ok(program.into()),
        None => build(),
    };
    match program {
        // The sandbox has no network, so the client is built before.
        // SAFETY: no other thread runs yet.
        Ok(program) => unsafe { env::set_var(PROGRAM, program) },
        Err(reason) => eprintln!("{reason}"),
    }
    sandbox::run_tests(system_tests![
        [DebianCorosync, Libcpg, Libquorum] rust_corosync_sees_no_difference_to_corosync,
    ])
}

fn rust_corosync_sees_no_difference_to_corosync() -> Outcome {
    let Some(program) = env::var_os(PROGRAM) else {
        return Outcome::Skipped("rust-corosync is not at hand and cannot be fetched".into());
    };
    let program = PathBuf::from(program);
    assert_in_some_trial(|| compare(&run_both(&program, &[&[]]), str::to_owned, &[]));
    Outcome::Holds
}

/// Builds the client. An error contains the reason.
fn build() -> Result<PathBuf, String> {
    let manifest = concat!(env!("CARGO_MANIFEST_DIR"), "/rust-corosync/Cargo.toml");
    let target = sandbox::target_dir().join("rust-corosync");
    let cargo = |arguments: &[&str]| {
        let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
        command.args(arguments).args(["--quiet", "--locked", "--manifest-path", manifest]);
        command.env("CARGO_TARGET_DIR", &target);
        command.status().is_ok_and(|status| status.success())
    };
    if !cargo(&["fetch"]) {
        return Err("cargo cannot fetch rust-corosync".into());
    }
    assert!(cargo(&["build"]), "the client of rust-corosync does not build");
    let program = target.join("debug/rust-corosync-client");
    fs::canonicalize(&program).map_err(|error| format!("{}: {error}", program.display()))
}

/// The path of the client, for the part of this program that runs inside the sandbox.
const PROGRAM: &str = "RUST_COROSYNC_CLIENT";
