//! A probe's side of the dialogue with the benchmark, and its stopwatch.

use std::{
    error::Error,
    io, thread,
    time::{Duration, Instant},
};

/// Any error ends the probe, and only its text is used.
pub(crate) type Result<T = ()> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

/// Takes samples until it is asked for none.
pub(super) fn serve(mut sample: impl FnMut() -> Result<Duration>) -> Result {
    println!("ready");
    for line in io::stdin().lines() {
        let count: usize = line?.parse()?;
        if count == 0 {
            break;
        }
        let samples = (0..count).map(|_| Ok(sample()?.as_nanos().to_string()));
        println!("samples {}", samples.collect::<Result<Vec<_>>>()?.join(" "));
    }
    Ok(())
}

pub(super) fn timed<T>(operation: impl FnOnce() -> Result<T>) -> Result<Duration> {
    let start = Instant::now();
    operation()?;
    Ok(start.elapsed())
}

/// Like [`timed`], after a pause. Without it, an ordinary user would exceed the admin API's limit
/// of 100 requests a second, and the figure would show only that limit.
pub(super) fn paced<T>(operation: impl FnOnce() -> Result<T>) -> Result<Duration> {
    thread::sleep(PAUSE);
    timed(operation)
}

const PAUSE: Duration = Duration::from_millis(20);
