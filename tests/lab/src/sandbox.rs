//! Namespaces for one test or benchmark.
//!
//! The binary starts itself again as process 1 of new pid, mount and network namespaces. Without
//! root, it is in a new user namespace, too. When process 1 exits, for whatever reason, the kernel
//! kills all its descendants and removes all its mounts. Only one directory under the system's
//! temporary directory remains. Its name contains the pid of its owner, which removes it; if the
//! owner was killed, the next run does.

use std::{
    env, fs,
    os::unix::process::ExitStatusExt,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    sync::{
        OnceLock,
        atomic::{AtomicU32, Ordering},
    },
};

use crate::containers;
pub(crate) use crate::runner::running_test;

/// Set for the program inside the namespaces. Its value is the directory for the program's files.
const ROOT_VARIABLE: &str = "CLUSTER_TEST_ROOT";
const ROOT_PREFIX: &str = "cluster-test.";

/// The result of [`enter`].
#[derive(Debug)]
pub enum Place {
    /// The program runs inside the namespaces and should continue.
    Inside,
    /// The program runs outside. Its copy inside has ended with this exit code.
    Done(ExitCode),
    /// The program runs outside, and the kernel or the container refuses the namespaces.
    Refused(String),
}

/// A way to create the namespaces that works on this machine.
#[derive(Clone, Debug)]
pub(crate) struct Sandbox {
    /// Options of `unshare`.
    flags: &'static [&'static str],
    /// This binary. It is looked up before [`build_workspace`], which may replace the file.
    binary: PathBuf,
}

impl Sandbox {
    /// Fails with the reason if the kernel or the container refuses the namespaces.
    pub(crate) fn probe() -> Result<Self, String> {
        sweep();
        Ok(Self {
            flags: usable_flags()?,
            binary: env::current_exe().expect("own path"),
        })
    }

    /// A command that runs this binary in new namespaces, and the directory for its files.
    pub(crate) fn command(self) -> (Root, Command) {
        let root = Root::new();
        let mut command = isolated(self.flags);
        command.arg(self.binary).env(ROOT_VARIABLE, root.path());
        (root, command)
    }
}

/// The directory of one sandbox, or of one run. Dropping the value removes it.
#[derive(Debug)]
pub(crate) struct Root(PathBuf);

impl Root {
    pub(crate) fn new() -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!(
            "{ROOT_PREFIX}{}.{}",
            std::process::id(),
            COUNT.fetch_add(1, Ordering::Relaxed)
        );
        let root = Self(env::temp_dir().join(name));
        // Left by an earlier run with the same process id that was killed.
        drop(fs::remove_dir_all(root.path()));
        fs::create_dir_all(root.path()).expect("create the directory for the test's files");
        root
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Root {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.0));
    }
}

/// One test of a list.
#[derive(Clone, Copy, Debug)]
pub struct Test {
    /// The name: a sentence in snake case.
    pub name: &'static str,
    /// Programs and files without which the test is skipped.
    pub needs: &'static [Need],
    /// The test's function. It fails by panicking.
    pub run: fn() -> Outcome,
}

/// The result of a test that did not fail.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Outcome {
    /// The test passed.
    Holds,
    /// The test could not decide, for this reason.
    Skipped(String),
}

impl From<()> for Outcome {
    fn from((): ()) -> Self {
        Self::Holds
    }
}

/// A package or a privilege that a test requires.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Need {
    /// A C compiler, and Debian's libcpg with its header.
    Libcpg,
    /// A C compiler, and Debian's libcfg with its header.
    Libcfg,
    /// Debian's corosync package: the daemon and its tools.
    DebianCorosync,
    /// A C compiler, and Debian's libquorum, libvotequorum and libcmap with their headers.
    Libquorum,
    /// Debian's pacemaker with its tools and agents, and the privilege to run as other users.
    Pacemaker,
    /// Debian's corosync-qdevice and corosync-qnetd.
    Qdevice,
    /// A C compiler and `pkg-config`.
    CCompiler,
    /// The `valgrind` program.
    Valgrind,
    /// A browser without a window: Debian's smallest one.
    Browser,
    /// The programs `promtool` and `curl`.
    Prometheus,
    /// The Python package of `clients/python`, for the interpreter [`python`].
    PythonPackage,
    /// The client [`rust_corosync`], which is built from a downloaded crate.
    RustCorosync,
    /// [`Containers`](containers::Containers) whose machines have these Debian packages in addition
    /// to the base system.
    Machines(&'static [&'static str]),
    /// The real root user, who can become other users.
    OtherUsers,
    /// These Debian packages.
    Packages(&'static [&'static str]),
}

