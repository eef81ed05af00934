//! A call to the daemon, which a task awaits or a thread waits for.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
    time::{Duration, Instant},
};

use pyo3::{
    exceptions::{PyRuntimeError, PyRuntimeWarning, PyStopIteration, PyTimeoutError, PyTypeError},
    prelude::*,
};

use crate::{
    conversions::{ToPython, duration},
    error::Fault,
    runtime,
    wakers::{Notifier, TaskWaker, lock},
};

/// Builds the result of a call, once the interpreter is available.
type Answer = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;
type Work = Pin<Box<dyn Future<Output = Result<Answer, Fault>> + Send>>;

/// A call to the daemon. It starts when a task awaits it, or when a thread calls `wait`.
///
/// It has the methods of a coroutine, so that `create_task` and type checkers treat it as one.
#[pyclass(frozen, generic, module = "corosync")]
pub(crate) struct Call {
    /// `None` while it is polled, and after it has completed.
    work: Mutex<Option<Work>>,
    /// Set while a task waits.
    task: Mutex<Option<Arc<TaskWaker>>>,
    is_used: AtomicBool,
}

impl Call {
    pub(crate) fn new<T: ToPython>(
        work: impl Future<Output = Result<T, Fault>> + Send + 'static,
    ) -> Self {
        let work = async move {
            let value = work.await?;
            let answer: Answer = Box::new(move |py| value.to_python(py));
            Ok(answer)
        };
        Self {
            work: Mutex::new(Some(Box::pin(work))),
            task: Mutex::default(),
            is_used: AtomicBool::new(false),
        }
    }

    fn poll(&self, py: Python<'_>, waker: &Waker) -> PyResult<Poll<Py<PyAny>>> {
        self.is_used.store(true, Ordering::Relaxed);
        let work = lock(&self.work).take();
        let Some(mut work) = work else {
            return Err(PyRuntimeError::new_err(
                "this call has ended, or something else waits for it",
            ));
        };
        let runtime = runtime::handle(py)?;
        let _context = runtime.enter();
        match work.as_mut().poll(&mut Context::from_waker(waker)) {
            Poll::Ready(Ok(answer)) => answer(py).map(Poll::Ready),
            Poll::Ready(Err(fault)) => Err(fault.into_python(py)),
            Poll::Pending => {
                *lock(&self.work) = Some(work);
                Ok(Poll::Pending)
            }
        }
    }
}

#[pymethods]
impl Call {
    /// Waits for the answer on this thread, for at most `timeout` seconds.
    #[pyo3(signature = (timeout=None))]
    pub(crate) fn wait(&self, py: Python<'_>, timeout: Option<f64>) -> PyResult<Py<PyAny>> {
        let deadline = timeout
            .map(duration)
            .transpose()?
            .flatten()
            .map(|timeout| Instant::now() + timeout);
        // Most calls of a stream are done at once, and a notifier would cost them two system calls.
        if let Poll::Ready(answer) = self.poll(py, Waker::noop())? {
            return Ok(answer);
        }
        let notifier = Arc::new(Notifier::new()?);
        let waker = Waker::from(Arc::clone(&notifier));
        loop {
            if let Poll::Ready(answer) = self.poll(py, &waker)? {
                return Ok(answer);
            }
            let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if left == Some(Duration::ZERO) {
                return Err(PyTimeoutError::new_err("no answer in time"));
            }
            py.detach(|| notifier.wait(left))?;
            // Ctrl-C interrupts the wait.
            py.check_signals()?;
        }
    }

    fn __await__(call: Py<Self>) -> Py<Self> {
        call
    }

    /// Resumes the call. Returns what the task must yield to its event loop.
    fn __next__(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let task = Arc::new(TaskWaker::default());
        match self.poll(py, &Waker::from(Arc::clone(&task)))? {
            Poll::Ready(answer) => Err(PyStopIteration::new_err((answer,))),
            Poll::Pending => {
                let yielded = task.sleep(py)?;
                *lock(&self.task) = Some(task);
                Ok(yielded)
            }
        }
    }

    fn send(&self, py: Python<'_>, _value: Py<PyAny>) -> PyResult<Py<PyAny>> {
        self.__next__(py)
    }

    /// Ends the call with this exception. That is how tasks are cancelled.
    #[pyo3(signature = (exception, value=None, _traceback=None))]
    fn throw(
        &self,
        py: Python<'_>,
        exception: Py<PyAny>,
        value: Option<Py<PyAny>>,
        _traceback: Option<Py<PyAny>>,
    ) -> PyResult<Py<PyAny>> {
        self.close();
        Err(PyErr::from_value(value.unwrap_or(exception).into_bound(py)))
    }

    fn close(&self) {
        self.is_used.store(true, Ordering::Relaxed);
        let dropped = (lock(&self.work).take(), lock(&self.task).take());
        drop(dropped);
    }

    /// `if client.quorate():` would always be true.
    fn __bool__(&self) -> PyResult<bool> {
        Err(PyTypeError::new_err(
            "a call has no truth value: await it, or use wait()",
        ))
    }
}

impl Drop for Call {
    /// Warns of a call that was never started, as Python does for coroutines.
    fn drop(&mut self) {
        if *self.is_used.get_mut() {
            return;
        }
        Python::try_attach(|py| {
            // This may happen while an exception is propagating.
            let exception = PyErr::take(py);
            let category = py.get_type::<PyRuntimeWarning>();
            let message = c"a call to corosync had no effect: await it, or use wait()";
            if let Err(error) = PyErr::warn(py, &category, message, 1) {
                error.write_unraisable(py, None);
            }
            if let Some(exception) = exception {
                exception.restore(py);
            }
        });
    }
}
