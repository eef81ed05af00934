//! Runs other projects' programs, such as `systemctl` and pacemaker's tools.

use std::{
    io::Write as _,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use crate::Failure;

/// One call of a program.
#[derive(Debug)]
pub(crate) struct Program<'a> {
    words: &'a [&'a str],
    input: &'a str,
    limit: Duration,
}

/// Pacemaker's tools wait forever if the node that should answer has just died.
const DEFAULT_LIMIT: Duration = Duration::from_secs(30);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl<'a> Program<'a> {
    /// `words`: its name, and its arguments.
    pub(crate) fn new(words: &'a [&'a str]) -> Self {
        Self {
            words,
            input: "",
            limit: DEFAULT_LIMIT,
        }
    }

    /// With this standard input.
    pub(crate) fn input(self, input: &'a str) -> Self {
        Self { input, ..self }
    }

    /// It is killed after this time. Zero means never.
    pub(crate) fn within(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Returns its standard output. If it fails, the message has its standard error.
    pub(crate) fn run(self) -> Result<String, Failure> {
        let name = self.words[0];
        let cannot_run = |error| Failure::new(format_args!("cannot run {name}: {error}"));
        let mut child = Command::new("timeout")
            .args(["--kill-after=5", &self.limit.as_secs().to_string()])
            .args(self.words)
            // Not the caller's environment: with CIB_shadow or CIB_file, pacemaker's tools would
            // work on a copy.
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(cannot_run)?;
        let mut stdin = child.stdin.take().expect("the input is piped");
        let output = thread::scope(|scope| {
            // If the program does not read all of it, its exit status says why.
            scope.spawn(move || drop(stdin.write_all(self.input.as_bytes())));
            child.wait_with_output()
        });
        let output = output.map_err(cannot_run)?;
        match output.status.code() {
            Some(0) => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
            Some(124) => Err(Failure::new(format_args!(
                "{name} has not answered in {:?}",
                self.limit
            ))),
            _ => {
                let errors = String::from_utf8_lossy(&output.stderr);
                let errors: Vec<&str> = errors.lines().collect();
                Err(Failure::new(format_args!(
                    "{name} failed ({}): {}",
                    output.status,
                    errors.join("; ")
                )))
            }
        }
    }
}

/// Runs a program with the default limit, and without input.
pub(crate) fn run(words: &[&str]) -> Result<String, Failure> {
    Program::new(words).run()
}

/// Repeats a step until it succeeds. After `limit`, its last failure is returned.
pub(crate) fn poll<T>(
    limit: Duration,
    mut step: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let deadline = Instant::now() + limit;
    loop {
        let result = step();
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        thread::sleep(POLL_INTERVAL);
    }
}
