//! The current problem with writing to the state directory, if any.

use std::{
    io,
    time::{Duration, Instant},
};

/// A description of the problem, and when it was last updated.
#[derive(Debug, Default)]
pub(super) struct Health(Option<(String, Instant)>);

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
        self.0 = Some((
            format!("the state directory cannot be written: {error}"),
            Instant::now(),
        ));
    }

    /// A write has been in progress for `silent`.
    pub(super) fn on_silence(&mut self, silent: Duration) {
        if silent >= SILENT_MAX
            && self
                .0
                .as_ref()
                .is_none_or(|(_, at)| at.elapsed() >= UPDATE_INTERVAL)
        {
            let what = format!(
                "the state directory has not answered for {} ms",
                silent.as_millis()
            );
            self.0 = Some((what, Instant::now()));
        }
    }

    /// The current problem, for the log and the status line.
    pub(super) fn trouble(&self) -> Option<&str> {
        self.0.as_ref().map(|(what, _)| what.as_str())
    }
}