impl Need {
    /// Does what cannot be done inside the sandbox, which has no network. An error is the reason to
    /// skip the test.
    pub(crate) fn prepare(self) -> Result<(), String> {
        if self == Self::RustCorosync {
            build_rust_corosync()
        } else {
            Ok(())
        }
    }

    fn missing(self) -> Option<String> {
        let list = |names: Vec<&str>| (!names.is_empty()).then(|| names.join(" "));
        let (there, package) = match self {
            Self::Machines(packages) => return list(containers::missing(packages)),
            Self::Packages(packages) => return list(containers::image::missing(packages)),
            Self::Libcpg => (
                Path::new("/usr/include/corosync/cpg.h").exists() && which("gcc"),
                "gcc libcpg-dev",
            ),
            Self::Libcfg => (
                Path::new("/usr/include/corosync/cfg.h").exists() && which("gcc"),
                "gcc libcfg-dev",
            ),
            Self::DebianCorosync => (Path::new("/usr/sbin/corosync").exists(), "corosync"),
            Self::Libquorum => {
                let headers = ["quorum.h", "votequorum.h", "cmap.h"];
                let are_there = headers
                    .iter()
                    .all(|name| Path::new("/usr/include/corosync").join(name).exists());
                (
                    are_there && which("gcc"),
                    "gcc libquorum-dev libvotequorum-dev libcmap-dev",
                )
            }
            Self::Pacemaker => {
                let programs = [
                    "/usr/sbin/pacemakerd",
                    "/usr/sbin/crm_mon",
                    "/usr/lib/ocf/resource.d/pacemaker/Dummy",
                ];
                let are_there = programs.iter().all(|path| Path::new(path).exists());
                let missing = "pacemaker pacemaker-cli-utils pacemaker-resource-agents";
                if are_there && !has_all_users() {
                    (false, "(root: it runs as other users)")
                } else {
                    (are_there, missing)
                }
            }
            Self::Qdevice => {
                let are_there = which("corosync-qdevice") && which("corosync-qnetd");
                (are_there, "corosync-qdevice corosync-qnetd")
            }
            Self::CCompiler => (which("gcc") && which("pkg-config"), "gcc pkg-config"),
            Self::RustCorosync => return Self::Libcfg.missing(),
            Self::OtherUsers => (has_all_users(), "(root: it runs as other users)"),
            Self::Valgrind => (which("valgrind"), "valgrind"),
            Self::Browser => (which("chromium-headless-shell"), "chromium-headless-shell"),
            Self::Prometheus => (which("promtool") && which("curl"), "prometheus curl"),
            Self::PythonPackage => (
                python().is_some(),
                "(clients/python: `tests/run python` installs it)",
            ),
        };
        (!there).then(|| package.to_owned())
    }
}

impl Test {
    /// Why this machine cannot run the test, if it cannot.
    pub(crate) fn missing(&self) -> Option<String> {
        let mut missing: Vec<_> = self
            .needs
            .iter()
            .filter_map(|need| need.missing())
            .collect();
        // Every network of a test needs it.
        if !which("ethtool") {
            missing.push("ethtool".to_owned());
        }
        (!missing.is_empty()).then(|| format!("not installed: {}", missing.join(" ")))
    }
}

/// Lists the functions as tests under their own names:
/// `tests![[Need::Libcpg] three_nodes_form_a_ring, ..]`.
#[macro_export]
macro_rules! system_tests {
    ($([$($need:expr),*] $test:ident),* $(,)?) => {
        vec![$($crate::sandbox::Test { name: concat!(module_path!(), "::", stringify!($test)), needs: &[$($need),*], run: || $test().into() }),*]
    };
}

