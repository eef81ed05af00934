//! Moments on the common clock, their differences, and the tolerances that all rules share.
//!
//! Times from other nodes may be in any order, so differences have a sign, unlike [`Duration`].

use std::{
    fmt,
    ops::{Add, Div, Mul, Sub},
    time::Duration,
};

/// The corrected times of two nodes may differ by this much.
pub(crate) const SLACK: Delta = Delta::millis(400);

/// Nodes connect within this time after a fault has ended.
pub(crate) const RECONNECT: Delta = Delta::seconds(3);

pub(crate) const DAY: Delta = Delta::seconds(86_400);

/// A moment, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Time(pub(crate) i64);

/// The time from one moment to another. `Display` gives the two largest units that matter.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Delta(i64);

/// When something has ended. `Open` is later than any moment.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum End {
    At(Time),
    Open,
}

impl Time {
    /// Before all events. Only for comparisons.
    pub(crate) const MIN: Self = Self(i64::MIN);

    /// A reading of a node's system clock.
    pub(crate) fn unix(ms: u64) -> Self {
        Self(Delta::millis(ms).0)
    }
}

impl Delta {
    pub(crate) const ZERO: Self = Self(0);

    /// Limited to about 500 years, so that sums of another node's numbers cannot overflow.
    pub(crate) const fn millis(ms: u64) -> Self {
        const MAX: u64 = 1 << 44;
        Self(if ms < MAX { ms } else { MAX }.cast_signed())
    }

    pub(crate) const fn seconds(seconds: u64) -> Self {
        Self::millis(seconds.saturating_mul(1_000))
    }

    pub(crate) fn of(time: Duration) -> Self {
        Self::millis(api::milliseconds(time))
    }

    pub(crate) const fn as_millis(self) -> i64 {
        self.0
    }

    pub(crate) const fn abs(self) -> Self {
        Self(self.0.abs())
    }

    /// The next multiple of `step_ms`, without a sign.
    pub(crate) const fn round_up(self, step_ms: u64) -> Self {
        Self::millis(self.0.unsigned_abs().next_multiple_of(step_ms))
    }
}

impl End {
    pub(crate) const fn time(self) -> Option<Time> {
        match self {
            Self::At(time) => Some(time),
            Self::Open => None,
        }
    }

    pub(crate) const fn is_open(self) -> bool {
        matches!(self, Self::Open)
    }

    /// This end, or `limit` if that comes first.
    pub(crate) fn at_most(self, limit: Time) -> Time {
        self.time().map_or(limit, |time| time.min(limit))
    }
}

macro_rules! operator {
    ($trait:ident::$method:ident($left:ty, $right:ty) -> $output:ident) => {
        impl $trait<$right> for $left {
            type Output = $output;

            fn $method(self, other: $right) -> $output {
                $output(self.0.$method(other.0))
            }
        }
    };
}

operator!(Add::add(Time, Delta) -> Time);
operator!(Sub::sub(Time, Delta) -> Time);
operator!(Sub::sub(Time, Time) -> Delta);
operator!(Add::add(Delta, Delta) -> Delta);
operator!(Sub::sub(Delta, Delta) -> Delta);

impl Add<Delta> for End {
    type Output = Self;

    fn add(self, delta: Delta) -> Self {
        self.time().map_or(Self::Open, |end| Self::At(end + delta))
    }
}

impl Mul<i64> for Delta {
    type Output = Self;

    fn mul(self, factor: i64) -> Self {
        Self(self.0 * factor)
    }
}

impl Div<i64> for Delta {
    type Output = Self;

    fn div(self, divisor: i64) -> Self {
        Self(self.0 / divisor)
    }
}

impl fmt::Display for Delta {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1_000;
        match seconds {
            ..10 => write!(f, "{seconds}.{} s", self.0 % 1_000 / 100),
            10..120 => write!(f, "{seconds} s"),
            120..7_200 => write!(f, "{} min {} s", seconds / 60, seconds % 60),
            7_200..172_800 => write!(f, "{} h {} min", seconds / 3_600, seconds / 60 % 60),
            _ => write!(f, "{} days", seconds / 86_400),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units_that_fit() {
        let shown = [700, 12_345, 303_000, 7_800_000, 400_000_000].map(|ms| Delta(ms).to_string());
        assert_eq!(
            shown,
            ["0.7 s", "12 s", "5 min 3 s", "2 h 10 min", "4 days"]
        );
    }

    #[test]
    fn what_continues_ends_after_every_moment() {
        assert!(End::At(Time(i64::MAX)) < End::Open);
        assert_eq!(End::Open + DAY, End::Open);
    }
}
