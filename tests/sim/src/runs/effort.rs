//! How much the scenarios try: a sample by default, everything with `FULL=1`, and long versions
//! with `DEEP=1`.

/// Whether scenarios run all their combinations, at full length: `FULL=1` or `DEEP=1` is in the
/// environment.
pub fn is_full() -> bool {
    std::env::var_os("FULL").is_some() || is_deep()
}

/// Whether scenarios run many more trials and larger clusters: `DEEP=1` is in the environment.
pub fn is_deep() -> bool {
    std::env::var_os("DEEP").is_some()
}

/// `short` by default, and `full` in a full run.
pub fn short_or<T>(short: T, full: T) -> T {
    if is_full() { full } else { short }
}

/// The moments at which a scenario injects its fault. By default every third one.
pub fn sample<I: Iterator>(all: I) -> impl Iterator<Item = I::Item> {
    all.step_by(short_or(3, 1))
}

/// The cluster sizes to run, out of an ascending list. By default the smallest and the median.
pub(crate) fn sizes<T: Copy>(all: &[T]) -> Vec<T> {
    if is_full() || all.len() <= 2 {
        all.to_vec()
    } else {
        vec![all[0], all[all.len() / 2]]
    }
}

/// The loss rates to run, per 1,000, out of an ascending list. By default the lowest, and the
/// highest that must not change a ring, because scenarios assert less above it.
pub(crate) fn losses(all: &[u32]) -> Vec<u32> {
    if is_full() || all.len() <= 2 {
        return all.to_vec();
    }
    let highest = all[1..]
        .iter()
        .copied()
        .rfind(|&loss| loss <= TOLERATED_LOSS);
    vec![all[0], highest.unwrap_or(all[1])]
}

/// A ring must survive this loss, per 1,000, without a change. Above it, the token may be lost for
/// too long.
pub(crate) const TOLERATED_LOSS: u32 = 100;
