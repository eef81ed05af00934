//! Creates [node events](api::NodeEvent) from what the links and the ring report.
//!
//! Code that reports an event does not log it: the daemon derives the log line, the history row and
//! the metrics from the value.

mod causes;
mod lateness;
mod position;
mod reporter;

pub use self::position::EventPosition;
pub(crate) use self::{
    causes::{link_quality, selective_loss, stalled},
    lateness::DELAY_MIN,
    position::client_ring,
    reporter::{REFUSAL_MAX, Reporter},
};

#[cfg(test)]
mod tests {
    use protocol::links::{LinkSettings, RAISE_EVERY, RECHECK, WATCHED};

    /// Neither crate imports the other, and the diagnosis dates faults by these intervals.
    #[test]
    fn the_links_keep_the_intervals_that_the_api_promises() {
        assert_eq!(api::LOSS_WINDOW, WATCHED);
        assert_eq!(api::MTU_RAISE_INTERVAL, RAISE_EVERY);
        assert_eq!(api::PROBE_SPACING, RECHECK / 2);
        assert_eq!(
            api::PEER_TIMEOUT_DEFAULT,
            LinkSettings::PEER_TIMEOUT_DEFAULT
        );
    }
}
