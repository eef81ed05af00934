//! Shows the steps of a takeover: line by line while it runs, or as one JSON document at the end.

use std::{
    io::{self, Write as _},
    time::{Duration, Instant},
};

use serde_json::json;

/// The steps so far.
#[derive(Debug)]
pub(super) struct Progress {
    as_json: bool,
    start: Instant,
    steps: Vec<Step>,
}

#[derive(Debug)]
struct Step {
    after: Duration,
    nodes: Vec<String>,
    text: String,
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
        let after = self.start.elapsed();
        if !self.as_json {
            // The takeover must continue even if stdout is closed.
            let _ = writeln!(
                io::stdout(),
                "{:6.1} s  {}: {text}",
                after.as_secs_f64(),
                nodes.join(", ")
            );
        }
        let nodes = nodes.iter().map(ToString::to_string).collect();
        self.steps.push(Step {
            after,
            nodes,
            text: text.to_owned(),
        });
    }

    /// Shows the outcome: a code for scripts, and a sentence. The exit status also reports it, so
    /// write errors are ignored.
    pub(super) fn finish(self, outcome: &str, text: &str) {
        if !self.as_json {
            let _ = writeln!(io::stdout(), "{text}");
            return;
        }
        let mut steps = Vec::new();
        for step in &self.steps {
            let seconds = step.after.as_secs_f64();
            steps.push(json!({ "seconds": seconds, "nodes": step.nodes, "text": step.text }));
        }
        let _ =
            crate::ctl::print_json(&json!({ "outcome": outcome, "message": text, "steps": steps }));
    }
}
