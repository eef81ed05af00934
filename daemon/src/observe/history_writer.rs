//! The thread that writes and reads the history, so that the loop never waits for the disk.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use protocol::NodeId;
use services::event::{EventKind, EventPosition, NodeEvent, PreviousRun};

use super::{
    Call,
    history_files::{EventLog, HistoryFiles, time_of},
    row::{row, row_of_cut},
    time_of_day::{TimeOfDay, uptime},
};
use crate::{clock::unix_time, sys};

/// The handle to the thread. No method waits for the disk, except [`end`](Self::end).
#[derive(Clone, Debug)]
pub(crate) struct HistoryWriter {
    requests: SyncSender<Request>,
    lost: Arc<AtomicU64>,
}

/// Receives the rows that were read.
type Reply = Box<dyn FnOnce(Vec<u8>) + Send>;

/// Notifies the loop. It must not block.
type Notify = Box<dyn Fn(Call) + Send>;

enum Request {
    Begin,
    Row(String),
    Read { since: u64, bytes_max: usize, reply: Reply },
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

/// Interval between checks of the wall clock while idle.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// How long the daemon waits for the disk when it exits.
const END_MAX: Duration = Duration::from_millis(300);

impl HistoryWriter {
    /// Starts the thread. Call this before any socket exists, see [`sys::separate_descriptors`].
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub(super) fn start(history: HistoryFiles, node: NodeId, tell: Notify) -> io::Result<Self> {
        let (requests, queue) = sync_channel(REQUESTS_MAX);
        let (ready, is_ready) = sync_channel(1);
        let lost = Arc::new(AtomicU64::new(0));
        let mut state = WriterThread {
            history,
            node,
            tell,
            lost: Arc::clone(&lost),
            unwritten: String::new(),
            is_synced: true,
            refused: None,
            time: TimeOfDay::new(),
        };
        thread::Builder::new().name("history".to_owned()).spawn(move || {
            sys::separate_descriptors();
            let _ = ready.send(());
            state.work(&queue);
        })?;
        let _ = is_ready.recv();
        Ok(Self { requests, lost })
    }

    /// Records that the daemon has started. Call this when no other daemon can be writing to the same files.
    pub(super) fn begin(&self) {
        // The queue is empty.
        let _ = self.requests.try_send(Request::Begin);
    }

