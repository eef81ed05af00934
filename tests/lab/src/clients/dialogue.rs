//! The connection to a C program of ours: it reads commands as lines and reports events as lines of
//! JSON.

use std::{
    fmt::Debug,
    fs,
    io::{BufRead as _, BufReader, Write as _},
    path::{Path, PathBuf},
    process::{ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::{Duration, Instant},
};

use serde::de::DeserializeOwned;

use crate::{
    Process,
    cluster::process::quiet,
    sandbox::{self, run},
};

/// A running program and the events received from it so far.
#[derive(Debug)]
pub(crate) struct Dialogue<E> {
    process: Process,
    commands: Option<ChildStdin>,
    incoming: Receiver<E>,
    history: Vec<E>,
}

impl<E: Debug + DeserializeOwned + Send + 'static> Dialogue<E> {
    /// Starts the program and a thread that reads its events.
    pub(crate) fn start(command: &mut Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::start(command, &sandbox::root().join("clients.log"));
        let commands = process.stdin();
        let output = process.stdout().expect("stdout is a pipe");
        let (events, incoming) = channel();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                let event =
                    serde_json::from_str(&line).unwrap_or_else(|error| panic!("{line}: {error}"));
                if events.send(event).is_err() {
                    return;
                }
            }
        });
        Self {
            process,
            commands,
            incoming,
            history: Vec::new(),
        }
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// All events received so far.
    pub(crate) fn history(&self) -> &[E] {
        &self.history
    }

    /// The number of events so far: a position for [`try_wait_after`](Self::try_wait_after).
    pub(crate) fn mark(&mut self) -> usize {
        self.history.extend(self.incoming.try_iter());
        self.history.len()
    }

    /// Sends a command line to the program.
    pub(crate) fn command(&mut self, line: &str) {
        let commands = self
            .commands
            .as_mut()
            .expect("the program was not told to quit");
        writeln!(commands, "{line}").expect("write to a program that runs");
    }

    /// Waits for an event after the position `mark`. `None` if it does not arrive in time or the
    /// program has exited.
    pub(crate) fn try_wait_after<T>(
        &mut self,
        mark: usize,
        limit: Duration,
        mut choose: impl FnMut(&E) -> Option<T>,
    ) -> Option<T> {
        let deadline = Instant::now() + limit;
        let mut next = mark;
        loop {
            while let Some(event) = self.history.get(next) {
                if let Some(found) = choose(event) {
                    return Some(found);
                }
                next += 1;
            }
            match self
                .incoming
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            {
                Ok(event) => self.history.push(event),
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => return None,
            }
        }
    }

    /// The last events, for the message of a failing test.
    pub(crate) fn last_events(&mut self) -> &[E] {
        self.mark();
        &self.history[self.history.len().saturating_sub(5)..]
    }
}

/// Compiles a program of `tests/lab/c` with these libraries. Returns the path of the executable.
#[must_use]
pub fn compile(name: &str, libraries: &[&str]) -> PathBuf {
    compile_file(
        &Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/c"))
            .join(name)
            .with_extension("c"),
        libraries,
    )
}

/// Like [`compile`], for a C file in any directory.
#[must_use]
pub fn compile_file(source: &Path, libraries: &[&str]) -> PathBuf {
    let program = sandbox::root().join(source.file_stem().expect("a file has a name"));
    fs::create_dir_all(sandbox::root()).expect("make the directory for the tests' files");
    run(quiet("gcc")
        .stdout(Stdio::piped())
        .args(["-std=gnu11", "-O2", "-Wall", "-Wextra", "-Werror", "-o"])
        .arg(&program)
        .arg(source)
        .args(libraries));
    program
}
