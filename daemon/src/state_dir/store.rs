//! Reads and writes the state directory in a separate thread, so that the main loop never waits for
//! the disk.

use std::{
    fmt, io,
    sync::{
        Arc, Mutex,
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    task::{Context, Poll, ready},
    time::{Duration, Instant},
};

use protocol::RingSeq;
use services::executive::{Done, RecordId};
use tokio::sync::mpsc;
use votes::StoredVotes;

use super::{Found, LoadedVotes, RESERVE, StateDir, last_boot::MachineBoot, write_health::Health};
use crate::worker::{lock, spawn_with_own_descriptors};

/// The main loop's interface to the state directory. No method waits for the disk.
///
/// A write that fails is repeated every [`RETRY`], until it succeeds or a newer one replaces it.
/// The node continues in the meantime, even if the disk never responds.
#[derive(Debug)]
pub(crate) struct Store {
    /// Every ring sequence up to this one is covered on stable storage.
    mark: RingSeq,
    /// The last mark that the thread was requested to write.
    requested: RingSeq,
    /// The sequence that the node waits for.
    waiting: Option<RingSeq>,
    /// The state of earlier incarnations, until it is taken.
    found: Option<Box<Found>>,
    /// Why its votes could not be used. The file itself is soon replaced.
    votes_error: Option<String>,
    work: Arc<Mutex<Work>>,
    wake: SyncSender<()>,
    outcomes: mpsc::Receiver<Outcome>,
    health: Health,
}

/// Pending work for the thread. A newer request replaces an older one of the same kind.
#[derive(Debug, Default)]
struct Work {
    read: bool,
    mark: Option<RingSeq>,
    votes: Option<PendingVotes>,
    job: Option<Job>,
    /// Start of the disk operation in progress.
    since: Option<Instant>,
}

#[derive(Debug)]
struct PendingVotes {
    record: RecordId,
    votes: Box<StoredVotes>,
}

/// Work that the node does not wait for.
struct Job(Box<dyn FnOnce() + Send>);

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Job")
    }
}

/// The result of one disk operation.
#[derive(Debug)]
enum Outcome {
    Read(Box<Found>),
    Marked(RingSeq),
    Remembered(RecordId),
    Failed(io::Error),
}

/// One write request.
#[derive(Clone, Copy, Debug)]
enum Write<'a> {
    Mark(RingSeq),
    Votes(&'a StoredVotes),
}

/// Time between two attempts of a write that fails.
const RETRY: Duration = Duration::from_secs(1);

