//! Extended virtual synchrony.

use bytes::Bytes;
use corosync_client::evs::{
    AsyncClient, Configuration, ConfigurationKind, Event, Group, Membership,
};
use pyo3::{exceptions::PyValueError, prelude::*, pybacked::PyBackedBytes, types::PyBytes};

use crate::{
    call::Call,
    connection::{self, Calls, Connection},
    conversions::{ToPython, instance, nodes},
    cpg::guarantee,
};

#[pyclass(frozen, extends = Connection, module = "corosync._native")]
pub(crate) struct Evs(Calls<AsyncClient>);

#[pymethods]
impl Evs {
    #[new]
    fn new(instance: Option<String>, within: f64) -> PyResult<PyClassInitializer<Self>> {
        connection::create(instance, within, Self)
    }

    fn join(&self, groups: Vec<PyBackedBytes>) -> PyResult<Call> {
        let groups = keys(&groups)?;
        Ok(self
            .0
            .call(|client| async move { client.join(&groups).await }))
    }

    fn leave(&self, groups: Vec<PyBackedBytes>) -> PyResult<Call> {
        let groups = keys(&groups)?;
        Ok(self
            .0
            .call(|client| async move { client.leave(&groups).await }))
    }

    /// Without groups, the message goes to those that the client has joined.
    fn multicast(&self, message: &[u8], groups: Vec<PyBackedBytes>, safe: bool) -> PyResult<Call> {
        let groups = keys(&groups)?;
        let guarantee = guarantee(safe);
        let message = Bytes::copy_from_slice(message);
        Ok(self.0.call(|client| async move {
            if groups.is_empty() {
                client.multicast(guarantee, message).await
            } else {
                client.multicast_to(&groups, guarantee, message).await
            }
        }))
    }

    fn membership(&self) -> Call {
        self.0
            .call(|client| async move { client.membership().await })
    }
}

fn keys(groups: &[PyBackedBytes]) -> PyResult<Vec<Group>> {
    let key = |group: &PyBackedBytes| {
        Group::new(group).ok_or_else(|| {
            let bytes = group.len();
            let max = Group::BYTES;
            PyValueError::new_err(format!(
                "a group's key has at most {max} bytes, not {bytes}"
            ))
        })
    };
    groups.iter().map(key).collect()
}

impl ToPython for Membership {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        instance!(
            py,
            "corosync.evs",
            "Membership",
            (self.local, nodes(py, &self.members)?)
        )
    }
}

impl ToPython for Event {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Deliver { nodeid, message } => {
                instance!(
                    py,
                    "corosync.evs",
                    "Deliver",
                    (nodeid, PyBytes::new(py, &message))
                )
            }
            Self::Configuration(Configuration {
                kind,
                ring,
                members,
                left,
                joined,
            }) => {
                let is_transitional = kind == ConfigurationKind::Transitional;
                let lists = (nodes(py, &members)?, nodes(py, &joined)?, nodes(py, &left)?);
                let configuration = (
                    is_transitional,
                    ring.to_python(py)?,
                    lists.0,
                    lists.1,
                    lists.2,
                );
                instance!(py, "corosync.evs", "Configuration", configuration)
            }
        }
    }
}
