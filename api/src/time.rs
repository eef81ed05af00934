//! Times in JSON, and the intervals of a daemon that a reader of its events has to allow for.

use std::time::Duration;

use jiff::Timestamp;

/// A daemon marks this often that it runs. The time of a crash is known to within this.
pub const ALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// A daemon measures packet loss for this long before it reports it.
pub const LOSS_WINDOW: Duration = Duration::from_secs(5);

/// A daemon tries this often to raise a path MTU.
pub const MTU_RAISE_INTERVAL: Duration = Duration::from_secs(10);

/// A path without traffic is probed once in this time for each link of a node to a peer.
pub const PROBE_SPACING: Duration = Duration::from_millis(500);

/// The silence after which a peer is down, unless the configuration says otherwise.
pub const PEER_TIMEOUT_DEFAULT: Duration = Duration::from_secs(1);

/// A daemon records a pause of its own, and a stall of delivery, from this length on.
pub const STALL_MIN: Duration = Duration::from_secs(1);

/// A time as the admin API has it.
pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// A Unix time such as `2026-11-20 02:13:04 UTC`. The daemon knows no time zone.
pub(crate) fn utc(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok();
    // Another node may report any number.
    let time = time.and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX)
        .strftime("%F %T UTC")
        .to_string()
}

/// For `#[serde(with)]`.
pub(crate) mod as_milliseconds {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_u64(super::milliseconds(*time))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Duration, D::Error> {
        u64::deserialize(from).map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_unix_time_is_written_in_utc() {
        assert_eq!(utc(1_798_761_599_999), "2026-12-31 23:59:59 UTC");
        assert!(utc(u64::MAX).starts_with("9999-"));
    }
}
