//! Conversion of values to and from Python.

use std::time::Duration;

use corosync_client::cpg::RingId;
use pyo3::{IntoPyObjectExt as _, exceptions::PyValueError, prelude::*, types::PyTuple};

/// A value that a call or an event can have.
pub(crate) trait ToPython: Send + 'static {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>>;
}

impl ToPython for () {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(py.None())
    }
}

impl ToPython for bool {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_py_any(py)
    }
}

impl ToPython for u32 {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_py_any(py)
    }
}

impl<T: ToPython> ToPython for Option<T> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.map_or_else(|| Ok(py.None()), |value| value.to_python(py))
    }
}

impl ToPython for RingId {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        instance!(py, "corosync", "RingId", (self.nodeid, self.seq))
    }
}

/// A tuple of node ids.
pub(crate) fn nodes<'py>(py: Python<'py>, nodes: &[u32]) -> PyResult<Bound<'py, PyTuple>> {
    PyTuple::new(py, nodes)
}

/// A time in seconds. `None`: without limit.
pub(crate) fn duration(seconds: f64) -> PyResult<Option<Duration>> {
    if seconds.is_nan() || seconds < 0.0 {
        return Err(PyValueError::new_err(format!(
            "{seconds} is not a time in seconds"
        )));
    }
    Ok(Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|time| *time < LONGEST))
}

/// Makes an instance of a class of the Python package: `instance!(py, MODULE, CLASS, ARGUMENTS)`.
macro_rules! instance {
    ($py:expr, $module:literal, $class:literal, $arguments:expr) => {{
        static CLASS: pyo3::sync::PyOnceLock<pyo3::Py<pyo3::types::PyType>> =
            pyo3::sync::PyOnceLock::new();
        CLASS
            .import($py, $module, $class)?
            .call1($arguments)
            .map(pyo3::Bound::unbind)
    }};
}
pub(crate) use instance;

/// About thirty years: effectively no limit, but does not overflow the clock.
const LONGEST: Duration = Duration::from_secs(1_000_000_000);
