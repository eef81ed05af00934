//! Times in JSON, and the intervals of a daemon that a reader of its events has to allow for.

use std::time::Duration;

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
    const DAYS_IN_400_YEARS: u64 = 146_097;
    let seconds = unix_ms / 1_000;
    let days = seconds / 86_400;
    let mut year = 1970 + days / DAYS_IN_400_YEARS * 400;
    let mut month = 1;
    let mut day = days % DAYS_IN_400_YEARS;
    while let Some(rest) = day.checked_sub(days_in(year, month)) {
        day = rest;
        year += month / 12;
        month = month % 12 + 1;
    }
    format!(
        "{year}-{month:02}-{:02} {:02}:{:02}:{:02} UTC",
        day + 1,
        seconds / 3_600 % 24,
        seconds / 60 % 60,
        seconds % 60
    )
}

const fn days_in(year: u64, month: u64) -> u64 {
    let is_leap = year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
    match month {
        2 if is_leap => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        _ => 31,
    }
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
    fn unix_times_are_written_with_leap_years() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_868_799, "2000-02-29 23:59:59 UTC"),
            (1_798_761_599, "2026-12-31 23:59:59 UTC"),
            (1_798_761_600, "2027-01-01 00:00:00 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
            (13_574_563_200, "2400-02-29 00:00:00 UTC"),
        ] {
            assert_eq!(utc(seconds * 1_000 + 999), text);
        }
    }
}
