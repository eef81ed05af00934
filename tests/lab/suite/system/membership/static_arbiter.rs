//! The static arbiter of a release, on a machine that has nothing else.
//!
//! `STATIC_ARBITER` names a binary from `packaging/compile --static`. For another architecture,
//! `STATIC_ARBITER_EMULATOR` names a static QEMU. `tests/run artifacts` sets them.

use std::{
    env, fs,
    os::unix::fs::{MetadataExt as _, chown},
    path::PathBuf,
    process::{Command, Stdio},
};

use lab::{
    Cluster, Network, Process,
    arbiter::{Fault, Pair, ctl},
    sandbox::{self, run},
    system_tests,
};

pub(crate) fn tests() -> Vec<sandbox::Test> {
    use sandbox::Need::Libquorum;
    if env::var_os(BINARY).is_none() {
        return Vec::new();
    }
    system_tests![
        [Libquorum] an_unprivileged_user_gives_a_pair_its_vote_from_an_empty_root,
    ]
}

fn an_unprivileged_user_gives_a_pair_its_vote_from_an_empty_root() {
    let mut pair = Pair::start("");
    let root = EmptyRoot::create();
    let refusal = root.arbiter(&pair.cluster, "serve").output().expect("run");
    let refusal = String::from_utf8_lossy(&refusal.stderr);
    assert!(refusal.contains("--state-dir"), "{refusal}");

    let address = Network::address(3).to_string();
    let invitation = ctl(&pair.cluster, 1, &["arbiter", "add", &address]);
    let file = sandbox::root().join("invitation");
    fs::write(&file, invitation).expect("write a file");
    let joined = run(root
        .arbiter(&pair.cluster, "join --state-dir /state")
        .stdin(fs::File::open(file).expect("open a file")));
    let serve = "--state-dir /state serve";
    let hint = format!("`corosync-arbiter {serve}`");
    assert!(joined.contains(&hint), "{joined}");

    let service = Process::start(
        &mut root.arbiter(&pair.cluster, serve),
        &sandbox::root().join("arbiter.log"),
    );
    pair.wait_votes(3);
    let process = PathBuf::from(format!("/proc/{}", service.pid()));
    assert_eq!(process.metadata().expect("it runs").uid(), USER);
    assert!(process.join("root/state").exists());

    for survivor in [1, 2] {
        println!("{:?}", pair.fail_over(Fault::PowerLoss, survivor));
        pair.recover();
    }
    println!("{}", service.log());
}

/// A directory with the arbiter, its state directory, and the emulator if it needs one.
struct EmptyRoot {
    path: PathBuf,
    /// The start of the command line.
    programs: Vec<&'static str>,
}

impl EmptyRoot {
    fn create() -> Self {
        let path = sandbox::root().join("empty");
        fs::create_dir_all(path.join("state")).expect("make a directory");
        chown(path.join("state"), Some(USER), Some(USER)).expect("the tests run as root");
        let mut programs = Vec::new();
        for (variable, name) in [(EMULATOR, "./qemu"), (BINARY, "./corosync-arbiter")] {
            if let Some(source) = env::var_os(variable) {
                fs::copy(source, path.join(name)).expect("copy a program");
                programs.push(name);
            }
        }
        Self { path, programs }
    }

    /// A command on the third machine, without privileges and without an environment.
    fn arbiter(&self, cluster: &Cluster, arguments: &str) -> Command {
        let mut command = cluster.command(3, "env");
        command
            .args(["--ignore-environment", "/usr/sbin/chroot"])
            .arg(format!("--userspec={USER}:{USER}"))
            .arg(&self.path)
            .args(&self.programs)
            .args(arguments.split(' '))
            .stdout(Stdio::piped());
        command
    }
}

const BINARY: &str = "STATIC_ARBITER";
const EMULATOR: &str = "STATIC_ARBITER_EMULATOR";
/// A user without an account.
const USER: u32 = 4711;
