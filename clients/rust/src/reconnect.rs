//! Reconnecting after a connection is lost.
//!
//! A connection ends when the daemon exits. The next connection starts without state: the process
//! is in no group, tracks nothing, and has missed the events in between. So the library does not
//! restore connections by itself. Instead, a program puts its whole setup into one closure, from
//! connecting to joining groups. This is a *session*; [`Backoff`] runs the closure until it
//! succeeds.
//!
//! ```no_run
//! # fn main() -> Result<(), corosync_client::Error> {
//! use corosync_client::{Error, cpg, reconnect::Backoff};
//!
//! let group = cpg::GroupName::new(b"example").expect("at most 128 bytes");
//! loop {
//!     // Waits for the daemon without limit. Errors that waiting cannot solve, such as a refusal, end the program.
//!     let client = Backoff::default().run(|| {
//!         let client = cpg::Client::connect(None)?;
//!         client.join(group)?;
//!         Ok(client)
//!     })?;
//!     loop {
//!         match client.dispatch(None) {
//!             Ok(event) => println!("{event:?}"),
//!             Err(Error::Disconnected) => break,
//!             Err(error) => return Err(error),
//!         }
//!     }
//! }
//! # }
//! ```
//!
//! A program with several connections should open all of them in the closure, because they all end
//! with the daemon.

use std::time::{Duration, Instant};

use crate::Error;

/// Exponential backoff between attempts to open a session, with an optional timeout.
///
/// Delays start at 10 ms and double up to one second. So a client connects soon after the daemon
/// starts, and causes little load while the daemon is down.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    limit: Option<Duration>,
}

impl Default for Backoff {
    /// Retries indefinitely.
    fn default() -> Self {
        Self {
            first: Duration::from_millis(10),
            longest: Duration::from_secs(1),
            limit: None,
        }
    }
}

impl Backoff {
    /// Tries for at most `time`, then returns the error of the last attempt. Its delays grow only
    /// up to 100 ms.
    pub fn within(time: Duration) -> Self {
        Self {
            limit: Some(time),
            longest: Duration::from_millis(100),
            ..Self::default()
        }
    }

    /// Sets the maximum delay between two attempts.
    #[must_use]
    pub fn longest_pause(mut self, longest: Duration) -> Self {
        self.longest = longest;
        self
    }

    /// Runs `open` until it succeeds. It is repeated while the daemon is not running, is not ready,
    /// or disconnects.
    ///
    /// # Errors
    /// Errors of `open` that are not [transient](Error::is_transient). On timeout, any error of the
    /// last attempt.
    pub fn run<T>(self, mut open: impl FnMut() -> Result<T, Error>) -> Result<T, Error> {
        let mut pauses = Pauses::new(self);
        loop {
            match pauses.after(open())? {
                Next::Session(session) => return Ok(session),
                Next::Pause(pause) => std::thread::sleep(pause),
            }
        }
    }

    /// As [`Self::run`], for tasks.
    ///
    /// # Errors
    /// As [`Self::run`].
    #[cfg(feature = "async")]
    pub async fn run_async<T, F>(self, mut open: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut pauses = Pauses::new(self);
        loop {
            match pauses.after(open().await)? {
                Next::Session(session) => return Ok(session),
                Next::Pause(pause) => tokio::time::sleep(pause).await,
            }
        }
    }
}

/// What to do after an attempt.
enum Next<T> {
    Session(T),
    Pause(Duration),
}

/// The next pause and the time limit.
struct Pauses {
    next: Duration,
    longest: Duration,
    deadline: Option<Instant>,
}

impl Pauses {
    fn new(backoff: Backoff) -> Self {
        // A deadline that overflows the clock means no timeout.
        let deadline = backoff
            .limit
            .and_then(|limit| Instant::now().checked_add(limit));
        Self {
            next: backoff.first.min(backoff.longest),
            longest: backoff.longest,
            deadline,
        }
    }

    fn after<T>(&mut self, result: Result<T, Error>) -> Result<Next<T>, Error> {
        let left = self
            .deadline
            .map(|deadline| deadline.saturating_duration_since(Instant::now()));
        match result {
            Ok(session) => Ok(Next::Session(session)),
            Err(error) if error.is_transient() && left != Some(Duration::ZERO) => {
                let pause = left.map_or(self.next, |left| self.next.min(left));
                self.next = (self.next * 2).min(self.longest);
                Ok(Next::Pause(pause))
            }
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest() {
        let backoff = Backoff::default().longest_pause(Duration::from_millis(30));
        let mut pauses = Pauses::new(backoff);
        let mut next = || match pauses.after::<()>(Err(Error::NotReady)) {
            Ok(Next::Pause(pause)) => pause.as_millis(),
            _ => panic!("a pause"),
        };
        assert_eq!([next(), next(), next(), next()], [10, 20, 30, 30]);
    }

    #[test]
    fn what_waiting_does_not_fix_is_given_back_at_once() {
        let mut tries = 0;
        let result: Result<(), _> = Backoff::default().run(|| {
            tries += 1;
            Err(Error::Service(ipc::message::CsError::Exist))
        });
        assert!(matches!(result, Err(Error::Service(_))) && tries == 1);
    }

    #[test]
    fn the_longest_time_is_no_limit() {
        let mut pauses = Pauses::new(Backoff::within(Duration::MAX));
        assert!(matches!(
            pauses.after::<()>(Err(Error::NotReady)),
            Ok(Next::Pause(_))
        ));
    }

    #[test]
    fn without_time_there_is_one_try() {
        let mut tries = 0;
        let result: Result<(), _> = Backoff::within(Duration::ZERO).run(|| {
            tries += 1;
            Err(Error::NotReady)
        });
        assert!(matches!(result, Err(Error::NotReady)) && tries == 1);
    }
}
