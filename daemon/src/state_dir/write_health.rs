//! The current problem with writing to the state directory, if any.

use std::{
    io,
    time::{Duration, Instant},
};

/// A description of the problem, and when it was last updated.
#[derive(Debug, Default)]
pub(super) struct Health(Option<Problem>);

#[derive(Debug)]
struct Problem {
    text: String,
    updated_at: Instant,
}

/// A write that takes longer than this is a problem.
const SILENT_MAX: Duration = Duration::from_secs(2);

/// How often the description of a hung write is updated. Each new description is logged.
const UPDATE_INTERVAL: Duration = Duration::from_secs(600);

impl Health {
    /// A write has succeeded.
    pub(super) fn on_written(&mut self) {
        self.0 = None;
    }

    /// A write has failed.
    pub(super) fn on_failed(&mut self, error: &io::Error) {
        self.set(format!("the state directory cannot be written: {error}"));
    }

    /// A write has been in progress for `silent`.
    pub(super) fn on_silence(&mut self, silent: Duration) {
        let is_stale = |problem: &Problem| problem.updated_at.elapsed() >= UPDATE_INTERVAL;
        if silent >= SILENT_MAX && self.0.as_ref().is_none_or(is_stale) {
            let ms = silent.as_millis();
            self.set(format!("the state directory has not answered for {ms} ms"));
        }
    }

    fn set(&mut self, text: String) {
        let updated_at = Instant::now();
        self.0 = Some(Problem { text, updated_at });
    }

    /// The current problem, for the log and the status line.
    pub(super) fn trouble(&self) -> Option<&str> {
        self.0.as_ref().map(|problem| problem.text.as_str())
    }
}
