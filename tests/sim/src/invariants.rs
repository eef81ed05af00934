//! The properties that must hold in every run. Each file contains one published property.
//!
//! Each property takes a [`History`] and returns a description of the first violation that it
//! finds.

use std::fmt;

use crate::history::{ClientHistory, History};

pub mod configurations;
pub mod group_views;
pub mod integrity;
pub mod no_duplicate;
pub mod no_gap;
pub mod one_configuration;
pub mod quorate_side;
pub mod ring_agreement;
pub mod ring_atomicity;
pub mod ring_causality;
pub mod ring_configurations;
pub mod ring_ids;
pub mod ring_origin;
pub mod ring_safety;
pub mod ring_self;
pub mod safe_delivery;
pub mod self_delivery;
pub mod total_order;
pub mod views_in_step;
pub mod virtual_synchrony;

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod ring_tests;
mod segments;
mod spans;

/// A property that does not hold in a run.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Violation {
    /// The property's name, as in the list of properties.
    pub property: &'static str,
    /// The events that violate the property, for the developer.
    pub story: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.property, self.story)
    }
}

/// Checks one property of a run.
type Property = fn(&History) -> Result<(), String>;

/// All properties that are checked after a run, with their names.
const PROPERTIES: [(&str, Property); 18] = [
    ("integrity", integrity::check),
    ("no duplicate", no_duplicate::check),
    ("total order", total_order::check),
    ("no gap", no_gap::check),
    ("self-delivery", self_delivery::check),
    ("virtual synchrony", virtual_synchrony::check),
    ("safe delivery", safe_delivery::check),
    ("configurations", configurations::check),
    ("one configuration", one_configuration::check),
    ("ring ids", ring_ids::check),
    ("group views", group_views::check),
    ("ring configurations", ring_configurations::check),
    ("ring origin", ring_origin::check),
    ("ring agreement", ring_agreement::check),
    ("ring atomicity", ring_atomicity::check),
    ("ring safety", ring_safety::check),
    ("ring self-delivery", ring_self::check),
    ("ring causality", ring_causality::check),
];

/// All violated properties, each with its first violation. Violations that were detected during the
/// run come first.
pub fn check(history: &History) -> Vec<Violation> {
    let at_once = history.rings.broken.iter().take(BROKEN_MAX);
    let at_once = at_once.map(|(property, story)| Violation {
        property,
        story: story.clone(),
    });
    let checked = PROPERTIES.iter().filter_map(|&(property, check)| {
        Some(Violation {
            property,
            story: check(history).err()?,
        })
    });
    at_once.chain(checked).collect()
}

/// Formats a client's events around the event at `index`.
fn excerpt(client: &ClientHistory, index: usize) -> String {
    let start = index.saturating_sub(EXCERPT_BEFORE);
    let mut text = format!("\n  {client}:");
    for (at, seen) in client
        .seen
        .iter()
        .enumerate()
        .skip(start)
        .take(EXCERPT_BEFORE + EXCERPT_AFTER)
    {
        let mark = if at == index { ">" } else { " " };
        text += &format!(
            "\n  {mark} {at:5} {} step {} {}",
            seen.at, seen.step, seen.what
        );
    }
    text
}

/// Events shown before the one that violates a property.
const EXCERPT_BEFORE: usize = 8;
/// Events shown from the violating one on.
const EXCERPT_AFTER: usize = 4;
/// The most violations that are reported of those detected during the run.
const BROKEN_MAX: usize = 3;
