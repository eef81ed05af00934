//! Creates [node events](api::NodeEvent) from what the links and the ring report.
//!
//! Code that reports an event does not log it: the daemon derives the log line, the history row and the metrics from the value.

mod causes;
mod lateness;
mod position;
mod reporter;

pub use self::position::EventPosition;
pub(crate) use self::{
    causes::{selective_loss, stalled},
    lateness::DELAY_MIN,
    position::client_ring,
    reporter::{REFUSAL_MAX, Reporter},
};
