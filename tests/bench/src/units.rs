//! Formats measured values.

/// Two decimals below 10, one below 100, and none above.
pub(crate) fn rounded(value: f64) -> String {
    let digits = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.digits$}")
}

/// Like [`rounded`], with commas between thousands. The value must not be negative.
pub(crate) fn readable(value: f64) -> String {
    let mut text = rounded(value);
    let whole_digits = text.find('.').unwrap_or(text.len());
    for position in (1..whole_digits).rev().skip(2).step_by(3) {
        text.insert(position, ',');
    }
    text
}

/// With two decimals.
pub(crate) fn ratio(value: f64) -> String {
    if value.is_infinite() {
        "∞".to_owned()
    } else {
        format!("{value:.2}")
    }
}

/// A time in µs, ms or s, whichever fits.
pub(crate) fn time(microseconds: f64) -> String {
    match microseconds {
        ..1e3 => format!("{} µs", rounded(microseconds)),
        ..1e6 => format!("{} ms", rounded(microseconds / 1e3)),
        f64::INFINITY => "∞".to_owned(),
        _ => format!("{} s", rounded(microseconds / 1e6)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_commas_between_thousands() {
        let numbers = [0.256, 7.4, 74.04, 740.4, 7_404.4, 58_528.2, 1_047_552.0].map(readable);
        assert_eq!(
            numbers,
            [
                "0.26",
                "7.40",
                "74.0",
                "740",
                "7,404",
                "58,528",
                "1,047,552"
            ]
        );
    }

    #[test]
    fn a_time_has_the_unit_that_fits() {
        assert_eq!(
            [63.14, 7_000.0, 8_036_000.0].map(time),
            ["63.1 µs", "7.00 ms", "8.04 s"]
        );
    }
}
