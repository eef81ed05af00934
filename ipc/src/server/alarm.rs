//! The server's timer. Its descriptor is in the server's own epoll set, so the caller needs no
//! timer for the server's deadlines.

use std::{
    io,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    time::{Duration, Instant},
};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};

/// A timer that is rarely set, because each change is a system call. It may fire early, which
/// causes one spurious wake-up.
#[derive(Debug)]
pub(super) struct Alarm {
    timer: OwnedFd,
    /// When the descriptor becomes readable. It stays readable until the next change. `None`: the
    /// timer is disabled.
    armed: Option<Instant>,
}

impl Alarm {
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        Ok(Self {
            timer: timerfd_create(TimerfdClockId::Monotonic, flags)?,
            armed: None,
        })
    }

    /// The descriptor becomes readable at `due`, and is not readable before. The exception is a
    /// timer that was set for an earlier time: it fires once spuriously. `None`: there is no
    /// deadline.
    pub(super) fn set(&mut self, due: Option<Instant>, now: Instant) {
        if !must_change(self.armed, due, now) {
            return;
        }
        let delay = due.map_or(Duration::ZERO, |due| {
            due.saturating_duration_since(now).max(SHORTEST)
        });
        let value = Timespec {
            tv_sec: delay.as_secs() as i64,
            tv_nsec: delay.subsec_nanos().into(),
        };
        let once = Itimerspec {
            it_interval: Timespec {
                tv_sec: 0,
                tv_nsec: 0,
            },
            it_value: value,
        };
        // This fails only for invalid times.
        if timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once).is_ok() {
            self.armed = due;
        }
    }
}

impl AsFd for Alarm {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.timer.as_fd()
    }
}

/// Whether a timer that is set to `armed` must be re-armed for `due`.
fn must_change(armed: Option<Instant>, due: Option<Instant>, now: Instant) -> bool {
    match armed {
        None => due.is_some(),
        // It has expired.
        Some(armed) if armed <= now => due.is_none_or(|due| due > now),
        Some(armed) => due.is_some_and(|due| due < armed),
    }
}

/// Shortest delay. Zero would disable the timer.
const SHORTEST: Duration = Duration::from_nanos(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timer_changes_only_if_it_would_expire_too_late_or_has_expired_for_nothing() {
        let start = Instant::now();
        let at = |ms| Some(start + Duration::from_millis(ms));
        let now = start + Duration::from_millis(10);
        for (armed, due, expected) in [
            (None, None, false),
            (None, at(20), true),
            // It has expired: work that is left needs no change, a later deadline does.
            (at(5), at(10), false),
            (at(5), at(20), true),
            (at(5), None, true),
            // It expires early enough.
            (at(20), at(30), false),
            (at(20), None, false),
            (at(20), at(15), true),
        ] {
            assert_eq!(must_change(armed, due, now), expected, "{armed:?} {due:?}");
        }
    }
}
