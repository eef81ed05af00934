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

/// Orders for the thread. No method waits for the disk, except [`end`](Self::end).
#[derive(Clone, Debug)]
pub(crate) struct HistoryWriter {
    orders: SyncSender<Order>,
    lost: Arc<AtomicU64>,
}

/// Takes the rows that were read.
type Reply = Box<dyn FnOnce(Vec<u8>) + Send>;

/// Tells the loop what this thread has found. It must not wait.
type Notify = Box<dyn Fn(Call) + Send>;

enum Order {
    Begin,
    Row(String),
    Read { since: u64, bytes_max: usize, reply: Reply },
    End(SyncSender<()>),
}

/// Orders that wait while the disk does not answer.
const ORDERS_MAX: usize = 1024;

/// Bytes of rows that are kept while the disk is full.
const UNWRITTEN_MAX: usize = 1024 * 1024;

/// Time between the last row and the wait for stable storage. A power failure costs the rows of this time.
const SYNC_DELAY: Duration = Duration::from_secs(1);

/// Time between two attempts to write while the disk refuses it.
const RETRY: Duration = Duration::from_secs(10);

/// Time between two looks at the time of day, if there is nothing else to do.
const CLOCK_LOOK: Duration = Duration::from_secs(60);

/// How long the end of the daemon waits for the disk.
const END_MAX: Duration = Duration::from_millis(300);

impl HistoryWriter {
    /// Starts the thread. Call this before any socket exists, see [`sys::separate_descriptors`].
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub(super) fn start(history: HistoryFiles, node: NodeId, tell: Notify) -> io::Result<Self> {
        let (orders, queue) = sync_channel(ORDERS_MAX);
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
        Ok(Self { orders, lost })
    }

    /// Writes that the daemon has started. Call this when no other daemon can be writing to the same files.
    pub(super) fn begin(&self) {
        // The queue is empty.
        let _ = self.orders.try_send(Order::Begin);
    }

    /// Keeps a row. If the disk does not answer for long, the row is counted as lost.
    pub(super) fn keep(&self, row: String) {
        if self.orders.try_send(Order::Row(row)).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Reads the rows from `since` on, in milliseconds since 1970, and hands them to `reply`: at most `bytes_max` bytes,
    /// the latest ones. If earlier ones are missing, the first row says so. If the disk does not answer, `reply` is dropped.
    ///
    /// `reply` runs on the thread of the history, which has a descriptor table of its own. So it may wake other threads and
    /// the loop, but no task of a runtime that was created later: see [`sys::separate_descriptors`].
    pub(super) fn read(&self, since: u64, bytes_max: usize, reply: impl FnOnce(Vec<u8>) + Send + 'static) {
        let _ = self.orders.try_send(Order::Read { since, bytes_max, reply: Box::new(reply) });
    }

    /// Waits until all rows are on stable storage, but not for long.
    pub(super) fn end(&self) {
        let (done, is_done) = sync_channel(1);
        if self.orders.try_send(Order::End(done)).is_ok() {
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
    /// Whole rows that the disk has not taken yet.
    unwritten: String,
    is_synced: bool,
    /// When the disk has last refused rows.
    refused: Option<Instant>,
    time: TimeOfDay,
}

impl WriterThread {
    /// Writes how the last run has ended. Its last row tells that.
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

    fn work(&mut self, orders: &Receiver<Order>) {
        let mut told = 0;
        loop {
            let order = orders.recv_timeout(self.wait());
            // Before the next row, so that the reader knows from where on the times are others.
            if let Some(by_ms) = self.time.look() {
                let event = NodeEvent::ClockSet { by_ms };
                self.add(&event);
                (self.tell)(Call::Kept(event));
            }
            match order {
                Ok(Order::Begin) => self.begin(),
                Ok(Order::Row(row)) => {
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
                Ok(Order::Read { since, bytes_max, reply }) => reply(self.read(since, bytes_max)),
                Ok(Order::End(done)) => {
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

    /// How long to wait for the next order.
    fn wait(&self) -> Duration {
        match (self.unwritten.is_empty(), self.is_synced) {
            (false, _) => RETRY,
            (true, false) => SYNC_DELAY,
            (true, true) => CLOCK_LOOK,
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
            // A failure shows at the next write.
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

/// Whether this time, in milliseconds since 1970, is before the last start of the machine.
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
        // It ends without a word.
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
