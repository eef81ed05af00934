//! Locks, elections and the registry.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use corosync_client::session::{self, Claim, ClaimKind, SessionError, SessionOptions, Watched};
use pyo3::{IntoPyObjectExt as _, prelude::*};
use tokio::{sync::OwnedMutexGuard, time::timeout};

use crate::{
    call::Call,
    conversions::{ToPython, duration, instance},
    wakers::lock,
};

#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct Session(session::Session);

#[pymethods]
impl Session {
    #[new]
    fn new(timeout: f64, owner: Option<String>, instance: Option<String>) -> PyResult<Self> {
        let timeout = duration(timeout)?.unwrap_or(Duration::MAX);
        Ok(Self(session::Session::with(SessionOptions {
            timeout,
            owner,
            instance,
        })?))
    }

    fn claim(
        &self,
        turns: &Turns,
        kind: &str,
        name: String,
        value: String,
        wait: f64,
    ) -> PyResult<Call> {
        let kind = ClaimKind::ALL
            .iter()
            .copied()
            .find(|it| it.name() == kind)
            .unwrap_or_default();
        let wait = duration(wait)?;
        let session = self.0.clone();
        let turn = Arc::clone(&turns.0).lock_owned();
        Ok(Call::new(async move {
            let start = Instant::now();
            let Ok(turn) = timeout(wait.unwrap_or(Duration::MAX), turn).await else {
                return Ok(Acquisition::Locked(None));
            };
            let wait = wait.map(|wait| wait.saturating_sub(start.elapsed()));
            match session.claim(kind, &name, &value, wait).await {
                Ok(guard) => Ok(Acquisition::Held(HeldClaim { guard, _turn: turn })),
                Err(SessionError::Locked { holder, .. }) => Ok(Acquisition::Locked(Some(*holder))),
                Err(error) => Err(error.into()),
            }
        }))
    }

    fn leader(&self, election: &str) -> Call {
        let call = self.0.leader(election);
        Call::new(async { Ok(call.await?) })
    }

    fn entries(&self, name: &str, prefix: bool) -> Call {
        let call = if prefix {
            self.0.entries_with_prefix(name)
        } else {
            self.0.entries(name)
        };
        Call::new(async { Ok(call.await?) })
    }

    fn watch_leader(&self, election: &str) -> Watch {
        Watch::new(self.0.watch_leader(election))
    }

    fn watch_entries(&self, name: &str, prefix: bool) -> Watch {
        Watch::new(if prefix {
            self.0.watch_entries_with_prefix(name)
        } else {
            self.0.watch_entries(name)
        })
    }
}

/// Lets one user of a Python object claim at a time. Otherwise a thread that has lost the lock would
/// find the guard of the next one in that object, and go on working.
#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct Turns(Arc<tokio::sync::Mutex<()>>);

#[pymethods]
impl Turns {
    #[new]
    fn new() -> Self {
        Self(Arc::default())
    }
}

enum Acquisition {
    Held(HeldClaim),
    Locked(Option<Claim>),
}

struct HeldClaim {
    guard: session::Guard,
    _turn: OwnedMutexGuard<()>,
}

/// `None` after the release.
#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct Guard(Mutex<Option<HeldClaim>>);

#[pymethods]
impl Guard {
    fn token(&self) -> u64 {
        lock(&self.0).as_ref().map_or(0, |held| held.guard.token())
    }

    fn is_held(&self) -> bool {
        lock(&self.0)
            .as_ref()
            .is_some_and(|held| held.guard.is_held())
    }

    fn lost(&self) -> Call {
        finish(lock(&self.0).as_ref().map(|held| held.guard.lost()))
    }

    fn release(&self) -> Call {
        finish(lock(&self.0).take().map(|held| held.guard.release()))
    }
}

/// The claim has ended even if the call fails.
fn finish(call: Option<session::Call<()>>) -> Call {
    Call::new(async {
        if let Some(call) = call {
            drop(call.await);
        }
        Ok(())
    })
}

/// The present value, and then each one that differs from the last: for `for` and `async for`.
#[pyclass(frozen, generic, module = "corosync")]
pub(crate) struct Watch(Box<dyn Fn() -> Call + Send + Sync>);

impl Watch {
    fn new<T: Clone + PartialEq + ToPython>(watch: session::Watch<T>) -> Self {
        let watch = Arc::new(tokio::sync::Mutex::new(watch));
        Self(Box::new(move || {
            let watch = Arc::clone(&watch);
            Call::new(async move { Ok(watch.lock().await.changed().await?) })
        }))
    }
}

#[pymethods]
impl Watch {
    fn __aiter__(watch: Py<Self>) -> Py<Self> {
        watch
    }

    fn __anext__(&self) -> Call {
        self.0()
    }

    fn __iter__(watch: Py<Self>) -> Py<Self> {
        watch
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.0().wait(py, None)
    }
}

impl ToPython for Acquisition {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Held(held) => Guard(Mutex::new(Some(held))).into_py_any(py),
            Self::Locked(holder) => holder.to_python(py),
        }
    }
}

impl<T: ToPython> ToPython for Watched<T> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Known(value) => value.to_python(py),
            Self::Unknown(reason) => instance!(py, "corosync", "Unknown", (reason,)),
        }
    }
}

impl ToPython for Option<Claim> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let Some(Claim {
            name,
            value,
            node,
            pid,
            token,
            ..
        }) = self
        else {
            return Ok(py.None());
        };
        instance!(py, "corosync", "Claim", (name, value, node, pid, token))
    }
}

impl ToPython for Vec<Claim> {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let claims = self.into_iter().map(|claim| Some(claim).to_python(py));
        claims.collect::<PyResult<Vec<_>>>()?.into_py_any(py)
    }
}
