//! Durations on the command line.

use std::{ops::RangeInclusive, time::Duration};

use jiff::{Span, SpanRelativeTo};

/// Parses a duration such as `500ms`, `90s`, `1h30m` or `2 days`. A number alone is in seconds, as
/// for sleep(1).
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let unit = if text.parse::<f64>().is_ok() { "s" } else { "" };
    format!("{text}{unit}")
        .parse::<Span>()
        .and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()))
        .ok()
        .and_then(|signed| Duration::try_from(signed).ok())
        .ok_or_else(|| "expected a duration such as 500ms, 30s, 10m, 2h or 1d".to_owned())
}

/// The same with limits.
pub(crate) fn within(text: &str, limits: RangeInclusive<Duration>) -> Result<Duration, String> {
    let duration = parse(text)?;
    if limits.contains(&duration) {
        Ok(duration)
    } else {
        Err(format!(
            "expected {:?} to {:?}",
            limits.start(),
            limits.end()
        ))
    }
}

/// The same in seconds, rounded up.
pub(crate) fn seconds(text: &str, limits: RangeInclusive<u32>) -> Result<u32, String> {
    let limit = |seconds: &u32| Duration::from_secs((*seconds).into());
    let duration = within(text, limit(limits.start())..=limit(limits.end()))?;
    Ok(duration.as_secs_f64().ceil() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_units_or_is_in_seconds() {
        for (text, ms) in [
            ("0", 0),
            ("0.1", 100),
            ("30", 30_000),
            ("500ms", 500),
            ("1m30s", 90_000),
            ("2h", 7_200_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(parse(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in [
            "",
            "h",
            "-1",
            "-1h",
            "1h ago",
            "inf",
            "99999999d",
            "1 month",
            "ü",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn seconds_are_limited_and_never_rounded_to_zero() {
        assert_eq!(seconds("1ms", 0..=60), Ok(1));
        assert_eq!(seconds("1m", 0..=60), Ok(60));
        for text in ["0s", "61s"] {
            assert_eq!(seconds(text, 1..=60), Err("expected 1s to 60s".to_owned()));
        }
    }
}
