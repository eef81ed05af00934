//! What attacks cost real daemons, as one table of figures: `ring-trials security`.
//!
//! The tests carry out more kinds of attacks, each once, and with limits that a busy machine keeps. Here a few are repeated
//! and measured. All daemons have their default settings. Some parts need root.

mod copies;
mod joins;
mod keys;
mod stalls;

use clap::ValueEnum;
use serde_json::json;

pub use joins::Joins;

use crate::figures::rounded;

/// A group of figures.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub enum SecurityPart {
    /// The longest time in which the daemon's loop answers no program, while those of another user keep it busy. A trial
    /// takes a second.
    Stalls,
    /// Nonces that are used twice when the memory of a node is set back while it sends.
    Copies,
    /// Changes of the membership, lost messages and different keys, while the cluster key changes under load and nodes are
    /// killed.
    Keys,
    /// The time in which a node joins while forged first packets come from its address.
    Joins,
}

impl SecurityPart {
    /// All parts.
    pub const ALL: [Self; 4] = [Self::Stalls, Self::Copies, Self::Keys, Self::Joins];

    const fn trials(self) -> usize {
        match self {
            Self::Stalls | Self::Joins => 10,
            Self::Copies => 20,
            Self::Keys => 100,
        }
    }
}

/// Measures and prints these parts, with this number of trials instead of the usual ones. Returns whether all figures are
/// within their bounds.
#[must_use]
pub fn measure(parts: &[SecurityPart], trials: Option<usize>, json: bool) -> bool {
    let mut table = Table { json, is_within: true };
    if !json {
        println!("| figure | measured | bound |\n|---|---|---|");
    }
    for &part in parts {
        let trials = trials.unwrap_or(part.trials()).max(1);
        match part {
            SecurityPart::Stalls => stalls::measure(trials, &mut table),
            SecurityPart::Copies => copies::measure(trials, &mut table),
            SecurityPart::Keys => keys::measure(trials, &mut table),
            SecurityPart::Joins => joins::measure(trials, &mut table),
        }
    }
    table.is_within
}

/// Prints each figure as soon as it is measured.
#[derive(Debug)]
struct Table {
    json: bool,
    is_within: bool,
}

impl Table {
    /// Adds a figure. `bound`: the highest good value. It is infinite for a figure that only explains others.
    fn add(&mut self, figure: &str, value: f64, unit: &str, bound: f64) {
        let ok = value <= bound;
        self.is_within &= ok;
        if self.json {
            let bound = bound.is_finite().then_some(bound);
            println!(
                "{}",
                json!({ "figure": figure, "value": value, "unit": unit, "bound": bound, "ok": ok })
            );
            return;
        }
        let show = |value: f64| {
            let number = if value.fract() == 0.0 { format!("{value:.0}") } else { rounded(value) };
            format!("{number} {unit}").trim_end().to_owned()
        };
        let verdict = if ok { "" } else { ", OVER" };
        let bound = if bound.is_finite() { show(bound) + verdict } else { String::new() };
        println!("| {figure} | {} | {bound} |", show(value));
    }
}
