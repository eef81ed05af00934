//! The priority of the two threads that admit root's clients: the acceptor, and root's thread for
//! files.
//!
//! A signal during libqb's handshake fails the connection. After a crash of `pacemaker-based`,
//! `pacemakerd` connects once for each child that has exited, while the next `SIGCHLD` is on its
//! way, and leaves the child down if that fails. corosync answers at real-time priority, so these
//! threads must not wait for a CPU either.
//!
//! But any user can keep the acceptor busy. At real-time priority, that would starve the kernel's
//! network threads, and use up the real-time budget that the loop shares. So each thread is raised
//! only for [`BUDGET`] of CPU time in each [`PERIOD`], and never above the loop.

use std::time::{Duration, Instant};

use rustix::process::getpriority_process;

use super::quota::cpu_time;
use crate::shm::server::Scheduling;

/// The priority of the thread that has created this value. It follows the process's main thread,
/// which runs the loop.
#[derive(Debug)]
pub(super) struct AdmissionPriority {
    /// The nice value with which the thread has started.
    usual_nice: i32,
    current: Scheduling,
    period_end: Instant,
    /// The thread's CPU time at which this period's budget is spent.
    budget_end: Duration,
    is_spent: bool,
}

impl AdmissionPriority {
    pub(super) fn new(now: Instant) -> Self {
        let usual_nice = getpriority_process(None).unwrap_or(0);
        Self {
            usual_nice,
            current: Scheduling::Normal(usual_nice),
            period_end: now,
            budget_end: Duration::ZERO,
            is_spent: false,
        }
    }

    /// Raises or lowers the thread. Call it before each wait for work.
    pub(super) fn update(&mut self, now: Instant) {
        let used = cpu_time();
        if now >= self.period_end {
            self.period_end = now + PERIOD;
            self.budget_end = used + BUDGET;
        }
        self.is_spent = used >= self.budget_end;
        let wanted = if self.is_spent {
            Scheduling::Normal(self.usual_nice)
        } else {
            raised(Scheduling::of_main_thread())
        };
        if wanted != self.current {
            wanted.apply();
            self.current = wanted;
        }
    }

    /// When a lowered thread must wake up to be raised. Otherwise the first client after a flood
    /// would wait for a CPU, however much later it comes.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.is_spent.then_some(self.period_end)
    }
}

/// The scheduling of a raised thread, beside a loop that has this one.
fn raised(main: Scheduling) -> Scheduling {
    match main {
        // With the same real-time priority, the loop would wait for a whole time slice.
        Scheduling::RealTime(REAL_TIME_MIN) => Scheduling::Normal(NICE_MIN),
        Scheduling::RealTime(_) => Scheduling::RealTime(REAL_TIME_MIN),
        Scheduling::Normal(nice) => Scheduling::Normal(nice),
    }
}

/// Enough for the few dozen connections with which Pacemaker starts.
const BUDGET: Duration = Duration::from_millis(100);
const PERIOD: Duration = Duration::from_secs(1);
const REAL_TIME_MIN: i32 = 1;
/// The nice value with the highest priority.
const NICE_MIN: i32 = -20;

#[cfg(test)]
mod tests {
    use super::{Scheduling::*, *};

    #[test]
    fn a_raised_thread_never_keeps_the_loop_waiting() {
        assert_eq!(
            [
                RealTime(99),
                RealTime(2),
                RealTime(1),
                Normal(-20),
                Normal(5)
            ]
            .map(raised),
            [
                RealTime(1),
                RealTime(1),
                Normal(-20),
                Normal(-20),
                Normal(5)
            ]
        );
    }
}
