//! The thread that writes and reads the history, so that the loop never waits for the disk.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    time::{Duration, Instant},
};

use api::{ALIVE_INTERVAL, Event, EventKind, NodeEvent, PreviousRun, milliseconds};
use services::event::EventPosition;
use tokio::sync::{mpsc, oneshot};

use super::{
    history_files::{EventLog, HistoryFiles, Since},
    time_of_day::TimeOfDay,
    up_to_date,
};
use crate::{
    clock::{unix_ms, uptime},
    state_dir::last_boot::boot_id,
    worker::spawn_with_own_descriptors,
};

/// The handle to the thread. No method waits for the disk, except [`end`](Self::end).
#[derive(Clone, Debug)]
pub(crate) struct HistoryWriter {
    requests: SyncSender<Request>,
    lost: Arc<AtomicU64>,
}

/// What the thread tells the loop.
#[derive(Debug)]
pub(super) enum News {
    /// Writing has failed, or has recovered.
    Disk(Option<String>),
    /// The thread has detected and recorded this event.
    Kept(Box<Event>),
    /// Earlier runs have had all changes of the cluster until this Unix time.
    WasUpToDate(u64),
}

enum Request {
    Begin,
    FindUpToDate,
    Row(Box<Event>),
    Read {
        since: Since,
        bytes_max: usize,
        reply: oneshot::Sender<EventLog>,
    },
    End(SyncSender<()>),
}

/// The number of requests that are queued while the disk does not respond.
const REQUESTS_MAX: usize = 1024;

/// Bytes of rows that are buffered while the disk is full.
const UNWRITTEN_MAX: usize = 1024 * 1024;

/// The delay between the last row and fsync. A power failure loses the rows of this period.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// The retry interval after a failed write.
const RETRY: Duration = Duration::from_secs(10);

/// How long the daemon waits for the disk when it exits.
const END_MAX: Duration = Duration::from_millis(300);

