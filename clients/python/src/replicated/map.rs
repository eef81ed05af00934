//! The replicated map.

use std::sync::Arc;

use corosync_client::replicated::{self, Change};
use pyo3::{
    IntoPyObjectExt as _, exceptions::PyStopAsyncIteration, prelude::*, types::IntoPyDict as _,
};

use super::{Close as _, Slot, options, reason, refused};
use crate::{
    call::Call,
    conversions::{ToPython, instance},
    error::Fault,
};

#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct Map(Arc<Slot<replicated::Map>>);

/// The changes of some keys of a map, for `for` and `async for`. The loop ends when the map is closed.
#[pyclass(frozen, module = "corosync.replicated")]
pub(crate) struct Watch(Arc<Slot<replicated::Watch>>);

#[pymethods]
impl Map {
    #[new]
    fn new(py: Python<'_>, name: &str, instance: Option<&str>, timeout: f64) -> PyResult<Self> {
        let map = replicated::Map::open_with(name, &options(instance, timeout)?);
        Ok(Self(Slot::new(map.map_err(|error| refused(py, error))?)))
    }

    fn get(&self, key: &[u8]) -> Call {
        let key = key.to_vec();
        self.0.call(|map| map.get(key))
    }

    fn items(&self, prefix: &[u8]) -> Call {
        let prefix = prefix.to_vec();
        self.0.call(|map| map.list(prefix))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Call {
        let (key, value) = (key.to_vec(), value.to_vec());
        self.0.call(|map| map.put(key, value))
    }

    fn delete(&self, key: &[u8]) -> Call {
        let key = key.to_vec();
        self.0.call(|map| map.delete(key))
    }

    #[pyo3(signature = (key, expected, new))]
    fn compare_and_set(&self, key: &[u8], expected: Option<&[u8]>, new: Option<&[u8]>) -> Call {
        let (key, expected, new) = (
            key.to_vec(),
            expected.map(<[u8]>::to_vec),
            new.map(<[u8]>::to_vec),
        );
        self.0
            .call(move |map| map.compare_and_set(key, expected.as_deref(), new.as_deref()))
    }

    fn watch(&self, prefix: &[u8]) -> Call {
        let (prefix, slot) = (prefix.to_vec(), Arc::clone(&self.0));
        self.0.call(|map| {
            let watch = map.watch(prefix);
            async move { Ok(Watch(slot.adopt(watch.await?))) }
        })
    }

    fn force(&self) -> Call {
        self.0.call(replicated::Map::force)
    }

    fn waits_for(&self, py: Python<'_>) -> PyResult<Option<String>> {
        reason(py, self.0.with(replicated::Map::waits_for))
    }

    fn close(&self, py: Python<'_>) {
        py.detach(|| self.0.close());
    }
}

#[pymethods]
impl Watch {
    fn __aiter__(watch: Py<Self>) -> Py<Self> {
        watch
    }

    fn __anext__(&self) -> Call {
        let next = Arc::clone(&self.0).run(replicated::Watch::next);
        Call::new(async {
            next.await.map_err(|fault| {
                if matches!(fault, Fault::Closed) {
                    Fault::End
                } else {
                    fault
                }
            })
        })
    }

    fn __iter__(watch: Py<Self>) -> Py<Self> {
        watch
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Option<Py<PyAny>>> {
        match self.__anext__().wait(py, None) {
            Err(error) if error.is_instance_of::<PyStopAsyncIteration>(py) => Ok(None),
            change => change.map(Some),
        }
    }
}

impl ToPython for Watch {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_py_any(py)
    }
}

impl ToPython for Option<Vec<u8>> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_py_any(py)
    }
}

impl ToPython for Vec<(Vec<u8>, Vec<u8>)> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.into_py_dict(py)?.into_py_any(py)
    }
}

impl ToPython for Change {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Reset(items) => {
                instance!(py, "corosync.replicated", "Reset", (items.to_python(py)?,))
            }
            Self::Put(key, value) => instance!(py, "corosync.replicated", "Put", (key, value)),
            Self::Delete(key) => instance!(py, "corosync.replicated", "Delete", (key,)),
        }
    }
}
