//! A state machine that is written in Python.

use std::{
    panic::resume_unwind,
    sync::{Arc, Mutex},
};

use corosync_client::replicated::{self, ByteBuf, Error, Snapshot, StateMachine};
use pyo3::{prelude::*, types::PyBytes};

use super::{Close as _, Slot, options, reason, refused};
use crate::{call::Call, conversions::ToPython, wakers::lock};

#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct Replicated {
    slot: Arc<Slot<replicated::Replicated<Machine>>>,
    machine: Machine,
    process: u32,
}

/// The program's object, until the replica is closed.
///
/// A thread that runs Python code while the interpreter shuts down crashes the process. So the replica's thread holds this mutex
/// while it is in the interpreter, and the package closes all replicas at exit. It is never locked with the interpreter held.
#[derive(Clone)]
struct Machine(Arc<Mutex<Option<Py<PyAny>>>>);

/// The output of a command.
struct Json(ByteBuf);

#[pymethods]
impl Replicated {
    #[new]
    fn new(
        py: Python<'_>,
        name: &str,
        machine: Py<PyAny>,
        instance: Option<&str>,
        timeout: f64,
    ) -> PyResult<Self> {
        let machine = Machine(Arc::new(Mutex::new(Some(machine))));
        let replica =
            replicated::Replicated::open_with(name, machine.clone(), &options(instance, timeout)?);
        Ok(Self {
            slot: Slot::new(replica.map_err(|error| refused(py, error))?),
            machine,
            process: std::process::id(),
        })
    }

    fn apply(&self, command: &Bound<'_, PyAny>) -> PyResult<Call> {
        let command = encode(command)?;
        Ok(self.slot.call(|replica| {
            let output = replica.apply(command);
            async { output.await.map(Json) }
        }))
    }

    fn read(&self, read: Py<PyAny>) -> Call {
        self.slot.call(|replica| {
            let result = replica
                .read(move |machine| machine.enter(|object| read.call1(object.py(), (object,))));
            async {
                result
                    .await?
                    .ok_or_else(|| Error::Failed("the replica is closed".to_owned()))
            }
        })
    }

    fn force(&self) -> Call {
        self.slot.call(replicated::Replicated::force)
    }

    fn waits_for(&self, py: Python<'_>) -> PyResult<Option<String>> {
        reason(py, self.slot.with(replicated::Replicated::waits_for))
    }

    fn close(&self, py: Python<'_>) {
        // In a forked child, the mutex may be held by a thread that does not exist.
        if self.process == std::process::id() {
            drop(py.detach(|| {
                self.slot.close();
                lock(&self.machine.0).take()
            }));
        }
    }
}

impl Machine {
    fn enter<T>(&self, act: impl FnOnce(&Bound<'_, PyAny>) -> T) -> Option<T> {
        lock(&self.0)
            .as_ref()
            .map(|object| Python::attach(|py| act(object.bind(py))))
    }

    /// After an exception, the state may be half changed. So this prints the traceback, and ends the replica as a panic does.
    fn run<T>(&self, act: impl FnOnce(&Bound<'_, PyAny>) -> PyResult<T>) -> T {
        let result = self.enter(|object| {
            act(object).map_err(|error| error.write_unraisable(object.py(), Some(object)))
        });
        result
            .and_then(Result::ok)
            .unwrap_or_else(|| resume_unwind(Box::new(())))
    }
}

impl StateMachine for Machine {
    type Command = ByteBuf;
    type Output = ByteBuf;

    fn apply(&mut self, command: ByteBuf) -> ByteBuf {
        self.run(|object| {
            encode(&object.call_method1("apply", (Json(command).to_python(object.py())?,))?)
        })
    }

    fn snapshot(&self) -> Snapshot {
        self.run(|object| {
            Ok(object
                .call_method0("snapshot")?
                .extract::<&[u8]>()?
                .to_vec()
                .into())
        })
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        self.run(|object| {
            object
                .call_method1("restore", (PyBytes::new(object.py(), snapshot),))
                .map(drop)
        });
        Ok(())
    }
}

fn encode(value: &Bound<'_, PyAny>) -> PyResult<ByteBuf> {
    let text: String = value
        .py()
        .import("json")?
        .call_method1("dumps", (value,))?
        .extract()?;
    Ok(text.into_bytes().into())
}

impl ToPython for Json {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(py
            .import("json")?
            .call_method1("loads", (PyBytes::new(py, &self.0),))?
            .unbind())
    }
}

/// What the function of a read has returned or raised.
impl ToPython for PyResult<Py<PyAny>> {
    fn to_python(self, _: Python<'_>) -> Self {
        self
    }
}
