//! Locks, elections and the registry.

use std::{
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use corosync_client::session::{self, Claim, ClaimKind, SessionError, SessionOptions, Watched};
use pyo3::{IntoPyObjectExt as _, prelude::*};
use tokio::{
    sync::{OwnedMutexGuard, watch},
    time::timeout,
};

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
            let holding = if kind == ClaimKind::Entry {
                let entry = session.register_within(&name, &value, wait).await;
                entry.map(|entry| Holding::Entry(entry, watch::Sender::new(())))
            } else {
                session
                    .claim(kind, &name, &value, wait)
                    .await
                    .map(Holding::Exclusive)
            };
            match holding {
                Ok(holding) => Ok(Acquisition::Held(HeldClaim {
                    holding,
                    _turn: turn,
                })),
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
    holding: Holding,
    _turn: OwnedMutexGuard<()>,
}

enum Holding {
    Exclusive(session::Guard),
    /// Only its release ends an entry. That drops the sender, which wakes those who wait for it.
    Entry(session::Entry, watch::Sender<()>),
}

/// `None` after the release.
#[pyclass(frozen, module = "corosync._native")]
pub(crate) struct Guard(Mutex<Option<HeldClaim>>);

#[pymethods]
impl Guard {
    fn token(&self) -> u64 {
        match lock(&self.0).as_ref().map(|held| &held.holding) {
            Some(Holding::Exclusive(guard)) => guard.token(),
            Some(Holding::Entry(..)) | None => 0,
        }
    }

    fn is_held(&self) -> bool {
        match lock(&self.0).as_ref().map(|held| &held.holding) {
            Some(Holding::Exclusive(guard)) => guard.is_held(),
            Some(Holding::Entry(entry, _)) => entry.is_registered(),
            None => false,
        }
    }

    fn lost(&self) -> Call {
        match lock(&self.0).as_ref().map(|held| &held.holding) {
            Some(Holding::Exclusive(guard)) => finish(Some(guard.lost())),
            Some(Holding::Entry(_, released)) => {
                let mut released = released.subscribe();
                Call::new(async move {
                    let _ = released.changed().await;
                    Ok(())
                })
            }
            None => finish(None),
        }
    }

    fn release(&self) -> Call {
        finish(lock(&self.0).take().map(|held| match held.holding {
            Holding::Exclusive(guard) => guard.release(),
            Holding::Entry(entry, _) => entry.release(),
        }))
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
