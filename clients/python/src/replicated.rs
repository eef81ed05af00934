//! Replicated state machines, the map and locks.

mod lock;
mod machine;
mod map;

use std::{
    future::Future,
    mem,
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use corosync_client::replicated::{Error, Options, Wait};
use pyo3::prelude::*;
use tokio::{select, sync::Semaphore};

pub(crate) use self::{
    lock::{Guard, Lock},
    machine::Replicated,
    map::{Map, Watch},
};
use crate::{
    call::Call,
    conversions::{ToPython, duration},
    error::Fault,
    wakers::lock,
};

/// A handle of the Rust client. Rust closes it with its last user, and a Python program when it says so.
struct Slot<T> {
    value: Mutex<Option<T>>,
    /// Has no permits, so acquiring one waits until the slot is closed.
    end: Semaphore,
    /// Guards and watches, which would keep the handle open.
    children: Mutex<Vec<Weak<dyn Close>>>,
}

trait Close: Send + Sync {
    /// It can wait for the handle's thread.
    fn close(&self);
}

impl<T: Send + 'static> Slot<T> {
    fn new(value: T) -> Arc<Self> {
        Arc::new(Self {
            value: Mutex::new(Some(value)),
            end: Semaphore::new(0),
            children: Mutex::default(),
        })
    }

    fn with<R>(&self, act: impl FnOnce(&T) -> R) -> Result<R, Fault> {
        lock(&self.value).as_ref().map(act).ok_or(Fault::Closed)
    }

    /// As all calls of the package, it starts only when it is awaited.
    fn call<R: ToPython, F>(self: &Arc<Self>, act: impl FnOnce(&T) -> F + Send + 'static) -> Call
    where
        F: Future<Output = Result<R, Error>> + Send + 'static,
    {
        Call::new(Arc::clone(self).run(act))
    }

    async fn run<R, F>(self: Arc<Self>, act: impl FnOnce(&T) -> F) -> Result<R, Fault>
    where
        F: Future<Output = Result<R, Error>>,
    {
        let answer = self.with(act)?;
        select! {
            biased;
            answer = answer => Ok(answer?),
            _ = self.end.acquire() => Err(Fault::Closed),
        }
    }

    /// A slot that is closed with this one.
    fn adopt<C: Send + 'static>(&self, child: C) -> Arc<Slot<C>> {
        let child = Slot::new(child);
        let mut children = lock(&self.children);
        children.retain(|child| child.strong_count() > 0);
        children.push(Arc::<Slot<C>>::downgrade(&child));
        if self.end.is_closed() {
            child.close();
        }
        child
    }
}

impl<T: Send> Close for Slot<T> {
    fn close(&self) {
        self.end.close();
        let (children, value) = (
            mem::take(&mut *lock(&self.children)),
            lock(&self.value).take(),
        );
        children
            .iter()
            .filter_map(Weak::upgrade)
            .for_each(|child| child.close());
        drop(value);
    }
}

fn options(instance: Option<&str>, timeout: f64) -> PyResult<Options> {
    Ok(Options::default()
        .instance(instance)
        .timeout(duration(timeout)?.unwrap_or(Duration::MAX)))
}

fn reason(py: Python<'_>, wait: Result<Option<Wait>, Fault>) -> PyResult<Option<String>> {
    Ok(wait
        .map_err(|fault| fault.into_python(py))?
        .map(|wait| wait.to_string()))
}

fn refused(py: Python<'_>, error: Error) -> PyErr {
    Fault::from(error).into_python(py)
}
