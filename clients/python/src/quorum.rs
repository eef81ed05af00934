//! Quorum.

use corosync_client::quorum::{AsyncClient, Event, QuorumType, TrackFlags};
use pyo3::prelude::*;

use crate::{
    call::Call,
    connection::{self, Calls, Connection},
    conversions::{ToPython, instance, nodes},
};

#[pyclass(frozen, extends = Connection, module = "corosync._native")]
pub(crate) struct Quorum(Calls<AsyncClient>);

#[pymethods]
impl Quorum {
    #[new]
    fn new(instance: Option<String>, within: f64) -> PyResult<PyClassInitializer<Self>> {
        connection::create(instance, within, Self)
    }

    fn quorate(&self) -> Call {
        self.0.call(|client| async move { client.quorate().await })
    }

    fn has_provider(&self) -> Call {
        self.0
            .call(|client| async move { Ok(client.provider().await? == QuorumType::Set) })
    }

    fn track(&self) -> Call {
        self.0
            .call(|client| async move { client.track_start(TrackFlags::CHANGES).await })
    }

    fn untrack(&self) -> Call {
        self.0
            .call(|client| async move { client.track_stop().await })
    }
}

impl ToPython for Event {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Quorum {
                quorate,
                ring,
                members,
            } => {
                let change = (quorate, ring.to_python(py)?, nodes(py, &members)?);
                instance!(py, "corosync.quorum", "Quorum", change)
            }
            Self::NodeList {
                ring,
                members,
                joined,
                left,
            } => {
                let lists = (nodes(py, &members)?, nodes(py, &joined)?, nodes(py, &left)?);
                let change = (ring.to_python(py)?, lists.0, lists.1, lists.2);
                instance!(py, "corosync.quorum", "NodeList", change)
            }
        }
    }
}
