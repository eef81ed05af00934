//! The smoothing of round-trip times, for links and for the token.

use std::time::Duration;

/// A round-trip time, smoothed as in RFC 6298.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Rtt {
    pub(crate) smoothed: Duration,
    pub(crate) variation: Duration,
}

impl Rtt {
    /// The round-trip time after one more measurement.
    pub(crate) fn update(before: Option<Self>, sample: Duration) -> Self {
        match before {
            None => Self {
                smoothed: sample,
                variation: sample / 2,
            },
            Some(rtt) => Self {
                smoothed: (rtt.smoothed * 7 + sample) / 8,
                variation: (rtt.variation * 3 + rtt.smoothed.abs_diff(sample)) / 4,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_are_smoothed() {
        let ms = Duration::from_millis;
        let first = Rtt::update(None, ms(8));
        assert_eq!(
            first,
            Rtt {
                smoothed: ms(8),
                variation: ms(4)
            }
        );
        assert_eq!(
            Rtt::update(Some(first), ms(16)),
            Rtt {
                smoothed: ms(9),
                variation: ms(5)
            }
        );
    }
}
