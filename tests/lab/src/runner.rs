//! Runs the lab's tests, each in a [`sandbox`] of its own, several at a time.
//!
//! Most tests wait for timeouts, so they can share the CPUs. The [`Plan`] names those that cannot.

use std::{
    env, fs,
    io::{self, Write as _},
    path::PathBuf,
    process::{ExitCode, Stdio},
    sync::{PoisonError, RwLock},
    thread,
    time::{Duration, Instant},
};

use libtest_mimic::{Arguments, Completion, Failed, Trial};

use crate::sandbox::{self, Outcome, Root, Sandbox, Test};

/// Which tests belong to the short run, and which need the machine to themselves. Each entry is the
/// start of a test's name.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Selected by `SUITE=smoke`. `SUITE=rest` selects all others.
    pub smoke: &'static [&'static str],
    /// These saturate the CPUs or assert a time, so no other test runs beside them.
    pub exclusive: &'static [&'static str],
    /// A further check, in the process of each test that has passed.
    pub after_each: fn(&Test),
}

/// The main function of the test binary. It takes the arguments of cargo's own test runner.
///
/// A test whose requirements are missing is reported as ignored, with the reason.
///
/// # Panics
/// If an entry of the plan matches no test, or the workspace does not build.
#[must_use]
pub fn run(mut tests: Vec<Test>, plan: Plan) -> ExitCode {
    if sandbox::is_inside() {
        return run_inside(&tests, plan);
    }
    for start in plan.smoke.iter().chain(plan.exclusive) {
        assert!(
            tests.iter().any(|test| matches(&[start], test)),
            "the plan names no test: {start}"
        );
    }
    match env::var("SUITE").as_deref() {
        Ok("smoke") => tests.retain(|test| matches(plan.smoke, test)),
        Ok("rest") => tests.retain(|test| !matches(plan.smoke, test)),
        Ok(other) => panic!("SUITE is {other:?}, but must be smoke or rest"),
        Err(_) => {}
    }
    // Tests start in this order. An exclusive test between the others would leave threads idle.
    tests.sort_by_key(|test| matches(plan.exclusive, test));

    let mut arguments = Arguments::from_args();
    arguments.test_threads.get_or_insert_with(default_threads);
    let sandbox = Sandbox::probe();
    if sandbox.is_ok() && !arguments.list {
        sandbox::build_workspace();
    }
    let is_verbose = arguments.nocapture || arguments.show_output;
    let shared = Root::new();
    let trial = |test: Test| {
        let job = Job {
            test,
            is_exclusive: matches(plan.exclusive, &test),
            is_verbose,
            shared: shared.path().to_owned(),
        };
        let sandbox = sandbox
            .clone()
            .and_then(|sandbox| test.missing().map_or(Ok(sandbox), Err));
        Trial::ignorable_test(name(&test), move || match sandbox {
            Ok(sandbox) => job.run(sandbox),
            Err(reason) => Ok(Completion::ignored_with(reason)),
        })
    };
    libtest_mimic::run(&arguments, tests.into_iter().map(trial).collect()).exit_code()
}

/// `RUST_TEST_THREADS` has the same meaning as for cargo's own test runner.
fn default_threads() -> usize {
    match env::var("RUST_TEST_THREADS") {
        Ok(text) => text.parse().expect("RUST_TEST_THREADS is a number"),
        Err(_) => thread::available_parallelism().map_or(1, |cpus| 2 * cpus.get()),
    }
}

/// One test, as seen from outside its sandbox.
struct Job {
    test: Test,
    is_exclusive: bool,
    /// Whether to print the output of a test that has passed.
    is_verbose: bool,
    /// See [`shared_directory`].
    shared: PathBuf,
}

impl Job {
    fn run(self, sandbox: Sandbox) -> Result<Completion, Failed> {
        static MACHINE: RwLock<()> = RwLock::new(());
        let _exclusive = self
            .is_exclusive
            .then(|| MACHINE.write().unwrap_or_else(PoisonError::into_inner));
        let _shared =
            (!self.is_exclusive).then(|| MACHINE.read().unwrap_or_else(PoisonError::into_inner));
        if let Some(reason) = self.test.needs.iter().find_map(|need| need.prepare().err()) {
            return Ok(Completion::ignored_with(reason));
        }

        let (root, mut command) = sandbox.command();
        let log = root.path().join("output");
        let file = fs::File::create(&log)?;
        command.env(TEST_VARIABLE, name(&self.test));
        command.env(SHARED_VARIABLE, &self.shared);
        let start = Instant::now();
        let status = command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .status()?;
        note_time(&self.test, start.elapsed())?;
        let output = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
        if !status.success() {
            return Err(format!("{output}{status}").into());
        }
        if self.is_verbose {
            println!(
                "---- {}: {:.1?} ----\n{output}",
                name(&self.test),
                start.elapsed()
            );
        }
        let skipped = fs::read_to_string(root.path().join(SKIPPED_FILE));
        Ok(skipped.map_or(Completion::Completed, Completion::ignored_with))
    }
}

/// Appends a row to `lab-times.tsv`, from which the gate's samples are chosen.
fn note_time(test: &Test, time: Duration) -> io::Result<()> {
    let path = sandbox::target_dir().join("lab-times.tsv");
    let mut file = fs::File::options().create(true).append(true).open(path)?;
    file.write_all(format!("{:.1}\t{}\n", time.as_secs_f64(), name(test)).as_bytes())
}

/// Runs one test in this process. A failed test panics.
fn run_inside(tests: &[Test], plan: Plan) -> ExitCode {
    sandbox::furnish();
    let test = tests
        .iter()
        .find(|test| name(test) == running_test())
        .expect("the runner names a test");
    if let Outcome::Skipped(reason) = (test.run)() {
        fs::write(sandbox::root().join(SKIPPED_FILE), reason)
            .expect("write to the test's directory");
    } else {
        (plan.after_each)(test);
    }
    ExitCode::SUCCESS
}

/// Whether this process runs a test, and not a benchmark.
pub(crate) fn is_test() -> bool {
    env::var_os(TEST_VARIABLE).is_some()
}

/// The name of the test that this process runs.
pub(crate) fn running_test() -> String {
    env::var(TEST_VARIABLE).unwrap_or_else(|_| "bench".to_owned())
}

/// A directory for what all tests of this run can reuse.
pub(crate) fn shared_directory() -> PathBuf {
    env::var_os(SHARED_VARIABLE).map_or_else(|| sandbox::root().to_owned(), PathBuf::from)
}

/// A test's path without the name of the test binary.
fn name(test: &Test) -> &'static str {
    test.name
        .split_once("::")
        .map_or(test.name, |(_, name)| name)
}

fn matches(starts: &[&str], test: &Test) -> bool {
    starts.iter().any(|start| name(test).starts_with(start))
}

const TEST_VARIABLE: &str = "CLUSTER_TEST_NAME";
const SHARED_VARIABLE: &str = "CLUSTER_TEST_SHARED";
/// Holds the reason, if the test has skipped itself.
const SKIPPED_FILE: &str = "skipped";