    /// Appends a row. If the disk has not responded for a long time, the row is counted as lost.
    pub(super) fn keep(&self, row: String) {
        if self.requests.try_send(Request::Row(row)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Reads the rows from `since` on (Unix time in milliseconds), and passes the latest `bytes_max` bytes of them to
    /// `reply`. If earlier ones are missing, the first row says so. If the disk does not respond, `reply` is dropped.
    ///
    /// `reply` runs on the history thread, which has its own descriptor table. It may therefore wake other threads and the
    /// loop, but not a task of a runtime that was created later: see [`sys::separate_descriptors`].
    pub(super) fn read(&self, since: u64, bytes_max: usize, reply: impl FnOnce(Vec<u8>) + Send + 'static) {
        let _ = self.requests.try_send(Request::Read { since, bytes_max, reply: Box::new(reply) });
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
    node: NodeId,
    tell: Notify,
    lost: Arc<AtomicU64>,
    /// Whole rows that are not written yet.
    unwritten: String,
    is_synced: bool,
    /// When a write last failed.
    refused: Option<Instant>,
    time: TimeOfDay,
}

impl WriterThread {
    /// Records the start, and how the previous run ended according to its last row.
    fn begin(&mut self) {
        let last = self.history.last_row();
        let is_stop = |row: &[u8]| {
            let name = format!("\"kind\":\"{}\"", EventKind::STOPPED.name);
            String::from_utf8_lossy(row).contains(&name)
        };
        let previous = match last {
            None => PreviousRun::None,
            Some(row) if is_stop(&row) => PreviousRun::Stopped,
            Some(row) if time_of(&row).is_some_and(is_before_boot) => PreviousRun::MachineRestarted,
            Some(_) => PreviousRun::Crashed,
        };
        let event = NodeEvent::Started { version: env!("CARGO_PKG_VERSION"), previous };
        self.add(&event);
    }

    fn add(&mut self, event: &NodeEvent) {
        self.unwritten += &row(self.node, unix_time(), EventPosition::default(), &event.facts());
        self.write();
    }

    fn work(&mut self, requests: &Receiver<Request>) {
        let mut told = 0;
        loop {
            let request = requests.recv_timeout(self.wait());
            // Before the next row, so that readers know where the shifted timestamps start.
            if let Some(by_ms) = self.time.look() {
                let event = NodeEvent::ClockSet { by_ms };
                self.add(&event);
                (self.tell)(Call::Kept(event));
            }
            match request {
                Ok(Request::Begin) => self.begin(),
                Ok(Request::Row(row)) => {
                    let lost = self.lost.load(Ordering::Relaxed);
                    if lost > told && self.unwritten.is_empty() {
                        let event = NodeEvent::EventsMissing(lost - told);
                        self.add(&event);
                        (self.tell)(Call::Kept(event));
                        told = lost;
                    }
                    if self.unwritten.len() + row.len() <= UNWRITTEN_MAX {
                        self.unwritten += &row;
                    } else {
                        self.lost.fetch_add(1, Ordering::Relaxed);
                    }
                    self.write();
                }
                Ok(Request::Read { since, bytes_max, reply }) => reply(self.read(since, bytes_max)),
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
            (true, true) => CLOCK_CHECK_INTERVAL,
        }
    }

    fn write(&mut self) {
        let is_early = self.refused.is_some_and(|refused| refused.elapsed() < RETRY);
        if self.unwritten.is_empty() || is_early {
            return;
        }
        let (written, outcome) = self.history.append(&self.unwritten);
        self.unwritten.drain(..written);
        self.is_synced &= written == 0;
        match outcome {
            Ok(()) => {
                if self.refused.take().is_some() {
                    (self.tell)(Call::Disk(None));
                }
            }
            Err(error) => {
                if self.refused.replace(Instant::now()).is_none() {
                    let trouble = format!("the event history cannot be written: {error}");
                    (self.tell)(Call::Disk(Some(trouble)));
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

    fn read(&self, since: u64, bytes_max: usize) -> Vec<u8> {
        let EventLog { mut rows, is_cut } = self.history.read(since, bytes_max);
        if is_cut {
            let mut begin = row_of_cut(self.node, time_of(&rows).unwrap_or(since)).into_bytes();
            begin.append(&mut rows);
            rows = begin;
        }
        rows.extend_from_slice(self.unwritten.as_bytes());
        rows
    }
}

/// Whether this Unix time in milliseconds is before the last boot.
fn is_before_boot(time: u64) -> bool {
    u128::from(time) < unix_time().saturating_sub(uptime()).as_millis()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn start(directory: &tempfile::TempDir) -> HistoryWriter {
        let history = HistoryFiles::new(directory.path().join("state/history"), 1 << 20);
        let writer = HistoryWriter::start(history, NodeId::new(1).expect("not zero"), Box::new(|_| {}))
            .expect("a thread");
        writer.begin();
        writer
    }

    fn rows(writer: &HistoryWriter) -> Vec<String> {
        let (tell, told) = sync_channel(1);
        writer.read(0, usize::MAX, move |rows| tell.send(rows).expect("the test waits"));
        let rows = told.recv().expect("the thread runs");
        String::from_utf8(rows).expect("text").lines().map(str::to_owned).collect()
    }

    fn stopped() -> String {
        let event = crate::cli::Exit::Done.event();
        row(NodeId::new(1).expect("not zero"), unix_time(), EventPosition::default(), &event.facts())
    }

    #[test]
    fn a_start_says_how_the_last_run_has_ended() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let first = start(&directory);
        assert!(!rows(&first)[0].contains("cause"), "{:?}", rows(&first));
        // It exits without recording that.
        first.end();
        let second = start(&directory);
        assert!(rows(&second)[1].contains("\"cause\":\"crash\""), "{:?}", rows(&second));
        second.keep(stopped());
        second.end();
        let third = start(&directory);
        let told = rows(&third);
        assert_eq!(told.len(), 4);
        assert!(told[3].contains("\"started\"") && !told[3].contains("cause"), "{told:?}");
    }

    #[test]
    fn an_account_without_its_earlier_events_says_so() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let writer = start(&directory);
        let last = stopped();
        (0..3).for_each(|_| writer.keep(last.clone()));
        assert_eq!(rows(&writer).len(), 4);
        let (tell, told) = sync_channel(1);
        writer.read(0, last.len(), move |rows| tell.send(rows).expect("the test waits"));
        let time = time_of(last.as_bytes()).expect("a row");
        let expected = row_of_cut(NodeId::new(1).expect("not zero"), time) + &last;
        assert_eq!(String::from_utf8_lossy(&told.recv().expect("the thread runs")), expected);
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
