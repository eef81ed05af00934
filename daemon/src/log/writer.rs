//! The thread that writes log lines, and the bounded queue to it.

use std::{
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, TrySendError, sync_channel},
    },
    thread,
    time::{Duration, Instant},
};

use tracing_subscriber::fmt::MakeWriter;

use crate::sys;

/// Queues formatted lines for the thread. Never blocks: if the queue is full, the line is counted
/// as lost.
#[derive(Clone, Debug)]
pub(super) struct Writer {
    requests: SyncSender<Request>,
    lost: Arc<AtomicU64>,
}

/// Controls the thread of one stream. Dropping it waits until the queued lines are written, at most
/// [`FLUSH_MAX`].
#[derive(Debug)]
pub(crate) struct Flush {
    requests: SyncSender<Request>,
}

/// Opens a stream, at the start and whenever it is reopened.
pub(super) type Open = Box<dyn FnMut() -> io::Result<Box<dyn Write + Send>> + Send>;

/// Which descriptor table a stream's thread uses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Descriptors {
    /// A private table, created at daemon startup; see [`sys::separate_descriptors`].
    Own,
    /// The process's table. A later copy would keep connections open that the daemon has closed.
    Shared,
}

#[derive(Debug)]
enum Request {
    Line(Box<[u8]>),
    /// Reopen the stream.
    Reopen,
    /// Reply when all earlier lines are written.
    Flush(SyncSender<()>),
}

/// Capacity of the queue, in lines.
const LINES_MAX: usize = 4096;

/// How long daemon startup waits for the stream to open. After that, lines are queued until it
/// opens.
const OPEN_MAX: Duration = Duration::from_secs(1);

/// How long daemon shutdown waits for a stream that blocks.
const FLUSH_MAX: Duration = Duration::from_millis(500);

impl Writer {
    /// Starts a thread that writes to the stream that `open` returns. `warn` is the prefix of the
    /// thread's own warnings.
    pub(super) fn start(
        mut open: Open,
        warn: String,
        descriptors: Descriptors,
    ) -> io::Result<(Self, Flush)> {
        let (requests, queue) = sync_channel(LINES_MAX);
        let (tell, opened) = sync_channel(1);
        let lost = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&lost);
        thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || {
                if matches!(descriptors, Descriptors::Own) {
                    sys::separate_descriptors();
                }
                match open() {
                    Ok(stream) => {
                        let _ = tell.try_send(Ok(()));
                        write_lines(stream, open, &queue, &counter, &warn);
                    }
                    Err(error) => drop(tell.try_send(Err(error))),
                }
            })?;
        opened.recv_timeout(OPEN_MAX).unwrap_or(Ok(()))?;
        Ok((
            Self {
                requests: requests.clone(),
                lost,
            },
            Flush { requests },
        ))
    }
}

fn write_lines(
    mut stream: Box<dyn Write + Send>,
    mut open: Open,
    queue: &Receiver<Request>,
    lost: &AtomicU64,
    warn: &str,
) {
    for request in queue {
        let count = lost.swap(0, Ordering::Relaxed);
        if count > 0 {
            // A single write, because the destination may be a datagram socket.
            let line = format!(
                "{warn}log: log stream was blocked or full, and lines were dropped lost={count}\n"
            );
            if stream.write_all(line.as_bytes()).is_err() {
                lost.fetch_add(count, Ordering::Relaxed);
            }
        }
        match request {
            Request::Line(line) => {
                // A log write error cannot be reported anywhere else. It is reported once the log
                // works again.
                if stream.write_all(&line).is_err() {
                    lost.fetch_add(1, Ordering::Relaxed);
                }
            }
            Request::Reopen => match open() {
                Ok(anew) => stream = anew,
                // Keep the old stream, so that lines are not lost.
                Err(error) => {
                    let line = format!(
                        "{warn}log: cannot reopen the log, using the old stream error={error}\n"
                    );
                    let _ = stream.write_all(line.as_bytes());
                }
            },
            Request::Flush(done) => {
                let _ = stream.flush();
                let _ = done.try_send(());
            }
        }
    }
}

impl<'a> MakeWriter<'a> for Writer {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter(self)
    }
}

