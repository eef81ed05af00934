//! The CPU load of the whole machine.

use std::fs;

/// The CPU time of the whole machine so far, in ticks.
pub(crate) struct CpuLoad {
    busy: f64,
    all: f64,
}

impl CpuLoad {
    pub(crate) fn now() -> Self {
        let stat = fs::read_to_string("/proc/stat").expect("read the machine's times");
        let line = stat.lines().next().expect("a line for all CPUs");
        let ticks: Vec<f64> = line
            .split_whitespace()
            .skip(1)
            .filter_map(|field| field.parse().ok())
            .collect();
        // The fields are user, nice, system, idle, iowait, irq, softirq, steal; those after it are
        // counted in user.
        let all = ticks.iter().take(8).sum();
        Self {
            busy: all - ticks.iter().skip(3).take(2).sum::<f64>(),
            all,
        }
    }

    /// The share of CPU time that was used since then, in percent.
    pub(crate) fn busy_percent(&self) -> f64 {
        let now = Self::now();
        100.0 * (now.busy - self.busy) / (now.all - self.all).max(1.0)
    }
}
