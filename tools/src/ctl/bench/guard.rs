//! Stops a measurement that could disturb the cluster.
//!
//! A separate thread watches the cluster, because answers take longer while the ring is busy.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use corosync_client::{
    Error,
    cmap::{self, Value},
    quorum::{self, TrackFlags},
};

use crate::{Failure, local_daemon::Daemon};

/// Watches other clients, members and quorum, until it is dropped.
pub(super) struct Guard(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// Messages that the measurement has sent.
    sent: AtomicU64,
    /// Why the measurement must stop.
    reason: OnceLock<String>,
}

/// The connections of the thread.
struct Watch {
    quorum: quorum::Client,
    cmap: cmap::Client,
    /// The time and value of the first message count.
    since: Instant,
    before: u64,
}

/// Other clients are quiet if they send fewer messages per second. An idle pacemaker sends a few.
const OTHERS_MAX: u64 = 50;

/// How long to watch for other traffic before starting.
const LISTEN: Duration = Duration::from_millis(500);

/// The polling interval.
const POLL: Duration = Duration::from_millis(200);

impl Guard {
    /// Watches for other traffic briefly, then starts the thread.
    ///
    /// # Errors
    /// If other clients are sending.
    pub(super) fn start(daemon: &Daemon) -> Result<Self, Failure> {
        let quorum = daemon.quorum()?;
        let cmap = daemon.cmap()?;
        quorum.track_start(TrackFlags::CHANGES_ONLY)?;
        let watch = Watch {
            since: Instant::now(),
            before: received(&cmap)?,
            quorum,
            cmap,
        };
        let shared = Arc::<Shared>::default();
        thread::sleep(LISTEN);
        if let Some(reason) = watch.poll(&shared.sent)? {
            return Err(Failure::new(reason));
        }
        let seen = Arc::clone(&shared);
        thread::spawn(move || {
            while Arc::strong_count(&seen) > 1 && seen.reason.get().is_none() {
                thread::sleep(POLL);
                if let Some(reason) = watch
                    .poll(&seen.sent)
                    .unwrap_or_else(|error| Some(error.to_string()))
                {
                    let _ = seen.reason.set(reason);
                }
            }
        });
        Ok(Self(shared))
    }

    /// Whether the measurement may continue.
    ///
    /// # Errors
    /// If the measurement must stop.
    pub(super) fn check(&self) -> Result<(), Failure> {
        self.0
            .reason
            .get()
            .map_or(Ok(()), |reason| Err(Failure::new(reason)))
    }

    /// Counts the message that `send` sends as one of the measurement.
    pub(super) fn count(&self, send: impl FnOnce() -> Result<(), Error>) -> Result<(), Error> {
        // The ring may deliver it before `send` returns, and it would look like another client's.
        self.0.sent.fetch_add(1, Ordering::SeqCst);
        send().inspect_err(|_| {
            self.0.sent.fetch_sub(1, Ordering::SeqCst);
        })
    }
}

impl Watch {
    /// Why the measurement must stop, if it must.
    fn poll(&self, sent: &AtomicU64) -> Result<Option<String>, Error> {
        if self.quorum.dispatch(Some(Duration::ZERO))?.is_some() {
            return Ok(Some("stopped: membership or quorum has changed".to_owned()));
        }
        let received = received(&self.cmap)?.saturating_sub(self.before);
        // Read in this order, so that each of our delivered messages is already counted as sent.
        let rate = others(received, sent.load(Ordering::SeqCst), self.since.elapsed());
        Ok(rate.map(|rate| {
            format!(
                "stopped: other clients send {rate} messages per second; try again when the \
                 cluster is idle"
            )
        }))
    }
}

/// The message rate of other clients, per second, if it is too high. Messages of the measurement
/// that are still in flight hide some of them, but not for long.
fn others(received: u64, sent: u64, time: Duration) -> Option<u64> {
    let others =
        received.saturating_sub(sent) as f64 / time.as_secs_f64().max(LISTEN.as_secs_f64());
    (others > OTHERS_MAX as f64).then_some(others as u64)
}

/// The number of client messages that the ring has delivered here, from all nodes.
fn received(cmap: &cmap::Client) -> Result<u64, Error> {
    let mut all = 0;
    for service in ["runtime.services.cpg.", "runtime.services.evs."] {
        for (key, value) in cmap.entries(service)? {
            if key.as_str().ends_with(".rx")
                && let Value::U64(count) = value
            {
                all += count;
            }
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_messages_and_a_few_of_others_are_no_reason_to_stop() {
        let second = Duration::from_secs(1);
        assert_eq!(others(10_050, 10_000, second), None);
        assert_eq!(others(9_000, 10_000, second), None, "some are in flight");
        assert_eq!(others(10_051, 10_000, second), Some(51));
        assert_eq!(others(500, 0, 10 * second), None);
    }
}