impl Store {
    /// Starts the thread. It keeps the present descriptors open: see
    /// [`spawn_with_own_descriptors`].
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub(crate) fn start(directory: StateDir) -> io::Result<Self> {
        let health = Health::default();
        let reader = directory.clone();
        let read = move || reader.read();
        let boot = MachineBoot::current().record();
        let write = move |write: Write<'_>| {
            match write {
                // Each incarnation writes a mark when it starts.
                Write::Mark(mark) => directory.store(mark, Some(&boot)),
                Write::Votes(votes) => directory.store_votes(votes),
            }?;
            // As in corosync, this is the daemon's working directory. Only this thread enters it,
            // because that could hang forever on an unresponsive disk.
            let _ = std::env::set_current_dir(&directory.disk);
            Ok(())
        };
        Self::start_with(read, write, health, RETRY)
    }

    fn start_with(
        read: impl Fn() -> Found + Send + 'static,
        write: impl Fn(Write<'_>) -> io::Result<()> + Send + 'static,
        health: Health,
        retry: Duration,
    ) -> io::Result<Self> {
        let (wake, wakeups) = sync_channel(1);

        let (done, outcomes) = mpsc::channel(1);
        let work = Arc::<Mutex<Work>>::default();
        let helper = Helper {
            work: Arc::clone(&work),
            done,
            retry,
        };
        spawn_with_own_descriptors("state", move || helper.run(&wakeups, &read, &write))?;
        let mark = RingSeq::default();
        Ok(Self {
            mark,
            requested: mark,
            waiting: None,
            found: None,
            votes_error: None,
            work,
            wake,
            outcomes,
            health,
        })
    }

    /// Requests the state of earlier incarnations. It appears in [`Self::found`].
    pub(crate) fn read(&self) {
        self.order(|work| work.read = true);
    }

    /// The state of earlier incarnations, when it was read. Nothing is written before it is taken.
    pub(crate) fn found(&self) -> Option<&Found> {
        self.found.as_deref()
    }

    /// Takes that state. Ring sequences above theirs are reserved then.
    pub(crate) fn take_found(&mut self) -> Option<Found> {
        let found = self.found.take()?;
        self.mark = found.ring_seq.ring_seq;
        self.requested = self.mark;
        self.reserve_above(self.mark);
        if let LoadedVotes::Unusable(cause) = &found.votes {
            self.votes_error = Some(cause.to_string());
        }
        Some(*found)
    }

    /// Why the votes of earlier incarnations could not be used.
    pub(crate) fn votes_error(&self) -> Option<String> {
        self.votes_error.clone()
    }

    /// Returns whether `seq` is covered on stable storage. If not, it is written, and
    /// [`poll_done`](Self::poll_done) reports when that is done.
    #[must_use = "`false` means that the sequence is not stored yet"]
    pub(crate) fn request(&mut self, seq: RingSeq) -> bool {
        self.reserve_above(seq);
        let is_stored = seq <= self.mark;
        self.waiting = (!is_stored).then_some(seq);
        is_stored
    }

    /// Queues these votes for writing. They replace votes that are still waiting to be written.
    pub(crate) fn remember(&self, record: RecordId, votes: Box<StoredVotes>) {
        self.order(|work| work.votes = Some(PendingVotes { record, votes }));
    }

    /// Runs this on the thread, after all other work. If the disk does not respond, it never runs.
    /// It replaces an earlier job that has not started.
    pub(crate) fn run(&self, job: impl FnOnce() + Send + 'static) {
        self.order(|work| work.job = Some(Job(Box::new(job))));
    }

    /// Ready when a disk operation has completed. `Some` if the node waits for its result.
    pub(crate) fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<Option<Done>> {
        let Some(outcome) = ready!(self.outcomes.poll_recv(cx)) else {
            // Cannot happen: the thread exits only after `self` is dropped.
            return Poll::Pending;
        };
        if let Outcome::Failed(error) = &outcome {
            self.health.on_failed(error);
        } else {
            self.health.on_written();
        }
        Poll::Ready(match outcome {
            Outcome::Marked(mark) => {
                self.mark = self.mark.max(mark);
                self.waiting
                    .take_if(|seq| *seq <= mark)
                    .map(Done::RingSeqStored)
            }
            Outcome::Remembered(record) => Some(Done::VotesStored(record)),
            Outcome::Read(found) => {
                self.found = Some(found);
                None
            }
            Outcome::Failed(_) => None,
        })
    }

    /// Waits until the queued writes were tried, but not for a disk that hangs.
    pub(crate) fn finish(&mut self) {
        // Nobody takes the outcomes any more, and the thread must not wait for that.
        self.outcomes.close();
        let (done, is_done) = sync_channel::<()>(0);
        self.run(move || drop(done));
        let _ = is_done.recv_timeout(RETRY);
    }

    /// Whether a disk operation is in progress.
    pub(crate) fn is_busy(&self) -> bool {
        lock(&self.work).since.is_some()
    }

    /// The current problem with the directory.
    pub(crate) fn trouble(&mut self) -> Option<&str> {
        let since = lock(&self.work).since;
        self.health
            .on_silence(since.map_or(Duration::ZERO, |since| since.elapsed()));
        self.health.trouble()
    }

    /// Requests a new mark when half of the reserve is used, so that the next rings do not have to
    /// wait for the disk.
    fn reserve_above(&mut self, seq: RingSeq) {
        if seq.0.saturating_add(RESERVE / 2) > self.requested.0 {
            self.requested = RingSeq(seq.0.saturating_add(RESERVE));
            self.order(|work| work.mark = Some(self.requested));
        }
    }

    fn order(&self, change: impl FnOnce(&mut Work)) {
        change(&mut lock(&self.work));
        // If the channel is full, the thread has yet to take the earlier signal and will find this
        // work too.
        let _ = self.wake.try_send(());
    }
}

/// The state of the thread.
struct Helper {
    work: Arc<Mutex<Work>>,
    done: mpsc::Sender<Outcome>,
    retry: Duration,
}

