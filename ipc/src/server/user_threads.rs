//! One thread for each user, for work that the user can delay.
//!
//! A user who can write to a file, or list a directory, can hold its lock indefinitely: the kernel
//! keeps the lock while it waits for the memory of that call, which FUSE or userfaultfd can
//! provide. A thread that needs the lock then blocks, and not even SIGKILL ends it. So such work
//! runs on a thread that serves only this user, and that has none of the daemon's sockets.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    os::fd::{AsFd, BorrowedFd},
    sync::{Arc, Mutex, PoisonError, mpsc},
    thread,
    time::Instant,
};

use super::{
    mailbox::{Receiver, Sender, mailbox},
    priority::AdmissionPriority,
    quota::QuotaOwner,
};
use crate::shm::server::leave_descriptors;

/// The state of one user's thread. Descriptors are valid only on that thread, so jobs and their
/// outcomes must contain none.
pub(super) trait Worker: Send + 'static {
    /// The name of the threads.
    const NAME: &str;
    /// Whether a client's handshake waits for these jobs. Root's thread then has an
    /// [`AdmissionPriority`].
    const IS_ADMISSION: bool = false;
    type Job: Send + 'static;
    type Outcome: Send + 'static;

    /// Carries out a job. May block.
    fn work(&mut self, job: Self::Job) -> Self::Outcome;

    /// Prepares later jobs, after an outcome has been sent. May block.
    fn work_ahead(&mut self) {}

    /// Whether it keeps nothing for later jobs, so that its thread can exit.
    fn is_empty(&self) -> bool;
}

/// The threads of all users. A user's jobs run in order, and each has one outcome. No method
/// blocks.
#[derive(Debug)]
pub(super) struct UserThreads<W: Worker> {
    threads: BTreeMap<QuotaOwner, UserThread<W::Job>>,
    /// The lock makes the threads one sender. Only they take it, and they do not block while they
    /// hold it.
    sender: Arc<Mutex<Sender<Finished<W::Outcome>>>>,
    finished: Receiver<Finished<W::Outcome>>,
}

#[derive(Debug)]
struct UserThread<J> {
    /// The thread exits when this is dropped.
    jobs: mpsc::Sender<J>,
    unfinished: usize,
}

#[derive(Debug)]
struct Finished<T> {
    owner: QuotaOwner,
    outcome: T,
    is_empty: bool,
}

impl<W: Worker> UserThreads<W> {
    /// # Errors
    /// Out of file descriptors.
    pub(super) fn new() -> std::io::Result<Self> {
        let (sender, finished) = mailbox()?;
        Ok(Self {
            threads: BTreeMap::new(),
            sender: Arc::new(Mutex::new(sender)),
            finished,
        })
    }

    /// Queues a job, and starts the user's thread with a `new` worker if there is none. Returns
    /// `false` if the user has too many jobs, or cannot have a thread.
    #[must_use = "a refused job has no outcome"]
    pub(super) fn begin(
        &mut self,
        owner: QuotaOwner,
        job: W::Job,
        new: impl FnOnce() -> W,
    ) -> bool {
        let is_limited = owner != QuotaOwner::Privileged;
        let is_full = is_limited && self.threads.len() >= THREADS_MAX;
        match self.threads.entry(owner) {
            Entry::Occupied(thread) if is_limited && thread.get().unfinished >= JOBS_MAX => {
                return false;
            }
            Entry::Occupied(_) => {}
            Entry::Vacant(_) if is_full => return false,
            Entry::Vacant(entry) => match spawn(owner, new(), Arc::clone(&self.sender)) {
                Ok(jobs) => drop(entry.insert(UserThread {
                    jobs,
                    unfinished: 0,
                })),
                Err(_) => return false,
            },
        }
        self.follow_up(owner, job)
    }

    /// Queues a job that concerns what an earlier one has left with the worker. Such jobs are
    /// bounded by the earlier ones. Returns `false` if the user has no thread, because nothing was
    /// left.
    pub(super) fn follow_up(&mut self, owner: QuotaOwner, job: W::Job) -> bool {
        let Some(thread) = self.threads.get_mut(&owner) else {
            return false;
        };
        thread.unfinished += 1;
        thread.jobs.send(job).is_ok()
    }