/// The writer for one line. tracing-subscriber writes each line with a single call.
#[derive(Debug)]
pub(super) struct LineWriter<'a>(&'a Writer);

impl Write for LineWriter<'_> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self
            .0
            .requests
            .try_send(Request::Line(line.into()))
            .is_err()
        {
            self.0.lost.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Flush {
    /// Reopens the stream after the queued lines are written.
    pub(crate) fn reopen(&self) {
        // If the queue is full, the stream is blocked and this request is dropped.
        let _ = self.requests.try_send(Request::Reopen);
    }
}

impl Drop for Flush {
    fn drop(&mut self) {
        let deadline = Instant::now() + FLUSH_MAX;
        let (done, finished) = sync_channel(1);
        let mut request = Request::Flush(done);
        while let Err(TrySendError::Full(refused)) = self.requests.try_send(request) {
            if Instant::now() >= deadline {
                return;
            }
            request = refused;
            thread::sleep(Duration::from_millis(1));
        }
        let _ = finished.recv_timeout(deadline.saturating_duration_since(Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;

    /// A stream whose writes block until the test allows them.
    struct Gate {
        open: Receiver<()>,
        taken: std::sync::mpsc::Sender<String>,
    }

    impl Write for Gate {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            // After the sender is dropped, all writes pass.
            let _ = self.open.recv();
            let _ = self.taken.send(String::from_utf8_lossy(bytes).into_owned());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_blocked_stream_costs_lines_but_never_time_of_the_caller() {
        let (release, open) = channel();
        let (taken, lines) = channel();
        let mut gate = Some(Gate { open, taken });
        let open: Open = Box::new(move || Ok(Box::new(gate.take().expect("opened once")) as _));
        let (writer, flush) =
            Writer::start(open, "<4>".to_owned(), Descriptors::Shared).expect("a thread");
        // The stream is blocked, so this loop ends only if no write blocks.
        for number in 0..2 * LINES_MAX {
            let line = format!("{number}\n");
            writer
                .make_writer()
                .write_all(line.as_bytes())
                .expect("never refused");
        }
        drop(release);
        // The same as dropping `flush`, but without its time limit.
        let (done, finished) = sync_channel(1);
        flush
            .requests
            .send(Request::Flush(done))
            .expect("the thread runs");
        finished.recv().expect("the thread runs");
        let lines: String = lines.try_iter().collect();
        assert!(
            lines.lines().any(|line| line == "0"),
            "the first lines are kept"
        );
        let lost = lines
            .lines()
            .filter_map(|line| line.split_once("lost=")?.1.parse::<usize>().ok());
        // The thread may have taken one line out of the queue before the queue filled up.
        let lost: usize = lost.sum();
        assert!((LINES_MAX - 1..=LINES_MAX).contains(&lost), "{lost}");
    }

    /// A stream that records its number with each line.
    struct Numbered(usize, std::sync::mpsc::Sender<(usize, String)>);

    impl Write for Numbered {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let _ = self
                .1
                .send((self.0, String::from_utf8_lossy(bytes).into_owned()));
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_behind_a_reopening_go_to_the_new_stream_and_to_the_old_one_if_that_fails() {
        let (taken, lines) = channel();
        let mut openings = 0;
        let open: Open = Box::new(move || {
            openings += 1;
            if openings == 3 {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            Ok(Box::new(Numbered(openings, taken.clone())) as _)
        });
        let (writer, flush) =
            Writer::start(open, "<4>".to_owned(), Descriptors::Shared).expect("a thread");
        for line in ["a\n", "b\n", "c\n"] {
            writer
                .make_writer()
                .write_all(line.as_bytes())
                .expect("never refused");
            flush.reopen();
        }
        writer
            .make_writer()
            .write_all(b"d\n")
            .expect("never refused");
        drop(flush);
        let seen: Vec<_> = lines.try_iter().collect();
        let written = |number: usize| -> String {
            seen.iter()
                .filter(|(from, _)| *from == number)
                .map(|(_, text)| text.as_str())
                .collect()
        };
        assert_eq!(written(1), "a\n");
        assert!(
            written(2).starts_with("b\n<4>log: cannot reopen the log"),
            "{}",
            written(2)
        );
        assert!(written(2).ends_with("c\n"), "{}", written(2));
        assert_eq!(written(4), "d\n");
    }
}
