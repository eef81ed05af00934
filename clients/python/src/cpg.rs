//! Closed process groups.

use std::collections::BTreeMap;

use bytes::Bytes;
use corosync_client::{
    Guarantee,
    cpg::{Address, AsyncClient, Event, GroupName, IterationKind, JOIN_INITIAL_TOTEM_CONF},
};
use pyo3::{
    exceptions::PyValueError,
    prelude::*,
    types::{PyBytes, PyDict, PyTuple},
};

use crate::{
    call::Call,
    connection::{self, Calls, Connection},
    conversions::{ToPython, instance, nodes},
};

#[pyclass(frozen, extends = Connection, module = "corosync._native")]
pub(crate) struct Cpg(Calls<AsyncClient>);

#[pymethods]
impl Cpg {
    #[new]
    fn new(instance: Option<String>, within: f64) -> PyResult<PyClassInitializer<Self>> {
        connection::create(instance, within, Self)
    }

    fn join(&self, group: &[u8], with_ring: bool) -> PyResult<Call> {
        let group = name(group)?;
        let flags = if with_ring {
            JOIN_INITIAL_TOTEM_CONF
        } else {
            0
        };
        Ok(self
            .0
            .call(|client| async move { client.join_with(group, flags).await }))
    }

    fn leave(&self, group: &[u8]) -> PyResult<Call> {
        let group = name(group)?;
        Ok(self
            .0
            .call(|client| async move { client.leave(group).await }))
    }

    fn multicast(&self, message: &[u8], safe: bool, once: bool) -> Call {
        let guarantee = guarantee(safe);
        let message = Bytes::copy_from_slice(message);
        self.0.call(|client| async move {
            if once {
                client.multicast_once(guarantee, message).await
            } else {
                client.multicast(guarantee, message).await
            }
        })
    }

    fn members(&self, group: &[u8]) -> PyResult<Call> {
        let group = name(group)?;
        Ok(self
            .0
            .call(|client| async move { client.membership_get(group).await.map(Members) }))
    }

    fn groups(&self) -> Call {
        self.0.call(|client| async move {
            let mut groups = Groups::default();
            for (group, member) in client.iterate(IterationKind::All, None).await? {
                groups
                    .0
                    .entry(group.as_bytes().to_vec())
                    .or_default()
                    .push(member);
            }
            Ok(groups)
        })
    }

    fn local_node(&self) -> Call {
        self.0
            .call(|client| async move { client.local_get().await })
    }
}

pub(crate) fn guarantee(safe: bool) -> Guarantee {
    if safe {
        Guarantee::Safe
    } else {
        Guarantee::Agreed
    }
}

fn name(group: &[u8]) -> PyResult<GroupName> {
    GroupName::new(group).ok_or_else(|| {
        let bytes = group.len();
        let max = GroupName::BYTES_MAX;
        PyValueError::new_err(format!(
            "a group's name has at most {max} bytes, not {bytes}"
        ))
    })
}

struct Members(Vec<Address>);

#[derive(Default)]
struct Groups(BTreeMap<Vec<u8>, Vec<Address>>);

impl ToPython for Members {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        Ok(members(py, &self.0)?.into_any().unbind())
    }
}

impl ToPython for Groups {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let groups = PyDict::new(py);
        for (group, listed) in self.0 {
            groups.set_item(PyBytes::new(py, &group), members(py, &listed)?)?;
        }
        Ok(groups.into_any().unbind())
    }
}

impl ToPython for Event {
    fn to_python(self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self {
            Self::Deliver {
                nodeid,
                pid,
                message,
                ..
            } => {
                let sender = (nodeid, pid, PyBytes::new(py, &message));
                instance!(py, "corosync.cpg", "Deliver", sender)
            }
            Self::ConfigurationChange {
                members: listed,
                joined,
                left,
                ..
            } => {
                let change = (
                    members(py, &listed)?,
                    reasons(py, &joined)?,
                    reasons(py, &left)?,
                );
                instance!(py, "corosync.cpg", "ConfigurationChange", change)
            }
            Self::TotemConfigurationChange { ring, members } => {
                let change = (ring.to_python(py)?, nodes(py, &members)?);
                instance!(py, "corosync.cpg", "TotemConfigurationChange", change)
            }
        }
    }
}

fn member(py: Python<'_>, address: &Address) -> PyResult<Py<PyAny>> {
    instance!(py, "corosync.cpg", "Member", (address.nodeid, address.pid))
}

fn members<'py>(py: Python<'py>, addresses: &[Address]) -> PyResult<Bound<'py, PyTuple>> {
    let members = addresses
        .iter()
        .map(|address| member(py, address))
        .collect::<PyResult<Vec<_>>>()?;
    PyTuple::new(py, members)
}

fn reasons<'py>(py: Python<'py>, addresses: &[Address]) -> PyResult<Bound<'py, PyDict>> {
    let reasons = PyDict::new(py);
    for address in addresses {
        let reason = instance!(py, "corosync.cpg", "Reason", (address.reason as u32,))?;
        reasons.set_item(member(py, address)?, reason)?;
    }
    Ok(reasons)
}
