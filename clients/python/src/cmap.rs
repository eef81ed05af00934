//! The cmap service.

use corosync_client::{
    CsError, Error,
    cmap::{self, AsyncClient, Entry, Event, Key, Kind, MapId, Value, track},
};
use pyo3::{
    IntoPyObjectExt as _,
    exceptions::PyValueError,
    prelude::*,
    types::{PyBytes, PyDict, PyFloat, PyList, PyString},
};

use crate::{
    call::Call,
    connection::{self, Calls, Connection},
    conversions::{ToPython, instance},
};

#[pyclass(frozen, extends = Connection, module = "corosync._native")]
pub(crate) struct Cmap(Calls<AsyncClient>);

/// Identifies a key watch.
#[pyclass(frozen, module = "corosync.cmap")]
pub(crate) struct Tracker(cmap::Tracker);

#[pymethods]
impl Cmap {
    #[new]
    fn new(instance: Option<String>, within: f64) -> PyResult<PyClassInitializer<Self>> {
        connection::create(instance, within, Self)
    }

    fn use_stats(&self) -> Call {
        self.0
            .call(|client| async move { client.use_map(MapId::Stats).await })
    }

    fn get(&self, key: String) -> Call {
        self.0.call(|client| async move {
            match client.get(&key).await {
                Ok(value) => Ok(Some(value)),
                Err(Error::Service(CsError::NotExist)) => Ok(None),
                Err(error) => Err(error),
            }
        })
    }

    fn set(&self, key: String, value: &Bound<'_, PyAny>, kind: Option<&str>) -> PyResult<Call> {
        let value = read(value, kind)?;
        Ok(self
            .0
            .call(|client| async move { client.set(&key, value).await }))
    }

    fn delete(&self, key: String) -> Call {
        self.0
            .call(|client| async move { client.delete(&key).await })
    }

    fn adjust(&self, key: String, step: i32) -> Call {
        self.0
            .call(|client| async move { client.adjust(&key, step).await })
    }

    fn keys(&self, prefix: String) -> Call {
        self.0
            .call(|client| async move { client.keys(&prefix).await })
    }

    fn entries(&self, prefix: String) -> Call {
        self.0
            .call(|client| async move { client.entries(&prefix).await })
    }

    fn track(&self, name: String, prefix: bool) -> Call {
        let kinds =
            track::ADD | track::MODIFY | track::DELETE | if prefix { track::PREFIX } else { 0 };
        self.0
            .call(|client| async move { client.track(&name, kinds, 0).await.map(Tracker) })
    }

    fn untrack(&self, tracker: &Tracker) -> Call {
        let tracker = tracker.0;
        self.0
            .call(|client| async move { client.untrack(tracker).await })
    }
}

/// A cmap value. Without a kind, the type of the Python value determines it.
fn read(value: &Bound<'_, PyAny>, kind: Option<&str>) -> PyResult<Value> {
    let kind = match kind {
        Some(name) => Kind::ALL
            .into_iter()
            .find(|kind| kind.name() == name)
            .ok_or_else(|| PyValueError::new_err(format!("cmap has no type {name:?}")))?,
        None if value.is_instance_of::<PyString>() => Kind::String,
        None if value.is_instance_of::<PyBytes>() => Kind::Binary,
        None if value.is_instance_of::<PyFloat>() => Kind::Double,
        None => Kind::U32,
    };
    let bytes = |value: &[u8]| {
        Value::decode(kind as u8, value).map_err(|error| PyValueError::new_err(error.to_string()))
    };
    Ok(match kind {
        Kind::I8 => Value::I8(value.extract()?),
        Kind::U8 => Value::U8(value.extract()?),
        Kind::I16 => Value::I16(value.extract()?),
        Kind::U16 => Value::U16(value.extract()?),
        Kind::I32 => Value::I32(value.extract()?),
        Kind::U32 => Value::U32(value.extract()?),
        Kind::I64 => Value::I64(value.extract()?),
        Kind::U64 => Value::U64(value.extract()?),
        Kind::Float => Value::Float(value.extract()?),
        Kind::Double => Value::Double(value.extract()?),
        Kind::String => bytes(value.call_method1("encode", TEXT)?.extract()?)?,
        Kind::Binary => bytes(value.extract()?)?,
    })
}

impl ToPython for Value {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::I8(value) => value.into_py_any(py),
            Self::U8(value) => value.into_py_any(py),
            Self::I16(value) => value.into_py_any(py),
            Self::U16(value) => value.into_py_any(py),
            Self::I32(value) => value.into_py_any(py),
            Self::U32(value) => value.into_py_any(py),
            Self::I64(value) => value.into_py_any(py),
            Self::U64(value) => value.into_py_any(py),
            Self::Float(value) => value.into_py_any(py),
            Self::Double(value) => value.into_py_any(py),
            Self::String(text) => Ok(PyBytes::new(py, text.as_bytes())
                .call_method1("decode", TEXT)?
                .unbind()),
            Self::Binary(bytes) => Ok(PyBytes::new(py, &bytes).into_any().unbind()),
        }
    }
}

impl ToPython for Vec<Entry> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(
            PyList::new(py, self.iter().map(|entry| entry.key.as_str()))?
                .into_any()
                .unbind(),
        )
    }
}

impl ToPython for Vec<(Key, Value)> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let entries = PyDict::new(py);
        for (key, value) in self {
            entries.set_item(key.as_str(), value.to_python(py)?)?;
        }
        Ok(entries.into_any().unbind())
    }
}

impl ToPython for Tracker {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(Py::new(py, self)?.into_any())
    }
}

impl ToPython for Event {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let old = self.change.old_value().cloned().to_python(py)?;
        let new = self.change.new_value().cloned().to_python(py)?;
        instance!(py, "corosync.cmap", "Change", (self.key.as_str(), old, new))
    }
}

/// The encoding of strings. cmap allows arbitrary bytes in them; bytes that are not UTF-8 survive a
/// round trip.
const TEXT: (&str, &str) = ("utf-8", "surrogateescape");
