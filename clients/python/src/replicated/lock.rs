//! Locks.

use std::sync::Arc;

use corosync_client::replicated;
use pyo3::{IntoPyObjectExt as _, prelude::*, types::PyTuple};

use super::{Close as _, Slot, options, reason, refused};
use crate::{
    call::Call,
    conversions::{ToPython, duration},
    error::Fault,
};

#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct Lock(Arc<Slot<replicated::Lock>>);

/// The lock, while it is held. `release`, the end of a `with` block, or dropping the last reference releases it.
#[pyclass(frozen, module = "corosync.replicated")]
pub(crate) struct Guard {
    slot: Arc<Slot<replicated::Guard>>,
    /// The fencing token: greater than that of every earlier holder. It has up to 128 bits.
    #[pyo3(get)]
    token: u128,
}

#[pymethods]
impl Lock {
    #[new]
    fn new(py: Python<'_>, name: &str, instance: Option<&str>, timeout: f64) -> PyResult<Self> {
        let lock = replicated::Lock::open_with(name, &options(instance, timeout)?);
        Ok(Self(Slot::new(lock.map_err(|error| refused(py, error))?)))
    }

    fn acquire(&self, timeout: f64) -> PyResult<Call> {
        let timeout = duration(timeout)?;
        Ok(self.request(move |lock| {
            timeout.map_or_else(|| lock.lock(), |timeout| lock.lock_within(timeout))
        }))
    }

    fn try_acquire(&self) -> Call {
        self.request(replicated::Lock::try_lock)
    }

    fn waits_for(&self, py: Python<'_>) -> PyResult<Option<String>> {
        reason(py, self.0.with(replicated::Lock::waits_for))
    }

    fn close(&self, py: Python<'_>) {
        py.detach(|| self.0.close());
    }
}

impl Lock {
    fn request(
        &self,
        ask: impl FnOnce(&replicated::Lock) -> replicated::Call<replicated::Guard> + Send + 'static,
    ) -> Call {
        let slot = Arc::clone(&self.0);
        self.0.call(|lock| {
            let guard = ask(lock);
            async move {
                guard.await.map(|guard| Guard {
                    token: guard.token(),
                    slot: slot.adopt(guard),
                })
            }
        })
    }
}

#[pymethods]
impl Guard {
    /// Whether the lease is valid now, even if the daemon hangs. Once it is not, it never is again.
    fn is_held(&self) -> bool {
        self.slot.with(replicated::Guard::is_held).unwrap_or(false)
    }

    /// Completes when the lock is lost or released. Stop the work then: the next holder may begin a second later.
    fn lost(&self) -> Call {
        let lost = Arc::clone(&self.slot).run(replicated::Guard::lost);
        Call::new(async { lost.await.or(Ok::<_, Fault>(())) })
    }

    /// Releases the lock. It does not wait, and may be repeated.
    fn release(&self) {
        self.slot.close();
    }

    fn __enter__(guard: Py<Self>) -> Py<Self> {
        guard
    }

    #[pyo3(signature = (*_exception))]
    fn __exit__(&self, _exception: &Bound<'_, PyTuple>) {
        self.release();
    }
}

impl ToPython for Guard {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_py_any(py)
    }
}
