//! The dialogue with a probe, and how many samples it is asked for.
//!
//! A probe prints `ready`, and then reads numbers, one on each line. It repeats its operation so
//! often, and prints `samples NANOSECONDS...`. After 0, it cleans up and exits. A background load is
//! a probe that is asked for no samples.

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    process::Command,
    time::{Duration, Instant},
};

use lab::{Ended, HANG, Program, sandbox};

/// A running probe. An error is a text for the report.
pub(super) struct Probe {
    program: Program,
    samples: Vec<Duration>,
    /// The time for one sample in the last batch, with what the probe does not count.
    pace: Duration,
}

/// The median of our probe, and of the peer's if there is one. They take turns, so that other load
/// on the machine affects them alike.
pub(super) fn measure(commands: Vec<Command>, rounds: u8) -> Result<Vec<Duration>, String> {
    let blame = |side: usize| move |reason| format!("{}: {reason}", ["ours", "the peer"][side]);
    let mut probes = Vec::new();
    for (side, command) in commands.into_iter().enumerate() {
        let mut probe = Probe::start(command);
        probe.warm_up().map_err(blame(side))?;
        probes.push(probe);
    }
    for round in 0..usize::from(rounds) {
        for offset in 0..probes.len() {
            // A different probe starts each round.
            let side = (round + offset) % probes.len();
            probes[side].take_turn().map_err(blame(side))?;
        }
    }
    let medians = probes.iter().map(|it| lab::median(&it.samples)).collect();
    for (side, probe) in probes.into_iter().enumerate() {
        probe.end().map_err(blame(side))?;
    }
    Ok(medians)
}

/// The lab reports failures by panicking. The error is what the programs have logged,
/// or else the message of the panic.
pub(super) fn attempt<T>(step: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(step)).map_err(|panic| {
        let path = sandbox::root().join("programs.log");
        let log = fs::read_to_string(&path).unwrap_or_default();
        fs::write(&path, "").expect("empty a log");
        // libcpg prints such a line whenever a large message has to wait.
        let lines = log
            .lines()
            .filter(|line| !line.starts_with("sleep. counter="));
        let mut reason = lines.collect::<Vec<_>>().join(" ");
        if reason.is_empty() {
            reason = panic.downcast_ref::<String>().cloned().unwrap_or_default();
        }
        reason.replace(['\n', '|'], " ")
    })
}

impl Probe {
    pub(super) fn start(mut command: Command) -> Self {
        Self {
            program: Program::start(&mut command),
            samples: Vec::new(),
            pace: Duration::ZERO,
        }
    }

    pub(super) fn wait_ready(&mut self) -> Result<(), String> {
        attempt(|| self.program.wait_line("ready"))
    }

    /// Waits until it has cleaned up.
    pub(super) fn end(mut self) -> Result<(), String> {
        attempt(|| {
            self.program.say("0");
            let ended = self.program.process().wait(HANG);
            assert_eq!(ended, Some(Ended::Exit(0)), "the end of a probe");
        })
    }

    /// The first sample counts only if it is too slow to repeat.
    fn warm_up(&mut self) -> Result<(), String> {
        self.wait_ready()?;
        self.sample(1)?;
        if self.pace < SLOW {
            self.samples.clear();
        }
        Ok(())
    }

    fn take_turn(&mut self) -> Result<(), String> {
        if self.pace >= SLOW {
            return Ok(());
        }
        let fitting = TURN.div_duration_f64(self.pace) as u32;
        let least = if self.pace < TURN * 2 { 3 } else { 1 };
        self.sample(fitting.max(least))
    }

    fn sample(&mut self, count: u32) -> Result<(), String> {
        let start = Instant::now();
        let line = attempt(|| {
            self.program.say(&count.to_string());
            self.program.wait_word("samples")
        })?;
        self.pace = start.elapsed() / count;
        let parse = |word: &str| Duration::from_nanos(word.parse().expect("a number"));
        self.samples.extend(line.split(' ').map(parse));
        Ok(())
    }
}

/// The usual duration of a probe's turn.
const TURN: Duration = Duration::from_millis(25);

/// An operation that takes so long is not repeated.
const SLOW: Duration = Duration::from_millis(500);