impl Helper {
    /// Runs all pending work, until the [`Store`] is dropped.
    fn run(
        &self,
        wakeups: &Receiver<()>,
        read: &dyn Fn() -> Found,
        write: &dyn Fn(Write<'_>) -> io::Result<()>,
    ) {
        let mut wait = None;
        loop {
            let rung = match wait {
                None => wakeups.recv().map_err(|_| RecvTimeoutError::Disconnected),
                Some(wait) => wakeups.recv_timeout(wait),
            };
            if rung == Err(RecvTimeoutError::Disconnected) {
                return;
            }
            let all_done = self.work_off(read, write);
            wait = (!all_done).then_some(self.retry);
        }
    }

    /// Tries each pending operation once. Returns whether all have succeeded.
    fn work_off(
        &self,
        read: &dyn Fn() -> Found,
        write: &dyn Fn(Write<'_>) -> io::Result<()>,
    ) -> bool {
        let work = std::mem::take(&mut *lock(&self.work));
        let mut all_done = true;
        if work.read {
            let found = self.timed(read);
            let _ = self.done.blocking_send(Outcome::Read(Box::new(found)));
        }
        if let Some(mark) = work.mark {
            let outcome = match self.timed(|| write(Write::Mark(mark))) {
                Ok(()) => Outcome::Marked(mark),
                Err(error) => {
                    all_done = false;
                    // Retried later, unless the loop has requested a newer one meanwhile.
                    lock(&self.work).mark.get_or_insert(mark);
                    Outcome::Failed(error)
                }
            };
            let _ = self.done.blocking_send(outcome);
        }
        if let Some(pending) = work.votes {
            let outcome = match self.timed(|| write(Write::Votes(&pending.votes))) {
                Ok(()) => Outcome::Remembered(pending.record),
                Err(error) => {
                    all_done = false;
                    lock(&self.work).votes.get_or_insert(pending);
                    Outcome::Failed(error)
                }
            };
            let _ = self.done.blocking_send(outcome);
        }
        if let Some(Job(job)) = work.job {
            self.timed(job);
        }
        all_done
    }

    /// Runs a disk operation, and records its start, so that the main loop can detect a disk that
    /// does not respond.
    fn timed<T>(&self, act: impl FnOnce() -> T) -> T {
        lock(&self.work).since = Some(Instant::now());
        let result = act();
        lock(&self.work).since = None;
        result
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::state_dir::{Loaded, LoadedVotes, Origin};

    /// A simulated disk that can be full.
    #[derive(Debug, Default)]
    struct Disk {
        full: bool,
        mark: RingSeq,
        votes: Option<StoredVotes>,
        writes: u32,
    }

    fn found(mark: u64) -> Found {
        let ring_seq = Loaded {
            ring_seq: RingSeq(mark),
            origin: Origin::Stored,
        };
        Found {
            ring_seq,
            votes: LoadedVotes::Missing,
            last_boot: Err(io::ErrorKind::NotFound.into()),
        }
    }

    async fn start(disk: &Arc<Mutex<Disk>>, stored: u64) -> Store {
        let disk = Arc::clone(disk);
        let write = move |write: Write<'_>| {
            let mut disk = disk.lock().expect("no panic while locked");
            if disk.full {
                return Err(io::ErrorKind::StorageFull.into());
            }
            disk.writes += 1;
            match write {
                Write::Mark(mark) => disk.mark = mark,
                Write::Votes(votes) => disk.votes = Some(votes.clone()),
            }
            Ok(())
        };
        let health = Health::default();
        let store = Store::start_with(
            move || found(stored),
            write,
            health,
            Duration::from_millis(1),
        );
        let mut store = store.expect("a thread");
        store.read();
        let read = loop {
            done(&mut store).await;
            if let Some(read) = store.take_found() {
                break read;
            }
        };
        assert_eq!(read.ring_seq.ring_seq, RingSeq(stored));
        store
    }

    async fn done(store: &mut Store) -> Option<Done> {
        poll_fn(|cx| store.poll_done(cx)).await
    }

    fn set_full(disk: &Arc<Mutex<Disk>>, full: bool) {
        disk.lock().expect("no panic while locked").full = full;
    }

    fn stored_votes(expected: u32) -> Box<StoredVotes> {
        Box::new(crate::state_dir::votes_file::tests::example(expected))
    }

    #[tokio::test(flavor = "current_thread")]
    async fn the_reserve_is_renewed_when_half_of_it_is_used_so_that_rings_need_no_disk() {
        let disk = Arc::new(Mutex::new(Disk::default()));
        let mut store = start(&disk, 100).await;
        assert!(done(&mut store).await.is_none());
        for seq in 101..=100 + RESERVE / 2 {
            assert!(store.request(RingSeq(seq)));
        }
        assert_eq!(disk.lock().expect("no panic while locked").writes, 1);
        set_full(&disk, true);
        for seq in 101 + RESERVE / 2..=100 + RESERVE {
            assert!(store.request(RingSeq(seq)), "{seq}");
        }
        assert!(!store.request(RingSeq(101 + RESERVE)), "above the mark");
        assert!(done(&mut store).await.is_none());
        assert!(
            store
                .trouble()
                .is_some_and(|trouble| trouble.contains("cannot be written"))
        );
        set_full(&disk, false);
        let stored = loop {
            if let Some(done) = done(&mut store).await {
                break done;
            }
        };
        assert!(matches!(stored, Done::RingSeqStored(RingSeq(seq)) if seq == 101 + RESERVE));
        assert_eq!(store.trouble(), None);
        assert!(disk.lock().expect("no panic while locked").mark > RingSeq(100 + RESERVE));
    }

    #[tokio::test(flavor = "current_thread")]
    async fn the_latest_votes_are_written_once_a_full_disk_has_room_again() {
        let disk = Arc::new(Mutex::new(Disk::default()));
        let mut store = start(&disk, 0).await;
        set_full(&disk, true);
        store.remember(RecordId(1), stored_votes(5));
        while store.trouble().is_none() {
            done(&mut store).await;
        }
        store.remember(RecordId(2), stored_votes(6));
        store.remember(RecordId(3), stored_votes(7));
        set_full(&disk, false);
        while !matches!(done(&mut store).await, Some(Done::VotesStored(RecordId(3)))) {}
        assert_eq!(
            disk.lock().expect("no panic while locked").votes,
            Some(*stored_votes(7))
        );
    }
}
