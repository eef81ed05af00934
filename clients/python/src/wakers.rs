//! Wakes the task or thread that is waiting for a call.
//!
//! The threads of the runtime never run Python code. If the interpreter shut down in the meantime,
//! that would crash the process. So they write to a descriptor, which wakes a thread or an event
//! loop.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd, RawFd},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    task::Wake,
    time::Duration,
};

use pyo3::{
    intern,
    prelude::*,
    sync::PyOnceLock,
    types::{PyFunction, PyIterator},
};
use rustix::{
    event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll},
    io::Errno,
};

/// An eventfd that becomes readable when it is signalled. As a waker, it wakes the thread in
/// [`Self::wait`].
pub(crate) struct Notifier(OwnedFd);

impl Notifier {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self(eventfd(
            0,
            EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK,
        )?))
    }

    fn notify(&self) {
        // Fails only if the counter would overflow, in which case the descriptor is already
        // readable.
        let _: Result<usize, Errno> = rustix::io::write(&self.0, &1_u64.to_ne_bytes());
    }

    fn reset(&self) {
        // It fails only if it was not signalled.
        let _: Result<usize, Errno> = rustix::io::read(&self.0, &mut [0; 8]);
    }

    /// Waits until it is signalled, the timeout expires, or a signal arrives.
    pub(crate) fn wait(&self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = timeout
            .map(Timespec::try_from)
            .transpose()
            .map_err(|_| Errno::INVAL)?;
        match poll(&mut [PollFd::new(&self.0, PollFlags::IN)], timeout.as_ref()) {
            Ok(_) => self.reset(),
            Err(Errno::INTR) => {}
            Err(errno) => return Err(errno.into()),
        }
        Ok(())
    }
}

impl Wake for Notifier {
    fn wake(self: Arc<Self>) {
        self.notify();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.notify();
    }
}

/// Wakes the tasks of one event loop, which watches the descriptor and calls `answer`.
#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct LoopNotifier(Arc<Woken>);

struct Woken {
    notifier: Notifier,
    tasks: Mutex<Vec<Weak<TaskWaker>>>,
}

#[pymethods]
impl LoopNotifier {
    #[new]
    fn new() -> io::Result<Self> {
        Ok(Self(Arc::new(Woken {
            notifier: Notifier::new()?,
            tasks: Mutex::default(),
        })))
    }

    fn fileno(&self) -> RawFd {
        self.0.notifier.0.as_raw_fd()
    }

    fn answer(&self, py: Python<'_>) -> PyResult<()> {
        self.0.notifier.reset();
        let tasks = std::mem::take(&mut *lock(&self.0.tasks));
        tasks
            .iter()
            .filter_map(Weak::upgrade)
            .try_for_each(|task| task.go_on(py))
    }
}

/// Wakes a task of an event loop. The task keeps it while it waits.
#[derive(Default)]
pub(crate) struct TaskWaker(Mutex<Sleep>);

#[derive(Default)]
struct Sleep {
    is_over: bool,
    task: Option<SleepingTask>,
}

struct SleepingTask {
    /// The waker of the task's loop.
    woken: Arc<Woken>,
    /// The `asyncio.Future` for which the task waits.
    future: Py<PyAny>,
}

impl TaskWaker {
    /// Returns what the task must yield to its event loop: a future that completes when the call
    /// can continue. `None` yields to other tasks and then continues.
    pub(crate) fn sleep(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        static PREPARE: PyOnceLock<Py<PyFunction>> = PyOnceLock::new();
        let prepared = PREPARE
            .import(py, "corosync._asyncio", "prepare_sleep")?
            .call0()?;
        let (notifier, future): (Bound<'_, LoopNotifier>, Bound<'_, PyAny>) = prepared.extract()?;
        // An awaited future yields itself, and marks itself as awaited.
        let yielded = PyIterator::from_object(&future)?.next().transpose()?;
        let mut sleep = lock(&self.0);
        if sleep.is_over {
            return Ok(py.None());
        }
        sleep.task = Some(SleepingTask {
            woken: Arc::clone(&notifier.get().0),
            future: future.unbind(),
        });
        Ok(yielded.map_or_else(|| py.None(), Bound::unbind))
    }

    /// Completes the future, unless the task has been cancelled.
    fn go_on(&self, py: Python<'_>) -> PyResult<()> {
        let Some(SleepingTask { future, .. }) = lock(&self.0).task.take() else {
            return Ok(());
        };
        if !future
            .call_method0(py, intern!(py, "done"))?
            .is_truthy(py)?
        {
            future.call_method1(py, intern!(py, "set_result"), (py.None(),))?;
        }
        Ok(())
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut sleep = lock(&self.0);
        if std::mem::replace(&mut sleep.is_over, true) {
            return;
        }
        if let Some(SleepingTask { woken, .. }) = &sleep.task {
            lock(&woken.tasks).push(Arc::downgrade(self));
            woken.notifier.notify();
        }
    }
}

/// Locks a mutex, even if it is poisoned: the protected data is consistent between two calls.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
