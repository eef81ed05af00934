//! The log line that names the members for which the ring is waiting.

use tracing::warn;

use super::{
    callee::Callee,
    schedule::{self, ROUND_INTERVAL_MAX, WARN_AFTER},
};
use crate::{ring::common::Common, time::Instant};

/// Warns at most once for each absence of the token.
#[derive(Debug, Default)]
pub(super) struct OverdueWarning {
    /// When the calls begin for this absence. `None` if no warning is wanted any more.
    first_call: Option<Instant>,
}

impl OverdueWarning {
    pub(super) fn arm(&mut self, first_call: Instant) {
        self.first_call = Some(first_call);
    }

    pub(super) fn log_if_due(&mut self, common: &Common, callees: &[Callee]) {
        let now = common.now;
        let Some(first) = self
            .first_call
            .take_if(|first| now.since(*first) >= WARN_AFTER)
        else {
            return;
        };
        // This runs in every round of calls. If it is two rounds late, this node itself was paused
        // and has called nobody, so it must not blame the others.
        let round = ROUND_INTERVAL_MAX.max(schedule::round_interval(common));
        if now.since(first) > WARN_AFTER + round * 2 {
            return;
        }
        let silent: Vec<String> = callees
            .iter()
            .filter(|callee| callee.has_missed_calls(first))
            .map(|callee| format!("node {}", callee.member.node))
            .collect();
        let cause = if silent.is_empty() {
            "all members answer".to_owned()
        } else {
            format!("no answer from {}", silent.join(", "))
        };
        warn!(
            "the token has not been received for {} ms, and messages wait for up to {} ms: {cause}",
            common.now.since(common.visits.last).as_millis(),
            common.token_timeout().as_millis(),
        );
    }
}
