//! Shows the steps of a takeover: line by line while it runs, or as one JSON document at the end.

use std::{
    io::{self, Write as _},
    time::Instant,
};

use serde_json::{Value, json};

/// The steps so far.
#[derive(Debug)]
pub(super) struct Progress {
    as_json: bool,
    start: Instant,
    steps: Vec<Value>,
}

impl Progress {
    pub(super) fn new(as_json: bool) -> Self {
        Self {
            as_json,
            start: Instant::now(),
            steps: Vec::new(),
        }
    }

    /// Adds what has happened on some nodes.
    pub(super) fn step(&mut self, nodes: &[&str], text: &str) {
        let seconds = self.start.elapsed().as_secs_f64();
        if !self.as_json {
            // The takeover must continue even if stdout is closed.
            let _ = writeln!(
                io::stdout(),
                "{seconds:6.1} s  {}: {text}",
                nodes.join(", ")
            );
        }
        let step = json!({ "seconds": seconds, "nodes": nodes, "text": text });
        self.steps.push(step);
    }

    /// Shows the outcome: a code for scripts, and a sentence. The exit status also reports it, so
    /// write errors are ignored.
    pub(super) fn finish(self, outcome: &str, text: &str) {
        if !self.as_json {
            let _ = writeln!(io::stdout(), "{text}");
            return;
        }
        let steps = self.steps;
        let _ =
            crate::ctl::print_json(&json!({ "outcome": outcome, "message": text, "steps": steps }));
    }
}
