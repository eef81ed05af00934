//! The connection to a program that reads commands as lines and reports events as lines of text.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{ChildStdin, Command, Stdio},
    sync::mpsc::{Receiver, RecvTimeoutError, channel},
    thread,
    time::Instant,
};

use crate::{HANG, Process, sandbox};

/// A running program and the lines received from it so far.
#[derive(Debug)]
pub struct Program {
    process: Process,
    input: ChildStdin,
    lines: Receiver<String>,
    history: Vec<String>,
    /// Index of the first line that no wait has examined yet.
    seen: usize,
}

impl Program {
    /// Starts the program and a thread that reads its output.
    #[must_use]
    pub fn start(command: &mut Command) -> Self {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = Process::start(command, &sandbox::root().join("programs.log"));
        let input = process.stdin().expect("stdin is a pipe");
        let output = process.stdout().expect("stdout is a pipe");
        let (sender, lines) = channel();
        thread::spawn(move || {
            for line in BufReader::new(output).lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    return;
                }
            }
        });
        Self {
            process,
            input,
            lines,
            history: Vec::new(),
            seen: 0,
        }
    }

    /// The program's process.
    pub fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    /// Sends a command line to the program.
    pub fn say(&mut self, line: &str) {
        writeln!(self.input, "{line}").expect("write to a program that runs");
    }

    /// Waits for a line that `choose` accepts. Later calls start after that line.
    ///
    /// # Panics
    /// If no such line arrives within [`HANG`].
    pub fn wait<T>(&mut self, what: &str, mut choose: impl FnMut(&str) -> Option<T>) -> T {
        let deadline = Instant::now() + HANG;
        loop {
            while let Some(line) = self.history.get(self.seen) {
                self.seen += 1;
                if let Some(found) = choose(line) {
                    return found;
                }
            }
            match self
                .lines
                .recv_timeout(deadline.saturating_duration_since(Instant::now()))
            {
                Ok(line) => self.history.push(line),
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => panic!(
                    "program {}: no {what}; output {:#?}, standard error {}",
                    self.process.pid(),
                    self.history,
                    self.process.log()
                ),
            }
        }
    }

    /// Waits for a line that equals `wanted`.
    pub fn wait_line(&mut self, wanted: &str) {
        self.wait(wanted, |line| (line == wanted).then_some(()));
    }

    /// Waits for a line that begins with this word, and returns the rest of it.
    pub fn wait_word(&mut self, word: &str) -> String {
        self.wait(word, |line| {
            let rest = line.strip_prefix(word)?;
            (rest.is_empty() || rest.starts_with(' ')).then(|| rest.trim_start().to_owned())
        })
    }

    /// Waits until the program has closed its output, and returns all lines.
    #[must_use]
    pub fn whole_output(mut self) -> Vec<String> {
        self.history.extend(self.lines.iter());
        self.history
    }

    /// All lines received so far.
    pub fn history(&mut self) -> &[String] {
        self.history.extend(self.lines.try_iter());
        &self.history
    }
}
