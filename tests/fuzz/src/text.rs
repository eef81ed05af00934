//! Common code for both syntaxes of the configuration file.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// Limit on the CPU time for one input. Valid code needs much less. Time used by other processes does not
/// count.
const TIME_MAX: Duration = Duration::from_secs(1);

/// Passes on the text alone, and again after a valid list of nodes.
pub fn run(bytes: &[u8], nodes: &str, survives: impl Fn(&str)) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let start = cpu_time();
    survives(text);
    survives(&[nodes, text].concat());
    assert!(cpu_time() - start < TIME_MAX, "too slow");
}

/// The CPU time that this thread has used.
fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("not negative")
}
