//! When the members call each other, and when a missing answer counts.

use std::time::Duration;

use crate::ring::common::Common;

/// The time from a visit of the token to the first call.
pub(super) fn first_call(common: &Common) -> Duration {
    // A large ring under load needs a while for each rotation, and calls between all pairs would
    // slow it further.
    let rotation = common
        .settings
        .pacing()
        .busy_rotation(common.token_timeout());
    let wait = call_interval(common).min(WARN_AFTER).max(rotation);
    // An idle token rests at one member for this time, and is not overdue meanwhile.
    common.settings.token_hold + wait
}

/// A member is called again when its last promise is this old.
pub(super) fn call_interval(common: &Common) -> Duration {
    common.token_timeout() / CALLS_PER_LEASE
}

/// The time between two rounds of calls, each of which goes to the members that are due. The lease
/// must outlast one round that is lost, which limits how far a large cluster slows them down.
pub(super) fn round_interval(common: &Common) -> Duration {
    let lease = common.token_timeout();
    let paced = common.settings.pacing().urgent().min(lease / 4);
    ROUND_INTERVAL_MAX.min(lease / ROUNDS_PER_LEASE).max(paced)
}

/// A member counts as away when its last answer is this old.
pub(super) fn away_after(common: &Common) -> Duration {
    common.token_timeout() / 2
}

const CALLS_PER_LEASE: u32 = 8;

/// More rounds than calls, so that a lost call or answer is soon repeated.
const ROUNDS_PER_LEASE: u32 = 16;

/// The longest time between two rounds in a small ring. An outage that ends just within a long
/// token timeout must not cost the lease.
pub(super) const ROUND_INTERVAL_MAX: Duration = Duration::from_millis(100);

/// A wait is logged when the calls have gone on for this long, and in a small ring they begin after
/// this time at the latest. With a short token timeout, the ring has ended by then.
pub(super) const WARN_AFTER: Duration = Duration::from_secs(1);
