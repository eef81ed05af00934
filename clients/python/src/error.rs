//! Conversion of errors to Python exceptions.

use corosync_client::{CsError, Error, replicated};
use pyo3::{exceptions::PyStopAsyncIteration, prelude::*, sync::PyOnceLock, types::PyType};

/// Why a call failed.
pub(crate) enum Fault {
    Client(Error),
    Replicated(replicated::Error),
    /// The program has not opened the connection, or has closed it.
    Closed,
    /// The program closed the connection while reading events, which ends the iteration.
    End,
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::Client(error)
    }
}

impl From<replicated::Error> for Fault {
    fn from(error: replicated::Error) -> Self {
        Self::Replicated(error)
    }
}

impl Fault {
    pub(crate) fn into_python(self, py: Python<'_>) -> PyErr {
        static ERROR: PyOnceLock<Py<PyType>> = PyOnceLock::new();
        static DISCONNECTED: PyOnceLock<Py<PyType>> = PyOnceLock::new();
        let (class, code, text) = match self {
            Self::End => return PyStopAsyncIteration::new_err(()),
            Self::Closed => {
                let text = "the connection is not open: use it in a `with` or `async with` block";
                (
                    ERROR.import(py, MODULE, "Error"),
                    CsError::BadHandle,
                    text.to_owned(),
                )
            }
            Self::Client(error) if error.is_transient() => (
                DISCONNECTED.import(py, MODULE, "Disconnected"),
                error.code(),
                error.to_string(),
            ),
            Self::Client(error) => (
                ERROR.import(py, MODULE, "Error"),
                error.code(),
                error.to_string(),
            ),
            Self::Replicated(error) => {
                return of_replicated(py, &error).unwrap_or_else(|error| error);
            }
        };
        match class {
            Ok(class) => PyErr::from_type(class.clone(), (code as i32, text)),
            Err(error) => error,
        }
    }
}

fn of_replicated(py: Python<'_>, error: &replicated::Error) -> PyResult<PyErr> {
    let (class, code) = match error {
        replicated::Error::Unavailable(_) => ("Unavailable", CsError::TryAgain),
        replicated::Error::OutcomeUnknown(_) => ("OutcomeUnknown", CsError::Timeout),
        replicated::Error::Locked => ("Locked", CsError::Busy),
        replicated::Error::StateLost => ("StateLost", CsError::FailedOperation),
        replicated::Error::Invalid(_) => ("Error", CsError::InvalidParam),
        replicated::Error::Client(error) => ("Error", error.code()),
        _ => ("Error", CsError::FailedOperation),
    };
    Ok(PyErr::from_value(
        py.import(MODULE)?
            .getattr(class)?
            .call1((code as i32, error.to_string()))?,
    ))
}

const MODULE: &str = "corosync";
