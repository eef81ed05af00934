//! Schedules made for one rule each, so that a breach of the rule is detected. Each of them is a normal test: it fails
//! if it detects a violation.

mod links;
mod membership;
mod ordering;
mod reach;
mod recovery;
mod services;

use std::time::Duration;

pub(crate) use self::{links::*, membership::*, ordering::*, reach::*, recovery::*, services::*};

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}