/// Enters the sandbox; see [`Place`]. Call it first in `main`, with the program's own arguments
/// unchanged. It builds the workspace, unless `COROSYNC_BIN` names the daemon.
#[must_use]
pub fn enter() -> Place {
    if is_inside() {
        furnish();
        return Place::Inside;
    }
    let sandbox = match Sandbox::probe() {
        Ok(sandbox) => sandbox,
        Err(reason) => return Place::Refused(reason),
    };
    if env::var_os("COROSYNC_BIN").is_none() {
        build_workspace();
    }
    let (_root, mut command) = sandbox.command();
    let status = command
        .args(env::args_os().skip(1))
        .status()
        .expect("run setpriv, a part of util-linux");
    let code = status
        .code()
        .unwrap_or_else(|| 128 + status.signal().unwrap_or(0));
    Place::Done(ExitCode::from(u8::try_from(code).unwrap_or(1)))
}

pub(crate) fn is_inside() -> bool {
    env::var_os(ROOT_VARIABLE).is_some() && rustix::process::getpid().is_init()
}

/// The directory for files of this run. It is on a real file system, because `fsync` does nothing
/// on a tmpfs.
///
/// # Panics
/// Outside the sandbox.
#[must_use]
pub fn root() -> &'static Path {
    static ROOT: OnceLock<PathBuf> = OnceLock::new();
    ROOT.get_or_init(|| {
        env::var_os(ROOT_VARIABLE)
            .expect("inside the sandbox")
            .into()
    })
}

/// The path of a program of this workspace: the daemon under its own name, or a tool.
///
/// `COROSYNC_BIN` names another daemon. The tools are then searched for in the same directory.
#[must_use]
pub fn program(name: &str) -> PathBuf {
    match env::var_os("COROSYNC_BIN") {
        Some(daemon) if name == "corosync" => daemon.into(),
        Some(daemon) => Path::new(&daemon).with_file_name(name),
        None => target_dir().join(name),
    }
}

/// The path of an example of this workspace.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    target_dir().join("examples").join(name)
}

/// The Python interpreter that has the package of `clients/python`. The environment variable
/// `COROSYNC_PYTHON` names it.
#[must_use]
pub fn python() -> Option<PathBuf> {
    env::var_os("COROSYNC_PYTHON").map(PathBuf::from)
}

/// The client in `tests/lab/rust-corosync`, for a test with [`Need::RustCorosync`].
#[must_use]
pub fn rust_corosync() -> PathBuf {
    target_dir().join("rust-corosync/debug/rust-corosync-client")
}

/// Fails with the reason if the crate cannot be downloaded.
fn build_rust_corosync() -> Result<(), String> {
    let succeeds = |subcommand: &str| {
        let mut cargo = cargo();
        cargo.args([
            subcommand,
            "--quiet",
            "--locked",
            "--manifest-path",
            "tests/lab/rust-corosync/Cargo.toml",
        ]);
        cargo.env("CARGO_TARGET_DIR", target_dir().join("rust-corosync"));
        cargo.status().is_ok_and(|status| status.success())
    };
    if !succeeds("fetch") {
        return Err("cargo cannot fetch rust-corosync".to_owned());
    }
    assert!(
        succeeds("build"),
        "the client of rust-corosync does not build"
    );
    Ok(())
}

/// The directory of the build profile: `target/debug` or `target/release`.
#[must_use]
pub fn target_dir() -> PathBuf {
    let own_path = env::current_exe().expect("own path");
    let directory = own_path.parent().expect("a file has a directory");
    let is_deps = directory.file_name().is_some_and(|name| name == "deps");
    if is_deps {
        directory.parent().unwrap_or(directory)
    } else {
        directory
    }
    .to_path_buf()
}

/// Cargo does not build the binaries of other packages for a test. Without this call, the tests
/// would run an old daemon.
pub(crate) fn build_workspace() {
    let target_dir = target_dir();
    let mut cargo = cargo();
    // All packages, as `tests/run` builds them. Another selection could enable other features and
    // cause a second build.
    cargo.args([
        "build",
        "--quiet",
        "--workspace",
        "--exclude",
        "bench",
        "--lib",
        "--bins",
        "--examples",
    ]);
    cargo.arg("--target-dir").arg(
        target_dir
            .parent()
            .expect("a profile is below a target directory"),
    );
    let profile = target_dir
        .file_name()
        .and_then(|name| name.to_str())
        .expect("cargo names it");
    cargo.args([
        "--profile",
        if profile == "debug" { "dev" } else { profile },
    ]);
    let status = cargo.status().expect("run cargo");
    assert!(status.success(), "cargo build --workspace fails");
}

/// cargo, in this workspace.
fn cargo() -> Command {
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    forget_package(&mut cargo);
    cargo
}