    /// The next outcome.
    pub(super) fn next_outcome(&mut self) -> Option<W::Outcome> {
        let Finished {
            owner,
            outcome,
            is_empty,
        } = self.finished.take()?;
        if let Entry::Occupied(mut thread) = self.threads.entry(owner) {
            thread.get_mut().unfinished -= 1;
            // Root's tools connect often, and briefly.
            if is_empty && thread.get().unfinished == 0 && owner != QuotaOwner::Privileged {
                thread.remove();
            }
        }
        Some(outcome)
    }

    /// Whether there are outcomes that the descriptor does not signal.
    pub(super) fn has_more(&self) -> bool {
        self.finished.has_more()
    }
}

impl<W: Worker> AsFd for UserThreads<W> {
    /// Readable when there are outcomes.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.finished.as_fd()
    }
}

fn spawn<W: Worker>(
    owner: QuotaOwner,
    mut worker: W,
    sender: Arc<Mutex<Sender<Finished<W::Outcome>>>>,
) -> std::io::Result<mpsc::Sender<W::Job>> {
    let (jobs, received) = mpsc::channel();
    let run = move || {
        let lock = || sender.lock().unwrap_or_else(PoisonError::into_inner);
        let kept = lock().descriptor();
        leave_descriptors(&[kept.as_fd()]);
        let mut priority = (W::IS_ADMISSION && owner == QuotaOwner::Privileged)
            .then(|| AdmissionPriority::new(Instant::now()));
        while let Some(job) = next_job(&received, priority.as_mut()) {
            let outcome = worker.work(job);
            lock().send(Finished {
                owner,
                outcome,
                is_empty: worker.is_empty(),
            });
            worker.work_ahead();
        }
    };
    thread::Builder::new()
        .name(W::NAME.to_owned())
        .stack_size(STACK_BYTES)
        .spawn(run)?;
    Ok(jobs)
}

/// Waits for a job. `None`: the thread should exit.
fn next_job<J>(jobs: &mpsc::Receiver<J>, priority: Option<&mut AdmissionPriority>) -> Option<J> {
    if let Some(priority) = priority {
        priority.update(Instant::now());
        while let Some(due) = priority.poll_timeout() {
            match jobs.recv_timeout(due.saturating_duration_since(Instant::now())) {
                Err(mpsc::RecvTimeoutError::Timeout) => priority.update(Instant::now()),
                job => return job.ok(),
            }
        }
    }
    jobs.recv().ok()
}

/// Maximum number of users that have a thread at the same time. Root always gets one.
const THREADS_MAX: usize = 256;
/// A user with this many unfinished jobs cannot begin another. A user whose thread is not blocked
/// has fewer.
const JOBS_MAX: usize = 1024;
/// The daemon's memory is locked, including stacks.
const STACK_BYTES: usize = 256 * 1024;

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    /// Each job waits until the other end of its channel is dropped.
    struct Waiter;

    impl Worker for Waiter {
        const NAME: &str = "waiter";
        type Job = mpsc::Receiver<()>;
        type Outcome = ();

        fn work(&mut self, job: Self::Job) {
            let _ = job.recv();
        }

        fn is_empty(&self) -> bool {
            true
        }
    }

    fn wait(threads: &mut UserThreads<Waiter>) {
        while threads.next_outcome().is_none() {
            let _ = poll(&mut [PollFd::new(threads, PollFlags::IN)], None);
        }
    }

    #[test]
    fn blocked_users_have_bounded_threads_and_jobs_and_root_is_still_served() {
        let mut threads = UserThreads::new().expect("a descriptor");
        let mut locks = Vec::new();
        let mut block = |uid| {
            let (lock, job) = mpsc::channel();
            locks.push(lock);
            threads.begin(QuotaOwner::User(uid), job, || Waiter)
        };
        assert_eq!((0..2 * JOBS_MAX).filter(|_| block(1)).count(), JOBS_MAX);
        assert_eq!((2..1000).filter(|uid| block(*uid)).count(), THREADS_MAX - 1);
        assert!(threads.begin(QuotaOwner::Privileged, mpsc::channel().1, || Waiter));
        wait(&mut threads);
        drop(locks);
        (0..JOBS_MAX + THREADS_MAX - 1).for_each(|_| wait(&mut threads));
        assert_eq!(
            threads.threads.keys().collect::<Vec<_>>(),
            [&QuotaOwner::Privileged]
        );
    }
}