impl HistoryWriter {
    /// Starts the thread. Call this before any socket exists, see [`spawn_with_own_descriptors`].
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub(super) fn start(
        history: HistoryFiles,
        position: EventPosition,
        tell: mpsc::Sender<News>,
    ) -> io::Result<Self> {
        let (requests, queue) = sync_channel(REQUESTS_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let mut state = WriterThread {
            history,
            position,
            started_ms: unix_ms(),
            ahead: Duration::ZERO,
            tell,
            lost: Arc::clone(&lost),
            unwritten: String::new(),
            is_synced: true,
            refused: None,
            time: TimeOfDay::new(),
            has_begun: false,
        };
        spawn_with_own_descriptors("history", move || state.work(&queue))?;
        Ok(Self { requests, lost })
    }

    /// Records that the daemon has started. Call this when no other daemon can be writing to the
    /// same files.
    pub(super) fn begin(&self) {
        // The queue is empty.
        let _ = self.requests.try_send(Request::Begin);
    }

    /// Asks for [`News::WasUpToDate`]. That may read the whole history.
    pub(super) fn find_up_to_date(&self) {
        let _ = self.requests.try_send(Request::FindUpToDate);
    }

    /// Appends a row. If the disk has not responded for a long time, the row is counted as lost.
    pub(super) fn keep(&self, row: Event) {
        if self.requests.try_send(Request::Row(Box::new(row))).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Reads the latest `bytes_max` bytes of the rows from `since` on. If the disk does not
    /// respond, there is no reply.
    pub(crate) fn read(&self, since: Since, bytes_max: usize) -> oneshot::Receiver<EventLog> {
        let (reply, replied) = oneshot::channel();
        let _ = self.requests.try_send(Request::Read {
            since,
            bytes_max,
            reply,
        });
        replied
    }

    /// Waits briefly until all rows are on stable storage.
    pub(super) fn end(&self) {
        let (done, is_done) = sync_channel(1);
        if self.requests.try_send(Request::End(done)).is_ok() {
            let _ = is_done.recv_timeout(END_MAX);
        }
    }

    /// The number of lost rows.
    pub(super) fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

/// The state of the thread.
struct WriterThread {
    history: HistoryFiles,
    /// That of the start, and its Unix time.
    position: EventPosition,
    started_ms: u64,
    /// How far the node's clock is ahead of the system's, because it has counted more pauses.
    ahead: Duration,
    tell: mpsc::Sender<News>,
    lost: Arc<AtomicU64>,
    /// Whole rows that are not written yet.
    unwritten: String,
    is_synced: bool,
    /// When a write last failed.
    refused: Option<Instant>,
    time: TimeOfDay,
    /// The files belong to this run.
    has_begun: bool,
}

impl WriterThread {
    /// Records the start, and how the previous run ended according to its last row.
    fn begin(&mut self) {
        let last = self
            .history
            .last_row()
            .and_then(|row| serde_json::from_slice::<Event>(&row).ok());
        let alive = last
            .as_ref()
            .and_then(|row| self.history.last_alive(row.run));
        let alive = alive.as_ref();
        // The uptime shows a reboot even if the clock has gone back meanwhile.
        let has_rebooted = |row: &Event| {
            let now = milliseconds(uptime());
            let last_seen_ms = alive.map_or(row.time_ms, |mark| mark.unix_ms);
            // A container has the uptime of its host, but a boot id of its own.
            let is_other_boot = |id: &str| !id.is_empty() && ![id, ""].contains(&&*boot_id());
            alive.is_some_and(|mark| now < mark.uptime_ms || is_other_boot(&mark.boot_id))
                || last_seen_ms < unix_ms().saturating_sub(now)
        };
        let previous = match &last {
            None => PreviousRun::None,
            Some(row) if row.kind() == EventKind::Stopped => PreviousRun::Stopped,
            Some(row) if has_rebooted(row) => PreviousRun::MachineRestarted,
            Some(_) => PreviousRun::Crashed,
        };
        let started = NodeEvent::Started {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            previous,
            last_seen_ms: alive.map(|mark| mark.unix_ms),
        };
        self.add_row(self.position.row(&started, self.started_ms));
        self.has_begun = true;
    }

    /// Records an event that this thread has detected just now.
    fn add(&mut self, event: &NodeEvent) {
        let mut position = self.position;
        position.at = protocol::Instant::ZERO + uptime() + self.ahead;
        self.add_row(position.row(event, unix_ms()));
    }

    fn add_row(&mut self, row: Event) {
        self.unwritten += &line(&row);
        let _ = self.tell.try_send(News::Kept(Box::new(row)));
        self.write();
    }

    fn work(&mut self, requests: &Receiver<Request>) {
        let mut told = 0;
        loop {
            if self.has_begun {
                // Without this, the end of the run is only known less exactly.
                let _ =
                    self.history
                        .mark_alive(self.position.run, milliseconds(uptime()), &boot_id());
            }
            let request = requests.recv_timeout(self.wait());
            // Before the next row, so that readers know where the shifted timestamps start.
            if let Some(by_ms) = self.time.look() {
                self.add(&NodeEvent::ClockSet { by_ms });
            }
            match request {
                Ok(Request::Begin) => self.begin(),
                Ok(Request::FindUpToDate) => {
                    let events = self.history.events_from_last(up_to_date::is_turning_point);
                    if let Some(until_ms) = up_to_date::until_ms(events) {
                        let _ = self.tell.try_send(News::WasUpToDate(until_ms));
                    }
                }
                Ok(Request::Row(row)) => {
                    self.ahead = self
                        .ahead
                        .max(Duration::from_millis(row.monotonic_ms).saturating_sub(uptime()));
                    let row = line(&row);
                    let lost = self.lost.load(Ordering::Relaxed);
                    if lost > told && self.unwritten.is_empty() {
                        self.add(&NodeEvent::EventsMissing { count: lost - told });
                        told = lost;
                    }
                    if self.unwritten.len() + row.len() <= UNWRITTEN_MAX {
                        self.unwritten += &row;
                    } else {
                        self.lost.fetch_add(1, Ordering::Relaxed);
                    }
                    self.write();
                }
                // Reads that nobody waits for any more would fill the queue.
                Ok(Request::Read { reply, .. }) if reply.is_closed() => {}
                Ok(Request::Read {
                    since,
                    bytes_max,
                    reply,
                }) => {
                    let mut log = self.history.read(since, bytes_max);
                    log.rows.extend_from_slice(self.unwritten.as_bytes());
                    drop(reply.send(log));
                }
                Ok(Request::End(done)) => {
                    self.refused = None;
                    self.write();
                    self.sync();
                    let _ = done.send(());
                }
                Err(RecvTimeoutError::Timeout) => {
                    self.write();
                    self.sync();
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    /// How long to wait for the next request.
    fn wait(&self) -> Duration {
        match (self.unwritten.is_empty(), self.is_synced) {
            (false, _) => RETRY,
            (true, false) => SYNC_DELAY,
            (true, true) => ALIVE_INTERVAL,
        }
    }

    fn write(&mut self) {
        let is_early = self
            .refused
            .is_some_and(|refused| refused.elapsed() < RETRY);
        if self.unwritten.is_empty() || is_early {
            return;
        }
        let (written, outcome) = self.history.append(&self.unwritten);
        self.unwritten.drain(..written);
        self.is_synced &= written == 0;
        match outcome {
            Ok(()) => {
                if self.refused.take().is_some() {
                    let _ = self.tell.try_send(News::Disk(None));
                }
            }
            Err(error) => {
                if self.refused.replace(Instant::now()).is_none() {
                    let trouble = format!("the event history cannot be written: {error}");
                    let _ = self.tell.try_send(News::Disk(Some(trouble)));
                }
            }
        }
    }

    fn sync(&mut self) {
        if !self.is_synced {
            // A failure surfaces on the next write.
            let _ = self.history.sync();
            self.is_synced = true;
        }
    }
}

fn line(row: &Event) -> String {
    // Serialising numbers and strings cannot fail.
    serde_json::to_string(row).unwrap_or_default() + "\n"
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn start(directory: &tempfile::TempDir) -> HistoryWriter {
        let history = HistoryFiles::new(directory.path().join("state/history"), 1 << 20);
        let writer = HistoryWriter::start(history, EventPosition::default(), mpsc::channel(1).0)
            .expect("a thread");
        writer.begin();
        writer
    }

    fn rows(writer: &HistoryWriter) -> Vec<String> {
        let rows = writer
            .read(Since::default(), usize::MAX)
            .blocking_recv()
            .expect("the thread runs")
            .rows;
        String::from_utf8(rows)
            .expect("text")
            .lines()
            .map(str::to_owned)
            .collect()
    }

    fn stopped() -> Event {
        EventPosition::default().row(&crate::exit::Exit::Done.event(), unix_ms())
    }

    #[test]
    fn a_start_says_how_the_last_run_has_ended() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let first = start(&directory);
        assert!(
            rows(&first)[0].contains(r#""previous":"none""#),
            "{:?}",
            rows(&first)
        );
        // It exits without recording that.
        first.end();
        let second = start(&directory);
        assert!(
            rows(&second)[1].contains(r#""previous":"crash""#),
            "{:?}",
            rows(&second)
        );
        second.keep(stopped());
        second.end();
        let third = start(&directory);
        let told = rows(&third);
        assert_eq!(told.len(), 4);
        assert!(
            told[3].contains("\"started\"") && told[3].contains(r#""previous":"stopped""#),
            "{told:?}"
        );
    }

    #[test]
    fn a_reboot_is_recognised_by_the_uptime_although_the_clock_has_gone_back() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let history = HistoryFiles::new(directory.path().join("state/history"), 1 << 20);
        let position = EventPosition {
            run: 7,
            ..EventPosition::default()
        };
        let last = position.row(&NodeEvent::DeviceVotes, unix_ms());
        history.append(&line(&last)).1.expect("written");
        history.mark_alive(7, u64::MAX, "").expect("written");
        let started: Event = serde_json::from_str(&rows(&start(&directory))[1]).expect("a row");
        let NodeEvent::Started {
            previous,
            last_seen_ms,
            ..
        } = started.what
        else {
            panic!("{started:?}")
        };
        assert_eq!(previous, PreviousRun::MachineRestarted);
        assert!(
            last_seen_ms.is_some_and(|time| time + 1_000 >= last.time_ms),
            "{started:?}"
        );
    }

    #[test]
    fn an_account_without_its_earlier_events_says_so() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let writer = start(&directory);
        let last = stopped();
        (0..3).for_each(|_| writer.keep(last.clone()));
        assert_eq!(rows(&writer).len(), 4);
        let log = writer
            .read(Since::default(), line(&last).len())
            .blocking_recv()
            .expect("the thread runs");
        assert_eq!((log.events(), log.is_cut), (vec![last], true));
    }

    #[test]
    fn what_a_bad_disk_does_not_take_is_kept_and_written_later() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        // Not even root can make a directory where there is a file.
        fs::write(directory.path().join("state"), "").expect("written");
        let writer = start(&directory);
        writer.keep(stopped());
        assert_eq!(rows(&writer).len(), 2);
        fs::remove_file(directory.path().join("state")).expect("removed");
        writer.end();
        assert_eq!(rows(&writer).len(), 2);
        let written = fs::read_to_string(directory.path().join("state/history/00000001.jsonl"));
        assert_eq!(written.expect("written").lines().count(), 2);
    }
}