/// Removes what cargo tells this test about its package. A build script can depend on these
/// variables, and its crate would then be compiled again.
fn forget_package(command: &mut Command) {
    let names = env::vars_os().map(|(name, _)| name);
    let is_of_package = |name: &std::ffi::OsString| {
        let name = name.to_string_lossy();
        ["CARGO_PKG_", "CARGO_MANIFEST_", "CARGO_BIN_"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    names.filter(is_of_package).for_each(|name| {
        command.env_remove(name);
    });
}

/// An `unshare` command for a program that must end with this one.
fn isolated(flags: &[&str]) -> Command {
    // The first process of a pid namespace ignores Ctrl-C. But if Ctrl-C kills this process,
    // `--pdeathsig` kills `unshare`, and `--kill-child` kills the first process.
    let mut command = Command::new("setpriv");
    command
        .args(["--pdeathsig", "KILL", "unshare"])
        .args(flags)
        .args([
            "--mount",
            "--net",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
        ]);
    command
}

fn usable_flags() -> Result<&'static [&'static str], String> {
    let mut refusals = Vec::new();
    let choices: &[&[&str]] = &[&[], &["--user", "--map-root-user"]];
    let skip = usize::from(!rustix::process::geteuid().is_root());
    for &flags in &choices[skip..] {
        // Try a mount as well: some containers allow the namespaces but no mounts in them.
        let probe = isolated(flags)
            .args([
                "sh",
                "-c",
                "mount -t tmpfs tmpfs /dev/shm && ip link add probe type bridge",
            ])
            .stdin(Stdio::null())
            .output();
        match probe {
            Ok(output) if output.status.success() => return Ok(flags),
            Ok(output) => refusals.push(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
            Err(error) => refusals.push(format!("setpriv or unshare: {error}")),
        }
    }
    Err(format!(
        "namespaces are refused here: {}",
        refusals.join("; ")
    ))
}

/// Mounts private, empty directories where programs with fixed paths create files.
pub(crate) fn furnish() {
    for place in ["/dev/shm", "/run"] {
        run(Command::new("mount").args(["-t", "tmpfs", "tmpfs", place]));
    }
    // The host may be a cluster node itself. The tools would read its configuration and state.
    for directory in ["/etc/corosync", "/var/lib/corosync", "/var/log/corosync"] {
        if Path::new(directory).exists() {
            run(Command::new("mount").args(["-t", "tmpfs", "-o", "mode=755", "tmpfs", directory]));
        }
    }
    // A daemon does not wait until its notifications find room. systemd sets the same limit. A user
    // namespace does not have it.
    drop(fs::write("/proc/sys/net/unix/max_dgram_qlen", "512"));
    run(Command::new("ip").args(["link", "set", "lo", "up"]));
    // Daemons run at the highest real-time priority, and some kernels reserve no CPU time for other
    // processes. With this limit, the kernel kills one that runs for 20 s without ever sleeping. It
    // fails only if the limit is lower already.
    let limit = Some(20_000_000);
    let _ = rustix::process::setrlimit(
        rustix::process::Resource::Rttime,
        rustix::process::Rlimit {
            current: limit,
            maximum: limit,
        },
    );
}

/// Removes the directories of runs that were killed.
fn sweep() {
    let Ok(entries) = fs::read_dir(env::temp_dir()) else {
        return;
    };
    for entry in entries.flatten() {
        let name = entry.file_name();
        let owner = name
            .to_str()
            .and_then(|name| name.strip_prefix(ROOT_PREFIX)?.split('.').next());
        if owner.is_some_and(|pid| !Path::new("/proc").join(pid).exists()) {
            containers::disk::thaw_abandoned(&entry.path());
            drop(fs::remove_dir_all(entry.path()));
        }
    }
}

/// Runs a command that must succeed. Returns its output.
pub fn run(command: &mut Command) -> String {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{command:?}: {}: {errors}",
        output.status
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Whether this is the real root user. In a user namespace, root cannot become other users.
pub(crate) fn has_all_users() -> bool {
    let map = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    rustix::process::geteuid().is_root() && map.split_whitespace().nth(2) == Some("4294967295")
}

fn which(program: &str) -> bool {
    env::var_os("PATH")
        .is_some_and(|path| env::split_paths(&path).any(|place| place.join(program).exists()))
}
